//! hot path
//!
//! Finds a narrower guarded router that the order hides behind a wider one, because its rule is
//! shorter or it lacks `tls`.

use super::bucket::Bucket;
use super::{Candidate, IndexedRouter, RouterIndex};
use crate::rule::narrowing::Narrowing;
use crate::rule::{RequestMatching, RequestView};

/// The routers of one index for a request's host.
#[derive(Clone, Copy)]
pub(super) struct HostRouters<'a> {
    pub(super) index: &'a RouterIndex,
    /// For the exact name, its wildcard, and any host.
    pub(super) buckets: [Option<&'a Bucket>; 3],
    /// Whether these are the routers without `tls`, and the request came over TLS.
    pub(super) lack_tls: bool,
}

impl<'a> HostRouters<'a> {
    #[inline]
    pub(super) fn guarded_buckets(&self) -> impl Iterator<Item = &'a Bucket> + use<'a> {
        self.buckets.into_iter().flatten().filter(|bucket| bucket.guarded_paths.is_some())
    }

    /// Returns a router with more guards than `winner`, which would take the request if narrower
    /// rules went first.
    #[inline]
    pub(super) fn find_hidden_guard<'v>(
        &self,
        view: &'v RequestView<'v>,
        winner: &IndexedRouter,
    ) -> Option<&'a IndexedRouter> {
        if winner.access.has_priority && !self.lack_tls {
            return None;
        }
        let mut found = None;
        for bucket in self.guarded_buckets() {
            bucket.walk(
                || view.routing_path(),
                |candidates| {
                    let mut guarded = candidates.iter().filter(|it| it.router.has_guards());
                    found = found.or_else(|| guarded.find(|it| self.is_hidden(view, it, winner)));
                },
            );
        }
        found.map(|candidate| &*candidate.router)
    }

    #[inline]
    fn is_hidden<'v>(
        &self,
        view: &'v RequestView<'v>,
        candidate: &Candidate,
        winner: &IndexedRouter,
    ) -> bool {
        let guarded = &*candidate.router;
        candidate.path.matches(view.routing_path())
            && !std::ptr::eq(guarded, winner)
            && (self.lack_tls || !candidate.precedes(Some(winner)))
            && (candidate.guarantees_match || guarded.rule.matches(view))
            && self.replaces(view, guarded, winner)
    }

    #[inline(never)]
    fn replaces<'v>(
        &self,
        view: &'v RequestView<'v>,
        guarded: &IndexedRouter,
        winner: &IndexedRouter,
    ) -> bool {
        let narrowing = self.narrowing(winner, guarded);
        // A client that the site's allowlist admits loses no guard at the login of a path.
        let has_passed_winner = || {
            matches!(narrowing, Narrowing::ByPath)
                && !guarded.denies_all()
                && winner.admits_by_address(view)
        };
        let is_narrower = match narrowing {
            Narrowing::None => false,
            _ if !self.lack_tls => true,
            // Plain HTTP is often limited or blocked on purpose, for a site that is public over TLS.
            Narrowing::ByPath => {
                guarded.has_service_of(winner)
                    && (guarded.route.is_closed() || !guarded.denies_all())
            }
            Narrowing::Otherwise => false,
        };
        is_narrower
            && guarded.access.guards.as_ref().is_some_and(|it| !it.is_presumed)
            && !winner.has_guards_of(guarded, view)
            && (guarded.has_guards_of(winner, view) || has_passed_winner())
            && !guarded.route.fallbacks().is_some_and(|names| names.contains(&winner.route.name))
            && !winner.only_redirects(view)
            && !self.has_exemption(view, guarded)
    }

    /// Returns `true` if the request would go to another router even without the wider ones. Other
    /// namespaces cannot make an exemption.
    fn has_exemption<'v>(&self, view: &'v RequestView<'v>, guarded: &IndexedRouter) -> bool {
        let redirects_site = |other: &IndexedRouter| {
            self.lack_tls
                && other.access.has_redirect
                && other.rule.narrowing_to(&guarded.rule) != Narrowing::None
        };
        let competes = |other: &IndexedRouter| {
            std::ptr::eq(other, guarded)
                || other.namespace() == guarded.namespace()
                    && !other.denies_all()
                    && self.narrowing(other, guarded) == Narrowing::None
                    && !other.only_redirects(view)
                    && !redirects_site(other)
        };
        !self.index.select_among(view, competes).is_some_and(|it| std::ptr::eq(it, guarded))
    }

    /// Compares two rules, unless the operator or an API has put the wider one first.
    fn narrowing(&self, wide: &IndexedRouter, narrow: &IndexedRouter) -> Narrowing {
        let has_priority = wide.access.has_priority || narrow.access.has_priority;
        match has_priority && wide.priority >= narrow.priority || wide.outranks(narrow) {
            true => Narrowing::None,
            false => wide.rule.narrowing_to(&narrow.rule),
        }
    }
}
