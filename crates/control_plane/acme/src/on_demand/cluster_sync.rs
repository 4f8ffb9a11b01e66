//! Replication of on-demand certificates: every node stores all files, and one node orders.
//!
//! 100,000 certificates are too many for the cluster's in-memory objects. Nodes therefore publish
//! only recent events, in a small ring of keys, and fetch the files they lack.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::store::WriteCondition;
use tokio::time::timeout;
use util::{hex, unix_seconds};

use super::OnDemandCache;
use crate::cluster_handles::CertReplicationHandles;
use crate::environment;
use crate::storage::{CertificateFiles, DomainHash};

/// Replicates one resolver's on-demand certificates between nodes.
pub(crate) struct OnDemandReplicator {
    handles: CertReplicationHandles,
    resolver: String,
    /// The ring slot for the next event.
    next_slot: Cell<u8>,
}

/// An on-demand event from another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct OnDemandEvent {
    pub(crate) resolver: String,
    node: String,
    /// Unix seconds.
    time: u64,
    pub(super) what: OnDemandEventKind,
    pub(crate) names: Vec<String>,
    /// Whether only a handshake wants the certificate.
    #[serde(default, rename = "isForClient")]
    pub(super) is_for_client: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum OnDemandEventKind {
    /// One certificate is requested for these domains.
    Wanted,
    /// The certificate was issued.
    Issued,
    /// An operator deleted these domains.
    Forgotten,
}

impl OnDemandEvent {
    /// Parses an event. Returns `None` if it is stale or from this node.
    pub(crate) fn parse(value: &Value, own_node: &str) -> Option<Self> {
        let news = Self::deserialize(value).ok()?;
        let age = unix_seconds(environment::now()).abs_diff(news.time);
        (news.node != own_node && age < EVENT_TTL_SECS).then_some(news)
    }
}

impl OnDemandEvent {
    /// Returns `true` if the event reports an issued certificate.
    pub(crate) fn is_issuance(&self) -> bool {
        self.what == OnDemandEventKind::Issued
    }
}

impl OnDemandReplicator {
    pub(crate) fn new(handles: &CertReplicationHandles, resolver: &str) -> Self {
        Self { handles: handles.clone(), resolver: resolver.to_owned(), next_slot: Cell::new(0) }
    }

    /// Publishes an event to the other nodes.
    pub(super) fn announce(&self, what: OnDemandEventKind, names: &[String]) {
        self.publish(self.build_event(what, names));
    }

    /// Asks the other nodes to queue an order. `deadline` is set if only a handshake wants it.
    pub(super) fn announce_order(&self, names: &[String], deadline: Option<SystemTime>) {
        let event = self.build_event(OnDemandEventKind::Wanted, names);
        self.publish(OnDemandEvent { is_for_client: deadline.is_some(), ..event });
    }

    fn build_event(&self, what: OnDemandEventKind, names: &[String]) -> OnDemandEvent {
        OnDemandEvent {
            resolver: self.resolver.clone(),
            node: self.handles.node.clone(),
            time: unix_seconds(environment::now()),
            what,
            names: names.to_vec(),
            is_for_client: false,
        }
    }

    fn publish(&self, event: OnDemandEvent) {
        let slot = self.next_slot.get();
        self.next_slot.set(slot.wrapping_add(1));
        let node = self.handles.node.replace('/', "-");
        let key = format!("{EVENT_PREFIX}{}-{node}/{slot}", hex::encode(self.resolver.as_bytes()));
        let put = self.handles.store.put(&key, json!(event), WriteCondition::Any);
        tasks::spawn(async move {
            if let Err(error) = put.await {
                tracing::error!(%error, "failed to announce a certificate to other nodes");
            }
        });
    }

    /// Returns `true` if this node is responsible for the certificate with these domains.
    pub(super) fn is_responsible(&self, names: &[String]) -> bool {
        (self.handles.live_rank)(&names.join(" ")) == 0
    }

    /// Fetches the certificate for a domain, if another node has a newer one.
    pub(super) async fn fetch(&self, disk: &Arc<CertificateFiles>, domain_hash: DomainHash) {
        let mut next = Some(domain_hash);
        // The file of an additional domain points to that of the main domain.
        for _ in 0..2 {
            let Some(domain_hash) = next.take() else { return };
            let path = format!("{}/{}", hex::encode(self.resolver.as_bytes()), domain_hash.hex());
            let found =
                timeout(TIMEOUT, (self.handles.query_peers)(path)).await.unwrap_or_default();
            let disk = Arc::clone(disk);
            let taken = environment::run_blocking(move || {
                let taken = found.into_iter().filter_map(|bytes| disk.import(&domain_hash, &bytes));
                taken.flatten().last()
            });
            next = taken.await.ok().flatten();
        }
    }

    /// Fetches all certificates that this node lacks, and the visits that it has not seen.
    pub(super) async fn catch_up(&self, disk: &Arc<CertificateFiles>) {
        let path = format!("{}/{INDEX}", hex::encode(self.resolver.as_bytes()));
        let indexes = timeout(INDEX_TIMEOUT, (self.handles.query_peers)(path)).await;
        for index in indexes.unwrap_or_default() {
            for domain_hash in disk.index.merge_peer_index(&index) {
                self.fetch(disk, domain_hash).await;
            }
        }
    }
}

/// Handles an RPC request from another node.
pub(super) fn handle_rpc(
    cert_caches: &HashMap<String, Arc<OnDemandCache>>,
    path: &str,
) -> Option<Vec<u8>> {
    let (resolver, what) = path.split_once('/')?;
    let (_, on_demand_cache) =
        cert_caches.iter().find(|(name, _)| hex::encode(name.as_bytes()) == resolver)?;
    match what {
        INDEX => Some(on_demand_cache.files.index.to_bytes()),
        hash => on_demand_cache.files.read_raw(&DomainHash::from_hex(hash)?),
    }
}

const EVENT_PREFIX: &str = "demands/";
const INDEX: &str = "index";
/// Older events are covered by the other nodes' indexes.
const EVENT_TTL_SECS: u64 = 10 * 60;
const INDEX_TIMEOUT: Duration = Duration::from_secs(60);
/// Short, because a handshake may be waiting.
const TIMEOUT: Duration = Duration::from_secs(2);
