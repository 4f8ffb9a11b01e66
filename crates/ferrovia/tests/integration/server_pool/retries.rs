//! What a failure or a retry leaves as it was: sessions, cookies and the servers' standing.

use std::io::Write;
use std::net::{Shutdown, TcpListener};

use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::running_proxy::{RunningProxy, send_get};

use super::host::Host;
use super::{answer, answers, routes, send, service, start};

fn start_sticky_pair_with_retry() -> (RunningProxy, [Host; 2]) {
    let [a, b] = ["a", "b"].map(Host::start);
    let options = json!({"strategy": "first", "sticky": {"source": {}}});
    let mut routes = routes("http", options, &[(&a, json!({})), (&b, json!({}))]);
    routes["http"]["middlewares"] = json!({"m": {"retry": {"attempts": 2, "status": ["503"]}}});
    routes["http"]["routers"]["r"]["middlewares"] = json!(["m"]);
    (start(&routes), [a, b])
}

#[test]
fn stick_table_keeps_its_client_after_a_closed_connection_or_a_retried_status() {
    let (proxy, _hosts) = start_sticky_pair_with_retry();
    let ask = |request| answer(send(&proxy, request, ""));
    let found = ["GET /", "GET /crash-a", "GET /", "GET /fail-a", "GET /"].map(ask);
    assert_eq!(found, ["a", "502", "a", "b", "a"]);
}

#[test]
fn sticky_client_leaves_a_server_that_fails_twice_in_a_row_where_another_succeeds() {
    let (proxy, _hosts) = start_sticky_pair_with_retry();
    let ask = |request| answer(send(&proxy, request, ""));
    let everywhere = "GET /fail-a/fail-b";
    assert_eq!(["GET /", everywhere, everywhere, "GET /"].map(ask), ["a", "503", "503", "a"]);
    assert_eq!(["GET /fail-a", "GET /fail-a", "POST /"].map(ask), ["b", "b", "b"]);
}

#[test]
fn retry_inside_a_sticky_weighted_service_keeps_its_cookie() {
    let [a, b] = ["a", "b"].map(Host::start);
    let hosts = [(&a, json!({})), (&b, json!({}))];
    let mut routes = routes("http", json!({}), &[]);
    let http = &mut routes["http"];
    http["middlewares"] = json!({"m": {"retry": {"attempts": 2, "status": ["503"]}}});
    let options = json!({"strategy": "first", "sticky": {"cookie": {"name": "inner"}}});
    http["services"]["child"] = service("http", options, &hosts);
    http["services"]["child"]["middlewares"] = json!(["m"]);
    http["services"]["s"] = json!({"weighted": {
        "sticky": {"cookie": {"name": "outer"}}, "services": [{"name": "child"}],
    }});
    let proxy = start(&routes);
    let response = send_get(&mut proxy.connect(), "a", "/fail-a");
    let headers = response.head.expect("a response").headers;
    let cookies = headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
    let names = Vec::from_iter(cookies.filter_map(|(_, value)| value.split('=').next()));
    assert_eq!((names, &*response.body.bytes), (vec!["outer", "inner"], &b"b"[..]));
}

#[test]
fn retries_end_when_the_client_of_a_post_has_left() {
    let port = ReservedPort::reserve().expect("a free port");
    for (connect_retries, attempts) in [(1000, 1), (0, 1000)] {
        let mut routes = routes("http", json!({"connectRetries": connect_retries}), &[]);
        let http = &mut routes["http"];
        http["services"]["s"]["loadBalancer"]["servers"] =
            json!([{"url": format!("http://{}", port.address())}]);
        http["middlewares"] =
            json!({"m": {"retry": {"attempts": attempts, "initialInterval": "200ms"}}});
        http["routers"]["r"]["middlewares"] = json!(["m"]);
        let proxy = start(&routes);
        let mut client = testkit::client::connect(proxy.web()).expect("a connection");
        let request = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx";
        client.write_all(request).expect("an open connection");
        client.shutdown(Shutdown::Write).expect("an open connection");
        std::io::read_to_string(client).expect("the proxy closes the connection");
    }
}

#[test]
fn head_that_is_too_large_for_fastcgi_does_not_count_against_the_server() {
    let php = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("fastcgi://{}", php.local_addr().expect("an address"));
    let options =
        json!({"fastcgi": {"root": "/srv"}, "passiveHealthCheck": {"maxFailedAttempts": 1}});
    let mut routes = routes("http", options, &[]);
    routes["http"]["services"]["s"]["loadBalancer"]["servers"] = json!([{"url": url}]);
    let proxy = start(&routes);
    let cookie = format!("Cookie: a={}\r\n", "x".repeat(70_000));
    let ask = |()| answer(send(&proxy, "GET /index.php", &cookie));
    assert_eq!([(); 2].map(ask), ["431", "431"]);
}

#[test]
fn parent_service_avoids_a_child_whose_servers_have_weight_zero() {
    let [a, b] = ["a", "b"].map(Host::start);
    let children = json!({"healthCheck": {}, "services": [{"name": "zero"}, {"name": "other"}]});
    let routes_to = |parent: &serde_json::Value| {
        let mut routes = routes("http", json!({}), &[]);
        let checked = || json!({"healthCheck": {"path": "/"}});
        routes["http"]["services"] = json!({
            "s": parent,
            "zero": service("http", checked(), &[(&a, json!({"weight": 0}))]),
            "other": service("http", checked(), &[(&b, json!({}))]),
        });
        routes
    };
    for parent in [
        json!({"failover": {"service": "zero", "fallback": "other"}}),
        json!({"highestRandomWeight": children}),
        json!({"weighted": children}),
    ] {
        assert_eq!(answers(&start(&routes_to(&parent)), "GET /", 2), "bb", "{parent}");
    }
}
