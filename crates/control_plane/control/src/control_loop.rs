//! The control loop: receives provider updates and publishes snapshots.

mod borrowing;
mod cluster_inputs;
mod handle;
mod name_conflicts;
mod protection;
mod relists;
mod restore;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use config::Diagnostic;
use config::static_config::{Providers, StaticConfiguration};
use provider_api::{
    LastGoodSource, MergedProviderConfig, Provider, ProviderSupervisor, catch_panic_async, now,
    panic_message, sleep_until,
};
use storage::file_watch::WatchedFiles;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;

pub use self::borrowing::PeerCatalogs;
pub use self::handle::ControlPlane;
use crate::diagnostic_log::DiagnosticLogger;
use crate::dns_discovery::{DnsWatcher, ResolvedAddresses};
use crate::dns_resolver::UpstreamResolver;
use crate::evaluate::{
    EvaluatedConfig, EvaluationHistory, FailClosedPolicy, RestoredObjects, evaluate_with_policy,
};
use crate::health::HealthCheckTasks;
use crate::lint_task::LintTask;
use crate::middleware_file_reload::FileReloader;
use crate::middleware_tasks::BackgroundTasks;
use crate::protected_files;
use crate::provider_throttle::UpdateThrottle;
use crate::readiness::ListWait;
use crate::requested_entry_points::{collect, with_entry_points};
use crate::retry_backoff::RetryBackoff;
use crate::snapshot_publisher::SnapshotPublisher;
use crate::{
    BuiltInServices, ControlPlaneState, ExportableEvaluation, ExportedProviderConfig,
    LastGoodStore, Readiness,
};

/// The inputs of a control plane.
#[derive(Clone)]
pub struct ControlPlaneSettings {
    pub static_configuration: Arc<StaticConfiguration>,
    pub built_in: BuiltInServices,
    /// Provider names must be unique.
    pub providers: Vec<Arc<dyn Provider>>,
    /// Configurations of providers on a control node. Empty until the first one arrives.
    pub remote_configs: Option<watch::Receiver<Arc<Vec<ExportedProviderConfig>>>>,
    /// Other control nodes' routers with access control, and their default TLS options.
    pub cluster_access_rules: Option<watch::Receiver<Arc<Vec<ExportedProviderConfig>>>>,
    /// What other control nodes have from the shared catalogs.
    pub peer_catalogs: Option<watch::Receiver<Arc<PeerCatalogs>>>,
    /// Diagnostics unrelated to the configuration, such as unreachable nodes.
    pub external_diagnostics: Option<watch::Receiver<Arc<[Diagnostic]>>>,
    /// Persists the last known good configuration. Only the first settings are read for it.
    pub last_good: Option<Arc<LastGoodStore>>,
}

