//! Cluster membership, and the connections between nodes and to external stores.
//!
//! Every node has a [`ReplicatedStore`], which this crate connects to its peers. There is no leader
//! and no quorum, because typical deployments are pairs, which Raft cannot serve. A lone survivor
//! keeps working. A standalone node has the same store and accepts the same commands.
//!
//! Start at `lifecycle.rs`, which joins and leaves. docs/development/stored-formats.md lists the
//! messages.
//!
//! - Membership: `membership.rs`, `member_records.rs`, `member_reconciler.rs`, `heartbeats.rs`
//! - Finding peers: `peer_table.rs`, `peer_seeds.rs`, `kubernetes_seeds.rs`, `discovery.rs`
//! - Leaving: `member_eviction.rs`, `member_removal.rs`
//! - Tokens: `data_node_enrollment.rs`, `secret_fallback.rs`
//! - Transport: `node_http_server.rs`, `peer_transport.rs`, `rpc.rs`
//! - Data nodes: `data_node_server.rs`, `data_node_client.rs`, `data_node_sync.rs`,
//!   `data_node_counts.rs`; the configuration that they serve: `revisions/`
//! - etcd, Consul and Kubernetes: `kv_store/`, `store_engine.rs`, `ban_batches.rs`
//! - The API's queries to all nodes: `node_queries/`
//! - Stored data in formats that are no longer written: `migrations/`

mod ban_batches;
mod command_socket;
mod config_status;
mod data_node_client;
mod data_node_counts;
mod data_node_enrollment;
mod data_node_overrides;
mod data_node_server;
mod data_node_sync;
mod deferred_sticks;
mod discovery;
mod documents;
mod heartbeats;
mod kubernetes_seeds;
mod kv_store;
mod lifecycle;
mod local_storage;
mod member_eviction;
mod member_file;
mod member_reconciler;
mod member_records;
mod member_removal;
mod membership;
#[cfg(test)]
mod membership_tests;
mod migrations;
mod node_drain;
mod node_http_server;
mod node_queries;
mod object_store;
mod peer_message;
mod peer_seeds;
mod peer_table;
mod peer_transport;
mod rate_limit_sync;
mod rate_limit_usage;
mod revisions;
mod rpc;
mod secret_fallback;
mod state_file;
mod store_encryption;
mod store_engine;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use replication::kinds::DRAINS_PREFIX;
use replication::{ReplicatedStore, WriteError};
use serde_json::{Value, json};
use storage::store::{DirectoryStore, Store};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};

pub use self::command_socket::{EditorHandler, LocalCaHandler, MachineHandler, StatusHandler};
pub use self::config_status::{ConfigStatus, RevisionStatus};
use self::data_node_client::DataNodeClient;
use self::data_node_enrollment::EnrollmentClient;
pub use self::data_node_overrides::OverrideSet;
use self::data_node_overrides::OverrideSource;
use self::data_node_server::{DATA_ROLE, DataNodeRegistry};
use self::documents::Documents;
pub use self::lifecycle::StartError;
pub use self::local_storage::Persistence;
use self::member_records::Role;
use self::membership::Membership;
pub use self::membership::{ConfigDrift, NodeInfo, NodeStatus};
pub use self::migrations::snapshot_files::SnapshotFiles;
pub use self::node_drain::DrainError;
pub use self::node_queries::{NodeQuery, NodeQueryError, NodeQueryHandler};
use self::object_store::ObjectStore;
use self::rate_limit_sync::CountExchange;
pub use self::rate_limit_sync::RateLimitCounters;
pub use self::rate_limit_usage::RateLimitUsageReport;
use self::revisions::head::Head;
use self::revisions::lag::LagMonitor;
pub use self::revisions::lag::{NodeLag, lag_timeout};
pub use self::revisions::output::{
    AccessRules, LoadedFiles, ProviderOutput, SourceKind, split_object_key,
};
pub use self::revisions::tree::{ConfigObject, Revision};
use self::rpc::PeerRpc;
pub use self::rpc::{CertificateFetchHandler, RpcError, RpcHandler};

/// The settings of a node.
#[derive(Clone, Debug, Default)]
pub struct NodeSettings {
    /// The name of this node.
    pub name: String,
    pub version: String,
    /// The directory for persistent state.
    pub data_dir: PathBuf,
    /// `None` for a standalone node.
    pub peers: Option<PeerSettings>,
    /// The secrets in `peers` whose tokens are refused.
    pub revoked_secrets: Vec<Vec<u8>>,
    /// Also decrypts `cluster.store`. It encrypts nothing, and authenticates no node.
    pub former_store_secret: Option<Vec<u8>>,
    /// Whether this is a data node.
    pub is_data_node: bool,
    pub persistence: Persistence,
    /// Whether this process replaces one that served until now.
    pub is_binary_upgrade: bool,
}

