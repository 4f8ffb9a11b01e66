//! A client for Redis and Redis Cluster that runs scripts on keys shared between instances.
//!
//! Each worker has its own connection to a node, unless the settings allow fewer and some share
//! one. Connections live in the snapshot's [`RedisConnections`] and close with it. Requests take no
//! lock while a connection is open; otherwise they wait for a single connection attempt. Hostnames
//! are resolved here, off the worker, because nodes are discovered at runtime.

mod node;
mod run_script;
mod write_timeout_socket;

use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use exchange::{RedisScript, RedisScriptError};
use routing::{RedisConnections, RedisSettings};
use util::Backoff;

use self::node::Node;
use self::run_script::{ScriptCommand, ScriptReply};
use crate::worker::Worker;

/// Maximum number of known cluster nodes.
const NODES_MAX: usize = 1024;
/// Maximum redirects and reconnects per command.
const ATTEMPTS_MAX: usize = 5;
/// Base of the exponential backoff. The first delay, after the second lost connection, is twice
/// this.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(4), Duration::from_millis(64));
/// Slots of a cluster (Redis cluster specification).
const SLOT_COUNT: usize = 16_384;
/// A slot whose node is not known.
const UNKNOWN_NODE: u16 = u16::MAX;

/// The known nodes and, for a cluster, the slot map.
struct Nodes {
    settings: Arc<RedisSettings>,
    worker_count: usize,
    /// The configured nodes come first. None is ever removed, so indexes are stable.
    nodes: ArcSwap<Vec<Arc<Node>>>,
    /// The slot map, learned from MOVED replies. A single address may also be a cluster, which the
    /// first such reply reveals.
    slot_map: OnceLock<Box<[AtomicU16]>>,
    /// The configured node that is asked first for a slot whose node is not known.
    first_seed: AtomicUsize,
}

/// Runs a script on a key.
pub(crate) async fn execute_script(
    worker: &Worker,
    redis: &RedisConnections,
    script: &RedisScript,
    key: &[u8],
    arguments: &[String],
) -> Result<Vec<String>, RedisScriptError> {
    let new = || Arc::new(Nodes::new(&redis.settings, worker.worker_count())) as Arc<_>;
    let nodes = redis.connections.get_or_init(new).downcast_ref::<Nodes>();
    let nodes = nodes.ok_or(RedisScriptError::Internal)?;
    nodes.execute(worker.index, ScriptCommand { script, key, arguments }).await
}

impl Nodes {
    fn new(settings: &Arc<RedisSettings>, worker_count: usize) -> Self {
        let nodes = settings
            .endpoints
            .iter()
            .map(|(host, port)| Node::new(host, *port, settings, worker_count))
            .collect();
        let is_cluster = settings.endpoints.len() > 1;
        Self {
            settings: Arc::clone(settings),
            worker_count,
            nodes: ArcSwap::from_pointee(nodes),
            slot_map: if is_cluster { OnceLock::from(empty_slot_map()) } else { OnceLock::new() },
            first_seed: AtomicUsize::new(0),
        }
    }

