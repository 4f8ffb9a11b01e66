//! Change detection for the event journal.
//!
//! The control plane signals state changes. Server health is stored as the instant from which a
//! server is up, so it can change without a signal. Servers are therefore polled a few times a
//! second while one is not up or has just changed state. Transitions that revert between two polls
//! are not reported.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use config::Diagnostic;
use config::dynamic::{ObjectChange, ObjectMap};
use control::ControlPlaneState;
use routing::Endpoint;
use routing::compile::{Layer4ObjectInfo, ObjectStatus, RuntimeStatus};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::EventJournal;
use crate::views::servers;

/// Appends changes to the journal until the control plane stops.
pub(crate) async fn watch(
    mut state: watch::Receiver<Arc<ControlPlaneState>>,
    journal: EventJournal,
) {
    let mut detector = ChangeDetector::default();
    let mut health_polls = tokio::time::interval(HEALTH_POLL_INTERVAL);
    health_polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut heartbeats = tokio::time::interval(HEARTBEAT_INTERVAL);
    state.mark_changed();
    loop {
        tokio::select! {
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                let state = Arc::clone(&state.borrow_and_update());
                detector.record_state_changes(&state, &journal);
            }
            _ = health_polls.tick() => detector.poll_health(&journal),
            _ = heartbeats.tick() => journal.send_heartbeat(),
        }
    }
}

/// State observed at the last poll.
#[derive(Default)]
struct ChangeDetector {
    generation: u64,
    runtime: Arc<RuntimeStatus>,
    diagnostics: Arc<[Diagnostic]>,
    servers: Vec<WatchedServer>,
    /// [`balance::transition_count`] before the last poll. `None` if a server was not up then.
    last_transition_count: Option<u64>,
}

/// A server and its status.
struct WatchedServer {
    protocol: &'static str,
    service: Arc<str>,
    /// The server's URL or address.
    name: Arc<str>,
    endpoint: Arc<Endpoint>,
    status: &'static str,
}

/// `event: configuration`.
#[derive(Serialize)]
struct ConfigurationChanged<'a> {
    generation: u64,
    added: usize,
    changed: usize,
    removed: usize,
    /// The first few changed objects.
    objects: Vec<ObjectChanged<'a>>,
}

#[derive(Serialize)]
struct ObjectChanged<'a> {
    kind: &'static str,
    name: &'a str,
    change: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'static str>,
}

/// `event: health`.
#[derive(Serialize)]
struct HealthChanged<'a> {
    /// Protocol of the service.
    protocol: &'static str,
    service: &'a str,
    server: &'a str,
    status: &'static str,
    before: &'static str,
}

/// `event: diagnostics`.
#[derive(Serialize)]
struct DiagnosticsChanged<'a> {
    /// Current number of diagnostics.
    total: usize,
    found: usize,
    mended: usize,
    /// The first few new diagnostics.
    new: Vec<&'a Diagnostic>,
    /// Messages of the first few resolved diagnostics.
    gone: Vec<&'a str>,
}

impl ChangeDetector {
    fn record_state_changes(&mut self, state: &ControlPlaneState, journal: &EventJournal) {
        if self.generation != state.generation {
            self.record_config_changes(state, journal);
        }
        if !Arc::ptr_eq(&self.diagnostics, &state.diagnostics) {
            self.record_diagnostic_changes(state, journal);
        }
    }

    fn record_config_changes(&mut self, state: &ControlPlaneState, journal: &EventJournal) {
        let (before, after) = (&*self.runtime, &*state.runtime);
        let mut changes = Changes::default();
        changes.record_diff(
            "router",
            &before.routers,
            &after.routers,
            |a, b| is_same(&a.router, &b.router) && a.errors == b.errors,
            |info| info.status,
        );
        changes.record_diff(
            "service",
            &before.services,
            &after.services,
            |a, b| is_same(&a.service, &b.service) && a.errors == b.errors,
            |info| info.status,
        );
        changes.record_diff(
            "middleware",
            &before.middlewares,
            &after.middlewares,
            |a, b| is_same(&a.middleware, &b.middleware) && a.errors == b.errors,
            |info| info.status,
        );
        changes.record_layer4_diff("TCP router", &before.tcp_routers, &after.tcp_routers);
        changes.record_layer4_diff("TCP service", &before.tcp_services, &after.tcp_services);
        changes.record_layer4_diff(
            "TCP middleware",
            &before.tcp_middlewares,
            &after.tcp_middlewares,
        );
        changes.record_layer4_diff("UDP router", &before.udp_routers, &after.udp_routers);
        changes.record_layer4_diff("UDP service", &before.udp_services, &after.udp_services);
        let Changes { added_count, changed_count, removed_count, objects } = changes;
        let generation = state.generation;
        journal.append(
            "configuration",
            &ConfigurationChanged {
                generation,
                added: added_count,
                changed: changed_count,
                removed: removed_count,
                objects,
            },
        );
        journal.record_removed_routers(before, after);
        self.watch_servers(&state.runtime);
        self.runtime = Arc::clone(&state.runtime);
        self.generation = state.generation;
    }

    fn record_diagnostic_changes(&mut self, state: &ControlPlaneState, journal: &EventJournal) {
        let texts = |diagnostics: &[Diagnostic]| -> BTreeMap<String, usize> {
            let texts = diagnostics.iter().enumerate();
            texts.map(|(index, diagnostic)| (diagnostic.to_string(), index)).collect()
        };
        let (before, after) = (texts(&self.diagnostics), texts(&state.diagnostics));
        let found: BTreeSet<usize> =
            after.iter().filter(|(text, _)| !before.contains_key(*text)).map(|(_, i)| *i).collect();
        let gone: Vec<&str> =
            before.keys().filter(|text| !after.contains_key(*text)).map(String::as_str).collect();
        if !found.is_empty() || !gone.is_empty() {
            let new = found.iter().take(EVENT_ITEMS_MAX).map(|index| &state.diagnostics[*index]);
            let event = DiagnosticsChanged {
                total: state.diagnostics.len(),
                found: found.len(),
                mended: gone.len(),
                new: new.collect(),
                gone: gone.iter().take(EVENT_ITEMS_MAX).copied().collect(),
            };
            journal.append("diagnostics", &event);
        }
        self.diagnostics = Arc::clone(&state.diagnostics);
    }

