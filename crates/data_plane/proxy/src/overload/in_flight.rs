//! Searches the work of a worker: the oldest for the Requests page, the newest to abort it.

use std::cmp::Reverse;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use telemetry::saturation::{InFlightRequest, ServiceLoad, ServiceProtocol, ShedCause};

use crate::coarse_clock::{CoarseClock, DeadlineTimer};
use crate::work::record_shed;

type Group = Vec<(Instant, Rc<DeadlineTimer>)>;

/// Returns the oldest requests of each service, both of those that wait and those that stream.
pub(crate) fn oldest_requests(clock: &CoarseClock) -> Vec<InFlightRequest> {
    let now = clock.now();
    let mut groups: HashMap<_, Group> = HashMap::default();
    clock.for_each_work(|timer, work| {
        if work.is_listed() && work.started_at + LISTED_AGE_MIN <= now {
            let group = groups.entry((Arc::as_ptr(&work.load), work.status.is_some())).or_default();
            let index = group.partition_point(|(started_at, _)| *started_at <= work.started_at);
            group.insert(index, (work.started_at, Rc::clone(timer)));
            group.truncate(LISTED_PER_GROUP);
        }
    });
    let timers = groups.values().flatten();
    timers.filter_map(|(_, timer)| timer.work.borrow().as_ref()?.describe(now)).collect()
}

/// Aborts a share of each service's work. The newest has the least progress to lose.
pub(crate) fn abort_newest(clock: &CoarseClock, shares: &[(Arc<ServiceLoad>, f64)]) {
    let mut groups: HashMap<_, Group> =
        shares.iter().map(|(load, _)| (Arc::as_ptr(load), Vec::new())).collect();
    clock.for_each_work(|timer, work| {
        if let Some(group) = groups.get_mut(&Arc::as_ptr(&work.load)) {
            group.push((work.started_at, Rc::clone(timer)));
        }
    });
    for (load, share) in shares {
        let mut group = groups.remove(&Arc::as_ptr(load)).unwrap_or_default();
        group.sort_unstable_by_key(|(started_at, _)| Reverse(*started_at));
        group.truncate((group.len() as f64 * share).ceil() as usize);
        for (_, timer) in group {
            let Some(work) = &mut *timer.work.borrow_mut() else { continue };
            if !std::mem::replace(&mut work.is_aborted, true) {
                record_shed(load, ShedCause::AbortedForMemory);
            }
            // An expiry while the request waits would count as a timeout of its upstream.
            match work.status.is_some() || load.protocol != ServiceProtocol::Http {
                true => timer.abort(),
                false => timer.interrupt(),
            }
        }
    }
}

const LISTED_AGE_MIN: Duration = Duration::from_secs(1);
const LISTED_PER_GROUP: usize = 10;
