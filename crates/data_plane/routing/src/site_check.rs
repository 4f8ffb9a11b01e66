//! The request and the results of a site check. The API plans checks, and the data plane runs them.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use config::dynamic::SiteCheckMode;
use exchange::ProxyError;
use http::StatusCode;
use telemetry::ReasonCode;

use crate::rule::ExampleRequest;
use crate::{RoutingSnapshot, Server};

/// Runs a check. Yields `None` while the process starts or stops.
pub type SiteCheckRunner = Arc<dyn Fn(SiteCheck) -> SiteCheckFuture + Send + Sync>;
pub type SiteCheckFuture = Pin<Box<dyn Future<Output = Option<SiteCheckReport>> + Send>>;

/// One `GET` request from inside the process.
pub struct SiteCheck {
    pub snapshot: Arc<RoutingSnapshot>,
    pub entry_point: Arc<str>,
    pub is_tls: bool,
    pub request: ExampleRequest,
    pub timeout: Duration,
    /// Takes the name of a middleware.
    pub mode_of: Box<dyn Fn(&str) -> SiteCheckMode + Send + Sync>,
}

/// The results of a check.
#[derive(Default)]
pub struct SiteCheckReport {
    /// One for each server or other handler that the request could reach.
    pub outcomes: Vec<CheckOutcome>,
    /// The middlewares whose authentication service has failed, with the errors.
    pub auth_failures: Vec<(Arc<str>, String)>,
}

/// How one copy of the request ended.
pub struct CheckOutcome {
    pub handler: CheckHandler,
    pub result: Result<CheckResponse, ProxyError>,
    /// Whether visitors get here only while the other servers are unreachable.
    pub is_standby: bool,
}

/// The last step that a check reached.
pub enum CheckHandler {
    /// The entry point is not open.
    Listener,
    Tls,
    /// Admission or routing rejected the request.
    Routing(Option<ReasonCode>),
    Middleware(Arc<str>),
    /// A service that responds from within the process.
    LocalService(Arc<str>),
    Server {
        service: Arc<str>,
        server: Arc<Server>,
        has_health_check: bool,
    },
}

/// All that a check keeps of a response.
pub struct CheckResponse {
    pub status: StatusCode,
    /// The target of a redirect that sets no cookie.
    pub location: Option<String>,
}
