//! Session tickets that every node of a cluster can decrypt, so that a client can resume on any
//! node.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::ArcSwapOption;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::ProducesTickets;
use util::unix_seconds;

use crate::aead::{open, seal};
use crate::cluster_auth::derive_key;

/// The seeds for all ticket keys. Without one, each process has its own keys.
static SEEDS: ArcSwapOption<Vec<[u8; 32]>> = ArcSwapOption::const_empty();

/// Sets the seeds for ticket keys. The first encrypts, and all decrypt.
pub fn set_ticket_seeds(seeds: &[[u8; 32]]) {
    SEEDS.store((!seeds.is_empty()).then(|| Arc::new(seeds.to_vec())));
}

/// Returns this process's seeds, for nodes that cannot derive them. The primary one is first.
pub fn shared_ticket_seeds() -> Vec<[u8; 32]> {
    SEEDS.load().as_deref().cloned().unwrap_or_default()
}

/// Returns the primary seed.
pub fn shared_ticket_seed() -> Option<[u8; 32]> {
    SEEDS.load().as_deref().and_then(|seeds| seeds.first().copied())
}

/// Creates the ticketer for one set of TLS options. A session must not resume under other options,
/// which may be weaker. No session resumes after the Unix time `resumption_deadline`.
pub(crate) fn build_ticketer(
    key_context: String,
    resumption_deadline: Option<i64>,
) -> Result<Arc<dyn ProducesTickets>, rustls::Error> {
    Ok(Arc::new(ClusterTicketer { key_context, resumption_deadline, fallback: Ticketer::new()? }))
}

struct ClusterTicketer {
    /// Identifies the TLS options in key derivation. The same on all nodes.
    key_context: String,
    /// When a revocation list expires.
    resumption_deadline: Option<i64>,
    /// The fallback while there is no seed.
    fallback: Arc<dyn ProducesTickets>,
}

impl fmt::Debug for ClusterTicketer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Shared tickets")
    }
}

impl ClusterTicketer {
    fn derive_period_key(&self, seed: &[u8; 32], period: u32) -> Option<[u8; 32]> {
        derive_key(seed, &[b"tickets", &period.to_be_bytes(), self.key_context.as_bytes()])
    }

    fn encrypt_with_seed(&self, seed: &[u8; 32], plain: &[u8], period: u32) -> Option<Vec<u8>> {
        let sealed = seal(&self.derive_period_key(seed, period)?, plain)?;
        Some([&period.to_be_bytes()[..], &sealed].concat())
    }

    fn decrypt_with_seed(&self, seed: &[u8; 32], cipher: &[u8], now: u32) -> Option<Vec<u8>> {
        let (period, sealed) = cipher.split_first_chunk::<4>()?;
        let period = u32::from_be_bytes(*period);
        // Also accept the previous period, and the next one from a node whose clock is ahead.
        if period.abs_diff(now) > 1 {
            return None;
        }
        open(&self.derive_period_key(seed, period)?, sealed)
    }
}

impl ProducesTickets for ClusterTicketer {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        ROTATION_SECONDS
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        match &shared_ticket_seed() {
            Some(seed) => self.encrypt_with_seed(seed, plain, current_period()),
            None => self.fallback.encrypt(plain),
        }
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        if self
            .resumption_deadline
            .is_some_and(|end| u64::try_from(end).unwrap_or(0) <= unix_seconds(SystemTime::now()))
        {
            return None;
        }
        match &*SEEDS.load() {
            Some(seeds) => {
                seeds.iter().find_map(|seed| self.decrypt_with_seed(seed, cipher, current_period()))
            }
            None => self.fallback.decrypt(cipher),
        }
    }
}

fn current_period() -> u32 {
    u32::try_from(unix_seconds(SystemTime::now()) / u64::from(ROTATION_SECONDS)).unwrap_or(u32::MAX)
}

/// The key rotation period, in seconds.
const ROTATION_SECONDS: u32 = 12 * 60 * 60;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_session_resumes_after_a_revocation_list_expired() {
        let resumes = |expiry| {
            let tickets = build_ticketer("a".to_owned(), Some(expiry)).expect("a ticketer");
            tickets.decrypt(&tickets.encrypt(b"session").expect("a ticket")).is_some()
        };
        assert!(resumes(i64::MAX));
        assert!(!resumes(1));
    }

    #[test]
    fn nodes_with_the_same_seed_and_options_read_each_others_tickets() {
        let node = |options: &str| ClusterTicketer {
            key_context: options.to_owned(),
            resumption_deadline: None,
            fallback: Ticketer::new().expect("a ticketer"),
        };
        let (one, two, strict) = (node("a"), node("a"), node("b"));
        let ticket = one.encrypt_with_seed(&[7; 32], b"session", 100).expect("a ticket");
        assert_eq!(two.decrypt_with_seed(&[7; 32], &ticket, 101).as_deref(), Some(&b"session"[..]));
        assert_eq!(two.decrypt_with_seed(&[7; 32], &ticket, 102), None, "too old");
        assert_eq!(two.decrypt_with_seed(&[8; 32], &ticket, 100), None);
        assert_eq!(strict.decrypt_with_seed(&[7; 32], &ticket, 100), None);
        assert!(
            (0..ticket.len())
                .all(|end| two.decrypt_with_seed(&[7; 32], &ticket[..end], 100).is_none())
        );
    }
}
