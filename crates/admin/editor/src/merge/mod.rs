//! The three-way merge of an edit with the changes that a file has had since the edit began.
//!
//! Values alone decide the result and its conflicts (`values.rs`, `lists.rs`). The text is then put
//! together from the blocks of both sides, which keeps their comments and layout (`outline.rs`), and
//! is corrected wherever it does not parse to that result.
//!
//! Only the node that accepts an edit runs this. Forks between nodes are merged in `edit_history`,
//! where all releases must get the same bytes.

mod lists;
mod outline;
mod shared_redirects;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeSet;

use config::located_tree::{ConfigTreeNode, ConfigTreeValue, ScalarKind};
use config::parse::{FileFormat, parse};
use config_edit::{DYNAMIC_SCHEMA, KeyPathSegment, ValueEdit, check_editable};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use util::CompactSort;

pub(crate) use self::shared_redirects::restore_shared_redirects;
use crate::file_content::{content_to_json, redact_content};

/// Three versions of a file, or of a part of it.
#[derive(Clone, Copy)]
pub(crate) struct Versions<T> {
    /// What the edit began with.
    pub(crate) base: T,
    /// What the edit has made of it.
    pub(crate) mine: T,
    /// What the file has now.
    pub(crate) theirs: T,
}

/// The side that wins a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MergeSide {
    Mine,
    Theirs,
}

/// The keys that lead to a value. An empty path is the whole text.
pub(crate) type ValuePath = Vec<String>;

pub(crate) struct MergedFile {
    /// Has the preferred side of each conflict.
    pub(crate) text: String,
    /// The values that both sides have changed differently.
    pub(crate) conflicts: BTreeSet<ValuePath>,
}

impl<T> Versions<T> {
    fn map<U>(self, convert: impl Fn(T) -> U) -> Versions<U> {
        Versions {
            base: convert(self.base),
            mine: convert(self.mine),
            theirs: convert(self.theirs),
        }
    }

    fn side(self, side: MergeSide) -> T {
        match side {
            MergeSide::Mine => self.mine,
            MergeSide::Theirs => self.theirs,
        }
    }

    /// Returns the result, unless both sides have changed it differently.
    fn without_conflict(self) -> Option<T>
    where
        T: PartialEq,
    {
        if self.mine == self.base || self.mine == self.theirs {
            return Some(self.theirs);
        }
        (self.theirs == self.base).then_some(self.mine)
    }
}

impl<T> Versions<Option<T>> {
    fn transpose(self) -> Option<Versions<T>> {
        Some(Versions { base: self.base?, mine: self.mine?, theirs: self.theirs? })
    }
}

impl MergedFile {
    /// Treats both texts as one value each.
    pub(crate) fn whole_text_conflict(texts: Versions<&str>, preferred: MergeSide) -> Self {
        Self { text: texts.side(preferred).to_owned(), conflicts: [ValuePath::new()].into() }
    }
}

/// Merges a file. A template or a text that does not parse can only conflict as a whole.
pub(crate) fn merge_file(file: &str, texts: Versions<&str>, preferred: MergeSide) -> MergedFile {
    if let Some(text) = texts.without_conflict() {
        return MergedFile { text: text.to_owned(), conflicts: BTreeSet::new() };
    }
    merge_objects(file, texts, preferred)
        .unwrap_or_else(|| MergedFile::whole_text_conflict(texts, preferred))
}

/// Returns `true` if `merged` lacks a comment that the edit has added.
pub(crate) fn loses_comment(texts: Versions<&str>, merged: &str) -> bool {
    fn comments(text: &str) -> BTreeSet<&str> {
        text.lines().filter_map(|line| Some(line.rsplit_once("# ")?.1.trim())).collect()
    }
    let added = &comments(texts.mine) - &comments(texts.base);
    added.difference(&comments(merged)).any(|comment| !merged.contains(comment))
}

