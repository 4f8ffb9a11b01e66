//! The oldest requests in flight, redacted and filtered like finished ones.

use std::sync::Arc;

use foldhash::HashMap;
use telemetry::saturation::{IN_FLIGHT_LISTED_PER_GROUP, InFlightRequest};

use crate::log::RequestLog;
use crate::redaction::append_host_and_path;
use crate::search::{RequestFilter, matches_server, matches_site};

/// The oldest requests in flight that match a filter.
#[derive(Default)]
pub struct InFlightMatches {
    /// In any order, each with the URL of its server, which can contain credentials.
    pub requests: Vec<(InFlightRequest, Option<Arc<str>>)>,
    /// Whether an empty list proves that no request matches.
    pub is_conclusive: bool,
}

impl RequestLog {
    /// Blocks until the workers have replied. `server_url` looks up an endpoint ID.
    pub fn search_in_flight(
        &self,
        filter: &RequestFilter,
        can_view_client_ips: &dyn Fn(&str) -> bool,
        server_url: &dyn Fn(u64) -> Option<Arc<str>>,
    ) -> InFlightMatches {
        // The other conditions need the record of a finished request.
        let RequestFilter {
            hostname,
            client_ip_range,
            path: _,
            exact_path: _,
            router,
            service,
            server,
            duration_min,
            status: None,
            request_id: None,
            entry_point: None,
            reason: None,
            has_waf_finding: None,
            end_time_min: None,
            end_time_max: None,
        } = filter
        else {
            return InFlightMatches::default();
        };
        let is_in_group = |(request, url): &(InFlightRequest, Option<Arc<str>>)| {
            service.as_deref().is_none_or(|name| *request.service == *name)
                && server
                    .as_deref()
                    .is_none_or(|name| url.as_deref().is_some_and(|url| matches_server(url, name)))
                && duration_min.is_none_or(|it| request.age >= it)
        };
        let is_match = |request: &InFlightRequest| {
            hostname.as_deref().is_none_or(|site| matches_site(&request.host, site))
                && router.as_deref().is_none_or(|name| *request.router == *name)
                && filter.matches_path(&request.path)
                && client_ip_range.is_none_or(|range| {
                    can_view_client_ips(&request.host) && range.contains(request.client)
                })
        };
        let listed = self.in_flight_source.get().map(|source| source()).unwrap_or_default();
        let with_url = |request: InFlightRequest| {
            let url = request.server_id.and_then(server_url);
            (redact(request), url)
        };
        let mut requests = Vec::from_iter(listed.into_iter().map(with_url).filter(is_in_group));
        let may_be_cut = has_full_group(requests.iter().map(|(request, _)| request));
        requests.retain(|(request, _)| is_match(request));
        InFlightMatches { is_conclusive: !may_be_cut || !requests.is_empty(), requests }
    }
}

/// Returns `true` if a worker may have left out younger requests.
fn has_full_group<'a>(mut requests: impl Iterator<Item = &'a InFlightRequest>) -> bool {
    let mut counts = HashMap::<_, usize>::default();
    requests.any(|it| {
        let count = counts.entry((&it.service, it.server_id, it.status.is_some())).or_default();
        *count += 1;
        *count >= IN_FLIGHT_LISTED_PER_GROUP
    })
}

fn redact(request: InFlightRequest) -> InFlightRequest {
    let mut text = Vec::new();
    let host_end =
        append_host_and_path(&mut text, request.host.as_bytes(), request.path.as_bytes());
    let host = String::from_utf8_lossy(&text[..host_end]);
    InFlightRequest {
        host: host.trim_end_matches('.').to_ascii_lowercase(),
        path: waf_findings::mask_path(&String::from_utf8_lossy(&text[host_end..])),
        ..request
    }
}
