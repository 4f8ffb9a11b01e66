//! Overview of object counts and enabled features.

use std::sync::Arc;

use alerting::AlertManager;
use config::static_config::{Metrics, PROVIDER_KINDS, Providers};
use control::ControlPlaneState;
use provider_api::{ProviderHealth, ProviderStatusReport};
use routing::compile::{ObjectStatus, RuntimeStatus};
use routing::provider_of;
use serde::Serialize;

use super::certificates::{self, ExpiryStatus};
use super::traffic::format_time;

/// `/api/overview`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OverviewView {
    http: ProtocolCounts,
    tcp: ProtocolCounts,
    udp: RoutersAndServices,
    certificates: Counts,
    features: Features,
    /// Whether only internal routers exist. Traefik: not reported.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_empty: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    providers: Vec<String>,
    /// Traefik: not reported.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    provider_states: Vec<ProviderView>,
    /// Traefik: not reported.
    generation: GenerationView,
}

/// The configuration that is active on all workers of this node, and in its API.
#[derive(Serialize)]
struct GenerationView {
    /// Rises with each configuration that this process activates or rejects.
    number: u64,
    /// Whether any part of the newest configuration is not in effect because of an error.
    rejected: bool,
}

/// Status of a provider.
#[derive(Serialize)]
struct ProviderView {
    name: Arc<str>,
    /// `starting`, `delivering` or `trouble`.
    status: &'static str,
    /// When the provider started failing.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// Directory that the `file` provider reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    folder: Option<String>,
    /// When its active configuration was loaded. Absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    updated: Option<String>,
}

#[derive(Serialize)]
struct ProtocolCounts {
    routers: Counts,
    services: Counts,
    middlewares: Counts,
}

#[derive(Serialize)]
struct RoutersAndServices {
    routers: Counts,
    services: Counts,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Counts {
    total: usize,
    warnings: usize,
    errors: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Features {
    tracing: &'static str,
    metrics: &'static str,
    access_log: bool,
}

impl OverviewView {
    pub(crate) fn new(state: &ControlPlaneState, alerts: Option<&AlertManager>) -> Self {
        let ControlPlaneState { runtime, static_configuration: configuration, .. } = state;
        let http = ProtocolCounts {
            routers: Counts::new(runtime.routers.values().map(|info| info.status)),
            services: Counts::new(runtime.services.values().map(|info| info.status)),
            middlewares: Counts::new(runtime.middlewares.values().map(|info| info.status)),
        };
        let tcp = ProtocolCounts {
            routers: Counts::new(runtime.tcp_routers.values().map(|info| info.status)),
            services: Counts::new(runtime.tcp_services.values().map(|info| info.status)),
            middlewares: Counts::new(runtime.tcp_middlewares.values().map(|info| info.status)),
        };
        let udp = RoutersAndServices {
            routers: Counts::new(runtime.udp_routers.values().map(|info| info.status)),
            services: Counts::new(runtime.udp_services.values().map(|info| info.status)),
        };
        let features = Features {
            tracing: if configuration.tracing.is_some() { "OTLP" } else { "" },
            metrics: configuration.metrics.as_ref().map_or("", metrics_backend),
            access_log: configuration.access_log.is_some(),
        };
        let has_disabled_objects = [&http, &tcp]
            .into_iter()
            .flat_map(|counts| [&counts.routers, &counts.services, &counts.middlewares])
            .chain([&udp.routers, &udp.services])
            .any(|counts| counts.errors > 0);
        let rejected = has_disabled_objects
            || state.has_rejected_input()
            || alerts.is_some_and(AlertManager::is_reload_rejected);
        let number = state.generation + state.updates_without_snapshot;
        Self {
            generation: GenerationView { number, rejected },
            http,
            tcp,
            udp,
            certificates: count_certificates(runtime),
            features,
            is_empty: has_only_internal_routers(runtime),
            providers: enabled_providers(&configuration.providers),
            provider_states: state
                .providers
                .iter()
                .map(|provider| ProviderView::new(provider, &configuration.providers))
                .collect(),
        }
    }
}

impl ProviderView {
    fn new(state: &ProviderStatusReport, settings: &Providers) -> Self {
        let folder = settings
            .file
            .as_ref()
            .filter(|file| &*state.name == "file" && !file.directory.is_empty());
        let folder = folder.and_then(|file| std::path::absolute(&file.directory).ok());
        let (status, trouble) = match &state.health {
            ProviderHealth::Starting => ("starting", None),
            ProviderHealth::Delivering => ("delivering", None),
            ProviderHealth::Trouble { started_at: since, error: why } => {
                ("trouble", Some((*since, why)))
            }
        };
        Self {
            name: Arc::clone(&state.name),
            status,
            since: trouble.map(|(since, _)| format_time(since)),
            error: trouble.map(|(_, why)| why.message.clone()),
            folder: folder.map(|folder| folder.display().to_string()),
            updated: state.updated_at.map(format_time),
        }
    }
}

impl Counts {
    fn new(statuses: impl Iterator<Item = ObjectStatus>) -> Self {
        statuses.fold(Self::default(), |mut counts, status| {
            counts.total += 1;
            match status {
                ObjectStatus::Enabled => {}
                ObjectStatus::Warning => counts.warnings += 1,
                ObjectStatus::Disabled => counts.errors += 1,
            }
            counts
        })
    }
}

fn has_only_internal_routers(runtime: &RuntimeStatus) -> bool {
    let RuntimeStatus { routers, tcp_routers, udp_routers, .. } = runtime;
    let mut names = routers.keys().chain(tcp_routers.keys()).chain(udp_routers.keys());
    names.all(|name| provider_of(name) == "internal")
}

fn count_certificates(runtime: &RuntimeStatus) -> Counts {
    let certificates = certificates::by_fingerprint(runtime).into_values();
    Counts::new(certificates.map(|served| match ExpiryStatus::from_certificate(served.info) {
        ExpiryStatus::Enabled => ObjectStatus::Enabled,
        ExpiryStatus::Warning => ObjectStatus::Warning,
        ExpiryStatus::Expired => ObjectStatus::Disabled,
    }))
}

/// Returns the first enabled metrics backend, in Traefik's order.
fn metrics_backend(metrics: &Metrics) -> &'static str {
    let kinds = [
        (metrics.prometheus.is_some(), "Prometheus"),
        (metrics.datadog.is_some(), "Datadog"),
        (metrics.statsd.is_some(), "StatsD"),
        (metrics.influxdb2.is_some(), "InfluxDB2"),
    ];
    kinds.iter().find(|(is_on, _)| *is_on).map_or("", |(_, name)| name)
}

/// Returns the enabled providers, in Traefik's order and spelling.
fn enabled_providers(providers: &Providers) -> Vec<String> {
    let kinds = PROVIDER_KINDS.iter().filter(|kind| (kind.is_enabled)(providers));
    kinds.map(|kind| kind.api_name.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_counted_by_status() {
        let statuses = [
            ObjectStatus::Enabled,
            ObjectStatus::Warning,
            ObjectStatus::Disabled,
            ObjectStatus::Disabled,
        ];
        let counts = Counts::new(statuses.into_iter());
        assert_eq!(counts, Counts { total: 4, warnings: 1, errors: 2 });
    }
}
