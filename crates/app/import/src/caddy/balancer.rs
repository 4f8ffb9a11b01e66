//! Translates the balancing, health check and transport options of `reverse_proxy`.

use std::str::FromStr;

use config::Duration;
use config::dynamic::{
    DnsDiscovery, ForwardingTimeouts, PassiveServerHealthCheck, ProxyProtocol, Retry, Server,
    ServerHealthCheck, ServersLoadBalancer, ServersTransport, Sticky, TlsCertificate,
};
use config::keyword_enums::BalancerStrategy;

use crate::caddy::Reader;
use crate::caddy::lb_policy::SelectionPolicy;
use crate::caddy::parse::Directive;
use crate::directive_support::is_listed;
use crate::middleware_steps::MiddlewareStep;
use crate::report::ImportReport;
use crate::server_selection::NO_QUEUE;
use crate::source_files::SourceSpan;
use crate::typed_config::{non_default, to_strings};
use crate::upstream_tls::{UNVERIFIABLE_NAME, report_unverifiable};

/// The load balancer options collected so far.
#[derive(Default)]
pub(super) struct Balancer {
    pub(super) pass_host_header: Option<bool>,
    /// Whether the transport enables TLS regardless of the upstream addresses.
    pub(super) uses_tls: bool,
    /// The lookup of `dynamic`, whose name is the first upstream. The others are its fallback.
    pub(super) dynamic: Option<DnsDiscovery>,
    /// The lookup of static upstreams, if the transport has `resolvers`.
    static_lookup: Option<DnsDiscovery>,
    uses_h2c: bool,
    policy: SelectionPolicy,
    health_check: ServerHealthCheck,
    follows_redirects: bool,
    fail_duration: Duration,
    max_fails: u32,
    unhealthy_status: Vec<String>,
    max_requests: u32,
    retries: u32,
    try_duration: Duration,
    try_interval: Duration,
    transport: ServersTransport,
    dial_timeout: Duration,
    response_header_timeout: Duration,
}

impl Balancer {
    pub(super) fn finish(
        self,
        urls: impl Iterator<Item = String>,
    ) -> (ServersLoadBalancer, ServersTransport) {
        let server = |(index, url): (usize, String)| Server {
            url: if self.uses_h2c { url.replacen("http://", "h2c://", 1) } else { url },
            weight: self.policy.weights.get(index).copied(),
            max_connections: self.max_requests,
            backup: self.dynamic.is_some() && index > 0,
            resolve: self.dynamic.clone().filter(|_| index == 0).or(self.static_lookup.clone()),
            ..Server::default()
        };
        let servers: Vec<Server> = urls.enumerate().map(server).collect();
        let balancer = ServersLoadBalancer {
            all_backups: self.dynamic.is_some() && servers.len() > 2,
            servers,
            health_check: self.active_check(),
            strategy: self.policy.strategy.unwrap_or(BalancerStrategy::Wrr).into(),
            hash: self.policy.hash,
            sticky: self.policy.cookie.map(|it| Sticky { cookie: Some(it), ..Sticky::default() }),
            passive_health_check: non_default(self.fail_duration).map(|failure_window| {
                PassiveServerHealthCheck {
                    failure_window,
                    max_failed_attempts: self.max_fails.max(1),
                    status: Some(self.unhealthy_status),
                }
            }),
            queue_timeout: match self.max_requests {
                0 => Duration::ZERO,
                _ => non_default(self.try_duration).unwrap_or(NO_QUEUE),
            },
            pass_host_header: self.pass_host_header,
            ..Default::default()
        };
        let forwarding_timeouts = Some(ForwardingTimeouts {
            dial_timeout: non_default(self.dial_timeout).unwrap_or(CADDY_DIAL_TIMEOUT),
            response_header_timeout: self.response_header_timeout,
            ..Default::default()
        });
        (balancer, ServersTransport { forwarding_timeouts, ..self.transport })
    }

