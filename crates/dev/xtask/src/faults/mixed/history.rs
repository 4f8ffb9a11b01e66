//! What the clients and servers observed. Times count from the start of the workload.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use hyper::Method;

use super::case::{Case, Lane, Precondition};

/// One request and its response.
#[derive(Clone, Debug, Default)]
pub(super) struct Exchange {
    /// The index in the case's clients.
    pub(super) client: usize,
    pub(super) lane: Lane,
    pub(super) method: Method,
    pub(super) upload_bytes: usize,
    /// The precondition, and the ETag in it.
    pub(super) condition: Option<(Precondition, String)>,
    /// The server that the client is bound to.
    pub(super) sticky_server: Option<usize>,
    pub(super) started_at: Duration,
    /// Each copy of the request that reached a server.
    pub(super) arrivals: Vec<Arrival>,
    /// When the client received the response head.
    pub(super) head_at: Option<Duration>,
    /// Whether the response has a content coding.
    pub(super) is_encoded: bool,
    /// When the client received each piece of the response body, and its size.
    pub(super) chunks: Vec<(Duration, usize)>,
    /// `None` if the exchange never finished.
    pub(super) finished_at: Option<Duration>,
    pub(super) failure: Option<Failure>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Arrival {
    pub(super) server: usize,
    /// The bytes of the request body that the server has read.
    pub(super) body_bytes: usize,
    /// When the server had the whole request, and responded.
    pub(super) executed_at: Option<Duration>,
    pub(super) has_wrong_body: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Failure {
    Transport(String),
    UnexpectedStatus(u16),
    WrongBody,
}

impl Exchange {
    /// Returns `true` if a fault may have delayed it.
    pub(super) fn met_fault(&self, case: &Case) -> bool {
        let mut periods = case.faults.iter().map(|fault| fault.period());
        periods.any(|period| self.overlaps(&(period.start..period.end + RECOVERY)))
    }

    pub(super) fn overlaps(&self, period: &Range<Duration>) -> bool {
        self.started_at < period.end && self.finished_at.is_none_or(|end| end > period.start)
    }
}

impl fmt::Display for Exchange {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "{} of client {} at {:.1?}", self.method, self.client, self.started_at)?;
        if let Some(priority) = &self.lane.priority {
            write!(formatter, " with priority `{priority}`")?;
        }
        if let Some((precondition, tag)) = &self.condition {
            write!(formatter, " with {precondition:?} {tag}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Transport(error) => write!(formatter, "failed: {error}"),
            Self::UnexpectedStatus(status) => write!(formatter, "got status {status}"),
            Self::WrongBody => write!(formatter, "got the wrong bytes"),
        }
    }
}

/// Retransmission timers may delay a response this long after a fault.
const RECOVERY: Duration = Duration::from_secs(3);
