//! An index of the routers with access control in all files, to find those of one site.
//!
//! Thousands of routers may share a name with another, so none may cost a scan of all.

use std::collections::{BTreeSet, HashMap};

use super::hostnames::NamedHostnames;
use super::lineage::{Ancestor, lineage};
use super::protocol::Protocol;
use super::resolved_files::{Destination, Destinations, ResolvedFile};

#[derive(Default)]
pub(super) struct GuardedRouters<'a> {
    pub(super) all: Vec<GuardedRouter<'a>>,
    /// Positions by file and destination. `None` lists the routers with a hidden destination.
    by_destination: HashMap<(usize, Option<Destination>), Vec<usize>>,
    /// Positions by hostname. `None` lists the routers that name more than exact hostnames.
    by_hostname: HashMap<Option<String>, Vec<usize>>,
}

pub(super) struct GuardedRouter<'a> {
    pub(super) source: usize,
    pub(super) name: &'a str,
    pub(super) lineage: Vec<Ancestor<'a>>,
    destinations: Destinations,
    hostnames: NamedHostnames,
}

impl GuardedRouter<'_> {
    pub(super) fn may_reach(&self, others: &Destinations) -> bool {
        self.destinations.is_incomplete || !self.destinations.known.is_disjoint(&others.known)
    }

    /// Returns `false` if it has only filters, such as a denylist.
    pub(super) fn has_guard(&self) -> bool {
        self.lineage[0].protection.has_guard()
    }
}

impl<'a> GuardedRouters<'a> {
    /// Searches all files of the resolution that `any_file` belongs to.
    pub(super) fn find(any_file: ResolvedFile<'_, 'a>, protocol: Protocol) -> Self {
        let definitions = &any_file.resolution.definitions;
        let mut found = Self::default();
        for source in 0..definitions.states.len() {
            let file = ResolvedFile { source, ..any_file };
            for name in definitions.names(source, protocol.router) {
                if file.protection_of(protocol, name).restricts_access() {
                    found.insert(file, protocol, name);
                }
            }
        }
        found
    }

    fn insert(&mut self, file: ResolvedFile<'_, 'a>, protocol: Protocol, name: &'a str) {
        let (source, position) = (file.source, self.all.len());
        let lineage = lineage(file, protocol, name);
        let destinations = file.destinations(protocol, lineage[0].router.service);
        let hostnames = hostnames_of(&lineage);
        let known = destinations.known.iter().cloned().map(Some);
        for key in known.chain(destinations.is_incomplete.then_some(None)) {
            self.by_destination.entry((source, key)).or_default().push(position);
        }
        // An overridden router guards no hostname, so a stale file cannot close other sites.
        if file.owner(protocol.router, name) == Some(source) {
            let keys = match hostnames.as_exact() {
                Some(exact) => exact.iter().cloned().map(Some).collect(),
                None => vec![None],
            };
            for key in keys {
                self.by_hostname.entry(key).or_default().push(position);
            }
        }
        self.all.push(GuardedRouter { source, name, lineage, destinations, hostnames });
    }

    /// Returns the positions of a file's routers to a destination, or to a hidden one for `None`.
    pub(super) fn in_file(&self, source: usize, destination: Option<Destination>) -> &[usize] {
        self.by_destination.get(&(source, destination)).map_or(&[], Vec::as_slice)
    }

    /// Returns the positions of the other files' routers that may share a server and a hostname
    /// with a router.
    pub(super) fn beside(
        &self,
        file: ResolvedFile<'_, 'a>,
        protocol: Protocol,
        name: &'a str,
    ) -> BTreeSet<usize> {
        let destinations = file.destinations(protocol, file.router(protocol, name).service);
        let hostnames = hostnames_of(&lineage(file, protocol, name));
        let candidates: Vec<_> = match hostnames.as_exact() {
            Some(exact) => {
                let keys = exact.iter().cloned().map(Some).chain([None]);
                keys.filter_map(|key| self.by_hostname.get(&key)).collect()
            }
            None => self.by_hostname.values().collect(),
        };
        let is_of_site = |&position: &usize| {
            let other = &self.all[position];
            other.source != file.source
                && other.may_reach(&destinations)
                && other.hostnames.may_overlap(&hostnames)
        };
        candidates.into_iter().flatten().copied().filter(is_of_site).collect()
    }
}

/// A child router has the hostnames of its topmost parents.
fn hostnames_of(lineage: &[Ancestor<'_>]) -> NamedHostnames {
    let mut hostnames = NamedHostnames::default();
    for root in lineage.iter().filter(|it| it.parents.is_empty()) {
        hostnames.add(root.router.rule);
    }
    hostnames
}
