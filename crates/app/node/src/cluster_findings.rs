//! Findings about the cluster: unreachable nodes, drift, conflicts, storage errors and clock skew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cluster::{Cluster, NodeInfo, NodeStatus};
use config::{Diagnostic, DiagnosticObject, DiagnosticObjectKind, redacted_url};
use exchange::ExternalServiceOutage;
use replication::kinds::{DRAINS_PREFIX, OVERRIDES_PREFIX};
use replication::{Conflict, Problems};
use serde_json::Value;
use tokio::sync::watch;

use crate::revision_findings::RevisionFindings;
use crate::server_overrides::ServerOverride;
use crate::stale_findings;

/// Reports findings for the life of the process. Subscribers are woken only by a change.
pub async fn run_reporter(
    cluster: Cluster,
    notices: watch::Sender<Arc<[Diagnostic]>>,
    editor_findings: impl Fn() -> Vec<Diagnostic>,
    alert_delay: impl Fn() -> Duration,
) {
    let (mut silent, mut skewed) = (DownNodes::default(), SkewedClocks::default());
    let mut revisions = RevisionFindings::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let nodes = cluster.nodes();
        let mut found = silent.update_findings(&nodes, SystemTime::now(), |node| {
            cluster.has_other_secret(&node.address)
        });
        found.extend(nodes.iter().filter_map(drift_finding));
        found.extend(revisions.update(&nodes));
        let delay = alert_delay();
        found.extend(stale_findings::check(&cluster, &nodes, delay).await);
        found.extend(storage_findings(cluster.replicated_store().storage_errors()));
        found.extend(cluster.replicated_store().engine_quota_error().map(store_full_finding));
        found.extend(cluster.replicated_store().conflicts().iter().filter_map(conflict_finding));
        found.extend(skewed.update_findings(cluster.clock_offsets()));
        found.extend(editor_findings());
        found.extend(cluster.nodes_without_primary_key().iter().map(|it| rotation_finding(it)));
        if cluster.is_removed() {
            found = vec![removal_finding(&cluster.node_name())];
        }
        notices.send_if_modified(|known| {
            let is_news = **known != *found;
            if is_news {
                *known = found.into();
            }
            is_news
        });
    }
}

/// Describes a running node whose configuration differs from the control nodes'.
fn drift_finding(node: &NodeInfo) -> Option<Diagnostic> {
    let (message, hint) = match (&node.drift, node.configuration_age) {
        _ if node.status == NodeStatus::Down => return None,
        (Some(drift), _) => (
            format!("its configuration differs from {}'s: {}", drift.from, drift.summary(5)),
            "give all control nodes the same files and providers",
        ),
        (None, Some(OUTDATED_AFTER_SECONDS..)) => (
            "this data node does not serve a control node's current configuration".to_owned(),
            "its log names the cause",
        ),
        (None, _) => return None,
    };
    let subject = (DiagnosticObjectKind::Node, &node.name);
    Some(Diagnostic::warning("configuration-drift", message).with_object(subject).with_hint(hint))
}

fn rotation_finding(name: &str) -> Diagnostic {
    Diagnostic::warning(
        "secret-rotation",
        "it lacks the first secret of cluster.secretFile, or its token",
    )
    .with_object((DiagnosticObjectKind::Node, name))
    .with_hint("update its secretFile before you delete the old secret")
}

fn removal_finding(name: &str) -> Diagnostic {
    Diagnostic::error("removed-node", "this node was removed from the cluster")
        .with_object((DiagnosticObjectKind::Node, name))
        .with_hint("shut it down, or start it with an empty dataDir to add it again")
}

fn storage_findings(
    Problems { disk_error: disk, engine_error }: Problems,
) -> impl Iterator<Item = Diagnostic> {
    let finding = |option: &str, hint: &'static str, error: String| {
        let message = format!("failed to store shared state: {error}");
        Diagnostic::error("state-not-stored", message)
            .with_object(option.to_owned())
            .with_hint(hint)
    };
    let disk = disk.map(|it| finding("dataDir", "free disk space or fix the permissions", it));
    let hint = "the nodes keep their own copies; do not replace all of them now";
    disk.into_iter().chain(engine_error.map(|error| finding("cluster.store", hint, error)))
}

