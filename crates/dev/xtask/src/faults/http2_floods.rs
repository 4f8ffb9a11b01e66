//! HTTP/2 frame floods, each from one client over one connection until the proxy closes it. Checks
//! that another client is unaffected, memory stays bounded, and few requests reach the upstream.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use testkit::http2_frames::{
    self, CANCEL, CONTINUATION, DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, Http2FrameReader,
    INITIAL_WINDOW_SIZE, PING, PRIORITY, RST_STREAM, WINDOW_DEFAULT, WINDOW_MAX, encode_frame,
};

use super::mock_upstream::{ATTACK_PATH, AppServer, LARGE_RESPONSE_PATH};
use super::{Report, Run, config_fixtures};
use crate::load_generator::LoadGenerator;

/// An attack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attack {
    /// Requests that are reset at once (CVE-2023-44487).
    RapidReset,
    /// Requests that provoke a reset from the server (CVE-2025-8671).
    MadeYouReset,
    /// An endless header block of empty CONTINUATION frames.
    Continuation,
    /// An endless header block of full CONTINUATION frames.
    HeaderBlocks,
    Settings,
    Ping,
    /// Empty DATA frames.
    EmptyData,
    Priority,
    /// Frames of an unknown type.
    UnknownFrames,
    /// Header blocks that decompress to hundreds of times their size.
    HpackBomb,
    /// Requests for large responses with a zero flow-control window.
    ZeroWindow,
    /// Requests for large responses with the maximum window, which are never read.
    Unread,
}

/// The errors that the attacker received, and how its connection ended.
#[derive(Default)]
struct AttackOutcome {
    /// Number of reset streams, by error code.
    resets: BTreeMap<u32, usize>,
    /// The error of the last GOAWAY.
    goaway_error: Option<u32>,
    is_closed: bool,
}

impl Attack {
    pub(super) const ALL: [Self; 12] = [
        Self::RapidReset,
        Self::MadeYouReset,
        Self::Continuation,
        Self::HeaderBlocks,
        Self::Settings,
        Self::Ping,
        Self::EmptyData,
        Self::Priority,
        Self::UnknownFrames,
        Self::HpackBomb,
        Self::ZeroWindow,
        Self::Unread,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::RapidReset => "rapid-reset",
            Self::MadeYouReset => "made-you-reset",
            Self::Continuation => "continuation",
            Self::HeaderBlocks => "header-blocks",
            Self::Settings => "settings",
            Self::Ping => "ping",
            Self::EmptyData => "empty-data",
            Self::Priority => "priority",
            Self::UnknownFrames => "unknown-frames",
            Self::HpackBomb => "hpack-bomb",
            Self::ZeroWindow => "zero-window",
            Self::Unread => "unread",
        }
    }

    /// Returns the attacker's initial settings.
    fn settings(self) -> &'static [(u16, u32)] {
        match self {
            Self::ZeroWindow => &[(INITIAL_WINDOW_SIZE, 0)],
            Self::Unread => &[(INITIAL_WINDOW_SIZE, WINDOW_MAX)],
            _ => &[],
        }
    }

    /// Returns `true` if the proxy must close the connection, not merely tolerate the attack.
    fn expects_disconnect(self) -> bool {
        !matches!(self, Self::ZeroWindow | Self::Unread)
    }

    /// Returns `true` if the attacker reads from its socket.
    fn reads_responses(self) -> bool {
        self != Self::Unread
    }

    /// Returns the chunks to send, and the number of requests or frames in each.
    fn chunks(self) -> (Box<dyn Iterator<Item = Vec<u8>>>, usize) {
        let many = |frame: Vec<u8>| {
            (once_then_repeat(Vec::new(), frame.repeat(FRAMES_PER_WRITE)), FRAMES_PER_WRITE)
        };
        match self {
            Self::RapidReset => (
                Box::new(stream_ids().map(|stream| {
                    [request_frame(stream), http2_frames::rst_stream_frame(stream, CANCEL)].concat()
                })),
                1,
            ),
            // A window increment of zero is a stream error (RFC 9113, 6.9).
            Self::MadeYouReset => {
                let pair = |stream| {
                    [request_frame(stream), http2_frames::window_update_frame(stream, 0)].concat()
                };
                (Box::new(stream_ids().map(pair)), 1)
            }
            Self::Continuation => {
                let begin = encode_frame(HEADERS, END_STREAM, 1, &request_header_block());
                let more = encode_frame(CONTINUATION, 0, 1, b"").repeat(FRAMES_PER_WRITE);
                (once_then_repeat(begin, more), FRAMES_PER_WRITE)
            }
            Self::HeaderBlocks => {
                let begin = encode_frame(HEADERS, END_STREAM, 1, &request_header_block());
                let mut field = vec![0];
                http2_frames::put_string(&mut field, b"x-large");
                http2_frames::put_string(&mut field, &b"x".repeat(16_000));
                (once_then_repeat(begin, encode_frame(CONTINUATION, 0, 1, &field)), 1)
            }
            Self::Settings => {
                many(http2_frames::settings_frame(&[(INITIAL_WINDOW_SIZE, WINDOW_DEFAULT)]))
            }
            Self::Ping => many(encode_frame(PING, 0, 0, &[7; 8])),
            Self::EmptyData => {
                let begin = http2_frames::encode_post_headers(
                    1,
                    ATTACK_PATH,
                    &[(b"content-length", b"10")],
                );
                (
                    once_then_repeat(begin, encode_frame(DATA, 0, 1, b"").repeat(FRAMES_PER_WRITE)),
                    FRAMES_PER_WRITE,
                )
            }
            Self::Priority => many(encode_frame(PRIORITY, 0, 1, &[0, 0, 0, 3, 7])),
            Self::UnknownFrames => many(encode_frame(0xfa, 0, 0, b"")),
            Self::HpackBomb => {
                let bomb = |stream| {
                    encode_frame(
                        HEADERS,
                        END_STREAM | END_HEADERS,
                        stream,
                        &hpack_bomb(HPACK_REFERENCES),
                    )
                };
                (Box::new(stream_ids().map(bomb)), 1)
            }
            Self::ZeroWindow | Self::Unread => {
                let room = http2_frames::window_update_frame(0, WINDOW_MAX - WINDOW_DEFAULT);
                let path = format!("{ATTACK_PATH}{LARGE_RESPONSE_PATH}");
                let requests =
                    stream_ids().map(move |stream| http2_frames::encode_get_request(stream, &path));
                (Box::new(std::iter::once(room).chain(requests.take(CONCURRENT_STREAMS_MAX))), 1)
            }
        }
    }
}

