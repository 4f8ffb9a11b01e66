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
fn waiting_reads_of_a_frozen_server_get_a_second_copy_and_writes_do_not() {
    let (proxy, [a, b]) = start_pair(json!({}));
    // A read that came between the writes would give both to the same server.
    let writes = [(); 2].map(|()| send(&proxy, "POST /hold-b", ""));
    eventually("both writes arrive", || a.count("POST") + b.count("POST") == 2);
    let mut reads = Vec::new();
    // Each read stays open, so `a` gets more than were sent only through second copies.
    eventually("a second copy", || {
        reads.push(send(&proxy, "GET /hold-b", ""));
        a.count("GET /hold-b") + b.count("GET /hold-b") > reads.len()
    });
    assert!(service_status(&proxy).contains("does not respond"));
    // A copy needs proof that its server has served a later request.
    let readers = std::thread::spawn(|| Vec::from_iter(reads.into_iter().map(answer)));
    eventually("all reads are served", || {
        drop(send(&proxy, "GET /hold-b", ""));
        readers.is_finished()
    });
    assert!(readers.join().expect("answers").iter().all(|answer| answer == "a"));
    b.release();
    let mut served_by = writes.map(answer);
    served_by.sort();
    assert_eq!((served_by.concat(), a.count("POST")), ("ab".to_owned(), 1));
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
