//! Applies edit steps to TOML text.

mod remove;
mod value_spans;
mod write;

use std::ops::Range;

use serde_json::Value as Json;

use self::value_spans::{Content, Entry, Kind, Statement, Value};
use super::path::{KeyPathSegment, key_names};
use super::plan_steps::Step;
use super::{Splice, StepError, apply_splices, line_offsets};

/// Applies a step to a well-formed text.
pub(super) fn apply(text: &str, step: &Step) -> Result<String, StepError> {
    let page = TomlEditor { text, statements: value_spans::parse(text)? };
    let splices = match step {
        Step::Set { path, value } => return page.set(path, value),
        Step::Add { parent, name, value } => page.add_entry(parent, name, value)?,
        Step::SetScalars { values } => {
            let splices = values.iter().map(|(path, value)| match page.find(path)? {
                PathTarget::Whole(_, old) | PathTarget::Part(_, _, old) => Ok(replace(old, value)),
                _ => Err(StepError::unsupported_syntax(0)),
            });
            splices.collect::<Result<_, _>>()?
        }
        Step::Insert { parent, index, values } => page.insert_items(parent, *index, values)?,
        Step::RemoveItems { parent, range } => page.remove_items(parent, range.clone())?,
        Step::Remove { path } => page.remove(path)?,
    };
    Ok(apply_splices(text, splices))
}

/// Lists the byte ranges of all scalar values, with their quotes.
pub(super) fn scalar_ranges(text: &str) -> Result<Vec<std::ops::Range<usize>>, StepError> {
    fn collect_ranges(value: &Value, ranges: &mut Vec<std::ops::Range<usize>>) {
        match &value.content {
            Content::Scalar(_) => ranges.push(value.range.clone()),
            Content::Array(items) => items.iter().for_each(|item| collect_ranges(item, ranges)),
            Content::Table(entries) => {
                entries.iter().for_each(|entry| collect_ranges(&entry.value, ranges))
            }
        }
    }
    let mut found = Vec::new();
    for statement in value_spans::parse(text)? {
        if let Kind::Pair { value, .. } = &statement.kind {
            collect_ranges(value, &mut found);
        }
    }
    Ok(found)
}

struct TomlEditor<'a> {
    text: &'a str,
    statements: Vec<Statement>,
}

/// The target of a path.
enum PathTarget<'a> {
    /// The value of a statement.
    Whole(&'a Statement, &'a Value),
    /// A value in an inline table or array: its container, its index, and the value.
    Part(&'a Value, usize, &'a Value),
    /// A table that a dotted key in an inline table implies, such as `a` in `{ a.b = 1 }`: the
    /// inline table, the index of the entry, and the keys up to the target.
    Implied(&'a Value, usize, &'a [String]),
    /// A value spread over tables or dotted keys.
    Spread,
}

