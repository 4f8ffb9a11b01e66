//! `/api/sites`: one row per hostname.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use alerting::{AlertManager, CheckSettings};
use config::dynamic::Middleware;
use config::redacted_url;
use control::sites::SiteDefinition;
use routing::{provider_of, qualify};
use serde::Serialize;
use site_status::{
    CertificateStatus, IndexedRouter, ObjectKind, Site, SiteAccess, SiteChange, State,
    StatusEvaluator, Verdict, reachable_balancers,
};

use super::traffic::round_significant;
use crate::list_query::{ListPage, ListQuery};

/// A site in `/api/sites`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SiteView<'a> {
    hostname: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
    provider: &'a str,
    status: Arc<Verdict>,
    routers: Vec<RouterView<'a>>,
    router_count: usize,
    /// The sites of the file provider to which those routers belong, the main one first.
    definitions: Vec<SiteDefinition>,
    upstream: UpstreamView<'a>,
    certificate: Option<CertificateStatus<'a>>,
    dns: Arc<Verdict>,
    request: Arc<Verdict>,
    is_monitored: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<&'a CheckSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    muted_until: Option<String>,
    /// Whether it can be dismissed, because nothing is left to stop or remove.
    is_gone: bool,
    drained_machines: BTreeSet<String>,
    /// Whether alerts are sent anywhere.
    has_destination: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_change: Option<SiteChange>,
    access: &'a SiteAccess,
    middlewares: Vec<MiddlewareView<'a>>,
    traffic: TrafficView,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RouterView<'a> {
    name: &'a str,
    /// Without the prefix that a router gets for each entry point with defaults.
    configured_name: &'a str,
    provider: &'a str,
    rule: Cow<'a, str>,
    service: Cow<'a, str>,
    tls: bool,
    is_redirect: bool,
    /// Whether it has gone with a failed container, and serves nothing.
    is_withdrawn: bool,
    state: State,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UpstreamView<'a> {
    kind: &'static str,
    service: Cow<'a, str>,
    targets: Vec<Cow<'a, str>>,
    target_count: usize,
    /// The worst of all the site's upstreams.
    status: Arc<Verdict>,
    /// Set if `status` is about another upstream than the main one.
    #[serde(skip_serializing_if = "Option::is_none")]
    failing_route: Option<RouterSummary<'a>>,
}

/// A router with its upstream.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RouterSummary<'a> {
    name: &'a str,
    rule: Cow<'a, str>,
    service: Cow<'a, str>,
    targets: Vec<Cow<'a, str>>,
    target_count: usize,
    pub(crate) status: Arc<Verdict>,
}

#[derive(Serialize)]
struct MiddlewareView<'a> {
    name: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TrafficView {
    requests_per_second: f64,
    errors_per_second: f64,
    /// Traffic is counted per router, so it may include that of other hostnames.
    is_shared: bool,
}

#[derive(PartialEq, PartialOrd)]
enum SortKey<'a> {
    Severity(Reverse<State>),
    Text(Cow<'a, str>),
    Rate(f64),
    None,
}

/// Returns the sites that match the query. Evaluates only what the filter and the order need.
pub(crate) fn list<'a>(
    status: &StatusEvaluator<'a>,
    query: &ListQuery,
) -> Result<ListPage<&'a Site>, String> {
    let sites = status.index.sites.iter().filter(|site| {
        query.matches_name(&site.hostname)
            && matches_search(status, site, query)
            && (!query.has_status_filter()
                || query.matches_status(status.site_verdict(site).state.as_str()))
    });
    let mut found: Vec<_> = sites.map(|site| (sort_key(status, site, query), site)).collect();
    query.sort(&mut found, |(key, site), (other_key, other)| {
        let by_key = key.partial_cmp(other_key).filter(|order| order.is_ne());
        by_key.unwrap_or_else(|| site.hostname.cmp(&other.hostname))
    });
    query.paginate(found.into_iter().map(|(_, site)| site).collect())
}

fn matches_search<'a>(status: &StatusEvaluator<'a>, site: &'a Site, query: &ListQuery) -> bool {
    query.matches_search(&[&site.hostname])
        || site.routers.iter().any(|router| {
            query.matches_search(&[&router.name, &router.settings.service])
                || upstream_targets(status, router)
                    .iter()
                    .any(|it| query.matches_search(&[&redacted_url(it)]))
        })
}

