//! Cluster membership and liveness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::SystemTime;

use replication::{ReplicatedStore, Scope};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use storage::store::DirectoryStore;
use tokio::sync::{Notify, watch};
use twox_hash::XxHash64;
use util::CompactSort;
use util::unix_seconds;

use crate::NodeSettings;
use crate::member_file::MemberFile;
use crate::member_records::{MEMBERS_PREFIX, Role};
use crate::peer_seeds::PeerSeeds;
use crate::peer_table::{Peer, PeerTable};

/// A node's self-description, sent with every heartbeat.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeHello {
    /// A random ID, chosen at startup.
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) status: NodeStatus,
    pub(crate) version: String,
    /// The member ID, which outlives the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) member: Option<u64>,
    /// The address that a control node advertises.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<String>,
    /// The node's clock, as Unix time in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<u64>,
    /// See [`Cluster::announce`](crate::Cluster::announce).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) announcements: BTreeMap<String, Value>,
    /// See [`Cluster::announce_problems`](crate::Cluster::announce_problems).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_problems: bool,
}

impl NodeHello {
    pub(crate) fn new(name: &str, version: &str) -> Self {
        Self {
            id: fastrand::u64(..),
            name: name.to_owned(),
            status: NodeStatus::Ready,
            version: version.to_owned(),
            member: None,
            address: None,
            time: None,
            announcements: BTreeMap::new(),
            has_problems: false,
        }
    }

    /// Returns by how many seconds the node's clock is ahead, if the message has just arrived.
    pub(crate) fn clock_offset(&self) -> Option<i64> {
        Some(self.time?.wrapping_sub(unix_seconds(SystemTime::now())).cast_signed())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeStatus {
    Ready,
    /// The node is shutting down.
    Draining,
    /// An operator has drained the node.
    Drained,
    /// Also the fallback for statuses of later releases, which must not make a whole message
    /// unreadable.
    #[serde(other)]
    Down,
}

/// An entry in the list of nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub name: String,
    pub status: NodeStatus,
    pub role: String,
    pub leader: bool,
    pub address: String,
    pub version: String,
    /// For data nodes, how long their configuration has been outdated, in seconds.
    #[serde(default, rename = "configurationAge", skip_serializing_if = "Option::is_none")]
    pub configuration_age: Option<u64>,
    /// For control nodes whose dynamic configuration differs.
    #[serde(default, rename = "configurationDrift", skip_serializing_if = "Option::is_none")]
    pub drift: Option<ConfigDrift>,
    /// Whether it is the only ready one of several nodes, so that its drain would leave none.
    #[serde(default, rename = "isLastReady", skip_serializing_if = "std::ops::Not::not")]
    pub is_last_ready: bool,
    #[serde(flatten)]
    pub config: crate::config_status::ConfigStatus,
}

/// How a control node's dynamic configuration differs from another's.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConfigDrift {
    /// The name of the node that compared it with its own.
    pub from: String,
    /// The number of objects that differ.
    pub count: usize,
    /// The first of them, each with what differs. Never values, which may be secret.
    pub objects: Vec<String>,
}

impl ConfigDrift {
    /// Lists at most `objects_max` objects, and counts the rest.
    pub fn summary(&self, objects_max: usize) -> String {
        let listed = &self.objects[..self.objects.len().min(objects_max)];
        match self.count.saturating_sub(listed.len()) {
            0 => listed.join(", "),
            rest => format!("{}, and {rest} more", listed.join(", ")),
        }
    }
}

/// This node's view of the cluster's members.
pub(crate) struct Membership {
    /// The store's listener takes this lock, so its holder must not use the store.
    table: Mutex<PeerTable>,
    /// By node name.
    drift: Mutex<BTreeMap<String, ConfigDrift>>,
    is_cluster_control_node: bool,
    pub(crate) member_id: u64,
    pub(crate) seeds: Arc<PeerSeeds>,
    pub(crate) file: MemberFile,
    /// Notified when the peers may have changed.
    pub(crate) change_signal: Notify,
    /// Notified when a node that seems down sends a heartbeat.
    pub(crate) probe_signal: Notify,
    /// Changes when a peer returns, restarts or announces something new.
    pub(crate) announcement_changes: watch::Sender<()>,
    pub(crate) is_removed: watch::Sender<bool>,
    /// Of a control node's secrets.
    pub(crate) key_ids: OnceLock<Vec<String>>,
}

