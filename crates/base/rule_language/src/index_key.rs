//! Index keys: a rule's host and path constraints in a form suited to lookup.
//!
//! A rule yields a list of [`IndexKey`]s, and cannot match a request that satisfies none of them.
//! Keys apply to the hostname without trailing dots, and to the routing path.

use std::sync::Arc;

/// A host and path constraint. The default matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexKey {
    pub host: HostKey,
    pub path: PathKey,
    /// Whether the rule certainly matches a request that satisfies this key. Valid for hostnames
    /// with at most one trailing dot.
    pub guarantees_match: bool,
}

/// A constraint on the hostname, in lowercase and without trailing dots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum HostKey {
    #[default]
    Any,
    /// Exactly this non-empty name.
    Exact(Arc<str>),
    /// Any one label under this non-empty domain.
    Wildcard(Arc<str>),
}

/// A constraint on the routing path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PathKey {
    #[default]
    Any,
    Exact(Arc<[u8]>),
    Prefix(Arc<[u8]>),
}

impl IndexKey {
    /// Returns the key for matchers that always match.
    pub(crate) fn match_all() -> Self {
        Self { guarantees_match: true, ..Self::default() }
    }

    /// Returns the key for a lowercase host expression: `a.b` or `*.b`.
    pub(crate) fn from_host(expression: &str) -> Self {
        let name = expression.trim_end_matches('.');
        let has_dots = expression.len() - name.len() > 1;
        let host = if let Some(parent) = name.strip_prefix("*.") {
            HostKey::Wildcard(parent.into())
        } else if name.is_empty() || name.starts_with('*') {
            return Self::default();
        } else {
            HostKey::Exact(name.into())
        };
        Self { host, path: PathKey::Any, guarantees_match: !has_dots }
    }

    pub(crate) fn from_path(path: PathKey) -> Self {
        Self { host: HostKey::Any, path, guarantees_match: true }
    }

    /// Returns the same constraint as a necessary but not sufficient condition.
    pub(crate) fn into_prefilter(self) -> Self {
        Self { guarantees_match: false, ..self }
    }

    fn is_unconstrained(&self) -> bool {
        self.host == HostKey::Any && self.path == PathKey::Any
    }

    /// Returns the intersection of both keys, or `None` if it is empty.
    fn intersect(&self, other: &Self) -> Option<Self> {
        Some(Self {
            host: self.host.intersect(&other.host)?,
            path: self.path.intersect(&other.path)?,
            guarantees_match: self.guarantees_match && other.guarantees_match,
        })
    }
}

impl HostKey {
    /// Returns `true` if a hostname without trailing dots satisfies the constraint.
    #[inline]
    pub fn matches(&self, host: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Exact(name) => **name == *host,
            Self::Wildcard(parent) => {
                host.split_once('.').is_some_and(|(_, tail)| *tail == **parent)
            }
        }
    }

    fn intersect(&self, other: &Self) -> Option<Self> {
        let is_under =
            |name: &str, parent: &str| name.split_once('.').is_some_and(|(_, tail)| tail == parent);
        match (self, other) {
            (Self::Any, key) | (key, Self::Any) => Some(key.clone()),
            (Self::Exact(name), Self::Wildcard(parent))
            | (Self::Wildcard(parent), Self::Exact(name)) => {
                is_under(name, parent).then(|| Self::Exact(name.clone()))
            }
            (one, two) => (one == two).then(|| one.clone()),
        }
    }
}

impl PathKey {
    #[inline]
    pub fn is_exact(&self) -> bool {
        matches!(self, Self::Exact(_))
    }

    /// Returns the path or the prefix. Any path has the empty prefix.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Any => &[],
            Self::Exact(path) | Self::Prefix(path) => path,
        }
    }

    /// Returns the intersection of both keys, or `None` if it is empty.
    pub fn intersect(&self, other: &Self) -> Option<Self> {
        match (self, other) {
            (Self::Any, key) | (key, Self::Any) => Some(key.clone()),
            (Self::Exact(path), Self::Prefix(prefix))
            | (Self::Prefix(prefix), Self::Exact(path)) => {
                path.starts_with(prefix).then(|| Self::Exact(path.clone()))
            }
            (Self::Exact(one), Self::Exact(two)) => (one == two).then(|| Self::Exact(one.clone())),
            (Self::Prefix(one), Self::Prefix(two)) => {
                let (long, short) = if one.len() > two.len() { (one, two) } else { (two, one) };
                long.starts_with(short).then(|| Self::Prefix(long.clone()))
            }
        }
    }

    /// Returns `true` if a path satisfies the constraint.
    #[inline]
    pub fn matches(&self, path: &[u8]) -> bool {
        match self {
            Self::Any => true,
            Self::Exact(exact) => path == &**exact,
            Self::Prefix(prefix) => path.starts_with(prefix),
        }
    }
}

