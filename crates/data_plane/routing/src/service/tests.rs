use std::time::Instant;

use balance::AdminState;
use config::dynamic::{
    Configuration, Failover as FailoverSettings, HealthCheck as Propagation,
    HighestRandomWeight as HighestRandomWeightSettings, Mirroring as MirroringSettings,
    PassiveServerHealthCheck, Router, Server as ServerSettings, ServerHealthCheck,
    ServersLoadBalancer, Service as ServiceSettings, StickyCookie, StickySourceIp,
    WeightedRoundRobin, WeightedService,
};
use http::header::COOKIE;
use telemetry::ReasonCode;

use super::*;
use crate::RouteTarget;
use crate::compile::CompileOutput;
use crate::pool::tests::fail;

fn balancer(urls: &[&str]) -> ServersLoadBalancer {
    let server = |url: &&str| ServerSettings { url: url.to_string(), ..Default::default() };
    ServersLoadBalancer { servers: urls.iter().map(server).collect(), ..Default::default() }
}

fn checked(urls: &[&str]) -> ServersLoadBalancer {
    ServersLoadBalancer { health_check: Some(ServerHealthCheck::default()), ..balancer(urls) }
}

fn settings(balancer: ServersLoadBalancer) -> ServiceSettings {
    ServiceSettings { load_balancer: Some(balancer), ..Default::default() }
}

/// Compiles a configuration whose one router leads to `app`.
fn compiled(
    services: &[(&str, ServiceSettings)],
    previous: Option<&CompileOutput>,
) -> CompileOutput {
    let mut configuration = Configuration::default();
    for (name, service) in services {
        configuration.http.services.insert(format!("{name}@test"), service.clone().into());
    }
    let router = Router {
        entry_points: vec!["web".to_owned()],
        rule: "PathPrefix(`/`)".to_owned(),
        service: "app".to_owned(),
        ..Router::default()
    };
    configuration.http.routers.insert("all@test".to_owned(), router.into());
    crate::testing::compile_config(&configuration, previous)
}

fn app(compiled: &CompileOutput) -> Arc<Service> {
    let entry = compiled.snapshot.entry_points["web"].http.entries().next().expect("the router");
    match &entry.route.target {
        RouteTarget::Service(service) | RouteTarget::Closed { service, .. } => Arc::clone(service),
        RouteTarget::Children(_) => panic!("a router with a service"),
    }
}

fn now() -> CoarseInstant {
    CoarseInstant::from_instant(Instant::now())
}

fn cookies(text: &str) -> HeaderList {
    let mut headers = HeaderList::new();
    if !text.is_empty() {
        headers.insert(COOKIE, text.parse().expect("a header's value"));
    }
    headers
}

fn context(headers: &HeaderList) -> PickContext<'_> {
    PickContext { headers, client_ip: b"10.0.0.1", hash_key: None, now: now() }
}

/// The URL that a client with these cookies gets, and the cookie it is told.
fn pick(balancer: &LoadBalancer, cookie: &str, avoid: Option<u64>) -> Option<(String, String)> {
    let headers = cookies(cookie);
    let context = context(&headers);
    let pick = balancer.pool.pick(context, avoid.as_slice())?;
    let cookie = pick.set_cookie.map_or(String::new(), |cookie| {
        cookie.to_str().expect("text").split(';').next().unwrap_or_default().to_owned()
    });
    Some((balancer.servers[pick.index].url.to_string(), cookie))
}

#[test]
fn sticky_client_is_repinned_when_its_server_is_down() {
    let cookie = StickyCookie { name: "s".to_owned(), ..Default::default() };
    let sticky = Some(config::dynamic::Sticky { cookie: Some(cookie), source: None });
    let settings = settings(ServersLoadBalancer {
        sticky,
        ..balancer(&["http://10.0.0.1", "http://10.0.0.2"])
    });
    let service = app(&compiled(&[("app", settings)], None));
    let balancer = service.load_balancer().expect("a load balancer");
    let (first, cookie) = pick(balancer, "", None).expect("a server");
    assert_eq!(pick(balancer, &cookie, None), Some((first.clone(), String::new())));
    let server = balancer.servers.iter().find(|server| *server.url == first).expect("the server");
    server.endpoint.health.mark_down(now());
    let (second, other) = pick(balancer, &cookie, None).expect("a server");
    assert_ne!(first, second);
    server.endpoint.health.mark_up(now());
    assert_eq!(pick(balancer, &other, None), Some((second, String::new())));
}

