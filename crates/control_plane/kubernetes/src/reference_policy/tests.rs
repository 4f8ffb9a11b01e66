use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::object_store::{ClusterState, ObjectChange};

const DEFAULTS: ReferencePolicy<'static> = ReferencePolicy {
    allows_cross_namespace: false,
    uses_safe_naming: false,
    cross_provider_namespaces: None,
    listed_namespaces: &[],
};

fn object(kind: Kind, id: &str, spec: Value) -> Object {
    let (namespace, name) = id.split_once('/').expect("an ID");
    let object = json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec});
    Object::parse(kind, object).expect("an object")
}

fn allows(policy: ReferencePolicy<'_>, namespace: &str, target: (Kind, &str)) -> bool {
    let service = |id: &str| object(Kind::Service, id, json!({"ports": [{"port": 80}]}));
    let middleware = |id: &str, spec: Value| object(Kind::Middleware, id, spec);
    let setting =
        |name: &str, value: &str| json!({"headers": {"customRequestHeaders": {name: value}}});
    let chain = |member: &str| json!({"chain": {"middlewares": [{"name": member}]}});
    let objects = [
        service("team/web"),
        service("team-b/web"),
        service("bank/web"),
        middleware("bank/key", setting("X-Api-Key", "k")),
        middleware("bank/secret", setting("X-A", "urn:k8s:secret:a:b")),
        middleware("bank/strip", setting("Authorization", "")),
        middleware("bank/login", json!({"basicAuth": {"secret": "users"}})),
        middleware("bank/chain", chain("key")),
        middleware("bank/loop", chain("loop")),
        object(Kind::ServersTransport, "bank/mtls", json!({"certificatesSecrets": ["client"]})),
    ];
    let mut cluster = ClusterState::default();
    cluster.proxy_namespace = Some("proxy".to_owned());
    cluster.apply(objects.map(|object| ObjectChange::Set(Arc::new(object))));
    let route = object(Kind::IngressRoute, &format!("{namespace}/r"), json!({}));
    policy.check_target(&ClusterView::new(&cluster), &route, target).is_ok()
}

#[test]
fn internal_services_need_the_proxys_namespace_or_a_listed_one() {
    let api = (Kind::TraefikService, "api@internal");
    assert!(!allows(DEFAULTS, "team", api));
    assert!(allows(DEFAULTS, "proxy", api));
    let team = ["team".to_owned()];
    assert!(allows(ReferencePolicy { listed_namespaces: &team, ..DEFAULTS }, "team", api));
    assert!(allows(
        ReferencePolicy { cross_provider_namespaces: Some(&team), ..DEFAULTS },
        "team",
        api
    ));
    for shared in ["noop@internal", "ping@internal", "nas@file"] {
        assert!(allows(DEFAULTS, "team", (Kind::TraefikService, shared)), "{shared}");
    }
}

#[test]
fn services_of_other_namespaces_need_the_option() {
    let check = |namespace: &str, name: &str, expected: bool| {
        assert_eq!(allows(DEFAULTS, namespace, (Kind::TraefikService, name)), expected, "{name}");
    };
    check("team", "team-web-80@kubernetes", true);
    check("team-b", "team-b-web-80@kubernetes", true);
    check("team", "team-b-web-80@kubernetes", false);
    check("team", "bank-web-80@kubernetes", false);
    check("bank", "bank-site-web-80@kubernetesingressnginx", true);
    check("team", "team-b-site-web-80@kubernetesingressnginx", false);
    check("team", "httproute-bank-site-wrr@kubernetesgateway", false);
    let open = ReferencePolicy { allows_cross_namespace: true, ..DEFAULTS };
    assert!(allows(open, "team", (Kind::TraefikService, "bank-web-80@kubernetes")));
    assert!(!allows(open, "team", (Kind::TraefikService, "api@internal")));
}

#[test]
fn objects_of_other_namespaces_are_shared_unless_they_send_a_secret() {
    let is_shared = |kind: Kind, name: &str| {
        let reference = format!("bank-{name}@kubernetescrd");
        assert!(allows(DEFAULTS, "bank", (kind, &reference)), "{name}");
        allows(DEFAULTS, "team", (kind, &reference))
    };
    assert_eq!(["strip", "login", "loop"].map(|it| is_shared(Kind::Middleware, it)), [true; 3]);
    assert_eq!(["key", "secret", "chain"].map(|it| is_shared(Kind::Middleware, it)), [false; 3]);
    assert!(!is_shared(Kind::ServersTransport, "mtls"));
}
