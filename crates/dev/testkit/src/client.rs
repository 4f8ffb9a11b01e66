//! A raw HTTP/1.1 client that sends the given bytes verbatim and keeps everything it receives.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, HandshakeKind, SignatureScheme,
    StreamOwned,
};

use crate::http1_reader::{Http1BodyFraming, Http1MessageReader, MessageBody, MessageHead};

/// TLS handshake options.
#[derive(Debug, Default)]
pub struct TlsOptions {
    /// The SNI hostname, if any.
    pub sni: Option<String>,
    /// ALPN protocols; `http/1.1` if empty.
    pub alpn: Vec<String>,
    /// `1.2` or `1.3`; both if `None`.
    pub version: Option<String>,
    /// The client certificate to present on request.
    pub client_certificate: Option<(CertificateDer<'static>, PrivateKeyDer<'static>)>,
}

/// The result of a handshake.
#[derive(Debug, Clone)]
pub struct HandshakeInfo {
    /// Such as `TLSv1_3`.
    pub version: String,
    /// The negotiated ALPN protocol, or empty.
    pub alpn: String,
    /// The server's leaf certificate.
    pub certificate: Option<CertificateDer<'static>>,
    /// The handshake type: full or resumed.
    pub kind: Option<HandshakeKind>,
}

/// A response as received, possibly incomplete.
#[derive(Debug, Default)]
pub struct RawResponse {
    /// Heads of interim (1xx) responses.
    pub interim_heads: Vec<MessageHead>,
    /// The final head, if one was received.
    pub head: Option<MessageHead>,
    /// Its body.
    pub body: MessageBody,
    /// The bytes received through the tunnel after a 101.
    pub tunnel_bytes: Option<Vec<u8>>,
    /// Whether the connection was closed during or after the response.
    pub is_closed: bool,
    /// Number of bytes after the end of the response, if the connection was read to EOF.
    pub trailing_bytes: usize,
}

/// A complete response.
#[derive(Debug)]
pub struct CompleteResponse {
    /// The status code.
    pub status: u16,
    /// The status line and headers.
    pub head: MessageHead,
    /// The body.
    pub body: String,
    /// Whether the server closes the connection.
    pub closes_connection: bool,
}

/// The reason why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// The connection closed cleanly before the first response byte.
    Ended,
    /// The connection was reset before the first response byte: the server closed it while all or
    /// part of the request was unread or in transit.
    Reset,
    /// The connection failed or no response arrived, for another reason.
    Unanswered(String),
    /// The response was truncated or malformed.
    Broken(String),
}

/// A connection to the proxy.
pub struct RawClientConnection {
    reader: Http1MessageReader<ClientStream>,
    /// The result of the handshake, on a TLS connection.
    pub tls: Option<HandshakeInfo>,
}

impl RawClientConnection {
    /// Connects without TLS.
    pub fn connect(address: SocketAddr) -> io::Result<Self> {
        Ok(Self {
            reader: Http1MessageReader::new(ClientStream::Plain(connect(address)?)),
            tls: None,
        })
    }

    /// Connects with TLS. Returns `None` if the server rejects the handshake.
    pub fn connect_tls(address: SocketAddr, options: &TlsOptions) -> Result<Option<Self>> {
        Self::connect_with_config(address, &client_config(options)?.into(), options.sni.as_deref())
    }

    /// Like [`RawClientConnection::connect_tls`], with a shared client configuration. `name` is the
    /// SNI hostname.
    pub fn connect_with_config(
        address: SocketAddr,
        config: &Arc<ClientConfig>,
        name: Option<&str>,
    ) -> Result<Option<Self>> {
        let Ok(stream) = ClientStream::handshake(connect(address)?, config, name) else {
            return Ok(None);
        };
        Ok(Some(Self::from_stream(stream)))
    }

    /// Wraps an established connection.
    pub fn from_stream(stream: ClientStream) -> Self {
        let tls = stream.handshake_info();
        Self { reader: Http1MessageReader::new(stream), tls }
    }

