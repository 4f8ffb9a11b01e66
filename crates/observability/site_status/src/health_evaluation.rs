//! Reduces verdicts to up or down, for alerts.

use std::collections::HashSet;
use std::sync::Arc;

use availability::{Decision, VisitorSignal};

use crate::check_verdict::{MAINTENANCE, UNREACHABLE};
use crate::evaluator::StatusEvaluator;
use crate::indexed_router::IndexedRouter;
use crate::site_health::{SiteHealth, SiteHealthMap};
use crate::site_index::Site;
use crate::tcp_services;
use crate::verdict::{State, Verdict};

pub(crate) struct HealthEvaluation<'a> {
    pub(crate) status: &'a StatusEvaluator<'a>,
    /// The subjects whose servers have just accepted a connection.
    pub(crate) connectable: &'a HashSet<String>,
}

impl HealthEvaluation<'_> {
    pub(crate) fn run(&self) -> SiteHealthMap {
        let index = self.status.index;
        let sites = index.sites.iter().map(|site| (site.hostname.clone(), self.of_site(site)));
        let routers = index.routers.iter().filter_map(|router| self.of_router(router));
        let tcp = tcp_services::in_use(&self.status.state.runtime).map(|service| {
            let subject = tcp_services::alert_subject(service);
            let (verdict, decision) = tcp_services::evaluate(self.status, service);
            let health = self.of_unchecked(&subject, &[verdict], &[decision]);
            (subject, health)
        });
        sites.chain(routers).chain(tcp).collect()
    }

    fn of_site(&self, site: &Site) -> SiteHealth {
        let status = self.status;
        let mut all = status.site_verdicts(site);
        // This machine's resolver need not know the names that visitors use.
        all.retain(|verdict| !verdict.code.starts_with("dns-"));
        let of_main =
            || status.router_verdicts(site.main_router(), std::slice::from_ref(&site.hostname));
        if has_code(&all, MAINTENANCE) && has_code(&of_main(), MAINTENANCE) {
            return SiteHealth::Maintenance;
        }
        let decisions = Vec::from_iter(site.routers.iter().filter_map(|router| {
            status.probes.visitors.last_decision(&router.subject(), &site.hostname)
        }));
        if let Some(health) = self.unless_up(&all, &decisions) {
            return health;
        }
        let checks = status.check_verdicts(site);
        let awaits_check = match checks.is_empty() {
            true => site.is_monitored && !status.index.routes(site, status.state).visits.is_empty(),
            false => {
                checks.iter().any(|check| check.code == UNREACHABLE && check.state == State::Error)
            }
        };
        // A retried order is pending again, but there is still no certificate.
        if awaits_check || has_code(&all, "certificate-pending") {
            SiteHealth::Unknown
        } else if checks.is_empty() {
            self.of_unchecked(&site.hostname, &all, &decisions)
        } else {
            SiteHealth::Up
        }
    }

    fn of_router(&self, router: &IndexedRouter) -> Option<(String, SiteHealth)> {
        let subject = router.alert_subject()?;
        let mut all = self.status.router_verdicts(router, &[]);
        // Findings have their own alerts.
        all.retain(|verdict| verdict.code != "configuration-error");
        let decision = self.status.probes.visitors.last_decision(&router.subject(), "");
        // A service without servers is the usual way to give unknown hosts a 503.
        let is_closed = has_code(&all, "upstream-empty")
            && !self.status.probes.visitors.has_served(&router.subject());
        let health = match has_code(&all, MAINTENANCE) {
            true => SiteHealth::Maintenance,
            false if is_closed => SiteHealth::Unknown,
            false => self.of_unchecked(&subject, &all, decision.as_slice()),
        };
        Some((subject, health))
    }

    fn of_unchecked(
        &self,
        subject: &str,
        all: &[Arc<Verdict>],
        decisions: &[Decision],
    ) -> SiteHealth {
        let is_visited = decisions.iter().any(|decision| {
            matches!(decision.visitors, VisitorSignal::Working | VisitorSignal::Degraded { .. })
        });
        let is_doubtful = |verdict: &Arc<Verdict>| match &*verdict.code {
            "upstream-unchecked" => !self.connectable.contains(subject),
            code => matches!(code, "upstream-failing" | "auth-unchecked" | "requests-unchecked"),
        };
        let is_up = is_visited || !all.is_empty() && !all.iter().any(is_doubtful);
        self.unless_up(all, decisions).unwrap_or(if is_up {
            SiteHealth::Up
        } else {
            SiteHealth::Unknown
        })
    }

    fn unless_up(&self, all: &[Arc<Verdict>], decisions: &[Decision]) -> Option<SiteHealth> {
        let Some(error) = all.iter().find(|verdict| verdict.state == State::Error) else {
            return decisions
                .iter()
                .any(|decision| decision.is_in_doubt)
                .then_some(SiteHealth::Unknown);
        };
        let since_ms = decisions.iter().filter_map(|decision| decision.failing_since_ms).min();
        Some(SiteHealth::Down {
            code: error.code.to_string(),
            cause: error.cause.to_string(),
            fix: error.fix.as_deref().map(str::to_owned),
            since: since_ms.map(|time_ms| self.status.probes.visitors.to_instant(time_ms)),
        })
    }
}

fn has_code(verdicts: &[Arc<Verdict>], code: &str) -> bool {
    verdicts.iter().any(|verdict| verdict.code == code)
}
