//! A blocking WebSocket (RFC 6455) client and echo upstream.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::prelude::{BASE64_STANDARD as STANDARD, Engine};

use crate::client::ClientStream;

/// The frame type (RFC 6455 section 5.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebSocketOpcode {
    Continuation = 0,
    Text = 1,
    Binary = 2,
    Close = 8,
    Ping = 9,
    Pong = 10,
}

/// One frame, unmasked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebSocketFrame {
    pub opcode: WebSocketOpcode,
    pub is_final: bool,
    pub payload: Vec<u8>,
}

impl WebSocketFrame {
    /// Creates a single-frame message.
    pub fn new(opcode: WebSocketOpcode, payload: &[u8]) -> Self {
        Self { opcode, is_final: true, payload: payload.to_vec() }
    }
}

/// The client's side of an open WebSocket.
pub struct WebSocketClient(ClientStream);

impl WebSocketClient {
    /// Connects, performs the handshake and verifies `Sec-WebSocket-Accept`.
    pub fn open(address: SocketAddr, host: &str, path: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Self::handshake(ClientStream::Plain(stream), host, path)
    }

    /// Like [`Self::open`], on an existing connection.
    pub fn handshake(mut stream: ClientStream, host: &str, path: &str) -> io::Result<Self> {
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: keep-alive, Upgrade\r\n\
             Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {HANDSHAKE_KEY}\r\n\r\n"
        )?;
        let head = read_head(&mut stream)?;
        let field =
            format!("sec-websocket-accept: {}", accept_key(HANDSHAKE_KEY)).to_ascii_lowercase();
        let is_open = head.starts_with("HTTP/1.1 101 ")
            && head.to_ascii_lowercase().lines().any(|line| line == field);
        if is_open { Ok(Self(stream)) } else { Err(io::Error::other(head)) }
    }

    /// Sends a frame, masked as clients must.
    pub fn send(&mut self, frame: &WebSocketFrame) -> io::Result<()> {
        write_frame(&mut self.0, frame, Some([0x37, 0xfa, 0x21, 0x3d]))
    }

    /// Reads a frame.
    pub fn receive(&mut self) -> io::Result<WebSocketFrame> {
        read_frame(&mut self.0)
    }

    /// Shuts down the TCP write side, without a close frame.
    pub fn half_close(&mut self) -> io::Result<()> {
        self.0.socket().shutdown(Shutdown::Write)
    }

    /// Reads until the server closes the connection.
    pub fn read_to_end(&mut self) -> io::Result<Vec<u8>> {
        let mut rest = Vec::new();
        self.0.read_to_end(&mut rest)?;
        Ok(rest)
    }
}

/// Starts an upstream that echoes messages, responds to pings, and sends the text "bye" on EOF
/// without a close frame. It runs until the process exits.
pub fn start_echo() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // A peer disconnect ends only its own connection.
            thread::spawn(move || serve_echo(stream));
        }
    });
    Ok(address)
}

fn serve_echo(mut stream: TcpStream) -> io::Result<()> {
    let head = read_head(&mut stream)?;
    let key = head
        .lines()
        .filter_map(|line| line.split_once(": "))
        .find(|(name, _)| name.eq_ignore_ascii_case("sec-websocket-key"));
    let Some((_, key)) = key else {
        return stream.write_all(b"HTTP/1.1 426 Upgrade Required\r\nContent-Length: 0\r\n\r\n");
    };
    accept_and_echo(stream, key)
}

/// Accepts a handshake with this `Sec-WebSocket-Key`, and then behaves like [`start_echo`].
pub fn accept_and_echo(mut stream: TcpStream, key: &str) -> io::Result<()> {
    write!(
        stream,
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Accept: {}\r\n\r\n",
        accept_key(key)
    )?;
    loop {
        let frame = match read_frame(&mut stream) {
            Ok(frame) => frame,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return write_frame(
                    &mut stream,
                    &WebSocketFrame::new(WebSocketOpcode::Text, b"bye"),
                    None,
                );
            }
            Err(error) => return Err(error),
        };
        match frame.opcode {
            WebSocketOpcode::Pong => {}
            WebSocketOpcode::Ping => write_frame(
                &mut stream,
                &WebSocketFrame { opcode: WebSocketOpcode::Pong, ..frame },
                None,
            )?,
            WebSocketOpcode::Close => return write_frame(&mut stream, &frame, None),
            WebSocketOpcode::Continuation | WebSocketOpcode::Text | WebSocketOpcode::Binary => {
                write_frame(&mut stream, &frame, None)?;
            }
        }
    }
}

fn read_head(stream: &mut impl Read) -> io::Result<String> {
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") {
        // Read byte by byte, because frames follow the head.
        stream.read_exact(&mut byte)?;
        head.push(byte[0]);
    }
    Ok(String::from_utf8_lossy(&head).into_owned())
}

fn write_frame(
    stream: &mut impl Write,
    frame: &WebSocketFrame,
    mask: Option<[u8; 4]>,
) -> io::Result<()> {
    let mut bytes = vec![u8::from(frame.is_final) << 7 | frame.opcode as u8];
    let masked = if mask.is_some() { 0x80 } else { 0 };
    let length = frame.payload.len();
    match (u8::try_from(length), u16::try_from(length)) {
        (Ok(short), _) if short < 126 => bytes.push(masked | short),
        (_, Ok(medium)) => {
            bytes.push(masked | 126);
            bytes.extend(medium.to_be_bytes());
        }
        _ => {
            bytes.push(masked | 127);
            bytes.extend((length as u64).to_be_bytes());
        }
    }
    let mask_or_none = mask.unwrap_or_default();
    bytes.extend(&mask_or_none[..if mask.is_some() { 4 } else { 0 }]);
    bytes.extend(frame.payload.iter().zip(mask_or_none.iter().cycle()).map(|(byte, m)| byte ^ m));
    stream.write_all(&bytes)
}

fn read_frame(stream: &mut impl Read) -> io::Result<WebSocketFrame> {
    let mut start = [0; 2];
    stream.read_exact(&mut start)?;
    let mut length = u64::from(start[1] & 0x7f);
    let width = match length {
        126 => 2,
        127 => 8,
        _ => 0,
    };
    if width > 0 {
        let mut bytes = [0; 8];
        stream.read_exact(&mut bytes[8 - width..])?;
        length = u64::from_be_bytes(bytes);
    }
    let mut mask = [0; 4];
    if start[1] & 0x80 != 0 {
        stream.read_exact(&mut mask)?;
    }
    let mut payload = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    stream.read_exact(&mut payload)?;
    payload.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, m)| *byte ^= m);
    let opcode = match start[0] & 0x0f {
        0 => WebSocketOpcode::Continuation,
        1 => WebSocketOpcode::Text,
        2 => WebSocketOpcode::Binary,
        8 => WebSocketOpcode::Close,
        9 => WebSocketOpcode::Ping,
        10 => WebSocketOpcode::Pong,
        other => return Err(io::Error::other(format!("opcode {other}"))),
    };
    Ok(WebSocketFrame { opcode, is_final: start[0] & 0x80 != 0, payload })
}

/// Returns the `Sec-WebSocket-Accept` value for a key (RFC 6455 section 4.2.2).
fn accept_key(key: &str) -> String {
    let salted = format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, salted.as_bytes()))
}

const HANDSHAKE_KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const TIMEOUT: Duration = Duration::from_secs(15);

#[test]
fn accept_key_matches_the_rfc_6455_example() {
    assert_eq!(accept_key(HANDSHAKE_KEY), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
}
