//! Searches the work of a worker: the oldest for the Requests page, the largest to abort it.

use std::cmp::Reverse;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use telemetry::saturation::{
    IN_FLIGHT_LISTED_PER_GROUP, InFlightRequest, ServiceLoad, ServiceProtocol, ShedCause,
    WORK_BYTES,
};

use super::policy::AbortOrder;
use crate::coarse_clock::{CoarseClock, DeadlineTimer};
use crate::work::{Work, record_shed};

type Group = Vec<(Instant, Rc<DeadlineTimer>)>;

/// Returns the oldest requests of each server, both of those that wait and those that stream.
pub(crate) fn oldest_requests(clock: &CoarseClock) -> Vec<InFlightRequest> {
    let now = clock.now();
    let mut groups: HashMap<_, Group> = HashMap::default();
    clock.for_each_work(|timer, work| {
        if work.is_listed() && work.started_at + LISTED_AGE_MIN <= now {
            let key = (Arc::as_ptr(&work.load), work.server_id.get(), work.status.get().is_some());
            let group = groups.entry(key).or_default();
            let index = group.partition_point(|(started_at, _)| *started_at <= work.started_at);
            group.insert(index, (work.started_at, Rc::clone(timer)));
            group.truncate(IN_FLIGHT_LISTED_PER_GROUP);
        }
    });
    let timers = groups.values().flatten();
    timers.filter_map(|(_, timer)| timer.work.borrow().as_ref()?.describe(now)).collect()
}

/// Aborts work until a share of each service's bytes is freed. Of similar sizes, the newest has the
/// least progress to lose.
pub(crate) fn abort_largest(clock: &CoarseClock, orders: &[(Arc<ServiceLoad>, AbortOrder)]) {
    let mut groups: HashMap<_, Vec<_>> =
        orders.iter().map(|(load, _)| (Arc::as_ptr(load), Vec::new())).collect();
    clock.for_each_work(|timer, work| {
        if let Some(group) = groups.get_mut(&Arc::as_ptr(&work.load)) {
            group.push((work.memory_bytes(), Rc::clone(work), Rc::clone(timer)));
        }
    });
    for (load, order) in orders {
        let mut group = groups.remove(&Arc::as_ptr(load)).unwrap_or_default();
        group.sort_unstable_by_key(|(bytes, work, _)| Reverse((bytes.ilog2(), work.started_at)));
        let mut missing_bytes =
            order.share * group.iter().map(|(bytes, ..)| *bytes as f64).sum::<f64>();
        group.retain(|(bytes, work, _)| {
            order.takes_large && *bytes > WORK_BYTES || order.takes_waiting && awaits_response(work)
        });
        for (bytes, work, timer) in group {
            if missing_bytes <= 0.0 {
                break;
            }
            missing_bytes -= bytes as f64;
            if !work.is_aborted.replace(true) {
                record_shed(load, ShedCause::AbortedForMemory);
            }
            // An expiry while the request waits would count as a timeout of its upstream.
            match awaits_response(&work) {
                true => timer.interrupt(),
                false => timer.abort(),
            }
        }
    }
}

fn awaits_response(work: &Work) -> bool {
    work.load.protocol == ServiceProtocol::Http && work.status.get().is_none()
}

const LISTED_AGE_MIN: Duration = Duration::from_secs(1);
