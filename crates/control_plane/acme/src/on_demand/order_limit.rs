//! Limits on orders for new domains: per hour for the cluster, and per registered domain.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::store::WriteCondition;
use util::{hex, unix_seconds};

use crate::cluster_handles::CertReplicationHandles;

pub(crate) struct OrderRateLimiter {
    resolver: String,
    max_per_hour: usize,
    /// `None` without a cluster.
    handles: Option<CertReplicationHandles>,
    /// Start times of the last hour's orders, in Unix seconds, by node.
    start_times: RefCell<BTreeMap<String, Vec<u64>>>,
    /// The registered domains that the CA rate limits: for which period, and its message.
    paused_domains: RefCell<BTreeMap<String, (Range<SystemTime>, String)>>,
}

/// One node's recent orders, as shared with other nodes and reloaded after a restart.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RecentOrders {
    pub(crate) resolver: String,
    node: String,
    begun: Vec<u64>,
}

impl OrderRateLimiter {
    pub(super) fn new(resolver: &str, most: i64, handles: Option<CertReplicationHandles>) -> Self {
        let most = usize::try_from(most).unwrap_or_default().max(1);
        Self {
            resolver: resolver.to_owned(),
            max_per_hour: most,
            handles,
            start_times: RefCell::default(),
            paused_domains: RefCell::default(),
        }
    }

    /// Returns when the limit lifts and a message, or `None` if another order is allowed now.
    pub(crate) fn check_hourly_limit(&self, now: SystemTime) -> Option<(SystemTime, String)> {
        let (most, since) = (self.max_per_hour, unix_seconds(now).saturating_sub(HOUR));
        let mut begun = self.start_times.borrow_mut();
        begun.values_mut().for_each(|times| times.retain(|time| *time > since));
        // An order that is dated in the future counts as now.
        begun.values_mut().flatten().for_each(|time| *time = unix_seconds(now).min(*time));
        let mut all: Vec<u64> = begun.values().flatten().copied().collect();
        all.sort_unstable();
        let first = *all.get(all.len().checked_sub(most)?)?;
        let why = format!(
            "the limit of {most} certificates for new domains per hour is reached: see newPerHour"
        );
        Some((UNIX_EPOCH + Duration::from_secs(first + HOUR), why))
    }

    /// Pauses the parent domain of `names` that a rate limit message mentions, if any.
    ///
    /// Only the CA knows the registered domain, its limit, and what other accounts have used.
    pub(super) fn pause_domain(
        &self,
        names: &[String],
        message: &str,
        until: SystemTime,
        now: SystemTime,
    ) {
        let words =
            message.split(|it: char| !it.is_ascii_alphanumeric() && !matches!(it, '-' | '.'));
        let mut words = words.map(|word| word.trim_end_matches('.'));
        // A message that names an ordered hostname may be about that hostname alone.
        let is_parent = |word: &&str| {
            !names.iter().any(|name| name == word)
                && names
                    .iter()
                    .flat_map(|name| name_and_parents(name))
                    .any(|domain| domain == *word)
        };
        let Some(domain) = words.find(is_parent) else { return };
        let mut paused = self.paused_domains.borrow_mut();
        paused.retain(|_, (period, _)| period.contains(&now));
        paused
            .insert(domain.to_owned(), (now..until, format!("rate limited by the CA: {message}")));
    }

    /// Returns when the CA's limit on a parent domain of `names` lifts, and its message.
    pub(crate) fn check_domain_limit(
        &self,
        names: &[String],
        now: SystemTime,
    ) -> Option<(SystemTime, String)> {
        let paused = self.paused_domains.borrow();
        let pauses =
            names.iter().flat_map(|name| name_and_parents(name)).filter_map(|it| paused.get(it));
        let active = pauses.filter(|(period, _)| period.contains(&now));
        active.map(|(period, message)| (period.end, message.clone())).max()
    }

