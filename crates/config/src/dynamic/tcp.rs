//! TCP and UDP sections.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{
    Admits, Named, Resolve, Spiffe, StickySource, TlsCertificate, TlsDomain, is_false, is_zero,
};
use crate::Duration;
use crate::references::{Secret, with_role};

/// Holds the `tcp` section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpConfiguration {
    /// Connects TCP connections that a rule matches to a service.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub routers: Named<TcpRouter>,
    /// Where connections go: exactly one of the kinds.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub services: Named<TcpService>,
    /// Refuses connections: exactly one of the kinds.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub middlewares: Named<TcpMiddleware>,
    /// How servers are reached.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub servers_transports: Named<TcpServersTransport>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpRouter {
    /// A word for people, shown by the API and the dashboard. Not in Traefik. Example: `The shop of the north`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Entry points the router listens on. Default: every default entry point. Example:
    /// `[postgres]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entry_points: Vec<String>,
    /// Middlewares, in the order connections pass them. Example: `[office-only]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub middlewares: Vec<String>,
    /// The service that answers. Example: `postgres`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// What connections must have. Example: `` HostSNI(`db.example.org`) ``.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rule: String,
    /// Deprecated. `v3` (default) or `v2`. Example: `v2`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rule_syntax: String,
    /// Higher wins. 0 (default): the length of the rule. Example: `100`.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority: i64,
    /// Present: the router answers TLS connections only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TcpRouterTls>,
    /// Only a part of it can be read, so that what it takes is refused. Nobody writes this.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "is_false")]
    pub is_unreadable: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpRouterTls {
    /// Passes TLS on to the servers as it is. Default: false.
    pub passthrough: bool,
    /// Name of the TLS options. Default: `default`. Example: `modern@file`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub options: String,
    /// Name of the certificate resolver. Example: `letsencrypt`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_resolver: String,
    /// Domains to order certificates for. Default: those of the rule.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<TlsDomain>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpService {
    /// A word for people, shown by the API and the dashboard. Not in Traefik. Example: `The shop of the north`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Balances over servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer: Option<TcpServersLoadBalancer>,
    /// Balances over services by weight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weighted: Option<TcpWeightedRoundRobin>,
    /// Falls back to another service while the first has no server that is up. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover: Option<TcpFailover>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpServersLoadBalancer {
    /// The servers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<TcpServer>,
    /// `wrr` (default), `leastconn`, the server with the fewest connections, or `source`, by the client's address,
    /// evenly and whatever the order of the servers. Not in Traefik. Example: `source`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub strategy: String,
    /// Keeps clients with their servers. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sticky: Option<TcpSticky>,
    /// Name of the transport to the servers. Default: `default@internal`. Example:
    /// `internal-tls@file`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub servers_transport: String,
    /// Deprecated: `proxyProtocol` of the transport.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Deprecated: `terminationDelay` of the transport. Milliseconds. Example: `100`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub termination_delay: Option<i64>,
    /// Checks the health of the servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<TcpServerHealthCheck>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpServer {
    /// `host:port`. Example: `10.0.0.5:5432`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// Speaks TLS with the server. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub tls: bool,
    /// Makes a server of each address of the host name. Default: only with `sticky` or a health check, for names
    /// with several addresses. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolve: Option<Resolve>,
    /// The addresses that are servers, as the control plane has found them.
    #[serde(skip)]
    pub addresses: Option<Vec<IpAddr>>,
}

/// Keeps a TCP client with its server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpSticky {
    /// By the client's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<StickySource>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProxyProtocol {
    /// Version of the PROXY protocol that servers get: 1 or 2. Default: 2.
    pub version: i64,
}

