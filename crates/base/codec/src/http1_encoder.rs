//! hot path: serialization of heads and chunks, without `fmt`.
//!
//! Framing fields are derived from [`BodyLength`] alone, so a head cannot disagree with the
//! encoding of its body.

use std::sync::Arc;

use bytes::BytesMut;
use header_list::{EncodedHeaders, HeaderList, Iter};
use http::{HeaderName, Method, StatusCode, Version};

use crate::canonical_case::{BLOCK_BYTES, write_canonical, write_for_upstream};
use crate::chunked::is_forbidden_trailer;
use crate::head::BodyLength;

/// Ends the data of a chunk.
pub const CHUNK_END: &[u8] = b"\r\n";

/// The `Connection` semantics of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConnectionHeader {
    /// The connection stays open: nothing is written for HTTP/1.1, `Connection: keep-alive` for
    /// 1.0.
    KeepAlive,
    /// The connection ends after this response: `Connection: close` for HTTP/1.1, nothing for 1.0.
    Close,
    /// The Connection field in the headers is written unchanged.
    Upgrade,
}

/// Appends a request head, always as HTTP/1.1.
///
/// `Host` comes first; Host, Content-Length and Transfer-Encoding in `headers` are skipped. Like
/// Traefik, it sends `Content-Length: 0` for POST, PUT and PATCH without a body, since some
/// upstreams respond with 411 otherwise. Unlike Traefik, it keeps an explicit one with any method,
/// since clients sign it. `BodyLength::UntilClose` does not exist in requests and is written as
/// chunked.
///
/// Neither `request_target` nor `host` can inject a line: invalid bytes in the request-target are
/// percent-encoded, and the host is truncated at its first invalid byte.
pub fn encode_request(
    out: &mut BytesMut,
    method: &Method,
    request_target: &str,
    host: &[u8],
    headers: &HeaderList,
    body: BodyLength,
) {
    out.extend_from_slice(method.as_str().as_bytes());
    out.extend_from_slice(b" ");
    put_request_target(out, request_target.as_bytes());
    out.extend_from_slice(b" HTTP/1.1\r\nHost: ");
    let host_length = host.iter().position(|&byte| !is_visible(byte));
    out.extend_from_slice(&host[..host_length.unwrap_or(host.len())]);
    out.extend_from_slice(b"\r\n");
    match body {
        BodyLength::None if expects_content_length(method) => put_content_length(out, 0),
        BodyLength::None => {}
        BodyLength::Fixed(length) => put_content_length(out, length),
        BodyLength::Chunked | BodyLength::UntilClose => put_chunked_header(out),
    }
    let skip = |name: &str| is_framing_header(name) || name == "host";
    let (fields, encoded) = headers.split_encoded();
    put_fields(out, fields, skip, write_for_upstream);
    out.extend_from_slice(encoded.map_or(b"", EncodedHeaders::wire_bytes));
    out.extend_from_slice(b"\r\n");
}

