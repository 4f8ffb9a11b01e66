//! The ACME records of the replicated store, behind the [`Store`] trait.

use replication::kinds::is_object;
use replication::{Event, Record, ReplicatedStore, WriteError};
use serde_json::Value;
use storage::BoxFuture;
use storage::store::{Store, StoreError, StoreEvent, StoredObject, WriteCondition, send_changes};
use tokio::sync::{mpsc, watch};

/// Hides the other kinds, of which there can be too many to list after each change.
#[derive(Clone)]
pub(crate) struct ObjectStore {
    store: ReplicatedStore,
    changes: watch::Sender<()>,
}

impl ObjectStore {
    pub(crate) fn new(store: &ReplicatedStore) -> Self {
        let changes = watch::Sender::new(());
        let sender = changes.clone();
        store.subscribe_where(is_object, move |_: Event<'_>| sender.send_replace(()));
        Self { store: store.clone(), changes }
    }

    fn list_objects(&self, prefix: &str) -> Vec<StoredObject> {
        self.store.list_where(prefix, is_object).into_iter().filter_map(record_to_object).collect()
    }

    fn write(
        &self,
        key: &str,
        value: Value,
        condition: WriteCondition,
    ) -> BoxFuture<'static, Result<u64, StoreError>> {
        let (store, key) = (self.store.clone(), key.to_owned());
        let change = move |current: Option<&Record>| {
            let version = current.filter(|it| !it.is_deleted()).map(|record| record.version);
            condition.check("", version).ok().map(|()| value.clone().into())
        };
        Box::pin(async move {
            store.update(&key, change).await.map(|it| it.version).map_err(|error| match error {
                WriteError::Declined(key) => StoreError::Conflict { key },
                error => StoreError::Io { location: key, source: std::io::Error::other(error) },
            })
        })
    }
}

fn record_to_object(record: Record) -> Option<StoredObject> {
    let Record { key, version, value, .. } = record;
    (!value.is_null()).then_some(StoredObject { key, version, value })
}

impl Store for ObjectStore {
    fn list(&self, prefix: &str) -> BoxFuture<'static, Result<Vec<StoredObject>, StoreError>> {
        Box::pin(std::future::ready(Ok(self.list_objects(prefix))))
    }

    fn get(&self, key: &str) -> BoxFuture<'static, Result<Option<StoredObject>, StoreError>> {
        Box::pin(std::future::ready(Ok(self.store.get(key).and_then(record_to_object))))
    }

    fn put(
        &self,
        key: &str,
        value: Value,
        condition: WriteCondition,
    ) -> BoxFuture<'static, Result<u64, StoreError>> {
        self.write(key, value, condition)
    }

    fn delete(
        &self,
        key: &str,
        condition: WriteCondition,
    ) -> BoxFuture<'static, Result<(), StoreError>> {
        if self.store.value(key).is_none() {
            return Box::pin(std::future::ready(condition.check(key, None)));
        }
        let write = self.write(key, Value::Null, condition);
        Box::pin(async { write.await.map(drop) })
    }

    fn watch(&self, prefix: &str) -> mpsc::Receiver<StoreEvent> {
        let (sender, receiver) = mpsc::channel(64);
        let (store, prefix) = (self.clone(), prefix.to_owned());
        tasks::spawn(async move {
            let (mut changes, mut known) = (store.changes.subscribe(), None);
            while send_changes(&mut known, store.list_objects(&prefix), &sender).await {
                tokio::select! {
                    _ = changes.changed() => {}
                    () = sender.closed() => return,
                }
            }
        });
        receiver
    }
}
