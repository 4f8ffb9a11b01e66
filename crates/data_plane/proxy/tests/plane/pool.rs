//! The upstream connection pool: healthy connections are reused, broken ones are replaced, and no
//! request is processed twice.

use std::time::Duration;

use config::dynamic::{ForwardingTimeouts, Headers, Middleware};

use crate::support::{Answering, End, Peer, Rig, Server, Setup, get, ok, post};

/// A data plane with one idle connection to the server, and a client.
fn with_idle_connection() -> (Server, Rig, Peer, Peer) {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(get("/first"));
    let mut peer = server.accept();
    peer.request();
    peer.send(ok("first"));
    assert_eq!(client.answer().text(), "first");
    (server, rig, client, peer)
}

#[test]
fn idle_upstream_connection_is_reused_across_clients() {
    let (server, rig, client, mut peer) = with_idle_connection();
    drop(client);
    let mut other = rig.client_sending(get("/second"));
    assert_eq!(peer.request().path(), "/second");
    peer.send(ok("second"));
    assert_eq!(other.answer().text(), "second");
    assert!(!server.was_connected_again());
}

#[test]
fn workers_share_idle_upstream_connections_except_those_used_for_ntlm() {
    for (header, expected) in
        [("", [0, 0, 0, 0, 0, 0]), ("Authorization: NTLM abcd\r\n", [0, 1, 2, 0, 1, 2])]
    {
        let server = Answering::with_paths();
        let rig = Setup { workers: 4, ..Setup::new(server.address) }.start();
        // Each client goes to the worker with the fewest.
        let mut clients = [rig.client(), rig.client(), rig.client()];
        for turn in 0..6 {
            clients[turn % 3].send(format!("GET /{turn} HTTP/1.1\r\nHost: a\r\n{header}\r\n"));
            assert_eq!(clients[turn % 3].answer().text(), format!("/{turn}"));
        }
        let connections: Vec<_> = server.log().iter().map(|(number, _)| *number).collect();
        assert_eq!(connections, expected);
    }
}

#[test]
fn connection_that_a_middleware_authenticates_is_not_shared() {
    let server = Answering::with_paths();
    let credentials = [("Authorization".to_owned(), "Negotiate abcd".to_owned())];
    let headers = Headers { custom_request_headers: credentials.into(), ..Headers::default() };
    let middleware = Middleware { headers: Some(headers), ..Middleware::default() };
    let rig = Setup { middlewares: vec![("m", middleware)], ..Setup::new(server.address) }.start();
    let mut clients = [rig.client(), rig.client()];
    for turn in 0..4 {
        clients[turn % 2].send(get("/a"));
        assert_eq!(clients[turn % 2].answer().text(), "/a");
    }
    let connections: Vec<_> = server.log().iter().map(|(number, _)| *number).collect();
    assert_eq!(connections, [0, 1, 0, 1]);
}

#[test]
fn closed_connection_of_another_worker_fails_no_request() {
    let server = Server::start();
    let rig = Setup { workers: 2, ..Setup::new(server.address) }.start();
    let mut clients = [rig.client(), rig.client()];
    for turn in 0..20 {
        clients[turn % 2].send(post("/", "body"));
        let mut peer = server.accept();
        peer.request();
        peer.send(ok("done"));
        assert_eq!(clients[turn % 2].answer().text(), "done");
    }
}

#[test]
fn concurrent_requests_use_separate_connections() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut one = rig.client_sending(get("/one"));
    let mut first = server.accept();
    assert_eq!(first.request().path(), "/one");
    let mut two = rig.client_sending(get("/two"));
    let mut second = server.accept();
    assert_eq!(second.request().path(), "/two");
    second.send(ok("two"));
    assert_eq!(two.answer().text(), "two");
    first.send(ok("one"));
    assert_eq!(one.answer().text(), "one");
}

#[test]
fn connection_closed_while_idle_fails_no_request() {
    let (server, _rig, mut client, mut peer) = with_idle_connection();
    for number in 0..100 {
        // Every other is closed without a word, every other with a reset.
        if number % 2 == 0 {
            drop(peer)
        } else {
            peer.reset()
        }
        let path = format!("/{number}");
        let request = if number % 4 < 2 { get(&path) } else { post(&path, "body") };
        client.send(request);
        peer = server.accept();
        assert_eq!(peer.request().path(), path);
        peer.send(ok(&path));
        assert_eq!(client.answer().text(), path);
    }
}

#[test]
fn an_idempotent_request_on_a_stale_connection_is_sent_once_more() {
    let requests = [
        get("/again"),
        get("/again").replace("GET", "HEAD"),
        get("/again").replace("GET", "DELETE"),
        get("/again").replace("GET", "OPTIONS"),
    ];
    for request in requests {
        let (server, _rig, mut client, mut peer) = with_idle_connection();
        client.send(&request);
        let method = peer.request().method().to_owned();
        drop(peer);
        let mut fresh = server.accept();
        let repeated = fresh.request();
        assert_eq!((repeated.method(), repeated.path()), (method.as_str(), "/again"));
        fresh.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        assert_eq!(client.answer_to(&method).status, 200);
    }
}

