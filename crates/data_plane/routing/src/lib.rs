//! The router index, and `compile()`, which turns a configuration into a [`RoutingSnapshot`].
//!
//! All preparation happens before requests arrive: rules are parsed, references resolved,
//! middlewares built and certificates loaded. A request then needs only a lookup. The crate has no
//! sockets and no runtime; the caller supplies middlewares and internal services.
//!
//! Start at `compile/mod.rs`, which builds a snapshot.
//!
//! - Router selection: `index/mod.rs`; `ferrovia explain` traces it
//! - Guards that cover other readings of a path: `index/takeover.rs`, `compile/router_access.rs`
//! - What protects a request: `compile/protection.rs`; broken routers: `compile/fail_closed.rs`
//! - A login's headers on other routers: `compile/foreign_identities.rs`, `identity_filter.rs`
//! - Evaluating a rule: `rule/evaluation.rs`; parsing and analysis: `crates/base/rule_language/`
//! - TCP routers: `layer4/`; built in `compile/layer4/`
//! - Services and servers: `service.rs`, `endpoint.rs`
//! - The server pool of HTTP, TCP and UDP load balancers: `pool/mod.rs`, `compile/server_pool.rs`
//! - Avoiding a failing server: `pool/avoidance.rs`; waiting for a restart: `pool/restart.rs`
//! - What a reload has changed for a waiting request: `service/same_steps.rs`; the routers of
//!   containers that are away: `index/absent_routers.rs`
//! - The progress of a drain: `server_usage.rs`
//! - A server's last failures: `last_failure.rs`; its state: `condition.rs`
//! - The request and the results of a site check: `site_check.rs`
//! - Zone-aware balancing: `pool/zones.rs`
//! - Connection limits and queueing: `pool/queue.rs`,
//!   `crates/data_plane/proxy/src/upstream/concurrency_queue.rs`
//!
//! Snapshots share the unchanged parts of the router index. A candidate therefore holds its router,
//! not a dense rank, and hostnames are split over several hash tables. That adds about 150
//! instructions to a lookup without LTO.

pub mod compile;
mod concurrency_utilization;
mod condition;
mod endpoint;
mod gateway_listener_hostnames;
mod hash_key;
mod health_check;
mod identity_filter;
pub mod index;
mod last_failure;
pub mod layer4;
mod pool;
pub mod punycode;
mod redis;
pub mod rule;
mod server_usage;
mod service;
mod shared_counts;
pub mod site_check;
mod snapshot;
#[cfg(test)]
mod testing;
mod timeouts;
mod wait_list;

pub use self::condition::{Condition, Demotion, Removal};
pub use self::endpoint::{Endpoint, HostnameResolver, InFlightGuard};
pub use self::gateway_listener_hostnames::GatewayListenerHostnames;
pub use self::hash_key::HashKey;
pub use self::health_check::{
    CheckStep, HealthCheck, HealthCheckError, PoolHealthChecks, ResponseMatcher,
    UnhealthyResponseError,
};
pub use self::identity_filter::{ForeignIdentity, IdentityFilter};
pub use self::index::RouterIndex;
pub use self::index::route::{DeniedEncodedPathCharacters, Route, RouteTarget};
pub use self::last_failure::{LastFailure, LastProbe, ServerLastFailures};
pub use self::pool::{
    MemberStatus, PassiveHealthCheck, Pick, PickContext, PickPreview, PickReason, QueueError,
    Reachability, ReportedWait, RetryBudget, ServerNotice, ServerPool, SessionRole, TrackRecord,
};
pub use self::redis::{RedisConnections, RedisSettings};
pub use self::server_usage::{UsageCounts, UsageGuard, UsageKind};
pub use self::service::{
    Failover, FilesWithScripts, ForwardProxy, HighestRandomWeight, HttpServersTransport,
    LoadBalancer, Mirror, Mirroring, NginxService, Server, ServerUrlScheme, Service, ServiceKind,
    ServicePickPreview, StickyPick, WeightedServices,
};
pub use self::shared_counts::{ReplicatedStateHandle, ReplicatedStickTable};
pub use self::snapshot::{EntryPointRoutes, RelistRequest, RoutingSnapshot};
pub use self::timeouts::{AttemptTimeouts, RouterTimeouts, TimeoutOverride};
pub use self::wait_list::{ServingOrder, Ticket, WaitList, Waiter};
pub use balance::results::{Outcome, RequestTrend};
pub use config::qualified_names::{provider_of, qualify, split_name};
