//! Runs the phases of a transaction: small inputs on the worker, large ones on other threads.
//!
//! A request body is in memory only while a phase runs on it.

use std::io;
use std::sync::LazyLock;

use bytes::Bytes;
use exchange::Exchange;
use spool::SpooledBody;
use util::memory_pressure::pool_bytes;
use waf::{Intervention, Transaction, UNPARSED_BYTES_MAX};

use crate::shared::cpu_work_limit::{
    BlockingPool, CPU_POOL, QUEUE_CAPACITY, run_in_turn, threads_max,
};
use crate::shared::fair_semaphore::{FairSemaphore, Requester, Turn};

/// A transaction between its phases.
pub(super) struct Inspection {
    pub(super) transaction: Transaction,
    /// The request body and its inspected length, if a rule of a later phase reads it.
    request_body: Option<(SpooledBody, usize)>,
    /// The size of the request head, which phases 1 and 2 both read.
    head_bytes: usize,
    lane: &'static Lane,
    requester: Requester,
}

/// Why an inspection ended early.
pub(super) enum Stop {
    Denied(Box<Inspection>, Intervention),
    /// The inspection panicked.
    Lost,
}

pub(super) type Outcome = Result<Box<Inspection>, Stop>;

/// The threads and the queue for large inspections.
struct Lane {
    pool: &'static LazyLock<BlockingPool>,
    /// Bounds the number of large bodies in memory, whatever the number of cores.
    large_body_permits: FairSemaphore,
}

/// Larger heads and bodies are inspected off the worker. At this size, the worst case takes ten
/// milliseconds.
const INLINE_BYTES_MAX: usize = 4 << 10;
const LARGE_BODY_BYTES_MIN: usize = 64 << 10;
const LARGE_BODIES_MAX: usize = 4;
const DETECTION_QUEUE_CAPACITY: usize = 256;

static FOREGROUND: Lane = Lane {
    pool: &CPU_POOL,
    large_body_permits: FairSemaphore::new(LARGE_BODIES_MAX, QUEUE_CAPACITY),
};
/// Detection has its own queue, so that no request ever waits behind it.
static BACKGROUND: Lane = Lane {
    pool: &DETECTION_POOL,
    large_body_permits: FairSemaphore::new(LARGE_BODIES_MAX, DETECTION_QUEUE_CAPACITY),
};
static DETECTION_POOL: LazyLock<BlockingPool> =
    LazyLock::new(|| BlockingPool::new(threads_max(), DETECTION_QUEUE_CAPACITY));

impl Inspection {
    pub(super) fn new(transaction: Transaction, exchange: &Exchange) -> Box<Self> {
        let requester = Requester::of(exchange);
        let head_bytes = transaction.stored_bytes();
        Box::new(Self { transaction, request_body: None, head_bytes, lane: &FOREGROUND, requester })
    }

    /// Declares that no request waits for the remaining phases.
    pub(super) fn move_to_background(&mut self) {
        self.lane = &BACKGROUND;
    }

    /// Returns `true` if a phase with this much new input runs at once, on the worker.
    pub(super) fn is_inline(&self, bytes: usize) -> bool {
        bytes + self.retained_body_bytes() <= INLINE_BYTES_MAX
    }

    /// Runs phase 1.
    pub(super) async fn inspect_request_head(self: Box<Self>) -> Outcome {
        let bytes = self.head_bytes;
        self.run_phase(bytes, |inspection| inspection.transaction.on_request_head()).await
    }

    /// Runs phase 2 without a body.
    pub(super) async fn inspect_without_body(self: Box<Self>) -> Outcome {
        let bytes = self.head_bytes;
        self.run_phase(bytes, move |inspection| {
            let intervention = inspection.transaction.on_request_body(b"");
            if bytes > INLINE_BYTES_MAX {
                inspection.release_request_body(intervention.is_some());
            }
            intervention
        })
        .await
    }

    /// Runs phase 2 on a body, or on its first `prefix` bytes. Then it releases the body.
    pub(super) async fn inspect_request_body(
        mut self: Box<Self>,
        body: SpooledBody,
        prefix: Option<usize>,
    ) -> Outcome {
        for (name, value) in body.trailers().into_iter().flat_map(|trailers| trailers.iter()) {
            self.transaction.add_request_trailer(name.as_str(), value.as_bytes());
        }
        let length = usize::try_from(body.length()).unwrap_or(usize::MAX);
        let length = prefix.map_or(length, |prefix| prefix.min(length));
        // A worker never reads a file.
        let bytes = if body.is_in_memory() { length } else { length.max(LARGE_BODY_BYTES_MIN) };
        let bytes = bytes.max(self.head_bytes);
        self.run_phase(bytes, move |inspection| {
            let transaction = &mut inspection.transaction;
            let Ok(data) = load_body(&body, length, transaction) else {
                return transaction.on_not_inspected();
            };
            let intervention = match prefix {
                Some(_) => transaction.on_partial_request_body(&data),
                None => transaction.on_request_body_start(&data, length),
            };
            let length = data.len();
            if length > 0 && transaction.reads_request_body_later() {
                inspection.request_body = Some((body, length));
            }
            inspection.release_request_body(intervention.is_some());
            intervention
        })
        .await
    }

