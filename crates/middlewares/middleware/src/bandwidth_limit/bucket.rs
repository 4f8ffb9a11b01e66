//! Token buckets of bytes. As in `rateLimit`, a bucket is the time at which it is full again.
//!
//! A reservation may overdraw the bucket, and then waits until its debt is repaid. So transfers
//! take turns in the order of their reservations, on any worker, without a queue or a lock.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::counter_table::CounterTable;
use exchange::{ByteBucket, ByteGrant};

use crate::rate_limit::EvictFullestFirst;
use crate::shared::source_criterion::SourceKey;

/// The buckets of one limiter in one direction. Times are nanoseconds since `started_at`.
pub(super) struct BucketTable {
    bytes_per_second: u64,
    /// The refill time of a whole bucket.
    capacity: u64,
    started_at: Instant,
    full_at_by_source: CounterTable<SourceKey, EvictFullestFirst>,
}

struct Bucket {
    table: Arc<BucketTable>,
    state: BucketState,
}

enum BucketState {
    Shared(SourceKey),
    Private { full_at: Cell<u64> },
}

impl BucketTable {
    /// Creates a table of full buckets. The rate must be positive.
    pub(super) fn new(bytes_per_second: u64, burst_bytes: u64) -> Arc<Self> {
        let started_at = Instant::now();
        let clock = move || started_at.elapsed().as_nanos() as u64;
        Arc::new(Self {
            bytes_per_second,
            capacity: refill_time(burst_bytes, bytes_per_second).max(CAPACITY_MIN),
            started_at,
            full_at_by_source: CounterTable::new(SOURCES_MAX, EvictFullestFirst::new(clock)),
        })
    }

    /// Returns the bucket of a source, or without one, a new bucket for a single transfer.
    pub(super) fn bucket(self: &Arc<Self>, source: Option<SourceKey>) -> Rc<dyn ByteBucket> {
        let state = match source {
            Some(source) => BucketState::Shared(source),
            None => BucketState::Private { full_at: Cell::new(0) },
        };
        Rc::new(Bucket { table: Arc::clone(self), state })
    }

    /// Returns the size of one turn. Turns shrink in a long queue, so that each comes sooner.
    fn turn_bytes(&self, queue_time: u64) -> usize {
        let full = (self.bytes_per_second / TURNS_PER_SECOND).clamp(1, TURN_BYTES_MAX);
        let shrunk = full * SHORT_QUEUE_TIME / queue_time.max(SHORT_QUEUE_TIME);
        shrunk.max(full.min(SHRUNK_TURN_BYTES_MIN)) as usize
    }
}

impl Bucket {
    fn update(&self, mut change: impl FnMut(u64) -> u64) {
        match &self.state {
            BucketState::Shared(source) => {
                self.table.full_at_by_source.update(source, |full_at| Some(change(full_at)));
            }
            BucketState::Private { full_at } => full_at.set(change(full_at.get())),
        }
    }
}

impl ByteBucket for Bucket {
    fn reserve(&self, wanted: usize, now: Instant) -> ByteGrant {
        let table = &*self.table;
        let now = now.saturating_duration_since(table.started_at).as_nanos() as u64;
        let debt = |full_at: u64| full_at.saturating_sub(now + table.capacity);
        let mut grant = ByteGrant::default();
        self.update(|full_at| {
            let bytes = wanted.min(table.turn_bytes(debt(full_at)));
            let full_at = full_at.max(now) + refill_time(bytes as u64, table.bytes_per_second);
            grant = ByteGrant { bytes, wait: Duration::from_nanos(debt(full_at)) };
            full_at
        });
        grant
    }

    fn refund(&self, bytes: usize) {
        let time = refill_time(bytes as u64, self.table.bytes_per_second);
        self.update(|full_at| full_at.saturating_sub(time));
    }
}

fn refill_time(bytes: u64, bytes_per_second: u64) -> u64 {
    let time = (u128::from(bytes) * u128::from(SECOND)).div_ceil(u128::from(bytes_per_second));
    time.min(REFILL_TIME_MAX) as u64
}

const SECOND: u64 = 1_000_000_000;
/// A transfer whose timer fires this late still catches up.
const CAPACITY_MIN: u64 = SECOND / 20;
/// 36 years, so that no sum overflows.
const REFILL_TIME_MAX: u128 = 1 << 60;
const TURNS_PER_SECOND: u64 = 50;
const TURN_BYTES_MAX: u64 = 64 << 10;
const SHORT_QUEUE_TIME: u64 = SECOND / 10;
/// Less is not worth a packet.
const SHRUNK_TURN_BYTES_MIN: u64 = 1 << 10;
/// About 12 MiB when the table is full.
const SOURCES_MAX: usize = 131_072;
