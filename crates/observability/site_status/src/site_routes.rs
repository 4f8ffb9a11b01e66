//! Finds the routers that really get a site's requests, by routing examples through the snapshot.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, PoisonError};

use alerting::CheckSettings;
use config::protection::Audience;
use control::ControlPlaneState;
use exchange::Stage;
use routing::layer4::ConnectionRouteMatch;
use routing::rule::{ExampleRequest, ExampleRequestValues, RequestMatching};
use routing::{EntryPointRoutes, Route, RouteTarget, RouterIndex, provider_of};
use rule_language::{Rule, TcpConnectionView};
use util::CompactSort;

use crate::access::{SiteAccess, redirects_to_https};
use crate::code::Code;
use crate::indexed_router::IndexedRouter;
use crate::verdict::{ObjectKind, State, Verdict};

/// The routing of one hostname.
#[derive(Default)]
pub(crate) struct SiteRoutes {
    /// The requests of a check, main router first.
    pub(crate) checks: Vec<PlannedCheck>,
    /// The router that serves the home page, if any.
    pub(crate) home: Option<Arc<IndexedRouter>>,
    /// The routers that get only a connection, because the operator has chosen the request.
    pub(crate) unvisited: Vec<Arc<IndexedRouter>>,
    /// Why routers lose their requests, by their names.
    pub(crate) losses: HashMap<String, Arc<Verdict>>,
    pub(crate) access: SiteAccess,
}

/// A request that is meant for one of a site's routers.
pub(crate) struct PlannedCheck {
    pub(crate) router: Arc<IndexedRouter>,
    pub(crate) target: CheckTarget,
    /// The fingerprint of the router that wins.
    pub(crate) route: u64,
}

/// A request and where it enters.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct CheckTarget {
    pub(crate) entry_point: Arc<str>,
    pub(crate) is_tls: bool,
    pub(crate) request: ExampleRequest,
    pub(crate) expectation: Expectation,
}

/// The responses that pass a check.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Expectation {
    /// None worse than before.
    Learned,
    Success,
    Status(u16),
}

/// The values of rules that compete with many sites, by router. Regexes make them expensive.
#[derive(Default)]
pub(crate) struct ExampleCache(Mutex<HashMap<Arc<str>, Arc<ExampleRequestValues>>>);

/// An entry point, with or without TLS, as the clients of one hostname see it.
#[derive(Clone, Copy)]
struct Listener<'a> {
    name: &'a Arc<str>,
    routes: &'a EntryPointRoutes,
    is_tls: bool,
    host: &'a str,
}

impl SiteRoutes {
    pub(crate) fn new(
        state: &ControlPlaneState,
        hostname: &str,
        routers: &[Arc<IndexedRouter>],
        cache: &ExampleCache,
    ) -> Self {
        let mut routes = Self::default();
        let Some(snapshot) = state.snapshot() else { return routes };
        let host = &hostname.trim_matches(['[', ']']).replace("**", "*").replace('*', "site-check");
        routes.access.host.clone_from(host);
        let listeners = snapshot.entry_points.iter().flat_map(|(name, routes)| {
            [true, false].map(|is_tls| Listener { name, routes, is_tls, host })
        });
        let mut listeners = Vec::from_iter(listeners.filter(|it| it.index().may_match_host(host)));
        listeners.compact_sort_by_key(|it| (!it.is_usual(state), it.name));
        let own: HashSet<&str> = routers.iter().map(|it| &*it.root_router).collect();
        for router in routers {
            routes.add_router(state, router, &listeners, &own);
        }
        let mut winners =
            routes.checks.iter().filter(|it| !routes.losses.contains_key(&it.router.name));
        routes.home =
            winners.find(|planned| planned.is_home()).map(|planned| Arc::clone(&planned.router));
        for listener in listeners.iter().filter(|it| it.tcp_takeover().is_none()) {
            routes.add_competitors(state, routers, *listener, &own, cache);
        }
        // A hand-written path does not inherit its site's protection.
        for path in routers.iter().filter(|it| {
            it.name.contains("-path-") && it.name.ends_with("@file") && it.name == it.root_router
        }) {
            let mut alone = Self::default();
            alone.add_router(state, path, &listeners, &own);
            routes.access.limit_to(&alone.access);
        }
        routes
    }

