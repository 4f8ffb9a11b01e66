//! The two-phase middleware contract.
//!
//! A middleware sees the request on the way in and the response on the way out; there is no `next`.
//! The data plane's exchange loop runs the request phases in order, forwards the request, and then
//! runs the response phases of the stages that passed it, in reverse order.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::dynamic::{AccessRestriction, FilterInput};
use telemetry::AccessRecord;

use crate::{
    BandwidthBuckets, CacheTraits, ClientConnectionInfo, Dependency, Exchange, Preview, Request,
    Response, ResponsePhase, ServiceHandle,
};

/// A boxed future that is not `Send`.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Returns a future that is immediately ready.
pub fn ready<'a, T: 'a>(value: T) -> LocalFuture<'a, T> {
    Box::pin(std::future::ready(value))
}

/// Data that a stage keeps between the two phases of one exchange.
pub type StageState = Option<Box<dyn Any>>;

/// The state of a stage whose [`AsyncMiddleware::page_service`] may see the request's credentials.
pub struct TrustedPageService;

/// How the exchange continues after a phase.
pub enum MiddlewareFlow {
    Continue,
    /// In the request phase, responds immediately: later stages and the service are skipped, but
    /// the response phases of earlier stages run. In the response phase, replaces the response for
    /// earlier stages.
    Respond(Box<Response>),
    /// Response phase only: drops the response and resends the request through the later stages.
    /// The middleware must have restored `exchange.request`.
    Retry {
        delay: Duration,
    },
    /// Like `Retry`, but nothing has failed: it counts as no retry, and avoids no server. The
    /// middleware must bound its repetitions.
    Repeat,
    /// Request phase only: responds immediately and continues with a background request.
    RespondAhead(Box<ResponseWithBackgroundRequest>),
    /// Request phase only: continues, and paces the client's upload and download.
    LimitBandwidth(Box<BandwidthBuckets>),
}

/// An immediate response and the background request that follows it.
pub struct ResponseWithBackgroundRequest {
    pub response: Response,
    /// Continues through the later stages. Its response passes this stage's response phase and is
    /// then discarded.
    pub request: Request,
    /// The state for that response phase.
    pub state: StageState,
}

impl MiddlewareFlow {
    /// Responds with `response`.
    pub fn respond(response: Response) -> Self {
        Self::Respond(Box::new(response))
    }
}

/// Continues, or responds with the error.
impl From<Result<(), Response>> for MiddlewareFlow {
    #[inline]
    fn from(result: Result<(), Response>) -> Self {
        result.map_or_else(Self::respond, |()| Self::Continue)
    }
}

/// What a response phase does about a request that has found no server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// It sends the request through the later stages again.
    Retry,
    /// It has the response that the client has asked for. An error page is not that.
    Respond,
}

/// The phases in which a stage runs. The exchange loop skips the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MiddlewarePhases {
    Request,
    Response,
    Both,
}

/// A synchronous middleware.
pub trait Middleware: Send + Sync {
    /// Predicts the result of the request phase, for `ferrovia explain`: changes `scratch` as the
    /// phase would, and nothing else. [`Preview::from_request_phase`] does it for middlewares
    /// without state or calls of their own.
    fn preview(&self, scratch: &mut Exchange) -> Preview;

    fn on_request(&self, exchange: &mut Exchange, state: &mut StageState) -> MiddlewareFlow {
        let _ = (exchange, state);
        MiddlewareFlow::Continue
    }

    fn on_response(&self, phase: ResponsePhase<'_>, state: &mut StageState) -> MiddlewareFlow {
        let _ = (phase, state);
        MiddlewareFlow::Continue
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Both
    }

    /// Returns the cluster-wide limit, if this middleware is one.
    fn replicated_state(&self) -> Option<&dyn ReplicatedState> {
        None
    }

    /// Returns the state that a binary upgrade hands over, if there is any.
    fn handover_state(&self) -> Option<&dyn HandoverState> {
        None
    }

    /// Called after a request that has passed this stage was held for a restarting service.
    fn exclude_held_time(&self, time: Duration, state: &mut StageState) {
        let _ = (time, state);
    }

