//! hot path
//!
//! The step after the order: a router takes a request over if an upstream could read that request
//! as one of its own, and it has a guard that the winner lacks. `docs/guarded-paths.md` has the rules.
//!
//! A reading is a concrete path, and is routed like any other. So matchers and the order know nothing
//! of this step. A host without guards or excluded paths never enters it.
//!
//! - The paths that an upstream may see: `readings.rs`
//! - Guarded routers that the order hides: `hidden_guards.rs`
//! - The client behind a trusted private proxy: `named_client.rs`

use std::fmt;
use std::net::IpAddr;

use util::path_readings::{AMBIGUOUS_PATH_BYTES_MAX, PathTooLongError};

use super::bucket::Bucket;
use super::hidden_guards::HostRouters;
use super::readings::{self, Change, Reading};
use super::{IndexedRouter, RouterIndex, ambiguous_route};
use crate::rule::literal_path::Variation;
use crate::rule::{RequestMatching, RequestView};

/// A request goes to another router than the order has chosen.
pub struct Takeover<'a> {
    /// The choice of the order.
    pub from: &'a IndexedRouter,
    pub router: &'a IndexedRouter,
    pub cause: TakeoverCause<'a>,
}

/// Why a guarded router takes a request.
pub enum TakeoverCause<'a> {
    /// It is narrower, but its rule is shorter.
    ShorterRule,
    /// It is narrower, but has no `tls`.
    MissingTls,
    /// Its rule has a Traefik 2 placeholder.
    Placeholder,
    /// The winner's Ingress path ends inside a segment.
    InsideSegment,
    /// The winner's rule relies on one way to read a `;` in the query.
    Semicolon,
    /// An upstream may read the request as one for this path.
    Reading(String),
    /// An upstream may read the request as one for this path, which no router of the site takes.
    /// The response is 400.
    Excluded(String),
    /// Its rule selects this client, whom a trusted private proxy names.
    NamedClient(IpAddr),
    /// No router has all the guards that this one and the others have, so the response is 400.
    Conflict(&'a IndexedRouter),
    /// The path has other readings, and is too long to route them all, so the response is 400.
    TooLong,
}

impl RouterIndex {
    /// Returns the router for a request, given the choice of the order and the host's buckets.
    #[inline]
    pub(super) fn take_over<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        buckets: [Option<&'a Bucket>; 3],
        winner: &'a IndexedRouter,
    ) -> Option<Takeover<'a>> {
        let by_path = self.take_over_by_path(view, buckets, winner);
        if view.connection().own_proxies.is_some()
            && buckets.iter().flatten().any(|bucket| bucket.tests_client_ip)
            && let current = by_path.as_ref().map_or(winner, |takeover| takeover.router)
            && let Some((client, router)) = self.route_named_client(view, buckets, current)
        {
            return Some(Takeover {
                from: winner,
                router,
                cause: TakeoverCause::NamedClient(client),
            });
        }
        by_path.or_else(|| self.refuse_excluded_path(view, winner))
    }

    /// A negated path without a second router of the site is a block, so it must hold for other readings too.
    #[inline]
    fn refuse_excluded_path<'a>(
        &'a self,
        view: &RequestView<'_>,
        winner: &'a IndexedRouter,
    ) -> Option<Takeover<'a>> {
        if !winner.excludes_paths() {
            return None;
        }
        let is_same_site = |other: &IndexedRouter| {
            other.host_naming(view) >= winner.host_naming(view)
                || other.has_application_of(winner, view)
        };
        let mut excluded = None;
        let outcome = readings::for_each(&[], view, winner, &mut |reading| {
            if excluded.is_some() || reading.change.is_ordinary() {
                return;
            }
            let read = view.with_path(reading.path);
            if !winner.rule.matches_split(view, &read)
                && !self.select(&read).is_some_and(is_same_site)
            {
                excluded = Some(TakeoverCause::Excluded(read.routing_path_text().to_owned()));
            }
        });
        let cause = match outcome {
            Ok(()) => excluded?,
            Err(PathTooLongError) => TakeoverCause::TooLong,
        };
        // A redirect shows the path to no upstream.
        if winner.only_redirects(view) {
            return None;
        }
        Some(Takeover { from: winner, router: self.ambiguous_router(), cause })
    }

    fn ambiguous_router(&self) -> &IndexedRouter {
        self.ambiguous_router.get_or_init(ambiguous_route::build)
    }

    #[inline(never)]
    pub(super) fn take_over_by_path<'a, 'v>(
        &'a self,
        view: &'v RequestView<'v>,
        buckets: [Option<&'a Bucket>; 3],
        winner: &'a IndexedRouter,
    ) -> Option<Takeover<'a>> {
        let own = HostRouters { index: self, buckets, lack_tls: false };
        let plain = self.plain_routers.as_deref().map(|index| {
            let buckets = index.bucket_array(view.host().trim_end_matches('.'));
            HostRouters { index, buckets, lack_tls: true }
        });
        let both = [own, plain.unwrap_or(own)];
        let hosts = &both[..1 + usize::from(plain.is_some())];
        let is_winner_alone = |bucket: &Bucket| matches!(bucket.candidates(), [only] if std::ptr::eq(&*only.router, winner));
        if hosts.iter().all(|host| host.guarded_buckets().all(is_winner_alone)) {
            return None;
        }
        let search = GuardSearch { index: self, hosts };
        let hidden = search.find_hidden_guard(view, winner);
        let current = hidden.as_ref().map_or(winner, |(router, _)| *router);
        let mut findings = Findings::default();
        let outcome = readings::for_each(hosts, view, winner, &mut |reading| {
            search.route_reading(view, current, &reading, &mut findings);
        });
        findings.is_too_long = outcome.is_err();
        let read = match findings.is_empty() {
            true => None,
            false => search.decide(view, current, findings),
        };
        read.or(hidden).map(|(router, cause)| Takeover { from: winner, router, cause })
    }
}

