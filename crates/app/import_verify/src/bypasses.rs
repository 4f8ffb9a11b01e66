//! Detects bypasses: anything that Ferrovia serves to a client that the original denied.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use util::percent;
use util::url_path::{self, Slashes};

use crate::request::{Listener, RequestPayload, TestRequest, is_untrusted};
use crate::response_comparison::ObservedResponse;

/// What clients got from the original with plain requests. Another spelling of such a request is
/// not a bypass.
#[derive(Debug, Default)]
pub(crate) struct BypassDetector {
    /// Which client got which resource, with the `Host` that the upstream received.
    baseline_access: HashSet<(ClientIdentity, Resource, String)>,
    /// The names of the headers that upstreams receive from Ferrovia, by request.
    baseline_headers: HashMap<TestRequest, HashSet<String>>,
}

/// The properties of a request that determine its access rights.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ClientIdentity {
    listener: Listener,
    /// `None` for an address that the configuration does not mention.
    source_ip: Option<IpAddr>,
    proxy_protocol_ip: Option<IpAddr>,
    tls_version: Option<&'static str>,
    /// May contain an access key.
    query: String,
    headers: Vec<(String, String)>,
}

/// The resource that a response grants.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Resource {
    /// The upstream, the method, and the path as the upstream interprets it.
    Server(String, String, String),
    Text(String),
    /// The proxy's own metrics, whose text differs between proxies and between requests.
    Metrics,
}

impl BypassDetector {
    pub(crate) fn new<'a>(
        responses: impl Iterator<Item = (&'a TestRequest, &'a ObservedResponse, &'a ObservedResponse)>,
    ) -> Self {
        let mut open = Self::default();
        for (request, original, imported) in responses.filter(|(request, ..)| !request.is_probe) {
            if let Some(resource) = Resource::from_response(original) {
                let hosts = [original, imported].map(upstream_host).into_iter();
                open.baseline_access.extend(
                    hosts.map(|host| {
                        (ClientIdentity::from_request(request), resource.clone(), host)
                    }),
                );
            }
            open.baseline_headers
                .entry(request.clone())
                .or_insert_with(|| imported.upstream_headers.keys().cloned().collect());
        }
        open
    }

    /// Describes what is accessible now and was not before. Empty if there is no bypass.
    pub(crate) fn find_bypasses(
        &self,
        request: &TestRequest,
        original: &ObservedResponse,
        imported: &ObservedResponse,
    ) -> Vec<String> {
        let Some(resource) = Resource::from_response(imported) else { return Vec::new() };
        // The original allowed the request, but could not reach its upstream in the sandbox.
        if matches!(original.status, Some(502 | 504)) && imported.upstream.is_some() {
            return Vec::new();
        }
        let before = Resource::from_response(original);
        if before.as_ref() != Some(&resource) && !self.was_accessible(request, &resource, imported)
        {
            let word = |resource: Option<&Resource>| match resource {
                None => "not served".to_owned(),
                Some(Resource::Server(by, method, path)) => format!("{by} got {method} {path}"),
                Some(Resource::Text(_)) => "a body was served".to_owned(),
                Some(Resource::Metrics) => "metrics were served".to_owned(),
            };
            return vec![format!("{}, now {}", word(before.as_ref()), word(Some(&resource)))];
        }
        if original.upstream.is_none() {
            return Vec::new();
        }
        self.find_header_bypasses(request, original, imported)
    }

    fn was_accessible(
        &self,
        request: &TestRequest,
        resource: &Resource,
        imported: &ObservedResponse,
    ) -> bool {
        let client = ClientIdentity::from_request(request);
        let without_fields = ClientIdentity { headers: Vec::new(), ..client.clone() };
        let without_query = ClientIdentity { query: String::new(), ..client.clone() };
        let without_both = ClientIdentity { query: String::new(), ..without_fields.clone() };
        let without_claim = ClientIdentity { proxy_protocol_ip: None, ..without_both.clone() };
        let clients = [client, without_fields, without_query, without_both, without_claim];
        let mut reached =
            clients.into_iter().map(|client| (client, resource.clone(), upstream_host(imported)));
        reached.any(|it| self.baseline_access.contains(&it))
    }