async fn run(
    mut settings: watch::Receiver<ControlPlaneSettings>,
    mut tasks_stopped: watch::Receiver<bool>,
    publisher: Arc<dyn SnapshotPublisher>,
    state: watch::Sender<Arc<ControlPlaneState>>,
) {
    let update_notify = Arc::new(Notify::new());
    let built_in = Arc::new(settings.borrow().built_in.clone());
    let (relist_sender, mut relist_requests) = mpsc::unbounded_channel();
    publisher.accept_relist_requests(relist_sender);
    let mut running = ControlLoop::new(publisher, state, Arc::clone(&update_notify), built_in);
    let mut background = JoinSet::new();
    background.spawn(tasks::boxed(Arc::clone(&running.resolver).run_refresh_loop()));
    background.spawn(tasks::boxed(Arc::clone(&running.dns_watcher).run_refresh_loop()));
    background.spawn(tasks::boxed(Arc::clone(&running.file_reloader).run_reload_loop()));
    let first = settings.borrow().clone();
    let store = first.last_good.clone();
    running.restore_last_good(first).await;
    if let Some(store) = store.clone() {
        background.spawn(tasks::boxed(store.persist_changes(running.state.subscribe())));
    }
    let (names, live) = (Arc::clone(&running.dns_watcher), Arc::clone(&running.file_reloader));
    let address_lists = running.address_lists();
    settings.mark_changed();
    loop {
        let due = running.next_deadline();
        tokio::select! {
            biased;
            changed = settings.changed() => {
                if changed.is_err() {
                    break;
                }
                let settings = settings.borrow_and_update().clone();
                running.apply_settings(settings);
            }
            Ok(()) = tasks_stopped.changed() => {
                running.background_tasks = None;
                store.iter().for_each(|store| store.close());
            }
            () = update_notify.notified() => running.process_provider_updates(),
            Some(request) = relist_requests.recv() => running.request_relist(request),
            () = wait_for_change(&mut running.remote_configs) => running.process_remote_configs(),
            () = wait_for_change(&mut running.cluster_access_rules) => running.process_access_rules(),
            () = wait_for_change(&mut running.peer_catalogs) => running.is_outdated = true,
            () = wait_for_change(&mut running.external_diagnostics) => running.publish_status(),
            _ = running.certificate_files.changed() => running.is_outdated = true,
            () = names.changed.notified() => running.is_outdated = true,
            () = live.changed.notified() => running.process_middleware_changes(),
            () = address_lists.changed.notified() => running.publish_status(),
            () = running.lint_task.changed() => running.publish_status(),
            () = sleep_until(due) => {}
        }
        running.apply_updates_and_relists().await;
        running.check_address_lists();
    }
    if let Some(store) = store {
        let state = Arc::clone(&running.state.borrow());
        store.flush(state).await;
    }
    ProviderSupervisor::stop_all(running.providers).await;
}

async fn wait_for_change<T>(receiver: &mut Option<watch::Receiver<T>>) {
    match receiver {
        Some(receiver) => {
            if receiver.changed().await.is_err() {
                std::future::pending().await
            }
        }
        None => std::future::pending().await,
    }
}

/// The state of the control loop.
struct ControlLoop {
    publisher: Arc<dyn SnapshotPublisher>,
    state: watch::Sender<Arc<ControlPlaneState>>,
    readiness: Readiness,
    list_wait: ListWait,
    static_configuration: Arc<StaticConfiguration>,
    built_in: Arc<BuiltInServices>,
    providers: Vec<ProviderSupervisor>,
    /// Notified when a provider has an update.
    update_notify: Arc<Notify>,
    throttle: UpdateThrottle,
    /// The active update of each provider.
    updates: BTreeMap<Arc<str>, Arc<MergedProviderConfig>>,
    /// Superseded updates. Dropping thousands of objects is deferred until their replacements are
    /// published.
    superseded_updates: Vec<Arc<MergedProviderConfig>>,
    evaluated: Option<Arc<EvaluatedConfig>>,
    /// What an earlier process stored, until it is no longer needed.
    restored_sources: Vec<LastGoodSource>,
    restored_objects: Option<Arc<RestoredObjects>>,
    /// The diagnostics of the last evaluation.
    diagnostics: Vec<Diagnostic>,
    lint_task: LintTask,
    generation: u64,
    /// Whether an input changed since the last evaluation began.
    is_outdated: bool,
    /// Set if the last evaluation failed.
    retry: Option<RetryBackoff>,
    /// The deadline until which evaluations wait for newly started providers.
    startup_deadline: Option<Instant>,
    diagnostic_logger: DiagnosticLogger,
    resolver: Arc<UpstreamResolver>,
    dns_watcher: Arc<DnsWatcher>,
    health_checks: HealthCheckTasks,
    certificate_files: WatchedFiles,
    file_reloader: Arc<FileReloader>,
    /// `None` after another process has taken over the background tasks.
    background_tasks: Option<BackgroundTasks>,
    remote_configs: Option<watch::Receiver<Arc<Vec<ExportedProviderConfig>>>>,
    /// The last value of `remote_configs` that was processed.
    received_configs: Arc<Vec<ExportedProviderConfig>>,
    /// The names of the providers in `remote_configs`.
    remote_providers: Vec<Arc<str>>,
    cluster_access_rules: Option<watch::Receiver<Arc<Vec<ExportedProviderConfig>>>>,
    peer_catalogs: Option<watch::Receiver<Arc<PeerCatalogs>>>,
    /// The copies among `updates`.
    borrowed_configs: Arc<Vec<ExportedProviderConfig>>,
    fail_closed: Arc<FailClosedPolicy>,
    external_diagnostics: Option<watch::Receiver<Arc<[Diagnostic]>>>,
}

