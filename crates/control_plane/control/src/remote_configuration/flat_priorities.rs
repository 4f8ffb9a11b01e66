//! The order of routes, in the fields that travel to data nodes.
//!
//! Control nodes hash these priorities and vote on them, so all supported releases must compute the
//! same ones.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use config::dynamic::{ObjectMap, Router};
use routing::compile::{effective_priority, has_generated_name};
use routing::index::{ClaimingRouter, flatten_claims};
use routing::provider_of;
use rule_language::{Rule, RuleSyntax};

use crate::evaluate::EvaluatedConfig;

/// Returns the configured routers, with their claims written as fields where they matter.
pub(super) fn with_flat_claims(evaluated: &EvaluatedConfig) -> ObjectMap<Arc<Router>> {
    let merged = evaluated.merged();
    let mut routers = merged.routers.clone();
    if routers.values().all(|router| router.claim.is_none()) {
        return routers;
    }
    let built = evaluated.runtime.routers.iter();
    let parsed =
        built.filter_map(|(name, it)| Some((merged.configured_name(name), it.rule.as_ref()?)));
    let parsed: HashMap<&str, &Arc<Rule>> = parsed.collect();
    let claiming = merged.routers.iter().filter(|(_, router)| router.claim.is_some());
    let with_rules = claiming.filter_map(|(name, router)| {
        // The status of a closed router has no rule.
        let syntax = if router.rule_syntax == "v2" { RuleSyntax::V2 } else { RuleSyntax::V3 };
        let parse = || Rule::parse(&router.rule, syntax).ok().map(Arc::new);
        let rule = parsed.get(name.as_str()).map(|rule| Arc::clone(rule)).or_else(parse)?;
        Some((name, router, rule))
    });
    let with_rules = Vec::from_iter(with_rules);
    let claiming = with_rules.iter().map(|(name, settings, rule)| ClaimingRouter {
        provider: provider_of(name),
        settings,
        rule,
    });
    for (index, router) in flatten_claims(&Vec::from_iter(claiming)) {
        routers.insert(with_rules[index].0.clone(), Arc::new(router));
    }
    routers
}

/// Lowers the priority of each router with a generated name that ties with another router, so
/// that the exported priorities alone decide that tie.
pub(super) fn lower_generated_names(routers: &mut ObjectMap<Arc<Router>>) {
    let (generated, written): (Vec<_>, Vec<_>) =
        routers.iter().partition(|(name, _)| has_generated_name(name));
    if generated.is_empty() {
        return;
    }
    let taken: HashSet<i64> = written.iter().map(|(_, it)| effective_priority(it)).collect();
    let tied = generated.into_iter().filter(|(_, it)| taken.contains(&effective_priority(it)));
    let lowered = Vec::from_iter(tied.map(|(name, router)| {
        // 0 would stand for the default priority.
        let priority = Some(effective_priority(router).saturating_sub(1)).filter(|it| *it != 0);
        let mut lowered = Router::clone(router);
        lowered.pin_priority(priority.unwrap_or(-1));
        (name.clone(), Arc::new(lowered))
    }));
    routers.extend(lowered);
}

/// Returns the routers of a provider whose exported priority is raised above those with a lower
/// [`Router::host_rank`], with that priority.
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
    fn generated_name_loses_its_ties() {
        let routers = [("a", 1), ("a~b", 1), ("b", 9), ("b~c", 9), ("c~d", 5)];
        let routers = routers.map(|(name, priority)| {
            (name.to_owned(), Arc::new(Router { priority, ..Router::default() }))
        });
        let mut routers = routers.into_iter().collect();
        lower_generated_names(&mut routers);
        assert_eq!(Vec::from_iter(routers.values().map(|it| it.priority)), [1, -1, 9, 8, 5]);
    }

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
