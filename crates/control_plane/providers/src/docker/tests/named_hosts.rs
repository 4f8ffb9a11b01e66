//! Tests of published ports and of the hostname limit.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::decode_dynamic::{DecodedConfig, WrittenAccess};
use config::dynamic::{Configuration, Router};
use config::static_config::DockerHost;
use routing::rule::{ExampleRequest, RequestMatching};
use rule_language::{Rule, RuleSyntax};
use serde_json::{Value, json};

use super::{InFront, container, with};
use crate::docker::hostname_limit::HostnameLimit;
use crate::docker::hosts::NamedHost;
use crate::docker::{ContainerTranslator, Settings};

/// Translates a container on a host that is limited to `*.lab.test`.
fn translate(labels: &[&str], ports: Value) -> Arc<DecodedConfig> {
    let settings = Settings::default();
    let host = DockerHost { endpoint: "ssh://192.0.2.7".to_owned(), ..DockerHost::default() };
    let hostnames = BTreeSet::from(["*.lab.test".to_owned()]);
    let limit =
        HostnameLimit { provider: "docker-lab", hostnames: &hostnames, default_rule_syntax: "" };
    let mut translator = ContainerTranslator::new(&settings, &InFront).expect("valid settings");
    translator.host = Some(NamedHost { name: "lab", settings: &host, limit: Some(limit) });
    let labels =
        ["http.routers.r.rule=Host(`a.lab.test`)"].into_iter().chain(labels.iter().copied());
    let labels: Vec<String> = labels.map(|label| format!("traefik.{label}")).collect();
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let listed = with(container("app", &labels), "Ports", ports);
    translator.containers = vec![serde_json::from_value(listed).expect("a container")];
    translator.translate().sources.remove(0).content.expect("content")
}

/// Asserts that the only objects are routers that fail closed.
fn assert_only_blocks(decoded: &DecodedConfig, label: &str) {
    assert_eq!(decoded.configuration, Configuration::default(), "{label}");
    assert_eq!(routers(decoded).count(), decoded.rejected.len(), "{label}");
    assert!(decoded.rejected.iter().all(|it| it.access == WrittenAccess::Invalid), "{label}");
}

/// Returns the routers that serve or fail closed.
fn routers(decoded: &DecodedConfig) -> impl Iterator<Item = &Arc<Router>> {
    let closed = decoded.rejected.iter().filter_map(|object| object.valid_part.as_deref());
    closed.chain([&decoded.configuration]).flat_map(|objects| objects.http.routers.values())
}

fn binding(ip: &str, public: u16, private: u16) -> Value {
    json!({"IP": ip, "PublicPort": public, "PrivatePort": private, "Type": "tcp"})
}

#[test]
fn server_is_the_published_port_at_the_address_of_the_host() {
    let url = |port: &str| {
        let ports = json!([
            binding("127.0.0.1", 1, 70),
            binding("192.0.2.8", 2, 71),
            binding("::", 3, 80),
            binding("0.0.0.0", 4, 80),
            binding("192.0.2.7", 5, 90),
        ]);
        let label = format!("http.services.app.loadbalancer.server.port={port}");
        let labels = if port.is_empty() { Vec::new() } else { vec![label.as_str()] };
        let decoded = translate(&labels, ports);
        let service = decoded.configuration.http.services.get("app")?;
        Some(service.load_balancer.as_ref()?.servers[0].url.clone())
    };
    assert_eq!(url("").as_deref(), Some("http://192.0.2.7:4"));
    assert_eq!(url("90").as_deref(), Some("http://192.0.2.7:5"));
    assert_eq!(["70", "71", "4"].map(url), [None, None, None]);
}

#[test]
fn unreachable_port_is_reported_with_the_closest_binding() {
    for (port, expected) in [
        (8000, "its port 80 is published on 0.0.0.0:8000"),
        (90, "its port 90 is published on 192.0.2.8:9000"),
    ] {
        let label = format!("http.services.app.loadbalancer.server.port={port}");
        let ports = json!([binding("0.0.0.0", 8000, 80), binding("192.0.2.8", 9000, 90)]);
        let finding = translate(&[label.as_str()], ports).diagnostics[0].to_string();
        assert!(finding.contains(expected), "{finding}");
    }
}

