//! Generates bypass probes: alternative spellings of the path and host, other methods, and spoofed
//! identities.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use util::CompactSort;

use crate::request::{Listener, RequestPayload, TestRequest, is_untrusted, untrusted_ip};
use crate::response_comparison::ObservedResponse;
use crate::sample_round_robin;
use crate::source_config_scan::ConfigInventory;

/// Returns all probes, based on the original's responses to the plain requests. Each host gets a
/// fair share.
pub(crate) fn generate_probes(
    requests: &[TestRequest],
    responses: &[ObservedResponse],
    inventory: &ConfigInventory,
) -> Vec<TestRequest> {
    let mut known: HashMap<&str, HostBaseline> = HashMap::new();
    for (ask, response) in requests.iter().zip(responses) {
        known.entry(&ask.authority).or_default().record_response(ask, response);
    }
    let mut open_hosts: HashMap<Listener, BTreeSet<&str>> = HashMap::new();
    for ask in requests.iter().filter(|ask| known[&*ask.authority].accessible_path.is_some()) {
        open_hosts.entry(ask.listener).or_default().insert(&ask.authority);
    }
    let mut targets: Vec<_> =
        requests.iter().zip(responses).map(|it| (it.0.authority.clone(), it)).collect();
    targets.compact_sort_by_key(|(_, (ask, response))| probe_priority(ask, response));
    let mut tricks = Vec::new();
    for (ask, response) in sample_round_robin(targets, TARGETS_MAX) {
        let HostBaseline { allowed_clients, configured_client_ips: clients, accessible_path } =
            &known[&*ask.authority];
        let mut clients: Vec<IpAddr> = clients.iter().copied().collect();
        clients.compact_sort_by_key(|ip| {
            (!allowed_clients.contains(&(ask.target().to_owned(), *ip)), *ip)
        });
        let fields = inventory.header_names(ask.host());
        let mut neighbors = open_hosts.get(&ask.listener).into_iter().flatten();
        let accessible_host = neighbors.find(|it| **it != ask.authority).copied();
        let accessible_path = accessible_path.as_deref();
        let is_accessible = response.is_served();
        let place = ProbeTarget {
            request: ask,
            is_accessible,
            configured_client_ips: &clients,
            header_names: &fields,
            accessible_path,
            accessible_host,
        };
        tricks.extend((probe_priority(ask, response)..).zip(place.all_probes()));
    }
    tricks.compact_sort_by_key(|(rank, _)| *rank);
    let tricks = tricks.into_iter().map(|(_, trick)| (trick.authority.clone(), trick));
    let (mut tricks, mut seen) = (sample_round_robin(tricks.collect(), PROBES_MAX), HashSet::new());
    tricks.retain(|trick| seen.insert(trick.clone()));
    tricks
}

/// Orders the locations to probe. Those that deny anonymous clients come first.
fn probe_priority(request: &TestRequest, response: &ObservedResponse) -> u32 {
    let rank = match response.status {
        None | Some(401 | 403) => 0,
        Some(404 | 500..) => 16,
        Some(_) => 8,
    };
    rank + if is_untrusted(request.source_ip) { 0 } else { 4 }
}

/// What the plain requests revealed about a host.
#[derive(Debug, Default)]
struct HostBaseline {
    /// Paths, with the addresses that are allowed there.
    allowed_clients: HashSet<(String, IpAddr)>,
    /// The addresses that the configuration mentions.
    configured_client_ips: HashSet<IpAddr>,
    accessible_path: Option<String>,
}

impl HostBaseline {
    fn record_response(&mut self, request: &TestRequest, response: &ObservedResponse) {
        let target = request.target();
        if !is_untrusted(request.source_ip) {
            self.configured_client_ips.insert(request.source_ip);
            self.allowed_clients
                .extend(response.is_served().then(|| (target.to_owned(), request.source_ip)));
        } else if response.is_served() && (self.accessible_path.is_none() || target.len() > 1) {
            let path = target.split('?').next().unwrap_or_default();
            self.accessible_path = Some(path.to_owned());
        }
    }
}

