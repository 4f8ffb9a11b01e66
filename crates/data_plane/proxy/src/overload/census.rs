//! The work in flight of all services.

use std::sync::atomic::Ordering::Relaxed;

use telemetry::saturation::ServiceLoad;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Census {
    pub(crate) in_flight: usize,
    pub(crate) transfers: usize,
    /// The highest values of any one service.
    pub(crate) largest_in_flight: usize,
    pub(crate) largest_weight: usize,
}

impl Census {
    pub(crate) fn take() -> Self {
        let mut census = Self::default();
        ServiceLoad::for_each(|load| {
            let in_flight = load.in_flight.load(Relaxed);
            census.in_flight += in_flight;
            census.transfers += load.transfers.load(Relaxed);
            census.largest_in_flight = census.largest_in_flight.max(in_flight);
            census.largest_weight = census.largest_weight.max(memory_weight(load));
        });
        census
    }
}

/// Estimates the memory that a service holds, in small requests.
#[inline]
pub(crate) fn memory_weight(load: &ServiceLoad) -> usize {
    let in_flight = load.in_flight.load(Relaxed);
    // Where transfers are common, the requests that still wait are likely to become more.
    let expected_transfers = in_flight.min(2 * load.transfers.load(Relaxed));
    in_flight + (TRANSFER_WEIGHT - 1) * expected_transfers
}

const TRANSFER_WEIGHT: usize = 4;
