//! Runs a health check once, for a configuration that is not active yet.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::schedule::ProbeSchedule;
use super::target::{ProbeTarget, Upstream};
use crate::EvaluatedConfig;
use crate::dns_resolver::UpstreamResolver;

/// A server of an HTTP service, with a health check that it has not had so far.
pub struct HealthCheckTrial {
    pub service: Arc<str>,
    /// Whether the old configuration has this server in any load balancer.
    pub is_known_server: bool,
    target: ProbeTarget,
}

impl HealthCheckTrial {
    /// Returns the checks that `new` adds or changes.
    pub fn find(old: &EvaluatedConfig, new: &EvaluatedConfig) -> Vec<Self> {
        let mut running: HashMap<String, Vec<ProbeTarget>> = HashMap::new();
        for (_, target) in targets(old) {
            running.entry(target.name().into_owned()).or_default().push(target);
        }
        let balancers = old.configuration().http.services.values();
        let servers = balancers.flat_map(|it| &it.load_balancer).flat_map(|it| &it.servers);
        let known: HashSet<&str> = servers.map(|server| server.url.as_str()).collect();
        let is_running = |target: &ProbeTarget| {
            let same_server = running.get(&*target.name());
            same_server.is_some_and(|all| all.iter().any(|it| it.check == target.check))
        };
        let trials = targets(new).filter(|(_, target)| !is_running(target));
        let trial = |(service, target): (Arc<str>, ProbeTarget)| {
            let is_known_server = matches!(
                &target.upstream,
                Upstream::Http(server, _) if known.contains(&*server.configured_url)
            );
            Self { service, is_known_server, target }
        };
        trials.map(trial).collect()
    }

    /// Returns the server's URL without credentials.
    pub fn server(&self) -> String {
        self.target.name().into_owned()
    }

    /// Returns why the check fails, if it does.
    pub async fn run(&self) -> Option<String> {
        if let Upstream::Http(server, _) = &self.target.upstream {
            let endpoints = std::slice::from_ref(&server.endpoint);
            Arc::new(UpstreamResolver::default()).register_endpoints(endpoints, DNS_TIMEOUT).await;
        }
        let settings = &self.target.check.settings;
        let timeout = ProbeSchedule::new(settings, &self.service, Instant::now()).timeout;
        self.target.probe(timeout.min(TIMEOUT_MAX)).await.err().map(|failure| failure.message)
    }
}

fn targets(evaluated: &EvaluatedConfig) -> impl Iterator<Item = (Arc<str>, ProbeTarget)> {
    evaluated.compiled.health_checked_services.iter().flat_map(|service| {
        ProbeTarget::for_http(service).into_iter().map(|it| (Arc::clone(&service.name), it))
    })
}

const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// The default timeout of a check. A user waits for the result.
const TIMEOUT_MAX: Duration = Duration::from_secs(5);
