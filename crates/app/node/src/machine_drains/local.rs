//! Applies the drains to this node's servers, and reports their progress.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use balance::{AdminState, CoarseInstant, DrainPhase};
use config::redacted_url;
use control::ConnectProbe;
use routing::compile::RuntimeStatus;
use routing::{Endpoint, Outcome};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use util::CompactSort;

use super::inventory::{ListedServer, Selection, ServerInventory};
use super::lock;
use super::middleware_hosts::MiddlewareHosts;
use super::record::DrainRecord;
use super::status::{LISTED_MAX, MachineReport, MachineServer};
use super::survivors::Survivors;

#[derive(Default)]
pub(super) struct LocalDrains {
    inventory: ServerInventory,
    has_configuration: bool,
    /// By the key of the record.
    drains: BTreeMap<String, ActiveDrain>,
    /// The connection probes in flight, by endpoint ID.
    probes: HashMap<u64, JoinHandle<()>>,
    pub(super) survivors: Survivors,
    pub(super) middleware_hosts: MiddlewareHosts,
}

struct ActiveDrain {
    record: DrainRecord,
    phase: DrainPhase,
    /// When the record or the phase last changed.
    changed_at: Instant,
    /// While it awaits a reboot, the IDs of the servers that were seen down.
    gone: Arc<Mutex<HashSet<u64>>>,
    /// While it resumes, the IDs of the servers that have accepted a connection.
    connected: Arc<Mutex<HashSet<u64>>>,
    /// While it resumes, the IDs of the servers to which a connection has failed.
    refused: Arc<Mutex<HashSet<u64>>>,
}

impl LocalDrains {
    pub(super) fn records(&self) -> Vec<DrainRecord> {
        self.drains.values().map(|drain| drain.record.clone()).collect()
    }

    pub(super) fn set_record(&mut self, key: &str, record: Option<DrainRecord>) {
        if self.drains.get(key).map(|drain| &drain.record) == record.as_ref() {
            return;
        }
        self.drains.remove(key);
        if let Some(record) = record {
            let drain = ActiveDrain {
                phase: record.phase(),
                record,
                changed_at: Instant::now(),
                gone: Arc::default(),
                connected: Arc::default(),
                refused: Arc::default(),
            };
            self.drains.insert(key.to_owned(), drain);
        }
        self.apply();
    }

    pub(super) fn replace_records(&mut self, records: impl Iterator<Item = DrainRecord>) {
        let mut ended: BTreeSet<String> = self.drains.keys().cloned().collect();
        for record in records {
            let key = record.machine.key();
            ended.remove(&key);
            self.set_record(&key, Some(record));
        }
        ended.iter().for_each(|key| self.set_record(key, None));
    }

    pub(super) fn attach_runtime(&mut self, runtime: &Arc<RuntimeStatus>) {
        self.has_configuration = true;
        self.inventory.replace(runtime);
        if !self.drains.is_empty() {
            self.apply();
        }
    }

    /// Follows deadlines and DNS, and probes returning servers. Returns `false` without drains.
    pub(super) fn tick(&mut self) -> bool {
        if self.drains.is_empty() {
            return false;
        }
        for drain in self.drains.values_mut().filter(|it| it.phase != it.record.phase()) {
            drain.phase = drain.record.phase();
            drain.changed_at = Instant::now();
        }
        self.apply();
        self.probe_unchecked_servers();
        self.watch_for_reboots();
        true
    }

    fn apply(&self) {
        let all = self.inventory.list();
        // Of several drains that cover a server, the most advanced applies.
        let mut drains = Vec::from_iter(self.drains.values());
        drains.compact_sort_by_key(|drain| drain.phase);
        let mut by_endpoint = HashMap::new();
        for drain in drains {
            let servers = Selection::new(&all, &drain.record).servers;
            by_endpoint.extend(servers.iter().map(|server| (server.endpoint.id, drain)));
        }
        let mut closing = BTreeSet::new();
        for ListedServer { endpoint, .. } in &all {
            set_drain(endpoint, by_endpoint.get(&endpoint.id).copied());
            if endpoint.overrides.has_reached(DrainPhase::Closing)
                && endpoint.open_connections.value() > 0
            {
                closing.insert(endpoint.id);
            }
        }
        if !closing.is_empty() {
            proxy::abort_http_connections(&closing);
        }
    }

