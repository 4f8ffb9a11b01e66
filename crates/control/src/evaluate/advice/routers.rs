//! Routers that get no requests, and rules that do not mean what was written.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use config::decode_dynamic::Kind;
use routing::compile::Status;
use routing::index::{Entry, Shadowed};
use routing::rule::{FaultKind, Rule};
use routing::{EntryPointRoutes, Next, RouterIndex, provider_of};

use super::{Advisor, INGRESS_NGINX, is_users, router};
use crate::aggregate::Id;

impl Advisor<'_> {
    pub(super) fn routers(&mut self) {
        self.rules();
        self.connection_rules();
        self.shadowed();
        self.behind_tcp();
        self.without_tls();
    }

    fn rules(&mut self) {
        let mut seen = BTreeSet::new();
        for (name, info) in &self.runtime.routers {
            let Some(rule) = info.rule.as_ref().filter(|rule| !rule.is_sound() && is_users(name))
            else {
                continue;
            };
            let name = self.merged.written_name(name);
            // The copies that entry points make have the same rule.
            if seen.insert(name) {
                self.rule(name, rule);
            }
        }
    }

    fn rule(&mut self, name: &str, rule: &Rule) {
        let id = router(name);
        let faults = rule.faults();
        let mut explains_all = false;
        for fault in faults {
            let matcher = &fault.matcher;
            match fault.kind {
                FaultKind::Template => {
                    explains_all = true;
                    let message = format!("braces in {matcher} stand for themselves");
                    let hint = "{name:pattern} is of the rules of Traefik 2; write a regular \
                                expression, in HostRegexp or PathRegexp";
                    self.say(TEMPLATE, &id, "rule", message, hint);
                }
                FaultKind::NeverMatches(reason) => {
                    explains_all = true;
                    let message = format!("{matcher} matches no request");
                    self.say("matcher-never-matches", &id, "rule", message, reason);
                }
            }
        }
        if !explains_all && rule.never_matches() {
            let message = "the rule matches no request: what it asks for excludes each other";
            let hint = "join what may be one or the other by ||";
            self.say("rule-never-matches", &id, "rule", message.to_owned(), hint);
        }
    }

    /// Finds patterns of TCP routers that are written as Traefik 2 wants them.
    fn connection_rules(&mut self) {
        let snapshot = &self.evaluated.compiled.snapshot;
        let routes = snapshot.entry_points.values().map(|routes| &routes.tcp);
        let asked = routes.flat_map(|routes| routes.asked(true).chain(routes.asked(false)));
        let found: BTreeSet<(&str, String)> = asked
            .flat_map(|asked| {
                asked.rule.templates().into_iter().map(move |pattern| (&**asked.name, pattern))
            })
            .collect();
        for (name, pattern) in found {
            let message = format!("braces in HostSNIRegexp(`{pattern}`) stand for themselves");
            let hint = "{name:pattern} is of the rules of Traefik 2; write a regular expression";
            self.say(TEMPLATE, &Id::new(Kind::TcpRouter, name), "rule", message, hint);
        }
    }

    /// Finds routers that get no request wherever they are served.
    fn shadowed(&mut self) {
        let snapshot = &self.evaluated.compiled.snapshot;
        let mut found: BTreeMap<&str, Vec<Shadowed<'_>>> = BTreeMap::new();
        let indexes = || snapshot.entry_points.values().flat_map(|routes| all_indexes(routes));
        for shadowed in indexes().flat_map(RouterIndex::shadowed) {
            let name = self.merged.written_name(&shadowed.router.route.name);
            if is_users(name) {
                found.entry(name).or_default().push(shadowed);
            }
        }
        if found.is_empty() {
            return;
        }
        let mut served: BTreeMap<&str, usize> = BTreeMap::new();
        for entry in indexes().flat_map(RouterIndex::entries) {
            let name = self.merged.written_name(&entry.route.name);
            if found.contains_key(name) {
                *served.entry(name).or_default() += 1;
            }
        }
        found.retain(|name, shadowed| served.get(name) == Some(&shadowed.len()));
        for (name, shadowed) in found {
            let Some(Shadowed { router: entry, by }) = shadowed.into_iter().next() else {
                continue;
            };
            let others: Vec<String> =
                by.iter().map(|other| format!("{:?}", &*other.route.name)).collect();
            let message = match others.as_slice() {
                [one] => format!("gets no requests: router {one} takes all of them"),
                _ => format!("gets no requests: routers {} take all of them", others.join(", ")),
            };
            // Its routers come in pairs, and a redirection of the entry point leaves the one with TLS.
            let is_redirected = by.iter().all(|other| !is_users(&other.route.name));
            if is_redirected && provider_of(name) == INGRESS_NGINX {
                continue;
            }
            let hint = by.first().map(|first| self.why_first(entry, first)).unwrap_or_default();
            self.say("shadowed-router", &router(name), "rule", message, &hint);
        }
    }

    /// Says why a router is asked before another, and what would change it.
    fn why_first(&self, entry: &Entry, first: &Entry) -> String {
        let is_set = |entry: &Entry| {
            let info = self.runtime.routers.get(&*entry.route.name);
            info.is_some_and(|info| info.router.priority != 0)
        };
        if !is_users(&first.route.name) {
            return "that router is made by the static configuration and goes before all others"
                .to_owned();
        }
        let (high, low) = (first.priority, entry.priority);
        if high == low {
            return format!("both have the priority {high}, and then names decide; set priority");
        }
        if !is_set(first) && !is_set(entry) {
            return format!(
                "without priorities the longer rule goes first, and theirs have {high} and {low} \
                 characters; set priority"
            );
        }
        format!("its priority is {high}, that of this one {low}")
    }

    /// Finds routers without TLS on entry points where a TCP router takes all connections without TLS.
    fn behind_tcp(&mut self) {
        let entry_points = self.evaluated.compiled.snapshot.entry_points.iter();
        let takers = entry_points.filter_map(|(entry_point, routes)| {
            let taker = routes.tcp.asked(false).find(|asked| asked.rule.takes_everything())?;
            Some((entry_point, &**taker.name))
        });
        let takers: HashMap<&Arc<str>, &str> = takers.collect();
        if takers.is_empty() {
            return;
        }
        for (name, info) in &self.runtime.routers {
            let is_plain = info.router.tls.is_none() && info.router.parent_refs.is_empty();
            // Of a router that entry points make copies of, another copy may get requests.
            let is_copy = self.merged.written_name(name) != name;
            if !is_plain || is_copy || !is_users(name) || info.status == Status::Disabled {
                continue;
            }
            let is_behind = info.using.iter().all(|entry_point| takers.contains_key(entry_point));
            let first = info.using.first().and_then(|entry_point| takers.get(entry_point));
            let Some(first) = first.filter(|_| is_behind) else { continue };
            let message =
                format!("gets no requests: TCP router {first:?} takes all connections without TLS");
            let hint = "give the TCP router an entry point of its own";
            self.say("shadowed-router", &router(name), "rule", message, hint);
        }
    }

    /// Finds routers that only serve clear text where clients speak TLS.
    fn without_tls(&mut self) {
        let entry_points = self.static_configuration.entry_points.iter();
        let secure =
            entry_points.filter(|it| it.1.listen_address().is_ok_and(|it| it.port == HTTPS));
        let secure: Vec<&str> = secure.map(|(name, _)| name.as_str()).collect();
        for (name, info) in &self.runtime.routers {
            let is_secure = |entry_point: &Arc<str>| secure.contains(&&**entry_point);
            if info.using.is_empty() || !info.using.iter().all(is_secure) {
                continue;
            }
            let is_plain = info.router.tls.is_none() && info.router.parent_refs.is_empty();
            if !is_plain || !is_users(name) || info.status == Status::Disabled {
                continue;
            }
            let written = self.merged.written_name(name);
            // On other entry points the same router may be of use.
            let is_everywhere = self.merged.routers.get(written).is_some_and(|router| {
                self.merged.models.entry_points(router).len() == info.using.len()
            });
            if !is_everywhere {
                continue;
            }
            let message = format!(
                "answers http:// only, but entry point {:?} has the port of https://",
                &*info.using[0]
            );
            let hint = "add tls: {} to the router, or http.tls to the entry point";
            self.say("router-without-tls", &router(written), "entryPoints", message, hint);
        }
    }
}

/// The routers for clear text and for TLS, and those below others.
fn all_indexes(routes: &EntryPointRoutes) -> Vec<&RouterIndex> {
    let mut all = vec![&routes.plain, &routes.secure];
    let mut next = 0;
    while let Some(index) = all.get(next) {
        next += 1;
        let below = index.entries().filter_map(|entry| match &entry.route.next {
            Next::Children(index) => Some(index),
            Next::Service(_) => None,
        });
        let below: Vec<_> = below.collect();
        all.extend(below);
    }
    all
}

const HTTPS: u16 = 443;
const TEMPLATE: &str = "template-in-rule";
