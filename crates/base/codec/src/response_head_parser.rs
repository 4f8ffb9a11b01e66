//! hot path: response heads (RFC 9112, 4).

use bytes::Bytes;
use header_list::HeaderList;
use http::{Method, StatusCode, Version};

use crate::error::HeadError;
use crate::framing::FramingInfo;
use crate::head::{BodyLength, ResponseHead};
use crate::header_line_parser::parse_fields;
use crate::lenient_response_head;
use crate::request_head_parser::parse_version;

/// Parses a whole head whose lines all end in CRLF, the first after `line_length` bytes.
pub(crate) fn parse(
    head: &Bytes,
    line_length: usize,
    request_method: &Method,
    mut headers: HeaderList,
) -> Result<ResponseHead, HeadError> {
    let (version, status) = parse_line(&head[..line_length.saturating_sub(2)])?;
    let mut framing = FramingInfo::default();
    parse_fields(head, line_length, &mut headers, |name, value| {
        framing.record_response_field(name, value)
    })?;

    let is_switching = status == StatusCode::SWITCHING_PROTOCOLS;
    let is_tunnel = is_switching || (*request_method == Method::CONNECT && status.is_success());
    // Framing fields on a 101 are ignored; some servers send Content-Length or chunked there.
    if !is_tunnel {
        framing.check_framing(version)?;
    }
    let announces_body =
        framing.is_chunked || framing.content_length.is_some_and(|length| length > 0);
    if status.is_informational() && !is_switching && announces_body {
        return Err(HeadError::BodyInInterimResponse);
    }
    let body = body_length(&framing, status, is_tunnel, request_method);
    // A 204 that announces a body is probably followed by one, which must not be parsed as the next
    // response.
    let is_contradictory = status == StatusCode::NO_CONTENT && announces_body;
    Ok(ResponseHead {
        status,
        version,
        headers,
        has_hop_fields: framing.has_hop_fields,
        body_length: body,
        keep_alive: !is_tunnel
            && !is_contradictory
            && body != BodyLength::UntilClose
            && framing.is_keep_alive(version),
        is_tunnel,
    })
}

/// Validates a status line, without its CRLF, before the rest of the head has arrived.
pub(crate) fn check_line(line: &[u8]) -> Result<(), HeadError> {
    let parse_lenient = || {
        lenient_response_head::normalize_status_line(line).and_then(|line| parse_line(&line).ok())
    };
    parse_line(line).or_else(|error| parse_lenient().ok_or(error)).map(|_| ())
}

/// The steps of RFC 9112, 6.3, in their order.
fn body_length(
    framing: &FramingInfo,
    status: StatusCode,
    is_tunnel: bool,
    request_method: &Method,
) -> BodyLength {
    let has_no_body = is_tunnel
        || *request_method == Method::HEAD
        || status.is_informational()
        || status == StatusCode::NO_CONTENT
        || status == StatusCode::NOT_MODIFIED;
    match framing.content_length {
        _ if has_no_body => BodyLength::None,
        _ if framing.is_chunked => BodyLength::Chunked,
        Some(length) => BodyLength::Fixed(length),
        None => BodyLength::UntilClose,
    }
}

fn parse_line(line: &[u8]) -> Result<(Version, StatusCode), HeadError> {
    let (version, rest) = line.split_at_checked(8).ok_or(HeadError::InvalidStatusLine)?;
    let version = match version {
        // A higher minor version is treated as the highest supported one (RFC 9110, 2.5).
        [b'H', b'T', b'T', b'P', b'/', b'1', b'.', b'2'..=b'9'] => Version::HTTP_11,
        version => parse_version(version).map_err(|error| match error {
            HeadError::UnsupportedVersion => error,
            _ => HeadError::InvalidStatusLine,
        })?,
    };
    // Servers often omit the space before an empty reason phrase.
    let (code, reason) = match rest {
        [b' ', code @ ..] if code.len() == 3 => (code, &[][..]),
        [b' ', a, b, c, b' ', reason @ ..] => (&[*a, *b, *c][..], reason),
        _ => return Err(HeadError::InvalidStatusLine),
    };
    let is_text = |&byte: &u8| byte == b'\t' || (byte >= b' ' && byte != 0x7f);
    if !reason.iter().all(is_text) {
        return Err(HeadError::InvalidStatusLine);
    }
    // `StatusCode` takes three digits from 100 to 999.
    let status = StatusCode::from_bytes(code).map_err(|_| HeadError::InvalidStatusLine)?;
    Ok((version, status))
}

#[cfg(test)]
mod tests;