    /// A standby, or a server without a health check, is back when it accepts a connection.
    fn probe_unchecked_servers(&mut self) {
        self.probes.retain(|_, probe| !probe.is_finished());
        for drain in self.drains.values().filter(|drain| drain.record.is_resuming) {
            let all = self.inventory.list();
            for server in Selection::new(&all, &drain.record).servers {
                let (endpoint, connected) =
                    (Arc::clone(&server.endpoint), Arc::clone(&drain.connected));
                let is_standby = server.is_standby();
                if self.probes.len() < PROBES_MAX
                    && (is_standby || !server.has_health_check())
                    && !has_passed_since(&endpoint, drain.changed_at)
                    && !lock(&connected).contains(&endpoint.id)
                    && let Some(probe) = self.inventory.connect_probe(server)
                {
                    let refused = Arc::clone(&drain.refused);
                    let run = async move {
                        match probe.recheck().await {
                            true if is_standby => _ = lock(&connected).insert(endpoint.id),
                            true => endpoint.last_probe.set_passed_at(Some(Instant::now())),
                            false => _ = lock(&refused).insert(endpoint.id),
                        }
                    };
                    self.probes.entry(server.endpoint.id).or_insert_with(|| tasks::spawn(run));
                }
            }
        }
    }

    /// A reboot can fit between two health checks, so every server also gets connections.
    fn watch_for_reboots(&mut self) {
        let now = CoarseInstant::from_instant(Instant::now());
        for drain in self.drains.values().filter(|drain| drain.record.awaits_reboot) {
            let all = self.inventory.list();
            for server in Selection::new(&all, &drain.record).servers {
                let (id, gone) = (server.endpoint.id, Arc::clone(&drain.gone));
                if server.has_health_check()
                    && !server.endpoint.health.is_up(now)
                    && !server.is_standby()
                {
                    lock(&gone).insert(id);
                } else if self.probes.len() < PROBES_MAX
                    && !lock(&gone).contains(&id)
                    && let Some(probe) = self.inventory.connect_probe(server)
                {
                    let run = async move {
                        if timeout(SURVIVOR_TIMEOUT, probe.recheck()).await != Ok(true) {
                            lock(&gone).insert(id);
                        }
                    };
                    self.probes.entry(id).or_insert_with(|| tasks::spawn(run));
                }
            }
        }
    }

    /// Connects to the servers that would take over, unless a health check watches them.
    pub(super) fn probe_survivors(&self, records: &[DrainRecord]) -> JoinSet<(u64, bool)> {
        let all = self.inventory.list();
        let unforced = records.iter().filter(|it| !it.is_forced && !it.is_resuming);
        let leaving = Vec::from_iter(unforced.flat_map(|it| Selection::new(&all, it).servers));
        let services: HashSet<_> = leaving.iter().map(|it| (it.protocol, it.service)).collect();
        let ids: HashSet<_> = leaving.iter().map(|it| it.endpoint.id).collect();
        let unknown = all.iter().filter(|it| {
            services.contains(&(it.protocol, it.service))
                && !ids.contains(&it.endpoint.id)
                && !it.has_health_check()
                && self.survivors.needs_probe(it.endpoint.id)
        });
        let probes =
            unknown.filter_map(|it| Some((it.endpoint.id, self.inventory.connect_probe(it)?)));
        let run = |(id, probe): (u64, ConnectProbe)| async move {
            (id, timeout(SURVIVOR_TIMEOUT, probe.recheck()).await == Ok(true))
        };
        probes.take(PROBES_MAX).map(run).collect()
    }

    /// Reports on machines, which need not be drained. Returns `None` while the node starts.
    pub(super) fn report(&self, records: &[DrainRecord]) -> Option<Vec<MachineReport>> {
        let all = self.inventory.list();
        let reports = records.iter().map(|record| self.report_machine(&all, record));
        self.has_configuration.then(|| reports.collect())
    }

