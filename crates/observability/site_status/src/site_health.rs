//! Whether a site, a route or a server is up or down, for alerts.

use std::collections::BTreeMap;
use std::time::Instant;

use alerting::{AlertKey, Condition, Problem};

/// All sites of this node, and their routes and servers that fail or have an open alert. A subject
/// is a hostname, `router:NAME` without one, or `tcp:SERVICE`.
pub type SiteHealthMap = BTreeMap<AlertKey, SiteHealth>;

/// Whether visitors can use a site, or a part of it.
#[derive(Clone, Debug, PartialEq)]
pub enum SiteHealth {
    /// A check, a health check or traffic shows it. There may be warnings.
    Up,
    /// There is no evidence either way.
    Unknown,
    /// It is closed on purpose.
    Maintenance,
    /// Its owner has removed or stopped it.
    Removed,
    Down {
        problem: Problem,
        /// The first evidence, if it is known.
        since: Option<Instant>,
    },
}

impl SiteHealth {
    /// Returns the problem of a site that is down, with its age.
    pub fn problem(&self, now: Instant) -> Option<Problem> {
        let Self::Down { problem, since } = self else { return None };
        let age = since.map(|time| now.saturating_duration_since(time)).unwrap_or_default();
        Some(problem.clone().with_age(age))
    }

    /// Returns the condition of its open alert. Until `has_all_sites`, a provider may still bring
    /// a missing site back.
    pub fn condition(&self, has_all_sites: bool) -> Condition {
        match self {
            Self::Down { .. } => Condition::Failing,
            Self::Up => Condition::Recovered,
            Self::Maintenance => Condition::Maintenance,
            Self::Removed if has_all_sites => Condition::Removed,
            Self::Removed | Self::Unknown => Condition::Unknown,
        }
    }

    pub(crate) fn is_down(&self) -> bool {
        matches!(self, Self::Down { .. })
    }

    /// Among several results for one alert, the highest rank wins.
    pub(crate) fn rank(&self) -> u8 {
        match self {
            Self::Removed => 0,
            Self::Maintenance => 1,
            Self::Unknown => 2,
            Self::Up => 3,
            Self::Down { .. } => 4,
        }
    }
}
