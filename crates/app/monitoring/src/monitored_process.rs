//! The process-wide state that observers write and metrics read.

use std::sync::Arc;
use std::time::SystemTime;

use acme::OnDemandCaches;
use alerting::AlertManager;
use cluster::Cluster;
use control::{ControlPlaneState, ManagedCertificateStatus};
use request_log::RequestLog;
use telemetry::traffic::TrafficStats;
use tokio::sync::watch;

/// The process-wide state that observers write and metrics read.
pub struct MonitoredProcess {
    pub version: &'static str,
    pub started_at: SystemTime,
    pub state: watch::Receiver<Arc<ControlPlaneState>>,
    pub cluster: Cluster,
    pub alerts: Arc<AlertManager>,
    pub on_demand_certs: Arc<OnDemandCaches>,
    pub certificate_statuses: watch::Receiver<Vec<ManagedCertificateStatus>>,
    pub traffic: Arc<TrafficStats>,
    /// Set while requests are recorded.
    pub request_log: Option<Arc<RequestLog>>,
}
