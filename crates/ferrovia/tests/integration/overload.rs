//! Load shedding when memory, file descriptors or local ports run short.
//! `cargo xtask faults --only overload` does the same in cgroups, with far more clients.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::running_proxy::{RunningProxy, get};
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::{eventually, eventually_within};

use crate::binary::ferrovia;

/// A proxy with two sites whose upstream never responds, and a healthy one.
struct Sites {
    proxy: RunningProxy,
    hung_connections: Receiver<TcpStream>,
    _quiet: MockUpstream,
}

impl Sites {
    fn start(settings: Value, health_check: Value) -> Self {
        let hung = TcpListener::bind("127.0.0.1:0").expect("a listener");
        let quiet = MockUpstream::start_plaintext(UpstreamSpec::default(), &RequestLog::default())
            .expect("an upstream");
        let servers = |address| json!([{"url": format!("http://{address}")}]);
        let hung_servers = servers(hung.local_addr().expect("an address"));
        let mut routes = json!({"http": {
            "routers": {
                "r": {"rule": "Host(`quiet.test`)", "service": "quiet"},
                "chat": {"rule": "Host(`chat.test`)", "service": "chat"},
                "hung": {"rule": "Host(`hung.test`)", "service": "hung"},
                "feed": {"rule": "Host(`feed.test`)", "service": "chat", "middlewares": ["br"]},
                "uploads": {"rule": "Host(`uploads.test`)", "service": "hung", "middlewares": ["b"]},
            },
            "middlewares": {
                "b": {"buffering": {"memRequestBodyBytes": 1, "maxRequestBodyBytes": 100_000}},
                "br": {"compress": {"encodings": ["br"], "defaultEncoding": "br"}},
            },
            "services": {
                "quiet": {"loadBalancer": {"servers": servers(quiet.address())}},
                "chat": {"loadBalancer": {"servers": hung_servers}},
                "hung": {"loadBalancer": {"servers": hung_servers}},
            },
        }});
        if !health_check.is_null() {
            routes["http"]["services"]["hung"]["loadBalancer"]["healthCheck"] = health_check;
        }
        let (sender, hung_connections) = channel();
        std::thread::spawn(move || hung.incoming().flatten().try_for_each(|one| sender.send(one)));
        let proxy = ferrovia()
            .settings(json!({"core": {"workers": 2}, "metrics": {"prometheus": {}}}))
            .settings(settings)
            .routes(&routes.to_string())
            .start();
        Self { proxy, hung_connections, _quiet: quiet }
    }

    /// Adds requests one by one, until one gets a response. Returns it, and the open connections.
    fn hang_until_response(&self, padding_bytes: usize) -> (String, Vec<TcpStream>) {
        let padding = "x".repeat(padding_bytes);
        let request = format!("GET / HTTP/1.1\r\nHost: hung.test\r\nX-Padding: {padding}\r\n\r\n");
        let mut held = Vec::new();
        for _ in 0..CLIENTS_MAX {
            let mut client = TcpStream::connect(self.proxy.web()).expect("a connection");
            client.write_all(request.as_bytes()).expect("a request");
            client.set_nonblocking(true).expect("a socket option");
            let mut response = [0; 1024];
            let mut length = None;
            eventually("the request is forwarded or refused", || {
                let forwarded = self.hung_connections.recv_timeout(FORWARD_WAIT);
                length = client.read(&mut response).ok();
                forwarded.map(|upstream| held.push(upstream)).is_ok() || length.is_some()
            });
            if let Some(length) = length {
                return (String::from_utf8_lossy(&response[..length]).to_lowercase(), held);
            }
            held.push(client);
        }
        panic!("no request was refused");
    }

    /// Opens requests that must all reach the upstream. Returns both ends of each.
    fn hold(
        &self,
        host: &str,
        count: usize,
        padding_bytes: usize,
    ) -> Vec<(RawClientConnection, TcpStream)> {
        let request =
            format!("GET / HTTP/1.1\r\nHost: {host}\r\nX: {}\r\n\r\n", "x".repeat(padding_bytes));
        let open = |_| {
            let mut client = self.proxy.connect();
            client.send(request.as_bytes());
            (client, self.hung_connections.recv_timeout(ALERT_WAIT).expect("a forwarded request"))
        };
        (0..count).map(open).collect()
    }

