mod against_mock_daemon;
mod many_containers;
mod named_hosts;

use std::net::IpAddr;

use provider_api::ContainerEvent;
use serde_json::{Value, json};

use super::container::Health;
use super::container_address::NetworkAddress;
use super::events::Event;
use super::stop_signals::StopCertainty;
use super::*;

/// The proxy is in networks whose names begin with `front`, and in a container.
struct InFront;

impl LocalNetworks for InFront {
    fn shares_network(&self, attached: NetworkAddress<'_>) -> bool {
        attached.network.starts_with("front")
    }

    fn is_local_address(&self, ip: IpAddr) -> bool {
        ip == IpAddr::from([10, 0, 0, 9])
    }

    fn is_in_container(&self) -> bool {
        true
    }

    fn host_address(&self) -> IpAddr {
        [172, 17, 0, 1].into()
    }
}

/// A container as `GET /containers/json` lists it, in one network and with port 80.
fn container(name: &str, labels: &[&str]) -> Value {
    let labels = labels.iter().map(|label| {
        let (name, value) = label.split_once('=').expect("a value");
        (name.to_owned(), Value::from(value))
    });
    json!({
        "Id": format!("id-of-{name}"),
        "Names": [format!("/{name}")],
        "Created": 1,
        "State": "running",
        "Status": "Up 2 minutes",
        "Labels": labels.collect::<serde_json::Map<_, _>>(),
        "Ports": [{"PrivatePort": 80, "Type": "tcp"}],
        "HostConfig": {"NetworkMode": "front"},
        "NetworkSettings": {"Networks": {"front": {"IPAddress": "10.0.0.2", "IPPrefixLen": 24}}},
    })
}

fn with(mut container: Value, key: &str, value: Value) -> Value {
    container[key] = value;
    container
}

fn reader(settings: &Settings, containers: &[Value]) -> ContainerTranslator<'static> {
    let settings: &'static Settings = Box::leak(Box::new(settings.clone()));
    let mut reader = ContainerTranslator::new(settings, &InFront).expect("valid settings");
    reader.containers = serde_json::from_value(containers.into()).expect("a list");
    reader
}

/// Expects the HTTP objects of all containers together, and all findings.
fn check_with(settings: &Settings, containers: &[Value], expected: Value, findings: &[&str]) {
    let UnmergedProviderConfig { sources, diagnostics, .. } =
        reader(settings, containers).translate();
    let mut found = json!({});
    let mut diagnostics = diagnostics;
    for source in sources {
        let content = source.content.expect("content");
        diagnostics.extend(content.diagnostics.iter().cloned());
        let configuration = serde_json::to_value(&content.configuration).expect("JSON");
        for (kind, objects) in configuration["http"].as_object().into_iter().flatten() {
            for (name, object) in objects.as_object().into_iter().flatten() {
                found[kind][name] = object.clone();
            }
        }
    }
    for service in found["services"].as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
        let servers = service["loadBalancer"]["servers"].as_array().cloned().unwrap_or_default();
        *service = servers.into_iter().map(|server| server["url"].clone()).collect();
    }
    // The allowlist of default routers has its own test.
    for router in found["routers"].as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
        let first = router.pointer("/middlewares/0").and_then(Value::as_str);
        if first.is_some_and(|name| name.ends_with("-private-clients")) {
            router.as_object_mut().expect("a router").remove("middlewares");
        }
    }
    let found = json!({"routers": found["routers"], "services": found["services"]});
    assert_eq!(found, expected);
    let diagnostics: Vec<String> = diagnostics.iter().map(ToString::to_string).collect();
    assert_eq!(diagnostics, findings);
}

fn check(containers: &[Value], expected: Value) {
    check_with(&Settings::default(), containers, expected, &[]);
}

