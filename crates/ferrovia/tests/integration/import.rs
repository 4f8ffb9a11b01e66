//! `ferrovia import`: generated files, reports, exit codes and `--prove`.

mod differential;
mod nginx_servers;
mod preserved_access_control;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use testkit::client::{RawClientConnection, status_code};
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;

use crate::binary::{ferrovia, ferrovia_command};

const HAPROXY: &str = "\
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend web
    bind :80
    http-request deny if { path_beg /admin }
    http-response set-header X-Frame-Options DENY
    use_backend blog if { hdr(host) -i blog.example.org }
    default_backend shop
backend shop
    server shop 10.20.0.1:8080
backend blog
    server blog blog.internal:3000
";

struct Folder(TempDir);

impl Folder {
    fn new(file: &str, text: &str) -> Self {
        Self(TempDir::with_files("import", &[(file, text)]))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.0.join(name)
    }

    /// Creates files that contain their own names, and returns their directory.
    fn web_root(&self, names: &[&str]) -> String {
        for name in names {
            self.0.write(self.path("www").join(name), name);
        }
        self.path("www").display().to_string()
    }

    /// Imports a file and expects an exit code. Returns the static configuration and the report.
    #[track_caller]
    fn import(&self, file: &str, code: i32) -> (PathBuf, String) {
        let [file, to] = [file, "new"].map(|name| self.path(name).display().to_string());
        let (report, _) = self.run(&["import", &file, "--to", &to], code);
        // The import puts the API on a fixed port, which concurrent tests would compete for.
        let config_file = self.path("new/ferrovia.yml");
        let api = format!("127.0.0.1:{}", ReservedPort::reserve().expect("a free port").leak());
        let imported = fs::read_to_string(&config_file).expect("the static configuration");
        fs::write(&config_file, imported.replace("127.0.0.1:8080", &api)).expect("a file");
        (config_file, report)
    }

