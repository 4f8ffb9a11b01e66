//! Names what a change did to which sites and objects. It has no values, which may be secret.

use std::collections::BTreeSet;

use config::decode_dynamic::ConfigObjectKind;
use control::ControlPlaneState;
use serde_json::Value;
use util::CompactSort;

use super::{ChangedFile, site_edits};
use crate::config_dir::FileReplacement;
use crate::drafts::object_kind;
use crate::file_content::try_content_to_json;

/// Two accounts of one change.
pub(crate) struct Description {
    /// `added a password to shop.example.org`. It names the objects of any other change.
    pub(crate) headline: String,
    /// ``added middleware `shop-login`; changed router `shop` (middlewares)``.
    pub(crate) objects: String,
}

impl Description {
    pub(crate) fn new(state: &ControlPlaneState, replacements: &[FileReplacement]) -> Self {
        let changed = Vec::from_iter(replacements.iter().filter(|it| it.changes_content()));
        let changes = Vec::from_iter(changed.iter().flat_map(|it| {
            let old = String::from_utf8_lossy(&it.old_content);
            describe_file(&it.target.name, &old, &it.new_content)
        }));
        let (edits, explained) = site_edits::find(state, &changed);
        let is_explained = |id: &ObjectId| explained.contains(id);
        let others = changes.iter().filter(|(_, id)| !id.as_ref().is_some_and(is_explained));
        let sites = edits
            .iter()
            .flat_map(|edit| edit.phrases.iter().map(|phrase| (*phrase, edit.address.to_string())));
        // Two routers may have the same hostname.
        let sites = BTreeSet::from_iter(sites).into_iter();
        let parts = [join(sites), join(others.map(|(clause, _)| clause.clone()))];
        Self {
            headline: Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join("; "),
            objects: join(changes.into_iter().map(|(clause, _)| clause)),
        }
    }
}

/// Describes an entry that was stored without a description.
pub(super) fn from_paths(files: &[ChangedFile]) -> String {
    let objects = files.iter().flat_map(|it| &it.paths).filter_map(|path| {
        let mut keys = path.split('.').skip(1);
        Some(format!("{} `{}`", noun(keys.next()?, keys.next()?)?, keys.next()?))
    });
    join(BTreeSet::from_iter(objects).into_iter().map(|object| ("changed", object)))
}

/// A verb and its object.
type Clause = (&'static str, String);
type ObjectId = (ConfigObjectKind, String);

fn describe_file(file: &str, old: &str, new: &str) -> Vec<(Clause, Option<ObjectId>)> {
    let mut clauses = Vec::new();
    if let [Some(old), Some(new)] = &[old, new].map(|text| try_content_to_json(file, text)) {
        for (protocol, sections) in differences([old, new]) {
            let mut sections = differences(sections);
            // A router names its site, and a long description is cut off.
            sections.compact_sort_by_key(|it| it.0 != "routers");
            for (section, objects) in sections {
                if section.eq_ignore_ascii_case("certificates") {
                    clauses.push((("changed", "the custom certificates".to_owned()), None));
                }
                let Some(noun) = noun(protocol, section) else { continue };
                clauses.extend(differences(objects).into_iter().map(|(name, versions)| {
                    let clause = match versions {
                        [Value::Null, _] => ("added", format!("{noun} `{name}`")),
                        [_, Value::Null] => ("removed", format!("{noun} `{name}`")),
                        _ => ("changed", format!("{noun} `{name}`{}", changed_options(versions))),
                    };
                    (clause, object_kind(protocol, section).map(|kind| (kind, name.to_owned())))
                }));
            }
        }
    }
    if clauses.is_empty() {
        clauses.push((("changed", format!("the text of `{file}`")), None));
    }
    clauses
}

/// Lists the first two levels of the changed options, in parentheses.
fn changed_options(versions: [&Value; 2]) -> String {
    let mut paths = Vec::new();
    for (key, values) in differences(versions) {
        match values.iter().all(|it| it.is_object()) {
            true => paths.extend(differences(values).iter().map(|it| format!("{key}.{}", it.0))),
            false => paths.push(key.to_owned()),
        }
    }
    if paths.len() > ITEMS_MAX {
        paths.truncate(ITEMS_MAX);
        paths.push("…".to_owned());
    }
    if paths.is_empty() { String::new() } else { format!(" ({})", paths.join(", ")) }
}

/// Returns the keys whose values differ, with both values. A missing one is `null`.
fn differences(versions: [&Value; 2]) -> Vec<(&str, [&Value; 2])> {
    let keys = versions.into_iter().filter_map(Value::as_object).flat_map(|it| it.keys());
    let pairs = BTreeSet::from_iter(keys)
        .into_iter()
        .map(|key| (key.as_str(), versions.map(|it| &it[key])));
    pairs.filter(|(_, [old, new])| old != new).collect()
}

fn noun(protocol: &str, section: &str) -> Option<String> {
    let noun = match section.to_ascii_lowercase().as_str() {
        "routers" => "router",
        "services" => "service",
        "middlewares" => "middleware",
        "serverstransports" => "transport",
        "options" => "options",
        "stores" => "store",
        _ => return None,
    };
    Some(match protocol.to_ascii_uppercase().as_str() {
        "HTTP" => noun.to_owned(),
        protocol => format!("{protocol} {noun}"),
    })
}

fn join(clauses: impl Iterator<Item = Clause>) -> String {
    let mut clauses = Vec::from_iter(clauses);
    clauses.compact_sort_by_key(|clause| clause.0);
    let groups = clauses.chunk_by(|one, next| one.0 == next.0).map(|group| {
        let objects =
            Vec::from_iter(group.iter().take(ITEMS_MAX).map(|it| it.1.as_str())).join(", ");
        match group.len().saturating_sub(ITEMS_MAX) {
            0 => format!("{} {objects}", group[0].0),
            more => format!("{} {objects} and {more} more", group[0].0),
        }
    });
    Vec::from_iter(groups).join("; ").chars().take(CHARACTERS_MAX).collect()
}

const ITEMS_MAX: usize = 4;
const CHARACTERS_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_names_objects_and_options_but_no_values() {
        let check = |old: &str, new: &str, expected: &str| {
            assert_eq!(join(describe_file("a.yml", old, new).into_iter().map(|it| it.0)), expected);
        };
        let login = "http: {middlewares: {a.b: {basicAuth: {users: ['kim:one']}}}}";
        check("", login, "added middleware `a.b`");
        check(login, &login.replace("one", "two"), "changed middleware `a.b` (basicAuth.users)");
        check(login, "tcp: {routers: {db: {}}}", "added TCP router `db`; removed middleware `a.b`");
        check(login, &format!("{login} # note"), "changed the text of `a.yml`");
        check(login, "{", "changed the text of `a.yml`");
    }
}