    /// Like [`Self::hold`], but each response has begun.
    fn stream(&self, host: &str, count: usize) -> Vec<(RawClientConnection, TcpStream)> {
        let mut streams = self.hold(host, count, 1);
        for (client, upstream) in &mut streams {
            let head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";
            upstream.write_all(head).expect("a head");
            client.wait_for_response().expect("a head");
        }
        streams
    }

    fn limit_descriptors(&self, count: usize) {
        let arguments = [format!("--pid={}", self.proxy.id()), format!("--nofile={count}:")];
        assert!(Command::new("prlimit").args(arguments).status().expect("prlimit").success());
    }

    fn service_metric(&self, name: &str, service: &str) -> u64 {
        self.metric(&format!(
            r#"ferrovia_service_{name}{{protocol="http",service="{service}@file"}}"#
        ))
    }

    fn metric(&self, series: &str) -> u64 {
        self.find_metric(series).expect(series)
    }

    fn find_metric(&self, series: &str) -> Option<u64> {
        let text = get(self.proxy.api(), "localhost", "/metrics").1;
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        Some(value?.parse::<f64>().ok()? as u64)
    }

    fn assert_others_are_served(&self) {
        assert_eq!(self.proxy.get("quiet.test", "/").0, "200");
        eventually("ping passes", || get(self.proxy.api(), "localhost", "/ping").0 == "200");
    }

    fn assert_recovery(&self) {
        eventually("all requests have ended", || self.metric(HUNG_IN_FLIGHT) == 0);
        let mut client = self.proxy.connect();
        client.send(b"GET / HTTP/1.1\r\nHost: hung.test\r\n\r\n");
        eventually("the site is admitted again", || self.metric(HUNG_IN_FLIGHT) == 1);
    }
}

fn is_linux() -> bool {
    testkit::require_condition("Linux", std::fs::exists("/proc/self/statm").unwrap_or(false))
}

