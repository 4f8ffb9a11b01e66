//! Connects the replicated store to the objects that serve requests.

use std::sync::Arc;

use cluster::Cluster;
use config::static_config::StaticConfiguration;
use routing::compile::RuntimeStatus;

use crate::bans::Bans;
use crate::cache_purges::CachePurges;
use crate::machine_drains::MachineDrains;
use crate::server_overrides::ServerOverrides;
use crate::waf_findings_store::WafFindingsStore;
use crate::{exclusive_data_dir, session_revocations};

/// Lives as long as the process. Clones share their state.
#[derive(Clone)]
pub struct DurableState {
    pub overrides: ServerOverrides,
    pub machines: MachineDrains,
    bans: Bans,
    /// A standalone node has no other caches to purge.
    purges: Option<CachePurges>,
    /// Each node stores its own, if it has a data directory to itself.
    waf_findings: Option<WafFindingsStore>,
}

impl DurableState {
    /// Applies the stored state, and from now on every change to it.
    pub fn start(cluster: &Cluster, configuration: &StaticConfiguration) -> Self {
        let store = cluster.replicated_store();
        session_revocations::start(store);
        Self {
            overrides: ServerOverrides::start(cluster),
            machines: MachineDrains::start(cluster),
            bans: Bans::start(store),
            purges: (cluster.has_peers() || cluster.is_data_node())
                .then(|| CachePurges::start(store)),
            waf_findings: exclusive_data_dir(configuration).map(|it| WafFindingsStore::start(&it)),
        }
    }

    /// Applies the state to a new configuration, before it serves requests.
    pub fn attach_runtime(&self, runtime: &Arc<RuntimeStatus>) {
        self.overrides.attach_runtime(runtime);
        self.machines.attach_runtime(runtime);
        self.bans.attach_runtime(runtime);
        if let Some(purges) = &self.purges {
            purges.attach_runtime(runtime);
        }
        if let Some(waf_findings) = &self.waf_findings {
            waf_findings.attach_runtime(runtime);
        }
    }

    /// Completes the reads and writes that otherwise happen in the background.
    pub async fn flush(&self) {
        if let Some(waf_findings) = &self.waf_findings {
            waf_findings.flush().await;
        }
    }
}
