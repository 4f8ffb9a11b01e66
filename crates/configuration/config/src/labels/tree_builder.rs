//! Builds the located tree from flat names.

use std::cmp::Reverse;
use std::collections::HashMap;

use super::Label;
use crate::decode::scalar::parse_bool;
use crate::decode::schema::{OptionKind, OptionTree};
use crate::diagnostic::{Diagnostic, SourceLocation};
use crate::diagnostic_cause::Cause;
use crate::flat_keys::get_or_insert_by;
use crate::key_indices::{is_index, split_indices};
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue};

/// Builds a tree from labels sorted by name.
pub(super) struct Reader<'a> {
    separator: char,
    tree: IndexedTree,
    /// Sections that are disabled, regardless of the options set in them.
    disabled_sections: Vec<(Vec<&'a str>, SourceLocation)>,
    pub(super) diagnostics: Vec<Diagnostic>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(separator: char, origin: &str) -> Self {
        let root = ConfigTreeNode::null(SourceLocation::without_line(origin));
        let tree = IndexedTree { root, children: HashMap::new() };
        Self { separator, tree, disabled_sections: Vec::new(), diagnostics: Vec::new() }
    }

    /// Adds a label. `tree` is the schema of the target type.
    pub(super) fn add_label(&mut self, label: &Label<'a>, tree: &OptionTree) {
        let path = Path::new(label.name, self.separator, tree);
        if path.keys.len() > KEY_DEPTH_MAX {
            self.warn_malformed(label, "has too many parts and is ignored");
            return;
        }
        if path.keys.get(2).is_some_and(|name| name.is_empty()) {
            self.warn_malformed(label, "has no name between two dots and is ignored");
            return;
        }
        let node = self.tree.get_or_insert(&path.keys, &label.location);
        let is_section = matches!(node.value, ConfigTreeValue::Mapping(_));
        let is_true = label.value.is_empty() || label.value.eq_ignore_ascii_case("true");
        match path.kind {
            Some(OptionKind::Switch) if path.is_user_defined || is_true => {
                if !is_section {
                    node.value = ConfigTreeValue::Mapping(Vec::new());
                }
                if !is_true {
                    // Traefik: `routers.shop=Host(…)` is a router without a rule.
                    self.warn(label, "invalid-value", "has a value without a key and is ignored");
                }
            }
            Some(OptionKind::Switch) => {
                self.disabled_sections.push((path.keys, label.location.clone()));
                if parse_bool(label.value) != Some(false) {
                    self.warn(label, "invalid-value", "is not true and is treated as false");
                }
            }
            // Directory keys of a key-value store.
            Some(OptionKind::Section | OptionKind::Map) if label.value.is_empty() => {}
            _ if is_section => {}
            _ => {
                let before = std::mem::replace(
                    node,
                    ConfigTreeNode::from_text(label.value, label.location.clone()),
                );
                if before.value != ConfigTreeValue::Null {
                    self.warn(label, "duplicate-key", "replaces another value of the same key");
                }
            }
        }
    }

    pub(super) fn warn(&mut self, label: &Label<'_>, code: &'static str, message: &str) {
        self.diagnostics
            .push(Diagnostic::warning(code, message).with_location(Some(label.location.clone())));
    }

    fn warn_malformed(&mut self, label: &Label<'_>, message: &str) {
        let diagnostic =
            Diagnostic::warning("invalid-value", message).caused_by(Cause::MalformedKey);
        self.diagnostics.push(diagnostic.with_location(Some(label.location.clone())));
    }

    /// Returns the tree and the collected diagnostics.
    pub(super) fn finish(mut self) -> (ConfigTreeNode, Vec<Diagnostic>) {
        // The deepest come first, because a disabled section loses its entries.
        self.disabled_sections.sort_by_key(|(keys, _)| Reverse(keys.len()));
        for (keys, place) in self.disabled_sections {
            *self.tree.get_or_insert(&keys, &place) =
                ConfigTreeNode::from_text("false", place.clone());
        }
        (self.tree.root, self.diagnostics)
    }
}

/// A tree that finds a key without comparing it with its siblings. A key-value store may have
/// thousands of routers.
struct IndexedTree {
    root: ConfigTreeNode,
    /// By the ID of the parent, and the lowercase key.
    children: HashMap<(usize, String), Child>,
}

struct Child {
    /// The root has 0.
    id: usize,
    /// Among the entries of the parent.
    position: usize,
}

impl IndexedTree {
    fn get_or_insert(&mut self, keys: &[&str], location: &SourceLocation) -> &mut ConfigTreeNode {
        let (children, mut parent_id) = (&mut self.children, 0);
        get_or_insert_by(&mut self.root, keys.iter().copied(), location, |entries, key| {
            let new_child = Child { id: children.len() + 1, position: entries.len() };
            let child = children.entry((parent_id, key.to_ascii_lowercase())).or_insert(new_child);
            parent_id = child.id;
            (child.position < entries.len()).then_some(child.position)
        })
    }
}

/// A flat name split into keys.
struct Path<'a> {
    keys: Vec<&'a str>,
    /// The kind of the last key, if it is in the schema.
    kind: Option<OptionKind>,
    /// Whether the last key is a user-defined name.
    is_user_defined: bool,
}

impl<'a> Path<'a> {
    fn new(name: &'a str, separator: char, root: &OptionTree) -> Self {
        let mut keys: Vec<&str> = Vec::new();
        let (mut tree, mut is_user_defined) = (Some(root), false);
        let mut rest = name;
        while !rest.is_empty() {
            let is_map = |tree: &OptionTree| tree.kind == Some(OptionKind::Map);
            let value = tree.filter(|tree| is_map(tree)).and_then(|tree| tree.child(rest));
            // Header names may contain dots. Plugin settings are nested.
            if value.is_some_and(|value| value.kind == Some(OptionKind::Value))
                && keys.last().is_none_or(|key| !key.eq_ignore_ascii_case("plugin"))
            {
                keys.push(rest);
                tree = value;
                break;
            }
            let (segment, after) = rest.split_once(separator).unwrap_or((rest, ""));
            for key in split_indices(segment) {
                // Traefik: `domains.main` is also a list item.
                let item =
                    tree.filter(|tree| tree.kind == Some(OptionKind::List) && !is_index(key));
                if let Some(item) = item.and_then(|tree| tree.child(SINGLE_ITEM_INDEX)) {
                    keys.push(SINGLE_ITEM_INDEX);
                    tree = Some(item);
                }
                is_user_defined = tree.is_some_and(is_map);
                tree = tree.and_then(|tree| tree.child(key));
                keys.push(key);
            }
            rest = after;
        }
        Self { keys, kind: tree.and_then(|tree| tree.kind), is_user_defined }
    }
}

const SINGLE_ITEM_INDEX: &str = "0";
/// More than any option has. Prevents stack overflow on deep trees.
const KEY_DEPTH_MAX: usize = 64;
