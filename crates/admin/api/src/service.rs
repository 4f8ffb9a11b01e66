//! `api@internal`: dispatches API requests.

mod action_scope;
mod caller;
mod client_privacy;
mod cluster_reads;
mod local_ca;
mod node_reporter;
mod notifications;
mod object_reads;
mod permissions;
mod read_access;
mod responses;
mod server_reads;
mod site_report;
mod status_reads;
mod status_report;
mod writes;

use std::sync::{Arc, Mutex, PoisonError, Weak};

use api_http::request_body::read;
use api_http::response::ApiResponse;
use api_http::response_offload::ResponseOffloader;
use config::static_config::StaticConfiguration;
use control::{ControlPlaneState, ManagedCertificateStatus, OnDemandCertificateManager};
use editor::Editor;
use exchange::{Exchange, InternalService, LocalFuture, Response};
use http::{Method, StatusCode};
use routing::compile::RuntimeStatus;
use serde::Serialize;
use site_status::StatusProbes;
use telemetry::traffic::TrafficStats;
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::cluster_reads::{ClusterAccess, covers_cluster};
pub use self::node_reporter::NodeReporter;
pub(crate) use self::node_reporter::own_findings;
use self::responses::{explain_response, not_found_response, object_response, page_response};
pub use self::writes::ActionHandlers;
use crate::certificate_orders::{CertificateOrders, OrderView};
use crate::cluster_view::NodeReplies;
use crate::dashboard::DashboardService;
use crate::list_query::ListQuery;
use crate::routes::{ApiRoute, ConfigSection};
use crate::used_by_index::UsedByIndex;
use crate::version::{VersionInfo, VersionView};
use crate::views::entry_points::EntryPointView;
use crate::views::overview::OverviewView;
use crate::views::{self, RawData, certificates, diagnostics, entry_points, search};
use crate::{EventJournal, debug, endpoints, events, machine_drain, support_dump};

/// Handler for `/api/explain`. Takes a JSON query and returns a JSON explanation or an error
/// message.
pub type ExplainHandler = Arc<dyn Fn(&[u8]) -> Result<Vec<u8>, String> + Send + Sync>;

/// Source location of an object: file, line and column, or container and label.
#[derive(Serialize)]
struct SourceView {
    place: String,
}

/// Returns the cluster's nodes as JSON.
pub type NodeLister = Arc<dyn Fn() -> Vec<u8> + Send + Sync>;

/// Serves API requests.
pub struct ApiService {
    state_handlers: Arc<StateHandlers>,
    explainer: Option<ExplainHandler>,
    node_lister: Option<NodeLister>,
    cluster: Option<ClusterAccess>,
    editor: Option<Arc<Editor>>,
    local_ca: Option<acme::LocalCa>,
    actions: ActionHandlers,
    runtime: Handle,
    journal: EventJournal,
    dashboard: DashboardService,
    offloader: ResponseOffloader,
    /// Weak, so that turning recording off frees the log at once.
    request_log: Weak<request_log::RequestLog>,
}

impl ApiService {
    /// Creates the service. It builds responses from `state` on the threads of `runtime`.
    /// The tasks in `background_tasks.rs` update `journal` and `traffic`.
    pub fn new(
        version: VersionInfo,
        state: watch::Receiver<Arc<ControlPlaneState>>,
        journal: EventJournal,
        traffic: Arc<TrafficStats>,
        runtime: Handle,
    ) -> Self {
        let (dashboard, used_by_cache) = (DashboardService::new(&runtime), Mutex::default());
        let orders = CertificateOrders { statuses: watch::channel(Vec::new()).1, on_demand: None };
        let pages = StateHandlers {
            version,
            state,
            orders,
            journal: journal.clone(),
            traffic,
            used_by_cache,
            alerts: None,
            probes: Arc::default(),
        };
        Self {
            state_handlers: Arc::new(pages),
            explainer: None,
            node_lister: None,
            cluster: None,
            editor: None,
            local_ca: None,
            actions: ActionHandlers::default(),
            runtime: runtime.clone(),
            journal,
            dashboard,
            offloader: ResponseOffloader::new(runtime),
            request_log: Weak::new(),
        }
    }

