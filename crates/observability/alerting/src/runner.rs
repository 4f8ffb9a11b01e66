//! The background task: polls, advances the ledger, and starts deliveries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use config::static_config::AlertChannel;
use serde_json::{Value, json};
use tokio::task::{AbortHandle, JoinSet};

use crate::delivery::{DELIVERIES_PREFIX, DeliveryState, delivery_key};
use crate::destination::Destination;
use crate::ledger::{LEDGER_KEY, Ledger};
use crate::manager::{AlertManager, Destinations};
use crate::message::{AlertTransition, Message};
use crate::observation::{Condition, Observations};
use crate::outages::{OUTAGES_KEY, OutageRecorder};
use crate::recovery::RecoveryWatch;
use crate::roles::{Announcement, Roles};
use crate::site_settings::SiteChecks;
use crate::tracker::{Tick, Tracker};
use crate::{EmptiedServices, channels, polling, unix_millis};

struct Runner {
    manager: Arc<AlertManager>,
    tracker: Tracker,
    recoveries: RecoveryWatch,
    roles: Roles,
    /// Until then, another process may act under this node's name.
    active_from: Instant,
    /// When this node last queried the others.
    queried_at: Instant,
    /// Whether the stored ledger may differ from the one in memory.
    needs_sync: Arc<AtomicBool>,
    destinations: Destinations,
    /// The highest cursor of each destination. After a partition, the stored one may be lower.
    cursors: BTreeMap<String, u64>,
    in_flight: BTreeMap<String, AbortHandle>,
    deliveries: JoinSet<()>,
    heartbeats_sent_at: BTreeMap<String, Instant>,
    outages: OutageRecorder,
    /// Those that this node has last stored.
    emptied_services: EmptiedServices,
    /// The check settings that the data nodes were last sent, and when.
    shared_checks: (SiteChecks, Instant),
}

/// Runs until the manager stops. For the first `wait`, it only observes.
pub(crate) async fn run(manager: Arc<AlertManager>, wait: Duration) {
    let (mut configuration, mut settings, mut is_stopping) = (
        manager.configuration.subscribe(),
        manager.inputs.settings.changes(),
        manager.is_stopping.subscribe(),
    );
    let mut runner = Runner::new(Arc::clone(&manager), wait);
    let rounds = async {
        loop {
            let active = Arc::clone(&configuration.borrow_and_update());
            let delay = active.alerts.delay.as_std();
            runner.update_destinations();
            manager.sync_site_settings();
            let is_enabled = active.records_traffic()
                || active.metrics.is_some()
                || !runner.destinations.is_empty();
            manager.inputs.source.set_enabled(is_enabled);
            if is_enabled {
                runner.run_round(delay).await;
            }
            let interval = (delay / 6).clamp(INTERVAL_MIN, INTERVAL_MAX);
            let slept_at = Instant::now();
            tokio::select! {
                () = tokio::time::sleep(interval), if is_enabled => {}
                _ = configuration.changed() => {}
                _ = settings.changed() => {}
                () = manager.site_settings.changed.notified() => {}
            }
            if slept_at.elapsed() > interval + TAKEOVER_DELAY {
                // The process was suspended, so another node may have taken over.
                runner.roles.held_since.clear();
            }
        }
    };
    tokio::select! {
        biased;
        _ = is_stopping.wait_for(|it| *it) => {}
        () = rounds => {}
    }
    while runner.deliveries.join_next().await.is_some() {}
    if let Some(cluster) = &manager.inputs.cluster {
        cluster.announce(Value::Null);
    }
}

impl Runner {
    fn new(manager: Arc<AlertManager>, wait: Duration) -> Self {
        let (inputs, needs_sync) = (&manager.inputs, Arc::new(AtomicBool::new(true)));
        let flag = Arc::clone(&needs_sync);
        inputs.store.subscribe(LEDGER_KEY, move |_| flag.store(true, Ordering::Relaxed));
        let takeover_delay = if inputs.cluster.is_some() { TAKEOVER_DELAY } else { Duration::ZERO };
        let stored = inputs.store.value(EMPTIED_KEY).and_then(|it| serde_json::from_value(it).ok());
        let emptied_services: EmptiedServices = stored.unwrap_or_default();
        inputs.source.restore_emptied_services(emptied_services.clone());
        Self {
            emptied_services,
            tracker: Tracker::default(),
            recoveries: RecoveryWatch::default(),
            roles: Roles::new(inputs.store.node_name(), takeover_delay),
            active_from: Instant::now() + wait,
            queried_at: Instant::now(),
            needs_sync,
            destinations: manager.destinations(),
            cursors: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            deliveries: JoinSet::new(),
            heartbeats_sent_at: BTreeMap::new(),
            outages: OutageRecorder::new(&inputs.store),
            shared_checks: (SiteChecks::new(), Instant::now()),
            manager,
        }
    }

