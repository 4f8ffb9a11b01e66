//! Rate limits, concurrency limits, buffering and the circuit breaker.

use serde::{Deserialize, Serialize};

use crate::Duration;
use crate::dynamic::{ClientTls, IpStrategy, is_false, is_zero};
use crate::secret_resource_refs::Secret;

/// Rate limiting per source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RateLimit {
    /// Requests per period. 0 (default): no limit. Example: `100`.
    #[serde(skip_serializing_if = "is_zero")]
    pub average: i64,
    /// Period for `average`. Default: 1s.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub period: Duration,
    /// Maximum burst of requests. Default: 1. Example: `200`.
    #[serde(skip_serializing_if = "is_zero")]
    pub burst: i64,
    /// How requests are grouped. Default: the client's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_criterion: Option<SourceCriterion>,
    /// Distributed rate limiting: shares the token buckets in Redis with all instances, including
    /// Traefik's. All routers that use this middleware then share one bucket per source. Default:
    /// none, each instance and router counts separately. Example:
    /// `{endpoints: ["redis.internal:6379"]}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redis: Option<Redis>,
    /// While Redis is unavailable, `true` rejects requests with 429, and `false` allows them.
    /// Default: they fail with 500. Not in Traefik. Example: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deny_on_error: Option<bool>,
    /// Dry run: only logs how many requests would be rejected or delayed. Default: false. Not in
    /// Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub report_only: bool,
    /// Internal: all routers whose limits have this name share their counters.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub limit_group: String,
}

impl Default for RateLimit {
    fn default() -> Self {
        Self {
            average: 0,
            period: std::time::Duration::from_secs(1).into(),
            burst: 1,
            source_criterion: None,
            redis: None,
            deny_on_error: None,
            report_only: false,
            limit_group: String::new(),
        }
    }
}

/// A Redis server or cluster.
///
/// Requests share connections, so a few are enough.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Redis {
    /// `host:port` of Redis, or of one or more cluster seed nodes. Default: `localhost:6379`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// TLS to Redis. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// Redis ACL username. Default: none. Example: `ferrovia`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub username: String,
    /// Password of the user, or `requirepass`. Default: none. Example: `secret`.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub password: Secret,
    /// Database number; a cluster has only 0. Default: 0. Example: `1`.
    #[serde(skip_serializing_if = "is_zero")]
    pub db: i64,
    /// Maximum connections per node. 0 (default): one per worker. Example: `10`.
    #[serde(skip_serializing_if = "is_zero")]
    pub pool_size: i64,
    /// Connections per node that reconnect immediately instead of on demand. Default: 0. Example:
    /// `1`.
    #[serde(skip_serializing_if = "is_zero")]
    pub min_idle_conns: i64,
    /// Maximum connections per node, like `poolSize`. 0 (default): no extra limit. Example: `10`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_active_conns: i64,
    /// Response timeout; zero or negative: none. Default: 3s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_timeout: Option<Duration>,
    /// Timeout for a stalled write; zero or negative: none. Default: 3s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_timeout: Option<Duration>,
    /// Connect timeout, including TLS. Default: 5s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dial_timeout: Option<Duration>,
}

impl Default for Redis {
    fn default() -> Self {
        let seconds = |seconds| Some(std::time::Duration::from_secs(seconds).into());
        Self {
            endpoints: vec!["localhost:6379".to_owned()],
            tls: None,
            username: String::new(),
            password: Secret::default(),
            db: 0,
            pool_size: 0,
            min_idle_conns: 0,
            max_active_conns: 0,
            read_timeout: seconds(3),
            write_timeout: seconds(3),
            dial_timeout: seconds(5),
        }
    }
}

/// The key by which requests share a limit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SourceCriterion {
    /// Groups by client IP, detected as set here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip_strategy: Option<IpStrategy>,
    /// Groups by the value of this header. Example: `X-Api-Key`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub request_header_name: String,
    /// Groups by request host. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub request_host: bool,
}

/// Limits concurrent requests per source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InFlightReq {
    /// Maximum in-flight requests per source; 0 (default) allows none. Example: `50`.
    #[serde(skip_serializing_if = "is_zero")]
    pub amount: i64,
    /// How requests are grouped. Default: the request's host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_criterion: Option<SourceCriterion>,
    /// Dry run: only logs how many requests would be rejected. Default: false. Not in Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub report_only: bool,
    /// Internal: all routers whose limits have this name share their counters.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub limit_group: String,
}

/// Request and response buffering, with body size limits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Buffering {
    /// Maximum request body size in bytes; larger ones get 413. 0 (default): no limit. Example:
    /// `10485760`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_request_body_bytes: i64,
    /// Request body bytes buffered in memory; the rest spills to disk. Default: 1048576. Example:
    /// `65536`.
    #[serde(skip_serializing_if = "is_zero")]
    pub mem_request_body_bytes: i64,
    /// Maximum response body size in bytes; larger ones become 500. 0 (default): no limit. Example:
    /// `10485760`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_response_body_bytes: i64,
    /// Response body bytes buffered in memory; the rest spills to disk. Default: 1048576. Example:
    /// `65536`.
    #[serde(skip_serializing_if = "is_zero")]
    pub mem_response_body_bytes: i64,
    /// Retry condition using `IsNetworkError()`, `Attempts()` and `ResponseCode()`. Applies only to
    /// requests with a body; use `retry` for others. Default: never. Example:
    /// `IsNetworkError() && Attempts() < 3`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub retry_expression: String,
}

/// Circuit breaker that stops requests to a failing service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CircuitBreaker {
    /// Condition that opens the circuit, using `NetworkErrorRatio()`, `ResponseCodeRatio()`,
    /// `LatencyAtQuantileMS()` and `RequestThreshold()`, the number of responses in the last ten
    /// seconds. Required. Example: `NetworkErrorRatio() > 0.3`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expression: String,
    /// Interval between evaluations of the condition. Default: 100ms.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub check_period: Duration,
    /// Time that the circuit stays open. Default: 10s.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub fallback_duration: Duration,
    /// Time over which traffic ramps up again. Default: 10s.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub recovery_duration: Duration,
    /// Status code for rejected requests. Default: 503.
    #[serde(skip_serializing_if = "is_zero")]
    pub response_code: i64,
}

impl Default for CircuitBreaker {
    fn default() -> Self {
        Self {
            expression: String::new(),
            check_period: std::time::Duration::from_millis(100).into(),
            fallback_duration: std::time::Duration::from_secs(10).into(),
            recovery_duration: std::time::Duration::from_secs(10).into(),
            response_code: 503,
        }
    }
}
