use serde_json::json;

use super::*;

/// Splits `name=value`; names begin with `traefik.`.
fn pairs<'a>(labels: &[&'a str]) -> Vec<(&'a str, &'a str)> {
    labels.iter().map(|label| label.split_once('=').expect("a value")).collect()
}

fn decode(labels: &[&str]) -> DecodedLabels {
    Labels::new("container c, label", "traefik", pairs(labels)).decode()
}

fn rendered(diagnostics: &[Diagnostic]) -> Vec<String> {
    let place = "container c, label traefik.";
    diagnostics.iter().map(|found| found.to_string().replace(place, "")).collect()
}

/// Expects one section of the configuration, as the API shows it, and no findings.
fn check(labels: &[&str], section: &str, expected: serde_json::Value) {
    let decoded = decode(labels);
    assert_eq!(rendered(&decoded.objects.diagnostics), [""; 0], "{labels:?}");
    let configuration = serde_json::to_value(&decoded.objects.configuration).expect("JSON");
    let found = configuration.pointer(section).cloned().unwrap_or_default();
    assert_eq!(found, expected, "{labels:?}");
}

/// Expects findings, without the beginning of their places, and rejected objects.
fn check_findings(labels: &[&str], findings: &[&str], rejected: &[(ConfigObjectKind, &str)]) {
    let DecodedConfig { diagnostics, rejected: found, .. } = decode(labels).objects;
    assert_eq!(rendered(&diagnostics), findings, "{labels:?}");
    let found: Vec<_> = found.iter().map(|object| (object.kind, object.name.as_str())).collect();
    assert_eq!(found, rejected, "{labels:?}");
}

#[test]
fn keys_find_their_object_among_many_in_any_case() {
    let mut labels =
        Vec::from_iter((0..50).map(|it| format!("traefik.http.routers.r{it}.rule={it}")));
    labels.push("traefik.HTTP.Routers.r7.service=seven".to_owned());
    let labels = Vec::from_iter(labels.iter().map(String::as_str));
    check(&labels, "/http/routers/r7/rule", json!("7"));
    check(&labels, "/http/routers/r7/service", json!("seven"));
    check(&labels, "/http/routers/r49/rule", json!("49"));
}

#[test]
fn health_check_steps_and_per_server_overrides_decode_from_labels() {
    let labels = [
        "traefik.tcp.services.s.loadbalancer.healthcheck.steps[0].connect=true",
        "traefik.tcp.services.s.loadbalancer.healthcheck.steps[1].sendhex=0010",
        "traefik.tcp.services.s.loadbalancer.server.healthcheck.steps[0].expect.string=a,b",
        "traefik.http.services.s.loadbalancer.server.healthcheck.port=81",
    ];
    let steps = json!([{"connect": {}}, {"sendHex": "0010"}]);
    check(&labels, "/tcp/services/s/loadBalancer/healthCheck/steps", steps);
    let own = json!({"steps": [{"expect": {"string": "a,b"}}]});
    check(&labels, "/tcp/services/s/loadBalancer/servers/0/healthCheck", own);
    check(&labels, "/http/services/s/loadBalancer/servers/0/healthCheck", json!({"port": 81}));
}

#[test]
fn keys_are_case_insensitive_and_names_keep_their_case() {
    check(
        &[
            "traefik.HTTP.Routers.AppBig.Rule=Host(`a`)",
            "traefik.http.routers.appbig.entryPoints=web",
        ],
        "/http/routers",
        json!({"AppBig": {"rule": "Host(`a`)", "entryPoints": ["web"]}}),
    );
    check(&["Traefik.http.routers.r.rule=x"], "/http/routers", json!({"r": {"rule": "x"}}));
    check(&["com.docker.x=1", "traefikk.http.routers.r.rule=x"], "/http/routers", json!(null));
}

#[test]
fn default_generated_cert_resolver_decodes_from_a_label() {
    check(
        &["traefik.tls.stores.default.defaultgeneratedcert.resolver=le"],
        "/tls/stores/default/defaultGeneratedCert",
        json!({"resolver": "le"}),
    );
}

