//! Builds HTTP routers: parses rules, resolves chains and services, and builds each entry point's
//! index.

use std::sync::Arc;

use config::dynamic::Router;
use exchange::{CapacityLimitedService, ChainOwner};
use foldhash::HashMap;

use super::absent_services::AbsentService;
use super::effective_settings::effective_priority;
use super::error::CompileError;
use super::fail_closed::{self, settle_closed_routes};
use super::middlewares::MiddlewareBuilder;
use super::route_settings::{
    cert_resolver, has_gateway_listener, observability, provider_precedence,
};
use super::router_access::AccessBuilder;
use super::router_plan::RouterPlan;
use super::router_tree::{NO_TARGET_MESSAGE, invalid_router};
use super::runtime_status::{ObjectStatus, RouterInfo, RuntimeStatus};
use super::services::ServiceBuilder;
use super::tls_options::{self, CompiledTls, DEFAULT_OPTIONS};
use super::{CompileInput, cache_partitions};
use crate::gateway_listener_hostnames::GatewayListenerHostnames;
use crate::index::route::{DeniedEncodedPathCharacters, Route, RouteTarget};
use crate::index::{IndexedRouter, Placement};
use crate::rule::{Rule, RuleSyntax};
use crate::{RouterIndex, RouterTimeouts, Service, provider_of, qualify};

/// The highest user-defined priority. Traefik reserves higher values.
pub(super) const USER_PRIORITY_MAX: i64 = Router::PRIORITY_MAX;
/// The error for conflicting TLS options under `core.strictTLSOptions`.
const TLS_CONFLICT_MESSAGE: &str = "router's TLSOptions configuration is conflicting with other routers \
                               on the same entrypoint and host";
/// The error for TLS options that require client certificates but cannot be applied. Traefik: falls
/// back to the default options, which allow any client.
const UNUSED_CLIENT_AUTH_MESSAGE: &str = "the router's TLS options require client certificates, but \
                                  cannot be applied: the rule has no Host, or another router uses \
                                  different options for the same host";
/// The maximum depth of nested routers.
const DEPTH_MAX: usize = 64;
/// The children whose load a parent's middlewares watch. A request may check each one.
const ATTACHED_CHILDREN_MAX: usize = 64;

/// The compiled HTTP routing of one entry point.
pub(crate) struct CompiledEntryPoint {
    pub(crate) http: RouterIndex,
    pub(crate) https: RouterIndex,
    pub(crate) tls: Arc<tls::ServerSettings>,
    pub(crate) gateway_hostnames: GatewayListenerHostnames,
}

/// Builds the routers that the plan selects, and indexes them with the reused ones.
pub(super) fn build<'a>(
    input: &'a CompileInput<'a>,
    plan: &RouterPlan<'_>,
    services: &mut ServiceBuilder<'a>,
    middlewares: &mut MiddlewareBuilder<'a>,
    tls: &CompiledTls,
    runtime: &mut RuntimeStatus,
) -> Vec<(Arc<str>, CompiledEntryPoint)> {
    let (roots, mut by_entry_point) = collect_roots(input, plan, runtime);
    let access = AccessBuilder::new(input);
    let mut builder = Builder { input, services, middlewares, access, plan };
    let mut entry_points = Vec::new();
    for (entry_point, binding) in input.entry_points.iter().zip(&plan.tls) {
        let indices = by_entry_point.remove(&entry_point.name).unwrap_or_default();
        let roots: Vec<&Root> = indices.into_iter().map(|index| &roots[index]).collect();
        let denied = &entry_point.denied_characters;
        let (plain, secure) =
            builder.build_entries(&roots, denied, &binding.conflicts, tls, runtime);
        let old =
            plan.previous_output.and_then(|base| base.snapshot.entry_points.get(&entry_point.name));
        let empty = RouterIndex::default();
        let mut update = |index: &RouterIndex, built: Vec<IndexedRouter>| {
            let closed = closed_names(&built);
            let index = index.with_changes(&plan.dirty_routers, built);
            settle_closed_routes(input, index, &closed, runtime)
        };
        let plain = update(old.map_or(&empty, |old| &old.http), plain);
        let secure =
            update(old.map_or(&empty, |old| &old.https), secure).with_plain_routers(&plain);
        let (tls, gateway_hostnames) =
            (Arc::clone(&binding.settings), binding.gateway_hostnames.clone());
        let built = CompiledEntryPoint { http: plain, https: secure, tls, gateway_hostnames };
        entry_points.push((Arc::clone(&entry_point.name), built));
    }
    entry_points
}

