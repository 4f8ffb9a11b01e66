//! Whether all nodes can answer the authority, which may ask any of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use storage::store::{Change, Condition, Object};
use tokio::time::{sleep, timeout};

use crate::sharing::ClusterLinks;

/// What a node can answer for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ready {
    /// The thumbprints of their keys.
    pub(crate) accounts: BTreeSet<String>,
    /// Names with an answer to TLS-ALPN-01.
    pub(crate) names: BTreeSet<String>,
}

/// Tells the other nodes what this one can answer for.
pub(crate) async fn tell(links: &ClusterLinks, ready: &Ready) {
    if let Err(error) = links.store.put(&key(&links.node), json!(ready), Condition::Any).await {
        tracing::error!(%error, "other nodes do not learn which challenges this one answers");
    }
}

/// Waits until all nodes that are alive are ready, but not for ever: most authorities may still find the right one.
pub(crate) async fn wait(links: &ClusterLinks, is_ready: impl Fn(&Ready) -> bool) {
    let mut changes = links.store.watch(PREFIX);
    let mut known: BTreeMap<String, Ready> = BTreeMap::new();
    let all = async {
        loop {
            let is_known = |node: &String| known.get(&key(node)).is_some_and(&is_ready);
            if (links.alive)().iter().all(is_known) {
                return;
            }
            let objects = tokio::select! {
                change = changes.recv() => match change {
                    Some(Change::All(objects)) => objects,
                    Some(Change::Put(object)) => vec![object],
                    Some(Change::Deleted(_)) => Vec::new(),
                    None => return,
                },
                // A node that has died is not waited for.
                () = sleep(LOOK_PAUSE) => Vec::new(),
            };
            known.extend(objects.into_iter().filter_map(|Object { key, value, .. }| {
                Some((key, serde_json::from_value(value).ok()?))
            }));
        }
    };
    if timeout(READY_MAX, all).await.is_err() {
        tracing::warn!(
            "not all nodes can answer a challenge after {READY_MAX:?}, it goes on without them"
        );
    }
}

fn key(node: &str) -> String {
    format!("{PREFIX}{}", node.replace('/', "-"))
}

const PREFIX: &str = "ready/";
const LOOK_PAUSE: Duration = Duration::from_millis(500);
const READY_MAX: Duration = Duration::from_secs(20);
