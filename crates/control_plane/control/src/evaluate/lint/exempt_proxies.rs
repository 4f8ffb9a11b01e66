//! Lints for a `ClientIP` exemption or an IP allowlist that also admits a trusted proxy.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::decode_dynamic::ConfigObjectKind;
use config::protection::RouterView;
use config::static_config::EntryPoint;
use routing::RouterIndex;
use routing::index::IndexedRouter;
use routing::rule::{ExampleRequest, ExampleRequestValues, RequestMatching};
use rule_language::Rule;
use util::{IpRange, is_private_address};

use super::middleware_chains::ChainMember;
use super::routers::all_indexes;
use super::{Linter, router_id};
use crate::aggregate::ObjectId;
use crate::guards::{EXTERNAL_CLIENTS, Guard, GuardLookup};

impl Linter<'_> {
    pub(super) fn check_exempt_proxies(&mut self) {
        let mut reported = BTreeSet::new();
        for (entry_point, settings) in &self.static_configuration.entry_points {
            let proxies = trusted_proxies(settings);
            let routes = self.evaluated.compiled.snapshot.entry_points.get(entry_point.as_str());
            let Some(routes) = routes.filter(|_| !proxies.is_empty()) else { continue };
            for index in all_indexes(routes) {
                for entry in index.entries() {
                    let Some((proxy, guard)) = self.find_exempt_proxy(index, entry, &proxies)
                    else {
                        continue;
                    };
                    let name = self.merged.configured_name(&entry.route.name);
                    if reported.insert(name) {
                        let (effect, hint) = describe_effect(&entry.rule, proxy, settings);
                        let message = format!(
                            "the exemption from {:?} contains {proxy}, a trusted proxy of entry \
                             point {entry_point:?}, so {effect}",
                            guard.name
                        );
                        self.report("exempt-proxy", &router_id(name), "rule", message, hint);
                    }
                }
            }
        }
    }

    /// Reports allowlists that check a trusted proxy's address in place of its visitors'.
    pub(super) fn check_allowed_proxies(&mut self) {
        let mut reported = BTreeSet::new();
        for (entry_point, settings) in &self.static_configuration.entry_points {
            let proxies = proxies_seen_as_clients(settings);
            if proxies.is_empty() {
                continue;
            }
            for (router, info) in &self.runtime.routers {
                if !info.entry_points.iter().any(|it| **it == **entry_point) {
                    continue;
                }
                for stage in self.router_chain(router, &info.router) {
                    if self.built_in_settings(&stage).replaces_client_ip() {
                        break;
                    }
                    let Some(proxy) = find_allowed_proxy(&stage, &proxies) else { continue };
                    if reported.insert(stage.name.clone()) {
                        let message = format!(
                            "allows {proxy}, a trusted proxy of entry point {entry_point:?}, and so \
                             all visitors of that proxy"
                        );
                        let hint = "to check the visitor's address, add the proxy to the entry \
                                    point's clientAddress.trustedIPs";
                        let id = ObjectId::new(ConfigObjectKind::Middleware, stage.name);
                        self.report("exempt-proxy", &id, "", message, hint);
                    }
                }
            }
        }
    }

    /// Finds a guard that a request passes from the internet but, due to this router's rule, not
    /// from a proxy's address.
    fn find_exempt_proxy(
        &self,
        index: &RouterIndex,
        entry: &IndexedRouter,
        proxies: &[IpRange],
    ) -> Option<(IpAddr, Guard)> {
        if !self
            .merged
            .configuration
            .http
            .routers
            .get(&*entry.route.name)
            .is_some_and(|it| RouterView::from(&**it).limits_client_addresses())
        {
            return None;
        }
        let values = ExampleRequestValues::from_rules([&*entry.rule]);
        // Two overlapping ranges share an end of the narrower one.
        let mut addresses: BTreeSet<IpAddr> =
            values.examples_for_path("", b"/").take(EXAMPLES_MAX).map(|it| it.client_ip).collect();
        addresses.retain(|address| proxies.iter().any(|range| range.contains(*address)));
        addresses.extend(proxies.iter().map(IpRange::first));
        examples(index, entry).find_map(|external| {
            let matches_external = entry.rule.matches_example(&external);
            addresses.iter().find_map(|&client_ip| {
                let proxied = ExampleRequest { client_ip, ..external.clone() };
                if entry.rule.matches_example(&proxied) == matches_external {
                    return None;
                }
                let kept = self.guards_for(index, &proxied)?;
                let mut guards = self.guards_for(index, &external)?.into_iter();
                // To deny all clients but a proxy is a common way to hide an origin.
                let skipped = guards.find(|it| !it.denies_all_clients() && !it.is_among(&kept))?;
                Some((client_ip, skipped))
            })
        })
    }

    fn guards_for(&self, index: &RouterIndex, example: &ExampleRequest) -> Option<Vec<Guard>> {
        let route =
            index.find(&example.to_request()?, &example.build_connection_info(&"".into()))?;
        let router = self.merged.configuration.http.routers.get(&*route.name)?;
        let lookup = GuardLookup::new(self.evaluated, self.static_configuration);
        Some(lookup.http_guards(&route.name, router))
    }
}

