//! Imported sites at runtime: none serves what the original denies, or loses a security header.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use testkit::client::{CompleteResponse, RawClientConnection};
use testkit::php::PhpFpm;
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};

use crate::binary::ferrovia;
use crate::import::Folder;

/// An imported configuration, served by Ferrovia.
struct Site {
    address: SocketAddr,
    report: String,
    _process: ProxyProcess,
    _upstream: MockUpstream,
    _folder: Folder,
}

impl Site {
    /// Imports a file and expects an exit code. `PORT` is the site's port, `WWW` a directory with [`FILES`], and `APP` an
    /// upstream that answers with `app`, the host and the path.
    fn start(file: &str, text: &str, code: i32) -> Self {
        Self::start_encoded(file, text, code, String::into_bytes)
    }

    fn start_encoded(file: &str, text: &str, code: i32, encode: fn(String) -> Vec<u8>) -> Self {
        let reply = vec![MockReply { echo: true, ..MockReply::default() }];
        let spec = UpstreamSpec { name: "app".to_owned(), reply, ..UpstreamSpec::default() };
        let upstream =
            MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
        let port = ReservedPort::reserve().expect("a free port").leak();
        let folder = Folder::new(file, "");
        let text =
            text.replace("PORT", &port.to_string()).replace("APP", &upstream.address().to_string());
        fs::write(folder.path(file), encode(text.replace("WWW", &folder.web_root(&FILES))))
            .expect("a file");

        let (config_file, report) = folder.import(file, code);
        let mut process = ferrovia().config_file(config_file).spawn_in(&folder.0);
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let is_ready = || {
            let answer = RawClientConnection::connect(address)
                .ok()
                .and_then(|mut it| it.get("example.org", "/logo.png").ok());
            answer.is_some_and(|it| [200, 403].contains(&it.status))
        };
        process.await_ready(Duration::from_secs(20), is_ready).expect("the site answers");
        Self { address, report, _process: process, _upstream: upstream, _folder: folder }
    }

    /// The lines of the server begin in line 3.
    fn nginx(server: &str, code: i32) -> Self {
        let text = format!(
            "http {{ include mime.types;\nserver {{ listen 127.0.0.1:PORT; root WWW;\n{server}\n}} }}\n"
        );
        Self::start("nginx.conf", &text, code)
    }

    fn send(&self, request: &str) -> Option<CompleteResponse> {
        let mut connection = RawClientConnection::connect(self.address).expect("a connection");
        connection.send(request.as_bytes());
        connection.read_response().ok()
    }

    fn get(&self, path: &str) -> CompleteResponse {
        self.get_with(path, "Host: example.org")
    }

