//! Applies edits to all control nodes of a cluster.
//!
//! The author's node commits an edit to the chain in [`edit_history`] ([`publish`]). Every node
//! writes the head to its own files, unless that would overwrite something that the cluster does
//! not know ([`checkout`]). The response waits for the other nodes ([`progress`]). What remains
//! different is a finding ([`status`]) until an owner chooses a version ([`resolve`]), or all
//! members have the same one ([`agreement`]).

mod acknowledgement;
mod agreement;
mod checkout;
mod manual_changes;
mod migrations;
mod progress;
mod publish;
mod resolve;
mod restored_files;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use config::static_config::{Editor as Settings, StaticConfiguration};
use edit_history::{FileState, GarbageCollector, Repository, StorePolicy};
use replication::kinds::EDITOR_PREFIX;
use replication::{BoxFuture, ReplicatedStore};
use serde_json::Value;
use tokio::sync::{Notify, watch};

use self::checkout::MissingFiles;
pub(crate) use self::publish::DiscardedContents;
use self::restored_files::RestoredFile;
use self::status::SyncStatus;
use crate::error::EditorError;
use crate::{Editor, editor_settings};

/// The editor's view of the cluster. The binary implements it.
pub trait ControlNodes: Send + Sync {
    fn store(&self) -> &ReplicatedStore;

    fn repository(&self) -> Arc<Repository>;

    /// Returns the names of the other control nodes, also of those that are down.
    fn peer_names(&self) -> Vec<String>;

    /// Passes a request to [`Editor::respond_to_peer`] on every other control node. Returns each
    /// node's name and response.
    fn query_all<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Vec<(String, Result<Bytes, PeerError>)>>;

    /// Sends a small value to the other control nodes with every heartbeat.
    fn announce(&self, value: Value);

    /// Returns the name of each other live control node, and what it announces.
    fn announcements(&self) -> Vec<(String, Option<Value>)>;
}

/// Why a control node did not respond to the editor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerError {
    Unreachable,
    /// The node is starting, or has no `api.editor`.
    NoEditor,
}

/// The editor's state on a control node.
pub(crate) struct ClusterState {
    nodes: Arc<dyn ControlNodes>,
    pub(crate) repository: Arc<Repository>,
    store_policy: Mutex<StorePolicy>,
    /// `None` while the editor is disabled. Unlike the control plane's, it is set before startup.
    settings: Mutex<Option<Settings>>,
    /// The last version that each file had. A copy is in `dataDir`.
    checkout: Mutex<BTreeMap<String, FileState>>,
    /// The files of the head that have existed since this process started.
    seen_files: Mutex<BTreeSet<String>>,
    /// Whether this process has replayed edits over a file that was deployed here.
    has_deployed_file: AtomicBool,
    /// The files that a restore has changed, until they are compared with a peer's.
    restored_files: Mutex<BTreeMap<String, RestoredFile>>,
    /// The IDs of the lost edits that were checked for access control.
    reviewed_losses: Mutex<BTreeSet<String>>,
    /// Whether a file may have been changed by hand since the last check.
    has_local_changes: AtomicBool,
    /// Sent after every attempt to apply the records.
    status: watch::Sender<SyncStatus>,
    /// Notified when a record or a local file changes.
    change_signal: Arc<Notify>,
}

impl ClusterState {
    pub(crate) fn new(nodes: Arc<dyn ControlNodes>) -> Self {
        let change_signal = Arc::new(Notify::new());
        let listener = Arc::clone(&change_signal);
        nodes.store().subscribe(EDITOR_PREFIX, move |_| listener.notify_one());
        Self {
            repository: nodes.repository(),
            store_policy: Mutex::default(),
            nodes,
            settings: Mutex::default(),
            checkout: Mutex::default(),
            seen_files: Mutex::default(),
            has_deployed_file: false.into(),
            restored_files: Mutex::default(),
            reviewed_losses: Mutex::default(),
            has_local_changes: true.into(),
            status: watch::Sender::default(),
            change_signal,
        }
    }

    /// Checks the files again, because one of them may have been changed by hand.
    pub(crate) fn on_local_change(&self) {
        self.has_local_changes.store(true, Ordering::SeqCst);
        self.change_signal.notify_one();
    }

    pub(crate) fn has_store(&self) -> bool {
        self.nodes.store().has_engine()
    }

    pub(crate) fn may_have_peers(&self) -> bool {
        self.has_store() || !self.nodes.peer_names().is_empty()
    }

    pub(crate) fn node_name(&self) -> &str {
        self.nodes.store().node_name()
    }

    fn settings(&self) -> Option<Settings> {
        lock(&self.settings).clone()
    }
}