#[test]
fn lists_have_commas_or_indices() {
    let router = |expected| json!({"r": expected});
    check(
        &["traefik.http.routers.r.middlewares=a, b"],
        "/http/routers",
        router(json!({"middlewares": ["a", "b"]})),
    );
    check(
        &["traefik.http.routers.r.middlewares[0]=a", "traefik.http.routers.r.middlewares[1]=b"],
        "/http/routers",
        router(json!({"middlewares": ["a", "b"]})),
    );
    let domains = json!({"tls": {"domains": [{"main": "a", "sans": ["b", "c"]}, {"main": "d"}]}});
    check(
        &[
            "traefik.http.routers.r.tls.domains[0].main=a",
            "traefik.http.routers.r.tls.domains[0].sans=b,c",
            "traefik.http.routers.r.tls.domains[1].main=d",
        ],
        "/http/routers",
        router(domains),
    );
    check(
        &["traefik.http.routers.r.tls.domains.main=a", "traefik.http.routers.r.tls.domains.sans=b"],
        "/http/routers",
        router(json!({"tls": {"domains": [{"main": "a", "sans": ["b"]}]}})),
    );
}

#[test]
fn header_names_may_contain_dots() {
    let headers = json!({"X-Name": "v", "X.Dotted[1]": "w", "Server": ""});
    check(
        &[
            "traefik.http.middlewares.m.headers.customrequestheaders.Server=",
            "traefik.http.middlewares.m.headers.customrequestheaders.X-Name=v",
            "traefik.http.middlewares.m.headers.customrequestheaders.X.Dotted[1]=w",
        ],
        "/http/middlewares/m/headers/customRequestHeaders",
        headers,
    );
    check(
        &["traefik.http.middlewares.m.plugin.demo.a.b=c"],
        "/http/middlewares/m/plugin",
        json!({"demo": {"a": {"b": "c"}}}),
    );
}

#[test]
fn empty_label_values_are_treated_as_unset() {
    let labels = ["traefik.http.routers.r.middlewares=", "traefik.http.routers.r.entrypoints="];
    check(&labels, "/http/routers", json!({"r": {}}));
    check(
        &["traefik.http.routers.r.tls.certresolver="],
        "/http/routers",
        json!({"r": {"tls": {}}}),
    );
    let service = decode(&["traefik.http.services.s.loadbalancer.server.port="]);
    assert_eq!(rendered(&service.objects.diagnostics), [""; 0]);
    assert_eq!(service.endpoint(ConfigObjectKind::Service, "s"), LabelEndpoint::default());
    assert!(service.objects.configuration.http.services.contains_key("s"));
}

#[test]
fn section_toggle_label_overrides_its_nested_labels() {
    let tls = json!({"r": {"tls": {}}});
    check(&["traefik.http.routers.r.tls=TRUE"], "/http/routers", tls.clone());
    check(&["traefik.http.routers.r.tls="], "/http/routers", tls);
    let options = "traefik.http.routers.r.tls.options=o";
    check(&["traefik.http.routers.r.tls=false", options], "/http/routers", json!({"r": {}}));
    check(
        &["traefik.http.routers.r.tls=true", options],
        "/http/routers",
        json!({"r": {"tls": {"options": "o"}}}),
    );
    let finding = "warning: http.routers.r.tls: is not true and is treated as false";
    check_findings(&["traefik.http.routers.r.tls=yes", options], &[finding], &[]);
}

#[test]
fn router_label_without_an_option_key_warns_and_creates_an_empty_router() {
    let labels = ["traefik.http.routers.r=Host(`a`)"];
    let finding = "warning: http.routers.r: has a value without a key and is ignored";
    check_findings(&labels, &[finding], &[]);
    assert_eq!(decode(&labels).objects.configuration.http.routers.len(), 1);
}

