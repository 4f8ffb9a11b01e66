//! Checks one site: sends a request for each of its routers, and follows their redirects.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use availability::{CheckGrade, CheckHistory};
use config::dynamic::SiteCheckMode;
use control::{ConnectProbe, ControlPlaneState};
use futures_util::future::join_all;
use routing::RouteTarget;
use routing::site_check::{CheckHandler, SiteCheck, SiteCheckReport, SiteCheckRunner};
use routing::{Outcome, RequestTrend};
use tokio::sync::OnceCell;
use util::url::{UrlParts, split_host_port};

use crate::access::SiteAccess;
use crate::check_verdict::{
    failed_servers, grade, is_challenge, is_unreachable, judge, judge_outcome,
};
use crate::code::Code;
use crate::moment::Clock;
use crate::redirect_destination::Destination;
use crate::site_routes::{CheckTarget, Expectation, PlannedCheck, SiteRoutes, entry_point_port};
use crate::upstream::connect_probes;
use crate::verdict::{State, Verdict};

/// The last check of a site.
pub(crate) struct CheckResult {
    pub(crate) routers: Vec<RouterResult>,
    pub(crate) finished_at: Instant,
    pub(crate) started: SystemTime,
}

pub(crate) struct RouterResult {
    pub(crate) router: String,
    pub(crate) verdict: Arc<Verdict>,
    pub(crate) history: CheckHistory,
    /// Unset if a policy has decided the response.
    pub(crate) is_graded: bool,
    pub(crate) failed_servers: Vec<ServerResult>,
    identity: u64,
    route: u64,
}

/// A server that has failed the check while a sibling passed it.
pub(crate) struct ServerResult {
    pub(crate) id: u64,
    pub(crate) verdict: Verdict,
    pub(crate) history: CheckHistory,
}

impl CheckResult {
    /// Returns the time until it repeats, if it has failed.
    pub(crate) fn retry_delay(&self) -> Option<Duration> {
        let servers = self.routers.iter().flat_map(|result| &result.failed_servers);
        let histories =
            self.routers.iter().map(|it| it.history).chain(servers.map(|it| it.history));
        histories.filter_map(|history| history.retry_delay()).min()
    }

    /// Returns `true` if the configuration that was checked is still active.
    pub(crate) fn is_current(&self, routes: &SiteRoutes) -> bool {
        self.routers.len() == routes.checks.len()
            && self
                .routers
                .iter()
                .zip(&routes.checks)
                .all(|(result, planned)| result.is_for(planned))
    }
}

impl RouterResult {
    pub(crate) fn is_for(&self, planned: &PlannedCheck) -> bool {
        self.route == planned.route && self.identity == planned.identity()
    }
}

/// Who wants a check.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckTrigger {
    Operator,
    Schedule,
}

/// One check in progress.
pub(crate) struct SiteChecker<'a> {
    runner: &'a SiteCheckRunner,
    state: &'a Arc<ControlPlaneState>,
    routes: &'a SiteRoutes,
    trigger: CheckTrigger,
    clock: Clock<'a>,
    /// Routers often redirect to each other. Each request is sent once.
    reports: Mutex<HashMap<CheckTarget, Arc<SharedReport>>>,
}

type SharedReport = OnceCell<Option<Arc<SiteCheckReport>>>;

impl<'a> SiteChecker<'a> {
    pub(crate) fn new(
        runner: &'a SiteCheckRunner,
        state: &'a Arc<ControlPlaneState>,
        routes: &'a SiteRoutes,
        trigger: CheckTrigger,
        clock: Clock<'a>,
    ) -> Self {
        Self { runner, state, routes, trigger, clock, reports: Mutex::default() }
    }

    /// Returns `None` while the process starts or stops.
    pub(crate) async fn run(
        &self,
        previous: Option<&CheckResult>,
        now_ms: u64,
    ) -> Option<Vec<RouterResult>> {
        let checks = Vec::from_iter(
            self.routes.checks.iter().map(|planned| self.check_router(planned, previous, now_ms)),
        );
        let probes =
            Vec::from_iter(self.routes.unvisited.iter().flat_map(|router| connect_probes(router)));
        let (results, _) =
            tokio::join!(join_all(checks), join_all(probes.into_iter().map(ConnectProbe::check)));
        results.into_iter().collect()
    }

