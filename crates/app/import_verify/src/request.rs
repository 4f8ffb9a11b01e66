//! A raw test request and the client that sends it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use explain::ExplainRequest;

use crate::response_comparison::ObservedResponse;

/// An address that a proxy listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) is_tls: bool,
    /// Whether connections start with a PROXY protocol header.
    pub(crate) uses_proxy_protocol: bool,
}

/// A test request and its sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct TestRequest {
    pub(crate) listener: Listener,
    /// The requested host and port, as in a URL.
    pub(crate) authority: String,
    pub(crate) source_ip: IpAddr,
    /// The client address in the PROXY protocol header.
    pub(crate) proxy_protocol_ip: Option<IpAddr>,
    /// The only TLS version that the client offers, such as `1.2`.
    pub(crate) tls_version: Option<&'static str>,
    pub(crate) payload: RequestPayload,
    /// Whether this is a bypass probe.
    pub(crate) is_probe: bool,
}

/// The payload of a test request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RequestPayload {
    Http {
        method: String,
        target: String,
        version: &'static str,
        /// All headers, including `Host`.
        headers: Vec<(String, String)>,
    },
    /// A line of text, for non-HTTP servers.
    Line,
}

impl TestRequest {
    /// Builds a test request from an [`ExplainRequest`]. Returns `None` if its URL is invalid.
    pub(crate) fn new(explain_request: &ExplainRequest, listeners: &[Listener]) -> Option<Self> {
        let (scheme, rest) = explain_request.url.split_once("://")?;
        let authority = rest.split(['/', '?']).next().unwrap_or_default();
        let is_tls = ["https", "wss", "tls"].contains(&scheme);
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if port.parse::<u16>().is_ok() => (host, port.parse().ok()?),
            _ => (authority, if is_tls { 443 } else { 80 }),
        };
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listen_socket =
            listeners.iter().find(|listen_socket| listen_socket.address.port() == port).copied();
        let listen_socket = Listener {
            is_tls,
            ..listen_socket.unwrap_or(Listener { address, is_tls, uses_proxy_protocol: false })
        };
        let target = &rest[authority.len()..];
        let target = if target.starts_with('/') { target.to_owned() } else { format!("/{target}") };
        let mut headers = explain_request.headers.clone();
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            headers.insert(0, ("Host".to_owned(), authority.to_owned()));
        }
        let method = explain_request.method.clone().unwrap_or_else(|| "GET".to_owned());
        let payload = match ["tcp", "tls"].contains(&scheme) {
            true => RequestPayload::Line,
            false => RequestPayload::Http { method, target, version: "HTTP/1.1", headers },
        };
        let untrusted_ip = untrusted_ip(&explain_request.url);
        let from = explain_request
            .from
            .as_deref()
            .and_then(|from| from.parse().ok())
            .unwrap_or(untrusted_ip);
        let authority = if authority.is_empty() { host } else { authority }.to_owned();
        let proxy_protocol_ip = listen_socket.uses_proxy_protocol.then_some(from);
        let is_probe = false;
        Some(Self {
            listener: listen_socket,
            authority,
            source_ip: from,
            proxy_protocol_ip,
            tls_version: None,
            payload,
            is_probe,
        })
    }

    /// Returns the SNI name.
    pub(crate) fn host(&self) -> &str {
        let host = self.authority.rsplit_once(':').map_or(&*self.authority, |(host, _)| host);
        host.trim_matches(['[', ']'])
    }

    /// Returns the plain requests that any client could send instead: without spoofed headers, and
    /// with an SNI name that matches the host. `response` is the response to this request. A page
    /// that is available under another URL is no bypass.
    pub(crate) fn plain_equivalents(&self, response: &ObservedResponse) -> Vec<Self> {
        let plain = self.to_plain();
        // The page may require a key in a header.
        let with_fields = Some(Self { is_probe: false, ..self.clone() }).filter(|it| *it != plain);
        let page = |request: &Self| request.index_page_request(response);
        let others = [
            plain.with_host_port_toggled(),
            page(&plain),
            with_fields.as_ref().and_then(page),
            self.to_origin_form(),
        ];
        let others: Vec<Self> = others.into_iter().flatten().collect();
        // A front controller handles all paths without a file, such as that of a hidden file.
        let mut front = plain.clone();
        if let RequestPayload::Http { target, .. } = &mut front.payload {
            "/".clone_into(target);
        }
        let front = response.upstream_request.contains(".php").then_some(front);
        [vec![plain], others, Vec::from_iter(front)].concat()
    }

    /// Returns the request without the header that a probe added.
    pub(crate) fn without_header(&self, header: &str) -> Self {
        let mut request = Self { is_probe: false, ..self.clone() };
        if let RequestPayload::Http { headers, .. } = &mut request.payload {
            headers.retain(|(name, _)| name != header);
        }
        request
    }

    /// Returns a request with an absolute target as an ordinary one, with the same other headers.
    fn to_origin_form(&self) -> Option<Self> {
        let RequestPayload::Http { target, headers: sent, .. } = &self.payload else { return None };
        let mut request = self.to_plain();
        let RequestPayload::Http { headers, .. } = &mut request.payload else { return None };
        headers.extend(sent.iter().filter(|(name, _)| name != "Host").cloned());
        (headers.len() > 1 && target.starts_with("http")).then_some(request)
    }

    fn to_plain(&self) -> Self {
        let mut request = self.clone();
        let RequestPayload::Http { target, version, headers, .. } = &mut request.payload else {
            return request;
        };
        let host = headers.iter().find(|(name, _)| name == "Host").map(|(_, host)| host.clone());
        request.authority = host.unwrap_or(request.authority);
        if let Some((_, rest)) = target.split_once("://") {
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            request.authority = host.to_owned();
            *target = format!("/{}", path.trim_start_matches('/'));
        }
        *version = "HTTP/1.1";
        *headers = vec![("Host".to_owned(), request.authority.clone())];
        request.is_probe = false;
        request
    }

    /// Returns the request with the port in `Host` added or removed, which HAProxy may treat
    /// differently.
    fn with_host_port_toggled(&self) -> Option<Self> {
        let mut request = self.clone();
        let host = request.host();
        let host = match host.len() == self.authority.len() {
            true => format!("{host}:{}", self.listener.address.port()),
            false => host.to_owned(),
        };
        let RequestPayload::Http { headers, .. } = &mut request.payload else { return None };
        *headers = vec![("Host".to_owned(), host)];
        Some(request)
    }

    /// Returns a request for the index page that was served for a directory.
    fn index_page_request(&self, response: &ObservedResponse) -> Option<Self> {
        // A static file does not reveal its name.
        let requested =
            response.upstream_request.split_once(' ').map_or("/index.html", |(_, target)| target);
        let folder = self.target().split('?').next().filter(|it| it.ends_with('/'))?;
        // The upstream may see the directory under another path.
        let at = requested.split('?').next().filter(|it| !it.ends_with('/'))?.rfind('/')?;
        let page = format!("{folder}{}", &requested[at + 1..]);
        let mut request = self.clone();
        let RequestPayload::Http { target, .. } = &mut request.payload else { return None };
        *target = page;
        Some(request)
    }

    /// Returns the path and query, or an empty string for non-HTTP requests.
    pub(crate) fn target(&self) -> &str {
        match &self.payload {
            RequestPayload::Http { target, .. } => target,
            RequestPayload::Line => "",
        }
    }

    /// Formats the request for the report.
    pub(crate) fn describe(&self) -> String {
        let tls = if self.listener.is_tls { "s" } else { "" };
        let RequestPayload::Http { method, target, version, headers } = &self.payload else {
            return format!(
                "{}://{}",
                if self.listener.is_tls { "tls" } else { "tcp" },
                self.authority
            );
        };
        let mut text = match target.starts_with('/') {
            true => format!("{method} http{tls}://{}{target}", self.authority),
            false => format!("{method} {target} at http{tls}://{}", self.authority),
        };
        if *version != "HTTP/1.1" {
            text.push_str(&format!(" {version}"));
        }
        for (name, value) in headers {
            if name != "Host" || *value != self.authority {
                text.push_str(&format!(" | {name}: {value}"));
            }
        }
        if !is_untrusted(self.source_ip) {
            text.push_str(&format!(" | from {}", self.source_ip));
        }
        if let Some(claimed) = self.proxy_protocol_ip.filter(|claimed| *claimed != self.source_ip) {
            text.push_str(&format!(" | PROXY {claimed}"));
        }
        if let Some(version) = self.tls_version {
            text.push_str(&format!(" | TLS {version}"));
        }
        text
    }
}

