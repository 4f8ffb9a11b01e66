//! A last known good router serves only the requests that its newest rule matches, at its newest
//! readable priority. Otherwise it could take requests that the same edit has given to another router.
//!
//! The stored version stays whole, so that a further edit is compared with what once worked.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::Router;
use config::protection::RouterView;
use provider_api::MergedProviderConfig;
use routing::compile::default_tcp_priority;
use routing::split_name;
use rule_language::{Rule, default_priority};

use super::ClaimInput;
use super::written_router::{match_of, match_of_tcp};
use crate::aggregate::{MergedConfig, ObjectId};

/// The newest text of each router that a last known good version has replaced.
#[derive(Default)]
pub(crate) struct NewestRouters(BTreeMap<ObjectId, NewestRouter>);

struct NewestRouter {
    router: Router,
    has_lost_priority: bool,
}

impl NewestRouters {
    /// Starts with the routers that failed to parse.
    pub(crate) fn new(merged: &MergedConfig, updates: &[&MergedProviderConfig]) -> Self {
        let mut newest = Self::default();
        for update in updates.iter().filter(|_| !merged.last_good_ids.is_empty()) {
            for rejected in &update.rejected_objects {
                let id = ObjectId::for_provider(rejected.kind, &rejected.name, &update.provider);
                let objects =
                    rejected.access.readable().filter(|_| merged.last_good_ids.contains(&id));
                let name = split_name(&id.name).0;
                let router = objects.and_then(|objects| match id.kind {
                    Kind::Router => objects.http.routers.get(name).map(|it| Router::clone(it)),
                    Kind::TcpRouter => objects.tcp.routers.get(name).map(match_of_tcp),
                    _ => None,
                });
                let has_lost_priority = rejected.has_lost_priority;
                newest
                    .0
                    .extend(router.map(|router| (id, NewestRouter { router, has_lost_priority })));
            }
        }
        newest
    }

    /// Records the routers that fail to build, before any of them is replaced.
    pub(crate) fn record<'a>(
        &mut self,
        merged: &MergedConfig,
        ids: impl Iterator<Item = &'a ObjectId>,
    ) {
        for id in ids {
            if let Some(router) = match_of(merged, id) {
                let has_lost_priority = router.priority > Router::PRIORITY_MAX;
                self.0.entry(id.clone()).or_insert(NewestRouter { router, has_lost_priority });
            }
        }
    }

    /// Returns each router with the match that it may serve, if that is narrower than its active one,
    /// and with the newest match, if that has further requests to claim.
    pub(super) fn compare(
        &self,
        input: &ClaimInput<'_>,
    ) -> Vec<(ObjectId, Option<Router>, Option<Router>)> {
        let mut differences = Vec::new();
        for (id, newest) in &self.0 {
            let Some(good) = match_of(input.merged, id) else { continue };
            let router = &newest.router;
            let has_other_requests = (&router.rule, &router.entry_points, router.tls.is_some())
                != (&good.rule, &good.entry_points, good.tls.is_some());
            if input.broken.contains(id) {
                // It may be closed on the requests of its previous version, and keeps those too.
                differences.push((id.clone(), None, has_other_requests.then(|| router.clone())));
                continue;
            }
            let narrowed = narrow(input, id, &good, newest);
            let claimed = Router {
                priority: narrowed.priority,
                own_priority: narrowed.own_priority,
                ..router.clone()
            };
            let is_narrowed = narrowed != good;
            differences.push((
                id.clone(),
                is_narrowed.then_some(narrowed),
                has_other_requests.then_some(claimed),
            ));
        }
        differences
    }
}

fn narrow(input: &ClaimInput<'_>, id: &ObjectId, good: &Router, newest: &NewestRouter) -> Router {
    let is_tcp = id.kind == Kind::TcpRouter;
    let parses =
        |router: &Router| input.inputs.can_parse_rule(&RouterView { is_tcp, ..router.into() });
    let default_priority = if is_tcp { default_tcp_priority } else { default_priority };
    let mut narrowed = good.clone();
    // A rule that does not parse is a mere typo of the good one, or that would not serve.
    let has_new_rule = newest.router.rule != good.rule && parses(&newest.router);
    if !newest.has_lost_priority {
        (narrowed.priority, narrowed.own_priority) =
            (newest.router.priority, newest.router.own_priority);
        if narrowed.priority == 0 && has_new_rule {
            narrowed.pin_priority(default_priority(&newest.router.rule));
        }
    }
    if has_new_rule && (is_tcp || !covers(input, &newest.router, good)) {
        narrowed.rule = format!("({}) && ({})", good.rule, newest.router.rule);
        if narrowed.priority == 0 {
            narrowed.pin_priority(default_priority(&good.rule));
        }
        // Rules of two syntaxes may not combine.
        if !parses(&narrowed) {
            (narrowed.rule, narrowed.is_unreadable) = (good.rule.clone(), true);
        }
    }
    narrowed
}

fn covers(input: &ClaimInput<'_>, wider: &Router, other: &Router) -> bool {
    let parse =
        |router: &Router| Rule::parse(&router.rule, input.inputs.rule_syntax(&router.rule_syntax));
    matches!((parse(wider), parse(other)), (Ok(wider), Ok(other)) if wider.covers(&other))
}

/// Gives a router another rule and priority.
pub(super) fn replace_match(served: &mut MergedConfig, id: &ObjectId, narrowed: Router) {
    if id.kind == Kind::Router {
        served.routers.insert(id.name.clone(), Arc::new(narrowed));
    } else if let Some(router) = served.configuration.tcp.routers.get_mut(&id.name) {
        (router.rule, router.priority) = (narrowed.rule, narrowed.priority);
        router.is_unreadable = narrowed.is_unreadable;
    }
}
