//! A kind that the role denies holds back only the routes that need it.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::running_proxy::{RunningProxy, get};
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually_within;

use crate::binary::ferrovia;

#[test]
fn native_lb_needs_no_endpoint_slices() {
    let cluster = Cluster::denying("endpointslices");
    cluster.add_ingress("native.test", "/", "native", json!({}));
    let proxy = cluster.start_proxy();
    proxy.wait_for_response("native.test", "pod");
    wait_until_ready(&proxy);

    cluster.add_ingress("pods.test", "/", "pods", json!({}));
    cluster.add_ingress("later.test", "/", "native", json!({}));
    proxy.wait_for_response("later.test", "pod");
    assert_eq!([proxy.body_or_status("pods.test"), ping(&proxy)], ["503", "200"]);
}

#[test]
fn node_is_unready_until_the_role_allows_what_a_route_needs() {
    let cluster = Cluster::denying("endpointslices");
    cluster.add_ingress("native.test", "/", "native", json!({}));
    cluster.add_ingress("pods.test", "/", "pods", json!({}));
    let proxy = cluster.start_proxy();
    proxy.wait_for_response("native.test", "pod");
    eventually_within("the cause", TIMEOUT, || proxy.log().contains("cannot list endpointslices"));
    assert_eq!([proxy.body_or_status("pods.test"), ping(&proxy)], ["503", "503"]);

    cluster.api.deny_resources(&[]);
    wait_until_ready(&proxy);
    proxy.wait_for_response("pods.test", "pod");
}

#[test]
fn node_becomes_ready_and_writes_statuses_when_the_last_held_back_route_is_deleted() {
    let cluster = Cluster::denying("endpointslices");
    cluster.add_ingress("native.test", "/", "native", json!({}));
    cluster.add_ingress("pods.test", "/", "pods", json!({}));
    let proxy = cluster.start_proxy();
    proxy.wait_for_response("native.test", "pod");
    cluster.api.delete("ingresses", "shop/pods.test-pods");
    wait_until_ready(&proxy);
    eventually_within("the status", TIMEOUT, || {
        cluster.api.get("ingresses", "shop/native.test-native")["status"].is_object()
    });
}

#[test]
fn route_to_another_provider_needs_no_services() {
    let cluster = Cluster::denying("services");
    let internal = json!({"kind": "TraefikService", "name": "noop@internal"});
    let routes = json!([
        {"match": "Host(`noop.test`)", "services": [internal]},
        {"match": "Host(`pods.test`)", "services": [{"name": "pods", "port": 80}]},
    ]);
    cluster.apply("ingressroutes", "both", json!({"routes": routes}));
    let proxy = cluster.start_proxy();
    proxy.wait_for_response("noop.test", "418");
    assert_eq!([proxy.body_or_status("pods.test"), ping(&proxy)], ["503", "503"]);
}

#[test]
fn held_back_route_with_an_allowlist_fails_closed() {
    let cluster = Cluster::denying("endpointslices");
    cluster.apply("middlewares", "office", json!({"ipAllowList": {"sourceRange": ["192.0.2.1"]}}));
    let annotations = json!({format!("{PREFIX}router.middlewares"): "shop-office@kubernetescrd"});
    cluster.add_ingress("a.test", "/admin", "pods", annotations);
    cluster.add_ingress("a.test", "/", "native", json!({}));
    let route = json!({
        "match": "Host(`a.test`) && PathPrefix(`/staff`)",
        "middlewares": [{"name": "office"}],
        "services": [{"name": "pods", "port": "http"}],
    });
    cluster.apply("ingressroutes", "staff", json!({"routes": [route]}));
    let mut proxy = cluster.start_proxy();
    proxy.wait_for_config(&["shop-office@kubernetescrd"], &[]);
    proxy.wait_for_response("a.test", "pod");
    assert_eq!(["/admin", "/staff"].map(|path| proxy.get("a.test", path).0), ["403", "403"]);
}

#[test]
fn traefik_service_keeps_its_allowlist_and_delays_readiness_only_while_a_route_uses_it() {
    let cluster = Cluster::denying("endpointslices");
    cluster.apply("middlewares", "office", json!({"ipAllowList": {"sourceRange": ["192.0.2.1"]}}));
    let member = json!({"name": "pods", "port": "http", "middlewares": [{"name": "office"}]});
    cluster.apply("traefikservices", "admin", json!({"weighted": {"services": [member]}}));
    let route = json!({
        "match": "Host(`a.test`) && PathPrefix(`/admin`)",
        "services": [{"kind": "TraefikService", "name": "admin"}],
    });
    cluster.apply("ingressroutes", "admin", json!({"routes": [route]}));
    cluster.add_ingress("a.test", "/", "native", json!({}));
    let mut proxy = cluster.start_proxy();
    proxy.wait_for_config(&["shop-office@kubernetescrd"], &[]);
    proxy.wait_for_response("a.test", "pod");
    assert_eq!([proxy.get("a.test", "/admin").0, ping(&proxy)], ["403", "503"]);

    cluster.api.delete("ingressroutes", "shop/admin");
    wait_until_ready(&proxy);
}