    fn report_machine(&self, all: &[ListedServer<'_>], record: &DrainRecord) -> MachineReport {
        let now = CoarseInstant::from_instant(Instant::now());
        let Selection { servers, addresses } = Selection::new(all, record);
        let ids: HashSet<u64> = servers.iter().map(|server| server.endpoint.id).collect();
        let known = self.drains.get(&record.machine.key());
        let drain = known.filter(|drain| drain.record == *record);
        let has_lasted = |time| drain.is_some_and(|drain| drain.changed_at.elapsed() >= time);
        let is_applied = drain.is_some_and(|drain| {
            servers.iter().all(|server| server.endpoint.overrides.has_reached(drain.phase))
        });
        let is_closed =
            drain.is_some_and(|drain| drain.phase == DrainPhase::Closing) && has_lasted(CLOSE_TIME);
        let mut report = MachineReport {
            has_drain: known.is_some(),
            is_settled: is_applied && has_lasted(SETTLE_TIME),
            addresses,
            ..MachineReport::default()
        };
        report.needed_by = self.middleware_hosts.users(&record.machine, &report);
        // If nothing can show the reboot, the wait must not end.
        let is_blind = record.awaits_reboot && !servers.iter().any(|it| self.is_probed(it));
        for server in servers {
            let endpoint = &server.endpoint;
            let remaining = if is_closed { Default::default() } else { endpoint.usage(now) };
            if server.pool.is_none() && remaining.is_zero() {
                continue;
            }
            report.remaining.merge(remaining);
            report.hostnames.insert(server.host.to_owned());
            report.drained_as.extend(endpoint.drained_machine.load().as_deref().cloned());
            if report.last_server_of.len() < LISTED_MAX
                && self.survivors.is_last(&self.inventory.runtime, server, &ids)
            {
                report.last_server_of.insert(server.service.to_owned());
            }
            let awaits_health =
                record.is_resuming && !drain.is_some_and(|drain| self.is_back(server, drain, now));
            report.servers.push(MachineServer {
                protocol: server.protocol.to_owned(),
                service: server.service.to_owned(),
                server: redacted_url(server.name).into_owned(),
                remaining,
                awaits_health,
                check_failure: drain
                    .filter(|_| awaits_health)
                    .and_then(|drain| check_failure(endpoint, drain, now)),
                awaits_reboot: record.awaits_reboot
                    && (is_blind || self.is_probed(server))
                    && !drain.is_some_and(|drain| lock(&drain.gone).contains(&endpoint.id)),
            });
        }
        report.servers.compact_sort_by_key(|it| {
            (!it.awaits_health && !it.awaits_reboot, it.remaining.is_zero())
        });
        report.servers.truncate(LISTED_MAX);
        report
    }

    /// A check from before the resume proves nothing, because the reboot may have followed it.
    fn is_back(&self, server: &ListedServer<'_>, drain: &ActiveDrain, now: CoarseInstant) -> bool {
        let endpoint = &server.endpoint;
        !self.is_probed(server)
            || endpoint.overrides.own_admin_state() == AdminState::Maint
            || server.is_standby() && lock(&drain.connected).contains(&endpoint.id)
            || endpoint.health.is_up(now) && has_passed_since(endpoint, drain.changed_at)
    }

    fn is_probed(&self, server: &ListedServer<'_>) -> bool {
        server.has_health_check() || self.inventory.connect_probe(server).is_some()
    }
}

fn set_drain(endpoint: &Endpoint, drain: Option<&ActiveDrain>) {
    if drain.is_none() {
        if !endpoint.overrides.has_reached(DrainPhase::StickyOnly) {
            return;
        }
        // Failures at the deadline say nothing about the rebooted server.
        endpoint.results.record_probe(Outcome::Cleared);
        endpoint.health.reachability.reset();
    }
    endpoint.overrides.set_drain_phase(drain.map(|drain| drain.phase));
    endpoint.drained_machine.store(drain.map(|drain| Arc::new(drain.record.machine.to_string())));
}

/// Returns the result of the last connection probe, or else that of the health check.
fn check_failure(endpoint: &Endpoint, drain: &ActiveDrain, now: CoarseInstant) -> Option<String> {
    if lock(&drain.refused).contains(&endpoint.id) {
        return Some("it accepts no connection".to_owned());
    }
    let outage = endpoint.last_failures.outage().filter(|_| !endpoint.health.is_up(now))?;
    Some(outage.reason.to_string())
}

fn has_passed_since(endpoint: &Endpoint, time: Instant) -> bool {
    endpoint.last_probe.passed_at().is_some_and(|passed_at| passed_at > time)
}

/// A worker that picked a server just before a change has this long to count its request.
const SETTLE_TIME: Duration = Duration::from_millis(300);
/// This long after the deadline, only clients that do not read still hold their aborted requests.
const CLOSE_TIME: Duration = Duration::from_secs(3);
const PROBES_MAX: usize = 32;
const SURVIVOR_TIMEOUT: Duration = Duration::from_secs(2);
