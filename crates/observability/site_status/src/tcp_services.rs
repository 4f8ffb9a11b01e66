//! The status of the TCP services that routers use.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use alerting::AlertKey;
use availability::{Decision, Signals, VisitorSignal};
use balance::CoarseInstant;
use config::decode_dynamic::ConfigObjectKind;
use control::ConnectProbe;
use routing::compile::RuntimeStatus;
use routing::layer4::{Layer4LoadBalancer, Layer4Service, Layer4ServiceKind};
use routing::qualify;
use telemetry::visits::VisitSubject;

use crate::code::Code;
use crate::evaluator::StatusEvaluator;
use crate::failed_instances::{Instances, with_instances};
use crate::lock;
use crate::upstream::{CHECKED_SERVERS_MAX, PoolMember, ServerSubject, combine_member_verdicts};
use crate::verdict::{State, Verdict};

pub(crate) struct TcpServiceStatus<'a> {
    pub(crate) name: String,
    pub(crate) key: AlertKey,
    pub(crate) verdict: Arc<Verdict>,
    pub(crate) decision: Decision,
    pub(crate) servers: Vec<PoolMember<'a>>,
    pub(crate) instances: Instances,
}

impl<'a> StatusEvaluator<'a> {
    /// Returns the problems of TCP services. A failing server is a warning while others work.
    pub fn tcp_service_problems(&self) -> Vec<Arc<Verdict>> {
        let failing = self.tcp_services().filter(|service| service.verdict.is_problem());
        failing
            .map(|it| Arc::new(Arc::unwrap_or_clone(it.verdict).with_tcp_service(&it.name)))
            .collect()
    }

    pub(crate) fn tcp_services(&self) -> impl Iterator<Item = TcpServiceStatus<'a>> {
        let runtime = &self.state.runtime;
        let used = runtime
            .tcp_routers
            .iter()
            .map(|(name, info)| qualify(&info.settings.service, name).into_owned());
        let mut names = BTreeSet::from_iter(used.filter(|name| find(runtime, name).is_some()));
        names.extend(self.index.failures.withdrawn_tcp_services.iter().cloned());
        names.into_iter().map(|name| self.evaluate_tcp(name))
    }

    fn evaluate_tcp(&self, name: String) -> TcpServiceStatus<'a> {
        let key = AlertKey::site(&format!("tcp:{name}"));
        let has_open_alert = self.open_alerts.contains(&key);
        let root = find(&self.state.runtime, &name);
        let now = self.now.coarse();
        let used = root.map(|it| balancers(it, Some(now))).unwrap_or_default();
        let balancers = root.map(|it| balancers(it, None)).unwrap_or_default();
        let mut servers = Vec::new();
        for &(service, balancer) in &balancers {
            for (index, server) in balancer.servers.iter().enumerate() {
                let has_health_check =
                    balancer.pool.health_checks().get(&server.endpoint).is_some();
                let subject = ServerSubject {
                    endpoint: &server.endpoint,
                    name: &server.address,
                    has_health_check,
                };
                let member = PoolMember::new(subject, service, &balancer.pool, index, now);
                servers.push(PoolMember {
                    has_probe: !server.endpoint.is_tls,
                    is_spare: member.is_spare || used.iter().all(|(other, _)| *other != service),
                    ..member
                });
            }
        }
        let names =
            BTreeSet::from_iter(balancers.iter().map(|(service, _)| *service).chain([&*name]));
        let failed = names.iter().filter_map(|name| self.index.failures.by_tcp_service.get(*name));
        let instances = Vec::from_iter(failed.flatten().cloned());
        let is_lost = |name: &&str| {
            lock(&self.probes.changes).has_lost_servers(
                self.state,
                ConfigObjectKind::TcpService,
                name,
            )
        };
        let members = servers.iter().filter(|server| server.is_in_rotation);
        let members = members.map(|server| Arc::new(server.subject.verdict(self.now.instant)));
        let verdict = combine_member_verdicts(members.collect()).unwrap_or_else(|| {
            Arc::new(match servers.is_empty() {
                true => Verdict::without_servers(names.iter().any(is_lost)),
                false => Verdict::all_drained(),
            })
        });
        let mut verdict = with_instances(verdict, servers.len(), &instances, has_open_alert);
        let is_unreachable = verdict.state == State::Error;
        let signals = Signals {
            is_unreachable,
            delay_ms: self.delay_ms(),
            has_open_alert,
            ..Signals::default()
        };
        let subject = VisitSubject::TcpService(name.as_str().into());
        let (decision, _) = self.apply_rule(subject, "", None, signals);
        if matches!(decision.visitors, VisitorSignal::Failing { .. })
            && !is_unreachable
            && !servers.is_empty()
        {
            let cause = "The servers accept connections, but no longer respond.";
            verdict = Arc::new(Verdict::new(State::Error, Code::UpstreamFailing, cause));
        }
        TcpServiceStatus { name, key, verdict, decision, servers, instances }
    }
}

pub(crate) fn connect_probes(runtime: &RuntimeStatus, name: &str) -> Vec<ConnectProbe> {
    let servers = find(runtime, name)
        .into_iter()
        .flat_map(|service| balancers(service, None))
        .flat_map(|(_, balancer)| &balancer.servers);
    servers.filter_map(|server| ConnectProbe::for_tcp(server)).take(CHECKED_SERVERS_MAX).collect()
}

fn find<'a>(runtime: &'a RuntimeStatus, name: &str) -> Option<&'a Layer4Service> {
    Some(&runtime.tcp_services.get(name)?.compiled.as_ref()?.0)
}

/// With `used_at`, omits the fallbacks that get no connections at that time.
fn balancers(
    service: &Layer4Service,
    used_at: Option<CoarseInstant>,
) -> Vec<(&str, &Layer4LoadBalancer)> {
    let mut found = Vec::new();
    let mut pending = vec![service];
    let mut seen = HashSet::new();
    while let Some(service) = pending.pop() {
        let children = match &service.kind {
            Layer4ServiceKind::LoadBalancer(balancer) => {
                found.push((&*service.name, &**balancer));
                continue;
            }
            Layer4ServiceKind::Weighted(weighted) => &weighted.services[..],
            Layer4ServiceKind::Failover(all)
                if used_at.is_none_or(|now| service.uses_fallback(now)) =>
            {
                all
            }
            Layer4ServiceKind::Failover(all) => &all[..1],
        };
        pending.extend(
            children.iter().filter(|child| seen.insert(Arc::as_ptr(child))).map(Arc::as_ref),
        );
    }
    found
}
