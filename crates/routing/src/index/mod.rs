//! hot path
//!
//! The router index: finds the matching router for a request without scanning all rules.
//!
//! Traefik evaluates rules one by one, in priority order. The index returns the same result but
//! skips most of them, because rules are indexed by their host and path constraints. The request's
//! host is looked up exactly and as a wildcard (`*.parent`), and its path in a prefix tree. Rules
//! with neither constraint are in a separate list. The lookup yields a few lists sorted by
//! priority, which are merged until a rule matches. A request pays only for the rules that its host
//! and path select, and the lookup does not allocate.

mod path_tree;
pub(crate) mod route;
mod shadowed_routers;

use std::cmp::Reverse;
use std::collections::hash_map;
use std::sync::Arc;

use exchange::{ClientConnectionInfo, Request};
use foldhash::{HashMap, HashMapExt};

use self::path_tree::PathTree;
pub use self::shadowed_routers::ShadowedRouter;
use crate::Route;
use crate::rule::index_key::{HostKey, PathKey};
use crate::rule::{RequestView, Rule};

/// A router in the index.
#[derive(Clone)]
pub struct IndexedRouter {
    pub rule: Arc<Rule>,
    /// Higher goes first.
    pub priority: i64,
    /// The tie-breaker for equal priorities, lowest first: the provider's position in
    /// `providers.precedence` (last if unlisted), then the router's name.
    // Traefik: the order of names, and so the winning router, varies between starts.
    pub tie: (i64, Arc<str>),
    pub route: Arc<Route>,
}

impl IndexedRouter {
    fn order(&self) -> (Reverse<i64>, &(i64, Arc<str>)) {
        (Reverse(self.priority), &self.tie)
    }
}

/// An immutable index of routers by host and path.
pub struct RouterIndex {
    /// Sorted by priority. An entry's position is its rank.
    entries: Box<[IndexedRouter]>,
    hosts: HashMap<Arc<str>, Bucket>,
    /// Keyed by the parent domain after `*.`.
    wildcards: HashMap<Arc<str>, Bucket>,
    any_host: Bucket,
    /// The ranks of entries that are not limited to exact hosts.
    open: Box<[u32]>,
}

/// A rule that may match, in the bucket for a host.
struct Candidate {
    rank: u32,
    /// Whether the rule certainly matches any request that reaches this candidate.
    decides: bool,
    /// The remaining path constraint.
    path: PathKey,
}

/// The candidates for one host.
enum Bucket {
    /// Most hosts have one router, which needs no separate allocation.
    One(Candidate),
    /// Sorted by rank.
    Few(Vec<Candidate>),
    Many(Box<PathTree>),
}

impl RouterIndex {
    /// Builds the index.
    pub fn build(entries: Vec<IndexedRouter>) -> Self {
        Self::merge(None, |_| true, entries)
    }

    /// Builds an index of `added` and those routers of `previous` whose name `keep` accepts.
    pub(crate) fn merge(
        previous: Option<&Self>,
        keep: impl Fn(&str) -> bool,
        mut added: Vec<IndexedRouter>,
    ) -> Self {
        added.sort_by(|one, other| one.order().cmp(&other.order()));
        let Some(previous) = previous else { return Self::of_sorted(added) };
        let mut rest = &*previous.entries;
        let mut entries = Vec::with_capacity(rest.len() + added.len());
        for entry in added {
            let (before, after) =
                rest.split_at(rest.partition_point(|it| it.order() < entry.order()));
            entries.extend(before.iter().filter(|it| keep(&it.tie.1)).cloned());
            entries.push(entry);
            rest = after;
        }
        entries.extend(rest.iter().filter(|it| keep(&it.tie.1)).cloned());
        Self::of_sorted(entries)
    }

