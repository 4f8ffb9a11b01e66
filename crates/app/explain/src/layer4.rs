//! Traces TCP connections and UDP datagrams (`tcp://`, `tls://`, `udp://`), and HTTP requests whose
//! connection a TCP router matches.

use std::net::IpAddr;
use std::time::Instant;

use balance::CoarseInstant;
use config::decode_dynamic::ConfigObjectKind;
use proxy::EntryPointSettings;
use routing::layer4::{
    ConnectionRouteMatch, Layer4Client, Layer4Service, Layer4ServiceKind, TcpRoute, TcpRoutes,
    TcpTlsMode,
};
use routing::{EntryPointRoutes, ServerPool};
use rule_language::TcpConnectionView;
use telemetry::ReasonCode;
use util::url::split_scheme;

use crate::entry_point_selection::{self, SelectedEntryPoint};
use crate::request::{ParsedRequest, authority_host, authority_port};
use crate::server_summary::{describe_candidates, record_pool};
use crate::{
    EntryPointStep, ExplainRequest, Explanation, GeneratedResponse, MiddlewareStep, Protocol,
    RouterStep, TroubleshootingHint,
};
use crate::{ExplainableConfig, TlsStep, entry_point_checks, explanation, summary};

/// The transport that the client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Tcp,
    Tls,
    Udp,
}

impl Transport {
    fn name(self) -> &'static str {
        match self {
            Self::Tcp => "TCP",
            Self::Tls => "TLS",
            Self::Udp => "UDP",
        }
    }
}

/// Traces a connection or datagrams. Returns `None` if the URL is for an HTTP request.
pub(crate) fn explain(
    config: &ExplainableConfig,
    explain_request: &ExplainRequest,
) -> Option<Result<Explanation, String>> {
    let (scheme, authority) = split_scheme(&explain_request.url)?;
    let transport = match scheme.to_ascii_lowercase().as_str() {
        "tcp" => Transport::Tcp,
        "tls" => Transport::Tls,
        "udp" => Transport::Udp,
        _ => return None,
    };
    Some(trace_transport(config, explain_request, transport, authority.trim_end_matches('/')))
}

/// Traces a request whose connection a TCP router matches. Returns `None` if it goes to the HTTP
/// routers.
pub(crate) fn explain_tcp_routed_request(
    config: &ExplainableConfig,
    parsed: &ParsedRequest<'_>,
) -> Result<Option<Explanation>, String> {
    let Some(SelectedEntryPoint { settings, reason }) =
        entry_point_selection::select(config, parsed)?
    else {
        return Ok(None);
    };
    let Some(routes) = config.snapshot.entry_points.get(&settings.name) else { return Ok(None) };
    let server_name = parsed.server_name().unwrap_or_default();
    let client = Client::for_http(parsed.client_ip, parsed.is_tls.then_some(&*server_name));
    if matches!(client.match_route(routes), ConnectionRouteMatch::Http) {
        return Ok(None);
    }
    let (name, address) = (settings.name.to_string(), settings.describe_address());
    let entry_point = Some(EntryPointStep { name, address, why: reason });
    let explanation = Explanation {
        request: parsed.describe(),
        protocol: Protocol::Tcp,
        entry_point,
        ..Explanation::default()
    };
    let mut walk = ConnectionWalker { config, client_ip: parsed.client_ip, explanation };
    walk.trace_connection(settings, &client);
    let text =
        "a TCP router matches the connection, so no HTTP router sees this request".to_owned();
    walk.explanation.hints.push(TroubleshootingHint { text, place: None });
    Ok(Some(walk.explanation))
}

/// Returns the TCP router that takes an HTTP client's connection. `server_name` is set for HTTPS.
pub(crate) fn intercepting_router<'r>(
    routes: &'r EntryPointRoutes,
    client_ip: IpAddr,
    server_name: Option<&str>,
) -> Option<&'r str> {
    match Client::for_http(client_ip, server_name).match_route(routes) {
        ConnectionRouteMatch::Tcp(route) => Some(&*route.name),
        ConnectionRouteMatch::Http | ConnectionRouteMatch::NoMatch => None,
    }
}

