//! Merges the search results of several nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use util::CompactSort;

use super::in_flight;
use super::query::{RequestOrder, RequestQuery};
use super::reader::Reader;
use super::timings::TimingView;
use super::view::{RequestView, SearchSummary, TopItem, TopListView};
use crate::cluster_view::{MissingReason, NodeReplies, time_to_millis};

/// Returns the summary and the first requests of all nodes.
pub(super) fn merge(
    local: Option<(SearchSummary, Vec<RequestView>)>,
    replies: &NodeReplies,
    reader: &Reader,
    &RequestQuery { limit, order, .. }: &RequestQuery,
) -> (SearchSummary, Vec<RequestView>) {
    let (mut summary, local) = local.unwrap_or_else(|| (SearchSummary::empty(reader), Vec::new()));
    in_flight::prepare(&mut summary.in_flight, replies.local_name.as_deref(), reader);
    let ended_at = |it: &RequestView| time_to_millis(&it.time).unwrap_or_default();
    let (mut requests, mut truncated) = (Vec::new(), Vec::new());
    for mut request in local {
        request.node.clone_from(&replies.local_name);
        requests.push((ended_at(&request), request));
    }
    for (node, report) in replies.reports::<Option<SearchSummary>, RequestView>() {
        let Some(mut head) = report.head else {
            replies.mark_missing(node, MissingReason::Disabled);
            continue;
        };
        in_flight::prepare(&mut head.in_flight, Some(node), reader);
        summary.add(head);
        truncated.extend(report.is_truncated.then_some((node, report.items.len())));
        for request in report.items.into_iter().take(limit) {
            let time = replies.to_local_time(ended_at(&request), report.time);
            requests.push((time, request.received_from(node, reader)));
        }
        requests.compact_sort_by_key(|(time, _)| Reverse(*time));
        match order {
            RequestOrder::Time => {}
            RequestOrder::Duration => {
                requests.compact_sort_by(|(_, one), (_, other)| {
                    other.duration.total_cmp(&one.duration)
                });
            }
            RequestOrder::Server => {
                requests.compact_sort_by_key(|(_, it)| (it.server.is_none(), it.server.clone()));
            }
        }
        requests.truncate(limit);
    }
    for (node, count) in truncated {
        if requests.iter().filter(|(_, it)| it.node.as_deref() == Some(node)).count() < count {
            replies.mark_complete(node);
        }
    }
    let is_truncated =
        |node: &String| replies.missing_reason(node) == Some(MissingReason::Truncated);
    summary.is_in_flight_known &= replies.silent_nodes().iter().all(is_truncated);
    summary.rank_timings();
    summary.top_errors.rank();
    summary.top_paths.iter_mut().for_each(TopListView::rank);
    summary.top_clients.iter_mut().for_each(TopListView::rank);
    (summary, requests.into_iter().map(|(_, request)| request).collect())
}

impl SearchSummary {
    pub(super) fn rank_timings(&mut self) {
        self.slowest_paths.iter_mut().for_each(|it| TimingView::rank(it, TOP_ITEMS_MAX));
        TimingView::rank(&mut self.slowest_servers, SERVERS_MAX);
    }

    /// A list that the reader may not see stays `None`.
    fn add(&mut self, other: Self) {
        self.started = std::mem::take(&mut self.started).min(other.started);
        self.dropped = self.dropped.saturating_add(other.dropped);
        self.matched = self.matched.saturating_add(other.matched);
        self.timed_seconds = self.timed_seconds.min(other.timed_seconds);
        self.is_in_flight_known &= other.is_in_flight_known;
        self.in_flight.extend(other.in_flight);
        in_flight::keep_oldest(&mut self.in_flight);
        self.slowest_servers.extend(other.slowest_servers.into_iter().take(SERVERS_MAX));
        if let Some(paths) = &mut self.slowest_paths {
            paths.extend(other.slowest_paths.into_iter().flatten().take(TOP_ITEMS_MAX));
        }
        self.top_errors.add(other.top_errors);
        self.top_paths.iter_mut().zip(other.top_paths).for_each(|(list, it)| list.add(it));
        self.top_clients.iter_mut().zip(other.top_clients).for_each(|(list, it)| list.add(it));
    }
}

impl<K: Ord> TopListView<K> {
    fn add(&mut self, other: Self) {
        self.counted = self.counted.saturating_add(other.counted);
        self.since = self.since.take().into_iter().chain(other.since).min();
        self.items.extend(other.items.into_iter().take(TOP_ITEMS_MAX));
    }

    /// Adds up equal items, and keeps the most frequent.
    fn rank(&mut self) {
        let mut counts = BTreeMap::<K, usize>::new();
        for TopItem { key, count } in self.items.drain(..) {
            let sum = counts.entry(key).or_default();
            *sum = sum.saturating_add(count);
        }
        self.items.extend(counts.into_iter().map(|(key, count)| TopItem { key, count }));
        self.items.compact_sort_by_key(|item| Reverse(item.count));
        self.items.truncate(TOP_ITEMS_MAX);
    }
}

const TOP_ITEMS_MAX: usize = 10;
const SERVERS_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A report that ignores the reader's limits, and names another node.
    fn report() -> Value {
        let mut request = json!(RequestView::default());
        let time = "2026-01-01T00:00:00.000Z";
        for (name, value) in
            [("time", time), ("node", "a"), ("path", "/private"), ("client", "192.0.2.1")]
        {
            request[name] = value.into();
        }
        let item = json!({
            "count": u64::MAX, "site": "", "status": 500, "path": "/private", "client": "192.0.2.1",
            "age": 1, "method": "GET", "router": "r", "service": "s",
            "errors": 0, "total": 1, "longest": 1,
        });
        let list = json!({"counted": u64::MAX, "since": time, "items": [item, item]});
        let head = json!({
            "started": time, "dropped": u64::MAX, "matched": u64::MAX,
            "topErrors": list, "topPaths": list, "topClients": list, "inFlight": [item],
            "slowestPaths": [item],
        });
        json!({"head": head, "items": [request], "isTruncated": false, "time": u64::MAX})
    }

    #[test]
    fn peer_report_cannot_spoof_its_node_name_or_leak_hidden_fields() {
        let (mut random, valid) = (fastrand::Rng::with_seed(1), report().to_string());
        for round in 0..2000 {
            let (mut text, at) = (valid.clone(), random.usize(..valid.len()));
            if round > 0 {
                text.replace_range(at..=at, ["", "9", "-", "\"", "e99"][random.usize(..5)]);
            }
            let texts = [("b".into(), Ok(text)), ("c".into(), Ok(valid.clone()))];
            let replies = NodeReplies::new("a".into(), false, texts.into());
            let query = RequestQuery::parse("limit=10").expect("a query");
            let merged = merge(None, &replies, &Reader::default(), &query);
            assert_eq!(merged.1.len() + replies.missing_nodes().len(), 2);
            assert!(merged.1.iter().all(|it| matches!(it.node.as_deref(), Some("b" | "c"))));
            let shown = json!(merged).to_string();
            assert!(!merged.1.is_empty() && !shown.contains("private") && !shown.contains("192."));
        }
    }
}
