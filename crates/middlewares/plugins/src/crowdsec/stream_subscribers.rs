//! Subscriptions of the middlewares that share a decision stream. CrowdSec sends each key only the
//! changes since its last request, so a single poller must serve them all.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use http::HeaderValue;
use tokio::sync::watch;

use super::local_api::BouncerKey;

/// One middleware's subscription.
pub(super) struct Subscription {
    /// List update interval. `None` if the middleware needs no list.
    pub(super) update_interval: Option<Duration>,
    /// Usage report interval.
    pub(super) report_interval: Option<Duration>,
    /// The same for all subscribers, unless one of them watches a key file that changes.
    pub(super) key: BouncerKey,
}

/// All subscriptions. Each lasts as long as its middleware.
pub(super) struct Subscriptions {
    subscribers: Mutex<Vec<Weak<Subscription>>>,
    change_sender: watch::Sender<()>,
}

impl Default for Subscriptions {
    fn default() -> Self {
        Self { subscribers: Mutex::default(), change_sender: watch::channel(()).0 }
    }
}

impl Subscriptions {
    /// Registers a subscription for as long as the caller holds the result.
    pub(super) fn register(&self, subscription: Subscription) -> Arc<Subscription> {
        let subscription = Arc::new(subscription);
        let mut all = self.subscribers.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|known| known.strong_count() > 0);
        all.push(Arc::downgrade(&subscription));
        drop(all);
        self.change_sender.send_replace(());
        subscription
    }

    /// Returns a receiver that is notified of new subscriptions.
    pub(super) fn watch_changes(&self) -> watch::Receiver<()> {
        self.change_sender.subscribe()
    }

    /// Returns the shortest interval, or `None` if no subscriber has one.
    pub(super) fn min_interval(
        &self,
        interval_of: fn(&Subscription) -> Option<Duration>,
    ) -> Option<Duration> {
        self.live_subscribers().iter().filter_map(|want| interval_of(want)).min()
    }

    /// Returns the subscribers' current keys, newest first.
    pub(super) fn bouncer_keys(&self) -> Vec<HeaderValue> {
        let mut keys: Vec<HeaderValue> = Vec::new();
        for want in self.live_subscribers().iter().rev() {
            let key = want.key.as_ref().map(|key| HeaderValue::clone(&key.load()));
            keys.extend(key.filter(|key| !keys.contains(key)));
        }
        keys
    }

    fn live_subscribers(&self) -> Vec<Arc<Subscription>> {
        let all = self.subscribers.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).collect()
    }
}

#[cfg(test)]
mod tests {
    use exchange::Reloadable;

    use super::*;

    fn want(seconds: Option<u64>, key: &'static str) -> Subscription {
        Subscription {
            update_interval: seconds.map(Duration::from_secs),
            report_interval: None,
            key: Some(Reloadable::constant(HeaderValue::from_static(key))),
        }
    }

    #[test]
    fn shortest_interval_of_live_subscribers_applies() {
        let wants = Subscriptions::default();
        let shortest = || wants.min_interval(|want| want.update_interval).map(|it| it.as_secs());
        assert_eq!(shortest(), None);
        let _slow = wants.register(want(Some(60), "a"));
        let fast = wants.register(want(Some(2), "a"));
        let _none = wants.register(want(None, "b"));
        assert_eq!(shortest(), Some(2));
        assert_eq!(wants.bouncer_keys(), ["b", "a"]);
        drop(fast);
        assert_eq!(shortest(), Some(60));
    }
}
