//! hot path
//!
//! The routers behind a closed route, and the one case in which they get its requests.

use super::{IndexedRouter, RouterIndex};
use crate::rule::{RequestView, Rule};

impl RouterIndex {
    /// Returns the router for a request whose best match is `first`. That is `first`, unless it is
    /// closed and lists the next match among its fallbacks.
    #[inline]
    pub(super) fn apply_fallbacks<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        first: &'a IndexedRouter,
    ) -> &'a IndexedRouter {
        match first.route.fallbacks() {
            Some(_) => self.find_fallback(view, first).unwrap_or(first),
            None => first,
        }
    }

    #[cold]
    fn find_fallback<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        first: &'a IndexedRouter,
    ) -> Option<&'a IndexedRouter> {
        // Only a request for an absent service allocates this.
        let mut skipped = vec![first];
        loop {
            let is_left =
                |router: &IndexedRouter| !skipped.iter().any(|it| std::ptr::eq(*it, router));
            let next = self.select_among(view, is_left)?;
            if next.route.fallbacks().is_some() {
                skipped.push(next);
                continue;
            }
            let accepts_next = |closed: &&IndexedRouter| {
                closed.route.fallbacks().is_some_and(|names| names.contains(&next.route.name))
            };
            return skipped.iter().all(accepts_next).then_some(next);
        }
    }

    /// Returns the routers that are not closed, and may share a hostname with `rule`. It inspects at
    /// most `limit` for each hostname.
    pub(crate) fn open_routers_beside(&self, rule: &Rule, limit: usize) -> Vec<&IndexedRouter> {
        let hosts = rule.matched_hostnames().filter(|hosts| !hosts.concat().contains('*'));
        let mut routers: Vec<&IndexedRouter> = match hosts {
            Some(hosts) => hosts.iter().flat_map(|it| self.routers_for_host(it, limit)).collect(),
            None => {
                let may_share_host = |other: &&IndexedRouter| {
                    let hosts = other.rule.matched_hostnames();
                    let may_match = |host: &String| host.contains('*') || rule.may_match_host(host);
                    hosts.is_none_or(|hosts| hosts.iter().any(may_match))
                };
                // Wider routers come last.
                let widest_first = self.sorted_routers().iter().rev().map(|router| &**router);
                widest_first.take(limit).filter(may_share_host).collect()
            }
        };
        routers.retain(|router| !router.route.is_closed());
        routers
    }

    /// Returns the first router that would get requests of a closed one, if that were dropped.
    pub(crate) fn find_hidden_router(&self, closed: &IndexedRouter) -> Option<&IndexedRouter> {
        let mut later = self.open_routers_beside(&closed.rule, HIDDEN_ROUTER_SEARCH_MAX);
        let is_later = |router: &IndexedRouter| closed.sort_key() < router.sort_key();
        if later.iter().any(|router| !is_later(router) && router.rule.covers(&closed.rule)) {
            return None;
        }
        let fallbacks = closed.route.fallbacks();
        let is_fallback =
            |it: &IndexedRouter| fallbacks.is_some_and(|all| all.contains(&it.route.name));
        later.retain(|router| is_later(router));
        later.sort_by(|one, other| one.sort_key().cmp(&other.sort_key()));
        // A fallback for all its requests leaves none to the routers behind it.
        let takes_all = |it: &IndexedRouter| is_fallback(it) && it.rule.covers(&closed.rule);
        let mut reached = later.into_iter().take_while(|router| !takes_all(router));
        reached.find(|router| !is_fallback(router) && !router.rule.is_disjoint(&closed.rule))
    }
}

/// The result is only a hint, and one mistake can close thousands of routers.
const HIDDEN_ROUTER_SEARCH_MAX: usize = 256;
