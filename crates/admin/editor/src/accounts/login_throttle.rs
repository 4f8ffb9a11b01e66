//! Brute-force protection: limits failed logins per minute.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use util::table_budget::list_capacity;

use crate::error::EditorError;

/// Counts failed attempts per username and per client IP. A full table evicts the lowest count.
#[derive(Default)]
pub(super) struct LoginThrottle(Mutex<HashMap<u64, Vec<Instant>>>);

/// What failed attempts are counted for.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum ThrottleKey<'a> {
    Name(&'a str),
    Address(IpAddr),
}

impl ThrottleKey<'_> {
    fn failures_max(self) -> usize {
        match self {
            Self::Name(_) => NAME_FAILURES_MAX,
            Self::Address(_) => ADDRESS_FAILURES_MAX,
        }
    }
}

impl LoginThrottle {
    /// Runs an attempt unless the limit is reached. The attempt counts as failed until it succeeds,
    /// so concurrent attempts cannot exceed the limit.
    pub(super) fn run_attempt<T>(
        &self,
        keys: &[ThrottleKey<'_>],
        now: Instant,
        attempt: impl FnOnce() -> Result<T, EditorError>,
    ) -> Result<T, EditorError> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let limits = keys.iter().map(|key| key.failures_max());
        // Clients choose the length of a username.
        let keys: Vec<u64> = keys.iter().map(|key| all.hasher().hash_one(key)).collect();
        all.retain(|_, times| {
            times.retain(|time| now.duration_since(*time) < WINDOW);
            !times.is_empty()
        });
        let failures = keys.iter().map(|key| all.get(key).map_or(0, Vec::len));
        if failures.zip(limits).any(|(failures, limit)| failures >= limit) {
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
const NAME_FAILURES_MAX: usize = 5;
/// Higher, because all users of an SSH tunnel or a reverse proxy share one address.
const ADDRESS_FAILURES_MAX: usize = 30;
/// Bounds memory use when an attacker has many addresses.
const TRACKED_KEYS_MAX: usize = 100_000;
const KEY_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::ThrottleKey::{Address, Name};
    use super::*;

    #[test]
    fn five_failures_throttle_a_name_and_thirty_an_address() {
        let (attempts, start) = (LoginThrottle::default(), Instant::now());
        let try_at = |seconds: u64, name: &str, host: u8, is_right: bool| {
            let now = start + Duration::from_secs(seconds);
            let keys = [Name(name), Address([10, 0, 0, host].into())];
            let judged = attempts.run_attempt(&keys, now, || {
                if is_right { Ok(()) } else { Err(EditorError::invalid_totp_code()) }
            });
            judged.map_or_else(|refused| refused.status, |()| StatusCode::OK)
        };
        for second in 0..5 {
            assert_eq!(try_at(second, "kim", 1, true), StatusCode::OK);
            assert_eq!(try_at(second, "kim", 1, false), StatusCode::UNAUTHORIZED);
        }
        assert_eq!(try_at(5, "kim", 1, true), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(try_at(5, "kim", 2, true), StatusCode::TOO_MANY_REQUESTS);
        for number in 5..30 {
            assert_eq!(try_at(5, "tom", 1, true), StatusCode::OK);
            assert_eq!(try_at(5, &number.to_string(), 1, false), StatusCode::UNAUTHORIZED);
        }
        assert_eq!(try_at(5, "tom", 1, true), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(try_at(5, "tom", 2, true), StatusCode::OK);
        assert_eq!(try_at(60, "kim", 1, true), StatusCode::OK);
    }

    #[test]
    fn full_table_admits_new_clients_and_keeps_throttled_ones() {
        let (throttle, now) = (LoginThrottle::default(), Instant::now());
        for _ in 0..NAME_FAILURES_MAX {
            let _ = throttle
                .run_attempt::<()>(&[Name("kim")], now, || Err(EditorError::invalid_totp_code()));
        }
        let flood = (0..TRACKED_KEYS_MAX as u64).map(|key| (key, vec![now]));
        throttle.0.lock().expect("a lock").extend(flood);
        assert!(throttle.run_attempt(&[Name("tom")], now, || Ok(())).is_ok());
        assert_eq!(throttle.0.lock().expect("a lock").len(), TRACKED_KEYS_MAX);
        assert!(throttle.run_attempt(&[Name("kim")], now, || Ok(())).is_err());
    }
}
