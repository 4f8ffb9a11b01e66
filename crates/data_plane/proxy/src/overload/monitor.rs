//! The thread that measures memory, and publishes the policy's decisions.
//!
//! It is a thread of its own, because busy workers and a reload must not delay it.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use system::MemoryMeter;
use telemetry::saturation::{ServiceLoad, ShedCause};
use util::memory_pressure::{self, MemoryPressure};

use super::census::{Census, memory_weight};
use super::policy::{Decision, MemoryPolicy, Sample};
use super::state::MemoryStatus;
use crate::coarse_clock::TICK;
use crate::net::ReadThrottle;
use crate::worker_pool::{WorkerCommand, WorkerPool};

/// Applies `core.memoryLimit`. The first call measures, and starts the thread.
pub(crate) fn configure(workers: &Arc<WorkerPool>, limit: Option<u64>) -> io::Result<()> {
    workers.overload.configured_limit.store(limit.unwrap_or(u64::MAX), Relaxed);
    if let Some(thread) = workers.overload.monitor.get() {
        thread.unpark();
        return Ok(());
    }
    let mut monitor = Monitor::default();
    monitor.measure(workers);
    if monitor.meter.is_none() && limit.is_some() {
        tracing::warn!("core.memoryLimit only sizes pools: measuring memory needs Linux's /proc");
    }
    let weak = Arc::downgrade(workers);
    let spawned = thread::Builder::new().name("memory".into()).spawn(move || monitor.run(&weak))?;
    let _ = workers.overload.monitor.set(spawned.thread().clone());
    Ok(())
}

#[derive(Default)]
struct Monitor {
    meter: Option<MemoryMeter>,
    configured_limit: u64,
    policy: MemoryPolicy,
    opened_at: Option<Instant>,
    evicted_at: Option<Instant>,
    warned_at: Option<Instant>,
    /// The refusals and aborts that the log has reported.
    reported_count: u64,
}

impl Monitor {
    fn run(mut self, workers: &Weak<WorkerPool>) {
        let mut active_at = Instant::now();
        let mut steady_bytes = 0;
        while let Some(workers) = workers.upgrade() {
            let state = &workers.overload;
            let decision = self.measure(&workers);
            self.log_shedding();
            let distance = decision.map_or(u64::MAX, |decision| decision.bytes_until_refusal);
            // Bodies flow without a tick, so a change of the memory is activity too.
            if state.has_activity.swap(false, SeqCst)
                || distance.abs_diff(steady_bytes) > 1 << 20
                || MemoryPressure::CloseIdle.is_reached()
                || decision.is_some_and(|decision| decision.weight_ceiling.is_some())
            {
                active_at = Instant::now();
                steady_bytes = distance;
            }
            let growth_rate = GROWTH_BYTES_PER_MILLI * workers.worker_count() as u64;
            let mut interval = Duration::from_millis(distance / growth_rate);
            let is_idle = active_at.elapsed() > 2 * TICK;
            if is_idle {
                let has_clients = workers.connection_count() > 0;
                interval = if has_clients { interval.max(TICK) } else { INTERVAL_MAX };
            } else {
                interval = interval.min(ACTIVE_INTERVAL_MAX);
            }
            state.is_monitor_idle.store(is_idle, SeqCst);
            if !(is_idle && state.has_activity.load(SeqCst)) {
                drop(workers);
                thread::park_timeout(interval.clamp(INTERVAL_MIN, INTERVAL_MAX));
            }
        }
    }

