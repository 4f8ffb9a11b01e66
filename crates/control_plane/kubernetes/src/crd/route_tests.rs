//! Tests of route protection, and of routes that fail closed without it.

use config::static_config::KubernetesCrd as Settings;
use serde_json::{Value, json};

use super::tests::{Outcome, object, service, translate};
use crate::names::short_hash;
use crate::object_store::{Kind, Object};
use crate::translator::CLOSED;

fn outcome(spec: Value, more: impl IntoIterator<Item = Object>) -> Outcome {
    let route = object(Kind::IngressRoute, "admin", spec);
    translate(&Settings::default(), service("web", &[1]).into_iter().chain([route]).chain(more))
}

#[test]
fn undecodable_route_fails_closed() {
    let services = json!([{"name": "web", "port": 80}]);
    let route = json!({
        "match": "Path(`/admin`)", "priority": 7, "services": services, "middleware": [{"name": "fine"}]
    });
    let outcome = outcome(json!({"routes": [route]}), []);
    let name = format!("shop-admin-{}-not-served", short_hash("Path(`/admin`)"));
    let expected = json!({"rule": "Path(`/admin`)", "priority": 7, "isUnreadable": true});
    assert_eq!(*outcome.at(&format!("/http/routers/{name}")), expected);
}

#[test]
fn route_responding_timeouts_are_copied_to_its_router() {
    let route = json!({
        "match": "Path(`/admin`)", "services": [{"name": "web", "port": 80}],
        "respondingTimeouts": {"readTimeout": 0, "writeTimeout": "1m"}
    });
    let outcome = outcome(json!({"routes": [route]}), []);
    let path =
        format!("/http/routers/shop-admin-{}/respondingTimeouts", short_hash("Path(`/admin`)"));
    assert_eq!(*outcome.at(&path), json!({"readTimeout": "0s", "writeTimeout": "1m0s"}));
}

#[test]
fn route_with_invalid_references_fails_closed() {
    let rule = "Path(`/admin`)";
    // Gives the service that takes the requests of the route.
    let taken = |kind: Kind, mut spec: Value, of_route: Value, to: &str| {
        let mut route = json!({"match": rule, "services": [{"name": to, "port": 80}]});
        for (name, value) in of_route.as_object().into_iter().flatten() {
            route[name] = value.clone();
        }
        spec["routes"] = json!([route]);
        let objects = service("web", &[1]).into_iter().chain([object(kind, "admin", spec)]);
        let outcome = translate(&Settings::default(), objects);
        let section = if kind == Kind::IngressRoute { "http" } else { "tcp" };
        let routers = outcome.at(&format!("/{section}/routers")).as_object().cloned();
        let router = routers.into_iter().flatten().next();
        router.map(|(_, router)| router["service"].as_str().unwrap_or_default().to_owned())
    };
    let login = || json!({"middlewares": [{"name": "login"}]});
    let elsewhere = || json!({"name": "strict", "namespace": "blog"});
    let own = Some(format!("shop-admin-{}", short_hash(rule)));
    let closed = Some(CLOSED.to_owned());
    assert_eq!(taken(Kind::IngressRoute, json!({}), login(), "gone"), own);
    for kind in [Kind::IngressRoute, Kind::IngressRouteTcp] {
        assert_eq!(taken(kind, json!({}), json!({}), "gone"), own);
        let wrong_port = json!({"services": [{"name": "web", "port": 81}]});
        assert_eq!(taken(kind, json!({}), wrong_port, "web"), closed);
        assert_eq!(taken(kind, json!({"entryPoints": ["ops/gw/80"]}), json!({}), "web"), None);
        let tls = json!({"tls": {"options": elsewhere()}});
        assert_eq!(taken(kind, tls, json!({}), "web"), closed);
        assert_eq!(taken(kind, json!({}), json!({"middlewares": [elsewhere()]}), "web"), closed);
    }
}

