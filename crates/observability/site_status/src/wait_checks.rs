//! Checks an unmonitored site because its visitors wait.
//!
//! A wait may be a long poll or a report, so the check decides. The operator has not asked for it,
//! and it may not suit the application: only a timeout counts, and no response does.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use availability::{CheckGrade, Wait};
use config::keyword_enums::MonitoredSites;
use control::ControlPlaneState;
use http::Method;
use telemetry::visits::{VisitRequest, VisitSubject, hash_host};

use crate::indexed_router::IndexedRouter;
use crate::site_check::{CheckResult, RouterResult};
use crate::site_index::{Site, monitored_sites};
use crate::site_routes::{PlannedCheck, SiteRoutes};
use crate::visitors::Visitors;

/// The recent waits of all routers.
#[derive(Default)]
pub(crate) struct WaitingRouters(HashMap<VisitSubject, Vec<Wait>>);

/// When the last check that waits have started ended, by hostname.
#[derive(Default)]
pub(crate) struct WaitCheckLog(HashMap<String, Instant>);

impl WaitingRouters {
    /// Has no waits if the operator has turned checks off.
    pub(crate) fn new(visitors: &Visitors, state: &ControlPlaneState, now: Instant) -> Self {
        if monitored_sites(state) == MonitoredSites::None {
            return Self::default();
        }
        Self(visitors.waits(now))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns when the first of a site's waiting requests is overdue.
    pub(crate) fn overdue_ms(&self, site: &Site) -> Option<u64> {
        if self.is_empty() {
            return None;
        }
        let waits = site.routers.iter().flat_map(|router| self.of_router(router, site));
        waits.map(|wait| wait.overdue_ms).min()
    }

    /// Keeps the results that confirm a wait, or continue a failure of the `previous` check.
    pub(crate) fn retain_confirmed(
        &self,
        results: &mut Vec<RouterResult>,
        (site, routes): (&Site, &SiteRoutes),
        previous: Option<&CheckResult>,
    ) {
        results.retain_mut(|result| {
            let planned = routes.checks.iter().find(|it| it.router.name == result.router);
            let waits = planned.map(|planned| self.tested_by(planned, site)).unwrap_or_default();
            let mut earlier = previous.iter().flat_map(|check| &check.routers);
            let earlier = earlier.find(|it| it.router == result.router);
            confirm(result, &waits, earlier)
        });
    }

    /// Returns the waits on which a request of the check is a second opinion. It is none if it
    /// asks for the very URL that visitors wait for, as on a router for a long poll.
    fn tested_by(&self, planned: &PlannedCheck, site: &Site) -> Vec<Wait> {
        let request = &planned.target.request;
        let check = VisitRequest::from_http(
            &Method::GET,
            &request.host,
            &request.path,
            &request.query,
            &Default::default(),
            request.client_ip,
        );
        let waits = self.of_router(&planned.router, site);
        waits.filter(|wait| check.is_home || wait.only_url != Some(check.url)).collect()
    }

    fn of_router(&self, router: &IndexedRouter, site: &Site) -> impl Iterator<Item = Wait> {
        let is_one_of_many = router.hostnames.len() > 1 && !site.hostname.contains('*');
        let host = is_one_of_many.then(|| hash_host(&site.hostname));
        let waits = self.0.get(&router.subject()).into_iter().flatten().copied();
        waits.filter(move |wait| host.is_none_or(|host| host == wait.host))
    }
}

impl WaitCheckLog {
    pub(crate) fn record(&mut self, hostname: &str, finished_at: Instant) {
        self.0.insert(hostname.to_owned(), finished_at);
    }

    /// Returns `true` if waits have started this check of a site.
    pub(crate) fn has_started(&self, hostname: &str, check: &CheckResult) -> bool {
        self.0.get(hostname) == Some(&check.finished_at)
    }

    /// Returns when a site with an overdue request gets a check: no more often than a monitored one.
    pub(crate) fn next_check(
        &self,
        hostname: &str,
        overdue_at: Instant,
        interval: Duration,
    ) -> Instant {
        self.0.get(hostname).map_or(overdue_at, |last| overdue_at.max(*last + interval))
    }

    pub(crate) fn retain_hostnames(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|hostname, _| exists(hostname));
    }
}

/// Returns `true` if a router's check has timed out, or if a server at which visitors have waited
/// has failed it while a sibling passed. Drops the other servers from the result.
fn confirm(result: &mut RouterResult, waits: &[Wait], earlier: Option<&RouterResult>) -> bool {
    let history = &mut result.history;
    if history.failure_count > 0 {
        // Any response would be better. Otherwise the rule would take timeouts for the usual result.
        history.best = history.best.max(CheckGrade::Unsupported);
        let was_failing = earlier.is_some_and(has_failed);
        return history.has_timed_out && (was_failing || !waits.is_empty());
    }
    result.failed_servers.retain(|server| {
        let mut failed_earlier = earlier.iter().flat_map(|it| &it.failed_servers);
        waits.iter().any(|wait| wait.server == Some(server.id))
            || failed_earlier.any(|it| it.id == server.id)
    });
    !result.failed_servers.is_empty()
}

fn has_failed(result: &RouterResult) -> bool {
    result.history.failure_count > 0 || !result.failed_servers.is_empty()
}
