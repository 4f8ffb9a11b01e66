//! Connection setup: name resolution, dialing, proxy tunnels and the TLS handshake.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::{HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use io_timeout::timeout;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::command_transport::CommandStream;
use crate::http_connection_pool::{AsyncStream, Connection};
use crate::tls_config::{system_config, with_alpn};
use crate::{HttpRequestError, HttpVersionPolicy, OutboundHttpClient, Scheme, Url};

impl OutboundHttpClient {
    /// Opens an HTTP connection to the server of a URL.
    pub(crate) async fn connect(&self, url: &Url) -> Result<Connection, HttpRequestError> {
        timeout(self.options.connect_timeout, self.open_connection(url)).await.unwrap_or_else(
            |_| {
                let (address, limit) = (url.to_string(), self.options.connect_timeout);
                Err(HttpRequestError::Timeout { address, phase: "connection", limit })
            },
        )
    }

    async fn open_connection(&self, url: &Url) -> Result<Connection, HttpRequestError> {
        let proxy = self.select_proxy(url);
        let stream = match &proxy {
            None => self.dial(url).await?,
            Some(proxy) => self.connect_via_proxy(proxy, url).await?,
        };
        let is_http2 = self.forces_http2(url);
        let begun = if url.scheme == Scheme::Https {
            let own_name =
                self.options.server_name.as_ref().filter(|_| url.host == self.base_url.host);
            let tls = match &self.tls {
                Some(tls) => tls.config(),
                None => with_alpn(system_config()?, self.options.protocol),
            };
            let stream = tls_handshake(stream, tls, own_name.unwrap_or(&url.host), url).await?;
            let is_http2 = is_http2 || stream.get_ref().1.alpn_protocol() == Some(b"h2");
            self.has_negotiated_http2.fetch_or(is_http2, Ordering::Relaxed);
            Connection::handshake(stream, is_http2, None).await
        } else {
            Connection::handshake(stream, is_http2, proxy.filter(|_| !is_http2)).await
        };
        begun.map_err(|source| HttpRequestError::Exchange { address: url.to_string(), source })
    }

    /// Opens a raw connection for a protocol other than HTTP, with TLS if the client's URL scheme
    /// is `https`.
    pub async fn connect_raw(&self) -> Result<Box<dyn AsyncStream>, HttpRequestError> {
        self.follow_tls_files().await;
        let url = &self.base_url;
        let opened = async {
            let stream = self.dial(url).await?;
            match (url.scheme, &self.tls) {
                (Scheme::Https, Some(current)) => {
                    let config = tls::clone_with_alpn(&current.config(), &[]);
                    Ok::<Box<dyn AsyncStream>, HttpRequestError>(Box::new(
                        tls_handshake(stream, config, &url.host, url).await?,
                    ))
                }
                _ => Ok(stream),
            }
        };
        timeout(self.options.connect_timeout, opened).await.unwrap_or_else(|_| {
            let (address, limit) = (url.to_string(), self.options.connect_timeout);
            Err(HttpRequestError::Timeout { address, phase: "connection", limit })
        })
    }

