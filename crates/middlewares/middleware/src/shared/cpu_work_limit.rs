//! Global concurrency limit for CPU-heavy middleware work, so that it does not starve the workers.

use std::sync::LazyLock;

use super::fair_semaphore::{FairSemaphore, Requester, Turn};

/// Runs CPU-heavy jobs on tokio's blocking threads, with bounded concurrency and a bounded queue in
/// which sites and clients take turns.
pub(crate) struct BlockingPool(FairSemaphore);

pub(crate) static CPU_POOL: LazyLock<BlockingPool> =
    LazyLock::new(|| BlockingPool::new(threads_max(), QUEUE_CAPACITY));

pub(crate) const QUEUE_CAPACITY: usize = 1024;

/// More than half of the cores would starve the workers.
pub(crate) fn threads_max() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    (cores / 2).max(1)
}

impl BlockingPool {
    pub(crate) fn new(concurrency: usize, queue_capacity: usize) -> Self {
        Self(FairSemaphore::new(concurrency, queue_capacity))
    }

    /// Waits for a turn and runs a job. Returns `None` if the queue refused it or the job panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &'static self,
        requester: Requester,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        run_in_turn(self.wait_for_turn(requester).await?, job).await
    }

    /// Runs a job like [`Self::run`], for a request that has just had a turn.
    pub(crate) async fn run_next<T: Send + 'static>(
        &'static self,
        requester: Requester,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        run_in_turn(self.0.acquire_again(requester).await?, job).await
    }

    /// Returns `None` if the queue refuses the requester.
    pub(crate) async fn wait_for_turn(&'static self, requester: Requester) -> Option<Turn> {
        self.0.acquire(requester, 1).await
    }
}

/// Runs a job on a blocking thread. Returns `None` if it panicked.
pub(crate) async fn run_in_turn<T: Send + 'static>(
    turn: Turn,
    job: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    // The job owns the turn, because a client disconnect does not stop it.
    let job = tasks::spawn_blocking(move || {
        let _turn = turn;
        job()
    });
    job.await.ok()
}
