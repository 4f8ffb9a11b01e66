//! Metric families derived from existing state at scrape time.

use std::net::IpAddr;
use std::sync::PoisonError;
use std::time::{Instant, UNIX_EPOCH};

use balance::CoarseInstant;
use cache::{CacheOutcome, CacheStore};
use cluster::{NodeInfo, NodeStatus};
use control::{ControlPlaneState, OnDemandCertificateManager, OnDemandCounts};
use provider_api::ProviderHealth;
use proxy::{AbuseCounts, EntryPointConnections, ListenerProtocol};
use telemetry::metrics::{MetricFamilySnapshot, MetricKind, MetricSelection};
use telemetry::redact_url;

use crate::metrics_collection::{MetricsHub, layer4};
use crate::saturation;

/// Adds all metrics that are not recorded per request.
pub(super) fn append_families(
    families: &mut Vec<MetricFamilySnapshot>,
    hub: &MetricsHub,
    state: &ControlPlaneState,
    selection: &MetricSelection,
) {
    let reloads = state.generation as f64;
    let counter = MetricFamilySnapshot::new(
        "traefik_config_reloads_total",
        "Config reloads",
        MetricKind::Counter,
    );
    families.push(counter.with_sample(&[], reloads));
    let published = state.published_at.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let reloaded = published.unwrap_or_default().as_secs() as f64;
    let (name, help) = ("traefik_config_last_reload_success", "Last config reload success");
    families
        .push(MetricFamilySnapshot::new(name, help, MetricKind::Gauge).with_sample(&[], reloaded));
    families.push(providers_up(state));
    families.push(finding_counts(state));
    families.extend(alert_families(hub));
    families.push(certificate_expiry(state));
    families.extend(on_demand_certificates(hub));
    families.extend(cache_families(state));
    if selection.includes_services {
        families.push(servers_up(state));
        families.extend(super::server_states::collect_families(state));
        families.extend(queue_lengths(state));
        families.extend(saturation::service_families());
    }
    if selection.includes_servers {
        families.push(server_connections(state));
        families.extend(server_errors(state));
        families.extend(layer4::collect_families(state));
    }
    if let Some(data_plane) = hub.data_plane.get().and_then(std::sync::Weak::upgrade) {
        families.extend(saturation::process_families(&data_plane));
        families.push(open_connections(&data_plane));
        families.push(evicted_udp_sessions(&data_plane));
        let help = "HTTP/2 abuse mitigations, by kind.";
        families.push(abuse_counters(
            "ferrovia_http2_abuse_total",
            help,
            data_plane.http2_abuse_counts(),
        ));
        let help = "HTTP/3 abuse mitigations, by kind.";
        families.push(abuse_counters(
            "ferrovia_http3_abuse_total",
            help,
            data_plane.http3_abuse_counts(),
        ));
    }
    let lost = hub.drop_counters.lock().unwrap_or_else(PoisonError::into_inner);
    let [lost_lines, lost_spans] = &*lost;
    if let Some(lost_lines) = lost_lines {
        let name = "ferrovia_access_log_dropped_lines_total";
        let help = "Access log lines dropped because the disk or collector was too slow.";
        let family = MetricFamilySnapshot::new(name, help, MetricKind::Counter);
        families.push(family.with_sample(&[], lost_lines() as f64));
    }
    if let Some(lost_spans) = lost_spans {
        let help = "Spans dropped because the collector was too slow.";
        let family =
            MetricFamilySnapshot::new("ferrovia_spans_dropped_total", help, MetricKind::Counter);
        families.push(family.with_sample(&[], lost_spans() as f64));
    }
    let cluster = &hub.cluster;
    if cluster.has_peers() || cluster.is_data_node() {
        let nodes = cluster.nodes();
        families.extend([nodes_up(&nodes), config_drift(&nodes)]);
    }
    if let Some(age) = cluster.configuration_age() {
        let name = "ferrovia_cluster_configuration_age_seconds";
        let help = "Seconds since a control node last confirmed this data node's configuration.";
        families.push(
            MetricFamilySnapshot::new(name, help, MetricKind::Gauge)
                .with_sample(&[], age.as_secs_f64()),
        );
    }
    families.push(
        MetricFamilySnapshot::new(
            "ferrovia_metrics_dropped_series_total",
            "Times a new series was dropped because the series limit was reached.",
            MetricKind::Counter,
        )
        .with_sample(&[], hub.registry.dropped_series_count() as f64),
    );
    families.push(
        MetricFamilySnapshot::new(
            "ferrovia_metrics_series",
            "Current number of series across all workers.",
            MetricKind::Gauge,
        )
        .with_sample(&[], hub.registry.series_count() as f64),
    );
    families.push(
        MetricFamilySnapshot::new(
            "ferrovia_build_info",
            "The running Ferrovia version.",
            MetricKind::Gauge,
        )
        .with_sample(&[("version", hub.version)], 1.0),
    );
}

