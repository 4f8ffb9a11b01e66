//! Plans the minimal steps for a change, so that unchanged values keep their comments and quoting.

use std::ops::Range;

use config::located_tree::{ConfigTreeNode, ConfigTreeValue};
use serde_json::{Map, Value as Json};

use super::path::{KeyPathSegment, get_child};

/// An edit that parses the text once.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// Replaces a value.
    Set { path: Vec<KeyPathSegment>, value: Json },
    /// Replaces scalars with scalars.
    SetScalars { values: Vec<(Vec<KeyPathSegment>, Json)> },
    /// Adds an entry to a non-empty mapping.
    Add { parent: Vec<KeyPathSegment>, name: String, value: Json },
    /// Inserts items into a non-empty list.
    Insert { parent: Vec<KeyPathSegment>, index: usize, values: Vec<Json> },
    /// Removes items that another item follows.
    RemoveItems { parent: Vec<KeyPathSegment>, range: Range<usize> },
    /// Removes an entry or item that is not the only one.
    Remove { path: Vec<KeyPathSegment> },
}

/// Plans the steps of a change that was already validated against the tree. Each step assumes that
/// the previous ones were applied.
pub(super) fn plan(
    root: &ConfigTreeNode,
    path: &[KeyPathSegment],
    value: Option<&Json>,
) -> Vec<Step> {
    let mut steps = Vec::new();
    match value {
        None => steps.push(Step::Remove { path: removal_path(root, path).to_vec() }),
        Some(value) => {
            let (depth, node) = deepest_node(root, path);
            match path[depth..].split_first() {
                None => plan_value_update(node, path, value, &mut steps),
                Some((key, rest)) => {
                    plan_add(node, &path[..depth], key, wrap_in_parents(rest, value), &mut steps)
                }
            }
        }
    }
    steps
}

/// Returns the path to remove: that of the outermost ancestor that contains only the removed value.
fn removal_path<'p>(root: &ConfigTreeNode, path: &'p [KeyPathSegment]) -> &'p [KeyPathSegment] {
    let mut length = path.len();
    while length > 1 {
        let parent = path[..length - 1].iter().try_fold(root, |node, key| get_child(node, key));
        let is_alone = parent.is_some_and(|parent| match &parent.value {
            ConfigTreeValue::Mapping(entries) => entries.len() == 1,
            ConfigTreeValue::Sequence(items) => items.len() == 1,
            _ => false,
        });
        if !is_alone {
            break;
        }
        length -= 1;
    }
    &path[..length]
}

/// Returns the deepest existing node on a path, and its depth.
fn deepest_node<'n>(
    root: &'n ConfigTreeNode,
    path: &[KeyPathSegment],
) -> (usize, &'n ConfigTreeNode) {
    let mut node = root;
    for (depth, key) in path.iter().enumerate() {
        match get_child(node, key) {
            Some(next) => node = next,
            None => return (depth, node),
        }
    }
    (path.len(), node)
}

/// Wraps a value in the missing parents on `path`.
fn wrap_in_parents(path: &[KeyPathSegment], value: &Json) -> Json {
    path.iter().rev().fold(value.clone(), |value, key| match key {
        KeyPathSegment::Name(name) => Json::Object(Map::from_iter([(name.clone(), value)])),
        KeyPathSegment::Index(_) => Json::Array(vec![value]),
    })
}

fn plan_add(
    node: &ConfigTreeNode,
    parent: &[KeyPathSegment],
    key: &KeyPathSegment,
    value: Json,
    steps: &mut Vec<Step>,
) {
    let parent = parent.to_vec();
    steps.push(match (key, &node.value) {
        (KeyPathSegment::Name(name), ConfigTreeValue::Mapping(entries)) if !entries.is_empty() => {
            Step::Add { parent, name: name.clone(), value }
        }
        (KeyPathSegment::Index(at), ConfigTreeValue::Sequence(items)) if !items.is_empty() => {
            Step::Insert { parent, index: *at, values: vec![value] }
        }
        _ => Step::Set { path: parent, value: wrap_in_parents(std::slice::from_ref(key), &value) },
    });
}

