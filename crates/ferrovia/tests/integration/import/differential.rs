//! Compares imports with the real proxies: IP families, upstream certificates and header operations.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fastrand::Rng;
use testkit::certificates::{LEAF_SERIAL, TestPki};
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};

use crate::binary::ferrovia;
use crate::import::Folder;

#[test]
fn imported_ipv4_and_ipv6_access_matches_nginx_and_haproxy() {
    // In parallel they would share a temporary directory, because both run as PID 1.
    in_own_network("nginx", "ipv4_and_ipv6_access_matches_nginx");
    in_own_network("haproxy", "ipv4_and_ipv6_access_matches_haproxy");
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn ipv4_and_ipv6_access_matches_nginx() {
    enable_loopback();
    let servers = [
        "listen PORT;",
        "listen [::0]:PORT;",
        "listen [::]:PORT ipv6only=off;",
        "listen [::]:PORT ipv6only=off; deny ::/0;",
        "listen PORT; allow ::ffff:127.0.0.1; deny all;",
        "listen PORT; deny all; } server { listen [::]:PORT;",
        "listen [::]:PORT; deny all; } server { listen PORT; listen [::]:PORT;",
        "listen PORT; server_name a.test; deny all; } server { listen [::]:PORT; server_name a.test;",
        "listen PORT; listen [::]:PORT; deny all; } server { listen PORT; listen [::]:PORT default;",
        "listen [::]:PORT proxy_protocol; deny all; } server { listen PORT;",
    ];
    let sites =
        servers.map(|it| format!("server {{ {it} location / {{ proxy_pass http://APP; }} }}"));
    check("nginx", &sites, Aspect::Access);
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn ipv4_and_ipv6_access_matches_haproxy() {
    enable_loopback();
    let binds = [
        ":PORT",
        "[::0]:PORT v6only",
        ":::PORT v4v6\n http-request deny if { src ::/0 }",
        ":::PORT v4v6\n http-request deny if { src 0.0.0.0/0 }",
    ];
    check(
        "haproxy",
        &binds.map(|it| format!("listen pPORT\n bind {it}\n server a APP")),
        Aspect::Access,
    );
}

#[test]
fn imported_upstream_certificate_verification_matches_haproxy() {
    let servers = [
        "server a NAMED verifyhost app.test",
        "server a NUMBERED verifyhost app.test",
        "server a NAMED sni str(app.test) verifyhost other.test",
        "server a NAMED sni str(other.test) verifyhost app.test",
        "server a NAMED sni ssl_fc_sni verifyhost app.test",
        "server a NUMBERED sni req.hdr(host)",
        "server a NAMED verify none verifyhost other.test",
        "default-server verifyhost app.test\n server a NAMED",
        "server a NAMED verifyhost app.test crl-file REVOKED",
        "server a NAMED verify none crl-file REVOKED",
        "mode tcp\n default-server crl-file REVOKED\n server a NAMED sni str(app.test)",
        "mode tcp\n server a NAMED verifyhost app.test",
        "mode tcp\n server a NUMBERED verifyhost app.test",
        "server a NAMED verifyhost app.test\n server b NUMBERED verifyhost b.test",
        "server a NAMED verifyhost b.test\n server b NUMBERED verifyhost app.test",
    ];
    let start = "listen pPORT\n bind 127.0.0.1:PORT\n default-server ssl ca-file ROOT";
    check("haproxy", &servers.map(|it| format!("{start}\n {it}")), Aspect::Access);
}

#[test]
fn imported_upstream_certificate_verification_matches_nginx() {
    let targets = [
        "app.test",
        "other.test",
        "app.test; rewrite ^ /a break",
        "other.test; rewrite ^ /a break",
        "NAMED; proxy_ssl_name app.test:443",
        "NUMBERED; proxy_ssl_name $host",
        // nginx would resume the session of another site without verification.
        "app.test; proxy_ssl_session_reuse off; proxy_ssl_crl REVOKED",
    ];
    let start = "listen 127.0.0.1:PORT; proxy_ssl_verify on; proxy_ssl_trusted_certificate ROOT;";
    let mut sites =
        targets.map(|it| format!("server {{ {start} location / {{ proxy_pass https://{it}; }} }}"));
    sites[0] += "upstream app.test { server NAMED; } upstream other.test { server NUMBERED; }";
    check("nginx", &sites, Aspect::Access);
}

#[test]
fn imported_upstream_certificate_verification_matches_caddy() {
    let sites = [("NAMED", "app.test"), ("NUMBERED", "app.test"), ("NUMBERED", "{host}")].map(
        |(to, name)| {
            let transport = format!("tls_trusted_ca_certs ROOT\n tls_server_name {name}");
            format!(
                ":PORT {{\n reverse_proxy {to} {{\n transport http {{\n {transport}\n }}\n }}\n}}"
            )
        },
    );
    check("caddy", &sites, Aspect::Access);
}

#[test]
fn haproxy_header_operations_keep_their_order() {
    let requests = [
        "http-request set-header NAME VALUE",
        "http-request add-header NAME VALUE",
        "http-request del-header NAME",
        "http-request set-header NAME VALUE if { path /a }",
        "http-request set-header X-C VALUE%[req.fhdr(NAME,1)]",
        "http-request set-header X-C VALUE%[req.hdr(NAME)]",
        "http-request del-header x-forwarded-for",
        "http-request set-header X-Forwarded-For %[src]",
        "http-request del-header X-Forwarded-Proto",
        "http-request set-header x-forwarded-proto http if !{ ssl_fc }",
        "http-request return status 200 if { path /b }",
        "http-request redirect location /a if { path /b }",
    ];
    let responses = [
        "set-header NAME VALUE",
        "add-header NAME VALUE",
        "add-header NAME VALUE if METH_GET",
        "del-header NAME",
        "del-header NAME if { path /a }",
        r"replace-header NAME ^v(.*) VALUE\1",
        "allow if METH_POST",
    ];
    let sites = seeded(|random| {
        let [frontend, backend] = [(); 2].map(|()| {
            lines(random, "", &requests, 6)
                + &lines(random, "http-after-response", &responses, 3)
                + &lines(random, "http-response", &responses, 3)
        });
        format!(
            "frontend fPORT\n bind 127.0.0.1:PORT\n option forwardfor
            http-request set-header X-Forwarded-Proto http\n{frontend} default_backend bPORT
            backend bPORT\n{backend} server a APP"
        )
    });
    check("haproxy", &sites, Aspect::Headers);
}

#[test]
fn caddy_header_operations_keep_their_order() {
    let operations = ["NAME VALUE", "+NAME VALUE", "-NAME"];
    let directives = [
        "header NAME VALUE",
        "header +NAME VALUE",
        "header -NAME",
        "header {\n +NAME VALUE\n defer\n }",
        "header {\n -NAME\n NAME VALUE\n }",
        "header {\n NAME VALUE\n +NAME VALUE\n }",
        "header {\n NAME ^v VALUE\n defer\n }",
        "header ?X-C VALUE",
        "request_header NAME VALUE",
        "request_header +NAME VALUE",
        "request_header -NAME",
        "request_header -X-Forwarded-For",
        "request_header X-Forwarded-Proto https",
    ];
    let sites = seeded(|random| {
        let [site, route] = [(); 2].map(|()| lines(random, "", &directives, 4));
        let [up, down] = ["header_up", "header_down"].map(|it| lines(random, it, &operations, 3));
        format!(
            ":PORT {{\n{site} route /a {{\n{route} }}\n respond /b 200
            reverse_proxy APP {{\n{up}{down} }}\n}}"
        )
    });
    check("caddy", &sites, Aspect::Headers);
}