    /// Runs a response phase on `bytes` of new input.
    pub(super) async fn run_response_phase(
        self: Box<Self>,
        bytes: usize,
        phase: impl FnOnce(&mut Transaction) -> Option<Intervention> + Send + 'static,
    ) -> Outcome {
        let bytes = bytes + self.retained_body_bytes();
        self.run_phase(bytes, |inspection| {
            let Some((body, length)) = &inspection.request_body else {
                return phase(&mut inspection.transaction);
            };
            let Ok(data) = body.read_blocking(*length) else {
                return inspection.transaction.on_not_inspected();
            };
            inspection.transaction.restore_request_body(&data);
            let intervention = phase(&mut inspection.transaction);
            inspection.release_request_body(intervention.is_some());
            intervention
        })
        .await
    }

    /// Turns the result of a phase that ran on the worker into an outcome.
    pub(super) fn into_outcome(self: Box<Self>, intervention: Option<Intervention>) -> Outcome {
        match intervention {
            Some(intervention) => Err(Stop::Denied(self, intervention)),
            None => Ok(self),
        }
    }

    /// Frees the values of the request body. After a denial, only logging still needs them.
    fn release_request_body(&mut self, is_denied: bool) {
        if is_denied {
            self.transaction.on_logging();
        }
        self.transaction.release_request_body();
    }

    fn retained_body_bytes(&self) -> usize {
        match &self.request_body {
            Some((body, length)) if body.is_in_memory() => *length,
            Some((_, length)) => LARGE_BODY_BYTES_MIN.max(*length),
            None => 0,
        }
    }

    async fn run_phase(
        mut self: Box<Self>,
        bytes: usize,
        phase: impl FnOnce(&mut Self) -> Option<Intervention> + Send + 'static,
    ) -> Outcome {
        if bytes <= INLINE_BYTES_MAX {
            let intervention = phase(&mut self);
            return self.into_outcome(intervention);
        }
        // Boxed, because every request would otherwise carry the size of this future.
        Box::pin(self.run_on_thread(bytes, phase)).await
    }

    async fn run_on_thread(
        mut self: Box<Self>,
        bytes: usize,
        phase: impl FnOnce(&mut Self) -> Option<Intervention> + Send + 'static,
    ) -> Outcome {
        let Some((turn, memory_turn)) = self.lane.wait_for_turn(self.requester, bytes).await else {
            let intervention = self.transaction.on_not_inspected();
            return self.into_outcome(intervention);
        };
        let job = run_in_turn(turn, move || {
            let _memory_turn = memory_turn;
            // A running inspection cannot be aborted. The body and growing buffers are extra.
            self.transaction.limit_memory(util::memory_pressure::free_memory() / 3);
            let intervention = phase(&mut self);
            self.into_outcome(intervention)
        });
        job.await.unwrap_or(Err(Stop::Lost))
    }
}

impl Lane {
    /// Waits for a thread, and before that for the memory of a large input. Returns `None` if a
    /// queue refuses the requester.
    async fn wait_for_turn(
        &'static self,
        requester: Requester,
        bytes: usize,
    ) -> Option<(Turn, Option<Turn>)> {
        let mut memory_turn = None;
        if bytes >= LARGE_BODY_BYTES_MIN {
            let permits = permit_count(bytes, pool_bytes(16, 128 << 20));
            memory_turn = Some(self.large_body_permits.acquire(requester, permits).await?);
        }
        Some((self.pool.wait_for_turn(requester).await?, memory_turn))
    }
}

/// Returns the permits that an inspection takes, so that concurrent ones fit into `lane_bytes`. One
/// that does not fit runs alone. A parsed body can take 64 times its size, but rarely 32 MiB.
fn permit_count(body_bytes: usize, lane_bytes: usize) -> usize {
    let needed_bytes = body_bytes.saturating_mul(64).min(32 << 20);
    (LARGE_BODIES_MAX * needed_bytes).div_ceil(lane_bytes.max(1)).min(LARGE_BODIES_MAX)
}

/// Reads as much of a body of `length` bytes as the rules inspect.
fn load_body(body: &SpooledBody, length: usize, transaction: &Transaction) -> io::Result<Bytes> {
    let start = body.read_blocking(length.min(UNPARSED_BYTES_MAX))?;
    if start.len() == length || transaction.ignores_request_body_after(&start) {
        return Ok(start);
    }
    drop(start);
    if length > util::memory_pressure::free_memory() / 4 {
        return Err(io::ErrorKind::OutOfMemory.into());
    }
    body.read_blocking(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_memory_limit_allows_fewer_concurrent_inspections_of_large_bodies() {
        let counts = |lane_bytes| {
            [64 << 10, 256 << 10, 12 << 20].map(|bytes| permit_count(bytes, lane_bytes))
        };
        assert_eq!([128 << 20, 32 << 20, 8 << 20].map(counts), [[1, 1, 1], [1, 2, 4], [2, 4, 4]]);
    }
}