fn open_connections(data_plane: &proxy::DataPlane) -> MetricFamilySnapshot {
    let help = "How many open connections exist, by entryPoint and protocol";
    let mut family = MetricFamilySnapshot::new("traefik_open_connections", help, MetricKind::Gauge);
    for EntryPointConnections { name, transport, open_count, .. } in
        data_plane.entry_point_connections()
    {
        let protocol = transport.to_string();
        family.push_sample(&[("entrypoint", &name), ("protocol", &protocol)], open_count as f64);
    }
    family.sort();
    family
}

fn evicted_udp_sessions(data_plane: &proxy::DataPlane) -> MetricFamilySnapshot {
    let name = "ferrovia_udp_sessions_displaced_total";
    let help = "UDP sessions evicted because the session limit was reached.";
    let mut family = MetricFamilySnapshot::new(name, help, MetricKind::Counter);
    let entry_points = data_plane.entry_point_connections();
    for entry_point in entry_points.iter().filter(|it| it.transport == ListenerProtocol::Udp) {
        family.push_sample(&[("entrypoint", &entry_point.name)], entry_point.evicted_count as f64);
    }
    family.sort();
    family
}

fn providers_up(state: &ControlPlaneState) -> MetricFamilySnapshot {
    let help = "Whether a provider is up: 0 while it is starting or failing.";
    let mut family = MetricFamilySnapshot::new("ferrovia_provider_up", help, MetricKind::Gauge);
    for provider in &state.providers {
        let is_up = provider.health == ProviderHealth::Delivering;
        family.push_sample(&[("provider", &provider.name)], f64::from(u8::from(is_up)));
    }
    family.sort();
    family
}

/// Traefik: has no such metric. Both severities are always present, so that alerts can compare
/// them.
fn finding_counts(state: &ControlPlaneState) -> MetricFamilySnapshot {
    let help = "Current number of errors and warnings, as listed by the API.";
    let errors = state.diagnostics.iter().filter(|found| found.is_error()).count();
    MetricFamilySnapshot::new("ferrovia_findings", help, MetricKind::Gauge)
        .with_sample(&[("severity", "error")], errors as f64)
        .with_sample(&[("severity", "warning")], (state.diagnostics.len() - errors) as f64)
}

fn alert_families(hub: &MetricsHub) -> impl Iterator<Item = MetricFamilySnapshot> {
    let help = "Current problems that need an operator, by kind.";
    let mut alerts = MetricFamilySnapshot::new("ferrovia_alerts", help, MetricKind::Gauge);
    for (kind, count) in hub.alerts.counts() {
        alerts.push_sample(&[("kind", kind)], count as f64);
    }
    let name = "ferrovia_notification_destination_up";
    let help = "Whether alerts reach a destination: 0 while deliveries fail.";
    let mut destinations = MetricFamilySnapshot::new(name, help, MetricKind::Gauge);
    for it in hub.alerts.destination_views() {
        let labels = [("destination", &*it.name), ("source", &*it.source)];
        destinations.push_sample(&labels, f64::from(u8::from(it.error.is_none())));
    }
    destinations.sort();
    [alerts, destinations].into_iter().filter(|family| !family.samples.is_empty())
}

fn nodes_up(nodes: &[NodeInfo]) -> MetricFamilySnapshot {
    let help = "Whether a cluster node is reachable from this node, or is this node.";
    let is_up = |node: &NodeInfo| f64::from(u8::from(node.status != NodeStatus::Down));
    gauge_by_node("ferrovia_cluster_node_up", help, nodes.iter().map(|it| (it, is_up(it))))
}

