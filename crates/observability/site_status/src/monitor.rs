//! Checks sites periodically at a bounded rate, and publishes which of them are down.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use control::{ConnectProbe, ControlPlaneState, ManagedCertificateStatus};
use futures_util::StreamExt;
use futures_util::future::join_all;
use routing::site_check::SiteCheckRunner;
use tasks::spawn_blocking;
use telemetry::traffic::TrafficStats;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, sleep_until};

use crate::health_step::{Evidence, HealthTracker};
use crate::lock;
use crate::moment::Moment;
use crate::probes::StatusProbes;
use crate::service_tree::reachable_balancers;
use crate::site_check::{CheckTrigger, bounded};
use crate::site_health::SiteHealth;
use crate::site_index::{Site, SiteIndex, has_monitored_site, is_monitored};
use crate::site_routes::CHECKED_ROUTERS_MAX;
use crate::tcp_services;
use crate::upstream::{CHECKED_SERVERS_MAX, connect_probes};
use crate::wait_checks::WaitingRouters;

/// The background work behind the status of sites. It needs neither the API nor a reader.
#[derive(Clone)]
pub struct SiteMonitor {
    pub probes: Arc<StatusProbes>,
    pub state: watch::Receiver<Arc<ControlPlaneState>>,
    pub orders: watch::Receiver<Vec<ManagedCertificateStatus>>,
    pub traffic: Arc<TrafficStats>,
}

/// The positions of sites in an index, by the time of their next check.
type Schedule = (Arc<SiteIndex>, Vec<(Instant, usize)>);

impl SiteMonitor {
    /// Starts the tasks. They run as long as the runtime.
    pub fn start(self, runner: SiteCheckRunner) {
        if self.probes.runner.set(runner).is_ok() {
            tasks::spawn(self.clone().log_changes());
            tasks::spawn(self.clone().run_checks());
            tasks::spawn(self.clone().collect_visits());
            tasks::spawn(self.clone().probe_routers_without_host());
            tasks::spawn(self.publish_health());
        }
    }

    async fn log_changes(mut self) {
        loop {
            let state = Arc::clone(&self.state.borrow_and_update());
            let probes = Arc::clone(&self.probes);
            let _ = spawn_blocking(move || probes.log_changes(&state)).await;
            if self.state.changed().await.is_err() {
                return;
            }
        }
    }

    async fn collect_visits(self) {
        loop {
            self.probes.visitors.arrived.notified().await;
            sleep(COLLECTION_INTERVAL).await;
            let state = Arc::clone(&self.state.borrow());
            self.probes.visitors.collect(&state, Instant::now());
        }
    }

    /// Connects to the servers of monitored routers that have no hostname to send a request for.
    async fn probe_routers_without_host(mut self) {
        loop {
            let interval = bounded(self.state.borrow().static_configuration.site_checks.interval);
            sleep(interval).await;
            let state = Arc::clone(&self.state.borrow_and_update());
            let probes = Arc::clone(&self.probes);
            let plan = move || {
                if !has_monitored_site(&state) {
                    return Vec::new();
                }
                let index = probes.site_index(&state);
                let routers = index.routers.iter().filter(|router| {
                    router.alert_subject().is_some() && is_monitored(&state, &router.settings)
                });
                Vec::from_iter(routers.flat_map(|router| connect_probes(router)))
            };
            let planned = spawn_blocking(plan).await.unwrap_or_default();
            if planned.is_empty() && self.state.changed().await.is_err() {
                return;
            }
            futures_util::stream::iter(planned)
                .for_each_concurrent(RECHECKS_MAX, ConnectProbe::check)
                .await;
        }
    }

