//! An in-memory store, for tests of code that uses a store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;
use tokio::sync::{mpsc, watch};

use super::{Store, StoreError, StoreEvent, StoredObject, WATCH_CAPACITY, WriteCondition};
use super::{VALUE_BYTES_MAX, diff_snapshots, key};
use crate::BoxFuture;

/// A non-persistent store.
#[derive(Clone, Default)]
pub struct MemoryStore(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<MemoryState>,
    revision: watch::Sender<u64>,
}

#[derive(Default)]
struct MemoryState {
    objects: BTreeMap<String, StoredObject>,
    revision: u64,
}

impl MemoryStore {
    fn lock(&self) -> MutexGuard<'_, MemoryState> {
        // No code that can panic runs while the lock is held.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn list_objects(&self, prefix: &str) -> Vec<StoredObject> {
        let state = self.lock();
        let found = state.objects.values().filter(|object| object.key.starts_with(prefix));
        found.cloned().collect()
    }

    /// Writes or deletes one object if the condition holds, and returns the new version.
    fn write_or_delete(
        &self,
        key: &str,
        value: Option<Value>,
        condition: WriteCondition,
    ) -> Result<u64, StoreError> {
        key::validate(key)?;
        let length = value.as_ref().map_or(0, |value| value.to_string().len());
        if length > VALUE_BYTES_MAX {
            return Err(StoreError::TooLarge { key: key.to_owned(), length });
        }
        let mut state = self.lock();
        condition.check(key, state.objects.get(key).map(|object| object.version))?;
        state.revision += 1;
        let version = state.revision;
        match value {
            Some(value) => {
                let object = StoredObject { key: key.to_owned(), version, value };
                state.objects.insert(key.to_owned(), object);
            }
            None => drop(state.objects.remove(key)),
        }
        drop(state);
        self.0.revision.send_replace(version);
        Ok(version)
    }
}

impl Store for MemoryStore {
    fn list(&self, prefix: &str) -> BoxFuture<'static, Result<Vec<StoredObject>, StoreError>> {
        let found = self.list_objects(prefix);
        Box::pin(async { Ok(found) })
    }

    fn get(&self, key: &str) -> BoxFuture<'static, Result<Option<StoredObject>, StoreError>> {
        let found = key::validate(key).map(|()| self.lock().objects.get(key).cloned());
        Box::pin(async { found })
    }

    fn put(
        &self,
        key: &str,
        value: Value,
        condition: WriteCondition,
    ) -> BoxFuture<'static, Result<u64, StoreError>> {
        let result = self.write_or_delete(key, Some(value), condition);
        Box::pin(async { result })
    }

    fn delete(
        &self,
        key: &str,
        condition: WriteCondition,
    ) -> BoxFuture<'static, Result<(), StoreError>> {
        let result = self.write_or_delete(key, None, condition).map(|_| ());
        Box::pin(async { result })
    }

    fn watch(&self, prefix: &str) -> mpsc::Receiver<StoreEvent> {
        let (sender, receiver) = mpsc::channel(WATCH_CAPACITY);
        let mut revision = self.0.revision.subscribe();
        let (store, prefix) = (self.clone(), prefix.to_owned());
        tasks::spawn(async move {
            revision.mark_unchanged();
            let mut known = store.list_objects(&prefix);
            let mut next = vec![StoreEvent::All(known.clone())];
            loop {
                for change in next {
                    if sender.send(change).await.is_err() {
                        return;
                    }
                }
                tokio::select! {
                    Ok(()) = revision.changed() => {}
                    () = sender.closed() => return,
                }
                let current = store.list_objects(&prefix);
                next = diff_snapshots(&known, &current);
                known = current;
            }
        });
        receiver
    }
}
