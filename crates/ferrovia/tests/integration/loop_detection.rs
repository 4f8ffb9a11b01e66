//! Loop detection for services that point back to the proxy itself.

use std::time::Instant;

use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::running_proxy::get;

use crate::binary::ferrovia;

/// Asks a service whose server is the entry point `own`, and expects 508 at once. `host` is that of the entry point.
fn check(host: &str, service: &str) {
    let number = ReservedPort::reserve().expect("a free port").leak();
    let entry_point = json!({"address": format!("{host}:{number}")});
    let text = format!(
        "http:\n  routers:\n    \
         r: {{rule: 'Host(`loop.test`)', service: s}}\n    \
         other: {{rule: 'Host(`other.test`)', service: 'noop@internal'}}\n  services:\n    {}",
        service.replace("OWN", "127.0.0.1:PORT").replace("PORT", &number.to_string())
    );
    let _site = ferrovia().entry_point("own", entry_point).routes(&text).start();
    let own = ([127, 0, 0, 1], number).into();
    let began = Instant::now();
    for _ in 0..3 {
        assert_eq!(get(own, "loop.test", "/").0, "508", "{service}");
    }
    assert!(began.elapsed().as_secs() < 5, "{service}: {:?}", began.elapsed());
    assert_eq!(get(own, "other.test", "/").0, "418", "{service}");
}

#[test]
fn proxy_loop_returns_508() {
    for host in ["127.0.0.1", "[::]"] {
        check(host, "s: {loadBalancer: {servers: [{url: 'http://OWN'}]}}");
        check(host, "s: {loadBalancer: {servers: [{url: 'h2c://OWN'}]}}");
    }
}

#[test]
fn detected_loop_does_not_trigger_failover() {
    let one = "one: {loadBalancer: {servers: [{url: 'http://OWN'}]}}";
    let two = "two: {loadBalancer: {servers: [{url: 'http://OWN/'}]}}";
    let failover = "failover: {service: one, fallback: two, errors: {status: ['500-599']}}";
    check("127.0.0.1", &format!("s: {{{failover}}}\n    {one}\n    {two}"));
}

#[test]
fn proxy_loop_through_other_loopback_addresses_is_detected() {
    let is_local = std::net::UdpSocket::bind("127.0.1.1:0").is_ok();
    if !testkit::require_condition("Linux", is_local) {
        return;
    }
    for host in ["0.0.0.0", "[::]"] {
        let servers = "[{url: 'http://127.0.1.1:PORT'}, {url: 'h2c://127.0.2.1:PORT'}]";
        check(host, &format!("s: {{loadBalancer: {{servers: {servers}}}}}"));
    }
}
