//! The running server: the data plane, the control plane and their wiring.

mod cluster_tasks;
mod node_events;
mod reconcile_entry_points;
mod reload_reply;
mod retirement;
mod socket_activation;
mod stored_settings;
mod succession;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;

use acme::{AcmeProvider, OcspProvider, TailscaleProvider};
use anyhow::{Context, anyhow};
use cluster::ReloadRequest;
use config::static_config::StaticConfiguration;
use config_check::object_counts::{has_user_routers, summarize_objects};
use control::{ControlPlane, with_entry_points};
use lifecycle::binary_upgrade::UpgradableServer;
use lifecycle::grace_period::GracePeriod;
use lifecycle::lifecycle_hooks::HookState;
use lifecycle::socket_passing::NamedSocket;
use lifecycle::systemd::SystemdPort;
use lifecycle::takeover::InheritedState;
use lifecycle::{lifecycle_hooks, socket_passing, systemd};
use monitoring::observers::RequestObservers;
use monitoring::saturation;
use provider_api::{EntryPointsByName, Provider};
use providers::RestProvider;
use proxy::{
    DataPlane, EntryPointSettings, Http3SocketHandover, ListenError, ListenerProtocol, OnDemandTls,
    entry_point_config,
};
use tokio::sync::mpsc;

use self::socket_activation::{adopt_systemd_sockets, tcp_ports};
use crate::control_plane::{DataPlanePublisher, wait_until_applied};
use crate::state_and_builtins;
use crate::state_and_builtins::ProcessState;

/// All running components.
pub(crate) struct ProxyServer {
    data_plane: Arc<DataPlane>,
    control_plane: ControlPlane,
    /// Providers supplied by a subcommand rather than the configuration.
    extra_providers: Vec<Arc<dyn Provider>>,
    /// The settings of the open entry points.
    entry_points: BTreeMap<String, EntryPointSettings>,
    configuration: Arc<StaticConfiguration>,
    /// Entry points requested by providers, whether or not they could be opened.
    requested_entry_points: Arc<EntryPointsByName>,
    process: ProcessState,
    cluster_section: node::ActiveClusterSection,
    /// `core.workers` at startup.
    started_workers: Option<NonZeroUsize>,
    observers: RequestObservers,
    hooks: Arc<HookState>,
    /// Ports bound by systemd socket activation.
    systemd_ports: Vec<SystemdPort>,
}

fn configured_workers(configuration: &StaticConfiguration) -> Option<NonZeroUsize> {
    NonZeroUsize::new(configuration.core.as_ref()?.workers.try_into().ok()?)
}

