//! The snapshot that the control plane passes to the data plane.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use config::dynamic::ObjectMap;
use exchange::{Authority, ClientConnectionInfo, Request};
use foldhash::HashMap;
use http::Version;
use tokio::sync::oneshot;

use crate::compile::ServiceInfo;
use crate::gateway_listener_hostnames::GatewayListenerHostnames;
use crate::index::AbsentRouters;
use crate::index::route::Route;
use crate::layer4::{ConnectionRouteMatch, TcpRoutes, UdpRoute};
use crate::rule::TcpConnectionView;
use crate::{LoadBalancer, ReplicatedStateHandle, RouterIndex, Service};

/// Everything that the data plane needs from one configuration. Immutable and shared by all
/// workers.
#[derive(Default)]
pub struct RoutingSnapshot {
    /// Increases with each published snapshot.
    pub generation: u64,
    pub entry_points: HashMap<Arc<str>, Arc<EntryPointRoutes>>,
    /// The routers of UDP entry points.
    pub udp_routes: HashMap<Arc<str>, Arc<UdpRoute>>,
    /// Counters that can be shared across nodes, keyed by their position in the configuration.
    pub replicated_states: Vec<(String, ReplicatedStateHandle)>,
    /// Whether any middleware inspects the raw request.
    pub needs_raw_head: bool,
    /// The services by name, so that requests that have waited find the current servers.
    pub services: ObjectMap<ServiceInfo>,
    /// Set by the data plane before it activates the snapshot, if any container is away.
    pub absent_routers: OnceLock<AbsentRoutersByListener>,
}

/// The data plane's request for a snapshot with a provider's containers as they are now.
pub struct RelistRequest {
    pub provider: Arc<str>,
    /// Dropped once that snapshot is active.
    pub done: oneshot::Sender<Infallible>,
}

/// The key is an entry point, and whether the routers use TLS.
type AbsentRoutersByListener = foldhash::HashMap<(Arc<str>, bool), AbsentRouters>;

impl RoutingSnapshot {
    /// Returns the TLS or plaintext routers of a connection's entry point.
    pub fn routers(&self, connection: &ClientConnectionInfo) -> Option<&RouterIndex> {
        let routes = self.entry_points.get(&connection.entry_point)?;
        Some(if connection.is_tls() { &routes.https } else { &routes.http })
    }

    /// Returns the HTTP service with this name, if a router uses it.
    pub fn service(&self, name: &str) -> Option<&Arc<Service>> {
        Some(&self.services.get(name)?.compiled.as_ref()?.0)
    }

    /// Returns the HTTP load balancer with this name, if a router uses it.
    pub fn load_balancer(&self, service: &str) -> Option<&LoadBalancer> {
        self.service(service)?.load_balancer()
    }

