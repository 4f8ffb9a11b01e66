//! Server selection across reloads and upstream restarts.

use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use super::{Host, PROTOCOLS, answer, routes, send, service, start};

#[test]
fn round_robin_position_survives_a_reload() {
    let hosts = ["a", "b", "c", "d"].map(Host::start);
    let servers = hosts.each_ref().map(|host| (host, json!({})));
    for protocol in PROTOCOLS {
        let version = |number: u32| {
            let mut config = routes(protocol, json!({}), &[]);
            let options = json!({"maxQueueLength": 987_000 + number});
            config[protocol]["services"] = json!({
                "s": {"weighted": {"services": [{"name": "left"}, {"name": "right"}]}},
                "left": service(protocol, options.clone(), &servers[..2]),
                "right": service(protocol, options, &servers[2..]),
            });
            config
        };
        let mut proxy = start(&version(0));
        let mut reached = [1, 2, 3, 4].map(|number| {
            proxy.apply_file("r.yml", &version(number).to_string());
            proxy.wait_for_config(&[&format!("98700{number}")], &[]);
            answer(send(&proxy, "GET /", ""))
        });
        reached.sort();
        assert_eq!(reached, ["a", "b", "c", "d"], "{protocol}");
    }
}

#[test]
fn misspelled_transport_keeps_the_last_good_service() {
    let a = Host::start("a");
    for protocol in PROTOCOLS {
        let proxy = start(&routes(protocol, json!({}), &[(&a, json!({}))]));
        let mut broken = routes(protocol, json!({"serversTransport": "typo"}), &[(&a, json!({}))]);
        broken["http"]["middlewares"] = json!({"marker": {"compress": {}}});
        proxy.apply_file("r.yml", &broken.to_string());
        assert_eq!(answer(send(&proxy, "GET /", "")), "a", "{protocol}");
    }
}

#[test]
fn connect_is_retried_until_the_upstream_starts_or_retries_run_out() {
    for (protocol, key, scheme, failure) in
        [("http", "url", "http://", "502"), ("tcp", "address", "", "closed")]
    {
        let port = ReservedPort::reserve().expect("a free port");
        let start_with_retries = |count: u32| {
            let mut config = routes(protocol, json!({"connectRetries": count}), &[]);
            config[protocol]["services"]["s"]["loadBalancer"]["servers"] =
                json!([{key: format!("{scheme}{}", port.address())}]);
            start(&config)
        };
        let patient = start_with_retries(100);
        let waiting = send(&patient, "POST /", "");
        let impatient = start_with_retries(1);
        assert_eq!(answer(send(&impatient, "GET /", "")), failure);
        eventually("a refused connection", || patient.log().contains("refused"));
        let spec = UpstreamSpec { name: "back".into(), port: port.number(), ..Default::default() };
        let _upstream =
            MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
        assert_eq!(answer(waiting), "back");
    }
}

#[test]
fn tcp_connect_retry_outlasts_its_router_and_spares_the_heir_of_its_address() {
    let port = ReservedPort::reserve().expect("a free port");
    let mut shop = routes("tcp", json!({"connectRetries": 100}), &[]);
    shop["tcp"]["services"]["s"]["loadBalancer"]["servers"] =
        json!([{"address": port.address().to_string()}]);
    let mut proxy = start(&shop);
    let waiting = send(&proxy, "GET /", "");
    eventually("a refused connection", || proxy.log().contains("refused"));

    remove_site(&mut proxy);
    let heir = Host::start_at("h", port.address());
    // Another proxy's only retry takes as long as a round of this one.
    let closed_port = ReservedPort::reserve().expect("a free port");
    let mut timer = routes("tcp", json!({"connectRetries": 1}), &[]);
    timer["tcp"]["services"]["s"]["loadBalancer"]["servers"] =
        json!([{"address": closed_port.address().to_string()}]);
    assert_eq!(answer(send(&start(&timer), "GET /", "")), "closed");

    let restarted = Host::start("b");
    proxy.apply_file("r.yml", &routes("tcp", json!({}), &[(&restarted, json!({}))]).to_string());
    assert_eq!((&*answer(waiting), heir.connection_count()), ("b", 0));
}

fn remove_site(proxy: &mut RunningProxy) {
    let other = json!({"http": {"middlewares": {"marker": {"compress": {}}}}});
    proxy.apply_file("r.yml", &other.to_string());
    proxy.wait_for_config(&["marker"], &[]);
}

#[test]
fn whole_queue_of_a_busy_route_is_routed_afresh() {
    let a = Host::start("a");
    let mut config =
        routes("http", json!({"maxQueueLength": 30}), &[(&a, json!({"maxConnections": 1}))]);
    config["http"]["middlewares"] = json!({"m": {"addPrefix": {"prefix": "/v1"}}});
    config["http"]["routers"]["r"]["middlewares"] = json!(["m"]);
    let proxy = start(&config);
    let _blocker = send(&proxy, "GET /hold-a", "");
    a.await_request("/hold-a");
    let (sender, answers) = std::sync::mpsc::channel();
    for sender in std::iter::repeat_n(sender, 31) {
        let client = send(&proxy, "GET /", "");
        std::thread::spawn(move || sender.send(answer(client)));
    }
    assert_eq!(answers.recv().expect("an answer"), "503", "the queue is full");
    config["http"]["middlewares"]["m"] = json!({"ipAllowList": {"sourceRange": ["192.0.2.1"]}});
    proxy.apply_file("r.yml", &config.to_string());
    assert_eq!(Vec::from_iter(answers), ["403"; 30]);
}