    /// Starts watching the servers of a runtime. Servers that were already watched keep their last
    /// status.
    fn watch_servers(&mut self, runtime: &RuntimeStatus) {
        let changes = self.runtime.services.diff(&runtime.services, |old, new| {
            let [old, new] = [old, new].map(|it| it.compiled.as_ref().map(|it| Arc::as_ptr(&it.0)));
            old == new
        });
        let outdated = self.servers.extract_if(.., |server| {
            server.protocol == "tcp"
                || changes.binary_search_by_key(&&*server.service, |it| it.name.as_str()).is_ok()
        });
        let known: HashMap<u64, &'static str> =
            outdated.map(|known| (known.endpoint.id, known.status)).collect();
        let mut servers = Vec::new();
        let mut watch =
            |protocol, service: &Arc<str>, name: &Arc<str>, endpoint: &Arc<Endpoint>| {
                servers.push(WatchedServer {
                    protocol,
                    service: Arc::clone(service),
                    name: Arc::clone(name),
                    // New servers start as up, so the next poll reports any other status.
                    status: known.get(&endpoint.id).copied().unwrap_or(servers::UP),
                    endpoint: Arc::clone(endpoint),
                });
            };
        for (name, info) in changes.iter().filter_map(|it| Some((it.name, it.new?))) {
            if let Some(built) = &info.compiled
                && let Some(balancer) = built.0.load_balancer()
            {
                // An override may have arrived while the service was being compiled.
                balancer.pool.apply_weight_overrides();
            }
            let service: Arc<str> = name.as_str().into();
            for server in info.servers() {
                let url = Arc::from(&*config::redacted_url(&server.url));
                watch("http", &service, &url, &server.endpoint);
            }
        }
        // UDP servers have no health checks.
        for (name, info) in &runtime.tcp_services {
            let service: Arc<str> = name.as_str().into();
            for server in info.servers() {
                watch("tcp", &service, &server.address, &server.endpoint);
            }
        }
        self.last_transition_count = self.last_transition_count.filter(|_| servers.is_empty());
        self.servers.append(&mut servers);
    }

    fn poll_health(&mut self, journal: &EventJournal) {
        let transition_count = Some(balance::transition_count());
        if self.last_transition_count == transition_count {
            return;
        }
        let now = CoarseInstant::from_instant(Instant::now());
        for watched in &mut self.servers {
            let status = watched.endpoint.status(now);
            if status == watched.status {
                continue;
            }
            let before = std::mem::replace(&mut watched.status, status);
            let WatchedServer { protocol, service, name: server, .. } = &*watched;
            let event = HealthChanged { protocol, service, server, status, before };
            journal.append("health", &event);
        }
        let are_all_up = self.servers.iter().all(|watched| watched.status == servers::UP);
        self.last_transition_count = transition_count.filter(|_| are_all_up);
    }
}

/// Added, changed and removed objects.
#[derive(Default)]
struct Changes<'a> {
    added_count: usize,
    changed_count: usize,
    removed_count: usize,
    objects: Vec<ObjectChanged<'a>>,
}

impl<'a> Changes<'a> {
    fn record_diff<T>(
        &mut self,
        kind: &'static str,
        before: &'a ObjectMap<T>,
        after: &'a ObjectMap<T>,
        is_same: impl Fn(&T, &T) -> bool,
        status: impl Fn(&T) -> ObjectStatus,
    ) {
        let changes = before.diff(after, is_same);
        for &ObjectChange { name, old, new } in &changes {
            let Some(info) = new else { continue };
            let change = match old {
                Some(_) => {
                    self.changed_count += 1;
                    "changed"
                }
                None => {
                    self.added_count += 1;
                    "added"
                }
            };
            self.record_object(kind, name, change, Some(status(info).as_str()));
        }
        for change in changes.iter().filter(|change| change.new.is_none()) {
            self.removed_count += 1;
            self.record_object(kind, change.name, "removed", None);
        }
    }

    fn record_layer4_diff<T: PartialEq>(
        &mut self,
        kind: &'static str,
        before: &'a ObjectMap<Layer4ObjectInfo<T>>,
        after: &'a ObjectMap<Layer4ObjectInfo<T>>,
    ) {
        let is_same = |a: &Layer4ObjectInfo<T>, b: &Layer4ObjectInfo<T>| {
            a.settings == b.settings && a.errors == b.errors
        };
        self.record_diff(kind, before, after, is_same, |info| info.status);
    }

    fn record_object(
        &mut self,
        kind: &'static str,
        name: &'a str,
        change: &'static str,
        status: Option<&'static str>,
    ) {
        if self.objects.len() < EVENT_ITEMS_MAX {
            self.objects.push(ObjectChanged { kind, name, change, status });
        }
    }
}

fn is_same<T: PartialEq>(a: &Arc<T>, b: &Arc<T>) -> bool {
    Arc::ptr_eq(a, b) || a == b
}

/// Health polling interval.
const HEALTH_POLL_INTERVAL: Duration = Duration::from_millis(250);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum number of objects or diagnostics listed in an event. The rest are only counted.
const EVENT_ITEMS_MAX: usize = 50;