    /// Overrides the default read timeout.
    pub fn set_io_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.reader.stream.socket().set_read_timeout(Some(timeout))
    }

    /// Sends bytes. Ignores errors, because the server's response may still be readable.
    pub fn send(&mut self, bytes: &[u8]) {
        let _ = self.reader.stream.send(bytes);
    }

    /// Sends a GET and reads the response.
    pub fn get(&mut self, host: &str, path: &str) -> Result<CompleteResponse, RequestError> {
        self.send(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes());
        self.read_response()
    }

    /// Reads the response to a GET or POST. Fails if it is incomplete.
    pub fn read_response(&mut self) -> Result<CompleteResponse, RequestError> {
        match self.reader.wait_for_data() {
            Ok(true) => {}
            Ok(false) => return Err(RequestError::Ended),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                return Err(RequestError::Reset);
            }
            Err(error) => return Err(RequestError::Unanswered(error.to_string())),
        }
        let RawResponse { head, body, is_closed: closes_connection, .. } =
            self.read_raw_response("GET", b"", b"");
        let head = head.ok_or_else(|| RequestError::Broken("truncated head".to_owned()))?;
        let status = status_code(&head).parse();
        match status {
            Ok(status) if body.is_complete => {
                let body = String::from_utf8_lossy(&body.bytes).into_owned();
                Ok(CompleteResponse { status, head, body, closes_connection })
            }
            _ => Err(RequestError::Broken(format!("{head:?}, then {} bytes", body.bytes.len()))),
        }
    }

    /// Waits for the first bytes of a response.
    pub fn wait_for_response(&mut self) -> io::Result<()> {
        self.reader.wait_for_data()?.then_some(()).ok_or(io::ErrorKind::UnexpectedEof.into())
    }

    /// Returns `true` if the server has closed the idle connection.
    pub fn is_closed(&self) -> bool {
        let socket = self.reader.stream.socket();
        let peeked = socket.set_nonblocking(true).and_then(|()| socket.peek(&mut [0]));
        let _ = socket.set_nonblocking(false);
        !peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Reads one final response to a request with this method. Sends `after_interim` after the
    /// first interim response. Sends `tunnel` after a 101, then expects as many bytes back.
    pub fn read_raw_response(
        &mut self,
        method: &str,
        after_interim: &[u8],
        tunnel: &[u8],
    ) -> RawResponse {
        let mut response = RawResponse::default();
        let head = loop {
            match self.reader.read_head() {
                Ok(Some(head)) if is_interim(&head) => {
                    if response.interim_heads.is_empty() {
                        self.send(after_interim);
                    }
                    response.interim_heads.push(head);
                }
                Ok(Some(head)) => break head,
                Ok(None) => {
                    response.is_closed = true;
                    return response;
                }
                Err(error) => {
                    response.is_closed = !is_timeout(&error);
                    return response;
                }
            }
        };
        let status = status_code(&head);
        if status == "101" {
            self.send(tunnel);
            let mut back = Vec::new();
            response.is_closed = self.reader.read_exact(tunnel.len(), &mut back).is_err();
            response.tunnel_bytes = Some(back);
            response.body.is_complete = true;
        } else {
            let framing = match (method, status) {
                ("HEAD", _) | (_, "204" | "304") => Http1BodyFraming::None,
                _ => head.framing(Http1BodyFraming::UntilClose),
            };
            response.body = self.reader.read_body(framing);
            let says_close = head.has_token("Connection", "close")
                || (head.start_line.starts_with("HTTP/1.0")
                    && !head.has_token("Connection", "keep-alive"));
            response.is_closed =
                framing == Http1BodyFraming::UntilClose || !response.body.is_complete;
            if says_close && !response.is_closed {
                (response.trailing_bytes, response.is_closed) = self.read_to_eof();
            }
        }
        response.head = Some(head);
        response
    }

    /// Reads to EOF. Returns the number of bytes, and whether the server closed before the timeout.
    fn read_to_eof(&mut self) -> (usize, bool) {
        let mut surplus = 0;
        let mut piece = [0; 1024];
        loop {
            match self.reader.read_exact(1, &mut Vec::new()) {
                Ok(()) => surplus += 1,
                Err(error) if is_timeout(&error) => return (surplus, false),
                Err(_) => break,
            }
        }
        // TLS may close before TCP does. A reset after that is ignored.
        let mut socket = self.reader.stream.socket();
        while socket.read(&mut piece).is_ok_and(|count| count > 0) {}
        (surplus, true)
    }
}