    /// Enables the ACME certificate order endpoints.
    #[must_use]
    pub fn with_certificate_orders(
        mut self,
        statuses: watch::Receiver<Vec<ManagedCertificateStatus>>,
        desk: Arc<dyn OnDemandCertificateManager>,
    ) -> Self {
        if let Some(pages) = Arc::get_mut(&mut self.state_handlers) {
            pages.orders = CertificateOrders { statuses, on_demand: Some(desk) };
        }
        self
    }

    /// Lists the nodes of a cluster at `/api/nodes`, as JSON.
    #[must_use]
    pub fn with_nodes(mut self, nodes: NodeLister) -> Self {
        self.node_lister = Some(nodes);
        self
    }

    /// Enables `/api/edit/` while the configuration has `api.editor`.
    #[must_use]
    pub fn with_editor(mut self, editor: Arc<Editor>) -> Self {
        self.editor = Some(editor);
        self
    }

    /// Enables server overrides, certificate renewals and node drains.
    #[must_use]
    pub fn with_actions(mut self, handlers: ActionHandlers) -> Self {
        self.actions = handlers;
        self
    }

    /// Enables `/api/requests`, if requests are recorded.
    #[must_use]
    pub fn with_request_log(mut self, log: Option<&Arc<request_log::RequestLog>>) -> Self {
        self.request_log = log.map(Arc::downgrade).unwrap_or_default();
        self
    }

    /// Enables `/api/explain`.
    #[must_use]
    pub fn with_explainer(mut self, explainer: ExplainHandler) -> Self {
        self.explainer = Some(explainer);
        self
    }

    async fn respond(&self, exchange: &mut Exchange) -> Response {
        let configuration = Arc::clone(&self.state_handlers.state.borrow().static_configuration);
        let request = &mut exchange.request;
        let path = request.path().to_owned();
        let unlisted = endpoints::reject_unlisted(&configuration, &request.method, &path);
        if let Some((editor, path)) =
            self.editor.as_ref().zip(editor_subpath(&configuration, &path))
        {
            return match unlisted {
                Some(rejection) => rejection.into(),
                None => editor.respond(exchange, path).await,
            };
        }
        let Some(route) = resolve_route(&configuration, &path) else {
            let api = configuration.api.as_ref().filter(|api| api.dashboard);
            let response = api.and_then(|api| self.dashboard.serve_under_api(api, request));
            return response.unwrap_or_else(|| ApiResponse::not_found().into());
        };
        let access = self.check_read_access(exchange, &route, &configuration).await;
        if let Some(denied) = access.err().or(unlisted) {
            return denied.into();
        }
        let request = &mut exchange.request;
        let pages = Arc::clone(&self.state_handlers);
        if route.includes_verdicts() && request.method == Method::GET {
            pages.probes.spawn_recheck(&pages.state().runtime, &self.runtime);
        }
        match route {
            _ if route.is_action(&request.method) => {
                self.handle_action(exchange).await.unwrap_or_else(|denied| denied).into()
            }
            ApiRoute::Explain => {
                let Some(explainer) = self.explainer.clone() else {
                    return ApiResponse::not_found().into();
                };
                let answer = match read(request, BODY_BYTES_MAX).await {
                    Ok(question) => {
                        self.offloader.run(move || explain_response(explainer(&question))).await
                    }
                    Err(refused) => refused,
                };
                answer.into()
            }
            _ if covers_cluster(&route, request.query()) => {
                self.read_cluster(exchange, &route).await.unwrap_or_else(|error| error).into()
            }
            ApiRoute::Permissions => self.get_permissions(exchange).await.into(),
            ApiRoute::LocalRoots => self.list_local_roots().await.into(),
            ApiRoute::LocalRoot(name) => self.export_local_root(name.into_owned()).await.into(),
            ApiRoute::Machines(name) => {
                let drainer = self.actions.machine_drainer.as_ref();
                machine_drain::respond(drainer, &self.runtime, name.map(String::from), None)
                    .await
                    .into()
            }
            ApiRoute::Nodes => {
                let nodes =
                    self.node_lister.as_ref().map_or_else(|| b"[]".to_vec(), |nodes| nodes());
                ApiResponse::from_body(nodes, "application/json").into()
            }
            ApiRoute::Objects(ConfigSection::Middlewares) => {
                self.get_middlewares(exchange, None).await.into()
            }
            ApiRoute::Object(ConfigSection::Middlewares, name) => {
                self.get_middlewares(exchange, Some(name.into())).await.into()
            }
            ApiRoute::Events => {
                let lifetime =
                    configuration.api_requires_login().then_some(read_access::STREAM_LIFETIME);
                events::sse_response(&self.journal, &request.headers, lifetime)
            }
            // These are cheap enough to run on the worker.
            ApiRoute::Version | ApiRoute::EntryPoint(_) => pages.handle_get(&path, None).into(),
            _ => {
                let query = request.query().map(str::to_owned);
                self.offloader.run(move || pages.handle_get(&path, query.as_deref())).await.into()
            }
        }
    }
}

