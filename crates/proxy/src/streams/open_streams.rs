//! hot path
//!
//! The streams that a connection has under way, how much it may have, and when it is to end.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use crate::settings::HttpSettings;
use crate::streams::flood::Bucket;

/// How many heads of the size that one may have a connection holds unpacked: a byte on the wire
/// can stand for thousands.
const HEADS_MAX: usize = 4;
/// Added to that for each stream that a connection may have: a small limit for heads does not limit
/// the number of usual ones.
const HEAD_USUAL: usize = 4 * 1024;
/// Time for a client to react to the announced end of the connection.
const LEAVE_WAIT: Duration = Duration::from_secs(1);

/// The state of a connection that its streams share, whatever version of HTTP it speaks.
pub(crate) struct OpenStreams {
    started: Instant,
    requests: Cell<u64>,
    /// Streams under way, and since when there are none.
    active: Cell<usize>,
    idle_since: Cell<Instant>,
    /// Bytes of the heads of streams under way.
    head_bytes: Cell<usize>,
    broken_streams: RefCell<Bucket>,
    is_flooded: Cell<bool>,
    /// When the client was told that the connection ends.
    leaving_since: Cell<Option<Instant>>,
}

impl OpenStreams {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            started: now,
            requests: Cell::new(0),
            active: Cell::new(0),
            idle_since: Cell::new(now),
            head_bytes: Cell::new(0),
            broken_streams: RefCell::new(Bucket::of_broken_streams(now)),
            is_flooded: Cell::new(false),
            leaving_since: Cell::new(None),
        }
    }

    pub(crate) fn count_request(&self) {
        self.requests.set(self.requests.get() + 1);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.active.get() == 0
    }

    pub(super) fn enter(&self) {
        self.active.set(self.active.get() + 1);
    }

    /// Counts a stream and its head no more. Tells whether it was the last.
    pub(super) fn leave(&self, head_bytes: usize, now: Instant) -> bool {
        self.head_bytes.set(self.head_bytes.get() - head_bytes);
        let active = self.active.get() - 1;
        self.active.set(active);
        if active == 0 {
            self.idle_since.set(now);
        }
        active == 0
    }

    /// Counts the head of a request among those that are held.
    pub(super) fn hold(&self, head_bytes: usize) {
        self.head_bytes.set(self.head_bytes.get() + head_bytes);
    }

    /// Tells whether the newest stream may begin. For the client a stream is over as soon as it is
    /// reset; here it counts until what it began has ended.
    pub(super) fn has_room(&self, settings: &HttpSettings, now: Instant) -> bool {
        let streams_max = settings.http2.concurrent_streams_max as usize;
        let head_bytes_max = settings
            .head_bytes_max
            .saturating_mul(HEADS_MAX)
            .saturating_add(streams_max.saturating_mul(HEAD_USUAL));
        let is_late = self
            .leaving_since
            .get()
            .is_some_and(|since| now.saturating_duration_since(since) > LEAVE_WAIT);
        !is_late
            && self.active.get() <= streams_max.saturating_mul(2)
            && self.head_bytes.get() <= head_bytes_max
    }

    /// Counts a stream that ended without its response; `false`: that was one too many.
    pub(super) fn note_broken(&self, now: Instant) -> bool {
        let is_bearable = self.broken_streams.borrow_mut().add(now);
        if !is_bearable {
            self.is_flooded.set(true);
        }
        is_bearable
    }

    /// A stream with its response makes up for one without.
    pub(super) fn note_answered(&self) {
        self.broken_streams.borrow_mut().give_back();
    }

    /// Tells whether too many streams ended without their response.
    pub(crate) fn is_flooded(&self) -> bool {
        self.is_flooded.get()
    }

    /// Takes note that the client was told of the end.
    pub(crate) fn begin_leaving(&self, now: Instant) {
        self.leaving_since.set(Some(now));
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving_since.get().is_some()
    }

    /// When the connection ends after the client was told, unless that sends something.
    pub(crate) fn last_call(&self, blocked_since: Option<Instant>) -> Option<Instant> {
        // It may have to read the end of a response before it hears of it.
        let is_quiet = self.is_idle() && blocked_since.is_none();
        Some(self.leaving_since.get().filter(|_| is_quiet)? + LEAVE_WAIT)
    }

    /// Tells whether a client is to open no more streams, for what the entry point's settings say.
    pub(crate) fn shall_leave(
        &self,
        settings: &HttpSettings,
        blocked_since: Option<Instant>,
        now: Instant,
    ) -> bool {
        settings.keep_alive_requests_max.is_some_and(|max| self.requests.get() >= max)
            || self.aged_at(settings).is_some_and(|aged| aged <= now)
            || self.idle_deadline(settings, blocked_since).is_some_and(|deadline| deadline <= now)
    }

    /// When to ask the next time whether it shall leave.
    pub(crate) fn next_look(
        &self,
        settings: &HttpSettings,
        blocked_since: Option<Instant>,
    ) -> Option<Instant> {
        let idle = self.idle_deadline(settings, blocked_since);
        [idle, self.aged_at(settings)].into_iter().flatten().min()
    }

    fn aged_at(&self, settings: &HttpSettings) -> Option<Instant> {
        let max = settings.keep_alive_time_max.filter(|_| self.requests.get() > 0)?;
        Some(self.started + max)
    }

    fn idle_deadline(
        &self,
        settings: &HttpSettings,
        blocked_since: Option<Instant>,
    ) -> Option<Instant> {
        let limit = settings.idle_timeout.filter(|_| self.is_idle())?;
        // The end of a response may still be on its way.
        let since = blocked_since.max(Some(self.idle_since.get()))?;
        Some(since + limit)
    }
}
