//! The state of a server pool in the API, `explain`, the dashboard, metrics and the access log.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use testkit::browser::Browser;
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::running_proxy::{RunningProxy, get};
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::{ferrovia, start_proxy};

#[test]
fn queue_length_is_in_api_and_metrics_and_queue_duration_in_the_access_log() {
    for protocol in ["http", "tcp"] {
        let ([a, b], directory) = (upstreams(), TempDir::new("log"));
        let routes =
            routes(protocol, "", [(&a, "maxConnections: 1, weight: 3"), (&b, "backup: true")]);
        let log = directory.join("access.log");
        let settings = json!({"metrics": {"prometheus": {}}});
        let proxy = ferrovia().access_log(&log).settings(settings).routes(&routes).start();
        a.set_paused(true);
        let clients = [(); 2].map(|()| send(&proxy, "Connection: close"));
        eventually("a client is queued", || service(&proxy, protocol, "")["queueLength"] == 1);
        let all = service(&proxy, protocol, "/servers");
        assert_eq!(["weight", "inFlight", "maxConnections"].map(|it| &all[0][it]), [3, 1, 1]);
        assert_eq!([&all[1]["backup"], &all[1]["standby"]], [true, true]);
        let sample =
            format!("_service_queue_length{{protocol=\"{protocol}\",service=\"s@file\"}} 1\n");
        assert!(get(proxy.api(), "localhost", "/metrics").1.contains(&sample));
        a.set_paused(false);
        std::thread::scope(|scope| {
            for mut client in clients {
                scope.spawn(move || {
                    assert_eq!(client.read_response().expect("a response").body, "a")
                });
            }
        });
        let count = |text| std::fs::read_to_string(&log).unwrap_or_default().matches(text).count();
        eventually("both are logged", || count("s@file") == 2);
        assert_eq!(count("\"QueueDuration\":"), 1);
    }
}

#[test]
fn api_and_explain_command_show_per_server_health_check_settings() {
    for protocol in ["http", "tcp"] {
        let [a, b] = upstreams();
        let servers = [(&a, "healthCheck: {interval: 7s}"), (&b, "healthCheck: {disabled: true}")];
        let check = "healthCheck: {steps: [{http: {path: /a}}, {http: {path: /b}}]},";
        let proxy = start_proxy(&routes(protocol, check, servers));
        let trace = explain(&proxy, protocol, json!([]));
        for all in [&service(&proxy, protocol, "/servers"), &trace["servers"]] {
            assert_eq!(
                [&all[0]["check"], &all[1]["check"]],
                [&json!("2 steps every 7s"), &Value::Null]
            );
        }
    }
}

#[test]
fn explain_predicts_the_server_that_hash_balancing_selects() {
    let [a, b] = upstreams();
    let options = "strategy: hash, hash: {by: header, name: X-User},";
    let proxy = start_proxy(&routes("http", options, [(&a, ""), (&b, "")]));
    let mut seen = BTreeSet::new();
    for user in 0..30 {
        let name =
            send(&proxy, &format!("X-User: {user}")).read_response().expect("a response").body;
        let trace = explain(&proxy, "http", json!([["X-User", user.to_string()]]));
        assert_eq!(trace["servers"][usize::from(name == "b")]["selectedBy"], "the hash key");
        seen.insert(name);
    }
    assert_eq!(seen.len(), 2);
    assert!(explain(&proxy, "http", json!([]))["summary"].to_string().contains("one of 2 servers"));
}

#[test]
fn explain_skips_a_full_server_with_strategy_first() {
    for protocol in ["http", "tcp"] {
        let [a, b] = upstreams();
        let proxy = start_proxy(&routes(
            protocol,
            "strategy: first,",
            [(&a, "maxConnections: 1"), (&b, "")],
        ));
        let selects = |upstream: &MockUpstream| {
            explain(&proxy, protocol, json!([]))["summary"]
                .to_string()
                .contains(&upstream.address().to_string())
        };
        assert!(selects(&a));
        a.set_paused(true);
        let _client = send(&proxy, "A: b");
        eventually("the second server is selected", || selects(&b));
        assert_eq!(proxy.body_or_status("x"), "b");
    }
}

