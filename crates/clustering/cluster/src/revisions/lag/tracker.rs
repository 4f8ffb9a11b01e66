//! Tells a lasting lag from a rollout, and from values that differ on purpose.
//!
//! The head cannot tell: when a node stops, another node's own value can win, just as a release
//! would. So the nodes remember the objects of which one had a new version beside a peer, until they
//! agree on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use util::CompactSort;

use super::difference::{Extent, NodeDifferences, ObjectDifference, ObjectId};
use crate::config_status::abridge;

/// The stale objects of a control node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeLag {
    /// The first few, starting with those that decide access.
    pub objects: Vec<String>,
    /// A running control node that has the revision's version of them.
    pub differs_from: Option<String>,
    /// Whether data nodes serve versions of them that no running control node has.
    pub is_orphaned: bool,
}

/// Returns how long a lag must last without progress. It leaves time for two polls of the alerts,
/// whose interval grows with their delay.
pub fn lag_timeout(alert_delay: Duration) -> Duration {
    Duration::from_secs(25).saturating_sub(alert_delay / 3).max(Duration::from_secs(15))
}

pub(super) struct LagTracker {
    pub(super) state: LagState,
    rollouts: BTreeMap<ObjectId, Rollout>,
}

/// The object `revisions/lag`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct LagState {
    per_node_objects: BTreeSet<ObjectId>,
    /// Whether the node had a head before it had this object, and has not compared itself with a
    /// peer since.
    is_migrated: bool,
    /// A lag that has raised an alert. Neither a restart nor the progress of other nodes ends it.
    pub(super) reported: Option<NodeLag>,
}

/// What a control node sends with its heartbeats.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct LagReport {
    revision: String,
    /// Its values that differ from that revision.
    values: BTreeMap<ObjectId, u32>,
    per_node_objects: BTreeSet<ObjectId>,
}

/// The other running nodes.
#[derive(Default)]
pub(super) struct OtherNodes {
    pub(super) peers: BTreeMap<String, LagReport>,
    /// Whether data nodes reach a control node that this one does not.
    pub(super) is_partitioned: bool,
    pub(super) has_data_nodes: bool,
}

/// The progress of the nodes in one stale object.
struct Rollout {
    own_value: u32,
    first_values: BTreeMap<String, Option<u32>>,
    /// Each peer counts once, or an object that keeps changing would hide a lag.
    updated_peers: BTreeSet<String>,
    progressed_at: Instant,
}

impl LagTracker {
    pub(super) fn new(stored: Option<LagState>, has_stored_head: bool) -> Self {
        let initial = LagState { is_migrated: has_stored_head, ..LagState::default() };
        Self { state: stored.unwrap_or(initial), rollouts: BTreeMap::new() }
    }

    pub(super) fn step(
        &mut self,
        own: &NodeDifferences,
        others: &OtherNodes,
        now: Instant,
        alert_delay: Duration,
    ) -> Option<NodeLag> {
        self.update_per_node_objects(own, others);
        let mut before = std::mem::take(&mut self.rollouts);
        let mut stalled_for = None;
        for (id, object) in &own.objects {
            if self.is_stale(*id, object, others) {
                let known = before.remove(id).filter(|rollout| rollout.own_value == object.value);
                let mut rollout = known.unwrap_or_else(|| Rollout::new(object.value, now));
                rollout.observe(*id, others, now);
                stalled_for = stalled_for.max(Some(now - rollout.progressed_at));
                self.rollouts.insert(*id, rollout);
            }
        }
        let was_reported = self.state.reported.take().is_some();
        let overdue = stalled_for?.checked_sub(lag_timeout(alert_delay));
        let lag = (was_reported || overdue.is_some()).then(|| self.describe(own, others));
        if was_reported || overdue >= Some(alert_delay) {
            self.state.reported.clone_from(&lag);
        }
        lag
    }

