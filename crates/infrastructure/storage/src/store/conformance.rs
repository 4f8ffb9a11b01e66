//! The conformance tests for store implementations.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::{
    MemoryStore, Store, StoreError, StoreEvent, StoredObject, VALUE_BYTES_MAX, WriteCondition,
};

/// Runs all tests. `here` and `there` are two clients of one empty store.
pub(super) async fn run_suite(here: &dyn Store, there: &dyn Store) {
    check_conditional_writes(here, there).await;
    check_prefix_listing(here, there).await;
    check_invalid_writes(here).await;
    check_watch_events(here, there).await;
}

async fn put(store: &dyn Store, key: &str, value: Value) -> u64 {
    store.put(key, value, WriteCondition::Any).await.expect("a stored object")
}

fn is_conflict<T>(result: &Result<T, StoreError>) -> bool {
    matches!(result, Err(StoreError::Conflict { .. }))
}

async fn check_conditional_writes(here: &dyn Store, there: &dyn Store) {
    let key = "versions/a";
    assert_eq!(here.get(key).await.expect("an answer"), None);
    assert!(is_conflict(&here.put(key, json!(0), WriteCondition::Version(1)).await));
    let first = here.put(key, json!({"a": [1.5, "ü"]}), WriteCondition::Absent).await.expect("new");
    let found = there.get(key).await.expect("an answer");
    let expected =
        StoredObject { key: key.to_owned(), version: first, value: json!({"a": [1.5, "ü"]}) };
    assert_eq!(found, Some(expected));
    assert!(is_conflict(&there.put(key, json!(0), WriteCondition::Absent).await));
    let second = there.put(key, json!(2), WriteCondition::Version(first)).await.expect("changed");
    assert!(second > first);
    assert!(is_conflict(&here.put(key, json!(0), WriteCondition::Version(first)).await));
    assert!(is_conflict(&here.delete(key, WriteCondition::Version(first)).await));
    here.delete(key, WriteCondition::Version(second)).await.expect("deleted");
    assert_eq!(there.get(key).await.expect("an answer"), None);
    here.delete(key, WriteCondition::Any).await.expect("deleted already");
    assert!(put(here, key, json!(3)).await > second, "a new object has no version of the old one");
    here.delete(key, WriteCondition::Any).await.expect("deleted");
}

async fn check_prefix_listing(here: &dyn Store, there: &dyn Store) {
    let keys = ["list/*.b.example", "list/A", "list/a", "list/a/deep", "list/b.c", "listed"];
    for key in keys.iter().rev() {
        put(here, key, json!(key)).await;
    }
    let listed = async |prefix: &str| -> Vec<String> {
        let objects = there.list(prefix).await.expect("a list");
        objects.into_iter().map(|object| object.key).collect()
    };
    assert_eq!(listed("list").await, keys);
    assert_eq!(listed("list/").await, keys[..5]);
    assert_eq!(listed("list/a").await, keys[2..4]);
    assert_eq!(listed("nothing/").await, [""; 0]);
    for key in keys {
        here.delete(key, WriteCondition::Any).await.expect("deleted");
    }
}

async fn check_invalid_writes(here: &dyn Store) {
    for key in ["", "a//b", "/a"] {
        assert!(matches!(
            here.put(key, json!(1), WriteCondition::Any).await,
            Err(StoreError::Key { .. })
        ));
        assert!(matches!(here.get(key).await, Err(StoreError::Key { .. })));
    }
    let value = json!("a".repeat(VALUE_BYTES_MAX));
    let refused = here.put("large", value, WriteCondition::Any).await;
    assert!(matches!(refused, Err(StoreError::TooLarge { .. })));
    assert_eq!(here.get("large").await.expect("an answer"), None);
}

async fn next_event(changes: &mut mpsc::Receiver<StoreEvent>) -> StoreEvent {
    let next = tokio::time::timeout(Duration::from_secs(30), changes.recv()).await;
    next.expect("a change in time").expect("a store that watches")
}

async fn check_watch_events(here: &dyn Store, there: &dyn Store) {
    let version = put(here, "watch/a", json!(1)).await;
    let object = |key: &str, version, value| StoredObject { key: key.to_owned(), version, value };
    let mut changes = there.watch("watch/");
    assert_eq!(
        next_event(&mut changes).await,
        StoreEvent::All(vec![object("watch/a", version, json!(1))])
    );
    put(here, "elsewhere", json!(1)).await;
    let version = put(here, "watch/b", json!(2)).await;
    assert_eq!(
        next_event(&mut changes).await,
        StoreEvent::Put(object("watch/b", version, json!(2)))
    );
    here.delete("watch/a", WriteCondition::Any).await.expect("deleted");
    assert_eq!(next_event(&mut changes).await, StoreEvent::Deleted("watch/a".to_owned()));
    let version = put(there, "watch/b", json!(3)).await;
    assert_eq!(
        next_event(&mut changes).await,
        StoreEvent::Put(object("watch/b", version, json!(3)))
    );
}

#[tokio::test]
async fn memory_store_passes_conformance_suite() {
    let store = MemoryStore::default();
    run_suite(&store, &store.clone()).await;
}
