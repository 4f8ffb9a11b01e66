//! Open-loop load: requests start on a schedule, so a stalled one does not hide an outage.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::app::{ENDLESS_PATH, SLOW_DURATION};
use super::outcome::{Interruptions, Outcome, Sample};
use super::request::{Pacing, RequestKind};
use super::target::{LoadTarget, exchange_messages};

const INTERVAL: Duration = Duration::from_millis(50);
/// Its length is prime, so that round robin sends each kind to each server.
#[rustfmt::skip]
const PATTERN: [RequestKind; 23] = {
    use RequestKind::{
        Http1New, Http1Reused, Http1Slow, Http1Upload, Http2New, Http2Reused, Http2Slow,
        Http2Upload, WebSocket,
    };
    [
        Http1Slow, Http1New, Http2Reused, Http1Reused,
        Http2Upload, Http2New, Http2Reused, Http1Reused,
        WebSocket, Http1New, Http2Reused, Http1Reused,
        Http2Slow, Http2New, Http2Reused, Http1Reused,
        Http1Upload, Http1New, Http2Reused, Http1Reused,
        Http1Slow, Http1New, Http2New,
    ]
};
const LEAD_TIME: Duration = Duration::from_secs(4);
const READY_TIMEOUT: Duration = Duration::from_secs(90);
const READY_STREAK: usize = 20;

pub(super) struct Load {
    targets: Vec<LoadTarget>,
    transfers: Transfers,
}

/// The length of uploads and WebSockets. Every graceful shutdown waits for them.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Transfers {
    /// As long as a slow request.
    Short,
    /// This long. One more WebSocket stays open throughout.
    Long(Duration),
}

impl Load {
    /// Parses one target per line.
    pub(super) fn new(targets: &str, transfers: Transfers) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let parse = |line| {
            LoadTarget::parse(line, runtime.handle()).with_context(|| format!("target {line}"))
        };
        let targets = targets.lines().map(parse).collect::<Result<_>>()?;
        thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
        Ok(Self { targets, transfers })
    }

    /// Waits until every target responds consistently.
    pub(super) fn await_ready(&self) -> Result<()> {
        let start = Instant::now();
        for target in &self.targets {
            let probe = |turn| target.get("/", turn)?.into_version().map(drop);
            while let Err(error) = (0..READY_STREAK).try_for_each(probe) {
                ensure!(start.elapsed() < READY_TIMEOUT, "{} is not ready: {error:#}", target.host);
                thread::sleep(Duration::from_millis(500));
            }
        }
        Ok(())
    }

    /// Sends requests before and during an action, and quick ones for `tail_time` after it.
    pub(super) fn run_during(
        &self,
        tail_time: Duration,
        action: impl FnOnce() -> Result<()> + Send,
    ) -> Result<Outcome> {
        let start = Instant::now();
        let (sender, samples) = std::sync::mpsc::channel();
        let is_stopping = &AtomicBool::new(false);
        let interruptions = thread::scope(|scope| {
            let action = scope.spawn(|| {
                thread::sleep(LEAD_TIME);
                action()
            });
            let endless = (self.transfers != Transfers::Short)
                .then(|| scope.spawn(|| self.keep_websocket_open(is_stopping)));
            let start_request = |(target, kind, turn)| {
                let sender = &sender;
                let sample = move || self.sample(target, kind, turn, start, is_stopping);
                scope.spawn(move || sender.send(sample()).is_ok());
                thread::sleep(INTERVAL);
            };
            self.schedule().take_while(|_| !action.is_finished()).for_each(start_request);
            // Counted, not timed: a stalled machine must not shorten the tail.
            let count = tail_time.div_duration_f64(INTERVAL) as usize;
            self.schedule()
                .filter(|(_, kind, _)| kind.is_quick())
                .take(count)
                .for_each(start_request);
            is_stopping.store(true, Ordering::Relaxed);
            join(action).map(|()| endless.map(join).unwrap_or_default())
        })?;
        self.targets.iter().for_each(LoadTarget::close_connections);
        let mut samples: Vec<Sample> = samples.try_iter().collect();
        samples.sort_by_key(|sample| sample.sent_at);
        Ok(Outcome { samples, interruptions })
    }

    /// Yields each request's target, kind, and number within its target.
    fn schedule(&self) -> impl Iterator<Item = (&LoadTarget, RequestKind, usize)> {
        let turns = PATTERN.into_iter().cycle().enumerate();
        turns.flat_map(|(turn, kind)| self.targets.iter().map(move |target| (target, kind, turn)))
    }

    fn sample(
        &self,
        target: &LoadTarget,
        kind: RequestKind,
        turn: usize,
        start: Instant,
        is_stopping: &AtomicBool,
    ) -> Sample {
        let duration = match (kind, self.transfers) {
            _ if kind.is_quick() => Duration::ZERO,
            (RequestKind::Http1Slow | RequestKind::Http2Slow, _) | (_, Transfers::Short) => {
                SLOW_DURATION
            }
            (_, Transfers::Long(duration)) => duration,
        };
        let sent_at = start.elapsed();
        let result = target.fetch(kind, turn, Pacing { duration, is_stopping });
        let version = result.map_err(|error| format!("{error:#}"));
        Sample { kind, sent_at, due_at: sent_at + duration, ended_at: start.elapsed(), version }
    }

    /// Holds a WebSocket that outlasts every grace period, and reconnects as a web page would.
    fn keep_websocket_open(&self, is_stopping: &AtomicBool) -> Interruptions {
        let pacing = Pacing { duration: Duration::MAX, is_stopping };
        let mut interruptions = Interruptions::default();
        for (turn, ()) in pacing.ticks().enumerate() {
            let Ok(socket) = self.targets[0].open_websocket(ENDLESS_PATH, turn) else { continue };
            let Err(error) = exchange_messages(socket, pacing) else { break };
            match error.downcast_ref().map(io::Error::kind) {
                Some(io::ErrorKind::WouldBlock) => interruptions.timeouts += 1,
                _ => interruptions.closes += 1,
            }
        }
        interruptions
    }
}

fn join<T>(thread: ScopedJoinHandle<T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
