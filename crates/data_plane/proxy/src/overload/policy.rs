//! Decides how to degrade from measurements of memory. It has no I/O, and takes the time as input.
//!
//! All thresholds are shares of the *room*: the limit, less what is in use without traffic. So a
//! large configuration or another process in the cgroup causes no shedding by itself.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use util::memory_pressure::MemoryPressure;

use super::census::Census;

#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) limit_bytes: u64,
    pub(super) free_bytes: u64,
    pub(super) process_bytes: u64,
    pub(super) connections: usize,
    pub(super) spooled_bytes: u64,
    /// Whether a configuration was published since the last sample.
    pub(super) is_reconfigured: bool,
    pub(super) census: Census,
    pub(super) now: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Decision {
    pub(super) pressure: MemoryPressure,
    pub(super) weight_ceiling: Option<usize>,
    pub(super) connection_ceiling: Option<usize>,
    /// Services above this weight lose their newest requests now.
    pub(super) abort_above: Option<usize>,
    pub(super) resting_bytes: u64,
    /// How much more memory can be used before refusals, and before aborts.
    pub(super) bytes_until_refusal: u64,
    pub(super) bytes_until_abort: u64,
}

#[derive(Default)]
pub(super) struct MemoryPolicy {
    resting_bytes: u64,
    ceiling: Option<Ceiling>,
    connection_ceiling: Option<usize>,
    last_abort: Option<Sample>,
}

/// The weight that a service may have. It may replace requests that end, because those reuse
/// memory that the allocator has not returned.
#[derive(Clone, Copy)]
struct Ceiling {
    weight: f64,
    is_rising: bool,
    updated_at: Instant,
    /// When a service was last near it.
    needed_at: Instant,
}

impl MemoryPolicy {
    pub(super) fn decide(&mut self, sample: Sample) -> Decision {
        let Sample { limit_bytes, free_bytes, connections, .. } = sample;
        let traffic_bytes = self.attribute_to_traffic(&sample);
        let room = traffic_bytes + free_bytes;
        // A reload builds the new configuration beside the old one.
        let configuration_bytes = sample.process_bytes.saturating_sub(traffic_bytes);
        let refusal_mark = (configuration_bytes / 2).clamp(room / 5, room / 4);
        let abort_mark = room / 10;
        let middle_mark = refusal_mark.midpoint(abort_mark);
        let pressure = match 100 * traffic_bytes / (room - refusal_mark).max(1) {
            _ if free_bytes < abort_mark => MemoryPressure::AbortRequests,
            100.. => MemoryPressure::RefuseRequests,
            90.. => MemoryPressure::CloseIdle,
            80.. => MemoryPressure::SkipCompression,
            70.. => MemoryPressure::LimitCredit,
            60.. => MemoryPressure::ShrinkCaches,
            _ if free_bytes < limit_bytes / 8 => MemoryPressure::ShrinkCaches,
            _ => MemoryPressure::None,
        };
        let bytes_until_refusal = free_bytes.saturating_sub(refusal_mark);
        let abort_above = self.plan_abort(sample, abort_mark);
        if pressure >= MemoryPressure::RefuseRequests {
            self.hold_ceiling(&sample, abort_above);
        } else {
            self.raise_ceiling(&sample, traffic_bytes, bytes_until_refusal);
        }
        self.connection_ceiling = (free_bytes < middle_mark)
            .then(|| self.connection_ceiling.unwrap_or(connections + SPARE_CONNECTIONS));
        let bytes_until_abort = free_bytes.saturating_sub(abort_mark);
        // Below the middle, the ceiling sinks, and so reaches the next largest services.
        let share = bytes_until_abort as f64 / (middle_mark - abort_mark).max(1) as f64;
        let share = share.clamp(CEILING_SHARE_MIN, 1.0);
        Decision {
            pressure,
            weight_ceiling: self.ceiling.map(|ceiling| (ceiling.weight * share) as usize),
            connection_ceiling: self.connection_ceiling,
            abort_above,
            resting_bytes: self.resting_bytes,
            bytes_until_refusal,
            bytes_until_abort,
        }
    }

