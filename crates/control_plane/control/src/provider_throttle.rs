//! Limits each provider to one update per interval. Unless the interval is configured, a small
//! burst passes after an idle period.

use provider_api::MergedProviderConfig;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Passes isolated updates immediately, and coalesces frequent ones to the latest per interval
/// (`providers.providersThrottleDuration`).
pub(crate) struct UpdateThrottle {
    interval: Duration,
    /// The duration of the last evaluation. Set only if the interval is not configured.
    evaluation_cost: Option<Duration>,
    providers: BTreeMap<Arc<str>, ProviderThrottle>,
}

#[derive(Default)]
struct ProviderThrottle {
    /// The time by which the passed updates would have passed at one per interval.
    theoretical_arrival: Option<Instant>,
    pending: Option<MergedProviderConfig>,
}

impl UpdateThrottle {
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, evaluation_cost: None, providers: BTreeMap::new() }
    }

    /// Changes the interval.
    pub(crate) fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
        self.evaluation_cost = None;
    }

    /// Shortens the interval according to the evaluation cost. Replaced servers, such as pods, must
    /// apply quickly, and small configurations are cheap to evaluate.
    pub(crate) fn record_cost(&mut self, cost: Duration) {
        if self.evaluation_cost.replace(cost).is_none() {
            // Updates that passed before the cost was known were charged the whole interval.
            self.providers.values_mut().for_each(|gate| gate.theoretical_arrival = None);
        }
    }

    fn effective_interval(&self) -> Duration {
        self.evaluation_cost.map_or(self.interval, |cost| self.interval.min(cost * COST_MULTIPLIER))
    }

    /// Returns by how much an update may pass early. A configured interval is strict, as in Traefik.
    fn burst_tolerance(&self) -> Duration {
        if self.evaluation_cost.is_some() {
            self.effective_interval() * (BURST_SIZE - 1)
        } else {
            Duration::ZERO
        }
    }

    /// Queues an update, replacing the provider's pending one.
    pub(crate) fn enqueue(&mut self, update: MergedProviderConfig) {
        let gate = self.providers.entry(Arc::clone(&update.provider)).or_default();
        gate.pending = Some(update);
    }

    /// Discards a provider's pending update.
    pub(crate) fn discard_pending(&mut self, provider: &str) {
        if let Some(gate) = self.providers.get_mut(provider) {
            gate.pending = None;
        }
    }

    /// Lets a provider's pending update pass at once.
    pub(crate) fn expedite(&mut self, provider: &str) {
        if let Some(gate) = self.providers.get_mut(provider).filter(|it| it.pending.is_some()) {
            gate.theoretical_arrival = None;
        }
    }

    /// Resets a provider's state, so that its next update passes immediately.
    pub(crate) fn reset(&mut self, provider: &str) {
        self.providers.remove(provider);
    }

    /// Removes and returns all updates that are due.
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<MergedProviderConfig> {
        let mut passing = Vec::new();
        let (interval, burst) = (self.effective_interval(), self.burst_tolerance());
        for gate in self.providers.values_mut() {
            if gate.next_allowed_at(burst).is_none_or(|opens| opens <= now)
                && let Some(update) = gate.pending.take()
            {
                let paid_until = gate.theoretical_arrival.map_or(now, |until| until.max(now));
                gate.theoretical_arrival = paid_until.checked_add(interval);
                passing.push(update);
            }
        }
        passing
    }

    /// Returns when the next pending update is due. That is `now` for one that was waiting when
    /// [`Self::record_cost`] opened its gate.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        let waiting = self.providers.values().filter(|gate| gate.pending.is_some());
        waiting.map(|gate| gate.next_allowed_at(self.burst_tolerance()).unwrap_or(now)).min()
    }
}

impl ProviderThrottle {
    /// Returns when the next update may pass, or `None` if it may pass at any time.
    fn next_allowed_at(&self, burst: Duration) -> Option<Instant> {
        self.theoretical_arrival?.checked_sub(burst)
    }
}

