//! The external addresses of Ferrovia, to publish in object statuses.

use serde_json::{Value, json};
use util::CompactSort;

use crate::object_store::{ClusterView, Kind, ServicePortRef};

/// Returns a Service's addresses in the format of `status.loadBalancer.ingress`, or `None` if it
/// does not exist or has none yet.
pub(crate) fn for_service(
    view: &ClusterView<'_>,
    namespace: &str,
    name: &str,
) -> Option<Vec<Value>> {
    let object = view.get(Kind::Service, namespace, name)?;
    let service = object.as_service()?;
    let ports = |is_on_node: bool| {
        let ports = service.ports.iter().map(|port| {
            let number = if is_on_node { port.node_port } else { port.port };
            json!({"port": number, "protocol": protocol_or_tcp(&port.protocol)})
        });
        ports.collect::<Vec<Value>>()
    };
    let addresses: Vec<Value> = match service.kind.as_str() {
        "LoadBalancer" => {
            object.status.pointer("/loadBalancer/ingress")?.as_array().cloned().unwrap_or_default()
        }
        "NodePort" => {
            let ports = ports(true);
            let nodes = view.list(Kind::Node).flat_map(|node| node.node_addresses("ExternalIP"));
            nodes.map(|ip| json!({"ip": ip, "ports": ports})).collect()
        }
        "ExternalName" => vec![json!({"hostname": service.external_name})],
        _ => {
            let ports = ports(false);
            service.external_ips.iter().map(|ip| json!({"ip": ip, "ports": ports})).collect()
        }
    };
    (!addresses.is_empty()).then_some(addresses)
}

/// Returns the internal IPs of all nodes in the format of `status.loadBalancer.ingress`, or `None`
/// if no node has one.
pub(crate) fn for_nodes(view: &ClusterView<'_>) -> Option<Vec<Value>> {
    let ips = view.list(Kind::Node).flat_map(|node| node.node_addresses("InternalIP"));
    let addresses: Vec<Value> = ips.map(|ip| json!({"ip": ip})).collect();
    (!addresses.is_empty()).then_some(addresses)
}

/// Returns the namespace and name of the Service that selects this pod, if Ferrovia runs in one.
/// Prefers a LoadBalancer Service.
pub(crate) fn own_service(view: &ClusterView<'_>) -> Option<(String, String)> {
    let pod = std::env::var("HOSTNAME").ok().filter(|name| !name.is_empty())?;
    let namespace = own_namespace()?;
    let slices = view.list_in_namespace(Kind::EndpointSlice, &namespace);
    let slices =
        slices.filter(|object| object.as_endpoint_slice().is_some_and(|slice| slice.has_pod(&pod)));
    let services = slices.filter_map(|slice| slice.labels.get("kubernetes.io/service-name"));
    let is_published = |name: &&String| {
        let service = view.get(Kind::Service, &namespace, name);
        let service = service.and_then(|service| service.as_service());
        service.is_some_and(|service| service.kind == "LoadBalancer")
    };
    let mut services: Vec<&String> = services.collect();
    services.compact_sort_by_key(|name| (!is_published(name), *name));
    services.first().map(|name| (namespace.clone(), (*name).clone()))
}

/// Returns the target port on this pod for a port of its own Service.
pub(crate) fn own_target_port(view: &ClusterView<'_>, port: u16) -> Option<u16> {
    let (namespace, name) = own_service(view)?;
    let service = view.get(Kind::Service, &namespace, &name)?.as_service()?;
    let port = service.find_port(&ServicePortRef::Number(port))?;
    view.endpoint_slices(&namespace, &name).iter().find_map(|slice| slice.target_port(&port.name))
}

/// Returns the namespace of this pod.
pub(crate) fn own_namespace() -> Option<String> {
    let file = std::path::Path::new(clients::kubernetes::SERVICE_ACCOUNT_DIR).join("namespace");
    let namespace = std::fs::read_to_string(file).ok()?;
    Some(namespace.trim().to_owned())
}

fn protocol_or_tcp(protocol: &str) -> &str {
    if protocol.is_empty() { "TCP" } else { protocol }
}
