//! Collects what the index needs to know about a router's guards, and about its treatment of paths.

use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{Middleware, MiddlewarePathEffect, Router, Service};
use config::protection::{AccessCheck, Protection, ProtectionModel};
use exchange::Stage;
use foldhash::HashMap;
use go_compat::go_regex::GoRegex;

use super::CompileInput;
use super::protection::MergedObjects;
use super::tls_options::DEFAULT_OPTIONS;
use crate::index::router_access::{AccessDetails, Guards, RouterAccess};
use crate::rule::{Rule, default_priority};
use crate::{Route, RouteTarget, provider_of, qualify};

pub(super) struct AccessBuilder<'a> {
    input: &'a CompileInput<'a>,
    model: MergedObjects<'a>,
    /// By the objects that they consist of. Thousands of routers may have the same login.
    shared_guards: HashMap<Vec<(ConfigObjectKind, String)>, Option<Arc<Guards>>>,
    script_splits: HashMap<&'a str, Option<Arc<GoRegex>>>,
}

impl<'a> AccessBuilder<'a> {
    pub(super) fn new(input: &'a CompileInput<'a>) -> Self {
        Self {
            input,
            model: input.protection_model(),
            shared_guards: HashMap::default(),
            script_splits: HashMap::default(),
        }
    }

    pub(super) fn build(&mut self, router: &Router, rule: &Rule, route: &Route) -> RouterAccess {
        let service = qualify(&router.service, &route.name);
        let mut details = AccessDetails::default();
        let guards = if route.is_closed() {
            details.intended_service = (!router.service.is_empty()).then(|| service.to_string());
            self.closed_guards(router, route)
        } else if self.is_stand_in(&service) {
            Some(closed_guard(true))
        } else {
            self.add_rewrites(&mut details, rule, route);
            self.add_service(&mut details, &service);
            details.excluded_paths = rule.excluded_paths();
            self.guards(router, route)
        };
        if let Some(guards) = &guards {
            details.has_only_allowlists = self.has_only_allowlists(guards, route);
            details.guarded_paths = rule.matched_paths().into_iter().map(Arc::new).collect();
        }
        if provider_of(&route.name) == INGRESS_PROVIDER
            && let [path] = &rule.matched_paths()[..]
            && !path.key.is_exact()
            && !path.key.bytes().ends_with(b"/")
        {
            details.ingress_prefix = Some(path.key.bytes().to_vec());
        }
        let details = (!details.is_empty()).then(|| Arc::new(details));
        let middlewares = &self.input.configuration.http.middlewares;
        let has_redirect = route.stages.iter().any(|stage| {
            let settings = middlewares.get(&**stage.name());
            settings.is_some_and(|it| it.redirects_to_https() || it.redirect_target().is_some())
        });
        let denies_all = route.is_closed() || guards.as_ref().is_some_and(|it| it.denies_all);
        let excludes_paths = rule.negates_path() && !denies_all;
        RouterAccess {
            guards,
            details,
            has_priority: has_priority(router),
            has_redirect,
            excludes_paths,
        }
    }

    fn guards(&mut self, router: &Router, route: &Route) -> Option<Arc<Guards>> {
        let protection = self.model.router_protection(&route.name, router);
        if let RouteTarget::Children(index) = &route.target {
            let children = index.entries().filter_map(|child| child.access.guards.as_deref());
            let checks = children.flat_map(|it| it.own.checks.iter().chain(&it.below.checks));
            let mut below = Protection::default();
            for check in checks {
                if below.checks.iter().all(|known| known.name != check.name) {
                    below.checks.push(check.clone());
                }
            }
            return build_guards(protection, below);
        }
        if !protection.has_guard() {
            return None;
        }
        if !protection.checks.iter().all(AccessCheck::applies_to_all_requests) {
            return build_guards(protection, Protection::default());
        }
        let objects = protection.checks.iter().map(|it| (it.kind, it.name.clone())).collect();
        let shared = self.shared_guards.entry(objects);
        shared.or_insert_with(|| build_guards(protection, Protection::default())).clone()
    }

    /// An allowlist does not count after a middleware that replaces the client's address.
    fn has_only_allowlists(&self, guards: &Guards, route: &Route) -> bool {
        let middlewares = &self.input.configuration.http.middlewares;
        let keeps_address = |settings: &Middleware| {
            let built_in = self.model.built_in_equivalent(settings);
            !built_in.as_deref().unwrap_or(settings).replaces_client_ip()
        };
        let is_allowlist = |check: &AccessCheck| {
            let names = route.stages.iter().map(|stage| &**stage.name());
            let mut earlier =
                names.take_while(|name| middlewares.get(name).is_some_and(|it| keeps_address(it)));
            middlewares
                .get(&check.name)
                .is_some_and(|it| matches!(it.kind(), "ipAllowList" | "ipWhiteList"))
                && earlier.any(|name| name == check.name)
        };
        guards.own.restricts_access()
            && guards.own.checks.iter().all(is_allowlist)
            && !guards.requires_certificate
            && !guards.below.restricts_access()
    }

