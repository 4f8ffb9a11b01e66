//! Defaults for upstream connections.

use crate::Duration;
use crate::dynamic::{
    ClientTls, ForwardingTimeouts, ServersTransport, TcpServersTransport, TcpTlsClientConfig,
};

section! {
    /// Defaults for HTTP upstream connections.
    pub struct StaticServersTransport {
        /// Skips certificate verification. Default: false.
        pub insecure_skip_verify: bool,
        /// Trusted CA certificates: paths or PEM. Default: the system's. Example:
        /// `[/etc/ferrovia/ca.pem]`.
        #[serde(rename = "rootCAs")]
        pub root_cas: Vec<String>,
        /// Maximum idle connections per server. Default: 200.
        pub max_idle_conns_per_host: i64 = ServersTransport::DEFAULT_IDLE_CONNS_MAX,
        /// Accepts a response without a length as complete if its TLS connection ends without
        /// `close_notify`. Truncation then goes unnoticed. Default: false. Not in Traefik.
        pub allow_missing_close_notify: bool,
        /// Upstream timeouts.
        pub forwarding_timeouts: Option<StaticForwardingTimeouts>,
        /// Accepted SPIFFE identities.
        pub spiffe: Option<StaticSpiffePeers>,
    }
}

section! {
    /// Upstream timeouts.
    pub struct StaticForwardingTimeouts {
        /// Connect timeout. 0: none. Default: 30s.
        pub dial_timeout: Duration = Duration::from_secs(30),
        /// Timeout for response headers after the request is sent. 0 (default): none. Example:
        /// `10s`.
        pub response_header_timeout: Duration,
        /// Idle connection timeout. Default: 90s.
        pub idle_conn_timeout: Duration = Duration::from_secs(90),
    }
}

section! {
    /// SPIFFE identities to accept.
    pub struct StaticSpiffePeers {
        /// SPIFFE IDs. Example: `["spiffe://example.org/shop"]`.
        pub ids: Vec<String>,
        /// Trust domain. Example: `example.org`.
        pub trust_domain: String,
    }
}

section! {
    /// Defaults for TCP upstream connections.
    pub struct StaticTcpServersTransport {
        /// Connect timeout. 0: none. Default: 30s.
        pub dial_timeout: Duration = Duration::from_secs(30),
        /// TCP keep-alive interval. Negative: disabled. Default: 15s.
        pub dial_keep_alive: Duration = Duration::from_secs(15),
        /// Time that a half-closed connection stays open. Default: 0, no limit. Example: `100ms`.
        pub termination_delay: Duration,
        /// TLS to upstreams.
        pub tls: Option<StaticTcpTls>,
    }
}

section! {
    /// TLS to TCP upstreams.
    pub struct StaticTcpTls {
        /// Skips certificate verification. Default: false.
        pub insecure_skip_verify: bool,
        /// Trusted CA certificates: paths or PEM. Default: the system's. Example:
        /// `[/etc/ferrovia/ca.pem]`.
        #[serde(rename = "rootCAs")]
        pub root_cas: Vec<String>,
        /// Accepted SPIFFE identities.
        pub spiffe: Option<StaticSpiffePeers>,
    }
}

impl From<&StaticServersTransport> for ServersTransport {
    /// Builds the transport for HTTP services that name none.
    fn from(settings: &StaticServersTransport) -> Self {
        let timeouts = |timeouts: &StaticForwardingTimeouts| ForwardingTimeouts {
            dial_timeout: timeouts.dial_timeout,
            response_header_timeout: timeouts.response_header_timeout,
            idle_conn_timeout: timeouts.idle_conn_timeout,
            ..ForwardingTimeouts::default()
        };
        Self {
            insecure_skip_verify: settings.insecure_skip_verify,
            root_cas: settings.root_cas.clone(),
            allow_missing_close_notify: settings.allow_missing_close_notify,
            max_idle_conns_per_host: Some(settings.max_idle_conns_per_host),
            forwarding_timeouts: settings.forwarding_timeouts.as_ref().map(timeouts),
            ..Self::default()
        }
    }
}

impl From<&StaticTcpServersTransport> for TcpServersTransport {
    /// Builds the transport for TCP services that name none.
    fn from(settings: &StaticTcpServersTransport) -> Self {
        Self {
            dial_timeout: settings.dial_timeout,
            dial_keep_alive: settings.dial_keep_alive,
            termination_delay: Some(settings.termination_delay).filter(|delay| !delay.is_zero()),
            tls: settings.tls.as_ref().map(|tls| TcpTlsClientConfig {
                insecure_skip_verify: tls.insecure_skip_verify,
                root_cas: tls.root_cas.clone(),
                ..TcpTlsClientConfig::default()
            }),
            ..Self::default()
        }
    }
}

impl From<ClientTls> for super::ClientTls {
    fn from(it: ClientTls) -> Self {
        let ClientTls { ca, cert, key, insecure_skip_verify, ca_optional: _ } = it;
        Self { ca: ca.into(), cert: cert.into(), key: key.into(), insecure_skip_verify }
    }
}
