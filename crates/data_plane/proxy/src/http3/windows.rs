//! hot path
//!
//! Drives a connection's flow control: `send_queue.rs`, `receive_window.rs` and `spill.rs`.

use std::rc::Rc;
use std::time::Instant;

use codec::http3::Http3ErrorCode;

use super::connection_task::Session;
use super::stream::Stream;
use crate::multiplexed::flood::increment;

impl Session {
    /// Adapts both windows. The endpoint calls this whenever the connection has had events.
    pub(crate) fn update_windows(self: &Rc<Self>, now: Instant) {
        if self.send_queue.borrow().has_room {
            self.flush_control();
        }
        self.transport.with_quic(|quic| {
            let mut streams = self.streams.borrow_mut();
            let mut queue = self.send_queue.borrow_mut();
            if queue.has_room || queue.is_turn_paused {
                queue.resume_blocked(quic, &mut streams);
            } else {
                queue.release_growth(quic, &streams);
            }
            self.receive_window.borrow_mut().check_for_stalls(quic, &mut streams, now);
        });
        if self.send_queue.borrow().is_turn_paused {
            self.transport.wake();
        }
        self.release_unused_credit();
        self.drive_spill();
    }

    /// Frees the budget that finished uploads have left behind, if others need it.
    pub(super) fn release_unused_credit(&self) {
        let mut window = self.receive_window.borrow_mut();
        let is_unused = || !self.streams.borrow().values().any(Stream::is_receiving);
        if self.accepts_requests() {
            if window.is_needed_elsewhere() && is_unused() {
                self.is_retiring.set(true);
            }
        } else if window.has_growth() && is_unused() {
            self.transport.with_quic(|quic| window.release(quic));
        } else if self.transport.with_quic(|quic| window.is_overdrawn(quic)) {
            increment(&self.abuse_counters().frame_floods);
            self.close_with_error(Http3ErrorCode::ExcessiveLoad);
        }
    }
}