    /// Whatever a broken router lists, or has lost, may have been a guard.
    fn closed_guards(&self, router: &Router, route: &Route) -> Option<Arc<Guards>> {
        let options = router.tls.as_ref().map_or("", |tls| tls.options.as_str());
        // A missing middleware may be a misspelled guard, on the router or on its service.
        let may_be_guard =
            |check: &AccessCheck| check.is_resolved() || check.kind == ConfigObjectKind::Middleware;
        let protection = self.model.router_protection(&route.name, router);
        let lists_guard = !["", DEFAULT_OPTIONS].contains(&options)
            || protection.into_request_guards().checks.iter().any(may_be_guard);
        let may_have_guard = lists_guard || router.is_unreadable || !router.middlewares.is_empty();
        may_have_guard.then(|| closed_guard(!lists_guard))
    }

    /// Returns `true` for a router with which a provider replaces a broken route and its guards,
    /// because its API demands a 500 or 503. A working route has another kind of service.
    fn is_stand_in(&self, service: &str) -> bool {
        let is_error = |service: &Arc<Service>| {
            let balancer = service.load_balancer.as_ref();
            let is_empty = balancer.is_some_and(|it| it.servers.is_empty());
            service.answer.is_some() || is_empty && service.middlewares.is_empty()
        };
        STAND_IN_PROVIDERS.contains(&provider_of(service))
            && self.input.configuration.http.services.get(service).is_some_and(is_error)
    }

    fn add_rewrites(&self, details: &mut AccessDetails, rule: &Rule, route: &Route) {
        let of_service: &[Stage] = match &route.target {
            RouteTarget::Service(service) => &service.stages,
            RouteTarget::Children(_) | RouteTarget::Closed { .. } => &[],
        };
        let middlewares = &self.input.configuration.http.middlewares;
        for (position, stage) in route.stages.iter().chain(of_service).enumerate() {
            let Some(settings) = middlewares.get(&**stage.name()) else { continue };
            if may_set_scheme(settings) {
                details.first_rewrite.get_or_insert(position);
            }
            let prefixes: Vec<Vec<u8>> = match settings.path_effect() {
                MiddlewarePathEffect::None => continue,
                MiddlewarePathEffect::Prefixed(_) | MiddlewarePathEffect::Replaced(_) => Vec::new(),
                MiddlewarePathEffect::Stripped(prefixes) => {
                    prefixes.iter().map(|prefix| prefix.trim().as_bytes().to_vec()).collect()
                }
                // A regex usually replaces the prefix that the rule has matched.
                MiddlewarePathEffect::Unknown => {
                    rule.matched_paths().iter().map(|path| path.key.bytes().to_vec()).collect()
                }
            };
            details.first_rewrite.get_or_insert(position);
            details.stripped_prefixes.extend(prefixes.into_iter().filter(|it| !it.ends_with(b"/")));
        }
    }

    fn add_service(&mut self, details: &mut AccessDetails, name: &str) {
        let input = self.input;
        let services = &input.configuration.http.services;
        let answer = services.get(name).and_then(|service| service.answer.as_ref());
        details.has_no_content =
            name == "noop@internal" || answer.is_some_and(|it| (300..400).contains(&it.status));
        let mut pending = Vec::from_iter(services.get_key_value(name));
        for _ in 0..SERVICES_MAX {
            let Some((name, service)) = pending.pop() else { return };
            let children = service.children();
            pending.extend(children.filter_map(|it| services.get_key_value(&qualify(it, name))));
            let fastcgi = service.load_balancer.as_ref().and_then(|it| it.fastcgi.as_ref());
            if let Some(text) = fastcgi.map(|it| it.split_path.as_str()).filter(|it| !it.is_empty())
            {
                let regex = self.script_splits.entry(text);
                let regex = regex.or_insert_with(|| GoRegex::new(text).ok().map(Arc::new));
                details.script_splits.extend(regex.clone());
            }
        }
    }
}

/// Returns `true` if a later redirect may see another scheme than the request has.
fn may_set_scheme(settings: &Middleware) -> bool {
    let edits = settings.headers.iter().flat_map(|it| {
        [&it.custom_request_headers, &it.set_request_headers, &it.add_request_headers]
    });
    matches!(settings.kind(), "requestHeaderModifier" | "htransformation")
        || edits.flat_map(|it| it.keys()).any(|it| it.eq_ignore_ascii_case("x-forwarded-proto"))
}

fn closed_guard(is_presumed: bool) -> Arc<Guards> {
    Arc::new(Guards { denies_all: true, is_presumed, ..Guards::default() })
}

fn build_guards(protection: Protection, below: Protection) -> Option<Arc<Guards>> {
    let requires_certificate =
        protection.checks.iter().any(|it| it.is_client_certificate() && it.is_resolved());
    let own = protection.into_request_guards();
    let has_any = requires_certificate || own.restricts_access() || below.restricts_access();
    let denies_all = own.denies_all_requests();
    has_any.then(|| {
        Arc::new(Guards { own, below, requires_certificate, denies_all, is_presumed: false })
    })
}

/// Returns `false` for the priorities that Ferrovia derives from the length of a rule: for data
/// nodes, and for the claims of broken routers.
fn has_priority(router: &Router) -> bool {
    let length = default_priority(&router.rule);
    let is_derived =
        router.own_priority == length || router.is_unreadable && router.priority > length;
    router.has_written_priority() && !is_derived
}

/// The provider whose prefixes also match inside a segment, as in Traefik.
const INGRESS_PROVIDER: &str = "kubernetes";
const STAND_IN_PROVIDERS: [&str; 2] = ["kubernetesgateway", "kubernetesingressnginx"];
/// The search for FastCGI services ends after so many of a router's services.
const SERVICES_MAX: usize = 64;
