//! Process-wide state, and the internal services that the static configuration enables.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use acme::{
    CertReplicationHandles, DataNodeOnDemandCaches, LocalCa, LocalCaProvider, OnDemandCaches,
    RenewalRequests,
};
use alerting::AlertManager;
use api::{
    ActionHandlers, ApiService, CertificateRenewer, DashboardService, EventJournal, ExplainHandler,
    NodeAdminState, NodeDrainer, NodeReporter, OverrideChange, OverrideWriter, PingService,
    PrometheusService, RestConfigSender, RestService, ShutdownState,
};
use cluster::{Cluster, NodeStatus};
use config::Diagnostic;
use config::static_config::StaticConfiguration;
use config_check::edit_validator::ActiveConfigValidator;
use control::{
    BuiltInServices, ControlPlaneState, ExportedProviderConfig, LastGoodStore,
    ManagedCertificateStatus, Readiness,
};
use editor::{ControlNodes, Editor};
use exchange::{AcmeHttpChallenges, InternalService};
use explain::{ExplainableConfig, RecentlyRemovedRouter};
use monitoring::MonitoredProcess;
use monitoring::metrics_collection::MetricsHub;
use node::{DurableState, ServerOverrides, TrafficStore};
use provider_api::Provider;
use proxy::DataPlane;
use registry::MiddlewareAndServiceFactory;
use request_log::RequestLog;
use settings::SettingsStore;
use site_status::{SiteMonitor, StatusProbes};
use telemetry::traffic::TrafficStats;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::api_nodes::ApiNodes;
use crate::editor_nodes::EditorNodes;
use crate::version;

/// State that lives as long as the process and survives reloads.
pub(crate) struct ProcessState {
    pub(crate) started_at: SystemTime,
    pub(crate) shutdown: ShutdownState,
    /// Set once all static entry points listen.
    pub(crate) entry_points_ready: Readiness,
    pub(crate) journal: EventJournal,
    pub(crate) alerts: Arc<AlertManager>,
    pub(crate) traffic: Arc<TrafficStats>,
    pub(crate) traffic_store: TrafficStore,
    /// Set while requests are recorded.
    pub(crate) request_log: Option<Arc<RequestLog>>,
    /// The control plane's state.
    pub(crate) control_state: watch::Sender<Arc<ControlPlaneState>>,
    /// The last known good configuration in the data directory.
    pub(crate) last_good_store: Arc<LastGoodStore>,
    /// Pending ACME HTTP-01 challenges.
    pub(crate) challenges: Arc<AcmeHttpChallenges>,
    /// On-demand TLS certificate lookup for handshakes.
    pub(crate) on_demand_certs: Arc<OnDemandCaches>,
    /// On-demand TLS certificate lookup on a data node.
    pub(crate) data_node_on_demand_certs: Option<Arc<DataNodeOnDemandCaches>>,
    /// The status of managed certificates.
    pub(crate) certificate_statuses: watch::Sender<Vec<ManagedCertificateStatus>>,
    /// Requests to retry or renew a certificate.
    renewals: RenewalRequests,
    /// The roots of `local` certificate resolvers.
    pub(crate) local_ca: LocalCa,
    /// The results of site checks.
    pub(crate) probes: Arc<StatusProbes>,
    /// The configuration received through the REST provider.
    pub(crate) rest_config: RestConfigSender,
    /// This node's cluster membership.
    pub(crate) cluster: Cluster,
    /// The entries of the Settings page.
    pub(crate) settings: SettingsStore,
    /// The static configuration file, which backups omit.
    pub(crate) config_file: Option<PathBuf>,
    /// Server overrides, revocations, bans and purges.
    pub(crate) durable_state: DurableState,
    /// On a data node, the configuration received from control nodes.
    pub(crate) received_config: Option<watch::Receiver<Arc<Vec<ExportedProviderConfig>>>>,
    /// Set on a control node.
    pub(crate) cluster_access_rules: Option<watch::Receiver<Arc<Vec<ExportedProviderConfig>>>>,
    /// What a starting control node can borrow from its peers.
    pub(crate) peer_catalogs: Option<watch::Receiver<Arc<control::PeerCatalogs>>>,
    /// Diagnostics about other nodes.
    pub(crate) cluster_diagnostics: watch::Sender<Arc<[Diagnostic]>>,
    /// Runs while the API is enabled.
    event_recorder: JoinSet<()>,
    /// Runs while this node's or another node's API may show the traffic.
    traffic_sampler: JoinSet<()>,
    /// The configuration editor, once it has been enabled.
    pub(crate) editor: Arc<OnceLock<Arc<Editor>>>,
    /// Set on a control node of a cluster.
    editor_nodes: Option<Arc<EditorNodes>>,
    /// Follows external file changes and other nodes' edits while the editor is enabled.
    editor_tasks: JoinSet<()>,
}

