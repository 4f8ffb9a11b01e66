//! hot path
//!
//! Precedence by hostname within one provider: Kubernetes puts an exact host before a wildcard,
//! whatever their paths.
//!
//! Priorities cannot express that. Raising a host's routers above a wildcard would also raise them
//! above that host's routers from other providers, and any tenant could add such a wildcard. So a
//! router keeps its priority, and is skipped for the requests that a more specific one matches.
//!
//! Within one hostname, priorities are raised to put longer paths first. If another namespace's
//! path caused that, the raise does not count against a guarded router of another provider.

use std::cmp::Reverse;

use config::dynamic::Router;

use super::{IndexedRouter, RouterIndex};
use crate::provider_of;
use crate::rule::RequestView;

/// A router's part in that precedence. The default takes none.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostRank {
    /// See [`Router::host_rank`].
    specificity: u8,
    /// Whether the router has access control.
    is_protected: bool,
    /// See [`Router::own_priority`].
    own_priority: i64,
}

impl HostRank {
    pub(crate) fn new(router: &Router, is_protected: bool) -> Self {
        Self { specificity: router.host_rank, is_protected, own_priority: router.own_priority }
    }

    pub(super) fn is_exact(self) -> bool {
        self.specificity == Router::EXACT_HOST_RANK
    }

    #[inline]
    pub(super) fn can_yield(self) -> bool {
        self.specificity != 0 && self.specificity != Router::EXACT_HOST_RANK
    }
}

impl IndexedRouter {
    /// Returns `true` if this router is skipped for the requests that `other` also matches.
    pub(super) fn yields_to(&self, other: &Self) -> bool {
        self.host_rank.can_yield()
            && self.host_rank.specificity < other.host_rank.specificity
            && self.has_provider_of(other)
    }

    /// Returns `true` if `other` is guarded, and only a raise puts this router before it.
    pub(super) fn is_held_back_by(&self, other: &Self) -> bool {
        let own_priority = self.host_rank.own_priority;
        own_priority != 0
            && other.host_rank.is_protected
            && other.sort_key() < (Reverse(own_priority), &self.tie_breaker)
            && !self.has_provider_of(other)
    }

    pub(super) fn has_rank_of(&self, other: &Self) -> bool {
        self.host_rank.specificity == other.host_rank.specificity && self.has_provider_of(other)
    }

    fn has_provider_of(&self, other: &Self) -> bool {
        provider_of(&self.route.name) == provider_of(&other.route.name)
    }
}

impl RouterIndex {
    /// Returns the router for a request whose highest-priority match is `first`.
    #[inline]
    pub(super) fn apply_host_ranks<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        first: &'a IndexedRouter,
    ) -> &'a IndexedRouter {
        let next = if first.host_rank.can_yield() {
            self.skip_yielding_routers(view, first)
        } else {
            first
        };
        if next.host_rank.own_priority == 0 { next } else { self.prefer_guarded_router(view, next) }
    }

    #[inline(never)]
    fn prefer_guarded_router<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        raised: &'a IndexedRouter,
    ) -> &'a IndexedRouter {
        let find =
            |accepts: &dyn Fn(&IndexedRouter) -> bool| self.search_among(view, accepts).best_match;
        let Some(guarded) = find(&|other| raised.is_held_back_by(other)) else { return raised };
        // The path that has caused the raise may be guarded too, and then keeps its place.
        let lies_between = |other: &IndexedRouter| {
            other.host_rank.is_protected
                && other.has_rank_of(raised)
                && other.sort_key() < guarded.sort_key()
                && !other.is_held_back_by(guarded)
        };
        find(&lies_between).unwrap_or(guarded)
    }

    #[inline(never)]
    fn skip_yielding_routers<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        first: &'a IndexedRouter,
    ) -> &'a IndexedRouter {
        let find =
            |accepts: &dyn Fn(&IndexedRouter) -> bool| self.search_among(view, accepts).best_match;
        let yields = |router: &IndexedRouter| find(&|other| router.yields_to(other)).is_some();
        if !yields(first) {
            return first;
        }
        let competes = |router: &IndexedRouter| {
            !router.host_rank.can_yield() || router.rule.matches(view) && !yields(router)
        };
        let next = find(&competes).unwrap_or(first);
        // Otherwise a tenant's exact host could pass a guarded wildcard's requests to a public
        // router of another provider.
        let guards_against_next = |router: &IndexedRouter| {
            router.host_rank.can_yield()
                && router.host_rank.is_protected
                && router.sort_key() < next.sort_key()
                && !router.has_provider_of(next)
        };
        let Some(wildcard) = find(&guards_against_next) else { return next };
        // If the more specific host is guarded too, the wildcard may admit a client that it denies.
        let narrower = find(&|router| wildcard.yields_to(router) && competes(router));
        let is_safe =
            |it: &&IndexedRouter| it.host_rank.is_protected && !next.host_rank.is_protected;
        narrower.filter(is_safe).unwrap_or(wildcard)
    }
}
