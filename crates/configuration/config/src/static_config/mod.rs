//! Static configuration: every option of Traefik v3.7, typed and with its default.
//!
//! The types define the syntax, not the behavior. [`effective`] adds implicit settings such as
//! entry points, [`validate`] rejects invalid combinations, [`unsupported`] warns about options
//! that are not implemented, and [`deprecated`] reports those that Traefik has deprecated or
//! removed.

mod acme;
pub mod address;
mod address_lists;
mod alerts;
mod auth_sources;
pub(crate) mod commercial_editions;
pub mod deprecated;
mod docker_hosts;
pub mod effective;
mod entry_points;
mod experimental;
mod kubernetes;
mod local_ca;
mod metrics;
mod observability;
mod provider_kinds;
mod providers;
mod reserved_variables;
mod transports;
pub mod unsupported;
pub mod validate;

use std::collections::BTreeMap;

use crate::Duration;
use crate::keyword::Keyword;
use crate::keyword_enums::{ClusterRole, MonitoredSites};

pub use acme::{
    Acme, CertificateResolver, DnsChallenge, DnsPropagation, ExternalAccountBinding, HttpChallenge,
    OnDemand, Tailscale, TlsChallenge,
};
pub use address_lists::AddressListConfig;
pub use alerts::{
    AlertChannel, AlertDestination, Alerts, EmailDestination, HttpDestination, InvalidDestination,
};
pub use auth_sources::{
    AuthSource, AuthSourceTls, HmacInbound, HmacSource, IntrospectionSource, JwtSource, LdapSource,
    OidcSource,
};
pub use docker_hosts::{DockerHost, DockerHostGroup, is_docker_provider};
pub use entry_points::{
    ClientAddress, EncodedCharacters, EntryPoint, EntryPointDomain, EntryPointHttp,
    EntryPointObservability, EntryPointTls, ForwardedHeaders, Http2, Http3, LifeCycle,
    ProxyProtocol, ReasonHeader, RedirectEntryPoint, Redirections, RequestId, RespondingTimeouts,
    Transport, Udp,
};
pub use experimental::{
    Experimental, FastProxy, LocalPlugin, Plugin, PluginDeclarations, PluginSettings,
};
pub use kubernetes::{
    GatewayReference, GatewayStatusAddress, GatewayStatusService, IngressEndpoint,
    IpAllowListStrategy, Knative, KubernetesCrd, KubernetesGateway, KubernetesIngress,
    KubernetesIngressNginx, ModSecurity,
};
pub use local_ca::{LocalResolver, NameConstraint};
pub use metrics::{Datadog, InfluxDb2, Metrics, OtlpMetrics, Prometheus, StatsD};
pub use observability::{
    AccessLog, AccessLogFields, AccessLogFilters, FieldHeaders, FieldQueryParameters, Log,
    OtlpGrpc, OtlpHttp, OtlpLog, OtlpTracing, Tracing,
};
pub use provider_kinds::{PROVIDER_KINDS, ProviderKind};
pub use providers::{
    ClientTls, Consul, ConsulCatalog, ConsulCatalogEndpoint, DEFAULT_RULE, Docker, Ecs, Etcd,
    FileProvider, HttpAuth, HttpProvider, Nomad, NomadEndpoint, Providers, Rancher, Redis,
    RedisSentinel, Rest, Swarm, ZooKeeper,
};
pub use reserved_variables::is_reserved_variable;
pub use transports::{
    StaticForwardingTimeouts, StaticServersTransport, StaticSpiffePeers, StaticTcpServersTransport,
    StaticTcpTls,
};

/// Sections or strings by user-defined name, sorted by name.
pub type Named<T> = BTreeMap<String, T>;

