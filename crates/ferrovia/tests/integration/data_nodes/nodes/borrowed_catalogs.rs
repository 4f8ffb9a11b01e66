//! A control node that cannot read a shared catalog borrows its routes from a ready peer.

use serde_json::{Value, json};
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::wait::eventually_within;

use super::{Node, OPEN, sites};
use crate::data_nodes::LIMIT;

/// Two control nodes with one site in a file. Each reads its own API server, so that one can fail.
fn pair(servers: &[MockKubernetes; 2]) -> [Node; 2] {
    let mut nodes = ["one", "two"].map(Node::control);
    let peers = json!([nodes[0].address(), nodes[1].address()]);
    for (node, server) in nodes.iter_mut().zip(servers) {
        node.settings["cluster"]["peers"] = peers.clone();
        node.settings["ping"] = json!({"manualRouting": true});
        node.settings["providers"]["kubernetesCRD"] =
            json!({"endpoint": format!("http://{}", server.address), "token": TOKEN});
        deploy(node, "first");
    }
    nodes
}

fn deploy(node: &Node, site: &str) {
    let mut routes = sites(&[]);
    routes["http"]["services"]["page"] = json!({"answer": {"status": 200}});
    routes["http"]["routers"] = json!({
        site: {"rule": format!("Host(`{site}.test`)"), "service": "page"},
        "ping": {"rule": "Host(`ping.test`)", "service": "ping@internal"},
    });
    node.write("dynamic.yml", routes.to_string());
}

fn apply(server: &MockKubernetes, plural: &str, name: &str, spec: Value) {
    server.apply(plural, json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec}));
}

fn add_site(server: &MockKubernetes, name: &str, middlewares: Value, mut spec: Value) {
    spec["routes"] = json!([{
        "kind": "Rule",
        "match": format!("Host(`{name}.test`)"),
        "middlewares": middlewares,
        "services": [{"kind": "TraefikService", "name": "noop@internal"}],
    }]);
    apply(server, "ingressroutes", name, spec);
}

fn is_open_over_tls(node: &Node, host: &str) -> bool {
    let options = TlsOptions { sni: Some(host.to_owned()), ..TlsOptions::default() };
    let connection = RawClientConnection::connect_tls(node.web.address(), &options);
    let response = connection.expect("a connection").map(|mut open| open.get(host, "/"));
    matches!(response, Some(Ok(response)) if response.status == OPEN)
}

#[test]
fn node_serves_a_peers_routes_with_access_control_until_its_provider_recovers() {
    let servers = [(); 2].map(|()| MockKubernetes::start(true));
    let [mut one, mut two] = pair(&servers);
    let [working, failing] = &servers;
    let mtls = json!({"clientAuth": {"clientAuthType": "RequireAnyClientCert"}});
    apply(working, "tlsoptions", "default", mtls);
    apply(working, "middlewares", "office", json!({"ipAllowList": {"sourceRange": ["192.0.2.1"]}}));
    add_site(working, "shop", json!([]), json!({}));
    servers.iter().for_each(|server| add_site(server, "vault", json!([]), json!({"tls": {}})));
    failing.set_down(true);
    let mut data = Node::data(&[one.address(), two.address()]);
    one.start();
    data.start();
    data.wait_for_status("shop", OPEN);

    two.start();
    two.wait_for_status("ping", 200);
    assert_eq!(two.status("shop"), OPEN);
    add_site(working, "shop", json!([{"name": "office"}]), json!({}));
    two.wait_for_status("shop", 403);

    one.kill();
    deploy(&two, "second");
    data.wait_for_status("second", 200);
    for node in [&two, &data] {
        assert_eq!(node.status("shop"), 403);
        assert!(!is_open_over_tls(node, "vault.test"));
    }

    failing.set_down(false);
    for node in [&two, &data] {
        node.wait_for_status("shop", 404);
        eventually_within("the catalog's TLS options", LIMIT, || {
            is_open_over_tls(node, "vault.test")
        });
    }
}

#[test]
fn node_whose_role_denies_services_borrows_routes_and_removes_none_from_data_nodes() {
    let servers = [(); 2].map(|()| MockKubernetes::start(true));
    let [mut one, mut two] = pair(&servers);
    for server in &servers {
        apply(server, "services", "app", json!({"ports": [{"port": 80}]}));
        let route =
            json!({"match": "Host(`shop.test`)", "services": [{"name": "app", "port": 80}]});
        apply(server, "ingressroutes", "shop", json!({"routes": [route]}));
    }
    add_site(&servers[0], "blog", json!([]), json!({}));
    servers[1].deny_resources(&["services"]);
    let mut data = Node::data(&[one.address(), two.address()]);
    one.start();
    data.start();
    data.wait_for_status("blog", OPEN);
    two.start();
    two.wait_for_status("ping", 200);
    eventually_within("the cause", LIMIT, || two.log().contains("cannot list services"));

    one.kill();
    deploy(&two, "second");
    data.wait_for_status("second", 200);
    assert_eq!([two.status("blog"), data.status("blog")], [OPEN, OPEN]);
}

#[test]
fn node_stays_unready_if_it_cannot_build_a_route_received_from_a_peer() {
    let servers = [(); 2].map(|()| MockKubernetes::start(true));
    let [mut one, mut two] = pair(&servers);
    one.settings["entryPoints"]["extra"] = json!({"address": "127.0.0.1:0"});
    add_site(&servers[0], "shop", json!([]), json!({"entryPoints": ["extra"]}));
    servers[1].set_down(true);
    one.start();
    eventually_within("a revision", LIMIT, || one.entry_of("one")["revision"].is_string());
    two.start();
    eventually_within("the reason", LIMIT, || two.log().contains("another node serves"));
    eventually_within("a response", LIMIT, || two.status("first") != 0);
    assert_eq!([two.status("first"), two.status("ping")], [200, 503]);
}

#[test]
fn all_nodes_become_ready_if_none_can_reach_the_kubernetes_api() {
    let servers = [(); 2].map(|()| MockKubernetes::start(true));
    servers.iter().for_each(|server| server.set_down(true));
    let mut nodes = pair(&servers);
    nodes.iter_mut().for_each(Node::start);
    nodes.iter().for_each(|node| node.wait_for_status("ping", 200));
}