impl TomlEditor<'_> {
    fn find(&self, path: &[KeyPathSegment]) -> Result<PathTarget<'_>, StepError> {
        for statement in &self.statements {
            let Kind::Pair { value, .. } = &statement.kind else { continue };
            let Some(mut rest) = path.strip_prefix(&statement.path[..]) else { continue };
            let mut found = PathTarget::Whole(statement, value);
            let mut value = value;
            while !rest.is_empty() {
                let (at, below, length) = resolve_child(value, rest)
                    .ok_or_else(|| StepError::unsupported_syntax(value.range.start))?;
                if let Content::Table(entries) = &value.content
                    && entries[at].keys.len() > length
                {
                    return Ok(PathTarget::Implied(value, at, &entries[at].keys[..length]));
                }
                found = PathTarget::Part(value, at, below);
                value = below;
                rest = &rest[length..];
            }
            return Ok(found);
        }
        Ok(PathTarget::Spread)
    }

    fn set(&self, path: &[KeyPathSegment], value: &Json) -> Result<String, StepError> {
        let old = match self.find(path)? {
            PathTarget::Whole(_, old) | PathTarget::Part(_, _, old) => old,
            PathTarget::Implied(table, at, keys) => {
                let pair =
                    format!("{} = {}", write::format_keys(keys), write::format_inline(value));
                let range = element_ranges(table).swap_remove(at);
                return Ok(apply_splices(self.text, vec![Splice::new(range, pair)]));
            }
            PathTarget::Spread => return self.replace_tables(path, value),
        };
        Ok(apply_splices(self.text, vec![replace(old, value)]))
    }

    /// Replaces tables with a value of another kind.
    fn replace_tables(&self, path: &[KeyPathSegment], value: &Json) -> Result<String, StepError> {
        let is_bare = |statement: &&Statement| {
            statement.path == path && !matches!(statement.kind, Kind::Pair { .. })
        };
        let below = self.statements.iter().filter(|statement| statement.path.starts_with(path));
        if let Some(bare) = self.statements.iter().find(is_bare)
            && below.count() == 1
            && let Json::Object(entries) = value
        {
            // An empty table, such as `[http.routers]`.
            let names = key_names(path);
            let nested =
                entries.values().all(|value| value.as_object().is_some_and(|it| !it.is_empty()));
            let lines: Vec<String> =
                match nested && matches!(bare.kind, Kind::Table) && !entries.is_empty() {
                    true => [String::new()]
                        .into_iter()
                        .chain(write::format_tables(&names, entries))
                        .collect(),
                    false => entries
                        .iter()
                        .map(|(name, value)| write::format_pair(name, value))
                        .collect(),
                };
            if lines.is_empty() {
                return Ok(self.text.to_owned());
            }
            return Ok(apply_splices(
                self.text,
                vec![line_offsets::insert_below(self.text, bare.range.end, &lines)],
            ));
        }
        let (name, parent) = match (path.split_last(), value) {
            (Some((KeyPathSegment::Name(name), parent)), _) => (name, parent),
            (Some(_), Json::Object(entries)) if entries.is_empty() => {
                // Keep the item's header.
                let is_below = |at: usize| {
                    let statement = &self.statements[at];
                    statement.path.starts_with(path)
                        && !matches!(statement.kind, Kind::Item if statement.path == path)
                };
                return Ok(apply_splices(self.text, self.remove_statements(is_below)));
            }
            (None, Json::Object(entries)) => {
                return Ok(apply_splices(
                    self.text,
                    vec![self.append_tables(&write::format_tables(&[], entries))],
                ));
            }
            _ => return Err(StepError::unsupported_syntax(0)),
        };
        let without = match self.statements.iter().any(|statement| statement.path.starts_with(path))
        {
            true => apply_splices(self.text, self.remove(path)?),
            false => self.text.to_owned(),
        };
        let page = TomlEditor { text: &without, statements: value_spans::parse(&without)? };
        Ok(apply_splices(&without, page.add_entry(parent, name, value)?))
    }

    fn add_entry(
        &self,
        parent: &[KeyPathSegment],
        name: &str,
        value: &Json,
    ) -> Result<Vec<Splice>, StepError> {
        match self.find(parent)? {
            PathTarget::Whole(_, value_of) | PathTarget::Part(_, _, value_of) => {
                let Content::Table(entries) = &value_of.content else {
                    return Err(StepError::unsupported_syntax(value_of.range.start));
                };
                let last = entries.last().map(|entry| entry.start..entry.value.range.end);
                return Ok(self.insert_after(value_of, last, &[write::format_pair(name, value)]));
            }
            PathTarget::Implied(table, _, keys) => {
                let pair =
                    format!("{}.{}", write::format_keys(keys), write::format_pair(name, value));
                return Ok(self.insert_after(table, element_ranges(table).pop(), &[pair]));
            }
            PathTarget::Spread => {}
        }
        let is_below = |statement: &&Statement| statement.path.starts_with(parent);
        let last = self.statements.iter().rfind(is_below);
        if let Json::Object(entries) = value
            && !entries.is_empty()
            && !self.has_dotted_keys(parent)
        {
            let rendered = write::format_tables(
                &key_names(parent).into_iter().chain([name.to_owned()]).collect::<Vec<_>>(),
                entries,
            );
            let is_in_list = parent.iter().any(|key| matches!(key, KeyPathSegment::Index(_)));
            let is_table = |statement: &Statement| {
                statement.path.len() > parent.len() && !matches!(statement.kind, Kind::Pair { .. })
            };
            // Write a table if there are sibling tables, or no key/value pairs yet.
            let pairs = self.statements.iter().filter(is_below).any(|statement| {
                matches!(statement.kind, Kind::Pair { key_count: 1, .. })
                    && statement.path.len() == parent.len() + 1
            });
            if self.statements.iter().filter(is_below).any(is_table) || !pairs && !is_in_list {
                return Ok(vec![match last {
                    Some(last) => self.insert_tables_after(last, &rendered),
                    None => self.append_tables(&rendered),
                }]);
            }
        }
        let line = write::format_pair(name, value);
        // Insert after the table's last pair, or else after its header.
        let is_sibling = |statement: &&Statement| match &statement.kind {
            Kind::Pair { key_count, .. } => {
                statement.path.starts_with(parent)
                    && statement.path.len() - key_count <= parent.len()
            }
            _ => statement.path == parent,
        };
        if let Some(sibling) = self.statements.iter().rfind(is_sibling) {
            let depth = match &sibling.kind {
                Kind::Pair { key_count, .. } => sibling.path.len() - key_count,
                _ => parent.len(),
            };
            let prefix: String = key_names(&parent[depth..])
                .iter()
                .map(|name| write::format_key(name) + ".")
                .collect();
            let start = line_offsets::line_start(self.text, sibling.range.start);
            let blanks = match sibling.kind {
                Kind::Pair { .. } => &self.text[start..sibling.range.start],
                _ => "",
            };
            let line = format!("{blanks}{prefix}{line}");
            return Ok(vec![line_offsets::insert_below(self.text, sibling.range.end, &[line])]);
        }
        match key_names(parent) {
            names if names.is_empty() => {
                // Before all tables.
                let first = self.statements.first().map_or(self.text.len(), |first| {
                    line_offsets::extend_to_lines(self.text, first.range.clone()).start
                });
                let newline = line_offsets::line_ending(self.text);
                Ok(vec![Splice::insert(first, format!("{line}{newline}"))])
            }
            names => {
                let header = format!("[{}]", write::format_keys(&names));
                Ok(vec![match last {
                    Some(last) => self.insert_tables_after(last, &[header, line]),
                    None => self.append_tables(&[header, line]),
                }])
            }
        }
    }

    /// Returns `true` if a table is defined by dotted keys, so that no header may extend it.
    fn has_dotted_keys(&self, path: &[KeyPathSegment]) -> bool {
        self.statements.iter().any(|statement| match &statement.kind {
            Kind::Pair { key_count, .. } => {
                statement.path.starts_with(path) && statement.path.len() - key_count < path.len()
            }
            _ => false,
        })
    }

    fn insert_items(
        &self,
        parent: &[KeyPathSegment],
        at: usize,
        values: &[Json],
    ) -> Result<Vec<Splice>, StepError> {
        match self.find(parent)? {
            PathTarget::Whole(_, list) | PathTarget::Part(_, _, list) => {
                let Content::Array(items) = &list.content else {
                    return Err(StepError::unsupported_syntax(list.range.start));
                };
                let rendered = Vec::from_iter(values.iter().map(write::format_inline));
                if at == 0
                    && let Some(first) = items.first()
                {
                    let is_first = line_offsets::is_first_on_line(self.text, first.range.start);
                    let blanks = line_offsets::byte_column(self.text, first.range.start);
                    let start = first.range.start;
                    let between = match is_first {
                        true => format!(
                            ",{}{}",
                            line_offsets::line_ending(self.text),
                            &self.text[start - blanks..start]
                        ),
                        false => ", ".to_owned(),
                    };
                    return Ok(vec![Splice::insert(start, rendered.join(&between) + &between)]);
                }
                let before = at.checked_sub(1).and_then(|at| items.get(at));
                Ok(self.insert_after(list, before.map(|item| item.range.clone()), &rendered))
            }
            PathTarget::Implied(table, ..) => Err(StepError::unsupported_syntax(table.range.start)),
            PathTarget::Spread => {
                let names = key_names(parent);
                let tables: Option<Vec<_>> = values
                    .iter()
                    .map(|value| Some(write::format_array_table(&names, value.as_object()?)))
                    .collect();
                let rendered =
                    tables.ok_or_else(|| StepError::unsupported_syntax(0))?.join(&String::new());
                let item = |at: usize| {
                    let path: Vec<KeyPathSegment> =
                        parent.iter().cloned().chain([KeyPathSegment::Index(at)]).collect();
                    move |statement: &&Statement| statement.path.starts_with(&path)
                };
                if let Some(next) = self.statements.iter().find(item(at)) {
                    let start = line_offsets::extend_to_lines(self.text, next.range.clone()).start;
                    let newline = line_offsets::line_ending(self.text);
                    let rendered = rendered.join(newline) + newline + newline;
                    return Ok(vec![Splice::insert(start, rendered)]);
                }
                let last = at.checked_sub(1).and_then(|at| self.statements.iter().rfind(item(at)));
                Ok(vec![self.insert_tables_after(
                    last.ok_or_else(|| StepError::unsupported_syntax(0))?,
                    &rendered,
                )])
            }
        }
    }

    /// Inserts items or entries into `container`, after the one at `previous`.
    fn insert_after(
        &self,
        container: &Value,
        previous: Option<Range<usize>>,
        elements: &[String],
    ) -> Vec<Splice> {
        let rendered = elements.join(", ");
        let Some(previous) = previous else {
            let blank = if rendered.contains('=') { " " } else { "" };
            return vec![Splice::new(
                container.range.start + 1..container.range.end - 1,
                format!("{blank}{rendered}{blank}"),
            )];
        };
        let comma = self.comma_end(previous.end);
        let start = line_offsets::line_start(self.text, previous.start);
        if line_offsets::is_first_on_line(self.text, previous.start)
            && start > container.range.start
        {
            // Use a separate line, like the sibling.
            let blanks = &self.text[start..previous.start];
            let rendered =
                elements.join(&format!(",{}{blanks}", line_offsets::line_ending(self.text)));
            let line = format!("{blanks}{rendered}{}", if comma.is_some() { "," } else { "" });
            let mut splices =
                vec![line_offsets::insert_below(self.text, comma.unwrap_or(previous.end), &[line])];
            if comma.is_none() {
                splices.push(Splice::insert(previous.end, ","));
            }
            return splices;
        }
        vec![Splice::insert(previous.end, format!(", {rendered}"))]
    }

    /// Returns the offset after the comma that follows `at`, if there is one before the next value.
    fn comma_end(&self, mut at: usize) -> Option<usize> {
        let bytes = self.text.as_bytes();
        loop {
            match bytes.get(at)? {
                b',' => return Some(at + 1),
                b'#' => at = line_offsets::line_end(self.text, at),
                byte if byte.is_ascii_whitespace() => at += 1,
                _ => return None,
            }
        }
    }

    /// Inserts tables after a statement, preceded by a blank line.
    fn insert_tables_after(&self, last: &Statement, rendered: &[String]) -> Splice {
        let lines: Vec<String> = [String::new()].iter().chain(rendered).cloned().collect();
        line_offsets::insert_below(self.text, last.range.end, &lines)
    }

    /// Appends tables to the text.
    fn append_tables(&self, rendered: &[String]) -> Splice {
        match self.statements.last() {
            Some(last) => self.insert_tables_after(last, rendered),
            None => {
                let newline = line_offsets::line_ending(self.text);
                let is_begun = !self.text.is_empty() && !self.text.ends_with('\n');
                let before = if is_begun { newline } else { "" };
                Splice::insert(
                    self.text.len(),
                    format!("{before}{}{newline}", rendered.join(newline)),
                )
            }
        }
    }
}