pub(super) fn run(run: &Run, attack: Attack) -> anyhow::Result<Report> {
    let server = AppServer::start()?;
    // This level logs why a connection was closed, but not individual requests.
    let site = config_fixtures::create("", "log: {level: DEBUG}")?;
    site.write_dynamic("routes.yml", &config_fixtures::routes_config(&[server.url()], ""))?;
    let mut proxy = run.start_proxy(&site)?;
    let probe = LoadGenerator::start_probe(site.web_address());
    thread::sleep(BASELINE_DURATION);
    probe.enter_phase(1);
    let (resident, before) = (proxy.resident_bytes()?, proxy.cpu_time()?);

    let mut stream = TcpStream::connect(site.web_address())?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.write_all(&http2_frames::client_preface(attack.settings()))?;
    let listening = stream.try_clone()?;
    let is_over = AtomicBool::new(false);
    let started = Instant::now();
    let (sent, ending, most) = thread::scope(|scope| -> anyhow::Result<_> {
        let reader = scope.spawn(|| {
            if attack.reads_responses() {
                read_until_closed(listening)
            } else {
                AttackOutcome::default()
            }
        });
        let watcher = scope.spawn(|| {
            let mut most = 0;
            while !is_over.load(Ordering::Relaxed) {
                most = most.max(proxy.resident_bytes().unwrap_or_default());
                thread::sleep(SAMPLE_INTERVAL);
            }
            most
        });
        let sent = send_flood(&mut stream, attack, run.options.fault_duration);
        if !attack.expects_disconnect() {
            // The proxy tolerates this attack indefinitely.
            thread::sleep(run.options.fault_duration);
        }
        // Let the proxy process everything before the attacker disconnects.
        let _ = stream.shutdown(Shutdown::Write);
        thread::sleep(SETTLE_TIME);
        let _ = stream.shutdown(Shutdown::Both);
        is_over.store(true, Ordering::Relaxed);
        let ending = reader.join().ok().context("the attacker's reader")?;
        Ok((sent, ending, watcher.join().ok().context("the memory sampler")?))
    })?;
    let lasted = started.elapsed();
    let used = proxy.cpu_time()? - before;
    proxy.check_running()?;
    let probed = probe.stop();
    let log = proxy.read_log();
    let ended = log.matches("floods its http/2 connection").count()
        + log.matches("ended an http/2 connection").count();
    let grown = most.saturating_sub(resident);
    let seen = server.take_attack_count();

    let mut report = Report::default();
    let close_reason = match (ending.goaway_error, ending.is_closed) {
        (Some(error), _) => format!("GOAWAY {error:#x}"),
        (None, true) => "disconnected".to_owned(),
        (None, false) => "still connected".to_owned(),
    };
    let resets: Vec<_> =
        ending.resets.iter().map(|(error, count)| format!("{count} with {error:#x}")).collect();
    let resets = if resets.is_empty() { "none".to_owned() } else { resets.join(", ") };
    report.add_measurement(format!(
        "{sent} sent in {lasted:.1?}, {close_reason}, streams reset: {resets}"
    ));
    report.add_measurement(format!("{seen} reached the upstream"));
    report.add_measurement(format!("{:+.1} MiB", grown as f64 / 1048576.0));
    report.add_measurement(format!("{used:.1?} of CPU time"));
    report.compare_with_baseline(&probed);
    report.expect(seen <= UPSTREAM_REQUESTS_MAX, || {
        "too many attack requests reached the upstream".to_owned()
    });
    report.expect(grown <= MEMORY_MAX, || format!("memory grew by {grown} bytes"));
    report.expect(!attack.expects_disconnect() || ended == 1, || {
        format!("expected one logged disconnect, found {ended}:\n{}", proxy.log_tail())
    });
    Ok(report)
}

