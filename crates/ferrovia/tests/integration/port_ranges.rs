//! Entry points on a port range. Each test has its own network namespace, so its ports are free.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::running_proxy::RunningProxy;
use testkit::wait::eventually;

use crate::binary::ferrovia;

#[test]
fn port_range_listeners_keep_serving_across_resize_upgrade_and_connection_limit() {
    if testkit::require_program("ip").is_none() {
        return;
    }
    for test in [
        "tcp_range_keeps_its_sockets_across_a_resize_and_an_upgrade",
        "reload_keeps_the_previous_range_if_one_port_is_in_use",
        "ports_that_wait_for_the_connection_limit_are_all_served",
        "udp_client_has_one_session_per_port_that_survives_a_resize",
    ] {
        crate::namespaces::run_test(module_path!(), test);
    }
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn tcp_range_keeps_its_sockets_across_a_resize_and_an_upgrade() {
    let proxy = start("tcp", json!({"address": "127.0.0.1:2000-2299"}));
    let inode = listener_inode(2200).expect("a listener");
    let mut removed_port = connect_through(2000);

    set_address(&proxy, "127.0.0.1:2100-2399");
    eventually("the removed port closes", || listener_inode(2000).is_none());
    connect_through(2399);

    proxy.signal("USR2");
    eventually("an upgrade", || proxy.log().contains("serves now"));
    assert_eq!(listener_inode(2200), Some(inode));
    assert_relays(&mut removed_port);
    for port in 2100..=2399 {
        connect_through(port);
    }
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn reload_keeps_the_previous_range_if_one_port_is_in_use() {
    let proxy = start("tcp", json!({"address": "127.0.0.1:2000-2009"}));
    let inode = listener_inode(2000).expect("a listener");
    let _taken = TcpListener::bind((PROXY_IP, 2015)).expect("a free port");
    proxy.write_settings(json!({"entryPoints": {"range": {"address": "127.0.0.1:2005-2019"}}}));
    proxy.signal("HUP");
    eventually("an error", || proxy.log().contains("cannot listen on 127.0.0.1:2015"));
    assert_eq!(listener_inode(2000), Some(inode));
    assert_eq!(listener_inode(2010), None);
    connect_through(2000);
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn ports_that_wait_for_the_connection_limit_are_all_served() {
    let options = json!({"address": "127.0.0.1:2000-2009", "transport": {"maxConnections": 1}});
    let proxy = start("tcp", options);
    let first = connect_through(2000);
    let connect = |port: u16| TcpStream::connect((PROXY_IP, port)).expect("a backlog");
    let waiting = [2003, 2009, 2005].map(connect);
    eventually("the limit", || proxy.log().contains("has reached transport.maxConnections"));
    drop(first);
    // No upstream listens, so the proxy closes each connection once it has accepted it.
    for mut client in waiting {
        client.set_read_timeout(Some(READ_TIMEOUT)).expect("a timeout");
        assert_eq!(client.read(&mut [0]).expect("a close"), 0);
    }
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn udp_client_has_one_session_per_port_that_survives_a_resize() {
    let options = json!({"address": "127.0.0.1:2000-2009/udp", "udp": {"timeout": "1h"}});
    let proxy = start("udp", options);
    let client = bind_udp(PROXY_IP, 0);
    let sessions = [2001, 2009].map(|port| exchange_datagrams(&client, port));
    assert_ne!(sessions[0], sessions[1]);
    set_address(&proxy, "127.0.0.1:2001-2019/udp");
    assert_eq!([2001, 2009].map(|port| exchange_datagrams(&client, port)), sessions);
    exchange_datagrams(&client, 2019);
}

fn start(protocol: &str, entry_point: Value) -> RunningProxy {
    assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("ip").success());
    let mut router = json!({"entryPoints": ["range"], "service": "s"});
    if protocol == "tcp" {
        router["rule"] = json!("HostSNI(`*`)");
    }
    let servers = json!([{"address": format!("{UPSTREAM_IP}:21"), "useClientPort": true}]);
    let routes = json!({protocol: {
        "routers": {"r": router},
        "services": {"s": {"loadBalancer": {"servers": servers}}},
    }});
    ferrovia()
        .entry_point("range", entry_point)
        .routes(&routes.to_string())
        .start_with_router("r@file")
}

fn set_address(proxy: &RunningProxy, address: &str) {
    proxy.reload_with(json!({"entryPoints": {"range": {"address": address}}}));
}

/// Returns the client's and the upstream's end of a connection through one port.
fn connect_through(port: u16) -> (TcpStream, TcpStream) {
    let upstream = TcpListener::bind((UPSTREAM_IP, port)).expect("a free port");
    let mut client = TcpStream::connect((PROXY_IP, port)).expect("a listener");
    client.set_read_timeout(Some(READ_TIMEOUT)).expect("a timeout");
    let greeter = std::thread::spawn(move || {
        let (mut accepted, _) = upstream.accept().expect("a connection");
        accepted.write_all(b"!").expect("a write");
        accepted
    });
    client.read_exact(&mut [0]).expect("a greeting");
    (client, greeter.join().expect("an upstream"))
}

fn assert_relays((client, upstream): &mut (TcpStream, TcpStream)) {
    upstream.write_all(b"!").expect("a write");
    client.read_exact(&mut [0]).expect("a relayed byte");
}

/// Identifies the proxy's listening socket on a port.
fn listener_inode(port: u16) -> Option<String> {
    let table = std::fs::read_to_string("/proc/net/tcp").expect("a socket table");
    let listener = format!("0100007F:{port:04X} 00000000:0000 0A");
    let line = table.lines().find(|line| line.contains(&listener))?;
    line.split_whitespace().nth(9).map(str::to_owned)
}

fn bind_udp(ip: &str, port: u16) -> UdpSocket {
    let socket = UdpSocket::bind((ip, port)).expect("a free port");
    socket.set_read_timeout(Some(READ_TIMEOUT)).expect("a timeout");
    socket
}

/// Sends a datagram each way through one port. Returns the session's address at the upstream.
fn exchange_datagrams(client: &UdpSocket, port: u16) -> SocketAddr {
    let upstream = bind_udp(UPSTREAM_IP, port);
    client.send_to(b"?", (PROXY_IP, port)).expect("a send");
    let (_, session) = upstream.recv_from(&mut [0]).expect("a request");
    upstream.send_to(b"!", session).expect("a send");
    let (_, source) = client.recv_from(&mut [0]).expect("a reply");
    assert_eq!(source.port(), port);
    session
}

const READ_TIMEOUT: Duration = Duration::from_secs(30);
const PROXY_IP: &str = "127.0.0.1";
const UPSTREAM_IP: &str = "127.0.0.2";
