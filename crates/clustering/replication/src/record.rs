//! The record format, and how two versions of a record merge.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use twox_hash::XxHash64;
use util::CompactSort;

use crate::causality::{Register, Write, WriteId};
use crate::kinds::{MergeRule, kind_of};

/// One replicated item. A stored one may have only the first four fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Starts with the kind: `certificates/le/4f2a`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// Increases with each write. Records that expire have none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub version: u64,
    /// The node that wrote the value.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// `null` is a tombstone. Without `expires` it stays, so an old backup cannot undo a deletion.
    pub value: Value,
    /// The Unix time after which the record has no effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    causality: Option<Causality>,
}

/// The rest of a [`Register`] whose winning write is the record's value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Causality {
    id: WriteId,
    seen: Vec<WriteId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    concurrent: Vec<Write>,
}

/// Concurrent writes with different values. The next write to the key resolves it.
#[derive(Clone, Debug, PartialEq)]
pub struct Conflict {
    pub key: String,
    /// The node and the value that is in effect.
    pub winner: (String, Value),
    pub losers: Vec<(String, Value)>,
}

impl Record {
    /// Creates a record of a kind that expires.
    pub fn with_expiry(key: String, value: Value, expires: u64) -> Self {
        Self { key, value, expires: Some(expires), ..Self::default() }
    }

    pub fn is_deleted(&self) -> bool {
        self.value.is_null()
    }

    /// Identifies a write that has no causality. All nodes must derive the same ID for it.
    fn content_hash(&self) -> u64 {
        let Self { key, version, node, value, .. } = self;
        XxHash64::oneshot(0, format!("{key} {version} {node} {value}").as_bytes())
    }

    /// Returns the values of all concurrent writes.
    pub fn concurrent_values(&self) -> impl Iterator<Item = Value> + use<> {
        let losers = self.conflict().into_iter().flat_map(|conflict| conflict.losers);
        losers.map(|(_, value)| value).chain([self.value.clone()])
    }

    pub fn conflict(&self) -> Option<Conflict> {
        let concurrent = self.causality.as_ref()?.concurrent.iter();
        let losers = concurrent.filter(|write| write.value != self.value);
        let losers: Vec<_> = losers.map(|it| (it.node.clone(), it.value.clone())).collect();
        (!losers.is_empty()).then(|| Conflict {
            key: self.key.clone(),
            winner: (self.node.clone(), self.value.clone()),
            losers,
        })
    }

    /// Returns the record that results when a process writes this value over `current`.
    pub(crate) fn write_over(mut self, current: Option<Self>, process: u64, node: &str) -> Self {
        let kind = kind_of(&self.key);
        if kind.retention.is_none() {
            self.version = current.as_ref().map_or(0, |it| it.version).saturating_add(1);
            node.clone_into(&mut self.node);
        }
        match kind.merge_rule {
            MergeRule::Highest => self.merge(current),
            MergeRule::Causal => self.overwrite_register(current, process & !1),
        }
    }

    /// Returns the record that results when this one arrives at a node that has `current`.
    pub(crate) fn merge(self, current: Option<Self>) -> Self {
        let kind = kind_of(&self.key);
        if kind.merge_rule == MergeRule::Causal && self.causality.is_none() {
            // It was stored without causality, so the version decides.
            return match current {
                Some(current) if current.sort_key(|_| 0) >= self.sort_key(|_| 0) => current,
                current => {
                    let process = self.content_hash() | 1;
                    self.overwrite_register(current, process)
                }
            };
        }
        let Some(current) = current else { return self };
        match kind.merge_rule {
            MergeRule::Highest => {
                let expires = self.expires.max(current.expires);
                let is_higher = self.sort_key(kind.rank) > current.sort_key(kind.rank);
                Self { expires, ..if is_higher { self } else { current } }
            }
            MergeRule::Causal => {
                let key = self.key.clone();
                Self::from_register(key, current.into_register().merge(self.into_register()))
            }
        }
    }

    fn sort_key(&self, rank: fn(&Value) -> u64) -> (u64, u64, &str, String) {
        (rank(&self.value), self.version, &self.node, self.value.to_string())
    }

    fn overwrite_register(self, current: Option<Self>, process: u64) -> Self {
        let Self { key, version, node, value, .. } = self;
        let register = current.map(Self::into_register).unwrap_or_default();
        let write = Write { id: WriteId(process, version), node, value };
        Self::from_register(key, register.overwrite(write))
    }

    fn into_register(self) -> Register {
        let Some(Causality { id, seen, concurrent: writes }) = self.causality else {
            return Register::default();
        };
        let mut register = Register { writes, ..Register::default() };
        register.writes.push(Write { id, node: self.node, value: self.value });
        seen.into_iter().for_each(|id| register.mark_seen(id));
        register
    }

    fn from_register(key: String, Register { mut writes, version_vector: seen }: Register) -> Self {
        let rank = kind_of(&key).rank;
        writes.compact_sort_by(|one, other| {
            let by_rank = rank(&one.value).cmp(&rank(&other.value));
            by_rank.then_with(|| {
                (one.version_sort_key(), one.id).cmp(&(other.version_sort_key(), other.id))
            })
        });
        let Some(winner) = writes.pop() else { return Self { key, ..Self::default() } };
        // A copy without causality is judged by its version, so the winner must have the highest.
        let ahead =
            writes.iter().filter(|write| write.version_sort_key() > winner.version_sort_key());
        let version = ahead.map(|write| write.id.1.saturating_add(1)).max().unwrap_or(winner.id.1);
        let seen = seen.into_iter().map(|(process, version)| WriteId(process, version)).collect();
        let causality = Some(Causality { id: winner.id, seen, concurrent: writes });
        Self { key, version, node: winner.node, value: winner.value, expires: None, causality }
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests;
