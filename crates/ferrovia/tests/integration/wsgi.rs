//! Python applications behind a real uWSGI: what they receive, and which paths never reach them.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use testkit::client::{CompleteResponse, RawClientConnection};
use testkit::proxy_process::send_signal;
use testkit::running_proxy::{RunningProxy, get};
use testkit::temp_dir;
use testkit::wait::eventually;

use crate::binary::start_proxy;

/// An application, uWSGI and Ferrovia.
struct Application {
    site: RunningProxy,
    server: Child,
    folder: temp_dir::TempDir,
}

impl Application {
    /// Starts all of them. `None`: there is no uWSGI.
    fn start(balancer: &str) -> Option<Self> {
        let folder = temp_dir::TempDir::new("wsgi");
        folder.write("echo.py", include_str!("wsgi/echo.py"));
        let server = testkit::require_some("uwsgi", serve(&folder.0))?;
        let socket = folder.0.join("app.sock");
        let site = start_proxy(&format!(
            "http:
  routers:
    r: {{rule: PathPrefix(`/`), service: app, middlewares: [again]}}
    staff: {{rule: PathPrefix(`/staff/`), service: app, middlewares: [nobody]}}
  middlewares:
    again: {{retry: {{attempts: 20, initialInterval: 100ms}}}}
    nobody: {{ipAllowList: {{sourceRange: [192.0.2.1]}}}}
  services:
    app: {{loadBalancer: {{servers: [{{url: \"uwsgi+unix:{}\"}}]{balancer}}}}}",
            socket.display()
        ));
        Some(Self { site, server, folder })
    }

    fn send(&self, request: &str) -> CompleteResponse {
        let mut connection = self.site.connect();
        connection.send(request.as_bytes());
        connection.read_response().unwrap_or_else(|failure| panic!("{request}: {failure:?}"))
    }

    fn get(&self, path: &str) -> CompleteResponse {
        self.send(&format!("GET {path} HTTP/1.1\r\nHost: a.org\r\n\r\n"))
    }

    fn stop_server(&mut self) {
        // The master would leave its children behind if it were killed.
        send_signal(self.server.id(), "INT").expect("a signal");
        self.server.wait().expect("uWSGI ends");
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if matches!(self.server.try_wait(), Ok(None)) {
            self.stop_server();
        }
    }
}

/// Starts uWSGI at a socket in the folder, and waits until it listens.
fn serve(folder: &Path) -> Option<Child> {
    let socket = folder.join("app.sock");
    let _ = fs::remove_file(&socket);
    let server = Command::new("uwsgi")
        .args(["--plugin", "python3", "--master", "--processes", "2", "--buffer-size", "65535"])
        // A worker that is just starting may miss the signal, and would get a minute.
        .args(["--reload-mercy", "1", "--worker-reload-mercy", "1"])
        .args(["--no-orphans", "--need-app", "--socket"])
        .arg(&socket)
        .arg("--wsgi-file")
        .arg(folder.join("echo.py"))
        .stdin(Stdio::null())
        .stdout(fs::File::create(folder.join("uwsgi.log")).expect("a log"))
        .stderr(Stdio::null())
        .spawn();
    let mut server = server.ok()?;
    let mut has_ended = false;
    eventually("uWSGI listens", || {
        has_ended = server.try_wait().expect("its state").is_some();
        has_ended || UnixStream::connect(&socket).is_ok()
    });
    // Its plug-in for Python is a package of its own.
    (!has_ended).then_some(server)
}

#[test]
fn paths_and_bodies_reach_the_uwsgi_application() {
    let Some(app) = Application::start("") else { return };
    for (path, seen) in [
        ("/", "/ GET 0"),
        ("/a/b%20c/?x=y", "/a/b c/ GET 0"),
        ("/x/../a.php/.b", "/a.php/.b GET 0"),
    ] {
        let answer = app.get(path);
        assert_eq!((answer.status, &*answer.body), (200, seen), "{path}");
    }
    let head = "POST /in HTTP/1.1\r\nHost: a.org\r\n";
    for length in [0, 1, 65_536, 3_000_000] {
        let (body, seen) = ("x".repeat(length), format!("/in POST {length}"));
        let expects = "Expect: 100-continue\r\n";
        let known = app.send(&format!("{head}{expects}Content-Length: {length}\r\n\r\n{body}"));
        assert_eq!(known.body, seen);
        if length > 0 {
            let chunks = format!("{length:x}\r\n{body}\r\n0\r\n\r\n");
            let unknown = app.send(&format!("{head}Transfer-Encoding: chunked\r\n\r\n{chunks}"));
            assert_eq!(unknown.body, seen);
        }
    }
    assert_eq!(app.get("/parts?3000").body.len(), 3_000_000);
}

#[test]
fn configured_uwsgi_params_set_script_name_and_override_server_name() {
    let params = ", uwsgi: {params: {SCRIPT_NAME: /shop, SERVER_NAME: b.org}}";
    let Some(app) = Application::start(params) else { return };
    let body = app.get("/cart?all").body;
    for expected in ["SCRIPT_NAME=/shop", "PATH_INFO=/cart", "SERVER_NAME=b.org"] {
        assert!(body.lines().any(|line| line == expected), "{expected}: {body}");
    }
}

#[test]
fn empty_http_uwsgi_param_strips_the_matching_request_header() {
    let params = ", uwsgi: {params: {HTTP_X_USER: '', APP_ENV: ''}}";
    let Some(app) = Application::start(params) else { return };
    let body = app.send("GET /?all HTTP/1.1\r\nHost: a.org\r\nX-User: root\r\n\r\n").body;
    assert!(body.contains("APP_ENV=") && !body.contains("HTTP_X_USER"), "{body}");
}

#[test]
fn unfinished_uploads_do_not_block_uwsgi_workers() {
    let Some(app) = Application::start("") else { return };
    let _uploads = [(); 3].map(|()| crate::php::begin_upload(&app.site, "/in", 10));
    assert_eq!(app.get("/").body, "/ GET 0");
}

#[test]
fn path_encodings_do_not_bypass_a_deny_rule() {
    let Some(app) = Application::start("") else { return };
    for path in [
        "/staff/x",
        "/staff%2Fx",
        "/staff%2fx",
        "/staff%5Cx",
        "//staff/x",
        "/./staff/x",
        "/a/../staff/x",
        "/a%2F..%2Fstaff/x",
        "/a/%2e%2e/staff/x",
        "/%73taff/x",
        "/staff/%00",
        "/staff%00/x",
        "/%0Astaff/x",
    ] {
        let answer = app.get(path);
        let is_out = answer.status != 200 || !answer.body.contains("staff/");
        assert!(is_out, "{path} gives {}", answer.body);
    }
}

#[test]
fn request_headers_cannot_spoof_uwsgi_variables() {
    let Some(app) = Application::start("") else { return };
    let fields = "Proxy: http://evil\r\nX_Forwarded_For: 1.1.1.1\r\nRemote_User: root\r\n\
                  Script-Name: /x\r\nHttps: on\r\nX-Forwarded-Proto: https\r\nUwsgi-File: /x\r\n\
                  X-Two: 1\r\nX-Two: 2\r\nContent-Type: a/b\r\n";
    let answer = app.send(&format!("GET /a?all HTTP/1.1\r\nHost: a.org\r\n{fields}\r\n"));
    let value = |name: &str| {
        let found = answer.body.lines().filter_map(|line| line.split_once('='));
        found.filter(|(known, _)| *known == name).map(|(_, value)| value).collect::<Vec<_>>()
    };
    for name in ["HTTP_PROXY", "HTTPS", "REMOTE_USER", "HTTP_REMOTE_USER", "UWSGI_FILE"] {
        assert!(value(name).is_empty(), "{name}");
    }
    for (name, expected) in [
        ("PATH_INFO", "/a"),
        ("REQUEST_URI", "/a?all"),
        ("QUERY_STRING", "all"),
        ("REMOTE_ADDR", "127.0.0.1"),
        ("SERVER_NAME", "a.org"),
        ("SERVER_PORT", &app.site.web().port().to_string()),
        ("CONTENT_TYPE", "a/b"),
        ("HTTP_HOST", "a.org"),
        ("HTTP_X_FORWARDED_PROTO", "http"),
        ("HTTP_X_TWO", "1, 2"),
    ] {
        assert_eq!(value(name), [expected], "{name}");
    }
    let long = "x".repeat(40_000);
    let head = format!("GET / HTTP/1.1\r\nHost: a.org\r\nX-A: {long}\r\nX-B: {long}\r\n\r\n");
    assert_eq!(app.send(&head).status, 431);
}

#[test]
fn a_restart_of_the_application_loses_no_request() {
    let Some(mut app) = Application::start("") else { return };
    let web = app.site.web();
    let asking = std::thread::spawn(move || {
        let end = Instant::now() + Duration::from_secs(3);
        let (mut connection, mut count) =
            (RawClientConnection::connect(web).expect("a connection"), 0);
        while Instant::now() < end {
            let answer = connection.get("a.org", "/").expect("an answer");
            assert_eq!((answer.status, &*answer.body), (200, "/ GET 0"), "after {count}");
            count += 1;
        }
        count
    });
    app.stop_server();
    app.server = serve(&app.folder.0).expect("uWSGI starts again");
    assert!(asking.join().expect("all were answered") > 10);
}

#[test]
fn health_check_marks_uwsgi_down_and_up() {
    let check = ", healthCheck: {path: /health, interval: 20ms, expect: {body: /health GET}}";
    let Some(mut app) = Application::start(check) else { return };
    let address = app.site.web();
    let is = |status: &str| get(address, "a.org", "/").0 == status;
    eventually("the server is up", || is("200"));
    app.stop_server();
    eventually("the server is down", || is("503"));
    app.server = serve(&app.folder.0).expect("uWSGI starts again");
    eventually("the server is up again", || is("200"));
}

#[test]
fn encoded_slashes_can_be_allowed_without_traversal() {
    let Some(app) = Application::start(", uwsgi: {allowEncodedSlash: true}") else { return };
    assert!(app.get("/fix%2Flogin?all").body.lines().any(|line| line == "PATH_INFO=/fix/login"));
    for path in ["/a%2F..%2Fb?all", "/a%5Cb?all"] {
        assert!(!app.get(path).body.contains("PATH_INFO"), "{path}");
    }
}