fn trace_transport(
    config: &ExplainableConfig,
    explain_request: &ExplainRequest,
    transport: Transport,
    authority: &str,
) -> Result<Explanation, String> {
    let client_ip = explain_request.client_ip()?;
    let host = authority_host(authority).to_ascii_lowercase();
    let port = authority_port(authority).ok_or_else(|| {
        format!("missing port in URL {:?}; example: tls://db.example.com:5432", explain_request.url)
    })?;
    let mut explanation = Explanation {
        request: explanation::NormalizedRequest {
            method: transport.name().to_owned(),
            url: explain_request.url.clone(),
            host: host.clone(),
            path: String::new(),
            from: client_ip.to_string(),
        },
        ..Explanation::default()
    };
    let (wanted, protocol) = match transport {
        Transport::Tcp | Transport::Tls => (proxy::ListenerProtocol::Tcp, Protocol::Tcp),
        Transport::Udp => (proxy::ListenerProtocol::Udp, Protocol::Udp),
    };
    explanation.protocol = protocol;
    let fitting = |settings: &&EntryPointSettings| settings.listener_id().transport == wanted;
    let mut open = config.entry_points.iter().filter(fitting);
    let (found, why) = match explain_request.entry_point.as_deref().filter(|name| !name.is_empty())
    {
        Some(name) => (open.find(|it| &*it.name == name), "as requested".to_owned()),
        None => {
            let why = format!("it listens on port {port}");
            (open.find(|settings| settings.ports().contains(&port)), why)
        }
    };
    let Some(settings) = found else {
        let names = config.entry_points.iter().filter(fitting);
        let names: Vec<String> =
            names.map(|it| format!("{} at {}", it.name, it.describe_address())).collect();
        return Err(format!(
            "no {wanted} entry point listens on port {port}; available: {}",
            names.join(", ")
        ));
    };
    let (name, address) = (settings.name.to_string(), settings.describe_address());
    explanation.entry_point = Some(EntryPointStep { name, address, why });
    let mut walk = ConnectionWalker { config, client_ip, explanation };
    match transport {
        Transport::Udp => walk.trace_datagrams(settings),
        Transport::Tcp => walk.trace_connection(settings, &Client::without_tls(client_ip)),
        Transport::Tls => {
            let name = if host.parse::<IpAddr>().is_ok() { "" } else { &*host };
            walk.trace_connection(settings, &Client::with_tls(client_ip, name, Vec::new()));
        }
    }
    Ok(walk.explanation)
}

/// The client properties that are known from the connection and its `ClientHello`.
pub(crate) struct Client<'a> {
    hello: TcpConnectionView<'a>,
    is_tls: bool,
}

impl<'a> Client<'a> {
    /// Returns an HTTP client. `server_name` is set for HTTPS.
    pub(crate) fn for_http(client: IpAddr, server_name: Option<&'a str>) -> Self {
        match server_name {
            Some(name) => Self::with_tls(client, name, vec![b"h2", b"http/1.1"]),
            None => Self::without_tls(client),
        }
    }

    pub(crate) fn without_tls(client: IpAddr) -> Self {
        let hello = TcpConnectionView { client, server_name: "", alpn_protocols: Vec::new() };
        Self { hello, is_tls: false }
    }

    /// `server_name` is empty if the client sends no SNI.
    pub(crate) fn with_tls(
        client: IpAddr,
        server_name: &'a str,
        alpn_protocols: Vec<&'a [u8]>,
    ) -> Self {
        Self { hello: TcpConnectionView { client, server_name, alpn_protocols }, is_tls: true }
    }

    /// Returns `true` if the TLS routers are evaluated.
    fn uses_tls_routers(&self, routes: &EntryPointRoutes) -> bool {
        self.is_tls && !routes.skips_tls_sniffing()
    }

    /// Routes the connection as the data plane does (`proxy/src/tcp/match_route.rs`).
    pub(crate) fn match_route<'r>(&self, routes: &'r EntryPointRoutes) -> ConnectionRouteMatch<'r> {
        match self.uses_tls_routers(routes) {
            true => routes.match_tls(&self.hello),
            false => routes.tcp.match_plain(&self.hello),
        }
    }
}