/// Returns conflicts as the API shows them: with both values, and without secrets.
pub(crate) fn describe_conflicts(
    file: &str,
    conflicts: &BTreeSet<ValuePath>,
    texts: Versions<&str>,
) -> Vec<Value> {
    let redacted = [texts.mine, texts.theirs].map(|text| redact_content(file, text));
    let trees = redacted.each_ref().map(|text| content_to_json(file, text));
    let describe = |path: &ValuePath| {
        let [mine, theirs] = [0, 1].map(|side| match path.is_empty() {
            true => redacted[side].as_str().into(),
            false => values::find(&trees[side], path).cloned().unwrap_or_default(),
        });
        json!({"file": file, "path": path, "mine": mine, "theirs": theirs})
    };
    conflicts.iter().map(describe).collect()
}

fn merge_objects(file: &str, texts: Versions<&str>, preferred: MergeSide) -> Option<MergedFile> {
    let trees = texts.map(|text| parse_values(file, text)).transpose()?;
    let trees = Versions { base: &trees.base, mine: &trees.mine, theirs: &trees.theirs };
    let (expected, conflicts) = values::merge(trees, preferred);
    let combined = outline::merge(texts, format_of(file));
    let text =
        correct(file, &combined, &expected).or_else(|| correct(file, texts.theirs, &expected))?;
    Some(MergedFile { text, conflicts })
}

/// Edits the objects of `text` that differ from `expected`.
fn correct(file: &str, text: &str, expected: &Value) -> Option<String> {
    let mut edits = Vec::new();
    collect_edits(Some(&parse_values(file, text)?), Some(expected), &[], &mut edits);
    if edits.is_empty() {
        return Some(text.to_owned());
    }
    // A section disappears with its last object, and would lose its place and its comments.
    edits.compact_sort_by_key(|edit| edit.value.is_none());
    config_edit::edit(text, file, format_of(file), &DYNAMIC_SCHEMA, &edits).ok()
}

fn collect_edits(
    found: Option<&Value>,
    expected: Option<&Value>,
    path: &[KeyPathSegment],
    edits: &mut Vec<ValueEdit>,
) {
    if found == expected {
        return;
    }
    let is_section = |value: &Value| value.is_object() || value.is_null();
    let sides = || [found, expected].into_iter().flatten();
    if path.len() == OBJECT_DEPTH || !sides().all(is_section) {
        return edits.push(ValueEdit { path: path.to_vec(), value: expected.cloned() });
    }
    for key in BTreeSet::from_iter(sides().filter_map(Value::as_object).flat_map(Map::keys)) {
        let [found, expected] = [found, expected].map(|value| value?.get(key));
        collect_edits(found, expected, &[path, &[key.as_str().into()]].concat(), edits);
    }
}

/// Returns `None` for a template, and for a text that does not parse or repeats a key.
fn parse_values(file: &str, text: &str) -> Option<Value> {
    check_editable(text, file).ok()?;
    match to_value(&parse(text, file, format_of(file)).ok()?)? {
        Value::Null => Some(json!({})),
        root => root.is_object().then_some(root),
    }
}

fn to_value(node: &ConfigTreeNode) -> Option<Value> {
    Some(match &node.value {
        ConfigTreeValue::Null => Value::Null,
        ConfigTreeValue::Scalar(scalar) => {
            // A version such as `1.10` stays text, because JSON would write `1.1`.
            let typed = scalar.text.parse::<Value>().ok().filter(|value| {
                scalar.kind != ScalarKind::Text
                    && serde_json::to_string(value).is_ok_and(|text| text == scalar.text)
            });
            typed.unwrap_or_else(|| scalar.text.as_str().into())
        }
        ConfigTreeValue::Sequence(items) => items.iter().map(to_value).collect::<Option<_>>()?,
        ConfigTreeValue::Mapping(entries) => {
            let values =
                entries.iter().map(|(key, node)| Some((key.text.clone(), to_value(node)?)));
            let values: Map<_, _> = values.collect::<Option<_>>()?;
            (values.len() == entries.len()).then_some(values)?.into()
        }
    })
}

fn format_of(file: &str) -> FileFormat {
    FileFormat::from_file_name(file).unwrap_or(FileFormat::Yaml)
}

/// Protocol, section and name.
const OBJECT_DEPTH: usize = 3;