    async fn check_router(
        &self,
        planned: &PlannedCheck,
        previous: Option<&CheckResult>,
        now_ms: u64,
    ) -> Option<RouterResult> {
        let mut report = Arc::default();
        let mut verdict = self.follow(planned, &mut report).await?;
        let identity = planned.identity();
        let previous = previous
            .and_then(|check| check.routers.iter().find(|result| result.identity == identity));
        let mut history = previous.map(|result| result.history).unwrap_or_default();
        if planned.target.expectation != Expectation::Learned {
            history.best = CheckGrade::Success;
        }
        let grade = grade(&planned.target, &report, &verdict);
        if grade == Some(CheckGrade::ClientError) && is_challenge(&report) {
            history.best = CheckGrade::ClientError;
        }
        match grade {
            Some(grade) => history.record(grade, now_ms),
            None => history.failure_count = 0,
        }
        if self.trigger == CheckTrigger::Operator {
            history.confirm();
        }
        if history.failure_count > 0 && verdict.state != State::Error {
            let cause = format!("{} It used to succeed.", verdict.cause);
            verdict = Verdict::new(State::Error, Code::UpstreamFailing, cause).with_fix("Check the application. If this is intended, set the status that the site's check expects.");
        }
        if verdict.code == Code::RequestsDenied {
            join_all(connect_probes(&planned.router).into_iter().map(ConnectProbe::check)).await;
        }
        if verdict.state == State::Ok && self.routes.access.has_login() {
            verdict.cause = format!("{} The check bypasses the login.", verdict.cause).into();
        }
        verdict = verdict.with_time((self.clock)().wall);
        let server_result = |(id, verdict)| {
            let earlier =
                previous.and_then(|result| result.failed_servers.iter().find(|it| it.id == id));
            let mut history = earlier.map(|server| server.history).unwrap_or_default();
            history.record(CheckGrade::Broken, now_ms);
            ServerResult { id, verdict, history }
        };
        let failed_servers = failed_servers(self.state, &planned.target, &report)
            .into_iter()
            .map(server_result)
            .collect();
        let (router, route) = (planned.router.name.clone(), planned.route);
        Some(RouterResult {
            router,
            verdict: Arc::new(verdict),
            history,
            is_graded: grade.is_some(),
            failed_servers,
            identity,
            route,
        })
    }

    async fn follow(
        &self,
        planned: &PlannedCheck,
        report: &mut Arc<SiteCheckReport>,
    ) -> Option<Verdict> {
        let (mut target, mut seen) = (planned.target.clone(), Vec::new());
        if !self.may_send(planned, &target) {
            let cause = "The request might reach another router with access control.";
            return Some(Verdict::new(State::Unchecked, Code::RouteShadowed, cause));
        }
        loop {
            *report = self.send(&target).await?;
            let verdict = judge(self.state, &target, report);
            let Some(outcome) = report.outcomes.first().filter(|_| verdict.state == State::Ok)
            else {
                return Some(verdict);
            };
            let is_upstream = matches!(outcome.handler, CheckHandler::Server { .. });
            let location = outcome.result.as_ref().ok().and_then(|it| it.location.as_deref());
            let is_expected = is_upstream && matches!(target.expectation, Expectation::Status(_));
            let location = location.filter(|_| !is_expected);
            // Behind a login, the application may only miss the identity that a visitor has.
            let location = location.filter(|_| !(is_upstream && self.routes.access.has_login()));
            let Some(url) = location.and_then(|it| same_site_url(it, &target.request.host)) else {
                return match location.filter(|_| !is_upstream) {
                    Some(location) => {
                        self.follow_to_other_sites(planned, target, location.to_owned(), verdict)
                            .await
                    }
                    None => Some(verdict),
                };
            };
            let Some(next) = self.redirect_target(&target, &url) else {
                let cause = format!(
                    "`{}` redirects to a scheme or port on which Ferrovia does not serve it.",
                    target.url()
                );
                let verdict = Verdict::new(State::Unchecked, Code::RouteExternal, cause);
                return Some(
                    verdict.with_fix(
                        "Turn on HTTPS for the site, unless a proxy in front provides it.",
                    ),
                );
            };
            seen.push(target);
            // The check's `Host` has no port, which the application may only want to add.
            let adds_port = is_upstream && split_host_port(url.host_port()).1.is_some();
            if seen.contains(&next) && !adds_port {
                return Some(loop_verdict(&next));
            }
            if seen.contains(&next) || !self.may_send(planned, &next) {
                return Some(verdict);
            }
            if seen.len() > REDIRECTS_MAX {
                let cause = format!(
                    "`{}` redirects more than {REDIRECTS_MAX} times.",
                    planned.target.url()
                );
                return Some(Verdict::new(State::Warning, Code::RouteLoop, cause));
            }
            target = next;
        }
    }