    pub(super) fn report(&self, own: &NodeDifferences) -> LagReport {
        let values = own.objects.iter().map(|(id, object)| (*id, object.value));
        let per_node_objects = self.state.per_node_objects.iter().copied();
        LagReport {
            revision: own.revision.clone(),
            values: values.take(REPORTED_OBJECTS_MAX).collect(),
            per_node_objects: per_node_objects.take(REPORTED_OBJECTS_MAX).collect(),
        }
    }

    fn update_per_node_objects(&mut self, own: &NodeDifferences, others: &OtherNodes) {
        let LagState { per_node_objects, is_migrated, .. } = &mut self.state;
        let peers = || others.peers.values();
        let has_peers = !others.peers.is_empty();
        let lacks_knowledge =
            *is_migrated || peers().any(|peer| peer.per_node_objects.len() >= REPORTED_OBJECTS_MAX);
        for (id, object) in &own.objects {
            if lacks_knowledge || has_peers && !object.is_replaced {
                per_node_objects.insert(*id);
            }
        }
        per_node_objects.extend(peers().flat_map(|peer| &peer.per_node_objects));
        if has_peers && others.are_known() && peers().all(|peer| peer.revision == own.revision) {
            *is_migrated = false;
            per_node_objects.retain(|id| {
                let value = own.objects.get(id).map(|object| &object.value);
                peers().any(|peer| peer.values.get(id) != value)
            });
        }
    }

    fn is_stale(&self, id: ObjectId, object: &ObjectDifference, others: &OtherNodes) -> bool {
        let is_common = !self.state.per_node_objects.contains(&id);
        if others.is_orphaned(id) {
            return is_common || object.decides_access || object.extent != Extent::Values;
        }
        // Nodes may have their own addresses and secrets, but not one user or guard less.
        is_common && object.is_replaced
            || object.decides_access && object.extent == Extent::Structure
    }

    fn describe(&self, own: &NodeDifferences, others: &OtherNodes) -> NodeLag {
        let ids = || self.rollouts.keys();
        let mut objects: Vec<_> = ids().filter_map(|id| own.objects.get(id)).collect();
        objects.compact_sort_by_key(|object| (!object.decides_access, &object.name));
        let mut peers = others.peers.iter();
        let current = peers.find(|(_, peer)| ids().all(|id| !peer.values.contains_key(id)));
        NodeLag {
            objects: abridge(objects.iter().map(|object| object.name.clone())),
            differs_from: current.map(|(name, _)| name.clone()),
            is_orphaned: ids().all(|id| others.is_orphaned(*id)),
        }
    }
}

impl LagReport {
    pub(super) fn is_starting(&self) -> bool {
        self.revision.is_empty()
    }
}

impl OtherNodes {
    fn are_known(&self) -> bool {
        !self.is_partitioned
    }

    /// Returns `true` if data nodes serve a version of an object that no peer has.
    fn is_orphaned(&self, id: ObjectId) -> bool {
        self.has_data_nodes
            && self.are_known()
            && self.peers.values().all(|peer| peer.values.contains_key(&id))
    }
}

impl Rollout {
    fn new(own_value: u32, now: Instant) -> Self {
        let (first_values, updated_peers) = Default::default();
        Self { own_value, first_values, updated_peers, progressed_at: now }
    }

    /// A rollout progresses when a node joins, or leaves the version that it was first seen with.
    fn observe(&mut self, id: ObjectId, others: &OtherNodes, now: Instant) {
        for (name, peer) in &others.peers {
            let value = peer.values.get(&id).copied();
            let is_new = !self.first_values.contains_key(name);
            let first = self.first_values.entry(name.clone()).or_insert(value);
            // A report can be older than the change that started the rollout.
            if now - self.progressed_at <= REPORT_AGE_MAX {
                *first = value;
            } else if is_new || *first != value && self.updated_peers.insert(name.clone()) {
                self.progressed_at = now;
            }
        }
    }
}

/// A check and a heartbeat.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);
/// About 9 KB per heartbeat.
const REPORTED_OBJECTS_MAX: usize = 256;
