//! HTTP/3 clients that read slowly, disconnect early, or connect during a reload or upgrade.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use testkit::wait::eventually;

use crate::binary::ferrovia;
use crate::http3::{Shop, TIMEOUT};

/// A client that has got the beginning of a download, and gives no more room.
fn downloading(then: &[Value]) -> Value {
    let begun = [
        json!({"path": "/hello"}),
        json!({"hold": true}),
        json!({"path": "/large", "enough": 100_000}),
        json!({"pause": true}),
    ];
    let steps = [&begun, then].concat();
    json!({"steps": steps})
}

#[test]
fn cancelled_requests_free_their_stream_slots() {
    let Some(mut shop) = Shop::start(json!({})) else { return };
    let upload = json!({
        "method": "POST", "path": "/hello", "body": ["x"], "unfinished": true, "cancel": true,
    });
    let download = json!({"path": "/large", "cancel": true});
    let mut steps = [vec![upload; 280], vec![download; 20]].concat();
    steps.extend([json!({"path": "/hello"}), json!({"pause": true})]);
    let mut client = shop.begin(json!({"steps": steps, "until_over": true}));
    client.wait_for_pause();
    shop.site.signal("TERM");
    client.go_on();
    let said = client.end();
    assert_eq!(said["answers"][300]["status"], 200, "{said}");
    assert_eq!(said["over"], 0x100, "nothing is under way any more");
    assert!(shop.site.wait_for_exit().success());
}

#[test]
fn every_request_of_a_burst_gets_a_response() {
    let Some(shop) = Shop::start(json!({})) else { return };
    let pause = || vec![json!({"pause": true})];
    let wave = vec![json!({"path": "/hello", "leave": true}); 100];
    let hello = vec![json!({"path": "/hello"})];
    let steps = [hello, pause(), wave, pause(), vec![json!({"rest": true})]].concat();
    let mut client = shop.begin(json!({"steps": steps}));
    client.wait_for_pause();
    // They wait in the socket together.
    shop.site.signal("STOP");
    client.go_on();
    client.wait_for_pause();
    shop.site.signal("CONT");
    client.go_on();
    let said = client.end();
    let answers = said["answers"].as_array().expect("answers");
    assert_eq!(answers.iter().filter(|it| it["body"] == "hello").count(), 101, "{said}");
}

#[test]
fn graceful_shutdown_finishes_downloads() {
    let Some(mut shop) = Shop::start(json!({})) else { return };
    let finish = [json!({"hold": false}), json!({"rest": true})];
    let mut client = shop.begin(downloading(&finish));
    client.wait_for_pause();
    shop.site.signal("TERM");
    eventually("the entry point is closed", || {
        std::net::TcpStream::connect(shop.site.web()).is_err()
    });
    client.go_on();
    let said = client.end();
    assert_eq!(said["answers"][2]["length"], 10 << 20, "{said}");
    assert!(shop.site.wait_for_exit().success());
}

#[test]
fn grace_timeout_expiry_sends_h3_request_cancelled() {
    check_requests_are_canceled("100ms");
    check_requests_are_canceled("1h");
}

fn check_requests_are_canceled(other_timeout: &str) {
    let grace = json!({"transport": {"lifeCycle": {"graceTimeOut": "100ms"}}});
    let Some(mut shop) = Shop::start(grace) else { return };
    let other = json!({"transport": {"lifeCycle": {"graceTimeOut": other_timeout}}});
    shop.site.reload_with(json!({"entryPoints": {"traefik": other}}));
    let mut asked = downloading(&[json!({"rest": true})]);
    asked["until_over"] = true.into();
    let mut client = shop.begin(asked);
    client.wait_for_pause();
    shop.site.signal("TERM");
    client.go_on();
    let said = client.end();
    assert_eq!((&said["answers"][2]["reset"], &said["over"]), (&json!(0x10c), &json!(0x100)));
    shop.site.wait_for_exit();
}

#[test]
fn disabling_and_enabling_http3_keeps_open_connections() {
    let Some(shop) = Shop::start(json!({})) else { return };
    let finish = [json!({"hold": false}), json!({"rest": true})];
    let mut client = shop.begin(downloading(&finish));
    client.wait_for_pause();
    for _ in 0..2 {
        shop.site.reload_with(json!({"entryPoints": {"web": {"http3": null}}}));
        let refused = shop.ask(json!([{"path": "/hello"}]));
        assert_eq!(refused["answers"], json!([]), "on every socket: {refused}");
        shop.site.reload_with(json!({"entryPoints": {"web": {"http3": {}}}}));
        let served = shop.ask(json!([{"path": "/hello"}]));
        assert_eq!(served["answers"][0]["status"], 200, "{served}");
    }
    client.go_on();
    let said = client.end();
    assert_eq!(said["answers"][2]["length"], 10 << 20, "{said}");
}

#[test]
fn rebinding_to_a_wildcard_address_keeps_open_connections() {
    let Some(shop) = Shop::start(json!({})) else { return };
    let finish = [json!({"hold": false}), json!({"rest": true})];
    let mut client = shop.begin(downloading(&finish));
    client.wait_for_pause();
    let any = format!("0.0.0.0:{}", shop.port());
    shop.site.reload_with(json!({"entryPoints": {"web": {"address": any}}}));
    assert_eq!(shop.site.get("shop.test", "/hello").0, "200");
    client.go_on();
    assert_eq!(client.end()["answers"][2]["length"], 10 << 20);
    // Packets to this address reach the old sockets as long as they are there.
    eventually("the new sockets are reached", || {
        shop.ask(json!([{"path": "/hello"}]))["answers"][0]["status"] == 200
    });
}

