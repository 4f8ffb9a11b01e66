mod alpn;

use std::net::SocketAddr;
use std::time::Duration;

use config::dynamic::{HealthCheckExpect, ServerHealthCheck, ServersTransport};
use http::HeaderValue;
use routing::{Endpoint, HealthCheck, HttpServersTransport, Server, ServerUrlScheme};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::http_probe::HttpProbe;
use super::*;
use crate::evaluate::{EvaluatedConfig, evaluate_next};
use crate::testing::{built_in_services, parse_static_config, provider_update};

/// Time for an answer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A server that answers each connection's request with the next of these responses and tells
/// the request's head.
async fn serve(responses: Vec<String>) -> (SocketAddr, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    let (heads, received) = mpsc::unbounded_channel();
    tasks::spawn(async move {
        for response in responses {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.expect("a whole head"));
            }
            let head = String::from_utf8_lossy(&head).into_owned();
            let length = head
                .split_once("content-length: ")
                .and_then(|(_, after)| after.split("\r\n").next()?.parse().ok());
            let mut body = vec![0; length.unwrap_or(0)];
            stream.read_exact(&mut body).await.expect("a whole body");
            let _ = heads.send(head);
            stream.write_all(response.as_bytes()).await.expect("a client that reads");
        }
    });
    (address, received)
}

fn response(status: u16, more: &str) -> String {
    format!("HTTP/1.1 {status} x\r\n{more}Content-Length: 0\r\n\r\n")
}

fn server(url: &str) -> Arc<Server> {
    let text = url;
    let url: clients::Url = text.parse().expect("a URL");
    let health = balance::HealthState::default();
    Arc::new(Server {
        url: text.into(),
        configured_url: text.into(),
        host: url.host.as_str().into(),
        scheme: ServerUrlScheme::Http,
        endpoint: Arc::new(Endpoint::new(&url.host, url.effective_port(), false, health)),
        host_header: HeaderValue::from_static("x"),
        base_path: None,
        forward_proxy: None,
    })
}

fn transport() -> Arc<HttpServersTransport> {
    let settings = ServersTransport { insecure_skip_verify: true, ..ServersTransport::default() };
    let client = tls::ClientSettings::try_from(&settings).expect("valid settings");
    let (tls, _) = tls::build_client_config(&client).expect("valid settings");
    Arc::new(HttpServersTransport {
        name: "default@internal".into(),
        http1_tls: tls::clone_with_alpn(&tls, &["http/1.1"]),
        tls,
        proxy_protocol: None,
        is_http2_disabled: false,
        allows_missing_close_notify: false,
        read_idle_timeout: None,
        ping_timeout: Duration::from_secs(15),
        server_name: None,
        dial_timeout: None,
        response_header_timeout: None,
        attempt_timeouts: None,
        idle_timeout: None,
        max_idle_connections: 2,
        id: 1,
    })
}

/// Asks a server that gives these responses; expects this finding and gives the heads it saw.
async fn check(
    settings: ServerHealthCheck,
    responses: Vec<String>,
    expected: Result<(), &str>,
) -> Vec<String> {
    let (address, mut received) = serve(responses).await;
    let server = server(&format!("http://{address}/base"));
    let transport = transport();
    let check = HealthCheck::new(&settings).expect("valid settings");
    let started_at = tokio::time::Instant::now();
    let check = HttpProbe {
        has_response: false.into(),
        check: &check,
        transport: &transport,
        server: &server,
        started_at,
        timeout: TIMEOUT,
    };
    let found = check.run().await.map_err(|error| error.replace(&address.to_string(), "server"));
    assert_eq!(found.as_ref().copied().map_err(String::as_str), expected);
    let mut heads = Vec::new();
    while let Ok(head) = received.try_recv() {
        heads.push(head);
    }
    heads
}

fn settings(path: &str) -> ServerHealthCheck {
    ServerHealthCheck { path: path.to_owned(), ..ServerHealthCheck::default() }
}

#[tokio::test]
async fn status_below_400_or_expected_status_is_healthy() {
    check(settings("/h"), vec![response(204, "")], Ok(())).await;
    check(settings("/h"), vec![response(404, "")], Err("received error status code: 404")).await;
    let expecting = ServerHealthCheck { status: 500, ..settings("/h") };
    check(expecting.clone(), vec![response(500, "")], Ok(())).await;
    let error = "received error status code: 200 expected status code: 500";
    check(expecting, vec![response(200, "")], Err(error)).await;
}

