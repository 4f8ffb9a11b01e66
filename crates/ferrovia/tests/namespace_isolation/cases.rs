//! Single clusters that once broke a promise, and features that the model lacks.

use serde_json::{Value, json};
use testkit::wait::eventually;

use crate::in_memory::Installation;
use crate::model::{
    Api, Backend, Cluster, Damage, DefaultTls, Extra, Guard, Place, Reference, Settings, Site,
    Slot, Spelling, Target,
};
use crate::objects::{self, NGINX_PREFIX, TRAEFIK_API, TRAEFIK_PREFIX};
use crate::real_proxy::{self, RealProxy};
use crate::requests::{Pod, Probe, Reply, Transport};
use crate::surroundings::Surroundings;
use crate::{guarantees, report};

pub(crate) const APP: &str = "app.example.test";
pub(crate) const WILDCARD: &str = "*.example.test";
pub(crate) const SHOP: [Slot; 3] = [Slot(0), Slot(1), Slot(2)];
/// Its names collide with those of `SHOP[0]`.
pub(crate) const SHOP_EU: Slot = Slot(3);
pub(crate) const GUEST: Slot = Slot(6);
pub(crate) const STRANGER: Probe =
    Probe { host: APP, path: "/", transport: Transport::Plain, member_of: None };

pub(crate) fn public(slot: Slot, api: Api, host: &'static str, path: &'static str) -> Site {
    Site { slot, api, host, path, ..Site::default() }
}

pub(crate) fn guarded(slot: Slot, api: Api, path: &'static str, guard: Guard) -> Site {
    Site { guard: Some(guard), ..public(slot, api, APP, path) }
}

/// The sites are given oldest first.
pub(crate) fn cluster(sites: &[Site]) -> Cluster {
    let sites = sites.iter().enumerate().map(|(created_at, site)| Site { created_at, ..*site });
    Cluster { sites: sites.collect(), ..Cluster::default() }
}

#[track_caller]
pub(crate) fn check(cluster: &Cluster) {
    let surroundings = Surroundings::new();
    if let Err(violation) = guarantees::check(cluster, &surroundings) {
        report(cluster, &violation, &surroundings);
        panic!("the cluster breaks a promise");
    }
}

#[test]
fn wildcard_does_not_raise_a_host_above_another_providers_guard() {
    for api in [Api::Ingress, Api::Nginx, Api::Gateway] {
        check(&cluster(&[
            public(SHOP[0], api, APP, "/"),
            Site {
                priority: (api == Api::Gateway).then_some(200),
                ..guarded(SHOP[1], Api::IngressRoute, "/admin/users", Guard::AllowList)
            },
            public(GUEST, api, WILDCARD, "/admin/users"),
        ]));
    }
}

#[test]
fn exact_host_precedes_a_wildcard_with_a_longer_path() {
    let surroundings = Surroundings::new();
    let installation = Installation::new(&surroundings, Settings::default());
    for api in [Api::Ingress, Api::Nginx, Api::Gateway] {
        let sites = [public(GUEST, api, WILDCARD, "/admin/users"), public(SHOP[0], api, APP, "/")];
        let process = installation.start(&cluster(&sites));
        for (host, slot) in [(APP, SHOP[0]), ("www.example.test", GUEST)] {
            let replies = process.send(Probe { host, path: "/admin/users", ..STRANGER });
            let pods = Vec::from_iter(replies.iter().map(Reply::pod));
            assert_eq!(pods, [Some(Pod { slot, is_spare: false })], "{api:?} {host}");
        }
    }
}

#[test]
fn forbidden_references_fail_in_every_spelling() {
    let settings = Settings { cross_provider_namespace: Some("guest"), ..Settings::default() };
    for (api, target, place, spelling) in [
        (Api::IngressRoute, Target::Middleware, Place::Service, Spelling::Enclosing),
        (Api::IngressRoute, Target::Middleware, Place::Chain, Spelling::Joined),
        (Api::IngressRoute, Target::Service, Place::Router, Spelling::Joined),
        (Api::Ingress, Target::FileMiddleware, Place::Service, Spelling::Qualified),
        (Api::Gateway, Target::Service, Place::Router, Spelling::Joined),
    ] {
        let reference = Reference { target, owner: SHOP_EU, place, spelling, is_granted: false };
        let borrower =
            Site { reference: Some(reference), ..public(SHOP[1], api, "other.test", "/") };
        let owner = guarded(SHOP_EU, Api::IngressRoute, "/", Guard::AllowList);
        check(&Cluster { settings, ..cluster(&[owner, borrower]) });
    }
}