fn closed_names(entries: &[IndexedRouter]) -> Vec<String> {
    let closed = entries.iter().filter(|entry| entry.route.is_closed());
    closed.map(|entry| entry.route.name.to_string()).collect()
}

/// Returns a router's status before it is built: a root has its entry points and its rule.
pub(super) fn initial_status(
    input: &CompileInput<'_>,
    router: &Arc<Router>,
    previous: Option<&RouterInfo>,
) -> RouterInfo {
    let existing =
        previous.filter(|it| Arc::ptr_eq(&it.router, router)).and_then(|it| it.rule.clone());
    let mut info =
        RouterInfo { router: Arc::clone(router), rule: existing, ..RouterInfo::default() };
    if router.is_unreadable {
        info.disable(invalid_config_error());
    }
    if !router.parent_refs.is_empty() {
        return info;
    }
    info.entry_points.reserve_exact(router.entry_points.len());
    for entry_point in &router.entry_points {
        match input.entry_points.iter().find(|existing| *existing.name == **entry_point) {
            Some(existing) => info.entry_points.push(Arc::clone(&existing.name)),
            None => info.warn(unknown_entry_point_error(entry_point)),
        }
    }
    info.entry_points.sort();
    info.entry_points.dedup();
    if info.entry_points.is_empty() {
        info.disable(no_entry_point_error());
    }
    // The build reports an invalid rule.
    info.rule = get_or_parse_rule(&mut info, input).ok();
    info
}

/// Returns the error for a router that parsed only partially.
pub(super) fn invalid_config_error() -> CompileError {
    CompileError::new("invalid-router", "invalid router configuration")
}

/// Returns the error for a reference to an unknown entry point.
pub(super) fn unknown_entry_point_error(name: &str) -> CompileError {
    let message = format!("entryPoint {name:?} doesn't exist");
    CompileError::new("unknown-entry-point", message).at_field("entryPoints").with_reference(name)
}

/// Returns the error for a router without a valid entry point.
pub(super) fn no_entry_point_error() -> CompileError {
    CompileError::new("no-entry-point", "no valid entryPoint for this router")
        .at_field("entryPoints")
}

/// Returns an error if the priority is in the reserved range.
pub(super) fn priority_error(priority: i64) -> Option<CompileError> {
    (priority > USER_PRIORITY_MAX).then(|| {
        let message = format!(
            "the router priority {priority} exceeds the max user-defined priority \
             {USER_PRIORITY_MAX}"
        );
        CompileError::new("invalid-priority", message).at_field("priority")
    })
}

/// A router to build, with its parsed rule.
struct Root {
    name: Arc<str>,
    router: Arc<Router>,
    rule: Result<Arc<Rule>, CompileError>,
    /// Whether validation has already disabled it.
    is_disabled: bool,
}

/// Returns the root routers to build, and the indexes of those on each entry point.
fn collect_roots(
    input: &CompileInput<'_>,
    plan: &RouterPlan<'_>,
    runtime: &mut RuntimeStatus,
) -> (Vec<Root>, HashMap<Arc<str>, Vec<usize>>) {
    let names = input.entry_points.iter().map(|entry_point| Arc::clone(&entry_point.name));
    let mut by_entry_point: HashMap<_, _> = names.map(|name| (name, Vec::new())).collect();
    let mut roots = Vec::with_capacity(plan.dirty_routers.len());
    for name in &plan.dirty_routers {
        let Some(info) = runtime.routers.get_mut(name) else { continue };
        if !info.router.parent_refs.is_empty() {
            info.is_build_attempted = info.status != ObjectStatus::Disabled;
            continue;
        }
        info.is_build_attempted = !info.entry_points.is_empty();
        for entry_point in &info.entry_points {
            by_entry_point
                .get_mut(entry_point)
                .into_iter()
                .for_each(|indices| indices.push(roots.len()));
        }
        roots.push(Root::new(name, info, input));
    }
    (roots, by_entry_point)
}