impl ProcessState {
    /// Creates the state at process start, and catches up with the cluster.
    pub(crate) async fn start(
        configuration: &StaticConfiguration,
        config_file: Option<PathBuf>,
        is_takeover: bool,
    ) -> anyhow::Result<Self> {
        let (started_at, shutdown) = (SystemTime::now(), ShutdownState::default());
        let cluster =
            node::start(configuration, version::VERSION, shutdown.drain_flag(), is_takeover)
                .await?;
        let is_control = configuration.cluster.is_some() && !cluster.is_data_node();
        let traffic = TrafficStats::start(started_at);
        let (journal, probes) = (EventJournal::default(), Arc::<StatusProbes>::default());
        let (control_state, state) = watch::channel(Arc::default());
        let (certificate_statuses, orders) = watch::channel(Vec::new());
        let source = api::NodeAlertSource::new(state, orders, Arc::clone(&probes), journal.clone());
        let local_ca = LocalCa::new(cluster.replicated_store().clone());
        crate::ca_command::serve(&cluster, local_ca.clone(), control_state.subscribe());
        Ok(Self {
            started_at,
            shutdown,
            entry_points_ready: Readiness::default(),
            journal,
            alerts: crate::alerts::create_manager(configuration, &cluster, source),
            traffic_store: TrafficStore::start(Arc::clone(&traffic), configuration).await,
            traffic,
            request_log: None,
            control_state,
            last_good_store: Arc::default(),
            challenges: Arc::default(),
            on_demand_certs: Arc::default(),
            data_node_on_demand_certs: None,
            certificate_statuses,
            renewals: RenewalRequests::default(),
            local_ca,
            probes,
            rest_config: RestConfigSender::default(),
            settings: SettingsStore::new(cluster.replicated_store().clone()),
            config_file,
            durable_state: DurableState::start(&cluster, configuration),
            editor_nodes: is_control.then(|| Arc::new(EditorNodes::new(cluster.clone()))),
            cluster,
            received_config: None,
            cluster_access_rules: None,
            peer_catalogs: None,
            cluster_diagnostics: watch::Sender::new([].into()),
            event_recorder: JoinSet::new(),
            traffic_sampler: JoinSet::new(),
            editor: Arc::default(),
            editor_tasks: JoinSet::new(),
        })
    }

    pub(crate) fn readiness(&self) -> Readiness {
        self.control_state.borrow().readiness.clone()
    }

    /// Starts the periodic site checks. The reference is weak, because the snapshot holds the API.
    pub(crate) fn start_site_monitor(&self, data_plane: &Arc<DataPlane>) {
        let monitor = SiteMonitor {
            probes: Arc::clone(&self.probes),
            state: self.control_state.subscribe(),
            orders: self.certificate_statuses.subscribe(),
            traffic: Arc::clone(&self.traffic),
        };
        data_plane.sample_visits(self.probes.visit_feed());
        let data_plane = Arc::downgrade(data_plane);
        monitor.start(Arc::new(move |check| {
            let data_plane = data_plane.upgrade();
            Box::pin(async move { data_plane?.check_site(check).await })
        }));
    }

    /// Starts or stops the editor according to the configuration.
    pub(crate) async fn reconcile_editor(&mut self, configuration: &StaticConfiguration) {
        if configuration.api.as_ref().is_none_or(|api| api.editor.is_none()) {
            return self.stop_editor_tasks();
        }
        let editor = self.editor.get_or_init(|| create_editor(configuration, self));
        editor.configure(Some(configuration));
        if self.editor_tasks.is_empty() {
            editor.recover(configuration).await;
            self.editor_tasks.spawn(tasks::boxed(Arc::clone(editor).watch_changes()));
        }
        let (editor, configuration) = (Arc::clone(editor), configuration.clone());
        let _ = tasks::spawn_blocking(move || editor.publish_setup_link(&configuration)).await;
    }

    /// Stops following external file changes and other nodes' edits.
    pub(crate) fn stop_editor_tasks(&mut self) {
        self.editor_tasks = JoinSet::new();
        self.editor.get().inspect(|editor| editor.configure(None));
    }

    /// Returns the dependencies of request observers and metrics.
    pub(crate) fn monitoring_handles(&self) -> MonitoredProcess {
        MonitoredProcess {
            version: version::VERSION,
            started_at: self.started_at,
            state: self.control_state.subscribe(),
            cluster: self.cluster.clone(),
            alerts: Arc::clone(&self.alerts),
            on_demand_certs: Arc::clone(&self.on_demand_certs),
            certificate_statuses: self.certificate_statuses.subscribe(),
            traffic: Arc::clone(&self.traffic),
            request_log: self.request_log.clone(),
        }
    }