fn sort_key<'a>(status: &StatusEvaluator<'a>, site: &'a Site, query: &ListQuery) -> SortKey<'a> {
    let text = |text: Option<Cow<'a, str>>| text.map_or(SortKey::None, SortKey::Text);
    match query.sort_by.as_str() {
        "status" => SortKey::Severity(Reverse(status.site_verdict(site).state)),
        "provider" => SortKey::Text(provider_of(&site.main_router().name).into()),
        "upstream" => {
            text(upstream_targets(status, site.main_router()).first().map(|it| redacted_url(it)))
        }
        "certificate" => {
            text(status.certificate_status(site).map(|it| it.not_after.unwrap_or_default().into()))
        }
        "requests" => SortKey::Rate(TrafficView::new(status, site).requests_per_second),
        "errors" => {
            let traffic = TrafficView::new(status, site);
            SortKey::Rate(traffic.errors_per_second / traffic.requests_per_second.max(f64::EPSILON))
        }
        _ => SortKey::None,
    }
}

impl<'a> SiteView<'a> {
    pub(crate) fn new(
        status: &StatusEvaluator<'a>,
        site: &'a Site,
        alerts: Option<&AlertManager>,
    ) -> Self {
        let router = |router: &'a Arc<IndexedRouter>| RouterView {
            name: &router.name,
            configured_name: status.state.locator.configured_name(&router.name),
            provider: provider_of(&router.name),
            rule: config::redacted_rule(&router.settings.rule),
            service: service_name(router),
            tls: router.cert_resolver.is_some(),
            is_redirect: router.is_https_redirect,
            is_withdrawn: router.is_withdrawn,
            state: status.site_router_verdict(router, site).state,
        };
        let middleware =
            |(name, settings)| MiddlewareView { name, kind: middleware_type(settings) };
        let routers = &site.routers[..site.routers.len().min(ROUTERS_MAX)];
        Self {
            hostname: &site.hostname,
            url: site_url(status, site),
            provider: provider_of(&site.main_router().name),
            status: status.site_verdict(site),
            routers: routers.iter().map(router).collect(),
            definitions: status.index.definitions(routers, status.state),
            router_count: site.routers.len(),
            upstream: UpstreamView::new(status, site),
            certificate: status.certificate_status(site),
            dns: status.dns_verdict(site),
            request: status.request_verdict(site),
            is_monitored: site.is_monitored,
            is_gone: status.index.is_gone(&site.hostname),
            drained_machines: status.drained_machines(site),
            check: site.check.as_deref(),
            muted_until: alerts.and_then(|alerts| alerts.muted_until(&site.hostname)),
            has_destination: alerts.is_some_and(AlertManager::has_destination),
            last_change: status.last_change(site),
            access: status.access(site),
            middlewares: flattened_middlewares(status, site.main_router())
                .map(middleware)
                .collect(),
            traffic: TrafficView::new(status, site),
        }
    }
}

impl<'a> UpstreamView<'a> {
    fn new(status: &StatusEvaluator<'a>, site: &'a Site) -> Self {
        let (service, targets) =
            (service_name(site.main_router()), upstream_targets(status, site.main_router()));
        let settings = status.state.runtime.services.get(&*service).map(|info| &info.service);
        let has_no_upstream =
            service == "noop@internal" || settings.is_some_and(|it| it.answer.is_some());
        let redirect = flattened_middlewares(status, site.main_router())
            .find_map(|(_, it)| it.redirect_target().filter(|_| has_no_upstream));
        let targets = redirect.map_or(targets, |it| vec![it]);
        let kind = match settings.map(|settings| (&settings.files, &settings.answer)) {
            _ if redirect.is_some() => "redirect",
            _ if provider_of(&service) == "internal" => "internal",
            None => "none",
            Some((Some(files), _)) if files.scripts.is_empty() => "files",
            Some((Some(_), _)) => "php",
            Some((_, Some(_))) => "answer",
            Some(_) => "proxy",
        };
        let verdict = status.site_upstream_verdict(site);
        let failing_route = failing_side_route(status, site, &verdict).map(|router| {
            RouterSummary { status: Arc::clone(&verdict), ..RouterSummary::new(status, router) }
        });
        Self {
            kind,
            service,
            target_count: targets.len(),
            targets: targets.into_iter().take(TARGETS_MAX).map(redacted_url).collect(),
            status: verdict,
            failing_route,
        }
    }
}