impl ControlLoop {
    fn new(
        publisher: Arc<dyn SnapshotPublisher>,
        state: watch::Sender<Arc<ControlPlaneState>>,
        update_notify: Arc<Notify>,
        built_in: Arc<BuiltInServices>,
    ) -> Self {
        let readiness = state.borrow().readiness.clone();
        Self {
            publisher,
            state,
            readiness,
            list_wait: ListWait::new(now()),
            static_configuration: Arc::default(),
            built_in,
            providers: Vec::new(),
            update_notify,
            throttle: UpdateThrottle::new(Duration::ZERO),
            updates: BTreeMap::new(),
            superseded_updates: Vec::new(),
            evaluated: None,
            restored_sources: Vec::new(),
            restored_objects: None,
            diagnostics: Vec::new(),
            lint_task: LintTask::default(),
            generation: 0,
            is_outdated: false,
            retry: None,
            startup_deadline: None,
            diagnostic_logger: DiagnosticLogger::default(),
            resolver: Arc::default(),
            dns_watcher: Arc::default(),
            health_checks: HealthCheckTasks::default(),
            certificate_files: WatchedFiles::default(),
            file_reloader: Arc::default(),
            background_tasks: Some(BackgroundTasks::default()),
            remote_configs: None,
            received_configs: Arc::default(),
            remote_providers: Vec::new(),
            cluster_access_rules: None,
            peer_catalogs: None,
            borrowed_configs: Arc::default(),
            fail_closed: Arc::default(),
            external_diagnostics: None,
        }
    }

    /// Returns the next timer deadline.
    fn next_deadline(&self) -> Option<Instant> {
        let all = [
            self.startup_deadline.or(self.next_evaluation()),
            self.throttle.deadline(now()),
            self.list_wait.deadline,
            self.lint_task.next_run_at(),
        ];
        all.into_iter().flatten().min()
    }

    /// Returns when an evaluation is due even if no input changes.
    fn next_evaluation(&self) -> Option<Instant> {
        let retry = self.retry.as_ref().map(|retry| retry.retry_at);
        retry.or_else(|| self.evaluated.as_ref()?.expires_at())
    }

    fn apply_settings(&mut self, settings: ControlPlaneSettings) {
        let ControlPlaneSettings {
            static_configuration,
            built_in,
            providers,
            remote_configs,
            external_diagnostics,
            ..
        } = settings;
        (self.remote_configs, self.external_diagnostics) = (remote_configs, external_diagnostics);
        self.cluster_access_rules = settings.cluster_access_rules;
        self.peer_catalogs = settings.peer_catalogs;
        self.throttle
            .set_interval(static_configuration.providers.providers_throttle_duration.as_std());
        self.dns_watcher.set_resolvers(&static_configuration.resolvers);
        self.address_lists().configure(&static_configuration);
        protected_files::protect_static_paths(&static_configuration);
        self.static_configuration = static_configuration;
        self.built_in = Arc::new(built_in);
        let mut before: BTreeMap<Arc<str>, ProviderSupervisor> =
            std::mem::take(&mut self.providers)
                .into_iter()
                .map(|supervisor| (supervisor.provider().name(), supervisor))
                .collect();
        for provider in providers {
            let name = provider.name();
            let known = before.remove(&name);
            if let Some(same) =
                known.as_ref().filter(|known| known.provider().has_same_settings(&*provider))
            {
                same.reload();
                self.providers.extend(known);
                continue;
            }
            self.throttle.reset(&name);
            self.startup_deadline = Some(now() + STARTUP_TIMEOUT);
            let supervisor = match known {
                Some(other) => other.replace_provider(provider),
                None => self.start_provider(provider),
            };
            self.providers.push(supervisor);
        }
        self.process_remote_configs();
        for name in before.keys() {
            self.throttle.reset(name);
            self.superseded_updates.extend(self.updates.remove(name));
        }
        self.is_outdated = true;
        self.publish_status();
    }

