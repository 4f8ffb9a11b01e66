//! A router with its hostnames, and everything that it depends on.

use std::collections::HashSet;
use std::sync::Arc;

use config::dynamic::{AccessRestriction, Middleware, Router};
use control::ControlPlaneState;
use routing::compile::{RouterInfo, RuntimeStatus};
use routing::{Service, provider_of, qualify};
use rule_language::{Rule, RuleSyntax, SyntaxTree};
use telemetry::visits::VisitSubject;

use crate::configuration::ConfigurationProblems;
use crate::verdict::{ObjectKind, Verdict};

/// A router with its references resolved.
pub struct IndexedRouter {
    pub name: String,
    pub settings: Arc<Router>,
    pub hostnames: Vec<String>,
    /// The hostnames of its ancestors, sorted.
    pub(crate) parent_hostnames: Vec<String>,
    /// Estimates how many conditions narrow it to a part of the site.
    pub(crate) condition_count: usize,
    /// Whether the router provably matches no other hostnames.
    pub is_host_bound: bool,
    /// The name of the router that accepts the connection: this one, or its top-level parent.
    pub root_router: String,
    /// `None` without TLS, and empty with TLS but no resolver.
    pub cert_resolver: Option<String>,
    /// Whether it redirects HTTP to HTTPS.
    pub is_https_redirect: bool,
    pub service: Option<Arc<Service>>,
    /// The middlewares of the router, its parents and its service, with the members of chains.
    pub middlewares: Vec<String>,
    /// All services and middlewares that its requests may reach.
    pub(crate) dependencies: Vec<(ObjectKind, String)>,
    /// Whether it or a dependency runs on its last known good version. The runtime shows the
    /// configured version, so the active one may reach other objects.
    pub has_unknown_dependencies: bool,
    /// The routers that name this one in `parentRefs`, directly or not.
    pub(crate) descendants: Vec<String>,
    pub(crate) config_problem: Option<Arc<Verdict>>,
    /// Whether its provider has withdrawn it with a failed instance, so that it serves nothing.
    pub is_withdrawn: bool,
}

pub(crate) type NamedRouter<'a> = (&'a String, &'a RouterInfo);

