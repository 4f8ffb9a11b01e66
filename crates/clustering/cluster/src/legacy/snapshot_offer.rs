//! The whole configuration, which a control node offers to data nodes of earlier releases.
//!
//! Data nodes that report no format all download from one path, without their name. If their
//! formats need different documents, each document is readable in only one format, and they are
//! announced in turns until every node serves one.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use serde_json::Value;

use super::snapshot_order::{ConfigRevision, RevisionMessage};
use crate::state_file::StateFile;
use crate::{Cluster, content_version};

/// A snapshot in each format that data nodes need.
#[derive(Clone, Debug)]
pub(crate) struct PublishedConfiguration {
    pub current: EncodedConfig,
    /// For data nodes that report no format, the most likely first. Empty if there are none.
    pub legacy_configs: Vec<EncodedConfig>,
    pub routes: SnapshotRoutes,
    /// The name of the revision that it was made of. Empty if it is this node's own output.
    pub revision: String,
    /// The contents of referenced files, by version.
    pub files: HashMap<String, Bytes>,
    /// The ACME challenges that a node with this configuration can respond to.
    pub ready_challenges: Value,
}

/// What earlier releases order snapshots by.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotRoutes {
    /// The hash of the routes and their files.
    pub hash: String,
    /// Whether each router has access control.
    pub protection: BTreeMap<String, bool>,
    /// When this node got the routes, unless it had them before it started.
    pub changed_at: SystemTime,
}

impl SnapshotRoutes {
    pub(super) fn to_order(&self, node: &str) -> ConfigRevision {
        ConfigRevision::new(node, &self.hash, &self.protection, self.changed_at)
    }
}

/// An encoded configuration.
#[derive(Clone, Debug)]
pub(crate) struct EncodedConfig {
    pub(crate) version: String,
    pub content: Bytes,
}

impl EncodedConfig {
    pub(crate) fn new(content: Vec<u8>) -> Self {
        Self { version: content_version(&content), content: content.into() }
    }
}

impl PublishedConfiguration {
    pub(crate) fn has_version(&self, version: &str) -> bool {
        self.legacy_configs
            .iter()
            .chain([&self.current])
            .any(|document| document.version == version)
    }
}

/// The offer of a control node.
pub(crate) struct SnapshotOffer {
    state: Mutex<OfferState>,
    order_file: Arc<StateFile>,
}

impl Cluster {
    /// Offers a snapshot, or none. The caller must keep it up to date.
    pub(super) async fn offer_snapshot(&self, snapshot: Option<PublishedConfiguration>) {
        let offer = &self.data_nodes.snapshots;
        let new = snapshot.as_ref().map(|it| it.routes.to_order(&self.node_name()));
        let order = {
            let mut state = offer.lock_state();
            state.snapshot = snapshot.map(Arc::new);
            let Some(new) = new else { return };
            let order = match &state.order {
                Some(old)
                    if old.known_routes_hash() == new.known_routes_hash()
                        && old.node == new.node =>
                {
                    return;
                }
                Some(old) => new.with_predecessor(old),
                None => new,
            };
            state.order.insert(order).clone()
        };
        offer.order_file.store(&order).await;
    }
}

impl SnapshotOffer {
    pub(crate) async fn open(order_file: Arc<StateFile>) -> Self {
        let state = OfferState { order: order_file.load().await, ..OfferState::default() };
        Self { state: Mutex::new(state), order_file }
    }

    fn lock_state(&self) -> MutexGuard<'_, OfferState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_history(&self) -> bool {
        self.lock_state().order.is_some()
    }

    pub(crate) fn current(&self) -> Option<Arc<PublishedConfiguration>> {
        self.lock_state().snapshot.clone()
    }

    /// Returns the version that a node should serve, and its order. `stalled_for` is set for a node
    /// that reports no format.
    pub(crate) fn select_version(
        &self,
        active_version: &str,
        known_routes: Option<&str>,
        stalled_for: Option<Duration>,
    ) -> Option<(String, RevisionMessage)> {
        let (mut state, now) = (self.lock_state(), SystemTime::now());
        let offer = state.snapshot.clone()?;
        let version = match stalled_for {
            None => &offer.current.version,
            Some(_) if offer.legacy_configs.iter().any(|it| it.version == active_version) => {
                active_version
            }
            Some(stalled_for) => {
                &state.select_legacy_config(&offer, stalled_for, Instant::now())?.version
            }
        };
        let order = state.order.as_mut()?;
        order.clamp_change_time(now);
        // Those nodes ignore the routers.
        let known_routes = stalled_for.map_or(known_routes, |_| Some(&*offer.routes.hash));
        Some((version.to_owned(), order.to_message(known_routes, now)))
    }

    pub(crate) fn serve_download(&self, path: &str) -> Option<Bytes> {
        let state = self.lock_state();
        let offer = state.snapshot.as_ref()?;
        match path {
            CONFIG_PATH => Some(offer.current.content.clone()),
            LEGACY_CONFIG_PATH => Some(state.current_legacy_config(offer)?.content.clone()),
            _ => offer.files.get(path.strip_prefix(FILES_PATH)?).cloned(),
        }
    }
}

