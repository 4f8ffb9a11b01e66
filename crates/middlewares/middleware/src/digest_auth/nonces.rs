//! Digest nonces and replay protection by nonce count.
//!
//! A nonce is self-validating: a timestamp, random bytes and an HMAC that only this process can
//! compute. Unused nonces take no storage, so a flood of unauthenticated requests cannot evict a
//! user's nonce. Traefik keeps about the last thousand, regardless of who requested them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::{self, SystemRandom};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use balance::counter_table::{CounterTable, EvictionPolicy, VALUE_MAX};

pub(super) struct NonceTracker {
    key: hmac::Key,
    started_at: Instant,
    /// Last nonce count plus one, for each nonce that has authenticated a user.
    nonce_counts: CounterTable<Stamp, OldestFirst>,
}

/// Result of checking a nonce and its count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NonceStatus {
    Fresh,
    /// Lower than the last count: requests were reordered, or the nonce was evicted.
    Past,
    /// Equal to the last count.
    Replayed,
    /// Not issued by this instance.
    Unknown,
}

/// Eviction policy: the earliest issued nonce first.
#[derive(Default)]
struct OldestFirst {
    /// Nonces issued up to this time may have been evicted.
    eviction_watermark: AtomicU64,
}

/// The unique part of a nonce: milliseconds since the start, and random bytes.
type Stamp = [u8; 16];

const TAG_LENGTH: usize = 16;
/// Capacity of the nonce table, about 250 KiB.
const NONCES_MAX: usize = 4096;

impl NonceTracker {
    pub(super) fn new() -> Result<Self, String> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .map_err(|_| "digestAuth: random number generator failed".to_owned())?;
        Ok(Self {
            key,
            started_at: Instant::now(),
            nonce_counts: CounterTable::new(NONCES_MAX, OldestFirst::default()),
        })
    }

    /// Generates the `opaque` value that identifies this process and instance.
    pub(super) fn generate_opaque(&self) -> Result<String, String> {
        let mut random = [0; 12];
        rand::fill(&mut random)
            .map_err(|_| "digestAuth: random number generator failed".to_owned())?;
        Ok(STANDARD.encode(random))
    }

    /// Issues a nonce.
    pub(super) fn issue(&self) -> Result<String, aws_lc_rs::error::Unspecified> {
        self.issue_at(u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn issue_at(&self, milliseconds: u64) -> Result<String, aws_lc_rs::error::Unspecified> {
        let mut stamp = [0; 16];
        rand::fill(&mut stamp[8..])?;
        stamp[..8].copy_from_slice(&milliseconds.to_be_bytes());
        Ok(STANDARD.encode([&stamp[..], &self.sign(&stamp)].concat()))
    }

    /// Checks a nonce and records its count.
    pub(super) fn check_and_record(&self, nonce: &str, count: u64) -> NonceStatus {
        let Some(stamp) = self.verify_nonce(nonce) else { return NonceStatus::Unknown };
        let count = count.saturating_add(1).min(VALUE_MAX);
        let mut becomes = NonceStatus::Fresh;
        self.nonce_counts.update(&stamp, |last| {
            becomes = match last {
                0 if self.nonce_counts.eviction_policy().may_have_evicted(&stamp) => {
                    NonceStatus::Past
                }
                last if count == last => NonceStatus::Replayed,
                last if count < last => NonceStatus::Past,
                _ => NonceStatus::Fresh,
            };
            (becomes == NonceStatus::Fresh).then_some(count)
        });
        becomes
    }

    fn verify_nonce(&self, nonce: &str) -> Option<Stamp> {
        let bytes = STANDARD.decode(nonce).ok()?;
        let (stamp, tag) = bytes.split_first_chunk::<16>()?;
        let expected = self.sign(stamp);
        aws_lc_rs::constant_time::verify_slices_are_equal(&expected, tag).ok()?;
        Some(*stamp)
    }

    fn sign(&self, stamp: &Stamp) -> [u8; TAG_LENGTH] {
        let mut tag = [0; TAG_LENGTH];
        tag.copy_from_slice(&hmac::sign(&self.key, stamp).as_ref()[..TAG_LENGTH]);
        tag
    }
}

impl OldestFirst {
    fn may_have_evicted(&self, stamp: &Stamp) -> bool {
        issue_time(stamp) <= self.eviction_watermark.load(Ordering::Acquire)
    }
}

impl EvictionPolicy<Stamp> for OldestFirst {
    fn eviction_cost(&self, stamp: &Stamp, _count: u64) -> Option<u64> {
        Some(issue_time(stamp))
    }

    fn on_evict(&self, stamp: &Stamp) {
        self.eviction_watermark.fetch_max(issue_time(stamp), Ordering::Release);
    }
}

/// Returns a nonce's issue time plus one.
fn issue_time(stamp: &Stamp) -> u64 {
    let mut milliseconds = [0; 8];
    milliseconds.copy_from_slice(&stamp[..8]);
    u64::from_be_bytes(milliseconds).saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(counts: &[u64], expected: &[NonceStatus]) {
        let nonces = NonceTracker::new().expect("randomness");
        let nonce = nonces.issue().expect("randomness");
        let uses: Vec<NonceStatus> =
            counts.iter().map(|count| nonces.check_and_record(&nonce, *count)).collect();
        assert_eq!(uses, expected);
    }

    #[test]
    fn nonce_count_must_increase() {
        check(
            &[1, 2, 4, 3, 4, 5],
            &[
                NonceStatus::Fresh,
                NonceStatus::Fresh,
                NonceStatus::Fresh,
                NonceStatus::Past,
                NonceStatus::Replayed,
                NonceStatus::Fresh,
            ],
        );
        check(&[0, 0], &[NonceStatus::Fresh, NonceStatus::Replayed]);
    }

    #[test]
    fn unissued_nonces_are_rejected() {
        let (ours, theirs) =
            (NonceTracker::new().expect("randomness"), NonceTracker::new().expect("randomness"));
        let nonce = theirs.issue().expect("randomness");
        assert_eq!(ours.check_and_record(&nonce, 1), NonceStatus::Unknown);
        assert_eq!(ours.check_and_record("", 1), NonceStatus::Unknown);
        assert_eq!(ours.check_and_record("bm90IG91cnM=", 1), NonceStatus::Unknown);
    }

    #[test]
    fn evicted_nonce_cannot_be_replayed() {
        let nonces = NonceTracker::new().expect("randomness");
        let first = nonces.issue_at(0).expect("randomness");
        assert_eq!(nonces.check_and_record(&first, 1), NonceStatus::Fresh);
        for time in 1..=4 * NONCES_MAX as u64 {
            let nonce = nonces.issue_at(time).expect("randomness");
            assert_eq!(nonces.check_and_record(&nonce, 1), NonceStatus::Fresh);
        }
        assert_eq!(nonces.check_and_record(&first, 2), NonceStatus::Past);
        assert!(nonces.nonce_counts.entries().len() <= NONCES_MAX);
    }

    #[test]
    fn concurrent_use_of_nonce_count_succeeds_once() {
        let nonces = NonceTracker::new().expect("randomness");
        let nonce = nonces.issue().expect("randomness");
        let fresh = || {
            (0..1000)
                .filter(|count| nonces.check_and_record(&nonce, *count) == NonceStatus::Fresh)
                .count()
        };
        let let_in: usize = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..4).map(|_| scope.spawn(fresh)).collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).sum()
        });
        assert_eq!(let_in, 1000);
    }
}
