//! A control node's head: it commits the output of its providers, merges other nodes' revisions,
//! and serves the result.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use tasks::spawn_blocking;
use tokio::sync::watch;

use super::access_rules::StoredRules;
use super::checkout::Checkout;
use super::commit::Commit;
use super::delta::Delta;
use super::log_file::LogFile;
use super::output::{
    AccessRules, ProviderOutput, describe, is_deployed, is_derived, split_object_key,
};
use super::seal::{self, RemovalNotice};
use super::transfer::{ObjectsRequest, PAGE_BYTES, Relay, Summary};
use super::tree::Revision;
use super::vote::{RecentVotes, Vote};
use crate::Cluster;
use crate::config_status::abridge;
use crate::peer_table::LIVENESS_TIMEOUT;

pub(crate) struct Head {
    /// Locked only on blocking threads.
    writer: Mutex<Writer>,
    pub(super) view: watch::Sender<View>,
    pub(super) access_rules: watch::Sender<AccessRules>,
    pub(super) is_served: AtomicBool,
    /// Whether this process has merged a peer's head, or found it equal to its own.
    pub(super) has_fetched: AtomicBool,
    /// From data nodes, by the name of the control node.
    relayed_votes: RecentVotes<String, Vote>,
}

pub(super) struct Writer {
    pub(super) head: Revision,
    pub(super) checkout: Checkout,
    output: Option<Arc<ProviderOutput>>,
    stored_rules: Arc<StoredRules>,
    file: LogFile,
    contested_since: Option<Instant>,
    /// When a key was last added to the checkout's `revived_keys`.
    revived_at: Option<Instant>,
    is_starting: bool,
    /// The peers that refused a connection at the last read, until it is committed.
    stopped_peers: BTreeSet<String>,
}

/// The result of the last update.
#[derive(Default)]
pub(super) struct View {
    pub(super) head: Revision,
    /// Heads that transfers may still refer to.
    earlier: VecDeque<Revision>,
    /// The last output that this process has committed. Without one, the head may be outdated.
    pub(super) committed: Option<Arc<ProviderOutput>>,
    pub(super) announcement: Announcement,
    pub(super) needs_retry: bool,
    pub(super) checkout: Checkout,
}

/// What a control node sends with its heartbeats.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Announcement {
    pub(super) revision: String,
    pub(super) output: Vote,
    pub(super) held_back: Vec<String>,
}

pub(super) enum Update {
    /// The peers have changed, or time has passed.
    Retry,
    Read {
        output: Arc<ProviderOutput>,
        stopped_peers: BTreeSet<String>,
    },
    /// These providers keep the node from its first read.
    Abstain(BTreeSet<String>),
    /// `is_trunk` decides which one is grafted onto the other, if they are unrelated.
    Merge {
        other: Revision,
        is_trunk: bool,
    },
    StoredRules(Arc<StoredRules>),
    MemberRemoved,
    Overwrite,
}

impl Head {
    /// Blocks. `is_migrated` means that data nodes were served from `data_dir` without revisions.
    pub(crate) fn open(data_dir: &Path, is_used: bool, is_migrated: bool) -> Self {
        let file = LogFile::new(data_dir, "head");
        let new = || (Revision::default(), Checkout { is_migrated, ..Checkout::default() });
        let (head, checkout) = is_used.then(|| file.load()).flatten().unwrap_or_else(new);
        let writer = Writer::new(head.clone(), checkout, file);
        let access_rules = watch::Sender::new(writer.checkout.unconfirmed_access_rules(&head));
        let view = View { head, announcement: writer.announcement(&[]), ..View::default() };
        Self {
            writer: Mutex::new(writer),
            view: watch::Sender::new(view),
            access_rules,
            is_served: false.into(),
            has_fetched: false.into(),
            relayed_votes: RecentVotes::default(),
        }
    }

