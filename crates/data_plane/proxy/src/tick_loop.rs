//! A worker's tick loop: 20 ticks a second while it works, and otherwise only when something is due.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::time::{sleep, sleep_until, timeout_at};
use util::memory_pressure::MemoryPressure;

use crate::coarse_clock::TICK;
use crate::net::{self, DescriptorUse};
use crate::worker::Worker;

/// Advances a worker's clock and runs periodic maintenance. Never returns.
pub(crate) async fn run(worker: &Worker) {
    let mut swept_at = worker.clock.now();
    let mut cpu_time = thread_cpu_time();
    let mut is_busy = false;
    loop {
        let due_at = wait_for_tick(worker, swept_at, is_busy).await;
        worker.clock.tick();
        read_arrived_data(worker.clock.now().saturating_duration_since(due_at)).await;
        while worker.clock.wake_expired() {
            tokio::task::yield_now().await;
        }
        worker.server_watches.notify_down(worker.clock.coarse_now());
        worker.observers.flush();
        worker.body_copies.close_in_shortage();
        if net::were_descriptors_short() && DescriptorUse::measure() >= DescriptorUse::CloseIdle {
            worker.clock.evict_idle();
        }
        crate::memory_release::on_tick(thread_cpu_time);
        // Releases an old configuration and its servers.
        drop(worker.snapshot());
        let now = worker.clock.now();
        if now - swept_at >= SWEEP_INTERVAL {
            let previous = std::mem::replace(&mut cpu_time, thread_cpu_time());
            let usage =
                cpu_time.saturating_sub(previous).as_secs_f32() / (now - swept_at).as_secs_f32();
            worker.workers.set_utilization(worker.index, usage);
            is_busy = usage > IDLE_UTILIZATION_MAX;
            swept_at = now;
            if worker.index == 0 {
                worker.failure_log().log_due_summaries(now);
                worker.workers.outages.remove_expired(now);
            }
            worker.connection_pool.sweep(now);
            worker.pipes.close_idle();
            worker.body_copies.sweep();
            net::start_keep_alives();
            let lacks_descriptors = net::recheck_descriptors();
            worker.workers.overload.has_descriptor_baseline.fetch_and(lacks_descriptors, Relaxed);
            if lacks_descriptors || MemoryPressure::CloseIdle.is_reached() {
                worker.connection_pool.close_idle();
            }
        } else if worker.connection_pool.next_sweep_at().is_some_and(|next| next <= now) {
            worker.connection_pool.sweep(now);
        }
    }
}

/// Sleeps until a deadline or maintenance is due, or for one tick after any other work. Returns
/// when it meant to wake up.
async fn wait_for_tick(worker: &Worker, swept_at: Instant, is_busy: bool) -> Instant {
    let earliest = worker.clock.now() + TICK;
    let needs_sweep = is_busy
        || worker.index == 0
        || !worker.connection_pool.is_empty()
        || worker.pipes.has_idle()
        || !worker.body_copies.is_empty()
        || net::has_new_sockets()
        || !worker.server_watches.is_empty();
    let sweep_at = swept_at + if needs_sweep { SWEEP_INTERVAL } else { IDLE_SWEEP_INTERVAL };
    let deadlines = [
        worker.connection_pool.next_sweep_at(),
        worker.server_watches.closes_connections().then_some(earliest),
        worker.observers.has_pending_data().then_some(earliest),
        worker.clock.pause(),
    ];
    let mut due_at = deadlines.into_iter().flatten().fold(sweep_at, Instant::min).max(earliest);
    if timeout_at(due_at.into(), worker.clock.wait_until_resumed()).await.is_ok() {
        worker.workers.overload.record_activity();
        due_at = due_at.min(worker.clock.now() + TICK);
        sleep_until(due_at.into()).await;
    }
    due_at
}

/// Lets tasks read what has arrived before their deadlines expire. After a pause of the process,
/// the runtime fires its timers before it learns which sockets are readable.
async fn read_arrived_data(tick_delay: Duration) {
    // Resumes after the runtime has polled for I/O.
    tokio::task::yield_now().await;
    if tick_delay > TICK {
        // One poll returns a limited number of sockets, and HTTP/2 data passes through another task.
        sleep(TICK).await;
    }
}

/// Returns this thread's CPU time.
pub(crate) fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// How often idle upstream connections are swept, besides whenever one expires.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The same, for a worker that holds nothing to sweep.
const IDLE_SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// A higher utilization must not remain published while the worker sleeps.
const IDLE_UTILIZATION_MAX: f32 = 0.01;
