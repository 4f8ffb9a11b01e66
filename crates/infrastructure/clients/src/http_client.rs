//! The HTTP client: sends requests, follows redirects and enforces timeouts.

use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, COOKIE, HOST, LOCATION, PROXY_AUTHORIZATION,
    USER_AGENT,
};
use http::{HeaderValue, Method, Request};
use hyper::body::Incoming;

use crate::http_connection_pool::{AsyncStream, Connection, IdlePool};
use crate::tls_config::CurrentTls;
use crate::{
    BufferedHttpResponse, ClientTlsConfig, ForwardProxySettings, HttpRequestError, ResponseStream,
    Scheme, Url,
};

/// An HTTP client for one base URL and the servers that it redirects to.
///
/// A request's URI is a path below the base URL, and `/` is the base URL itself. Absolute URIs are
/// also accepted.
pub struct OutboundHttpClient {
    pub(crate) base_url: Url,
    pub(crate) options: HttpClientOptions,
    /// Replaces `options.tls`.
    pub(crate) tls: Option<CurrentTls>,
    idle_pool: IdlePool,
    pub(crate) has_negotiated_http2: AtomicBool,
    last_redirect: Mutex<Option<String>>,
}

/// Connection and request options of an [`OutboundHttpClient`].
#[derive(Clone)]
pub struct HttpClientOptions {
    /// The TLS configuration. Defaults to the system's CAs and no client certificate.
    pub tls: Option<ClientTlsConfig>,
    /// The name to verify the server's certificate against, instead of the URL's host.
    pub server_name: Option<String>,
    pub protocol: HttpVersionPolicy,
    /// IP addresses of the URL's host. If empty, the host is resolved.
    pub addresses: Vec<IpAddr>,
    /// Returns the first bytes of a connection to the URL's host, such as a PROXY header, from its
    /// local and peer addresses.
    pub preface: Option<fn(SocketAddr, SocketAddr) -> Vec<u8>>,
    /// A command whose standard input and output replace the socket, such as
    /// `ssh box docker system dial-stdio`.
    pub transport_command: Vec<String>,
    /// The `Authorization` header. Overrides credentials in the URL. See [`basic`](crate::basic)
    /// and [`bearer`](crate::bearer).
    pub authorization: Option<HeaderValue>,
    /// See [`crate::proxies_from_env`].
    pub proxies: Option<Arc<ForwardProxySettings>>,
    pub follows_redirects: bool,
    /// Timeout for name resolution, connecting and the TLS handshake together.
    pub connect_timeout: Duration,
    /// Timeout for a complete response, or for the head of a streamed one.
    pub timeout: Duration,
    /// Idle timeout of a streamed response.
    pub idle_timeout: Option<Duration>,
    /// Maximum size in bytes of a buffered response, or of one line of a stream.
    pub response_bytes_max: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpVersionPolicy {
    /// Negotiated by ALPN over TLS, HTTP/1.1 otherwise.
    #[default]
    Any,
    Http1,
    Http2,
}

impl Default for HttpClientOptions {
    fn default() -> Self {
        Self {
            tls: None,
            server_name: None,
            protocol: HttpVersionPolicy::Any,
            addresses: Vec::new(),
            preface: None,
            transport_command: Vec::new(),
            authorization: None,
            proxies: None,
            follows_redirects: false,
            connect_timeout: Duration::from_secs(10),
            timeout: Duration::from_secs(30),
            idle_timeout: None,
            response_bytes_max: 16 << 20,
        }
    }
}

impl OutboundHttpClient {
    pub fn new(mut base_url: Url, mut options: HttpClientOptions) -> Self {
        if base_url.scheme == Scheme::Tcp {
            let is_tls = options.tls.is_some();
            let (scheme, port) = if is_tls { (Scheme::Https, 2376) } else { (Scheme::Http, 2375) };
            base_url.scheme = scheme;
            base_url.port = base_url.port.or(Some(port));
        }
        base_url.authorization = options.authorization.take().or(base_url.authorization);
        Self {
            base_url,
            tls: options.tls.take().map(|tls| CurrentTls::new(tls, options.protocol)),
            options,
            idle_pool: IdlePool::default(),
            has_negotiated_http2: AtomicBool::new(false),
            last_redirect: Mutex::default(),
        }
    }

    /// Returns `true` if any TLS connection of this client has used HTTP/2.
    pub fn has_negotiated_http2(&self) -> bool {
        self.has_negotiated_http2.load(Ordering::Relaxed)
    }

    /// Returns the target of the last redirect that this client has followed, without secrets.
    pub fn last_redirect(&self) -> Option<String> {
        self.last_redirect.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sends a GET request and buffers the response.
    pub async fn get(&self, path: &str) -> Result<BufferedHttpResponse, HttpRequestError> {
        self.send(Request::get(path).body("")?).await
    }

    /// Sends a request and buffers the response.
    pub async fn send(
        &self,
        request: Request<impl Into<Bytes>>,
    ) -> Result<BufferedHttpResponse, HttpRequestError> {
        self.send_bytes(request.map(Into::into)).await
    }

    /// Blocking variant of [`send`](Self::send), for callers without a runtime.
    pub fn send_blocking(
        &self,
        request: Request<impl Into<Bytes>>,
    ) -> Result<BufferedHttpResponse, HttpRequestError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|source| HttpRequestError::Connect {
            address: self.base_url.to_string(),
            source,
        })?;
        let response = runtime.block_on(self.send(request));
        // Do not wait for a name lookup that is still running.
        runtime.shutdown_background();
        response
    }

