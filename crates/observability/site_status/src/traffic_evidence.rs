//! What visitors' requests show about routers and services.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use routing::{Service, ServiceKind};
use telemetry::traffic::{STEP, TrafficRates, TrafficScope, TrafficStats};

use crate::indexed_router::IndexedRouter;
use crate::service_tree::{children, reachable_balancers};
use crate::verdict::{ObjectKind, State, Verdict};

#[derive(Clone, Copy)]
pub(crate) struct TrafficEvidence<'a>(pub(crate) &'a TrafficStats);

impl TrafficEvidence<'_> {
    /// Returns `true` if a request got a status below 400 after `since`, within the last minute.
    pub(crate) fn has_success(self, scope: TrafficScope, name: &str, since: SystemTime) -> bool {
        let series = self.0.series(scope, name, STEPS_PER_MINUTE);
        let mut steps = series.latest_steps();
        steps.any(|(end, it)| {
            it.requests > it.errors_4xx.saturating_add(it.errors_5xx) && end > since
        })
    }

    /// As [`Self::has_success`], for the current servers of a service. Responses from a cache or a
    /// login do not count.
    pub(crate) fn has_served(self, service: &Service, since: SystemTime) -> bool {
        let ServiceKind::LoadBalancer(balancer) = &service.kind else {
            let mut balancers = children(service).into_iter().flat_map(reachable_balancers);
            return balancers.any(|it| self.has_served(it, since));
        };
        self.0.server_rates(&service.name).iter().any(|(url, rates)| {
            rates.requests_per_second > rates.errors_per_second
                && balancer.servers.iter().any(|it| it.url == *url)
        }) && self.has_success(TrafficScope::Service, &service.name, since)
    }

    /// Reports 5xx responses that no upstream caused, such as those of a failing `forwardAuth`.
    /// A later configuration change puts them in doubt, and a later passed check ends them.
    pub(crate) fn proxy_errors<'s>(
        self,
        router: &IndexedRouter,
        services: impl Iterator<Item = &'s Arc<Service>>,
        rates: TrafficRates,
        outage_state: State,
        changed_at: Option<SystemTime>,
        passed_at: Option<SystemTime>,
    ) -> Option<Verdict> {
        if rates.total_errors == 0 {
            return None;
        }
        let series = self.0.series(TrafficScope::Router, &router.name, usize::MAX);
        let steps = || series.latest_steps().filter(|(_, it)| it.requests > 0);
        let (last_request, last) = steps().next()?;
        // The end of the traffic is not the end of the failure.
        let share = match rates.requests_per_second > 0.0 {
            true => rates.errors_per_second / rates.requests_per_second,
            false => f64::from(last.errors_5xx) / f64::from(last.requests),
        };
        let (last_error, _) = steps().find(|(_, it)| it.errors_5xx > 0)?;
        if share <= ERROR_RATIO_MAX || passed_at > Some(last_error) {
            return None;
        }
        let services = services.flat_map(reachable_balancers);
        let servers = services.filter_map(|it| it.load_balancer()).flat_map(|it| &it.servers);
        let mut failures = servers.filter_map(|server| server.endpoint.last_failures.failure());
        // The rate still includes the failures of a server that has recovered.
        if failures.any(|failure| failure.time + RATE_WINDOW > last_error) {
            return None;
        }
        // If only successes follow, a change within the step of the last error has ended it.
        let slack = if last_error == last_request { Duration::ZERO } else { STEP };
        if changed_at > Some(last_error - slack) {
            let cause =
                "Requests failed before the last configuration change, and none came since.";
            return (last_error == last_request)
                .then(|| Verdict::new(State::Unchecked, "requests-unchecked", cause));
        }
        let failed = steps().take_while(|(_, it)| it.errors_5xx > it.requests / 2);
        let streak: u64 = failed.map(|(_, it)| u64::from(it.errors_5xx)).sum();
        let state = if streak >= FAILURE_STREAK_MIN { outage_state } else { State::Warning };
        let cause = format!(
            "Ferrovia itself returned 5xx for {:.0}% of the latest requests.",
            share * 100.0
        );
        let verdict =
            Verdict::new(state, "requests-failing", cause).with_fix("See Requests for the reason.");
        Some(verdict.with_object(ObjectKind::Routers, &router.name))
    }
}

pub(crate) const STEPS_PER_MINUTE: usize = (60 / STEP.as_secs()) as usize;
const ERROR_RATIO_MAX: f64 = 0.05;
const FAILURE_STREAK_MIN: u64 = 3;
/// The minute that traffic rates cover, plus their delay.
const RATE_WINDOW: Duration = Duration::from_secs(70);