    fn get_with(&self, path: &str, headers: &str) -> CompleteResponse {
        self.send(&format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n")).expect("a response")
    }

    #[track_caller]
    fn check_reported(&self, place: &str) {
        let is_denial = |line: &str| line.contains(place) && line.contains("returns 403");
        assert!(self.report.lines().any(is_denial), "{}", self.report);
    }
}

const FILES: [&str; 8] = [
    "index.php",
    "other.php",
    "sub/index.php",
    "index.html",
    "logo.png",
    "missing.html",
    "tenants/keys.json",
    "uploads/page.html",
];

#[test]
fn latin1_locations_stay_denied() {
    let latin1 = |text: String| text.chars().map(|character| character as u8).collect();
    // What a regex matches is unknown, so it denies its server.
    for (location, other_status) in [("/müller/", 200), ("~ ^/müller/", 403)] {
        let text = format!(
            "http {{ server {{ listen 127.0.0.1:PORT; # für alle\n\
             location / {{ proxy_pass http://APP; }}\n\
             location {location} {{ deny all; }} }} }}\n"
        );
        let site = Site::start_encoded("nginx.conf", &text, 1, latin1);
        assert_eq!(site.get("/m%FCller/a").status, 403, "{location}");
        assert_eq!(site.get("/miller/a").status, other_status, "{location}");
    }
}

#[test]
fn unsupported_directives_deny_only_their_location() {
    let lines = [
        "unheard_of x;",
        "ssl_unheard_of on;",
        "modsecurity on;",
        "secure_link_secret k;",
        "auth_jwt a;",
        "auth_gss on;",
        "auth_cas on;",
        "js_access main.check;",
        "testcookie on;",
        "access_by_lua_file /a.lua;",
        "content_by_lua_file /a.lua;",
        "satisfy any; allow all; rewrite_by_lua_block { check() }",
        "allow 10.0.0.1 10.0.0.2;",
        "rewrite ^ /a sideways;",
        "disable_symlinks on;",
        "if ($unheard_of) { return 302 /login; }",
        "if ($request_method = GET) { unheard_of x; }",
        "limit_except POST { unheard_of x; }",
        "add_header Content-Security-Policy $unheard_of;",
        "proxy_set_header Host $unheard_of;",
        "auth_basic a; auth_basic_user_file /users/$host;",
        "auth_basic a; auth_basic_user_file missing;",
        "if ($http_x_forwarded_for ~ ^192) { return 403; }",
        "if ($http_x_forwarded_host) { set $bad 1; } if ($bad) { return 403; }",
    ];
    let location =
        |(number, line)| format!("location = /{number} {{ {line} proxy_pass http://APP; }}");
    let site = Site::nginx(&(3..).zip(lines).map(location).collect::<Vec<_>>().join("\n"), 1);
    for (number, line) in (3..).zip(lines) {
        site.check_reported(&format!("nginx.conf:{number} "));
        assert_eq!(site.get(&format!("/{number}")).status, 403, "{line}");
    }
}

#[test]
fn request_bodies_and_headers_stripped_by_nginx_stay_stripped_after_import() {
    let site = Site::nginx(
        "server_name a.org; if ($host = a.org) { return 403; }\n\
         location /body { proxy_set_body a; proxy_pass http://APP; }\n\
         location /none { proxy_pass_request_body off; proxy_pass http://APP; }\n\
         location /user { more_clear_input_headers X-U*; proxy_pass http://APP/$http_x_user; }",
        0,
    );
    for (path, expected) in [("/body", "/body 1"), ("/none", "/none 0"), ("/user", " / 3")] {
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: b\r\nX-User: ann\r\nContent-Length: 3\r\n\r\nabc"
        );
        let body = site.send(&request).expect("a response").body;
        assert!(body.ends_with(expected), "{body}");
    }
    // Without `Host`, `$host` is the server's name.
    assert_eq!(site.send("GET /none HTTP/1.0\r\n\r\n").map(|it| it.status), Some(403));
}

#[test]
fn a_fastcgi_param_replaces_the_header_of_the_client() {
    let Some(_) = testkit::require_some("php-fpm", PhpFpm::find_binary()) else { return };
    let directory = TempDir::new("import-php");
    let php = PhpFpm::start(&directory.0, "").expect("php-fpm starts");
    directory.write("a.php", "<?= $_SERVER['HTTP_X_USER'] ?? 'nobody';");
    let server = format!(
        "location = /a.php {{ root {}; include snippets/fastcgi-php.conf;\n\
         fastcgi_param HTTP_X_USER $remote_user if_not_empty; fastcgi_pass unix:{}; }}",
        directory.0.display(),
        php.socket.display()
    );
    let response =
        Site::nginx(&server, 0).get_with("/a.php", "Host: a\r\nX-User: ann\r\nX_User: ann");
    assert_eq!(response.body, "nobody");
}

#[test]
fn ip_rules_do_not_mistake_a_real_ip_proxy_for_the_client() {
    // The other server keeps the entry point from trusting the proxy.
    let site = Site::nginx(
        "set_real_ip_from 127.0.0.1; location /tenants/ { allow 127.0.0.0/8; deny all; }\n\
         location /uploads/ { if ($remote_addr = 192.0.2.1) { return 403; } }\n\
         } server { listen 127.0.0.1:PORT; server_name other;",
        1,
    );
    for path in ["/tenants/keys.json", "/uploads/page.html"] {
        assert_eq!(site.get_with(path, "Host: a\r\nX-Real-IP: 192.0.2.1").status, 403);
    }
}