impl Root {
    fn new(name: &str, info: &mut RouterInfo, input: &CompileInput<'_>) -> Self {
        Self {
            name: name.into(),
            router: Arc::clone(&info.router),
            rule: get_or_parse_rule(info, input),
            is_disabled: info.status == ObjectStatus::Disabled,
        }
    }
}

/// Returns the rule syntax for a router's `ruleSyntax` value.
pub(super) fn resolve_rule_syntax(name: &str, input: &CompileInput<'_>) -> RuleSyntax {
    match name {
        "" => input.default_rule_syntax,
        "v2" => RuleSyntax::V2,
        _ => RuleSyntax::V3,
    }
}

/// Returns a router's rule, parsing it only once.
fn get_or_parse_rule(
    info: &mut RouterInfo,
    input: &CompileInput<'_>,
) -> Result<Arc<Rule>, CompileError> {
    let syntax = resolve_rule_syntax(&info.router.rule_syntax, input);
    if let Some(rule) = info.rule.as_ref().filter(|rule| rule.syntax() == syntax) {
        return Ok(Arc::clone(rule));
    }
    let rule = Rule::parse(&info.router.rule, syntax);
    let invalid = |error| CompileError::invalid_rule(error, &info.router.rule, syntax);
    let rule = Arc::new(rule.map_err(invalid)?);
    info.rule = Some(Arc::clone(&rule));
    Ok(rule)
}

struct Builder<'b, 'a> {
    input: &'a CompileInput<'a>,
    services: &'b mut ServiceBuilder<'a>,
    middlewares: &'b mut MiddlewareBuilder<'a>,
    access: AccessBuilder<'a>,
    plan: &'b RouterPlan<'b>,
}

