//! Overrides through a data node's own API, on top of those from its control node.
//!
//! They are records in its store that are never sent to another node. For the state and for the
//! weight of a server, the later change wins.

use std::collections::{BTreeMap, BTreeSet};

use balance::AdminState;
use replication::kinds::{LOCAL_OVERRIDES_PREFIX, OVERRIDES_PREFIX};
use replication::{Event, Record, WriteError};
use routing::compile::RuntimeStatus;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{ServerOverride, ServerOverrides, State};

/// All maps have the keys of the shared records.
#[derive(Default)]
pub(super) struct DataNodeOverrides {
    cluster_overrides: BTreeMap<String, ServerOverride>,
    versions: Option<BTreeMap<String, u64>>,
    local_overrides: BTreeMap<String, LocalOverride>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct LocalOverride {
    value: ServerOverride,
    /// The shared override that `value` replaces, and the version of its record.
    base: ServerOverride,
    version: Option<u64>,
}

impl ServerOverrides {
    /// Applies exactly these overrides of the control node.
    pub(crate) fn set_cluster_overrides(
        &self,
        all: impl Iterator<Item = ServerOverride>,
        versions: Option<BTreeMap<String, u64>>,
    ) {
        let mut state = self.lock_state();
        state.data_node_overrides.cluster_overrides = all.map(|it| (it.key(), it)).collect();
        state.data_node_overrides.versions = versions;
        let keys = state.overrides.keys().chain(state.data_node_overrides.cluster_overrides.keys());
        let keys: BTreeSet<String> = keys.cloned().collect();
        keys.iter().for_each(|key| state.recompute_override(key));
        drop(state);
        self.rewrite_local(|state, local| {
            local.rebase_onto(state.data_node_overrides.baseline_override(&local.base))
        });
    }

    pub(super) fn watch_local(&self) {
        let overrides = self.clone();
        self.cluster.replicated_store().subscribe(LOCAL_OVERRIDES_PREFIX, move |event| {
            let Event::Changed(record) = event else { return };
            let key = record.key.replacen(LOCAL_OVERRIDES_PREFIX, OVERRIDES_PREFIX, 1);
            let mut state = overrides.lock_state();
            match LocalOverride::from_record(record) {
                Some(local) => state.data_node_overrides.local_overrides.insert(key.clone(), local),
                None => state.data_node_overrides.local_overrides.remove(&key),
            };
            state.recompute_override(&key);
        });
    }

    pub(super) async fn update_local(
        &self,
        server: ServerOverride,
        state: Option<AdminState>,
        weight: Option<Option<u32>>,
    ) -> Result<(), WriteError> {
        let shared = self.lock_state().data_node_overrides.baseline_override(&server);
        let key = shared.key();
        let change = move |current: Option<&Record>| {
            let current = current.and_then(LocalOverride::from_record);
            let mut next = current.as_ref().unwrap_or(&shared).rebase_onto(shared.clone());
            next.value.state = state.map_or(next.value.state, |state| state.as_str().to_owned());
            next.value.weight = weight.unwrap_or(next.value.weight);
            Some(next.to_value().into())
        };
        self.cluster.replicated_store().update(&key, change).await.map(drop)
    }

    /// Ends the overrides whose server has left the configuration, and the weights that it changed.
    pub(super) fn expire_local(&self, previous_runtime: &RuntimeStatus) {
        self.rewrite_local(|state, local| {
            let mut next = local.clone();
            let weights =
                [previous_runtime, &*state.runtime].map(|it| local.value.configured_weight(it));
            if state.matched_keys.contains(&local.value.key())
                && local.value.is_orphaned(&state.runtime)
            {
                next.value.clone_from(&local.base);
            } else if matches!(weights, [Some(old), Some(new)] if old != new) {
                next.value.weight = local.base.weight;
            }
            next
        });
    }

    /// Stores a new version of each local override, unless the API has changed it meanwhile.
    fn rewrite_local(&self, rewrite: impl Fn(&State, &LocalOverride) -> LocalOverride) {
        let state = self.lock_state();
        let pairs = state
            .data_node_overrides
            .local_overrides
            .values()
            .map(|it| (it.clone(), rewrite(&state, it)));
        let changed: Vec<_> = pairs.filter(|(old, next)| old != next).collect();
        drop(state);
        for (old, next) in changed {
            drop(self.cluster.replicated_store().update(&old.key(), move |current| {
                (LocalOverride::from_record(current?)? == old).then(|| next.to_value().into())
            }));
        }
    }
}

impl State {
    fn recompute_override(&mut self, key: &str) {
        let node = &self.data_node_overrides;
        let local = node
            .local_overrides
            .get(key)
            .map(|it| it.rebase_onto(node.baseline_override(&it.base)).value);
        let effective = local.or_else(|| node.cluster_overrides.get(key).cloned());
        self.set_override(key, effective);
    }
}

impl DataNodeOverrides {
    /// Returns the shared override of a server, as a local one that changes nothing.
    fn baseline_override(&self, server: &ServerOverride) -> LocalOverride {
        let (key, none) = (server.key(), ServerOverride::empty(&server.service, &server.server));
        let base = self.cluster_overrides.get(&key).cloned().unwrap_or(none);
        let version = self.versions.as_ref().map(|it| it.get(&key).copied().unwrap_or_default());
        LocalOverride { value: base.clone(), base, version }
    }
}

impl LocalOverride {
    fn from_record(record: &Record) -> Option<Self> {
        Self::deserialize(&record.value).ok()
    }

    fn key(&self) -> String {
        self.value.key().replacen(OVERRIDES_PREFIX, LOCAL_OVERRIDES_PREFIX, 1)
    }

    fn to_value(&self) -> Value {
        if self.value == self.base { Value::Null } else { json!(self) }
    }

    /// Keeps the fields that no control node has changed since. A write there that repeats the
    /// shared value, such as `ready`, resets both.
    fn rebase_onto(&self, mut shared: Self) -> Self {
        let is_written = self.version.zip(shared.version).is_some_and(|(old, new)| new > old);
        if is_written && shared.base == self.base {
            return shared;
        }
        if shared.base.state == self.base.state {
            shared.value.state.clone_from(&self.value.state);
        }
        if shared.base.weight == self.base.weight {
            shared.value.weight = self.value.weight;
        }
        shared
    }
}
