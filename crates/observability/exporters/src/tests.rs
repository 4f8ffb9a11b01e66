//! Tests of the exporters against receivers that implement the real protocols.

use std::convert::Infallible;
use std::io::Read as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use config::static_config::{
    Datadog, InfluxDb2 as InfluxDb2Settings, OtlpGrpc, OtlpHttp, OtlpLog, OtlpMetrics,
    StatsD as StatsDSettings,
};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use telemetry::metrics::MetricKind;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, UdpSocket, UnixDatagram, UnixListener};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::otlp::messages::{KeyValue, metrics as messages};
use super::*;

fn check<F: Future<Output = ()>>(test: F) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let limited = async { tokio::time::timeout(Duration::from_secs(20), test).await };
    runtime.expect("a runtime").block_on(limited).expect("within its time");
}

/// Two families, one of them only for readers that select routers.
fn read(selection: MetricSelection) -> MetricsSnapshotFn {
    Arc::new(move || {
        let mut families = vec![
            MetricFamilySnapshot::new(
                "traefik_config_reloads_total",
                "Config reloads",
                MetricKind::Counter,
            )
            .with_sample(&[], 2.0),
            MetricFamilySnapshot::new("traefik_open_connections", "Connections", MetricKind::Gauge)
                .with_sample(&[("entrypoint", "web"), ("protocol", "TCP")], 3.0),
        ];
        if selection.includes_routers {
            let family = MetricFamilySnapshot::new(
                "traefik_router_requests_total",
                "Requests",
                MetricKind::Counter,
            );
            families.push(family.with_sample(&[("router", "r@file")], 5.0));
        }
        families
    })
}

/// Runs the exporters for one push, the one at the end.
async fn push_once(metrics: Metrics) {
    let mut exporters = ExporterTasks::default();
    exporters.spawn_metrics_exporters(&metrics, "1.2.3", read);
    exporters.stop().await;
}

#[test]
fn statsd_exporter_sends_metrics_over_udp() {
    check(async {
        let agent = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let address = agent.local_addr().expect("an address").to_string();
        let statsd = StatsDSettings { address, add_routers_labels: true, ..Default::default() };
        push_once(Metrics { statsd: Some(statsd), ..Default::default() }).await;
        let mut datagram = [0; 2000];
        let length = agent.recv(&mut datagram).await.expect("a datagram");
        let expected = "\
traefik.config.reload.total:2.000000|c
traefik.open.connections:3.000000|g
traefik.router.request.total:5.000000|c
";
        assert_eq!(String::from_utf8_lossy(&datagram[..length]), expected);
    });
}

fn socket_path() -> std::path::PathBuf {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    std::env::temp_dir().join(format!("ferrovia-exporters-{}-{number}", std::process::id()))
}

const FOR_DATADOG: &str = "\
traefik.config.reload.total:2.000000|c
traefik.open.connections:3.000000|g|#entrypoint:web,protocol:TCP
";

async fn push_to_datadog(address: String) {
    let datadog = Datadog { address, ..Default::default() };
    push_once(Metrics { datadog: Some(datadog), ..Default::default() }).await;
}

#[test]
fn datadog_exports_over_unix_datagram_socket() {
    check(async {
        for scheme in ["unix", "unixgram"] {
            let path = socket_path();
            let agent = UnixDatagram::bind(&path).expect("a socket");
            push_to_datadog(format!("{scheme}://{}", path.display())).await;
            let mut datagram = [0; 2000];
            let length = agent.recv(&mut datagram).await.expect("a datagram");
            assert_eq!(String::from_utf8_lossy(&datagram[..length]), FOR_DATADOG);
            let _ = std::fs::remove_file(path);
        }
    });
}

#[test]
fn datadog_unix_stream_is_length_prefixed() {
    check(async {
        for scheme in ["unix", "unixstream"] {
            let path = socket_path();
            let agent = UnixListener::bind(&path).expect("a socket");
            push_to_datadog(format!("{scheme}://{}", path.display())).await;
            let (mut stream, _) = agent.accept().await.expect("a connection");
            let mut received = Vec::new();
            stream.read_to_end(&mut received).await.expect("an end");
            let (length, text) = received.split_at(4);
            assert_eq!(length, u32::try_from(text.len()).expect("short").to_le_bytes());
            assert_eq!(String::from_utf8_lossy(text), FOR_DATADOG);
            let _ = std::fs::remove_file(path);
        }
    });
}

