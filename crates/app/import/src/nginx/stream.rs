//! Translates `stream` blocks (TCP proxying).

use config::Duration;
use config::dynamic::{
    ProxyProtocol, TcpRouterTls, TcpServer, TcpServersLoadBalancer, TcpServersTransport,
};
use nginx::parse::Directive;
use util::CompactSort;

use crate::condition::{Condition, RuleProtocol};
use crate::model::{RoutingRule, sanitize_name};
use crate::nginx::Reader;
use crate::nginx::connection_directives::{is_omitted_in_stream, stream_error};
use crate::nginx::directive_inheritance::DirectiveScope;
use crate::nginx::listen::{UNMATCHABLE_RANGE, WildcardPorts, parse_host_and_port};
use crate::nginx::regex_syntax::{to_go_regex, wildcard_to_regex};
use crate::nginx::server_group::inherit_resolver;
use crate::nginx::server_name_precedence::{NameRank, ServerName};
use crate::nginx::upstream::{UNIX_SOCKET_PREFIX, parse_duration};
use crate::source_files::SourceSpan;
use crate::typed_config::to_strings;
use crate::yaml::YamlValue;

impl Reader<'_> {
    pub(super) fn translate_stream(&mut self, lines: &[Directive]) {
        let find = |kind: &str, name: &str, at: usize| {
            lines.iter().find(|it| it.name() == kind && it.word(at) == name)
        };
        let resolver = lines.iter().find(|it| it.name() == "resolver");
        let servers: Vec<_> = lines.iter().filter(|it| it.name() == "server").collect();
        let ports = WildcardPorts::new(&servers, &DirectiveScope::default(), RuleProtocol::Tcp);
        for block in servers {
            self.report.mark_equivalent(&block.span, &["tcp.routers"]);
            let scope = DirectiveScope::default().with_block(lines).with_block(block.children());
            let Some(pass) = block.children().iter().find(|it| it.name() == "proxy_pass") else {
                self.report.mark_broken(&block.span, "skipped: the server has no proxy_pass", "");
                continue;
            };
            self.report.mark_equivalent(&pass.span, &["tcp.services"]);
            let Some((listen_sockets, port)) = self.add_stream_listeners(block, &scope, &ports)
            else {
                continue;
            };
            let target = pass.word(1);
            let map = target.strip_prefix('$').and_then(|_| find("map", target, 2));
            for (condition, target, span) in self.resolve_stream_targets(pass, map) {
                // nginx closes connections for which the map has no upstream.
                let is_nowhere = target.is_empty();
                let target = if is_nowhere { PLACEHOLDER_ADDRESS.to_owned() } else { target };
                let group = find("upstream", &target, 1).map(|it| inherit_resolver(it, resolver));
                let service = self.add_stream_service(&target, group.as_ref(), &scope, &span);
                let middlewares = match is_nowhere {
                    true => self.add_stream_allowlist(vec![UNMATCHABLE_RANGE], &span),
                    false => self.translate_stream_access(&scope),
                };
                let name = sanitize_name(if target.contains(':') { &port } else { &target });
                // A port with `ssl` terminates TLS. Other ports pass it through.
                let (with_tls, without): (Vec<usize>, Vec<usize>) = listen_sockets
                    .iter()
                    .copied()
                    .partition(|listen_socket| self.model.listeners[*listen_socket].is_tls);
                let taken_off = (!with_tls.is_empty()).then(|| {
                    self.add_stream_certificates(&scope);
                    self.add_stream_tls_options(&scope, &port)
                });
                let passed_on =
                    map.map(|_| TcpRouterTls { passthrough: true, ..TcpRouterTls::default() });
                // Other protocols than TLS have the empty name, so they get the default upstream.
                let is_default = condition == Condition::Always
                    && map.is_some_and(|it| !it.children().iter().any(|it| it.name().is_empty()));
                let plain = if is_default { without.clone() } else { Vec::new() };
                for (listen_sockets, tls) in
                    [(with_tls, taken_off), (without, passed_on), (plain, None)]
                {
                    self.model.rules.extend((!listen_sockets.is_empty()).then(|| RoutingRule {
                        site: "tcp".to_owned(),
                        name: name.clone(),
                        span: span.clone(),
                        protocol: RuleProtocol::Tcp,
                        listener_indexes: listen_sockets,
                        condition: condition.clone(),
                        middlewares: middlewares.clone(),
                        service: service.clone(),
                        tls: tls.as_ref().map(YamlValue::from_config),
                    }));
                }
            }
        }
    }

    /// Returns the upstreams of a `proxy_pass` with their conditions, in match order.
    fn resolve_stream_targets(
        &mut self,
        pass: &Directive,
        map: Option<&Directive>,
    ) -> Vec<(Condition, String, SourceSpan)> {
        let target = pass.word(1);
        // Each name in the map gets a rule. The default comes last.
        let mut ranked = Vec::new();
        let (mut default, mut lacks_name) = (None, false);
        match map {
            Some(map) if map.word(1) == "$ssl_preread_server_name" => {
                self.report.mark_equivalent(&map.span, &["tcp.routers.*.rule"]);
                for line in map.children().iter().filter(|it| it.words.len() == 2) {
                    self.report.mark_equivalent(&line.span, &["tcp.routers.*.rule"]);
                    let (name, mut to) = (line.name(), line.word(1).to_owned());
                    if to.trim_end_matches(CLIENT_PORT).contains('$') {
                        self.report_variable_upstream(&line.span);
                        to.clear();
                    }
                    if name == "default" {
                        default = Some((Condition::Always, to, line.span.clone()));
                        continue;
                    }
                    if name.is_empty() {
                        // Such clients could send any name and reach the default upstream
                        // anyway.
                        let reason = "clients without SNI go to the default upstream";
                        self.report.mark_broken(&line.span, reason, "add a router without tls");
                        continue;
                    }
                    let Some(condition) = sni_condition(name) else {
                        let reason =
                            "unlisted names are denied: this name pattern is not supported";
                        self.report.mark_fail_closed(
                            &line.span,
                            reason,
                            "add a HostSNIRegexp rule",
                        );
                        lacks_name = true;
                        continue;
                    };
                    let names = ServerName::parse(name, ranked.len());
                    let rank = names.last().map_or(NameRank::Exact, ServerName::rank);
                    ranked.push((rank, (condition, to, line.span.clone())));
                }
            }
            None if !target.trim_end_matches(CLIENT_PORT).contains('$') => {
                default = Some((Condition::Always, target.to_owned(), pass.span.clone()));
            }
            _ => self.report_variable_upstream(&pass.span),
        }
        // A map has the precedence of `server_name`.
        ranked.compact_sort_by_key(|(rank, _)| *rank);
        ranked
            .into_iter()
            .map(|(_, target)| target)
            .chain(default.filter(|_| !lacks_name))
            .collect()
    }

    fn report_variable_upstream(&mut self, span: &SourceSpan) {
        let reason = "connections are closed: the upstream depends on an unsupported value";
        self.report.mark_broken(span, reason, "add a router for each upstream");
        self.report.add_deny_status(span, 0);
    }

    fn add_stream_certificates(&mut self, scope: &DirectiveScope<'_>) {
        self.add_certificates(scope);
        let Some(line) = scope.get("ssl_certificate") else { return };
        let cert = self.resolve_path(line.word(1));
        let own = self.model.certificates.iter().find(|it| it.cert == cert).cloned();
        let default = &mut self.model.default_certificate;
        if default.is_none() {
            *default = own;
        } else if *default != own {
            let reason = "clients without SNI get the default certificate";
            self.report.mark_approximate(&line.span, reason);
        }
    }

    fn add_stream_listeners(
        &mut self,
        block: &Directive,
        scope: &DirectiveScope<'_>,
        ports: &WildcardPorts,
    ) -> Option<(Vec<usize>, String)> {
        let mut listener_indexes = Vec::new();
        let mut name = String::new();
        for line in block.children().iter().filter(|it| it.name() == "listen") {
            if line.has_argument("udp") || line.word(1).starts_with("unix:") {
                let reason = "this listener is skipped: only TCP is imported";
                self.report.mark_broken(&line.span, reason, "see docs/tcp-udp.md");
                continue;
            }
            let (_, port) = parse_host_and_port(line);
            let (listen_socket, _) = self.ensure_entry_point(line, &format!("tcp-{port}"), ports);
            self.model.listeners[listen_socket].protocol = RuleProtocol::Tcp;
            self.model.listeners[listen_socket].is_tls |= line.has_argument("ssl");
            if line.has_argument("proxy_protocol") {
                let lines = scope.get_all(&["set_real_ip_from"]);
                let key = "entryPoints.*.proxyProtocol.trustedIPs";
                lines.iter().for_each(|it| self.report.mark_equivalent(&it.span, &[key]));
                let balancers = lines.iter().map(|it| it.word(1)).filter(|it| *it != "unix:");
                let trusted =
                    self.translate_proxy_protocol(line, balancers.map(str::to_owned).collect());
                self.model.listeners[listen_socket].proxy_protocol.get_or_insert(trusted);
            }
            port.clone_into(&mut name);
            if !listener_indexes.contains(&listen_socket) {
                listener_indexes.push(listen_socket);
            }
        }
        (!listener_indexes.is_empty()).then_some((listener_indexes, format!("port-{name}")))
    }

    fn add_stream_service(
        &mut self,
        target: &str,
        group: Option<&Directive>,
        scope: &DirectiveScope<'_>,
        span: &SourceSpan,
    ) -> String {
        let defaults = TcpServersTransport::default();
        let connect = scope.first_argument("proxy_connect_timeout").and_then(parse_duration);
        let tls = scope.get("proxy_ssl").filter(|it| it.word(1) == "on").map(|line| {
            self.report.mark_equivalent(&line.span, &["tcp.serversTransports.*.tls"]);
            self.translate_upstream_tls("proxy", group.map(|it| it.word(1)), scope)
        });
        let transport = TcpServersTransport {
            tls,
            dial_timeout: connect.unwrap_or(defaults.dial_timeout),
            proxy_protocol: scope.is_on("proxy_protocol").then_some(ProxyProtocol { version: 1 }),
            ..defaults
        };
        let mut balancer = match group {
            Some(block) => self.translate_stream_group(block, scope),
            None => {
                let port = scope.get("listen").map_or("", |it| parse_host_and_port(it).1);
                let port = port.split_once('-').map_or(port, |(first, _)| first);
                let server = TcpServer {
                    address: target.replace(CLIENT_PORT, &format!(":{port}")),
                    use_client_port: target.ends_with(CLIENT_PORT),
                    ..TcpServer::default()
                };
                TcpServersLoadBalancer { servers: vec![server], ..Default::default() }
            }
        };
        if balancer.servers.iter().any(|it| it.address.starts_with(UNIX_SOCKET_PREFIX)) {
            let reason = "the server is skipped: TCP services do not support Unix sockets";
            self.report.mark_broken(span, reason, "give the server a TCP address and port");
        }
        balancer.servers.iter_mut().for_each(|it| it.tls = transport.tls.is_some());
        let idle = scope.get("proxy_timeout").and_then(|line| {
            self.report.mark_equivalent(&line.span, &["tcp.services.*.loadBalancer.idleTimeout"]);
            parse_duration(line.word(1))
        });
        balancer.idle_timeout = idle.unwrap_or(DEFAULT_PROXY_TIMEOUT);
        let name = target.split(':').next().unwrap_or_default().to_owned();
        self.model.add_tcp_balancer(&[name], balancer, &transport, span)
    }

    fn translate_stream_group(
        &mut self,
        block: &Directive,
        scope: &DirectiveScope<'_>,
    ) -> TcpServersLoadBalancer {
        let group = self.translate_group(block, RuleProtocol::Tcp);
        if group.has_several_servers() {
            self.check_failover("proxy", scope);
            for server in group.servers.iter().filter(|it| it.fail_timeout.is_some()) {
                let reason = "a failed server is used again as soon as it accepts connections";
                self.report.mark_approximate(&server.span, reason);
            }
        }
        let servers = group.servers.iter().map(|it| TcpServer {
            address: it.address.clone(),
            weight: it.weight,
            max_connections: it.max_connections,
            backup: it.is_backup,
            resolve: it.resolve.clone(),
            ..TcpServer::default()
        });
        TcpServersLoadBalancer {
            servers: servers.collect(),
            all_backups: group.has_several_backups(),
            strategy: group.strategy.map(config::Keyword::from).unwrap_or_default(),
            queue_timeout: group.queue_timeout,
            ..TcpServersLoadBalancer::default()
        }
    }

    fn translate_stream_access(&mut self, scope: &DirectiveScope<'_>) -> Vec<String> {
        let mut rejected = self.report_stricter_verification(scope);
        for line in scope.http_block().iter().chain(scope.current_block()) {
            if let Some(cause) = stream_error(line) {
                let reason = format!("denies all connections: {cause}");
                self.report.mark_fail_closed(
                    &line.span,
                    &reason,
                    "see tcp.middlewares.*.ipAllowList",
                );
                rejected = Some(line);
            } else if is_omitted_in_stream(line.name()) {
                self.report.mark_omitted(&line.span, line.name());
            }
        }
        if let Some(line) = rejected {
            return self.add_stream_allowlist(vec![UNMATCHABLE_RANGE], &line.span);
        }
        let lines = scope.get_all(&["allow", "deny"]);
        let Some(first) = lines.first() else { return Vec::new() };
        lines.iter().for_each(|it| {
            self.report.mark_equivalent(&it.span, &["tcp.middlewares.*.ipAllowList"])
        });
        let allowed: Vec<&str> =
            lines.iter().take_while(|it| it.name() == "allow").map(|it| it.word(1)).collect();
        let is_plain = lines.get(allowed.len()).is_some_and(|it| it.word(1) == "all");
        if allowed.contains(&"all") {
            return Vec::new();
        }
        let ranges =
            if is_plain && !allowed.is_empty() { allowed } else { vec![UNMATCHABLE_RANGE] };
        if !is_plain {
            let reason =
                "denies all connections: only allow lines followed by deny all can be imported";
            self.report.mark_fail_closed(&first.span, reason, "see tcp.middlewares.*.ipAllowList");
        }
        self.add_stream_allowlist(ranges, &first.span)
    }

    fn add_stream_allowlist(&mut self, ranges: Vec<&str>, span: &SourceSpan) -> Vec<String> {
        vec![self.model.add_tcp_allowlist("clients", to_strings(ranges), span)]
    }
}

/// Converts a server name in a map to an SNI condition, or returns `None` if it is not supported.
fn sni_condition(name: &str) -> Option<Condition> {
    if let Some(expression) = name.strip_prefix('~') {
        let expression = to_go_regex(expression.strip_prefix('*').unwrap_or(expression))?;
        return Some(Condition::from_matcher("HostSNIRegexp", format!("(?i){expression}")));
    }
    Some(match name.contains('*') || name.starts_with('.') {
        true => Condition::from_matcher("HostSNIRegexp", wildcard_to_regex(name)),
        false => Condition::from_matcher("HostSNI", name.to_lowercase()),
    })
}

/// A placeholder, because a router needs a server even if no connection reaches it.
const PLACEHOLDER_ADDRESS: &str = "nowhere.invalid:9";
/// The end of an address whose port is the one that the client connected to.
const CLIENT_PORT: &str = ":$server_port";
const DEFAULT_PROXY_TIMEOUT: Duration = Duration::from_secs(600);
