use config::decode_dynamic::decode_dynamic;
use config::parse::{FileFormat, parse};

use super::*;
use crate::testing::{compile_config, parse_config};

/// Compiles objects with qualified names, for one entry point.
fn runtime(text: &str) -> Arc<RuntimeStatus> {
    let node = parse(text, "test.yml", FileFormat::Yaml).expect("well-formed YAML");
    let decoded = decode_dynamic(node);
    assert!(decoded.diagnostics.is_empty(), "{:?}", decoded.diagnostics);
    compile_config(&decoded.configuration, None).runtime_status
}

/// Expects these errors of the router and the service or middleware `a@x`, as code, field and name.
/// The router leads to the service `a` through the middlewares of that name.
fn check(objects: &str, of_router: [&str; 3], of_object: [&str; 3]) {
    let runtime = runtime(&format!(
        "http:
  routers: {{r@x: {{rule: Path(`/`), entryPoints: [web], service: a, middlewares: [a]}}}}
  {objects}"
    ));
    let parts = |error: &CompileError| {
        [error.code.to_owned(), error.field.to_string(), error.reference.clone()]
    };
    let errors = &runtime.routers["r@x"].errors;
    assert_eq!(errors.iter().map(parts).collect::<Vec<_>>(), [of_router], "{objects}");
    let of_service = runtime.services.get("a@x").map(|info| &info.errors);
    let of_middleware = runtime.middlewares.get("a@x").map(|info| &info.errors);
    let errors = of_service.into_iter().chain(of_middleware).flatten();
    assert_eq!(errors.map(parts).next().unwrap_or_default(), of_object, "{objects}");
}

#[test]
fn reference_errors_carry_code_option_path_and_name() {
    const NONE: [&str; 3] = [""; 3];
    let broken = ["broken-reference", "service", "a@x"];
    check("services: {}", ["unknown-service", "service", "a@x"], NONE);
    check(
        "services: {a@x: {failover: {service: a, fallback: b}}}",
        ["circular-reference", "service", "a@x"],
        ["circular-reference", "", ""],
    );
    check(
        "services: {a@x: {weighted: {services: [{name: b}, {name: c@y}]}}, b@x: {loadBalancer: {passHostHeader: true}}}",
        broken,
        ["unknown-service", "weighted.services[1].name", "c@y"],
    );
    check(
        "services: {a@x: {mirroring: {service: b}}, b@x: {loadBalancer: {strategy: none}}}",
        broken,
        ["broken-reference", "mirroring.service", "b@x"],
    );
    check(
        "services: {a@x: {loadBalancer: {servers: [{url: 'http://b'}, {url: 'ftp://b'}]}}}",
        broken,
        ["invalid-server-url", "loadBalancer.servers[1].url", ""],
    );
    check(
        "services: {a@x: {loadBalancer: {serversTransport: t}}}",
        broken,
        ["unknown-servers-transport", "loadBalancer.serversTransport", "t@x"],
    );
    let good = "services: {a@x: {loadBalancer: {passHostHeader: true}}}";
    let broken = ["broken-reference", "middlewares", "a@x"];
    check(good, ["unknown-middleware", "middlewares", "a@x"], NONE);
    check(
        &format!("{good}\n  middlewares: {{a@x: {{chain: {{middlewares: [b]}}}}}}"),
        broken,
        ["unknown-middleware", "chain.middlewares[0]", "b@x"],
    );
    check(
        &format!("{good}\n  middlewares: {{a@x: {{errors: {{status: ['500'], service: b}}}}}}"),
        broken,
        ["unknown-service", "errors.service", "b@x"],
    );
}

#[test]
fn effective_settings_add_defaults_and_provider_suffix_only_if_object_is_used() {
    let text = |entry_point: &str| {
        format!(
            "http:
  routers: {{r@x: {{rule: Path(`/`), entryPoints: [{entry_point}], service: a, middlewares: [c]}}}}
  services: {{a@x: {{loadBalancer: {{sticky: {{cookie: {{}}}}, serversTransport: t}}}}}}
  serversTransports: {{t@x: {{}}}}
  middlewares: {{c@x: {{chain: {{middlewares: [m]}}}}, m@x: {{compress: {{}}}}}}"
        )
    };
    let shown = |entry_point: &str| {
        let runtime = runtime(&text(entry_point));
        let router = runtime.routers["r@x"].effective_settings("r@x").into_owned();
        let service = runtime.services["a@x"].effective_settings("a@x").into_owned();
        let balancer = service.load_balancer.expect("a load balancer");
        let cookie = balancer.sticky.and_then(|sticky| sticky.cookie).expect("a cookie");
        let chain = runtime.middlewares["c@x"].effective_settings("c@x").into_owned().chain;
        let chain = chain.expect("a chain");
        let names = [&router.middlewares[0], &balancer.servers_transport, &chain.middlewares[0]];
        (router.priority, names.map(Clone::clone), cookie.name.is_empty())
    };
    let names = |names: [&str; 3]| names.map(str::to_owned);
    assert_eq!(shown("web"), (9, names(["c@x", "t@x", "m@x"]), false));
    assert_eq!(shown("other"), (0, names(["c", "t", "m"]), true));
}

