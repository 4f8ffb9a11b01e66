//! Server selection across reloads and upstream restarts.

use serde_json::json;
use testkit::ports::ReservedPort;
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
            proxy.replace_file("r.yml", &version(number).to_string());
            proxy.wait_for_config(&[&format!("98700{number}")], &[]);
            answer(send(&proxy, "GET /", ""))
        });
        reached.sort();
        assert_eq!(reached, ["a", "b", "c", "d"], "{protocol}");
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
