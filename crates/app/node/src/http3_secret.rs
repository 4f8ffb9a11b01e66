//! The secret for QUIC stateless resets, which tell HTTP/3 clients that their connection ended with
//! the previous process (RFC 9000, 10.3).

use std::path::Path;

use config::static_config::StaticConfiguration;
use serde_json::json;
use storage::store::{DirectoryStore, Store, StoreError, WriteCondition};

use crate::session_secret::load_secret;

/// Sets a secret that the next process will also have: derived from the cluster secret, or stored
/// in the data directory.
pub(crate) async fn init(
    configuration: &StaticConfiguration,
    data_dir: &Path,
    seeds: &[[u8; 32]],
) -> Result<(), StoreError> {
    if configuration.entry_points.values().all(|it| it.http3.is_none()) {
        return Ok(());
    }
    let secret = match seeds.first() {
        Some(seed) => Some(auth::hash_parts(&[b"http3", seed])),
        None => load_or_create_secret(&DirectoryStore::new(data_dir)).await?,
    };
    if let Some(secret) = secret {
        tls::quic::set_persistent_secret(secret);
    }
    Ok(())
}

async fn load_or_create_secret(store: &DirectoryStore) -> Result<Option<[u8; 32]>, StoreError> {
    if let Some(secret) = load_secret(store, STORAGE_KEY).await? {
        return Ok(Some(secret));
    }
    let Some(secret) = tls::quic::generate_secret() else { return Ok(None) };
    match store.put(STORAGE_KEY, json!({"secret": secret}), WriteCondition::Absent).await {
        Ok(_) => Ok(Some(secret)),
        // Another process stored one first.
        Err(StoreError::Conflict { .. }) => load_secret(store, STORAGE_KEY).await,
        Err(error) => Err(error),
    }
}

const STORAGE_KEY: &str = "http3/secret";

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;

    #[tokio::test]
    async fn http3_secret_persists_across_restarts() {
        let folder = TempDir::new("http3-secret");
        let first =
            load_or_create_secret(&DirectoryStore::new(folder.path())).await.expect("no fault");
        assert!(first.is_some());
        assert_eq!(
            load_or_create_secret(&DirectoryStore::new(folder.path())).await.expect("no fault"),
            first
        );
    }
}
