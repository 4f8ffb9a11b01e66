//! PHP applications behind a real php-fpm: what they receive, and what is never exposed.

mod accel_redirect;
mod buffering;
mod variables;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use testkit::client::{CompleteResponse, RawClientConnection};
use testkit::php::PhpFpm;
use testkit::proxy_builder::ProxyBuilder;
use testkit::running_proxy::{RunningProxy, get, reply};
use testkit::temp_dir;
use testkit::wait::eventually;

use crate::binary::{ferrovia, start_proxy};

/// An application in a folder, php-fpm and Ferrovia.
struct Application {
    site: RunningProxy,
    php: PhpFpm,
    folder: temp_dir::TempDir,
}

const ECHO: &str = include_str!("php/echo.php");

impl Application {
    /// Starts all of them. The folder has scripts that say what arrives. `None`: there is no PHP.
    fn start(pool: &str, files: &str, balancer: &str) -> Option<Self> {
        testkit::require_some("php-fpm", PhpFpm::find_binary())?;
        let folder = temp_dir::TempDir::new("php");
        let root = folder.0.join("www");
        for (name, text) in [
            ("index.php", ECHO),
            ("admin/index.php", ECHO),
            ("admin/tool.php", ECHO),
            ("wp-config.php", "<?php $secret = 'hunter2';"),
            ("wp-config.php.bak", "<?php $secret = 'hunter2';"),
            ("uploads/evil.jpg", "<?php echo 'hunter2';"),
            ("uploads/evil.PHP", "<?php echo 'hunter2';"),
            (".env", "hunter2"),
            ("style.css", "a {}"),
        ] {
            let path = root.join(name);
            fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            fs::write(path, text).expect("a file");
        }
        folder.write("outside.php", "<?php echo 'hunter2';");
        let php = PhpFpm::start(&folder.0, pool).expect("php-fpm starts");
        let (root, socket) = (root.display(), php.socket.display());
        let site = start_proxy(&format!(
            "http:
  routers: {{r: {{rule: PathPrefix(`/`), service: app, middlewares: [again]}}}}
  middlewares: {{again: {{retry: {{attempts: 20, initialInterval: 100ms}}}}}}
  services:
    app: {{files: {{root: \"{root}\", scripts: php{files}}}}}
    php: {{loadBalancer: {{servers: [{{url: \"fastcgi+unix:{socket}\"}}]{balancer}}}}}"
        ));
        Some(Self { site, php, folder })
    }

    /// Replaces Ferrovia with one that has another configuration. In it, `ROOT` is the document
    /// root, and `PHP` the list of servers.
    fn restart(&mut self, builder: ProxyBuilder, configuration: &str) {
        let servers = format!("[{{url: \"fastcgi+unix:{}\"}}]", self.php.socket.display());
        let root = self.folder.0.join("www").display().to_string();
        let text = configuration.replace("PHP", &servers).replace("ROOT", &root);
        self.site = builder.routes(&text).start();
    }

    fn write(&self, name: &str, text: &str) {
        self.folder.write(format!("www/{name}"), text);
    }

    fn send(&self, request: &str) -> CompleteResponse {
        let mut connection = self.site.connect();
        connection.send(request.as_bytes());
        connection.read_response().unwrap_or_else(|failure| panic!("{request}: {failure:?}"))
    }

    fn get(&self, path: &str) -> CompleteResponse {
        self.send(&format!("GET {path} HTTP/1.1\r\nHost: a.org\r\n\r\n"))
    }

    #[track_caller]
    fn check(&self, path: &str, status: u16, body: &str) {
        let answer = self.get(path);
        assert_eq!((answer.status, &*answer.body), (status, body), "{path}");
    }

    /// The variables that a script gets.
    fn variables(&self, fields: &str) -> Vec<String> {
        let request = format!("GET /?all HTTP/1.1\r\nHost: a.org\r\n{fields}\r\n");
        self.send(&request).body.lines().map(str::to_owned).collect()
    }
}

/// Sends the head of a POST, and one byte of its body once Ferrovia asks for it.
pub(crate) fn begin_upload(site: &RunningProxy, path: &str, length: usize) -> TcpStream {
    let mut socket = testkit::client::connect(site.web()).expect("a connection");
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: a.org\r\nExpect: 100-continue\r\n\
         Content-Length: {length}\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).expect("a sent head");
    let mut interim = [0; 25];
    socket.read_exact(&mut interim).expect("an interim response");
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    socket.write_all(b"x").expect("a sent byte");
    socket
}

#[test]
fn scripts_and_static_files_share_a_document_root() {
    let Some(app) = Application::start("", "", "") else { return };
    app.check("/", 200, "/index.php - GET 0");
    app.check("/style.css", 200, "a {}");
    app.check("/2024/a-post/?x=y", 200, "/index.php - GET 0");
    app.check("/admin/", 200, "/admin/index.php - GET 0");
    app.check("/admin/tool.php", 200, "/admin/tool.php - GET 0");
    app.check("/index.php/a/.b/c%20d%2Fe", 200, "/index.php /a/.b/c d/e GET 0");
    for path in ["/a%2Fb", "/wiki/.NET", "/caf%E9"] {
        app.check(path, 200, "/index.php - GET 0");
    }
    app.check("/index.php/caf%E9", 200, "/index.php /caf\u{fffd} GET 0");
    assert_eq!(app.get("/admin").status, 301);
    assert_eq!(app.get("/?status=404").status, 404);
    let answer = app.get("/?to=/there");
    assert_eq!((answer.status, answer.head.header("location")), (302, Some("/there")));
}

#[test]
fn bodies_of_any_size_are_forwarded() {
    let Some(app) = Application::start("", "", "") else { return };
    let post = |length: usize| {
        let body = "x".repeat(length);
        let head = "POST /admin/tool.php HTTP/1.1\r\nHost: a.org\r\n";
        let answer = app.send(&format!("{head}Content-Length: {length}\r\n\r\n{body}"));
        assert_eq!(answer.body, format!("/admin/tool.php - POST {length}"));
        if length > 0 {
            let chunks = format!("{length:x}\r\n{body}\r\n0\r\n\r\n");
            let answer = app.send(&format!("{head}Transfer-Encoding: chunked\r\n\r\n{chunks}"));
            assert_eq!(answer.body, format!("/admin/tool.php - POST {length}"));
        }
    };
    [0, 1, 65_528, 65_536, 3_000_000].into_iter().for_each(post);
    for length in [1, 8000, 8192, 65_535, 5_000_000] {
        assert_eq!(app.get(&format!("/?bytes={length}")).body.len(), length);
    }
}

#[test]
fn crafted_paths_cannot_leak_source_or_execute_other_files() {
    let Some(app) = Application::start("security.limit_extensions =", "", "") else { return };
    for path in [
        "/wp-config.php",
        "/wp-config.php.bak",
        "/WP-CONFIG.PHP",
        "/wp-config.PHP",
        "/wp-config.php.",
        "/wp-config.php%20",
        "/wp-config.php%2e",
        "/wp-config.php/",
        "/wp-config.php/x.css",
        "/wp-config.php%2Fx.css",
        "/wp-config%2Ephp",
        "//wp-config.php",
        "/./wp-config.php",
        "/wp-config.php%00",
        "/wp-config.php%00.css",
        "/wp-config.php%0A",
        "/uploads/evil.jpg/x.php",
        "/uploads/evil.jpg/index.php",
        "/uploads/evil.jpg/",
        "/uploads/evil.jpg%00.php",
        "/uploads/evil.jpg%0A.php",
        "/uploads/evil.PHP",
        "/uploads/evil.php",
        "/../outside.php",
        "/%2e%2e/outside.php",
        "/..%2Foutside.php",
        "/admin/..%2F..%2Foutside.php",
        "/index.php/../../outside.php",
        "/index.php/..%2F..%2Foutside.php",
        "/..%5Coutside.php",
        "/.env",
        "/%2Eenv",
        "/.env/x.php",
        "/index.php/../.env",
    ] {
        let answer = app.get(path);
        assert!(!answer.body.contains("hunter2"), "{path} gives {}", answer.body);
    }
    // A photo is a photo, whatever is in it.
    assert_eq!(app.get("/uploads/evil.jpg").body, "<?php echo 'hunter2';");
}

#[test]
fn request_headers_cannot_spoof_fastcgi_params() {
    let Some(app) =
        Application::start("", "", ", fastcgi: {params: {APP_ENV: prod, HTTP_X_OWN: mine}}")
    else {
        return;
    };
    let sent = "Proxy: http://evil\r\nX-Forwarded_For: 1.1.1.1\r\nX.Real.Ip: 1.1.1.1\r\n\
                SCRIPT_FILENAME: /x\r\nScript-Filename: /x\r\nRemote_User: root\r\nRemote-User: root\r\n\
                Https: on\r\nX-Forwarded-Proto: https\r\nX-Forwarded-For: 1.1.1.1\r\nX-Own: theirs\r\n\
                PHP_ADMIN_VALUE: auto_prepend_file=/x\r\nPHP-VALUE: auto_prepend_file=/x\r\n\
                X-Two: 1\r\nX-Two: 2\r\nCookie: a=1\r\nCookie: b=2\r\nContent-Type: a/b\r\n";
    let variables = app.variables(sent);
    let value = |name: &str| {
        let mut found =
            variables.iter().filter_map(|line| line.split_once('=').filter(|it| it.0 == name));
        let value = found.next().map(|(_, value)| value);
        assert!(found.next().is_none(), "{name} is there twice");
        value
    };
    for name in [
        "HTTP_PROXY",
        "HTTPS",
        "REMOTE_USER",
        "HTTP_REMOTE_USER_",
        "HTTP_CONTENT_TYPE",
        "PHP_VALUE",
        "PHP_ADMIN_VALUE",
        "PATH_INFO",
    ] {
        assert_eq!(value(name), None, "{name}");
    }
    let root = fs::canonicalize(app.folder.0.join("www")).expect("the folder");
    let root = root.display().to_string();
    for (name, expected) in [
        ("SCRIPT_FILENAME", &*format!("{root}/index.php")),
        ("SCRIPT_NAME", "/index.php"),
        ("DOCUMENT_ROOT", &root),
        ("REQUEST_URI", "/?all"),
        ("QUERY_STRING", "all"),
        ("REMOTE_ADDR", "127.0.0.1"),
        ("SERVER_NAME", "a.org"),
        ("SERVER_PORT", &app.site.web().port().to_string()),
        ("SERVER_PROTOCOL", "HTTP/1.1"),
        ("REQUEST_SCHEME", "http"),
        ("CONTENT_TYPE", "a/b"),
        ("HTTP_HOST", "a.org"),
        ("HTTP_HTTPS", "on"),
        ("HTTP_X_FORWARDED_PROTO", "http"),
        ("HTTP_X_FORWARDED_FOR", "127.0.0.1"),
        ("HTTP_X_REAL_IP", "127.0.0.1"),
        ("HTTP_REMOTE_USER", "root"),
        ("HTTP_SCRIPT_FILENAME", "/x"),
        ("HTTP_X_TWO", "1, 2"),
        ("HTTP_COOKIE", "a=1; b=2"),
        ("HTTP_X_OWN", "mine"),
        ("APP_ENV", "prod"),
    ] {
        assert_eq!(value(name), Some(expected), "{name}");
    }
}

#[test]
fn symlinks_that_leave_the_root_need_an_option() {
    let Some(mut app) = Application::start("", "", "") else { return };
    app.write("../storage/a.png", "image");
    for (target, link) in [("storage", "www/storage"), ("outside.php", "www/linked.php")] {
        let [target, link] = [target, link].map(|name| app.folder.0.join(name));
        std::os::unix::fs::symlink(target, link).expect("a symlink");
    }
    app.check("/storage/a.png", 200, "/index.php - GET 0");
    app.check("/linked.php", 200, "/index.php - GET 0");
    eventually("the log names the option", || app.site.log().contains("path has a symlink"));
    app.restart(
        ferrovia(),
        "http:
  routers: {r: {rule: PathPrefix(`/`), service: app}}
  services:
    app: {files: {root: 'ROOT', scripts: php, followSymlinks: true}}
    php: {loadBalancer: {servers: PHP}}",
    );
    app.check("/storage/a.png", 200, "image");
    app.check("/linked.php", 200, "hunter2");
    assert_eq!(app.get("/storage/..%2Foutside.php").status, 404);
}

#[test]
fn fastcgi_stderr_is_logged() {
    let pool =
        "catch_workers_output = yes\nphp_admin_value[error_log] =\nphp_admin_flag[log_errors] = on";
    let Some(app) = Application::start(pool, "", "") else { return };
    app.check("/?report=the+disk+is+full", 200, "/index.php - GET 0");
    eventually("the report is there", || app.site.log().contains("the disk is full"));
}

#[test]
fn a_restart_of_php_loses_no_request() {
    let Some(mut app) = Application::start("", "", "") else { return };
    let web = app.site.web();
    let asking = std::thread::spawn(move || {
        let end = Instant::now() + Duration::from_secs(3);
        let (mut connection, mut count) =
            (RawClientConnection::connect(web).expect("a connection"), 0);
        while Instant::now() < end {
            let answer = connection.get("a.org", "/").expect("an answer");
            assert_eq!(
                (answer.status, &*answer.body),
                (200, "/index.php - GET 0"),
                "after {count}"
            );
            count += 1;
        }
        count
    });
    for _ in 0..2 {
        app.php.restart(|| {}).expect("php-fpm starts again");
        app.php.signal("USR2").expect("php-fpm reads its settings again");
    }
    assert!(asking.join().expect("all were answered") > 10);
}

#[test]
fn health_check_marks_php_fpm_down_and_up() {
    let check = ", healthCheck: {path: /ping, interval: 20ms, expect: {body: pong}}";
    let Some(mut app) = Application::start("", "", check) else { return };
    let address = app.site.web();
    let is = |status: &str| get(address, "a.org", "/").0 == status;
    app.php.restart(|| eventually("the server is down", || is("503"))).expect("php-fpm starts");
    eventually("the server is up", || is("200"));
}

#[test]
fn missing_unix_socket_returns_502_and_is_logged() {
    let Some(app) = Application::start("", "", "") else { return };
    let socket = Path::new(&app.php.socket).with_file_name("other.sock");
    app.site.replace_file(
        "r.yml",
        &format!(
            "http:
  routers: {{r: {{rule: PathPrefix(`/`), service: app}}}}
  services: {{app: {{loadBalancer: {{servers: [{{url: \"unix:{}\"}}]}}}}}}",
            socket.display()
        ),
    );
    eventually("the socket is missing", || app.get("/").status == 502);
    let expected = format!("socket {} does not exist", socket.display());
    eventually("the log says so", || app.site.log().contains(&expected));
}

const PAGE: &str = include_str!("../../../../docs/php.md");

/// Starts a configuration of the page with folders and sockets of this test.
fn start_page(heading: &str, root: &str, app: &Application, router: &str) -> RunningProxy {
    let section = PAGE.split_once(heading).expect("a section").1;
    let block = section.split("```").nth(1).expect("a block").trim_start_matches("yaml\n");
    let folder = app.folder.0.join("www");
    let text = block
        .replace(root, &folder.display().to_string())
        .replace("/run/php/php-fpm.sock", &app.php.socket.display().to_string())
        .replace("tls: {certResolver: le}", "tls: {}");
    assert!(text.lines().count() <= 20, "{heading} needs {} lines", text.lines().count());
    // The page has a certificate, and this test none.
    let text = text.replace(", tls: {}", "").replace("      tls: {}\n", "");
    ferrovia().routes(&text).start_with_router(router)
}

#[test]
fn documented_wordpress_and_nextcloud_configurations_work() {
    let Some(app) = Application::start("", "", "") else { return };
    ["wp-content/uploads/2024/evil.php", "remote.php", "data/x.php", "apps/a/x.php"]
        .into_iter()
        .for_each(|name| app.write(name, ECHO));
    let blog = start_page("## WordPress", "/srv/wordpress", &app, "blog@file");
    let check = |site: &RunningProxy, host: &str, path: &str, expected: &str| {
        assert_eq!(site.get(host, path), reply("200", expected), "{path}");
    };
    let host = "blog.example.org";
    check(&blog, host, "/2024/hello/", "/index.php - GET 0");
    check(&blog, host, "/admin/", "/admin/index.php - GET 0");
    check(&blog, host, "/wp-content/uploads/2024/evil.php", "/index.php - GET 0");
    check(&blog, host, "/style.css", "a {}");
    let cloud = start_page("## Nextcloud", "/var/www/nextcloud", &app, "cloud@file");
    let host = "cloud.example.org";
    check(&cloud, host, "/remote.php/dav/files/a/.b", "/remote.php /dav/files/a/.b GET 0");
    check(&cloud, host, "/data/x.php", "/index.php - GET 0");
    check(&cloud, host, "/apps/a/x.php", "/apps/a/x.php - GET 0");
    let (_, variables) = cloud.get(host, "/?all");
    assert!(variables.contains("front_controller_active=true"), "{variables}");
}
