//! An index of the routers with access control in all files, to find those that a copy bypasses.
//!
//! Thousands of routers may share a name with another, so none may cost a scan of all. They are
//! listed by site and destination, and those with the same access control are compared only once.

use std::collections::{BTreeMap, HashMap};

use config::protection::Protection;

use super::hostnames::{NamedHostnames, enclosing_wildcards, ignores_hostname};
use super::lineage::{Ancestor, lineage};
use super::protocol::Protocol;
use super::resolved_files::{Destination, Destinations, ResolvedFile};

pub(super) struct GuardedRouters<'a> {
    protocol: Protocol,
    protections: Protections,
    /// The destination `None` lists the routers that have a hidden one, or none.
    listings: HashMap<Site, HashMap<Option<Destination>, Listing<'a>>>,
}

#[derive(Clone, Copy)]
pub(super) struct GuardedRouter<'a> {
    pub(super) source: usize,
    pub(super) name: &'a str,
    /// Otherwise it has only filters, such as a denylist.
    has_guard: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Site {
    File(usize),
    /// The routers that name this hostname or wildcard.
    Hostname(String),
    /// The routers that name anything below this wildcard.
    Below(String),
}

#[derive(Default)]
struct Listing<'a> {
    /// By the number of their protection.
    routers: BTreeMap<usize, Vec<GuardedRouter<'a>>>,
    /// By the file of a copy.
    searches: HashMap<usize, Search<'a>>,
}

/// How far a listing has been searched for routers that one file has no version of.
#[derive(Default)]
struct Search<'a> {
    next_protection: usize,
    /// One router for each protection.
    unreplaced: Vec<(usize, GuardedRouter<'a>)>,
}

/// Numbers the distinct protections.
#[derive(Default)]
struct Protections {
    all: Vec<Protection>,
    /// The last one whose checks had these names. In another file, they may mean other checks.
    last_by_names: HashMap<Vec<String>, usize>,
}

impl<'a> GuardedRouters<'a> {
    /// Searches all files of the resolution that `any_file` belongs to.
    pub(super) fn find(any_file: ResolvedFile<'_, 'a>, protocol: Protocol) -> Self {
        let definitions = &any_file.resolution.definitions;
        let mut found =
            Self { protocol, protections: Protections::default(), listings: HashMap::new() };
        for source in 0..definitions.states.len() {
            let file = ResolvedFile { source, ..any_file };
            for name in definitions.names(source, protocol.router) {
                if file.protection_of(protocol, name).restricts_access() {
                    found.insert(file, name);
                }
            }
        }
        found
    }

    fn insert(&mut self, file: ResolvedFile<'_, 'a>, name: &'a str) {
        let lineage = lineage(file, self.protocol, name);
        let has_guard = lineage[0].protection.has_guard();
        let router = GuardedRouter { source: file.source, name, has_guard };
        let destinations = file.destinations(self.protocol, lineage[0].router.service);
        let mut sites = vec![Site::File(file.source)];
        // A block that ignores the hostname applies to the copy too, and belongs to no other file.
        let is_shared_block =
            destinations.is_empty() && lineage.iter().all(|it| ignores_hostname(it.router.rule));
        let hostnames = if is_shared_block { Vec::new() } else { hostnames_of(&lineage) };
        for hostname in hostnames {
            sites.extend(enclosing_wildcards(&hostname).map(Site::Below));
            sites.push(Site::Hostname(hostname));
        }
        let checks = lineage.into_iter().flat_map(|it| it.protection.checks).collect();
        let protection = self.protections.number(Protection { checks });
        let may_guard_any = destinations.is_incomplete || destinations.is_empty();
        for site in sites {
            let listings = self.listings.entry(site).or_default();
            let known = destinations.known.iter().cloned().map(Some);
            for destination in known.chain(may_guard_any.then_some(None)) {
                let listing = listings.entry(destination).or_default();
                listing.routers.entry(protection).or_default().push(router);
            }
        }
    }

    /// Returns a router to one of `destinations` whose protection `is_lacking`, and that the file
    /// `copy` has no version of. It is in the file `original`, or may share a hostname with the
    /// first router of `original_lineage`.
    pub(super) fn find_bypassed(
        &mut self,
        (original, original_lineage): (usize, &[Ancestor<'_>]),
        copy: ResolvedFile<'_, 'a>,
        destinations: &Destinations,
        is_lacking: impl Fn(&Protection) -> bool,
    ) -> Option<GuardedRouter<'a>> {
        let mut sites = vec![Site::File(original)];
        for hostname in hostnames_of(original_lineage) {
            sites.extend(enclosing_wildcards(&hostname).map(Site::Hostname));
            sites.extend([Site::Hostname(hostname.clone()), Site::Below(hostname)]);
        }
        let keys = Vec::from_iter(destinations.known.iter().cloned().map(Some).chain([None]));
        let is_lacking = |number: usize| is_lacking(&self.protections.all[number]);
        sites.iter().find_map(|site| {
            let listings = self.listings.get_mut(site)?;
            keys.iter().find_map(|key| {
                listings.get_mut(key)?.find_unreplaced(copy, self.protocol, is_lacking)
            })
        })
    }
}

impl<'a> Listing<'a> {
    /// Continues the search of the file's earlier routers, so that it reads each router only once.
    fn find_unreplaced(
        &mut self,
        copy: ResolvedFile<'_, 'a>,
        protocol: Protocol,
        is_lacking: impl Fn(usize) -> bool,
    ) -> Option<GuardedRouter<'a>> {
        let search = self.searches.entry(copy.source).or_default();
        if let Some(&(_, router)) = search.unreplaced.iter().find(|(it, _)| is_lacking(*it)) {
            return Some(router);
        }
        for (&protection, routers) in self.routers.range(search.next_protection..) {
            search.next_protection = protection + 1;
            if let Some(&router) = routers.iter().find(|it| !it.has_version_in(copy, protocol)) {
                search.unreplaced.push((protection, router));
                if is_lacking(protection) {
                    return Some(router);
                }
            }
        }
        None
    }
}

impl GuardedRouter<'_> {
    /// Returns `true` if a copy has its own router in place of this one. One that is ignored leaves
    /// its path to the copy, and a filter does not replace a guard.
    fn has_version_in(&self, copy: ResolvedFile<'_, '_>, protocol: Protocol) -> bool {
        if copy.owner(protocol.router, self.name) != Some(copy.source) {
            return false;
        }
        let own = copy.protection_of(protocol, self.name);
        if self.has_guard { own.has_guard() } else { own.restricts_access() }
    }
}

impl Protections {
    fn number(&mut self, protection: Protection) -> usize {
        let names = protection.checks.iter().map(|check| check.name.clone()).collect();
        let is_same =
            |other: &Protection| other.includes(&protection) && protection.includes(other);
        let last = self.last_by_names.entry(names).or_insert(self.all.len());
        if !self.all.get(*last).is_some_and(is_same) {
            *last = self.all.len();
            self.all.push(protection);
        }
        *last
    }
}

/// A child router has the hostnames of its topmost parents.
fn hostnames_of(lineage: &[Ancestor<'_>]) -> Vec<String> {
    let mut hostnames = NamedHostnames::default();
    for root in lineage.iter().filter(|it| it.parents.is_empty()) {
        hostnames.add(root.router.rule);
    }
    hostnames.into_patterns()
}