#[tokio::test]
async fn health_check_sends_configured_method_path_host_and_headers() {
    let settings = ServerHealthCheck {
        method: "HEAD".to_owned(),
        hostname: "app.example".to_owned(),
        headers: [("X-A".to_owned(), "b".to_owned())].into(),
        ..settings("health?deep=1")
    };
    let heads = check(settings, vec![response(200, "")], Ok(())).await;
    let head = &heads[0];
    assert!(head.starts_with("HEAD /health?deep=1 HTTP/1.1\r\n"), "{head}");
    assert!(head.contains("host: app.example\r\n"), "{head}");
    assert!(head.contains("x-a: b\r\n"), "{head}");
}

#[tokio::test]
async fn redirects_are_followed_unless_disabled() {
    let redirect = || response(302, "Location: /other\r\n");
    let heads = check(
        settings("/h"),
        vec![redirect(), response(500, "")],
        Err("after a redirect to http://server/other: received error status code: 500"),
    )
    .await;
    assert!(heads[1].starts_with("GET /other "), "{heads:?}");
    let staying = ServerHealthCheck { follow_redirects: Some(false), ..settings("/h") };
    check(staying, vec![redirect()], Ok(())).await;
}

#[tokio::test]
async fn absolute_url_as_health_check_path_is_rejected() {
    let error =
        "create HTTP request: health check path must be a relative URL, got: \"http://x/y\"";
    check(settings("http://x/y"), Vec::new(), Err(error)).await;
}

/// Reloads a load balancer, and returns it with the endpoint of its first server.
fn reload(
    checks: &mut HealthCheckTasks,
    previous: Option<&EvaluatedConfig>,
    balancer: &str,
) -> (EvaluatedConfig, Arc<Endpoint>) {
    let evaluated = compile("http", balancer, previous);
    let compiled = &evaluated.compiled;
    checks.reconcile(&compiled.health_checked_services, &[], &compiled.endpoints);
    let endpoint = Arc::clone(&evaluated.runtime.services["s@file"].servers()[0].endpoint);
    (evaluated, endpoint)
}

/// Asks a server that gives these responses again and again; expects it to be up (`U`) or down
/// (`D`) when each question comes.
async fn check_states(settings: ServerHealthCheck, statuses: &[u16], expected: &str) {
    let responses = statuses.iter().map(|status| response(*status, "")).collect();
    let (address, mut received) = serve(responses).await;
    let interval = Duration::from_millis(10).into();
    let settings = ServerHealthCheck { interval, ..settings };
    let mut checks = HealthCheckTasks::default();
    let balancer =
        json!({"servers": [{"url": format!("http://{address}")}], "healthCheck": settings});
    let (_, endpoint) = reload(&mut checks, None, &balancer.to_string());
    let mut found = String::new();
    for _ in statuses {
        // A question comes only after what came of the one before is recorded.
        received.recv().await.expect("a question");
        found.push(if endpoint.health.is_up(now()) { 'U' } else { 'D' });
    }
    assert_eq!(found, expected);
}

#[tokio::test]
async fn server_is_marked_down_on_failure_and_up_on_success() {
    check_states(settings("/h"), &[500, 200, 200], "UDU").await;
}

#[tokio::test]
async fn rise_and_fall_thresholds_delay_state_changes() {
    let patient = ServerHealthCheck { rise: 2, fall: 3, ..settings("/h") };
    check_states(patient, &[200, 500, 500, 200, 500, 500, 500, 200, 200, 200], "UUUUUUUDDU").await;
}

#[tokio::test]
async fn failed_first_check_marks_down_regardless_of_fall() {
    let patient = ServerHealthCheck { rise: 2, fall: 3, ..settings("/h") };
    check_states(patient, &[500, 200, 200, 500, 200], "UDDUU").await;
}

