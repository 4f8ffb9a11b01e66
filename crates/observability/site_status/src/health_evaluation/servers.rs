//! Finds the servers and instances that keep failing while their route works.

use std::time::Duration;

use alerting::{ALL_SERVERS, AlertKey, Extent};
use availability::{CheckSignal, VisitorSignal, persistence_ms};
use balance::results::{Review, Standing};
use config::decode_dynamic::ConfigObjectKind;
use config::redacted_url;
use provider_api::InstanceFailure;
use routing::{Outcome, RequestTrend, provider_of};

use super::{HealthEvaluation, RouteEvidence, has_code, to_problem};
use crate::code::{Aspect, Code};
use crate::failed_instances::{Instances, instance_verdict, is_confirmed};
use crate::indexed_router::IndexedRouter;
use crate::lock;
use crate::site_check::ServerResult;
use crate::site_health::SiteHealth;
use crate::upstream::PoolMember;
use crate::verdict::{State, Verdict};

/// The servers behind one router of a site, or behind a TCP service.
pub(super) struct ServerGroup<'a> {
    pub(super) key: &'a AlertKey,
    pub(super) router: Option<&'a IndexedRouter>,
    pub(super) evidence: &'a RouteEvidence<'a>,
    pub(super) instances: Instances,
}

impl ServerGroup<'_> {
    /// Returns `true` if the whole route is down or in maintenance.
    fn is_hidden(&self) -> bool {
        let verdicts = &self.evidence.verdicts;
        has_code(verdicts, Code::RequestsMaintenance)
            || verdicts.iter().any(|it| it.state == State::Error)
    }
}

