//! Finds the routers that would publish the servers of an earlier namesake without its guards.
//!
//! A backup of a file may have an old hostname, and no login yet. Such a router is closed, and not
//! ignored, because it may itself keep clients from a path of a wider router.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, HashSet};

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::protection::Protection;

use super::definitions::SharedName;
use super::guarded_routers::GuardedRouters;
use super::lineage::{Ancestor, is_always_passed, lineage};
use super::protocol::Protocol;
use super::resolution::Resolution;
use super::resolved_files::{Destination, Destinations, ResolvedFile};

pub(super) struct StaleCopySearch<'r, 'a> {
    resolution: &'r Resolution<'a>,
    consulted: &'r RefCell<HashSet<(Kind, String)>>,
    /// By kind, once they were needed.
    guarded_routers: HashMap<Kind, GuardedRouters<'a>>,
    /// Those of all routers of one kind and file, once they were needed.
    file_destinations: HashMap<(Kind, usize), HashSet<Destination>>,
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
        Self {
            resolution,
            consulted,
            guarded_routers: HashMap::new(),
            file_destinations: HashMap::new(),
        }
    }

    /// Returns `true` if a new router in any file could change the results so far.
    pub(super) fn has_read_all_routers(&self) -> bool {
        !self.guarded_routers.is_empty() || !self.file_destinations.is_empty()
    }

    /// Compares each renamed router with the first one of its name that has the same server. One
    /// that only blocks stands for the servers of its file's routers.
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
            if own.is_empty() {
                if file.protection_of(protocol, shared.name).restricts_access() {
                    for destination in self.destinations_of_file(protocol, source) {
                        first_users.entry(destination.clone()).or_insert(source);
                    }
                }
                continue;
            }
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

    fn destinations_of_file(&mut self, protocol: Protocol, source: usize) -> &HashSet<Destination> {
        let file = self.file(source);
        self.file_destinations.entry((protocol.router, source)).or_insert_with(|| {
            let names = file.resolution.definitions.names(source, protocol.router).into_iter();
            let services =
                HashSet::<_>::from_iter(names.map(|it| file.router(protocol, it).service));
            services.into_iter().flat_map(|it| file.destinations(protocol, it).known).collect()
        })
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
        let is_lacking = |protection: &Protection| {
            protection.checks.iter().any(|check| {
                let wanted = Protection { checks: vec![check.clone()] };
                !is_always_passed(&own, |it| it.protection.includes(&wanted))
            })
        };
        let has_limits = |other: &Ancestor<'_>| {
            is_always_passed(&own, |it| it.router.keeps_client_limits_of(&other.router))
        };
        let namesake = lineage(original, protocol, name);
        if namesake.iter().any(|it| is_lacking(&it.protection) || !has_limits(it)) {
            return Some((original.source, name));
        }
        let bypassed = self
            .guarded_routers
            .entry(protocol.router)
            .or_insert_with(|| GuardedRouters::find(original, protocol))
            .find_bypassed((original.source, &namesake), copy, destinations, is_lacking)?;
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
