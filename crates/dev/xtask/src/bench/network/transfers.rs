//! Times single transfers, each on a new connection.

use std::io::Read;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use testkit::client::{ClientStream, connect};
use testkit::http2_frames::{
    self, DATA, END_HEADERS, END_STREAM, HEADERS, Http2FrameReader, INITIAL_WINDOW_SIZE,
};

use super::rows::{IMAGE, Protocol, STYLESHEET};
use crate::bench::{Bench, http3};
use crate::client::tls_config;
use crate::compared_proxies::{BenchRequest, HOST};

const TIMEOUT: Duration = Duration::from_secs(20);
/// The 20 streams before it request images.
const URGENT_STREAM: u32 = 41;
/// Time for the images to fill the queues.
const URGENT_DELAY: Duration = Duration::from_secs(1);
const PRIORITY_FLAG: u8 = 0x20;

/// Sends `upload` bytes, and expects at least `download` bytes. Includes the handshake.
pub(super) fn time_transfer(
    bench: &Bench,
    address: SocketAddr,
    protocol: Protocol,
    path: &str,
    (upload, download): (usize, usize),
) -> Result<Duration> {
    let (time, received) = if protocol == Protocol::Http3 {
        let request = BenchRequest { host: HOST.to_owned(), path: path.to_owned() };
        http3::time_request(address, &bench.tls, (&request, upload), TIMEOUT)?
    } else {
        let mut curl = Command::new("curl");
        curl.args(["-q", "-fksS", "--noproxy", "*", "-o/dev/null", "-HExpect:"])
            .arg(if protocol == Protocol::Http1 { "--http1.1" } else { "--http2" })
            .args(["-w", "%{time_total} %{size_download}"])
            .args([format!("-m{}", TIMEOUT.as_secs()), format!("https://{address}{path}")]);
        if upload > 0 {
            curl.arg("-T").arg(bench.upstream.sized_file(upload));
        }
        let output = curl.output().context("curl")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout)?;
        let (seconds, bytes) = text.split_once(' ').context("curl's output")?;
        (Duration::from_secs_f64(seconds.parse()?), bytes.parse::<u64>()?)
    };
    ensure!(received >= download as u64, "received {received} of {download} bytes");
    Ok(time)
}

/// Times a stylesheet on an HTTP/2 connection that is busy with images, with Chromium's windows.
pub(super) fn time_urgent_response(address: SocketAddr) -> Result<Duration> {
    let tls = Arc::new(tls_config("h2")?);
    let mut socket = ClientStream::handshake(connect(address)?, &tls, Some(HOST))?;
    let mut opening = http2_frames::client_preface(&[(INITIAL_WINDOW_SIZE, 6 << 20)]);
    opening.extend(http2_frames::window_update_frame(0, 15 << 20));
    opening.extend((1..URGENT_STREAM).step_by(2).flat_map(encode_request));
    socket.send(&opening)?;
    let (started_at, mut requested_at) = (Instant::now(), None);
    let (mut reader, mut buffer, mut received) = (Http2FrameReader::default(), [0; 16_384], 0);
    while received < STYLESHEET {
        ensure!(started_at.elapsed() < TIMEOUT, "timed out");
        if requested_at.is_none() && started_at.elapsed() >= URGENT_DELAY {
            requested_at = Some(Instant::now());
            socket.send(&encode_request(URGENT_STREAM))?;
        }
        let count = socket.read(&mut buffer)?;
        ensure!(count > 0, "the connection was closed");
        reader.push(&buffer[..count]);
        while let Some(frame) = reader.next_frame() {
            if let Some(acknowledgment) = frame.ack_frame() {
                socket.send(&acknowledgment)?;
            } else if (frame.kind, frame.stream_id) == (DATA, URGENT_STREAM) {
                received += frame.payload.len();
            }
        }
    }
    Ok(requested_at.context("a response without a request")?.elapsed())
}

/// Sends the priority both as a header (RFC 9218) and as an exclusive dependency (RFC 7540).
fn encode_request(stream: u32) -> Vec<u8> {
    let (size, priority, parent, weight) = match stream {
        URGENT_STREAM => (STYLESHEET, "u=0", 0_u32, 255),
        _ => (IMAGE, "u=3, i", stream.saturating_sub(2), 146),
    };
    let mut payload = (parent | 0x8000_0000).to_be_bytes().to_vec();
    payload.push(weight);
    payload.extend(http2_frames::encode_header_block(&[
        (b":method", b"GET"),
        (b":scheme", b"https"),
        (b":authority", HOST.as_bytes()),
        (b":path", format!("/sized/{size}").as_bytes()),
        (b"priority", priority.as_bytes()),
    ]));
    http2_frames::encode_frame(HEADERS, END_STREAM | END_HEADERS | PRIORITY_FLAG, stream, &payload)
}
