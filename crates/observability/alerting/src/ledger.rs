//! The stored alerts and messages.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use util::CompactSort;

use crate::message::Message;
use crate::observation::{AlertKey, Problem};

/// The record `alerts/ledger`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "LedgerRecord", into = "LedgerRecord")]
pub(crate) struct Ledger {
    /// Sorted by key. The latest resolved ones stay, to detect flapping.
    alerts: Vec<StoredAlert>,
    /// Oldest first.
    pub(crate) messages: Vec<Message>,
    /// The ID of the last message that was evicted.
    evicted: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct LedgerRecord {
    alerts: Vec<StoredAlert>,
    /// The alerts of routes and servers. The stored format keeps them apart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parts: Vec<StoredAlert>,
    messages: Vec<Message>,
    evicted: u64,
}

impl From<LedgerRecord> for Ledger {
    fn from(LedgerRecord { mut alerts, parts, messages, evicted }: LedgerRecord) -> Self {
        alerts.extend(parts);
        alerts.compact_sort_by(|one, other| one.key.cmp(&other.key));
        Self { alerts, messages, evicted }
    }
}

impl From<Ledger> for LedgerRecord {
    fn from(Ledger { alerts, messages, evicted }: Ledger) -> Self {
        let (alerts, parts) = alerts.into_iter().partition(|alert| alert.key.extent.is_whole());
        Self { alerts, parts, messages, evicted }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredAlert {
    #[serde(flatten)]
    pub(crate) key: AlertKey,
    /// The node that reported the problem.
    pub(crate) node: String,
    pub(crate) since: u64,
    /// The ID of the last message about it, which is also a time.
    pub(crate) message: u64,
    pub(crate) is_open: bool,
    /// How many outages followed each other closely, including this one.
    pub(crate) streak: u32,
    /// How many problems it stands for. Only the overflow alert has more than one.
    pub(crate) count: usize,
    /// See [`Problem::is_certificate`]. The name is short, because it limits the number of alerts.
    #[serde(rename = "tls", default, skip_serializing_if = "Option::is_none")]
    pub(crate) is_certificate: Option<bool>,
}

impl Ledger {
    pub(crate) fn get(&self, key: &AlertKey) -> Option<&StoredAlert> {
        self.alerts.get(self.alerts.binary_search_by(|it| it.key.cmp(key)).ok()?)
    }

    pub(crate) fn is_open(&self, key: &AlertKey) -> bool {
        self.get(key).is_some_and(|it| it.is_open)
    }

    /// Returns `true` if an open alert has told of this problem. One about a certificate must not
    /// hide a crash.
    pub(crate) fn covers(&self, key: &AlertKey, problem: &Problem) -> bool {
        self.get(key).is_some_and(|alert| {
            alert.is_open
                && alert
                    .is_certificate
                    .zip(problem.is_certificate)
                    .is_none_or(|(old, new)| old == new)
        })
    }

    pub(crate) fn open_alerts(&self) -> impl Iterator<Item = &StoredAlert> {
        self.alerts.iter().filter(|it| it.is_open)
    }

    pub(crate) fn last_id(&self) -> u64 {
        self.messages.last().map_or(self.evicted, |it| it.id)
    }

    pub(crate) fn has_message(&self, id: u64) -> bool {
        id <= self.evicted || self.messages.iter().any(|it| it.id == id)
    }

    /// Adds a message with the alerts that it changes.
    pub(crate) fn append(&mut self, message: Message, alerts: Vec<StoredAlert>) {
        for alert in alerts {
            match self.alerts.binary_search_by(|it| it.key.cmp(&alert.key)) {
                Ok(at) if self.alerts[at].message > alert.message => {}
                Ok(at) => self.alerts[at] = alert,
                Err(at) => self.alerts.insert(at, alert),
            }
        }
        let at = self.messages.partition_point(|it| it.id < message.id);
        self.messages.insert(at, message);
        self.evict();
    }

    /// Adds what only `other` has. The store keeps one side's record after a partition, but the
    /// alerts of both sides need their recovery messages.
    pub(crate) fn merge(&mut self, other: &Self) {
        for message in &other.messages {
            if !self.has_message(message.id) {
                let alerts = other.alerts.iter().filter(|it| it.message == message.id);
                self.append(message.clone(), alerts.cloned().collect());
            }
        }
    }

    fn evict(&mut self) {
        let mut bytes = json_bytes(&self.messages);
        while self.messages.len() > MESSAGES_MAX || bytes > MESSAGE_BYTES_MAX {
            let oldest = self.messages.remove(0);
            bytes -= json_bytes(&oldest);
            self.evicted = oldest.id;
        }
        // Open alerts exceed the limit only after a merge, and are then raised again.
        self.alerts.compact_sort_by_key(|it| Reverse((it.is_open, it.message)));
        let (mut bytes, oldest) = (0, self.last_id().saturating_sub(RESOLVED_TTL_MILLIS));
        self.alerts.retain(|it| {
            bytes += json_bytes(it) + 1;
            bytes <= ALERT_BYTES_MAX && (it.is_open || it.message >= oldest)
        });
        self.alerts.compact_sort_by(|one, other| one.key.cmp(&other.key));
    }
}

pub(crate) fn json_bytes(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

pub(crate) const LEDGER_KEY: &str = "alerts/ledger";
const MESSAGES_MAX: usize = 100;
/// Both limits together are below that of a record.
const MESSAGE_BYTES_MAX: usize = 128 << 10;
const ALERT_BYTES_MAX: usize = 345 << 10;
const RESOLVED_TTL_MILLIS: u64 = 3_600_000;