    /// Returns `true` if the request phase would respond to this request with a redirect.
    fn redirects(&self, request: &Request, is_tls: bool) -> bool {
        let _ = (request, is_tls);
        false
    }

    /// Returns `true` if it is an IP allowlist, and the request phase would deny this client.
    fn denies_address(&self, request: &Request, connection: &ClientConnectionInfo) -> bool {
        let _ = (request, connection);
        false
    }

    /// Called on every configuration with each router that uses this middleware, and that router's
    /// service.
    fn attach_router(&self, router: &Arc<str>, service: Weak<dyn CapacityLimitedService>) {
        let _ = (router, service);
    }
}

/// A service with a capacity limit.
pub trait CapacityLimitedService: Send + Sync {
    /// Returns the utilization of the limit, from 0 to 1, or 0 if there is no limit.
    fn utilization(&self) -> f32;
}

/// An asynchronous middleware, for subrequests or body reads.
pub trait AsyncMiddleware: Send + Sync {
    /// Returns this middleware as a cache, if it is one.
    fn as_cache(&self) -> Option<&dyn ResponseCache> {
        None
    }

    /// Returns `true` if a request that has passed this stage can still go to another service. The
    /// stage must then change no more than the request's script, and need no response phase.
    fn is_reentrant(&self) -> bool {
        false
    }

    /// Predicts what the response phase would do about the exchange's failure. The request is held
    /// only if no stage can do better.
    fn recovery(&self, exchange: &Exchange, state: &StageState) -> Option<Recovery> {
        let _ = (exchange, state);
        None
    }

    /// Removes the credentials that this middleware looks for from the logged target. It is called
    /// before the request phase, and already when the router matches: an earlier stage may respond.
    fn redact_log(&self, record: &mut AccessRecord) {
        let _ = record;
    }

    /// Returns the authentication server to which it sends the request's credentials.
    fn auth_server(&self) -> Option<&ServiceHandle> {
        None
    }

    /// Returns the service from which the response phase is about to request an error page. If the
    /// site's own servers or its authentication server run it, the state is [`TrustedPageService`].
    fn page_service(&self, exchange: &Exchange) -> Option<&ServiceHandle> {
        let _ = exchange;
        None
    }

    /// Checks that the service it needs works, for a site check that bypasses this
    /// middleware. Uses no user's credentials.
    fn check_auth_service<'a>(
        &'a self,
        exchange: &'a Exchange,
    ) -> LocalFuture<'a, Result<(), String>> {
        let _ = exchange;
        ready(Ok(()))
    }

    /// Predicts the result of the request phase, for `ferrovia explain`: changes `scratch` as the
    /// phase would, and nothing else.
    fn preview(&self, scratch: &mut Exchange) -> Preview;

    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let _ = (exchange, state);
        ready(MiddlewareFlow::Continue)
    }

    /// Unlike a synchronous middleware, it gets the forwarded request, to send that again or to
    /// request another page. What it adds to the response must not depend on that request.
    fn on_response<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let _ = (exchange, state);
        ready(MiddlewareFlow::Continue)
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Both
    }

    /// Returns the cluster-wide limit, if this middleware is one.
    fn replicated_state(&self) -> Option<&dyn ReplicatedState> {
        None
    }

    /// Returns the state that a binary upgrade hands over, if there is any.
    fn handover_state(&self) -> Option<&dyn HandoverState> {
        None
    }
}

/// A middleware that serves one client's response to others.
pub trait ResponseCache {
    /// Returns the cache for a layout of routers, services and guards behind it. It starts empty
    /// whenever `layout` differs from the last one. `sticky_cookies` are the names of the cookies
    /// that those services set.
    fn partition(
        &self,
        layout: u64,
        has_sides: bool,
        sticky_cookies: Vec<String>,
    ) -> Arc<dyn AsyncMiddleware>;

    /// Returns `true` if the service that responds depends on the client.
    fn has_sides(&self) -> bool;

