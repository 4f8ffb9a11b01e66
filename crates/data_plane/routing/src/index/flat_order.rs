//! The form in which [claims](RouteClaim) travel to data nodes: a priority and three more fields of
//! a [`Router`].
//!
//! Among the routes of one hostname, `priority` is raised until it agrees with the API's order, and
//! `own_priority` keeps the real one. The fields are set only near routes whose order may differ from
//! their priorities, and where namespaces meet, because only a guard's own namespace may exempt a
//! path from it. Control nodes hash these fields and vote on them, so all supported releases must
//! set them on the same routers.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use config::dynamic::{ApiOrder, MatchRank, RouteClaim, Router};
use foldhash::{HashMap, HashSet};
use rule_language::SyntaxTree;

use super::Placement;
use crate::compile::effective_priority;
use crate::rule::Rule;
use crate::rule::index_key::{HostKey, PathKey};

/// A router with a claim.
pub struct ClaimingRouter<'a> {
    pub provider: &'a str,
    pub settings: &'a Router,
    pub rule: &'a Rule,
}

impl Placement {
    /// Takes a router's claim, or restores it from the fields that a control node has sent.
    pub fn new(router: &Router) -> Self {
        // An equal value marks a priority that the operator has not written. On a route of a
        // namespace without a host rank, it is also the only sign that an API orders the route.
        let lacks_host_rank = router.host_rank == 0 && !router.host_namespace.is_empty();
        let is_only_a_mark = router.own_priority == router.priority && !lacks_host_rank;
        let own_priority = Some(router.own_priority).filter(|it| *it != 0 && !is_only_a_mark);
        let is_flat =
            router.host_rank != 0 || own_priority.is_some() || !router.host_namespace.is_empty();
        if !is_flat {
            return Self { claim: router.claim.clone(), own_priority: None };
        }
        let own_priority = own_priority.filter(|it| *it != UNRANKED);
        let rank = MatchRank { position: effective_priority(router), ..MatchRank::default() };
        let within_host = (router.own_priority != UNRANKED).then_some(rank);
        let order = (router.host_rank != 0 || own_priority.is_some())
            .then_some(ApiOrder { host: router.host_rank, within_host });
        let claim = RouteClaim { namespace: router.host_namespace.clone(), order };
        Self { claim: Some(Arc::new(claim)), own_priority }
    }
}

/// Returns the routers that need the fields, each with its position in `routers`.
pub fn flatten_claims(routers: &[ClaimingRouter<'_>]) -> Vec<(usize, Router)> {
    let raised = raise_priorities(routers);
    let with_raise = HostSet::new(raised.keys().map(|index| &routers[*index]));
    let with_rival = HostSet::new(yielding_routers(routers).chain(sharing_routers(routers)));
    let flatten = |(index, router): (usize, &ClaimingRouter<'_>)| {
        let is_near_raise = with_raise.meets(router.rule);
        if !is_near_raise && !with_rival.meets(router.rule) {
            return None;
        }
        let mut flat = router.settings.clone();
        let claim = flat.claim.take()?;
        flat.host_namespace.clone_from(&claim.namespace);
        let Some(order) = &claim.order else { return Some((index, flat)) };
        flat.host_rank = order.host;
        if is_near_raise && order.within_host.is_none() {
            flat.own_priority = UNRANKED;
        } else if raised.contains_key(&index) || is_near_raise && order.host == 0 {
            flat.own_priority = effective_priority(router.settings);
        }
        flat.priority = raised.get(&index).copied().unwrap_or(flat.priority);
        Some((index, flat))
    };
    routers.iter().enumerate().filter_map(flatten).collect()
}

impl ClaimingRouter<'_> {
    fn order(&self) -> Option<&ApiOrder> {
        self.settings.claim.as_ref()?.order.as_ref()
    }

    fn namespace(&self) -> &str {
        self.settings.claim.as_ref().map_or("", |claim| &claim.namespace)
    }
}

/// Returns the routers whose provider has a more specific hostname.
fn yielding_routers<'r, 'a>(
    routers: &'r [ClaimingRouter<'a>],
) -> impl Iterator<Item = &'r ClaimingRouter<'a>> {
    let rank = |router: &ClaimingRouter<'_>| router.order().map_or(0, |order| order.host);
    let mut highest = HashMap::<&str, u8>::default();
    for router in routers {
        let highest = highest.entry(router.provider).or_default();
        *highest = rank(router).max(*highest);
    }
    routers.iter().filter(move |router| (1..highest[router.provider]).contains(&rank(router)))
}

/// Returns the routers through which two namespaces may meet: those whose exact hostname has
/// several, and those with any other kind of hostname if there are several at all.
fn sharing_routers<'r, 'a>(
    routers: &'r [ClaimingRouter<'a>],
) -> impl Iterator<Item = &'r ClaimingRouter<'a>> {
    let has_several = routers.windows(2).any(|pair| pair[0].namespace() != pair[1].namespace());
    let mut first_namespaces = HashMap::<&str, &str>::default();
    routers.iter().filter(move |router| {
        let mut is_sharing = false;
        for key in router.rule.index_keys() {
            is_sharing |= match &key.host {
                HostKey::Exact(name) => {
                    *first_namespaces.entry(name).or_insert(router.namespace())
                        != router.namespace()
                }
                HostKey::Wildcard(_) | HostKey::Any => has_several,
            };
        }
        is_sharing
    })
}

