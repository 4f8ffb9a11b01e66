//! hot path
//!
//! Notices a worker that spends all its time on nearly empty packets.
//!
//! A client sends its next requests as its responses arrive. Once each small response leaves in its
//! own packet, each next request arrives in its own too. That pattern sustains itself, and costs
//! half as much again on both sides. A pause lets a connection's responses share a packet again.
//! A worker with time to spare does not pause, because that would only add latency.

use std::time::{Duration, Instant};

/// How long a connection sends nothing after a small packet. It is well below the 25 ms for which
/// QUIC lets an acknowledgment wait.
pub(super) const PAUSE: Duration = Duration::from_millis(4);
/// With fewer requests in flight, a pause would collect too little.
pub(super) const OPEN_REQUESTS_MIN: usize = 8;
/// A third of a packet.
pub(super) const SMALL_PACKET_BYTES_MAX: usize = 480;
/// A period lasts for this many small packets. They are frequent if it is shorter than the maximum.
const PACKETS_PER_PERIOD: u32 = 200;
const PERIOD_MAX: Duration = Duration::from_millis(25);
const SATURATION_PERCENT: u32 = 90;
/// Pauses remove the signs of the overload at once. Without this, it would return as quickly.
const OVERLOAD_DURATION: Duration = Duration::from_millis(250);

/// The rate of a socket's small packets, and the load of its worker.
pub(super) struct SmallPackets {
    count: u32,
    period_started_at: Instant,
    cpu_time_at_start: Duration,
    overloaded_until: Instant,
}

impl SmallPackets {
    pub(super) fn new(now: Instant, cpu_time: Duration) -> Self {
        Self {
            count: 0,
            period_started_at: now,
            cpu_time_at_start: cpu_time,
            overloaded_until: now,
        }
    }

    /// Counts a small packet. Returns `true` if its connection should pause. `cpu_time` reads the
    /// worker's, which takes a system call.
    pub(super) fn record(&mut self, now: Instant, cpu_time: impl FnOnce() -> Duration) -> bool {
        self.count += 1;
        if self.count == PACKETS_PER_PERIOD {
            self.end_period(now, cpu_time());
        }
        now < self.overloaded_until
    }

    fn end_period(&mut self, now: Instant, cpu_time: Duration) {
        let elapsed = now.saturating_duration_since(self.period_started_at);
        let busy_time = cpu_time.saturating_sub(self.cpu_time_at_start);
        if elapsed < PERIOD_MAX && busy_time * 100 >= elapsed * SATURATION_PERCENT {
            self.overloaded_until = now + OVERLOAD_DURATION;
        }
        (self.count, self.period_started_at, self.cpu_time_at_start) = (0, now, cpu_time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each phase has a number of packets, the microseconds between them, and the worker's load in
    /// percent. Checks whether the last packet of each phase causes a pause.
    fn check(phases: &[(u32, u64, u32)], expected: &[bool]) {
        let (mut now, mut cpu_time) = (Instant::now(), Duration::ZERO);
        let mut packets = SmallPackets::new(now, cpu_time);
        let pauses = phases.iter().map(|&(count, interval, load)| {
            let interval = Duration::from_micros(interval);
            (0..count).fold(false, |_, _| {
                now += interval;
                cpu_time += interval * load / 100;
                packets.record(now, || cpu_time)
            })
        });
        assert_eq!(pauses.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn only_frequent_small_packets_on_a_saturated_worker_cause_pauses() {
        check(&[(10_000, 40, 85)], &[false]);
        check(&[(10_000, 150, 100)], &[false]);
        check(&[(199, 40, 95), (1, 40, 95)], &[false, true]);
    }

    #[test]
    fn pauses_end_a_quarter_of_a_second_after_the_overload() {
        check(&[(200, 40, 100), (2000, 100, 50), (600, 100, 50)], &[true, true, false]);
        check(&[(200, 40, 100), (1, 300_000, 0)], &[true, false]);
    }
}
