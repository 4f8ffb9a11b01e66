//! Records that hold a list of items, each with a unique `id`. A writer removes only the items that
//! it names, and a reader sees the items of all concurrent writes. So no item is lost unnoticed.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{PendingWrite, Record, ReplicatedStore};

/// Returns the items of a record that this release can read.
pub fn decode_items<T: DeserializeOwned>(record: &Record) -> Vec<T> {
    raw_items(record).into_iter().filter_map(|item| serde_json::from_value(item).ok()).collect()
}

/// Starts removing items by ID, and adding one. A record without items becomes a tombstone.
pub fn replace_items(
    store: &ReplicatedStore,
    key: &str,
    removed: Vec<String>,
    added: Option<Value>,
) -> PendingWrite {
    store.update(key, move |current| {
        let mut items = current.map(raw_items).unwrap_or_default();
        let count = items.len();
        items.retain(|item| removed.iter().all(|id| item["id"] != **id));
        if added.is_none() && items.len() == count {
            return None;
        }
        items.extend(added.clone().filter(|added| !items.contains(added)));
        Some(if items.is_empty() { Value::Null } else { items.into() }.into())
    })
}

fn raw_items(record: &Record) -> Vec<Value> {
    let mut items = Vec::new();
    for value in record.concurrent_values() {
        let Value::Array(list) = value else { continue };
        for item in list {
            if !items.contains(&item) {
                items.push(item);
            }
        }
    }
    items
}
