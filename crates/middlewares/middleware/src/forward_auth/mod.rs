//! `forwardAuth`: delegates authentication to an external server.

mod auth_cookies;
mod auth_request;
mod auth_response;
mod claimed_request;
mod signin;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use exchange::{
    AsyncMiddleware, AuthType, Authority, Body, BodyError, BufferOutcome, DedicatedUpstream,
    Exchange, LocalFuture, MiddlewareBuildContext, MiddlewareFlow, MiddlewarePhases, Preview,
    Request, RequestTarget, Response, ServiceHandle, StageState, ready,
};
use go_compat::go_url::Url;
use go_compat::go_url_escaping;
use header_list::HeaderList;
use http::header::{
    AUTHORIZATION, CONTENT_LENGTH, HeaderName, HeaderValue, LOCATION, TRAILER, WWW_AUTHENTICATE,
};
use http::{Method, StatusCode};
use spool::{SpoolError, SpoolLimits, spool};
use telemetry::ReasonCode;

use self::auth_cookies::AuthCookies;
use self::auth_request::RequestHeaders;
use self::auth_response::ResponseHeaders;
use self::signin::signin_redirect;
use crate::shared::go_path_escaping;
use crate::shared::log_throttle::LogThrottle;

pub(crate) struct ForwardAuth {
    name: Arc<str>,
    /// Rate limiter for logging failed calls.
    error_log_throttle: LogThrottle,
    address: Url,
    target: RequestTarget,
    authority: Authority,
    /// Built from the userinfo in the address.
    authorization: Option<HeaderValue>,
    service: ServiceHandle,
    request_headers: RequestHeaders,
    response_headers: ResponseHeaders,
    /// `None`: no limit.
    response_body_bytes_max: Option<u64>,
    cookie_names: Vec<String>,
    username_header: Option<HeaderName>,
    forwards_body: bool,
    /// `None`: no limit.
    request_body_bytes_max: Option<u64>,
    preserves_location: bool,
    preserves_method: bool,
    signin_url: Option<String>,
    denial_mode: DenialMode,
}

/// How a denial is passed on to the client.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DenialMode {
    Whole,
    Status,
    /// A 401 with a `Location` header becomes a redirect.
    Redirect,
}

/// Matches Traefik's client timeout.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for an auth response body of unknown length when the client sent HEAD. It may
/// never arrive, because some servers respond to the method in `X-Forwarded-Method` instead of the
/// actual one.
const HEAD_BODY_TIMEOUT: Duration = Duration::from_millis(100);
/// Bytes of an auth response to buffer before streaming the rest, if there is no size limit.
const RESPONSE_BUFFER_BYTES: u64 = 1 << 20;