    /// Replaces the requests with the operator's.
    pub(crate) fn apply(&mut self, check: &CheckSettings) {
        let mut checks = std::mem::take(&mut self.checks);
        if check.use_health_check || checks.is_empty() {
            return;
        }
        let target =
            check.path.as_deref().map(|target| target.split_once('?').unwrap_or((target, "")));
        let prefix_length = |planned: &PlannedCheck| {
            let prefix = &planned.target.request.path;
            target.filter(|(path, _)| path.starts_with(prefix)).map(|_| prefix.len())
        };
        let closest =
            (0..checks.len()).rev().max_by_key(|position| prefix_length(&checks[*position]));
        let mut planned = checks.remove(closest.unwrap_or(0));
        if let Some((path, query)) = target {
            planned.target.request.path = path.to_owned();
            planned.target.request.query = query.to_owned();
        }
        planned.target.expectation = check.status.map_or(Expectation::Success, Expectation::Status);
        self.unvisited = checks
            .into_iter()
            .map(|other| other.router)
            .filter(|router| !router.is_https_redirect)
            .collect();
        self.checks.push(planned);
    }

    fn add_router(
        &mut self,
        state: &ControlPlaneState,
        router: &Arc<IndexedRouter>,
        listeners: &[Listener<'_>],
        own: &HashSet<&str>,
    ) {
        let (mut losses, mut planned, mut has_won) = (Vec::new(), None, false);
        let child =
            state.runtime.routers.get(&router.name).filter(|_| router.name != router.root_router);
        // The addresses of staging select a side, and restrict no access.
        let is_staging = child.is_some_and(|info| control::sites::is_staging_router(&info.router));
        let child = child.and_then(|info| info.rule.as_deref());
        for listener in listeners {
            let Some(entry) = listener.index().router(&router.root_router) else { continue };
            if let Some(tcp) = listener.tcp_takeover() {
                // A router without `entryPoints` also lands on the ports of databases.
                losses
                    .push((takeover_verdict(router, listener.name, tcp), listener.is_usual(state)));
                continue;
            }
            let rules = Vec::from_iter([&*entry.rule].into_iter().chain(child));
            let values = ExampleRequestValues::from_rules(rules.iter().copied());
            let mut routed = listener.route_examples(&values, values.paths(), &rules).peekable();
            let first = routed.peek().cloned();
            let Some((request, winner)) =
                routed.find(|(_, it)| it.name == entry.route.name).or(first)
            else {
                // Without an example, assume that it gets its requests.
                listener.add_access(&mut self.access, state, &entry.route, false);
                has_won = true;
                continue;
            };
            let matched =
                if winner.name == entry.route.name { &*router.name } else { &*winner.name };
            let is_allowlist =
                !is_staging && listener.is_allowlist(state, (matched, winner), &request, own);
            listener.add_access(&mut self.access, state, winner, is_allowlist);
            let is_winner = winner.name == entry.route.name;
            if !is_winner {
                let is_redirect = !listener.is_tls && redirects_to_https(state, winner);
                let is_intended = match is_redirect {
                    true => listeners.iter().any(|it| it.is_tls),
                    false => {
                        own.contains(&*winner.name)
                            && !SiteAccess::is_weaker(state, winner, &entry.route)
                    }
                };
                if !is_intended && !is_redirect {
                    self.access.router = Some(Arc::clone(&winner.name));
                }
                losses.push((
                    shadow_verdict(router, winner, is_intended),
                    !is_intended && !is_redirect,
                ));
            }
            if request.method == "GET" && (planned.is_none() || is_winner && !has_won) {
                let target = CheckTarget {
                    entry_point: Arc::clone(listener.name),
                    is_tls: listener.is_tls,
                    expectation: Expectation::Learned,
                    request,
                };
                planned = Some(PlannedCheck {
                    router: Arc::clone(router),
                    target,
                    route: fingerprint(winner, &router.name),
                });
            }
            has_won |= is_winner;
        }
        let has_check = planned.is_some();
        losses.retain(|(it, is_decisive)| {
            *is_decisive || !has_won && (it.code == Code::RouteShadowed || !has_check)
        });
        if let Some(loss) = Verdict::worst(losses.into_iter().map(|(it, _)| Arc::new(it))) {
            self.losses.insert(router.name.clone(), loss);
        }
        if self.checks.len() < CHECKED_ROUTERS_MAX && router.descendants.is_empty() {
            self.checks.extend(planned);
        }
    }

    /// Adds other routers that take a part of the site, or that lead to its services.
    fn add_competitors(
        &mut self,
        state: &ControlPlaneState,
        routers: &[Arc<IndexedRouter>],
        listener: Listener<'_>,
        own: &HashSet<&str>,
        cache: &ExampleCache,
    ) {
        for other in listener.index().routers_for_host(listener.host, COMPETITORS_MAX) {
            let name = &other.route.name;
            if own.contains(&**name) || provider_of(name) == "internal" {
                continue;
            }
            let values = cache.values(name, &other.rule);
            let mut paths = values.paths();
            paths.truncate(PATHS_MAX - CHECKED_ROUTERS_MAX);
            paths.extend(self.checks.iter().map(|it| it.target.request.path.clone().into_bytes()));
            let affects = |request: &ExampleRequest, router: &IndexedRouter| {
                router.service.as_ref().is_some_and(|it| it.name == other.route.service_name)
                    || listener
                        .index()
                        .router(&router.name)
                        .is_some_and(|it| it.rule.matches_example(request))
            };
            let rules = [&*other.rule];
            let taken =
                listener.route_examples(&values, paths, &rules).find(|(request, winner)| {
                    winner.name == *name && routers.iter().any(|it| affects(request, it))
                });
            if let Some((request, winner)) = taken {
                let was_partial = self.access.is_partial;
                let is_allowlist = listener.is_allowlist(state, (name, winner), &request, own);
                listener.add_access(&mut self.access, state, winner, is_allowlist);
                if self.access.is_partial && !was_partial {
                    self.access.router = Some(Arc::clone(name));
                }
            }
        }
    }
}

impl PlannedCheck {
    /// Returns `true` if any client's request for `/` may take this route.
    fn is_home(&self) -> bool {
        let request = &self.target.request;
        request.path == "/" && request.client_ip == CLIENT_IP && !self.router.is_https_redirect
    }

