//! Compiled HTTP services, which the data plane forwards to.

mod same_servers;
mod same_steps;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use balance::{CoarseInstant, MirrorShare, RendezvousHash, RoundRobin, StickyCookies, StickyMatch};
use codec::proxy_protocol::ProxyProtocolVersion;
use exchange::{InternalService, Stage, StatusRanges};
use header_list::HeaderList;
use http::header::{COOKIE, SET_COOKIE};
use http::{HeaderName, HeaderValue, StatusCode};

use crate::{AttemptTimeouts, Endpoint, HashKey, PickContext, Reachability, ServerPool};

/// A compiled service.
pub struct Service {
    /// `name@provider`.
    pub name: Arc<str>,
    /// The service's own middlewares; they run after the router's.
    pub stages: Box<[Stage]>,
    pub kind: ServiceKind,
}

/// The kinds of services the data plane can forward to.
pub enum ServiceKind {
    LoadBalancer(LoadBalancer),
    Weighted(WeightedServices),
    HighestRandomWeight(HighestRandomWeight),
    Mirroring(Mirroring),
    Failover(Failover),
    /// Responds from within the process.
    Internal(Arc<dyn InternalService>),
    Scripted(FilesWithScripts),
    Nginx(Box<NginxService>),
}

/// Balances over servers.
pub struct LoadBalancer {
    pub servers: Box<[Arc<Server>]>,
    /// Selects among the servers' endpoints, which are in the same order.
    pub pool: Arc<ServerPool>,
    /// Whether to forward the client's `Host` rather than the server URL's.
    pub pass_host_header: bool,
    /// Whether the servers are application servers whose `X-Accel-Redirect` nothing follows.
    pub denies_accel_redirect: bool,
    /// The key of the `hash` strategy.
    pub hash_key: Option<HashKey>,
    /// The static options that it was built with.
    pub(crate) defaults: BalancerDefaults,
    pub transport: Arc<HttpServersTransport>,
}

/// The options of `core` that apply to a load balancer without its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BalancerDefaults {
    pub hold_timeout: Option<config::Duration>,
    pub disable_avoidance: bool,
}

/// Balances over services by weight. Services with weight zero are excluded.
pub struct WeightedServices {
    pub services: Box<[Arc<Service>]>,
    pub strategy: RoundRobin,
    pub sticky: Option<StickyCookies>,
    /// Whether the health of the children is considered.
    pub is_health_aware: bool,
}

/// Balances over services by the client's address.
pub struct HighestRandomWeight {
    pub services: Box<[Arc<Service>]>,
    pub strategy: RendezvousHash,
    /// Whether the health of the children is considered.
    pub is_health_aware: bool,
}

/// Sends copies of requests to other services, and discards their responses.
pub struct Mirroring {
    /// The service whose response is returned.
    pub service: Arc<Service>,
    pub mirrors: Box<[Mirror]>,
    /// Whether mirrors receive request bodies, which are then buffered in memory.
    pub mirrors_body: bool,
    /// Requests with larger bodies are not mirrored.
    pub body_bytes_max: u64,
    /// Requests so far.
    pub request_count: AtomicU64,
}

/// A service that gets copies.
pub struct Mirror {
    pub service: Arc<Service>,
    pub share: MirrorShare,
}

/// Falls back to another service when the first is down or returns certain statuses.
pub struct Failover {
    pub service: Arc<Service>,
    pub fallback: Arc<Service>,
    /// Whether the fallback's health is considered.
    pub checks_fallback_health: bool,
    /// The statuses that trigger the fallback.
    pub fallback_statuses: StatusRanges,
    /// The buffer limit for status-based failover. Larger request bodies cannot be replayed.
    pub body_bytes_max: u64,
    /// Whether requests with larger bodies are rejected. Otherwise they go to the first service
    /// only.
    pub rejects_oversized_body: bool,
}

/// Serves static files from a directory, and passes scripts to another service.
pub struct FilesWithScripts {
    pub file_service: Arc<dyn InternalService>,
    pub script_service: Arc<Service>,
}

/// Runs an nginx `server` block.
pub struct NginxService {
    pub server: Arc<nginx::Server>,
    pub files: Arc<static_files::FileSystem>,
    /// In the order of the option `upstreams`.
    pub upstreams: Vec<Arc<Service>>,
    /// Whether each upstream may have a cache.
    pub upstream_may_cache: Vec<bool>,
    /// The stages of each entry of the option `middlewares`.
    pub middlewares: Vec<Vec<Stage>>,
    /// Whether the block, its middlewares or its upstreams check access.
    pub is_guard: bool,
    /// Whether the client's address may decide access.
    pub checks_address: bool,
}

/// A selected service, and the sticky cookie to set, if any.
pub struct StickyPick<'a, T> {
    pub target: &'a T,
    /// Its index in the list.
    pub index: usize,
    pub set_cookie: Option<HeaderValue>,
}

