//! Finds the hostnames that a TCP router takes from their HTTP routers, or gives back.

use std::collections::BTreeSet;
use std::net::IpAddr;

use proxy::EntryPointSettings;
use routing::rule::ExampleRequestValues;
use routing::{EntryPointRoutes, RouterIndex};
use rule_language::SyntaxTree;
use util::IpRange;

use super::{ChangeKind, RoutingChange};
use crate::ExplainRequest;
use crate::layer4::intercepting_router;

/// Returns a change for each hostname and scheme whose connections only one side routes by TCP.
pub(super) fn compare(
    sides: [&EntryPointRoutes; 2],
    entry_point: &EntryPointSettings,
) -> Vec<RoutingChange> {
    let routers =
        || sides.into_iter().flat_map(|it| it.tcp.routers(false).chain(it.tcp.routers(true)));
    let server_names: Vec<String> = routers().flat_map(|it| it.rule.certificate_names()).collect();
    // The first address of each range in a `ClientIP` matcher.
    let rules = Vec::from_iter(routers().filter_map(|it| SyntaxTree::parse(it.rule.text())));
    let matchers = rules.iter().flat_map(SyntaxTree::matchers).filter(|it| it.tests_address());
    let ranges =
        matchers.flat_map(|it| it.text_arguments()).filter_map(|it| IpRange::parse_strict(&it));
    let ranges: BTreeSet<IpAddr> = ranges.map(|range| range.first()).collect();
    let default_client = ExplainRequest::default().client_ip().ok();
    let clients: Vec<IpAddr> = default_client.into_iter().chain(ranges).take(CLIENTS_MAX).collect();
    let mut changes = Vec::new();
    for (scheme, default_port, is_tls) in [("http", 80, false), ("https", 443, true)] {
        let indexes = sides.map(|it| if is_tls { &it.https } else { &it.http });
        let port = Some(entry_point.address.port()).filter(|port| *port != default_port);
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        for host in served_hosts(indexes, &server_names) {
            let mut outcomes = clients.iter().map(|client| {
                (
                    *client,
                    sides.map(|it| intercepting_router(it, *client, is_tls.then_some(&*host))),
                )
            });
            let found = outcomes.find(|(_, [was, is])| was.is_some() != is.is_some());
            let Some((client, takers)) = found else { continue };
            let (kind, verb) = match takers[1] {
                Some(_) => (ChangeKind::NoLongerServed, "takes"),
                None => (ChangeKind::NowServed, "no longer takes"),
            };
            let router = takers[0].or(takers[1]).unwrap_or_default();
            let [was, is] = takers.map(|taker| match taker {
                Some(name) => format!("TCP router {name}"),
                None => format!("the {} routers of {host}", scheme.to_uppercase()),
            });
            let request = ExplainRequest {
                url: format!("{scheme}://{host}{port}/"),
                from: (Some(client) != default_client).then(|| client.to_string()),
                entry_point: Some(entry_point.name.to_string()),
                ..ExplainRequest::default()
            };
            let causes = vec![format!("TCP router {router:?} {verb} the connection")];
            changes.push(RoutingChange::new(kind, causes, request, was, is));
        }
    }
    changes
}

/// Returns examples of the hosts that have HTTP routers on both sides.
fn served_hosts(indexes: [&RouterIndex; 2], server_names: &[String]) -> BTreeSet<String> {
    let named = indexes[0].entries().flat_map(|entry| {
        let examples = || ExampleRequestValues::from_rules([&*entry.rule]).hosts();
        entry.rule.matched_hostnames().unwrap_or_else(examples)
    });
    let hosts = named.chain(server_names.iter().cloned()).map(|name| name.replacen('*', "any", 1));
    hosts.filter(|host| indexes.iter().all(|index| index.may_match_host(host))).collect()
}

const CLIENTS_MAX: usize = 16;