#[test]
fn kubernetes_middlewares_cannot_read_env_vars() {
    let errors = |provider: &str| {
        let runtime = runtime(&format!(
            "http: {{routers: {{r@{provider}: {{rule: Path(`/`), entryPoints: [web], service: a, middlewares: [a]}}}}, \
             services: {{a@{provider}: {{loadBalancer: {{passHostHeader: true}}}}}}, \
             middlewares: {{a@{provider}: {{ldap: {{url: 'ldap://x', baseDN: dc=x, wwwAuthenticateHeaderRealm: 'env:PATH'}}}}}}}}"
        ));
        let errors = &runtime.middlewares[&*format!("a@{provider}")].errors;
        errors.iter().map(|error| error.field.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(errors("kubernetescrd"), ["ldap.wwwAuthenticateHeaderRealm"]);
    assert_eq!(errors("file"), [""; 0]);
}

#[test]
fn every_middleware_type_with_empty_settings_compiles_without_internal_error() {
    let kinds = config::dynamic::MIDDLEWARE_KINDS.iter().map(|kind| kind.name);
    // The sections of plug-ins are read before.
    for kind in kinds.filter(|kind| *kind != "plugin") {
        let mut configuration = crate::testing::parse_config(
            "http:
  routers: {r@x: {rule: Path(`/`), entryPoints: [web], service: s, middlewares: [m]}}
  services: {s@x: {answer: {status: 200}}}",
        );
        // Files may not have those that only providers write.
        let settings = serde_json::from_value(serde_json::json!({kind: {}})).expect("settings");
        configuration.http.middlewares.insert("m@x".to_owned(), Arc::new(settings));
        let runtime = compile_config(&configuration, None).runtime_status;
        let info = &runtime.middlewares["m@x"];
        // Some cannot do without options.
        assert!(
            info.is_build_attempted && info.errors.iter().all(|it| it.code != "internal"),
            "{kind}"
        );
    }
}

/// The check of a server that is not listed goes on for its connections, and never marks it up.
#[test]
fn unchecked_server_that_closes_connections_when_down_is_listed() {
    let configuration = parse_config(
        "http:
  routers: {r@x: {rule: Path(`/`), entryPoints: [web], service: s}}
  services:
    s@x: {loadBalancer: {closeConnectionsWhenDown: true, servers: [{url: 'http://10.0.0.1'}]}}",
    );
    assert_eq!(compile_config(&configuration, None).endpoints.len(), 1);
}

#[test]
fn each_address_of_a_tcp_server_keeps_the_hostname_for_tls() {
    let mut configuration = parse_config(
        "tcp:
  routers: {r@x: {rule: 'HostSNI(`*`)', entryPoints: [web], service: s}}
  services: {s@x: {loadBalancer: {servers: [{address: 'db.test:1', tls: true}]}}}",
    );
    let service = configuration.tcp.services.get_mut("s@x").expect("a service");
    let addresses = [1, 2].map(|last| std::net::IpAddr::from([10, 0, 0, last]).into());
    service.load_balancer.as_mut().expect("a load balancer").servers[0].addresses =
        Some(addresses.into());
    let compiled = compile_config(&configuration, None);
    let names = Vec::from_iter(compiled.endpoints.iter().map(|it| &**it.tls_name()));
    assert_eq!(names, ["db.test"; 2]);
}

/// TCP routers only get the server names without options.
#[test]
fn unreadable_router_keeps_its_hosts_without_changing_their_options() {
    let mut configuration = parse_config(
        "http:
  routers:
    r@x: {rule: 'Host(`a.org`) || Host(`a.b.org`)', entryPoints: [web], service: s, tls: {}}
    b@x: {rule: 'Host(`*.b.org`)', entryPoints: [web], service: s, tls: {options: strict}}
  services: {s@x: {loadBalancer: {servers: [{url: 'http://h'}]}}}
tls: {options: {default: {}, strict@x: {minVersion: VersionTLS13}}}",
    );
    let router = configuration.http.routers.get_mut("r@x").expect("a router");
    Arc::make_mut(router).is_unreadable = true;
    let compiled = compile_config(&configuration, None);
    let tls = &compiled.snapshot.entry_points["web"].tls;
    let options = ["a.org", "a.b.org", "c.org"].map(|host| tls.options_name_for(host));
    assert_eq!(options, [Some("default"), Some("strict@x"), None]);
}
