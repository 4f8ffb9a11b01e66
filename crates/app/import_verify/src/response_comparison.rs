//! Captures responses and compares what users would notice.

use std::collections::BTreeMap;
use std::fmt;

use crate::mock_upstreams::{ECHO_HEADER, ECHO_PREFIX};

/// A response, with the request that the mock upstream received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObservedResponse {
    /// `None` if the connection was closed.
    pub(crate) status: Option<u16>,
    pub(crate) headers: BTreeMap<String, String>,
    /// The upstream that responded. The next fields hold the request and headers that it received.
    pub(crate) upstream: Option<String>,
    pub(crate) upstream_request: String,
    pub(crate) upstream_headers: BTreeMap<String, String>,
    /// The body, if it is not from a mock upstream.
    pub(crate) body: String,
}

impl ObservedResponse {
    pub(crate) fn new(status: u16, headers: &[(String, String)], body: &[u8]) -> Self {
        let mut response = Self { status: Some(status), ..Self::default() };
        let mut echoed = String::new();
        for (name, value) in headers {
            match name == ECHO_HEADER {
                true => echoed.clone_from(value),
                false => append_header(&mut response.headers, name, value),
            }
        }
        let text = String::from_utf8_lossy(body).into_owned();
        let echoed = if text.is_empty() { &echoed } else { &text };
        let Some(echo) = echoed.strip_prefix(ECHO_PREFIX) else {
            return Self { body: text, ..response };
        };
        let mut parts = echo.split('\t');
        response.upstream = parts.next().map(str::to_owned);
        response.upstream_request = parts.next().unwrap_or_default().to_owned();
        for (name, value) in parts.filter_map(|it| it.split_once(':')) {
            append_header(&mut response.upstream_headers, name, value);
        }
        response
    }

    /// Returns `true` for a directory listing, which each proxy formats in its own way.
    pub(crate) fn is_directory_listing(&self) -> bool {
        self.status == Some(200) && LISTING_MARKERS.iter().any(|mark| self.body.contains(mark))
    }

    /// Returns `true` for Prometheus metrics that are generated, not read from a file.
    pub(crate) fn is_metrics_page(&self) -> bool {
        let content_type = self.headers.get("content-type");
        content_type.is_some_and(|it| it.starts_with("text/plain; version=0.0.4"))
            && !self.headers.contains_key("last-modified")
    }

    /// Returns `true` if the client was served: an upstream response, or a successful response with
    /// a body.
    pub(crate) fn is_served(&self) -> bool {
        let is_good = self.status.is_some_and(|status| (200..300).contains(&status));
        self.upstream.is_some() || is_good && !self.body.is_empty()
    }

    /// Returns the values that the upstream received for a header, treating `_` as `-`.
    pub(crate) fn upstream_header(&self, name: &str) -> String {
        let all = self.upstream_headers.iter().filter(|(known, _)| known.replace('_', "-") == name);
        all.map(|(_, value)| value.as_str()).collect::<Vec<_>>().join(", ")
    }
}

/// One aspect in which two responses differ. The original's value precedes Ferrovia's.
#[derive(Debug)]
pub(crate) enum Mismatch {
    Status([Option<u16>; 2]),
    Upstream([Option<String>; 2]),
    RequestLine([String; 2]),
    Body,
    RequestHeader(String, [String; 2]),
    ResponseHeader(String, [String; 2]),
}

impl Mismatch {
    fn header_name(&self) -> Option<&str> {
        match self {
            Self::RequestHeader(name, _) | Self::ResponseHeader(name, _) => Some(name),
            _ => None,
        }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(both) => {
                let [was, is] =
                    both.map(|it| it.map_or("no response".to_owned(), |it| it.to_string()));
                write!(out, "{was}, now {is}")
            }
            Self::Upstream(both) => {
                let [was, is] = both.each_ref().map(|it| it.as_deref().unwrap_or("no server"));
                write!(out, "from {was}, now from {is}")
            }
            Self::RequestLine([was, is]) => write!(out, "the server received {was}, now {is}"),
            Self::Body => out.write_str("the body differs"),
            Self::RequestHeader(name, [was, is]) => {
                write!(out, "the server got {name}: {was:?}, now {is:?}")
            }
            Self::ResponseHeader(name, [was, is]) => {
                write!(out, "header {name}: {was:?}, now {is:?}")
            }
        }
    }
}

/// Lists the differences that a user would notice. Proxy-specific details, such as the text of
/// error pages, are ignored.
pub(crate) fn find_mismatches(
    original: &ObservedResponse,
    imported: &ObservedResponse,
) -> Vec<Mismatch> {
    let mut found = Vec::new();
    let is_own = original.upstream.is_none() && imported.upstream.is_none();
    // Caddy sends an empty 200 if nothing handles a request.
    let is_caddy = original.headers.get("server").is_some_and(|it| it == "Caddy");
    if is_caddy
        && !original.is_served()
        && (original.status, imported.status) == (Some(200), Some(404))
    {
        return found;
    }
    if normalize_status(original.status, is_own) != normalize_status(imported.status, is_own) {
        found.push(Mismatch::Status([original.status, imported.status]));
    }
    if original.upstream != imported.upstream {
        found.push(Mismatch::Upstream([original.upstream.clone(), imported.upstream.clone()]));
        return found;
    }
    if original.upstream_request != imported.upstream_request {
        found.push(Mismatch::RequestLine([
            original.upstream_request.clone(),
            imported.upstream_request.clone(),
        ]));
    }
    let is_error = original.status.is_none_or(|status| status >= 300);
    if !is_error && original.body != imported.body {
        found.push(Mismatch::Body);
    }
    for (name, was, is) in diff_headers(&original.upstream_headers, &imported.upstream_headers) {
        // Ferrovia sends more forwarded headers than other proxies.
        let is_more =
            was.is_empty() && FORWARDED_HEADER_PREFIXES.iter().any(|start| name.starts_with(start));
        if !is_more {
            found.push(Mismatch::RequestHeader(name, [was, is]));
        }
    }
    for (name, was, is) in diff_headers(&original.headers, &imported.headers) {
        // HAProxy's error pages add `no-cache` to responses that caches do not store anyway.
        let is_page = is_own && name == "cache-control" && was == "no-cache" && is.is_empty();
        // Ferrovia adds a charset and `nosniff` to static files.
        let is_clearer = match name.as_str() {
            "content-type" => is.strip_suffix("; charset=utf-8") == Some(&*was),
            "x-content-type-options" => was.is_empty() && is == "nosniff",
            _ => false,
        };
        if !is_clearer && !(is_error && (name == "content-type" || is_page)) {
            found.push(Mismatch::ResponseHeader(name, [was, is]));
        }
    }
    found
}

