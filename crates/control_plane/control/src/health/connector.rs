//! Opens the connection of a probe: TCP or a Unix socket, then a PROXY header, then TLS.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use clients::{AsyncStream, Url};
use codec::proxy_protocol::{ProxyProtocolVersion, encode_local_header};
use config::dynamic::HealthCheckConnect;
use routing::layer4::TcpUpstreamTransport;
use routing::{Endpoint, HttpServersTransport, Server, ServerUrlScheme};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

/// The settings of a connection. They start as those of the server's traffic.
#[derive(Clone)]
pub(super) struct ProbeConnector {
    endpoint: Arc<Endpoint>,
    /// The server's host, which differs from the endpoint's after DNS discovery.
    host: Arc<str>,
    /// The host to connect to instead of the endpoint.
    address: Option<Arc<str>>,
    port: u16,
    pub(super) is_tls: bool,
    tls: Arc<ClientConfig>,
    pub(super) server_name: Arc<str>,
    alpn: Vec<String>,
    pub(super) proxy_protocol: Option<ProxyProtocolVersion>,
}

pub(super) struct ProbeConnection {
    pub(super) stream: Box<dyn AsyncStream>,
    pub(super) is_http2: bool,
}

impl ProbeConnector {
    /// Behind a forward proxy, it connects to that proxy.
    pub(super) fn for_http(server: &Server, transport: &HttpServersTransport) -> Self {
        Self {
            endpoint: Arc::clone(&server.endpoint),
            host: Arc::clone(&server.host),
            address: None,
            port: server.endpoint.port,
            is_tls: server.endpoint.is_tls,
            tls: Arc::clone(&transport.http1_tls),
            server_name: Arc::clone(transport.server_name.as_ref().unwrap_or(&server.host)),
            alpn: Vec::from_iter((server.scheme == ServerUrlScheme::H2c).then(|| "h2".to_owned())),
            proxy_protocol: transport.proxy_protocol,
        }
    }

    pub(super) fn for_tcp(endpoint: &Arc<Endpoint>, transport: &TcpUpstreamTransport) -> Self {
        let tls = if endpoint.is_tls { &transport.tls } else { &transport.health_check_tls };
        Self {
            endpoint: Arc::clone(endpoint),
            host: Arc::clone(endpoint.tls_name()),
            address: None,
            port: endpoint.port,
            is_tls: endpoint.is_tls,
            tls: Arc::clone(tls),
            server_name: Arc::clone(transport.server_name.as_ref().unwrap_or(endpoint.tls_name())),
            alpn: Vec::new(),
            proxy_protocol: transport.proxy_protocol,
        }
    }

    /// Connects to the server itself, even if its requests go through a forward proxy.
    pub(super) fn without_forward_proxy(mut self, server: &Server) -> Self {
        if server.forward_proxy.is_some() {
            let port = server.configured_url.parse().map(|url: Url| url.effective_port());
            (self.address, self.port) = (Some(Arc::clone(&self.host)), port.unwrap_or(self.port));
        }
        self
    }

    pub(super) fn with(mut self, settings: &HealthCheckConnect) -> Self {
        let HealthCheckConnect { address, port, tls, server_name, alpn, proxy_protocol } = settings;
        if !address.is_empty() {
            self.address = Some(address.as_str().into());
        }
        if *port != 0 {
            self.port = *port;
        }
        self.is_tls = tls.unwrap_or(self.is_tls);
        if !server_name.is_empty() {
            self.server_name = server_name.as_str().into();
        }
        if !alpn.is_empty() {
            self.alpn.clone_from(alpn);
        }
        self.proxy_protocol = match proxy_protocol {
            None => self.proxy_protocol,
            Some(0) => None,
            Some(1) => Some(ProxyProtocolVersion::V1),
            Some(_) => Some(ProxyProtocolVersion::V2),
        };
        self
    }

    /// Returns the URL for HTTP requests on the connection.
    pub(super) fn base_url(&self) -> String {
        let host = self.address.as_ref().unwrap_or(&self.host);
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}", util::join_host_port(host, self.port))
    }

    pub(super) async fn open(&self, is_for_http: bool) -> Result<ProbeConnection, String> {
        let stream = self.dial().await.map_err(|error| format!("failed to connect: {error}"))?;
        let mut alpn: Vec<&str> = self.alpn.iter().map(String::as_str).collect();
        if !self.is_tls {
            return Ok(ProbeConnection { stream, is_http2: alpn.first() == Some(&"h2") });
        }
        alpn.extend((is_for_http && alpn.is_empty()).then_some("http/1.1"));
        // The transport's own configuration has the TLS sessions to resume.
        let config = match self.tls.alpn_protocols.iter().eq(alpn.iter().map(|it| it.as_bytes())) {
            true => Arc::clone(&self.tls),
            false => tls::clone_with_alpn(&self.tls, &alpn),
        };
        let name = ServerName::try_from(self.server_name.to_string());
        let name = name.map_err(|error| error.to_string())?;
        let stream = TlsConnector::from(config).connect(name, stream).await;
        let stream = stream.map_err(|error| format!("TLS handshake failed: {error}"))?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok(ProbeConnection { stream: Box::new(stream), is_http2 })
    }

    async fn dial(&self) -> io::Result<Box<dyn AsyncStream>> {
        let (mut stream, local, peer): (Box<dyn AsyncStream>, _, _) =
            if let (Some(path), None) = (&self.endpoint.socket_path, &self.address) {
                let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
                (Box::new(UnixStream::connect(path).await?), loopback, loopback)
            } else {
                let stream = match &self.address {
                    Some(host) => {
                        let addresses =
                            Vec::from_iter(tokio::net::lookup_host((&**host, self.port)).await?);
                        clients::connect_first(&addresses).await?
                    }
                    None => connect_tcp(&self.endpoint, self.port).await?,
                };
                let _ = stream.set_nodelay(true);
                // A server that resets at once has still accepted the connection.
                let local = stream.local_addr()?;
                let peer = stream.peer_addr().unwrap_or(local);
                (Box::new(stream), local, peer)
            };
        if let Some(version) = self.proxy_protocol {
            stream.write_all(&encode_local_header(version, local, peer)).await?;
        }
        Ok(stream)
    }
}

/// Connects to the endpoint's first reachable address.
pub(super) async fn connect_tcp(endpoint: &Endpoint, port: u16) -> io::Result<TcpStream> {
    endpoint.resolve(false).await;
    let mut addresses = endpoint.rotate_addresses()?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    clients::connect_first(&addresses).await
}
