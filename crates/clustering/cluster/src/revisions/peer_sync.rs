//! Keeps the heads of the control nodes equal. Heartbeats name each node's head, and a node fetches
//! and merges those that differ from its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clients::{HttpRequestError, OutboundHttpClient};
use futures_util::future::join_all;
use tasks::spawn_blocking;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::access_rules::{RECORD_PREFIX, StoredRules};
use super::head::{TOPIC, Update, announcements, update, votes};
use super::output::{AccessRules, ProviderOutput};
use super::transfer::{TransferError, fetch};
use super::tree::Revision;
use crate::Cluster;
use crate::heartbeats::TIMEOUT;
use crate::membership::{NodeInfo, NodeStatus};

impl Cluster {
    /// Commits what has changed since this control node's last read of its providers.
    pub async fn commit_output(&self, output: Arc<ProviderOutput>) {
        let stopped_peers = self.fetch_peer_heads(FETCH_BEFORE_COMMIT_TIMEOUT).await;
        update(self, Update::Read { output, stopped_peers }).await;
    }

    /// Lets the other nodes agree without this one, while these providers prevent its first commit.
    pub async fn abstain(&self, providers: BTreeSet<String>) {
        update(self, Update::Abstain(providers)).await;
    }

    /// Returns this control node's head, which includes the commits of its peers.
    pub fn head_revision(&self) -> Revision {
        self.head.view.borrow().head.clone()
    }

    /// Returns `true` if the head is more than what an earlier process has stored.
    pub fn has_fetched_peer_head(&self) -> bool {
        let own = self.head.view.borrow().head.name();
        let is_equal = announcements(self).iter().any(|(_, peer)| peer.revision == own);
        !own.is_empty() && (is_equal || self.head.has_fetched.load(Ordering::Relaxed))
    }

    /// Makes this node's output the head. Returns its name, or `None` if there is no output.
    pub(crate) async fn publish_output(&self) -> Option<String> {
        self.fetch_peer_heads(FETCH_BEFORE_COMMIT_TIMEOUT).await;
        update(self, Update::Overwrite).await.then(|| self.head.view.borrow().head.name())
    }

    /// Subscribes to the cluster's access rules that this control node may have joined without.
    pub fn subscribe_access_rules(&self) -> watch::Receiver<AccessRules> {
        self.head.access_rules.subscribe()
    }

