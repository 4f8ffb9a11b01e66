//! Requests wait for a service that restarts.

use serde_json::{Value, json};
use testkit::mock_docker::{MockContainer, MockDocker};
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use super::{Host, answer, routes, send, start};
use crate::binary::ferrovia;

/// A site whose only server has answered, and then stopped.
pub(super) struct StoppedSite {
    pub(super) proxy: RunningProxy,
    routes: Value,
    pub(super) port: ReservedPort,
}

impl StoppedSite {
    /// Unless `options` say otherwise, a request is held for longer than any test waits.
    pub(super) fn new(mut options: Value, edit: impl FnOnce(&mut Value)) -> Self {
        let port = ReservedPort::reserve().expect("a free port");
        let old = Host::start_at("a", port.address());
        if options["holdTimeout"].is_null() {
            options["holdTimeout"] = "10m".into();
        }
        let mut routes = routes("http", options, &[(&old, json!({}))]);
        edit(&mut routes["http"]);
        let proxy = start(&routes);
        assert_eq!(answer(send(&proxy, "GET /", "")), "a");
        old.stop();
        Self { proxy, routes, port }
    }

    fn apply(&mut self, edit: impl FnOnce(&mut Value)) {
        edit(&mut self.routes["http"]);
        self.proxy.apply_file("r.yml", &self.routes.to_string());
    }
}

pub(super) fn await_hold(proxy: &RunningProxy) {
    eventually("a request is held", || proxy.log().contains("holding its requests"));
}

fn use_middleware(http: &mut Value, middleware: Value) {
    http["middlewares"] = json!({"m": middleware});
    http["routers"]["r"]["middlewares"] = json!(["m"]);
}

fn move_to(http: &mut Value, host: &Host) {
    http["services"]["s"]["loadBalancer"]["servers"] =
        json!([{"url": format!("http://{}", host.address)}]);
}

#[test]
fn requests_of_any_method_wait_for_the_server_and_arrive_once() {
    let site = StoppedSite::new(json!({}), |_| {});
    let waiting = ["GET /read", "POST /write"].map(|request| send(&site.proxy, request, ""));
    await_hold(&site.proxy);
    let new = Host::start_at("b", site.port.address());
    assert_eq!(waiting.map(answer), ["b", "b"]);
    assert_eq!([new.count("/read"), new.count("/write")], [1, 1]);
}

#[test]
fn write_is_not_released_to_a_port_that_drops_connections() {
    let site = StoppedSite::new(json!({}), |_| {});
    let waiting = send(&site.proxy, "POST /", "");
    await_hold(&site.proxy);
    let published_port = Host::without_application(site.port.address());
    eventually("three probes", || published_port.connection_count() >= 3);
    published_port.stop();
    let _new = Host::start_at("b", site.port.address());
    assert_eq!(answer(waiting), "b");
}

#[test]
fn request_that_crashes_the_only_server_is_not_repeated() {
    let a = Host::start("a");
    let proxy = start(&routes("http", json!({"holdTimeout": "10m"}), &[(&a, json!({}))]));
    assert_eq!(answer(send(&proxy, "GET /", "")), "a");
    // The write loses the pooled connection, so the read gets a new one.
    let found = ["POST /crash-a", "GET /crash-a", "GET /"].map(|it| answer(send(&proxy, it, "")));
    assert_eq!((found, a.count("/crash-a")), (["502", "502", "a"].map(String::from), 2));
}

#[test]
fn server_that_is_down_is_checked_again_long_before_its_interval() {
    let check =
        json!({"path": "/health", "interval": "100ms", "unhealthyInterval": "1h", "rise": 2});
    let site = StoppedSite::new(json!({"healthCheck": check}), |_| {});
    eventually("the server is down", || site.proxy.log().contains("server is down"));
    let waiting = send(&site.proxy, "POST /", "");
    await_hold(&site.proxy);
    let new = Host::start_at("b", site.port.address());
    assert_eq!(answer(waiting), "b");
    assert!(new.count("/health") >= 2, "rise applies");
}

#[test]
fn holding_ends_with_its_timeout_and_returns_once_the_service_has_worked() {
    let mut site = StoppedSite::new(json!({"holdTimeout": "300ms"}), |_| {});
    assert_eq!(answer(send(&site.proxy, "GET /", "")), "502");
    site.apply(|http| http["services"]["s"]["loadBalancer"]["holdTimeout"] = "10m".into());
    assert_eq!(answer(send(&site.proxy, "GET /", "")), "502");
    let new = Host::start_at("b", site.port.address());
    assert_eq!(answer(send(&site.proxy, "GET /", "")), "b");
    new.stop();
    let holds = || site.proxy.log().matches("holding its requests").count();
    let (earlier, waiting) = (holds(), send(&site.proxy, "GET /", ""));
    eventually("another hold", || holds() > earlier);
    let _newer = Host::start_at("c", site.port.address());
    assert_eq!(answer(waiting), "c");
}

#[test]
fn request_is_not_held_if_the_operator_has_turned_holding_off() {
    let site = StoppedSite::new(json!({"holdTimeout": 0}), |_| {});
    assert_eq!(answer(send(&site.proxy, "GET /", "")), "502");
}

#[test]
fn held_write_is_never_delivered_after_its_client_has_left() {
    let site = StoppedSite::new(json!({}), |_| {});
    let impatient = send(&site.proxy, "POST /abandoned", "");
    await_hold(&site.proxy);
    drop(impatient);
    let patient = send(&site.proxy, "POST /", "");
    let new = Host::start_at("b", site.port.address());
    assert_eq!((answer(patient), new.count("/abandoned")), ("b".to_owned(), 0));
}

