//! JSON merge patches (RFC 7396).

use serde_json::{Map, Value};

/// Merges objects recursively. `null` removes a key, and any other value replaces the old one.
pub fn merge(target: Value, patch: Value) -> Value {
    let Value::Object(patch) = patch else { return patch };
    let mut merged = if let Value::Object(members) = target { members } else { Map::new() };
    for (key, value) in patch {
        let old = merged.remove(&key).unwrap_or_default();
        if !value.is_null() {
            merged.insert(key, merge(old, value));
        }
    }
    merged.into()
}

/// Returns a patch that sets one option of the schema, such as `http.services.<name>.servers[n].url`.
/// Each map has the one key `name`, and each list one item.
pub fn option_patch(path: &str, name: &str, value: Value) -> Value {
    path.rsplit('.').fold(value, |value, segment| {
        let (key, value) = match segment.strip_suffix("[n]") {
            Some(key) => (key, Value::Array(vec![value])),
            None => (segment, value),
        };
        Map::from_iter([(key.replace("<name>", name), value)]).into()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn objects_merge_lists_replace_and_null_removes() {
        let target = json!({"a": {"kept": 1, "list": [1], "removed": 1}});
        let patch = json!({"a": {"list": [2], "removed": null}, "b": {"absent": null}});
        assert_eq!(merge(target, patch), json!({"a": {"kept": 1, "list": [2]}, "b": {}}));
    }
}