#[test]
fn held_back_route_with_client_certificates_fails_closed() {
    let cluster = Cluster::denying("endpointslices");
    let mtls = json!({"clientAuth": {"clientAuthType": "RequireAnyClientCert"}});
    cluster.apply("tlsoptions", "staff", mtls);
    let annotations = json!({format!("{PREFIX}router.tls.options"): "shop-staff@kubernetescrd"});
    cluster.add_ingress("ingress.test", "/", "pods", annotations);
    let mut route =
        json!({"match": "Host(`crd.test`)", "services": [{"name": "pods", "port": "http"}]});
    let tls = json!({"options": {"name": "staff"}});
    cluster.apply("ingressroutes", "staff", json!({"routes": [route], "tls": tls}));
    route["match"] = json!("Path(`/`)");
    route["services"][0]["nativeLB"] = json!(true);
    cluster.apply("ingressroutes", "others", json!({"routes": [route], "tls": {}}));
    cluster.add_ingress("native.test", "/", "native", json!({}));
    let proxy = cluster.start_proxy();
    let is_open = |host: &str| {
        let options = TlsOptions { sni: Some(host.to_owned()), ..TlsOptions::default() };
        let connection = RawClientConnection::connect_tls(proxy.web(), &options);
        let response = connection.expect("a connection").map(|mut open| open.get(host, "/"));
        matches!(response, Some(Ok(response)) if response.status == 200)
    };
    proxy.wait_for_response("native.test", "pod");
    eventually_within("the catch-all route", TIMEOUT, || is_open("other.test"));
    assert_eq!(["ingress.test", "crd.test"].map(is_open), [false, false]);
}

/// One pod behind two Services: `native` uses its cluster IP, and `pods` its EndpointSlice.
struct Cluster {
    api: MockKubernetes,
    _pod: MockUpstream,
}

impl Cluster {
    fn denying(plural: &str) -> Self {
        let reply = vec![MockReply { quiet: true, ..MockReply::default() }];
        let spec = UpstreamSpec { name: "pod".to_owned(), reply, ..UpstreamSpec::default() };
        let pod = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("a server");
        let api = MockKubernetes::start(true);
        api.deny_resources(&[plural]);
        let ports = json!([{"name": "http", "port": pod.address().port()}]);
        for (name, is_native) in [("native", "true"), ("pods", "false")] {
            let metadata = json!({
                "name": name,
                "namespace": "shop",
                "labels": {"kubernetes.io/service-name": name},
                "annotations": {format!("{PREFIX}service.nativelb"): is_native},
            });
            let spec = json!({"ports": ports, "clusterIP": pod.address().ip()});
            api.apply("services", json!({"metadata": metadata, "spec": spec}));
            let endpoints = json!([{"addresses": [pod.address().ip()]}]);
            let slice = json!({"metadata": metadata, "ports": ports, "endpoints": endpoints});
            api.apply("endpointslices", slice);
        }
        Self { api, _pod: pod }
    }

    fn apply(&self, plural: &str, name: &str, spec: Value) {
        let metadata = json!({"name": name, "namespace": "shop"});
        self.api.apply(plural, json!({"metadata": metadata, "spec": spec}));
    }

    fn add_ingress(&self, host: &str, path: &str, service: &str, annotations: Value) {
        let name = format!("{host}-{service}");
        let backend = json!({"service": {"name": service, "port": {"name": "http"}}});
        let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
        let ingress = json!({
            "metadata": {"name": name, "namespace": "shop", "annotations": annotations},
            "spec": {"rules": [{"host": host, "http": {"paths": paths}}]},
        });
        self.api.apply("ingresses", ingress);
    }

    fn start_proxy(&self) -> RunningProxy {
        // A route without ready pods is then left out, so that a broader one could take its requests.
        let access = json!({
            "endpoint": format!("http://{}", self.api.address),
            "token": TOKEN,
            "allowEmptyServices": false,
        });
        let mut providers = json!({"kubernetesIngress": access, "kubernetesCRD": access});
        providers["kubernetesIngress"]["ingressEndpoint"] = json!({"ip": "203.0.113.7"});
        ferrovia().providers(providers).start_listening()
    }
}

fn ping(proxy: &RunningProxy) -> String {
    get(proxy.api(), "localhost", "/ping").0
}

fn wait_until_ready(proxy: &RunningProxy) {
    eventually_within("readiness", TIMEOUT, || ping(proxy) == "200");
}

const PREFIX: &str = "traefik.ingress.kubernetes.io/";
const TIMEOUT: Duration = Duration::from_secs(40);
