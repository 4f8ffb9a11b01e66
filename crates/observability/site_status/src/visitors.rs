//! Collects the sampled requests, and keeps the rule's last decision for each router and hostname.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use availability::{Decision, Outcome, SampledRequest, Signals, VisitorLog, Wait, Waits};
use control::ControlPlaneState;
use telemetry::visits::{Visit, VisitFeed, VisitResult, VisitSubject};
use tokio::sync::Notify;

use crate::lock;
use crate::missed_routers::{Demands, MissedRouters};
use crate::moment::Moment;
use crate::site_check::bounded;
use crate::visit_outcome::{is_maintenance_page, to_outcome};

/// By subject and hostname.
pub(crate) type Decisions = HashMap<(VisitSubject, String), Decision>;

pub(crate) struct Visitors {
    pub(crate) feed: Arc<VisitFeed>,
    pub(crate) arrived: Arc<Notify>,
    /// Wakes the scheduler of checks when visitors begin to wait.
    pub(crate) began_waiting: Notify,
    /// The origin of the rule's times.
    epoch: Instant,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    subjects: HashMap<VisitSubject, SubjectState>,
    missed: MissedRouters,
    demands: Arc<Demands>,
    generation: u64,
    has_new_failure: bool,
}

#[derive(Default)]
struct SubjectState {
    log: VisitorLog,
    in_flight: Vec<Arc<Visit>>,
    details: VisitorDetails,
    waits: Waits,
    /// By hostname, which is empty for a subject without one.
    decisions: Vec<(String, Decision)>,
}

/// What explains a decision.
#[derive(Clone, Default)]
pub(crate) struct VisitorDetails {
    /// `None` if the failing requests still wait.
    pub(crate) last_failure: Option<VisitResult>,
    /// Whether the last visitor got a maintenance page.
    pub(crate) is_in_maintenance: bool,
}

impl SubjectState {
    fn decision(&self, hostname: &str) -> Option<Decision> {
        Some(self.decisions[self.position(hostname).ok()?].1)
    }

    fn position(&self, hostname: &str) -> Result<usize, usize> {
        self.decisions.binary_search_by(|(name, _)| name.as_str().cmp(hostname))
    }
}

impl Visitors {
    pub(crate) fn new(epoch: Instant) -> Self {
        let arrived = Arc::new(Notify::new());
        let waker = Arc::clone(&arrived);
        let feed = Arc::new(VisitFeed::new(move || waker.notify_one()));
        Self { feed, arrived, began_waiting: Notify::new(), epoch, table: Mutex::default() }
    }

