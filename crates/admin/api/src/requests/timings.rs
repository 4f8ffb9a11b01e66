//! The slowest paths and servers of a search. Durations are milliseconds.

use std::time::Duration;

use request_log::Timing;
use serde::{Deserialize, Serialize};
use util::CompactSort;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TimingView<K> {
    #[serde(flatten)]
    key: K,
    count: usize,
    /// Responses with a status from 500.
    errors: usize,
    /// The sum of the durations.
    total: f64,
    longest: f64,
    /// The median time to the response head, over the item's last five minutes. That of a path
    /// includes the middlewares. For several nodes, the mean of their medians by `count`.
    median_head: Option<f64>,
    /// The longest of those times.
    longest_head: Option<f64>,
}

impl<K: Ord> TimingView<K> {
    pub(super) fn new(key: K, timing: &Timing) -> Self {
        let millis = |duration: Duration| duration.as_micros() as f64 / 1e3;
        Self {
            key,
            count: timing.count,
            errors: timing.error_count,
            total: millis(timing.total),
            longest: millis(timing.longest),
            median_head: timing.median_head.map(millis),
            longest_head: timing.longest_head.map(millis),
        }
    }

    /// Adds up equal items, and keeps the slowest. Without a median, the mean counts.
    pub(super) fn rank(items: &mut Vec<Self>, count_max: usize) {
        items.compact_sort_by(|one, other| one.key.cmp(&other.key));
        items.dedup_by(|item, sum| {
            if item.key == sum.key {
                let share = item.count as f64 / (item.count as f64 + sum.count as f64).max(1.0);
                sum.median_head = match (sum.median_head, item.median_head) {
                    (Some(one), Some(other)) => Some(one + (other - one) * share),
                    (one, other) => one.or(other),
                };
                sum.longest_head =
                    sum.longest_head.into_iter().chain(item.longest_head).reduce(f64::max);
                sum.count = sum.count.saturating_add(item.count);
                sum.errors = sum.errors.saturating_add(item.errors);
                sum.total += item.total;
                sum.longest = sum.longest.max(item.longest);
            }
            item.key == sum.key
        });
        let mean = |item: &Self| item.total / item.count.max(1) as f64;
        let time = |item: &Self| item.median_head.unwrap_or_else(|| mean(item));
        items.compact_sort_by(|one, other| time(other).total_cmp(&time(one)));
        items.truncate(count_max);
    }
}
