//! The control node's side of the data node protocol: serves configuration and tracks data node
//! status.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Method, StatusCode};
use replication::{Record, Scope};
use serde::{Deserialize, Serialize};

use crate::config_status::ConfigStatus;
use crate::membership::{NodeHello, NodeInfo, NodeStatus};
use crate::peer_message::RelayedReport;
use crate::rate_limit_usage::RateLimitUsageReport;
use crate::revisions::{head, transfer};
use crate::{Cluster, content_version, data_node_overrides, drain_key, peer_transport};

/// The periodic status report of a data node.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DataNodeReport {
    pub(crate) hello: NodeHello,
    /// The configuration version that the node serves.
    pub(crate) configuration: String,
    #[serde(default)]
    pub(crate) counts: Vec<RateLimitUsageReport>,
    /// The node's drain record.
    #[serde(default)]
    pub(crate) drain: Option<Record>,
    /// The latest format that the node reads.
    #[serde(default)]
    pub(crate) format: u32,
    /// Control nodes reject a report unless it is `true`: they serve only revisions.
    pub(crate) follows_revisions: bool,
    #[serde(default)]
    pub(crate) status: ConfigStatus,
    /// The hash of the list of nodes that the node has.
    #[serde(default)]
    pub(crate) nodes_version: Option<String>,
}

/// A control node's reply to a report.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ControlNodeReply {
    /// The name of the revision to serve, or empty.
    pub(crate) head: String,
    /// The version of the server overrides.
    #[serde(default)]
    pub(crate) overrides: u64,
    #[serde(default)]
    pub(crate) counts: Vec<RateLimitUsageReport>,
    #[serde(default)]
    pub(crate) drain: Option<Record>,
    /// Omitted if the data node has this list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) nodes: Option<Arc<[NodeInfo]>>,
    #[serde(default)]
    pub(crate) nodes_version: Option<String>,
    /// The digest of the records that data nodes replicate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) store_digest: Option<u64>,
}

/// The list of nodes for data nodes. Building it for each report would take quadratic time.
#[derive(Clone)]
struct NodeList {
    nodes: Arc<[NodeInfo]>,
    version: String,
    built_at: Instant,
}

#[derive(Default)]
pub(crate) struct DataNodeRegistry {
    /// Whether a new process has taken over in a binary upgrade.
    is_retired: AtomicBool,
    node_list: Mutex<Option<NodeList>>,
    nodes: Mutex<BTreeMap<String, DataNodeState>>,
}

struct DataNodeState {
    node: NodeInfo,
    last_report_at: Instant,
    /// The ID of the data node's process, if it reports to this node.
    process_id: Option<u64>,
    /// The configuration version that the node serves.
    active_version: String,
    /// When it last served the current configuration.
    last_in_sync_at: Instant,
    has_problems: bool,
}

