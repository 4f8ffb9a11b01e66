//! Servers that drop packets, on default settings.

use serde_json::json;
use testkit::certificates::TestPki;
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use super::{Host, PROTOCOLS, answer, answers, routes, send, service, start};
use crate::binary::ferrovia;

const CONFIRMED: &str = "does not answer connection attempts";

fn pair() -> Option<(Host, Host)> {
    Some((Host::start("a"), Host::start("b"))).filter(|(a, _)| a.can_lose_power())
}

#[test]
fn new_connections_skip_unresponsive_servers_until_they_recover() {
    for protocol in PROTOCOLS {
        let (Some((a, b)), c) = (pair(), Host::start("c")) else { return };
        let proxy = start(&routes(protocol, json!({}), &[&a, &b, &c].map(|it| (it, json!({})))));
        a.set_power(false);
        b.set_power(false);
        assert_eq!(answers(&proxy, "POST /", 6), "cccccc", "{protocol}");
        b.set_power(true);
        eventually("it gets traffic again", || answers(&proxy, "GET /", 1) == "b");
        assert_eq!([&a, &b, &c].map(|it| it.count("POST")), [0, 0, 6]);
    }
}

#[test]
fn get_on_a_pooled_connection_to_a_dead_server_is_retried_on_another() {
    for scheme in ["http", "https", "h2c"] {
        let (directory, log) =
            (TempDir::create("silence").expect("a directory"), RequestLog::default());
        let mut pki = TestPki::new(&directory.0);
        let upstreams = ["a", "b"].map(|name| {
            let spec = UpstreamSpec {
                tls: (scheme == "https").then(|| "app.test".to_owned()),
                http2: scheme == "h2c",
                reply: vec![MockReply { body: Some(name.to_owned()), ..MockReply::default() }],
                ..UpstreamSpec::default()
            };
            MockUpstream::start(spec, &mut pki, &log).expect("an upstream")
        });
        let [a, b] = upstreams.each_ref().map(|it| Host::in_front_of(it.address()));
        if !a.can_lose_power() {
            return;
        }
        let mut routes =
            routes(scheme, json!({"serversTransport": "t"}), &[(&a, json!({})), (&b, json!({}))]);
        routes["http"]["serversTransports"] = json!({"t": {"insecureSkipVerify": true}});
        let proxy = start(&routes);
        // One client connection, so that all requests use the same worker's pool.
        let mut client = proxy.connect();
        let mut get = || client.get("a", "/").expect("a response").body;
        eventually("both have a connection", || get() != get());
        a.set_power(false);
        assert_eq!([get(), get(), get()].concat(), "bbb", "{scheme}");
        eventually("the log names the cause", || proxy.log().contains("upstream_unresponsive"));
    }
}

#[test]
fn a_write_that_may_have_arrived_is_never_resent() {
    for (method, body) in
        [("POST", "Content-Length: 1\r\n\r\nx"), ("DELETE", "\r\n"), ("PUT", "\r\n")]
    {
        let Some((a, b)) = pair() else { return };
        let proxy =
            start(&routes("http", json!({}), &[(&a, json!({})), (&b, json!({"backup": true}))]));
        let mut client = proxy.connect();
        assert_eq!(client.get("a", "/").expect("a response").body, "a");
        a.set_power(false);
        client.send(format!("{method} / HTTP/1.1\r\nHost: a\r\n{body}").as_bytes());
        eventually("the outage is confirmed", || proxy.log().contains(CONFIRMED));
        assert_eq!(answers(&proxy, "GET /", 1), "b");
        a.set_power(true);
        assert_eq!(answer(client), "a");
        assert_eq!((a.count(method), b.count(method)), (1, 0));
    }
}

#[test]
fn only_safe_requests_are_resent_when_their_server_is_marked_down() {
    let Some((a, b)) = pair() else { return };
    let options = json!({
        "strategy": "first",
        "closeConnectionsWhenDown": true,
        "healthCheck": {"path": "/", "interval": "100ms", "timeout": "1s"},
    });
    let proxy = start(&routes("http", options, &[(&a, json!({})), (&b, json!({}))]));
    eventually("the first server is verified", || answers(&proxy, "GET /", 1) == "a");
    let read = send(&proxy, "GET /hold-a", "");
    let write = send(&proxy, "DELETE /hold-a", "");
    eventually("both arrive", || a.count("/hold-a") == 2);
    a.set_power(false);
    assert_eq!([answer(read), answer(write)], ["b", "502"]);
    assert_eq!(b.count("DELETE"), 0);
}

