//! Decides what a deployed object holds back if the nodes differ on it.
//!
//! Nodes that differ on an object can still agree on a change to its access control, or to an
//! object that needs it. That change arrives, with this node's version of the rest. Without such a
//! change nothing arrives, because this node may be the last one of an old release.

use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::ConfigObjectKind as Kind;
use serde_json::Value;
use twox_hash::XxHash64;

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
    /// Whether it has access control, and all running nodes change one of its options alike.
    has_agreed_change: bool,
}

impl Difference {
    fn drops_check(&self) -> bool {
        self.head.adds_check(&self.own)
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
            } else if self.wins_dispute(key, difference, false) {
                winners.insert(key.clone());
            }
        }
        let needed = winners.iter().filter_map(|key| differences.get(key));
        let needed: BTreeSet<_> = needed.flat_map(|it| &it.own.references).collect();
        for (key, difference) in differences.iter().filter(|it| candidates.contains(it.0)) {
            let is_served = !difference.is_new && !difference.head.is_closed;
            if is_served && needed.contains(key) && self.wins_dispute(key, difference, true) {
                winners.insert(key.clone());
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
            let versions = self.own(key).zip(self.head.object(key));
            let versions = versions.filter(|_| !own.checks.is_empty());
            let changes =
                versions.map(|(own, head)| changed_options(own, head)).unwrap_or_default();
            claims.extend(changes.iter().map(|change| change.id(key)));
            let difference = Difference {
                has_agreed_change: changes.iter().any(|change| self.is_unanimous(key, *change)),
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

    /// Returns `true` if this node's version arrives, whichever the others have.
    fn wins_dispute(&self, key: &str, difference: &Difference, is_needed: bool) -> bool {
        if !difference.is_on_all_nodes || self.own(key).is_none() {
            return false;
        }
        if difference.is_new || difference.drops_check() {
            return difference.is_access_agreed;
        }
        difference.is_access_agreed && difference.own.access_id != difference.head.access_id
            || (is_needed || difference.has_agreed_change) && !self.exposes(key)
    }

    /// Returns `true` for a new router that all nodes have, but whose new access control they differ on.
    fn must_arrive_closed(&self, key: &str, router: &Difference, all: &Differences) -> bool {
        let mut checks = router.own.checks.iter().filter_map(|check| all.get(check));
        matches!(object_kind(key), Some(Kind::Router | Kind::TcpRouter))
            && (router.is_new || router.head.is_closed)
            && self.own(key).is_some()
            && match router.is_access_agreed {
                true => checks.any(|check| check.is_new && check.is_disputed),
                false => router.is_on_all_nodes,
            }
    }

    /// An object that stays at the head's version keeps what it refers to. While it lacks a check,
    /// nothing in its file or on its routes may drop one, because the check may have moved.
    /// Nor may a route through a check or a service that no running node has.
    fn keep_what_losers_need(&self, all: &Differences, winners: &mut BTreeSet<String>) {
        let losers: Vec<_> = all.iter().filter(|(key, _)| !winners.contains(*key)).collect();
        for (loser_key, loser) in losers {
            let lacks_check = !loser.is_new && loser.own.adds_check(&loser.head);
            let is_service =
                matches!(object_kind(loser_key), Some(Kind::Service | Kind::TcpService));
            let is_obsolete =
                loser.is_on_all_nodes && (is_service || loser.head.checks.contains(loser_key));
            winners.retain(|key| {
                let Some(winner) = all.get(key) else { return true };
                let is_below = loser.head.references.contains(key);
                let is_needed =
                    is_below && self.own(key).is_none() && !winner.head.checks.contains(key);
                let is_above = winner.own.references.contains(loser_key);
                let is_related =
                    is_below || is_above || self.file_of(key) == self.file_of(loser_key);
                let keeps_checks = lacks_check && is_related || is_obsolete && is_above;
                !(is_needed || keeps_checks && winner.drops_check())
            });
        }
    }
}

/// A winner takes along the new objects that it needs. A new one takes along no access control,
/// which would open the routers that are closed for it.
fn add_missing_references(all: &Differences, winners: &mut BTreeSet<String>) {
    for winner in Vec::from_iter(winners.iter().filter_map(|key| all.get(key))) {
        let is_missing = |key: &&String| {
            all.get(*key).is_some_and(|it| {
                it.is_new
                    && match it.own.checks.is_empty() {
                        true => it.is_access_agreed || !it.is_on_all_nodes,
                        false => !winner.is_new,
                    }
            })
        };
        winners.extend(winner.own.references.iter().filter(is_missing).cloned());
    }
}

/// Returns a claim for each option whose value differs from the head's. A list is one value.
fn changed_options(own: &ConfigObject, head: &ConfigObject) -> Vec<Claim> {
    let [own, head]: [Value; 2] =
        [own, head].map(|it| serde_json::from_slice(it.content()).unwrap_or_default());
    let (mut pending, mut changes) = (vec![(String::new(), &own, &head)], Vec::new());
    while let Some((path, own, head)) = pending.pop().filter(|_| changes.len() < OPTIONS_MAX) {
        if let (Value::Object(one), Value::Object(other)) = (own, head) {
            let names: BTreeSet<_> = one.keys().chain(other.keys()).collect();
            pending.extend(names.iter().map(|it| (format!("{path}/{it}"), &own[it], &head[it])));
        } else if own != head {
            changes.push(Claim::Option(XxHash64::oneshot(0, format!("{path}={own}").as_bytes())));
        }
    }
    changes
}

/// Limits the size of a heartbeat.
const OPTIONS_MAX: usize = 4;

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
