//! Server overrides (drain, maintenance, weight).
//!
//! The replicated store is their only source: the API writes a record, and the record is applied to
//! the server. Data nodes get the list from their control node, and add their [`local`] ones.

mod local;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use balance::AdminState;
use cluster::{Cluster, content_version};
use replication::kinds::OVERRIDES_PREFIX;
use replication::{Event, PendingWrite, Record, WriteError};
use routing::LoadBalancer;
use routing::compile::RuntimeStatus;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;

use self::local::DataNodeOverrides;

/// An operator's override of one server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ServerOverride {
    pub(crate) service: String,
    /// The server's URL.
    pub(crate) server: String,
    pub(crate) state: String,
    pub(crate) weight: Option<u32>,
}

/// Applies the overrides to the active configuration. Clones share their state.
#[derive(Clone)]
pub struct ServerOverrides {
    cluster: Cluster,
    state: Arc<Mutex<State>>,
    /// Signals a change to the overrides or the configuration.
    change_signal: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    runtime: Arc<RuntimeStatus>,
    /// Whether `runtime` is a real configuration.
    has_runtime: bool,
    overrides: BTreeMap<String, ServerOverride>,
    /// The overrides that were removed since the last configuration, which the next one may have
    /// been compiled with.
    removed_overrides: BTreeMap<String, ServerOverride>,
    /// The keys of the overrides whose server this process has had.
    matched_keys: BTreeSet<String>,
    /// On a data node, the sources of `overrides`.
    data_node_overrides: DataNodeOverrides,
}

impl ServerOverride {
    /// Parses an override from another node. An unknown state or field from a later release takes
    /// the server out of service, since that may be its intent.
    pub(crate) fn from_value(value: &Value) -> Option<Self> {
        let text = |name: &str| value[name].as_str().map(str::to_owned);
        let (service, server) = (text("service")?, text("server")?);
        let known =
            Self::deserialize(value).ok().filter(|it| AdminState::from_name(&it.state).is_some());
        let state = AdminState::Maint.as_str().to_owned();
        Some(known.unwrap_or(Self { service, server, state, weight: None }))
    }

    fn empty(service: &str, server: &str) -> Self {
        let state = AdminState::Ready.as_str().to_owned();
        Self { service: service.to_owned(), server: server.to_owned(), state, weight: None }
    }

    fn key(&self) -> String {
        let name = format!("{} {}", self.service, self.server);
        format!("{OVERRIDES_PREFIX}{}", content_version(name.as_bytes()))
    }

    /// Returns the stored value, which is a tombstone if nothing is overridden.
    fn to_value(&self) -> Value {
        if *self == Self::empty(&self.service, &self.server) { Value::Null } else { json!(self) }
    }

    fn balancer<'a>(&self, runtime: &'a RuntimeStatus) -> Option<&'a LoadBalancer> {
        runtime.services.get(&self.service)?.compiled.as_ref()?.0.load_balancer()
    }

    fn configured_weight(&self, runtime: &RuntimeStatus) -> Option<i64> {
        let balancer = self.balancer(runtime)?;
        let index = balancer.servers.iter().position(|it| *it.url == *self.server)?;
        Some(balancer.pool.configured_weight(index))
    }

    /// Returns `true` if the server has left the configuration. A service that is disabled by an
    /// error keeps its overrides.
    fn is_orphaned(&self, runtime: &RuntimeStatus) -> bool {
        let service = runtime.services.get(&self.service);
        service.is_none_or(|it| it.compiled.is_some()) && self.configured_weight(runtime).is_none()
    }

    fn apply(&self, runtime: &RuntimeStatus) {
        let Some(balancer) = self.balancer(runtime) else { return };
        for server in balancer.servers.iter().filter(|server| *server.url == *self.server) {
            let overrides = &server.endpoint.overrides;
            overrides
                .set_admin_state(AdminState::from_name(&self.state).unwrap_or(AdminState::Maint));
            overrides.set_weight(self.weight);
        }
        balancer.pool.apply_weight_overrides();
    }
}

impl State {
    fn set_override(&mut self, key: &str, desired: Option<ServerOverride>) {
        let previous = self.overrides.remove(key);
        if let Some(desired) = desired {
            desired.apply(&self.runtime);
            if desired.configured_weight(&self.runtime).is_some() {
                self.matched_keys.insert(key.to_owned());
            }
            self.overrides.insert(key.to_owned(), desired);
        } else if let Some(ServerOverride { service, server, .. }) = previous {
            let none = ServerOverride::empty(&service, &server);
            none.apply(&self.runtime);
            self.matched_keys.remove(key);
            self.removed_overrides.insert(key.to_owned(), none);
        }
    }
}

