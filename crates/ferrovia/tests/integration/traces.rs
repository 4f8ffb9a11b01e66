//! Export of traces and logs, including to collectors that reject them.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::otlp_collector::{MockOtlpCollector, OtlpProtocol, ReceivedSpan, ReceivedTelemetry};
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{MockReply, MockUpstream, ReplyAction, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

/// A server whose requests can be looked at.
fn server() -> (MockUpstream, RequestLog) {
    let log = RequestLog::default();
    let spec = UpstreamSpec { name: "a".to_owned(), ..UpstreamSpec::default() };
    (MockUpstream::start_plaintext(spec, &log).expect("a server"), log)
}

/// Starts with one router before the server.
fn start(server: &MockUpstream, settings: Value) -> RunningProxy {
    let file = format!(
        "http:\n  routers: {{r: {{rule: 'PathPrefix(`/`)', service: s}}}}\n  \
         services: {{s: {{loadBalancer: {{servers: [{{url: 'http://{}'}}]}}}}}}\n",
        server.address()
    );
    ferrovia().settings(settings).routes(&file).start()
}

/// Returns the `otlp` options for a collector.
fn otlp(collector: &MockOtlpCollector, protocol: OtlpProtocol) -> Value {
    let address = collector.address();
    match protocol {
        OtlpProtocol::Http => json!({"http": {"endpoint": format!("http://{address}")}}),
        OtlpProtocol::Grpc => json!({"grpc": {"endpoint": address, "insecure": true}}),
    }
}

/// Sends a request with further field lines on a connection of its own.
fn request(site: &RunningProxy, path: &str, fields: &str) {
    let mut connection = site.connect();
    connection.send(format!("GET {path} HTTP/1.1\r\nHost: test\r\n{fields}\r\n").as_bytes());
    let response = connection.read_raw_response("GET", b"", b"");
    assert_eq!(response.body.bytes, b"a");
}

fn spans<'a>(taken: &'a ReceivedTelemetry, name: &str) -> Vec<&'a ReceivedSpan> {
    taken.spans.iter().filter(|span| span.name == name).collect()
}

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CALLER: &str = "b7ad6b7169203331";

fn check_a_trace_goes_through(protocol: OtlpProtocol) {
    let (server, log) = server();
    let collector = MockOtlpCollector::start(protocol).expect("a collector");
    let settings = json!({
        "tracing": {"serviceName": "edge", "otlp": otlp(&collector, protocol)},
        "accessLog": {"format": "json", "filePath": "access.log"},
    });
    let site = start(&server, settings);
    request(&site, "/", &format!("traceparent: 00-{TRACE}-{CALLER}-01\r\ntracestate: a=b\r\n"));
    let taken = collector.wait_until(TIMEOUT, |taken| taken.spans.len() >= 2).expect("two spans");
    assert_eq!(taken.resource["service.name"], "edge");
    let [entry, call] = ["GET", "ReverseProxy"].map(|name| spans(&taken, name)[0]);
    assert_eq!([&*entry.trace_id, &*entry.parent_id, entry.kind], [TRACE, CALLER, "server"]);
    assert_eq!([&*call.trace_id, &*call.parent_id, call.kind], [TRACE, &*entry.id, "client"]);
    assert!(entry.start_nanos <= call.start_nanos && call.end_nanos <= entry.end_nanos);
    // The server goes on where the call began.
    let received = &log.wait_and_take(1, TIMEOUT)[0];
    let field = |name: &str| {
        let found = received.headers.iter().find(|(found, _)| found.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.clone())
    };
    assert_eq!(field("traceparent"), Some(format!("00-{TRACE}-{}-01", call.id)));
    assert_eq!(field("tracestate").as_deref(), Some("a=b"));
    let path = site.directory().join("access.log");
    let mut line = Value::Null;
    eventually("the request is logged", || {
        let text = fs::read_to_string(&path).unwrap_or_default();
        line = serde_json::from_str(text.trim()).unwrap_or_default();
        !line.is_null()
    });
    assert_eq!([&line["TraceId"], &line["SpanId"]], [TRACE, &*entry.id]);
}

#[test]
fn traces_are_propagated_and_exported_over_otlp_http() {
    check_a_trace_goes_through(OtlpProtocol::Http);
}

#[test]
fn traces_are_propagated_and_exported_over_otlp_grpc() {
    check_a_trace_goes_through(OtlpProtocol::Grpc);
}

