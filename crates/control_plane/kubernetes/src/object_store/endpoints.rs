//! Resolves a Service port to upstream servers.

use std::collections::HashSet;
use std::sync::LazyLock;

use config::dynamic::{Server, TcpServer, UdpServer};

use super::service::Endpoint;
use super::{ClusterView, Kind, Service, ServicePort, ServicePortRef, object_id};

/// Options for resolving a Service to servers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResolveOptions {
    pub(crate) protocol: TrafficKind,
    /// Use the Service's cluster IP, which kube-proxy load-balances.
    pub(crate) uses_cluster_ip: bool,
    /// Use the addresses of all nodes, for NodePort Services.
    pub(crate) uses_node_port: bool,
    pub(crate) allows_external_names: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrafficKind {
    /// HTTP. Clients with a sticky cookie stay on a terminating pod.
    Http,
    /// TCP, UDP, and Gateway API rules without sessions.
    Connections,
}

/// An upstream server address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UpstreamAddress {
    /// Host and port, as in a URL.
    pub(crate) address: String,
    /// The pod is terminating, so it only receives existing sticky sessions.
    pub(crate) is_terminating: bool,
    /// Empty unless the Service is zone-aware.
    zone: String,
}

impl UpstreamAddress {
    pub(crate) fn to_http_server(&self, scheme: &str) -> Server {
        Server {
            url: format!("{scheme}://{}", self.address),
            weight: self.is_terminating.then_some(0),
            is_terminating: self.is_terminating,
            zone: self.zone.clone(),
            ..Server::default()
        }
    }

    pub(crate) fn to_tcp_server(&self) -> TcpServer {
        TcpServer { address: self.address.clone(), zone: self.zone.clone(), ..TcpServer::default() }
    }

    pub(crate) fn to_udp_server(&self) -> UdpServer {
        UdpServer { address: self.address.clone(), zone: self.zone.clone(), ..UdpServer::default() }
    }
}

/// A resolved Service port and its servers.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedPort<'a> {
    pub(crate) port: ServicePort,
    pub(crate) service: &'a Service,
    /// Empty if no pod is ready.
    pub(crate) servers: Vec<UpstreamAddress>,
    /// Whether the role hides the servers. The route must then stay, with its access control:
    /// otherwise a broader one would take its requests.
    pub(crate) is_denied: bool,
}

/// The reason why a Service cannot be resolved. Each variant holds a user-facing message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServiceResolveError {
    Service(String),
    Port(String),
    ExternalNames(String),
    ClusterAddress(String),
    Nodes(String),
}

impl std::fmt::Display for ServiceResolveError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Service(text)
            | Self::Port(text)
            | Self::ExternalNames(text)
            | Self::ClusterAddress(text)
            | Self::Nodes(text) => text,
        })
    }
}

