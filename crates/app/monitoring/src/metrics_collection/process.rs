//! Process metrics, under the names that the Prometheus client libraries use.

use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::{Resource, getrlimit};
use telemetry::metrics::{MetricFamilySnapshot, MetricKind};

/// Adds the process metrics that the operating system provides.
pub(super) fn append_families(families: &mut Vec<MetricFamilySnapshot>, started_at: SystemTime) {
    let mut put = |name, help, kind, value: Option<f64>| {
        families.extend(
            value.map(|value| MetricFamilySnapshot::new(name, help, kind).with_sample(&[], value)),
        );
    };
    let started_at = started_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    let help = "Start time of the process since unix epoch in seconds.";
    put("process_start_time_seconds", help, MetricKind::Gauge, Some(started_at));
    let unlimited = f64::from(u32::MAX) * f64::from(u32::MAX);
    let files_max = getrlimit(Resource::Nofile).current.map_or(unlimited, |limit| limit as f64);
    let help = "Maximum number of open file descriptors.";
    put("process_max_fds", help, MetricKind::Gauge, Some(files_max));
    let usage = system::resource_usage();
    let number = |value: Option<u64>| value.map(|value| value as f64);
    let help = "Maximum amount of virtual memory available in bytes.";
    let virtual_max = usage.virtual_bytes_max.map_or(unlimited, |limit| limit as f64);
    put("process_virtual_memory_max_bytes", help, MetricKind::Gauge, Some(virtual_max));
    let help = "Number of open file descriptors.";
    put("process_open_fds", help, MetricKind::Gauge, number(usage.open_files));
    let help = "Total user and system CPU time spent in seconds.";
    put("process_cpu_seconds_total", help, MetricKind::Counter, usage.cpu_seconds);
    let help = "Virtual memory size in bytes.";
    put("process_virtual_memory_bytes", help, MetricKind::Gauge, number(usage.virtual_bytes));
    let help = "Resident memory size in bytes.";
    put("process_resident_memory_bytes", help, MetricKind::Gauge, number(usage.resident_bytes));
}