    /// Returns the middleware for `lb_retries` and `lb_try_duration`.
    pub(super) fn retry_step(&self, span: &SourceSpan) -> Option<MiddlewareStep> {
        let (timeout, mut initial_interval) = (self.try_duration, self.try_interval);
        if !timeout.is_zero() && initial_interval.is_zero() {
            initial_interval = CADDY_TRY_INTERVAL;
        }
        let retries = match self.retries {
            0 => (non_default(timeout)?.as_nanos() / initial_interval.as_nanos().max(1)).max(1),
            retries => retries.into(),
        };
        let retry = Retry {
            attempts: retries.saturating_add(1),
            timeout,
            initial_interval,
            retry_unanswered: true,
            max_request_body_bytes: Some(0),
            ..Retry::default()
        };
        Some(MiddlewareStep::new("retried", retry, span))
    }

    /// Caddy checks only static upstreams, and only with a URI or a port.
    fn active_check(&self) -> Option<ServerHealthCheck> {
        let mut check = self.health_check.clone();
        if self.dynamic.is_some() || check.path.is_empty() && check.port == 0 {
            return None;
        }
        check.follow_redirects = Some(self.follows_redirects);
        let expect = check.expect.get_or_insert_default();
        if expect.status.is_empty() {
            expect.status.push(status_range("2xx"));
        }
        Some(check)
    }
}

/// Breaks the verdict for each line that selects servers and is not translated in full.
pub(super) fn require_exact_selection(directives: &[Directive], report: &mut ImportReport) {
    for line in directives.iter().flat_map(Directive::subtree) {
        let has = |name| line.subtree().iter().any(|it| it.name() == name);
        // Another upstream gets the failed request, rather than a request for an error page.
        if is_listed("handle_errors handle_response", line.name())
            && has("reverse_proxy")
            && !has("rewrite")
        {
            report.require_translated(&line.span);
        }
        if is_listed("reverse_proxy php_fastcgi", line.name()) {
            let selecting = line.subtree().into_iter().filter(|it| selects_servers(it.name()));
            selecting
                .flat_map(Directive::subtree)
                .for_each(|it| report.require_translated(&it.span));
        }
    }
}

/// Returns `true` if a subdirective decides which server gets a request, or how it is reached.
pub(super) fn selects_servers(name: &str) -> bool {
    ["lb_", "health_", "unhealthy_"].iter().any(|it| name.starts_with(it))
        || is_listed(SELECTION_OPTIONS, name)
}