    fn update_destinations(&mut self) {
        let current = self.manager.destinations();
        for (id, destination) in &current {
            if self.destinations.get(id) != Some(destination) {
                self.manager.retry_now(id);
                self.needs_sync.store(true, Ordering::Relaxed);
            }
            if !self.cursors.contains_key(id) {
                // A new destination gets no old messages.
                let stored = DeliveryState::load(&self.manager.inputs.store, id);
                let cursor = stored.map_or(self.manager.ledger().last_id(), |it| it.cursor);
                self.cursors.insert(id.clone(), cursor);
            }
        }
        self.cursors.retain(|id, _| current.contains_key(id));
        self.heartbeats_sent_at.retain(|id, _| current.get(id) == self.destinations.get(id));
        let has_destination = current.values().any(|it| it.channel.is_ok() && !it.is_heartbeat());
        self.manager.has_destination.store(has_destination, Ordering::Relaxed);
        self.manager
            .site_settings
            .set_checks_all_sites(current.values().any(|it| it.checks_all_sites));
        self.destinations = current;
    }

    async fn run_round(&mut self, delay: Duration) {
        if self.manager.inputs.cluster.as_ref().is_some_and(|it| it.is_removed()) {
            return;
        }
        self.sync_ledger().await;
        let ledger = self.manager.ledger();
        self.share_checks().await;
        let mut observations = self.poll(&ledger).await;
        observations.muted = self.manager.site_settings.muted_sites();
        self.outages.observe(&observations, unix_millis());
        self.exchange_announcements();
        let tick = Tick { now: Instant::now(), unix_millis: unix_millis(), delay };
        let open = ledger.open_alerts().map(|alert| &alert.key);
        let failing = open
            .filter(|key| observations.conditions.get(*key) == Some(&Condition::Failing))
            .collect();
        let next = self.tracker.step(&ledger, observations, tick);
        for recovery in self.recoveries.update(self.tracker.recovering_alerts(), &failing) {
            self.manager.inputs.source.record_recovery(&recovery);
        }
        if tick.now < self.active_from {
            return;
        }
        self.record_emptied_services().await;
        // Another node may have written during the poll.
        if self.roles.is_leader(tick.now) && !self.needs_sync.load(Ordering::Relaxed) {
            if let Some(next) = next {
                next.messages.iter().filter(|it| it.id > ledger.last_id()).for_each(log_message);
                self.manager.set_ledger(next);
                self.needs_sync.store(true, Ordering::Relaxed);
                self.sync_ledger().await;
            }
            self.record_outages(tick).await;
            self.delete_unused_records().await;
        }
        self.start_deliveries((delay * 2).clamp(Duration::from_secs(1), HEARTBEAT_INTERVAL_MAX));
        self.exchange_announcements();
    }

    /// Merges the stored ledger with the one in memory, and updates both.
    async fn sync_ledger(&self) {
        let needs_sync = self.needs_sync.swap(false, Ordering::Relaxed);
        let Some(stored) = needs_sync.then(|| self.manager.stored_ledger()).flatten() else {
            return;
        };
        let mut merged = stored.clone();
        merged.merge(&self.manager.ledger());
        let value = (merged != stored).then(|| json!(merged));
        self.manager.set_ledger(merged);
        if let Some(value) = value {
            self.manager.write(LEDGER_KEY, value).await;
        }
    }

    /// Unrelated instances in one directory would end each other's outages.
    fn stores_state(&self) -> bool {
        !self.manager.inputs.shares_data_dir || !self.destinations.is_empty()
    }

    async fn record_emptied_services(&mut self) {
        let all = self.manager.inputs.source.emptied_services();
        let services: EmptiedServices = all.into_iter().take(EMPTIED_SERVICES_MAX).collect();
        if services != self.emptied_services && self.stores_state() {
            self.manager.write(EMPTIED_KEY, json!(services)).await;
            self.emptied_services = services;
        }
    }

    async fn record_outages(&mut self, tick: Tick) {
        let ledger = self.manager.ledger();
        let open = ledger.open_alerts().map(|alert| (&alert.key, alert.since));
        let current = open.chain(self.tracker.lasting_problems(tick));
        if self.stores_state()
            && let Some(value) =
                self.outages.update(&self.manager.inputs.store, current, tick.unix_millis)
        {
            self.manager.write(OUTAGES_KEY, value).await;
        }
    }

