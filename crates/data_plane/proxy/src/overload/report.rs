//! The log's warning about shed work.

use std::cmp::Reverse;
use std::sync::Arc;

use telemetry::saturation::{ServiceLoad, ShedCause};

/// Counts the work that clients have lost since the process started.
pub(super) fn shed_count() -> u64 {
    ShedCause::RefusedForMemory.total()
        + ShedCause::AbortedForMemory.total()
        + ShedCause::RefusedForDescriptors.total()
}

pub(super) fn log_shedding() {
    tracing::warn!(
        service = &*ServiceLoad::last_shed(),
        refused_for_memory = ShedCause::RefusedForMemory.total(),
        aborted_for_memory = ShedCause::AbortedForMemory.total(),
        refused_for_descriptors = ShedCause::RefusedForDescriptors.total(),
        memory_kib = largest_holders(|load| load.memory_bytes() >> 10),
        descriptors = largest_holders(ServiceLoad::descriptors),
        "shedding load of the service that causes a shortage; check its upstream, or raise the limit"
    );
}

fn largest_holders(amount_of: impl Fn(&ServiceLoad) -> u64) -> String {
    let mut holders = Vec::new();
    ServiceLoad::for_each(|load| holders.push((amount_of(load), Arc::clone(&load.name))));
    holders.retain(|(amount, _)| *amount > 0);
    holders.sort_by_key(|(amount, _)| Reverse(*amount));
    let entries = holders.iter().take(5).map(|(amount, name)| format!("{name} {amount}"));
    entries.collect::<Vec<_>>().join(", ")
}