    /// Returns `passed` unless the redirects loop or lead nowhere. How the last site responds is a
    /// matter for its own check.
    async fn follow_to_other_sites(
        &self,
        planned: &PlannedCheck,
        mut target: CheckTarget,
        mut location: String,
        passed: Verdict,
    ) -> Option<Verdict> {
        let mut seen = Vec::new();
        while seen.len() <= 2 * REDIRECTS_MAX && location.len() <= LOCATION_BYTES_MAX {
            seen.push(target.url());
            target = match Destination::find(self.state, &target, &location) {
                Destination::Missing(verdict) => return Some(verdict),
                Destination::Redirect(next) if seen.contains(&next.url()) => {
                    return Some(loop_verdict(&next));
                }
                Destination::Redirect(next) if self.may_send(planned, &next) => next,
                Destination::Redirect(_) | Destination::Elsewhere => break,
            };
            let report = self.send(&target).await?;
            let outcome = report.outcomes.first();
            let outcome = outcome.filter(|it| matches!(it.handler, CheckHandler::Middleware(_)));
            let Some(next) = outcome.and_then(|it| it.result.as_ref().ok()?.location.clone())
            else {
                break;
            };
            location = next;
        }
        Some(passed)
    }

    /// A check bypasses access control, so neither a redirect nor another router's rule may choose
    /// the request that a protected router gets.
    fn may_send(&self, planned: &PlannedCheck, target: &CheckTarget) -> bool {
        let CheckTarget { entry_point, is_tls, request: example, .. } = target;
        let routes = self.state.snapshot().and_then(|it| it.entry_points.get(entry_point));
        let Some((routes, request)) = routes.zip(example.to_request()) else { return false };
        // Admission would normalize such a path, and another router might then win.
        let is_ambiguous = ["%", "//", "\\"].iter().any(|it| example.path.contains(it))
            || example.path.split('/').any(|it| matches!(it, "." | ".."));
        let index = if *is_tls { &routes.https } else { &routes.http };
        let connection = example.build_connection_info(entry_point);
        let Some(winner) = index.find_for_example(&request, &connection).map(|entry| &entry.route)
        else {
            return !is_ambiguous;
        };
        let mut owners =
            self.routes.checks.iter().filter(|owner| {
                owner.target == *target && target.expectation == Expectation::Learned
            });
        let mut lineage = std::iter::successors(Some(winner), |&route| match &route.target {
            RouteTarget::Children(index) => index.find(&request, &connection),
            RouteTarget::Service(_) | RouteTarget::Closed { .. } => None,
        });
        let is_mutual = *is_tls && routes.tls.mutual_tls_options(&example.host).is_some();
        !is_ambiguous
            && (owners.any(|it| *it.router.root_router == *winner.name)
                || lineage.any(|it| *it.name == *planned.router.name)
                || !is_mutual && SiteAccess::is_unrestricted(self.state, winner))
    }