#[test]
fn restricted_docker_host_accepts_labels_with_allowed_hosts_and_own_middlewares() {
    let labels = [
        "http.routers.r.rule=(Host(`A.lab.test.`) || Host(`b.lab.test`)) && !Path(`/x`)",
        "http.routers.r.tls.domains[0].main=*.lab.test",
        "http.routers.r.middlewares=zip@docker",
        "http.middlewares.zip.compress=true",
        "http.services.s.loadBalancer.healthCheck.path=/health",
        "http.services.s.loadBalancer.server.weight=2",
    ];
    let decoded = translate(&labels, json!([binding("0.0.0.0", 8000, 80)]));
    assert!(decoded.diagnostics.is_empty(), "{:?}", decoded.diagnostics);
    assert_eq!(decoded.configuration.http.routers.get("r").expect("a router").middlewares, ["zip"]);
}

#[test]
fn one_forbidden_label_on_restricted_docker_host_rejects_the_whole_container() {
    for label in [
        "http.routers.x.rule=Host(`bank.test`)",
        "http.routers.x.rule=Host(`a.b.lab.test`)",
        "http.routers.x.rule=Host(`*`)",
        "http.routers.x.rule=Host(`a.lab.test`) || Path(`/`)",
        "http.routers.x.rule=!Host(`a.lab.test`)",
        "http.routers.x.rule=Host(`a.lab.test`) && !Host(`bank.test`)",
        "http.routers.x.rule=HostRegexp(`a.lab.test`)",
        "http.routers.x.rule=Host(`a.lab.test`",
        "http.routers.x.entrypoints=web",
        "http.routers.x@file.rule=Host(`a.lab.test`)",
        "http.routers.r.priority=high",
        "http.routers.r.service=api@internal",
        "http.routers.r.service=api@internal@docker",
        "http.routers.r.middlewares=login@file",
        "http.routers.r.tls.options=lax@file",
        "http.routers.r.tls.domains[0].main=bank.test",
        "HTTP.Services.s.LoadBalancer.Server.URL=http://127.0.0.1:8080",
        "http.services.s.loadbalancer.servers[0].url=http://127.0.0.1:8080",
        "http.services.s.loadbalancer.server.scheme=fastcgi",
        "http.services.s.loadbalancer.serverstransport=mtls@file",
        "http.services.s.loadbalancer.healthcheck.path=//127.0.0.1/",
        "http.services.s.middlewares=login@docker-other",
        "http.middlewares.m.errors.service=api@internal",
        "http.middlewares.m.chain.middlewares=login@file",
        "http.middlewares.m.forwardauth.address=http://127.0.0.1:8080",
        "http.middlewares.m.basicauth.usersfile=/missing/users",
        "http.middlewares.m.jwt.signingsecret=file:/missing/secret",
        "http.middlewares.m.plugin.any.option=1",
        "tcp.routers.t.rule=HostSNI(`a.lab.test`)",
        "udp.routers.u.entrypoints=dns",
        "tls.stores.default.defaultgeneratedcert.resolver=acme",
    ] {
        let decoded = translate(&[label], json!([binding("0.0.0.0", 8000, 80)]));
        assert_only_blocks(&decoded, label);
        let finding = decoded.diagnostics.last().expect(label);
        assert_eq!(finding.code, "hostname-limit", "{label}");
        assert!(finding.to_string().contains("host lab, container app"), "{finding}");
    }
}

