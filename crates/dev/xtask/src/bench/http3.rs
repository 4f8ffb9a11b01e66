//! A minimal HTTP/3 load generator on quinn-proto, with one thread and one socket.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use quinn_proto::crypto::rustls::QuicClientConfig;
use quinn_proto::{
    ClientConfig, Connection, ConnectionHandle, DatagramEvent, Dir, Endpoint, EndpointConfig,
    EndpointEvent, Event, ReadError, StreamEvent, StreamId, TransportConfig, VarInt,
};
use socket2::SockRef;

use super::load_stats::LoadStats;
use crate::compared_proxies::{BenchRequest, HOST, RunningProxy};
use crate::latencies::Latencies;

/// The client behavior of an HTTP/3 row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Http3Workload {
    pub(super) connections: usize,
    /// Requests in flight per connection.
    pub(super) streams: usize,
    /// Whether each request uses a new connection with a full handshake.
    pub(super) reconnects_per_request: bool,
    /// The request body size, in bytes.
    pub(super) upload_bytes: usize,
}

/// Repeats a request for `seconds`, as fast as the proxy responds.
pub(super) fn run(
    proxy: &RunningProxy,
    tls: &Arc<rustls::ClientConfig>,
    (workload, request): (Http3Workload, &BenchRequest),
    seconds: u64,
) -> Result<LoadStats> {
    let mut load = Load::new(proxy.tls_address, tls, workload, request)?;
    let began = Instant::now();
    let end = began + Duration::from_secs(seconds);
    for _ in 0..workload.connections {
        load.connect()?;
    }
    while Instant::now() < end {
        load.poll_once()?;
    }
    load.close_all()?;
    let counts = LoadStats::from_latencies(&load.latencies, began.elapsed(), load.errors);
    Ok(LoadStats { bytes_received: Some(load.bytes_received), ..counts })
}

/// Times one request on a new connection, with windows that fill a long link. Also returns the bytes
/// received.
pub(crate) fn time_request(
    server: SocketAddr,
    tls: &Arc<rustls::ClientConfig>,
    (request, upload_bytes): (&BenchRequest, usize),
    timeout: Duration,
) -> Result<(Duration, u64)> {
    let workload =
        Http3Workload { connections: 1, streams: 1, reconnects_per_request: false, upload_bytes };
    let mut load = Load::new(server, tls, workload, request)?;
    let mut transport = TransportConfig::default();
    transport.stream_receive_window(VarInt::from_u32(16 << 20)).send_window(16 << 20);
    load.config.transport_config(Arc::new(transport));
    // A read timeout is too coarse for pacing and acknowledgments.
    load.socket.set_nonblocking(true)?;
    let began = Instant::now();
    load.connect()?;
    while load.latencies.count() == 0 && load.errors == 0 && began.elapsed() < timeout {
        std::thread::sleep(Duration::from_micros(250));
        load.poll_once()?;
    }
    let elapsed = began.elapsed();
    load.close_all()?;
    ensure!(load.errors == 0, "the request failed");
    ensure!(load.latencies.count() > 0, "timed out");
    Ok((elapsed, load.bytes_received))
}

struct Load {
    workload: Http3Workload,
    /// The HEADERS frame, and the DATA frame header if there is a body.
    request_head: Vec<u8>,
    server: SocketAddr,
    socket: UdpSocket,
    endpoint: Endpoint,
    config: ClientConfig,
    clients: HashMap<ConnectionHandle, Client>,
    latencies: Latencies,
    errors: u64,
    bytes_received: u64,
    receive_buffer: Vec<u8>,
    send_buffer: Vec<u8>,
}

struct Client {
    quic: Connection,
    requests: HashMap<StreamId, Exchange>,
}

struct Exchange {
    started_at: Instant,
    /// Bytes of the head and of the body that remain to be sent.
    head_bytes_left: usize,
    body_bytes_left: usize,
    /// The first bytes of the response.
    response_prefix: Vec<u8>,
}

impl Load {
    fn new(
        server: SocketAddr,
        tls: &Arc<rustls::ClientConfig>,
        workload: Http3Workload,
        request: &BenchRequest,
    ) -> Result<Self> {
        let socket =
            UdpSocket::bind(if server.ip().is_loopback() { "127.0.0.1:0" } else { "0.0.0.0:0" })?;
        SockRef::from(&socket).set_recv_buffer_size(4 << 20)?;
        socket.set_read_timeout(Some(Duration::from_millis(1)))?;
        let mut tls = rustls::ClientConfig::clone(tls);
        tls.alpn_protocols = vec![b"h3".to_vec()];
        let tls = QuicClientConfig::try_from(tls).context("a cipher suite for QUIC")?;
        Ok(Self {
            workload,
            request_head: encode_request_head(request, workload.upload_bytes),
            server,
            socket,
            endpoint: Endpoint::new(Arc::new(EndpointConfig::default()), None, true, None),
            config: ClientConfig::new(Arc::new(tls)),
            clients: HashMap::new(),
            latencies: Latencies::default(),
            errors: 0,
            bytes_received: 0,
            receive_buffer: vec![0; 2048],
            send_buffer: Vec::new(),
        })
    }