    fn redirect_target(&self, from: &CheckTarget, url: &UrlParts<'_>) -> Option<CheckTarget> {
        let mut next = from.clone();
        let (path, query) = url.path_and_query().split_once('?').unwrap_or((url.path(), ""));
        next.request.path = if path.is_empty() { "/" } else { path }.to_owned();
        next.request.query = query.to_owned();
        let Some(scheme) = url.scheme else { return Some(next) };
        next.is_tls = scheme == "https";
        let port = split_host_port(url.host_port()).1.and_then(|it| it.parse().ok());
        let has_port = |port: u16| {
            let mut names = self.state.snapshot()?.entry_points.keys();
            names.find(|name| entry_point_port(self.state, name) == Some(port))
        };
        // A container or NAT may publish an entry point on another port.
        let mut own = self.routes.checks.iter().map(|it| &it.target);
        let own = own.find(|it| it.is_tls == next.is_tls).map(|it| &it.entry_point);
        next.entry_point = Arc::clone(
            own.or_else(|| has_port(port.unwrap_or(if next.is_tls { 443 } else { 80 })))?,
        );
        Some(next)
    }

    async fn send(&self, target: &CheckTarget) -> Option<Arc<SiteCheckReport>> {
        let shared = {
            let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(reports.entry(target.clone()).or_default())
        };
        shared.get_or_init(|| self.send_uncached(target)).await.clone()
    }

    async fn send_uncached(&self, target: &CheckTarget) -> Option<Arc<SiteCheckReport>> {
        let (state, CheckTarget { entry_point, is_tls, request, .. }) =
            (Arc::clone(self.state), target.clone());
        let check = SiteCheck {
            snapshot: Arc::clone(state.snapshot()?),
            entry_point,
            is_tls,
            request,
            timeout: bounded(state.static_configuration.site_checks.timeout),
            // The others are a service's own stages, such as FastCGI's.
            mode_of: Box::new(move |name| {
                state.active_middleware(name).map_or(SiteCheckMode::Run, |it| it.site_check_mode())
            }),
        };
        let report = (self.runner)(check).await?;
        self.update_servers(target, &report);
        Some(Arc::new(report))
    }

    /// Updates the displayed status of servers. A bad response may concern only this site.
    fn update_servers(&self, target: &CheckTarget, report: &SiteCheckReport) {
        for outcome in &report.outcomes {
            let CheckHandler::Server { server, has_health_check, .. } = &outcome.handler else {
                continue;
            };
            let results = &server.endpoint.results;
            let has_passed = judge_outcome(self.state, target, outcome).state != State::Error;
            if !has_health_check {
                server
                    .endpoint
                    .last_probe
                    .set_passed_at(has_passed.then(|| (self.clock)().instant));
            }
            match &outcome.result {
                Err(error) if is_unreachable(error) => {
                    server.endpoint.record_unreachable((self.clock)().wall, || error.message());
                }
                Ok(_) if results.trend() == RequestTrend::Unreachable => {
                    results.record_probe(Outcome::Cleared)
                }
                _ if has_passed && self.trigger == CheckTrigger::Operator => {
                    results.record_probe(Outcome::Cleared)
                }
                _ if has_passed => results.record_probe(Outcome::Passed),
                _ => {}
            }
        }
    }
}

fn loop_verdict(target: &CheckTarget) -> Verdict {
    let cause = format!("`{}` redirects in a loop.", target.url());
    let fix = "Check the site's redirects, and that the application honors `X-Forwarded-Proto`.";
    Verdict::new(State::Error, Code::RouteLoop, cause).with_fix(fix)
}

/// Parses a `Location` that is an absolute path, or a URL with this host.
fn same_site_url<'a>(location: &'a str, host: &str) -> Option<UrlParts<'a>> {
    let url = UrlParts::split(location);
    let is_same_site = match url.scheme {
        Some("http" | "https") => split_host_port(url.host_port()).0.eq_ignore_ascii_case(host),
        Some(_) => false,
        None => location.starts_with('/') && !location.starts_with("//"),
    };
    let is_plain =
        location.len() <= LOCATION_BYTES_MAX && location.bytes().all(|it| it.is_ascii_graphic());
    (is_same_site && is_plain).then_some(url)
}

/// Limits an interval or timeout to between a second and a day.
pub(crate) fn bounded(duration: config::Duration) -> Duration {
    duration.as_std().clamp(Duration::from_secs(1), Duration::from_secs(86_400))
}

const REDIRECTS_MAX: usize = 4;
const LOCATION_BYTES_MAX: usize = 512;
