//! Claims the requests of routers whose text does not say exactly which they are.
//!
//! A router that cannot be built keeps its requests. For that, compilation needs its rule, entry points
//! and scheme. Where those are broken, this module adds *claims*: closed routers for what the text
//! names. They are ordinary objects, so data nodes of any release get and obey them.
//!
//! A claim is only as certain as its text. So it loses to a valid router with the same rule, and a
//! broken catch-all or an empty hostname closes no other source's site.
//!
//! - `written_router.rs` collects the routers, from objects, stray values and unparsable files
//! - [`crate::broken_text`] reads their rules
//! - `rolled_back.rs` limits last known good versions to the requests of the newest text
//! - `takeovers.rs` finds the sites from which a closed router takes requests as the narrower guard

mod rolled_back;
mod takeovers;
#[cfg(test)]
mod tests;
mod written_router;

use std::cell::{LazyCell, OnceCell};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::{ConfigObjectKind as Kind, DecodedConfig, lost_priority};
use config::dynamic::{Router, TcpRouter};
use config::protection::RouterView;
use provider_api::MergedProviderConfig;
use routing::compile::{Layer4ObjectInfo, ObjectStatus, RuntimeStatus};
use routing::{RoutingSnapshot, split_name};
use rule_language::{ConnectionRule, Rule, RuleSyntax, SyntaxTree, default_priority};

pub(super) use self::rolled_back::NewestRouters;
use self::takeovers::find_closed_takeovers;
use self::written_router::WrittenRouter;
use crate::aggregate::{Claimant, MergedConfig, ObjectId, StaticInputs};
use crate::broken_text::{Alternative, scan_rule};

/// An evaluated configuration, before its claims are added.
pub(super) struct ClaimInput<'a> {
    pub(super) merged: &'a MergedConfig,
    pub(super) runtime: &'a RuntimeStatus,
    pub(super) broken: &'a BTreeSet<ObjectId>,
    pub(super) newest: &'a NewestRouters,
    pub(super) inputs: &'a StaticInputs<'a>,
    /// The providers that run on this node. A control node sends the claims of its own.
    pub(super) updates: &'a [&'a MergedProviderConfig],
    /// The routers without a service, once a misspelled parent has needed them.
    pub(super) possible_parents: OnceCell<Vec<String>>,
}

/// Returns the configuration to serve, or `None` if it needs no change.
pub(super) fn apply(input: &ClaimInput<'_>) -> Option<MergedConfig> {
    let mut served = None;
    let mut written = written_router::collect(input);
    for (id, narrowed, newest) in input.newest.compare(input) {
        if let Some(narrowed) = narrowed {
            rolled_back::replace_match(
                served.get_or_insert_with(|| input.merged.clone()),
                &id,
                narrowed,
            );
        }
        written.extend(newest.and_then(|router| WrittenRouter::of_object(input, &id, router)));
    }
    let valid_rules = LazyCell::new(|| ValidRules::new(input.runtime));
    for router in &written {
        for claim in build_claims(router, &valid_rules) {
            insert(served.get_or_insert_with(|| input.merged.clone()), router, claim);
        }
    }
    served
}

