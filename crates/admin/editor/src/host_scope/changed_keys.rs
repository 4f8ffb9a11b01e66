//! The first check of a limited editor's change: on the parsed files, before they are decoded.

use std::collections::{BTreeMap, BTreeSet};

use config::host_limit::allowlist;
use serde_json::Value;

use super::{HTTP_ONLY_MESSAGE, describe_object, scope_error};
use crate::config_dir::FileReplacement;
use crate::error::EditorError;
use crate::file_content::try_content_to_json;
use crate::object_graph::{ObjectId, http_kind};

/// Checks that the files differ only in HTTP objects, and only in their allowlisted keys. Returns
/// the objects.
pub(crate) fn check_changed_keys(
    replacements: &[FileReplacement],
) -> Result<BTreeSet<ObjectId>, EditorError> {
    let mut touched = BTreeSet::new();
    for FileReplacement { target, old_content: before, new_content } in replacements {
        let stem = target.path.file_stem().unwrap_or_default().to_ascii_lowercase();
        if before.is_empty() && (stem == "ferrovia" || stem == "traefik") {
            return Err(scope_error("create a file that may be read as the static configuration"));
        }
        let roots = [&*String::from_utf8_lossy(before), new_content.as_str()]
            .map(|it| try_content_to_json(&target.name, it));
        let [Some(old), Some(new)] = &roots else {
            return Err(scope_error("change a file that does not parse"));
        };
        let (old, new) = (index_by_path(old), index_by_path(new));
        let mut spellings: BTreeMap<ObjectId, usize> = BTreeMap::new();
        let mut changed = Vec::new();
        for keys in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let id = match keys[..] {
                [protocol, section, name] => {
                    http_kind(protocol, section).map(|it| (it, format!("{name}@file")))
                }
                _ => None,
            };
            if let Some(id) = &id {
                *spellings.entry(id.clone()).or_default() += 1;
            }
            if old.get(keys) != new.get(keys) {
                changed.push((
                    id.ok_or_else(|| scope_error(HTTP_ONLY_MESSAGE))?,
                    old.get(keys),
                    new.get(keys),
                ));
            }
        }
        for (id, before, written) in changed {
            if spellings[&id] > 1 {
                return Err(scope_error(&format!(
                    "change {}, which is defined twice",
                    describe_object(&id)
                )));
            }
            let unlisted =
                written.and_then(|it| allowlist::find_denied_change(id.0, before.copied(), it));
            if let Some(option) = unlisted {
                return Err(scope_error(&format!("write {option:?} in {}", describe_object(&id))));
            }
            touched.insert(id);
        }
    }
    Ok(touched)
}

/// Indexes a file's values by their first three keys as spelled, or by fewer if the path is
/// shorter.
fn index_by_path(root: &Value) -> BTreeMap<Vec<&str>, &Value> {
    let mut found = BTreeMap::new();
    let mut pending = vec![(Vec::new(), root)];
    while let Some((keys, value)) = pending.pop() {
        match value {
            Value::Null if keys.len() < 3 => {}
            Value::Object(entries) if keys.len() < 3 => {
                pending.extend(
                    entries.iter().map(|(key, it)| ([&keys[..], &[key.as_str()]].concat(), it)),
                );
            }
            _ => drop(found.insert(keys, value)),
        }
    }
    found
}