#[test]
fn servers_have_the_port_and_scheme_of_their_labels() {
    let decoded = decode(&[
        "traefik.http.services.s.loadbalancer.healthcheck.path=/health",
        "traefik.http.services.s.loadbalancer.server.port=8443",
        "traefik.http.services.s.loadbalancer.server.preservePath=true",
        "traefik.http.services.s.loadbalancer.server.scheme=HTTPS",
        "traefik.http.services.s.loadbalancer.server.weight=3",
        "traefik.http.services.url.loadbalancer.server.url=http://a",
        "traefik.tcp.services.s.loadbalancer.server.port=5432",
        "traefik.tcp.services.s.loadbalancer.server.tls=true",
        "traefik.udp.services.s.loadbalancer.server.port=53",
    ]);
    assert_eq!(rendered(&decoded.objects.diagnostics), [""; 0]);
    let endpoint = |kind| decoded.endpoint(kind, "s");
    let https = LabelEndpoint { scheme: UpstreamScheme::Https, port: Some(8443) };
    assert_eq!(endpoint(ConfigObjectKind::Service), https);
    assert_eq!(endpoint(ConfigObjectKind::TcpService).port, Some(5432));
    assert_eq!(endpoint(ConfigObjectKind::UdpService).port, Some(53));
    let configuration = serde_json::to_value(&decoded.objects.configuration).expect("JSON");
    let servers = |path: &str| configuration.pointer(&format!("{path}/loadBalancer/servers"));
    assert_eq!(servers("/http/services/s"), Some(&json!([{"weight": 3, "preservePath": true}])));
    assert_eq!(servers("/http/services/url"), Some(&json!([{"url": "http://a"}])));
    assert_eq!(servers("/tcp/services/s"), Some(&json!([{"tls": true}])));
    assert_eq!(servers("/udp/services/s"), Some(&json!([{}])));
}

#[test]
fn invalid_label_rejects_only_its_own_object() {
    check_findings(
        &[
            "traefik.http.middlewares.m.addprefix.prefix=/x",
            "traefik.http.routers.bad.priority=high",
            "traefik.http.routers.good.rule=Host(`a`)",
            "traefik.http.routers.my.site.rule=Host(`a`)",
            "traefik.http.services.both.loadbalancer.server.port=80",
            "traefik.http.services.both.loadbalancer.server.url=http://a",
            "traefik.http.services.number.loadbalancer.server.port=80/tcp",
            "traefik.http.services.socket.loadbalancer.server.url=HTTP+Unix:/run/docker.sock",
            "traefik.http.services.typo.loadbalancer.server.prot=80",
            "traefik.http.services.value.loadbalancer.server=80",
        ],
        &[
            "error: http.routers.bad.priority: router \"bad\": priority: expected a whole number, found \"high\"",
            "error: http.routers.my.site.rule: router \"my\": unknown key \"site\"",
            "error: http.services.both.loadbalancer.server.port: service \"both\": loadBalancer.server: url cannot be combined with scheme or port",
            "error: http.services.number.loadbalancer.server.port: service \"number\": loadBalancer.server.port: expected a whole number, found \"80/tcp\"",
            "error: http.services.socket.loadbalancer.server.url: service \"socket\": loadBalancer.server: Unix sockets are not allowed in labels; use a file",
            "error: http.services.typo.loadbalancer.server.prot: service \"typo\": \
             loadBalancer.server: unknown key \"prot\" (did you mean \"port\"?)",
            "error: http.services.value.loadbalancer.server: service \"value\": \
             loadBalancer.server: expected a mapping, found a single value",
        ],
        &[
            (ConfigObjectKind::Router, "bad"),
            (ConfigObjectKind::Router, "my"),
            (ConfigObjectKind::Service, "both"),
            (ConfigObjectKind::Service, "number"),
            (ConfigObjectKind::Service, "typo"),
            (ConfigObjectKind::Service, "value"),
            (ConfigObjectKind::Service, "socket"),
        ],
    );
}

#[test]
fn misspelled_duplicate_and_unsupported_labels_warn() {
    check_findings(
        &[
            "traefik.constraint-label=public",
            "traefik.docker.network=web",
            "traefik.enabled=true",
            "traefik.frontend.rule=Host:a",
            "traefik.http.routers..rule=Host(`a`)",
            "traefik.http.routers.r.Rule=Host(`a`)",
            "traefik.http.routers.r.parentrefs=p",
            "traefik.http.routers.r.rule=Host(`b`)",
            "traefik.http.services.s.weighted.services[0].name=t",
            "traefik.tls.options.o.minversion=VersionTLS13",
        ],
        &[
            "warning: enabled: unknown key \"enabled\", which is ignored (did you mean \"enable\"?)",
            "warning: frontend.rule: unknown key \"frontend\", which is ignored (it is a Traefik v1 label)",
            "warning: http.routers..rule: has no name between two dots and is ignored",
            "warning: http.routers.r.parentrefs: is not supported in labels and is ignored",
            "warning: http.routers.r.rule: replaces another value of the same key",
            "warning: http.services.s.weighted.services[0].name: is not supported in labels and is ignored",
            "warning: tls.options.o.minversion: is not supported in labels and is ignored",
        ],
        &[],
    );
}