section! {
    /// The configuration that is read at startup.
    pub struct StaticConfiguration {
        /// Global settings.
        pub global: Global,
        /// Directory for persistent state, including certificates. Not written to unless needed.
        /// Default: `$STATE_DIRECTORY`, else `/var/lib/ferrovia`. Not in Traefik. Example:
        /// `/srv/ferrovia`.
        pub data_dir: String,
        /// Clustering: shares certificates with other nodes. Default: none. Not in Traefik.
        pub cluster: Option<Cluster>,
        /// Lifecycle hooks that run when this node becomes ready or drains. Not in Traefik.
        pub hooks: Option<Hooks>,
        /// Named DNS resolvers for upstream hostnames, selected by a server's `resolve.resolver`.
        /// Not in Traefik.
        pub resolvers: Named<DnsResolverConfig>,
        /// Named lists of IPs from files, HTTPS URLs and hostnames, for allowlists, denylists and
        /// trusted proxies. Not in Traefik.
        pub address_lists: Named<AddressListConfig>,
        /// Defaults for HTTP upstream connections.
        pub servers_transport: StaticServersTransport,
        /// Defaults for TCP upstream connections.
        #[serde(rename = "tcpServersTransport")]
        pub tcp_servers_transport: StaticTcpServersTransport,
        /// Named listen addresses. If there are none: `http` on `:80`.
        pub entry_points: Named<EntryPoint>,
        /// Sources of dynamic configuration.
        pub providers: Providers,
        /// API and dashboard. Default: off.
        pub api: Option<Api>,
        /// Metrics exporters. Default: none.
        pub metrics: Option<Metrics>,
        /// Notifications about outages, by webhook and email. Not in Traefik.
        pub alerts: Alerts,
        /// Health check endpoint `/ping`. Default: off.
        pub ping: Option<Ping>,
        /// Periodic requests that check whether sites work. Not in Traefik.
        pub site_checks: SiteChecks,
        /// Ferrovia's application log.
        pub log: Option<Log>,
        /// Access log. Default: off.
        pub access_log: Option<AccessLog>,
        /// Distributed tracing with OpenTelemetry. Default: off.
        pub tracing: Option<Tracing>,
        /// CNAME flattening for hosts in rules. Default: off.
        pub host_resolver: Option<HostResolver>,
        /// Named certificate resolvers for automatic HTTPS (ACME, Let's Encrypt).
        pub certificates_resolvers: Named<CertificateResolver>,
        /// Traefik Enterprise's authentication sources, by the name in a middleware's `source`.
        /// Not in Traefik.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        pub auth_sources: Named<AuthSource>,
        /// Plugins and experimental features.
        pub experimental: Option<Experimental>,
        /// Routing and worker settings.
        pub core: Option<Core>,
        /// SPIFFE Workload API.
        pub spiffe: Option<SpiffeWorkloadApi>,
        /// OCSP stapling. Default: off.
        pub ocsp: Option<Ocsp>,
        /// Where the static file requires client certificates by default, which only the dynamic
        /// configuration can.
        #[serde(skip)]
        pub misplaced_client_auth: Option<crate::SourceLocation>,
        /// What ignored flags and variables put in front of entry points. The guards among them apply.
        #[serde(skip)]
        pub ignored_references: Vec<IgnoredReference>,
    }
}

/// A middleware or TLS options that an ignored flag or variable gives to an entry point.
#[derive(Clone, Debug, PartialEq)]
pub struct IgnoredReference {
    pub entry_point: String,
    pub kind: crate::decode_dynamic::ConfigObjectKind,
    pub name: String,
    pub location: crate::SourceLocation,
}

section! {
    /// Global settings.
    pub struct Global {
        /// Checks for new versions in Traefik. Accepted for compatibility; has no effect. Default:
        /// true.
        pub check_new_version: bool = true,
        /// Sends usage statistics in Traefik. Accepted for compatibility; nothing is sent. Default:
        /// false.
        pub send_anonymous_usage: bool,
        /// Does not append to X-Forwarded-For, on any entry point. Traefik 3.7 accepts it
        /// without effect. Default: false.
        pub not_append_x_forwarded_for: bool,
        /// Replaces `${NAME}` and `${NAME:-default}` in the values of the static file with
        /// environment variables. Default: false. Not in Traefik.
        pub expand_env: bool,
    }
}

section! {
    /// The API and the dashboard.
    pub struct Api {
        /// Base path of the API and dashboard. Default: `/`.
        pub base_path: String = "/",
        /// Serves both on the `traefik` entry point (`:8080` unless defined). Default: false.
        pub insecure: bool,
        /// Enables the dashboard. Default: true.
        pub dashboard: bool = true,
        /// Dashboard title. Example: `staging`.
        pub dashboard_name: String,
        /// Enables `/debug/vars`, with process information. Default: false.
        pub debug: bool,
        /// Hides Traefik's advertisement; Ferrovia has none. Default: false.
        pub disable_dashboard_ad: bool,
        /// Token required for write calls, as `Authorization: Bearer …`. Without it or `tokenFile`,
        /// write calls are disabled. Not in Traefik. Example: `7c4a8d09ca3762af`.
        pub token: String,
        /// File with the token, read on each write call. Overrides `token`. Not in Traefik.
        /// Example: `/run/secrets/api-token`.
        pub token_file: String,
        /// Configuration editor for the file provider, in the API and the dashboard. Default: off.
        /// Not in Traefik.
        pub editor: Option<Editor>,
        /// Recent requests, for the dashboard's Requests page. Not in Traefik.
        pub requests: RecentRequests,
    }
}

