//! Follows a request to its last router, and collects the guards that it passes.

use control::Guard;
use exchange::{Exchange, PreviewOutcome};
use proxy::{EntryPointSettings, dry_run};
use routing::layer4::ConnectionRouteMatch;
use routing::{Route, RouteTarget};

use super::guard_index::{GuardIndex, GuardsByService};
use crate::entry_point_checks::Admission;
use crate::layer4::Client;
use crate::preview_exchange::new_exchange;
use crate::request::ParsedRequest;

/// The router that handles a request or connection.
pub(super) struct Destination {
    /// Its configured name.
    pub(super) router: String,
    pub(super) is_tcp: bool,
    pub(super) guards: GuardsByService,
    /// `false` if it redirects or denies all clients, so that nothing is left to protect.
    pub(super) is_served: bool,
}

impl Destination {
    pub(super) fn of_tcp_router(side: &GuardIndex<'_>, name: &str) -> Self {
        let router = side.input.configuration.tcp.routers.get(name);
        let service = router.map(|router| router.service.clone()).unwrap_or_default();
        let guards = [(service, side.input.guards.tcp_router(name))].into();
        Self { router: name.to_owned(), is_tcp: true, guards, is_served: true }
    }

    /// Returns `None` if the request is rejected or matches no router.
    pub(super) fn of_request(
        side: &GuardIndex<'_>,
        entry_point: &EntryPointSettings,
        parsed: &ParsedRequest<'_>,
    ) -> Option<Self> {
        let config = side.input.explainable;
        let server_name = parsed.server_name().unwrap_or_default();
        let client = Client::for_http(parsed.client_ip, parsed.is_tls.then_some(&*server_name));
        match client.match_route(config.snapshot.entry_points.get(&entry_point.name)?) {
            ConnectionRouteMatch::Tcp(route) => {
                return Some(Self::of_tcp_router(side, &route.name));
            }
            ConnectionRouteMatch::NoMatch => return None,
            ConnectionRouteMatch::Http => {}
        }
        let admission = Admission::new(config, parsed, entry_point);
        let mut route = admission.match_route(config)?;
        let mut exchange = new_exchange(&admission.connection, admission.request.ok()?);
        let mut is_served =
            dry_run::rejection_response(&config.snapshot, route, &exchange).is_none();
        let mut ahead = Vec::new();
        loop {
            let own = side.router(&route.name);
            ahead.extend_from_slice(&own);
            is_served &= !preview_redirects(side, route, &mut exchange);
            let RouteTarget::Children(index) = &route.target else { break };
            route = index.find(&exchange.request, &exchange.connection)?;
        }
        is_served &= !config.runtime.routers.get(&*route.name).is_some_and(|it| it.fails_closed);
        let guards = side.behind_router(&route.name, &ahead);
        let router = config.object_locator.configured_name(&route.name).to_owned();
        Some(Self { router, is_tcp: false, guards, is_served })
    }

    /// Returns the guards of `old` that are missing here for this path, and those that remain.
    pub(super) fn lost_guards(
        &self,
        side: &GuardIndex<'_>,
        old: &GuardsByService,
        path: &str,
    ) -> Option<(Vec<Guard>, Vec<Guard>)> {
        let applies = |guard: &&Guard| !guard.public_paths().iter().any(|it| path.starts_with(it));
        self.guards.iter().find_map(|(service, guards)| {
            let has_content = self.is_tcp || !answers_without_content(side, service);
            if !has_content || guards.iter().any(Guard::denies_all_clients) {
                return None;
            }
            let remaining: Vec<Guard> = guards.iter().filter(applies).cloned().collect();
            let expected = old.get(service).cloned().unwrap_or_else(|| common_guards(old));
            let lost = expected.iter().filter(applies).filter(|it| !it.is_among(&remaining));
            let lost: Vec<Guard> = lost.cloned().collect();
            (!lost.is_empty()).then_some((lost, remaining))
        })
    }
}

fn common_guards(services: &GuardsByService) -> Vec<Guard> {
    let first = services.values().take(1).flatten();
    first.filter(|guard| services.values().all(|all| guard.is_among(all))).cloned().collect()
}

/// Applies a route's rewrites, and returns `true` if it redirects. Skips guards and the slow WAF.
fn preview_redirects(side: &GuardIndex<'_>, route: &Route, exchange: &mut Exchange) -> bool {
    let middlewares = &side.input.configuration.http.middlewares;
    let guards = side.router(&route.name);
    route.stages.iter().any(|stage| {
        let name = stage.name().to_string();
        let is_waf = middlewares.get(&name).is_some_and(|it| it.kind() == "waf");
        if is_waf || guards.iter().any(|guard| guard.name == name) {
            return false;
        }
        let PreviewOutcome::Answers(response) = stage.preview(exchange).outcome else {
            return false;
        };
        response.status.is_redirection() && !response.is_interstitial
    })
}

/// Returns `true` for an `answer` service that redirects or denies.
fn answers_without_content(side: &GuardIndex<'_>, service: &str) -> bool {
    let settings = side.input.configuration.http.services.get(service);
    settings.and_then(|it| it.answer.as_ref()).is_some_and(|it| (300..500).contains(&it.status))
}
