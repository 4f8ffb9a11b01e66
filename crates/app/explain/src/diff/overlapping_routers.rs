//! Finds overlapping routers and generates example requests that distinguish them.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use routing::index::IndexedRouter;
use routing::rule::{ExampleRequest, ExampleRequestValues};
use routing::{RouteTarget, RouterIndex};
use rule_language::Rule;

/// The routers of both sides, indexed by host.
pub(super) struct OverlapIndex<'a> {
    router_indexes: (&'a RouterIndex, &'a RouterIndex),
    /// Keyed by names as written in rules: `a.example` and `*.example`.
    by_host: BTreeMap<String, HostRouters<'a>>,
    any_host: HostRouters<'a>,
    /// Exact hostnames, keyed by parent domain.
    hosts_by_parent: BTreeMap<String, Vec<String>>,
    /// One host for each name in the rules, plus one that matches none of them.
    hosts: Vec<String>,
}

#[derive(Default)]
struct HostRouters<'a> {
    routers: Vec<&'a IndexedRouter>,
    /// Computed on first use.
    paths: OnceCell<BTreeSet<Vec<u8>>>,
}

impl<'a> OverlapIndex<'a> {
    pub(super) fn new(router_indexes: (&'a RouterIndex, &'a RouterIndex)) -> Self {
        let mut by_host: BTreeMap<String, HostRouters<'a>> = BTreeMap::new();
        let mut any_host = HostRouters::default();
        for entry in router_indexes.0.entries().chain(router_indexes.1.entries()) {
            match entry.rule.matched_hostnames() {
                None => any_host.routers.push(entry),
                Some(names) => {
                    for name in names {
                        by_host.entry(name).or_default().routers.push(entry);
                    }
                }
            }
        }
        let mut hosts_by_parent: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for name in by_host.keys().filter(|name| !name.starts_with("*.")) {
            if let Some((_, parent)) = name.split_once('.') {
                hosts_by_parent.entry(parent.to_owned()).or_default().push(name.clone());
            }
        }
        let mut hosts = ExampleRequestValues::from_rules(
            any_host.routers.iter().flat_map(|entry| collect_rules(entry)),
        )
        .hosts();
        hosts.extend(by_host.keys().map(|name| example_host(name)));
        let mut seen = BTreeSet::new();
        hosts.retain(|host| seen.insert(host.clone()));
        Self { router_indexes, by_host, any_host, hosts_by_parent, hosts }
    }

    /// Returns requests that a router may match, one for each case that the routers can
    /// distinguish.
    pub(super) fn examples(&self, entry: &IndexedRouter) -> impl Iterator<Item = ExampleRequest> {
        let places = self.candidate_hosts(entry).flat_map(move |host| {
            let paths = self.candidate_paths(entry, &host);
            paths.into_iter().map(move |path| (host.clone(), path))
        });
        places.flat_map(|(host, path)| self.examples_for_path(&host, &path))
    }

    /// Returns the requests for one host and path that the routers can distinguish.
    pub(super) fn examples_for_path(
        &self,
        host: &str,
        path: &[u8],
    ) -> impl Iterator<Item = ExampleRequest> + use<> {
        let near = [self.router_indexes.0, self.router_indexes.1]
            .map(|index| index.candidate_routers(host, path));
        ExampleRequestValues::from_rules(near.into_iter().flatten().flat_map(collect_rules))
            .examples_for_path(host, path)
    }

    /// Returns `true` if the router gets this request on either side.
    pub(super) fn is_routed_to(&self, entry: &IndexedRouter, example: &ExampleRequest) -> bool {
        let Some(request) = example.to_request() else { return false };
        let connection = example.build_connection_info(&"".into());
        [self.router_indexes.0, self.router_indexes.1].iter().any(|index| {
            index.find(&request, &connection).is_some_and(|route| Arc::ptr_eq(route, &entry.route))
        })
    }

