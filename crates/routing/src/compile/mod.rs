//! `compile()`: from qualified configuration to a [`Snapshot`], with everything the API says of it.
//!
//! Objects whose settings did not change keep their `Arc` from the previous run, and with it their
//! state: health, addresses, pooled connections, sessions. An object that cannot be built is
//! reported and left out, together with what cannot work without it; everything else goes live.

mod answers;
mod as_built;
mod closed;
mod composite_services;
mod error;
mod layer4;
mod left_out;
mod load_balancers;
mod middlewares;
mod nesting;
mod router_tree;
mod routers;
mod runtime;
mod server_url;
mod services;
#[cfg(test)]
mod tests;
mod tls_options;
mod transports;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use config::decode_dynamic::Kind;
use config::dynamic::{Configuration, ServersTransport, TcpServersTransport};
use config::static_config::Experimental;
use exchange::{Factory, InternalService, Kept, LiveSource};
use tls::Problem;

use crate::{
    DeniedCharacters, Endpoint, EntryPointRoutes, Service, SharedCounts, Snapshot, layer4 as l4,
};

pub use self::as_built::effective_priority;
pub use self::error::Error;
pub use self::runtime::{
    Built, Layer4Built, Layer4Info, MiddlewareInfo, RouterInfo, Runtime, ServiceInfo, Shown, Status,
};

/// What `compile` works on. All names are qualified (`name@provider`), entry points' models are
/// applied, defaults are set.
pub struct Input<'a> {
    pub configuration: &'a Configuration,
    pub entry_points: &'a [EntryPointInput],
    /// Names of the entry points for UDP.
    pub udp_entry_points: &'a [Arc<str>],
    /// Services that answer from inside the process, by `name@internal`.
    pub internal: &'a HashMap<String, Arc<dyn InternalService>>,
    /// Makes middlewares and services of their settings.
    pub factory: &'a dyn Factory,
    /// Providers in order of precedence, for routers of equal priority.
    pub precedence: &'a [String],
    /// The transport of load balancers that name none: the static `serversTransport`.
    pub default_transport: &'a ServersTransport,
    /// The same for TCP: the static `tcpServersTransport`.
    pub default_tcp_transport: &'a TcpServersTransport,
    /// Disables routers whose TLS options conflict, as `core.strictTLSOptions`.
    pub strict_tls_options: bool,
    /// The syntax of rules that name none.
    pub default_rule_syntax: crate::rule::Syntax,
    /// Says which plug-ins there are.
    pub experimental: Option<&'a Experimental>,
    /// Returns `true` for a router that is closed if it cannot be built, even without a protection.
    pub fails_closed: &'a dyn Fn(Kind, &str) -> bool,
}

/// What `compile` must know of an entry point.
#[derive(Clone, Debug)]
pub struct EntryPointInput {
    pub name: Arc<str>,
    pub denied_characters: DeniedCharacters,
}

/// What came out, and what the next run can reuse.
pub struct Compiled {
    pub snapshot: Arc<Snapshot>,
    pub runtime: Arc<Runtime>,
    /// Load balancers with active health checks.
    pub health_checked: Vec<Arc<Service>>,
    /// The same for TCP.
    pub health_checked_tcp: Vec<Arc<l4::Service>>,
    /// Servers whose names are to be resolved, those of middlewares included. Others may be among them.
    pub endpoints: Vec<Arc<Endpoint>>,
    /// What transports, certificates and TLS options have to report; objects that fail to build say
    /// so in the runtime.
    pub problems: Vec<Problem>,
    /// Files of certificates, to be watched.
    pub certificate_files: Vec<std::path::PathBuf>,
    /// What the values of middlewares follow, with the middleware's name.
    pub live_sources: Vec<(String, Arc<LiveSource>)>,
    /// What middlewares keep, with the name of one.
    pub kept: Vec<(String, Arc<dyn Kept>)>,
    cache: Cache,
}

impl Compiled {
    /// The settings that the section of a plug-in came to. `None`: the middleware is no plug-in, or was not built.
    pub fn plugin(&self, middleware: &str) -> Option<&Arc<config::dynamic::Middleware>> {
        self.cache.middlewares.plugin(middleware)
    }
}

