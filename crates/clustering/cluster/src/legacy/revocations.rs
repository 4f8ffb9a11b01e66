//! Session revocations as earlier releases send them: among the rate limit counts.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use replication::kinds::REVOCATIONS_PREFIX;
use replication::{Event, Record, ReplicatedStore};

use crate::rate_limit_usage::RateLimitUsageReport;

#[derive(Clone)]
pub(crate) struct LegacyRevocations {
    store: ReplicatedStore,
    /// `None` until a node of an earlier release appears.
    outbox: Arc<Mutex<Option<Vec<RateLimitUsageReport>>>>,
}

impl LegacyRevocations {
    pub(crate) fn new(store: &ReplicatedStore) -> Self {
        let bridge = Self { store: store.clone(), outbox: Arc::default() };
        let listener = bridge.clone();
        store.subscribe(REVOCATIONS_PREFIX, move |event| {
            if let (Event::Changed(record), Some(outbox)) = (event, &mut *listener.lock_outbox())
                && outbox.len() < OUTBOX_MAX
            {
                outbox.push(to_usage_report(record));
            }
        });
        bridge
    }

    fn lock_outbox(&self) -> MutexGuard<'_, Option<Vec<RateLimitUsageReport>>> {
        self.outbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts sending revocations, because a node of an earlier release has appeared.
    pub(crate) fn enable(&self) {
        if self.lock_outbox().is_none() {
            self.lock_outbox().get_or_insert_default();
            self.enqueue_all();
        }
    }

    pub(crate) fn enqueue_all(&self) {
        if self.lock_outbox().is_some() {
            let all = self.store.list(REVOCATIONS_PREFIX);
            let all = all.iter().take(OUTBOX_MAX).map(to_usage_report);
            self.lock_outbox().get_or_insert_default().extend(all);
        }
    }

    pub(crate) fn take_outbox(&self) -> Vec<RateLimitUsageReport> {
        self.lock_outbox().as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(crate) fn receive(&self, counts: &[RateLimitUsageReport]) {
        self.store.merge(
            counts.iter().filter(|count| count.limit == SENTINEL_LIMIT_NAME).filter_map(|count| {
                let (key, expires) = count.source.split_once(' ')?;
                Some(build_record(key, count.passed, expires.parse().ok()?))
            }),
        );
    }
}

pub(crate) fn build_record(key: &str, revoked_at: u64, expires: u64) -> Record {
    Record::with_expiry(format!("{REVOCATIONS_PREFIX}{key}"), revoked_at.into(), expires)
}

/// Returns a revocation's key, time and expiry.
pub(crate) fn decode_record(record: &Record) -> (&str, u64, u64) {
    let key = record.key.strip_prefix(REVOCATIONS_PREFIX).unwrap_or_default();
    (key, record.value.as_u64().unwrap_or(u64::MAX), record.expires.unwrap_or_default())
}

fn to_usage_report(record: &Record) -> RateLimitUsageReport {
    let (key, at, expires) = decode_record(record);
    let (limit, source) = (SENTINEL_LIMIT_NAME.to_owned(), format!("{key} {expires}"));
    RateLimitUsageReport { limit, source, passed: at, node: String::new() }
}

/// A name that no limit can have.
const SENTINEL_LIMIT_NAME: &str = "session ended";
/// Earlier releases remember no more.
const OUTBOX_MAX: usize = 100_000;

#[cfg(test)]
mod tests {
    use replication::StoreSettings;

    use super::*;

    #[tokio::test]
    async fn session_revocations_are_sent_in_the_legacy_format_only_after_it_is_enabled() {
        let store = ReplicatedStore::open(StoreSettings::new("edge1")).await.expect("a store");
        let bridge = LegacyRevocations::new(&store);
        let count = |key: &str| RateLimitUsageReport {
            limit: "session ended".to_owned(),
            source: format!("{key} 9000000000"),
            passed: 7,
            node: String::new(),
        };
        bridge.receive(&[count("abc")]);
        assert_eq!((store.value("sessions/abc"), bridge.take_outbox()), (Some(7.into()), vec![]));
        bridge.enable();
        bridge.receive(&[count("abc"), count("def")]);
        assert_eq!(bridge.take_outbox(), [count("abc"), count("def")]);
    }
}
