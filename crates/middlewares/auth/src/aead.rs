//! Authenticated encryption (AES-256-GCM) of data that browsers and external stores hold for
//! Ferrovia.
//!
//! Each message has its own key, derived from the secret, the message's purpose and a random salt.
//! One secret can therefore encrypt any number of messages, and a ciphertext cannot be substituted
//! for one with another purpose.

use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{hmac, rand};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::{TokenHash, session_secrets};

/// Encrypts, decrypts and signs values with keys derived from a secret.
#[derive(Clone)]
pub struct CookieCipher {
    secret: Secret,
    owner_hash: TokenHash,
}

#[derive(Clone)]
enum Secret {
    Own(Arc<[hmac::Key]>),
    /// The cluster-wide secret.
    Shared,
}

/// Key derivation context. A ciphertext decrypts only with the same context.
#[derive(Clone, Copy, Debug)]
pub struct KeyDerivationContext<'a> {
    /// Kind of data, such as `session`.
    pub kind: &'static str,
    /// The cookie's name.
    pub name: &'a str,
    /// The cookie's host or domain.
    pub domain: &'a str,
}

/// HMAC tag truncated to 128 bits, which is still unguessable.
pub type TruncatedMac = [u8; 16];

const SALT_BYTES: usize = 24;

impl CookieCipher {
    /// Uses the configured secret, or the cluster-wide secret if it is empty.
    #[must_use]
    pub fn new(secret: &str) -> Self {
        if secret.is_empty() {
            session_secrets::request_secret();
            return Self { secret: Secret::Shared, owner_hash: TokenHash::default() };
        }
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        Self { secret: Secret::Own([key].into()), owner_hash: TokenHash::default() }
    }

    /// Binds all derived keys to `owner_hash`, so that other users of the same secret cannot use
    /// the output.
    #[must_use]
    pub fn with_owner(self, owner_hash: TokenHash) -> Self {
        Self { owner_hash, ..self }
    }

    /// Encrypts `plain`. Returns `None` if the system RNG fails.
    #[must_use]
    pub fn seal(&self, purpose: KeyDerivationContext<'_>, mut plain: Vec<u8>) -> Option<String> {
        let mut salt = [0; SALT_BYTES];
        rand::fill(&mut salt).ok()?;
        let key = self.with_keys(|keys| self.derive_key(keys.first()?, purpose, &salt))?;
        key.seal_in_place_append_tag(nonce(), Aad::empty(), &mut plain).ok()?;
        Some(URL_SAFE_NO_PAD.encode([&salt[..], &plain].concat()))
    }

    /// Decrypts `sealed`. Returns `None` if the secret or purpose differs, or the ciphertext was
    /// tampered with.
    #[must_use]
    pub fn open(&self, purpose: KeyDerivationContext<'_>, sealed: &str) -> Option<Vec<u8>> {
        let sealed = URL_SAFE_NO_PAD.decode(sealed).ok()?;
        let (salt, sealed) = sealed.split_first_chunk::<SALT_BYTES>()?;
        self.with_keys(|keys| {
            keys.iter().find_map(|secret| {
                let mut plain = sealed.to_vec();
                let key = self.derive_key(secret, purpose, salt)?;
                let length = key.open_in_place(nonce(), Aad::empty(), &mut plain).ok()?.len();
                plain.truncate(length);
                Some(plain)
            })
        })
    }

    /// Derives a value, such as a challenge, from the secret and `text` (HMAC).
    #[must_use]
    pub fn derive(&self, purpose: KeyDerivationContext<'_>, text: &[u8]) -> Option<String> {
        let tag = self.with_keys(|keys| Some(self.mac(keys.first()?, purpose, text)))?;
        Some(URL_SAFE_NO_PAD.encode(tag))
    }

    /// Returns `true` if `value` was derived from this purpose and `text`.
    #[must_use]
    pub fn verify_derived(
        &self,
        purpose: KeyDerivationContext<'_>,
        text: &[u8],
        value: &str,
    ) -> bool {
        let Ok(value) = URL_SAFE_NO_PAD.decode(value) else { return false };
        let is_equal = |secret: &hmac::Key| {
            let tag = self.mac(secret, purpose, text);
            aws_lc_rs::constant_time::verify_slices_are_equal(tag.as_ref(), &value).is_ok()
        };
        self.with_keys(|keys| Some(keys.iter().any(is_equal))).unwrap_or_default()
    }

    /// Signs a short message that fits in one hash block. For domain separation, the message must
    /// start with a letter that identifies its purpose; all other MAC inputs start with a length.
    #[must_use]
    pub fn sign(&self, text: &[&[u8]]) -> Option<TruncatedMac> {
        self.with_keys(|keys| Some(truncated_mac(keys.first()?, text)))
    }