impl ProxyServer {
    /// Starts both planes, and opens the entry points once a configuration is active.
    ///
    /// # Errors
    /// Fails if an entry point cannot be opened.
    pub(crate) async fn start(
        mut configuration: StaticConfiguration,
        config_file: Option<PathBuf>,
        extra_providers: Vec<Arc<dyn Provider>>,
        mut inherited: Option<InheritedState>,
    ) -> anyhow::Result<Self> {
        saturation::publish_initial_limit(&configuration);
        saturation::start_table_trimmer()?;
        // The previous process has already caught up and run the hooks.
        let goes_on = inherited.as_ref().is_some_and(|it| !it.sockets.is_empty());
        let cluster_section = node::ActiveClusterSection::new(&configuration);
        let mut process = ProcessState::start(&configuration, config_file, goes_on).await?;
        acme::sync_dashboard_resolvers(&mut configuration, &process.settings);
        let configuration = Arc::new(configuration);
        cluster_tasks::start(&configuration, &mut process).await;
        let entry_points: BTreeMap<_, _> = desired_entry_points(&configuration, &process)
            .map(|(name, settings)| match settings {
                Ok(settings) => Ok((name, settings)),
                Err(problem) => Err(anyhow!("entry point {name:?}: {problem}")),
            })
            .collect::<Result<_, _>>()?;
        let started_workers = configured_workers(&configuration);
        // Respects the CPU affinity and quota of the process.
        let workers = started_workers.or(std::thread::available_parallelism().ok());
        let workers = workers.unwrap_or(NonZeroUsize::MIN);
        process.reconcile_recording(&configuration);
        process.reconcile_editor(&configuration).await;
        let mut observers = RequestObservers::new(&configuration, &process.monitoring_handles());
        let data_plane = DataPlane::start_with_observers(workers, |_| observers.for_worker())
            .context("failed to start the data plane")?;
        let data_plane = Arc::new(data_plane);
        saturation::configure(&configuration, &data_plane, process.request_log.as_deref());
        process.start_site_monitor(&data_plane);
        process.cluster.start_rate_limit_sync(Arc::new(node::ActiveRateLimitCounters(
            Arc::downgrade(&data_plane),
        )));
        let settings = build_control_settings(
            &configuration,
            &extra_providers,
            &process,
            &observers,
            &data_plane,
        );
        let durable_state = process.durable_state.clone();
        let publisher =
            Arc::new(DataPlanePublisher { data_plane: Arc::clone(&data_plane), durable_state });
        let control_plane = ControlPlane::start(settings, publisher, process.control_state.clone());
        // Traefik: returns 404 until its providers have loaded.
        if !wait_until_applied(&configuration, process.control_state.subscribe()).await {
            tracing::warn!("no configuration received from the providers yet; requests get a 404");
        }
        let was_ready = match inherited.as_mut().and_then(|it| it.predecessor.take()) {
            Some(predecessor) => succession::take_over(predecessor, &process).await?,
            None => {
                // Stored overrides and bans must apply to the first request after a crash.
                if inherited.is_some() {
                    process.durable_state.flush().await;
                }
                goes_on
            }
        };
        if goes_on {
            process.cluster.sync_from_previous_process().await;
        }
        let held = adopt_systemd_sockets(&data_plane, &entry_points);
        let mut sockets = inherited.map(|it| it.sockets).unwrap_or_default();
        for (entry_point, http3) in socket_passing::take_http3_sockets(&mut sockets) {
            if entry_points.get(&entry_point).is_some_and(|it| it.http3.is_some()) {
                data_plane.inherit_http3(entry_point.into(), http3);
            }
        }
        for (name, socket) in sockets {
            let Some(listener) = socket_passing::listener_id(&name, &socket) else { continue };
            let is_wanted = entry_points.values().any(|it| it.listener_id() == listener);
            match systemd::has_activated_socket(&name) {
                true => data_plane.adopt_socket(listener, socket),
                false if is_wanted => data_plane.inherit_socket(listener, socket),
                // Close the socket, so that connections are refused instead of left in the backlog.
                false => {}
            }
        }
        for settings in entry_points.values() {
            let opened = data_plane.open_entry_point(settings.clone());
            opened.map_err(|error| anyhow!(format_listen_error(&error)))?;
        }
        held.iter().for_each(|held| held.warn_if_unused(&tcp_ports(&entry_points)));
        observers.attach(&data_plane);
        process.alerts.start(goes_on);
        crate::status_handler::serve(&process);
        process.entry_points_ready.set_ready();
        crate::machine_handler::serve(&process);
        let hooks = HookState::new(process.readiness(), process.shutdown.drain_flag(), was_ready);
        Ok(Self {
            data_plane,
            control_plane,
            extra_providers,
            entry_points,
            configuration,
            requested_entry_points: Arc::default(),
            process,
            cluster_section,
            started_workers,
            observers,
            hooks: Arc::new(hooks),
            systemd_ports: held,
        })
    }

    pub(crate) fn worker_liveness(&self) -> proxy::WorkerLiveness {
        self.data_plane.worker_liveness()
    }

