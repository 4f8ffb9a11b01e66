//! Bandwidth limits with real sockets. Times are lower bounds, which a slow machine also meets.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::dynamic::{BandwidthLimit, Middleware};

use crate::support::raw_http2_client::{Frames, HEADERS, encode_get_request};
use crate::support::{Answering, End, Peer, Rig, Server, Setup, get, ok, post};

/// Each test sends 200 ms of data. The minimum burst and one turn may pass early.
const TRANSFER_TIME_MIN: Duration = Duration::from_millis(130);

fn rig(server: SocketAddr, rate: &str, per: &str) -> Rig {
    let limit = BandwidthLimit {
        download: rate.to_owned(),
        upload: rate.to_owned(),
        burst: "100".to_owned(),
        per: per.into(),
        source_criterion: None,
    };
    let middleware = Middleware { bandwidth_limit: Some(Arc::new(limit)), ..Middleware::default() };
    Setup { middlewares: vec![("m", middleware)], workers: 4, ..Setup::new(server) }.start()
}

fn payload(length: usize) -> String {
    (0..length / 8).map(|number| format!("{number:08}")).collect()
}

#[test]
fn download_limit_of_a_client_is_shared_across_workers() {
    let server = Answering::start(|_| ok(&payload(25_000)));
    let rig = rig(server.address, "1M", "client");
    let started_at = Instant::now();
    let clients: Vec<Peer> = (0..8).map(|_| rig.client_sending(get("/"))).collect();
    for mut client in clients {
        assert_eq!(client.answer().text(), payload(25_000));
    }
    assert!(started_at.elapsed() >= TRANSFER_TIME_MIN);
}

#[test]
fn limited_upload_arrives_whole_and_no_faster_than_its_rate() {
    let server = Answering::with_paths();
    let rig = rig(server.address, "1M", "request");
    let body = payload(200_000);
    let started_at = Instant::now();
    assert_eq!(rig.client_sending(post("/", &body)).answer().status, 200);
    assert!(started_at.elapsed() >= TRANSFER_TIME_MIN);
    assert_eq!(server.log()[0].1.text(), body);
}

#[test]
fn throttled_http2_stream_does_not_block_its_connection() {
    let server = Answering::start(|request| match request.path() {
        "/large" => ok(&payload(20_000)),
        _ => ok("small"),
    });
    let rig = rig(server.address, "1", "request");
    let mut client = Frames::connect(rig.address);
    client.send(encode_get_request(1, "/large"));
    assert!(client.until(HEADERS).is_some());
    assert_eq!(client.get(3, "/small").text(), "small");
}

#[test]
fn limited_tunnel_delivers_all_data_before_each_half_close() {
    const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let server = Server::start();
    let rig = rig(server.address, "10k", "request");
    let mut client = rig.client_sending(format!("GET / HTTP/1.1\r\nHost: a\r\n{UPGRADE}"));
    let mut upstream = server.accept();
    upstream.request();
    upstream.send(format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}"));
    client.head();
    let check = |sender: &mut Peer, receiver: &mut Peer| {
        let started_at = Instant::now();
        sender.send(payload(2000));
        sender.end_sending();
        assert_eq!(receiver.rest(), (payload(2000).into_bytes(), End::Closed));
        assert!(started_at.elapsed() >= TRANSFER_TIME_MIN);
    };
    check(&mut client, &mut upstream);
    check(&mut upstream, &mut client);
}
