//! Translates conditions on `nbsrv` and `srv_is_up`. No matcher sees the health of servers, so they
//! become failover services.

use config::dynamic::{Failover, HealthCheck, Service, StaticResponse, TcpFailover, TcpService};

use crate::condition::{Condition, RuleProtocol};
use crate::haproxy::Reader;
use crate::haproxy::acl::{AclContext, UP_MATCHER};
use crate::haproxy::bind::BindAddress;
use crate::haproxy::parse::Line;
use crate::haproxy::proxy_section::ProxySection;
use crate::haproxy::servers::Pool;
use crate::middleware_steps::{MiddlewareStep, add_middlewares};
use crate::rule_flattening::FlowEffect;
use crate::source_files::SourceSpan;

/// A test of `backend` or `backend/server`. The backend is empty for the current one.
#[derive(Clone)]
pub(super) struct AvailabilityTest {
    pub(super) subject: String,
    pub(super) is_up: bool,
}

/// Splits the condition of a line into the part on the request, and the one availability test that
/// it requires.
pub(super) fn split_availability(
    conditions: &mut AclContext<'_>,
    line: &Line,
) -> Option<(Condition, AvailabilityTest)> {
    let (rest, mut tests) = split_conjunction(conditions, line)?;
    tests.pop().filter(|_| tests.is_empty()).map(|test| (rest, test))
}

fn split_conjunction(
    conditions: &mut AclContext<'_>,
    line: &Line,
) -> Option<(Condition, Vec<AvailabilityTest>)> {
    conditions.tests_availability = true;
    let parts = match conditions.translate_condition(line) {
        Condition::All(parts) => parts,
        other => vec![other],
    };
    conditions.tests_availability = false;
    let (tests, rest): (Vec<_>, Vec<_>) =
        parts.into_iter().partition(|it| it.has_matcher(&[UP_MATCHER]));
    let parse = |test: Condition| {
        let is_up = !matches!(test, Condition::Not(_));
        match if is_up { test } else { test.negate() } {
            Condition::Is(_, mut names) => Some(AvailabilityTest { subject: names.pop()?, is_up }),
            _ => None,
        }
    };
    let rest = Some(Condition::all(rest)).filter(Condition::is_translatable)?;
    Some((rest, tests.into_iter().map(parse).collect::<Option<_>>()?))
}

