//! Fails upstreams in turn, and compares which servers get the traffic.
//!
//! The original proxy decides the order: the busiest server of each pool fails its checks and then
//! stops; after that, all servers that get traffic stop. Ferrovia then faces the same failures. No
//! server recovers in between, so no round waits for an ejection to end.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use crate::mock_control::{Failure, MockCommand, ReceivedChecks};
use crate::mock_upstreams::SAMPLE_PARAMETER;
use crate::raw_client::RawClient;
use crate::report::ResponseDifference;
use crate::request::{RequestPayload, TestRequest, is_untrusted, untrusted_ip};
use crate::response_comparison::ObservedResponse;
use crate::sample_round_robin;
use crate::sandbox::Sandbox;
use crate::test_requests::TestPlan;
use crate::upstream_scan::ServerAddress;

/// New failures, and the original's traffic after them.
pub(crate) struct FailoverRound {
    failure: Failure,
    failed: BTreeSet<ServerAddress>,
    pub(crate) traffic: Vec<(TestRequest, Traffic)>,
}

/// The result of repeating one request.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    by_server: BTreeMap<ServerAddress, usize>,
    errors: usize,
    /// Whether a cache, a rate limit or a delay hid the choice of servers.
    is_inconclusive: bool,
}

/// Runs the rounds on the original, whose `responses` to the plan's requests reveal the pools.
pub(crate) fn record(
    sandbox: &mut Sandbox,
    plan: &TestPlan,
    responses: &[ObservedResponse],
    checks: &ReceivedChecks,
) -> Result<Vec<FailoverRound>, String> {
    let mut requests = pool_requests(plan, responses);
    let mut rounds: Vec<FailoverRound> = Vec::new();
    let (mut failure, mut failed) = (Failure::Stopped, BTreeSet::new());
    while !requests.is_empty() && rounds.len() < ROUNDS_MAX {
        sandbox.control_mocks(&MockCommand::Fail(failure, failed.clone()))?;
        let mut traffic = Vec::new();
        for attempt in 0..ATTEMPTS_MAX / 2 {
            if plan.has_checks && !failed.is_empty() {
                thread::sleep(ORIGINAL_DETECTION_TIME);
            }
            traffic = measure_all(requests.iter(), (rounds.len(), attempt));
            let mut used = traffic.iter().flat_map(|it| it.by_server.keys());
            if !used.any(|it| failed.contains(it) && checks.contains_key(&it.name())) {
                break;
            }
        }
        // Where the original fails requests, any server that Ferrovia finds is an improvement.
        let traffic: Vec<_> =
            requests.into_iter().zip(traffic).filter(|it| it.1.is_complete()).collect();
        requests = traffic.iter().map(|(request, _)| request.clone()).collect();
        let used = traffic.iter().map(|(_, it)| &it.by_server);
        let next = if rounds.is_empty() {
            let busiest = used.filter_map(|it| it.iter().max_by_key(|(_, count)| **count));
            let failure = if checks.is_empty() { Failure::Stopped } else { Failure::Unhealthy };
            (failure, busiest.map(|(server, _)| server.clone()).collect())
        } else if failure == Failure::Unhealthy {
            (Failure::Stopped, failed.clone())
        } else {
            (Failure::Stopped, used.flat_map(BTreeMap::keys).cloned().collect())
        };
        rounds.push(FailoverRound { failure, failed, traffic });
        (failure, failed) = next;
    }
    Ok(rounds)
}

