//! The data node's client. It stays with one control node while that node is alive and has
//! an acceptable configuration.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clients::{OutboundHttpClient, Url};
use config::wire_format::WireFormatVersion;
use http::Request;
use tokio::sync::watch;
use tokio_rustls::rustls::ClientConfig;

use crate::config_status::{ConfigStatus, RevisionStatus};
use crate::data_node_overrides::OverrideCopy;
use crate::data_node_server::{
    CERTIFICATES_PATH, ControlNodeReply, DATA_ROLE, DataNodeReport, LIVENESS_TIMEOUT, REPORT_PATH,
};
use crate::data_node_sync::run_downloads;
use crate::heartbeats::{TIMEOUT, TRANSFER_TIMEOUT, build_client};
use crate::membership::{NodeInfo, NodeStatus};
use crate::rate_limit_sync::BATCH_MAX;
use crate::rate_limit_usage::RateLimitUsageReport;
use crate::revisions::follower::Follower;
use crate::{Cluster, drain_key};

/// A data node's view of the control nodes.
pub(crate) struct DataNodeClient {
    pub(crate) follower: Arc<Follower>,
    /// The client for downloads from the current control node.
    client: watch::Sender<Option<Arc<OutboundHttpClient>>>,
    /// Set once this node has a control node's configuration, or knows that its own is newer.
    pub(crate) is_synced: watch::Sender<bool>,
    pub(crate) overrides: OverrideCopy,
    /// Updated by each reply. See [`ControlNodeReply::store_digest`].
    pub(crate) store_digest: watch::Sender<Option<u64>>,
    state: Mutex<ClientState>,
}

#[derive(Default)]
struct ClientState {
    /// The active configuration version.
    active_version: String,
    /// The result of activating it.
    status: Option<ConfigStatus>,
    /// Why this node does not accept the configuration that it was last offered.
    refusal: Option<String>,
    /// When a control node last confirmed the active version.
    confirmed_at: Option<Instant>,
    /// When a control node last responded.
    last_reply_at: Option<Instant>,
    nodes: Arc<[NodeInfo]>,
    nodes_version: Option<String>,
}

impl DataNodeClient {
    pub(crate) fn new(follower: Arc<Follower>, overrides: OverrideCopy) -> Self {
        let (client, is_synced, store_digest, state) = Default::default();
        Self { follower, client, is_synced, overrides, store_digest, state }
    }

    /// Waits until this node no longer follows the control node of `client`.
    pub(crate) async fn wait_for_other_client(&self, client: &Arc<OutboundHttpClient>) {
        let mut changes = self.client.subscribe();
        let _ = changes.wait_for(|it| !it.as_ref().is_some_and(|it| Arc::ptr_eq(it, client))).await;
    }

    /// Returns the client for the current control node, once one is chosen.
    pub(crate) async fn current_client(&self) -> Arc<OutboundHttpClient> {
        let mut changes = self.client.subscribe();
        loop {
            if let Some(client) = changes.borrow_and_update().clone() {
                return client;
            }
            let _ = changes.changed().await;
        }
    }

    /// Records that this node has a control node's configuration, or why it keeps its own.
    pub(crate) fn record_sync(&self, refusal: Option<String>) {
        let before = std::mem::replace(&mut self.lock_state().refusal, refusal.clone());
        if let (None, Some(reason)) = (before, refusal) {
            tracing::warn!(
                "a control node has an older configuration: {reason}; this node keeps its own"
            );
        }
        self.is_synced.send_replace(true);
    }

    /// Returns `true` unless the followed control node sees all others.
    pub(crate) fn may_miss_changes(&self, address_count: usize) -> bool {
        let state = self.lock_state();
        let controls = || state.nodes.iter().filter(|it| it.role != DATA_ROLE);
        let live_count = controls().filter(|it| it.status != NodeStatus::Down).count();
        address_count > 1 && live_count < address_count.max(controls().count())
    }

