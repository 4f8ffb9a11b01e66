//! Finds the requests that match a filter.

use std::net::IpAddr;
use std::ops::{Range, RangeInclusive};
use std::time::{Duration, SystemTime};

use foldhash::HashMap;
use telemetry::ReasonCode;
use util::IpRange;
use util::url::{UrlParts, split_host_port};

use crate::batch::{LoggedRequest, Note};
use crate::log::LogSnapshot;
use crate::redaction::ELLIPSIS;
use crate::timings::{ID, TIMING_PERIOD, group_ids};

/// The conditions of a search. A request must meet all that are set.
#[derive(Debug, Default)]
pub struct RequestFilter {
    /// A hostname in lowercase. `*.example.org` matches its subdomains.
    pub hostname: Option<String>,
    pub status: Option<StatusFilter>,
    pub client_ip_range: Option<IpRange>,
    pub request_id: Option<String>,
    /// A part of the masked path, in which `{id}` stands for any ID.
    pub path: Option<String>,
    /// The whole masked path, in which `{id}` stands for any ID.
    pub exact_path: Option<String>,
    pub entry_point: Option<String>,
    pub router: Option<String>,
    pub service: Option<String>,
    /// A server's host, or its host and port, or its URL.
    pub server: Option<String>,
    pub duration_min: Option<Duration>,
    pub reason: Option<ReasonCode>,
    /// Whether a WAF denied the request, or would have.
    pub has_waf_finding: Option<bool>,
    /// Requests count at their end, as in the traffic charts.
    pub end_time_min: Option<SystemTime>,
    pub end_time_max: Option<SystemTime>,
}

#[derive(Debug)]
pub enum StatusFilter {
    Range(RangeInclusive<u16>),
    /// See [`LoggedRequest::is_error`].
    Errors,
}

/// The requests that match a filter, for one reader.
pub struct Search<'a> {
    pub(crate) snapshot: &'a LogSnapshot,
    can_view_client_ips: &'a dyn Fn(&str) -> bool,
    /// The filter's period for timings. Without a start, it is [`TIMING_PERIOD`] long.
    pub(crate) timed_period: Range<SystemTime>,
    /// Newest first.
    pub(crate) matches: Vec<(SystemTime, LoggedRequest<'a>)>,
}

impl<'a> Search<'a> {
    /// Runs a search. `can_view_client_ips` tells whether the reader may know the clients of a
    /// hostname. Filters apply to what the reader sees, so they reveal neither clients nor masked
    /// tokens.
    pub fn new(
        snapshot: &'a LogSnapshot,
        filter: &RequestFilter,
        can_view_client_ips: &'a dyn Fn(&str) -> bool,
    ) -> Self {
        let now = SystemTime::now();
        let end = filter.end_time_max.map_or(now, |end| end.min(now));
        let timed_period = filter.end_time_min.unwrap_or(end - TIMING_PERIOD)..end;
        let mut search = Self { snapshot, can_view_client_ips, timed_period, matches: Vec::new() };
        let mut known_paths = HashMap::default();
        for request in snapshot.requests() {
            let has_client = |network: IpRange| {
                search.visible_client_ip(&request).is_some_and(|it| network.contains(it))
            };
            let mut has_path = || {
                // Masking is slow, and most paths fail without it.
                let path = request.unmasked_path();
                let parts = filter.path.iter().chain(&filter.exact_path);
                let mut pieces =
                    parts.flat_map(|it| it.split(ELLIPSIS)).flat_map(|it| it.split(ID));
                pieces.all(|piece| path.contains(piece))
                    && *known_paths
                        .entry(path)
                        .or_insert_with(|| filter.matches_path(&request.masked_path()))
            };
            if filter.matches_public_fields(&request)
                && filter.client_ip_range.is_none_or(has_client)
                && (!filter.has_path() || has_path())
            {
                search.matches.push((request.entry.ended_at(), request));
            }
        }
        // Each tier is nearly sorted, which the stable sort exploits.
        search.matches.sort_by_key(|(ended, _)| *ended);
        search.matches.reverse();
        search
    }

    /// Returns the matches, newest first.
    pub fn requests(&self) -> impl ExactSizeIterator<Item = &LoggedRequest<'a>> {
        self.matches.iter().map(|(_, request)| request)
    }

    /// Returns a request's client, if the reader may know it.
    pub fn visible_client_ip(&self, request: &LoggedRequest<'_>) -> Option<IpAddr> {
        (self.can_view_client_ips)(&request.hostname())
            .then(|| request.entry.client_ip.to_canonical())
    }
}

impl RequestFilter {
    /// Returns `true` if it has a condition on the path.
    pub fn has_path(&self) -> bool {
        self.path.is_some() || self.exact_path.is_some()
    }

    pub(crate) fn matches_path(&self, masked: &str) -> bool {
        [masked, &group_ids(masked)].into_iter().any(|path| {
            self.path.as_deref().is_none_or(|part| path.contains(part))
                && self.exact_path.as_deref().is_none_or(|whole| path == whole)
        })
    }

    fn matches_public_fields(&self, request: &LoggedRequest<'_>) -> bool {
        let (entry, route, notes) = (request.entry, request.route(), || request.notes().iter());
        let has_router = |name: &str| {
            route.router.as_deref() == Some(name)
                || notes().any(|note| matches!(note, Note::ChildRouter(it) if **it == *name))
        };
        let has_site = |site: &str| matches_site(&request.hostname(), site);
        let has_status = |status: &StatusFilter| match status {
            StatusFilter::Range(range) => range.contains(&entry.status),
            StatusFilter::Errors => request.is_error(),
        };
        let has_server =
            |name: &str| route.server.as_ref().is_some_and(|it| matches_server(it, name));
        let has_id = |id: &str| request.id().is_some_and(|it| it.eq_ignore_ascii_case(id));
        self.status.as_ref().is_none_or(has_status)
            && self.end_time_min.is_none_or(|from| entry.ended_at() >= from)
            && self.end_time_max.is_none_or(|to| entry.ended_at() < to)
            && self.reason.is_none_or(|it| entry.reason == Some(it))
            && self
                .has_waf_finding
                .is_none_or(|it| it == notes().any(|note| matches!(note, Note::WafDenial)))
            && self.entry_point.as_deref().is_none_or(|it| *route.entry_point == *it)
            && self.service.as_deref().is_none_or(|it| route.service.as_deref() == Some(it))
            && self.duration_min.is_none_or(|it| entry.duration >= it)
            && self.server.as_deref().is_none_or(has_server)
            && self.router.as_deref().is_none_or(has_router)
            && self.request_id.as_deref().is_none_or(has_id)
            && self.hostname.as_deref().is_none_or(has_site)
    }
}

/// Ignores the credentials and the query of the URL, so that a search cannot reveal them.
pub(crate) fn matches_server(url: &str, name: &str) -> bool {
    let (url, name) = (UrlParts::split(url), UrlParts::split(name));
    let address = url.host_port();
    [address, split_host_port(address).0].iter().any(|it| it.eq_ignore_ascii_case(name.host_port()))
        && (name.path().len() <= 1 || name.path() == url.path())
}

pub(crate) fn matches_site(hostname: &str, site: &str) -> bool {
    site.strip_prefix('*').map_or(hostname == site, |suffix| hostname.ends_with(suffix))
}
