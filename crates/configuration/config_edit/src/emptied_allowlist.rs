//! The exception to removing emptied parents: without its allowlists, `ldap` admits all users.

use config::located_tree::ConfigTreeNode;
use serde_json::Value as Json;

use super::ValueEdit;
use super::path::KeyPathSegment::{self, Index, Name};
use super::path::get_child;

/// Returns the change that writes `[]`, if `removed` is the only item of such a list.
pub(super) fn replacement(root: &ConfigTreeNode, removed: &[KeyPathSegment]) -> Option<ValueEdit> {
    let [_, _, _, Name(kind), Name(option), Index(0)] = removed else { return None };
    let is_allowlist = kind.eq_ignore_ascii_case("ldap")
        && ["allowedGroups", "allowedUsers"].iter().any(|it| it.eq_ignore_ascii_case(option));
    let (_, path) = removed.split_last()?;
    let list = path.iter().try_fold(root, |node, key| get_child(node, key))?;
    (is_allowlist && list.items()?.len() == 1)
        .then(|| ValueEdit { path: path.to_vec(), value: Some(Json::Array(Vec::new())) })
}