#[test]
fn leftover_label_without_a_router_name_only_warns() {
    let rule = "traefik.http.routers.r.rule=Host(`a`)";
    let expected = json!({
        "routers": {"r": {"rule": "Host(`a`)", "service": "a"}},
        "services": {"a": ["http://10.0.0.2:80"]},
    });
    for leftover in ["http.routers.entryPoints", "http.Routers.rule", "tcp.routers.tls"] {
        let containers = [container("a", &[rule, &format!("traefik.{leftover}=true")])];
        let warning = format!(
            "warning: container a, label traefik.{leftover}: has no router name and is ignored"
        );
        check_with(&Settings::default(), &containers, expected.clone(), &[&warning]);
    }
    let only_tcp = [container("a", &["traefik.tcp.routers.entrypoints=database"])];
    let sources = reader(&Settings::default(), &only_tcp).translate().sources;
    assert!(!has_routers(sources[0].content.as_ref().expect("content")));
    for mistake in ["http.routers.middlewares", "http.router.entrypoints", "http.routers..tls"] {
        let containers = [container("a", &[rule, &format!("traefik.{mistake}=login")])];
        let sources = reader(&Settings::default(), &containers).translate().sources;
        let content = sources[0].content.as_ref().expect("content");
        assert!(content.configuration.http.routers.is_empty(), "{mistake}");
    }
}

#[test]
fn a_container_without_labels_has_the_default_rule() {
    check(
        &[container("my_app.v2", &[])],
        json!({
            "routers": {"my-app-v2": {"rule": "Host(`my-app-v2`)", "service": "my-app-v2"}},
            "services": {"my-app-v2": ["http://10.0.0.2:80"]},
        }),
    );
    let labels = ["com.docker.compose.service=web", "com.docker.compose.project=My_Blog"];
    check(
        &[container("x", &labels)],
        json!({
            "routers": {"web-My-Blog": {"rule": "Host(`web-My-Blog`)", "service": "web-My-Blog"}},
            "services": {"web-My-Blog": ["http://10.0.0.2:80"]},
        }),
    );
}

#[test]
fn only_a_router_that_the_defaults_created_is_limited_to_private_clients() {
    let is_private = |settings: &Settings, labels: &[&str]| {
        let sources = reader(settings, &[container("a", labels)]).translate().sources;
        let http = &sources[0].content.as_ref().expect("content").configuration.http;
        let router = http.routers.values().next().expect("a router");
        router.middlewares.iter().any(|name| http.middlewares[name].has_allowed_ranges())
    };
    let built_in = Settings::default();
    assert!(is_private(&built_in, &[]));
    assert!(is_private(&built_in, &["traefik.http.services.a.loadbalancer.server.port=81"]));
    assert!(!is_private(&built_in, &["traefik.Enable=true"]));
    assert!(!is_private(&built_in, &["traefik.http.routers.a.rule=Host(`a`)"]));
    let default_rule = "Host(`{{ .Name }}.example.org`)".to_owned();
    assert!(!is_private(&Settings { default_rule, ..Settings::default() }, &[]));
}

#[test]
fn own_container_is_the_one_whose_hostname_file_is_mounted() {
    let mounts =
        "1 2 8:1 /var/lib/docker/containers/ab12/hostname /etc/hostname rw - ext4 /dev/sda1 rw
3 2 8:1 /var/lib/docker/containers/cd34/hostname /host/cd34 rw - ext4 /dev/sda1 rw";
    let found = ["ab12", "ab", "cd34"].map(|id| container_address::has_hostname_of(mounts, id));
    assert_eq!(found, [true, false, false]);
}

#[test]
fn labels_set_router_rule_and_server_port_and_scheme() {
    let labels = [
        "traefik.http.routers.shop.rule=Host(`shop.example`)",
        "traefik.http.services.cart.loadbalancer.server.port=8443",
        "traefik.http.services.cart.loadbalancer.server.scheme=https",
    ];
    check(
        &[container("c", &labels)],
        json!({
            "routers": {"shop": {"rule": "Host(`shop.example`)", "service": "cart"}},
            "services": {"cart": ["https://10.0.0.2:8443"]},
        }),
    );
}

#[test]
fn disabled_stopped_and_unhealthy_containers_are_skipped() {
    let nothing = json!({"routers": null, "services": null});
    let unwanted = container("a", &["traefik.enable=false"]);
    let exited = with(container("b", &[]), "State", "exited".into());
    let paused = with(container("c", &[]), "State", "paused".into());
    let starting = with(container("d", &[]), "Status", "Up 1 second (health: starting)".into());
    let sick = with(container("e", &[]), "Status", "Up 1 hour (unhealthy)".into());
    let task = container("f", &["com.docker.compose.oneoff=True"]);
    check(&[unwanted, exited, paused, starting, sick.clone(), task], nothing.clone());
    let settings = Settings { exposed_by_default: false, ..Settings::default() };
    check_with(&settings, &[container("a", &[])], nothing.clone(), &[]);
    let settings = Settings { constraints: "Label(`a`, `b`)".to_owned(), ..Settings::default() };
    check_with(&settings, &[container("a", &[])], nothing, &[]);
    let settings = Settings { allow_empty_services: true, ..Settings::default() };
    let empty = json!({
        "routers": {"e": {"rule": "Host(`e`)", "service": "e"}},
        "services": {"e": []},
    });
    check_with(&settings, &[sick], empty, &[]);
}