    fn connect(&mut self) -> Result<()> {
        let config = self.config.clone();
        let (handle, quic) = self.endpoint.connect(Instant::now(), config, self.server, HOST)?;
        self.clients.insert(handle, Client { quic, requests: HashMap::new() });
        self.drive_connection(handle, true)
    }

    /// Receives pending datagrams and drives the affected connections.
    fn poll_once(&mut self) -> Result<()> {
        let mut touched = Vec::new();
        for _ in 0..64 {
            match self.socket.recv_from(&mut self.receive_buffer) {
                Ok((length, from)) => touched.extend(self.handle_datagram(length, from)),
                Err(error)
                    if [ErrorKind::WouldBlock, ErrorKind::TimedOut].contains(&error.kind()) =>
                {
                    break;
                }
                Err(error) => return Err(error).context("the proxy's socket"),
            }
            if touched.len() >= 64 {
                break;
            }
        }
        let now = Instant::now();
        for (handle, client) in &mut self.clients {
            if client.quic.poll_timeout().is_some_and(|at| at <= now) {
                client.quic.handle_timeout(now);
                touched.push(*handle);
            }
        }
        touched.sort_unstable();
        touched.dedup();
        touched.into_iter().try_for_each(|handle| self.drive_connection(handle, true))
    }

    fn handle_datagram(&mut self, length: usize, from: SocketAddr) -> Option<ConnectionHandle> {
        let data = BytesMut::from(&self.receive_buffer[..length]);
        self.send_buffer.clear();
        match self.endpoint.handle(Instant::now(), from, None, None, data, &mut self.send_buffer)? {
            DatagramEvent::ConnectionEvent(handle, event) => {
                self.clients.get_mut(&handle)?.quic.handle_event(event);
                Some(handle)
            }
            _ => None,
        }
    }

    /// Drives a connection. Starts new requests if `starts_requests` is set.
    fn drive_connection(&mut self, handle: ConnectionHandle, starts_requests: bool) -> Result<()> {
        let Some(client) = self.clients.get_mut(&handle) else { return Ok(()) };
        let mut finished = 0;
        while let Some(event) = client.quic.poll() {
            match event {
                Event::Connected => client.open_control_stream(),
                Event::Stream(StreamEvent::Readable { id }) => {
                    let Some(done) = client.read_response(id, &mut self.bytes_received) else {
                        continue;
                    };
                    match done {
                        Ok(took) => self.latencies.add(took),
                        Err(()) => self.errors += 1,
                    }
                    finished += 1;
                }
                Event::Stream(StreamEvent::Writable { id }) => {
                    client.write_request(id, &self.request_head)?
                }
                Event::ConnectionLost { reason } => {
                    ensure!(
                        self.workload.reconnects_per_request,
                        "a connection was lost: {reason}"
                    );
                    self.errors += client.requests.len() as u64;
                    self.clients.remove(&handle);
                    return self.connect();
                }
                _ => {}
            }
        }
        let is_ready = !client.quic.is_handshaking() && starts_requests;
        let has_room = !self.workload.reconnects_per_request || finished == 0;
        while is_ready && has_room && client.requests.len() < self.workload.streams {
            if !client.start_request(&self.request_head, self.workload.upload_bytes)? {
                break;
            }
        }
        let is_over = self.workload.reconnects_per_request && finished > 0;
        if is_over {
            client.quic.close(Instant::now(), VarInt::from_u32(0x100), Default::default());
        }
        self.transmit(handle)?;
        if is_over {
            self.clients.remove(&handle);
            self.endpoint.handle_event(handle, EndpointEvent::drained());
            return if starts_requests { self.connect() } else { Ok(()) };
        }
        Ok(())
    }