    /// Sends a request and streams the response body.
    pub async fn stream(
        &self,
        request: Request<impl Into<Bytes>>,
    ) -> Result<ResponseStream, HttpRequestError> {
        self.stream_bytes(request.map(Into::into)).await
    }

    #[inline(never)]
    fn send_bytes(&self, request: Request<Bytes>) -> ResponseFuture<'_, BufferedHttpResponse> {
        let exchange = async {
            let (url, connection, response) = self.send_with_redirects(request).await?;
            let bytes_max = self.options.response_bytes_max;
            let response = BufferedHttpResponse::read(&url, response, bytes_max).await?;
            Ok((url, connection, response))
        };
        Box::pin(async {
            let (url, connection, response) = self.run_with_timeout(exchange).await?;
            self.idle_pool.put(url, connection).await;
            Ok(response)
        })
    }

    #[inline(never)]
    fn stream_bytes(&self, request: Request<Bytes>) -> ResponseFuture<'_, ResponseStream> {
        Box::pin(async {
            let exchange = self.send_with_redirects(request);
            let (url, connection, response) = self.run_with_timeout(exchange).await?;
            Ok(ResponseStream::new(&url, response, connection, &self.options))
        })
    }

    async fn run_with_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, HttpRequestError>>,
    ) -> Result<T, HttpRequestError> {
        io_timeout::timeout(self.options.timeout, work).await.unwrap_or_else(|_| {
            let address = self.base_url.to_string();
            Err(HttpRequestError::Timeout {
                address,
                phase: "response",
                limit: self.options.timeout,
            })
        })
    }

    /// Sends a request and follows redirects.
    async fn send_with_redirects(
        &self,
        mut request: Request<Bytes>,
    ) -> Result<(Url, Connection, http::Response<Incoming>), HttpRequestError> {
        let mut url = self.base_url.append_path(request.uri())?;
        let agent = request.headers_mut().entry(USER_AGENT);
        agent.or_insert(HeaderValue::from_static(config::USER_AGENT));
        for _ in 0..REDIRECTS_MAX {
            let (connection, response) = self.send_once(&url, &request).await?;
            let status = response.status().as_u16();
            let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
            let is_redirect =
                self.options.follows_redirects && matches!(status, 301..=303 | 307 | 308);
            let Some(location) = location.filter(|_| is_redirect) else {
                return Ok((url, connection, response));
            };
            let next = url.join(location)?;
            // Like Go's client: only 307 and 308 preserve the method.
            if !matches!(status, 307 | 308) && request.method() != Method::HEAD {
                *request.method_mut() = Method::GET;
                *request.body_mut() = Bytes::new();
                remove_headers(&mut request, &[CONTENT_TYPE, CONTENT_ENCODING]);
            }
            if !next.is_same_origin(&url) {
                remove_headers(&mut request, &[AUTHORIZATION, COOKIE, HOST, PROXY_AUTHORIZATION]);
            }
            *self.last_redirect.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(next.to_string());
            url = next;
        }
        Err(HttpRequestError::Redirects {
            address: self.base_url.to_string(),
            count: REDIRECTS_MAX,
        })
    }

    /// Adopts renewed certificate files. Idle connections still have the old identity.
    pub(crate) async fn follow_tls_files(&self) {
        if let Some(tls) = &self.tls
            && tls.follow_files().await
        {
            self.idle_pool.clear();
        }
    }

    /// Sends one request, reusing an idle connection if there is one.
    async fn send_once(
        &self,
        url: &Url,
        request: &Request<Bytes>,
    ) -> Result<(Connection, http::Response<Incoming>), HttpRequestError> {
        self.follow_tls_files().await;
        if let Some(mut connection) = self.idle_pool.take(url) {
            match connection.send(url, request).await {
                Ok(response) => return Ok((connection, response)),
                // The server may have just closed the idle connection.
                Err(HttpRequestError::Exchange { source, .. })
                    if source.is_canceled() || request.method().is_idempotent() => {}
                Err(error) => return Err(error),
            }
        }
        let mut connection = self.connect(url).await?;
        let response = connection.send(url, request).await?;
        Ok((connection, response))
    }
}

/// Boxed, because each crate that awaits an `async fn` compiles it again, here with hyper and `h2`.
type ResponseFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, HttpRequestError>> + Send + 'a>>;

/// Sends one request for `url` on an open connection, without a timeout.
pub async fn send_on_stream(
    stream: Box<dyn AsyncStream>,
    is_http2: bool,
    url: &Url,
    request: &Request<Bytes>,
) -> Result<ResponseStream, HttpRequestError> {
    let failed = |source| HttpRequestError::Exchange { address: url.to_string(), source };
    let mut connection = Connection::handshake(stream, is_http2, None).await.map_err(failed)?;
    let response = connection.send(url, request).await?;
    Ok(ResponseStream::new(url, response, connection, &HttpClientOptions::default()))
}

fn remove_headers(request: &mut Request<Bytes>, names: &[http::HeaderName]) {
    for name in names {
        request.headers_mut().remove(name);
    }
}

/// The same limit as in Go's client.
const REDIRECTS_MAX: usize = 10;
