//! The services, tasks and networks of the Swarm manager API.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use util::CompactSort;

use crate::docker::container_address::NetworkAddress;

/// One item of `GET /services`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Service {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) created_at: String,
    pub(super) spec: ServiceSpec,
    endpoint: Endpoint,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ServiceSpec {
    pub(super) name: String,
    #[serde(deserialize_with = "crate::label_routes::null_as_default")]
    pub(super) labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "crate::label_routes::null_as_default")]
    endpoint_spec: EndpointSpec,
    mode: serde_json::Value,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct EndpointSpec {
    mode: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Endpoint {
    #[serde(rename = "VirtualIPs", deserialize_with = "crate::label_routes::null_as_default")]
    virtual_ips: Vec<VirtualIp>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct VirtualIp {
    #[serde(rename = "NetworkID")]
    network: String,
    #[serde(rename = "Addr")]
    address: String,
}

/// One item of `GET /tasks`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Task {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "ServiceID")]
    pub(super) service: String,
    #[serde(rename = "NodeID")]
    pub(super) node: String,
    pub(super) created_at: String,
    status: TaskStatus,
    #[serde(deserialize_with = "crate::label_routes::null_as_default")]
    networks_attachments: Vec<Attachment>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TaskStatus {
    state: String,
    err: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Attachment {
    network: Network,
    #[serde(deserialize_with = "crate::label_routes::null_as_default")]
    addresses: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Network {
    spec: NetworkSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NetworkSpec {
    name: String,
    /// Whether it is the ingress network, which carries traffic to published ports.
    ingress: bool,
}

/// One item of `GET /networks`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ListedNetwork {
    id: String,
    name: String,
    /// Whether it is the ingress network, which carries traffic to published ports. It may have any
    /// name.
    ingress: bool,
}

/// One item of `GET /nodes`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Node {
    #[serde(rename = "ID")]
    pub(super) id: String,
    status: NodeStatus,
    #[serde(deserialize_with = "crate::label_routes::null_as_default")]
    manager_status: NodeStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct NodeStatus {
    /// For managers, this includes the port.
    #[serde(rename = "Addr")]
    address: String,
}

impl Service {
    pub(super) fn name(&self) -> &str {
        &self.spec.name
    }

    /// Returns the virtual IPs that Swarm load-balances. There are none with
    /// `endpoint_mode: dnsrr`.
    pub(super) fn virtual_addresses<'a>(
        &'a self,
        networks: &'a [ListedNetwork],
    ) -> Vec<NetworkAddress<'a>> {
        let attached = self.endpoint.virtual_ips.iter().filter_map(|ip| {
            let network = networks.iter().find(|network| network.id == ip.network)?;
            parse_network_address(&network.name, &ip.address).filter(|_| !network.ingress)
        });
        attached.collect()
    }

    /// Returns `true` if a label may ask for Swarm's load balancing, in its current or old form.
    pub(super) fn has_lb_swarm_label(&self) -> bool {
        let forms = ["traefik.swarm.lbswarm", "traefik.docker.lbswarm"];
        self.spec.labels.iter().any(|(name, value)| {
            forms.iter().any(|it| name.eq_ignore_ascii_case(it))
                && !value.eq_ignore_ascii_case("false")
        })
    }

    /// Returns how many tasks should run at least. A job needs none.
    pub(super) fn wanted_task_count(&self) -> u64 {
        let mode = &self.spec.mode;
        mode["Replicated"]["Replicas"].as_u64().unwrap_or(mode["Global"].is_object().into())
    }

    pub(super) fn has_virtual_address(&self) -> bool {
        self.spec.endpoint_spec.mode != "dnsrr"
    }
}

impl Task {
    /// Returns `true` if the task is running. A task with a health check runs only after the check
    /// has passed.
    pub(super) fn is_running(&self) -> bool {
        self.status.state == "running"
    }

    /// Returns why the task has ended without its owner's order, or why no node can run it.
    pub(super) fn failure(&self) -> Option<&str> {
        let TaskStatus { state, err } = &self.status;
        match state.as_str() {
            // Swarm stops an unhealthy task, which may then exit with 0.
            "complete" => Some("it has exited, or was unhealthy"),
            "failed" | "rejected" | "pending" if !err.is_empty() => Some(err),
            "failed" | "rejected" | "orphaned" => Some(state),
            _ => None,
        }
    }

    /// Returns `true` if the task uses host networking.
    pub(super) fn uses_host_network(&self) -> bool {
        self.networks_attachments.iter().any(|attachment| attachment.network.spec.name == "host")
    }

    pub(super) fn addresses(&self) -> Vec<NetworkAddress<'_>> {
        let attachments = self.networks_attachments.iter();
        let mut attached: Vec<_> = attachments
            .filter(|attachment| !attachment.network.spec.ingress)
            .filter_map(|attachment| {
                let address = attachment.addresses.first()?;
                parse_network_address(&attachment.network.spec.name, address)
            })
            .collect();
        attached.compact_sort_by_key(|attached| attached.network);
        attached
    }
}

impl Node {
    /// Returns the address at which other machines reach the node.
    pub(super) fn address(&self) -> Option<IpAddr> {
        let own = self.status.address.parse().ok();
        own.filter(|ip: &IpAddr| !ip.is_unspecified()).or_else(|| {
            let (host, _) = self.manager_status.address.rsplit_once(':')?;
            host.trim_matches(['[', ']']).parse().ok()
        })
    }
}

/// Parses an address such as `10.0.1.3/24`.
fn parse_network_address<'a>(network: &'a str, address: &str) -> Option<NetworkAddress<'a>> {
    let (ip, prefix) = address.split_once('/').unwrap_or((address, "32"));
    Some(NetworkAddress { network, ip: ip.parse().ok()?, prefix_len: prefix.parse().ok()? })
}