section! {
    /// Periodic site checks.
    pub struct SiteChecks {
        /// The sites to check: `all`, `none`, or `marked` for those with a router whose description
        /// starts with `Monitored site`, as the site form writes it. Default: `marked`. Not in
        /// Traefik.
        pub sites: Keyword<MonitoredSites> = "marked",
        /// Time between two checks of a site, at least one second. Default: `30s`. Not in Traefik.
        pub interval: Duration = Duration::from_secs(30),
        /// Timeout of a check, at least one second. Default: `5s`. Not in Traefik.
        pub timeout: Duration = Duration::from_secs(5),
    }
}

section! {
    /// The in-memory log of recent requests.
    pub struct RecentRequests {
        /// Records recent requests, in 16 MiB of memory. Default: true. Not in Traefik.
        pub enabled: bool = true,
        /// Shows request paths to unauthenticated readers of the API. Default: false. Not in
        /// Traefik.
        pub anonymous_paths: bool,
    }
}

section! {
    /// The configuration editor and its access control.
    pub struct Editor {
        /// The only directory that the editor writes to. Default: that of the file provider. Not in
        /// Traefik. Example: `/etc/ferrovia/dynamic`.
        pub folder: String,
        /// File for new objects, in that directory. Default: `editor.yml`. Not in Traefik. Example:
        /// `sites/new.yml`.
        pub file: String = "editor.yml",
        /// Number of changes kept for rollback. Default: 200. Not in Traefik. Example: `1000`.
        pub history: u32 = 200u32,
        /// Owner role: edits everything and manages users. Usernames, email addresses or groups
        /// from the authentication in front of the API. Not in Traefik. Example:
        /// `[admin@example.org]`.
        pub owners: Vec<String>,
        /// Editor role: edits the files. Not in Traefik. Example: `[kim, web-team]`.
        pub editors: Vec<String>,
        /// Viewer role: read-only. Not in Traefik. Example: `[support]`.
        pub viewers: Vec<String>,
        /// Restricts editors, by name, to the routers of these hosts; `*` matches one label. Not in
        /// Traefik. Example: `{kim: ["*.lab.example.org"]}`.
        pub hosts: Named<Vec<String>>,
        /// Lockout protection: time to confirm a change that blocks API access before it is rolled
        /// back. Default: `60s`. Not in Traefik. Example: `5m`.
        pub confirm: Duration = Duration::from_secs(60),
        /// Requires a login or the token to read the API and the dashboard too. Default: false.
        /// Not in Traefik.
        pub require_login: bool,
        /// Exempts local scripts from `requireLogin`: requests without forwarding headers to a
        /// loopback `api.insecure` entry point. Unsafe if a proxy or tunnel leads there. Default:
        /// false. Not in Traefik.
        pub anonymous_loopback: bool,
    }
}

section! {
    /// A cluster of nodes that share certificates and operator overrides.
    pub struct Cluster {
        /// `host:port` of the control nodes. A hostname may have several addresses. Not in Traefik.
        /// Example: `[edge1:4242, edge2:4242]`.
        pub peers: Vec<String>,
        /// File with the shared cluster secret. For rotation, a second line is accepted too. Not in
        /// Traefik. Example: `/etc/ferrovia/secret`.
        pub secret_file: String,
        /// Name of this node. Default: the hostname. Not in Traefik. Example: `edge1`.
        pub node_name: String,
        /// Listen address for cluster traffic. Default: `:4242`. Not in Traefik.
        pub address: String = ":4242",
        /// `data` makes this a data node, which has no providers and gets its configuration from
        /// `peers`. Default: `control`. Not in Traefik. Example: `data`.
        pub role: Keyword<ClusterRole>,
        /// etcd, Consul or Kubernetes store for node discovery and shared state. Not in Traefik.
        /// Example: `etcd://10.0.0.5:2379`.
        pub store: String,
        /// CA and client certificate for `store`. Not in Traefik.
        #[serde(rename = "storeTLS")]
        pub store_tls: Option<ClientTls>,
        /// Refuses edits with 503 while `store` is unavailable, so that edits never conflict. Not in
        /// Traefik.
        pub require_store: bool,
    }
}

impl Cluster {
    /// Returns `true` if this is a data node.
    pub fn is_data_node(&self) -> bool {
        self.role.known() == Some(ClusterRole::Data)
    }
}

section! {
    /// Lifecycle hooks, for example to move a floating IP.
    pub struct Hooks {
        /// Command and arguments to run when Ferrovia is ready, and after `undrain`. Not in
        /// Traefik. Example: `[/etc/ferrovia/promote]`.
        pub on_ready: Vec<String>,
        /// Command to run before draining or shutdown, while requests are still served. Not in
        /// Traefik. Example: `[/etc/ferrovia/demote]`.
        pub pre_drain: Vec<String>,
        /// Command to run at shutdown, after the last request. Not in Traefik. Example:
        /// `[/etc/ferrovia/leave]`.
        pub post_drain: Vec<String>,
        /// Timeout of each command. Default: 10s. Not in Traefik.
        pub timeout: Duration = std::time::Duration::from_secs(10),
    }
}

