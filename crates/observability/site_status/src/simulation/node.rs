//! The tasks of `monitor.rs` on a simulated clock: a round every two seconds, checks when they are
//! due, and a poll for alerts every five seconds.

use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use alerting::{AlertTimeline, Condition, LocalReport};
use availability::SampledRequest;
use fastrand::Rng;
use futures_util::FutureExt;
use routing::site_check::{SiteCheckReport, SiteCheckRunner};
use routing::{Outcome, RequestTrend};
use telemetry::traffic::TrafficStats;

use super::container::Container;
use super::deployment::Deployment;
use super::model::Site;
use super::network::Network;
use crate::health_step::{Evidence, HealthTracker};
use crate::lock;
use crate::moment::Moment;
use crate::monitor::schedule;
use crate::probes::StatusProbes;
use crate::site_check::CheckTrigger;
use crate::site_health::SiteHealth;

pub(super) struct Node<'a> {
    site: &'a Site,
    container: Container,
    deployment: Deployment,
    network: Network<'a>,
    probes: StatusProbes,
    /// Stays empty. It can only verify a site that has no other evidence.
    traffic: &'a TrafficStats,
    tracker: HealthTracker,
    has_state_changed: bool,
    next_check: Option<u64>,
    /// The start and the end of the check in flight.
    running_check: Option<(u64, u64)>,
    /// What that check gets.
    report: Arc<Mutex<Option<SiteCheckReport>>>,
    /// Later polls are skipped, because they would change nothing.
    poll_until: u64,
    timeline: AlertTimeline,
    /// Their times. Alerts and recoveries alternate.
    pub(super) messages: Vec<u64>,
    /// The same for the messages about servers.
    pub(super) warnings: Vec<u64>,
}

impl<'a> Node<'a> {
    pub(super) fn new(site: &'a Site, traffic: &'a TrafficStats) -> Self {
        let probes = StatusProbes::default();
        let start = Moment { instant: probes.visitors.to_instant(0), wall: SystemTime::UNIX_EPOCH };
        let report = Arc::new(Mutex::new(None::<SiteCheckReport>));
        let prepared = Arc::clone(&report);
        let runner: SiteCheckRunner =
            Arc::new(move |_| Box::pin(std::future::ready(lock(&prepared).take())));
        assert!(probes.runner.set(runner).is_ok());
        let mut node = Self {
            site,
            container: Container::new(start.instant),
            deployment: Deployment::new(site),
            network: Network::new(site, start, probes.visit_feed()),
            probes,
            traffic,
            tracker: HealthTracker::default(),
            has_state_changed: false,
            next_check: None,
            running_check: None,
            report,
            poll_until: 0,
            timeline: AlertTimeline::new(start.instant),
            messages: Vec::new(),
            warnings: Vec::new(),
        };
        node.reload(start);
        node
    }

    pub(super) fn receive(&mut self, request: &SampledRequest, random: &mut Rng) {
        self.network.forward(request, &self.deployment.servers, random);
    }

    pub(super) fn advance(&mut self, time: u64, random: &mut Rng) {
        let now = self.network.at(time * 1000);
        let fault = self.site.fault(time).map(|(fault, _)| fault);
        if self.container.advance(time, now.instant, fault, random) {
            self.reload(now);
        }
        self.network.finish_visits(time * 1000);
        self.run_check(time, now);
        if time.is_multiple_of(2) {
            self.run_round(time, now);
            if self.probes.visitors.began_waiting.notified().now_or_never().is_some() {
                self.plan_check(now);
            }
        }
        if time.is_multiple_of(5) && time < self.poll_until {
            self.poll(time, now);
        }
    }

    fn reload(&mut self, now: Moment) {
        self.deployment.deliver(&self.container, now.wall);
        self.probes.log_changes(&self.deployment.state);
        self.has_state_changed = true;
        self.plan_check(now);
    }

    fn plan_check(&mut self, now: Moment) {
        let start = self.network.at(0).instant;
        let (_, due) = schedule(&self.probes, &self.deployment.state, start, now);
        self.next_check = due.first().map(|(time, _)| (*time - start).as_secs());
    }

    fn run_check(&mut self, time: u64, now: Moment) {
        if self.running_check.is_none() && self.next_check.is_some_and(|due| due <= time) {
            let (end, report) = self.network.check(time, &self.deployment.servers);
            *lock(&self.report) = Some(report);
            self.running_check = Some((time, end));
        }
        let Some((start, _)) = self.running_check.take_if(|(_, end)| *end <= time) else { return };
        let state = &self.deployment.state;
        let index = self.probes.site_index_at(state, now);
        if let Some(site) = index.sites.first() {
            // The first reading is the start of the check.
            let first = Mutex::new(Some(self.network.at(start * 1000)));
            let clock = || lock(&first).take().unwrap_or(now);
            let check = self.probes.run_check(state, &index, site, CheckTrigger::Schedule, &clock);
            check.now_or_never().expect("a check that waits for nothing");
        }
        self.plan_check(now);
    }

    fn run_round(&mut self, time: u64, now: Moment) {
        let Deployment { state, servers, .. } = &self.deployment;
        let has_changed = std::mem::take(&mut self.has_state_changed);
        if !self.tracker.is_due(&self.probes, state, has_changed, now) {
            return;
        }
        let endpoints = servers.iter().map(|server| &server.endpoint);
        let accepting = Vec::from_iter(endpoints.filter(|_| !self.network.refuses(time)));
        let is_rechecked = !self.tracker.subjects_to_recheck(&self.probes).is_empty();
        if is_rechecked {
            self.tracker.connectable.extend(accepting.iter().map(|endpoint| endpoint.id));
        }
        let evidence = Evidence { state, orders: &[], probes: &self.probes, traffic: self.traffic };
        let all = self.tracker.step(&evidence, now);
        let is_down = all.values().any(SiteHealth::is_down);
        // The effect of `ConnectProbe::recheck`, which runs every three seconds during an outage.
        if is_rechecked || is_down && time.is_multiple_of(4) {
            let unreachable =
                accepting.iter().filter(|it| it.results.trend() == RequestTrend::Unreachable);
            unreachable.for_each(|endpoint| endpoint.results.record_probe(Outcome::Cleared));
        }
        self.tracker.publish(&self.probes, all);
        if is_down || !self.probes.open_alerts().is_empty() {
            self.poll_until = time + 120;
        }
    }

    fn poll(&mut self, time: u64, now: Moment) {
        let health = self.probes.health.borrow().clone().unwrap_or_default();
        let open = self.timeline.open_alerts();
        self.probes.watch_for_recovery(open.iter().cloned().collect());
        let conditions = open
            .iter()
            .map(|key| health.get(key).map_or(Condition::Unknown, |it| it.condition(true)));
        let problems =
            health.iter().filter_map(|(key, it)| Some((key.clone(), it.problem(now.instant)?)));
        let report = LocalReport { conditions: conditions.collect(), problems: problems.collect() };
        for text in self.timeline.poll(time * 1000, report) {
            if std::env::var_os("SIMULATION_TRACE").is_some() {
                eprintln!("{time}: {text}");
            }
            let times =
                if text.starts_with("Server") { &mut self.warnings } else { &mut self.messages };
            times.push(time);
        }
    }
}
