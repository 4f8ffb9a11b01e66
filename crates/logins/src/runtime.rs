//! The control plane's threads, for work that needs the network.

use std::future::Future;

use tokio::runtime::Handle;

/// Runs what a worker must not: questions to other servers, which look names up and wait.
#[derive(Clone, Debug)]
pub struct Outside(Option<Handle>);

impl Outside {
    /// The runtime that builds middlewares. Without one, as in `ferrovia check`, nothing is asked.
    #[must_use]
    pub fn current() -> Self {
        Self(Handle::try_current().ok())
    }

    /// Runs work to its end, also if nobody waits for it any more. `None`: there is no runtime, or it panicked.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.0.as_ref()?.spawn(work).await.ok()
    }

    /// Starts work that nobody waits for.
    pub fn start(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(handle) = &self.0 {
            handle.spawn(work);
        }
    }
}
