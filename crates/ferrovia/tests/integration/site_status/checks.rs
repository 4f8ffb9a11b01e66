//! Site checks on the real request path, and access according to the router that wins.

use testkit::upstream::MockReply;

use super::*;

const MISLEADING: &str = r#"
http:
  routers:
    forward: {rule: 'Host(`forward.localhost`)', service: live, middlewares: [page, office, forward]}
    oidc: {rule: 'Host(`oidc.localhost`)', service: live, middlewares: [oidc]}
    ldap: {rule: 'Host(`ldap.localhost`)', service: live, middlewares: [password, ldap]}
    jwt: {rule: 'Host(`jwt.localhost`)', service: live, middlewares: [jwt]}
    hidden: {rule: 'Host(`hidden.localhost`)', service: stopped, middlewares: [password]}
    path: {rule: 'Host(`www.localhost`) && PathPrefix(`/a/long/path/of/the/api`)', service: stopped}
    loop: {rule: 'Host(`loop.localhost`)', service: live, middlewares: [loop]}
    empty: {rule: 'Host(`empty.localhost`)', service: empty}
    block: {rule: 'Host(`block.localhost`)', service: block}
    canary: {rule: 'Host(`canary.localhost`)', service: canary}
    alpn: {rule: 'Host(`alpn.localhost`)', service: live, tls: {options: alpn}}
    mutual: {rule: 'Host(`mutual.localhost`)', service: live, tls: {options: mutual}}
    staff: {rule: 'Host(`staff.apps.localhost`)', service: live, middlewares: [password]}
    apps: {rule: 'HostRegexp(`^[a-z]+[.]apps[.]localhost$`)', service: live, priority: 99}
    part: {rule: 'Host(`part.localhost`)', service: live, middlewares: [password]}
    posts: {rule: 'HostRegexp(`^part`) && Method(`POST`)', service: checked}
  middlewares:
    page: {errors: {status: ['500'], service: live, statusRewrites: {'500': 200}}}
    password: {basicAuth: {users: ['ann:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=']}}
    forward: {forwardAuth: {address: 'http://STOPPED'}}
    oidc: {oidc: {issuer: 'http://STOPPED', clientId: a, clientSecret: b, redirectUrl: /back}}
    ldap: {ldap: {url: 'ldap://STOPPED', baseDN: 'dc=test'}}
    jwt: {jwt: {jwksUrl: 'http://STOPPED/keys'}}
    loop: {redirectRegex: {regex: '.+', replacement: /}}
  services:
    empty: {files: {root: 'EMPTY'}}
    block: {nginx: {config: 'server { return 500; }'}}
    canary: {weighted: {services: [{name: live, weight: 99}, {name: stopped, weight: 1}]}}
tls:
  options:
    alpn: {alpnProtocols: [acme-tls/1]}
    mutual: {clientAuth: {caFiles: ['CA_FILE'], clientAuthType: RequireAndVerifyClientCert}}
"#;

fn start_misleading(directory: &TempDir) -> Fixture {
    let mut fixture = Fixture::start();
    let ca = TestPki::new(directory.path()).ca_path("ca").expect("a CA");
    let routes = MISLEADING
        .replace("STOPPED", &fixture.stopped.address().to_string())
        .replace("EMPTY", &directory.path().to_string_lossy())
        .replace("CA_FILE", &ca.to_string_lossy());
    fixture.proxy.apply_file("more.yml", &routes);
    fixture.proxy.wait_for_config(&["posts@file"], &[]);
    fixture
}

