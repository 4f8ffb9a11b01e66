//! Whether an unchecked router or service has recent traffic. It never overrules a failure.

use std::time::SystemTime;

use routing::{Service, ServiceKind};
use telemetry::traffic::{STEP, TrafficScope, TrafficStats};

use crate::service_tree::{children, reachable_balancers};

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
}

const STEPS_PER_MINUTE: usize = (60 / STEP.as_secs()) as usize;
