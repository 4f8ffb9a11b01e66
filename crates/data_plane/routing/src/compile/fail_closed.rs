//! Fail-closed handling for routers with access control that fail to build.
//!
//! Traefik drops an invalid router, and a wider one then matches its requests. If the error was in
//! the access control, that exposes the site. So Ferrovia keeps such a router and denies all its
//! requests if it has an [access check](config::protection::AccessCheck), or a router below it has one.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{AccessRestriction, Configuration, Router};
use config::protection::ProtectionModel;
use exchange::{Exchange, InternalService, LocalFuture, Preview, Response, ready};
use http::StatusCode;
use telemetry::ReasonCode;

use super::{CompileInput, MergedObjects, RuntimeStatus};
use crate::index::{Access, IndexedRouter};
use crate::{Route, RouteTarget, RouterIndex, Service, ServiceKind, qualify};

/// The HTTP routers that fail closed instead of being dropped.
pub(super) struct ProtectedRouters<'a> {
    input: &'a CompileInput<'a>,
    model: MergedObjects<'a>,
    ancestors: OnceCell<HashSet<String>>,
}

/// Returns `false` if the compiled route shows that no search is needed. The default TLS options
/// apply to its rivals too.
fn may_have_checks(router: &Router, route: &Route) -> bool {
    let RouteTarget::Service(service) = &route.target else { return true };
    router.tls.as_ref().is_some_and(|tls| !matches!(&*tls.options, "" | "default"))
        || service.load_balancer().is_none()
        || route
            .stages
            .iter()
            .chain(&service.stages)
            .any(|it| it.restriction() != AccessRestriction::AllClients)
}

/// Returns `true` for Traefik's ways to block a path: `noop@internal`, and a service without servers.
/// `service` is the reference of the HTTP router `router`.
pub fn forwards_nothing(router: &str, service: &str, configuration: &Configuration) -> bool {
    let name = qualify(service, router);
    let service = configuration.http.services.get(&name);
    let balancer = service.and_then(|service| service.load_balancer.as_ref());
    name == "noop@internal" || balancer.is_some_and(|it| it.servers.is_empty())
}

impl<'a> ProtectedRouters<'a> {
    pub(super) fn new(input: &'a CompileInput<'a>) -> Self {
        Self { input, model: input.protection_model(), ancestors: OnceCell::new() }
    }

    pub(super) fn contains(&self, name: &str, router: &Router) -> bool {
        self.leads_to_guard(name, router) || self.must_stay(name) || self.blocks_requests(name)
    }

    /// Depends only on the configuration, so that all nodes rank their routers alike.
    fn leads_to_guard(&self, name: &str, router: &Router) -> bool {
        self.model.router_protection(name, router).restricts_access() || self.is_above_guard(name)
    }

    fn blocks_requests(&self, name: &str) -> bool {
        let configuration = self.input.configuration;
        let router = configuration.http.routers.get(name);
        router.is_some_and(|router| forwards_nothing(name, &router.service, configuration))
    }

    pub(super) fn access(&self, name: &str, router: &Router, route: &Route) -> Access {
        if &*route.service_name == NAME || router.is_closed_by_provider() {
            Access::Closed
        } else if self.is_guarded(name, router, route) {
            Access::Guarded
        } else {
            Access::Public
        }
    }

    /// Like [`Self::leads_to_guard`], but quick enough for every router. Only a parent or a
    /// Kubernetes wildcard pays for the search among all routers that finds the parents of guarded ones.
    fn is_guarded(&self, name: &str, router: &Router, route: &Route) -> bool {
        match router.host_rank {
            0 | Router::EXACT_HOST_RANK if !router.service.is_empty() => {
                let has_checks = || self.model.router_protection(name, router).restricts_access();
                router.is_unreadable || (may_have_checks(router, route) && has_checks())
            }
            _ => self.leads_to_guard(name, router),
        }
    }

