//! Precedence by hostname: an exact host before a wildcard, and that before a route without a host.
//!
//! Routers get a rank instead of a higher priority, because priorities also order them against other
//! providers. See `crates/data_plane/routing/src/index/host_ranks.rs`.

use std::collections::HashSet;

use config::dynamic::Router;

/// The hostnames of a provider that cover another one, or are covered by one. The empty name
/// covers all.
#[derive(Default)]
pub(crate) struct OverlappingHostnames<'a>(HashSet<&'a str>);

impl<'a> OverlappingHostnames<'a> {
    pub(crate) fn new(hostnames: impl Iterator<Item = &'a str> + Clone) -> Self {
        let wide: HashSet<&str> = hostnames.clone().filter_map(covered_suffix).collect();
        let mut overlapping = HashSet::new();
        for name in hostnames.take_while(|_| !wide.is_empty()) {
            let suffixes = name.match_indices('.').map(|(dot, _)| &name[dot..]).chain([""]);
            let wider = suffixes.filter(|it| wide.contains(it) && covered_suffix(name) != Some(it));
            for suffix in wider {
                overlapping.extend([key(name), suffix]);
            }
        }
        Self(overlapping)
    }

    pub(crate) fn contains(&self, hostname: &str) -> bool {
        self.0.contains(key(hostname))
    }
}

/// Returns the [`Router::host_rank`] for a hostname that overlaps another.
pub(crate) fn host_rank(hostname: &str) -> u8 {
    let Some(suffix) = covered_suffix(hostname) else { return Router::EXACT_HOST_RANK };
    let label_count = u8::try_from(suffix.matches('.').count()).unwrap_or(u8::MAX);
    label_count.min(Router::EXACT_HOST_RANK - 2) + 1
}

/// Returns the ending of all hosts that a wildcard or the empty name covers.
fn covered_suffix(hostname: &str) -> Option<&str> {
    if hostname.is_empty() { Some("") } else { hostname.strip_prefix('*') }
}

fn key(hostname: &str) -> &str {
    covered_suffix(hostname).unwrap_or(hostname)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(hostnames: &[&str], expected: &[&str]) {
        let overlapping = OverlappingHostnames::new(hostnames.iter().copied());
        let found = hostnames.iter().copied().filter(|name| overlapping.contains(name));
        assert_eq!(Vec::from_iter(found), expected);
    }

    #[test]
    fn only_hostnames_that_meet_another_overlap() {
        check(&["a.test", "b.test", "*.x.test", "*.x.test"], &[]);
        check(&["a.x.test", "b.test", "*.x.test", "*.y.test"], &["a.x.test", "*.x.test"]);
        check(&["*.a.x.test", "*.x.test"], &["*.a.x.test", "*.x.test"]);
        check(&["", ""], &[]);
        check(&["", "a.test"], &["", "a.test"]);
    }

    #[test]
    fn more_specific_hostnames_rank_higher() {
        let ranks = ["", "*.test", "*.x.test", "a.test"].map(host_rank);
        assert_eq!(ranks, [1, 2, 3, Router::EXACT_HOST_RANK]);
    }
}
