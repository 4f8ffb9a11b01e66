//! A client's connection to the proxy, with one interface for all protocols.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::configuration::EntryPoints;
use super::http3::{Http3Connection, Http3Stream};
use super::payload::{self, Payload};
use crate::client::tls_config;
use crate::faults::mixed::case::{Client, Protocol, Site};
use crate::proxy_fixture::HOST;

pub(super) enum Connection {
    Http1(http1::SendRequest<Payload>),
    Http2(http2::SendRequest<Payload>),
    Http3(Arc<Http3Connection>),
}

pub(super) enum ResponseBody {
    Tcp(Incoming),
    Quic(Http3Stream),
}

impl Connection {
    pub(super) async fn open(client: &Client, site: &Site, proxy: EntryPoints) -> Result<Self> {
        let window = if client.has_small_window { 64 << 10 } else { 6 << 20 };
        match client.protocol {
            Protocol::Http1 => Self::http1(connect(proxy.plain, site).await?).await,
            Protocol::Http1Tls => {
                Self::http1(connect_tls(proxy.tls, site, "http/1.1").await?).await
            }
            Protocol::Http2 => Self::http2(connect_tls(proxy.tls, site, "h2").await?, window).await,
            Protocol::Http3 => Ok(Self::Http3(Http3Connection::open(proxy.tls, window).await?)),
            Protocol::Tcp if site.has_http2_servers => {
                Self::http2(connect(proxy.tcp, site).await?, window).await
            }
            Protocol::Tcp => Self::http1(connect(proxy.tcp, site).await?).await,
        }
    }

    async fn http1(socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Self> {
        let (sender, driver) = http1::handshake(TokioIo::new(socket)).await?;
        tokio::spawn(driver);
        Ok(Self::Http1(sender))
    }

    async fn http2(
        socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        stream_window: u32,
    ) -> Result<Self> {
        // Unread bodies must not use up the connection's window.
        let (sender, driver) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(stream_window)
            .initial_connection_window_size(1 << 30)
            .handshake(TokioIo::new(socket))
            .await?;
        tokio::spawn(driver);
        Ok(Self::Http2(sender))
    }

    /// Returns another handle to a multiplexed connection.
    pub(super) fn share(&self) -> Option<Self> {
        match self {
            Self::Http1(_) => None,
            Self::Http2(sender) => Some(Self::Http2(sender.clone())),
            Self::Http3(connection) => Some(Self::Http3(Arc::clone(connection))),
        }
    }

    /// Sends a request, whose URI is only a path, and returns the response's head.
    pub(super) async fn send(
        &mut self,
        mut request: Request<Payload>,
    ) -> Result<Response<ResponseBody>> {
        match self {
            Self::Http1(sender) => {
                request.headers_mut().insert("host", HOST.parse()?);
                sender.ready().await?;
                Ok(sender.send_request(request).await?.map(ResponseBody::Tcp))
            }
            Self::Http2(sender) => {
                *request.uri_mut() = format!("https://{HOST}{}", request.uri()).parse()?;
                sender.ready().await?;
                Ok(sender.send_request(request).await?.map(ResponseBody::Tcp))
            }
            Self::Http3(connection) => Ok(connection.send(request).await?.map(ResponseBody::Quic)),
        }
    }
}

impl ResponseBody {
    pub(super) async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        match self {
            Self::Tcp(body) => Ok(payload::next_chunk(body).await?),
            Self::Quic(stream) => stream.next_chunk().await,
        }
    }
}

async fn connect(address: SocketAddr, site: &Site) -> Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    if site.has_small_buffers {
        socket.set_recv_buffer_size(128 << 10)?;
    }
    socket.set_nodelay(true)?;
    Ok(socket.connect(address).await?)
}

async fn connect_tls(
    address: SocketAddr,
    site: &Site,
    protocol: &str,
) -> Result<TlsStream<TcpStream>> {
    let connector = TlsConnector::from(Arc::new(tls_config(protocol)?));
    Ok(connector.connect(HOST.try_into()?, connect(address, site).await?).await?)
}
