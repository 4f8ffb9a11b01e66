//! Tests that translate Ingresses to routers.

use config::decode_dynamic::DecodedConfig;
use config::dynamic::{ApiOrder, HttpConfiguration, Router};

use provider_api::InstanceFailure;

use super::*;
use crate::object_store::{ClusterState, DependencySet, ObjectChange};
use crate::translator::{CLOSED, TranslationCache, with_closed_routers};

/// What becomes of some objects of the namespace `shop`, which has the Service `web` too.
fn translate(
    settings: &Settings,
    objects: &[(Kind, &str, Value)],
) -> (HttpConfiguration, Vec<String>) {
    let (mut http, mut told) = (HttpConfiguration::default(), Vec::new());
    for content in translate_parts(settings, objects) {
        http.routers.extend(with_closed_routers(&content).http.routers);
        http.services.extend(content.configuration.http.services.clone());
        told.extend(content.diagnostics.iter().map(|found| found.message.clone()));
    }
    (http, told)
}

fn translate_parts(
    settings: &Settings,
    objects: &[(Kind, &str, Value)],
) -> Vec<Arc<DecodedConfig>> {
    let mut cluster = ClusterState::default();
    let service = json!({"spec": {"type": "ExternalName", "externalName": "web.test"}});
    let service = (Kind::Service, "web", service);
    cluster.apply(objects.iter().chain([&service]).map(|(kind, name, object)| {
        let mut object = object.clone();
        object["metadata"]["name"] = (*name).into();
        object["metadata"]["namespace"] = "shop".into();
        ObjectChange::Set(Arc::new(Object::parse(*kind, object).expect("an object")))
    }));
    let mut parts = TranslationCache::new(IngressTranslator(settings, None));
    parts.refresh(&cluster, &DependencySet::default());
    let contents = parts.sources().into_iter().map(|source| source.content);
    contents.map(|content| content.expect("a translation always has a result")).collect()
}

fn settings() -> Settings {
    Settings { allow_external_name_services: true, ..Settings::default() }
}

/// An Ingress with these annotations, and paths of a host.
fn ingress(annotations: Value, host: &str, paths: &[(&str, &str)]) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let path =
        |(path, kind): &(&str, &str)| json!({"path": path, "pathType": kind, "backend": backend});
    let paths: Vec<Value> = paths.iter().map(path).collect();
    let rules = json!([{"host": host, "http": {"paths": paths}}]);
    json!({"metadata": {"annotations": annotations}, "spec": {"rules": rules}})
}

fn order(router: &Router) -> &ApiOrder {
    router.claim.as_ref().and_then(|claim| claim.order.as_ref()).expect("an order")
}

#[test]
fn an_annotation_outside_the_known_sections_is_reported() {
    let annotations = json!({"traefik.ingress.kubernetes.io/routers.priority": "5"});
    let admin = ingress(annotations, "a.test", &[("/admin", "Prefix")]);
    let (http, messages) = translate(&settings(), &[(Kind::Ingress, "admin", admin)]);
    assert_eq!(http.routers.values().next().map(|it| &*it.service), Some("shop-web-80"));
    assert!(matches!(&messages[..], [it] if it.contains("routers.priority")), "{messages:?}");
}