#[test]
fn failed_retry_of_stale_connection_returns_502() {
    let (server, _rig, mut client, mut peer) = with_idle_connection();
    client.send(get("/again"));
    peer.request();
    drop(peer);
    let mut fresh = server.accept();
    fresh.request();
    drop(fresh);
    assert_eq!(client.answer().status, 502);
    assert!(!server.got_another_request());
}

#[test]
fn non_replayable_request_is_not_retried() {
    let requests = [
        post("/pay", "once"),
        post("/pay", ""),
        get("/pay").replace("GET", "PATCH"),
        // Idempotent, but its body is gone.
        post("/pay", "once").replace("POST", "PUT"),
    ];
    for request in requests {
        let (server, _rig, mut client, mut peer) = with_idle_connection();
        client.send(&request);
        assert_eq!(peer.request().path(), "/pay");
        drop(peer);
        let answer = client.answer();
        assert_eq!((answer.status, answer.text()), (502, "Bad Gateway"), "to {request}");
        assert!(!server.got_another_request(), "{request} was sent again");
    }
}

#[test]
fn request_is_not_retried_after_partial_response() {
    let (server, _rig, mut client, mut peer) = with_idle_connection();
    client.send(get("/once"));
    peer.request();
    peer.send("HTTP/1.1 200 OK\r\nContent-");
    drop(peer);
    assert_eq!(client.answer().status, 500);
    assert!(!server.was_connected_again());
}

#[test]
fn failure_on_fresh_connection_is_not_retried() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.request();
    drop(peer);
    assert_eq!(client.answer().status, 502);
    assert!(!server.got_another_request());
}

/// Has so many requests under way at once, and answers them. Gives the clients, and the connections of the server.
fn wave(rig: &Rig, server: &Server, count: usize) -> (Vec<Peer>, Vec<Peer>) {
    let (mut clients, mut peers) = (Vec::new(), Vec::new());
    for _ in 0..count {
        clients.push(rig.client_sending(get("/")));
        let mut peer = server.accept();
        peer.request();
        peers.push(peer);
    }
    for (client, peer) in clients.iter_mut().zip(&mut peers) {
        peer.send(ok("done"));
        client.answer();
    }
    (clients, peers)
}

#[test]
fn surplus_idle_connections_are_kept_only_briefly() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.transport.max_idle_conns_per_host = Some(200);
    let rig = setup.start();
    let (mut clients, mut peers) = wave(&rig, &server, 201);
    let mut surplus = peers.pop().expect("the last one");
    clients[0].send(get("/"));
    surplus.request();
    surplus.send(ok("again"));
    clients[0].answer();
    surplus.is_silent_for(Duration::from_secs(20));
    assert!(surplus.has_ended());
    assert!(!peers.iter_mut().any(|peer| peer.has_ended()));
}

#[test]
fn idle_upstream_connections_are_capped_by_max_idle_conns_per_host() {
    for (idle_max, kept) in [(None, 4), (Some(3), 3), (Some(0), 2), (Some(-1), 0)] {
        let server = Server::start();
        let mut setup = Setup::new(server.address);
        setup.transport.max_idle_conns_per_host = idle_max;
        let rig = setup.start();
        let (_clients, mut peers) = wave(&rig, &server, 4);
        let open = peers.iter_mut().map(|peer| usize::from(!peer.has_ended())).sum::<usize>();
        assert_eq!(open, kept, "with idleMax {idle_max:?}");
    }
}

#[test]
fn idle_connections_close_after_idle_timeout() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.transport.forwarding_timeouts = Some(ForwardingTimeouts {
        idle_conn_timeout: Duration::from_millis(100).into(),
        ..ForwardingTimeouts::default()
    });
    let rig = setup.start();
    let mut client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.request();
    peer.send(ok("done"));
    client.answer();
    assert_eq!(peer.end(), End::Closed);
}

#[test]
fn upstream_connection_is_not_reused_after_idle_timeout() {
    let server = Server::start();
    let mut setup = Setup::new(server.address);
    setup.transport.forwarding_timeouts = Some(ForwardingTimeouts {
        idle_conn_timeout: Duration::from_millis(1).into(),
        ..ForwardingTimeouts::default()
    });
    let rig = setup.start();
    let mut client = rig.client();
    let mut peers = Vec::new();
    for _ in 0..3 {
        client.send(get("/"));
        let mut peer = server.accept();
        peer.request();
        peer.send(ok("done"));
        assert_eq!(client.answer().text(), "done");
        peers.push(peer);
    }
}

#[test]
fn connections_to_a_server_that_is_gone_from_the_configuration_are_closed() {
    let (_server, rig, _client, mut peer) = with_idle_connection();
    let other = Server::start();
    rig.plane.publish_snapshot(Setup::new(other.address).snapshot());
    assert_eq!(peer.end(), End::Closed);
}

#[test]
fn connection_close_or_http_1_0_response_closes_only_upstream_connection() {
    for head in ["HTTP/1.1 200 OK\r\nConnection: close\r\n", "HTTP/1.0 200 OK\r\n"] {
        let server = Server::start();
        let rig = Rig::new(server.address);
        let mut client = rig.client_sending(get("/"));
        let mut peer = server.accept();
        peer.request();
        peer.send(format!("{head}Content-Length: 2\r\n\r\nab"));
        let answer = client.answer();
        assert_eq!(answer.text(), "ab");
        assert!(!answer.closes());
        assert_eq!(peer.end(), End::Closed);
    }
}
