//! hot path
//!
//! Precedence by hostname within one provider: Kubernetes puts an exact host before a wildcard,
//! whatever their paths.
//!
//! Priorities cannot express that. Raising a host's routers above a wildcard would also raise them
//! above that host's routers from other providers, and any tenant could add such a wildcard. So a
//! router keeps its priority, and is skipped for the requests that a more specific one matches.
//!
//! Skipping a guarded wildcard must not pass its requests to another provider's router. So the more
//! specific host takes its place. If that would skip a guard, the host must be guarded and in the
//! wildcard's namespace; otherwise the wildcard serves.
//!
//! Within one hostname, priorities are raised to put longer paths first. If another namespace's
//! path caused that, the raise does not count against a guarded router of another provider.

use std::cmp::Reverse;

use config::dynamic::Router;

use super::{IndexedRouter, RouterIndex};
use crate::provider_of;
use crate::rule::RequestView;

/// Whom a router admits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Access {
    #[default]
    Public,
    Guarded,
    /// The router is broken and admits no one. Its valid form may be public or guarded.
    Closed,
}

/// A router's part in that precedence. The default takes none.
#[derive(Clone, Debug, Default)]
pub struct HostRank {
    /// See [`Router::host_rank`].
    specificity: u8,
    access: Access,
    /// See [`Router::host_namespace`].
    namespace: Box<str>,
    /// See [`Router::own_priority`].
    own_priority: i64,
}

impl HostRank {
    pub(crate) fn new(router: &Router, access: Access) -> Self {
        Self {
            specificity: router.host_rank,
            access,
            namespace: router.host_namespace.as_str().into(),
            own_priority: router.own_priority,
        }
    }

    fn is_protected(&self) -> bool {
        self.access != Access::Public
    }

    pub(super) fn is_closed(&self) -> bool {
        self.access == Access::Closed
    }

    pub(super) fn is_exact(&self) -> bool {
        self.specificity == Router::EXACT_HOST_RANK
    }

    #[inline]
    pub(super) fn can_yield(&self) -> bool {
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
            && other.host_rank.is_protected()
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
            other.host_rank.is_protected()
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
                && router.host_rank.is_protected()
                && router.sort_key() < next.sort_key()
                && !router.has_provider_of(next)
        };
        let Some(wildcard) = find(&guards_against_next) else { return next };
        let host = find(&|router| wildcard.yields_to(router) && competes(router));
        let host = host.unwrap_or(wildcard);
        let precedes_host = |router: &IndexedRouter| {
            router.host_rank.is_protected()
                && router.sort_key() < host.sort_key()
                && competes(router)
        };
        let Some(guard) = find(&precedes_host) else { return host };
        // A wildcard must put no public or foreign host ahead of a guard.
        let ahead_of_guard = self.find_own_guarded_host(view, wildcard).unwrap_or(wildcard);
        // A closed router's valid form may be public. Either choice could then admit a denied client.
        let is_ambiguous = guard.host_rank.is_closed() && !std::ptr::eq(host, ahead_of_guard);
        if is_ambiguous { guard } else { ahead_of_guard }
    }

    /// Returns the router that takes a wildcard's request within their namespace, if it is guarded.
    fn find_own_guarded_host<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        wildcard: &IndexedRouter,
    ) -> Option<&'a IndexedRouter> {
        if wildcard.host_rank.is_closed() {
            // If its valid form is public, it puts no router ahead of another provider's.
            return None;
        }
        let find_narrower = |wider: &IndexedRouter| {
            let accepts = |other: &IndexedRouter| {
                wider.yields_to(other) && wider.host_rank.namespace == other.host_rank.namespace
            };
            self.search_among(view, accepts).best_match
        };
        let narrowest =
            std::iter::successors(find_narrower(wildcard), |it| find_narrower(it)).last();
        narrowest.filter(|it| it.host_rank.is_protected())
    }
}
