//! Compares what the clients of a case get from two builds.
//!
//! The builds run side by side, so that both meet the same load. A difference counts only if each of
//! five runs of the new build is worse than each run of the baseline.

use std::path::{Path, PathBuf};
use std::thread;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::case::{Case, Lane};
use super::history::Exchange;
use super::oracles::{Guarantee, Verdict};
use super::run_in_child;

/// An earlier build.
pub(super) struct Baseline {
    binary: PathBuf,
    pub(super) has_zones_and_limits: bool,
}

/// The mean cost of a lane's successful requests.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LaneCost {
    client: usize,
    lane: usize,
    measure: Measure,
    value: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Measure {
    Milliseconds,
    BodyBytes,
    UpstreamRequests,
}

impl Baseline {
    /// Fails if the build cannot serve a request.
    pub(super) fn probe(binary: &Path) -> Result<Self> {
        let lanes = json!([{"action": "Get", "copies": 1, "rounds": 1}]);
        let serves = |site| -> Result<()> {
            let case = json!({"site": site, "clients": [{"protocol": "Http1", "lanes": lanes}]});
            let verdict = run_in_child(binary, &serde_json::from_value(case)?)?;
            ensure!(verdict.violations.is_empty(), "{:?}", verdict.violations);
            Ok(())
        };
        serves(json!({})).context("the baseline does not serve")?;
        let limit = json!({"bytes_per_second": 1_000_000, "scope": "Router"});
        let has_zones_and_limits =
            serves(json!({"local_servers": 1, "bandwidth_limit": limit})).is_ok();
        Ok(Self { binary: binary.to_owned(), has_zones_and_limits })
    }

    /// Returns the verdict on `binary`. The baseline's own violations do not count.
    pub(super) fn compare(&self, binary: &Path, case: &Case) -> Result<Verdict> {
        let mut case = case.clone();
        if !self.has_zones_and_limits {
            case.site.local_servers = 0;
            case.site.bandwidth_limit = None;
        }
        let mut new_runs = Vec::new();
        let mut old_runs = Vec::new();
        loop {
            let (new, old) = thread::scope(|scope| {
                let old = scope.spawn(|| run_in_child(&self.binary, &case));
                (run_in_child(binary, &case), old.join().expect("a run does not panic"))
            });
            let mut verdict = new?;
            new_runs.push(std::mem::take(&mut verdict.costs));
            old_runs.push(old.context("the baseline")?.costs);
            let harm = find_harm(&new_runs, &old_runs);
            if harm.is_none() || !verdict.violations.is_empty() {
                return Ok(verdict);
            }
            if new_runs.len() == RUNS {
                verdict.violations.extend(harm.map(|it| (Guarantee::NoWorseThanBaseline, it)));
                return Ok(verdict);
            }
        }
    }
}

/// Returns the costs of all lanes. A run with a failed request has none, because it did less work.
pub(super) fn measure(case: &Case, history: &[Exchange]) -> Vec<LaneCost> {
    if history.iter().any(|it| it.failure.is_some() || it.finished_at.is_none()) {
        return Vec::new();
    }
    let mut costs = Vec::new();
    for (client, lanes) in case.clients.iter().map(|client| &client.lanes).enumerate() {
        let mean = |measure: Measure, lane: &Lane| {
            let own = history.iter().filter(|it| it.client == client && it.lane == *lane);
            let values: Vec<f64> = own.filter_map(|it| measure.read(case, it)).collect();
            (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
        };
        for (index, lane) in lanes.iter().enumerate() {
            for measure in [Measure::BodyBytes, Measure::UpstreamRequests, Measure::Milliseconds] {
                let Some(mut value) = mean(measure, lane) else { continue };
                if measure == Measure::Milliseconds && lane.is_download() {
                    // A download may yield to all else, so only the end of all counts.
                    let all = history.iter().filter(|it| it.client == client);
                    let end = all.filter_map(|it| it.finished_at).max().unwrap_or_default();
                    value = end.as_secs_f64() * 1000.0;
                } else if measure == Measure::Milliseconds {
                    // In a better order, something still comes later. So a wait counts only
                    // together with those that matter more.
                    let preceding = lanes.iter().filter(|other| urgency(other) < urgency(lane));
                    value = preceding.filter_map(|it| mean(measure, it)).fold(value, f64::max);
                }
                costs.push(LaneCost { client, lane: index, measure, value });
            }
        }
    }
    costs
}

impl Measure {
    fn read(self, case: &Case, exchange: &Exchange) -> Option<f64> {
        match self {
            Self::BodyBytes => Some(exchange.chunks.iter().map(|(_, bytes)| *bytes as f64).sum()),
            _ if exchange.met_fault(case) || exchange.lane.waits_for_others() => None,
            Self::UpstreamRequests => Some(exchange.arrivals.len() as f64),
            Self::Milliseconds => {
                Some((exchange.finished_at? - exchange.started_at).as_secs_f64() * 1000.0)
            }
        }
    }

    /// A cost is worse if it grows by both a factor and an amount.
    fn is_worse(self, new: f64, old: f64) -> bool {
        let (factor, amount) = match self {
            Self::Milliseconds => (1.4, 150.0),
            Self::BodyBytes => (1.3, 300.0),
            Self::UpstreamRequests => (1.0, 0.5),
        };
        new > (old * factor).max(old + amount)
    }

    fn unit(self) -> &'static str {
        match self {
            Self::Milliseconds => "ms",
            Self::BodyBytes => "bytes",
            Self::UpstreamRequests => "upstream requests",
        }
    }
}

