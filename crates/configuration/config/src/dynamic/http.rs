//! Routers and the HTTP section.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Middleware, Named, ObjectMap, RouteClaim, ServersTransport, Service, is_false, is_zero,
};
use crate::Duration;
use crate::keyword::KeywordSet;

/// The `http` section. Unchanged objects share their `Arc` across reloads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpConfiguration {
    /// Routes requests that match a rule to a service.
    #[serde(skip_serializing_if = "ObjectMap::is_empty")]
    pub routers: ObjectMap<Arc<Router>>,
    /// The destination of requests. Set exactly one service type.
    #[serde(skip_serializing_if = "ObjectMap::is_empty")]
    pub services: ObjectMap<Arc<Service>>,
    /// Processes requests and responses. Set exactly one middleware type.
    #[serde(skip_serializing_if = "ObjectMap::is_empty")]
    pub middlewares: ObjectMap<Arc<Middleware>>,
    /// Upstream connection settings, referenced by a service's `serversTransport`.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub servers_transports: Named<ServersTransport>,
}

/// Routes requests that match a rule to a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Router {
    /// Description shown in the API and the dashboard. Not in Traefik. Example:
    /// `The shop of the north`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Entry points the router listens on. Default: every default entry point. Example:
    /// `[websecure]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entry_points: Vec<String>,
    /// Middlewares to apply, in order. Example: `[compressed, polite@file]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub middlewares: Vec<String>,
    /// Target service. Required. Example: `shop`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// Rule that requests must match. Required. Example:
    /// `` Host(`example.org`) && PathPrefix(`/api`) ``.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rule: String,
    /// Parent routers, whose middlewares run first (multi-layer routing). Example: `[gate@file]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parent_refs: Vec<String>,
    /// Deprecated. `v3` (default) or `v2`. Example: `v2`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rule_syntax: String,
    /// The highest priority wins. 0 (default): the rule's length. Example: `100`.
    #[serde(skip_serializing_if = "is_zero")]
    pub priority: i64,
    /// Enables HTTPS: the router matches only TLS connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<RouterTls>,
    /// Access log, metrics and tracing settings of the router.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observability: Option<RouterObservability>,
    /// Replaces the entry point's timeouts for this router. A router and its parents cannot both
    /// set them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub responding_timeouts: Option<RouterRespondingTimeouts>,
    /// Internal: the namespace and precedence of a Kubernetes route. Data nodes get the next three
    /// fields instead, which `crates/data_plane/routing/src/index/flat_order.rs` writes and reads.
    #[doc(hidden)]
    #[serde(skip)]
    pub claim: Option<Arc<RouteClaim>>,
    /// Internal: how specific the rule's hostnames are.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "is_zero")]
    pub host_rank: u8,
    /// Internal: the Kubernetes namespace of the router.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_namespace: String,
    /// Internal: the priority against other providers, if `priority` is a place within its own. If
    /// the two are equal, Ferrovia has derived that priority, and the operator has set none.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "is_zero")]
    pub own_priority: i64,
    /// Internal: the router is only partly valid and fails closed.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "is_false")]
    pub is_unreadable: bool,
}

impl Router {
    /// The highest priority that a user may set. Traefik reserves higher values.
    pub const PRIORITY_MAX: i64 = i64::MAX - 1000;
    /// The service with which a provider blocks requests. It responds with 404.
    pub const FAIL_CLOSED_SERVICE: &str = "not-served";

    /// Returns `true` unless the priority is the default one, or [stands in](Self::pin_priority) for it.
    pub fn has_written_priority(&self) -> bool {
        self.priority != 0 && self.priority != self.own_priority
    }

    /// Sets the place in the order, for example to keep it when the rule is rewritten. That does not
    /// count as the operator's choice, which would put the router before a narrower guarded one.
    pub fn pin_priority(&mut self, priority: i64) {
        // Both are 0 by default, and equal if the priority has been pinned before.
        if self.priority == self.own_priority {
            self.own_priority = priority;
        }
        self.priority = priority;
    }
}

/// A router's timeouts. Both start when the router receives the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouterRespondingTimeouts {
    /// Timeout for the whole request body; at most `writeTimeout`. 0: none. Default: the entry
    /// point's. Example: `30s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_timeout: Option<Duration>,
    /// Timeout for the middlewares, all upstream attempts and the whole response, but not for an
    /// established WebSocket. 0: none. Default: the entry point's. Example: `30s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_timeout: Option<Duration>,
}

/// A router's TLS settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouterTls {
    /// Name of the TLS options. Default: `default`. Example: `modern@file`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub options: String,
    /// Name of the certificate resolver. Example: `letsencrypt`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_resolver: String,
    /// Domains to request certificates for. Default: those of the rule.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<TlsDomain>,
    /// Internal: the Gateway listener that the router belongs to.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<RouterGatewayListener>,
}

impl RouterTls {
    /// How the names of the options start that reject handshakes for a Gateway listener without its
    /// certificate. They give way to any other router for that hostname.
    pub const PENDING_CERTIFICATE_PREFIX: &str = "without-certificate-";
}

/// A Gateway listener, as seen by its routers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouterGatewayListener {
    /// The listener's hostname; `*.` matches all subdomains. Empty: hostnames that no other
    /// listener has.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// SNI names that get the router's TLS options, instead of those in the rule. `*` matches any
    /// name or none, `*.` all subdomains.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub server_names: Vec<String>,
}

/// The domains of one certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsDomain {
    /// Main domain. Example: `example.org`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub main: String,
    /// Subject alternative names (SANs). Example: `["*.example.org", example.net]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sans: Vec<String>,
}

/// A router's observability settings. Unset fields inherit from the entry point.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouterObservability {
    /// Enables access logs. Default: as the entry point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_logs: Option<bool>,
    /// Enables metrics. Default: as the entry point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<bool>,
    /// Enables tracing. Default: as the entry point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing: Option<bool>,
    /// Level of detail of traces. Default: as the entry point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_verbosity: Option<TraceVerbosity>,
}

/// The level of detail of traces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TraceVerbosity {
    #[default]
    Minimal,
    Detailed,
}

impl KeywordSet for TraceVerbosity {
    /// Parses an entry point's `traceVerbosity`. Traefik: unknown values mean `minimal`.
    fn parse_option(text: &str) -> Option<Self> {
        Some(if text == "detailed" { Self::Detailed } else { Self::Minimal })
    }
}