/// Returns the priorities that must be higher, by the position in `routers`.
fn raise_priorities(routers: &[ClaimingRouter<'_>]) -> HashMap<usize, i64> {
    let is_ranked = |it: &ClaimingRouter<'_>| it.order().is_some_and(|it| it.within_host.is_some());
    let ranked = routers.iter().enumerate().filter(|(_, it)| is_ranked(it));
    let mut ranked = Vec::from_iter(ranked.map(|(index, router)| (index, router, keys(router))));
    // Most hostnames have one router, and those need no sorting.
    let mut counts = HashMap::<Hostname<'_>, usize>::default();
    for (hostname, _) in ranked.iter().flat_map(|(_, _, keys)| keys) {
        *counts.entry(hostname.clone()).or_default() += 1;
    }
    ranked.retain(|(_, _, keys)| keys.iter().any(|(hostname, _)| counts[hostname] > 1));
    ranked.sort_by(|(_, one, _), (_, other, _)| one.order().cmp(&other.order()));
    let mut raised = HashMap::default();
    let mut behind = HashMap::<Hostname<'_>, PrioritiesByPath<'_>>::default();
    for equals in ranked.chunk_by(|(_, one, _), (_, other, _)| one.order() == other.order()) {
        for (index, router, keys) in equals {
            let rivals = keys.iter().filter_map(|(host, path)| behind.get(host)?.highest(path));
            let own = effective_priority(router.settings);
            if let Some(rival) = rivals.max().filter(|rival| *rival >= own) {
                raised.insert(*index, rival.saturating_add(1));
            }
        }
        for (index, router, keys) in equals {
            let priority =
                raised.get(index).copied().unwrap_or(effective_priority(router.settings));
            for (hostname, path) in keys {
                behind.entry(hostname.clone()).or_default().insert(path, priority);
            }
        }
    }
    raised
}

/// A provider, a host rank, a name, and the regex of a wildcard that the index cannot look up.
type Hostname<'a> = (&'a str, u8, &'a HostKey, Option<String>);

fn keys<'a>(router: &ClaimingRouter<'a>) -> Vec<(Hostname<'a>, &'a PathKey)> {
    let (provider, rank) = (router.provider, router.order().map_or(0, |order| order.host));
    let mut keys = Vec::new();
    for key in router.rule.index_keys() {
        let is_unindexed = matches!(key.host, HostKey::Any);
        let mut regexes = if is_unindexed { host_regexes(router.rule) } else { Vec::new() };
        // A router without a regex has one key too.
        let last = regexes.pop();
        let regexes = regexes.into_iter().map(Some).chain([last]);
        keys.extend(regexes.map(|regex| ((provider, rank, &key.host, regex), &key.path)));
    }
    keys
}

fn host_regexes(rule: &Rule) -> Vec<String> {
    let Some(parsed) = SyntaxTree::parse(rule.text()) else { return Vec::new() };
    // A listener's exclusions are negated, and say nothing about the route's own hostnames.
    let conditions = parsed.conditions().iter().filter(|it| !matches!(it, SyntaxTree::Not(_)));
    let matchers = conditions.flat_map(SyntaxTree::matchers).filter(|it| it.name == "hostregexp");
    matchers.flat_map(|matcher| matcher.text_arguments()).collect()
}

/// The highest priority for each exact path and each prefix.
#[derive(Default)]
struct PrioritiesByPath<'a> {
    exact: BTreeMap<&'a [u8], i64>,
    prefixes: BTreeMap<&'a [u8], i64>,
}

impl<'a> PrioritiesByPath<'a> {
    fn insert(&mut self, key: &'a PathKey, priority: i64) {
        let paths = if key.is_exact() { &mut self.exact } else { &mut self.prefixes };
        let highest = paths.entry(key.bytes()).or_insert(priority);
        *highest = priority.max(*highest);
    }

    /// Returns the highest priority of those that share a path with `key`.
    fn highest(&self, key: &PathKey) -> Option<i64> {
        let path = key.bytes();
        let above = (0..=path.len()).filter_map(|length| self.prefixes.get(&path[..length]));
        let below = [&self.exact, &self.prefixes].into_iter().flat_map(|paths| {
            let from = paths.range::<[u8], _>((Bound::Included(path), Bound::Unbounded));
            from.take_while(|(other, _)| key.matches(other)).map(|(_, priority)| priority)
        });
        above.chain(below).max().copied()
    }
}

/// The hostnames that some rules may match.
#[derive(Default)]
struct HostSet<'a> {
    has_all: bool,
    exact: HashSet<&'a str>,
    /// The names without their first label, of `exact` and of wildcards.
    exact_parents: HashSet<&'a str>,
    wildcard_parents: HashSet<&'a str>,
}

impl<'a> HostSet<'a> {
    fn new<'r>(routers: impl Iterator<Item = &'r ClaimingRouter<'a>>) -> Self
    where
        'a: 'r,
    {
        let mut set = Self::default();
        for key in routers.flat_map(|router| router.rule.index_keys()) {
            match &key.host {
                HostKey::Any => set.has_all = true,
                HostKey::Wildcard(parent) => _ = set.wildcard_parents.insert(parent),
                HostKey::Exact(name) => {
                    set.exact.insert(name);
                    set.exact_parents.insert(parent_domain(name));
                }
            }
        }
        set
    }

    fn meets(&self, rule: &Rule) -> bool {
        if self.has_all || self.exact.is_empty() && self.wildcard_parents.is_empty() {
            return self.has_all;
        }
        rule.index_keys().iter().any(|key| match &key.host {
            HostKey::Any => true,
            HostKey::Wildcard(parent) => {
                self.wildcard_parents.contains(&**parent) || self.exact_parents.contains(&**parent)
            }
            HostKey::Exact(name) => {
                self.exact.contains(&**name) || self.wildcard_parents.contains(parent_domain(name))
            }
        })
    }
}

fn parent_domain(name: &str) -> &str {
    name.split_once('.').map_or("", |(_, parent)| parent)
}

/// The `own_priority` of a router without a [`MatchRank`]. No operator can set this priority.
const UNRANKED: i64 = i64::MAX;