impl<'a> RouterSummary<'a> {
    pub(crate) fn new(status: &StatusEvaluator<'a>, router: &'a IndexedRouter) -> Self {
        let targets = upstream_targets(status, router);
        Self {
            name: &router.name,
            rule: config::redacted_rule(&router.settings.rule),
            service: service_name(router),
            target_count: targets.len(),
            targets: targets.into_iter().take(TARGETS_MAX).map(redacted_url).collect(),
            status: status.object_verdict(ObjectKind::Routers, &router.name),
        }
    }
}

/// Returns the router that has the problem of a site's upstreams, unless it has the main service.
fn failing_side_route<'a>(
    status: &StatusEvaluator<'a>,
    site: &'a Site,
    verdict: &Verdict,
) -> Option<&'a IndexedRouter> {
    if !verdict.is_problem() || site.routers.len() == 1 {
        return None;
    }
    let is_cause = |router: &&Arc<IndexedRouter>| match &verdict.object {
        Some(object) => {
            let mut balancers = router.service.iter().flat_map(reachable_balancers);
            [&*router.name, &*service_name(router)].contains(&&*object.name)
                || balancers.any(|it| *it.name == *object.name)
        }
        None => status.site_router_verdict(router, site).state >= verdict.state,
    };
    let router = site.routers.iter().filter(|it| it.service.is_some()).find(is_cause)?;
    (service_name(router) != service_name(site.main_router())).then_some(&**router)
}

impl TrafficView {
    fn new(status: &StatusEvaluator<'_>, site: &Site) -> Self {
        let rates = status.site_rates(site);
        Self {
            requests_per_second: round_significant(rates.requests_per_second),
            errors_per_second: round_significant(rates.errors_per_second),
            is_shared: site.routers.iter().any(|router| router.hostnames.len() > 1),
        }
    }
}

fn service_name(router: &IndexedRouter) -> Cow<'_, str> {
    match router.settings.service.as_str() {
        "" => "".into(),
        service => qualify(service, &router.name),
    }
}

/// Returns a router's directory or its server URLs, which may contain credentials.
fn upstream_targets<'a>(status: &StatusEvaluator<'a>, router: &'a IndexedRouter) -> Vec<&'a str> {
    let Some(info) = status.state.runtime.services.get(&*service_name(router)) else {
        return Vec::new();
    };
    match (&info.service.files, &info.service.load_balancer) {
        (Some(files), _) => vec![&files.root],
        (_, Some(balancer)) => balancer.servers.iter().map(|server| &*server.url).collect(),
        _ => {
            let all = router
                .service
                .iter()
                .flat_map(reachable_balancers)
                .filter_map(|it| it.load_balancer());
            all.flat_map(|balancer| &balancer.servers).map(|server| &*server.url).collect()
        }
    }
}

/// Returns a router's middlewares, with the members of a chain in place of the chain.
fn flattened_middlewares<'a>(
    status: &StatusEvaluator<'a>,
    router: &'a IndexedRouter,
) -> impl Iterator<Item = (&'a str, &'a Middleware)> {
    let all = &status.state.runtime.middlewares;
    let found = router.middlewares.iter().filter_map(|it| Some((&**it, &*all.get(it)?.middleware)));
    found.filter(|(_, settings)| settings.chain_members().is_none())
}

fn middleware_type(middleware: &Middleware) -> &str {
    middleware.plugin_name().unwrap_or_else(|| middleware.kind())
}

fn site_url(status: &StatusEvaluator<'_>, site: &Site) -> Option<String> {
    let (state, router) = (status.state, site.main_router());
    let hostname = Some(&site.hostname).filter(|it| !it.contains(['*', ':', '/', '@']))?;
    let (scheme, default) =
        if router.cert_resolver.is_some() { ("https", 443) } else { ("http", 80) };
    let names = state.runtime.routers.get(&router.root_router)?.entry_points.iter();
    let entry_points = names.filter_map(|it| state.static_configuration.entry_points.get(&**it));
    let ports = entry_points.filter_map(|it| Some(it.listen_address().ok()?.port));
    Some(match ports.min_by_key(|port| *port != default).filter(|port| *port != default) {
        Some(port) => format!("{scheme}://{hostname}:{port}/"),
        None => format!("{scheme}://{hostname}/"),
    })
}

const ROUTERS_MAX: usize = 50;
const TARGETS_MAX: usize = 5;
