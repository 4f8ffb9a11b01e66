//! The command line: output, exit codes and signals.

mod completions;
mod https_proxy;
mod reports;

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use testkit::proxy_process::send_signal;
use testkit::temp_dir::TempDir;

use crate::binary::isolated_ferrovia_command;

fn command(folder: &Path, args: &[&str]) -> Command {
    let mut command = isolated_ferrovia_command();
    command.args(args).current_dir(folder).stdin(Stdio::null());
    command
}

/// Runs to the end and expects this exit code and these parts of the outputs.
#[track_caller]
fn check(folder: &Path, args: &[&str], code: i32, stdout: &str, stderr: &str) {
    let Output { status, stdout: out, stderr: err } =
        command(folder, args).output().expect("the program runs");
    let (out, err) = (String::from_utf8_lossy(&out), String::from_utf8_lossy(&err));
    assert_eq!(status.code(), Some(code), "{args:?}\n{out}\n{err}");
    assert!(out.contains(stdout), "{args:?}: no {stdout:?} in\n{out}");
    assert!(err.contains(stderr), "{args:?}: no {stderr:?} in\n{err}");
}

/// A running Ferrovia that logs to standard output.
struct Running {
    child: Child,
    log: BufReader<ChildStdout>,
}

impl Running {
    fn start(folder: &Path, args: &[&str]) -> Self {
        let mut command = command(folder, args);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the program runs");
        let log = BufReader::new(child.stdout.take().expect("piped"));
        Self { child, log }
    }

    /// Reads the log until a line has the text; gives that line.
    #[track_caller]
    fn wait_for(&mut self, text: &str) -> String {
        let mut seen = String::new();
        loop {
            let mut line = String::new();
            let length = self.log.read_line(&mut line).expect("readable");
            assert!(length > 0, "the program ended without {text:?}:\n{seen}");
            if line.contains(text) {
                return line;
            }
            seen.push_str(&line);
        }
    }

    /// Reads on until the entry point listens; gives its address.
    #[track_caller]
    fn address(&mut self, entry_point: &str) -> String {
        let line = self.wait_for(&format!("entry point \"{entry_point}\" listens on "));
        let (_, rest) = line.split_once("listens on ").expect("the text is there");
        rest.split_whitespace().next().expect("an address").to_owned()
    }

    fn signal(&self, name: &str) {
        send_signal(self.child.id(), name).expect("a signal");
    }