    /// Data nodes do not replicate the settings. Repeating them reaches those that start later.
    async fn share_checks(&mut self) {
        let cluster = self.manager.inputs.cluster.as_ref();
        let Some(cluster) = cluster.filter(|cluster| !cluster.is_data_node()) else { return };
        let Some(checks) = self.manager.site_settings.stored_checks() else { return };
        let (shared, shared_at) = &self.shared_checks;
        if checks != *shared
            || cluster.has_remote_problems()
            || shared_at.elapsed() > SHARE_INTERVAL
        {
            cluster.query(format!("{}{}", polling::QUERY_PREFIX, json!(checks)), 16).await;
            self.shared_checks = (checks, Instant::now());
        }
    }

    async fn poll(&mut self, ledger: &Ledger) -> Observations {
        let (manager, name) = (&self.manager, self.manager.inputs.store.node_name());
        let observe = || {
            let open: Vec<_> = ledger.open_alerts().map(|it| it.key.clone()).collect();
            manager.watch_sites(&open);
            manager.observe(&open)
        };
        match manager.inputs.cluster.as_deref() {
            None => polling::combine(ledger, vec![(String::new(), observe())], &[]),
            Some(cluster) if cluster.is_data_node() => {
                cluster.announce_problems(!manager.observe(&[]).problems.is_empty());
                polling::poll_control_nodes(cluster, name)
            }
            Some(cluster) => {
                let report = observe();
                cluster.announce_problems(!report.problems.is_empty());
                polling::poll_cluster(cluster, ledger, (name.into(), report), &mut self.queried_at)
                    .await
            }
        }
    }

    fn exchange_announcements(&mut self) {
        let cluster = self.manager.inputs.cluster.as_ref();
        let Some(cluster) = cluster.filter(|it| !it.is_data_node()) else { return };
        cluster.announce(json!(Announcement {
            destinations: self.destinations.keys().cloned().collect(),
            sending: self.in_flight.keys().cloned().collect(),
        }));
        let peers = cluster.announcements().into_iter();
        self.roles.peers = peers
            .filter_map(|(name, it)| Some((name, serde_json::from_value(it?).ok()?)))
            .collect();
    }

    /// Runs one task per destination, so that a silent one delays no other.
    fn start_deliveries(&mut self, heartbeat_interval: Duration) {
        while self.deliveries.try_join_next().is_some() {}
        self.in_flight.retain(|_, task| !task.is_finished());
        let ledger = self.manager.ledger();
        for (id, destination) in &self.destinations {
            let stored = DeliveryState::load(&self.manager.inputs.store, id);
            let cursor = self.cursors.entry(id.clone()).or_default();
            let state = stored.clone().filter(|it| it.cursor >= *cursor);
            let mut state =
                state.unwrap_or(DeliveryState { cursor: *cursor, ..Default::default() });
            let skipped = state.backlog(&ledger).iter().take_while(|it| !destination.wants(it));
            state.cursor = skipped.last().map_or(state.cursor, |message| message.id);
            *cursor = state.cursor;
            let is_sender = self.roles.is_sender(id, state.failures, Instant::now());
            if self.in_flight.contains_key(id) {
                continue;
            }
            let (manager, key) = (Arc::clone(&self.manager), delivery_key(id));
            let task = if stored.as_ref() != Some(&state) {
                self.deliveries
                    .spawn(tasks::boxed(async move { manager.write(&key, json!(state)).await }))
            } else if !is_sender {
                continue;
            } else if destination.is_heartbeat() {
                if self
                    .heartbeats_sent_at
                    .get(id)
                    .is_some_and(|time| time.elapsed() < heartbeat_interval)
                {
                    continue;
                }
                self.heartbeats_sent_at.insert(id.clone(), Instant::now());
                self.deliveries.spawn(tasks::boxed(send_heartbeat(
                    manager,
                    id.clone(),
                    destination.clone(),
                    state,
                )))
            } else if let Some(message) =
                due_message(&state, next_batch(&state, &ledger), destination)
            {
                self.deliveries.spawn(tasks::boxed(deliver(
                    manager,
                    id.clone(),
                    destination.clone(),
                    message,
                    state,
                )))
            } else if let Some(deferral) = &state.deferral
                && let Some(message) =
                    due_message(&deferral.state, deferral.state.backlog(&ledger), destination)
            {
                let mut destination = destination.clone();
                if let Ok(AlertChannel::Email(email)) = &mut destination.channel {
                    email.to.retain(|recipient| deferral.recipients.contains(recipient));
                }
                self.deliveries.spawn(tasks::boxed(deliver_deferred(
                    manager,
                    key,
                    destination,
                    message,
                    state,
                )))
            } else {
                continue;
            };
            self.in_flight.insert(id.clone(), task);
        }
    }

