//! hot path
//!
//! The send and receive windows of a connection.
//!
//! Request bodies share the connection's receive window with the heads of new requests. So it grows
//! for two reasons: data is consumed quickly, or a stalled body would block the other requests. The
//! client keeps that credit until the connection closes.

use std::time::{Duration, Instant};

use quinn_proto::Connection;

use super::stream::Stream;
use crate::flow_control::{INITIAL_WINDOW, Reservation, WINDOW_MAX, WindowEstimator};
use crate::quic::transport_parameters::{SEND_WINDOW, STREAM_WINDOW};

/// A body is stalled if its handler has not asked for data for this long.
const STALL_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Windows {
    estimator: WindowEstimator,
    receive_growth: Reservation,
    send_growth: Reservation,
    /// What the stalled bodies can hold.
    stalled_bytes: u32,
    pub(super) stall_check_at: Option<Instant>,
}

impl Windows {
    pub(super) fn record_consumed(&mut self, quic: &mut Connection, bytes: usize) {
        let now = Instant::now();
        let needed =
            self.estimator.record(bytes, now, quic.min_rtt()).saturating_sub(INITIAL_WINDOW);
        self.grow_receive_window(quic, needed.saturating_add(self.stalled_bytes));
        self.watch_for_stalls(now);
    }

    /// Returns `true` if an idle connection should close, to return its receive window.
    pub(super) fn is_needed_elsewhere(&self) -> bool {
        self.receive_growth.is_needed_elsewhere()
    }

    pub(super) fn watch_for_stalls(&mut self, now: Instant) {
        self.stall_check_at.get_or_insert(now + STALL_TIMEOUT);
    }

    /// Adapts both windows. The endpoint calls this whenever the connection has had events.
    pub(super) fn update<'a>(
        &mut self,
        quic: &mut Connection,
        streams: impl Iterator<Item = &'a mut Stream>,
        now: Instant,
    ) {
        self.adapt_send_window(quic);
        if self.stall_check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        self.stalled_bytes = 0;
        for stream in streams.filter(|stream| stream.is_receiving_body()) {
            if std::mem::take(&mut stream.was_polled) {
                self.watch_for_stalls(now);
            } else if !stream.is_awaiting_data() {
                let held = stream.content_length.unwrap_or(u64::MAX).min(STREAM_WINDOW.into());
                self.stalled_bytes = self.stalled_bytes.saturating_add(held as u32);
            }
        }
        // quinn-proto returns credit in steps of an eighth of the window, which must remain free.
        self.stalled_bytes = self.stalled_bytes.saturating_add(self.stalled_bytes / 7);
        // Less than all of it would only buffer more of the stalled bodies.
        if self.receive_growth.can_grow_to(self.stalled_bytes) {
            self.grow_receive_window(quic, self.stalled_bytes);
        }
    }

    fn grow_receive_window(&mut self, quic: &mut Connection, growth: u32) {
        let previous = self.receive_growth.bytes();
        if self.receive_growth.grow(growth) > previous {
            quic.set_receive_window((INITIAL_WINDOW + self.receive_growth.bytes()).into());
        }
    }

    /// The send window covers the congestion window, and as much again for data behind a lost packet.
    fn adapt_send_window(&mut self, quic: &mut Connection) {
        let previous = self.send_growth.bytes();
        // One stream is the control stream.
        if quic.streams().send_streams() <= 1 {
            self.send_growth = Reservation::default();
        } else if quic.min_rtt() >= Duration::from_millis(2) {
            let needed = (2 * quic.congestion_state().window()).min(WINDOW_MAX.into()) as u32;
            self.send_growth.grow(needed.saturating_sub(SEND_WINDOW));
        }
        if self.send_growth.bytes() != previous {
            quic.set_send_window((SEND_WINDOW + self.send_growth.bytes()).into());
        }
    }
}
