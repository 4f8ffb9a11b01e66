//! Address lists from files and URLs. A missing list never widens access.

use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::ports::ReservedPort;
use testkit::running_proxy::{RunningProxy, get, send_get, status_and_body};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use crate::binary::{ferrovia, ferrovia_command};

/// The status of `noop@internal`.
const OPEN: &str = "418";

const ROUTES: &str = "
http:
  routers:
    r: {rule: 'PathPrefix(`/`)', priority: 1, service: noop@internal}
    allow: {rule: 'Host(`allow`)', middlewares: [allow], service: noop@internal}
    deny: {rule: 'Host(`deny`)', middlewares: [deny], service: noop@internal}
    lan: {rule: 'Host(`lan`)', middlewares: [chain], service: noop@internal}
    negated:
      rule: 'Host(`negated`) && !ClientIP(`127.0.0.0/8`)'
      middlewares: [closed]
      service: noop@internal
    parent: {rule: 'Host(`child`)'}
    inside: {rule: 'ClientIP(`127.0.0.0/8`)', parentRefs: [parent], service: noop@internal}
    outside: {rule: 'Path(`/`)', parentRefs: [parent], middlewares: [closed], service: noop@internal}
  middlewares:
    allow: {ipAllowList: {sourceLists: [list]}}
    deny: {denyip: {sourceLists: [list]}}
    chain: {chain: {middlewares: [lan]}}
    lan: {ipAllowList: {sourceRange: [127.0.0.0/8]}}
    closed: {respond: {status: 403}}
";

fn list(options: Value) -> Value {
    json!({"addressLists": {"list": options}})
}

#[track_caller]
fn wait_for_statuses(proxy: &RunningProxy, allowlist: &str, denylist: &str) {
    proxy.wait_for_response("allow", allowlist);
    proxy.wait_for_response("deny", denylist);
}

#[test]
fn unusable_file_revokes_an_allowlist_and_keeps_a_denylist() {
    let settings = list(json!({"files": ["list.txt"]}));
    let proxy = ferrovia().settings(settings).routes(ROUTES).start();
    wait_for_statuses(&proxy, "403", "503");
    for content in [None, Some(""), Some("127.0.0.1\ntypo")] {
        proxy.directory().replace("list.txt", "127.0.0.1");
        wait_for_statuses(&proxy, OPEN, "403");
        match content {
            Some(content) => proxy.directory().replace("list.txt", content),
            None => proxy.directory().remove("list.txt"),
        }
        wait_for_statuses(&proxy, "403", "403");
    }
    proxy.directory().replace("list.txt", "# no one");
    wait_for_statuses(&proxy, "403", OPEN);
}

#[test]
fn allowlist_outlasts_a_short_absence_of_its_file() {
    let settings = list(json!({"files": ["list.txt"]}));
    let proxy = ferrovia().settings(settings).routes(ROUTES).start();
    proxy.directory().replace("list.txt", "127.0.0.1");
    wait_for_statuses(&proxy, OPEN, "403");
    proxy.directory().remove("list.txt");
    eventually("the file is missed", || proxy.log().contains("allowlists for 5 s"));
    assert_eq!(proxy.body_or_status("allow"), OPEN);
    wait_for_statuses(&proxy, "403", "403");
}

#[test]
fn valid_line_of_an_invalid_file_counts_only_for_a_denylist() {
    let directory = TempDir::with_files("list", &[("list.txt", "192.0.2.1")]);
    let start = || {
        let builder = ferrovia().settings(json!({"dataDir": directory.join("data")}));
        builder
            .settings(list(json!({"files": [directory.join("list.txt")]})))
            .routes(ROUTES)
            .start()
    };
    let proxy = start();
    wait_for_statuses(&proxy, "403", OPEN);
    directory.replace("list.txt", "typo\n127.0.0.1");
    wait_for_statuses(&proxy, "403", "403");
    directory.replace("list.txt", "192.0.2.1\n127.0.0.1 typo");
    eventually("the second mistake", || proxy.log().contains("text after its address"));
    assert_eq!(proxy.body_or_status("deny"), "403");
    drop(proxy);
    let proxy = start();
    assert_eq!(proxy.body_or_status("deny"), "403");
    directory.replace("list.txt", "192.0.2.1");
    wait_for_statuses(&proxy, "403", OPEN);
}

