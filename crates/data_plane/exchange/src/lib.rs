//! The in-flight request and response types, and the two-phase middleware traits.
//!
//! The data plane, the router and every middleware see a request as an [`Exchange`]. It is in
//! canonical form, and each change is visible to all later stages. The crate has no sockets, clock
//! or wire formats; bodies are polled through a trait that the data plane implements. Files are
//! read only on behalf of middleware builders: see [`WatchedPath`].
//!
//! Start at [`Exchange`], then `middleware.rs`.
//!
//! - Messages: `request.rs`, `response.rs`, `body.rs`
//! - What the client sent: `client_request.rs`; what a login hides of it: `credentials.rs`
//! - Changing a target: `rewrite.rs`; tunnels and trailers: `hop_headers.rs`
//! - Setting or removing a request header: `header_edits.rs`
//! - What a response phase sees: `response_phase.rs`
//! - Errors: `ProxyError` in `failure.rs` is the only place that maps an error to a status
//! - Rules for middlewares that change bodies: `derived_etags.rs`, `range_guard.rs`
//! - What a step must tell a cache: `cache_notes.rs`
//! - Building middlewares: `MiddlewareFactory` in `middleware_factory.rs`
//! - Reloading users files and error pages: `reloadable.rs`,
//!   `crates/control_plane/control/src/middleware_file_reload.rs`
//! - Named lists of IP addresses: `address_lists.rs`
//! - Middleware state across reloads, and external service status: `shared_state.rs`,
//!   `crates/control_plane/control/src/middleware_tasks.rs`
//! - Reaching services and stores: `SubrequestClient` in `subrequest.rs`; `redis.rs`
//!
//! Middlewares reach Redis as they reach services. Compiling a snapshot creates an opaque handle
//! from the settings, and the middleware holds it. `SubrequestClient` passes it to the data plane,
//! which stores the connections in it. They live as long as the middleware, and this crate needs no
//! socket.

mod acme_challenges;
mod address_lists;
mod bandwidth;
mod body;
pub mod body_limit;
mod cache_notes;
pub mod cgi;
mod client_ip_parsing;
mod client_request;
mod connection;
mod connection_cache;
mod credentials;
mod derived_etags;
mod failure;
mod file_kind;
mod header_edits;
pub mod header_names;
mod hop_headers;
pub mod interstitial;
mod ip_ranges;
mod middleware;
mod middleware_factory;
mod middleware_preview;
mod packaged_rules;
pub mod plain_path;
pub mod preconditions;
mod range_guard;
pub mod range_requests;
mod redis;
mod reloadable;
mod request;
mod request_target;
mod response;
mod response_phase;
mod rewrite;
pub mod scripted_body;
mod shared_bans;
mod shared_state;
mod status_codes;
mod subrequest;
mod tcp_middleware;
mod watched_path;

