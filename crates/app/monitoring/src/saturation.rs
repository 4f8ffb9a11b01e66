//! Connects load shedding to the configuration, metrics, the request log and binary upgrades.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Once};

use cache::CacheStore;
use config::static_config::{Core, StaticConfiguration};
use control::ControlPlaneState;
use proxy::DataPlane;
use request_log::RequestLog;
use telemetry::metrics::MetricFamilySnapshot;
use telemetry::metrics::MetricKind::{Counter, Gauge};
use telemetry::saturation::{ServiceLoad, ServiceProtocol, ShedCause};

/// Publishes the memory limit for the pools that are created before the data plane.
pub fn publish_initial_limit(configuration: &StaticConfiguration) {
    let configured = configuration.core.as_ref().and_then(Core::memory_limit_bytes);
    let reading = system::MemoryMeter::open(configured).ok().and_then(|meter| meter.read(0));
    if let Some(limit) = reading.map(|reading| reading.limit_bytes).or(configured) {
        util::memory_pressure::publish_limit(limit);
    }
}

/// Starts the thread that keeps the tables of clients within their share of the memory limit.
pub fn start_table_trimmer() -> std::io::Result<()> {
    let Some(trimmer) = util::table_budget::TableTrimmer::take() else { return Ok(()) };
    let thread = std::thread::Builder::new().name("table-trimmer".to_owned());
    system::spawn_without_control_signals(|| thread.spawn(|| trimmer.run())).map(drop)
}

/// Applies the static configuration, at startup and at each reload.
pub fn configure(
    configuration: &StaticConfiguration,
    data_plane: &Arc<DataPlane>,
    request_log: Option<&RequestLog>,
) {
    static PANIC_HOOK: Once = Once::new();
    PANIC_HOOK.call_once(count_panics);
    let limit = configuration.core.as_ref().and_then(Core::memory_limit_bytes);
    data_plane.disable_load_shedding(
        configuration.core.as_ref().is_some_and(|core| core.disable_load_shedding),
    );
    if let Err(error) = data_plane.limit_memory(limit) {
        tracing::error!(%error, "failed to start the memory monitor");
    }
    if let Some(log) = request_log {
        let data_plane = Arc::downgrade(data_plane);
        log.set_in_flight_source(Box::new(move || {
            data_plane.upgrade().map(|plane| plane.oldest_requests()).unwrap_or_default()
        }));
    }
}

/// Checks that a second process with this configuration, and with empty caches, fits into memory.
///
/// # Errors
/// If it does not fit.
pub fn check_room_for_upgrade(
    data_plane: &DataPlane,
    state: &ControlPlaneState,
) -> Result<(), String> {
    let Some(memory) = data_plane.memory_status() else { return Ok(()) };
    let mut needed_bytes = memory.resting_bytes;
    for (_, middleware) in &state.runtime.middlewares {
        if let Some(store) = middleware.exposed_state.find::<CacheStore>() {
            needed_bytes = needed_bytes.saturating_sub(store.stats().bytes);
        }
    }
    needed_bytes = needed_bytes.max(PROCESS_BYTES_MIN);
    if needed_bytes <= memory.spare_bytes {
        return Ok(());
    }
    Err(format!(
        "the new process needs about {} MiB, but only {} of the {} MiB of memory are spare; \
         wait for less load, raise the limit, or restart instead",
        needed_bytes.div_ceil(1 << 20),
        memory.spare_bytes >> 20,
        memory.limit_bytes >> 20,
    ))
}

pub(crate) fn process_families(data_plane: &DataPlane) -> Vec<MetricFamilySnapshot> {
    let help = "Work that was shed because of overload, by cause.";
    let mut shed = MetricFamilySnapshot::new("ferrovia_shed_total", help, Counter);
    for cause in ShedCause::ALL {
        shed.push_sample(&[("cause", cause.as_str())], cause.total() as f64);
    }
    shed.sort();
    let help = "Share of the last second that a worker thread spent on a CPU.";
    let mut workers = MetricFamilySnapshot::new("ferrovia_worker_utilization_ratio", help, Gauge);
    for (index, utilization) in data_plane.worker_utilizations().enumerate() {
        workers.push_sample(&[("worker", &index.to_string())], utilization);
    }
    workers.sort();
    let mut families = vec![shed, workers];
    let mut push = |name, help, kind, value: u64| {
        families.push(MetricFamilySnapshot::new(name, help, kind).with_sample(&[], value as f64));
    };
    push("ferrovia_panics_total", "Panics, each of which is a bug.", Counter, PANICS.load(Relaxed));
    if let Some(memory) = data_plane.memory_status() {
        let help = "The lowest memory limit: of the cgroup, of core.memoryLimit or of the machine.";
        push("ferrovia_memory_limit_bytes", help, Gauge, memory.limit_bytes);
        let help =
            "Memory that counts against the limit, without reclaimable caches of the kernel.";
        push("ferrovia_memory_used_bytes", help, Gauge, memory.used_bytes);
        let help = "The step of degradation near the memory limit, from 0 to 6.";
        push("ferrovia_memory_pressure", help, Gauge, memory.pressure as u64);
    }
    families
}

pub(crate) fn service_families() -> impl Iterator<Item = MetricFamilySnapshot> {
    let help = "Requests or TCP connections in flight, by the service of their router.";
    let mut in_flight =
        MetricFamilySnapshot::new("ferrovia_service_requests_in_flight", help, Gauge);
    let help = "Memory that the requests or TCP connections of a service hold.";
    let mut memory = MetricFamilySnapshot::new("ferrovia_service_memory_bytes", help, Gauge);
    let help = "File descriptors that the requests or TCP connections of a service hold.";
    let mut descriptors = MetricFamilySnapshot::new("ferrovia_service_open_fds", help, Gauge);
    // Workers can wait for the list's lock, so the samples are built afterward.
    let mut loads = Vec::new();
    ServiceLoad::for_each(|load| loads.push(Arc::clone(load)));
    for load in loads.iter().filter(|load| load.has_metrics.load(Relaxed)) {
        let protocol = match load.protocol {
            ServiceProtocol::Http => "http",
            ServiceProtocol::Tcp => "tcp",
        };
        let labels = [("protocol", protocol), ("service", &load.name)];
        in_flight.push_sample(&labels, load.in_flight() as f64);
        memory.push_sample(&labels, load.memory_bytes() as f64);
        descriptors.push_sample(&labels, load.descriptors() as f64);
    }
    [in_flight, memory, descriptors].into_iter().filter(|family| !family.samples.is_empty())
}

fn count_panics() {
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.fetch_add(1, Relaxed);
        previous(panic);
    }));
}

static PANICS: AtomicU64 = AtomicU64::new(0);

const PROCESS_BYTES_MIN: u64 = 12 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_on_any_thread_is_counted() {
        count_panics();
        assert!(std::thread::spawn(|| panic!("a bug")).join().is_err());
        assert!(PANICS.load(Relaxed) > 0);
    }
}