#[test]
fn imported_caddy_header_matchers_match_the_host_header() {
    let text = "http://:PORT {\n bind 127.0.0.1\n @staff header_regexp Host ^staff[0-9]*\\.\n respond @staff 403\n \
                @foreign not header Host *.org\n respond @foreign 404\n reverse_proxy APP\n}\n";
    let site = Site::start("Caddyfile", text, 0);
    assert_eq!(site.get_with("/", "Host: staff7.example.org").status, 403);
    assert_eq!(site.get_with("/", "Host: example.net").status, 404);
    assert_eq!(site.get_with("/", "Host: www.example.org").status, 200);
}

#[test]
fn proxy_protocol_header_cannot_spoof_the_ip_on_a_bind_without_accept_proxy() {
    // The second address contains the port of the first.
    let text = "listen web\n mode http\n bind 127.0.0.1:PORT\n bind 127.0.0.2:PORT accept-proxy\n \
                http-request deny if { path_beg /staff } !{ src 10.0.0.0/8 }\n server one APP\n";
    let site = Site::start("haproxy.cfg", text, 0);
    assert_eq!(site.get("/staff").status, 403);
    let forged =
        site.send("PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\nGET /staff HTTP/1.1\r\nHost: a\r\n\r\n");
    assert_ne!(forged.map(|it| it.status), Some(200));
}

#[test]
fn imported_location_keeps_its_types_and_default_type() {
    let site = Site::nginx(
        "location /uploads/ { types { image/png png; } default_type application/octet-stream; }",
        0,
    );
    assert_eq!(
        site.get("/uploads/page.html").head.header("Content-Type"),
        Some("application/octet-stream")
    );
    assert_eq!(site.get("/index.html").head.header("Content-Type"), Some("text/html"));
}

#[test]
fn try_files_and_error_page_use_add_header_of_the_target_location() {
    let site = Site::nginx(
        "location / { try_files $uri $uri/ /index.html; }\n\
         location /uploads/ { error_page 404 /missing.html; }\n\
         location = /index.html { add_header X-Frame-Options DENY; }\n\
         location = /missing.html { internal; add_header X-Frame-Options SAMEORIGIN always; }",
        0,
    );
    for (path, status, body, expected) in [
        ("/", 200, "index.html", Some("DENY")),
        ("/cart/3", 200, "index.html", Some("DENY")),
        ("/uploads/none", 404, "missing.html", Some("SAMEORIGIN")),
        ("/logo.png", 200, "logo.png", None),
    ] {
        let answer = site.get(path);
        let found = (answer.status, answer.body.as_str(), answer.head.header("X-Frame-Options"));
        assert_eq!(found, (status, body, expected), "{path}");
    }
}

#[test]
fn only_the_scripts_that_nginx_passes_to_fastcgi_run() {
    let Some(_) = testkit::require_some("php-fpm", PhpFpm::find_binary()) else { return };
    let directory = TempDir::new("import-php");
    let php = PhpFpm::start(&directory.0, "").expect("php-fpm starts");
    let pass = format!("include fastcgi.conf; fastcgi_pass unix:{};", php.socket.display());
    let others = "location ~* \\.php$ { return 403; }";
    for (last, fallback) in [("=404", "404"), ("/index.php", "index.php")] {
        let server = format!(
            "index index.php;\nlocation ~ ^/index\\.php$ {{ {pass} }}\n{others}\nlocation / {{ try_files $uri $uri/ {last}; }}"
        );
        let site = Site::nginx(&server, 0);
        // Each script prints its name.
        let get = |path| match site.get(path) {
            answer if answer.status == 200 => answer.body,
            answer => answer.status.to_string(),
        };
        assert_eq!(
            ["/", "/index.php", "/sub/"].map(get),
            ["index.php", "index.php", "403"],
            "{server}"
        );
        let unlisted = [
            "/other.php",
            "/other.php/x",
            "/other%2Ephp/x/",
            "/other.php/index.php",
            "/sub/index.php",
        ];
        assert_eq!(unlisted.map(get), ["403", fallback, fallback, "403", "403"], "{server}");
    }
}

