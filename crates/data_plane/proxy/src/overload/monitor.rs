//! The thread that measures memory, and publishes the policy's decisions.
//!
//! It is a thread of its own, because busy workers and a reload must not delay it.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use system::MemoryMeter;
use telemetry::memory_charge::MemoryAccount;
use telemetry::saturation::ServiceLoad;
use util::memory_pressure::{self, MemoryPressure};
use util::reload_room;

use super::policy::{Decision, MemoryPolicy, Sample, ServiceSample};
use super::report;
use super::state::MemoryStatus;
use crate::coarse_clock::TICK;
use crate::current_work;
use crate::net::{ReadThrottle, socket_bounds};
use crate::worker_pool::{WorkerCommand, WorkerPool};

/// Applies `core.memoryLimit`. The first call measures, and starts the thread.
pub(crate) fn configure(workers: &Arc<WorkerPool>, limit: Option<u64>) -> io::Result<()> {
    workers.overload.configured_limit.store(limit.unwrap_or(u64::MAX), Relaxed);
    if let Some(thread) = workers.overload.monitor.get() {
        thread.unpark();
        return Ok(());
    }
    MemoryAccount::set_lookup(current_work::account);
    let mut monitor = Monitor::default();
    monitor.measure(workers);
    if monitor.meter.is_none() && limit.is_some() {
        tracing::warn!("core.memoryLimit only sizes pools: measuring memory needs Linux's /proc");
    }
    let weak = Arc::downgrade(workers);
    let thread = thread::Builder::new().name("memory".into());
    let spawned =
        system::spawn_without_control_signals(|| thread.spawn(move || monitor.run(&weak)))?;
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
    /// The highest limit that the log has recommended.
    recommended_mib: u64,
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
                || state.has_request_ceilings.load(Relaxed)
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
        let mut loads = Vec::new();
        ServiceLoad::for_each(|load| {
            if load.memory_bytes() > 0 || load.request_ceiling.load(Relaxed) != usize::MAX {
                loads.push(Arc::clone(load));
            }
        });
        let connections = workers.connection_count();
        let socket_count = connections + loads.iter().map(|load| load.in_flight()).sum::<usize>();
        let reading = self.meter.as_ref().and_then(|meter| meter.read(socket_count));
        let limit_bytes = reading.map_or(self.configured_limit, |reading| reading.limit_bytes);
        memory_pressure::publish_limit(limit_bytes);
        let reading = reading?;
        let free_bytes = reading.free_bytes;
        memory_pressure::publish_free_memory(free_bytes);
        let reload = reload_room::take_demand();
        if reload.running_bytes.is_none() {
            self.warn_about_next_reload(reload.parse_bytes_max);
        }
        let socket_bytes = divide_socket_bytes(&loads, reading.socket_bytes.unwrap_or(0));
        let services = loads.iter().map(|load| ServiceSample {
            id: id_of(load),
            in_flight: load.in_flight(),
            bytes: load.memory_bytes(),
        });
        let mut decision = self.policy.decide(Sample {
            memory: reading,
            connections,
            services: &services.filter(|service| service.bytes > 0).collect::<Vec<_>>(),
            socket_bytes,
            reload,
            now: Instant::now(),
        });
        if state.is_disabled.load(Relaxed) {
            decision = decision.without_shedding();
        }
        socket_bounds::publish(reading.socket_bytes.is_some(), decision.bounds_sockets);
        state.status.store(Some(Arc::new(MemoryStatus {
            limit_bytes,
            used_bytes: limit_bytes - free_bytes,
            resting_bytes: decision.resting_bytes,
            spare_bytes: decision.bytes_until_abort.min(free_bytes.saturating_sub(limit_bytes / 8)),
            pressure: decision.pressure,
        })));
        self.apply(&decision, &loads, workers);
        Some(decision)
    }

    /// An operator can resize the cgroup, or move the process to another.
    fn reopen_meter(&mut self, configured_limit: u64) {
        if is_due(&mut self.opened_at, ACTIVE_INTERVAL_MAX)
            || configured_limit != self.configured_limit
        {
            self.configured_limit = configured_limit;
            self.meter = MemoryMeter::open(Some(configured_limit)).ok().or(self.meter.take());
        }
    }

    fn apply(&mut self, decision: &Decision, loads: &[Arc<ServiceLoad>], workers: &WorkerPool) {
        let state = &workers.overload;
        let has_risen = !decision.pressure.is_reached();
        decision.pressure.publish();
        if has_risen {
            // Workers shrink the caches in their ticks.
            workers.broadcast(|_| WorkerCommand::Tick);
        }
        ReadThrottle::set_active(decision.connection_ceiling.is_some());
        state.connection_ceiling.store(decision.connection_ceiling.unwrap_or(usize::MAX), Relaxed);
        if decision.pressure >= MemoryPressure::CloseIdle && is_due(&mut self.evicted_at, TICK) {
            workers.broadcast(|_| WorkerCommand::EvictIdle);
        }
        let mut aborts = Vec::new();
        for load in loads {
            let ceiling = decision.request_ceilings.get(&id_of(load));
            load.request_ceiling.store(ceiling.copied().unwrap_or(usize::MAX), Relaxed);
            let order = decision.abort_orders.get(&id_of(load));
            aborts.extend(order.map(|order| (Arc::clone(load), *order)));
        }
        state.has_request_ceilings.store(!decision.request_ceilings.is_empty(), Relaxed);
        if !aborts.is_empty() {
            workers.broadcast(|_| WorkerCommand::AbortLargest(aborts.clone()));
        }
    }

    fn warn_about_next_reload(&mut self, bytes: u64) {
        let limit_mib = reload_room::limit_mib_to_fit(bytes).unwrap_or(0);
        if limit_mib > self.recommended_mib {
            self.recommended_mib = limit_mib;
            tracing::warn!(
                "the next reload may not fit into memory; raise the limit to {limit_mib} MiB"
            );
        }
    }

    fn log_shedding(&mut self) {
        let count = report::shed_count();
        if count > self.reported_count && is_due(&mut self.warned_at, WARNING_INTERVAL) {
            self.reported_count = count;
            report::log_shedding();
        }
    }
}

fn id_of(load: &Arc<ServiceLoad>) -> usize {
    Arc::as_ptr(load).addr()
}

/// Divides the cgroup's socket buffers among the services, and returns their sum. What their sockets
/// cannot hold belongs to other processes.
fn divide_socket_bytes(loads: &[Arc<ServiceLoad>], group_bytes: u64) -> u64 {
    let capacities: Vec<_> = loads.iter().map(|load| load.socket_capacity.load(Relaxed)).collect();
    let capacity: u64 = capacities.iter().sum();
    let own_bytes = capacity.min(group_bytes);
    let fill = own_bytes as f64 / capacity.max(1) as f64;
    for (load, capacity) in loads.iter().zip(capacities) {
        load.socket_bytes.store((capacity as f64 * fill) as u64, Relaxed);
    }
    own_bytes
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
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