    async fn execute(
        &self,
        worker: usize,
        command: ScriptCommand<'_>,
    ) -> Result<Vec<String>, RedisScriptError> {
        let slot_index = usize::from(hash_slot(command.key));
        let mut slot = self.slot_map.get().and_then(|slots| slots.get(slot_index));
        let mut ask_target: Option<Arc<Node>> = None;
        let mut last_error = None;
        let first_seed = self.first_seed.load(Ordering::Relaxed);
        for attempt in 0..ATTEMPTS_MAX {
            let (node, is_asking) = match ask_target.take() {
                Some(node) => (node, true),
                None => (self.node_for_slot(slot, first_seed + attempt)?, false),
            };
            let reply = match node.execute(worker, command, is_asking).await {
                Ok(reply) => reply,
                // Another node knows the slot's new owner.
                Err(error) if slot.is_some() => {
                    self.skip_seed(&node);
                    invalidate_slot(slot);
                    last_error = Some(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            let address = Arc::clone(&node.address);
            match reply {
                ScriptReply::Values(values) => return Ok(values),
                ScriptReply::Moved(to) => {
                    slot = self.slot_map.get_or_init(empty_slot_map).get(slot_index);
                    if let (Some((node, _)), Some(slot)) = (self.find_or_add(&node, &to), slot) {
                        slot.store(node, Ordering::Relaxed);
                    }
                    last_error = Some(RedisScriptError::Refused {
                        address,
                        reason: format!("moved to {to}"),
                    });
                }
                ScriptReply::Ask(to) => {
                    ask_target = self.find_or_add(&node, &to).map(|(_, node)| node);
                    last_error =
                        Some(RedisScriptError::Refused { address, reason: format!("ask {to}") });
                }
                ScriptReply::Lost(reason) => {
                    invalidate_slot(slot);
                    last_error =
                        Some(RedisScriptError::Unreachable { address, reason: reason.into() });
                    if attempt > 0 {
                        tokio::time::sleep(BACKOFF.delay_for_attempt(attempt as u32)).await;
                    }
                }
                ScriptReply::Busy(reason) => {
                    last_error = Some(RedisScriptError::Refused { address, reason });
                    tokio::time::sleep(BACKOFF.delay_for_attempt(attempt as u32)).await;
                }
                ScriptReply::TimedOut => {
                    self.skip_seed(&node);
                    invalidate_slot(slot);
                    return Err(RedisScriptError::TimedOut { address });
                }
                ScriptReply::Refused(reason) => {
                    return Err(RedisScriptError::Refused { address, reason });
                }
            }
        }
        Err(last_error.unwrap_or(RedisScriptError::Internal))
    }

    /// Returns the node that owns a slot, or a seed node.
    fn node_for_slot(
        &self,
        slot: Option<&AtomicU16>,
        seed_index: usize,
    ) -> Result<Arc<Node>, RedisScriptError> {
        let nodes = self.nodes.load();
        let owner = slot.map(|slot| slot.load(Ordering::Relaxed)).map(usize::from);
        let seed = || nodes.get(seed_index % self.settings.endpoints.len().max(1));
        let node = owner.and_then(|owner| nodes.get(owner)).or_else(seed);
        node.cloned().ok_or(RedisScriptError::Internal)
    }

    /// Makes later commands start at the next seed node, if they would start at `failed`.
    fn skip_seed(&self, failed: &Arc<Node>) {
        let first = self.first_seed.load(Ordering::Relaxed);
        if self.nodes.load().get(first).is_some_and(|seed| Arc::ptr_eq(seed, failed)) {
            self.first_seed
                .store((first + 1) % self.settings.endpoints.len().max(1), Ordering::Relaxed);
        }
    }

    /// Finds or adds the node that a redirect points to.
    fn find_or_add(&self, redirector: &Node, address: &str) -> Option<(u16, Arc<Node>)> {
        let (host, port) = address.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        // A node that does not know its own hostname redirects to another port of the same host.
        let host = if host.is_empty() { &redirector.host } else { host.trim_matches(['[', ']']) };
        let find = |nodes: &[Arc<Node>]| {
            nodes.iter().position(|node| node.host == host && node.port == port)
        };
        self.nodes.rcu(|nodes| {
            if find(nodes).is_some() || nodes.len() >= NODES_MAX {
                return Arc::clone(nodes);
            }
            let node = Node::new(host, port, &self.settings, self.worker_count);
            Arc::new(nodes.iter().cloned().chain([node]).collect())
        });
        let nodes = self.nodes.load();
        let index = find(&nodes)?;
        Some((u16::try_from(index).ok()?, Arc::clone(&nodes[index])))
    }
}

fn invalidate_slot(slot: Option<&AtomicU16>) {
    if let Some(slot) = slot {
        slot.store(UNKNOWN_NODE, Ordering::Relaxed);
    }
}

fn empty_slot_map() -> Box<[AtomicU16]> {
    (0..SLOT_COUNT).map(|_| AtomicU16::new(UNKNOWN_NODE)).collect()
}

/// Returns the slot of a key: the CRC-16 (XMODEM) of its hash tag, or of the whole key (Redis
/// cluster specification, "Hash tags").
fn hash_slot(key: &[u8]) -> u16 {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        let close = rest.iter().position(|byte| *byte == b'}')?;
        (close > 0).then(|| &rest[..close])
    });
    let crc = tag.unwrap_or(key).iter().fold(0_u16, |crc, byte| {
        (0..8).fold(crc ^ (u16::from(*byte) << 8), |crc, _| {
            if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 }
        })
    });
    crc % SLOT_COUNT as u16
}

#[cfg(test)]
mod tests;