/// A guarded router, and why it could take a request.
type Contender<'a> = (&'a IndexedRouter, TakeoverCause<'a>);

/// What the readings of one request have shown.
#[derive(Default)]
struct Findings<'a> {
    /// Each router once, because its cause holds a copy of the path.
    contenders: Vec<Contender<'a>>,
    /// Whether the router of a reading depends on the client's address, which is unknown.
    needs_unknown_address: bool,
    is_too_long: bool,
}

impl Findings<'_> {
    fn is_empty(&self) -> bool {
        self.contenders.is_empty() && !self.needs_unknown_address && !self.is_too_long
    }
}

/// The search for the guards of one request.
struct GuardSearch<'s, 'a> {
    index: &'a RouterIndex,
    hosts: &'s [HostRouters<'a>],
}

impl<'a> GuardSearch<'_, 'a> {
    /// Returns the narrowest of the hidden routers. Each round adds a guard, so there are few.
    #[inline]
    fn find_hidden_guard<'v>(
        &self,
        view: &'v RequestView<'v>,
        winner: &'a IndexedRouter,
    ) -> Option<Contender<'a>> {
        let (mut current, mut cause) = (winner, None);
        while let Some((host, hidden)) =
            self.hosts.iter().find_map(|host| Some((host, host.find_hidden_guard(view, current)?)))
        {
            current = hidden;
            cause = Some(match host.lack_tls {
                true => TakeoverCause::MissingTls,
                false => TakeoverCause::ShorterRule,
            });
        }
        Some((current, cause?))
    }

    /// Adds the routers that a reading selects, if they have a guard that `winner` lacks.
    #[cold]
    fn route_reading<'v>(
        &self,
        view: &'v RequestView<'v>,
        winner: &'a IndexedRouter,
        reading: &Reading,
        findings: &mut Findings<'a>,
    ) {
        let change = reading.change;
        for separator in view.query_separators() {
            let read = view.with_path(reading.path.clone()).with_query_separator(*separator);
            if view.connection().is_client_unknown && self.index.depends_on_address(&read) {
                findings.needs_unknown_address = true;
                return;
            }
            for guarded in self.select_all(&read, winner) {
                let is_new = findings.contenders.iter().all(|(it, _)| !std::ptr::eq(*it, guarded));
                if is_new
                    && !winner.has_guards_of(guarded, view)
                    && change.overrules((winner, guarded), (view, &read))
                    && (!change.is_ordinary() || guarded.has_guards_of(winner, view))
                {
                    findings.contenders.push((guarded, TakeoverCause::new(change, &read)));
                }
            }
        }
    }

    /// Returns the router with all the guards of the readings, unless `winner` keeps the request.
    #[cold]
    fn decide<'v>(
        &self,
        view: &'v RequestView<'v>,
        winner: &'a IndexedRouter,
        findings: Findings<'a>,
    ) -> Option<Contender<'a>> {
        if winner.denies_all() {
            return None;
        }
        if findings.needs_unknown_address {
            return Some(self.conflict_with(winner));
        }
        // A redirect shows the path to no upstream.
        if winner.only_redirects(view) {
            return None;
        }
        if findings.is_too_long {
            return Some((self.index.ambiguous_router(), TakeoverCause::TooLong));
        }
        let mut contenders = findings.contenders;
        let (first, _) = *contenders.first()?;
        let has_all_guards = |(router, _): &Contender<'a>| {
            let mut all = contenders.iter().map(|(other, _)| *other).chain([winner]);
            all.all(|other| router.has_guards_of(other, view))
        };
        Some(match contenders.iter().position(has_all_guards) {
            Some(position) => contenders.swap_remove(position),
            None => self.conflict_with(first),
        })
    }

    /// Returns the routers whose guards a reading must pass. A router that the upstream never sees
    /// must not hide one: a redirect, another namespace's, or an Ingress that ends inside a segment.
    fn select_all<'v>(
        &self,
        read: &'v RequestView<'v>,
        winner: &IndexedRouter,
    ) -> Vec<&'a IndexedRouter> {
        let path = read.routing_path();
        let has_content = |it: &IndexedRouter| !it.route.is_closed() && !it.only_redirects(read);
        let mut selected = Vec::new();
        let mut select = |accepts: &dyn Fn(&IndexedRouter) -> bool| {
            let competes = |it: &IndexedRouter| accepts(it) && (it.has_guards() || has_content(it));
            let first = self.index.select_among(read, competes)?;
            let first = self.index.apply_fallbacks(read, first);
            selected.push(self.find_hidden_guard(read, first).map_or(first, |(hidden, _)| hidden));
            Some(first)
        };
        let is_own = |it: &IndexedRouter| it.namespace() == winner.namespace();
        let is_whole = |it: &IndexedRouter| !it.matches_inside_segment(path);
        if select(&|_| true).is_some_and(|first| !is_own(first) || !is_whole(first)) {
            select(&is_whole);
            select(&is_own);
            select(&|it| is_own(it) && is_whole(it));
        }
        selected
    }

    fn conflict_with(&self, guarded: &'a IndexedRouter) -> Contender<'a> {
        (self.index.ambiguous_router(), TakeoverCause::Conflict(guarded))
    }
}