/// The settings for connecting to peers.
#[derive(Clone, Debug, Default)]
pub struct PeerSettings {
    /// Host and port of control nodes. A hostname may stand for several.
    pub addresses: Vec<String>,
    /// The URL of a discovery store, as an alternative to `addresses`.
    pub store_url: Option<String>,
    pub store_tls: Option<config::static_config::ClientTls>,
    /// The cluster secrets. The first encrypts, and all are accepted.
    pub secrets: Vec<Vec<u8>>,
    /// Listen addresses. The first that can be bound is used.
    pub listen_addresses: Vec<SocketAddr>,
}

/// A handle to this node's cluster membership. Clones share their state.
#[derive(Clone)]
pub struct Cluster {
    replicated_store: ReplicatedStore,
    object_store: ObjectStore,
    /// The objects in `dataDir`.
    directory: DirectoryStore,
    persistence: Persistence,
    membership: Arc<Membership>,
    /// Set on a data node.
    enrollment: Arc<OnceLock<Arc<EnrollmentClient>>>,
    tasks: Arc<Mutex<JoinSet<()>>>,
    rate_limit_sync: CountExchange,
    rpc: Arc<PeerRpc>,
    documents: Arc<Documents>,
    is_data_node: bool,
    /// The data nodes that this control node knows.
    data_nodes: Arc<DataNodeRegistry>,
    head: Arc<Head>,
    lag_monitor: Arc<tokio::sync::Mutex<LagMonitor>>,
    override_source: Arc<OverrideSource>,
    /// This node's state as a data node.
    data_node_client: Arc<DataNodeClient>,
    reload_sender: Arc<Mutex<Option<mpsc::Sender<ReloadRequest>>>>,
    password_handler: Arc<OnceLock<EditorHandler>>,
    history_handler: Arc<OnceLock<EditorHandler>>,
    local_ca_handler: Arc<OnceLock<LocalCaHandler>>,
    machine_handler: Arc<OnceLock<MachineHandler>>,
    status_handler: Arc<Mutex<Option<StatusHandler>>>,
}

/// A reload request. The sender waits for the body of the reply, or for what was rejected.
pub type ReloadRequest = oneshot::Sender<Result<String, String>>;

