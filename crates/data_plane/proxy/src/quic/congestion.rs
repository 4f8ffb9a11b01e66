//! hot path
//!
//! Congestion control. docs/http3.md compares the algorithms.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::keyword_enums::CongestionControl;
use quinn_proto::RttEstimator;
use quinn_proto::congestion::{BbrConfig, Controller, ControllerFactory, Cubic, CubicConfig};

/// 32 packets, as in Chromium, Traefik and Caddy. They are paced.
const INITIAL_WINDOW: u64 = 32 * 1280;
/// One lost byte is tolerated per this many delivered: the 2% of BBRv3.
const DELIVERED_PER_TOLERATED_LOSS: u64 = 50;
/// About eight packets. A full buffer or a policer drops more at once.
const TOLERATED_BURST_BYTES: u64 = 12_000;
/// Bounds on the delay that indicates a queue (RFC 9406, 4.3).
const QUEUE_DELAY_MIN: Duration = Duration::from_millis(4);
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(16);

pub(super) fn factory(algorithm: CongestionControl) -> Arc<dyn ControllerFactory + Send + Sync> {
    let mut cubic = CubicConfig::default();
    cubic.initial_window(INITIAL_WINDOW);
    match algorithm {
        CongestionControl::LossTolerant => Arc::new(LossTolerantConfig(Arc::new(cubic))),
        CongestionControl::Cubic => Arc::new(cubic),
        CongestionControl::Bbr => {
            let mut bbr = BbrConfig::default();
            bbr.initial_window(INITIAL_WINDOW);
            Arc::new(bbr)
        }
    }
}

struct LossTolerantConfig(Arc<CubicConfig>);

impl ControllerFactory for LossTolerantConfig {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Cubic::new(Arc::clone(&self.0), now, mtu);
        Box::new(LossTolerant { cubic, classifier: LossClassifier::new(now) })
    }
}

/// Cubic, which does not see the losses that are not congestion.
#[derive(Clone)]
struct LossTolerant {
    cubic: Cubic,
    classifier: LossClassifier,
}

impl Controller for LossTolerant {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        is_app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.classifier.record_delivery(now, sent, bytes);
        self.cubic.on_ack(now, sent, bytes, is_app_limited, rtt);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        lost_bytes: u64,
    ) {
        if self.classifier.is_congestion(lost_bytes) || is_persistent {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Tells congestion from the random loss of a radio link, as TCP Veno does: congestion comes with
/// a standing queue. Heavy loss always counts, because a shallow buffer adds no delay.
#[derive(Clone)]
struct LossClassifier {
    path_min_rtt: Duration,
    round_started_at: Instant,
    /// Of the previous round trip and this one. Minimums ignore jitter and delayed ACKs.
    round_min_rtts: [Duration; 2],
    tolerated_bytes: u64,
}

impl LossClassifier {
    fn new(now: Instant) -> Self {
        Self {
            path_min_rtt: Duration::MAX,
            round_started_at: now,
            round_min_rtts: [Duration::MAX; 2],
            tolerated_bytes: TOLERATED_BURST_BYTES / 2,
        }
    }

    fn record_delivery(&mut self, now: Instant, sent: Instant, bytes: u64) {
        let rtt = now.saturating_duration_since(sent);
        if sent >= self.round_started_at {
            self.round_started_at = now;
            self.round_min_rtts = [self.round_min_rtts[1], rtt];
        }
        self.round_min_rtts[1] = self.round_min_rtts[1].min(rtt);
        self.path_min_rtt = self.path_min_rtt.min(rtt);
        self.tolerated_bytes = (self.tolerated_bytes + bytes / DELIVERED_PER_TOLERATED_LOSS)
            .min(TOLERATED_BURST_BYTES);
    }

    /// Zero bytes stand for an ECN mark.
    fn is_congestion(&mut self, lost_bytes: u64) -> bool {
        let is_light = (1..=self.tolerated_bytes).contains(&lost_bytes);
        self.tolerated_bytes = self.tolerated_bytes.saturating_sub(lost_bytes);
        let queue_delay = self.round_min_rtts[0].min(self.round_min_rtts[1]) - self.path_min_rtt;
        !is_light || queue_delay >= (self.path_min_rtt / 8).clamp(QUEUE_DELAY_MIN, QUEUE_DELAY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a packet per millisecond over a 60 ms path, and counts the congestion events.
    fn count_congestion(queue_ms: impl Fn(u64) -> u64, is_lost: impl Fn(u64) -> bool) -> usize {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut classifier = LossClassifier::new(start);
        classifier.record_delivery(at(60), start, 1400);
        let is_congestion = |packet: &u64| {
            if *packet >= 1000 && is_lost(*packet) {
                return classifier.is_congestion(1400);
            }
            classifier.record_delivery(at(packet + 60 + queue_ms(*packet)), at(*packet), 1400);
            false
        };
        (1..2000).filter(is_congestion).count()
    }

    #[test]
    fn one_percent_packet_loss_counts_as_congestion_only_if_rtt_stays_elevated() {
        let one_percent = |packet| packet % 100 == 0;
        assert_eq!(count_congestion(|_| 0, one_percent), 0);
        assert_eq!(count_congestion(|packet| packet % 30, one_percent), 0);
        assert_eq!(count_congestion(|_| 10, one_percent), 10);
    }

    #[test]
    fn heavy_loss_bursts_and_ecn_marks_are_congestion() {
        assert!(count_congestion(|_| 0, |packet| packet % 20 == 0) > 30);
        assert_eq!(count_congestion(|_| 0, |packet| packet < 1010), 2);
        assert!(LossClassifier::new(Instant::now()).is_congestion(0));
    }
}
