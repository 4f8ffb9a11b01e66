//! Lets one caller at a time probe a dependency that keeps timing out.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::time::{Duration, Instant};

/// The state of one dependency. It is frozen once a call that began after a timeout has timed out
/// too, without a reply in between. So one stall counts once, however many calls it delays.
#[derive(Debug, Default)]
pub struct ProbeGate {
    successive_timeouts: AtomicU8,
    is_probing: AtomicBool,
    first_timeout_at: OnceLock<Instant>,
    /// The time of the last timeout, in milliseconds since the first.
    last_timeout_ms: AtomicU64,
}

/// A call in flight. Dropping it says nothing about the dependency.
#[derive(Debug)]
pub struct GatedCall<'a> {
    gate: &'a ProbeGate,
    earlier_timeouts: u8,
    is_probe: bool,
}

const FROZEN_TIMEOUTS: u8 = 2;
/// Without calls, the dependency may have recovered unnoticed, and a burst must not skip it.
const FROZEN_TTL: Duration = Duration::from_secs(3);

impl ProbeGate {
    /// Begins a call. Returns `None` for an optional one while another probes a frozen dependency.
    pub fn enter(&self, is_optional: bool, now: Instant) -> Option<GatedCall<'_>> {
        let earlier_timeouts = self.successive_timeouts.load(Relaxed);
        let is_probe =
            is_optional && earlier_timeouts >= FROZEN_TIMEOUTS && self.is_known_to_be_frozen(now);
        if is_probe && self.is_probing.swap(true, Relaxed) {
            return None;
        }
        Some(GatedCall { gate: self, earlier_timeouts, is_probe })
    }

    fn is_known_to_be_frozen(&self, now: Instant) -> bool {
        let expiry = Duration::from_millis(self.last_timeout_ms.load(Relaxed)) + FROZEN_TTL;
        self.is_probing.load(Relaxed)
            || self.first_timeout_at.get().is_some_and(|first| now < *first + expiry)
    }
}

impl GatedCall<'_> {
    pub fn record_reply(self) {
        // Workers share the counter, so a healthy dependency causes no write.
        if self.gate.successive_timeouts.load(Relaxed) != 0 {
            self.gate.successive_timeouts.store(0, Relaxed);
        }
    }

    pub fn record_timeout(self, now: Instant) {
        let since_first =
            now.saturating_duration_since(*self.gate.first_timeout_at.get_or_init(|| now));
        self.gate.last_timeout_ms.store(since_first.as_millis() as u64, Relaxed);
        let (before, after) = (self.earlier_timeouts, self.earlier_timeouts.saturating_add(1));
        let _ = self.gate.successive_timeouts.compare_exchange(before, after, Relaxed, Relaxed);
    }
}

impl Drop for GatedCall<'_> {
    fn drop(&mut self) {
        if self.is_probe {
            self.gate.is_probing.store(false, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;

    static START: LazyLock<Instant> = LazyLock::new(Instant::now);

    fn admits_two(gate: &ProbeGate, is_optional: bool) -> bool {
        [gate.enter(is_optional, *START), gate.enter(is_optional, *START)]
            .iter()
            .all(Option::is_some)
    }

    fn time_out(gate: &ProbeGate) {
        gate.enter(true, *START).expect("a call").record_timeout(*START);
    }

    #[test]
    fn one_stall_skips_no_call_however_many_it_delays() {
        let gate = ProbeGate::default();
        let calls = Vec::from_iter((0..50).filter_map(|_| gate.enter(true, *START)));
        calls.into_iter().for_each(|call| call.record_timeout(*START));
        assert!(admits_two(&gate, true));
        gate.enter(true, *START).expect("a call").record_reply();
        time_out(&gate);
        assert!(admits_two(&gate, true));
    }

    #[test]
    fn old_timeouts_skip_no_call_until_the_next_one() {
        let gate = ProbeGate::default();
        (0..2).for_each(|_| time_out(&gate));
        let later = *START + FROZEN_TTL;
        let [first, second] = [(); 2].map(|()| gate.enter(true, later).expect("a call"));
        first.record_timeout(later);
        drop(second);
        let _probe = gate.enter(true, later).expect("a probe");
        assert!(gate.enter(true, later).is_none());
    }

    #[test]
    fn frozen_dependency_gets_one_optional_call_until_it_replies() {
        let gate = ProbeGate::default();
        (0..300).for_each(|_| time_out(&gate));
        assert!(!admits_two(&gate, true));
        assert!(admits_two(&gate, false));
        // The probe whose client has left makes room for the next.
        gate.enter(true, *START).expect("a probe").record_reply();
        assert!(admits_two(&gate, true));
    }
}