#[test]
fn source_locations_point_to_labels() {
    let decoded = decode(&[
        "traefik.http.routers.r.entrypoints=web",
        "traefik.http.routers.r.middlewares=a,b",
        "traefik.http.services.s.loadbalancer.healthcheck.path=/health",
        "traefik.http.services.s.loadbalancer.server.port=80",
    ]);
    let check = |kind, name, path, expected: &str| {
        let place = decoded.objects.location(kind, name, path).expect("it is there").to_string();
        assert_eq!(place, format!("container c, label traefik.http.{expected}"), "{path}");
    };
    check(ConfigObjectKind::Router, "r", "middlewares[1]", "routers.r.middlewares");
    check(ConfigObjectKind::Router, "r", "rule", "routers.r.entrypoints");
    let port = "services.s.loadbalancer.server.port";
    check(ConfigObjectKind::Service, "s", "loadBalancer.servers[0].url", port);
}

#[test]
fn provider_specific_labels_are_decoded() {
    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default)]
    struct Settings {
        enable: Option<bool>,
        docker: Docker,
    }
    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default)]
    struct Docker {
        network: Option<String>,
        allownonrunning: bool,
    }
    let check = |labels: &[&str], findings: &[&str], enable, network: Option<&str>| {
        let labels = Labels::new("container c, label", "traefik", pairs(labels));
        let decoded = labels.decode_settings::<Settings>();
        assert_eq!(rendered(&decoded.diagnostics), findings);
        let docker = Docker { network: network.map(str::to_owned), allownonrunning: false };
        let expected = findings.is_empty().then_some(Settings { enable, docker });
        assert_eq!(decoded.into_valid(), expected);
    };
    check(&[], &[], None, None);
    check(
        &["traefik.Enable=true", "traefik.docker.network=web", "traefik.http.routers.r.rul=x"],
        &[],
        Some(true),
        Some("web"),
    );
    let finding = "error: enable: enable: expected true or false, found \"yes\"";
    check(&["traefik.enable=yes"], &[finding], None, None);
    let finding =
        "error: docker.netwrok: docker: unknown key \"netwrok\" (did you mean \"network\"?)";
    check(&["traefik.docker.netwrok=web"], &[finding], None, None);
}

#[test]
fn kv_store_keys_decode_like_labels() {
    let keys = [
        ("prod/traefik/", ""),
        ("prod/traefik/http/routers/", ""),
        ("prod/traefik/http/routers/1/entryPoints/0", "web"),
        ("prod/traefik/http/routers/1/entryPoints/1", "other"),
        ("prod/traefik/http/routers/1/rule", "Host(`a.b`)"),
        ("prod/traefik/http/routers/1/tls", "true"),
        ("prod/traefik/http/routers/x/rul", "Host(`a`)"),
        ("prod/traefik/http/services/s/loadBalancer/servers/0/url", "http://a"),
        ("prod/traefik/http/services/s/loadBalancer/servers/1/url", "http://b"),
        ("prod/traefik/tls/options/o/minVersion", "VersionTLS13"),
    ];
    let decoded = decode_keys("Consul key", "prod/traefik", keys);
    let finding = "error: Consul key prod/traefik/http/routers/x/rul: router \"x\": unknown key \
                   \"rul\" (did you mean \"rule\"?)";
    assert_eq!(rendered(&decoded.diagnostics), [finding]);
    let configuration = serde_json::to_value(&decoded.configuration).expect("JSON");
    let router = json!({"entryPoints": ["web", "other"], "rule": "Host(`a.b`)", "tls": {}});
    assert_eq!(configuration["http"]["routers"], json!({"1": router}));
    let servers = &configuration["http"]["services"]["s"]["loadBalancer"]["servers"];
    assert_eq!(*servers, json!([{"url": "http://a"}, {"url": "http://b"}]));
    assert_eq!(configuration["tls"]["options"]["o"]["minVersion"], "VersionTLS13");
}

