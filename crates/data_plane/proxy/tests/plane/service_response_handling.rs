//! How services handle responses: in-flight counts, failures and mirroring.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use config::dynamic::{
    Buffering, Failover, FailoverErrors, FileServer, Middleware, MirrorService, Mirroring,
    PassiveServerHealthCheck, ServersLoadBalancer, Service,
};
use config::keyword_enums::BalancerStrategy;
use routing::RouteTarget;

use crate::support::{Answering, LIMIT, Rig, Server, Setup, get, load_balancer, ok, post};

fn balanced(servers: &[SocketAddr], settings: ServersLoadBalancer) -> Rig {
    Setup::with_services(vec![("app", load_balancer(servers, settings))]).start()
}

/// Answers at once, but sends the body of `/slow` in part only.
fn half_answering() -> Answering {
    Answering::start(|request| match request.path() {
        "/slow" => "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf ".to_owned(),
        path => ok(path),
    })
}

fn check_under_way(strategy: &str) {
    let servers = [half_answering(), half_answering()];
    let settings = ServersLoadBalancer { strategy: strategy.into(), ..Default::default() };
    let rig = balanced(&servers.each_ref().map(|server| server.address), settings);
    let mut slow = rig.client_sending(get("/slow"));
    slow.head();
    assert_eq!(slow.text(5), "half ");
    let [busy, idle] = match servers[0].log().len() {
        1 => [&servers[0], &servers[1]],
        _ => [&servers[1], &servers[0]],
    };
    let mut client = rig.client();
    for _ in 0..6 {
        client.send(get("/quick"));
        assert_eq!(client.answer().text(), "/quick");
    }
    assert_eq!((busy.log().len(), idle.log().len()), (1, 6), "{strategy}");
    // With the client its request is over.
    drop(slow);
    let start = Instant::now();
    while busy.log().len() == 1 {
        assert!(start.elapsed() < LIMIT, "the server stays busy for {strategy}");
        client.send(get("/quick"));
        client.answer();
    }
}

#[test]
fn leastconn_and_p2c_count_streaming_response_as_in_flight() {
    check_under_way("leastconn");
    check_under_way("p2c");
}

/// Starts a proxy with a passive health check, and a server that fails on `/bad`.
fn passively_checked(window: Duration, max_failed_attempts: u8) -> (Answering, Rig) {
    let server = Answering::start(|request| match request.path() {
        "/bad" => "HTTP/1.1 500 Bad\r\nContent-Length: 0\r\n\r\n".to_owned(),
        path => ok(path),
    });
    let check = PassiveServerHealthCheck {
        failure_window: window.into(),
        max_failed_attempts: max_failed_attempts.into(),
        status: None,
    };
    let settings = ServersLoadBalancer { passive_health_check: Some(check), ..Default::default() };
    let rig = balanced(&[server.address], settings);
    (server, rig)
}

#[test]
fn passive_health_check_ejects_a_server_after_consecutive_failures() {
    let (_server, rig) = passively_checked(Duration::from_secs(3600), 2);
    let mut client = rig.client();
    let statuses = ["/bad", "/good", "/bad", "/bad", "/good"].map(|path| {
        client.send(get(path));
        client.answer().status
    });
    assert_eq!(statuses, [500, 200, 500, 500, 503]);
}

#[test]
fn ejected_server_returns_after_the_failure_window() {
    let (_server, rig) = passively_checked(Duration::from_millis(1500), 1);
    let mut client = rig.client();
    let mut status = |path: &str| {
        client.send(get(path));
        client.answer().status
    };
    let start = Instant::now();
    assert_eq!(status("/bad"), 500);
    while status("/good") == 503 {
        assert!(start.elapsed() < LIMIT, "the server stays out");
    }
    assert!(start.elapsed() >= Duration::from_secs(1), "{:?}", start.elapsed());
}

#[test]
fn only_the_listed_statuses_eject_a_server() {
    let server = Answering::start(|request| {
        format!("HTTP/1.1 {} X\r\nContent-Length: 0\r\n\r\n", &request.path()[1..])
    });
    let check = PassiveServerHealthCheck { status: Some(vec!["429".into()]), ..Default::default() };
    let settings = ServersLoadBalancer { passive_health_check: Some(check), ..Default::default() };
    let rig = balanced(&[server.address], settings);
    let found = ["/500", "/429", "/200"].map(|it| rig.client_sending(get(it)).answer().status);
    assert_eq!(found, [500, 429, 503]);
}

