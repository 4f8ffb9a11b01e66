//! Lists the routers evaluated for a request and why each matches or not.

use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use exchange::{ClientConnectionInfo, Request};
use routing::index::{IndexedRouter, Takeover};
use routing::rule::{RequestMatching, RequestView};
use routing::{Route, RouterIndex};
use rule_language::Rule;

use crate::{ExplainableConfig, Explanation, RouterStep};

/// Which routers an explanation lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouterListing {
    /// All evaluated routers. The cost grows with their number.
    Asked,
    /// Only the routers that match.
    Taking,
}

/// Finds the matching router as the data plane does, and lists the routers that `listing` selects.
/// `parent` is their parent router.
pub(crate) fn match_and_record<'s>(
    (config, listing): (&ExplainableConfig, RouterListing),
    index: &'s RouterIndex,
    (request, connection): (&Request, &ClientConnectionInfo),
    parent: Option<&str>,
    explanation: &mut Explanation,
) -> Option<&'s Arc<Route>> {
    let position = index.find_position(request, connection);
    let view = RequestView::new(request, connection);
    let found = position.and_then(|at| index.entries().nth(at));
    let takeover = index.find_takeover(request, connection);
    let step = |entry: &IndexedRouter, matches, why| RouterStep {
        name: entry.route.name.to_string(),
        rule: config::redacted_rule(entry.rule.text()).into_owned(),
        priority: entry.priority,
        matches,
        why,
        place: config
            .object_locator
            .locate(ConfigObjectKind::Router, &entry.route.name, "")
            .map(|place| place.to_string()),
        parent: parent.map(str::to_owned),
    };
    let mut listing: Vec<&IndexedRouter> = match listing {
        RouterListing::Taking => found.filter(|_| takeover.is_none()).into_iter().collect(),
        RouterListing::Asked => {
            let count = position.map_or(index.len(), |at| at + 1);
            let evaluated: Vec<&IndexedRouter> = index.entries().take(count).collect();
            let limit = ROUTERS_MAX.saturating_sub(explanation.routers.len());
            let listing = select_relevant_routers(&evaluated, position, limit, &view);
            explanation.routers_left_out += evaluated.len() - listing.len();
            listing
        }
    };
    listing.retain(|entry| takeover.as_ref().is_none_or(|it| !std::ptr::eq(it.router, *entry)));
    for entry in listing {
        let is_found = found.is_some_and(|found| std::ptr::eq(found, entry));
        debug_assert!(!is_found || entry.rule.matches(&view), "index and rule must agree");
        let refusal = if is_found { None } else { entry.rule.explain_mismatch(&view) };
        let (matches, why) = match refusal {
            Some(refusal) => (false, refusal.to_string()),
            None if !is_found && found.is_some() => {
                (false, "Kubernetes puts a more specific route first".to_owned())
            }
            None if takeover.is_some() => (false, "matches, but lacks a guard".to_owned()),
            None => (true, "matches the request".to_owned()),
        };
        explanation.routers.push(step(entry, matches, why));
    }
    let Some(Takeover { router, cause, .. }) = takeover else {
        return found.map(|entry| &entry.route);
    };
    explanation.routers.push(step(router, true, format!("takes the request: {cause}")));
    Some(&router.route)
}

/// Returns `true` if a rule takes the request's hostname, and not every other one too.
pub(crate) fn is_for_hostname(rule: &Rule, view: &RequestView<'_>) -> bool {
    rule.may_match_request_host(view)
        && rule.may_match_host(view.host().trim_end_matches('.'))
        && !rule.may_match_host("unrelated.invalid")
}

/// Selects the match, then the routers of the request's hostname, then those of any hostname. It
/// lists the routers of other hostnames only if this one has none. Keeps their order.
fn select_relevant_routers<'a>(
    evaluated: &[&'a IndexedRouter],
    matched: Option<usize>,
    limit: usize,
    view: &RequestView<'_>,
) -> Vec<&'a IndexedRouter> {
    if evaluated.len() <= limit {
        return evaluated.to_vec();
    }
    let rank = |(index, IndexedRouter { rule, .. }): (usize, &IndexedRouter)| match () {
        () if Some(index) == matched => Relevance::Match,
        () if is_for_hostname(rule, view) => Relevance::SameHost,
        () if rule.may_match_host(view.host().trim_end_matches('.')) => Relevance::AnyHost,
        () => Relevance::OtherHost,
    };
    let mut ranked = Vec::from_iter(evaluated.iter().copied().enumerate().map(rank).zip(0..));
    ranked.sort_unstable();
    if ranked.iter().any(|(rank, _)| *rank == Relevance::SameHost) {
        ranked.retain(|(rank, _)| *rank != Relevance::OtherHost);
    }
    let mut chosen: Vec<usize> = ranked.into_iter().take(limit.max(1)).map(|it| it.1).collect();
    chosen.sort_unstable();
    chosen.into_iter().map(|index| evaluated[index]).collect()
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    Match,
    SameHost,
    AnyHost,
    OtherHost,
}

/// Maximum number of routers listed.
const ROUTERS_MAX: usize = 50;