    /// Records that the stored head, if there is one, is from a backup. Blocks.
    pub(crate) fn mark_restored(&mut self) {
        let writer = self.writer.get_mut().unwrap_or_else(PoisonError::into_inner);
        if !writer.head.is_empty() {
            writer.checkout.is_restored = true;
            writer.file.store(&writer.head, &writer.checkout);
            self.access_rules.send_replace(writer.checkout.unconfirmed_access_rules(&writer.head));
        }
    }

    /// Returns the revision for data nodes, and the output that went into it.
    pub(crate) fn offer(&self) -> Option<(Revision, Arc<ProviderOutput>)> {
        let view = self.view.borrow();
        Some((view.head.clone(), view.committed.clone()?))
    }

    fn find(&self, id: &str) -> Result<Revision, StatusCode> {
        let view = self.view.borrow();
        view.earlier
            .iter()
            .chain([&view.head])
            .find(|it| it.id == id)
            .cloned()
            .ok_or(StatusCode::GONE)
    }
}

impl Writer {
    pub(super) fn new(head: Revision, checkout: Checkout, file: LogFile) -> Self {
        Self {
            head,
            checkout,
            output: None,
            stored_rules: Arc::default(),
            file,
            contested_since: None,
            revived_at: None,
            is_starting: true,
            stopped_peers: BTreeSet::new(),
        }
    }

    /// Returns `true` if the output has been committed.
    pub(super) fn apply(
        &mut self,
        update: Update,
        peers: &[Vote],
        is_alone: bool,
        now: Instant,
    ) -> bool {
        let is_overwrite = matches!(update, Update::Overwrite);
        let mut may_wait = !is_alone && !is_overwrite;
        match update {
            Update::Retry | Update::Overwrite => {}
            Update::StoredRules(rules) => self.stored_rules = rules,
            Update::MemberRemoved => self.checkout.reconsider_discovered(),
            Update::Abstain(providers) => {
                self.checkout.voting_providers.retain(|provider| !providers.contains(provider));
                self.is_starting = false;
            }
            Update::Read { output, .. } => {
                if self.output.replace(output).is_none() {
                    self.checkout.reconsider_discovered();
                }
            }
            Update::Merge { other, is_trunk } => {
                let merged = match (self.head.is_related(&other), is_trunk) {
                    (true, _) => self.head.merge(&other),
                    (false, true) => other.graft(&self.head),
                    (false, false) => self.head.graft(&other),
                };
                // Data nodes must not get the trunk without this node's changes to it.
                may_wait &= self.checkout.belongs_to(&merged);
                self.checkout.rebase(&self.head, &merged);
                self.head = merged;
            }
        }
        self.graft_stored_rules();
        let awaits_head = self.head.is_empty() && peers.iter().any(|it| !it.digests.is_empty());
        let Some(output) = self.output.as_ref().filter(|_| !awaits_head) else { return false };
        if self.revived_at.take_if(|at| now - *at > SILENT_HOST_TIMEOUT).is_some() {
            self.checkout.revived_keys.clear();
        }
        let base = self.commit_base();
        let mut commit = Commit::prepare(&base, &self.checkout, output, peers);
        if is_overwrite {
            commit.overwrite_all();
        } else if peers.is_empty() && !is_alone {
            commit.keep_unread_files();
        }
        if may_wait
            && commit.is_contested()
            && now - *self.contested_since.get_or_insert(now) < CONTESTED_DELAY
        {
            return false;
        }
        if !commit.checkout.revived_keys.is_subset(&self.checkout.revived_keys) {
            self.revived_at = Some(now);
        }
        (self.head, self.checkout) = commit.finish();
        self.contested_since = None;
        self.is_starting = false;
        self.stopped_peers.clear();
        true
    }

    /// Returns the revision that the next read is compared with. A new node may have reached no peer.
    fn commit_base(&self) -> Revision {
        match self.checkout.may_lack_files(&self.head) {
            true => self.stored_rules.merge_into(&self.head),
            false => self.head.clone(),
        }
    }