#[test]
fn retries_try_every_server_before_they_repeat_one() {
    let servers = [503, 503, 200].map(|status| {
        Answering::start(move |_| format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n"))
    });
    let settings = ServersLoadBalancer { strategy: "first".into(), ..Default::default() };
    let service = load_balancer(&servers.each_ref().map(|it| it.address), settings);
    let retry = Some(config::dynamic::Retry {
        attempts: 3,
        status: vec!["503".into()],
        ..Default::default()
    });
    let mut setup = Setup::with_services(vec![("app", service)]);
    setup.middlewares = vec![("again", Middleware { retry, ..Default::default() })];
    let rig = setup.start();
    assert_eq!(rig.client_sending(get("/")).answer().status, 200);
}

#[test]
fn passive_health_check_counts_truncated_responses() {
    let server = Server::start();
    let check = PassiveServerHealthCheck {
        failure_window: Duration::from_secs(60).into(),
        max_failed_attempts: 2,
        status: None,
    };
    let settings = ServersLoadBalancer { passive_health_check: Some(check), ..Default::default() };
    let rig = balanced(&[server.address], settings);
    for rest in ["", "lo"] {
        let mut client = rig.client_sending(get("/"));
        let mut peer = server.accept();
        peer.request();
        peer.send("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe");
        // The head is out before the answer breaks off.
        assert!(client.head().starts_with("HTTP/1.1 200"));
        peer.send(rest);
        drop(peer);
        assert_eq!(client.rest().0, format!("he{rest}").into_bytes());
    }
    let mut client = rig.client_sending(get("/"));
    assert_eq!(client.answer().status, 503);
}

#[test]
fn passive_health_check_ignores_client_disconnects() {
    let server = Server::start();
    let check = PassiveServerHealthCheck {
        failure_window: Duration::from_secs(60).into(),
        max_failed_attempts: 1,
        status: None,
    };
    let settings = ServersLoadBalancer { passive_health_check: Some(check), ..Default::default() };
    let rig = balanced(&[server.address], settings);
    let mut client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.request();
    peer.send("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe");
    client.head();
    drop(client);
    peer.end();
    let mut client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.request();
    peer.send(ok("well"));
    assert_eq!(client.answer().text(), "well");
}

/// An address where nobody listens.
fn gone() -> SocketAddr {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None);
    let socket = socket.expect("a socket");
    socket.bind(&address.into()).expect("a free port");
    let address = socket.local_addr().expect("an address").as_socket().expect("an address");
    // It keeps the port from servers of other tests.
    std::mem::forget(socket);
    address
}

#[test]
fn refused_connection_fails_over_to_next_server() {
    let server = Answering::start(|request| ok(request.text()));
    for strategy in BalancerStrategy::ALL {
        let key = config::dynamic::HashKey { by: "path".into(), name: String::new() };
        let hash = (*strategy == BalancerStrategy::Hash).then_some(key);
        let settings =
            ServersLoadBalancer { strategy: strategy.word().into(), hash, ..Default::default() };
        let balancer = load_balancer(&[gone(), server.address, gone()], settings);
        let rig = Setup::with_services(vec![("app", balancer)]).start();
        let mut client = rig.client();
        for number in 0..6 {
            let body = format!("{}: the body of request {number}", strategy.word());
            client.send(post("/", &body));
            let answer = client.answer();
            assert_eq!((answer.status, answer.text()), (200, body.as_str()));
        }
    }
}

#[test]
fn a_server_that_refused_connections_does_not_count_as_slow() {
    let server = Answering::start(|_| ok("well"));
    let settings = ServersLoadBalancer { strategy: "leasttime".into(), ..Default::default() };
    let balancer = load_balancer(&[gone(), server.address], settings);
    let setup = Setup::with_services(vec![("app", balancer)]);
    let snapshot = setup.snapshot();
    let rig = setup.start();
    rig.plane.publish_snapshot(Arc::clone(&snapshot));
    let mut client = rig.client();
    for _ in 0..4 {
        client.send(get("/"));
        assert_eq!(client.answer().text(), "well");
    }
    let router = snapshot.entry_points["web"].http.entries().next().expect("the router");
    let RouteTarget::Service(service) = &router.route.target else {
        panic!("a router with a service")
    };
    let refused = &service.load_balancer().expect("a load balancer").servers[0].endpoint;
    assert!(refused.totals.failures.load(Ordering::Relaxed) > 0);
    let now = balance::CoarseInstant::from_instant(std::time::Instant::now());
    assert!(refused.load.response_time_ms(now) < 500.0);
}

