//! What the WAF found in an exchange.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::RequestId;

/// WAF rule matches and anomaly score of a request.
#[derive(Default)]
pub struct WafRecord {
    /// The ID of each matched rule and the variable that it matched.
    pub findings: Vec<(u32, String)>,
    pub score: i64,
    /// The ID under which the findings were recorded, if the request is or would be denied.
    pub request_id: Option<RequestId>,
    /// The middleware that aborted the response after its head was sent.
    pub aborted_by: Option<Arc<str>>,
    /// Inspections that run beside the exchange. Observers get the record once they have ended.
    pub pending_inspections: Vec<Pin<Box<dyn Future<Output = WafRecord>>>>,
}

impl WafRecord {
    /// Adds the result of another inspection of the same request.
    pub fn merge(&mut self, other: Self) {
        self.findings.extend(other.findings);
        self.score = self.score.max(other.score);
        self.request_id = self.request_id.take().or(other.request_id);
        self.aborted_by = self.aborted_by.take().or(other.aborted_by);
    }

    /// Adds the results of the pending inspections. Ready when none is left.
    pub fn poll_pending(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Some(inspection) = self.pending_inspections.last_mut() {
            let result = std::task::ready!(inspection.as_mut().poll(context));
            self.pending_inspections.pop();
            self.merge(result);
        }
        Poll::Ready(())
    }
}

impl fmt::Debug for WafRecord {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("WafRecord")
            .field("findings", &self.findings)
            .field("score", &self.score)
            .finish_non_exhaustive()
    }
}