impl Reader<'_> {
    /// Returns a service that uses the first available one of `chain`.
    pub(super) fn add_failover(
        &mut self,
        protocol: RuleProtocol,
        chain: Vec<Pool>,
        span: &SourceSpan,
    ) -> Option<Pool> {
        chain.into_iter().rev().reduce(|next, first| {
            if first.name == next.name || !self.detects_failure(protocol, &first, span) {
                return first;
            }
            let names = [format!("{}-or-{}", first.name, next.name)];
            let (service, fallback) = (first.name, next.name);
            let name = match protocol {
                RuleProtocol::Tcp => {
                    let failover = Some(TcpFailover { service, fallback });
                    let service = TcpService { failover, ..Default::default() };
                    self.model.add_tcp_service(&names, &service, span)
                }
                RuleProtocol::Http => {
                    let failover = self.http_failover(service, fallback);
                    self.model.add_service(&names, &failover, span)
                }
            };
            Pool { name, can_fail: next.can_fail }
        })
    }

    /// Returns the backend that is up exactly if the subject of a test is.
    pub(super) fn find_tested_backend<'p, 'a>(
        &self,
        proxy: &ProxySection<'_>,
        proxies: &'p [ProxySection<'a>],
        test: &AvailabilityTest,
    ) -> Option<&'p ProxySection<'a>> {
        let (name, server) = test.subject.split_once('/').unwrap_or((&test.subject, ""));
        let backend =
            self.find_backend(proxies, if name.is_empty() { proxy.name() } else { name })?;
        let mut servers = backend.lines().filter(|it| it.is_server());
        (server.is_empty() || servers.all(|it| it.peek(1) == server)).then_some(backend)
    }

    /// Returns the handling of `monitor-uri`, if `monitor fail` can change its response.
    pub(super) fn translate_monitor_fail(
        &mut self,
        proxy: &ProxySection<'_>,
        proxies: &[ProxySection<'_>],
        bind: &BindAddress,
    ) -> Option<FlowEffect> {
        let mut conditions = self.acl_context(bind);
        conditions.define(proxy.lines());
        let mut effect = None;
        for line in proxy.lines().filter(|it| it.consume_prefix(&["monitor", "fail"])) {
            let split = split_conjunction(&mut conditions, line);
            let tests = split.filter(|it| it.0 == Condition::Always && effect.is_none());
            let backends: Option<Vec<_>> = tests.and_then(|(_, tests)| {
                let find = |it: &AvailabilityTest| {
                    self.find_tested_backend(proxy, proxies, it).filter(|_| !it.is_up)
                };
                tests.iter().map(find).collect()
            });
            match backends {
                Some(backends) => effect = self.add_monitor(proxy, &backends, bind, &line.span),
                None if conditions.facts.first_unsupported.as_deref() == Some("stopping") => {
                    let reason = "monitor-uri returns 200 during shutdown";
                    self.report.mark_missing(&line.span, reason, "use the ping endpoint");
                }
                None => self.report_selection_gap(line, "this condition of monitor fail"),
            }
        }
        effect
    }

    /// Responds with 200 while one of the backends is up, and with 503 otherwise.
    fn add_monitor(
        &mut self,
        proxy: &ProxySection<'_>,
        backends: &[&ProxySection<'_>],
        bind: &BindAddress,
        span: &SourceSpan,
    ) -> Option<FlowEffect> {
        self.report.mark_equivalent(span, &["http.services.*.failover"]);
        let mut chain = Vec::new();
        for backend in backends {
            let Some(pool) = self.add_backend_service(backend, bind) else { continue };
            self.detects_failure(RuleProtocol::Http, &pool, span).then_some(())?;
            let steps = [MiddlewareStep::respond(200, span)];
            // This service has the health of the pool, but its middleware responds first.
            let middlewares = add_middlewares(&mut self.model, proxy.name(), &steps);
            let names = [format!("{}-is-up", pool.name)];
            let probe = Service { middlewares, ..self.http_failover(pool.name.clone(), pool.name) };
            let name = self.model.add_service(&names, &probe, span);
            chain.push(Pool { name, can_fail: pool.can_fail });
        }
        let response =
            StaticResponse { body: Some("no server is up".to_owned()), ..Default::default() };
        chain.push(self.add_static_service("unavailable", response, span));
        self.add_failover(RuleProtocol::Http, chain, span).map(|it| FlowEffect::Serve(it.name))
    }

    pub(super) fn add_static_service(
        &mut self,
        name: &str,
        response: StaticResponse,
        span: &SourceSpan,
    ) -> Pool {
        let service = Service { answer: Some(response), ..Default::default() };
        Pool { name: self.model.add_service(&[name.to_owned()], &service, span), can_fail: false }
    }

    /// Returns `true` if a pool can fail, and a failover service would notice.
    fn detects_failure(&mut self, protocol: RuleProtocol, pool: &Pool, span: &SourceSpan) -> bool {
        let is_noticed = protocol == RuleProtocol::Tcp || self.model.reports_health(&pool.name);
        if pool.can_fail && !is_noticed {
            let reason = format!("nothing takes over from {}: it has no health check", pool.name);
            self.report.mark_broken(span, &reason, "add check to its servers, and import again");
        }
        pool.can_fail && is_noticed
    }

    fn http_failover(&self, service: String, fallback: String) -> Service {
        let health_check = self.model.reports_health(&fallback).then(HealthCheck::default);
        let failover = Failover { service, fallback, health_check, errors: None };
        Service { failover: Some(failover), ..Default::default() }
    }
}