    /// Returns the dependencies of the ACME provider.
    pub(crate) fn acme_handles(&self) -> acme::AcmeProcessHandles {
        acme::AcmeProcessHandles {
            state: self.control_state.subscribe(),
            http_challenges: Arc::clone(&self.challenges),
            certificate_statuses: self.certificate_statuses.clone(),
            on_demand: Arc::clone(&self.on_demand_certs),
            renewals: self.renewals.clone(),
            cluster: self
                .cluster
                .has_peers()
                .then(|| cert_replication_handles(self.cluster.clone())),
        }
    }

    pub(crate) fn local_ca_provider(
        &self,
        configuration: &StaticConfiguration,
    ) -> Option<Arc<dyn Provider>> {
        let state = self.control_state.subscribe();
        let provider = LocalCaProvider::new(configuration, self.local_ca.clone(), state)?;
        Some(Arc::new(provider))
    }

    /// Starts or stops recording, depending on whether an API may show it.
    pub(crate) fn reconcile_recording(&mut self, configuration: &StaticConfiguration) {
        let (api, is_visible) = (configuration.api.as_ref(), configuration.records_traffic());
        if !api.map_or(is_visible, |api| api.requests.enabled) {
            self.request_log = None;
        } else if self.request_log.is_none() {
            let report = |error: std::io::Error| tracing::error!(%error, "failed to start recording requests");
            self.request_log = RequestLog::start().map_err(report).ok();
        }
        let (state, traffic) = (self.control_state.subscribe(), Arc::clone(&self.traffic));
        if api.is_none() {
            self.event_recorder = JoinSet::new();
        } else if self.event_recorder.is_empty() {
            self.event_recorder
                .spawn(tasks::boxed(api::run_event_recorder(state.clone(), self.journal.clone())));
        }
        if !is_visible {
            self.traffic_sampler = JoinSet::new();
        } else if self.traffic_sampler.is_empty() {
            self.traffic_sampler
                .spawn(tasks::boxed(api::run_traffic_sampler(Arc::clone(&traffic), state.clone())));
        }
        let (orders, probes) = (self.certificate_statuses.subscribe(), Arc::clone(&self.probes));
        let reporter = NodeReporter::new(state, orders, traffic, self.request_log.as_ref(), probes);
        let machines = self.durable_state.machines.clone();
        ApiNodes(self.cluster.clone()).serve(reporter, Arc::clone(&self.alerts), machines);
        self.alerts.configure(configuration);
    }
}

/// Builds the enabled internal services. Must be called on the control plane's runtime.
pub(crate) fn build_internal_services(
    configuration: &StaticConfiguration,
    process: &ProcessState,
    metrics: Option<&Arc<MetricsHub>>,
    data_plane: &Arc<DataPlane>,
) -> BuiltInServices {
    let mut services: HashMap<String, Arc<dyn InternalService>> = HashMap::new();
    if let Some(api) = &configuration.api {
        let version = version::info(process.started_at);
        let (journal, traffic) = (process.journal.clone(), Arc::clone(&process.traffic));
        let service = ApiService::new(
            version,
            process.control_state.subscribe(),
            journal,
            traffic,
            Handle::current(),
        )
        .with_request_log(process.request_log.as_ref())
        .with_certificate_orders(
            process.certificate_statuses.subscribe(),
            process.on_demand_certs.clone(),
        )
        .with_cluster(Arc::new(ApiNodes(process.cluster.clone())))
        .with_probes(Arc::clone(&process.probes))
        .with_alerts(Arc::clone(&process.alerts))
        .with_local_ca(process.local_ca.clone())
        .with_actions(action_handlers(process))
        .with_explainer(explain_handler(data_plane, process));
        let cluster = process.cluster.clone();
        let nodes = move || serde_json::to_vec(&cluster.nodes()).unwrap_or_default();
        let service = service.with_nodes(Arc::new(nodes));
        let service = match process.editor.get() {
            Some(editor) => service.with_editor(Arc::clone(editor)),
            None => service,
        };
        services.insert("api@internal".to_owned(), Arc::new(service));
        if api.dashboard {
            let dashboard = DashboardService::new(&Handle::current()).with_api_config(api);
            services.insert("dashboard@internal".to_owned(), Arc::new(dashboard));
        }
    }
    if let Some(ping) = &configuration.ping {
        let ping = PingService::new(
            process.readiness(),
            process.shutdown.clone(),
            ping.terminating_status_code,
        )
        .with_entry_points(process.entry_points_ready.clone())
        .with_stalled_listeners(data_plane.stalled_listeners());
        services.insert("ping@internal".to_owned(), Arc::new(ping));
    }
    if configuration.providers.rest.is_some() {
        let rest = RestService::new(process.rest_config.clone(), Handle::current());
        services.insert("rest@internal".to_owned(), Arc::new(rest));
    }
    if let Some(page) = metrics.and_then(MetricsHub::prometheus_collector) {
        let prometheus = configuration.metrics.as_ref().and_then(|it| it.prometheus.as_ref());
        let has_native_histograms = prometheus.is_some_and(|it| it.native_histograms);
        let prometheus = PrometheusService::new(page, has_native_histograms);
        services.insert("prometheus@internal".to_owned(), Arc::new(prometheus));
    }
    BuiltInServices::new(services, Arc::new(MiddlewareAndServiceFactory))
}