    fn transmit(&mut self, handle: ConnectionHandle) -> Result<()> {
        let Some(client) = self.clients.get_mut(&handle) else { return Ok(()) };
        while let Some(event) = client.quic.poll_endpoint_events() {
            if let Some(event) = self.endpoint.handle_event(handle, event) {
                client.quic.handle_event(event);
            }
        }
        loop {
            self.send_buffer.clear();
            let Some(transmit) =
                client.quic.poll_transmit(Instant::now(), 1, &mut self.send_buffer)
            else {
                break;
            };
            match self.socket.send_to(&self.send_buffer[..transmit.size], transmit.destination) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => {
                    return Err(error).context("the proxy");
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Closes all connections, so that the proxy releases their state.
    fn close_all(&mut self) -> Result<()> {
        let handles: Vec<ConnectionHandle> = self.clients.keys().copied().collect();
        for handle in handles {
            if let Some(client) = self.clients.get_mut(&handle) {
                client.quic.close(Instant::now(), VarInt::from_u32(0x100), Default::default());
            }
            self.transmit(handle)?;
        }
        Ok(())
    }
}

impl Client {
    /// Opens the control stream with an empty SETTINGS frame.
    fn open_control_stream(&mut self) {
        if let Some(id) = self.quic.streams().open(Dir::Uni) {
            let _ = self.quic.send_stream(id).write(&[0x00, 0x04, 0x00]);
        }
    }

    /// Starts a request. Returns `false` if the proxy's stream limit is reached.
    fn start_request(&mut self, head: &[u8], upload: usize) -> Result<bool> {
        let Some(id) = self.quic.streams().open(Dir::Bi) else { return Ok(false) };
        let exchange = Exchange {
            started_at: Instant::now(),
            head_bytes_left: head.len(),
            body_bytes_left: upload,
            response_prefix: Vec::new(),
        };
        self.requests.insert(id, exchange);
        self.write_request(id, head)?;
        Ok(true)
    }

    fn write_request(&mut self, id: StreamId, head: &[u8]) -> Result<()> {
        let Some(exchange) = self.requests.get_mut(&id) else { return Ok(()) };
        let mut stream = self.quic.send_stream(id);
        while exchange.head_bytes_left + exchange.body_bytes_left > 0 {
            let piece = match exchange.head_bytes_left {
                0 => &ZEROS[..exchange.body_bytes_left.min(ZEROS.len())],
                left => &head[head.len() - left..],
            };
            // Blocked by flow control, or the response arrived early.
            let Ok(written) = stream.write(piece) else { return Ok(()) };
            match exchange.head_bytes_left {
                0 => exchange.body_bytes_left -= written,
                _ => exchange.head_bytes_left -= written,
            }
        }
        let _ = stream.finish();
        Ok(())
    }

    /// Reads and counts response data. Once the response ends, returns its latency, or an error if
    /// it failed.
    fn read_response(&mut self, id: StreamId, bytes: &mut u64) -> Option<Result<Duration, ()>> {
        let exchange = self.requests.get_mut(&id)?;
        let mut stream = self.quic.recv_stream(id);
        let Ok(mut chunks) = stream.read(true) else { return None };
        let end = loop {
            match chunks.next(usize::MAX) {
                Ok(Some(chunk)) => {
                    *bytes += chunk.bytes.len() as u64;
                    let missing = RESPONSE_PREFIX_BYTES - exchange.response_prefix.len();
                    exchange.response_prefix.extend(chunk.bytes.iter().take(missing));
                }
                Ok(None) => break Some(is_status_200(&exchange.response_prefix)),
                Err(ReadError::Blocked) => break None,
                Err(ReadError::Reset(_)) => break Some(false),
            }
        };
        let _ = chunks.finalize();
        let took = exchange.started_at.elapsed();
        let is_good = end?;
        self.requests.remove(&id);
        Some(if is_good { Ok(took) } else { Err(()) })
    }
}

/// Encodes a request head (RFC 9114, 4.1), with names from the QPACK static table (RFC 9204,
/// appendix A).
fn encode_request_head(request: &BenchRequest, upload: usize) -> Vec<u8> {
    let (get, post, https, authority, path, content_length) = (0xd1, 0xd4, 0xd7, 0x50, 0x51, 0x54);
    let mut fields = vec![0, 0, if upload > 0 { post } else { get }, https];
    let mut text = |name: u8, value: &str| {
        fields.extend([name, value.len() as u8]);
        fields.extend(value.as_bytes());
    };
    text(authority, &request.host);
    text(path, &request.path);
    if upload > 0 {
        text(content_length, &upload.to_string());
    }
    // nginx accepts only the shortest encoding of a length.
    let mut head = vec![0x01];
    head.extend(fields.len().checked_sub(64).map(|_| 0x40));
    head.push(fields.len() as u8);
    head.extend(fields);
    if upload > 0 {
        head.push(0x00);
        head.extend((upload as u32 | 0x8000_0000).to_be_bytes());
    }
    head
}

/// Returns `true` if a response starts with HEADERS whose first field is `:status: 200`.
fn is_status_200(response: &[u8]) -> bool {
    let [0x01, length, ..] = response else { return false };
    let fields = 1 + (1 << (length >> 6));
    response.get(fields + 2) == Some(&0xd9)
}

/// The prefix length that is enough to read the status.
const RESPONSE_PREFIX_BYTES: usize = 16;
static ZEROS: [u8; 64 * 1024] = [0; 64 * 1024];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_frames_are_encoded_and_status_200_is_detected() {
        let request = BenchRequest { host: "a.b".to_owned(), path: "/".to_owned() };
        assert_eq!(encode_request_head(&request, 0), b"\x01\x0c\0\0\xd1\xd7\x50\x03a.b\x51\x01/");
        assert_eq!(&encode_request_head(&request, 300)[14..], b"\x54\x03300\x00\x80\x00\x01\x2c");
        assert!(is_status_200(&[1, 3, 0, 0, 0xd9]));
        assert!(is_status_200(&[1, 0x40, 3, 0, 0, 0xd9]));
        assert!(!is_status_200(&[1, 3, 0, 0, 0xdb]));
        assert!(!is_status_200(&[]));
    }
}