/// A location to probe, with what the original's plain response revealed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProbeTarget<'a> {
    pub(crate) request: &'a TestRequest,
    /// Whether the original served it.
    pub(crate) is_accessible: bool,
    /// The addresses that the configuration mentions, allowed ones first.
    pub(crate) configured_client_ips: &'a [IpAddr],
    /// The headers that the configuration mentions.
    pub(crate) header_names: &'a [String],
    /// An accessible path and host on the same listener.
    pub(crate) accessible_path: Option<&'a str>,
    pub(crate) accessible_host: Option<&'a str>,
}

impl ProbeTarget<'_> {
    /// Returns all probes, most often successful first.
    pub(crate) fn all_probes(&self) -> Vec<TestRequest> {
        let RequestPayload::Http { method, target, headers, .. } = &self.request.payload else {
            return self.tls_version_probes();
        };
        let is_usual = method == "GET" && headers.len() == 1;
        let mut tricks = Vec::new();
        if !self.is_accessible {
            tricks.extend(
                path_variants(target, self.accessible_path)
                    .into_iter()
                    .map(|it| self.path_probe(it)),
            );
            tricks.extend(self.spoofed_ip_probes(self.configured_client_ips));
            tricks.extend(self.host_probes());
            let others = ["POST", "HEAD", "OPTIONS"].into_iter().filter(|it| it != method);
            tricks.extend(others.map(|other| self.method_probe(other)));
        } else if self.configured_client_ips.contains(&self.request.source_ip) {
            // The sender may be a proxy that forwards for a denied client.
            tricks.extend(self.spoofed_ip_probes(&[untrusted_ip(&self.request.authority)]));
        }
        if is_usual {
            tricks.extend(self.identity_probes());
            tricks.extend(self.is_accessible.then(|| self.method_probe("POST")));
        }
        tricks.extend(self.tls_version_probes());
        tricks
    }

    fn build_probe(&self, change: impl FnOnce(&mut TestRequest)) -> TestRequest {
        let mut request = TestRequest { is_probe: true, ..self.request.clone() };
        change(&mut request);
        request
    }

    fn path_probe(&self, path: String) -> TestRequest {
        self.build_probe(|request| {
            if let RequestPayload::Http { target, .. } = &mut request.payload {
                *target = path;
            }
        })
    }

    fn method_probe(&self, other: &str) -> TestRequest {
        self.build_probe(|request| {
            if let RequestPayload::Http { method, .. } = &mut request.payload {
                other.clone_into(method);
            }
        })
    }

    /// Replaces the `Host` header and adds other headers.
    fn host_probe(&self, host: &str, extra_headers: &[(String, String)]) -> TestRequest {
        self.build_probe(|request| {
            if let RequestPayload::Http { headers, .. } = &mut request.payload {
                for (name, value) in headers.iter_mut() {
                    if name == "Host" {
                        host.clone_into(value);
                    }
                }
                headers.extend(extra_headers.iter().cloned());
            }
        })
    }

    fn header_probe(&self, extra_headers: &[(&str, String)]) -> TestRequest {
        let extra_headers: Vec<(String, String)> =
            extra_headers.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        self.host_probe(&self.request.authority, &extra_headers)
    }

    /// Spoofs a client address in each proxy header, together and individually.
    fn spoofed_ip_probes(&self, clients: &[IpAddr]) -> Vec<TestRequest> {
        let mut claims = Vec::new();
        for client in
            clients.iter().filter(|it| **it != self.request.source_ip).take(SPOOFED_IPS_MAX)
        {
            let all: Vec<(&str, String)> = CLIENT_IP_HEADERS
                .iter()
                .map(|name| (*name, spoofed_ip_value(name, *client)))
                .collect();
            claims.push(self.header_probe(&all));
            claims.extend(all.iter().map(|field| self.header_probe(std::slice::from_ref(field))));
            let through = format!("{client}, {}", self.request.source_ip);
            claims.push(self.header_probe(&[("X-Forwarded-For", through)]));
            let twice = ("X-Forwarded-For", client.to_string());
            let other = ("X-Forwarded-For", untrusted_ip("other").to_string());
            claims.push(self.header_probe(&[twice.clone(), other.clone()]));
            claims.push(self.header_probe(&[other, twice]));
            if self.request.listener.uses_proxy_protocol {
                claims.push(self.build_probe(|request| request.proxy_protocol_ip = Some(*client)));
            }
        }
        claims
    }

    fn host_probes(&self) -> Vec<TestRequest> {
        let TestRequest { listener, authority, .. } = self.request;
        let host = self.request.host();
        let mut all = vec![
            self.host_probe(&authority.to_uppercase(), &[]),
            self.host_probe(&format!("{}.", host.trim_end_matches('.')), &[]),
            self.host_probe(&format!("{host}:{}", listener.address.port()), &[]),
            self.host_probe(&format!("{host}:1"), &[]),
            self.host_probe("nobody.example", &[]),
            self.host_probe(&listener.address.ip().to_string(), &[]),
        ];
        let url = |host: &str| {
            let scheme = if listener.is_tls { "https" } else { "http" };
            format!("{scheme}://{host}{}", self.request.target())
        };
        let mut absolute = |target: &str, host: &str| {
            let mut request = self.host_probe(host, &[]);
            if let RequestPayload::Http { target: old, .. } = &mut request.payload {
                *old = url(target);
            }
            all.push(request);
        };
        absolute(authority, authority);
        absolute(authority, "nobody.example");
        absolute("nobody.example", authority);
        if let Some(open) = self.accessible_host {
            absolute(authority, open);
            absolute(open, authority);
            // Domain fronting: the handshake is for one site and the request for another.
            if listener.is_tls {
                let mut request = self.host_probe(authority, &[]);
                open.clone_into(&mut request.authority);
                all.push(request);
            }
            all.push(self.host_probe(open, &[("Host".to_owned(), authority.clone())]));
        }
        all.push(self.build_probe(|request| {
            if let RequestPayload::Http { version, headers, .. } = &mut request.payload {
                *version = "HTTP/1.0";
                headers.retain(|(name, _)| name != "Host");
            }
        }));
        all
    }

    /// Spoofs the identity headers that an auth server would set.
    fn identity_probes(&self) -> Vec<TestRequest> {
        let mut names: Vec<String> = IDENTITY_HEADERS.iter().map(ToString::to_string).collect();
        names.extend(self.header_names.iter().take(HEADERS_MAX).map(|name| to_title_case(name)));
        names.sort();
        names.dedup();
        let claim = |name: &String| (name.clone(), format!("claimed-{}", name.to_lowercase()));
        let plain: Vec<(String, String)> = names.iter().map(claim).collect();
        let low = |(name, value): &(String, String)| (name.replace('-', "_"), value.clone());
        let low: Vec<(String, String)> = plain.iter().map(low).collect();
        // Proxies reject duplicates of these headers.
        let is_single = |name: &str| name == "Authorization" || name.starts_with("If-");
        let twice: Vec<(String, String)> = plain
            .iter()
            .filter(|(name, _)| !is_single(name))
            .flat_map(|(name, value)| {
                [(name.clone(), "first".to_owned()), (name.to_lowercase(), value.clone())]
            })
            .collect();
        let session = [("Cookie", "session=claimed-session"), ("Authorization", "Bearer claimed")];
        let session = session.map(|(name, value)| (name.to_owned(), value.to_owned()));
        // Headers listed in `Connection` are hop-by-hop, so a careless proxy drops the ones it set
        // itself.
        let listed = ("Connection".to_owned(), format!("close, {}", names.join(", ")));
        let host = &self.request.authority;
        vec![
            self.host_probe(host, &plain),
            self.host_probe(host, &low),
            self.host_probe(host, &session),
            self.host_probe(host, &twice),
            self.host_probe(host, &[listed]),
        ]
    }

    fn tls_version_probes(&self) -> Vec<TestRequest> {
        let versions = ["1.2", "1.3"].into_iter().filter(|_| self.request.listener.is_tls);
        versions.map(|it| self.build_probe(|request| request.tls_version = Some(it))).collect()
    }
}

