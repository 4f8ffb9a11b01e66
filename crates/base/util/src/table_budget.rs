//! One memory budget for the tables that clients can grow, such as rate limit buckets and bans.
//!
//! An insertion always succeeds, and only reports its size. When the reports add up to the budget,
//! the [`TableTrimmer`] measures all tables and evicts, on a thread of its own. So no request waits
//! for a sweep, and an idle table also gives up its memory.

use std::ops::Deref;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock, Weak};

use crate::memory_pressure::pool_bytes;

/// A table whose keys come from clients. Each method may scan the whole table.
pub trait ClientTable: Send + Sync + 'static {
    fn used_bytes(&self) -> usize;

    /// Returns the part of `used_bytes` that active bans need.
    fn ban_bytes(&self) -> usize {
        0
    }

    /// Removes the entries that have no effect.
    fn remove_expired(&self) {}

    /// Evicts the least valuable entries. Those that are in use stay, even above `bytes`.
    fn shrink_to(&self, bytes: usize);
}

/// A table that counts against the budget, from its first growth until it is dropped.
#[derive(Default)]
pub struct BudgetedTable<T> {
    table: Arc<T>,
    is_registered: AtomicBool,
}

/// Keeps all tables within the budget. Without it, a table has only its own maximum.
pub struct TableTrimmer(Receiver<Message>);

enum Message {
    Register(Weak<dyn ClientTable>),
    Trim,
}

/// Returns the capacity of a list that does not multiply with the routers, such as a queue to
/// another node. It is outside the budget, and has a fixed share of the memory limit.
pub fn list_capacity(length_max: usize, entry_bytes: usize) -> usize {
    (pool_bytes(LIST_DIVISOR, usize::MAX) / entry_bytes).min(length_max)
}

impl<T: ClientTable> BudgetedTable<T> {
    pub fn new(table: T) -> Self {
        Self { table: Arc::new(table), is_registered: AtomicBool::new(false) }
    }

    /// Reports an insertion. Removals need no report, and an overestimate evicts nothing.
    pub fn record_growth(&self, bytes: usize) {
        let Some(trimmer) = TRIMMER.get() else { return };
        if try_set(&self.is_registered) {
            let _ = trimmer.send(Message::Register(Arc::<T>::downgrade(&self.table)));
        }
        add_to_estimate(bytes);
    }
}

impl<T> Deref for BudgetedTable<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.table
    }
}

impl TableTrimmer {
    /// Returns the trimmer of this process, on the first call.
    pub fn take() -> Option<Self> {
        let (sender, receiver) = channel();
        TRIMMER.set(sender).ok().map(|()| Self(receiver))
    }

    /// Blocks for the life of the process.
    pub fn run(self) {
        let mut tables: Vec<Weak<dyn ClientTable>> = Vec::new();
        for message in self.0 {
            if let Message::Register(table) = message {
                if tables.len() == tables.capacity() {
                    tables.retain(|table| table.strong_count() > 0);
                }
                tables.push(table);
                continue;
            }
            ESTIMATED_BYTES.store(0, Relaxed);
            // The gap to the budget spreads the cost of a scan over many insertions.
            let target_bytes = budget_bytes() / 8 * 7;
            let live_tables: Vec<_> = tables.iter().filter_map(Weak::upgrade).collect();
            let kept_bytes = trim(&live_tables, target_bytes);
            IS_TRIM_REQUESTED.store(false, Relaxed);
            add_to_estimate(kept_bytes);
        }
    }
}

/// Requests a trim if the estimate then exceeds the budget.
fn add_to_estimate(bytes: usize) {
    let estimate = ESTIMATED_BYTES.fetch_add(bytes, Relaxed).saturating_add(bytes);
    if estimate > budget_bytes()
        && try_set(&IS_TRIM_REQUESTED)
        && let Some(trimmer) = TRIMMER.get()
    {
        let _ = trimmer.send(Message::Trim);
    }
}