#[test]
fn use_client_port_label_applies_to_a_udp_server() {
    let decoded = decode(&["traefik.udp.services.s.loadbalancer.server.useclientport=true"]);
    let configuration = json!(decoded.objects.configuration);
    let servers = &configuration["udp"]["services"]["s"]["loadBalancer"]["servers"];
    assert_eq!(*servers, json!([{"useClientPort": true}]));
}

#[test]
fn zone_label_sets_the_zone_of_http_tcp_and_udp_servers() {
    for protocol in ["http", "tcp", "udp"] {
        let label = format!("traefik.{protocol}.services.s.loadbalancer.server.zone=east");
        let configuration = json!(decode(&[&label]).objects.configuration);
        let servers = &configuration[protocol]["services"]["s"]["loadBalancer"]["servers"];
        assert_eq!(*servers, json!([{"zone": "east"}]), "{protocol}");
    }
}

#[test]
fn failover_options_work_as_labels_and_as_keys() {
    let common = "server.backup=true server.useClientPort=true server.weight=3 \
        server.maxConnections=2 allBackups=true closeConnectionsOnFailback=true maxQueueLength=5 \
        queueTimeout=1s slowStart=1s strategy=first";
    let http = "hash.by=header hash.name=a outlierDetection=true retryBudget=true";
    for (protocol, own) in [("http", http), ("tcp", "idleTimeout=1s sticky.destination=true")] {
        for option in common.split(' ').chain(own.split(' ')) {
            let label = format!("traefik.{protocol}.services.s.loadBalancer.{option}");
            let key = label.replace(".server.", ".servers.0.").replace('.', "/");
            let keys = pairs(&[&key]);
            let pointer = keys[0].0.trim_start_matches("traefik");
            for decoded in [
                decode(&[&label.to_lowercase()]).objects,
                decode_keys("key", "traefik", keys.clone()),
            ] {
                assert_eq!(rendered(&decoded.diagnostics), [""; 0], "{label}");
                let configuration = json!(decoded.configuration);
                let found = configuration.pointer(pointer).expect(pointer);
                assert!(found.is_object() || found.to_string().contains(keys[0].1), "{label}");
            }
        }
    }
}

#[test]
fn misplaced_client_auth_closes_the_default_options_in_a_store_but_not_in_labels() {
    let closes_default =
        |objects: &DecodedConfig| objects.rejected.iter().any(|it| it.name == "default");
    let key = ("traefik/tls/options/clientAuth/caFiles/0", "ca.pem");
    assert!(closes_default(&decode_keys("key", "traefik", [key])));
    for label in [
        "traefik.tls.options.clientAuth.caFiles=ca.pem",
        "traefik.tls.clientAuth.caFiles=ca.pem",
        "traefik.http.tls.options.default.clientAuth.caFiles=ca.pem",
    ] {
        assert!(!closes_default(&decode(&[label]).objects), "{label}");
    }
}

#[test]
fn no_label_names_a_unix_socket() {
    for key in ["server.url", "servers.url", "servers[0].url", "servers.0.url"] {
        let name = format!("http.services.s.loadbalancer.{key}");
        let finding = format!(
            "error: {name}: service \"s\": loadBalancer.server: Unix sockets are not allowed in labels; use a file"
        );
        let label = format!("traefik.{name}=unix:/run/app.sock");
        check_findings(&[&label], &[&finding], &[(ConfigObjectKind::Service, "s")]);
    }
}

#[test]
fn no_label_publishes_a_directory() {
    for key in ["middlewares.m.statiq", "middlewares.m[x.statiq", "services.s[x.files"] {
        let finding =
            format!("warning: http.{key}.root: is not supported in labels and is ignored");
        check_findings(&[&format!("traefik.http.{key}.root=/etc")], &[&finding], &[]);
    }
}
