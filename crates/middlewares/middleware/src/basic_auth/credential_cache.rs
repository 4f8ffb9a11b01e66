//! Cache of verified credentials that does not store the credentials themselves.

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use util::SetAssociativeTable;

use super::BasicCredentials;

/// A bounded set of credential HMACs.
///
/// The HMAC key is a per-process secret, so neither memory dumps nor timing reveal passwords. The
/// set starts empty whenever the user list changes.
pub(crate) struct CredentialCache {
    key: hmac::Key,
    /// An evicted entry that is still in use costs one more password hash.
    macs: SetAssociativeTable<[u8; 32], SET_COUNT, WAYS>,
}

/// Few sets, because every middleware has a table and most have few users.
const SET_COUNT: usize = 32;
const WAYS: usize = 64;

impl CredentialCache {
    pub(crate) fn new() -> Result<Self, String> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).map_err(|_| {
            "basicAuth: failed to generate a key for the credential cache".to_owned()
        })?;
        Ok(Self { key, macs: SetAssociativeTable::default() })
    }

    pub(crate) fn contains(&self, credentials: &BasicCredentials) -> bool {
        let tag = self.compute_mac(credentials);
        self.macs.find_map(tag[0].into(), |own| (*own == tag).then_some(())).is_some()
    }

    pub(crate) fn insert(&self, credentials: &BasicCredentials) {
        let tag = self.compute_mac(credentials);
        self.macs.replace(tag[0].into(), |own| *own == tag, Some(tag));
    }

    fn compute_mac(&self, credentials: &BasicCredentials) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.key);
        context.update(&(credentials.user.len() as u64).to_le_bytes());
        context.update(credentials.user.as_bytes());
        context.update(&credentials.password);
        let mut tag = [0; 32];
        tag.copy_from_slice(context.sign().as_ref());
        tag
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials(user: &str, password: &str) -> BasicCredentials {
        BasicCredentials { user: user.to_owned(), password: password.as_bytes().to_vec() }
    }

    #[test]
    fn cache_matches_only_exact_credentials() {
        let proven = CredentialCache::new().expect("randomness");
        proven.insert(&credentials("user", "password"));
        assert!(proven.contains(&credentials("user", "password")));
        assert!(!proven.contains(&credentials("user", "passwor")));
        assert!(!proven.contains(&credentials("userp", "assword")));
    }

    #[test]
    fn oldest_credentials_are_evicted() {
        let proven = CredentialCache::new().expect("randomness");
        for number in 0..3 * SET_COUNT * WAYS {
            proven.insert(&credentials("user", &number.to_string()));
        }
        assert!(!proven.contains(&credentials("user", "0")));
        assert!(proven.contains(&credentials("user", &(3 * SET_COUNT * WAYS - WAYS).to_string())));
    }
}