#[derive(Default)]
struct OfferState {
    snapshot: Option<Arc<PublishedConfiguration>>,
    order: Option<ConfigRevision>,
    legacy_index: usize,
    legacy_rotated_at: Option<Instant>,
    next_rotation_at: Option<Instant>,
}

impl OfferState {
    /// Returns the document that a data node without a format would download now.
    fn current_legacy_config<'a>(
        &self,
        offer: &'a PublishedConfiguration,
    ) -> Option<&'a EncodedConfig> {
        offer.legacy_configs.get(self.legacy_index.checked_rem(offer.legacy_configs.len())?)
    }

    /// Returns the document to announce to such a node, which has accepted none for `stalled_for`.
    fn select_legacy_config<'a>(
        &mut self,
        offer: &'a PublishedConfiguration,
        stalled_for: Duration,
        now: Instant,
    ) -> Option<&'a EncodedConfig> {
        if self.next_rotation_at.take_if(|next| *next <= now).is_some() {
            (self.legacy_index, self.legacy_rotated_at) =
                (self.legacy_index.wrapping_add(1), Some(now));
        }
        let is_over =
            self.legacy_rotated_at.is_none_or(|began| now - began >= LEGACY_ROTATION_INTERVAL);
        if offer.legacy_configs.len() > 1 && stalled_for >= LEGACY_ROTATION_INTERVAL && is_over {
            self.next_rotation_at.get_or_insert(now + LEGACY_ROTATION_DELAY);
        }
        self.current_legacy_config(offer).filter(|_| self.next_rotation_at.is_none())
    }
}

pub(super) const CONFIG_PATH: &str = "/v2/configuration";
/// Used by data nodes that report no format, and with control nodes that report no order.
pub(super) const LEGACY_CONFIG_PATH: &str = "/v1/configuration";
/// Followed by the version of a file.
pub(super) const FILES_PATH: &str = "/v1/files/";
/// A data node takes up to three seconds to confirm a configuration.
const LEGACY_ROTATION_INTERVAL: Duration = Duration::from_secs(4);
/// Downloads of the announced document begin before another one takes its path.
const LEGACY_ROTATION_DELAY: Duration = Duration::from_millis(750);

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(legacy: &[&str]) -> PublishedConfiguration {
        PublishedConfiguration {
            current: EncodedConfig::new(b"current".to_vec()),
            legacy_configs: legacy
                .iter()
                .map(|it| EncodedConfig::new(it.as_bytes().to_vec()))
                .collect(),
            routes: SnapshotRoutes {
                hash: String::new(),
                protection: BTreeMap::new(),
                changed_at: SystemTime::UNIX_EPOCH,
            },
            revision: String::new(),
            files: HashMap::new(),
            ready_challenges: Value::Null,
        }
    }

    #[test]
    fn next_legacy_config_format_is_offered_if_a_node_keeps_waiting_for_5_seconds() {
        let (mut offers, offer, start) =
            (OfferState::default(), offer(&["2", "1"]), Instant::now());
        let mut check = |second: u64, waiting: u64, expected: Option<&str>| {
            let [now, waiting] = [second, waiting].map(Duration::from_secs);
            let announced = offers.select_legacy_config(&offer, waiting, start + now);
            assert_eq!(
                announced.map(|it| &it.content[..]),
                expected.map(str::as_bytes),
                "{second}"
            );
        };
        check(0, 0, Some("2"));
        check(3, 3, Some("2"));
        check(4, 4, None);
        check(5, 5, Some("1"));
        check(60, 0, Some("1"));
        check(64, 4, None);
        check(65, 5, Some("2"));
    }
}