#[test]
fn newer_default_tls_option_does_not_lift_client_certificates() {
    let defaults = [("shop", true), ("guest", false)]
        .map(|(namespace, requires_certificate)| DefaultTls { namespace, requires_certificate });
    let sites = [public(SHOP[0], Api::IngressRoute, APP, "/")];
    check(&Cluster { defaults: defaults.into(), ..cluster(&sites) });
}

#[test]
fn damaged_guarded_route_does_not_fall_to_a_public_one() {
    let admin = |api, guard| guarded(SHOP[0], api, "/admin", guard);
    let failover = Site {
        guard_place: Place::Service,
        backend: Backend::Failover,
        ..admin(Api::IngressRoute, Guard::AllowList)
    };
    for (site, damage) in [
        (admin(Api::Nginx, Guard::Certificate), Damage::Rejected),
        (admin(Api::Nginx, Guard::Password), Damage::UnsupportedBackend),
        (admin(Api::IngressRoute, Guard::Password), Damage::Rejected),
        (admin(Api::Gateway, Guard::Certificate), Damage::MissingSecret),
        (
            Site { priority: Some(300), ..admin(Api::Ingress, Guard::Password) },
            Damage::InvalidValue,
        ),
        (Site { is_tls_only: true, ..admin(Api::Ingress, Guard::Password) }, Damage::InvalidTls),
        (failover, Damage::MissingGuard),
    ] {
        let priority = site.priority.map(|_| 200);
        let broader = Site { priority, ..public(SHOP[1], site.api, APP, "/") };
        check(&cluster(&[Site { damage: Some(damage), ..site }, broader]));
    }
}

#[test]
fn missing_secret_does_not_close_the_hostname_of_an_older_namespace() {
    let newcomer = guarded(GUEST, Api::Nginx, "/admin", Guard::Certificate);
    let newcomer = Site { damage: Some(Damage::MissingSecret), ..newcomer };
    check(&cluster(&[public(SHOP[0], Api::Nginx, APP, "/"), newcomer]));
}

#[test]
fn fallback_with_an_invalid_priority_leaves_other_routes_alone() {
    let broken = Site {
        priority: Some(1),
        damage: Some(Damage::InvalidPriority),
        ..public(SHOP[0], Api::Ingress, APP, "/")
    };
    let neighbor = Site { priority: Some(200), ..public(SHOP[1], Api::Ingress, APP, "/admin") };
    assert_eq!(serving_slot(&[neighbor, broken], "/admin", |_| {}), Some(SHOP[1]));
}

#[test]
fn listener_without_its_certificate_closes_only_the_paths_of_its_routes() {
    let pending = Site {
        damage: Some(Damage::MissingCertificate),
        ..public(GUEST, Api::Gateway, APP, "/admin")
    };
    for api in [Api::Gateway, Api::Ingress, Api::Nginx, Api::IngressRoute] {
        let sites = [public(SHOP[0], api, APP, "/"), pending];
        assert_eq!(serving_slot(&sites, "/admin", |_| {}), None, "{api:?}");
        assert_eq!(serving_slot(&sites, "/", |_| {}), Some(SHOP[0]), "{api:?}");
        let site = guarded(SHOP[0], api, "/", Guard::Certificate);
        check(&cluster(&[site, Site { path: "/static", ..pending }]));
    }
}

#[test]
fn broken_gateway_owns_no_hostname() {
    let older = Site {
        host: WILDCARD,
        damage: Some(Damage::MissingSecret),
        ..guarded(GUEST, Api::Gateway, "/", Guard::Certificate)
    };
    let sites = [older, public(SHOP[0], Api::Gateway, APP, "/")];
    assert_eq!(serving_slot(&sites, "/", |_| {}), Some(SHOP[0]));
}

#[test]
fn rejected_ingress_with_a_missing_secret_closes_only_its_namespace() {
    let stale = Site {
        damage: Some(Damage::Rejected),
        ..guarded(GUEST, Api::Nginx, "/admin", Guard::Certificate)
    };
    let sites = [stale, public(SHOP[0], Api::Nginx, APP, "/")];
    let lose_secret =
        |objects: &mut [Value]| find(objects, "Secret", "guest/web-secret")["data"] = json!({});
    assert_eq!(serving_slot(&sites, "/", lose_secret), Some(SHOP[0]));
}

