//! Tries example requests and connections on one entry point.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::ControlFlow;
use std::time::Instant;

use control::EXTERNAL_CLIENTS;
use proxy::EntryPointSettings;
use routing::index::IndexedRouter;
use routing::layer4::ConnectionRouteMatch;
use routing::rule::ExampleRequest;
use routing::{EntryPointRoutes, RouterIndex};
use util::url::UrlParts;

use super::connection_examples::ConnectionValues;
use super::destination::Destination;
use super::guard_index::GuardIndex;
use super::report::{GuardLoss, LossReport, summarize};
use crate::ExplainRequest;
use crate::diff::changed_routers::find_changed_routers;
use crate::diff::effective_settings::EffectiveSettings;
use crate::diff::overlapping_routers::OverlapIndex;
use crate::diff::request_search::build_request;
use crate::layer4::Client;
use crate::request::ParsedRequest;

pub(super) struct LossSearch<'s, 'a> {
    pub(super) old: &'s GuardIndex<'a>,
    pub(super) new: &'s GuardIndex<'a>,
    /// `None` if the entry point is new.
    pub(super) old_entry_point: Option<&'s EntryPointSettings>,
    pub(super) entry_point: &'s EntryPointSettings,
    pub(super) deadline: Option<Instant>,
    pub(super) example_count: usize,
    pub(super) report: &'s mut LossReport,
}

