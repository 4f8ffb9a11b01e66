//! Format-preserving edits of configuration files.
//!
//! A change is planned as steps ([`plan_steps`]), and each step replaces a few bytes: [`yaml`] and
//! [`toml`] locate the value and match the style of its siblings. The new text is then parsed and
//! must equal the old tree with exactly this change applied ([`expected_tree`]). Otherwise the edit
//! is rejected with the location of the obstacle, so a bug here cannot corrupt a file. This crate
//! writes no files and does not interpret options. The same byte ranges serve to redact secrets in
//! displayed files and in source excerpts.
//!
//! Start at `plan_steps.rs`, which finds what to change.
//!
//! - Where to change it: `yaml/`, `toml/`
//! - Size and shape of an edit: `limits.rs`
//! - Secrets: `redact_secrets.rs` redacts a text, and `restore_secrets.rs` reverses that. For a text
//!   that does not parse: `redact_unparsed.rs`, `restore_unparsed.rs`
//! - Editing a few objects of a large file: `folding.rs`
//! - Source excerpts: `excerpt.rs`

mod emptied_allowlist;
pub mod excerpt;
mod expected_tree;
mod folding;
mod limits;
mod line_offsets;
mod path;
mod plan_steps;
mod redact_secrets;
mod redact_unparsed;
mod restore_secrets;
mod restore_unparsed;
mod toml;
mod yaml;

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use config::decode::schema;
use config::decode::schema::OptionTree;
use config::diagnostic::SourceLocation;
use config::dynamic::Configuration;
use config::located_tree::ConfigTreeValue;
use config::parse::{FileFormat, ParseError, ParsedDocument, parse_document, strip_bom};
use serde_json::Value as Json;

pub use self::folding::FoldedText;
pub use self::limits::{EditBudget, check_text_limits};
pub use self::path::{KeyPathSegment, format_dotted};
pub(crate) use self::redact_secrets::redact_preserving_lines;
pub use self::redact_secrets::{Redactions, redact_for_repair, redact_text, redact_to_lines};
pub use self::redact_unparsed::redact_to_skeleton;
pub use self::restore_secrets::{check_still_redacted, restore_all_secrets, restore_secret_values};

/// The option schema of dynamic configuration files.
pub static DYNAMIC_SCHEMA: LazyLock<OptionTree> =
    LazyLock::new(|| OptionTree::new(&schema::list_options::<Configuration>()));

/// A change of one value.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueEdit {
    /// Path from the root of the file. Option names match case-insensitively, object names exactly.
    pub path: Vec<KeyPathSegment>,
    /// The new value. `None` removes the value and any parents that become empty.
    pub value: Option<Json>,
}

/// The error for a rejected edit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct EditError {
    pub kind: EditErrorKind,
    pub message: String,
    pub location: Option<SourceLocation>,
}

impl From<ParseError> for EditError {
    fn from(ParseError { location, message }: ParseError) -> Self {
        Self { kind: EditErrorKind::Syntax, message, location: Some(location) }
    }
}

/// The cause of a rejected edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EditErrorKind {
    /// An anchor, alias or merge key would change other values too.
    Anchor,
    /// A multi-line YAML flow collection.
    Flow,
    /// The file is a template, or would become one.
    Template,
    /// The text does not parse, or the value cannot be written into it.
    Syntax,
    /// The path does not exist.
    NoSuchPlace,
    TooLarge,
}

impl EditErrorKind {
    /// Returns the machine-readable code.
    pub fn code(self) -> &'static str {
        match self {
            Self::Anchor => "anchor",
            Self::Flow => "flow",
            Self::Template => "template",
            Self::Syntax => "syntax",
            Self::NoSuchPlace => "no_such_place",
            Self::TooLarge => "too_large",
        }
    }
}

impl fmt::Display for EditErrorKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.code())
    }
}