    fn lock_state(&self) -> MutexGuard<'_, ClientState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_active(&self, version: String, status: ConfigStatus) {
        let mut state = self.lock_state();
        (state.active_version, state.status) = (version, Some(status.bounded()));
    }

    pub(crate) fn status(&self) -> ConfigStatus {
        let (disk_error, state) = (self.follower.disk_error(), self.lock_state());
        let mut status = state.status.clone().unwrap_or_default();
        status.rejections.splice(..0, state.refusal.clone().into_iter().chain(disk_error));
        status.revision_status = Some(match state.status {
            _ if !status.rejections.is_empty() => RevisionStatus::Rejected,
            Some(_) => RevisionStatus::Acknowledged,
            None => RevisionStatus::Pending,
        });
        status
    }

    /// Fetches an on-demand certificate, which may have to be ordered first.
    pub(crate) async fn fetch_certificate(&self, path: &str) -> Option<Bytes> {
        let client = self.current_client().await;
        let answer = client.get(&format!("{CERTIFICATES_PATH}{path}")).await.ok()?;
        answer.status.is_success().then_some(answer.body)
    }

    pub(crate) fn configuration_age(&self) -> Option<Duration> {
        self.lock_state().confirmed_at.map(|confirmed| confirmed.elapsed())
    }

    /// Returns the node list from the last reply. While no control node responds, the other nodes
    /// are shown as down.
    pub(crate) fn nodes(&self, local_node: NodeInfo) -> Vec<NodeInfo> {
        let state = self.lock_state();
        let is_lost = state.last_reply_at.is_none_or(|heard| heard.elapsed() > LIVENESS_TIMEOUT);
        let own_name = local_node.name.clone();
        let others = state.nodes.iter().filter(|node| node.name != own_name).cloned();
        let shown = |node: NodeInfo| match is_lost {
            true => NodeInfo { status: NodeStatus::Down, leader: false, ..node },
            false => node,
        };
        others.map(shown).chain([local_node]).collect()
    }
}

