//! Imported servers respond as nginx does, also after rewrites and internal redirects.
//!
//! A case in `nginx_servers.txt` is a title after `==`, the lines of a server, and requests after
//! `>`. A line after `http:` belongs to the `http` block. The upstreams `a` and `b` echo their name,
//! the host and the target, and `down` refuses connections. A response is its status, its body or
//! HTTPS redirect, and the `X-User` that the last upstream received.

use std::fmt::Write;
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};

use crate::binary::ferrovia;
use crate::import::Folder;

#[test]
fn imported_server_blocks_match_recorded_nginx_responses() {
    let sites = Sites::new();
    let config_file = sites.folder.import("nginx.conf", 1).0;
    sites.check(ferrovia().config_file(config_file).spawn_in(&sites.folder.0));
}

#[test]
fn real_nginx_matches_the_recorded_responses() {
    let Some(program) = testkit::require_program("nginx") else { return };
    let sites = Sites::new();
    // A worker would outlive the test.
    let options = "daemon off; master_process off; pid pid; error_log stderr;";
    let mut nginx = Command::new(program);
    nginx.arg("-p").arg(&sites.folder.0.0).args([
        "-e",
        "stderr",
        "-c",
        "nginx.conf",
        "-g",
        options,
    ]);
    sites.check(ProxyProcess::spawn(&mut nginx, &sites.folder.0.0).expect("it starts"));
}

/// One configuration with a server for each case.
struct Sites {
    folder: Folder,
    address: SocketAddr,
    log: RequestLog,
    _upstreams: [MockUpstream; 3],
}

impl Sites {
    fn new() -> Self {
        let port = ReservedPort::reserve().expect("a free port").leak();
        let (address, log) = (SocketAddr::from(([127, 0, 0, 1], port)), RequestLog::default());
        let mut text = "events {} http { access_log off;\n".to_owned();
        for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"] {
            let _ = writeln!(text, "{kind}_temp_path {kind};");
        }
        let upstreams = ["a", "b", "down"].map(|name| {
            let reply = vec![MockReply { echo: true, ..MockReply::default() }];
            let spec = UpstreamSpec {
                name: name.to_owned(),
                refuse: name == "down",
                reply,
                ..UpstreamSpec::default()
            };
            let upstream = MockUpstream::start_plaintext(spec, &log).expect("an upstream");
            let _ = writeln!(text, "upstream {name} {{ server {}; }}", upstream.address());
            upstream
        });
        for (host, case) in cases() {
            text.extend(case.lines().filter_map(|line| line.strip_prefix("http:")));
            let _ = writeln!(text, "server {{ listen {address}; server_name {host}; root WWW;");
            text.extend(
                case.lines().skip(1).filter(|it| !it.starts_with('>') && !it.starts_with("http:")),
            );
            text.push_str("}\n");
        }
        let folder = Folder::new("users", "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n");
        let root = folder.web_root(&[
            "index.html",
            "logo.png",
            "staff/index.html",
            "staff/keys",
            "open/x",
            "run.cgi",
        ]);
        let text = text.replace("PASSWORD", "auth_basic staff; auth_basic_user_file users;");
        fs::write(folder.path("nginx.conf"), text.replace("WWW", &root) + "}\n").expect("a file");
        Self { folder, address, log, _upstreams: upstreams }
    }

    fn check(&self, mut process: ProxyProcess) {
        let is_ready = || self.send("case0", "GET /").is_some_and(|it| it == "403");
        process.await_ready(Duration::from_secs(20), is_ready).expect("the proxy responds");
        let mut differences = Vec::new();
        for (host, case) in cases() {
            let exchanges = case.lines().filter_map(|it| it.strip_prefix("> ")?.split_once(" => "));
            for (request, expected) in exchanges {
                let found = self.send(&host, request).unwrap_or_default();
                let title = case.lines().next().unwrap_or_default();
                differences.extend(
                    (found != expected)
                        .then(|| format!("{title}: {request}: {found}, expected {expected}")),
                );
            }
        }
        assert!(differences.is_empty(), "{differences:#?}");
    }

    fn send(&self, host: &str, request: &str) -> Option<String> {
        let (line, headers) = request.split_at(request.find(" | ").unwrap_or(request.len()));
        let head =
            format!("{line} HTTP/1.1\r\nHost: {host}{}\r\n\r\n", headers.replace(" | ", "\r\n"));
        let mut connection = RawClientConnection::connect(self.address).ok()?;
        connection.send(head.as_bytes());
        let response = connection.read_response().ok()?;
        let mut text = match (response.status, response.head.header("Location")) {
            (200, _) => format!("200 {}", response.body),
            (status, Some(url)) if url.starts_with("https:") => format!("{status} {url}"),
            (status, _) => status.to_string(),
        };
        for (name, value) in
            self.log.wait_and_take(0, Duration::ZERO).pop().into_iter().flat_map(|it| it.headers)
        {
            if name.replace('_', "-").eq_ignore_ascii_case("x-user") {
                let _ = write!(text, ", X-User: {value}");
            }
        }
        Some(text)
    }
}

/// Returns the hostname and text of each case.
fn cases() -> impl Iterator<Item = (String, &'static str)> {
    let cases = include_str!("nginx_servers.txt").split("\n== ").skip(1);
    cases.enumerate().map(|(number, case)| (format!("case{number}"), case))
}
