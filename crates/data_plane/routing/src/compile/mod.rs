//! `compile()`: turns a qualified configuration into a [`RoutingSnapshot`] and the runtime status
//! for the API.
//!
//! Unchanged objects keep their `Arc` from the previous run, and with it their state: health,
//! addresses, pooled connections and sessions. An object that fails to build is reported, and
//! the routers that need it are closed. Everything else goes live.

mod absent_services;
mod cache_partitions;
mod cache_traits;
mod certificate_requests;
mod certificate_usage;
mod composite_services;
mod effective_settings;
mod error;
mod fail_closed;
mod fixed_response;
mod foreign_identities;
mod layer4;
mod load_balancers;
mod middleware_context;
mod middlewares;
mod nesting_limits;
mod nginx_service;
mod plain_message;
mod protection;
mod remaining_router_errors;
mod route_settings;
mod router_access;
mod router_plan;
mod router_tree;
mod routers;
mod runtime_status;
mod server_pool;
mod server_url;
mod services;
mod srv_expansion;
#[cfg(test)]
mod tests;
mod tls_options;
mod transports;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{Configuration, ServersTransport, TcpServersTransport};
use config::static_config::PluginDeclarations;
use exchange::{
    HandoverState, InternalService, MiddlewareFactory, ReloadableSource, SharedMiddlewareState,
};
use tls::TlsDiagnostic;

pub use self::certificate_requests::CertificateRequest;
pub use self::certificate_usage::CertificateUsage;
pub use self::composite_services::reports_health;
pub use self::effective_settings::effective_priority;
pub use self::error::CompileError;
pub use self::layer4::default_tcp_priority;
pub use self::protection::{MergedObjects, provider_kind};
pub use self::route_settings::has_generated_name;
pub use self::runtime_status::{
    CompiledLayer4Service, CompiledService, ExposedMiddlewareState, Layer4ObjectInfo,
    MiddlewareInfo, ObjectStatus, RouterInfo, RuntimeStatus, ServiceInfo,
};
pub use self::server_url::with_default_host;
pub use crate::service::BalancerDefaults;
use crate::{
    DeniedEncodedPathCharacters, Endpoint, EntryPointRoutes, ReplicatedStateHandle,
    RoutingSnapshot, Service, layer4 as l4,
};

/// The input of `compile`. All names are qualified (`name@provider`), entry point models are
/// applied, and defaults are set.
pub struct CompileInput<'a> {
    pub configuration: &'a Configuration,
    pub entry_points: &'a [EntryPointInput],
    /// The names of the UDP entry points.
    pub udp_entry_points: &'a [Arc<str>],
    /// In-process services, keyed by `name@internal`.
    pub internal_services: &'a HashMap<String, Arc<dyn InternalService>>,
    /// Builds middlewares and services from their settings.
    pub factory: &'a dyn MiddlewareFactory,
    /// Providers in order of precedence, for routers of equal priority.
    pub provider_precedence: &'a [String],
    /// The default transport for load balancers: the static `serversTransport`.
    pub default_transport: &'a ServersTransport,
    /// The default TCP transport: the static `tcpServersTransport`.
    pub default_tcp_transport: &'a TcpServersTransport,
    /// Disables routers whose TLS options conflict, as `core.strictTLSOptions`.
    pub strict_tls_options: bool,
    /// This node's `core.zone`, or empty.
    pub node_zone: &'a str,
    pub balancer_defaults: BalancerDefaults,
    /// The default rule syntax.
    pub default_rule_syntax: crate::rule::RuleSyntax,
    /// The plugin declarations.
    pub declarations: PluginDeclarations<'a>,
    /// Returns `true` for a router that must not step aside even if its service is absent, and for
    /// a middleware or TLS options that must not keep the earlier content of an unusable file.
    pub fails_closed: &'a dyn Fn(ConfigObjectKind, &str) -> bool,
    /// Returns the error for a middleware whose settings are not allowed for its source.
    pub middleware_denial: &'a dyn Fn(&str) -> Option<CompileError>,
}

/// The entry point settings that `compile` needs.
#[derive(Clone, Debug, PartialEq)]
pub struct EntryPointInput {
    pub name: Arc<str>,
    pub denied_characters: DeniedEncodedPathCharacters,
}

/// The output of `compile`, including the cache for the next run.
pub struct CompileOutput {
    pub snapshot: Arc<RoutingSnapshot>,
    pub runtime_status: Arc<RuntimeStatus>,
    /// Load balancers with active health checks.
    pub health_checked_services: Vec<Arc<Service>>,
    /// TCP load balancers with active health checks.
    pub health_checked_tcp_services: Vec<Arc<l4::Layer4Service>>,
    /// The endpoints to resolve, including those of middlewares, those of expanded hostnames, and
    /// those that close their connections when down. May also include others.
    pub endpoints: Vec<Arc<Endpoint>>,
    /// Diagnostics about transports, certificates and TLS options. Build errors of other objects
    /// are in the runtime status.
    pub diagnostics: Vec<TlsDiagnostic>,
    /// Certificate files to watch.
    pub certificate_files: Vec<std::path::PathBuf>,
    /// The files that middlewares watch, with each middleware's name.
    pub watched_sources: Vec<(String, Arc<ReloadableSource>)>,
    /// The shared state of middlewares, with the name of one middleware that uses it.
    pub shared_states: Vec<(String, Arc<dyn SharedMiddlewareState>)>,
    cache: Cache,
}

