//! A data node's downloads of whole configurations. It needs them with control nodes of earlier
//! releases, and their order also decides when it may move from such a snapshot to a revision.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use clients::{HttpRequestError, OutboundHttpClient};

use super::snapshot_offer::{CONFIG_PATH, FILES_PATH, LEGACY_CONFIG_PATH, SnapshotRoutes};
use super::snapshot_order::{ConfigRevision, Rollback};
use crate::revisions::follower::Follower;
use crate::state_file::StateFile;
use crate::{Cluster, content_version};

pub(crate) struct SnapshotClient {
    state: Mutex<State>,
    file: Arc<StateFile>,
}

struct State {
    /// The order of the local configuration. If it is unknown, any snapshot is accepted.
    order: Option<ConfigRevision>,
    /// The name of the revision that `order` describes, if it does.
    revision: String,
}

/// The snapshot that a control node announces.
#[derive(Clone)]
pub(crate) struct SnapshotAnnouncement {
    /// Empty if the control node has none.
    pub(crate) version: String,
    /// `None` for builds up to `5ddaffd5`.
    pub(crate) order: Option<ConfigRevision>,
}

impl SnapshotClient {
    pub(crate) async fn open(file: Arc<StateFile>) -> Self {
        Self {
            state: Mutex::new(State { order: file.load().await, revision: String::new() }),
            file,
        }
    }

    fn lock_state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_order(&self) -> bool {
        self.lock_state().order.is_some()
    }

    pub(crate) fn known_routes_hash(&self) -> Option<String> {
        self.lock_state().order.as_ref().and_then(ConfigRevision::known_routes_hash)
    }

    /// Returns `false` if there is nothing to accept yet.
    pub(crate) fn check(
        &self,
        offered: &SnapshotAnnouncement,
        follower: &Follower,
        connection_age: Duration,
    ) -> Result<bool, Rollback> {
        let revision = follower.has_revision().then(|| follower.received.borrow().version());
        let state = &mut *self.lock_state();
        if offered.version.is_empty() || revision.is_some_and(|it| it != state.revision) {
            return Ok(false);
        }
        let Some(offered) = &offered.order else { return Ok(connection_age >= REFRESH_TIME) };
        if let Some(current) = &mut state.order {
            current.clamp_change_time(SystemTime::now());
            offered.check_no_rollback(current)?;
        }
        Ok(true)
    }

    /// Downloads an accepted snapshot, unless this node has it.
    pub(crate) async fn download(
        &self,
        client: &OutboundHttpClient,
        SnapshotAnnouncement { version, order }: SnapshotAnnouncement,
        follower: &Arc<Follower>,
    ) -> Result<(), HttpRequestError> {
        if version != follower.received.borrow().version() {
            let path = if order.is_some() { CONFIG_PATH } else { LEGACY_CONFIG_PATH };
            let content = client.get(path).await?.error_for_status()?.body;
            // It may be newer than the announced one.
            follower.accept_snapshot(content_version(&content), content).await;
        }
        self.store_order(order).await;
        Ok(())
    }

    async fn store_order(&self, order: Option<ConfigRevision>) {
        let changed = {
            let state = &mut self.lock_state().order;
            let before = state.take();
            *state = match (order, &before) {
                (Some(order), Some(before)) => Some(order.with_predecessor(before)),
                (order, _) => order,
            };
            let identity =
                |it: &ConfigRevision| (it.node.clone(), it.routes.clone(), it.known_routes_hash());
            (state.as_ref().map(identity) != before.as_ref().map(identity)).then(|| state.clone())
        };
        if let Some(order) = changed {
            self.file.store(&order).await;
        }
    }
}

impl Cluster {
    /// Lets a data node without a stored configuration accept a snapshot of any age.
    pub fn accept_any_snapshot(&self) {
        // A download may have finished before this call.
        if self.subscribe_config().borrow().version().is_empty() {
            self.data_node_client.snapshots.lock_state().order = None;
        }
    }

    /// Records where this data node's revision stands among snapshots.
    pub(super) async fn order_revision(&self, name: String, routes: &SnapshotRoutes) {
        let snapshots = &self.data_node_client.snapshots;
        if snapshots.known_routes_hash().as_ref() != Some(&routes.hash) {
            snapshots.store_order(Some(routes.to_order(""))).await;
        }
        snapshots.lock_state().revision = name;
    }

    /// Fetches a file that the latest snapshot references. Returns `None` if it is unavailable.
    pub async fn fetch_file(&self, version: &str) -> Option<Bytes> {
        let client = self.data_node_client.current_client().await;
        let response = client.get(&format!("{FILES_PATH}{version}")).await.ok()?;
        Some(response.error_for_status().ok()?.body).filter(|it| content_version(it) == version)
    }
}

/// Builds up to `5ddaffd5` refresh their offer once a second, and only while a data node follows.
const REFRESH_TIME: Duration = Duration::from_secs(2);
