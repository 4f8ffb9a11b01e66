//! Stands in for the data plane: what requests, checks and connections get from the servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use availability::{CheckGrade, Outcome, SampledRequest};
use balance::ResponseClass;
use balance::results::{self, ClientId, Page, RequestEvent, RequestResult, ServerResults};
use exchange::ProxyError;
use fastrand::Rng;
use http::StatusCode;
use routing::site_check::{CheckHandler, CheckOutcome, CheckResponse, SiteCheckReport};
use routing::{Endpoint, Server};
use telemetry::ReasonCode;
use telemetry::visits::{
    ActiveVisit, SampleKind, VisitFeed, VisitResult, VisitSampler, VisitSubject,
};

use super::deployment::{ROUTER, SERVICE};
use super::model::{Fault, Site};
use crate::moment::Moment;

pub(super) struct Network<'a> {
    site: &'a Site,
    start: Moment,
    feed: Arc<VisitFeed>,
    sampler: Arc<VisitSampler>,
    /// With the times of their responses, in milliseconds.
    in_flight: Vec<(u64, ActiveVisit)>,
    /// What the servers' results have yet to learn, by its time.
    events: BTreeMap<u64, Vec<(Arc<Endpoint>, RequestEvent, ClientId)>>,
}

impl<'a> Network<'a> {
    pub(super) fn new(site: &'a Site, start: Moment, feed: Arc<VisitFeed>) -> Self {
        Self {
            site,
            start,
            feed,
            sampler: Arc::default(),
            in_flight: Vec::new(),
            events: BTreeMap::new(),
        }
    }

    pub(super) fn at(&self, time_ms: u64) -> Moment {
        let elapsed = Duration::from_millis(time_ms);
        Moment { instant: self.start.instant + elapsed, wall: self.start.wall + elapsed }
    }

    pub(super) fn refuses(&self, time: u64) -> bool {
        matches!(self.site.fault(time), Some((Fault::Refused, _)))
    }

    pub(super) fn forward(
        &mut self,
        request: &SampledRequest,
        servers: &[Arc<Server>],
        random: &mut Rng,
    ) {
        let Some(server) = servers.get(usize::from(request.server == Some(1))) else { return };
        let (endpoint, now) = (&server.endpoint, self.at(request.started_ms));
        self.schedule_results(request, endpoint);
        let result = match request.outcome {
            Outcome::Status(status) => VisitResult::Upstream(status),
            // A refused request is tried on each server.
            Outcome::Undelivered if self.refuses(request.started_ms / 1000) => {
                for server in servers {
                    server.endpoint.record_unreachable(now.wall, || "refused".into());
                }
                VisitResult::ProxyError(ReasonCode::ConnectRefused)
            }
            Outcome::Undelivered => VisitResult::DependencyFailed(LOGIN.into()),
            _ => VisitResult::Abandoned,
        };
        let Some(kind) = self.sampler.select(request.started_ms, random.u64(..)) else { return };
        if kind == SampleKind::Random {
            self.sampler.charge(request.started_ms);
        }
        let subject = VisitSubject::Router(ROUTER.into());
        let mut visit = ActiveVisit::begin(
            &self.feed,
            &self.sampler,
            kind,
            subject,
            request.request,
            now.instant,
        );
        if !matches!(result, VisitResult::DependencyFailed(_)) {
            visit.publish_server(endpoint.id);
        }
        visit.result = result;
        // A short wait ends before the next request begins, as on a real router.
        if request.ended_ms < request.started_ms + 100 {
            visit.publish_head(self.at(request.ended_ms).instant);
        }
        self.in_flight.push((request.ended_ms, visit));
    }

