//! Translates the servers of a backend to a load balancer and its transport.

use config::Duration;
use config::Keyword;
use config::dynamic::{
    ForwardingTimeouts, HealthCheck, OutlierDetection, Server, ServersLoadBalancer,
    ServersTransport, Service, Sticky, StickyCookie, TcpServer, TcpServersLoadBalancer,
    TcpServersTransport, TcpService, TcpSticky, TcpTlsClientConfig, TcpWeightedRoundRobin,
    WeightedRoundRobin, WeightedService,
};
use config::keyword_enums::BalancerStrategy;
use util::CompactSort;

use crate::condition::RuleProtocol;
use crate::haproxy::Reader;
use crate::haproxy::balancing::Balancing;
use crate::haproxy::bind::BindAddress;
use crate::haproxy::proxy_section::{ProxySection, parse_duration};
use crate::haproxy::server_line::BackendServer;
use crate::typed_config::non_default;
use crate::upstream_tls::http_transport;

/// A service that stands for some servers.
#[derive(Clone)]
pub(super) struct Pool {
    pub(super) name: String,
    /// Whether HAProxy can consider all of them down. Otherwise nothing takes over from them.
    pub(super) can_fail: bool,
}

impl Reader<'_> {
    /// Creates the service of a backend, or returns `None` if it has no servers.
    pub(super) fn add_backend_service(
        &mut self,
        proxy: &ProxySection<'_>,
        bind: &BindAddress,
    ) -> Option<Pool> {
        let mut servers = self.parse_servers(proxy, &bind.port);
        let first = servers.first()?;
        let has_several = servers.len() > 1 || first.template_count.is_some_and(|it| it > 1);
        self.used_backends.insert(proxy.section.header.span.clone(), has_several);
        let (has_all_backups, mut has_permanent_server) =
            (proxy.find_enabled_option("allbackups").is_some(), false);
        let is_permanent = |it: &BackendServer<'_>| !it.can_fail() && it.weight() > 0;
        servers.compact_sort_by_key(BackendServer::is_backup);
        // Ferrovia would use a backup that HAProxy never reaches.
        servers.retain(|server| {
            if server.is_backup() && has_permanent_server {
                server.words.iter().for_each(|it| _ = it.consume());
                let hint = "the backup is omitted: a server that precedes it has no health check";
                self.report.mark_equivalent_with_hint(&server.line.span, &[], hint);
                return false;
            }
            has_permanent_server |=
                is_permanent(server) && !(server.is_backup() && has_all_backups);
            true
        });
        if proxy.find_line(&["balance"]).is_some_and(|it| it.peek(1) == "first") {
            sort_by_id(&mut servers);
        }
        self.add_shared_pool(proxy, bind, proxy.name(), &servers)
    }

    /// Creates a service for a server that a rule selects.
    pub(super) fn add_pinned_server(
        &mut self,
        proxy: &ProxySection<'_>,
        bind: &BindAddress,
        server: &BackendServer<'_>,
    ) -> Option<Pool> {
        let name = format!("{}-{}", proxy.name(), server.name());
        self.add_shared_pool(
            proxy,
            bind,
            &name,
            &[BackendServer { is_pinned: true, ..server.clone() }],
        )
    }

    /// Returns one pool for all listen addresses, so that they share its limits and affinity.
    fn add_shared_pool(
        &mut self,
        proxy: &ProxySection<'_>,
        bind: &BindAddress,
        name: &str,
        servers: &[BackendServer<'_>],
    ) -> Option<Pool> {
        let has_offset = servers.iter().any(|it| it.port_offset.is_some_and(|it| it != 0));
        let name = if has_offset { format!("{name}-{}", bind.port) } else { name.to_owned() };
        let key = (proxy.section.header.span.clone(), bind.protocol(), name);
        if let Some(known) = self.pools.get(&key) {
            return Some(known.clone());
        }
        let pool = self.add_pool(proxy, bind.protocol(), &key.2, servers)?;
        self.pools.insert(key, pool.clone());
        Some(pool)
    }

    /// Creates one load balancer, or one for each transport that the servers need.
    fn add_pool(
        &mut self,
        proxy: &ProxySection<'_>,
        protocol: RuleProtocol,
        name: &str,
        servers: &[BackendServer<'_>],
    ) -> Option<Pool> {
        let can_fail = servers.iter().all(|it| it.can_fail() || it.weight() == 0);
        let groups = self.group_by_transport(servers);
        if groups.len() < 2 {
            let name = self.add_load_balancer(proxy, protocol, name.to_owned(), servers)?;
            return Some(Pool { name, can_fail });
        }
        let split = servers.iter().position(BackendServer::is_backup);
        let split = split.filter(|at| *at > 0 || proxy.find_enabled_option("allbackups").is_none());
        let parts = match split.map(|at| servers.split_at(at.max(1))) {
            Some((first, rest)) => vec![first.to_vec(), rest.to_vec()],
            None => groups,
        };
        let mut pools = Vec::new();
        for part in &parts {
            pools.push(self.add_pool(
                proxy,
                protocol,
                &format!("{name}-{}", part[0].name()),
                part,
            )?);
        }
        let balancing = self.translate_balancing(proxy, protocol, servers);
        let is_lost = balancing.source.is_some()
            || balancing.destination.is_some()
            || match split {
                Some(_) => servers.iter().any(|it| it.consume_flag("on-marked-up")),
                None => balancing.strategy.is_some(),
            };
        if is_lost {
            let part = "this balancing among servers with different TLS or PROXY settings";
            self.report_selection_gap(parts[1][0].line, part);
        }
        let (names, span) = ([name.to_owned()], &proxy.section.header.span);
        if split.is_some() {
            return self.add_failover(protocol, pools, span);
        }
        let weighted = |(pool, part): (Pool, &Vec<BackendServer<'_>>)| WeightedService {
            name: pool.name,
            weight: Some(part.iter().map(|it| i64::from(it.weight())).sum()),
        };
        let services = pools.into_iter().zip(&parts).map(weighted).collect();
        let health_check = servers
            .iter()
            .all(|it| it.consume_flag("check") || it.consume_flag("track"))
            .then(HealthCheck::default);
        let name = if protocol == RuleProtocol::Tcp {
            let weighted = Some(TcpWeightedRoundRobin { services, health_check });
            self.model.add_tcp_service(&names, &TcpService { weighted, ..Default::default() }, span)
        } else {
            let sticky = balancing.cookie.map(|it| {
                let (name, mode, dynamic_key) =
                    (format!("{}_group", it.name), Keyword::default(), String::new());
                Sticky {
                    cookie: Some(StickyCookie { name, mode, dynamic_key, ..it }),
                    source: None,
                }
            });
            let weighted = Some(WeightedRoundRobin { services, sticky, health_check });
            self.model.add_service(&names, &Service { weighted, ..Default::default() }, span)
        };
        Some(Pool { name, can_fail })
    }

    /// Groups the servers that can share a transport. Plaintext servers ignore its TLS settings.
    fn group_by_transport<'s>(
        &mut self,
        servers: &[BackendServer<'s>],
    ) -> Vec<Vec<BackendServer<'s>>> {
        let mut groups: Vec<(Option<_>, Vec<BackendServer<'s>>)> = Vec::new();
        for server in servers {
            let tls = server.is_tls().then_some(self.translate_upstream_tls(server));
            let header = server.proxy_protocol();
            let fitting = groups.iter_mut().find(|(known, group)| {
                group[0].proxy_protocol() == header
                    && (known.is_none() || tls.is_none() || *known == tls)
            });
            match fitting {
                Some((known, group)) => {
                    *known = known.take().or(tls);
                    group.push(server.clone());
                }
                None => groups.push((tls, vec![server.clone()])),
            }
        }
        groups.into_iter().map(|it| it.1).collect()
    }

    fn add_load_balancer(
        &mut self,
        proxy: &ProxySection<'_>,
        protocol: RuleProtocol,
        name: String,
        servers: &[BackendServer<'_>],
    ) -> Option<String> {
        let first = servers.iter().find(|it| it.is_tls()).or(servers.first())?;
        servers.iter().for_each(|server| self.report_server(proxy, server));
        let Balancing { strategy, hash, cookie, source, destination } =
            self.translate_balancing(proxy, protocol, servers);
        let is_even = servers.iter().all(|it| it.weight() == first.weight().max(1));
        let has_backups = servers.iter().any(BackendServer::is_backup);
        let all_backups = proxy.find_enabled_option("allbackups").filter(|_| has_backups);
        all_backups.iter().for_each(|it| {
            self.report.mark_equivalent(&it.span, &["services.*.loadBalancer.allBackups"])
        });
        let [on_down, on_up, slow_start] = ["on-marked-down", "on-marked-up", "slowstart"]
            .map(|it| self.shared_option(servers, it));
        let slow_start = slow_start.and_then(parse_duration).unwrap_or_default();
        let has_limit = servers.iter().any(|it| it.max_connections() > 0);
        let queue = proxy.timeout("queue").or_else(|| proxy.timeout("connect"));
        let queue_timeout =
            queue.filter(|it| has_limit && *it != DEFAULT_TIMEOUT).unwrap_or_default();
        let span = &proxy.section.header.span;
        let connect_retries = self.translate_connect_retries(proxy);
        let checks = self.translate_checks(proxy, servers);
        let tls = checks.tls.clone().unwrap_or_else(|| self.translate_upstream_tls(first));
        if protocol == RuleProtocol::Tcp {
            let server = |(it, health_check): (&BackendServer<'_>, _)| TcpServer {
                address: it.address.clone(),
                tls: it.is_tls(),
                weight: (!is_even).then(|| it.weight()),
                max_connections: it.max_connections(),
                backup: it.is_backup(),
                use_client_port: it.port_offset == Some(0),
                health_check,
                resolve: self.translate_discovery(it),
                ..TcpServer::default()
            };
            let balancer = TcpServersLoadBalancer {
                servers: servers.iter().zip(checks.overrides.clone()).map(server).collect(),
                strategy: strategy.map(Keyword::from).unwrap_or_default(),
                sticky: non_default(TcpSticky { source, destination }),
                health_check: checks.for_tcp(),
                close_connections_when_down: on_down.is_some(),
                all_backups: all_backups.is_some(),
                close_connections_on_failback: has_backups && on_up.is_some(),
                slow_start,
                queue_timeout,
                connect_retries,
                idle_timeout: proxy.idle_timeout().unwrap_or_default(),
                ..Default::default()
            };
            let transport = build_tcp_transport(proxy, first, tls);
            return Some(self.model.add_tcp_balancer(&[name], balancer, &transport, span));
        }
        let server = |(it, health_check): (&BackendServer<'_>, _)| Server {
            url: it.url(),
            weight: (!is_even).then(|| it.weight().into()),
            max_connections: it.max_connections(),
            backup: it.is_backup(),
            use_client_port: it.port_offset == Some(0),
            health_check,
            resolve: self.translate_discovery(it),
            ..Server::default()
        };
        let balancer = ServersLoadBalancer {
            sticky: non_default(Sticky { cookie, source }),
            servers: servers.iter().zip(checks.overrides.clone()).map(server).collect(),
            strategy: strategy.unwrap_or(BalancerStrategy::Wrr).into(),
            hash,
            health_check: checks.for_http(),
            close_connections_when_down: on_down.is_some(),
            all_backups: all_backups.is_some(),
            close_connections_on_failback: has_backups && on_up.is_some(),
            outlier_detection: servers.iter().find_map(translate_observe),
            slow_start,
            queue_timeout,
            connect_retries,
            ..Default::default()
        };
        let transport = build_http_transport(proxy, first, tls);
        let retry = self.translate_status_retries(proxy, servers);
        Some(self.model.add_retrying_balancer(&[name], balancer, retry, &transport, span))
    }

    /// Returns the first value of an option that Ferrovia sets per load balancer.
    fn shared_option<'s>(
        &mut self,
        servers: &'s [BackendServer<'_>],
        option: &str,
    ) -> Option<&'s str> {
        // `on-marked-up` has no effect on a backup.
        let applies = |it: &&BackendServer<'_>| option != "on-marked-up" || !it.is_backup();
        servers.iter().for_each(|it| _ = it.consume_option(option));
        let value = servers.iter().filter(applies).find_map(|it| it.consume_option(option));
        for other in servers.iter().filter(applies).filter(|it| it.consume_option(option) != value)
        {
            let reason = format!("the server gets the {option} setting of the other servers");
            self.report.mark_approximate(&other.line.span, &reason);
        }
        value
    }

    /// Reports the options without an exact equivalent that cannot select a wrong server. The
    /// selection audit reports all others.
    fn report_server(&mut self, proxy: &ProxySection<'_>, server: &BackendServer<'_>) {
        let span = &server.line.span;
        server.consume_tuning();
        self.report.mark_equivalent(span, &["services.*.loadBalancer.servers"]);
        if server.consume_option("proto").is_some_and(|it| !["h1", "h2"].contains(&it)) {
            self.report_selection_gap(server.line, "its proto");
        }
        if proxy.find_line(&["stick"]).is_none() {
            server.consume_flag("non-stick");
        }
        for (word, reason) in [
            ("observe", "failures eject the server by Ferrovia's own thresholds"),
            ("minconn", "the connection limit does not depend on the load"),
            ("maxqueue", "requests wait in the backend's queue, which has no limit"),
            ("source", "connections to the server use the system's default source address"),
        ] {
            if server.consume_flag(word) {
                self.report.mark_approximate(span, reason);
            }
        }
        for option in OMITTED_OPTIONS.split_whitespace().filter(|it| server.consume_flag(it)) {
            self.report.mark_omitted(span, option);
        }
        for _ in TLV_OPTIONS.split_whitespace().filter(|it| server.consume_flag(it)) {
            self.report.mark_missing(span, "the PROXY header has only the addresses", "");
        }
    }
}

