//! What the scheduler takes from its process: the wall clock, threads, local stores, and the link
//! to the control plane. `simulation/` replaces them.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use provider_api::{ProviderContext, ProviderSignal, UnmergedProviderConfig};
use storage::store::{DirectoryStore, Store};
use tokio::task::JoinError;

/// The scheduler's side of a [`ProviderContext`].
pub(crate) trait ControlLink {
    /// Waits for the next signal. Cancel safe.
    async fn next_signal(&mut self) -> ProviderSignal;

    fn publish(&self, config: UnmergedProviderConfig);
}

impl ControlLink for ProviderContext {
    async fn next_signal(&mut self) -> ProviderSignal {
        Self::next_signal(self).await
    }

    fn publish(&self, config: UnmergedProviderConfig) {
        Self::publish(self, config);
    }
}

/// Returns the time of the wall clock, which may be wrong and may jump.
pub(crate) fn now() -> SystemTime {
    #[cfg(test)]
    if let Some(world) = crate::simulation::World::current() {
        return world.wall_time();
    }
    SystemTime::now()
}

/// Runs work that blocks on another thread.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(test)]
    if crate::simulation::World::current().is_some() {
        return Ok(work());
    }
    tasks::spawn_blocking(work).await
}

/// Opens this node's object store.
pub(crate) fn local_store(data_dir: &Path) -> Arc<dyn Store> {
    #[cfg(test)]
    if let Some(world) = crate::simulation::World::current() {
        return world.local_store(data_dir);
    }
    Arc::new(DirectoryStore::new(data_dir))
}
