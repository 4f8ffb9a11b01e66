//! Request-related messages in the application log.

use std::fs::{self, File};
use std::io::{Read, Write, pipe};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::thread;

use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::proxy_process::send_signal;
use testkit::running_proxy::get;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::{ferrovia, ferrovia_command, start_proxy};

#[test]
fn unreachable_forward_auth_server_is_logged_once() {
    let site = start_proxy(
        "http:\n  routers:\n    r: {rule: \"PathPrefix(`/`)\", service: s, middlewares: [auth]}\n  \
         middlewares:\n    auth: {forwardAuth: {address: \"http://127.0.0.1:1/\"}}\n  services:\n    \
         s: {loadBalancer: {servers: [{url: \"http://127.0.0.1:1\"}]}}\n",
    );
    for _ in 0..3 {
        assert_eq!(site.get("a.org", "/").0, "500");
    }
    let told = "request to the authentication server failed address=http://127.0.0.1:1 \
                middleware=auth@file";
    eventually("the log names the middleware", || site.log().contains(told));
    assert_eq!(site.log().matches(told).count(), 1, "{}", site.log());
}

#[test]
fn middleware_warning_is_logged_once_across_reloads() {
    let mut site = start_proxy(
        "http:\n  routers:\n    r: {rule: \"PathPrefix(`/`)\", service: s, middlewares: [auth]}\n  \
         middlewares:\n    auth: {forwardAuth: {address: \"http://127.0.0.1:1/\"}}\n  services:\n    \
         s: {loadBalancer: {servers: [{url: \"http://127.0.0.1:1\"}]}}\n",
    );
    for name in ["a", "b", "c"] {
        let router = format!("{name}: {{rule: \"Path(`/{name}`)\", service: s@file}}");
        site.apply_file("other.yml", &format!("http: {{routers: {{{router}}}}}"));
        site.wait_for_config(&[&format!("{name}@file")], &[]);
    }
    let told = "forwardAuth.maxResponseBodySize is not set";
    eventually("the warning is logged", || site.log().contains(told));
    assert_eq!(site.log().matches(told).count(), 1, "{}", site.log());
}

#[test]
fn unreachable_upstream_is_logged_once_with_the_reason() {
    let file = "http:\n  routers:\n    r: {rule: \"PathPrefix(`/`)\", service: s}\n  services:\n    \
                s: {loadBalancer: {servers: [{url: \"http://me:secret@127.0.0.1:1\"}]}}\n";
    let site = ferrovia().settings(json!({"log": {"level": "WARN"}})).routes(file).start();
    for _ in 0..3 {
        assert_eq!(site.get("a.org", "/").0, "502");
    }
    let told = "WRN upstream requests failed error=\"Connection refused (os error 111)\" \
                reason=connect_refused requests=1 server=http://127.0.0.1:1 service=s@file status=502";
    eventually("the log names the server", || site.log().contains(told));
    assert_eq!(site.log().matches("upstream requests failed").count(), 1, "{}", site.log());
}

/// What a start without success writes to a pipe. `is_journal`: `JOURNAL_STREAM` names that pipe, else another stream.
fn written(is_journal: bool, flags: &[&str]) -> String {
    let (mut reader, writer) = pipe().expect("a pipe");
    let copy = || writer.try_clone().expect("a copy");
    let found = File::from(OwnedFd::from(copy())).metadata().expect("a pipe has them");
    let inode = if is_journal { found.ino() } else { found.ino() + 1 };
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("its address");
    let mut command = ferrovia_command();
    command.arg(format!("--entryPoints.web.address={address}")).args(flags).env_clear();
    command.env("JOURNAL_STREAM", format!("{}:{inode}", found.dev()));
    let mut child = command.stdout(copy()).stderr(copy()).spawn().expect("it runs");
    drop((command, writer));
    let mut text = String::new();
    reader.read_to_string(&mut text).expect("text");
    child.wait().expect("its end");
    text
}

