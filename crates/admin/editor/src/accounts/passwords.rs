//! Verifies passwords, with throttling.

use std::time::Instant;

use auth::random_id;

use super::account::Account;
use super::login_throttle::ThrottleKey;
use super::{AccountStore, BCRYPT_COST, PASSWORD_BYTES_MAX};
use crate::api_request::EditorRequest;
use crate::authorization::{AuthMethod, Principal};
use crate::error::EditorError;

impl AccountStore {
    /// Verifies the caller's password before a sensitive action.
    pub(crate) fn confirm_password(
        &self,
        request: &EditorRequest,
        principal: &Principal,
        password: &str,
    ) -> Result<(), EditorError> {
        self.confirmed_account(request, principal, password).map(drop)
    }

    /// Like [`Self::reauthenticate`], but denies an account that a stolen session may have made.
    pub(super) fn confirmed_account(
        &self,
        request: &EditorRequest,
        principal: &Principal,
        password: &str,
    ) -> Result<Account, EditorError> {
        let account = self.reauthenticate(request, principal, password)?;
        match account.unconfirmed {
            false => Ok(account),
            true => Err(EditorError::forbidden(
                "no owner has confirmed this account: ask another owner to edit it while entering \
                 their own password, or run `ferrovia reset-password`",
            )),
        }
    }

    /// Verifies the caller's password and returns their account.
    pub(super) fn reauthenticate(
        &self,
        request: &EditorRequest,
        principal: &Principal,
        password: &str,
    ) -> Result<Account, EditorError> {
        if principal.auth_method != AuthMethod::Password {
            return Err(EditorError::forbidden("this user has no local account"));
        }
        self.verify_password(request, &principal.name, password, "your current password is wrong")
    }

    pub(super) fn verify_login(
        &self,
        request: &EditorRequest,
        name: &str,
        password: &str,
    ) -> Result<Account, EditorError> {
        self.verify_password(request, name, password, "invalid username or password")
    }

    fn verify_password(
        &self,
        request: &EditorRequest,
        name: &str,
        password: &str,
        error_message: &str,
    ) -> Result<Account, EditorError> {
        let account = self.users()?.get(name).cloned();
        self.login_throttle.run_attempt(
            &[ThrottleKey::Name(name), ThrottleKey::Address(request.client_ip)],
            Instant::now(),
            || {
                // Verify against a decoy for unknown users, so that timing does not reveal which
                // users exist.
                let hash =
                    account.as_ref().map_or_else(|| self.decoy_hash(), |it| it.password.as_str());
                let is_right = password.len() <= PASSWORD_BYTES_MAX
                    && bcrypt::verify(password, hash).unwrap_or(false);
                account
                    .filter(|_| is_right)
                    .ok_or_else(|| EditorError::unauthenticated(error_message))
            },
        )
    }

    fn decoy_hash(&self) -> &str {
        self.decoy_hash.get_or_init(|| {
            bcrypt::hash(random_id().unwrap_or_default(), BCRYPT_COST).unwrap_or_default()
        })
    }
}
