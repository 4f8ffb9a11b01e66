//! The rate limit counts that nodes exchange.

use serde::{Deserialize, Serialize};

/// The amount that a limit has admitted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RateLimitUsageReport {
    /// Identifies the limit. The same on all nodes.
    pub limit: String,
    pub source: String,
    pub passed: u64,
    /// The node that admitted the requests.
    #[serde(default)]
    pub node: String,
}

/// The memory of a typical report, with its strings.
pub(crate) const REPORT_BYTES: usize = 192;