    /// Returns the bound address of each entry point, sorted by name.
    pub(crate) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        let addresses = self.data_plane.addresses();
        let mut addresses: Vec<_> =
            addresses.into_iter().map(|(name, address)| (name.to_string(), address)).collect();
        addresses.sort();
        addresses
    }

    /// Runs `onReady` and `preDrain` from now on, as the node enters and leaves service.
    pub(crate) async fn start_hooks(&self) {
        Arc::clone(&self.hooks).start(self.configuration.hooks.clone()).await;
    }

    /// Logs the listen addresses and a summary of the configuration.
    pub(crate) fn log_summary(&self) {
        for open in self.data_plane.entry_points() {
            tracing::info!("entry point {:?} listens on {}", open.name, open.describe_address());
        }
        let mut state = self.process.control_state.subscribe();
        let runtime = Arc::clone(&state.borrow().runtime);
        tracing::info!("serving {}", summarize_objects(&runtime));
        if !has_user_routers(&runtime) {
            // Containers often start after their proxy.
            tasks::spawn(async move {
                if let Ok(state) = state.wait_for(|it| has_user_routers(&it.runtime)).await {
                    tracing::info!("serving {}", summarize_objects(&state.runtime));
                }
            });
        }
    }

    /// Returns the channel of `ferrovia reload` requests.
    pub(crate) fn reload_requests(&self) -> mpsc::Receiver<ReloadRequest> {
        self.process.cluster.subscribe_reloads()
    }

    /// Applies a new static configuration. Changes that fail are skipped, logged and returned.
    pub(crate) async fn reload(&mut self, mut configuration: StaticConfiguration) -> Vec<String> {
        let cluster_refusal =
            self.cluster_section.reload(&self.process.cluster, &mut configuration).await;
        acme::sync_dashboard_resolvers(&mut configuration, &self.process.settings);
        let configuration = Arc::new(configuration);
        let mut refused = self
            .reload_entry_points(&with_entry_points(&configuration, &self.requested_entry_points))
            .await;
        self.process.reconcile_recording(&configuration);
        crate::status_handler::serve(&self.process);
        let request_log = self.process.request_log.as_deref();
        saturation::configure(&configuration, &self.data_plane, request_log);
        self.observers
            .reconfigure(&configuration, &self.process.monitoring_handles(), &self.data_plane)
            .await;
        self.process.reconcile_editor(&configuration).await;
        refused.extend(cluster_refusal);
        refused.extend(self.refuse_worker_change(&configuration));
        // The API must not show the new generation with the previous outcome.
        self.record_reload(&refused.first().cloned().map_or(Ok(()), Err));
        self.activate(configuration).await;
        refused
    }

    fn refuse_worker_change(&self, configuration: &StaticConfiguration) -> Option<String> {
        (configured_workers(configuration) != self.started_workers).then(|| {
            let refusal = "core.workers: a change needs a restart or a binary upgrade";
            tracing::warn!("{refusal}");
            refusal.to_owned()
        })
    }

    /// Waits until the set of entry points requested by providers changes.
    pub(crate) async fn await_entry_point_requests(&self) {
        let mut state = self.process.control_state.subscribe();
        if state
            .wait_for(|state| state.requested_entry_points != self.requested_entry_points)
            .await
            .is_err()
        {
            std::future::pending().await
        }
    }

    /// Opens the entry points that providers request, and closes those no longer needed.
    pub(crate) async fn sync_requested_entry_points(&mut self) {
        self.requested_entry_points = Arc::clone(&self.state().requested_entry_points);
        self.reload_entry_points(&with_entry_points(
            &self.configuration,
            &self.requested_entry_points,
        ))
        .await;
    }

    /// Raises or resolves the alert about a rejected reload.
    pub(crate) fn record_reload(&self, outcome: &Result<(), String>) {
        self.process.alerts.record_reload(outcome);
    }

    /// Reloads the providers.
    pub(crate) fn reload_providers(&self) {
        self.control_plane.reload();
    }

    /// Reopens rotated files.
    pub(crate) fn reopen_files(&self) {
        self.observers.reopen_files();
    }

    /// Shuts down gracefully. Ping fails immediately, new requests are accepted for
    /// `requestAcceptGraceTimeout`, and in-flight requests are completed. Returns the number of
    /// connections still open at their deadline.
    pub(crate) async fn shut_down(mut self) -> usize {
        self.process.shutdown.begin();
        let deliveries = self.process.alerts.stop();
        let hooks = self.configuration.hooks.clone();
        self.hooks.shut_down(hooks.as_ref()).await;
        self.process.cluster.announce_shutdown();
        let GracePeriod { accept_timeout, drain_timeout, entry_point_timeouts } =
            GracePeriod::new(&self.configuration);
        if !accept_timeout.is_zero() {
            tracing::info!("accepting new requests for another {accept_timeout:?}");
            tokio::time::sleep(accept_timeout).await;
        }
        // Event streams never end on their own.
        self.process.journal.close();
        let left = self.data_plane.shut_down(drain_timeout, &entry_point_timeouts).await;
        self.process.traffic_store.flush(&self.data_plane).await;
        self.process.durable_state.flush().await;
        self.control_plane.shutdown().await;
        self.observers.shutdown().await;
        lifecycle_hooks::run(hooks.as_ref(), "postDrain", |hooks| &hooks.post_drain).await;
        deliveries.await;
        self.process.cluster.close().await;
        left
    }

    /// Returns the listening sockets, named for transfer to other processes.
    pub(crate) fn sockets(&self) -> io::Result<Vec<NamedSocket>> {
        self.sockets_with_http3(self.data_plane.duplicate_http3_sockets()?)
    }

    fn sockets_with_http3(
        &self,
        http3: Vec<(Arc<str>, Http3SocketHandover)>,
    ) -> io::Result<Vec<NamedSocket>> {
        let sockets = self.data_plane.duplicate_sockets()?.into_iter();
        let sockets =
            sockets.map(|(listener, socket)| (socket_passing::socket_name(&listener), socket));
        let http3 = http3
            .into_iter()
            .flat_map(|(it, sockets)| socket_passing::name_http3_sockets(&it, sockets));
        Ok(sockets.chain(http3).collect())
    }
}