/// Returns closed routers for the requests that no valid router with the same rule serves.
fn build_claims(written: &WrittenRouter<'_>, valid_rules: &ValidRules) -> Vec<Router> {
    let WrittenRouter { router, is_tcp, .. } = written;
    let scanned = scan_rule(&router.rule, *is_tcp);
    let mut rules: Vec<(String, Vec<Alternative>)> = Vec::new();
    if written.has_valid_rule {
        rules.push((router.rule.clone(), scanned.alternatives));
    } else {
        for alternative in scanned.alternatives {
            let bounded = bound_hosts(written, alternative, scanned.has_lost_host).into_iter();
            rules.extend(bounded.map(|alternative| (alternative.to_rule(), vec![alternative])));
        }
    }
    let mut claims = Vec::new();
    for (rule, alternatives) in rules {
        for &is_tls in &written.schemes {
            let is_served = |entry_point: &String| {
                let is_tls = is_tls || written.tls_entry_points.contains(entry_point);
                let is_valid =
                    |it: &Alternative| valid_rules.contains(entry_point, is_tls, *is_tcp, it);
                // What is left of a rule may be that of the whole site. The claim closes that site
                // only if its router may have denied a client.
                let yields_to_site = |it: &Alternative| {
                    !written.lists_checks
                        && is_valid(&Alternative { omitted: Vec::new(), ..it.clone() })
                };
                !alternatives.is_empty()
                    && alternatives.iter().all(|it| is_valid(it) || yields_to_site(it))
            };
            let mut entry_points = router.entry_points.clone();
            entry_points.retain(|entry_point| !is_served(entry_point));
            if entry_points.is_empty() && router.parent_refs.is_empty() {
                continue;
            }
            claims.push(Router {
                priority: claim_priority(written, &rule),
                // Only a valid rule is still in the router's own syntax.
                rule_syntax: if written.has_valid_rule {
                    router.rule_syntax.clone()
                } else {
                    "v3".to_owned()
                },
                rule: rule.clone(),
                entry_points,
                tls: is_tls.then(Default::default),
                is_unreadable: true,
                service: String::new(),
                description: String::new(),
                ..router.clone()
            });
        }
    }
    claims
}

/// Limits an alternative that would take every site, or whose hostname is lost, to its own source.
fn bound_hosts(
    written: &WrittenRouter<'_>,
    alternative: Alternative,
    has_lost_host: bool,
) -> Vec<Alternative> {
    // A child only gets the requests of its parents.
    if !written.router.parent_refs.is_empty() {
        return vec![alternative];
    }
    let matches_everything =
        |rule: &str| SyntaxTree::parse(rule).is_some_and(|it| it.matches_everything());
    if matches_everything(&alternative.to_rule()) {
        return Vec::new();
    }
    if alternative.host.is_some() || !has_lost_host {
        return vec![alternative];
    }
    let hosts = written.source.iter().flat_map(|source| own_hosts(source, written.is_tcp));
    let hosts: BTreeSet<String> = hosts.chain(written.file_hosts.iter().cloned()).collect();
    let hosts = hosts.into_iter().filter(|host| !matches_everything(host));
    hosts.map(|host| Alternative { host: Some(host), ..alternative.clone() }).collect()
}

/// Returns the host matchers of a source's valid routers.
fn own_hosts(source: &DecodedConfig, is_tcp: bool) -> Vec<String> {
    let objects = &source.configuration;
    let rules: Vec<&String> = match is_tcp {
        true => objects.tcp.routers.values().map(|router| &router.rule).collect(),
        false => objects.http.routers.values().map(|router| &router.rule).collect(),
    };
    let alternatives = rules.into_iter().flat_map(|rule| scan_rule(rule, is_tcp).alternatives);
    alternatives.filter_map(|alternative| alternative.host).collect()
}

fn claim_priority(written: &WrittenRouter<'_>, claimed_rule: &str) -> i64 {
    let is_meant_to_win = || lost_priority(claimed_rule, written.lists_checks) > 0;
    match written.router.priority {
        _ if written.has_lost_priority && is_meant_to_win() => Router::PRIORITY_MAX,
        0 if written.has_valid_rule => 0,
        // The mistake may have shortened the text, and with it the default priority.
        0 => {
            default_priority(&written.router.rule).max(default_priority(claimed_rule))
                + LOST_CHARACTERS
        }
        priority => priority.min(Router::PRIORITY_MAX),
    }
}

