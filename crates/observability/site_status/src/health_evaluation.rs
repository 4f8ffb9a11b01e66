//! Reduces verdicts to up or down for each site, route and server, for alerts.
//!
//! A wider failure hides the narrower ones within it. Their open alerts then stay as they are.

mod servers;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use alerting::{AlertKey, Extent, Problem};
use availability::{Decision, VisitorSignal};
use balance::AdminState;

use self::servers::ServerGroup;
use crate::code::{Aspect, Code};
use crate::evaluator::StatusEvaluator;
use crate::indexed_router::{IndexedRouter, may_share_entry_point};
use crate::site_health::{SiteHealth, SiteHealthMap};
use crate::site_index::Site;
use crate::upstream::{PoolMember, drained_machines};
use crate::verdict::{State, Verdict};

/// The state that one evaluation passes to the next.
#[derive(Default)]
pub(crate) struct HealthMemory {
    /// How many servers were left beside each failed instance, by its alert and router.
    sibling_counts: BTreeMap<(AlertKey, String), usize>,
    /// The router whose failure took each site down.
    failed_routers: BTreeMap<AlertKey, Arc<config::dynamic::Router>>,
    /// The IDs of the servers that fail, whether or not they raise an alert.
    pub(crate) failing_servers: HashSet<u64>,
}

pub(crate) struct HealthEvaluation<'a> {
    status: &'a StatusEvaluator<'a>,
    /// The IDs of the servers that have accepted a connection since their alert was raised.
    connectable: &'a HashSet<u64>,
    previous: HealthMemory,
    memory: HealthMemory,
    all: SiteHealthMap,
}

/// The evidence on one router, or on a TCP service.
struct RouteEvidence<'a> {
    verdicts: Vec<Arc<Verdict>>,
    decision: Decision,
    servers: Vec<PoolMember<'a>>,
    /// Whether a check shows that it is up. `None` without checks.
    is_verified: Option<bool>,
}

struct SiteRoute<'a> {
    router: &'a IndexedRouter,
    evidence: RouteEvidence<'a>,
    health: SiteHealth,
}

impl SiteRoute<'_> {
    /// Returns `true` if it serves another service on other ports, as staging beside production.
    fn works_apart_from(&self, failed: &Self) -> bool {
        let (own, other) = (&self.router.settings, &failed.router.settings);
        self.health == SiteHealth::Up
            && !self.evidence.servers.is_empty()
            && own.service != other.service
            && !may_share_entry_point(own, other)
    }
}

impl<'a> HealthEvaluation<'a> {
    pub(crate) fn run(
        status: &'a StatusEvaluator<'a>,
        connectable: &'a HashSet<u64>,
        previous: HealthMemory,
    ) -> (SiteHealthMap, HealthMemory) {
        let mut run = Self {
            status,
            connectable,
            previous,
            memory: HealthMemory::default(),
            all: SiteHealthMap::new(),
        };
        status.index.sites.iter().for_each(|site| run.add_site(site));
        status.index.routers.iter().for_each(|router| run.add_router_without_host(router));
        for service in status.tcp_services() {
            let evidence = RouteEvidence {
                verdicts: vec![service.verdict],
                decision: service.decision,
                servers: service.servers,
                is_verified: None,
            };
            run.add(service.key.clone(), run.judge(&evidence));
            run.add_servers(&ServerGroup {
                key: &service.key,
                router: None,
                evidence: &evidence,
                instances: service.instances,
            });
        }
        run.finish()
    }