fn action_handlers(process: &ProcessState) -> ActionHandlers {
    let (requests, cluster) = (process.renewals.clone(), process.cluster.clone());
    let renewals: CertificateRenewer = Arc::new(move |resolver, names| {
        let requests = requests.clone();
        Box::pin(async move { requests.renew(resolver, names).await })
    });
    let drains: NodeDrainer = Arc::new(move |name, state| {
        let cluster = cluster.clone();
        Box::pin(async move {
            let result = cluster.set_drained(&name, state == NodeAdminState::Drain).await;
            result.map_err(|error| (error.status(), error.to_string()))
        })
    });
    let overrides = Some(override_writer(process.durable_state.overrides.clone()));
    ActionHandlers {
        override_writer: overrides,
        certificate_renewer: Some(renewals),
        node_drainer: Some(drains),
        machine_drainer: Some(crate::machine_handler::create(&process.durable_state.machines)),
    }
}

fn override_writer(overrides: ServerOverrides) -> OverrideWriter {
    Arc::new(move |OverrideChange { service, server, state, weight }| {
        let overrides = overrides.clone();
        Box::pin(async move { overrides.update(&service, &server, state, weight).await })
    })
}

/// Returns the handler that explains requests against the active configuration. It holds a weak
/// reference, because the data plane's snapshot contains the API.
fn explain_handler(data_plane: &Arc<DataPlane>, process: &ProcessState) -> ExplainHandler {
    let data_plane = Arc::downgrade(data_plane);
    let (state, orders) =
        (process.control_state.subscribe(), process.certificate_statuses.subscribe());
    let journal = process.journal.clone();
    Arc::new(move |question: &[u8]| {
        let data_plane = data_plane.upgrade().ok_or("the process is shutting down")?;
        let (entry_points, snapshot) = (data_plane.entry_points(), data_plane.snapshot());
        let mut site =
            ExplainableConfig::from_running(entry_points, snapshot, &Arc::clone(&state.borrow()));
        site.acme_orders = orders.borrow().clone();
        site.removed_routers = journal.map_removed_routers(|name, info, removed_at| {
            RecentlyRemovedRouter { name: name.to_owned(), info: info.clone(), removed_at }
        });
        explain::explain_json(&site, question)
    })
}

fn cert_replication_handles(cluster: Cluster) -> CertReplicationHandles {
    let [nodes, among_alive, asking, answering] = [(); 4].map(|()| cluster.clone());
    let alive = move || {
        let nodes = nodes.nodes().into_iter();
        nodes.filter(|node| node.status != NodeStatus::Down).map(|node| node.name).collect()
    };
    CertReplicationHandles {
        store: cluster.object_store(),
        node: cluster.node_name(),
        rank: Arc::new(move |matter: &str| cluster.task_rank(matter)),
        live_rank: Arc::new(move |matter: &str| among_alive.live_task_rank(matter)),
        query_peers: Arc::new(move |question: String| {
            let cluster = asking.clone();
            Box::pin(async move { cluster.query_peers(&question).await })
        }),
        set_rpc_handler: Arc::new(move |answers| answering.set_rpc_handler(answers)),
        live_nodes: Arc::new(alive),
    }
}

/// Creates the configuration editor of this process.
fn create_editor(configuration: &StaticConfiguration, process: &ProcessState) -> Arc<Editor> {
    let (state, nodes) = (&process.control_state, process.editor_nodes.clone());
    let services = crate::dashboard_settings::services(process);
    let state_directory = std::env::var("STATE_DIRECTORY").ok();
    let data_dir = configuration.effective_data_dir(state_directory.as_deref());
    let judge = Arc::new(ActiveConfigValidator { state: state.subscribe() });
    let shared = nodes.clone().map(|nodes| nodes as Arc<dyn ControlNodes>);
    let editor = Arc::new(Editor::new(
        state.subscribe(),
        judge,
        data_dir,
        shared,
        services,
        Handle::current(),
    ));
    nodes.inspect(|nodes| nodes.serve(&editor));
    crate::history_command::serve(&process.cluster, Arc::clone(&editor));
    crate::reset_password_command::serve(&process.cluster, Arc::clone(&editor));
    editor
}
