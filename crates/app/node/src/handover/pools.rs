//! A uniform view of HTTP, TCP and UDP load balancers.

use routing::compile::{Layer4ObjectInfo, RuntimeStatus, ServiceInfo};
use routing::{Endpoint, PassiveHealthCheck, ServerPool};

/// The servers of one load balancer.
pub(super) struct PoolView<'a> {
    /// The protocol and the service's name, such as `http shop@file`.
    pub(super) name: String,
    /// Each server's URL or address, in the load balancer's order.
    pub(super) servers: Vec<(&'a str, &'a Endpoint)>,
    pub(super) balancer: &'a ServerPool,
    pub(super) passive_check: Option<&'a PassiveHealthCheck>,
}

/// Returns all load balancers that are in service.
pub(super) fn collect(runtime: &RuntimeStatus) -> Vec<PoolView<'_>> {
    let http = runtime.services.iter().filter_map(|(name, info)| http_pool(name, info));
    let tcp = runtime.tcp_services.iter().filter_map(|(name, info)| layer4_pool("tcp", name, info));
    let udp = runtime.udp_services.iter().filter_map(|(name, info)| layer4_pool("udp", name, info));
    http.chain(tcp).chain(udp).collect()
}

fn http_pool<'a>(name: &str, info: &'a ServiceInfo) -> Option<PoolView<'a>> {
    let balancer = info.compiled.as_ref()?.0.load_balancer()?;
    Some(PoolView {
        name: format!("http {name}"),
        servers: balancer.servers.iter().map(|it| (&*it.url, &*it.endpoint)).collect(),
        balancer: &balancer.pool,
        passive_check: balancer.pool.passive_check(),
    })
}

fn layer4_pool<'a, T>(
    protocol: &str,
    name: &str,
    info: &'a Layer4ObjectInfo<T>,
) -> Option<PoolView<'a>> {
    let balancer = info.compiled.as_ref()?.0.load_balancer()?;
    Some(PoolView {
        name: format!("{protocol} {name}"),
        servers: balancer.servers.iter().map(|it| (&*it.address, &*it.endpoint)).collect(),
        balancer: &balancer.pool,
        passive_check: None,
    })
}
