//! The status of servers and services.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use balance::results::{FailureCause, Standing};
use balance::{AdminState, CoarseInstant};
use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::FileServer;
use config::redacted_url;
use control::{ConnectProbe, ControlPlaneState};
use routing::compile::Layer4ObjectInfo;
use routing::{
    Condition, Demotion, Endpoint, LoadBalancer, Reachability, Removal, RequestTrend, Server,
    ServerPool, Service, ServiceKind,
};

use crate::change_log::ChangeLog;
use crate::code::Code;
use crate::indexed_router::IndexedRouter;
use crate::lock;
use crate::service_tree::{children, reachable_balancers, used_balancers};
use crate::traffic_evidence::TrafficEvidence;
use crate::verdict::{ObjectKind, State, Verdict};

/// A server of any protocol.
#[derive(Clone, Copy)]
pub struct ServerSubject<'a> {
    pub endpoint: &'a Endpoint,
    /// The configured URL or address.
    pub name: &'a str,
    pub(crate) has_health_check: bool,
}

impl<'a> ServerSubject<'a> {
    pub fn from_http(balancer: &LoadBalancer, server: &'a Server) -> Self {
        let has_health_check = balancer.pool.health_checks().get(&server.endpoint).is_some();
        Self { endpoint: &server.endpoint, name: &server.url, has_health_check }
    }

    /// Returns the servers of a TCP or UDP service.
    pub fn from_layer4<T>(service: &'a Layer4ObjectInfo<T>) -> impl Iterator<Item = Self> {
        let balancer = service.compiled.as_ref().and_then(|built| built.0.load_balancer());
        let servers = service.servers().iter();
        servers.map(move |it| Self {
            endpoint: &it.endpoint,
            name: &it.address,
            has_health_check: balancer
                .is_some_and(|all| all.pool.health_checks().get(&it.endpoint).is_some()),
        })
    }

    pub fn verdict(self, now: Instant) -> Verdict {
        let unchecked = |code, cause: &'static str| Verdict::new(State::Unchecked, code, cause);
        let condition = self.endpoint.condition(CoarseInstant::from_instant(now));
        let problem = match condition {
            Condition::Out(Removal::Operator) => {
                let cause = "An operator took the server out of rotation.";
                return unchecked(Code::UpstreamDrained, cause);
            }
            _ if let Some(problem) = self.dns_problem() => Some(problem),
            Condition::Out(Removal::Down) => Some(self.outage()),
            Condition::LastResort(Demotion::Ejected) => {
                let cause = format!("`{}` is ejected for its error rate.", redacted_url(self.name));
                let verdict = Verdict::new(State::Error, Code::UpstreamEjected, cause);
                Some(verdict.with_fix("Check the application's log."))
            }
            _ if self.endpoint.results.trend() == RequestTrend::Unreachable => {
                self.request_problem()
            }
            Condition::LastResort(_) | Condition::InUse => {
                self.lasting_problem(condition).or_else(|| self.request_problem())
            }
        };
        if let Some(problem) = problem {
            return problem;
        }
        let verified = |cause: &'static str| Verdict::new(State::Ok, Code::UpstreamVerified, cause);
        match (self.endpoint.last_probe.passed_at(), self.has_health_check) {
            (Some(_), true) => verified("The upstream passes its health check."),
            (Some(time), false) if now.saturating_duration_since(time) < CHECK_RESULT_TTL => {
                verified("The upstream responded to a check within the last minute.")
            }
            (None, true) if self.endpoint.health.check_streak() > 0 => {
                let cause = format!("`{}` failed its last health check.", redacted_url(self.name));
                Verdict::new(State::Warning, Code::UpstreamFailing, cause)
            }
            (None, true) => {
                unchecked(Code::UpstreamUnchecked, "Waiting for the next health check.")
            }
            (_, false) => unchecked(
                Code::UpstreamUnchecked,
                "No recent check or request shows that the upstream works.",
            ),
        }
    }