    async fn run_checks(mut self) {
        let connections_max = (system::open_file_limit() / 8).clamp(1, CONNECTIONS_MAX);
        let (permits, mut slot) = (Arc::new(Semaphore::new(connections_max)), Instant::now());
        let (mut running, start) = (HashMap::<String, JoinHandle<()>>::new(), Instant::now());
        loop {
            running.retain(|_, check| !check.is_finished());
            let state = Arc::clone(&self.state.borrow_and_update());
            let (probes, planned) = (Arc::clone(&self.probes), Arc::clone(&state));
            let (index, due) =
                spawn_blocking(move || schedule(&probes, &planned, start, Moment::now()))
                    .await
                    .unwrap_or_default();
            // Planning takes longer with more routers, so it happens less often.
            let round_end = Instant::now() + scaled_pause(&state) / 4;
            for (time, position) in due.iter().copied() {
                let site = &index.sites[position];
                if time.max(Instant::now()) >= round_end {
                    break;
                } else if running.contains_key(&site.hostname) {
                    continue;
                }
                // Timers and planning make checks late, which must not lower their rate.
                slot += CHECK_SPACING + slot.elapsed().saturating_sub(CATCH_UP_MAX);
                slot = slot.max(time);
                sleep_until(slot.into()).await;
                let cost = connection_count(site).clamp(1, connections_max) as u32;
                let Ok(permit) = Arc::clone(&permits).acquire_many_owned(cost).await else {
                    return;
                };
                let (probes, state, index) =
                    (Arc::clone(&self.probes), Arc::clone(&state), Arc::clone(&index));
                let check = tasks::spawn(async move {
                    probes
                        .run_check(
                            &state,
                            &index,
                            &index.sites[position],
                            CheckTrigger::Schedule,
                            &Moment::now,
                        )
                        .await;
                    drop(permit);
                });
                running.insert(site.hostname.clone(), check);
            }
            drop((state, index));
            sleep_until(round_end.into()).await;
            let next = due.first().map(|(time, _)| *time);
            tokio::select! {
                changed = self.state.changed() => if changed.is_err() { return },
                () = self.probes.checked.notified() => {}
                () = self.probes.visitors.began_waiting.notified() => {}
                () = sleep_until(next.unwrap_or(round_end).into()), if next.is_some() => {}
            }
        }
    }

    async fn publish_health(mut self) {
        let readiness = self.state.borrow().readiness.clone();
        readiness.wait_until_configured().await;
        let mut tracker = HealthTracker::default();
        loop {
            self.pause_evaluation().await;
            self.probes.drop_outdated_index(&self.state.borrow());
            let has_subscriber = self.probes.health.receiver_count() > 0;
            if has_subscriber {
                if !self.is_step_due(&mut tracker) {
                    continue;
                }
                self.recheck_alerted_sites(&mut tracker).await;
            } else {
                tokio::select! {
                    () = self.probes.subscribed.notified() => continue,
                    () = self.probes.was_read.notified() => {}
                }
            }
            let monitor = self.clone();
            let step = move || {
                monitor.evaluate_health(&mut tracker, has_subscriber);
                tracker
            };
            tracker = spawn_blocking(step).await.unwrap_or_default();
        }
    }

    fn is_step_due(&mut self, tracker: &mut HealthTracker) -> bool {
        let has_changed = self.state.has_changed().unwrap_or(false);
        let state = Arc::clone(&self.state.borrow_and_update());
        tracker.is_due(&self.probes, &state, has_changed, Moment::now())
    }

    /// Follows the number of routers, because readiness can precede the state that has them.
    async fn pause_evaluation(&self) {
        let start = tokio::time::Instant::now();
        loop {
            let end = start + scaled_pause(&self.state.borrow());
            if end <= tokio::time::Instant::now() {
                return;
            }
            sleep_until(end).await;
        }
    }

    /// Finds the servers that accept connections, for open alerts without other evidence.
    async fn recheck_alerted_sites(&self, tracker: &mut HealthTracker) {
        let subjects = tracker.subjects_to_recheck(&self.probes);
        if subjects.is_empty() {
            return;
        }
        let (probes, state) = (Arc::clone(&self.probes), Arc::clone(&self.state.borrow()));
        let plan = move || {
            let index = probes.site_index(&state);
            Vec::from_iter(
                subjects
                    .iter()
                    .take(RECHECKS_MAX)
                    .flat_map(|it| subject_probes(&state, &index, it)),
            )
        };
        let mut planned = spawn_blocking(plan).await.unwrap_or_default();
        let mut seen = tracker.connectable.clone();
        planned.retain(|probe| seen.insert(probe.endpoint_id()));
        let recheck = |probe: ConnectProbe| async move {
            let id = probe.endpoint_id();
            probe.recheck().await.then_some(id)
        };
        tracker.connectable.extend(
            join_all(planned.into_iter().take(CONNECTIONS_MAX).map(recheck))
                .await
                .into_iter()
                .flatten(),
        );
    }

    fn evaluate_health(&self, tracker: &mut HealthTracker, has_subscriber: bool) {
        let (state, orders) = (Arc::clone(&self.state.borrow()), self.orders.borrow().clone());
        let evidence = Evidence {
            state: &state,
            orders: &orders,
            probes: &self.probes,
            traffic: &self.traffic,
        };
        let all = tracker.step(&evidence, Moment::now());
        // No further step would follow to correct a published result.
        if !has_subscriber {
            return;
        }
        if all.values().any(SiteHealth::is_down) {
            self.probes.spawn_recheck(&state.runtime, &Handle::current());
        }
        tracker.publish(&self.probes, all);
    }
}