/// What a run keeps for the next.
#[derive(Default)]
struct Cache {
    services: services::Cache,
    transports: foldhash::HashMap<String, transports::Cached>,
    middlewares: middlewares::Cache,
    layer4: layer4::Cache,
    tls: tls_options::Cached,
}

/// Compiles a configuration. Never fails: what cannot be built is said in the runtime.
pub fn compile(input: &Input<'_>, previous: Option<&Compiled>, generation: u64) -> Compiled {
    let empty = Cache::default();
    let cache = previous.map_or(&empty, |previous| &previous.cache);
    let before = previous.map(|previous| &*previous.runtime);
    let mut runtime = Runtime::new(input.configuration, before);
    let transports = transports::Transports::new(input, &cache.transports);
    let mut services = services::Services::new(input, &cache.services, transports);
    let mut middlewares = middlewares::Middlewares::new(input, &cache.middlewares);
    let tls = tls_options::build(input, &cache.tls);
    let built = routers::build(input, &mut services, &mut middlewares, &tls, &mut runtime);
    let take_all = built.iter().filter(|(_, built)| built.takes_all_hosts);
    let take_all: Vec<Arc<str>> =
        take_all.map(|(entry_point, _)| Arc::clone(entry_point)).collect();
    let mut layer4 = layer4::build(input, &tls, &take_all, &cache.layer4, &mut runtime);
    let mut entry_points = foldhash::HashMap::default();
    for (entry_point, routers::Built { plain, secure, tls, listeners, .. }) in built {
        let tcp = layer4.tcp.remove(&entry_point).unwrap_or_default();
        let routes = EntryPointRoutes { plain, secure, tls, tcp, listeners };
        entry_points.insert(entry_point, Arc::new(routes));
    }
    left_out::look(input, &mut runtime);
    runtime.certificates = tls.cached.certificates();
    let mut problems = tls.problems;
    let services::Finished { cache: cached_services, checked, mut endpoints, transports } =
        services.finish(&mut runtime);
    endpoints.extend(layer4.endpoints);
    problems.extend(transports.problems);
    problems.extend(layer4.problems);
    let mut certificate_files = tls.files;
    certificate_files.extend(transports.files);
    certificate_files.extend(layer4.files);
    let cached_middlewares = middlewares.finish(&mut runtime);
    let mut shared_limits = cached_middlewares.shared_limits();
    shared_limits.extend(shared_sticks(&runtime));
    Compiled {
        snapshot: Arc::new(Snapshot {
            generation,
            entry_points,
            udp: layer4.udp,
            shared_limits,
            keeps_sent: cached_middlewares.keeps_sent(),
        }),
        runtime: Arc::new(runtime),
        health_checked: checked,
        health_checked_tcp: layer4.health_checked,
        endpoints,
        problems,
        certificate_files,
        live_sources: cached_middlewares.sources(),
        kept: cached_middlewares.kept(),
        cache: Cache {
            services: cached_services,
            transports: transports.cached,
            middlewares: cached_middlewares,
            layer4: layer4.cache,
            tls: tls.cached,
        },
    }
}

/// The tables of clients that stay with their servers.
fn shared_sticks(runtime: &Runtime) -> Vec<(String, SharedCounts)> {
    let http = runtime.services.iter().filter_map(|(name, info)| {
        let sticks = info.built.as_ref()?.0.load_balancer()?.balancing.shared_sticks()?;
        Some((format!("http sticks {name}"), sticks))
    });
    let tcp = runtime.tcp_services.iter().filter_map(|(name, info)| {
        let sticks = info.built.as_ref()?.0.load_balancer()?.balancing.shared_sticks()?;
        Some((format!("tcp sticks {name}"), sticks))
    });
    http.chain(tcp).map(|(name, sticks)| (name, SharedCounts::Sticks(sticks.into()))).collect()
}

/// Tells whether settings are the same; those that came through unchanged are even the same value.
pub(crate) fn is_same<T: PartialEq>(one: &Arc<T>, other: &Arc<T>) -> bool {
    Arc::ptr_eq(one, other) || one == other
}

/// Objects by name, in the order of names.
type Named<T> = BTreeMap<String, T>;
