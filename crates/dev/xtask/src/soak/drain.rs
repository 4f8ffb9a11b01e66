//! Graceful shutdown under load. On SIGTERM, in-flight requests must complete, new connections must
//! be refused, and the process must exit.

use std::fmt;
use std::io::ErrorKind;
use std::iter::Sum;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use testkit::client::{RawClientConnection, RequestError};
use testkit::wait::wait_for;

use super::fixture::{
    PATH, ResponseChecker, SLOW_PATH, SLOW_RESPONSE_DELAY, SoakFixture, TargetRouter,
};
use super::options::Options;

/// Starts and stops the proxy several times. Returns the problems found.
pub(super) fn run(binary: &Path, options: &Options) -> anyhow::Result<Vec<String>> {
    let site = SoakFixture::create()?;
    let mut problems = Vec::new();
    let mut stats = DrainStats::default();
    let mut longest = Duration::ZERO;
    for number in 0..options.rounds {
        let (of_round, took) =
            run_round(binary, &site).with_context(|| format!("round {number}"))?;
        stats = [stats, of_round].into_iter().sum();
        longest = longest.max(took);
    }
    println!(
        "{stats}\n  the process exited at most {:.0} ms after SIGTERM",
        longest.as_secs_f64() * 1e3
    );
    problems.append(&mut stats.failures);
    match check_second_sigterm(binary, &site) {
        Ok(took) => {
            println!("  it exited {:.0} ms after a second SIGTERM", took.as_secs_f64() * 1e3);
        }
        Err(error) => problems.push(format!("second SIGTERM: {error:#}")),
    }
    Ok(problems)
}

/// The results of the requests of some connections.
#[derive(Default)]
struct DrainStats {
    response_count: u64,
    responses_after_signal: u64,
    /// Connections refused once the listener was closed.
    refused_connections: u64,
    /// Requests on a reused connection that raced with its clean close. Clients retry these (RFC
    /// 9112 section 9.3.1), and so does the test.
    close_races: u64,
    /// Like `close_races`, but with a reset: the request arrived just after the server closed.
    reset_races: u64,
    failures: Vec<String>,
}

/// The state that all clients of a round share.
struct Round<'a> {
    address: SocketAddr,
    checker: &'a ResponseChecker,
    /// Set just before SIGTERM is sent.
    is_shutting_down: AtomicBool,
}

fn run_round(binary: &Path, site: &SoakFixture) -> anyhow::Result<(DrainStats, Duration)> {
    let mut proxy = site.start(binary)?;
    let round = Round {
        address: site.web_address(),
        checker: &site.checker,
        is_shutting_down: AtomicBool::new(false),
    };
    let ready = Barrier::new(SLOW_CLIENTS + 2);
    thread::scope(|scope| {
        let (round, ready) = (&round, &ready);
        let mut clients = Vec::new();
        for number in 0..STEADY_CLIENTS {
            clients.push(scope.spawn(move || round.run_keep_alive_client(number)));
            clients.push(scope.spawn(move || round.run_reconnecting_client(number)));
        }
        clients.push(scope.spawn(move || round.run_connection_pool()));
        let host = TargetRouter::Plain(0).host();
        for _ in 0..SLOW_CLIENTS {
            let slow = format_get_request(&host, SLOW_PATH);
            clients.push(scope.spawn(move || round.send_across_shutdown(ready, &slow, "")));
        }
        let upload =
            format!("POST {PATH} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 10\r\n\r\n01234");
        clients.push(scope.spawn(move || round.send_across_shutdown(ready, &upload, "56789")));
        ready.wait();
        thread::sleep(IN_FLIGHT_TIME);
        round.is_shutting_down.store(true, Ordering::SeqCst);
        let signalled = Instant::now();
        let ended = proxy.signal("TERM").and_then(|()| proxy.wait(SHUTDOWN_TIMEOUT));
        let took = signalled.elapsed();
        if ended.is_err() {
            let _ = proxy.signal("KILL");
        }
        let tallies =
            clients.into_iter().map(|client| client.join().expect("clients do not panic"));
        let mut stats: DrainStats = tallies.sum();
        let status = ended?;
        if !status.success() {
            stats.failures.push(format!("after SIGTERM: {status}: {}", proxy.log_tail()));
        }
        Ok((stats, took))
    })
}