/// The protocols of server URLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ServerUrlScheme {
    Http,
    Https,
    /// HTTP/2 by prior knowledge, without TLS.
    H2c,
    /// FastCGI, as used by PHP.
    FastCgi,
    /// uWSGI, as used by Python applications.
    Uwsgi,
}

impl ServerUrlScheme {
    /// Returns `true` for gateway protocols, where each application process handles one request at
    /// a time.
    pub fn is_cgi_gateway(self) -> bool {
        matches!(self, Self::FastCgi | Self::Uwsgi)
    }
}

/// One HTTP server of a load balancer.
pub struct Server {
    pub endpoint: Arc<Endpoint>,
    /// The server's name in the API, the log and the sticky cookie: the configured URL, with an
    /// address in place of a hostname that has several.
    pub url: Arc<str>,
    /// The configured URL, with the default host if it has none.
    pub configured_url: Arc<str>,
    /// The URL's host without brackets, which the server's certificate must match.
    pub host: Arc<str>,
    pub scheme: ServerUrlScheme,
    /// The `Host` header to send if the client's is not forwarded.
    pub host_header: HeaderValue,
    /// With `preservePath`, the URL's escaped path, which is prepended to the request's. The
    /// absolute URL if a forward proxy handles the request.
    pub base_path: Option<Arc<str>>,
    /// Set if the endpoint is a forward proxy in front of the server.
    pub forward_proxy: Option<Box<ForwardProxy>>,
}

/// Settings for reaching a server through a forward proxy from the environment.
pub struct ForwardProxy {
    /// The server's host and port.
    pub authority: Box<str>,
    pub authorization: Option<HeaderValue>,
    /// Whether to tunnel with `CONNECT`.
    pub needs_tunnel: bool,
}

/// Connection settings for HTTP servers.
pub struct HttpServersTransport {
    /// `name@provider`.
    pub name: Arc<str>,
    /// For `https` servers; offers HTTP/2 unless [`Self::is_http2_disabled`].
    pub tls: Arc<rustls::ClientConfig>,
    /// For `https` servers, when a protocol upgrade requires HTTP/1.1.
    pub http1_tls: Arc<rustls::ClientConfig>,
    /// Whether HTTP/2 is disabled for `https` servers.
    pub is_http2_disabled: bool,
    /// Whether a TLS connection may end a body without `close_notify`.
    pub allows_missing_close_notify: bool,
    /// The PROXY protocol version to send.
    pub proxy_protocol: Option<ProxyProtocolVersion>,
    /// Name to send as SNI and to verify; default: the server URL's host.
    pub server_name: Option<Arc<str>>,
    pub dial_timeout: Option<Duration>,
    pub response_header_timeout: Option<Duration>,
    /// `None` if the transport sets none of them.
    pub attempt_timeouts: Option<AttemptTimeouts>,
    pub idle_timeout: Option<Duration>,
    /// The idle time before an HTTP/2 ping, or `None` to disable pings.
    pub read_idle_timeout: Option<Duration>,
    /// The HTTP/2 ping timeout, after which the connection is considered dead.
    pub ping_timeout: Duration,
    /// Idle connections kept per server and worker.
    pub max_idle_connections: usize,
    /// Unique in the process; pools are keyed by it.
    pub id: u64,
}

impl ServiceKind {
    /// Returns the children whose responses can reach the client.
    pub fn responders(&self) -> impl Iterator<Item = &Arc<Service>> {
        let (first, rest): (_, &[Arc<Service>]) = match self {
            Self::LoadBalancer(_) | Self::Internal(_) => (None, &[]),
            Self::Weighted(weighted) => (None, &weighted.services),
            Self::HighestRandomWeight(hashed) => (None, &hashed.services),
            Self::Mirroring(mirroring) => (Some(&mirroring.service), &[]),
            Self::Failover(it) => (Some(&it.service), std::slice::from_ref(&it.fallback)),
            Self::Scripted(scripted) => (Some(&scripted.script_service), &[]),
            Self::Nginx(nginx) => (None, &nginx.upstreams),
        };
        first.into_iter().chain(rest)
    }

    /// Returns `true` if each client stays with one of several children.
    pub fn selects_by_client(&self) -> bool {
        match self {
            Self::Weighted(weighted) => weighted.sticky.is_some() && weighted.services.len() > 1,
            Self::HighestRandomWeight(hashed) => hashed.services.len() > 1,
            _ => false,
        }
    }
}

impl LoadBalancer {
    /// Strips the server name prefix from the application's cookie.
    #[cold]
    pub fn strip_cookie_prefix(&self, headers: &mut HeaderList) {
        let state = self.pool.state();
        let Some(sticky) = &state.sticky else { return };
        map_header_values(headers, &COOKIE, |field| sticky.strip_prefix(field));
    }

