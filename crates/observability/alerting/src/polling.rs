//! Collects the observations of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use replication::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use util::CompactSort;

use crate::ledger::{Ledger, StoredAlert, json_bytes};
use crate::observation::{
    AlertKey, AlertKind, Condition, LocalReport, Observations, Problem, SUBJECT_BYTES_MAX,
    single_line,
};

/// The cluster, as this node sees it.
pub trait AlertCluster: Send + Sync {
    /// Includes this node.
    fn members(&self) -> Vec<ClusterMember>;

    fn is_data_node(&self) -> bool;

    /// Returns `true` if an operator has removed this node.
    fn is_removed(&self) -> bool;

    /// Sends a value to the other control nodes with every heartbeat.
    fn announce(&self, value: Value);

    /// Returns what the other live control nodes announce, by name.
    fn announcements(&self) -> Vec<(String, Option<Value>)>;

    /// Tells all control nodes whether this node has problems to query.
    fn announce_problems(&self, has_problems: bool);

    /// Returns `true` if another live node announces problems.
    fn has_remote_problems(&self) -> bool;

    /// Returns the [replies](crate::AlertManager::reply) that other nodes send in time, by name.
    fn query(&self, text: String, reply_bytes_max: usize) -> BoxFuture<'_, Vec<(String, String)>>;
}

pub struct ClusterMember {
    pub name: String,
    pub address: String,
    pub is_down: bool,
}

/// A node's reply to a query.
#[derive(Serialize, Deserialize)]
struct NodeReply {
    #[serde(flatten)]
    report: LocalReport,
    /// The problems of routes and servers. The protocol keeps them apart.
    #[serde(default)]
    parts: Vec<(AlertKey, Problem)>,
}

/// Starts a query, and is followed by the keys of the open alerts, or by an object with the check
/// settings of sites.
pub const QUERY_PREFIX: &str = "alerts/1 ";

/// Combines this node's report on the open alerts with those of the other nodes, unless those
/// have nothing to add.
pub(crate) async fn poll_cluster(
    cluster: &dyn AlertCluster,
    ledger: &Ledger,
    local: (String, LocalReport),
    queried_at: &mut Instant,
) -> Observations {
    let (members, mut reports) = (cluster.members(), vec![local]);
    let keys: Vec<_> = ledger.open_alerts().map(|it| &it.key).collect();
    let is_quiet =
        keys.iter().all(|it| it.kind == AlertKind::Node) && !cluster.has_remote_problems();
    if is_quiet && queried_at.elapsed() < QUIET_QUERY_INTERVAL {
        return combine(ledger, reports, &members);
    }
    *queried_at = Instant::now();
    let bytes_max = (POLL_BYTES_MAX / members.len().max(1)).min(REPLY_BYTES_MAX);
    for (node, reply) in cluster.query(format!("{QUERY_PREFIX}{}", json!(keys)), bytes_max).await {
        if let Ok(NodeReply { mut report, parts }) = serde_json::from_str(&reply) {
            report.problems.extend(parts);
            reports.push((node, report));
        }
    }
    combine(ledger, reports, &members)
}

/// Observes for a data node, which reports only what no control node can.
pub(crate) fn poll_control_nodes(cluster: &dyn AlertCluster, own_name: &str) -> Observations {
    let key = AlertKey::new(AlertKind::System, "control-plane");
    if cluster.members().iter().any(|it| !it.is_down && it.name != own_name) {
        let conditions = [(key, Condition::Recovered)].into();
        return Observations { conditions, ..Observations::default() };
    }
    let cause = "This data node reaches no control node, and serves its last configuration.";
    let problem = Problem { node: own_name.to_owned(), ..Problem::new(cause, NODE_FIX) };
    Observations { problems: [(key, problem)].into(), ..Observations::default() }
}

/// Encodes a report, with as many new problems as fit.
pub(crate) fn encode_reply(mut report: LocalReport, open: &[AlertKey], bytes_max: usize) -> String {
    let (open, mut bytes) = (BTreeSet::from_iter(open), json_bytes(&report.conditions) + 48);
    // The cause of an open outage may have changed.
    report.problems.retain(|(key, _)| key.is_outage() || !open.contains(key));
    report.problems.compact_sort_by_key(|(key, _)| {
        (open.contains(key), key.kind == AlertKind::Site, key.extent)
    });
    let fits = |problem: &&(AlertKey, Problem)| {
        bytes += json_bytes(problem) + 1;
        bytes <= bytes_max
    };
    let count = report.problems.iter().take_while(fits).count();
    report.problems.truncate(count);
    let parts = report.problems.extract_if(.., |(key, _)| !key.extent.is_whole()).collect();
    serde_json::to_string(&NodeReply { report, parts }).unwrap_or_default()
}

