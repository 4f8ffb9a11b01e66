//! The result of a trace, as returned by `POST /api/explain`.

use serde::{Deserialize, Serialize};

/// How a request would be handled.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Explanation {
    pub request: NormalizedRequest,
    /// The protocol of the listed routers and services.
    pub protocol: Protocol,
    pub entry_point: Option<EntryPointStep>,
    /// `None` for requests without TLS.
    pub tls: Option<TlsStep>,
    /// The routers in evaluation order, up to the one that matches.
    pub routers: Vec<RouterStep>,
    /// The number of evaluated routers that are omitted because they are for other hosts.
    pub routers_left_out: usize,
    /// In execution order.
    pub middlewares: Vec<MiddlewareStep>,
    /// From the router's service down to the load balancer.
    pub services: Vec<ServiceStep>,
    /// The servers of the load balancer.
    pub servers: Vec<ServerSummary>,
    /// The upstream request, or `None` if the request reaches no server.
    pub sent: Option<ForwardedRequest>,
    /// The response that Ferrovia generates, or `None` if a server or an internal service responds.
    pub answer: Option<GeneratedResponse>,
    /// Likely problems and their fixes.
    pub hints: Vec<TroubleshootingHint>,
    /// A one-sentence summary.
    pub summary: String,
}

/// The configuration section that contains the routers and services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    #[default]
    Http,
    Tcp,
    Udp,
}

/// The normalized request, as routers see it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NormalizedRequest {
    pub method: String,
    pub url: String,
    pub host: String,
    pub path: String,
    /// The client's address.
    pub from: String,
}

/// The entry point that receives the request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EntryPointStep {
    pub name: String,
    pub address: String,
    /// Why it was selected.
    pub why: String,
}

/// The outcome of the TLS handshake.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsStep {
    /// The name of the TLS options, or `None` if the handshake is rejected.
    pub options: Option<String>,
    pub certificate: Option<CertificateSummary>,
    pub is_default_certificate: bool,
    pub why: String,
}

/// The certificate served to the client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CertificateSummary {
    pub subject: String,
    pub names: Vec<String>,
    /// RFC 3339.
    pub not_after: String,
    /// Why clients reject it: `expired on …` or `is not valid before …`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

/// An evaluated router.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouterStep {
    pub name: String,
    pub rule: String,
    pub priority: i64,
    pub matches: bool,
    /// The matcher that failed.
    pub why: String,
    /// File, line and column.
    pub place: Option<String>,
    /// The parent router, in multi-layer routing.
    pub parent: Option<String>,
}

/// A middleware that runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MiddlewareStep {
    pub name: String,
    /// The type as written in the configuration, such as `stripPrefix`.
    pub kind: String,
    /// Its effect on this request.
    pub effect: String,
}

/// A service that the request passes through.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceStep {
    pub name: String,
    /// The type as written in the configuration, such as `loadBalancer`; `internal` for built-in
    /// services.
    pub kind: String,
    /// Why it was selected.
    pub why: String,
    /// The decisions of an `nginx` service in order, or the queue of a load balancer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<String>,
}

impl ServiceStep {
    pub(crate) fn new(name: String, kind: String, why: String) -> Self {
        Self { name, kind, why, steps: Vec::new() }
    }
}

/// A server of the load balancer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerSummary {
    pub url: String,
    /// `UP`, `DOWN`, `DRAIN` or `MAINT`.
    pub status: String,
    pub weight: i64,
    #[serde(flatten)]
    pub member: routing::MemberStatus,
    /// Whether it could get this request now.
    pub candidate: bool,
    /// The sticky session, hash or order that selects it.
    #[serde(rename = "selectedBy", skip_serializing_if = "Option::is_none")]
    pub selected_by: Option<String>,
    /// Why it is down, or how its last request failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

/// The upstream request, after all middlewares.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ForwardedRequest {
    pub method: String,
    /// Path and query.
    pub target: String,
    /// The `Host` header.
    pub host: String,
}

/// A response that Ferrovia generates itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GeneratedResponse {
    /// `None` if the connection is closed without a response.
    pub status: Option<u16>,
    /// The reason code from `docs/reference/reasons.md`, or `None` if the response is not an error.
    pub reason: Option<String>,
    pub text: String,
    /// The absolute URL of a redirect. The text includes it.
    #[serde(skip)]
    pub redirect_url: Option<String>,
}

/// A likely problem.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TroubleshootingHint {
    pub text: String,
    /// File, line and column.
    pub place: Option<String>,
}