    /// Covers the rules that arrive after this node has started its own chain, as when a node that it
    /// cannot reach refills the store.
    fn graft_stored_rules(&mut self) {
        if !self.checkout.is_new_to(&self.head) {
            let grafted = self.stored_rules.graft_onto(&self.head);
            self.checkout.rebase(&self.head, &grafted);
            self.checkout
                .initial_keys
                .extend(self.head.differences(&grafted).map(|it| it.0.to_string()));
            self.head = grafted;
        }
    }

    pub(super) fn announcement(&self, peers: &[Vote]) -> Announcement {
        let Checkout { divergences, digests, .. } = &self.checkout;
        // Nodes with their own Docker engines are expected to differ.
        let held_back = divergences.keys().filter(|key| {
            let provider = split_object_key(key).0;
            let is_disputed = || peers.iter().any(|vote| vote.differs(provider, digests));
            !is_derived(key) && (is_deployed(provider) || !is_disputed())
        });
        let mut vote = Vote::new(&self.checkout);
        vote.is_starting = self.is_starting;
        Announcement {
            revision: self.head.name(),
            output: vote,
            held_back: abridge(held_back.map(|key| describe(key))),
        }
    }
}

/// Returns what the other running control nodes announce, by name.
pub(super) fn announcements(cluster: &Cluster) -> Vec<(String, Announcement)> {
    let all = cluster.announcements(TOPIC).into_iter();
    all.filter_map(|(name, it)| Some((name, serde_json::from_value(it?).ok()?))).collect()
}

/// Returns the votes of the other control nodes that this node or a data node reaches.
pub(super) fn votes(cluster: &Cluster, stopped_peers: &BTreeSet<String>) -> Vec<Vote> {
    let mut votes: BTreeMap<_, _> = cluster.head.relayed_votes.younger_than(LIVENESS_TIMEOUT);
    votes.remove(&cluster.node_name());
    for (name, Announcement { output: mut vote, .. }) in announcements(cluster) {
        vote.has_stopped = stopped_peers.contains(&name);
        votes.insert(name, vote);
    }
    votes.into_values().collect()
}

/// Stores the result before any node sees it. Returns `true` if the output has been committed.
pub(super) async fn update(cluster: &Cluster, update: Update) -> bool {
    let cluster = cluster.clone();
    let task = spawn_blocking(move || {
        let writer = &mut *cluster.head.writer.lock().unwrap_or_else(PoisonError::into_inner);
        if cluster.data_nodes.is_retired() {
            return false;
        }
        if let Update::Read { stopped_peers, .. } = &update {
            writer.stopped_peers.clone_from(stopped_peers);
        }
        let peers = votes(&cluster, &writer.stopped_peers);
        let is_alone = peers.is_empty() && cluster.membership.list().len() <= 1;
        let (id, checkout) = (writer.head.id.clone(), writer.checkout.clone());
        let is_committed = writer.apply(update, &peers, is_alone, Instant::now());
        if id != writer.head.id || checkout != writer.checkout || writer.file.error.is_some() {
            writer.file.store(&writer.head, &writer.checkout);
        }
        let rules = writer.checkout.unconfirmed_access_rules(&writer.commit_base());
        cluster.head.access_rules.send_if_modified(|it| std::mem::replace(it, rules) != *it);
        let announcement = writer.announcement(&peers);
        cluster.announce(TOPIC, serde_json::json!(announcement));
        cluster.head.view.send_modify(|view| {
            if id != writer.head.id {
                view.earlier.push_front(std::mem::replace(&mut view.head, writer.head.clone()));
                view.earlier.truncate(EARLIER_HEADS_MAX);
            }
            if is_committed {
                view.committed.clone_from(&writer.output);
            }
            view.announcement = announcement;
            view.checkout.clone_from(&writer.checkout);
            view.needs_retry = writer.contested_since.is_some() || writer.file.error.is_some();
        });
        is_committed
    });
    task.await.unwrap_or_default()
}

