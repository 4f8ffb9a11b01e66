//! Translates frontends in TCP mode.

use config::dynamic::TcpRouterTls;

use crate::condition::{Condition, RuleProtocol};
use crate::haproxy::access_heuristics::reads_health;
use crate::haproxy::acl::TLS_MATCHER;
use crate::haproxy::action_classes::target_variable;
use crate::haproxy::availability::split_availability;
use crate::haproxy::backend_selection::Target;
use crate::haproxy::bind::BindAddress;
use crate::haproxy::client_address::{ConnectionPeers, SrcAddress};
use crate::haproxy::keyword_allowlist::action_rejection_cause;
use crate::haproxy::proxy_section::ProxySection;
use crate::haproxy::use_server::ServerRoute;
use crate::haproxy::{Reader, RuleScope};
use crate::model::RoutingRule;
use crate::source_files::{ParseError, SourceSpan};
use crate::yaml::YamlValue;

impl Reader<'_> {
    pub(super) fn translate_tcp_frontend(
        &mut self,
        proxy: &ProxySection<'_>,
        proxies: &[ProxySection<'_>],
    ) {
        for bind in self.translate_binds(proxy) {
            self.scope = RuleScope::default();
            let choices = self.tcp_routes(proxy, proxies, &bind);
            // A router needs a service even if no connection reaches it.
            let any_service = choices.iter().find_map(|it| it.service.clone()).or_else(|| {
                let mut others = proxies.iter().filter(|it| it.is_tcp());
                Some(others.find_map(|it| self.add_backend_service(it, &bind))?.name)
            });
            let Some(any_service) = &any_service else { continue };
            let asks_for_tls = choices.iter().any(|choice| tests_tls(&choice.condition));
            // A router matches either TLS or non-TLS connections, unless no router on the port uses
            // TLS.
            let kinds = match (bind.is_tls, asks_for_tls) {
                (true, _) => vec![(true, Some(bind.router_tls().unwrap_or_default()))],
                (false, true) => {
                    let tls = TcpRouterTls { passthrough: true, ..Default::default() };
                    vec![(true, Some(YamlValue::from_config(&tls))), (false, None)]
                }
                (false, false) => vec![(false, None)],
            };
            for (has_tls, tls) in kinds {
                for choice in &choices {
                    let condition = specialize_for_tls(&choice.condition, has_tls);
                    let is_last = condition == Condition::Always;
                    self.add_tcp_rule(proxy, any_service, &bind, choice, condition, tls.as_ref());
                    if is_last {
                        break;
                    }
                }
            }
        }
    }

    /// Translates the deny rules and backend selection of a frontend.
    fn tcp_routes(
        &mut self,
        proxy: &ProxySection<'_>,
        proxies: &[ProxySection<'_>],
        bind: &BindAddress,
    ) -> Vec<ServerRoute> {
        let mut routes =
            Vec::from_iter(bind.denied_clients().map(|it| deny(it, &proxy.section.header.span)));
        routes.extend(self.translate_reject_rules(
            proxy,
            bind,
            &["connection", "session", "content"],
        ));
        let choices = self.select_backends(proxy, proxies, bind);
        for (index, choice) in choices.iter().enumerate() {
            let (span, outer) = (&choice.line.span, self.scope.clone());
            let (mut inner, mut service) = (Vec::new(), None);
            match choice.target {
                Target::Unavailable if index + 1 == choices.len() => break,
                Target::Denied | Target::Unavailable => {}
                // HAProxy switches to HTTP here, and that backend's rules apply.
                Target::Backend(backend) if !backend.is_tcp() => {
                    let reason = "connections are closed: the backend is in HTTP mode and the frontend is not";
                    let hint = "set mode http in the frontend, and import again";
                    self.report.mark_fail_closed(span, reason, hint);
                }
                Target::Backend(backend) => {
                    if !backend.is(proxy) {
                        inner = self.translate_reject_rules(backend, bind, &["content"]);
                    }
                    if let Some(pool) = self.add_choice_service(backend, choice, bind) {
                        inner.extend(self.translate_server_routes(backend, bind, &pool));
                        service = Some(pool.name);
                    }
                }
            }
            self.scope = outer;
            inner.push(ServerRoute { condition: Condition::Always, service, span: span.clone() });
            for route in inner {
                routes.push(ServerRoute {
                    condition: choice.condition.and(&route.condition),
                    ..route
                });
            }
        }
        routes
    }

    /// Translates the rules that reject connections. An `accept` ends its rule set.
    fn translate_reject_rules(
        &mut self,
        proxy: &ProxySection<'_>,
        bind: &BindAddress,
        kinds: &[&str],
    ) -> Vec<ServerRoute> {
        let mut conditions = self.acl_context(bind);
        conditions.define(proxy.lines());
        let mut refusals = Vec::from_iter(
            self.report_rejected_lines(proxy).map(|line| deny(Condition::Always, &line.span)),
        );
        for kind in kinds {
            conditions.src_address = match (*kind, bind.peers) {
                ("connection", ConnectionPeers::Known) => continue,
                ("connection", ConnectionPeers::Hidden) => SrcAddress::Unknown,
                _ => bind.src_address,
            };
            let mut accepted = Condition::Never;
            let mut unknown = None;
            for line in proxy.lines().filter(|line| line.consume_prefix(&["tcp-request", kind])) {
                let span = &line.span;
                let rejection = action_rejection_cause(line);
                if let Some(cause) = &rejection {
                    self.report.mark_fail_closed(
                        span,
                        &format!("denies matching connections: {cause}"),
                        "add a rule for the connections that should be allowed",
                    );
                }
                let is_refusal = rejection.is_some()
                    || ["reject", "silent-drop"].contains(&line.consume_word(2));
                if !is_refusal && line.consume_word(2) != "accept" {
                    if let Some(variable) = target_variable(line.peek(2)) {
                        self.set_variable(line, variable, &mut conditions);
                        // Connections that were accepted earlier do not get the value.
                        if accepted != Condition::Never {
                            self.scope.variables.remove(variable);
                        }
                    }
                    self.report.mark_unneeded(span);
                    continue;
                }
                let condition = conditions.translate_condition(line);
                if let Some(name) = &conditions.facts.first_undefined_acl {
                    self.parse_errors
                        .push(ParseError::with_span(span, format!("unknown acl {name:?}")));
                    continue;
                }
                unknown = unknown.or(conditions.facts.first_unsupported.take());
                if !is_refusal {
                    self.report.mark_equivalent(span, &["tcp.routers.*.rule"]);
                    accepted = Condition::any([accepted, condition]);
                    continue;
                }
                let refused = condition.and(&accepted.clone().negate());
                let condition = refused.over_approximate();
                let unknown = unknown.as_deref().unwrap_or("this");
                match (refused.is_translatable(), &condition) {
                    (true, _) => self.report.mark_equivalent(span, &["tcp.routers.*.rule"]),
                    // Without any server, the connection is closed anyway.
                    (false, Condition::Never) if reads_health(unknown) => {
                        match split_availability(&mut conditions, line) {
                            Some((_, test))
                                if !test.is_up && is_only_backend(proxy, &test.subject) =>
                            {
                                self.report.mark_unneeded(span)
                            }
                            _ => self.report_selection_gap(line, unknown),
                        }
                    }
                    (false, Condition::Never) => {
                        let reason = format!("the rule is skipped: {unknown} is not supported");
                        self.report.mark_missing(span, &reason, "");
                    }
                    (false, _) => {
                        let reason = format!("denies all connections: {unknown} is not supported");
                        self.report.mark_fail_closed(
                            span,
                            &reason,
                            "add a rule for the connections that should be allowed",
                        );
                    }
                }
                refusals.push(deny(condition, span));
            }
        }
        refusals
    }

    fn add_tcp_rule(
        &mut self,
        proxy: &ProxySection<'_>,
        any_service: &str,
        bind: &BindAddress,
        choice: &ServerRoute,
        condition: Condition,
        tls: Option<&YamlValue>,
    ) {
        if condition == Condition::Never {
            return;
        }
        let (name, service, middlewares) = match &choice.service {
            Some(service) => (service.as_str(), service.clone(), Vec::new()),
            None => ("refused", any_service.to_owned(), vec![self.add_tcp_deny_all(&choice.span)]),
        };
        let rule = RoutingRule {
            site: proxy.name().to_owned(),
            name: name.to_owned(),
            span: choice.span.clone(),
            protocol: RuleProtocol::Tcp,
            listener_indexes: vec![bind.listener_index],
            condition,
            middlewares,
            service,
            tls: tls.cloned(),
        };
        let is_same = |known: &&mut RoutingRule| {
            known.span == rule.span
                && known.condition == rule.condition
                && known.tls == rule.tls
                && known.service == rule.service
                && known.middlewares == rule.middlewares
        };
        // The merged rule must not precede another rule of this listener.
        let rules = self.model.rules.iter_mut().rev();
        match rules
            .take_while(|it| !it.listener_indexes.contains(&bind.listener_index))
            .find(is_same)
        {
            Some(known) => known.listener_indexes.push(bind.listener_index),
            None => self.model.rules.push(rule),
        }
    }
}

fn deny(condition: Condition, span: &SourceSpan) -> ServerRoute {
    ServerRoute { condition, service: None, span: span.clone() }
}

/// Returns `true` if a section sends all its connections to the backend `name`, or to itself if
/// that is empty.
fn is_only_backend(proxy: &ProxySection<'_>, name: &str) -> bool {
    let name = if name.is_empty() { proxy.name() } else { name };
    let mut rules = proxy.lines().filter(|it| it.peek(0).ends_with("_backend"));
    rules.all(|it| it.peek(1) == name)
        && (proxy.section.kind() == "frontend" || proxy.name() == name)
}

fn tests_tls(condition: &Condition) -> bool {
    match condition {
        Condition::All(inner) | Condition::Any(inner) => inner.iter().any(tests_tls),
        Condition::Not(inner) => tests_tls(inner),
        Condition::Is(matcher, _) => {
            [TLS_MATCHER, "ALPN"].contains(matcher) || matcher.starts_with("HostSNI")
        }
        _ => false,
    }
}

/// Specializes a condition for TLS or non-TLS connections. The latter have no SNI.
fn specialize_for_tls(condition: &Condition, has_tls: bool) -> Condition {
    let inner = |it: &Condition| specialize_for_tls(it, has_tls);
    match condition {
        Condition::All(all) => Condition::all(all.iter().map(inner)),
        Condition::Any(all) => Condition::any(all.iter().map(inner)),
        Condition::Not(not) => inner(not).negate(),
        Condition::Is(TLS_MATCHER, _) if has_tls => Condition::Always,
        Condition::Is(..) if !has_tls && tests_tls(condition) => Condition::Never,
        other => other.clone(),
    }
}
