//! hot path
//!
//! Decides which response sends next on a connection.
//!
//! QUIC takes data up to its send window, which follows the congestion window. Responses beyond it
//! wait, and continue in the order that HTTP/2 uses. Within the window, each stream has a deadline
//! that lies further ahead the less urgent it is. QUIC's own strict order would starve a response.

use std::mem;
use std::time::Duration;

use codec::{ResponsePriority, SendState, SendTurn};
use foldhash::HashMap;
use header_list::HeaderList;
use quinn_proto::{Connection, StreamId};
use util::memory_pressure::MemoryPressure;

use super::stream::Stream;
use crate::flow_control::{Reservation, WINDOW_MAX};
use crate::quic::transport_parameters::SEND_WINDOW;

/// The send window takes nothing from the budget up to this size.
const UNBUDGETED_WINDOW_MAX: u32 = 2 << 20;
/// On a shorter path, that size allows several Gbit/s.
const GROWTH_ROUND_TRIP_MIN: Duration = Duration::from_millis(2);
/// Limits how many later bytes overtake a response, per level of urgency.
const DEADLINE_STEP_MAX: u32 = 256 << 10;
/// Deadlines count in this many bytes, so that they fit QUIC's priorities.
const DEADLINE_UNIT: u64 = 4096;

pub(super) struct SendQueue {
    /// The bytes that QUIC has taken.
    sent_bytes: u64,
    window: u32,
    growth: Reservation,
    turn: SendTurn,
    /// QUIC takes data again, from a stream that it had refused.
    pub(super) has_room: bool,
    /// The last turn waits for a response to fetch its next chunk, and must be continued.
    pub(super) is_turn_paused: bool,
}

impl Default for SendQueue {
    fn default() -> Self {
        Self {
            sent_bytes: 0,
            window: SEND_WINDOW,
            growth: Reservation::default(),
            turn: SendTurn::default(),
            has_room: false,
            is_turn_paused: false,
        }
    }
}

impl SendQueue {
    pub(super) fn new_send_state(
        &self,
        request: &HeaderList,
        update: Option<ResponsePriority>,
    ) -> SendState {
        SendState::new(request, update, self.sent_bytes)
    }

    /// Returns the QUIC priority for a stream's next data. The highest is sent first.
    pub(super) fn quic_priority(&self, response: &SendState) -> i32 {
        let step = (self.window / 2).min(DEADLINE_STEP_MAX);
        let delay = u64::from(response.queued_urgency()) * u64::from(step);
        i32::try_from((self.sent_bytes + delay) / DEADLINE_UNIT).map_or(i32::MIN, |time| -time)
    }

    pub(super) fn record_sent(&mut self, response: &mut SendState, bytes: usize) {
        self.sent_bytes += bytes as u64;
        response.record_sent(bytes as u64, self.sent_bytes);
    }

    /// Gives the blocked responses a turn, or the rest of a paused one.
    pub(super) fn resume_blocked(
        &mut self,
        quic: &mut Connection,
        streams: &mut HashMap<StreamId, Stream>,
    ) {
        self.adapt_window(quic);
        // Allocates only while the client or its path is the bottleneck.
        let mut blocked: Vec<_> =
            streams.iter_mut().filter(|(_, stream)| !stream.is_flushed()).collect();
        blocked.sort_unstable_by_key(|(id, _)| **id);
        match mem::take(&mut self.has_room) {
            true => self.turn.advance(&mut blocked, |(_, stream)| &stream.send_state),
            false => SendTurn::sort_by_rank(&mut blocked, |(_, stream)| &stream.send_state),
        }
        self.is_turn_paused = false;
        let mut woken: Option<SendState> = None;
        for (id, stream) in blocked {
            // A response queues only one chunk. Its next one has the first claim on the room left.
            if woken.is_some_and(|woken| woken.outranks(&stream.send_state)) {
                self.is_turn_paused = true;
                break;
            }
            let _ = stream.flush(*id, quic, self);
            if stream.is_flushed() {
                stream.wake_writer();
                woken = Some(stream.send_state);
            }
        }
        streams.retain(|_, stream| !stream.is_finished());
    }

    /// Returns the growth once the remaining responses cannot be filling it.
    pub(super) fn release_growth(
        &mut self,
        quic: &mut Connection,
        streams: &HashMap<StreamId, Stream>,
    ) {
        // One stream is the control stream. Any others are finished, but not yet acknowledged.
        if self.growth.bytes() == 0 || quic.streams().send_streams() > streams.len() + 1 {
            return;
        }
        let sent_bytes: u64 = streams.values().map(|stream| stream.send_state.sent_bytes()).sum();
        if sent_bytes < UNBUDGETED_WINDOW_MAX.into() {
            self.growth = Reservation::default();
            self.set_window(quic, UNBUDGETED_WINDOW_MAX);
        }
    }

    /// The window covers the congestion window, and the data behind lost packets.
    fn adapt_window(&mut self, quic: &mut Connection) {
        let congestion_window = quic.congestion_state().window().min(WINDOW_MAX.into()) as u32;
        if quic.min_rtt() >= GROWTH_ROUND_TRIP_MIN {
            let needed = (2 * congestion_window).min(WINDOW_MAX);
            self.growth.grow(needed.saturating_sub(UNBUDGETED_WINDOW_MAX));
        }
        let allowed = match MemoryPressure::LimitCredit.is_reached() {
            true => self.window,
            false => UNBUDGETED_WINDOW_MAX + self.growth.bytes(),
        };
        self.set_window(quic, (3 * congestion_window).clamp(SEND_WINDOW, allowed));
    }

    fn set_window(&mut self, quic: &mut Connection, window: u32) {
        self.window = window;
        quic.set_send_window(window.into());
    }
}
