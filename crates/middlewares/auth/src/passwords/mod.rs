//! Verification of passwords and API keys against the hashes that `htpasswd` writes.
//!
//! A slow hash blocks its thread. The caller decides where it runs, and caches the result.

mod credential_cache;
mod md5_crypt;
mod password_hash;

pub use self::credential_cache::{CredentialCache, CredentialMac};
pub use self::password_hash::{PasswordHash, encoded_sha1};
