//! The one model of what protects a request.
//!
//! [`ProtectionModel`] compiles a router's settings into a [`RouterProtection`]: what it matches, its
//! parents, and the checks that a client must pass. It builds nothing, so it also describes routers
//! that are broken, or that only another node has.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashSet};

use config::dynamic::{AccessRestriction, Configuration, Router, Service, TcpRouter};
use config::static_config::Experimental;
use exchange::MiddlewareFactory;

use super::{CompileInput, nesting_limits, tls_options};
use crate::{provider_of, qualify};

/// What an HTTP or TCP router matches, and what it requires of clients.
#[derive(Debug)]
pub struct RouterProtection<'a> {
    pub rule: &'a str,
    /// Empty for a child router.
    pub entry_points: &'a [String],
    pub is_tls: bool,
    /// Qualified names. A request has passed the checks of one of them.
    pub parents: Vec<String>,
    pub checks: BTreeSet<AccessCheck>,
}

impl RouterProtection<'_> {
    /// Returns `true` if the router restricts access, or may have been meant to.
    pub fn restricts_access(&self) -> bool {
        !self.checks.is_empty()
    }
}

/// An object that can deny a request, by its qualified name. An object that is missing, invalid or
/// nested too deeply counts, because it could have done anything.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AccessCheck {
    Middleware(String),
    Service(String),
    /// TLS options that require a client certificate.
    ClientCertificate(String),
    /// The part of a router's settings that failed to parse.
    UnreadableSettings,
}

/// Resolves the references of routers in one configuration.
pub struct ProtectionModel<'a> {
    configuration: &'a Configuration,
    experimental: Option<&'a Experimental>,
    factory: &'a dyn MiddlewareFactory,
    has_access_middleware: OnceCell<bool>,
}

impl<'a> CompileInput<'a> {
    pub fn protection_model(&self) -> ProtectionModel<'a> {
        ProtectionModel::new(self.configuration, self.experimental, self.factory)
    }
}

impl<'a> ProtectionModel<'a> {
    pub fn new(
        configuration: &'a Configuration,
        experimental: Option<&'a Experimental>,
        factory: &'a dyn MiddlewareFactory,
    ) -> Self {
        Self { configuration, experimental, factory, has_access_middleware: OnceCell::new() }
    }

    pub fn http_router<'r>(&self, name: &str, router: &'r Router) -> RouterProtection<'r> {
        let mut search = CheckSearch::new(self);
        search.add_middlewares(&router.middlewares, name, 0);
        if !router.service.is_empty() {
            search.add_service(&qualify(&router.service, name), 0);
        }
        let mut checks = search.checks;
        let tls = router.tls.as_ref();
        checks.extend(tls.and_then(|tls| self.certificate_check(&tls.options, name)));
        checks.extend(router.is_unreadable.then_some(AccessCheck::UnreadableSettings));
        let parents = router.parent_refs.iter().map(|parent| qualify(parent, name).into_owned());
        RouterProtection {
            rule: &router.rule,
            entry_points: &router.entry_points,
            is_tls: tls.is_some(),
            parents: parents.collect(),
            checks,
        }
    }

    pub fn tcp_router<'r>(&self, name: &str, router: &'r TcpRouter) -> RouterProtection<'r> {
        let mut checks = BTreeSet::new();
        for middleware in &router.middlewares {
            let middleware = qualify(middleware, name).into_owned();
            let settings = self.configuration.tcp.middlewares.get(&middleware);
            let restriction = settings.map(|settings| settings.access_restriction());
            if restriction != Some(AccessRestriction::AllClients) {
                checks.insert(AccessCheck::Middleware(middleware));
            }
        }
        let terminated = router.tls.as_ref().filter(|tls| !tls.passthrough);
        checks.extend(terminated.and_then(|tls| self.certificate_check(&tls.options, name)));
        checks.extend(router.is_unreadable.then_some(AccessCheck::UnreadableSettings));
        RouterProtection {
            rule: &router.rule,
            entry_points: &router.entry_points,
            is_tls: router.tls.is_some(),
            parents: Vec::new(),
            checks,
        }
    }

    /// Returns `true` if the HTTP middleware of this qualified name is or contains a check.
    pub fn middleware_restricts_access(&self, name: &str) -> bool {
        let mut search = CheckSearch::new(self);
        search.add_middleware(name, 0);
        !search.checks.is_empty()
    }

    /// Returns the routers above those with access control. Dropping one would drop that protection.
    pub(super) fn protecting_ancestors(&self) -> HashSet<String> {
        let routers = &self.configuration.http.routers;
        let children = routers.iter().filter(|(_, router)| !router.parent_refs.is_empty());
        let children = children.map(|(name, router)| self.http_router(name, router));
        let protected = children.filter(RouterProtection::restricts_access);
        let mut pending: Vec<String> = protected.flat_map(|child| child.parents).collect();
        let mut ancestors = HashSet::new();
        while let Some(name) = pending.pop() {
            if let Some(router) = routers.get(&name)
                && ancestors.insert(name.clone())
            {
                pending.extend(self.http_router(&name, router).parents);
            }
        }
        ancestors
    }

    /// Returns `true` if a missing or empty service could have listed a middleware that restricts access.
    /// Discovered services do not count: they vanish with their upstreams, and operators rely on a
    /// wider router to take over.
    fn could_have_had_checks(&self, service: &str) -> bool {
        let has_access_middleware = || {
            self.configuration.http.middlewares.iter().any(|(name, middleware)| {
                middleware.kinds().next().is_some()
                    && middleware.chain_members().is_none()
                    && self.middleware_restricts_access(name)
            })
        };
        let provider = provider_of(service).split('-').next().unwrap_or_default();
        DECLARATIVE_PROVIDERS.contains(&provider)
            && *self.has_access_middleware.get_or_init(has_access_middleware)
    }

    fn certificate_check(&self, options: &str, router: &str) -> Option<AccessCheck> {
        let name = tls_options::qualified_name(options, router);
        let options = self.configuration.tls.options.get(&*name);
        let is_required = options.is_none_or(|options| options.client_auth.is_required());
        is_required.then(|| AccessCheck::ClientCertificate(name.into_owned()))
    }
}

