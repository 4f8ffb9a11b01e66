//! Decides which addresses a control node connects to, and which nodes they stand for. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;
use util::CompactSort;

use crate::member_records::{Member, MemberDirectory, Role};
use crate::membership::NodeHello;
use crate::peer_seeds::Seed;

pub(crate) struct PeerTable {
    pub(crate) local_hello: NodeHello,
    /// The seeds in configuration order, then the others by address. That is the same on all nodes.
    pub(crate) peers: Vec<Peer>,
    pub(crate) directory: MemberDirectory,
    /// The names of the nodes that are registered in the store, by address.
    pub(crate) registrations: BTreeMap<String, String>,
    /// By the seed's address.
    pub(crate) seed_owners: BTreeMap<String, SeedOwner>,
    /// The names of the nodes that `cluster.peers` led to before.
    former_seed_owners: BTreeSet<String>,
}

/// The node that last responded at a seed. The operator's route to it, which may be a tunnel or a
/// private network, takes precedence over the address that it advertises.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SeedOwner {
    name: String,
    advertised: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An entry of `cluster.peers` for one node.
    Configured,
    /// One of several addresses of an entry.
    Resolved,
    /// A member's record, or a registration in the store.
    #[default]
    Discovered,
    /// This node, if no other address leads to it. It has no connection.
    Local,
}

#[derive(Clone, Default)]
pub(crate) struct Peer {
    pub(crate) address: String,
    pub(crate) origin: Origin,
    /// The node that responded or is expected here. An unknown one is named by its address.
    pub(crate) name: String,
    /// The addresses of a configured hostname. If they change, it may be another node.
    pub(crate) resolved: Vec<SocketAddr>,
    pub(crate) hello: Option<NodeHello>,
    pub(crate) is_own: bool,
    /// Whether a heartbeat has succeeded or failed.
    pub(crate) is_probed: bool,
    /// Whether the last heartbeat reached a process that has none of this node's secrets.
    pub(crate) has_other_secret: bool,
    pub(crate) clock_offset: Option<i64>,
    last_heartbeat_at: Option<Instant>,
    /// Since when another process at this address has used this node's name, as the old process of
    /// a binary upgrade does.
    duplicate_name_since: Option<Instant>,
}

impl Peer {
    pub(crate) fn is_alive(&self) -> bool {
        self.is_own || self.last_heartbeat_at.is_some_and(|at| at.elapsed() < LIVENESS_TIMEOUT)
    }

    pub(crate) fn is_seed(&self) -> bool {
        matches!(self.origin, Origin::Configured | Origin::Resolved)
    }

    /// Returns `true` for this process, and for the other process of a binary upgrade.
    pub(crate) fn is_local(&self, own: &NodeHello) -> bool {
        let is_same = |it: &NodeHello| it.member.is_none() || it.member == own.member;
        self.hello.as_ref().is_some_and(|it| it.name == own.name && is_same(it))
    }

    fn process_id(&self) -> Option<u64> {
        self.hello.as_ref().map(|hello| hello.id)
    }
}

impl PeerTable {
    pub(crate) fn new(local_hello: NodeHello, seed_owners: BTreeMap<String, SeedOwner>) -> Self {
        let (peers, directory, registrations, former_seed_owners) = Default::default();
        let mut table =
            Self { local_hello, peers, directory, registrations, seed_owners, former_seed_owners };
        table.peers.push(table.local_peer());
        table
    }

    fn local_peer(&self) -> Peer {
        Peer {
            address: self.local_hello.address.clone().unwrap_or_default(),
            origin: Origin::Local,
            name: self.local_hello.name.clone(),
            hello: Some(self.local_hello.clone()),
            is_own: true,
            is_probed: true,
            ..Peer::default()
        }
    }

