//! hot path
//!
//! Slows the reads of a multiplexed upstream connection while memory is nearly gone.
//!
//! Its streams have credit that cannot be revoked. At full speed, their data would fill the memory
//! before the streams have had their turn to pass it on.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use tokio::time::{Duration, Instant, Sleep, sleep_until};

#[derive(Default)]
pub(crate) struct ReadThrottle {
    /// The connection's total at the last pause.
    bytes_at_pause: usize,
    pause: Option<Pin<Box<Sleep>>>,
}

impl ReadThrottle {
    pub(crate) fn set_active(is_active: bool) {
        IS_ACTIVE.store(is_active, Relaxed);
    }

    /// Resolves when the connection, which has read `total_bytes` so far, may read again.
    #[inline]
    pub(crate) fn poll_ready(&mut self, total_bytes: usize, context: &mut Context<'_>) -> Poll<()> {
        let read_bytes = total_bytes - self.bytes_at_pause;
        if IS_ACTIVE.load(Relaxed) && read_bytes > TURN_BYTES {
            ready!(self.pause.get_or_insert_with(|| await_turn(read_bytes)).as_mut().poll(context));
            *self = Self { bytes_at_pause: total_bytes, pause: None };
        }
        Poll::Ready(())
    }
}

/// All connections of a worker share one rate.
#[cold]
fn await_turn(read_bytes: usize) -> Pin<Box<Sleep>> {
    let now = Instant::now();
    let start = LAST_TURN_AT.get().map_or(now, |last| last.max(now));
    // The first pause also sees all that was read before the shortage.
    let turn_at = start + TURN_TIME * (read_bytes / TURN_BYTES).min(8) as u32;
    LAST_TURN_AT.set(Some(turn_at));
    Box::pin(sleep_until(turn_at))
}

static IS_ACTIVE: AtomicBool = AtomicBool::new(false);

thread_local! {
    static LAST_TURN_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

const TURN_BYTES: usize = 4 << 10;
const TURN_TIME: Duration = Duration::from_millis(2);
