//! hot path
//!
//! The receive window of a connection.
//!
//! All streams share it, and a stalled body can fill its own large window with that credit. So it
//! grows for two reasons: data is consumed quickly, or stalled bodies would block the other
//! requests. If the budget cannot cover those, `spill.rs` moves their data to disk.

use std::time::{Duration, Instant};

use foldhash::HashMap;
use quinn_proto::{Connection, StreamId};

use super::stream::Stream;
use crate::flow_control::{INITIAL_WINDOW, Reservation, WindowEstimator};
use crate::quic::transport_parameters::STREAM_WINDOW;

/// A body is stalled if its handler stays behind for this long.
const STALL_TIMEOUT: Duration = Duration::from_millis(100);
/// After the growth has returned to the budget, no request needs the client's remaining credit.
/// This many STREAM frames allow for control messages and late retransmissions.
const SURPLUS_FRAMES_MAX: u64 = 2000;

#[derive(Default)]
pub(super) struct ReceiveWindow {
    estimator: WindowEstimator,
    growth: Reservation,
    /// The part of the growth that stalled bodies can hold.
    stalled_bytes: u32,
    /// Stalled bodies can hold more than the budget allows.
    pub(super) is_overcommitted: bool,
    pub(super) stall_check_at: Option<Instant>,
    /// The number of STREAM frames that had arrived when the growth was released.
    released_at_frame: Option<u64>,
}

impl ReceiveWindow {
    /// Records data that has left the window.
    pub(super) fn record_consumed(&mut self, quic: &mut Connection, bytes: usize) {
        let now = Instant::now();
        let needed =
            self.estimator.record(bytes, now, quic.min_rtt()).saturating_sub(INITIAL_WINDOW);
        self.grow(quic, needed.saturating_add(self.stalled_bytes));
        self.watch_for_stalls(now);
    }

    pub(super) fn watch_for_stalls(&mut self, now: Instant) {
        self.stall_check_at.get_or_insert(now + STALL_TIMEOUT);
    }

    /// Finds the stalled bodies, if a check is due.
    pub(super) fn check_for_stalls(
        &mut self,
        quic: &mut Connection,
        streams: &mut HashMap<StreamId, Stream>,
        now: Instant,
    ) {
        if self.stall_check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let is_credit_wanted = streams.values().any(Stream::is_starving);
        for stream in streams.values_mut().filter(|stream| stream.is_receiving_body()) {
            if stream.check_for_stall(is_credit_wanted) {
                self.watch_for_stalls(now);
            }
        }
        self.cover_stalled(quic, streams);
    }

    /// Grows by all that the stalled bodies can hold. Less would only buffer more of them.
    /// Throttled bodies are covered too if the budget allows, but they are no reason to spill.
    pub(super) fn cover_stalled(
        &mut self,
        quic: &mut Connection,
        streams: &HashMap<StreamId, Stream>,
    ) {
        let needed = growth_to_cover(streams.values().filter(|stream| stream.holds_credit()));
        let wanted = growth_to_cover(streams.values().filter(|stream| stream.delays_credit()));
        if self.growth.grow_to_unblock(wanted) || self.growth.grow_to_unblock(needed) {
            quic.set_receive_window((INITIAL_WINDOW + self.growth.bytes()).into());
        }
        self.is_overcommitted = self.growth.bytes() < needed;
        self.stalled_bytes =
            [wanted, needed].into_iter().find(|bytes| *bytes <= self.growth.bytes()).unwrap_or(0);
    }

    /// Returns `true` if the connection should take no more requests, so that it can release its
    /// growth. Credit cannot be revoked, and any new request could use it.
    pub(super) fn is_needed_elsewhere(&self) -> bool {
        self.growth.is_needed_elsewhere()
    }

    /// Returns how many consumed bytes make quinn-proto return credit.
    pub(super) fn credit_step(&self) -> usize {
        (INITIAL_WINDOW + self.growth.bytes()).div_ceil(8) as usize
    }

    pub(super) fn has_growth(&self) -> bool {
        self.growth.bytes() > 0
    }

    /// Returns the growth to the budget. No stream may be receiving, and no new one be accepted.
    pub(super) fn release(&mut self, quic: &mut Connection) {
        self.growth = Reservation::default();
        self.released_at_frame = Some(quic.stats().frame_rx.stream);
        quic.set_receive_window(INITIAL_WINDOW.into());
    }

    /// Returns `true` if the client keeps sending with credit that the budget does not cover.
    pub(super) fn is_overdrawn(&self, quic: &Connection) -> bool {
        self.released_at_frame
            .is_some_and(|count| quic.stats().frame_rx.stream > count + SURPLUS_FRAMES_MAX)
    }

    fn grow(&mut self, quic: &mut Connection, growth: u32) {
        let previous = self.growth.bytes();
        if self.growth.grow(growth) > previous {
            quic.set_receive_window((INITIAL_WINDOW + self.growth.bytes()).into());
        }
    }
}

/// Returns the growth that leaves credit for other requests when these bodies fill their windows.
fn growth_to_cover<'a>(bodies: impl Iterator<Item = &'a Stream>) -> u32 {
    let held: u64 = bodies
        .map(|stream| stream.content_length.unwrap_or(u64::MAX).min(STREAM_WINDOW.into()))
        .sum();
    // quinn-proto returns credit in steps of an eighth of the window, which must remain free.
    u32::try_from(held + held / 7).unwrap_or(u32::MAX)
}
