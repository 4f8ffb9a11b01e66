//! The options of a server pool.

use std::collections::BTreeSet;
use std::sync::mpsc;

use serde_json::json;
use testkit::wait::eventually;

use super::{Host, PROTOCOLS, answer, answers, routes, send, start};

#[test]
fn close_connections_on_failback_aborts_backup_requests_when_the_primary_recovers() {
    for (protocol, expected) in [("http", "502"), ("tcp", "closed")] {
        let [a, b, c] = ["a", "b", "c"].map(Host::start);
        if !a.can_lose_power() {
            return;
        }
        let hosts = [(&a, json!({})), (&b, json!({"backup": true})), (&c, json!({"backup": true}))];
        let proxy = start(&routes(protocol, json!({"closeConnectionsOnFailback": true}), &hosts));
        a.set_power(false);
        assert_eq!(answers(&proxy, "GET /", 3), "bbb");
        let held = send(&proxy, "POST /hold-b", "");
        b.await_request("/hold-b");
        a.set_power(true);
        assert_eq!(answer(held), expected);
        assert_eq!(answers(&proxy, "GET /", 2), "aa");
    }
}

#[test]
fn full_queue_rejects_clients_and_queued_ones_use_the_new_server_after_reload() {
    for (protocol, refusal) in [("http", "503"), ("tcp", "closed")] {
        let [a, b] = ["a", "b"].map(Host::start);
        let limited = |host| {
            routes(protocol, json!({"maxQueueLength": 1}), &[(host, json!({"maxConnections": 1}))])
        };
        let proxy = start(&limited(&a));
        let _held = send(&proxy, "GET /hold-a", "");
        a.await_request("/hold-a");
        let (sender, results) = mpsc::channel();
        for sender in [sender.clone(), sender] {
            let client = send(&proxy, "GET /", "");
            std::thread::spawn(move || sender.send(answer(client)));
        }
        assert_eq!(results.recv().expect("a result"), refusal);
        proxy.replace_file("r.yml", &limited(&b).to_string());
        assert_eq!(results.recv().expect("a result"), "b");
    }
}

#[test]
fn a_queued_post_is_dropped_when_its_client_leaves() {
    let a = Host::start("a");
    let proxy = start(&routes("http", json!({}), &[(&a, json!({"maxConnections": 1}))]));
    let _held = send(&proxy, "GET /hold-a", "");
    a.await_request("/hold-a");
    let mut client = testkit::client::connect(proxy.web()).expect("a connection");
    let request = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx";
    std::io::Write::write_all(&mut client, request).expect("an open connection");
    client.shutdown(std::net::Shutdown::Write).expect("an open connection");
    std::io::read_to_string(client).expect("the proxy closes the connection");
    a.release();
    assert_eq!((answers(&proxy, "GET /", 1).as_str(), a.count("POST")), ("a", 0));
}

#[test]
fn hash_strategy_sends_equal_header_cookie_query_or_path_to_the_same_server() {
    let [a, b] = ["a", "b"].map(Host::start);
    for (hash, request, headers) in [
        (json!({"by": "header", "name": "X-User"}), "GET /OTHER", "x-user: KEY\r\n"),
        (json!({"by": "cookie", "name": "u"}), "GET /", "Cookie: uu=OTHER; u=KEY\r\n"),
        (json!({"by": "query", "name": "u"}), "GET /?uu=OTHER&u=KEY", ""),
        (json!({"by": "path"}), "GET /KEY?OTHER", ""),
        (json!({"by": "uri"}), "GET /?KEY", ""),
    ] {
        let proxy = start(&routes(
            "http",
            json!({"strategy": "hash", "hash": hash}),
            &[(&a, json!({})), (&b, json!({}))],
        ));
        let get = |key: u32, other: &str| {
            let fill = |text: &str| text.replace("KEY", &key.to_string()).replace("OTHER", other);
            answer(send(&proxy, &fill(request), &fill(headers)))
        };
        let pairs: BTreeSet<_> = (0..32).map(|key| get(key, "x") + &get(key, "y")).collect();
        assert_eq!(Vec::from_iter(pairs), ["aa", "bb"], "{hash}");
        if hash.get("name").is_some() {
            assert_eq!(answers(&proxy, "GET /", 2), "ab", "round robin without a key");
        }
    }
}

