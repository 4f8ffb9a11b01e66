//! Issuers and providers, which middlewares with the same settings share. The control plane asks them for keys before
//! somebody needs these, and what is known of them survives reloads.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use exchange::{BuildContext, Kept, ServiceStatus, Work};
use logins::{Refresh, Refreshed, now, tag};
use serde::Serialize;
use tokio::sync::Notify;

pub(super) struct SharedIssuer<T> {
    it: T,
    /// Its URL.
    name: String,
    status: ServiceStatus,
    /// When a login came to nothing because of it, in seconds since 1970; 0: none did.
    failed: AtomicU64,
    /// Notified of the first of them.
    has_failed: Notify,
}

impl<T: Refresh> SharedIssuer<T> {
    /// Gives the one with these settings, or makes it.
    pub(super) fn shared(
        name: &str,
        settings: &impl Serialize,
        context: &mut dyn BuildContext,
        make: impl FnOnce() -> T,
    ) -> Result<Arc<Self>, String> {
        // The settings have secrets.
        let settings = serde_json::to_vec(settings).map_err(|error| error.to_string())?;
        let key = format!("{} {:?}", std::any::type_name::<T>(), tag(&[&settings]));
        let make = || {
            let (status, failed, has_failed) = Default::default();
            Ok(Self { it: make(), name: name.to_owned(), status, failed, has_failed })
        };
        context.shared(&key, make)
    }

    /// Takes note of a login that came to nothing because it does not answer: what it has said of itself may count for
    /// a day.
    pub(super) fn has_failed(&self) {
        self.failed.store(now(), Ordering::Relaxed);
        if self.status.trouble().is_none() {
            self.has_failed.notify_one();
        }
    }
}

impl<T> Deref for SharedIssuer<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.it
    }
}

impl<T: Refresh> Kept for SharedIssuer<T> {
    fn work(self: Arc<Self>) -> Option<Work> {
        Some(Box::pin(async move {
            loop {
                let Refreshed { pause, away } = self.it.refresh_ahead().await;
                let failed = self.failed.load(Ordering::Relaxed);
                let left = Duration::from_secs((failed + FAILED_SECONDS).saturating_sub(now()));
                if away.is_none() && left.is_zero() {
                    self.status.is_well();
                } else {
                    let what = format!("{} does not answer logins", self.name);
                    self.status.note(SystemTime::now(), what, HINT);
                }
                let pause = if left.is_zero() { pause } else { pause.min(left) };
                // Whoever is woken sooner only looks once more.
                let _ = tokio::time::timeout(pause, self.has_failed.notified()).await;
            }
        }))
    }

    fn statuses(&self) -> Vec<&ServiceStatus> {
        vec![&self.status]
    }
}

/// For so long after a failed login, the trouble goes on.
const FAILED_SECONDS: u64 = 60;
const HINT: &str =
    "see whether it runs, and whether this machine reaches it; the log has the reason";