    /// Prefixes the application's cookie value with the name of server `index`.
    #[cold]
    pub fn add_cookie_prefix(&self, headers: &mut HeaderList, index: usize) {
        let state = self.pool.state();
        let Some(sticky) = &state.sticky else { return };
        map_header_values(headers, &SET_COOKIE, |field| sticky.add_prefix(field, index));
    }

    /// Returns the server in the client's sticky cookie, if it accepts sticky clients.
    pub fn find_by_cookie(&self, context: PickContext<'_>) -> Option<&Arc<Server>> {
        let balancing = self.pool.state();
        let sticky_match = balancing.sticky.as_ref()?.find(context.headers, context.now)?;
        Some(&self.servers[sticky_match.index])
            .filter(|server| server.endpoint.accepts_sticky_clients(context.now))
    }
}

/// Replaces each value of a header for which `change` returns a new one.
fn map_header_values(
    headers: &mut HeaderList,
    name: &HeaderName,
    change: impl Fn(&HeaderValue) -> Option<HeaderValue>,
) {
    let changed: Vec<HeaderValue> =
        headers.get_all(name).map(|field| change(field).unwrap_or_else(|| field.clone())).collect();
    headers.remove(name);
    changed.into_iter().for_each(|field| headers.append(name.clone(), field));
}

impl WeightedServices {
    /// Picks a service as [`ServerPool::pick`] picks a server.
    pub fn pick(&self, context: PickContext<'_>) -> Option<StickyPick<'_, Arc<Service>>> {
        if let Some((sticky, sticky_match)) = self.find_by_cookie(context) {
            let set_cookie = sticky_match
                .has_legacy_format
                .then(|| sticky.cookie(sticky_match.index, context.now));
            return Some(StickyPick {
                target: &self.services[sticky_match.index],
                index: sticky_match.index,
                set_cookie,
            });
        }
        let index = self.select(context.now, |is_usable| self.strategy.pick(is_usable))?;
        let set_cookie = self.sticky.as_ref().map(|sticky| sticky.cookie(index, context.now));
        Some(StickyPick { target: &self.services[index], index, set_cookie })
    }

    /// Returns the service that [`Self::pick`] would choose after `skip_count` other picks, without
    /// changing state.
    pub fn peek(&self, context: PickContext<'_>, skip_count: usize) -> Option<ServicePickPreview> {
        if let Some((_, sticky_match)) = self.find_by_cookie(context) {
            return Some(ServicePickPreview::Cookie(sticky_match.index));
        }
        self.select(context.now, |is_usable| self.strategy.peek(skip_count, is_usable))
            .map(ServicePickPreview::Turn)
    }

    /// Applies `pick` to the reachable services, and then to those that are only up.
    fn select(
        &self,
        now: CoarseInstant,
        pick: impl Fn(&dyn Fn(usize) -> bool) -> Option<usize>,
    ) -> Option<usize> {
        if !self.is_health_aware {
            return pick(&|_| true);
        }
        [Reachability::Reachable, Reachability::Suspect]
            .into_iter()
            .find_map(|worst| pick(&|index| self.services[index].reachability(now) <= worst))
            .or_else(|| pick(&|index| self.services[index].is_up(now)))
    }

    fn find_by_cookie(&self, context: PickContext<'_>) -> Option<(&StickyCookies, StickyMatch)> {
        let sticky = self.sticky.as_ref()?;
        let sticky_match = sticky.find(context.headers, context.now)?;
        let service = &self.services[sticky_match.index];
        let is_accepted = !self.is_health_aware
            || service.accepts_client(context) && !service.is_bypassed(&self.services, context.now);
        is_accepted.then_some((sticky, sticky_match))
    }
}

/// The service that a request would go to, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServicePickPreview {
    /// Selected by the client's sticky cookie.
    Cookie(usize),
    /// Selected by round robin.
    Turn(usize),
}

impl HighestRandomWeight {
    /// Picks the client's service among those that are up.
    pub fn pick(&self, context: PickContext<'_>) -> Option<&Arc<Service>> {
        let is_up = |index: usize| {
            let service = &self.services[index];
            !self.is_health_aware
                || service.is_up(context.now) && !service.is_bypassed(&self.services, context.now)
        };
        self.strategy.pick(context.client_ip, is_up).map(|index| &self.services[index])
    }
}

impl Mirroring {
    /// Counts a request, and returns the mirrors that receive a copy.
    pub fn sample_mirrors(&self) -> Vec<Arc<Service>> {
        let request_number = self.request_count.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        let sampled = self.mirrors.iter().filter(|mirror| mirror.share.is_sampled(request_number));
        sampled.map(|mirror| Arc::clone(&mirror.service)).collect()
    }
}

