//! What became of one request.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;

use crate::ResponseClass;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Success,
    /// See [`ResponseClass::Rejection`].
    Rejected,
    /// See [`ResponseClass::LostPage`].
    LostPage,
    /// The response is an error, or its body has failed.
    Error,
    /// It timed out, or got an unusable response.
    Unanswered,
    /// The server closed or reset the connection without a response.
    Dropped(SessionId),
    /// No connection was established.
    Unreachable,
    /// The server has turned the request down before receiving it.
    Unsent,
    /// It has waited for longer than its server's peers need. Its end is another result.
    Late,
    /// A site check or a TCP connection has worked.
    Passed,
    /// A probe has shown that the cause of the earlier failures is gone.
    Cleared,
}

/// One entry of a server's window.
#[derive(Clone, Copy, Debug)]
pub struct RequestResult {
    pub outcome: Outcome,
    pub page: Page,
    /// Whether the request has had the outcome [`Outcome::Late`] before.
    pub was_late: bool,
    /// Whether its client belongs to this server, so that the peers get no such requests.
    pub is_pinned: bool,
    /// Whether `passiveHealthCheck` and `outlierDetection` count it.
    pub is_threshold_failure: bool,
}

/// What a request has asked for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Page {
    /// A hash of the hostname and the URL, without the IDs in it.
    pub id: u32,
    /// A static asset or a health endpoint. Those often outlive their application.
    pub is_auxiliary: bool,
}

/// A hash of a client's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientId(u64);

/// Tells sticky clients apart, also those that share an address, as in an office.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionId(u32);

/// A summary of the last requests and probes. Time alone changes nothing, so a failure stays visible
/// without traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestTrend {
    /// There were no requests, or the server has recovered from its failures.
    NotFailing,
    /// The last connection attempt failed.
    Unreachable,
    /// This many requests in a row failed, including the last.
    Failing(u32),
    /// Failures and successes alternate. This many of the last requests failed.
    Intermittent(u32),
}

impl Outcome {
    pub(super) fn is_response(self) -> bool {
        matches!(self, Self::Success | Self::Rejected | Self::LostPage | Self::Error)
    }

    /// Returns `true` if the server has received the request, and has done it wrong.
    pub(super) fn is_error(self) -> bool {
        matches!(self, Self::LostPage | Self::Error | Self::Unanswered | Self::Dropped(_))
    }

    /// Returns `true` if it is a failure even without a comparison with other servers.
    pub(super) fn is_failure(self) -> bool {
        self.is_error() && self != Self::LostPage
            || matches!(self, Self::Unreachable | Self::Unsent)
    }

    pub(super) fn has_worked(self) -> bool {
        matches!(self, Self::Success | Self::Passed | Self::Cleared)
    }

    /// Returns `true` if it is what the client gets. An unsent request goes to another server.
    pub(super) fn ends_request(self) -> bool {
        self.is_response() || self.is_error()
    }
}

impl From<ResponseClass> for Outcome {
    fn from(class: ResponseClass) -> Self {
        match class {
            ResponseClass::Success => Self::Success,
            ResponseClass::Rejection => Self::Rejected,
            ResponseClass::LostPage => Self::LostPage,
            ResponseClass::Failure => Self::Error,
        }
    }
}

impl From<Outcome> for RequestResult {
    fn from(outcome: Outcome) -> Self {
        let page = Page::default();
        Self { outcome, page, was_late: false, is_pinned: false, is_threshold_failure: false }
    }
}

impl ClientId {
    pub fn new(client_ip: &[u8]) -> Self {
        Self(FixedState::default().hash_one(client_ip))
    }
}

impl SessionId {
    /// Identifies a client by its address and its `Cookie` header.
    pub fn new(client_ip: &[u8], cookies: Option<&[u8]>) -> Self {
        Self(FixedState::default().hash_one((client_ip, cookies)) as u32)
    }
}
