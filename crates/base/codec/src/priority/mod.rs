//! Extensible priorities (RFC 9218), and the order in which HTTP/2 and HTTP/3 send responses.
//!
//! This file parses a priority. `role.rs` tells a download from a part of a page, and
//! `send_order.rs` ranks the responses of a connection.

mod role;
mod send_order;

pub use self::send_order::{SHORT_RESPONSE_MAX, SendState, SendTurn};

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
}