#[test]
fn invalid_label_rejects_only_its_own_router() {
    let labels =
        ["traefik.http.routers.good.rule=Host(`good`)", "traefik.http.routers.bad.rul=Host(`bad`)"];
    check_with(
        &Settings::default(),
        &[container("c", &labels)],
        json!({
            "routers": {"good": {"rule": "Host(`good`)", "service": "c"}},
            "services": {"c": ["http://10.0.0.2:80"]},
        }),
        &["error: container c, label traefik.http.routers.bad.rul: router \"bad\": unknown key \
           \"rul\" (did you mean \"rule\"?)"],
    );
}

#[test]
fn router_with_ambiguous_service_is_an_error() {
    let labels = [
        "traefik.http.routers.r.rule=Host(`r`)",
        "traefik.http.services.a.loadbalancer.server.port=1",
        "traefik.http.services.b.loadbalancer.server.port=2",
    ];
    let services = json!({"a": ["http://10.0.0.2:1"], "b": ["http://10.0.0.2:2"]});
    check_with(
        &Settings::default(),
        &[container("c", &labels)],
        json!({"routers": null, "services": services}),
        &[
            "error: container c, label traefik.http.routers.r.rule: router \"r\": it names no service, \
           and there are several: \"a\", \"b\"",
        ],
    );
}

#[test]
fn missing_port_is_an_error_only_with_router_labels() {
    let portless = |labels: &[&str]| with(container("c", labels), "Ports", json!([]));
    let nothing = json!({"routers": null, "services": null});
    check(&[portless(&[])], nothing);
    let router = json!({"rule": "Host(`r`)", "service": "c~without-address"});
    check_with(
        &Settings::default(),
        &[portless(&["traefik.http.routers.r.rule=Host(`r`)"])],
        json!({"routers": {"r": router}, "services": null}),
        &[
            "error: container c: service \"c\": the container exposes no port; set one with a label such as traefik.http.services.NAME.loadbalancer.server.port",
        ],
    );
}

/// A container in these networks, each with an address of its own.
fn in_networks(networks: &[&str], labels: &[&str]) -> Value {
    let networks = networks.iter().enumerate().map(|(number, network)| {
        let settings = json!({"IPAddress": format!("10.0.{number}.2"), "IPPrefixLen": 24});
        (network.to_string(), settings)
    });
    let networks: serde_json::Map<_, _> = networks.collect();
    with(container("c", labels), "NetworkSettings", json!({"Networks": networks}))
}

fn check_network(container: Value, url: &str, findings: &[&str]) {
    let expected = json!({
        "routers": {"c": {"rule": "Host(`c`)", "service": "c"}},
        "services": {"c": [url]},
    });
    check_with(&Settings::default(), &[container], expected, findings);
}

#[test]
fn a_container_is_reached_over_a_network_that_the_proxy_shares() {
    check_network(in_networks(&["back", "front"], &[]), "http://10.0.1.2:80", &[]);
    check_network(
        in_networks(&["back", "data"], &[]),
        "http://10.0.0.2:80",
        &["warning: container c: it cannot be reached: the proxy is not in its network \"back\" \
           (docker network connect back NAME-OF-THE-PROXY)"],
    );
    check_network(
        in_networks(&["back", "front"], &["traefik.docker.network=front"]),
        "http://10.0.1.2:80",
        &[],
    );
    check_network(
        in_networks(&["back", "front_shop"], &["traefik.docker.network=shop"]),
        "http://10.0.1.2:80",
        &[
            "warning: container c: it is not in the network \"shop\", but in back, front_shop (\"front_shop\" is used; Compose prefixes network names with the project name)",
        ],
    );
}

