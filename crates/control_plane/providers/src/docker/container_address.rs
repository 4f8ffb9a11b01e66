//! Selects the container address that the proxy can reach.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::{fs, io};

use config::Diagnostic;
use util::shell;

use super::container::{Container, ContainerIndex, NetworkMode};
use super::network_survey::NetworkSurvey;
use crate::label_routes::{AddressResolver, PortProtocol};

/// The selected address of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ContainerAddress {
    /// The IP address, or the reason why there is none.
    ip: Result<IpAddr, String>,
    uses_published_ports: bool,
}

/// A container as an upstream server.
pub(super) struct Server<'a> {
    pub(super) container: &'a Container,
    pub(super) address: &'a ContainerAddress,
}

impl AddressResolver for Server<'_> {
    fn resolve(&self, protocol: PortProtocol, port: Option<u16>) -> Result<Vec<String>, String> {
        let Some(port) = port.or_else(|| self.container.lowest_port(protocol)) else {
            return Err("the container exposes no port; set one with a label such as traefik.http.services.NAME.loadbalancer.server.port"
                .to_owned());
        };
        let published = self.container.published_address(protocol, port);
        if let Some(published) = published.filter(|_| self.address.uses_published_ports) {
            return Ok(vec![SocketAddr::from(published).to_string()]);
        }
        self.address.ip.clone().map(|ip| vec![SocketAddr::new(ip, port).to_string()])
    }
}

/// The address of a container in one of its networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NetworkAddress<'a> {
    pub(crate) network: &'a str,
    pub(crate) ip: IpAddr,
    pub(crate) prefix_len: u8,
}

impl NetworkAddress<'_> {
    /// Returns the bits of the address that name its subnet.
    pub(super) fn prefix(self) -> u128 {
        let (bits, size) = match self.ip {
            IpAddr::V4(address) => (address.to_bits().into(), 32_u8),
            IpAddr::V6(address) => (address.to_bits(), 128),
        };
        bits.unbounded_shr(size.saturating_sub(self.prefix_len).into())
    }
}

/// The proxy's own network environment.
pub(crate) trait LocalNetworks {
    /// Returns `true` if the proxy has an address in the same network.
    fn shares_network(&self, attached: NetworkAddress<'_>) -> bool;
    /// Returns `true` if `ip` is one of the proxy's addresses.
    fn is_local_address(&self, ip: IpAddr) -> bool;
    /// Returns `true` if the proxy runs in this container. On the host's network, it has no address
    /// to be recognized by.
    fn is_own_container(&self, id: &str) -> bool {
        let _ = id;
        false
    }
    fn is_in_container(&self) -> bool;
    /// Returns the address of the Docker host.
    fn host_address(&self) -> IpAddr;
}

/// Selects a container's address. `network` comes from its labels or the provider's settings, and
/// the diagnostic reports any problem with it.
pub(super) fn select_address(
    container: &Container,
    all: &ContainerIndex<'_>,
    network: &str,
    uses_published_ports: bool,
    survey: &NetworkSurvey<'_>,
) -> (ContainerAddress, Option<Diagnostic>) {
    let (ip, finding) = match container.network_mode() {
        NetworkMode::Host => (Ok(survey.host_address()), None),
        NetworkMode::Own => select_container_ip(container, network, survey),
        NetworkMode::Of(other) => match all.find(other) {
            Some(other) if other.network_mode() == NetworkMode::Host => {
                (Ok(survey.host_address()), None)
            }
            Some(other) => select_container_ip(other, network, survey),
            None => (
                Err(format!("it uses the network of container {other}, which no longer exists")),
                None,
            ),
        },
    };
    (ContainerAddress { ip, uses_published_ports }, finding)
}

fn select_container_ip(
    container: &Container,
    network_name: &str,
    survey: &NetworkSurvey<'_>,
) -> (Result<IpAddr, String>, Option<Diagnostic>) {
    select_network_address(
        &container.addresses(),
        network_name,
        survey,
        &NetworkHints {
            proxy_connect_command: &|network| {
                format!("docker network connect {} NAME-OF-THE-PROXY", shell::quote(network))
            },
            server_connect_command: &|network| {
                let network = shell::quote(network);
                format!("docker network connect {network} {}", shell::quote(container.name()))
            },
        },
    )
}

/// Builds hints on how to connect the proxy and a server to the same network.
pub(crate) struct NetworkHints<'a> {
    /// Returns the command that connects the proxy to a network.
    pub(crate) proxy_connect_command: &'a dyn Fn(&str) -> String,
    /// Returns the command that connects the server to a network.
    pub(crate) server_connect_command: &'a dyn Fn(&str) -> String,
}

