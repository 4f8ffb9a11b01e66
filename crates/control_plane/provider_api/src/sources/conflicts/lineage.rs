//! A router together with the parents that its requests pass first.

use std::collections::HashSet;

use config::protection::{Protection, RouterView};

use super::protocol::Protocol;
use super::references::local_name;
use super::resolved_files::ResolvedFile;

/// A router that a request may pass.
pub(super) struct Ancestor<'a> {
    /// Without the parents that were found.
    pub(super) router: RouterView<'a>,
    pub(super) protection: Protection,
    /// Their positions in the lineage.
    pub(super) parents: Vec<usize>,
}

/// Returns a router, followed by its ancestors.
pub(super) fn lineage<'a>(
    file: ResolvedFile<'_, 'a>,
    protocol: Protocol,
    name: &'a str,
) -> Vec<Ancestor<'a>> {
    let (mut names, mut ancestors) = (vec![(file.source, name)], Vec::new());
    while let Some(&(source, name)) = names.get(ancestors.len()) {
        let file = ResolvedFile { source, ..file };
        let mut router = file.router(protocol, name);
        let find_parent = |reference: &'a String| {
            let parent = local_name(reference, file.resolution.definitions.provider)?;
            Some((file.owner(protocol.router, parent)?, parent))
        };
        let found: Option<Vec<_>> = router.parents.iter().map(find_parent).collect();
        if found.is_some() {
            router.parents = &[];
        }
        let mut parents = Vec::new();
        for parent in found.unwrap_or_default() {
            let position = names.iter().position(|it| *it == parent);
            parents.push(position.unwrap_or(names.len()));
            names.extend(position.is_none().then_some(parent));
        }
        ancestors.push(Ancestor {
            router,
            protection: file.protection_of(protocol, name),
            parents,
        });
    }
    ancestors
}

/// Returns `true` if every way to the first router of a lineage passes one that is `wanted`.
pub(super) fn is_always_passed(
    lineage: &[Ancestor<'_>],
    wanted: impl Fn(&Ancestor<'_>) -> bool,
) -> bool {
    let (mut pending, mut visited) = (vec![0], HashSet::new());
    while let Some(position) = pending.pop() {
        let ancestor = &lineage[position];
        if visited.insert(position) && !wanted(ancestor) {
            if ancestor.parents.is_empty() {
                return false;
            }
            pending.extend(&ancestor.parents);
        }
    }
    true
}
