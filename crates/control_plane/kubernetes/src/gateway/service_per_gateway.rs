//! A dedicated address per Gateway: a LoadBalancer Service whose ports target entry points opened
//! for that Gateway only.
//!
//! All Ferrovia pods must open the same ports, so the Service's EndpointSlices record them. Until a
//! slice exists, ports are derived from Gateway names, so that all pods choose the same ones.

use std::collections::{BTreeMap, HashSet};

use config::static_config::EntryPoint;
use provider_api::EntryPointsByName as Asked;
use serde_json::{Map, Value, json};
use util::CompactSort;

use super::GatewayTranslator;
use super::listeners::Listener;
use super::managed_gateways::PendingGateway;
use super::spec::{GROUP, Infrastructure};
use super::{requested_addresses, statuses};
use crate::managed_objects::{ManagedObject, is_managed};
use crate::names::{normalize_name, short_hash};
use crate::object_store::{ClusterView, Kind, Object, object_id};

/// A Gateway port: its number, and whether it is UDP.
pub(super) type Port = (u16, bool);

/// The objects and entry points generated for a Gateway.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct GatewayResources {
    pub(super) objects: Vec<ManagedObject>,
    pub(super) entry_points: Asked,
}

/// Returns the name of a listener's dedicated entry point. No other entry point has a slash in its
/// name.
pub(super) fn listener_entry_point(gateway: &Object, port: u16, protocol: &str) -> String {
    entry_point_name(gateway, (port, protocol == "UDP"))
}

fn entry_point_name(gateway: &Object, (port, is_udp): Port) -> String {
    format!("{}/{port}{}", gateway.id, if is_udp { "/udp" } else { "" })
}

/// Returns the ports of the programmed listeners.
pub(super) fn programmed_ports(listeners: &[Listener]) -> impl Iterator<Item = Port> {
    let served = listeners.iter().filter(|listener| listener.is_programmed());
    served.map(|listener| (listener.port, listener.protocol == "UDP"))
}

/// Returns the addresses assigned to a Gateway's Service, or `None` while they are pending.
pub(super) fn assigned_addresses(view: &ClusterView<'_>, gateway: &Object) -> Option<Vec<Value>> {
    statuses::service_addresses(view, &gateway.namespace, &service_name(gateway))
}

/// Returns the name of a Gateway's Service.
fn service_name(gateway: &Object) -> String {
    let name = normalize_name(&gateway.name).to_ascii_lowercase();
    let short: String = name.chars().take(NAME_LENGTH_MAX).collect();
    format!("gateway-{}-{}", short.trim_end_matches('-'), &short_hash(&gateway.id)[..8])
}

/// Generates the Service and entry points of each Gateway, in input order.
pub(super) fn generate_resources(
    gateways: &GatewayTranslator,
    view: &ClusterView<'_>,
    all: &[PendingGateway],
) -> Vec<GatewayResources> {
    if !gateways.settings.service_per_gateway {
        return all.iter().map(|_| GatewayResources::default()).collect();
    }
    let targets = allocate_target_ports(gateways, view, all);
    let pods: Vec<Pod<'_>> =
        view.list(Kind::Pod).filter_map(|pod| Pod::from_ready_object(pod)).collect();
    let make = |(found, targets): (&PendingGateway, &BTreeMap<Port, u16>)| match targets.is_empty()
    {
        true => GatewayResources {
            objects: obsolete_objects(view, &found.object),
            ..GatewayResources::default()
        },
        false => build_resources(gateways, view, found, targets, &pods),
    };
    all.iter().zip(&targets).map(make).collect()
}

/// Allocates a target port for each Service port of each Gateway.
fn allocate_target_ports(
    gateways: &GatewayTranslator,
    view: &ClusterView<'_>,
    all: &[PendingGateway],
) -> Vec<BTreeMap<Port, u16>> {
    let mut order: Vec<usize> = (0..all.len()).collect();
    order.compact_sort_by_key(|place| (&all[*place].object.created_at, &all[*place].object.id));
    let mut taken = gateways.entry_points.ports();
    let mut targets = vec![BTreeMap::new(); all.len()];
    // Recorded ports come first, because they already receive connections.
    for &place in &order {
        for port in all[place].ports.iter().flatten() {
            let known = recorded_target_port(view, &all[place].object, *port);
            if let Some(target) = known.filter(|target| taken.insert(*target)) {
                targets[place].insert(*port, target);
            }
        }
    }
    for place in order {
        let PendingGateway { object, ports, .. } = &all[place];
        for port in ports.iter().flatten() {
            if !targets[place].contains_key(port)
                && let Some(free) = allocate_port(&entry_point_name(object, *port), &mut taken)
            {
                targets[place].insert(*port, free);
            }
        }
    }
    targets
}

