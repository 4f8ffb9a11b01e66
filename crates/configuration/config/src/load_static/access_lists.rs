//! Keeps an emptied access list apart from an unset one.
//!
//! The decoder ignores a key without a value, which would lift a limit. An error is no better: a
//! reload would keep the revoked entry, and a restart would stop all sites.

use crate::Diagnostic;
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue};

/// Replaces each access list that has no entry with `""`, which decodes as an empty list.
pub(super) fn normalize_emptied(root: &ConfigTreeNode) -> ConfigTreeNode {
    let mut root = root.clone();
    for path in ACCESS_LISTS {
        normalize_at(&mut root, path);
    }
    for path in NAMESPACE_LISTS {
        if empty_namespace_list(&root, path).is_some() {
            normalize_at(&mut root, path);
        }
    }
    root
}

/// Warns about each `crossProviderNamespaces` without an entry, because it closes routes that work
/// without the option.
pub(super) fn empty_namespace_warnings(root: &ConfigTreeNode) -> impl Iterator<Item = Diagnostic> {
    NAMESPACE_LISTS.into_iter().filter_map(|path| {
        let node = empty_namespace_list(root, path)?;
        let message =
            format!("{} is empty, so no namespace may reference other providers", path.join("."));
        let hint = "list the namespaces that may, or remove the option";
        let warning = Diagnostic::warning("empty-key", message).with_hint(hint);
        Some(warning.with_location(Some(node.location.clone())))
    })
}

/// Returns the list at a path if it has no entry. A key without a value stays unset.
fn empty_namespace_list<'a>(root: &'a ConfigTreeNode, path: &[&str]) -> Option<&'a ConfigTreeNode> {
    let node = root.get_path(&path.join("."))?;
    (node.value != ConfigTreeValue::Null && is_blank(node)).then_some(node)
}

fn normalize_at(node: &mut ConfigTreeNode, path: &[&str]) {
    let Some((first, rest)) = path.split_first() else {
        if is_blank(node) {
            *node = ConfigTreeNode::from_text("", node.location.clone());
        }
        return;
    };
    for (key, child) in node.entries_mut() {
        if *first == "*" || key.text.eq_ignore_ascii_case(first) {
            normalize_at(child, rest);
        }
    }
}

fn is_blank(node: &ConfigTreeNode) -> bool {
    match &node.value {
        ConfigTreeValue::Null => true,
        ConfigTreeValue::Scalar(scalar) => scalar.text.split(',').all(|it| it.trim().is_empty()),
        ConfigTreeValue::Mapping(entries) if entries.is_empty() => true,
        _ => node.items().is_some_and(|items| items.into_iter().all(is_blank)),
    }
}

/// `*` stands for any name.
const ACCESS_LISTS: [&[&str]; 5] = [
    &["api", "editor", "owners"],
    &["api", "editor", "editors"],
    &["api", "editor", "viewers"],
    &["api", "editor", "hosts", "*"],
    &["providers", "docker", "hosts", "*", "hostnames"],
];

const NAMESPACE_LISTS: [&[&str]; 3] = [
    &["providers", "kubernetesIngress", "crossProviderNamespaces"],
    &["providers", "kubernetesCRD", "crossProviderNamespaces"],
    &["providers", "kubernetesGateway", "crossProviderNamespaces"],
];
