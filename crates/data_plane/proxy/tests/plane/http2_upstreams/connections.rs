//! Connection sharing, setup and shutdown.

use std::time::Duration;

use config::dynamic::ForwardingTimeouts;

use crate::http2_upstreams::rig;
use crate::support::raw_http2_server::{
    CANCEL, Frames, GOAWAY, HEADERS, MAX_CONCURRENT_STREAMS, PING, RST_STREAM,
};
use crate::support::{End, Rig, Server, Setup, get};

#[test]
fn many_requests_share_one_connection() {
    let server = Server::start();
    let rig = rig(&server);
    let mut clients: Vec<_> = (0..20).map(|_| rig.client_sending(get("/"))).collect();
    let mut frames = Frames::accept(&server, &[]);
    let streams: Vec<u32> = (0..20).map(|_| frames.request()).collect();
    for stream in streams.into_iter().rev() {
        frames.answer(stream, "shared");
    }
    for client in &mut clients {
        assert_eq!(client.answer().text(), "shared");
    }
    assert!(!server.was_connected_again());
}

#[test]
fn an_idle_connection_moves_between_workers() {
    let server = Server::start();
    let rig = Setup { workers: 3, ..Setup::h2c(server.address) }.start();
    // Each client goes to the worker with the fewest.
    let mut clients = [rig.client(), rig.client(), rig.client()];
    let mut connection = None;
    for turn in 0..9 {
        let client = &mut clients[turn % 3];
        client.send(get("/"));
        let frames = connection.get_or_insert_with(|| Frames::accept(&server, &[]));
        let stream = frames.request();
        frames.answer(stream, "moved");
        assert_eq!(client.answer().text(), "moved");
        // A local response shows that the worker has released the stream.
        client.send("OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n");
        assert_eq!(client.answer().status, 200);
    }
    assert!(!server.was_connected_again());
}

#[test]
fn busy_connection_is_not_shared_across_workers_and_retry_opens_new_one() {
    let server = Server::start();
    let rig = Setup { workers: 2, ..Setup::h2c(server.address) }.start();
    let mut exchanges = [rig.client(), rig.client()].map(|mut client| {
        client.send(get("/"));
        let mut frames = Frames::accept(&server, &[]);
        (client, frames.request(), frames)
    });
    for (client, stream, frames) in &mut exchanges {
        frames.answer(*stream, "own");
        assert_eq!(client.answer().text(), "own");
    }
    let [_idle, (mut client, _, mut lost)] = exchanges;
    client.send(get("/"));
    lost.request();
    drop(lost);
    let mut fresh = Frames::accept(&server, &[]);
    let stream = fresh.request();
    fresh.answer(stream, "retried");
    assert_eq!(client.answer().text(), "retried");
}

#[test]
fn max_concurrent_streams_opens_another_connection() {
    let server = Server::start();
    let rig = rig(&server);
    let mut first = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[(MAX_CONCURRENT_STREAMS, 1)]);
    let one = frames.request();
    let mut second = rig.client_sending(get("/"));
    let mut neighbour = Frames::accept(&server, &[(MAX_CONCURRENT_STREAMS, 1)]);
    let other = neighbour.request();
    neighbour.answer(other, "second");
    assert_eq!(second.answer().text(), "second");
    frames.answer(one, "first");
    assert_eq!(first.answer().text(), "first");
    // There is room on both: the first is filled first.
    first.send(get("/"));
    let one = frames.request();
    frames.answer(one, "again");
    assert_eq!(first.answer().text(), "again");
    assert!(!server.was_connected_again());
}

#[test]
fn queued_request_takes_freed_stream_while_dial_is_pending() {
    let server = Server::start();
    let rig = rig(&server);
    let mut first = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[(MAX_CONCURRENT_STREAMS, 1)]);
    let one = frames.request();
    let mut second = rig.client_sending(get("/"));
    // This one never begins to speak.
    let _silent = server.accept();
    frames.answer(one, "first");
    assert_eq!(first.answer().text(), "first");
    let two = frames.request();
    frames.answer(two, "second");
    assert_eq!(second.answer().text(), "second");
}

#[test]
fn client_disconnect_resets_only_its_stream() {
    let server = Server::start();
    let rig = rig(&server);
    let leaving = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let left = frames.request();
    let mut staying = rig.client_sending(get("/"));
    let stays = frames.request();
    drop(leaving);
    let reset = frames.next(&[RST_STREAM]);
    assert_eq!((reset.stream, reset.code()), (left, CANCEL));
    frames.answer(stays, "here");
    assert_eq!(staying.answer().text(), "here");
}

#[test]
fn response_header_timeout_returns_504_and_resets_stream() {
    let server = Server::start();
    let rig =
        Setup::h2c(server.address).response_header_timeout(Duration::from_millis(200)).start();
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    assert_eq!(client.answer().status, 504);
    assert_eq!(frames.next(&[RST_STREAM]).stream, stream);
    // The connection goes on.
    client.send(get("/"));
    let stream = frames.request();
    frames.answer(stream, "second");
    assert_eq!(client.answer().text(), "second");
}

