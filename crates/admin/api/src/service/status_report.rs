//! The report of `ferrovia status`, which works without the `api` section, and `/api/status`.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_http::response::ApiResponse;
use http::StatusCode;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use util::CompactSort;

use super::node_reporter::ForwardedRead;
use super::{ApiService, StateHandlers};
use crate::cluster_view::{MissingNode, NodeReplies};
use crate::overall_state::OverallState;
use crate::requests::Reader;
use crate::views::sites::RouterSummary;

/// `/api/status`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OverallStatusView {
    state: OverallState,
    /// If there are any, the state is at least `warning`.
    missing_nodes: Vec<MissingNode>,
}

/// The parts of a report, each of which covers all nodes.
#[derive(Default)]
pub(super) struct StatusReport {
    pub(super) fields: BTreeMap<String, Box<RawValue>>,
    pub(super) missing_nodes: Vec<MissingNode>,
}

impl ApiService {
    /// Returns the cluster's sites, alerts, errors and nodes as JSON, without any access check.
    /// Returns `None` at shutdown.
    pub async fn status_report(&self) -> Option<Vec<u8>> {
        let (report, routers) =
            tokio::join!(self.read_problems(SITES_MAX, None), self.read_routers_without_hostname());
        let mut report = report.ok()?;
        report.extend(routers.ok()?);
        serde_json::to_vec(&report.into_fields()).ok()
    }

    pub(super) async fn read_overall_status(
        &self,
        node: Option<String>,
    ) -> Result<ApiResponse, ApiResponse> {
        let report = self.read_problems(1, node).await?;
        let missing_nodes = report.missing_nodes.clone();
        let state = OverallState::of_report(&json!(report.into_fields()));
        Ok(ApiResponse::json(&OverallStatusView { state, missing_nodes }))
    }

    /// Reads the worst sites, alerts and errors, and the nodes. `node` selects one of those.
    async fn read_problems(
        &self,
        count_max: usize,
        node: Option<String>,
    ) -> Result<StatusReport, ApiResponse> {
        let state = self.state_handlers.state();
        self.state_handlers.probes.spawn_recheck(&state.runtime, &self.runtime);
        let problems_max = count_max.min(PROBLEMS_MAX);
        let read = |noun, path, query| self.read_list(noun, path, query, node.clone());
        let (sites, alerts, errors) = tokio::join!(
            read("site", "/api/sites", format!("sortBy=status&per_page={count_max}")),
            read("alert", "/api/alerts", format!("per_page={problems_max}")),
            read("error", "/api/diagnostics", format!("status=error&per_page={problems_max}")),
        );
        let mut report = sites?;
        report.extend(alerts?);
        report.extend(errors?);
        let list = self.node_lister.as_ref().map(|list| list()).unwrap_or_default();
        let mut nodes: Vec<Value> = serde_json::from_slice(&list).unwrap_or_default();
        if let Some(name) = node.map(|it| self.node_name(&it)) {
            nodes.retain(|it| it["name"] == name);
        }
        report.insert("nodes", &nodes);
        Ok(report)
    }

    async fn read_list(
        &self,
        noun: &'static str,
        path: &'static str,
        query: String,
        node: Option<String>,
    ) -> Result<StatusReport, ApiResponse> {
        let query = format!("{query}&total=true");
        let read = ForwardedRead::new(path, &query);
        self.read_part(read, node, move |pages, replies, report| {
            let state = pages.state();
            let api = state.static_configuration.api.as_ref();
            let path = format!("{}{path}", api.map_or("", |it| it.base_path.trim_end_matches('/')));
            let response = pages.handle_merged_get(&path, Some(&query), replies);
            let total = response.headers.get(http::HeaderName::from_static("x-total-count"))?;
            report.insert(&format!("{noun}Count"), &total.to_str().ok()?.parse::<usize>().ok()?);
            report.fields.insert(format!("{noun}s"), serde_json::from_slice(&response.body).ok()?);
            Some(())
        })
        .await
    }

    /// Such routers, as with a `HostRegexp` rule, belong to no site.
    async fn read_routers_without_hostname(&self) -> Result<StatusReport, ApiResponse> {
        let read = ForwardedRead::new("/api/status/routers", "sortBy=status");
        self.read_part(read, None, |pages, replies, report| {
            pages.with_evaluator(Arc::new(replies.observations()), |status| {
                let routers = status.index.routers.iter().filter(|it| it.alert_subject().is_some());
                let mut routers = Vec::from_iter(routers.map(|it| RouterSummary::new(status, it)));
                routers.compact_sort_by_key(|it| std::cmp::Reverse(it.status.state));
                report.insert("routerCount", &routers.len());
                routers.truncate(SITES_MAX);
                report.insert("routers", &routers);
            });
            Some(())
        })
        .await
    }

    /// Queries the nodes, and lets `build` turn their replies into a part of a report.
    pub(super) async fn read_part(
        &self,
        read: ForwardedRead,
        node: Option<String>,
        build: impl FnOnce(&StateHandlers, &NodeReplies, &mut StatusReport) -> Option<()>
        + Send
        + 'static,
    ) -> Result<StatusReport, ApiResponse> {
        let (replies, _permit) = self.collect_replies(read, node).await?;
        let pages = Arc::clone(&self.state_handlers);
        let compute = move || {
            let mut report = StatusReport::default();
            build(&pages, &replies, &mut report)?;
            Some(StatusReport { missing_nodes: replies.missing_nodes(), ..report })
        };
        let report = self.offloader.compute(compute).await.flatten();
        report.ok_or_else(|| ApiResponse::empty(StatusCode::SERVICE_UNAVAILABLE))
    }
}

impl ForwardedRead {
    /// Creates a read that needs no permission.
    pub(super) fn new(path: &str, query: &str) -> Self {
        Self {
            path: path.to_owned(),
            query: query.to_owned(),
            reader: Reader::default(),
            names: None,
        }
    }
}

impl StatusReport {
    pub(super) fn insert(&mut self, key: &str, value: &impl Serialize) {
        self.fields.extend(to_raw_value(value).map(|value| (key.to_owned(), value)));
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.fields.extend(other.fields);
        self.missing_nodes.extend(other.missing_nodes);
        self.missing_nodes.compact_sort_by(|one, other| one.node.cmp(&other.node));
        self.missing_nodes.dedup_by(|one, other| one.node == other.node);
    }

    pub(super) fn into_fields(mut self) -> BTreeMap<String, Box<RawValue>> {
        let missing_nodes = std::mem::take(&mut self.missing_nodes);
        self.insert("missingNodes", &missing_nodes);
        self.fields
    }
}

const SITES_MAX: usize = 10_000;
const PROBLEMS_MAX: usize = 1000;