    /// Records an order and announces it to the other nodes.
    pub(crate) fn record_order(&self, now: SystemTime) {
        let node = self.handles.as_ref().map(|handles| handles.node.clone()).unwrap_or_default();
        let mut begun = self.start_times.borrow_mut();
        let own = begun.entry(node.clone()).or_default();
        own.push(unix_seconds(now));
        let Some(handles) = &self.handles else { return };
        let place = node.replace('/', "-");
        let key =
            format!("{RECENT_ORDERS_PREFIX}{}-{place}", hex::encode(self.resolver.as_bytes()));
        let recent_orders =
            RecentOrders { resolver: self.resolver.clone(), node, begun: own.clone() };
        let put = handles.store.put(&key, json!(recent_orders), WriteCondition::Any);
        tasks::spawn(async move {
            if let Err(error) = put.await {
                tracing::error!(%error, "failed to announce an order to other nodes; they may exceed newPerHour");
            }
        });
    }

    /// Merges the recent orders of a node.
    pub(crate) fn merge_peer_orders(&self, RecentOrders { node, begun, .. }: RecentOrders) {
        let mut known = self.start_times.borrow_mut();
        let known = known.entry(node).or_default();
        // This node's own announcement may arrive late.
        if begun.last() >= known.last() {
            *known = begun;
        }
    }
}

impl RecentOrders {
    pub(crate) fn parse(value: &Value) -> Option<Self> {
        Self::deserialize(value).ok()
    }
}

/// Returns a hostname and its parent domains, except the top-level domain.
fn name_and_parents(name: &str) -> impl Iterator<Item = &str> {
    let parents = name.match_indices('.').map(move |(dot, _)| &name[dot + 1..]);
    std::iter::once(name).chain(parents).filter(|domain| domain.contains('.'))
}

/// Shares its prefix with the on-demand events, so releases without this feature ignore it.
const RECENT_ORDERS_PREFIX: &str = "demands/begun-";
const HOUR: u64 = 60 * 60;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use storage::store::{MemoryStore, Store, StoreEvent, StoredObject};

    use super::*;

    #[tokio::test]
    async fn hourly_order_limit_is_cluster_wide() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let pace = |node: &str| {
            let handles = CertReplicationHandles::for_test(Arc::clone(&store), 0);
            OrderRateLimiter::new(
                "customers",
                3,
                Some(CertReplicationHandles { node: node.to_owned(), ..handles }),
            )
        };
        let (one, two, now) = (pace("one"), pace("two"), SystemTime::now());
        let mut changes = store.watch("demands/");
        let later = |seconds| now + Duration::from_secs(seconds);
        one.record_order(now);
        one.record_order(later(10));
        two.record_order(later(20));
        let restarted = pace("one");
        while restarted.check_hourly_limit(later(20)).is_none() {
            let objects = match changes.recv().await.expect("a change") {
                StoreEvent::All(objects) => objects,
                StoreEvent::Put(object) => vec![object],
                StoreEvent::Deleted(_) => Vec::new(),
            };
            for StoredObject { value, .. } in objects {
                for pace in [&two, &restarted] {
                    pace.merge_peer_orders(RecentOrders::parse(&value).expect("orders"));
                }
            }
        }
        for pace in [&two, &restarted] {
            let (until, why) = pace.check_hourly_limit(later(20)).expect("three are enough");
            assert_eq!(unix_seconds(until), unix_seconds(later(3600)));
            assert!(why.starts_with("the limit of 3 certificates"), "{why}");
            assert_eq!(pace.check_hourly_limit(later(3601)), None);
        }
        assert_eq!(pace("one").check_hourly_limit(now), None);
    }

    #[test]
    fn ca_rate_limit_error_pauses_orders_for_the_domain_in_its_message() {
        let (now, end) = (UNIX_EPOCH, UNIX_EPOCH + Duration::from_secs(60));
        let pauses = |message: &str, name: &str, at: SystemTime| {
            let pace = OrderRateLimiter::new("customers", 3, None);
            pace.pause_domain(&["a.sites.example.org".to_owned()], message, end, now);
            pace.check_domain_limit(&[name.to_owned()], at).is_some()
        };
        let of_domain = r#"too many certificates (50) already issued for "example.org" in 168h"#;
        assert!(pauses(of_domain, "b.example.org", now) && pauses(of_domain, "example.org", now));
        assert!(!pauses(of_domain, "b.example.org", end));
        assert!(!pauses(of_domain, "other-example.org", now));
        let of_name = r#"too many failed authorizations (5) for "a.sites.example.org", see org."#;
        assert!(!pauses(of_name, "b.sites.example.org", now));
    }
}