/// Returns the status code of a response.
pub fn status_code(head: &MessageHead) -> &str {
    head.start_line.split(' ').nth(1).unwrap_or_default()
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ended => f.write_str("closed without a response"),
            Self::Reset => f.write_str("reset without a response"),
            Self::Unanswered(reason) => write!(f, "no response: {reason}"),
            Self::Broken(place) => write!(f, "malformed response: {place}"),
        }
    }
}

impl std::error::Error for RequestError {}

impl From<io::Error> for RequestError {
    /// Converts a connect error.
    fn from(error: io::Error) -> Self {
        Self::Unanswered(format!("failed to connect: {error}"))
    }
}

/// A client socket, plaintext or TLS.
pub enum ClientStream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl ClientStream {
    /// Performs a TLS handshake on a socket. Sends no SNI if `name` is `None`.
    pub fn handshake(
        mut socket: TcpStream,
        config: &Arc<ClientConfig>,
        name: Option<&str>,
    ) -> io::Result<Self> {
        let name = match name {
            Some(name) => ServerName::try_from(name.to_owned()).map_err(io::Error::other)?,
            // An IP address is never sent as SNI (RFC 6066 section 3).
            None => ServerName::from(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST)),
        };
        let session = ClientConnection::new(Arc::clone(config), name);
        let mut session = session.map_err(io::Error::other)?;
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        Ok(Self::Tls(Box::new(StreamOwned::new(session, socket))))
    }

    /// Returns the underlying socket.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => &stream.sock,
        }
    }

    /// Writes all bytes and flushes.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)?;
        self.flush()
    }

    fn handshake_info(&self) -> Option<HandshakeInfo> {
        let Self::Tls(stream) = self else { return None };
        let session = &stream.conn;
        let leaf = session.peer_certificates().and_then(|chain| chain.first());
        Some(HandshakeInfo {
            version: session.protocol_version().map_or_else(String::new, |v| format!("{v:?}")),
            alpn: String::from_utf8_lossy(session.alpn_protocol().unwrap_or_default()).into(),
            certificate: leaf.map(|leaf| leaf.clone().into_owned()),
            kind: session.handshake_kind(),
        })
    }
}

impl Read for ClientStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Write for ClientStream {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write(buffer),
            Self::Tls(stream) => stream.write(buffer),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.flush(),
            Self::Tls(stream) => stream.flush(),
        }
    }
}

/// Connects with connect, read and write timeouts.
pub fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Returns a client configuration that trusts every server.
pub fn client_config(options: &TlsOptions) -> Result<ClientConfig> {
    client_config_with_provider(aws_lc_rs::default_provider(), options)
}

/// Like [`client_config`], with the cipher suites and groups of `provider`.
pub fn client_config_with_provider(
    provider: CryptoProvider,
    options: &TlsOptions,
) -> Result<ClientConfig> {
    let provider = Arc::new(provider);
    let versions: &[_] = match options.version.as_deref() {
        None => &[&TLS12, &TLS13],
        Some("1.2") => &[&TLS12],
        Some("1.3") => &[&TLS13],
        Some(other) => bail!("unknown TLS version {other:?}"),
    };
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NoCertificateVerifier(provider)));
    let mut config = match &options.client_certificate {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            builder.with_client_auth_cert(vec![certificate.clone()], key.clone_key())?
        }
    };
    config.alpn_protocols = match options.alpn.as_slice() {
        [] => vec![b"http/1.1".to_vec()],
        offered => offered.iter().map(|protocol| protocol.clone().into_bytes()).collect(),
    };
    Ok(config)
}

/// Accepts every server certificate. Tests record the certificate instead of verifying it.
#[derive(Debug)]
struct NoCertificateVerifier(Arc<CryptoProvider>);

impl ServerCertVerifier for NoCertificateVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

fn is_interim(head: &MessageHead) -> bool {
    let status = status_code(head);
    status.starts_with('1') && status != "101"
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

/// The default timeout. Far more than a healthy proxy needs on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);