impl DataNodeRegistry {
    pub(crate) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    fn lock_nodes(&self) -> MutexGuard<'_, BTreeMap<String, DataNodeState>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_report(&self, report: &DataNodeReport, is_served: bool) {
        let DataNodeReport { hello, configuration, .. } = report;
        let now = Instant::now();
        let mut known = self.lock_nodes();
        let before = known.get(&hello.name);
        let is_other = before.is_none_or(|before| before.active_version != *configuration);
        // Under constant change, a node is always one revision behind.
        let is_current = is_served || is_other;
        let node = NodeInfo {
            name: hello.name.clone(),
            status: hello.status,
            role: DATA_ROLE.to_owned(),
            leader: false,
            address: String::new(),
            version: hello.version.clone(),
            configuration_age: None,
            drift: None,
            is_last_ready: false,
            config: report.status.clone().bounded(),
        };
        let entry = DataNodeState {
            node,
            last_report_at: now,
            process_id: Some(hello.id),
            active_version: configuration.to_owned(),
            last_in_sync_at: before
                .filter(|_| !is_current)
                .map_or(now, |before| before.last_in_sync_at),
            has_problems: hello.has_problems,
        };
        known.insert(hello.name.clone(), entry);
    }

    /// Returns the data nodes that report to this node, for relaying to other control nodes.
    pub(crate) fn reports_to_relay(&self) -> Vec<RelayedReport> {
        let ours = self.lock_nodes();
        let ours = ours.values().filter(|known| known.process_id.is_some());
        let heard = ours.map(|known| RelayedReport {
            node: known.node_info(),
            milliseconds_ago: known
                .last_report_at
                .elapsed()
                .as_millis()
                .try_into()
                .unwrap_or(u64::MAX),
            has_problems: known.has_problems,
        });
        heard.collect()
    }

    /// Merges the reports that another control node relayed.
    pub(crate) fn merge_reports(&self, reports: Vec<RelayedReport>) {
        let mut known = self.lock_nodes();
        for RelayedReport { node, milliseconds_ago, has_problems } in reports {
            let ago = Duration::from_millis(milliseconds_ago);
            let Some(last_report_at) = Instant::now().checked_sub(ago).filter(|_| ago < NODE_TTL)
            else {
                continue;
            };
            if known.get(&node.name).is_none_or(|before| before.last_report_at < last_report_at) {
                let age = Duration::from_secs(node.configuration_age.unwrap_or_default());
                let last_in_sync_at = Instant::now().checked_sub(age).unwrap_or(last_report_at);
                let entry = DataNodeState {
                    node,
                    last_report_at,
                    process_id: None,
                    active_version: String::new(),
                    last_in_sync_at,
                    has_problems,
                };
                known.insert(entry.node.name.clone(), entry);
            }
        }
    }

    /// Drops the reports of silent nodes that have expired or are no longer members.
    pub(crate) fn prune(&self, is_former_member: impl Fn(&str) -> bool) {
        self.lock_nodes().retain(|name, known| {
            let silence = known.last_report_at.elapsed();
            silence < LIVENESS_TIMEOUT || silence < NODE_TTL && !is_former_member(name)
        });
    }

    /// Returns `true` if a data node reports to this node and has missed no reply.
    fn is_follower(&self, hello: &NodeHello) -> bool {
        let known = self.lock_nodes();
        let known = known.get(&hello.name).filter(|known| known.process_id == Some(hello.id));
        known.is_some_and(|known| known.last_report_at.elapsed() < LIVENESS_TIMEOUT)
    }

    pub(crate) fn has_nodes(&self) -> bool {
        !self.lock_nodes().is_empty()
    }

    pub(crate) fn has_node_with_problems(&self) -> bool {
        self.lock_nodes()
            .values()
            .any(|it| it.has_problems && it.last_report_at.elapsed() < LIVENESS_TIMEOUT)
    }

    pub(crate) fn list(&self) -> Vec<NodeInfo> {
        self.lock_nodes().values().map(DataNodeState::node_info).collect()
    }
}

impl DataNodeState {
    fn node_info(&self) -> NodeInfo {
        let is_alive = self.last_report_at.elapsed() < LIVENESS_TIMEOUT;
        NodeInfo {
            status: if is_alive { self.node.status } else { NodeStatus::Down },
            configuration_age: Some(self.last_in_sync_at.elapsed().as_secs()),
            ..self.node.clone()
        }
    }
}

/// Handles requests from data nodes. They can fetch their configuration, and write only their own
/// drain and the records that requests create.
pub(crate) async fn handle_request(
    cluster: &Cluster,
    method: &Method,
    path: &str,
    body: Bytes,
) -> (StatusCode, Bytes) {
    // The data node reconnects and reaches the new process of the binary upgrade.
    if cluster.data_nodes.is_retired() {
        return (StatusCode::SERVICE_UNAVAILABLE, Bytes::new());
    }
    match (method, path) {
        (&Method::POST, REPORT_PATH) => match serde_json::from_slice::<DataNodeReport>(&body) {
            Ok(report) if report.follows_revisions => {
                let reply = handle_report(cluster, report).await;
                (StatusCode::OK, serde_json::to_vec(&reply).unwrap_or_default().into())
            }
            _ => (StatusCode::BAD_REQUEST, Bytes::new()),
        },
        (&Method::POST, peer_transport::PATH) => {
            peer_transport::handle_sync_request(cluster, &body, Scope::DataNodes).await
        }
        (&Method::POST, path) if path.starts_with(transfer::PATH) => {
            head::handle_request(cluster, &path[transfer::PATH.len()..], body, true).await
        }
        (&Method::POST, crate::node_queries::POLL_PATH) => {
            crate::node_queries::handle_poll(cluster, body).await
        }
        (&Method::POST, data_node_overrides::PATH) => {
            let is_removed = |id| cluster.membership.lock_table().directory.is_removed(id);
            cluster.override_source.merge_and_respond(
                &body,
                cluster.membership.member_id,
                is_removed,
            )
        }
        (&Method::GET, path) if path.starts_with(CERTIFICATES_PATH) => {
            cluster.rpc.handle_certificate_request(&path[CERTIFICATES_PATH.len()..]).await
        }
        _ => (StatusCode::NOT_FOUND, Bytes::new()),
    }
}