/// Formats a URL without its default port.
pub(crate) fn format_url((scheme, host, port): &(String, String, u16), path: &str) -> String {
    match (scheme.as_str(), port) {
        ("http", 80) | ("https", 443) => format!("{scheme}://{host}{path}"),
        _ => format!("{scheme}://{host}:{port}{path}"),
    }
}

/// Returns a client address that no configuration mentions. It varies with `seed`, so that
/// per-client limits do not count all requests together.
pub(crate) fn untrusted_ip(seed: &str) -> IpAddr {
    let sum = seed.bytes().fold(5381u32, |sum, byte| sum.wrapping_mul(33) ^ u32::from(byte));
    let [_, _, high, low] = sum.to_be_bytes();
    // From the benchmarking range (RFC 2544).
    Ipv4Addr::new(198, 18 + (high & 1), high, low.clamp(1, 254)).into()
}

pub(crate) fn is_untrusted(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.octets()[0] == 198 && [18, 19].contains(&ip.octets()[1]))
}

/// The range that [`untrusted_ip`] draws from.
pub(crate) const UNTRUSTED_RANGE: &str = "198.18.0.0/15";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_request_variants_toggle_the_host_port_and_append_the_index_file() {
        let check = |url: &str, asked: &str, expected: &[&str]| {
            let explain_request =
                ExplainRequest { url: url.to_owned(), ..ExplainRequest::default() };
            let response = ObservedResponse {
                upstream_request: format!("GET {asked}"),
                ..ObservedResponse::default()
            };
            let request = TestRequest::new(&explain_request, &[]).expect("a URL");
            let others = request.plain_equivalents(&response);
            let texts: Vec<String> = others.iter().map(TestRequest::describe).collect();
            assert_eq!(texts, expected, "{url}");
        };
        check(
            "http://a.org:81/x",
            "/x",
            &["GET http://a.org:81/x", "GET http://a.org:81/x | Host: a.org"],
        );
        check(
            "http://a.org/staff/",
            "/staff/index.html",
            &[
                "GET http://a.org/staff/",
                "GET http://a.org/staff/ | Host: a.org:80",
                "GET http://a.org/staff/index.html",
            ],
        );
        // A page elsewhere has other rules: only one of the folder is asked for.
        check(
            "http://a.org/open/",
            "/staff/keys",
            &[
                "GET http://a.org/open/",
                "GET http://a.org/open/ | Host: a.org:80",
                "GET http://a.org/open/keys",
            ],
        );
    }
}
