//! The three-way merge of one file. Its unit is the object: a router, service, middleware and so on.

use std::collections::{BTreeMap, BTreeSet};

use config::located_tree::{ConfigTreeNode, ConfigTreeValue, ScalarKind};
use config::parse::{FileFormat, parse};
use config_edit::{DYNAMIC_SCHEMA, KeyPathSegment, ValueEdit};
use serde_json::Value;

use crate::diff::{compute_hunks, revert_hunks};

/// A file's objects by name, such as `http.routers.shop`. The list `tls.certificates` is one object.
#[derive(Default)]
pub(crate) struct Objects(BTreeMap<String, (Vec<KeyPathSegment>, Value)>);

impl Objects {
    /// Returns `None` if the text does not parse, or repeats a key.
    pub(crate) fn parse(file: &str, text: &str) -> Option<Self> {
        let mut objects = Self::default();
        objects.collect(&parse(text, file, format_of(file)).ok()?, &[], "")?;
        Some(objects)
    }

    fn collect(
        &mut self,
        node: &ConfigTreeNode,
        path: &[KeyPathSegment],
        name: &str,
    ) -> Option<()> {
        match &node.value {
            ConfigTreeValue::Null if path.len() < OBJECT_DEPTH => {}
            ConfigTreeValue::Mapping(entries) if path.len() < OBJECT_DEPTH => {
                let mut names = BTreeSet::new();
                for (key, child) in entries {
                    let path = [path, &[KeyPathSegment::Name(key.text.clone())]].concat();
                    let name = match path.len() {
                        1 => key.text.to_lowercase(),
                        OBJECT_DEPTH => format!("{name}.{}", key.text),
                        _ => format!("{name}.{}", key.text.to_lowercase()),
                    };
                    self.collect(child, &path, &name)?;
                    names.insert(name).then_some(())?;
                }
            }
            _ => drop(self.0.insert(name.to_owned(), (path.to_vec(), to_json(node)))),
        }
        Some(())
    }

    fn value(&self, name: &str) -> Option<&Value> {
        self.0.get(name).map(|(_, value)| value)
    }

    /// Returns the names that no other file may define.
    pub(crate) fn into_exclusive_names(self) -> BTreeSet<String> {
        let named = self.0.into_iter().filter(|(_, (path, _))| path.len() == OBJECT_DEPTH);
        named.map(|(name, _)| name).collect()
    }

    fn differences(&self, other: &Self) -> BTreeSet<String> {
        let names = self.0.keys().chain(other.0.keys());
        names.filter(|name| self.value(name) != other.value(name)).cloned().collect()
    }
}

/// Returns the objects that differ. A text that does not parse has none.
pub(crate) fn changed_objects(file: &str, before: &str, after: &str) -> BTreeSet<String> {
    let [before, after] = [before, after].map(|it| Objects::parse(file, it).unwrap_or_default());
    before.differences(&after)
}

/// Repeats in `current` the change from `before` to `after`.
///
/// # Errors
/// Returns the objects that both sides have changed, or none if the texts cannot be merged.
pub(crate) fn merge(
    file: &str,
    [before, after, current]: [&str; 3],
) -> Result<String, BTreeSet<String>> {
    let [Some(old), Some(new), Some(now)] =
        [before, after, current].map(|text| Objects::parse(file, text))
    else {
        return Err(BTreeSet::new());
    };
    let changed = old.differences(&new);
    let pending = &changed & &now.differences(&new);
    let conflicts = &pending & &now.differences(&old);
    if !conflicts.is_empty() {
        return Err(conflicts);
    }
    let is_right = |text: &String| {
        Objects::parse(file, text).is_some_and(|merged| {
            merged.differences(&now) == pending && merged.differences(&new).is_disjoint(&changed)
        })
    };
    // Lines keep the author's comments and layout, but may not fit.
    let by_lines = revert_hunks(current, &compute_hunks(after, before)).filter(is_right);
    let by_values = || {
        let edit = |name: &String| {
            let (path, _) = new.0.get(name).or(now.0.get(name))?;
            Some(ValueEdit { path: path.clone(), value: new.value(name).cloned() })
        };
        let edits: Vec<_> = pending.iter().filter_map(edit).collect();
        let text = config_edit::edit(current, file, format_of(file), &DYNAMIC_SCHEMA, &edits);
        text.ok().filter(|_| !changed.is_empty())
    };
    let text = by_lines.or_else(by_values).ok_or_else(BTreeSet::new)?;
    config_edit::check_editable(&text, file).map_err(|_| BTreeSet::new())?;
    // A blank file looks partially written, so its objects would stay active.
    Ok(if text.trim_start_matches('\u{feff}').trim().is_empty() { String::new() } else { text })
}