    /// Returns `true` if `tag` is a valid signature of `text`.
    #[must_use]
    pub fn verify(&self, text: &[&[u8]], tag: &TruncatedMac) -> bool {
        let is_equal = |secret: &hmac::Key| {
            aws_lc_rs::constant_time::verify_slices_are_equal(&truncated_mac(secret, text), tag)
                .is_ok()
        };
        self.with_keys(|keys| Some(keys.iter().any(is_equal))).unwrap_or_default()
    }

    fn with_keys<T>(&self, use_keys: impl FnOnce(&[hmac::Key]) -> Option<T>) -> Option<T> {
        match &self.secret {
            Secret::Own(keys) => use_keys(keys),
            Secret::Shared => use_keys(&session_secrets::active_keys()),
        }
    }

    fn derive_key(
        &self,
        secret: &hmac::Key,
        purpose: KeyDerivationContext<'_>,
        salt: &[u8],
    ) -> Option<LessSafeKey> {
        let tag = self.mac(secret, purpose, salt);
        Some(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, tag.as_ref()).ok()?))
    }

    fn mac(&self, secret: &hmac::Key, purpose: KeyDerivationContext<'_>, text: &[u8]) -> hmac::Tag {
        let KeyDerivationContext { kind, name, domain } = purpose;
        let mut context = hmac::Context::with_key(secret);
        for part in
            [&self.owner_hash[..], kind.as_bytes(), name.as_bytes(), domain.as_bytes(), text]
        {
            context.update(&(part.len() as u64).to_le_bytes());
            context.update(part);
        }
        context.sign()
    }
}

fn truncated_mac(secret: &hmac::Key, text: &[&[u8]]) -> TruncatedMac {
    debug_assert!(
        text.first().is_some_and(|part| part.first().is_some_and(u8::is_ascii_lowercase))
    );
    let mut context = hmac::Context::with_key(secret);
    text.iter().for_each(|part| context.update(part));
    let tag = context.sign();
    let mut short = TruncatedMac::default();
    short.copy_from_slice(&tag.as_ref()[..size_of::<TruncatedMac>()]);
    short
}

/// A fixed nonce is safe because each key encrypts only one message.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SESSION: KeyDerivationContext<'_> =
        KeyDerivationContext { kind: "session", name: "a", domain: "h" };

    #[test]
    fn decryption_requires_same_secret_and_context() {
        let seals = CookieCipher::new("one secret");
        let sealed = seals.seal(SESSION, b"ann".to_vec()).expect("sealed");
        assert_eq!(seals.open(SESSION, &sealed).as_deref(), Some(&b"ann"[..]));
        assert_eq!(CookieCipher::new("another").open(SESSION, &sealed), None);
        assert_eq!(CookieCipher::new("").open(SESSION, &sealed), None);
        assert_eq!(seals.clone().with_owner([1; 32]).open(SESSION, &sealed), None);
        for other in [
            KeyDerivationContext { kind: "state", ..SESSION },
            KeyDerivationContext { name: "b", ..SESSION },
            KeyDerivationContext { domain: "i", ..SESSION },
        ] {
            assert_eq!(seals.open(other, &sealed), None);
        }
        assert_ne!(seals.seal(SESSION, b"ann".to_vec()), Some(sealed));
    }

    #[test]
    fn value_derived_from_secret_fails_verification_for_other_input() {
        let seals = CookieCipher::new("one secret");
        let value = seals.derive(SESSION, b"x").expect("a value");
        assert!(seals.verify_derived(SESSION, b"x", &value));
        assert!(!seals.verify_derived(SESSION, b"y", &value));
        assert!(!seals.verify_derived(SESSION, b"x", ""));
    }

    #[test]
    fn signature_verifies_only_for_its_message_and_secret() {
        let seals = CookieCipher::new("one secret");
        let tag = seals.sign(&[b"pass", b" for a"]).expect("a signature");
        assert!(seals.verify(&[b"pass for", b" a"], &tag));
        assert!(!seals.verify(&[b"pass for b"], &tag));
        assert!(!CookieCipher::new("another").verify(&[b"pass for a"], &tag));
        assert!(!CookieCipher::new("").verify(&[b"pass for a"], &tag));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn tampered_ciphertext_is_rejected(plain: Vec<u8>, at: prop::sample::Index, bit in 0..6_u8) {
            let seals = CookieCipher::new("one secret");
            let sealed = seals.seal(SESSION, plain.clone()).expect("sealed");
            prop_assert_eq!(seals.open(SESSION, &sealed), Some(plain));
            let mut bytes = URL_SAFE_NO_PAD.decode(&sealed).expect("base64");
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            prop_assert_eq!(seals.open(SESSION, &URL_SAFE_NO_PAD.encode(&bytes)), None);
            bytes.truncate(at);
            prop_assert_eq!(seals.open(SESSION, &URL_SAFE_NO_PAD.encode(&bytes)), None);
        }

        #[test]
        fn arbitrary_ciphertext_is_rejected(text: String) {
            prop_assert_eq!(CookieCipher::new("one secret").open(SESSION, &text), None);
        }
    }
}