async fn handle_report(cluster: &Cluster, report: DataNodeReport) -> ControlNodeReply {
    let DataNodeReport { hello, configuration, counts, drain, .. } = &report;
    let name = &hello.name;
    let key = drain_key(name);
    // A data node chooses its own name, and must not impersonate a control node.
    let has_own_name =
        cluster.membership.control_node_names().iter().all(|control| drain_key(control) != key);
    let drain = drain.clone().filter(|record| record.key == key && has_own_name);
    if drain.is_some() && drain != cluster.replicated_store.get(&key) {
        cluster.replicated_store.merge(drain);
        // The journal retries, and the data node reports its drain again.
        let _ = cluster.replicated_store.flush().await;
    }
    cluster.rate_limit_sync.apply_peer_usage(counts, name);
    cluster.rate_limit_sync.relay(counts);
    if !cluster.data_nodes.is_follower(hello) {
        cluster.rate_limit_sync.resend_state();
        if !has_own_name {
            tracing::error!(
                "a data node has the same name as control node {name:?}; set cluster.nodeName"
            );
        }
    }
    let offer = cluster.head.offer();
    let head = offer.as_ref().map(|(revision, _)| revision.name()).unwrap_or_default();
    let is_served = offer.is_some() && head == *configuration;
    cluster.data_nodes.record_report(&report, is_served);
    if let Some((_, output)) = offer.filter(|_| is_served && has_own_name) {
        let challenges = &output.ready_challenges;
        let key = format!("ready/{}", name.replace('/', "-"));
        if cluster.replicated_store.get(&key).is_none_or(|it| it.value != *challenges) {
            // The reply must not wait for a peer.
            drop(cluster.replicated_store.put(&key, challenges.clone()));
        }
    }
    let list = node_list(cluster);
    ControlNodeReply {
        head,
        overrides: cluster.override_source.version(),
        counts: cluster.rate_limit_sync.dequeue_batch(name),
        drain: cluster.replicated_store.get(&key).filter(|_| has_own_name),
        nodes: (report.nodes_version.as_ref() != Some(&list.version)).then_some(list.nodes),
        nodes_version: Some(list.version),
        store_digest: Some(cluster.replicated_store.digest(Scope::DataNodes)),
    }
}

/// Leaves out what changes with each revision, so that a change does not resend the list.
fn node_list(cluster: &Cluster) -> NodeList {
    let mut cached = cluster.data_nodes.node_list.lock().unwrap_or_else(PoisonError::into_inner);
    cached.take_if(|it| it.built_at.elapsed() > NODE_LIST_TTL);
    let build = || {
        let stable =
            |node| NodeInfo { configuration_age: None, config: ConfigStatus::default(), ..node };
        let nodes: Arc<[NodeInfo]> = cluster.nodes().into_iter().map(stable).collect();
        let version = content_version(&serde_json::to_vec(&nodes).unwrap_or_default());
        NodeList { nodes, version, built_at: Instant::now() }
    };
    cached.get_or_insert_with(build).clone()
}

const NODE_LIST_TTL: Duration = Duration::from_millis(250);
pub(crate) const REPORT_PATH: &str = "/v1/data";
/// Followed by the resolver and the domain.
pub(crate) const CERTIFICATES_PATH: &str = "/v1/certificates/";
pub(crate) const DATA_ROLE: &str = "data";
/// A data node that has not reported for this long is down.
pub(crate) const LIVENESS_TIMEOUT: Duration = Duration::from_millis(2500);
const NODE_TTL: Duration = Duration::from_secs(24 * 60 * 60);