#[test]
fn denylist_skips_trusted_proxies_and_tests_all_other_hops() {
    let directory = TempDir::with_files("list", &[("list.txt", "10.0.0.0/8\n203.0.113.0/24")]);
    for (trusted, expected) in [("10.0.5.0/24", OPEN), ("0.0.0.0/0", "403")] {
        let web = json!({"forwardedHeaders": {"trustedIPs": ["127.0.0.1", trusted]}});
        let settings = list(json!({"files": [directory.join("list.txt")]}));
        let proxy = ferrovia().web(web).settings(settings).routes(ROUTES).start();
        let status = |hops: &str| {
            let mut connection = proxy.connect();
            let request =
                format!("GET / HTTP/1.1\r\nHost: deny\r\nX-Forwarded-For: {hops}\r\n\r\n");
            connection.send(request.as_bytes());
            connection.read_response().expect("a response").status.to_string()
        };
        assert_eq!(status("198.51.100.9, 10.0.5.6"), expected);
        assert_eq!(status("203.0.113.7, 10.0.5.6"), "403");
        assert_eq!(status("198.51.100.9, 203.0.113.7, 10.0.5.6"), "403");
        assert_eq!(status("198.51.100.9, 10.0.6.6"), "403");
    }
}

#[test]
fn denylist_denies_a_client_that_it_names_more_narrowly_than_a_trusted_range() {
    let entries = "127.0.0.0/8\n10.0.0.0/8\n10.0.5.6\n10.0.5.7\n10.0.5.128/25";
    let directory = TempDir::with_files("list", &[("list.txt", entries)]);
    let trusted = ["127.0.0.0/16", "10.0.5.0/24", "10.0.5.7"];
    let settings = list(json!({"files": [directory.join("list.txt")]}));
    let web = json!({"forwardedHeaders": {"trustedIPs": trusted}});
    let proxy = ferrovia().web(web).settings(settings).routes(ROUTES).start();
    // The health check of a load balancer.
    proxy.wait_for_response("deny", OPEN);
    let check = |hops: &str, expected: &str| {
        let mut connection = proxy.connect();
        let request = format!("GET / HTTP/1.1\r\nHost: deny\r\nX-Forwarded-For: {hops}\r\n\r\n");
        connection.send(request.as_bytes());
        let status = connection.read_response().expect("a response").status;
        assert_eq!(status.to_string(), expected, "{hops}");
    };
    check("10.0.5.6", "403");
    check("::ffff:10.0.5.6, 10.0.5.1", "403");
    check("10.0.5.200", "403");
    check("10.0.5.1", OPEN);
    check("10.0.5.7", OPEN);
    check("198.51.100.9, 10.0.5.6", OPEN);
    directory.replace("list.txt", format!("{entries}\n127.0.0.1"));
    proxy.wait_for_response("deny", "403");
    check("unknown", "403");
    check("198.51.100.9", OPEN);
}

#[test]
fn failed_download_keeps_the_stored_entries_of_the_same_url() {
    let directory = TempDir::new("test");
    let mut pki = TestPki::new(&directory);
    let issued = pki.issue("localhost").expect("a certificate");
    let serve = |middleware: Value| {
        let router = json!({"rule": "Path(`/a`)", "tls": {}, "middlewares": ["m"], "service": "noop@internal"});
        let certificate = json!({"certFile": issued.certificate_path, "keyFile": issued.key_path});
        let http = json!({"routers": {"r": router}, "middlewares": {"m": middleware}});
        json!({"http": http, "tls": {"certificates": [certificate]}}).to_string()
    };
    let text = |body: &str| serve(json!({"respond": {"status": 200, "body": body}}));
    let server = ferrovia().routes(&text("192.0.2.1")).start();
    let url = format!("https://localhost:{}/a", server.web().port());
    let start = || {
        ferrovia()
            .env("SSL_CERT_FILE", &issued.certificate_path)
            .settings(json!({"dataDir": directory.join("data")}))
            .settings(list(json!({"urls": [url], "refreshInterval": "1s"})))
            .routes(ROUTES)
            .start()
    };
    let proxy = start();
    wait_for_statuses(&proxy, "403", OPEN);
    server.replace_file("r.yml", &text("127.0.0.0/8"));
    wait_for_statuses(&proxy, OPEN, "403");
    let redirect = json!({"redirectRegex": {"regex": "^https", "replacement": "http"}});
    for (routes, finding) in [
        (text("# no one"), "it has no addresses"),
        (text("::1\n<html>"), "line 2 is neither"),
        (serve(redirect), "without HTTPS"),
    ] {
        server.replace_file("r.yml", &routes);
        eventually(finding, || proxy.log().contains(finding));
        wait_for_statuses(&proxy, OPEN, "403");
    }
    assert!(!proxy.log().contains(url.trim_start_matches("https://")), "the path may be a token");
    drop(proxy);
    let proxy = start();
    assert_eq!(proxy.body_or_status("allow"), OPEN);
    proxy.reload_with(list(json!({"maxStale": "1s"})));
    wait_for_statuses(&proxy, "403", "403");
    proxy.reload_with(list(json!({"maxStale": "1h", "urls": [format!("{url}/other")]})));
    wait_for_statuses(&proxy, "403", "503");
}

