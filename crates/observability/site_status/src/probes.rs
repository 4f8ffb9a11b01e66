//! The results of site checks, and the rechecks that clear an alert without traffic.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use alerting::{Dismissals, EmptiedServices, OpenAlerts, SiteChecks};
use balance::AdminState;
use control::{ConnectProbe, ControlPlaneState};
use futures_util::future::join_all;
use routing::compile::RuntimeStatus;
use routing::site_check::SiteCheckRunner;
use routing::{Endpoint, RequestTrend};
use telemetry::visits::{UsedSites, VisitFeed};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;

use crate::change_log::ChangeLog;
use crate::failed_instances::{FailedInstances, FailureContext, Superseded};
use crate::moment::{Clock, Moment};
use crate::site_check::{CheckResult, CheckTrigger, SiteChecker};
use crate::site_health::SiteHealthMap;
use crate::site_index::{Site, SiteIndex};
use crate::unused_sites::CompleteProviders;
use crate::verdict::Verdict;
use crate::visitors::Visitors;
use crate::wait_checks::{WaitCheckLog, WaitingRouters};
use crate::{dns, lock};

/// Runs the status probes, and keeps their results across reloads.
pub struct StatusProbes {
    pub(crate) runner: OnceLock<SiteCheckRunner>,
    /// The index of the most recently used state.
    index: Mutex<(Weak<ControlPlaneState>, Arc<SiteIndex>)>,
    checks: Mutex<HashMap<String, Arc<CheckResult>>>,
    pub(crate) wait_checks: Mutex<WaitCheckLog>,
    pub(crate) visitors: Visitors,
    settings: Mutex<SiteChecks>,
    /// Wakes the scheduler after an operator's check.
    pub(crate) checked: Notify,
    pub(crate) subscribed: Notify,
    /// Without a subscriber, only a read of the API calls for a step.
    pub(crate) was_read: Notify,
    pub(crate) health: watch::Sender<Option<Arc<SiteHealthMap>>>,
    open_alerts: Mutex<Arc<OpenAlerts>>,
    have_alerts_changed: AtomicBool,
    dismissals: Mutex<Dismissals>,
    superseded: Mutex<Superseded>,
    complete_providers: Mutex<CompleteProviders>,
    /// The IDs of the servers that failed in the last evaluation.
    pub(crate) failing_servers: Mutex<HashSet<u64>>,
    pub(crate) changes: Mutex<ChangeLog>,
    /// At most one entry per site, with the time of its lookup.
    dns_results: Mutex<DnsResults>,
    check_permits: Semaphore,
    recheck_permit: Arc<Semaphore>,
}

type DnsResults = HashMap<String, (Instant, Arc<Verdict>)>;

/// Too many site checks are in flight.
pub struct TooManyChecks;

impl StatusProbes {
    /// Follows the health of all sites. It is `None` at first, and evaluated only for subscribers.
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<SiteHealthMap>>> {
        self.subscribed.notify_one();
        self.health.subscribe()
    }

    /// Sets the sites with an open alert. Unmonitored ones are up once their servers accept a
    /// connection.
    pub fn watch_for_recovery(&self, open: OpenAlerts) {
        let mut known = lock(&self.open_alerts);
        if **known != open {
            *known = Arc::new(open);
            self.have_alerts_changed.store(true, Ordering::Relaxed);
        }
    }