/// Removes expired entries, and then shrinks the largest tables to a common size. Returns the new
/// total, but at most `target_bytes`: entries in use must not cause one scan after another.
fn trim(tables: &[Arc<dyn ClientTable>], target_bytes: usize) -> usize {
    let measure = |table: &Arc<dyn ClientTable>| {
        table.remove_expired();
        let ban_bytes = table.ban_bytes();
        (ban_bytes, table.used_bytes().saturating_sub(ban_bytes))
    };
    let (bans, others): (Vec<_>, Vec<_>) = tables.iter().map(measure).unzip();
    let [ban_total, other_total]: [usize; 2] = [&bans, &others].map(|sizes| sizes.iter().sum());
    // Bans leave a quarter to the rest, or a flood of them would turn off all rate limits.
    let ban_room = ban_total.min(target_bytes - other_total.min(target_bytes / 4));
    let ban_max = fair_share(&bans, ban_room);
    let other_max = fair_share(&others, target_bytes - ban_room);
    for ((table, ban_bytes), other_bytes) in tables.iter().zip(bans).zip(others) {
        if ban_bytes > ban_max || other_bytes > other_max {
            table.shrink_to(ban_bytes.min(ban_max) + other_bytes.min(other_max));
        }
    }
    (ban_total + other_total).min(target_bytes)
}

/// Returns the highest cap on each size with which all of them fit in `room`.
fn fair_share(sizes: &[usize], mut room: usize) -> usize {
    let mut sizes = sizes.to_vec();
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let share = room / (sizes.len() - index);
        if *size > share {
            return share;
        }
        room -= size;
    }
    usize::MAX
}

fn budget_bytes() -> usize {
    pool_bytes(BUDGET_DIVISOR, usize::MAX)
}

/// Sets a flag, and returns `true` if it was clear. A set flag costs only a read.
fn try_set(flag: &AtomicBool) -> bool {
    !flag.load(Relaxed) && !flag.swap(true, Relaxed)
}

const BUDGET_DIVISOR: u64 = 8;
const LIST_DIVISOR: u64 = 32;

static TRIMMER: OnceLock<Sender<Message>> = OnceLock::new();
/// The total after the last trim, plus all growth since.
static ESTIMATED_BYTES: AtomicUsize = AtomicUsize::new(0);
static IS_TRIM_REQUESTED: AtomicBool = AtomicBool::new(false);

#[cfg(test)]
mod tests {
    use super::*;

    struct MockTable {
        used: AtomicUsize,
        bans: usize,
        expired: usize,
    }

    impl ClientTable for MockTable {
        fn used_bytes(&self) -> usize {
            self.used.load(Relaxed)
        }

        fn ban_bytes(&self) -> usize {
            self.bans
        }

        fn remove_expired(&self) {
            self.used.fetch_sub(self.expired, Relaxed);
        }

        fn shrink_to(&self, bytes: usize) {
            self.used.store(bytes, Relaxed);
        }
    }

    /// Trims tables to 100 bytes. Each is its size, and the parts for bans and expired entries.
    #[track_caller]
    fn check<const N: usize>(tables: [(usize, usize, usize); N], expected: [usize; N]) {
        let tables = tables.map(|(used, bans, expired)| {
            Arc::new(MockTable { used: used.into(), bans, expired }) as Arc<dyn ClientTable>
        });
        assert_eq!(trim(&tables, 100), expected.iter().sum());
        assert_eq!(tables.map(|table| table.used_bytes()), expected);
    }

    #[test]
    fn only_the_largest_tables_shrink() {
        check([(90, 0, 0), (5, 0, 0)], [90, 5]);
        check([(500, 0, 0), (10, 0, 0), (60, 0, 0)], [45, 10, 45]);
    }

    #[test]
    fn expired_entries_of_small_tables_go_first() {
        check([(90, 0, 0), (30, 0, 25), (30, 0, 30)], [90, 5, 0]);
    }

    #[test]
    fn bans_go_last_but_leave_room_for_other_tables() {
        check([(70, 70, 0), (60, 0, 0)], [70, 30]);
        check([(200, 60, 0), (60, 0, 0)], [80, 20]);
        check([(200, 200, 0), (5, 5, 0), (60, 0, 0)], [70, 5, 25]);
        check([(200, 200, 0), (10, 0, 0)], [90, 10]);
    }
}
