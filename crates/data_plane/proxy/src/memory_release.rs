//! Returns memory to the system: freed pages after load, and also cache entries under pressure.
//!
//! The allocator purges freed pages only during later allocations. An idle worker makes none, and
//! under pressure the monitor must see the effect of a step at once.

use std::cell::Cell;
use std::time::Duration;

use cache::shrinkable_caches;
use tokio::time::sleep;
use util::memory_pressure::MemoryPressure;

use crate::coarse_clock::TICK;

/// Starts a release on this worker if one is due. `cpu_time` reads the thread's CPU time.
pub(crate) fn on_tick(cpu_time: fn() -> Duration) {
    if MemoryPressure::ShrinkCaches.is_reached() && !IS_SHRINKING.replace(true) {
        tokio::task::spawn_local(shrink_caches());
    }
    if PURGED_AT_CPU_TIME.get().is_some_and(|purged_at| cpu_time() > purged_at + WORK_MIN) {
        PURGED_AT_CPU_TIME.set(None);
        tokio::task::spawn_local(purge_once_calm(cpu_time));
    }
}

/// Evicts in steps, until the pressure is gone or the caches are at their minimum.
async fn shrink_caches() {
    while MemoryPressure::ShrinkCaches.is_reached() && shrinkable_caches::shrink_all() {
        purge_freed_pages();
        sleep(TICK / 5).await;
    }
    purge_freed_pages();
    IS_SHRINKING.set(false);
}

/// A busy worker would only fault the pages in again.
async fn purge_once_calm(cpu_time: fn() -> Duration) {
    loop {
        let before = cpu_time();
        sleep(CALM_PERIOD).await;
        if cpu_time() < before + CALM_PERIOD / 10 {
            break;
        }
    }
    purge_freed_pages();
    PURGED_AT_CPU_TIME.set(Some(cpu_time()));
}

/// Makes mimalloc collect this thread's heap, and purge the free pages of the process.
fn purge_freed_pages() {
    mimalloc::collect(true);
}

thread_local! {
    static IS_SHRINKING: Cell<bool> = const { Cell::new(false) };
    /// `None` while a purge is scheduled.
    static PURGED_AT_CPU_TIME: Cell<Option<Duration>> = const { Cell::new(Some(Duration::ZERO)) };
}

/// Less work frees little, so an idle worker is left asleep.
const WORK_MIN: Duration = Duration::from_millis(2);
const CALM_PERIOD: Duration = Duration::from_secs(1);
