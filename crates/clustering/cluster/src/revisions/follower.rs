//! A data node's revision. It is only replaced by a descendant. A control node that has none first
//! gets this node's revision, and merges it, unless that came from a removed node.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use clients::OutboundHttpClient;
use http::StatusCode;
use tasks::spawn_blocking;
use tokio::sync::watch;

use super::delta::encode_between;
use super::log_file::LogFile;
use super::output::describe;
use super::transfer::{Relay, Summary, TransferError, fetch, fetch_summary, post};
use super::tree::Revision;
use super::vote::RecentVotes;
use crate::migrations::snapshot_files::SnapshotFiles;

pub(crate) struct Follower {
    /// The revision to serve.
    pub(crate) received: watch::Sender<Option<Revision>>,
    /// Locked only on blocking threads, for the whole of a replacement.
    file: Mutex<LogFile>,
    snapshots: SnapshotFiles,
    state: Mutex<State>,
    /// The sealed notice of each removed control node, by member ID.
    removals: Mutex<BTreeMap<u64, Arc<str>>>,
    /// The sealed vote of each control node, by member ID.
    votes: RecentVotes<u64, String>,
}

#[derive(Clone, Default)]
struct State {
    revision: Revision,
    seal: String,
    disk_error: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SyncError {
    #[error("failed to fetch a revision: {0}")]
    Transfer(#[from] TransferError),
    #[error("revision {name} does not follow this node's, and {reason}")]
    Rejected { name: String, reason: String },
}

impl Follower {
    /// Blocks. Only a data node reads its stored revision.
    pub(crate) fn open(data_dir: &Path, is_data_node: bool) -> Arc<Self> {
        let (file, snapshots) = (LogFile::new(data_dir, "received"), SnapshotFiles::new(data_dir));
        let is_current = is_data_node && !snapshots.supersedes_revision();
        let (revision, seal): (Revision, String) =
            is_current.then(|| file.load()).flatten().unwrap_or_default();
        let disk_error = delete_replaced_snapshots(&snapshots, &revision);
        let received = watch::Sender::new(Some(revision.clone()).filter(|it| !it.is_empty()));
        let state = Mutex::new(State { revision, seal, disk_error });
        Arc::new(Self {
            received,
            file: Mutex::new(file),
            snapshots,
            state,
            removals: Mutex::default(),
            votes: RecentVotes::default(),
        })
    }

    fn lock_state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_revision(&self) -> bool {
        !self.lock_state().revision.is_empty()
    }

    pub(crate) fn is_at(&self, name: &str) -> bool {
        self.received.borrow().as_ref().is_some_and(|revision| revision.name() == name)
    }

    pub(crate) fn disk_error(&self) -> Option<String> {
        self.lock_state().disk_error.clone()
    }

    /// Moves to a control node's head. `partial` keeps what a failed attempt has fetched.
    pub(crate) async fn sync(
        self: &Arc<Self>,
        client: &OutboundHttpClient,
        partial: &mut Option<Revision>,
    ) -> Result<(), SyncError> {
        let head = partial.get_or_insert_with(|| self.lock_state().revision.clone());
        for _ in 0..ATTEMPTS_MAX {
            let summary = fetch(client, head).await?;
            if let Some(notice) = self.find_removal(&summary) {
                post(client, "removal", notice.as_bytes().to_vec()).await?;
                let reason = "its control node was removed".to_owned();
                return Err(SyncError::Rejected { name: head.name(), reason });
            }
            self.exchange_votes(client, &summary).await;
            let State { revision: own, seal, .. } = self.lock_state().clone();
            if !head.descends_from(&own) {
                let rejected = |reason| SyncError::Rejected { name: head.name(), reason };
                let delta = encode_between(head, &own, Relay { base: head.id.clone(), seal });
                if delta.len() > RELAY_BYTES_MAX {
                    return Err(rejected("they differ by more than 64 MiB".to_owned()));
                }
                match post(client, "relay", delta).await {
                    Ok(_) => continue,
                    Err(TransferError::Status(StatusCode::FORBIDDEN)) if own.is_related(head) => {
                        return Err(rejected(
                            "the control node lacks the secret to merge them".to_owned(),
                        ));
                    }
                    Err(TransferError::Status(StatusCode::FORBIDDEN | StatusCode::CONFLICT)) => {
                        check_takeover(&own, head).map_err(rejected)?;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            if own.id == head.id || self.replace(own.id, head.clone(), summary.seal).await {
                *partial = None;
                return Ok(());
            }
        }
        Err(TransferError::Timeout.into())
    }

    /// Learns a control node's vote without moving to its head.
    pub(crate) async fn fetch_vote(&self, client: &OutboundHttpClient) {
        let known_id = self.lock_state().revision.id.clone();
        if let Ok(summary) = fetch_summary(client, known_id).await {
            self.exchange_votes(client, &summary).await;
        }
    }

    /// Tells a control node which others run, so that it does not take a partition for their stop.
    async fn exchange_votes(&self, client: &OutboundHttpClient, summary: &Summary) {
        let Some((member, vote)) = summary.member.zip(summary.vote.clone()) else { return };
        self.votes.insert(member, vote);
        let mut others = self.votes.younger_than(VOTE_AGE_MAX);
        others.remove(&member);
        for vote in others.into_values() {
            // The control node refuses the vote of a removed node, or of one with another secret.
            let _ = tokio::time::timeout(VOTE_AGE_MAX, post(client, "vote", vote.into())).await;
        }
    }

    /// Returns the notice for a control node that was removed. Otherwise records its removals.
    fn find_removal(&self, summary: &Summary) -> Option<Arc<str>> {
        let mut removals = self.removals.lock().unwrap_or_else(PoisonError::into_inner);
        let found = removals.get(&summary.member?).cloned();
        if let (None, Some(notice)) = (&found, &summary.removals) {
            let seal: Arc<str> = notice.seal.as_str().into();
            removals.extend(notice.ids.iter().map(|id| (*id, Arc::clone(&seal))));
        }
        found
    }

    /// Stores a revision before it is served, so that a crash cannot undo it. Returns `false` if
    /// the current one is no longer the expected one.
    async fn replace(
        self: &Arc<Self>,
        expected_id: String,
        revision: Revision,
        seal: String,
    ) -> bool {
        let this = Arc::clone(self);
        let task = spawn_blocking(move || {
            let mut file = this.file.lock().unwrap_or_else(PoisonError::into_inner);
            if this.lock_state().revision.id != expected_id {
                return false;
            }
            file.store(&revision, &seal);
            let disk_error = file.error.clone();
            let disk_error =
                disk_error.or_else(|| delete_replaced_snapshots(&this.snapshots, &revision));
            *this.lock_state() = State { revision: revision.clone(), seal, disk_error };
            if revision.id != expected_id && !revision.is_empty() {
                this.received.send_replace(Some(revision));
            }
            true
        });
        task.await.unwrap_or_default()
    }

    /// Repeats a failed write.
    pub(crate) async fn flush(self: &Arc<Self>) {
        let State { revision, seal, disk_error } = self.lock_state().clone();
        if disk_error.is_some() {
            self.replace(revision.id.clone(), revision, seal).await;
        }
    }
}

/// Deletes the snapshots if a stored revision replaces them. Returns why that has failed.
fn delete_replaced_snapshots(snapshots: &SnapshotFiles, stored: &Revision) -> Option<String> {
    if stored.is_empty() {
        return None;
    }
    snapshots.delete().err().map(|error| error.to_string())
}

/// Control nodes do not merge the revision of a removed node, or of a cluster with another secret. So
/// this node makes the checks of a takeover itself.
fn check_takeover(own: &Revision, head: &Revision) -> Result<(), String> {
    let routers = own.entries().filter(|it| it.is_protected().is_some());
    let routers: Vec<_> =
        routers.map(|it| (it, head.get(&it.key).and_then(|it| it.is_protected()))).collect();
    match routers
        .iter()
        .find(|(ours, theirs)| ours.is_protected() == Some(true) && *theirs == Some(false))
    {
        Some((router, _)) => Err(format!("{} has no access control in it", describe(&router.key))),
        None if !routers.is_empty() && routers.iter().all(|it| it.1.is_none()) => {
            Err("it has none of this node's routers".to_owned())
        }
        None => Ok(()),
    }
}

/// A little longer than the interval at which a data node bridges a partition.
const VOTE_AGE_MAX: Duration = Duration::from_millis(1500);
const ATTEMPTS_MAX: usize = 3;
/// The largest request that a control node reads.
const RELAY_BYTES_MAX: usize = 64 << 20;