    /// Derives the peers from the seeds, the registrations and the members' records.
    pub(crate) fn rebuild(&mut self, seeds: &[Seed]) {
        let mut peers: Vec<Peer> = Vec::new();
        for seed in seeds {
            let (origin, resolved) = match seed.is_group {
                true => (Origin::Resolved, &[][..]),
                false => (Origin::Configured, &seed.resolved[..]),
            };
            for address in seed.addresses() {
                if peers.iter().all(|peer| peer.address != address) {
                    peers.push(self.carry_over(address, origin, resolved));
                }
            }
        }
        self.update_seed_owners(&peers);
        let is_behind_seed = |name: &str, member: &Member| {
            peers.iter().any(|peer| {
                let owner = self.seed_owners.get(&peer.address).filter(|it| it.name == name);
                let has_moved =
                    |it: &SeedOwner| it.advertised.iter().any(|it| *it != member.address);
                owner.is_some_and(|owner| peer.is_alive() || !has_moved(owner))
            })
        };
        let members = self.directory.members(Role::Control);
        let members =
            members.filter(|it| it.0 != self.local_hello.name && !is_behind_seed(it.0, it.1));
        let mut others: BTreeSet<_> =
            members.map(|it| &it.1.address).chain(self.registrations.keys()).cloned().collect();
        let own_address = self.local_hello.address.clone().unwrap_or_default();
        for known in seeds.iter().map(|it| &it.entry).chain(peers.iter().map(|it| &it.address)) {
            others.remove(known);
        }
        others.retain(|address| !address.is_empty() && *address != own_address);
        let seed_count = peers.len();
        peers.extend(others.into_iter().map(|it| self.carry_over(it, Origin::Discovered, &[])));
        if !peers.iter().any(|peer| peer.is_local(&self.local_hello) && peer.is_alive()) {
            peers.push(self.local_peer());
        }
        peers[seed_count..].compact_sort_by(|one, other| one.address.cmp(&other.address));
        self.peers = peers;
    }

    /// Returns the peer at an address, with its last heartbeat if it has one.
    fn carry_over(&self, address: String, origin: Origin, resolved: &[SocketAddr]) -> Peer {
        let mut connected = self.peers.iter().filter(|peer| peer.origin != Origin::Local);
        let before = connected.find(|it| it.address == address && it.resolved == resolved);
        let before = before.cloned().unwrap_or_default();
        let name = before.hello.as_ref().map(|it| &*it.name).or_else(|| self.name_at(&address));
        let name = name.unwrap_or(&address).to_owned();
        Peer { address, origin, name, resolved: resolved.to_vec(), ..before }
    }

    fn name_at(&self, address: &str) -> Option<&str> {
        let owner = self.seed_owners.get(address).map(|owner| &*owner.name);
        let member = self.directory.members(Role::Control).find(|it| it.1.address == address);
        let removal = self.directory.removals.iter().find(|(_, it)| it.address == address);
        let other = self.registrations.get(address).or(removal.map(|(name, _)| name));
        owner.or(member.map(|it| it.0)).or(other.map(String::as_str))
    }

    fn update_seed_owners(&mut self, seeds: &[Peer]) {
        let before = std::mem::take(&mut self.seed_owners);
        for Peer { address, hello, .. } in seeds {
            let owner = |it: &NodeHello| SeedOwner {
                name: it.name.clone(),
                advertised: it.address.clone(),
            };
            let owner = hello.as_ref().map(owner).or_else(|| before.get(address).cloned());
            self.seed_owners.extend(owner.map(|owner| (address.clone(), owner)));
        }
        // Without seeds, this node has moved to a store.
        self.former_seed_owners.extend(before.into_values().map(|owner| owner.name));
        self.former_seed_owners
            .retain(|name| !seeds.is_empty() && self.directory.get(Role::Control, name).is_some());
    }

