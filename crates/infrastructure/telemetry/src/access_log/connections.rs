//! Access log lines for TCP and UDP routers: one per connection or UDP session.

use std::time::{Duration, SystemTime};

use super::common_log_format::write_token;
use super::field_format::{self, authority};
use super::json_fields::JsonFieldWriter;
use super::json_primitives;
use super::timestamps::{Fraction, Timestamp, TimestampFormatter};
use super::{AccessLogOptions, Field, LineFilters, LineFormat};
use crate::{ClientRecord, FailedAttempt, ReasonCode, RouteRecord};

/// Record of a finished TCP connection or UDP session.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionRecord<'a> {
    /// `TCP` or `UDP`.
    pub protocol: &'static str,
    pub started_at: SystemTime,
    pub duration: Duration,
    /// The time spent in the queue, if the connection was queued.
    pub queue_duration: Option<Duration>,
    pub route: &'a RouteRecord,
    /// The SNI server name.
    pub server_name: Option<&'a str>,
    /// Bytes from the client.
    pub bytes_received: u64,
    /// Bytes to the client.
    pub bytes_sent: u64,
    /// Why no server handled the connection.
    pub reason: Option<ReasonCode>,
    /// Servers that could not be reached.
    pub failed_attempts: &'a [FailedAttempt],
}

impl LineFilters {
    /// Returns `true` if a connection is logged. Connections have no status code to filter on.
    pub(super) fn matches_connection(&self, record: &ConnectionRecord<'_>) -> bool {
        let Self { statuses, matches_retried, duration_min } = self;
        statuses.is_empty() && !matches_retried && duration_min.is_zero()
            || *matches_retried && !record.failed_attempts.is_empty()
            || !duration_min.is_zero() && record.duration > *duration_min
    }
}

impl AccessLogOptions {
    /// Writes a connection's line in the configured format.
    pub(super) fn write_connection(
        &self,
        out: &mut Vec<u8>,
        timestamps: &mut TimestampFormatter,
        client: &ClientRecord<'_>,
        record: &ConnectionRecord<'_>,
        number: u64,
    ) {
        match self.format {
            LineFormat::Json => self.write_connection_json(out, timestamps, client, record, number),
            LineFormat::Common | LineFormat::GenericClf => {
                self.write_connection_clf(out, timestamps, client, record, number);
            }
        }
    }

    pub(super) fn write_connection_json(
        &self,
        out: &mut Vec<u8>,
        timestamps: &mut TimestampFormatter,
        client: &ClientRecord<'_>,
        record: &ConnectionRecord<'_>,
        number: u64,
    ) {
        let first = out.len();
        let started = Timestamp::from_system_time(record.started_at);
        let fraction = Fraction::from_timestamp(started);
        let router = record.route.router.as_ref();
        let server = record.route.server.as_deref();
        let mut line = JsonFieldWriter { out, fields: self.fields };
        line.write_socket_address(Field::ClientAddr, client.address, client.ip);
        line.write_unescaped(Field::ClientHost, client.ip);
        line.write_port(Field::ClientPort, client.address.port());
        line.write_number(Field::DownstreamContentSize, record.bytes_sent);
        line.write_nanos(Field::Duration, record.duration);
        line.write_optional_nanos(Field::QueueDuration, record.queue_duration);
        line.write_reason(Field::Reason, record.reason, None);
        line.write_number(Field::RequestContentSize, record.bytes_received);
        line.write_number(Field::RequestCount, number);
        line.write_optional(Field::RequestHost, record.server_name);
        line.write_unescaped(Field::RequestProtocol, record.protocol);
        line.write_optional(Field::RouterName, router.map(|router| &*router.name));
        line.write_optional(Field::ServiceAddr, server.map(authority));
        line.write_optional(Field::ServiceName, record.route.service.as_deref());
        line.write_quoted(Field::StartLocal, |out| timestamps.write_local(out, started, &fraction));
        line.write_quoted(Field::StartUTC, |out| timestamps.write_utc(out, started, &fraction));
        line.write_failed_attempts(Field::Tried, record.failed_attempts);
        line.write_string(Field::entryPointName, client.entry_point.as_bytes());
        out.extend_from_slice(b",\"level\":\"info\",\"msg\":\"\",\"time\":\"");
        timestamps.write_end_time(out, started.add_duration(record.duration));
        out.extend_from_slice(b"\"}\n");
        // Every member starts with a comma. Replace the first one with the opening brace.
        if let Some(first) = out.get_mut(first) {
            *first = b'{';
        }
    }

