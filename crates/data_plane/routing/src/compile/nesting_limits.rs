//! Limits on objects that contain each other: chains, composite services and router trees.
//!
//! Building, health checks and requests walk these recursively, and walk a shared object once for
//! each reference to it. So both the depth and the expanded size are measured first, in linear time
//! and without recursion.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::Hash;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Configuration;

use super::error::CompileError;
use crate::qualify;

/// Finds the HTTP services and middlewares that exceed a limit, by qualified name.
pub(super) fn find_oversized_http(
    configuration: &Configuration,
) -> HashSet<(ConfigObjectKind, String)> {
    let id =
        |kind: ConfigObjectKind, name: &str, owner: &str| (kind, qualify(name, owner).into_owned());
    let mut graph = BTreeMap::new();
    for (name, service) in &configuration.http.services {
        let middlewares =
            service.all_middlewares().map(|it| id(ConfigObjectKind::Middleware, it, name));
        let children = service.children().map(|it| id(ConfigObjectKind::Service, it, name));
        let references: Vec<_> = middlewares.chain(children).collect();
        if !references.is_empty() {
            graph.insert((ConfigObjectKind::Service, name.clone()), references);
        }
    }
    for (name, middleware) in &configuration.http.middlewares {
        let members = middleware.chain_members().unwrap_or_default().iter();
        let members = members.map(|it| id(ConfigObjectKind::Middleware, it, name));
        let service =
            middleware.referenced_service().map(|it| id(ConfigObjectKind::Service, it, name));
        let references: Vec<_> = members.chain(service).collect();
        if !references.is_empty() {
            graph.insert((ConfigObjectKind::Middleware, name.clone()), references);
        }
    }
    find_oversized(&graph)
}

/// Finds the keys of `graph` that exceed a limit. A reference that closes a cycle counts as a leaf;
/// cycles are reported by the caller, which must also bound its own depth.
pub(super) fn find_oversized<K: Clone + Eq + Hash + Ord>(
    graph: &BTreeMap<K, Vec<K>>,
) -> HashSet<K> {
    let mut sizes: HashMap<&K, Size> = HashMap::with_capacity(graph.len());
    let mut oversized = HashSet::new();
    let mut stack: Vec<(&K, bool)> = graph.keys().rev().map(|key| (key, false)).collect();
    while let Some((key, is_entered)) = stack.pop() {
        let Some(references) = graph.get(key) else { continue };
        if is_entered {
            let child = references.iter().map(|it| sizes.get(it).copied().unwrap_or_default());
            let size = child.fold(Size::default(), |size, child| Size {
                depth: size.depth.max(child.depth + 1),
                reference_count: size
                    .reference_count
                    .saturating_add(child.reference_count)
                    .saturating_add(1),
            });
            if size.depth > DEPTH_MAX || size.reference_count - references.len() > REFERENCES_MAX {
                oversized.insert(key.clone());
            }
            sizes.insert(key, size);
        } else if !sizes.contains_key(key) {
            sizes.insert(key, Size::default());
            stack.push((key, true));
            stack.extend(references.iter().rev().map(|it| (it, false)));
        }
    }
    oversized
}

/// Returns the error for an object that exceeds a limit. `kind` is its user-facing kind.
pub(super) fn limit_exceeded_error(kind: &str, name: &str) -> CompileError {
    let message = format!(
        "the {kind} {name:?} nests more than {DEPTH_MAX} levels deep, or expands to more than \
         {REFERENCES_MAX} nested references"
    );
    CompileError::new(DIAGNOSTIC_CODE, message)
}

/// Returns the error for a router or service with too many middlewares after chain expansion.
pub(super) fn middleware_limit_error() -> CompileError {
    let message = format!("more than {STAGES_MAX} middlewares, with chains expanded");
    CompileError::new(DIAGNOSTIC_CODE, message).at_field("middlewares")
}

#[derive(Clone, Copy, Default)]
struct Size {
    depth: usize,
    reference_count: usize,
}

const DIAGNOSTIC_CODE: &str = "nesting-limit";
/// Levels of references below one object.
pub(super) const DEPTH_MAX: usize = 64;
/// References below an object's own, a shared object counting each time that it is reached.
const REFERENCES_MAX: usize = 10_000;
/// Middlewares of one router or service.
pub(super) const STAGES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    /// Each level names the one before `fan_out` times. Returns the lowest level that exceeds a limit.
    fn first_oversized(levels: usize, fan_out: usize) -> Option<usize> {
        let graph = (1..=levels).map(|level| (level, vec![level - 1; fan_out])).collect();
        find_oversized(&graph).into_iter().min()
    }

    #[test]
    fn too_deep_or_exponentially_expanding_references_are_detected() {
        assert_eq!(first_oversized(DEPTH_MAX, 1), None);
        assert_eq!(first_oversized(50_000, 1), Some(DEPTH_MAX + 1));
        assert_eq!(first_oversized(200, 2), Some(13));
        assert_eq!(first_oversized(1, 50_000), None);
    }

    #[test]
    fn circular_references_are_not_reported_as_exceeding_nesting_limits() {
        assert!(find_oversized(&BTreeMap::from([(1, vec![2]), (2, vec![1, 2])])).is_empty());
    }
}