/// Appends a response head for a client of `version`. Like Go and Traefik, it responds to HTTP/1.0
/// with `HTTP/1.0` and to everything else with `HTTP/1.1`.
///
/// Content-Length and Transfer-Encoding among `headers` are skipped and written from `body`:
///
/// - `Fixed(n)` writes `Content-Length: n`. This also suits a response to HEAD, where `n` is
///   the length that GET would have and no body follows.
/// - `None` is for a response that cannot have a body. In that case a Content-Length in
///   `headers` survives: it is what the upstream announced for HEAD or 304. An empty response to
///   another method is `Fixed(0)`; with `None` the client would wait for the connection to end.
/// - `Chunked` writes `Transfer-Encoding: chunked`, but for HTTP/1.0 nothing: such a body must be
///   written without chunks until the connection closes ([`BodyLength::for_version`]).
/// - `UntilClose` writes nothing but `Connection: close`, even with `ConnectionHeader::KeepAlive`.
///
/// 1xx and 204 never have framing fields (RFC 9110, 8.6), and 304 is treated as `None`. An interim
/// response says nothing about the connection, except 101 with `ConnectionHeader::Upgrade`.
pub fn encode_response(
    out: &mut BytesMut,
    version: Version,
    status: StatusCode,
    headers: &HeaderList,
    body: BodyLength,
    connection: ConnectionHeader,
) {
    put_status_line(out, version, status);
    let never_framed = status.is_informational() || status == StatusCode::NO_CONTENT;
    let body = match body.for_version(version) {
        _ if never_framed || status == StatusCode::NOT_MODIFIED => BodyLength::None,
        other => other,
    };
    match body {
        BodyLength::None if never_framed => {}
        BodyLength::None => put_forwarded_content_length(out, headers),
        BodyLength::Fixed(length) => put_content_length(out, length),
        BodyLength::Chunked => put_chunked_header(out),
        BodyLength::UntilClose => {}
    }
    let must_close = body == BodyLength::UntilClose;
    match connection {
        ConnectionHeader::Upgrade => {}
        _ if status.is_informational() => {}
        ConnectionHeader::KeepAlive if !must_close => {
            if version == Version::HTTP_10 {
                out.extend_from_slice(b"Connection: keep-alive\r\n");
            }
        }
        ConnectionHeader::KeepAlive | ConnectionHeader::Close => {
            if version != Version::HTTP_10 {
                out.extend_from_slice(b"Connection: close\r\n");
            }
        }
    }
    let skips_connection = connection != ConnectionHeader::Upgrade;
    let skip = |name: &str| is_framing_header(name) || (skips_connection && name == "connection");
    let (fields, encoded) = headers.split_encoded();
    put_fields(out, fields, skip, write_canonical);
    out.extend_from_slice(encoded.map_or(b"", EncodedHeaders::wire_bytes));
    out.extend_from_slice(b"\r\n");
}

/// Appends one complete chunk. Empty `data` is skipped, because an empty chunk would end the body.
pub fn encode_chunk(out: &mut BytesMut, data: &[u8]) {
    if !data.is_empty() {
        encode_chunk_head(out, data.len());
        out.extend_from_slice(data);
        out.extend_from_slice(CHUNK_END);
    }
}

/// Appends a chunk's size line. The caller writes the data and then [`CHUNK_END`].
///
/// `length` must not be 0; [`encode_last_chunk`] writes the last chunk.
pub fn encode_chunk_head(out: &mut BytesMut, length: usize) {
    debug_assert_ne!(length, 0, "the last chunk has its own function");
    let mut line = *b"0000000000000000\r\n";
    let mut start = 16;
    let mut rest = length;
    while rest > 0 {
        start -= 1;
        line[start] = b"0123456789abcdef"[rest & 0xf];
        rest >>= 4;
    }
    out.extend_from_slice(&line[start..]);
}

/// Appends the last chunk and the trailers, omitting those that [`is_forbidden_trailer`] matches.
pub fn encode_last_chunk(out: &mut BytesMut, trailers: Option<&HeaderList>) {
    out.extend_from_slice(b"0\r\n");
    if let Some(trailers) = trailers {
        let skip = |name: &str| is_forbidden_trailer(name.as_bytes());
        put_fields(out, trailers.iter(), skip, write_canonical);
    }
    out.extend_from_slice(b"\r\n");
}

/// Pre-encodes fields for reuse in many requests or responses. Returns `None` if a name is
/// repeated, is cased differently toward upstreams, or affects the connection.
#[must_use]
pub fn pre_encode(fields: HeaderList) -> Option<Arc<EncodedHeaders>> {
    let is_unsupported = |name: &HeaderName| {
        is_framing_header(name.as_str())
            || matches!(*name, http::header::HOST | http::header::CONNECTION)
            || name.as_str().starts_with("sec-websocket-")
    };
    if fields.keys().any(is_unsupported) {
        return None;
    }
    let mut lines = BytesMut::new();
    put_fields(&mut lines, fields.iter(), |_| false, write_canonical);
    EncodedHeaders::new(fields, lines.to_vec()).map(Arc::new)
}

/// The reason phrase that Go writes for `status`, or `None` if it has none.
#[must_use]
pub fn reason_phrase(status: StatusCode) -> Option<&'static str> {
    match status.as_u16() {
        203 => Some("Non-Authoritative Information"),
        413 => Some("Request Entity Too Large"),
        414 => Some("Request URI Too Long"),
        416 => Some("Requested Range Not Satisfiable"),
        _ => status.canonical_reason(),
    }
}

