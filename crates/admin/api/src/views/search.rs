//! Global search across all named objects.

use std::borrow::Cow;

use config::Diagnostic;
use config::static_config::StaticConfiguration;
use routing::compile::RuntimeStatus;
use serde::Serialize;
use util::CompactSort;
use waf_findings::WafStatus;

use super::{certificates, services};
use crate::list_query::ListQuery;

/// A search result.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct SearchResult<'a> {
    kind: &'static str,
    /// Present for routers, services and middlewares.
    #[serde(skip_serializing_if = "Option::is_none")]
    protocol: Option<&'static str>,
    name: Cow<'a, str>,
    /// Distinguishing detail: a rule, an address, or a server's service.
    #[serde(skip_serializing_if = "str::is_empty")]
    text: Cow<'a, str>,
}

/// Searches object names, router rules and server URLs by substring, and WAF findings by
/// request ID. Returns the best few matches of each kind.
pub(crate) fn find<'a>(
    query: &ListQuery,
    runtime: &'a RuntimeStatus,
    configuration: &'a StaticConfiguration,
    diagnostics: &'a [Diagnostic],
) -> Vec<SearchResult<'a>> {
    let mut all = Vec::new();
    let mut add = |some: &mut dyn Iterator<Item = SearchResult<'a>>| {
        let mut some = Vec::from_iter(some);
        some.compact_sort_by_key(|result| relevance_rank(result, query.search()));
        all.extend(some.into_iter().take(RESULTS_PER_KIND_MAX));
    };
    let found = |kind, protocol, name: &'a str, text: &'a str| {
        let text = config::redacted_rule(text);
        query.matches_search(&[name, &text]).then_some(SearchResult {
            kind,
            protocol,
            name: name.into(),
            text,
        })
    };

    let (http, tcp, udp) = (Some("http"), Some("tcp"), Some("udp"));
    let routers = runtime.routers.iter();
    add(&mut routers.filter_map(|(name, info)| found("router", http, name, &info.router.rule)));
    let routers = runtime.tcp_routers.iter();
    add(&mut routers.filter_map(|(name, info)| found("router", tcp, name, &info.settings.rule)));
    add(&mut runtime.udp_routers.keys().filter_map(|name| found("router", udp, name, "")));

    let services = runtime.services.iter();
    add(&mut services.filter_map(|(name, info)| {
        let kind = services::kind(&info.service);
        query.matches_search(&[name]).then(|| SearchResult {
            kind: "service",
            protocol: http,
            name: name.into(),
            text: kind.into(),
        })
    }));
    add(&mut runtime.tcp_services.keys().filter_map(|name| found("service", tcp, name, "")));
    add(&mut runtime.udp_services.keys().filter_map(|name| found("service", udp, name, "")));
    add(&mut runtime.middlewares.keys().filter_map(|name| found("middleware", http, name, "")));
    add(&mut runtime.tcp_middlewares.keys().filter_map(|name| found("middleware", tcp, name, "")));
    add(&mut runtime.middlewares.iter().filter_map(|(name, info)| {
        let is_found = info.exposed_state.find::<WafStatus>()?.recorder.has_request(query.search());
        is_found.then(|| SearchResult {
            kind: "wafRequest",
            protocol: http,
            name: name.into(),
            text: "".into(),
        })
    }));

    let servers = runtime.services.iter().flat_map(|(name, info)| {
        let balancer = info.service.load_balancer.iter();
        balancer.flat_map(|balancer| &balancer.servers).map(move |server| (name, &*server.url))
    });
    add(&mut servers.filter_map(|(name, url)| match_server(query, http, name, url)));

    let servers = runtime.tcp_services.iter().flat_map(|(name, info)| {
        let balancer = info.settings.load_balancer.iter();
        balancer.flat_map(|balancer| &balancer.servers).map(move |server| (name, &*server.address))
    });
    add(&mut servers.filter_map(|(name, address)| match_server(query, tcp, name, address)));
    let servers = runtime.udp_services.iter().flat_map(|(name, info)| {
        let balancer = info.settings.load_balancer.iter();
        balancer.flat_map(|balancer| &balancer.servers).map(move |server| (name, &*server.address))
    });
    add(&mut servers.filter_map(|(name, address)| match_server(query, udp, name, address)));

    let entry_points = configuration.entry_points.iter();
    add(&mut entry_points
        .filter_map(|(name, point)| found("entryPoint", None, name, &point.address)));
    add(&mut certificates::by_fingerprint(runtime).into_values().filter_map(|served| {
        let info = served.info;
        let name = info.server_names.iter().find(|name| certificates::matches_name(query, name))?;
        let text = info.common_name.as_str().into();
        Some(SearchResult { kind: "certificate", protocol: None, name: name.into(), text })
    }));
    add(&mut diagnostics.iter().filter_map(|diagnostic| {
        let text = diagnostic.to_string();
        let is_found = query.matches_search(&[&text]);
        is_found.then(|| SearchResult {
            kind: "diagnostic",
            protocol: None,
            name: text.into(),
            text: diagnostic.code.into(),
        })
    }));
    all
}

/// Orders the results of one kind: the exact name or hostname, then names that start with the
/// search term, then other names, then the rest. Shorter names come first.
fn relevance_rank(result: &SearchResult<'_>, search: &str) -> (u8, usize) {
    let name = result.name.to_lowercase();
    let is_exact = name == search
        || routing::split_name(&name).0 == search
        || result.text.split('`').any(|argument| argument.eq_ignore_ascii_case(search));
    match name.find(search) {
        _ if is_exact => (0, 0),
        Some(0) => (1, name.len()),
        Some(_) => (2, name.len()),
        None => (3, 0),
    }
}

fn match_server<'a>(
    query: &ListQuery,
    protocol: Option<&'static str>,
    service: &'a str,
    address: &'a str,
) -> Option<SearchResult<'a>> {
    // Searching the real URL would reveal its password one character at a time.
    let name = config::redacted_url(address);
    query.matches_search(&[&name]).then_some(SearchResult {
        kind: "server",
        protocol,
        name,
        text: service.into(),
    })
}

/// Maximum results per kind. Beyond that, users should refine the search.
const RESULTS_PER_KIND_MAX: usize = 6;