#[test]
fn request_that_may_have_blocked_its_server_stays_when_that_is_marked_down() {
    let [a, b] = ["a", "b"].map(Host::start);
    let options = |path| {
        let check = json!({"path": path, "interval": "100ms", "timeout": "20s"});
        json!({"strategy": "first", "closeConnectionsWhenDown": true, "healthCheck": check})
    };
    let hosts = [(&a, json!({})), (&b, json!({}))];
    let proxy = start(&routes("http", options("/"), &hosts));
    eventually("the first server is verified", || answers(&proxy, "GET /", 1) == "a");
    let read = send(&proxy, "GET /hold-a", "");
    a.await_request("/hold-a");
    proxy.apply_file("r.yml", &routes("http", options("/fail-a"), &hosts).to_string());
    assert_eq!((answer(read), b.count("/hold-a")), ("502".to_owned(), 0));
}

#[test]
fn server_dropping_syns_is_not_declared_dead_while_an_idle_connection_is_alive() {
    for witness in PROTOCOLS {
        let Some((a, b)) = pair() else { return };
        let options = json!({"serversTransport": "t"});
        let mut routes = routes("http", options, &[(&a, json!({})), (&b, json!({"backup": true}))]);
        routes["http"]["serversTransports"] =
            json!({"t": {"forwardingTimeouts": {"dialTimeout": "6s"}}});
        let rule = if witness == "tcp" { "ClientIP(`127.0.0.1`)" } else { "Host(`other`)" };
        routes[witness]["routers"]["other"] =
            json!({"entryPoints": ["other"], "rule": rule, "service": "other"});
        routes[witness]["services"]["other"] = service(witness, json!({}), &[(&a, json!({}))]);
        let port = ReservedPort::reserve().expect("a port");
        let address = port.address();
        let proxy = ferrovia()
            .entry_point("other", json!({"address": address}))
            .routes(&routes.to_string())
            .start();
        let mut idle = RawClientConnection::connect(address).expect("a connection");
        assert_eq!(idle.get("other", "/").expect("a response").body, "a");
        a.drop_new_connections(true);
        assert_eq!(answers(&proxy, "GET /", 1), "b");
        assert!(!proxy.log().contains(CONFIRMED), "only the dial timeout may promote the backup");
        a.drop_open_connections(true);
        eventually("the outage is confirmed", || proxy.log().contains(CONFIRMED));
    }
}

#[test]
fn in_flight_request_is_retried_if_the_server_dies_but_not_if_it_only_drops_syns() {
    for (is_gone, expected) in [(false, "a"), (true, "b")] {
        let Some((a, b)) = pair() else { return };
        let options = json!({"strategy": "first", "serversTransport": "t"});
        let mut routes = routes("http", options, &[(&a, json!({})), (&b, json!({}))]);
        routes["http"]["serversTransports"] =
            json!({"t": {"forwardingTimeouts": {"dialTimeout": "5s"}}});
        let proxy = start(&routes);
        let held = send(&proxy, "GET /hold-a", "");
        a.await_request("/hold-a");
        a.drop_new_connections(true);
        a.drop_open_connections(is_gone);
        assert_eq!(answers(&proxy, "GET /", 1), "b");
        if !is_gone {
            assert!(!proxy.log().contains(CONFIRMED), "only the dial timeout may move a client");
            a.release();
        }
        assert_eq!(answer(held), expected);
    }
}

#[test]
fn marking_a_server_down_closes_only_its_unresponsive_tcp_connections() {
    let Some((a, b)) = pair() else { return };
    let options =
        json!({"strategy": "first", "healthCheck": {"interval": "100ms", "timeout": "1s"}});
    let proxy = start(&routes("tcp", options, &[(&a, json!({})), (&b, json!({}))]));
    eventually("the first server is verified", || answers(&proxy, "GET /", 1) == "a");
    let silent = send(&proxy, "GET /hold-a/silent", "");
    a.await_request("/silent");
    a.drop_open_connections(true);
    let alive = send(&proxy, "GET /hold-a/alive", "");
    a.await_request("/alive");
    a.drop_new_connections(true);
    assert_eq!(answer(silent), "closed");
    a.release();
    assert_eq!(answer(alive), "a");
}