pub(crate) fn combine(
    ledger: &Ledger,
    reports: Vec<(String, LocalReport)>,
    members: &[ClusterMember],
) -> Observations {
    let mut all = Observations::default();
    for (position, alert) in ledger.open_alerts().enumerate() {
        let by_node =
            reports.iter().filter_map(|(node, it)| Some((&**node, *it.conditions.get(position)?)));
        let condition = match alert.key.kind {
            AlertKind::Node => node_condition(members, &alert.key),
            _ => combine_conditions(alert, &by_node.collect(), members),
        };
        all.conditions.insert(alert.key.clone(), condition);
    }
    let own_name = reports.first().map(|it| it.0.clone()).unwrap_or_default();
    // A data node's report is untrusted.
    for (node, report) in reports {
        let node = single_line(&node, SUBJECT_BYTES_MAX);
        for (key, it) in report.problems.into_iter().filter(|it| it.0.kind != AlertKind::Node) {
            let problem = Problem {
                node: node.clone(),
                age: it.age,
                is_certificate: it.is_certificate,
                ..Problem::new(&it.cause, &it.fix).with_last_change(&it.last_change)
            };
            let is_part = key.kind == AlertKind::Site && !key.extent.is_whole();
            let key = if is_part { key.with_part(key.extent, &key.part) } else { key.whole() };
            let is_hidden = |known: &Problem| {
                known.is_certificate == Some(true) && it.is_certificate == Some(false)
            };
            if all.problems.get(&key).is_none_or(is_hidden) {
                all.problems.insert(key, problem);
            }
        }
    }
    for key in down_nodes(members) {
        let problem = Problem::new("It sends no heartbeats.", NODE_FIX);
        all.problems.insert(key, Problem { node: own_name.clone(), ..problem });
    }
    all
}

pub(crate) fn down_nodes(members: &[ClusterMember]) -> impl Iterator<Item = AlertKey> {
    let down = members.iter().filter(|it| it.is_down);
    down.map(|it| AlertKey::new(AlertKind::Node, &it.name))
        .filter(|key| node_condition(members, key) == Condition::Failing)
}

/// A node may have several addresses, and is named by its address until it first responds.
fn node_condition(members: &[ClusterMember], key: &AlertKey) -> Condition {
    let is_it = |it: &&ClusterMember| {
        it.address == key.subject || AlertKey::new(key.kind, &it.name) == *key
    };
    match members.iter().filter(is_it).map(|it| it.is_down).min() {
        Some(true) => Condition::Failing,
        Some(false) => Condition::Recovered,
        None => Condition::Removed,
    }
}

/// A problem may exist on one node only, so the silence of that node is not a recovery.
fn combine_conditions(
    alert: &StoredAlert,
    by_node: &BTreeMap<&str, Condition>,
    members: &[ClusterMember],
) -> Condition {
    let combined = by_node.values().copied().max().unwrap_or(Condition::Unknown);
    match (combined, by_node.get(&*alert.node)) {
        (Condition::Failing, _) => combined,
        // Visitors reach the site through the other nodes.
        (Condition::Recovered, None) if alert.key.kind == AlertKind::Site => combined,
        (_, Some(Condition::Unknown)) => Condition::Unknown,
        (_, None) if members.iter().any(|it| it.name == alert.node) => Condition::Unknown,
        _ => combined,
    }
}

const NODE_FIX: &str = "Check that the nodes are running and can reach each other.";
/// A query also tells the nodes to stop watching the sites that have recovered.
const QUIET_QUERY_INTERVAL: Duration = Duration::from_secs(120);
const REPLY_BYTES_MAX: usize = 512 << 10;
/// All replies to one poll.
const POLL_BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::Condition::{Failing, Recovered, Removed, Unknown};
    use super::*;

    /// The member `b` has reported the problem.
    #[track_caller]
    fn check(kind: AlertKind, replies: &[(&str, Condition)], expected: Condition) {
        let (key, node) = (AlertKey::new(kind, "x"), "b".to_owned());
        let member = ClusterMember { name: node.clone(), address: String::new(), is_down: false };
        let alert = StoredAlert {
            key,
            node,
            since: 0,
            message: 0,
            is_open: true,
            streak: 1,
            count: 1,
            is_certificate: None,
        };
        let by_node = replies.iter().copied().collect();
        assert_eq!(combine_conditions(&alert, &by_node, &[member]), expected);
    }

    #[test]
    fn only_the_node_that_failed_can_resolve_an_alert() {
        check(AlertKind::Site, &[("a", Failing), ("b", Recovered)], Failing);
        check(AlertKind::Site, &[("a", Unknown), ("b", Recovered)], Recovered);
        check(AlertKind::Site, &[("a", Recovered), ("b", Unknown)], Unknown);
        check(AlertKind::Site, &[("a", Recovered)], Recovered);
        check(AlertKind::Site, &[("a", Removed)], Unknown);
        check(AlertKind::Configuration, &[("a", Recovered)], Unknown);
    }
}