struct ConnectionWalker<'s> {
    config: &'s ExplainableConfig,
    client_ip: IpAddr,
    explanation: Explanation,
}

impl ConnectionWalker<'_> {
    fn trace_connection(&mut self, settings: &EntryPointSettings, client: &Client<'_>) {
        let Some(routes) = self.config.snapshot.entry_points.get(&settings.name) else {
            return self
                .record_close("the entry point has no routers", ReasonCode::NoRouterMatched);
        };
        let route_match = client.match_route(routes);
        self.record_routers(
            &routes.tcp,
            client.uses_tls_routers(routes),
            &client.hello,
            &route_match,
        );
        match route_match {
            ConnectionRouteMatch::Http => self.record_http_fallback(routes, client.is_tls),
            ConnectionRouteMatch::NoMatch => {
                self.record_close(
                    "the router's access control is invalid or missing",
                    ReasonCode::RouterClosed,
                );
            }
            ConnectionRouteMatch::Tcp(route) => {
                self.trace_route(settings, route);
            }
        }
    }

    /// Lists the evaluated routers, up to the one that matches.
    fn record_routers(
        &mut self,
        routes: &TcpRoutes,
        is_tls: bool,
        hello: &TcpConnectionView<'_>,
        route_match: &ConnectionRouteMatch<'_>,
    ) {
        for parsed in routes.routers(is_tls).take(ROUTERS_MAX) {
            let refusal = parsed.rule.explain_mismatch(hello);
            let takes = matches!(route_match, ConnectionRouteMatch::Tcp(route) if route.name == *parsed.name);
            let why = match refusal {
                Some(refusal) => refusal.to_string(),
                None if takes => "matches the connection".to_owned(),
                None => "matches, but an HTTPS router takes precedence".to_owned(),
            };
            let place =
                self.config.object_locator.locate(ConfigObjectKind::TcpRouter, parsed.name, "");
            self.explanation.routers.push(RouterStep {
                name: parsed.name.to_string(),
                rule: parsed.rule.text().to_owned(),
                priority: parsed.priority,
                matches: takes,
                why,
                place: place.map(|place| place.to_string()),
                parent: None,
            });
            if takes {
                return;
            }
        }
    }

    fn record_http_fallback(&mut self, routes: &EntryPointRoutes, is_tls: bool) {
        let others = routes.tcp.routers(!is_tls).next().is_some();
        let scheme = if is_tls { "https" } else { "http" };
        self.explanation.summary =
            "no TCP router matches: the connection goes to the HTTP routers".to_owned();
        let host = &self.explanation.request.host;
        let url = util::shell::quote(&format!("{scheme}://{host}/"));
        let mut hints = vec![format!("run ferrovia explain {url} to trace an HTTP request")];
        if others {
            let (has, scheme) = if is_tls { ("no", "tcp") } else { ("", "tls") };
            let has = if has.is_empty() { "TLS" } else { "no TLS" };
            hints.insert(
                0,
                format!("there are TCP routers for connections with {has}: try {scheme}://"),
            );
        }
        self.explanation.hints =
            hints.into_iter().map(|text| TroubleshootingHint { text, place: None }).collect();
    }

    fn trace_route(&mut self, settings: &EntryPointSettings, route: &TcpRoute) {
        let named = self.config.runtime.tcp_routers.get(&*route.name);
        let named = named.map_or(&[][..], |info| &info.settings.middlewares);
        for (gate, name) in route.middlewares.iter().zip(named) {
            let name = routing::qualify(name, &route.name).into_owned();
            let kind = gate.kind().to_owned();
            let passes = gate.would_admit(self.client_ip);
            let effect = gate.describe_effect(self.client_ip);
            self.explanation.middlewares.push(MiddlewareStep { name, kind, effect });
            if !passes {
                return self.record_close("a middleware denies the client", ReasonCode::Middleware);
            }
        }
        self.explanation.tls = match &route.tls_mode {
            TcpTlsMode::None => None,
            TcpTlsMode::PassedThrough => Some(TlsStep {
                why: "passthrough: the server terminates TLS".to_owned(),
                ..TlsStep::default()
            }),
            TcpTlsMode::Ended(termination) => {
                let (host, address) = (&self.explanation.request.host, settings.address);
                Some(entry_point_checks::simulate_handshake(&termination.settings, host, address).0)
            }
        };
        self.trace_service(settings, &route.name, &route.service);
    }

    fn trace_datagrams(&mut self, settings: &EntryPointSettings) {
        let Some(route) = self.config.snapshot.udp_routes.get(&settings.name) else {
            return self
                .record_close("the entry point has no routers", ReasonCode::NoRouterMatched);
        };
        let place = self.config.object_locator.locate(ConfigObjectKind::UdpRouter, &route.name, "");
        self.explanation.routers.push(RouterStep {
            name: route.name.to_string(),
            matches: true,
            why: "receives all datagrams of the entry point".to_owned(),
            place: place.map(|place| place.to_string()),
            ..RouterStep::default()
        });
        self.trace_service(settings, &route.name, &route.service);
    }

    fn trace_service(
        &mut self,
        settings: &EntryPointSettings,
        router: &str,
        service: &Layer4Service,
    ) {
        let now = CoarseInstant::from_instant(Instant::now());
        let destination = self.explanation.request.host.trim_matches(['[', ']']).parse();
        let client =
            Layer4Client::new(self.client_ip, Some(destination.unwrap_or(settings.address.ip())));
        self.record_service(service, format!("referenced by router {router}"), Some(&client), now);
        if !self.explanation.servers.iter().any(|server| server.candidate) {
            return self.record_close("no server is up", ReasonCode::NoHealthyServer);
        }
        let sends = format!("forwards it to {}", describe_candidates(&self.explanation.servers));
        let name = &service.name;
        let text = format!("router {router} matches the traffic, and service {name} {sends}");
        self.explanation.summary = summary::append_failures(text, &self.explanation);
    }

    /// Lists a service and its child services. `client` is `None` if it gets no new clients.
    fn record_service(
        &mut self,
        service: &Layer4Service,
        why: String,
        client: Option<&Layer4Client>,
        now: CoarseInstant,
    ) {
        let (name, explanation) = (service.name.to_string(), &mut self.explanation);
        match &service.kind {
            Layer4ServiceKind::LoadBalancer(balancer) => {
                let kind = "loadBalancer".to_owned();
                explanation.services.push(explanation::ServiceStep::new(name, kind, why));
                let preview = client.map(|it| balancer.with_context(it, now, ServerPool::preview));
                record_pool(
                    explanation,
                    &balancer.pool,
                    balancer.servers.len(),
                    &preview.unwrap_or_default(),
                    now,
                );
            }
            Layer4ServiceKind::Weighted(weighted) => {
                let kind = "weighted".to_owned();
                explanation.services.push(explanation::ServiceStep::new(name, kind, why));
                for (index, child) in weighted.services.iter().enumerate() {
                    let (picks, of) = weighted.strategy.share(index);
                    self.record_service(
                        child,
                        format!("receives {picks} of {of} clients"),
                        client,
                        now,
                    );
                }
            }
            Layer4ServiceKind::Failover([first, fallback]) => {
                let kind = "failover".to_owned();
                explanation.services.push(explanation::ServiceStep::new(name, kind, why));
                let uses_fallback = service.uses_fallback(now);
                self.record_service(
                    first,
                    "receives clients while it is up".to_owned(),
                    client.filter(|_| !uses_fallback),
                    now,
                );
                self.record_service(
                    fallback,
                    "receives clients while the primary service is down".to_owned(),
                    client.filter(|_| uses_fallback),
                    now,
                );
            }
        }
    }

    fn record_close(&mut self, why: &str, reason: ReasonCode) {
        let is_udp = self.explanation.request.method == "UDP";
        let what = if is_udp { "the datagrams are dropped" } else { "the connection is closed" };
        let text = format!("{what}: {why}");
        let reason = Some(reason.as_str().to_owned());
        self.explanation.summary.clone_from(&text);
        self.explanation.answer =
            Some(GeneratedResponse { status: None, reason, text, redirect_url: None });
    }
}

/// Maximum number of routers listed.
const ROUTERS_MAX: usize = 50;
