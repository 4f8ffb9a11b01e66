//! The kinds of requests in the load, and the pacing of the long ones.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

/// How long a client waits for each step of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const UPLOAD_CHUNK: &[u8] = &[b'x'; 8192];
const TICK: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum RequestKind {
    Http1New,
    Http1Reused,
    Http1Slow,
    Http1Upload,
    Http2New,
    Http2Reused,
    Http2Slow,
    Http2Upload,
    WebSocket,
}

impl RequestKind {
    pub(super) fn is_quick(self) -> bool {
        matches!(self, Self::Http1New | Self::Http1Reused | Self::Http2New | Self::Http2Reused)
    }

    /// Returns `true` if the request uses an HTTP/2 connection that stays open.
    pub(super) fn is_multiplexed(self) -> bool {
        matches!(self, Self::Http2Reused | Self::Http2Slow | Self::Http2Upload)
    }
}

/// The schedule of an upload's chunks or a WebSocket's messages.
#[derive(Clone, Copy)]
pub(super) struct Pacing<'a> {
    pub(super) duration: Duration,
    /// Completes the transfer early, at the end of the load.
    pub(super) is_stopping: &'a AtomicBool,
}

impl Pacing<'_> {
    /// Yields at once, and then after each [`TICK`] until the transfer should end.
    pub(super) fn ticks(self) -> impl Iterator<Item = ()> {
        let start = Instant::now();
        std::iter::once(()).chain(std::iter::from_fn(move || {
            thread::sleep(TICK);
            let is_stopping = self.is_stopping.load(Ordering::Relaxed);
            (start.elapsed() < self.duration && !is_stopping).then_some(())
        }))
    }
}

pub(super) struct AppResponse {
    pub(super) status: u16,
    pub(super) body: String,
    /// The size of the request's body.
    pub(super) sent_bytes: usize,
}

impl AppResponse {
    /// Returns the application's version. Fails unless it has received the whole request.
    pub(super) fn into_version(self) -> Result<String> {
        ensure!(self.status == 200, "status {}", self.status);
        let field = |prefix: &str| {
            let value = self.body.split_whitespace().find_map(|word| word.strip_prefix(prefix));
            value.context("the response is not from the application")
        };
        let received: usize = field("received=")?.parse()?;
        ensure!(received == self.sent_bytes, "{received} of {} bytes arrived", self.sent_bytes);
        Ok(field("version=")?.to_owned())
    }
}