/// Checks that a second SIGTERM aborts the graceful shutdown.
fn check_second_sigterm(binary: &Path, site: &SoakFixture) -> anyhow::Result<Duration> {
    let mut proxy = site.start(binary)?;
    let mut client = RawClientConnection::connect(site.web_address())?;
    client.send(format_get_request(&TargetRouter::Plain(0).host(), SLOW_PATH).as_bytes());
    thread::sleep(IN_FLIGHT_TIME);
    let first = Instant::now();
    proxy.signal("TERM")?;
    wait_for("the listener to close", SHUTDOWN_TIMEOUT, || {
        proxy.check_running().context("before the in-flight request completed")?;
        Ok(is_refused(site.web_address()).then_some(()))
    })?;
    proxy.signal("TERM")?;
    let second = Instant::now();
    proxy.wait(SHUTDOWN_TIMEOUT)?;
    let took = second.elapsed();
    ensure!(
        first.elapsed() < SLOW_RESPONSE_DELAY - IN_FLIGHT_TIME,
        "it waited for the in-flight request: {took:?}"
    );
    Ok(took)
}

/// Returns `true` if connections to the address are refused.
pub(super) fn is_refused(address: SocketAddr) -> bool {
    TcpStream::connect(address).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

impl Round<'_> {
    /// Sends each request on a new connection.
    fn run_reconnecting_client(&self, number: usize) -> DrainStats {
        let mut stats = DrainStats::default();
        for count in 0.. {
            let target = TargetRouter::Plain(number * 100 + count % 100);
            let was_shutting_down = self.is_shutting_down.load(Ordering::SeqCst);
            let mut client = match self.connect(&mut stats) {
                Some(client) => client,
                None => return stats,
            };
            let host = target.host();
            client.send(
                format!("GET {PATH} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
                    .as_bytes(),
            );
            // A newly accepted connection must always get a response.
            self.check_response(&mut client, target, was_shutting_down, &mut stats).unwrap_or_else(
                |failure| {
                    stats.failures.push(format!("on a new connection: {failure}"));
                    false
                },
            );
        }
        stats
    }

    /// Sends requests back to back on one connection until it closes.
    fn run_keep_alive_client(&self, number: usize) -> DrainStats {
        let mut stats = DrainStats::default();
        while let Some(mut client) = self.connect(&mut stats) {
            self.send_until_closed(&mut client, number, &mut stats);
        }
        stats
    }

    fn send_until_closed(
        &self,
        client: &mut RawClientConnection,
        number: usize,
        stats: &mut DrainStats,
    ) {
        for count in 0.. {
            if client.is_closed() {
                return;
            }
            let target = TargetRouter::Plain(number * 100 + count % 100);
            let was_shutting_down = self.is_shutting_down.load(Ordering::SeqCst);
            client.send(format_get_request(&target.host(), PATH).as_bytes());
            match self.check_response(client, target, was_shutting_down, stats) {
                Ok(true) => {}
                Ok(false) => return,
                Err(failure) => return self.record_request_error(failure, count > 0, stats),
            }
        }
    }

    /// Cycles through many connections. Some have a request in flight, and most are idle.
    fn run_connection_pool(&self) -> DrainStats {
        let mut stats = DrainStats::default();
        let mut clients: Vec<_> = (0..POOL_CONNECTIONS).map(|_| self.connect(&mut stats)).collect();
        let mut sent_during_shutdown = vec![None; POOL_CONNECTIONS];
        let mut has_answered = vec![false; POOL_CONNECTIONS];
        for step in 0.. {
            let (to_ask, to_hear) = (
                step % POOL_CONNECTIONS,
                (step + POOL_CONNECTIONS - POOL_IN_FLIGHT) % POOL_CONNECTIONS,
            );
            if let Some(client) = &mut clients[to_ask] {
                sent_during_shutdown[to_ask] = Some(self.is_shutting_down.load(Ordering::SeqCst));
                client
                    .send(format_get_request(&TargetRouter::Plain(to_ask).host(), PATH).as_bytes());
            }
            if let (Some(client), Some(was_shutting_down)) =
                (&mut clients[to_hear], sent_during_shutdown[to_hear].take())
            {
                match self.check_response(
                    client,
                    TargetRouter::Plain(to_hear),
                    was_shutting_down,
                    &mut stats,
                ) {
                    Ok(true) => has_answered[to_hear] = true,
                    Ok(false) => clients[to_hear] = None,
                    Err(failure) => {
                        self.record_request_error(failure, has_answered[to_hear], &mut stats);
                        clients[to_hear] = None;
                    }
                }
            }
            if step % POOL_CONNECTIONS == 0 && clients.iter().all(Option::is_none) {
                break;
            }
        }
        stats
    }

    /// Sends a request that starts before the signal and completes long after it.
    fn send_across_shutdown(&self, ready: &Barrier, begin: &str, end: &str) -> DrainStats {
        let mut stats = DrainStats::default();
        let mut client = RawClientConnection::connect(self.address);
        if let Ok(client) = &mut client {
            client.send(begin.as_bytes());
        }
        ready.wait();
        let exchange = || {
            let mut client = client?;
            while !self.is_shutting_down.load(Ordering::SeqCst) {
                thread::sleep(Duration::from_millis(1));
            }
            thread::sleep(IN_FLIGHT_TIME);
            client.send(end.as_bytes());
            let response = client.read_response()?;
            ensure!(response.status == 200, "status {}: {:?}", response.status, response.body);
            anyhow::Ok(())
        };
        match exchange() {
            Ok(()) => stats.record_response(true),
            Err(error) => {
                stats.failures.push(format!("request in flight during the signal: {error:#}"))
            }
        }
        stats
    }

    /// Connects; `None` once the listener is closed.
    fn connect(&self, stats: &mut DrainStats) -> Option<RawClientConnection> {
        match RawClientConnection::connect(self.address) {
            Ok(client) => return Some(client),
            Err(error)
                if error.kind() == ErrorKind::ConnectionRefused
                    && self.is_shutting_down.load(Ordering::SeqCst) =>
            {
                stats.refused_connections += 1;
            }
            Err(error) => stats.failures.push(format!("connecting: {error}")),
        }
        None
    }

    /// Reads and checks a response. Returns `true` if the connection stays open.
    fn check_response(
        &self,
        client: &mut RawClientConnection,
        target: TargetRouter,
        was_shutting_down: bool,
        stats: &mut DrainStats,
    ) -> Result<bool, RequestError> {
        let response = client.read_response()?;
        stats.record_response(was_shutting_down);
        if let Err(error) = self.checker.check(target, 0, &response) {
            stats.failures.push(format!("{error:#}"));
        }
        Ok(!response.closes_connection)
    }

    /// Distinguishes a race with the close of an idle connection from a lost request.
    fn record_request_error(&self, failure: RequestError, is_reused: bool, stats: &mut DrainStats) {
        let is_ending = self.is_shutting_down.load(Ordering::SeqCst);
        match failure {
            RequestError::Ended if is_reused && is_ending => stats.close_races += 1,
            RequestError::Reset if is_reused && is_ending => stats.reset_races += 1,
            failure => {
                let connection = if is_reused { "reused" } else { "new" };
                stats.failures.push(format!("on a {connection} connection: {failure}"));
            }
        }
    }
}

impl DrainStats {
    fn record_response(&mut self, was_shutting_down: bool) {
        self.response_count += 1;
        self.responses_after_signal += u64::from(was_shutting_down);
    }
}

impl Sum for DrainStats {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |mut sum, mut stats| {
            sum.response_count += stats.response_count;
            sum.responses_after_signal += stats.responses_after_signal;
            sum.refused_connections += stats.refused_connections;
            sum.close_races += stats.close_races;
            sum.reset_races += stats.reset_races;
            sum.failures.append(&mut stats.failures);
            sum
        })
    }
}

impl fmt::Display for DrainStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "  {} responses, {} of them to requests sent after SIGTERM, {} failed; {} connections \
             refused after shutdown\n  requests that raced with the close of an idle connection: {} \
             got a clean close, {} a reset",
            self.response_count,
            self.responses_after_signal,
            self.failures.len(),
            self.refused_connections,
            self.close_races,
            self.reset_races
        )
    }
}

fn format_get_request(host: &str, path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n")
}

const STEADY_CLIENTS: usize = 4;
const SLOW_CLIENTS: usize = 8;
const POOL_CONNECTIONS: usize = 300;
/// Number of those connections with a request in flight at any time.
const POOL_IN_FLIGHT: usize = 60;
/// Time for requests to reach the upstream servers; far less than [`SLOW_RESPONSE_DELAY`].
const IN_FLIGHT_TIME: Duration = Duration::from_millis(200);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