#[test]
fn refused_connection_moves_only_the_affected_sticky_client() {
    let cookie = StickyCookie { name: "s".to_owned(), ..Default::default() };
    let by_cookie = config::dynamic::Sticky { cookie: Some(cookie), source: None };
    let by_source =
        config::dynamic::Sticky { cookie: None, source: Some(StickySourceIp::default()) };
    for sticky in [by_cookie, by_source] {
        let urls = ["http://10.0.0.1", "http://10.0.0.2", "http://10.0.0.3"];
        let settings = settings(ServersLoadBalancer { sticky: Some(sticky), ..balancer(&urls) });
        let service = app(&compiled(&[("app", settings)], None));
        let balancer = service.load_balancer().expect("a load balancer");
        let (first, cookie) = pick(balancer, "", None).expect("a server");
        let url = |avoid| pick(balancer, &cookie, avoid).expect("a server").0;
        let [server, other] = [true, false].map(|is_first| {
            let server = balancer.servers.iter().find(|it| (*it.url == first) == is_first);
            &server.expect("a server").endpoint
        });
        server.back_off(now(), ReasonCode::ConnectRefused);
        assert_eq!(url(None), first, "it may be back");
        assert_ne!(url(Some(other.id)), first, "another try goes to who is well");
        assert!((0..3).all(|_| pick(balancer, "", Some(server.id)).expect("a server").0 != first));
        server.back_off(now(), ReasonCode::ConnectTimeout);
        assert_ne!(url(None), first, "nobody shall wait for it");
    }
}

#[test]
fn failed_server_is_retried_only_if_no_other_is_up() {
    for strategy in ["wrr", "p2c", "hrw", "leasttime", "leastconn", "source"] {
        let settings = settings(ServersLoadBalancer {
            strategy: strategy.into(),
            ..balancer(&["http://10.0.0.1", "http://10.0.0.2"])
        });
        let service = app(&compiled(&[("app", settings)], None));
        let balancer = service.load_balancer().expect("a load balancer");
        let [first, second] = &*balancer.servers else { panic!("two servers") };
        for _ in 0..10 {
            let (picked, _) = pick(balancer, "", Some(first.endpoint.id)).expect("a server");
            assert_eq!(picked, *second.url, "{strategy}");
        }
        second.endpoint.health.mark_down(now());
        let (picked, _) = pick(balancer, "", Some(first.endpoint.id)).expect("a server");
        assert_eq!(picked, *first.url, "{strategy}");
    }
}

#[test]
fn passive_health_check_ejects_a_server_for_exactly_one_window() {
    let passive_health_check = Some(PassiveServerHealthCheck {
        failure_window: Duration::from_secs(60).into(),
        max_failed_attempts: 2,
        status: None,
    });
    let checked = ServersLoadBalancer { passive_health_check, ..balancer(&["http://10.0.0.1"]) };
    let service = app(&compiled(&[("app", settings(checked))], None));
    let balancer = service.load_balancer().expect("a load balancer");
    let start = now();
    let at = |second| start.saturating_add(Duration::from_secs(second));
    let failure_ejects = |second| fail(&balancer.pool, 0, at(second)).is_some();
    assert_eq!([0, 60, 100].map(failure_ejects), [false, false, true]);
    let is_up = |second| balancer.servers[0].endpoint.health.is_up(at(second));
    assert_eq!([100, 159, 160].map(is_up), [false, false, true]);
}

