//! Lints for unreachable routers and misleading rules.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use routing::compile::ObjectStatus;
use routing::index::{IndexedRouter, ShadowedRouter, Takeover, TakeoverCause};
use routing::{EntryPointRoutes, RouteTarget, RouterIndex, provider_of};
use rule_language::{MatcherLint, MatcherLintKind, Rule};

use super::{INGRESS_NGINX, Linter, is_user_defined, router_id};
use crate::aggregate::ObjectId;
use crate::sites::roles::is_unlimited_router;

impl Linter<'_> {
    pub(super) fn check_routers(&mut self) {
        self.check_rules();
        self.check_tcp_rules();
        let takers = self.check_takeovers();
        self.check_shadowed_routers(&takers);
        self.check_tcp_shadowing();
        self.check_missing_tls();
        self.check_site_paths();
    }

    fn check_site_paths(&mut self) {
        for gap in &self.merged.site_paths.gaps {
            if let Some(staging) = &gap.staging {
                let message = format!("the staging service {staging:?} lacks {}", gap.setting);
                let hint = "all users get production meanwhile; set it on the site's router, or on staging first";
                self.report("unprotected-path", &router_id(&gap.path), "", message, hint);
                continue;
            }
            let message = format!("the path lacks {} of its site {:?}", gap.setting, gap.site);
            let hint = match gap.is_enforced {
                true => {
                    "it applies anyway; set it on the site's top-level router, and save the site in the site form"
                }
                false => "give the path the same setting, or remove -path- from its name",
            };
            self.report("unprotected-path", &router_id(&gap.path), "", message, hint);
        }
    }

    fn check_rules(&mut self) {
        let mut seen = BTreeSet::new();
        for (name, info) in &self.runtime.routers {
            let Some(rule) =
                info.rule.as_ref().filter(|rule| !rule.is_lint_free() && is_user_defined(name))
            else {
                continue;
            };
            // That provider writes a placeholder on purpose.
            if provider_of(name) == INGRESS_NGINX && name.contains("-inside-segment") {
                continue;
            }
            let name = self.merged.configured_name(name);
            // Per-entry-point copies of a router share its rule.
            if seen.insert(name) {
                self.check_rule(name, rule);
            }
        }
    }

    fn check_rule(&mut self, name: &str, rule: &Rule) {
        let id = router_id(name);
        let faults = rule.lints();
        faults.iter().for_each(|fault| self.report_matcher(&id, fault, HTTP_TEMPLATE_HINT));
        if faults.is_empty() && rule.never_matches() {
            let message = "the rule never matches: its conditions are mutually exclusive";
            let hint = "join alternatives with ||";
            self.report("rule-never-matches", &id, "rule", message.to_owned(), hint);
        }
    }

    /// Reports TCP router patterns in Traefik v2 syntax.
    fn check_tcp_rules(&mut self) {
        let snapshot = &self.evaluated.compiled.snapshot;
        let routes = snapshot.entry_points.values().map(|routes| &routes.tcp);
        let tcp_routers =
            routes.flat_map(|routes| routes.routers(true).chain(routes.routers(false)));
        let rules: BTreeMap<&str, _> =
            tcp_routers.map(|tcp_router| (&**tcp_router.name, tcp_router.rule)).collect();
        for (name, rule) in rules {
            for fault in rule.lints() {
                let id = ObjectId::new(ConfigObjectKind::TcpRouter, name);
                self.report_matcher(&id, &fault, TCP_TEMPLATE_HINT);
            }
        }
    }

    fn report_matcher(&mut self, id: &ObjectId, lint: &MatcherLint, template_hint: &str) {
        let matcher = &lint.matcher;
        let (code, message, hint) = match lint.kind {
            MatcherLintKind::NeverMatches(reason) => {
                ("matcher-never-matches", format!("{matcher} never matches"), reason)
            }
            MatcherLintKind::Template => (
                "template-in-rule",
                format!("braces in {matcher} are matched literally"),
                template_hint,
            ),
            MatcherLintKind::QueryPair => (
                V2_MATCHER_CODE,
                format!("{matcher} looks for a parameter whose name contains \"=\""),
                "name=value is Traefik v2 syntax; write Query(`name`, `value`) for each parameter",
            ),
            MatcherLintKind::HostnameAsRegex => (
                V2_MATCHER_CODE,
                format!("{matcher} also matches every hostname that contains the pattern"),
                "only Traefik v2 compares it exactly; use Host or HostSNI, or add ^ and $",
            ),
        };
        self.report(code, id, "rule", message, hint);
    }

    /// Reports the guarded routers that take ordinary requests from others, and returns their names.
    fn check_takeovers(&mut self) -> BTreeSet<String> {
        let (evaluated, merged) = (self.evaluated, self.merged);
        let entry_points: BTreeMap<_, _> =
            evaluated.compiled.snapshot.entry_points.iter().collect();
        let indexes = entry_points.into_values().flat_map(|routes| all_indexes(routes));
        let mut takers = BTreeSet::new();
        for (example, takeover) in indexes.flat_map(RouterIndex::find_takeover_examples) {
            let Takeover { from, router, cause } = takeover;
            let (guarded, hint) = match cause {
                TakeoverCause::Conflict(guarded) => (guarded, "give one router all the guards"),
                TakeoverCause::ShorterRule => {
                    (router, "set priority on the router that should win")
                }
                TakeoverCause::MissingTls => (router, "add a router with tls for these paths"),
                _ => (router, "to keep the path public, give its router a higher priority"),
            };
            let [name, other] = [guarded, from].map(|it| merged.configured_name(&it.route.name));
            // A closed router has an error of its own.
            if !takers.insert(name.to_owned()) || guarded.route.is_closed() {
                continue;
            }
            let message = format!(
                "{}{} does not reach router {other:?}, which lacks this router's access control: {cause}",
                example.host, example.path
            );
            self.report("narrower-guard", &router_id(name), "rule", message, hint);
        }
        takers
    }

    /// Reports routers that are shadowed on all of their entry points, except those that take
    /// their requests back.
    fn check_shadowed_routers(&mut self, takers: &BTreeSet<String>) {
        let snapshot = &self.evaluated.compiled.snapshot;
        let mut found: BTreeMap<&str, Vec<ShadowedRouter<'_>>> = BTreeMap::new();
        // The message describes the first entry point, which must not change between reloads.
        let entry_points: BTreeMap<_, _> = snapshot.entry_points.iter().collect();
        let indexes = || entry_points.values().flat_map(|routes| all_indexes(routes));
        for shadowed in indexes().flat_map(RouterIndex::find_shadowed) {
            let name = self.merged.configured_name(&shadowed.router.route.name);
            // The finding of a claim's broken text says what it hides.
            let mut involved = shadowed.shadowed_by.iter().chain(Some(&shadowed.router));
            let involves_claim = involved.any(|it| {
                self.merged
                    .claims
                    .contains_key(&router_id(self.merged.configured_name(&it.route.name)))
            });
            let router = self.merged.routers.get(name);
            let is_intended = router.is_some_and(|it| is_unlimited_router(it));
            if is_user_defined(name) && !involves_claim && !is_intended && !takers.contains(name) {
                found.entry(name).or_default().push(shadowed);
            }
        }
        if found.is_empty() {
            return;
        }
        let mut served: BTreeMap<&str, usize> = BTreeMap::new();
        for entry in indexes().flat_map(RouterIndex::entries) {
            let name = self.merged.configured_name(&entry.route.name);
            if found.contains_key(name) {
                *served.entry(name).or_default() += 1;
            }
        }
        found.retain(|name, shadowed| served.get(name) == Some(&shadowed.len()));
        for (name, shadowed) in found {
            let Some(ShadowedRouter { router: entry, shadowed_by }) = shadowed.into_iter().next()
            else {
                continue;
            };
            let others: Vec<String> =
                shadowed_by.iter().map(|other| format!("{:?}", &*other.route.name)).collect();
            let message = match others.as_slice() {
                [one] => format!("unreachable: router {one} matches all of its requests first"),
                _ => format!(
                    "unreachable: routers {} match all of its requests first",
                    others.join(", ")
                ),
            };
            // This provider generates routers in pairs, and an entry point redirect leaves the TLS
            // one reachable.
            let is_redirected = shadowed_by.iter().all(|other| !is_user_defined(&other.route.name));
            if is_redirected && provider_of(name) == INGRESS_NGINX {
                continue;
            }
            let hint = shadowed_by
                .first()
                .map(|first| self.explain_precedence(entry, first))
                .unwrap_or_default();
            self.report("shadowed-router", &router_id(name), "rule", message, &hint);
        }
    }

    /// Explains why one router takes precedence over another, and how to change that.
    fn explain_precedence(&self, entry: &IndexedRouter, first: &IndexedRouter) -> String {
        let is_set = |entry: &IndexedRouter| {
            let info = self.runtime.routers.get(&*entry.route.name);
            info.is_some_and(|info| info.router.priority != 0)
        };
        if !is_user_defined(&first.route.name) {
            return "that router is generated from the static configuration and takes precedence"
                .to_owned();
        }
        let (high, low) = (first.priority, entry.priority);
        if high == low {
            return format!(
                "both have priority {high}, so their names decide the order; set priority"
            );
        }
        if !is_set(first) && !is_set(entry) {
            return format!(
                "priority defaults to the rule length, {high} for that router and {low} for \
                 this one; set priority"
            );
        }
        format!(
            "that router has priority {high} and this one {low}; raise the priority of this one"
        )
    }

    /// Reports plaintext routers on entry points where a TCP router matches all non-TLS
    /// connections.
    fn check_tcp_shadowing(&mut self) {
        let entry_points = self.evaluated.compiled.snapshot.entry_points.iter();
        let takers = entry_points.filter_map(|(entry_point, routes)| {
            let taker =
                routes.tcp.routers(false).find(|tcp_router| tcp_router.rule.is_catch_all())?;
            Some((entry_point, &**taker.name))
        });
        let takers: HashMap<&Arc<str>, &str> = takers.collect();
        if takers.is_empty() {
            return;
        }
        for (name, info) in &self.runtime.routers {
            let is_plain = info.router.tls.is_none() && info.router.parent_refs.is_empty();
            // Another per-entry-point copy of this router may still receive requests.
            let is_copy = self.merged.configured_name(name) != name;
            if !is_plain
                || is_copy
                || !is_user_defined(name)
                || info.status == ObjectStatus::Disabled
            {
                continue;
            }
            let is_behind =
                info.entry_points.iter().all(|entry_point| takers.contains_key(entry_point));
            let first = info.entry_points.first().and_then(|entry_point| takers.get(entry_point));
            let Some(first) = first.filter(|_| is_behind) else { continue };
            let message =
                format!("unreachable: TCP router {first:?} matches all non-TLS connections first");
            let hint = "move the TCP router to its own entry point";
            self.report("shadowed-router", &router_id(name), "rule", message, hint);
        }
    }

    /// Reports plaintext routers that are served only on the HTTPS port.
    fn check_missing_tls(&mut self) {
        let entry_points = self.static_configuration.entry_points.iter();
        let secure =
            entry_points.filter(|it| it.1.listen_address().is_ok_and(|it| it.port == HTTPS_PORT));
        let secure: Vec<&str> = secure.map(|(name, _)| name.as_str()).collect();
        for (name, info) in &self.runtime.routers {
            let is_secure = |entry_point: &Arc<str>| secure.contains(&&**entry_point);
            if info.entry_points.is_empty() || !info.entry_points.iter().all(is_secure) {
                continue;
            }
            let is_plain = info.router.tls.is_none() && info.router.parent_refs.is_empty();
            if !is_plain || !is_user_defined(name) || info.status == ObjectStatus::Disabled {
                continue;
            }
            let written = self.merged.configured_name(name);
            // The router may still be useful on other entry points.
            let is_everywhere = self.merged.routers.get(written).is_some_and(|router| {
                self.merged.models.entry_points(router).len() == info.entry_points.len()
            });
            if !is_everywhere {
                continue;
            }
            let message = format!(
                "serves plain HTTP only, but entry point {:?} listens on the HTTPS port",
                &*info.entry_points[0]
            );
            let hint = "add tls: {} to the router, or http.tls to the entry point";
            self.report("router-without-tls", &router_id(written), "entryPoints", message, hint);
        }
    }
}

/// Returns the plaintext and TLS router indexes, and those of all child routers.
pub(in crate::evaluate) fn all_indexes(routes: &EntryPointRoutes) -> Vec<&RouterIndex> {
    let mut all = vec![&routes.http, &routes.https];
    let mut next = 0;
    while let Some(index) = all.get(next) {
        next += 1;
        let below = index.entries().filter_map(|entry| match &entry.route.target {
            RouteTarget::Children(index) => Some(index),
            RouteTarget::Service(_) | RouteTarget::Closed { .. } => None,
        });
        let below: Vec<_> = below.collect();
        all.extend(below);
    }
    all
}

const HTTPS_PORT: u16 = 443;
const V2_MATCHER_CODE: &str = "v2-matcher";
const HTTP_TEMPLATE_HINT: &str =
    "{name:pattern} is Traefik v2 syntax; use a regex with HostRegexp or PathRegexp";
const TCP_TEMPLATE_HINT: &str = "{name:pattern} is Traefik v2 syntax; use a regex";