impl Cluster {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(tasks::boxed(task))
    }

    /// Starts synchronizing rate limit counters with the other nodes.
    pub fn start_rate_limit_sync(&self, counters: Arc<dyn RateLimitCounters>) {
        if self.has_peers() || self.is_data_node {
            self.spawn(
                self.rate_limit_sync.clone().publish_periodically(counters, self.node_name()),
            );
        }
    }

    /// Returns the replicated store.
    pub fn replicated_store(&self) -> &ReplicatedStore {
        &self.replicated_store
    }

    /// Returns the part of the replicated store that certificate resolvers use.
    pub fn object_store(&self) -> Arc<dyn Store> {
        Arc::new(self.object_store.clone())
    }

    /// Sends a small value to the other control nodes with every heartbeat. It is not stored.
    pub fn announce(&self, topic: &str, value: Value) {
        self.membership.announce(topic, value);
    }

    /// Returns the name of each other live control node, and what it announces on a topic.
    pub fn announcements(&self, topic: &str) -> Vec<(String, Option<Value>)> {
        self.membership.announcements(topic)
    }

    /// Sets how the configurations of other control nodes differ from this one's, by node name.
    pub fn set_drift(&self, drift: BTreeMap<String, ConfigDrift>) {
        self.membership.set_drift(drift);
    }

    /// Returns by how many seconds the clock of each other live control node is ahead.
    pub fn clock_offsets(&self) -> Vec<(String, i64)> {
        self.membership.clock_offsets()
    }

    /// Returns the name of this node.
    pub fn node_name(&self) -> String {
        self.membership.node_name()
    }

    /// Returns `true` if this is a control node of a cluster.
    pub fn has_peers(&self) -> bool {
        self.membership.has_peers()
    }

    /// Returns the number of nodes that rank before this one for a task that only one node should
    /// run. All nodes compute the same ranking without communication. A silent node counts while
    /// it is expected back.
    pub fn task_rank(&self, task_key: &str) -> usize {
        self.membership.task_rank(task_key)
    }

    /// Like [`Self::task_rank`], but counts only live nodes.
    pub fn live_task_rank(&self, task_key: &str) -> usize {
        self.membership.live_task_rank(task_key)
    }

    /// Returns all nodes, as this node sees them.
    pub fn nodes(&self) -> Vec<NodeInfo> {
        let mut nodes = self.membership.list();
        if self.is_data_node {
            let Some(own) = nodes.pop() else { return nodes };
            let age = self.configuration_age().map(|age| age.as_secs());
            let role = DATA_ROLE.to_owned();
            let config = self.data_node_client.status();
            let own = NodeInfo { role, config, leader: false, configuration_age: age, ..own };
            return self.data_node_client.nodes(own);
        }
        self.add_heads(&mut nodes);
        nodes.extend(self.membership.complete_data_nodes(self.data_nodes.list()));
        node_drain::mark_last_ready(&mut nodes);
        nodes
    }

    /// Returns the names of the nodes that are down after they announced their shutdown. Unlike a
    /// silent node, they are known to have no clients.
    pub fn stopped_nodes(&self) -> Vec<String> {
        let down = self.nodes().into_iter().filter(|node| node.status == NodeStatus::Down);
        let directory = &self.membership.lock_table().directory;
        let has_left = |node: &NodeInfo| {
            let role = if node.role == DATA_ROLE { Role::Data } else { Role::Control };
            directory.get(role, &node.name).is_some_and(|member| member.has_left)
        };
        down.filter(has_left).map(|node| node.name).collect()
    }

    /// Returns `true` if the control node at an address responds, but with another secret.
    pub fn has_other_secret(&self, address: &str) -> bool {
        self.membership
            .lock_table()
            .peers
            .iter()
            .any(|it| it.address == address && it.has_other_secret)
    }

    /// Returns the names of the members that lack this node's first secret, or its token.
    pub fn nodes_without_primary_key(&self) -> Vec<String> {
        let primary = self.membership.key_ids.get().and_then(|ids| ids.first());
        let members = self.membership.member_key_ids().into_iter();
        members
            .filter(|(_, ids)| primary.is_some_and(|it| !ids.contains(it)))
            .map(|it| it.0)
            .collect()
    }

    /// Returns `true` if this is a data node.
    pub fn is_data_node(&self) -> bool {
        self.is_data_node
    }

    /// Returns `true` if the cluster has data nodes. Any of them may fail over to this node.
    pub fn has_data_nodes(&self) -> bool {
        self.data_nodes.has_nodes()
    }

    /// Subscribes to the revision that this data node is to serve. `None` until it has one.
    pub fn subscribe_config(&self) -> watch::Receiver<Option<Revision>> {
        self.data_node_client.follower.received.subscribe()
    }

    /// Subscribes to the server overrides of this data node. `None` until it has received any.
    pub fn subscribe_overrides(&self) -> watch::Receiver<Option<Arc<OverrideSet>>> {
        self.data_node_client.overrides.current_set.subscribe()
    }

    /// Fetches an on-demand certificate. Returns `None` if the control nodes have none or do not
    /// respond.
    pub async fn fetch_certificate(&self, path: &str) -> Option<Bytes> {
        self.data_node_client.fetch_certificate(path).await
    }

    /// Reports the name of the revision, or the hash of the snapshot, that this data node serves.
    pub fn set_active_config(&self, version: String, status: ConfigStatus) {
        self.data_node_client.set_active(version, status);
    }

    /// Returns the time since a control node last confirmed this data node's configuration, or
    /// `None` if none has.
    pub fn configuration_age(&self) -> Option<Duration> {
        self.data_node_client.configuration_age()
    }

    /// Returns a receiver for reload commands. Without a receiver, they are rejected.
    pub fn subscribe_reloads(&self) -> mpsc::Receiver<ReloadRequest> {
        let (sender, reloads) = mpsc::channel(1);
        *self.reload_sender.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        reloads
    }

    async fn request_reload(&self) -> Result<String, String> {
        let sender = self.reload_sender.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (result_sender, result_receiver) = oneshot::channel();
        let no_receiver = || "this instance has nothing to reload".to_owned();
        sender.ok_or_else(no_receiver)?.send(result_sender).await.map_err(|_| no_receiver())?;
        result_receiver.await.unwrap_or_else(|_| Err("Ferrovia is shutting down".to_owned()))
    }

    /// Announces that this node is shutting down.
    pub fn announce_shutdown(&self) {
        self.membership.set_status(NodeStatus::Draining);
    }

    /// Drains or undrains a node.
    async fn write_drain_state(&self, name: &str, is_drained: bool) -> Result<(), WriteError> {
        let value = if is_drained { json!({"drained": true}) } else { Value::Null };
        let written = self.replicated_store.put(&drain_key(name), value).await;
        if self.is_data_node {
            data_node_client::report_now(self).await;
        }
        written.map(drop)
    }
}

/// Returns the version of a document or file, which is a hash of its content.
pub fn content_version(content: &[u8]) -> String {
    format!("{:016x}", twox_hash::XxHash64::oneshot(0, content))
}

fn drain_key(name: &str) -> String {
    format!("{DRAINS_PREFIX}{}", name.replace('/', "-"))
}

/// The name of the command socket in the data directory.
pub const COMMAND_SOCKET_NAME: &str = "ferrovia.sock";
