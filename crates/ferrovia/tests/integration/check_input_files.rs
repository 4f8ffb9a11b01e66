//! `ferrovia check` with file arguments: Compose files, and dynamic and static configurations.

use testkit::temp_dir::TempDir;

use crate::binary::isolated_ferrovia_command;

/// Lays files down, checks those that the arguments name, and expects this exit code, these texts and none of those
/// after a `!`.
#[track_caller]
fn check(files: &[(&str, &str)], args: &[&str], code: i32, texts: &[&str]) {
    let folder = TempDir::with_files("named-files", files);
    let mut program = isolated_ferrovia_command();
    let output = program.arg("check").args(args).current_dir(&folder.0).output();
    let output = output.expect("the program runs");
    let out = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(code), "{args:?}\n{out}");
    for text in texts {
        match text.strip_prefix('!') {
            Some(text) => assert!(!out.contains(text), "{text:?} in\n{out}"),
            None => assert!(out.contains(text), "no {text:?} in\n{out}"),
        }
    }
}

const APP: &str = "\
services:
  app:
    image: nextcloud
    networks: [proxy]
    labels:
      - traefik.http.routers.cloud.rule=Host(`cloud.example.org`)
      - traefik.http.routers.cloud.entrypoints=websecure
      - traefik.http.routers.cloud.middlewares=secured@file,login
      - traefik.http.routers.cloud.tls.certresolver=letsencrypt
      - traefik.http.routers.cloud.tls.options=modern@file
      - traefik.http.services.cloud.loadbalancer.serverstransport=own@file
      - traefik.tcp.routers.mail.rule=HostSNI(`*`)
      - traefik.tcp.routers.mail.entrypoints=smtp
      - traefik.tcp.services.mail.loadbalancer.server.port=25
      - traefik.udp.routers.dns.entrypoints=dns
      - traefik.udp.services.dns.loadbalancer.server.port=53
  database: {image: postgres}
networks: {proxy: {external: true}}
";
const PROXY: &str = "\
services:
  proxy:
    image: traefik:v3
    command: [--providers.docker, '--entryPoints.websecure.address=:443']
    networks: [proxy]
";

#[test]
fn files_of_the_container_give_a_correct_project_no_warning() {
    let compose = "\
services:
  proxy:
    image: ferrovia
    user: '0'
    command:
      - --entryPoints.websecure.address=:443
      - --providers.docker.exposedByDefault=false
      - --providers.file.directory=/public
      - --certificatesResolvers.le.acme.tlsChallenge
      - --certificatesResolvers.le.acme.email=ann@example.org
    volumes: [./public:/public, state:/var/lib/ferrovia]
  app:
    image: nextcloud
    labels:
      - traefik.enable=true
      - traefik.http.routers.cloud.rule=Host(`cloud.example.org`)
      - traefik.http.routers.cloud.tls=true
      - traefik.http.services.cloud.loadbalancer.server.port=80
volumes: {state: {}}
";
    let tls = "tls: {certificates: [{certFile: /public/own.pem, keyFile: /run/secrets/own}]}";
    let files = [("compose.yml", compose), ("public/tls.yml", tls)];
    check(&files, &["compose.yml"], 0, &["!not in a volume", "!no certificate matches"]);
}

#[test]
fn compose_file_may_reference_objects_of_an_external_proxy() {
    let texts = [
        "compose.yml, without the proxy's static configuration: no errors, no warnings; 3 routers, 3 services,",
        "not checked (defined elsewhere): entry point \"dns\", entry point \"smtp\"",
        "certificate resolver \"letsencrypt\"",
        "middleware \"login@docker\"",
        "--configFile=<path>",
    ];
    check(&[("compose.yml", APP)], &["compose.yml"], 0, &texts);
}

#[test]
fn label_errors_are_reported_without_the_static_configuration() {
    let wrong = |from: &str, to: &str, told: &str| {
        let file = APP.replace(from, to);
        check(&[("compose.yml", &file)], &["compose.yml"], 1, &[told, "1 error, no warnings"]);
    };
    wrong("cloud.rule=", "cloud.rul=", "unknown key \"rul\"");
    wrong("Host(`cloud", "Hots(`cloud", "unsupported function: Hots");
    wrong("modern@file", "modern", "unknown TLS options: modern@docker");
    let own = "login\n      - traefik.http.middlewares.logins.compress=true";
    wrong("login", own, "middleware \"login@docker\" does not exist (did you mean \"logins\"?");
}

