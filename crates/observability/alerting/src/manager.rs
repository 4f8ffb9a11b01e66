//! The handle that the rest of the process uses.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use config::static_config::StaticConfiguration;
use replication::ReplicatedStore;
use serde_json::{Value, json};
use settings::{SettingsError, SettingsStore};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::delivery::{DeliveryState, delivery_key};
use crate::destination::Destination;
use crate::ledger::{LEDGER_KEY, Ledger};
use crate::message::MessageView;
use crate::observation::{AlertKey, AlertKind, AlertSource, Condition, LocalReport, Problem};
use crate::polling::{self, AlertCluster, QUERY_PREFIX};
use crate::site_settings::{CheckSettings, SiteSettings};
use crate::{channels, lock, runner, settings_section, unix_millis};

pub struct AlertInputs {
    pub source: Box<dyn AlertSource>,
    /// `None` on a standalone node.
    pub cluster: Option<Box<dyn AlertCluster>>,
    pub store: ReplicatedStore,
    pub settings: SettingsStore,
    /// Whether unrelated instances may use the same data directory.
    pub shares_data_dir: bool,
}

/// Tracks and delivers the alerts of this node or its cluster.
pub struct AlertManager {
    pub(crate) inputs: AlertInputs,
    pub(crate) configuration: watch::Sender<Arc<StaticConfiguration>>,
    pub(crate) is_stopping: watch::Sender<bool>,
    pub(crate) site_settings: SiteSettings,
    pub(crate) has_destination: AtomicBool,
    ledger: Mutex<Arc<Ledger>>,
    is_reload_rejected: AtomicBool,
    task: Mutex<Option<JoinHandle<()>>>,
}

/// By ID: `static/` or `settings/`, and the name.
pub(crate) type Destinations = BTreeMap<String, Destination>;

impl AlertManager {
    /// Loads the stored alerts, and records their messages as events.
    pub fn new(inputs: AlertInputs, configuration: &StaticConfiguration) -> Arc<Self> {
        let manager = Self {
            site_settings: SiteSettings::new(&inputs.store),
            inputs,
            configuration: watch::Sender::new(Arc::new(configuration.clone())),
            is_stopping: watch::Sender::new(false),
            ledger: Mutex::default(),
            has_destination: AtomicBool::new(false),
            is_reload_rejected: AtomicBool::new(false),
            task: Mutex::default(),
        };
        manager.set_ledger(manager.stored_ledger().unwrap_or_default());
        manager.sync_site_settings();
        Arc::new(manager)
    }

    pub fn configure(&self, configuration: &StaticConfiguration) {
        self.configuration.send_replace(Arc::new(configuration.clone()));
    }

    /// Starts the background task. After a binary upgrade, it lets the old process finish first.
    pub fn start(self: &Arc<Self>, is_binary_upgrade: bool) {
        let wait = if is_binary_upgrade { HANDOVER_DELAY } else { Duration::ZERO };
        *lock(&self.task) = Some(tasks::spawn(runner::run(Arc::clone(self), wait)));
    }

    /// Stops at once. The future waits briefly for the deliveries in flight.
    pub fn stop(&self) -> impl Future<Output = ()> + use<> {
        self.is_stopping.send_replace(true);
        let (task, deadline) =
            (lock(&self.task).take(), tokio::time::Instant::now() + STOP_TIMEOUT);
        async move {
            if let Some(mut task) = task {
                let _ = tokio::time::timeout_at(deadline, &mut task).await;
                task.abort();
            }
        }
    }

    /// Records the outcome of a reload of the static configuration.
    pub fn record_reload(&self, outcome: &Result<(), String>) {
        self.is_reload_rejected.store(outcome.is_err(), Ordering::Relaxed);
    }

    /// Returns `true` if the last reload of the static configuration failed, even in part.
    pub fn is_reload_rejected(&self) -> bool {
        self.is_reload_rejected.load(Ordering::Relaxed)
    }

    /// Returns `true` if alerts are sent anywhere.
    pub fn has_destination(&self) -> bool {
        self.has_destination.load(Ordering::Relaxed)
    }

    /// Replies to a control node's query.
    pub fn reply(&self, query: &str, bytes_max: usize) -> Option<String> {
        let query = query.strip_prefix(QUERY_PREFIX)?;
        if let Ok(checks) = serde_json::from_str(query) {
            if self.is_data_node() {
                self.inputs.source.set_checks(checks);
            }
            return Some("{}".to_owned());
        }
        let open: Vec<AlertKey> = serde_json::from_str(query).ok()?;
        self.watch_sites(&open);
        Some(polling::encode_reply(self.observe(&open), &open, bytes_max))
    }

    /// Replaces a site's check settings on all nodes.
    pub async fn set_check(&self, site: &str, check: CheckSettings) -> Result<(), SettingsError> {
        self.require_control_node()?;
        let result = self.site_settings.set_check(site, check).await;
        self.sync_site_settings();
        result
    }

