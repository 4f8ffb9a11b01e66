//! Priorities for data nodes that do not know [`Router::host_rank`].
//!
//! Such a node would serve an exact host from a wildcard's pods. So a router travels with a priority
//! above all wider routers of its provider, and with its own as an optional field.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::dynamic::{ObjectMap, Router};
use routing::compile::effective_priority;

/// Returns the routers of a provider that need a higher priority, with that priority.
pub(super) fn compute(routers: &ObjectMap<Arc<Router>>) -> Vec<(&str, i64)> {
    let mut by_rank: BTreeMap<u8, Vec<(&str, i64)>> = BTreeMap::new();
    for (name, router) in routers.iter().filter(|(_, router)| router.host_rank != 0) {
        by_rank.entry(router.host_rank).or_default().push((name, effective_priority(router)));
    }
    let (mut raised, mut highest) = (Vec::new(), i64::MIN);
    for of_rank in by_rank.into_values() {
        // One offset keeps the order within the rank.
        let lowest = of_rank.iter().map(|(_, priority)| *priority).min().unwrap_or_default();
        let offset = if lowest > highest { 0 } else { highest - lowest + 1 };
        for (name, priority) in of_rank {
            highest = highest.max(priority + offset);
            raised.extend((offset > 0).then_some((name, priority + offset)));
        }
    }
    raised
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rank_is_raised_above_the_wider_ones() {
        let routers =
            [("any", 1, 40), ("wild", 2, 50), ("a", 255, 30), ("b", 255, 35), ("x", 0, 1)];
        let routers = routers.map(|(name, host_rank, priority)| {
            (name.to_owned(), Arc::new(Router { host_rank, priority, ..Router::default() }))
        });
        assert_eq!(compute(&routers.into_iter().collect()), [("a", 51), ("b", 56)]);
    }
}
