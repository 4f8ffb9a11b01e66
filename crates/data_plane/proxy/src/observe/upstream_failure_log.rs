//! Rate-limited logging of upstream failures.
//!
//! The first failure is logged immediately. Later ones are counted per server and reason, and
//! logged once a minute while they continue.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ::exchange::ProxyError;
use telemetry::{AccessRecord, ReasonCode, RouteRecord, redact_url};

/// The last minute's failures across all workers. Only failed requests take the lock.
#[derive(Default)]
pub(crate) struct FailureLog(Mutex<HashMap<(Arc<str>, ReasonCode), FailureCount>>);

/// The failure count of one server and reason.
struct FailureCount {
    /// When the last line was written.
    logged_at: Instant,
    /// Failed requests since then.
    failed_request_count: u64,
    /// The most recent failure.
    last_failure: FailureDetails,
}

/// The logged details of a failure.
#[derive(Clone, Debug)]
struct FailureDetails {
    /// `None` if there was no server to try.
    server: Option<Arc<str>>,
    service: Option<Arc<str>>,
    reason: ReasonCode,
    outcome: Outcome,
    error: Option<Box<str>>,
    hint: Option<&'static str>,
}

/// What the client received.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    /// A response with this status.
    Status(u16),
    /// A response from another server.
    Others,
    /// A TCP connection to another server, or none.
    Connection,
}

/// Precedes the name in the detail of an HTTP service without a healthy server.
pub(crate) const SERVICE_PREFIX: &str = "service ";
/// Interval between log lines per server and reason: short enough to be noticed, and at most 1,440
/// lines for a server that is down for a day.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum tracked server and reason pairs, about 200 bytes each. Others are logged only at debug
/// level.
const ENTRIES_MAX: usize = 1000;

impl FailureLog {
    /// Logs a request that failed at the server in `record`, unless the client caused the failure.
    #[cold]
    pub(crate) fn record_request_failure(
        &self,
        record: &AccessRecord,
        failure: &ProxyError,
        now: Instant,
    ) {
        let status = failure.status();
        if status.is_server_error() {
            self.record(&record.route, failure, Outcome::Status(status.as_u16()), now);
        }
    }

    /// Logs that the server in `record` was unreachable and the request went to another.
    #[cold]
    pub(crate) fn record_unreachable(
        &self,
        record: &AccessRecord,
        failure: &ProxyError,
        now: Instant,
    ) {
        self.record(&record.route, failure, Outcome::Others, now);
    }

    /// Logs that the server of a TCP connection was unreachable, or that none was available.
    #[cold]
    pub(crate) fn record_connect_failure(
        &self,
        route: &RouteRecord,
        failure: &ProxyError,
        now: Instant,
    ) {
        self.record(route, failure, Outcome::Connection, now);
    }

    fn record(&self, route: &RouteRecord, failure: &ProxyError, outcome: Outcome, now: Instant) {
        // With no healthy server, any server in the record is from an earlier attempt.
        let has_server = failure.reason != ReasonCode::NoHealthyServer;
        let RouteRecord { server, service, .. } = route;
        let details = FailureDetails {
            server: server.clone().filter(|_| has_server),
            service: service.clone().filter(|_| has_server),
            reason: failure.reason,
            outcome,
            error: failure.detail.clone(),
            hint: hint_for(failure),
        };
        match self.count_failure(&details, now) {
            true => details.log_warning(1),
            false => details.log_debug(),
        }
    }

    /// Logs the failure counts that are due. Called about every second.
    pub(crate) fn log_due_summaries(&self, now: Instant) {
        for (details, requests) in self.take_due_summaries(now) {
            details.log_warning(requests);
        }
    }

    /// Counts a failure. Returns `true` if it is the first for this server and reason in the last
    /// minute.
    fn count_failure(&self, details: &FailureDetails, now: Instant) -> bool {
        let mut entries = self.lock();
        let key = details.key();
        if let Some(entry) = entries.get_mut(&key) {
            entry.failed_request_count += 1;
            entry.last_failure = details.clone();
            return false;
        }
        let has_capacity = entries.len() < ENTRIES_MAX;
        if has_capacity {
            entries.insert(
                key,
                FailureCount {
                    logged_at: now,
                    failed_request_count: 0,
                    last_failure: details.clone(),
                },
            );
        }
        has_capacity
    }