    /// Returns the memory that traffic holds: all growth, as far as the open work can explain it.
    fn attribute_to_traffic(&mut self, sample: &Sample) -> u64 {
        let used_bytes = sample.limit_bytes - sample.free_bytes;
        let count = (sample.connections + sample.census.in_flight) as u64;
        let mut most = count * WORK_BYTES_MAX + sample.census.transfers as u64 * TRANSFER_BYTES_MAX;
        if sample.is_reconfigured {
            // The new configuration is the likelier cause of unusual growth.
            most /= TYPICAL_DIVISOR;
        }
        most += sample.spooled_bytes;
        let growth = used_bytes.saturating_sub(self.resting_bytes);
        let traffic_bytes = growth.clamp(count * WORK_BYTES_MIN, most).min(used_bytes);
        self.resting_bytes = used_bytes - traffic_bytes;
        traffic_bytes
    }

    fn hold_ceiling(&mut self, sample: &Sample, abort_above: Option<usize>) {
        let held = self.ceiling.filter(|ceiling| !ceiling.is_rising);
        let weight = held.map_or(sample.census.largest_weight, |ceiling| ceiling.weight as usize);
        self.ceiling = Some(Ceiling {
            weight: weight.min(abort_above.unwrap_or(weight)).max(WEIGHT_MIN) as f64,
            is_rising: false,
            updated_at: sample.now,
            needed_at: sample.now,
        });
    }

    /// Rises gradually, because requests take their memory only some time after their admission.
    fn raise_ceiling(&mut self, sample: &Sample, traffic_bytes: u64, spare_bytes: u64) {
        let Some(ceiling) = &mut self.ceiling else { return };
        let largest = sample.census.largest_weight as f64;
        let unit_bytes = (traffic_bytes as f64 / largest.max(1.0)).clamp(1.0, UNIT_BYTES_MAX);
        let fitting = largest + spare_bytes as f64 / unit_bytes;
        if largest >= 0.9 * ceiling.weight {
            ceiling.needed_at = sample.now;
        }
        let progress = (sample.now - ceiling.updated_at).div_duration_f64(RISE_TIME).min(1.0);
        ceiling.weight += (fitting - ceiling.weight).max(0.0) * progress;
        ceiling.is_rising = true;
        ceiling.updated_at = sample.now;
        self.ceiling.take_if(|ceiling| sample.now >= ceiling.needed_at + CEILING_LIFETIME);
    }

    fn plan_abort(&mut self, sample: Sample, abort_mark: u64) -> Option<usize> {
        let Sample { free_bytes, connections, census, now, .. } = sample;
        if free_bytes > abort_mark + abort_mark / 2 {
            self.last_abort = None;
        }
        let deficit = abort_mark.checked_sub(free_bytes).filter(|deficit| *deficit > 0)?;
        // The allocator reuses freed memory that it cannot return, so only growth is urgent.
        let last = self.last_abort.filter(|last| now < last.now + 2 * ABORT_INTERVAL);
        let has_grown = last.is_none_or(|last| {
            free_bytes + abort_mark / 8 <= last.free_bytes.max(abort_mark * 3 / 8)
        });
        let is_due = has_grown || last.is_some_and(|last| now >= last.now + ABORT_INTERVAL);
        // Closing idle connections comes first, while there is time.
        let are_most_idle = census.in_flight < connections / 8 && deficit < abort_mark / 2;
        if !is_due || are_most_idle {
            return None;
        }
        self.last_abort = Some(sample);
        let depth = deficit as f64 / abort_mark as f64;
        let urgency = if has_grown { depth * depth } else { 0.0 };
        let kept_share = (1.0 - ABORT_SHARE_MIN) * (1.0 - urgency);
        Some((census.largest_weight as f64 * kept_share) as usize)
    }
}

/// The range of what a connection or a request plausibly holds.
const WORK_BYTES_MIN: u64 = 2 << 10;
const WORK_BYTES_MAX: u64 = 1 << 20;
/// A grown window, socket buffers, or the inspection by a WAF.
const TRANSFER_BYTES_MAX: u64 = 32 << 20;
/// Ordinary work holds less than this fraction of those maxima.
const TYPICAL_DIVISOR: u64 = 16;
/// A smaller service is not the cause of a shortage.
const WEIGHT_MIN: usize = 64;
/// The most that one unit of weight is expected to take.
const UNIT_BYTES_MAX: f64 = (64 << 10) as f64;
const RISE_TIME: Duration = Duration::from_secs(1);
const CEILING_LIFETIME: Duration = Duration::from_secs(5);
const CEILING_SHARE_MIN: f64 = 0.125;
/// Lets the clients of other sites in, and those of the largest get their 503.
const SPARE_CONNECTIONS: usize = 64;
const ABORT_INTERVAL: Duration = Duration::from_secs(1);
const ABORT_SHARE_MIN: f64 = 0.02;
