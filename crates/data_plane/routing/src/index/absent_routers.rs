//! The routers that have left with their containers, for as long as requests wait for those.

use std::sync::Arc;

use exchange::{ClientConnectionInfo, Request};
use foldhash::HashMap;
use rule_language::SyntaxTree;

use super::{IndexedRouter, RouterIndex, ambiguous_route};
use crate::RouteTarget;
use crate::rule::Rule;
use crate::rule::index_key::PathKey;

/// The absent routers of one index.
pub struct AbsentRouters {
    by_name: HashMap<String, AbsentRouter>,
    /// The index as it would be with them.
    all_routers: RouterIndex,
}

#[derive(Clone)]
struct AbsentRouter {
    /// Its route is a placeholder, which keeps no server or middleware alive.
    entry: IndexedRouter,
    services: Vec<Arc<str>>,
    /// Whether it takes only some paths of its site.
    is_for_path: bool,
}

impl AbsentRouters {
    /// Returns the routers that `old` has or remembers, and that `new` lacks because one of their
    /// services is away.
    pub(crate) fn find_all(
        (old, known): (&RouterIndex, Option<&Self>),
        new: &RouterIndex,
        is_away: impl Fn(&str) -> bool,
    ) -> Option<Self> {
        let mut by_name = known.map(|it| it.by_name.clone()).unwrap_or_default();
        for change in old.by_name.diff(&new.by_name, Arc::ptr_eq) {
            let router = change.old.and_then(|old| AbsentRouter::new(old));
            by_name.extend(router.map(|router| (change.name.clone(), router)));
        }
        by_name.retain(|name, router| {
            new.router(name).is_none_or(|it| it.route.is_closed())
                && router.services.iter().any(|service| is_away(service))
        });
        if by_name.is_empty() {
            return None;
        }
        let entries = by_name.values().map(|router| router.entry.clone()).collect();
        let all_routers = new.with_changes(by_name.keys(), entries);
        Some(Self { by_name, all_routers })
    }

    /// Returns the services of the absent router that a request should wait for.
    ///
    /// Another router may stand in for a whole site, as a maintenance page does. It stands in for a
    /// path only if it was written for that path: the rest of the site would give a wrong response.
    pub(crate) fn find_services(
        &self,
        routers: &RouterIndex,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> Option<&[Arc<str>]> {
        let absent = self.by_name.get(&*self.all_routers.find(request, connection)?.name)?;
        let other = routers.find(request, connection).filter(|route| !route.is_closed());
        let has_stand_in =
            other.and_then(|route| routers.router(&route.name)).is_some_and(|other| {
                !absent.is_for_path
                    || absent.entry.rule.covers(&other.rule)
                    || has_same_paths(&absent.entry.rule, &other.rule)
            });
        (!has_stand_in).then_some(&absent.services)
    }
}

impl AbsentRouter {
    /// Returns `None` for a router without a service of its own.
    fn new(router: &IndexedRouter) -> Option<Self> {
        let IndexedRouter { rule, route, .. } = router;
        let RouteTarget::Service(service) = &route.target else { return None };
        let services = service.load_balancers().into_iter().map(|(it, _)| Arc::clone(&it.name));
        let placeholder = Arc::new(ambiguous_route::build_route(&route.name, rule));
        let is_for_site =
            || SyntaxTree::parse(&route.rule).is_some_and(|it| it.tests_only_hostnames());
        Some(Self {
            entry: IndexedRouter { route: placeholder, ..router.clone() },
            services: services.collect(),
            is_for_path: rule.tests_path() && !rule.negates_path() && !is_for_site(),
        })
    }
}

/// Returns `true` if two rules name the same paths, as those of a canary and its stable version do.
fn has_same_paths(one: &Rule, other: &Rule) -> bool {
    let is_among = |one: &Rule, other: &Rule| {
        let mut paths = one.index_keys().iter().map(|key| &key.path);
        paths.all(|path| {
            *path != PathKey::Any && other.index_keys().iter().any(|it| it.path == *path)
        })
    };
    is_among(one, other) && is_among(other, one)
}