    /// Gives a starting node the heads and announcements of its peers before its first request.
    pub async fn fetch_first_head(&self) {
        let is_probed = || self.membership.lock_table().peers.iter().all(|it| it.is_probed);
        let probed = async {
            while !is_probed() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let _ = timeout(TIMEOUT, probed).await;
        self.fetch_peer_heads(FIRST_FETCH_TIMEOUT).await;
    }

    /// Reads the replicated access rules, and starts keeping them and the head up to date.
    pub(crate) async fn share_access_rules(&self) {
        let (sender, mut records) = watch::channel(());
        self.replicated_store.subscribe(RECORD_PREFIX, move |_| sender.send_replace(()));
        records.mark_unchanged();
        let (cluster, mut stored) = (self.clone(), load_stored_rules(self).await);
        self.spawn_while_member(async move {
            let (mut views, mut last_id) = (cluster.head.view.subscribe(), String::new());
            loop {
                let head = views.borrow_and_update().head.clone();
                stored.write(&cluster.replicated_store, &head, head.id != last_id).await;
                last_id = head.id;
                tokio::select! {
                    biased;
                    Ok(()) = records.changed() => stored = load_stored_rules(&cluster).await,
                    _ = views.changed() => {}
                }
            }
        });
    }

    /// Avoids most forks. A slow peer's head is merged later. Returns the peers that refused the
    /// connection.
    async fn fetch_peer_heads(&self, time_limit: Duration) -> BTreeSet<String> {
        let fetches = announcements(self).into_iter().map(|(name, _)| async move {
            let client = client_for(self, &name)?;
            let result = timeout(time_limit, merge_head(self, &client, &mut None)).await.ok()?;
            matches!(result, Err(TransferError::Request(HttpRequestError::Connect { .. })))
                .then_some(name)
        });
        join_all(fetches).await.into_iter().flatten().collect()
    }

    /// Returns `true` if the providers of all running control nodes are known to deliver the same.
    pub fn has_uniform_output(&self) -> bool {
        let (own, peers) = (self.head.offer(), announcements(self));
        let own = own.as_ref().map(|(_, output)| &output.digests);
        peers.len() == self.announcements(TOPIC).len()
            && peers.iter().all(|(_, it)| Some(&it.output.digests) == own)
    }

    /// Adds the heads to a list of control nodes.
    pub(crate) fn add_heads(&self, nodes: &mut [NodeInfo]) {
        let own = (self.node_name(), self.head.view.borrow().announcement.clone());
        let has_data_nodes = self.has_data_nodes();
        for (name, announcement) in announcements(self).into_iter().chain([own]) {
            let Some(node) = nodes.iter_mut().find(|it| it.name == name) else { continue };
            node.config.revision = Some(announcement.revision).filter(|it| !it.is_empty());
            if has_data_nodes {
                node.config.held_back = announcement.held_back;
            }
        }
    }
}

/// Announces the stored head. Returns the task that follows the peers.
pub(crate) fn start(cluster: Cluster) -> impl Future<Output = ()> {
    let stored = serde_json::json!(cluster.head.view.borrow().announcement);
    cluster.announce(TOPIC, stored);
    async move {
        tokio::join!(follow_heads(&cluster), follow_members(&cluster));
    }
}

async fn follow_heads(cluster: &Cluster) {
    let (mut merged, mut partial) = (BTreeMap::new(), None);
    let mut changes = cluster.membership.announcement_changes.subscribe();
    loop {
        let peers = announcements(cluster);
        let peer_count = peers.len();
        let before = std::mem::take(&mut merged);
        for (name, announcement) in peers {
            let theirs = announcement.revision;
            let own = cluster.head.view.borrow().head.name();
            if !theirs.is_empty() && theirs != own && before.get(&name) != Some(&theirs) {
                let Some(client) = client_for(cluster, &name) else { continue };
                let silence = async {
                    while client_for(cluster, &name).is_some() {
                        sleep(INTERVAL).await;
                    }
                };
                let result = tokio::select! {
                    result = merge_head(cluster, &client, &mut partial) => result,
                    () = silence => Err(TransferError::Timeout),
                };
                if let Err(error) = result {
                    tracing::debug!(%error, "failed to fetch the revision of node {name}");
                    continue;
                }
            }
            merged.insert(name, theirs);
        }
        match merged.len() == peer_count {
            true => _ = changes.changed().await,
            false => sleep(INTERVAL).await,
        }
    }
}

/// What a node holds back depends on the other nodes.
async fn follow_members(cluster: &Cluster) {
    let (mut known_outputs, mut known_names) = (Vec::new(), Vec::new());
    loop {
        sleep(INTERVAL).await;
        let outputs = votes(cluster, &BTreeSet::new());
        let names = cluster.membership.control_node_names();
        let needs_retry = cluster.head.view.borrow().needs_retry;
        if known_names.iter().any(|it| !names.contains(it)) {
            update(cluster, Update::MemberRemoved).await;
        } else if needs_retry || outputs != known_outputs {
            update(cluster, Update::Retry).await;
        }
        (known_outputs, known_names) = (outputs, names);
    }
}

async fn load_stored_rules(cluster: &Cluster) -> Arc<StoredRules> {
    let store = cluster.replicated_store.clone();
    let rules =
        Arc::new(spawn_blocking(move || StoredRules::load(&store)).await.unwrap_or_default());
    update(cluster, Update::StoredRules(Arc::clone(&rules))).await;
    rules
}

/// `partial` keeps the progress of a failed transfer.
async fn merge_head(
    cluster: &Cluster,
    client: &OutboundHttpClient,
    partial: &mut Option<Revision>,
) -> Result<(), TransferError> {
    let own = || cluster.head.view.borrow().head.clone();
    let summary = fetch(client, partial.get_or_insert_with(own)).await?;
    let (own, other) = (own(), partial.take().unwrap_or_default());
    let has_revision = !other.is_empty();
    if !own.descends_from(&other) {
        let is_served = cluster.head.is_served.load(Ordering::Relaxed);
        let is_trunk = (summary.is_served, other.header.number, &other.id)
            > (is_served, own.header.number, &own.id);
        update(cluster, Update::Merge { other, is_trunk }).await;
    }
    cluster.head.has_fetched.fetch_or(has_revision, Ordering::Relaxed);
    Ok(())
}

fn client_for(cluster: &Cluster, name: &str) -> Option<Arc<OutboundHttpClient>> {
    let mut nodes = cluster.membership.list().into_iter();
    let node = nodes.find(|it| it.name == name && it.status != NodeStatus::Down)?;
    cluster.rpc.transfer_client(&node.address)
}

const INTERVAL: Duration = Duration::from_millis(250);
const FIRST_FETCH_TIMEOUT: Duration = Duration::from_secs(15);
const FETCH_BEFORE_COMMIT_TIMEOUT: Duration = Duration::from_millis(300);