/// Adds a claim under a name that sorts after its claimant's, so that it loses ties to that router.
fn insert(served: &mut MergedConfig, written: &WrittenRouter<'_>, claim: Router) {
    let kind = if written.is_tcp { Kind::TcpRouter } else { Kind::Router };
    let (name, provider) = split_name(&written.name);
    let mut ids = (served.claims.len() + 1..)
        .map(|number| ObjectId::for_provider(kind, &format!("{name}~claim{number}"), provider));
    let Some(id) = ids.find(|id| !served.contains(id)) else { return };
    if written.is_tcp {
        let Router { entry_points, rule, rule_syntax, priority, tls, .. } = claim;
        let (tls, is_unreadable) = (tls.map(|_| Default::default()), true);
        let claim = TcpRouter {
            entry_points,
            rule,
            rule_syntax,
            priority,
            tls,
            is_unreadable,
            ..TcpRouter::default()
        };
        served.configuration.tcp.routers.insert(id.name.clone(), claim);
    } else {
        served.routers.insert(id.name.clone(), Arc::new(claim));
    }
    served.claims.insert(id, written.claimant.clone());
}

/// The alternatives of the routers that serve, each with its entry point, scheme and protocol.
struct ValidRules(HashSet<(Arc<str>, bool, bool, Alternative)>);

impl ValidRules {
    fn new(runtime: &RuntimeStatus) -> Self {
        let http = runtime
            .routers
            .values()
            .map(|it| (it.status, &it.entry_points, RouterView::from(&*it.router)));
        let tcp = runtime
            .tcp_routers
            .values()
            .map(|it| (it.status, &it.entry_points, RouterView::from(&it.settings)));
        let mut rules = HashSet::new();
        for (_, entry_points, router) in http.chain(tcp).filter(|it| it.0 != ObjectStatus::Disabled)
        {
            for alternative in scan_rule(router.rule, router.is_tcp).alternatives {
                let key = |it: &Arc<str>| {
                    (Arc::clone(it), router.is_tls, router.is_tcp, alternative.clone())
                };
                rules.extend(entry_points.iter().map(key));
            }
        }
        Self(rules)
    }

    fn contains(&self, entry_point: &str, is_tls: bool, is_tcp: bool, rule: &Alternative) -> bool {
        self.0.contains(&(entry_point.into(), is_tls, is_tcp, rule.clone()))
    }
}

/// The routers and texts whose requests get an error, each with a router that would get them otherwise.
#[derive(Default)]
pub(crate) struct ClosedRoutes(pub(crate) BTreeMap<Claimant, Option<Arc<str>>>);

impl ClosedRoutes {
    pub(super) fn new(
        runtime: &RuntimeStatus,
        snapshot: &RoutingSnapshot,
        merged: &MergedConfig,
        broken: &BTreeSet<ObjectId>,
    ) -> Self {
        let mut closed = Self::default();
        if broken.is_empty() {
            return closed;
        }
        let http = runtime.routers.iter().filter(|(_, it)| it.fails_closed);
        // The search visits all routers, so it runs only if a closed one hides none by its rank.
        let takeovers = LazyCell::new(|| find_closed_takeovers(snapshot));
        let http = http.map(|(name, it)| {
            let hidden = it.hidden_router.clone().or_else(|| takeovers.get(name.as_str()).cloned());
            (Kind::Router, merged.configured_name(name), hidden)
        });
        let tcp = runtime.tcp_routers.iter().filter(|(_, it)| it.fails_closed);
        let tcp = tcp.map(|(name, it)| {
            let hidden = it.hidden_router.clone().or_else(|| hidden_http_router(runtime, it));
            (Kind::TcpRouter, name.as_str(), hidden)
        });
        let udp = runtime.udp_routers.iter().filter(|(_, it)| it.fails_closed);
        let udp = udp.map(|(name, it)| (Kind::UdpRouter, name.as_str(), it.hidden_router.clone()));
        for (kind, name, hidden) in http.chain(tcp).chain(udp) {
            let id = ObjectId::new(kind, name);
            let claimant = merged.claims.get(&id).cloned().unwrap_or(Claimant::Router(id));
            let hidden = hidden.as_deref().map(|name| merged.configured_name(name).into());
            let known = closed.0.entry(claimant).or_default();
            *known = known.take().or(hidden);
        }
        closed
    }

