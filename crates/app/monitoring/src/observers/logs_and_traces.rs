//! Starts the access log and tracing from the static configuration, and flushes them on shutdown.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use config::static_config::{AccessLog as AccessLogSettings, StaticConfiguration, Tracing};
use exporters::{BatchExporter, ExportQueue, ExporterTasks, TraceExporter};
use tasks::spawn_blocking;
use telemetry::RequestObserver;
use telemetry::access_log::{AccessLog, AccessLogExport, DroppedLines, ExportedAccessLogEntry};
use telemetry::log_file::Rotation;
use tokio::task::JoinSet;

use super::access_log_settings::build_options;
use crate::metrics_collection::DropCounter;
use crate::permission_hint;

/// The running access log and tracing.
#[derive(Default)]
pub(super) struct LogsAndTraces {
    /// The active access log settings.
    access_log_settings: Option<AccessLogSettings>,
    access_log: Option<Arc<AccessLog>>,
    /// The OTLP export of the access log, and its queue.
    access_log_export: Option<(AccessLogExport, ExportQueue<ExportedAccessLogEntry>)>,
    /// The active tracing settings.
    tracing_settings: Option<Tracing>,
    trace_exporter: Option<TraceExporter>,
    /// The OTLP exporters.
    exporters: ExporterTasks,
    /// The task that reports dropped lines.
    drop_reporter: JoinSet<()>,
}

impl LogsAndTraces {
    /// Starts what the static configuration enables. A component that fails to start is logged and
    /// skipped. Must be called within a tokio runtime.
    pub(super) fn start(configuration: &StaticConfiguration, version: &'static str) -> Self {
        let access_log = configuration.access_log.as_ref().and_then(|settings| {
            // Traefik also continues without it.
            let report_error = |error| {
                tracing::error!(
                    "access log disabled: {error}{}",
                    permission_hint::for_error(&error)
                );
            };
            start_access_log(settings).map_err(report_error).ok().flatten()
        });
        Self::new(configuration, version, access_log)
    }

    /// Applies a new configuration and returns the previous instance. Returns `None` if nothing
    /// changed, or if the new access log fails to start, which is logged.
    pub(super) fn reconfigure(
        &mut self,
        configuration: &StaticConfiguration,
        version: &'static str,
    ) -> Option<Self> {
        let has_same_log = self.access_log_settings == configuration.access_log;
        if has_same_log && self.tracing_settings == configuration.tracing {
            return None;
        }
        match configuration.access_log.as_ref().map(start_access_log).transpose() {
            Ok(access_log) => {
                let new = Self::new(configuration, version, access_log.flatten());
                Some(std::mem::replace(self, new))
            }
            Err(error) => {
                let hint = permission_hint::for_error(&error);
                tracing::error!(
                    "failed to apply the access log settings; keeping the previous ones: \
                     {error}{hint}"
                );
                None
            }
        }
    }

    fn new(
        configuration: &StaticConfiguration,
        version: &'static str,
        access_log: Option<Arc<AccessLog>>,
    ) -> Self {
        let mut drop_reporter = JoinSet::new();
        if let Some(log) = access_log.clone() {
            drop_reporter.spawn(tasks::boxed(run_drop_reporter(log)));
        }
        let mut exporters = ExporterTasks::default();
        let access_log_export = configuration
            .access_log
            .as_ref()
            .and_then(|log| start_access_log_export(log, version, &mut exporters));
        let trace_exporter = configuration
            .tracing
            .as_ref()
            .and_then(|it| start_tracing(it, version, &mut exporters));
        let is_any = access_log.is_some() || access_log_export.is_some();
        Self {
            access_log_settings: configuration.access_log.clone().filter(|_| is_any),
            access_log,
            access_log_export,
            tracing_settings: configuration.tracing.clone().filter(|_| trace_exporter.is_some()),
            trace_exporter,
            exporters,
            drop_reporter,
        }
    }

    /// Creates the observers for one worker.
    pub(super) fn worker_observers(&self) -> Vec<Box<dyn RequestObserver + Send>> {
        let access_log = self.access_log.iter().map(|log| log.observer());
        let collected = self.access_log_export.iter().map(|(entries, _)| entries.observer());
        access_log
            .chain(collected)
            .chain(self.trace_exporter.iter().map(TraceExporter::observer))
            .collect()
    }

