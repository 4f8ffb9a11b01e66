//! Lets a starting control node borrow the routes of shared catalogs that it cannot read yet.
//!
//! Only a ready peer lends, so nodes that start together neither wait for each other nor serve a
//! stored copy of unknown age. A copy that is in use stays when that peer stops.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Cluster, ProviderOutput, Revision, SourceKind, split_object_key};
use config::static_config::{PROVIDER_KINDS, StaticConfiguration};
use control::{ControlPlaneState, ExportedProviderConfig, FragmentDecoder, PeerCatalogs};
use serde::{Deserialize, Serialize};
use tasks::spawn_blocking;
use tokio::sync::watch;

use crate::data_node::decode_objects;

/// What a ready control node announces about its shared catalogs.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Offer {
    /// The providers of its sites.
    served: BTreeSet<String>,
    /// The providers whose objects are in the revision.
    committed: BTreeSet<String>,
}

/// Tells the peers which catalogs this node has. `has_committed` follows its first commit.
pub(crate) fn announce(cluster: &Cluster, state: &ControlPlaneState, has_committed: bool) {
    let mut offer = Offer::default();
    let is_ready = state.readiness.is_configured();
    let deliveries = state.updates.iter().filter(|update| !update.is_partial);
    for update in deliveries.filter(|update| is_ready && is_shared(&update.provider)) {
        let all = &update.configuration;
        if all.http.routers.len() + all.tcp.routers.len() + all.udp.routers.len() > 0 {
            offer.served.insert(update.provider.to_string());
        }
        if has_committed {
            offer.committed.insert(update.provider.to_string());
        }
    }
    cluster.announce(TOPIC, serde_json::json!(offer));
}

/// Returns what the peers have, and keeps it up to date until all shared catalogs have delivered.
/// Returns `None` for a node without such a catalog.
pub async fn subscribe(
    cluster: &Cluster,
    configuration: &StaticConfiguration,
    state: watch::Receiver<Arc<ControlPlaneState>>,
) -> Option<watch::Receiver<Arc<PeerCatalogs>>> {
    let mut enabled =
        PROVIDER_KINDS.iter().filter(|kind| (kind.is_enabled)(&configuration.providers));
    enabled.find(|kind| is_shared(kind.name))?;
    cluster.fetch_first_head().await;
    let (sender, receiver) = watch::channel(Arc::default());
    let mut borrower = Borrower::default();
    borrower.refresh(cluster, &sender).await;
    let cluster = cluster.clone();
    tasks::spawn(async move {
        while !has_all_catalogs(&state) {
            borrower.refresh(&cluster, &sender).await;
            tokio::time::sleep(INTERVAL).await;
        }
        // Frees the copies without causing an evaluation.
        sender.send_if_modified(|catalogs| {
            *catalogs = Arc::default();
            false
        });
    });
    Some(receiver)
}

#[derive(Default)]
struct Borrower {
    revision: String,
    /// Every provider that a peer has offered since this node started.
    providers: BTreeSet<String>,
    served: BTreeSet<String>,
    decoder: FragmentDecoder,
}

impl Borrower {
    async fn refresh(&mut self, cluster: &Cluster, sender: &watch::Sender<Arc<PeerCatalogs>>) {
        let Offer { served, mut committed } = combined_offer(cluster);
        // A stored head may lack protection that was added since.
        if !cluster.has_fetched_peer_head() {
            committed.clear();
        }
        let head = cluster.head_revision();
        let providers = &self.providers | &committed;
        if head.name() == self.revision && providers == self.providers && served == self.served {
            return;
        }
        self.revision = head.name();
        self.providers.clone_from(&providers);
        self.served.clone_from(&served);
        let mut decoder = std::mem::take(&mut self.decoder);
        let task = spawn_blocking(move || (decode(&head, &providers, &mut decoder), decoder));
        let Ok((configs, decoder)) = task.await else { return };
        self.decoder = decoder;
        let configs = configs.unwrap_or_else(|error| {
            tracing::error!(%error, "failed to decode the cluster's copy of the catalogs");
            sender.borrow().configs.clone()
        });
        sender.send_replace(Arc::new(PeerCatalogs { served, configs }));
    }
}

fn combined_offer(cluster: &Cluster) -> Offer {
    let mut combined = Offer::default();
    for value in cluster.announcements(TOPIC).into_iter().filter_map(|(_, value)| value) {
        let offer: Offer = serde_json::from_value(value).unwrap_or_default();
        combined.served.extend(offer.served);
        combined.committed.extend(offer.committed);
    }
    combined
}

fn decode(
    head: &Revision,
    providers: &BTreeSet<String>,
    decoder: &mut FragmentDecoder,
) -> anyhow::Result<Vec<ExportedProviderConfig>> {
    if providers.is_empty() {
        return Ok(Vec::new());
    }
    let objects = head.objects().filter(|(key, _)| {
        let provider = split_object_key(key).0;
        providers.contains(provider)
            || provider == ProviderOutput::INTERNAL
            || ProviderOutput::DEFAULT_TLS_KEYS.contains(key)
    });
    let mut configs = decode_objects(objects, decoder)?;
    // The file provider must be there even if it is empty: its default TLS options are then invalid.
    for provider in providers.iter().map(String::as_str).chain(["file"]) {
        if configs.iter().all(|config| config.provider != provider) {
            configs.push(ExportedProviderConfig::empty(provider));
        }
    }
    Ok(configs)
}

fn has_all_catalogs(state: &watch::Receiver<Arc<ControlPlaneState>>) -> bool {
    let state = state.borrow();
    let mut catalogs = state.providers.iter().filter(|provider| is_shared(&provider.name));
    state.generation > 0 && catalogs.all(|provider| provider.updated_at.is_some())
}

/// Returns `true` if all nodes query one service for this provider.
fn is_shared(provider: &str) -> bool {
    SourceKind::of(provider) == SourceKind::Catalog || provider == "http"
}

const TOPIC: &str = "catalogs";
const INTERVAL: Duration = Duration::from_millis(250);
