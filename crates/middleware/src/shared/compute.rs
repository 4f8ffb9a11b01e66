//! One limit for the long computations of all middlewares, so that workers keep their time.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Semaphore;

/// Runs long computations on tokio's blocking threads, a few at a time. It limits how many requests wait.
pub(crate) struct Computations {
    pub(crate) turns: Semaphore,
    waiting: AtomicUsize,
    waiting_max: usize,
}

/// More than half of the cores would starve the workers.
pub(crate) static COMPUTATIONS: LazyLock<Computations> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    Computations::new((cores / 2).max(1), 1024)
});

/// One of the requests that wait.
struct Waiting<'a>(&'a Computations);

impl Computations {
    pub(crate) fn new(at_once: usize, waiting_max: usize) -> Self {
        Self { turns: Semaphore::new(at_once), waiting: AtomicUsize::new(0), waiting_max }
    }

    /// Waits for its turn and runs a job. `None`: too many wait already, or the job panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &'static self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let more = |waiting| (waiting < self.waiting_max).then_some(waiting + 1);
        self.waiting.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).ok()?;
        let _waiting = Waiting(self);
        let turn = self.turns.acquire().await.ok()?;
        // The turn goes along: a client that leaves does not stop the computation.
        let job = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            job()
        });
        job.await.ok()
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}
