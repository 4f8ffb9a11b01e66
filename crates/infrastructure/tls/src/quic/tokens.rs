//! Keys for QUIC address validation tokens and stateless resets.

use std::sync::{Arc, OnceLock};

use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::{hmac, rand};
use quinn_proto::crypto::{HandshakeTokenKey, HmacKey};

use crate::cluster_auth::derive_key;

/// The secret that this process shares with its successors, if any.
static SECRET: OnceLock<[u8; 32]> = OnceLock::new();

/// Sets the persistent secret. After a crash, the next process uses it to reset the clients'
/// connections. Open sockets keep their current keys.
pub fn set_persistent_secret(secret: [u8; 32]) {
    let _ = SECRET.set(secret);
}

/// Generates a secret. Returns `None` if the system RNG fails.
pub fn generate_secret() -> Option<[u8; 32]> {
    let mut secret = [0; 32];
    rand::fill(&mut secret).ok()?;
    Some(secret)
}

/// The token keys of one process, shared by all its sockets.
#[derive(Clone)]
pub struct QuicTokenKeys {
    /// The key for address validation tokens (RFC 9000, 8.1).
    pub address_validation_key: Arc<dyn HandshakeTokenKey>,
    /// The key for stateless reset tokens (RFC 9000, 10.3).
    pub stateless_reset_key: Arc<dyn HmacKey>,
}

impl QuicTokenKeys {
    /// Derives the keys. Returns `None` if the system RNG fails.
    pub fn new() -> Option<Self> {
        let secret = SECRET.get().copied().or_else(generate_secret)?;
        let addresses = derive_key(&secret, &[b"quic addresses"])?;
        let resets = derive_key(&secret, &[b"quic resets"])?;
        Some(Self {
            address_validation_key: Arc::new(
                Salt::new(HKDF_SHA256, b"ferrovia").extract(&addresses),
            ),
            stateless_reset_key: Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &resets)),
        })
    }
}
