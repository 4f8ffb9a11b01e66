//! Finds the routers behind an `ldap` middleware with empty lists. Earlier releases let the whole
//! directory through them, so `check` and a binary upgrade both report them.

use std::collections::{BTreeMap, BTreeSet};

use config::dynamic::Router;
use routing::qualify;

use crate::aggregate::MergedConfig;
use crate::evaluate::EvaluatedConfig;

/// Maps the names of such HTTP routers to a description of the cause.
pub(crate) fn find_routers(evaluated: &EvaluatedConfig) -> BTreeMap<&str, String> {
    let merged = evaluated.merged();
    let mut emptied = BTreeSet::new();
    for (name, configured) in &merged.configuration.http.middlewares {
        let settings = evaluated.compiled.plugin_settings(name).unwrap_or(configured);
        if settings.has_empty_allowlist() {
            emptied.insert(name.as_str());
        }
    }
    let mut routers = BTreeMap::new();
    if emptied.is_empty() {
        return routers;
    }
    for (name, router) in &merged.configuration.http.routers {
        let middlewares = reachable_middlewares(merged, name, router);
        if let Some(login) = middlewares.iter().find(|it| emptied.contains(it.as_str())) {
            let cause = format!("{login:?} admits no one: allowedUsers or allowedGroups is empty");
            routers.insert(name.as_str(), cause);
        }
    }
    routers
}

/// Returns the middlewares of a router and of all services below it.
fn reachable_middlewares(merged: &MergedConfig, name: &str, router: &Router) -> Vec<String> {
    let mut middlewares = merged.flatten_chain(name, &router.middlewares);
    let mut pending = vec![qualify(&router.service, name).into_owned()];
    let mut visited = BTreeSet::new();
    while let Some(name) = pending.pop() {
        if let Some(service) = merged.configuration.http.services.get(&name)
            && visited.insert(name.clone())
        {
            let listed: Vec<String> = service.all_middlewares().map(str::to_owned).collect();
            middlewares.extend(merged.flatten_chain(&name, &listed));
            pending.extend(service.children().map(|child| qualify(child, &name).into_owned()));
        }
    }
    middlewares
}
