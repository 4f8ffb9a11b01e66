//! What the results of requests mean for a pool: the thresholds of passive health checks and outlier
//! detection, and the retry budget. hot path

use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::results::{ClientId, EpisodeNotice, RequestEvent};
use balance::{CoarseInstant, RateWindow};
use config::dynamic::OutlierDetection;
use exchange::{RetryLimit, StatusRanges};
use http::StatusCode;

use super::ServerPool;
use crate::Endpoint;

/// A change of a server's state that the log must report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerNotice {
    /// It has failed the passive health check.
    Down,
    Ejected {
        errors: u64,
        requests: u64,
    },
    Avoidance(EpisodeNotice),
}

impl ServerPool {
    /// Returns the passive health check.
    pub fn passive_check(&self) -> Option<&PassiveHealthCheck> {
        self.policy.passive_check.as_ref()
    }

    /// Returns the retry budget.
    pub fn retry_budget(&self) -> Option<&Arc<RetryBudget>> {
        self.policy.retry_budget.as_ref()
    }

    /// Returns `true` if the pool has a passive health check or outlier detection.
    #[inline]
    pub fn has_thresholds(&self) -> bool {
        self.has_thresholds
    }

    /// Returns `true` if a response counts as a failure toward the pool's thresholds.
    pub fn is_failure_status(&self, status: StatusCode) -> bool {
        let listed = self.passive_check().and_then(|it| it.statuses.as_ref());
        self.has_thresholds && listed.map_or(status.is_server_error(), |it| it.contains(status))
    }

    /// Records what a client's request has seen of a server.
    pub fn record(
        &self,
        index: usize,
        (event, client): (RequestEvent, ClientId),
        now: CoarseInstant,
    ) -> Option<ServerNotice> {
        let notice = self.record_and_compare(index, (event, client), now);
        if !event.result().is_some_and(|it| it.is_threshold_failure) {
            return notice.map(ServerNotice::Avoidance);
        }
        let endpoint = self.endpoint(index);
        if self.passive_check().is_some_and(|it| it.apply(endpoint, now)) {
            return Some(ServerNotice::Down);
        }
        let settings = self.count_request(index, now)?;
        endpoint.results.totals.record_event();
        self.eject_if_outlier(index, settings, now)
    }

    /// Counts a request that is no failure toward the pool's thresholds.
    pub fn count_success(&self, index: usize, now: CoarseInstant) {
        self.count_request(index, now);
    }

    /// Returns the settings of outlier detection, if it has counted the request.
    fn count_request(&self, index: usize, now: CoarseInstant) -> Option<&OutlierDetection> {
        let (settings, endpoint) = (self.policy.outlier_detection.as_ref()?, self.endpoint(index));
        // An unreachable server returns as soon as a probe connects.
        if endpoint.health.is_ejected(now) || endpoint.state(now).is_unreachable() {
            return None;
        }
        endpoint.results.totals.advance(now, settings.window.as_std());
        endpoint.results.totals.record_request();
        Some(settings)
    }

    fn eject_if_outlier(
        &self,
        index: usize,
        settings: &OutlierDetection,
        now: CoarseInstant,
    ) -> Option<ServerNotice> {
        let endpoint = self.endpoint(index);
        let (requests, errors) = endpoint.results.totals.counts();
        let is_outlier = requests >= u64::from(settings.min_requests)
            && errors * 100 >= requests * u64::from(settings.error_percent);
        if !is_outlier || !self.can_spare(index, settings, now) {
            return None;
        }
        endpoint.health.eject_until(now.saturating_add(settings.ejection_time.as_std()));
        // Another worker may have ejected another server meanwhile.
        if !self.can_spare(index, settings, now) {
            endpoint.health.end_ejection();
            return None;
        }
        endpoint.results.totals.clear();
        Some(ServerNotice::Ejected { errors, requests })
    }

    /// Returns `true` if enough servers of the same tier remain without this one.
    fn can_spare(&self, index: usize, settings: &OutlierDetection, now: CoarseInstant) -> bool {
        let tier =
            self.indexes().filter(|it| self.tier(*it) == self.tier(index) && self.has_share(*it));
        let total = tier.clone().count();
        let remaining =
            tier.filter(|it| *it != index && self.endpoint(*it).is_available(now)).count();
        remaining > 0 && (total - remaining) * 100 <= total * settings.max_ejection_percent as usize
    }
}

/// A passive health check, which marks servers down when real requests fail.
pub struct PassiveHealthCheck {
    /// The window for counting failures, and how long a server stays down.
    pub window: Duration,
    /// The statuses that are failures, instead of 5xx.
    pub statuses: Option<StatusRanges>,
    /// Whether an active check, rather than time, marks servers up again.
    pub has_active_check: bool,
    /// The failures in a row that mark a server down.
    pub threshold: usize,
}

impl PassiveHealthCheck {
    pub const THRESHOLD_MAX: usize = 1000;

    /// Reads a server's results after a failure. Returns `true` if this marked the server down.
    fn apply(&self, endpoint: &Endpoint, now: CoarseInstant) -> bool {
        let ages = endpoint.results.threshold_failure_ages(self.threshold, now);
        if ages.get(self.threshold - 1).is_none_or(|oldest| *oldest >= self.window) {
            return false;
        }
        let window = if self.has_active_check {
            self.window.max(ACTIVE_CHECK_WAIT_MAX)
        } else {
            self.window
        };
        endpoint.health.mark_down_until(now.saturating_add(window), now)
    }
}

/// How long a server stays down while waiting for an active check. It is finite, because a reload
/// may remove the check.
const ACTIVE_CHECK_WAIT_MAX: Duration = Duration::from_secs(600);

/// Limits the retries of a service to a share of its recent requests.
pub struct RetryBudget {
    pub(crate) settings: config::dynamic::RetryBudget,
    pub(crate) counts: RateWindow,
}

const RETRY_BUDGET_WINDOW: Duration = Duration::from_secs(10);

impl RetryBudget {
    /// Counts a request that is not a retry.
    pub fn record_request(&self, now: CoarseInstant) {
        self.counts.advance(now, RETRY_BUDGET_WINDOW);
        self.counts.record_request();
    }
}

impl RetryLimit for RetryBudget {
    fn try_acquire(&self) -> bool {
        self.counts.advance(CoarseInstant::from_instant(Instant::now()), RETRY_BUDGET_WINDOW);
        let (requests, retries) = self.counts.counts();
        let share = requests * u64::from(self.settings.percent) / 100;
        let is_allowed = retries < share.max(self.settings.min_retries.into());
        if is_allowed {
            self.counts.record_event();
        }
        is_allowed
    }
}