impl InternalService for ApiService {
    fn respond<'a>(&'a self, exchange: &'a mut Exchange) -> LocalFuture<'a, Response> {
        Box::pin(async move { self.forbid_caching(ApiService::respond(self, exchange).await) })
    }
}

/// Returns the path relative to `/api/edit/`, if the editor is enabled.
fn editor_subpath<'a>(configuration: &StaticConfiguration, path: &'a str) -> Option<&'a str> {
    let api = configuration.api.as_ref().filter(|api| api.editor.is_some())?;
    path.strip_prefix(api.base_path.trim_end_matches('/'))?.strip_prefix("/api/edit/")
}

/// Resolves a path under the API's base path to an endpoint.
fn resolve_route<'a>(configuration: &StaticConfiguration, path: &'a str) -> Option<ApiRoute<'a>> {
    let api = configuration.api.as_ref();
    let base_path = api.map_or("", |api| api.base_path.as_str());
    let route = ApiRoute::from_path(path.strip_prefix(base_path.trim_end_matches('/'))?)?;
    let is_debug = matches!(route, ApiRoute::DebugVariables | ApiRoute::Profile(_));
    (!is_debug || api.is_some_and(|api| api.debug)).then_some(route)
}

/// Handlers that depend only on the current state.
struct StateHandlers {
    version: VersionInfo,
    state: watch::Receiver<Arc<ControlPlaneState>>,
    orders: CertificateOrders,
    journal: EventJournal,
    traffic: Arc<TrafficStats>,
    alerts: Option<Arc<alerting::AlertManager>>,
    /// Cached index of the most recently served runtime.
    used_by_cache: Mutex<(Weak<RuntimeStatus>, Arc<UsedByIndex>)>,
    probes: Arc<StatusProbes>,
}

impl StateHandlers {
    fn state(&self) -> Arc<ControlPlaneState> {
        Arc::clone(&self.state.borrow())
    }

    fn handle_get(&self, path: &str, query: Option<&str>) -> ApiResponse {
        self.handle_merged_get(path, query, &NodeReplies::default())
    }