impl Membership {
    pub(crate) async fn open(settings: &NodeSettings, store: &ReplicatedStore) -> Arc<Self> {
        let directory = DirectoryStore::new(&settings.data_dir);
        let file = MemberFile::open(&directory).await;
        let is_cluster_control_node = settings.peers.is_some() && !settings.is_data_node;
        if is_cluster_control_node {
            let is_empty = store.digest(Scope::All) == 0 && !settings.is_binary_upgrade;
            file.modify(|file| {
                file.needs_sync |= is_empty;
                if file.instance == 0 {
                    file.instance = fastrand::u64(1..);
                }
            })
            .await;
        }
        let local = file.get().await;
        let member_id = XxHash64::oneshot(local.instance, settings.name.as_bytes());
        let hello = NodeHello::new(&settings.name, &settings.version);
        let hello = NodeHello { member: Some(member_id), ..hello };
        let membership = Arc::new(Self {
            table: Mutex::new(PeerTable::new(hello, local.seed_owners)),
            drift: Mutex::default(),
            is_cluster_control_node,
            member_id,
            seeds: Arc::default(),
            file,
            change_signal: Notify::new(),
            probe_signal: Notify::new(),
            announcement_changes: watch::Sender::default(),
            is_removed: watch::Sender::new(local.is_removed && is_cluster_control_node),
            key_ids: OnceLock::new(),
        });
        if is_cluster_control_node {
            let own = Arc::clone(&membership);
            store.subscribe(MEMBERS_PREFIX, move |event| {
                let directory = &mut own.lock_table().directory;
                directory.apply(event);
                if directory.is_removed(Some(member_id)) {
                    own.is_removed.send_replace(true);
                }
                own.change_signal.notify_one();
            });
        }
        membership
    }