#[test]
fn journald_output_has_priority_prefixes() {
    let text = written(true, &[]);
    assert!(text.starts_with("<6>INF Ferrovia "), "{text}");
    assert!(text.contains("\n<3>ferrovia: failed to start: entry point \"web\""), "{text}");
    let text = written(true, &["--log.format=json", "--log.level=INFO"]);
    let line = text.lines().next().and_then(|line| line.strip_prefix("<6>")).unwrap_or_default();
    let line: serde_json::Value = serde_json::from_str(line).expect("JSON behind the priority");
    assert_eq!(line["level"], "info", "{text}");
    let text = written(false, &[]);
    assert!(text.contains("Z INF Ferrovia ") && !text.contains("<3>"), "{text}");
}

#[test]
fn full_stdout_pipe_blocks_neither_requests_nor_shutdown() {
    let (_reader, writer) = pipe().expect("a pipe");
    let mut filling = writer.try_clone().expect("a copy");
    // Waits as soon as the pipe is full, and ends with its reader.
    thread::spawn(move || while filling.write_all(&[b'\n'; 4096]).is_ok() {});
    let port = ReservedPort::reserve().expect("a free port");
    let address = port.address();
    let mut command = ferrovia_command();
    command.arg(format!("--entryPoints.web.address={address}")).arg("--accessLog=true");
    let mut child = command.stdout(writer).spawn().expect("it runs");
    drop(command);
    eventually("requests are answered", || get(address, "a", "/").0 == "404");
    send_signal(child.id(), "TERM").expect("a signal");
    let mut ended = None;
    eventually("it ends", || {
        ended = child.try_wait().expect("a child");
        ended.is_some()
    });
    assert!(ended.expect("it has ended").success());
}

#[test]
fn otlp_log_rejection_is_logged_once() {
    let refusal = MockReply { status: Some(400), ..MockReply::default() };
    let spec = UpstreamSpec { reply: vec![refusal], ..UpstreamSpec::default() };
    let collector = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("a server");
    let otlp = json!({"http": {"endpoint": format!("http://{}", collector.address())}});
    let settings = json!({"experimental": {"otlpLogs": true}, "log": {"otlp": otlp}});
    let file = "http: {routers: {r: {rule: \"Path(`/`)\", service: api@internal}}}";
    let mut site = ferrovia().settings(settings).routes(file).start();
    let told = "the collector rejected log records";
    eventually("the log says so", || site.log().contains(told));
    // What is left is sent at the end, and refused too.
    site.signal("TERM");
    assert!(site.wait_for_exit().success());
    assert_eq!(site.log().matches(told).count(), 1, "{}", site.log());
}

#[test]
fn entry_point_with_access_logs_off_logs_no_tcp_connections() {
    let (quiet, directory) = (ReservedPort::reserve().expect("a free port"), TempDir::new("test"));
    let log = directory.join("access.log");
    let quiet = quiet.address();
    let file = "tcp:\n  routers: {r: {rule: \"HostSNI(`*`)\", service: s}}\n  services: {s: \
                {loadBalancer: {servers: [{address: \"127.0.0.1:1\"}]}}}\n";
    let mut site = ferrovia()
        .directory(directory)
        .entry_point("quiet", json!({"address": quiet, "observability": {"accessLogs": false}}))
        .settings(json!({"accessLog": {"filePath": log}}))
        .routes(file)
        .start();
    for address in [quiet, site.web()] {
        let mut client = TcpStream::connect(address).expect("a connection");
        // The server is away, so it ends at once.
        let _ = client.write_all(b"hello").and_then(|()| client.read(&mut [0]));
    }
    site.signal("TERM");
    assert!(site.wait_for_exit().success());
    let text = fs::read_to_string(&log).expect("the access log");
    assert_eq!(text.lines().count(), 1, "{text}");
}

