//! Utilization of the concurrency limits of services.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use exchange::CapacityLimitedService;

use crate::{LoadBalancer, Service, ServiceKind};

impl CapacityLimitedService for Service {
    fn utilization(&self) -> f32 {
        let highest = |services: &[Arc<Self>]| {
            services.iter().map(|service| service.utilization()).fold(0.0, f32::max)
        };
        match &self.kind {
            ServiceKind::LoadBalancer(balancer) => balancer.utilization(),
            ServiceKind::Weighted(weighted) => highest(&weighted.services),
            ServiceKind::HighestRandomWeight(hashed) => highest(&hashed.services),
            ServiceKind::Mirroring(mirroring) => mirroring.service.utilization(),
            ServiceKind::Failover(failover) => failover.service.utilization(),
            ServiceKind::Scripted(scripted) => scripted.script_service.utilization(),
            ServiceKind::Nginx(nginx) => highest(&nginx.upstreams),
            ServiceKind::Internal(_) => 0.0,
        }
    }
}

impl LoadBalancer {
    /// Returns in-flight requests as a fraction of the total limit, or 0 if any server is
    /// unlimited.
    fn utilization(&self) -> f32 {
        if !self.pool.has_limits() {
            return 0.0;
        }
        let (mut in_flight, mut capacity) = (0, 0);
        for endpoint in self.servers.iter().map(|server| &server.endpoint) {
            match endpoint.in_flight_limit.load(Ordering::Relaxed) {
                0 => return 0.0,
                max => capacity += max as usize,
            }
            in_flight += endpoint.load.in_flight();
        }
        if capacity == 0 { 0.0 } else { in_flight as f32 / capacity as f32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn utilization_sums_max_connections_of_all_servers() {
        let check = |second: &str, requests: usize, expected: f32| {
            let text = format!(
                "http: {{routers: {{r@x: {{rule: PathPrefix(`/`), service: w, entryPoints: [web]}}}}, services: {{\
                 w@x: {{weighted: {{services: [{{name: s}}]}}}}, s@x: {{loadBalancer: {{servers: [\
                 {{url: 'http://a', maxConnections: 3}}, {{url: 'http://b'{second}}}]}}}}}}}}"
            );
            let compiled = testing::compile_config(&testing::parse_config(&text), None);
            let built = |name: &str| {
                compiled.runtime_status.services[name].compiled.clone().expect("built").0
            };
            let service = built("s@x");
            let servers = &service.load_balancer().expect("a load balancer").servers;
            (0..requests).for_each(|_| servers[0].endpoint.load.increment_in_flight());
            assert_eq!(built("w@x").utilization(), expected);
        };
        check(", maxConnections: 1", 0, 0.0);
        check(", maxConnections: 1", 3, 0.75);
        check("", 3, 0.0);
    }
}
