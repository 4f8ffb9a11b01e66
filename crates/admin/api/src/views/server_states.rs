//! The state of a server on all nodes: its health, its load, and whether its drain is complete.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use balance::CoarseInstant;
use config::redacted_url;
use control::ControlPlaneState;
use routing::{LastFailure, MemberStatus, ServerPool, UsageCounts};
use serde::{Deserialize, Serialize};
use site_status::{DrainProgress, ServerSubject, State, Verdict, outranks, parse_time};
use util::CompactSort;

use super::traffic::format_time;
use crate::cluster_view::{NodeReplies, Report};
use crate::list_query::ListQuery;

/// A server of any protocol, with its place in this node's configuration.
#[derive(Clone, Copy)]
pub(crate) struct PoolEntry<'a> {
    pub(crate) service: &'a str,
    pub(crate) server: ServerSubject<'a>,
    pub(crate) pool: &'a ServerPool,
    pub(crate) index: usize,
}

/// The fields that servers of all protocols have.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerStateView {
    #[serde(flatten)]
    member: MemberStatus,
    /// When the server went down for this node, and why.
    #[serde(skip_serializing_if = "Option::is_none")]
    outage: Option<FailureView>,
    /// The last request or connection that failed, on any node.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_failure: Option<FailureView>,
    /// The worst verdict of any node.
    health: Verdict,
    /// Why any node gives it fewer requests or none, such as `ejected`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    conditions: BTreeSet<String>,
    /// Its requests and connections in flight, on all nodes.
    active: usize,
    /// What waits for a server of its service, on all nodes. Needs `maxConnections`.
    #[serde(skip_serializing_if = "Option::is_none")]
    queue_length: Option<usize>,
    /// While it is out of rotation: whether no node has a client there, or can send one.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_drained: Option<bool>,
    /// The nodes that keep it from being drained, because they are silent or still use it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unconfirmed_nodes: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FailureView {
    #[serde(deserialize_with = "parse_time")]
    time: String,
    why: Box<str>,
}

/// One node's observation of a server, and an item of its report.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServerObservation {
    service: String,
    server: String,
    health: Verdict,
    last_failure: Option<FailureView>,
    conditions: BTreeSet<String>,
    clients: UsageCounts,
    queue_length: Option<usize>,
    is_in_rotation: bool,
}

/// The reports of the other nodes on the servers of one protocol.
#[derive(Default)]
pub(crate) struct ClusterServers {
    /// By service and server, each with its node.
    observations: HashMap<(String, String), Vec<(String, ServerObservation)>>,
    /// Running nodes whose reports are missing or incomplete.
    silent_nodes: Vec<String>,
    excludes_local: bool,
    /// Unset if other nodes may exist that were not asked. Nothing is called drained then.
    covers_cluster: bool,
}

impl ClusterServers {
    pub(crate) fn new(replies: &NodeReplies, state: &ControlPlaneState) -> Self {
        let mut observations = HashMap::<_, Vec<_>>::new();
        for (node, item) in replies.items::<ServerObservation>() {
            let key = (item.service.clone(), item.server.clone());
            observations.entry(key).or_default().push((node.to_owned(), item));
        }
        let cluster = state.static_configuration.cluster.as_ref();
        Self {
            observations,
            silent_nodes: replies.silent_nodes(),
            excludes_local: replies.excludes_local,
            covers_cluster: !cluster.is_some_and(|it| it.is_data_node()),
        }
    }

    /// Returns `true` if a server passes the filters. `search` matches its name and its service's.
    pub(crate) fn matches(&self, entry: PoolEntry<'_>, query: &ListQuery) -> bool {
        query.matches_status(entry.server.endpoint.status(coarse_now()))
            && entry.matches_search(query)
            && (query.health_filter.is_empty()
                || query.matches_health(self.view(entry).health.state.as_str()))
    }