impl TakeoverCause<'_> {
    fn new(change: Change, read: &RequestView<'_>) -> Self {
        match change {
            Change::WholeSegments => Self::InsideSegment,
            Change::Query => Self::Semicolon,
            Change::Respelled(Variation::Placeholder) => Self::Placeholder,
            _ => Self::Reading(read.routing_path_text().to_owned()),
        }
    }
}

impl fmt::Display for TakeoverCause<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ShorterRule => formatter.write_str("it is narrower, and no priority is set"),
            Self::MissingTls => {
                formatter.write_str("it has no tls option, but covers its paths over HTTPS too")
            }
            Self::Placeholder => formatter.write_str("its placeholder stands for this path"),
            Self::InsideSegment => {
                formatter.write_str("the path of the other Ingress ends inside a segment")
            }
            Self::Semicolon => {
                formatter.write_str("upstreams differ in how they read the query's ;")
            }
            Self::Reading(path) => write!(formatter, "an upstream may read the path as {path:?}"),
            Self::Excluded(path) => {
                write!(
                    formatter,
                    "an upstream may read the path as {path:?}, which the rule excludes"
                )
            }
            Self::NamedClient(client) => {
                write!(formatter, "a trusted proxy names the client {client}")
            }
            Self::Conflict(other) => write!(
                formatter,
                "an upstream may read the path as one of router {:?}, and no router has all guards",
                other.route.name
            ),
            Self::TooLong => write!(
                formatter,
                "an upstream may read the path in another way, and it is longer than {} KiB",
                AMBIGUOUS_PATH_BYTES_MAX / 1024
            ),
        }
    }
}

#[cfg(test)]
mod tests;
