//! Middleware limits across workers and with many sources.

use config::dynamic::{InFlightReq, Middleware, RateLimit, SourceCriterion};

use crate::support::{Answering, Peer, Rig, Server, Setup, get, ok};

fn rig(server: std::net::SocketAddr, workers: usize, middleware: Middleware) -> Rig {
    let setup = Setup { middlewares: vec![("m", middleware)], workers, ..Setup::new(server) };
    setup.start()
}

fn rate_limit(burst: i64, source_criterion: Option<SourceCriterion>) -> Middleware {
    let period = config::Duration::from_secs(3600);
    let limit = RateLimit { average: 1, burst, period, source_criterion, ..RateLimit::default() };
    Middleware { rate_limit: Some(limit), ..Middleware::default() }
}

/// Opens connections, one after the other, so that they are spread over the workers.
fn clients(rig: &Rig, count: usize) -> Vec<Peer> {
    (0..count).map(|_| rig.client()).collect()
}

#[test]
fn rate_limit_is_shared_across_workers() {
    let server = Answering::with_paths();
    let rig = rig(server.address, 4, rate_limit(10, None));
    let mut clients = clients(&rig, 8);
    let mut passed = 0;
    for _ in 0..4 {
        clients.iter_mut().for_each(|client| client.send(get("/")));
        let answers = clients.iter_mut().map(Peer::answer);
        passed += answers.filter(|answer| answer.status == 200).count();
    }
    assert_eq!(passed, 10);
}

#[test]
fn in_flight_limit_is_shared_across_workers_and_released() {
    let server = Server::start();
    let limit = InFlightReq { amount: 3, ..InFlightReq::default() };
    let middleware = Middleware { in_flight_req: Some(limit), ..Middleware::default() };
    let rig = rig(server.address, 4, middleware);
    let mut in_flight: Vec<Peer> = (0..3).map(|_| rig.client_sending(get("/"))).collect();
    let mut servers: Vec<Peer> = (0..3).map(|_| server.accept()).collect();
    servers.iter_mut().for_each(|peer| {
        peer.request();
    });
    for _ in 0..8 {
        assert_eq!(rig.client_sending(get("/")).answer().status, 429);
    }
    servers.iter_mut().for_each(|peer| peer.send(ok("done")));
    in_flight.iter_mut().for_each(|client| assert_eq!(client.answer().status, 200));
    let mut again = rig.client_sending(get("/"));
    // One of the three connections is taken again, or a new one made.
    drop(servers);
    let mut peer = server.accept();
    peer.request();
    peer.send(ok("done"));
    assert_eq!(again.answer().status, 200);
}

/// Far more sources than are remembered, on connections that stay: each passes once.
#[test]
fn rate_limit_tracks_10000_sources_separately() {
    let server = Answering::with_paths();
    let criterion =
        SourceCriterion { request_header_name: "X-Who".to_owned(), ..SourceCriterion::default() };
    let rig = rig(server.address, 2, rate_limit(1, Some(criterion)));
    let mut client = rig.client();
    let mut ask = |who: usize| {
        client.send(format!("GET / HTTP/1.1\r\nHost: h\r\nX-Who: {who}\r\n\r\n"));
        client.answer().status
    };
    let first: Vec<u16> = (0..10_000).map(&mut ask).collect();
    assert!(first.iter().all(|status| *status == 200));
    let second: Vec<u16> = (0..10_000).map(&mut ask).collect();
    assert!(second.iter().all(|status| *status == 429));
}
