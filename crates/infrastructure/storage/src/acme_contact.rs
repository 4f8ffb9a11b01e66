//! The ACME contact address that an owner enters in the dashboard. The editor writes it, and
//! resolvers without `email` read it.

use crate::store::{Store, StoreError, WriteCondition};

/// Returns the stored email address. It is empty if an owner has removed it.
pub async fn read(store: &dyn Store) -> Result<Option<String>, StoreError> {
    Ok(store.get(KEY).await?.and_then(|object| object.value.as_str().map(str::to_owned)))
}

pub async fn write(store: &dyn Store, email: &str) -> Result<(), StoreError> {
    store.put(KEY, email.into(), WriteCondition::Any).await.map(drop)
}

const KEY: &str = "settings/acme-contact";
