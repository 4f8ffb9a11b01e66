//! Sets a password without a login, for `ferrovia reset-password`.

use std::path::Path;
use std::sync::Arc;

use replication::{ReplicatedStore, SegmentFiles, StoreSettings};
use serde::{Deserialize, Serialize};
use storage::store::DirectoryStore;
use tokio::runtime::Handle;

use super::audit_log::Actor;
use super::user_store::ChangedBy;
use super::{AccountStore, hash_password};
use crate::Editor;
use crate::error::EditorError;

/// A new password for an existing user. It ends the user's sessions.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PasswordReset {
    pub name: String,
    pub password: String,
    pub disables_two_factor: bool,
}

impl PasswordReset {
    /// Changes a running node, and the nodes that it reaches. Blocks, and returns a summary.
    pub fn apply(&self, editor: &Editor) -> Result<String, String> {
        self.update(&editor.accounts).map_err(|it| it.message)
    }

    /// Changes the files of a stopped node. `cluster_node` is its name, if it is in a cluster.
    pub fn apply_offline(
        &self,
        data_dir: &Path,
        cluster_node: Option<&str>,
        runtime: &Handle,
    ) -> Result<String, String> {
        let open = |node| {
            let mut options = StoreSettings::new(node);
            options.disk = Some(Arc::new(SegmentFiles::new(data_dir.join("journal"))));
            runtime.block_on(ReplicatedStore::open(options))
        };
        let shared = cluster_node.map(open).transpose().map_err(|it| it.to_string())?;
        let accounts = AccountStore::new(DirectoryStore::new(data_dir), shared, runtime.clone());
        let summary = accounts.import_local_users().and_then(|()| self.update(&accounts));
        summary.inspect(|_| accounts.mirror_to_disk()).map_err(|it| it.message)
    }

    fn update(&self, accounts: &AccountStore) -> Result<String, EditorError> {
        let (name, hash) = (&self.name, hash_password(&self.password)?);
        let changed_by = ChangedBy::Owner(std::slice::from_ref(name));
        let actor = Actor { name: "command line", client_ip: None };
        let has_two_factor = accounts.store.update(changed_by, actor, |users| {
            let known = Vec::from_iter(users.keys().map(String::as_str)).join(", ");
            let unknown = || format!("unknown user {name:?}; the users are: {known}");
            let account = users.get_mut(name).ok_or_else(|| EditorError::bad_request(unknown()))?;
            account.set_password(hash.clone());
            account.unconfirmed = false;
            if self.disables_two_factor {
                account.remove_totp();
            }
            Ok(account.factor.is_some())
        })?;
        // A user who has forgotten a password has usually tried several.
        accounts.login_throttle.clear();
        tracing::info!(user = name, "password reset from the command line");
        let mut summary = format!("changed the password of {name}, and ended the user's sessions");
        if has_two_factor {
            summary += "\ntwo-factor authentication is still enabled; --disable-2fa disables it";
        }
        Ok(summary)
    }
}