pub(crate) fn format_of(file: &str) -> FileFormat {
    FileFormat::from_file_name(file).unwrap_or(FileFormat::Yaml)
}

/// A scalar stays text unless JSON spells it the same way.
fn to_json(node: &ConfigTreeNode) -> Value {
    match &node.value {
        ConfigTreeValue::Null => Value::Null,
        ConfigTreeValue::Scalar(scalar) => {
            let typed =
                (scalar.kind != ScalarKind::Text).then(|| scalar.text.parse::<Value>().ok());
            let is_exact = |it: &Value| serde_json::to_string(it).is_ok_and(|it| it == scalar.text);
            typed.flatten().filter(is_exact).unwrap_or_else(|| scalar.text.as_str().into())
        }
        ConfigTreeValue::Sequence(items) => items.iter().map(to_json).collect(),
        ConfigTreeValue::Mapping(entries) => {
            entries.iter().map(|(key, node)| (key.text.clone(), to_json(node))).collect()
        }
    }
}

/// Protocol, section and name.
const OBJECT_DEPTH: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    fn render(file: &str, newline: &str, priorities: [u8; 5]) -> String {
        let is_toml = format_of(file) == FileFormat::Toml;
        let routers = priorities.iter().enumerate().filter(|(_, priority)| **priority > 0);
        let routers = routers.map(|(name, priority)| match is_toml {
            true => format!("[http.routers.r{name}]\nservice = \"a\"\npriority = {priority}\n"),
            false => format!("    r{name}:\n      service: a\n      priority: {priority}\n"),
        });
        let routers: String = routers.collect();
        let header = if is_toml || routers.is_empty() { "" } else { "http:\n  routers:\n" };
        format!("{header}{routers}").replace('\n', newline)
    }

    #[test]
    fn only_changes_to_the_same_object_conflict() {
        for seed in 0..1500 {
            let mut random = fastrand::Rng::with_seed(seed);
            let file = ["a.yml", "a.toml"][random.usize(..2)];
            let newline = ["\n", "\r\n"][random.usize(..2)];
            let base = [0; 5].map(|_| random.u8(..2));
            let [ours, theirs] =
                [(); 2].map(|()| base.map(|it| if random.bool() { it } else { random.u8(..3) }));
            let texts = [base, ours, theirs].map(|it| render(file, newline, it));
            let merged = merge(file, texts.each_ref().map(String::as_str));
            let conflicts =
                (0..5).filter(|n| BTreeSet::from([base[*n], ours[*n], theirs[*n]]).len() == 3);
            let conflicts: BTreeSet<_> = conflicts.map(|n| format!("http.routers.r{n}")).collect();
            if !conflicts.is_empty() {
                assert_eq!(merged, Err(conflicts), "seed {seed}");
                continue;
            }
            let expected =
                std::array::from_fn(|n| if ours[n] == base[n] { theirs[n] } else { ours[n] });
            let merged = merged.unwrap_or_else(|_| panic!("seed {seed}: {texts:#?}"));
            let wrong = changed_objects(file, &merged, &render(file, newline, expected));
            assert!(wrong.is_empty(), "seed {seed}: {merged}");
        }
    }

    #[test]
    fn three_way_merge_keeps_yaml_comments_from_both_sides() {
        let base = render("a.yml", "\n", [1, 2, 3, 0, 0]);
        let ours = base.replace("priority: 1", "priority: 7 # ours");
        let theirs = |text: &str| text.replace("priority: 3", "priority: 8 # theirs");
        assert_eq!(merge("a.yml", [&base, &ours, &theirs(&base)]), Ok(theirs(&ours)));
    }

    #[test]
    fn concurrent_edits_to_different_options_of_one_router_are_a_merge_conflict() {
        let base = render("a.yml", "\n", [1, 0, 0, 0, 0]);
        let theirs = base.replace("service: a", "service: b").replace("routers", "Routers");
        let merged = merge("a.yml", [&base, &base.replace('1', "2"), &theirs]);
        assert_eq!(merged, Err(["http.routers.r0".to_owned()].into()));
    }
}