/// Maps statuses that are equivalent for a client to one value.
fn normalize_status(status: Option<u16>, is_local: bool) -> Option<u16> {
    match status {
        Some(502..=504) if is_local => Some(502),
        Some(301 | 308) if is_local => Some(301),
        Some(302 | 303 | 307) if is_local => Some(302),
        status => status,
    }
}

fn diff_headers(
    original: &BTreeMap<String, String>,
    imported: &BTreeMap<String, String>,
) -> Vec<(String, String, String)> {
    let changed =
        original.iter().map(|(name, was)| (name, &**was, imported.get(name).map_or("", |it| it)));
    let added = imported
        .iter()
        .filter(|it| !original.contains_key(it.0))
        .map(|(name, is)| (name, "", &**is));
    changed
        .chain(added)
        .filter(|(name, was, is)| was != is && !IGNORED_HEADERS.contains(&name.as_str()))
        .map(|(name, was, is)| (name.clone(), was.to_owned(), is.to_owned()))
        .collect()
}

fn append_header(headers: &mut BTreeMap<String, String>, name: &str, value: &str) {
    let known = headers.entry(name.to_lowercase()).or_default();
    if !known.is_empty() {
        known.push_str(", ");
    }
    known.push_str(value);
}

/// Finds the reported line that explains the differences: one that mentions the differing header,
/// or the requested path or host.
pub(crate) fn find_explaining_line(
    mismatches: &[Mismatch],
    authority: &str,
    target: &str,
    reported: &[(String, String)],
) -> Option<String> {
    let mut words: Vec<String> =
        mismatches.iter().filter_map(Mismatch::header_name).map(str::to_owned).collect();
    if words.is_empty() {
        let parts = [authority, target].into_iter().flat_map(|it| it.split(['/', '?', ':']));
        words.extend(parts.filter(|part| part.len() > 2).take(2).map(str::to_lowercase));
    }
    let line =
        reported.iter().find(|(text, _)| words.iter().any(|word| text.contains(word.as_str())));
    line.map(|(_, place)| place.clone())
}

/// Proxy-specific headers, which are not compared.
pub(crate) const IGNORED_HEADERS: &[&str] = &[
    "date",
    "server",
    "via",
    "alt-svc",
    "etag",
    "last-modified",
    "accept-ranges",
    "vary",
    "connection",
    "keep-alive",
    "transfer-encoding",
    "content-length",
    "upgrade",
    "te",
    "accept-encoding",
    "user-agent",
    "expires",
    "status",
];
/// Markup in the listings of nginx, Caddy and Ferrovia.
const LISTING_MARKERS: [&str; 3] =
    ["<head><title>Index of /", "<div id=\"summary\">", "<tr><th>Name<th>Bytes<th>Changed"];
const FORWARDED_HEADER_PREFIXES: &[&str] = &["x-forwarded-", "x-real-ip", "x-replaced-path"];

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: u16, header: (&str, &str)) -> ObservedResponse {
        let headers = BTreeMap::from([(header.0.to_owned(), header.1.to_owned())]);
        ObservedResponse { status: Some(status), headers, ..ObservedResponse::default() }
    }

    #[test]
    fn comparison_ignores_502_vs_503_and_added_charset_but_reports_other_changes() {
        let check =
            |original: &ObservedResponse, imported: &ObservedResponse, expected: &[&str]| {
                let found: Vec<_> =
                    find_mismatches(original, imported).iter().map(Mismatch::to_string).collect();
                assert_eq!(found, expected);
            };
        check(&answer(502, ("server", "a")), &answer(503, ("server", "b")), &[]);
        check(&answer(200, ("x-a", "1")), &answer(404, ("x-a", "1")), &["200, now 404"]);
        check(
            &answer(200, ("x-a", "1")),
            &answer(200, ("x-a", "2")),
            &["header x-a: \"1\", now \"2\""],
        );
        check(&ObservedResponse::default(), &answer(404, ("date", "")), &["no response, now 404"]);
        let typed = |kind| answer(200, ("content-type", kind));
        check(&typed("text/html"), &typed("text/html; charset=utf-8"), &[]);
        check(
            &typed("text/html; charset=utf-8"),
            &typed("text/html"),
            &["header content-type: \"text/html; charset=utf-8\", now \"text/html\""],
        );
    }

    #[test]
    fn header_mismatch_is_attributed_to_its_reported_config_line() {
        let reported = [("add_header x-a b;".to_owned(), "f:3".to_owned())];
        let what = find_mismatches(&answer(200, ("x-a", "1")), &answer(200, ("x-a", "2")));
        assert_eq!(find_explaining_line(&what, "a.org", "/", &reported).as_deref(), Some("f:3"));
        assert_eq!(find_explaining_line(&[Mismatch::Body], "a.org", "/x", &reported), None);
    }
}