/// Selects one of several addresses.
pub(crate) fn select_network_address(
    addresses: &[NetworkAddress<'_>],
    network_name: &str,
    survey: &NetworkSurvey<'_>,
    hints: &NetworkHints<'_>,
) -> (Result<IpAddr, String>, Option<Diagnostic>) {
    let named = find_network(addresses, network_name);
    // Traefik: picks a random network on each read.
    let shared = || addresses.iter().copied().find(|address| survey.shares_network(*address));
    let chosen = named.or_else(shared).or_else(|| addresses.first().copied());
    let is_far =
        |chosen: NetworkAddress<'_>| survey.is_in_container() && !survey.shares_network(chosen);
    let is_far = chosen.is_some_and(is_far);
    let finding = match named {
        _ if network_name.is_empty() => None,
        Some(named) if named.network == network_name => None,
        _ => Some(wrong_network_diagnostic(network_name, addresses, named, survey, hints, is_far)),
    };
    let Some(chosen) = chosen else {
        return (Err("it has no address in any network".to_owned()), finding);
    };
    let is_silent = is_far && finding.is_none();
    let finding = finding.or_else(|| {
        let message =
            format!("it cannot be reached: the proxy is not in its network {:?}", chosen.network);
        let finding = Diagnostic::warning("unreachable-container", message);
        is_silent.then(|| finding.with_hint((hints.proxy_connect_command)(chosen.network)))
    });
    (Ok(chosen.ip), finding)
}

/// Reports that a server is not in the configured network.
fn wrong_network_diagnostic(
    network_name: &str,
    addresses: &[NetworkAddress<'_>],
    named: Option<NetworkAddress<'_>>,
    survey: &NetworkSurvey<'_>,
    hints: &NetworkHints<'_>,
    is_far: bool,
) -> Diagnostic {
    let names: Vec<&str> = addresses.iter().map(|address| address.network).collect();
    let names = names.join(", ");
    let message = format!("it is not in the network {network_name:?}, but in {names}");
    let (code, message, hint) = match (named, survey.find_network(network_name)) {
        (Some(named), _) => {
            let hint = format!(
                "{:?} is used; Compose prefixes network names with the project name",
                named.network
            );
            ("invalid-value", message, hint)
        }
        (None, Some(network)) if is_far => {
            let message = format!(
                "it cannot be reached: it is not in the network {network:?}, and the proxy is not in {names}"
            );
            ("unreachable-container", message, (hints.server_connect_command)(network))
        }
        (None, Some(network)) => {
            ("invalid-value", message, (hints.server_connect_command)(network))
        }
        (None, None) => {
            let hint = "no other container is in it either; list the names with docker network ls";
            ("invalid-value", message, hint.to_owned())
        }
    };
    Diagnostic::warning(code, message).with_hint(hint)
}

/// Finds a network by name, also with a project prefix: Compose names the network `front` of
/// project `shop` `shop_front`.
fn find_network<'a>(
    addresses: &[NetworkAddress<'a>],
    network_name: &str,
) -> Option<NetworkAddress<'a>> {
    if network_name.is_empty() {
        return None;
    }
    let exact = addresses.iter().find(|address| address.network == network_name);
    let ends = |address: &&NetworkAddress<'_>| {
        address.network.strip_suffix(network_name).is_some_and(|project| project.ends_with('_'))
    };
    exact.or_else(|| addresses.iter().find(ends)).copied()
}

/// The real network environment of this machine or container.
pub(crate) struct SystemNetworks;

impl LocalNetworks for SystemNetworks {
    fn shares_network(&self, attached: NetworkAddress<'_>) -> bool {
        source_address_for(attached.ip)
            .is_ok_and(|own| have_same_prefix(own, attached.ip, attached.prefix_len))
    }

    fn is_local_address(&self, ip: IpAddr) -> bool {
        source_address_for(ip).is_ok_and(|own| own == ip)
    }

    fn is_own_container(&self, id: &str) -> bool {
        fs::read_to_string("/proc/self/mountinfo").is_ok_and(|mounts| has_hostname_of(&mounts, id))
    }

    fn is_in_container(&self) -> bool {
        ["/.dockerenv", "/run/.containerenv"].iter().any(|file| Path::new(file).exists())
    }

    fn host_address(&self) -> IpAddr {
        let names = ["host.docker.internal", "host.containers.internal"];
        let found = |name: &&str| (*name, 0).to_socket_addrs().ok()?.next().map(|found| found.ip());
        let found = self.is_in_container().then(|| names.iter().find_map(found)).flatten();
        found.unwrap_or(Ipv4Addr::LOCALHOST.into())
    }
}

/// Docker and Podman mount `/etc/hostname` from a directory that is named after the container.
pub(super) fn has_hostname_of(mountinfo: &str, id: &str) -> bool {
    mountinfo.lines().any(|line| match Vec::from_iter(line.split(' '))[..] {
        [_, _, _, source, "/etc/hostname", ..] => source.split('/').any(|name| name == id),
        _ => false,
    })
}

/// Returns the source address for packets to `ip`. Nothing is sent.
fn source_address_for(ip: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(SocketAddr::new(ip, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}

fn have_same_prefix(one: IpAddr, other: IpAddr, prefix_len: u8) -> bool {
    let prefix = |ip| NetworkAddress { network: "", ip, prefix_len }.prefix();
    one.is_ipv6() == other.is_ipv6() && prefix(one) == prefix(other)
}

/// The discard port (RFC 863).
const DISCARD_PORT: u16 = 9;
