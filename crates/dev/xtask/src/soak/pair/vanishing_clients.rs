//! Clients that lose their network, so that the proxy gets neither a FIN nor a reset.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;

use anyhow::Result;
use socket2::{Domain, Socket, Type};
use testkit::client::ClientStream;
use testkit::http2_frames::{client_preface, encode_get_request};
use testkit::websocket::WebSocketClient;

use super::deployment::ECHO_PORT;
use crate::chaos::configuration::{TLS_PORT, WEB_PORT};
use crate::chaos::node::Node;
use crate::client::tls_config;
use crate::external_programs::run_shell;
use crate::proxy_fixture::HOST;

/// Opens connections in several states from a new address, and then removes that address.
pub(super) fn visit(node: &Node, round: u64) -> Result<()> {
    let client =
        Ipv4Addr::new(10, 64 + node.host.address.octets()[2], (round >> 8) as u8, round as u8);
    run_shell(&format!(
        "ip route replace blackhole 10.64.0.0/12
         ip address add {client}/32 dev lo"
    ))?;
    let connect = |port: u16, bytes: &str| -> Result<TcpStream> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((client, 0)).into())?;
        socket.connect(&SocketAddr::from((node.host.address, port)).into())?;
        (&socket).write_all(bytes.as_bytes())?;
        Ok(socket.into())
    };
    let connect_tls = |protocol: &str| -> Result<ClientStream> {
        let config = Arc::new(tls_config(protocol)?);
        Ok(ClientStream::handshake(connect(TLS_PORT, "")?, &config, Some(HOST))?)
    };
    let head = |line: &str| format!("{line} HTTP/1.1\r\nHost: {HOST}\r\n");
    let mut http2 = connect_tls("h2")?;
    http2.send(&[client_preface(&[]), encode_get_request(1, "/pool/video")].concat())?;
    let _connections = (
        connect(WEB_PORT, &head("GET /pool"))?,
        connect(WEB_PORT, &(head("GET /pool") + "\r\n"))?,
        connect(WEB_PORT, &(head("GET /pool/video") + "\r\n"))?,
        connect(ECHO_PORT, "hello")?,
        WebSocketClient::handshake(connect_tls("http/1.1")?, HOST, "/chat")?,
        http2,
    );
    run_shell(&format!("ip address del {client}/32 dev lo")).map(drop)
}