/// Compiles a load balancer of `http` or `tcp`. The transport `proxy` sends a PROXY header.
pub(super) fn compile(
    protocol: &str,
    balancer: &str,
    previous: Option<&EvaluatedConfig>,
) -> EvaluatedConfig {
    let rule = if protocol == "tcp" { "HostSNI(`*`)" } else { "Path(`/`)" };
    let text = format!(
        "{protocol}:
  routers: {{r: {{rule: '{rule}', service: s}}}}
  serversTransports: {{proxy: {{proxyProtocol: {{version: 1}}}}}}
  services: {{s: {{loadBalancer: {balancer}}}}}"
    );
    let settings = parse_static_config("entryPoints: {web: {address: ':80'}}");
    evaluate_next(
        &settings,
        &[&provider_update("file", &text)],
        &built_in_services(),
        previous,
        None,
        1,
    )
}

#[test]
fn an_invalid_step_is_reported_at_its_line() {
    for protocol in ["http", "tcp"] {
        let evaluated =
            compile(protocol, "{healthCheck: {steps: [{send: a},\n     {sendHex: x}]}}", None);
        let errors: Vec<_> = evaluated.diagnostics.iter().map(ToString::to_string).collect();
        assert!(
            errors.iter().any(|it| it.contains(":5:") && it.contains("steps[1].sendHex")),
            "{errors:?}"
        );
    }
}

#[tokio::test]
async fn check_sends_body_and_matches_response_body() {
    let expect = HealthCheckExpect { body: "ready".to_owned(), ..HealthCheckExpect::default() };
    let settings = ServerHealthCheck {
        method: "POST".to_owned(),
        body: "are you well?".to_owned(),
        expect: Some(expect),
        ..settings("/h")
    };
    let ready = "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nI am ready".to_owned();
    let heads = check(settings.clone(), vec![ready], Ok(())).await;
    assert!(heads[0].contains("content-length: 13\r\n"), "{heads:?}");
    let busy = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nbusy".to_owned();
    let error = "the body does not contain \"ready\"";
    check(settings, vec![busy], Err(error)).await;
}

/// The tasks that ask, by server.
fn tasks(checks: &HealthCheckTasks) -> HashMap<u64, tokio::task::Id> {
    checks.running.iter().map(|((_, server), running)| (*server, running.task.id())).collect()
}

#[tokio::test]
async fn health_check_survives_reload_of_other_servers() {
    let (address, _) = serve(Vec::new()).await;
    let balancer = |path: &str, own: &str, others: &str| {
        let servers = format!("{{url: 'http://{address}', healthCheck: {{{own}}}}}, {others}");
        format!("{{healthCheck: {{path: {path}}}, servers: [{servers}]}}")
    };
    let mut checks = HealthCheckTasks::default();
    let (config, first) = reload(&mut checks, None, &balancer("/h", "fall: 2", ""));
    let before = tasks(&checks);
    first.health.mark_down(now());
    let twin = format!("{{url: 'http://{address}'}}");
    let (config, _) = reload(&mut checks, Some(&config), &balancer("/h", "fall: 2", &twin));
    let after = tasks(&checks);
    assert_eq!((after.len(), after[&first.id]), (2, before[&first.id]));
    let (config, _) = reload(&mut checks, Some(&config), &balancer("/other", "fall: 2", ""));
    assert_ne!(tasks(&checks)[&first.id], before[&first.id]);
    assert!(!first.health.is_up(now()), "results survive reloads");
    reload(&mut checks, Some(&config), &balancer("/other", "disabled: true", ""));
    assert!(checks.running.is_empty());
    assert!(first.health.is_up(now()) && !first.health.is_unverified());
}

/// A server that answers every request over HTTP/2 with these fields, body and trailers, and tells
/// the request's head.
async fn serve_http2(
    fields: &[(&'static str, &'static str)],
    body: &'static [u8],
    trailers: &[(&'static str, &'static str)],
) -> (SocketAddr, mpsc::UnboundedReceiver<http::Request<()>>) {
    let map = |fields: &[(&'static str, &'static str)]| -> http::HeaderMap {
        let pair =
            |&(name, value)| (http::HeaderName::from_static(name), HeaderValue::from_static(value));
        fields.iter().map(pair).collect()
    };
    let (fields, trailers) = (map(fields), map(trailers));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    let (heads, received) = mpsc::unbounded_channel();
    tasks::spawn(async move {
        let (stream, _) = listener.accept().await.expect("a connection");
        let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
        while let Some(Ok((request, mut answer))) = connection.accept().await {
            let (head, _) = request.into_parts();
            let _ = heads.send(http::Request::from_parts(head, ()));
            let mut response = http::Response::new(());
            *response.headers_mut() = fields.clone();
            let is_all = body.is_empty() && trailers.is_empty();
            let mut stream = answer.send_response(response, is_all).expect("a response");
            if !is_all {
                let body = bytes::Bytes::from_static(body);
                stream.send_data(body, trailers.is_empty()).expect("a body");
            }
            if !trailers.is_empty() {
                stream.send_trailers(trailers.clone()).expect("trailers");
            }
        }
    });
    (address, received)
}