    /// Identifies the check across reloads. New servers must do as well as the old ones.
    pub(crate) fn identity(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.router.name, &self.router.settings.service, &self.target).hash(&mut hasher);
        hasher.finish()
    }
}

impl CheckTarget {
    pub(crate) fn url(&self) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}{}", self.request.authority(), self.request.path)
    }
}

impl ExampleCache {
    fn values(&self, router: &Arc<str>, rule: &Rule) -> Arc<ExampleRequestValues> {
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = cache.entry(Arc::clone(router));
        Arc::clone(entry.or_insert_with(|| Arc::new(ExampleRequestValues::from_rules([rule]))))
    }
}

impl<'a> Listener<'a> {
    fn index(self) -> &'a RouterIndex {
        if self.is_tls { &self.routes.https } else { &self.routes.http }
    }

    /// Returns `true` if visitors probably come here.
    fn is_usual(self, state: &ControlPlaneState) -> bool {
        let (port, names) =
            if self.is_tls { (443, ["websecure", "https"]) } else { (80, ["web", "http"]) };
        names.contains(&&**self.name) || entry_point_port(state, self.name) == Some(port)
    }

    /// Returns the TCP router that takes the connections, if any. One that fails closed has no name.
    fn tcp_takeover(self) -> Option<Option<&'a str>> {
        let view = |server_name, alpn_protocols| TcpConnectionView {
            client: CLIENT_IP,
            server_name,
            alpn_protocols,
        };
        let matched = match self.is_tls {
            false => self.routes.tcp.match_plain(&view("", Vec::new())),
            true if !self.routes.tcp.has_tls_routers() => return None,
            true => self.routes.match_tls(&view(self.host, vec![&b"h2"[..], b"http/1.1"])),
        };
        match matched {
            ConnectionRouteMatch::Http => None,
            ConnectionRouteMatch::Tcp(route) => Some(Some(&*route.name)),
            ConnectionRouteMatch::NoMatch => Some(None),
        }
    }

    /// Routes requests that match all the rules, simplest first.
    fn route_examples(
        self,
        values: &ExampleRequestValues,
        paths: Vec<Vec<u8>>,
        rules: &[&Rule],
    ) -> impl Iterator<Item = (ExampleRequest, &'a Arc<Route>)> {
        let examples = paths.into_iter().take(PATHS_MAX).flat_map(move |path| {
            values.examples_for_path(self.host, &path).take(EXAMPLES_PER_PATH_MAX)
        });
        examples.filter_map(move |listed| {
            let anonymous = ExampleRequest { client_ip: CLIENT_IP, ..listed.clone() };
            let example = [anonymous, listed]
                .into_iter()
                .find(|it| rules.iter().all(|rule| rule.matches_example(it)))?;
            let winner = self.index().find_for_example(
                &example.to_request()?,
                &example.build_connection_info(self.name),
            )?;
            Some((example, &winner.route))
        })
    }

    /// Returns `true` if only some addresses get the page of a request. `router` is the one that has
    /// matched it: that of `route`, or a child.
    fn is_allowlist(
        self,
        state: &ControlPlaneState,
        (router, route): (&str, &Route),
        request: &ExampleRequest,
        own: &HashSet<&str>,
    ) -> bool {
        if request.client_ip == CLIENT_IP {
            return false;
        }
        // The rule may exclude just a few addresses, and `CLIENT_IP` among them.
        if state.reach_before_guards(router).is_some_and(|it| it.audience == Audience::Anyone) {
            return false;
        }
        let stranger = ExampleRequest { client_ip: CLIENT_IP, ..request.clone() };
        let connection = stranger.build_connection_info(self.name);
        let other =
            stranger.to_request().and_then(|it| self.index().find_for_example(&it, &connection));
        let Some(other) = other.map(|it| &it.route).filter(|it| it.name != route.name) else {
            return true;
        };
        // Beside a public site, the addresses only select a side, such as staging. But a path with
        // its own service has pages that strangers do not get.
        let has_same_pages = request.path == "/" || other.service_name == route.service_name;
        !(has_same_pages && own.contains(&*other.name) && SiteAccess::is_public(state, other))
    }

    fn add_access(
        self,
        access: &mut SiteAccess,
        state: &ControlPlaneState,
        route: &Route,
        is_allowlist: bool,
    ) {
        // With other options on the router, a client could connect under another server name.
        let options = self.routes.tls.mutual_tls_options(self.host).filter(|_| self.is_tls);
        let is_mutual = options.is_some() && options == route.tls_options.as_ref();
        let guards = [(is_mutual, "clientCertificate"), (is_allowlist, "ipAllowList")];
        let guards = guards.into_iter().filter_map(|(applies, name)| applies.then_some(name));
        access.add(state, route, guards.collect());
    }
}