#[test]
fn site_probe_distinguishes_tls_routing_auth_and_upstream_failures() {
    let directory = TempDir::new("checks");
    let fixture = start_misleading(&directory);
    let check = |name: &str, state: &str, code: &str| {
        let (_, site) = fixture.check(&format!("{name}.localhost"));
        assert_eq!([&site["request"]["state"], &site["request"]["code"]], [state, code], "{site}");
        assert!(state == "ok" || site["status"]["state"] == state, "{site}");
    };
    for name in ["forward", "oidc", "ldap", "jwt"] {
        check(name, "error", "auth-unavailable");
    }
    check("hidden", "error", "upstream-unreachable");
    check("www", "error", "upstream-unreachable");
    check("canary", "warning", "upstream-unreachable");
    check("loop", "error", "route-loop");
    check("empty", "warning", "upstream-index");
    check("block", "error", "requests-failing");
    check("alpn", "error", "tls-failed");
    check("mutual", "ok", "upstream-verified");
}

#[test]
fn site_status_and_access_summary_reflect_the_router_that_takes_precedence() {
    let directory = TempDir::new("checks");
    let fixture = start_misleading(&directory);
    let access = |name: &str| fixture.read(&format!("sites/{name}.localhost"))["access"].take();
    assert_eq!(
        access("staff.apps"),
        json!({"restrictedBy": [], "isPartial": false, "router": "apps@file"})
    );
    assert_eq!(fixture.code("staff.apps.localhost"), "route-shadowed");
    assert_eq!(
        access("part"),
        json!({"restrictedBy": ["basicAuth"], "isPartial": true, "router": "posts@file"})
    );
    assert_eq!(
        access("mutual"),
        json!({"restrictedBy": ["clientCertificate"], "isPartial": false})
    );

    let tcp = json!({"tcp": {
        "routers": {"db": {"rule": "HostSNI(`*`)", "entryPoints": ["web"], "service": "db"}},
        "services": {"db": {"loadBalancer": {"servers": [{"address": fixture.stopped.address()}]}}},
    }});
    fixture.proxy.replace_file("tcp.yml", &tcp.to_string());
    eventually("the takeover shows", || fixture.code("checked.localhost") == "route-taken");
}

#[test]
fn probes_of_monitored_sites_count_toward_neither_traffic_nor_rate_limits() {
    let mut fixture = Fixture::start();
    let [marked, other] = [(); 2].map(|()| {
        MockUpstream::start_plaintext(UpstreamSpec::default(), &RequestLog::default())
            .expect("an upstream")
    });
    let service = |it: &MockUpstream| json!({"loadBalancer": {"servers": [{"url": format!("http://{}", it.address())}]}});
    let routes = json!({"http": {
        "routers": {
            "marked": {"rule": "Host(`marked.localhost`)", "service": "marked",
                "middlewares": ["once"], "description": "Monitored site"},
            "other": {"rule": "Host(`other.localhost`)", "service": "other"},
        },
        "middlewares": {"once": {"rateLimit": {"average": 1, "period": "1h", "burst": 1,
            "sourceCriterion": {"requestHost": true}}}},
        "services": {"marked": service(&marked), "other": service(&other)},
    }});
    fixture.proxy.reload_with(json!({"siteChecks": {"interval": "1s", "timeout": "1s"}}));
    fixture.proxy.apply_file("more.yml", &routes.to_string());
    fixture.proxy.wait_for_config(&["marked@file"], &[]);
    eventually("checks repeat", || marked.request_count() >= 2);
    let state = || fixture.read("sites/marked.localhost")["status"]["state"].take();
    marked.set_paused(true);
    eventually("silence is a failure", || state() == "error");
    marked.set_paused(false);
    eventually("the site recovers", || state() == "ok");

    assert_eq!(other.connection_count(), 0);
    assert_eq!(fixture.read("requests?site=marked.localhost")["matched"], 0);
    assert_eq!(fixture.read("sites/marked.localhost")["traffic"]["requestsPerSecond"], 0.0);
    assert_eq!([(); 2].map(|()| fixture.proxy.get("marked.localhost", "/").0), ["200", "429"]);
    fixture.proxy.reload_with(json!({"siteChecks": {"sites": "all"}}));
    eventually("the option adds the others", || other.request_count() > 0);
}