/// What a web server was asked.
type Asked = (http::request::Parts, Bytes);

/// A web server that answers every request so.
async fn web_server(is_http2: bool, status: u16) -> (SocketAddr, UnboundedReceiver<Asked>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let (asked, receiver) = unbounded_channel();
    tasks::spawn(async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else { return };
            let (asked, io) = (asked.clone(), TokioIo::new(stream));
            let service = service_fn(move |request| answer(request, asked.clone(), status));
            if is_http2 {
                let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                let _ = builder.serve_connection(io, service).await;
            } else {
                let builder = hyper::server::conn::http1::Builder::new();
                let _ = builder.serve_connection(io, service).await;
            }
        }
    });
    (address, receiver)
}

async fn answer(
    request: Request<Incoming>,
    asked: UnboundedSender<Asked>,
    status: u16,
) -> Result<Response<http_body_util::combinators::BoxBody<Bytes, Infallible>>, Infallible> {
    let (parts, body) = request.into_parts();
    let is_grpc = parts.headers.get("te").is_some();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let _ = asked.send((parts, body));
    let body = if is_grpc {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", http::HeaderValue::from_static("0"));
        // An empty message, then the trailers.
        let frames = [Frame::data(Bytes::from_static(&[0, 0, 0, 0, 0])), Frame::trailers(trailers)];
        let frames = frames.map(Ok);
        BodyExt::boxed(StreamBody::new(futures_util::stream::iter(frames)))
    } else {
        Full::new(Bytes::new()).boxed()
    };
    Ok(Response::builder().status(status).body(body).expect("a response"))
}

#[test]
fn influxdb_gets_line_protocol() {
    check(async {
        let (address, mut asked) = web_server(false, 204).await;
        let influxdb2 = InfluxDb2Settings {
            address: format!("http://{address}"),
            token: "secret".to_owned(),
            org: "an org".to_owned(),
            bucket: "b".to_owned(),
            additional_labels: [("dc".to_owned(), "north".to_owned())].into(),
            ..Default::default()
        };
        push_once(Metrics { influxdb2: Some(influxdb2), ..Default::default() }).await;
        let (head, body) = asked.recv().await.expect("a request");
        assert_eq!(head.uri, "/api/v2/write?bucket=b&org=an%20org&precision=ns");
        assert_eq!(head.headers["authorization"], "Token secret");
        let text = String::from_utf8(body.to_vec()).expect("text");
        let lines: Vec<&str> =
            text.lines().filter_map(|line| Some(line.rsplit_once(' ')?.0)).collect();
        let expected = [
            "traefik.config.reload.total,dc=north count=2",
            "traefik.open.connections,dc=north,entrypoint=web,protocol=TCP value=3",
        ];
        assert_eq!(lines, expected);
    });
}

fn otlp(grpc: Option<OtlpGrpc>, http: Option<OtlpHttp>) -> Metrics {
    let otlp = OtlpMetrics {
        grpc,
        http,
        service_name: "edge".to_owned(),
        resource_attributes: [("dc".to_owned(), "north".to_owned())].into(),
        ..Default::default()
    };
    Metrics { otlp: Some(otlp), ..Default::default() }
}

fn headers() -> config::static_config::Named<String> {
    [("x-key".to_owned(), "secret".to_owned())].into()
}

/// Looks into what a collector got.
fn check_message(packed: &[u8]) {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(packed).read_to_end(&mut bytes).expect("gzip");
    let request = messages::Request::decode(&*bytes).expect("a message");
    let [metrics] = &request.resource_metrics[..] else { panic!("one resource") };
    let attributes = &metrics.resource.as_ref().expect("a resource").attributes;
    for attribute in [
        KeyValue::string("service.name", "edge"),
        KeyValue::string("service.version", "1.2.3"),
        KeyValue::string("dc", "north"),
    ] {
        assert!(attributes.contains(&attribute), "{attribute:?}");
    }
    let names: Vec<_> =
        metrics.scope_metrics[0].metrics.iter().map(|metric| metric.name.as_str()).collect();
    assert_eq!(names, ["traefik_config_reloads_total", "traefik_open_connections"]);
    let Some(messages::Data::Sum(sum)) = &metrics.scope_metrics[0].metrics[0].data else {
        panic!("a sum")
    };
    assert!(sum.is_monotonic);
    assert_eq!(sum.data_points[0].as_double, Some(2.0));
    assert!(sum.data_points[0].time_unix_nano >= sum.data_points[0].start_time_unix_nano);
}

