//! Decides how to degrade from measurements of memory. It has no I/O, and takes the time as input.
//!
//! The *room* is what traffic holds, plus what is free. Thresholds are shares of it, so a large
//! configuration or another process in the cgroup causes no shedding by itself. The *capacity* is
//! the room without the reserve for reloads. Each constant at the end has a test that needs it.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use foldhash::HashMap;
use system::MemoryReading;
use util::memory_pressure::MemoryPressure;
use util::reload_room::ReloadDemand;

use super::blame::{Blame, Holding, REQUESTS_GUARANTEED};

#[derive(Clone, Copy, Debug)]
pub(super) struct Sample<'a> {
    pub(super) memory: MemoryReading,
    pub(super) connections: usize,
    /// The services that hold anything.
    pub(super) services: &'a [ServiceSample],
    /// The part of their bytes that is in socket buffers.
    pub(super) socket_bytes: u64,
    pub(super) reload: ReloadDemand,
    pub(super) now: Instant,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ServiceSample {
    pub(super) id: usize,
    pub(super) in_flight: usize,
    pub(super) bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Decision {
    pub(super) pressure: MemoryPressure,
    /// By service, the number of requests in flight at which it is refused.
    pub(super) request_ceilings: HashMap<usize, usize>,
    /// By service.
    pub(super) abort_orders: HashMap<usize, AbortOrder>,
    pub(super) connection_ceiling: Option<usize>,
    pub(super) bounds_sockets: bool,
    pub(super) resting_bytes: u64,
    /// How much more memory can be used before refusals, and before aborts.
    pub(super) bytes_until_refusal: u64,
    pub(super) bytes_until_abort: u64,
}

/// What a service must give up now.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AbortOrder {
    /// The share of its bytes to free.
    pub(super) share: f64,
    /// Whether work that holds more than its base may go. An idle WebSocket does not grow.
    pub(super) takes_large: bool,
    /// Whether requests without a response may go. They pile up at a hung upstream.
    pub(super) takes_waiting: bool,
}

#[derive(Default)]
pub(super) struct MemoryPolicy {
    /// What the process uses without traffic.
    resting_bytes: u64,
    /// Its growth beyond what services hold: idle connections, caches and the allocator's slack.
    uncounted_bytes: u64,
    uncounted_bytes_before: u64,
    uncounted_bytes_before_reload: u64,
    free_bytes_before_reload: u64,
    /// The size of a running reload, and when its memory is back at the latest.
    reload: Option<(u64, Instant)>,
    services: HashMap<usize, ServiceState>,
    connection_ceiling: Option<usize>,
    /// When it was, and the least that the process has held since.
    last_abort: Option<(Instant, u64)>,
    sampled_at: Option<Instant>,
}

#[derive(Clone, Copy, Default)]
struct ServiceState {
    in_flight: usize,
    bytes_before: u64,
    holding: Holding,
    /// It counts requests, because they take their memory only some time after their admission.
    ceiling: Option<f64>,
    /// Whether it had a ceiling before this sample, and before a running reload.
    was_refused: bool,
}

/// The free bytes at which each measure begins.
struct Marks {
    shortage: u64,
    refusal: u64,
    first_refusal: u64,
    pause: u64,
    abort: u64,
}

impl Decision {
    /// Keeps only the measurements, and the shrinking of caches.
    pub(super) fn without_shedding(self) -> Self {
        Self {
            pressure: self.pressure.min(MemoryPressure::ShrinkCaches),
            resting_bytes: self.resting_bytes,
            bytes_until_refusal: self.bytes_until_refusal,
            bytes_until_abort: self.bytes_until_abort,
            ..Self::default()
        }
    }
}