/// Returns deletions for the objects that a Gateway no longer needs.
fn obsolete_objects(view: &ClusterView<'_>, gateway: &Object) -> Vec<ManagedObject> {
    let name = service_name(gateway);
    let service = (Kind::Service, name.clone());
    let slices = IP_FAMILIES.map(|family| (Kind::EndpointSlice, slice_name(&name, family)));
    let all = std::iter::once(service).chain(slices);
    let known = all.filter(|(kind, name)| view.get(*kind, &gateway.namespace, name).is_some());
    known
        .map(|(kind, name)| ManagedObject::deletion(kind, object_id(&gateway.namespace, &name)))
        .collect()
}

fn slice_name(service: &str, family: &str) -> String {
    format!("{service}-{}", family.to_ascii_lowercase())
}

const IP_FAMILIES: [&str; 2] = ["IPv4", "IPv6"];

/// Returns the recorded target port for a Gateway port. It is read from EndpointSlices, which users
/// cannot edit. They can edit Services, and could otherwise capture another Gateway's connections.
fn recorded_target_port(view: &ClusterView<'_>, gateway: &Object, port: Port) -> Option<u16> {
    let name = service_name(gateway);
    IP_FAMILIES.into_iter().find_map(|family| {
        let slice =
            view.get(Kind::EndpointSlice, &gateway.namespace, &slice_name(&name, family))?;
        let target = slice
            .as_endpoint_slice()
            .filter(|_| is_managed(slice))?
            .target_port(&port_name(port))?;
        TARGET_PORTS.contains(&target).then_some(target)
    })
}

fn port_name((port, is_udp): Port) -> String {
    format!("{}-{port}", if is_udp { "udp" } else { "tcp" })
}

/// Allocates a free port. The search starts at a hash of the name.
fn allocate_port(name: &str, taken: &mut HashSet<u16>) -> Option<u16> {
    let count = TARGET_PORTS.end() - TARGET_PORTS.start() + 1;
    let digits = u64::from_str_radix(&short_hash(name)[..8], 16).unwrap_or_default();
    let start = u16::try_from(digits % u64::from(count)).unwrap_or_default();
    let ports = (0..count).map(|step| TARGET_PORTS.start() + (start + step) % count);
    ports.into_iter().find(|port| taken.insert(*port))
}

/// Below the NodePort range and the ephemeral port range.
const TARGET_PORTS: std::ops::RangeInclusive<u16> = 20_000..=29_999;