pub use self::acme_challenges::AcmeHttpChallenges;
pub use self::address_lists::{AddressList, AddressLists, SortedRanges, SourceEntries};
pub use self::bandwidth::{BandwidthBuckets, ByteBucket, ByteGrant};
pub use self::body::{Body, BodyError, BodyFrame, BodyStream, BufferOutcome};
pub use self::cache_notes::{
    CacheNotes, CacheTraits, ClientInput, Dependency, FetchLog, FetchLogPosition, InputEffect,
    InputTest, OriginResponse, RequestArrival, RequestUrl,
};
pub use self::cgi::CgiScript;
pub use self::client_ip_parsing::{parse_address, parse_ignoring_port};
pub use self::client_request::{ClientDetails, ClientHead, ClientRequest};
pub use self::connection::{ClientAuthState, ClientConnectionInfo, OwnProxies, TlsInfo};
pub use self::connection_cache::ConnectionCacheKey;
pub use self::derived_etags::{CachedEtags, EtagSuffix};
pub use self::failure::{FailureSide, Http2Refusal, ProxyError};
pub use self::file_kind::FileKind;
pub use self::header_edits::EditedHeaders;
pub use self::ip_ranges::IpRanges;
pub use self::middleware::{
    AsyncMiddleware, CapacityLimitedService, HandoverState, LocalFuture, Middleware,
    MiddlewareFlow, MiddlewarePhases, Recovery, ReplicatedState, ResponseCache,
    ResponseWithBackgroundRequest, Stage, StageState, TrustedPageService, ready,
};
pub use self::middleware_factory::{
    BuiltMiddleware, ChainOwner, DedicatedUpstream, MakeReloadableSource, MakeSharedState,
    MiddlewareBuildContext, MiddlewareDiagnostic, MiddlewareFactory, PluginSettings,
    StageConstructor,
};
pub use self::middleware_preview::{Preview, PreviewOutcome};
pub use self::packaged_rules::resolve_rules_directory;
pub use self::range_guard::RangeGuard;
pub use self::redis::{RedisHandle, RedisScript, RedisScriptError};
pub use self::reloadable::{
    BuildTimeFileContent, Reloadable, ReloadableSource, RuntimeDiagnostics,
};
pub use self::request::{AuthType, Authority, Request, RequestExtensions};
pub use self::request_target::{InvalidTargetError, RequestTarget};
pub use self::response::{Response, UpgradedConnection};
pub use self::response_phase::ResponsePhase;
pub use self::rewrite::{CheckedTarget, DotSegmentError};
pub use self::shared_bans::{BanList, BanListener, SharedBans};
pub use self::shared_state::{
    BackgroundTask, ExternalServiceOutage, ExternalServiceStatus, SharedMiddlewareState,
};
pub use self::status_codes::{StatusRanges, status_text, to_final_status};
pub use self::subrequest::{InternalService, ServiceHandle, SubrequestClient};
pub use self::tcp_middleware::{ConnectionPermit, TcpMiddlewareInstance};
pub use self::watched_path::WatchedPath;

use std::rc::Rc;
use std::time::Instant;

use telemetry::AccessRecord;

/// One request and its response while the data plane processes them.
pub struct Exchange {
    /// The client's connection.
    pub connection: Rc<ClientConnectionInfo>,
    /// The request as the next stage will see it.
    pub request: Request,
    /// The response, meaningful from the response phase on.
    pub response: Response,
    /// Why Ferrovia generated the response itself, if it did.
    pub failure: Option<ProxyError>,
    pub delivery: Delivery,
    /// The retry budget of the service that handled the request.
    pub retry_budget: Option<std::sync::Arc<dyn RetryLimit>>,
    /// The number of guards that the request has reached. A cache compares it between its phases.
    /// Leaving the side that the cache expected also counts.
    pub guard_count: u32,
    /// What the steps before and behind a cache tell it.
    pub cache_notes: CacheNotes,
    /// Lets middlewares send subrequests to other services.
    pub subrequest_client: Rc<dyn SubrequestClient>,
    /// When the request's head was complete.
    pub started_at: Instant,
    /// Data for the access log, the metrics and traces.
    pub record: Box<AccessRecord>,
}

/// Whether a service may have processed the request, in any attempt so far. It cannot be cleared.
#[derive(Default)]
pub struct Delivery(bool);

impl Delivery {
    /// Records an attempt that has ended without proof that the request was not processed.
    #[inline]
    pub fn record(&mut self) {
        self.0 = true;
    }

    pub fn may_be_processed(&self) -> bool {
        self.0
    }
}

/// A service's limit on retries.
pub trait RetryLimit {
    /// Counts a retry, unless that would exceed the limit.
    fn try_acquire(&self) -> bool;
}

impl Exchange {
    /// Returns `true` if the retry budget allows a retry, and charges it.
    pub fn try_acquire_retry(&self) -> bool {
        self.retry_budget.as_ref().is_none_or(|budget| budget.try_acquire())
    }
}
