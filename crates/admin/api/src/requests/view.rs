//! The JSON of `/api/requests`. Durations are milliseconds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use request_log::{LogSnapshot, LoggedRequest, Note, Search, TIMING_PERIOD, TopList};
use serde::{Deserialize, Serialize};
use telemetry::{ReasonCode, redact_url};

use super::in_flight::InFlightView;
use super::reader::Reader;
use super::timings::TimingView;
use crate::cluster_view::{MissingNode, parse_optional_time, parse_time};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SearchView {
    #[serde(flatten)]
    summary: SearchSummary,
    requests: Vec<RequestView>,
    /// The explanations of the reason codes in `requests`.
    reasons: BTreeMap<String, ReasonView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_nodes: Vec<MissingNode>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SearchSummary {
    /// When recording began.
    #[serde(deserialize_with = "parse_time")]
    pub(super) started: String,
    pub(super) dropped: u64,
    pub(super) matched: usize,
    /// `null` if the reader may not see paths.
    pub(super) top_paths: Option<TopListView<PathKey>>,
    /// `null` if the reader may not see clients.
    pub(super) top_clients: Option<TopListView<ClientKey>>,
    pub(super) top_errors: TopListView<ErrorKey>,
    /// Slowest first; `null` if the reader may not see paths.
    pub(super) slowest_paths: Option<Vec<TimingView<PathKey>>>,
    #[serde(default)]
    pub(super) slowest_servers: Vec<TimingView<ServerKey>>,
    /// How many seconds back the two lists above reach. `null` if a node does not say.
    pub(super) timed_seconds: Option<u64>,
    /// Whether an empty `inFlight` proves that no matching request is older than a second.
    #[serde(default)]
    pub(super) is_in_flight_known: bool,
    /// The ten oldest requests that wait for a response, then the ten oldest that stream one.
    #[serde(default)]
    pub(super) in_flight: Vec<InFlightView>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct TopListView<K> {
    pub(super) counted: usize,
    #[serde(deserialize_with = "parse_optional_time")]
    pub(super) since: Option<String>,
    pub(super) items: Vec<TopItem<K>>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct TopItem<K> {
    #[serde(flatten)]
    pub(super) key: K,
    pub(super) count: usize,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct PathKey {
    site: String,
    path: String,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ServerKey {
    server: String,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ClientKey {
    client: IpAddr,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ErrorKey {
    site: String,
    status: u16,
    reason: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RequestView {
    /// Set in a cluster.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<String>,
    number: u64,
    /// When the request ended.
    #[serde(deserialize_with = "parse_time")]
    pub(super) time: String,
    id: Option<String>,
    client: Option<IpAddr>,
    method: String,
    scheme: String,
    protocol: String,
    site: String,
    path: Option<String>,
    status: u16,
    grpc_status: Option<u16>,
    error: bool,
    reason: Option<String>,
    entry_point: String,
    routers: Vec<String>,
    middleware: Option<String>,
    service: Option<String>,
    pub(super) server: Option<String>,
    pub(super) duration: f64,
    upstream: Option<UpstreamView>,
    failed_attempts: Vec<AttemptView>,
    request_bytes: u64,
    response_bytes: u64,
    waf_rules: BTreeSet<u32>,
    waf_finding: bool,
}

#[derive(Serialize, Deserialize)]
struct UpstreamView {
    /// The time from the request's arrival to this call.
    start: f64,
    duration: f64,
    status: u16,
}

#[derive(Serialize, Deserialize)]
struct AttemptView {
    server: Option<String>,
    reason: String,
    duration: f64,
    detail: String,
}

/// Markdown.
#[derive(Serialize)]
struct ReasonView {
    cause: &'static str,
    fix: &'static str,
}

impl SearchView {
    pub(super) fn new(
        summary: SearchSummary,
        requests: Vec<RequestView>,
        missing_nodes: Vec<MissingNode>,
    ) -> Self {
        let codes: BTreeSet<_> = requests.iter().filter_map(|it| it.reason.as_ref()).collect();
        let reasons = codes.into_iter().filter_map(|it| Some((it.clone(), ReasonView::find(it)?)));
        Self { summary, reasons: reasons.collect(), requests, missing_nodes }
    }
}

impl SearchSummary {
    pub(super) fn new(snapshot: &LogSnapshot, search: &Search<'_>, reader: &Reader) -> Self {
        let paths = || {
            TopListView::new(search.top_paths(), |(site, path)| PathKey { site: site.into(), path })
        };
        let clients = || TopListView::new(search.top_clients(), |client| ClientKey { client });
        let slowest_paths = reader.can_view_paths.then(|| {
            let paths = search.path_timings().into_iter();
            paths
                .map(|((site, path), it)| TimingView::new(PathKey { site: site.into(), path }, &it))
                .collect()
        });
        let servers = search.server_timings().into_iter().map(|(url, timing)| {
            TimingView::new(ServerKey { server: redacted_server_url(url) }, &timing)
        });
        Self {
            slowest_paths,
            slowest_servers: servers.collect(),
            started: format_time(snapshot.started_at),
            dropped: snapshot.dropped_count,
            timed_seconds: Some(search.timed_duration().as_secs()),
            is_in_flight_known: false,
            in_flight: Vec::new(),
            matched: search.requests().len(),
            top_paths: reader.can_view_paths.then(paths),
            top_clients: reader.can_view_client_ips().then(clients),
            top_errors: TopListView::new(search.top_errors(), |it| ErrorKey {
                site: it.hostname.into(),
                status: it.status,
                reason: it.reason.map(str::to_owned),
            }),
        }
    }

    pub(super) fn empty(reader: &Reader) -> Self {
        Self {
            started: format_time(SystemTime::now()),
            dropped: 0,
            timed_seconds: Some(TIMING_PERIOD.as_secs()),
            is_in_flight_known: true,
            in_flight: Vec::new(),
            matched: 0,
            top_paths: reader.can_view_paths.then(TopListView::empty),
            top_clients: reader.can_view_client_ips().then(TopListView::empty),
            top_errors: TopListView::empty(),
            slowest_paths: reader.can_view_paths.then(Vec::new),
            slowest_servers: Vec::new(),
        }
    }
}

impl RequestView {
    pub(super) fn new(request: &LoggedRequest<'_>, search: &Search<'_>, reader: &Reader) -> Self {
        Self {
            client: search.visible_client_ip(request),
            path: reader.can_view_paths.then(|| request.masked_path()),
            ..Self::with_public_fields(request)
        }
    }

    /// Names the node, and hides what that node should have hidden already.
    pub(super) fn received_from(self, node: &str, reader: &Reader) -> Self {
        Self {
            node: Some(node.to_owned()),
            client: self.client.filter(|_| reader.can_view_client_ips_for(&self.site)),
            path: self.path.filter(|_| reader.can_view_paths),
            ..self
        }
    }

    /// Returns the fields that every reader sees.
    fn with_public_fields(request: &LoggedRequest<'_>) -> Self {
        let (entry, route) = (request.entry, request.route());
        let mut view = Self {
            number: request.sequence_number,
            time: format_time(entry.ended_at()),
            id: request.id().map(str::to_owned),
            method: request.method().to_owned(),
            scheme: if entry.is_tls { "https" } else { "http" }.to_owned(),
            protocol: util::version_text(entry.version).to_owned(),
            site: request.hostname().into(),
            status: entry.status,
            error: request.is_error(),
            reason: entry.reason.map(ReasonCode::as_str).map(str::to_owned),
            entry_point: route.entry_point.to_string(),
            routers: Vec::from_iter(route.router.as_deref().map(str::to_owned)),
            service: route.service.as_deref().map(str::to_owned),
            server: route.server.as_deref().map(redacted_server_url),
            duration: millis(entry.duration),
            upstream: entry.upstream.as_ref().map(|call| UpstreamView {
                start: millis(call.started_at.saturating_duration_since(entry.started_at)),
                duration: millis(call.duration),
                status: call.status,
            }),
            request_bytes: entry.request_bytes,
            response_bytes: entry.response_bytes,
            ..Self::default()
        };
        for note in request.notes() {
            match note {
                Note::ChildRouter(name) => view.routers.push(name.to_string()),
                Note::Middleware(name) => view.middleware = Some(name.to_string()),
                Note::FailedAttempt { server, reason, duration, detail } => {
                    view.failed_attempts.push(AttemptView {
                        server: server.as_deref().map(redacted_server_url),
                        reason: reason.as_str().to_owned(),
                        duration: millis(*duration),
                        detail: request.resolve_text(detail).to_owned(),
                    });
                }
                Note::WafRule(rule) => view.waf_rules.extend([rule]),
                Note::WafDenial => view.waf_finding = true,
                Note::GrpcError(code) => view.grpc_status = Some(*code),
            }
        }
        view
    }
}

impl ReasonView {
    /// Reads a code's row in the manual.
    fn find(code: &str) -> Option<Self> {
        include_str!("../../../../../docs/reference/reasons.md").lines().find_map(|line| {
            let row = line.strip_prefix("| `")?.strip_prefix(code)?.strip_prefix(['`', ':'])?;
            let mut cells = row.split('|').skip(2).map(str::trim);
            Some(Self { cause: cells.next()?, fix: cells.next()? })
        })
    }
}

impl<K> TopListView<K> {
    fn new<T>(list: TopList<T>, key: impl Fn(T) -> K) -> Self {
        let items = list.items.into_iter().map(|(it, count)| TopItem { key: key(it), count });
        let since = list.oldest_ended_at.map(format_time);
        Self { counted: list.request_count, since, items: items.collect() }
    }

    fn empty() -> Self {
        Self { counted: 0, since: None, items: Vec::new() }
    }
}

pub(super) fn redacted_server_url(url: &str) -> String {
    redact_url(url).into_owned()
}

fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1000.0
}

fn format_time(time: SystemTime) -> String {
    let millis = time.duration_since(UNIX_EPOCH).unwrap_or_default().subsec_millis();
    crate::views::traffic::format_time(time).replace('Z', &format!(".{millis:03}Z"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_code_has_a_description() {
        for code in ReasonCode::ALL.map(ReasonCode::as_str) {
            assert!(ReasonView::find(code).is_some_and(|it| it.cause.len() > 10), "{code}");
        }
    }
}