impl<'a> Builder<'_, 'a> {
    /// Builds the plaintext and the TLS routers of one entry point.
    fn build_entries(
        &mut self,
        roots: &[&Root],
        denied: &DeniedEncodedPathCharacters,
        conflicts: &HashMap<String, CompileError>,
        tls: &CompiledTls,
        runtime: &mut RuntimeStatus,
    ) -> (Vec<IndexedRouter>, Vec<IndexedRouter>) {
        let mut http = Vec::with_capacity(roots.len());
        let mut https = Vec::new();
        for root in roots {
            let name = &*root.name;
            let mut options = None;
            if let Some(requested) = &root.router.tls {
                let requested = tls_options::qualified_name(&requested.options, name);
                let conflict = conflicts.get(name).cloned();
                match self.resolve_tls_options(&requested, conflict, tls, name, runtime) {
                    Some(effective) => options = Some(effective.into()),
                    None => {
                        https.extend(self.build_fail_closed_entry(root, runtime));
                        continue;
                    }
                }
            }
            let built = match root.is_disabled {
                true => None,
                false => {
                    let entry = self.build_entry(root, options, denied, runtime, 0);
                    entry.map_err(|error| disable(runtime, name, error)).ok()
                }
            };
            let entry = built.or_else(|| self.build_fail_closed_entry(root, runtime));
            if root.router.tls.is_some() { &mut https } else { &mut http }.extend(entry);
        }
        (http, https)
    }

    /// Returns a router's effective TLS options, or `None` if the router is disabled.
    fn resolve_tls_options<'o>(
        &self,
        requested: &'o str,
        conflict: Option<CompileError>,
        tls: &CompiledTls,
        name: &str,
        runtime: &mut RuntimeStatus,
    ) -> Option<&'o str> {
        if let Some(options_error) = tls.options_error(requested) {
            let message = format!("building router handler: {}", options_error.message);
            disable(runtime, name, CompileError { message, ..options_error });
            return None;
        }
        let Some(conflict) = conflict else { return Some(requested) };
        let info = runtime.routers.get_mut(name)?;
        if self.input.strict_tls_options {
            let error = CompileError::new("conflicting-tls-options", TLS_CONFLICT_MESSAGE);
            info.disable(error.at_field("tls.options"));
            return None;
        }
        if tls_options::default_admits_more(self.input, requested) {
            info.disable(CompileError {
                message: UNUSED_CLIENT_AUTH_MESSAGE.to_owned(),
                ..conflict
            });
            return None;
        }
        info.warn(conflict);
        Some(DEFAULT_OPTIONS)
    }

    fn build_entry(
        &mut self,
        root: &Root,
        options: Option<Arc<str>>,
        denied: &DeniedEncodedPathCharacters,
        runtime: &mut RuntimeStatus,
        depth: usize,
    ) -> Result<IndexedRouter, CompileError> {
        let (name, router) = (&*root.name, &*root.router);
        let error = priority_error(router.priority);
        if let Some(error) = error.filter(|_| provider_of(name) != "internal") {
            return Err(error);
        }
        let timeouts = RouterTimeouts::new(router)
            .map_err(|it| invalid_router(it).at_field("respondingTimeouts"))?;
        let children = self.plan.tree.children(name).to_vec();
        let target = if children.is_empty() {
            RouteTarget::Service(self.build_service(name, router, runtime)?)
        } else {
            RouteTarget::Children(self.build_children(&children, denied, runtime, depth)?)
        };
        let service_name = match &target {
            RouteTarget::Service(service) | RouteTarget::Closed { service, .. } => {
                Arc::clone(&service.name)
            }
            RouteTarget::Children(_) => format!("{name}-muxer").into(),
        };
        let owner = ChainOwner::Router(name);
        let mut stages =
            self.middlewares.build_stages(&router.middlewares, owner, self.services)?;
        cache_partitions::assign(&mut stages, |layout| layout.add_route_target(&target));
        let attach = |router: &Arc<str>, target: &RouteTarget| {
            let RouteTarget::Service(service) = target else { return };
            let service: Arc<dyn CapacityLimitedService> = Arc::clone(service) as _;
            stages.iter().for_each(|it| it.attach_router(router, Arc::downgrade(&service)));
        };
        attach(&root.name, &target);
        if let RouteTarget::Children(index) = &target {
            let children = index.entries().take(ATTACHED_CHILDREN_MAX);
            children.for_each(|it| attach(&it.route.name, &it.route.target));
        }
        let rule = root.rule.clone()?;
        let route = Route {
            name: Arc::clone(&root.name),
            rule: rule.shared_text(),
            has_later_cache: super::cache_traits::has_later_cache(&stages, &target),
            stages: stages.into(),
            target,
            identity_filter: self.plan.identity_filter(name),
            service_name,
            tls_options: options,
            has_gateway_listener: has_gateway_listener(router),
            sampler: Arc::default(),
            next_copy_at: Default::default(),
            load: Default::default(),
            cert_resolver: cert_resolver(router),
            denied_characters: denied.clone(),
            observability: observability(name, router),
            timeouts: timeouts.map(Box::new),
        };
        Ok(self.build_indexed_router(root, rule, route))
    }

    /// Returns an entry that denies a router's requests, or `None` if its rule is invalid. The
    /// control plane derives other routers from the text of such a rule.
    fn build_fail_closed_entry(
        &mut self,
        root: &Root,
        runtime: &RuntimeStatus,
    ) -> Option<IndexedRouter> {
        let rule = root.rule.clone().ok()?;
        let info = runtime.routers.get(&*root.name)?;
        let reason = info.errors.first().map_or("", |error| &error.message);
        let route = Route {
            name: Arc::clone(&root.name),
            rule: rule.shared_text(),
            stages: Box::default(),
            identity_filter: None,
            service_name: fail_closed::SERVICE_NAME.into(),
            target: fail_closed::build_target(reason),
            // Deny regardless of the connection's TLS options.
            tls_options: None,
            has_later_cache: false,
            has_gateway_listener: has_gateway_listener(&root.router),
            sampler: Arc::default(),
            next_copy_at: Default::default(),
            load: Default::default(),
            cert_resolver: cert_resolver(&root.router),
            denied_characters: DeniedEncodedPathCharacters::default(),
            observability: observability(&root.name, &root.router),
            timeouts: None,
        };
        let entry = self.build_indexed_router(root, rule, route);
        // A priority in the reserved range must not close ACME challenges or redirects.
        let is_reserved = provider_of(&root.name) == "internal";
        let priority =
            if is_reserved { entry.priority } else { entry.priority.min(USER_PRIORITY_MAX) };
        Some(IndexedRouter { priority, ..entry })
    }

    fn build_indexed_router(
        &mut self,
        root: &Root,
        rule: Arc<Rule>,
        route: Route,
    ) -> IndexedRouter {
        let tie_breaker = (provider_precedence(self.input, &root.name), Arc::clone(&root.name));
        IndexedRouter {
            placement: Placement::new(&root.router),
            access: self.access.build(&root.router, &rule, &route),
            rule,
            priority: effective_priority(&root.router),
            tie_breaker,
            route: Arc::new(route),
        }
    }

    fn build_service(
        &mut self,
        name: &str,
        router: &Router,
        runtime: &mut RuntimeStatus,
    ) -> Result<Arc<Service>, CompileError> {
        if router.service.is_empty() {
            disable(runtime, name, invalid_router(NO_TARGET_MESSAGE));
            return Err(invalid_router("router must have either a service or child routers"));
        }
        let service = qualify(&router.service, name);
        let built = self.services.get_or_build(&service, self.middlewares);
        built.map_err(|error| error.into_reference_error("service", &service))
    }

    fn build_children(
        &mut self,
        names: &[String],
        denied: &DeniedEncodedPathCharacters,
        runtime: &mut RuntimeStatus,
        depth: usize,
    ) -> Result<RouterIndex, CompileError> {
        if depth >= DEPTH_MAX {
            return Err(invalid_router("routers are nested too deeply"));
        }
        let mut entries = Vec::new();
        for name in names {
            let Some(info) = runtime.routers.get_mut(name) else { continue };
            let child = Root::new(name, info, self.input);
            if !child.is_disabled {
                match self.build_entry(&child, None, denied, runtime, depth + 1) {
                    Ok(entry) => {
                        entries.push(entry);
                        continue;
                    }
                    Err(error) => disable(runtime, name, error),
                }
            }
            entries.extend(self.build_fail_closed_entry(&child, runtime));
        }
        let closed = closed_names(&entries);
        if closed.len() == entries.len() {
            return Err(self.no_children_error(names, runtime));
        }
        Ok(settle_closed_routes(self.input, RouterIndex::build(entries), &closed, runtime))
    }

    /// The parent is closed in the place of its children. It steps aside only if they all could.
    fn no_children_error(&self, names: &[String], runtime: &RuntimeStatus) -> CompileError {
        let is_absent_and_unguarded = |name: &String| {
            let absence = runtime.routers.get(name).and_then(|info| {
                AbsentService::new(self.input, name, info.router.as_ref().into(), &info.errors)
            });
            absence.is_some_and(|absence| !absence.has_guards())
        };
        let error = invalid_router(format!(
            "building child routers muxer: no child routers could be added to muxer ({} skipped)",
            names.len()
        ));
        CompileError { is_absence: names.iter().all(is_absent_and_unguarded), ..error }
    }
}

fn disable(runtime: &mut RuntimeStatus, name: &str, error: CompileError) {
    if let Some(info) = runtime.routers.get_mut(name) {
        info.disable(error);
    }
}