fn check_logs(protocol: OtlpProtocol) {
    let (server, _log) = server();
    let collector = MockOtlpCollector::start(protocol).expect("a collector");
    let otlp = otlp(&collector, protocol);
    let settings = json!({
        "experimental": {"otlpLogs": true}, "log": {"otlp": otlp}, "tracing": {"otlp": otlp},
        "accessLog": {"filePath": "access.log", "otlp": otlp},
    });
    let site = start(&server, settings);
    request(&site, "/logged?a=b", "");
    let is_request = |attributes: &serde_json::Map<String, Value>| {
        attributes.get("RequestPath").is_some_and(|path| path == "/logged?a=b")
    };
    let is_enough = |taken: &ReceivedTelemetry| {
        let records = &taken.log_records;
        let is_told = records.iter().any(|record| is_request(&record.attributes));
        let is_known = |text: &Value| text.as_str().is_some_and(|it| it.starts_with("Ferrovia "));
        is_told && records.iter().any(|it| is_known(&it.body)) && !taken.spans.is_empty()
    };
    let taken = collector.wait_until(TIMEOUT, is_enough).expect("both logs");
    let record = taken.log_records.iter().find(|record| is_request(&record.attributes));
    let record = record.expect("the request");
    let entry = spans(&taken, "GET")[0];
    assert_eq!([&record.trace_id, &record.span_id], [&entry.trace_id, &entry.id]);
    assert_eq!(record.severity, 9);
    assert_eq!(record.attributes["DownstreamStatus"], 200);
    assert!(record.attributes["StartUTC"].is_i64());
    // The line is the one of the common format.
    let body = record.body.as_str().expect("a text");
    assert!(body.contains("\"GET /logged?a=b HTTP/1.1\" 200"), "{body}");
    assert!(!site.directory().join("access.log").exists(), "not without dualOutput");
}

#[test]
fn logs_go_to_a_collector_over_http() {
    check_logs(OtlpProtocol::Http);
}

#[test]
fn logs_go_to_a_collector_over_grpc() {
    check_logs(OtlpProtocol::Grpc);
}

#[test]
fn span_export_is_retried_after_503() {
    let busy = MockReply { status: Some(503), ..MockReply::default() };
    let collector =
        MockOtlpCollector::start_with_replies(OtlpProtocol::Http, vec![busy.clone(), busy]);
    let collector = collector.expect("a collector");
    let (server, _log) = server();
    let site = start(&server, json!({"tracing": {"otlp": otlp(&collector, OtlpProtocol::Http)}}));
    request(&site, "/", "");
    // What it refused was written down too: two refusals, one success, two spans each.
    let taken = collector.wait_until(TIMEOUT, |taken| taken.spans.len() >= 6).expect("three tries");
    let [first, .., last] = &spans(&taken, "GET")[..] else { panic!("several") };
    assert_eq!(first.id, last.id);
}

/// Kilobytes of memory that a process holds.
fn resident(site: &RunningProxy) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", site.id())).expect("a process");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.trim().split(' ').next()?.parse().ok()).expect("a size")
}

/// Sends requests whose spans are much more than what may wait for a collector.
fn check_requests_do_not_care(otlp: &Value) {
    let (server, _log) = server();
    let site = start(&server, json!({"tracing": {"otlp": otlp}}));
    let agent = "x".repeat(16 * 1024);
    let head = format!("GET / HTTP/1.1\r\nHost: test\r\nUser-Agent: {agent}\r\n\r\n");
    let mut connection = site.connect();
    let before = resident(&site);
    for _ in 0..REQUESTS {
        connection.send(head.as_bytes());
        let response = connection.read_raw_response("GET", b"", b"");
        assert_eq!(response.body.bytes, b"a");
    }
    eventually("it is told that spans are lost", || site.log().contains("dropped spans"));
    let grown = resident(&site).saturating_sub(before);
    assert!(grown < GROWTH_KB, "grown by {grown} kB");
}

#[test]
fn hung_collector_does_not_block_requests() {
    let stall = MockReply { action: Some(ReplyAction::Stall), ..MockReply::default() };
    let collector = MockOtlpCollector::start_with_replies(OtlpProtocol::Http, vec![stall; 100])
        .expect("a collector");
    check_requests_do_not_care(&otlp(&collector, OtlpProtocol::Http));
}

#[test]
fn unreachable_collector_does_not_block_requests() {
    let port = ReservedPort::reserve().expect("a port");
    check_requests_do_not_care(&json!({"grpc": {"endpoint": port.address(), "insecure": true}}));
}

const TIMEOUT: Duration = Duration::from_secs(20);
/// Their spans are 96 MiB, of which 32 may wait.
const REQUESTS: usize = 3000;
const GROWTH_KB: u64 = 80 * 1024;
