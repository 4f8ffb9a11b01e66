//! Metrics collection and export.
//!
//! The data plane counts requests. All other metrics are read from existing state at scrape time.

mod gauges;
mod header_labels;
mod layer4;
mod process;
mod server_states;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::SystemTime;

use acme::OnDemandCaches;
use cluster::Cluster;
use config::static_config::{Metrics, StaticConfiguration};
use control::{ControlPlaneState, ManagedCertificateStatus};
use exporters::ExporterTasks;
use proxy::DataPlane;
use telemetry::RequestObserver;
use telemetry::metrics::{
    BucketBounds, MetricFamilySnapshot, MetricSelection, MetricsCollector, MetricsObserver,
    MetricsReader, MetricsRegistry, MetricsSettings, PrometheusExposition, SeriesOwner,
    exponential_bounds,
};
use tokio::sync::watch;

use crate::monitored_process::MonitoredProcess;

/// Returns the number of access log lines or spans dropped since startup.
pub(crate) type DropCounter = Box<dyn Fn() -> u64 + Send + Sync>;

/// The metrics registry and all other metric sources.
pub struct MetricsHub {
    configuration: Metrics,
    registry: Arc<MetricsRegistry>,
    data_plane: OnceLock<Weak<DataPlane>>,
    /// Counters of dropped access log lines and spans, if those are enabled.
    drop_counters: Mutex<[Option<DropCounter>; 2]>,
    state: watch::Receiver<Arc<ControlPlaneState>>,
    /// The last snapshot generation whose objects were passed to the registry.
    synced_generation: Mutex<u64>,
    /// The reader for Prometheus.
    prometheus_reader: Option<Arc<MetricsReader>>,
    version: &'static str,
    started_at: SystemTime,
    cluster: Cluster,
    /// On-demand TLS certificates.
    on_demand_certs: Arc<OnDemandCaches>,
    alerts: Arc<alerting::AlertManager>,
    /// The status of managed certificates.
    certificate_statuses: watch::Receiver<Vec<ManagedCertificateStatus>>,
}

impl MetricsHub {
    /// Returns `None` if no metrics backend is enabled.
    pub(crate) fn new(
        configuration: &StaticConfiguration,
        process: &MonitoredProcess,
    ) -> Option<Arc<Self>> {
        let metrics = configuration.metrics.as_ref()?;
        let Metrics { prometheus, datadog, statsd, influxdb2, otlp, .. } = metrics;
        let is_any = prometheus.is_some()
            || datadog.is_some()
            || statsd.is_some()
            || influxdb2.is_some()
            || otlp.is_some();
        is_any.then(|| {
            let registry = MetricsRegistry::new(registry_settings(metrics));
            let prometheus_reader =
                prometheus.as_ref().map(|_| Arc::new(registry.register_reader()));
            Arc::new(Self {
                configuration: metrics.clone(),
                registry,
                prometheus_reader,
                data_plane: OnceLock::new(),
                drop_counters: Mutex::default(),
                state: process.state.clone(),
                synced_generation: Mutex::new(0),
                version: process.version,
                started_at: process.started_at,
                cluster: process.cluster.clone(),
                on_demand_certs: Arc::clone(&process.on_demand_certs),
                alerts: Arc::clone(&process.alerts),
                certificate_statuses: process.certificate_statuses.clone(),
            })
        })
    }

    /// Creates the observer for one worker.
    pub(crate) fn new_observer(&self) -> Box<dyn RequestObserver + Send> {
        let recorder = self.registry.new_recorder();
        Box::new(MetricsObserver::new(recorder, self.configuration.add_internals))
    }

    /// Attaches the data plane, and the counters of dropped access log lines and spans.
    pub(crate) fn attach(
        &self,
        data_plane: &Arc<DataPlane>,
        drop_counters: [Option<DropCounter>; 2],
    ) {
        *self.drop_counters.lock().unwrap_or_else(PoisonError::into_inner) = drop_counters;
        // A process has only one data plane.
        let _ = self.data_plane.set(Arc::downgrade(data_plane));
    }

    /// Returns the function that renders the Prometheus page, if Prometheus is enabled.
    pub fn prometheus_collector(self: &Arc<Self>) -> Option<MetricsCollector> {
        let prometheus = self.configuration.prometheus.clone()?;
        let selection = MetricSelection {
            includes_entry_points: prometheus.add_entry_points_labels,
            includes_routers: prometheus.add_routers_labels,
            includes_services: prometheus.add_services_labels,
            includes_servers: prometheus.add_servers_labels,
            includes_header_labels: true,
        };
        let fine = if prometheus.fine_buckets {
            exponential_bounds(FINE_BUCKETS_PER_DOUBLING)
        } else {
            Vec::new()
        };
        let buckets = [&prometheus.buckets[..], &fine].concat();
        let own_buckets = [&UPSTREAM_LATENCY_BUCKETS[..], &fine].concat();
        let reader = self.prometheus_reader.clone()?;
        let hub = Arc::clone(self);
        Some(Arc::new(move || {
            let (state, mut families) = (hub.current_state(), Vec::new());
            let recorded = hub.registry.select(&reader, &selection);
            gauges::append_families(&mut families, &hub, &state, &selection);
            process::append_families(&mut families, hub.started_at);
            PrometheusExposition::new(Some(recorded), families, &buckets, &own_buckets)
        }))
    }

