//! The Service and EndpointSlice resources.

use std::fmt;

use serde::Deserialize;

/// The spec of a Service.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Service {
    /// `ClusterIP`, `NodePort`, `LoadBalancer` or `ExternalName`.
    #[serde(rename = "type")]
    pub(crate) kind: String,
    #[serde(rename = "clusterIP")]
    pub(crate) cluster_ip: String,
    pub(crate) external_name: String,
    #[serde(rename = "externalIPs")]
    pub(crate) external_ips: Vec<String>,
    pub(crate) ports: Vec<ServicePort>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ServicePort {
    pub(crate) name: String,
    pub(crate) port: u16,
    pub(crate) node_port: u16,
    pub(crate) protocol: String,
    pub(crate) app_protocol: Option<String>,
}

/// A reference to a Service port, by number or name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(untagged)]
pub(crate) enum ServicePortRef {
    Number(u16),
    Name(String),
}

/// An EndpointSlice: a subset of a Service's pod addresses.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct EndpointSlice {
    ports: Option<Vec<SlicePort>>,
    endpoints: Option<Vec<Endpoint>>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct SlicePort {
    name: Option<String>,
    port: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Endpoint {
    pub(crate) addresses: Vec<String>,
    pub(crate) conditions: EndpointConditions,
    pub(crate) zone: Option<String>,
    target_ref: Option<Target>,
}

/// Endpoint conditions. Unset values have the defaults from the API documentation.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct EndpointConditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Target {
    kind: String,
    name: String,
}

impl Service {
    pub(crate) fn find_port(&self, wanted: &ServicePortRef) -> Option<&ServicePort> {
        self.ports.iter().find(|port| match wanted {
            ServicePortRef::Number(number) => port.port == *number,
            ServicePortRef::Name(name) => !name.is_empty() && port.name == *name,
        })
    }

    pub(crate) fn is_external_name(&self) -> bool {
        self.kind == "ExternalName"
    }
}

impl ServicePort {
    /// Returns `true` if Traefik's convention makes this an HTTPS port.
    pub(crate) fn implies_https(&self) -> bool {
        self.port == 443 || self.has_https_name()
    }

    pub(crate) fn has_https_name(&self) -> bool {
        self.name.starts_with("https")
    }
}

impl EndpointSlice {
    /// Returns the target port for a Service port name.
    pub(crate) fn target_port(&self, name: &str) -> Option<u16> {
        let mut ports = self.ports.iter().flatten();
        let port = ports.find(|port| port.name.as_deref().unwrap_or_default() == name)?;
        port.port.filter(|port| *port != 0)
    }

    pub(crate) fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().flatten()
    }

    /// Returns `true` if the named pod is one of the endpoints.
    pub(crate) fn has_pod(&self, name: &str) -> bool {
        let mut targets = self.endpoints().filter_map(|endpoint| endpoint.target_ref.as_ref());
        targets.any(|target| target.kind == "Pod" && target.name == name)
    }
}

impl EndpointConditions {
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.unwrap_or(true)
    }

    /// Returns `true` if the endpoint serves traffic, even while terminating.
    pub(crate) fn is_serving(&self) -> bool {
        self.serving.unwrap_or(self.is_ready() || self.is_terminating())
    }

    pub(crate) fn is_terminating(&self) -> bool {
        self.terminating.unwrap_or(false)
    }
}

impl fmt::Display for ServicePortRef {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(formatter, "{number}"),
            Self::Name(name) => formatter.write_str(name),
        }
    }
}
