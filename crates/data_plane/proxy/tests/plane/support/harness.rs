//! A data plane with one entry point and one service.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::dynamic::{
    Configuration, ForwardingTimeouts, Middleware, Router, RouterRespondingTimeouts, RouterTls,
    Server, ServersLoadBalancer, ServersTransport, Service,
};
use exchange::Stage;
use proxy::{DataPlane, EntryPointSettings};
use routing::compile::{CompileInput, EntryPointInput};
use routing::index::IndexedRouter;
use routing::{EntryPointRoutes, Route, RouteTarget, RouterIndex, RoutingSnapshot};
use rule_language::{Rule, RuleSyntax};
use telemetry::RequestObserver;

use super::{LIMIT, Peer};

/// What a data plane is started with.
pub(crate) struct Setup {
    pub(crate) workers: usize,
    pub(crate) settings: EntryPointSettings,
    pub(crate) transport: ServersTransport,
    pub(crate) router_timeouts: Option<RouterRespondingTimeouts>,
    pub(crate) servers: Vec<SocketAddr>,
    /// Whether the router wants TLS; the certificate is a generated one.
    pub(crate) is_tls: bool,
    /// The router's middlewares, made by the test.
    pub(crate) stages: Vec<Stage>,
    /// The router's middlewares by name, as a user writes them. Not together with `stages`.
    pub(crate) middlewares: Vec<(&'static str, Middleware)>,
    /// Services by name; without one named `app`, that is a load balancer over the servers.
    pub(crate) services: Vec<(&'static str, Service)>,
}

/// A running data plane.
pub(crate) struct Rig {
    pub(crate) plane: DataPlane,
    pub(crate) address: SocketAddr,
}

impl Setup {
    /// One worker, so that the server's connections are all in one pool.
    pub(crate) fn new(server: SocketAddr) -> Self {
        Self {
            workers: 1,
            settings: EntryPointSettings::new("web", ([127, 0, 0, 1], 0).into()),
            transport: ServersTransport { max_idle_conns_per_host: Some(16), ..Default::default() },
            router_timeouts: None,
            servers: vec![server],
            is_tls: false,
            stages: Vec::new(),
            middlewares: Vec::new(),
            services: Vec::new(),
        }
    }

    /// Services of these names; the router leads to `app`.
    pub(crate) fn with_services(services: Vec<(&'static str, Service)>) -> Self {
        Self { services, ..Self::new(([127, 0, 0, 1], 0).into()) }
    }

    /// The servers speak HTTP/2 by prior knowledge.
    pub(crate) fn h2c(server: SocketAddr) -> Self {
        Self::with_url(&format!("h2c://{server}"))
    }

    /// One server of this URL.
    pub(crate) fn with_url(url: &str) -> Self {
        let servers = vec![Server { url: url.to_owned(), ..Server::default() }];
        let balancer = ServersLoadBalancer { servers, ..ServersLoadBalancer::default() };
        let app = Service { load_balancer: Some(balancer), ..Service::default() };
        Self::with_services(vec![("app", app)])
    }

    pub(crate) fn start(self) -> Rig {
        self.start_observed(|_| Vec::new())
    }

    pub(crate) fn start_observed(
        self,
        observers: impl FnMut(usize) -> Vec<Box<dyn RequestObserver + Send>>,
    ) -> Rig {
        let workers = NonZeroUsize::new(self.workers).expect("workers");
        let plane = DataPlane::start_with_observers(workers, observers).expect("a data plane");
        plane.publish_snapshot(self.snapshot());
        let address = plane.open_entry_point(self.settings).expect("an entry point");
        Rig { plane, address }
    }

    /// Time for a response's head.
    pub(crate) fn response_header_timeout(mut self, timeout: Duration) -> Self {
        let timeouts = ForwardingTimeouts {
            response_header_timeout: timeout.into(),
            ..ForwardingTimeouts::default()
        };
        self.transport.forwarding_timeouts = Some(timeouts);
        self
    }

    /// Compiles the configuration, and puts the stages before its one service.
    pub(crate) fn snapshot(&self) -> Arc<RoutingSnapshot> {
        let router = Router {
            entry_points: vec!["web".to_owned()],
            rule: "PathPrefix(`/`)".to_owned(),
            service: "app".to_owned(),
            middlewares: self.middlewares.iter().map(|(name, _)| (*name).to_owned()).collect(),
            tls: self.is_tls.then(RouterTls::default),
            responding_timeouts: self.router_timeouts,
            ..Router::default()
        };
        let mut configuration = Configuration::default();
        let services = &mut configuration.http.services;
        services
            .insert("app@test".to_owned(), load_balancer(&self.servers, Default::default()).into());
        for (name, service) in &self.services {
            services.insert(format!("{name}@test"), service.clone().into());
        }
        for (name, middleware) in &self.middlewares {
            let middlewares = &mut configuration.http.middlewares;
            middlewares.insert(format!("{name}@test"), middleware.clone().into());
        }
        configuration.http.routers.insert("all@test".to_owned(), router.into());
        if self.is_tls {
            configuration.tls.options.insert("default".to_owned(), Default::default());
        }
        let entry_points =
            [EntryPointInput { name: "web".into(), denied_characters: Default::default() }];
        let input = CompileInput {
            configuration: &configuration,
            entry_points: &entry_points,
            udp_entry_points: &[],
            internal_services: &HashMap::new(),
            factory: &registry::MiddlewareAndServiceFactory,
            provider_precedence: &[],
            default_transport: &self.transport,
            default_tcp_transport: &Default::default(),
            strict_tls_options: false,
            node_zone: "",
            balancer_defaults: Default::default(),
            default_rule_syntax: RuleSyntax::V3,
            declarations: Default::default(),
            fails_closed: &|_, _| false,
            middleware_denial: &|_| None,
        };
        let compiled = routing::compile::compile(&input, None, 1).snapshot;
        if self.stages.is_empty() {
            return compiled;
        }
        let routes = &compiled.entry_points["web"];
        let entry = routes.http.entries().next().expect("the router");
        let compiled_route = &entry.route;
        let RouteTarget::Service(service) = &compiled_route.target else {
            panic!("a router with a service")
        };
        let route = Route {
            name: "all@test".into(),
            rule: Arc::clone(&compiled_route.rule),
            stages: self.stages.clone().into(),
            target: RouteTarget::Service(Arc::clone(service)),
            identity_filter: None,
            tls_options: None,
            has_later_cache: false,
            has_gateway_listener: false,
            sampler: Arc::default(),
            next_copy_at: Default::default(),
            load: Default::default(),
            cert_resolver: None,
            denied_characters: Default::default(),
            service_name: Arc::clone(&compiled_route.service_name),
            observability: compiled_route.observability,
            timeouts: compiled_route.timeouts.clone(),
        };
        let rule = Rule::parse("PathPrefix(`/`)", RuleSyntax::V3).expect("a rule");
        let entry = IndexedRouter {
            placement: Default::default(),
            access: Default::default(),
            rule: Arc::new(rule),
            priority: 1,
            tie_breaker: (0, "all@test".into()),
            route: Arc::new(route),
        };
        let routes = EntryPointRoutes {
            http: RouterIndex::build(vec![entry]),
            https: RouterIndex::build(Vec::new()),
            tls: Arc::clone(&routes.tls),
            tcp: Default::default(),
            gateway_hostnames: Default::default(),
        };
        Arc::new(RoutingSnapshot {
            generation: 1,
            entry_points: [("web".into(), Arc::new(routes))].into_iter().collect(),
            ..RoutingSnapshot::default()
        })
    }
}

/// A load balancer over these servers, otherwise as given.
pub(crate) fn load_balancer(servers: &[SocketAddr], settings: ServersLoadBalancer) -> Service {
    let servers = servers
        .iter()
        .map(|address| Server { url: format!("http://{address}"), ..Server::default() });
    let balancer = ServersLoadBalancer { servers: servers.collect(), ..settings };
    Service { load_balancer: Some(balancer), ..Service::default() }
}

impl Rig {
    /// A data plane in front of one server.
    pub(crate) fn new(server: SocketAddr) -> Self {
        Setup::new(server).start()
    }

    /// A new client.
    pub(crate) fn client(&self) -> Peer {
        Peer::connect(self.address)
    }

    /// A new client that has sent its first bytes.
    pub(crate) fn client_sending(&self, bytes: impl AsRef<[u8]>) -> Peer {
        let mut client = self.client();
        client.send(bytes);
        client
    }

    /// Waits until no more than so many connections are served.
    pub(crate) fn wait_for_connections(&self, connections: usize) {
        let deadline = Instant::now() + LIMIT;
        while self.plane.connection_count() > connections {
            assert!(Instant::now() < deadline, "a connection is still served");
            std::thread::yield_now();
        }
    }

    /// What was done against HTTP/2 clients, once no more than `connections` are served: a client
    /// sees the end of its connection before it is counted.
    pub(crate) fn http2_counts(&self, connections: usize) -> proxy::AbuseCounts {
        self.wait_for_connections(connections);
        self.plane.http2_abuse_counts()
    }

    /// Drains, and tells how many connections were left.
    pub(crate) fn drain(&self, grace: Duration) -> usize {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let drained = async { tokio::time::timeout(LIMIT, self.plane.drain(grace)).await };
        runtime.expect("a runtime").block_on(drained).expect("an end of the drain")
    }

    /// Ends what is under way.
    pub(crate) fn cut(&self) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(self.plane.abort_all());
    }
}
