//! New clients prefer the servers that work. The rule itself is simulated in the crate `routing`.

use serde_json::{Value, json};
use testkit::running_proxy::{RunningProxy, get, send_get};
use testkit::wait::eventually;

use super::{Host, answer, answers, routes, send, start};

fn start_pair(options: Value) -> (RunningProxy, [Host; 2]) {
    let hosts = ["a", "b"].map(Host::start);
    (start(&routes("http", options, &hosts.each_ref().map(|host| (host, json!({}))))), hosts)
}

fn service_status(proxy: &RunningProxy) -> String {
    get(proxy.api(), "localhost", "/api/http/services/s@file/servers").1
}

#[test]
fn failing_server_is_avoided_named_and_tried_again() {
    for fault in ["POST /fail-b", "POST /crash-b"] {
        let (proxy, [a, b]) = start_pair(json!({}));
        answers(&proxy, fault, 40);
        // A slow machine leaves time for a few trials.
        assert!((3..10).contains(&b.count(fault)), "{fault}: {}", b.count(fault));
        assert_eq!(a.count(fault) + b.count(fault), 40, "no write is sent twice");
        assert!(service_status(&proxy).contains("fails requests that other servers handle"));
        eventually("the server recovers", || {
            answers(&proxy, "GET /", 4) == "aabb" && !service_status(&proxy).contains("avoided")
        });
    }
}

#[test]
fn failing_server_keeps_its_share_if_the_operator_has_another_rule() {
    for options in [
        json!({"disableAvoidance": true}),
        json!({"outlierDetection": {"minRequests": 1000}}),
        json!({"passiveHealthCheck": {"maxFailedAttempts": 1000}}),
    ] {
        let (proxy, [_, b]) = start_pair(options.clone());
        answers(&proxy, "GET /fail-b", 20);
        assert_eq!(b.count("/fail-b"), 10, "{options}");
    }
}

#[test]
fn avoidance_promotes_no_backup() {
    let [a, b, c] = ["a", "b", "c"].map(Host::start);
    let hosts = [(&a, json!({})), (&b, json!({})), (&c, json!({"backup": true}))];
    let proxy = start(&routes("http", json!({}), &hosts));
    answers(&proxy, "GET /fail-b", 10);
    assert_eq!(answers(&proxy, "GET /fail-a/fail-b", 10), "503".repeat(10));
}

#[test]
fn requests_that_wait_for_a_frozen_server_stay_there() {
    let (proxy, [a, b]) = start_pair(json!({}));
    let mut reads = Vec::new();
    eventually("the server counts as frozen", || {
        reads.push(send(&proxy, "GET /hold-b", ""));
        service_status(&proxy).contains("does not respond")
    });
    b.release();
    let served_by = String::from_iter(reads.into_iter().map(answer));
    let served = ["a", "b"].map(|name| served_by.matches(name).count());
    assert_eq!(served, [&a, &b].map(|host| host.count("GET /hold-b")));
}

#[test]
fn sticky_client_stays_with_errors_and_moves_after_two_dropped_writes() {
    for strategy in ["wrr", "first"] {
        let (proxy, _hosts) = start_pair(json!({"strategy": strategy, "sticky": {"source": {}}}));
        let own = answer(send(&proxy, "GET /", ""));
        let other = if own == "a" { "b" } else { "a" };
        assert_eq!(answers(&proxy, &format!("POST /fail-{own}"), 10), "503".repeat(10));
        let dropped = format!("POST /crash-{own}");
        let found = [&*dropped, &dropped, &dropped, "GET /"].map(|it| answer(send(&proxy, it, "")));
        assert_eq!(found, ["502", "502", other, other], "{strategy}");
    }
}

#[test]
fn dropped_writes_move_no_other_sticky_client_of_the_same_address() {
    let (proxy, _hosts) = start_pair(json!({"sticky": {"cookie": {"name": "server"}}}));
    let first = send_get(&mut proxy.connect(), "a", "/");
    let own = String::from_utf8_lossy(&first.body.bytes).into_owned();
    let other = if own == "a" { "b" } else { "a" };
    let headers = first.head.expect("a response").headers;
    let cookie = headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
    let cookie = cookie.and_then(|(_, value)| value.split(';').next()).expect("a cookie");
    let dropped = format!("POST /crash-{own}");
    let requests = [(&*dropped, "ann"), (&*dropped, "ann"), ("GET /", "ann"), ("GET /", "bob")];
    let found = requests.map(|(request, user)| {
        answer(send(&proxy, request, &format!("Cookie: {cookie}; user={user}\r\n")))
    });
    assert_eq!(found, ["502", "502", other, &*own]);
}
