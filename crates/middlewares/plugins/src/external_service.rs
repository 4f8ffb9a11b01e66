//! HTTP client and status tracking for external services that middlewares consult.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use clients::{Scheme, Url};
use config::dynamic::ClientTls;
use exchange::{
    Authority, Body, BodyError, BufferOutcome, ClientConnectionInfo, DedicatedUpstream, Exchange,
    ExternalServiceStatus, MiddlewareBuildContext, Request, RequestTarget, Response, ServiceHandle,
    SharedMiddlewareState, SubrequestClient,
};
use http::header::{CONTENT_TYPE, HeaderValue, USER_AGENT};
use http::{Method, StatusCode};
use serde::Serialize;
use telemetry::ReasonCode;
use util::ProbeGate;

/// An external service at a base URL.
pub(crate) struct ExternalService {
    service: ServiceHandle,
    authority: Authority,
    /// Path prefix of every request.
    base_path: String,
    timeout: Duration,
    state: Arc<State>,
    gate: ProbeGate,
    is_optional: bool,
}

/// Status shared by all middlewares that use the same service.
struct State {
    /// Such as `Pangolin at pangolin:3001`.
    name: String,
    status: ExternalServiceStatus,
}

impl SharedMiddlewareState for State {
    fn statuses(&self) -> Vec<&ExternalServiceStatus> {
        vec![&self.status]
    }
}

/// Error from a request to an external service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExternalServiceError {
    Unreachable,
    Late,
    /// The response is too long or truncated.
    Broken,
    /// The client disconnected or sent an invalid request.
    ClientGone,
}

/// A fully buffered response.
pub(crate) struct BufferedResponse {
    /// The response head, with an empty body.
    pub(crate) response: Response,
    pub(crate) body: Bytes,
}

