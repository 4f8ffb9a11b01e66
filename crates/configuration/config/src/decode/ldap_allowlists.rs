//! The lists of `ldap`, which admit all users if they are unset, and no one if they are empty.
//!
//! Stored and replicated settings have `[]` for an unset list. So this decoder, which reads what the
//! operator wrote, replaces empty lists with [`Ldap::NO_ONE`].

use std::sync::LazyLock;

use crate::diagnostic::SourceLocation;
use crate::dynamic::Ldap;
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue, MappingKey};

/// Returns `true` if `key` in `section` is such a list. It must reach the decoder even without a
/// value.
pub fn is_allowlist(section: &str, key: &str) -> bool {
    section.eq_ignore_ascii_case("ldap")
        && Ldap::ALLOWLISTS.iter().any(|name| name.eq_ignore_ascii_case(key))
}

pub(super) fn is_emptied(section: &str, key: &MappingKey, node: &ConfigTreeNode) -> bool {
    is_allowlist(section, &key.text)
        && (node.value == ConfigTreeValue::Null || node.is_empty_value())
}

pub(super) static NO_ONE: LazyLock<ConfigTreeNode> =
    LazyLock::new(|| ConfigTreeNode::from_text(Ldap::NO_ONE, SourceLocation::without_line("")));

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::decode::decode;
    use crate::decode::json::decode_strict;

    fn decode_written(options: &Value) -> Ldap {
        decode(&ConfigTreeNode::from_json(options, ""), None, "")
            .into_valid()
            .expect("valid options")
    }

    #[track_caller]
    fn check(options: &Value, expected: bool) {
        let ldap = decode_written(options);
        assert_eq!(ldap.admits_no_one(), expected, "{options}");
        let serialized = serde_json::to_value(&ldap).expect("JSON");
        assert_eq!(decode_written(&serialized), ldap, "copied from the API");
        assert_eq!(decode_strict(&serialized), Ok(ldap), "stored");
    }

    #[test]
    fn empty_list_admits_no_one_unless_the_other_has_an_entry() {
        check(&json!({}), false);
        for empty in [json!([]), json!(""), json!({}), Value::Null] {
            check(&json!({"allowedusers": empty}), true);
            check(&json!({"allowedGroups": empty}), true);
            check(&json!({"allowedGroups": empty, "allowedUsers": empty}), true);
            check(&json!({"allowedGroups": empty, "allowedUsers": ["ann"]}), false);
            check(&json!({"allowedGroups": ["cn=ops"], "allowedUsers": empty}), false);
        }
    }

    #[test]
    fn stored_empty_list_is_unset() {
        let stored = json!({"allowedGroups": [], "allowedUsers": []});
        assert_eq!(decode_strict(&stored), Ok(Ldap::default()));
    }
}