impl CompileOutput {
    /// Returns the middleware state that a binary upgrade hands over, by instance name.
    pub fn handover_states(&self) -> Vec<(String, &dyn HandoverState)> {
        self.cache.middlewares.handover_states()
    }

    /// Returns the resolved settings of a plugin middleware, or `None` if it is not a plugin or was
    /// not built.
    pub fn plugin_settings(&self, middleware: &str) -> Option<&Arc<config::dynamic::Middleware>> {
        self.cache.middlewares.plugin_settings(middleware)
    }
}

/// Built objects that the next run can reuse.
#[derive(Default)]
struct Cache {
    routers: router_plan::RouterCache,
    services: services::ServiceCache,
    transports: foldhash::HashMap<String, transports::CachedTransport>,
    middlewares: middlewares::MiddlewareCache,
    layer4: layer4::Layer4Cache,
    tls: tls_options::TlsCache,
}

/// Compiles a configuration. Never fails: build errors are recorded in the runtime status.
pub fn compile(
    input: &CompileInput<'_>,
    previous: Option<&CompileOutput>,
    generation: u64,
) -> CompileOutput {
    let empty = Cache::default();
    let cache = previous.map_or(&empty, |previous| &previous.cache);
    let mut runtime = RuntimeStatus::new(input.configuration);
    let tls = tls_options::build(input, &cache.tls);
    let mut plan = router_plan::RouterPlan::new(input, previous, &tls, &mut runtime);
    let (mut services, mut middlewares) = plan.prepare_builders(cache);
    let built = routers::build(input, &plan, &mut services, &mut middlewares, &tls, &mut runtime);
    let routers = plan.finish(&mut services, &runtime);
    let https_catch_alls = built.iter().filter(|(_, built)| built.https.has_catch_all());
    let https_catch_alls: Vec<Arc<str>> =
        https_catch_alls.map(|(entry_point, _)| Arc::clone(entry_point)).collect();
    let mut layer4 = layer4::build(input, &tls, &https_catch_alls, &cache.layer4, &mut runtime);
    let mut entry_points = foldhash::HashMap::default();
    for (entry_point, routers::CompiledEntryPoint { http, https, tls, gateway_hostnames }) in built
    {
        let tcp = layer4.tcp_routes.remove(&entry_point).unwrap_or_default();
        let routes = EntryPointRoutes { http, https, tls, tcp, gateway_hostnames };
        entry_points.insert(entry_point, Arc::new(routes));
    }
    remaining_router_errors::collect(input, &mut runtime);
    runtime.certificates = tls.cache.certificates();
    let mut diagnostics = tls.diagnostics;
    let services::ServiceBuildOutput {
        cache: cached_services,
        health_checked_services,
        mut endpoints,
        transports,
    } = services.finish(&mut runtime);
    endpoints.extend(layer4.endpoints);
    diagnostics.extend(transports.diagnostics);
    diagnostics.extend(layer4.diagnostics);
    let mut certificate_files = tls.watched_files;
    certificate_files.extend(transports.watched_files);
    certificate_files.extend(layer4.watched_files);
    let cached_middlewares = middlewares.finish(&mut runtime);
    let mut replicated_states = cached_middlewares.replicated_states();
    replicated_states.extend(replicated_stick_tables(&runtime));
    CompileOutput {
        snapshot: Arc::new(RoutingSnapshot {
            generation,
            entry_points,
            udp_routes: layer4.udp_routes,
            services: runtime.services.clone(),
            absent_routers: Default::default(),
            replicated_states,
            needs_raw_head: cached_middlewares.needs_raw_head(),
        }),
        runtime_status: Arc::new(runtime),
        health_checked_services,
        health_checked_tcp_services: layer4.health_checked_services,
        endpoints,
        diagnostics,
        certificate_files,
        watched_sources: cached_middlewares.sources(),
        shared_states: cached_middlewares.shared_states(),
        cache: Cache {
            routers,
            services: cached_services,
            transports: transports.cache,
            middlewares: cached_middlewares,
            layer4: layer4.cache,
            tls: tls.cache,
        },
    }
}

/// Returns the stick tables of all load balancers.
fn replicated_stick_tables(runtime: &RuntimeStatus) -> Vec<(String, ReplicatedStateHandle)> {
    let http = runtime.services.iter().filter_map(|(name, info)| {
        let table = info.compiled.as_ref()?.0.load_balancer()?.pool.replicated_stick_table()?;
        Some((format!("http sticks {name}"), table))
    });
    let tcp = runtime.tcp_services.iter().filter_map(|(name, info)| {
        let table = info.compiled.as_ref()?.0.load_balancer()?.pool.replicated_stick_table()?;
        Some((format!("tcp sticks {name}"), table))
    });
    http.chain(tcp)
        .map(|(name, table)| (name, ReplicatedStateHandle::Sticks(table.into())))
        .collect()
}

/// Returns `true` if the settings are equal, checking pointer identity first.
pub(crate) fn is_same<T: PartialEq>(one: &Arc<T>, other: &Arc<T>) -> bool {
    Arc::ptr_eq(one, other) || one == other
}

/// Objects sorted by name.
type Named<T> = BTreeMap<String, T>;