fn build_http_transport(
    proxy: &ProxySection<'_>,
    server: &BackendServer<'_>,
    tls: TcpTlsClientConfig,
) -> ServersTransport {
    let forwarding_timeouts = non_default(ForwardingTimeouts {
        dial_timeout: proxy.timeout("connect").unwrap_or(DEFAULT_TIMEOUT),
        response_header_timeout: proxy.timeout("server").unwrap_or_default(),
        ..Default::default()
    });
    ServersTransport {
        forwarding_timeouts,
        proxy_protocol: server.proxy_protocol(),
        ..http_transport(tls)
    }
}

fn build_tcp_transport(
    proxy: &ProxySection<'_>,
    server: &BackendServer<'_>,
    tls: TcpTlsClientConfig,
) -> TcpServersTransport {
    TcpServersTransport {
        dial_timeout: proxy.timeout("connect").unwrap_or(DEFAULT_TIMEOUT),
        proxy_protocol: server.proxy_protocol(),
        tls: non_default(tls),
        ..Default::default()
    }
}

/// Translates `observe layer7`. Ferrovia avoids servers with failed connections by default.
fn translate_observe(server: &BackendServer<'_>) -> Option<OutlierDetection> {
    server.consume_option("observe").filter(|it| *it == "layer7" && server.can_fail())?;
    let rounds: u32 = match server.consume_option("on-error") {
        Some("fastinter") => return None,
        Some("mark-down") => 1,
        Some("sudden-death") => 2,
        _ => server.consume_number("fall").unwrap_or(3),
    };
    let interval = server.consume_option("inter").and_then(parse_duration);
    let interval = interval.unwrap_or(Duration::from_secs(2)).as_nanos();
    let rise = server.consume_number("rise").unwrap_or(2);
    Some(OutlierDetection {
        min_requests: rounds.saturating_mul(server.consume_number("error-limit").unwrap_or(10)),
        ejection_time: Duration::from_nanos(interval.saturating_mul(rise)),
        max_ejection_percent: 100,
        ..Default::default()
    })
}

/// Orders the primary servers as `balance first` does. A server without an `id` gets the first
/// unused one from its position on.
fn sort_by_id(servers: &mut Vec<BackendServer<'_>>) {
    let taken: Vec<usize> = servers.iter().filter_map(|it| it.consume_number("id")).collect();
    let (mut next, mut numbered) = (1, Vec::new());
    for server in servers.drain(..) {
        let id = server.consume_number("id").unwrap_or_else(|| {
            while taken.contains(&next) {
                next += 1;
            }
            next
        });
        next += 1;
        numbered.push((if server.is_backup() { usize::MAX } else { id }, server));
    }
    numbered.compact_sort_by_key(|it| it.0);
    servers.extend(numbered.into_iter().map(|it| it.1));
}

/// Ferrovia's default for connecting and for queuing.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Restrictions of the TLS handshake.
const OMITTED_OPTIONS: &str = "
    ciphers ciphersuites curves sigalgs client-sigalgs ssl-min-ver ssl-max-ver force-tlsv12
    force-tlsv13";

const TLV_OPTIONS: &str = "send-proxy-v2-ssl send-proxy-v2-ssl-cn proxy-v2-options";
