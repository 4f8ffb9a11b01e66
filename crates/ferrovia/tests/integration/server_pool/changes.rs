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
fn connect_retry_reaches_an_address_only_while_its_service_lists_it() {
    for (protocol, key, scheme) in [("http", "url", "http://"), ("tcp", "address", "")] {
        let port = ReservedPort::reserve().expect("a free port");
        let mut shop = routes(protocol, json!({"connectRetries": 100}), &[]);
        shop[protocol]["services"]["s"]["loadBalancer"]["servers"] =
            json!([{key: format!("{scheme}{}", port.address())}]);
        let mut proxy = start(&shop);
        let waiting = send(&proxy, "GET /", "");
        eventually("a refused connection", || proxy.log().contains("refused"));

        remove_site(&mut proxy);
        let serve = |name: &str| {
            let spec =
                UpstreamSpec { name: name.into(), port: port.number(), ..Default::default() };
            MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream")
        };
        let heir = serve("another site");
        eventually("a retry", || proxy.log().contains("has been removed"));
        drop(heir);

        let _restarted = serve("shop");
        proxy.apply_file("r.yml", &shop.to_string());
        assert_eq!(answer(waiting), "shop", "{protocol}");
    }
}

#[test]
fn retry_middleware_skips_a_removed_server() {
    let a = Host::start("a");
    let mut config = routes("http", json!({}), &[(&a, json!({}))]);
    config["http"]["middlewares"] = json!({"m": {"retry": {"attempts": 3, "status": ["503"]}}});
    config["http"]["routers"]["r"]["middlewares"] = json!(["m"]);
    let mut proxy = start(&config);
    let waiting = send(&proxy, "GET /hold-a/fail-a", "");
    a.await_request("/hold-a");
    remove_site(&mut proxy);
    a.release();
    assert_eq!((answer(waiting).as_str(), a.count("/hold-a")), ("502", 1));
}

fn remove_site(proxy: &mut RunningProxy) {
    let other = json!({"http": {"middlewares": {"marker": {"compress": {}}}}});
    proxy.apply_file("r.yml", &other.to_string());
    proxy.wait_for_config(&["marker"], &[]);
}

#[test]
fn buffered_upload_goes_to_the_current_server_unless_that_has_a_new_guard() {
    let [a, b] = ["a", "b"].map(Host::start);
    for (root, new_range, expected) in
        [("s", "127.0.0.0/8", "b"), ("parent", "127.0.0.0/8", "b"), ("s", "192.0.2.0/24", "a")]
    {
        let version = |host: &Host, range: &str| {
            let mut config = routes("http", json!({}), &[(host, json!({}))]);
            let http = &mut config["http"];
            http["middlewares"]["allow"] = json!({"ipAllowList": {"sourceRange": [range]}});
            http["middlewares"]["buffer"] = json!({"buffering": {"memRequestBodyBytes": 99}});
            http["services"]["parent"] = json!({"weighted": {"services": [{"name": "s"}]}});
            http["routers"]["r"]["middlewares"] = json!(["allow", "buffer"]);
            http["routers"]["r"]["service"] = root.into();
            config
        };
        let proxy = start(&version(&a, "127.0.0.0/8"));
        let mut client = proxy.connect();
        client.send(
            b"POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n",
        );
        // The check is also true for unread data.
        eventually("100 Continue arrives", || client.is_closed());
        proxy.replace_file("r.yml", &version(&b, new_range).to_string());
        eventually("the reload is active", || answer(send(&proxy, "GET /", "")) != "a");
        client.send(b"x");
        assert_eq!(answer(client), expected, "{root} {new_range}");
    }
}

#[test]
fn buffered_upload_keeps_its_server_if_another_router_has_taken_its_path() {
    let [a, b] = ["a", "b"].map(Host::start);
    let [old, mut new] = [&a, &b].map(|host| {
        let mut config = routes("http", json!({}), &[(host, json!({}))]);
        let http = &mut config["http"];
        http["middlewares"]["strip"] = json!({"stripPrefix": {"prefixes": ["/admin"]}});
        http["middlewares"]["buffer"] = json!({"buffering": {"memRequestBodyBytes": 99}});
        http["routers"]["r"]["middlewares"] = json!(["strip", "buffer"]);
        config
    });
    new["http"]["routers"]["admin"] =
        json!({"rule": "PathPrefix(`/admin`)", "priority": 999, "service": "s"});
    let proxy = start(&old);
    let mut client = proxy.connect();
    client.send(
        b"POST /admin/ HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n",
    );
    eventually("100 Continue arrives", || client.is_closed());
    proxy.replace_file("r.yml", &new.to_string());
    eventually("the reload is active", || answer(send(&proxy, "GET /", "")) == "b");
    client.send(b"x");
    assert_eq!(answer(client), "a");
}

#[test]
fn buffered_upload_does_not_reach_a_site_that_has_inherited_its_address() {
    let a = Host::start("a");
    let mut shop = routes("http", json!({}), &[(&a, json!({}))]);
    shop["http"]["middlewares"] = json!({"m": {"buffering": {"maxRequestBodyBytes": 1000}}});
    shop["http"]["routers"]["r"]["middlewares"] = json!(["m"]);
    let proxy = start(&shop);
    let mut upload = proxy.connect();
    upload.send(b"POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n");
    upload.wait_for_response().expect("100 Continue");
    let wiki = json!({"http": {
        "routers": {"r": {"rule": "Host(`wiki`)", "service": "wiki"}},
        "services": {"wiki": service("http", json!({}), &[(&a, json!({}))])},
    }});
    proxy.apply_file("r.yml", &wiki.to_string());
    upload.send(b"x");
    assert_eq!((&*answer(upload), a.count("POST")), ("502", 0));
}
