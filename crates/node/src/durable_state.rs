//! Connects the replicated store to the objects that serve requests.

use std::sync::Arc;

use cluster::Cluster;
use routing::compile::RuntimeStatus;

use crate::bans::Bans;
use crate::cache_purges::CachePurges;
use crate::server_overrides::ServerOverrides;
use crate::session_revocations;

/// Lives as long as the process. Clones share their state.
#[derive(Clone)]
pub struct DurableState {
    pub overrides: ServerOverrides,
    bans: Bans,
    /// A standalone node has no other caches to purge.
    purges: Option<CachePurges>,
}

impl DurableState {
    /// Applies the stored state, and from now on every change to it.
    pub fn start(cluster: &Cluster) -> Self {
        let store = cluster.records();
        session_revocations::start(store);
        Self {
            overrides: ServerOverrides::start(cluster),
            bans: Bans::start(store),
            purges: (cluster.has_peers() || cluster.is_data()).then(|| CachePurges::start(store)),
        }
    }

    /// Applies the state to a new configuration, before it serves requests.
    pub fn prepare(&self, runtime: &Arc<RuntimeStatus>) {
        self.overrides.prepare(runtime);
        self.bans.prepare(runtime);
        if let Some(purges) = &self.purges {
            purges.prepare(runtime);
        }
    }
}
