//! Access log settings and filters.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::{AccessLogFieldSet, HeaderLogPolicy};
use crate::AccessRecord;

/// Returns the local UTC offset in seconds at a given Unix time.
pub type UtcOffsetFn = Arc<dyn Fn(i64) -> i32 + Send + Sync>;

/// Settings of an access log.
#[derive(Clone)]
pub struct AccessLogOptions {
    pub format: LineFormat,
    pub filters: LineFilters,
    pub fields: AccessLogFieldSet,
    pub headers: HeaderLogPolicy,
    /// Whether to log the query string with the path.
    pub logs_query: bool,
    /// Whether to log requests to internal services.
    pub includes_internals: bool,
    /// Maximum bytes queued for writing. Further lines are dropped.
    pub queue_bytes_max: usize,
    pub local_offset: UtcOffsetFn,
}

/// Log line format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LineFormat {
    /// Traefik's Common Log Format.
    #[default]
    Common,
    /// The generic Common Log Format, which ends with the user agent.
    GenericClf,
    Json,
}

/// Access log filters. A request is logged if it matches any filter, or if there are none.
#[derive(Clone, Debug, Default)]
pub struct LineFilters {
    pub statuses: Vec<RangeInclusive<u16>>,
    /// Matches requests with at least one retry.
    pub matches_retried: bool,
    /// Matches requests that take longer than this. Zero disables the filter.
    pub duration_min: Duration,
}

impl LineFilters {
    /// Parses the status codes to log, such as `404` and `500-599`.
    pub fn parse_statuses(texts: &[String]) -> Result<Vec<RangeInclusive<u16>>, String> {
        let parse = |text: &str| {
            text.parse::<u16>().map_err(|_| format!("{text:?} is neither a status nor a range"))
        };
        let bounds = texts.iter().map(|text| text.split_once('-').unwrap_or((text, text)));
        bounds.map(|(first, last)| Ok(parse(first)?..=parse(last)?)).collect()
    }

    /// Returns `true` if a request is logged.
    pub fn matches_request(&self, record: &AccessRecord) -> bool {
        let Self { statuses, matches_retried, duration_min } = self;
        if statuses.is_empty() && !matches_retried && duration_min.is_zero() {
            return true;
        }
        let status = record.response.status.as_u16();
        statuses.iter().any(|range| range.contains(&status))
            || *matches_retried && record.retry_count > 0
            || !duration_min.is_zero() && record.duration > *duration_min
    }
}
