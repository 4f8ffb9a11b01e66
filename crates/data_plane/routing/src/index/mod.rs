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
//!
//! If Kubernetes orders the match with the highest priority, `order.rs` decides among all matches.
//! Then, on a host with guards, `takeover.rs` asks whether the request belongs to a guarded router.
//!
//! A reload clones the index and rebuilds only the buckets of the changed routers' hosts.

mod absent_routers;
mod ambiguous_route;
mod bucket;
mod closed_routes;
mod flat_order;
mod guarded_paths;
mod hidden_guards;
mod named_client;
mod order;
mod path_tree;
mod rank_conflicts;
mod readings;
pub(crate) mod route;
pub(crate) mod router_access;
mod same_site;
mod search;
mod shadowed_routers;
mod substring_index;
mod takeover;
mod takeover_examples;

use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};

use config::dynamic::ObjectMap;
use exchange::{ClientConnectionInfo, Request};
use foldhash::{HashMap, HashMapExt, HashSet};

pub use self::absent_routers::AbsentRouters;
use self::bucket::{Bucket, HostBuckets};
pub use self::flat_order::{ClaimingRouter, flatten_claims};
pub use self::order::Placement;
pub use self::rank_conflicts::{Circle, RankConflict};
pub use self::router_access::RouterAccess;
use self::search::Search;
pub use self::shadowed_routers::ShadowedRouter;
pub use self::takeover::{Takeover, TakeoverCause};
use crate::Route;
use crate::rule::index_key::{HostKey, PathKey};
use crate::rule::{RequestMatching, RequestView, Rule};

/// A router in the index.
#[derive(Clone)]
pub struct IndexedRouter {
    pub rule: Arc<Rule>,
    /// Higher goes first.
    pub priority: i64,
    /// The tie-breaker for equal priorities, lowest first: the provider's position in
    /// `providers.precedence` (last if unlisted), then the router's name.
    // Traefik: the order of names, and so the winning router, varies between starts.
    pub tie_breaker: (i64, Arc<str>),
    pub placement: Placement,
    pub access: RouterAccess,
    pub route: Arc<Route>,
}

/// A priority and its tie-breaker. The lowest key goes first.
type SortKey<'a> = (Reverse<i64>, &'a (i64, Arc<str>));

impl IndexedRouter {
    fn sort_key(&self) -> SortKey<'_> {
        (Reverse(self.priority), &self.tie_breaker)
    }

    fn guards_paths(&self) -> bool {
        self.has_guards() && self.rule.tests_path()
    }

    fn is_catch_all(&self) -> bool {
        let hosts = self.rule.host_arguments();
        hosts.is_empty() || hosts.iter().any(|host| host == "*")
    }
}

/// An immutable index of routers by host and path.
#[derive(Default)]
pub struct RouterIndex {
    by_name: ObjectMap<Arc<IndexedRouter>>,
    /// In evaluation order, built on demand for the linter, `explain` and `diff`.
    sorted_routers: OnceLock<Vec<Arc<IndexedRouter>>>,
    hosts: HostBuckets,
    /// Keyed by the parent domain after `*.`.
    wildcards: HostBuckets,
    any_host: Option<Bucket>,
    /// The rules of `any_host`, built on demand for the status of sites.
    by_substring: OnceLock<Box<substring_index::SubstringIndex>>,
    /// The number of routers whose rule lists no host, or `*`.
    catch_all_count: usize,
    /// The number of routers with guards, and of those among them whose rule tests the path.
    guarded_count: usize,
    guarded_path_count: usize,
    /// In an index of TLS routers: the plain ones of its entry point, if any of them guards a path.
    plain_routers: Option<Box<Self>>,
    /// Built for the first request that needs it.
    ambiguous_router: OnceLock<Box<IndexedRouter>>,
}

