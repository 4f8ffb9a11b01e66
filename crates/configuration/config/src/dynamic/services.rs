//! HTTP services and upstream transports.

use serde::{Deserialize, Serialize, Serializer};

use super::{
    FastCgi, FileServer, HashKey, HealthCheck, HealthCheckOverrides, NginxServer, OutlierDetection,
    PassiveServerHealthCheck, RetryBudget, ServerHealthCheck, StaticResponse, Sticky, Uwsgi,
    is_false, is_zero,
};
use crate::Duration;
use crate::keyword::Keyword;
use crate::keyword_enums::BalancerStrategy;

/// A service. Exactly one type must be set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Service {
    /// Description shown in the API and the dashboard. Not in Traefik. Example:
    /// `The shop of the north`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Middlewares that run after the router's. Example: `[retried]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub middlewares: Vec<String>,
    /// Load balancer over upstream servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer: Option<ServersLoadBalancer>,
    /// Selects a service by rendezvous hashing of the client IP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub highest_random_weight: Option<HighestRandomWeight>,
    /// Weighted round robin over services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weighted: Option<WeightedRoundRobin>,
    /// Mirrors requests to other services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirroring: Option<Mirroring>,
    /// Fails over to a backup service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
    /// Returns a static response. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<StaticResponse>,
    /// Static file server. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<FileServer>,
    /// Runs an nginx `server` block. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nginx: Option<NginxServer>,
}

impl Service {
    /// Returns the `healthCheck` section of a kind that then needs the health of its children.
    pub fn child_health_check_mut(&mut self) -> Option<&mut Option<HealthCheck>> {
        let weighted = self.weighted.as_mut().map(|it| &mut it.health_check);
        let hashed = self.highest_random_weight.as_mut().map(|it| &mut it.health_check);
        weighted.or(hashed).or(self.failover.as_mut().map(|it| &mut it.health_check))
    }

    /// Returns the names, as written, of the services that this one references.
    pub fn children(&self) -> impl Iterator<Item = &str> {
        let weighted = self.weighted.iter().flat_map(|it| &it.services);
        let hashed = self.highest_random_weight.iter().flat_map(|it| &it.services);
        let mirrored = self.mirroring.iter().flat_map(|it| {
            [&it.service].into_iter().chain(it.mirrors.iter().map(|mirror| &mirror.name))
        });
        let failover = self.failover.iter().flat_map(|it| [&it.service, &it.fallback]);
        let scripts = self.files.iter().map(|it| &it.scripts).filter(|name| !name.is_empty());
        let redirects = self.load_balancer.iter().flat_map(|it| &it.accel_redirect);
        let internal = scripts.chain(redirects.map(|location| &location.service));
        let passed = self.nginx.iter().flat_map(|it| &it.upstreams);
        let internal = internal.chain(passed.map(|upstream| &upstream.service));
        let balanced = weighted.chain(hashed).map(|child| &child.name);
        balanced.chain(mirrored).chain(failover).chain(internal).map(String::as_str)
    }

    /// Returns the names, as written, of all middlewares that this service references.
    pub fn all_middlewares(&self) -> impl Iterator<Item = &str> {
        let bound = self.nginx.iter().flat_map(|it| &it.middlewares).map(|it| &it.middleware);
        self.middlewares.iter().chain(bound).map(String::as_str)
    }
}