    pub fn set_dismissals(&self, dismissals: Dismissals) {
        if std::mem::replace(&mut *lock(&self.dismissals), dismissals.clone()) != dismissals {
            self.have_alerts_changed.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the IDs of the servers that fail visitors or checks.
    pub fn failing_servers(&self) -> HashSet<u64> {
        let mut ids = lock(&self.failing_servers).clone();
        // Without a subscriber, nothing evaluates the sites, but checks still run.
        for check in lock(&self.checks).values() {
            let failed = check.routers.iter().flat_map(|result| &result.failed_servers);
            ids.extend(failed.filter(|it| !it.history.awaits_retry()).map(|it| it.id));
        }
        ids
    }

    pub fn emptied_services(&self) -> EmptiedServices {
        lock(&self.changes).emptied_services.clone()
    }

    pub fn restore_emptied_services(&self, services: EmptiedServices) {
        lock(&self.changes).restore_emptied(services);
    }

    pub(crate) fn open_alerts(&self) -> Arc<OpenAlerts> {
        Arc::clone(&lock(&self.open_alerts))
    }

    /// Returns the queue for the data plane's sample of requests.
    pub fn visit_feed(&self) -> Arc<VisitFeed> {
        Arc::clone(&self.visitors.feed)
    }

    /// Replaces the operator's settings, and checks the sites whose settings have changed.
    pub fn set_check_settings(&self, settings: SiteChecks) {
        let previous = std::mem::replace(&mut *lock(&self.settings), settings.clone());
        if previous != settings {
            *lock(&self.index) = Default::default();
            lock(&self.checks)
                .retain(|hostname, _| previous.get(hostname) == settings.get(hostname));
            self.checked.notify_one();
        }
    }

    pub(crate) fn has_check_settings(&self) -> bool {
        !lock(&self.settings).is_empty()
    }

    pub(crate) fn log_changes(&self, state: &ControlPlaneState) {
        lock(&self.complete_providers).update(state, self.used_sites());
        lock(&self.changes).update(state);
    }

    fn used_sites(&self) -> &UsedSites {
        &self.visitors.feed.used_sites
    }

    /// Returns the index of a state, building it on first use.
    pub fn site_index(&self, state: &Arc<ControlPlaneState>) -> Arc<SiteIndex> {
        self.site_index_at(state, Moment::now())
    }

    pub(crate) fn site_index_at(
        &self,
        state: &Arc<ControlPlaneState>,
        now: Moment,
    ) -> Arc<SiteIndex> {
        let mut known = lock(&self.index);
        let demands = self.visitors.demands();
        if self.have_alerts_changed.swap(false, Ordering::Relaxed)
            || known.1.failures.is_outdated(&demands, self.used_sites(), now.wall)
            || !known.0.ptr_eq(&Arc::downgrade(state))
        {
            let settings = lock(&self.settings).clone();
            self.log_changes(state);
            let failures = FailedInstances::new(
                &FailureContext {
                    state,
                    open: &self.open_alerts(),
                    changes: &lock(&self.changes),
                    demands,
                    dismissals: &lock(&self.dismissals),
                    used_sites: self.used_sites(),
                    now: now.wall,
                },
                &mut lock(&self.superseded),
            );
            *known = (Arc::downgrade(state), Arc::new(SiteIndex::new(state, &settings, failures)));
            self.visitors.retain_hostnames(|hostname| known.1.site(hostname).is_some());
            lock(&self.wait_checks).retain_hostnames(|hostname| known.1.site(hostname).is_some());
            lock(&self.dns_results).retain(|hostname, _| known.1.site(hostname).is_some());
            lock(&self.checks).retain(|hostname, _| known.1.site(hostname).is_some());
        }
        Arc::clone(&known.1)
    }

    /// Drops the index of another state, which would keep removed servers and their connections.
    pub(crate) fn drop_outdated_index(&self, state: &Arc<ControlPlaneState>) {
        if let Ok(mut known) = self.index.try_lock()
            && !known.0.ptr_eq(&Arc::downgrade(state))
        {
            *known = Default::default();
        }
    }

    /// Checks a site and resolves its hostname, for an operator.
    pub async fn check_site(
        &self,
        state: &Arc<ControlPlaneState>,
        index: &SiteIndex,
        site: &Site,
    ) -> Result<(), TooManyChecks> {
        let _permit = self.check_permits.try_acquire().map_err(|_| TooManyChecks)?;
        let check = self.run_check(state, index, site, CheckTrigger::Operator, &Moment::now);
        tokio::join!(self.refresh_dns_verdict(site.hostname.clone()), check);
        self.checked.notify_one();
        Ok(())
    }

    pub(crate) async fn run_check(
        &self,
        state: &Arc<ControlPlaneState>,
        index: &SiteIndex,
        site: &Site,
        trigger: CheckTrigger,
        clock: Clock<'_>,
    ) {
        let Some(runner) = self.runner.get() else { return };
        self.used_sites().insert(&site.hostname);
        let start = clock();
        let routes = index.routes(site, state);
        let checker = SiteChecker::new(runner, state, routes, trigger, clock);
        let previous = self.last_check(&site.hostname);
        let has_own_checks = self.has_own_checks(site);
        let is_for_waits = trigger == CheckTrigger::Schedule && !has_own_checks;
        let waiting =
            is_for_waits.then(|| WaitingRouters::new(&self.visitors, state, start.instant));
        let start_ms = self.visitors.to_ms(start.instant);
        let Some(mut routers) = checker.run(previous.as_deref(), start_ms).await else { return };
        if let Some(waiting) = waiting {
            waiting.retain_confirmed(&mut routers, (site, routes), previous.as_deref());
        }
        let (mut checks, end) = (lock(&self.checks), clock());
        let previous = checks.get(&site.hostname);
        // A slow check must not replace one that began later.
        if previous.is_some_and(|it| (start.wall..end.wall).contains(&it.started)) {
            return;
        }
        let was_failing = previous.is_some_and(|check| check.retry_delay().is_some());
        // An operator's check amid timeouts does not change what their repeats have to show.
        if is_for_waits || was_failing && !has_own_checks {
            lock(&self.wait_checks).record(&site.hostname, end.instant);
        }
        if is_for_waits && routers.is_empty() {
            // The timeouts have ended, but the result of an operator's passed check stays.
            if was_failing {
                checks.remove(&site.hostname);
            }
            return;
        }
        let result = CheckResult { routers, finished_at: end.instant, started: start.wall };
        checks.insert(site.hostname.clone(), Arc::new(result));
    }

    /// Returns `true` if a site is monitored, or an operator's check of it has failed. Other sites
    /// are checked only because their visitors wait.
    pub(crate) fn has_own_checks(&self, site: &Site) -> bool {
        site.is_monitored
            || self.last_check(&site.hostname).is_some_and(|check| {
                check.retry_delay().is_some()
                    && !lock(&self.wait_checks).has_started(&site.hostname, &check)
            })
    }

    pub(crate) fn last_check(&self, hostname: &str) -> Option<Arc<CheckResult>> {
        lock(&self.checks).get(hostname).cloned()
    }

    pub(crate) fn has_failed_check(&self) -> bool {
        lock(&self.checks).values().any(|check| check.retry_delay().is_some())
    }

    /// Starts to recheck unreachable servers and failed lookups, unless that happened recently.
    pub fn spawn_recheck(self: &Arc<Self>, objects: &Arc<RuntimeStatus>, runtime: &Handle) {
        let Ok(permit) = Arc::clone(&self.recheck_permit).try_acquire_owned() else { return };
        let (probes, objects) = (Arc::clone(self), Arc::clone(objects));
        runtime.spawn(tasks::boxed(async move {
            let (servers, hostnames) = (unreachable_servers(&objects), probes.failed_lookups());
            drop(objects);
            if servers.is_empty() && hostnames.is_empty() {
                return;
            }
            let lookups = join_all(
                hostnames.into_iter().map(|hostname| probes.refresh_dns_verdict(hostname)),
            );
            tokio::join!(lookups, run_connect_probes(servers));
            tokio::time::sleep(RECHECK_INTERVAL).await;
            drop(permit);
        }));
    }

    /// Returns the last DNS result. A failure stays until a lookup succeeds, but a success expires.
    pub(crate) fn dns_verdict(&self, hostname: &str, now: Moment) -> Option<Arc<Verdict>> {
        let (time, verdict) = lock(&self.dns_results).get(hostname)?.clone();
        (verdict.is_problem() || now.since(time) < DNS_RESULT_TTL).then_some(verdict)
    }

    async fn refresh_dns_verdict(&self, hostname: String) {
        let verdict = Arc::new(dns::check(&hostname).await);
        lock(&self.dns_results).insert(hostname, (Instant::now(), verdict));
    }

    fn failed_lookups(&self) -> Vec<String> {
        let results = lock(&self.dns_results);
        let failed = results.iter().filter(|(_, (_, verdict))| verdict.is_problem());
        let mut failed: Vec<_> = failed.map(|(hostname, (time, _))| (time, hostname)).collect();
        failed.sort_unstable();
        failed.into_iter().take(LOOKUPS_MAX).map(|(_, hostname)| hostname.clone()).collect()
    }
}

impl Default for StatusProbes {
    fn default() -> Self {
        let (check_permits, recheck_permit) =
            (Semaphore::new(CONCURRENT_CHECKS_MAX), Arc::new(Semaphore::new(1)));
        Self {
            runner: OnceLock::new(),
            index: Mutex::default(),
            checks: Mutex::default(),
            wait_checks: Mutex::default(),
            checked: Notify::new(),
            visitors: Visitors::new(Instant::now()),
            settings: Mutex::default(),
            subscribed: Notify::new(),
            was_read: Notify::new(),
            health: watch::Sender::default(),
            open_alerts: Mutex::default(),
            have_alerts_changed: AtomicBool::new(false),
            dismissals: Mutex::default(),
            superseded: Mutex::default(),
            complete_providers: Mutex::default(),
            failing_servers: Mutex::default(),
            changes: Mutex::default(),
            dns_results: Mutex::default(),
            check_permits,
            recheck_permit,
        }
    }
}

async fn run_connect_probes(servers: Vec<ConnectProbe>) {
    let mut running = JoinSet::new();
    for server in servers {
        if running.len() == SERVERS_MAX {
            running.join_next().await;
        }
        running.spawn(tasks::boxed(server.recheck()));
    }
    running.join_all().await;
}

fn unreachable_servers(objects: &RuntimeStatus) -> Vec<ConnectProbe> {
    let is_due = |endpoint: &Endpoint| {
        endpoint.results.trend() == RequestTrend::Unreachable && is_in_rotation(endpoint)
    };
    let balancers =
        objects.services.values().filter_map(|it| it.compiled.as_ref()?.0.load_balancer());
    let http = balancers.flat_map(|balancer| {
        let servers = balancer.servers.iter().filter(|server| is_due(&server.endpoint));
        servers.filter_map(move |server| ConnectProbe::for_http(balancer, server))
    });
    let tcp = objects.tcp_services.values().flat_map(|info| info.servers());
    let tcp = tcp.filter(|server| is_due(&server.endpoint));
    http.chain(tcp.filter_map(|server| ConnectProbe::for_tcp(server))).collect()
}

fn is_in_rotation(endpoint: &Endpoint) -> bool {
    endpoint.overrides.admin_state() == AdminState::Ready
}

/// Concurrent site checks by operators.
const CONCURRENT_CHECKS_MAX: usize = 8;
/// Concurrent connections of a recheck.
const SERVERS_MAX: usize = 32;
/// Lookups per recheck, oldest first. Each occupies a blocking thread.
const LOOKUPS_MAX: usize = 8;
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);
const DNS_RESULT_TTL: Duration = Duration::from_secs(10 * 60);