    /// Records a heartbeat. Returns `true` if it came from another process than the last one.
    pub(crate) fn record_heartbeat(&mut self, address: &str, hello: NodeHello) -> bool {
        let own = &self.local_hello;
        let mut connected = self.peers.iter_mut().filter(|peer| peer.origin != Origin::Local);
        let Some(peer) = connected.find(|peer| peer.address == address) else { return false };
        let is_new = peer.process_id() != Some(hello.id);
        (peer.is_own, peer.is_probed) = (hello.id == own.id, true);
        if is_new {
            peer.duplicate_name_since = (!peer.is_own && hello.name == own.name).then(Instant::now);
        } else if peer
            .duplicate_name_since
            .take_if(|at| at.elapsed() > UPGRADE_OVERLAP_MAX)
            .is_some()
        {
            tracing::error!("two nodes have the name {:?}; set cluster.nodeName", own.name);
        }
        (peer.name, peer.clock_offset) = (hello.name.clone(), hello.clock_offset());
        (peer.hello, peer.last_heartbeat_at) = (Some(hello), Some(Instant::now()));
        is_new
    }

    /// Returns one peer for each node, although several addresses may lead to it.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Peer> {
        let peers = self.peers.iter().enumerate();
        peers.filter(|(index, peer)| self.is_listed(peer, &self.peers[..*index])).map(|it| it.1)
    }

    /// Returns the addresses that lead to no member, or to one that is listed under another.
    pub(crate) fn unlisted_addresses(&self) -> BTreeSet<String> {
        let mut all: BTreeSet<_> = self.peers.iter().map(|it| it.address.clone()).collect();
        self.nodes().for_each(|it| _ = all.remove(&it.address));
        all
    }

    fn is_listed(&self, peer: &Peer, earlier: &[Peer]) -> bool {
        let directory = &self.directory;
        if !peer.is_own && directory.is_removed(peer.hello.as_ref().and_then(|it| it.member)) {
            return false;
        }
        if peer.is_alive() {
            return !earlier.iter().any(|it| it.is_alive() && it.process_id() == peer.process_id());
        }
        let mut preferred = self.peers.iter().filter(|it| it.is_alive()).chain(earlier);
        let is_distinct = |it: &Peer| [it.origin, peer.origin] == [Origin::Configured; 2];
        match peer.origin {
            _ if preferred.any(|it| it.name == peer.name && !is_distinct(it)) => false,
            _ if directory.get(Role::Control, &peer.name).is_some() => true,
            Origin::Configured => !directory.removals.contains_key(&peer.name),
            Origin::Resolved | Origin::Local => false,
            Origin::Discovered => !directory.is_deleted(Role::Control, &peer.name),
        }
    }

    /// Returns `true` if `cluster.peers` leads to a node.
    pub(crate) fn is_seeded(&self, name: &str) -> bool {
        self.peers.iter().any(|peer| peer.is_seed() && peer.name == name)
    }

    /// Returns `true` if DNS or `cluster.peers` has dropped a member, or another node has its
    /// address.
    pub(crate) fn is_replaced(&self, name: &str, member: &Member) -> bool {
        let is_successor =
            |it: &Peer| it.address == member.address && it.name != name && it.is_alive();
        !self.is_seeded(name)
            && (self.former_seed_owners.contains(name)
                || self.peers.iter().any(|it| it.origin == Origin::Resolved || is_successor(it)))
    }

    /// Returns `true` if a silent node may still be doing its tasks, or be back soon.
    pub(crate) fn is_expected_back(&self, peer: &Peer) -> bool {
        let is_current = |it: &Member| it.down_since.is_none() && !self.is_replaced(&peer.name, it);
        peer.origin == Origin::Configured
            || self.directory.get(Role::Control, &peer.name).is_some_and(is_current)
    }

    /// Returns the number of eligible nodes that rank before this one, by rendezvous hashing.
    pub(crate) fn rank(&self, task_key: &str, is_eligible: impl Fn(&Peer) -> bool) -> usize {
        // All releases must compute the same weight.
        let weight = |it: &str| XxHash64::oneshot(0, format!("{it} {task_key}").as_bytes());
        let own = weight(self.local_hello.address.as_deref().unwrap_or_default());
        let is_ahead = |peer: &&Peer| {
            let advertised = peer.hello.as_ref().and_then(|hello| hello.address.as_ref());
            !peer.is_own && is_eligible(peer) && weight(advertised.unwrap_or(&peer.address)) < own
        };
        self.nodes().filter(is_ahead).count()
    }
}

