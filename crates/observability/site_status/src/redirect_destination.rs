//! Finds the router that a redirect to another site of this proxy leads to.

use std::sync::Arc;

use control::ControlPlaneState;
use routing::Route;
use routing::index::IndexedRouter;
use util::url::{UrlParts, split_host_port};

use crate::code::Code;
use crate::site_routes::{CheckTarget, entry_point_port};
use crate::verdict::{State, Verdict};

/// What a client meets at the `Location` of a redirect.
pub(crate) enum Destination {
    /// A page, or a host that is not served here. Neither concerns the site that redirects.
    Elsewhere,
    /// A router that may redirect this request again.
    Redirect(CheckTarget),
    Missing(Verdict),
}

impl Destination {
    /// Sends no request.
    pub(crate) fn find(state: &ControlPlaneState, from: &CheckTarget, location: &str) -> Self {
        let url = UrlParts::split(location);
        let Some(scheme @ ("http" | "https")) = url.scheme else { return Self::Elsewhere };
        let (host, port) = split_host_port(url.host_port());
        let (path, query) = url.path_and_query().split_once('?').unwrap_or((url.path(), ""));
        let mut next = CheckTarget { is_tls: scheme == "https", ..from.clone() };
        next.request.host = host.to_ascii_lowercase();
        next.request.path = if path.is_empty() { "/" } else { path }.to_owned();
        next.request.query = query.to_owned();
        let port = port.and_then(|it| it.parse().ok());
        let other_scheme = CheckTarget { is_tls: !next.is_tls, ..next.clone() };
        let [routers, others] = [&next, &other_scheme].map(|it| winners(state, it, port));
        let names_host = |it: &IndexedRouter| it.rule.host_arguments().contains(&next.request.host);
        if !routers.iter().chain(&others).any(|(_, router)| names_host(router)) {
            return Self::Elsewhere;
        }
        // The dashboard's own router matches every host, on a port that no redirect means.
        let serving = routers.iter().filter(|(_, router)| {
            redirects(state, &router.route) || !router.route.name.ends_with("@internal")
        });
        match serving.max_by_key(|(name, router)| (names_host(router), *name)) {
            Some((name, router)) if redirects(state, &router.route) => {
                Self::Redirect(CheckTarget { entry_point: Arc::clone(name), ..next })
            }
            Some(_) => Self::Elsewhere,
            None => Self::Missing(missing_verdict(state, from, &next)),
        }
    }
}

/// Returns the router that gets a request on each entry point, or on the one with this port.
fn winners<'a>(
    state: &'a ControlPlaneState,
    target: &CheckTarget,
    port: Option<u16>,
) -> Vec<(&'a Arc<str>, &'a IndexedRouter)> {
    let Some((snapshot, request)) = state.snapshot().zip(target.request.to_request()) else {
        return Vec::new();
    };
    let entry_points = snapshot.entry_points.iter();
    let entry_points =
        entry_points.filter(|(name, _)| port.is_none() || entry_point_port(state, name) == port);
    let winners = entry_points.filter_map(|(name, routes)| {
        let index = if target.is_tls { &routes.https } else { &routes.http };
        let connection = target.request.build_connection_info(name);
        Some((name, index.find_for_example(&request, &connection)?))
    });
    winners.collect()
}

fn redirects(state: &ControlPlaneState, route: &Route) -> bool {
    let mut settings = route.stages.iter().filter_map(|it| state.active_middleware(it.name()));
    settings.any(|it| it.redirect_target().is_some() || it.redirects_to_https())
}

fn missing_verdict(state: &ControlPlaneState, from: &CheckTarget, next: &CheckTarget) -> Verdict {
    let mut entry_points = state.snapshot().into_iter().flat_map(|it| &it.entry_points);
    let serves_https = entry_points.any(|(name, routes)| {
        routes.https.entries().next().is_some() || entry_point_port(state, name) == Some(443)
    });
    let cause = format!("`{}` redirects to `{}`, which no router serves.", from.url(), next.url());
    match next.is_tls && !serves_https {
        true => Verdict::new(State::Unchecked, Code::RouteExternal, cause)
            .with_fix("Redirect to `http://`, unless a proxy in front provides HTTPS."),
        false => Verdict::new(State::Warning, Code::RouteMissing, cause).with_fix(
            "Correct the scheme of the destination, or change that site's HTTPS setting.",
        ),
    }
}