    fn dns_problem(self) -> Option<Verdict> {
        // The control plane keeps resolving these, so the status needs no request.
        let host =
            self.endpoint.hostname().filter(|_| self.endpoint.addresses.load().is_empty())?;
        let cause = format!("The upstream hostname `{host}` does not resolve.");
        let fix = "Correct the hostname, create its DNS record, or start its container.";
        Some(Verdict::new(State::Error, Code::UpstreamUnresolved, cause).with_fix(fix))
    }

    fn outage(self) -> Verdict {
        let outage = self.endpoint.last_failures.outage();
        let why = outage.as_ref().map_or("health check failed", |outage| &outage.reason);
        let cause = format!("`{}` is down: {why}.", redacted_url(self.name));
        let verdict = Verdict::new(State::Error, Code::UpstreamDown, cause)
            .with_fix("Check that the application is running and passes its health check.");
        match outage {
            Some(outage) => verdict.with_time(outage.time),
            None => verdict,
        }
    }

    /// Describes a server that has kept doing worse than its siblings.
    pub(crate) fn lasting_problem(self, condition: Condition) -> Option<Verdict> {
        let Standing::Failing { cause, .. } = self.endpoint.results.standing() else { return None };
        let (name, is_avoided) =
            (redacted_url(self.name), condition == Condition::LastResort(Demotion::Avoided));
        let failure = self.endpoint.last_failures.failure();
        let cause = match failure.filter(|_| self.endpoint.results.failure_bits() != 0) {
            _ if is_avoided => format!("`{name}` is avoided: {}.", cause.as_str()),
            Some(failure) if cause == FailureCause::Errors => {
                format!("`{name}` fails requests that other servers handle: {}.", failure.reason)
            }
            _ => format!("`{name}` is failing: {}.", cause.as_str()),
        };
        let verdict = Verdict::new(State::Warning, Code::UpstreamFailing, cause);
        Some(verdict.with_fix("Check the application's log, or drain the server."))
    }

    fn request_problem(self) -> Option<Verdict> {
        let trend = self.endpoint.results.trend();
        let (state, what): (_, String) = match trend {
            RequestTrend::NotFailing => return None,
            RequestTrend::Unreachable => (State::Error, "is unreachable".into()),
            // The requests may be at fault. The rule for sites decides whether it is an outage.
            RequestTrend::Failing(2..) => (State::Warning, "is failing".into()),
            RequestTrend::Failing(_) => (State::Warning, "failed its last request".into()),
            RequestTrend::Intermittent(count) => {
                (State::Warning, format!("failed {count} recent requests"))
            }
        };
        let failure = self.endpoint.last_failures.failure()?;
        let (code, fix) = match trend {
            RequestTrend::Unreachable if self.endpoint.is_tls => (
                Code::UpstreamUnreachable,
                "Check that this address serves TLS with a trusted certificate. The site form can test and trust it.",
            ),
            RequestTrend::Unreachable => (
                Code::UpstreamUnreachable,
                "Start the application, or correct the upstream address.",
            ),
            _ => (Code::UpstreamFailing, "Check the application's log."),
        };
        let cause = format!("`{}` {what}: {}.", redacted_url(self.name), failure.reason);
        Some(Verdict::new(state, code, cause).with_fix(fix).with_time(failure.time))
    }
}

/// A server with its place in a load balancer.
pub(crate) struct PoolMember<'a> {
    pub(crate) subject: ServerSubject<'a>,
    pub(crate) service: &'a str,
    /// Unset if it is drained, in maintenance, or has weight 0.
    pub(crate) is_in_rotation: bool,
    /// Whether it can get a [`ConnectProbe`].
    pub(crate) has_probe: bool,
    /// Whether it is a backup server or a fallback that gets no traffic.
    pub(crate) is_spare: bool,
    /// The option `allowStandby` of its health check.
    pub(crate) allows_standby: bool,
}