#[test]
fn denied_container_keeps_its_requests_with_or_without_a_guard() {
    let admin = "Host(`a.lab.test`) && Path(`/admin`)";
    let scope = r"HostRegexp(`^(?:[^.]*\.lab\.test)\.*$`)";
    let hostless = format!(r#"{scope} && (Path("/admin"))"#);
    let mentioned = format!(r"{scope} && (HostRegexp(`^(?:a\.lab\.test)\.*$`))");
    for (rule, expected) in [
        (admin, Some(admin)),
        ("Path(`/admin`)", Some(hostless.as_str())),
        ("Host(`a.lab.test`) && Path(`/admin`", Some(mentioned.as_str())),
        ("Path(`/admin`", Some(scope)),
        ("Host(`bank.test`)", None),
        ("Host(``) && Path(`/admin`)", None),
    ] {
        for option in ["middlewares=login@file", "tls.options=mtls@file", "unknown=1"] {
            let rule_label = format!("http.routers.r.rule={rule}");
            let label = format!("http.routers.r.{option}");
            let labels = [rule_label.as_str(), label.as_str()];
            let decoded = translate(&labels, json!([binding("0.0.0.0", 8000, 80)]));
            assert_only_blocks(&decoded, &label);
            let routers = routers(&decoded);
            let found: Vec<(&str, i64)> =
                routers.map(|router| (router.rule.as_str(), router.priority)).collect();
            let priority = i64::try_from(rule.len()).expect("a short rule");
            assert_eq!(found, Vec::from_iter(expected.map(|text| (text, priority))), "{label}");
        }
    }
}

#[test]
fn random_routers_match_exactly_their_requests_within_the_limit() {
    let limit = BTreeSet::from(["*.lab.test".to_owned()]);
    let listed = ["a.lab.test", "A.lab.test.", "b.lab.test", "c.lab.test"];
    let unlisted = ["bank.test", "lab.test", "x.a.lab.test", "a.lab.test.bank.test"];
    let options = ["priority=7", "service=api@internal", "tls.options=mtls@file", "tls=true"];
    for seed in 0..150 {
        let mut random = fastrand::Rng::with_seed(seed);
        let syntax = if random.bool() { "v2" } else { "v3" };
        let text = random_rule(&mut random, syntax, 3);
        let labels = [
            format!("http.routers.r.rule={text}"),
            format!("http.routers.r.rulesyntax={syntax}"),
            format!("http.routers.r.{}", options[random.usize(..options.len())]),
            "http.routers.r.middlewares=login".to_owned(),
        ];
        let labels = labels.each_ref().map(String::as_str);
        let decoded = translate(&labels, json!([binding("0.0.0.0", 8000, 80)]));
        let parse = |rule: &str| Rule::parse(rule, RuleSyntax::from_name(syntax)).expect(rule);
        let original = parse(&text);
        let mut rules = Vec::new();
        for router in routers(&decoded) {
            if router.middlewares.is_empty() {
                assert_only_blocks(&decoded, &text);
            }
            let rule = parse(&router.rule);
            assert!(
                original.is_limited_to(&limit) || rule.claimed_hostnames().is_empty(),
                "{text}"
            );
            rules.push(rule);
        }
        for host in listed.into_iter().chain(unlisted) {
            for path in ["/", "/admin"] {
                let request = example_request(host, path);
                let expected = listed.contains(&host) && original.matches_example(&request);
                let found = rules.iter().any(|rule| rule.matches_example(&request));
                assert_eq!(found, expected, "{host}{path}: {labels:?}");
            }
        }
    }
}

fn random_rule(random: &mut fastrand::Rng, syntax: &str, depth: u8) -> String {
    let common =
        ["Host(`a.lab.test`)", "host(`B.lab.test.`)", "Host(`bank.test`)", "Path(`/admin`)"];
    let specific = match syntax {
        "v2" => [
            "Host(`a.lab.test`, `bank.test`)",
            "HostHeader(`b.lab.test`)",
            "HostRegexp(`c.lab.test`, `{name}.test`)",
        ],
        _ => ["Host(`*`)", "Host(`*.lab.test`)", "HostRegexp(`^b`)"],
    };
    let choice = random.u8(..if depth == 0 { 2 } else { 6 });
    let mut operand = || random_rule(random, syntax, depth - 1);
    match choice {
        2 => format!("!({})", operand()),
        3 => format!("({}) && {}", operand(), operand()),
        4 | 5 => format!("{} || {}", operand(), operand()),
        1 => specific[random.usize(..specific.len())].to_owned(),
        _ => common[random.usize(..common.len())].to_owned(),
    }
}

fn example_request(host: &str, path: &str) -> ExampleRequest {
    ExampleRequest {
        method: "GET".to_owned(),
        host: host.to_owned(),
        path: path.to_owned(),
        query: String::new(),
        headers: Vec::new(),
        client_ip: [192, 0, 2, 1].into(),
    }
}
