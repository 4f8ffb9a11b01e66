//! Client for etcd's JSON gateway (etcd 3.3 and later).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    BufferedHttpResponse, FailoverEndpoints, HttpRequestError, OutboundHttpClient, ResponseStream,
};

/// An etcd client that fails over between cluster members.
pub struct EtcdClient {
    servers: FailoverEndpoints<OutboundHttpClient>,
    /// Username and password.
    credentials: Option<(String, String)>,
    /// The auth token. It expires after a few minutes without use.
    token: Mutex<Option<HeaderValue>>,
    /// Whether to use the `/v3beta/` paths of etcd 3.3.
    uses_v3beta: AtomicBool,
}

#[derive(Clone, Copy)]
enum Failover {
    Sequential,
    Hedged,
}

impl EtcdClient {
    /// Creates a client. An empty `user` disables authentication.
    pub fn new(servers: FailoverEndpoints<OutboundHttpClient>, user: &str, password: &str) -> Self {
        let credentials = (!user.is_empty()).then(|| (user.to_owned(), password.to_owned()));
        Self { servers, credentials, token: Mutex::default(), uses_v3beta: AtomicBool::new(false) }
    }

    /// Returns the position of the member that gets the next request.
    pub fn current_member(&self) -> usize {
        self.servers.current()
    }

    /// Sends a request, authenticating first if necessary.
    pub async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<T, HttpRequestError> {
        self.send_authenticated(path, body, Failover::Sequential).await?.json()
    }

    /// Like [`Self::call`], with [`FailoverEndpoints::send_hedged`].
    pub async fn call_hedged(&self, path: &str, body: &Value) -> Result<Value, HttpRequestError> {
        self.send_authenticated(path, body, Failover::Hedged).await?.json()
    }

    /// Sends a request and streams the response. A member without a leader refuses or ends the
    /// stream.
    pub async fn stream(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<ResponseStream, HttpRequestError> {
        let may_be_old = self.ensure_authenticated().await?;
        match self.open_stream(path, body).await {
            Err(error) if may_be_old && may_be_auth_error(&error) => {
                self.authenticate().await?;
                self.open_stream(path, body).await
            }
            answer => answer,
        }
    }

    async fn send_authenticated(
        &self,
        path: &str,
        body: &Value,
        failover: Failover,
    ) -> Result<BufferedHttpResponse, HttpRequestError> {
        let may_be_old = self.ensure_authenticated().await?;
        match self.send(path, body, failover).await {
            Err(error) if may_be_old && may_be_auth_error(&error) => {
                self.authenticate().await?;
                self.send(path, body, failover).await
            }
            response => response,
        }
    }

    async fn send(
        &self,
        path: &str,
        body: &Value,
        failover: Failover,
    ) -> Result<BufferedHttpResponse, HttpRequestError> {
        let mut is_retry = false;
        loop {
            let request = self.build_request(path, body)?;
            let response = match failover {
                Failover::Sequential => self.servers.send(request).await?,
                Failover::Hedged => self.servers.send_hedged(request).await?,
            };
            match response.error_for_status() {
                Err(error) if !is_retry && self.try_switch_api_prefix(&error) => is_retry = true,
                response => return response,
            }
        }
    }

    async fn open_stream(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<ResponseStream, HttpRequestError> {
        let request = || {
            let mut request = self.build_request(path, body)?;
            request.headers_mut().insert(REQUIRE_LEADER_HEADER, HeaderValue::from_static("true"));
            Ok::<_, HttpRequestError>(request)
        };
        match self.servers.stream(request()?).await {
            Err(error) if self.try_switch_api_prefix(&error) => {
                self.servers.stream(request()?).await
            }
            answer => answer,
        }
    }

    /// On a 404, switches between the paths of etcd 3.3 and those of later versions.
    fn try_switch_api_prefix(&self, error: &HttpRequestError) -> bool {
        let is_unknown =
            matches!(error, HttpRequestError::Status { status: StatusCode::NOT_FOUND, .. });
        if is_unknown {
            self.uses_v3beta.fetch_xor(true, Ordering::Relaxed);
        }
        is_unknown
    }

    fn build_request(&self, path: &str, body: &Value) -> Result<Request<Bytes>, HttpRequestError> {
        let mut request = match self.uses_v3beta.load(Ordering::Relaxed) {
            true => Request::post(path.replacen("/v3/", "/v3beta/", 1)),
            false => Request::post(path),
        };
        if let Some(token) = &*self.token.lock().unwrap_or_else(PoisonError::into_inner)
            && !token.is_empty()
        {
            request = request.header(AUTHORIZATION, token);
        }
        Ok(request.body(body.to_string().into())?)
    }

    async fn authenticate(&self) -> Result<(), HttpRequestError> {
        let Some((name, password)) = &self.credentials else { return Ok(()) };
        self.set_token(None);
        let body = json!({"name": name, "password": password});
        let answer: Value = match self.send("/v3/auth/authenticate", &body, Failover::Hedged).await
        {
            // Like etcd's own client, continue without a token.
            Err(HttpRequestError::Status { text, .. }) if text.contains(AUTH_DISABLED) => {
                Value::Null
            }
            response => response?.json()?,
        };
        let token = HeaderValue::try_from(answer["token"].as_str().unwrap_or_default());
        let mut token = token.map_err(http::Error::from)?;
        token.set_sensitive(true);
        self.set_token(Some(token));
        Ok(())
    }

    /// Authenticates unless a token is cached. Returns `true` if one was cached, since it may have
    /// expired.
    async fn ensure_authenticated(&self) -> Result<bool, HttpRequestError> {
        let has_token = self.token.lock().unwrap_or_else(PoisonError::into_inner).is_some();
        if !has_token {
            self.authenticate().await?;
        }
        Ok(has_token)
    }

    fn set_token(&self, token: Option<HeaderValue>) {
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
    }
}

/// The status for an expired token depends on etcd's version. 429 means a full or busy store.
fn may_be_auth_error(error: &HttpRequestError) -> bool {
    matches!(error, HttpRequestError::Status { status, .. } if *status != StatusCode::TOO_MANY_REQUESTS)
}

/// Reads an integer from a response. etcd encodes large integers as strings.
pub fn parse_u64(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).or(value.as_u64()).unwrap_or_default()
}

/// The gateway's form of the gRPC metadata that `WithRequireLeader` sets.
const REQUIRE_LEADER_HEADER: &str = "grpc-metadata-hasleader";
const AUTH_DISABLED: &str = "authentication is not enabled";
