//! Route precedence. The API compares hostnames, paths, methods, headers and query parameters in
//! turn, then route age, route name and rule position. Traefik sums them into one number, so a
//! method can outweigh a longer path.
//!
//! HTTP routers carry that order in their claim. TCP routers have only priorities, so those are raised.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use config::dynamic::{ApiOrder, MatchRank};
use util::CompactSort;

use super::attachment::{Attachment, RouteParent};
use super::tcp_routes;
use crate::object_store::{Kind, Object};

/// Returns the precedence of an HTTP router. `rule_index` is the position of its rule in the route.
pub(super) fn api_order(
    route: &Object,
    on: &Attachment,
    specificity: [usize; 5],
    rule_index: usize,
) -> ApiOrder {
    let position = -i64::try_from(rule_index).unwrap_or(i64::MAX);
    let rank = MatchRank { specificity, age: age(route), position, ..MatchRank::default() };
    ApiOrder { host: host_rank(on), within_host: Some(rank) }
}

/// Splits an attachment into exact hostnames and wildcards, because a single router can only have
/// one place in the order.
pub(super) fn split_by_specificity(attachment: &Attachment) -> Vec<Attachment> {
    let mut groups: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for hostname in &attachment.hostnames {
        let specificity = if hostname.starts_with('*') { hostname.len() } else { usize::MAX };
        groups.entry(specificity).or_default().push(hostname.clone());
    }
    if groups.len() < 2 {
        return vec![attachment.clone()];
    }
    let groups = groups.into_values().rev();
    groups.map(|hostnames| Attachment { hostnames, ..attachment.clone() }).collect()
}

/// Returns the lowest rank of its hostnames. Wildcards of one length may differ in it.
fn host_rank(on: &Attachment) -> u8 {
    let ranks = on.hostnames.iter().map(|hostname| ApiOrder::host_rank(hostname));
    ranks.min().unwrap_or_else(|| ApiOrder::host_rank(""))
}

fn age(route: &Object) -> Reverse<String> {
    Reverse(format!("{} {}", route.created_at, route.id))
}

/// The priorities of one route's TCP routers that other routes have raised, by router index.
pub(super) type PriorityOverrides = BTreeMap<usize, i64>;

/// A TCP router that may match the same connections as others.
pub(super) struct RouterCandidate {
    pub(super) on: Attachment,
    pub(super) rule_index: usize,
    pub(super) priority: i64,
}

/// Returns, for each route, the priorities that differ from Traefik's. They differ only where a less
/// specific route, or a newer one of equal rank, would otherwise win.
// Traefik: ties go to the route with more rules, then by name.
pub(super) fn compute_overrides(
    routes: &[(Arc<Object>, Vec<RouteParent>)],
) -> Vec<PriorityOverrides> {
    let mut all = Vec::new();
    for (place, (route, parents)) in routes.iter().enumerate() {
        if matches!(route.kind, Kind::TlsRoute | Kind::TcpRoute) {
            for (number, it) in
                tcp_routes::router_candidates(route, parents).into_iter().enumerate()
            {
                let order = (host_rank(&it.on), age(route), Reverse(it.rule_index));
                all.push((order, place, number, it));
            }
        }
    }
    all.compact_sort_by(|one, other| one.0.cmp(&other.0));
    let mut raised = vec![PriorityOverrides::new(); routes.len()];
    // By entry point and hostname. The empty name means any host.
    let mut highest = HashMap::<(String, String), i64>::new();
    // Routers of the same rule need no order among themselves.
    for of_rule in all.chunk_by_mut(|one, other| one.0 == other.0) {
        for (_, place, number, RouterCandidate { on, priority, .. }) in &mut *of_rule {
            let rivals = covering_names(&on.hostnames)
                .filter_map(|name| highest.get(&(on.entry_point.clone(), name)).copied());
            if let Some(rival) = rivals.max().filter(|rival| *rival >= *priority) {
                // Priority 0 would select the default.
                *priority = (rival + 1).max(1);
                raised[*place].insert(*number, *priority);
            }
        }
        for (.., RouterCandidate { on, priority, .. }) in &*of_rule {
            let nameless = on.hostnames.is_empty().then(String::new);
            for name in on.hostnames.iter().cloned().chain(nameless) {
                let known = highest.entry((on.entry_point.clone(), name)).or_insert(*priority);
                *known = (*priority).max(*known);
            }
        }
    }
    raised
}

/// Yields these hostnames, the wildcards above them, and the empty name.
fn covering_names(hostnames: &[String]) -> impl Iterator<Item = String> {
    let names = hostnames.iter().flat_map(|name| {
        let dots = name.match_indices('.').map(|(dot, _)| format!("*{}", &name[dot..]));
        dots.chain([name.clone()])
    });
    names.chain([String::new()])
}