fn put_status_line(out: &mut BytesMut, version: Version, status: StatusCode) {
    if status == StatusCode::OK && version != Version::HTTP_10 {
        out.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
        return;
    }
    out.extend_from_slice(match version {
        Version::HTTP_10 => b"HTTP/1.0 ",
        _ => b"HTTP/1.1 ",
    });
    out.extend_from_slice(status.as_str().as_bytes());
    out.extend_from_slice(b" ");
    match reason_phrase(status) {
        Some(reason) => out.extend_from_slice(reason.as_bytes()),
        None => {
            out.extend_from_slice(b"status code ");
            out.extend_from_slice(status.as_str().as_bytes());
        }
    }
    out.extend_from_slice(b"\r\n");
}

/// Appends a line for each field that is not skipped.
///
/// The buffer grows for many lines at once and is truncated at the end. Appending each part
/// separately takes 50% more instructions, according to `cargo xtask bench middlewares`.
#[inline(always)]
fn put_fields(
    out: &mut BytesMut,
    fields: Iter<'_>,
    skip: impl Fn(&str) -> bool,
    write_name: fn(&[u8], &mut [u8]),
) {
    let mut end = out.len();
    for (name, value) in fields {
        let name = name.as_str();
        if skip(name) {
            continue;
        }
        let (name, value) = (name.as_bytes(), value.as_bytes());
        let start = end;
        end += name.len() + value.len() + 4;
        if out.len() < end + BLOCK_BYTES {
            out.resize(end + GROWTH_BYTES, 0);
        }
        let line = &mut out[start..];
        write_name(name, line);
        let rest = &mut line[name.len()..][..value.len() + 4];
        if let [colon, space, value_out @ .., carriage_return, line_feed] = rest {
            (*colon, *space) = (b':', b' ');
            value_out.copy_from_slice(value);
            (*carriage_return, *line_feed) = (b'\r', b'\n');
        }
    }
    out.truncate(end);
}

/// Enough for the fields of most heads.
const GROWTH_BYTES: usize = 512;

#[inline]
fn is_framing_header(name: &str) -> bool {
    matches!(name, "content-length" | "transfer-encoding")
}

/// Go's `transferWriter`: methods whose servers often demand a length.
fn expects_content_length(method: &Method) -> bool {
    matches!(*method, Method::POST | Method::PUT | Method::PATCH)
}

fn put_content_length(out: &mut BytesMut, length: u64) {
    out.extend_from_slice(b"Content-Length: ");
    out.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn put_chunked_header(out: &mut BytesMut) {
    out.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
}

fn put_forwarded_content_length(out: &mut BytesMut, headers: &HeaderList) {
    if let Some(length) = headers.get(http::header::CONTENT_LENGTH) {
        let length = length.as_bytes();
        if !length.is_empty() && length.iter().all(u8::is_ascii_digit) {
            out.extend_from_slice(b"Content-Length: ");
            out.extend_from_slice(length);
            out.extend_from_slice(b"\r\n");
        }
    }
}

fn put_request_target(out: &mut BytesMut, request_target: &[u8]) {
    let mut is_invalid = false;
    for &byte in request_target {
        is_invalid |= !is_visible(byte);
    }
    if !is_invalid && !request_target.is_empty() {
        out.extend_from_slice(request_target);
        return;
    }
    put_escaped_request_target(out, request_target);
}

#[cold]
fn put_escaped_request_target(out: &mut BytesMut, request_target: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    if request_target.is_empty() {
        out.extend_from_slice(b"/");
    }
    for &byte in request_target {
        if is_visible(byte) {
            out.extend_from_slice(&[byte]);
        } else {
            let high = DIGITS[usize::from(byte >> 4)];
            let low = DIGITS[usize::from(byte & 0xf)];
            out.extend_from_slice(&[b'%', high, low]);
        }
    }
}

/// Visible ASCII except the start of a fragment, which no request-target and no host has.
#[inline]
fn is_visible(byte: u8) -> bool {
    byte > b' ' && byte < 0x7f && byte != b'#'
}

#[cfg(test)]
mod tests;
