//! The report of `ferrovia status`. It works without the `api` section.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use super::ApiService;
use super::node_reporter::ForwardedRead;
use crate::requests::Reader;

impl ApiService {
    /// Returns the cluster's sites, alerts, errors and nodes as JSON, without any access check.
    /// Returns `None` at shutdown.
    pub async fn status_report(&self) -> Option<Vec<u8>> {
        let state = self.state_handlers.state();
        self.state_handlers.probes.spawn_recheck(&state.runtime, &self.runtime);
        let (sites, alerts, errors) = tokio::join!(
            self.read_list("/api/sites", "sortBy=status&per_page=10000"),
            self.read_list("/api/alerts", "per_page=1000"),
            self.read_list("/api/diagnostics", "status=error&per_page=1000"),
        );
        let (mut report, mut missing) = (BTreeMap::new(), BTreeMap::new());
        for (noun, list) in [("site", sites?), ("alert", alerts?), ("error", errors?)] {
            report.insert(format!("{noun}s"), list.items);
            report.insert(format!("{noun}Count"), to_raw_value(&list.total).ok()?);
            missing.extend(list.missing_nodes.into_iter().map(|it| (it["node"].to_string(), it)));
        }
        let missing = to_raw_value(&Vec::from_iter(missing.into_values())).ok()?;
        let nodes = serde_json::from_slice(&self.node_lister.as_ref()?()).ok()?;
        report.extend([("nodes".to_owned(), nodes), ("missingNodes".to_owned(), missing)]);
        serde_json::to_vec(&report).ok()
    }

    async fn read_list(&self, path: &'static str, query: &str) -> Option<ClusterList> {
        let (pages, query) = (Arc::clone(&self.state_handlers), format!("{query}&total=true"));
        let reader = Reader::default();
        let read =
            ForwardedRead { path: path.to_owned(), query: query.clone(), reader, names: None };
        let (replies, _permit) = self.collect_replies(read, None).await.ok()?;
        let build = move || {
            let state = pages.state();
            let api = state.static_configuration.api.as_ref();
            let path = format!("{}{path}", api.map_or("", |it| it.base_path.trim_end_matches('/')));
            let response = pages.handle_merged_get(&path, Some(&query), &replies);
            let total = response.headers.get(http::HeaderName::from_static("x-total-count"))?;
            Some(ClusterList {
                items: serde_json::from_slice(&response.body).ok()?,
                total: total.to_str().ok()?.parse().ok()?,
                missing_nodes: replies.missing_nodes().iter().map(|it| json!(it)).collect(),
            })
        };
        self.offloader.compute(build).await?
    }
}

/// The first page of a list that covers all nodes.
struct ClusterList {
    items: Box<RawValue>,
    total: usize,
    missing_nodes: Vec<serde_json::Value>,
}