impl IndexedRouter {
    pub(crate) fn new(
        state: &ControlPlaneState,
        problems: &ConfigurationProblems,
        lineage: &[NamedRouter<'_>],
        descendants: Vec<String>,
    ) -> Self {
        let runtime = &*state.runtime;
        let ((name, info), (root, root_info)) = (lineage[0], lineage[lineage.len() - 1]);
        let service_name = qualify(&info.router.service, name);
        let service = runtime.services.get(&*service_name);
        let own =
            lineage.iter().rev().map(|(name, info)| (name.as_str(), &info.router.middlewares));
        let lists = own.chain(service.map(|info| (&*service_name, &info.service.middlewares)));
        let mut direct: Vec<_> =
            lists.flat_map(|(owner, names)| middleware_refs(names, owner)).collect();
        let middlewares =
            reachable_objects(runtime, direct.clone(), |kind| kind == ObjectKind::Middlewares);
        let middlewares: Vec<String> = middlewares.into_iter().map(|(_, name)| name).collect();
        direct.push((ObjectKind::Services, service_name.to_string()));
        let dependencies = reachable_objects(runtime, direct, |_| true);

        // A broken dependency explains more than the router's error, which only refers to it.
        let objects = dependencies.iter().map(|(kind, name)| (*kind, name.as_str()));
        let own = [name, state.locator.configured_name(name)].map(|it| (ObjectKind::Routers, it));
        let found = objects.chain(own).filter_map(|(kind, name)| problems.get(kind, name));
        let cert_resolver = root_info.router.tls.as_ref().map(|tls| tls.cert_resolver.clone());
        let mut settings = middlewares.iter().filter_map(|name| runtime.middlewares.get(name));
        let (parent_hostnames, are_parents_bound) = hostnames(&lineage[1..]);
        let (hostnames, is_host_bound) = match hostnames(&lineage[..1]) {
            (own, _) if own.is_empty() => (parent_hostnames.clone(), are_parents_bound),
            own => own,
        };
        let conditions = lineage.iter().map(|it| condition_count(&it.1.router));
        Self {
            name: name.clone(),
            settings: Arc::clone(&info.router),
            hostnames,
            parent_hostnames,
            condition_count: conditions.sum(),
            is_host_bound,
            root_router: root.clone(),
            is_https_redirect: cert_resolver.is_none()
                && settings.any(|it| it.middleware.redirects_to_https()),
            cert_resolver,
            service: service.and_then(|info| Some(Arc::clone(&info.compiled.as_ref()?.0))),
            config_problem: Verdict::worst(found),
            is_withdrawn: !runtime.routers.contains_key(name),
            has_unknown_dependencies: lineage
                .iter()
                .any(|it| is_rolled_back(runtime, ObjectKind::Routers, it.0))
                || dependencies.iter().any(|(kind, name)| is_rolled_back(runtime, *kind, name)),
            middlewares,
            dependencies,
            descendants,
        }
    }

    /// Returns `true` if a fixed error response replaces the whole site, as in maintenance mode.
    pub(crate) fn is_in_maintenance(&self, runtime: &RuntimeStatus) -> bool {
        let service = runtime.services.get(self.service.as_ref().map_or("", |it| &*it.name));
        let answer = service.and_then(|info| info.service.answer.as_ref());
        let mut middlewares = self.middlewares.iter().filter_map(|it| runtime.middlewares.get(it));
        let rejects_all = |it: &Middleware| {
            it.kind() == "respond" && it.access_restriction() == AccessRestriction::Known
        };
        answer.is_some_and(|answer| answer.status >= 500)
            || (self.condition_count == 0 && middlewares.any(|info| rejects_all(&info.middleware)))
    }

    pub(crate) fn subject(&self) -> VisitSubject {
        VisitSubject::Router(self.name.as_str().into())
    }

    /// Returns the subject of its alerts, if it belongs to no site.
    pub fn alert_subject(&self) -> Option<String> {
        let is_standalone = self.hostnames.is_empty()
            && self.descendants.is_empty()
            && provider_of(&self.name) != "internal";
        is_standalone.then(|| format!("router:{}", self.name))
    }

    /// The lowest rank is a site's main router.
    pub(crate) fn main_router_rank(&self) -> impl Ord + use<> {
        let Router { rule, service, .. } = &*self.settings;
        (
            self.is_https_redirect,
            service.is_empty(),
            self.condition_count,
            self.cert_resolver.is_none(),
            rule.len(),
        )
    }
}

/// Estimates how many conditions narrow a router to a part of its sites.
pub(crate) fn condition_count(router: &Router) -> usize {
    SyntaxTree::parse(&router.rule).map_or(0, |rule| rule.conjunction_count())
}

/// Returns the hostnames in a router's own rule, sorted. Empty for an unknown router.
pub fn router_hostnames(runtime: &RuntimeStatus, name: &str) -> Vec<String> {
    hostnames(runtime.routers.get_key_value(name).as_slice()).0
}

/// Returns the hostnames of routers, and whether they match no others.
pub(crate) fn hostnames(routers: &[NamedRouter<'_>]) -> (Vec<String>, bool) {
    let of = |info: &RouterInfo| {
        let syntax = RuleSyntax::from_name(&info.router.rule_syntax);
        let parsed = || Rule::parse(&info.router.rule, syntax).ok().map(Arc::new);
        let Some(rule) = info.rule.clone().or_else(parsed) else { return (Vec::new(), false) };
        rule.matched_hostnames()
            .map_or_else(|| (rule.certificate_names(), false), |names| (names, true))
    };
    let (mut names, mut is_bound) = (Vec::new(), !routers.is_empty());
    for (own, is_own_bound) in routers.iter().map(|it| of(it.1)) {
        names.extend(own.iter().map(|name| canonical_hostname(name)));
        is_bound &= is_own_bound;
    }
    names.sort_unstable();
    names.dedup();
    (names, is_bound)
}

/// A router that names no entry points gets the default ones.
pub(crate) fn may_share_entry_point(one: &Router, other: &Router) -> bool {
    let (one, other) = (&one.entry_points, &other.entry_points);
    one.is_empty() || other.is_empty() || one.iter().any(|name| other.contains(name))
}

/// Follows references depth-first through the kinds that `follows` accepts. Tolerates cycles.
fn reachable_objects(
    runtime: &RuntimeStatus,
    mut pending: Vec<(ObjectKind, String)>,
    follows: impl Fn(ObjectKind) -> bool,
) -> Vec<(ObjectKind, String)> {
    let (mut found, mut seen) = (Vec::new(), HashSet::new());
    pending.reverse();
    while let Some((kind, name)) = pending.pop() {
        let references = references(runtime, kind, &name);
        if seen.insert((kind, name.clone())) {
            pending.extend(references.into_iter().rev().filter(|(kind, _)| follows(*kind)));
            found.push((kind, name));
        }
    }
    found
}

fn references(runtime: &RuntimeStatus, kind: ObjectKind, name: &str) -> Vec<(ObjectKind, String)> {
    let service = |child: &str| (ObjectKind::Services, qualify(child, name).into_owned());
    let found = match kind {
        ObjectKind::Services => runtime.services.get(name).map(|info| {
            let children = info.service.children().map(service);
            middleware_refs(&info.service.middlewares, name).chain(children).collect()
        }),
        ObjectKind::Middlewares => runtime.middlewares.get(name).map(|info| {
            let members =
                middleware_refs(info.middleware.chain_members().unwrap_or_default(), name);
            members.chain(info.middleware.referenced_service().map(service)).collect()
        }),
        ObjectKind::Routers => None,
    };
    found.unwrap_or_default()
}

fn is_rolled_back(runtime: &RuntimeStatus, kind: ObjectKind, name: &str) -> bool {
    let errors = match kind {
        ObjectKind::Routers => runtime.routers.get(name).map(|info| &info.errors),
        ObjectKind::Services => runtime.services.get(name).map(|info| &info.errors),
        ObjectKind::Middlewares => runtime.middlewares.get(name).map(|info| &info.errors),
    };
    errors.into_iter().flatten().any(|error| error.code == "last-good-version")
}

fn middleware_refs(names: &[String], owner: &str) -> impl Iterator<Item = (ObjectKind, String)> {
    names.iter().map(move |name| (ObjectKind::Middlewares, qualify(name, owner).into_owned()))
}

pub(crate) fn canonical_hostname(hostname: &str) -> String {
    hostname.trim_end_matches('.').to_ascii_lowercase()
}