    fn of_sorted(entries: Vec<IndexedRouter>) -> Self {
        let mut hosts = HashMap::with_capacity(entries.len());
        let mut wildcards = HashMap::new();
        let mut any_host = Bucket::Few(Vec::new());
        let mut open = Vec::new();
        for (rank, entry) in (0..u32::MAX).zip(&entries) {
            if entry.rule.keys().iter().any(|key| !matches!(key.host, HostKey::Exact(_))) {
                open.push(rank);
            }
            for key in entry.rule.keys() {
                let path = key.path.clone();
                let candidate = Candidate { rank, decides: key.decides, path };
                match &key.host {
                    HostKey::Exact(name) => add(&mut hosts, name, candidate),
                    HostKey::Wildcard(parent) => add(&mut wildcards, parent, candidate),
                    HostKey::Any => any_host.push(candidate),
                }
            }
        }
        hosts.shrink_to_fit();
        hosts.values_mut().chain(wildcards.values_mut()).for_each(Bucket::settle);
        any_host.settle();
        Self { entries: entries.into(), hosts, wildcards, any_host, open: open.into() }
    }

    /// Returns the route of the highest-priority router whose rule matches.
    pub fn find(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> Option<&Arc<Route>> {
        let rank = self.position(request, connection)?;
        Some(&self.entries[rank].route)
    }

    /// Returns that router's position in [`Self::entries`].
    pub fn position(&self, request: &Request, connection: &ClientConnectionInfo) -> Option<usize> {
        let view = RequestView::new(request, connection);
        self.search(&view).best.map(|rank| rank as usize)
    }

    /// Returns `true` if any router may match this lowercase hostname.
    pub fn is_for(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        !matches!(&self.any_host, Bucket::Few(candidates) if candidates.is_empty())
            || self.hosts.contains_key(host)
            || parent.is_some_and(|parent| self.wildcards.contains_key(parent))
    }

    /// Returns the highest-priority router that may match this lowercase hostname.
    pub fn first_for(&self, host: &str) -> Option<&IndexedRouter> {
        let may_take = |entry: &&IndexedRouter| entry.rule.may_take_host(host);
        if self.hosts.contains_key(host) {
            return self.entries.iter().find(may_take);
        }
        // Arbitrary unknown hostnames only ever scan these routers.
        self.open.iter().map(|rank| &self.entries[*rank as usize]).find(may_take)
    }

    /// Returns `true` if there are no routers.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the number of routers.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns all routers in evaluation order.
    pub fn entries(&self) -> impl Iterator<Item = &IndexedRouter> {
        self.entries.iter()
    }

    /// Returns the routers that may match, judging by host and routing path only.
    pub fn near<'a>(&'a self, host: &str, path: &[u8]) -> Vec<&'a IndexedRouter> {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        let parent = parent.and_then(|parent| self.wildcards.get(parent));
        let mut near = Vec::new();
        for bucket in self.hosts.get(host).into_iter().chain(parent).chain([&self.any_host]) {
            bucket.walk(path, |candidates| {
                let admitted = candidates.iter().filter(|candidate| candidate.path.admits(path));
                near.extend(admitted.map(|candidate| &self.entries[candidate.rank as usize]));
            });
        }
        near
    }

    fn search<'a>(&'a self, view: &'a RequestView<'a>) -> Search<'a> {
        let host = view.host();
        let name = host.trim_end_matches('.');
        let mut search = Search {
            entries: &self.entries,
            view,
            // Rules ignore one trailing dot. With more, each rule must be evaluated.
            has_plain_host: host.len() - name.len() <= 1,
            best: None,
            evaluations: 0,
            lists: [&[]; LISTS_MAX],
            list_count: 0,
        };
        if !name.is_empty() {
            if let Some(bucket) = self.hosts.get(name) {
                bucket.collect(&mut search);
            }
            if !self.wildcards.is_empty()
                && let Some((_, parent)) = name.split_once('.')
                && let Some(bucket) = self.wildcards.get(parent)
            {
                bucket.collect(&mut search);
            }
        }
        self.any_host.collect(&mut search);
        search.resolve();
        search
    }
}

