//! A group of alerts that were raised or resolved together, and its wording.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use util::url::UrlParts;

use crate::format_time;
use crate::observation::{
    ACCESS_TAG, ALL_SERVERS, AlertKey, AlertKind, AlertSeverity, Extent, STALE_TAG,
};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Message {
    /// The Unix time in milliseconds, or more to keep IDs ascending.
    pub(crate) id: u64,
    pub(crate) firing: usize,
    pub(crate) resolved: usize,
    pub(crate) severity: AlertSeverity,
    /// At most [`CHANGES_MAX`].
    pub(crate) changes: Vec<AlertChange>,
}

/// An alert that was raised or resolved.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AlertChange {
    pub(crate) kind: AlertKind,
    /// A hostname, a node, an object or a file.
    pub(crate) subject: String,
    pub(crate) state: AlertTransition,
    #[serde(default)]
    pub(crate) severity: AlertSeverity,
    /// Only for the kind `site`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) extent: Option<Extent>,
    /// The name of the router or the server.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) part: String,
    /// When the problem was first seen.
    pub(crate) since: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) cause: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) fix: String,
    /// The last change to the site's routers or services, without its values.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) last_change: String,
    /// In a cluster, a node that had the problem.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AlertTransition {
    Firing,
    Flapping,
    Recovered,
    Maintenance,
    Removed,
}

/// A message in the API, in Events and in a generic webhook.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageView {
    /// Stays the same when a delivery is repeated.
    pub(crate) id: String,
    pub(crate) time: String,
    /// `firing`, `resolved` or `test`.
    pub(crate) status: &'static str,
    /// The highest of its alerts.
    pub(crate) severity: AlertSeverity,
    /// One line of ASCII without markup.
    pub(crate) title: String,
    /// Plain text, a paragraph per alert.
    pub(crate) text: String,
    pub(crate) firing_count: usize,
    pub(crate) resolved_count: usize,
    /// At most 20.
    pub(crate) alerts: Vec<AlertChange>,
}

impl MessageView {
    pub fn time(&self) -> SystemTime {
        util::rfc3339::parse(&self.time).unwrap_or(SystemTime::UNIX_EPOCH)
    }

    pub(crate) fn for_test(now: u64) -> Self {
        Self {
            status: TEST,
            title: "Test notification".to_owned(),
            text: "Ferrovia can deliver alerts to this destination.".to_owned(),
            ..Message { id: now, ..Message::default() }.view()
        }
    }
}

impl Message {
    /// Combines a backlog into one message, which lists its latest changes.
    pub(crate) fn combine<'a>(messages: impl Iterator<Item = &'a Self>) -> Option<Self> {
        messages.cloned().reduce(|mut all, next| {
            all.changes.extend(next.changes);
            all.changes.drain(..all.changes.len().saturating_sub(CHANGES_MAX));
            let (firing, resolved) = (all.firing + next.firing, all.resolved + next.resolved);
            Self {
                id: next.id,
                firing,
                resolved,
                severity: all.severity.max(next.severity),
                changes: all.changes,
            }
        })
    }

    pub(crate) fn view(&self) -> MessageView {
        let mut paragraphs: Vec<_> = self.changes.iter().map(AlertChange::paragraph).collect();
        if let more @ 1.. = (self.firing + self.resolved).saturating_sub(self.changes.len()) {
            paragraphs.push(format!("And {more} more. The dashboard lists all current problems."));
        }
        MessageView {
            id: self.id.to_string(),
            time: format_time(self.id),
            status: if self.firing > 0 { FIRING } else { "resolved" },
            severity: self.severity,
            title: self.title(),
            text: paragraphs.join("\n\n"),
            firing_count: self.firing,
            resolved_count: self.resolved,
            alerts: self.changes.clone(),
        }
    }

    /// Titles become headers and Markdown, so they quote nothing but plain names.
    fn title(&self) -> String {
        let Some(first) = self.changes.first() else { return String::new() };
        let name = match first.object() {
            Some((_, name)) => name.split('@').next().unwrap_or_default(),
            None => &first.subject,
        };
        let part = match first.extent {
            Some(Extent::Server) if first.part.contains(':') => {
                UrlParts::split(&first.part).host_port()
            }
            _ => first.part.split('@').next().unwrap_or_default(),
        };
        let headline = first.headline(if_plain(name, b".-"), if_plain(part, b".-:"));
        match (self.firing, self.resolved) {
            (1, 0) | (0, 1) => headline,
            (count, 0) | (0, count) => format!("{headline} (and {} more)", count.saturating_sub(1)),
            (firing, resolved) => {
                format!("Alerts: {firing} raised, {resolved} resolved ({headline})")
            }
        }
    }
}