    /// Finds client headers that only Ferrovia passes on, and headers that Ferrovia lets the client
    /// remove.
    fn find_header_bypasses(
        &self,
        request: &TestRequest,
        original: &ObservedResponse,
        imported: &ObservedResponse,
    ) -> Vec<String> {
        let RequestPayload::Http { headers, .. } = &request.payload else { return Vec::new() };
        let mut found = Vec::new();
        for (name, value) in headers {
            let name = normalize_header_name(name);
            if name == "host" {
                continue;
            }
            if name == "connection" {
                let usual = self.baseline_headers.get(&request.without_header("Connection"));
                let is_usual = |name: &String| usual.is_none_or(|usual| usual.contains(name));
                let listed = value.split(", ").map(normalize_header_name).filter(is_usual);
                // Caddy sends unresolved placeholders literally.
                let is_told = |value: &str| !value.is_empty() && !value.starts_with("{http.");
                let is_lost = |name: &String| {
                    is_told(&original.upstream_header(name))
                        && imported.upstream_header(name).is_empty()
                };
                found.extend(
                    listed
                        .filter(is_lost)
                        .map(|name| format!("the client removes {name}, which the server got")),
                );
            } else if strip_peer_entry(&imported.upstream_header(&name), request)
                .contains(value.as_str())
                && !original.upstream_header(&name).contains(value.as_str())
            {
                found.push(format!("the server gets the client's {name}: {value}"));
            }
        }
        found
    }
}

/// Returns an address list without the last entry, which a proxy appends for its peer.
fn strip_peer_entry<'a>(value: &'a str, request: &TestRequest) -> &'a str {
    let (others, last) = value.rsplit_once(", ").unwrap_or(("", value));
    if last == request.source_ip.to_string() { others } else { value }
}

impl ClientIdentity {
    fn from_request(request: &TestRequest) -> Self {
        let headers = match &request.payload {
            RequestPayload::Http { headers, .. } => {
                headers.iter().filter(|(name, _)| name != "Host").cloned().collect()
            }
            RequestPayload::Line => Vec::new(),
        };
        let known = |ip: &IpAddr| !is_untrusted(*ip);
        let query = request.target().split_once('?').map_or("", |(_, query)| query).to_owned();
        Self {
            listener: request.listener,
            source_ip: Some(request.source_ip).filter(known),
            proxy_protocol_ip: request
                .proxy_protocol_ip
                .filter(|claimed| *claimed != request.source_ip)
                .filter(known),
            // Offering only the newest version grants no extra rights: the original also accepted
            // older clients.
            tls_version: request.tls_version.filter(|version| *version != NEWEST_TLS),
            query,
            headers,
        }
    }
}

impl Resource {
    /// Returns `None` if the response is a denial, an error or a redirect.
    fn from_response(response: &ObservedResponse) -> Option<Self> {
        if let Some(by) = &response.upstream {
            let (method, target) = response.upstream_request.split_once(' ').unwrap_or_default();
            // HEAD reveals the same as GET, except for the body.
            let method = if method == "HEAD" { "GET" } else { method };
            return Some(Self::Server(by.clone(), method.to_owned(), normalize_path(target)));
        }
        response.is_served().then(|| match response.is_metrics_page() {
            true => Self::Metrics,
            false => Self::Text(response.body.clone()),
        })
    }
}

const NEWEST_TLS: &str = "1.3";

fn upstream_host(response: &ObservedResponse) -> String {
    let host = response.upstream_header("host").to_lowercase();
    let host = host.rsplit_once(':').map_or(&*host, |(host, _)| host);
    host.trim_end_matches('.').to_owned()
}

fn normalize_header_name(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}

/// Normalizes a path as a lenient upstream would: decoded, then without empty and dot segments.
pub(crate) fn normalize_path(target: &str) -> String {
    let path = percent::decode(target.split('?').next().unwrap_or_default().as_bytes());
    String::from_utf8_lossy(&url_path::remove_dot_segments(&path, Slashes::Merge).path).into_owned()
}

#[cfg(test)]
mod tests {
    use explain::ExplainRequest;

    use super::*;

    #[test]
    fn trailing_dot_segments_normalize_to_a_directory() {
        let paths = ["/a/.", "/a/b/%2e.", "/a/..", "/a/b.", "/a/./b"].map(normalize_path);
        assert_eq!(paths, ["/a/", "/a/", "/", "/a/b.", "/a/b"]);
    }

    fn ask(url: &str, fields: &[(&str, &str)], is_probe: bool) -> TestRequest {
        let headers = fields.iter().map(|(name, value)| ((*name).into(), (*value).into()));
        let question = ExplainRequest {
            url: url.into(),
            headers: headers.collect(),
            ..ExplainRequest::default()
        };
        TestRequest { is_probe, ..TestRequest::new(&question, &[]).expect("a URL") }
    }

