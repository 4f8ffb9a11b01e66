//! What decides whether a request is held: its alternatives, its servers and its service's past.

use serde_json::{Value, json};
use testkit::mock_docker::{MockContainer, MockDocker};
use testkit::ports::ReservedPort;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use super::holding::{StoppedSite, await_hold};
use super::{Host, answer, answers, routes, send, service, start};
use crate::binary::ferrovia;

fn use_middlewares(http: &mut Value, middlewares: &[Value]) {
    let names = Vec::from_iter((0..middlewares.len()).map(|index| format!("m{index}")));
    http["middlewares"] = names.iter().cloned().zip(middlewares.iter().cloned()).collect();
    http["routers"]["r"]["middlewares"] = names.into();
}

fn passive_check() -> Value {
    json!({"maxFailedAttempts": 1, "failureWindow": "1h"})
}

#[test]
fn retry_reaches_a_working_sibling_instead_of_waiting() {
    let [a, b] = ["a", "b"].map(Host::start);
    let mut routes = routes("http", json!({}), &[]);
    let child = |host| service("http", json!({"holdTimeout": "10m"}), &[(host, json!({}))]);
    let children = json!([{"name": "a", "weight": 1}, {"name": "b", "weight": 1}]);
    routes["http"]["services"] =
        json!({"s": {"weighted": {"services": children}}, "a": child(&a), "b": child(&b)});
    use_middlewares(&mut routes["http"], &[json!({"retry": {"attempts": 2}})]);
    let proxy = start(&routes);
    assert_eq!(answers(&proxy, "GET /", 2), "ab");
    b.stop();
    assert_eq!(answers(&proxy, "GET /", 4), "aaaa");
}

#[test]
fn middlewares_behind_a_retry_see_a_held_request_once_and_without_its_wait() {
    let expression = "NetworkErrorRatio() > 0.0 || LatencyAtQuantileMS(100.0) > 1500";
    let middlewares = [
        json!({"retry": {"attempts": 3}}),
        json!({"rateLimit": {"average": 1, "period": "1h", "burst": 3}}),
        json!({"circuitBreaker": {"expression": expression, "checkPeriod": "1ms"}}),
    ];
    let site = StoppedSite::new(json!({}), |http| use_middlewares(http, &middlewares));
    let waiting = send(&site.proxy, "POST /", "");
    await_hold(&site.proxy);
    let published_port = Host::without_application(site.port.address());
    eventually("two seconds of probes", || published_port.connection_count() >= 20);
    published_port.stop();
    let _new = Host::start_at("b", site.port.address());
    assert_eq!(answer(waiting), "b");
    assert_eq!(answer(send(&site.proxy, "GET /", "")), "b");
}

#[test]
fn server_at_its_connection_limit_keeps_serving_on_its_pooled_connection() {
    for server_count in [1, 2] {
        let [a, backup] = ["a", "b"].map(Host::start);
        let hosts = [(&a, json!({})), (&backup, json!({"backup": true}))];
        let proxy = start(&routes("http", json!({"holdTimeout": "10m"}), &hosts[..server_count]));
        let slow = send(&proxy, "GET /hold-a", "");
        a.await_request("/hold-a");
        assert_eq!(answer(send(&proxy, "GET /", "")), "a");
        a.close_new_connections();
        // This loses the idle connection, which starts the probes.
        assert_eq!(answer(send(&proxy, "POST /crash-a", "")), "502");
        let earlier = a.connection_count();
        eventually("closed probes", || a.connection_count() >= earlier + 2);
        let excess = send(&proxy, "POST /excess", "");
        a.release();
        assert_eq!(answer(slow), "a");
        assert!(matches!(&*answer(excess), "a" | "b"));
        eventually("the pool is used", || answers(&proxy, "POST /", 3) == "aaa");
    }
}