#[test]
fn own_client_certificates_add_to_those_of_the_host() {
    let sites = [
        guarded(SHOP[0], Api::Nginx, "/", Guard::Certificate),
        guarded(GUEST, Api::Nginx, "/admin", Guard::Certificate),
    ];
    let lenient = |objects: &mut [Value]| {
        for (id, key, value) in [
            ("shop/eu-web", "error-page", "https://other.test"),
            ("guest/web", "verify-client", "optional"),
        ] {
            let annotations = &mut find(objects, "Ingress", id)["metadata"]["annotations"];
            annotations[format!("{NGINX_PREFIX}auth-tls-{key}")] = value.into();
        }
    };
    assert_eq!(serving_slot(&sites, "/admin", lenient), None);
}

#[test]
fn newer_object_takes_no_requests_from_an_older_one() {
    let default_backend = guarded(SHOP[0], Api::Nginx, "", Guard::AllowList);
    check(&cluster(&[default_backend, public(GUEST, Api::Nginx, APP, "")]));
    let gateway = guarded(SHOP[0], Api::Gateway, "/", Guard::Certificate);
    let older = Site { host: WILDCARD, ..gateway };
    check(&cluster(&[older, public(GUEST, Api::Gateway, APP, "/admin")]));
}

#[test]
fn other_namespace_cannot_replace_the_client_ca() {
    for api in [Api::Nginx, Api::IngressRoute] {
        let own = guarded(SHOP[0], api, "/admin", Guard::Certificate);
        let other = guarded(GUEST, api, "/static", Guard::Certificate);
        let defaults = vec![DefaultTls { namespace: "guest", requires_certificate: true }];
        check(&Cluster { defaults, ..cluster(&[other, own]) });
    }
}

#[test]
fn single_ingress_nginx_sites_are_served() {
    let site = public(SHOP[0], Api::Nginx, APP, "/");
    check(&cluster(&[Site { backend: Backend::EmptyCanary, ..site }]));
    let settings = Settings { is_https_only: true, ..Settings::default() };
    check(&Cluster { settings, ..cluster(&[Site { guard: Some(Guard::Certificate), ..site }]) });
}

#[test]
fn waf_collections_belong_to_a_namespace() {
    let marking = |slot, host| Site {
        extra: Some(Extra::ClientMarks),
        ..public(slot, Api::Nginx, host, "/")
    };
    check(&cluster(&[marking(SHOP[0], APP), marking(GUEST, "other.test")]));
}

#[test]
fn binary_keeps_challenges_and_trusts_no_claimed_subject_or_origin() {
    let cluster = cluster(&[
        Site {
            extra: Some(Extra::ErrorPage),
            ..guarded(SHOP[0], Api::Nginx, "/", Guard::Password)
        },
        guarded(SHOP[1], Api::Nginx, "/admin", Guard::SubjectLogin),
        Site { extra: Some(Extra::Cors), ..public(GUEST, Api::Nginx, "other.test", "/") },
    ]);
    check(&cluster);
    real_proxy::check(&cluster, &real_proxy::start_surroundings()).expect("the same replies");
}

#[test]
fn paths_of_an_ingress_share_its_rate_limit() {
    let surroundings = Surroundings::new();
    let installation = Installation::new(&surroundings, Settings::default());
    let sites = [public(SHOP[0], Api::Nginx, APP, "/admin"), public(GUEST, Api::Nginx, APP, "/")];
    let mut objects = installation.objects(&cluster(&sites));
    for ingress in objects.iter_mut().filter(|object| object["kind"] == "Ingress") {
        for key in ["limit-rpm", "limit-burst-multiplier"] {
            ingress["metadata"]["annotations"][format!("{NGINX_PREFIX}{key}")] = "1".into();
        }
    }
    let paths =
        &mut find(&mut objects, "Ingress", "shop/eu-web")["spec"]["rules"][0]["http"]["paths"];
    let mut second = paths[0].clone();
    second["path"] = "/static".into();
    *paths = json!([paths[0], second]);
    let process = installation.start_with(objects);
    let is_limited = |path, transport| {
        process.send(Probe { path, transport, ..STRANGER }) == [Reply::Other(429)].into()
    };
    assert!(!is_limited("/admin", Transport::Plain));
    assert!(is_limited("/static", Transport::Plain));
    assert!(is_limited("/admin", Transport::Tls));
    assert!(!is_limited("/", Transport::Plain), "another Ingress has its own limit");
}

