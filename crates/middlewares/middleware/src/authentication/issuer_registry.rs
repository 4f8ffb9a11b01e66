//! Issuers and identity providers shared by middlewares with equal settings. The control plane
//! prefetches their keys, and their caches survive reloads.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use auth::{BackgroundRefreshable, DocumentRefreshOutcome, hash_parts, unix_now};
use exchange::{
    BackgroundTask, ExternalServiceStatus, MiddlewareBuildContext, SharedMiddlewareState,
};
use serde::Serialize;
use tokio::sync::Notify;

pub(super) struct SharedIssuer<T> {
    inner: T,
    /// The issuer's URL.
    url: String,
    status: ExternalServiceStatus,
    /// Unix time in seconds of the last login that failed because of this issuer; 0 if none.
    last_failed_at: AtomicU64,
    /// Notified on the first such failure.
    failure_signal: Notify,
}

impl<T: BackgroundRefreshable> SharedIssuer<T> {
    /// Returns the shared instance for these settings, creating it if needed.
    pub(super) fn get_or_create(
        name: &str,
        settings: &impl Serialize,
        context: &mut dyn MiddlewareBuildContext,
        make: impl FnOnce() -> T,
    ) -> Result<Arc<Self>, String> {
        // Hash the settings, because they contain secrets.
        let settings = serde_json::to_vec(settings).map_err(|error| error.to_string())?;
        let digest = util::hex::encode(&hash_parts(&[&settings]));
        let key = format!("{} {digest}", std::any::type_name::<T>());
        let make = || {
            let (status, last_failed_at, failure_signal) = Default::default();
            Ok(Self { inner: make(), url: name.to_owned(), status, last_failed_at, failure_signal })
        };
        context.get_or_create_state(&key, make)
    }

    /// Returns `true` if a failure was recorded in the last `seconds`.
    pub(super) fn has_failed_within(&self, seconds: u64) -> bool {
        unix_now() < self.last_failed_at.load(Ordering::Relaxed) + seconds
    }

    /// Records a login that failed because the issuer is unavailable. Its metadata may be cached
    /// for a day, so a refresh would not notice.
    pub(super) fn record_failure(&self) {
        self.last_failed_at.store(unix_now(), Ordering::Relaxed);
        if self.status.outage().is_none() {
            self.failure_signal.notify_one();
        }
    }
}

impl<T> Deref for SharedIssuer<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T: BackgroundRefreshable> SharedMiddlewareState for SharedIssuer<T> {
    fn background_task(self: Arc<Self>) -> Option<BackgroundTask> {
        Some(Box::pin(async move {
            loop {
                let DocumentRefreshOutcome { next_refresh_delay: pause, error: away } =
                    self.inner.prefetch().await;
                let failed = self.last_failed_at.load(Ordering::Relaxed);
                let left =
                    Duration::from_secs((failed + ERROR_STATUS_SECONDS).saturating_sub(unix_now()));
                if away.is_none() && left.is_zero() {
                    self.status.clear_error();
                } else {
                    let cause = away.map(|error| format!(" ({error})")).unwrap_or_default();
                    let what = format!("identity provider {} is unavailable{cause}", self.url);
                    self.status.record_error(SystemTime::now(), what, UNAVAILABLE_HINT);
                }
                let pause = if left.is_zero() { pause } else { pause.min(left) };
                // An early wakeup only causes one extra check.
                let _ = tokio::time::timeout(pause, self.failure_signal.notified()).await;
            }
        }))
    }

    fn statuses(&self) -> Vec<&ExternalServiceStatus> {
        vec![&self.status]
    }
}

/// How long the error status persists after a failed login.
const ERROR_STATUS_SECONDS: u64 = 60;
const UNAVAILABLE_HINT: &str = "check that it is running and reachable from this machine, and that its certificate is trusted; the log has details";
