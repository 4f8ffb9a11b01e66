//! Selects the HTTP routers to build. All others keep their route and status from the previous run.
//!
//! A router is *reusable* if it built without errors or warnings and has no parent or child. It is
//! reused while its settings, its service and its middlewares are the same objects, and its TLS
//! options are usable and undisputed, and have neither begun nor ceased to require client
//! certificates, and other routers' logins set the same headers for its service. Any other router
//! is *dirty*, and is built as in a first run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use config::dynamic::{ObjectMap, Router};
use foldhash::HashMap;

use super::error::CompileError;
use super::middlewares::MiddlewareBuilder;
use super::router_tree::RouterTree;
use super::routers::initial_status;
use super::runtime_status::{ObjectStatus, RuntimeStatus};
use super::services::ServiceBuilder;
use super::tls_options::{self, CompiledTls, TlsHostBindings};
use super::transports::TransportBuilder;
use super::{Cache, CompileInput, CompileOutput, EntryPointInput, foreign_identities};
use crate::gateway_listener_hostnames::GatewayListenerHostnames;
use crate::rule::RuleSyntax;
use crate::{ForeignIdentity, IdentityFilter, qualify};

/// The routers to build in this run, and what depends on all routers together.
pub(super) struct RouterPlan<'a> {
    input: &'a CompileInput<'a>,
    /// The run whose routers are reused.
    pub(super) previous_output: Option<&'a CompileOutput>,
    /// The routers to build or to remove.
    pub(super) dirty_routers: BTreeSet<String>,
    pub(super) tree: RouterTree,
    /// In the order of the entry points.
    pub(super) tls: Vec<EntryPointTls>,
    /// The identity headers that routers remove.
    foreign_identities: BTreeMap<String, ForeignIdentity>,
    /// How often reusable routers name each middleware.
    middleware_use_counts: ObjectMap<i32>,
}

/// What the TLS routers of one entry point determine together.
pub(super) struct EntryPointTls {
    pub(super) settings: Arc<tls::ServerSettings>,
    pub(super) gateway_hostnames: GatewayListenerHostnames,
    /// The routers whose options cannot be applied.
    pub(super) conflicts: HashMap<String, CompileError>,
}

/// What the next run needs in order to reuse routers.
#[derive(Default)]
pub(super) struct RouterCache {
    settings: ObjectMap<Arc<Router>>,
    static_inputs: StaticInputs,
    /// The TLS options that require client certificates. The index knows their routers as guarded.
    mutual_tls_options: BTreeSet<String>,
    foreign_identities: BTreeMap<String, ForeignIdentity>,
    non_reusable_routers: BTreeSet<String>,
    middleware_use_counts: ObjectMap<i32>,
    /// The routers that later runs have built. A build registers the router's service with its
    /// middlewares. If the caller discards that run, its replacement must register them again.
    rebuilt_routers: Mutex<BTreeSet<String>>,
}

/// The static settings that routes contain: entry points, provider precedence, rule syntax and
/// the zone.
type StaticInputs =
    (Vec<EntryPointInput>, Vec<String>, RuleSyntax, String, super::BalancerDefaults);