impl<'a> PoolMember<'a> {
    pub(crate) fn new(
        subject: ServerSubject<'a>,
        service: &'a str,
        pool: &ServerPool,
        index: usize,
        now: CoarseInstant,
    ) -> Self {
        let is_in_rotation = subject.endpoint.overrides.admin_state() == AdminState::Ready
            && (pool.ignores_weights() || pool.weight(index) > 0);
        let check = pool.health_checks().get(subject.endpoint);
        Self {
            subject,
            service,
            is_in_rotation,
            has_probe: true,
            is_spare: pool.is_standby(index, now),
            allows_standby: check.is_some_and(|check| check.settings.allow_standby),
        }
    }

    pub(crate) fn of_router(router: &'a IndexedRouter, now: CoarseInstant) -> Vec<Self> {
        let Some(root) = &router.service else { return Vec::new() };
        let balancers = reachable_balancers(root);
        let used = if balancers.len() > 1 { used_balancers(root, now) } else { balancers.clone() };
        let members = balancers.into_iter().flat_map(|service| {
            let is_unused = !used.iter().any(|other| Arc::ptr_eq(other, service));
            Self::of_balancer(service, now)
                .map(move |it| Self { is_spare: it.is_spare || is_unused, ..it })
        });
        members.collect()
    }

    fn of_balancer(service: &'a Service, now: CoarseInstant) -> impl Iterator<Item = Self> {
        service.load_balancer().into_iter().flat_map(move |balancer| {
            balancer.servers.iter().enumerate().map(move |(index, server)| Self {
                has_probe: server.forward_proxy.is_none(),
                ..Self::new(
                    ServerSubject::from_http(balancer, server),
                    &service.name,
                    &balancer.pool,
                    index,
                    now,
                )
            })
        })
    }
}

pub(crate) fn drained_machines(servers: &[PoolMember<'_>]) -> BTreeSet<String> {
    let machines = servers.iter().filter_map(|it| it.subject.endpoint.drained_machine.load_full());
    machines.map(Arc::unwrap_or_clone).collect()
}

/// Evaluates each service once, however many routers share it.
pub(crate) struct ServiceVerdicts<'a> {
    state: &'a ControlPlaneState,
    changes: &'a Mutex<ChangeLog>,
    traffic: TrafficEvidence<'a>,
    now: Instant,
    cache: RefCell<HashMap<*const Service, Arc<Verdict>>>,
}

impl<'a> ServiceVerdicts<'a> {
    pub(crate) fn new(
        state: &'a ControlPlaneState,
        changes: &'a Mutex<ChangeLog>,
        traffic: TrafficEvidence<'a>,
        now: Instant,
    ) -> Self {
        Self { state, changes, traffic, now, cache: RefCell::default() }
    }

    pub(crate) fn for_service(&self, service: &Service) -> Arc<Verdict> {
        let key = std::ptr::from_ref(service);
        if let Some(cached) = self.cache.borrow().get(&key) {
            return Arc::clone(cached);
        }
        let mut verdict = self.evaluate(service);
        if verdict.state == State::Unchecked
            && self.traffic.has_served(service, SystemTime::UNIX_EPOCH)
        {
            verdict = Arc::new(Verdict::serving());
        }
        self.cache.borrow_mut().insert(key, Arc::clone(&verdict));
        verdict
    }

