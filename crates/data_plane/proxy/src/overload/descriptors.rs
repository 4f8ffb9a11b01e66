//! Finds the services that cause a shortage of file descriptors.
//!
//! Workers decide this themselves, because a burst takes the last descriptors faster than another
//! thread could react.

use std::sync::atomic::Ordering::Relaxed;

use telemetry::saturation::ServiceLoad;

use super::blame::{Blame, Holding, REQUESTS_GUARANTEED};
use crate::net::{self, DescriptorUse};
use crate::worker::Worker;

pub(super) fn causes_shortage(worker: &Worker, load: &ServiceLoad) -> bool {
    if !net::were_descriptors_short() || worker.workers.overload.is_disabled.load(Relaxed) {
        return false;
    }
    let now = worker.clock.now();
    let limit = system::open_file_limit() as u64;
    let cached = worker.descriptor_blame.get().filter(|(taken_at, _)| *taken_at == now);
    let blame = cached.map_or_else(|| assign_blame(worker, limit), |(_, blame)| blame);
    worker.descriptor_blame.set(Some((now, blame)));
    let holding = holding_of(load);
    let step = match holding.held > blame.largest_cause / 2 {
        true => DescriptorUse::RefuseLargest,
        false => DescriptorUse::RefuseSmaller,
    };
    let is_responding = unix_seconds(worker).abs_diff(load.responded_at.load(Relaxed)) <= 1;
    let is_scarce = || match is_responding {
        // It may reuse the descriptors of its finished requests, so that a burst passes.
        true => DescriptorUse::measure() >= step,
        false => step.is_reached(),
    };
    // Connections without a request can hold the descriptors. Refusals would not help then.
    if blame.total.max(2 * load.in_flight() as u64) < limit / 4
        || load.in_flight() < REQUESTS_GUARANTEED
        || !blame.is_cause(holding)
        || !is_scarce()
    {
        return false;
    }
    worker.body_copies.close_in_shortage();
    worker.connection_pool.close_idle();
    is_scarce()
}

/// Notes a successful response during a shortage.
#[cold]
pub(super) fn record_success(worker: &Worker, load: &ServiceLoad) {
    load.responded_at.store(unix_seconds(worker), Relaxed);
}

fn unix_seconds(worker: &Worker) -> u64 {
    util::unix_seconds(worker.clock.to_wall_time(worker.clock.now()))
}

fn assign_blame(worker: &Worker, limit: u64) -> Blame {
    let is_new_shortage = !worker.workers.overload.has_descriptor_baseline.swap(true, Relaxed);
    let mut holdings = Vec::new();
    ServiceLoad::for_each(|load| {
        let held = holding_of(load).held;
        if is_new_shortage || held < load.descriptors_before.load(Relaxed) {
            load.descriptors_before.store(held, Relaxed);
        }
        holdings.extend((held > 0).then(|| holding_of(load)));
    });
    // Refusals begin halfway between the first step and the pause of the listeners.
    Blame::new(holdings.iter().copied(), limit / 16, limit / 16, 0)
}

fn holding_of(load: &ServiceLoad) -> Holding {
    // A stream has no socket of its own, but it keeps a connection open, and may have a file.
    let held = load.descriptors().max(load.in_flight() as u64);
    Holding { held, gained: held.saturating_sub(load.descriptors_before.load(Relaxed)) }
}
