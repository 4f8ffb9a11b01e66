//! HTTP/1.1 and HTTP/2 client connections, and the idle connection pool.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST, PROXY_AUTHORIZATION};
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::write_first::WriteFirst;
use crate::{HttpRequestError, Url};

/// An open connection. Dropping it closes the connection.
pub(crate) struct Connection {
    sender: Sender,
    /// The forward proxy that receives the requests. `None` for a direct connection or a tunnel.
    proxy: Option<Url>,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// A bidirectional byte stream over any transport.
pub trait AsyncStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> AsyncStream for T {}

impl Connection {
    /// Performs the HTTP handshake.
    pub(crate) async fn handshake(
        io: impl AsyncStream,
        is_http2: bool,
        proxy: Option<Url>,
    ) -> Result<Self, hyper::Error> {
        let sender = if is_http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.max_header_list_size(HEAD_BYTES_MAX as u32);
            let (sender, connection) = builder.handshake(TokioIo::new(io)).await?;
            tasks::spawn(connection);
            Sender::Http2(sender)
        } else {
            let mut builder = http1::Builder::new();
            // As lenient as the data plane, so that a health check does not fail a server that can
            // serve proxied requests.
            builder
                .max_header_size(HEAD_BYTES_MAX)
                .max_headers(HEADERS_MAX)
                .allow_obsolete_multiline_headers_in_responses(true)
                .allow_spaces_after_header_name_in_responses(true);
            let io = TokioIo::new(WriteFirst::new(io));
            let (sender, connection) = builder.handshake(io).await?;
            tasks::spawn(connection);
            Sender::Http1(sender)
        };
        Ok(Self { sender, proxy })
    }

    /// Sends a request to `url`, ignoring the request's own URI.
    pub(crate) async fn send(
        &mut self,
        url: &Url,
        request: &Request<Bytes>,
    ) -> Result<Response<Incoming>, HttpRequestError> {
        let mut request = request.clone().map(Full::new);
        let authority = url.authority();
        let headers = request.headers_mut();
        if let Some(authorization) = &url.authorization {
            headers.entry(AUTHORIZATION).or_insert(authorization.clone());
        }
        let host = match headers.remove(HOST) {
            Some(host) => host,
            None => util::header_value(&authority).map_err(http::Error::from)?,
        };
        if let Some(authorization) = self.proxy.as_ref().and_then(|it| it.authorization.as_ref()) {
            headers.insert(PROXY_AUTHORIZATION, authorization.clone());
        }
        let response = match &mut self.sender {
            Sender::Http1(sender) => {
                headers.insert(HOST, host);
                *request.uri_mut() = match self.proxy {
                    Some(_) => url.absolute_uri(authority.as_bytes())?,
                    None => url.path_and_query.clone().into(),
                };
                sender.send_request(request).await
            }
            Sender::Http2(sender) => {
                *request.uri_mut() = url.absolute_uri(host.as_bytes())?;
                sender.send_request(request).await
            }
        };
        response.map_err(|source| HttpRequestError::Exchange { address: url.to_string(), source })
    }

    /// Waits until the connection is ready for another request. Returns `false` if it is closed.
    async fn wait_ready(&mut self) -> bool {
        match &mut self.sender {
            Sender::Http1(sender) => sender.ready().await.is_ok(),
            Sender::Http2(sender) => sender.ready().await.is_ok(),
        }
    }

    fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }
}

/// A pool of idle connections.
#[derive(Default)]
pub(crate) struct IdlePool(Mutex<Vec<(Url, Instant, Connection)>>);

impl IdlePool {
    /// Takes an idle connection to the origin of `url`.
    pub(crate) fn take(&self, url: &Url) -> Option<Connection> {
        let mut idle = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|(_, since, connection)| {
            since.elapsed() < IDLE_TIMEOUT && !connection.is_closed()
        });
        let position = idle.iter().rposition(|(other, ..)| other.is_same_origin(url))?;
        Some(idle.swap_remove(position).2)
    }

    pub(crate) fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Returns a connection to the pool after its response is complete.
    pub(crate) async fn put(&self, url: Url, mut connection: Connection) {
        // The connection task must first see the end of the response. It never does if the server
        // left part of the request unread.
        let is_ready = tokio::time::timeout(READY_TIMEOUT, connection.wait_ready()).await;
        if is_ready == Ok(true) {
            let mut idle = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            idle.push((url, Instant::now(), connection));
        }
    }
}

/// Maximum size of a response head, in bytes.
const HEAD_BYTES_MAX: usize = 1 << 20;
const HEADERS_MAX: usize = 2000;
/// Long enough for back-to-back requests. Many servers close idle connections after five seconds,
/// and a request that races with the close is lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
const READY_TIMEOUT: Duration = Duration::from_millis(10);
