//! hot path
//!
//! Traefik's Common Log Format, and the generic variant that ends with the user agent.

use http::header::{HeaderName, REFERER, USER_AGENT};
use util::terminal::needs_escape;

use super::headers::REDACTED;
use super::json_primitives;
use super::timestamps::{Timestamp, TimestampFormatter};
use super::{AccessLogOptions, Field, HeaderLogMode, LineFormat};
use crate::{AccessRecord, ClientRecord, redact_url};

/// Writes one line. Dropped or missing fields appear as `-`.
pub(super) fn write_line(
    out: &mut Vec<u8>,
    settings: &AccessLogOptions,
    timestamps: &mut TimestampFormatter,
    client: &ClientRecord<'_>,
    record: &AccessRecord,
    sequence_number: u64,
) {
    let keeps = |field| settings.fields.contains(field);
    let kept = |field, value: &str, out: &mut Vec<u8>| {
        let value = if keeps(field) && !value.is_empty() { value } else { "-" };
        write_escaped(out, value.as_bytes());
    };
    // The syntax of methods and versions allows nothing that needs escaping.
    let kept_verbatim = |field, value: &str, out: &mut Vec<u8>| {
        out.extend_from_slice(if keeps(field) { value.as_bytes() } else { b"-" });
    };
    let request = &record.request;
    match request.forwarded_for.as_ref().filter(|value| !value.is_empty()) {
        _ if !keeps(Field::ClientHost) => out.push(b'-'),
        Some(forwarded) => write_escaped(out, forwarded.as_bytes()),
        None => out.extend_from_slice(client.ip.as_bytes()),
    }
    out.extend_from_slice(b" - ");
    match record.user.as_deref().filter(|user| keeps(Field::ClientUsername) && !user.is_empty()) {
        Some(user) => write_token(out, user),
        None => out.push(b'-'),
    }
    out.extend_from_slice(b" [");
    if keeps(Field::StartUTC) {
        timestamps.write_utc_clf(out, Timestamp::from_system_time(record.wall_started_at));
    } else if keeps(Field::StartLocal) {
        timestamps.write_local_clf(out, Timestamp::from_system_time(record.wall_started_at));
    } else {
        out.push(b'-');
    }
    out.extend_from_slice(b"] \"");
    kept_verbatim(Field::RequestMethod, request.method.as_str(), out);
    out.push(b' ');
    kept(Field::RequestPath, request.path(settings.logs_query), out);
    out.push(b' ');
    kept_verbatim(Field::RequestProtocol, util::version_text(request.version), out);
    out.extend_from_slice(b"\" ");
    let kept_number = |field, sequence_number: u64, out: &mut Vec<u8>| match keeps(field) {
        true => json_primitives::write_number(out, sequence_number),
        false => out.push(b'-'),
    };
    kept_number(Field::DownstreamStatus, record.response.status.as_u16().into(), out);
    out.push(b' ');
    kept_number(Field::DownstreamContentSize, record.response.body_bytes, out);
    out.push(b' ');
    write_header(out, settings, record, &REFERER);
    out.push(b' ');
    write_header(out, settings, record, &USER_AGENT);
    if settings.format == LineFormat::GenericClf {
        out.push(b'\n');
        return;
    }
    out.push(b' ');
    kept_number(Field::RequestCount, sequence_number, out);
    let route = &record.route;
    out.push(b' ');
    out.push(b'"');
    kept(Field::RouterName, route.router.as_ref().map_or("", |router| &router.name), out);
    if keeps(Field::RouterName) {
        for child in &route.child_routers {
            out.extend_from_slice(b" -> ");
            write_escaped(out, child.name.as_bytes());
        }
    }
    out.extend_from_slice(b"\" \"");
    kept(Field::ServiceURL, &redact_url(route.server.as_deref().unwrap_or_default()), out);
    out.extend_from_slice(b"\" ");
    let millis = if keeps(Field::Duration) { record.duration.as_millis() } else { 0 };
    json_primitives::write_number(out, u64::try_from(millis).unwrap_or(u64::MAX));
    out.extend_from_slice(b"ms");
    if record.has_request_id_header
        && let Some(id) = record.request_id.as_ref().filter(|_| keeps(Field::RequestId))
    {
        out.extend_from_slice(b" \"");
        write_escaped(out, id.as_str().as_bytes());
        out.push(b'"');
    }
    out.push(b'\n');
}

/// Writes a quoted request header.
fn write_header(
    out: &mut Vec<u8>,
    settings: &AccessLogOptions,
    record: &AccessRecord,
    name: &HeaderName,
) {
    out.push(b'"');
    let value = record.request.headers.get(name).filter(|value| !value.is_empty());
    match value.map(|value| (value, settings.headers.mode(name))) {
        None | Some((_, HeaderLogMode::Drop)) => out.push(b'-'),
        Some((_, HeaderLogMode::Redact)) => out.extend_from_slice(REDACTED),
        Some((value, HeaderLogMode::Keep)) => write_escaped(out, value.as_bytes()),
    }
    out.push(b'"');
}

/// Escapes a value, as Apache does, so that it can end neither its field nor its line.
fn write_escaped(out: &mut Vec<u8>, value: &[u8]) {
    let is_special = |byte: u8| !matches!(byte, b' '..=b'~') | (byte == b'"') | (byte == b'\\');
    // Without an early exit, the compiler vectorizes this scan.
    match value.iter().fold(false, |found, byte| found | is_special(*byte)) {
        true => write_special(out, value),
        false => out.extend_from_slice(value),
    }
}

#[cold]
fn write_special(out: &mut Vec<u8>, value: &[u8]) {
    for chunk in value.utf8_chunks() {
        for character in chunk.valid().chars() {
            out.extend(matches!(character, '"' | '\\').then_some(b'\\'));
            write_character(out, character, needs_escape(character));
        }
        out.extend_from_slice(chunk.invalid());
    }
}

/// Writes an untrusted value, escaped so that it remains a single token.
pub(super) fn write_token(out: &mut Vec<u8>, value: &str) {
    if value.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\\')) {
        return out.extend_from_slice(value.as_bytes());
    }
    for character in value.chars() {
        let is_delimiter = matches!(character, ' ' | '"' | '\\');
        write_character(out, character, is_delimiter || needs_escape(character));
    }
}

fn write_character(out: &mut Vec<u8>, character: char, is_escaped: bool) {
    for byte in character.encode_utf8(&mut [0; 4]).bytes() {
        if is_escaped {
            out.extend_from_slice(b"\\x");
            out.extend(json_primitives::hex_digits(byte));
        } else {
            out.push(byte);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_backslashes_are_escaped() {
        let mut out = Vec::new();
        write_escaped(&mut out, br#"a\" b\"#);
        assert_eq!(out, br#"a\\\" b\\"#);
    }

    #[test]
    fn newlines_and_control_characters_are_escaped() {
        for write in
            [write_token, |out: &mut Vec<u8>, text: &str| write_escaped(out, text.as_bytes())]
        {
            let mut out = Vec::new();
            write(&mut out, "é\r\n\x1b\x7f\u{85}\u{2028}");
            assert_eq!(out, r"é\x0d\x0a\x1b\x7f\xc2\x85\xe2\x80\xa8".as_bytes());
        }
    }
}