fn config_drift(nodes: &[NodeInfo]) -> MetricFamilySnapshot {
    let help = "Objects whose configuration on a control node differs from this node's.";
    let count = |node: &NodeInfo| node.drift.as_ref().map_or(0, |drift| drift.count) as f64;
    let counts = nodes.iter().filter(|node| node.role == "control").map(|it| (it, count(it)));
    gauge_by_node("ferrovia_cluster_configuration_differences", help, counts)
}

fn gauge_by_node<'a>(
    name: &'static str,
    help: &'static str,
    values: impl Iterator<Item = (&'a NodeInfo, f64)>,
) -> MetricFamilySnapshot {
    let mut family = MetricFamilySnapshot::new(name, help, MetricKind::Gauge);
    for (node, value) in values {
        family.push_sample(&[("node", &node.name)], value);
    }
    family.sort();
    family.samples.dedup_by(|one, other| one.labels == other.labels);
    family
}

fn certificate_expiry(state: &ControlPlaneState) -> MetricFamilySnapshot {
    let help = "Certificate expiration timestamp";
    let mut family =
        MetricFamilySnapshot::new("traefik_tls_certs_not_after", help, MetricKind::Gauge);
    let certificates = state.runtime.certificates.iter();
    for (certificate, _) in certificates.flat_map(|certificates| certificates.iter_with_paths()) {
        let info = certificate.info();
        // Traefik: DNS names only, sorted.
        let names = info.sans.iter().filter(|name| name.parse::<IpAddr>().is_err());
        let mut names: Vec<&str> = names.map(String::as_str).collect();
        names.sort_unstable();
        let labels =
            [("cn", &*info.common_name), ("serial", &info.serial), ("sans", &names.join(","))];
        family.push_sample(&labels, info.not_after as f64);
    }
    family.sort();
    // The same certificate may be in several stores.
    family.samples.dedup_by(|one, other| one.labels == other.labels);
    family
}

/// Counts by status rather than per hostname, of which there may be 100,000.
fn on_demand_certificates(hub: &MetricsHub) -> Option<MetricFamilySnapshot> {
    let help = "On-demand TLS hostnames, by certificate state.";
    let mut family =
        MetricFamilySnapshot::new("ferrovia_certificates_on_demand", help, MetricKind::Gauge);
    let orders = hub.certificate_statuses.borrow().clone();
    for counts in hub.on_demand_certs.counts(&orders) {
        let OnDemandCounts { resolver, valid, ordering, waiting, refused } = counts;
        for (state, count) in
            [("valid", valid), ("ordering", ordering), ("waiting", waiting), ("refused", refused)]
        {
            family.push_sample(&[("resolver", &resolver), ("state", state)], count as f64);
        }
    }
    family.sort();
    Some(family).filter(|family| !family.samples.is_empty())
}

/// Traefik: reports only services with health checks.
fn servers_up(state: &ControlPlaneState) -> MetricFamilySnapshot {
    let help = "service server is up, described by gauge value of 0 or 1.";
    let mut family =
        MetricFamilySnapshot::new("traefik_service_server_up", help, MetricKind::Gauge);
    let now = CoarseInstant::from_instant(Instant::now());
    for (name, info) in &state.runtime.services {
        let balancer = info.service.load_balancer.as_ref();
        let is_checked = balancer.is_some_and(|balancer| {
            balancer.health_check.is_some() || balancer.passive_health_check.is_some()
        });
        for server in info.servers().iter().filter(|_| is_checked) {
            let is_up = server.endpoint.health.is_up(now);
            let url = redact_url(&server.url);
            family.push_sample(&[("service", name), ("url", &url)], f64::from(u8::from(is_up)));
        }
    }
    family.sort();
    family.samples.dedup_by(|one, other| one.labels == other.labels);
    family
}

