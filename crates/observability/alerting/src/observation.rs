//! The problems that nodes observe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::{MessageView, RecoveryView, SiteChecks};

/// This node's sites, certificates and configuration. No method may block.
pub trait AlertSource: Send + Sync {
    /// Returns the current problems, and the condition of each of these alerts.
    fn observe(&self, open: &[AlertKey]) -> LocalReport;

    /// Looks for the recovery of these sites, even without traffic.
    fn watch_sites(&self, open: OpenAlerts);

    fn emptied_services(&self) -> EmptiedServices;

    /// Adds those that an earlier process has stored.
    fn restore_emptied_services(&self, services: EmptiedServices);

    /// Replaces the check settings of all sites.
    fn set_checks(&self, checks: SiteChecks);

    /// Replaces the times at which sites that are gone were dismissed.
    fn set_dismissals(&self, dismissals: Dismissals);

    /// Starts or stops the work that `observe` needs.
    fn set_enabled(&self, is_enabled: bool);

    /// Adds a message to the event journal.
    fn record(&self, message: &MessageView);

    /// Adds to the journal that open alerts have begun to clear, or fail again.
    fn record_recovery(&self, recovery: &RecoveryView);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertKind {
    Node,
    Site,
    Certificate,
    Configuration,
    /// A provider or the storage. Also the kinds of later releases.
    #[serde(other)]
    System,
}

impl AlertKind {
    pub(crate) const ALL: [Self; 5] =
        [Self::Certificate, Self::Configuration, Self::Node, Self::Site, Self::System];

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Site => "site",
            Self::Certificate => "certificate",
            Self::Configuration => "configuration",
            Self::System => "system",
        }
    }
}

/// How much of a site an alert concerns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Extent {
    /// The whole subject.
    #[default]
    Site,
    Route,
    Server,
}

impl Extent {
    pub(crate) fn is_whole(&self) -> bool {
        *self == Self::Site
    }

    pub(crate) fn severity(self) -> AlertSeverity {
        if self == Self::Server { AlertSeverity::Warning } else { AlertSeverity::Error }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AlertSeverity {
    Warning,
    #[default]
    Error,
}

/// The open alerts of sites.
pub type OpenAlerts = BTreeSet<AlertKey>;

/// By the subject of the alert.
pub type Dismissals = BTreeMap<String, SystemTime>;

/// As the part of a warning, it stands for all servers of a site that may have been retired.
pub const ALL_SERVERS: &str = "{all}";

pub type EmptiedServices = BTreeSet<EmptiedService>;

/// A service that has lost its servers. After a restart, it looks like one that never had any.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EmptiedService {
    pub name: String,
    pub is_tcp: bool,
}

/// The identity of an alert. A problem whose cause changes remains the same alert, though it is
/// raised again if the cause moves between the certificate and the rest of a site.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlertKey {
    pub kind: AlertKind,
    /// A hostname, a node, an object or a file.
    pub subject: String,
    #[serde(default, skip_serializing_if = "Extent::is_whole")]
    pub extent: Extent,
    /// The name of the router or the server.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub part: String,
}

impl AlertKey {
    pub fn new(kind: AlertKind, subject: &str) -> Self {
        Self {
            kind,
            subject: single_line(subject, SUBJECT_BYTES_MAX),
            extent: Extent::Site,
            part: String::new(),
        }
    }

    pub fn site(subject: &str) -> Self {
        Self::new(AlertKind::Site, subject)
    }

    /// Returns the key of a route or a server of the same site.
    pub fn with_part(&self, extent: Extent, part: &str) -> Self {
        Self { extent, part: single_line(part, SUBJECT_BYTES_MAX), ..self.whole() }
    }

    pub fn whole(&self) -> Self {
        Self::new(self.kind, &self.subject)
    }

    pub(crate) fn is_warning(&self) -> bool {
        self.extent.severity() == AlertSeverity::Warning
    }

    pub(crate) fn is_outage(&self) -> bool {
        self.kind == AlertKind::Site && !self.is_warning()
    }

    pub fn stale_node(name: &str) -> Self {
        Self::new(AlertKind::Configuration, &format!("{STALE_TAG}:{name}"))
    }

    pub fn lost_access_control(file: &str) -> Self {
        Self::new(AlertKind::Configuration, &format!("{ACCESS_TAG}:{file}"))
    }

    pub(crate) fn is_stale_node(&self) -> bool {
        self.kind == AlertKind::Configuration
            && matches!(self.subject.split_once(':'), Some((STALE_TAG, _)))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    pub(crate) cause: String,
    pub(crate) fix: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) last_change: String,
    /// How long it had lasted when it was observed, in milliseconds.
    pub(crate) age: u64,
    /// Whether a site's certificate causes it, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_certificate: Option<bool>,
    /// In a cluster, a node that has the problem.
    #[serde(skip)]
    pub(crate) node: String,
}

impl Problem {
    pub fn new(cause: &str, fix: &str) -> Self {
        let [cause, fix] = [cause, fix].map(|text| single_line(text, TEXT_BYTES_MAX));
        Self { cause, fix, ..Self::default() }
    }

    /// Names the last change to the site's configuration. The text must have no changed value.
    pub fn with_last_change(self, text: &str) -> Self {
        Self { last_change: single_line(text, TEXT_BYTES_MAX), ..self }
    }

    /// Dates the problem back to its first evidence.
    pub fn with_age(self, age: Duration) -> Self {
        Self { age: age.as_millis() as u64, ..self }
    }
}

/// The state of an open alert's subject. Among nodes, the last variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    Removed,
    /// There is no evidence, as after a restart.
    Unknown,
    Maintenance,
    Recovered,
    Failing,
}

/// One node's observations.
#[derive(Default, Serialize, Deserialize)]
pub struct LocalReport {
    /// In the order of the queried alerts.
    pub conditions: Vec<Condition>,
    pub problems: Vec<(AlertKey, Problem)>,
}

/// The observations of all nodes.
#[derive(Default)]
pub(crate) struct Observations {
    pub(crate) conditions: BTreeMap<AlertKey, Condition>,
    pub(crate) problems: BTreeMap<AlertKey, Problem>,
    /// Their problems raise no alert.
    pub(crate) muted: BTreeSet<AlertKey>,
}

/// Shortens untrusted text, and replaces the characters that break or reorder lines.
pub(crate) fn single_line(text: &str, bytes_max: usize) -> String {
    let is_unsafe = |it: char| {
        it.is_control() || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if text.len() <= bytes_max {
        return text.replace(is_unsafe, " ");
    }
    text[..text.floor_char_boundary(bytes_max - 3)].replace(is_unsafe, " ") + "..."
}

/// These start a subject. A node stores a kind that it does not know as `system`.
pub(crate) const STALE_TAG: &str = "stale";
pub(crate) const ACCESS_TAG: &str = "access";
pub(crate) const SUBJECT_BYTES_MAX: usize = 255;
pub(crate) const TEXT_BYTES_MAX: usize = 400;
