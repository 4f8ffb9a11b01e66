//! Finds circles: requests for which an API's order and the priorities disagree.
//!
//! An API puts one route before another, and a third router's priority lies between theirs. Each of
//! the three then precedes one other, so the winner may surprise the authors of all of them.

use std::collections::BTreeSet;

use super::{IndexedRouter, RouterIndex};
use crate::rule::{
    ExampleRequest, ExampleRequestValues, RequestMatching, RequestView, UNNAMED_HOST,
};

/// Three routers, by descending priority.
#[derive(Clone, Copy)]
pub struct Circle<'a> {
    /// It has the highest priority, but its API puts it behind `specific`.
    pub wide: &'a IndexedRouter,
    /// It competes with both by priority.
    pub rival: &'a IndexedRouter,
    pub specific: &'a IndexedRouter,
}

/// A request that all routers of a circle match.
pub struct RankConflict<'a> {
    pub circle: Circle<'a>,
    pub winner: &'a IndexedRouter,
    pub example: ExampleRequest,
}

impl RouterIndex {
    /// Returns at most one conflict for each circle and hostname.
    pub fn find_rank_conflicts(&self) -> Vec<RankConflict<'_>> {
        if !self.entries().any(|router| router.api_order().is_some()) {
            return Vec::new();
        }
        let named = self.entries().flat_map(|router| router.rule.host_arguments());
        let mut hosts: BTreeSet<String> = named.map(|host| host.replace('*', "any")).collect();
        hosts.insert(UNNAMED_HOST.to_owned());
        let circles = hosts
            .iter()
            .flat_map(|host| self.find_circles(host).into_iter().map(move |circle| (host, circle)));
        circles.take(CIRCLES_MAX).filter_map(|(host, it)| self.find_conflict(host, it)).collect()
    }

    fn find_circles(&self, host: &str) -> Vec<Circle<'_>> {
        let mut routers = self.routers_for_host(host, NEIGHBORS_MAX);
        routers.sort_by_key(|router| router.priority_key());
        routers.dedup_by_key(|router| std::ptr::from_ref(*router));
        let mut circles = Vec::new();
        for (last, &specific) in routers.iter().enumerate() {
            for (first, &wide) in routers[..last].iter().enumerate() {
                if !specific.outranks(wide) || !may_share_path(specific, wide) {
                    continue;
                }
                let rivals = routers[first + 1..last].iter().copied().filter(|rival| {
                    let is_ordered = specific.outranks(rival) || rival.outranks(wide);
                    !is_ordered && may_share_path(rival, specific) && may_share_path(rival, wide)
                });
                circles.extend(rivals.map(|rival| Circle { wide, rival, specific }));
            }
        }
        circles
    }

    fn find_conflict<'a>(&'a self, host: &str, circle: Circle<'a>) -> Option<RankConflict<'a>> {
        let rules = [circle.wide, circle.rival, circle.specific].map(|router| &*router.rule);
        let values = ExampleRequestValues::from_rules(rules);
        let paths = values.paths().into_iter().take(EXAMPLES_MAX);
        let mut examples = paths.flat_map(|path| {
            Vec::from_iter(values.examples_for_path(host, &path).take(EXAMPLES_MAX))
        });
        examples.find_map(|example| {
            let request = example.to_request()?;
            let connection = example.build_connection_info(&"".into());
            let view = RequestView::new(&request, &connection);
            let winner = self.select(&view).filter(|_| rules.iter().all(|it| it.matches(&view)))?;
            // A router that precedes the whole circle leaves nothing to decide.
            let is_ahead = winner.priority_key() < circle.wide.priority_key()
                || winner.outranks(circle.specific);
            (!is_ahead).then_some(RankConflict { circle, winner, example })
        })
    }
}

fn may_share_path(one: &IndexedRouter, other: &IndexedRouter) -> bool {
    let others = other.rule.index_keys();
    let mut keys = one.rule.index_keys().iter();
    keys.any(|key| others.iter().any(|other| key.path.intersect(&other.path).is_some()))
}

// These limit the search in a large cluster.
const CIRCLES_MAX: usize = 2000;
const NEIGHBORS_MAX: usize = 128;
const EXAMPLES_MAX: usize = 32;