    /// Processes pending provider updates.
    fn process_provider_updates(&mut self) {
        let updates: Vec<_> =
            self.providers.iter_mut().filter_map(ProviderSupervisor::take_update).collect();
        for update in updates {
            self.queue_update(update);
        }
        self.publish_status();
    }

    fn queue_update(&mut self, update: MergedProviderConfig) {
        let update = self.resolve_conflicts(&update).unwrap_or(update);
        let provider = Arc::clone(&update.provider);
        let active = self.updates.get(&provider).filter(|_| !self.is_borrowed(&provider));
        if !active.is_some_and(|active| active.is_equivalent(&update)) {
            self.throttle.enqueue(update);
            return;
        }
        // The provider reverted to the active configuration before its pending update was applied.
        self.throttle.discard_pending(&provider);
        if active.is_some_and(|active| active.has_same_metadata(&update)) {
            // Nothing changed, so skip the notification: providers that watch the state would send
            // another update.
            return;
        }
        self.updates.insert(provider, Arc::new(update));
        self.refresh_locations();
    }

    /// Applies the updates that the throttle releases.
    async fn apply_due_updates(&mut self) {
        for update in self.throttle.take_due(now()) {
            let mut providers = self.providers.iter_mut();
            if let Some(known) = providers.find(|known| update.is_delivery_of(&known.status().name))
            {
                known.record_update();
            }
            tracing::debug!(provider = &*update.provider, "configuration received");
            let before = self.updates.insert(Arc::clone(&update.provider), Arc::new(update));
            self.superseded_updates.extend(before);
            self.is_outdated = true;
        }
        self.is_outdated |= self.next_evaluation().is_some_and(|due| due <= now());
        if !self.update_startup_wait() && self.is_outdated {
            self.borrow_catalogs();
            self.process_access_rules();
            self.is_outdated = false;
            self.evaluate().await;
        }
        self.publish_equivalent_remote_configs();
        if self.lint_task.next_run_at().is_some_and(|due| due <= now()) {
            self.schedule_lint();
        }
    }

    /// Returns `true` while waiting for newly started providers.
    fn update_startup_wait(&mut self) -> bool {
        let Some(patience) = self.startup_deadline else { return false };
        let states = self.providers.iter().map(ProviderSupervisor::status);
        let mut silent = states.filter(|state| state.is_starting()).peekable();
        if now() < patience && silent.peek().is_some() {
            return true;
        }
        for state in silent {
            tracing::warn!(
                provider = &*state.name,
                "provider has not sent its initial configuration yet"
            );
        }
        self.startup_deadline = None;
        false
    }

    /// Evaluates and activates the current updates. After a panic, the active configuration stays
    /// and the evaluation is retried, so no change is lost.
    async fn evaluate(&mut self) {
        let outcome = catch_panic_async(self.try_evaluate()).await;
        let Err(panic) = outcome.and_then(|evaluated| evaluated) else {
            self.retry = None;
            return;
        };
        self.retry = Some(RetryBackoff::after_failure(self.retry.as_ref()));
        let message = format!("failed to evaluate the new configuration: {panic}");
        let diagnostic = Diagnostic::error("internal", message)
            .with_hint("this is a bug in Ferrovia; the active configuration is unchanged");
        self.diagnostics.retain(|found| found.code != diagnostic.code);
        self.diagnostics.insert(0, diagnostic);
        self.publish_status();
    }

