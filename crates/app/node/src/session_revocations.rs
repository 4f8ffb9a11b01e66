//! Keeps the workers' revocation list equal to the replicated store.

use auth::revocations::{self, Revocation, RevocationKey};
use replication::kinds::REVOCATIONS_PREFIX;
use replication::{Event, ReplicatedStore, Update};

pub(crate) fn start(store: &ReplicatedStore) {
    store.subscribe(REVOCATIONS_PREFIX, |event| match event {
        Event::Changed(record) => {
            // A value from a later release revokes all sessions of the key.
            let at = record.value.as_u64().unwrap_or(revocations::FOREVER);
            parse_revocation_key(&record.key).inspect(|key| revocations::insert(*key, at));
        }
        Event::Expired(key) => _ = parse_revocation_key(key).map(revocations::remove),
    });
    let store = store.clone();
    revocations::set_writer(Box::new(move |Revocation { key, revoked_at: at, expires_at }| {
        let update = Update { value: at.into(), expires_at: Some(expires_at) };
        let write = store.put(&format!("{REVOCATIONS_PREFIX}{key}"), update);
        Box::pin(async { write.await.map(drop).map_err(|error| error.to_string()) })
    }));
}

fn parse_revocation_key(record_key: &str) -> Option<RevocationKey> {
    record_key.strip_prefix(REVOCATIONS_PREFIX)?.parse().ok()
}
