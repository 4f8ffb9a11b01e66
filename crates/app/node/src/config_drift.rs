//! Compares this control node's dynamic configuration with that of the others.
//!
//! Heartbeats carry a hash of each node's [`ConfigInventory`]. A node downloads another's only if
//! the hashes differ, and again only after one of them has changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::{Cluster, ConfigDrift, content_version};
use control::{ConfigInventory, ControlPlaneState, ExportedFileVersions, ObjectDifference};
use serde_json::Value;
use tasks::spawn_blocking;
use tokio::sync::watch;

/// Keeps the drift in the list of nodes up to date, for the life of the process.
pub async fn monitor(cluster: Cluster, state: watch::Receiver<Arc<ControlPlaneState>>) {
    let mut own: Option<OwnInventory> = None;
    let mut comparisons: BTreeMap<String, Comparison> = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        // The inventory is expensive, and only needed to name differences.
        if cluster.has_uniform_output() {
            comparisons.clear();
            cluster.set_drift(BTreeMap::new());
            continue;
        }
        let (current, others) = (Arc::clone(&state.borrow()), cluster.announcements(TOPIC));
        if current.generation > 0 && own.as_ref().is_none_or(|own| own.is_outdated(&current)) {
            own = spawn_blocking(move || OwnInventory::new(&current)).await.ok();
            own.as_ref().inspect(|own| cluster.publish_document(TOPIC, own.document.clone()));
        }
        let Some(own) = &own else { continue };
        let mut before = std::mem::take(&mut comparisons);
        for (node, version) in others {
            // A starting node announces no version.
            let Some(Value::String(version)) = version else { continue };
            if version != own.version {
                let mut comparison = before.remove(&node).unwrap_or_default();
                comparison.update(&cluster, own, &node, version).await;
                comparisons.insert(node, comparison);
            }
        }
        let drift = comparisons.iter().filter_map(|(node, comparison)| {
            Some((node.clone(), comparison.persistent_drift(&cluster.node_name(), node)?))
        });
        cluster.set_drift(drift.collect());
    }
}

struct OwnInventory {
    generation: u64,
    file_versions: ExportedFileVersions,
    /// The inventory as JSON, which takes less memory.
    document: Bytes,
    version: String,
}

impl OwnInventory {
    /// Blocks on file reads.
    fn new(state: &ControlPlaneState) -> Self {
        let exported = state.export();
        let document = serde_json::to_vec(&ConfigInventory::new(&exported)).unwrap_or_default();
        let version = content_version(&document);
        let (generation, file_versions) = (state.generation, exported.file_versions);
        Self { generation, file_versions, document: document.into(), version }
    }

    fn is_outdated(&self, state: &ControlPlaneState) -> bool {
        self.generation != state.generation || !self.file_versions.are_current()
    }
}

type Differences = BTreeMap<String, ObjectDifference>;

/// The comparison with one other node.
#[derive(Default)]
struct Comparison {
    /// The versions of this node's and the other's inventory.
    versions: (String, String),
    differences: Differences,
    /// For each object that differs, in how many consecutive rounds it did.
    consecutive_rounds: BTreeMap<String, u32>,
}

impl Comparison {
    async fn update(&mut self, cluster: &Cluster, own: &OwnInventory, node: &str, version: String) {
        let versions = (own.version.clone(), version);
        if self.versions != versions {
            let Some(theirs) = cluster.fetch_document(node, TOPIC).await else { return };
            let ours = own.document.clone();
            let compared = spawn_blocking(move || compare_inventories(&ours, &theirs)).await;
            (self.versions, self.differences) = (versions, compared.unwrap_or_default());
        }
        self.record_round();
    }

    fn record_round(&mut self) {
        self.consecutive_rounds.retain(|object, _| self.differences.contains_key(object));
        for object in self.differences.keys() {
            match self.consecutive_rounds.get_mut(object) {
                Some(rounds) => *rounds = rounds.saturating_add(1),
                None => _ = self.consecutive_rounds.insert(object.clone(), 1),
            }
        }
    }

    /// Returns the differences that have lasted. A change reaches the nodes at different times.
    fn persistent_drift(&self, own_name: &str, other_name: &str) -> Option<ConfigDrift> {
        let has_lasted =
            |object: &String| self.consecutive_rounds.get(object) >= Some(&DRIFT_ROUNDS_MIN);
        let lasting = || self.differences.iter().filter(|(object, _)| has_lasted(object));
        let describe = |(object, difference): (&String, &ObjectDifference)| match difference {
            ObjectDifference::OnlyHere => format!("{object} (only on {own_name})"),
            ObjectDifference::OnlyThere => format!("{object} (only on {other_name})"),
            ObjectDifference::Options(names) => format!("{object} ({})", names.join(", ")),
        };
        let objects: Vec<String> = lasting().take(REPORTED_OBJECTS_MAX).map(describe).collect();
        let (from, count) = (own_name.to_owned(), lasting().count());
        (count > 0).then_some(ConfigDrift { from, count, objects })
    }
}

fn compare_inventories(ours: &[u8], theirs: &[u8]) -> Differences {
    let [ours, theirs] = [ours, theirs].map(serde_json::from_slice::<ConfigInventory>);
    match (ours, theirs) {
        (Ok(ours), Ok(theirs)) => ours.differences(&theirs),
        (Err(error), _) | (_, Err(error)) => {
            tracing::warn!(%error, "failed to compare the configuration with another node's");
            Differences::new()
        }
    }
}

/// A change to the inventory's format or hashes needs a new topic.
const TOPIC: &str = "inventory";
const INTERVAL: Duration = Duration::from_secs(2);
/// Longer than the default provider throttle and one round of the other node.
const DRIFT_ROUNDS_MIN: u32 = 4;
const REPORTED_OBJECTS_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn round(comparison: &mut Comparison, objects: &[&str]) -> Option<ConfigDrift> {
        let difference = |object: &&str| ((*object).to_owned(), ObjectDifference::OnlyThere);
        comparison.differences = objects.iter().map(difference).collect();
        comparison.record_round();
        comparison.persistent_drift("edge1", "edge2")
    }

    #[test]
    fn only_persistent_drift_is_reported() {
        let mut comparison = Comparison::default();
        for changing in ["a", "b", "a"] {
            assert_eq!(round(&mut comparison, &["router app@file", changing]), None);
        }
        let drift = round(&mut comparison, &["router app@file", "a"]).expect("drift");
        assert_eq!(drift.objects, ["router app@file (only on edge2)"]);
        assert_eq!(round(&mut comparison, &["b"]), None);
    }

    #[test]
    fn drift_report_has_the_total_count_and_a_capped_object_list() {
        let objects: Vec<String> = (0..100).map(|number| format!("router {number}")).collect();
        let objects: Vec<&str> = objects.iter().map(String::as_str).collect();
        let mut comparison = Comparison::default();
        let drift =
            (0..DRIFT_ROUNDS_MIN).find_map(|_| round(&mut comparison, &objects)).expect("drift");
        assert_eq!((drift.count, drift.objects.len()), (100, REPORTED_OBJECTS_MAX));
    }
}