    /// Returns the router that matches a request.
    #[inline]
    pub fn find_route(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> Option<&Arc<Route>> {
        self.routers(connection)?.find(request, connection)
    }

    /// Returns `true` if another router would take a request with this host. If none would, one that
    /// names the host for other paths or on another entry point counts too.
    pub fn is_host_of_other_router(
        &self,
        mut request: Request,
        connection: &ClientConnectionInfo,
        host: Authority,
    ) -> bool {
        let own = self.find_route(&request, connection);
        request.authority = host;
        if let Some(other) = self.find_route(&request, connection) {
            return own.is_none_or(|own| !Arc::ptr_eq(own, other));
        }
        let host = request.authority.name().trim_end_matches('.');
        let indexes = self.entry_points.values().flat_map(|routes| [&routes.http, &routes.https]);
        let mut routers = indexes.flat_map(|index| index.routers_for_host(host, 1));
        routers.any(|router| !router.rule.positive_hosts().is_empty())
    }

    /// Returns `true` if a request is misdirected (RFC 9110, 7.4): a connection made for its host
    /// would have other TLS options, or reach a TCP router or another listener. `route` is the
    /// router that matches it here.
    #[inline]
    pub fn is_misdirected(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
        route: Option<&Route>,
    ) -> bool {
        let Some(tls) = &connection.tls else { return false };
        if let Some(route) = route {
            if route.tls_options.as_ref().is_some_and(|required| *required != tls.options_name) {
                return true;
            }
            // Browsers coalesce requests for all hosts of a certificate onto one HTTP/2 or HTTP/3
            // connection. An HTTP/1.1 client that does so chose the host deliberately.
            if request.version < Version::HTTP_2 {
                return false;
            }
        }
        let host = request.authority.name_bytes();
        tls.server_name.as_ref().is_none_or(|sni| sni.as_bytes() != host)
            && self.needs_separate_connection(request, connection, route)
            && can_be_sent_as_sni(request.authority.name())
    }

    #[cold]
    fn needs_separate_connection(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
        route: Option<&Route>,
    ) -> bool {
        let (host, is_routed) = (request.authority.name(), route.is_some());
        let Some(routes) = self.entry_points.get(&connection.entry_point) else { return false };
        let sni = connection.tls.as_ref().and_then(|tls| tls.server_name.as_deref());
        if request.version >= Version::HTTP_2
            && route.is_none_or(|route| route.has_gateway_listener)
            && routes.gateway_hostnames.is_listener_mismatch(sni, host)
        {
            return true;
        }
        let client = connection.direct_peer_ip();
        let hello = || TcpConnectionView {
            client,
            server_name: host,
            alpn_protocols: vec![b"h2", b"http/1.1"],
        };
        if routes.tcp.has_tls_routers()
            && !matches!(routes.match_tls(&hello()), ConnectionRouteMatch::Http)
        {
            return true;
        }
        // A catch-all router uses the default options, so a dedicated connection for the host would
        // not help.
        !is_routed
            && routes
                .tls
                .options_name_for(host)
                .zip(connection.tls.as_ref())
                .is_some_and(|(host_options, tls)| *host_options != *tls.options_name)
    }

    /// Remembers the routers that `previous` has or remembers, and that this snapshot lacks because
    /// one of their services is away.
    pub fn inherit_absent_routers(&self, previous: &Self, is_away: impl Fn(&str) -> bool) {
        let mut all = AbsentRoutersByListener::default();
        for (name, routes) in &self.entry_points {
            let Some(old) = previous.entry_points.get(name) else { continue };
            for (is_tls, old, new) in
                [(false, &old.http, &routes.http), (true, &old.https, &routes.https)]
            {
                let key = (Arc::clone(name), is_tls);
                let known = previous.absent_routers.get().and_then(|it| it.get(&key));
                let absent = AbsentRouters::find_all((old, known), new, &is_away);
                all.extend(absent.map(|absent| (key, absent)));
            }
        }
        if !all.is_empty() {
            self.absent_routers.get_or_init(|| all);
        }
    }

    /// Returns the services of the absent router that a request should wait for.
    pub fn find_absent_services(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> Option<&[Arc<str>]> {
        let key = (Arc::clone(&connection.entry_point), connection.is_tls());
        let absent = self.absent_routers.get()?.get(&key)?;
        absent.find_services(self.routers(connection)?, request, connection)
    }
}

/// Clients that connect to an IP address send no SNI.
fn can_be_sent_as_sni(host: &str) -> bool {
    !host.is_empty() && host.parse::<IpAddr>().is_err()
}

/// The routing tables of one entry point.
pub struct EntryPointRoutes {
    /// Routers for plain connections.
    pub http: RouterIndex,
    /// Routers for TLS connections. As in Traefik, they are separate from the plaintext ones on the
    /// same port.
    pub https: RouterIndex,
    /// TLS settings by server name.
    pub tls: Arc<tls::ServerSettings>,
    /// Routers for non-HTTP or passthrough connections.
    pub tcp: TcpRoutes,
    /// The hostnames of Gateway HTTPS listeners.
    pub gateway_hostnames: GatewayListenerHostnames,
}

impl EntryPointRoutes {
    /// Returns `true` if there are no TLS routers, so routing need not wait for the first bytes.
    /// Server-first protocols then connect immediately.
    pub fn skips_tls_sniffing(&self) -> bool {
        !self.tcp.is_empty() && !self.tcp.has_tls_routers() && self.https.is_empty()
    }

    /// Selects the handler for a TLS connection. As in Traefik, an HTTPS router for that host takes
    /// precedence over TCP routers, and a catch-all HTTPS router over a catch-all TCP router.
    pub fn match_tls(&self, hello: &TcpConnectionView<'_>) -> ConnectionRouteMatch<'_> {
        if self.tls.has_options_for(hello.server_name) {
            return ConnectionRouteMatch::Http;
        }
        self.tcp.match_tls(hello)
    }

    /// Returns the certificate resolver of the first router that may match a lowercase server name.
    /// Returns `None` if there is none, or if the rule lists the host, whose certificate is then
    /// ordered in advance.
    pub fn on_demand_cert_resolver(&self, server_name: &str) -> Option<&Arc<str>> {
        let router = self.https.first_for_host(server_name)?;
        let is_listed = router.rule.host_arguments().iter().any(|host| host == server_name);
        router.route.cert_resolver.as_ref().filter(|_| !is_listed)
    }
}

#[cfg(test)]
mod tests {
    use config::dynamic::RouterGatewayListener;
    use exchange::TlsInfo;
    use http::{HeaderValue, Method};

    use super::*;
    use crate::testing::{compile_config, parse_config};

    const SITES: &str = "
http:
  routers:
    a@x: {entryPoints: [web], rule: Host(`a.org`), service: s, tls: {}}
    m@x: {entryPoints: [web], rule: Host(`m.org`) && Path(`/in`), service: s, tls: {options: strict}}
    any@x: {entryPoints: [web], rule: Path(`/any`), service: s, tls: {}}
  services: {s@x: {loadBalancer: {servers: [{url: 'http://h'}]}}}
tcp:
  routers:
    t@x: {entryPoints: [web], rule: 'HostSNI(`t.org`)', service: s, tls: {passthrough: true}}
    w@x: {entryPoints: [web], rule: 'HostSNIRegexp(`[.]t[.]org$`)', service: s, tls: {}}
    e@x: {entryPoints: [elsewhere], rule: 'HostSNI(`e.org`)', service: s, tls: {}}
  services: {s@x: {loadBalancer: {servers: [{address: 'h:1'}]}}}
tls: {options: {default: {}, strict@x: {minVersion: VersionTLS13}}}
";

    /// Asks for a host on a connection that is made for `sni`.
    fn check(version: Version, sni: Option<&str>, url: &str, expected: bool) {
        check_in(&compile_config(&parse_config(SITES), None).snapshot, version, sni, url, expected);
    }

    fn check_in(
        snapshot: &RoutingSnapshot,
        version: Version,
        sni: Option<&str>,
        url: &str,
        expected: bool,
    ) {
        let (host, path) = url.split_at(url.find('/').expect("a path"));
        let host = HeaderValue::from_str(host).expect("a host");
        let target = path.parse().expect("a path");
        let request =
            Request { version, ..Request::new(Method::GET, target, Authority::new(host)) };
        let tls = TlsInfo {
            server_name: sni.map(Arc::from),
            options_name: if sni == Some("m.org") { "strict@x" } else { "default" }.into(),
            version: "1.3",
            cipher: "",
            peer_certificates: Arc::default(),
            client_subject: None,
            client_auth: Default::default(),
        };
        let address = ([127, 0, 0, 1], 1).into();
        let connection = ClientConnectionInfo::new(address, address, "web".into(), Some(tls));
        let route = snapshot.find_route(&request, &connection).map(|route| &**route);
        let found = snapshot.is_misdirected(&request, &connection, route);
        assert_eq!(found, expected, "{url} on a connection for {sni:?}");
    }

    #[test]
    fn host_with_other_tls_options_or_tcp_router_is_misdirected() {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            let check = |sni, url, expected| check(version, Some(sni), url, expected);
            check("a.org", "a.org/", false);
            check("a.org", "t.org/", true);
            check("a.org", "b.t.org/", true);
            check("a.org", "m.org/in", true);
            check("a.org", "m.org/out", true);
            check("m.org", "a.org/", true);
            check("m.org", "m.org/in", false);
        }
    }

    /// The same with two listeners of a Gateway beside each other, and one for all other hosts.
    fn check_listeners(version: Version, sni: &str, url: &str, expected: bool) {
        let mut configuration = parse_config(LISTENERS);
        for (name, router) in configuration.http.routers.iter_mut() {
            let hostname = match name.as_str() {
                "one@x" => "one.org",
                "below@x" => "*.below.org",
                "any@x" => "",
                _ => continue,
            };
            let listener =
                RouterGatewayListener { hostname: hostname.to_owned(), ..Default::default() };
            Arc::make_mut(router).tls.get_or_insert_default().listener = Some(listener);
        }
        check_in(&compile_config(&configuration, None).snapshot, version, Some(sni), url, expected);
    }

    const LISTENERS: &str = "
http:
  routers:
    one@x: {entryPoints: [web], rule: Host(`one.org`), service: s, tls: {}}
    below@x: {entryPoints: [web], rule: 'HostRegexp(`[.]below[.]org$`)', service: s, tls: {}}
    any@x: {entryPoints: [web], rule: Path(`/any`), service: s, tls: {}}
    ingress@x: {entryPoints: [web], rule: Host(`ingress.org`), service: s, tls: {}}
  services: {s@x: {loadBalancer: {servers: [{url: 'http://h'}]}}}
";

    #[test]
    fn request_for_another_gateway_listener_is_misdirected() {
        for version in [Version::HTTP_2, Version::HTTP_3] {
            let check = |sni, url, expected| check_listeners(version, sni, url, expected);
            check("one.org", "one.org/", false);
            check("one.org", "a.below.org/", true);
            check("a.below.org", "x.y.below.org/", false);
            check("a.below.org", "one.org/", true);
            check("one.org", "c.org/any", true);
            check("c.org", "d.org/any", false);
            check("c.org", "one.org/", true);
            // Nobody has them there, and somebody may have them elsewhere.
            check("one.org", "c.org/", true);
            check("c.org", "d.org/", false);
            check("one.org", "ingress.org/", false);
        }
        check_listeners(Version::HTTP_11, "one.org", "a.below.org/", false);
    }

    #[test]
    fn unknown_host_is_not_misdirected() {
        check(Version::HTTP_2, Some("a.org"), "c.org/", false);
        check(Version::HTTP_2, Some("a.org"), "e.org/", false);
        check(Version::HTTP_2, Some("m.org"), "c.org/", false);
        check(Version::HTTP_2, Some("m.org"), "m.org/out", false);
        check(Version::HTTP_2, None, "127.0.0.1/", false);
    }

    /// A browser got the connection for another host; whoever speaks HTTP/1.1 names a host on purpose.
    #[test]
    fn http2_request_for_tcp_host_is_misdirected_despite_catch_all() {
        check(Version::HTTP_2, Some("a.org"), "t.org/any", true);
        check(Version::HTTP_11, Some("a.org"), "t.org/any", false);
        check(Version::HTTP_2, Some("a.org"), "c.org/any", false);
    }
}