impl ForwardAuth {
    pub(crate) fn new(
        name: &Arc<str>,
        settings: &config::dynamic::ForwardAuth,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Self, String> {
        if !context.has_unchanged_settings() {
            warn_of_risks(name, settings);
        }
        let tls = settings.tls.clone();
        if tls.as_ref().is_some_and(|tls| tls.cert.is_empty() != tls.key.is_empty()) {
            return Err(
                "unable to create client TLS configuration: both TLS cert and key must be \
                        defined"
                    .to_owned(),
            );
        }
        let response_headers = ResponseHeaders::new(settings)?;
        // Traefik: detects an invalid address only on the first request, which gets a 500.
        let wrong = |reason: &str| format!("forwardAuth address {:?}: {reason}", settings.address);
        let mut address = Url::parse(&settings.address).map_err(|error| wrong(&error))?;
        if !matches!(address.scheme.as_str(), "http" | "https") || address.host.is_empty() {
            return Err(wrong("it must begin with http:// or https:// and name a host"));
        }
        // Traefik sends characters that are invalid in a request line unescaped, which many servers
        // reject.
        address.query = address.query.map(|query| go_path_escaping::escape_query(&query));
        let target = address.request_target().parse().map_err(|_| wrong("invalid path"))?;
        let authority = util::header_value(&address.host).map_err(|_| wrong("invalid host"))?;
        let authorization = match address.userinfo.take() {
            None => None,
            Some(user) => Some(basic_authorization(&user).ok_or_else(|| wrong("invalid user"))?),
        };
        let denial_mode = match settings.refusal.as_str() {
            "" => DenialMode::Whole,
            "status" => DenialMode::Status,
            "redirect" => DenialMode::Redirect,
            word => {
                return Err(format!(
                    "forwardAuth.refusal: invalid value {word:?}: expected status or redirect"
                ));
            }
        };
        let has_tls = tls.is_some();
        let url = format!("{}://{}", address.scheme, address.host);
        let server = DedicatedUpstream { url, tls, timeout: TIMEOUT };
        let service = context.create_upstream(&server).map_err(|error| match has_tls {
            true => format!("unable to create client TLS configuration: {error}"),
            false => wrong(&error),
        })?;
        let limit = |bytes: Option<i64>| bytes.and_then(|bytes| u64::try_from(bytes).ok());
        Ok(Self {
            name: Arc::clone(name),
            error_log_throttle: LogThrottle::new(),
            address,
            target,
            authority: Authority::new(authority),
            authorization,
            service,
            request_headers: RequestHeaders::new(settings),
            response_headers,
            response_body_bytes_max: limit(settings.max_response_body_size),
            cookie_names: settings.add_auth_cookies_to_response.clone(),
            username_header: HeaderName::from_bytes(settings.header_field.as_bytes()).ok(),
            forwards_body: settings.forward_body,
            request_body_bytes_max: limit(settings.max_body_size),
            preserves_location: settings.preserve_location_header,
            preserves_method: settings.preserve_request_method,
            signin_url: (!settings.auth_signin_url.is_empty())
                .then(|| settings.auth_signin_url.clone()),
            denial_mode,
        })
    }

    async fn handle_request(
        &self,
        exchange: &mut Exchange,
        state: &mut StageState,
    ) -> Result<(), Response> {
        let request = self.build_auth_request(exchange).await?;
        let auth_response = self.authorize(exchange, request).await?;
        if let Some(cookies) = AuthCookies::new(&auth_response, &self.cookie_names) {
            *state = Some(Box::new(cookies));
        }
        Ok(())
    }

    /// Calls the auth server and, if it allows the request, copies the selected headers into it.
    /// Returns the auth response's headers.
    pub(crate) async fn authorize(
        &self,
        exchange: &mut Exchange,
        request: Request,
    ) -> Result<HeaderList, Response> {
        let called = {
            let calling = pin!(self.call_auth_server(exchange, request));
            io_timeout::timeout(TIMEOUT, calling).await
        };
        let Ok(called) = called else {
            self.log_failure(&format!("no complete response within {TIMEOUT:?}"));
            return Err(Response::new(StatusCode::INTERNAL_SERVER_ERROR));
        };
        let (auth_response, body) = called?;
        if let Some(name) = &self.username_header
            && let Some(value) = auth_response.headers.get(name)
        {
            exchange.record.user = Some(String::from_utf8_lossy(value.as_bytes()).into_owned());
        }
        if auth_response.status == StatusCode::UNAUTHORIZED
            && let Some(url) = &self.signin_url
        {
            return Err(signin_redirect(url, exchange.request.path()));
        }
        if !auth_response.status.is_success() && self.denial_mode != DenialMode::Whole {
            return Err(self.status_only_denial(&auth_response));
        }
        if !auth_response.status.is_success() {
            let length = auth_response.headers.get(CONTENT_LENGTH).cloned();
            let mut refusal = self.denial_response(auth_response, body);
            if exchange.request.method == Method::HEAD
                && let Some(length) = length
            {
                refusal.headers.insert(CONTENT_LENGTH, length);
                refusal.body = Body::Empty;
            }
            return Err(refusal);
        }
        self.admit(&mut exchange.request, &auth_response.headers);
        let user = self
            .username_header
            .as_ref()
            .and_then(|name| auth_response.headers.get(name)?.to_str().ok());
        if let Some(user) = user {
            exchange.request.set_user(user, AuthType::External);
        }
        Ok(auth_response.headers)
    }

    /// Replaces the identity headers of an authorized request with those of the auth response.
    pub(crate) fn admit(&self, request: &mut Request, auth_response: &HeaderList) {
        self.response_headers.apply(request, auth_response);
        request.is_user_specific = true;
    }

    /// Builds an auth request without a body for the given target on the auth server.
    pub(crate) fn build_request_head(
        &self,
        exchange: &Exchange,
        method: Method,
        target: RequestTarget,
    ) -> Request {
        let mut asking = Request::new(method, target, self.authority.clone());
        asking.headers = self.request_headers.build(exchange);
        if let Some(authorization) = &self.authorization
            && !asking.headers.contains_key(AUTHORIZATION)
        {
            asking.headers.insert(AUTHORIZATION, authorization.clone());
        }
        asking
    }

    /// Calls the auth server and returns its response and body separately.
    async fn call_auth_server(
        &self,
        exchange: &Exchange,
        request: Request,
    ) -> Result<(Response, Body), Response> {
        let call =
            exchange.subrequest_client.call(&self.service, &exchange.connection, request).await;
        let mut auth_response = call.map_err(|failure| {
            Response::new(match failure.reason {
                ReasonCode::ClientGone => failure.status(),
                _ => {
                    self.log_failure(failure.reason.as_str());
                    StatusCode::INTERNAL_SERVER_ERROR
                }
            })
        })?;
        let limit = self.response_body_bytes_max;
        // Buffer the body before deciding, as Traefik does. The rest of a longer body is streamed
        // to the client or discarded, so an auth server cannot exhaust memory.
        let body = auth_response.body.take();
        let length = body.length();
        let may_never_come =
            exchange.request.method == Method::HEAD && matches!(body, Body::Stream(_));
        let reading = body.buffer(limit.unwrap_or(RESPONSE_BUFFER_BYTES));
        let read = match length {
            _ if !may_never_come => reading.await,
            Some(length) if limit.is_none_or(|limit| length <= limit) => {
                return Ok((auth_response, Body::Empty));
            }
            Some(_) => return Err(Response::new(StatusCode::UNAUTHORIZED)),
            None => match Box::pin(tokio::time::timeout(HEAD_BODY_TIMEOUT, reading)).await {
                Ok(read) => read,
                Err(_) => return Ok((auth_response, Body::Empty)),
            },
        };
        match read {
            Ok(BufferOutcome::Whole(bytes)) => Ok((auth_response, Body::Full(bytes))),
            Ok(BufferOutcome::TooLarge(body)) if limit.is_none() => Ok((auth_response, body)),
            Ok(BufferOutcome::TooLarge(_)) => Err(Response::new(StatusCode::UNAUTHORIZED)),
            Err(error) => {
                self.log_failure(&error.to_string());
                Err(Response::new(StatusCode::INTERNAL_SERVER_ERROR))
            }
        }
    }

    /// Logs an auth server failure, with rate limiting.
    fn log_failure(&self, reason: &str) {
        if let Some(requests) = self.error_log_throttle.record_event() {
            let Url { scheme, host, .. } = &self.address;
            tracing::error!(
                middleware = &*self.name,
                address = format!("{scheme}://{host}"),
                reason,
                requests,
                "forwardAuth: request to the authentication server failed"
            );
        }
    }

    async fn build_auth_request(&self, exchange: &mut Exchange) -> Result<Request, Response> {
        let method = match self.preserves_method {
            true => exchange.request.method.clone(),
            false => Method::GET,
        };
        let mut asking = self.build_request_head(exchange, method, self.target.clone());
        let request = &mut exchange.request;
        // A CONNECT of unknown length carries a tunnel, not a body.
        let is_tunnel = request.method == Method::CONNECT && request.body.length().is_none();
        if self.forwards_body && !is_tunnel && !matches!(request.body, Body::Empty) {
            let limits = SpoolLimits::with_max_bytes(self.request_body_bytes_max);
            let body = Box::pin(spool(request.body.take(), limits)).await.map_err(|fault| {
                tracing::debug!(%fault, "failed to read request body for forwardAuth");
                Response::new(match fault {
                    SpoolError::TooLarge | SpoolError::Body(BodyError::TooLarge) => {
                        StatusCode::UNAUTHORIZED
                    }
                    SpoolError::NoRoom => StatusCode::SERVICE_UNAVAILABLE,
                    _ => StatusCode::INTERNAL_SERVER_ERROR,
                })
            })?;
            request.body = body.replay();
            asking.body = body.replay();
        }
        Ok(asking)
    }

    /// Builds an nginx-style denial: any status other than 401 or 403 is an auth server error.
    fn status_only_denial(&self, auth_response: &Response) -> Response {
        let location = auth_response
            .headers
            .get(LOCATION)
            .filter(|_| self.denial_mode == DenialMode::Redirect);
        let status = match (auth_response.status, location) {
            (StatusCode::UNAUTHORIZED, Some(_)) => StatusCode::FOUND,
            (status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN), _) => status,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let mut refusal = Response::new(status);
        match location.filter(|_| status == StatusCode::FOUND) {
            Some(location) => {
                refusal.headers.insert(LOCATION, location.clone());
            }
            None if status == StatusCode::UNAUTHORIZED => {
                for question in auth_response.headers.get_all(WWW_AUTHENTICATE) {
                    refusal.headers.append(WWW_AUTHENTICATE, question.clone());
                }
            }
            None => {}
        }
        refusal
    }

    /// Forwards the auth server's denial, with `Location` resolved so that the client can follow
    /// it.
    fn denial_response(&self, auth_response: Response, body: Body) -> Response {
        let mut refusal = Response::new(auth_response.status);
        refusal.body = body;
        refusal.headers = auth_response.headers;
        auth_request::remove_hop_headers(&mut refusal.headers);
        // Trailers are not forwarded, so do not announce them.
        refusal.headers.remove(TRAILER);
        let Some(location) = refusal.headers.get(LOCATION).filter(|value| !value.is_empty()) else {
            return refusal;
        };
        let resolved = std::str::from_utf8(location.as_bytes())
            .ok()
            .and_then(|location| Url::parse(location).ok())
            .map(|location| match self.preserves_location {
                true => location,
                false => self.address.resolve(&location),
            })
            .and_then(|location| HeaderValue::from_bytes(location.to_string().as_bytes()).ok());
        match resolved {
            Some(location) => {
                refusal.headers.insert(LOCATION, location);
                refusal
            }
            None => Response::new(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }
}

impl AsyncMiddleware for ForwardAuth {
    fn auth_server(&self) -> Option<&ServiceHandle> {
        Some(&self.service)
    }

    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        Box::pin(async move { MiddlewareFlow::from(self.handle_request(exchange, state).await) })
    }

    fn on_response<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        if let Some(cookies) = state.as_ref().and_then(|state| state.downcast_ref::<AuthCookies>())
        {
            cookies.apply_to(&mut exchange.response.headers, &self.cookie_names);
        }
        ready(MiddlewareFlow::Continue)
    }

    fn phases(&self) -> MiddlewarePhases {
        if self.cookie_names.is_empty() {
            MiddlewarePhases::Request
        } else {
            MiddlewarePhases::Both
        }
    }

    fn preview(&self, _scratch: &mut Exchange) -> Preview {
        // The password was removed from the address, so a preview does not reveal it.
        Preview::may_pass(format!("calls {}, which is not simulated", self.address))
    }
}

/// Builds Basic credentials (RFC 7617) from a URL's userinfo.
fn basic_authorization(user: &str) -> Option<HeaderValue> {
    let (user, password) = user.split_once(':').unwrap_or((user, ""));
    let mut credentials = go_url_escaping::decode(user).ok()?.into_owned();
    credentials.push(b':');
    credentials.extend_from_slice(&go_url_escaping::decode(password).ok()?);
    let mut value = util::header_value(format!("Basic {}", STANDARD.encode(credentials))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn warn_of_risks(name: &Arc<str>, settings: &config::dynamic::ForwardAuth) {
    let middleware = &**name;
    if settings.trust_forward_header.is_none() {
        tracing::warn!(
            middleware,
            "forwardAuth.trustForwardHeader is not set: some X-Forwarded headers are replaced and others are forwarded unchanged; set it to false to remove all, or to true to trust all"
        );
    }
    if settings.max_response_body_size.is_none() {
        tracing::warn!(
            middleware,
            "forwardAuth.maxResponseBodySize is not set: responses of any size are forwarded"
        );
    }
    if settings.forward_body && settings.max_body_size.is_none() {
        tracing::warn!(
            middleware,
            "forwardAuth.maxBodySize is not set: request bodies of any size are buffered"
        );
    }
}

#[cfg(test)]
mod tests;