#[test]
fn path_info_cannot_bypass_a_script_denial_with_imported_caddy_try_files() {
    let Some(_) = testkit::require_some("php-fpm", PhpFpm::find_binary()) else { return };
    let directory = TempDir::new("import-php");
    let php = PhpFpm::start(&directory.0, "").expect("php-fpm starts");
    let text = format!(
        "http://:PORT {{\n bind 127.0.0.1\n root * WWW\n file_server\n php_fastcgi unix/{}\n respond /other.php 403\n \
         try_files {{path}} {{path}}/ /index.php?url={{uri}}&{{query}}\n}}\n",
        php.socket.display()
    );
    let site = Site::start("Caddyfile", &text, 1);
    assert!(site.report.contains("the query string is not rewritten"), "{}", site.report);
    assert_eq!(["/other.php", "/other.php/a.png"].map(|path| site.get(path).status), [403; 2]);
    assert_eq!(["/blog", "/index.php/blog"].map(|path| site.get(path).body), ["index.php"; 2]);
}

#[test]
fn imported_haproxy_rules_hold_for_escapes_and_pluses() {
    let text = "listen in\n mode http\n bind 127.0.0.1:PORT
        http-request deny if { path_sub -i %2e%2e %c0%af }
        http-request deny if { path /q } !{ url_param(q) -m reg ^[^+]*$ }
        server a APP\n";
    let site = Site::start("haproxy.cfg", text, 1);
    let statuses = |targets: [&str; 4]| targets.map(|target| site.get(target).status);
    assert_eq!(statuses(["/a%2E%2eb", "/a%c0%af", "/q?q=a+b", "/q"]), [403; 4]);
    assert_eq!(statuses(["/a.b%20c", "/a?b=%2e%2e", "/q?q=ab", "/q?q=ab&r=a+b"]), [200; 4]);
}

#[test]
fn imported_haproxy_exemption_is_not_taken_over_by_a_narrower_denial() {
    let text = "listen in\n mode http\n bind 127.0.0.1:PORT
        http-request allow if { path_beg /open /a-much-longer-path /another-one }
        http-request deny if { path_beg /open/x /open/y }
        server a APP\n";
    assert_eq!(Site::start("haproxy.cfg", text, 0).get("/open/x").status, 200);
}

#[test]
fn imported_guards_leave_other_pages_public() {
    let text = "listen in\n mode http\n bind 127.0.0.1:PORT
        http-request deny if { path /api /app/index.php } or { path_beg /admin }
        server a APP\n";
    let site = Site::start("haproxy.cfg", text, 0);
    let statuses = |targets: [&str; 3]| targets.map(|target| site.get(target).status);
    assert_eq!(statuses(["/api", "/admin/x", "/;/admin"]), [403; 3]);
    assert_eq!(statuses(["/api/", "/Admin", "/app/"]), [200; 3]);
}

#[test]
fn imported_caddy_rewrites_deny_what_they_cannot_rewrite() {
    let text = "http://:PORT {\n bind 127.0.0.1\n rewrite * /x{uri}
        respond /x/secret 403\n reverse_proxy APP\n}\n";
    let site = Site::start("Caddyfile", text, 1);
    let statuses = ["/secret", "/secret%3Fa", "/open?a=%3F"].map(|it| site.get(it).status);
    assert_eq!(statuses, [403, 403, 200]);

    let text = "http://:PORT {\n bind 127.0.0.1\n uri replace /old /new\n reverse_proxy APP\n}\n";
    let site = Site::start("Caddyfile", text, 1);
    assert_eq!(site.get("/a?next=/old").status, 403);
    assert!(site.get("/old/a?next=/b").body.contains("/new/a"));
}