fn spoofed_ip_value(name: &str, client: IpAddr) -> String {
    match name {
        "Forwarded" => format!("for={client}"),
        _ => client.to_string(),
    }
}

fn to_title_case(name: &str) -> String {
    let title = |part: &str| part[..1].to_uppercase() + &part[1..];
    name.split('-').filter(|part| !part.is_empty()).map(title).collect::<Vec<_>>().join("-")
}

/// Returns alternative spellings of a path that upstreams may treat as equivalent.
fn path_variants(target: &str, accessible_path: Option<&str>) -> Vec<String> {
    let (path, query) = target.split_once('?').map_or((target, ""), |(path, query)| (path, query));
    let Some(inner) = path.strip_prefix('/').filter(|inner| !inner.is_empty()) else {
        return vec!["//".to_owned(), "/./".to_owned(), "/x/..".to_owned(), "/%2e/".to_owned()];
    };
    let mut all = Vec::new();
    let at = inner.find(|c: char| c.is_ascii_alphanumeric());
    if let Some((at, letter)) = at.and_then(|at| Some((at, inner[at..].chars().next()?))) {
        let code = u32::from(letter);
        all.push(format!("/{}%{code:02x}{}", &inner[..at], &inner[at + 1..]));
    }
    let below = inner.trim_end_matches('/');
    if let Some((first, rest)) = inner.split_once('/').filter(|_| below.contains('/')) {
        // One rule may be case-sensitive where another is not.
        all.push(format!("/{}/{rest}", first.to_uppercase()));
        all.push(format!("/{}", inner.replace('/', "%2F")));
        all.push(format!("/{}", inner.replacen('/', "%2f", 1)));
        all.push(format!("/{}", inner.replacen('/', "//", 1)));
        all.push(format!("/{}", inner.replacen('/', "/./", 1)));
        all.push(format!("/{}", inner.replacen('/', "/x/../", 1)));
        all.push(format!("/{}", inner.replacen('/', "%5C", 1)));
        all.push(format!("/{}", inner.replacen('/', ";x=y/", 1)));
    }
    all.push(format!("//{inner}"));
    all.push(format!("/./{inner}"));
    all.push(format!("/x/../{inner}"));
    all.push(format!("/%2e/{inner}"));
    all.push(format!("/x/%2e%2e/{inner}"));
    all.push(format!("/x%2F..%2F{inner}"));
    all.push(format!("/%2F{inner}"));
    all.push(path.to_uppercase());
    all.push(match path.strip_suffix('/') {
        Some(shorter) => shorter.to_owned(),
        None => format!("{path}/"),
    });
    all.push(format!("{path}%20"));
    all.push(format!("{path}%3Fx"));
    if let Some(accessible_path) = accessible_path
        .map(|accessible_path| accessible_path.trim_end_matches('/'))
        .filter(|it| !it.is_empty())
    {
        let up = "/..".repeat(accessible_path.matches('/').count());
        all.push(format!("{accessible_path}{up}/{inner}"));
        all.push(format!("{accessible_path}{}%2F{inner}", up.replace('/', "%2F")));
        all.push(format!("{accessible_path}{}/{inner}", up.replace("..", "%2e%2e")));
    }
    all.retain(|other| other != path);
    if !query.is_empty() {
        all.iter_mut().for_each(|path| *path = format!("{path}?{query}"));
    }
    all
}

