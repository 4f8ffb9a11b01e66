//! Whether a site is up or down, for alerts.

use std::collections::BTreeMap;
use std::time::Instant;

/// All sites of this node, by hostname. Also `router:NAME` without a hostname, and `tcp:SERVICE`.
pub type SiteHealthMap = BTreeMap<String, SiteHealth>;

/// Whether visitors can use a site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SiteHealth {
    /// A check, a health check or traffic shows it. There may be warnings.
    Up,
    /// There is no evidence either way.
    Unknown,
    /// It is closed on purpose.
    Maintenance,
    Down {
        code: String,
        cause: String,
        fix: Option<String>,
        /// The first evidence, if it is known.
        since: Option<Instant>,
    },
}