section! {
    /// A DNS resolver for upstream hostnames, used instead of the system's.
    pub struct DnsResolverConfig {
        /// DNS server IPs, with optional port. Not in Traefik. Example: `[127.0.0.11:53]`.
        pub nameservers: Vec<String>,
        /// Query timeout. Default: 1s. Not in Traefik.
        pub timeout: Duration = std::time::Duration::from_secs(1),
        /// Retries per query. Default: 3. Not in Traefik.
        pub retries: u16 = 3_u16,
        /// How long to keep previous DNS results.
        pub hold: DnsHoldTimes,
    }
}

section! {
    /// How long to keep previous DNS results after a failed or changed response.
    pub struct DnsHoldTimes {
        /// Hold time after NXDOMAIN. Default: 0s. Not in Traefik. Example: `30s`.
        pub nx: Duration,
        /// Hold time after a refused or failed query. Default: forever. Not in Traefik. Example:
        /// `30s`.
        pub refused: Option<Duration>,
        /// Hold time after a timeout. Default: forever. Not in Traefik. Example: `30s`.
        pub timeout: Option<Duration>,
        /// Hold time for IPs missing from the response. Default: 0s. Not in Traefik. Example: `5s`.
        pub obsolete: Duration,
    }
}

section! {
    /// The health check endpoint `/ping`.
    pub struct Ping {
        /// Entry point that serves it. Default: `traefik`.
        pub entry_point: String = "traefik",
        /// Disables the default router; route to `ping@internal` yourself. Default: false.
        pub manual_routing: bool,
        /// Status code during graceful shutdown. Default: 503.
        pub terminating_status_code: u16 = 503_u16,
    }
}

section! {
    /// Core routing settings.
    pub struct Core {
        /// Deprecated. Rule syntax for routers that set none: `v3` (default) or `v2`. Example:
        /// `v2`.
        pub default_rule_syntax: String = "v3",
        /// Disables routers with conflicting TLS options instead of using the default options.
        /// Default: false.
        #[serde(rename = "strictTLSOptions")]
        pub strict_tls_options: bool,
        /// Number of threads that serve requests, at most 1024. 0 (default): one for each CPU that
        /// the process may use. A change needs a restart or a binary upgrade. Example: `8`. Not in
        /// Traefik.
        pub workers: i32,
        /// Memory that Ferrovia stays within, by shedding load. A lower limit of its cgroup or of
        /// the machine applies too. Default: none. Example: `512Mi`. Not in Traefik.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub memory_limit: String,
        /// Turns load shedding off: a shortage of memory or file descriptors refuses and aborts no
        /// request. The kernel may then kill the process. Default: false. Not in Traefik.
        #[serde(skip_serializing_if = "crate::dynamic::is_false")]
        pub disable_load_shedding: bool,
        /// Availability zone of this node. Load balancers prefer the servers with the same `zone`.
        /// Default: none. Example: `eu-west-1a`. Not in Traefik.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub zone: String,
        /// `holdTimeout` of the HTTP load balancers that set none. Default: 10s. Example: `30s`. Not
        /// in Traefik.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub hold_timeout: Option<Duration>,
        /// `disableAvoidance` of the HTTP load balancers that set none. Default: false. Not in
        /// Traefik.
        #[serde(skip_serializing_if = "crate::dynamic::is_false")]
        pub disable_avoidance: bool,
    }
}

impl Core {
    /// Returns `memoryLimit` if it is valid. A tiny size is taken for one without its unit.
    pub fn memory_limit_bytes(&self) -> Option<u64> {
        util::parse_byte_size(&self.memory_limit).filter(|bytes| *bytes >= 32 << 20)
    }
}

section! {
    /// CNAME flattening for hosts in rules.
    pub struct HostResolver {
        /// Follows CNAME records. Default: false.
        pub cname_flattening: bool,
        /// Resolver configuration file, used to check a hostname's DNS before on-demand TLS
        /// issuance. Default: `/etc/resolv.conf`.
        pub resolv_config: String = "/etc/resolv.conf",
        /// Maximum CNAME chain length. Default: 5.
        pub resolv_depth: i64 = 5,
    }
}

section! {
    /// The SPIFFE workload API.
    pub struct SpiffeWorkloadApi {
        /// Workload API address, such as `unix:///run/spire.sock`.
        #[serde(rename = "workloadAPIAddr")]
        pub workload_api_addr: String,
    }
}

section! {
    /// OCSP stapling.
    pub struct Ocsp {
        /// Maps OCSP responder URLs in certificates to replacements. Example:
        /// `{"http://ocsp.example.org": "http://ocsp.internal"}`.
        pub responder_overrides: Named<String>,
    }
}

#[cfg(test)]
mod tests;
