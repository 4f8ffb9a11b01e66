//! What one translation learns about networks, so that no container or task needs a system call or
//! a scan of all others.

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;

use super::container_address::{LocalNetworks, NetworkAddress};

/// The proxy's networks and those of all workloads. It must not outlive a listing, because
/// networks come and go.
pub(crate) struct NetworkSurvey<'a> {
    local_networks: &'a dyn LocalNetworks,
    /// By network name, whether it is IPv6, and the prefix.
    shared_subnets: RefCell<HashMap<(String, bool, u128), bool>>,
    is_in_container: OnceCell<bool>,
    host_address: OnceCell<IpAddr>,
    list_addresses: Box<dyn Fn() -> Vec<NetworkAddress<'a>> + 'a>,
    /// The networks of all workloads, by their names with and without a project prefix.
    networks: OnceCell<HashMap<&'a str, &'a str>>,
}

impl<'a> NetworkSurvey<'a> {
    /// `list_addresses` returns the addresses of all workloads, which reveal the existing networks.
    pub(crate) fn new(
        local_networks: &'a dyn LocalNetworks,
        list_addresses: impl Fn() -> Vec<NetworkAddress<'a>> + 'a,
    ) -> Self {
        Self {
            local_networks,
            shared_subnets: RefCell::default(),
            is_in_container: OnceCell::new(),
            host_address: OnceCell::new(),
            list_addresses: Box::new(list_addresses),
            networks: OnceCell::new(),
        }
    }

    /// Returns `true` if the proxy has an address in the same network.
    pub(super) fn shares_network(&self, attached: NetworkAddress<'_>) -> bool {
        let subnet = (attached.network.to_owned(), attached.ip.is_ipv6(), attached.prefix());
        let mut subnets = self.shared_subnets.borrow_mut();
        *subnets.entry(subnet).or_insert_with(|| self.local_networks.shares_network(attached))
    }

    pub(super) fn is_in_container(&self) -> bool {
        *self.is_in_container.get_or_init(|| self.local_networks.is_in_container())
    }

    /// Returns the address of the Docker host.
    pub(super) fn host_address(&self) -> IpAddr {
        *self.host_address.get_or_init(|| self.local_networks.host_address())
    }

    /// Finds a network of any workload by its name, also without the project prefix.
    pub(super) fn find_network(&self, name: &str) -> Option<&'a str> {
        let index = || {
            let mut networks = HashMap::new();
            for NetworkAddress { network, .. } in (self.list_addresses)() {
                networks.insert(network, network);
                for (position, _) in network.match_indices('_') {
                    networks.entry(&network[position + 1..]).or_insert(network);
                }
            }
            networks
        };
        self.networks.get_or_init(index).get(name).copied()
    }
}