    /// Starts the push exporters.
    pub(crate) fn start_exporters(self: &Arc<Self>) -> ExporterTasks {
        let mut exporters = ExporterTasks::default();
        exporters.spawn_metrics_exporters(&self.configuration, self.version, |selection| {
            let (hub, reader) = (Arc::clone(self), self.registry.register_reader());
            Arc::new(move || hub.collect(&reader, &selection))
        });
        exporters
    }

    /// Collects the selected metrics for a reader.
    fn collect(
        &self,
        reader: &MetricsReader,
        selection: &MetricSelection,
    ) -> Vec<MetricFamilySnapshot> {
        let state = self.current_state();
        let mut families = self.registry.collect(reader, selection);
        gauges::append_families(&mut families, self, &state, selection);
        families
    }

    /// Returns the control plane's state, once the registry knows its objects.
    fn current_state(&self) -> Arc<ControlPlaneState> {
        let state = Arc::clone(&self.state.borrow());
        self.sync_active_objects(&state);
        state
    }

    /// Passes the current set of objects to the registry, if the snapshot changed.
    fn sync_active_objects(&self, state: &ControlPlaneState) {
        let mut known = self.synced_generation.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut *known, state.generation) == state.generation {
            return;
        }
        let mut live = HashSet::new();
        let entry_points = state
            .static_configuration
            .entry_points
            .keys()
            .chain(state.requested_entry_points.keys());
        live.extend(entry_points.map(|name| SeriesOwner::EntryPoint(name.as_str().into())));
        let routers = state.runtime.routers.keys();
        live.extend(routers.map(|name| SeriesOwner::Router(name.as_str().into())));
        let middlewares = state.runtime.middlewares.keys();
        live.extend(middlewares.map(|name| SeriesOwner::Middleware(name.as_str().into())));
        for (name, info) in &state.runtime.services {
            let name: Arc<str> = name.as_str().into();
            let servers = info.servers().iter();
            live.extend(
                servers
                    .map(|server| SeriesOwner::Server(Arc::clone(&name), Arc::clone(&server.url))),
            );
            live.insert(SeriesOwner::Service(name));
        }
        self.registry.set_live_owners(live);
    }
}

/// Returns the registry settings: the union of what all backends need.
fn registry_settings(metrics: &Metrics) -> MetricsSettings {
    let Metrics { prometheus, datadog, statsd, influxdb2, otlp, .. } = metrics;
    let mut settings = MetricsSettings {
        includes_entry_points: false,
        includes_routers: false,
        includes_services: false,
        includes_servers: false,
        bucket_bounds: Arc::new(BucketBounds::merge([])),
        header_labels: Vec::new(),
        series_max: metrics.series_max,
    };
    let mut bounds: Vec<f64> = Vec::new();
    let mut scopes = |entry_points: bool, routers: bool, services: bool| {
        settings.includes_entry_points |= entry_points;
        settings.includes_routers |= routers;
        settings.includes_services |= services;
    };
    if let Some(it) = prometheus {
        scopes(it.add_entry_points_labels, it.add_routers_labels, it.add_services_labels);
        bounds.extend(&it.buckets);
        bounds.extend(UPSTREAM_LATENCY_BUCKETS);
        if it.fine_buckets || it.native_histograms {
            bounds.extend(exponential_bounds(FINE_BUCKETS_PER_DOUBLING));
        }
    }
    if let Some(it) = otlp {
        scopes(it.add_entry_points_labels, it.add_routers_labels, it.add_services_labels);
        bounds.extend(&it.explicit_boundaries);
    }
    if let Some(it) = datadog {
        scopes(it.add_entry_points_labels, it.add_routers_labels, it.add_services_labels);
    }
    if let Some(it) = statsd {
        scopes(it.add_entry_points_labels, it.add_routers_labels, it.add_services_labels);
    }
    if let Some(it) = influxdb2 {
        scopes(it.add_entry_points_labels, it.add_routers_labels, it.add_services_labels);
    }
    if datadog.is_some() || statsd.is_some() || influxdb2.is_some() {
        // These backends expect raw durations, which fine buckets approximate well enough.
        bounds.extend(exponential_bounds(exporters::BUCKETS_PER_DOUBLING));
    }
    settings.bucket_bounds = Arc::new(BucketBounds::merge([&bounds[..]]));
    if let Some(it) = prometheus {
        settings.includes_servers = it.add_servers_labels;
        settings.header_labels = header_labels::build(it);
    }
    settings
}

/// Buckets for upstream response times, in seconds: OpenTelemetry's, extended down to 1 ms.
const UPSTREAM_LATENCY_BUCKETS: [f64; 16] = [
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0,
];
const FINE_BUCKETS_PER_DOUBLING: u32 = 4;