#[test]
fn route_to_an_absent_service_gets_the_middlewares_of_that_reference() {
    let services = json!([{"name": "gone", "port": 80, "middlewares": [{"name": "login"}]}]);
    let outcome = outcome(json!({"routes": [{"match": "Path(`/`)", "services": services}]}), []);
    let path = format!("/http/routers/shop-admin-{}/middlewares", short_hash("Path(`/`)"));
    assert_eq!(*outcome.at(&path), json!(["shop-login"]));
}

#[test]
fn routes_with_different_service_options_get_separate_services() {
    let route = |name: &str, more: Value| {
        let service = |name: &str| {
            let mut service = json!({"name": name, "port": 80});
            let more = more.as_object().cloned().unwrap_or_default();
            service.as_object_mut().expect("fields").extend(more);
            service
        };
        let routes = json!([{"match": format!("Path(`/{name}`)"), "services": [service("web"), service("api")]}]);
        object(Kind::IngressRoute, name, json!({"routes": routes}))
    };
    let deny = object(Kind::Middleware, "deny", json!({"compress": {}}));
    let routes = [
        route("a", json!({"weight": 3})),
        route("b", json!({"middlewares": [{"name": "deny"}]})),
        route("c", json!({"middlewares": [{"name": "deny"}]})),
        route("d", json!({"passHostHeader": false})),
        route("e", json!({})),
    ];
    let services = [service("web", &[1]), service("api", &[2])].into_iter().flatten();
    let outcome = translate(&Settings::default(), services.chain(routes).chain([deny]));
    let names = ["a", "b", "c", "d", "e"].map(|name| {
        let router = format!("shop-{name}-{}", short_hash(&format!("Path(`/{name}`)")));
        let name = outcome.at(&format!("/http/services/{router}/weighted/services/0/name"));
        name.as_str().expect("a name").to_owned()
    });
    assert_eq!([&*names[0], &*names[4]], ["shop-web-80"; 2]);
    assert_eq!(names[1], names[2]);
    assert_ne!(names[1], names[3]);
    let middlewares = outcome.at(&format!("/http/services/{}/middlewares/0", names[1]));
    assert_eq!(*middlewares, json!("shop-deny"));
    let passes = outcome.at(&format!("/http/services/{}/loadBalancer/passHostHeader", names[3]));
    assert_eq!(*passes, json!(false));
}

#[test]
fn ingress_route_whose_parent_has_no_routes_warns_and_creates_no_router() {
    let routes = json!([{"match": "Path(`/`)", "services": [{"name": "web", "port": 80}]}]);
    let parent = object(Kind::IngressRoute, "parent", json!({"routes": []}));
    let spec = json!({"parentRefs": [{"name": "parent"}], "routes": routes});
    let outcome = outcome(spec, [parent]);
    assert_eq!(*outcome.at("/http/routers"), Value::Null);
    outcome.has_said(
        "warning: IngressRoute shop/admin, spec.parentRefs[0]: its parents have no routes",
    );
}

#[test]
fn ldap_allowlist_without_a_value_is_kept() {
    let ldap = json!({"baseDN": "dc=test", "allowedUsers": null});
    let login = object(Kind::Middleware, "login", json!({"plugin": {"ldap": ldap}}));
    let outcome = translate(&Settings::default(), [login]);
    assert_eq!(*outcome.at("/http/middlewares/shop-login/plugin/ldap"), ldap);
}

#[test]
fn closed_route_counts_as_guarded_if_it_lists_a_guard() {
    let check = |key: &str, middleware: &str, expected: bool| {
        let services = json!([{"name": "web", "port": 81}]);
        let route =
            json!({"match": "Path(`/admin`)", "services": services, key: [{"name": middleware}]});
        let middlewares = [
            object(Kind::Middleware, "office", json!({"ipAllowList": {"sourceRange": ["::1"]}})),
            object(Kind::Middleware, "zip", json!({"compress": {}})),
        ];
        let outcome = outcome(json!({"routes": [route]}), middlewares);
        assert_eq!(outcome.has_lost_guards, expected, "{key}: {middleware}");
    };
    check("middlewares", "office", true);
    check("middlewares", "missing", true);
    check("midlewares", "office", true);
    check("middlewares", "zip", false);
}
