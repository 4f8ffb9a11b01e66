//! hot path
//!
//! The receive window of one upstream stream, which follows the reader of its response.

use std::time::{Duration, Instant};

use spool::{MemoryPool, PoolReservation};

use crate::flow_control::{INITIAL_WINDOW, Reservation, WindowEstimator};

/// The distance to a server.
#[derive(Clone, Copy)]
pub(super) struct ServerPath {
    round_trip: Duration,
    /// Waiting for a window to grow would delay a response noticeably.
    is_long: bool,
    /// A window grows after its reader has taken this much without a stall.
    proof_bytes: usize,
}

#[derive(Default)]
pub(super) struct StreamWindow {
    estimator: WindowEstimator,
    growth: Reservation,
    /// Credit that the server has not been told about.
    owed_bytes: u32,
    last_read_at: Option<Instant>,
    read_since_stall: usize,
}

impl ServerPath {
    /// The kernel sees only the next hop. The handshake sees all, but also a busy server's delay,
    /// and nothing if SETTINGS arrive with the TLS handshake.
    pub(super) fn new(tcp_round_trip: Duration, handshake_time: Duration) -> Self {
        let (is_long, proof_bytes) = if tcp_round_trip >= LONG_ROUND_TRIP_MIN {
            (true, 0)
        } else if handshake_time >= LONG_HANDSHAKE_MIN {
            (true, FAST_READER_BYTES_MIN / 2)
        } else {
            (false, FAST_READER_BYTES_MIN)
        };
        Self { round_trip: tcp_round_trip.max(handshake_time), is_long, proof_bytes }
    }

    /// Returns how far a window may grow after its reader has taken this much without a stall.
    ///
    /// A short path needs little, so its growth is gradual: kernels can absorb several MiB for a
    /// client that has stopped reading.
    fn growth_max(self, read_bytes: usize) -> usize {
        match read_bytes.checked_sub(self.proof_bytes) {
            None => 0,
            Some(_) if self.is_long => usize::MAX,
            Some(beyond_proof) => beyond_proof / SHORT_PATH_GROWTH_DIVISOR,
        }
    }

    /// Reserves [`HEAD_START_BYTES`] for a new stream on a long path.
    pub(super) fn reserve_head_start(self) -> Option<PoolReservation> {
        self.is_long.then(|| HEAD_START_POOL.try_reserve(HEAD_START_BYTES as usize))?
    }
}

impl StreamWindow {
    /// Records consumed data. Returns the credit to send, if that is worth a frame.
    pub(super) fn record_consumed(
        &mut self,
        bytes: usize,
        path: ServerPath,
        now: Instant,
    ) -> Option<u32> {
        let stall_time = STALL_TIME_MIN.max(4 * path.round_trip);
        if self.last_read_at.replace(now).is_some_and(|last| now - last > stall_time) {
            self.read_since_stall = 0;
        }
        self.read_since_stall = self.read_since_stall.saturating_add(bytes);
        let needed = self.estimator.record(bytes, now, path.round_trip);
        let allowed = u32::try_from(path.growth_max(self.read_since_stall)).unwrap_or(u32::MAX);
        let wanted = needed.saturating_sub(INITIAL_WINDOW).min(allowed);
        // A window shrinks by withholding credit. Half is returned, so that the server never stalls.
        let previous = self.growth.bytes();
        let growth = self.growth.resize(wanted, previous.saturating_sub(bytes as u32 / 2));
        self.owed_bytes += bytes as u32 + growth - previous;
        let is_due = self.owed_bytes >= INITIAL_WINDOW / 2 + growth / 8;
        is_due.then(|| std::mem::take(&mut self.owed_bytes))
    }
}

/// With this extra credit, a response of 1 MiB arrives in one round trip.
pub(super) const HEAD_START_BYTES: u32 = (1 << 20) - INITIAL_WINDOW;
/// Separate from the budget for growth, because idle streams hold it too.
static HEAD_START_POOL: MemoryPool = MemoryPool::new(64, 32 << 20);
const LONG_ROUND_TRIP_MIN: Duration = Duration::from_millis(2);
const LONG_HANDSHAKE_MIN: Duration = Duration::from_millis(20);
/// More than twice what the kernels buffer for a client that never reads.
const FAST_READER_BYTES_MIN: usize = 1 << 20;
const SHORT_PATH_GROWTH_DIVISOR: usize = 16;
const STALL_TIME_MIN: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the server's credit after a reader has taken up to `burst` bytes in each interval.
    fn credit_after(round_trip_ms: u64, phases: &[(usize, u64, u32)]) -> u32 {
        let path = ServerPath::new(Duration::from_millis(round_trip_ms), Duration::ZERO);
        let mut window = StreamWindow::default();
        let mut now = Instant::now();
        let mut credit = INITIAL_WINDOW;
        for &(rounds, interval_ms, burst) in phases {
            for _ in 0..rounds {
                now += Duration::from_millis(interval_ms);
                for _ in 0..credit.min(burst) / 4096 {
                    credit = credit - 4096 + window.record_consumed(4096, path, now).unwrap_or(0);
                }
                assert_eq!(credit + window.owed_bytes, INITIAL_WINDOW + window.growth.bytes());
                assert!(credit >= INITIAL_WINDOW / 2);
            }
        }
        credit
    }

    #[test]
    fn a_slow_reader_keeps_the_initial_window() {
        assert!(credit_after(1, &[(6, 1, u32::MAX), (100, 100, u32::MAX)]) <= INITIAL_WINDOW);
    }

    #[test]
    fn short_burst_at_low_rtt_keeps_window_below_twice_initial_size() {
        assert!(credit_after(1, &[(16, 1, u32::MAX)]) < 2 * INITIAL_WINDOW);
    }

    #[test]
    fn a_fast_reader_gets_a_large_window() {
        assert!(credit_after(1, &[(80, 1, u32::MAX)]) > 1 << 20);
        assert!(credit_after(100, &[(4, 100, u32::MAX)]) > 12 << 20);
    }

    #[test]
    fn the_window_shrinks_when_its_reader_slows_down() {
        assert!(credit_after(100, &[(3, 100, u32::MAX), (2000, 100, 16 << 10)]) <= INITIAL_WINDOW);
    }
}
