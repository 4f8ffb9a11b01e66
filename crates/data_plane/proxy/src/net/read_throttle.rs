//! hot path
//!
//! Slows the reads of a multiplexed upstream connection while memory is nearly gone.
//!
//! Its streams have credit that cannot be revoked. At full speed, their data would fill the memory
//! before the aborted ones have had their turn to end.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::time::{Sleep, sleep};
use util::memory_pressure::MemoryPressure;

use crate::coarse_clock::TICK;

#[derive(Default)]
pub(crate) struct ReadThrottle {
    /// The connection's total at the last pause.
    bytes_at_pause: usize,
    pause: Option<Pin<Box<Sleep>>>,
}

impl ReadThrottle {
    /// Resolves when the connection, which has read `total_bytes` so far, may read again.
    #[inline]
    pub(crate) fn poll_ready(&mut self, total_bytes: usize, context: &mut Context<'_>) -> Poll<()> {
        if MemoryPressure::AbortRequests.is_reached()
            && total_bytes - self.bytes_at_pause > BYTES_PER_TICK
        {
            ready!(self.pause.get_or_insert_with(|| Box::pin(sleep(TICK))).as_mut().poll(context));
            *self = Self { bytes_at_pause: total_bytes, pause: None };
        }
        Poll::Ready(())
    }
}

const BYTES_PER_TICK: usize = 32 << 10;
