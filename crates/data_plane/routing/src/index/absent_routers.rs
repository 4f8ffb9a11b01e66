//! The routers that have left with their containers, for as long as requests wait for those.

use std::sync::Arc;

use exchange::{ClientConnectionInfo, Request};
use foldhash::HashMap;
use rule_language::SyntaxTree;

use super::{IndexedRouter, RouterIndex, ambiguous_route};
use crate::{RouteTarget, RoutingSnapshot};

/// The absent routers of a snapshot, by entry point and by whether they use TLS.
pub struct AbsentRouters(HashMap<(Arc<str>, bool), AbsentIndex>);

struct AbsentIndex {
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

impl RoutingSnapshot {
    /// Remembers the routers that `previous` has or remembers, and that this snapshot lacks because
    /// one of their services is away.
    pub fn inherit_absent_routers(&self, previous: &Self, is_away: impl Fn(&str) -> bool) {
        let mut indexes = HashMap::default();
        for (name, routes) in &self.entry_points {
            let Some(old) = previous.entry_points.get(name) else { continue };
            for (is_tls, old, new) in
                [(false, &old.http, &routes.http), (true, &old.https, &routes.https)]
            {
                let key = (Arc::clone(name), is_tls);
                let known = previous.absent_routers.get().and_then(|it| it.0.get(&key));
                let mut by_name = known.map(|it| it.by_name.clone()).unwrap_or_default();
                for change in old.by_name.diff(&new.by_name, Arc::ptr_eq) {
                    let router = change.old.and_then(|old| AbsentRouter::new(old));
                    by_name.extend(router.map(|router| (change.name.clone(), router)));
                }
                by_name.retain(|name, router| {
                    new.router(name).is_none_or(|it| it.route.is_closed())
                        && router.services.iter().any(|service| is_away(service))
                });
                if !by_name.is_empty() {
                    let entries = by_name.values().map(|router| router.entry.clone()).collect();
                    let all_routers = new.with_changes(by_name.keys(), entries);
                    indexes.insert(key, AbsentIndex { by_name, all_routers });
                }
            }
        }
        if !indexes.is_empty() {
            self.absent_routers.get_or_init(|| AbsentRouters(indexes));
        }
    }

    /// Returns the services of the absent router that a request should wait for.
    ///
    /// Another router may stand in for a whole site, as a maintenance page does. It stands in for a
    /// path only if it was written for that path: the rest of the site would give a wrong response.
    pub fn find_absent_services(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> Option<&[Arc<str>]> {
        let key = (Arc::clone(&connection.entry_point), connection.is_tls());
        let index = self.absent_routers.get()?.0.get(&key)?;
        let absent = index.by_name.get(&*index.all_routers.find(request, connection)?.name)?;
        let routers = self.routers(connection)?;
        let other = routers.find(request, connection).filter(|route| !route.is_closed());
        let has_stand_in = other
            .and_then(|route| routers.router(&route.name))
            .is_some_and(|other| !absent.is_for_path || absent.entry.rule.covers(&other.rule));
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
            is_for_path: rule.tests_path() && !is_for_site(),
        })
    }
}