#[test]
fn all_servers_refusing_connections_returns_502() {
    let settings = ServersLoadBalancer::default();
    let balancer = load_balancer(&[gone(), gone()], settings);
    let rig = Setup::with_services(vec![("app", balancer)]).start();
    let mut client = rig.client();
    for _ in 0..3 {
        client.send(get("/"));
        assert_eq!(client.answer().status, 502);
    }
}

fn mirroring(main: SocketAddr, mirror: SocketAddr, settings: Mirroring) -> Rig {
    let mirroring = Mirroring {
        service: "main".to_owned(),
        mirrors: vec![MirrorService { name: "copy".to_owned(), percent: 100, fraction: None }],
        ..settings
    };
    Setup::with_services(vec![
        ("app", Service { mirroring: Some(mirroring), ..Service::default() }),
        ("main", load_balancer(&[main], ServersLoadBalancer::default())),
        ("copy", load_balancer(&[mirror], ServersLoadBalancer::default())),
    ])
    .start()
}

#[test]
fn hung_mirror_does_not_delay_requests() {
    let (main, mirror) = (Answering::with_paths(), Server::start());
    let rig = mirroring(main.address, mirror.address, Mirroring::default());
    let mut client = rig.client();
    let mut hanging = Vec::new();
    for number in 0..20 {
        let path = format!("/{number}");
        client.send(post(&path, "body"));
        assert_eq!(client.answer().text(), path);
        let mut copy = mirror.accept();
        let request = copy.request();
        assert_eq!((request.path(), request.text()), (path.as_str(), "body"));
        hanging.push(copy);
    }
}

#[test]
fn mirroring_has_a_default_body_size_limit() {
    let (main, mirror) = (Answering::with_paths(), Answering::with_paths());
    let rig = mirroring(main.address, mirror.address, Mirroring::default());
    let mut client = rig.client_sending(post("/large", &"x".repeat((4 << 20) + 1)));
    assert_eq!(client.answer().text(), "/large");
    client.send(post("/most", &"x".repeat(4 << 20)));
    assert_eq!(client.answer().text(), "/most");
    while mirror.log().is_empty() {
        std::thread::yield_now();
    }
    assert_eq!(mirror.log()[0].1.path(), "/most");
}

/// Expects these answers to a small and a large request by a failover service whose first service
/// answers 500, with this limit.
fn check_failover(limit: Option<i64>, large: usize, expected: [&str; 2]) {
    let failing =
        Answering::start(|_| "HTTP/1.1 500 No\r\nContent-Length: 5\r\n\r\nfirst".to_owned());
    let well = Answering::start(|_| ok("second"));
    let errors =
        FailoverErrors { max_request_body_bytes: limit, status: vec!["500-599".to_owned()] };
    let failover = Failover {
        service: "main".to_owned(),
        fallback: "other".to_owned(),
        errors: Some(errors),
        ..Failover::default()
    };
    let rig = Setup::with_services(vec![
        ("app", Service { failover: Some(failover), ..Service::default() }),
        ("main", load_balancer(&[failing.address], ServersLoadBalancer::default())),
        ("other", load_balancer(&[well.address], ServersLoadBalancer::default())),
    ])
    .start();
    for (length, expected) in [10, large].into_iter().zip(expected) {
        let mut client = rig.client_sending(post("/", &"x".repeat(length)));
        assert_eq!(client.answer().text(), expected, "{length} bytes");
    }
}

#[test]
fn failover_resends_request_body_only_within_size_limit() {
    check_failover(Some(100), 101, ["second", "Request body too large\n"]);
    check_failover(Some(-1), (4 << 20) + 1, ["second", "second"]);
    check_failover(None, 4 << 20, ["second", "second"]);
    check_failover(None, (4 << 20) + 1, ["second", "first"]);
}

