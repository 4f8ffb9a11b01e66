//! Local user accounts of the editor: passwords, two-factor authentication and sessions.

mod account;
mod allowed_hosts;
mod audit_log;
mod login_throttle;
mod password_reset;
mod passwords;
mod request_bodies;
mod sessions;
mod totp;
mod user_management;
mod user_records;
mod user_store;

use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Instant;

use auth::{random_id, unix_now};
use config::static_config::{Api, Editor as Settings};
use http::HeaderValue;
use replication::ReplicatedStore;
use serde::Deserialize;
use serde_json::{Value, json};
use storage::store::DirectoryStore;
use tokio::runtime::Handle;

use self::account::{Account, Users};
use self::audit_log::Actor;
use self::login_throttle::{LoginThrottle, ThrottleKey};
pub use self::password_reset::PasswordReset;
pub(crate) use self::request_bodies::SetupRequest;
use self::request_bodies::{LoginRequest, PasswordChangeRequest, TotpRequest};
use self::sessions::{Session, SessionCookies};
pub(crate) use self::user_records::UserDisagreements;
use self::user_store::{ChangedBy, UserStore};
use crate::api_request::EditorRequest;
use crate::authorization::{AuthMethod, Principal, Role};
use crate::error::EditorError;

/// The users and their logins.
pub(crate) struct AccountStore {
    store: UserStore,
    runtime: Handle,
    /// One-time setup key that creates the first owner.
    setup_key: Mutex<Option<String>>,
    login_throttle: LoginThrottle,
    sessions: SessionCookies,
    /// Hash of a random password, verified for unknown users to equalize timing.
    decoy_hash: OnceLock<String>,
}

/// A user who has just logged in, with the session's `Set-Cookie` values.
pub(crate) type NewSession = (Principal, Vec<HeaderValue>);

impl AccountStore {
    pub(crate) fn new(
        local: DirectoryStore,
        shared: Option<ReplicatedStore>,
        runtime: Handle,
    ) -> Self {
        Self {
            store: UserStore::new(local, shared, runtime.clone()),
            runtime,
            setup_key: Mutex::default(),
            login_throttle: LoginThrottle::default(),
            sessions: SessionCookies::default(),
            decoy_hash: OnceLock::new(),
        }
    }

    /// Returns the setup key for the first owner, generating it on first use. Returns `None` if an
    /// owner, a user or a token already exists.
    pub(crate) fn ensure_setup_key(&self, api: &Api, settings: &Settings) -> Option<String> {
        let has_others =
            !api.token.is_empty() || !api.token_file.is_empty() || !settings.owners.is_empty();
        let mut first = self.setup_key.lock().unwrap_or_else(PoisonError::into_inner);
        if has_others || self.store.has_users().is_ok_and(|has_users| has_users) {
            *first = None;
            return None;
        }
        if first.is_none() {
            *first = random_id();
        }
        first.clone()
    }

    /// Returns the available login methods.
    pub(crate) fn login_methods(
        &self,
        api: &Api,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        Ok(match self.store.has_users()? {
            true => json!(["password"]),
            false if self.ensure_setup_key(api, settings).is_some() => json!(["first"]),
            false => json!([]),
        })
    }

    /// Returns the user of the request's session, if any.
    pub(crate) fn session_principal(
        &self,
        request: &EditorRequest,
    ) -> Result<Option<Principal>, EditorError> {
        let sessions = self.sessions.valid_sessions(request);
        if sessions.is_empty() {
            return Ok(None);
        }
        Ok(find_principal(&sessions, &self.users()?))
    }

    pub(crate) fn log_in(&self, request: &EditorRequest) -> Result<NewSession, EditorError> {
        let LoginRequest { name, password, code } = parse_body(request)?;
        let account = self.verify_login(request, &name, &password)?;
        self.verify_code(request, &name, &account, code.as_deref())?;
        self.start_session(request, &name, &account)
    }

