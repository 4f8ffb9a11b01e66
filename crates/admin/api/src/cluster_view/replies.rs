//! The replies of other nodes to one read.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::SystemTime;

use api_http::response::ApiResponse;
use http::{HeaderName, HeaderValue};
use serde::Serialize;
use serde::de::DeserializeOwned;
use waf_findings::unix_millis;

use super::{ClusterCondition, MissingReason, Report};

/// The default is a read of this node alone, outside a cluster.
#[derive(Default)]
pub(crate) struct NodeReplies {
    pub(crate) local_name: Option<String>,
    /// Set if the read selects another node.
    pub(crate) excludes_local: bool,
    pub(crate) condition: ClusterCondition,
    texts: Vec<(String, String)>,
    missing: RefCell<BTreeMap<String, MissingReason>>,
    /// Unix time in milliseconds.
    received_at: u64,
}

#[derive(Clone, Serialize)]
pub(crate) struct MissingNode {
    pub(crate) node: String,
    reason: MissingReason,
}

/// The nodes that have a finding or an alert.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeNames {
    nodes: Vec<String>,
    node_count: usize,
}

impl NodeReplies {
    /// Merges the replies to a read of statuses.
    pub(crate) fn observations(&self) -> site_status::RemoteObservations {
        let merged = site_status::RemoteObservations::new(self.items());
        if self.excludes_local { merged.without_local() } else { merged }
    }

    pub(crate) fn new(
        local_name: String,
        excludes_local: bool,
        replies: BTreeMap<String, Result<String, MissingReason>>,
    ) -> Self {
        let (local_name, received_at) = (Some(local_name), unix_millis(SystemTime::now()));
        let mut this = Self { local_name, excludes_local, received_at, ..Self::default() };
        for (node, reply) in replies {
            match reply {
                Ok(text) => this.texts.push((node, text)),
                Err(reason) => this.mark_missing(&node, reason),
            }
        }
        this
    }

    /// Decodes one report at a time. An invalid or truncated one counts as missing.
    pub(crate) fn reports<H: DeserializeOwned, I: DeserializeOwned>(
        &self,
    ) -> impl Iterator<Item = (&str, Report<H, I>)> {
        self.texts.iter().filter_map(|(node, text)| {
            let report = serde_json::from_str::<Report<H, I>>(text).ok();
            match &report {
                None => self.mark_missing(node, MissingReason::Invalid),
                Some(it) if it.is_truncated => self.mark_missing(node, MissingReason::Truncated),
                Some(_) => {}
            }
            Some((node.as_str(), report?))
        })
    }

    /// Returns the items of reports without a head, each with its node.
    pub(crate) fn items<I: DeserializeOwned>(&self) -> impl Iterator<Item = (&str, I)> {
        let reports = self.reports::<(), I>();
        reports.flat_map(|(node, report)| report.items.into_iter().map(move |item| (node, item)))
    }

    /// Converts a time in a report to this node's clock. Both are Unix times in milliseconds.
    pub(crate) fn to_local_time(&self, time: u64, report_time: u64) -> u64 {
        match report_time.abs_diff(self.received_at) > TRANSIT_MILLIS_MAX {
            true => self.received_at.saturating_sub(report_time.saturating_sub(time)),
            false => time.min(report_time),
        }
    }

    pub(crate) fn mark_missing(&self, node: &str, reason: MissingReason) {
        self.missing.borrow_mut().insert(node.to_owned(), reason);
    }

    /// Records that the response needs none of the items that a truncated report lacks.
    pub(crate) fn mark_complete(&self, node: &str) {
        self.missing.borrow_mut().remove(node);
    }

    pub(crate) fn missing_reason(&self, node: &str) -> Option<MissingReason> {
        self.missing.borrow().get(node).copied()
    }

    /// Returns the missing nodes that may be serving clients.
    pub(crate) fn silent_nodes(&self) -> Vec<String> {
        let missing = self.missing.borrow();
        missing.keys().filter(|it| !self.condition.stopped_nodes.contains(it)).cloned().collect()
    }

    pub(crate) fn with_condition(self, condition: ClusterCondition) -> Self {
        Self { condition, ..self }
    }

    pub(crate) fn missing_nodes(&self) -> Vec<MissingNode> {
        let missing = self.missing.borrow().clone().into_iter();
        missing.map(|(node, reason)| MissingNode { node, reason }).collect()
    }

    /// Names this node if `has_local` is set, and others. Returns `None` if these are all nodes
    /// that replied.
    pub(crate) fn name_nodes(&self, has_local: bool, others: &[&str]) -> Option<NodeNames> {
        let mut all = Vec::from_iter(self.local_name.as_deref().filter(|_| has_local));
        all.extend(others);
        all.dedup();
        (self.local_name.is_some() && all.len() <= self.texts.len()).then(|| NodeNames {
            nodes: all.iter().take(NAMES_MAX).map(|it| (*it).to_owned()).collect(),
            node_count: all.len(),
        })
    }

    /// Names the missing nodes in headers, because a list has no room for them.
    pub(crate) fn annotate(&self, mut response: ApiResponse) -> ApiResponse {
        let missing = self.missing.borrow();
        if missing.is_empty() || !response.status.is_success() {
            return response;
        }
        let pairs = missing
            .iter()
            .map(|(node, it)| format!("{}={}", util::percent::encode(node), <&str>::from(*it)));
        let pairs: Vec<_> = pairs.filter(|it| it.len() <= PAIR_BYTES_MAX).take(NAMES_MAX).collect();
        if let Ok(value) = util::header_value(pairs.join(", ")) {
            response.headers.insert(HeaderName::from_static("x-missing-nodes"), value);
        }
        let count = HeaderValue::from(missing.len());
        response.headers.insert(HeaderName::from_static("x-missing-node-count"), count);
        response
    }
}

const NAMES_MAX: usize = 10;
/// Keeps the response head within the 4 KiB that a proxy in front may allow.
const PAIR_BYTES_MAX: usize = 300;
/// A larger difference between a report's time and its arrival is a clock offset.
const TRANSIT_MILLIS_MAX: u64 = 2000;