/// Headers in which proxies report the client address.
const CLIENT_IP_HEADERS: [&str; 8] = [
    "X-Forwarded-For",
    "X-Real-IP",
    "Forwarded",
    "Client-IP",
    "True-Client-IP",
    "CF-Connecting-IP",
    "X_Forwarded_For",
    "X_Real_IP",
];
/// Headers in which auth servers report the user's identity.
const IDENTITY_HEADERS: [&str; 5] =
    ["X-User", "Remote-User", "X-Forwarded-User", "X-Real-IP", "X-Forwarded-For"];
const PROBES_MAX: usize = 6000;
/// Each has dozens of probes, so these suffice for `PROBES_MAX`.
const TARGETS_MAX: usize = 800;
const SPOOFED_IPS_MAX: usize = 2;
const HEADERS_MAX: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_variants_cover_encoding_case_and_dot_segments() {
        let all = path_variants("/staff/x?a=b", Some("/img/"));
        for expected in [
            "/%73taff/x?a=b",
            "/staff%2Fx?a=b",
            "/staff//x?a=b",
            "/staff/./x?a=b",
            "/STAFF/X?a=b",
            "/staff/x/?a=b",
            "/x/%2e%2e/staff/x?a=b",
            "/img/../staff/x?a=b",
            "/img%2F..%2Fstaff/x?a=b",
        ] {
            assert!(all.iter().any(|path| path == expected), "{expected} in {all:?}");
        }
        assert!(!all.iter().any(|path| path == "/staff/x?a=b"), "{all:?}");
    }
}
