//! Authenticated encryption (AES-256-GCM) with keys derived from a shared secret.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::rand;

use crate::cluster_auth::derive_key;
use crate::error::Error;

/// Encrypts values for storage in an untrusted store.
#[derive(Clone)]
pub struct StoreCipher {
    keys: Vec<[u8; 32]>,
}

impl StoreCipher {
    /// Derives the keys. The first secret encrypts, and all secrets decrypt.
    ///
    /// # Errors
    /// Fails if `secrets` is empty or key derivation fails.
    pub fn new(secrets: &[Vec<u8>]) -> Result<Self, Error> {
        let keys = secrets.iter().map(|secret| derive_key(secret, &[b"cluster store"]));
        let keys: Option<Vec<[u8; 32]>> = keys.collect();
        let keys = keys.filter(|keys| !keys.is_empty());
        let failed = || {
            Error::from(rustls::Error::General("failed to derive a key from the secret".to_owned()))
        };
        Ok(Self { keys: keys.ok_or_else(failed)? })
    }

    /// Encrypts `plain`. Returns `None` if the system RNG fails.
    pub fn seal(&self, plain: &[u8]) -> Option<Vec<u8>> {
        seal(&self.keys[0], plain)
    }

    /// Decrypts `sealed`. Returns `None` if it was encrypted with another secret, or modified.
    pub fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        self.keys.iter().find_map(|key| open(key, sealed))
    }
}

/// Returns the nonce followed by the ciphertext.
pub(crate) fn seal(key: &[u8; 32], plain: &[u8]) -> Option<Vec<u8>> {
    let mut nonce = [0; NONCE_LEN];
    rand::fill(&mut nonce).ok()?;
    let mut sealed = plain.to_vec();
    let unique = Nonce::assume_unique_for_key(nonce);
    aead_key(key)?.seal_in_place_append_tag(unique, Aad::empty(), &mut sealed).ok()?;
    Some([&nonce[..], &sealed].concat())
}

pub(crate) fn open(key: &[u8; 32], sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, sealed) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let mut plain = sealed.to_vec();
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let length = aead_key(key)?.open_in_place(nonce, Aad::empty(), &mut plain).ok()?.len();
    plain.truncate(length);
    Some(plain)
}

fn aead_key(key: &[u8; 32]) -> Option<LessSafeKey> {
    Some(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decryption_needs_a_matching_secret_and_intact_ciphertext() {
        let seals = |secrets: &[&str]| {
            let secrets: Vec<Vec<u8>> = secrets.iter().map(|it| it.as_bytes().to_vec()).collect();
            StoreCipher::new(&secrets).expect("keys")
        };
        let sealed = seals(&["old"]).seal(b"a private key").expect("sealed");
        assert!(!sealed.windows(7).any(|part| part == b"private"));
        assert_eq!(seals(&["new", "old"]).open(&sealed).as_deref(), Some(&b"a private key"[..]));
        assert_eq!(seals(&["new"]).open(&sealed), None);
        let changed = |index: usize| {
            let mut changed = sealed.clone();
            changed[index] ^= 1;
            seals(&["old"]).open(&changed)
        };
        assert!((0..sealed.len()).all(|index| changed(index).is_none()));
        assert!((0..sealed.len()).all(|end| seals(&["old"]).open(&sealed[..end]).is_none()));
        assert!(StoreCipher::new(&[]).is_err());
    }
}