    fn measure(&mut self, workers: &WorkerPool) -> Option<Decision> {
        let state = &workers.overload;
        self.reopen_meter(state.configured_limit.load(Relaxed));
        let census = Census::take();
        let connections = workers.connection_count();
        let kernel_bytes_max = (connections + census.in_flight) as u64 * SOCKET_KERNEL_BYTES
            + census.transfers as u64 * PIPE_KERNEL_BYTES
            + PROCESS_KERNEL_BYTES;
        let reading = self.meter.as_ref().and_then(|meter| meter.read(kernel_bytes_max));
        let limit_bytes = reading.map_or(self.configured_limit, |reading| reading.limit_bytes);
        memory_pressure::publish_limit(limit_bytes);
        let reading = reading?;
        let free_bytes = reading.free_bytes;
        spool::publish_free_memory(free_bytes);
        let sample = Sample {
            limit_bytes,
            free_bytes,
            process_bytes: reading.process_bytes,
            connections,
            spooled_bytes: spool::held_bytes(),
            is_reconfigured: state.is_reconfigured.swap(false, Relaxed),
            census,
            now: Instant::now(),
        };
        let decision = self.policy.decide(sample);
        state.status.store(Some(Arc::new(MemoryStatus {
            limit_bytes,
            used_bytes: limit_bytes - free_bytes,
            resting_bytes: decision.resting_bytes.min(reading.process_bytes),
            spare_bytes: decision.bytes_until_abort.min(free_bytes.saturating_sub(limit_bytes / 8)),
            pressure: decision.pressure,
        })));
        self.apply(&decision, workers);
        Some(decision)
    }

    /// An operator can resize the cgroup, or move the process to another.
    fn reopen_meter(&mut self, configured_limit: u64) {
        if is_due(&mut self.opened_at, REOPEN_INTERVAL) || configured_limit != self.configured_limit
        {
            self.configured_limit = configured_limit;
            self.meter = MemoryMeter::open(Some(configured_limit)).ok().or(self.meter.take());
        }
    }

    fn apply(&mut self, decision: &Decision, workers: &WorkerPool) {
        let state = &workers.overload;
        let has_risen = !decision.pressure.is_reached();
        decision.pressure.publish();
        if has_risen {
            // Workers shrink the caches in their ticks.
            workers.broadcast(|_| WorkerCommand::Tick);
        }
        ReadThrottle::set_active(decision.connection_ceiling.is_some());
        state.weight_ceiling.store(decision.weight_ceiling.unwrap_or(usize::MAX), Relaxed);
        state.connection_ceiling.store(decision.connection_ceiling.unwrap_or(usize::MAX), Relaxed);
        if decision.pressure >= MemoryPressure::CloseIdle && is_due(&mut self.evicted_at, TICK) {
            workers.broadcast(|_| WorkerCommand::EvictIdle);
        }
        let Some(kept_weight) = decision.abort_above else { return };
        let mut excesses = Vec::new();
        ServiceLoad::for_each(|load| {
            let weight = memory_weight(load);
            if weight > kept_weight {
                excesses.push((Arc::clone(load), 1.0 - kept_weight as f64 / weight as f64));
            }
        });
        workers.broadcast(|_| WorkerCommand::AbortNewest(excesses.clone()));
    }

    fn log_shedding(&mut self) {
        let refused_for_memory = ShedCause::RefusedForMemory.total();
        let aborted_for_memory = ShedCause::AbortedForMemory.total();
        let refused_for_descriptors = ShedCause::RefusedForDescriptors.total();
        let count = refused_for_memory + aborted_for_memory + refused_for_descriptors;
        if count == self.reported_count || !is_due(&mut self.warned_at, WARNING_INTERVAL) {
            return;
        }
        self.reported_count = count;
        tracing::warn!(
            service = &*ServiceLoad::last_shed(),
            refused_for_memory,
            aborted_for_memory,
            refused_for_descriptors,
            "shedding load of the service that holds the most; check its upstream, or raise the limit"
        );
    }
}

/// Returns `true` at most once per interval.
fn is_due(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_due = last.is_none_or(|last| last.elapsed() >= interval);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}

/// How fast a worker can fill new memory. The next measurement comes before refusals are due.
const GROWTH_BYTES_PER_MILLI: u64 = 1 << 20;
const INTERVAL_MIN: Duration = Duration::from_millis(4);
const ACTIVE_INTERVAL_MAX: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
const REOPEN_INTERVAL: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The most that the kernel holds for a socket without its buffers, and for a transfer's pipe.
const SOCKET_KERNEL_BYTES: u64 = 8 << 10;
const PIPE_KERNEL_BYTES: u64 = 1 << 20;
/// Page tables and stacks, also of earlier processes that still drain.
const PROCESS_KERNEL_BYTES: u64 = 4 << 20;
