//! Reaches the containers of another machine by their published ports.

use std::net::{IpAddr, SocketAddr};

use util::{is_loopback_host, join_host_port};

use super::container::{Container, ContainerIndex, NetworkMode};
use crate::label_routes::{AddressResolver, PortProtocol};

/// A container as a server at its host's address. The daemon chooses only the port.
#[derive(Clone, PartialEq)]
pub(super) struct PublishedPorts {
    /// A hostname, or an IP address without brackets.
    host: String,
    /// The container itself, or the one whose network it shares.
    network_owner: Container,
}

impl PublishedPorts {
    pub(super) fn new(host: &str, container: &Container, all: &ContainerIndex<'_>) -> Self {
        let shared = match container.network_mode() {
            NetworkMode::Of(name) => all.find(name),
            NetworkMode::Own | NetworkMode::Host => None,
        };
        Self { host: host.to_owned(), network_owner: shared.unwrap_or(container).clone() }
    }

    /// Returns the host's port for a container port, or for the lowest published one.
    fn host_port(&self, protocol: PortProtocol, port: Option<u16>) -> Option<u16> {
        if self.network_owner.network_mode() == NetworkMode::Host {
            return port.or_else(|| self.network_owner.lowest_port(protocol));
        }
        let mut bindings = self.network_owner.port_bindings(protocol);
        bindings.retain(|(private, bound)| {
            port.is_none_or(|port| port == *private) && self.reaches(*bound)
        });
        // Docker may choose different ports for IPv4 and IPv6.
        let is_ipv6 = self.host.contains(':');
        let best = bindings.into_iter().min_by_key(|(private, bound)| {
            (*private, bound.is_ipv6() != is_ipv6, !bound.ip().is_unspecified(), bound.port())
        });
        best.map(|(_, bound)| bound.port())
    }

    fn reaches(&self, bound: SocketAddr) -> bool {
        match self.host.parse::<IpAddr>() {
            _ if bound.ip().is_unspecified() => true,
            Ok(ip) => bound.ip() == ip,
            Err(_) => bound.ip().is_loopback() == is_loopback_host(&self.host),
        }
    }
}

impl AddressResolver for PublishedPorts {
    fn resolve(&self, protocol: PortProtocol, port: Option<u16>) -> Result<Vec<String>, String> {
        let host = &self.host;
        let problem = match (self.host_port(protocol, port), port) {
            (Some(public), _) => return Ok(vec![join_host_port(host, public)]),
            (None, Some(port)) => format!("the container's port {port} is not published on {host}"),
            (None, None) => format!("the container publishes no port on {host}"),
        };
        // The label may name the host's port, or the port may be bound to another address.
        let bindings = self.network_owner.port_bindings(protocol).into_iter();
        let closest = bindings.min_by_key(|(private, bound)| {
            (port != Some(*private), port != Some(bound.port()), *private, *bound)
        });
        Err(match closest {
            Some((private, bound)) => {
                format!("{problem}; its port {private} is published on {bound}")
            }
            None => problem,
        })
    }
}
