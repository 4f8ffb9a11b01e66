//! Converts the `accessLog` configuration into access log settings.

use std::sync::Arc;

use config::Keyword;
use config::keyword_enums::{AccessLogFormat, FieldMode};
use config::static_config::{AccessLog, AccessLogFields, AccessLogFilters};
use go_compat::go_time::Zone;
use telemetry::access_log::{
    AccessLogFieldSet, AccessLogOptions, HeaderLogMode, HeaderLogPolicy, LineFilters, LineFormat,
    UtcOffsetFn,
};
use util::memory_pressure::pool_bytes;

/// Builds the access log settings.
pub(super) fn build_options(settings: &AccessLog) -> AccessLogOptions {
    let format = match settings.format.known() {
        Some(AccessLogFormat::Json) => LineFormat::Json,
        Some(AccessLogFormat::GenericClf) => LineFormat::GenericClf,
        Some(AccessLogFormat::Common) | None => LineFormat::Common,
    };
    let zone = Zone::local();
    let local_offset: UtcOffsetFn = Arc::new(move |second| zone.offset_at(second).0);
    let wanted = settings.fields.as_ref();
    let records = usize::try_from(settings.buffering_size).unwrap_or_default();
    AccessLogOptions {
        format,
        filters: settings.filters.as_ref().map(build_filters).unwrap_or_default(),
        fields: wanted.map_or(AccessLogFieldSet::new(true), build_field_set),
        headers: wanted.map_or(HeaderLogPolicy::new(HeaderLogMode::Drop), build_header_policy),
        logs_query: wanted
            .and_then(|fields| fields.query_parameters.as_ref())
            .is_none_or(|query| !is_drop_mode(&query.default_mode)),
        includes_internals: settings.add_internals,
        queue_bytes_max: records.saturating_mul(RECORD_BYTES).max(pool_bytes(64, QUEUE_BYTES_MIN)),
        local_offset,
    }
}

fn build_filters(settings: &AccessLogFilters) -> LineFilters {
    let statuses = match LineFilters::parse_statuses(&settings.status_codes) {
        Ok(statuses) => statuses,
        Err(error) => {
            // Traefik: one invalid range disables all of them.
            tracing::error!(
                "accessLog.filters.statusCodes: {error}; the status filter is disabled"
            );
            Vec::new()
        }
    };
    LineFilters {
        statuses,
        matches_retried: settings.retry_attempts,
        duration_min: settings.min_duration.as_std(),
    }
}

/// Traefik: any mode other than `keep` or `drop` means the default mode, which defaults to `keep`.
fn build_field_set(settings: &AccessLogFields) -> AccessLogFieldSet {
    let keeps = !is_drop_mode(&settings.default_mode);
    let mut fields = AccessLogFieldSet::new(keeps);
    for (name, mode) in &settings.names {
        fields.set(
            name,
            match mode.known() {
                Some(FieldMode::Keep) => true,
                Some(FieldMode::Drop) => false,
                Some(FieldMode::Redact) | None => keeps,
            },
        );
    }
    fields
}

fn is_drop_mode(mode: &Keyword<FieldMode>) -> bool {
    mode.known() == Some(FieldMode::Drop)
}

fn build_header_policy(settings: &AccessLogFields) -> HeaderLogPolicy {
    let mode = |option: &Keyword<FieldMode>, default| match option.known() {
        Some(FieldMode::Keep) => HeaderLogMode::Keep,
        Some(FieldMode::Drop) => HeaderLogMode::Drop,
        Some(FieldMode::Redact) => HeaderLogMode::Redact,
        None => default,
    };
    let Some(settings) = &settings.headers else {
        return HeaderLogPolicy::new(HeaderLogMode::Drop);
    };
    let default = mode(&settings.default_mode, HeaderLogMode::Keep);
    let mut modes = HeaderLogPolicy::new(default);
    for (name, option) in &settings.names {
        modes.set_mode(name, mode(option, default));
    }
    modes
}

/// The minimum size of the write queue in bytes, if the memory limit allows it.
const QUEUE_BYTES_MIN: usize = 16 << 20;
/// The assumed size of one `bufferingSize` record, in bytes.
const RECORD_BYTES: usize = 1024;

#[cfg(test)]
mod tests {
    use config::static_config::FieldHeaders;
    use http::header::{AUTHORIZATION, HOST};
    use telemetry::access_log::Field;

    use super::*;

    #[test]
    fn field_modes_match_names_case_insensitively() {
        let settings = AccessLogFields {
            default_mode: "drop".into(),
            names: [("requestpath".to_owned(), "keep".into())].into(),
            ..AccessLogFields::default()
        };
        let fields = build_field_set(&settings);
        assert!(fields.contains(Field::RequestPath));
        assert!(!fields.contains(Field::Duration));
    }

    #[test]
    fn headers_are_dropped_by_default() {
        let mut settings = AccessLogFields::default();
        assert!(!build_header_policy(&settings).keeps_any());
        settings.headers = Some(FieldHeaders {
            default_mode: "redact".into(),
            names: [("authorization".to_owned(), "drop".into())].into(),
        });
        let modes = build_header_policy(&settings);
        assert_eq!(
            (modes.mode(&AUTHORIZATION), modes.mode(&HOST)),
            (HeaderLogMode::Drop, HeaderLogMode::Redact)
        );
    }
}