/// A node without a heartbeat for this long is down.
pub(crate) const LIVENESS_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long the old process of a binary upgrade may keep running.
const UPGRADE_OVERLAP_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use replication::Event;
    use serde_json::json;

    use super::*;

    fn hello(name: &str, address: &str) -> NodeHello {
        NodeHello { address: Some(address.to_owned()), ..NodeHello::new(name, "1") }
    }

    fn register(table: &mut PeerTable, name: &str, address: &str) {
        let record = json!({"key": Role::Control.key(name), "value": {"address": address}});
        table.directory.apply(Event::Changed(&serde_json::from_value(record).expect("a record")));
    }

    fn resolve(table: &mut PeerTable, seed: &mut Seed, addresses: &[&str]) -> Vec<String> {
        seed.record_lookup(addresses.iter().map(|it| it.parse().expect("an address")).collect());
        table.rebuild(std::slice::from_ref(seed));
        table.nodes().map(|peer| format!("{} {}", peer.name, peer.address)).collect()
    }

    #[test]
    fn peer_removed_from_dns_is_excluded_from_task_assignment() {
        let mut table = PeerTable::new(hello("a", "10.0.0.1:1"), BTreeMap::new());
        let mut seed = Seed::new("tasks:1");
        register(&mut table, "b", "10.0.0.2:1");
        let is_delayed = |table: &PeerTable| {
            (0..50).any(|task| table.rank(&task.to_string(), |it| table.is_expected_back(it)) > 0)
        };
        let both = ["b 10.0.0.2:1", "a 10.0.0.1:1"];
        assert_eq!(resolve(&mut table, &mut seed, &["10.0.0.2:1", "10.0.0.3:1"]), both);
        assert_eq!(resolve(&mut table, &mut seed, &[]), both, "a failed lookup changes nothing");
        assert!(is_delayed(&table));
        resolve(&mut table, &mut seed, &["10.0.0.3:1"]);
        assert!(!is_delayed(&table));
    }

    #[test]
    fn a_node_with_several_addresses_is_listed_once() {
        let mut table = PeerTable::new(hello("a", "a:1"), BTreeMap::new());
        let (mut seed, other) = (Seed::new("b:1"), hello("b", "b:1"));
        assert_eq!(
            resolve(&mut table, &mut seed, &["10.0.0.2:1", "[::2]:1"]),
            ["b:1 b:1", "a a:1"]
        );
        resolve(&mut table, &mut seed, &["10.0.0.2:1", "10.1.0.2:1"]);
        table.record_heartbeat("10.0.0.2:1", other.clone());
        table.record_heartbeat("10.1.0.2:1", other);
        assert_eq!(resolve(&mut table, &mut seed, &[]), ["b 10.0.0.2:1", "a a:1"]);
    }

    #[test]
    fn advertised_address_of_a_seed_peer_is_dialed_only_after_it_changes() {
        let owner = SeedOwner { name: "b".to_owned(), advertised: Some("b:1".to_owned()) };
        let mut table = PeerTable::new(hello("a", "a:1"), [("tunnel:1".to_owned(), owner)].into());
        for (address, is_dialed) in [("b:1", false), ("moved:1", true)] {
            register(&mut table, "b", address);
            table.rebuild(&[Seed::new("tunnel:1")]);
            assert_eq!(table.peers.iter().any(|peer| peer.address == address), is_dialed);
        }
    }
}