    pub(crate) fn contains(&self, router: &ObjectId) -> bool {
        self.0.contains_key(&Claimant::Router(router.clone()))
    }

    /// Shows each claim as a part of its router, and not as a router of its own.
    pub(super) fn annotate_status(&self, runtime: &mut Arc<RuntimeStatus>, merged: &MergedConfig) {
        if self.0.is_empty() && merged.claims.is_empty() {
            return;
        }
        let runtime = Arc::make_mut(runtime);
        let id_of = |name: &str| ObjectId::new(Kind::Router, merged.configured_name(name));
        if !merged.claims.is_empty() {
            let claims = runtime.routers.iter().filter(|(_, it)| it.router.is_unreadable);
            let claims =
                claims.map(|(name, _)| name).filter(|it| merged.claims.contains_key(&id_of(it)));
            for name in Vec::from_iter(claims.cloned()) {
                runtime.routers.remove(&name);
            }
            for id in merged.claims.keys().filter(|id| id.kind == Kind::TcpRouter) {
                runtime.tcp_routers.remove(&id.name);
            }
        }
        for (name, info) in runtime.routers.filter_mut(|it| it.status == ObjectStatus::Disabled) {
            if let Some(hidden) = self.0.get(&Claimant::Router(id_of(name))) {
                (info.fails_closed, info.hidden_router) = (true, hidden.clone());
            }
        }
        for (name, info) in runtime.tcp_routers.filter_mut(|it| it.status == ObjectStatus::Disabled)
        {
            if let Some(hidden) =
                self.0.get(&Claimant::Router(ObjectId::new(Kind::TcpRouter, name)))
            {
                (info.fails_closed, info.hidden_router) = (true, hidden.clone());
            }
        }
    }

    /// Reports the texts without a router that keep requests from a working one.
    pub(super) fn text_findings(&self) -> impl Iterator<Item = Diagnostic> {
        self.0.iter().filter_map(|(claimant, hidden)| {
            let (Claimant::Text(place), Some(hidden)) = (claimant, hidden) else { return None };
            let message = format!(
                "this text has a rule, but no readable router; its requests get a 404, and do not reach \
                 the router {hidden:?}"
            );
            let finding = Diagnostic::warning("invalid-router", message).with_hint("correct or remove it");
            Some(finding.with_location(Some(place.clone())))
        })
    }
}

/// Returns an HTTP router that would get the connections of a closed TCP router.
fn hidden_http_router(
    runtime: &RuntimeStatus,
    closed: &Layer4ObjectInfo<TcpRouter>,
) -> Option<Arc<str>> {
    let rule = ConnectionRule::parse(&closed.settings.rule, RuleSyntax::V3).ok()?;
    let is_tls = closed.settings.tls.is_some();
    let neighbors = runtime.routers.iter().filter_map(|(name, other)| {
        let is_neighbor = other.status != ObjectStatus::Disabled
            && other.router.tls.is_some() == is_tls
            && other.entry_points.iter().any(|it| closed.entry_points.contains(it));
        Some((name, other.rule.as_ref().filter(|_| is_neighbor)?))
    });
    let neighbors = Vec::from_iter(neighbors);
    let hostnames = Vec::from_iter(rule.server_names().iter().filter(|name| *name != "*"));
    // An HTTPS router that names a hostname goes before all TCP routers.
    let mut taken = hostnames.clone();
    taken.retain(|name| {
        !is_tls || neighbors.iter().all(|(_, it)| !it.host_arguments().contains(name))
    });
    let is_hidden =
        |rule: &Rule| hostnames.is_empty() || taken.iter().any(|name| rule.may_match_host(name));
    neighbors.into_iter().find(|(_, rule)| is_hidden(rule)).map(|(name, _)| name.as_str().into())
}

/// A pair of quotes, or an operator, may be missing.
const LOST_CHARACTERS: i64 = 2;