impl HealthEvaluation<'_> {
    pub(super) fn add_servers(&mut self, group: &ServerGroup<'_>) {
        let servers = &group.evidence.servers;
        if group.router.is_some_and(|router| router.is_https_redirect) {
            return;
        }
        let check = self.status.probes.last_check(&group.key.subject);
        let mut results = check.iter().flat_map(|check| &check.routers);
        let result = group.router.and_then(|router| results.find(|it| it.router == router.name));
        let failed_checks = result.map_or(&[][..], |result| &result.failed_servers);
        let mut found = self.judge_instances(group);
        for server in servers {
            let key = group.key.with_part(Extent::Server, &redacted_url(server.subject.name));
            let health = self.judge_server(group, server, &key, failed_checks);
            found.push((key, health));
        }
        // Beside a failing route, other routes of the same servers may work.
        if matches!(group.evidence.decision.visitors, VisitorSignal::Failing { .. }) {
            let failing = servers.iter().map(|server| server.subject.endpoint);
            let failing = failing.filter(|it| {
                matches!(
                    it.results.trend(),
                    RequestTrend::Unreachable | RequestTrend::Failing(ALL_ROUTES_FAILURES_MIN..)
                )
            });
            self.memory.failing_servers.extend(failing.map(|endpoint| endpoint.id));
        }
        for (key, health) in found {
            self.add(key, if group.is_hidden() { SiteHealth::Unknown } else { health });
        }
    }

    /// An instance that is gone from the failed ones has recovered if a server took its place.
    fn judge_instances(&mut self, group: &ServerGroup<'_>) -> Vec<(AlertKey, SiteHealth)> {
        let routed = group.instances.iter().filter(|it| it.kind == InstanceFailure::InRotation);
        let sibling_count = group.evidence.servers.len().saturating_sub(routed.count());
        let router =
            group.router.map_or("", |it| self.status.state.locator.configured_name(&it.name));
        let mut found = Vec::new();
        for key in self.open_parts(group.key) {
            if let Some((id, count)) =
                self.previous.sibling_counts.remove_entry(&(key.clone(), router.to_owned()))
            {
                self.memory.sibling_counts.insert(id, count);
                found.extend((sibling_count > count).then(|| (key.clone(), SiteHealth::Up)));
            }
        }
        for instance in &group.instances {
            let key = group.key.with_part(Extent::Server, &instance.name);
            let is_open = instance.kind == InstanceFailure::Unconfirmed
                && self.status.open_alerts.contains(&key);
            if is_confirmed(instance) || is_open {
                self.memory.sibling_counts.insert((key.clone(), router.to_owned()), sibling_count);
                found.push((key, down(&instance_verdict(State::Warning, instance))));
            }
        }
        if let Some(gone) = group
            .evidence
            .verdicts
            .iter()
            .find(|it| it.code == Code::UpstreamGone && it.is_problem())
        {
            let key = group.key.with_part(Extent::Server, ALL_SERVERS);
            self.memory.sibling_counts.insert((key.clone(), router.to_owned()), sibling_count);
            found.push((key, down(gone)));
        }
        found
    }

    fn judge_server(
        &mut self,
        group: &ServerGroup<'_>,
        server: &PoolMember<'_>,
        key: &AlertKey,
        failed_checks: &[ServerResult],
    ) -> SiteHealth {
        if !server.is_in_rotation {
            return SiteHealth::Maintenance;
        }
        let endpoint = server.subject.endpoint;
        let now = self.status.now;
        let verdict = server.subject.verdict(now.instant);
        // Without a warning, the router does not need its servers, as when Sablier has stopped them.
        let is_unreachable = verdict.state == State::Error
            && verdict.code != Code::UpstreamEjected
            && group
                .evidence
                .verdicts
                .iter()
                .any(|it| it.is_problem() && it.code.aspect() == Aspect::Upstream);
        let check = failed_checks.iter().find(|result| result.id == endpoint.id);
        let failed_check = check.filter(|result| !result.history.awaits_retry());
        let has_open_alert = self.status.open_alerts.contains(key);
        let standing = self.review(group, server, has_open_alert, check.is_some());
        let failure = (is_unreachable.then(|| verdict.clone()))
            .or_else(|| failed_check.map(|it| it.verdict.clone()))
            .or_else(|| server.subject.lasting_problem(endpoint.condition(now.coarse())));
        let is_failing = failure.is_some();
        if is_failing {
            self.memory.failing_servers.insert(endpoint.id);
        }
        let is_rejected =
            verdict.code == Code::UpstreamDown && endpoint.last_probe.is_check_rejected();
        if is_rejected && server.allows_standby {
            return SiteHealth::Up;
        }
        let is_standby = server.is_spare || is_rejected && endpoint.health.is_unverified();
        if let Some(failure) = &failure
            && (has_open_alert || !is_standby && !self.is_in_rollout(group, server))
        {
            return down(failure);
        }
        // A check that all servers fail singles out none of them, but shows no recovery either.
        let do_all_fail = group.evidence.decision.check == CheckSignal::Retrying;
        let is_in_doubt = is_failing
            || standing != Standing::Working
            || do_all_fail
            || check.is_some()
            || group.evidence.is_verified == Some(false)
            || verdict.state == State::Error;
        let works = endpoint.results.last_outcome() == Some(Outcome::Success)
            || !verdict.is_problem() && (verdict.state == State::Ok || self.is_connectable(server));
        if works && !is_in_doubt { SiteHealth::Up } else { SiteHealth::Unknown }
    }

    /// Compares a server's results with those of the router's other servers.
    fn review(
        &self,
        group: &ServerGroup<'_>,
        server: &PoolMember<'_>,
        has_open_alert: bool,
        has_failed_check: bool,
    ) -> Standing {
        let endpoint = server.subject.endpoint;
        // In an outage of the route, a sibling with few requests would seem to work.
        let compared = if group.is_hidden() { &[][..] } else { &group.evidence.servers };
        let others = compared.iter().filter(|it| it.is_in_rotation && !it.is_spare);
        let siblings = (others.map(|it| it.subject.endpoint))
            .filter(|it| it.id != endpoint.id)
            .map(|it| &it.results)
            .filter(|it| !matches!(it.standing(), Standing::Failing { .. }));
        let persistence_ms =
            if has_open_alert { 0 } else { persistence_ms(self.status.delay_ms()) };
        let persistence = Duration::from_millis(persistence_ms);
        let review = Review { persistence, has_failed_check, now: self.status.now.coarse() };
        endpoint.results.review(&Vec::from_iter(siblings.take(COMPARED_SIBLINGS_MAX)), review)
    }

    /// A new container without a health check is in rotation before its application listens.
    fn is_in_rollout(&self, group: &ServerGroup<'_>, server: &PoolMember<'_>) -> bool {
        let kind = if group.router.is_some() {
            ConfigObjectKind::Service
        } else {
            ConfigObjectKind::TcpService
        };
        let changed_at = lock(&self.status.probes.changes).changed_at(kind, server.service);
        let grace_period = Duration::from_millis(self.status.delay_ms()) * ROLLOUT_DELAYS;
        let mut updates = self.status.state.updates.iter();
        updates.any(|it| it.reuses_addresses && *it.provider == *provider_of(server.service))
            && changed_at.is_some_and(|time| self.status.now.since_wall(time) < grace_period)
    }
}

fn down(verdict: &Verdict) -> SiteHealth {
    SiteHealth::Down { problem: to_problem(verdict, &[]), since: None }
}

/// Failed requests in a row, over all routes, which show that no other route of a server works.
/// It counts only while visitors show an outage.
const ALL_ROUTES_FAILURES_MIN: u32 = 6;
const COMPARED_SIBLINGS_MAX: usize = 16;
const ROLLOUT_DELAYS: u32 = 3;
