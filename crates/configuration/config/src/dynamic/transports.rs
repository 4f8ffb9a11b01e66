//! Transports to HTTP servers.

use serde::{Deserialize, Serialize};

use super::{is_false, is_zero};
use crate::Duration;

/// Upstream connection settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServersTransport {
    /// Hostname for SNI and certificate verification. Example: `shop.internal`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server_name: String,
    /// Skips certificate verification. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub insecure_skip_verify: bool,
    /// Trusted CA certificates: paths or PEM. Default: the system's. Example:
    /// `[/etc/ferrovia/ca.pem]`.
    #[serde(rename = "rootCAs", skip_serializing_if = "Vec::is_empty")]
    pub root_cas: Vec<String>,
    /// Client certificates for mTLS.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<super::TlsCertificate>,
    /// TLS 1.2 cipher suites, by Go name. Default: all secure ones. Example:
    /// `[TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cipher_suites: Vec<String>,
    /// Key exchange groups, by Go name. Not in Traefik. Default: all secure ones. Example:
    /// `[X25519MLKEM768]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub curve_preferences: Vec<String>,
    /// Minimum TLS version. Default: `VersionTLS12`. Example: `VersionTLS13`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub min_version: String,
    /// Maximum TLS version. Default: `VersionTLS13`. Example: `VersionTLS12`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub max_version: String,
    /// Maximum idle connections per server. 0: 2, as in Traefik; negative: none. Default: 200.
    /// Example: `100`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_idle_conns_per_host: Option<i64>,
    /// Upstream timeouts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding_timeouts: Option<ForwardingTimeouts>,
    /// Disables HTTP/2 to upstreams. Default: false.
    #[serde(rename = "disableHTTP2", skip_serializing_if = "is_false")]
    pub disable_http2: bool,
    /// Accepts a response without a length as complete if its TLS connection ends without
    /// `close_notify`. Truncation then goes unnoticed. Default: false. Not in Traefik.
    #[serde(skip_serializing_if = "is_false")]
    pub allow_missing_close_notify: bool,
    /// Sends the PROXY protocol upstream. Each client connection then has its own upstream
    /// connections. Default: off. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<super::ProxyProtocol>,
    /// URI that the upstream certificate must have as a SAN, compared case-insensitively. The chain
    /// is verified even with `insecureSkipVerify`, which then skips only the hostname check.
    /// Example: `spiffe://example.org/shop`.
    #[serde(rename = "peerCertURI", skip_serializing_if = "String::is_empty")]
    pub peer_cert_uri: String,
    /// SANs, of which the upstream certificate must have one. The chain is verified even with
    /// `insecureSkipVerify`. A list of plain strings also replaces the hostname check. The string
    /// `sha256:<hex>` matches the certificate with that fingerprint.
    #[serde(rename = "peerCertSANs", skip_serializing_if = "Vec::is_empty")]
    pub peer_cert_sans: Vec<super::PeerCertSan>,
    /// Accepted SPIFFE identities. Not supported yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spiffe: Option<Spiffe>,
}

impl ServersTransport {
    /// The default of `maxIdleConnsPerHost`.
    ///
    /// Traefik: named transports keep 2, so that most concurrent requests open a connection.
    pub const DEFAULT_IDLE_CONNS_MAX: i64 = 200;
}

/// SPIFFE identities to accept.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Spiffe {
    /// SPIFFE IDs. Example: `["spiffe://example.org/shop"]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ids: Vec<String>,
    /// Trust domain. Example: `example.org`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trust_domain: String,
}

/// Upstream timeouts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ForwardingTimeouts {
    /// Connect timeout; 0: none. Default: 30s.
    pub dial_timeout: Duration,
    /// Timeout for response headers after the request is sent. 0 (default): none. Example: `10s`.
    pub response_header_timeout: Duration,
    /// Timeout between two reads of a response. It also closes an idle WebSocket. 0 (default):
    /// none. Example: `60s`.
    #[serde(skip_serializing_if = "is_zero")]
    pub read_timeout: Duration,
    /// Timeout between two writes of a request. 0 (default): none. Example: `60s`.
    #[serde(skip_serializing_if = "is_zero")]
    pub write_timeout: Duration,
    /// Internal: timeout for one attempt, from its first request byte to its last response byte.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "is_zero")]
    pub attempt_timeout: Duration,
    /// Idle connection timeout. Default: 90s.
    pub idle_conn_timeout: Duration,
    /// HTTP/2 only: idle time before a ping is sent. 0 (default): no pings. Example: `30s`.
    pub read_idle_timeout: Duration,
    /// HTTP/2 only: ping timeout. Default: 15s.
    pub ping_timeout: Duration,
}

impl Default for ForwardingTimeouts {
    fn default() -> Self {
        let seconds = |n| std::time::Duration::from_secs(n).into();
        Self {
            dial_timeout: seconds(30),
            response_header_timeout: seconds(0),
            read_timeout: seconds(0),
            write_timeout: seconds(0),
            attempt_timeout: seconds(0),
            idle_conn_timeout: seconds(90),
            read_idle_timeout: seconds(0),
            ping_timeout: seconds(15),
        }
    }
}