#[test]
fn references_are_checked_against_a_given_static_configuration() {
    let files = [("compose.yml", APP), ("proxy.yml", PROXY)];
    let texts = ["entryPoint \"smtp\" doesn't exist", "!entryPoint \"websecure\""];
    check(&files, &["proxy.yml", "compose.yml"], 1, &texts);
    let settings = "entryPoints: {web: {address: ':80'}}\nproviders: {docker: {}}\n";
    let files = [("compose.yml", APP), ("traefik.yml", settings)];
    let texts = ["entryPoint \"websecure\" doesn't exist", "not checked", "login@docker"];
    check(&files, &["compose.yml", "--configFile=traefik.yml"], 1, &texts);
    check(&files, &["-f", "compose.yml", "traefik.yml"], 1, &texts);
    // This one is no configuration, though it is called like one.
    let files = [("compose.yml", APP), ("traefik.yml", "services: {traefik: {image: traefik}}")];
    check(&files, &["compose.yml"], 0, &["without the proxy's static configuration"]);
}

#[test]
fn unavailable_mounted_proxy_files_are_not_errors() {
    let file = |proxy: &str| {
        format!(
            "services:\n  proxy: {{image: traefik, {proxy}}}\n  app:\n    image: app\n    labels:\n      \
             traefik.http.routers.app.rule: Host(`a`)\n      traefik.http.routers.app.entrypoints: web\n      \
             traefik.http.routers.app.middlewares: secured@file\n"
        )
    };
    let rules = "volumes: ['/nowhere/rules:/rules'], command: --providers.docker \
                 --providers.file.directory=/rules --entryPoints.web.address=:80";
    let texts = ["not checked (defined elsewhere): middleware \"secured@file\""];
    check(&[("c.yml", &file(rules))], &["c.yml"], 0, &texts);
    let wrong = file(&rules.replace("web", "http"));
    check(&[("c.yml", &wrong)], &["c.yml"], 1, &["entryPoint \"web\" doesn't exist"]);
    let gaps = "command: '--providers.docker --entryPoints.web.forwardedHeaders.trustedIPs=10.0.0.1,${IPS}'";
    let texts = ["the variable IPS is not set", "without the proxy's static configuration"];
    check(&[("c.yml", &file(gaps))], &["c.yml"], 0, &texts);
    let settings = "volumes: ['/nowhere/traefik.yml:/etc/traefik/traefik.yml']";
    check(
        &[("c.yml", &file(settings))],
        &["c.yml"],
        0,
        &["without the proxy's static configuration"],
    );
}

#[test]
fn unreachable_container_diagnostic_names_its_compose_service() {
    let file = "\
services:
  proxy: {image: traefik, command: --providers.docker, networks: [front]}
  shop: {image: shop, networks: [back], labels: [traefik.http.routers.shop.rule=Host(`a`)]}
";
    let told = "compose.yml:3:3: container of shop: it cannot be reached: the proxy is not in";
    check(&[("compose.yml", file)], &["compose.yml"], 0, &[told]);
}

#[test]
fn dynamic_file_argument_is_checked_as_dynamic_configuration() {
    let file = "\
http:
  routers:
    a: {rule: Host(`a`), service: s, entryPoints: [web], middlewares: [other]}
  services: {s: {loadBalancer: {servers: [{url: 'http://10.0.0.1'}]}}}
";
    let texts = [
        "dynamic/apps.yml, without the proxy's static configuration: no errors, no warnings; 1 router",
    ];
    check(&[("dynamic/apps.yml", file)], &["dynamic/apps.yml"], 0, &texts);
    let wrong = file.replace("rule", "rul");
    check(&[("dynamic/apps.yml", &wrong)], &["dynamic/apps.yml"], 1, &["apps.yml:3:9", "\"rul\""]);
    let settings =
        "entryPoints: {web: {address: ':80'}}\nproviders: {file: {directory: dynamic}}\n";
    let files = [("dynamic/apps.yml", file), ("traefik.yml", settings)];
    check(
        &files,
        &["dynamic/apps.yml"],
        1,
        &["\"other@file\" does not exist", "file ./traefik.yml"],
    );
}

