//! hot path
//!
//! Traefik's Common Log Format, and the generic variant that ends with the user agent.

use http::header::{HeaderName, REFERER, USER_AGENT};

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
    let request = &record.request;
    match request.forwarded_for.as_ref().filter(|value| !value.is_empty()) {
        _ if !keeps(Field::ClientHost) => out.push(b'-'),
        Some(forwarded) => write_escaped(out, forwarded.as_bytes()),
        None => out.extend_from_slice(client.ip.as_bytes()),
    }
    out.extend_from_slice(b" - ");
    match record.user.as_deref().filter(|user| keeps(Field::ClientUsername) && !user.is_empty()) {
        Some(user) => json_primitives::write_clf_token(out, user),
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
    kept(Field::RequestMethod, request.method.as_str(), out);
    out.push(b' ');
    kept(Field::RequestPath, request.path(settings.logs_query), out);
    out.push(b' ');
    kept(Field::RequestProtocol, util::version_text(request.version), out);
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
    match (value, settings.headers.mode(name)) {
        (None, _) | (_, HeaderLogMode::Drop) => out.push(b'-'),
        (Some(_), HeaderLogMode::Redact) => out.extend_from_slice(REDACTED),
        (Some(value), HeaderLogMode::Keep) => write_escaped(out, value.as_bytes()),
    }
    out.push(b'"');
}

/// Escapes quotes and backslashes, as Apache does, so that a value cannot end its field.
fn write_escaped(out: &mut Vec<u8>, value: &[u8]) {
    let is_special = |byte: &u8| matches!(byte, b'"' | b'\\');
    // Without an early exit, the compiler vectorizes this scan.
    if !value.iter().fold(false, |found, byte| found | is_special(byte)) {
        return out.extend_from_slice(value);
    }
    for byte in value {
        out.extend(is_special(byte).then_some(b'\\'));
        out.push(*byte);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_end_its_field() {
        let mut out = Vec::new();
        write_escaped(&mut out, br#"a\" b\"#);
        assert_eq!(out, br#"a\\\" b\\"#);
    }
}