#[test]
fn held_request_is_routed_afresh_as_its_client_sent_it() {
    let mut site = StoppedSite::new(json!({}), |http| {
        use_middleware(http, json!({"addPrefix": {"prefix": "/old"}}));
    });
    let waiting = send(&site.proxy, "POST /order", "");
    await_hold(&site.proxy);
    let new = Host::start("b");
    site.apply(|http| {
        use_middleware(http, json!({"addPrefix": {"prefix": "/new"}}));
        move_to(http, &new);
    });
    assert_eq!((answer(waiting), new.count("POST /new/order ")), ("b".to_owned(), 1));
}

#[test]
fn held_request_meets_a_new_guard_or_gets_503_if_its_body_is_gone() {
    let allowlist = json!({"ipAllowList": {"sourceRange": ["192.0.2.1"]}});
    // This body is still a stream when a middleware takes it.
    let chunked = b" / HTTP/1.1\r\nHost: a\r\nContent-Type: application/grpc-web-text\r\n\
        Transfer-Encoding: chunked\r\n\r\n4\r\neHh4\r\n0\r\n\r\n";
    for (old, method, expected) in [
        (json!({"headers": {"customRequestHeaders": {"X-Release": "1"}}}), "PUT", "403"),
        (json!({"buffering": {"maxRequestBodyBytes": 1000}}), "PUT", "403"),
        (json!({"grpcWeb": {"allowOrigins": ["*"]}}), "POST", "503"),
    ] {
        let mut site = StoppedSite::new(json!({}), |http| use_middleware(http, old));
        let mut waiting = site.proxy.connect();
        waiting.send(&[method.as_bytes(), chunked].concat());
        await_hold(&site.proxy);
        let new = Host::start("b");
        site.apply(|http| {
            use_middleware(http, allowlist.clone());
            move_to(http, &new);
        });
        assert_eq!((&*answer(waiting), new.count(method)), (expected, 0));
    }
}

#[test]
fn held_request_keeps_unchanged_middlewares_and_passes_them_once() {
    let mut site = StoppedSite::new(json!({}), |http| {
        use_middleware(http, json!({"rateLimit": {"average": 1, "period": "1h", "burst": 2}}));
    });
    let waiting = send(&site.proxy, "POST /", "");
    await_hold(&site.proxy);
    let new = Host::start("b");
    site.apply(|http| move_to(http, &new));
    assert_eq!(answer(waiting), "b");
}

#[test]
fn deleted_router_ends_a_hold_at_once() {
    let mut site = StoppedSite::new(json!({}), |_| {});
    let waiting = send(&site.proxy, "GET /", "");
    await_hold(&site.proxy);
    site.apply(|http| http["routers"]["r"]["rule"] = "Host(`elsewhere`)".into());
    assert_eq!(answer(waiting), "404");
}

#[test]
fn request_waits_for_a_replaced_container_and_meets_its_guard() {
    let directory = TempDir::new("holding");
    let socket = directory.join("docker.sock");
    let docker = MockDocker::start(&socket).expect("a daemon");
    let run = |name: &str, host: &Host, more: &[(&str, &str)]| {
        let labels =
            [("routers.shop.rule", "Host(`a`)"), ("services.shop.loadbalancer.holdtimeout", "10m")];
        let labels = labels.iter().chain(more);
        let labels =
            labels.map(|(key, value)| (format!("traefik.http.{key}"), (*value).to_owned()));
        let (name, address) = (name.to_owned(), host.address);
        docker.run(&MockContainer { name, created: 1, address, labels: labels.collect() });
    };
    let [old, new] = ["a", "b"].map(Host::start);
    run("old", &old, &[]);
    let provider = json!({"docker": {"endpoint": format!("unix://{}", socket.display())}});
    let routes = "http: {routers: {r: {rule: Host(`other`), service: noop@internal}}}";
    let mut proxy = ferrovia().settings(json!({"providers": provider})).routes(routes).start();
    proxy.wait_for_response("a", "a");
    docker.remove("old");
    proxy.wait_for_config(&[], &["shop@docker"]);
    let waiting = ["POST /", "POST /admin"].map(|request| send(&proxy, request, ""));
    await_hold(&proxy);
    assert_eq!(proxy.get("unknown", "/").0, "404");
    let guard = [
        ("routers.admin.rule", "Host(`a`) && PathPrefix(`/admin`)"),
        ("routers.admin.middlewares", "office"),
        ("middlewares.office.ipallowlist.sourcerange", "192.0.2.1"),
    ];
    run("new", &new, &guard);
    assert_eq!(waiting.map(answer), ["b", "403"]);
    assert_eq!(old.count("POST"), 0);
}

#[test]
fn request_that_a_dying_server_has_received_is_not_held() {
    for request in ["DELETE /hold-a", "GET /hold-a"] {
        let a = Host::start("a");
        let proxy = start(&routes("http", json!({"holdTimeout": "10m"}), &[(&a, json!({}))]));
        assert_eq!(answer(send(&proxy, "GET /", "")), "a");
        let in_flight = send(&proxy, request, "");
        a.await_request("/hold-a");
        a.stop();
        assert_eq!(answer(in_flight), "502", "{request}");
    }
}

#[test]
fn page_is_released_although_older_long_polls_fill_the_first_batch() {
    let site = StoppedSite::new(json!({}), |_| {});
    let _polls = Vec::from_iter((0..40).map(|_| send(&site.proxy, "GET /hold-b", "")));
    await_hold(&site.proxy);
    let page = send(&site.proxy, "GET /", "");
    let _new = Host::start_at("b", site.port.address());
    assert_eq!(answer(page), "b");
}