    fn add_site(&mut self, site: &'a Site) {
        let key = AlertKey::site(&site.hostname);
        let mut routes = Vec::from_iter(site.routers.iter().map(|it| self.site_route(it, site)));
        if is_closed_on_purpose(&routes) {
            let open = self.open_parts(&key).cloned().chain([key.clone()]);
            return self.all.extend(open.map(|key| (key, SiteHealth::Maintenance)));
        }
        // A parent or a redirect fails along with the routers that it leads to.
        let is_leaf = |route: &SiteRoute<'_>| {
            route.router.descendants.is_empty() && !route.router.is_https_redirect
        };
        let is_unsettled =
            |route: &SiteRoute<'_>| route.health.is_down() || route.evidence.decision.is_in_doubt;
        if routes.iter().any(|route| is_leaf(route) && is_unsettled(route)) {
            routes.retain(is_leaf);
        }
        let health = self.judge_site(site, &key, &routes);
        self.add(key.clone(), health);
        for SiteRoute { router, evidence, health } in routes {
            self.add(self.status.route_key(router, site), health);
            let instances = self.status.index.failures.of_router(router);
            self.add_servers(&ServerGroup {
                key: &key,
                router: Some(router),
                evidence: &evidence,
                instances,
            });
        }
    }

    /// A site is down if its home page is, or all of its routes are.
    fn judge_site(&mut self, site: &Site, key: &AlertKey, routes: &[SiteRoute<'_>]) -> SiteHealth {
        let is_open = self.status.open_alerts.contains(key);
        let is_out = |route: &&SiteRoute<'_>| {
            route.health.is_down() && (is_open || !route.evidence.decision.is_partial())
        };
        let needs_home = is_open || routes.iter().any(|route| route.health.is_down());
        let home = needs_home.then(|| self.status.home_router(site)).flatten();
        let deciding =
            Vec::from_iter(routes.iter().filter(|SiteRoute { router, health, .. }| match home {
                Some(home) => {
                    router.descendants.contains(&home.name)
                        || router.settings.rule == home.settings.rule
                            && router.is_https_redirect == home.is_https_redirect
                }
                None => !router.is_https_redirect && health.rank() >= SiteHealth::Unknown.rank(),
            }));
        let is_alone =
            |failed: &&SiteRoute<'_>| !deciding.iter().any(|it| it.works_apart_from(failed));
        if let Some(failed) = deciding.iter().copied().filter(is_out).find(is_alone)
            && (home.is_some() || deciding.iter().all(is_out))
        {
            self.memory.failed_routers.insert(key.clone(), Arc::clone(&failed.router.settings));
            return failed.health.clone();
        }
        if let Some(failed) = self.previous.failed_routers.remove(key).filter(|_| is_open) {
            let is_left = |route: &SiteRoute<'_>| {
                route.router.settings.rule == failed.rule
                    || route.router.settings.service == failed.service
            };
            let is_removed = !routes.iter().any(is_left)
                && self.status.index.routes(site, self.status.state).home.is_none();
            self.memory.failed_routers.insert(key.clone(), failed);
            if is_removed {
                return SiteHealth::Removed;
            }
        }
        let is_in_doubt = |route: &&SiteRoute<'_>| {
            route.health == SiteHealth::Unknown && route.evidence.decision.is_in_doubt
        };
        if home.is_some() && deciding.iter().any(is_in_doubt) {
            return SiteHealth::Unknown;
        }
        let leaves = deciding
            .iter()
            .filter(|route| route.router.descendants.is_empty() && !route.health.is_down());
        match leaves.map(|route| &route.health).max_by_key(|health| health.rank()) {
            Some(health) => health.clone(),
            None if routes.iter().all(|route| route.health != SiteHealth::Removed) => {
                SiteHealth::Unknown
            }
            None => SiteHealth::Removed,
        }
    }

    fn site_route(&self, router: &'a IndexedRouter, site: &Site) -> SiteRoute<'a> {
        let status = self.status;
        let mut verdicts = status.route_verdicts(router, site);
        // This machine's resolver need not know the names that visitors use.
        verdicts.retain(|verdict| verdict.code.aspect() != Aspect::Dns);
        let awaits_check = || {
            site.is_monitored
                && status
                    .index
                    .routes(site, status.state)
                    .checks
                    .iter()
                    .any(|it| it.router.name == router.name)
        };
        let is_verified = match status.check_verdict(router, site) {
            // A retried order is pending again, but there is still no certificate.
            _ if has_code(&verdicts, Code::CertificatePending) => Some(false),
            Some(check) => {
                Some(check.code != Code::UpstreamUnreachable || check.state != State::Error)
            }
            None => awaits_check().then_some(false),
        };
        let decision = status.last_decision(router, &site.hostname);
        let evidence = RouteEvidence {
            verdicts,
            decision,
            servers: PoolMember::of_router(router, status.now.coarse()),
            is_verified,
        };
        SiteRoute { router, health: self.judge(&evidence), evidence }
    }

    fn add_router_without_host(&mut self, router: &IndexedRouter) {
        if !router.hostnames.is_empty() {
            return;
        }
        // A parent raises no alert, but its status in the API needs a current decision too.
        let mut verdicts = self.status.router_verdicts(router, &[]);
        let Some(subject) = router.alert_subject() else { return };
        let key = AlertKey::site(&subject);
        // Findings have their own alerts.
        verdicts.retain(|verdict| verdict.code != Code::ConfigurationError);
        let decision = self.status.last_decision(router, "");
        let evidence = RouteEvidence {
            verdicts,
            decision,
            servers: PoolMember::of_router(router, self.status.now.coarse()),
            is_verified: None,
        };
        self.add(key.clone(), self.judge(&evidence));
        let instances = self.status.index.failures.of_router(router);
        self.add_servers(&ServerGroup {
            key: &key,
            router: Some(router),
            evidence: &evidence,
            instances,
        });
    }

    fn judge(&self, evidence: &RouteEvidence<'_>) -> SiteHealth {
        let RouteEvidence { verdicts, decision, servers, is_verified } = evidence;
        // Weights of 0 alone may be a mistake in the configuration.
        let is_drained = !servers.iter().any(|server| server.is_in_rotation)
            && servers
                .iter()
                .any(|it| it.subject.endpoint.overrides.admin_state() != AdminState::Ready);
        if is_drained && !has_code(verdicts, Code::UpstreamCrashed)
            || has_code(verdicts, Code::RequestsMaintenance)
        {
            return SiteHealth::Maintenance;
        }
        let errors = verdicts.iter().filter(|verdict| verdict.state == State::Error);
        if let Some(error) = errors.min_by_key(|verdict| is_certificate(verdict)) {
            let since = decision
                .failing_since_ms()
                .map(|time_ms| self.status.probes.visitors.to_instant(time_ms));
            let mut problem = to_problem(error, servers);
            problem.is_certificate = Some(is_certificate(error));
            return SiteHealth::Down { problem, since };
        }
        if verdicts
            .iter()
            .any(|verdict| verdict.is_written_empty() || verdict.code == Code::UpstreamGone)
        {
            return SiteHealth::Removed;
        }
        let is_visited =
            matches!(decision.visitors, VisitorSignal::Working | VisitorSignal::Degraded { .. });
        let is_doubtful = |verdict: &Arc<Verdict>| match verdict.code {
            Code::UpstreamUnchecked => {
                !servers.is_empty() && !servers.iter().any(|it| self.is_connectable(it))
            }
            Code::UpstreamFailing | Code::AuthUnchecked | Code::RequestsUnchecked => true,
            _ => false,
        };
        let is_up = is_verified.unwrap_or_else(|| {
            is_visited || !verdicts.is_empty() && !verdicts.iter().any(is_doubtful)
        });
        if is_up && !decision.is_in_doubt { SiteHealth::Up } else { SiteHealth::Unknown }
    }

    fn is_connectable(&self, server: &PoolMember<'_>) -> bool {
        !server.has_probe || self.connectable.contains(&server.subject.endpoint.id)
    }

    /// Records the health of a site, and then of its parts.
    fn add(&mut self, key: AlertKey, mut health: SiteHealth) {
        if key.extent != Extent::Site {
            if !health.is_down() && !self.status.open_alerts.contains(&key) {
                return;
            }
            if self.is_hidden(&key, &health) {
                health = SiteHealth::Unknown;
            }
        }
        if self.all.get(&key).is_none_or(|known| known.rank() < health.rank()) {
            self.all.insert(key, health);
        }
    }

    /// Returns `true` during an outage of a part's whole site. A certificate hides no crash.
    fn is_hidden(&self, part: &AlertKey, own: &SiteHealth) -> bool {
        let site = part.whole();
        match (self.all.get(&site), own) {
            (Some(SiteHealth::Down { problem, .. }), SiteHealth::Down { problem: own, .. }) => {
                problem.is_certificate != Some(true) || own.is_certificate != Some(false)
            }
            (Some(SiteHealth::Down { .. }), _) => true,
            (Some(SiteHealth::Unknown), _) => self.status.open_alerts.contains(&site),
            _ => false,
        }
    }

    fn open_parts(&self, site: &AlertKey) -> impl Iterator<Item = &'a AlertKey> + use<'a> {
        let subject = site.subject.clone();
        let keys = self.status.open_alerts.range(site.with_part(Extent::Route, "")..);
        keys.take_while(move |key| key.subject == subject)
    }

    fn finish(mut self) -> (SiteHealthMap, HealthMemory) {
        for key in self.status.open_alerts.iter() {
            self.add(key.clone(), SiteHealth::Removed);
        }
        for (key, health) in &mut self.all {
            if let SiteHealth::Down { problem, .. } = health
                && let Some(site) = self.status.index.site(&key.subject)
                && let Some(change) = self.status.last_change(site)
            {
                *problem = std::mem::take(problem).with_last_change(&change.to_string());
            }
        }
        (self.all, self.memory)
    }
}

/// Returns `true` if a whole site is in maintenance. One path with a fixed error is not enough.
fn is_closed_on_purpose(routes: &[SiteRoute<'_>]) -> bool {
    let is_closed =
        |route: &SiteRoute<'_>| has_code(&route.evidence.verdicts, Code::RequestsMaintenance);
    let Some((main, others)) = routes.split_first() else { return false };
    let serves_all_paths = main.router.condition_count == 0;
    is_closed(main)
        && (serves_all_paths
            || others.iter().all(|it| it.router.is_https_redirect || is_closed(it)))
}

/// A forgotten drain may be why no server is left.
fn to_problem(verdict: &Verdict, servers: &[PoolMember<'_>]) -> Problem {
    let drains = drained_machines(servers).into_iter();
    let drains: String =
        drains.map(|name| format!(" The machine `{name}` is out of service.")).collect();
    Problem::new(&format!("{}{drains}", verdict.cause), verdict.fix.as_deref().unwrap_or_default())
}

fn is_certificate(verdict: &Verdict) -> bool {
    verdict.code.aspect() == Aspect::Certificate
}

fn has_code(verdicts: &[Arc<Verdict>], code: Code) -> bool {
    verdicts.iter().any(|verdict| verdict.code == code)
}