    /// Forgets removed destinations. A node that is down or starting may still have a static one.
    async fn delete_unused_records(&self) {
        let (inputs, peers) = (&self.manager.inputs, &self.roles.peers);
        let has_all_nodes = || {
            inputs.cluster.as_ref().is_none_or(|it| {
                it.announcements().len() == peers.len() && it.members().iter().all(|it| !it.is_down)
            })
        };
        for record in inputs.store.list(DELIVERIES_PREFIX) {
            let id = &record.key[DELIVERIES_PREFIX.len()..];
            let is_used = self.destinations.contains_key(id)
                || peers.values().any(|it| it.destinations.contains(id));
            if !is_used && !record.is_deleted() && !inputs.shares_data_dir && has_all_nodes() {
                self.manager.write(&record.key, Value::Null).await;
            }
        }
    }
}

/// Warnings and errors share a delivery only after a failed attempt.
fn next_batch<'a>(state: &DeliveryState, ledger: &'a Ledger) -> &'a [Message] {
    let mut batches = state
        .backlog(ledger)
        .chunk_by(|one, next| state.failures > 0 || one.severity == next.severity);
    batches.next().unwrap_or_default()
}

fn due_message(
    state: &DeliveryState,
    batch: &[Message],
    destination: &Destination,
) -> Option<Message> {
    let wanted = batch.iter().filter(|message| destination.wants(message));
    state.is_due(unix_millis()).then(|| Message::combine(wanted))?
}

/// Writes nothing while heartbeats arrive.
async fn send_heartbeat(
    manager: Arc<AlertManager>,
    id: String,
    destination: Destination,
    state: DeliveryState,
) {
    let result = channels::send(&destination, &Message::default().view()).await;
    if let (Err(error), 0) = (&result, state.failures) {
        tracing::warn!(destination = id, error = error.message, "failed to send a heartbeat");
    }
    if result.is_err() || state.failures > 0 || state.delivered_at.is_none() {
        let state = state.after_attempt(manager.ledger().last_id(), result, unix_millis());
        manager.write(&delivery_key(&id), json!(DeliveryState { retry_at: None, ..state })).await;
    }
}

async fn deliver_deferred(
    manager: Arc<AlertManager>,
    key: String,
    destination: Destination,
    message: Message,
    state: DeliveryState,
) {
    let lacks_recipients = destination.channel.as_ref().is_ok_and(|channel| match channel {
        AlertChannel::Email(email) => email.to.is_empty(),
        _ => true,
    });
    let result = match lacks_recipients {
        true => Ok(channels::Receipt::default()),
        false => channels::send(&destination, &message.view()).await,
    };
    manager.write(&key, json!(state.after_deferred_attempt(result, unix_millis()))).await;
}

async fn deliver(
    manager: Arc<AlertManager>,
    id: String,
    mut destination: Destination,
    message: Message,
    mut state: DeliveryState,
) {
    if let Some(deferral) = &state.deferral
        && let Ok(channel) = &mut destination.channel
    {
        let is_current = |recipient: &String| !deferral.recipients.contains(recipient);
        if let AlertChannel::Email(email) = channel
            && email.to.iter().any(is_current)
        {
            email.to.retain(is_current);
        } else {
            state.deferral = None;
        }
    }
    let result = channels::send(&destination, &message.view()).await;
    if let Err(error) = &result {
        tracing::warn!(destination = id, error = error.message, "failed to deliver an alert");
    }
    let state = state.after_attempt(message.id, result, unix_millis());
    manager.write(&delivery_key(&id), json!(state)).await;
}

fn log_message(message: &Message) {
    for change in &message.changes {
        match change.state {
            AlertTransition::Firing | AlertTransition::Flapping => {
                tracing::warn!("alert: {}", change.summary());
            }
            _ => tracing::info!("alert: {}", change.summary()),
        }
    }
    if let more @ 1.. = (message.firing + message.resolved).saturating_sub(message.changes.len()) {
        tracing::warn!("alert: {more} more were raised or resolved; see ferrovia status");
    }
}

const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(55);
const SHARE_INTERVAL: Duration = Duration::from_secs(120);
const INTERVAL_MIN: Duration = Duration::from_millis(200);
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// Several heartbeats.
const TAKEOVER_DELAY: Duration = Duration::from_secs(2);
const EMPTIED_KEY: &str = "alerts/emptied-services";
const EMPTIED_SERVICES_MAX: usize = 256;
