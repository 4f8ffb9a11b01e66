//! Idle and stalled clients hold little memory, and it returns when they leave.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::client::{RawClientConnection, connect};
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

#[test]
fn streams_fall_back_to_gzip_only_when_memory_is_short() {
    let event = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";
    let reply = vec![MockReply { raw: Some(event.to_owned()), ..MockReply::default() }];
    let spec = UpstreamSpec { reply, ..UpstreamSpec::default() };
    let site = Site::start(spec, json!({"compress": {"encodings": ["zstd", "gzip"]}}), ".");
    let mut clients = Vec::new();
    let mut open = |accepted| {
        let client = site.stall(accepted);
        let encoding = content_encoding(&client);
        clients.push(client);
        encoding
    };
    assert!((0..200).all(|_| open("zstd, gzip") == "zstd"));

    site.proxy.reload_with(json!({"core": {"memoryLimit": "224Mi"}}));
    eventually("the lower limit", || content_encoding(&site.stall("zstd, gzip")) == "gzip");
    assert_eq!(open("zstd"), "identity");
    assert_eq!(open("zstd, gzip;q=0"), "identity");
    let before = site.resident_kib();
    assert!((0..100).all(|_| open("zstd, gzip") == "gzip"));
    eventually("they share an encoder", || site.resident_kib() < before + (12 << 10));

    drop(clients);
    eventually("memory to spare", || content_encoding(&site.stall("zstd, gzip")) == "zstd");
}

#[test]
fn stalled_downloads_from_an_http2_upstream_do_not_block_another() {
    let reply = vec![MockReply { body: Some("x".repeat(3 << 20)), ..MockReply::default() }];
    let spec = UpstreamSpec { http2: true, reply, ..UpstreamSpec::default() };
    let site = Site::start(spec, json!({"compress": {}}), ".");
    let mut clients: Vec<_> = (0..8).map(|_| site.stall("identity")).collect();
    assert_eq!(site.proxy.get("a", "/").1.len(), 3 << 20);
    clients[0].read_exact(&mut vec![0; 3 << 20]).expect("the rest of the download");
}

#[test]
fn buffered_uploads_spill_to_disk_beyond_a_shared_memory_limit() {
    let site = Site::start(
        UpstreamSpec::default(),
        json!({"buffering": {"maxRequestBodyBytes": 2 << 20}}),
        ".",
    );
    let before = site.resident_kib();
    let clients: Vec<_> = (0..64).map(|_| site.begin_upload()).collect();
    eventually("the bodies are in files", || site.spool_file_count() >= 40);
    eventually("the pool bounds the memory", || site.resident_kib() < before + (40 << 10));
    site.finish_uploads(clients, 1);
}

#[test]
fn uploads_without_a_temp_directory_are_buffered_in_memory_and_then_freed() {
    let site = Site::start(
        UpstreamSpec::default(),
        json!({"buffering": {"maxRequestBodyBytes": 2 << 20}}),
        "missing",
    );
    let before = site.resident_kib();
    let clients = (0..64).map(|_| site.begin_upload()).collect();
    eventually("the bodies are in memory", || site.resident_kib() > before + (56 << 10));
    site.finish_uploads(clients, 1);
    eventually("the idle process shrinks", || site.resident_kib() < before + (16 << 10));
}

#[test]
fn retry_resends_full_bodies_when_uploads_exceed_the_buffer_memory_limit() {
    for temp_dir in [".", "missing"] {
        let retry = json!({"retry": {"attempts": 2, "status": ["200"]}});
        let site = Site::start(UpstreamSpec::default(), retry, temp_dir);
        site.finish_uploads((0..24).map(|_| site.begin_upload()).collect(), 2);
    }
}

struct Site {
    proxy: RunningProxy,
    log: RequestLog,
    _upstream: MockUpstream,
}

impl Site {
    /// `temp_dir` is relative to the proxy's directory.
    fn start(spec: UpstreamSpec, middleware: Value, temp_dir: &str) -> Self {
        let scheme = if spec.http2 { "h2c" } else { "http" };
        let log = RequestLog::default();
        let upstream = MockUpstream::start_plaintext(spec, &log).expect("an upstream");
        let url = format!("{scheme}://{}", upstream.address());
        let routes = json!({"http": {
            "routers": {"r": {"rule": "Host(`a`)", "service": "s", "middlewares": ["m"]}},
            "middlewares": {"m": middleware},
            "services": {"s": {"loadBalancer": {"servers": [{"url": url}]}}},
        }});
        let builder = ferrovia().settings(json!({"core": {"workers": 2}})).env("TMPDIR", temp_dir);
        Self { proxy: builder.routes(&format!("{routes:#}")).start(), log, _upstream: upstream }
    }

    fn resident_kib(&self) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.proxy.id())).expect("a process");
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        line.and_then(|line| line.split_whitespace().next()?.parse().ok()).expect("KiB")
    }

    fn spool_file_count(&self) -> usize {
        let entries = fs::read_dir(format!("/proc/{}/fd", self.proxy.id())).expect("a process");
        let targets = entries.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        targets.filter(|target| target.to_string_lossy().contains("ferrovia-body")).count()
    }

    /// Sends a request, and reads only the status.
    fn stall(&self, encoding: &str) -> TcpStream {
        let mut socket = connect(self.proxy.web()).expect("a connection");
        let request = format!("GET / HTTP/1.1\r\nHost: a\r\nAccept-Encoding: {encoding}\r\n\r\n");
        socket.write_all(request.as_bytes()).expect("a request");
        let mut status = [0; 12];
        socket.read_exact(&mut status).expect("a status line");
        assert_eq!(&status, b"HTTP/1.1 200");
        socket
    }

    /// Sends all but the last byte.
    fn begin_upload(&self) -> RawClientConnection {
        let mut client = self.proxy.connect();
        let body = upload_body();
        client.send(
            format!("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", body.len())
                .as_bytes(),
        );
        client.send(&body[..body.len() - 1]);
        client
    }

    fn finish_uploads(&self, clients: Vec<RawClientConnection>, attempts: usize) {
        for mut client in clients {
            client.send(b"\n");
            client.read_response().expect("a response");
            let requests = self.log.wait_and_take(attempts, Duration::from_secs(10));
            assert_eq!(requests.len(), attempts);
            assert!(requests.iter().all(|request| request.body == upload_body()));
        }
    }
}

/// Reads the rest of a response head.
fn content_encoding(client: &TcpStream) -> String {
    let lines = BufReader::new(client).lines().map(|line| line.expect("a line of the head"));
    let mut head = lines.take_while(|line| !line.is_empty());
    let encoding = head.find_map(|line| line.strip_prefix("Content-Encoding: ").map(str::to_owned));
    encoding.unwrap_or_else(|| "identity".to_owned())
}

fn upload_body() -> Vec<u8> {
    b"0123456789ab\n".repeat(80_000)
}
