//! Whether two services lead to the same servers, whatever their names.

use super::{Server, Service};

impl Service {
    /// Returns `true` if it has servers, and each of them also serves one of `others`.
    pub fn has_only_servers_of(&self, others: &[&Self]) -> bool {
        let known = Vec::from_iter(others.iter().flat_map(|other| other.all_servers()));
        let own = self.all_servers();
        !own.is_empty() && own.iter().all(|server| known.iter().any(|it| is_same(server, it)))
    }

    fn all_servers(&self) -> Vec<&Server> {
        let balancers = self.load_balancers().into_iter();
        balancers.flat_map(|(_, balancer)| &balancer.servers).map(|server| &**server).collect()
    }
}

/// Two hostnames with one address do not count: a CDN serves unrelated sites there.
fn is_same(one: &Server, other: &Server) -> bool {
    if one.forward_proxy.is_some() || other.forward_proxy.is_some() {
        return one.configured_url == other.configured_url;
    }
    let is_address_of = |literal: &Server, named: &Server| {
        literal.host.parse().is_ok_and(|address| named.endpoint.has_address(address))
    };
    one.endpoint.port == other.endpoint.port
        && one.endpoint.socket_path == other.endpoint.socket_path
        && (one.host == other.host || is_address_of(one, other) || is_address_of(other, one))
}
