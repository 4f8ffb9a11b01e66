//! Finds the differences between this control node and the head that need an operator.
//!
//! Each node judges itself, so its silence is no recovery. `difference.rs` describes the objects that
//! differ, and `tracker.rs` decides on them without I/O. Nothing here affects what a node serves.

mod difference;
#[cfg(test)]
mod tests;
mod tracker;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use tasks::spawn_blocking;
use tokio::sync::watch;

use self::difference::NodeDifferences;
use self::tracker::{LagReport, LagTracker, OtherNodes};
pub use self::tracker::{NodeLag, lag_timeout};
use super::head::{Head, View, votes};
use crate::Cluster;
use crate::state_file::StateFile;

pub(crate) struct LagMonitor {
    tracker: LagTracker,
    file: Arc<StateFile>,
    is_stored: bool,
    views: watch::Receiver<View>,
    /// `None` until this process has committed a read.
    differences: Option<NodeDifferences>,
}

impl Cluster {
    /// Returns this control node's lasting lag, if it has one. Call it about once per second.
    pub async fn check_lag(&self, alert_delay: Duration) -> Option<NodeLag> {
        self.lag_monitor.lock().await.check(self, alert_delay).await
    }

    /// Tells the peers that this node is starting, so that they do not compare themselves with it.
    pub(crate) fn announce_lag_start(&self) {
        self.announce(TOPIC, json!(LagReport::default()));
    }
}

impl LagMonitor {
    pub(crate) async fn open(file: Arc<StateFile>, head: &Head) -> Self {
        let views = head.view.subscribe();
        let stored = file.load().await;
        let tracker = LagTracker::new(stored, !views.borrow().head.is_empty());
        Self { tracker, file, is_stored: false, views, differences: None }
    }

    async fn check(&mut self, cluster: &Cluster, alert_delay: Duration) -> Option<NodeLag> {
        self.update_differences().await;
        let before = self.tracker.state.clone();
        let mut lag = before.reported.clone();
        if let Some(own) = &self.differences {
            lag = self.tracker.step(own, &other_nodes(cluster), Instant::now(), alert_delay);
            cluster.announce(TOPIC, json!(self.tracker.report(own)));
        }
        if !self.is_stored || self.tracker.state != before {
            self.file.store(&self.tracker.state).await;
            self.is_stored = true;
        }
        lag
    }

    async fn update_differences(&mut self) {
        let (head, checkout, output) = {
            let view = self.views.borrow_and_update();
            let Some(output) = view.committed.clone().filter(|_| view.has_changed()) else {
                return;
            };
            (view.head.clone(), view.checkout.clone(), output)
        };
        let find = move || NodeDifferences::new(&head, &checkout, &output);
        self.differences = spawn_blocking(find).await.ok();
    }
}

fn other_nodes(cluster: &Cluster) -> OtherNodes {
    let announcements = cluster.announcements(TOPIC);
    let mut found = OtherNodes {
        has_data_nodes: cluster.has_data_nodes(),
        is_partitioned: votes(cluster, &BTreeSet::new()).len() > announcements.len(),
        ..OtherNodes::default()
    };
    for (name, value) in announcements {
        let report = value.and_then(|value| serde_json::from_value::<LagReport>(value).ok());
        found.peers.extend(report.filter(|it| !it.is_starting()).map(|report| (name, report)));
    }
    found
}

const TOPIC: &str = "lag";
