//! hot path
//!
//! Chooses among the routers that match a request, as `docs/route-order.md` describes.
//!
//! Each Kubernetes namespace chooses its route as if it were alone, and then the winners compete. So
//! a neighbor can take a request, but cannot move it between the routes of a namespace. In both
//! rounds, an API orders its own routes, and priorities order the rest.
//!
//! Nothing here knows whether a router has access control, or whether it could be built.

use std::cmp::Reverse;
use std::sync::Arc;

use config::dynamic::{ApiOrder, RouteClaim};
use smallvec::SmallVec;

use super::{IndexedRouter, RouterIndex, Search, SortKey};
use crate::provider_of;
use crate::rule::RequestView;

/// A router's part in the order. The default competes by priority, outside all namespaces.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    pub(super) claim: Option<Arc<RouteClaim>>,
    /// Set if the router's priority is only [a place within its provider](super::flat_order).
    pub(super) own_priority: Option<i64>,
}

impl IndexedRouter {
    /// Returns the Kubernetes namespace. It is empty for all other routers.
    pub fn namespace(&self) -> &str {
        self.placement.claim.as_ref().map_or("", |claim| &claim.namespace)
    }

    /// Returns `true` if their API puts this router first, whatever the priorities.
    #[inline]
    pub fn outranks(&self, other: &Self) -> bool {
        let orders = self.api_order().zip(other.api_order());
        orders.is_some_and(|(own, others)| own.outranks(others)) && self.has_provider_of(other)
    }

    /// Returns the rank of the hostname, or 0. Routers of one rank that match a request have the
    /// same hostname.
    pub fn host_rank(&self) -> u8 {
        self.api_order().map_or(0, |order| order.host)
    }

    #[inline]
    pub(super) fn api_order(&self) -> Option<&ApiOrder> {
        self.placement.claim.as_ref()?.order.as_ref()
    }

    pub(super) fn has_provider_of(&self, other: &Self) -> bool {
        provider_of(&self.route.name) == provider_of(&other.route.name)
    }

    /// Returns its place among the routers that no API compares with it.
    pub(super) fn priority_key(&self) -> SortKey<'_> {
        (Reverse(self.placement.own_priority.unwrap_or(self.priority)), &self.tie_breaker)
    }

    /// Returns `true` if a control node has raised this router above `other`, and has left out the
    /// claim that would say so. A revision that a data node of version 0.2 has stored has such routers.
    fn is_raised_above(&self, other: &Self) -> bool {
        self.placement.own_priority.is_some()
            && (self.namespace().is_empty() || other.namespace().is_empty())
            && self.priority > other.priority
            && self.has_provider_of(other)
    }
}

impl RouterIndex {
    /// Returns the router for a request, given the accepted match with the highest priority.
    #[inline(never)]
    pub(super) fn apply_order<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        first: &'a IndexedRouter,
        accepts: &dyn Fn(&IndexedRouter) -> bool,
    ) -> &'a IndexedRouter {
        // Most requests end here, without evaluating another rule.
        let outranks_first = |other: &IndexedRouter| other.outranks(first) && accepts(other);
        if first.placement.own_priority.is_none() && self.matches(view, outranks_first).is_empty() {
            return first;
        }
        let matches = self.matches(view, accepts);
        let raised: Matches<'_> =
            matches.iter().copied().filter(|it| it.placement.own_priority.is_some()).collect();
        let mut contenders: Contenders<'_> = matches
            .into_iter()
            .filter(|router| !raised.iter().any(|other| other.is_raised_above(router)))
            .map(|router| Contender { router, key: router.priority_key() })
            .collect();
        contenders.sort_unstable_by_key(|it| it.router.namespace());
        let winners: Contenders<'_> = contenders
            .chunk_by(|one, other| one.router.namespace() == other.router.namespace())
            .filter_map(|namespace| compete(namespace, Round::WithinNamespace))
            .collect();
        compete(&winners, Round::AmongNamespaces).map_or(first, |winner| winner.router)
    }

    /// Returns the accepted routers that match, in any order and possibly more than once.
    #[inline]
    fn matches<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        accepts: impl Fn(&IndexedRouter) -> bool,
    ) -> Matches<'a> {
        let host = view.host();
        let name = host.trim_end_matches('.');
        let mut search = Search::new(view, host.len() - name.len(), accepts);
        let mut matches = Matches::new();
        for bucket in self.buckets_for_host(name) {
            bucket.walk(
                || view.routing_path(),
                |candidates| {
                    let matching = candidates.iter().filter(|it| search.is_accepted_match(it));
                    matches.extend(matching.map(|it| &*it.router));
                },
            );
        }
        matches
    }
}

// These allocate only for a request that more than eight routers match.
type Matches<'a> = SmallVec<&'a IndexedRouter, 8>;
type Contenders<'a> = SmallVec<Contender<'a>, 8>;

#[derive(Clone, Copy)]
struct Contender<'a> {
    router: &'a IndexedRouter,
    /// The priority with which it competes.
    key: SortKey<'a>,
}

#[derive(Clone, Copy, PartialEq)]
enum Round {
    /// A route keeps the highest priority that it beats on its hostname. Otherwise an exact path
    /// would lose to a router that the prefix behind it precedes.
    WithinNamespace,
    /// A neighbor's priority must not lift a route, so none is inherited.
    AmongNamespaces,
}

/// Drops the routes that their API puts behind another, and returns the highest priority left.
fn compete<'a>(contenders: &[Contender<'a>], round: Round) -> Option<Contender<'a>> {
    let mut leaders = find_leaders(contenders);
    let mut remaining = Contenders::new();
    for contender in contenders {
        let Some(leader) = leaders.iter_mut().find(|it| it.router.outranks(contender.router))
        else {
            remaining.push(*contender);
            continue;
        };
        let has_same_hostname = leader.router.host_rank() == contender.router.host_rank();
        if round == Round::WithinNamespace && has_same_hostname {
            leader.key = leader.key.min(contender.key);
        }
    }
    remaining.into_iter().chain(leaders).min_by_key(|it| it.key)
}

/// Returns the first route of each API. Those without a host rank have their own first.
fn find_leaders<'a>(contenders: &[Contender<'a>]) -> Contenders<'a> {
    let precedence = |it: &Contender<'a>| (it.router.api_order(), Reverse(it.key));
    let mut leaders = Contenders::new();
    for contender in contenders.iter().filter(|it| it.router.api_order().is_some()) {
        let is_comparable = |leader: &&mut Contender<'a>| {
            leader.router.has_provider_of(contender.router)
                && (leader.router.host_rank() == 0) == (contender.router.host_rank() == 0)
        };
        match leaders.iter_mut().find(is_comparable) {
            Some(leader) if precedence(contender) > precedence(leader) => *leader = *contender,
            Some(_) => {}
            None => leaders.push(*contender),
        }
    }
    leaders
}

#[cfg(test)]
mod tests;
