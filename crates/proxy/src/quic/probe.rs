//! The question whether a client is still there. The end of the program waits for requests, but not for a phone that went
//! into a tunnel.

use std::time::{Duration, Instant};

use super::ready_list::Link;

/// How long a client is silent that is gone, at the least.
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// As many times as a datagram needs to the client and back.
const ROUND_TRIPS: u32 = 8;

pub(super) struct Probe {
    /// How many datagrams had come when the client was asked.
    before: u64,
    /// When it is known whether it is there.
    pub(super) until: Instant,
}

impl Probe {
    pub(super) fn send(link: &Link, now: Instant) -> Self {
        link.with(|quic| {
            quic.ping();
            let silence = SILENCE_MIN.max(quic.rtt() * ROUND_TRIPS);
            Self { before: quic.stats().udp_rx.datagrams, until: now + silence }
        })
    }

    /// Tells whether the client has been silent for too long. One that has answered is asked again.
    pub(super) fn finds_nobody(&mut self, link: &Link, now: Instant) -> bool {
        if now < self.until {
            return false;
        }
        let has_answered = link.with(|quic| quic.stats().udp_rx.datagrams) > self.before;
        if has_answered {
            *self = Self::send(link, now);
        }
        !has_answered
    }
}
