//! Findings about nodes that keep serving an old configuration. They raise alerts.

use std::time::Duration;

use cluster::{Cluster, NodeInfo, NodeLag, NodeStatus, lag_timeout};
use config::{Diagnostic, DiagnosticObjectKind};

/// Returns the findings about this control node and the data nodes.
pub(crate) async fn check(
    cluster: &Cluster,
    nodes: &[NodeInfo],
    alert_delay: Duration,
) -> Vec<Diagnostic> {
    if cluster.is_data_node() {
        return Vec::new();
    }
    let lag = cluster.check_lag(alert_delay).await;
    let own = lag.map(|lag| control_node_finding(&cluster.node_name(), &lag));
    nodes.iter().filter_map(|node| data_node_finding(node, alert_delay)).chain(own).collect()
}

fn control_node_finding(name: &str, lag: &NodeLag) -> Diagnostic {
    let subject = match &lag.differs_from {
        Some(peer) => format!("{name} does not have {peer}'s version of"),
        None if lag.is_orphaned => {
            format!("data nodes serve what no running control node has; {name} differs in")
        }
        None => format!("{name} does not have the cluster's version of"),
    };
    finding(name, format!("{subject} {}", lag.objects.join(", "))).with_hint(format!(
        "deploy the current files to all control nodes; if those of {name} are right, \
         run `ferrovia cluster publish` there"
    ))
}

/// A node that is down or rejects its configuration already has an alert.
pub(crate) fn data_node_finding(node: &NodeInfo, alert_delay: Duration) -> Option<Diagnostic> {
    let NodeInfo { name, status, config, .. } = node;
    let is_stale = node.configuration_age? >= lag_timeout(alert_delay).as_secs()
        && *status != NodeStatus::Down
        && config.rejections.is_empty();
    is_stale.then(|| {
        finding(name, format!("the data node {name} does not serve the current revision"))
            .with_hint("find the cause in its log; `ferrovia cluster nodes` lists the revisions")
    })
}

fn finding(name: &str, message: String) -> Diagnostic {
    Diagnostic::warning("stale-configuration", message)
        .with_object((DiagnosticObjectKind::Node, name))
}
