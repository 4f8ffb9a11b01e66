//! Lists the servers that need a mock, and groups them by Ferrovia's load balancers.

use std::collections::BTreeMap;

use config::dynamic::Configuration;
use config::keyword_enums::BalancerStrategy;

use crate::source_config_scan::ConfigInventory;
use crate::upstream_scan::{ServerAddress, url_path};

/// The name of each upstream. Servers of one load balancer share it, as any of them may respond.
pub(crate) type MockNames = BTreeMap<ServerAddress, String>;

/// A server of an imported load balancer.
pub(crate) struct PoolMember {
    pub(crate) address: ServerAddress,
    /// Whether a hash, DNS or the load decides between it and the other primaries.
    pub(crate) is_interchangeable: bool,
}

/// Returns the servers of each load balancer. `client_ports` are the ports of the entry points.
pub(crate) fn list_pools(
    configuration: &Configuration,
    client_ports: &[u16],
) -> Vec<Vec<PoolMember>> {
    let is_ordered = |strategy: Option<BalancerStrategy>| {
        matches!(strategy, Some(BalancerStrategy::Wrr | BalancerStrategy::First))
    };
    let members = |text: &str, uses_client_port: bool, is_interchangeable: bool| {
        let Some(server) = ServerAddress::parse(text, 80) else { return Vec::new() };
        let is_interchangeable = is_interchangeable || server.targets().len() > 1;
        let ports = client_ports.iter().filter(|_| uses_client_port);
        let others = ports.map(|port| ServerAddress { port: *port, ..server.clone() });
        let all = server.targets().into_iter().chain(others);
        all.map(|address| PoolMember { address, is_interchangeable }).collect()
    };
    let mut pools = Vec::new();
    for pool in configuration.http.services.values().filter_map(|it| it.load_balancer.as_ref()) {
        let varies = !is_ordered(pool.strategy.known())
            || pool.sticky.as_ref().is_some_and(|it| it.source.is_some());
        let servers = pool.servers.iter().flat_map(|it| {
            members(&it.url, it.use_client_port, varies && (pool.all_backups || !it.backup))
        });
        pools.push(servers.collect());
    }
    for pool in configuration.tcp.services.values().filter_map(|it| it.load_balancer.as_ref()) {
        let varies = !is_ordered(pool.strategy.known()) || pool.sticky.is_some();
        let servers = pool.servers.iter().flat_map(|it| {
            members(&it.address, it.use_client_port, varies && (pool.all_backups || !it.backup))
        });
        pools.push(servers.collect());
    }
    pools
}

/// Returns the upstreams, and the auth servers with their paths.
pub(crate) fn collect_upstreams(
    configuration: &Configuration,
    pools: &[Vec<PoolMember>],
    inventory: &ConfigInventory,
) -> (MockNames, Vec<String>) {
    let (mut servers, original) = (MockNames::new(), &inventory.upstreams);
    pools.iter().for_each(|pool| add_pool(&mut servers, pool));
    let mut name = |server: ServerAddress| {
        servers.entry(server).or_insert_with_key(ServerAddress::name).clone()
    };
    for server in original.servers.union(&original.check_addresses).flat_map(ServerAddress::targets)
    {
        name(server);
    }
    for member in pools.iter().flatten().filter(|it| !it.address.is_unix_socket()) {
        for port in &original.check_ports {
            name(ServerAddress { port: *port, ..member.address.clone() });
        }
    }
    let logins = configuration.http.middlewares.values().filter_map(|it| it.forward_auth.as_ref());
    let logins = logins
        .map(|it| (ServerAddress::parse(&it.address, 80), url_path(&it.address).unwrap_or("/")));
    let logins = logins
        .chain(inventory.upstreams.auth_endpoints())
        .map(|(server, path)| server.map(&mut name).unwrap_or_default() + path)
        .collect();
    (servers, logins)
}

/// Names the servers of a load balancer, and of all that share a server with it, after the first.
fn add_pool(servers: &mut MockNames, pool: &[PoolMember]) {
    let mut first = None;
    for member in pool {
        let own =
            servers.entry(member.address.clone()).or_insert_with_key(ServerAddress::name).clone();
        let first = first.get_or_insert_with(|| own.clone());
        if *first != own {
            servers.values_mut().filter(|it| **it == own).for_each(|it| it.clone_from(first));
        }
    }
}
