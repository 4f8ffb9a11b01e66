//! UDP routers, with reachable and unreachable clients and servers.

use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::Duration;

use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::wait::eventually;

use crate::binary::ferrovia;
use crate::external_programs::reserve_port;

/// Time for whatever is awaited.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A UDP server that says its name before whatever it gets.
fn datagrams(name: &'static str) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("a bound socket");
    thread::spawn(move || {
        let mut buffer = vec![0; 65_535];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let answer = [name.as_bytes(), &buffer[..length]].concat();
            let _ = socket.send_to(&answer, from);
        }
    });
    address
}

/// A site with an entry point for UDP, and its address.
fn udp_site(servers: &[SocketAddr], timeout: &str) -> (RunningProxy, ReservedPort, SocketAddr) {
    let (port, address) = reserve_port();
    let options = json!({"address": format!("{address}/udp"), "udp": {"timeout": timeout}});
    let servers: Vec<String> =
        servers.iter().map(|address| format!("{{address: '{address}'}}")).collect();
    let text = format!(
        "udp:\n  routers: {{r: {{entryPoints: [dns], service: s}}}}\n  services: \
         {{s: {{loadBalancer: {{servers: [{}]}}}}}}\n",
        servers.join(", ")
    );
    (ferrovia().entry_point("dns", options).routes(&text).start(), port, address)
}

fn client(address: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.connect(address).expect("an address");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a setting");
    socket
}

/// Sends a datagram and gives the answer.
fn ask(client: &UdpSocket, datagram: &[u8]) -> Vec<u8> {
    let mut buffer = vec![0; 65_535];
    client.send(datagram).expect("an entry point");
    let length = client.recv(&mut buffer).expect("an answer");
    buffer.truncate(length);
    buffer
}

#[test]
fn datagrams_of_any_size_go_both_ways() {
    let (_site, _port, address) = udp_site(&[datagrams("a")], "30s");
    let client = client(address);
    for length in [0, 1, 1_500, 60_000] {
        let sent = vec![7; length];
        let received = ask(&client, &sent);
        assert_eq!(received.split_first(), Some((&b'a', &*sent)), "{length} bytes");
    }
}

#[test]
fn leftover_router_does_not_close_the_working_one() {
    let (_port, address) = reserve_port();
    let routes = json!({"udp": {
        "routers": {"r": {"entryPoints": ["dns"], "service": "s"}, "stale": {"service": "removed"}},
        "services": {"s": {"loadBalancer": {"servers": [{"address": datagrams("a")}]}}},
    }});
    let options = json!({"address": format!("{address}/udp")});
    let _site = ferrovia().entry_point("dns", options).routes(&routes.to_string()).start();
    assert_eq!(ask(&client(address), b""), b"a");
}

#[test]
fn burst_that_starts_a_session_arrives_whole_and_in_order() {
    let (_site, _port, address) = udp_site(&[datagrams("a")], "30s");
    for client in [(); 5].map(|()| client(address)) {
        for number in 0..60 {
            client.send(&[number]).expect("an entry point");
        }
        for number in 0..60 {
            let mut answer = [0; 2];
            client.recv(&mut answer).expect("an answer");
            assert_eq!(answer, [b'a', number]);
        }
    }
}

#[test]
fn sessions_are_sticky_and_balanced_round_robin() {
    let (_site, _port, address) = udp_site(&[datagrams("a"), datagrams("b")], "30s");
    let clients: Vec<UdpSocket> = (0..6).map(|_| client(address)).collect();
    let first: Vec<Vec<u8>> = clients.iter().map(|client| ask(client, b"")).collect();
    let second: Vec<Vec<u8>> = clients.iter().map(|client| ask(client, b"")).collect();
    assert_eq!(first, second);
    assert_eq!(first.iter().filter(|name| *name == b"a").count(), 3);
}

#[test]
fn udp_session_stays_on_a_zero_weight_server_and_moves_when_it_is_removed() {
    let (a, b) = (datagrams("a"), datagrams("b"));
    let (mut site, _port, address) = udp_site(&[a], "30s");
    let client = client(address);
    assert_eq!(ask(&client, b""), b"a");
    let file = |children: &str| {
        format!(
            "udp:
  routers: {{r: {{entryPoints: [dns], service: both}}}}
  services:
    both: {{weighted: {{services: [{children}]}}}}
    old: {{loadBalancer: {{servers: [{{address: '{a}'}}]}}}}
    new: {{loadBalancer: {{servers: [{{address: '{b}'}}]}}}}
"
        )
    };
    site.apply_file("r.yml", &file("{name: new}, {name: old, weight: 0}"));
    site.wait_for_config(&["both"], &[]);
    assert_eq!(ask(&client, b""), b"a");
    site.replace_file("r.yml", &file("{name: new}"));
    eventually("the session moves", || ask(&client, b"") == b"b");
}

#[test]
fn refused_datagram_is_retried_on_the_next_server() {
    let (_away, away) = reserve_port();
    let (_site, _port, address) = udp_site(&[away, datagrams("a")], "30s");
    for _ in 0..4 {
        assert_eq!(ask(&client(address), b"x"), b"ax");
    }
}

/// Resolvers ask for both kinds of addresses at once.
#[test]
fn back_to_back_datagrams_both_survive_a_failover() {
    let (_away, away) = reserve_port();
    let (_site, _port, address) = udp_site(&[away, datagrams("a")], "30s");
    for _ in 0..8 {
        let client = client(address);
        client.send(b"1").expect("an entry point");
        let mut answers = vec![ask(&client, b"2"), vec![0; 2]];
        client.recv(&mut answers[1]).expect("an answer");
        answers.sort();
        assert_eq!(answers, [b"a1", b"a2"]);
    }
}

#[test]
fn the_connection_limit_drops_new_clients_and_keeps_sessions() {
    let (proxy, _port, address) = udp_site(&[datagrams("a")], "5m");
    let set_limit = |limit: u32| {
        proxy
            .reload_with(json!({"entryPoints": {"dns": {"transport": {"maxConnections": limit}}}}));
    };
    set_limit(1);
    let first = client(address);
    let second = client(address);
    assert_eq!(ask(&first, b"1"), b"a1");
    second.send(b"dropped").expect("an entry point");
    assert_eq!(ask(&first, b"2"), b"a2");
    set_limit(2);
    assert_eq!(ask(&second, b"3"), b"a3");
}

#[test]
fn each_reply_comes_from_the_address_that_the_client_sent_to() {
    let has_addresses = UdpSocket::bind("127.0.0.3:0").is_ok();
    if !testkit::require_condition("several loopback addresses", has_addresses) {
        return;
    }
    let (port, _) = reserve_port();
    let routes = json!({"udp": {
        "routers": {"r": {"entryPoints": ["dns"], "service": "s"}},
        "services": {"s": {"loadBalancer": {"servers": [{"address": datagrams("a")}]}}},
    }});
    let options = json!({"address": format!("0.0.0.0:{}/udp", port.number())});
    let _site = ferrovia().entry_point("dns", options).routes(&routes.to_string()).start();
    let client = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    client.set_read_timeout(Some(TIMEOUT)).expect("a setting");
    for ip in [[127, 0, 0, 2], [127, 0, 0, 3]] {
        let destination = SocketAddr::from((ip, port.number()));
        client.send_to(b"?", destination).expect("an entry point");
        assert_eq!(client.recv_from(&mut [0; 8]).expect("a reply").1, destination);
    }
}
