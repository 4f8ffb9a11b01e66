//! The figures of one drill, and its goal.

use std::fmt;
use std::time::Duration;

use super::request::{RequestKind, TIMEOUT};

/// The number of requests that count as the start or the end of a drill.
const EDGE_SAMPLES: usize = 20;
const FAILURES_SHOWN: usize = 12;

/// One request. Times count from the start of the load.
pub(super) struct Sample {
    pub(super) kind: RequestKind,
    pub(super) sent_at: Duration,
    /// When it would end on a healthy site.
    pub(super) due_at: Duration,
    pub(super) ended_at: Duration,
    /// The application's version, or the error.
    pub(super) version: Result<String, String>,
}

/// The reasons why the endless WebSocket had to reconnect.
#[derive(Default)]
pub(super) struct Interruptions {
    pub(super) closes: usize,
    pub(super) timeouts: usize,
}

pub(super) struct Outcome {
    /// In the order of sending.
    pub(super) samples: Vec<Sample>,
    pub(super) interruptions: Interruptions,
}

impl Outcome {
    /// Without `gap_max`, no request may fail and no WebSocket hang. With it, the failures must have
    /// ended, and open HTTP/2 connections also get the time that a client takes to abandon them.
    pub(super) fn meets(&self, gap_max: Option<Duration>) -> bool {
        let Some(max) = gap_max else {
            return self.failures().next().is_none() && self.interruptions.timeouts == 0;
        };
        self.gap() <= max
            && self.multiplexed_gap() <= max + TIMEOUT
            && self.last().all(|sample| sample.version.is_ok())
    }

    /// Returns `true` if no version from the start responds at the end.
    pub(super) fn has_new_version(&self) -> bool {
        let first = || self.samples.iter().take(EDGE_SAMPLES);
        self.last().all(|last| first().all(|first| first.version != last.version))
    }

    /// Prints failures from all parts of the drill.
    pub(super) fn print_failures(&self) {
        let step = self.failures().count().div_ceil(FAILURES_SHOWN).max(1);
        for Sample { kind, sent_at, ended_at, version, .. } in self.failures().step_by(step) {
            let (Ok(error) | Err(error)) = version;
            println!("      {kind:?} from {sent_at:.1?} to {ended_at:.1?}: {error}");
        }
    }

    fn gap(&self) -> Duration {
        longest_gap(self.samples.iter().filter(|sample| !sample.kind.is_multiplexed()))
    }

    fn multiplexed_gap(&self) -> Duration {
        longest_gap(self.samples.iter().filter(|sample| sample.kind.is_multiplexed()))
    }

    fn failures(&self) -> impl Iterator<Item = &Sample> {
        self.samples.iter().filter(|sample| sample.version.is_err())
    }

    fn last(&self) -> impl Iterator<Item = &Sample> {
        self.samples.iter().rev().take(EDGE_SAMPLES)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} requests failed ({} of {} long ones), gap {:.1} s ({:.1} s on open HTTP/2 connections)",
            self.failures().count(),
            self.samples.len(),
            self.failures().filter(|sample| !sample.kind.is_quick()).count(),
            self.samples.iter().filter(|sample| !sample.kind.is_quick()).count(),
            self.gap().as_secs_f64(),
            self.multiplexed_gap().as_secs_f64()
        )?;
        let Interruptions { closes, timeouts } = self.interruptions;
        if closes + timeouts > 0 {
            write!(f, ", endless WebSocket: {closes} closed, {timeouts} hung")?;
        }
        Ok(())
    }
}

/// Returns the longest time without a quick response, or the shortest outage that explains all
/// failures if that is longer. The latter reveals an outage of only some requests.
fn longest_gap<'a>(samples: impl Iterator<Item = &'a Sample>) -> Duration {
    let (responses, failures): (Vec<_>, Vec<_>) =
        samples.partition(|sample| sample.version.is_ok());
    let quick = responses.iter().filter(|sample| sample.kind.is_quick());
    let mut times: Vec<Duration> = quick.map(|sample| sample.ended_at).collect();
    times.sort();
    let silence = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    let first = failures.iter().map(|sample| sample.ended_at.min(sample.due_at)).min();
    let last = failures.iter().map(|sample| sample.sent_at).max();
    silence.max(last.unwrap_or_default().saturating_sub(first.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One request per second: a digit is a version, `x` a quick failure, `X` a slow one, and `m`
    /// a multiplexed one. The first and last requests repeat.
    fn outcome(requests: &str) -> Outcome {
        let first = requests[..1].repeat(EDGE_SAMPLES);
        let last = requests[requests.len() - 1..].repeat(EDGE_SAMPLES);
        let sample = |(second, symbol): (u64, char)| Sample {
            kind: match symbol {
                'X' => RequestKind::Http1Slow,
                'm' => RequestKind::Http2Reused,
                _ => RequestKind::Http1New,
            },
            sent_at: Duration::from_secs(second),
            due_at: Duration::from_secs(second + if symbol == 'X' { 4 } else { 0 }),
            ended_at: Duration::from_secs(second + if symbol == 'X' { 10 } else { 0 }),
            version: if symbol.is_ascii_digit() { Ok(symbol.into()) } else { Err(String::new()) },
        };
        let requests = format!("{first}{requests}{last}");
        let samples = (0..).zip(requests.chars()).map(sample).collect();
        Outcome { samples, interruptions: Interruptions::default() }
    }

    #[test]
    fn outage_duration_spans_intermittent_failures_but_not_in_flight_requests() {
        for (requests, gap) in [("11", 1), ("1xxx1", 4), ("1x1x1x1x1", 6), ("1X1X1x1", 2)] {
            assert_eq!(outcome(requests).gap().as_secs(), gap, "{requests}");
        }
    }

    #[test]
    fn failover_check_fails_on_errors_in_planned_maintenance_or_no_recovery() {
        let gap = Some(Duration::from_secs(60));
        assert!(outcome("11").meets(None) && !outcome("1X1").meets(None));
        assert!(outcome("1x1").meets(gap) && !outcome("1x").meets(gap));
    }

    #[test]
    fn failover_check_tolerates_brief_http2_errors_only_in_unplanned_outages() {
        let gap = Some(Duration::from_secs(3));
        assert!(outcome(&"1m1".repeat(5)).meets(gap));
        assert!(!outcome(&"1m1".repeat(6)).meets(gap));
        assert!(!outcome("1m1").meets(None));
    }

    #[test]
    fn planned_maintenance_check_allows_websocket_close_but_not_timeout() {
        let meets = |interruptions| Outcome { interruptions, ..outcome("11") }.meets(None);
        assert!(meets(Interruptions { closes: 2, timeouts: 0 }));
        assert!(!meets(Interruptions { closes: 0, timeouts: 1 }));
    }

    #[test]
    fn rollout_counts_as_done_only_if_the_last_response_has_a_new_version() {
        assert!(outcome("1212").has_new_version() && !outcome("121").has_new_version());
    }
}