impl Editor {
    /// Sets the settings with which this node applies the edits of other nodes. `None` stops that.
    pub fn configure(&self, configuration: Option<&StaticConfiguration>) {
        let Some(cluster) = &self.cluster else { return };
        let settings = configuration.and_then(editor_settings).map(|(_, settings)| settings);
        let is_required =
            configuration.and_then(|it| it.cluster.as_ref()).is_some_and(|it| it.require_store);
        *lock(&cluster.store_policy) =
            if is_required { StorePolicy::Refuse } else { StorePolicy::Accept };
        *lock(&cluster.settings) = settings.cloned();
        match settings {
            Some(_) => cluster.change_signal.notify_one(),
            None => cluster.nodes.announce(Value::Null),
        }
    }

    /// Shares the local history and users, and applies the edits that this node has missed.
    pub(crate) fn join_cluster(&self) {
        let Some(cluster) = &self.cluster else { return };
        let log = |what: &str, error: EditorError| {
            tracing::error!("failed to share the editor's {what}: {}", error.message);
        };
        self.accounts.import_local_users().unwrap_or_else(|error| log("users", error));
        let Some(settings) = cluster.settings() else { return };
        let _one = self.lock_changes();
        self.load_checkout(cluster, &settings);
        self.load_restored_files(cluster);
        let is_new = lock(&cluster.checkout).is_empty() && !self.history.has_snapshots();
        self.runtime.block_on(cluster.repository.sync());
        self.runtime.block_on(cluster.repository.migrate_whole_files(cluster.nodes.store()));
        self.migrate_checkout(cluster);
        self.import_standalone_edits(cluster, &settings)
            .unwrap_or_else(|error| log("files", error));
        self.history.import_local_entries().unwrap_or_else(|error| log("history", error));
        self.skip_superseded_changes(cluster, &settings);
        self.apply_head(if is_new { MissingFiles::Create } else { MissingFiles::Keep });
        self.update_restored_files(cluster, &settings);
    }

    /// Applies the revisions that have arrived. The caller holds the editor's lock.
    fn apply_remote_edits(&self) {
        self.apply_head(MissingFiles::Keep);
    }

    fn apply_head(&self, missing: MissingFiles) {
        let Some(cluster) = &self.cluster else { return };
        let Some(settings) = cluster.settings() else { return };
        self.runtime.block_on(cluster.repository.sync());
        self.runtime.block_on(cluster.repository.migrate_whole_files(cluster.nodes.store()));
        let head = cluster.repository.head();
        let held_files = self.check_out(cluster, &head, missing, &settings);
        self.review_losses(cluster);
        cluster.publish_status(SyncStatus {
            conflicts: cluster.repository.open_conflicts(),
            modified_files: cluster.modified_files(&head.revision, &settings),
            user_disagreements: self.accounts.user_disagreements(),
            head,
            held_files,
        });
    }

    /// Records the lost edits that had access control. That needs the objects of all providers.
    fn review_losses(&self, cluster: &ClusterState) {
        let state = Arc::clone(&self.state.borrow());
        if state.generation > 0 {
            let active =
                state.updates.iter().map(|update| (&*update.provider, &update.configuration));
            let reviewed = &mut lock(&cluster.reviewed_losses);
            // The writes continue in the background.
            drop(cluster.repository.review_losses(reviewed, &active.collect()));
        }
    }

    /// Applies the changes of other nodes for as long as the future is polled.
    pub(crate) async fn follow_cluster(self: Arc<Self>) {
        let Some(cluster) = &self.cluster else { return };
        let collect_garbage = async {
            let (mut collector, mut changes) =
                (GarbageCollector::default(), cluster.status.subscribe());
            loop {
                tokio::time::sleep(GARBAGE_INTERVAL).await;
                if !collector.run_pass(&cluster.repository).await {
                    let _ = changes.changed().await;
                }
            }
        };
        tokio::join!(
            self.follow_head(cluster),
            self.follow_manual_changes(cluster),
            collect_garbage
        );
    }

    async fn follow_head(self: &Arc<Self>, cluster: &ClusterState) {
        let (mut backoff, mut scheduled) = (BACKOFF_MIN, BTreeSet::new());
        loop {
            let editor = Arc::clone(self);
            let unconfirmed = tasks::spawn_blocking(move || {
                editor.accounts.mirror_to_disk();
                let _one = editor.lock_changes();
                editor.apply_remote_edits();
                editor.history.unconfirmed_entries()
            });
            let unconfirmed = unconfirmed.await.unwrap_or_default();
            for entry in unconfirmed.iter().filter(|entry| !scheduled.contains(&entry.id)) {
                self.schedule_rollback(entry);
            }
            scheduled = unconfirmed.into_iter().map(|entry| entry.id).collect();
            let has_failed = cluster.status.borrow().has_write_errors();
            tokio::select! {
                () = cluster.change_signal.notified() => backoff = BACKOFF_MIN,
                () = tokio::time::sleep(backoff), if has_failed => {
                    backoff = BACKOFF_MAX.min(backoff * 2);
                }
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The backoff after a file could not be written.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(8);
/// Much longer than an edit takes.
const GARBAGE_INTERVAL: Duration = Duration::from_secs(2 * 60);