    /// Raises no alert for a site from now on for this long. Zero ends the mute.
    pub async fn mute(&self, site: &str, duration: config::Duration) -> Result<(), SettingsError> {
        self.require_control_node()?;
        if duration.is_negative() || duration.as_std() > MUTE_MAX {
            return Err(SettingsError::Invalid(
                "the duration must be between 0s and a year".to_owned(),
            ));
        }
        let millis = duration.as_std().as_millis() as u64;
        self.site_settings.mute(site, (millis > 0).then(|| unix_millis() + millis)).await
    }

    /// Ends the alert of a site that is gone, on all control nodes.
    pub async fn dismiss(&self, site: &str) -> Result<(), SettingsError> {
        self.require_control_node()?;
        let result = self.site_settings.dismiss(site).await;
        self.sync_site_settings();
        result
    }

    pub(crate) fn sync_site_settings(&self) {
        self.inputs.source.set_dismissals(self.site_settings.dismissals());
        if let Some(checks) = self.site_settings.stored_checks().filter(|_| !self.is_data_node()) {
            self.inputs.source.set_checks(checks);
        }
    }

    fn is_data_node(&self) -> bool {
        self.inputs.cluster.as_ref().is_some_and(|cluster| cluster.is_data_node())
    }

    fn require_control_node(&self) -> Result<(), SettingsError> {
        if self.is_data_node() {
            return Err(SettingsError::Invalid("change this on a control node".to_owned()));
        }
        Ok(())
    }

    /// Sends a test message to the destination with this name, preferring a static one. Returns
    /// `None` if there is none.
    pub async fn send_test(&self, name: &str) -> Option<Result<(), String>> {
        let mut all = self.destinations();
        let (id, destination) = (all.remove_entry(&format!("static/{name}")))
            .or_else(|| all.remove_entry(&settings_section::destination_id(name)))?;
        Some(self.test_destination(&id, &destination).await)
    }

    pub(crate) async fn test_destination(
        &self,
        id: &str,
        destination: &Destination,
    ) -> Result<(), String> {
        let message = MessageView::for_test(unix_millis());
        channels::send(destination, &message).await.map_err(|error| error.message)?;
        self.retry_now(id);
        Ok(())
    }

    /// Ends a destination's backoff.
    pub(crate) fn retry_now(&self, id: &str) {
        if DeliveryState::load(&self.inputs.store, id).is_some_and(|it| it.retry_at.is_some()) {
            drop(self.inputs.store.update(&delivery_key(id), |current| {
                let state: DeliveryState = serde_json::from_value(current?.value.clone()).ok()?;
                state.retry_at.map(|_| json!(DeliveryState { retry_at: None, ..state }).into())
            }));
        }
    }

    pub(crate) fn destinations(&self) -> Destinations {
        let configuration = Arc::clone(&*self.configuration.borrow());
        let configured = configuration
            .alerts
            .destinations
            .iter()
            .map(|(name, options)| (format!("static/{name}"), Destination::resolve(options)));
        configured.chain(settings_section::destinations(&self.inputs.settings)).collect()
    }

    pub(crate) fn observe(&self, open: &[AlertKey]) -> LocalReport {
        let mut report = self.inputs.source.observe(open);
        if self.is_reload_rejected.load(Ordering::Relaxed) {
            // The error is omitted, because it may quote the file.
            let key = AlertKey::new(AlertKind::Configuration, "the last reload");
            let cause = "The static configuration was not applied, or only in part.";
            let own = open.iter().zip(&mut report.conditions).filter(|it| *it.0 == key);
            own.for_each(|(_, condition)| *condition = Condition::Failing);
            report.problems.push((key, Problem::new(cause, "`ferrovia reload` prints the error.")));
        }
        report
    }

    pub(crate) fn watch_sites(&self, open: &[AlertKey]) {
        let sites = open.iter().filter(|key| key.kind == AlertKind::Site);
        self.inputs.source.watch_sites(sites.cloned().collect());
    }

    pub(crate) fn ledger(&self) -> Arc<Ledger> {
        Arc::clone(&lock(&self.ledger))
    }

    /// Replaces the ledger in memory, and records its new messages as events.
    pub(crate) fn set_ledger(&self, next: Ledger) {
        let previous = self.ledger();
        for message in next.messages.iter().filter(|it| !previous.has_message(it.id)) {
            self.inputs.source.record(&message.view());
        }
        *lock(&self.ledger) = Arc::new(next);
    }

    /// Returns `None` if alerts stay in memory: a shared directory is used only for deliveries.
    pub(crate) fn stored_ledger(&self) -> Option<Ledger> {
        (!self.inputs.shares_data_dir || !self.destinations().is_empty()).then(|| {
            let stored = self.inputs.store.value(LEDGER_KEY);
            stored.and_then(|it| serde_json::from_value(it).ok()).unwrap_or_default()
        })
    }

    /// Writes a record. It takes effect even if it is not durable, so a full disk blocks no alert.
    pub(crate) async fn write(&self, key: &str, value: Value) {
        if let Err(error) = self.inputs.store.put(key, value).await {
            tracing::warn!(%error, "failed to store the state of alerts");
        }
    }
}

const MUTE_MAX: Duration = Duration::from_secs(366 * 86_400);
const STOP_TIMEOUT: Duration = Duration::from_secs(4);
/// Longer than [`STOP_TIMEOUT`].
const HANDOVER_DELAY: Duration = Duration::from_secs(5);