    #[track_caller]
    fn ends_with(mut self, code: i32) {
        assert_eq!(self.child.wait().expect("it ends").code(), Some(code));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Gives status line and body.
fn get(address: &str, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).expect("it listens");
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("writable");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("readable");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    (head.lines().next().unwrap_or_default().to_owned(), body.to_owned())
}

#[test]
fn unknown_command_fails_with_a_hint() {
    let folder = TempDir::new("cli");
    check(
        &folder.0,
        &["foo"],
        1,
        "",
        "ferrovia: command not found: foo\nRun 'ferrovia help' for a list",
    );
    let right = "\"traefik.yml\" is not a command; to start with this file, run: ferrovia --configFile=traefik.yml";
    check(&folder.0, &["traefik.yml"], 1, "", right);
}

#[test]
fn help_and_version_succeed() {
    let folder = TempDir::new("cli");
    check(&folder.0, &["--help"], 0, "Commands:", "");
    check(&folder.0, &["help", "flags"], 0, "--entryPoints.<name>.address=<value>", "");
    check(&folder.0, &["check", "-h"], 0, "ferrovia check", "");
    check(&folder.0, &["version", "--nonsense"], 0, "Rust version: ", "");
}

#[test]
fn invalid_flags_prevent_startup() {
    let folder = TempDir::new("cli");
    let expected = "error: flag --api.insecur: api: unknown key \"insecur\" (did you mean \
                    \"insecure\"?)\nferrovia: failed to start: 1 error, no warnings\n";
    check(&folder.0, &["--api.insecur=true"], 1, "", expected);
    let missing = "configuration file \"nope.yml\"";
    check(&folder.0, &["--configFile=nope.yml"], 1, "", missing);
}

#[test]
fn address_in_use_error_names_the_entry_point() {
    let folder = TempDir::new("cli");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("bound");
    let flag = format!("--entryPoints.web.address={address}");
    let expected = format!("entry point \"web\": cannot listen on {address}: ");
    check(&folder.0, &[&flag], 1, "", &expected);
    let holder = match system::describe_port_owner(address, false) {
        Ok(_) => format!(" listens there, process {})", std::process::id()),
        Err(command) => format!("to identify it, run: {command})"),
    };
    check(&folder.0, &[&flag], 1, "", &holder);
}

#[test]
fn check_reports_errors_with_their_source_location() {
    let folder = TempDir::new("cli");
    folder.write(
        "ferrovia.yml",
        "entryPoints:\n  web: {address: \"127.0.0.1:0\"}\nproviders: {file: {filename: d.yml}}\n",
    );
    let good = "http:\n  routers:\n    a: {rule: \"Path(`/a`)\", service: s}\n  services:\n    s: \
                {loadBalancer: {servers: [{url: \"http://127.0.0.1:1\"}]}}\n";
    folder.write("d.yml", good);
    let clean = "no errors, no warnings; 1 entry point, 1 router, 1 service, no middlewares\n";
    check(&folder.0, &["check"], 0, clean, "");
    folder.write("d.yml", good.replace("rule:", "rul:"));
    let broken = "error: d.yml:3:9: router \"a@file\": unknown key \"rul\" (did you mean \"rule\"?; until this is fixed, the router fails closed: its requests get a 404 and reach no other router)\n 3 |     a: {rul: \"Path(`/a`)\", service: s}\n   |         ^\n";
    check(&folder.0, &["check"], 1, broken, "");
    folder.write("d.yml", good.replace("service: s", "service: t"));
    let unknown = "router \"a@file\": the service \"t@file\" does not exist";
    check(&folder.0, &["check"], 1, unknown, "");
}

#[test]
fn proxy_and_quickstart_report_invalid_arguments() {
    let folder = TempDir::new("cli");
    check(&folder.0, &["proxy"], 1, "", "ferrovia proxy: missing upstream");
    check(&folder.0, &["quickstart", "--port=x"], 1, "", "--port: \"x\" is not a port");
}

#[test]
fn healthcheck_output_matches_traefik() {
    let folder = TempDir::new("cli");
    let off = "Error calling healthcheck: please enable `ping` to use health check\n";
    check(&folder.0, &["healthcheck"], 1, off, "");
    let args = ["--ping", "--entryPoints.traefik.address=127.0.0.1:0"];
    let mut running = Running::start(&folder.0, &args);
    let address = running.address("traefik");
    let flag = format!("--entryPoints.traefik.address={address}");
    let fine = format!("OK: http://{address}/ping\n");
    check(&folder.0, &["healthcheck", "--ping", &flag], 0, &fine, "");
    running.signal("TERM");
    running.ends_with(0);
    let gone = format!(
        "Error calling healthcheck: Head \"http://{address}/ping\": dial tcp {address}: connect: \
         connection refused\n"
    );
    check(&folder.0, &["healthcheck", "--ping", &flag], 1, &gone, "");
}

#[test]
fn healthcheck_distinguishes_serving_from_ready() {
    let folder = TempDir::new("cli");
    let args = [
        "--ping.terminatingStatusCode=200",
        "--entryPoints.traefik.address=127.0.0.1:0",
        "--entryPoints.traefik.transport.lifeCycle.requestAcceptGraceTimeout=60s",
    ];
    let mut running = Running::start(&folder.0, &args);
    let address = running.address("traefik");
    let flag = format!("--entryPoints.traefik.address={address}");
    let ready = ["healthcheck", "--condition=ready", "--ping", &flag];
    let serving = ["healthcheck", "--ping", &flag, "--condition", "serving"];
    check(&folder.0, &ready, 0, &format!("OK: http://{address}/ping?condition=ready\n"), "");
    running.signal("TERM");
    running.wait_for("accepting new requests for another 60s");
    check(&folder.0, &["healthcheck", "--ping", &flag], 0, "OK: ", "");
    check(&folder.0, &ready, 1, "Bad healthcheck status: 503 Service Unavailable\n", "");
    check(&folder.0, &serving, 0, "OK: ", "");
    running.signal("INT");
    running.ends_with(0);
    check(&folder.0, &serving, 1, "connection refused\n", "");
    let invalid = "--condition: invalid value \"alive\"; use ready or serving";
    check(&folder.0, &["healthcheck", "--condition=alive"], 1, "", invalid);
}

#[test]
fn ping_returns_the_terminating_status_during_shutdown() {
    let folder = TempDir::new("cli");
    let args = [
        "--ping",
        "--ping.terminatingStatusCode=504",
        "--entryPoints.traefik.address=127.0.0.1:0",
        "--entryPoints.traefik.transport.lifeCycle.requestAcceptGraceTimeout=60s",
    ];
    let mut running = Running::start(&folder.0, &args);
    let address = running.address("traefik");
    assert_eq!(get(&address, "/ping"), ("HTTP/1.1 200 OK".to_owned(), "OK".to_owned()));
    running.signal("TERM");
    running.wait_for("accepting new requests for another 60s");
    let expected = ("HTTP/1.1 504 Gateway Timeout".to_owned(), "Gateway Timeout".to_owned());
    assert_eq!(get(&address, "/ping"), expected);
    // Another signal ends it at once.
    running.signal("INT");
    running.ends_with(0);
}

#[test]
fn sighup_reloads_the_static_configuration() {
    let folder = TempDir::new("cli");
    let one = "entryPoints:\n  one: {address: \"127.0.0.1:0\"}\n";
    let both = format!("{one}  two: {{address: \"127.0.0.1:0\"}}\napi: {{insecure: true}}\n");
    let with_api = both.replace("two:", "traefik:");
    folder.write("ferrovia.yml", one);
    let mut running = Running::start(&folder.0, &[]);
    let first = running.address("one");
    running.wait_for("serving ");

    folder.write("ferrovia.yml", &with_api);
    running.signal("HUP");
    let api = running.address("traefik");
    running.wait_for("configuration reloaded");
    assert_eq!(get(&api, "/api/entrypoints/one").0, "HTTP/1.1 200 OK");
    assert_eq!(get(&first, "/").0, "HTTP/1.1 404 Not Found");

    folder.write("ferrovia.yml", "entryPoints: {one: {adress: x}}\n");
    running.signal("HUP");
    running.wait_for("unknown key \"adress\" (did you mean \"address\"?)");
    running.wait_for("invalid static configuration; keeping the active one");
    assert_eq!(get(&api, "/api/entrypoints/one").0, "HTTP/1.1 200 OK");

    folder.write("ferrovia.yml", one);
    running.signal("HUP");
    running.wait_for("entry point \"traefik\" closed");
    running.wait_for("configuration reloaded");
    assert_eq!(get(&first, "/").0, "HTTP/1.1 404 Not Found");
    running.signal("INT");
    running.ends_with(0);
}

#[test]
fn proxy_command_forwards_requests_without_a_config_file() {
    let folder = TempDir::new("cli");
    let mut upstream =
        Running::start(&folder.0, &["--api.insecure", "--entryPoints.traefik.address=127.0.0.1:0"]);
    // The path of the server goes before that of requests.
    let to = format!("http://{}/api", upstream.address("traefik"));
    let mut proxy = Running::start(&folder.0, &["proxy", "--from", "127.0.0.1:0", "--to", &to]);
    let from = proxy.address("web");
    let (status, version) = get(&from, "/version");
    assert_eq!(status, "HTTP/1.1 200 OK");
    assert!(version.contains("\"Version\""), "{version}");
    proxy.signal("TERM");
    proxy.ends_with(0);
    upstream.signal("TERM");
    upstream.ends_with(0);
}

#[test]
fn proxy_command_does_not_warn_about_the_self_signed_certificate_that_it_was_asked_for() {
    let (folder, port) =
        (TempDir::new("cli"), testkit::ports::ReservedPort::reserve().expect("a port"));
    let from = format!("--from=https://a.example:{}", port.number());
    let arguments = ["proxy", &from, "--bind=127.0.0.1", "--to=:1", "--internal-certs"];
    let mut proxy = Running::start(&folder.0, &arguments);
    proxy.wait_for("serving 1 router");
    // Findings are logged in the background, at the latest with the next configuration.
    proxy.signal("HUP");
    assert!(!proxy.wait_for("").contains("no certificate matches"));
}

#[test]
fn log_summarizes_the_first_routers_of_a_proxy_that_started_without_any() {
    let folder = TempDir::with_files("cli", &[("dynamic/notes.txt", "")]);
    let arguments = ["--entryPoints.web.address=127.0.0.1:0", "--providers.file.directory=dynamic"];
    let mut proxy = Running::start(&folder.0, &arguments);
    proxy.wait_for("serving no routers");
    folder.replace(
        "dynamic/r.yml",
        "http: {routers: {r: {rule: 'Host(`a`)', service: noop@internal}}}",
    );
    proxy.wait_for("serving 1 router");
}

#[test]
fn quickstart_writes_a_routes_file_and_load_balances_two_demo_servers() {
    let folder = TempDir::new("cli");
    let mut running = Running::start(&folder.0, &["quickstart", "--port=0"]);
    let line = running.wait_for("──►  server one");
    let url = line.split_whitespace().next().expect("a URL");
    let address = url.strip_prefix("http://").expect("plain HTTP").to_owned();
    running.wait_for("Press Ctrl-C to stop");
    let mut answers: Vec<String> = (0..2).map(|_| get(&address, "/x").1).collect();
    answers.sort();
    assert!(answers[0].starts_with("Hello from server one. Request: GET /x\n"), "{answers:?}");
    assert!(answers[1].starts_with("Hello from server two. Request: GET /x\n"), "{answers:?}");
    let web = address.parse().expect("an address");
    for (site, status) in [("shop", "200"), ("photos", "401"), ("grafana", "200"), ("store", "302")]
    {
        assert_eq!(testkit::running_proxy::get(web, &format!("{site}.localhost"), "/").0, status);
    }

    let file = folder.0.join("quickstart/routes.yml");
    let routes = fs::read_to_string(&file).expect("written");
    fs::write(&file, routes.replace("rule:", "rul:")).expect("writable");
    running.wait_for("unknown key \"rul\" (did you mean \"rule\"?");
    assert_eq!(get(&address, "/x").0, "HTTP/1.1 200 OK");
    running.signal("INT");
    running.ends_with(0);
}

#[test]
fn compose_files_in_the_manual_pass_check() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |name| fs::read_to_string(root.join(name)).expect("a page");
    let page = ["README.md", "docs/docker.md"].map(read).concat();
    let blocks = page.split("```yaml\n").skip(1).map(|rest| rest.split("```").next().unwrap_or(""));
    let folder = TempDir::new("cli");
    let mut number = 0;
    for block in blocks.filter(|block| block.contains("services:")) {
        number += 1;
        folder.write("compose.yml", block);
        check(&folder.0, &["check", "compose.yml"], 0, "no errors, no warnings", "");
    }
    assert_eq!(number, 3);
}

#[test]
fn json_flag_is_accepted_before_the_subcommand() {
    let folder = TempDir::new("cli");
    check(&folder.0, &["--json", "version"], 0, "rustVersion", "");
}

#[test]
fn hash_password_rejects_what_bcrypt_would_truncate() {
    let folder = TempDir::new("cli");
    let run = |input: &str| {
        folder.write("password", input);
        let file = fs::File::open(folder.0.join("password")).expect("a file");
        command(&folder.0, &["hash-password", "ann"]).stdin(file).output().expect("it runs")
    };
    let longest = "é".repeat(36);
    for input in [longest.clone(), format!("\u{feff}{longest}\r\n")] {
        let line = String::from_utf8(run(&input).stdout).expect("text");
        let hash = line.trim_end().strip_prefix("ann:").expect("a user");
        assert!(bcrypt::verify(&longest, hash).expect("a hash"), "{input}");
    }
    let output = run(&format!("{longest}x"));
    assert!(!output.status.success() && output.stdout.is_empty());
    assert!(String::from_utf8_lossy(&output.stderr).contains("73 bytes"));
}
