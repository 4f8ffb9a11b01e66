//! The request to trace, and its validation.

use std::net::{IpAddr, Ipv4Addr};

use http::Method;
use serde::{Deserialize, Serialize};
use util::url::{UrlParts, split_host_port};

use crate::explanation;

/// A hypothetical request. It is never sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExplainRequest {
    /// Default: GET.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// For example `https://shop.example.com/cart?x=1`; `http`, `ws` and `wss` also work. Use
    /// `tcp://host:port` for a TCP connection, `tls://host:port` for one with TLS, and
    /// `udp://host:port` for datagrams.
    pub url: String,
    /// Header names and values. `Host` overrides the URL's host, but not the SNI name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
    /// The client's IP address. Default: 127.0.0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Default: the entry point that listens on the URL's port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry_point: Option<String>,
}

impl ExplainRequest {
    /// Returns the URL's host in lowercase.
    pub fn hostname(&self) -> String {
        authority_host(UrlParts::split(&self.url).authority).to_ascii_lowercase()
    }

    /// Returns the client's IP address.
    pub(crate) fn client_ip(&self) -> Result<IpAddr, String> {
        match self.from.as_deref() {
            None | Some("") => Ok(Ipv4Addr::LOCALHOST.into()),
            Some(from) => from.parse().map_err(|_| format!("invalid IP address {from:?}")),
        }
    }
}

/// Returns the port of `host:port`.
pub(crate) fn authority_port(authority: &str) -> Option<u16> {
    split_host_port(authority).1?.parse().ok()
}

/// Returns the host of `host:port`, without brackets.
pub(crate) fn authority_host(authority: &str) -> &str {
    split_host_port(authority).0
}

/// A parsed and validated [`ExplainRequest`].
#[derive(Clone, Debug)]
pub(crate) struct ParsedRequest<'q> {
    pub(crate) original: &'q ExplainRequest,
    pub(crate) method: Method,
    pub(crate) is_tls: bool,
    is_websocket: bool,
    /// Host and port as written in the URL.
    pub(crate) authority: &'q str,
    /// Path and query as written in the URL.
    target: String,
    pub(crate) client_ip: IpAddr,
}

