//! The two workloads: a fixed request rate, and keep-alive sessions.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, ScopedJoinHandle, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use testkit::client::{CompleteResponse, RawClientConnection};

use super::rows::Row;
use crate::proxy_fixture::HOST;

/// The hostname of the service with a sticky cookie.
pub(super) const STICKY_HOST: &str = "sticky.example.org";
/// An HTTP/1.1 upstream closes its connection after a request for this path.
pub(super) const CLOSE_PATH: &str = "/close";

const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
const REQUESTS_BEFORE_FAILURE: usize = 200;
const REQUESTS_AFTER_FAILURE: usize = 800;
const LATE_AFTER: Duration = Duration::from_secs(1);

const SESSIONS: u64 = 100;
const REQUESTS_PER_SESSION: u64 = 100;
/// Long enough for several retransmissions of one packet.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) failed: usize,
    pub(super) late: usize,
    /// Repeated deliveries of a POST.
    pub(super) duplicates: usize,
    /// Responses to a sticky client from another upstream than its previous one.
    pub(super) moves: usize,
    /// The share of the upstream's capacity that clients get in a spike.
    pub(super) served_percent: usize,
}

#[derive(Clone, Copy)]
pub(super) enum Method {
    Get,
    Post,
}

impl Counts {
    pub(super) fn meets(self, goal: Self) -> bool {
        self.failed <= goal.failed
            && self.late <= goal.late
            && self.duplicates <= goal.duplicates
            && self.moves <= goal.moves
            && self.served_percent >= goal.served_percent
    }
}

/// Sends requests at a fixed rate, and calls `fail` in between.
pub(super) fn run_fixed_rate(
    proxy: SocketAddr,
    row: Row,
    fail: impl FnOnce() -> Result<()> + Send,
) -> Result<Counts> {
    let latencies = thread::scope(|scope| {
        let failure = scope.spawn(|| {
            sleep(REQUEST_INTERVAL * REQUESTS_BEFORE_FAILURE as u32);
            fail()
        });
        let count = REQUESTS_BEFORE_FAILURE + REQUESTS_AFTER_FAILURE;
        let request = || time_request(proxy, row.method(), row.timeout());
        let latencies = send_on_schedule(count, REQUEST_INTERVAL, request);
        join(failure).map(|()| latencies)
    })?;
    let early = &latencies[..REQUESTS_BEFORE_FAILURE / 2];
    ensure!(early.iter().all(Option::is_some), "requests failed while all upstreams were healthy");
    Ok(Counts {
        failed: latencies.iter().filter(|latency| latency.is_none()).count(),
        late: latencies.iter().flatten().filter(|latency| **latency > LATE_AFTER).count(),
        ..Counts::default()
    })
}

/// Starts requests on a schedule that does not wait for responses, and returns their results.
pub(super) fn send_on_schedule<T: Send>(
    count: usize,
    interval: Duration,
    request: impl Fn() -> T + Sync,
) -> Vec<T> {
    let start = Instant::now();
    thread::scope(|scope| {
        let send = |number: usize| {
            sleep((interval * number as u32).saturating_sub(start.elapsed()));
            scope.spawn(&request)
        };
        let requests: Vec<_> = (0..count).map(send).collect();
        requests.into_iter().map(join).collect()
    })
}

/// Sends a request on a new connection. Returns its latency if it succeeds.
pub(super) fn time_request(
    proxy: SocketAddr,
    method: Method,
    timeout: Duration,
) -> Option<Duration> {
    // Each POST has its own URL, so that the upstreams' log shows a repeated delivery.
    static POST_COUNT: AtomicU64 = AtomicU64::new(0);
    let request = match method {
        Method::Get => format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n"),
        Method::Post => format!(
            "POST /?{} HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 0\r\n\r\n",
            POST_COUNT.fetch_add(1, Ordering::Relaxed)
        ),
    };
    let start = Instant::now();
    fetch(proxy, &mut None, &request, timeout).map(|_| start.elapsed())
}

/// Runs concurrent sessions, half of them sticky. Each request has a unique URL.
pub(super) fn run_sessions(proxy: SocketAddr) -> Counts {
    thread::scope(|scope| {
        let sessions: Vec<_> =
            (0..SESSIONS).map(|session| scope.spawn(move || run_session(proxy, session))).collect();
        sessions.into_iter().map(join).fold(Counts::default(), |sum, counts| Counts {
            failed: sum.failed + counts.failed,
            moves: sum.moves + counts.moves,
            ..sum
        })
    })
}

pub(super) fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn run_session(proxy: SocketAddr, session: u64) -> Counts {
    let host = if session < SESSIONS / 2 { STICKY_HOST } else { HOST };
    let (mut random, mut counts) = (fastrand::Rng::with_seed(session), Counts::default());
    let (mut connection, mut cookie, mut last_upstream) = (None, String::new(), None);
    for number in 0..REQUESTS_PER_SESSION {
        sleep(Duration::from_millis(random.u64(..500)));
        // A POST takes two packets, so that it can arrive in part.
        let (method, length) = if random.bool() { ("POST", 2000) } else { ("GET", 0) };
        let path = if random.bool() { CLOSE_PATH } else { "/" };
        let request = format!(
            "{method} {path}?{session}-{number} HTTP/1.1\r\nHost: {host}\r\n{cookie}\
             Content-Length: {length}\r\n\r\n{}",
            "x".repeat(length)
        );
        let Some(response) = fetch(proxy, &mut connection, &request, SESSION_TIMEOUT) else {
            counts.failed += 1;
            continue;
        };
        if let Some(pair) = response.head.header("Set-Cookie").and_then(|it| it.split(';').next()) {
            cookie = format!("Cookie: {pair}\r\n");
        }
        let has_moved = last_upstream.is_some_and(|last: String| last != response.body);
        counts.moves += usize::from(has_moved && host == STICKY_HOST);
        last_upstream = Some(response.body);
    }
    counts
}

/// Returns the response if it is a 200. Uses and refills `idle`.
fn fetch(
    proxy: SocketAddr,
    idle: &mut Option<RawClientConnection>,
    request: &str,
    timeout: Duration,
) -> Option<CompleteResponse> {
    let mut connection = idle.take().or_else(|| RawClientConnection::connect(proxy).ok())?;
    connection.set_io_timeout(timeout).ok()?;
    connection.send(request.as_bytes());
    let response = connection.read_response().ok().filter(|response| response.status == 200)?;
    *idle = (!response.closes_connection).then_some(connection);
    Some(response)
}
