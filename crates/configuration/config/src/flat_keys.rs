//! Builds the located tree from the dotted names of flat sources.

use crate::decode::schema::OptionTree;
use crate::diagnostic::SourceLocation;
use crate::key_indices::split_indices;
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue, MappingKey};

/// A flag or a variable.
#[derive(Clone, Debug)]
pub(crate) struct FlatValue {
    /// The dotted name of the option.
    pub(crate) path: String,
    pub(crate) value: String,
    pub(crate) location: SourceLocation,
}

/// Sets the value at a dotted path such as `entrypoints.web.http.tls.domains[0].main`. A section
/// takes precedence over a scalar, so `--api` and `--api.insecure` combine in any order.
pub(crate) fn insert(
    root: &mut ConfigTreeNode,
    schema: &OptionTree,
    path: &str,
    value: &str,
    location: &SourceLocation,
) {
    let node = get_or_insert(root, split(path, schema), location);
    if !matches!(node.value, ConfigTreeValue::Mapping(_)) {
        *node = ConfigTreeNode::from_text(value, location.clone());
    }
}

/// Splits a dotted path into keys. In a map of scalars, the rest of the path is one key.
pub(crate) fn split<'p>(path: &'p str, schema: &OptionTree) -> Vec<&'p str> {
    let mut keys = Vec::new();
    let mut schema = Some(schema);
    let mut rest = Some(path);
    while let Some(path) = rest {
        if schema.is_some_and(OptionTree::is_map_of_scalars) {
            keys.push(path);
            break;
        }
        let mut parts = path.splitn(2, '.');
        for key in split_indices(parts.next().unwrap_or_default()) {
            schema = schema.and_then(|schema| schema.child(key));
            keys.push(key);
        }
        rest = parts.next();
    }
    keys
}

/// Returns the node at `keys`, creating a null node if needed. Keys match case-insensitively.
pub(crate) fn get_or_insert<'n, 'k>(
    root: &'n mut ConfigTreeNode,
    keys: impl IntoIterator<Item = &'k str>,
    location: &SourceLocation,
) -> &'n mut ConfigTreeNode {
    get_or_insert_by(root, keys, location, |entries, text| {
        entries.iter().position(|(key, _)| key.text.eq_ignore_ascii_case(text))
    })
}

/// Like [`get_or_insert`]. `find` returns the position of each key among the entries of its parent.
pub(crate) fn get_or_insert_by<'n, 'k>(
    root: &'n mut ConfigTreeNode,
    keys: impl IntoIterator<Item = &'k str>,
    location: &SourceLocation,
    mut find: impl FnMut(&[(MappingKey, ConfigTreeNode)], &str) -> Option<usize>,
) -> &'n mut ConfigTreeNode {
    keys.into_iter().fold(root, |node, text| {
        if !matches!(node.value, ConfigTreeValue::Mapping(_)) {
            node.value = ConfigTreeValue::Mapping(Vec::new());
        }
        let ConfigTreeValue::Mapping(entries) = &mut node.value else {
            unreachable!("the node was just made a mapping")
        };
        let position = find(entries, text).unwrap_or_else(|| {
            let key = MappingKey { text: text.to_owned(), location: location.clone() };
            entries.push((key, ConfigTreeNode::null(location.clone())));
            entries.len() - 1
        });
        &mut entries[position].1
    })
}
