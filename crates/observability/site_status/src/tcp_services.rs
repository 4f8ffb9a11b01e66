//! The status of the TCP services that routers use.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Instant;

use availability::{Decision, Signals, VisitorSignal};
use balance::AdminState;
use control::ConnectProbe;
use routing::compile::RuntimeStatus;
use routing::layer4::{Layer4LoadBalancer, Layer4Service, Layer4ServiceKind};
use routing::qualify;
use telemetry::visits::VisitSubject;

use crate::evaluator::StatusEvaluator;
use crate::upstream::{CHECKED_SERVERS_MAX, ServerSubject, combine_member_verdicts};
use crate::verdict::{State, Verdict};

impl StatusEvaluator<'_> {
    /// Returns the outages of TCP services that the status of no single server shows.
    pub fn tcp_service_outages(&self) -> Vec<Arc<Verdict>> {
        let verdicts = in_use(&self.state.runtime).map(|service| evaluate(self, service).0);
        verdicts
            .filter(|verdict| verdict.state == State::Error && verdict.object.is_some())
            .collect()
    }
}

pub(crate) fn in_use(runtime: &RuntimeStatus) -> impl Iterator<Item = &Layer4Service> {
    let names =
        runtime.tcp_routers.iter().map(|(name, info)| qualify(&info.settings.service, name));
    BTreeSet::from_iter(names).into_iter().filter_map(|name| find(runtime, &name))
}

pub(crate) fn alert_subject(service: &Layer4Service) -> String {
    format!("tcp:{}", service.name)
}

pub(crate) fn evaluate(
    status: &StatusEvaluator<'_>,
    service: &Layer4Service,
) -> (Arc<Verdict>, Decision) {
    let now = Instant::now();
    let mut members = Vec::new();
    for balancer in balancers(service) {
        for server in balancer
            .servers
            .iter()
            .filter(|server| server.endpoint.overrides.admin_state() == AdminState::Ready)
        {
            let has_health_check = balancer.pool.health_checks().get(&server.endpoint).is_some();
            members.push(Arc::new(
                ServerSubject {
                    endpoint: &server.endpoint,
                    name: &server.address,
                    has_health_check,
                }
                .verdict(now),
            ));
        }
    }
    let outage = |code, cause: &'static str| {
        Arc::new(Verdict::new(State::Error, code, cause).with_tcp_service(&service.name))
    };
    let servers = combine_member_verdicts(members)
        .unwrap_or_else(|| outage("upstream-empty", "The service has no servers."));
    let is_unreachable = servers.state == State::Error;
    let signals = status.with_alert_signals(
        &alert_subject(service),
        Signals { is_unreachable, ..Signals::default() },
    );
    let (decision, _) = status.probes.visitors.decide(
        VisitSubject::TcpService(Arc::clone(&service.name)),
        "",
        None,
        signals,
    );
    match decision.visitors {
        VisitorSignal::Failing { .. } if !is_unreachable => (
            outage("upstream-failing", "The servers accept connections, but no longer respond."),
            decision,
        ),
        _ => (servers, decision),
    }
}

pub(crate) fn connect_probes(runtime: &RuntimeStatus, name: &str) -> Vec<ConnectProbe> {
    let servers =
        find(runtime, name).into_iter().flat_map(balancers).flat_map(|balancer| &balancer.servers);
    servers.filter_map(|server| ConnectProbe::for_tcp(server)).take(CHECKED_SERVERS_MAX).collect()
}

fn find<'a>(runtime: &'a RuntimeStatus, name: &str) -> Option<&'a Layer4Service> {
    Some(&runtime.tcp_services.get(name)?.compiled.as_ref()?.0)
}

fn balancers(service: &Layer4Service) -> Vec<&Layer4LoadBalancer> {
    let mut found = Vec::new();
    let mut pending = vec![service];
    let mut seen = HashSet::new();
    while let Some(service) = pending.pop() {
        let children = match &service.kind {
            Layer4ServiceKind::LoadBalancer(balancer) => {
                found.push(&**balancer);
                continue;
            }
            Layer4ServiceKind::Weighted(weighted) => &weighted.services[..],
            Layer4ServiceKind::Failover(services) => services,
        };
        pending.extend(
            children.iter().filter(|child| seen.insert(Arc::as_ptr(child))).map(Arc::as_ref),
        );
    }
    found
}