impl MemoryPolicy {
    pub(super) fn decide(&mut self, sample: Sample<'_>) -> Decision {
        let MemoryReading { limit_bytes, free_bytes, .. } = sample.memory;
        self.track_reload(&sample);
        let traffic_bytes = self.measure_traffic(&sample);
        let room = traffic_bytes + free_bytes;
        let marks = self.marks(room, &sample.reload);
        let percent = 100 * traffic_bytes / (room - marks.refusal).max(1);
        let pressure = match STEPS.iter().rfind(|(threshold, _)| percent >= *threshold) {
            _ if free_bytes < marks.abort => MemoryPressure::AbortRequests,
            Some((_, step)) => *step,
            None if free_bytes < limit_bytes / NEARLY_FULL_DIVISOR => MemoryPressure::ShrinkCaches,
            None => MemoryPressure::None,
        };
        self.track_gains(sample.services, free_bytes < marks.shortage);
        let holdings = self.services.values().map(|service| service.holding);
        let lost_bytes = marks.shortage.saturating_sub(free_bytes);
        let uncounted_gain = self.uncounted_bytes - self.uncounted_bytes_before;
        let blame = Blame::new(holdings, free_bytes, lost_bytes, uncounted_gain);
        self.move_ceilings(&sample, &marks, room / SMALL_SERVICE_DIVISOR, &blame);
        let mut abort_orders = self.plan_aborts(&sample, traffic_bytes, &marks, &blame);
        if self.is_reload_short(free_bytes, &marks) && traffic_bytes >= USEFUL_BYTES {
            self.make_way_for_reload(&mut abort_orders);
        }
        self.connection_ceiling = (free_bytes < marks.pause)
            .then(|| self.connection_ceiling.unwrap_or(sample.connections + SPARE_CONNECTIONS));
        let request_ceilings = self.services.iter().filter_map(|(id, service)| {
            Some((*id, (service.ceiling? as usize).max(REQUESTS_GUARANTEED)))
        });
        Decision {
            pressure,
            request_ceilings: request_ceilings.collect(),
            abort_orders,
            connection_ceiling: self.connection_ceiling,
            bounds_sockets: pressure > MemoryPressure::None
                && sample.socket_bytes > room / SOCKETS_DIVISOR,
            resting_bytes: self.resting_bytes,
            bytes_until_refusal: free_bytes.saturating_sub(marks.refusal),
            bytes_until_abort: free_bytes.saturating_sub(marks.abort),
        }
    }

    fn track_reload(&mut self, sample: &Sample<'_>) {
        self.reload.take_if(|(_, ends_at)| *ends_at <= sample.now);
        if self.reload.is_none() {
            self.uncounted_bytes_before_reload = self.uncounted_bytes;
            self.free_bytes_before_reload = sample.memory.free_bytes;
        }
        let running = sample.reload.running_bytes.map(|bytes| (bytes, sample.now + SETTLE_TIME));
        self.reload = self.reload.max(running);
    }

    /// Returns the memory that traffic holds. The growth of the process is the backstop for what is
    /// not counted, as far as open connections and requests can explain it.
    fn measure_traffic(&mut self, sample: &Sample<'_>) -> u64 {
        let MemoryReading { limit_bytes, free_bytes, process_bytes, .. } = sample.memory;
        let counted: u64 = sample.services.iter().map(|service| service.bytes).sum();
        let in_flight: usize = sample.services.iter().map(|service| service.in_flight).sum();
        let mut uncounted_max = (sample.connections + in_flight) as u64 * UNCOUNTED_BYTES_MAX;
        if self.reload.is_some() {
            // The new configuration is the likelier cause of unusual growth.
            uncounted_max = self.uncounted_bytes_before_reload.min(uncounted_max);
        }
        let counted_in_process = counted.saturating_sub(sample.socket_bytes);
        let growth = process_bytes.saturating_sub(self.resting_bytes);
        let growth = growth.min(counted_in_process + uncounted_max);
        self.resting_bytes = process_bytes - growth;
        self.uncounted_bytes = growth.saturating_sub(counted_in_process);
        (counted + self.uncounted_bytes).min(limit_bytes - free_bytes)
    }

    fn marks(&self, room: u64, reload: &ReloadDemand) -> Marks {
        let abort = room / ABORT_DIVISOR;
        let to_build = (self.resting_bytes / BUILD_DIVISOR).min(room / BUILD_MAX_DIVISOR);
        // The estimate can be far too high, and a file is no larger than the whole configuration.
        let to_parse = reload.parse_bytes_max.min(self.resting_bytes) + abort;
        let refusal =
            to_build.max(to_parse).clamp(room / RESERVE_MIN_DIVISOR, room / RESERVE_MAX_DIVISOR);
        // A running reload returns most of what it takes. A refused service gets none of its reserve.
        let borrowed = self.reload.map_or(0, |(bytes, _)| bytes);
        let lowered = |mark: u64| mark.saturating_sub(borrowed).max(mark / RELOADING_DIVISOR);
        Marks {
            shortage: room - (room - refusal) * SHORTAGE_PERCENT / 100,
            refusal,
            first_refusal: lowered(refusal),
            pause: lowered(room / PAUSE_DIVISOR),
            abort: lowered(abort),
        }
    }