/// A load balancer over upstream servers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServersLoadBalancer {
    /// Sticky sessions (session affinity).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sticky: Option<Sticky>,
    /// Upstream servers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Server>,
    /// Load balancing strategy: `wrr` (default), `p2c`, `hrw` or `leasttime`. Ferrovia adds
    /// `leastconn` (fewest in-flight requests by weight), `source` (even IP hash, independent of
    /// server order), `hash` (the same by the key in `hash`) and `first` (the first server that is
    /// available and below `maxConnections`). Example: `leastconn`.
    pub strategy: Keyword<BalancerStrategy>,
    /// Key of the `hash` strategy. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<HashKey>,
    /// Active health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<ServerHealthCheck>,
    /// Passive health check: ejects a server temporarily after failed requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passive_health_check: Option<PassiveServerHealthCheck>,
    /// Aborts a server's requests, streams and WebSockets when a health check marks it down, or it
    /// is put into maintenance. Default: false. Not in Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub close_connections_when_down: bool,
    /// Balances over all backup servers, instead of using the first that is available. Default:
    /// false. Not in Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub all_backups: bool,
    /// Closes a backup server's connections when a primary server is available again. Default:
    /// false. Not in Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub close_connections_on_failback: bool,
    /// Ejects servers by error rate. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outlier_detection: Option<OutlierDetection>,
    /// Limits how often requests that reached a server are sent again. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_budget: Option<RetryBudget>,
    /// Time over which a new or recovered server ramps up linearly to its full weight. Ignored by
    /// hashing and `first`. Default: 0, disabled. Not in Traefik. Example: `30s`.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub slow_start: Duration,
    /// Time that a request is queued while all servers are at `maxConnections`; then it gets 503.
    /// Default: 30s. Not in Traefik. Example: `5s`.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub queue_timeout: Duration,
    /// Maximum number of queued requests; further ones get 503 at once. 0 (default): no limit. Not
    /// in Traefik. Example: `500`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_queue_length: u32,
    /// Repeats connecting this many times after all servers were unreachable, a second apart, so
    /// that clients outwait a restart. Default: 0. Not in Traefik. Example: `3`.
    #[serde(skip_serializing_if = "is_zero")]
    pub connect_retries: u32,
    /// Time for which requests wait if the service has been answering and loses its last server, as
    /// in a restart. It counts from the start of the outage. 0 holds no request. Default: that of
    /// `core.holdTimeout`. Not in Traefik. Example: `30s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold_timeout: Option<Duration>,
    /// Keeps the share of a server that fails or stalls far more often than its peers. Default: that
    /// of `core.disableAvoidance`. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disable_avoidance: Option<bool>,
    /// Settings for `fastcgi://` servers, such as PHP-FPM. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fastcgi: Option<FastCgi>,
    /// Settings for `uwsgi://` servers. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uwsgi: Option<Uwsgi>,
    /// Internal locations to which the servers may redirect with `X-Accel-Redirect`, as in nginx.
    /// Default: none. The header of an HTTP server is then forwarded, and that of a FastCGI or
    /// uwsgi server yields 502. Not in Traefik.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accel_redirect: Vec<InternalLocation>,
    /// Forwards the client's Host header. Default: true.
    pub pass_host_header: Option<bool>,
    /// Response flushing.
    pub response_forwarding: Option<ResponseForwarding>,
    /// Name of the servers transport. Default: `default@internal`. Example: `internal-tls@file`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub servers_transport: String,
}

impl Default for ServersLoadBalancer {
    fn default() -> Self {
        Self {
            sticky: None,
            servers: Vec::new(),
            strategy: "wrr".into(),
            health_check: None,
            passive_health_check: None,
            close_connections_when_down: false,
            hash: None,
            all_backups: false,
            close_connections_on_failback: false,
            outlier_detection: None,
            retry_budget: None,
            max_queue_length: 0,
            connect_retries: 0,
            hold_timeout: None,
            disable_avoidance: None,
            slow_start: Duration::default(),
            queue_timeout: Duration::default(),
            fastcgi: None,
            uwsgi: None,
            accel_redirect: Vec::new(),
            pass_host_header: Some(true),
            response_forwarding: Some(ResponseForwarding::default()),
            servers_transport: String::new(),
        }
    }
}

/// A target of `X-Accel-Redirect`. Not in Traefik.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InternalLocation {
    /// Leading segments of the header's path, which are removed. The longest match wins. Required.
    /// Not in Traefik. Example: `/protected/`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// Service that responds, usually with `files`. Required. Not in Traefik. Example: `downloads`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
}

/// Response flushing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResponseForwarding {
    /// Flush interval; negative: immediate. Has no effect: responses are always flushed
    /// immediately. Default: 100ms.
    pub flush_interval: Duration,
}

impl Default for ResponseForwarding {
    fn default() -> Self {
        Self { flush_interval: std::time::Duration::from_millis(100).into() }
    }
}

/// One server of a load balancer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Server {
    /// Upstream URL with `http://`, `https://` or `h2c://`, host and port. Required. Ferrovia adds
    /// `fastcgi://`, `uwsgi://` and Unix sockets: `unix:/run/app.sock`, `h2c+unix:/run/app.sock`,
    /// `fastcgi+unix:/run/php/php-fpm.sock`. Example: `http://10.0.0.5:3000`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub url: String,
    /// Relative weight. Default: 1; 0: none. Example: `3`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<i64>,
    /// Prepends the URL's path to the request path. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub preserve_path: bool,
    /// Maximum concurrent requests, one per connection with HTTP/1.1. Excess requests go to other
    /// servers or queue for `queueTimeout`. 0 (default): no limit. Not in Traefik. Example: `100`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_connections: u32,
    /// Uses the server only while no primary server is available. Backups are used in their order.
    /// Default: false. Not in Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub backup: bool,
    /// Availability zone of the server. Nodes with the same `core.zone` prefer it. Default: none.
    /// Not in Traefik. Example: `eu-west-1a`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// Overrides parts of the load balancer's `healthCheck` for this server. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<Box<HealthCheckOverrides>>,
    /// Connects to the port that the client connected to. Health checks use the configured port.
    /// Default: false. Not in Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub use_client_port: bool,
    /// DNS service discovery: one server per IP of the hostname, or of the SRV targets of
    /// `_service._proto.name`. Default: only with `sticky` or a health check, for hostnames with
    /// several addresses. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolve: Option<DnsDiscovery>,
    /// Internal: the server is shutting down, and keeps its sticky clients despite its weight of 0.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "is_false")]
    pub is_terminating: bool,
    /// The IPs that the control plane has resolved, one per server.
    #[serde(skip)]
    pub addresses: Option<Vec<super::DiscoveredServer>>,
}