/// Reports only servers that have failed, because there may be many thousands of others.
fn server_errors(state: &ControlPlaneState) -> Option<MetricFamilySnapshot> {
    let help = "Requests that a server has failed, by a server error or without a response.";
    let name = "ferrovia_service_server_errors_total";
    let mut family = MetricFamilySnapshot::new(name, help, MetricKind::Counter);
    for (service, info) in &state.runtime.services {
        for server in info.servers() {
            let count =
                server.endpoint.totals.request_errors.load(std::sync::atomic::Ordering::Relaxed);
            if count > 0 {
                let url = redact_url(&server.url);
                family.push_sample(&[("service", service), ("url", &url)], count as f64);
            }
        }
    }
    family.sort();
    family.samples.dedup_by(|one, other| one.labels == other.labels);
    Some(family).filter(|family| !family.samples.is_empty())
}

/// Reports only services that can queue.
fn queue_lengths(state: &ControlPlaneState) -> Option<MetricFamilySnapshot> {
    let help = "Requests or TCP connections waiting for a server below its connection limit.";
    let mut family =
        MetricFamilySnapshot::new("ferrovia_service_queue_length", help, MetricKind::Gauge);
    let http = state.runtime.services.iter().map(|(name, it)| ("http", name, it.pool()));
    let tcp = state.runtime.tcp_services.iter().map(|(name, it)| ("tcp", name, it.pool()));
    for (protocol, name, pool) in http.chain(tcp) {
        if let Some(length) = pool.and_then(|pool| pool.reported_queue_length()) {
            family.push_sample(&[("protocol", protocol), ("service", name)], length as f64);
        }
    }
    family.sort();
    Some(family).filter(|family| !family.samples.is_empty())
}

/// Returns the size and request outcomes of each HTTP cache.
fn cache_families(state: &ControlPlaneState) -> Vec<MetricFamilySnapshot> {
    let help = "Requests handled by an HTTP cache, by outcome.";
    let mut requests =
        MetricFamilySnapshot::new("ferrovia_cache_requests_total", help, MetricKind::Counter);
    let help = "Memory used by the responses in an HTTP cache, in bytes.";
    let mut bytes = MetricFamilySnapshot::new("ferrovia_cache_bytes", help, MetricKind::Gauge);
    let help = "Number of responses in an HTTP cache.";
    let mut responses =
        MetricFamilySnapshot::new("ferrovia_cache_responses", help, MetricKind::Gauge);
    for (name, info) in &state.runtime.middlewares {
        let Some(store) = info.exposed_state.find::<CacheStore>() else { continue };
        for outcome in CacheOutcome::ALL {
            let labels = [("middleware", name.as_str()), ("outcome", outcome.label())];
            requests.push_sample(&labels, store.request_count(outcome) as f64);
        }
        let figures = store.stats();
        bytes.push_sample(&[("middleware", name)], figures.bytes as f64);
        responses.push_sample(&[("middleware", name)], figures.response_count as f64);
    }
    let mut families = vec![bytes, requests, responses];
    families.retain_mut(|family| {
        family.sort();
        !family.samples.is_empty()
    });
    families
}

fn server_connections(state: &ControlPlaneState) -> MetricFamilySnapshot {
    let name = "ferrovia_service_server_open_connections";
    let help = "Open connections to an upstream server.";
    let mut family = MetricFamilySnapshot::new(name, help, MetricKind::Gauge);
    for (name, info) in &state.runtime.services {
        for server in info.servers() {
            let open = server.endpoint.open_connections.value();
            family
                .push_sample(&[("service", name), ("url", &redact_url(&server.url))], open as f64);
        }
    }
    family.sort();
    family.samples.dedup_by(|one, other| one.labels == other.labels);
    family
}

fn abuse_counters(
    name: &'static str,
    help: &'static str,
    counts: AbuseCounts,
) -> MetricFamilySnapshot {
    MetricFamilySnapshot::new(name, help, MetricKind::Counter)
        .with_sample(&[("kind", "frame_flood")], counts.frame_floods as f64)
        .with_sample(&[("kind", "malformed_request")], counts.malformed_requests as f64)
        .with_sample(&[("kind", "protocol_error")], counts.protocol_errors as f64)
        .with_sample(&[("kind", "refused_stream")], counts.refused_streams as f64)
        .with_sample(&[("kind", "stream_flood")], counts.stream_floods as f64)
}