#[test]
fn tcp_connections_are_balanced_by_weight_and_closed_after_the_idle_timeout() {
    let [a, b, c] = ["a", "b", "c"].map(Host::start);
    let hosts = [(&a, json!({"weight": 3})), (&b, json!({})), (&c, json!({"weight": 0}))];
    let proxy = start(&routes("tcp", json!({"idleTimeout": "1s"}), &hosts));
    assert_eq!(answers(&proxy, "GET /", 8), "aaaaaabb");
    assert_eq!(answer(send(&proxy, "GET /hold-a/hold-b", "")), "closed");
}

#[test]
fn use_client_port_dials_the_upstream_on_the_port_the_client_connected_to() {
    for protocol in PROTOCOLS {
        let configured = Host::start_at("a", "[::1]:0".parse().expect("an address"));
        let proxy =
            start(&routes(protocol, json!({}), &[(&configured, json!({"useClientPort": true}))]));
        let _same_port = Host::start_at("b", (configured.address.ip(), proxy.web().port()).into());
        assert_eq!(answers(&proxy, "GET /", 1), "b", "{protocol}");
    }
}

#[test]
fn proxy_protocol_upstream_connection_is_reused_only_by_the_same_client() {
    let a = Host::start("a");
    let mut routes = routes("http", json!({"serversTransport": "t"}), &[(&a, json!({}))]);
    routes["http"]["serversTransports"] = json!({"t": {"proxyProtocol": {"version": 1}}});
    let proxy = start(&routes);
    let mut clients = [(); 5].map(|()| proxy.connect());
    for index in (0..5).chain(0..5) {
        assert_eq!(clients[index].get("a", "/").expect("a response").body, "a");
    }
    assert_eq!(a.count("PROXY TCP4 127.0.0.1 127.0.0.1 "), 5);
    assert_eq!(a.count(&format!(" {}\r\nGET", proxy.web().port())), 5);
}

#[test]
fn outlier_detection_does_not_eject_the_last_remaining_server() {
    let [a, b] = ["a", "b"].map(Host::start);
    let options = json!({"outlierDetection": {"minRequests": 3}});
    let proxy = start(&routes("http", options, &[(&a, json!({})), (&b, json!({}))]));
    answers(&proxy, "GET /fail-a", 6);
    eventually("the ejection is logged", || proxy.log().contains("server is ejected"));
    answers(&proxy, "GET /fail-a/fail-b", 20);
    assert_eq!(answers(&proxy, "GET /", 4), "bbbb");
}

#[test]
fn the_retry_budget_limits_the_retry_middleware() {
    let a = Host::start("a");
    let options = json!({"retryBudget": {"percent": 0, "minRetries": 3}});
    let mut routes = routes("http", options, &[(&a, json!({}))]);
    routes["http"]["middlewares"] = json!({"m": {"retry": {"attempts": 3, "status": ["503"]}}});
    routes["http"]["routers"]["r"]["middlewares"] = json!(["m"]);
    assert_eq!(answers(&start(&routes), "GET /fail-a", 5), "503".repeat(5));
    assert_eq!(a.count("/fail-a"), 5 + 3);
}

#[test]
fn server_without_a_host_is_on_the_local_machine_and_passes_its_check() {
    let a = Host::start("a");
    let options = json!({"healthCheck": {"path": "/health"}});
    let routes = routes("http", options, &[(&a, json!({}))]).to_string().replace("127.0.0.1", "");
    let proxy = crate::binary::start_proxy(&routes);
    a.await_request("/health");
    assert_eq!(answers(&proxy, "GET /", 1), "a");
}

#[test]
fn static_default_for_avoidance_follows_a_reload_and_yields_to_the_load_balancer() {
    for (own, keeps_share) in [(json!({}), true), (json!({"disableAvoidance": false}), false)] {
        let [a, b] = ["a", "b"].map(Host::start);
        let proxy = start(&routes("http", own, &[(&a, json!({})), (&b, json!({}))]));
        proxy.reload_with(json!({"core": {"disableAvoidance": true}}));
        answers(&proxy, "GET /fail-b", 20);
        assert_eq!(b.count("/fail-b") == 10, keeps_share);
    }
}

#[test]
fn static_hold_timeout_of_zero_holds_nothing() {
    let a = Host::start("a");
    let proxy = start(&routes("http", json!({}), &[(&a, json!({}))]));
    proxy.reload_with(json!({"core": {"holdTimeout": 0}}));
    assert_eq!(answers(&proxy, "GET /", 1), "a");
    a.stop();
    assert_eq!(answers(&proxy, "GET /", 1), "502");
    assert!(!proxy.log().contains("holding its requests"), "{}", proxy.log());
}