#[test]
fn hung_upstream_is_load_shed_before_file_descriptors_run_out() {
    if testkit::require_program("prlimit").is_none() {
        return;
    }
    let sites = Sites::start(json!({}), Value::Null);
    sites.limit_descriptors(256);
    let (response, held) = sites.hang_until_response(1);
    for part in [" 503 ", "retry-after: ", "connection: close", "short of file descriptors"] {
        assert!(response.contains(part), "{response}");
    }
    assert!(sites.metric(HUNG_IN_FLIGHT) > 50);
    assert_eq!(sites.metric(REFUSED_FOR_DESCRIPTORS), 1);
    sites.assert_others_are_served();
    eventually_within("an alert", ALERT_WAIT, || {
        sites.metric(r#"ferrovia_alerts{kind="system"}"#) == 1
    });
    drop(held);
    sites.assert_recovery();
}

#[test]
fn memory_pressure_sheds_a_hung_upstream_and_blocks_upgrades() {
    if !is_linux() {
        return;
    }
    system::raise_open_file_limit();
    let sites = Sites::start(json!({"core": {"memoryLimit": "64Mi"}}), Value::Null);
    let (response, held) = sites.hang_until_response(30_000);
    for part in [" 503 ", "retry-after: ", "short of memory"] {
        assert!(response.contains(part), "{response}");
    }
    assert_eq!(sites.metric("ferrovia_memory_limit_bytes"), 64 << 20);
    assert!((40 << 20..64 << 20).contains(&sites.metric("ferrovia_memory_used_bytes")));
    sites.assert_others_are_served();
    if system::HAS_SUBREAPER {
        sites.proxy.signal("USR2");
        eventually("the upgrade is refused", || sites.proxy.log().contains("memory are spare"));
    }
    drop(held);
    sites.assert_recovery();
}

#[test]
fn lowering_the_memory_limit_aborts_requests_without_logging_upstream_timeouts() {
    if !is_linux() {
        return;
    }
    let sites = Sites::start(json!({"core": {"memoryLimit": "1Gi"}}), Value::Null);
    let padding = "x".repeat(500_000);
    let send = |_| {
        let mut client = sites.proxy.connect();
        client
            .send(format!("GET / HTTP/1.1\r\nHost: hung.test\r\nX: {padding}\r\n\r\n").as_bytes());
        client
    };
    let mut clients: Vec<RawClientConnection> = (0..80).map(send).collect();
    let _upstreams: Vec<_> = sites.hung_connections.iter().take(clients.len()).collect();
    sites.proxy.reload_with(json!({"core": {"memoryLimit": "32Mi"}}));
    let mut aborted = None;
    // The check is also true for unread data.
    eventually("a client gets a response", || {
        aborted = (0..clients.len()).find(|index| clients[*index].is_closed());
        aborted.is_some()
    });
    let response = clients[aborted.expect("a client")].read_response().expect("a response");
    assert!(response.body.contains("short of memory"), "{}", response.body);
    assert!(sites.metric(ABORTED) > 0);
    assert!(!sites.proxy.log().contains("response_header_timeout"));
}

#[test]
fn a_hung_site_is_refused_although_another_holds_more_descriptors() {
    if testkit::require_program("prlimit").is_none() {
        return;
    }
    let sites = Sites::start(json!({}), Value::Null);
    sites.limit_descriptors(512);
    let _chat = sites.hold("chat.test", 140, 1);
    assert_eq!(sites.service_metric("open_fds", "chat"), 280);
    let (response, _held) = sites.hang_until_response(1);
    assert!(response.contains("short of file descriptors"), "{response}");
    sites.assert_others_are_served();
    let _another = sites.hold("chat.test", 1, 1);
    eventually("the log shows the shares", || sites.proxy.log().contains("chat@file 28"));
}

#[test]
fn admitted_uploads_leave_descriptors_for_other_sites_when_their_bodies_arrive() {
    if testkit::require_program("prlimit").is_none() {
        return;
    }
    let sites = Sites::start(json!({}), Value::Null);
    sites.limit_descriptors(512);
    let mut uploads = Vec::from_iter((0..320).map(|_| sites.proxy.connect()));
    for client in &mut uploads {
        client.send(b"PUT / HTTP/1.1\r\nHost: uploads.test\r\nContent-Length: 50000\r\n\r\n");
    }
    eventually("all are admitted", || sites.find_metric(HUNG_IN_FLIGHT) == Some(320));
    uploads.iter_mut().for_each(|client| client.send(&[b'x'; 50_000]));
    let mut upstreams = Vec::new();
    eventually("each is forwarded or refused", || {
        sites.assert_others_are_served();
        upstreams.extend(sites.hung_connections.try_iter());
        sites.find_metric(HUNG_IN_FLIGHT) == Some(upstreams.len() as u64)
    });
    assert!(!upstreams.is_empty(), "all were refused");
    sites.assert_others_are_served();
}

#[test]
fn slow_buffered_uploads_count_no_future_files_and_pass_while_descriptors_are_free() {
    if testkit::require_program("prlimit").is_none() {
        return;
    }
    system::raise_open_file_limit();
    let sites = Sites::start(json!({}), Value::Null);
    sites.limit_descriptors(1024);
    let open_count =
        std::fs::read_dir(format!("/proc/{}/fd", sites.proxy.id())).expect("fds").count();
    let begin_upload = |_| {
        let mut client = sites.proxy.connect();
        client.send(b"PUT / HTTP/1.1\r\nHost: uploads.test\r\nContent-Length: 50000\r\n\r\n");
        client
    };
    // A shortage begins at 768 descriptors, and refusals at 832.
    let mut uploads: Vec<_> = (open_count..795).map(begin_upload).collect();
    let count = uploads.len() as u64;
    eventually("all are admitted", || sites.find_metric(HUNG_IN_FLIGHT) == Some(count));
    uploads[0].send(&[b'x'; 50_000]);
    let _upstream = sites.hung_connections.recv_timeout(ALERT_WAIT).expect("a forwarded upload");
    // Only the forwarded upload has opened a file, and it may have closed it.
    eventually("each counts two", || sites.service_metric("open_fds", "hung") / 2 == count);
    assert_eq!(sites.metric(REFUSED_FOR_DESCRIPTORS), 0);
    drop(uploads);
    eventually("they count nothing", || sites.service_metric("open_fds", "hung") == 0);
}

#[test]
fn the_site_with_most_bytes_is_aborted_although_another_has_more_requests() {
    if !is_linux() {
        return;
    }
    system::raise_open_file_limit();
    let sites = Sites::start(json!({"core": {"memoryLimit": "1Gi"}}), Value::Null);
    let _chat = sites.hold("chat.test", 300, 1);
    let _large = sites.hold("hung.test", 150, 500_000);
    assert!(sites.service_metric("memory_bytes", "hung") > 150 * 500_000);
    assert!(sites.service_metric("memory_bytes", "chat") < 10 << 20);
    sites.proxy.reload_with(json!({"core": {"memoryLimit": "64Mi"}}));
    eventually_within("aborts free memory", ALERT_WAIT, || {
        sites.metric("ferrovia_memory_used_bytes") < 63 << 20
    });
    assert!(sites.metric(ABORTED) > 0);
    assert_eq!(sites.service_metric("requests_in_flight", "chat"), 300);
}

#[test]
fn idle_streams_stay_while_a_request_with_buffers_is_aborted() {
    if !is_linux() {
        return;
    }
    system::raise_open_file_limit();
    let sites = Sites::start(json!({"core": {"memoryLimit": "1Gi"}}), Value::Null);
    let _idle = sites.stream("chat.test", 2000);
    let _large = sites.hold("chat.test", 1, 500_000);
    sites.proxy.reload_with(json!({"core": {"memoryLimit": "32Mi"}}));
    eventually("an abort", || sites.service_metric("requests_in_flight", "chat") <= 2000);
    assert_eq!(sites.metric("ferrovia_memory_pressure"), 6);
    assert_eq!(sites.metric(ABORTED), 1);
}

#[test]
fn requests_without_a_response_are_aborted_once_refusals_have_not_helped() {
    if !is_linux() {
        return;
    }
    system::raise_open_file_limit();
    let sites = Sites::start(json!({"core": {"memoryLimit": "1Gi"}}), Value::Null);
    let _streams = sites.stream("chat.test", 100);
    let mut hung = sites.hold("chat.test", 2000, 1);
    sites.proxy.reload_with(json!({"core": {"memoryLimit": "32Mi"}}));
    let (newest, _) = hung.last_mut().expect("a request");
    assert_eq!(newest.read_response().expect("a response").status, 503);
    assert!(sites.metric(ABORTED) > 0);
    drop(hung);
    eventually("the streams stay", || sites.service_metric("requests_in_flight", "chat") == 100);
}

#[test]
fn a_stalled_download_counts_toward_its_service_until_it_ends() {
    let sites = Sites::start(json!({}), Value::Null);
    let (client, mut upstream) = sites.hold("chat.test", 1, 1).remove(0);
    let idle_bytes = sites.service_metric("memory_bytes", "chat");
    upstream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").expect("a head");
    std::thread::spawn(move || std::io::copy(&mut std::io::repeat(0), &mut upstream));
    eventually("it counts more", || sites.service_metric("memory_bytes", "chat") > idle_bytes);
    drop(client);
    eventually("it counts nothing", || sites.service_metric("memory_bytes", "chat") == 0);
    assert_eq!(sites.service_metric("open_fds", "chat"), 0);
}

#[test]
fn a_thousand_brotli_streams_fit_into_128_mib_while_their_encoders_grow() {
    if !is_linux() {
        return;
    }
    system::raise_open_file_limit();
    let sites = Sites::start(json!({"core": {"memoryLimit": "128Mi"}}), Value::Null);
    let mut streams = Vec::new();
    let mut compressed_count = 0;
    for _ in 0..1000 {
        let (mut client, mut upstream) = sites.hold("feed.test", 1, 1).remove(0);
        let head = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n";
        write!(upstream, "{head}7\r\ndata:\n\n\r\n").expect("a head");
        let head = client.read_raw_response("HEAD", b"", b"").head.expect("a head");
        let is_compressed = head.header("Content-Encoding").is_some();
        compressed_count += u64::from(is_compressed);
        streams.push((client, upstream, is_compressed));
    }
    assert!((20..60).contains(&compressed_count), "{compressed_count}");
    let quiet_bytes = sites.service_metric("memory_bytes", "chat");
    let event: String = (0..40_000u64).map(|id| format!("{{\"id\":{}}},", id * id % 997)).collect();
    for (_, upstream, _) in streams.iter_mut().filter(|(.., is_compressed)| *is_compressed) {
        upstream
            .write_all(format!("{:x}\r\n{event}\r\n", event.len()).as_bytes())
            .expect("an event");
    }
    eventually_within("the growth is counted", ALERT_WAIT, || {
        sites.service_metric("memory_bytes", "chat") > quiet_bytes + compressed_count * (200 << 10)
    });
    assert_eq!(sites.service_metric("requests_in_flight", "chat"), 1000);
    assert_eq!(sites.metric(ABORTED), 0);
    let _another = sites.hold("feed.test", 1, 1);
}

#[test]
fn disabled_load_shedding_admits_requests_beyond_the_limit() {
    if !is_linux() {
        return;
    }
    let core =
        |is_disabled| json!({"core": {"memoryLimit": "32Mi", "disableLoadShedding": is_disabled}});
    let sites = Sites::start(core(true), Value::Null);
    let _held = sites.hold("hung.test", 100, 500_000);
    eventually("memory is full", || sites.metric("ferrovia_memory_used_bytes") == 32 << 20);
    let _more = sites.hold("hung.test", 10, 1);
    assert_eq!(sites.metric(HUNG_IN_FLIGHT), 110);
    sites.proxy.reload_with(core(false));
    eventually("requests are aborted", || sites.metric(ABORTED) > 0);
}

#[test]
fn a_reload_whose_estimate_is_too_high_warns_but_sheds_nothing() {
    if !is_linux() {
        return;
    }
    system::raise_open_file_limit();
    let sites = Sites::start(json!({"core": {"memoryLimit": "128Mi"}}), Value::Null);
    let _chat = sites.hold("chat.test", 500, 1);
    // These lines look like keys, but take almost no memory.
    let notes = "  a: b\n".repeat(230_000);
    let routes = format!(
        "http: {{routers: {{new: {{rule: Host(`new.test`), service: quiet}}}}}}\nx-notes: |\n{notes}"
    );
    sites.proxy.replace_file("more.yml", &routes);
    eventually_within("it applies", ALERT_WAIT, || sites.proxy.get("new.test", "/").0 == "200");
    let _another = sites.hold("chat.test", 1, 1);
    assert_eq!(sites.service_metric("requests_in_flight", "chat"), 501);
    assert!(sites.proxy.log().contains("this reload may not fit into memory"));

    const WARNING: &str = "the next reload may not fit into memory; raise the limit to ";
    eventually("a warning ahead of time", || sites.proxy.log().contains(WARNING));
    let log = sites.proxy.log();
    let limit_mib = log.rsplit(WARNING).next().and_then(|rest| rest.split(' ').next());
    let limit_mib: u64 = limit_mib.and_then(|text| text.parse().ok()).expect("a limit");
    sites.proxy.reload_with(json!({"core": {"memoryLimit": format!("{limit_mib}Mi")}}));
    eventually("the new limit", || sites.metric("ferrovia_memory_limit_bytes") == limit_mib << 20);
    let warning_count = || sites.proxy.log().matches("may not fit").count();
    let before = warning_count();
    sites.proxy.replace_file("more.yml", &routes.replace("new.test", "newer.test"));
    eventually_within("it applies", ALERT_WAIT, || sites.proxy.get("newer.test", "/").0 == "200");
    assert_eq!(warning_count(), before);
}

#[test]
fn the_process_uses_no_transparent_huge_pages() {
    if testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        let sites = Sites::start(json!({}), Value::Null);
        let status = std::fs::read_to_string(format!("/proc/{}/status", sites.proxy.id()));
        assert!(status.expect("a status").contains("THP_enabled:\t0"));
    }
}

