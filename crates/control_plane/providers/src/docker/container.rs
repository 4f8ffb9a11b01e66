//! The container model of Docker's list API.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};

use provider_api::ContainerPhase;
use serde::Deserialize;

use super::container_address::NetworkAddress;
use crate::label_routes::{PortProtocol, normalize_name, null_as_default};

/// One item of `GET /containers/json`. Podman and socket proxies may omit fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Container {
    pub(super) id: String,
    names: Vec<String>,
    pub(super) created: i64,
    /// `running`, `exited` and so on.
    state: String,
    #[serde(deserialize_with = "deserialize_status")]
    pub(super) status: Status,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    ports: Vec<Port>,
    host_config: HostConfig,
    network_settings: NetworkSettings,
}

/// Parsed from the human-readable status, such as `Up 2 minutes (healthy)` or `Exited (1) …`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) health: Health,
    pub(super) exit_code: Option<i32>,
}

/// The result of a container's Docker health check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Health {
    /// Healthy, or without a health check.
    #[default]
    Good,
    Starting,
    Unhealthy,
    /// Podman is stopping the container.
    Stopping,
    /// Podman's container could not be inspected.
    Unknown,
}

impl Health {
    /// Parses a status such as `healthy`, as found in inspect output and events.
    pub(super) fn parse(status: &str) -> Self {
        match status {
            "" | "none" | "healthy" => Self::Good,
            // Only Podman has `reset` and `stopped`.
            "starting" | "reset" => Self::Starting,
            "stopped" => Self::Stopping,
            _ => Self::Unhealthy,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Port {
    #[serde(rename = "IP")]
    ip: String,
    private_port: u16,
    public_port: Option<u16>,
    #[serde(rename = "Type")]
    protocol: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HostConfig {
    network_mode: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NetworkSettings {
    #[serde(deserialize_with = "null_as_default")]
    networks: BTreeMap<String, Network>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Network {
    #[serde(rename = "IPAddress")]
    ipv4: String,
    #[serde(rename = "IPPrefixLen")]
    ipv4_prefix: u8,
    #[serde(rename = "GlobalIPv6Address")]
    ipv6: String,
    #[serde(rename = "GlobalIPv6PrefixLen")]
    ipv6_prefix: u8,
}

/// The network mode of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NetworkMode<'a> {
    Own,
    Host,
    /// Shares the network of the container with this ID or name.
    Of(&'a str),
}

/// The containers of a list, by ID and by name.
pub(super) struct ContainerIndex<'a>(HashMap<&'a str, &'a Container>);

impl<'a> ContainerIndex<'a> {
    pub(super) fn new(list: &'a [Container]) -> Self {
        // The first container in the list wins.
        Self(list.iter().rev().flat_map(|it| [(&*it.id, it), (it.name(), it)]).collect())
    }

    pub(super) fn find(&self, id_or_name: &str) -> Option<&'a Container> {
        self.0.get(id_or_name).copied()
    }
}

impl Container {
    pub(super) fn name(&self) -> &str {
        // Links from other containers are also listed as names, with a slash inside.
        let own = self.names.iter().map(|name| name.trim_start_matches('/'));
        own.min_by_key(|name| name.contains('/')).unwrap_or(&self.id)
    }

    /// Returns the default name of its routers and services.
    pub(super) fn object_name(&self) -> String {
        let compose = |key: &str| self.labels.get(&format!("com.docker.compose.{key}"));
        match (compose("service"), compose("project")) {
            (Some(service), Some(project)) => normalize_name(&format!("{service}_{project}")),
            _ => normalize_name(self.name()),
        }
    }

    /// Returns the Compose or Swarm service that it is an instance of, or else its own name.
    pub(super) fn service_name(&self) -> String {
        let label = |key: &str| self.labels.get(&format!("com.docker.{key}"));
        match (label("compose.service"), label("compose.project"), label("swarm.service.name")) {
            (Some(service), Some(project), _) => format!("{service}/{project}"),
            (_, _, Some(service)) => service.clone(),
            _ => self.name().to_owned(),
        }
    }

    /// Returns `true` if the container is running.
    pub(super) fn is_running(&self) -> bool {
        self.state == "running"
    }

    /// Returns `true` if the list shows that a stop has begun, which only Podman's does.
    pub(super) fn is_stopping(&self) -> bool {
        self.state == "stopping" || self.is_running() && self.status.health == Health::Stopping
    }

    pub(super) fn is_created(&self) -> bool {
        matches!(self.state.as_str(), "created" | "initialized")
    }

    pub(super) fn is_being_removed(&self) -> bool {
        self.state == "removing"
    }

    /// Returns `true` if it has never run, or has an exit code that the daemon gives to a start error.
    pub(super) fn may_have_start_error(&self) -> bool {
        self.is_created() || matches!(self.status.exit_code, Some(126..=128))
    }

    pub(super) fn phase(&self) -> ContainerPhase {
        match (self.state.as_str(), self.status.health) {
            ("running", Health::Good) => ContainerPhase::Serving,
            ("running", Health::Unhealthy) => ContainerPhase::Unhealthy,
            ("running", Health::Starting | Health::Unknown) => ContainerPhase::Starting,
            ("restarting", _) => ContainerPhase::Restarting,
            ("paused" | "stopping", _) | (_, Health::Stopping)
                if self.status.exit_code.is_none() =>
            {
                ContainerPhase::Suspended
            }
            _ => ContainerPhase::Inactive,
        }
    }

    /// Returns `true` if both are instances of one service, or have the same routes in their labels.
    pub(super) fn is_replica_of(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|container| {
            Vec::from_iter(container.labels.iter().filter(|(name, _)| name.contains(".routers.")))
        });
        self.service_name() == other.service_name() || !own.is_empty() && own == others
    }

    /// Returns `true` for a `docker compose run` container, which inherits the labels of its
    /// service.
    pub(super) fn is_one_off(&self) -> bool {
        let label = self.labels.get("com.docker.compose.oneoff");
        label.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns `true` if it has any `traefik.` label.
    pub(super) fn has_proxy_labels(&self) -> bool {
        self.labels.keys().any(|name| name.starts_with("traefik."))
    }

    /// Returns the reason why it receives no traffic.
    pub(super) fn skip_reason(&self) -> Option<String> {
        match (self.state.as_str(), self.status.health) {
            ("running", Health::Good) => None,
            ("running", Health::Starting) => Some("its health check has not passed yet".to_owned()),
            ("running", Health::Unhealthy) => Some("it is unhealthy".to_owned()),
            ("running", Health::Stopping) => Some("it is stopping".to_owned()),
            ("running", Health::Unknown) => Some("its health is unknown".to_owned()),
            ("exited" | "stopped" | "dead", _) => Some("it was stopped".to_owned()),
            (state, _) => Some(format!("it is {state}")),
        }
    }

    /// Adds inspect data that the list lacks.
    pub(super) fn apply_inspect_data<'a>(
        &mut self,
        health: Health,
        exposed: impl Iterator<Item = (u16, &'a str)>,
        network_mode: &str,
    ) {
        if self.status.health == Health::Good {
            self.status.health = health;
        }
        // Podman lists a container that shares another's network with the addresses of that
        // container.
        let is_own = network_mode.is_empty() || network_mode.starts_with("container:");
        let mode = if is_own { "" } else { network_mode };
        mode.clone_into(&mut self.host_config.network_mode);
        for (private_port, protocol) in exposed {
            let is_it =
                |port: &Port| port.private_port == private_port && port.protocol == protocol;
            if !self.ports.iter().any(is_it) {
                let protocol = protocol.to_owned();
                self.ports.push(Port { private_port, protocol, ..Port::default() });
            }
        }
    }

    /// Returns `true` if its Docker health check has passed, or it has none.
    pub(super) fn is_healthy(&self) -> bool {
        self.status.health == Health::Good
    }

    pub(super) fn network_mode(&self) -> NetworkMode<'_> {
        match &*self.host_config.network_mode {
            "host" => NetworkMode::Host,
            mode => mode.strip_prefix("container:").map_or(NetworkMode::Own, NetworkMode::Of),
        }
    }

    /// Returns its addresses, sorted by network name.
    pub(super) fn addresses(&self) -> Vec<NetworkAddress<'_>> {
        let networks = self.network_settings.networks.iter();
        let attached = networks.filter_map(|(name, network)| {
            let ipv4 = network.ipv4.parse().ok().map(|ip| (ip, network.ipv4_prefix));
            let ipv6 = || network.ipv6.parse().ok().map(|ip| (ip, network.ipv6_prefix));
            let (ip, prefix_len) = ipv4.or_else(ipv6)?;
            Some(NetworkAddress { network: name, ip, prefix_len })
        });
        attached.collect()
    }

    /// Returns the lowest exposed port.
    pub(super) fn lowest_port(&self, protocol: PortProtocol) -> Option<u16> {
        self.ports_by_protocol(protocol).map(|port| port.private_port).min()
    }

    /// Returns the host address on which a port is published, unless that is a wildcard address.
    pub(super) fn published_address(
        &self,
        protocol: PortProtocol,
        port: u16,
    ) -> Option<(IpAddr, u16)> {
        let mut bindings =
            self.ports_by_protocol(protocol).filter(|binding| binding.private_port == port);
        bindings.find_map(|binding| {
            let ip: IpAddr = binding.ip.parse().ok()?;
            (!ip.is_unspecified()).then_some((ip, binding.public_port?))
        })
    }

    /// Returns its published ports, each with the host address that it is bound to.
    pub(super) fn port_bindings(&self, protocol: PortProtocol) -> Vec<(u16, SocketAddr)> {
        let bindings = self.ports_by_protocol(protocol).filter_map(|port| {
            // Podman omits the wildcard address.
            let ip = if port.ip.is_empty() { "0.0.0.0" } else { port.ip.as_str() };
            let public_port = port.public_port.filter(|number| *number != 0)?;
            Some((port.private_port, SocketAddr::new(ip.parse().ok()?, public_port)))
        });
        bindings.collect()
    }

    fn ports_by_protocol(&self, protocol: PortProtocol) -> impl Iterator<Item = &Port> {
        let name = if protocol == PortProtocol::Udp { "udp" } else { "tcp" };
        self.ports.iter().filter(move |port| port.protocol == name)
    }
}

fn deserialize_status<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Status, D::Error> {
    let status: String = null_as_default(deserializer)?;
    let health = match status.rsplit_once('(').map_or("", |(_, health)| health) {
        "health: starting)" => Health::Starting,
        "unhealthy)" => Health::Unhealthy,
        _ if status == "Stopping" => Health::Stopping,
        _ => Health::Good,
    };
    let code = status.strip_prefix("Exited (").and_then(|rest| rest.split_once(')'));
    Ok(Status { health, exit_code: code.and_then(|(code, _)| code.parse().ok()) })
}