#[test]
fn server_health_state_survives_membership_changes() {
    let passive = PassiveServerHealthCheck {
        failure_window: Duration::from_secs(60).into(),
        max_failed_attempts: 2,
        status: None,
    };
    let with = |urls: &[&str]| {
        settings(ServersLoadBalancer {
            passive_health_check: Some(passive.clone()),
            ..balancer(urls)
        })
    };
    let before = compiled(&[("app", with(&["http://10.0.0.1", "http://10.0.0.2"]))], None);
    let after = compiled(&[("app", with(&["http://10.0.0.3", "http://10.0.0.2"]))], Some(&before));
    let (before, after) = (app(&before), app(&after));
    let (before, after) = (before.load_balancer().unwrap(), after.load_balancer().unwrap());
    assert!(Arc::ptr_eq(&before.servers[1], &after.servers[1]));
    let note = |balancer: &LoadBalancer| fail(&balancer.pool, 1, now()).is_some();
    assert!(!note(before), "one failure is not enough");
    assert!(note(after), "the second is");
    assert!(!before.servers[1].endpoint.health.is_up(now()));
    let slow_start = Duration::from_secs(60);
    assert!(
        after.servers[0].endpoint.health.slow_start_factor(now(), slow_start) < 0.5,
        "it has joined"
    );
    assert_eq!(
        before.servers[0].endpoint.health.slow_start_factor(now(), slow_start),
        1.0,
        "it began with all"
    );
}

fn group(name: &str) -> ServiceSettings {
    let child = WeightedService { name: "child".to_owned(), weight: Some(1) };
    let health_check = Some(Propagation::default());
    let mut settings = ServiceSettings::default();
    match name {
        "weighted" => {
            settings.weighted =
                Some(WeightedRoundRobin { services: vec![child], health_check, sticky: None });
        }
        "highestRandomWeight" => {
            settings.highest_random_weight =
                Some(HighestRandomWeightSettings { services: vec![child], health_check });
        }
        "mirroring" => {
            settings.mirroring = Some(MirroringSettings {
                service: "child".to_owned(),
                health_check,
                ..Default::default()
            });
        }
        _ => {
            settings.failover = Some(FailoverSettings {
                service: "child".to_owned(),
                fallback: "other".to_owned(),
                health_check,
                errors: None,
            });
        }
    }
    settings
}

#[test]
fn health_propagates_through_every_service_type() {
    for kind in ["weighted", "highestRandomWeight", "mirroring", "failover"] {
        let services = [
            ("app", group(kind)),
            ("child", settings(checked(&["http://10.0.0.1", "http://10.0.0.2"]))),
            ("other", settings(checked(&["http://10.0.0.3"]))),
        ];
        let compiled = compiled(&services, None);
        let app = app(&compiled);
        let mut servers = compiled.endpoints.clone();
        servers.sort_by(|a, b| a.host.cmp(&b.host));
        let last = servers.len() - 1;
        for server in &servers[..last] {
            server.health.mark_down(now());
            assert!(app.is_up(now()), "{kind}");
        }
        servers[last].health.mark_down(now());
        assert!(!app.is_up(now()), "{kind}");
        servers[0].health.mark_up(now());
        assert!(app.is_up(now()), "{kind}");
    }
}

#[test]
fn parent_health_check_requires_child_health_checks() {
    for (kind, word) in [("weighted", "WRR"), ("failover", "LeastConn")] {
        let silent = ServersLoadBalancer {
            strategy: if word == "WRR" { "wrr" } else { "leastconn" }.into(),
            ..balancer(&["http://10.0.0.1"])
        };
        let services = [("app", group(kind)), ("child", settings(silent))];
        let compiled = compiled(&services, None);
        let expected = format!(
            "cannot register child as updater for app@test: healthCheck not enabled in config for \
             this {word} service"
        );
        assert_eq!(compiled.runtime_status.services["app@test"].errors[0].message, expected);
    }
}