/// Sends until the connection closes or the time expires. Returns the number of requests or frames
/// sent.
fn send_flood(stream: &mut TcpStream, attack: Attack, time: Duration) -> usize {
    let end = Instant::now() + time;
    let (pieces, each) = attack.chunks();
    let mut sent = 0;
    for piece in pieces.take_while(|_| Instant::now() < end) {
        if stream.write_all(&piece).is_err() {
            break;
        }
        sent += each;
    }
    sent
}

/// Reads frames until the connection closes.
fn read_until_closed(mut stream: TcpStream) -> AttackOutcome {
    let mut ending = AttackOutcome::default();
    let mut reader = Http2FrameReader::default();
    let mut piece = [0; 16 << 10];
    loop {
        match stream.read(&mut piece) {
            Ok(count) if count > 0 => reader.push(&piece[..count]),
            _ => {
                ending.is_closed = true;
                return ending;
            }
        }
        while let Some(frame) = reader.next_frame() {
            match (frame.kind, frame.error_code()) {
                (RST_STREAM, Some(error)) => *ending.resets.entry(error).or_default() += 1,
                (GOAWAY, Some(error)) => ending.goaway_error = Some(error),
                _ => {}
            }
        }
    }
}

/// Yields `first`, then `repeated` forever.
fn once_then_repeat(first: Vec<u8>, repeated: Vec<u8>) -> Box<dyn Iterator<Item = Vec<u8>>> {
    Box::new(std::iter::once(first).chain(std::iter::repeat(repeated)))
}

/// Returns the client stream IDs, in order.
fn stream_ids() -> impl Iterator<Item = u32> {
    (0..).map(|number| 2 * number + 1)
}

fn request_frame(stream: u32) -> Vec<u8> {
    http2_frames::encode_get_request(stream, ATTACK_PATH)
}

fn request_header_block() -> Vec<u8> {
    http2_frames::encode_get_block(ATTACK_PATH, &[])
}

/// Returns a header block that adds a long value to the dynamic table and references it repeatedly.
/// Decompressed, it is just under the header size limit.
fn hpack_bomb(references: usize) -> Vec<u8> {
    let mut block = request_header_block();
    // A literal with incremental indexing (RFC 7541, 6.2.1); the newest entry has number 62.
    block.push(0x40);
    http2_frames::put_string(&mut block, b"x");
    http2_frames::put_string(&mut block, &b"y".repeat(4_000));
    block.extend(std::iter::repeat_n(0xbe, references));
    block
}

/// Frames per write, so that system calls do not limit the attack rate.
const FRAMES_PER_WRITE: usize = 1_000;
/// Each reference expands to 4 KiB.
const HPACK_REFERENCES: usize = 250;
/// The concurrent stream limit of a connection.
const CONCURRENT_STREAMS_MAX: usize = 250;
/// The maximum number of attack requests that may reach the upstream.
const UPSTREAM_REQUESTS_MAX: usize = 1_500;
const MEMORY_MAX: u64 = 64 << 20;
const BASELINE_DURATION: Duration = Duration::from_secs(1);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
const SETTLE_TIME: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(10);
