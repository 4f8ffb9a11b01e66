//! Detects a queue whose clients leave before they are served.
//!
//! In the order of arrival, such a queue gives each slot to a client that is about to leave, so the
//! server works at full capacity for no client at all. Serving the newest request first avoids that.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicU64};
use std::time::Duration;

use crate::CoarseInstant;

/// What became of a queue's last requests. Concurrent updates may lose an outcome.
#[derive(Debug, Default)]
pub struct Abandonment {
    /// One bit for each request that had to queue, set if its client left without a response.
    outcomes: AtomicU16,
    /// A moving average of how long those clients waited.
    client_timeout_ms: AtomicU64,
    newest_first_until: AtomicU64,
    /// Until when a further departure belongs to the last one. Each address has one of these slots.
    departing_until: [AtomicU64; 16],
}

impl Abandonment {
    /// Records that a request has queued, and got its response.
    pub fn record_served(&self) {
        self.outcomes.store(self.outcomes.load(Relaxed) << 1, Relaxed);
    }

    /// Records that a client has left, in the queue or after it.
    pub fn record_abandoned(&self, client: &[u8], waited: Duration, now: CoarseInstant) {
        if !self.is_new_departure(client, now) {
            return;
        }
        let outcomes = self.outcomes.load(Relaxed) << 1 | 1;
        self.outcomes.store(outcomes, Relaxed);
        let sample = waited.as_millis() as u64;
        let average = match self.client_timeout_ms.load(Relaxed) {
            0 => sample,
            average => (3 * average + sample) / 4,
        };
        self.client_timeout_ms.store(average, Relaxed);
        // Once the order has changed, most requests are served or refused. The oldest never is
        // refused, so while clients remain impatient, one leaves within each of their timeouts.
        if outcomes.count_ones() > u16::BITS / 2 || self.serves_newest_first(now) {
            let until = now.saturating_add(2 * waited + Duration::from_secs(1));
            self.newest_first_until.fetch_max(until.to_bits(), Relaxed);
        }
    }

    /// Returns `true` while most queued requests are abandoned.
    pub fn serves_newest_first(&self, now: CoarseInstant) -> bool {
        self.newest_first_until.load(Relaxed) > now.to_bits()
    }

    /// Returns `true` if a request's client will probably leave before its turn. One that has
    /// already outwaited the others is patient, and stays.
    pub fn is_hopeless(&self, waited: Duration, now: CoarseInstant) -> bool {
        let timeout = Duration::from_millis(self.client_timeout_ms.load(Relaxed));
        self.serves_newest_first(now) && ((timeout / 2).max(WAIT_MIN)..timeout).contains(&waited)
    }

    /// A closed tab abandons all its requests at once, and counts as one. Visitors who share an
    /// address leave at different times.
    fn is_new_departure(&self, client: &[u8], now: CoarseInstant) -> bool {
        let slot = client.iter().map(|byte| usize::from(*byte)).sum::<usize>();
        let until = &self.departing_until[slot % self.departing_until.len()];
        let is_new = until.load(Relaxed) <= now.to_bits();
        if is_new {
            until.store(now.saturating_add(DEPARTURE_TIME).to_bits(), Relaxed);
        }
        is_new
    }
}

/// The requests of one address that are abandoned within this time count as one.
const DEPARTURE_TIME: Duration = Duration::from_millis(250);
/// No request is refused sooner, however quickly other clients leave.
const WAIT_MIN: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> CoarseInstant {
        CoarseInstant::from_bits(1_000_000 + seconds * 1_000)
    }

    /// `x` is a client that leaves after three seconds, and `.` one that is served.
    fn after(outcomes: &str) -> Abandonment {
        let abandonment = Abandonment::default();
        let mut clients = (0..).map(|number| [number]);
        outcomes.chars().for_each(|outcome| match outcome {
            'x' => abandonment.record_abandoned(
                &clients.next().expect("a client"),
                Duration::from_secs(3),
                at(0),
            ),
            _ => abandonment.record_served(),
        });
        abandonment
    }

    #[test]
    fn order_changes_only_if_most_clients_leave() {
        assert!(!after(&"x.".repeat(50)).serves_newest_first(at(0)));
        assert!(after(&"xx.".repeat(5)).serves_newest_first(at(0)));
    }

    #[test]
    fn closed_tabs_count_once_but_visitors_behind_one_address_each_count() {
        let check = |departure: fn(u64) -> (u8, u64), expected| {
            let abandonment = Abandonment::default();
            for (client, second) in (0..32).map(departure) {
                abandonment.record_abandoned(&[client], Duration::from_secs(30), at(second));
            }
            assert_eq!(abandonment.serves_newest_first(at(32)), expected);
        };
        check(|_| (0, 0), false);
        check(|request| (request as u8 % 2, 0), false);
        check(|request| (0, request), true);
    }

    #[test]
    fn order_returns_when_clients_stop_leaving() {
        let abandonment = after(&format!("{}{}", "x".repeat(9), ".".repeat(20)));
        abandonment.record_abandoned(b"a", Duration::from_secs(3), at(5));
        assert_eq!([11, 12].map(|time| abandonment.serves_newest_first(at(time))), [true, false]);
    }

    #[test]
    fn only_requests_near_the_clients_timeout_are_hopeless() {
        let abandonment = after(&"x".repeat(9));
        let is_hopeless = |waited| abandonment.is_hopeless(Duration::from_secs(waited), at(0));
        assert_eq!([1, 2, 8].map(is_hopeless), [false, true, false]);
    }
}