/// Collects the checks in HTTP middlewares and services, which may refer to each other in cycles.
struct CheckSearch<'a> {
    model: &'a ProtectionModel<'a>,
    visited: HashSet<AccessCheck>,
    checks: BTreeSet<AccessCheck>,
}

impl<'a> CheckSearch<'a> {
    fn new(model: &'a ProtectionModel<'a>) -> Self {
        Self { model, visited: HashSet::new(), checks: BTreeSet::new() }
    }

    /// `owner` is the object that references the middlewares.
    fn add_middlewares(&mut self, names: &[String], owner: &str, depth: usize) {
        for name in names {
            self.add_middleware(&qualify(name, owner), depth + 1);
        }
    }

    fn add_middleware(&mut self, name: &str, depth: usize) {
        let check = AccessCheck::Middleware(name.to_owned());
        if !self.visited.insert(check.clone()) {
            return;
        }
        let ProtectionModel { configuration, experimental, factory, .. } = *self.model;
        let middleware = configuration.http.middlewares.get(name).filter(|_| depth <= DEPTH_MAX);
        if let Some(members) = middleware.and_then(|middleware| middleware.chain_members()) {
            return self.add_middlewares(members, name, depth);
        }
        let restriction = middleware.and_then(|middleware| {
            middleware.kinds().next()?;
            Some(match factory.parse_plugin(middleware, experimental).ok()? {
                Some(plugin) => plugin.settings.access_restriction(),
                None => middleware.access_restriction(),
            })
        });
        if restriction != Some(AccessRestriction::AllClients) {
            self.checks.insert(check);
        }
    }

    fn add_service(&mut self, name: &str, depth: usize) {
        let check = AccessCheck::Service(name.to_owned());
        if !self.visited.insert(check.clone()) {
            return;
        }
        if depth > DEPTH_MAX {
            self.checks.insert(check);
            return;
        }
        let configuration = self.model.configuration;
        let service = configuration.http.services.get(name);
        let Some(service) = service.filter(|service| ***service != Service::default()) else {
            self.checks.extend(self.model.could_have_had_checks(name).then_some(check));
            return;
        };
        let denies =
            service.answer.as_ref().is_some_and(|answer| (400..500).contains(&answer.status));
        // Any directive of an nginx block may restrict access.
        if denies || service.nginx.is_some() {
            self.checks.insert(check);
        }
        self.add_middlewares(&service.middlewares, name, depth);
        for child in service.children() {
            self.add_service(&qualify(child, name), depth + 1);
        }
    }
}

/// The providers whose services are written down, not discovered.
const DECLARATIVE_PROVIDERS: [&str; 7] =
    ["file", "http", "rest", "consul", "etcd", "redis", "zookeeper"];
const DEPTH_MAX: usize = nesting_limits::DEPTH_MAX + 1;
