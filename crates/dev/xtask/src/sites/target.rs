//! One hostname of a site, with the connections that a browser would keep open to it.

use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustls::ClientConfig;
use testkit::client::{ClientStream, CompleteResponse, RawClientConnection, RequestError};
use testkit::websocket::{WebSocketClient, WebSocketFrame, WebSocketOpcode};
use tokio::runtime::Handle;

use super::app::SLOW_PATH;
use super::http2::Http2Client;
use super::request::{AppResponse, Pacing, RequestKind, TIMEOUT, UPLOAD_CHUNK};
use crate::client::tls_config;

/// The Connection Attempt Delay of RFC 8305.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// Several, so that a load balancer spreads them over the machines.
const HTTP2_CONNECTIONS: usize = 4;
const REFUSED: &str = "a new connection refused the request";

pub(super) struct LoadTarget {
    pub(super) host: String,
    addresses: Vec<SocketAddr>,
    http1_tls: Option<Arc<ClientConfig>>,
    http2_tls: Option<Arc<ClientConfig>>,
    runtime: Handle,
    idle_connection: Mutex<Option<RawClientConnection>>,
    http2_clients: [Mutex<Option<Arc<Http2Client>>>; HTTP2_CONNECTIONS],
}

impl LoadTarget {
    /// Parses `http|https HOSTNAME IP:PORT...`.
    pub(super) fn parse(line: &str, runtime: &Handle) -> Result<Self> {
        let mut words = line.split_whitespace();
        let is_tls = match words.next() {
            Some("http") => false,
            Some("https") => true,
            _ => bail!("the scheme must be http or https"),
        };
        let tls = |protocol| is_tls.then(|| tls_config(protocol).map(Arc::new)).transpose();
        let host = words.next().context("the hostname is missing")?.to_owned();
        let addresses = words.map(str::parse).collect::<Result<Vec<SocketAddr>, _>>()?;
        ensure!(!addresses.is_empty(), "the address is missing");
        Ok(Self {
            host,
            addresses,
            http1_tls: tls("http/1.1")?,
            http2_tls: tls("h2")?,
            runtime: runtime.clone(),
            idle_connection: Mutex::default(),
            http2_clients: Default::default(),
        })
    }

    /// Returns the version of the application that responded. It is empty for a WebSocket.
    pub(super) fn fetch(&self, kind: RequestKind, turn: usize, pacing: Pacing) -> Result<String> {
        let response = match kind {
            RequestKind::Http1New => self.get("/", turn)?,
            RequestKind::Http1Reused => app_response(self.get_with_keep_alive(turn)?, 0),
            RequestKind::Http1Slow => self.get(SLOW_PATH, turn)?,
            RequestKind::Http1Upload => self.upload(turn, pacing)?,
            RequestKind::Http2New => self.connect_http2(turn)?.send("/", None)?.context(REFUSED)?,
            RequestKind::Http2Reused => self.send_multiplexed("/", turn, None)?,
            RequestKind::Http2Slow => self.send_multiplexed(SLOW_PATH, turn, None)?,
            RequestKind::Http2Upload => self.send_multiplexed("/", turn, Some(pacing))?,
            RequestKind::WebSocket => {
                exchange_messages(self.open_websocket("/", turn)?, pacing)?;
                return Ok(String::new());
            }
        };
        response.into_version()
    }

    /// Sends a GET on a new HTTP/1.1 connection.
    pub(super) fn get(&self, path: &str, turn: usize) -> Result<AppResponse> {
        Ok(app_response(self.connect_http1(turn)?.get(&self.host, path)?, 0))
    }

    pub(super) fn open_websocket(&self, path: &str, turn: usize) -> Result<WebSocketClient> {
        Ok(WebSocketClient::handshake(self.open_stream(turn)?, &self.host, path)?)
    }