    /// Returns the entries that are due, and evicts servers that have stopped failing.
    fn take_due_summaries(&self, now: Instant) -> Vec<(FailureDetails, u64)> {
        let mut due = Vec::new();
        self.lock().retain(|_, entry| {
            if now.saturating_duration_since(entry.logged_at) < LOG_INTERVAL {
                return true;
            }
            let requests = std::mem::take(&mut entry.failed_request_count);
            if requests > 0 {
                entry.logged_at = now;
                due.push((entry.last_failure.clone(), requests));
            }
            requests > 0
        });
        due
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<(Arc<str>, ReasonCode), FailureCount>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FailureDetails {
    /// Returns the server (or the error naming the service, if there is no server) and the reason.
    fn key(&self) -> (Arc<str>, ReasonCode) {
        let service = || self.error.as_deref().unwrap_or_default().into();
        (self.server.clone().unwrap_or_else(service), self.reason)
    }

    fn log_warning(&self, requests: u64) {
        let Self { server, service, reason, outcome, error, .. } = self;
        let no_server_error = error.as_deref().filter(|_| *reason == ReasonCode::NoHealthyServer);
        if let Some(service) = no_server_error.and_then(|error| error.strip_prefix(SERVICE_PREFIX))
        {
            let (reason, status) = (reason.as_str(), outcome.status());
            tracing::error!(reason, status, requests, "service {service:?} has no healthy server");
            return;
        }
        let message = match outcome {
            Outcome::Status(_) => "upstream requests failed",
            Outcome::Others
                if matches!(
                    reason,
                    ReasonCode::ConnectTimeout | ReasonCode::UpstreamUnresponsive
                ) =>
            {
                "server did not answer in time; retrying its requests on other servers"
            }
            Outcome::Others => "server is unreachable; retrying its requests",
            Outcome::Connection => "upstream connections failed",
        };
        tracing::warn!(
            server = server.as_deref().map(redact_url).as_deref(),
            service = service.as_deref(),
            reason = reason.as_str(),
            status = outcome.status(),
            error = error.as_deref(),
            requests,
            hint = self.hint,
            "{message}"
        );
    }

    fn log_debug(&self) {
        let Self { server, service, reason, outcome, error, .. } = self;
        tracing::debug!(
            server = server.as_deref().map(redact_url).as_deref(),
            service = service.as_deref(),
            reason = reason.as_str(),
            status = outcome.status(),
            error = error.as_deref(),
            "upstream request failed"
        );
    }
}

/// Returns advice for a failure that nothing remedies by default. The server accepts connections,
/// so it keeps its share, and a write is not resent.
fn hint_for(failure: &ProxyError) -> Option<&'static str> {
    let is_dropped = failure.is_connection_lost()
        && failure.counts_against_server()
        && failure.refusal.is_none();
    is_dropped.then_some(
        "if the server drops every connection, as Docker's published port does while an \
         application starts, a healthCheck or passiveHealthCheck takes it out of rotation",
    )
}

impl Outcome {
    fn status(self) -> Option<u16> {
        match self {
            Self::Status(status) => Some(status),
            Self::Others | Self::Connection => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(server: &str) -> FailureDetails {
        FailureDetails {
            server: Some(server.into()),
            service: Some("s@file".into()),
            reason: ReasonCode::ConnectRefused,
            outcome: Outcome::Status(502),
            error: None,
            hint: None,
        }
    }

    #[test]
    fn the_first_failure_is_logged_at_once_and_others_once_a_minute() {
        let log = FailureLog::default();
        let start = Instant::now();
        let due = |seconds| {
            let due = log.take_due_summaries(start + Duration::from_secs(seconds));
            due.into_iter()
                .map(|(details, requests)| (details.reason, requests))
                .collect::<Vec<_>>()
        };
        assert!(log.count_failure(&refused("a"), start));
        assert!(!log.count_failure(&refused("a"), start));
        assert!(!log.count_failure(&refused("a"), start));
        assert!(log.count_failure(
            &FailureDetails { reason: ReasonCode::ConnectTimeout, ..refused("a") },
            start
        ));
        assert_eq!(due(59), []);
        assert_eq!(due(60), [(ReasonCode::ConnectRefused, 2)]);
        assert_eq!(due(119), []);
        assert_eq!(due(120), []);
        assert!(log.count_failure(&refused("a"), start), "it did not fail for a minute");
    }

    #[test]
    fn tracked_servers_are_capped() {
        let log = FailureLog::default();
        let now = Instant::now();
        let logged =
            (0..2 * ENTRIES_MAX).filter(|it| log.count_failure(&refused(&it.to_string()), now));
        assert_eq!(logged.count(), ENTRIES_MAX);
        assert_eq!(log.lock().len(), ENTRIES_MAX);
        log.take_due_summaries(now + LOG_INTERVAL);
        assert_eq!(log.lock().len(), 0);
    }
}