    pub(crate) fn view(&self, entry: PoolEntry<'_>) -> ServerStateView {
        let (local, now) = (entry.observe(), coarse_now());
        let key = (local.service.clone(), local.server.clone());
        let remote = self.observations.get(&key).map_or(&[][..], Vec::as_slice);
        let own = (!self.excludes_local).then_some((None, &local));
        let all = own.into_iter().chain(remote.iter().map(|(node, it)| (Some(node), it)));
        let worst = all.clone().reduce(|worst, next| {
            if outranks(&next.1.health, &worst.1.health) { next } else { worst }
        });
        let health = match worst {
            Some((Some(node), it)) => it.health.clone().with_node(node),
            Some((None, it)) => it.health.clone(),
            None => Verdict::unreported(),
        };
        let all = all.map(|(_, observation)| observation);
        let has_reported = |name: &&String| remote.iter().any(|(node, _)| node == *name);
        let silent = self.silent_nodes.iter().filter(|name| !has_reported(name));
        let using = remote.iter().filter(|(_, it)| it.is_in_rotation).map(|(node, _)| node);
        let mut progress = DrainProgress::default();
        all.clone().for_each(|it| progress.add_clients(it.clients));
        let mut unconfirmed_nodes = Vec::new();
        for node in silent.chain(using).filter(|_| !local.is_in_rotation).take(NODE_NAMES_MAX) {
            progress.add_unconfirmed_node();
            unconfirmed_nodes.push(node.clone());
        }
        let endpoint = entry.server.endpoint;
        let outage = endpoint.last_failures.outage().filter(|_| !endpoint.health.is_up(now));
        let failures = all.clone().filter_map(|it| it.last_failure.as_ref());
        let conditions = all.clone().flat_map(|it| it.conditions.iter().take(CONDITIONS_MAX));
        ServerStateView {
            member: MemberStatus {
                remaining: (!local.is_in_rotation).then_some(progress.remaining),
                ..entry.pool.member_status(entry.index, now)
            },
            outage: outage.map(FailureView::new),
            last_failure: failures.max_by_key(|failure| &failure.time).cloned(),
            health,
            conditions: conditions.cloned().collect(),
            active: progress.remaining.requests.saturating_add(progress.remaining.connections),
            queue_length: all.filter_map(|it| it.queue_length).reduce(usize::saturating_add),
            is_drained: (!local.is_in_rotation && self.covers_cluster)
                .then(|| progress.is_complete()),
            unconfirmed_nodes,
        }
    }
}

/// Encodes this node's report. Drains and problems come first, in case not all servers fit.
pub(crate) fn report<'a>(
    entries: impl Iterator<Item = PoolEntry<'a>>,
    query: &ListQuery,
    bytes_max: usize,
) -> Option<String> {
    let mut all =
        Vec::from_iter(entries.filter(|it| it.matches_search(query)).map(PoolEntry::observe));
    all.compact_sort_by_key(|it| {
        (it.is_in_rotation, Reverse(it.health.state.max(State::Unchecked)))
    });
    Report::encode((), all, bytes_max)
}

impl PoolEntry<'_> {
    fn matches_search(self, query: &ListQuery) -> bool {
        query.matches_search(&[self.service, &redacted_url(self.server.name)])
    }

    fn observe(self) -> ServerObservation {
        let (endpoint, now) = (self.server.endpoint, coarse_now());
        let member = self.pool.member_status(self.index, now);
        let conditions = [("ejected", member.ejected), ("unreachable", member.unreachable)];
        let conditions = conditions.iter().filter(|it| it.1).map(|it| it.0.to_owned());
        let avoidance = member.avoided.iter().map(|reason| format!("avoided: {reason}"));
        ServerObservation {
            service: self.service.to_owned(),
            server: redacted_url(self.server.name).into_owned(),
            health: self.server.verdict(Instant::now()),
            last_failure: endpoint.last_failures.failure().map(FailureView::new),
            conditions: conditions.chain(avoidance).collect(),
            clients: endpoint.usage(now),
            queue_length: self.pool.reported_queue_length(),
            is_in_rotation: member.remaining.is_none(),
        }
    }
}

impl FailureView {
    fn new(failure: Arc<LastFailure>) -> Self {
        Self { time: format_time(failure.time), why: failure.reason.clone() }
    }
}

pub(super) fn coarse_now() -> CoarseInstant {
    CoarseInstant::from_instant(Instant::now())
}

const NODE_NAMES_MAX: usize = 10;
/// Limits what a data node reports.
const CONDITIONS_MAX: usize = 8;