/// Returns the name, or an empty string if it is long or has other punctuation.
fn if_plain<'a>(name: &'a str, punctuation: &[u8]) -> &'a str {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || punctuation.contains(&byte);
    // Markdown does not interpret an underscore inside a word.
    let is_word = |word: &str| {
        let ends = [word.bytes().next(), word.bytes().next_back()];
        ends.into_iter().all(|it| it.is_some_and(|byte| byte.is_ascii_alphanumeric()))
    };
    let has_plain_underscores = !name.contains('_') || name.split('_').all(is_word);
    let has_plain_bytes = name.bytes().all(|byte| is_plain(byte) || byte == b'_');
    if name.len() <= 100 && has_plain_bytes && has_plain_underscores { name } else { "" }
}

impl AlertChange {
    /// Creates a change without details.
    pub(crate) fn new(key: AlertKey, state: AlertTransition) -> Self {
        let (severity, AlertKey { kind, subject, extent, part }) = (key.extent.severity(), key);
        let extent = (kind == AlertKind::Site).then_some(extent);
        let (since, cause, fix, last_change, node) = Default::default();
        Self { kind, subject, state, severity, extent, part, since, cause, fix, last_change, node }
    }

    /// Returns the noun and the name of a subject that starts with a tag.
    fn object(&self) -> Option<(&'static str, &str)> {
        match (self.kind, self.subject.split_once(':')?) {
            (AlertKind::Site, ("router", name)) => Some(("Router", name)),
            (AlertKind::Site, ("tcp", name)) => Some(("TCP service", name)),
            (AlertKind::Configuration, (STALE_TAG, name)) => Some(("Configuration", name)),
            (AlertKind::Configuration, (ACCESS_TAG, name)) => Some(("Access control", name)),
            _ => None,
        }
    }

    fn headline(&self, subject: &str, part: &str) -> String {
        let extent = self.extent.unwrap_or_default();
        let (noun, failure, recovery) = match self.kind {
            AlertKind::Node => ("Node", "is down", "has recovered"),
            AlertKind::Site if !extent.is_whole() => ("Site", "is failing", "has recovered"),
            AlertKind::Site => ("Site", "is down", "has recovered"),
            AlertKind::Certificate => ("Certificate", "needs attention", "is no longer at risk"),
            AlertKind::Configuration => match self.subject.split_once(':') {
                Some((STALE_TAG, _)) => ("Configuration", "is out of sync", "is in sync again"),
                Some((ACCESS_TAG, _)) => ("Access control", "was discarded", "was reviewed"),
                _ => ("Configuration", "was rejected", "is no longer rejected"),
            },
            AlertKind::System if self.subject == "overload" => {
                ("Proxy", "is affecting clients", "has ended")
            }
            AlertKind::System => ("Dependency", "is failing", "has recovered"),
        };
        let noun = self.object().map_or(noun, |(noun, _)| noun);
        let predicate = match self.state {
            AlertTransition::Firing => failure,
            AlertTransition::Flapping => "is flapping",
            AlertTransition::Recovered => recovery,
            AlertTransition::Maintenance => "is in maintenance mode",
            AlertTransition::Removed => "was removed",
        };
        let is_gone = extent == Extent::Server && self.part == ALL_SERVERS;
        let predicate = if is_gone && predicate == failure { "may be down" } else { predicate };
        if !extent.is_whole() && !is_gone {
            let noun = if extent == Extent::Route { "Route" } else { "Server" };
            let subject = if subject.is_empty() { "a site" } else { subject };
            return match part {
                "" => format!("A {} of {subject} {predicate}", noun.to_lowercase()),
                _ => format!("{noun} {part} of {subject} {predicate}"),
            };
        }
        match (subject, self.kind) {
            ("", _) => format!("{noun} {predicate}"),
            (_, AlertKind::Configuration) => format!("{noun} of {subject} {predicate}"),
            _ => format!("{noun} {subject} {predicate}"),
        }
    }

    /// Unlike a title, it has the full names.
    pub(crate) fn summary(&self) -> String {
        self.headline(self.object().map_or(&*self.subject, |(_, name)| name), &self.part)
    }

    fn paragraph(&self) -> String {
        let mut lines = vec![format!("{}.", self.summary())];
        let Self { cause, fix, since, last_change, node, .. } = self;
        let fields = [
            ("Cause", cause),
            ("Fix", fix),
            ("Problem began", since),
            ("Last change", last_change),
            ("Seen by", node),
        ];
        let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
        lines.extend(fields.map(|(label, value)| format!("{label}: {value}")));
        if self.state == AlertTransition::Flapping {
            lines.push("The next message follows once it is stable.".to_owned());
        }
        lines.join("\n")
    }
}

pub(crate) const CHANGES_MAX: usize = 20;
pub(crate) const FIRING: &str = "firing";
pub(crate) const TEST: &str = "test";
