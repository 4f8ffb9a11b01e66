//! Decides what a deployed object holds back if the nodes differ on it.
//!
//! Nodes that differ on an object can still agree on its access control. A change of that always
//! arrives, with this node's version of the rest.

use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::ConfigObjectKind as Kind;
use serde_json::Value;

use super::commit::Commit;
use super::dependencies::Dependencies;
use super::output::{SourceKind, object_kind, split_object_key};
use super::tree::ConfigObject;
use super::vote::{Claim, VALUES_MAX};

/// A deployed object in which this node differs from the head.
struct Difference {
    own: Dependencies,
    head: Dependencies,
    is_new: bool,
    /// Whether a running node has another value.
    is_disputed: bool,
    /// Whether all running nodes have a version other than the head's.
    is_on_all_nodes: bool,
    /// Whether all running nodes give it the same access control.
    is_access_agreed: bool,
}

impl Difference {
    fn changes_access(&self) -> bool {
        match self.is_new {
            true => !self.own.checks.is_empty(),
            false => self.own.access_id != self.head.access_id,
        }
    }
}

type Differences = BTreeMap<String, Difference>;

impl Commit<'_> {
    /// Returns the keys that get this node's value. `candidates` are later than the head's.
    pub(super) fn settle_disputes(&mut self, candidates: &BTreeSet<String>) -> BTreeSet<String> {
        let mut winners = candidates.clone();
        winners.retain(|key| !self.is_contradicted(key));
        let differences = self.find_differences();
        for (key, difference) in differences.iter().filter(|it| candidates.contains(it.0)) {
            if self.must_arrive_closed(key, difference, &differences) {
                winners.remove(key);
                if !difference.head.is_closed {
                    self.substitute(key, self.own(key).map(|router| close_router(key, router)));
                }
            } else if difference.is_access_agreed && difference.changes_access() {
                winners.insert(key.clone());
            }
        }
        for (key, difference) in &differences {
            if waits_for_service(difference, &differences, &winners) {
                winners.remove(key);
            }
        }
        self.keep_what_losers_need(&differences, &mut winners);
        add_missing_references(&differences, &mut winners);
        winners
    }

    /// Also records the claims that this node makes about them.
    fn find_differences(&mut self) -> Differences {
        let mut by_provider: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
        let keys = self.checkout.divergences.keys();
        for key in keys.filter(|key| SourceKind::of_key(key) == SourceKind::Deployed) {
            by_provider.entry(split_object_key(key).0).or_default().push(key);
        }
        let (mut differences, mut claims) = (Differences::new(), Vec::new());
        let keys = by_provider.into_values().filter(|keys| keys.len() <= VALUES_MAX).flatten();
        for key in keys.filter(|key| object_kind(key).is_some_and(|it| it != Kind::Certificate)) {
            let own = Dependencies::of(key, |key| self.own(key));
            // The access control of a check is its value.
            let has_access_id = self.own(key).is_some() && !own.checks.contains(key);
            let access = Claim::Access(own.access_id);
            claims.extend(has_access_id.then(|| access.id(key)));
            claims.extend(self.own(key).map(|_| Claim::Defined.id(key)));
            let is_on_all_nodes = self.is_unanimous(key, Claim::Defined);
            let is_disputed = self.is_contradicted(key);
            let difference = Difference {
                own,
                head: Dependencies::of(key, |key| self.head.object(key)),
                is_new: self.head.object(key).is_none(),
                is_disputed,
                is_on_all_nodes,
                is_access_agreed: match has_access_id && is_on_all_nodes {
                    true => self.is_unanimous(key, access),
                    false => !is_disputed,
                },
            };
            differences.insert(key.clone(), difference);
        }
        self.checkout.claims.extend(claims);
        differences
    }

    /// Returns `true` for a router that all nodes have, but whose new access control they differ on.
    fn must_arrive_closed(&self, key: &str, router: &Difference, all: &Differences) -> bool {
        let is_new = router.is_new || router.head.is_closed;
        let mut added =
            router.own.checks.iter().filter(|it| is_new || !router.head.checks.contains(*it));
        let is_router = matches!(object_kind(key), Some(Kind::Router | Kind::TcpRouter));
        is_router
            && self.own(key).is_some()
            && match router.is_access_agreed {
                true => added.any(|check| all.get(check).is_some_and(|it| it.is_disputed)),
                false => is_new && router.is_on_all_nodes,
            }
    }

    /// An object that stays at the head's version keeps what it refers to. While it lacks a check,
    /// nothing in its file or on its routes may drop one, because the check may have moved.
    fn keep_what_losers_need(&self, all: &Differences, winners: &mut BTreeSet<String>) {
        let losers: Vec<_> = all.iter().filter(|(key, _)| !winners.contains(*key)).collect();
        for (loser_key, loser) in losers {
            let lacks_check = !loser.is_new && loser.own.adds_check(&loser.head);
            winners.retain(|key| {
                let Some(winner) = all.get(key) else { return true };
                let is_below = loser.head.references.contains(key);
                let is_needed =
                    is_below && self.own(key).is_none() && !winner.head.checks.contains(key);
                let is_related = is_below
                    || winner.own.references.contains(loser_key)
                    || self.file_of(key) == self.file_of(loser_key);
                !(is_needed || lacks_check && is_related && winner.head.adds_check(&winner.own))
            });
        }
    }
}

/// Returns `true` for a change that adds no access control, and whose requests would reach the
/// head's version of a service that the nodes differ on.
fn waits_for_service(change: &Difference, all: &Differences, winners: &BTreeSet<String>) -> bool {
    let is_held_service = |key: &String| {
        matches!(object_kind(key), Some(Kind::Service | Kind::TcpService | Kind::UdpService))
            && all.get(key).is_some_and(|service| service.is_disputed)
            && !winners.contains(key)
    };
    let only_drops_checks =
        change.head.adds_check(&change.own) && !change.own.adds_check(&change.head);
    (only_drops_checks || !change.changes_access())
        && change.own.references.iter().any(is_held_service)
}

/// A winner takes along the new objects that it needs, unless the nodes differ on their access control.
fn add_missing_references(all: &Differences, winners: &mut BTreeSet<String>) {
    let needed = winners.iter().filter_map(|key| all.get(key)).flat_map(|it| &it.own.references);
    let missing = needed.filter(|key| {
        all.get(*key).is_some_and(|it| {
            it.is_new && (it.is_access_agreed || !it.is_on_all_nodes) && it.own.checks.is_empty()
        })
    });
    winners.extend(Vec::from_iter(missing.cloned()));
}

/// Returns a router that matches the same requests, and denies them in every release.
fn close_router(key: &str, router: &ConfigObject) -> ConfigObject {
    let (_, section, name) = split_object_key(key);
    let mut fragment: Value = serde_json::from_slice(router.content()).unwrap_or_default();
    let routers = fragment.pointer_mut(&format!("/configuration/{}", section.replace('.', "/")));
    if let Some(Value::Object(settings)) = routers.and_then(|routers| routers.get_mut(name)) {
        settings.remove("service");
        settings.insert("isUnreadable".to_owned(), true.into());
    }
    let mut closed = ConfigObject::new(fragment.to_string().into());
    closed.is_protected = Some(true);
    closed
}
