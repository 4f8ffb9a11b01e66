//! One round of the evaluation behind alerts. It reads no clock and opens no connection, so
//! `monitor.rs` and the simulation run the same code.

use std::collections::HashSet;
use std::sync::Arc;

use alerting::AlertKey;
use control::{ControlPlaneState, ManagedCertificateStatus};
use routing::RequestTrend;
use telemetry::traffic::TrafficStats;

use crate::evaluator::StatusEvaluator;
use crate::failed_instances::is_confirmed;
use crate::health_evaluation::{HealthEvaluation, HealthMemory};
use crate::lock;
use crate::moment::Moment;
use crate::probes::StatusProbes;
use crate::site_health::{SiteHealth, SiteHealthMap};
use crate::site_index::has_monitored_site;

/// All that a step reads.
pub(crate) struct Evidence<'a> {
    pub(crate) state: &'a Arc<ControlPlaneState>,
    pub(crate) orders: &'a [ManagedCertificateStatus],
    pub(crate) probes: &'a StatusProbes,
    pub(crate) traffic: &'a TrafficStats,
}

/// What one round passes to the next.
#[derive(Default)]
pub(crate) struct HealthTracker {
    memory: HealthMemory,
    /// Rounds in a row without news.
    quiet_rounds: u64,
    /// The IDs of the servers that have accepted a connection since their alert was raised.
    pub(crate) connectable: HashSet<u64>,
}

impl HealthTracker {
    /// Counts a round, and returns `true` if it needs a step. Much cheaper than one.
    pub(crate) fn is_due(
        &mut self,
        probes: &StatusProbes,
        state: &ControlPlaneState,
        has_state_changed: bool,
        now: Moment,
    ) -> bool {
        probes.visitors.collect(state, now.instant);
        let has_failed_visitor = probes.visitors.take_news();
        // Without checks, only a step would index each change. That can wait for a quiet round.
        let has_news = has_failed_visitor
            || has_state_changed && has_monitored_site(state)
            || has_unsettled_site(probes, state)
            || has_failing_server(state, now);
        self.quiet_rounds = if has_news { 0 } else { self.quiet_rounds + 1 };
        self.quiet_rounds <= SETTLING_ROUNDS || self.quiet_rounds.is_multiple_of(QUIET_ROUNDS_MAX)
    }

    /// Returns the subjects of the open alerts that only a connection can end. Their order is
    /// random, so that every subject gets its turn.
    pub(crate) fn subjects_to_recheck(&mut self, probes: &StatusProbes) -> HashSet<String> {
        let Some(health) = probes.health.borrow().clone() else { return HashSet::new() };
        let open = probes.open_alerts();
        let has = |key: &AlertKey, wanted| health.get(key) == Some(&wanted);
        if !open.iter().any(|key| has(key, SiteHealth::Up)) {
            self.connectable.clear();
        }
        let unknown = open.iter().filter(|key| {
            has(key, SiteHealth::Unknown)
                && !health.get(&key.whole()).is_some_and(SiteHealth::is_down)
        });
        unknown.map(|key| key.subject.clone()).collect()
    }

    /// Returns the health of all sites. Nothing else advances the decisions of the rule.
    pub(crate) fn step(&mut self, evidence: &Evidence<'_>, now: Moment) -> SiteHealthMap {
        let Evidence { state, orders, probes, traffic } = *evidence;
        let index = probes.site_index_at(state, now);
        let mut status =
            StatusEvaluator::at(now, state, &index, orders, probes, traffic).for_report();
        status.routes_all_sites = index.sites.len() <= ROUTED_SITES_MAX;
        let previous = std::mem::take(&mut self.memory);
        let (all, memory) = HealthEvaluation::run(&status, &self.connectable, previous);
        self.memory = memory;
        probes.visitors.store(status.decisions.take());
        all
    }

    /// Passes the result of the last step to alerts and drains.
    pub(crate) fn publish(&self, probes: &StatusProbes, all: SiteHealthMap) {
        lock(&probes.failing_servers).clone_from(&self.memory.failing_servers);
        if probes.health.borrow().as_deref() != Some(&all) {
            probes.health.send_replace(Some(Arc::new(all)));
        }
    }
}

/// Returns `true` while a site is down, may be down, or has not been evaluated.
fn has_unsettled_site(probes: &StatusProbes, state: &ControlPlaneState) -> bool {
    let health = probes.health.borrow().clone();
    let mut instances = state.updates.iter().flat_map(|it| it.failed_instances.iter().flatten());
    probes.has_failed_check()
        || !probes.open_alerts().is_empty()
        || instances.any(is_confirmed)
        || health.is_none_or(|all| all.values().any(SiteHealth::is_down))
}

fn has_failing_server(state: &ControlPlaneState, now: Moment) -> bool {
    let (runtime, now) = (&state.runtime, now.coarse());
    let balancers =
        runtime.services.values().filter_map(|it| it.compiled.as_ref()?.0.load_balancer());
    let http = balancers.flat_map(|balancer| &balancer.servers).map(|server| &server.endpoint);
    let tcp = runtime.tcp_services.values().flat_map(|info| info.servers());
    let mut endpoints = http.chain(tcp.map(|server| &server.endpoint));
    endpoints.any(|it| !it.is_available(now) || it.results.trend() != RequestTrend::NotFailing)
}

/// The steps that follow the last news, so that its end is seen.
const SETTLING_ROUNDS: u64 = 2;
/// While there is no news, only one in this many rounds takes a step. Some must, because certificates
/// expire and files vanish without any news.
const QUIET_ROUNDS_MAX: u64 = 10;
/// With more sites, routing all of them after each change would cost too much.
const ROUTED_SITES_MAX: usize = 1000;