    /// Revokes the request's session on all nodes. Also returns the `Set-Cookie` values that delete
    /// it.
    pub(crate) fn log_out(
        &self,
        request: &EditorRequest,
    ) -> (Result<(), EditorError>, Vec<HeaderValue>) {
        let stored = self.runtime.block_on(self.sessions.revoke(request));
        let failed = |error| EditorError::internal(format!("failed to store the logout: {error}"));
        (stored.map_err(failed), SessionCookies::removal_cookies(request))
    }

    /// Creates the first owner.
    pub(crate) fn create_first_owner(
        &self,
        request: &EditorRequest,
        SetupRequest { key, name, password, .. }: SetupRequest,
        api: &Api,
        settings: &Settings,
    ) -> Result<NewSession, EditorError> {
        let expected = self.ensure_setup_key(api, settings);
        self.login_throttle.run_attempt(
            &[ThrottleKey::Address(request.client_ip)],
            Instant::now(),
            || {
                let is_right = expected.is_some_and(|expected| {
                    api_http::authorization::constant_time_eq(key.as_bytes(), expected.as_bytes())
                });
                if is_right {
                    Ok(())
                } else {
                    Err(EditorError::unauthenticated(
                        "the setup link is invalid or has already been used. A restart replaces an \
                     unused link: open the latest one in Ferrovia's log",
                    ))
                }
            },
        )?;
        validate_username(&name)?;
        let account = Account::new(hash_password(&password)?, Role::Owner, None);
        let changed_by = ChangedBy::Owner(std::slice::from_ref(&name));
        self.store.update(changed_by, actor(request, &name), |users| {
            // A concurrent request won the race.
            if self.store.has_users()? {
                return Err(EditorError::unauthenticated(
                    "the setup link is invalid or has already been used",
                ));
            }
            users.insert(name.clone(), account.clone());
            Ok(())
        })?;
        *self.setup_key.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.start_session(request, &name, &account)
    }

    /// Changes the caller's password.
    pub(crate) fn set_password(
        &self,
        request: &EditorRequest,
        principal: &Principal,
    ) -> Result<NewSession, EditorError> {
        let PasswordChangeRequest { password, new } = parse_body(request)?;
        let old = self.reauthenticate(request, principal, &password)?;
        let hash = hash_password(&new)?;
        let account = self.update_verified_account(request, &principal.name, &old, |account| {
            account.set_password(hash.clone());
            Ok(account.clone())
        })?;
        self.start_session(request, &principal.name, &account)
    }

    /// Reports whether the caller has two-factor authentication.
    pub(crate) fn totp_status(&self, caller: &Principal) -> Result<Value, EditorError> {
        let users = self.users()?;
        let account =
            users.get(&caller.name).filter(|_| caller.auth_method == AuthMethod::Password);
        Ok(json!({"factor": account.is_some_and(|it| it.factor.is_some())}))
    }

    /// Enables or disables two-factor authentication.
    pub(crate) fn set_totp(
        &self,
        request: &EditorRequest,
        principal: &Principal,
    ) -> Result<Value, EditorError> {
        let TotpRequest { password, secret, code, remove } = parse_body(request)?;
        let own = self.reauthenticate(request, principal, &password)?;
        let store = |factor: Option<String>, used| {
            self.update_verified_account(request, &principal.name, &own, |account| {
                (account.factor, account.used) = (factor.clone(), used);
                Ok(())
            })
        };
        let Some(secret) = secret.filter(|_| !remove) else {
            if remove {
                store(None, 0)?;
                return Ok(json!({"factor": false}));
            }
            let secret = totp::new_secret()
                .ok_or_else(|| EditorError::internal("failed to generate a random TOTP secret"))?;
            let uri = totp::provisioning_uri(&secret, &principal.name);
            return Ok(json!({"secret": secret, "uri": uri}));
        };
        let step =
            totp::matching_time_step(&secret, code.as_deref().unwrap_or_default(), unix_now());
        store(Some(secret), step.ok_or_else(EditorError::invalid_totp_code)?)?;
        Ok(json!({"factor": true}))
    }