    fn evaluate(&self, service: &Service) -> Arc<Verdict> {
        let own = |verdict: Verdict| match verdict.is_problem() {
            true => Arc::new(verdict.with_object(ObjectKind::Services, &service.name)),
            false => Arc::new(verdict),
        };
        let members: Vec<Arc<Verdict>> = match &service.kind {
            ServiceKind::LoadBalancer(balancer) if balancer.servers.is_empty() => {
                let is_lost = lock(self.changes).has_lost_servers(
                    self.state,
                    ConfigObjectKind::Service,
                    &service.name,
                );
                return own(Verdict::without_servers(is_lost));
            }
            ServiceKind::LoadBalancer(_) => {
                let servers =
                    PoolMember::of_balancer(service, CoarseInstant::from_instant(self.now))
                        .filter(|server| server.is_in_rotation);
                servers.map(|server| own(server.subject.verdict(self.now))).collect()
            }
            ServiceKind::Internal(_) => return own(self.evaluate_local(service)),
            ServiceKind::Scripted(scripted) => {
                let files = self.evaluate_local(service);
                return if files.is_problem() {
                    own(files)
                } else {
                    self.for_service(&scripted.script_service)
                };
            }
            // Each upstream serves other locations, so none stands in for another.
            ServiceKind::Nginx(nginx) => {
                let upstreams = nginx.upstreams.iter().map(|upstream| self.for_service(upstream));
                return Verdict::worst(upstreams.filter(|it| !it.is_written_empty()))
                    .unwrap_or_else(|| {
                        let cause = "The files of an `nginx` service are not checked.";
                        own(Verdict::new(State::Unchecked, Code::UpstreamUnchecked, cause))
                    });
            }
            // The fallback gets nothing while the first service is reachable, even if it fails.
            ServiceKind::Failover(failover)
                if failover.fallback_statuses.iter().next().is_none()
                    && failover.service.reachability(CoarseInstant::from_instant(self.now))
                        < Reachability::Unreachable
                    && !self.for_service(&failover.fallback).is_problem() =>
            {
                return self.for_service(&failover.service);
            }
            _ => children(service).into_iter().map(|child| self.for_service(child)).collect(),
        };
        combine_member_verdicts(members).unwrap_or_else(|| own(Verdict::all_drained()))
    }

    /// Evaluates a service that responds from within the process.
    fn evaluate_local(&self, service: &Service) -> Verdict {
        let info = self.state.runtime.services.get(&*service.name);
        let Some(files) = info.and_then(|info| info.service.files.as_ref()) else {
            return Verdict::local_response();
        };
        // The trailing dot requires a directory and the permission to enter it.
        match std::fs::metadata(format!("{}/.", files.root)) {
            Ok(_) => index_file_verdict(files),
            Err(error) => {
                let cause = format!("The directory `{}` is not accessible: {error}.", files.root);
                Verdict::new(State::Error, Code::UpstreamDirectory, cause)
                    .with_fix("Create the directory, and make it readable for Ferrovia's user.")
            }
        }
    }
}

/// Evaluates an accessible directory. Only a check shows whether `hide` or a symlink denies a file.
fn index_file_verdict(files: &FileServer) -> Verdict {
    let mut paths = files.index.iter().map(|name| Path::new(&files.root).join(name));
    match paths
        .find(|path| files.scripts.is_empty() && path.is_file())
        .map(|path| (File::open(&path), path))
    {
        Some((Err(error), path)) => {
            let cause = format!("The index file `{}` is not readable: {error}.", path.display());
            Verdict::new(State::Error, Code::UpstreamIndex, cause)
                .with_fix("Make it readable for Ferrovia's user.")
        }
        Some((Ok(_), path)) if !path.is_symlink() && files.hide.is_empty() => {
            Verdict::new(State::Ok, Code::UpstreamLocal, "The index file is readable.")
        }
        None if files.listing => Verdict::local_response(),
        _ => Verdict::new(
            State::Unchecked,
            Code::UpstreamUnchecked,
            "No recent check or request has found a file.",
        ),
    }
}

impl Verdict {
    pub(crate) fn without_servers(is_lost: bool) -> Self {
        match is_lost {
            true => {
                Self::new(State::Error, Code::UpstreamEmpty, "The service has lost its servers.")
                    .with_fix("Add a server, or remove the router.")
            }
            false => {
                Self::new(State::Unchecked, Code::UpstreamEmpty, "The service has no servers.")
            }
        }
    }

    pub(crate) fn all_drained() -> Self {
        Self::new(
            State::Error,
            Code::UpstreamEmpty,
            "Every server is drained, in maintenance, or has weight 0.",
        )
    }

    /// Returns `true` for a service that is written without servers, or scaled to zero.
    pub(crate) fn is_written_empty(&self) -> bool {
        self.code == Code::UpstreamEmpty && self.state == State::Unchecked
    }

    pub(crate) fn serving() -> Self {
        Self::new(State::Ok, Code::UpstreamServing, "Requests succeeded within the last minute.")
    }