impl<'a> RouterPlan<'a> {
    /// Lists the routers in `runtime`, and selects those whose settings or TLS options require it.
    pub(super) fn new(
        input: &'a CompileInput<'a>,
        previous: Option<&'a CompileOutput>,
        tls: &CompiledTls,
        runtime: &mut RuntimeStatus,
    ) -> Self {
        let base = previous.filter(|it| it.cache.routers.static_inputs == static_inputs(input));
        let empty = RouterCache::default();
        let cache = base.map_or(&empty, |base| &base.cache.routers);
        let routers = &input.configuration.http.routers;
        let changes = cache.settings.diff(routers, Arc::ptr_eq);
        let mut dirty_routers: BTreeSet<String> =
            changes.iter().map(|it| it.name.clone()).collect();
        dirty_routers
            .extend(cache.non_reusable_routers.union(&cache.lock_rebuilt_routers()).cloned());
        runtime.routers = base.map(|base| base.runtime_status.routers.clone()).unwrap_or_default();
        let mut nested = BTreeSet::new();
        for name in &dirty_routers {
            let (router, old) =
                (routers.get(name), base.and_then(|it| it.runtime_status.routers.get(name)));
            runtime.routers.set(name, router.map(|router| initial_status(input, router, old)));
            for parent in router.iter().flat_map(|router| &router.parent_refs) {
                nested.extend([name.clone(), qualify(parent, name).into_owned()]);
            }
        }
        // A reusable router still has its initial status, so it needs no reset to become dirty.
        let nested: Vec<String> =
            nested.into_iter().filter(|it| routers.contains_key(it)).collect();
        let tree = RouterTree::new(runtime, &nested);
        dirty_routers.extend(nested);
        let switched_options = &mutual_tls_options(input) ^ &cache.mutual_tls_options;
        let tls = bind_tls_options(input, tls, runtime, &switched_options, &mut dirty_routers);
        let (new, old) = (foreign_identities::find(input, runtime), &cache.foreign_identities);
        let changed = new.keys().chain(old.keys()).filter(|name| new.get(*name) != old.get(*name));
        dirty_routers.extend(changed.cloned());
        Self {
            input,
            foreign_identities: new,
            previous_output: base,
            dirty_routers,
            tree,
            tls,
            middleware_use_counts: cache.middleware_use_counts.clone(),
        }
    }

    /// Returns builders that hold the services and middlewares of the reused routers.
    pub(super) fn prepare_builders(
        &mut self,
        cache: &'a Cache,
    ) -> (ServiceBuilder<'a>, MiddlewareBuilder<'a>) {
        let input = self.input;
        let empty = || {
            let transports = TransportBuilder::new(input, &cache.transports);
            let services = ServiceBuilder::new(input, &cache.services, transports);
            (services, MiddlewareBuilder::new(input, &cache.middlewares))
        };
        let (mut services, mut middlewares) = empty();
        let Some(base) = self.previous_output else { return (services, middlewares) };
        if self.revalidate(&base.cache.routers, &mut services, &mut middlewares).is_none() {
            // A dependency broke. Which errors are reported depends on the order of the build.
            (services, middlewares) = empty();
            self.dirty_routers.extend(input.configuration.http.routers.keys().cloned());
            (self.previous_output, self.middleware_use_counts) = (None, ObjectMap::default());
        }
        base.cache.routers.lock_rebuilt_routers().clone_from(&self.dirty_routers);
        (services, middlewares)
    }

    pub(super) fn identity_filter(&self, router: &str) -> Option<Arc<IdentityFilter>> {
        self.foreign_identities.get(router).map(|it| Arc::new(IdentityFilter::new(it.clone())))
    }

    /// Records which of the built routers are reusable.
    pub(super) fn finish(
        mut self,
        services: &mut ServiceBuilder<'a>,
        runtime: &RuntimeStatus,
    ) -> RouterCache {
        let mut non_reusable_routers = BTreeSet::new();
        for name in self.dirty_routers {
            let Some(info) = runtime.routers.get(&name) else { continue };
            let is_reusable = info.errors.is_empty()
                && info.router.parent_refs.is_empty()
                && self.tree.children(&name).is_empty()
                // Every run replaces the internal services.
                && !qualify(&info.router.service, &name).ends_with("@internal");
            if is_reusable {
                adjust_use_counts(
                    &name,
                    &info.router,
                    1,
                    services,
                    &mut self.middleware_use_counts,
                );
            } else {
                non_reusable_routers.insert(name);
            }
        }
        RouterCache {
            settings: self.input.configuration.http.routers.clone(),
            static_inputs: static_inputs(self.input),
            mutual_tls_options: mutual_tls_options(self.input),
            foreign_identities: self.foreign_identities,
            non_reusable_routers,
            middleware_use_counts: self.middleware_use_counts,
            rebuilt_routers: Mutex::default(),
        }
    }

