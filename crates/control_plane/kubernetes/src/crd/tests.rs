//! Tests that translate custom resources to dynamic configuration.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::static_config::KubernetesCrd as Settings;
use provider_api::ConfigFragment;
use serde_json::{Map, Value, json};

use super::translation_units::CrdTranslator;
use crate::names::short_hash;
use crate::object_store::{ClusterState, DependencySet, Kind, Object, ObjectChange};
use crate::translator::TranslationCache;

/// Makes an object in the namespace `shop`, or in another one.
pub(super) fn object(kind: Kind, name: &str, spec: Value) -> Object {
    let (namespace, name) = name.split_once('/').unwrap_or(("shop", name));
    let object = json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec});
    Object::parse(kind, object).expect("an object")
}

fn secret(name: &str, kind: &str, data: &[(&str, &str)]) -> Object {
    let data = data.iter().map(|(key, text)| ((*key).to_owned(), json!(STANDARD.encode(text))));
    let metadata = json!({"name": name, "namespace": "shop"});
    let data: Map<String, Value> = data.collect();
    let object = json!({"metadata": metadata, "type": kind, "data": data});
    Object::parse(Kind::Secret, object).expect("a Secret")
}

/// A Service with the port 80, and a slice with an address of a pod for each number.
pub(super) fn service(name: &str, pods: &[u8]) -> [Object; 2] {
    let (namespace, short) = name.split_once('/').unwrap_or(("shop", name));
    let addresses = pods.iter().map(|pod| json!({"addresses": [format!("10.0.0.{pod}")]}));
    let labels = json!({"kubernetes.io/service-name": short});
    let slice = json!({
        "metadata": {"name": format!("{short}-1"), "namespace": namespace, "labels": labels},
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": addresses.collect::<Vec<Value>>(),
    });
    let ports = json!({"ports": [{"name": "http", "port": 80}]});
    [
        object(Kind::Service, name, ports),
        Object::parse(Kind::EndpointSlice, slice).expect("a slice"),
    ]
}

fn route(services: Value) -> Object {
    object(
        Kind::IngressRoute,
        "web",
        json!({"routes": [{"match": "Path(`/`)", "services": services}]}),
    )
}

/// What becomes of objects.
#[derive(Debug)]
pub(super) struct Outcome {
    configuration: Value,
    messages: Vec<String>,
    /// Whether a closed router counts as guarded.
    pub(super) has_lost_guards: bool,
}

impl Outcome {
    pub(super) fn at(&self, path: &str) -> &Value {
        self.configuration.pointer(path).unwrap_or(&Value::Null)
    }

    pub(super) fn has_said(&self, message: &str) {
        let has = self.messages.iter().any(|said| said == message);
        assert!(has, "{message}\nis not among\n{}", self.messages.join("\n"));
    }
}

pub(super) fn translate(settings: &Settings, objects: impl IntoIterator<Item = Object>) -> Outcome {
    translate_in(ClusterState::default(), settings, objects)
}

pub(super) fn translate_in(
    mut cluster: ClusterState,
    settings: &Settings,
    objects: impl IntoIterator<Item = Object>,
) -> Outcome {
    cluster.apply(objects.into_iter().map(|object| ObjectChange::Set(Arc::new(object))));
    let mut parts = TranslationCache::new(CrdTranslator(settings));
    parts.refresh(&cluster, &DependencySet::default());
    let mut outcome =
        Outcome { configuration: json!({}), messages: Vec::new(), has_lost_guards: false };
    for ConfigFragment { content, .. } in parts.sources() {
        let content = content.expect("a translation always has a result");
        let configuration =
            serde_json::to_value(crate::translator::with_closed_routers(&content)).expect("JSON");
        merge(&mut outcome.configuration, configuration);
        outcome.has_lost_guards |= content.rejected.iter().any(|it| it.has_lost_guards);
        outcome.messages.extend(content.diagnostics.iter().map(ToString::to_string));
    }
    outcome
}