#[test]
fn collectors_get_protobuf_over_http() {
    check(async {
        let (address, mut asked) = web_server(false, 200).await;
        let http =
            OtlpHttp { endpoint: format!("http://{address}"), headers: headers(), tls: None };
        push_once(otlp(None, Some(http))).await;
        let (head, body) = asked.recv().await.expect("a request");
        assert_eq!(
            (head.uri.path(), &head.headers["x-key"]),
            ("/v1/metrics", &"secret".parse().expect("a value"))
        );
        assert_eq!(head.headers["content-type"], "application/x-protobuf");
        check_message(&body);
    });
}

#[test]
fn collectors_get_protobuf_over_grpc() {
    check(async {
        let (address, mut asked) = web_server(true, 200).await;
        let grpc = OtlpGrpc {
            endpoint: address.to_string(),
            insecure: true,
            headers: headers(),
            tls: None,
        };
        push_once(otlp(Some(grpc), None)).await;
        let (head, body) = asked.recv().await.expect("a request");
        let method = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
        assert_eq!(head.uri.path(), method);
        assert_eq!(head.headers["content-type"], "application/grpc");
        assert_eq!(head.headers["x-key"], "secret");
        let (frame, message) = body.split_at(5);
        assert_eq!(frame[0], 1, "compressed");
        assert_eq!(frame[1..], u32::try_from(message.len()).expect("short").to_be_bytes());
        check_message(message);
    });
}

#[test]
fn otlp_rejection_error_includes_url_and_status() {
    check(async {
        let (address, _asked) = web_server(false, 401).await;
        let http = OtlpHttp { endpoint: format!("http://{address}"), ..Default::default() };
        let settings = OtlpMetrics { http: Some(http), ..Default::default() };
        let mut otlp = OtlpMetricsExporter::new(&settings, "1").expect("good settings");
        let error = otlp.push(Vec::new()).await.expect_err("a refusal");
        let expected = format!("http://{address}/v1/metrics returned 401 Unauthorized");
        assert_eq!(error.to_string(), expected);
    });
}

/// Sends lines of a log to a collector that answers so; gives how many requests it got, and how many
/// lines were lost.
async fn send_lines(status: u16, bytes: usize, count: usize) -> (usize, u64) {
    let (address, mut asked) = web_server(false, status).await;
    let http = OtlpHttp { endpoint: format!("http://{address}"), ..Default::default() };
    let settings = OtlpLog { http: Some(http), ..Default::default() };
    let (queue, sending) = BatchExporter::for_logs("lines", &settings, "1").expect("good settings");
    let line = LogLine {
        time: std::time::SystemTime::now(),
        severity: 9,
        message: "x".repeat(bytes),
        fields: Vec::new(),
    };
    for _ in 0..count {
        queue.enqueue(vec![line.clone()]);
    }
    let mut exporters = ExporterTasks::default();
    exporters.spawn_batch_exporter(sending);
    exporters.stop().await;
    let mut requests = 0;
    while asked.try_recv().is_ok() {
        requests += 1;
    }
    (requests, queue.dropped_count())
}

#[test]
fn records_are_sent_in_batches() {
    check(async {
        // From 512 on they do not wait for the end, and how many make a batch is a matter of time.
        assert_eq!(send_lines(200, 10, 500).await, (1, 0));
        // No more than 2 MiB each.
        assert_eq!(send_lines(200, 1 << 19, 8).await, (3, 0));
    });
}

#[test]
fn rejected_records_are_counted_as_dropped() {
    check(async {
        assert_eq!(send_lines(400, 10, 5).await, (1, 5));
    });
}

#[test]
fn records_over_queue_limit_are_dropped() {
    check(async {
        let (_, lost) = send_lines(200, 1 << 20, 40).await;
        assert_eq!(lost, 9);
    });
}
