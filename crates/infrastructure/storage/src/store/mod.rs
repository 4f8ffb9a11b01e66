//! Persistent storage for accounts, certificates, orders and operator overrides.
//!
//! An object is a JSON value under a key such as `certificates/example.com`. [`DirectoryStore`]
//! stores objects on one machine. Cluster nodes share the same objects through the same [`Store`]
//! trait, and one test suite (`conformance.rs`) covers every implementation.

#[cfg(test)]
mod conformance;
mod directory;
mod key;
mod memory;

use serde_json::Value;
use tokio::sync::mpsc;

use crate::BoxFuture;

pub use self::directory::DirectoryStore;
pub use self::memory::MemoryStore;

/// A stored object.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredObject {
    pub key: String,
    /// Increases with each change, even across a deletion.
    pub version: u64,
    pub value: Value,
}

/// The precondition of a write (compare-and-swap).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteCondition {
    Any,
    Absent,
    Version(u64),
}

/// A change to the objects under a watched prefix.
#[derive(Clone, Debug, PartialEq)]
pub enum StoreEvent {
    /// A full snapshot. Sent first, and again whenever changes may have been missed.
    All(Vec<StoredObject>),
    Put(StoredObject),
    Deleted(String),
}

/// An error from reading or writing an object.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("invalid key {key:?}: {reason}")]
    Key { key: String, reason: &'static str },
    #[error("{key} was modified concurrently")]
    Conflict { key: String },
    #[error("{key} is too large: {length} bytes, {VALUE_BYTES_MAX} at most")]
    TooLarge { key: String, length: usize },
    #[error("{location} was written by a later release of Ferrovia (format {format})")]
    Newer { location: String, format: u64 },
    #[error("{location}: {source}")]
    Io { location: String, source: std::io::Error },
}

/// A persistent, versioned key-value store.
pub trait Store: Send + Sync {
    /// Returns the objects whose keys start with `prefix`, sorted by key.
    fn list(&self, prefix: &str) -> BoxFuture<'static, Result<Vec<StoredObject>, StoreError>>;

    fn get(&self, key: &str) -> BoxFuture<'static, Result<Option<StoredObject>, StoreError>>;

    /// Stores an object durably and returns its new version. Fails with [`StoreError::Conflict`],
    /// without any change, if the condition does not hold.
    fn put(
        &self,
        key: &str,
        value: Value,
        condition: WriteCondition,
    ) -> BoxFuture<'static, Result<u64, StoreError>>;

    /// Deletes an object. Deleting a missing object succeeds.
    fn delete(
        &self,
        key: &str,
        condition: WriteCondition,
    ) -> BoxFuture<'static, Result<(), StoreError>>;

    /// Sends all objects under a prefix, then every change, until the receiver is dropped.
    fn watch(&self, prefix: &str) -> mpsc::Receiver<StoreEvent>;
}

/// The smallest value size limit among the cluster backends (Consul's).
const VALUE_BYTES_MAX: usize = 512 * 1024;
/// The channel capacity of a watch.
const WATCH_CAPACITY: usize = 64;

impl WriteCondition {
    /// Checks the condition against the current version, which is `None` if the object does not
    /// exist.
    pub fn check(self, key: &str, current: Option<u64>) -> Result<(), StoreError> {
        let holds = match self {
            Self::Any => true,
            Self::Absent => current.is_none(),
            Self::Version(version) => current == Some(version),
        };
        if holds { Ok(()) } else { Err(StoreError::Conflict { key: key.to_owned() }) }
    }
}

/// Sends the changes since the last call to a watcher, or a snapshot on the first call. Returns
/// `false` if the receiver was dropped.
pub async fn send_changes(
    previous: &mut Option<Vec<StoredObject>>,
    current: Vec<StoredObject>,
    sender: &mpsc::Sender<StoreEvent>,
) -> bool {
    let news = match previous {
        Some(previous) => diff_snapshots(previous, &current),
        None => vec![StoreEvent::All(current.clone())],
    };
    *previous = Some(current);
    for change in news {
        if sender.send(change).await.is_err() {
            return false;
        }
    }
    true
}

/// Computes the changes between two snapshots.
fn diff_snapshots(before: &[StoredObject], after: &[StoredObject]) -> Vec<StoreEvent> {
    fn find<'a>(objects: &'a [StoredObject], key: &str) -> Option<&'a StoredObject> {
        let found = objects.binary_search_by(|object| object.key.as_str().cmp(key));
        found.ok().map(|position| &objects[position])
    }
    let deleted = before.iter().filter(|object| find(after, &object.key).is_none());
    // Compare values too: partitioned nodes may have written different values with the same
    // version.
    let put = after.iter().filter(|object| find(before, &object.key) != Some(object));
    deleted
        .map(|object| StoreEvent::Deleted(object.key.clone()))
        .chain(put.map(|object| StoreEvent::Put(object.clone())))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn diff_detects_changed_value_with_same_version() {
        let object = |value| StoredObject { key: "accounts/le".to_owned(), version: 1, value };
        let (mine, theirs) = ([object(json!("mine"))], [object(json!("theirs"))]);
        assert_eq!(diff_snapshots(&mine, &theirs), [StoreEvent::Put(theirs[0].clone())]);
        assert_eq!(diff_snapshots(&theirs, &theirs), []);
    }
}