    fn track_gains(&mut self, samples: &[ServiceSample], is_short: bool) {
        if !is_short || self.uncounted_bytes < self.uncounted_bytes_before {
            self.uncounted_bytes_before = self.uncounted_bytes;
        }
        let previous = std::mem::take(&mut self.services);
        for &ServiceSample { id, in_flight, bytes } in samples {
            let mut service = previous.get(&id).copied().unwrap_or_default();
            service.was_refused =
                service.ceiling.is_some() && (service.was_refused || self.reload.is_none());
            if service.ceiling.is_none() {
                // Only a refused service keeps its blame when it shrinks.
                service.holding.gained = 0;
                if !is_short || bytes < service.bytes_before {
                    service.bytes_before = bytes;
                }
            }
            let gained = bytes.saturating_sub(service.bytes_before).max(service.holding.gained);
            service.holding = Holding { held: bytes, gained: gained.min(bytes) };
            self.services.insert(id, ServiceState { in_flight, ..service });
        }
    }

    /// Moves the ceiling of each cause gradually to the number of requests that fit.
    fn move_ceilings(&mut self, sample: &Sample<'_>, marks: &Marks, margin: u64, blame: &Blame) {
        let now = sample.now;
        let elapsed = now - self.sampled_at.replace(now).unwrap_or(now);
        let progress = elapsed.div_duration_f64(SETTLE_TIME).min(1.0);
        for service in self.services.values_mut() {
            // Refusals do not help if all services together hold little.
            if !blame.is_cause(service.holding) || blame.total < margin {
                service.ceiling = None;
                continue;
            }
            let in_flight = service.in_flight as f64;
            let held = service.holding.held as f64;
            let smallness = 1.0 - held / blame.largest_cause as f64;
            let mark = service.ceiling.map_or(marks.first_refusal, |_| marks.refusal);
            let mark = mark as f64 - margin as f64 * smallness;
            let spare_bytes = sample.memory.free_bytes as f64 - mark;
            let fitting = (in_flight + spare_bytes * in_flight.max(1.0) / held).max(0.0);
            let moved = service.ceiling.map(|ceiling| ceiling + (fitting - ceiling) * progress);
            service.ceiling = match spare_bytes < 0.0 {
                true => Some(moved.unwrap_or(in_flight).min(in_flight)),
                false => moved.filter(|ceiling| *ceiling <= CEILING_LIFT_FACTOR * in_flight),
            };
        }
    }

    fn plan_aborts(
        &mut self,
        sample: &Sample<'_>,
        traffic_bytes: u64,
        marks: &Marks,
        blame: &Blame,
    ) -> HashMap<usize, AbortOrder> {
        let free_bytes = sample.memory.free_bytes;
        self.last_abort.take_if(|_| free_bytes > marks.pause);
        let deficit = marks.abort.saturating_sub(free_bytes);
        let depth = deficit as f64 / marks.abort.max(1) as f64;
        let slack = marks.abort / ABORT_SLACK_DIVISOR;
        // During a reload, growth that is not counted looks like the configuration.
        let own_bytes = self.resting_bytes + traffic_bytes;
        // The allocator reuses freed memory that it cannot return, so only growth is urgent.
        let (is_growing, is_due) = match &mut self.last_abort {
            None => (blame.is_caused_by_gains, true),
            Some((time, least_bytes)) => {
                *least_bytes = own_bytes.min(*least_bytes);
                let is_due = depth > REPEAT_DEPTH && sample.now >= *time + SETTLE_TIME;
                (own_bytes > *least_bytes + slack, is_due)
            }
        };
        let is_useful = traffic_bytes >= USEFUL_BYTES
            && blame.total as f64 >= traffic_bytes as f64 * COUNTED_SHARE_MIN * (1.0 - depth);
        if deficit == 0 || !is_useful || !(is_growing || is_due) {
            return HashMap::default();
        }
        self.last_abort = Some((sample.now, own_bytes));
        let victims = || self.services.iter().filter(|(_, it)| blame.is_main_cause(it.holding));
        let held: u64 = victims().map(|(_, service)| service.holding.held).sum();
        let urgency = if is_growing { depth.powi(URGENCY_EXPONENT) } else { 0.0 };
        let share = ((deficit + slack) as f64 / held as f64).clamp(urgency, 1.0);
        let order = |service: &ServiceState| AbortOrder {
            share,
            takes_large: true,
            takes_waiting: service.was_refused,
        };
        victims().map(|(id, service)| (*id, order(service))).collect()
    }