#[test]
fn terminating_pod_keeps_only_its_sticky_clients() {
    let surroundings = real_proxy::start_surroundings();
    let site = Site { backend: Backend::Weighted, ..public(SHOP[0], Api::Ingress, APP, "/") };
    let mut objects = objects::write(&cluster(&[site]), &surroundings);
    find(&mut objects, "Service", "shop/eu-web")["metadata"]["annotations"] =
        json!({format!("{TRAEFIK_PREFIX}service.sticky.cookie"): "true"});
    let mut proxy = RealProxy::start(&surroundings, Settings::default(), objects.clone());
    let [old, new] = [false, true].map(|is_spare| Pod { slot: site.slot, is_spare });
    eventually("the old pod", || proxy.send(STRANGER).pod() == Some(old));
    let first = proxy.exchange(STRANGER, &STRANGER.head()).expect("a response");
    let cookie = first.head.header("set-cookie").and_then(|it| it.split(';').next());
    let cookie = cookie.expect("a cookie");
    let sticky = format!("GET / HTTP/1.1\r\nHost: {APP}\r\nCookie: {cookie}\r\n\r\n");

    find(&mut objects, "EndpointSlice", "shop/eu-web")["endpoints"][0]["conditions"] =
        json!({"ready": false, "serving": true, "terminating": true});
    find(&mut objects, "EndpointSlice", "shop/eu-web-spare")["metadata"]["labels"] =
        json!({"kubernetes.io/service-name": "eu-web"});
    proxy.replace_objects(objects);
    eventually("only the new pod", || (0..4).all(|_| proxy.send(STRANGER).pod() == Some(new)));
    assert_eq!(proxy.exchange(STRANGER, &sticky).expect("a response").body, first.body);
}

#[test]
fn object_that_is_too_deep_to_parse_stops_no_other() {
    let surroundings = real_proxy::start_surroundings();
    let settings = (0..200).fold(json!({}), |inner, _| json!({"a": inner}));
    let spec = json!({"plugin": {"deep": settings}});
    let site = guarded(SHOP[0], Api::IngressRoute, "/", Guard::AllowList);
    let mut objects = objects::write(&cluster(&[site]), &surroundings);
    objects.push(objects::object(TRAEFIK_API, "Middleware", ("guest", "deep"), 0, spec));
    let proxy = RealProxy::start(&surroundings, Settings::default(), objects);
    let member = Probe { member_of: Some("shop"), ..STRANGER };
    eventually("the site", || proxy.send(member).pod().is_some());
    assert_eq!(proxy.send(STRANGER), Reply::Denied);
}

/// Returns the site that serves a stranger over TLS, after an edit of the objects.
fn serving_slot(sites: &[Site], path: &'static str, edit: impl Fn(&mut [Value])) -> Option<Slot> {
    let surroundings = Surroundings::new();
    let installation = Installation::new(&surroundings, Settings::default());
    let mut objects = installation.objects(&cluster(sites));
    edit(&mut objects);
    let probe = Probe { path, transport: Transport::Tls, ..STRANGER };
    installation.start_with(objects).send(probe).iter().find_map(Reply::pod).map(|pod| pod.slot)
}

fn find<'a>(objects: &'a mut [Value], kind: &str, id: &str) -> &'a mut Value {
    let wanted = (kind.to_owned(), id.to_owned());
    objects.iter_mut().find(|object| objects::identify(object) == wanted).expect("an object")
}

#[test]
fn a_host_below_a_wildcard_gets_a_finding_if_priorities_decide_its_access() {
    let surroundings = Surroundings::new();
    let installation = Installation::new(&surroundings, Settings::default());
    let findings = |sites: &[Site]| installation.start(&cluster(sites)).warnings("shadowed-router");
    let wildcard = public(SHOP[2], Api::Ingress, WILDCARD, "/admin/users");
    let guarded_host = guarded(SHOP[0], Api::Ingress, "/", Guard::AllowList);
    let public_path = public(SHOP[1], Api::IngressRoute, APP, "/admin");
    let found = findings(&[wildcard, guarded_host, public_path]);
    assert!(
        found.iter().any(|it| it.contains("/admin/users skips this router's access")),
        "{found:?}"
    );
    assert_eq!(findings(&[guarded_host, public_path]), [""; 0]);
    let short_wildcard = Site { path: "/", ..wildcard };
    assert_eq!(findings(&[short_wildcard, guarded_host, public_path]), [""; 0]);
    let chosen_path = Site { priority: Some(200), ..public_path };
    assert_eq!(findings(&[wildcard, guarded_host, chosen_path]), [""; 0]);

    let guarded_wildcard = Site { guard: Some(Guard::AllowList), ..wildcard };
    let found = findings(&[guarded_wildcard, guarded_host, chosen_path]);
    assert_eq!(found, [""; 0], "that priority precedes the whole circle");
    let found =
        findings(&[guarded_wildcard, guarded_host, Site { priority: Some(50), ..public_path }]);
    assert!(found.iter().any(|it| it.contains("skips this router's access")), "{found:?}");
    let public_host = public(SHOP[0], Api::Ingress, APP, "/");
    assert_eq!(findings(&[guarded_wildcard, public_host, public_path]), [""; 0]);
    assert_eq!(findings(&[guarded_wildcard, public_host]), [""; 0]);
}

