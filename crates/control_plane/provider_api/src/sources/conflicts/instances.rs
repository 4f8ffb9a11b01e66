//! Tells which sources are instances of one service, and puts them in order of precedence.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;

use super::definitions::{content, defined_names};
use super::protocol::{HTTP, PROTOCOLS, TCP};
use crate::sources::SourceState;
use crate::{ServiceIdentity, WITHOUT_ADDRESS_SUFFIX};

/// The sources of one delivery, before their conflicts are resolved.
#[derive(Debug, PartialEq)]
pub(in crate::sources) struct ReplicaSources {
    pub(in crate::sources) states: Vec<SourceState>,
    pub(in crate::sources) service_names: HashMap<Arc<str>, String>,
    pub(in crate::sources) hosts: HashMap<Arc<str>, String>,
    pub(in crate::sources) silent_hosts: HashSet<String>,
    pub(in crate::sources) stopping: HashSet<Arc<str>>,
}

/// A container, task or catalog entry.
pub(super) struct Instance<'a> {
    pub(super) state: &'a SourceState,
    pub(super) identity: Arc<ServiceIdentity>,
    /// A number that the instances of one service share.
    pub(super) service: usize,
    /// A number that the instances share whose routers and services are versions of each other.
    /// Unlike `service`, it tells namesakes on different hosts apart, and one rule on different
    /// entry points.
    pub(super) replica_set: usize,
    pub(super) host: Option<&'a String>,
    pub(super) is_stopping: bool,
}

/// Returns the sources in order of precedence.
pub(super) fn list_instances(sources: &ReplicaSources) -> Vec<Instance<'_>> {
    let (mut services, mut replica_sets) = (Groups::new(), Groups::new());
    let mut instances = Vec::new();
    for (position, state) in sources.states.iter().enumerate() {
        let name = sources.service_names.get(&state.name).map_or(&*state.name, String::as_str);
        let host = sources.hosts.get(&state.name);
        let site = describe_site(state);
        let known_site = Some(site.clone()).filter(|site| !site.is_empty());
        let placed_site = known_site.clone().map(|site| (site, list_entry_points(state)));
        instances.push(Instance {
            state,
            identity: Arc::new(ServiceIdentity { name: name.to_owned(), site }),
            service: services.join(position, name, known_site),
            replica_set: replica_sets.join(position, (host, name), placed_site),
            host,
            is_stopping: sources.stopping.contains(&state.name),
        });
    }
    // An instance that is down must not keep its successor out of their load balancer.
    let is_up = |instance: &Instance<'_>| {
        let objects = &content(instance.state).configuration;
        [HTTP, TCP].iter().any(|protocol| protocol.has_servers(objects))
    };
    let running = instances.iter().filter(|instance| is_up(instance));
    let running: HashSet<usize> = running.map(|instance| instance.service).collect();
    instances.sort_by_cached_key(|instance| {
        let yields = !is_up(instance)
            && (running.contains(&instance.service) || lacks_address(instance.state));
        (instance.is_stopping, yields)
    });
    instances
}

/// Returns `true` if a source's routers have no server to lead to. Such a source must not take
/// their names from another: it is often a worker that shares the labels of its web server.
fn lacks_address(state: &SourceState) -> bool {
    PROTOCOLS.into_iter().any(|protocol| {
        let mut routers = defined_names(state, protocol.router).into_iter();
        routers.any(|it| protocol.router_view(state, it).service.ends_with(WITHOUT_ADDRESS_SUFFIX))
    })
}

/// Numbers the groups of instances that have the same name or the same site.
struct Groups<Name, Site> {
    by_name: HashMap<Name, usize>,
    by_site: HashMap<Site, usize>,
}

impl<Name: Eq + Hash, Site: Eq + Hash> Groups<Name, Site> {
    fn new() -> Self {
        Self { by_name: HashMap::new(), by_site: HashMap::new() }
    }

    /// Returns the position of the group's first instance.
    fn join(&mut self, position: usize, name: Name, site: Option<Site>) -> usize {
        let of_site = site.as_ref().and_then(|site| self.by_site.get(site)).copied();
        let group = *self.by_name.entry(name).or_insert(of_site.unwrap_or(position));
        if let Some(site) = site {
            self.by_site.entry(site).or_insert(group);
        }
        group
    }
}

fn describe_site(state: &SourceState) -> Vec<(ConfigObjectKind, String, String)> {
    let mut site = Vec::new();
    for protocol in PROTOCOLS {
        for name in defined_names(state, protocol.router) {
            let rule = protocol.router_view(state, name).rule;
            site.push((protocol.router, name.to_owned(), rule.to_owned()));
        }
    }
    if !site.is_empty() {
        for protocol in PROTOCOLS {
            let names = defined_names(state, protocol.service).into_iter();
            site.extend(names.map(|name| (protocol.service, name.to_owned(), String::new())));
        }
    }
    site.sort();
    site
}

/// Returns each router with each of its entry points.
fn list_entry_points(state: &SourceState) -> Vec<(&str, &String)> {
    let mut pairs = Vec::new();
    for protocol in PROTOCOLS {
        for name in defined_names(state, protocol.router) {
            let entry_points = protocol.router_view(state, name).entry_points;
            pairs.extend(entry_points.iter().map(|entry_point| (name, entry_point)));
        }
    }
    pairs.sort();
    pairs
}