#[test]
fn a_connection_that_stays_silent_until_the_timeout_is_replaced() {
    let server = Server::start();
    let rig =
        Setup::h2c(server.address).response_header_timeout(Duration::from_millis(1500)).start();
    let mut client = rig.client_sending(get("/"));
    let mut dead = Frames::accept(&server, &[]);
    let stream = dead.request();
    dead.answer(stream, "first");
    assert_eq!(client.answer().text(), "first");
    client.send(get("/"));
    assert_eq!(client.answer().status, 504);
    client.send(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.answer(stream, "third");
    assert_eq!(client.answer().text(), "third");
}

#[test]
fn upstream_connection_is_not_reused_after_idle_timeout() {
    let server = Server::start();
    let idle_conn_timeout = Duration::from_millis(1).into();
    let rig = timeouts(&server, ForwardingTimeouts { idle_conn_timeout, ..Default::default() });
    let mut client = rig.client();
    let mut connections = Vec::new();
    for _ in 0..3 {
        client.send(get("/"));
        let mut frames = Frames::accept(&server, &[]);
        let stream = frames.request();
        frames.answer(stream, "done");
        assert_eq!(client.answer().text(), "done");
        connections.push(frames);
    }
}

fn timeouts(server: &Server, timeouts: ForwardingTimeouts) -> Rig {
    let mut setup = Setup::h2c(server.address);
    setup.transport.forwarding_timeouts = Some(timeouts);
    setup.start()
}

#[test]
fn idle_connections_are_closed() {
    let server = Server::start();
    let idle_conn_timeout = Duration::from_millis(100).into();
    let rig = timeouts(&server, ForwardingTimeouts { idle_conn_timeout, ..Default::default() });
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.answer(stream, "done");
    assert_eq!(client.answer().text(), "done");
    assert_eq!(frames.next(&[GOAWAY]).kind, GOAWAY);
    assert!(frames.try_next(&[HEADERS]).is_none());
}

#[test]
fn removed_upstream_finishes_in_flight_streams() {
    let server = Server::start();
    let rig = rig(&server);
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    let other = Server::start();
    rig.plane.publish_snapshot(Setup::h2c(other.address).snapshot());
    // A worker that has taken the new configuration sends further requests elsewhere.
    let mut next = rig.client_sending(get("/"));
    let mut elsewhere = Frames::accept(&other, &[]);
    let there = elsewhere.request();
    elsewhere.answer(there, "there");
    assert_eq!(next.answer().text(), "there");
    frames.answer(stream, "here");
    assert_eq!(client.answer().text(), "here");
    assert_eq!(frames.next(&[GOAWAY]).kind, GOAWAY);
    assert!(frames.try_next(&[HEADERS]).is_none());
}

#[test]
fn ping_timeout_closes_connection_and_returns_502() {
    let server = Server::start();
    let read_idle_timeout = Duration::from_millis(100).into();
    let ping_timeout = Duration::from_millis(1500).into();
    let settings =
        ForwardingTimeouts { read_idle_timeout, ping_timeout, ..ForwardingTimeouts::default() };
    let rig = timeouts(&server, settings);
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    frames.request();
    frames.next(&[PING]);
    assert_eq!(client.answer().status, 502);
    assert_eq!(frames.peer.rest().1, End::Closed);
}

#[test]
fn connection_stays_open_while_the_upstream_responds_to_pings() {
    let server = Server::start();
    let read_idle_timeout = Duration::from_millis(100).into();
    let ping_timeout = Duration::from_secs(3600).into();
    let settings =
        ForwardingTimeouts { read_idle_timeout, ping_timeout, ..ForwardingTimeouts::default() };
    let rig = timeouts(&server, settings);
    let mut client = rig.client_sending(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    for _ in 0..2 {
        let ping = frames.next(&[PING]);
        frames.pong(&ping);
    }
    frames.answer(stream, "late");
    assert_eq!(client.answer().text(), "late");
}

#[test]
fn an_upgrade_goes_over_http1() {
    let server = Server::start();
    let rig = rig(&server);
    let upgrade =
        "GET /ws HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut client = rig.client_sending(upgrade);
    let mut peer = server.accept();
    assert_eq!(peer.request().header("Upgrade"), Some("websocket"));
    peer.send(
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
    );
    assert!(client.head().starts_with("HTTP/1.1 101 "));
    client.send("ping");
    assert_eq!(peer.text(4), "ping");
    // A refused one does not make the server one of HTTP/1.
    let mut client = rig.client_sending(upgrade);
    let mut peer = server.accept();
    peer.request();
    peer.send("HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n");
    assert_eq!(client.answer().status, 403);
    client.send(get("/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.answer(stream, "two");
    assert_eq!(client.answer().text(), "two");
}