#[test]
fn a_lack_of_local_ports_marks_no_server_down() {
    if testkit::require_program("ip").is_some() {
        crate::namespaces::run_test(
            module_path!(),
            "port_exhaustion_skips_health_checks_and_returns_502",
        );
    }
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn port_exhaustion_skips_health_checks_and_returns_502() {
    assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("ip").success());
    let check = json!({"mode": "tcp", "interval": "50ms", "timeout": "10s"});
    let sites = Sites::start(json!({"log": {"level": "DEBUG"}}), check);
    let probe = sites.hung_connections.recv().expect("a health check");
    // Each destination has its own ports. Closed probes keep theirs, as the upstream never closes.
    std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "20000 20019").expect("a sysctl");
    let upstream = probe.local_addr().expect("an address");
    let _held: Vec<_> = std::iter::from_fn(|| TcpStream::connect(upstream).ok()).collect();
    eventually("checks lack ports", || sites.proxy.log().matches("check skipped").count() > 3);
    assert_eq!(sites.proxy.get("hung.test", "/").0, "502");
    eventually("the cause is named", || sites.proxy.log().contains("ports_exhausted"));
    assert!(!sites.proxy.log().contains("server is down"));
}

const HUNG_IN_FLIGHT: &str =
    r#"ferrovia_service_requests_in_flight{protocol="http",service="hung@file"}"#;
const ABORTED: &str = r#"ferrovia_shed_total{cause="aborted_for_memory"}"#;
const REFUSED_FOR_DESCRIPTORS: &str = r#"ferrovia_shed_total{cause="refused_for_descriptors"}"#;
const CLIENTS_MAX: usize = 3000;
const FORWARD_WAIT: std::time::Duration = std::time::Duration::from_millis(100);
const ALERT_WAIT: std::time::Duration = std::time::Duration::from_secs(60);
