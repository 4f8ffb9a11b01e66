//! Span attributes of requests, following OpenTelemetry's semantic conventions as Traefik applies
//! them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use header_list::HeaderList;
use http::header::USER_AGENT;
use http::{HeaderName, HeaderValue, Method, Version};
use percent_encoding::percent_decode_str;
use util::percent;
use util::url::UrlParts;

use super::TraceSettings;
use super::span::{Span, SpanString};

/// A client's request after validation.
#[derive(Clone, Copy, Debug)]
pub struct ServerSpanRequest<'a> {
    pub entry_point: &'a Arc<str>,
    pub method: &'a Method,
    pub version: Version,
    /// Escaped path and query.
    pub target: &'a str,
    pub host: &'a HeaderValue,
    pub headers: &'a HeaderList,
    /// Body length, or `None` if unknown.
    pub content_length: Option<u64>,
    pub client: SocketAddr,
}

/// A request to a server.
#[derive(Clone, Copy, Debug)]
pub struct ClientSpanRequest<'a> {
    pub method: &'a Method,
    /// The server's URL.
    pub server: &'a str,
    /// Escaped path and query.
    pub target: &'a str,
    pub headers: &'a HeaderList,
}

impl ServerSpanRequest<'_> {
    pub(super) fn set_attributes(&self, tracing: &TraceSettings, span: &mut Span) {
        let (path, query) = self.target.split_once('?').unwrap_or((self.target, ""));
        let client = SocketAddr::new(self.client.ip().to_canonical(), self.client.port());
        let (address, port) = (client.ip().to_string(), i64::from(client.port()));
        let length = self.content_length.map_or(-1, |length| i64::try_from(length).unwrap_or(-1));
        span.attributes.reserve_exact(16);
        span.set_attribute("entry_point", self.entry_point);
        span.set_attribute("http.request.method", method_name(self.method));
        span.set_attribute("network.protocol.version", protocol_version(self.version));
        span.set_attribute("http.request.body.size", length);
        span.set_attribute("url.path", percent_decode_str(path).decode_utf8_lossy().into_owned());
        span.set_attribute("url.query", redact_query(query, &tracing.safe_query_params));
        span.set_attribute("url.scheme", header_string(self.headers, &X_FORWARDED_PROTO));
        span.set_attribute("user_agent.original", header_string(self.headers, &USER_AGENT));
        span.set_attribute("server.address", lossy_string(self.host));
        span.set_attribute("network.peer.address", address.clone());
        span.set_attribute("client.address", address);
        span.set_attribute("client.port", port);
        span.set_attribute("network.peer.port", port);
        tracing.capture_request_headers(span, self.headers);
    }
}

impl ClientSpanRequest<'_> {
    pub(super) fn set_attributes(&self, tracing: &TraceSettings, span: &mut Span) {
        let url = UrlParts::split(self.server);
        let (scheme, authority) = (url.scheme.unwrap_or("http"), url.host_port());
        let (host, port) = split_host_port(scheme, authority);
        let (path, query) = self.target.split_once('?').unwrap_or((self.target, ""));
        let query = redact_query(query, &tracing.safe_query_params);
        let mark = if query.is_empty() { "" } else { "?" };
        span.attributes.reserve_exact(12);
        span.set_attribute("http.request.method", method_name(self.method));
        // Traefik: always 1.1, regardless of the upstream protocol.
        span.set_attribute("network.protocol.version", "1.1");
        span.set_attribute("url.full", format!("{scheme}://{authority}{path}{mark}{query}"));
        span.set_attribute("url.scheme", scheme.to_owned());
        span.set_attribute("user_agent.original", header_string(self.headers, &USER_AGENT));
        span.set_attribute("network.peer.address", host.to_owned());
        span.set_attribute("network.peer.port", port);
        span.set_attribute("server.address", host.to_owned());
        span.set_attribute("server.port", port);
        tracing.capture_request_headers(span, self.headers);
    }
}

/// Returns the method, which is also the name of an entry point span.
pub(super) fn method_name(method: &Method) -> SpanString {
    let known = [
        Method::GET,
        Method::POST,
        Method::PUT,
        Method::DELETE,
        Method::HEAD,
        Method::OPTIONS,
        Method::PATCH,
        Method::CONNECT,
        Method::TRACE,
    ];
    const METHOD_NAMES: [&str; 9] =
        ["GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS", "PATCH", "CONNECT", "TRACE"];
    match known.iter().position(|known| known == method) {
        Some(index) => METHOD_NAMES[index].into(),
        None => method.as_str().to_owned().into(),
    }
}

fn protocol_version(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "1.0",
        // Traefik: reports `HTTP/2.0`, which is unintended and not in the conventions.
        Version::HTTP_2 => "2",
        Version::HTTP_3 => "3",
        _ => "1.1",
    }
}

fn split_host_port<'a>(scheme: &str, authority: &'a str) -> (&'a str, i64) {
    let is_end = |host: &str| !host.contains(':') || host.ends_with(']');
    let explicit = authority.rsplit_once(':').filter(|(host, _)| is_end(host));
    let default = if scheme == "https" { 443 } else { 80 };
    let (host, port) = match explicit {
        Some((host, port)) => (host, port.parse().unwrap_or(default)),
        None => (authority, default),
    };
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

/// Encodes a query like Go's `url.Values`, sorted by name, with the values of unsafe parameters
/// redacted.
fn redact_query(query: &str, safe_params: &[String]) -> String {
    if query.is_empty() {
        return String::new();
    }
    let mut params: BTreeMap<Cow<'_, str>, Vec<Cow<'_, str>>> = BTreeMap::new();
    for part in query.split('&').filter(|part| !part.is_empty() && !part.contains(';')) {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        params
            .entry(percent::decode_form_lossy(name))
            .or_default()
            .push(percent::decode_form_lossy(value));
    }
    let mut written = String::with_capacity(query.len());
    for (name, mut values) in params {
        if !safe_params.iter().any(|safe_params| **safe_params == *name) {
            values = vec![REDACTED.into()];
        }
        for value in values {
            if !written.is_empty() {
                written.push('&');
            }
            written += &percent::encode_form(name.as_bytes());
            written.push('=');
            written += &percent::encode_form(value.as_bytes());
        }
    }
    written
}

fn header_string(headers: &HeaderList, name: &HeaderName) -> String {
    headers.get(name).map(lossy_string).unwrap_or_default()
}

fn lossy_string(value: &HeaderValue) -> String {
    String::from_utf8_lossy(value.as_bytes()).into_owned()
}

const REDACTED: &str = "REDACTED";
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(query: &str, expected: &str) {
        assert_eq!(redact_query(query, &["safe".to_owned(), "a b".to_owned()]), expected);
    }

    #[test]
    fn query_values_are_redacted_unless_listed_as_safe() {
        check("", "");
        check("b=1&a=2&safe=3&a=4", "a=REDACTED&b=REDACTED&safe=3");
        check("safe=1&safe=2", "safe=1&safe=2");
        check("a+b=x+y%26&token", "a+b=x+y%26&token=REDACTED");
        check("x;y=1&&=", "=REDACTED");
        check("%zz=%", "%25zz=REDACTED");
    }

    #[test]
    fn server_port_defaults_by_scheme() {
        let check = |scheme, authority, host: &str, port| {
            assert_eq!(split_host_port(scheme, authority), (host, port));
        };
        check("http", "a", "a", 80);
        check("https", "a", "a", 443);
        check("http", "a:81", "a", 81);
        check("http", "[::1]:81", "::1", 81);
        check("https", "[::1]", "::1", 443);
    }
}