#[test]
fn nginx_header_operations_keep_their_order() {
    let directives = [
        "add_header NAME VALUE;",
        "add_header NAME VALUE always;",
        "proxy_hide_header NAME;",
        "proxy_set_header NAME VALUE;",
        "proxy_set_header NAME '';",
        "proxy_set_header X-C $http_x_a;",
    ];
    let sites = seeded(|random| {
        let lines = lines(random, "", &directives, 4);
        format!(
            "server {{ listen 127.0.0.1:PORT; proxy_set_header X-Forwarded-Proto $scheme;
            proxy_set_header X-Forwarded-For $remote_addr;\n{lines}
            location /a {{ proxy_pass http://APP; }} location / {{ return 403; }} }}"
        )
    });
    check("nginx", &sites, Aspect::Headers);
}

/// Runs a test that binds wildcard addresses in its own network namespace.
fn in_own_network(program: &str, test: &str) {
    if [program, "ip"].into_iter().all(|it| testkit::require_program(it).is_some())
        && testkit::require_condition("IPv6", Path::new("/proc/net/if_inet6").exists())
    {
        crate::namespaces::run_test(module_path!(), test);
    }
}

fn enable_loopback() {
    let mut ip = Command::new(testkit::require_program("ip").expect("iproute2"));
    assert!(ip.args(["link", "set", "lo", "up"]).status().expect("ip runs").success());
}

/// Generates sites. `IMPORT_SEED` selects other ones.
fn seeded(site: impl Fn(&mut Rng) -> String) -> Vec<String> {
    let seed = std::env::var("IMPORT_SEED").map_or(1, |it| it.parse().expect("a number"));
    let mut random = Rng::with_seed(seed);
    (0..60).map(|_| site(&mut random)).collect()
}

/// Returns up to `max` lines with random header names and values.
fn lines(random: &mut Rng, prefix: &str, forms: &[&str], max: usize) -> String {
    let mut text = String::new();
    for _ in 0..random.usize(..=max) {
        let mut line = format!(" {prefix} {}\n", forms[random.usize(..forms.len())]);
        for _ in 0..2 {
            line = line.replacen("NAME", ["X-A", "x-a", "X-B"][random.usize(..3)], 1);
            line = line.replacen("VALUE", &format!("v{}", random.u8(..)), 1);
        }
        text += &line;
    }
    text
}

#[derive(Clone, Copy, PartialEq)]
enum Aspect {
    /// Whether IPv4 and IPv6 clients reach an upstream.
    Access,
    /// The headers that clients and upstreams receive.
    Headers,
}

/// Expects the same from a proxy and its import. Each site has its own `PORT`. `APP` is a plaintext
/// upstream. The CA `ROOT` certifies `NAMED` for `app.test`, and `NUMBERED` for its address and `b.test`.
/// The CRL `REVOKED` lists both.
fn check(program: &str, sites: &[String], aspect: Aspect) {
    let Some(path) = testkit::require_program(program) else { return };
    let (folder, log) = (Folder::new("main", ""), RequestLog::default());
    let directory = &folder.0.0;
    let (frame, arguments): (_, &[&str]) = match program {
        "nginx" => (NGINX, &["-p", ".", "-e", "stderr", "-c", "main"]),
        "haproxy" => (HAPROXY, &["-f", "main"]),
        _ => (CADDY, &["run", "--adapter", "caddyfile", "--config", "main"]),
    };
    let claim = || ReservedPort::reserve().expect("a free port");
    let (ready, ports): (_, Vec<_>) = (claim(), sites.iter().map(|_| claim()).collect());
    let texts: Vec<_> = sites
        .iter()
        .zip(&ports)
        .map(|(it, port)| it.replace("PORT", &port.number().to_string()))
        .collect();
    let mut text =
        frame.replace("READY", &ready.number().to_string()).replace("SITES", &texts.join("\n"));
    let mut pki = TestPki::new(directory);
    let certificates =
        [("APP", None), ("NAMED", Some("app.test")), ("NUMBERED", Some("127.0.0.1+b.test"))];
    let _upstreams = certificates.map(|(name, tls)| {
        let headers = vec!["X-A: v-one".to_owned(), "X-A: two".to_owned()];
        let reply = vec![MockReply { headers, ..MockReply::default() }];
        let spec = UpstreamSpec {
            name: "app".to_owned(),
            tls: tls.map(str::to_owned),
            reply,
            ..UpstreamSpec::default()
        };
        let upstream = MockUpstream::start(spec, &mut pki, &log).expect("an upstream");
        text = text.replace(name, &upstream.address().to_string());
        upstream
    });
    let crl = directory.join("revoked.pem");
    fs::write(&crl, pki.revocation_list("ca", &[LEAF_SERIAL]).expect("a CRL")).expect("a file");
    let text = text.replace("REVOKED", &crl.display().to_string());
    let root = pki.ca_path("ca").expect("a CA").display().to_string();
    fs::write(folder.path("main"), text.replace("ROOT", &root)).expect("a file");

    let run = |mut process: ProxyProcess| {
        let connect = |host: &str, port: &ReservedPort| {
            RawClientConnection::connect(SocketAddr::new(
                host.parse().expect("an address"),
                port.number(),
            ))
            .ok()
        };
        let is_ready = || {
            let response =
                connect("127.0.0.1", &ready).and_then(|mut it| it.get("a.test", "/").ok());
            // Caddy and Ferrovia serve one address while they still open the others.
            let listens = |(site, port): (&String, _)| {
                let has_ipv6 = ["]:PORT", ":::PORT"].iter().any(|it| site.contains(it));
                let has_ipv4 = !has_ipv6 || site.contains("listen PORT");
                (!has_ipv4 || connect("127.0.0.1", port).is_some())
                    && (!has_ipv6 || connect("::1", port).is_some())
            };
            response.is_some_and(|it| it.status == 200) && sites.iter().zip(&ports).all(listens)
        };
        process.await_ready(Duration::from_secs(60), is_ready).expect("it serves");
        ports.iter().map(|it| observe(program, it.number(), aspect, &log)).collect::<Vec<_>>()
    };
    let mut original = Command::new(path);
    original.args(arguments).current_dir(directory).env("HOME", directory);
    let expected = run(ProxyProcess::spawn(&mut original, directory).expect("it starts"));
    let config_file = folder.import("main", 1).0;
    let found = run(ferrovia().config_file(config_file).spawn_in(directory));
    assert!(expected.iter().any(|it| *it != expected[0]), "all sites respond alike: {expected:?}");
    for ((site, found), expected) in sites.iter().zip(found).zip(expected) {
        assert_eq!(found, expected, "{site}");
    }
}

fn observe(program: &str, port: u16, aspect: Aspect, log: &RequestLog) -> Vec<String> {
    let send = |host: &str, request: &str| {
        let address = SocketAddr::new(host.parse().expect("an address"), port);
        let mut connection = RawClientConnection::connect(address).ok()?;
        let headers = "Host: a.test\r\nX-A: client\r\nContent-Length: 0";
        connection.send(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes());
        connection.read_response().ok()
    };
    if aspect == Aspect::Access {
        let is_served = |host: &str| send(host, "GET /").is_some_and(|it| it.body == "app");
        return ["127.0.0.1", "127.0.0.1", "::1"]
            .map(|it| format!("{it}: {}", is_served(it)))
            .to_vec();
    }
    let headers = |request: &str| {
        let response = send("127.0.0.1", request).expect("a response");
        let received =
            log.wait_and_take(usize::from(response.body == "app"), Duration::from_secs(20));
        let upstream = received.first().map(|it| compared_headers(&it.headers));
        let mut client = compared_headers(&response.head.headers);
        // Caddy sends the site's values before the upstream's.
        if program == "caddy" {
            client.sort();
        }
        format!("{request}: upstream {upstream:?}, client {client:?}")
    };
    ["GET /a", "POST /a", "GET /b", "GET /c"].map(headers).to_vec()
}

fn compared_headers(fields: &[(String, String)]) -> Vec<String> {
    let mut found = Vec::new();
    for name in ["x-a", "x-b", "x-c", "x-forwarded-proto", "x-forwarded-for"] {
        let values = fields.iter().filter(|it| it.0.eq_ignore_ascii_case(name));
        found.extend(values.map(|(_, value)| format!("{name}={value}")));
    }
    // HAProxy may add the client twice.
    found.dedup_by(|one, other| one == other && one.starts_with("x-forwarded-for"));
    found
}

// Each frame has a line that is not equivalent, so that the exit code does not depend on the sites.
const NGINX: &str = "daemon off; master_process off; pid pid; events {}
http {
    access_log off; client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c;
    uwsgi_temp_path d; scgi_temp_path e;
    server { listen 127.0.0.1:READY; limit_rate 1m; return 200; }
    SITES
}";
const HAPROXY: &str = "defaults
    mode http
    retries 0
frontend ready
    bind 127.0.0.1:READY
    http-request set-method GET
    http-request return status 200
SITES
";
const CADDY: &str = "{
    admin off
    default_bind 127.0.0.1
}
:READY {
    method GET
    respond 200
}
SITES
";