    pub(crate) fn lock_table(&self) -> MutexGuard<'_, PeerTable> {
        lock(&self.table)
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.is_cluster_control_node
    }

    pub(crate) fn local_hello(&self) -> NodeHello {
        NodeHello {
            time: Some(unix_seconds(SystemTime::now())),
            ..self.lock_table().local_hello.clone()
        }
    }

    pub(crate) fn announce(&self, topic: &str, value: Value) {
        self.lock_table().local_hello.announcements.insert(topic.to_owned(), value);
    }

    pub(crate) fn announcements(&self, topic: &str) -> Vec<(String, Option<Value>)> {
        self.map_live_peers(|_, hello| Some(hello.announcements.get(topic).cloned()))
    }

    pub(crate) fn has_peer_with_problems(&self) -> bool {
        !self.map_live_peers(|_, hello| hello.has_problems.then_some(())).is_empty()
    }

    pub(crate) fn set_drift(&self, drift: BTreeMap<String, ConfigDrift>) {
        *lock(&self.drift) = drift;
    }

    pub(crate) fn clock_offsets(&self) -> Vec<(String, i64)> {
        self.map_live_peers(|peer, _| peer.clock_offset)
    }

    /// Probes the unreachable nodes at once if `sender` seems down. Until a probe succeeds, the two
    /// would rank the nodes differently, and might both run a task.
    pub(crate) fn probe_if_down(&self, sender: &NodeHello) {
        if self.map_live_peers(|_, hello| (hello.name == sender.name).then_some(())).is_empty() {
            self.probe_signal.notify_waiters();
        }
    }

    fn map_live_peers<T>(&self, read: impl Fn(&Peer, &NodeHello) -> Option<T>) -> Vec<(String, T)> {
        let table = self.lock_table();
        let of = |peer: &Peer| {
            let hello = peer.hello.as_ref().filter(|hello| hello.name != table.local_hello.name)?;
            Some((hello.name.clone(), read(peer, hello)?))
        };
        table.nodes().filter(|peer| peer.is_alive()).filter_map(of).collect()
    }

    pub(crate) fn node_name(&self) -> String {
        self.lock_table().local_hello.name.clone()
    }

    /// Returns the names of all control nodes, including this one.
    pub(crate) fn control_node_names(&self) -> Vec<String> {
        let table = self.lock_table();
        let named = table.nodes().filter(|peer| peer.hello.is_some() || peer.name != peer.address);
        named.map(|peer| peer.name.clone()).collect()
    }

    pub(crate) fn set_status(&self, status: NodeStatus) {
        let hello = &mut self.lock_table().local_hello;
        // Shutdown is irreversible.
        if hello.status != NodeStatus::Draining {
            hello.status = status;
        }
    }

    /// Records a peer's response to a heartbeat. Returns `true` if it is a new process.
    pub(crate) fn record_heartbeat(&self, address: &str, hello: NodeHello) -> bool {
        let mut table = self.lock_table();
        let live = table.peers.iter().find(|it| it.address == address && it.is_alive());
        let last = live.and_then(|it| it.hello.as_ref());
        let is_known = last.is_some_and(|it| it.announcements == hello.announcements);
        let has_started = table.record_heartbeat(address, hello);
        drop(table);
        if has_started || !is_known {
            self.announcement_changes.send_replace(());
        }
        has_started
    }

    /// Records that a heartbeat to this address has had no usable response.
    pub(crate) fn mark_probed(&self, address: &str) {
        self.lock_table().peers.iter_mut().for_each(|it| it.is_probed |= it.address == address);
    }

    pub(crate) fn set_secret_mismatch(&self, address: &str, has_other_secret: bool) {
        for peer in self.lock_table().peers.iter_mut().filter(|it| it.address == address) {
            peer.has_other_secret = has_other_secret;
        }
    }

    pub(crate) fn has_probed_seeds(&self) -> bool {
        self.lock_table().peers.iter().all(|peer| peer.is_probed || !peer.is_seed())
    }

    /// Returns the control nodes.
    pub(crate) fn list(&self) -> Vec<NodeInfo> {
        let (table, drift) = (self.lock_table(), lock(&self.drift));
        let node = |peer: &Peer| {
            let hello = if peer.is_own { Some(&table.local_hello) } else { peer.hello.as_ref() };
            let recorded = || table.directory.get(Role::Control, &peer.name).map(|it| &it.version);
            let version = hello.map(|it| &it.version).or_else(recorded).map_or("", |it| it);
            NodeInfo {
                status: hello.filter(|_| peer.is_alive()).map_or(NodeStatus::Down, |it| it.status),
                drift: drift.get(&peer.name).cloned(),
                ..down_node(Role::Control, &peer.name, &peer.address, version)
            }
        };
        let mut nodes: Vec<NodeInfo> = table.nodes().map(node).collect();
        if let Some(leader) = nodes.iter_mut().find(|node| node.status != NodeStatus::Down) {
            leader.leader = true;
        }
        nodes
    }

    /// Adds the members that have not reported to the data nodes that have, and omits former ones.
    pub(crate) fn complete_data_nodes(&self, mut nodes: Vec<NodeInfo>) -> Vec<NodeInfo> {
        let directory = &self.lock_table().directory;
        nodes.retain(|it| {
            it.status != NodeStatus::Down || !directory.is_deleted(Role::Data, &it.name)
        });
        for node in &mut nodes {
            if let Some(member) = directory.get(Role::Data, &node.name) {
                node.address.clone_from(&member.address);
            }
        }
        let reported: BTreeSet<String> = nodes.iter().map(|node| node.name.clone()).collect();
        let silent = directory.members(Role::Data).filter(|it| !reported.contains(it.0));
        nodes.extend(
            silent.map(|(name, it, _)| down_node(Role::Data, name, &it.address, &it.version)),
        );
        nodes.compact_sort_by(|one, other| one.name.cmp(&other.name));
        nodes
    }

    /// Returns the key IDs of each member that has reported them, by name.
    pub(crate) fn member_key_ids(&self) -> BTreeMap<String, Vec<String>> {
        let directory = &self.lock_table().directory;
        let members = directory.members(Role::Data).chain(directory.members(Role::Control));
        let members = members.filter(|it| !it.1.key_ids.is_empty());
        members.map(|(name, member, _)| (name.to_owned(), member.key_ids.clone())).collect()
    }

    pub(crate) fn task_rank(&self, task_key: &str) -> usize {
        let table = self.lock_table();
        table.rank(task_key, |peer| peer.is_alive() || table.is_expected_back(peer))
    }

    pub(crate) fn live_task_rank(&self, task_key: &str) -> usize {
        self.lock_table().rank(task_key, Peer::is_alive)
    }
}

fn down_node(role: Role, name: &str, address: &str, version: &str) -> NodeInfo {
    NodeInfo {
        name: name.to_owned(),
        status: NodeStatus::Down,
        role: role.word().to_owned(),
        leader: false,
        address: address.to_owned(),
        version: version.to_owned(),
        configuration_age: None,
        config: Default::default(),
        drift: None,
        is_last_ready: false,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
