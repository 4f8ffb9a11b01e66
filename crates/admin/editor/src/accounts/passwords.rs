//! Verifies passwords, with throttling.

use std::time::Instant;

use auth::random_id;

use super::account::Account;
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
        match self.reauthenticate(request, principal, password)?.unconfirmed {
            false => Ok(()),
            true => Err(EditorError::forbidden(
                "no owner has confirmed this account: ask another owner to set your password \
                 while entering their own, or run `ferrovia reset-password`",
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
        self.verify_password(request, &principal.name, password)
    }

    pub(super) fn verify_password(
        &self,
        request: &EditorRequest,
        name: &str,
        password: &str,
    ) -> Result<Account, EditorError> {
        let account = self.users()?.get(name).cloned();
        self.login_throttle.run_attempt(
            &[name, &request.client_ip.to_string()],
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
                    .ok_or_else(|| EditorError::unauthenticated("invalid username or password"))
            },
        )
    }

    fn decoy_hash(&self) -> &str {
        self.decoy_hash.get_or_init(|| {
            bcrypt::hash(random_id().unwrap_or_default(), BCRYPT_COST).unwrap_or_default()
        })
    }
}