fn plan_value_update(
    node: &ConfigTreeNode,
    path: &[KeyPathSegment],
    value: &Json,
    steps: &mut Vec<Step>,
) {
    match (&node.value, value) {
        (ConfigTreeValue::Mapping(entries), Json::Object(target))
            if !entries.is_empty() && !target.is_empty() =>
        {
            for (name, value) in target {
                let key = KeyPathSegment::Name(name.clone());
                match get_child(node, &key) {
                    Some(node) => plan_value_update(node, &child_path(path, key), value, steps),
                    None => plan_add(node, path, &key, value.clone(), steps),
                }
            }
            let gone = entries.iter().filter(|(key, _)| !target.contains_key(&key.text));
            let remove = |(key, _): &(config::located_tree::MappingKey, ConfigTreeNode)| {
                Step::Remove { path: child_path(path, KeyPathSegment::Name(key.text.clone())) }
            };
            // Last to first, so that an alias goes before its anchor.
            steps.extend(gone.rev().map(remove));
        }
        (ConfigTreeValue::Sequence(items), Json::Array(target))
            if can_edit_in_place(items, target) =>
        {
            plan_list_update(items, path, target, steps);
        }
        _ if super::expected_tree::is_same_value(node, &ConfigTreeNode::from_json(value, "")) => {}
        (ConfigTreeValue::Scalar(_), Json::String(_) | Json::Number(_) | Json::Bool(_)) => {
            let change = (path.to_vec(), value.clone());
            match steps.last_mut() {
                Some(Step::SetScalars { values }) => values.push(change),
                _ => steps.push(Step::SetScalars { values: vec![change] }),
            }
        }
        _ => steps.push(Step::Set { path: path.to_vec(), value: value.clone() }),
    }
}

/// Returns `true` if the items can be edited in place. A TOML array of tables can hold only tables.
fn can_edit_in_place(items: &[ConfigTreeNode], target: &[Json]) -> bool {
    let has_mappings = items.iter().any(|item| matches!(item.value, ConfigTreeValue::Mapping(_)));
    !items.is_empty()
        && !target.is_empty()
        && target.iter().all(|value| value.is_object() == has_mappings)
}

fn plan_list_update(
    items: &[ConfigTreeNode],
    path: &[KeyPathSegment],
    target: &[Json],
    steps: &mut Vec<Step>,
) {
    let is_same = |(item, value): &(&ConfigTreeNode, &Json)| {
        super::expected_tree::is_same_value(item, &ConfigTreeNode::from_json(value, ""))
    };
    let first = items.iter().zip(target).take_while(is_same).count();
    let (old, new) = (&items[first..], &target[first..]);
    let last = old.iter().rev().zip(new.iter().rev()).take_while(is_same).count();
    let (old, new) = (&old[..old.len() - last], &new[..new.len() - last]);
    for (at, (item, value)) in old.iter().zip(new).enumerate() {
        plan_value_update(item, &child_path(path, KeyPathSegment::Index(first + at)), value, steps);
    }
    let index = first + old.len().min(new.len());
    if new.len() > old.len() {
        let values = new[old.len()..].to_vec();
        steps.push(Step::Insert { parent: path.to_vec(), index, values });
    } else if new.len() < old.len() {
        // The last one goes alone, because it may take the preceding separator with it.
        let range = index..first + old.len() - 1;
        if !range.is_empty() {
            steps.push(Step::RemoveItems { parent: path.to_vec(), range });
        }
        steps.push(Step::Remove { path: child_path(path, KeyPathSegment::Index(index)) });
    }
}

fn child_path(path: &[KeyPathSegment], key: KeyPathSegment) -> Vec<KeyPathSegment> {
    path.iter().cloned().chain([key]).collect()
}