    /// Reopens rotated files.
    pub(super) fn reopen(&self) {
        if let Some(log) = &self.access_log {
            log.reopen();
        }
    }

    /// Returns the counter of dropped lines, if the access log is enabled.
    pub(super) fn dropped_lines_counter(&self) -> Option<DropCounter> {
        let (log, collected) = (self.access_log.clone(), self.access_log_export.clone());
        (log.is_some() || collected.is_some()).then(|| -> DropCounter {
            Box::new(move || {
                let written = log.as_ref().map_or(0, |log| log.dropped_lines().count);
                written + collected.as_ref().map_or(0, |(_, queue)| queue.dropped_count())
            })
        })
    }

    /// Returns the counter of dropped spans, if tracing is enabled.
    pub(super) fn dropped_spans_counter(&self) -> Option<DropCounter> {
        let traces = self.trace_exporter.clone()?;
        Some(Box::new(move || traces.dropped_count()))
    }

    /// Waits until everything is sent and written.
    pub(super) async fn shutdown(self) {
        let Self { access_log, exporters, mut drop_reporter, .. } = self;
        drop_reporter.abort_all();
        exporters.stop().await;
        let Some(log) = access_log else { return };
        let written = spawn_blocking(move || {
            log.flush(FLUSH_TIMEOUT);
            report_dropped_lines(&log.dropped_lines(), &mut DroppedLines::default());
        });
        let _ = written.await;
    }
}

/// Starts tracing.
fn start_tracing(
    settings: &Tracing,
    version: &'static str,
    exporters: &mut ExporterTasks,
) -> Option<TraceExporter> {
    let propagators = env::var("OTEL_PROPAGATORS").unwrap_or_default();
    match TraceExporter::new(settings, &propagators, version) {
        Ok((traces, sending)) => {
            exporters.spawn_batch_exporter(sending);
            Some(traces)
        }
        Err(error) => {
            tracing::error!(%error, "failed to set up tracing; requests are not traced");
            None
        }
    }
}

/// Starts the OTLP export of the access log, if configured.
fn start_access_log_export(
    settings: &AccessLogSettings,
    version: &'static str,
    exporters: &mut ExporterTasks,
) -> Option<(AccessLogExport, ExportQueue<ExportedAccessLogEntry>)> {
    let otlp = settings.otlp.as_ref()?;
    match BatchExporter::for_logs("access log records", otlp, version) {
        Ok((queue, sending)) => {
            exporters.spawn_batch_exporter(sending);
            let taking = queue.clone();
            let entries = AccessLogExport::new(build_options(settings), move |entries| {
                taking.enqueue(entries)
            });
            Some((entries, queue))
        }
        Err(error) => {
            tracing::error!(%error, "failed to set up OpenTelemetry export of the access log");
            None
        }
    }
}

/// Starts the access log. Returns `None` if it goes to a collector only.
fn start_access_log(settings: &AccessLogSettings) -> io::Result<Option<Arc<AccessLog>>> {
    if settings.otlp.is_some() && !settings.dual_output {
        return Ok(None);
    }
    let path = Some(&settings.file_path).filter(|path| !path.is_empty());
    let rotation =
        Rotation::new(settings.max_size, settings.max_age, settings.max_backups, settings.compress);
    let log = AccessLog::start(path.map(PathBuf::from), rotation, build_options(settings))?;
    tracing::info!("writing the access log to {}", path.map_or("standard output", String::as_str));
    Ok(Some(Arc::new(log)))
}

/// Reports dropped lines periodically.
async fn run_drop_reporter(log: Arc<AccessLog>) {
    let mut reported = DroppedLines::default();
    loop {
        tokio::time::sleep(DROP_REPORT_INTERVAL).await;
        report_dropped_lines(&log.dropped_lines(), &mut reported);
    }
}

/// Logs the lines dropped since the last report.
fn report_dropped_lines(dropped: &DroppedLines, reported: &mut DroppedLines) {
    if dropped == reported {
        return;
    }
    let lines = dropped.count - reported.count;
    let reason = dropped.last_error.as_deref().unwrap_or("the disk is too slow");
    tracing::error!(lines, total = dropped.count, "dropped access log lines: {reason}");
    reported.clone_from(dropped);
}

/// The interval between reports of dropped lines.
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// How long shutdown waits for the access log to flush.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
