//! Repeats each cache purge on all nodes.
//!
//! Caches are in memory, so a record only matters to a node that is running but unreachable.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use cache::{CacheStore, PurgeRelay, PurgeSelector};
use replication::kinds::PURGES_PREFIX;
use replication::{Event, ReplicatedStore, Update};
use routing::compile::RuntimeStatus;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::mpsc;

#[derive(Clone)]
pub(crate) struct CachePurges {
    store: ReplicatedStore,
    runtime: Arc<Mutex<Arc<RuntimeStatus>>>,
    /// The keys of this process's purges are this prefix and a number.
    local_key_prefix: Arc<str>,
    purge_count: Arc<AtomicU64>,
}

/// The stored form of a [`PurgeSelector`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Selector {
    All,
    Tag(String),
    /// Host, port and request target.
    Url(String, String, String),
    Prefix(String, String, String),
}

impl From<PurgeSelector> for Selector {
    fn from(selector: PurgeSelector) -> Self {
        match selector {
            PurgeSelector::All => Self::All,
            PurgeSelector::Tag(tag) => Self::Tag(tag),
            PurgeSelector::Address { host, port, target } => Self::Url(host, port, target),
            PurgeSelector::Beginning { host, port, target } => Self::Prefix(host, port, target),
        }
    }
}

impl From<Selector> for PurgeSelector {
    fn from(selector: Selector) -> Self {
        match selector {
            Selector::All => Self::All,
            Selector::Tag(tag) => Self::Tag(tag),
            Selector::Url(host, port, target) => Self::Address { host, port, target },
            Selector::Prefix(host, port, target) => Self::Beginning { host, port, target },
        }
    }
}

impl CachePurges {
    pub(crate) fn start(store: &ReplicatedStore) -> Self {
        let purges = Self {
            store: store.clone(),
            runtime: Arc::default(),
            local_key_prefix: format!("{PURGES_PREFIX}{:016x}-", fastrand::u64(..)).into(),
            purge_count: Arc::default(),
        };
        // The store's limit for purges bounds this queue.
        let (sender, queue) = mpsc::unbounded_channel();
        // Existing records are older than the caches.
        let is_new = Arc::new(AtomicBool::new(false));
        let (own_prefix, applies) = (Arc::clone(&purges.local_key_prefix), Arc::clone(&is_new));
        store.subscribe(PURGES_PREFIX, move |event| {
            if let Event::Changed(record) = event
                && applies.load(Ordering::SeqCst)
                && !record.key.starts_with(&*own_prefix)
            {
                let _ = sender.send(record.value.clone());
            }
        });
        is_new.store(true, Ordering::SeqCst);
        tasks::spawn(purges.clone().apply_remote_purges(queue));
        purges
    }

    pub(crate) fn attach_runtime(&self, runtime: &Arc<RuntimeStatus>) {
        *self.runtime.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(runtime);
        for (name, info) in &runtime.middlewares {
            if let Some(cache) = info.exposed_state.find::<CacheStore>() {
                cache.set_purge_relay(|| self.build_relay(name.clone()));
            }
        }
    }

    fn build_relay(&self, middleware: String) -> PurgeRelay {
        // The runtime owns the cache, so the cache must not own the runtime.
        let Self { store, local_key_prefix, purge_count, runtime: _ } = self.clone();
        Box::new(move |selectors| {
            let selectors: Vec<Selector> = selectors.iter().cloned().map(Into::into).collect();
            let value = json!({"middleware": middleware, "selectors": selectors});
            let key = format!("{local_key_prefix}{}", purge_count.fetch_add(1, Ordering::Relaxed));
            let write =
                store.put(&key, Update { value, expires_at: Some(auth::unix_now() + TTL_SECONDS) });
            Box::pin(async { write.await.map(drop).map_err(|error| error.to_string()) })
        })
    }

    /// Applies the purges of other nodes. One scan of a cache serves all that are waiting.
    async fn apply_remote_purges(self, mut queue: mpsc::UnboundedReceiver<Value>) {
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, usize::MAX).await > 0 {
            let runtime = Arc::clone(&self.runtime.lock().unwrap_or_else(PoisonError::into_inner));
            let by_middleware = group_by_middleware(std::mem::take(&mut batch));
            let purge = move || {
                for (name, selectors) in by_middleware {
                    let info = runtime.middlewares.get(&name);
                    info.and_then(|it| it.exposed_state.find::<CacheStore>())
                        .map(|it| it.purge(&selectors));
                }
            };
            let _ = tasks::spawn_blocking(purge).await;
        }
    }
}

/// Collects the selectors by middleware. An unknown selector, or too many, purge everything.
fn group_by_middleware(purges: Vec<Value>) -> HashMap<String, Vec<PurgeSelector>> {
    let mut groups: HashMap<String, Vec<PurgeSelector>> = HashMap::new();
    for purge in purges {
        let name = purge["middleware"].as_str().unwrap_or_default();
        let selectors = Vec::<Selector>::deserialize(&purge["selectors"]);
        let selectors = selectors.unwrap_or_else(|_| vec![Selector::All]);
        groups.entry(name.to_owned()).or_default().extend(selectors.into_iter().map(Into::into));
    }
    for selectors in groups.values_mut().filter(|selectors| selectors.len() > SELECTORS_MAX) {
        *selectors = vec![PurgeSelector::All];
    }
    groups
}

/// A node that is cut off for longer misses the purge.
const TTL_SECONDS: u64 = 24 * 3600;
/// A scan compares each response with each selector.
const SELECTORS_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_purge_selectors_parse_and_an_unknown_selector_purges_the_whole_cache() {
        let known =
            json!([{"tag": "a"}, {"url": ["a.org", "", "/b"]}, {"prefix": ["a.org", "81", "/"]}]);
        let groups = group_by_middleware(vec![
            json!({"middleware": "one@file", "selectors": known}),
            json!({"middleware": "two@file", "selectors": [{"future": 1}]}),
        ]);
        let urls = ["https://a.org/b", "http://a.org:81/*"].map(PurgeSelector::parse_url);
        let expected = [Some(PurgeSelector::Tag("a".to_owned()))].into_iter().chain(urls).flatten();
        assert_eq!(groups["one@file"], expected.collect::<Vec<_>>());
        assert_eq!(groups["two@file"], [PurgeSelector::All]);
    }
}
