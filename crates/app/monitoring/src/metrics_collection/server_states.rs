//! Gauges for servers that get no traffic, or less, although they may pass their health checks.

use std::time::Instant;

use balance::{AdminState, CoarseInstant};
use control::ControlPlaneState;
use routing::Endpoint;
use telemetry::metrics::{MetricFamilySnapshot, MetricKind};
use telemetry::redact_url;

/// A metric's name and help, and whether a server is in its state.
type StateGauge = (&'static str, &'static str, fn(&Endpoint, CoarseInstant) -> bool);

const GAUGES: &[StateGauge] = &[
    ("ferrovia_service_server_drained", "1 while an operator has drained a server.", is_drained),
    ("ferrovia_service_server_ejected", "1 while a server is ejected for its errors.", is_ejected),
    ("ferrovia_service_server_avoided", "1 while new clients avoid a server.", is_avoided),
];

/// Reports only the servers that are in a state, because there may be many thousands of others.
pub(super) fn collect_families(state: &ControlPlaneState) -> Vec<MetricFamilySnapshot> {
    let (runtime, now) = (&state.runtime, CoarseInstant::from_instant(Instant::now()));
    let new_family =
        |&(name, help, _): &StateGauge| MetricFamilySnapshot::new(name, help, MetricKind::Gauge);
    let mut families = Vec::from_iter(GAUGES.iter().map(new_family));
    let mut add = |protocol: &str, service: &str, server: &str, endpoint: &Endpoint| {
        for (family, (.., applies)) in families.iter_mut().zip(GAUGES) {
            if applies(endpoint, now) {
                let url = redact_url(server);
                family.push_sample(
                    &[("protocol", protocol), ("service", service), ("url", &url)],
                    1.0,
                );
            }
        }
    };
    for (service, info) in &runtime.services {
        info.servers().iter().for_each(|it| add("http", service, &it.url, &it.endpoint));
    }
    for (service, info) in &runtime.tcp_services {
        info.servers().iter().for_each(|it| add("tcp", service, &it.address, &it.endpoint));
    }
    for (service, info) in &runtime.udp_services {
        info.servers().iter().for_each(|it| add("udp", service, &it.address, &it.endpoint));
    }
    for family in &mut families {
        family.sort();
        family.samples.dedup_by(|one, other| one.labels == other.labels);
    }
    families.retain(|family| !family.samples.is_empty());
    families
}

/// Includes maintenance, and the drain of its machine.
fn is_drained(endpoint: &Endpoint, _: CoarseInstant) -> bool {
    endpoint.overrides.admin_state() != AdminState::Ready
}

fn is_ejected(endpoint: &Endpoint, now: CoarseInstant) -> bool {
    endpoint.health.is_ejected(now)
}

fn is_avoided(endpoint: &Endpoint, now: CoarseInstant) -> bool {
    endpoint.results.is_avoided(now)
}