impl ExternalService {
    /// Creates a client. `kind` names the service in messages, such as `Pangolin`.
    pub(crate) fn new(
        kind: &str,
        url: &str,
        tls: Option<ClientTls>,
        timeout: Duration,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Self, String> {
        let wrong = |error: &str| format!("{kind}: {url:?}: {error}");
        let url: Url =
            url.parse().map_err(|error: clients::HttpRequestError| wrong(&error.to_string()))?;
        let scheme = match url.scheme {
            Scheme::Http => "http",
            Scheme::Https => "https",
            _ => return Err(wrong("must start with http:// or https://")),
        };
        let authority = url.authority();
        let server = DedicatedUpstream { url: format!("{scheme}://{authority}"), tls, timeout };
        let service = context.create_upstream(&server).map_err(|error| wrong(&error))?;
        let name = format!("{kind} at {authority}");
        let make = || Ok(State { name: name.clone(), status: ExternalServiceStatus::default() });
        let state = context.get_or_create_state(&name, make)?;
        let host = util::header_value(&authority).map_err(|_| wrong("invalid host"))?;
        let base_path = url.path_and_query.path().trim_end_matches('/').to_owned();
        let (authority, gate) = (Authority::new(host), ProbeGate::default());
        Ok(Self { service, authority, base_path, timeout, state, gate, is_optional: false })
    }

    /// If requests pass after a timeout, lets only one at a time wait for a frozen service. Not for
    /// a service that decides access: one client's slow calls would admit all others unchecked.
    pub(crate) fn with_skipping(self, is_optional: bool) -> Self {
        Self { is_optional, ..self }
    }

    /// Builds a request. `target` is a path below the base URL, with an escaped query. A caller
    /// that relays the client's request replaces the headers.
    pub(crate) fn build_request(&self, method: Method, target: &str) -> Request {
        let target = format!("{}{target}", self.base_path);
        // Fails only for a target that is invalid in any URL.
        let target = RequestTarget::try_from(target)
            .unwrap_or_else(|_| RequestTarget::from_validated("/".into(), 1));
        let mut request = Request::new(method, target, self.authority.clone());
        request.headers.insert(USER_AGENT, HeaderValue::from_static(config::USER_AGENT));
        request
    }

    /// Builds a POST request with a JSON body.
    pub(crate) fn build_json_request(&self, target: &str, body: &impl Serialize) -> Request {
        let mut request = self.build_request(Method::POST, target);
        request.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        request.body = Body::Full(serde_json::to_vec(body).unwrap_or_default().into());
        request
    }

    /// Sends a request and buffers up to `bytes_max` of the response.
    pub(crate) async fn send(
        &self,
        exchange: &Exchange,
        request: Request,
        bytes_max: u64,
    ) -> Result<BufferedResponse, ExternalServiceError> {
        self.send_detached(&*exchange.subrequest_client, &exchange.connection, request, bytes_max)
            .await
    }

    /// Like `send`, with another timeout.
    pub(crate) async fn send_within(
        &self,
        timeout: Duration,
        exchange: &Exchange,
        request: Request,
        bytes_max: u64,
    ) -> Result<BufferedResponse, ExternalServiceError> {
        let (upstreams, connection) = (&*exchange.subrequest_client, &exchange.connection);
        self.run_with_timeout(timeout, self.fetch(upstreams, connection, request, bytes_max)).await
    }

    /// Like `send`, for tasks that outlive the exchange.
    pub(crate) async fn send_detached(
        &self,
        upstreams: &dyn SubrequestClient,
        connection: &Rc<ClientConnectionInfo>,
        request: Request,
        bytes_max: u64,
    ) -> Result<BufferedResponse, ExternalServiceError> {
        self.run_with_timeout(self.timeout, self.fetch(upstreams, connection, request, bytes_max))
            .await
    }

    async fn fetch(
        &self,
        upstreams: &dyn SubrequestClient,
        connection: &Rc<ClientConnectionInfo>,
        request: Request,
        bytes_max: u64,
    ) -> Result<BufferedResponse, ExternalServiceError> {
        let mut response = self.call(upstreams, connection, request).await?;
        match response.body.take().buffer(bytes_max).await {
            Ok(BufferOutcome::Whole(body)) => Ok(BufferedResponse { response, body }),
            Ok(BufferOutcome::TooLarge(_)) => Err(ExternalServiceError::Broken),
            Err(BodyError::TimedOut) => Err(ExternalServiceError::Late),
            Err(_) => Err(ExternalServiceError::Broken),
        }
    }

    async fn run_with_timeout<T>(
        &self,
        timeout: Duration,
        future: impl Future<Output = Result<T, ExternalServiceError>>,
    ) -> Result<T, ExternalServiceError> {
        let call =
            self.gate.enter(self.is_optional, Instant::now()).ok_or(ExternalServiceError::Late)?;
        let result = io_timeout::timeout(timeout, future).await;
        let result = result.unwrap_or(Err(ExternalServiceError::Late));
        match &result {
            Err(ExternalServiceError::Late) => call.record_timeout(Instant::now()),
            Err(ExternalServiceError::ClientGone) => {}
            // The operator may have chosen to pass requests on timeouts, but not on failures.
            _ => call.record_reply(),
        }
        match &result {
            Ok(_) | Err(ExternalServiceError::ClientGone) => {}
            Err(ExternalServiceError::Unreachable) => self.report_error("cannot be reached", ""),
            Err(ExternalServiceError::Late) => self.report_error("does not respond in time", ""),
            Err(ExternalServiceError::Broken) => self.report_error("returns invalid responses", ""),
        }
        result
    }

    async fn call(
        &self,
        upstreams: &dyn SubrequestClient,
        connection: &Rc<ClientConnectionInfo>,
        request: Request,
    ) -> Result<Response, ExternalServiceError> {
        let calling = upstreams.call(&self.service, connection, request);
        calling.await.map_err(|failure| match failure.reason {
            ReasonCode::ClientGone | ReasonCode::ClientMalformed => {
                ExternalServiceError::ClientGone
            }
            ReasonCode::ClientTimeout | ReasonCode::RequestBodyTooLarge => {
                ExternalServiceError::ClientGone
            }
            _ if failure.is_upstream_timeout() => ExternalServiceError::Late,
            _ => ExternalServiceError::Unreachable,
        })
    }

    /// Records an error in the service status. `message` follows the service name.
    pub(crate) fn report_error(&self, message: &str, hint: &'static str) {
        let State { name, status } = &*self.state;
        status.record_error(SystemTime::now(), format!("{name} {message}"), hint);
    }

    /// Records an unexpected status code.
    pub(crate) fn report_unexpected_status(&self, status: StatusCode) {
        self.report_error(&format!("returns status {}", status.as_u16()), "");
    }

    /// Marks the service as healthy.
    pub(crate) fn clear_error(&self) {
        self.state.status.clear_error();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{StubService, header_lines};

    #[test]
    fn requests_have_a_user_agent() {
        let mut context = StubService(200, "");
        let service = ExternalService::new("It", "http://geo", None, Duration::MAX, &mut context);
        let request = service.expect("a valid URL").build_request(Method::GET, "/");
        assert_eq!(header_lines(&request.headers), [format!("user-agent: {}", config::USER_AGENT)]);
    }
}
