//! The reads that cover the whole cluster: selects the nodes, and collects their replies.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_http::response::ApiResponse;
use exchange::Exchange;
use http::StatusCode;
use site_status::ObjectKind;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ApiService;
use super::node_reporter::ForwardedRead;
use crate::cluster_view::{ClusterNodes, NodeReplies};
use crate::list_query::{ListQuery, parse_strict_parameters};
use crate::requests::{self, Reader};
use crate::routes::{ApiRoute, ConfigSection, StatusRoute};
use crate::views::nodes::{self, NodeSummary};

pub(super) struct ClusterAccess {
    nodes: Arc<dyn ClusterNodes>,
    /// One permit per byte that the reads in flight may receive. Further reads wait.
    memory: Arc<Semaphore>,
}

/// Returns `true` if a `GET` includes the data of other nodes.
pub(super) fn covers_cluster(route: &ApiRoute<'_>, query: Option<&str>) -> bool {
    match route {
        ApiRoute::Nodes => query.is_some_and(|it| it.split('&').any(|it| it == "details=true")),
        // The order and the filter must agree with the traffic and status beside the list.
        ApiRoute::Objects(ConfigSection::Routers | ConfigSection::Services) => {
            let query = ListQuery::new(query);
            query.sorts_by_traffic() || !query.health_filter.is_empty()
        }
        ApiRoute::Status(route) => *route != StatusRoute::Objects(ObjectKind::Middlewares),
        ApiRoute::Requests
        | ApiRoute::Diagnostics
        | ApiRoute::Traffic
        | ApiRoute::TrafficHistory
        | ApiRoute::TrafficRates(_)
        | ApiRoute::OverallStatus
        | ApiRoute::TrafficOf(..) => true,
        _ => route.lists_servers(),
    }
}

