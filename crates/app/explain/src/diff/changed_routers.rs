//! Finds the routers that differ between the two sides.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use routing::RouterIndex;
use routing::index::IndexedRouter;
use rule_language::RuleSyntax;

use super::effective_settings::EffectiveSettings;

/// Returns the changed routers. Every affected request matches one of them on one side, because the
/// other routers are evaluated in the same order as before.
pub(super) fn find_changed_routers<'a>(
    (old, new): (&'a RouterIndex, &'a RouterIndex),
    effective_settings: &(EffectiveSettings<'_>, EffectiveSettings<'_>),
) -> Vec<&'a IndexedRouter> {
    let mut was = group_by_priority(old, &effective_settings.0);
    let mut changed = Vec::new();
    for (priority, is) in group_by_priority(new, &effective_settings.1) {
        let was = was.remove(&priority).unwrap_or_default();
        // Names only break ties between equal priorities.
        if was.iter().map(|(identity, _)| identity).eq(is.iter().map(|(identity, _)| identity)) {
            continue;
        }
        for (own, others) in [(&was, &is), (&is, &was)] {
            let others: HashSet<_> =
                others.iter().map(|(one, entry)| (one, &entry.tie_breaker)).collect();
            let own =
                own.iter().filter(|(one, entry)| !others.contains(&(one, &entry.tie_breaker)));
            changed.extend(own.map(|(_, entry)| *entry));
        }
    }
    changed.extend(was.into_values().flatten().map(|(_, entry)| entry));
    changed
}

/// Everything except the name that determines which requests a router matches and how it handles
/// them.
#[derive(PartialEq, Eq, Hash)]
struct RouterIdentity<'a> {
    rule: &'a str,
    syntax: RuleSyntax,
    tls_options: Option<&'a str>,
    fingerprint: Arc<str>,
}

/// Routers in evaluation order.
type Routers<'a> = Vec<(RouterIdentity<'a>, &'a IndexedRouter)>;

fn group_by_priority<'a>(
    index: &'a RouterIndex,
    effective_settings: &EffectiveSettings<'_>,
) -> BTreeMap<i64, Routers<'a>> {
    let mut groups: BTreeMap<i64, Routers<'a>> = BTreeMap::new();
    for entry in index.entries() {
        let identity = RouterIdentity {
            rule: entry.rule.text(),
            syntax: entry.rule.syntax(),
            tls_options: entry.route.tls_options.as_deref(),
            fingerprint: effective_settings.fingerprint(&entry.route),
        };
        groups.entry(entry.priority).or_default().push((identity, entry));
    }
    groups
}