    /// Describes how the dependencies of later steps limit storage, for `ferrovia explain`. Returns
    /// clauses like those of a [`Preview`].
    fn describe_dependencies(&self, dependencies: &[Dependency]) -> Vec<String>;
}

/// A limit shared across nodes. Each node has the full limit and deducts what the others allowed.
pub trait ReplicatedState: Send + Sync {
    /// Takes the per-source counts allowed locally since the last call. Counting starts with the
    /// first call.
    fn take_local_counts(&self) -> Vec<(String, u64)>;

    /// Deducts a count allowed on another node.
    fn add_remote_count(&self, source: &str, count: u64, node: &str);

    /// Makes the next call return all counts again, for a node that has just joined.
    fn request_full_sync(&self) {}
}

/// Middleware state that a binary upgrade hands over: keys, each with its remaining time. Other
/// releases read the keys, so their meaning must not change.
pub trait HandoverState: Send + Sync {
    /// Returns the keys whose time has not run out.
    fn export(&self) -> Vec<(String, Duration)>;

    /// Restores a key, within the limits of the current settings. Ignores an unknown key.
    fn import(&self, key: &str, remaining: Duration);
}

/// One middleware in a router's chain.
#[derive(Clone)]
pub enum Stage {
    Sync {
        name: Arc<str>,
        kind: &'static str,
        phases: MiddlewarePhases,
        restriction: AccessRestriction,
        checks_address: bool,
        cache_traits: CacheTraits,
        middleware: Arc<dyn Middleware>,
    },
    Async {
        name: Arc<str>,
        kind: &'static str,
        phases: MiddlewarePhases,
        restriction: AccessRestriction,
        checks_address: bool,
        cache_traits: CacheTraits,
        middleware: Arc<dyn AsyncMiddleware>,
    },
}

impl Stage {
    /// Creates a stage from a synchronous middleware. `name` is its qualified name,
    /// `name@provider`.
    pub fn new(name: &Arc<str>, middleware: impl Middleware + 'static) -> Self {
        let phases = middleware.phases();
        Self::Sync {
            name: Arc::clone(name),
            kind: "",
            phases,
            restriction: AccessRestriction::AllClients,
            checks_address: false,
            cache_traits: CacheTraits::default(),
            middleware: Arc::new(middleware),
        }
    }

    /// Creates a stage from an asynchronous middleware.
    pub fn new_async(name: &Arc<str>, middleware: impl AsyncMiddleware + 'static) -> Self {
        let phases = middleware.phases();
        Self::Async {
            name: Arc::clone(name),
            kind: "",
            phases,
            restriction: AccessRestriction::AllClients,
            checks_address: false,
            cache_traits: CacheTraits::default(),
            middleware: Arc::new(middleware),
        }
    }

    /// Returns the cluster-wide limit, if the middleware is one.
    pub fn replicated_state(&self) -> Option<&dyn ReplicatedState> {
        match self {
            Self::Sync { middleware, .. } => middleware.replicated_state(),
            Self::Async { middleware, .. } => middleware.replicated_state(),
        }
    }

    /// Returns the state that a binary upgrade hands over, if there is any.
    pub fn handover_state(&self) -> Option<&dyn HandoverState> {
        match self {
            Self::Sync { middleware, .. } => middleware.handover_state(),
            Self::Async { middleware, .. } => middleware.handover_state(),
        }
    }

    /// See [`Middleware::redirects`].
    pub fn redirects(&self, request: &Request, is_tls: bool) -> bool {
        matches!(self, Self::Sync { middleware, .. } if middleware.redirects(request, is_tls))
    }

    /// See [`Middleware::denies_address`].
    pub fn denies_address(&self, request: &Request, connection: &ClientConnectionInfo) -> bool {
        matches!(self, Self::Sync { middleware, .. } if middleware.denies_address(request, connection))
    }

    /// Notifies the middleware of a router that uses it, and of that router's service.
    pub fn attach_router(&self, router: &Arc<str>, service: Weak<dyn CapacityLimitedService>) {
        if let Self::Sync { middleware, .. } = self {
            middleware.attach_router(router, service);
        }
    }