/// The weight in force of the first server after these configurations, one after another, of which
/// the first is followed by an order of five.
fn check_ordered_weight(configured: &[(i64, bool)], expected: Option<u32>) {
    let mut last: Option<CompileOutput> = None;
    for (weight, passes_host) in configured {
        let mut balancer = balancer(&["http://10.0.0.1", "http://10.0.0.2"]);
        balancer.servers[0].weight = Some(*weight);
        balancer.pass_host_header = Some(*passes_host);
        let is_first = last.is_none();
        let next = compiled(&[("app", settings(balancer))], last.as_ref());
        let app = app(&next);
        let balancer = app.load_balancer().expect("a load balancer");
        if is_first {
            balancer.servers[0].endpoint.overrides.set_weight(Some(5));
            balancer.pool.apply_weight_overrides();
        }
        assert_eq!(balancer.pool.configured_weight(0), *weight);
        last = Some(next);
    }
    let app = app(&last.expect("a configuration"));
    let balancer = app.load_balancer().expect("a load balancer");
    assert_eq!(balancer.servers[0].endpoint.overrides.weight(), expected);
    let picked = (0..12).filter(|_| {
        let (url, _) = pick(balancer, "", None).expect("two servers are up");
        url == "http://10.0.0.1"
    });
    let weight = expected.map_or(configured[configured.len() - 1].0, i64::from);
    assert_eq!(picked.count() as i64, 12 * weight / (weight + 1));
}

#[test]
fn weight_override_lasts_until_configured_weight_changes() {
    check_ordered_weight(&[(1, true)], Some(5));
    check_ordered_weight(&[(1, true), (1, false)], Some(5));
    check_ordered_weight(&[(1, true), (2, true)], None);
}

#[test]
fn draining_server_keeps_only_sticky_clients() {
    let cookie = StickyCookie { name: "s".to_owned(), ..Default::default() };
    let sticky = Some(config::dynamic::Sticky { cookie: Some(cookie), source: None });
    let urls = ["http://10.0.0.1", "http://10.0.0.2"];
    let compiled =
        compiled(&[("app", settings(ServersLoadBalancer { sticky, ..balancer(&urls) }))], None);
    let app = app(&compiled);
    let balancer = app.load_balancer().expect("a load balancer");
    let (first, cookie) = pick(balancer, "", None).expect("a server");
    let server = balancer.servers.iter().find(|server| *server.url == *first).expect("it is there");
    let url = |cookie: &str| pick(balancer, cookie, None).expect("a server").0;
    server.endpoint.overrides.set_admin_state(AdminState::Drain);
    assert_eq!(url(&cookie), first);
    assert_ne!(url(""), first);
    assert!(app.is_up(now()));
    server.endpoint.overrides.set_admin_state(AdminState::Maint);
    assert_ne!(url(&cookie), first);
    for server in &balancer.servers {
        server.endpoint.overrides.set_admin_state(AdminState::Drain);
    }
    assert!(pick(balancer, "", None).is_none());
    assert!(!app.is_up(now()) && !app.accepts_client(context(&cookies(""))));
    assert!(app.accepts_client(context(&cookies(&cookie))));
}

#[test]
fn draining_child_service_keeps_only_its_own_sticky_clients() {
    let cookie = |name: &str| {
        let cookie = StickyCookie { name: name.to_owned(), ..Default::default() };
        Some(config::dynamic::Sticky { cookie: Some(cookie), source: None })
    };
    for knows in [false, true] {
        let mut weighted = group("weighted");
        let settings_of_group = weighted.weighted.as_mut().expect("a weighted service");
        let other = WeightedService { name: "other".to_owned(), weight: Some(1) };
        settings_of_group.services.push(other);
        settings_of_group.sticky = cookie("outer");
        let sticky = cookie("inner").filter(|_| knows);
        let child = ServersLoadBalancer { sticky, ..checked(&["http://10.0.0.1"]) };
        let services = [
            ("app", weighted),
            ("child", settings(child)),
            ("other", settings(checked(&["http://10.0.0.2"]))),
        ];
        let app = app(&compiled(&services, None));
        let ServiceKind::Weighted(weighted) = &app.kind else { panic!("a weighted service") };
        let child = weighted.services[0].load_balancer().expect("a load balancer");
        let inner = pick(child, "", None).expect("a server").1;
        let outer = weighted.sticky.as_ref().expect("a cookie").cookie(0, now());
        let outer = outer.to_str().expect("text").split(';').next().unwrap_or_default();
        let headers = cookies(&format!("{outer}; {inner}"));
        child.servers[0].endpoint.overrides.set_admin_state(AdminState::Drain);
        let picked = weighted.pick(context(&headers)).expect("a service");
        assert_eq!(picked.index, if knows { 0 } else { 1 });
    }
}