    /// Verifies the TOTP code of a user whose password is verified, if that user has set one up.
    fn verify_code(
        &self,
        request: &EditorRequest,
        name: &str,
        verified: &Account,
        code: Option<&str>,
    ) -> Result<(), EditorError> {
        if verified.factor.is_none() {
            return Ok(());
        }
        // A request without a code only learns that one is required.
        let code =
            code.filter(|code| !code.is_empty()).ok_or_else(EditorError::invalid_totp_code)?;
        let verify = |account: &mut Account| account.verify_totp(code, unix_now());
        match self.update_verified_account(request, name, verified, verify)? {
            true => Ok(()),
            false => Err(EditorError::invalid_totp_code()),
        }
    }

    /// Changes the current state of an account whose password was verified against `verified`.
    /// Verifying takes long enough for an owner to change or replace the account in between.
    fn update_verified_account<T>(
        &self,
        request: &EditorRequest,
        name: &str,
        verified: &Account,
        change: impl Fn(&mut Account) -> Result<T, EditorError>,
    ) -> Result<T, EditorError> {
        self.store.update(ChangedBy::User(name), actor(request, name), |users| {
            let account =
                users.get_mut(name).filter(|account| account.password == verified.password);
            change(account.ok_or_else(|| {
                EditorError::unauthenticated("the account has changed; log in again")
            })?)
        })
    }

    /// Lists all users.
    pub(crate) fn list_users(&self) -> Result<Value, EditorError> {
        Ok(self.users()?.iter().map(|(name, account)| account.to_json(name)).collect())
    }

    /// Lists the latest changes to accounts.
    pub(crate) fn list_changes(&self) -> Result<Value, EditorError> {
        self.store.audit_log.list()
    }

    /// Gives all nodes the accounts that these users have on one node.
    pub(crate) fn resolve_user_conflicts(
        &self,
        request: &EditorRequest,
        owner: &Principal,
        names: &[String],
        node: &str,
    ) -> Result<Value, EditorError> {
        self.update_as_owner(request, owner, names, |users| {
            let records = self.store.records()?;
            let records =
                records.filter(|(it, own)| *own == node || it.importing_nodes.contains(node));
            let unknown =
                || EditorError::bad_request(format!("node {node:?} has no users of its own"));
            let (records, _) = records.ok_or_else(unknown)?;
            for name in names {
                let unknown = || EditorError::bad_request(format!("unknown user {name:?}"));
                match records.account_on_node(records.get(name).ok_or_else(unknown)?, node) {
                    Some(account) => users.insert(name.clone(), account.clone()),
                    None => users.remove(name),
                };
            }
            Ok(())
        })
    }

    /// Lists the users that differ between nodes or were changed concurrently.
    pub(crate) fn list_differing_users(&self) -> Value {
        let Ok(Some((records, own))) = self.store.records() else { return json!([]) };
        let UserDisagreements { differing_users, conflicting_users } = records.disagreements();
        let mut nodes = records.importing_nodes.clone();
        nodes.insert(own.to_owned());
        let view = |name: &String| {
            let version = |node: &String| {
                let account =
                    records.get(name).and_then(|user| records.account_on_node(user, node));
                json!({"node": node, "account": account.map(|it| it.to_json(name))})
            };
            let versions: Value = nodes.iter().map(version).collect();
            json!({"name": name, "isConflict": conflicting_users.contains(name), "versions": versions})
        };
        differing_users.union(&conflicting_users).map(view).collect()
    }

    pub(crate) fn user_disagreements(&self) -> UserDisagreements {
        let records = self.store.records().ok().flatten();
        records.map(|(records, _)| records.disagreements()).unwrap_or_default()
    }

    /// Shares the users that this node had before it joined a cluster.
    pub(crate) fn import_local_users(&self) -> Result<(), EditorError> {
        self.store.import_local_users()
    }

    /// Copies the cluster's users to `dataDir`. After a failure, the next change tries again.
    pub(crate) fn mirror_to_disk(&self) {
        let _ = self.store.mirror_to_disk();
    }

