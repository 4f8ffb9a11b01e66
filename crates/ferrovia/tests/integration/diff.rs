//! `ferrovia diff`: text output, JSON and exit codes.

mod lost_guards;

use std::process::{Output, Stdio};

use serde_json::Value;
use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;

use crate::binary::ferrovia_command;

const STATIC: &str = "
entryPoints: {web: {address: ':80'}, websecure: {address: ':443'}, dns: {address: ':53/udp'}}
providers: {file: {filename: dynamic.yml}}
";

/// The configurations to compare.
struct Folder(TempDir);

impl Folder {
    fn new(test: &str, files: &[(&str, &str)]) -> Self {
        Self(TempDir::with_files(test, &[files, &[("static.yml", STATIC)]].concat()))
    }

    /// Expects an exit code; gives both outputs.
    #[track_caller]
    fn diff(&self, args: &[&str], code: i32) -> (String, String) {
        let mut command = ferrovia_command();
        command.arg("diff").args(args).current_dir(&self.0).stdin(Stdio::null()).env_clear();
        let Output { status, stdout, stderr } = command.output().expect("the program runs");
        let [out, err] = [stdout, stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
        assert_eq!(status.code(), Some(code), "{args:?}\n{out}\n{err}");
        (out, err)
    }
}

/// Compares two dynamic configurations, and expects an exit code and parts of the output.
#[track_caller]
fn check(test: &str, (old, new): (&str, &str), code: i32, expected: &[&str]) {
    let folder = Folder::new(test, &[("old.yml", old), ("new.yml", new)]);
    let (out, err) = folder.diff(&["--configFile=static.yml", "old.yml", "new.yml"], code);
    for part in expected {
        assert!(out.contains(part) || err.contains(part), "no {part:?} in\n{out}\n{err}");
    }
}

/// Routers `shop` and `blog`; `more` is of the section `http`.
fn dynamic(shop: &str, url: &str, more: &str) -> String {
    format!(
        "http:
  routers:
    shop: {{rule: \"Host(`shop.example.com`)\", service: shop{shop}}}
    blog: {{rule: \"Host(`blog.example.com`)\", service: blog}}
  services:
    shop: {{loadBalancer: {{servers: [{{url: '{url}'}}]}}}}
    blog: {{loadBalancer: {{servers: [{{url: 'http://10.0.0.2'}}]}}}}
{more}"
    )
}

const URL: &str = "http://10.0.0.1";

#[test]
fn removed_router_is_reported_with_an_example_request() {
    let old = dynamic("", URL, "");
    let new = old.replace("    shop: {rule", "    other: {rule").replace("`shop.", "`other.");
    let expected = [
        "GET http://shop.example.com/",
        "was router shop@file → service shop@file\n      is  404 Not Found",
        "GET http://other.example.com/",
    ];
    check("gone", (&old, &new), 1, &expected);
}

#[test]
fn changed_service_and_middleware_settings_are_reported() {
    let old = dynamic("", URL, "");
    let expected = ["service \"shop@file\": loadBalancer.servers", "http://10.0.0.9"];
    check("server", (&old, &dynamic("", "http://10.0.0.9", "")), 1, &expected);
    let middleware = |amount| {
        let more = format!("  middlewares: {{few: {{inFlightReq: {{amount: {amount}}}}}}}\n");
        dynamic(", middlewares: [few]", URL, &more)
    };
    check("with", (&old, &middleware(5)), 1, &["with few@file"]);
    let expected = ["middleware \"few@file\": inFlightReq.amount"];
    check("amount", (&middleware(5), &middleware(6)), 1, &expected);
}

#[test]
fn changes_behind_basic_auth_are_reported() {
    let with = |url| {
        let users = "  middlewares: {staff: {basicAuth: {users: ['a:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=']}}}\n";
        dynamic(", middlewares: [staff]", url, users)
    };
    let expected = ["if staff@file allows it", "service \"shop@file\""];
    check("behind", (&with(URL), &with("http://10.0.0.9")), 1, &expected);
}

#[test]
fn renaming_objects_affects_no_requests() {
    let old = dynamic("", URL, "");
    let new = old.replace("shop:", "store:").replace("service: shop", "service: store");
    check("names", (&old, &new), 0, &["no requests are affected"]);
}

/// Compares a configuration with the same without one of its lines.
#[track_caller]
fn check_without(test: &str, old: &str, line: &str, expected: &[&str]) {
    let is_kept = |other: &&str| !other.trim_start().starts_with(line);
    let new: Vec<&str> = old.lines().filter(is_kept).collect();
    check(test, (old, &new.join("\n")), 1, expected);
}

#[test]
fn diff_reports_changed_tls_options_when_an_invalid_router_using_them_is_removed() {
    let old = "
http:
  routers:
    all: {rule: 'PathPrefix(`/`)', service: s, tls: {}}
    broken: {rule: 'Host(`a.example.com`)', service: none, tls: {options: old}}
  services: {s: {loadBalancer: {servers: [{url: 'http://10.0.0.1'}]}}}
tls: {options: {old: {maxVersion: VersionTLS12}}}
";
    check_without(
        "broken",
        old,
        "broken:",
        &["TLS options old@file → default", "https://a.example.com"],
    );
}

#[test]
fn diff_reports_post_as_no_longer_served_if_only_a_get_router_remains() {
    let old = "
http:
  routers:
    all: {rule: 'PathPrefix(`/`)', service: s}
    reading: {rule: 'Method(`GET`)', service: s, priority: 100}
  services: {s: {loadBalancer: {servers: [{url: 'http://10.0.0.1'}]}}}
";
    check_without("method", old, "all:", &["No longer served", "POST http://"]);
}

#[test]
fn changes_in_a_service_middleware_chain_are_reported() {
    let old = "
http:
  routers: {r: {rule: 'PathPrefix(`/`)', service: s}}
  middlewares:
    all: {chain: {middlewares: [few]}}
    few: {inFlightReq: {amount: 5}}
  services: {s: {middlewares: [all], loadBalancer: {servers: [{url: 'http://10.0.0.1'}]}}}
";
    check("chain", (old, &old.replace("5", "6")), 1, &["service \"s@file\": middlewares"]);
}

#[test]
fn missing_or_invalid_input_exits_with_2() {
    let old = dynamic("", URL, "");
    check("syntax", (&old, "http: {routers: ["), 2, &["new.yml:1:"]);
    let folder = Folder::new("missing", &[("old.yml", &old)]);
    let flag = "--configFile=static.yml";
    let check = |args: &[&str], expected: &str| {
        let (_, err) = folder.diff(args, 2);
        assert!(err.contains(expected), "no {expected:?} in\n{err}");
    };
    check(&[flag, "old.yml", "new.yml"], "new.yml: No such file");
    check(&["static.yml", "none.yml"], "none.yml: No such file");
    check(&["old.yml", "old.yml"], "\"http\" belongs to the dynamic configuration");
    check(&["."], "expected two configurations");
    check(&[".", "static.yml"], "also pass the static one");
    check(&["--configFile=none.yml", "old.yml", "old.yml"], "none.yml");
}

#[test]
fn diff_loads_dynamic_files_relative_to_each_static_config() {
    let (old, new) = (dynamic("", URL, ""), dynamic(", tls: {}", URL, ""));
    let static_of_new = STATIC.replace(":80'}", ":8080'}");
    let folder = Folder::new(
        "static",
        &[
            ("old/ferrovia.yml", STATIC),
            ("old/dynamic.yml", &old),
            ("new/ferrovia.yml", &static_of_new),
            ("new/dynamic.yml", &new),
        ],
    );
    let (out, _) = folder.diff(&["--json", "old/ferrovia.yml", "new/ferrovia.yml"], 1);
    let found: Value = serde_json::from_str(&out).expect("JSON");
    let kinds: Vec<&str> = found["changes"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(|change| change["kind"].as_str())
        .collect();
    assert!(kinds.contains(&"entry-point") && kinds.contains(&"now-served"), "{out}");
}

#[test]
fn thousand_changed_routers_are_summarized() {
    let routers = |service: &str| -> String {
        let router = |number| {
            format!(
                "    r{number}: {{rule: \"Host(`{number}.example.com`)\", service: {service}}}\n"
            )
        };
        (0..1000).map(router).collect()
    };
    let configuration = |service| {
        dynamic("", URL, "").replace("  services:", &format!("{}  services:", routers(service)))
    };
    let (old, new) = (configuration("shop"), configuration("blog"));
    let folder = Folder::new("many", &[("old.yml", &old), ("new.yml", &new)]);
    let (out, _) = folder.diff(&["--configFile=static.yml", "old.yml", "new.yml"], 1);
    assert!(out.contains("shop@file → blog@file: 1000"), "{out}");
    assert!(out.lines().count() < 40, "{out}");
}

const LAYER4: &str = "
tcp:
  routers:
    db: {entryPoints: [websecure], rule: 'HostSNI(`db.example.com`)', service: db, tls: {passthrough: true}}
  services: {db: {loadBalancer: {servers: [{address: '10.0.0.1:5432'}]}}}
udp:
  routers: {dns: {entryPoints: [dns], service: dns}}
  services: {dns: {loadBalancer: {servers: [{address: '10.0.0.1:53'}]}}}
";

#[test]
fn tcp_and_udp_changes_are_reported() {
    let other = |was: &str, is: &str| LAYER4.replacen(was, is, 1);
    let server = other("10.0.0.1:5432", "10.0.0.9:5432");
    let expected = [
        "router \"db@file\": service.loadBalancer.servers",
        "    tls://db.example.com:443\n",
        "was router db@file → service db@file; 10.0.0.1:5432 (weight 1)",
        "is  router db@file → service db@file; 10.0.0.9:5432 (weight 1)",
    ];
    check("tcp-server", (LAYER4, &server), 1, &expected);
    let name = other("db.example.com", "sql.example.com");
    check(
        "tcp-name",
        (LAYER4, &name),
        1,
        &["No longer served", "tls://db.", "Newly served", "tls://sql."],
    );
    let gone = [
        "router \"db@file\" was removed",
        "router \"dns@file\" was removed",
        "No longer served: 2",
    ];
    check("tcp-gone", (LAYER4, "{}"), 1, &gone);
    let dns = other("10.0.0.1:53'", "10.0.0.9:53'");
    check("udp-server", (LAYER4, &dns), 1, &["router \"dns@file\": service", "udp://"]);
    let renamed = other(" db: {entry", " sql: {entry");
    check("tcp-renamed", (LAYER4, &renamed), 0, &["no requests are affected"]);
}

#[test]
fn sites_that_a_tcp_router_takes_over_are_listed() {
    let sites = "
http:
  routers:
    shop: {entryPoints: [web], rule: 'Host(`shop.example.com`)', service: noop@internal}
    all: {entryPoints: [websecure], rule: 'HostRegexp(`.+`)', service: noop@internal, tls: {}}
";
    let with = |router: &str| {
        let service = "{db: {loadBalancer: {servers: [{address: '10.0.0.1:5432'}]}}}";
        format!("{sites}tcp: {{routers: {{db: {{service: db, {router}}}}}, services: {service}}}")
    };
    let (all, shop) = (with("rule: 'HostSNI(`*`)'"), "http://shop.example.com/");
    check("takeover", (sites, &all), 1, &["No longer served", "takes the connection", shop]);
    check("takeover-ends", (&all, sites), 1, &["no longer takes the connection", shop]);
    let some = with("rule: 'ClientIP(`10.0.0.0/8`)'");
    check("takeover-range", (sites, &some), 1, &["--from 10.0.0.0", shop]);
    let named = with("rule: 'HostSNI(`db.example.com`)', tls: {passthrough: true}");
    check("takeover-sni", (sites, &named), 1, &["https://db.example.com/"]);
}

#[test]
fn narrowed_client_ip_range_is_reported() {
    let old = "
http:
  routers: {r: {rule: 'ClientIP(`10.0.0.0/8`)', service: s}}
  services: {s: {loadBalancer: {servers: [{url: 'http://10.0.0.1'}]}}}
";
    let expected = ["No longer served", "--from 10.255.255.255"];
    check("range", (old, &old.replace("/8", "/16")), 1, &expected);
}

/// Two TCP routers with one rule, and a UDP router with the name of one of them.
fn namesakes(services: [&str; 2], server: &str) -> String {
    let [a, b] = services;
    format!(
        "
tcp:
  routers:
    a: {{entryPoints: [web], rule: 'HostSNI(`*`)', service: {a}}}
    b: {{entryPoints: [web], rule: 'HostSNI(`*`)', service: {b}}}
  services:
    one: {{loadBalancer: {{servers: [{{address: '{server}'}}]}}}}
    two: {{loadBalancer: {{servers: [{{address: '10.0.0.2:1'}}]}}}}
udp:
  routers: {{a: {{entryPoints: [dns], service: one}}}}
  services: {{one: {{loadBalancer: {{servers: [{{address: '{server}'}}]}}}}}}
"
    )
}

#[test]
fn router_name_breaks_ties_between_equal_tcp_rules() {
    let old = namesakes(["one", "two"], "10.0.0.1:1");
    let new = namesakes(["two", "one"], "10.0.0.1:1");
    let expected = ["was router a@file → service one@file", "is  router a@file → service two@file"];
    check("tcp-swapped", (&old, &new), 1, &expected);
}

#[test]
fn tcp_and_udp_routers_with_the_same_name_are_both_compared() {
    let old = namesakes(["one", "two"], "10.0.0.1:1");
    let new = namesakes(["one", "two"], "10.0.0.9:1");
    check("namesakes", (&old, &new), 1, &["    tcp://localhost:80", "    udp://localhost:53"]);
}

const TCP_WITH_TLS: &str = "tcp:
  routers: {db: {rule: 'HostSNI(`db.example.com`)', service: db, tls: {}}}
  services: {db: {loadBalancer: {servers: [{address: '10.0.0.1:5432'}]}}}
";

#[test]
fn changed_default_tls_options_of_a_tcp_router_are_reported() {
    let new = format!("{TCP_WITH_TLS}tls: {{options: {{default: {{minVersion: VersionTLS13}}}}}}");
    check("tcp-default-options", (TCP_WITH_TLS, &new), 1, &["tls.options.minVersion"]);
}

#[test]
fn removed_certificate_of_a_tcp_router_is_reported() {
    let folder = Folder::new("tcp-certificate", &[("new.yml", TCP_WITH_TLS)]);
    let mut pki = TestPki::new(folder.0.path());
    let issued = pki.issue("db.example.com").expect("a certificate");
    let (certificate, key) = (issued.certificate_path.display(), issued.key_path.display());
    let tls = format!("tls: {{certificates: [{{certFile: '{certificate}', keyFile: '{key}'}}]}}");
    folder.0.write("old.yml", format!("{TCP_WITH_TLS}{tls}"));
    let (out, _) = folder.diff(&["--configFile=static.yml", "old.yml", "new.yml"], 1);
    assert!(out.contains("db.example.com"), "{out}");
}

#[test]
fn changed_default_tcp_transport_is_reported() {
    let new = format!("{STATIC}tcpServersTransport: {{dialTimeout: 1s}}");
    let folder = Folder::new("tcp-transport", &[("dynamic.yml", TCP_WITH_TLS), ("new.yml", &new)]);
    let (out, _) = folder.diff(&["static.yml", "new.yml"], 1);
    assert!(out.contains("serversTransport.dialTimeout"), "{out}");
}

#[test]
fn changed_script_service_is_reported() {
    let with = |port: u16| {
        format!(
            "http:
  routers: {{php: {{rule: 'Host(`php.example.com`)', service: files}}}}
  services:
    files: {{files: {{root: /, scripts: php}}}}
    php: {{loadBalancer: {{servers: [{{url: 'fastcgi://10.0.0.1:{port}'}}]}}}}"
        )
    };
    check("scripts", (&with(9000), &with(9001)), 1, &["php@file"]);
}