impl ServerOverrides {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let (state, change_signal) = (Arc::default(), watch::Sender::new(()));
        let own = Self { cluster: cluster.clone(), state, change_signal };
        if cluster.is_data_node() {
            own.watch_local();
        } else {
            let listener = own.clone();
            cluster.replicated_store().subscribe(OVERRIDES_PREFIX, move |event| {
                if let Event::Changed(record) = event {
                    listener
                        .lock_state()
                        .set_override(&record.key, ServerOverride::from_value(&record.value));
                    listener.change_signal.send_replace(());
                }
            });
            // Until this node has a configuration, it may need any override.
            cluster.announce(ORPHANED_TOPIC, json!([]));
            tasks::spawn(own.clone().delete_orphaned());
        }
        own
    }

    fn lock_state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state or the weight of a server on all nodes, and waits until that is durable.
    /// On a data node, it affects only that node. `None` keeps the current value.
    pub async fn update(
        &self,
        service: &str,
        server: &str,
        state: Option<AdminState>,
        weight: Option<Option<u32>>,
    ) -> Result<(), WriteError> {
        let none = ServerOverride::empty(service, server);
        if self.cluster.is_data_node() {
            return self.update_local(none, state, weight).await;
        }
        let key = none.key();
        let change = move |current: Option<&Record>| {
            let current = current.and_then(|record| ServerOverride::from_value(&record.value));
            let mut next = current.unwrap_or_else(|| none.clone());
            next.state = state.map_or(next.state, |state| state.as_str().to_owned());
            next.weight = weight.unwrap_or(next.weight);
            Some(next.to_value().into())
        };
        self.cluster.replicated_store().update(&key, change).await.map(drop)
    }

    /// Applies the overrides to a new configuration.
    pub(crate) fn attach_runtime(&self, runtime: &Arc<RuntimeStatus>) {
        let mut outdated = Vec::new();
        let mut guard = self.lock_state();
        let state = &mut *guard;
        state.has_runtime = true;
        let before = std::mem::replace(&mut state.runtime, Arc::clone(runtime));
        std::mem::take(&mut state.removed_overrides).values().for_each(|none| none.apply(runtime));
        for (key, desired) in &mut state.overrides {
            let weights = [&before, runtime].map(|runtime| desired.configured_weight(runtime));
            // A new weight in the configuration replaces the operator's.
            if matches!(weights, [Some(old), Some(new)] if old != new) && desired.weight.is_some() {
                outdated.push(desired.clone());
                desired.weight = None;
            }
            if weights[1].is_some() {
                state.matched_keys.insert(key.clone());
            }
            desired.apply(runtime);
        }
        drop(guard);
        if self.cluster.is_data_node() {
            return self.expire_local(&before);
        }
        for old in outdated {
            let next = ServerOverride { weight: None, ..old.clone() }.to_value();
            drop(self.compare_and_swap(old, next));
        }
        self.change_signal.send_replace(());
    }

    /// Writes a value unless the override has changed.
    fn compare_and_swap(&self, old: ServerOverride, next: Value) -> PendingWrite {
        self.cluster.replicated_store().update(&old.key(), move |current| {
            (ServerOverride::from_value(&current?.value)? == old).then(|| next.clone().into())
        })
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.change_signal.subscribe()
    }

    /// Returns the overrides whose server this node does not have.
    fn list_orphaned(&self) -> Vec<Unused> {
        let State { runtime, overrides, matched_keys, has_runtime, .. } = &*self.lock_state();
        let unused = overrides.iter().filter(|(_, it)| *has_runtime && it.is_orphaned(runtime));
        let entry = |(key, value): (&String, &ServerOverride)| {
            let deletion_delay = match matched_keys.contains(key) {
                true => Some(Duration::ZERO),
                // Without the service, its provider may just be down.
                false => {
                    runtime.services.contains_key(&value.service).then_some(UNMATCHED_GRACE_PERIOD)
                }
            };
            Unused { key: key.clone(), value: value.clone(), deletion_delay }
        };
        unused.map(entry).collect()
    }

    /// Deletes each override whose server no live control node has, so that one node's wrong
    /// configuration cannot end a maintenance on the others.
    async fn delete_orphaned(self) {
        let (mut changes, mut since) = (self.subscribe(), BTreeMap::new());
        loop {
            changes.borrow_and_update();
            let unused = self.list_orphaned();
            let keys: BTreeSet<&String> = unused.iter().map(|it| &it.key).collect();
            self.cluster.announce(
                ORPHANED_TOPIC,
                json!(Vec::from_iter(keys.iter().take(ANNOUNCED_ORPHANS_MAX))),
            );
            since.retain(|key, _| keys.contains(key));
            let (mut is_waiting, others) = (false, self.cluster.announcements(ORPHANED_TOPIC));
            for Unused { key, value, deletion_delay: delay } in unused {
                let Some(delay) = delay else { continue };
                let waited = since.entry(key.clone()).or_insert_with(Instant::now).elapsed();
                // A starting node announces nothing.
                let agrees = |(_, keys): &(String, Option<Value>)| {
                    let keys = keys.as_ref().and_then(Value::as_array);
                    keys.is_none_or(|keys| keys.iter().any(|other| *other == key))
                };
                match waited >= delay && others.iter().all(agrees) {
                    true => drop(self.compare_and_swap(value, Value::Null).await),
                    false => is_waiting = true,
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep(CHECK_INTERVAL), if is_waiting => {}
            }
        }
    }
}

/// An override whose server this node does not have.
struct Unused {
    key: String,
    value: ServerOverride,
    /// How long to wait before deleting it, if at all.
    deletion_delay: Option<Duration>,
}

/// The topic on which a node announces the keys of the overrides whose server it does not have.
const ORPHANED_TOPIC: &str = "unusedOverrides";
const ANNOUNCED_ORPHANS_MAX: usize = 1000;
/// After a start, a provider may take this long to report a server.
const UNMATCHED_GRACE_PERIOD: Duration = Duration::from_secs(10 * 60);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_override_puts_server_in_maintenance() {
        let state = |value: Value| ServerOverride::from_value(&value).expect("an override").state;
        assert_eq!(state(json!({"service": "a", "server": "b", "state": "drain"})), "drain");
        assert_eq!(state(json!({"service": "a", "server": "b", "state": "future"})), "maint");
        assert_eq!(
            state(json!({"service": "a", "server": "b", "state": "ready", "x": 1})),
            "maint"
        );
    }
}