impl Bucket {
    /// Adds the candidate of the next rank.
    fn push(&mut self, candidate: Candidate) {
        match std::mem::replace(self, Self::Few(Vec::new())) {
            Self::One(first) => *self = Self::Few(vec![first, candidate]),
            Self::Few(mut candidates) => {
                candidates.push(candidate);
                *self = Self::Few(candidates);
            }
            Self::Many(tree) => {
                debug_assert!(false, "a bucket must not grow after it is settled");
                *self = Self::Many(tree);
            }
        }
    }

    /// Converts to the fastest representation once all candidates are added.
    fn settle(&mut self) {
        let Self::Few(candidates) = self else { return };
        candidates.shrink_to_fit();
        let has_paths = candidates.iter().any(|candidate| candidate.path != PathKey::Any);
        if candidates.len() > FEW_MAX && has_paths {
            *self = Self::Many(Box::new(PathTree::new(std::mem::take(candidates))));
        }
    }

    fn collect<'a>(&'a self, search: &mut Search<'a>) {
        match self {
            Self::One(candidate) => search.add(std::slice::from_ref(candidate)),
            Self::Few(candidates) => search.add(candidates),
            Self::Many(tree) => {
                tree.walk(search.view.routing_path(), |candidates| search.add(candidates));
            }
        }
    }

    /// Calls `found` with every list that has candidates for a path, and possibly others.
    fn walk<'a>(&'a self, path: &[u8], mut found: impl FnMut(&'a [Candidate])) {
        match self {
            Self::One(candidate) => found(std::slice::from_ref(candidate)),
            Self::Few(candidates) => found(candidates),
            Self::Many(tree) => tree.walk(path, found),
        }
    }
}

fn add(buckets: &mut HashMap<Arc<str>, Bucket>, name: &Arc<str>, candidate: Candidate) {
    match buckets.entry(Arc::clone(name)) {
        hash_map::Entry::Vacant(free) => drop(free.insert(Bucket::One(candidate))),
        hash_map::Entry::Occupied(mut bucket) => bucket.get_mut().push(candidate),
    }
}

/// The state of one lookup.
struct Search<'a> {
    entries: &'a [IndexedRouter],
    view: &'a RequestView<'a>,
    has_plain_host: bool,
    /// The rank of the best match so far.
    best: Option<u32>,
    /// The number of rules evaluated.
    evaluations: u32,
    lists: [&'a [Candidate]; LISTS_MAX],
    list_count: usize,
}

impl<'a> Search<'a> {
    fn add(&mut self, candidates: &'a [Candidate]) {
        if candidates.first().is_none_or(|first| !self.is_better(first.rank)) {
            return;
        }
        if self.list_count == LISTS_MAX {
            self.resolve();
        }
        self.lists[self.list_count] = candidates;
        self.list_count += 1;
    }

    fn is_better(&self, rank: u32) -> bool {
        self.best.is_none_or(|best| rank < best)
    }

    /// Merges the collected lists by rank, up to the first match. Later lists are compared with
    /// that match.
    fn resolve(&mut self) {
        while let Some(candidate) = self.take_first() {
            if !self.is_better(candidate.rank) {
                break;
            }
            if self.is_match(candidate) {
                self.best = Some(candidate.rank);
                break;
            }
        }
        self.list_count = 0;
    }

    fn take_first(&mut self) -> Option<&'a Candidate> {
        let list = self.lists[..self.list_count]
            .iter_mut()
            .filter(|list| !list.is_empty())
            .min_by_key(|list| list[0].rank)?;
        let (first, rest) = list.split_first()?;
        *list = rest;
        Some(first)
    }

    fn is_match(&mut self, candidate: &Candidate) -> bool {
        if candidate.path != PathKey::Any && !candidate.path.admits(self.view.routing_path()) {
            return false;
        }
        if candidate.decides && self.has_plain_host {
            return true;
        }
        self.evaluations += 1;
        self.entries[candidate.rank as usize].rule.matches(self.view)
    }
}

/// Up to this size, a linear scan is as fast as a tree and uses less memory.
const FEW_MAX: usize = 8;
/// The number of lists merged at once: exact, wildcard and any host, times the matching path
/// prefixes. Further lists are merged in batches.
const LISTS_MAX: usize = 16;

#[cfg(test)]
mod tests;
