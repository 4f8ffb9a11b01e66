//! Tells a hung worker from a busy one.
//!
//! A runtime publishes its busy time whenever it polls for I/O, which it does after a few dozen
//! tasks, however many are ready. A reply to a command would have to wait for them all.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::RuntimeMetrics;

use crate::worker_pool::{WorkerCommand, WorkerPool};

/// A handle for checking that all workers run.
#[derive(Clone)]
pub struct WorkerLiveness(pub(crate) Arc<WorkerPool>);

impl WorkerLiveness {
    /// Resolves once the event loop of each worker has advanced. Never resolves if one is stuck, or
    /// has died.
    pub async fn confirm(&self) {
        let runtimes = self.0.runtimes.iter().filter_map(|runtime| runtime.get());
        let waits: Vec<_> = runtimes.map(wait_for_progress).collect();
        self.0.broadcast(|_| WorkerCommand::Tick);
        for wait in waits {
            wait.await;
        }
    }
}

/// Resolves once a single-threaded runtime has advanced since this call.
fn wait_for_progress(runtime: &RuntimeMetrics) -> impl Future<Output = ()> {
    let before = runtime.worker_total_busy_duration(0);
    async move {
        while runtime.worker_total_busy_duration(0) == before {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::sync::mpsc::{TryRecvError, channel};
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[tokio::test]
    async fn liveness_distinguishes_blocked_from_saturated_worker() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let metrics = runtime.metrics();
        let (report_blocked, blocked) = channel();
        let (release, released) = channel();
        let task = runtime.spawn(async move {
            report_blocked.send(()).expect("a receiver");
            released.recv().expect("a sender");
            // The runtime is never idle again until the test ends.
            poll_fn(move |context| {
                context.waker().wake_by_ref();
                match released.try_recv() {
                    Err(TryRecvError::Empty) => Poll::Pending,
                    _ => Poll::Ready(()),
                }
            })
            .await;
        });
        std::thread::spawn(move || runtime.block_on(task));
        blocked.recv().expect("a sender");
        let mut progress = pin!(wait_for_progress(&metrics));
        assert!(progress.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        release.send(()).expect("a receiver");
        progress.await;
        wait_for_progress(&metrics).await;
    }
}