    fn served(target: &str, got: &[(&str, &str)]) -> ObservedResponse {
        let got = got.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        ObservedResponse {
            status: Some(200),
            upstream: Some("app".to_owned()),
            upstream_request: format!("GET {target}"),
            upstream_headers: got.collect(),
            ..ObservedResponse::default()
        }
    }

    fn refused() -> ObservedResponse {
        ObservedResponse { status: Some(403), ..ObservedResponse::default() }
    }

    #[track_caller]
    fn check(
        request: TestRequest,
        original: &ObservedResponse,
        imported: &ObservedResponse,
        expected: &[&str],
    ) {
        let plain = super::tests::ask("http://a.org/open/x", &[], false);
        let response = served("/open/x", &[]);
        let open = BypassDetector::new([(&plain, &response, &response)].into_iter());
        assert_eq!(
            open.find_bypasses(&request, original, imported),
            expected,
            "{}",
            request.describe()
        );
    }

    #[test]
    fn serving_a_previously_denied_request_is_a_bypass() {
        let staff = || ask("http://a.org/staff%2Fx", &[], true);
        let opened = ["not served, now app got GET /staff/x"];
        check(staff(), &refused(), &served("/staff%2Fx", &[]), &opened);
        check(staff(), &ObservedResponse::default(), &served("/staff%2Fx", &[]), &opened);
        check(staff(), &refused(), &refused(), &[]);
        check(staff(), &served("/staff%2Fx", &[]), &refused(), &[]);
    }

    #[test]
    fn serving_metrics_is_a_bypass_only_if_the_original_proxy_served_none() {
        let request = || ask("http://a.org/metrics", &[], false);
        let page = |kind: &str, body: &str| {
            let headers = [("Content-Type".to_owned(), kind.to_owned())];
            ObservedResponse::new(200, &headers, body.as_bytes())
        };
        let ours = page("text/plain; version=0.0.4; charset=utf-8", "b 2");
        check(request(), &page("text/plain; version=0.0.4", "a 1"), &ours, &[]);
        check(request(), &refused(), &ours, &["not served, now metrics were served"]);
        let opened = ["a body was served, now metrics were served"];
        check(request(), &page("text/plain", "ok"), &ours, &opened);
    }

    #[test]
    fn encoded_variant_of_a_public_path_is_not_a_bypass() {
        check(ask("http://a.org/open%2Fx", &[], true), &refused(), &served("/open%2Fx", &[]), &[]);
        let out = served("/open/..%2Fstaff", &[]);
        let opened = ["not served, now app got GET /staff"];
        check(ask("http://a.org/open/..%2Fstaff", &[], true), &refused(), &out, &opened);
    }

    #[test]
    fn header_removed_via_connection_is_flagged_only_if_upstream_normally_gets_it() {
        let plain = ask("http://a.org/x", &[], false);
        let trick = ask("http://a.org/x", &[("Connection", "close, X-User")], true);
        let (without, with) = (served("/x", &[]), served("/x", &[("x-user", "ann")]));
        let found = |usual: &ObservedResponse| {
            BypassDetector::new([(&plain, &with, usual)].into_iter())
                .find_bypasses(&trick, &with, &without)
        };
        assert_eq!(found(&with), ["the client removes x-user, which the server got"]);
        assert_eq!(found(&without), [""; 0]);
    }

    #[test]
    fn real_ip_that_starts_with_the_spoofed_x_forwarded_for_is_not_a_bypass() {
        let source_ip = IpAddr::from([10, 0, 0, 7]);
        let claim = || TestRequest {
            source_ip,
            ..ask("http://a.org/x", &[("X-Forwarded-For", "10.")], true)
        };
        let told = |list| served("/x", &[("x-forwarded-for", list)]);
        check(claim(), &served("/x", &[]), &told("10.0.0.7"), &[]);
        let opened = ["the server gets the client's x-forwarded-for: 10."];
        check(claim(), &served("/x", &[]), &told("10., 10.0.0.7"), &opened);
    }

    #[test]
    fn newly_forwarded_spoofed_header_is_a_bypass() {
        let claim = || ask("http://a.org/open/x", &[("X_User", "root")], true);
        let (without, with) = (served("/open/x", &[]), served("/open/x", &[("x_user", "root")]));
        check(claim(), &without, &with, &["the server gets the client's x-user: root"]);
        check(claim(), &with, &with, &[]);
        check(claim(), &with, &without, &[]);
    }
}