/// Applies all changes in order. `file` is the name used in locations, and `options` is the schema
/// of the type that the text decodes into.
///
/// # Errors
/// If any change fails; then none is applied.
pub fn edit(
    text: &str,
    file: &str,
    format: FileFormat,
    options: &OptionTree,
    changes: &[ValueEdit],
) -> Result<String, EditError> {
    edit_with_budget(text, file, format, options, changes, &mut EditBudget::default())
}

/// Like [`edit`], with a budget shared between calls.
///
/// # Errors
/// If a change fails or exceeds a limit.
pub fn edit_with_budget(
    text: &str,
    file: &str,
    format: FileFormat,
    options: &OptionTree,
    changes: &[ValueEdit],
    budget: &mut EditBudget,
) -> Result<String, EditError> {
    check_editable(text, file)?;
    changes.iter().try_for_each(|it| budget.charge_change(&it.path, it.value.as_ref()))?;
    let unmarked = strip_bom(text);
    let mark = &text[..text.len() - unmarked.len()];
    let file: Arc<str> = file.into();
    let mut text = Editor { text: unmarked.to_owned(), file, format, options, budget };
    for change in changes {
        text.apply_change(change)?;
    }
    let changed = format!("{mark}{}", text.text);
    check_editable(&changed, &text.file)?;
    Ok(changed)
}

/// Checks that a text is editable.
///
/// # Errors
/// If it is a template or too large.
pub fn check_editable(text: &str, file: &str) -> Result<(), EditError> {
    if text.len() >= BYTES_MAX {
        let message = "files of 10 MiB or more cannot be edited".to_owned();
        return Err(EditError { kind: EditErrorKind::TooLarge, message, location: None });
    }
    match text.find("{{") {
        None => Ok(()),
        Some(at) => {
            let message = "the text contains {{, which makes the file a template".to_owned();
            let location = Some(line_offsets::location_at(text, at, file));
            Err(EditError { kind: EditErrorKind::Template, message, location })
        }
    }
}

struct Editor<'a> {
    text: String,
    file: Arc<str>,
    format: FileFormat,
    options: &'a OptionTree,
    budget: &'a mut EditBudget,
}

impl Editor<'_> {
    fn apply_change(&mut self, change: &ValueEdit) -> Result<(), EditError> {
        let before = self.parse()?;
        let path = path::resolve(&before.root, self.options, &change.path)
            .map_err(|error| self.to_edit_error(error, &before))?;
        if change.value.is_none()
            && let Some(change) = emptied_allowlist::replacement(&before.root, &path.keys)
        {
            return self.apply_change(&change);
        }
        let value = change.value.as_ref().map(|value| path.match_style(&before.root, value));
        let mut expected = before.root.clone();
        expected_tree::apply(&mut expected, &path.keys, value.as_ref())
            .map_err(|error| self.to_edit_error(error, &before))?;
        let steps = plan_steps::plan(&before.root, &path.keys, value.as_ref());
        let mut text = self.text.clone();
        let growth = value.as_ref().map_or(0, |value| value.to_string().len());
        self.budget.charge(text.len() + growth, steps.len())?;
        for step in &steps {
            let changed = match self.format {
                FileFormat::Yaml => yaml::apply(&text, step),
                FileFormat::Toml => toml::apply(&text, step),
            };
            text = changed.map_err(|error| {
                // An earlier step may have removed an anchor that is still in use.
                let is_damaged = error.kind == EditErrorKind::Syntax && text != self.text;
                let error =
                    if is_damaged { StepError::tree_mismatch(&before, &path.keys) } else { error };
                self.to_edit_error(error, &before)
            })?;
        }
        match parse_document(&text, Arc::clone(&self.file), self.format) {
            Ok(after) if expected_tree::is_same_tree(&after.root, &expected) => self.text = text,
            _ => {
                return Err(
                    self.to_edit_error(StepError::tree_mismatch(&before, &path.keys), &before)
                );
            }
        }
        Ok(())
    }

    fn parse(&mut self) -> Result<ParsedDocument, EditError> {
        self.budget.charge(self.text.len(), 1)?;
        let parsed = parse_document(&self.text, Arc::clone(&self.file), self.format)?;
        match parsed.root.value {
            ConfigTreeValue::Mapping(_) | ConfigTreeValue::Null => Ok(parsed),
            _ => {
                let message = format!("expected a mapping, found {}", parsed.root.kind_name());
                let location = Some(parsed.root.location);
                Err(EditError { kind: EditErrorKind::Syntax, message, location })
            }
        }
    }

    fn to_edit_error(&self, error: StepError, document: &ParsedDocument) -> EditError {
        let location = match error.position {
            At::Offset(at) => Some(line_offsets::location_at(&self.text, at, &self.file)),
            At::Path(path) => path::nearest_location(&document.root, &path),
        };
        EditError { kind: error.kind, message: error.message, location }
    }
}

