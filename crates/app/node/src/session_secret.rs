//! The default secret for login sessions: derived from the cluster secret, or stored.

use std::path::Path;

use auth::session_secrets;
use serde_json::json;
use storage::store::{DirectoryStore, Store, StoreError, WriteCondition};

/// Derives the session secrets from the cluster's ticket seeds. The first is the primary one.
pub(crate) fn init_from_seeds(seeds: &[[u8; 32]]) {
    let secret = |seed: &[u8; 32]| auth::hash_parts(&[b"sessions", seed]);
    session_secrets::set_secrets(&seeds.iter().map(secret).collect::<Vec<_>>());
}

/// Loads the secret of a standalone node, or stores one when it is needed.
pub(crate) async fn init_standalone(data_dir: &Path) -> Result<(), StoreError> {
    let store = DirectoryStore::new(data_dir);
    match load_secret(&store, STORAGE_KEY).await? {
        Some(secret) => session_secrets::set_secrets(&[secret]),
        None => drop(tasks::spawn(persist_on_first_use(store))),
    }
    Ok(())
}

pub(crate) async fn load_secret(
    store: &DirectoryStore,
    name: &str,
) -> Result<Option<[u8; 32]>, StoreError> {
    let Some(object) = store.get(name).await? else { return Ok(None) };
    Ok(object.value.get("secret").and_then(|secret| serde_json::from_value(secret.clone()).ok()))
}

/// Stores the secret of this process as soon as a login needs one.
async fn persist_on_first_use(store: DirectoryStore) {
    let secret = session_secrets::wait_for_secret_request().await;
    match store.put(STORAGE_KEY, json!({"secret": secret}), WriteCondition::Absent).await {
        Ok(_) => {}
        // Another process stored one first.
        Err(StoreError::Conflict { .. }) => {
            if let Ok(Some(theirs)) = load_secret(&store, STORAGE_KEY).await {
                session_secrets::set_secrets(&[theirs, secret]);
            }
        }
        Err(error) => {
            tracing::warn!(%error, "failed to store the session secret; users must log in again after a restart");
        }
    }
}

const STORAGE_KEY: &str = "sessions/secret";

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;

    #[tokio::test]
    async fn session_secret_is_persisted_on_first_use() {
        let folder = TempDir::new("sessions");
        let store = DirectoryStore::new(folder.path());
        assert_eq!(load_secret(&store, STORAGE_KEY).await.expect("no fault"), None);
        let _ = auth::CookieCipher::new("");
        persist_on_first_use(DirectoryStore::new(folder.path())).await;
        assert!(load_secret(&store, STORAGE_KEY).await.expect("no fault").is_some());
    }
}