#[test]
fn endpoint_zones_reach_the_configuration_only_for_annotated_services() {
    for (annotation, zone_count, warning_count) in
        [(None, 0, 0), (Some("false"), 0, 0), (Some("True"), 3, 0), (Some("east"), 0, 3)]
    {
        let [mut service, _] = service("app", &[]);
        if let Some(value) = annotation {
            service.annotations.insert("ferrovia/zone-aware".to_owned(), value.to_owned());
        }
        let labels = json!({"kubernetes.io/service-name": "app"});
        let slice = json!({
            "metadata": {"name": "app-1", "namespace": "shop", "labels": labels},
            "ports": [{"name": "http", "port": 8080}],
            "endpoints": [{"addresses": ["10.0.0.1"], "zone": "east"}, {"addresses": ["10.0.0.2"]}],
        });
        let services = json!([{"name": "app", "port": 80}]);
        let tcp_spec = json!({"routes": [{"match": "HostSNI(`*`)", "services": services}]});
        let objects = [
            service,
            Object::parse(Kind::EndpointSlice, slice).expect("a slice"),
            object(Kind::IngressRouteTcp, "db", tcp_spec),
            object(Kind::IngressRouteUdp, "dns", json!({"routes": [{"services": services}]})),
            route(services),
        ];
        let outcome = translate(&Settings::default(), objects);
        let configuration = outcome.configuration.to_string();
        assert_eq!(configuration.matches(r#""zone":"#).count(), zone_count, "{outcome:?}");
        assert_eq!(outcome.messages.len(), warning_count, "{outcome:?}");
    }
}

#[test]
fn holding_and_avoidance_follow_the_reference_and_then_the_services_annotations() {
    let check = |annotation: &str, fields: Value, expected: Value, warning_count| {
        let [mut service, slice] = service("app", &[1]);
        for (key, value) in [("hold-timeout", annotation), ("disable-avoidance", "true")] {
            service.annotations.insert(format!("ferrovia/{key}"), value.to_owned());
        }
        let mut reference = json!({"name": "app", "port": 80});
        merge(&mut reference, fields);
        let outcome = translate(&Settings::default(), [service, slice, route(json!([reference]))]);
        let services = outcome.at("/http/services").as_object().expect("services");
        let balancer = &services.values().next().expect("a service")["loadBalancer"];
        let found = json!([balancer["holdTimeout"], balancer["disableAvoidance"]]);
        assert_eq!((found, outcome.messages.len()), (expected, warning_count), "{outcome:?}");
    };
    check("30s", json!({}), json!(["30s", true]), 0);
    check("30s", json!({"holdTimeout": 5, "disableAvoidance": false}), json!(["5s", false]), 0);
    check("soon", json!({}), json!([null, true]), 1);
}

fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (name, value) in from {
                merge(into.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(into), Value::Array(from)) => into.extend(from),
        (into, from) => *into = from,
    }
}

#[test]
fn missing_service_is_dropped_from_weighted_group() {
    let services = json!([{"name": "web", "port": 80, "weight": 3}, {"name": "gone", "port": 80}]);
    let objects = service("web", &[1]).into_iter().chain([route(services)]);
    let outcome = translate(&Settings::default(), objects);
    let group = format!("/http/services/shop-web-{}/weighted/services", short_hash("Path(`/`)"));
    assert_eq!(*outcome.at(&group), json!([{"name": "shop-web-80", "weight": 3}]));
    let servers = outcome.at("/http/services/shop-web-80/loadBalancer/servers");
    assert_eq!(*servers, json!([{"url": "http://10.0.0.1:8080"}]));
    outcome.has_said(
        "warning: IngressRoute shop/web, spec.routes[0].services[1]: Service shop/gone not found",
    );
}

#[test]
fn generated_names_do_not_collide_across_namespaces() {
    let aged = |kind, name: &str, age: &str, spec: Value| {
        let (namespace, short) = name.split_once('/').expect("a namespace");
        let metadata = json!({"name": short, "namespace": namespace, "creationTimestamp": age});
        Object::parse(kind, json!({"metadata": metadata, "spec": spec})).expect("an object")
    };
    let chain = json!({"chain": {"middlewares": [{"name": "auth"}]}});
    let outcome = translate(
        &Settings::default(),
        [
            aged(Kind::Middleware, "shop/eu-auth", "2", json!({"compress": {}})),
            aged(Kind::Middleware, "shop-eu/auth", "1", json!({"retry": {"attempts": 2}})),
            aged(Kind::Middleware, "shop-eu/all", "1", chain),
        ],
    );
    let names = outcome.at("/http/middlewares/shop-eu-all/chain/middlewares");
    assert_eq!(*names, json!(["shop-eu-auth"]));
    assert!(outcome.at("/http/middlewares/shop-eu-auth/retry").is_object());
    let other = format!("/http/middlewares/shop-eu-auth-{}", short_hash("shop/eu-auth"));
    assert!(outcome.at(&other).is_object(), "{outcome:?}");
}

#[test]
fn failover_uses_fallback_while_no_pod_is_ready() {
    let check = |pods: &[u8], expected: &str| {
        let failover = json!({"service": {"name": "web", "port": 80}, "fallback": {"name": "sorry", "port": 80}, "errors": {}});
        let failover = object(Kind::TraefikService, "safe", json!({"failover": failover}));
        let services = [service("web", pods), service("sorry", &[9])];
        let outcome =
            translate(&Settings::default(), services.into_iter().flatten().chain([failover]));
        let name = outcome.at("/http/services/shop-safe/weighted/services/0/name");
        assert_eq!(*name, json!(expected));
    };
    check(&[1], "shop-web-80");
    check(&[], "shop-sorry-80");
}

#[test]
fn fallback_for_a_deleted_service_keeps_its_middlewares_and_replaces_no_invalid_one() {
    let failover = |name: &str, port: u16| {
        let main = json!({"name": name, "port": port, "middlewares": [{"name": "login"}]});
        let failover = json!({"service": main, "fallback": {"name": "web", "port": 80}});
        let failover = object(Kind::TraefikService, "safe", json!({"failover": failover}));
        let objects = service("web", &[1]).into_iter().chain([failover]);
        translate(&Settings::default(), objects).at("/http/services/shop-safe").clone()
    };
    assert_eq!(failover("gone", 80)["middlewares"], json!(["shop-login"]));
    assert_eq!(failover("web", 81), Value::Null);
}

#[test]
fn tcp_services_with_one_name_in_two_namespaces_stay_apart() {
    let services =
        json!([{"name": "web", "port": 80}, {"name": "web", "namespace": "green", "port": 80}]);
    let routes = json!({"routes": [{"match": "HostSNI(`*`)", "services": services}]});
    let objects = [service("web", &[1]), service("green/web", &[2])].into_iter().flatten();
    let settings = Settings { allow_cross_namespace: true, ..Settings::default() };
    let outcome = translate(&settings, objects.chain([object(Kind::IngressRouteTcp, "r", routes)]));
    let written = outcome.at("/tcp/services").to_string();
    assert!(written.contains("10.0.0.1:8080") && written.contains("10.0.0.2:8080"), "{written}");
}

#[test]
fn safe_naming_gives_each_service_reference_a_unique_name() {
    let settings = Settings { safe_naming: true, ..Settings::default() };
    let services = json!([{"name": "web", "port": 80}, {"name": "web", "port": "http"}]);
    let objects = service("web", &[1]).into_iter().chain([route(services)]);
    let outcome = translate(&settings, objects);
    let Value::Object(services) = outcome.at("/http/services") else { panic!("no services") };
    let names: Vec<&str> = services.keys().map(String::as_str).collect();
    let expected =
        ["shop_web_0_wrr", "shop_web_0_wrr_0_shop_web_80", "shop_web_0_wrr_1_shop_web_http"];
    assert_eq!(names, expected);
    assert_eq!(*outcome.at("/http/routers/shop_web_0/service"), json!("shop_web_0_wrr"));
}

#[test]
fn tcp_router_is_kept_when_its_service_is_missing() {
    let spec = json!({
        "routes": [
            {"match": "HostSNI(`a.test`)", "services": [{"name": "gone", "port": 80}]},
            {"match": "HostSNI(`b.test`)", "services": [{"name": "web", "port": 80}]},
        ],
        "tls": {},
    });
    let route = object(Kind::IngressRouteTcp, "db", spec);
    let outcome = translate(&Settings::default(), service("web", &[1]).into_iter().chain([route]));
    let Value::Object(routers) = outcome.at("/tcp/routers") else { panic!("no routers") };
    assert_eq!(routers.len(), 2);
    assert_eq!(outcome.at("/tcp/services").as_object().map(Map::len), Some(1));
    outcome.has_said(
        "warning: IngressRouteTCP shop/db, spec.routes[0].services[0]: Service shop/gone not found",
    );
}

#[test]
fn cross_namespace_and_cross_provider_references_need_opt_in() {
    let check = |settings: &Settings, reference: Value, expected: Result<&str, &str>| {
        let spec = json!({"chain": {"middlewares": [reference]}});
        let own = object(Kind::Middleware, "own", json!({"compress": {}}));
        let other = object(Kind::Middleware, "blog/own", json!({"compress": {}}));
        let chain = object(Kind::Middleware, "chain", spec);
        let outcome = translate(settings, [own, other, chain]);
        match expected {
            Ok(name) => {
                let names = outcome.at("/http/middlewares/shop-chain/chain/middlewares");
                assert_eq!(*names, json!([name]));
            }
            Err(problem) => outcome.has_said(&format!(
                "warning: Middleware shop/chain, spec.chain.middlewares[0]: {problem}"
            )),
        }
    };
    let strict = Settings::default();
    let open = Settings { allow_cross_namespace: true, ..Settings::default() };
    let picky = Settings {
        cross_provider_namespaces: Some(vec!["blog".to_owned()]),
        ..Settings::default()
    };
    check(&strict, json!({"name": "own"}), Ok("shop-own"));
    check(&strict, json!({"name": "shop-own@kubernetescrd"}), Ok("shop-own@kubernetescrd"));
    check(&strict, json!({"name": "auth@file"}), Ok("auth@file"));
    check(&open, json!({"name": "own", "namespace": "blog"}), Ok("blog-own"));
    check(&open, json!({"name": "blog-own@kubernetescrd"}), Ok("blog-own@kubernetescrd"));
    let other = "cross-namespace reference to Middleware blog/own from namespace shop is not allowed (set providers.kubernetesCRD.allowCrossNamespace to true, or move the Middleware to shop)";
    check(&strict, json!({"name": "own", "namespace": "blog"}), Err(other));
    let other = "blog-own@kubernetescrd is in another namespace, or does not exist (set providers.kubernetesCRD.allowCrossNamespace to true; reference objects in shop by name only, without shop- and @kubernetescrd)";
    check(&strict, json!({"name": "blog-own@kubernetescrd"}), Err(other));
    let provider = "namespace shop is not allowed to reference objects of other providers (add shop to providers.kubernetesCRD.crossProviderNamespaces to allow auth@file)";
    check(&picky, json!({"name": "auth@file"}), Err(provider));
    check(&strict, json!("own"), Err("expected a mapping, found a single value"));
}

#[test]
fn not_found_warning_suggests_the_right_namespace() {
    let spec = json!({"chain": {"middlewares": [{"name": "auth"}]}});
    let chain = object(Kind::Middleware, "chain", spec);
    let other = object(Kind::Middleware, "blog/auth", json!({"compress": {}}));
    translate(&Settings::default(), [chain, other]).has_said(
        "warning: Middleware shop/chain, spec.chain.middlewares[0]: Middleware shop/auth not found, but blog/auth exists (write \
         namespace: blog, and set providers.kubernetesCRD.allowCrossNamespace to true)",
    );
}

#[test]
fn basic_auth_users_load_only_from_secrets() {
    let check = |kind: &str, data: &[(&str, &str)], expected: Result<Value, &str>| {
        let auth = object(
            Kind::Middleware,
            "login",
            json!({"basicAuth": {"secret": "users", "usersFile": "/etc/shadow"}}),
        );
        let outcome = translate(&Settings::default(), [auth, secret("users", kind, data)]);
        outcome.has_said(
            "warning: Middleware shop/login, spec.basicAuth.usersFile: unknown key \"usersFile\" (store the users in a Secret, and reference it in secret)",
        );
        let auth = outcome.at("/http/middlewares/shop-login/basicAuth");
        match expected {
            Ok(users) => assert_eq!(*auth, json!({"users": users})),
            Err(problem) => outcome.has_said(&format!(
                "warning: Middleware shop/login, spec.basicAuth.secret: {problem}"
            )),
        }
    };
    check("Opaque", &[("users", "ann:x\n\nbob:y\n")], Ok(json!(["ann:x", "bob:y"])));
    let account = [("username", "ann"), ("password", "secret")];
    check(
        "kubernetes.io/basic-auth",
        &account,
        Ok(json!(["ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="])),
    );
    let several =
        "Secret shop/users has 2 keys; it needs exactly one, with a user and a hash on each line";
    check("Opaque", &account, Err(several));
}

#[test]
fn secret_urns_in_plugin_options_resolve_to_values_or_warn() {
    let check = |named: &str, expected: Result<&str, &str>| {
        let plugin = json!({"plugin": {"demo": {"keys": [{"key": named}], "size": 3}}});
        let middleware = object(Kind::Middleware, "demo", plugin);
        let outcome =
            translate(&Settings::default(), [middleware, secret("a", "Opaque", &[("b", "c")])]);
        match expected {
            Ok(value) => {
                let demo = outcome.at("/http/middlewares/shop-demo/plugin/demo");
                assert_eq!(*demo, json!({"keys": [{"key": value}], "size": 3}));
            }
            Err(problem) => outcome.has_said(&format!(
                "warning: Middleware shop/demo, spec.plugin.demo.keys[0].key: {problem}"
            )),
        }
    };
    check("urn:k8s:secret:a:b", Ok("c"));
    check("urn:other", Ok("urn:other"));
    check("urn:k8s:secret:a:x", Err("Secret shop/a has no key \"x\"; it has b"));
    check("urn:k8s:secret:x:b", Err("Secret shop/x not found"));
    let malformed =
        "invalid Secret reference \"urn:k8s:secret:a:b:c\" (write urn:k8s:secret:<name>:<key>)";
    check("urn:k8s:secret:a:b:c", Err(malformed));
}

#[test]
fn secret_urns_are_resolved_or_rejected_never_used_literally() {
    let check = |spec: Value, expected: Result<(&str, &str), &str>| {
        let middleware = object(Kind::Middleware, "geo", spec);
        let outcome =
            translate(&Settings::default(), [middleware, secret("a", "Opaque", &[("b", "c")])]);
        match expected {
            Ok((option, value)) => {
                assert_eq!(*outcome.at(&format!("/http/middlewares/shop-geo/{option}")), value);
            }
            Err(message) => {
                assert!(outcome.at("/http/middlewares/shop-geo").is_null(), "{outcome:?}");
                outcome.has_said(&format!("warning: Middleware shop/geo, spec.{message}"));
            }
        }
    };
    let bypass = |text: &str| json!({"geoblockFile": {"bypassHeaders": {"X-Internal": text}}});
    let place = "geoblockFile.bypassHeaders.X-Internal";
    check(bypass("urn:k8s:secret:a:b"), Ok(("geoblockFile/bypassHeaders/X-Internal", "c")));
    let missing = format!("{place}: Secret shop/a has no key \"x\"; it has b");
    check(bypass("urn:k8s:secret:a:x"), Err(&missing));
    for text in [" urn:k8s:secret:a:b", "URN:K8S:secret:a:b", "Bearer urn:k8s:secret:a:b"] {
        let hint = "write urn:k8s:secret:<name>:<key>";
        let problem = format!("{place}: invalid Secret reference {text:?} ({hint})");
        check(bypass(text), Err(&problem));
    }
    let hint =
        "(use a literal value; Secret references are only allowed in options that hold secrets)";
    let respond = json!({"respond": {"body": "urn:k8s:secret:a:b"}});
    check(
        respond,
        Err(&format!("respond.body: this option does not accept a Secret reference {hint}")),
    );
    // A message about a number would show the secret.
    let number = json!({"ldap": {"timeoutSeconds": "urn:k8s:secret:a:b"}});
    check(
        number,
        Err(&format!("ldap.timeoutSeconds: this option does not accept a Secret reference {hint}")),
    );
    let host = json!({"crowdsec": {"crowdsecLapiHost": "urn:k8s:secret:a:b"}});
    check(host, Ok(("crowdsec/crowdsecLapiHost", "c")));
}

#[test]
fn unknown_key_rejects_only_access_restricting_middlewares() {
    let check = |spec: Value, is_served: bool, message: &str| {
        let outcome = translate(&Settings::default(), [object(Kind::Middleware, "a", spec)]);
        assert_eq!(outcome.at("/http/middlewares/shop-a").is_object(), is_served);
        outcome.has_said(&format!("warning: Middleware shop/a, spec.{message}"));
    };
    let message = "rateLimit.averge: unknown key \"averge\" (did you mean \"average\"?)";
    check(json!({"rateLimit": {"averge": 1}}), false, message);
    let message = "retry.atempts: unknown key \"atempts\" (did you mean \"attempts\"?)";
    check(json!({"retry": {"atempts": 1}}), true, message);
}

#[test]
fn unknown_access_related_key_fails_route_closed() {
    let check = |section: &str, key: &str, value: Value, is_closed: bool| {
        let route = json!({"match": "Path(`/`)", "services": [{"name": "web", "port": 80}]});
        let mut spec = json!({"routes": [route], "tls": {}});
        spec.pointer_mut(section).expect("a section")[key] = value;
        let route = object(Kind::IngressRoute, "web", spec);
        let outcome =
            translate(&Settings::default(), service("web", &[1]).into_iter().chain([route]));
        let routers = outcome.at("/http/routers").as_object().expect("routers");
        let closed: Vec<bool> = routers.values().map(|it| it["isUnreadable"] == true).collect();
        assert_eq!(closed, [is_closed], "{section}/{key}");
    };
    check("", "entryPoint", json!("internal"), true);
    check("", "middlewares", json!([{"name": "login"}]), true);
    check("/tls", "tlsOptionsRef", json!({"name": "mtls"}), true);
    check("/routes/0", "filters", json!([{"name": "login"}]), true);
    check("/routes/0", "requireLogin", json!(true), true);
    check("/routes/0/services/0", "middleware", json!("login"), true);
    check("/routes/0", "description", json!("shop"), false);
    check("/routes/0", "priorty", json!(10), true);
    check("/routes/0", "observability", json!({"logs": "all"}), false);
}

#[test]
fn default_tls_options_with_an_unknown_key_deny_all_clients() {
    let options = object(Kind::TlsOption, "default", json!({"mtls": {"secretNames": ["ca"]}}));
    let outcome = translate(&Settings::default(), [options]);
    let required = outcome.at("/tls/options/default/clientAuth/clientAuthType");
    assert_eq!(required, "RequireAndVerifyClientCert");
}

#[test]
fn route_without_its_service_is_kept_whatever_its_tls_options() {
    let check = |options: Value| {
        let routes = json!([{"match": "Path(`/`)", "services": [{"name": "gone", "port": 80}]}]);
        let spec = json!({"routes": routes, "tls": {"options": {"name": "tls"}}});
        let objects =
            [object(Kind::IngressRoute, "web", spec), object(Kind::TlsOption, "tls", options)];
        let outcome = translate(&Settings::default(), objects);
        let has_router = outcome.at("/http/routers").as_object().is_some_and(|it| !it.is_empty());
        assert!(has_router, "{outcome:?}");
    };
    check(json!({"minVersion": "VersionTLS12"}));
    check(json!({"clientAuth": {"secretNames": ["ca"]}}));
    check(json!({"clientAuth": {"secretNames": []}}));
}

#[test]
fn missing_ca_secret_denies_all_mtls_clients() {
    let check = |secrets: Vec<Object>, expected: Value| {
        let clients = json!({"clientAuth": {"secretNames": ["ca"]}});
        let option = object(Kind::TlsOption, "mtls", clients);
        let outcome = translate(&Settings::default(), secrets.into_iter().chain([option]));
        assert_eq!(*outcome.at("/tls/options/shop-mtls/clientAuth"), expected);
    };
    let pem = "-----BEGIN CERTIFICATE-----";
    check(vec![secret("ca", "Opaque", &[("ca.crt", pem)])], json!({"caFiles": [pem]}));
    let nobody = json!({"clientAuthType": "RequireAndVerifyClientCert"});
    check(Vec::new(), nobody.clone());
    let with_list = |list| vec![secret("ca", "Opaque", &[("ca.crt", pem), ("ca.crl", list)])];
    let list = "-----BEGIN X509 CRL-----";
    check(with_list(list), json!({"caFiles": [pem], "crlFiles": [list]}));
    check(with_list(""), nobody.clone());
    check(with_list("/etc/ca.crl"), nobody.clone());
    // A path would lead to a file of this machine.
    check(vec![secret("ca", "Opaque", &[("ca.crt", "/etc/ca.pem")])], nobody);
}

#[test]
fn default_tls_option_must_be_unique_across_namespaces() {
    let check = |settings: &Settings, has_default: bool, message: &str| {
        let options = json!({"minVersion": "VersionTLS13"});
        let own = object(Kind::TlsOption, "default", options.clone());
        let other = object(Kind::TlsOption, "blog/default", options);
        let outcome = translate(settings, [own, other]);
        assert_eq!(outcome.at("/tls/options/default").is_object(), has_default);
        outcome.has_said(&format!("warning: TLSOption {message}"));
    };
    let message = "shop/default: blog/default and shop/default are conflicting cluster-wide defaults, so all are ignored (rename all but one, or set providers.kubernetesCRD.defaultTLSResourcesNamespace)";
    check(&Settings::default(), false, message);
    let namespace = "shop".to_owned();
    let settings = Settings { default_tls_resources_namespace: namespace, ..Settings::default() };
    let message = "blog/default: has no effect outside namespace shop (move it there, or change providers.kubernetesCRD.defaultTLSResourcesNamespace)";
    check(&settings, true, message);
}

#[test]
fn endpoint_slice_change_retranslates_only_ingress_routes_using_that_service() {
    let settings = Settings::default();
    let named = |name: &str, service: &str| {
        let routes = json!([{"match": "Path(`/`)", "services": [{"name": service, "port": 80}]}]);
        let tls = json!({"secretName": "tls"});
        object(Kind::IngressRoute, name, json!({"routes": routes, "tls": tls}))
    };
    let set = |objects: Vec<Object>| objects.into_iter().map(|it| ObjectChange::Set(Arc::new(it)));
    let mut cluster = ClusterState::default();
    let tls = secret("tls", "kubernetes.io/tls", &[("tls.crt", "a"), ("tls.key", "b")]);
    cluster.apply(set(vec![named("a", "a"), named("b", "b"), tls]));
    cluster.apply(set([service("a", &[1]), service("b", &[2])].into_iter().flatten().collect()));
    let mut parts = TranslationCache::new(CrdTranslator(&settings));
    parts.refresh(&cluster, &DependencySet::default());
    let before = parts.sources();
    let names: Vec<&str> = before.iter().map(|source| &*source.name).collect();
    assert_eq!(names, ["IngressRoute shop/a", "IngressRoute shop/b", "certificate shop/tls"]);
    let [_, slice] = service("b", &[2, 3]);
    let touched = cluster.apply(set(vec![slice]));
    assert!(parts.refresh(&cluster, &touched));
    let is_same = |(before, now): (&ConfigFragment, &ConfigFragment)| {
        let (before, now) = (before.content.as_ref(), now.content.as_ref());
        Arc::ptr_eq(before.expect("content"), now.expect("content"))
    };
    let same: Vec<bool> = before.iter().zip(&parts.sources()).map(is_same).collect();
    assert_eq!(same, [true, false, true]);
}

/// Words of all kinds in any order: nothing may panic, and every message names the object.
#[test]
fn random_crd_specs_translate_with_at_most_warnings_naming_the_object() {
    let mut random = fastrand::Rng::with_seed(20);
    let settings = Settings { allow_external_name_services: true, ..Settings::default() };
    for _ in 0..3000 {
        let kind =
            super::translation_units::KINDS[random.usize(..super::translation_units::KINDS.len())];
        let odd = object(kind, "odd", odd(&mut random, 0));
        let users = secret("a", "Opaque", &[("a", "-----BEGIN")]);
        let outcome = translate(&settings, service("a", &[1]).into_iter().chain([odd, users]));
        let start = format!("warning: {} shop/odd", kind.name());
        assert!(outcome.messages.iter().all(|message| message.starts_with(&start)), "{outcome:?}");
    }
}

fn odd(random: &mut fastrand::Rng, depth: u32) -> Value {
    let word = WORDS[random.usize(..WORDS.len())];
    match random.u8(if depth < 6 { 0.. } else { 128.. }) {
        0..100 => {
            let fields = (0..random.u8(1..6)).map(|_| {
                let name = WORDS[random.usize(..WORDS.len())];
                (name.to_owned(), odd(random, depth + 1))
            });
            Value::Object(fields.collect())
        }
        100..128 => (0..random.u8(..3)).map(|_| odd(random, depth + 1)).collect(),
        128..140 => Value::Null,
        140..160 => json!(random.bool()),
        160..190 => json!(random.i64(-1..100_000)),
        190..195 => json!(random.f64()),
        _ => json!(word),
    }
}

const WORDS: &[&str] = &[
    "a",
    "",
    "@",
    "a@kubernetescrd",
    "a@file",
    "urn:k8s:secret:a:a",
    "urn:k8s:secret:",
    "80",
    "name",
    "namespace",
    "port",
    "kind",
    "TraefikService",
    "Service",
    "routes",
    "match",
    "services",
    "middlewares",
    "tls",
    "options",
    "parentRefs",
    "secretName",
    "weighted",
    "mirroring",
    "mirrors",
    "failover",
    "service",
    "fallback",
    "errors",
    "highestRandomWeight",
    "basicAuth",
    "digestAuth",
    "forwardAuth",
    "secret",
    "chain",
    "plugin",
    "rateLimit",
    "redis",
    "caSecret",
    "certSecret",
    "rootCAs",
    "rootCAsSecrets",
    "configMap",
    "certificatesSecrets",
    "clientAuth",
    "secretNames",
    "defaultCertificate",
    "certificates",
    "weight",
    "healthCheck",
    "sticky",
    "cookie",
];

#[test]
fn generated_service_names_are_stable() {
    let middlewares = json!([{"name": "a"}, {"name": "b"}]);
    let services = json!([
        {"kind": "TraefikService", "name": "pool", "middlewares": middlewares},
        {"name": "web", "port": 80},
        {"name": "web", "port": 80, "scheme": "h2c"},
    ]);
    let objects = service("web", &[1]).into_iter().chain([route(services)]);
    let outcome = translate(&Settings::default(), objects);
    for name in ["shop-pool-c54d8e595b0f246af682", "shop-web-80-f39ce80d8233f228030c"] {
        assert!(outcome.at("/http/services")[name].is_object(), "{name}: {outcome:?}");
    }
}
