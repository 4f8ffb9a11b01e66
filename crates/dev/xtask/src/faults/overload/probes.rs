//! Light traffic beside the crowd. Each request has a new connection.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::case::{Case, Protocol};
use super::site::{BUSY_HOST, QUIET_HOST};
use super::transport::Dialer;
use crate::faults::Report;

/// A request's status or error, and its duration.
type Sample = (Result<u16, String>, Duration);

/// Sends requests until the sender of `stop` is dropped, and judges the responses.
pub(super) async fn run(
    case: Case,
    sites: Dialer,
    api: Dialer,
    stop: watch::Receiver<()>,
) -> Report {
    let (quiet, ping, protected) = tokio::join!(
        sample(&case, &sites, &Protocol::ALL, (QUIET_HOST, "/"), 20, &stop),
        sample(&case, &api, &[Protocol::Http1], ("localhost", "/ping"), 4, &stop),
        sample(&case, &sites, &Protocol::ALL, (BUSY_HOST, "/Protected"), 4, &stop),
    );
    let mut report = Report::default();
    for (name, samples, percent_min) in [("quiet site", quiet, 99), ("ping", ping, 100)] {
        let total = samples.len();
        let slowest = samples.iter().map(|(_, time)| *time).max().unwrap_or_default();
        let failures: Vec<_> = samples.iter().filter(|(status, _)| *status != Ok(200)).collect();
        let successes = total - failures.len();
        report.add_measurement(format!("{name} {successes}/{total} within {slowest:.1?}"));
        report.expect(successes * 100 >= total * percent_min, || match &failures[0].0 {
            Ok(status) => format!("{name} got {status}"),
            Err(error) => format!("{name} failed: {error}"),
        });
    }
    let has_status = |wanted| protected.iter().any(|(status, _)| *status == Ok(wanted));
    report.expect(!has_status(200), || "the protected route admitted a client".to_owned());
    report.expect(has_status(401), || "the protected route never returned 401".to_owned());
    report
}

async fn sample(
    case: &Case,
    dialer: &Dialer,
    protocols: &[Protocol],
    (host, path): (&'static str, &'static str),
    per_second: u32,
    stop: &watch::Receiver<()>,
) -> Vec<Sample> {
    let mut requests = JoinSet::new();
    let time_limit = case.scale(RESPONSE_TIMEOUT);
    while stop.has_changed().is_ok() {
        let protocol = protocols[requests.len() % protocols.len()];
        let dialer = dialer.clone();
        requests.spawn(async move {
            let started_at = Instant::now();
            let status = match timeout(time_limit, dialer.get(protocol, host, path)).await {
                Ok(Ok(response)) => Ok(response.status().as_u16()),
                Ok(Err(error)) => Err(format!("{protocol:?}: {error:#}")),
                Err(_) => Err(format!("{protocol:?}: timeout")),
            };
            (status, started_at.elapsed())
        });
        sleep(case.scale(Duration::from_secs(1)) / per_second).await;
    }
    requests.join_all().await
}

pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