impl<'q> ParsedRequest<'q> {
    pub(crate) fn new(original: &'q ExplainRequest) -> Result<Self, String> {
        let url = original.url.as_str();
        let parts = UrlParts::split(url);
        let Some(scheme) = parts.scheme else {
            return Err(format!(
                "missing scheme in URL {url:?}: start it with http:// or https://"
            ));
        };
        let (is_tls, is_websocket) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (false, false),
            "https" => (true, false),
            "ws" => (false, true),
            "wss" => (true, true),
            _ => {
                return Err(format!(
                    "unsupported URL scheme {scheme:?}: use http, https, ws, wss, tcp, tls or udp"
                ));
            }
        };
        // Clients do not send the fragment.
        let (authority, target) = (parts.authority, parts.path_and_query());
        if authority.is_empty() {
            return Err(format!("missing host in URL {url:?}"));
        }
        if authority.contains('@') {
            return Err(
                "credentials in the URL are not supported: use the header Authorization: Basic …"
                    .to_owned(),
            );
        }
        let slash = if target.starts_with('/') { "" } else { "/" };
        let method = original.method.as_deref().unwrap_or("GET");
        let method = Method::from_bytes(method.as_bytes())
            .map_err(|_| format!("invalid method {method:?}"))?;
        let is_line = |text: &str| !text.contains(['\r', '\n', '\0']);
        let texts = original.headers.iter().flat_map(|(name, value)| [name, value]);
        if let Some(text) = texts.chain([&original.url]).find(|text| !is_line(text)) {
            return Err(format!("{text:?} contains a line break"));
        }
        let client_ip = original.client_ip()?;
        let target = format!("{slash}{target}");
        Ok(Self { original, method, is_tls, is_websocket, authority, target, client_ip })
    }

    /// Returns the same request with TLS toggled.
    pub(crate) fn with_tls_toggled(&self) -> Self {
        Self { is_tls: !self.is_tls, ..self.clone() }
    }

    /// Returns the port that the client connects to.
    pub(crate) fn port(&self) -> u16 {
        authority_port(self.authority).unwrap_or(if self.is_tls { 443 } else { 80 })
    }

    /// Returns the host that the client connects to, without port and brackets.
    pub(crate) fn host(&self) -> &'q str {
        authority_host(self.authority)
    }

    /// Returns the SNI name. IP addresses are not sent as SNI (RFC 6066, 3).
    pub(crate) fn server_name(&self) -> Option<String> {
        let host = self.host();
        host.parse::<IpAddr>().is_err().then(|| host.to_ascii_lowercase())
    }

    /// Returns the request head that the client sends.
    pub(crate) fn encode_head(&self) -> Vec<u8> {
        let Self { method, target, authority, .. } = self;
        let headers = &self.original.headers;
        let mut head = format!("{method} {target} HTTP/1.1\r\n");
        let has = |wanted: &str| headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(wanted));
        if !has("host") {
            head.push_str(&format!("Host: {authority}\r\n"));
        }
        if self.is_websocket && !has("upgrade") {
            head.push_str("Connection: Upgrade\r\nUpgrade: websocket\r\n");
        }
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        head.push_str("\r\n");
        head.into_bytes()
    }

    /// Describes the request as given, before normalization.
    pub(crate) fn describe(&self) -> explanation::NormalizedRequest {
        explanation::NormalizedRequest {
            method: self.method.to_string(),
            url: self.original.url.clone(),
            host: self.host().to_owned(),
            path: self.target.split('?').next().unwrap_or_default().to_owned(),
            from: self.client_ip.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(url: &str) -> ExplainRequest {
        ExplainRequest { url: url.to_owned(), ..ExplainRequest::default() }
    }

    /// Expects port, host, server name and request line.
    fn check(url: &str, expected: (u16, &str, Option<&str>, &str)) {
        let question = question(url);
        let asked = ParsedRequest::new(&question).expect("a good question");
        let head = String::from_utf8(asked.encode_head()).expect("text");
        let line = head.lines().next().unwrap_or_default();
        let name = asked.server_name();
        assert_eq!((asked.port(), asked.host(), name.as_deref(), line), expected, "{url}");
    }

    #[test]
    fn url_is_parsed_into_port_host_sni_and_request_line() {
        check("http://a.org", (80, "a.org", Some("a.org"), "GET / HTTP/1.1"));
        check("https://A.org:8443?x", (8443, "A.org", Some("a.org"), "GET /?x HTTP/1.1"));
        check("https://10.0.0.1/a#b", (443, "10.0.0.1", None, "GET /a HTTP/1.1"));
        check("wss://[::1]:1/a%2Fb", (1, "::1", None, "GET /a%2Fb HTTP/1.1"));
        check("https://[::1]/", (443, "::1", None, "GET / HTTP/1.1"));
    }

    fn check_refused(question: &ExplainRequest, expected: &str) {
        assert_eq!(ParsedRequest::new(question).map(|_| ()), Err(expected.to_owned()));
    }

    #[test]
    fn invalid_url_ip_header_or_method_is_rejected() {
        check_refused(
            &question("a.org/x"),
            "missing scheme in URL \"a.org/x\": start it with http:// or https://",
        );
        check_refused(
            &question("ftp://a"),
            "unsupported URL scheme \"ftp\": use http, https, ws, wss, tcp, tls or udp",
        );
        check_refused(&question("http:///x"), "missing host in URL \"http:///x\"");
        let from = Some("me".to_owned());
        check_refused(
            &ExplainRequest { from, ..question("http://a") },
            "invalid IP address \"me\"",
        );
        let headers = vec![("X".to_owned(), "a\r\nB: c".to_owned())];
        let split = ExplainRequest { headers, ..question("http://a") };
        check_refused(&split, "\"a\\r\\nB: c\" contains a line break");
        let method = Some("G T".to_owned());
        check_refused(&ExplainRequest { method, ..question("http://a") }, "invalid method \"G T\"");
    }

    #[test]
    fn websocket_url_adds_an_upgrade_header() {
        let question = question("ws://a.org/");
        let head = ParsedRequest::new(&question).expect("a good question").encode_head();
        assert!(String::from_utf8_lossy(&head).contains("\r\nUpgrade: websocket\r\n"));
    }
}
