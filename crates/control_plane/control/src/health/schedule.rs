//! The times at which a server is probed.

use std::time::Duration;

use config::dynamic::ServerHealthCheck;
use tokio::time::Instant;

/// Regular probes are whole intervals after the first. A starting server gets others in between.
#[derive(Clone, Copy)]
pub(super) struct ProbeSchedule {
    interval: Duration,
    unhealthy_interval: Duration,
    transition_interval: Option<Duration>,
    pub(super) timeout: Duration,
    /// When the last regular probe was due.
    pub(super) last_slot: Instant,
    started_at: Instant,
    /// How long a new server may need to start. Zero once it is up.
    startup_period: Duration,
}

impl ProbeSchedule {
    pub(super) fn new(settings: &ServerHealthCheck, service: &str, now: Instant) -> Self {
        // Traefik also replaces a duration that is not positive.
        let positive = |value: config::Duration, default, setting: &str| {
            if !value.as_std().is_zero() {
                return value.as_std();
            }
            tracing::error!(
                service,
                setting,
                "health check {setting} must be greater than zero; using the default"
            );
            default
        };
        let interval = positive(settings.interval, DEFAULT_INTERVAL, "interval");
        Self {
            interval,
            unhealthy_interval: settings
                .unhealthy_interval
                .map_or(interval, |it| positive(it, DEFAULT_INTERVAL, "unhealthyInterval")),
            transition_interval: settings.transition_interval.map(config::Duration::as_std),
            timeout: positive(settings.timeout, DEFAULT_TIMEOUT, "timeout"),
            last_slot: now,
            started_at: now,
            startup_period: interval.saturating_mul(settings.fall.max(1)),
        }
    }

    pub(super) fn end_startup(&mut self) {
        self.startup_period = Duration::ZERO;
    }

    /// Returns the interval for a server with this progress toward `rise` or `fall`.
    pub(super) fn interval(&self, is_up: bool, streak: u32) -> Duration {
        let steady = if is_up { self.interval } else { self.unhealthy_interval };
        self.transition_interval.filter(|_| streak > 0).unwrap_or(steady)
    }

    pub(super) fn next_probe(&self, interval: Duration, now: Instant) -> Instant {
        let (slot, age) = (self.last_slot + interval, now - self.started_at);
        if age >= self.startup_period {
            return slot;
        }
        // This backoff makes a server wait for at most a fifth of its startup time.
        slot.min(now + (age / 5).max(STARTUP_DELAY_MIN))
    }

    /// Records that a probe begins. Slots that have passed are skipped.
    pub(super) fn advance(&mut self, interval: Duration, now: Instant) {
        let slots = (now - self.last_slot).as_nanos() / interval.as_nanos();
        self.last_slot = u32::try_from(slots).map_or(now, |it| self.last_slot + interval * it);
    }
}

/// Traefik's defaults.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const STARTUP_DELAY_MIN: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the times of the probes after the first, for a server that passes from `ready` on.
    fn probe_times(ready: u128) -> Vec<u128> {
        let start = Instant::now();
        let mut schedule = ProbeSchedule::new(&ServerHealthCheck::default(), "s", start);
        let (mut now, mut times) = (start, Vec::new());
        while now < start + DEFAULT_INTERVAL * 3 {
            if (now - start).as_millis() >= ready {
                schedule.end_startup();
            }
            now = schedule.next_probe(DEFAULT_INTERVAL, now);
            times.push((now - start).as_millis());
            schedule.advance(DEFAULT_INTERVAL, now + Duration::from_millis(3));
        }
        times
    }

    #[test]
    fn server_failing_at_startup_gets_extra_probes_before_regular_interval() {
        assert_eq!(probe_times(0), [30_000, 60_000, 90_000]);
        assert_eq!(probe_times(900), [250, 500, 750, 1000, 30_000, 60_000, 90_000]);
        let dead = probe_times(u128::MAX);
        assert!(dead.len() < 30 && dead.ends_with(&[30_000, 60_000, 90_000]), "{dead:?}");
    }

    #[test]
    fn probe_interval_differs_for_healthy_unhealthy_and_transitioning_servers() {
        let [unhealthy_interval, transition_interval] =
            [7, 1].map(|seconds| Some(Duration::from_secs(seconds).into()));
        let settings =
            ServerHealthCheck { unhealthy_interval, transition_interval, ..Default::default() };
        let schedule = ProbeSchedule::new(&settings, "s", Instant::now());
        let states = [(true, 0), (true, 1), (false, 0), (false, 1)];
        assert_eq!(states.map(|it| schedule.interval(it.0, it.1).as_secs()), [30, 1, 7, 1]);
    }
}
