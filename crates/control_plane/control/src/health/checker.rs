//! The health check task of one server.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use balance::{AdminState, CoarseInstant, RiseFallCounter};
use routing::Outcome;
use tokio::time::{Instant, sleep_until};

use super::limiter::ProbeLimiter;
use super::schedule::ProbeSchedule;
use super::target::ProbeTarget;
use super::{HealthImport, has_connections_to_close, now};

pub(super) struct Checker {
    pub(super) service: Arc<str>,
    pub(super) target: ProbeTarget,
    pub(super) limiter: ProbeLimiter,
    pub(super) health_import: Arc<HealthImport>,
    /// Set when the check runs only for the sake of the remaining connections.
    pub(super) is_retired: Arc<AtomicBool>,
}

impl Checker {
    /// Probes the server at once, and then on its schedule.
    pub(super) async fn run(self, mut schedule: ProbeSchedule) {
        let endpoint = self.target.endpoint();
        let health = &endpoint.health;
        let mut imported = pin!(self.health_import.finished.notified());
        let mut is_hanging = false;
        while !self.is_retired.load(Ordering::Relaxed) || has_connections_to_close(endpoint) {
            if endpoint.overrides.admin_state() != AdminState::Maint {
                is_hanging = self.probe(&schedule, is_hanging).await;
            }
            loop {
                let is_up = health.is_up(now());
                if is_up && !health.is_unverified() {
                    schedule.end_startup();
                }
                let interval = schedule.interval(is_up, health.check_streak());
                let due = schedule.next_probe(interval, Instant::now());
                let is_imported = tokio::select! {
                    biased;
                    () = &mut imported => true,
                    () = sleep_until(due) => false,
                    // Requests are held until the server is up.
                    () = endpoint.check_request.notified() => false,
                };
                if !is_imported {
                    schedule.advance(interval, Instant::now());
                    break;
                }
                // Continue the schedule of the previous process.
                imported.set(self.health_import.finished.notified());
                let age = health.last_check_age(now()).unwrap_or_default();
                schedule.last_slot = Instant::now().checked_sub(age).unwrap_or(schedule.last_slot);
                if !health.is_unverified() {
                    schedule.end_startup();
                }
            }
            health.record_check_start(CoarseInstant::from_instant(schedule.last_slot.into_std()));
        }
    }

    /// Probes the server and records the result. Returns `true` if the probe timed out.
    async fn probe(&self, schedule: &ProbeSchedule, is_hanging: bool) -> bool {
        let start = || async {
            (
                Instant::now(),
                clients::unless_local_shortage(self.target.probe(schedule.timeout)).await,
            )
        };
        let (started_at, result) = self.limiter.run(is_hanging, start).await;
        match result {
            None => {
                let (service, server) = (&*self.service, &*self.target.name());
                tracing::debug!(
                    service,
                    server,
                    "health check skipped: out of file descriptors or local ports"
                );
            }
            Some(result) => {
                let is_rejected = result.as_ref().is_err_and(|failure| failure.has_response);
                self.target.endpoint().last_probe.set_check_rejected(is_rejected);
                self.update_health(result.map_err(|failure| failure.message));
            }
        }
        started_at.elapsed() >= schedule.timeout
    }

    /// Marks the server up or down once the `rise` or `fall` threshold is reached.
    fn update_health(&self, result: Result<(), String>) {
        let _guard = self.health_import.lock();
        let endpoint = self.target.endpoint();
        let (health, last_failures) = (&endpoint.health, &endpoint.last_failures);
        let (service, server) = (&*self.service, &*self.target.name());
        let is_up = health.is_up(now());
        let settings = &self.target.check.settings;
        let fall = if health.is_unverified() { 1 } else { settings.fall };
        let mut counter =
            RiseFallCounter::new(settings.rise, fall).with_streak(health.check_streak());
        let changes = counter.record_result(result.is_ok(), is_up);
        health.set_check_streak(counter.streak());
        endpoint.last_probe.set_passed_at(result.is_ok().then(std::time::Instant::now));
        if result.is_ok() {
            health.mark_verified();
        }
        match result {
            Ok(()) if changes => {
                endpoint.results.record_probe(Outcome::Cleared);
                health.reachability.reset();
                health.mark_up(now());
                last_failures.clear_outage();
                tracing::info!(service, server, "server is up");
            }
            Ok(()) => {}
            Err(error) if changes => {
                health.mark_down(now());
                last_failures.record_outage(&error);
                tracing::warn!(service, server, error, "server is down");
            }
            Err(error) if is_up => tracing::debug!(service, server, error, "health check failed"),
            Err(error) => {
                // The server may have been marked down only temporarily.
                health.mark_down(now());
                last_failures.update_outage(&error);
                tracing::debug!(service, server, error, "server is still down");
            }
        }
    }
}