    fn handle_merged_get(
        &self,
        path: &str,
        query: Option<&str>,
        replies: &NodeReplies,
    ) -> ApiResponse {
        let state = self.state();
        let ControlPlaneState { static_configuration: configuration, runtime, diagnostics, .. } =
            &*state;
        // The state may have changed since the path was first resolved.
        let Some(route) = resolve_route(configuration, path) else {
            return ApiResponse::not_found();
        };
        let list_query = ListQuery::new(query);
        let alerts = self.alerts.as_deref();
        match route {
            ApiRoute::Version => {
                ApiResponse::json_without_newline(&VersionView::new(&self.version, configuration))
            }
            ApiRoute::OpenApi => ApiResponse::from_body(endpoints::OPENAPI, "application/json"),
            ApiRoute::Overview => ApiResponse::json(&OverviewView::new(&state, alerts)),
            ApiRoute::RawData => {
                let index = self.used_by_index(runtime);
                ApiResponse::json(&RawData { runtime, index: &index })
            }
            ApiRoute::SupportDump => {
                let index = self.used_by_index(runtime);
                let raw_data = RawData { runtime, index: &index };
                support_dump::respond(&self.version, configuration, &raw_data)
            }
            // Traefik: has no such endpoint and only logs errors.
            ApiRoute::Diagnostics => {
                page_response(diagnostics::list(diagnostics, &list_query, replies), |view| view)
            }
            ApiRoute::Explanation(code) => diagnostics::explain(code).map_or_else(
                || not_found_response("code", code),
                |explanation| ApiResponse::json(&explanation),
            ),
            ApiRoute::AddressLists => ApiResponse::json(&state.address_lists.statuses()),
            ApiRoute::Journal => page_response(self.journal.list(&list_query), |view| view),
            ApiRoute::Notifications => self.get_notifications(),
            ApiRoute::SiteOutages(name) => self.get_outages(&name),
            ApiRoute::Search => {
                ApiResponse::json(&search::find(&list_query, runtime, configuration, diagnostics))
            }
            ApiRoute::AllServers
            | ApiRoute::Servers(_)
            | ApiRoute::Server(..)
            | ApiRoute::AllLayer4Servers(_)
            | ApiRoute::Layer4Servers(..) => {
                server_reads::respond(&route, &state, &list_query, replies)
            }
            // Traefik does not support searching or sorting this list.
            ApiRoute::EntryPoints => {
                page_response(list_query.paginate(entry_points::list(configuration)), |view| view)
            }
            ApiRoute::EntryPoint(name) => {
                let found = configuration.entry_points.get_key_value(&*name);
                object_response("entry point", &name, found, EntryPointView::new)
            }
            ApiRoute::Objects(section) => self.list_objects(section, runtime, list_query, replies),
            ApiRoute::Status(route) => self.get_status(&route, &list_query, replies),
            ApiRoute::Object(section, name) => self.get_object(section, runtime, &name),
            ApiRoute::Source(section, name) => {
                match state.locator.locate(section.kind(), &name, "") {
                    Some(place) => ApiResponse::json(&SourceView { place: place.to_string() }),
                    None => not_found_response("source", &name),
                }
            }
            ApiRoute::Certificates => {
                page_response(certificates::list(runtime, &list_query), |it| self.orders.view(it))
            }
            ApiRoute::CertificateOrders => {
                page_response(list_query.paginate(self.orders.list(&list_query)), OrderView::new)
            }
            ApiRoute::CertificateDemands => ApiResponse::json(&self.orders.on_demand_summary()),
            ApiRoute::Certificate(name) => self.get_certificate(runtime, &name),
            ApiRoute::Traffic | ApiRoute::TrafficOf(..) | ApiRoute::TrafficRates(_) => {
                self.get_traffic(&route, &state, &list_query, replies)
            }
            ApiRoute::TrafficHistory => {
                let index = || self.probes.site_index(&state);
                views::traffic_history::respond(self.traffic.archive(), index, query, replies)
            }
            ApiRoute::LocalRoots | ApiRoute::LocalRoot(_) => ApiResponse::not_found(),
            ApiRoute::Requests | ApiRoute::Machines(_) | ApiRoute::OverallStatus => {
                ApiResponse::not_found()
            }
            ApiRoute::DebugVariables => debug::expvar_response(),
            ApiRoute::Profile(name) => debug::pprof_response(name),
            ApiRoute::Purge(_)
            | ApiRoute::CertificateRenewal
            | ApiRoute::SiteCheck(_)
            | ApiRoute::SiteCheckSettings(_)
            | ApiRoute::SiteMute(_)
            | ApiRoute::SiteDismissal(_)
            | ApiRoute::NotificationTest(_)
            | ApiRoute::Node(_) => ApiResponse::empty(StatusCode::METHOD_NOT_ALLOWED),
            ApiRoute::Explain | ApiRoute::Events | ApiRoute::Nodes | ApiRoute::Permissions => {
                ApiResponse::not_found()
            }
        }
    }

    fn get_certificate(&self, runtime: &RuntimeStatus, fingerprint: &str) -> ApiResponse {
        match certificates::by_fingerprint(runtime).get(fingerprint) {
            Some(served) => ApiResponse::json(&self.orders.view(*served)),
            None => not_found_response("certificate", fingerprint),
        }
    }

    /// Returns the index of a runtime, building it on first use.
    fn used_by_index(&self, runtime: &Arc<RuntimeStatus>) -> Arc<UsedByIndex> {
        let mut known = self.used_by_cache.lock().unwrap_or_else(PoisonError::into_inner);
        let (of, index) = &*known;
        if of.ptr_eq(&Arc::downgrade(runtime)) {
            return Arc::clone(index);
        }
        let index = Arc::new(UsedByIndex::new(runtime));
        *known = (Arc::downgrade(runtime), Arc::clone(&index));
        index
    }
}

/// Body size limit, well above what any of these calls needs.
const BODY_BYTES_MAX: u64 = 64 << 10;

#[cfg(test)]
mod tests;