    /// Builds the dependencies of the routers that are not dirty, and selects the users of those
    /// that changed. Returns `None` if one fails to build.
    fn revalidate(
        &mut self,
        cache: &RouterCache,
        services: &mut ServiceBuilder<'a>,
        middlewares: &mut MiddlewareBuilder<'a>,
    ) -> Option<()> {
        services.reuse_previous();
        for name in self.dirty_routers.difference(&cache.non_reusable_routers) {
            if let Some(router) = cache.settings.get(name) {
                adjust_use_counts(name, router, -1, services, &mut self.middleware_use_counts);
            }
        }
        let new_services = services.revalidate(middlewares)?;
        let mut new_middlewares = BTreeSet::new();
        for name in self.middleware_use_counts.keys() {
            if !middlewares.revalidate(name, services)? {
                new_middlewares.insert(name.clone());
            }
        }
        if !new_services.is_empty() || !new_middlewares.is_empty() {
            for (name, router) in &cache.settings {
                let is_among = |names: &BTreeSet<String>, reference: &str| {
                    !names.is_empty() && names.contains(&*qualify(reference, name))
                };
                let is_affected = is_among(&new_services, &router.service)
                    || router.middlewares.iter().any(|it| is_among(&new_middlewares, it));
                if is_affected && self.dirty_routers.insert(name.clone()) {
                    adjust_use_counts(name, router, -1, services, &mut self.middleware_use_counts);
                }
            }
        }
        middlewares.reuse_instances(|router| !self.dirty_routers.contains(router));
        Some(())
    }
}

impl RouterCache {
    fn lock_rebuilt_routers(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.rebuilt_routers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn static_inputs(input: &CompileInput<'_>) -> StaticInputs {
    (
        input.entry_points.to_vec(),
        input.provider_precedence.to_vec(),
        input.default_rule_syntax,
        input.node_zone.to_owned(),
        input.balancer_defaults,
    )
}

fn mutual_tls_options(input: &CompileInput<'_>) -> BTreeSet<String> {
    let all = input.configuration.tls.options.iter();
    all.filter(|(_, it)| it.client_auth.is_required()).map(|(name, _)| name.clone()).collect()
}

/// Adds `delta` to the use counts of a router's service and middlewares.
fn adjust_use_counts(
    name: &str,
    router: &Router,
    delta: i32,
    services: &mut ServiceBuilder<'_>,
    middleware_uses: &mut ObjectMap<i32>,
) {
    services.adjust_router_count(&qualify(&router.service, name), delta);
    for middleware in &router.middlewares {
        let middleware = qualify(middleware, name);
        let uses = middleware_uses.get(&middleware).copied().unwrap_or(0) + delta;
        middleware_uses.set(&middleware, (uses > 0).then_some(uses));
    }
}

/// Binds the hosts of all TLS routers to their options. Routers with unusable, disputed or
/// switched options become dirty.
fn bind_tls_options(
    input: &CompileInput<'_>,
    tls: &CompiledTls,
    runtime: &RuntimeStatus,
    switched_options: &BTreeSet<String>,
    dirty: &mut BTreeSet<String>,
) -> Vec<EntryPointTls> {
    let mut bindings: HashMap<&str, (TlsHostBindings<'_>, Vec<&str>)> = HashMap::default();
    for (name, info) in &runtime.routers {
        let Some(router_tls) = &info.router.tls else { continue };
        let options = tls_options::qualified_name(&router_tls.options, name);
        if tls.options_error(&options).is_some() || switched_options.contains(&*options) {
            dirty.insert(name.clone());
        }
        for entry_point in &info.entry_points {
            let (hosts, listeners) = bindings.entry(entry_point).or_default();
            listeners.extend(router_tls.listener.as_ref().map(|it| it.hostname.as_str()));
            let Some(rule) = &info.rule else { continue };
            if info.router.is_unreadable {
                hosts.add_closed(rule.positive_hosts());
            } else if info.status != ObjectStatus::Disabled {
                let listener_names =
                    router_tls.listener.as_ref().map(|it| it.server_names.as_slice());
                hosts.add(
                    name,
                    &info.router.rule,
                    (rule.positive_hosts(), listener_names),
                    options.clone(),
                );
            }
        }
    }
    let bind = |entry_point: &EntryPointInput| {
        let (hosts, listeners) = bindings.remove(&*entry_point.name).unwrap_or_default();
        let (settings, conflicts) = hosts.resolve(input, tls);
        dirty.extend(conflicts.keys().cloned());
        EntryPointTls {
            settings,
            gateway_hostnames: GatewayListenerHostnames::new(listeners),
            conflicts,
        }
    };
    input.entry_points.iter().map(bind).collect()
}