/// The reason why a step cannot be applied.
#[derive(Debug)]
struct StepError {
    kind: EditErrorKind,
    message: String,
    position: At,
}

#[derive(Debug)]
enum At {
    /// A byte offset in the text.
    Offset(usize),
    /// The deepest existing value on this path.
    Path(Vec<KeyPathSegment>),
}

impl StepError {
    fn new(kind: EditErrorKind, message: impl Into<String>, at: usize) -> Self {
        Self { kind, message: message.into(), position: At::Offset(at) }
    }

    fn path_not_found(message: impl Into<String>, path: &[KeyPathSegment]) -> Self {
        let position = At::Path(path.to_vec());
        Self { kind: EditErrorKind::NoSuchPlace, message: message.into(), position }
    }

    fn shared_anchor(at: usize) -> Self {
        Self::new(EditErrorKind::Anchor, "the value is shared through a YAML anchor", at)
    }

    fn multiline_flow(at: usize) -> Self {
        Self::new(
            EditErrorKind::Flow,
            "the value is in a multi-line YAML flow collection (braces or brackets)",
            at,
        )
    }

    /// The edited text would not parse to the expected tree.
    fn tree_mismatch(document: &ParsedDocument, path: &[KeyPathSegment]) -> Self {
        let error = match document.has_anchors {
            true => Self::shared_anchor(0),
            false => Self::unsupported_syntax(0),
        };
        Self { position: At::Path(path.to_vec()), ..error }
    }

    fn unsupported_syntax(at: usize) -> Self {
        let message = "the text uses syntax that cannot be edited safely";
        Self::new(EditErrorKind::Syntax, message, at)
    }
}

/// A byte range and its replacement.
#[derive(Clone, Debug)]
struct Splice {
    range: Range<usize>,
    replacement: String,
}

impl Splice {
    fn new(range: Range<usize>, replacement: impl Into<String>) -> Self {
        Self { range, replacement: replacement.into() }
    }

    fn insert(at: usize, replacement: impl Into<String>) -> Self {
        Self::new(at..at, replacement)
    }

    fn remove(range: Range<usize>) -> Self {
        Self::new(range, "")
    }
}

/// Joins the removals of consecutive items, which may claim the same blanks.
fn join_removals(removals: impl Iterator<Item = Splice>) -> Vec<Splice> {
    let mut joined: Vec<Splice> = Vec::new();
    for removal in removals {
        match joined.last_mut() {
            Some(last) if last.range.end >= removal.range.start => {
                last.range.end = removal.range.end
            }
            _ => joined.push(removal),
        }
    }
    joined
}

/// Applies non-overlapping splices to `text`.
fn apply_splices(text: &str, mut splices: Vec<Splice>) -> String {
    splices.sort_by_key(|splice| (splice.range.start, splice.range.end));
    let mut changed = String::with_capacity(text.len() + 64);
    let mut end = 0;
    for Splice { range, replacement } in splices {
        debug_assert!(range.start >= end, "splices overlap");
        changed.push_str(&text[end..range.start.max(end)]);
        changed.push_str(&replacement);
        end = range.end.max(end);
    }
    changed.push_str(&text[end..]);
    changed
}

/// Larger files are generated, not written by hand.
const BYTES_MAX: usize = 10 << 20;

#[cfg(test)]
mod tests;
