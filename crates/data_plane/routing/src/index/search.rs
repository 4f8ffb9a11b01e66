//! hot path
//!
//! One lookup in the index: merges the lists of candidates by priority, up to the first match.

use super::bucket::Bucket;
use super::{Candidate, IndexedRouter};
use crate::rule::index_key::PathKey;
use crate::rule::{RequestMatching, RequestView};

/// The state of one lookup.
pub(super) struct Search<'a, 'v, F> {
    pub(super) view: &'v RequestView<'v>,
    pub(super) accepts: F,
    has_canonical_host: bool,
    /// The buckets of the request's host, once they are searched.
    pub(super) buckets: [Option<&'a Bucket>; 3],
    /// The best match so far.
    pub(super) best_match: Option<&'a IndexedRouter>,
    /// The number of candidates that the host and path have selected.
    pub(super) candidate_count: usize,
    /// The number of rules evaluated.
    pub(super) evaluation_count: u32,
    candidate_lists: [&'a [Candidate]; LISTS_MAX],
    list_count: usize,
}

impl<'a, 'v, F: Fn(&IndexedRouter) -> bool> Search<'a, 'v, F> {
    #[inline]
    pub(super) fn new(view: &'v RequestView<'v>, trailing_dot_count: usize, accepts: F) -> Self {
        Self {
            view,
            accepts,
            // Rules ignore one trailing dot. With more, each rule must be evaluated.
            has_canonical_host: trailing_dot_count <= 1,
            buckets: [None; 3],
            best_match: None,
            candidate_count: 0,
            evaluation_count: 0,
            candidate_lists: [&[]; LISTS_MAX],
            list_count: 0,
        }
    }

    pub(super) fn add_candidates(&mut self, candidates: &'a [Candidate]) {
        self.candidate_count += candidates.len();
        if candidates.first().is_none_or(|first| !first.precedes(self.best_match)) {
            return;
        }
        if self.list_count == LISTS_MAX {
            self.evaluate_lists();
        }
        self.candidate_lists[self.list_count] = candidates;
        self.list_count += 1;
    }

    /// Merges the collected lists in order, up to the first match. Later lists are compared with
    /// that match.
    pub(super) fn evaluate_lists(&mut self) {
        while let Some(candidate) = self.pop_candidate() {
            if !candidate.precedes(self.best_match) {
                break;
            }
            if self.is_accepted_match(candidate) {
                self.best_match = Some(&candidate.router);
                break;
            }
        }
        self.list_count = 0;
    }

    fn pop_candidate(&mut self) -> Option<&'a Candidate> {
        let list = self.candidate_lists[..self.list_count]
            .iter_mut()
            .filter(|list| !list.is_empty())
            .min_by(|one, other| one[0].router.sort_key().cmp(&other[0].router.sort_key()))?;
        let (first, rest) = list.split_first()?;
        *list = rest;
        Some(first)
    }

    #[inline]
    pub(super) fn is_accepted_match(&mut self, candidate: &Candidate) -> bool {
        if !(self.accepts)(&candidate.router) {
            return false;
        }
        if candidate.path != PathKey::Any && !candidate.path.matches(self.view.routing_path()) {
            return false;
        }
        if candidate.guarantees_match && self.has_canonical_host {
            return true;
        }
        self.evaluation_count += 1;
        candidate.router.rule.matches(self.view)
    }
}

/// The number of lists merged at once: exact, wildcard and any host, times the matching path
/// prefixes. Further lists are merged in batches.
const LISTS_MAX: usize = 16;
