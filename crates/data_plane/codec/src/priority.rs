//! Extensible priorities (RFC 9218), and the order in which HTTP/2 and HTTP/3 send responses.
//!
//! Priorities order short responses. A long one comes after all of them, because browsers give a
//! download the urgency of a page. Some turns ignore the order, so that no response starves.

/// A response of more bytes than this is long.
pub const SHORT_RESPONSE_MAX: u64 = 2 << 20;
/// One turn in this many goes to the outranked response that has waited longest.
const ROUND_ROBIN_INTERVAL: u8 = 16;
/// One more than the least urgency that a client can ask for.
const LONG_RESPONSE_URGENCY: u8 = 8;

/// The priority of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponsePriority {
    /// From 0, the most urgent, to 7.
    pub urgency: u8,
    /// The response can be processed incrementally, so it shares bandwidth with others of the same
    /// urgency.
    pub is_incremental: bool,
}

impl Default for ResponsePriority {
    fn default() -> Self {
        Self { urgency: 3, is_incremental: false }
    }
}

impl ResponsePriority {
    pub const HEADER: http::HeaderName = http::HeaderName::from_static("priority");
    /// For a request without a priority. With the RFC's sequential default, a client that does not
    /// use priorities would wait behind a long download.
    pub const SHARED: Self = Self { urgency: 3, is_incremental: true };

    /// Parses a `Priority` field value. Invalid parameters are ignored (RFC 9218, 4).
    #[must_use]
    pub fn parse(value: &[u8]) -> Self {
        Self::default().with_overrides(value)
    }

    /// Overrides the parameters that `value` specifies. The response's field takes precedence over
    /// the request's.
    #[must_use]
    pub fn with_overrides(mut self, value: &[u8]) -> Self {
        for member in value.split(|byte| *byte == b',') {
            let member = member.split(|byte| *byte == b';').next().unwrap_or_default();
            match member.trim_ascii() {
                [b'u', b'=', digit @ b'0'..=b'7'] => self.urgency = digit - b'0',
                b"i" | b"i=?1" => self.is_incremental = true,
                b"i=?0" => self.is_incremental = false,
                _ => {}
            }
        }
        self
    }
}

/// A response's claim on its connection.
#[derive(Clone, Copy, Debug)]
pub struct SendState {
    pub priority: ResponsePriority,
    /// Set if the announced length is above [`SHORT_RESPONSE_MAX`].
    pub is_announced_long: bool,
    sent_bytes: u64,
    /// The connection's byte count when the response last sent data, or when its request arrived.
    waiting_since: u64,
}

impl SendState {
    /// `connection_bytes` is how much the connection has sent so far.
    #[must_use]
    pub fn new(priority: ResponsePriority, connection_bytes: u64) -> Self {
        Self { priority, is_announced_long: false, sent_bytes: 0, waiting_since: connection_bytes }
    }

    /// Records sent bytes, and the connection's byte count after them.
    pub fn record_sent(&mut self, bytes: u64, connection_bytes: u64) {
        self.sent_bytes += bytes;
        self.waiting_since = connection_bytes;
    }

    #[must_use]
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Returns the priority that applies now.
    #[must_use]
    pub fn effective_priority(&self) -> ResponsePriority {
        match self.is_announced_long || self.sent_bytes > SHORT_RESPONSE_MAX {
            true => ResponsePriority { urgency: LONG_RESPONSE_URGENCY, is_incremental: true },
            false => self.priority,
        }
    }

    /// The lowest rank sends first. A new response does not wait for a whole round of its equals.
    fn rank(&self) -> (u8, Option<u64>) {
        let ResponsePriority { urgency, is_incremental } = self.effective_priority();
        let last_sent_at = if self.sent_bytes == 0 { 0 } else { self.waiting_since };
        (urgency, is_incremental.then_some(last_sent_at))
    }
}

impl Default for SendState {
    fn default() -> Self {
        Self::new(ResponsePriority::SHARED, 0)
    }
}

/// Counts how often a connection's blocked responses could continue.
#[derive(Clone, Copy, Debug, Default)]
pub struct SendTurn(u8);

impl SendTurn {
    /// Begins the next turn, and sorts blocked responses into the order in which they may send.
    /// They must be in the order of their requests.
    pub fn advance<T>(&mut self, blocked: &mut [T], state: impl Fn(&T) -> &SendState) {
        self.0 = (self.0 + 1) % ROUND_ROBIN_INTERVAL;
        if self.0 != 0 {
            return blocked.sort_by_key(|response| state(response).rank());
        }
        let class = |response: &T| {
            let ResponsePriority { urgency, is_incremental } = state(response).effective_priority();
            (urgency, is_incremental)
        };
        let leading = blocked.iter().map(class).min();
        blocked.sort_by_key(|response| {
            (Some(class(response)) == leading, state(response).waiting_since)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(value: &str, urgency: u8, is_incremental: bool) {
        assert_eq!(
            ResponsePriority::parse(value.as_bytes()),
            ResponsePriority { urgency, is_incremental }
        );
    }

    #[test]
    fn invalid_priority_parameters_are_ignored() {
        check("", 3, false);
        check("u=5, i", 5, true);
        check("i=?0,u=0", 0, false);
        check("u=8, x=1;y, i;z", 3, true);
        check("u=-1", 3, false);
        check("u=1.0", 3, false);
        let asked = ResponsePriority::parse(b"u=5, i");
        assert_eq!(
            asked.with_overrides(b"u=1"),
            ResponsePriority { urgency: 1, is_incremental: true }
        );
    }

    #[test]
    fn low_priority_response_is_sent_first_once_in_16_rounds() {
        let state =
            |priority: &[u8], since| SendState::new(ResponsePriority::parse(priority), since);
        let mut partly_sent = state(b"u=7", 0);
        partly_sent.record_sent(10, 10);
        let responses = [state(b"u=0", 5), partly_sent, state(b"u=4", 20), state(b"u=0", 30)];
        let mut turn = SendTurn::default();
        let first = |_| {
            let mut blocked: Vec<_> = responses.iter().enumerate().collect();
            turn.advance(&mut blocked, |(_, state)| state);
            blocked[0].0
        };
        let senders: Vec<_> = (0..ROUND_ROBIN_INTERVAL).map(first).collect();
        assert_eq!(senders, [[0; 15].as_slice(), &[1]].concat());
    }
}
