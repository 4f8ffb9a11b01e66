//! The Kubernetes providers. Each site has a route, a Service and an EndpointSlice.

use anyhow::Result;
use serde_json::{Value, json};
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};

use super::sites::{Site, Sites};
use super::sources::RunningSource;
use crate::proxy_fixture::ProxyFixture;

pub(super) fn start_ingress(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    Ok(start_ingresses(sites, "traefik.io/ingress-controller"))
}

pub(super) fn start_ingress_nginx(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    Ok(start_ingresses(sites, "k8s.io/ingress-nginx"))
}

fn start_ingresses(sites: Sites, controller: &str) -> RunningSource<'static> {
    let cluster = MockKubernetes::start(true);
    let class = json!({"metadata": {"name": "nginx"}, "spec": {"controller": controller}});
    cluster.apply("ingressclasses", class);
    add_routes(cluster, sites, "ingresses", |site| {
        let backend = json!({"service": {"name": site.name, "port": {"number": 80}}});
        let path = json!({"path": site.path, "pathType": "Exact", "backend": backend});
        let rule = json!({"host": site.hostname, "http": {"paths": [path]}});
        json!({"ingressClassName": "nginx", "rules": [rule]})
    })
}

pub(super) fn start_crd(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    Ok(add_routes(MockKubernetes::start(true), sites, "ingressroutes", |site| {
        let services = json!([{"name": site.name, "port": 80}]);
        json!({"routes": [{"kind": "Rule", "match": site.rule(), "services": services}]})
    }))
}

pub(super) fn start_gateway(fixture: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let cluster = MockKubernetes::start(true);
    let class = json!({"controllerName": "traefik.io/gateway-controller"});
    cluster.apply("gatewayclasses", json!({"metadata": {"name": "own"}, "spec": class}));
    let listener = json!({"name": "web", "protocol": "HTTP", "port": fixture.web_address().port()});
    let gateway = json!({"gatewayClassName": "own", "listeners": [listener]});
    cluster.apply("gateways", object("gateway", gateway));
    Ok(add_routes(cluster, sites, "httproutes", |site| {
        let rule = json!({
            "matches": [{"path": {"type": "Exact", "value": site.path}}],
            "backendRefs": [{"name": site.name, "port": 80}],
        });
        json!({"parentRefs": [{"name": "gateway"}], "hostnames": [site.hostname], "rules": [rule]})
    }))
}

fn add_routes(
    cluster: MockKubernetes,
    sites: Sites,
    resource_type: &'static str,
    route_spec: fn(&Site) -> Value,
) -> RunningSource<'static> {
    let settings = json!({"endpoint": format!("http://{}", cluster.address), "token": TOKEN});
    sites.all(0).for_each(|site| add_service(&cluster, &site));
    let apply =
        move |site: Site| cluster.apply(resource_type, object(&site.name, route_spec(&site)));
    sites.unchanging().for_each(&apply);
    RunningSource::new(settings, move |version| {
        apply(sites.site(0, version));
        Ok(())
    })
}

fn add_service(cluster: &MockKubernetes, site: &Site) {
    cluster.apply("services", object(&site.name, json!({"ports": [{"port": 80}]})));
    let labels = json!({"kubernetes.io/service-name": site.name});
    let slice = json!({
        "metadata": {"name": site.name, "namespace": NAMESPACE, "labels": labels},
        "addressType": "IPv4",
        "ports": [{"name": "", "port": site.upstream.port()}],
        "endpoints": [{"addresses": [site.upstream.ip()], "conditions": {"ready": true}}],
    });
    cluster.apply("endpointslices", slice);
}

fn object(name: &str, spec: Value) -> Value {
    json!({"metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
}

const NAMESPACE: &str = "sites";
