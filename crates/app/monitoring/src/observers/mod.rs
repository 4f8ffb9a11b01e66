//! Request observers, as enabled by the static configuration: access log, tracing, metrics, live
//! traffic and recent requests.

mod access_log_settings;
mod logs_and_traces;

use std::sync::Arc;

use config::static_config::StaticConfiguration;
use exporters::ExporterTasks;
use proxy::DataPlane;
use request_log::RequestLog;
use telemetry::RequestObserver;
use telemetry::traffic::TrafficStats;

use self::logs_and_traces::LogsAndTraces;
use crate::metrics_collection::MetricsHub;
use crate::monitored_process::MonitoredProcess;

/// The request observers, kept across reloads.
pub struct RequestObservers {
    configuration: Arc<StaticConfiguration>,
    logs_and_traces: LogsAndTraces,
    /// Set if metrics are enabled.
    metrics_hub: Option<Arc<MetricsHub>>,
    exporters: Option<ExporterTasks>,
    /// Live traffic for the API.
    traffic: Option<Arc<TrafficStats>>,
    request_log: Option<Arc<RequestLog>>,
}

impl RequestObservers {
    /// Creates the observers before the data plane starts.
    pub fn new(configuration: &Arc<StaticConfiguration>, process: &MonitoredProcess) -> Self {
        Self {
            logs_and_traces: LogsAndTraces::start(configuration, process.version),
            metrics_hub: MetricsHub::new(configuration, process),
            exporters: None,
            traffic: configuration.records_traffic().then(|| Arc::clone(&process.traffic)),
            request_log: process.request_log.clone(),
            configuration: Arc::clone(configuration),
        }
    }

    /// Creates the observers for one worker.
    pub fn for_worker(&self) -> Vec<Box<dyn RequestObserver + Send>> {
        let mut all = self.logs_and_traces.worker_observers();
        all.extend(self.metrics_hub.iter().map(|metering| metering.new_observer()));
        all.extend(self.traffic.iter().map(|traffic| -> Box<dyn RequestObserver + Send> {
            Box::new(traffic.observer(false))
        }));
        if let Some(log) = &self.request_log {
            all.push(Box::new(log.new_recorder()));
        }
        all
    }

    /// Attaches the data plane and starts the metrics exporters.
    pub fn attach(&mut self, data_plane: &Arc<DataPlane>) {
        if let Some(metering) = &self.metrics_hub {
            let lost = [
                self.logs_and_traces.dropped_lines_counter(),
                self.logs_and_traces.dropped_spans_counter(),
            ];
            metering.attach(data_plane, lost);
            if self.exporters.is_none() {
                self.exporters = Some(metering.start_exporters());
            }
        }
    }

    /// Returns the metrics, if enabled.
    pub fn metrics_hub(&self) -> Option<&Arc<MetricsHub>> {
        self.metrics_hub.as_ref()
    }

    /// Applies a new configuration. Unchanged observers keep running, with their counters.
    pub async fn reconfigure(
        &mut self,
        configuration: &Arc<StaticConfiguration>,
        process: &MonitoredProcess,
        data_plane: &Arc<DataPlane>,
    ) {
        let before = std::mem::replace(&mut self.configuration, Arc::clone(configuration));
        let has_other_metrics = before.metrics != configuration.metrics;
        let has_same_api = before.records_traffic() == configuration.records_traffic()
            && self.request_log.is_some() == process.request_log.is_some();
        let old_log = self.logs_and_traces.reconfigure(configuration, process.version);
        if old_log.is_none() && !has_other_metrics && has_same_api {
            return;
        }
        let mut old_exporters = None;
        if has_other_metrics {
            self.metrics_hub = MetricsHub::new(configuration, process);
            old_exporters = self.exporters.take();
        }
        self.traffic = configuration.records_traffic().then(|| Arc::clone(&process.traffic));
        self.request_log.clone_from(&process.request_log);
        data_plane.set_observers(|_| self.for_worker()).await;
        self.attach(data_plane);
        // These receive no more data, and can flush in the background.
        if let Some(exporters) = old_exporters {
            tasks::spawn(exporters.stop());
        }
        if let Some(log) = old_log {
            tasks::spawn(log.shutdown());
        }
    }

    /// Reopens rotated files.
    pub fn reopen_files(&self) {
        self.logs_and_traces.reopen();
    }

    /// Flushes and stops all observers.
    pub async fn shutdown(&mut self) {
        if let Some(exporters) = self.exporters.take() {
            exporters.stop().await;
        }
        std::mem::take(&mut self.logs_and_traces).shutdown().await;
    }
}
