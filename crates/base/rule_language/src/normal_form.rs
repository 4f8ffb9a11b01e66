//! Disjunctive normal form of rules, for comparing the requests that they match.
//!
//! A rule matches a request that satisfies all literals of one of its clauses. Clause containment
//! is decided literal by literal. The results are sound but not complete: a positive result is
//! proven (for the requests that [`Term`]s cover), and anything unprovable is negative.

use std::sync::Arc;

use crate::Rule;
use crate::index_key::{HostKey, IndexKey, PathKey};
use crate::matcher_tree::MatcherNode;
use crate::matchers::HttpMatcher;
use crate::symbolic_condition::Term;

/// A rule as a list of clauses.
pub struct NormalForm<'a> {
    /// `None` if there are too many clauses.
    clauses: Option<Vec<Clause<'a>>>,
}

/// A conjunction of literals.
#[derive(Clone, Default)]
pub struct Clause<'a>(Vec<Literal<'a>>);

#[derive(Clone)]
struct Literal<'a> {
    term: Term<'a>,
    is_negated: bool,
}

/// A path prefix that a rule requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredPathPrefix {
    pub text: String,
    /// Whether it is the whole path.
    pub is_exact: bool,
}

impl Rule {
    /// Returns `true` if provably no request matches both rules.
    pub fn is_disjoint(&self, other: &Self) -> bool {
        let (ours, theirs) = (NormalForm::new(self), NormalForm::new(other));
        let (Some(ours), Some(theirs)) = (ours.clauses(), theirs.clauses()) else { return false };
        ours.iter().all(|clause| theirs.iter().all(|other| clause.is_disjoint(other)))
    }

    /// Returns `true` if the rule provably matches every request that the other does.
    pub fn covers(&self, other: &Self) -> bool {
        let (ours, theirs) = (NormalForm::new(self), NormalForm::new(other));
        theirs.clauses().is_some_and(|clauses| clauses.iter().all(|it| ours.covers(it)))
    }

    /// Returns the path prefixes that the rule matches, or `None` if it may match any path or one
    /// with escapes.
    pub fn path_prefixes(&self) -> Option<Vec<RequiredPathPrefix>> {
        let form = NormalForm::new(self);
        let prefix = |clause: &Clause<'_>| {
            let (text, is_exact) = match clause.index_key().path {
                PathKey::Any => return None,
                PathKey::Exact(path) => (path, true),
                PathKey::Prefix(path) => (path, false),
            };
            let is_plain = |b: &u8| b.is_ascii_alphanumeric() || b"/-._~".contains(b);
            let text = String::from_utf8(text.to_vec()).ok()?;
            text.bytes()
                .all(|byte| is_plain(&byte))
                .then_some(RequiredPathPrefix { text, is_exact })
        };
        form.clauses()?.iter().map(prefix).collect()
    }

    /// Returns the hosts that the rule matches, such as `a.example` or `*.example`, or `None` if it
    /// may match any host or too many to list.
    pub fn matched_hostnames(&self) -> Option<Vec<String>> {
        NormalForm::new(self).clauses()?.iter().map(Clause::hostname).collect()
    }

    /// Like [`Self::matched_hostnames`], but skips the alternatives that may match any host.
    pub fn named_hostnames(&self) -> Vec<String> {
        match NormalForm::new(self).clauses() {
            Some(clauses) => clauses.iter().filter_map(Clause::hostname).collect(),
            None => self.certificate_names(),
        }
    }
}

impl<'a> NormalForm<'a> {
    pub fn new(rule: &'a Rule) -> Self {
        Self { clauses: build_clauses(&rule.root) }
    }

    /// Returns `true` if the rule provably matches no request.
    pub fn is_empty(&self) -> bool {
        self.clauses.as_ref().is_some_and(Vec::is_empty)
    }

    /// Returns the clauses, unless there are too many.
    pub fn clauses(&self) -> Option<&[Clause<'a>]> {
        self.clauses.as_deref()
    }

    /// Returns `true` if the rule provably matches every request that satisfies the clause.
    pub fn covers(&self, clause: &Clause<'_>) -> bool {
        self.clauses.iter().flatten().any(|candidate| candidate.covers(clause))
    }
}