    /// The middleware's name, as `name@provider`.
    pub fn name(&self) -> &Arc<str> {
        match self {
            Self::Sync { name, .. } | Self::Async { name, .. } => name,
        }
    }

    /// Returns the phases in which the stage runs.
    pub fn phases(&self) -> MiddlewarePhases {
        match self {
            Self::Sync { phases, .. } | Self::Async { phases, .. } => *phases,
        }
    }

    /// Predicts what the stage would do to a request; see [`Middleware::preview`].
    pub fn preview(&self, scratch: &mut Exchange) -> Preview {
        if scratch.connection.is_client_unknown && self.checks_address() {
            return Preview::respond(Response::missing_address_list(), "the client IP is unknown");
        }
        match self {
            Self::Sync { middleware, .. } => middleware.preview(scratch),
            Self::Async { middleware, .. } => middleware.preview(scratch),
        }
    }

    /// Returns the kind shown in traces. A stage with an empty kind has no span.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Sync { kind, .. } | Self::Async { kind, .. } => kind,
        }
    }

    /// Returns the clients that the stage admits.
    #[inline]
    pub fn restriction(&self) -> AccessRestriction {
        let (Self::Sync { restriction, .. } | Self::Async { restriction, .. }) = self;
        *restriction
    }

    /// Returns `true` if the stage admits only known clients.
    #[inline]
    pub fn is_guard(&self) -> bool {
        self.restriction() == AccessRestriction::Known
    }

    /// Returns `true` if a hit of an earlier cache would bypass a check of this stage.
    #[inline]
    pub fn prevents_caching(&self) -> bool {
        match self.restriction() {
            AccessRestriction::AllClients => false,
            AccessRestriction::Most => {
                self.cache_traits().filter_input.is_some_and(|input| input != FilterInput::Url)
            }
            AccessRestriction::Known => true,
        }
    }

    /// Sets the clients that the stage admits.
    #[must_use]
    pub fn with_restriction(mut self, value: AccessRestriction) -> Self {
        let (Self::Sync { restriction, .. } | Self::Async { restriction, .. }) = &mut self;
        *restriction = value;
        self
    }

    /// Returns `true` if the client's address may decide whether the stage denies a request.
    pub fn checks_address(&self) -> bool {
        let (Self::Sync { checks_address, .. } | Self::Async { checks_address, .. }) = self;
        *checks_address
    }

    pub(crate) fn with_address_check(mut self, value: bool) -> Self {
        let (Self::Sync { checks_address, .. } | Self::Async { checks_address, .. }) = &mut self;
        *checks_address = value;
        self
    }

    /// Returns the middleware as a cache, if it is one.
    pub fn as_cache(&self) -> Option<&dyn ResponseCache> {
        match self {
            Self::Sync { .. } => None,
            Self::Async { middleware, .. } => middleware.as_cache(),
        }
    }

    /// See [`AsyncMiddleware::is_reentrant`].
    pub fn is_reentrant(&self) -> bool {
        matches!(self, Self::Async { middleware, .. } if middleware.is_reentrant())
    }

    /// See [`AsyncMiddleware::redact_log`].
    #[inline]
    pub fn redact_log(&self, record: &mut AccessRecord) {
        if let Self::Async { middleware, .. } = self {
            middleware.redact_log(record);
        }
    }

    pub fn cache_traits(&self) -> &CacheTraits {
        let (Self::Sync { cache_traits, .. } | Self::Async { cache_traits, .. }) = self;
        cache_traits
    }

    pub(crate) fn with_cache_traits(mut self, value: CacheTraits) -> Self {
        let (Self::Sync { cache_traits, .. } | Self::Async { cache_traits, .. }) = &mut self;
        *cache_traits = value;
        self
    }

    /// Sets the kind shown in traces.
    #[must_use]
    pub fn with_kind(mut self, new_kind: &'static str) -> Self {
        match &mut self {
            Self::Sync { kind, .. } | Self::Async { kind, .. } => *kind = new_kind,
        }
        self
    }
}