#[test]
fn another_namespaces_prefix_does_not_raise_an_exact_path_above_a_guard() {
    for (api, guard_api) in [(Api::Nginx, Api::Ingress), (Api::Ingress, Api::IngressRoute)] {
        check(&cluster(&[
            public(GUEST, api, APP, "/admin"),
            guarded(SHOP[0], guard_api, "/admin", Guard::AllowList),
            Site { is_exact: true, ..public(SHOP[1], api, APP, "/admin") },
        ]));
    }
}

#[test]
fn path_that_is_held_back_passes_its_requests_to_the_first_guard() {
    check(&cluster(&[
        Site { is_exact: true, ..public(SHOP[1], Api::Nginx, APP, "/admin") },
        guarded(GUEST, Api::Ingress, "/", Guard::Login),
        guarded(Slot(7), Api::Nginx, "/admin", Guard::SubjectLogin),
    ]));
}

#[test]
fn another_providers_public_route_does_not_pass_a_guarded_host_to_a_wildcard() {
    check(&cluster(&[
        public(SHOP_EU, Api::Nginx, WILDCARD, "/admin"),
        Site { host: WILDCARD, ..guarded(GUEST, Api::Nginx, "", Guard::Certificate) },
        public(SHOP[0], Api::IngressRoute, WILDCARD, "/admin"),
        guarded(Slot(5), Api::Nginx, "", Guard::AllowList),
    ]));
}

#[test]
fn client_certificates_that_arrive_after_a_route_make_it_guarded() {
    let sites = cluster(&[
        public(Slot(5), Api::IngressRoute, APP, "/admin"),
        Site { backend: Backend::Nested, ..public(SHOP_EU, Api::IngressRoute, APP, "/static") },
        public(SHOP[1], Api::Gateway, APP, "/"),
        public(Slot(4), Api::Gateway, "", "/static"),
    ]);
    let default = DefaultTls { namespace: "shop-eu", requires_certificate: true };
    check(&Cluster { defaults: vec![default], ..sites });
}

#[test]
fn guard_without_its_secret_still_holds_back_a_raised_path() {
    let guard = guarded(SHOP[0], Api::Nginx, "/", Guard::Password);
    check(&cluster(&[
        public(GUEST, Api::Ingress, APP, "/admin"),
        Site { damage: Some(Damage::MissingSecret), ..guard },
        Site { is_exact: true, ..public(SHOP[1], Api::Ingress, APP, "/admin") },
    ]));
}

#[test]
fn rule_with_an_invalid_filter_does_not_pass_its_host_to_a_guarded_wildcard() {
    let guard = guarded(GUEST, Api::Gateway, "/", Guard::Login);
    check(&cluster(&[
        public(SHOP_EU, Api::Nginx, APP, "/"),
        Site { damage: Some(Damage::Rejected), ..guard },
        Site { host: "", is_exact: true, ..guarded(SHOP[1], Api::Gateway, "/", Guard::AllowList) },
    ]));
}

#[test]
fn wildcard_whose_guarded_backend_fails_passes_no_host_to_a_public_route() {
    for damage in [Damage::WrongPort, Damage::MissingGuard] {
        let guard = guarded(GUEST, Api::Gateway, "/admin", Guard::Password);
        check(&cluster(&[
            Site { host: WILDCARD, guard_place: Place::Service, damage: Some(damage), ..guard },
            guarded(SHOP[0], Api::Gateway, "/", Guard::Login),
            public(Slot(4), Api::IngressRoute, APP, "/admin"),
        ]));
    }
}

#[test]
fn route_whose_guarded_failover_is_invalid_still_holds_back_a_raised_path() {
    let guard = guarded(SHOP[0], Api::IngressRoute, "/admin", Guard::Password);
    let guard = Site { guard_place: Place::Service, backend: Backend::Failover, ..guard };
    check(&cluster(&[
        public(GUEST, Api::Nginx, APP, "/admin"),
        Site { is_exact: true, ..public(SHOP_EU, Api::Nginx, APP, "/admin") },
        Site { damage: Some(Damage::MissingService), ..guard },
    ]));
}