    /// The model has picked the server, so no pool avoids it.
    fn schedule_results(&mut self, request: &SampledRequest, endpoint: &Arc<Endpoint>) {
        const TIME_LIMIT_MS: u64 = 1000;
        let SampledRequest { request: visit, started_ms, ended_ms, outcome, .. } = *request;
        let page = Page { id: visit.pattern, is_auxiliary: visit.is_auxiliary };
        let waited = Duration::from_millis(ended_ms - started_ms);
        let mut schedule = |time_ms, outcome: results::Outcome, was_late| {
            let event =
                RequestEvent::Result(RequestResult { page, was_late, ..outcome.into() }, waited);
            let client = ClientId::new(&visit.client.to_le_bytes());
            self.events.entry(time_ms).or_default().push((Arc::clone(endpoint), event, client));
        };
        let is_late = ended_ms > started_ms + TIME_LIMIT_MS;
        if is_late {
            schedule(started_ms + TIME_LIMIT_MS, results::Outcome::Late, false);
        }
        if let Outcome::Status(status) = outcome {
            let has_worked = || endpoint.results.has_page_worked(page.id, std::iter::empty());
            schedule(ended_ms, ResponseClass::new(status, has_worked).into(), is_late);
        }
    }

    fn record_results(&mut self, now_ms: u64) {
        while let Some(due) = self.events.first_entry().filter(|it| *it.key() <= now_ms) {
            let (time_ms, events) = due.remove_entry();
            let now = self.at(time_ms);
            for (endpoint, event, client) in events {
                if event.result().is_some_and(|it| it.outcome == results::Outcome::Error) {
                    endpoint.describe_failure(results::Outcome::Error, now.wall, || {
                        "status 500".into()
                    });
                }
                let peers = None::<std::iter::Empty<&ServerResults>>;
                endpoint.results.record((event, client), peers, || false, now.coarse());
            }
        }
    }

    /// Ends the visits whose responses have arrived.
    pub(super) fn finish_visits(&mut self, now_ms: u64) {
        self.record_results(now_ms);
        if self.in_flight.is_empty() {
            return;
        }
        let ended = Vec::from_iter(self.in_flight.extract_if(.., |(end_ms, _)| *end_ms <= now_ms));
        for (end_ms, visit) in ended.into_iter().filter(|(_, it)| it.visit.head.get().is_none()) {
            visit.publish_head(self.at(end_ms).instant);
        }
    }

    /// Returns the end and the report of a site check that begins at this time.
    pub(super) fn check(&self, time: u64, servers: &[Arc<Server>]) -> (u64, SiteCheckReport) {
        let usual = match self.site.check {
            Some(CheckGrade::ClientError) => StatusCode::NOT_FOUND,
            Some(CheckGrade::Unsupported) => StatusCode::BAD_REQUEST,
            _ => StatusCode::OK,
        };
        let (mut end, mut report) = (time, SiteCheckReport::default());
        for (position, server) in servers.iter().enumerate() {
            let result = match self.site.fault_of_server(time, position == 1) {
                Some((Fault::Hang, until)) => {
                    end = until.min(time + CHECK_TIMEOUT);
                    if end == until { Ok(usual) } else { Err(ReasonCode::UpstreamReadTimeout) }
                }
                Some((Fault::Slowdown, _)) => {
                    let wait = self.site.slowdown(time);
                    end = time + wait.min(CHECK_TIMEOUT);
                    if wait <= CHECK_TIMEOUT {
                        Ok(usual)
                    } else {
                        Err(ReasonCode::UpstreamReadTimeout)
                    }
                }
                Some((Fault::Refused, _)) => Err(ReasonCode::ConnectRefused),
                Some((Fault::Errors | Fault::PageErrors, _)) => {
                    Ok(StatusCode::INTERNAL_SERVER_ERROR)
                }
                Some((Fault::NotFound, _)) => Ok(StatusCode::NOT_FOUND),
                Some((Fault::Dependency, _)) => {
                    report.auth_failures = vec![(LOGIN.into(), "connection refused".to_owned())];
                    Ok(usual)
                }
                _ => Ok(usual),
            };
            report.outcomes.push(CheckOutcome {
                handler: CheckHandler::Server {
                    service: SERVICE.into(),
                    server: Arc::clone(server),
                    has_health_check: false,
                },
                result: result
                    .map(|status| CheckResponse { status, location: None })
                    .map_err(ProxyError::before_sending),
                is_standby: false,
            });
        }
        (end, report)
    }
}

const LOGIN: &str = "login@file";
const CHECK_TIMEOUT: u64 = 5;