    /// Removes the closed routers that protect nothing, so that a fallback serves their requests.
    pub(super) fn drop_redundant(
        &self,
        https: RouterIndex,
        built: &BTreeSet<String>,
        runtime: &mut RuntimeStatus,
    ) -> RouterIndex {
        let mut redundant = Vec::new();
        for name in built {
            if https.router(name).is_some_and(|entry| &*entry.route.service_name == NAME)
                && self.is_redundant(name, &https)
                && let Some(info) = runtime.routers.get_mut(name)
            {
                info.fails_closed = false;
                redundant.push(name);
            }
        }
        if redundant.is_empty() { https } else { https.with_changes(redundant, Vec::new()) }
    }

    /// Returns `true` if a closed router only requires a client certificate, and all routers that
    /// would take its requests require the same one.
    fn is_redundant(&self, name: &str, index: &RouterIndex) -> bool {
        let protection = self.model.protection(ConfigObjectKind::Router, name);
        let ([check], Some(closed)) = (&protection.checks[..], index.router(name)) else {
            return false;
        };
        if !check.is_client_certificate() || self.must_stay(name) || self.blocks_requests(name) {
            return false;
        }
        let hosts = closed.rule.matched_hostnames();
        let mut others: Vec<&IndexedRouter> =
            match hosts.filter(|hosts| !hosts.concat().contains('*')) {
                Some(hosts) => {
                    hosts.iter().flat_map(|host| index.routers_for_host(host, usize::MAX)).collect()
                }
                None => index.entries().collect(),
            };
        others.retain(|other| !other.rule.is_disjoint(&closed.rule));
        // Closed routers have no options.
        let mut options = others.iter().filter_map(|it| it.route.tls_options.as_deref()).peekable();
        options.peek().is_some() && options.all(|options| options == check.name)
    }

    fn must_stay(&self, name: &str) -> bool {
        (self.input.fails_closed)(ConfigObjectKind::Router, name) || self.is_above_guard(name)
    }

    fn is_above_guard(&self, name: &str) -> bool {
        self.ancestors.get_or_init(|| self.protecting_ancestors()).contains(name)
    }

    /// Returns the routers above those with access control. Dropping one would drop that protection.
    fn protecting_ancestors(&self) -> HashSet<String> {
        let routers = &self.input.configuration.http.routers;
        let protected = routers.iter().filter(|(name, router)| {
            !router.parent_refs.is_empty()
                && self.model.protection(ConfigObjectKind::Router, name).restricts_access()
        });
        let mut pending: Vec<String> = protected.map(|(name, _)| name.clone()).collect();
        let mut ancestors = HashSet::new();
        while let Some(name) = pending.pop() {
            let parents = routers.get(&name).into_iter().flat_map(|router| &router.parent_refs);
            let parents = parents.map(|parent| qualify(parent, &name).into_owned());
            pending.extend(parents.filter(|parent| ancestors.insert(parent.clone())));
        }
        ancestors
    }
}

/// Denies all requests of a router.
struct FailClosedService {
    error_message: String,
}

/// Returns the service of a router that fails closed. `error_message` is the router's error.
pub(super) fn build_service(error_message: &str) -> Arc<Service> {
    let closed = FailClosedService { error_message: error_message.to_owned() };
    let kind = ServiceKind::Internal(Arc::new(closed));
    Arc::new(Service { name: NAME.into(), stages: Box::default(), kind })
}

/// Responds as if no router matched, as Traefik does when there is no wider router.
fn not_found_response() -> Response {
    Response::error(StatusCode::NOT_FOUND, "404 page not found")
}

impl InternalService for FailClosedService {
    fn respond<'a>(&'a self, _: &'a mut Exchange) -> LocalFuture<'a, Response> {
        ready(not_found_response())
    }

    fn kind(&self) -> &'static str {
        "closed"
    }

    fn error_reason(&self) -> ReasonCode {
        ReasonCode::RouterClosed
    }

    fn preview(&self, _: &Exchange) -> Option<Preview> {
        Some(Preview::respond(
            not_found_response(),
            format!("the router is disabled and fails closed: {}", self.error_message),
        ))
    }
}

const NAME: &str = "closed@internal";

