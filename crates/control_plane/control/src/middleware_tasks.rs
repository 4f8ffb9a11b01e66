//! Runs background tasks for the shared state of middlewares, such as fetching blocklists, while
//! the state is in use.

use std::sync::Arc;

use exchange::{ExternalServiceOutage, SharedMiddlewareState};
use provider_api::catch_panic_async;
use tokio::task::AbortHandle;

use crate::middleware_file_reload::FileReloader;

/// The running background tasks.
#[derive(Default)]
pub(crate) struct BackgroundTasks(Vec<(Arc<dyn SharedMiddlewareState>, Option<AbortHandle>)>);

impl BackgroundTasks {
    /// Starts and stops tasks to match `all`. Notifies `reloader` when the status of an external
    /// service changes. Must be called within a tokio runtime.
    pub(crate) fn reconcile(
        &mut self,
        all: &[(String, Arc<dyn SharedMiddlewareState>)],
        reloader: &Arc<FileReloader>,
    ) {
        let mut before = std::mem::take(&mut self.0);
        for (_, state) in all {
            let known = before.iter().position(|(known, _)| Arc::ptr_eq(known, state));
            self.0.push(match known {
                Some(index) => before.swap_remove(index),
                None => (Arc::clone(state), spawn_task(state, reloader)),
            });
        }
        before.into_iter().filter_map(|(_, task)| task).for_each(|task| task.abort());
    }
}

impl Drop for BackgroundTasks {
    fn drop(&mut self) {
        self.0.iter().filter_map(|(_, task)| task.as_ref()).for_each(AbortHandle::abort);
    }
}

fn spawn_task(
    state: &Arc<dyn SharedMiddlewareState>,
    reloader: &Arc<FileReloader>,
) -> Option<AbortHandle> {
    for status in state.statuses() {
        let reloader = Arc::clone(reloader);
        status.on_change(move || reloader.changed.notify_one());
    }
    let work = Arc::clone(state).background_task()?;
    let working = async {
        if let Err(panic) = catch_panic_async(work).await {
            tracing::error!(
                panic,
                "middleware background task panicked; its data is no longer refreshed"
            );
        }
    };
    Some(tasks::spawn(working).abort_handle())
}

/// Formats a service error, followed by its start time, such as `since 10:04 UTC, 21 Dec`.
pub fn format_outage(outage: &ExternalServiceOutage) -> String {
    // `Mon, 21 Dec 2026 10:04:00 GMT`
    let date = httpdate::fmt_http_date(outage.started_at);
    let part = |range| date.get(range).unwrap_or_default();
    format!("{} since {} UTC, {}", outage.message, part(17..22), part(5..11))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use exchange::BackgroundTask;
    use tokio::sync::Notify;

    use super::*;

    /// Counts how many work.
    #[derive(Default)]
    struct Worker {
        working: Arc<AtomicUsize>,
        begun: Arc<Notify>,
    }

    struct Working(Arc<AtomicUsize>);

    impl Drop for Working {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }

    impl SharedMiddlewareState for Worker {
        fn background_task(self: Arc<Self>) -> Option<BackgroundTask> {
            Some(Box::pin(async move {
                self.working.fetch_add(1, Ordering::SeqCst);
                let _working = Working(Arc::clone(&self.working));
                self.begun.notify_one();
                std::future::pending().await
            }))
        }
    }

    #[test]
    fn outage_message_includes_start_time() {
        let started_at = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_797_847_440);
        let trouble =
            ExternalServiceOutage { started_at, message: "it is away".to_owned(), hint: "" };
        assert_eq!(format_outage(&trouble), "it is away since 10:04 UTC, 21 Dec");
    }

    #[tokio::test]
    async fn background_task_starts_once_and_stops_when_unused() {
        let worker = Worker::default();
        let (working, begun) = (Arc::clone(&worker.working), Arc::clone(&worker.begun));
        let state: Arc<dyn SharedMiddlewareState> = Arc::new(worker);
        let (mut keepers, reloader) = (BackgroundTasks::default(), Arc::default());
        let used = [("a@file".to_owned(), state)];
        for _ in 0..3 {
            keepers.reconcile(&used, &reloader);
        }
        begun.notified().await;
        assert_eq!(working.load(Ordering::SeqCst), 1);
        keepers.reconcile(&[], &reloader);
        while working.load(Ordering::SeqCst) > 0 {
            tokio::task::yield_now().await;
        }
    }
}
