//! The server labels of a load balancer, such as `loadbalancer.server.port`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::decode;
use crate::decode_dynamic::{ConfigObjectKind, DecodedConfig};
use crate::diagnostic::Diagnostic;
use crate::diagnostic_object::DiagnosticObject;
use crate::dynamic::{DnsDiscovery, HealthCheckOverrides, Server, TcpServer, UdpServer};
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue, MappingKey};

/// The scheme and port from a server's labels. The provider knows the host, and often the port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LabelEndpoint {
    /// For HTTP servers only.
    pub scheme: UpstreamScheme,
    pub port: Option<u16>,
}

/// The protocol of an HTTP upstream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UpstreamScheme {
    #[default]
    Http,
    Https,
    H2c,
    FastCgi,
    Uwsgi,
}

impl fmt::Display for UpstreamScheme {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::H2c => "h2c",
            Self::FastCgi => "fastcgi",
            Self::Uwsgi => "uwsgi",
        })
    }
}

/// Endpoints by service.
pub(super) type Endpoints = BTreeMap<(ConfigObjectKind, String), LabelEndpoint>;

/// The `server` labels of one service.
pub(super) struct ServerLabels {
    kind: ConfigObjectKind,
    service: String,
    server: ConfigTreeNode,
}

/// Extracts `server` from all load balancers, and replaces it with a one-item `servers` list whose
/// address has the location of its label.
pub(super) fn extract_labels(root: &mut ConfigTreeNode) -> Vec<ServerLabels> {
    let mut taken = Vec::new();
    for kind in
        [ConfigObjectKind::Service, ConfigObjectKind::TcpService, ConfigObjectKind::UdpService]
    {
        let [protocol, section] = kind.section();
        let services = root.child_mut(protocol).and_then(|node| node.child_mut(section));
        for (name, service) in services.into_iter().flat_map(ConfigTreeNode::entries_mut) {
            let balancer = service.child_mut("loadBalancer").into_iter();
            for (key, server) in balancer.flat_map(ConfigTreeNode::entries_mut) {
                if !key.text.eq_ignore_ascii_case("server") {
                    continue;
                }
                // Traefik: an empty port or scheme is unset.
                if let ConfigTreeValue::Mapping(entries) = &mut server.value {
                    entries.retain(|(_, node)| {
                        *node != ConfigTreeNode::from_text("", node.location.clone())
                    });
                }
                let address = if kind == ConfigObjectKind::Service { "url" } else { "address" };
                let label = ["url", "port"].iter().find_map(|key| server.child(key));
                let location = label.unwrap_or(server).location.clone();
                let address = MappingKey { text: address.to_owned(), location: location.clone() };
                let entries = vec![(address, ConfigTreeNode::from_text("", location.clone()))];
                let item = ConfigTreeNode {
                    value: ConfigTreeValue::Mapping(entries),
                    location: location.clone(),
                };
                let servers =
                    ConfigTreeNode { value: ConfigTreeValue::Sequence(vec![item]), location };
                "servers".clone_into(&mut key.text);
                let server = std::mem::replace(server, servers);
                taken.push(ServerLabels { kind, service: name.text.clone(), server });
            }
        }
    }
    taken
}

/// Decodes the extracted labels into their services, and returns the schemes and ports.
pub(super) fn apply_labels(extracted: Vec<ServerLabels>, objects: &mut DecodedConfig) -> Endpoints {
    let endpoint = |labelled: ServerLabels| {
        let endpoint = labelled.apply(objects)?;
        Some(((labelled.kind, labelled.service), endpoint))
    };
    extracted.into_iter().filter_map(endpoint).collect()
}