#[test]
fn site_probe_cannot_be_redirected_past_another_routers_access_control() {
    let mut fixture = Fixture::start();
    let routes = "
http:
  routers:
    global: {rule: 'PathPrefix(`/admin`)', priority: 999, service: stopped, middlewares: [office]}
    ruled: {rule: 'Host(`kim.localhost`) && Path(`/admin/reset`)', service: live}
    direct: {rule: 'Host(`kim.localhost`)', service: live, middlewares: [direct]}
    dotted: {rule: 'Host(`kim.localhost`) && PathPrefix(`/x`)', service: live, middlewares: [dotted]}
  middlewares:
    direct: {redirectRegex: {regex: '.+', replacement: 'http://kim.localhost/admin/reset'}}
    dotted: {redirectRegex: {regex: '.+', replacement: 'http://kim.localhost/x/../admin/reset'}}
";
    fixture.proxy.apply_file("more.yml", routes);
    fixture.proxy.wait_for_config(&["dotted@file"], &[]);
    assert_eq!(fixture.check("kim.localhost").1["request"]["code"], "route-shadowed");
    assert_eq!(fixture.code("stopped.localhost"), "upstream-unchecked");
}

#[test]
fn check_reads_a_page_to_its_end_but_waits_for_no_stream() {
    let app = MockUpstream::start_plaintext(UpstreamSpec::default(), &RequestLog::default())
        .expect("an upstream");
    let routes = json!({"http": {
        "routers": {"r": {"rule": "Host(`shop.localhost`)", "service": "s"}},
        "services": {"s": {"loadBalancer": {"servers": [{"url": format!("http://{}", app.address())}]}}},
    }});
    let check = |media_type: &str, framing: &str, body: &str, expected: &str| {
        let raw =
            format!("HTTP/1.1 200 OK\r\nContent-Type: {media_type}\r\n{framing}\r\n\r\n{body}");
        app.set_reply_override(Some(MockReply { raw: Some(raw), ..MockReply::default() }));
        let timeout = if expected == UNFINISHED { "1s" } else { "20s" };
        let builder = ferrovia().settings(json!({"siteChecks": {"timeout": timeout}}));
        let proxy = builder.api(json!({"token": "s3cret"})).routes(&routes.to_string()).start();
        let (_, site) = post(proxy.api(), "sites/shop.localhost/check", &json!({}));
        assert!(site["request"]["cause"].to_string().contains(expected), "{framing}: {site}");
    };
    const UNFINISHED: &str = "did not end within 1s";
    let (chunked, long) = ("Transfer-Encoding: chunked", "Content-Length: 2000000");
    check("text/html; charset=utf-8", chunked, "3\r\n<p>\r\n", UNFINISHED);
    check("text/html", long, &"x".repeat(100_000), UNFINISHED);
    check("text/html", chunked, "3\r\n<p>\r\n0\r\n\r\n", "status 200");
    check("text/html", long, &"x".repeat(1_100_000), "status 200");
    check("application/x-ndjson", chunked, "3\r\n{}\n\r\n", "status 200");
}

#[test]
fn status_names_sni_when_an_https_upstream_responds_with_421() {
    let apache = "http:
  routers: {r: {rule: 'Path(`/`)', tls: {}, service: s}}
  services: {s: {answer: {status: 421}}}";
    let upstream = ferrovia().routes(apache).start();
    let balancer = json!({"serversTransport": "t", "servers": [{"url": format!("https://{}", upstream.web())}]});
    let routes = json!({"http": {
        "routers": {"r": {"rule": "Host(`shop.localhost`)", "service": "s"}},
        "services": {"s": {"loadBalancer": balancer}},
        "serversTransports": {"t": {"insecureSkipVerify": true}},
    }});
    let proxy = ferrovia().api(json!({"token": "s3cret"})).routes(&routes.to_string()).start();
    let (_, site) = post(proxy.api(), "sites/shop.localhost/check", &json!({}));
    let [cause, fix] = ["cause", "fix"].map(|field| site["request"][field].to_string());
    assert!(cause.contains("SNI") && fix.contains("serverName"), "{site}");
}
