//! Metric families for TCP and UDP services.

use std::sync::atomic::{AtomicU64, Ordering};

use control::ControlPlaneState;
use routing::Endpoint;
use telemetry::metrics::{MetricFamilySnapshot, MetricKind};

/// Returns connections, failures and bytes per server. Empty without TCP or UDP services.
pub(super) fn collect_families(state: &ControlPlaneState) -> Vec<MetricFamilySnapshot> {
    let runtime = &state.runtime;
    let tcp = runtime.tcp_services.iter();
    let tcp = tcp.flat_map(|(name, info)| info.servers().iter().map(move |it| (name, it)));
    let udp = runtime.udp_services.iter();
    let udp = udp.flat_map(|(name, info)| info.servers().iter().map(move |it| (name, it)));
    let all = tcp.map(|server| ("tcp", server)).chain(udp.map(|server| ("udp", server)));

    let family = |(name, help), kind| MetricFamilySnapshot::new(name, help, kind);
    let mut open = family(OPEN_CONNECTIONS_METRIC, MetricKind::Gauge);
    let mut connections = family(CONNECTIONS_METRIC, MetricKind::Counter);
    let mut failures = family(FAILURES_METRIC, MetricKind::Counter);
    let mut bytes = family(BYTES_METRIC, MetricKind::Counter);
    for (protocol, (service, server)) in all {
        let Endpoint { open_connections: present, totals, .. } = &*server.endpoint;
        let labels = [("protocol", protocol), ("service", service), ("server", &server.address)];
        let value = |count: &AtomicU64| count.load(Ordering::Relaxed) as f64;
        open.push_sample(&labels, present.value() as f64);
        connections.push_sample(&labels, value(&totals.connections));
        failures.push_sample(&labels, value(&totals.failures));
        for (direction, count) in
            [("to_server", &totals.bytes_sent), ("from_server", &totals.bytes_received)]
        {
            let [protocol, service, server] = labels;
            bytes.push_sample(&[("direction", direction), protocol, service, server], value(count));
        }
    }
    let all = [open, connections, failures, bytes].into_iter();
    let all = all.filter(|family| !family.samples.is_empty()).map(|mut family| {
        family.sort();
        family.samples.dedup_by(|one, other| one.labels == other.labels);
        family
    });
    all.collect()
}

const OPEN_CONNECTIONS_METRIC: (&str, &str) = (
    "ferrovia_layer4_open_connections",
    "Open connections or UDP sessions of a TCP or UDP service.",
);
const CONNECTIONS_METRIC: (&str, &str) = (
    "ferrovia_layer4_connections_total",
    "Total connections or UDP sessions to a server of a TCP or UDP service.",
);
const FAILURES_METRIC: (&str, &str) = (
    "ferrovia_layer4_connection_errors_total",
    "Failed connection attempts to a server of a TCP or UDP service.",
);
const BYTES_METRIC: (&str, &str) = (
    "ferrovia_layer4_bytes_total",
    "Bytes sent to and received from a server of a TCP or UDP service, counted on close.",
);