#[test]
fn outlier_server_shows_as_ejected_in_the_api_and_ineligible_in_explain() {
    let [a, b] = upstreams();
    a.set_reply_override(Some(MockReply { status: Some(500), ..MockReply::default() }));
    let proxy = start_proxy(&routes("http", "outlierDetection: {},", [(&a, ""), (&b, "")]));
    eventually("the server is ejected", || {
        proxy.get("x", "/");
        service(&proxy, "http", "/servers")[0]["ejected"] == true
    });
    assert_eq!(service(&proxy, "http", "/servers")[0]["health"]["code"], "upstream-ejected");
    assert_eq!(explain(&proxy, "http", json!([]))["servers"][0]["candidate"], false);
}

#[test]
fn dashboard_shows_the_backup_on_standby_and_the_failed_primary_as_unreachable() {
    let Some(mut browser) = Browser::start() else { return };
    for protocol in ["http", "tcp"] {
        let ([a, b], closed) = (upstreams(), ReservedPort::reserve().expect("a free port"));
        let routes = routes(protocol, "", [(&a, "maxConnections: 5"), (&b, "backup: true")]);
        let proxy =
            start_proxy(&routes.replace(&a.address().to_string(), &closed.address().to_string()));
        browser
            .navigate(&format!("http://{}/dashboard/#/{protocol}/services/s%40file", proxy.api()));
        for text in ["backup, on standby", "0 of 5 in use", "0 queued"] {
            browser.wait_for_text(text);
        }
        assert_eq!(proxy.body_or_status("x"), "b");
        browser.wait_for_text("Unreachable");
        assert_eq!(browser.take_page_errors(), [""; 0]);
        browser.navigate("about:blank");
    }
}

fn upstreams() -> [MockUpstream; 2] {
    ["a", "b"].map(|name| {
        let spec = UpstreamSpec { name: name.to_owned(), ..UpstreamSpec::default() };
        MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream")
    })
}

fn routes(protocol: &str, options: &str, servers: [(&MockUpstream, &str); 2]) -> String {
    let (rule, key) = match protocol {
        "http" => ("PathPrefix(`/`)", "url: 'http://"),
        _ => ("HostSNI(`*`)", "address: '"),
    };
    let [a, b] = servers.map(|(it, options)| format!("{{{key}{}', {options}}}", it.address()));
    format!(
        "{protocol}:
  routers: {{r: {{entryPoints: [web], rule: '{rule}', service: s}}}}
  services: {{s: {{loadBalancer: {{{options} servers: [{a}, {b}]}}}}}}"
    )
}

fn send(proxy: &RunningProxy, header: &str) -> RawClientConnection {
    let mut client = proxy.connect();
    client.send(format!("GET / HTTP/1.1\r\nHost: x\r\n{header}\r\n\r\n").as_bytes());
    client
}

fn service(proxy: &RunningProxy, protocol: &str, suffix: &str) -> Value {
    let path = format!("/api/{protocol}/services/s@file{suffix}");
    serde_json::from_str(&get(proxy.api(), "localhost", &path).1).expect("JSON")
}

fn explain(proxy: &RunningProxy, protocol: &str, headers: Value) -> Value {
    let body =
        json!({"url": format!("{protocol}://{}/", proxy.web()), "headers": headers}).to_string();
    let mut client = RawClientConnection::connect(proxy.api()).expect("a connection");
    let head = "POST /api/explain HTTP/1.1\r\nHost: localhost\r\nContent-Length";
    client.send(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes());
    serde_json::from_str(&client.read_response().expect("a response").body).expect("JSON")
}