#[test]
fn missing_proxies_close_only_routers_that_depend_on_the_address() {
    for (section, preface) in
        [("clientAddress", ""), ("proxyProtocol", "PROXY TCP4 192.0.2.1 127.0.0.1 1000 80\r\n")]
    {
        let directory = TempDir::new("test");
        directory.write("cdn.txt", "198.51.100.0/24");
        let files = list(json!({"files": ["list.txt", "cdn.txt"]}));
        let builder = ferrovia().directory(directory).settings(files);
        let proxy =
            builder.web(json!({section: {"trustedLists": ["list"]}})).routes(ROUTES).start();
        let status = |host: &str| {
            let mut connection = proxy.connect();
            connection.send(preface.as_bytes());
            let headers = format!("{host}\r\nX-Forwarded-For: 192.0.2.1");
            status_and_body(&send_get(&mut connection, &headers, "/")).0
        };
        let statuses = || ["public", "lan", "negated", "child"].map(status);
        assert_eq!(statuses(), [OPEN, "503", "503", "503"], "{section}");
        proxy.directory().replace("list.txt", "127.0.0.1");
        eventually("the client's address", || statuses() == [OPEN, "403", "403", "403"]);
        proxy.directory().replace("list.txt", "# no one");
        eventually("closed routers", || statuses() == [OPEN, "503", "503", "503"]);
    }
}

#[test]
fn tcp_allowlist_needs_its_own_list_and_that_of_the_load_balancers() {
    let upstream = ferrovia().routes(ROUTES).start();
    let routes = json!({"tcp": {
        "routers": {"r": {"rule": "HostSNI(`*`)", "middlewares": ["m"], "service": "s"}},
        "middlewares": {"m": {"ipAllowList": {"sourceLists": ["list"]}}},
        "services": {"s": {"loadBalancer": {"servers": [{"address": upstream.web()}]}}},
    }});
    let proxy = ferrovia()
        .directory(TempDir::with_files("test", &[("list.txt", "127.0.0.1")]))
        .settings(list(json!({"files": ["list.txt"]})))
        .settings(json!({"addressLists": {"balancers": {"files": ["balancers.txt"]}}}))
        .web(json!({"proxyProtocol": {"trustedLists": ["balancers"]}}))
        .routes(&routes.to_string())
        .start();
    assert_eq!(proxy.body_or_status("public"), "no response");
    proxy.directory().replace("balancers.txt", "192.0.2.1");
    proxy.wait_for_response("public", OPEN);
    proxy.directory().remove("list.txt");
    proxy.wait_for_response("public", "no response");
}

const ONLY_DENYLIST: &str = "
http:
  routers: {r: {rule: 'Host(`deny`)', middlewares: [deny], service: s}}
  middlewares: {deny: {denyip: {sourceLists: [list]}}}
  services: {s: {answer: {status: 200}}}
";

#[test]
fn node_is_unready_while_a_missing_list_closes_its_only_site_and_never_again() {
    let settings = list(json!({"files": ["list.txt"]}));
    let proxy = ferrovia().settings(settings).routes(ONLY_DENYLIST).start_listening();
    let ping = || get(proxy.api(), "localhost", "/ping").0;
    eventually("the cause is logged", || proxy.log().contains("no site to serve without"));
    assert_eq!(ping(), "503");
    let (_, site) = get(proxy.api(), "localhost", "/api/sites/deny");
    assert_eq!(site.parse::<Value>().expect("JSON")["status"]["state"], "error");
    proxy.directory().replace("list.txt", "192.0.2.1");
    eventually("it is ready", || ping() == "200");
    proxy.reload_with(list(json!({"files": ["other.txt"]})));
    proxy.wait_for_response("deny", "503");
    assert_eq!(ping(), "200");
}

#[test]
fn child_routers_count_for_readiness_unless_they_or_their_parents_lack_a_list() {
    let start = |parent: &str, child: &str| {
        let routes = format!(
            "http:
  routers:
    admin: {{rule: 'Host(`admin`)', middlewares: [deny], service: s}}
    shop: {{rule: 'Host(`shop`)', middlewares: [{parent}]}}
    api: {{rule: 'PathPrefix(`/api`)', parentRefs: [shop]}}
    r: {{rule: 'Method(`GET`)', parentRefs: [api], middlewares: [{child}], service: s}}
  middlewares: {{deny: {{denyip: {{sourceLists: [list]}}}}}}
  services: {{s: {{answer: {{status: 200}}}}}}"
        );
        ferrovia().settings(list(json!({"files": ["list.txt"]}))).routes(&routes).start_listening()
    };
    let ping = |proxy: &RunningProxy| get(proxy.api(), "localhost", "/ping").0;
    let proxy = start("", "");
    eventually("it is ready", || ping(&proxy) == "200");
    for proxy in [start("deny", ""), start("", "deny")] {
        eventually("the cause is logged", || proxy.log().contains("no site to serve without"));
        assert_eq!(ping(&proxy), "503");
    }
}

