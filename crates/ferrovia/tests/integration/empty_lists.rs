//! `[]` enables a section, unless that would only make its object invalid.

use std::process::Command;

use serde_json::{Value, json};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use crate::binary::{BINARY, ferrovia};

#[test]
fn empty_list_in_a_service_is_ignored_if_it_would_make_the_service_invalid() {
    for service in [
        "weighted: {services: [{name: plain}], healthCheck: EMPTY}",
        "highestRandomWeight: {services: [{name: plain}], healthCheck: EMPTY}",
        "failover: {service: checked, fallback: plain, healthCheck: EMPTY}",
        "loadBalancer: {healthCheck: {steps: [{send: a, http: EMPTY}]}}",
    ] {
        check_ignored("", &http_service(service));
    }
    for balancer in [
        "sticky: {source: {}, destination: EMPTY}",
        "sticky: {source: EMPTY, destination: EMPTY}",
        "healthCheck: {send: a, http: EMPTY}",
        "healthCheck: {steps: [{send: a}], http: EMPTY}",
    ] {
        let routers = "routers: {r: {rule: 'HostSNI(`*`)', service: s}}";
        let services = format!("services: {{s: {{loadBalancer: {{{balancer}}}}}}}");
        check_ignored("", &format!("tcp: {{{routers}, {services}}}"));
    }
    let service = http_service("loadBalancer: {servers: [{url: 'http://a'}], serversTransport: t}");
    check_ignored("", &format!("{service}\n  serversTransports: {{t: {{spiffe: EMPTY}}}}"));
}

#[test]
fn empty_list_in_a_middleware_is_ignored_beside_another_kind_or_strategy() {
    for middleware in [
        "addPrefix: {prefix: /a}, compress: EMPTY",
        "compress: {}, contentType: EMPTY, httpCache: EMPTY",
        "sablier: {sablierUrl: 'http://a', names: a, dynamic: {}, blocking: EMPTY}",
    ] {
        let routers = "routers: {r: {rule: 'Host(`a`)', service: noop@internal, middlewares: [m]}}";
        check_ignored("", &format!("http: {{{routers}, middlewares: {{m: {{{middleware}}}}}}}"));
    }
}

#[test]
fn empty_list_in_the_static_configuration_does_not_prevent_startup_or_certificates() {
    for settings in [
        "entryPoints: {dns: {address: ':53/udp', http3: EMPTY}}",
        "entryPoints: {a: {address: ':443', http3: EMPTY}, b: {address: ':443/udp'}}",
        "entryPoints: {web: {address: ':8080'}}\nping: EMPTY",
        "log: {otlp: EMPTY}\naccessLog: {otlp: EMPTY}",
        "certificatesResolvers: {c: {acme: {tlsChallenge: []}, tailscale: EMPTY}}",
        "certificatesResolvers: {c: {acme: {tlsChallenge: [], httpChallenge: EMPTY}}}",
        "certificatesResolvers: {c: {acme: {tlsChallenge: [], dnsChallenge: EMPTY}}}",
    ] {
        check_ignored(settings, "http: {}");
    }
}

#[test]
fn usable_health_check_stays_enabled_by_an_empty_list() {
    let parent = http_service("weighted: {services: [{name: inner}], healthCheck: {}}");
    let inner = "inner: {weighted: {services: [{name: checked}], healthCheck: []}}";
    assert_eq!(run_check("", &format!("{parent}\n    {inner}")), (true, 0));
}

#[test]
fn empty_list_that_decides_access_stays_an_error() {
    let routers = "routers: {r: {rule: 'Host(`a`)', service: noop@internal, middlewares: [m]}}";
    let routes = format!("http: {{{routers}, middlewares: {{m: {{waf: [], compress: []}}}}}}");
    assert_eq!(run_check("", &routes), (false, 2));
}

#[test]
fn sites_with_ignored_sections_are_served_with_their_access_control_and_tls() {
    let parent = |child| json!({"weighted": {"services": [{"name": child}], "healthCheck": []}});
    let routes = json!({"http": {
        "routers": {
            "r": {"rule": "Host(`open`)", "service": "outer"},
            "office": {"rule": "Host(`office`)", "service": "outer", "middlewares": ["office"]},
            "secure": {"rule": "Host(`secure`)", "service": "outer", "tls": []},
        },
        "middlewares": {"office": {"ipAllowList": {"sourceRange": ["192.0.2.1"]}, "compress": []}},
        "services": {
            "outer": parent("inner"),
            "inner": parent("page"),
            "page": {"answer": {"status": 200}},
        },
    }});
    let builder = ferrovia().settings(json!({"accessLog": {"otlp": []}}));
    let proxy = builder.routes(&format!("{routes:#}")).start();
    let statuses = ["open", "office", "secure"].map(|host| proxy.get(host, "/").0);
    assert_eq!(statuses, ["200", "403", "404"]);
    eventually("four warnings", || proxy.log().matches("is empty and is ignored").count() == 4);
}

/// Checks that each `EMPTY` is a warning as `[]`, although it is an error as `{}`.
#[track_caller]
fn check_ignored(settings: &str, routes: &str) {
    let run = |empty| run_check(&settings.replace("EMPTY", empty), &routes.replace("EMPTY", empty));
    let input = format!("{settings}\n{routes}");
    assert_eq!(run("[]"), (true, input.matches("EMPTY").count()), "{input}");
    assert_eq!(run("{}"), (false, 0), "{input}");
}

/// Returns whether the files are valid, and the number of ignored keys that have a line number.
fn run_check(settings: &str, routes: &str) -> (bool, usize) {
    let directory = TempDir::new("empty-lists");
    directory.write("routes.yml", routes);
    let common = "dataDir: data\nproviders: {file: {filename: routes.yml}}";
    directory.write("static.yml", format!("{common}\n{settings}"));
    let mut command = Command::new(BINARY);
    command.current_dir(directory.path()).args(["check", "--json", "--configFile=static.yml"]);
    let output = command.output().expect("a process");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    println!("{report}");
    let findings = report["findings"].as_array().expect("findings").iter();
    let ignored = findings.filter(|it| it["code"] == "empty-key" && it["place"]["line"].is_u64());
    (output.status.success(), ignored.count())
}

fn http_service(service: &str) -> String {
    format!(
        "
http:
  routers: {{r: {{rule: 'Host(`a`)', service: s}}}}
  services:
    plain: {{loadBalancer: {{servers: [{{url: 'http://a'}}]}}}}
    checked: {{loadBalancer: {{servers: [{{url: 'http://a'}}], healthCheck: {{path: /}}}}}}
    s: {{{service}}}"
    )
}
