//! Authentication building blocks shared by the middlewares.
//!
//! Covers encrypted session cookies, claims and claim conditions, JWT verification and issuer keys,
//! OpenID Connect, LDAP and HTTP message signatures. This crate does not depend on the exchange
//! types. CPU-only work runs on the calling worker. Network I/O runs on the control plane's runtime
//! ([`ControlPlaneSpawner`]), where locks do not block requests.
//!
//! - Sessions: `session.rs`, `aead.rs`, `cookies.rs`
//! - Session keys and revocations in a cluster: `session_secrets.rs`, `revocations.rs`,
//!   `crates/app/node/src/session_revocations.rs`
//! - Tokens: `jwt.rs`, `jwks_verifier.rs`, `claims.rs`
//! - OpenID Connect and LDAP clients: `openid/`, `ldap/`
//! - Password hashes: `passwords/`
//! - Request signatures: `message_signature.rs`, `hmac_signature.rs`

mod aead;
pub mod ber;
pub mod claims;
mod control_runtime;
pub mod cookies;
mod document_cache;
mod form_encoding;
mod heap_size;
pub mod hmac_signature;
mod issuer_names;
mod jwks_verifier;
pub mod jwt;
pub mod ldap;
mod login_state;
pub mod message_signature;
pub mod openid;
pub mod passwords;
mod refresh_dedup;
mod required_session_data;
pub mod revocations;
mod session;
mod session_codec;
pub mod session_secrets;
mod signature_fields;
mod token_cache;
mod verification_keys;

pub use self::aead::{CookieCipher, KeyDerivationContext, TruncatedMac};
pub use self::control_runtime::ControlPlaneSpawner;
pub use self::document_cache::{
    AuthServerError, BackgroundRefreshable, CachedRemoteDocument, DocumentOrRedirect,
    DocumentRefreshOutcome, RetryingClient,
};
pub use self::form_encoding::{encode_form, find_parameter, without_parameter};
pub use self::heap_size::HeapSize;
pub use self::issuer_names::IssuerNames;
pub use self::jwks_verifier::{
    JwksSource, TokenVerifier, VerifyError, jwks_source_from_issuer, jwks_source_from_url,
};
pub use self::login_state::{BrowserBinding, LoginAttempt, random_id};
pub use self::required_session_data::{
    EmailStatusNeed, RequiredSessionData, SessionStorageRegistry,
};
pub use self::session::UserSession;
pub use self::token_cache::{TokenCache, TokenHash, hash_parts};
pub use self::verification_keys::{KeySet, KeySetError};

use std::time::SystemTime;

/// Returns the current Unix time in seconds.
#[must_use]
pub fn unix_now() -> u64 {
    util::unix_seconds(SystemTime::now())
}

/// Tolerated clock skew, in seconds.
pub const CLOCK_SKEW_SECONDS: u64 = 60;
