//! hot path
//!
//! Whether one rule is narrower than another. Any two routers that match a request may be compared,
//! so a rule remembers its last comparisons, and a reload need not find all pairs.

use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;

use crate::Rule;
use crate::normal_form::{Clause, NormalForm};

/// How a rule relates to a wider one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Narrowing {
    /// It is not provably narrower.
    None,
    /// On the hostnames of the wider rule, it selects some of the paths.
    ByPath,
    /// It selects some of the hostnames, methods or clients.
    Otherwise,
}

/// The latest comparisons of a rule, newest first.
#[derive(Default)]
pub(crate) struct NarrowingCache(OnceLock<ArcSwap<Vec<Comparison>>>);

type Comparison = (Weak<Rule>, Narrowing);

impl Rule {
    /// Returns whether `narrow` selects only a part of this rule's requests. Its alternatives that
    /// share no request with this rule do not count.
    pub fn narrowing_to(&self, narrow: &Arc<Self>) -> Narrowing {
        let cache = self.narrowings.0.get_or_init(ArcSwap::default);
        let known = cache.load();
        let cached = known.iter().find(|(rule, _)| rule.as_ptr() == Arc::as_ptr(narrow));
        if let Some((_, narrowing)) = cached {
            return *narrowing;
        }
        // Allocates: once for each pair of rules.
        let narrowing = compare(self, narrow).unwrap_or(Narrowing::None);
        let older = known.iter().take(CACHED_MAX - 1).cloned();
        let latest = std::iter::once((Arc::downgrade(narrow), narrowing)).chain(older);
        cache.store(Arc::new(latest.collect()));
        narrowing
    }
}

fn compare(wide: &Rule, narrow: &Rule) -> Option<Narrowing> {
    let (wide, narrow) = (NormalForm::new(wide), NormalForm::new(narrow));
    let (wide_clauses, narrow_clauses) = (wide.clauses()?, narrow.clauses()?);
    if wide_clauses.len() * narrow_clauses.len() > PAIRS_MAX {
        return None;
    }
    let overlaps = |clause: &&Clause<'_>| wide_clauses.iter().any(|it| !it.is_disjoint(clause));
    let shared: Vec<&Clause<'_>> = narrow_clauses.iter().filter(overlaps).collect();
    if shared.is_empty() || !shared.iter().all(|clause| wide.covers(clause)) {
        return None;
    }
    match wide_clauses.iter().filter(|clause| narrow.covers(clause)).count() {
        0 if shared.iter().all(|clause| clause.tests_path()) => Some(Narrowing::ByPath),
        0 => Some(Narrowing::Otherwise),
        // Two lists of hostnames that merely overlap are not ordered.
        equal_count => (equal_count < wide_clauses.len() && shared.len() == narrow_clauses.len())
            .then_some(Narrowing::Otherwise),
    }
}

const CACHED_MAX: usize = 32;
/// A worker makes the comparison, so it must be short.
const PAIRS_MAX: usize = 65_536;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RuleSyntax;

    fn check(wide: &str, narrow: &str, expected: Narrowing) {
        let [wide, narrow] = [wide, narrow]
            .map(|rule| Arc::new(Rule::parse(rule, RuleSyntax::V3).expect("a valid rule")));
        let (computed, cached) = (wide.narrowing_to(&narrow), wide.narrowing_to(&narrow));
        assert_eq!([computed, cached], [expected; 2], "{wide:?} {narrow:?}");
    }

    #[test]
    fn a_rule_is_narrower_if_the_other_covers_all_that_they_share() {
        let site = "Host(`a`) || Host(`b`)";
        check(site, "Host(`a`) && PathPrefix(`/x`)", Narrowing::ByPath);
        check(site, "(Host(`a`) || Host(`c`)) && Path(`/x`)", Narrowing::ByPath);
        check(site, "Host(`a`)", Narrowing::Otherwise);
        check(site, "Host(`a`) && Method(`POST`)", Narrowing::Otherwise);
    }

    #[test]
    fn equal_and_overlapping_rules_are_not_narrower() {
        check("Host(`a`) && PathPrefix(`/`)", "Host(`a`)", Narrowing::None);
        check("Host(`a`)", "PathPrefix(`/x`)", Narrowing::None);
        check("Host(`a`) || Host(`b`)", "Host(`a`) || Host(`c`)", Narrowing::None);
        check("Host(`a`) && Method(`OPTIONS`)", "Host(`a`) && Path(`/x`)", Narrowing::None);
    }
}
