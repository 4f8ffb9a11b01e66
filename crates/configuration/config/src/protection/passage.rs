//! The ways by which requests get through rules and checks.

use std::collections::BTreeMap;

use rule_language::{RuleMatcher, SyntaxTree};

use super::address_set::AddressSet;
use super::admission::Admission;
use super::reach::Audience;

/// One way through. A request must meet all its parts, and a router has a list of alternatives.
#[derive(Clone, Debug)]
pub(super) struct Passage {
    /// Matchers for what a client chooses, such as the path. Each is written as a rule.
    pub(super) conditions: Vec<String>,
    /// The addresses that `ClientIP` and allowlists accept.
    clients: AddressSet,
    /// The addresses that `PeerIP` accepts. Behind a trusted proxy, that is not the client's.
    peers: AddressSet,
    /// Who passes, apart from the addresses.
    limit: Audience,
    /// The public path that it uses, or an empty string.
    pub(super) public_path: String,
    /// Those of the top-level router.
    pub(super) entry_points: Vec<String>,
}

impl Passage {
    pub(super) fn open() -> Self {
        Self {
            conditions: Vec::new(),
            clients: AddressSet::all(),
            peers: AddressSet::all(),
            limit: Audience::Anyone,
            public_path: String::new(),
            entry_points: Vec::new(),
        }
    }

    pub(super) fn limited_to(limit: Audience) -> Self {
        Self { limit, ..Self::open() }
    }

    pub(super) fn through_rule(rule: &SyntaxTree, is_negated: bool) -> Vec<Self> {
        match (rule, is_negated) {
            (SyntaxTree::Matcher(matcher), _) => vec![Self::through_matcher(matcher, is_negated)],
            (SyntaxTree::Not(inner), _) => Self::through_rule(inner, !is_negated),
            (SyntaxTree::All(parts), false) | (SyntaxTree::Any(parts), true) => {
                let parts = parts.iter().map(|part| Self::through_rule(part, is_negated));
                intersect_all(parts.collect())
            }
            (SyntaxTree::Any(parts), false) | (SyntaxTree::All(parts), true) => limit_count(
                parts.iter().flat_map(|it| Self::through_rule(it, is_negated)).collect(),
            ),
        }
    }

    pub(super) fn through_check(admission: &Admission) -> Vec<Self> {
        match admission {
            Admission::Anyone => vec![Self::open()],
            Admission::Addresses(clients) => {
                vec![Self { clients: clients.clone(), ..Self::open() }]
            }
            Admission::ListedAddresses => vec![Self::limited_to(Audience::OnlySome)],
            Admission::Credentials { public_paths } => {
                let public = |path: &String| Self { public_path: path.clone(), ..Self::open() };
                public_paths
                    .iter()
                    .map(public)
                    .chain([Self::limited_to(Audience::OnlySome)])
                    .collect()
            }
            Admission::NoOne => Vec::new(),
            Admission::Unknown => vec![Self::limited_to(Audience::Unknown)],
        }
    }

    pub(super) fn audience(&self) -> Audience {
        if self.clients.is_empty() || self.peers.is_empty() {
            return Audience::NoOne;
        }
        match self.clients.intersection(&self.peers).has_strangers() {
            true => self.limit,
            false => self.limit.min(Audience::OnlySome),
        }
    }

    fn through_matcher(matcher: &RuleMatcher, is_negated: bool) -> Self {
        if !matcher.tests_address() {
            let condition = format!("{}{matcher}", if is_negated { "!" } else { "" });
            return Self { conditions: vec![condition], ..Self::open() };
        }
        let Some(listed) = AddressSet::parse(&matcher.text_arguments()) else {
            return Self::limited_to(Audience::Unknown);
        };
        let addresses = if is_negated { listed.complement() } else { listed };
        match matcher.tests_peer_address() {
            true => Self { peers: addresses, ..Self::open() },
            false => Self { clients: addresses, ..Self::open() },
        }
    }

    /// Returns the way through both, unless their public paths exclude each other.
    fn intersect(&self, other: &Self, paths: PathHandling) -> Option<Self> {
        let mut prefixes = [&self.public_path, &other.public_path];
        prefixes.sort_by_key(|prefix| prefix.len());
        let [shorter, longer] = prefixes;
        (longer.starts_with(shorter.as_str()) || paths == PathHandling::Rewritten).then(|| Self {
            conditions: [&self.conditions[..], &other.conditions].concat(),
            clients: self.clients.intersection(&other.clients),
            peers: self.peers.intersection(&other.peers),
            limit: self.limit.min(other.limit),
            public_path: longer.clone(),
            entry_points: [&self.entry_points[..], &other.entry_points].concat(),
        })
    }
}

/// Whether all rules and checks of a route see the same path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PathHandling {
    Unchanged,
    Rewritten,
}

/// Returns the ways through one of `first`, and then one of `second`.
pub(super) fn intersect(
    first: &[Passage],
    second: &[Passage],
    paths: PathHandling,
) -> Vec<Passage> {
    let both = first.iter().flat_map(|one| second.iter().filter_map(|it| one.intersect(it, paths)));
    limit_count(both.collect())
}

/// Intersects in pairs, so that a rule with thousands of conditions takes no quadratic time.
fn intersect_all(mut parts: Vec<Vec<Passage>>) -> Vec<Passage> {
    if parts.len() <= 1 {
        return parts.pop().unwrap_or_default();
    }
    let second = parts.split_off(parts.len() / 2);
    intersect(&intersect_all(parts), &intersect_all(second), PathHandling::Unchanged)
}

/// Merges passages that differ only in their clients, so that `0.0.0.0/3 || 32.0.0.0/3` adds up. If
/// there are too many, it also forgets their conditions, which can only admit more requests.
pub(super) fn limit_count(passages: Vec<Passage>) -> Vec<Passage> {
    let keeps_conditions = passages.len() <= PASSAGES_MAX;
    let mut groups = BTreeMap::<_, Vec<Passage>>::new();
    for mut passage in passages.into_iter().filter(|it| it.audience() != Audience::NoOne) {
        if !keeps_conditions {
            passage.conditions.clear();
        }
        let Passage { conditions, limit, public_path, entry_points, clients, peers } = &passage;
        // `ClientIP(…) || PeerIP(…)` stays apart: each side would lift the limit of the other.
        let limited_sets = [clients, peers].map(|set| *set != AddressSet::all());
        // So do passages that limit both, unless their peers are the same.
        let own_peers = (keeps_conditions && limited_sets == [true; 2]).then(|| peers.clone());
        let place = (public_path.clone(), entry_points.clone());
        let key = (conditions.clone(), *limit, place, limited_sets, own_peers);
        groups.entry(key).or_default().push(passage);
    }
    let merge = |group: Vec<Passage>| Passage {
        clients: AddressSet::union(group.iter().map(|it| &it.clients)),
        peers: AddressSet::union(group.iter().map(|it| &it.peers)),
        ..group[0].clone()
    };
    groups.into_values().map(merge).collect()
}

const PASSAGES_MAX: usize = 64;
