//! hot path: request heads (RFC 9112, 3).

use bytes::Bytes;
use header_list::HeaderList;
use http::{Method, Version};
use memchr::{memchr2, memrchr};

use crate::authority::{is_valid_authority, is_valid_with_port};
use crate::error::HeadError::{self, NotHttp};
use crate::framing::FramingInfo;
use crate::head::{BodyLength, RequestHead};
use crate::header_line_parser::parse_fields;
use crate::token_chars::token_length;

/// Parses a whole head whose lines all end in CRLF, the first after `line_length` bytes.
pub(crate) fn parse(
    head: &Bytes,
    line_length: usize,
    mut headers: HeaderList,
) -> Result<RequestHead, HeadError> {
    let line = parse_line(&head[..line_length.saturating_sub(2)])?;
    let mut framing = FramingInfo::default();
    let host = parse_fields(head, line_length, &mut headers, |name, value| {
        framing.record_request_field(name, value)
    })?;

    let is_http_11 = line.version == Version::HTTP_11;
    framing.check_framing(line.version)?;
    if is_http_11 && !framing.has_host {
        return Err(HeadError::MissingHost);
    }
    // RFC 9110, 10.1.1: an HTTP/1.0 client's expectation is ignored.
    if is_http_11 && framing.has_unsupported_expect {
        return Err(HeadError::UnsupportedExpectation);
    }
    let body_length = match framing.content_length {
        _ if framing.is_chunked => BodyLength::Chunked,
        Some(length) => BodyLength::Fixed(length),
        None => BodyLength::None,
    };
    Ok(RequestHead {
        method: line.method,
        target: head.slice_ref(line.target),
        version: line.version,
        host,
        headers,
        connection_option: framing.connection_option,
        has_hop_fields: framing.has_hop_fields,
        body_length,
        keep_alive: framing.is_keep_alive(line.version),
        expects_continue: is_http_11 && framing.expects_continue && !body_length.is_empty(),
        uses_connection_auth: framing.uses_connection_auth,
        requests_upgrade: is_http_11 && framing.connection_upgrade && framing.has_upgrade,
    })
}

/// Validates a request line, without its CRLF, before the rest of the head has arrived.
pub(crate) fn check_line(line: &[u8]) -> Result<(), HeadError> {
    parse_line(line).map(|_| ())
}

struct RequestLine<'a> {
    method: Method,
    target: &'a [u8],
    version: Version,
}

fn parse_line(line: &[u8]) -> Result<RequestLine<'_>, HeadError> {
    let method_length = token_length(line);
    let rest = match &line[method_length..] {
        [b' ', rest @ ..] if method_length > 0 => rest,
        [] => return Err(HeadError::InvalidRequestLine),
        _ => return Err(HeadError::InvalidMethod),
    };
    let method =
        Method::from_bytes(&line[..method_length]).map_err(|_| HeadError::InvalidMethod)?;
    let space = memrchr(b' ', rest).ok_or(HeadError::InvalidRequestLine)?;
    let version = parse_version(&rest[space + 1..]).map_err(|error| {
        if looks_like_http(&method, &rest[space + 1..]) { error } else { NotHttp }
    })?;
    let target = &rest[..space];
    check_target(&method, target)?;
    Ok(RequestLine { method, target, version })
}

/// Returns `true` if a line with an invalid version is still meant to be HTTP.
fn looks_like_http(method: &Method, version: &[u8]) -> bool {
    let is_known = matches!(
        *method,
        Method::GET
            | Method::HEAD
            | Method::POST
            | Method::PUT
            | Method::DELETE
            | Method::PATCH
            | Method::OPTIONS
            | Method::CONNECT
            | Method::TRACE
    );
    is_known || version.get(..4).is_some_and(|start| start.eq_ignore_ascii_case(b"HTTP"))
}

/// Parses `HTTP/1.0` or `HTTP/1.1`. The name is case-sensitive (RFC 9112, 2.3).
pub(crate) fn parse_version(version: &[u8]) -> Result<Version, HeadError> {
    match version {
        b"HTTP/1.1" => Ok(Version::HTTP_11),
        b"HTTP/1.0" => Ok(Version::HTTP_10),
        [b'H', b'T', b'T', b'P', b'/', b'0'..=b'9', b'.', b'0'..=b'9'] => {
            Err(HeadError::UnsupportedVersion)
        }
        _ => Err(HeadError::InvalidVersion),
    }
}

fn check_target(method: &Method, target: &[u8]) -> Result<(), HeadError> {
    // No early return, so that the loop is vectorized. Bytes above 0x7f pass, as in Traefik; the
    // caller encodes or rejects them.
    let mut has_invalid_byte = target.is_empty();
    for &byte in target {
        has_invalid_byte |= byte <= b' ' || byte == 0x7f || byte == b'#';
    }
    let is_valid = match target {
        _ if has_invalid_byte => false,
        _ if *method == Method::CONNECT => is_valid_with_port(target),
        [b'/', ..] => true,
        // Traefik: accepts `*` with other methods and responds with 404.
        [b'*'] => *method == Method::OPTIONS,
        _ => is_absolute_form(target),
    };
    if is_valid { Ok(()) } else { Err(HeadError::InvalidTarget) }
}

/// Traefik: accepts any scheme, userinfo and an empty host. Only `http` and `https` are meaningful
/// to a gateway, and RFC 9110, 4.2.1 and 4.2.4 require rejecting the rest.
fn is_absolute_form(target: &[u8]) -> bool {
    let after_scheme = match target.len() {
        length if length > 7 && target[..7].eq_ignore_ascii_case(b"http://") => &target[7..],
        length if length > 8 && target[..8].eq_ignore_ascii_case(b"https://") => &target[8..],
        _ => return false,
    };
    let end = memchr2(b'/', b'?', after_scheme).unwrap_or(after_scheme.len());
    is_valid_authority(&after_scheme[..end])
}

#[cfg(test)]
mod tests;