/// Lists the monitored sites, and others while their visitors wait or their last check has failed.
pub(crate) fn schedule(
    probes: &StatusProbes,
    state: &Arc<ControlPlaneState>,
    start: Instant,
    now: Moment,
) -> Schedule {
    let waiting = WaitingRouters::new(&probes.visitors, state, now.instant);
    if waiting.is_empty()
        && !has_monitored_site(state)
        && !probes.has_failed_check()
        && !probes.has_check_settings()
    {
        return Schedule::default();
    }
    let (index, interval) = (
        probes.site_index_at(state, now),
        bounded(state.static_configuration.site_checks.interval),
    );
    let check_for_waits = |site: &Site| {
        let overdue_at = probes.visitors.to_instant(waiting.overdue_ms(site)?);
        Some(lock(&probes.wait_checks).next_check(&site.hostname, overdue_at, interval))
    };
    let next_check = |site: &Site| {
        let last = match probes.last_check(&site.hostname) {
            Some(last) if site.is_monitored || last.retry_delay().is_some() => last,
            None if site.is_monitored => return Some(start + CHECK_SPACING),
            _ => return check_for_waits(site),
        };
        // A check for waits keeps only some of its results, so it never looks current.
        let is_outdated =
            probes.has_own_checks(site) && !last.is_current(index.routes(site, state));
        let delay = match last.retry_delay() {
            _ if is_outdated => CHANGE_DELAY,
            None => interval,
            // Ahead of any backlog, which would delay the alert.
            Some(delay)
                if now.since(last.finished_at) >= delay
                    && last.routers.iter().any(|result| result.history.awaits_retry()) =>
            {
                return Some(start);
            }
            Some(delay) => delay,
        };
        Some(last.finished_at + delay.min(interval))
    };
    let due = index
        .sites
        .iter()
        .enumerate()
        .filter_map(|(position, it)| Some((next_check(it)?, position)));
    let mut due = Vec::from_iter(due);
    due.sort_unstable();
    (index, due)
}

/// Estimates how many upstream connections a check of a site opens at once.
fn connection_count(site: &Site) -> usize {
    let routers = site.routers.iter().filter(|it| !it.is_https_redirect);
    let counts = routers.filter_map(|it| it.service.as_ref()).map(|service| {
        let balancers =
            reachable_balancers(service).into_iter().filter_map(|it| it.load_balancer());
        balancers.map(|it| it.servers.len()).sum::<usize>().clamp(1, CHECKED_SERVERS_MAX)
    });
    counts.take(CHECKED_ROUTERS_MAX).sum()
}

/// Returns probes for the servers of an alert's subject.
fn subject_probes(
    state: &ControlPlaneState,
    index: &SiteIndex,
    subject: &str,
) -> Vec<ConnectProbe> {
    let routers = match subject.split_once(':') {
        Some(("tcp", name)) => return tcp_services::connect_probes(&state.runtime, name),
        Some(("router", name)) => index.router(name).map(std::slice::from_ref),
        _ => index.site(subject).map(|site| &site.routers[..]),
    };
    routers
        .into_iter()
        .flatten()
        .take(CHECKED_ROUTERS_MAX)
        .flat_map(|router| connect_probes(router))
        .collect()
}

/// Returns the time between two evaluations of all sites, which keeps their share of CPU time low.
fn scaled_pause(state: &ControlPlaneState) -> Duration {
    let router_count = u32::try_from(state.runtime.routers.len()).unwrap_or(u32::MAX);
    (PAUSE_MIN + PAUSE_PER_ROUTER * router_count).min(PAUSE_MAX)
}

const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_PER_ROUTER: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// 200 checks per second: 10,000 sites take 50 of the 120 seconds until an alert's message.
const CHECK_SPACING: Duration = Duration::from_millis(5);
const CATCH_UP_MAX: Duration = Duration::from_millis(100);
/// Enough for that rate if every check waits for the default timeout.
const CONNECTIONS_MAX: usize = 1024;
const CHANGE_DELAY: Duration = Duration::from_secs(3);
const COLLECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Sites per evaluation that get a connection probe.
const RECHECKS_MAX: usize = 32;
