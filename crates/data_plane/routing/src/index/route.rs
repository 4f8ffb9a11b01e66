//! A compiled HTTP router. It is an entry of an index, and may have an index of child routers.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use exchange::Stage;
use foldhash::HashSet;
use telemetry::EnabledObservers;
use telemetry::visits::VisitSampler;
use util::percent;

use crate::{IdentityFilter, RouterIndex, RouterTimeouts, Service};

/// A compiled HTTP router. It is an entry of an index, and may have an index of child routers.
pub struct Route {
    /// `name@provider`.
    pub name: Arc<str>,
    /// The rule, as configured.
    pub rule: Arc<str>,
    /// The middlewares with chains expanded, starting with the entry point's.
    pub stages: Box<[Stage]>,
    pub target: RouteTarget,
    /// Runs before the stages, if another router has a login for the same service.
    pub identity_filter: Option<Arc<IdentityFilter>>,
    /// Whether a cache may follow a middleware or a service, and so needs the client's URL.
    pub has_later_cache: bool,
    /// The TLS options that the connection must have used. A mismatch gets a 421.
    pub tls_options: Option<Arc<str>>,
    /// Whether it belongs to a Gateway HTTPS listener, which owns its hosts exclusively.
    pub has_gateway_listener: bool,
    /// The router's certificate resolver.
    pub cert_resolver: Option<Arc<str>>,
    /// Percent-encoded characters that cause a 400 once a request is routed here.
    pub denied_characters: DeniedEncodedPathCharacters,
    /// The service name for metrics. For a parent router it is the synthetic `<router>-muxer`, as
    /// in Traefik.
    pub service_name: Arc<str>,
    /// The observability settings. Child routers inherit those of the root.
    pub observability: EnabledObservers,
    /// The router's own timeouts. No parent or child router has any then.
    pub timeouts: Option<Box<RouterTimeouts>>,
    pub sampler: Arc<VisitSampler>,
    /// Paces the copies of requests that are made in case they must be routed again.
    pub next_copy_at: AtomicU64,
    /// Set by the first client.
    pub load: OnceLock<Arc<telemetry::saturation::ServiceLoad>>,
}

/// The destination of a route.
pub enum RouteTarget {
    Service(Arc<Service>),
    /// Multi-layer routing: the children see the request as the middlewares left it.
    Children(RouterIndex),
    /// The router cannot be built. It keeps its requests, so that none reaches a wider router.
    Closed {
        /// Responds with the error.
        service: Arc<Service>,
        /// The routers that may serve in its place. Only set if its container or service is absent.
        fallbacks: OnceLock<HashSet<Arc<str>>>,
    },
}

impl Route {
    pub fn is_closed(&self) -> bool {
        matches!(self.target, RouteTarget::Closed { .. })
    }

    #[inline]
    pub(crate) fn fallbacks(&self) -> Option<&HashSet<Arc<str>>> {
        match &self.target {
            RouteTarget::Closed { fallbacks, .. } => fallbacks.get(),
            RouteTarget::Service(_) | RouteTarget::Children(_) => None,
        }
    }
}

/// Percent-encoded characters that an entry point rejects in paths, such as `b'/'` for `%2F`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeniedEncodedPathCharacters(pub Box<[u8]>);

impl DeniedEncodedPathCharacters {
    /// Returns `true` if an escaped path contains one of the characters.
    #[inline]
    pub fn denies_path(&self, path: &str) -> bool {
        !self.0.is_empty() && percent::contains_escaped(path.as_bytes(), &self.0)
    }
}
