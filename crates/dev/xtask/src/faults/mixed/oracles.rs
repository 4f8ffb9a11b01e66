//! Checks a history against the guarantees. No oracle fails because something was slow.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::baseline::{self, LaneCost};
use super::case::Case;
use super::history::{Exchange, Failure};
use super::starvation;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Guarantee {
    CorrectResponses,
    WritesRunOnce,
    LiveServersStay,
    BodiesProgress,
    BandwidthLimitsHold,
    NoStarvation,
    EtagsReturn,
    NoWorseThanBaseline,
}

/// The result of a case.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Verdict {
    pub(super) requests: usize,
    /// The responses that competed for a bottleneck, and were checked for starvation.
    pub(super) contended: usize,
    /// The first violation of each guarantee.
    pub(super) violations: Vec<(Guarantee, String)>,
    pub(super) costs: Vec<LaneCost>,
}

pub(super) fn judge(case: &Case, history: &[Exchange]) -> Verdict {
    let mut violations = Vec::new();
    let mut contended = 0;
    for exchange in history {
        let rivals = starvation::rivals(case, history, exchange);
        contended += usize::from(!rivals.is_empty());
        let findings = [
            check_outcome(case, exchange),
            case.site
                .bandwidth_limit
                .and_then(|limit| limit.check(exchange))
                .map(|problem| (Guarantee::BandwidthLimitsHold, problem)),
            check_write(exchange).map(|problem| (Guarantee::WritesRunOnce, problem)),
            check_servers(case, exchange).map(|problem| (Guarantee::LiveServersStay, problem)),
            starvation::check(case, exchange, &rivals)
                .map(|problem| (Guarantee::NoStarvation, problem)),
        ];
        for (guarantee, problem) in findings.into_iter().flatten() {
            violations.push((guarantee, format!("{exchange} {problem}")));
        }
    }
    violations.extend(check_progress(history).map(|problem| (Guarantee::BodiesProgress, problem)));
    violations.sort_by_key(|(guarantee, _)| *guarantee);
    violations.dedup_by_key(|(guarantee, _)| *guarantee);
    Verdict {
        requests: history.len(),
        contended,
        violations,
        costs: baseline::measure(case, history),
    }
}

/// Every request succeeds with the right bytes. The kind of failure tells the guarantee.
fn check_outcome(case: &Case, exchange: &Exchange) -> Option<(Guarantee, String)> {
    if exchange.arrivals.iter().any(|arrival| arrival.has_wrong_body) {
        return Some((Guarantee::CorrectResponses, "delivered the wrong bytes".to_owned()));
    }
    let failure = exchange.failure.as_ref()?;
    let met_fault = case.faults.iter().any(|fault| exchange.overlaps(&fault.period()));
    let guarantee = match failure {
        Failure::UnexpectedStatus(502..=504) if met_fault => Guarantee::LiveServersStay,
        Failure::UnexpectedStatus(..500) | Failure::WrongBody if exchange.condition.is_some() => {
            Guarantee::EtagsReturn
        }
        _ => Guarantee::CorrectResponses,
    };
    Some((guarantee, failure.to_string()))
}

/// A write arrives once, and runs before its response. A lane's writes are then in order too.
fn check_write(exchange: &Exchange) -> Option<String> {
    if exchange.method.is_safe() {
        return None;
    }
    if exchange.arrivals.len() > 1 {
        let servers: Vec<_> = exchange.arrivals.iter().map(|arrival| arrival.server).collect();
        return Some(format!("arrived {} times, at the servers {servers:?}", servers.len()));
    }
    let finished_at = exchange.finished_at?;
    match exchange.arrivals.first().and_then(|arrival| arrival.executed_at) {
        Some(time) if time > finished_at => Some("ran after the client had moved on".to_owned()),
        None if exchange.failure.is_none() => Some("succeeded, but never ran".to_owned()),
        _ => None,
    }
}

/// No request reaches the standby, and no sticky client moves.
fn check_servers(case: &Case, exchange: &Exchange) -> Option<String> {
    exchange.arrivals.iter().find_map(|arrival| {
        if arrival.server == case.site.primaries() {
            return Some("reached the standby server".to_owned());
        }
        let own = exchange.sticky_server.filter(|own| *own != arrival.server)?;
        Some(format!("moved from server {own} to server {}", arrival.server))
    })
}