/// Replaces a value. A string keeps its quoting.
fn replace(old: &Value, value: &Json) -> Splice {
    let rendered = match (value, &old.content) {
        (Json::String(text), Content::Scalar(encoding)) => write::format_string(text, *encoding),
        _ => write::format_inline(value),
    };
    Splice::new(old.range.clone(), rendered)
}

/// Resolves the first keys of a path. Returns the index, the value and the number of keys consumed.
fn resolve_child<'v>(
    value: &'v Value,
    path: &[KeyPathSegment],
) -> Option<(usize, &'v Value, usize)> {
    match (&value.content, path.first()?) {
        (Content::Array(items), KeyPathSegment::Index(at)) => Some((*at, items.get(*at)?, 1)),
        (Content::Table(entries), KeyPathSegment::Name(_)) => {
            // For a lone `a.b = 1`, `a` also resolves to the whole entry.
            let length = |entry: &Entry| entry.keys.len().min(path.len());
            let is_wanted =
                |entry: &Entry| key_names(&path[..length(entry)]) == entry.keys[..length(entry)];
            let at = entries.iter().position(is_wanted)?;
            Some((at, &entries[at].value, length(&entries[at])))
        }
        _ => None,
    }
}

fn element_ranges(container: &Value) -> Vec<Range<usize>> {
    match &container.content {
        Content::Array(items) => items.iter().map(|item| item.range.clone()).collect(),
        Content::Table(entries) => {
            entries.iter().map(|entry| entry.start..entry.value.range.end).collect()
        }
        Content::Scalar(_) => Vec::new(),
    }
}
