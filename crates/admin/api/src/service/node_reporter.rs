//! Replies to a control node with this node's part of a read.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use api_http::response_offload::ResponseOffloader;
use config::decode_dynamic::ConfigObjectKind;
use config::{Diagnostic, DiagnosticObjectKind};
use control::{ControlPlaneState, ManagedCertificateStatus};
use request_log::RequestLog;
use serde::{Deserialize, Serialize};
use site_status::{Observation, State, StatusEvaluator, StatusProbes, is_disabled_admin_router};
use telemetry::traffic::TrafficStats;
use tokio::runtime::Handle;
use tokio::sync::watch;
use util::CompactSort;

use super::server_reads;
use crate::cluster_view::Report;
use crate::list_query::ListQuery;
use crate::requests::{self, Reader};
use crate::routes::{ApiRoute, StatusRoute};
use crate::views::nodes::NodeSummary;
use crate::views::traffic_series::SeriesSet;
use crate::views::{alerts, diagnostics, traffic, traffic_history};

/// A read, as a control node sends it. It has no credentials or username.
#[derive(Serialize, Deserialize)]
pub(super) struct ForwardedRead {
    /// Without the API's base path.
    pub(super) path: String,
    pub(super) query: String,
    pub(super) reader: Reader,
    /// The sites or objects whose status or servers are needed. Default: all.
    pub(super) names: Option<Vec<String>>,
}

/// Works without the `api` section.
pub struct NodeReporter {
    state: watch::Receiver<Arc<ControlPlaneState>>,
    orders: watch::Receiver<Vec<ManagedCertificateStatus>>,
    traffic: Arc<TrafficStats>,
    request_log: Weak<RequestLog>,
    probes: Arc<StatusProbes>,
    offloader: ResponseOffloader,
}

impl NodeReporter {
    /// Must be called on the control plane's runtime.
    pub fn new(
        state: watch::Receiver<Arc<ControlPlaneState>>,
        orders: watch::Receiver<Vec<ManagedCertificateStatus>>,
        traffic: Arc<TrafficStats>,
        request_log: Option<&Arc<RequestLog>>,
        probes: Arc<StatusProbes>,
    ) -> Self {
        Self {
            state,
            orders,
            traffic,
            request_log: request_log.map(Arc::downgrade).unwrap_or_default(),
            probes,
            offloader: ResponseOffloader::new(Handle::current()),
        }
    }

    /// Returns `None` for an unknown or invalid query.
    pub async fn reply(self: Arc<Self>, query: Arc<str>, bytes_max: usize) -> Option<String> {
        let read = serde_json::from_str(&query).ok()?;
        self.offloader.clone().compute(move || self.report(&read, bytes_max)).await?
    }

    fn report(&self, read: &ForwardedRead, bytes_max: usize) -> Option<String> {
        let (state, query) = (Arc::clone(&self.state.borrow()), ListQuery::new(Some(&read.query)));
        let series = |object| {
            // The newest step may belong to the control node's next one.
            let steps = query.step_count().ok()?.saturating_add(1);
            SeriesSet::live(&self.traffic, &state, object, steps).report(bytes_max)
        };
        let findings = || Vec::from_iter(own_findings(&state).cloned());
        let route = ApiRoute::from_path(&read.path)?;
        match &route {
            ApiRoute::Requests => {
                let log = self.request_log.upgrade();
                requests::report(log, &state.runtime, &read.query, &read.reader, bytes_max)
            }
            _ if route.lists_servers() => {
                self.probes.spawn_recheck(&state.runtime, &Handle::current());
                let services = read.names.as_deref();
                server_reads::report(&route, &state.runtime, &query, services, bytes_max)
            }
            ApiRoute::Diagnostics => diagnostics::report(&findings(), &query, bytes_max),
            ApiRoute::Nodes => {
                let summary = NodeSummary::new(&findings(), &self.traffic);
                Report::encode(summary, None::<()>, bytes_max)
            }
            ApiRoute::Traffic => series(None),
            ApiRoute::TrafficOf(scope, name) => series(Some((*scope, &**name))),
            ApiRoute::TrafficRates(scope) => {
                traffic::report(&self.traffic, *scope, &query, bytes_max)
            }
            ApiRoute::TrafficHistory => {
                let index = || self.probes.site_index(&state);
                traffic_history::read(self.traffic.archive(), index, &read.query)
                    .ok()?
                    .report(bytes_max)
            }
            ApiRoute::Status(_) | ApiRoute::Objects(_) => {
                let (probes, orders) = (&self.probes, self.orders.borrow().clone());
                probes.spawn_recheck(&state.runtime, &Handle::current());
                let index = probes.site_index(&state);
                let status = StatusEvaluator::new(&state, &index, &orders, probes, &self.traffic)
                    .for_report();
                match route {
                    ApiRoute::Status(StatusRoute::Alerts) => {
                        alerts::report(&status, &query, bytes_max)
                    }
                    _ => Report::encode(
                        (),
                        observe(&status, &route, read.names.as_deref()),
                        bytes_max,
                    ),
                }
            }
            _ => None,
        }
    }
}

/// Omits what a data node has learned from its control node about nodes, or need not serve.
pub(crate) fn own_findings(state: &ControlPlaneState) -> impl Iterator<Item = &Diagnostic> {
    let is_data_node =
        state.static_configuration.cluster.as_ref().is_some_and(|it| it.is_data_node());
    let is_own = move |it: &Diagnostic| match it.object.as_ref().and_then(|it| it.identity()) {
        Some((DiagnosticObjectKind::Node, _)) => false,
        Some((DiagnosticObjectKind::Dynamic(ConfigObjectKind::Router), name)) => {
            !is_disabled_admin_router(state, name)
        }
        _ => true,
    };
    state.diagnostics.iter().filter(move |it| !is_data_node || is_own(it))
}

/// Returns the observations of sites or objects: problems first, then the busiest.
fn observe<'a>(
    status: &StatusEvaluator<'a>,
    route: &ApiRoute<'_>,
    names: Option<&[String]>,
) -> Vec<(&'a str, Observation)> {
    let kind = match route {
        ApiRoute::Status(StatusRoute::Objects(kind)) => Some(*kind),
        ApiRoute::Objects(section) => section.http_kind(),
        _ => None,
    };
    let wanted = names.map(BTreeSet::from_iter);
    let is_wanted = |name: &String| wanted.as_ref().is_none_or(|it| it.contains(name));
    let mut all = match kind {
        Some(kind) => status.observe_objects(kind, is_wanted),
        None => status.observe_sites(is_wanted),
    };
    let state = |it: &Observation| it.status.as_ref().map_or(State::Unchecked, |it| it.state);
    all.retain(|(_, it)| names.is_some() || it.rates.requests > 0 || state(it) != State::Unchecked);
    all.compact_sort_by(|(_, a), (_, b)| {
        b.rates.requests_per_second.total_cmp(&a.rates.requests_per_second)
    });
    all.compact_sort_by_key(|(_, it)| Reverse(state(it).max(State::Unchecked)));
    all
}