#[test]
fn unresponsive_server_is_detected_during_an_unfinished_upload() {
    let Some((a, b)) = pair() else { return };
    let proxy =
        start(&routes("http", json!({"strategy": "first"}), &[(&a, json!({})), (&b, json!({}))]));
    let mut client = proxy.connect();
    assert_eq!(client.get("a", "/").expect("a response").body, "a");
    a.set_power(false);
    client.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 99\r\n\r\nx");
    eventually("the outage is confirmed", || proxy.log().contains(CONFIRMED));
}

#[test]
fn probe_restores_a_server_marked_down_by_the_passive_check() {
    let Some((a, b)) = pair() else { return };
    let options = json!({"passiveHealthCheck": {"failureWindow": "1h"}});
    let proxy = start(&routes("http", options, &[(&a, json!({})), (&b, json!({}))]));
    a.set_power(false);
    assert_eq!(answers(&proxy, "GET /", 2), "bb");
    eventually("it is down", || proxy.log().contains("passive health check failed"));
    a.set_power(true);
    eventually("it is back", || answers(&proxy, "GET /", 1) == "a");
}

#[test]
fn silently_dropped_connection_is_replaced_and_keeps_stickiness() {
    let Some((a, b)) = pair() else { return };
    let proxy = start(&routes(
        "http",
        json!({"sticky": {"source": {}}}),
        &[(&a, json!({})), (&b, json!({}))],
    ));
    let mut client = proxy.connect();
    let own = client.get("a", "/").expect("a response").body;
    [&a, &b].iter().for_each(|host| host.drop_open_connections(true));
    assert_eq!(client.get("a", "/").expect("a response").body, own);
}

#[test]
fn weighted_and_failover_services_skip_an_unresponsive_child() {
    let weighted =
        json!({"weighted": {"healthCheck": {}, "services": [{"name": "a"}, {"name": "b"}]}});
    for parent in [weighted, json!({"failover": {"service": "a", "fallback": "b"}})] {
        let Some((a, b)) = pair() else { return };
        let check = json!({"healthCheck": {"path": "/", "interval": "1h", "timeout": "1h"}});
        let child = |host| service("http", check.clone(), &[(host, json!({}))]);
        let mut routes = routes("http", json!({}), &[]);
        routes["http"]["services"] = json!({"s": parent, "a": child(&a), "b": child(&b)});
        a.set_power(false);
        assert_eq!(answers(&start(&routes), "POST /", 3), "bbb");
    }
}

#[test]
fn dial_timeout_returns_504_when_all_servers_are_unresponsive() {
    let Some((a, b)) = pair() else { return };
    let mut routes =
        routes("http", json!({"serversTransport": "t"}), &[(&a, json!({})), (&b, json!({}))]);
    routes["http"]["serversTransports"] =
        json!({"t": {"forwardingTimeouts": {"dialTimeout": "400ms"}}});
    [&a, &b].iter().for_each(|host| host.set_power(false));
    assert_eq!(answers(&start(&routes), "GET /", 1), "504");
}

#[test]
fn write_on_a_dropped_connection_to_an_only_server_fails_and_is_not_resent() {
    let Some((a, b)) = pair() else { return };
    let writes = [(&a, "DELETE", "\r\n"), (&b, "POST", "Content-Length: 99\r\n\r\nx")];
    let waiting = writes.map(|(host, method, rest)| {
        let proxy = start(&routes("http", json!({}), &[(host, json!({}))]));
        let mut client = send(&proxy, "GET /", "");
        client.set_io_timeout(std::time::Duration::from_secs(60)).expect("a socket option");
        client.read_response().expect("a response");
        host.drop_open_connections(true);
        client.send(format!("{method} / HTTP/1.1\r\nHost: a\r\n{rest}").as_bytes());
        (proxy, client)
    });
    for (_proxy, client) in waiting {
        assert_eq!(answer(client), "504");
    }
    assert_eq!((a.count("DELETE"), b.count("POST")), (0, 0));
}