#[test]
fn circuit_breaker_log_line_includes_its_router_or_service() {
    let routes = "
http:
  routers:
    r: {rule: 'Host(`router`)', service: empty, middlewares: [shared]}
    other: {rule: 'Host(`service`)', service: guarded}
  services:
    empty: {loadBalancer: {servers: []}}
    guarded: {loadBalancer: {servers: []}, middlewares: [shared]}
  middlewares:
    shared: {circuitBreaker: {expression: 'ResponseCodeRatio(500, 600, 0, 600) > 0.5'}}
";
    let proxy = crate::binary::start_proxy(routes);
    for (kind, name) in [("router", "r"), ("service", "guarded")] {
        let line = format!("circuit breaker opened middleware=shared@file {kind}={name}@file\n");
        proxy.get(kind, "/");
        eventually(&line, || proxy.log().contains(&line));
    }
}

#[test]
fn the_startup_summary_counts_tcp_and_udp_objects() {
    let routes = "
tcp:
  routers: {r: {rule: 'HostSNI(`*`)', service: s, middlewares: [m]}}
  services: {s: {loadBalancer: {servers: [{address: '127.0.0.1:9'}]}}}
  middlewares: {m: {inFlightConn: {amount: 1}}}
udp:
  routers: {voice: {service: s}}
  services: {s: {loadBalancer: {servers: [{address: '127.0.0.1:9'}]}}}
";
    let builder = ferrovia().entry_point("voice", json!({"address": "127.0.0.1:0/udp"}));
    let proxy = builder.settings(json!({"log": {"level": "INFO"}})).routes(routes).start();
    let line = "serving 2 routers, 2 services, 1 middleware\n";
    eventually(line, || proxy.log().contains(line));
}

#[test]
fn routers_are_logged_as_closed_once_their_deleted_guard_expires() {
    let routes = |middlewares: &str| {
        format!(
            "http:
  routers: {{r: {{rule: Host(`a.test`), service: noop@internal, middlewares: [office]}}}}
  {middlewares}
tcp:
  routers: {{db: {{rule: HostSNI(`db.test`), tls: {{}}, service: db, middlewares: [office]}}}}
  services: {{db: {{loadBalancer: {{servers: [{{address: '127.0.0.1:1'}}]}}}}}}
  {middlewares}
"
        )
    };
    let guarded = routes("middlewares: {office: {ipAllowList: {sourceRange: [127.0.0.1]}}}");
    let proxy = ferrovia().files(&[("site.yml", &guarded)]).start();
    assert_eq!(proxy.get("a.test", "/").0, "418");
    proxy.apply_file("site.yml", &routes(""));
    for router in ["r", "db"] {
        let line = format!(
            "router \"{router}@file\": middleware \"office@file\" does not exist \
             (until this is fixed, the router fails closed"
        );
        eventually(&line, || proxy.log().contains(&line));
    }
    proxy.wait_for_response("a.test", "404");
}

#[test]
fn new_hostname_beside_a_mistake_is_not_blamed_on_the_rule() {
    let routes = "http: {routers: {r: {rule: Host(`old.test`), service: noop@internal}}}";
    let proxy = ferrovia().files(&[("site.yml", routes)]).start();
    let edited = "http:
  routers:
    r: {rule: Host(`new.test`), service: nop}
    wrong: {rule: 'Host(`a.test`) && Host(`b.test`)', service: noop@internal}
";
    proxy.apply_file("site.yml", edited);
    let warning = "router \"wrong@file\": the rule never matches";
    eventually(warning, || proxy.log().contains(warning));
    let log = proxy.log();
    assert_eq!(log.matches("never matches").count(), 1, "{log}");
    assert!(log.contains("matches no request of the new rule, so it serves none"), "{log}");
    assert_eq!(["old.test", "new.test"].map(|host| proxy.get(host, "/").0), ["404", "404"]);
}
