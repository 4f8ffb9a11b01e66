//! Finds the routers that would publish the servers of an earlier namesake without its guards.
//!
//! A backup of a file may have an old hostname, and no login yet. Such a router is closed, and not
//! ignored, because it may itself keep clients from a path of a wider router.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, HashSet};

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::protection::Protection;

use super::definitions::SharedName;
use super::hostnames::NamedHostnames;
use super::lineage::{Ancestor, is_always_passed, lineage};
use super::protocol::Protocol;
use super::resolution::Resolution;
use super::resolved_files::{Destination, Destinations, ResolvedFile};

pub(super) struct StaleCopySearch<'r, 'a> {
    resolution: &'r Resolution<'a>,
    consulted: &'r RefCell<HashSet<(Kind, String)>>,
    /// The guarded routers of all files by kind, once they were needed.
    guarded_routers: HashMap<Kind, Vec<GuardedRouter<'a>>>,
    /// The positions of those that belong to the site of a router, by its kind, file and name.
    site_guards: HashMap<(Kind, usize, &'a str), Vec<usize>>,
}

/// A router with access control.
struct GuardedRouter<'a> {
    source: usize,
    name: &'a str,
    /// Otherwise it has only filters, such as a denylist.
    has_guard: bool,
    destinations: Destinations,
}

impl GuardedRouter<'_> {
    fn may_reach(&self, others: &Destinations) -> bool {
        self.destinations.is_incomplete || !self.destinations.known.is_disjoint(&others.known)
    }
}

/// A router that must not serve.
pub(super) struct StaleCopy<'a> {
    pub(super) source: usize,
    /// The file and the name of the router whose access control it lacks.
    pub(super) bypassed: (usize, &'a str),
}

impl<'r, 'a> StaleCopySearch<'r, 'a> {
    pub(super) fn new(
        resolution: &'r Resolution<'a>,
        consulted: &'r RefCell<HashSet<(Kind, String)>>,
    ) -> Self {
        Self { resolution, consulted, guarded_routers: HashMap::new(), site_guards: HashMap::new() }
    }

    /// Returns `true` if a new router in any file could change the results so far.
    pub(super) fn has_read_all_routers(&self) -> bool {
        !self.guarded_routers.is_empty()
    }