fn store_full_finding(error: String) -> Diagnostic {
    let hint = "for etcd's NOSPACE alarm, run etcdctl compact, defrag and alarm disarm, and set \
                --auto-compaction-retention; on Kubernetes, raise the quota";
    Diagnostic::error("store-full", format!("the store has reached its quota: {error}"))
        .with_object("cluster.store".to_owned())
        .with_hint(hint)
}

/// Describes a conflict about a drain or a server override.
fn conflict_finding(Conflict { key, winner, losers }: &Conflict) -> Option<Diagnostic> {
    let subject = match key.strip_prefix(DRAINS_PREFIX) {
        Some(name) => DiagnosticObject::new(DiagnosticObjectKind::Node, name),
        None if key.starts_with(OVERRIDES_PREFIX) => {
            let mut values = losers.iter().chain([winner]);
            let it = values.find_map(|(_, value)| ServerOverride::from_value(value))?;
            format!("server {:?} of service {:?}", redacted_url(&it.server), it.service).into()
        }
        None => return None,
    };
    let change = |(node, value): &(String, Value)| {
        let state = match ServerOverride::from_value(value) {
            Some(ServerOverride { state, weight: Some(weight), .. }) => {
                format!("{state} with weight {weight}")
            }
            Some(ServerOverride { state, .. }) => state,
            None => (if value.is_null() { "ready" } else { "drained" }).to_owned(),
        };
        format!("{state} (set on {node})")
    };
    let losers = losers.iter().map(change).collect::<Vec<_>>().join(" and ");
    let message = format!("changed concurrently: {} is in effect, not {losers}", change(winner));
    let hint = "set the state that you want again, on any control node";
    Some(Diagnostic::warning("replication-conflict", message).with_object(subject).with_hint(hint))
}

/// The reported clock offset of each node. Measurements vary, and a finding must not.
#[derive(Default)]
struct SkewedClocks(BTreeMap<String, i64>);

impl SkewedClocks {
    fn update_findings(&mut self, offsets: Vec<(String, i64)>) -> Vec<Diagnostic> {
        let before = std::mem::take(&mut self.0);
        for (node, offset) in offsets {
            match before.get(&node).filter(|reported| reported.abs_diff(offset) <= 5) {
                Some(reported) => self.0.insert(node, *reported),
                None if offset.unsigned_abs() > SKEW_MAX_SECONDS => self.0.insert(node, offset),
                None => None,
            };
        }
        let finding = |(node, offset): (&String, &i64)| {
            let direction = if *offset > 0 { "ahead of" } else { "behind" };
            let message =
                format!("its clock is {} s {direction} this node's", offset.unsigned_abs());
            Diagnostic::warning("clock-skew", message)
                .with_object((DiagnosticObjectKind::Node, &node))
                .with_hint("synchronize the clocks with NTP")
        };
        self.0.iter().map(finding).collect()
    }
}

/// Since when each node has been down, and in how many checks, by name.
#[derive(Default)]
struct DownNodes(BTreeMap<String, (SystemTime, u32)>);

impl DownNodes {
    fn update_findings(
        &mut self,
        nodes: &[NodeInfo],
        now: SystemTime,
        has_other_secret: impl Fn(&NodeInfo) -> bool,
    ) -> Vec<Diagnostic> {
        let down = nodes.iter().filter(|node| node.status == NodeStatus::Down);
        let down: Vec<&NodeInfo> = down.collect();
        self.0.retain(|name, _| down.iter().any(|node| node.name == *name));
        let mut found = Vec::new();
        for node in down {
            let (since, looks) = self.0.entry(node.name.clone()).or_insert((now, 0));
            *looks = looks.saturating_add(1);
            if *looks >= DOWN_CHECKS_MIN {
                found.push(match has_other_secret(node) {
                    true => other_secret_finding(node),
                    false => node_down_finding(node, *since),
                });
            }
        }
        found
    }
}

fn other_secret_finding(NodeInfo { name, address, .. }: &NodeInfo) -> Diagnostic {
    Diagnostic::error("silent-node", format!("{address} responds, but has another cluster secret"))
        .with_object((DiagnosticObjectKind::Node, &name))
        .with_hint("give all control nodes the same cluster.secretFile, and restart those that had another")
}

