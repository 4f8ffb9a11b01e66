//! hot path
//!
//! The receive window of one upstream stream, which follows the reader of its response.
//!
//! It has three parts: the initial window, a head start from spare memory, and growth.

use std::time::{Duration, Instant};

use spool::{SparePool, SpareReservation, spare_bytes};

use crate::flow_control::{INITIAL_WINDOW, Reservation, WindowEstimator};
use crate::upstream::http2::nginx::NginxShare;

pub(super) struct StreamWindow {
    head_start: Option<SpareReservation>,
    round_trip: Duration,
    estimator: WindowEstimator,
    growth: Reservation,
    /// Present if the connection limits growth too.
    connection_share: Option<NginxShare>,
    /// Credit that the server has not been told about.
    owed_bytes: u32,
}

/// Reserves [`HEAD_START_BYTES`] for a new stream.
pub(super) fn reserve_head_start(round_trip: Option<Duration>) -> Option<SpareReservation> {
    let bytes = HEAD_START_BYTES as usize;
    let is_distant = round_trip.is_none_or(|time| time >= GROWTH_ROUND_TRIP_MIN);
    let distant = if is_distant { DISTANT_HEAD_START_POOL.try_reserve(bytes) } else { None };
    distant.or_else(|| HEAD_START_POOL.try_reserve(bytes))
}

impl StreamWindow {
    pub(super) fn new(
        head_start: Option<SpareReservation>,
        round_trip: Duration,
        connection_share: Option<NginxShare>,
    ) -> Self {
        Self {
            head_start,
            round_trip,
            estimator: WindowEstimator::default(),
            growth: Reservation::default(),
            connection_share,
            owed_bytes: 0,
        }
    }

    /// Records consumed data. Returns the credit to send, if that is worth a frame.
    pub(super) fn record_consumed(&mut self, bytes: u32, now: Instant) -> Option<u32> {
        let previous_size = self.size();
        // A part shrinks by withholding credit. Some is returned, so that the server never stalls.
        let shrink_max = bytes / 3;
        if let Some(head_start) = self.head_start.as_mut().filter(|it| it.is_recalled()) {
            head_start.shrink_by(shrink_max as usize);
        }
        if self.round_trip >= GROWTH_ROUND_TRIP_MIN {
            let wanted_size = match self.estimator.record(bytes as usize, now, self.round_trip) {
                ..=INITIAL_WINDOW => INITIAL_WINDOW,
                // A stream without a head start catches up in one round trip.
                needed => needed.next_power_of_two().max(USUAL_WINDOW),
            };
            let wanted = wanted_size.saturating_sub(self.size() - self.growth.bytes());
            let wanted = self.connection_share.as_mut().map_or(wanted, |it| it.claim(wanted));
            self.growth.resize(wanted, self.growth.bytes().saturating_sub(shrink_max));
        }
        self.owed_bytes += bytes + self.size() - previous_size;
        let is_due = self.owed_bytes >= (self.size() / 8).max(INITIAL_WINDOW / 2);
        is_due.then(|| std::mem::take(&mut self.owed_bytes))
    }

    fn size(&self) -> u32 {
        let head_start = self.head_start.as_ref().map_or(0, SpareReservation::bytes);
        INITIAL_WINDOW + head_start as u32 + self.growth.bytes()
    }
}

/// With memory to spare, a response of this size arrives in one round trip.
const USUAL_WINDOW: u32 = 1 << 20;
pub(super) const HEAD_START_BYTES: u32 = USUAL_WINDOW - INITIAL_WINDOW;
/// Separate from the budget for growth, because idle streams hold it too.
static HEAD_START_POOL: SparePool = SparePool::with_capacity(|| spare_bytes() / 4);
/// Distant servers gain most, and get the rest of the spare memory. Credit cannot be revoked, so a
/// small container keeps that part for more clients.
static DISTANT_HEAD_START_POOL: SparePool =
    SparePool::with_capacity(|| (spare_bytes() / 4 * 3).saturating_sub(32 << 20));
/// On a shorter path, the usual window allows several Gbit/s.
const GROWTH_ROUND_TRIP_MIN: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Returns the window after a reader has taken up to `burst` bytes in each round trip.
    fn size_after(
        head_start: Option<SpareReservation>,
        round_trip_ms: u64,
        phases: &[(usize, u32)],
    ) -> u32 {
        let mut window = StreamWindow::new(head_start, Duration::from_millis(round_trip_ms), None);
        let mut now = Instant::now();
        let mut credit = window.size();
        for &(rounds, burst) in phases {
            for _ in 0..rounds {
                now += window.round_trip;
                for _ in 0..credit.min(burst) / 4096 {
                    credit = credit - 4096 + window.record_consumed(4096, now).unwrap_or(0);
                }
                assert_eq!(credit + window.owed_bytes, window.size());
                assert!(credit >= INITIAL_WINDOW / 2);
            }
        }
        window.size()
    }

    #[test]
    fn the_window_for_a_nearby_upstream_does_not_grow() {
        assert_eq!(size_after(reserve_head_start(None), 1, &[(80, u32::MAX)]), USUAL_WINDOW);
    }

    #[test]
    fn a_fast_reader_gets_the_largest_window_in_two_round_trips() {
        assert_eq!(size_after(reserve_head_start(None), 5, &[(2, u32::MAX)]), 16 << 20);
    }

    #[test]
    fn a_stream_without_a_head_start_catches_up_in_one_round_trip() {
        assert_eq!(size_after(None, 100, &[(1, u32::MAX)]), USUAL_WINDOW);
    }

    #[test]
    fn the_window_shrinks_when_its_reader_slows_down() {
        assert_eq!(size_after(None, 100, &[(2, u32::MAX), (2000, 16 << 10)]), INITIAL_WINDOW);
    }

    #[test]
    fn a_stream_returns_its_head_start_when_memory_gets_short() {
        static CAPACITY: AtomicUsize = AtomicUsize::new(usize::MAX);
        static POOL: SparePool = SparePool::with_capacity(|| CAPACITY.load(Ordering::Relaxed));
        let head_start = POOL.try_reserve(HEAD_START_BYTES as usize).expect("room");
        CAPACITY.store(0, Ordering::Relaxed);
        assert_eq!(size_after(Some(head_start), 1, &[(20, u32::MAX)]), INITIAL_WINDOW);
    }
}
