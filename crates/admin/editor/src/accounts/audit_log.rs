//! Records each change to an account, in the application log and for the Users page.
//!
//! These records are apart from the edit history: only owners may read them, they cannot be undone,
//! and a user who changes a password many times must not evict the edits.

use std::collections::BTreeSet;
use std::net::IpAddr;

use auth::unix_now;
use replication::ReplicatedStore;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::store::{DirectoryStore, Store, WriteCondition};
use tokio::runtime::Handle;
use util::CompactSort;

use super::account::{Account, Users};
use super::storage_error;
use crate::authorization::Role;
use crate::config_dir::sha256_hex;
use crate::error::EditorError;

/// The latest changes to accounts. In a cluster, each node writes a record of its own.
pub(super) struct AuditLog {
    local: DirectoryStore,
    shared: Option<ReplicatedStore>,
    runtime: Handle,
}

/// Who makes a change.
#[derive(Clone, Copy)]
pub(super) struct Actor<'a> {
    pub(super) name: &'a str,
    pub(super) client_ip: Option<IpAddr>,
}

/// A stored change. It holds no secret.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct AccountChange {
    /// Unix time in seconds.
    time: u64,
    who: String,
    from: Option<IpAddr>,
    user: String,
    change: String,
}

impl AuditLog {
    pub(super) fn new(
        local: DirectoryStore,
        shared: Option<ReplicatedStore>,
        runtime: Handle,
    ) -> Self {
        Self { local, shared, runtime }
    }

    /// Records how two versions of the users differ. Callers must not run concurrently.
    pub(super) fn record(&self, actor: Actor<'_>, old: &Users, new: &Users) {
        let mut changes = Vec::new();
        for user in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            let Some(change) = describe(old.get(user), new.get(user)) else { continue };
            let (who, from) = (actor.name.to_owned(), actor.client_ip);
            let address = from.map(tracing::field::display);
            tracing::info!(user, change, by = who, from = address, "account changed");
            changes.push(AccountChange { time: unix_now(), who, from, user: user.clone(), change });
        }
        if !changes.is_empty() {
            // The change is in effect, and the error is logged.
            let _ = self.append(changes);
        }
    }

    /// Returns the changes made on all nodes, newest first.
    pub(super) fn list(&self) -> Result<Value, EditorError> {
        let mut changes = self.read_own()?;
        if let Some(shared) = &self.shared {
            let own_key = node_key(shared);
            let others = shared.list(NODES_PREFIX).into_iter().filter(|it| it.key != own_key);
            changes.extend(others.flat_map(|record| decode(Some(record.value))));
        }
        changes.compact_sort_by_key(|change| change.time);
        let view = |change: &AccountChange| {
            let mut view = json!(change);
            view["time"] = crate::format_rfc3339(change.time).into();
            view
        };
        Ok(changes.iter().rev().take(CHANGES_MAX).map(view).collect())
    }

    fn append(&self, new: Vec<AccountChange>) -> Result<(), EditorError> {
        let mut changes = self.read_own()?;
        changes.extend(new);
        let value = json!(changes[changes.len().saturating_sub(CHANGES_MAX)..]);
        let stored = self.local.put(LOCAL_KEY, value.clone(), WriteCondition::Any);
        self.runtime.block_on(stored).map_err(storage_error)?;
        if let Some(shared) = &self.shared {
            self.runtime.block_on(shared.put(&node_key(shared), value)).map_err(storage_error)?;
        }
        Ok(())
    }

    /// A node that has lost its `dataDir` continues its shared record.
    fn read_own(&self) -> Result<Vec<AccountChange>, EditorError> {
        let local = self.runtime.block_on(self.local.get(LOCAL_KEY)).map_err(storage_error)?;
        let shared = || self.shared.as_ref().and_then(|store| store.value(&node_key(store)));
        Ok(decode(local.map(|object| object.value).or_else(shared)))
    }
}

fn decode(value: Option<Value>) -> Vec<AccountChange> {
    value.and_then(|value| serde_json::from_value(value).ok()).unwrap_or_default()
}

fn node_key(store: &ReplicatedStore) -> String {
    format!("{NODES_PREFIX}{}", sha256_hex(store.node_name().as_bytes()))
}

/// Returns `None` if only the state of logins has changed, such as the last TOTP code.
fn describe(old: Option<&Account>, new: Option<&Account>) -> Option<String> {
    let (old, new) = match (old, new) {
        (Some(old), Some(new)) => (old, new),
        (None, new) => return new.map(|new| format!("added as {}", permissions(new))),
        (Some(_), None) => return Some("removed".to_owned()),
    };
    let mut parts = Vec::new();
    if permissions(old) != permissions(new) {
        parts.push(format!("changed from {} to {}", permissions(old), permissions(new)));
    } else if old.hosts != new.hosts {
        parts.push("allowed hosts changed".to_owned());
    }
    if old.password != new.password {
        parts.push("password changed".to_owned());
    }
    if old.factor != new.factor {
        let state = if new.factor.is_some() { "enabled" } else { "disabled" };
        parts.push(format!("two-factor authentication {state}"));
    }
    if old.unconfirmed && !new.unconfirmed && new.role == Role::Owner {
        parts.push("confirmed for backups".to_owned());
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn permissions(account: &Account) -> String {
    match (account.role, &account.hosts) {
        (Role::Editor, Some(hosts)) => {
            let hosts = hosts.join(", ");
            match hosts.char_indices().nth(HOSTS_LENGTH_MAX) {
                Some((end, _)) => format!("editor of {}…", &hosts[..end]),
                None => format!("editor of {hosts}"),
            }
        }
        (Role::Editor, None) => "editor of all hosts".to_owned(),
        (role, _) => role.as_str().to_owned(),
    }
}

const LOCAL_KEY: &str = "editor/account-changes";
const NODES_PREFIX: &str = "editor/account-changes-by-node/";
/// These two keep a node's record below the value size limit of every store.
const CHANGES_MAX: usize = 200;
const HOSTS_LENGTH_MAX: usize = 300;
