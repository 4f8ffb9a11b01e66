//! Gathers a router's signals for the rule in `availability`, and words its decision.

use std::sync::Arc;

use alerting::{AlertKey, Extent};
use availability::{CheckGrade, CheckHistory, CheckSignal, Decision, Signals, VisitorSignal};
use config::dynamic::{AccessRestriction, Middleware, SiteCheckMode};
use provider_api::InstanceFailure;
use telemetry::visits::{VisitResult, VisitSubject, hash_host};

use super::StatusEvaluator;
use crate::code::Code;
use crate::failed_instances::{has_warning, instance_verdict, with_instances};
use crate::indexed_router::IndexedRouter;
use crate::lock;
use crate::site_index::Site;
use crate::upstream::{CHECK_RESULT_TTL, PoolMember, health_checked_servers};
use crate::verdict::{ObjectKind, State, Verdict};
use crate::visit_outcome::failure_verdict;
use crate::visitors::VisitorDetails;

/// A router's result in the last check.
struct LastCheck {
    verdict: Arc<Verdict>,
    history: Option<CheckHistory>,
}

impl StatusEvaluator<'_> {
    /// Returns the verdicts on the way from the listener to the upstream.
    pub(super) fn path_verdicts(
        &self,
        router: &IndexedRouter,
        site: Option<&Site>,
    ) -> Vec<Arc<Verdict>> {
        let loss = site.and_then(|site| self.routes(site)?.losses.get(&router.name).cloned());
        let mut upstream = self.verdict_with_instances(router, site);
        if router.is_withdrawn {
            return vec![upstream];
        }
        let is_empty = upstream.is_written_empty();
        // Sablier stops idle servers, so only visitors can show an outage.
        if self.has_middleware(router, |settings| settings.site_check_mode() == SiteCheckMode::Stop)
        {
            excuse(&mut upstream);
        }
        if upstream.code == Code::UpstreamGone {
            return vec![upstream];
        }
        // The servers' own status is newer, but only the check knows whether the others work.
        let check = site.and_then(|site| self.last_check(router, site)).filter(
            |LastCheck { verdict, .. }| {
                verdict.code != Code::UpstreamUnreachable
                    || loss.is_some()
                    || upstream.code == Code::UpstreamUnreachable && verdict.state > upstream.state
            },
        );
        let mut signals =
            site.map(|site| self.check_signals(router, site, check.as_ref())).unwrap_or_default();
        let missing_list = self.state.missing_list(&router.name).map(|list| {
            Arc::new(missing_list_verdict(&list).with_object(ObjectKind::Routers, &router.name))
        });
        signals.is_unreachable |= loss.is_none()
            && (is_empty || upstream.state == State::Error || missing_list.is_some());
        let (decision, details) = self.decide(router, site, signals);
        let check = check.map(|check| check.into_verdict(decision.check));
        if let Some(loss) = loss {
            return [loss].into_iter().chain(check).collect();
        }

        let has_passed = check.as_ref().is_some_and(|verdict| verdict.state == State::Ok);
        let is_in_maintenance = check
            .as_ref()
            .map_or(details.is_in_maintenance, |verdict| verdict.code == Code::RequestsMaintenance)
            || router.is_in_maintenance(&self.state.runtime);
        let mut all = Vec::from_iter(is_in_maintenance.then(|| Arc::new(Verdict::maintenance())));
        all.extend(missing_list);
        all.extend((upstream.state != State::Unchecked || !has_passed).then_some(upstream));
        // Other evidence can show what a check could not.
        all.extend(check.filter(|verdict| {
            verdict.state != State::Unchecked
                || decision.check != CheckSignal::Outranked && !self.is_serving(router)
        }));
        let known = all.iter().chain(&router.config_problem).map(|verdict| verdict.state).max();
        let visitors = self.visitor_verdict(router, &decision, &details);
        all.extend(visitors.filter(|verdict| Some(verdict.state) > known).map(Arc::new));
        let needs_auth = !router.is_https_redirect
            && router.descendants.is_empty()
            && self.has_middleware(router, Middleware::needs_auth_service);
        if needs_auth && !has_passed && !self.is_serving(router) {
            let cause = "No recent check or request shows that the authentication service works.";
            all.push(Arc::new(Verdict::new(State::Unchecked, Code::AuthUnchecked, cause)));
        }

        let denies_all = |settings: &Middleware| {
            settings.kind() == "respond"
                && settings.access_restriction() == AccessRestriction::Known
        };
        if is_in_maintenance || is_empty || self.has_middleware(router, denies_all) {
            all.iter_mut().for_each(excuse);
        }
        if let Some(since_ms) = decision.failing_since_ms() {
            let since = self.probes.visitors.to_wall_time(since_ms, self.now);
            for verdict in all.iter_mut().filter(|verdict| verdict.state == State::Error) {
                *verdict = Arc::new(Verdict::clone(verdict).with_time(since));
            }
        }
        all
    }

    /// Returns the results of the last check, as the rule has last weighed them.
    pub(crate) fn check_verdicts(&self, site: &Site) -> Vec<Arc<Verdict>> {
        site.routers.iter().filter_map(|router| self.check_verdict(router, site)).collect()
    }

    pub(crate) fn check_verdict(
        &self,
        router: &IndexedRouter,
        site: &Site,
    ) -> Option<Arc<Verdict>> {
        let check = self.last_check(router, site)?;
        Some(check.into_verdict(self.last_decision(router, &site.hostname).check))
    }

    pub(crate) fn last_decision(&self, router: &IndexedRouter, hostname: &str) -> Decision {
        let key = (router.subject(), hostname.to_owned());
        let own = self.decisions.borrow().get(&key).copied();
        own.or_else(|| self.probes.visitors.stored_decision(&key.0, hostname)).unwrap_or_default()
    }

    /// `host` selects the visitors of one hostname.
    pub(crate) fn apply_rule(
        &self,
        subject: VisitSubject,
        hostname: &str,
        host: Option<u32>,
        signals: Signals,
    ) -> (Decision, VisitorDetails) {
        let result =
            self.probes.visitors.decide(&subject, hostname, host, signals, self.now.instant);
        if let Some((decision, _)) = &result {
            self.decisions.borrow_mut().insert((subject, hostname.to_owned()), *decision);
        }
        result.unwrap_or_default()
    }

    pub(crate) fn delay_ms(&self) -> u64 {
        self.state.static_configuration.alerts.delay.as_std().as_millis() as u64
    }

    pub(crate) fn route_key(&self, router: &IndexedRouter, site: &Site) -> AlertKey {
        AlertKey::site(&site.hostname)
            .with_part(Extent::Route, self.state.locator.configured_name(&router.name))
    }

    /// Returns the router whose outage is that of the whole site.
    pub(crate) fn home_router<'s>(&self, site: &'s Site) -> Option<&'s IndexedRouter> {
        let main = site.main_router();
        if site.routers.len() == 1 || main.condition_count == 0 && main.name == main.root_router {
            return Some(main);
        }
        self.index.routes(site, self.state).home.as_deref()
    }

    fn has_open_alert(&self, router: &IndexedRouter, site: Option<&Site>) -> bool {
        if self.open_alerts.is_empty() {
            return false;
        }
        let is_open = |key| self.open_alerts.contains(&key);
        let Some(site) = site else {
            return router.alert_subject().is_some_and(|it| is_open(AlertKey::site(&it)));
        };
        is_open(self.route_key(router, site))
            || is_open(AlertKey::site(&site.hostname))
                && self.home_router(site).is_none_or(|it| it.settings.rule == router.settings.rule)
    }

    /// Adds what the provider knows about missing servers.
    fn verdict_with_instances(&self, router: &IndexedRouter, site: Option<&Site>) -> Arc<Verdict> {
        let verdict = self.upstream_verdict(router);
        let instances = self.index.failures.of_router(router);
        if instances.is_empty() {
            return verdict;
        }
        let server_count = if router.is_withdrawn {
            0
        } else {
            PoolMember::of_router(router, self.now.coarse()).len()
        };
        let has_error = self.has_open_alert(router, site);
        let gone = instances.iter().find(|it| it.kind == InstanceFailure::Unexplained);
        let is_listed_for_alert = router.is_withdrawn && gone.is_none();
        let verdict =
            with_instances(verdict, server_count, &instances, has_error || is_listed_for_alert);
        let Some(gone) = gone.filter(|_| server_count == 0 && verdict.state != State::Error) else {
            return verdict;
        };
        let subject = site.map(|site| site.hostname.clone()).or_else(|| router.alert_subject());
        let has_warning = has_warning(&self.open_alerts, subject.as_slice());
        let name = self.state.locator.configured_name(&router.name);
        match self.index.failures.gone_state(name, has_error, has_warning) {
            Some(state) => Arc::new(instance_verdict(state, gone)),
            None if router.is_withdrawn => Arc::new(Verdict::without_servers(false)),
            None => verdict,
        }
    }

    fn decide(
        &self,
        router: &IndexedRouter,
        site: Option<&Site>,
        signals: Signals,
    ) -> (Decision, VisitorDetails) {
        let hostname = site.map_or("", |site| &site.hostname);
        let signals = Signals {
            delay_ms: self.delay_ms(),
            has_open_alert: self.has_open_alert(router, site),
            ..signals
        };
        let is_one_of_many =
            router.is_host_bound && router.hostnames.len() > 1 && !hostname.contains('*');
        let host = is_one_of_many.then(|| hash_host(hostname));
        self.apply_rule(router.subject(), hostname, host, signals)
    }

    fn check_signals(
        &self,
        router: &IndexedRouter,
        site: &Site,
        check: Option<&LastCheck>,
    ) -> Signals {
        let Some(LastCheck { verdict, history }) = check else {
            // A parent is checked through its children.
            let children = router
                .descendants
                .iter()
                .filter_map(|name| self.last_check(self.index.router(name)?, site)?.history);
            let passed_before = children.filter(|history| history.best > CheckGrade::Unsupported);
            return Signals {
                check: passed_before.max_by_key(|history| (history.failure_count, history.latest)),
                ..Signals::default()
            };
        };
        let has_failed = verdict.state == State::Error;
        // Visitors may use only one of several routers to the same application.
        let mut equivalent = site.routers.iter().filter(|other| {
            router.is_https_redirect || other.settings.service == router.settings.service
        });
        // Neither an old session nor a health check shows that a login or a redirect works.
        let is_upstream = has_failed && verdict.code == Code::UpstreamFailing;
        Signals {
            check: *history,
            is_unreachable: has_failed && verdict.code == Code::UpstreamUnreachable,
            has_served: is_upstream
                && equivalent
                    .clone()
                    .any(|other| self.probes.visitors.has_served(&other.subject())),
            passes_health_check: is_upstream
                && equivalent.any(|other| {
                    health_checked_servers(other)
                        .any(|server| server.endpoint.last_probe.passed_at().is_some())
                }),
            ..Signals::default()
        }
    }

    fn visitor_verdict(
        &self,
        router: &IndexedRouter,
        decision: &Decision,
        details: &VisitorDetails,
    ) -> Option<Verdict> {
        let (state, percent) = match decision.visitors {
            VisitorSignal::Failing { percent, .. } => (State::Error, percent),
            VisitorSignal::Degraded { percent } => (State::Warning, percent),
            VisitorSignal::Doubtful { .. }
                if decision.check == CheckSignal::Passing && !decision.is_in_doubt =>
            {
                return None;
            }
            VisitorSignal::Doubtful { last_failure_ms, .. }
                if lock(&self.probes.changes).router_changed_at(router)
                    > Some(self.probes.visitors.to_wall_time(last_failure_ms, self.now)) =>
            {
                let cause = "Requests failed before the last configuration change.";
                return Some(Verdict::new(State::Unchecked, Code::RequestsUnchecked, cause));
            }
            VisitorSignal::Doubtful { percent, .. } => (State::Warning, percent),
            VisitorSignal::Silent | VisitorSignal::Working => return None,
        };
        let last = details.last_failure.as_ref();
        let verdict = failure_verdict(state, percent, last, &router.name);
        let is_hanging = matches!(last, None | Some(VisitResult::Abandoned));
        Some(if is_hanging { self.with_busiest_server(verdict, router) } else { verdict })
    }

    /// A failure stays until the next check. Other results end with a change to the router, or
    /// expire if no check follows.
    fn last_check(&self, router: &IndexedRouter, site: &Site) -> Option<LastCheck> {
        let check = self.probes.last_check(&site.hostname)?;
        let result = check.routers.iter().find(|result| result.router == router.name)?;
        let is_current =
            || self.index.routes(site, self.state).checks.iter().any(|it| result.is_for(it));
        let is_fresh = site.is_monitored || self.now.since(check.finished_at) < CHECK_RESULT_TTL;
        (result.history.failure_count > 0 || is_fresh && is_current()).then(|| LastCheck {
            verdict: Arc::clone(&result.verdict),
            history: result.is_graded.then_some(result.history),
        })
    }

    fn has_middleware(
        &self,
        router: &IndexedRouter,
        matches: impl Fn(&Middleware) -> bool,
    ) -> bool {
        router
            .middlewares
            .iter()
            .filter_map(|name| self.state.active_middleware(name))
            .any(|settings| matches(settings))
    }
}

