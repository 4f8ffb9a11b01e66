//! Records in the event journal when a node is drained, resumed, stops or returns.

use std::collections::HashMap;
use std::time::Duration;

use api::EventJournal;
use cluster::{Cluster, NodeStatus};
use serde_json::json;

pub(super) async fn record(cluster: Cluster, journal: EventJournal) {
    let mut statuses = HashMap::new();
    let mut was_fully_drained = false;
    while !cluster.is_retired() {
        let is_fully_drained = cluster.is_fully_drained();
        let before = std::mem::take(&mut statuses);
        for node in cluster.nodes() {
            // A node that has not been seen running yet is no news.
            if node.status == NodeStatus::Down && !before.contains_key(&node.name) {
                continue;
            }
            if before.get(&node.name).is_some_and(|status| *status != node.status) {
                let event = json!({
                    "node": node.name,
                    "status": node.status,
                    "isFullyDrained": is_fully_drained,
                });
                journal.append("node", &event);
            }
            statuses.insert(node.name, node.status);
        }
        if !std::mem::replace(&mut was_fully_drained, is_fully_drained) && is_fully_drained {
            tracing::warn!("no node is ready: all that run are drained, so /ping fails on each");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);