#[cfg(test)]
mod tests {
    use config::decode_dynamic::decode_dynamic;
    use config::parse::{FileFormat, parse};

    use super::*;
    use crate::testing::compile_config;

    /// Finds out what becomes of the requests of a router `in@x`, beside one that takes all.
    fn check(router: &str, objects: &str, expected: Option<bool>) {
        let text = format!(
            "http:
  routers:
    in@x: {{rule: Path(`/in`), entryPoints: [web], {router}}}
    all@x: {{rule: PathPrefix(`/`), entryPoints: [web], service: s}}
  services: {{s@x: {{loadBalancer: {{servers: [{{url: 'http://h'}}]}}}}, {objects}"
        );
        let decoded = decode_dynamic(parse(&text, "a.yml", FileFormat::Yaml).expect("YAML"));
        assert!(decoded.diagnostics.is_empty(), "{:?}", decoded.diagnostics);
        let compiled = compile_config(&decoded.configuration, None);
        let mut entries = compiled.snapshot.entry_points["web"].http.entries();
        let found = entries.find(|entry| &*entry.route.name == "in@x");
        let is_closed = found.map(|entry| &*entry.route.service_name == NAME);
        assert_eq!(is_closed, expected, "{router} {objects}");
        assert_eq!(compiled.runtime_status.routers["in@x"].fails_closed, expected == Some(true));
    }

    const OPEN: Option<bool> = Some(false);
    const CLOSED: Option<bool> = Some(true);
    const GONE: Option<bool> = None;

    #[test]
    fn router_with_broken_access_middleware_fails_closed() {
        let check = |middlewares: &str, expected| {
            let objects = format!("}}\n  middlewares: {{{middlewares}}}");
            check("service: s, middlewares: [a]", &objects, expected);
        };
        check("a@x: {ipAllowList: {sourceRange: [127.0.0.1]}}", OPEN);
        check("a@x: {ipAllowList: {sourceRange: [x]}}", CLOSED);
        check("a@x: {basicAuth: {users: [nobody]}}", CLOSED);
        check("b@x: {basicAuth: {users: [nobody]}}", CLOSED);
        check("a@x: {plugin: {unknown: {a: b}}}", CLOSED);
        check("a@x: {chain: {middlewares: [b]}}", CLOSED);
        check("a@x: {chain: {middlewares: [b]}}, b@x: {basicAuth: {users: [nobody]}}", CLOSED);
        check(
            "a@x: {chain: {middlewares: [b, c]}}, b@x: {respond: {status: 99}}, c@x: {basicAuth: {users: ['a:b']}}",
            CLOSED,
        );
        check("a@x: {redirectRegex: {regex: '('}}", GONE);
        check("a@x: {chain: {middlewares: [b]}}, b@x: {redirectRegex: {regex: '('}}", GONE);
        check("a@x: {chain: {middlewares: [a]}}", GONE);
    }

    #[test]
    fn broken_router_that_blocks_a_path_fails_closed() {
        let objects = |balancer: &str| {
            format!(
                "e@x: {{loadBalancer: {balancer}}}}}\n  middlewares: {{a@x: {{redirectRegex: {{regex: '('}}}}}}"
            )
        };
        check("service: e", &objects("{servers: []}"), OPEN);
        check("service: e, middlewares: [a]", &objects("{servers: []}"), CLOSED);
        check("service: noop@internal, middlewares: [a]", &objects("{servers: []}"), CLOSED);
        check("service: e", &objects("{servers: [], serversTransport: gone}"), CLOSED);
    }

    #[test]
    fn protected_router_with_broken_service_fails_closed() {
        let login = "}\n  middlewares: {a@x: {basicAuth: {users: ['a:b']}}}";
        check("service: gone, middlewares: [a]", login, CLOSED);
        check("service: gone", login, GONE);
        let of_service = |name: &str| {
            format!("t@x: {{middlewares: [{name}], weighted: {{services: [{{name: s}}]}}}}{login}")
        };
        check("service: t", &of_service("a"), OPEN);
        check("service: t", &of_service("b"), CLOSED);
    }
}
