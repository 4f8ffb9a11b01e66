//! View of a WAF's totals and findings.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Serialize;
use util::CompactSort;
use waf_findings::{Finding, FindingKey, GitRepository, Remedy, WafStatus, unix_millis};

/// The `firewall` field of a middleware.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WafView {
    /// Whether the WAF is in blocking mode.
    blocks: bool,
    since: String,
    requests: u64,
    /// Requests that were blocked, or would have been.
    refused: u64,
    /// The most frequent first.
    findings: Vec<FindingView>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FindingView {
    id: u32,
    message: String,
    #[serde(rename = "in")]
    variable: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    router: Option<Arc<str>>,
    path: String,
    count: u64,
    first: String,
    last: String,
    sample: serde_json::Value,
    request_ids: Vec<String>,
    /// Whether the current options allow such requests.
    allowed: bool,
    /// The remedy as YAML, if it is an entry of `allow`.
    #[serde(skip_serializing_if = "Option::is_none")]
    allow: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<Remedy>,
    /// Why there is no remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    no_remedy: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    git: Option<GitView>,
}

/// An alternative to the remedy of a finding that Git caused.
#[derive(Serialize)]
struct GitView {
    repository: String,
    /// The entries that clone, push and LFS still need.
    remedies: Vec<Remedy>,
}

impl WafView {
    pub(crate) fn new(status: &WafStatus) -> Self {
        let (mut table, now) = (status.recorder.snapshot(), unix_millis(SystemTime::now()));
        table.remove_expired(now);
        let view = |finding: &Finding| FindingView::new(finding, status);
        let mut findings: Vec<_> = table.findings().iter().map(view).collect();
        findings.compact_sort_by_key(|it| Reverse(it.count));
        Self {
            blocks: (status.is_blocking)(),
            since: format_unix_millis(table.since.unwrap_or(now)),
            requests: table.requests,
            refused: table.refused,
            findings,
        }
    }

    pub(super) fn redact_client_ips(&mut self) {
        self.findings.iter_mut().for_each(|finding| finding.sample["client"] = "hidden".into());
    }
}

impl FindingView {
    fn new(finding: &Finding, status: &WafStatus) -> Self {
        let (remedy, allowed) = (finding.suggest_fix(), (status.is_allowed)(finding));
        let repository = finding.git_repository().filter(|_| remedy.is_ok() && !allowed);
        let Finding { key, count, first, last, sample, request_ids, .. } = finding.clone();
        let FindingKey { rule, variable, router, path, .. } = key;
        Self {
            id: rule,
            message: finding.description(),
            variable,
            router,
            path: if path.is_empty() { sample.path.clone() } else { path },
            count,
            first: format_unix_millis(first),
            last: format_unix_millis(last),
            sample: serde_json::json!(sample),
            request_ids,
            allowed,
            allow: remedy.as_ref().ok().and_then(Remedy::allow_entry_yaml),
            no_remedy: remedy.as_ref().err().copied(),
            remedy: remedy.ok(),
            git: repository.map(|it| GitView::new(it, status)),
        }
    }
}

impl GitView {
    fn new(repository: GitRepository, status: &WafStatus) -> Self {
        let needed = |finding: &Finding| match finding.suggest_fix().ok()? {
            _ if (status.is_allowed)(finding) => None,
            // An exclusion for an unknown rule fails to load.
            Remedy::Allow(_) if !(status.has_rule)(finding.key.rule) => None,
            remedy => Some(remedy),
        };
        let remedies = repository.findings.iter().filter_map(needed).collect();
        Self { repository: repository.path, remedies }
    }
}

fn format_unix_millis(millis: u64) -> String {
    super::traffic::format_time(SystemTime::UNIX_EPOCH + Duration::from_millis(millis))
}