    /// Expects an exit code; gives both outputs.
    #[track_caller]
    fn run(&self, args: &[&str], code: i32) -> (String, String) {
        let mut command = ferrovia_command();
        command.args(args).current_dir(&self.0.0).stdin(Stdio::null());
        let Output { status, stdout, stderr } = command.output().expect("the program runs");
        let [out, err] = [stdout, stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
        assert_eq!(status.code(), Some(code), "{args:?}\n{out}\n{err}");
        (out, err)
    }
}

#[test]
fn imported_configuration_passes_strict_check() {
    let folder = Folder::new("haproxy.cfg", HAPROXY);
    let (out, _) = folder.run(&["import", "haproxy.cfg"], 1);
    assert!(out.contains("No files were written"), "{out}");
    assert!(!folder.path("new").exists());

    let (out, _) = folder.run(&["import", "haproxy.cfg", "--to", "new"], 1);
    assert!(out.contains("1 approximated"), "{out}");
    assert!(out.contains("haproxy.cfg:10  use_backend blog if"), "{out}");
    folder.run(&["check", "--strict", "--configFile=new/ferrovia.yml"], 0);

    // Nothing that is there is changed.
    let (_, err) = folder.run(&["import", "haproxy.cfg", "--to", "new"], 2);
    assert!(err.contains("already exists"), "{err}");
}

#[test]
fn json_flag_prints_the_report_as_json() {
    let folder = Folder::new("nginx.conf", "http {\n server { return 404; }\n}\n");
    let (out, _) = folder.run(&["import", "nginx.conf", "--json"], 0);
    let report: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(report["from"], "nginx");
    assert_eq!(report["lines"][1]["outcome"], "same");
    assert_eq!(report["written"], Value::Array(Vec::new()));
}

#[test]
fn report_without_a_comparison_says_so_before_its_verdict() {
    let check = |http: &str, code, verdict: &str, start: &str| {
        let folder = Folder::new("nginx.conf", &format!("http {{ {http} }}"));
        let (out, _) = folder.run(&["import", "nginx.conf"], code);
        let start = format!("The files were translated, and not compared. {start}");
        assert!(out.starts_with(&start), "{out}");
        let (out, _) = folder.run(&["import", "nginx.conf", "--json"], code);
        assert_eq!(serde_json::from_str::<Value>(&out).expect("JSON")["verdict"], verdict);
    };
    check("server { return 404; }", 0, "works", "To compare them, add --prove.\n");
    check(
        "server { listen 80 proxy_protocol; return 404; }",
        1,
        "works",
        "Review small differences in 1 line, and add --prove.\n",
    );
    check("server { limit_rate 1m; }", 1, "incomplete", "Review 1 unsupported line");
    check(
        "server { auth_jwt a; }",
        1,
        "broken",
        "The site will not work as before: see nginx.conf:1.",
    );
    check("server { listen 70000; return 404; }", 2, "broken", "The site will not work");
    check(
        "server { location / { proxy_pass http://a:80080; } }",
        2,
        "broken",
        "The site will not work",
    );
    check(
        "server { location / { proxy_pass http://$arg_a; } }",
        1,
        "broken",
        "The site will not work",
    );
    check("", 0, "broken", "The site will not work");
}

#[test]
fn parse_errors_have_file_line_and_column() {
    let folder = Folder::new("nginx.conf", "http {\n server { return 404 }\n}\n");
    let (_, err) = folder.run(&["import", "nginx.conf"], 2);
    assert!(
        err.contains("error: nginx.conf:2:11: missing ; after the directive \"return\""),
        "{err}"
    );
    let (_, err) = folder.run(&["import", "nothing.conf"], 2);
    assert!(err.contains("nothing.conf: No such file"), "{err}");
}

fn can_prove(program: &str) -> bool {
    let options = ["--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"];
    let script = "mount -t tmpfs tmpfs /mnt && mkdir /mnt/a /mnt/b /mnt/c && \
                  mount -t overlay overlay -o lowerdir=/,upperdir=/mnt/a,workdir=/mnt/b /mnt/c";
    [program, "ip"].into_iter().all(|name| testkit::require_program(name).is_some())
        && testkit::require_namespaces(&options, script)
}

#[test]
fn prove_flag_requests_document_root_files_and_reports_a_hidden_dotfile() {
    if !can_prove("nginx") {
        return;
    }
    let site = r"
        upstream unused { server nowhere.test:81; }
        server {
            listen 80;
            root /srv/site;
            location /list/ { autoindex on; }
            location /tls/ { proxy_pass https://secure.test; }
            location ~ \.php$ {
                fastcgi_param REQUEST_METHOD $request_method;
                fastcgi_param SCRIPT_FILENAME $document_root$fastcgi_script_name;
                fastcgi_pass unix:/var/run/proof/php.sock;
            }
        }";
    let folder = Folder::new("site.conf", site);
    fs::create_dir_all(folder.path("srv/site/list")).expect("a directory");
    for file in ["run.php", "list/a.txt", ".unnamed"] {
        fs::write(folder.path("srv/site").join(file), file).expect("a file");
    }
    let (out, _) = folder.run(&["import", "/site.conf", "--root", ".", "--prove", "--json"], 1);
    let report: Value = serde_json::from_str(&out).expect("JSON");
    let differences = report["proof"]["differences"].as_array().expect("a list");
    // Ferrovia hides dotfiles, and only the directory names this one.
    let is_hidden =
        |it: &Value| it["deniedWith"] == 404 && it["request"].to_string().contains("/.unnamed");
    assert!(differences.iter().any(is_hidden), "{out}");
    assert!(!Path::new("/var/run/proof").exists());
}

#[test]
fn prove_flag_finds_no_response_difference_between_haproxy_and_its_import() {
    if !can_prove("haproxy") {
        return;
    }
    let folder = Folder::new("haproxy.cfg", HAPROXY);
    let file = folder.path("haproxy.cfg").display().to_string();
    let (out, _) = folder.run(&["import", &file, "--prove", "--json"], 1);
    let report: Value = serde_json::from_str(&out).expect("JSON");
    assert!(report["proof"]["asked"].as_u64() > Some(4), "{out}");
    assert_eq!(report["proof"]["differences"], Value::Array(Vec::new()), "{out}");
}

#[test]
fn report_says_that_the_site_will_work_after_a_comparison() {
    if !can_prove("haproxy") {
        return;
    }
    let text = "listen in\n mode http\n bind :80\n server a 10.20.0.1:8080\n";
    let folder = Folder::new("haproxy.cfg", text);
    let file = folder.path("haproxy.cfg").display().to_string();
    let (out, _) = folder.run(&["import", &file, "--prove"], 0);
    assert!(out.starts_with("The site will work.\n"), "{out}");
}

/// Returns the `proof` of a file that has a line that is not equivalent.
fn prove(name: &str, text: &str) -> Value {
    let folder = Folder::new(name, text);
    let file = folder.path(name).display().to_string();
    let (out, _) = folder.run(&["import", &file, "--prove", "--json"], 1);
    serde_json::from_str::<Value>(&out).expect("JSON")["proof"].take()
}

#[test]
fn prove_flag_tests_failover_and_reports_untranslated_hash_balancing() {
    if !can_prove("nginx") {
        return;
    }
    let pool = |net: u8, method: &str| {
        let servers = format!("server 10.0.{net}.1:1; server 10.0.{net}.2:1; {method}");
        format!("upstream u{net} {{ {servers} }}\n")
    };
    let backups = "server 10.0.0.3:1 backup; server unix:/run/proof.sock backup;";
    let text = format!(
        "events {{}}\nhttp {{ {} {} server {{ listen 81; location / {{ proxy_pass http://u0; }} }}
        server {{ listen 82; location / {{ proxy_pass http://u1; }} }} }}",
        pool(0, backups),
        pool(1, "hash $request_method;"),
    );
    let proof = prove("nginx.conf", &text);
    let differences = proof["differences"].as_array().expect("a list");
    let is_lost_hash = |it: &Value| it["port"] == 82 && it["selection"] == true;
    assert!(!differences.is_empty() && differences.iter().all(is_lost_hash), "{proof}");
    assert!(proof["failovers"].as_u64() >= Some(3), "{proof}");
}

#[test]
fn prove_flag_confirms_tcp_health_checks_and_failover_match_haproxy() {
    if !can_prove("haproxy") {
        return;
    }
    let text = r"peers both
        peer one one.test:1024
    frontend other
        mode http
        bind :80
        http-request deny
        http-request set-method GET
    listen redis
        bind :6379
        option tcp-check
        tcp-check send ROLE\r\n
        tcp-check expect string master
        server a 10.0.0.1:6379 check inter 1m
        server b 10.0.0.2:6379 check inter 1m backup
";
    let proof = prove("haproxy.cfg", text);
    assert_eq!(proof["differences"], Value::Array(Vec::new()), "{proof}");
    assert!(proof["checkedServers"] == 2 && proof["failovers"].as_u64() >= Some(1), "{proof}");
}

const NGINX: &str = r#"
events {}
http {
    server {
        listen 127.0.0.1:PORT;
        location / { return 200 open; }
        location /staff/ { deny all; }
        location /c++/ { deny all; }
        location = /one { deny all; }
        location ~* \.php$ { deny all; }
        location /a/ { return 200 open; location ~ \.txt$ { deny all; } }
        location ~ \.txt$ { return 200 open; }
        location /in/ { internal; return 200 open; }
        location /moved/ { rewrite ^/moved/(.*)$ /staff/$1 last; }
    }
}
"#;

/// Ways into the places that are closed above, and some of their open neighbours.
const PATHS: &[(&str, &str)] = &[
    ("/x", "200"),
    ("/a%2Fb", "200"),
    ("/staff/x", "403"),
    ("/staff%2Fx", "403"),
    ("/%73taff/x", "403"),
    ("//staff/x", "403"),
    ("/./staff/x", "403"),
    ("/x/../staff/x", "403"),
    ("/x%2F..%2Fstaff%2Fx", "403"),
    ("/staff/x/..", "403"),
    ("/staff/../x", "200"),
    ("/../staff/x", "400"),
    ("/c%2B%2b/x", "403"),
    ("/one", "403"),
    ("/on%65?x", "403"),
    ("/one/", "200"),
    ("/a.PHP", "403"),
    ("/a%2ephp", "403"),
    ("/a/x.txt", "403"),
    ("/a%2Fx.txt", "403"),
    ("/x.txt", "200"),
    ("/in/x", "404"),
    ("/moved/x", "403"),
    ("/moved%2Fx", "403"),
];

/// Expects the answers above of a program that listens on a port.
fn check_paths(mut process: ProxyProcess, port: u16) {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let ask = |path: &str| {
        let mut connection = RawClientConnection::connect(address).ok()?;
        let answer = connection.get("example.org", path).ok()?;
        Some(status_code(&answer.head).to_owned())
    };
    let is_ready = || ask("/x").is_some_and(|status| status == "200");
    process.await_ready(Duration::from_secs(20), is_ready).expect("the program answers");
    for (path, expected) in PATHS {
        assert_eq!(ask(path).as_deref(), Some(*expected), "{path}");
    }
}

#[test]
fn path_variants_cannot_bypass_imported_nginx_denials() {
    let number = ReservedPort::reserve().expect("a free port").leak();
    let folder = Folder::new("nginx.conf", &NGINX.replace("PORT", &number.to_string()));
    let (file, _) = folder.import("nginx.conf", 0);
    check_paths(ferrovia().config_file(file).spawn_in(&folder.0), number);

    let main = folder.path("nginx.conf").display().to_string();
    let mut nginx = Command::new("nginx");
    // A worker would outlive the test, as only the process that was started is ended.
    let options = format!(
        "daemon off; master_process off; pid {}; error_log stderr;",
        folder.path("pid").display()
    );
    nginx.args(["-c", &main, "-g", &options]);
    match Command::new("nginx").args(["-t", "-c", &main]).output() {
        Ok(output) if output.status.success() => {
            check_paths(ProxyProcess::spawn(&mut nginx, &folder.0.0).expect("it starts"), number);
        }
        _ => testkit::skip_test("nginx (root)"),
    }
}