/// A rule that may match, in the bucket for a host.
#[derive(Clone)]
struct Candidate {
    router: Arc<IndexedRouter>,
    /// The position among the rule's keys.
    key_index: u32,
    /// Whether the rule certainly matches any request that reaches this candidate.
    guarantees_match: bool,
    /// The remaining path constraint.
    path: PathKey,
}

impl Candidate {
    fn new(router: &Arc<IndexedRouter>, key_index: u32) -> Self {
        let constraint = &router.rule.index_keys()[key_index as usize];
        let (guarantees_match, path) = (constraint.guarantees_match, constraint.path.clone());
        Self { router: Arc::clone(router), key_index, guarantees_match, path }
    }

    fn precedes(&self, other: Option<&IndexedRouter>) -> bool {
        other.is_none_or(|other| self.router.sort_key() < other.sort_key())
    }
}

impl RouterIndex {
    /// Builds the index. Router names must be unique.
    pub fn build(entries: Vec<IndexedRouter>) -> Self {
        Self::default().with_changes([], entries)
    }

    /// Returns this index without the routers named in `removed`, and with `added`.
    pub(crate) fn with_changes<'n>(
        &self,
        removed: impl IntoIterator<Item = &'n String>,
        added: Vec<IndexedRouter>,
    ) -> Self {
        let mut next = Self {
            by_name: self.by_name.clone(),
            sorted_routers: OnceLock::new(),
            by_substring: OnceLock::new(),
            hosts: self.hosts.clone(),
            wildcards: self.wildcards.clone(),
            any_host: self.any_host.clone(),
            catch_all_count: self.catch_all_count,
            guarded_count: self.guarded_count,
            guarded_path_count: self.guarded_path_count,
            plain_routers: None,
            ambiguous_router: OnceLock::new(),
        };
        let removed: Vec<_> =
            removed.into_iter().filter_map(|it| next.by_name.remove(it)).collect();
        let added: Vec<_> = added.into_iter().map(Arc::new).collect();
        let mut changed = HashMap::<&HostKey, Vec<Candidate>>::with_capacity(added.len());
        for router in &removed {
            next.catch_all_count -= usize::from(router.is_catch_all());
            next.guarded_count -= usize::from(router.has_guards());
            next.guarded_path_count -= usize::from(router.guards_paths());
            changed.extend(router.rule.index_keys().iter().map(|key| (&key.host, Vec::new())));
        }
        for router in &added {
            let replaced =
                next.by_name.insert(router.tie_breaker.1.to_string(), Arc::clone(router));
            debug_assert!(replaced.is_none(), "router names must be unique");
            next.catch_all_count += usize::from(router.is_catch_all());
            next.guarded_count += usize::from(router.has_guards());
            next.guarded_path_count += usize::from(router.guards_paths());
            for (at, key) in (0..).zip(router.rule.index_keys()) {
                let candidates = changed.entry(&key.host).or_insert_with(|| Vec::with_capacity(1));
                candidates.push(Candidate::new(router, at));
            }
        }
        let outdated: HashSet<_> = removed.iter().map(Arc::as_ptr).collect();
        for (host, mut candidates) in changed {
            let rebuild = |old: Option<&Bucket>| {
                let old = old.into_iter().flat_map(Bucket::candidates);
                let retained = old.filter(|it| !outdated.contains(&Arc::as_ptr(&it.router)));
                candidates.extend(retained.map(|it| Candidate::new(&it.router, it.key_index)));
                Bucket::new(candidates)
            };
            match host {
                HostKey::Exact(name) => next.hosts.set(name, rebuild(self.hosts.get(name))),
                HostKey::Wildcard(parent) => {
                    next.wildcards.set(parent, rebuild(self.wildcards.get(parent)));
                }
                HostKey::Any => next.any_host = rebuild(self.any_host.as_ref()),
            }
        }
        next
    }

    /// Lets the guarded paths of an entry point's plain routers cover the requests of this index.
    pub(crate) fn with_plain_routers(self, plain: &Self) -> Self {
        let is_needed = plain.guarded_path_count > 0 && !self.is_empty();
        let plain_routers = is_needed.then(|| Box::new(plain.with_changes([], Vec::new())));
        Self { plain_routers, ..self }
    }

    /// Returns the route that takes a request.
    pub fn find(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> Option<&Arc<Route>> {
        if self.needs_unknown_address(request, connection) {
            return None;
        }
        let view = RequestView::new(request, connection);
        let search = self.search_among(&view, |_| true);
        let winner = self.apply_fallbacks(&view, self.conclude(&search)?);
        let has_guards = search.buckets.iter().flatten().any(|it| it.guarded_paths.is_some());
        if (has_guards || self.plain_routers.is_some() || winner.excludes_paths())
            && let Some(takeover) = self.take_over(&view, search.buckets, winner)
        {
            return Some(&takeover.router.route);
        }
        Some(&winner.route)
    }

    /// Explains why [`Self::find`] does not return the choice of the order, if it does not.
    pub fn find_takeover(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> Option<Takeover<'_>> {
        let view = RequestView::new(request, connection);
        let winner =
            self.select(&view).filter(|_| !self.needs_unknown_address(request, connection))?;
        self.take_over(&view, self.bucket_array(view.host().trim_end_matches('.')), winner)
    }

    /// Returns the position in [`Self::entries`] of the router that the order chooses.
    pub fn find_position(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> Option<usize> {
        if self.needs_unknown_address(request, connection) {
            return None;
        }
        Some(self.rank(self.select(&RequestView::new(request, connection))?))
    }

    /// Returns `true` if the client's address is unknown, and would decide which router matches.
    /// None does then, because a later one may be public.
    #[inline]
    pub fn needs_unknown_address(
        &self,
        request: &Request,
        connection: &ClientConnectionInfo,
    ) -> bool {
        connection.is_client_unknown
            && self.depends_on_address(&RequestView::new(request, connection))
    }

    #[cold]
    fn depends_on_address<'v>(&self, view: &'v RequestView<'v>) -> bool {
        let best = self.select(view);
        let buckets = self.buckets_for_host(view.host().trim_end_matches('.'));
        let earlier = buckets.flat_map(Bucket::candidates).filter(|it| it.precedes(best));
        earlier.map(|it| &*it.router).chain(best).any(|it| it.rule.depends_on_address(view))
    }

    /// Returns `true` if any router may match this lowercase hostname.
    pub fn may_match_host(&self, host: &str) -> bool {
        self.buckets_for_host(host).next().is_some()
    }

    /// Returns the highest-priority router that may match this lowercase hostname.
    pub fn first_for_host(&self, host: &str) -> Option<&IndexedRouter> {
        let first_among = |accepts: &dyn Fn(&IndexedRouter) -> bool| {
            let mut first = None;
            for candidate in
                self.buckets_for_host(host.trim_end_matches('.')).flat_map(Bucket::candidates)
            {
                let router = &*candidate.router;
                if candidate.precedes(first) && accepts(router) && router.rule.may_match_host(host)
                {
                    first = Some(router);
                }
            }
            first
        };
        let first = first_among(&|_| true)?;
        let is_more_specific =
            |other: &IndexedRouter| other.host_rank() > first.host_rank() && other.outranks(first);
        first.api_order().and_then(|_| first_among(&is_more_specific)).or(Some(first))
    }

    /// Looks up a router by its name.
    pub fn router(&self, name: &str) -> Option<&IndexedRouter> {
        self.by_name.get(name).map(|router| &**router)
    }

    /// Returns routers that may match this lowercase hostname, possibly more than once. Inspects at
    /// most `limit` each of those that name it, that have a wildcard, and that name no host.
    pub fn routers_for_host(&self, host: &str, limit: usize) -> Vec<&IndexedRouter> {
        let candidates =
            self.buckets_for_host(host).flat_map(|it| it.candidates().iter().take(limit));
        candidates.map(|it| &*it.router).filter(|it| it.rule.may_match_host(host)).collect()
    }

    /// Returns `true` if a router's rule lists no host, or `*`.
    pub(crate) fn has_catch_all(&self) -> bool {
        self.catch_all_count > 0
    }

    /// Returns `true` if there are no routers.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Returns the number of routers.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns all routers in evaluation order. The first call sorts them.
    pub fn entries(&self) -> impl Iterator<Item = &IndexedRouter> {
        self.sorted_routers().iter().map(|router| &**router)
    }

    /// Returns the routers that may match, judging by host and routing path only.
    pub fn candidate_routers<'a>(&'a self, host: &str, path: &[u8]) -> Vec<&'a IndexedRouter> {
        let mut routers = Vec::new();
        let mut add = |candidates: &'a [Candidate]| {
            let matching = candidates.iter().filter(|candidate| candidate.path.matches(path));
            routers.extend(matching.map(|candidate| &*candidate.router));
        };
        self.buckets_for_host(host).for_each(|bucket| bucket.walk(|| path, &mut add));
        routers
    }

    fn sorted_routers(&self) -> &[Arc<IndexedRouter>] {
        self.sorted_routers.get_or_init(|| {
            let mut routers: Vec<_> = self.by_name.values().cloned().collect();
            // The sort is stable, so the name decides last.
            routers.sort_by_cached_key(|router| (Reverse(router.priority), router.tie_breaker.0));
            routers
        })
    }

    /// Returns a router's position in [`Self::entries`].
    fn rank(&self, router: &IndexedRouter) -> usize {
        self.sorted_routers().partition_point(|other| other.sort_key() < router.sort_key())
    }

    #[inline]
    fn buckets_for_host<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a Bucket> + use<'a> {
        self.bucket_array(host).into_iter().flatten()
    }

    #[inline]
    fn bucket_array(&self, host: &str) -> [Option<&Bucket>; 3] {
        [self.hosts.get(host), self.wildcards.get_by_parent_domain(host), self.any_host.as_ref()]
    }

    #[inline]
    fn select<'a, 'v>(&'a self, view: &'v RequestView<'v>) -> Option<&'a IndexedRouter> {
        Some(self.apply_fallbacks(view, self.select_among(view, |_| true)?))
    }

    /// Returns the router that would take a request if there were only those that `accepts` selects.
    #[inline]
    fn select_among<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        accepts: impl Fn(&IndexedRouter) -> bool,
    ) -> Option<&'a IndexedRouter> {
        self.conclude(&self.search_among(view, accepts))
    }

    /// Returns the winner of a finished search. The highest priority wins at once, unless an API
    /// may put another candidate before it.
    #[inline]
    fn conclude<'a, F: Fn(&IndexedRouter) -> bool>(
        &'a self,
        search: &Search<'a, '_, F>,
    ) -> Option<&'a IndexedRouter> {
        let first = search.best_match?;
        if first.api_order().is_none() || search.candidate_count == 1 {
            return Some(first);
        }
        Some(self.apply_order(search.view, first, &search.accepts))
    }

    /// Finds the highest-priority match among the routers that `accepts` selects.
    #[inline]
    fn search_among<'a, 'v, F: Fn(&IndexedRouter) -> bool>(
        &'a self,
        view: &'v RequestView<'v>,
        accepts: F,
    ) -> Search<'a, 'v, F> {
        let host = view.host();
        let name = host.trim_end_matches('.');
        let mut search = Search::new(view, host.len() - name.len(), accepts);
        let buckets = self.bucket_array(name);
        for bucket in buckets.iter().flatten() {
            bucket.walk(|| view.routing_path(), |candidates| search.add_candidates(candidates));
        }
        search.buckets = buckets;
        search.evaluate_lists();
        search
    }
}

#[cfg(test)]
mod tests;
