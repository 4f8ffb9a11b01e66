//! Active health checks, compatible with Traefik's.
//!
//! A new server is up but unverified, and is probed at once. Until a probe has passed, one failure
//! marks it down. Unlike in Traefik, a check and its results survive any reload that changes neither
//! the server nor the check, even if other servers of the service change.
//!
//! With `closeConnectionsWhenDown`, a check lasts as long as the server's connections, even after
//! the server has left the configuration or a new process has taken over.

mod checker;
mod connector;
mod fastcgi_uwsgi;
mod grpc;
mod http_probe;
mod import;
mod limiter;
mod on_demand;
mod schedule;
mod steps;
mod target;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use balance::CoarseInstant;
use routing::{Endpoint, Service, layer4};
use tokio::task::AbortHandle;

use self::checker::Checker;
pub use self::import::HealthImport;
use self::limiter::ProbeLimiter;
pub use self::on_demand::ConnectProbe;
use self::schedule::ProbeSchedule;
use self::target::ProbeTarget;
pub use self::trial::HealthCheckTrial;

/// The running health checks.
pub(crate) struct HealthCheckTasks {
    running: HashMap<Key, CheckTask>,
    limiter: ProbeLimiter,
    pub(crate) health_import: Arc<HealthImport>,
}

/// The service name and endpoint ID. A service may list the same server twice.
type Key = (Arc<str>, u64);

struct CheckTask {
    target: ProbeTarget,
    task: AbortHandle,
    is_retired: Arc<AtomicBool>,
}

impl CheckTask {
    /// Stops the check once no connection depends on its results.
    fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
        if !has_connections_to_close(self.target.endpoint()) {
            self.task.abort();
        }
    }
}

/// Returns `true` if marking the server down would close connections.
fn has_connections_to_close(endpoint: &Endpoint) -> bool {
    endpoint.closes_when_down() && endpoint.watcher_count.value() > 0
}

impl Default for HealthCheckTasks {
    fn default() -> Self {
        Self {
            running: HashMap::new(),
            limiter: ProbeLimiter::new(system::open_file_limit()),
            health_import: Arc::default(),
        }
    }
}

impl HealthCheckTasks {
    /// Starts and stops checks to match these services. `endpoints` are those of all services,
    /// checked or not. Must be called within a tokio runtime.
    pub(crate) fn reconcile(
        &mut self,
        http: &[Arc<Service>],
        tcp: &[Arc<layer4::Layer4Service>],
        endpoints: &[Arc<Endpoint>],
    ) {
        let mut before = std::mem::take(&mut self.running);
        let http = http.iter().map(|service| (&service.name, ProbeTarget::for_http(service)));
        let tcp = tcp.iter().map(|service| (&service.name, ProbeTarget::for_tcp(service)));
        for (service, subjects) in http.chain(tcp) {
            // Servers with the same check share a schedule, so that its errors are logged once.
            let (limiter, mut schedules) = (self.limiter.for_service(), HashMap::new());
            for target in subjects {
                let key = (Arc::clone(service), target.endpoint().id);
                if self.running.contains_key(&key) {
                    continue;
                }
                let running = match before.remove(&key) {
                    Some(running) if running.target.has_same_settings(&target) => running,
                    replaced => {
                        if let Some(replaced) = replaced {
                            replaced.task.abort();
                        }
                        let schedule =
                            schedules.entry(Arc::as_ptr(&target.check)).or_insert_with(|| {
                                ProbeSchedule::new(
                                    &target.check.settings,
                                    service,
                                    Instant::now().into(),
                                )
                            });
                        self.spawn(service, target, *schedule, limiter.clone())
                    }
                };
                self.running.insert(key, running);
            }
        }
        if before.is_empty() {
            return;
        }
        let configured: HashSet<u64> = endpoints.iter().map(|endpoint| endpoint.id).collect();
        for running in before.into_values() {
            let endpoint = running.target.endpoint();
            if has_connections_to_close(endpoint) && !configured.contains(&endpoint.id) {
                running.retire();
                continue;
            }
            // Without a check, nothing would ever mark this server healthy again.
            running.task.abort();
            endpoint.health.mark_up(now());
        }
    }

    fn spawn(
        &self,
        service: &Arc<str>,
        target: ProbeTarget,
        mut schedule: ProbeSchedule,
        limiter: ProbeLimiter,
    ) -> CheckTask {
        let Endpoint { health, last_probe, .. } = target.endpoint();
        // A server that gets its first check while in service is as unknown as a new one.
        if health.last_check_age(now()).is_none() {
            health.set_unverified();
        }
        if !health.is_unverified() {
            schedule.end_startup();
        }
        health.record_check_start(now());
        health.set_check_streak(0);
        last_probe.set_passed_at(None);
        let is_retired = Arc::new(AtomicBool::new(false));
        let checker = Checker {
            service: Arc::clone(service),
            target: target.clone(),
            limiter,
            health_import: Arc::clone(&self.health_import),
            is_retired: Arc::clone(&is_retired),
        };
        CheckTask { target, task: tasks::spawn(checker.run(schedule)).abort_handle(), is_retired }
    }
}

impl Drop for HealthCheckTasks {
    fn drop(&mut self) {
        self.running.values().for_each(CheckTask::retire);
    }
}

fn now() -> CoarseInstant {
    CoarseInstant::from_instant(Instant::now())
}