/// Builds the control plane settings for a configuration.
fn build_control_settings(
    configuration: &Arc<StaticConfiguration>,
    extra_providers: &[Arc<dyn Provider>],
    process: &ProcessState,
    observers: &RequestObservers,
    data_plane: &Arc<DataPlane>,
) -> control::ControlPlaneSettings {
    let mut providers = extra_providers.to_vec();
    if process.received_config.is_none() {
        providers.extend(providers::providers_from_config(configuration));
    }
    if configuration.providers.rest.is_some() {
        providers.push(Arc::new(RestProvider::new(process.rest_config.subscribe())));
    }
    if let Some(provider) = AcmeProvider::new(configuration, process.acme_handles()) {
        providers.push(Arc::new(provider));
    }
    if let Some(provider) = TailscaleProvider::new(configuration, process.control_state.subscribe())
    {
        providers.push(Arc::new(provider));
    }
    providers.extend(process.local_ca_provider(configuration));
    if let Some(provider) = OcspProvider::new(configuration, process.control_state.subscribe()) {
        providers.push(Arc::new(provider));
    }
    control::ControlPlaneSettings {
        static_configuration: Arc::clone(configuration),
        built_in: state_and_builtins::build_internal_services(
            configuration,
            process,
            observers.metrics_hub(),
            data_plane,
        ),
        providers,
        remote_configs: process.received_config.clone(),
        cluster_access_rules: process.cluster_access_rules.clone(),
        peer_catalogs: process.peer_catalogs.clone(),
        external_diagnostics: Some(process.cluster_diagnostics.subscribe()),
        last_good: Some(Arc::clone(&process.last_good_store)),
    }
}

/// Returns the data plane settings, or the error, for each configured entry point.
fn desired_entry_points(
    configuration: &StaticConfiguration,
    process: &ProcessState,
) -> impl Iterator<Item = (String, Result<EntryPointSettings, String>)> {
    configuration.entry_points.iter().map(|(name, entry_point)| {
        let mut settings =
            entry_point_config::build_settings(name, entry_point, &configuration.global);
        if let Ok(settings) = &mut settings
            && entry_point_config::serves_acme_challenges(name, configuration)
        {
            settings.http.acme_challenges = Some(Arc::clone(&process.challenges));
        }
        if let Ok(settings) = &mut settings
            && entry_point_config::has_on_demand_tls(configuration)
        {
            settings.on_demand_tls = Some(OnDemandTls(process.on_demand_certs.clone()));
        }
        if let (Ok(settings), Some(cert_caches)) =
            (&mut settings, &process.data_node_on_demand_certs)
        {
            settings.on_demand_tls = Some(OnDemandTls(cert_caches.clone()));
        }
        (name.clone(), settings)
    })
}

/// Formats a bind error with a hint.
fn format_listen_error(error: &ListenError) -> String {
    let hint = match error.source.kind() {
        io::ErrorKind::AddrInUse => {
            let is_udp = error.transport == ListenerProtocol::Udp;
            let holder =
                system::describe_port_owner(error.address, is_udp).unwrap_or_else(|command| {
                    format!("another process is listening there; to identify it, run: {command}")
                });
            return format!("{error} ({holder})");
        }
        io::ErrorKind::PermissionDenied if error.address.port() < 1024 => {
            " (ports below 1024 need root or the capability CAP_NET_BIND_SERVICE)"
        }
        io::ErrorKind::AddrNotAvailable => " (no interface of this machine has that address)",
        _ => "",
    };
    format!("{error}{hint}")
}