impl LastCheck {
    fn into_verdict(mut self, signal: CheckSignal) -> Arc<Verdict> {
        let is_unsupported =
            self.history.is_some_and(|history| history.latest == CheckGrade::Unsupported);
        let (state, note) = match signal {
            _ if self.verdict.state != State::Error
                || self.verdict.code == Code::UpstreamUnreachable =>
            {
                return self.verdict;
            }
            CheckSignal::Absent | CheckSignal::Passing | CheckSignal::Failing => {
                return self.verdict;
            }
            CheckSignal::Retrying => (State::Warning, "The check is being repeated."),
            CheckSignal::Unsupported => {
                (State::Warning, "The server may not support this request.")
            }
            CheckSignal::Outranked if is_unsupported => {
                (State::Unchecked, "Other requests succeed.")
            }
            CheckSignal::Outranked => (State::Warning, "Other requests succeed."),
        };
        let verdict = Arc::make_mut(&mut self.verdict);
        verdict.state = state;
        verdict.cause = format!("{} {note}", verdict.cause).into();
        if signal != CheckSignal::Retrying
            && verdict.fix.as_deref() != Some(crate::check_verdict::SERVER_NAME_ADVICE)
        {
            verdict.fix =
                Some("If this is normal, set the path or the status of the site's check.".into());
        }
        self.verdict
    }
}

fn missing_list_verdict(list: &str) -> Verdict {
    let cause = format!("Every request is denied, because the address list `{list}` is missing.");
    Verdict::new(State::Error, Code::RequestsFailing, cause)
        .with_fix("See Diagnostics for its error.")
}

/// Keeps the cause of a problem that affects no visitor.
fn excuse(verdict: &mut Arc<Verdict>) {
    if verdict.is_problem() {
        Arc::make_mut(verdict).state = State::Unchecked;
    }
}