/// Returns what becomes of an exempt proxy's visitors, and the hint.
fn describe_effect(
    rule: &Rule,
    proxy: IpAddr,
    entry_point: &EntryPoint,
) -> (&'static str, &'static str) {
    let mut trusted = entry_point.forwarded_headers.trusted_ips.iter();
    let names_visitors =
        trusted.any(|it| IpRange::parse_strict(it).is_some_and(|it| it.contains(proxy)));
    match names_visitors
        && util::is_private_address(proxy)
        && rule.tests_client_ip()
        && !rule.lists_address(proxy)
    {
        true => (
            "ClientIP judges the client that this proxy names, and exempts a request that names none",
            "leave the proxy's address out of the exempt networks; if it does the login itself, use PeerIP",
        ),
        false => (
            "that proxy's visitors may be exempt too",
            "leave the proxy's address out of the exempt networks",
        ),
    }
}

/// Returns requests from the internet for a router and for those that it competes with.
fn examples<'a>(
    index: &'a RouterIndex,
    entry: &'a IndexedRouter,
) -> impl Iterator<Item = ExampleRequest> {
    let neighbors: Vec<&IndexedRouter> = match entry.rule.matched_hostnames() {
        Some(hosts) => {
            hosts.iter().flat_map(|host| index.routers_for_host(host, NEIGHBORS_MAX)).collect()
        }
        None => index.entries().take(NEIGHBORS_MAX).collect(),
    };
    let pairs = neighbors.into_iter().map(move |other| [&*entry.rule, &*other.rule]);
    pairs
        .flat_map(|rules| ExampleRequestValues::from_rules(rules).examples().take(EXAMPLES_MAX))
        .filter(ExampleRequest::has_default_client)
        .map(|example| ExampleRequest { client_ip: EXTERNAL_CLIENTS[0], ..example })
        .take(EXAMPLES_MAX)
}

/// Returns the addresses of a private proxy that an allowlist admits. A list of nothing but the
/// single addresses of proxies is meant to admit them: it locks a site to its load balancer.
fn find_allowed_proxy(stage: &ChainMember<'_>, proxies: &[IpRange]) -> Option<IpRange> {
    let allowed = stage.settings.allowed_ranges()?;
    let is_one_proxy = |range: &IpRange| {
        range.first() == range.last() && proxies.iter().any(|it| it.covers(range))
    };
    if allowed.iter().all(is_one_proxy) {
        return None;
    }
    let pairs = allowed.iter().flat_map(|range| proxies.iter().map(move |proxy| (*range, *proxy)));
    pairs
        .filter(|(range, proxy)| range.overlaps(proxy) && is_private_address(range.first()))
        .map(|(range, proxy)| if range.covers(&proxy) { proxy } else { range })
        .next()
}

pub(super) fn trusted_proxies(entry_point: &EntryPoint) -> Vec<IpRange> {
    let forwarded = &entry_point.forwarded_headers;
    let mut proxies = parse_ranges(&forwarded.trusted_ips, &forwarded.trusted_lists);
    proxies.extend(proxies_that_name_clients(entry_point));
    proxies
}

/// Returns the proxies whose own address is replaced by that of their client.
fn proxies_that_name_clients(entry_point: &EntryPoint) -> Vec<IpRange> {
    let client_address = entry_point.client_address.iter();
    let proxy_protocol = entry_point.proxy_protocol.iter();
    let sections = client_address
        .map(|it| (&it.trusted_ips, &it.trusted_lists))
        .chain(proxy_protocol.map(|it| (&it.trusted_ips, &it.trusted_lists)));
    sections.flat_map(|(ranges, lists)| parse_ranges(ranges, lists)).collect()
}

/// Returns the trusted proxies whose own address counts as the client IP.
fn proxies_seen_as_clients(entry_point: &EntryPoint) -> Vec<IpRange> {
    if entry_point.client_address.as_ref().is_some_and(|it| it.insecure)
        || entry_point.proxy_protocol.as_ref().is_some_and(|it| it.insecure)
    {
        return Vec::new();
    }
    let replaced = proxies_that_name_clients(entry_point);
    let mut proxies = trusted_proxies(entry_point);
    proxies.retain(|proxy| !replaced.iter().any(|it| it.covers(proxy)));
    proxies
}

/// Returns `ranges`, and a sample of the entries of the address lists `lists`.
fn parse_ranges(ranges: &[String], lists: &[String]) -> Vec<IpRange> {
    let listed = exchange::AddressLists::new(lists).sample_entries(LIST_ENTRIES_MAX);
    ranges.iter().filter_map(|range| IpRange::parse_strict(range)).chain(listed).collect()
}

const NEIGHBORS_MAX: usize = 100;
const EXAMPLES_MAX: usize = 1000;
const LIST_ENTRIES_MAX: usize = 32;
