//! Merges the parsed values of a file.

use std::collections::{BTreeMap, BTreeSet};

use config::decode::schema::{OptionKind, OptionTree};
use config_edit::DYNAMIC_SCHEMA;
use serde_json::{Map, Value};

use super::{MergeSide, OBJECT_DEPTH, ValuePath, Versions, lists};

/// Returns the merged root of a file, and its conflicts.
pub(super) fn merge(roots: Versions<&Value>, preferred: MergeSide) -> (Value, BTreeSet<ValuePath>) {
    let mut merger = Merger { preferred, conflicts: BTreeSet::new() };
    let root = Position { path: Vec::new(), schema: Some(&DYNAMIC_SCHEMA), is_in_list: false };
    let merged = merger.merge_value(roots.map(Some), &root);
    (merged.unwrap_or_else(|| Map::new().into()), merger.conflicts)
}

/// Returns the value at a path whose option names may have another case.
pub(super) fn find<'a>(root: &'a Value, path: &[String]) -> Option<&'a Value> {
    path.iter().try_fold(root, |value, key| {
        let similar = || value.as_object()?.iter().find(|it| it.0.eq_ignore_ascii_case(key));
        value.get(key).or_else(|| Some(similar()?.1))
    })
}

struct Merger {
    preferred: MergeSide,
    conflicts: BTreeSet<ValuePath>,
}

struct Position {
    /// Ends at the outermost list, because an index means another item in each version.
    path: ValuePath,
    schema: Option<&'static OptionTree>,
    is_in_list: bool,
}

impl Merger {
    fn merge_value(&mut self, values: Versions<Option<&Value>>, at: &Position) -> Option<Value> {
        if let Some(value) = values.without_conflict() {
            return value.cloned();
        }
        let merged = self.merge_mapping(values, at).or_else(|| self.merge_list(values, at));
        let Some(merged) = merged else {
            self.conflicts.insert(at.path.clone());
            return values.side(self.preferred).cloned();
        };
        let is_empty = merged.as_object().is_some_and(Map::is_empty)
            || merged.as_array().is_some_and(Vec::is_empty);
        let is_removed = values.mine.is_none() || values.theirs.is_none();
        (!is_empty || !is_removed).then_some(merged)
    }

    /// Returns `None` unless the entries are independent of each other.
    fn merge_mapping(&mut self, values: Versions<Option<&Value>>, at: &Position) -> Option<Value> {
        let empty = Map::new();
        // A collection comes and goes with its entries. Any other mapping has a meaning of its own:
        // an option that one side adds to a health check must not keep the check in part.
        let is_collection = !at.is_in_list && at.path.len() < OBJECT_DEPTH || at.has_free_keys();
        let is_object = !at.is_in_list && at.path.len() == OBJECT_DEPTH;
        let is_added_twice = values.base.is_none() && !is_object;
        let mappings = values.map(|value| match value {
            None | Some(Value::Null) => (is_collection || is_added_twice).then_some(&empty),
            Some(value) => value.as_object(),
        });
        let mappings = mappings.transpose()?;
        let entries = mappings.map(|mapping| {
            let entries = mapping.iter().map(|entry| (at.normalize(entry.0), entry));
            Some(BTreeMap::from_iter(entries)).filter(|entries| entries.len() == mapping.len())
        });
        let Versions { base, mine, theirs } = entries.transpose()?;
        let mut merged = Map::new();
        for key in BTreeSet::from_iter(mine.keys().chain(theirs.keys())) {
            let entries =
                Versions { base: &base, mine: &mine, theirs: &theirs }.map(|it| it.get(key));
            let (name, _) = entries.theirs.or(entries.mine)?;
            let value = self.merge_value(entries.map(|it| Some(it?.1)), &at.entry(name));
            merged.extend(value.map(|value| ((*name).clone(), value)));
        }
        Some(merged.into())
    }

    fn merge_list(&mut self, values: Versions<Option<&Value>>, at: &Position) -> Option<Value> {
        let lists = values.map(|value| value.map_or(Some(&[][..]), |it| Some(&it.as_array()?[..])));
        let lists = lists.transpose()?;
        let option = at.path.last().filter(|_| !at.is_in_list).map_or("", String::as_str);
        let items = lists::align(option, lists)?.into_iter();
        let merged = Vec::from_iter(items.filter_map(|item| self.merge_value(item, &at.item())));
        // An empty list often means "all", which neither side has asked for.
        let is_emptied = merged.is_empty() && !lists.mine.is_empty() && !lists.theirs.is_empty();
        (!is_emptied).then(|| merged.into())
    }
}

impl Position {
    fn entry(&self, key: &str) -> Self {
        let mut path = self.path.clone();
        path.extend((!self.is_in_list).then(|| key.to_owned()));
        Self { path, schema: self.schema.and_then(|it| it.child(key)), ..*self }
    }

    fn item(&self) -> Self {
        let schema = self.schema.and_then(|it| it.child("0"));
        Self { path: self.path.clone(), schema, is_in_list: true }
    }

    /// Returns `true` if users choose the keys, as they do for routers and headers.
    fn has_free_keys(&self) -> bool {
        self.schema.is_some_and(|it| it.kind == Some(OptionKind::Map))
    }

    /// Option names are case-insensitive.
    fn normalize(&self, key: &str) -> String {
        if self.has_free_keys() { key.to_owned() } else { key.to_ascii_lowercase() }
    }
}