#[test]
fn container_outside_configured_network_warns_with_a_hint() {
    let settings = Settings { network: "front".to_owned(), ..Settings::default() };
    let check = |networks: &[&str], others: &[Value], url: &str, finding: &str| {
        let expected = json!({
            "routers": {"c": {"rule": "Host(`c`)", "service": "c"}},
            "services": {"c": [url]},
        });
        let containers = [&[in_networks(networks, &[])], others].concat();
        check_with(&settings, &containers, expected, &[finding]);
    };
    let other = container("other", &["traefik.enable=false"]);
    check(
        &["back"],
        std::slice::from_ref(&other),
        "http://10.0.0.2:80",
        "warning: container c: it cannot be reached: it is not in the network \"front\", and the proxy is \
         not in back (docker network connect front c)",
    );
    check(
        &["back", "front2"],
        &[other],
        "http://10.0.1.2:80",
        "warning: container c: it is not in the network \"front\", but in back, front2 \
         (docker network connect front c)",
    );
    check(
        &["back"],
        &[],
        "http://10.0.0.2:80",
        "warning: container c: it is not in the network \"front\", but in back (no other container is in it either; list the names with docker network ls)",
    );
}

#[test]
fn host_and_container_network_modes_resolve_addresses() {
    let host = with(container("c", &[]), "HostConfig", json!({"NetworkMode": "host"}));
    check_network(host, "http://172.17.0.1:80", &[]);
    let of_vpn = json!({"NetworkMode": "container:id-of-vpn"});
    let behind = with(container("c", &[]), "HostConfig", of_vpn);
    let behind = with(behind, "NetworkSettings", json!({"Networks": {}}));
    let vpn = container("vpn", &["traefik.enable=false"]);
    let expected = json!({
        "routers": {"c": {"rule": "Host(`c`)", "service": "c"}},
        "services": {"c": ["http://10.0.0.2:80"]},
    });
    check(&[behind, vpn], expected);
}

#[test]
fn proxys_own_container_gets_no_default_router_and_is_routed_while_starting() {
    let own = json!({"Networks": {"front": {"IPAddress": "10.0.0.9", "IPPrefixLen": 24}}});
    let services = json!({"c": ["http://10.0.0.9:80"]});
    check(
        &[with(container("c", &[]), "NetworkSettings", own.clone())],
        json!({"routers": null, "services": services}),
    );
    let labels =
        ["traefik.http.routers.r.rule=Host(`r`)", "traefik.http.routers.r.service=api@internal"];
    let starting = with(container("c", &labels), "Status", "Up 1 second (health: starting)".into());
    check(
        &[with(starting, "NetworkSettings", own)],
        json!({
            "routers": {"r": {"rule": "Host(`r`)", "service": "api@internal"}},
            "services": services,
        }),
    );
}

#[test]
fn unchanged_containers_reuse_their_cached_config() {
    let mut reader = reader(&Settings::default(), &[container("a", &[]), container("b", &[])]);
    let content = |delivery: &UnmergedProviderConfig, position: usize| {
        Arc::clone(delivery.sources[position].content.as_ref().expect("content"))
    };
    let before = reader.translate();
    reader.stopping.record_signal("id-of-b".to_owned(), StopCertainty::Certain);
    let after = reader.translate();
    assert!(!has_routers(&content(&after, 1)), "one that ends takes no new requests");
    assert!(Arc::ptr_eq(&content(&before, 0), &content(&after, 0)));
}

#[test]
fn stopping_container_keeps_its_middlewares_and_its_routers_to_other_services() {
    let labels = [
        "traefik.http.routers.own.rule=Host(`a`)",
        "traefik.http.routers.qualified.service=a@docker",
        "traefik.http.routers.foreign.service=a@file",
        "traefik.http.routers.neighbor.service=b",
        "traefik.http.middlewares.login.basicauth.users=a:b",
        "traefik.tcp.routers.own.rule=HostSNI(`*`)",
        "traefik.udp.routers.own.entrypoints=dns",
    ];
    let sick = with(container("sick", &labels), "Status", "Up 1 hour (unhealthy)".into());
    let mut reader = reader(&Settings::default(), &[container("a", &labels), sick]);
    reader.translate();
    reader.stopping.record_signal("id-of-a".to_owned(), StopCertainty::Certain);
    reader.stopping.record_signal("id-of-sick".to_owned(), StopCertainty::Certain);
    reader.translate();
    let delivery = reader.translate();
    let [source] = &delivery.sources[..] else { panic!("{:?}", delivery.sources) };
    let objects = &source.content.as_ref().expect("content").configuration;
    let kinds = config::decode_dynamic::ConfigObjectKind::ALL.into_iter();
    let names = Vec::from_iter(kinds.flat_map(|kind| objects.names(kind)));
    assert_eq!(names, ["foreign", "neighbor", "login"]);
    assert!(delivery.stopping_sources.contains("a"));
}

