//! State that middlewares keep across reloads, and the status of the services that they ask.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use arc_swap::ArcSwapOption;

/// Something that several middlewares share and that outlives reloads: a list of addresses, counts, what is known of a
/// service. It lives as long as a middleware uses it.
pub trait Kept: Any + Send + Sync {
    /// What the control plane does for it as long as it is used, such as fetching a list. Without an end, as a rule.
    fn work(self: Arc<Self>) -> Option<Work> {
        None
    }

    /// The status of the service behind it, if there is one, and what else there is to say.
    fn statuses(&self) -> Vec<&ServiceStatus> {
        Vec::new()
    }
}

/// See [`Kept::work`].
pub type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Says what is wrong with a service for people who look. Nothing is decided by it.
#[derive(Default)]
pub struct ServiceStatus {
    trouble: ArcSwapOption<Trouble>,
    listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

/// What is wrong, and since when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub since: SystemTime,
    /// Such as `CrowdSec at crowdsec:8080 refuses the key`.
    pub what: String,
    /// What would mend it.
    pub hint: &'static str,
}

impl ServiceStatus {
    /// Takes note of a trouble. The same one goes on since it began.
    pub fn note(&self, now: SystemTime, what: impl Into<String>, hint: &'static str) {
        let what = what.into();
        if self.trouble.load().as_ref().is_some_and(|known| known.what == what) {
            return;
        }
        self.trouble.store(Some(Arc::new(Trouble { since: now, what, hint })));
        self.tell();
    }

    /// Takes note that all is well.
    pub fn is_well(&self) {
        if self.trouble.load().is_some() {
            self.trouble.store(None);
            self.tell();
        }
    }

    /// What is wrong now.
    pub fn trouble(&self) -> Option<Arc<Trouble>> {
        self.trouble.load_full()
    }

    /// Calls `listener` whenever that changes. Only the first one is called.
    pub fn on_change(&self, listener: impl Fn() + Send + Sync + 'static) {
        let _ = self.listener.set(Box::new(listener));
    }

    fn tell(&self) {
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
    fn a_trouble_keeps_its_beginning_and_changes_are_told() {
        let (status, told) = (ServiceStatus::default(), Arc::new(AtomicUsize::new(0)));
        let count = Arc::clone(&told);
        status.on_change(move || {
            count.fetch_add(1, Ordering::Relaxed);
        });
        let (one, later) =
            (SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH + Duration::from_secs(9));
        status.is_well();
        status.note(one, "away", "");
        status.note(later, "away", "");
        assert_eq!(status.trouble().expect("a trouble").since, one);
        status.note(later, "refuses the key", "");
        assert_eq!(status.trouble().expect("another trouble").since, later);
        status.is_well();
        assert_eq!((status.trouble(), told.load(Ordering::Relaxed)), (None, 3));
    }
}
