//! hot path
//!
//! Client-controlled labels, reduced to the small set of values that Traefik uses.

use header_list::HeaderList;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, Method};

/// The `method` label: one of ten verbs, or `EXTENSION_METHOD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MethodLabel(u8);

/// The `protocol` label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ProtocolLabel {
    #[default]
    Http,
    Websocket,
    /// Server-sent events.
    Sse,
    GrpcWeb,
    Grpc,
}

impl MethodLabel {
    /// Returns the label for a method.
    pub fn from_method(method: &Method) -> Self {
        let text = method.as_str();
        let index = METHODS.iter().position(|known| *known == text);
        Self(index.map_or(EXTENSION_METHOD_INDEX, |index| index as u8))
    }

    /// Returns the label value.
    pub fn as_str(self) -> &'static str {
        METHODS.get(usize::from(self.0)).copied().unwrap_or("EXTENSION_METHOD")
    }

    pub(super) fn index(self) -> u8 {
        self.0
    }

    pub(super) fn from_index(index: u8) -> Self {
        Self(index)
    }
}

impl ProtocolLabel {
    /// Detects a request's protocol, in Traefik's order of precedence. `upgrade` is the value of
    /// the `Upgrade` header.
    pub fn detect(headers: &HeaderList, upgrade: Option<&HeaderValue>) -> Self {
        if upgrade.is_some_and(|upgrade| list_contains(upgrade, b"websocket")) {
            return Self::Websocket;
        }
        if headers.get(ACCEPT).is_some_and(|accept| list_contains(accept, b"text/event-stream")) {
            return Self::Sse;
        }
        let Some(content_type) = headers.get(CONTENT_TYPE) else { return Self::Http };
        match content_type.as_bytes().strip_prefix(b"application/grpc") {
            None => Self::Http,
            Some(rest) if rest.starts_with(b"-web") => Self::GrpcWeb,
            Some(_) => Self::Grpc,
        }
    }

    /// Returns the label value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Websocket => "websocket",
            Self::Sse => "sse",
            Self::GrpcWeb => "grpc-web",
            Self::Grpc => "grpc",
        }
    }

    /// Returns `true` if the `code` label is the gRPC status rather than the HTTP status.
    pub fn is_grpc(self) -> bool {
        matches!(self, Self::Grpc | Self::GrpcWeb)
    }

    pub(super) fn index(self) -> u8 {
        self as u8
    }

    pub(super) fn from_index(index: u8) -> Self {
        let all = [Self::Http, Self::Websocket, Self::Sse, Self::GrpcWeb, Self::Grpc];
        all.get(usize::from(index)).copied().unwrap_or_default()
    }
}

/// Returns the `code` label of a gRPC response, from its headers or trailers. Traefik: a missing or
/// unknown status is 2 (`UNKNOWN`).
pub fn grpc_code(status: Option<&HeaderValue>) -> u16 {
    let text = status.and_then(|status| status.to_str().ok());
    text.and_then(|text| text.parse().ok()).filter(|code| *code <= GRPC_CODE_MAX).unwrap_or(2)
}

/// Returns `true` if a comma-separated list contains a value, ignoring case.
fn list_contains(list: &HeaderValue, value: &[u8]) -> bool {
    let mut items = list.as_bytes().split(|byte| *byte == b',');
    items.any(|item| item.trim_ascii().eq_ignore_ascii_case(value))
}

const METHODS: [&str; 10] =
    ["GET", "POST", "HEAD", "PUT", "DELETE", "OPTIONS", "PATCH", "CONNECT", "TRACE", "PRI"];
const EXTENSION_METHOD_INDEX: u8 = METHODS.len() as u8;
/// `UNAUTHENTICATED`.
const GRPC_CODE_MAX: u16 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn check_method(method: &[u8], expected: &str) {
        let label = MethodLabel::from_method(&Method::from_bytes(method).expect("a method"));
        assert_eq!(label.as_str(), expected);
        assert_eq!(MethodLabel::from_index(label.index()), label);
    }

    #[test]
    fn unknown_methods_share_one_label() {
        check_method(b"GET", "GET");
        check_method(b"PRI", "PRI");
        check_method(b"get", "EXTENSION_METHOD");
        check_method(b"PROPFIND", "EXTENSION_METHOD");
    }

    fn check_protocol(fields: &[(&'static str, &'static str)], upgrade: bool, expected: &str) {
        let mut headers = HeaderList::new();
        for (name, value) in fields {
            headers.append(*name, HeaderValue::from_static(value));
        }
        let upgrade = upgrade.then(|| HeaderValue::from_static("WebSocket"));
        let protocol = ProtocolLabel::detect(&headers, upgrade.as_ref());
        assert_eq!(protocol.as_str(), expected);
        assert_eq!(ProtocolLabel::from_index(protocol.index()), protocol);
    }

    #[test]
    fn protocol_label_comes_from_request_headers() {
        check_protocol(&[], false, "http");
        check_protocol(&[("accept", "text/event-stream")], true, "websocket");
        check_protocol(&[("accept", "text/html, Text/Event-Stream")], false, "sse");
        check_protocol(&[("accept", "text/html"), ("accept", "text/event-stream")], false, "http");
        check_protocol(&[("content-type", "application/grpc-web+proto")], false, "grpc-web");
        check_protocol(&[("content-type", "application/grpc")], false, "grpc");
        check_protocol(&[("content-type", "application/json")], false, "http");
    }

    fn check_code(status: Option<&'static str>, expected: u16) {
        assert_eq!(grpc_code(status.map(HeaderValue::from_static).as_ref()), expected);
    }

    #[test]
    fn grpc_code_label_comes_from_grpc_status() {
        check_code(Some("0"), 0);
        check_code(Some("16"), 16);
        check_code(Some("17"), 2);
        check_code(Some("x"), 2);
        check_code(None, 2);
    }
}
