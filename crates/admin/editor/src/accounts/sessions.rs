//! Sessions of the editor's users, in encrypted cookies.

use std::sync::OnceLock;

use auth::cookies::{CookieSettings, SameSite};
use auth::revocations::{self, FOREVER, Revocation, RevocationKey};
use auth::{CookieCipher, KeyDerivationContext, TokenHash, hash_parts, random_id, unix_now};
use http::HeaderValue;
use serde::{Deserialize, Serialize};

use super::account::Account;
use crate::api_request::EditorRequest;

/// Issues, opens and revokes session cookies.
#[derive(Default)]
pub(super) struct SessionCookies {
    cipher: OnceLock<CookieCipher>,
}

/// The content of a session cookie.
#[derive(Serialize, Deserialize)]
pub(super) struct Session {
    id: String,
    pub(super) name: String,
    began: u64,
    /// Binds the session to one account and one password, independently of the clock. It also keeps
    /// data nodes, which know the cookie key but no password hash, from issuing sessions.
    credential: TokenHash,
}

impl SessionCookies {
    /// Returns the sessions in a request that have not expired and are not revoked.
    pub(super) fn valid_sessions(&self, request: &EditorRequest) -> Vec<Session> {
        let open = |sealed: &String| {
            let session = self.cipher().open(key_context(&request.host), sealed)?;
            let session: Session = serde_json::from_slice(&session).ok()?;
            let is_over = session.began + SESSION_SECONDS <= unix_now()
                || session.revocation_key().revoked_at().is_some();
            (!is_over).then_some(session)
        };
        cookie_settings()
            .read_values(request.cookies.iter(), request.is_https)
            .iter()
            .filter_map(open)
            .collect()
    }

    /// Returns the `Set-Cookie` values of a new session, or `None` if the random number generator
    /// fails.
    pub(super) fn issue(
        &self,
        request: &EditorRequest,
        name: &str,
        account: &Account,
    ) -> Option<Vec<HeaderValue>> {
        let credential = credential_hash(account);
        let session =
            Session { id: random_id()?, name: name.to_owned(), began: unix_now(), credential };
        let sealed =
            self.cipher().seal(key_context(&request.host), serde_json::to_vec(&session).ok()?)?;
        cookie_settings().set_cookie_headers(&sealed, 0, request.is_https)
    }

    /// Revokes the sessions in a request on all nodes. Fails if a revocation is not stored.
    pub(super) async fn revoke(&self, request: &EditorRequest) -> Result<(), String> {
        let revoke = |session: Session| {
            let expires_at = session.began + SESSION_SECONDS;
            revocations::revoke(Revocation {
                key: session.revocation_key(),
                revoked_at: FOREVER,
                expires_at,
            })
        };
        let writes: Vec<_> = self.valid_sessions(request).into_iter().map(revoke).collect();
        for write in writes {
            write.await?;
        }
        Ok(())
    }

    /// Returns the `Set-Cookie` values that delete the cookie.
    pub(super) fn removal_cookies(request: &EditorRequest) -> Vec<HeaderValue> {
        cookie_settings().removal_headers(1, request.is_https)
    }

    fn cipher(&self) -> &CookieCipher {
        self.cipher.get_or_init(|| CookieCipher::new(""))
    }
}

impl Session {
    /// Returns `true` if the session is valid for the account that has its name.
    pub(super) fn is_valid_for(&self, account: &Account) -> bool {
        self.credential == credential_hash(account)
    }

    fn revocation_key(&self) -> RevocationKey {
        RevocationKey::new("editor", "", "sid", &self.id)
    }
}

/// Each password hash has a random salt, so a new account of the same name differs even with the
/// same password.
fn credential_hash(account: &Account) -> TokenHash {
    hash_parts(&[account.password.as_bytes()])
}

fn cookie_settings() -> CookieSettings {
    CookieSettings {
        name: "ferrovia-editor".to_owned(),
        path: "/".to_owned(),
        domain: String::new(),
        max_age: Some(SESSION_SECONDS),
        same_site: SameSite::Strict,
        is_http_only: true,
        is_secure: false,
    }
}

fn key_context(host: &str) -> KeyDerivationContext<'_> {
    KeyDerivationContext { kind: "editor", name: "ferrovia-editor", domain: host }
}

const SESSION_SECONDS: u64 = 12 * 3600;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_without_a_credential_is_rejected() {
        let mut session = serde_json::json!({"id": "a", "name": "tom", "began": unix_now()});
        assert!(Session::deserialize(&session).is_err());
        session["credential"] = serde_json::json!(hash_parts(&[b"$2b$10$a"]));
        assert!(Session::deserialize(&session).is_ok());
    }
}
