use std::net::IpAddr;
use std::time::Instant;

use balance::CoarseInstant;

use super::*;
use crate::compile::CompileOutput;
use crate::rule::TcpConnectionView;
use crate::testing::{compile_config, parse_config};

fn now() -> CoarseInstant {
    CoarseInstant::from_instant(Instant::now())
}

fn compile(yaml: &str, previous: Option<&CompileOutput>) -> CompileOutput {
    compile_config(&parse_config(yaml), previous)
}

/// The server that clients without TLS get one after the other.
fn picks(compiled: &CompileOutput, clients: &[&str]) -> Vec<String> {
    let routes = &compiled.snapshot.entry_points["web"];
    let pick = |client: &&str| {
        let address: IpAddr = client.parse().expect("an address");
        let hello =
            TcpConnectionView { client: address, server_name: "", alpn_protocols: Vec::new() };
        let ConnectionRouteMatch::Tcp(route) = routes.tcp.match_plain(&hello) else {
            panic!("a router")
        };
        let picked = route.service.pick(&super::Layer4Client::new(address, None), now(), &[]);
        picked.map_or("none".to_owned(), |picked| picked.server().address.to_string())
    };
    clients.iter().map(pick).collect()
}

/// Who takes TLS connections with these server names.
fn check(yaml: &str, expected: &[(&str, &str)]) {
    let mut configuration = parse_config(yaml);
    configuration.tls.options.insert("default".to_owned(), Default::default());
    let compiled = compile_config(&configuration, None);
    for (server_name, taker) in expected {
        let hello = TcpConnectionView {
            client: [127, 0, 0, 1].into(),
            server_name,
            alpn_protocols: Vec::new(),
        };
        let found = match compiled.snapshot.entry_points["web"].match_tls(&hello) {
            ConnectionRouteMatch::Http => "http",
            ConnectionRouteMatch::Tcp(route) => &route.name,
            ConnectionRouteMatch::NoMatch => "nobody",
        };
        assert_eq!(found, *taker, "{server_name:?}");
    }
}

const SERVICES: &str = "
  services: {s@x: {loadBalancer: {servers: [{address: 'a:1'}]}}}";

#[test]
fn sni_selects_between_https_and_tcp_routers_on_the_same_entry_point() {
    let tcp = format!(
        "tcp:
  routers:
    named@x: {{entryPoints: [web], rule: 'HostSNI(`a.org`)', service: s, tls: {{}}}}
    both@x: {{entryPoints: [web], rule: 'HostSNI(`b.org`)', service: s, tls: {{passthrough: true}}}}
    broken@x: {{entryPoints: [web], rule: 'HostSNI(`c.org`)', service: s, tls: {{options: none}}}}
    all@x: {{entryPoints: [web], rule: 'HostSNI(`*`)', service: s, tls: {{}}}}{SERVICES}
http:
  services: {{s@x: {{loadBalancer: {{servers: [{{url: 'http://a'}}]}}}}}}
  routers:
    b@x: {{entryPoints: [web], rule: 'Host(`b.org`)', service: s, tls: {{}}}}"
    );
    let named = [("a.org", "named@x"), ("b.org", "http"), ("c.org", "nobody")];
    check(&tcp, &[&named[..], &[("d.org", "all@x"), ("", "all@x")]].concat());
    let paths = "\n    p@x: {entryPoints: [web], rule: 'Path(`/`)', service: s, tls: {}}";
    check(&(tcp + paths), &[&named[..], &[("d.org", "http"), ("", "http")]].concat());
}

#[test]
fn source_hash_is_independent_of_server_order() {
    let yaml = |servers: &str| {
        format!(
            "tcp:
  routers: {{r@x: {{entryPoints: [web], rule: 'HostSNI(`*`)', service: s}}}}
  services: {{s@x: {{loadBalancer: {{strategy: source, servers: [{servers}]}}}}}}"
        )
    };
    let clients: Vec<String> = (0..60).map(|last| format!("192.0.2.{last}")).collect();
    let clients: Vec<&str> = clients.iter().map(String::as_str).collect();
    let first = picks(&compile(&yaml("{address: 'a:1'}, {address: 'b:1'}"), None), &clients);
    let second = picks(&compile(&yaml("{address: 'b:1'}, {address: 'a:1'}"), None), &clients);
    assert_eq!(first, second);
    assert!(first.iter().filter(|server| *server == "a:1").count().abs_diff(30) < 15);
}

#[test]
fn reload_reuses_unchanged_tcp_servers_and_empty_service_selects_no_server() {
    let yaml = |more: &str| {
        format!(
            "tcp:
  routers: {{r@x: {{entryPoints: [web], rule: 'HostSNI(`*`)', service: w}}}}
  services:
    w@x: {{weighted: {{services: [{{name: s}}, {{name: t, weight: 0}}]}}}}
    s@x: {{loadBalancer: {{servers: [{{address: 'a:1'}}]}}}}
    t@x: {{loadBalancer: {{servers: [{more}]}}}}"
        )
    };
    let before = compile(&yaml(""), None);
    let after = compile(&yaml("{address: 'b:1'}"), Some(&before));
    let server = |compiled: &CompileOutput| {
        let info = &compiled.runtime_status.tcp_services["s@x"];
        std::sync::Arc::as_ptr(&info.servers()[0])
    };
    assert_eq!(server(&before), server(&after));
    assert_eq!(picks(&after, &["::1", "::1"]), ["a:1", "a:1"]);
    let empty = "tcp:
  routers: {r@x: {entryPoints: [web], rule: 'HostSNI(`*`)', service: s}}
  services: {s@x: {loadBalancer: {servers: []}}}";
    assert_eq!(picks(&compile(empty, None), &["::1"]), ["none"]);
}

#[test]
fn circular_service_reference_is_rejected() {
    let yaml = "tcp:
  routers: {r@x: {entryPoints: [web], rule: 'HostSNI(`*`)', service: a}}
  services:
    a@x: {weighted: {services: [{name: b}]}}
    b@x: {weighted: {services: [{name: a}]}}";
    let runtime = compile(yaml, None).runtime_status;
    assert_eq!(runtime.tcp_routers["r@x"].errors[0].code, "circular-reference");
}