    pub(crate) fn local_response() -> Self {
        Self::new(State::Ok, Code::UpstreamLocal, "Ferrovia responds directly.")
    }
}

/// Combines members that share the load. Losing some of them is only a warning.
pub(crate) fn combine_member_verdicts(mut members: Vec<Arc<Verdict>>) -> Option<Arc<Verdict>> {
    if !members.iter().all(|member| member.is_written_empty()) {
        members.retain(|member| !member.is_written_empty());
    }
    let total = members.len();
    let failed = members.iter().filter(|member| member.state == State::Error).count();
    let mut worst = Verdict::worst(members)?;
    if failed > 0 && total > 1 {
        let worst = Arc::make_mut(&mut worst);
        worst.state = if failed < total { State::Warning } else { State::Error };
        worst.cause = format!("{} Affected upstreams: {failed} of {total}.", worst.cause).into();
    }
    Some(worst)
}

/// Returns the servers behind a router that have a health check.
pub(crate) fn health_checked_servers(
    router: &IndexedRouter,
) -> impl Iterator<Item = ServerSubject<'_>> {
    let balancers = router
        .service
        .iter()
        .flat_map(reachable_balancers)
        .filter_map(|service| service.load_balancer());
    balancers
        .flat_map(|balancer| {
            balancer.servers.iter().map(move |server| ServerSubject::from_http(balancer, server))
        })
        .filter(|server| server.has_health_check)
}

/// Returns probes for some of a router's servers in rotation.
pub(crate) fn connect_probes(router: &IndexedRouter) -> Vec<ConnectProbe> {
    let balancers =
        router.service.iter().flat_map(reachable_balancers).filter_map(|it| it.load_balancer());
    let probes = balancers.flat_map(|balancer| {
        let ready = balancer
            .servers
            .iter()
            .filter(|it| it.endpoint.overrides.admin_state() == AdminState::Ready);
        ready.filter_map(move |server| ConnectProbe::for_http(balancer, server))
    });
    probes.take(CHECKED_SERVERS_MAX).collect()
}

/// How long a single check verifies a site, or a server that has no health check.
pub(crate) const CHECK_RESULT_TTL: Duration = Duration::from_secs(60);
/// Servers per router that a check or a round of probes connects to.
pub(crate) const CHECKED_SERVERS_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use balance::HealthState;
    use routing::Outcome;

    use super::*;

    fn endpoint() -> Endpoint {
        Endpoint::new("127.0.0.1", 1, false, HealthState::default())
    }

    fn verdict_after(minutes: u64, endpoint: &Endpoint) -> Verdict {
        let name = "http://user:secret@127.0.0.1:1";
        let subject = ServerSubject { endpoint, name, has_health_check: false };
        subject.verdict(Instant::now() + Duration::from_secs(minutes * 60))
    }

    #[test]
    fn upstream_error_persists_until_a_success() {
        let endpoint = endpoint();
        endpoint.record_unreachable(SystemTime::UNIX_EPOCH, || "refused".into());
        let verdict = verdict_after(24 * 60, &endpoint);
        assert_eq!(verdict.state, State::Error);
        assert!(verdict.cause.ends_with("is unreachable: refused."), "{verdict:?}");
        assert!(!verdict.cause.contains("secret"), "{verdict:?}");
        endpoint.results.record_probe(Outcome::Passed);
        assert_eq!(verdict_after(0, &endpoint).state, State::Unchecked);
    }

    #[test]
    fn upstream_status_returns_to_unchecked_when_passed_probe_expires() {
        let endpoint = endpoint();
        endpoint.last_probe.set_passed_at(Some(Instant::now()));
        assert_eq!(verdict_after(0, &endpoint).state, State::Ok);
        assert_eq!(verdict_after(2, &endpoint).state, State::Unchecked);
    }

    #[test]
    fn unresolved_hostname_is_reported_without_traffic() {
        let endpoint = Endpoint::new("app.invalid", 80, false, HealthState::default());
        assert_eq!(verdict_after(0, &endpoint).code, Code::UpstreamUnresolved);
    }
}