#[test]
fn second_reuse_port_process_serves_after_the_first_exits() {
    let Some(mut shop) = Shop::start(json!({"reusePort": true})) else { return };
    let file = shop.site.dynamic_dir().join("r.yml");
    let file = std::fs::read_to_string(file).expect("a file");
    let options = json!({"address": shop.site.web(), "reusePort": true, "http3": {}});
    let _next = ferrovia().entry_point("next", options).routes(&file).start();
    shop.site.signal("TERM");
    assert!(shop.site.wait_for_exit().success());
    for _ in 0..5 {
        let said = shop.ask(json!([{"path": "/hello"}, {"path": "/large"}]));
        assert_eq!(said["answers"][1]["length"], 10 << 20, "{}", said["answers"][0]);
    }
}

#[test]
fn failed_udp_bind_is_retried_at_the_next_reload() {
    let Some(shop) = Shop::start(json!({})) else { return };
    shop.site.reload_with(json!({"entryPoints": {"web": {"http3": null}}}));
    let mut other = None;
    eventually("the port is free", || {
        other = std::net::UdpSocket::bind(shop.site.web()).ok();
        other.is_some()
    });
    shop.site.reload_with(json!({"entryPoints": {"web": {"http3": {}}}}));
    assert!(shop.site.log().contains("HTTP/3 is disabled"));
    assert_eq!(shop.site.get("shop.test", "/hello").0, "200");
    drop(other);
    shop.site.reload_with(json!({}));
    let served = shop.ask(json!([{"path": "/hello"}]));
    assert_eq!(served["answers"][0]["status"], 200, "{served}");
}

#[test]
fn stalled_uploads_do_not_block_other_requests() {
    let Some(mut shop) = Shop::start(json!({})) else { return };
    // The kernel accepts connections for it, and takes little of what comes.
    let server = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    server.set_recv_buffer_size(4096).expect("a setting");
    server.bind(&std::net::SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).expect("a port");
    server.listen(64).expect("a listener");
    let address = server.local_addr().ok().and_then(|it| it.as_socket()).expect("an address");
    let file = format!(
        "http:
  routers: {{stuck: {{rule: Path(`/stuck`), priority: 100, service: stuck, tls: {{}}}}}}
  services: {{stuck: {{loadBalancer: {{servers: [{{url: 'http://{address}'}}]}}}}}}
"
    );
    shop.site.apply_file("stuck.yml", &file);
    shop.site.wait_for_config(&["stuck@file"], &[]);
    let upload = json!({"method": "POST", "path": "/stuck", "body": [8_000_000], "leave": true});
    let mut steps = vec![upload; 8];
    // Their heads may come before the bodies do.
    steps.extend([json!({"path": "/hello"}), json!({"pause": true}), json!({"path": "/hello"})]);
    let mut client = shop.begin(json!({"steps": steps}));
    client.wait_for_pause();
    client.go_on();
    let said = client.end();
    assert_eq!(
        (&said["answers"][8]["status"], &said["answers"][10]["status"]),
        (&200.into(), &200.into())
    );
}

#[test]
fn raised_max_concurrent_streams_applies_to_http3() {
    let Some(shop) = Shop::start(json!({"http2": {"maxConcurrentStreams": 600}})) else { return };
    let waiting = json!({
        "method": "POST", "path": "/hello", "body": ["x"], "unfinished": true, "leave": true,
    });
    let mut steps = vec![waiting; 500];
    steps.push(json!({"path": "/hello"}));
    let said = shop.ask(json!(steps));
    assert_eq!(said["answers"][500]["status"], 200, "{}", said["answers"][500]);
}

#[test]
fn connection_migration_keeps_the_original_client_ip() {
    let Some(shop) = Shop::start(json!({})) else { return };
    let get = json!({"path": "/hello"});
    let said = shop.ask(json!([get, {"move": "127.0.0.2"}, get]));
    assert_eq!(said["answers"][2]["status"], 200, "{said}");
    for request in shop.log.wait_and_take(2, TIMEOUT) {
        let client = request.headers.iter().find(|(name, _)| name == "X-Forwarded-For");
        assert_eq!(client.map(|(_, address)| &**address), Some("127.0.0.1"));
    }
}

#[test]
fn write_timeout_resets_a_response_blocked_by_flow_control() {
    let timeouts = json!({"transport": {"respondingTimeouts": {"writeTimeout": "200ms"}}});
    let Some(shop) = Shop::start(timeouts) else { return };
    // The first response uses up the credit at once, because it is less than the send window.
    let large = json!({"path": "/large", "enough": 19_500});
    let steps = json!([{"hold": true}, large, {"path": "/nothing"}]);
    let said = shop.begin(json!({"credit": 20_000, "steps": steps})).end();
    assert_eq!(said["answers"][2]["reset"], 0x102, "{}", said["answers"][2]);
}

#[test]
fn read_timeout_ends_a_request_whose_body_stalls() {
    let timeouts = json!({"transport": {"respondingTimeouts": {"readTimeout": "1s"}}});
    let Some(shop) = Shop::start(timeouts) else { return };
    let steps = json!([{"method": "POST", "path": "/up", "body": ["abc"], "unfinished": true}]);
    let answer = &shop.ask(steps)["answers"][0];
    assert_eq!(answer["status"], 408, "{answer}");
}
