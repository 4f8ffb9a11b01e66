//! An owner adds, changes and removes users.

use serde_json::Value;

use super::account::{Account, Users};
use super::request_bodies::UserUpdateRequest;
use super::{AccountStore, allowed_hosts, hash_password, parse_body, validate_username};
use crate::api_request::EditorRequest;
use crate::authorization::{AuthMethod, Principal, Role};
use crate::error::EditorError;

/// How an owner has proven that a change does not come from a stolen session.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Confirmation {
    Missing,
    Token,
    Password,
}

impl AccountStore {
    /// Adds, changes or removes a user.
    pub(crate) fn update_user(
        &self,
        request: &EditorRequest,
        owner: &Principal,
    ) -> Result<Value, EditorError> {
        let mut change: UserUpdateRequest = parse_body(request)?;
        validate_username(&change.name)?;
        if let Some(Some(hosts)) = &mut change.hosts {
            *hosts = allowed_hosts::parse(hosts)?;
        }
        let hash = change.password.as_deref().map(hash_password).transpose()?;
        let confirmation = self.confirm_change(request, owner, &change)?;
        self.update_as_owner(request, owner, std::slice::from_ref(&change.name), |users| {
            apply(users, &change, hash.clone(), confirmation)
        })
    }

    fn confirm_change(
        &self,
        request: &EditorRequest,
        owner: &Principal,
        change: &UserUpdateRequest,
    ) -> Result<Confirmation, EditorError> {
        let password = change.current_password.as_deref();
        if change.remove_factor {
            let password = password.filter(|_| owner.auth_method == AuthMethod::Password);
            let password = password.ok_or_else(|| {
                EditorError::forbidden(
                    "disabling a user's two-factor authentication needs your own password and \
                     code; without an account, run `ferrovia reset-password --disable-2fa`",
                )
            })?;
            let own = self.confirmed_account(request, owner, password)?;
            self.verify_code(request, &owner.name, &own, change.code.as_deref())?;
            return Ok(Confirmation::Password);
        }
        Ok(match password {
            _ if owner.auth_method == AuthMethod::Token => Confirmation::Token,
            Some(password) => {
                self.confirm_password(request, owner, password)?;
                Confirmation::Password
            }
            None => Confirmation::Missing,
        })
    }
}

/// `hash` is that of the new password.
fn apply(
    users: &mut Users,
    change: &UserUpdateRequest,
    hash: Option<String>,
    confirmation: Confirmation,
) -> Result<(), EditorError> {
    let UserUpdateRequest { name, role, hosts, .. } = change;
    let is_unconfirmed = confirmation == Confirmation::Missing;
    let Some(account) = users.get_mut(name) else {
        if change.remove || change.update || change.remove_factor {
            return Err(EditorError::bad_request(format!(
                "unknown user {name:?}: the account may have been removed"
            )));
        }
        let hash =
            hash.ok_or_else(|| EditorError::bad_request("a new user requires a password"))?;
        let mut account = Account::new(hash, role.unwrap_or(Role::Viewer), hosts.clone().flatten());
        account.unconfirmed = is_unconfirmed;
        users.insert(name.clone(), account);
        return Ok(());
    };
    if change.create {
        return Err(EditorError::bad_request(format!("user {name:?} already exists")));
    }
    if change.remove {
        users.remove(name);
        return Ok(());
    }
    if *role == Some(Role::Owner) {
        match confirmation {
            // The owner vouches for this account. A script that repeats each role does not.
            Confirmation::Password => account.unconfirmed = false,
            Confirmation::Token => {}
            Confirmation::Missing => account.unconfirmed |= account.role != Role::Owner,
        }
    }
    account.role = role.unwrap_or(account.role);
    if let Some(hosts) = hosts {
        account.hosts.clone_from(hosts);
    }
    if let Some(hash) = hash {
        account.set_password(hash);
        account.unconfirmed = is_unconfirmed;
    }
    if change.remove_factor {
        account.remove_totp();
    }
    Ok(())
}