impl Clause<'_> {
    fn covers(&self, other: &Clause<'_>) -> bool {
        self.0.iter().all(|required| {
            (required.term == Term::Anything && !required.is_negated)
                || other.0.iter().any(|literal| literal.implies(required))
        })
    }

    /// Returns `true` if the clause matches only some paths.
    pub(crate) fn tests_path(&self) -> bool {
        let mut terms = self.0.iter().map(|literal| &literal.term);
        terms.any(|term| matches!(term, Term::Path(_) | Term::PathPrefix(_) | Term::PathPattern(_)))
    }

    fn hostname(&self) -> Option<String> {
        match self.index_key().host {
            HostKey::Any => None,
            HostKey::Exact(name) => Some(name.to_string()),
            HostKey::Wildcard(parent) => Some(format!("*.{parent}")),
        }
    }

    /// Returns the clause's host and path constraint.
    pub fn index_key(&self) -> IndexKey {
        let mut key = IndexKey::default();
        let mut longest_prefix: &[u8] = b"";
        for Literal { term, .. } in self.0.iter().filter(|literal| !literal.is_negated) {
            match term {
                Term::Host(name) => key.host = HostKey::Exact(Arc::from(&**name)),
                Term::HostBelow(parent) if key.host == HostKey::Any => {
                    key.host = HostKey::Wildcard(Arc::from(*parent));
                }
                Term::Path(path) => key.path = PathKey::Exact(Arc::from(&**path)),
                Term::PathPrefix(prefix) if prefix.len() > longest_prefix.len() => {
                    longest_prefix = prefix
                }
                Term::PathPattern(pattern)
                    if pattern.literal_prefix().len() > longest_prefix.len() =>
                {
                    longest_prefix = pattern.literal_prefix().as_bytes();
                }
                _ => {}
            }
        }
        if key.path == PathKey::Any && !longest_prefix.is_empty() {
            key.path = PathKey::Prefix(longest_prefix.into());
        }
        key
    }

    /// Returns `true` if no request can satisfy both clauses.
    pub(crate) fn is_disjoint(&self, other: &Clause<'_>) -> bool {
        self.0.iter().any(|one| other.0.iter().any(|two| one.contradicts(two)))
    }

    /// Returns the conjunction of both clauses, unless they contradict each other.
    fn intersect(&self, other: &Self) -> Option<Self> {
        let all = || Self(self.0.iter().chain(&other.0).cloned().collect());
        (!self.is_disjoint(other)).then(all)
    }
}

impl Literal<'_> {
    fn implies(&self, other: &Self) -> bool {
        match (self.is_negated, other.is_negated) {
            (false, false) => self.term.implies(&other.term),
            (false, true) => self.term.is_disjoint(&other.term),
            (true, true) => other.term.implies(&self.term),
            (true, false) => false,
        }
    }

    fn contradicts(&self, other: &Self) -> bool {
        match (self.is_negated, other.is_negated) {
            (false, false) => self.term.is_disjoint(&other.term),
            (false, true) => self.term.implies(&other.term),
            (true, false) => other.term.implies(&self.term),
            (true, true) => false,
        }
    }
}

fn build_clauses(node: &MatcherNode) -> Option<Vec<Clause<'_>>> {
    match node {
        MatcherNode::Leaf { matcher, is_negated: false, .. } => Some(positive_clauses(matcher)),
        MatcherNode::Leaf { matcher, is_negated: true, .. } => {
            Some(negated_clause(matcher).into_iter().collect())
        }
        MatcherNode::Any(nodes) => {
            let mut all = Vec::new();
            for node in nodes {
                all.extend(build_clauses(node)?);
                (all.len() <= CLAUSES_MAX).then_some(())?;
            }
            Some(all)
        }
        MatcherNode::All(nodes) => {
            let mut all = vec![Clause::default()];
            for node in nodes {
                let more = build_clauses(node)?;
                (all.len().saturating_mul(more.len()) <= CLAUSES_MAX).then_some(())?;
                all = all
                    .iter()
                    .flat_map(|clause| more.iter().filter_map(|m| clause.intersect(m)))
                    .collect();
            }
            Some(all)
        }
    }
}

/// Returns one clause per satisfiable term.
fn positive_clauses(matcher: &HttpMatcher) -> Vec<Clause<'_>> {
    let terms = matcher.terms().into_iter().filter(|term| !matches!(term, Term::Nothing(_)));
    terms.map(|term| Clause(vec![Literal { term, is_negated: false }])).collect()
}

/// Returns the clause that negates all terms, or `None` if one of them always holds.
fn negated_clause(matcher: &HttpMatcher) -> Option<Clause<'_>> {
    let terms = matcher.terms();
    if terms.contains(&Term::Anything) {
        return None;
    }
    let terms = terms.into_iter().filter(|term| !matches!(term, Term::Nothing(_)));
    Some(Clause(terms.map(|term| Literal { term, is_negated: true }).collect()))
}

/// Rules with more clauses are not analyzed.
/// ``(Host(`a`) || Host(`b`)) && (Path(`/c`) || Path(`/d`))`` has four.
const CLAUSES_MAX: usize = 1024;

#[cfg(test)]
mod tests;
