//! Handle to the control plane's runtime, for network I/O.

use std::future::Future;

use tokio::runtime::Handle;

/// Runs work that must stay off the workers: outbound requests, which resolve names and wait.
#[derive(Clone, Debug)]
pub struct ControlPlaneSpawner(Option<Handle>);

impl ControlPlaneSpawner {
    /// Captures the runtime that builds middlewares. Without one, as in `ferrovia check`, no
    /// request is sent.
    #[must_use]
    pub fn current() -> Self {
        Self(Handle::try_current().ok())
    }

    /// Runs `work` to completion, even if the caller is dropped. Returns `None` if there is no
    /// runtime or the task panicked.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.0.as_ref()?.spawn(tasks::boxed(work)).await.ok()
    }

    /// Spawns a detached task.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(handle) = &self.0 {
            handle.spawn(tasks::boxed(work));
        }
    }
}