    /// Returns the hosts that a router may match, starting with those in its rule.
    pub(super) fn candidate_hosts(&self, entry: &IndexedRouter) -> impl Iterator<Item = String> {
        let (own, others): (Vec<String>, Vec<&[String]>) = match entry.rule.matched_hostnames() {
            None => {
                (ExampleRequestValues::from_rules(collect_rules(entry)).hosts(), vec![&self.hosts])
            }
            Some(names) => {
                let parents = names.iter().filter_map(|name| name.strip_prefix("*."));
                let below = parents.filter_map(|parent| self.hosts_by_parent.get(parent));
                (
                    names.iter().map(|name| example_host(name)).collect(),
                    below.map(|it| &**it).collect(),
                )
            }
        };
        // Lazy, because there may be thousands and the first few often suffice.
        let named = own.clone();
        let others = others.into_iter().flatten().filter(move |host| !named.contains(host));
        own.into_iter().chain(others.cloned())
    }

    /// Returns the paths that distinguish routers for `host` and that `entry` may match, starting
    /// with its own.
    pub(super) fn candidate_paths(&self, entry: &IndexedRouter, host: &str) -> Vec<Vec<u8>> {
        let mut paths = distinguishing_paths(entry);
        // There may be thousands of paths, so check only those with a prefix that the rule
        // requires.
        let beginnings = entry.rule.path_prefixes();
        let beginnings: Vec<String> = match beginnings {
            None => vec![String::new()],
            Some(all) => all.into_iter().map(|beginning| beginning.text).collect(),
        };
        for group in self.routers_for_host(host) {
            paths.extend(beginnings.iter().flat_map(|text| group.paths_with_prefix(text)).cloned());
        }
        let mut seen = BTreeSet::new();
        paths.retain(|path| entry.rule.may_match(host, path) && seen.insert(path.clone()));
        paths
    }

    fn routers_for_host(&self, host: &str) -> impl Iterator<Item = &HostRouters<'a>> {
        let parent = host.split_once('.').map_or("", |(_, parent)| parent);
        let named = [self.by_host.get(host), self.by_host.get(&format!("*.{parent}"))];
        named.into_iter().flatten().chain([&self.any_host])
    }
}

impl HostRouters<'_> {
    fn paths_with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Vec<u8>> {
        let paths = self
            .paths
            .get_or_init(|| self.routers.iter().flat_map(|it| distinguishing_paths(it)).collect());
        let from = (Bound::Included(prefix.as_bytes()), Bound::Unbounded);
        paths.range::<[u8], _>(from).take_while(move |path| path.starts_with(prefix.as_bytes()))
    }
}

/// Returns the paths that a router and its child routers distinguish.
fn distinguishing_paths(entry: &IndexedRouter) -> Vec<Vec<u8>> {
    let mut paths = ExampleRequestValues::from_rules([&*entry.rule]).paths();
    if let RouteTarget::Children(index) = &entry.route.target {
        // A prefix may be stripped before the child routers run.
        let inner: Vec<Vec<u8>> = index.entries().flat_map(distinguishing_paths).collect();
        let whole = paths.iter().filter(|path| !path.ends_with(b"/"));
        let whole = whole.flat_map(|path| inner.iter().map(move |rest| [&**path, rest].concat()));
        let whole: Vec<Vec<u8>> =
            whole.take(JOINED_PATHS_MAX.saturating_sub(inner.len())).collect();
        paths.extend(inner.into_iter().chain(whole));
    }
    paths
}

/// Returns the rules of a router and its descendants.
fn collect_rules(entry: &IndexedRouter) -> Vec<&Rule> {
    let mut rules = vec![&*entry.rule];
    if let RouteTarget::Children(index) = &entry.route.target {
        rules.extend(index.entries().flat_map(self::collect_rules));
    }
    rules
}

/// Returns a concrete host that matches a name from a rule.
fn example_host(name: &str) -> String {
    name.replacen('*', "any", 1)
}

/// Limit on joined parent and child paths, whose number multiplies with each level of routers.
const JOINED_PATHS_MAX: usize = 4096;
