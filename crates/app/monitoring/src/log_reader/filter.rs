//! Access log filters. A line is shown if it matches all of them.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use super::entry::AccessLogEntry;

/// The conditions that a line must match.
#[derive(Debug, Default, PartialEq)]
pub struct AccessLogFilter {
    pub start_time_min: Option<SystemTime>,
    host: Option<String>,
    statuses: Vec<RangeInclusive<u16>>,
    router: Option<String>,
    service: Option<String>,
    path: Option<String>,
    reason: Option<String>,
    duration_min: Option<Duration>,
    request_id: Option<String>,
}

impl AccessLogFilter {
    /// Sets the named filter.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let text = Some(value.to_owned());
        match name {
            "status" => {
                for part in value.split(',') {
                    self.statuses.push(parse_status_range(part.trim())?);
                }
            }
            "since" => self.start_time_min = Some(parse_since(value, SystemTime::now())?),
            "host" => self.host = text,
            "router" => self.router = text,
            "service" => self.service = text,
            "path" => self.path = text,
            "reason" => self.reason = text,
            "request-id" => self.request_id = text,
            "min-duration" => {
                let duration = value.parse::<config::Duration>();
                let duration = duration.map_err(|_| {
                    format!("--min-duration: invalid duration {value:?}; examples: 250ms, 2s")
                })?;
                self.duration_min = Some(duration.as_std());
            }
            _ => return Err(format!("unknown flag --{name}")),
        }
        Ok(())
    }

    /// Returns `true` if no filter is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns `true` if the entry matches all filters.
    pub fn matches(&self, entry: &AccessLogEntry) -> bool {
        let Self {
            start_time_min: since,
            host,
            statuses,
            router,
            service,
            path,
            reason,
            duration_min,
            request_id,
        } = self;
        let has = |wanted: &Option<String>, found: &str| {
            wanted.as_ref().is_none_or(|wanted| found.contains(wanted.as_str()))
        };
        let is_path = path.as_ref().is_none_or(|wanted| match wanted.starts_with('/') {
            true => entry.path.starts_with(wanted.as_str()),
            false => entry.path.contains(wanted.as_str()),
        });
        let is_reason = reason.as_ref().is_none_or(|wanted| match wanted.as_str() {
            ANY_REASON => !entry.reason.is_empty(),
            wanted => entry.reason.starts_with(wanted),
        });
        (statuses.is_empty() || statuses.iter().any(|range| range.contains(&entry.status)))
            && since.is_none_or(|since| entry.started_at().is_some_and(|time| time >= since))
            && has(host, &entry.host)
            && has(router, &entry.router)
            // The common format logs only the server.
            && (has(service, &entry.service) || has(service, &entry.server))
            && has(request_id, &entry.request_id)
            && is_path
            && is_reason
            && duration_min.is_none_or(|min| entry.duration >= min)
    }
}

/// The `--reason` value that matches any reason.
const ANY_REASON: &str = "any";

/// Parses `10m`, `2026-12-22` or `2026-12-22T07:00`. The time zone defaults to UTC.
fn parse_since(text: &str, now: SystemTime) -> Result<SystemTime, String> {
    if let Ok(duration) = text.parse::<config::Duration>() {
        return Ok(now.checked_sub(duration.as_std()).unwrap_or(SystemTime::UNIX_EPOCH));
    }
    let readings = [text.to_owned(), format!("{text}Z"), format!("{text}T00:00Z")];
    readings.iter().find_map(|text| util::rfc3339::parse(text)).ok_or_else(|| {
        format!("--since: invalid time {text:?}; use a value such as 10m, 2h or 2026-12-22T07:00")
    })
}

/// Parses `404`, `500-599` or `5xx`.
fn parse_status_range(text: &str) -> Result<RangeInclusive<u16>, String> {
    let problem =
        || format!("--status: invalid status {text:?}; use a value such as 404, 500-599 or 5xx");
    let read = |text: &str| text.parse::<u16>().map_err(|_| problem());
    if let Some(class) = text.strip_suffix("xx") {
        let class = read(class).ok().filter(|class| (1..=9).contains(class)).ok_or_else(problem)?;
        return Ok(class * 100..=class * 100 + 99);
    }
    match text.split_once('-') {
        Some((first, last)) => Ok(read(first)?..=read(last)?),
        None => read(text).map(|status| status..=status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(filters: &[(&str, &str)], expected: bool) {
        let mut filter = AccessLogFilter::default();
        for (name, value) in filters {
            filter.set(name, value).expect("a filter");
        }
        let entry = AccessLogEntry {
            status: 502,
            time: "2026-12-22T07:00:00.5Z".to_owned(),
            host: "shop.example.org".to_owned(),
            path: "/api/v1?x".to_owned(),
            router: "api@file".to_owned(),
            server: "http://10.0.0.1:80".to_owned(),
            reason: "middleware:auth@file".to_owned(),
            duration: Duration::from_millis(250),
            ..AccessLogEntry::default()
        };
        assert_eq!(filter.matches(&entry), expected, "{filters:?}");
    }

    #[test]
    fn log_line_matches_only_if_all_filters_match() {
        check(&[], true);
        check(&[("status", "5xx")], true);
        check(&[("status", "404,500-510")], true);
        check(&[("status", "4xx")], false);
        check(&[("router", "api"), ("service", "10.0.0.1")], true);
        check(&[("router", "api"), ("service", "web")], false);
        check(&[("host", "shop"), ("since", "2026-12-22T07:00")], true);
        check(&[("host", "blog")], false);
        check(&[("since", "2026-12-22T08:00+00:30")], false);
        check(&[("path", "/api")], true);
        check(&[("path", "/v1")], false);
        check(&[("path", "v1")], true);
        check(&[("reason", "middleware")], true);
        check(&[("reason", "any")], true);
        check(&[("reason", "connect")], false);
        check(&[("min-duration", "250ms")], true);
        check(&[("min-duration", "1s")], false);
    }

    #[test]
    fn since_accepts_duration_or_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000);
        let ago = SystemTime::UNIX_EPOCH + Duration::from_secs(400);
        assert_eq!(parse_since("10m", now), Ok(ago));
        assert_eq!(parse_since("1970-01-01", now), Ok(SystemTime::UNIX_EPOCH));
    }

    #[test]
    fn invalid_filter_values_are_rejected() {
        let set = |name, value| AccessLogFilter::default().set(name, value).is_err();
        assert!(set("status", "abc") && set("status", "xx") && set("status", "70000xx"));
        assert!(set("min-duration", "soon") && set("since", "yesterday"));
    }
}
