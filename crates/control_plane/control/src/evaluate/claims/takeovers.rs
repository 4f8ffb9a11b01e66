//! Finds the closed routers that get requests as the narrower guard, although a site precedes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use routing::RoutingSnapshot;
use routing::index::{Takeover, TakeoverCause};

use crate::evaluate::lint::all_indexes;

/// Maps the name of each such route to that of the route which the order has chosen.
pub(super) fn find_closed_takeovers(snapshot: &RoutingSnapshot) -> BTreeMap<Arc<str>, Arc<str>> {
    // The result must not change between reloads.
    let entry_points: BTreeMap<_, _> = snapshot.entry_points.iter().collect();
    let mut takeovers = BTreeMap::new();
    for index in entry_points.into_values().flat_map(|routes| all_indexes(routes)) {
        for (_, Takeover { from, router, cause }) in index.find_takeover_examples() {
            let is_narrower_guard = matches!(
                cause,
                TakeoverCause::ShorterRule | TakeoverCause::MissingTls | TakeoverCause::Placeholder
            );
            if is_narrower_guard && router.route.is_closed() && !from.route.is_closed() {
                takeovers.insert(Arc::clone(&router.route.name), Arc::clone(&from.route.name));
            }
        }
    }
    takeovers
}