/// Repeats the rounds on Ferrovia. Returns the first difference of each request.
pub(crate) fn replay(
    sandbox: &mut Sandbox,
    plan: &TestPlan,
    rounds: &[FailoverRound],
) -> Result<Vec<ResponseDifference>, String> {
    let mut found: Vec<(&TestRequest, String)> = Vec::new();
    let mut stopped = BTreeSet::new();
    for (number, round) in rounds.iter().enumerate() {
        sandbox.control_mocks(&MockCommand::Fail(round.failure, round.failed.clone()))?;
        stopped.extend(&round.failed);
        let open =
            round.traffic.iter().filter(|(request, _)| found.iter().all(|it| it.0 != request));
        let mut pending: Vec<_> =
            open.map(|(request, was)| (request, was, Traffic::default())).collect();
        for attempt in 0..if plan.has_checks { ATTEMPTS_MAX } else { 1 } {
            if plan.has_checks && !pending.is_empty() && number + attempt > 0 {
                thread::sleep(DETECTION_TIME);
            }
            let traffic = measure_all(pending.iter().map(|it| it.0), (number, attempt));
            pending.iter_mut().zip(traffic).for_each(|(entry, is)| entry.2 = is);
            pending.retain(|(_, was, is)| was.differs(is, &plan.interchangeable_servers));
        }
        for (request, was, is) in pending {
            let earlier =
                rounds[..number].iter().flat_map(|it| &it.traffic).filter(|it| it.0 == *request);
            let own = BTreeSet::from_iter(earlier.flat_map(|it| it.1.by_server.keys()));
            let own =
                own.into_iter().filter(|server| stopped.iter().any(|it| it.fails_with(server)));
            let names = own.map(ServerAddress::name).collect::<Vec<_>>().join(", ");
            let state = match round.failure {
                _ if names.is_empty() => "all servers up".to_owned(),
                Failure::Unhealthy => format!("failing checks of {names}"),
                Failure::Stopped => format!("{names} stopped"),
            };
            found.push((
                request,
                format!("with {state}: {}; now {}", was.describe(), is.describe()),
            ));
        }
    }
    let differences = found.into_iter().map(|(request, what)| ResponseDifference {
        authority: request.authority.clone(),
        port: request.listener.address.port(),
        target: request.target().to_owned(),
        ..ResponseDifference::in_selection(request.describe(), vec![what])
    });
    Ok(differences.collect())
}

/// Returns one request for each site and pool.
fn pool_requests(plan: &TestPlan, responses: &[ObservedResponse]) -> Vec<TestRequest> {
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    for (request, response) in plan.requests.iter().zip(responses) {
        let pool = match request.payload {
            RequestPayload::Http { .. } => response.upstream.as_deref(),
            RequestPayload::Line => response.body.split_whitespace().next(),
        };
        let Some(pool) = pool else { continue };
        if seen.insert((request.listener, &request.authority, pool))
            && (plan.has_backups
                || plan.upstream_names.values().filter(|it| *it == pool).count() > 1)
        {
            found.push((format!("{pool} {}", request.listener.address), request.clone()));
        }
    }
    sample_round_robin(found, POOLS_MAX)
}

fn measure_all<'a>(
    requests: impl Iterator<Item = &'a TestRequest>,
    (round, attempt): (usize, usize),
) -> Vec<Traffic> {
    // Sites may share a pool, whose rotation concurrent requests would disturb.
    let (client, mut budget) = (RawClient::new(), SLOW_TIME_PER_ROUND_MAX);
    let measure = |(index, request)| {
        Traffic::measure(&client, request, &format!("{round}-{attempt}-{index}"), &mut budget)
    };
    requests.enumerate().map(measure).collect()
}

impl Traffic {
    /// `budget` is the time that slow requests may still take in this round.
    fn measure(
        client: &RawClient,
        request: &TestRequest,
        series: &str,
        budget: &mut Duration,
    ) -> Self {
        let mut traffic = Self { is_inconclusive: budget.is_zero(), ..Self::default() };
        while !traffic.is_complete() && !traffic.is_inconclusive && traffic.errors < ERRORS_MAX {
            let marker =
                format!("{SAMPLE_PARAMETER}{series}-{}-", traffic.served() + traffic.errors);
            let start = Instant::now();
            let response = client.send(&sample_request(request, &marker)).unwrap_or_default();
            if start.elapsed() > SLOW_REQUEST {
                *budget = budget.saturating_sub(start.elapsed());
                traffic.is_inconclusive = true;
            }
            match response.upstream.and_then(|it| ServerAddress::parse(&it, 0)) {
                Some(server) if response.upstream_request.contains(&marker) => {
                    *traffic.by_server.entry(server).or_default() += 1;
                }
                None if response.status.is_none_or(|it| it >= 500) => traffic.errors += 1,
                _ => traffic.is_inconclusive = true,
            }
        }
        traffic
    }

