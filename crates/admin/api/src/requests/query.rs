//! The query parameters of `/api/requests`.

use request_log::{RequestFilter, StatusFilter};
use telemetry::ReasonCode;
use util::IpRange;
use util::url::UrlParts;

use crate::list_query::parse_strict_parameters;

pub(super) struct RequestQuery {
    pub(super) filter: RequestFilter,
    pub(super) limit: usize,
    pub(super) order: RequestOrder,
}

/// Requests that tie are listed newest first.
#[derive(Clone, Copy)]
pub(super) enum RequestOrder {
    Time,
    /// Slowest first.
    Duration,
    /// By URL. Requests without a server come last.
    Server,
}

impl RequestQuery {
    pub(super) fn parse(query: &str) -> Result<Self, String> {
        let mut parsed =
            Self { filter: RequestFilter::default(), limit: 100, order: RequestOrder::Time };
        for (name, value) in parse_strict_parameters(query)? {
            parsed.set_parameter(&name, &value).map_err(|problem| format!("{name}: {problem}"))?;
        }
        Ok(parsed)
    }

    fn set_parameter(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let (filter, text) = (&mut self.filter, Some(value.to_owned()));
        let time =
            || util::rfc3339::parse(value).ok_or("expected a time such as 2026-01-31T12:00:00Z");
        match name {
            "site" => filter.hostname = Some(parse_hostname(value)),
            "status" => {
                filter.status = Some(
                    parse_status_filter(value)
                        .ok_or("expected a code such as 404, a class such as 5xx, or errors")?,
                )
            }
            "client" => {
                filter.client_ip_range =
                    Some(parse_network(value).ok_or("expected an IP address or a CIDR range")?)
            }
            "id" => filter.request_id = text,
            "path" => filter.path = text,
            "exactPath" => filter.exact_path = text,
            "entryPoint" => filter.entry_point = text,
            "router" => filter.router = text,
            "service" => filter.service = text,
            "server" => filter.server = text,
            "minDuration" => {
                let duration = config::Duration::parse(&value.replace(' ', ""));
                let duration = duration.map_err(|_| "expected a duration such as 500ms or 2s")?;
                filter.duration_min = Some(duration.as_std());
            }
            "sortBy" => {
                self.order = match value {
                    "time" => RequestOrder::Time,
                    "duration" => RequestOrder::Duration,
                    "server" => RequestOrder::Server,
                    _ => return Err("expected time, duration or server"),
                }
            }
            "reason" => {
                let reason = ReasonCode::ALL.into_iter().find(|it| it.as_str() == value);
                filter.reason = Some(reason.ok_or("expected a reason code")?);
            }
            "waf" => {
                filter.has_waf_finding = Some(value.parse().map_err(|_| "expected true or false")?)
            }
            "from" => filter.end_time_min = Some(time()?),
            "to" => filter.end_time_max = Some(time()?),
            "limit" => {
                let limit = value.parse().ok().filter(|it| *it <= 1000);
                self.limit = limit.ok_or("expected a number up to 1000")?;
            }
            _ => return Err("unknown parameter"),
        }
        Ok(())
    }
}

/// Also accepts a pasted URL.
pub(crate) fn parse_hostname(site: &str) -> String {
    let host = UrlParts::split(site)
        .host_port()
        .parse()
        .ok()
        .filter(|it: &http::HeaderValue| !it.is_empty());
    let host = host.map(exchange::Authority::new);
    host.as_ref().map_or(site, |it| it.name().trim_end_matches('.')).to_owned()
}

fn parse_status_filter(text: &str) -> Option<StatusFilter> {
    let (first, width): (u16, u16) = match text.to_ascii_lowercase().as_bytes() {
        b"errors" => return Some(StatusFilter::Errors),
        [class @ b'1'..=b'9', b'x', b'x'] => (u16::from(class - b'0') * 100, 99),
        [b'1'..=b'9', _, _] => (text.parse().ok()?, 0),
        _ => return None,
    };
    Some(StatusFilter::Range(first..=first + width))
}

fn parse_network(text: &str) -> Option<IpRange> {
    text.parse().ok().or_else(|| Some(exchange::parse_ignoring_port(text)?.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_query_filter_values_are_never_silently_ignored() {
        let mut random = fastrand::Rng::with_seed(1);
        let names = ["site", "status", "client", "from", "reason", "waf", "other"];
        let pieces = ["5", "xx", "%", "%ff", "ö", ":", "/", "[", "-", "2026-01-31T", "12:00", "Z"];
        let unfiltered = format!("{:?}", RequestFilter::default());
        for _ in 0..5000 {
            let value: String =
                (0..random.usize(1..5)).filter_map(|_| random.choice(pieces)).collect();
            let query = format!("{}={value}", random.choice(names).expect("a name"));
            let filter = RequestQuery::parse(&query).map(|it| format!("{:?}", it.filter));
            assert_ne!(filter.as_ref(), Ok(&unfiltered), "{query}");
        }
    }
}