#[test]
fn check_reports_that_no_configuration_was_found() {
    check(
        &[],
        &[],
        0,
        &["defaults: no errors", "no configuration file, flags or environment variables found"],
    );
}

#[test]
fn rule_syntax_errors_include_a_hint() {
    let wrong = |rule: &str, hint: &str| {
        let file = format!("http: {{routers: {{a: {{rule: '{rule}', service: s@file}}}}}}");
        check(&[("a.yml", &file)], &["a.yml"], 1, &[hint]);
    };
    wrong(
        "Host(a.b)",
        "a.b is not defined (enclose values in backticks: Host(`example.org`); until",
    );
    wrong("Host(my-app.b)", "(enclose values in backticks: Host(`example.org`); until");
    wrong("Host(`a`) AND Path(`/b`)", "(join matchers with && or ||; until");
    wrong("Host:a.b", "(write Host(`example.org`); Host:example.org is Traefik v1 syntax; until");
}

#[test]
fn check_accepts_compose_network_mode_container_and_service() {
    let app = |mode: &str| {
        format!(
            "  app:\n    image: app\n    network_mode: {mode}\n    labels:\n      \
             traefik.http.routers.app.rule: Host(`a`)\n      traefik.docker.network: proxy\n"
        )
    };
    let clean =
        |file: String| check(&[("compose.yml", &file)], &["--strict", "compose.yml"], 0, &[]);
    let proxy = |network: &str| {
        format!(
            "networks: {{proxy: {{external: true}}}}\nservices:\n  proxy: {{image: traefik, {network}, \
             command: --providers.docker --providers.docker.exposedByDefault=false}}\n"
        )
    };
    let enabled = "      traefik.enable: true\n";
    clean(format!("services:\n{}", app("container:vpn")));
    clean(format!("{}{}{enabled}", proxy("networks: [proxy]"), app("container:vpn")));
    let vpn = "  vpn: {image: vpn, networks: [proxy]}\n";
    clean(format!(
        "{}{vpn}{}{enabled}",
        proxy("network_mode: 'container:tunnel'"),
        app("service:vpn")
    ));
    clean(format!("{}{vpn}{}{enabled}", proxy("network_mode: 'service:vpn'"), app("service:vpn")));
}

#[test]
fn check_accepts_missing_users_file_in_application_labels() {
    let users = "login\n      - traefik.http.middlewares.login.basicauth.usersfile=/nowhere/users";
    check(&[("compose.yml", &APP.replace("login", users))], &["compose.yml"], 0, &["no errors"]);
}

#[test]
fn check_accepts_undefined_docker_references_only_with_an_external_network() {
    let run = |networks: &str, label: &str, code: i32, text: &str| {
        let file = format!(
            "{PROXY}    labels: ['traefik.http.routers.a.rule=Host(`a`)', traefik.http.routers.a.{label}]\n{networks}"
        );
        check(&[("compose.yml", &file)], &["compose.yml"], code, &[text]);
    };
    let shared = "networks: {proxy: {external: true}}";
    run(shared, "middlewares=login@docker", 0, "(defined elsewhere): middleware \"login@docker\"");
    run(shared, "service=shop@docker", 0, "(defined elsewhere): service \"shop@docker\"");
    run(shared, "middlewares=login", 1, "\"login@docker\" does not exist");
    run(shared, "service=shop", 1, "\"shop@docker\" does not exist");
    run("", "middlewares=login@docker", 1, "\"login@docker\" does not exist");
}

#[test]
fn one_file_may_hold_the_static_and_the_dynamic_configuration() {
    let text = "entryPoints: {web: {address: ':80'}}\nhooks: {timeout: 5s}\nproviders: {file: {filename: all.yml}}\n\
                http: {routers: {a: {rule: 'Path(`/`)', service: noop@internal}}}\n";
    check(&[("all.yml", text)], &["--strict", "--configFile=all.yml"], 0, &["1 router"]);
    let other = "providers: {file: {filename: all.yml}}\nhttp: {}\n";
    let texts = ["\"http\" belongs to the dynamic configuration"];
    check(&[("all.yml", text), ("other.yml", other)], &["--configFile=other.yml"], 0, &texts);
}

