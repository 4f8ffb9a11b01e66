//! hot path
//!
//! Traefik's JSON log format: one object per line, with keys in byte order.

use header_list::HeaderList;

use super::headers::{Message, content_length_header, empty_content_type, upgrade_headers};
use super::json_fields::JsonFieldWriter;
use super::timestamps::{Fraction, Timestamp};
use super::{AccessLogOptions, FormatCache};
use crate::{AccessRecord, ClientRecord};

/// Writes one line.
pub(super) fn write_line(
    out: &mut Vec<u8>,
    settings: &AccessLogOptions,
    cache: &mut FormatCache,
    client: &ClientRecord<'_>,
    record: &AccessRecord,
    sequence_number: u64,
) {
    let first = out.len();
    out.reserve(LINE_CAPACITY);
    let FormatCache { timestamps, routes } = cache;
    let route = routes.get_or_insert(client, record, settings.fields);
    let started = Timestamp::from_system_time(record.wall_started_at);
    let mut line = JsonFieldWriter { out, fields: settings.fields };
    line.client_and_response(client, record);
    line.out.extend_from_slice(&route.host.address_json);
    line.request_size(record, sequence_number);
    line.out.extend_from_slice(&route.host.name_json);
    line.method_and_path(record, settings.logs_query);
    line.out.extend_from_slice(&route.host.port_json);
    line.out.extend_from_slice(&route.route_json);
    line.start(record, timestamps, started, &Fraction::from_timestamp(started));
    line.tls_and_tries(client, record);
    let has_headers = settings.headers.keeps_any();
    if has_headers && let Some(headers) = &record.response.headers {
        write_response_headers(
            line.out,
            settings,
            "downstream_",
            headers,
            record.response.content_length,
        );
    }
    line.out.extend_from_slice(&route.entry_point_json);
    if has_headers {
        if let Some(origin) = &record.origin
            && let Some(headers) = &origin.headers
        {
            write_response_headers(line.out, settings, "origin_", headers, origin.content_length);
        }
        let [connection, protocol] = upgrade_headers(record.request.upgrade.as_ref());
        let length = content_length_header(record.request.content_length);
        let (headers, prefix) = (&record.request.headers, "request_");
        let extra_headers = [connection.or(length), protocol];
        settings.headers.write_headers(line.out, &Message { prefix, headers, extra_headers });
    }
    line.otel_span(record);
    line.out.extend_from_slice(b",\"time\":\"");
    timestamps.write_end_time(line.out, started.add_duration(record.duration));
    line.out.push(b'"');
    line.otel_trace(record);
    line.out.extend_from_slice(b"}\n");
    // Every member starts with a comma. Replace the first one with the opening brace.
    if let Some(first) = out.get_mut(first) {
        *first = b'{';
    }
}

/// Capacity reserved for a typical line.
const LINE_CAPACITY: usize = 1024;

/// Writes the headers of a response.
fn write_response_headers(
    out: &mut Vec<u8>,
    settings: &AccessLogOptions,
    prefix: &'static str,
    headers: &HeaderList,
    length: Option<u64>,
) {
    let extra_headers = [content_length_header(length), empty_content_type()];
    settings.headers.write_headers(out, &Message { prefix, headers, extra_headers });
}