impl LossSearch<'_, '_> {
    /// Breaks if it reaches a limit.
    pub(super) fn run(
        &mut self,
        settings: &(EffectiveSettings<'_>, EffectiveSettings<'_>),
    ) -> ControlFlow<()> {
        let Some(new) = routes(self.new, self.entry_point) else {
            return ControlFlow::Continue(());
        };
        let old = self.old_entry_point.and_then(|it| routes(self.old, it));
        let (before, after) = (self.old.input.configuration, self.new.input.configuration);
        let has_tcp_routers = old.into_iter().chain([new]).any(|it| !it.tcp.is_empty());
        let has_tcp_changes = has_tcp_routers
            && (before.tcp != after.tcp
                || before.tls.options != after.tls.options
                || old.is_none());
        let values = ConnectionValues::new(old.into_iter().chain([new]));
        if has_tcp_changes {
            self.try_connections(old, new, &values)?;
        }
        let no_routers = RouterIndex::build(Vec::new());
        let secure = (old.map_or(&no_routers, |it| &it.https), &new.https);
        let plain = (old.map_or(&no_routers, |it| &it.http), &new.http);
        for (indexes, is_tls) in [(secure, true), (plain, false)] {
            let mut routers = find_changed_routers(indexes, settings);
            routers.extend(indexes.1.entries().filter(|router| {
                let options = router.route.tls_options.as_deref().unwrap_or_default();
                let mut sides = old.into_iter().chain([new]);
                before.tls.options.get(options) != after.tls.options.get(options)
                    || has_tcp_changes && sides.any(|it| may_intercept(it, router, is_tls))
            }));
            if !routers.is_empty() {
                let overlaps = OverlapIndex::new(indexes);
                for router in routers {
                    self.try_router(router, &overlaps, &values, is_tls)?;
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn try_router(
        &mut self,
        router: &IndexedRouter,
        overlaps: &OverlapIndex<'_>,
        tcp_values: &ConnectionValues,
        is_tls: bool,
    ) -> ControlFlow<()> {
        let public_paths = self.new.public_paths(&router.route);
        let tcp_names = tcp_values.server_names.iter().filter(|it| router.rule.may_match_host(it));
        for host in overlaps.candidate_hosts(router).chain(tcp_names.cloned()) {
            for path in overlaps.candidate_paths(router, &host).iter().chain(&public_paths) {
                for example in overlaps.examples_for_path(&host, path).take(EXAMPLES_PER_PATH_MAX) {
                    self.count_example()?;
                    if overlaps.is_routed_to(router, &example) {
                        self.try_clients(&example, tcp_values, is_tls);
                    }
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Tries an example, also from the addresses that no HTTP rule names.
    fn try_clients(&mut self, example: &ExampleRequest, tcp: &ConnectionValues, is_tls: bool) {
        let depends_on_client = self.try_request(example, is_tls);
        if example.has_default_client() {
            let external = EXTERNAL_CLIENTS.iter().filter(|_| depends_on_client);
            for &client_ip in external.chain(&tcp.clients) {
                self.try_request(&ExampleRequest { client_ip, ..example.clone() }, is_tls);
            }
        }
    }

    fn try_request(&mut self, example: &ExampleRequest, is_tls: bool) -> bool {
        let request = build_request(self.entry_point, example, is_tls.then_some(&example.host));
        let Ok(parsed) = ParsedRequest::new(&request) else { return false };
        let new = Destination::of_request(self.new, self.entry_point, &parsed);
        let Some(new) = new.filter(|it| it.is_served) else { return false };
        let old =
            self.old_entry_point.and_then(|it| Destination::of_request(self.old, it, &parsed));
        // A connection is the better example unless it had an HTTP router.
        if new.is_tcp && old.as_ref().is_none_or(|old| old.is_tcp) {
            return false;
        }
        self.compare(&request, example.client_ip, old.as_ref(), &new)
    }

    fn try_connections(
        &mut self,
        old_routes: Option<&EntryPointRoutes>,
        new_routes: &EntryPointRoutes,
        values: &ConnectionValues,
    ) -> ControlFlow<()> {
        let local = IpAddr::from(Ipv4Addr::LOCALHOST);
        let port = self.entry_point.address.port();
        for &address in [local].iter().chain(&EXTERNAL_CLIENTS).chain(&values.clients) {
            let mut clients = vec![("tcp", "localhost", Client::without_tls(address))];
            for name in values.server_names.iter().map(String::as_str).chain(["localhost"]) {
                let offers = values.alpn_protocols.iter().map(|it| vec![it.as_bytes()]);
                let offers = std::iter::once(Vec::new()).chain(offers);
                clients.extend(offers.map(|it| ("tls", name, Client::with_tls(address, name, it))));
            }
            for (scheme, name, client) in clients {
                self.count_example()?;
                let Some(new) = tcp_destination(self.new, new_routes, &client) else { continue };
                let old = old_routes.and_then(|it| tcp_destination(self.old, it, &client));
                let request = ExplainRequest {
                    url: format!("{scheme}://{name}:{port}"),
                    from: (address != local).then(|| address.to_string()),
                    entry_point: Some(self.entry_point.name.to_string()),
                    ..ExplainRequest::default()
                };
                self.compare(&request, address, old.as_ref(), &new);
            }
        }
        ControlFlow::Continue(())
    }

    /// Records a loss. Returns `true` if a missing allowlist admitted this client anyway.
    fn compare(
        &mut self,
        request: &ExplainRequest,
        client: IpAddr,
        old: Option<&Destination>,
        new: &Destination,
    ) -> bool {
        let path = UrlParts::split(&request.url).path_query_fragment;
        let of_request =
            old.and_then(|old| Some((&old.router, new.lost_guards(self.new, &old.guards, path)?)));
        let is_new_request = of_request.is_none();
        // A router can also lose a guard as it moves to another rule, scheme or entry point.
        let of_router = || {
            if old.is_some_and(|old| old.is_served && old.guards.keys().eq(new.guards.keys())) {
                return None;
            }
            let guards = match new.is_tcp {
                true => Destination::of_tcp_router(self.old, &new.router).guards,
                false => self.old.on_all_routes(&new.router)?.clone(),
            };
            Some((&new.router, new.lost_guards(self.new, &guards, path)?))
        };
        let Some((previous_router, (mut lost, remaining))) = of_request.or_else(of_router) else {
            return false;
        };
        let depends_on_client = lost.iter().any(|guard| guard.admits_address(client));
        lost.retain(|guard| !guard.admits_address(client));
        if !lost.is_empty() {
            let loss = GuardLoss {
                request: request.clone(),
                previous_router: previous_router.clone(),
                router: new.router.clone(),
                lost: summarize(&lost),
                remaining: summarize(&remaining),
            };
            self.report.add(loss, is_new_request);
        }
        depends_on_client
    }

    fn count_example(&mut self) -> ControlFlow<()> {
        self.example_count += 1;
        let is_late = self.deadline.is_some_and(|deadline| Instant::now() > deadline);
        match is_late || self.example_count > EXAMPLES_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}

fn routes<'a>(
    side: &GuardIndex<'a>,
    entry_point: &EntryPointSettings,
) -> Option<&'a EntryPointRoutes> {
    side.input.explainable.snapshot.entry_points.get(&entry_point.name).map(|routes| &**routes)
}

/// Returns `true` if a TCP router may take the connections of an HTTP router.
fn may_intercept(routes: &EntryPointRoutes, router: &IndexedRouter, is_tls: bool) -> bool {
    if !is_tls {
        return routes.tcp.routers(false).next().is_some();
    }
    let hosts = router.rule.matched_hostnames();
    hosts.is_none_or(|hosts| !hosts.iter().all(|host| routes.tls.has_options_for(host)))
}

fn tcp_destination(
    side: &GuardIndex<'_>,
    routes: &EntryPointRoutes,
    client: &Client<'_>,
) -> Option<Destination> {
    let ConnectionRouteMatch::Tcp(route) = client.match_route(routes) else { return None };
    Some(Destination::of_tcp_router(side, &route.name))
}

/// Limits on the examples per entry point, and on the combinations of methods, headers and
/// addresses per path.
const EXAMPLES_MAX: usize = 500_000;
const EXAMPLES_PER_PATH_MAX: usize = 2_000;