#[test]
fn guard_of_a_location_in_a_snippet_closes_only_that_path() {
    let snippet = "location /admin { deny all; } location = /metrics { allow ::1; deny all; }";
    let annotations = json!({"nginx.ingress.kubernetes.io/server-snippet": snippet});
    let site = ingress(annotations, "a.test", &[("/", "Prefix")]);
    let (http, messages) = translate(&settings(), &[(Kind::Ingress, "site", site)]);
    let mut routers = Vec::from_iter(http.routers.values().map(|it| (&*it.rule, &*it.service)));
    routers.sort_unstable();
    assert_eq!(
        routers,
        [
            (r#"Host("a.test") && Path("/metrics")"#, CLOSED),
            (r#"Host("a.test") && PathPrefix("/")"#, "shop-web-80"),
            (r#"Host("a.test") && PathPrefix("/admin")"#, CLOSED),
        ]
    );
    assert!(messages.iter().any(|it| it.contains("access to /admin")), "{messages:?}");
}

#[test]
fn ignored_guard_closes_an_ingress_unless_a_middleware_replaces_it() {
    let check = |key: &str, value: &str, middleware: Value, expected: &str| {
        let own = "traefik.ingress.kubernetes.io/router.middlewares";
        let site =
            ingress(json!({key: value, own: "shop-m@kubernetescrd"}), "a.test", &[("/", "Prefix")]);
        let objects =
            [(Kind::Ingress, "site", site), (Kind::Middleware, "m", json!({"spec": middleware}))];
        let (http, _) = translate(&settings(), &objects);
        assert_eq!(http.routers.values().next().map(|it| &*it.service), Some(expected), "{key}");
    };
    let allowlist = "nginx.ingress.kubernetes.io/whitelist-source-range";
    check(allowlist, "192.0.2.1", json!({"compress": {}}), CLOSED);
    check(allowlist, "192.0.2.1", json!({"basicAuth": {}}), "shop-web-80");
    check(allowlist, "0.0.0.0/0,::/0", json!({"compress": {}}), "shop-web-80");
    check(
        "traefik.ingress.kubernetes.io/routers.middlewares",
        "a@file",
        json!({"compress": {}}),
        CLOSED,
    );
}

#[test]
fn path_with_unresolved_access_annotations_fails_closed() {
    let check = |annotation: &str, service: &str, expected: Option<&str>| {
        let annotation = format!("traefik.ingress.kubernetes.io/router.{annotation}");
        let annotations = json!({annotation.as_str(): "shop-login@kubernetescrd"});
        let mut admin = ingress(annotations, "a.test", &[("/admin", "Prefix")]);
        admin["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] =
            service.into();
        let (http, _) = translate(&settings(), &[(Kind::Ingress, "admin", admin)]);
        let found = http.routers.values().next().map(|router| &*router.service);
        assert_eq!(found, expected, "{annotation} {service}");
    };
    check("middlewares", "web", Some("shop-web-80"));
    check("middlewares", "gone", Some("shop-gone-80"));
    check("middleware", "web", Some(CLOSED));
    for unknown in ["entrypoint", "EntryPoint", "auth", "rule", "tls.mtls", "tls..options"] {
        check(unknown, "web", Some(CLOSED));
    }
    for harmless in ["description", "certresolver", "observability.logs", "tls.domains.0.san"] {
        check(harmless, "web", Some("shop-web-80"));
    }
    check("description", "gone", Some("shop-gone-80"));
}

#[test]
fn public_path_with_an_invalid_backend_is_closed() {
    let check = |backend: Value| {
        let mut old = ingress(json!({}), "a.test", &[("/old", "Prefix")]);
        old["spec"]["rules"][0]["http"]["paths"][0]["backend"] = backend;
        let (http, _) = translate(&settings(), &[(Kind::Ingress, "old", old)]);
        assert_eq!(Vec::from_iter(http.routers.values().map(|it| it.is_unreadable)), [true]);
    };
    check(json!({"resource": {"kind": "Bucket", "name": "files"}}));
    check(json!({"service": {"name": "web", "port": {"name": "gone"}}}));
}

#[test]
fn entry_point_of_a_gateway_serves_only_its_namespace() {
    let check = |listed: &str, expected: Option<&[&str]>| {
        let annotations = json!({"traefik.ingress.kubernetes.io/router.entrypoints": listed});
        let objects = [(Kind::Ingress, "a", ingress(annotations, "a.test", &[("/", "Prefix")]))];
        let (http, _) = translate(&settings(), &objects);
        assert_eq!(json!(http.routers.values().next().map(|it| &it.entry_points)), json!(expected));
    };
    check("shop/gw/80", Some(&["shop/gw/80"]));
    check("ops/gw/80,web", Some(&["web"]));
    check("ops/gw/80", None);
}

#[test]
fn an_annotation_sets_a_router_timeout() {
    let annotations =
        json!({"traefik.ingress.kubernetes.io/router.respondingtimeouts.writetimeout": "5s"});
    let objects = [(Kind::Ingress, "a", ingress(annotations, "a.test", &[("/", "Prefix")]))];
    let (http, _) = translate(&settings(), &objects);
    let timeouts = http.routers.values().find_map(|router| router.responding_timeouts);
    assert_eq!(json!(timeouts), json!({"writeTimeout": "5s"}));
}

#[test]
fn exact_paths_outrank_prefixes() {
    let check = |settings: &Settings| {
        let paths = [("/api", "Prefix"), ("/api", "Exact"), ("/other", "Exact")];
        let objects = [(Kind::Ingress, "a", ingress(json!({}), "a.test", &paths))];
        let (http, _) = translate(settings, &objects);
        let of = |rule: &str| {
            let router = http.routers.values().find(|router| router.rule.contains(rule));
            router.expect("a router")
        };
        assert!(order(of("&& Path(\"/api\")")).outranks(order(of("PathPrefix"))));
        assert_eq!(of("&& Path(\"/api\")").priority, 0);
    };
    check(&settings());
    check(&Settings { strict_prefix_matching: true, ..settings() });
}

#[test]
fn host_and_path_precedence_holds_across_ingresses() {
    let check = |first: (&str, &str, &str), second: (&str, &str, &str)| {
        let ingress = |(host, path, kind)| ingress(json!({}), host, &[(path, kind)]);
        let objects = [(Kind::Ingress, "1", ingress(first)), (Kind::Ingress, "2", ingress(second))];
        let (http, _) = translate(&settings(), &objects);
        let of = |name: &str| {
            let router = http.routers.iter().find(|(router, _)| router.starts_with(name));
            order(router.expect("a router").1)
        };
        assert!(of("shop-1-").outranks(of("shop-2-")), "{:?}", http.routers);
    };
    check(("a.test", "/foo", "Exact"), ("a.test", "/foo", "Prefix"));
    check(("a.test", "/foo/bar", "Exact"), ("a.test", "/foo/ba", "Prefix"));
    check(("a.wild.test", "/", "Prefix"), ("*.wild.test", "/api/v1", "Prefix"));
    check(("a.wild.test", "/x", "Exact"), ("*.wild.test", "/x", "Exact"));
}

#[test]
fn router_names_do_not_collide_within_namespace() {
    let first = ingress(json!({}), "api.example.com", &[("/", "Prefix")]);
    let second = ingress(json!({}), "example.com", &[("/", "Prefix")]);
    let objects = [(Kind::Ingress, "app", first), (Kind::Ingress, "app-api", second)];
    assert_eq!(translate(&settings(), &objects).0.routers.len(), 2);
}

#[test]
fn missing_ingress_class_object_is_tolerated_only_for_partial_manifests() {
    let object = json!({"metadata": {"name": "a"}, "spec": {"ingressClassName": "ferrovia"}});
    let object = Object::parse(Kind::Ingress, object).expect("an Ingress");
    let is_ours = |is_partial: bool| {
        let mut cluster = ClusterState::default();
        cluster.is_partial = is_partial;
        IngressTranslator(&settings(), None).matches_class(&ClusterView::new(&cluster), &object)
    };
    assert_eq!([false, true].map(is_ours), [false, true]);
}

#[test]
fn published_service_is_watched_in_its_own_namespace() {
    let endpoint = config::static_config::IngressEndpoint {
        published_service: "ferrovia/ferrovia".to_owned(),
        ..Default::default()
    };
    let namespaces = vec!["shop".to_owned()];
    let settings = Settings { ingress_endpoint: Some(endpoint), namespaces, ..settings() };
    let queries = watch_queries(&settings, None);
    assert!(queries.iter().any(|it| it.kind == Kind::Service && it.namespace == "ferrovia"));
    let (_, told) = translate(&settings, &[]);
    assert_eq!(
        told,
        ["Service ferrovia/ferrovia not found, so no address is published for Ingresses"]
    );
}

#[test]
fn the_internal_ips_of_nodes_are_published() {
    let addresses = json!([
        {"type": "ExternalIP", "address": "203.0.113.7"},
        {"type": "InternalIP", "address": "10.0.0.7"},
    ]);
    let node = json!({"metadata": {"name": "one"}, "status": {"addresses": addresses}});
    let settings = Settings { report_node_internal_ips: true, ..Settings::default() };
    let published = |cluster: &ClusterState| {
        IngressTranslator(&settings, None).status_addresses(&ClusterView::new(cluster))
    };
    let mut cluster = ClusterState::default();
    assert_eq!(published(&cluster), None);
    cluster.apply([ObjectChange::Set(Arc::new(Object::parse(Kind::Node, node).expect("a node")))]);
    assert_eq!(published(&cluster), Some(vec![json!({"ip": "10.0.0.7"})]));
}

#[test]
fn unready_pod_is_a_failure_but_scaling_to_zero_is_only_unexplained() {
    let settings = Settings { allow_empty_services: false, ..Settings::default() };
    let mut parts = TranslationCache::new(IngressTranslator(&settings, None));
    let mut cluster = ClusterState::default();
    let set = |kind, mut object: Value| {
        let labels = json!({"kubernetes.io/service-name": "web"});
        object["metadata"] = json!({"name": "web", "namespace": "shop", "labels": labels});
        ObjectChange::Set(Arc::new(Object::parse(kind, object).expect("an object")))
    };
    cluster.apply([
        set(Kind::Ingress, ingress(json!({}), "a.test", &[("/", "Prefix")])),
        set(Kind::Service, json!({"spec": {"ports": [{"port": 80}]}})),
    ]);
    let pod = |ready| json!([{"addresses": ["10.0.0.1"], "conditions": {"ready": ready, "serving": ready}}]);
    let mut terminating = pod(false);
    terminating[0]["conditions"]["terminating"] = true.into();
    for (endpoints, expected) in [
        (pod(true), &[][..]),
        (pod(false), &[InstanceFailure::WholeService]),
        (terminating, &[InstanceFailure::Unexplained, InstanceFailure::Unconfirmed]),
        (json!([]), &[InstanceFailure::Unexplained]),
    ] {
        let slice = json!({"ports": [{"port": 80}], "endpoints": endpoints});
        let touched = cluster.apply([set(Kind::EndpointSlice, slice)]);
        parts.refresh(&cluster, &touched);
        let failed = parts.failed_instances();
        let found = failed.iter().map(|it| (it.kind, it.content.configuration.http.routers.len()));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected.iter().map(|kind| (*kind, 1))));
    }
}

#[test]
fn closed_path_counts_as_guarded_if_its_ingress_lists_a_guard() {
    let check = |annotation: &str, value: &str, expected: bool| {
        let annotations =
            json!({format!("traefik.ingress.kubernetes.io/router.{annotation}"): value});
        let mut admin = ingress(annotations, "a.test", &[("/admin", "Prefix")]);
        admin["spec"]["rules"][0]["http"]["paths"][0]["backend"] =
            json!({"resource": {"kind": "Bucket", "name": "files"}});
        let parts = translate_parts(&settings(), &[(Kind::Ingress, "admin", admin)]);
        let closed = parts.iter().flat_map(|part| &part.rejected);
        assert_eq!(Vec::from_iter(closed.map(|it| it.has_lost_guards)), [expected], "{annotation}");
    };
    check("middlewares", "login@file", true);
    check("middleware", "login@file", true);
    check("entrypoints", "web", false);
}