    /// At the mark for aborts, a large reload takes the rest faster than they return memory. So if
    /// it is not expected to fit, its shortage begins earlier. The estimate alone aborts nothing.
    fn is_reload_short(&self, free_bytes: u64, marks: &Marks) -> bool {
        let Some((estimated_bytes, _)) = self.reload else { return false };
        match estimated_bytes <= self.free_bytes_before_reload {
            true => free_bytes < marks.abort,
            false => free_bytes < marks.refusal / OVERSIZED_RELOAD_DIVISOR,
        }
    }

    /// Aborts all waiting requests of refused services. They share their pages, so the allocator
    /// returns almost nothing for a part of them.
    fn make_way_for_reload(&self, orders: &mut HashMap<usize, AbortOrder>) {
        for (id, _) in self.services.iter().filter(|(_, service)| service.was_refused) {
            let waiting = AbortOrder { share: 1.0, takes_large: false, takes_waiting: true };
            orders.entry(*id).or_insert(waiting);
        }
    }
}

/// The percentage of the capacity at which each step begins. The cheapest measures come first.
const STEPS: [(u64, MemoryPressure); 5] = [
    (60, MemoryPressure::ShrinkCaches),
    (70, MemoryPressure::LimitCredit),
    (80, MemoryPressure::SkipCompression),
    (SHORTAGE_PERCENT, MemoryPressure::CloseIdle),
    (100, MemoryPressure::RefuseRequests),
];
/// What a service gains from here on counts against it. Earlier gains are its ordinary load.
const SHORTAGE_PERCENT: u64 = 90;
/// With less of the limit free, caches shrink whatever has filled it: they may be the cause.
const NEARLY_FULL_DIVISOR: u64 = 8;
/// Bounds slow a transfer, and gain little while sockets hold less of the room.
const SOCKETS_DIVISOR: u64 = 16;
/// The least reserve. Admitted requests grow into it without reaching the aborts.
const RESERVE_MIN_DIVISOR: u64 = 5;
/// The largest reserve, so that a large file leaves room for clients.
const RESERVE_MAX_DIVISOR: u64 = 2;
/// A reload builds its objects beside the old ones. They take this part of the memory at rest.
const BUILD_DIVISOR: u64 = 2;
/// Limits that part of the reserve, because caches are memory at rest too.
const BUILD_MAX_DIVISOR: u64 = 4;
/// The smallest cause is refused this much of the room later than the largest, which makes way.
const SMALL_SERVICE_DIVISOR: u64 = 25;
/// Listeners pause with less of the room free, because connections take memory before a refusal.
const PAUSE_DIVISOR: u64 = 7;
/// Aborts begin with less of the room free. That covers the growth until they take effect.
const ABORT_DIVISOR: u64 = 10;
/// A running reload lowers the marks at most to this part, because traffic can still grow.
const RELOADING_DIVISOR: u64 = 4;
/// A reload that is not expected to fit is short of memory with less of the reserve left.
const OVERSIZED_RELOAD_DIVISOR: u64 = 2;
/// An abort frees this part of its mark more than is missing, and growth by as much repeats it.
const ABORT_SLACK_DIVISOR: u64 = 8;
/// With more of the mark missing, aborts repeat without growth: another process may need the rest.
const REPEAT_DEPTH: f64 = 0.5;
/// Under growth, the share to abort rises steeply with the depth: it may be the last in time.
const URGENCY_EXPONENT: i32 = 2;
/// While services hold less of the traffic's memory, closing idle connections comes first.
const COUNTED_SHARE_MIN: f64 = 0.5;
/// A ceiling this far above its service's load ends, because the flood is over.
const CEILING_LIFT_FACTOR: f64 = 2.0;
/// The most that a connection or a request plausibly holds without being counted.
const UNCOUNTED_BYTES_MAX: u64 = 1 << 20;
/// Traffic that holds less is never aborted: that would free too little.
const USEFUL_BYTES: u64 = 8 << 20;
/// The time in which admitted work takes its memory, and ended work returns it.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Lets the clients of other sites in, and those of the refused ones get their 503.
const SPARE_CONNECTIONS: usize = 64;