impl Default for ProxyProtocol {
    fn default() -> Self {
        Self { version: 2 }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpServerHealthCheck {
    /// Port to ask. Default: the server's. Example: `8081`.
    #[serde(skip_serializing_if = "is_zero")]
    pub port: u16,
    /// What is sent. Default: nothing. Example: `PING`.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(deserialize_with = "with_role::<Secret, _>")]
    pub send: String,
    /// What must come back. Default: nothing. Example: `PONG`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expect: String,
    /// Time between two checks. Default: 30s.
    pub interval: Duration,
    /// Interval for servers that are down. Default: `interval`. Example: `5s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unhealthy_interval: Option<Duration>,
    /// Time an answer may take. Default: 5s.
    pub timeout: Duration,
    /// `tcp` (default) or `tls`, which also shakes hands with servers whose TLS is passed through. Not in Traefik.
    /// Example: `tls`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
    /// Good answers in a row that take in a server which is out. Default: 1. Not in Traefik.
    /// Example: `2`.
    #[serde(skip_serializing_if = "is_zero")]
    pub rise: u32,
    /// Bad answers in a row that take out a server which is in. Default: 1. Not in Traefik.
    /// Example: `3`.
    #[serde(skip_serializing_if = "is_zero")]
    pub fall: u32,
}

impl Default for TcpServerHealthCheck {
    fn default() -> Self {
        Self {
            port: 0,
            send: String::new(),
            expect: String::new(),
            interval: std::time::Duration::from_secs(30).into(),
            unhealthy_interval: None,
            timeout: std::time::Duration::from_secs(5).into(),
            mode: String::new(),
            rise: 0,
            fall: 0,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpWeightedRoundRobin {
    /// The services.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<super::WeightedService>,
    /// Leaves out services that are down, and is down when all of them are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<super::HealthCheck>,
}

/// Falls back to another service. The first needs a health check, or it is never down.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpFailover {
    /// The service that gets the connections. Not in Traefik. Example: `postgres`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// The service that gets them while the first is down. Not in Traefik. Example: `postgres-standby`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fallback: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpMiddleware {
    /// Limits simultaneous connections per client address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight_conn: Option<TcpInFlightConn>,
    /// Deprecated: `ipAllowList`.
    #[serde(rename = "ipWhiteList", skip_serializing_if = "Option::is_none")]
    pub ip_white_list: Option<TcpIpAllowList>,
    /// Lets only some addresses pass.
    #[serde(rename = "ipAllowList", skip_serializing_if = "Option::is_none")]
    pub ip_allow_list: Option<TcpIpAllowList>,
    /// Limits how many new connections a client address may make in a time. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<TcpRateLimit>,
}

impl TcpMiddleware {
    /// Whose connections pass.
    pub fn admits(&self) -> Admits {
        // Without a kind, nobody knows what it was meant to do.
        let is_guard = self.ip_allow_list.is_some()
            || self.ip_white_list.is_some()
            || *self == Self::default();
        if is_guard { Admits::Known } else { Admits::Everybody }
    }
}

/// Limits how many new connections a client address may make in a time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpRateLimit {
    /// New connections per period. 0 (default): no limit. Not in Traefik. Example: `10`.
    #[serde(skip_serializing_if = "is_zero")]
    pub average: i64,
    /// The period. Default: 1s. Not in Traefik.
    pub period: Duration,
    /// Connections that may come at once. Default: 1. Not in Traefik. Example: `20`.
    pub burst: i64,
}

impl Default for TcpRateLimit {
    fn default() -> Self {
        Self { average: 0, period: std::time::Duration::from_secs(1).into(), burst: 1 }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpInFlightConn {
    /// Connections of a client address at a time. Default: 0. Example: `10`.
    #[serde(skip_serializing_if = "is_zero")]
    pub amount: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpIpAllowList {
    /// Addresses or CIDR ranges. Example: `[10.0.0.0/8, 192.168.1.7]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_range: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpServersTransport {
    /// Time between TCP keep-alive probes; negative: none. Default: 15s.
    pub dial_keep_alive: Duration,
    /// For connecting; 0: no limit. Default: 30s.
    pub dial_timeout: Duration,
    /// Sends the PROXY protocol to servers. Default: off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Time the other side has to finish after one has. Default: any, as long as it is not silent for ten minutes.
    /// Example: `100ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub termination_delay: Option<Duration>,
    /// TLS towards servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TcpTlsClientConfig>,
}

impl Default for TcpServersTransport {
    fn default() -> Self {
        Self {
            dial_keep_alive: std::time::Duration::from_secs(15).into(),
            dial_timeout: std::time::Duration::from_secs(30).into(),
            proxy_protocol: None,
            termination_delay: None,
            tls: None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpTlsClientConfig {
    /// Name to send as SNI and to verify the certificate against. Example: `db.internal`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server_name: String,
    /// Accepts any certificate. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub insecure_skip_verify: bool,
    /// Certificate authorities: files or PEM. Default: the system's. Example:
    /// `[/etc/ferrovia/ca.pem]`.
    #[serde(rename = "rootCAs", skip_serializing_if = "Vec::is_empty")]
    pub root_cas: Vec<String>,
    /// Client certificates.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<TlsCertificate>,
    /// URI that the server's certificate must have, in place of the name. Example:
    /// `spiffe://example.org/db`.
    #[serde(rename = "peerCertURI", skip_serializing_if = "String::is_empty")]
    pub peer_cert_uri: String,
    /// DNS names and URIs. One of them must be among the alternative names of the server's certificate, whatever
    /// `serverName` is. Not in Traefik. Example: `[db.internal, "spiffe://example.org/db"]`.
    #[serde(rename = "peerCertSANs", skip_serializing_if = "Vec::is_empty")]
    pub peer_cert_sans: Vec<String>,
    /// Identities that servers must have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spiffe: Option<Spiffe>,
}

/// Holds the `udp` section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UdpConfiguration {
    /// Connects an entry point to a service.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub routers: Named<UdpRouter>,
    /// Where datagrams go: exactly one of the kinds.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub services: Named<UdpService>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UdpRouter {
    /// A word for people, shown by the API and the dashboard. Not in Traefik. Example: `The shop of the north`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Entry points the router listens on. Default: every UDP one. Example: `[dns]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entry_points: Vec<String>,
    /// The service that answers. Example: `dns`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UdpService {
    /// A word for people, shown by the API and the dashboard. Not in Traefik. Example: `The shop of the north`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Balances over servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer: Option<UdpServersLoadBalancer>,
    /// Balances over services by weight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weighted: Option<UdpWeightedRoundRobin>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UdpServersLoadBalancer {
    /// The servers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<UdpServer>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UdpServer {
    /// `host:port`. Example: `10.0.0.5:53`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UdpWeightedRoundRobin {
    /// The services.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<super::WeightedService>,
}