/// Follows the control nodes for the life of the process.
pub(crate) async fn run(cluster: Cluster, tls: Arc<ClientConfig>) {
    let mut counts = cluster.rate_limit_sync.subscribe();
    let (mut is_alone, mut has_moved) = (false, false);
    // Control nodes that have failed since one last responded.
    let mut failures = 0_usize;
    let seeds = &cluster.membership.seeds;
    for address in seeds.cycle() {
        let addresses = seeds.addresses();
        let Ok(url) = format!("https://{address}").parse::<Url>() else {
            tracing::error!("invalid node address {address:?}");
            // A reload may correct it.
            tokio::time::sleep(FAILOVER_TIMEOUT).await;
            continue;
        };
        let [quick, patient] =
            [TIMEOUT, TRANSFER_TIMEOUT].map(|timeout| Arc::new(build_client(&url, &tls, timeout)));
        cluster.data_node_client.client.send_replace(Some(Arc::clone(&patient)));
        let (offered, overrides) = (watch::Sender::default(), watch::Sender::default());
        let reports = async {
            let (mut passed, mut useful) = (Vec::new(), Instant::now());
            loop {
                let reply = send_report(&cluster, &quick, std::mem::take(&mut passed)).await?;
                failures = 0;
                overrides.send_replace(reply.overrides_version);
                if std::mem::take(&mut is_alone) {
                    tracing::info!("connected to control node {address}");
                }
                if std::mem::take(&mut has_moved) {
                    // Counts in flight were lost.
                    cluster.rate_limit_sync.resend_state();
                }
                let pause =
                    if reply.has_queued_usage_reports { Duration::ZERO } else { REPORT_INTERVAL };
                if handle_announcement(&cluster.data_node_client, reply.head, &offered) {
                    useful = Instant::now();
                }
                if useful.elapsed() > FAILOVER_TIMEOUT && seeds.addresses().len() > 1 {
                    return Ok(());
                }
                tokio::select! {
                    received = counts.next() => passed = received,
                    () = tokio::time::sleep(pause) => {}
                }
            }
        };
        let ended: Result<(), clients::HttpRequestError> = tokio::select! {
            ended = reports => ended,
            () = seeds.wait_for_removal(&address) => Ok(()),
            error = run_downloads(&cluster.data_node_client, &patient, offered.subscribe()) => Err(error),
            error = cluster.data_node_client.overrides.run_downloads(&patient, overrides.subscribe()) => Err(error),
        };
        has_moved = true;
        let Err(error) = ended else { continue };
        counts.clear();
        tracing::debug!(%error, "control node {address} is unreachable");
        failures += 1;
        if failures.is_multiple_of(addresses.len()) {
            if !std::mem::replace(&mut is_alone, true) {
                let list = addresses.join(", ");
                tracing::warn!(
                    "no control node is reachable ({list}); serving the last received configuration"
                );
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }
}

/// Starts the download of an announced head. Returns `false` if the control node has none, or if
/// this node has refused it.
fn handle_announcement(
    data_node: &DataNodeClient,
    head: String,
    downloads: &watch::Sender<String>,
) -> bool {
    let mut state = data_node.lock_state();
    // A control node that is not ready yet does not make this configuration stale.
    if head.is_empty() || head == state.active_version {
        state.confirmed_at = Some(Instant::now());
    }
    if head.is_empty() {
        return false;
    }
    downloads.send_replace(head);
    state.refusal.is_none()
}

/// Reports a changed drain at once. If that fails, the next report has it.
pub(crate) async fn report_now(cluster: &Cluster) {
    let report = async {
        send_report(cluster, &*cluster.data_node_client.current_client().await, vec![]).await
    };
    let _ = tokio::time::timeout(TIMEOUT, report).await;
}

/// The result of a report.
struct ReportOutcome {
    /// See [`ControlNodeReply::head`].
    head: String,
    /// The version of the control node's server overrides.
    overrides_version: u64,
    /// Whether the control node has more counts queued.
    has_queued_usage_reports: bool,
}

async fn send_report(
    cluster: &Cluster,
    client: &OutboundHttpClient,
    counts: Vec<RateLimitUsageReport>,
) -> Result<ReportOutcome, clients::HttpRequestError> {
    let (hello, data_node) = (cluster.membership.local_hello(), &cluster.data_node_client);
    let key = drain_key(&hello.name);
    let configuration = data_node.lock_state().active_version.clone();
    let drain = cluster.replicated_store.get(&key);
    let nodes_version = data_node.lock_state().nodes_version.clone();
    let report = DataNodeReport {
        hello,
        configuration,
        counts,
        drain,
        format: WireFormatVersion::CURRENT.0,
        follows_revisions: true,
        status: data_node.status(),
        nodes_version,
    };
    let body = serde_json::to_vec(&report).unwrap_or_default();
    let reply = client.send(Request::post(REPORT_PATH).body(body)?).await?.error_for_status()?;
    let ControlNodeReply {
        overrides: overrides_version,
        counts,
        drain,
        head,
        nodes,
        nodes_version,
        store_digest,
    } = reply.json()?;
    data_node.store_digest.send_replace(store_digest);
    cluster.rate_limit_sync.apply_peer_usage(&counts, "");
    cluster.replicated_store.merge(drain.filter(|record| record.key == key));
    let mut state = data_node.lock_state();
    state.last_reply_at = Some(Instant::now());
    if let Some(nodes) = nodes {
        (state.nodes, state.nodes_version) = (nodes, nodes_version);
    }
    Ok(ReportOutcome {
        head,
        overrides_version,
        has_queued_usage_reports: counts.len() >= BATCH_MAX,
    })
}

/// The node fails over after this long without an acceptable configuration.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(4);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