impl Failover {
    /// Returns `true` if the fallback replaces a primary that is up but unreachable.
    pub fn covers_unreachable(&self) -> bool {
        let statuses = &self.fallback_statuses;
        statuses.is_empty() || statuses.contains(StatusCode::BAD_GATEWAY)
    }

    /// Returns `true` if this client's request goes to the primary service first.
    pub fn uses_primary(&self, context: PickContext<'_>) -> bool {
        let fallback = std::slice::from_ref(&self.fallback);
        self.service.accepts_client(context)
            && !(self.covers_unreachable() && self.service.is_bypassed(fallback, context.now))
    }

    /// Returns `true` if the fallback may receive requests.
    pub fn is_fallback_up(&self, now: CoarseInstant) -> bool {
        !self.checks_fallback_health || self.fallback.is_up(now)
    }
}

impl Service {
    /// Returns the state of the servers in this subtree that get new clients.
    pub fn reachability(&self, now: CoarseInstant) -> Reachability {
        match &self.kind {
            ServiceKind::LoadBalancer(balancer) => balancer.pool.reachability(now),
            ServiceKind::Weighted(WeightedServices { services, .. })
            | ServiceKind::HighestRandomWeight(HighestRandomWeight { services, .. }) => {
                services.iter().map(|it| it.reachability(now)).min().unwrap_or(Reachability::Down)
            }
            ServiceKind::Mirroring(mirroring) => mirroring.service.reachability(now),
            ServiceKind::Failover(failover) => match failover.service.reachability(now) {
                primary if primary <= Reachability::Suspect => primary,
                primary => primary.min(failover.fallback.reachability(now)),
            },
            ServiceKind::Internal(_) | ServiceKind::Scripted(_) | ServiceKind::Nginx(_) => {
                Reachability::Reachable
            }
        }
    }

    /// Returns `true` if this service is unreachable, and one of `others` can replace it.
    fn is_bypassed(&self, others: &[Arc<Self>], now: CoarseInstant) -> bool {
        self.reachability(now) == Reachability::Unreachable
            && others.iter().any(|other| other.reachability(now) <= Reachability::Suspect)
    }

    /// Returns `true` if any server in this subtree accepts new clients.
    pub fn is_up(&self, now: CoarseInstant) -> bool {
        match &self.kind {
            ServiceKind::LoadBalancer(balancer) => {
                balancer.pool.reachability(now) != Reachability::Down
            }
            ServiceKind::Weighted(weighted) => {
                weighted.services.iter().any(|service| service.is_up(now))
            }
            ServiceKind::HighestRandomWeight(hashed) => {
                hashed.services.iter().any(|service| service.is_up(now))
            }
            ServiceKind::Mirroring(mirroring) => mirroring.service.is_up(now),
            ServiceKind::Failover(failover) => {
                failover.service.is_up(now) || failover.is_fallback_up(now)
            }
            ServiceKind::Internal(_) | ServiceKind::Scripted(_) | ServiceKind::Nginx(_) => true,
        }
    }

    /// Returns `true` if any server in this subtree accepts this client. A draining server still
    /// accepts its sticky clients.
    pub fn accepts_client(&self, context: PickContext<'_>) -> bool {
        self.is_up(context.now) || self.has_affinity(context)
    }

    /// Returns `true` if the client has affinity to a server in this subtree.
    fn has_affinity(&self, context: PickContext<'_>) -> bool {
        match &self.kind {
            ServiceKind::LoadBalancer(balancer) => {
                balancer.find_by_cookie(context).is_some()
                    || balancer.pool.find_in_stick_table(context).is_some()
            }
            ServiceKind::Weighted(weighted) => {
                weighted.find_by_cookie(context).is_some_and(|(_, sticky_match)| {
                    weighted.services[sticky_match.index].accepts_client(context)
                })
            }
            ServiceKind::Mirroring(mirroring) => mirroring.service.has_affinity(context),
            ServiceKind::Failover(failover) => failover.service.has_affinity(context),
            ServiceKind::Scripted(scripted) => scripted.script_service.has_affinity(context),
            ServiceKind::Nginx(nginx) => nginx.upstreams.iter().any(|it| it.has_affinity(context)),
            ServiceKind::HighestRandomWeight(_) | ServiceKind::Internal(_) => false,
        }
    }

    /// Returns the load balancers in this subtree whose responses can reach the client.
    pub fn load_balancers(&self) -> Vec<(&Self, &LoadBalancer)> {
        match &self.kind {
            ServiceKind::LoadBalancer(balancer) => vec![(self, balancer)],
            kind => kind.responders().flat_map(|child| child.load_balancers()).collect(),
        }
    }

    /// Returns the load balancer, if this service is one.
    pub fn load_balancer(&self) -> Option<&LoadBalancer> {
        match &self.kind {
            ServiceKind::LoadBalancer(balancer) => Some(balancer),
            _ => None,
        }
    }
}