pub(crate) fn entry_point_port(state: &ControlPlaneState, name: &str) -> Option<u16> {
    Some(state.static_configuration.entry_points.get(name)?.listen_address().ok()?.port)
}

/// Changes with a router, its middlewares or its service. A reload may rebuild an unchanged route,
/// but keeps those parts. Of a parent's children, only the `visited` one counts.
fn fingerprint(route: &Route, visited: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&route.name, &route.rule, &route.tls_options, &route.service_name).hash(&mut hasher);
    for stage in &route.stages {
        match stage {
            Stage::Sync { middleware, .. } => Arc::as_ptr(middleware).addr().hash(&mut hasher),
            Stage::Async { middleware, .. } => Arc::as_ptr(middleware).addr().hash(&mut hasher),
        }
    }
    match &route.target {
        RouteTarget::Closed { .. } => {}
        RouteTarget::Service(service) if provider_of(&service.name) == "internal" => {}
        RouteTarget::Service(service) => Arc::as_ptr(service).hash(&mut hasher),
        RouteTarget::Children(index) => match index.router(visited) {
            Some(child) => fingerprint(&child.route, visited).hash(&mut hasher),
            // The visited router may be further down, as in a site with login exemptions.
            None => index.entries().for_each(|child| match &child.route.target {
                RouteTarget::Children(below) if below.router(visited).is_some() => {
                    fingerprint(&child.route, visited).hash(&mut hasher);
                }
                _ => std::ptr::hash(route, &mut hasher),
            }),
        },
    }
    hasher.finish()
}

fn shadow_verdict(router: &IndexedRouter, winner: &Route, is_intended: bool) -> Verdict {
    let cause = format!("The router `{}` takes the requests of `{}`.", winner.name, router.name);
    if is_intended {
        return Verdict::new(State::Unchecked, Code::RouteShadowed, cause);
    }
    Verdict::new(State::Warning, Code::RouteShadowed, cause)
        .with_fix("Raise this router's `priority`, or narrow the other one's rule. Until then, only the other router's middlewares apply.")
        .with_object(ObjectKind::Routers, &router.name)
}

fn takeover_verdict(router: &IndexedRouter, entry_point: &str, tcp: Option<&str>) -> Verdict {
    let subject =
        tcp.map_or("A disabled TCP router".to_owned(), |it| format!("The TCP router `{it}`"));
    let cause = format!("{subject} takes the connections on the entry point `{entry_point}`.");
    let state = if router.is_https_redirect { State::Warning } else { State::Error };
    Verdict::new(state, Code::RouteTaken, cause)
        .with_fix("Give the TCP router its own entry point.")
}

/// A documentation address (RFC 5737), which no application trusts and no visitor has.
const CLIENT_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
/// Routers per site that a check sends a request to.
pub(crate) const CHECKED_ROUTERS_MAX: usize = 16;
const COMPETITORS_MAX: usize = 64;
const PATHS_MAX: usize = 32;
const EXAMPLES_PER_PATH_MAX: usize = 16;