    async fn try_evaluate(&mut self) -> Result<(), String> {
        let static_configuration = Arc::clone(&self.static_configuration);
        let generation = self.generation + 1;
        let started_at = Instant::now();
        self.resolve_active_conflicts();
        let requested = collect(&static_configuration, self.updates.values().map(Arc::as_ref));
        let whole = with_entry_points(&static_configuration, &requested);
        let mut evaluated =
            self.spawn_evaluation(&whole, self.dns_watcher.addresses(), generation).await?;
        let written = static_configuration.providers.providers_throttle_duration;
        if written == Providers::default().providers_throttle_duration {
            self.throttle.record_cost(started_at.elapsed());
        }
        if self.dns_watcher.watch(&evaluated.expandable_hosts, RESOLVE_TIMEOUT).await {
            evaluated =
                self.spawn_evaluation(&whole, self.dns_watcher.addresses(), generation).await?;
        }
        self.generation = generation;
        self.resolver.register_endpoints(&evaluated.compiled.endpoints, RESOLVE_TIMEOUT).await;
        self.dns_watcher.set_endpoints(&evaluated.compiled.endpoints);
        self.address_lists().wait_for_new_sources().await;
        let evaluated = self.protect_files(evaluated, &whole).await?;
        self.publisher.prepare(&evaluated.runtime);
        self.publisher.publish(Arc::clone(&evaluated.compiled.snapshot));
        let compiled = &evaluated.compiled;
        self.health_checks.reconcile(
            &compiled.health_checked_services,
            &compiled.health_checked_tcp_services,
            &compiled.endpoints,
        );
        self.certificate_files.set_files(compiled.certificate_files.iter().cloned());
        self.file_reloader.set_sources(&compiled.watched_sources);
        if let Some(keepers) = &mut self.background_tasks {
            keepers.reconcile(&compiled.shared_states, &self.file_reloader);
        }
        self.evaluated = Some(Arc::clone(&evaluated));
        self.prune_restored(&evaluated);
        self.superseded_updates.clear();
        self.diagnostics.clone_from(&evaluated.diagnostics);
        self.diagnostic_logger.report(&self.config_diagnostics());
        self.update_readiness();
        let updates_without_snapshot = self.state.borrow().updates_without_snapshot;
        self.state.send_replace(Arc::new(ControlPlaneState {
            runtime: Arc::clone(&evaluated.runtime),
            diagnostics: self.all_diagnostics(),
            locator: evaluated.locator.clone(),
            generation,
            published_at: Some(SystemTime::now()),
            updates_without_snapshot,
            uses_last_good: self.uses_last_good(),
            readiness: self.readiness.clone(),
            address_lists: self.address_lists(),
            providers: self.provider_statuses(),
            updates: self.updates.values().cloned().collect(),
            static_configuration,
            remote_configs: Arc::clone(&self.received_configs),
            borrowed_configs: Arc::clone(&self.borrowed_configs),
            requested_entry_points: Arc::new(requested),
            evaluated: ExportableEvaluation(Some(evaluated)),
            health_import: Arc::clone(&self.health_checks.health_import),
        }));
        tracing::debug!(generation, "configuration published");
        self.schedule_lint();
        Ok(())
    }

    /// Evaluates the current updates on a blocking thread: evaluation reads certificates and can be
    /// slow for large configurations.
    async fn spawn_evaluation(
        &self,
        settings: &Arc<StaticConfiguration>,
        addresses: ResolvedAddresses,
        generation: u64,
    ) -> Result<Arc<EvaluatedConfig>, String> {
        let built_in = Arc::clone(&self.built_in);
        let (previous, closing) = (self.evaluated.clone(), Arc::clone(&self.fail_closed));
        let updates: Vec<Arc<MergedProviderConfig>> = self.updates.values().cloned().collect();
        let (settings, restored) = (Arc::clone(settings), self.restored_objects.clone());
        let state = Arc::clone(&self.state.borrow());
        let evaluation = tasks::spawn_blocking(move || {
            let _room = provider_api::reload_size::claim_room_to_build(&updates, &state.updates);
            let updates: Vec<&MergedProviderConfig> = updates.iter().map(Arc::as_ref).collect();
            let (previous, restored) = (previous.as_deref(), restored.as_deref());
            let (history, known) = (EvaluationHistory { previous, restored }, Some(&addresses));
            evaluate_with_policy(
                &settings, &updates, &built_in, history, known, generation, &closing,
            )
        });
        evaluation.await.map(Arc::new).map_err(|error| match error.try_into_panic() {
            Ok(panic) => panic_message(&*panic),
            Err(error) => error.to_string(),
        })
    }
}

/// How long an evaluation waits for newly started providers.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a snapshot waits for new hostnames to resolve.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