impl<'a> ClusterView<'a> {
    /// Resolves a Service port to its servers.
    pub(crate) fn resolve_servers(
        &self,
        namespace: &str,
        name: &str,
        port: &ServicePortRef,
        options: ResolveOptions,
    ) -> Result<ResolvedPort<'a>, ServiceResolveError> {
        let id = object_id(namespace, name);
        let object = self.get(Kind::Service, namespace, name);
        let Some(service) = object.and_then(|object| object.as_service()) else {
            if self.check_denied(Kind::Service, namespace) {
                let placeholder = placeholder_port(name, port);
                return Ok(ResolvedPort { servers: Vec::new(), is_denied: true, ..placeholder });
            }
            self.outage.set(Some(format!("The Service `{id}` does not exist.")));
            return match self.is_partial() {
                true => Ok(placeholder_port(name, port)),
                false => Err(ServiceResolveError::Service(format!("Service {id} not found"))),
            };
        };
        let known = service.find_port(port).cloned();
        let port = match (known, port) {
            (Some(port), _) => port,
            // The ports of an ExternalName Service are only informational.
            (None, ServicePortRef::Number(number)) if service.is_external_name() => {
                ServicePort { port: *number, ..ServicePort::default() }
            }
            (None, port) => {
                self.outage.set(Some(format!("The Service `{id}` lacks the port.")));
                return Err(ServiceResolveError::Port(missing_port_message(&id, service, port)));
            }
        };
        let servers = if service.is_external_name() {
            if !options.allows_external_names {
                let message = format!(
                    "Service {id} has type ExternalName; set allowExternalNameServices to allow it"
                );
                return Err(ServiceResolveError::ExternalNames(message));
            }
            vec![upstream_address(&service.external_name, port.port)]
        } else if options.uses_node_port && service.kind == "NodePort" {
            self.node_addresses(&id, port.node_port)?
        } else if options.uses_cluster_ip {
            match service.cluster_ip.as_str() {
                "" | "None" => {
                    let message =
                        format!("Service {id} has no cluster IP, which nativeLB requires");
                    return Err(ServiceResolveError::ClusterAddress(message));
                }
                address => vec![upstream_address(address, port.port)],
            }
        } else {
            self.pod_addresses(namespace, name, &port.name, options.protocol)
        };
        let is_denied = servers.is_empty() && self.check_denied(Kind::EndpointSlice, namespace);
        Ok(ResolvedPort { port, service, servers, is_denied })
    }

    /// Returns the serving pods. As with kube-proxy, if all are terminating they keep receiving
    /// traffic.
    fn pod_addresses(
        &self,
        namespace: &str,
        name: &str,
        port: &str,
        protocol: TrafficKind,
    ) -> Vec<UpstreamAddress> {
        let is_zone_aware = self.is_zone_aware(namespace, name);
        let mut known = HashSet::new();
        let mut servers = Vec::new();
        for slice in self.endpoint_slices(namespace, name) {
            let Some(port) = slice.target_port(port) else { continue };
            let serving = slice.endpoints().filter(|endpoint| endpoint.conditions.is_serving());
            for Endpoint { addresses, conditions, zone, .. } in serving {
                let zone = zone.as_deref().filter(|_| is_zone_aware).unwrap_or_default();
                let is_terminating = match protocol {
                    TrafficKind::Http => conditions.is_terminating(),
                    TrafficKind::Connections => !conditions.is_ready(),
                };
                for address in addresses {
                    if known.insert((address, port)) {
                        servers.push(UpstreamAddress {
                            is_terminating,
                            zone: zone.to_owned(),
                            ..upstream_address(address, port)
                        });
                    }
                }
            }
        }
        if servers.is_empty() {
            let mut pods = self
                .endpoint_slices(namespace, name)
                .into_iter()
                .flat_map(|slice| slice.endpoints())
                .peekable();
            let has_pods = pods.peek().is_some();
            if pods.any(|pod| !pod.conditions.is_terminating()) {
                self.outage
                    .set(Some(format!("No pod of the Service `{namespace}/{name}` is ready.")));
            } else {
                let cause = format!("The Service `{namespace}/{name}` has no endpoints.");
                let termination = has_pods.then(|| {
                    format!("The last pod of the Service `{namespace}/{name}` is terminating.")
                });
                self.vacancies.borrow_mut().insert(cause, termination);
            }
        }
        if servers.is_empty() && self.is_partial() {
            servers.push(upstream_address(name, 1));
        }
        if servers.iter().all(|server| server.is_terminating) {
            servers.iter_mut().for_each(|server| server.is_terminating = false);
        } else if protocol == TrafficKind::Connections {
            servers.retain(|server| !server.is_terminating);
        }
        servers
    }

    fn node_addresses(
        &self,
        id: &str,
        port: u16,
    ) -> Result<Vec<UpstreamAddress>, ServiceResolveError> {
        let nodes = self.list(Kind::Node).flat_map(|node| node.node_addresses("InternalIP"));
        let servers: Vec<UpstreamAddress> =
            nodes.map(|address| upstream_address(&address, port)).collect();
        match servers.is_empty() {
            true => Err(ServiceResolveError::Nodes(format!(
                "no nodes found, which Service {id} requires for nodePortLB"
            ))),
            false => Ok(servers),
        }
    }
}

/// Returns a placeholder for a Service that is denied, or not in the manifest files.
fn placeholder_port(name: &str, port: &ServicePortRef) -> ResolvedPort<'static> {
    static EMPTY_SERVICE: LazyLock<Service> = LazyLock::new(Service::default);
    let port = match port {
        ServicePortRef::Number(port) => ServicePort { port: *port, ..ServicePort::default() },
        ServicePortRef::Name(name) => {
            ServicePort { name: name.clone(), port: 1, ..ServicePort::default() }
        }
    };
    ResolvedPort {
        servers: vec![upstream_address(name, port.port)],
        port,
        service: &EMPTY_SERVICE,
        is_denied: false,
    }
}

fn missing_port_message(id: &str, service: &Service, wanted: &ServicePortRef) -> String {
    let ports = service.ports.iter().map(|port| match port.name.as_str() {
        "" => port.port.to_string(),
        name => format!("{} ({name})", port.port),
    });
    let ports: Vec<String> = ports.collect();
    match ports.is_empty() {
        true => format!("Service {id} has no ports"),
        false => format!("Service {id} has no port {wanted}; it has {}", ports.join(", ")),
    }
}

fn upstream_address(host: &str, port: u16) -> UpstreamAddress {
    UpstreamAddress {
        address: util::join_host_port(host, port),
        is_terminating: false,
        zone: String::new(),
    }
}