fn build_resources(
    gateways: &GatewayTranslator,
    view: &ClusterView<'_>,
    pending: &PendingGateway,
    targets: &BTreeMap<Port, u16>,
    pods: &[Pod<'_>],
) -> GatewayResources {
    let gateway = &pending.object;
    let mut resources = GatewayResources::default();
    let (mut service_ports, mut slice_ports) = (Vec::new(), Vec::new());
    for (&(port, is_udp), &target) in targets {
        let mut settings = gateways.entry_points.dedicated_settings(view, port, is_udp);
        let mut add = |is_udp: bool| {
            let protocol = if is_udp { "UDP" } else { "TCP" };
            let name = port_name((port, is_udp));
            service_ports.push(
                json!({"name": name, "port": port, "protocol": protocol, "targetPort": target}),
            );
            slice_ports.push(json!({"name": name, "port": target, "protocol": protocol}));
        };
        add(is_udp);
        if let Some(http3) = settings.http3.as_mut() {
            // HTTP/3 clients use the Service port, unless a UDP listener has it.
            match targets.contains_key(&(port, true)) {
                true => settings.http3 = None,
                false => {
                    http3.advertised_port = port.into();
                    add(true);
                }
            }
        }
        settings.address = listen_address(&settings, target, is_udp);
        resources.entry_points.insert(entry_point_name(gateway, (port, is_udp)), settings);
    }
    let name = service_name(gateway);
    let id = object_id(&gateway.namespace, &name);
    let is_local = pods.iter().all(|pod| !pod.node.is_empty());
    let mut spec = json!({
        "type": "LoadBalancer",
        // `Local` preserves client IP addresses.
        "externalTrafficPolicy": if is_local { "Local" } else { "Cluster" },
        "ports": service_ports,
    });
    if let Some(address) = requested_addresses::dedicated_ip(&pending.spec) {
        spec["loadBalancerIP"] = address.into();
    }
    let metadata = |name: &str, labels: &[(&str, &str)]| {
        let Infrastructure { labels: own, annotations, .. } = &pending.spec.infrastructure;
        let texts = |texts: &BTreeMap<String, String>| -> Map<String, Value> {
            texts.iter().map(|(name, text)| (name.clone(), text.as_str().into())).collect()
        };
        let mut all = texts(own);
        all.insert("gateway.networking.k8s.io/gateway-name".to_owned(), (&*gateway.name).into());
        all.extend(labels.iter().map(|(name, text)| ((*name).to_owned(), (*text).into())));
        json!({
            "name": name,
            "namespace": gateway.namespace,
            "labels": all,
            "annotations": texts(annotations),
            "ownerReferences": [{
                "apiVersion": format!("{GROUP}/v1"),
                "kind": "Gateway",
                "name": gateway.name,
                "uid": gateway.uid,
            }],
        })
    };
    let body = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(&name, &[]),
        "spec": spec,
    });
    resources.objects.push(ManagedObject::new(Kind::Service, id.clone(), body));
    for family in IP_FAMILIES {
        let endpoints: Vec<Value> = pods.iter().filter_map(|pod| pod.endpoint(family)).collect();
        let name = slice_name(&name, family);
        let id = object_id(&gateway.namespace, &name);
        if endpoints.is_empty()
            && view.get(Kind::EndpointSlice, &gateway.namespace, &name).is_none()
        {
            continue;
        }
        let labels = [
            ("kubernetes.io/service-name", &*service_name(gateway)),
            ("endpointslice.kubernetes.io/managed-by", "ferrovia"),
        ];
        let body = json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": metadata(&name, &labels),
            "addressType": family,
            "ports": slice_ports,
            "endpoints": endpoints,
        });
        resources.objects.push(ManagedObject::new(Kind::EndpointSlice, id, body));
    }
    resources
}

/// Returns the listen address of a dedicated entry point, on the host of the entry point that it
/// copies.
fn listen_address(template: &EntryPoint, target: u16, is_udp: bool) -> String {
    let host = template.listen_address().map(|address| address.host).unwrap_or_default();
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    format!("{host}:{target}{}", if is_udp { "/udp" } else { "" })
}

/// A Ferrovia pod that accepts connections.
struct Pod<'a> {
    name: &'a str,
    namespace: &'a str,
    node: &'a str,
    addresses: Vec<&'a str>,
}

impl<'a> Pod<'a> {
    /// Returns `None` if the pod is not ready.
    fn from_ready_object(pod: &'a Object) -> Option<Self> {
        let list = |name: &str| pod.status.get(name).and_then(Value::as_array);
        let mut conditions = list("conditions").into_iter().flatten();
        let is_ready = conditions.any(|it| it["type"] == "Ready" && it["status"] == "True");
        let addresses = list("podIPs").into_iter().flatten();
        let addresses: Vec<&str> = addresses.filter_map(|it| it["ip"].as_str()).collect();
        let node = pod.spec.get("nodeName").and_then(Value::as_str).unwrap_or_default();
        (is_ready && !pod.is_terminating).then_some(Self {
            name: &pod.name,
            namespace: &pod.namespace,
            node,
            addresses,
        })
    }

    fn endpoint(&self, family: &str) -> Option<Value> {
        let is_v6 = family == "IPv6";
        let address = self.addresses.iter().find(|address| address.contains(':') == is_v6)?;
        let pod = json!({"kind": "Pod", "name": self.name, "namespace": self.namespace});
        let mut endpoint = json!({
            "addresses": [address],
            "conditions": {"ready": true, "serving": true, "terminating": false},
            "targetRef": pod,
        });
        if !self.node.is_empty() {
            endpoint["nodeName"] = self.node.into();
        }
        Some(endpoint)
    }
}

/// Service names and label values are limited to 63 characters.
const NAME_LENGTH_MAX: usize = 40;