#[test]
fn reload_fails_only_if_a_new_source_closes_a_site() {
    let directory = TempDir::with_files("list", &[("list.txt", "192.0.2.1")]);
    let builder = ferrovia().with_data_dir().directory(directory).routes(ONLY_DENYLIST);
    let proxy = builder.settings(list(json!({"files": ["list.txt"]}))).start();
    let reload = |patch: Value| {
        proxy.write_settings(patch);
        let mut command = ferrovia_command();
        command.args(["reload", "--configFile"]).arg(proxy.static_file());
        command.current_dir(proxy.directory().path()).output().expect("output")
    };
    let closed = ReservedPort::reserve().expect("a port");
    let source = json!({"urls": [format!("https://{}/a", closed.address())]});
    eventually("a reload with an unused list succeeds", || {
        reload(json!({"addressLists": {"unused": source}})).status.success()
    });
    let output = reload(list(source));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("router r@file denies all"), "{error}");
}

#[test]
fn json_list_admits_only_the_selected_part_and_keeps_a_denylist_without_one() {
    let settings = list(json!({"files": ["list.json"], "jsonPath": "$.hooks"}));
    let proxy = ferrovia().settings(settings).routes(ROUTES).start();
    let write = |hooks: &[&str]| {
        let document = json!({"hooks": hooks, "actions": ["127.0.0.0/8"]});
        proxy.directory().replace("list.json", document.to_string());
    };
    write(&["192.0.2.0/24"]);
    wait_for_statuses(&proxy, "403", OPEN);
    write(&["127.0.0.1"]);
    wait_for_statuses(&proxy, OPEN, "403");
    write(&[]);
    eventually("the finding", || proxy.log().contains("jsonPath selects nothing"));
    wait_for_statuses(&proxy, "403", "403");
}

#[test]
fn missing_proxies_leave_a_node_ready_if_its_site_serves_others() {
    let routes =
        ONLY_DENYLIST.replace("denyip: {sourceLists: [list]}", "denyip: {ipDenyList: ['::2']}");
    let start = || ferrovia().settings(list(json!({"files": ["list.txt"]}))).routes(&routes);
    let other = json!({"address": "127.0.0.1:0", "clientAddress": {"trustedLists": ["list"]}});
    let balancer = json!({"trustedIPs": ["127.0.0.1"], "trustedLists": ["list"]});
    for builder in
        [start().entry_point("cdn", other), start().web(json!({"proxyProtocol": balancer}))]
    {
        let proxy = builder.start_listening();
        eventually("it is ready", || get(proxy.api(), "localhost", "/ping").0 == "200");
    }
}

#[test]
fn missing_list_of_the_only_tcp_router_keeps_a_node_unready() {
    let routes = "tcp:
  routers: {r: {rule: 'HostSNI(`*`)', middlewares: [m], service: s}}
  middlewares: {m: {ipAllowList: {sourceLists: [list]}}}
  services: {s: {loadBalancer: {servers: [{address: '127.0.0.1:1'}]}}}";
    let proxy =
        ferrovia().settings(list(json!({"files": ["list.txt"]}))).routes(routes).start_listening();
    eventually("the cause is logged", || proxy.log().contains("no site to serve without"));
    proxy.directory().replace("list.txt", "192.0.2.1");
    eventually("it is ready", || get(proxy.api(), "localhost", "/ping").0 == "200");
}

#[test]
fn entry_point_that_only_redirects_makes_no_node_ready() {
    let routes = ONLY_DENYLIST.replace("sourceLists: [list]", "ipDenyList: ['::2']");
    let trust = json!({"trustedLists": ["list"]});
    let secure = json!({"address": "127.0.0.1:0", "http": {"tls": {}}, "clientAddress": trust});
    let proxy = ferrovia()
        .settings(list(json!({"files": ["list.txt"]})))
        .entry_point("secure", secure)
        .web(json!({"http": {"redirections": {"entryPoint": {"to": ":443"}}}}))
        .routes(&routes)
        .start_listening();
    eventually("the cause is logged", || proxy.log().contains("no site to serve without"));
}