fn node_down_finding(
    NodeInfo { name, address, .. }: &NodeInfo,
    down_since: SystemTime,
) -> Diagnostic {
    let cause = match address == name || address.is_empty() {
        true => "no heartbeat".to_owned(),
        false => format!("no heartbeat from {address}"),
    };
    let message = control::format_outage(&ExternalServiceOutage {
        started_at: down_since,
        message: cause,
        hint: "",
    });
    Diagnostic::error("silent-node", message)
        .with_object((DiagnosticObjectKind::Node, &name))
        .with_hint("check that the node is running and reachable from this machine")
}

const SKEW_MAX_SECONDS: u64 = 30;
/// Longer than a failover to another control node takes.
const OUTDATED_AFTER_SECONDS: u64 = 15;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Checks before a node is reported. A starting node has not heard from its peers yet.
const DOWN_CHECKS_MIN: u32 = 3;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn conflict_diagnostic_shows_both_values_and_hides_the_url_password() {
        let maint = json!({"service": "app@file", "server": "http://u:secret@a", "state": "maint"});
        let conflict = Conflict {
            key: "servers/8d5e".to_owned(),
            winner: ("edge2".to_owned(), maint),
            losers: vec![("edge1".to_owned(), Value::Null)],
        };
        let text = conflict_finding(&conflict).expect("a finding").to_string();
        assert!(text.contains("maint (set on edge2) is in effect, not ready (set on edge1)"));
        assert!(text.contains("app@file") && !text.contains("secret"), "{text}");
    }

    #[test]
    fn clock_skew_warning_does_not_flap() {
        let mut clocks = SkewedClocks::default();
        let mut check = |offset| clocks.update_findings(vec![("edge2".to_owned(), offset)]);
        assert!(check(30).is_empty());
        let found = check(-31);
        assert!(found[0].to_string().contains("31 s behind"), "{found:?}");
        assert_eq!(check(-30), found);
        assert!(check(0).is_empty());
    }

    fn node(status: NodeStatus) -> NodeInfo {
        NodeInfo {
            name: "edge2".to_owned(),
            status,
            role: String::new(),
            leader: false,
            address: "10.0.0.2:4242".to_owned(),
            version: String::new(),
            configuration_age: None,
            drift: None,
            is_last_ready: false,
            config: Default::default(),
        }
    }

    #[test]
    fn a_running_data_node_is_reported_once_its_configuration_is_outdated() {
        let is_reported = |status, age| {
            drift_finding(&NodeInfo { configuration_age: Some(age), ..node(status) }).is_some()
        };
        assert!(is_reported(NodeStatus::Ready, 15));
        assert!(!is_reported(NodeStatus::Ready, 14) && !is_reported(NodeStatus::Down, 15));
    }

    #[test]
    fn a_data_node_that_stays_behind_is_stale_unless_it_has_another_alert() {
        let is_stale = |status, age| {
            let node = NodeInfo { configuration_age: Some(age), ..node(status) };
            stale_findings::data_node_finding(&node, Duration::ZERO).is_some()
        };
        assert!(is_stale(NodeStatus::Ready, 25));
        assert!(!is_stale(NodeStatus::Ready, 24) && !is_stale(NodeStatus::Down, 25));
    }

    #[test]
    fn a_node_is_reported_once_it_has_been_silent_for_a_while() {
        let mut silent = DownNodes::default();
        let mut look = |status, seconds| {
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            let found = silent.update_findings(&[node(status)], now, |_| false);
            found.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert!(look(NodeStatus::Down, 60).is_empty() && look(NodeStatus::Down, 61).is_empty());
        let text = "no heartbeat from 10.0.0.2:4242 since 00:01 UTC, 01 Jan";
        let found = look(NodeStatus::Down, 62);
        assert!(found.len() == 1 && found[0].contains(text), "{found:?}");
        assert_eq!(look(NodeStatus::Down, 90), found);
        assert!(look(NodeStatus::Drained, 91).is_empty() && look(NodeStatus::Down, 92).is_empty());
    }
}