/// Returns the keys of two rules joined by `&&`.
pub(crate) fn intersect_keys(left: Vec<IndexKey>, right: Vec<IndexKey>) -> Vec<IndexKey> {
    if left.len().saturating_mul(right.len()) > INTERSECTION_KEYS_MAX {
        // Either side alone is a necessary condition; prefer the one that constrains the host.
        let selectivity = |keys: &[IndexKey]| {
            let hosts = keys.iter().filter(|key| key.host != HostKey::Any).count();
            let paths = keys.iter().filter(|key| key.path != PathKey::Any).count();
            (hosts == keys.len(), paths == keys.len())
        };
        let chosen = if selectivity(&right) > selectivity(&left) { right } else { left };
        return chosen.into_iter().map(IndexKey::into_prefilter).collect();
    }
    left.iter().flat_map(|left| right.iter().filter_map(|right| left.intersect(right))).collect()
}

/// Returns the keys of rules joined by `||`.
pub(crate) fn union_keys(keys: impl Iterator<Item = IndexKey>) -> Vec<IndexKey> {
    let keys: Vec<IndexKey> = keys.collect();
    let unconstrained =
        keys.iter().filter(|key| key.is_unconstrained()).max_by_key(|key| key.guarantees_match);
    match unconstrained {
        Some(unconstrained) => vec![unconstrained.clone()],
        None => keys,
    }
}

/// The maximum number of keys that `&&` may produce.
/// ``(Host(`a`) || Host(`b`)) && (Path(`/c`) || Path(`/d`))`` has four.
const INTERSECTION_KEYS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use crate::{Rule, RuleSyntax};

    /// Checks the keys as `host path decides`.
    fn check(rule: &str, expected: &[&str]) {
        let keys: Vec<_> = Rule::parse(rule, RuleSyntax::V3)
            .expect("a good rule")
            .index_keys()
            .iter()
            .map(|key| {
                let host = match &key.host {
                    super::HostKey::Any => "-".to_owned(),
                    super::HostKey::Exact(name) => name.to_string(),
                    super::HostKey::Wildcard(parent) => format!("*.{parent}"),
                };
                let path = match &key.path {
                    super::PathKey::Any => "-".to_owned(),
                    super::PathKey::Exact(path) => String::from_utf8_lossy(path).into_owned(),
                    super::PathKey::Prefix(path) => {
                        format!("{}…", String::from_utf8_lossy(path))
                    }
                };
                format!(
                    "{host} {path} {}",
                    if key.guarantees_match { "decides" } else { "evaluate" }
                )
            })
            .collect();
        assert_eq!(keys, expected, "keys of {rule}");
    }

    #[test]
    fn host_and_path_only_rules_need_no_evaluation() {
        check("Host(`A.b`)", &["a.b - decides"]);
        check("Host(`a.b.`)", &["a.b - decides"]);
        check("Host(`*.b`)", &["*.b - decides"]);
        check("Host(`*`)", &["- - decides"]);
        check("Host(`a`) && PathPrefix(`/x`)", &["a /x… decides"]);
        check("Host(`a`) && Path(`/x`)", &["a /x decides"]);
        check("Host(`a`) || Host(`b`)", &["a - decides", "b - decides"]);
        check("(Host(`a`) || Host(`b`)) && PathPrefix(`/x`)", &["a /x… decides", "b /x… decides"]);
        check("!(!Host(`a`) || !PathPrefix(`/x`))", &["a /x… decides"]);
    }

    #[test]
    fn rules_that_the_index_cannot_decide_are_marked_for_evaluation() {
        check("Host(`a`) && Method(`GET`)", &["a - evaluate"]);
        check("Host(`a`) && !Path(`/x`)", &["a - evaluate"]);
        check("Host(`a`) || Method(`GET`)", &["- - evaluate"]);
        check("!Host(`a`)", &["- - evaluate"]);
        check("Host(`a..`)", &["a - evaluate"]);
        check("Host(`.`)", &["- - evaluate"]);
        check("PathRegexp(`^/api/v[0-9]`)", &["- /api/v… evaluate"]);
    }

    #[test]
    fn contradictory_matchers_yield_no_index_key() {
        check("Host(`a`) && Host(`b`)", &[]);
        check("Host(`a.b`) && Host(`*.b`)", &["a.b - decides"]);
        check("Host(`a.c`) && Host(`*.b`)", &[]);
        check("Path(`/a`) && PathPrefix(`/b`)", &[]);
        check("PathPrefix(`/a`) && PathPrefix(`/ab`)", &["- /ab… decides"]);
        check("Path(`/ab`) && PathPrefix(`/a`)", &["- /ab decides"]);
    }
}