    pub(crate) fn to_ms(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.epoch).as_millis() as u64
    }

    pub(crate) fn to_instant(&self, time_ms: u64) -> Instant {
        self.epoch + Duration::from_millis(time_ms)
    }

    pub(crate) fn to_wall_time(&self, time_ms: u64, now: Moment) -> SystemTime {
        now.wall - now.since(self.to_instant(time_ms))
    }

    /// Takes in new visits, and logs those that have ended.
    pub(crate) fn collect(&self, state: &ControlPlaneState, now: Instant) {
        let mut table = lock(&self.table);
        let Table { subjects, missed, demands, generation, has_new_failure } = &mut *table;
        if state.generation > *generation {
            *generation = state.generation;
            subjects.retain(|subject, _| match subject {
                VisitSubject::Router(name) => state.runtime.routers.contains_key(name),
                VisitSubject::TcpService(name) => state.runtime.tcp_services.contains_key(name),
                VisitSubject::Unrouted => true,
            });
            missed.update_routers(state);
        }
        for visit in self.feed.take_all() {
            subjects.entry(visit.subject.clone()).or_default().in_flight.push(visit);
        }
        for subject in subjects.values_mut() {
            self.record_waits(subject, state, now);
            *has_new_failure |= self.advance(subject, missed, state, now);
        }
        let delay_ms = state.static_configuration.alerts.delay.as_std().as_millis() as u64;
        let current = missed.demands(self.to_ms(now), delay_ms);
        if current != **demands {
            (*demands, *has_new_failure) = (Arc::new(current), true);
        }
    }

    pub(crate) fn demands(&self) -> Arc<Demands> {
        Arc::clone(&lock(&self.table).demands)
    }

    /// Returns `true` if a request has failed or hung since the last call.
    pub(crate) fn take_news(&self) -> bool {
        std::mem::take(&mut lock(&self.table).has_new_failure)
    }

    pub(crate) fn retain_hostnames(&self, exists: impl Fn(&str) -> bool) {
        for subject in lock(&self.table).subjects.values_mut() {
            subject.decisions.retain(|(hostname, _)| hostname.is_empty() || exists(hostname));
        }
    }

    pub(crate) fn has_served(&self, subject: &VisitSubject) -> bool {
        lock(&self.table).subjects.get(subject).is_some_and(|state| state.log.shows_content())
    }

    /// Applies the rule to these signals, the visitors and the stored decision. `host` selects the
    /// visitors of one hostname. Returns `None` if nothing is known.
    pub(crate) fn decide(
        &self,
        subject: &VisitSubject,
        hostname: &str,
        host: Option<u32>,
        signals: Signals,
        now: Instant,
    ) -> Option<(Decision, VisitorDetails)> {
        let (table, unvisited) = (lock(&self.table), SubjectState::default());
        let has_probe_result = signals.check.is_some() || signals.is_unreachable;
        let state = table.subjects.get(subject).or(has_probe_result.then_some(&unvisited))?;
        let samples = state.log.samples(&self.waiting(&state.in_flight, now), host);
        let previous = state.decision(hostname).unwrap_or_default();
        let signals = Signals { now_ms: self.to_ms(now), samples, ..signals };
        Some((availability::decide(&previous, signals), state.details.clone()))
    }

    /// Stores decisions as the input of the next ones.
    pub(crate) fn store(&self, decisions: Decisions) {
        let subjects = &mut lock(&self.table).subjects;
        for ((subject, hostname), decision) in decisions {
            let state = subjects.entry(subject).or_default();
            match state.position(&hostname) {
                Ok(position) => state.decisions[position].1 = decision,
                Err(position) => {
                    // Most routers have one hostname.
                    if state.decisions.is_empty() {
                        state.decisions.reserve_exact(1);
                    }
                    state.decisions.insert(position, (hostname, decision));
                }
            }
        }
    }

    /// Returns the recent waits of the routers that have any.
    pub(crate) fn waits(&self, now: Instant) -> HashMap<VisitSubject, Vec<Wait>> {
        let table = lock(&self.table);
        let waiting = table.subjects.iter().filter_map(|(subject, state)| {
            let waits = Vec::from_iter(state.waits.recent(self.to_ms(now)));
            (!waits.is_empty()).then(|| (subject.clone(), waits))
        });
        waiting.collect()
    }

    pub(crate) fn stored_decision(
        &self,
        subject: &VisitSubject,
        hostname: &str,
    ) -> Option<Decision> {
        lock(&self.table).subjects.get(subject)?.decision(hostname)
    }

    fn record_waits(&self, subject: &mut SubjectState, state: &ControlPlaneState, now: Instant) {
        let limit = bounded(state.static_configuration.site_checks.timeout) * OVERDUE_TIMEOUTS;
        subject.waits.evict(self.to_ms(now));
        for visit in &subject.in_flight {
            let request = match visit.head.get() {
                None => self.to_sampled(visit, Outcome::Waiting, now),
                Some((time, result)) => {
                    let Some(outcome) = to_outcome(state, &visit.subject, result) else { continue };
                    self.to_sampled(visit, outcome, *time)
                }
            };
            if subject.waits.record(&request, limit.as_millis() as u64) {
                self.began_waiting.notify_one();
            }
        }
    }

    /// Returns `true` if a request has failed or hangs.
    fn advance(
        &self,
        subject: &mut SubjectState,
        missed: &mut MissedRouters,
        state: &ControlPlaneState,
        now: Instant,
    ) -> bool {
        let SubjectState { log, in_flight, details, .. } = subject;
        let is_over = |visit: &mut Arc<Visit>| {
            Arc::get_mut(visit).is_some()
                || visit.started_at + WAIT_MAX < now
                || visit.head.get().is_some_and(|(time, _)| *time + BODY_WAIT_MAX < now)
        };
        let mut has_failure = false;
        for visit in Vec::from_iter(in_flight.extract_if(.., is_over)) {
            let Some((time, head)) = visit.head.get() else { continue };
            let result = visit.late_failure.get().unwrap_or(head);
            missed.record(state, &visit, result, self.to_ms(*time));
            details.is_in_maintenance = is_maintenance_page(state, result);
            let outcome = match visit.late_failure.get() {
                Some(VisitResult::Abandoned) => Some(Outcome::Stalled),
                _ => to_outcome(state, &visit.subject, result),
            };
            let Some(outcome) = outcome else { continue };
            let mut sampled = self.to_sampled(&visit, outcome, *time);
            if matches!(visit.subject, VisitSubject::TcpService(_)) && outcome == Outcome::Cut {
                // Some protocols have no responses, and others ignore the data of scanners.
                if !log.has_served() {
                    continue;
                }
                sampled.request.pattern = UNKNOWN_PATTERN;
            }
            if log.record(&sampled) {
                has_failure = true;
                details.last_failure = Some(result.clone());
            }
        }
        in_flight.drain(..in_flight.len().saturating_sub(IN_FLIGHT_MAX));
        in_flight.shrink_to_fit();
        log.evict(self.to_ms(now));
        if self.waiting(in_flight, now).iter().any(|request| log.is_hanging(request)) {
            has_failure = true;
            details.last_failure = None;
        }
        has_failure
    }

    fn waiting(&self, in_flight: &[Arc<Visit>], now: Instant) -> Vec<SampledRequest> {
        let unanswered = in_flight.iter().filter(|visit| visit.head.get().is_none());
        unanswered.map(|visit| self.to_sampled(visit, Outcome::Waiting, now)).collect()
    }

    fn to_sampled(&self, visit: &Visit, outcome: Outcome, end: Instant) -> SampledRequest {
        SampledRequest {
            request: visit.request,
            server: visit.server(),
            outcome,
            started_ms: self.to_ms(visit.started_at),
            // A worker may have begun the request after the evaluation has read the clock.
            ended_ms: self.to_ms(end.max(visit.started_at)),
            is_counterexample: visit.is_counterexample,
        }
    }
}

/// A response whose body takes longer counts by its status.
const BODY_WAIT_MAX: Duration = Duration::from_secs(25);
const WAIT_MAX: Duration = Duration::from_secs(600);
const IN_FLIGHT_MAX: usize = 256;
/// A request is overdue after this multiple of `siteChecks.timeout`.
const OVERDUE_TIMEOUTS: u32 = 2;
/// Differs from that of successful TCP connections.
const UNKNOWN_PATTERN: u32 = 1;
