//! Finds requests for which hostnames and priorities disagree.
//!
//! A wildcard yields to an exact host of its provider, but other routers compete with both by
//! priority. The exact host can then lose requests although nothing about it has changed.

use super::{IndexedRouter, RouterIndex};
use crate::rule::{ExampleRequest, ExampleRequestValues, RequestView};

/// A request that matches a router with an exact host, and goes to another one.
pub struct RankConflict<'a> {
    pub exact: &'a IndexedRouter,
    pub winner: &'a IndexedRouter,
    /// Whether the winner is the wildcard, which stays to guard a third router.
    pub is_won_by_wildcard: bool,
    pub example: ExampleRequest,
}

impl RouterIndex {
    /// Returns at most one conflict for each pair of routers.
    pub fn find_rank_conflicts(&self) -> Vec<RankConflict<'_>> {
        if !self.entries().any(|router| router.host_rank.can_yield()) {
            return Vec::new();
        }
        let exact = self.entries().filter(|router| router.host_rank.is_exact());
        let rivalries = exact.flat_map(|exact| self.rivalries(exact)).take(RIVALRIES_MAX);
        rivalries.filter_map(|rivalry| self.find_conflict(&rivalry)).collect()
    }

    fn rivalries<'a>(&'a self, exact: &'a IndexedRouter) -> Vec<Rivalry<'a>> {
        let Some(host) = exact.rule.host_arguments().first() else { return Vec::new() };
        let neighbors = self.routers_for_host(host, NEIGHBORS_MAX).into_iter();
        let (wildcards, others): (Vec<_>, Vec<_>) = neighbors.partition(|it| it.yields_to(exact));
        let Some(highest) = wildcards.iter().map(|it| it.sort_key()).min() else {
            return Vec::new();
        };
        // The three form a circle: each of them precedes one other.
        let is_rival = |other: &&IndexedRouter| {
            highest < other.sort_key()
                && other.sort_key() < exact.sort_key()
                && !other.has_rank_of(exact)
        };
        let rivalry = |rival| Rivalry { host, exact, rival, wildcards: wildcards.clone() };
        others.into_iter().filter(is_rival).map(rivalry).collect()
    }

    fn find_conflict<'a>(&'a self, rivalry: &Rivalry<'a>) -> Option<RankConflict<'a>> {
        let &Rivalry { host, exact, rival, .. } = rivalry;
        let routers = [exact, rival].into_iter().chain(rivalry.wildcards.iter().copied());
        let values = ExampleRequestValues::from_rules(routers.map(|router| &*router.rule));
        let paths = values.paths().into_iter().take(PATHS_MAX);
        let examples = paths.filter_map(|path| values.examples_for_path(host, &path).next());
        let conflicts = examples.filter_map(|example| {
            let request = example.to_request()?;
            let connection = example.build_connection_info(&"".into());
            let view = RequestView::new(&request, &connection);
            let winner = self.select(&view).filter(|_| exact.rule.matches(&view))?;
            let is_won_by_wildcard = winner.yields_to(exact);
            // A closed router admits no one, and has an error of its own.
            let is_won_by_rival = std::ptr::eq(winner, rival) && !rival.host_rank.is_closed();
            (is_won_by_wildcard || is_won_by_rival).then_some(RankConflict {
                exact,
                winner,
                is_won_by_wildcard,
                example,
            })
        });
        conflicts.min_by_key(|conflict| !conflict.is_won_by_wildcard)
    }
}

/// An exact host, the wildcards that yield to it, and a router whose priority lies between theirs.
struct Rivalry<'a> {
    host: &'a str,
    exact: &'a IndexedRouter,
    wildcards: Vec<&'a IndexedRouter>,
    rival: &'a IndexedRouter,
}

// These limits keep the search below a second in a large cluster.
const RIVALRIES_MAX: usize = 2000;
const NEIGHBORS_MAX: usize = 32;
const PATHS_MAX: usize = 32;
