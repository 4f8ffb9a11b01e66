//! Measures anonymous memory per idle and per stalled TLS connection, for HTTP/1.1 and HTTP/2.

use std::io::Read;
use std::sync::Arc;
use std::thread;

use anyhow::{Context, Result, ensure};
use rustls::ClientConfig;
use testkit::client::{ClientStream, connect, status_code};
use testkit::http1_reader::{Http1BodyFraming, Http1MessageReader};
use testkit::http2_frames::{
    self, END_HEADERS, END_STREAM, HEADERS, Http2FrameReader, INITIAL_WINDOW_SIZE, RST_STREAM,
};

use super::rows::{API, DOWNLOAD, EverydayRow, Payload};
use crate::bench::Bench;
use crate::bench::memory::SETTLE_TIME;
use crate::bench::results::Results;
use crate::compared_proxies::{HOST, InstalledProxy, RoutingTable};

/// Measures each proxy in turn, running alone.
pub(in crate::bench) fn measure(bench: &Bench, peers: &[InstalledProxy], results: &mut Results) {
    for installed in peers.iter().filter(|it| DOWNLOAD.applies_to(it.proxy_kind)) {
        let name = installed.proxy_kind.name();
        eprintln!("tls-memory: {name}");
        match CASES.iter().map(|case| bytes_per_connection(bench, installed, case)).collect() {
            Ok(bytes) => results.tls_memory.push((installed.proxy_kind, bytes)),
            Err(error) => results.notes.push(format!("tls-memory: {name} skipped: {error:#}")),
        }
    }
}

/// Connections that send one request, and read at most [`READ_BYTES_MAX`] of the response. An
/// upload stops before its last byte.
pub(super) struct MemoryCase {
    pub(super) title: &'static str,
    alpn: &'static str,
    row: EverydayRow,
    connections: usize,
    site: RoutingTable,
    pub(super) goal_kib: u32,
}

pub(super) const CASES: [MemoryCase; 6] = [
    IDLE,
    MemoryCase { title: "idle HTTP/2", alpn: "h2", ..IDLE },
    STALLED,
    MemoryCase { title: "stalled HTTP/2", alpn: "h2", ..STALLED },
    MemoryCase {
        title: "stalled, HTTP/2 upstream",
        row: EverydayRow { path: "/h2c/download.bin", ..DOWNLOAD },
        site: RoutingTable::Network,
        // With memory to spare, the upstream fills a window of at least 1 MiB.
        goal_kib: 2048,
        ..STALLED
    },
    MemoryCase {
        title: "buffered upload",
        row: EverydayRow {
            path: "/upload/buffered",
            payload: Payload::Upload(1 << 20),
            ..DOWNLOAD
        },
        site: RoutingTable::Network,
        goal_kib: 256,
        ..STALLED
    },
];
const IDLE: MemoryCase = MemoryCase {
    title: "idle HTTP/1.1",
    alpn: "http/1.1",
    row: API,
    connections: 4000,
    site: RoutingTable::Everyday,
    goal_kib: 16,
};
const STALLED: MemoryCase =
    MemoryCase { title: "stalled HTTP/1.1", row: DOWNLOAD, connections: 400, goal_kib: 64, ..IDLE };

/// Uses a new process, because freed memory would be reused.
fn bytes_per_connection(
    bench: &Bench,
    installed: &InstalledProxy,
    case: &MemoryCase,
) -> Result<f64> {
    let serving = bench.start_unchecked(installed, case.site)?;
    let mut config = ClientConfig::clone(&bench.tls);
    config.alpn_protocols = vec![case.alpn.into()];
    let config = Arc::new(config);
    let request = if case.alpn == "h2" { request_http2 } else { request_http1 };
    let open = |_| {
        let stream = ClientStream::handshake(connect(serving.tls_address)?, &config, Some(HOST))?;
        request(stream, &case.row).context(case.title)
    };
    // The first connections trigger one-time allocations.
    let _first = (0..case.connections / 10).map(open).collect::<Result<Vec<_>>>()?;
    let at_rest = || {
        thread::sleep(SETTLE_TIME);
        serving.process.anonymous_bytes().map(|bytes| bytes as f64)
    };
    let before = at_rest()?;
    let _counted = (0..case.connections).map(open).collect::<Result<Vec<_>>>()?;
    Ok((at_rest()? - before) / case.connections as f64)
}

fn request_http1(mut stream: ClientStream, row: &EverydayRow) -> Result<ClientStream> {
    let (path, headers) = (row.path, row.headers().join("\r\n"));
    if let Payload::Upload(length) = row.payload {
        let head =
            format!("POST {path} HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: {length}\r\n\r\n");
        stream.send(head.as_bytes())?;
        stream.send(&vec![0; length - 1])?;
        return Ok(stream);
    }
    stream.send(format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n\r\n").as_bytes())?;
    let mut reader = Http1MessageReader::new(stream);
    let head = reader.read_head()?.context("no response")?;
    ensure!(status_code(&head) == "200", "{}", head.start_line);
    if row.bulk_bytes().is_some() {
        reader.read_exact(READ_BYTES_MAX, &mut Vec::new())?;
    } else {
        ensure!(
            reader.read_body(head.framing(Http1BodyFraming::None)).is_complete,
            "truncated response"
        );
    }
    Ok(reader.stream)
}

fn request_http2(mut stream: ClientStream, row: &EverydayRow) -> Result<ClientStream> {
    let headers = row.headers();
    let pseudo =
        [(":method", "GET"), (":scheme", "https"), (":authority", HOST), (":path", row.path)];
    let fields = pseudo.into_iter().chain(headers.iter().filter_map(|line| line.split_once(": ")));
    let fields: Vec<_> = fields.map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
    let frames = [
        http2_frames::client_preface(&[(INITIAL_WINDOW_SIZE, WINDOW_BYTES)]),
        http2_frames::window_update_frame(0, WINDOW_BYTES),
        http2_frames::encode_frame(
            HEADERS,
            END_HEADERS | END_STREAM,
            1,
            &http2_frames::encode_header_block(&fields),
        ),
    ];
    stream.send(&frames.concat())?;
    let (mut reader, mut buffer, mut received) = (Http2FrameReader::default(), [0; 16 << 10], 0);
    while received < READ_BYTES_MAX {
        let count = stream.read(&mut buffer)?;
        ensure!(count > 0, "truncated response");
        received += count;
        reader.push(&buffer[..count]);
        while let Some(frame) = reader.next_frame() {
            ensure!(frame.kind != RST_STREAM, "the proxy reset the stream");
            if frame.kind == HEADERS {
                let status = http2_frames::decode_status(&frame.payload);
                ensure!(status == Some(200), "status {status:?}");
            }
            if let Some(acknowledgement) = frame.ack_frame() {
                stream.send(&acknowledgement)?;
            }
            if frame.ends_stream() {
                return Ok(stream);
            }
        }
    }
    Ok(stream)
}

const READ_BYTES_MAX: usize = 512 << 10;
/// Larger than the download, so that TCP stalls it, as on a slow network.
const WINDOW_BYTES: u32 = 12 << 20;