impl ServerLabels {
    fn apply(&self, objects: &mut DecodedConfig) -> Option<LabelEndpoint> {
        match self.kind {
            ConfigObjectKind::Service => {
                let labels: HttpLabels = self.decode(objects)?;
                let HttpLabels {
                    scheme,
                    port,
                    url,
                    weight,
                    preserve_path,
                    max_connections,
                    backup,
                    zone,
                    use_client_port,
                    resolve,
                    health_check,
                } = labels;
                if !url.is_empty() && (scheme.is_some() || port.is_some()) {
                    let message = "loadBalancer.server: url cannot be combined with scheme or port";
                    return self.reject(message, objects);
                }
                let service = objects.configuration.http.services.get_mut(&self.service)?;
                let balancer = Arc::make_mut(service).load_balancer.as_mut()?;
                let addresses = None;
                balancer.servers = vec![Server {
                    backup,
                    zone,
                    use_client_port,
                    url,
                    weight,
                    preserve_path,
                    max_connections,
                    resolve,
                    health_check,
                    is_terminating: false,
                    addresses,
                }];
                Some(LabelEndpoint { scheme: scheme.unwrap_or_default(), port })
            }
            ConfigObjectKind::TcpService => {
                let TcpLabels {
                    port,
                    tls,
                    weight,
                    max_connections,
                    backup,
                    zone,
                    use_client_port,
                    resolve,
                    health_check,
                } = self.decode(objects)?;
                let service = objects.configuration.tcp.services.get_mut(&self.service)?;
                let balancer = service.load_balancer.as_mut()?;
                balancer.servers = vec![TcpServer {
                    tls,
                    weight,
                    max_connections,
                    backup,
                    zone,
                    use_client_port,
                    resolve,
                    health_check,
                    ..TcpServer::default()
                }];
                Some(LabelEndpoint { port, ..LabelEndpoint::default() })
            }
            _ => {
                let UdpLabels { port, use_client_port, zone } = self.decode(objects)?;
                let service = objects.configuration.udp.services.get_mut(&self.service)?;
                let balancer = service.load_balancer.as_mut()?;
                balancer.servers =
                    vec![UdpServer { use_client_port, zone, ..UdpServer::default() }];
                Some(LabelEndpoint { port, ..LabelEndpoint::default() })
            }
        }
    }

    fn reject(&self, message: &str, objects: &mut DecodedConfig) -> Option<LabelEndpoint> {
        let error =
            Diagnostic::error("invalid-value", message).with_object(self.diagnostic_object());
        objects.diagnostics.push(error.with_location(Some(self.server.location.clone())));
        objects.reject(self.kind, &self.service);
        None
    }

    fn diagnostic_object(&self) -> DiagnosticObject {
        DiagnosticObject::new(self.kind, &self.service)
    }

    /// Decodes the labels, and rejects the service if one is invalid.
    fn decode<T: DeserializeOwned>(&self, objects: &mut DecodedConfig) -> Option<T> {
        let decoded =
            decode::decode(&self.server, Some(&self.diagnostic_object()), "loadBalancer.server");
        if decoded.has_errors() {
            objects.reject(self.kind, &self.service);
        }
        objects.diagnostics.extend(decoded.diagnostics.iter().cloned());
        decoded.into_valid()
    }
}

/// Rejects the services with a server at a Unix socket, whichever label names it. Otherwise any user
/// who can start a container could reach local sockets, including Docker's.
pub(super) fn reject_unix_sockets(objects: &mut DecodedConfig) {
    let kind = ConfigObjectKind::Service;
    let found = objects.configuration.http.services.iter().filter_map(|(name, service)| {
        let servers = &service.load_balancer.as_ref()?.servers;
        let index = servers.iter().position(|server| is_unix_socket_url(&server.url))?;
        Some((name.clone(), index))
    });
    for (name, index) in Vec::from_iter(found) {
        let place = objects.location(kind, &name, &format!("loadBalancer.servers[{index}].url"));
        let message = "loadBalancer.server: Unix sockets are not allowed in labels; use a file";
        let error = Diagnostic::error("invalid-value", message)
            .with_object(DiagnosticObject::new(kind, &name));
        objects.diagnostics.push(error.with_location(place));
        objects.reject(kind, &name);
    }
}

/// Returns `true` if a URL points to a Unix socket, in any spelling.
fn is_unix_socket_url(url: &str) -> bool {
    let url = url.trim().to_ascii_lowercase();
    let scheme = url.split(':').next().unwrap_or_default();
    scheme.split('+').any(|word| word == "unix") || url.contains("://unix:")
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct HttpLabels {
    scheme: Option<UpstreamScheme>,
    port: Option<u16>,
    url: String,
    weight: Option<i64>,
    preserve_path: bool,
    max_connections: u32,
    backup: bool,
    zone: String,
    use_client_port: bool,
    resolve: Option<DnsDiscovery>,
    health_check: Option<Box<HealthCheckOverrides>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TcpLabels {
    port: Option<u16>,
    tls: bool,
    weight: Option<u32>,
    max_connections: u32,
    backup: bool,
    zone: String,
    use_client_port: bool,
    resolve: Option<DnsDiscovery>,
    health_check: Option<Box<HealthCheckOverrides>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct UdpLabels {
    port: Option<u16>,
    use_client_port: bool,
    zone: String,
}