/// Asks a server over HTTP/2; expects this finding and gives the head it saw.
async fn check_http2(
    settings: &ServerHealthCheck,
    (address, mut received): (SocketAddr, mpsc::UnboundedReceiver<http::Request<()>>),
    expected: Result<(), &str>,
) -> http::Request<()> {
    let server = server(&format!("h2c://{address}"));
    let transport = transport();
    let check = HealthCheck::new(settings).expect("valid settings");
    let started_at = tokio::time::Instant::now();
    let check = HttpProbe {
        has_response: false.into(),
        check: &check,
        transport: &transport,
        server: &server,
        started_at,
        timeout: TIMEOUT,
    };
    let found = check.run().await;
    assert_eq!(found.as_ref().copied().map_err(String::as_str), expected);
    received.recv().await.expect("a question")
}

fn grpc() -> ServerHealthCheck {
    ServerHealthCheck { mode: "grpc".into(), ..ServerHealthCheck::default() }
}

#[tokio::test]
async fn grpc_check_uses_health_protocol_and_reports_errors() {
    let well = [("grpc-status", "0")];
    let answering = serve_http2(&[], &[0, 0, 0, 0, 2, 8, 1], &well).await;
    let asked = check_http2(&grpc(), answering, Ok(())).await;
    assert_eq!(asked.method(), "POST");
    assert_eq!(asked.uri().path(), "/grpc.health.v1.Health/Check");
    assert_eq!(asked.headers()["te"], "trailers");
    assert_eq!(asked.headers()["content-type"], "application/grpc");
    let told = asked.headers()["grpc-timeout"].to_str().expect("text");
    let told: u64 = told.strip_suffix('u').and_then(|told| told.parse().ok()).expect("a time");
    assert!((1..=TIMEOUT.as_micros() as u64).contains(&told), "{told} µs are left");
    let answering = serve_http2(&[], &[0, 0, 0, 0, 2, 8, 2], &well).await;
    check_http2(&grpc(), answering, Err("received gRPC status code: NOT_SERVING")).await;
    let answering = serve_http2(&[("grpc-status", "12"), ("grpc-message", "no")], b"", &[]).await;
    let error = "gRPC server does not implement the health protocol: no";
    check_http2(&grpc(), answering, Err(error)).await;
    let answering = serve_http2(&[], b"hello", &[]).await;
    let error = "gRPC health check failed: the response has no gRPC status";
    check_http2(&grpc(), answering, Err(error)).await;
}

#[tokio::test]
async fn h2c_servers_are_checked_over_http2() {
    let expect = HealthCheckExpect { body: "ready".to_owned(), ..HealthCheckExpect::default() };
    let settings = ServerHealthCheck { expect: Some(expect), ..settings("/h?x") };
    let asked = check_http2(&settings, serve_http2(&[], b"am ready", &[]).await, Ok(())).await;
    assert_eq!(asked.uri().path_and_query().map(|path| path.as_str()), Some("/h?x"));
}

#[tokio::test]
async fn tcp_mode_check_only_needs_a_connection() {
    let settings = ServerHealthCheck { mode: "tcp".into(), ..ServerHealthCheck::default() };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    let (server, transport) = (server(&format!("http://{address}/base")), transport());
    let find = || async {
        let check = HealthCheck::new(&settings).expect("valid settings");
        let started_at = tokio::time::Instant::now();
        HttpProbe {
            has_response: false.into(),
            check: &check,
            transport: &transport,
            server: &server,
            started_at,
            timeout: TIMEOUT,
        }
        .run()
        .await
    };
    assert_eq!(find().await, Ok(()));
    drop(listener);
    let error = find().await.expect_err("nobody listens");
    assert!(error.starts_with("failed to connect: "), "{error}");
}