/// DNS service discovery: one server per IP of a hostname.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DnsDiscovery {
    /// Maximum number of IPs to use. 0 (default): all. Not in Traefik. Example: `2`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max: u32,
    /// Name of one of the static configuration's `resolvers`. Default: the system's. Not in
    /// Traefik. Example: `docker`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resolver: String,
}

/// Weighted round robin over services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WeightedRoundRobin {
    /// Services to balance over.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<WeightedService>,
    /// Sticky sessions (session affinity).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sticky: Option<Sticky>,
    /// Skips unhealthy services, and reports down if all are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
}

/// Selects a service by rendezvous hashing of the client IP.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HighestRandomWeight {
    /// Services to balance over.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<WeightedService>,
    /// Skips unhealthy services, and reports down if all are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
}

/// A service and its weight.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WeightedService {
    /// Service name. Example: `shop-v2`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Relative weight. Default: 1. Example: `3`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<i64>,
}

impl Default for WeightedService {
    fn default() -> Self {
        Self { name: String::new(), weight: Some(1) }
    }
}

/// Mirrors requests to other services.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Mirroring {
    /// Main service. Example: `shop`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// Also mirrors request bodies. Default: true.
    pub mirror_body: Option<bool>,
    /// Maximum request body size to buffer, in bytes; larger requests are not mirrored. -1: no
    /// limit. Unset (also shown as -1): 4 MiB. Example: `1048576`.
    // Traefik: no limit by default, shown as -1. An unset value is shown the same way here.
    #[serde(serialize_with = "serialize_or_minus_one")]
    pub max_body_size: Option<i64>,
    /// Mirror services; their responses are discarded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mirrors: Vec<MirrorService>,
    /// Reports down if the main service is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
}

impl Default for Mirroring {
    fn default() -> Self {
        Self {
            service: String::new(),
            mirror_body: Some(true),
            max_body_size: None,
            mirrors: Vec::new(),
            health_check: None,
        }
    }
}

/// A mirror service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorService {
    /// Service name. Example: `shop-next`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Percentage of requests to mirror. Default: 0. Example: `10`.
    #[serde(skip_serializing_if = "is_zero")]
    pub percent: i64,
    /// Share of requests to mirror, instead of `percent`. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fraction: Option<MirrorFraction>,
}

/// A share of requests that whole percentages cannot express.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorFraction {
    /// Number of mirrored requests per `denominator` requests. Not in Traefik. Example: `1`.
    #[serde(skip_serializing_if = "is_zero")]
    pub numerator: u32,
    /// Number of requests that `numerator` refers to. Required. Not in Traefik. Example: `1000`.
    #[serde(skip_serializing_if = "is_zero")]
    pub denominator: u32,
}

/// Fails over to a backup service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Failover {
    /// Primary service. Example: `shop`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// Backup service, used while the primary is down. Example: `shop-elsewhere`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fallback: String,
    /// Reports down if both services are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
    /// Also fails over on status codes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errors: Option<FailoverErrors>,
}

/// Status codes that trigger a failover.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FailoverErrors {
    /// Maximum request body size to buffer, in bytes; larger ones get 413. -1: no limit. Unset
    /// (also shown as -1): buffers 4 MiB, and larger requests go to the primary without failover.
    /// Example: `1048576`.
    // Traefik: no limit by default, shown as -1. An unset value is shown the same way here.
    #[serde(serialize_with = "serialize_or_minus_one")]
    pub max_request_body_bytes: Option<i64>,
    /// Status codes or ranges that trigger a failover. Example: `[500-599]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub status: Vec<String>,
}

/// Serializes `None` as -1.
fn serialize_or_minus_one<S: Serializer>(
    value: &Option<i64>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_i64(value.unwrap_or(-1))
}