#[test]
fn stop_outlasts_any_drain_unless_it_is_in_doubt() {
    let check = |certainty, has_gap: bool, expected: bool| {
        let mut reader = reader(&Settings::default(), &[container("a", &[])]);
        reader.stopping.record_signal("id-of-a".to_owned(), certainty);
        if has_gap {
            reader.stopping.record_gap();
        }
        reader.stopping.update(&reader.containers, Instant::now() + Duration::from_secs(3600));
        assert_eq!(reader.stopping.contains(&reader.containers[0]), expected);
    };
    check(StopCertainty::Certain, false, true);
    check(StopCertainty::Likely, false, false);
    check(StopCertainty::Certain, true, false);
}

#[test]
fn docker_and_podman_events_are_classified() {
    let check =
        |text: &str, expected| assert_eq!(Event::parse(text.as_bytes()), expected, "{text}");
    let of = |kind: &str, action: &str, signal: &str| {
        let attributes = json!({"signal": signal});
        let actor = json!({"ID": "a", "Attributes": attributes});
        json!({"Type": kind, "Action": action, "Actor": actor}).to_string()
    };
    check(&of("container", "kill", "15"), Event::Signal("a".to_owned(), 15));
    // Podman names none.
    check(&of("container", "kill", ""), Event::UnnamedSignal("a".to_owned()));
    let lifecycle = |event| Event::Lifecycle("a".to_owned(), String::new(), event);
    check(&of("container", "start", ""), lifecycle(ContainerEvent::Started));
    check(&of("container", "health_status", ""), Event::Updated("a".to_owned()));
    check(&of("container", "died", ""), Event::Changed);
    check(&of("container", "remove", ""), lifecycle(ContainerEvent::Removed));
    let checked = |health| Event::Checked("a".to_owned(), health);
    check(&of("container", "health_status: healthy", ""), checked(Health::Good));
    let of_podman = r#"{"Type": "container", "Action": "health_status", "Actor": {"ID": "a"}, "HealthStatus": "unhealthy"}"#;
    check(of_podman, checked(Health::Unhealthy));
    check(&of_podman.replace("unhealthy", "reset"), checked(Health::Starting));
    check(&of_podman.replace("unhealthy", "new"), checked(Health::Unhealthy));
    check(&of("container", "exec_start: sh", ""), Event::Other);
    check(&of("network", "disconnect", ""), Event::Changed);
    check("half a li", Event::Other);
}

#[tokio::test]
async fn health_event_with_unchanged_status_triggers_no_update() {
    let settings = Settings::default();
    let daemon = DockerClient::new(&DaemonSettings {
        section: "providers.docker",
        endpoint: "unix:///nowhere",
        tls: None,
        username: "",
        password: "",
        timeout: Duration::ZERO,
    });
    let translator = reader(&settings, &[container("a", &[])]);
    let (_, requests) = tokio::sync::watch::channel(0);
    let mut watcher =
        DockerWatcher::new(daemon.expect("good settings"), translator, RELIST_INTERVAL, requests);
    let mut is_change = async |id: &str, health| {
        watcher.handle_event(Event::Checked(id.to_owned(), health), Instant::now().into()).await
    };
    assert!(!is_change("id-of-a", Health::Good).await);
    assert!(is_change("id-of-a", Health::Unhealthy).await);
    assert!(is_change("unknown", Health::Good).await);
}

#[test]
fn service_name_comes_from_compose_or_swarm_labels_else_container_name() {
    let compose = ["com.docker.compose.service=web", "com.docker.compose.project=shop"];
    let containers = [
        container("replica", &compose),
        container("task", &["com.docker.swarm.service.name=blog_web"]),
        container("web-shop", &[]),
    ];
    let services = reader(&Settings::default(), &containers).translate().service_names;
    let found = ["replica", "task", "web-shop"].map(|name| services[name].as_str());
    assert_eq!(found, ["web/shop", "blog_web", "web-shop"]);
}