/// Returns a cost whose best new value is worse than its worst old one.
fn find_harm(new_runs: &[Vec<LaneCost>], old_runs: &[Vec<LaneCost>]) -> Option<String> {
    new_runs.first()?.iter().find_map(|&LaneCost { client, lane, measure, .. }| {
        let values = |runs: &[Vec<LaneCost>]| -> Option<Vec<f64>> {
            let is_same =
                |it: &&LaneCost| (it.client, it.lane, it.measure) == (client, lane, measure);
            runs.iter().map(|run| Some(run.iter().find(is_same)?.value)).collect()
        };
        let new = values(new_runs)?.into_iter().reduce(f64::min)?;
        let old = values(old_runs)?.into_iter().reduce(f64::max)?;
        measure.is_worse(new, old).then(|| {
            let unit = measure.unit();
            format!("lane {lane} of client {client} takes {new:.0} {unit} instead of {old:.0}")
        })
    })
}

/// The lowest matters most.
fn urgency(lane: &Lane) -> u32 {
    let digit = lane.priority.as_deref().and_then(|it| it.chars().find_map(|it| it.to_digit(8)));
    if lane.is_download() { u32::MAX } else { digit.unwrap_or(3) }
}

/// A lost packet costs 200 ms or more. With three runs, that alone fails about one case in 100.
const RUNS: usize = 5;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A run is the seconds that a script and an image take.
    #[track_caller]
    fn check(new_runs: &[[u64; 2]], old_runs: &[[u64; 2]], expected: Option<&str>) {
        let lane =
            |priority| json!({"action": "Get", "copies": 1, "rounds": 1, "priority": priority});
        let case = json!({"clients": [{"protocol": "Http2", "lanes": [lane("u=1"), lane("i")]}]});
        let case: Case = serde_json::from_value(case).expect("a case");
        let costs = |seconds: &[u64; 2]| {
            let exchange = |index: usize| Exchange {
                lane: case.clients[0].lanes[index].clone(),
                finished_at: Some(Duration::from_secs(seconds[index])),
                ..Exchange::default()
            };
            measure(&case, &[0, 1].map(exchange))
        };
        let [new, old] =
            [new_runs, old_runs].map(|runs| runs.iter().map(costs).collect::<Vec<_>>());
        assert_eq!(find_harm(&new, &old).as_deref(), expected);
    }

    #[test]
    fn a_later_script_is_worse_but_an_image_that_yields_to_it_is_not() {
        check(&[[9, 4]], &[[5, 9]], Some("lane 0 of client 0 takes 9000 ms instead of 5000"));
        check(&[[5, 9]], &[[9, 4]], None);
    }

    #[test]
    fn a_difference_must_show_in_every_run() {
        check(&[[9, 9], [5, 9]], &[[5, 9], [5, 9]], None);
        check(&[[9, 9], [9, 9]], &[[5, 9], [9, 9]], None);
    }
}