    pub(super) fn close_connections(&self) {
        self.swap_idle_connection(None);
        for client in &self.http2_clients {
            *client.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
    }

    fn upload(&self, turn: usize, pacing: Pacing) -> Result<AppResponse> {
        let mut stream = self.open_stream(turn)?;
        let host = &self.host;
        let head = format!("POST / HTTP/1.1\r\nHost: {host}\r\nTransfer-Encoding: chunked\r\n\r\n");
        stream.send(head.as_bytes())?;
        let size_line = format!("{:x}\r\n", UPLOAD_CHUNK.len());
        let chunk = [size_line.as_bytes(), UPLOAD_CHUNK, b"\r\n"].concat();
        let chunks = pacing.ticks().map_while(|()| stream.send(&chunk).ok()).count();
        let mut connection = RawClientConnection::from_stream(stream);
        connection.send(b"0\r\n\r\n");
        Ok(app_response(connection.read_response()?, chunks * UPLOAD_CHUNK.len()))
    }

    fn send_multiplexed(
        &self,
        path: &str,
        turn: usize,
        upload: Option<Pacing>,
    ) -> Result<AppResponse> {
        let slot = &self.http2_clients[turn % HTTP2_CONNECTIONS];
        let open = slot.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(client) = open
            && let Some(response) = client.send(path, upload)?
        {
            return Ok(response);
        }
        let client = Arc::new(self.connect_http2(turn)?);
        *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&client));
        client.send(path, upload)?.context(REFUSED)
    }

    /// Like a browser, reconnects if the idle connection turns out closed (RFC 9112 section 9.3.1).
    fn get_with_keep_alive(&self, turn: usize) -> Result<CompleteResponse> {
        let get = |mut connection: RawClientConnection| -> Result<_, RequestError> {
            let response = connection.get(&self.host, "/")?;
            self.swap_idle_connection((!response.closes_connection).then_some(connection));
            Ok(response)
        };
        match self.swap_idle_connection(None).filter(|idle| !idle.is_closed()).map(get) {
            None | Some(Err(RequestError::Ended | RequestError::Reset)) => {
                Ok(get(self.connect_http1(turn)?)?)
            }
            Some(result) => Ok(result?),
        }
    }

    fn swap_idle_connection(
        &self,
        new: Option<RawClientConnection>,
    ) -> Option<RawClientConnection> {
        let mut idle = self.idle_connection.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *idle, new)
    }

    fn connect_http1(&self, turn: usize) -> Result<RawClientConnection> {
        self.open_stream(turn).map(RawClientConnection::from_stream)
    }

    fn connect_http2(&self, turn: usize) -> Result<Http2Client> {
        Http2Client::open(&self.runtime, self.connect(turn)?, self.http2_tls.as_ref(), &self.host)
    }

    fn open_stream(&self, turn: usize) -> Result<ClientStream> {
        let socket = self.connect(turn)?;
        let Some(config) = &self.http1_tls else { return Ok(ClientStream::Plain(socket)) };
        ClientStream::handshake(socket, config, Some(self.host.as_str())).context("TLS handshake")
    }

    fn connect(&self, turn: usize) -> Result<TcpStream> {
        let count = self.addresses.len();
        let attempt = |offset: usize, timeout: Duration| {
            TcpStream::connect_timeout(&self.addresses[(turn + offset) % count], timeout)
        };
        let socket = match (1..count).find_map(|offset| attempt(offset, NEXT_ADDRESS_DELAY).ok()) {
            Some(socket) => socket,
            None => attempt(0, TIMEOUT).context("failed to connect")?,
        };
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        Ok(socket)
    }
}

/// Sends messages and then a close frame, and expects the echo of each.
pub(super) fn exchange_messages(mut socket: WebSocketClient, pacing: Pacing) -> Result<()> {
    let messages = pacing
        .ticks()
        .enumerate()
        .map(|(number, ())| WebSocketFrame::new(WebSocketOpcode::Binary, &number.to_be_bytes()));
    for frame in messages.chain([WebSocketFrame::new(WebSocketOpcode::Close, b"")]) {
        socket.send(&frame)?;
        let echo = socket.receive()?;
        ensure!(echo == frame, "sent {frame:?}, but received {echo:?}");
    }
    Ok(())
}

fn app_response(response: CompleteResponse, sent_bytes: usize) -> AppResponse {
    AppResponse { status: response.status, body: response.body, sent_bytes }
}
