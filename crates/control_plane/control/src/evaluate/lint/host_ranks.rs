//! Finds overlaps of Kubernetes routes in which the order of routes takes a guard from a request.

use std::collections::BTreeMap;

use config::static_config::StaticConfiguration;
use routing::RouterIndex;
use routing::index::{IndexedRouter, RankConflict};

use super::routers::all_indexes;
use super::{Linter, is_user_defined, router_id};
use crate::evaluate::EvaluatedConfig;
use crate::guards::{Guard, GuardLookup};

/// A request that skips the guard of a router which may be expected to take it.
struct SkippedGuard<'a> {
    router: &'a str,
    message: String,
}

impl Linter<'_> {
    pub(super) fn check_host_ranks(&mut self) {
        let evaluated = self.evaluated;
        for skipped in evaluated.find_skipped_guards(self.static_configuration) {
            let hint = "set a priority on the router that should win, or narrow the other's rule";
            let id = router_id(skipped.router);
            self.report("shadowed-router", &id, "rule", skipped.message, hint);
        }
    }
}

impl EvaluatedConfig {
    /// Returns at most one for each router that wins, because it can do so on thousands of hosts.
    fn find_skipped_guards(&self, settings: &StaticConfiguration) -> Vec<SkippedGuard<'_>> {
        let lookup = GuardLookup::new(self, settings);
        let settings_of = |router: &IndexedRouter| {
            self.merged.configuration.http.routers.get(&*router.route.name)
        };
        let guards = |router: &IndexedRouter| -> Vec<Guard> {
            settings_of(router)
                .map(|it| lookup.http_guards(&router.route.name, it))
                .unwrap_or_default()
        };
        let entry_points = self.compiled.snapshot.entry_points.values();
        let indexes = entry_points.flat_map(|routes| all_indexes(routes));
        let mut by_winner = BTreeMap::<&str, SkippedGuard<'_>>::new();
        for conflict in indexes.flat_map(RouterIndex::find_rank_conflicts) {
            let RankConflict { circle, winner, example } = conflict;
            // A closed router admits no one, and has an error of its own.
            let is_open = settings_of(winner).is_some_and(|it| !it.is_unreadable);
            if !is_open || !is_user_defined(&winner.route.name) {
                continue;
            }
            let (kept, expected) = (guards(winner), guards(circle.specific));
            if expected.iter().all(|guard| guard.is_among(&kept)) {
                continue;
            }
            // The priority of a router with an API's order is not the operator's choice.
            let is_chosen =
                winner.host_rank() == 0 && settings_of(winner).is_some_and(|it| it.priority != 0);
            // A chosen priority or a guard of its own shows that the winner is meant to serve. But
            // not if its priority is below a guarded router's, which then seems to cover it.
            let is_intended = (is_chosen || !kept.is_empty()) && guards(circle.wide).is_empty();
            if is_intended {
                continue;
            }
            let [router, winner] = [circle.specific, winner]
                .map(|router| self.merged.configured_name(&router.route.name));
            let message = format!(
                "{}{} skips this router's access control: router {winner:?} takes it, and lacks that",
                example.host, example.path
            );
            by_winner.entry(winner).or_insert(SkippedGuard { router, message });
        }
        by_winner.into_values().collect()
    }
}