/// Handles a request below [`super::transfer::PATH`].
pub(crate) async fn handle_request(
    cluster: &Cluster,
    operation: &str,
    body: Bytes,
    is_from_data_node: bool,
) -> (StatusCode, Bytes) {
    if is_from_data_node && cluster.head.offer().is_none() {
        return (StatusCode::SERVICE_UNAVAILABLE, Bytes::new());
    }
    cluster.head.is_served.fetch_or(is_from_data_node, Ordering::Relaxed);
    let response = match operation {
        "head" => serve_summary(cluster, &body),
        "objects" => run_blocking(cluster, body, serve_objects).await,
        "removal" => RemovalNotice::apply(cluster, &body).map(|()| Vec::new()),
        "vote" => seal::open_vote(cluster, &body).map(|(name, vote)| {
            cluster.head.relayed_votes.insert(name, vote);
            Vec::new()
        }),
        "relay" => merge_relayed(cluster, body).await,
        _ => Err(StatusCode::NOT_FOUND),
    };
    response.map_or_else(|status| (status, Bytes::new()), |it| (StatusCode::OK, it.into()))
}

async fn run_blocking<T: Send + 'static>(
    cluster: &Cluster,
    body: Bytes,
    handler: fn(&Cluster, &Bytes) -> Result<T, StatusCode>,
) -> Result<T, StatusCode> {
    let cluster = cluster.clone();
    spawn_blocking(move || handler(&cluster, &body))
        .await
        .unwrap_or(Err(StatusCode::INTERNAL_SERVER_ERROR))
}

fn serve_summary(cluster: &Cluster, known_id: &[u8]) -> Result<Vec<u8>, StatusCode> {
    let head = cluster.head.view.borrow().head.clone();
    let seal = seal::seal(cluster, seal::REVISION, &head.id)?;
    let mut summary =
        Summary::new(&head, known_id, seal, cluster.head.is_served.load(Ordering::Relaxed));
    summary.member = Some(cluster.membership.member_id);
    let vote = cluster.head.view.borrow().announcement.output.clone();
    summary.vote = Some(seal::seal_vote(cluster, &vote)?);
    summary.removals = RemovalNotice::new(cluster);
    Ok(serde_json::to_vec(&summary).unwrap_or_default())
}

fn serve_objects(cluster: &Cluster, body: &Bytes) -> Result<Vec<u8>, StatusCode> {
    let request: ObjectsRequest =
        serde_json::from_slice(body).map_err(|_| StatusCode::BAD_REQUEST)?;
    Ok(request.respond(&cluster.head.find(&request.id)?, PAGE_BYTES))
}

async fn merge_relayed(cluster: &Cluster, body: Bytes) -> Result<Vec<u8>, StatusCode> {
    let other = run_blocking(cluster, body, verify_relayed).await?;
    let head = cluster.head.view.borrow().head.clone();
    if !head.descends_from(&other) {
        update(cluster, Update::Merge { other, is_trunk: true }).await;
    }
    Ok(Vec::new())
}

/// A data node can pass on only a revision that a member has served, whole and unchanged.
fn verify_relayed(cluster: &Cluster, body: &Bytes) -> Result<Revision, StatusCode> {
    let delta = Delta::<Relay>::decode(body).ok_or(StatusCode::BAD_REQUEST)?;
    if seal::open(cluster, seal::REVISION, delta.context.seal.as_bytes())? != delta.id {
        return Err(StatusCode::FORBIDDEN);
    }
    let base = cluster.head.find(&delta.context.base)?;
    delta.apply(&base).filter(|it| it.id == delta.id).ok_or(StatusCode::BAD_REQUEST)
}

pub(super) const TOPIC: &str = "dataRevision";
const EARLIER_HEADS_MAX: usize = 16;
/// Nodes sample a changing source at different moments. The delay lets the slower one catch up
/// instead of committing a state that the faster one has skipped. It also covers a heartbeat.
const CONTESTED_DELAY: Duration = Duration::from_secs(2);
/// The Docker provider notices a silent host within 25 s.
const SILENT_HOST_TIMEOUT: Duration = Duration::from_secs(30);