#[test]
fn bodies_too_large_to_be_mirrored_stream_to_the_service_alone() {
    let (main, mirror) = (Server::start(), Server::start());
    let settings = Mirroring { max_body_size: Some(1000), ..Mirroring::default() };
    let rig = mirroring(main.address, mirror.address, settings);
    let body = "x".repeat(1001);
    let mut client = rig.client_sending(post("/large", &body));
    let mut served = main.accept();
    assert_eq!(served.request().text(), body);
    served.send(ok("taken"));
    assert_eq!(client.answer().text(), "taken");
    // What comes next is mirrored, and nothing came before it.
    client.send(post("/small", &body[1..]));
    served.request();
    served.send(ok("taken"));
    client.answer();
    assert_eq!(mirror.accept().request().path(), "/small");
    assert!(!mirror.was_connected_again());
}

/// A service whose servers take one request at a time.
fn one_at_a_time(servers: &[SocketAddr], queue_timeout: Duration) -> Rig {
    let settings =
        ServersLoadBalancer { queue_timeout: queue_timeout.into(), ..Default::default() };
    let mut service = load_balancer(servers, settings);
    let balancer = service.load_balancer.as_mut().expect("a load balancer");
    balancer.servers.iter_mut().for_each(|server| server.max_connections = 1);
    Setup::with_services(vec![("app", service)]).start()
}

#[test]
fn requests_queue_at_max_connections() {
    let server = Server::start();
    let rig = one_at_a_time(&[server.address], LIMIT);
    let mut first = rig.client_sending(get("/first"));
    let mut peer = server.accept();
    peer.request();
    let mut second = rig.client_sending(get("/second"));
    // It is still busy with the body.
    peer.send("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nhe");
    first.head();
    peer.send("re");
    assert_eq!(first.text(4), "here");
    // On the same connection: there was never a need for another.
    assert_eq!(peer.request().path(), "/second");
    peer.send(ok("there"));
    assert_eq!(second.answer().text(), "there");
}

#[test]
fn queue_timeout_returns_503() {
    let servers = [half_answering(), half_answering()];
    let addresses = servers.each_ref().map(|server| server.address);
    let rig = one_at_a_time(&addresses, Duration::from_millis(20));
    let mut slow = [rig.client_sending(get("/slow")), rig.client_sending(get("/slow"))];
    slow.iter_mut().for_each(|client| drop(client.head()));
    // The second one has gone to the other server.
    assert_eq!(servers.each_ref().map(|server| server.log().len()), [1, 1]);
    let mut client = rig.client_sending(get("/quick"));
    assert_eq!(client.answer().status, 503);
    drop(slow);
    let start = Instant::now();
    client.send(get("/quick"));
    while client.answer().status == 503 {
        assert!(start.elapsed() < LIMIT, "the servers stay busy");
        client.send(get("/quick"));
    }
}

#[test]
fn large_upload_fails_over_from_static_files_to_upstream() {
    let folder = testkit::temp_dir::TempDir::create("files").expect("a folder");
    let app = Answering::start(|request| ok(&request.text().len().to_string()));
    let failover = Failover {
        service: "pages".to_owned(),
        fallback: "other".to_owned(),
        errors: Some(FailoverErrors { status: vec!["404".to_owned()], ..Default::default() }),
        ..Failover::default()
    };
    let files =
        FileServer { root: folder.0.to_string_lossy().into_owned(), ..FileServer::default() };
    let rig = Setup::with_services(vec![
        ("app", Service { failover: Some(failover), ..Service::default() }),
        ("pages", Service { files: Some(files), ..Service::default() }),
        ("other", load_balancer(&[app.address], ServersLoadBalancer::default())),
    ])
    .start();
    let mut client = rig.client();
    for length in [0, 10, (4 << 20) + 1] {
        client.send(post("/upload", &"x".repeat(length)));
        assert_eq!(client.answer().text(), length.to_string());
    }
}

#[test]
fn client_disconnect_cancels_buffered_download() {
    let server = Server::start();
    let buffering = Middleware { buffering: Some(Buffering::default()), ..Middleware::default() };
    let mut setup = Setup::new(server.address);
    setup.middlewares = vec![("whole", buffering)];
    let rig = setup.start();
    let client = rig.client_sending(get("/"));
    let mut peer = server.accept();
    peer.request();
    peer.send("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf ");
    drop(client);
    peer.end();
}