    /// Returns the server's certificate after a TLS handshake with these settings. Sends no request.
    pub async fn server_certificate(
        &self,
        settings: &tls::ClientSettings,
    ) -> Result<Option<CertificateDer<'static>>, HttpRequestError> {
        let url = &self.base_url;
        let limit = self.options.connect_timeout;
        let (config, _) = tls::build_client_config(settings)?;
        let opened = async { tls_handshake(self.dial(url).await?, config, &url.host, url).await };
        let stream = timeout(limit, opened).await.map_err(|_| HttpRequestError::Timeout {
            address: url.to_string(),
            phase: "TLS handshake",
            limit,
        })??;
        Ok(stream.get_ref().1.peer_certificates().and_then(|chain| chain.first().cloned()))
    }

    /// Upgrades a raw connection to TLS after both sides have agreed to (STARTTLS).
    pub async fn start_tls(
        &self,
        stream: Box<dyn AsyncStream>,
    ) -> Result<Box<dyn AsyncStream>, HttpRequestError> {
        let config = match &self.tls {
            Some(current) => current.config(),
            None => system_config()?,
        };
        let config = tls::clone_with_alpn(&config, &[]);
        Ok(Box::new(tls_handshake(stream, config, &self.base_url.host, &self.base_url).await?))
    }

    /// Returns `true` if HTTP/2 is used regardless of negotiation.
    fn forces_http2(&self, url: &Url) -> bool {
        self.options.protocol == HttpVersionPolicy::Http2 || url.scheme == Scheme::H2c
    }

    /// Opens a socket.
    async fn dial(&self, url: &Url) -> Result<Box<dyn AsyncStream>, HttpRequestError> {
        let failed = |source| HttpRequestError::Connect { address: url.to_string(), source };
        if let [program, arguments @ ..] = &*self.options.transport_command {
            let failed = |source| HttpRequestError::Connect { address: program.clone(), source };
            return Ok(Box::new(CommandStream::spawn(program, arguments).map_err(failed)?));
        }
        let preface = self.options.preface.filter(|_| url.host == self.base_url.host);
        if let Some(path) = &url.unix_socket {
            let mut stream = UnixStream::connect(path).await.map_err(failed)?;
            if let Some(preface) = preface {
                let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
                stream.write_all(&preface(loopback, loopback)).await.map_err(failed)?;
            }
            return Ok(Box::new(stream));
        }
        let addresses = self.resolve_addresses(url).await?;
        // Split the timeout, so that an unresponsive address leaves time for the others.
        let limit = self.options.connect_timeout
            / u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
        let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
        for address in addresses {
            match timeout(limit, crate::local_shortage::connect_first(&[address])).await {
                Ok(Ok(mut stream)) => {
                    let _ = stream.set_nodelay(true);
                    // TCP keepalive detects a dead server on an idle stream.
                    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
                    let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
                    if let Some(preface) = preface {
                        let own = stream.local_addr().map_err(failed)?;
                        stream.write_all(&preface(own, address)).await.map_err(failed)?;
                    }
                    return Ok(Box::new(stream));
                }
                Ok(Err(error)) => last = error,
                Err(_) => last = io::ErrorKind::TimedOut.into(),
            }
        }
        Err(failed(last))
    }

    async fn resolve_addresses(&self, url: &Url) -> Result<Vec<SocketAddr>, HttpRequestError> {
        let port = url.effective_port();
        if let Ok(ip) = url.host.parse() {
            let mut address = SocketAddr::new(ip, port);
            if let Some(zone) = &url.zone {
                let failed =
                    |source| HttpRequestError::Connect { address: url.to_string(), source };
                zone.set_scope_id(&mut address).map_err(failed)?;
            }
            return Ok(vec![address]);
        }
        let known = &self.options.addresses;
        if url.host == self.base_url.host && !known.is_empty() {
            return Ok(known.iter().map(|&ip| SocketAddr::new(ip, port)).collect());
        }
        match tokio::net::lookup_host((&*url.host, port)).await {
            Ok(found) => Ok(found.collect()),
            Err(source) => Err(HttpRequestError::Resolve { host: url.host.clone(), source }),
        }
    }

    /// Returns the forward proxy to use for a URL.
    fn select_proxy(&self, url: &Url) -> Option<Url> {
        let is_local = url.unix_socket.is_some() || url.zone.is_some();
        let proxies = self.options.proxies.as_ref().filter(|_| !is_local)?;
        proxies.proxy_for(url.scheme == Scheme::Https, &url.host, url.effective_port()).cloned()
    }

    /// Connects to a forward proxy, and opens a CONNECT tunnel if the server uses TLS or HTTP/2.
    async fn connect_via_proxy(
        &self,
        proxy_url: &Url,
        url: &Url,
    ) -> Result<Box<dyn AsyncStream>, HttpRequestError> {
        let mut stream = self.dial(proxy_url).await?;
        if proxy_url.scheme == Scheme::Https {
            let tls = system_config()?;
            stream = Box::new(tls_handshake(stream, tls, &proxy_url.host, proxy_url).await?);
        }
        if url.scheme != Scheme::Https && !self.forces_http2(url) {
            return Ok(stream);
        }
        let failed = |source| HttpRequestError::Exchange { address: proxy_url.to_string(), source };
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
        tasks::spawn(connection.with_upgrades());
        let address = util::join_host_port(&url.host, url.effective_port());
        let mut request = Request::connect(&address)
            .header(HOST, &address)
            .header(USER_AGENT, config::USER_AGENT);
        if let Some(authorization) = &proxy_url.authorization {
            request = request.header(PROXY_AUTHORIZATION, authorization);
        }
        let request = request.body(Empty::<Bytes>::new())?;
        let response = sender.send_request(request).await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(HttpRequestError::Proxy {
                address: proxy_url.to_string(),
                status: response.status(),
            });
        }
        let stream = hyper::upgrade::on(response).await.map_err(failed)?;
        Ok(Box::new(TokioIo::new(stream)))
    }
}

async fn tls_handshake(
    stream: Box<dyn AsyncStream>,
    tls: Arc<ClientConfig>,
    server_name: &str,
    url: &Url,
) -> Result<TlsStream<Box<dyn AsyncStream>>, HttpRequestError> {
    let failed = |source| HttpRequestError::Tls { address: url.to_string(), source };
    let server_name = ServerName::try_from(server_name.to_owned());
    let server_name = server_name.map_err(|error| failed(io::Error::other(error)))?;
    TlsConnector::from(tls).connect(server_name, stream).await.map_err(failed)
}

const KEEPALIVE: Duration = Duration::from_secs(30);
