//! Brute-force protection: limits failed logins per minute.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use util::table_budget::list_capacity;

use crate::error::EditorError;

/// Counts failed attempts per username and per client IP. A full table evicts the lowest count.
#[derive(Default)]
pub(super) struct LoginThrottle(Mutex<HashMap<u64, Vec<Instant>>>);

impl LoginThrottle {
    /// Runs an attempt unless the limit is reached. The attempt counts as failed until it succeeds,
    /// so concurrent attempts cannot exceed the limit.
    pub(super) fn run_attempt<T>(
        &self,
        keys: &[&str],
        now: Instant,
        attempt: impl FnOnce() -> Result<T, EditorError>,
    ) -> Result<T, EditorError> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Clients choose the length of a username.
        let keys: Vec<u64> = keys.iter().map(|key| all.hasher().hash_one(key)).collect();
        all.retain(|_, times| {
            times.retain(|time| now.duration_since(*time) < WINDOW);
            !times.is_empty()
        });
        if keys.iter().any(|key| all.get(key).is_some_and(|times| times.len() >= FAILURES_MAX)) {
            return Err(EditorError::too_many_logins());
        }
        keys.iter().for_each(|key| all.entry(*key).or_default().push(now));
        while all.len() > list_capacity(TRACKED_KEYS_MAX, KEY_BYTES)
            && let Some((&key, _)) = all.iter().min_by_key(|(_, times)| (times.len(), times.last()))
        {
            all.remove(&key);
        }
        drop(all);
        let judged = attempt()?;
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for key in &keys {
            if let Some(times) = all.get_mut(key)
                && let Some(at) = times.iter().position(|time| *time == now)
            {
                times.remove(at);
            }
        }
        Ok(judged)
    }

    pub(super) fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

const WINDOW: Duration = Duration::from_secs(60);
const FAILURES_MAX: usize = 5;
/// Bounds memory use when an attacker has many addresses.
const TRACKED_KEYS_MAX: usize = 100_000;
const KEY_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[test]
    fn five_failed_logins_per_minute_throttle_user_and_ip() {
        let (attempts, start) = (LoginThrottle::default(), Instant::now());
        let try_at = |seconds: u64, who: &[&str], is_right: bool| {
            let now = start + Duration::from_secs(seconds);
            let judged = attempts.run_attempt(who, now, || {
                if is_right { Ok(()) } else { Err(EditorError::invalid_totp_code()) }
            });
            judged.map_or_else(|refused| refused.status, |()| StatusCode::OK)
        };
        for second in 0..5 {
            assert_eq!(try_at(second, &["kim", "10.0.0.1"], true), StatusCode::OK);
            assert_eq!(try_at(second, &["kim", "10.0.0.1"], false), StatusCode::UNAUTHORIZED);
        }
        // Neither the right one, nor one for another user or from another address.
        for who in [["kim", "10.0.0.1"], ["tom", "10.0.0.1"], ["kim", "10.0.0.2"]] {
            assert_eq!(try_at(5, &who, true), StatusCode::TOO_MANY_REQUESTS, "{who:?}");
        }
        assert_eq!(try_at(5, &["tom", "10.0.0.2"], true), StatusCode::OK);
        assert_eq!(try_at(60, &["kim", "10.0.0.1"], true), StatusCode::OK);
    }

    #[test]
    fn full_table_admits_new_clients_and_keeps_throttled_ones() {
        let (throttle, now) = (LoginThrottle::default(), Instant::now());
        for _ in 0..FAILURES_MAX {
            let _ =
                throttle.run_attempt::<()>(&["kim"], now, || Err(EditorError::invalid_totp_code()));
        }
        let flood = (0..TRACKED_KEYS_MAX as u64).map(|key| (key, vec![now]));
        throttle.0.lock().expect("a lock").extend(flood);
        assert!(throttle.run_attempt(&["tom"], now, || Ok(())).is_ok());
        assert_eq!(throttle.0.lock().expect("a lock").len(), TRACKED_KEYS_MAX);
        assert!(throttle.run_attempt(&["kim"], now, || Ok(())).is_err());
    }
}