#[test]
fn every_static_configuration_is_checked() {
    let files = [
        ("bad.yml", "entryPoints: {web: {address: nonsense}}"),
        ("good.yml", "entryPoints: {web: {address: ':80'}}"),
    ];
    check(&files, &["good.yml"], 0, &[]);
    check(&files, &["bad.yml", "good.yml"], 1, &["nonsense", "good.yml"]);
    check(&files, &["good.yml", "bad.yml"], 1, &["nonsense"]);
    check(&files, &["--configFile=bad.yml", "good.yml"], 1, &["nonsense"]);
}

#[test]
fn file_with_any_static_option_is_checked_as_static_configuration() {
    for (name, text) in [
        ("a.yml", "core: {defaultRuleSyntax: v3}"),
        ("a.yml", "dataDir: state"),
        ("a.toml", "[core]\ndefaultRuleSyntax = 'v3'"),
    ] {
        check(&[(name, text)], &[name], 0, &["!without the proxy's static configuration"]);
    }
    for text in ["cluster: {nmae: a}", "hooks: {nmae: a}", "siteChecks: {nmae: a}"] {
        check(&[("a.yml", text)], &["a.yml"], 1, &["unknown key", "!Compose"]);
    }
    let dynamic = "core: {}\nhttp: {routers: {r: {rule: Host(`a.test`), service: noop@internal}}}";
    check(&[("a.yml", dynamic)], &["a.yml"], 0, &["belongs to the static", "1 router"]);
}

#[track_caller]
fn check_ingress(annotations: &str, class: &str, code: i32, texts: &[&str]) {
    let manifest = format!(
        "apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: shop, namespace: shop, annotations: {{{annotations}}}}}
spec:
  ingressClassName: {class}
  defaultBackend: {{service: {{name: shop, port: {{number: 80}}}}}}
"
    );
    check(&[("shop.yaml", &manifest)], &["shop.yaml"], code, texts);
}

#[test]
fn finding_that_closes_a_kubernetes_route_says_so() {
    let closed = ["the route is closed", "1 of them disabled"];
    let router = "traefik.ingress.kubernetes.io/router";
    check_ingress(&format!("{router}.middleware: login@file"), "", 1, &closed);
    check_ingress(&format!("{router}.middlewares: bank-login@kubernetes"), "", 0, &closed);
    for (kind, rule) in [("IngressRoute", "Host"), ("IngressRouteTCP", "HostSNI")] {
        let check_route = |spec: &str, route: &str, texts: &[&str]| {
            let manifest = format!(
                "apiVersion: traefik.io/v1alpha1
kind: {kind}
metadata: {{name: shop, namespace: shop}}
spec:
  tls: {{}}
  {spec}
  routes:
    - match: {rule}(`shop.test`)
      services: [{{name: shop, port: 80}}]
      {route}
"
            );
            check(&[("shop.yaml", &manifest)], &["shop.yaml"], 0, texts);
        };
        check_route("entryPoint: [lan]", "", &closed);
        check_route("", "middleware: [{name: login}]", &closed);
        check_route("", "middlewares: [{name: login, namespace: bank}]", &closed);
        check_route("", "retries: 3", &["unknown key", "!closed", "!disabled"]);
    }
}

#[test]
fn ingress_that_no_provider_selects_is_named_with_its_class() {
    let nginx = "nginx.ingress.kubernetes.io/proxy-body-size: 8m";
    let no_class = "no enabled provider selects Ingress shop/shop, which has no ingressClassName";
    check_ingress(nginx, "", 0, &[no_class, "no errors, no warnings"]);
    check_ingress("kubernetes.io/ingress.class: kong", "", 0, &["whose class is \"kong\""]);
    for (annotations, class) in [("", ""), (nginx, "nginx"), (nginx, "traefik")] {
        check_ingress(annotations, class, 0, &["!no enabled provider", "!no routers"]);
    }
}