#[test]
fn port_without_an_application_gets_no_more_writes_while_a_peer_works() {
    let port = ReservedPort::reserve().expect("a free port");
    let (a, b) = (Host::start_at("a", port.address()), Host::start("b"));
    let options = json!({"disableAvoidance": true});
    let proxy = start(&routes("http", options, &[(&a, json!({})), (&b, json!({}))]));
    assert_eq!(answers(&proxy, "GET /", 2), "ab");
    a.stop();
    let published_port = Host::without_application(port.address());
    eventually("a lost write", || answer(send(&proxy, "POST /", "")) == "502");
    eventually("closed probes", || published_port.connection_count() >= 3);
    assert_eq!(answers(&proxy, "POST /", 6), "bbbbbb");
    published_port.stop();
    let _new = Host::start_at("c", port.address());
    eventually("its return", || answer(send(&proxy, "POST /", "")) == "c");
}

#[test]
fn restart_that_trips_a_passive_check_is_held() {
    for active in [Value::Null, json!({"path": "/health", "interval": "1h"})] {
        let options = json!({"passiveHealthCheck": passive_check(), "healthCheck": active});
        let site = StoppedSite::new(options, |_| {});
        let first = send(&site.proxy, "POST /", "");
        await_hold(&site.proxy);
        let second = send(&site.proxy, "POST /", "");
        let _new = Host::start_at("b", site.port.address());
        assert_eq!([first, second].map(answer), ["b", "b"]);
    }
}

#[test]
fn server_that_trips_a_passive_check_while_it_runs_gets_no_hold() {
    for (request, error) in [("GET /fail-a", "503"), ("POST /crash-a", "502")] {
        let a = Host::start("a");
        let options = json!({"passiveHealthCheck": passive_check(), "holdTimeout": "10m"});
        let proxy = start(&routes("http", options, &[(&a, json!({}))]));
        let found = ["GET /", request, "GET /"].map(|it| answer(send(&proxy, it, "")));
        assert_eq!(found, ["a", error, "503"]);
    }
}

#[test]
fn open_port_does_not_overrule_the_health_check() {
    let check = json!({"path": "/fail-b", "interval": "1h"});
    let options = json!({"passiveHealthCheck": passive_check(), "healthCheck": check});
    let site = StoppedSite::new(options, |_| {});
    let _waiting = send(&site.proxy, "POST /", "");
    await_hold(&site.proxy);
    let new = Host::start_at("b", site.port.address());
    eventually("a second of failed checks", || new.count("/fail-b") >= 4);
    assert_eq!(new.count("POST"), 0);
}

#[test]
fn quiet_site_is_held_although_no_one_has_visited_its_last_container() {
    let directory = TempDir::new("holding");
    let socket = directory.join("docker.sock");
    let docker = MockDocker::start(&socket).expect("a daemon");
    let run = |name: &str, host: &Host, hold_timeout: &str| {
        let labels = [
            ("routers.shop.rule", "Host(`a`)"),
            ("services.shop.loadbalancer.holdtimeout", hold_timeout),
        ];
        let labels = labels.map(|(key, value)| (format!("traefik.http.{key}"), value.to_owned()));
        let (name, address) = (name.to_owned(), host.address);
        docker.run(&MockContainer { name, created: 1, address, labels: labels.into() });
    };
    let [a, b, c] = ["a", "b", "c"].map(Host::start);
    run("visited", &a, "1ms");
    let provider = json!({"docker": {"endpoint": format!("unix://{}", socket.display())}});
    let routes = "http: {routers: {r: {rule: Host(`other`), service: noop@internal}}}";
    let mut proxy = ferrovia().settings(json!({"providers": provider})).routes(routes).start();
    proxy.wait_for_response("a", "a");
    docker.remove("visited");
    proxy.wait_for_config(&[], &["shop@docker"]);
    run("unvisited", &b, "10m");
    proxy.wait_for_config(&["shop@docker"], &[]);
    docker.remove("unvisited");
    proxy.wait_for_config(&[], &["shop@docker"]);
    let waiting = send(&proxy, "POST /", "");
    await_hold(&proxy);
    run("new", &c, "10m");
    assert_eq!(answer(waiting), "c");
}
