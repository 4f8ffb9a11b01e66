//! hot path
//!
//! Flood protection: per-connection leaky buckets for frames and streams that do no useful work.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Burst limit for frames without content (PING, SETTINGS, PRIORITY, RST_STREAM, empty DATA,
/// unknown types) and excess WINDOW_UPDATEs. Go queues as many replies.
const OVERHEAD_FRAMES_BURST: u32 = 10_000;
/// Sustained rate of such frames per second.
const OVERHEAD_FRAMES_RATE: u32 = 500;
/// Burst limit for streams that end without a response: the client resets them (CVE-2023-44487),
/// provokes a reset (CVE-2025-8671), or exceeds the stream limit. Each completed stream offsets
/// one, because some of the many users behind another proxy always disconnect.
const ABORTED_STREAMS_BURST: u32 = 500;
/// Sustained rate of such streams per second.
const ABORTED_STREAMS_RATE: u32 = 20;

/// Abuse protection counters for all connections.
#[derive(Debug, Default)]
pub(crate) struct AbuseCounters {
    /// Connections closed for a flood of frames without content.
    pub(crate) frame_floods: AtomicU64,
    /// Connections closed for a flood of streams without a response.
    pub(crate) stream_floods: AtomicU64,
    /// Connections closed by protocol checks: header floods, DATA floods and framing errors.
    pub(crate) protocol_errors: AtomicU64,
    /// Requests rejected as malformed (RFC 9113, 8.1.1).
    pub(crate) malformed_requests: AtomicU64,
    /// Streams refused because the connection has too much in flight.
    pub(crate) refused_streams: AtomicU64,
}

/// A snapshot of the HTTP/2 or HTTP/3 abuse protection counters, for all connections since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AbuseCounts {
    /// Connections closed for a flood of frames without content: PING, SETTINGS, PRIORITY, resets,
    /// empty DATA and excess WINDOW_UPDATE.
    pub frame_floods: u64,
    /// Connections closed because too many streams ended without a response.
    pub stream_floods: u64,
    /// Connections closed for violating the protocol or its limits.
    pub protocol_errors: u64,
    /// Requests rejected as malformed.
    pub malformed_requests: u64,
    /// Streams refused because their connection had too much in flight.
    pub refused_streams: u64,
}

impl AbuseCounters {
    /// Returns a snapshot of all counters.
    pub(crate) fn snapshot(&self) -> AbuseCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        AbuseCounts {
            frame_floods: read(&self.frame_floods),
            stream_floods: read(&self.stream_floods),
            protocol_errors: read(&self.protocol_errors),
            malformed_requests: read(&self.malformed_requests),
            refused_streams: read(&self.refused_streams),
        }
    }
}

/// Increments a counter.
pub(crate) fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// A leaky bucket.
pub(crate) struct LeakyBucket {
    level: u32,
    burst: u32,
    rate: u32,
    /// The time up to which the leak is applied.
    last_leak_at: Instant,
}

impl LeakyBucket {
    pub(crate) fn for_overhead_frames(now: Instant) -> Self {
        Self {
            level: 0,
            burst: OVERHEAD_FRAMES_BURST,
            rate: OVERHEAD_FRAMES_RATE,
            last_leak_at: now,
        }
    }

    pub(crate) fn for_aborted_streams(now: Instant) -> Self {
        Self {
            level: 0,
            burst: ABORTED_STREAMS_BURST,
            rate: ABORTED_STREAMS_RATE,
            last_leak_at: now,
        }
    }

    /// Removes one event.
    pub(crate) fn refund(&mut self) {
        self.level = self.level.saturating_sub(1);
    }

    /// Counts one event. Returns `false` if the bucket overflows.
    pub(crate) fn try_add(&mut self, now: Instant) -> bool {
        self.level += 1;
        if self.level <= self.burst {
            return true;
        }
        // The leak matters only when the bucket is full.
        let elapsed = now.saturating_duration_since(self.last_leak_at);
        let leaked = elapsed.as_millis().saturating_mul(u128::from(self.rate)) / 1000;
        let leaked = u32::try_from(leaked).unwrap_or(u32::MAX);
        if leaked > 0 {
            self.last_leak_at = now;
            self.level = self.level.saturating_sub(leaked);
        }
        self.level <= self.burst || {
            self.level = self.burst + 1;
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_successful_stream_allows_one_more_reset_before_flood_limit() {
        let now = Instant::now();
        let mut bucket = LeakyBucket::for_aborted_streams(now);
        for _ in 0..10 * ABORTED_STREAMS_BURST {
            bucket.refund();
            assert!(bucket.try_add(now));
        }
        assert!((1..ABORTED_STREAMS_BURST).all(|_| bucket.try_add(now)));
        assert!(!bucket.try_add(now));
    }

    #[test]
    fn leaky_bucket_drains_over_time() {
        let start = Instant::now();
        let mut bucket = LeakyBucket::for_aborted_streams(start);
        assert!((0..ABORTED_STREAMS_BURST).all(|_| bucket.try_add(start)));
        assert!(!bucket.try_add(start));
        let later = start + Duration::from_secs(1);
        assert!((0..ABORTED_STREAMS_RATE - 1).all(|_| bucket.try_add(later)));
        assert!((0..2).any(|_| !bucket.try_add(later)));
        let much_later = start + Duration::from_secs(3600);
        assert!((0..ABORTED_STREAMS_BURST).all(|_| bucket.try_add(much_later)));
    }
}