impl Reader<'_> {
    /// Translates a line in the block of `proxy`.
    pub(super) fn translate_balancer_option(
        &mut self,
        line: &Directive,
        proxy: &Directive,
        balancer: &mut Balancer,
    ) {
        let (span, health) = (&line.span, &mut balancer.health_check);
        match line.name() {
            "lb_policy" => balancer.policy = self.translate_lb_policy(line, proxy),
            "lb_retries" => self.parse_option(line, &mut balancer.retries),
            "lb_try_duration" => self.parse_option(line, &mut balancer.try_duration),
            "lb_try_interval" => self.parse_option(line, &mut balancer.try_interval),
            "health_follow_redirects" => balancer.follows_redirects = true,
            "health_request_body" => self.parse_option(line, &mut health.body),
            "health_uri" | "health_path" => self.parse_option(line, &mut health.path),
            "health_port" => self.parse_option(line, &mut health.port),
            "health_method" => self.parse_option(line, &mut health.method),
            "health_interval" => self.parse_option(line, &mut health.interval),
            "health_timeout" => self.parse_option(line, &mut health.timeout),
            "health_passes" => self.parse_option(line, &mut health.rise),
            "health_fails" => self.parse_option(line, &mut health.fall),
            "health_status" => {
                health.expect.get_or_insert_default().status =
                    vec![status_range(line.consume_word(1))];
            }
            "health_body" => {
                self.parse_option(line, &mut health.expect.get_or_insert_default().body_regex)
            }
            "health_headers" => {
                for header in line.lines() {
                    let value = match header.name() {
                        name if name.eq_ignore_ascii_case("host") => &mut health.hostname,
                        name => health.headers.entry(name.to_owned()).or_default(),
                    };
                    self.parse_option(header, value);
                    self.report.mark_equivalent(&header.span, &["healthCheck.headers"]);
                }
            }
            "fail_duration" => self.parse_option(line, &mut balancer.fail_duration),
            "max_fails" => self.parse_option(line, &mut balancer.max_fails),
            "unhealthy_status" => balancer
                .unhealthy_status
                .extend(line.consume_arguments().into_iter().map(status_range)),
            "unhealthy_request_count" => self.parse_option(line, &mut balancer.max_requests),
            "unhealthy_latency" if proxy.find_line("fail_duration").is_none() => self.skip(line),
            name if is_listed(TUNING_OPTIONS, name) => self.report.mark_unneeded(span),
            name => self.report.mark_omitted(span, name),
        }
    }

    pub(super) fn translate_transport(&mut self, line: &Directive, balancer: &mut Balancer) {
        let transport = &mut balancer.transport;
        let is_verified = line.find_line("tls_insecure_skip_verify").is_none();
        let mut is_unverifiable = false;
        for inner in line.lines() {
            balancer.uses_tls |= inner.name().starts_with("tls") && inner.name() != "tls_timeout";
            match inner.name() {
                "tls" => {}
                "versions" if inner.peek_arguments().contains(&"h2c") => {
                    inner.consume_arguments();
                    balancer.uses_h2c = true;
                }
                "tls_trust_pool" if inner.consume_word(1) == "file" => {
                    transport.root_cas = to_strings(inner.consume_arguments().into_iter().skip(1));
                    for file in inner.lines().iter().filter(|it| it.name() == "pem_file") {
                        transport.root_cas.extend(to_strings(file.consume_arguments()));
                        self.report_translated(file, "http.serversTransports");
                    }
                }
                "tls_insecure_skip_verify" => transport.insecure_skip_verify = true,
                "tls_server_name"
                    if inner.consume_word(1) == "{http.reverse_proxy.upstream.host}" => {}
                "tls_server_name"
                    if !is_verified
                        || self.parse_template(inner.consume_word(1)).as_constant().is_some() =>
                {
                    self.parse_option(inner, &mut transport.server_name)
                }
                "tls_server_name" | "tls_trust_pool" if is_verified => {
                    report_unverifiable(&mut self.report, &inner.span);
                    is_unverifiable = true;
                }
                "tls_trusted_ca_certs" => {
                    transport.root_cas = to_strings(inner.consume_arguments())
                }
                "tls_client_auth" => transport.certificates.push(TlsCertificate {
                    cert_file: inner.consume_word(1).to_owned(),
                    key_file: inner.consume_word(2).to_owned(),
                }),
                "proxy_protocol" if is_listed("v1 v2", inner.consume_word(1)) => {
                    let version = if inner.peek(1) == "v1" { 1 } else { 2 };
                    transport.proxy_protocol = Some(ProxyProtocol { version });
                }
                "resolvers" => balancer.static_lookup = Some(self.translate_resolvers(inner)),
                "dial_timeout" => self.parse_option(inner, &mut balancer.dial_timeout),
                "response_header_timeout" => {
                    self.parse_option(inner, &mut balancer.response_header_timeout)
                }
                name if is_listed(TRANSPORT_TUNING, name) => self.report.mark_unneeded(&inner.span),
                name => self.report.mark_omitted(&inner.span, name),
            }
            self.report_translated(inner, "http.serversTransports");
        }
        if is_unverifiable {
            UNVERIFIABLE_NAME.clone_into(&mut transport.server_name);
        }
    }

    /// Sets an option to the argument of a line, or reports that it keeps its default.
    pub(super) fn parse_option<T: FromStr>(&mut self, line: &Directive, option: &mut T) {
        match self
            .parse_template(line.consume_word(1))
            .as_constant()
            .and_then(|text| text.parse().ok())
        {
            Some(value) => *option = value,
            None => self.report.mark_omitted(&line.span, line.consume_word(1)),
        }
    }
}

/// Converts a status or a class such as `5xx`.
fn status_range(text: &str) -> String {
    text.strip_suffix("xx").map_or(text.to_owned(), |class| format!("{class}00-{class}99"))
}

const CADDY_DIAL_TIMEOUT: Duration = Duration::from_secs(3);
const CADDY_TRY_INTERVAL: Duration = Duration::from_millis(250);

const SELECTION_OPTIONS: &str =
    "dynamic fail_duration max_fails proxy_protocol forward_proxy_url network_proxy";

const TUNING_OPTIONS: &str = "
    flush_interval request_buffers response_buffers stream_timeout stream_close_delay
    buffer_requests buffer_responses max_buffer_size verbose_logs";

const TRANSPORT_TUNING: &str = "
    versions keepalive compression read_buffer write_buffer max_conns_per_host read_timeout
    write_timeout dial_fallback_delay keepalive_idle_conns tls_timeout";