/// The burst size after an idle period. Containers often start and stop in groups.
const BURST_SIZE: u32 = 5;
/// Evaluation uses at most one part in this many of a core's time, regardless of the update rate.
const COST_MULTIPLIER: u32 = 20;

#[cfg(test)]
mod tests {
    use config::dynamic::Router;

    use super::*;

    fn update(provider: &str, router: &str) -> MergedProviderConfig {
        let mut update = MergedProviderConfig::new(provider.into());
        update.configuration.http.routers.insert(router.to_owned(), Router::default().into());
        update
    }

    /// Expects these routers to pass.
    fn check(passing: &[MergedProviderConfig], expected: &[&str]) {
        let names: Vec<_> =
            passing.iter().flat_map(|update| update.configuration.http.routers.keys()).collect();
        assert_eq!(names, expected);
    }

    #[test]
    fn config_update_taking_1_ms_is_throttled_at_most_20_ms_after_a_burst() {
        let start = Instant::now();
        let mut throttle = UpdateThrottle::new(Duration::from_secs(2));
        throttle.record_cost(Duration::from_millis(1));
        for _ in 0..BURST_SIZE {
            throttle.enqueue(update("kubernetes", "a"));
            check(&throttle.take_due(start), &["a"]);
        }
        throttle.enqueue(update("kubernetes", "b"));
        check(&throttle.take_due(start), &[]);
        check(&throttle.take_due(start + Duration::from_millis(20)), &["b"]);
    }

    #[test]
    fn cheap_update_right_after_the_start_passes_immediately() {
        let start = Instant::now();
        let mut throttle = UpdateThrottle::new(Duration::from_secs(2));
        throttle.enqueue(update("file", "a"));
        check(&throttle.take_due(start), &["a"]);
        throttle.record_cost(Duration::from_millis(1));
        throttle.enqueue(update("file", "b"));
        check(&throttle.take_due(start + Duration::from_millis(1)), &["b"]);
    }

    #[test]
    fn update_that_waits_during_the_first_evaluation_is_due_after_it() {
        let start = Instant::now();
        let mut throttle = UpdateThrottle::new(Duration::from_secs(2));
        throttle.enqueue(update("local-ca", "a"));
        check(&throttle.take_due(start), &["a"]);
        throttle.enqueue(update("local-ca", "b"));
        check(&throttle.take_due(start), &[]);
        throttle.record_cost(Duration::from_millis(1));
        assert_eq!(throttle.deadline(start), Some(start));
        check(&throttle.take_due(start), &["b"]);
    }

    #[test]
    fn throttle_applies_first_update_then_only_the_latest() {
        let interval = Duration::from_secs(2);
        let start = Instant::now();
        let mut throttle = UpdateThrottle::new(interval);
        throttle.enqueue(update("file", "a"));
        check(&throttle.take_due(start), &["a"]);
        throttle.enqueue(update("file", "b"));
        throttle.enqueue(update("file", "c"));
        check(&throttle.take_due(start + interval / 2), &[]);
        assert_eq!(throttle.deadline(start), Some(start + interval));
        check(&throttle.take_due(start + interval), &["c"]);
        assert_eq!(throttle.deadline(start), None);
    }

    #[test]
    fn throttling_one_provider_does_not_delay_updates_of_another() {
        let start = Instant::now();
        let mut throttle = UpdateThrottle::new(Duration::from_secs(2));
        throttle.enqueue(update("file", "a"));
        check(&throttle.take_due(start), &["a"]);
        throttle.enqueue(update("docker", "d"));
        check(&throttle.take_due(start), &["d"]);
    }

    #[test]
    fn discarded_update_is_not_applied() {
        let start = Instant::now();
        let mut throttle = UpdateThrottle::new(Duration::ZERO);
        throttle.enqueue(update("file", "a"));
        throttle.discard_pending("file");
        check(&throttle.take_due(start), &[]);
    }
}