    /// Writes the protocol in place of the method and the server name in place of the path. There
    /// is no status.
    fn write_connection_clf(
        &self,
        out: &mut Vec<u8>,
        timestamps: &mut TimestampFormatter,
        client: &ClientRecord<'_>,
        record: &ConnectionRecord<'_>,
        number: u64,
    ) {
        let keeps = |field| self.fields.contains(field);
        let kept = |field, value: Option<&str>, out: &mut Vec<u8>| {
            // The client's server name is not validated.
            write_token(out, value.filter(|_| keeps(field)).unwrap_or("-"));
        };
        let kept_number = |field, number: u64, out: &mut Vec<u8>| match keeps(field) {
            true => json_primitives::write_number(out, number),
            false => out.push(b'-'),
        };
        kept(Field::ClientHost, client.ip.to_str().ok(), out);
        out.extend_from_slice(b" - - [");
        if keeps(Field::StartUTC) {
            timestamps.write_utc_clf(out, Timestamp::from_system_time(record.started_at));
        } else if keeps(Field::StartLocal) {
            timestamps.write_local_clf(out, Timestamp::from_system_time(record.started_at));
        } else {
            out.push(b'-');
        }
        out.extend_from_slice(b"] \"");
        kept(Field::RequestProtocol, Some(record.protocol), out);
        out.push(b' ');
        kept(Field::RequestHost, record.server_name, out);
        out.extend_from_slice(b" -\" - ");
        kept_number(Field::DownstreamContentSize, record.bytes_sent, out);
        out.extend_from_slice(b" \"-\" \"-\"");
        if self.format == LineFormat::GenericClf {
            out.push(b'\n');
            return;
        }
        out.push(b' ');
        kept_number(Field::RequestCount, number, out);
        out.extend_from_slice(b" \"");
        kept(Field::RouterName, record.route.router.as_ref().map(|router| &*router.name), out);
        out.extend_from_slice(b"\" \"");
        match record.reason.filter(|_| keeps(Field::Reason)) {
            Some(reason) => field_format::write_reason(out, reason, None),
            None => kept(Field::ServiceURL, record.route.server.as_deref(), out),
        }
        out.extend_from_slice(b"\" ");
        let millis = if keeps(Field::Duration) { record.duration.as_millis() } else { 0 };
        json_primitives::write_number(out, u64::try_from(millis).unwrap_or(u64::MAX));
        out.extend_from_slice(b"ms\n");
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::MatchedRouterRecord;
    use crate::access_log::AccessLogFieldSet;
    use crate::access_log::tests::{Client, settings};

    fn check(settings: &AccessLogOptions, server_name: &str, expected: &str) {
        let router = MatchedRouterRecord { name: "mail@file".into(), service: "mail@file".into() };
        let server = Some("10.0.0.1:25".into());
        let route = RouteRecord { router: Some(router), server, ..RouteRecord::default() };
        let record = ConnectionRecord {
            protocol: "TCP",
            started_at: UNIX_EPOCH,
            duration: Duration::from_millis(12),
            queue_duration: None,
            route: &route,
            server_name: Some(server_name),
            bytes_received: 3,
            bytes_sent: 5,
            reason: None,
            failed_attempts: &[],
        };
        let mut timestamps = TimestampFormatter::new(std::sync::Arc::clone(&settings.local_offset));
        let mut out = Vec::new();
        settings.write_connection(
            &mut out,
            &mut timestamps,
            &Client::default().record(),
            &record,
            7,
        );
        assert_eq!(String::from_utf8_lossy(&out), format!("{expected}\n"));
    }

    #[test]
    fn sni_is_escaped_to_prevent_log_injection() {
        check(
            &settings(LineFormat::Common),
            "a\" 0\n1.2.3.4 - admin [",
            r#"127.0.0.1 - - [01/Jan/1970:00:00:00 +0000] "TCP a\x22\x200\x0a1.2.3.4\x20-\x20admin\x20[ -" - 5 "-" "-" 7 "mail@file" "10.0.0.1:25" 12ms"#,
        );
        check(
            &settings(LineFormat::GenericClf),
            "a\nb",
            r#"127.0.0.1 - - [01/Jan/1970:00:00:00 +0000] "TCP a\x0ab -" - 5 "-" "-""#,
        );
    }

    #[test]
    fn dropped_fields_are_logged_as_placeholders_in_common_log_format() {
        let settings = AccessLogOptions {
            fields: AccessLogFieldSet::new(false),
            ..settings(LineFormat::Common)
        };
        check(&settings, "a", r#"- - - [-] "- - -" - - "-" "-" - "-" "-" 0ms"#);
    }
}