/// Every exchange finishes. A run ends early only at a standstill.
fn check_progress(history: &[Exchange]) -> Option<String> {
    let stuck: Vec<_> = history.iter().filter(|exchange| exchange.finished_at.is_none()).collect();
    let example = stuck
        .iter()
        .min_by_key(|exchange| (exchange.lane.waits_for_others(), exchange.arrivals.is_empty()))?;
    let downloaded: usize = example.chunks.iter().map(|(_, bytes)| bytes).sum();
    let state = match example.arrivals.last() {
        None => "has reached no server".to_owned(),
        Some(arrival) => format!(
            "has uploaded {} of {} bytes, and downloaded {downloaded}",
            arrival.body_bytes, example.upload_bytes
        ),
    };
    Some(format!("{} requests stand still; {example} {state}", stuck.len()))
}

impl fmt::Display for Guarantee {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(match self {
            Self::CorrectResponses => "every request finishes with the right bytes",
            Self::WritesRunOnce => "no write runs twice",
            Self::LiveServersStay => "a live server is not presumed dead",
            Self::BodiesProgress => "a body that is being read makes progress",
            Self::BandwidthLimitsHold => "no body exceeds its bandwidth limit",
            Self::NoStarvation => "no response starves",
            Self::EtagsReturn => "a client can return its ETag",
            Self::NoWorseThanBaseline => "no client is worse off than on the baseline",
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::Method;

    use super::*;
    use crate::faults::mixed::case::Precondition;
    use crate::faults::mixed::history::Arrival;

    /// Judges a successful DELETE after a change.
    #[track_caller]
    fn check(change: impl Fn(&mut Exchange), expected: &[Guarantee]) {
        let arrival = Arrival { executed_at: Some(Duration::from_secs(1)), ..Arrival::default() };
        let mut exchange = Exchange {
            method: Method::DELETE,
            arrivals: vec![arrival],
            finished_at: Some(Duration::from_secs(2)),
            ..Exchange::default()
        };
        change(&mut exchange);
        let violations = judge(&Case::default(), &[exchange]).violations;
        let violated: Vec<_> = violations.into_iter().map(|(guarantee, _)| guarantee).collect();
        assert_eq!(violated, expected);
    }

    #[test]
    fn checker_flags_a_write_request_sent_upstream_twice_but_not_a_get() {
        let resend = |exchange: &mut Exchange| exchange.arrivals.push(Arrival::default());
        check(resend, &[Guarantee::WritesRunOnce]);
        let resend_get = |exchange: &mut Exchange| {
            exchange.method = Method::GET;
            resend(exchange);
        };
        check(resend_get, &[]);
    }

    #[test]
    fn checker_flags_a_write_request_answered_before_it_reached_the_upstream() {
        check(|_| {}, &[]);
        check(|exchange| exchange.finished_at = Some(Duration::ZERO), &[Guarantee::WritesRunOnce]);
        check(|exchange| exchange.arrivals.clear(), &[Guarantee::WritesRunOnce]);
    }

    #[test]
    fn checker_flags_a_request_moved_away_from_a_healthy_server() {
        check(|exchange| exchange.sticky_server = Some(1), &[Guarantee::LiveServersStay]);
        check(|exchange| exchange.arrivals[0].server = 1, &[Guarantee::LiveServersStay]);
    }

    #[test]
    fn checker_flags_unfinished_response_wrong_body_and_rejected_etag() {
        check(|exchange| exchange.finished_at = None, &[Guarantee::BodiesProgress]);
        check(
            |exchange| exchange.failure = Some(Failure::WrongBody),
            &[Guarantee::CorrectResponses],
        );
        let reject_tag = |exchange: &mut Exchange| {
            exchange.condition = Some((Precondition::IfMatch, "\"a\"".to_owned()));
            exchange.failure = Some(Failure::UnexpectedStatus(412));
        };
        check(reject_tag, &[Guarantee::EtagsReturn]);
    }
}