    /// Compares each renamed router with the first one of its name that has the same server.
    pub(super) fn find(
        &mut self,
        protocol: Protocol,
        shared: &SharedName<'a>,
    ) -> Vec<StaleCopy<'a>> {
        let (mut first_users, mut copies) = (HashMap::new(), Vec::new());
        for &source in &shared.sources {
            if source != shared.sources[0] && !self.resolution.is_renamed(source, shared) {
                continue;
            }
            let file = self.file(source);
            let router = file.router(protocol, shared.name);
            // A parent has no servers. Its children are compared, with its guards.
            if router.service.is_empty() && !router.is_unreadable {
                continue;
            }
            let own = file.destinations(protocol, router.service);
            let originals = own.known.iter().filter_map(|it| first_users.get(it).copied());
            let bypassed = BTreeSet::from_iter(originals).into_iter().find_map(|original| {
                self.find_bypassed(protocol, shared.name, (original, source), &own)
            });
            copies.extend(bypassed.map(|bypassed| StaleCopy { source, bypassed }));
            let presumed = own.is_incomplete.then(|| self.presume_destinations(protocol, source));
            for destination in own.known.into_iter().chain(presumed.into_iter().flatten()) {
                first_users.entry(destination).or_insert(source);
            }
        }
        copies
    }

    /// Returns a router whose access control the router `name` of `copy` lacks: its namesake in
    /// `original`, or another of that site, such as a login for a path.
    fn find_bypassed(
        &mut self,
        protocol: Protocol,
        name: &'a str,
        (original, copy): (usize, usize),
        destinations: &Destinations,
    ) -> Option<(usize, &'a str)> {
        let (original, copy) = (self.file(original), self.file(copy));
        let own = lineage(copy, protocol, name);
        let has_checks = |other: &Ancestor<'_>| {
            other.protection.checks.iter().all(|check| {
                let wanted = Protection { checks: vec![check.clone()] };
                is_always_passed(&own, |it| it.protection.includes(&wanted))
            })
        };
        let has_limits = |other: &Ancestor<'_>| {
            is_always_passed(&own, |it| it.router.keeps_client_limits_of(&other.router))
        };
        if !lineage(original, protocol, name).iter().all(|it| has_checks(it) && has_limits(it)) {
            return Some((original.source, name));
        }
        let guarded = self
            .guarded_routers
            .entry(protocol.router)
            .or_insert_with(|| find_guarded_routers(original, protocol));
        let site_guards = self
            .site_guards
            .entry((protocol.router, original.source, name))
            .or_insert_with(|| select_site_guards(guarded, original, protocol, name));
        // One that is ignored leaves its path to the copy. A filter does not replace a guard.
        let has_own_version = |other: &GuardedRouter<'a>| {
            copy.owner(protocol.router, other.name) == Some(copy.source) && {
                let own = copy.protection_of(protocol, other.name);
                if other.has_guard { own.has_guard() } else { own.restricts_access() }
            }
        };
        let is_bypassed = |other: &&GuardedRouter<'a>| {
            let file = ResolvedFile { source: other.source, ..original };
            other.may_reach(destinations)
                && !has_own_version(other)
                && !lineage(file, protocol, other.name).iter().all(has_checks)
        };
        let bypassed = site_guards.iter().map(|&position| &guarded[position]).find(is_bypassed)?;
        Some((bypassed.source, bypassed.name))
    }

    /// Returns what a router may have reached before a mistake hid it, so that no typo opens a copy.
    /// That is any service of its file, or of a file without routers. An unreadable service may
    /// have had the servers of any other of its name.
    fn presume_destinations(&self, protocol: Protocol, source: usize) -> Vec<Destination> {
        let definitions = &self.resolution.definitions;
        let all_files = 0..definitions.states.len();
        let may_be_used =
            |&it: &usize| it == source || definitions.names(it, protocol.router).is_empty();
        let mut presumed = Vec::new();
        for owner in all_files.clone().filter(may_be_used) {
            for name in definitions.names(owner, protocol.service) {
                let found = self.file(owner).destinations(protocol, name);
                if found.is_incomplete {
                    let namesake = |file| Destination::Service(name.to_owned(), Some(file));
                    presumed.extend(all_files.clone().map(namesake));
                }
                presumed.extend(found.known);
            }
        }
        presumed
    }

    fn file(&self, source: usize) -> ResolvedFile<'r, 'a> {
        ResolvedFile { resolution: self.resolution, consulted: self.consulted, source }
    }
}

/// Searches all files of the resolution that `any_file` belongs to.
fn find_guarded_routers<'a>(
    any_file: ResolvedFile<'_, 'a>,
    protocol: Protocol,
) -> Vec<GuardedRouter<'a>> {
    let definitions = &any_file.resolution.definitions;
    let mut found = Vec::new();
    for source in 0..definitions.states.len() {
        let file = ResolvedFile { source, ..any_file };
        for name in definitions.names(source, protocol.router) {
            let protection = file.protection_of(protocol, name);
            if protection.restricts_access() {
                let destinations = file.destinations(protocol, file.router(protocol, name).service);
                found.push(GuardedRouter {
                    source,
                    name,
                    has_guard: protection.has_guard(),
                    destinations,
                });
            }
        }
    }
    found
}

/// Returns the positions of the guarded routers that are in a router's file, or that may share a
/// server and a hostname with it.
fn select_site_guards<'a>(
    guarded: &[GuardedRouter<'a>],
    file: ResolvedFile<'_, 'a>,
    protocol: Protocol,
    name: &'a str,
) -> Vec<usize> {
    let destinations = file.destinations(protocol, file.router(protocol, name).service);
    let mut hostnames = NamedHostnames::default();
    for root in lineage(file, protocol, name).iter().filter(|it| it.parents.is_empty()) {
        hostnames.add(root.router.rule);
    }
    let shares_hostname = |other: &GuardedRouter<'a>| {
        let ancestors =
            lineage(ResolvedFile { source: other.source, ..file }, protocol, other.name);
        let mut rules =
            ancestors.iter().filter(|it| it.parents.is_empty()).map(|it| it.router.rule);
        rules.any(|rule| hostnames.remove_from(rule).as_deref() != Some(rule))
    };
    let is_of_site = |other: &GuardedRouter<'a>| {
        other.source == file.source || other.may_reach(&destinations) && shares_hostname(other)
    };
    (0..guarded.len()).filter(|&position| is_of_site(&guarded[position])).collect()
}
