//! Middleware state that survives reloads, and the status of the external services that middlewares
//! call.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use arc_swap::ArcSwapOption;

/// State that several middlewares share across reloads, such as an IP list, counters or a service's
/// status. It lives as long as a middleware uses it.
pub trait SharedMiddlewareState: Any + Send + Sync {
    /// Returns a background task, such as fetching a list, that the control plane runs while the
    /// state is in use. It usually never completes.
    fn background_task(self: Arc<Self>) -> Option<BackgroundTask> {
        None
    }

    /// Returns the status of the backing service, if any, and any other statuses.
    fn statuses(&self) -> Vec<&ExternalServiceStatus> {
        Vec::new()
    }
}

/// See [`SharedMiddlewareState::background_task`].
pub type BackgroundTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The current error of an external service. It is informational and affects no decisions.
#[derive(Default)]
pub struct ExternalServiceStatus {
    outage: ArcSwapOption<ExternalServiceOutage>,
    listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

/// A service error and when it began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalServiceOutage {
    pub started_at: SystemTime,
    /// The message, which names the service and what failed.
    pub message: String,
    /// How to fix it.
    pub hint: &'static str,
}

impl ExternalServiceStatus {
    /// Records an error. Repeating the same error keeps its start time.
    pub fn record_error(&self, now: SystemTime, what: impl Into<String>, hint: &'static str) {
        let what = what.into();
        if self.outage.load().as_ref().is_some_and(|current| current.message == what) {
            return;
        }
        self.outage.store(Some(Arc::new(ExternalServiceOutage {
            started_at: now,
            message: what,
            hint,
        })));
        self.notify_listener();
    }

    /// Clears the error.
    pub fn clear_error(&self) {
        if self.outage.load().is_some() {
            self.outage.store(None);
            self.notify_listener();
        }
    }

    /// Returns the current error.
    pub fn outage(&self) -> Option<Arc<ExternalServiceOutage>> {
        self.outage.load_full()
    }

    /// Calls `listener` whenever the error changes. Only the first listener is registered.
    pub fn on_change(&self, listener: impl Fn() + Send + Sync + 'static) {
        let _ = self.listener.set(Box::new(listener));
    }

    fn notify_listener(&self) {
        if let Some(listener) = self.listener.get() {
            listener();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;

    #[test]
    fn repeating_same_error_neither_resets_outage_start_time_nor_notifies_listener() {
        let (status, told) = (ExternalServiceStatus::default(), Arc::new(AtomicUsize::new(0)));
        let count = Arc::clone(&told);
        status.on_change(move || {
            count.fetch_add(1, Ordering::Relaxed);
        });
        let (one, later) =
            (SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH + Duration::from_secs(9));
        status.clear_error();
        status.record_error(one, "away", "");
        status.record_error(later, "away", "");
        assert_eq!(status.outage().expect("a trouble").started_at, one);
        status.record_error(later, "rejects the API key", "");
        assert_eq!(status.outage().expect("another trouble").started_at, later);
        status.clear_error();
        assert_eq!((status.outage(), told.load(Ordering::Relaxed)), (None, 3));
    }
}
