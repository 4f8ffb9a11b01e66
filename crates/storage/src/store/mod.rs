//! Storage for objects that must outlive the process: accounts, certificates, orders, and what operators decide.
//!
//! An object is JSON under a key such as `certificates/example.com`. [`Folder`] keeps objects on one
//! machine. Nodes of a cluster share the same objects behind the same [`Store`]; one suite of tests
//! (`conformance.rs`) holds for every implementation.

#[cfg(test)]
mod conformance;
mod folder;
mod key;
mod memory;

use serde_json::Value;
use tokio::sync::mpsc;

use crate::BoxFuture;

pub use self::folder::Folder;
pub use self::memory::Memory;

/// An object as it is stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    pub key: String,
    /// Grows with each change of the object, also if it was deleted in between.
    pub version: u64,
    pub value: Value,
}

/// The state that an object must be in for a change to happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Any,
    Absent,
    Version(u64),
}

/// A change of the objects below a watched prefix.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Every object there is. Comes first, and again whenever changes may have been missed.
    All(Vec<Object>),
    Put(Object),
    Deleted(String),
}

/// The reason why an object could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{key:?} cannot be a key: {reason}")]
    Key { key: String, reason: &'static str },
    #[error("{key} was changed by somebody else")]
    Conflict { key: String },
    #[error("{key} is too large: {length} bytes, {VALUE_BYTES_MAX} at most")]
    TooLarge { key: String, length: usize },
    #[error("{place} was written by a later release of Ferrovia (format {format})")]
    Newer { place: String, format: u64 },
    #[error("{place}: {source}")]
    Io { place: String, source: std::io::Error },
}

/// Storage for objects that must outlive the process.
pub trait Store: Send + Sync {
    /// Gives the objects whose keys begin with `prefix`, in the order of keys.
    fn list(&self, prefix: &str) -> BoxFuture<'static, Result<Vec<Object>, Error>>;

    fn get(&self, key: &str) -> BoxFuture<'static, Result<Option<Object>, Error>>;

    /// Stores an object durably and gives its new version. [`Error::Conflict`]: the condition does
    /// not hold, and nothing changed.
    fn put(
        &self,
        key: &str,
        value: Value,
        condition: Condition,
    ) -> BoxFuture<'static, Result<u64, Error>>;

    /// Deletes an object; one that is not there is deleted already.
    fn delete(&self, key: &str, condition: Condition) -> BoxFuture<'static, Result<(), Error>>;

    /// Reports all objects below a prefix, then every change, until the receiver is dropped.
    fn watch(&self, prefix: &str) -> mpsc::Receiver<Change>;
}

/// The smallest limit among the engines that a cluster may use (Consul).
const VALUE_BYTES_MAX: usize = 512 * 1024;
/// Changes that may wait for a slow receiver of a watch.
const CHANGES_WAITING_MAX: usize = 64;

impl Condition {
    /// Checks the condition against the current version; `None`: there is no such object.
    pub fn check(self, key: &str, current: Option<u64>) -> Result<(), Error> {
        let holds = match self {
            Self::Any => true,
            Self::Absent => current.is_none(),
            Self::Version(version) => current == Some(version),
        };
        if holds { Ok(()) } else { Err(Error::Conflict { key: key.to_owned() }) }
    }
}

/// Tells the receiver of a watch what changed since the last call; everything at the first. `false`: nobody
/// receives any more.
pub async fn report(
    known: &mut Option<Vec<Object>>,
    current: Vec<Object>,
    receiver: &mpsc::Sender<Change>,
) -> bool {
    let news = match known {
        Some(known) => changes(known, &current),
        None => vec![Change::All(current.clone())],
    };
    *known = Some(current);
    for change in news {
        if receiver.send(change).await.is_err() {
            return false;
        }
    }
    true
}

/// Turns two states of the objects below a prefix into the changes between them.
fn changes(before: &[Object], after: &[Object]) -> Vec<Change> {
    fn find<'a>(objects: &'a [Object], key: &str) -> Option<&'a Object> {
        let found = objects.binary_search_by(|object| object.key.as_str().cmp(key));
        found.ok().map(|position| &objects[position])
    }
    let deleted = before.iter().filter(|object| find(after, &object.key).is_none());
    // Two nodes that could not reach each other may have made the same version with other values.
    let put = after.iter().filter(|object| find(before, &object.key) != Some(object));
    deleted
        .map(|object| Change::Deleted(object.key.clone()))
        .chain(put.map(|object| Change::Put(object.clone())))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_value_with_the_same_version_is_a_change() {
        let object = |value| Object { key: "accounts/le".to_owned(), version: 1, value };
        let (mine, theirs) = ([object(json!("mine"))], [object(json!("theirs"))]);
        assert_eq!(changes(&mine, &theirs), [Change::Put(theirs[0].clone())]);
        assert_eq!(changes(&theirs, &theirs), []);
    }
}
