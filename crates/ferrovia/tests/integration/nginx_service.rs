//! The `nginx` service beside a real nginx.
//!
//! Each file in `nginx_service/` is a configuration for both. Its comments drive the test:
//!
//! - `#files a b` creates files that contain their names, and `#file a text` one with a text
//! - `#> GET /path | Header: value | =body` must get the same response from both. `@LONG` is a
//!   body that does not arrive with the head
//! - `#404 GET /path` must get that status from Ferrovia, which differs on purpose

mod mock_upstream;
mod slow_clients;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::json;
use testkit::client::{RawClientConnection, status_code};
use testkit::php::PhpFpm;
use testkit::ports::ReservedPort;
use testkit::running_proxy::get;
use testkit::temp_dir::TempDir;

use crate::binary::{ferrovia_command, start_proxy};
use crate::real_nginx::start_nginx;

#[test]
fn locations_and_rewrites_work_as_in_nginx() {
    compare("rewrite");
}

#[test]
fn files_and_error_pages_work_as_in_nginx() {
    compare("files");
}

#[test]
fn proxying_works_as_in_nginx() {
    compare("proxy");
}

#[test]
fn fast_path_locations_respond_as_in_nginx() {
    compare("direct");
}

#[test]
fn access_control_works_as_in_nginx() {
    compare("access");
}

#[test]
fn php_gets_the_same_variables_as_from_nginx() {
    compare("php");
}

#[test]
fn unsupported_nginx_directives_return_403_and_api_hides_config_secrets() {
    let config = r"server {
        error_page 403 =200 /open;
        location /open { return 200 hunter2; }
        location /lua { access_by_lua_block { x() } location /lua/in { return 200; } }
        location /unbound { auth_basic a; auth_basic_user_file /users; }
        location /if { if ($arg_a) { unknown; } return 200; }
        location ^~ /re { return 200; location ~ \Kx { return 200; } }
    }";
    let service = json!({"nginx": {"config": config}});
    let router = json!({"rule": "PathPrefix(`/`)", "service": "s"});
    let site = start_proxy(&format!(
        "{:#}",
        json!({"http": {"routers": {"r": router}, "services": {"s": service}}})
    ));
    let statuses = ["/open", "/lua", "/lua/in", "/unbound", "/if", "/if?a=1", "/re"]
        .map(|path| site.get("a", path).0);
    assert_eq!(statuses, ["200", "403", "403", "403", "200", "403", "403"]);
    for path in ["/api/rawdata", "/api/http/services", "/api/http/services/s@file"] {
        let (_, body) = get(site.api(), "localhost", path);
        assert!(body.contains("nginx") && !body.contains("hunter2"), "{path}: {body}");
    }
    let explained = ferrovia_command()
        .args(["explain", &format!("http://{}/open", site.web())])
        .arg(format!("--configFile={}", site.static_file().display()))
        .output()
        .expect("explain runs");
    let text = String::from_utf8_lossy(&explained.stdout);
    assert!(text.contains("line 3: location /open handles /open"), "{explained:?}");
}

fn compare(case: &str) {
    let Some(nginx) = testkit::require_program("nginx") else { return };
    let Some(_) = testkit::require_some("php-fpm", PhpFpm::find_binary()) else { return };
    let directory = TempDir::new("nginx");
    let php = (case == "php").then(|| PhpFpm::start(&directory.0, "").expect("php-fpm"));
    let socket = php.as_ref().map_or(Path::new("/unused"), |php| &php.socket);
    let [port, down] = [(); 2].map(|()| ReservedPort::reserve().expect("a port"));
    let placeholders = [
        ("@DIR", directory.0.display().to_string()),
        ("@APP", mock_upstream::start().to_string()),
        ("@DOWN", format!("127.0.0.1:{}", down.number())),
        ("@PHP", format!("unix:{}", socket.display())),
    ];
    let read = |name: &str| {
        let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/nginx_service");
        let text = fs::read_to_string(cases.join(name)).expect("a case");
        placeholders.iter().fold(text, |text, (name, value)| text.replace(name, value))
    };
    let config = read(&format!("{case}.conf"));
    let comments = || config.lines().filter_map(|it| it.trim().strip_prefix('#')?.split_once(' '));
    comments().for_each(|(kind, text)| create_files(&directory.0, kind, text));
    let site = start_proxy(&read("site.yml").replace("CONFIG", &json!(config).to_string()));
    let address = port.address();
    let servers = config.replace("server {", &format!("server {{ listen {address};"));
    let _nginx = start_nginx(&nginx, &directory.0, address, &servers);
    let mut differences = Vec::new();
    for (kind, request) in comments().filter(|(kind, _)| !matches!(*kind, "" | "file" | "files")) {
        let (found, expected) = match kind {
            ">" => (observe(site.web(), request), observe(address, request)),
            status => (observe(site.web(), request)[..3].to_owned(), status.to_owned()),
        };
        if found != expected {
            differences.push(format!("{request}\n  expected {expected}\n  found    {found}"));
        }
    }
    assert!(differences.is_empty(), "{}\n{}", differences.join("\n"), site.log());
}

fn create_files(directory: &Path, kind: &str, text: &str) {
    let files = match kind {
        "files" => text.split(' ').map(|name| (name, name)).collect(),
        "file" => Vec::from_iter(text.split_once(' ')),
        _ => return,
    };
    for (name, content) in files {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, content).expect("a file");
    }
}

/// Sends a request, and describes the response without what may differ between servers.
fn observe(address: SocketAddr, request: &str) -> String {
    let (head, body) = request.split_once(" | =").unwrap_or((request, ""));
    let body = &*body.replace("@LONG", &"x".repeat(100_000));
    let mut lines: Vec<String> = head.split(" | ").map(str::to_owned).collect();
    lines[0].push_str(" HTTP/1.1");
    lines.extend((!head.contains("| Host:")).then(|| "Host: a.test".to_owned()));
    let body = match head.contains("chunked") {
        true => format!("{:x}\r\n{body}\r\n0\r\n\r\n", body.len()),
        false => {
            lines.extend((!body.is_empty()).then(|| format!("Content-Length: {}", body.len())));
            body.to_owned()
        }
    };
    let mut connection = RawClientConnection::connect(address).expect("a connection");
    connection.send(format!("{}\r\n\r\n{body}", lines.join("\r\n")).as_bytes());
    let response =
        connection.read_raw_response(head.split(' ').next().unwrap_or_default(), b"", b"ping");
    let Some(head) = response.head else { return "closed".to_owned() };
    let body = response.tunnel_bytes.unwrap_or(response.body.bytes);
    let body = String::from_utf8_lossy(&body);
    let is_built_in =
        body.contains("<center>nginx") || head.header("x-content-type-options").is_some();
    let body = if is_built_in || head.header("content-encoding").is_some() { "" } else { &body };
    let fields = head.headers.iter().map(|(name, value)| (name.to_lowercase(), value));
    let mut fields: Vec<_> = fields
        .filter(|(name, _)| !VOLATILE.split_whitespace().any(|it| it == name))
        .filter(|(name, _)| name != "content-type" || !body.is_empty())
        .collect();
    fields.sort();
    format!("{} {fields:?} {body:?}", status_code(&head))
        .replace(&format!(":{}", address.port()), ":PORT")
}

const VOLATILE: &str = "accept-ranges connection content-length date etag expires last-modified
    server transfer-encoding vary x-content-type-options";