    fn served(&self) -> usize {
        self.by_server.values().sum()
    }

    fn is_complete(&self) -> bool {
        self.served() == SAMPLES
    }

    /// Returns `true` if `imported` differs by more than a random strategy explains.
    fn differs(&self, imported: &Self, interchangeable: &BTreeSet<ServerAddress>) -> bool {
        let mut counts: BTreeMap<Option<&ServerAddress>, [usize; 2]> = BTreeMap::new();
        for (side, traffic) in [self, imported].into_iter().enumerate() {
            for (server, count) in &traffic.by_server {
                let class = Some(server).filter(|it| !interchangeable.contains(*it));
                counts.entry(class).or_default()[side] += count;
            }
        }
        let is_uneven = |[was, is]: [usize; 2]| {
            was.abs_diff(is) >= if was.min(is) == 0 { SAMPLES / 6 } else { SAMPLES / 3 }
        };
        !imported.is_inconclusive
            && (imported.errors > 0 && self.errors == 0 || counts.into_values().any(is_uneven))
    }

    fn describe(&self) -> String {
        let shares =
            self.by_server.iter().map(|(server, count)| format!("{count} to {}", server.name()));
        let errors = (self.errors > 0).then(|| format!("{} failed", self.errors));
        shares.chain(errors).collect::<Vec<_>>().join(", ")
    }
}

/// Returns a request from a new client, to which a mock responds with its own address. The mocks
/// behind a TCP router understand HTTP too.
fn sample_request(request: &TestRequest, marker: &str) -> TestRequest {
    let mut sample = request.clone();
    if is_untrusted(sample.source_ip) {
        sample.source_ip = untrusted_ip(marker);
        sample.proxy_protocol_ip = sample.proxy_protocol_ip.and(Some(sample.source_ip));
    }
    if let RequestPayload::Http { target, .. } = &mut sample.payload {
        target.extend([if target.contains('?') { "&" } else { "?" }, marker]);
    } else {
        let (method, target) = ("GET".to_owned(), format!("/?{marker}"));
        sample.payload =
            RequestPayload::Http { method, target, version: "HTTP/1.1", headers: Vec::new() };
    }
    sample
}

const POOLS_MAX: usize = 32;
const ROUNDS_MAX: usize = 5;
const SAMPLES: usize = 60;
/// A passive check needs some errors before it ejects a server.
const ERRORS_MAX: usize = 8;
/// The measurements of a round, while health checks may not have noticed its failures.
const ATTEMPTS_MAX: usize = 4;
/// HAProxy's interval is also its timeout, so it stays at one second.
const ORIGINAL_DETECTION_TIME: Duration = Duration::from_millis(1500);
const DETECTION_TIME: Duration = Duration::from_secs(1);
/// A request that takes longer waits for retries or for `inspect-delay`.
const SLOW_REQUEST: Duration = Duration::from_millis(1900);
const SLOW_TIME_PER_ROUND_MAX: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_traffic_shifts_and_new_errors_are_differences() {
        let server = |port| ServerAddress { host: "a".to_owned(), port };
        let differs = |was, is, interchangeable: &[u16]| {
            let [was, is] = [was, is].map(|[first, second, errors]: [usize; 3]| Traffic {
                by_server: [(server(1), first), (server(2), second)].into(),
                errors,
                is_inconclusive: false,
            });
            was.differs(&is, &interchangeable.iter().copied().map(server).collect())
        };
        assert!(!differs([20, 40, 1], [30, 30, 0], &[]));
        assert!(!differs([60, 0, 0], [0, 60, 0], &[1, 2]));
        assert!(differs([60, 0, 0], [50, 10, 0], &[]));
        assert!(differs([54, 6, 0], [30, 30, 0], &[]));
        assert!(differs([60, 0, 0], [60, 0, 1], &[]));
    }
}
