//! The one exception to the rule that a broken router keeps its requests.
//!
//! A stopped container takes its service with it, and operators expect a catch-all router to show
//! their maintenance page. So a router whose only fault is such an absent service steps aside for the
//! next one, on two conditions:
//!
//! - The next router has all its guards.
//! - Its own rule names only hostnames, or the next one's names none. Otherwise a router for
//!   `/metrics`, whose container turns visitors away, would pass that path to the rest of its site.
//!   A next router that matches nothing but its requests was written for them, and counts too.
//!
//! For a catch-all, any missing service counts as absent, because it would close every site.

use config::decode_dynamic::ConfigObjectKind;
use config::protection::{Protection, ProtectionModel, RouterView};
use rule_language::SyntaxTree;

use super::CompileInput;
use super::error::CompileError;
use crate::index::IndexedRouter;
use crate::rule::UNNAMED_HOST;
use crate::{RouteTarget, RouterIndex};

/// Proof that a router's fault is an absent service. Only with it can a broken router be dropped.
pub(super) struct AbsentService {
    guards: Protection,
    names_only_hostnames: bool,
    is_child: bool,
}

impl AbsentService {
    /// Returns `None` if the router has any other error.
    pub(super) fn new(
        input: &CompileInput<'_>,
        name: &str,
        router: RouterView<'_>,
        errors: &[CompileError],
    ) -> Option<Self> {
        let kind =
            if router.is_tcp { ConfigObjectKind::TcpRouter } else { ConfigObjectKind::Router };
        // A router with a second, unknown entry point works on the first.
        let mut faults = errors.iter().filter(|it| it.code != "unknown-entry-point").peekable();
        let is_catch_all =
            || SyntaxTree::parse(router.rule).is_some_and(|it| it.matches_everything());
        let is_absence = |error: &CompileError| {
            error.is_absence || error.code == "unknown-service" && is_catch_all()
        };
        let is_absent = faults.peek().is_some() && faults.all(is_absence);
        (is_absent && !(input.fails_closed)(kind, name)).then(|| Self {
            guards: input.protection_model().router_protection(name, router),
            names_only_hostnames: names_only_hostnames(router.rule),
            is_child: !router.parents.is_empty(),
        })
    }

    pub(super) fn has_guards(&self) -> bool {
        self.guards.restricts_access()
    }

    /// Returns `true` if it steps aside for every router.
    pub(super) fn accepts_any_fallback(&self) -> bool {
        self.names_only_hostnames && !self.has_guards()
    }

    /// `is_wider_site` is `false` if the other router's rule may match any hostname, or matches only
    /// requests of this one.
    pub(super) fn accepts_fallback(
        &self,
        is_wider_site: bool,
        guards: impl FnOnce() -> Protection,
    ) -> bool {
        (self.names_only_hostnames || !is_wider_site)
            && (!self.has_guards() || guards().includes(&self.guards))
    }

    /// Returns `true` if an HTTP router steps aside for all its requests, so that the index can drop
    /// it. Otherwise its route learns the routers that may serve in its place.
    pub(super) fn step_aside(
        &self,
        input: &CompileInput<'_>,
        closed: &IndexedRouter,
        index: &RouterIndex,
    ) -> bool {
        if self.accepts_any_fallback() {
            return true;
        }
        let model = input.protection_model();
        // Where a child leaves the hostname to its parent, its siblings are the rest of that site.
        let is_within_site = self.is_child && closed.rule.may_match_host(UNNAMED_HOST);
        let is_accepted = |other: &&IndexedRouter| {
            let guards = || model.protection(ConfigObjectKind::Router, &other.route.name);
            let is_catch_all = !is_within_site && other.rule.may_match_host(UNNAMED_HOST);
            let is_meant_as_fallback = is_catch_all || closed.rule.covers(&other.rule);
            self.accepts_fallback(!is_meant_as_fallback, guards)
        };
        let others = index.open_routers_beside(&closed.rule, usize::MAX);
        let (accepted, refused): (Vec<_>, Vec<_>) = others.into_iter().partition(is_accepted);
        let overlaps = |other: &&IndexedRouter| !other.rule.is_disjoint(&closed.rule);
        if !refused.iter().any(overlaps) && (!self.has_guards() || accepted.iter().any(overlaps)) {
            return true;
        }
        if let RouteTarget::Closed { fallbacks, .. } = &closed.route.target {
            fallbacks.get_or_init(|| accepted.iter().map(|it| it.route.name.clone()).collect());
        }
        false
    }
}

/// Returns `true` if a rule selects whole sites. ``PathPrefix(`/`)`` excludes nothing.
fn names_only_hostnames(rule: &str) -> bool {
    SyntaxTree::parse(rule).is_some_and(|rule| rule.tests_only_hostnames())
}