    /// Changes the named users, and returns all users.
    fn update_as_owner(
        &self,
        request: &EditorRequest,
        owner: &Principal,
        names: &[String],
        change: impl Fn(&mut Users) -> Result<(), EditorError>,
    ) -> Result<Value, EditorError> {
        self.store.update(ChangedBy::Owner(names), actor(request, &owner.name), |users| {
            // The caller may have been demoted or removed while the password was hashed.
            if owner.auth_method == AuthMethod::Password {
                let current = find_principal(&self.sessions.valid_sessions(request), users);
                current
                    .ok_or_else(|| EditorError::unauthenticated("the session is no longer valid"))?
                    .require_role(Role::Owner)?;
            }
            // With the token or a login middleware, the caller needs no account.
            let is_first_user = users.is_empty();
            change(users)?;
            match users.values().any(|account| account.role == Role::Owner) {
                true => Ok(()),
                false if is_first_user => {
                    Err(EditorError::bad_request("the first user must be an owner"))
                }
                false => {
                    Err(EditorError::bad_request("the last owner cannot be removed or demoted"))
                }
            }
        })?;
        self.list_users()
    }

    fn start_session(
        &self,
        request: &EditorRequest,
        name: &str,
        account: &Account,
    ) -> Result<NewSession, EditorError> {
        let cookies = self.sessions.issue(request, name, account);
        let cookies = cookies
            .ok_or_else(|| EditorError::internal("failed to generate a random session ID"))?;
        Ok((account.to_principal(name), cookies))
    }

    fn users(&self) -> Result<Users, EditorError> {
        self.store.users()
    }
}

fn actor<'a>(request: &EditorRequest, name: &'a str) -> Actor<'a> {
    Actor { name, client_ip: Some(request.client_ip) }
}

/// Returns the user of the first session that is valid for its account.
fn find_principal(sessions: &[Session], users: &Users) -> Option<Principal> {
    sessions.iter().find_map(|session| {
        let account = users.get(&session.name).filter(|account| session.is_valid_for(account))?;
        Some(account.to_principal(&session.name))
    })
}

/// Builds a `name:hash` entry for a user list such as `basicAuth.users`.
pub(crate) fn build_htpasswd_entry(request: &EditorRequest) -> Result<Value, EditorError> {
    let LoginRequest { name, password, .. } = parse_body(request)?;
    if name.is_empty() || name.contains(|it: char| it == ':' || it.is_control()) {
        return Err(EditorError::bad_request(
            "the username must not be empty or contain a colon or control character",
        ));
    }
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(EditorError::bad_request("the password must be 1 to 72 bytes long"));
    }
    let hash = bcrypt::hash(password, BCRYPT_COST).map_err(storage_error)?;
    Ok(json!({"user": format!("{name}:{hash}")}))
}

pub(crate) fn parse_body<'a, T: Deserialize<'a>>(
    request: &'a EditorRequest,
) -> Result<T, EditorError> {
    serde_json::from_slice(&request.body)
        .map_err(|error| EditorError::bad_request(format!("invalid request: {error}")))
}

fn validate_username(name: &str) -> Result<(), EditorError> {
    let is_forbidden = |character: char| character.is_control() || character == '`';
    match name.trim() != name || name.is_empty() || name.len() > 200 || name.contains(is_forbidden)
    {
        true => Err(EditorError::bad_request(format!("invalid username {name:?}"))),
        false => Ok(()),
    }
}

fn hash_password(password: &str) -> Result<String, EditorError> {
    if password.chars().count() < PASSWORD_LENGTH_MIN || password.len() > PASSWORD_BYTES_MAX {
        return Err(EditorError::bad_request(
            "the password must have at least 10 characters and at most 72 bytes",
        ));
    }
    bcrypt::hash(password, BCRYPT_COST).map_err(storage_error)
}

fn storage_error(error: impl std::fmt::Display) -> EditorError {
    tracing::error!(%error, "failed to read or write the editor's users");
    EditorError::internal("failed to read or write the users: see the log")
}

const PASSWORD_LENGTH_MIN: usize = 10;
/// bcrypt ignores any further bytes.
const PASSWORD_BYTES_MAX: usize = 72;
/// Same cost as `ferrovia hash-password`.
const BCRYPT_COST: u32 = 10;
