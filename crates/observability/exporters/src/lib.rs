//! Telemetry exporters: metrics to StatsD, Datadog, InfluxDB 2 and OpenTelemetry, and spans and log
//! records to OpenTelemetry.
//!
//! Spans and log records wait in a bounded queue for their collector (`batch_queue.rs`). For
//! metrics, each exporter takes a snapshot at its push interval and encodes it in its own format.
//! It reads only the selected metrics and never blocks anything else: an unresponsive receiver
//! misses an interval, which is logged once. This crate sees metrics only as
//! [`MetricFamilySnapshot`] values.
//!
//! Start at `Sink` in this file, which lists the metrics exporters.
//!
//! - Formats: `statsd.rs`, `influxdb2.rs`, `otlp/`
//! - Spans: `traces.rs`

mod batch_queue;
mod deltas;
mod error;
mod influxdb2;
mod line_protocol_transport;
mod metric_names;
mod otlp;
mod statsd;
mod traces;

use std::sync::Arc;
use std::time::Duration;

use config::static_config::Metrics;
use tasks::spawn_blocking;
use telemetry::metrics::{MetricFamilySnapshot, MetricSelection};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use self::batch_queue::{BatchExporter, EXPORT_LOG_TARGET, ExportQueue};
pub use self::error::Error;
use self::influxdb2::InfluxDb2Exporter;
pub use self::otlp::LogLine;
use self::otlp::OtlpMetricsExporter;
pub use self::otlp::OtlpRecord;
use self::statsd::StatsdExporter;
pub use self::traces::TraceExporter;

/// Takes a snapshot of all metrics for one exporter. May be slow, so it runs on a blocking thread.
pub type MetricsSnapshotFn = Arc<dyn Fn() -> Vec<MetricFamilySnapshot> + Send + Sync>;

/// Histogram buckets per doubling that durations need for StatsD, Datadog or InfluxDB. These
/// systems expect raw durations and receive bucket midpoints.
pub const BUCKETS_PER_DOUBLING: u32 = 8;

/// The running exporter tasks.
pub struct ExporterTasks {
    stop_sender: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Default for ExporterTasks {
    fn default() -> Self {
        Self { stop_sender: watch::channel(false).0, tasks: JoinSet::new() }
    }
}

impl ExporterTasks {
    /// Spawns a record exporter on the current runtime.
    pub fn spawn_batch_exporter<T: OtlpRecord>(&mut self, exporter: BatchExporter<T>) {
        self.tasks.spawn(tasks::boxed(exporter.run(self.stop_sender.subscribe())));
    }

    /// Spawns the configured metrics exporters on the current runtime. `make_snapshot_fn` creates
    /// the snapshot function of each one. An exporter that fails to start is logged and skipped.
    /// `version` is Ferrovia's version.
    pub fn spawn_metrics_exporters(
        &mut self,
        metrics: &Metrics,
        version: &str,
        mut make_snapshot_fn: impl FnMut(MetricSelection) -> MetricsSnapshotFn,
    ) {
        let Self { stop_sender, tasks } = self;
        let mut start = |sink: Sink, selection: MetricSelection, interval: config::Duration| {
            let interval = interval.as_std().max(PUSH_INTERVAL_MIN);
            tasks.spawn(tasks::boxed(run_push_loop(
                sink,
                make_snapshot_fn(selection),
                interval,
                stop_sender.subscribe(),
            )));
        };
        if let Some(it) = &metrics.datadog {
            let sink = Sink::StatsD(StatsdExporter::for_datadog(it));
            let scopes =
                [it.add_entry_points_labels, it.add_routers_labels, it.add_services_labels];
            start(sink, metric_selection(scopes), it.push_interval);
        }
        if let Some(it) = &metrics.statsd {
            let sink = Sink::StatsD(StatsdExporter::for_statsd(it));
            let scopes =
                [it.add_entry_points_labels, it.add_routers_labels, it.add_services_labels];
            start(sink, metric_selection(scopes), it.push_interval);
        }
        if let Some(it) = &metrics.influxdb2 {
            let scopes =
                [it.add_entry_points_labels, it.add_routers_labels, it.add_services_labels];
            match InfluxDb2Exporter::new(it) {
                Ok(sink) => {
                    start(Sink::InfluxDb2(sink), metric_selection(scopes), it.push_interval)
                }
                Err(error) => {
                    tracing::error!(%error, "failed to start the InfluxDB metrics exporter")
                }
            }
        }
        if let Some(it) = &metrics.otlp {
            let scopes =
                [it.add_entry_points_labels, it.add_routers_labels, it.add_services_labels];
            match OtlpMetricsExporter::new(it, version) {
                Ok(sink) => start(Sink::Otlp(sink), metric_selection(scopes), it.push_interval),
                Err(error) => {
                    tracing::error!(%error, "failed to start the OpenTelemetry metrics exporter")
                }
            }
        }
    }

    /// Flushes pending data and stops the exporters. Waits a few seconds at most.
    pub async fn stop(mut self) {
        let _ = self.stop_sender.send(true);
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(FINAL_PUSH_TIMEOUT, ended).await;
    }
}

/// A metrics backend.
enum Sink {
    StatsD(StatsdExporter),
    InfluxDb2(InfluxDb2Exporter),
    Otlp(OtlpMetricsExporter),
}

impl Sink {
    fn name(&self) -> &'static str {
        match self {
            Self::StatsD(statsd) => statsd.name(),
            Self::InfluxDb2(_) => "InfluxDB",
            Self::Otlp(_) => "OpenTelemetry",
        }
    }

    async fn push(&mut self, families: Vec<MetricFamilySnapshot>) -> Result<(), Error> {
        match self {
            Self::StatsD(statsd) => statsd.push(families).await,
            Self::InfluxDb2(influxdb2) => influxdb2.push(families).await,
            Self::Otlp(otlp) => otlp.push(families).await,
        }
    }
}

/// Pushes at every interval, and once more on shutdown.
async fn run_push_loop(
    mut sink: Sink,
    take_snapshot: MetricsSnapshotFn,
    interval: Duration,
    mut stopped: watch::Receiver<bool>,
) {
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + interval, interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut is_failing = false;
    loop {
        let is_over = tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => true,
            _ = ticks.tick() => false,
        };
        let take_snapshot = Arc::clone(&take_snapshot);
        let Ok(families) = spawn_blocking(move || take_snapshot()).await else { return };
        let pushed = tokio::time::timeout(PUSH_TIMEOUT, sink.push(families)).await;
        let name = sink.name();
        match pushed.unwrap_or(Err(Error::TooSlow)) {
            Ok(()) if is_failing => {
                is_failing = false;
                tracing::info!("metrics export to {name} recovered");
            }
            Ok(()) => {}
            Err(error) if is_failing => {
                tracing::debug!(%error, "metrics export to {name} is still failing")
            }
            Err(error) => {
                is_failing = true;
                tracing::warn!(%error, "failed to export metrics to {name}");
            }
        }
        if is_over {
            return;
        }
    }
}

fn metric_selection(
    [includes_entry_points, includes_routers, includes_services]: [bool; 3],
) -> MetricSelection {
    MetricSelection {
        includes_entry_points,
        includes_routers,
        includes_services,
        includes_servers: false,
        includes_header_labels: false,
    }
}

const PUSH_INTERVAL_MIN: Duration = Duration::from_millis(100);
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);
const FINAL_PUSH_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