impl ApiService {
    /// Adds the requests, traffic, findings and statuses of other nodes to the responses.
    #[must_use]
    pub fn with_cluster(mut self, nodes: Arc<dyn ClusterNodes>) -> Self {
        let memory = Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX));
        self.cluster = Some(ClusterAccess { nodes, memory });
        self
    }

    /// Responds to a caller who may read this node's API.
    pub(super) async fn read_cluster(
        &self,
        exchange: &Exchange,
        route: &ApiRoute<'_>,
    ) -> Result<ApiResponse, ApiResponse> {
        let (pages, request) = (Arc::clone(&self.state_handlers), &exchange.request);
        let (path, configuration) =
            (request.path().to_owned(), Arc::clone(&pages.state().static_configuration));
        let api = configuration.api.as_ref();
        let (node, query) = split_node_parameter(request.query().unwrap_or_default())
            .map_err(|message| ApiResponse::error(StatusCode::BAD_REQUEST, &message))?;
        if *route == ApiRoute::OverallStatus {
            return self.read_overall_status(node).await;
        }
        let (mut reader, mut search) = (Reader::default(), None);
        if *route == ApiRoute::Requests {
            reader = Reader::new(self.authenticate(exchange).await.ok(), request, api);
            let (log, state) = (self.request_log.upgrade(), pages.state());
            search = Some(requests::RequestSearch::new(log, &state.runtime, &query, &reader)?);
        }
        let base_path = api.map_or("", |api| api.base_path.trim_end_matches('/'));
        let relative = path.strip_prefix(base_path).unwrap_or(&path).to_owned();
        let read = ForwardedRead { path: relative, query: query.clone(), reader, names: None };
        let (replies, permit) = self.collect_replies(read, node).await?;
        let lister = self.node_lister.clone().filter(|_| *route == ApiRoute::Nodes);
        let local_name = self.cluster.as_ref().map(|it| it.nodes.local_name()).unwrap_or_default();
        let respond = move || {
            let _permit = permit;
            replies.annotate(match (search, lister) {
                (Some(search), _) => search.respond(&replies),
                (_, Some(list)) => {
                    let summary = NodeSummary::new(&pages.state().diagnostics, &pages.traffic);
                    nodes::respond(&list(), (&local_name, summary), &replies)
                }
                _ => pages.handle_merged_get(&path, Some(&query), &replies),
            })
        };
        Ok(self.offloader.run(respond).await)
    }

    pub(super) async fn collect_replies(
        &self,
        mut read: ForwardedRead,
        node: Option<String>,
    ) -> Result<(NodeReplies, Option<OwnedSemaphorePermit>), ApiResponse> {
        let Some(ClusterAccess { nodes, memory }) = &self.cluster else {
            return Ok(Default::default());
        };
        let (local_name, others) = (nodes.local_name(), nodes.other_names());
        let count = match &node {
            None => others.len(),
            Some(name) if name == LOCAL_NODE || *name == local_name => 0,
            Some(name) if others.contains(name) => 1,
            Some(name) => {
                let message = format!("node: this node cannot query a node named {name:?}");
                return Err(ApiResponse::error(StatusCode::BAD_REQUEST, &message));
            }
        };
        let condition = nodes.condition();
        if others.is_empty() {
            return Ok(Default::default());
        } else if count == 0 {
            let replies = NodeReplies::new(local_name, false, BTreeMap::new());
            return Ok((replies.with_condition(condition), None));
        } else if read.path.len() + read.query.len() > TARGET_BYTES_MAX {
            let message = "the URL is too long to query other nodes: add node=_local";
            return Err(ApiResponse::error(StatusCode::URI_TOO_LONG, message));
        }
        let pages = Arc::clone(&self.state_handlers);
        let encode = move || {
            if let Some(ApiRoute::Status(route)) = ApiRoute::from_path(&read.path)
                && read.names.is_none()
            {
                let names = pages.names_on_page(&route, &ListQuery::new(Some(&read.query)));
                read.names = names.filter(|it| it.len() <= NAMES_MAX);
            }
            serde_json::to_string(&read).ok()
        };
        let unavailable = || ApiResponse::empty(StatusCode::SERVICE_UNAVAILABLE);
        let query = self.offloader.compute(encode).await.flatten().ok_or_else(unavailable)?;
        let bytes_max = (READ_BYTES_MAX / count).min(REPLY_BYTES_MAX);
        let permit = Arc::clone(memory).acquire_many_owned((bytes_max * count) as u32).await.ok();
        let nodes = Arc::clone(nodes);
        // The task keeps the permit if the client disconnects.
        let task = self.runtime.spawn(tasks::boxed(async move {
            let excludes_local = node.is_some();
            let replies = nodes.query(query, node, bytes_max).await;
            (
                NodeReplies::new(local_name, excludes_local, replies).with_condition(condition),
                permit,
            )
        }));
        task.await.map_err(|_| unavailable())
    }

    /// Returns the name that `node` selects, with [`LOCAL_NODE`] resolved.
    pub(super) fn node_name(&self, node: &str) -> String {
        match &self.cluster {
            Some(cluster) if node == LOCAL_NODE => cluster.nodes.local_name(),
            _ => node.to_owned(),
        }
    }
}

/// Returns the value of `node`, and the rest of a query string.
fn split_node_parameter(query: &str) -> Result<(Option<String>, String), String> {
    let (node, rest): (Vec<_>, Vec<_>) = query.split('&').partition(|it| it.starts_with("node="));
    Ok((parse_strict_parameters(&node.join("&"))?.remove("node"), rest.join("&")))
}

/// Selects the node that got the request.
const LOCAL_NODE: &str = "_local";
const REPLY_BYTES_MAX: usize = 1 << 20;
/// All replies to one read.
const READ_BYTES_MAX: usize = 32 << 20;
const IN_FLIGHT_BYTES_MAX: usize = 128 << 20;
const TARGET_BYTES_MAX: usize = 32 << 10;
/// For a longer page, nodes report all that they know.
const NAMES_MAX: usize = 200;
