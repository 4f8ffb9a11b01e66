//! Stores the users: in one object in `dataDir`, or in a cluster as one record each.
//!
//! In a cluster the object mirrors the records, so that a removed user stays removed on a node
//! that leaves the cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use replication::{PendingWrite, Record, ReplicatedStore, WriteError};
use serde_json::{Value, json};
use storage::store::{DirectoryStore, Store, WriteCondition};
use tokio::runtime::Handle;

use super::account::{Account, Revisions, Users};
use super::audit_log::{Actor, AuditLog};
use super::storage_error;
use super::user_records::{NamedAccount, UserRecords, imported_key, shared_key};
use crate::error::{Durability, EditorError};
use crate::records::await_writes;

pub(super) struct UserStore {
    local: DirectoryStore,
    shared: Option<ReplicatedStore>,
    runtime: Handle,
    /// Whether the records have the local users. Until then, no user can log in.
    is_imported: AtomicBool,
    /// Serializes updates.
    update_lock: Mutex<()>,
    pub(super) audit_log: AuditLog,
}

/// Who changes which users.
#[derive(Clone, Copy)]
pub(super) enum ChangedBy<'a> {
    /// A user changes their own account, wherever it is the same as on this node.
    User(&'a str),
    /// An owner decides these accounts for all nodes.
    Owner(&'a [String]),
}

impl UserStore {
    pub(super) fn new(
        local: DirectoryStore,
        shared: Option<ReplicatedStore>,
        runtime: Handle,
    ) -> Self {
        Self {
            audit_log: AuditLog::new(local.clone(), shared.clone(), runtime.clone()),
            local,
            shared,
            runtime,
            is_imported: AtomicBool::default(),
            update_lock: Mutex::default(),
        }
    }

    /// Returns the users that can log in on this node.
    pub(super) fn users(&self) -> Result<Users, EditorError> {
        match self.records()? {
            Some((records, node)) => Ok(records.users_on_node(node)),
            None => self.get_local(USERS_KEY)?.map_or_else(|| Ok(Users::new()), parse_users),
        }
    }

    /// Returns `true` if this or another node has a user.
    pub(super) fn has_users(&self) -> Result<bool, EditorError> {
        match self.records()? {
            Some((records, _)) => Ok(records.has_users()),
            None => Ok(!self.users()?.is_empty()),
        }
    }

    /// In a cluster, returns the records and the name of this node.
    pub(super) fn records(&self) -> Result<Option<(UserRecords, &str)>, EditorError> {
        let Some(shared) = &self.shared else { return Ok(None) };
        match self.is_imported.load(Ordering::Acquire) {
            true => Ok(Some((UserRecords::load(shared), shared.node_name()))),
            false => Err(EditorError::internal("failed to read the users: see the log")),
        }
    }

    /// Changes users, and records that. `change` runs again if another node has changed them meanwhile.
    pub(super) fn update<T>(
        &self,
        changed_by: ChangedBy<'_>,
        actor: Actor<'_>,
        change: impl Fn(&mut Users) -> Result<T, EditorError>,
    ) -> Result<T, EditorError> {
        let _one = self.update_lock.lock().unwrap_or_else(PoisonError::into_inner);
        for _ in 0..ATTEMPTS_MAX {
            let (Some(shared), Some((records, node))) = (&self.shared, self.records()?) else {
                let old = self.users()?;
                let mut users = old.clone();
                let result = change(&mut users)?;
                self.put_local(USERS_KEY, json!(users))?;
                self.audit_log.record(actor, &old, &users);
                return Ok(result);
            };
            let old = records.users_on_node(node);
            let mut users = old.clone();
            let result = change(&mut users)?;
            let plans = match changed_by {
                ChangedBy::User(name) => vec![plan_user_writes(&records, node, name, &users)],
                ChangedBy::Owner(names) => {
                    names.iter().map(|name| plan_owner_writes(&records, name, &users)).collect()
                }
            };
            if let Some(durability) = self.runtime.block_on(write_all(shared, plans))? {
                self.audit_log.record(actor, &old, &users);
                return durability.into_result().map(|()| result);
            }
        }
        Err(EditorError::internal("another node keeps changing this user: try again"))
    }

    /// Adds the local users to the records, unless they are a mirror of these.
    pub(super) fn import_local_users(&self) -> Result<(), EditorError> {
        let Some(shared) = &self.shared else { return Ok(()) };
        let mut writes = Vec::new();
        if let Some(local) = self.get_local(USERS_KEY)?.filter(|it| !is_mirror(it)) {
            let (local, mirrored) = (
                parse_users(local)?,
                self.get_local(LAST_MIRROR_KEY)?.map(parse_users).transpose()?,
            );
            // Without a mirror, this may be a backup from before an earlier import.
            let is_first = mirrored.is_none();
            let mirrored = mirrored.unwrap_or_default();
            let is_changed = |(name, account): &(&String, &Account)| {
                mirrored.get(*name).map(Account::access_fields) != Some(account.access_fields())
            };
            for (name, account) in local.iter().filter(is_changed) {
                let value = encode_account(name, Some(account.clone()));
                writes.push(
                    shared.update(&imported_key(name, shared.node_name()), move |current| {
                        (current.is_none() || !is_first).then(|| value.clone().into())
                    }),
                );
            }
            let removed = mirrored.keys().filter(|name| !local.contains_key(*name));
            writes.extend(removed.map(|name| shared.put(&shared_key(name), Value::Null)));
        }
        let mut durability = Durability::default();
        durability.defer_not_durable(self.runtime.block_on(await_writes(writes)))?;
        self.is_imported.store(true, Ordering::Release);
        durability.into_result()
    }

    /// Writes this node's users to the local object.
    pub(super) fn mirror_to_disk(&self) -> Result<(), EditorError> {
        let (Some(shared), Ok(Some((records, node)))) = (&self.shared, self.records()) else {
            return Ok(());
        };
        let mut users = json!(records.users_on_node(node));
        // A standalone node drops the mark when it writes the object.
        let accounts = users.as_object_mut().into_iter().flat_map(|it| it.values_mut());
        accounts.for_each(|account| account[MIRRORED_FIELD] = true.into());
        if self.get_local(USERS_KEY)?.unwrap_or_else(|| json!({})) == users {
            return Ok(());
        }
        // The object may be the only copy on disk.
        self.runtime
            .block_on(shared.flush())
            .map_err(|it| EditorError::internal(it.to_string()))?;
        self.put_local(USERS_KEY, users.clone())?;
        self.put_local(LAST_MIRROR_KEY, users)
    }

    fn get_local(&self, key: &str) -> Result<Option<Value>, EditorError> {
        Ok(self.runtime.block_on(self.local.get(key)).map_err(storage_error)?.map(|it| it.value))
    }

    fn put_local(&self, key: &str, value: Value) -> Result<(), EditorError> {
        self.runtime
            .block_on(self.local.put(key, value, WriteCondition::Any))
            .map_err(storage_error)?;
        Ok(())
    }
}

/// A compare-and-swap of one record.
struct PlannedWrite {
    key: String,
    expected: Option<Record>,
    value: Value,
}

impl PlannedWrite {
    fn for_record(record: &Record, value: Value) -> Self {
        Self { key: record.key.clone(), expected: Some(record.clone()), value }
    }

    fn start(self, store: &ReplicatedStore) -> PendingWrite {
        let Self { key, expected, value } = self;
        store.update(&key, move |current| {
            (current == expected.as_ref()).then(|| value.clone().into())
        })
    }
}

/// Writes each user's records in order. Returns `None` if another node has changed one.
async fn write_all(
    store: &ReplicatedStore,
    plans: Vec<Vec<PlannedWrite>>,
) -> Result<Option<Durability>, EditorError> {
    let mut durability = Durability::default();
    for write in plans.into_iter().flatten() {
        match write.start(store).await {
            Err(WriteError::Declined(_)) => return Ok(None),
            written => durability.defer_not_durable(written.map(drop).map_err(Into::into))?,
        }
    }
    Ok(Some(durability))
}

/// Updates the records that have the account that this node uses.
fn plan_user_writes(
    records: &UserRecords,
    node: &str,
    name: &str,
    users: &Users,
) -> Vec<PlannedWrite> {
    let user = records.get(name);
    let old = user.and_then(|user| records.account_on_node(user, node));
    let (Some(user), Some(old), Some(mut new)) = (user, old, users.get(name).cloned()) else {
        return Vec::new();
    };
    new.revisions.password += u64::from(new.password != old.password);
    new.revisions.factor += u64::from(new.factor != old.factor);
    let value = encode_account(name, Some(new));
    let same = user
        .records()
        .filter(|it| it.account.as_ref().map(Account::access_fields) == Some(old.access_fields()));
    same.map(|it| PlannedWrite::for_record(&it.record, value.clone())).collect()
}

/// Writes the shared record, and deletes the imported ones.
fn plan_owner_writes(records: &UserRecords, name: &str, users: &Users) -> Vec<PlannedWrite> {
    let user = records.get(name);
    let shared = user.and_then(|user| user.shared.as_ref());
    let old = shared.and_then(|shared| shared.account.as_ref());
    let mut new = users.get(name).cloned();
    if let Some(new) = new.as_mut().filter(|new| old.is_none_or(|it| it.password != new.password)) {
        let reset = shared.map_or(0, |it| it.record.version).saturating_add(1);
        new.revisions = Revisions { reset, password: 0, ..new.revisions };
    }
    let expected = shared.map(|it| it.record.clone());
    let shared = PlannedWrite { key: shared_key(name), expected, value: encode_account(name, new) };
    let imported =
        user.into_iter().flat_map(|user| user.imported_by_node.values()).map(|it| &it.record);
    let imported = imported.filter(|it| !it.is_deleted() || it.conflict().is_some());
    [shared]
        .into_iter()
        .chain(imported.map(|it| PlannedWrite::for_record(it, Value::Null)))
        .collect()
}

fn encode_account(name: &str, account: Option<Account>) -> Value {
    json!(account.map(|account| NamedAccount { name: name.to_owned(), account }))
}

fn is_mirror(users: &Value) -> bool {
    users
        .as_object()
        .is_some_and(|users| users.values().all(|account| account[MIRRORED_FIELD] == true))
}

/// Fails closed: a corrupt file must not re-enable first-owner setup.
fn parse_users(users: Value) -> Result<Users, EditorError> {
    serde_json::from_value(users).map_err(storage_error)
}

const USERS_KEY: &str = "editor/users";
/// A copy of the last mirror, which shows what has changed outside a cluster since.
const LAST_MIRROR_KEY: &str = "editor/mirrored-users";
const MIRRORED_FIELD: &str = "isMirrored";
const ATTEMPTS_MAX: usize = 5;
