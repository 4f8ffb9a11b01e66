//! Judges connections by what their peer acknowledges.
//!
//! A slow or paused application still has a kernel that acknowledges, also on the connections in
//! its listen backlog. A host without power does not.

use std::time::Duration;

use system::TcpDelivery;

use crate::CoarseInstant;

/// The keepalive interval of a connection whose server is in doubt.
pub const FAST_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Stays well below the kernel's count, at which it would close the connection.
const UNANSWERED_KEEP_ALIVES_MAX: u8 = 4;
/// A peer may delay an acknowledgment for this long. Three round trips are added.
const ACKNOWLEDGMENT_DELAY_MAX: Duration = Duration::from_millis(200);
/// After this silence, a firewall has probably forgotten a connection.
const STALE_SILENCE: Duration = Duration::from_secs(2);
/// After this silence, a request that cannot be resent may fail, so that its client can try again.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(25);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10);
const UPLOAD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Evidence that a server's host is alive, although it drops probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignOfLife {
    Acknowledgment,
    /// It has answered the last window probe of a connection, and no other connection is silent.
    ClosedWindow,
}

impl SignOfLife {
    /// Searches a server's connections, and ignores acknowledgments from `age_max` ago or earlier.
    pub fn find(connections: impl Iterator<Item = TcpDelivery>, age_max: Duration) -> Option<Self> {
        let mut has_closed_window = false;
        let mut has_silent_connection = false;
        for delivery in connections {
            if delivery.last_acknowledgment_age < age_max {
                return Some(Self::Acknowledgment);
            }
            has_closed_window |= delivery.is_window_closed;
            has_silent_connection |= delivery.unanswered_probes > 1;
        }
        (has_closed_window && !has_silent_connection).then_some(Self::ClosedWindow)
    }
}

/// Returns `true` if a connection is idle, and can afford another unanswered keepalive.
pub fn accepts_early_keep_alive(delivery: &TcpDelivery) -> bool {
    match delivery.unanswered_probes {
        0 => !delivery.is_unacknowledged && !delivery.is_window_closed,
        count => count < UNANSWERED_KEEP_ALIVES_MAX,
    }
}

/// Returns when to check a relayed connection, from the start of its fast keepalives. Each check
/// lies between two of them, so that the latest has had time for its round trip.
pub fn relay_check_times() -> impl Iterator<Item = Duration> {
    (1..=u32::from(UNANSWERED_KEEP_ALIVES_MAX))
        .map(|count| FAST_KEEP_ALIVE_INTERVAL * count + FAST_KEEP_ALIVE_INTERVAL / 2)
}

/// A request that waits for its response head.
#[derive(Clone, Copy, Debug)]
pub struct WaitingRequest {
    /// The time since the kernel had the whole request, or `None` during its upload.
    pub waited: Option<Duration>,
    /// Another server could take this one's traffic.
    pub has_peers: bool,
    /// The server is not reachable, or is marked down.
    pub is_server_in_doubt: bool,
}

impl WaitingRequest {
    /// Returns the time until the next check, while nothing is unacknowledged.
    pub fn check_interval(self) -> Option<Duration> {
        let limit =
            if self.is_server_in_doubt { FAST_KEEP_ALIVE_INTERVAL / 2 } else { CHECK_INTERVAL_MAX };
        (self.has_peers || self.waited.is_none()).then(|| self.lookback().min(limit))
    }

    fn lookback(self) -> Duration {
        self.waited.unwrap_or(UPLOAD_CHECK_INTERVAL)
    }
}

/// The result of [`DeliveryWatch::check`]. The flags are in the order of growing silence.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeliveryCheck {
    /// An acknowledgment is overdue.
    pub is_late: bool,
    /// It was not at the previous checks of this silence.
    pub has_become_late: bool,
    /// A firewall has probably forgotten the connection.
    pub is_stale: bool,
    /// The caller should find out whether new connections work.
    pub needs_probe: bool,
    /// A request that cannot be resent has waited long enough, if there is another server.
    pub is_expired: bool,
    /// The server accepts new connections, but this one has stayed silent.
    pub is_dropped: bool,
    pub next_check: Option<Duration>,
}

/// Follows the connection of one waiting request.
#[derive(Debug, Default)]
pub struct DeliveryWatch {
    silence: Option<Silence>,
    has_seen_acknowledgment: bool,
}

/// A period in which the checks find unacknowledged data, and no progress.
#[derive(Debug)]
struct Silence {
    since: CoarseInstant,
    was_late: bool,
    /// When a probe first passed.
    connected_at: Option<CoarseInstant>,
}

impl DeliveryWatch {
    /// Judges the connection. `probe_passed_at` is called only if it is stale.
    pub fn check(
        &mut self,
        request: WaitingRequest,
        delivery: &TcpDelivery,
        probe_passed_at: impl FnOnce() -> Option<CoarseInstant>,
        now: CoarseInstant,
    ) -> DeliveryCheck {
        let age = delivery.last_acknowledgment_age;
        // The kernel does not count data as sent if this machine's own firewall drops it.
        let is_undelivered = delivery.is_retransmitting || age > request.lookback();
        if !delivery.is_unacknowledged {
            self.silence = None;
            self.has_seen_acknowledgment = true;
            let request =
                WaitingRequest { has_peers: request.has_peers || is_undelivered, ..request };
            return DeliveryCheck { next_check: request.check_interval(), ..Default::default() };
        }
        let silence =
            self.silence.get_or_insert(Silence { since: now, was_late: false, connected_at: None });
        if !delivery.is_retransmitting && age < now.duration_since(silence.since) {
            silence.since = now.saturating_sub(age);
            silence.connected_at = None;
            self.has_seen_acknowledgment = true;
        }
        let length = now.duration_since(silence.since);
        let tolerance = ACKNOWLEDGMENT_DELAY_MAX + 3 * delivery.round_trip_time;
        let stale_at = silence.since.saturating_add(STALE_SILENCE.max(4 * tolerance));
        let may_be_dropped = now >= stale_at && is_undelivered;
        if may_be_dropped && silence.connected_at.is_none() {
            silence.connected_at = probe_passed_at().filter(|at| *at >= stale_at);
        }
        // An upload in progress always has data in transit.
        let next_check = if request.waited.is_none() && age < tolerance {
            UPLOAD_CHECK_INTERVAL
        } else {
            let limit = SILENCE_MAX.checked_sub(length).unwrap_or(CHECK_INTERVAL_MAX);
            (length / 8).min(limit).max(CHECK_INTERVAL_MIN)
        };
        let is_late = length >= tolerance;
        DeliveryCheck {
            is_late,
            has_become_late: is_late && !std::mem::replace(&mut silence.was_late, true),
            is_stale: now >= stale_at,
            needs_probe: may_be_dropped && silence.connected_at.is_none(),
            is_expired: length >= SILENCE_MAX,
            is_dropped: length >= SILENCE_MAX && silence.has_outlasted_test(length),
            next_check: Some(next_check),
        }
    }

    /// Returns `true` if a check has found that the server acknowledged data.
    pub fn has_seen_acknowledgment(&self) -> bool {
        self.has_seen_acknowledgment
    }
}

impl Silence {
    /// After a blackout, a new connection works before the kernel's next retransmission on this
    /// one. Their intervals double, so one has failed for certain once the silence has tripled.
    fn has_outlasted_test(&self, length: Duration) -> bool {
        self.connected_at.is_some_and(|at| length >= 3 * at.duration_since(self.since))
    }
}
