//! Keeps one example for each router and path that loses a guard.

use std::collections::{BTreeMap, BTreeSet};

use control::{EXTERNAL_CLIENTS, Guard};
use serde::Serialize;
use util::CompactSort;
use util::url::UrlParts;

use crate::ExplainRequest;

/// A request that is served without a guard that it, or its router, had before.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GuardLoss {
    pub request: ExplainRequest,
    /// The router that had the guards.
    pub previous_router: String,
    /// The router that serves the request now.
    pub router: String,
    pub lost: Vec<GuardSummary>,
    /// The guards that the request passes now. If there are none, it is public.
    pub remaining: Vec<GuardSummary>,
}

/// A middleware or TLS options that admit only known clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct GuardSummary {
    pub name: String,
    /// The middleware's kind, or `clientCertificate`.
    pub kind: String,
}

/// The examples by previous router, router, and whether they are HTTP requests.
#[derive(Default)]
pub(super) struct LossReport(BTreeMap<(String, String, bool), Vec<LossExample>>);

struct LossExample {
    loss: GuardLoss,
    /// Whether only its router had the guard before, for other requests.
    is_new_request: bool,
}

impl LossReport {
    pub(super) fn add(&mut self, loss: GuardLoss, is_new_request: bool) {
        let is_http = loss.request.url.starts_with("http");
        let key = (loss.previous_router.clone(), loss.router.clone(), is_http);
        let examples = self.0.entry(key).or_default();
        let added = LossExample { loss, is_new_request };
        if !examples.iter().any(|example| example.covers(&added)) {
            examples.retain(|example| !added.covers(example));
            examples.push(added);
            examples.truncate(EXAMPLES_PER_ROUTER_MAX);
        }
    }

    pub(super) fn finish(self) -> Vec<GuardLoss> {
        let mut losses: Vec<GuardLoss> = self.0.into_values().flatten().map(|it| it.loss).collect();
        losses.compact_sort_by(|one, other| one.request.url.cmp(&other.request.url));
        losses
    }
}

impl LossExample {
    /// Returns `true` if the other example shows nothing more.
    fn covers(&self, other: &Self) -> bool {
        other.path().starts_with(self.path())
            && other.loss.lost.iter().all(|guard| self.loss.lost.contains(guard))
            && (other.is_conditional() || !self.is_conditional())
            && (other.is_new_request || !self.is_new_request)
    }

    fn path(&self) -> &str {
        let target = UrlParts::split(&self.loss.request.url).path_query_fragment;
        target.split('?').next().unwrap_or_default()
    }

    /// Returns `true` if the request has a specific method, query, header or client.
    fn is_conditional(&self) -> bool {
        let request = &self.loss.request;
        let is_any_client = request.from.is_none()
            || request.client_ip().is_ok_and(|client| EXTERNAL_CLIENTS.contains(&client));
        request.method.is_some()
            || request.url.contains('?')
            || !request.headers.is_empty()
            || !is_any_client
    }
}

pub(super) fn summarize(guards: &[Guard]) -> Vec<GuardSummary> {
    let summary = |it: &Guard| GuardSummary { name: it.name.clone(), kind: it.kind().to_owned() };
    guards.iter().map(summary).collect::<BTreeSet<_>>().into_iter().collect()
}

const EXAMPLES_PER_ROUTER_MAX: usize = 100;
