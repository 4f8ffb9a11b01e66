//! Restores secrets in a text that comes back with `***`, each only at the option that it came
//! from.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use config::decode::schema::OptionTree;
use config::diagnostic::SourceLocation;
use config::located_tree::ConfigTreeNode;
use config::parse::{FileFormat, parse_document, strip_bom};
use config::redact::MASK;

use super::path::{KeyPathSegment, key_names};
use super::redact_secrets::{
    Layout, MASKED_COMMENT, Redactions, Secrets, Source, collect_masks, quote_string, redact_text,
    visit_scalars,
};
use super::redact_unparsed::redact_to_skeleton;
use super::restore_unparsed::restore_masked_lines;
use super::{EditError, EditErrorKind, Splice, apply_splices, line_offsets};

/// Restores the secrets of `old` in a whole text that a user sent: in values, comments and later
/// YAML documents. If `old` does not parse, `text` is an edit of
/// [`redact_for_repair`](super::redact_for_repair).
///
/// # Errors
/// When a `***` is not at the position of a secret of `old`.
pub fn restore_all_secrets(
    text: &str,
    old: &str,
    file: &str,
    format: FileFormat,
    options: &OptionTree,
) -> Result<String, EditError> {
    if !text.contains(MASK) {
        return Ok(text.to_owned());
    }
    if Redactions::find(old, format, options).is_none() {
        return restore_masked_lines(text, old, file);
    }
    let needs_quotes = format == FileFormat::Yaml && parse_tree(text, file, format).is_err();
    let text = if needs_quotes { quote_bare_masks(text) } else { text.to_owned() };
    let restorer = Restorer::new(&text, old, file, format, options)?;
    let mut splices = restorer.restore_values()?;
    splices.extend(restorer.restore_comments()?);
    splices.extend(restorer.restore_later_documents()?);
    Ok(apply_splices(&text, splices))
}

/// Restores the secrets of `old` in the values of a text that [`edit`](super::edit) made.
///
/// # Errors
/// When a `***` is not at the position of a secret of `old`.
pub fn restore_secret_values(
    text: &str,
    old: &str,
    file: &str,
    format: FileFormat,
    options: &OptionTree,
) -> Result<String, EditError> {
    Ok(apply_splices(text, Restorer::new(text, old, file, format, options)?.restore_values()?))
}

/// Checks that no secret of `old` stays in `text` but loses its type, such as the value of a header
/// that was renamed.
///
/// # Errors
/// When one does.
pub fn check_still_redacted(
    text: &str,
    old: &str,
    file: &str,
    format: FileFormat,
    options: &OptionTree,
) -> Result<(), EditError> {
    let (Ok(old), Ok(new)) = (parse_tree(old, file, format), parse_tree(text, file, format)) else {
        return Ok(());
    };
    let (old_masks, new_masks) = (collect_masks(&old, options), collect_masks(&new, options));
    let mut secrets: HashMap<&str, HashSet<Vec<String>>> = HashMap::new();
    visit_scalars(&old, options, &mut |scalar| {
        if old_masks.contains_key(&scalar.source_position) {
            secrets.entry(scalar.text).or_default().insert(key_names(scalar.path));
        }
    });
    // A value that was visible at the same option before is not exposed by this change.
    visit_scalars(&old, options, &mut |scalar| {
        if !old_masks.contains_key(&scalar.source_position)
            && let Some(found) = secrets.get_mut(scalar.text)
        {
            found.remove(&key_names(scalar.path));
        }
    });
    let mut exposed = None;
    visit_scalars(&new, options, &mut |scalar| {
        if !new_masks.contains_key(&scalar.source_position)
            && secrets.get(scalar.text).is_some_and(|it| it.contains(&key_names(scalar.path)))
        {
            exposed.get_or_insert(scalar.source_position);
        }
    });
    let message = "the change would make this secret visible: remove or replace it too";
    exposed.map_or(Ok(()), |(line, column)| {
        Err(syntax_error(message, SourceLocation::new(file, line, column)))
    })
}

struct Restorer<'a> {
    text: &'a str,
    root: ConfigTreeNode,
    layout: Layout,
    old_text: &'a str,
    /// `None` if the old text does not parse; nothing is restored then.
    secrets: Option<Secrets>,
    file: &'a str,
    format: FileFormat,
    options: &'a OptionTree,
}

/// A scalar that is shown with `***`.
struct MaskedScalar<'n> {
    path: Vec<KeyPathSegment>,
    list_lengths: Vec<usize>,
    text: &'n str,
    source_position: Source,
    /// `text` is one entry of a list that is written as one string.
    is_entry: bool,
}

/// Scalars by option and mask, each group in the order of its paths. Within a group they differ
/// only in list indices.
type Groups<'n> = BTreeMap<(Vec<String>, String), Vec<MaskedScalar<'n>>>;

impl<'a> Restorer<'a> {
    fn new(
        text: &'a str,
        old_text: &'a str,
        file: &'a str,
        format: FileFormat,
        options: &'a OptionTree,
    ) -> Result<Self, EditError> {
        let root = parse_tree(text, file, format)?;
        let layout = Layout::parse(text, format)
            .ok_or_else(|| misplaced_mask_error(SourceLocation::new(file, 1, 1)))?;
        let secrets = Secrets::find(old_text, format, options);
        Ok(Self { text, root, layout, old_text, secrets, file, format, options })
    }

    fn restore_values(&self) -> Result<Vec<Splice>, EditError> {
        let unclear = |(line, column): Source| {
            misplaced_mask_error(SourceLocation::new(self.file, line, column))
        };
        let old =
            self.secrets.as_ref().map(|it| group_masked_scalars(&it.root, self.options, Some(it)));
        let old = old.unwrap_or_default();
        let items = self.secrets.as_ref().map(|it| ItemOrigins::find(&self.root, it, self.options));
        let items = items.unwrap_or_default();
        let mut origins: HashMap<Source, &MaskedScalar<'_>> = HashMap::new();
        for (key, group) in &group_masked_scalars(&self.root, self.options, None) {
            let known = old.get(key).map(Vec::as_slice).unwrap_or_default();
            for masked in group {
                let origin = find_original(masked, group.len(), known)
                    .filter(|origin| items.may_continue(&masked.path, &origin.path))
                    .ok_or_else(|| unclear(masked.source_position))?;
                // Every alias of an anchor must have had this very secret.
                if origins
                    .insert(masked.source_position, origin)
                    .is_some_and(|it| it.text != origin.text)
                {
                    return Err(unclear(masked.source_position));
                }
            }
        }
        let ranges = self.layout.scalar_ranges(self.text, origins.keys().copied());
        let splice = |(source, range): (Source, Range<usize>)| {
            let origin = origins.get(&source)?;
            // A literal `***` in the old text is not a secret, and is left unchanged.
            let secret = self.secrets.as_ref()?.scalars.get(&origin.source_position)?;
            let raw = &self.old_text[secret.range.clone()];
            let needs_quotes = origin.is_entry || raw.contains('\n');
            let written = if needs_quotes { quote_string(origin.text) } else { raw.to_owned() };
            Some((
                Splice::new(range.clone(), written),
                Splice::new(range, quote_string(origin.text)),
            ))
        };
        let ranges = ranges.ok_or_else(|| unclear((1, 1)))?;
        let (as_written, in_quotes): (Vec<_>, Vec<_>) =
            ranges.into_iter().filter_map(splice).unzip();
        // A plain scalar reads differently in braces, where a comma would split the secret into
        // further keys.
        let [one, other] = [&as_written, &in_quotes].map(|splices| {
            parse_tree(&apply_splices(self.text, splices.clone()), self.file, self.format)
        });
        let is_same = one.is_ok_and(|one| {
            other.is_ok_and(|other| self.scalar_texts(&one) == self.scalar_texts(&other))
        });
        Ok(if is_same { as_written } else { in_quotes })
    }

    fn scalar_texts<'n>(&self, root: &'n ConfigTreeNode) -> Vec<&'n str> {
        let mut texts = Vec::new();
        visit_scalars(root, self.options, &mut |scalar| texts.push(scalar.text));
        texts
    }

    /// Comments have no path. Each is found by the text before it in its line, or else all are
    /// restored in order.
    fn restore_comments(&self) -> Result<Vec<Splice>, EditError> {
        let hidden = masked_comments(self.text, &self.layout, self.format);
        let Some(first) = hidden.first() else { return Ok(Vec::new()) };
        let known = self.secrets.as_ref().map(|it| it.comments.as_slice()).unwrap_or_default();
        let in_order = || (hidden.len() == known.len()).then(|| (0..known.len()).collect());
        let origins = self.comment_origins(&hidden).or_else(in_order);
        let restore = |(range, origin): (&Range<usize>, usize)| {
            Some(Splice::new(range.clone(), &self.old_text[known.get(origin)?.clone()]))
        };
        let splices = origins.and_then(|origins| hidden.iter().zip(origins).map(restore).collect());
        splices.ok_or_else(|| {
            misplaced_mask_error(line_offsets::location_at(self.text, first.start, self.file))
        })
    }

    /// Returns the index of each hidden comment among those of the old text, or `None` if that is
    /// ambiguous.
    fn comment_origins(&self, masked: &[Range<usize>]) -> Option<Vec<usize>> {
        let shown = redact_text(self.old_text, self.format, self.options);
        let old = masked_comments(&shown, &Layout::parse(&shown, self.format)?, self.format);
        let old = group_by_line_prefix(&shown, &old);
        let mut origins = vec![0; masked.len()];
        for (start, indices) in group_by_line_prefix(self.text, masked) {
            let before = old.get(start).filter(|before| before.len() == indices.len())?;
            indices.iter().zip(before).for_each(|(index, origin)| origins[*index] = *origin);
        }
        Some(origins)
    }

    /// Later documents are restored as a whole, if they are unchanged.
    fn restore_later_documents(&self) -> Result<Option<Splice>, EditError> {
        let (start, text) = (self.layout.document_end, self.text);
        if !text[start..].contains(MASK) {
            return Ok(None);
        }
        let old = self.secrets.as_ref().map(|it| &self.old_text[it.document_end..]);
        match old.filter(|old| redact_to_skeleton(old) == text[start..]) {
            Some(old) => Ok(Some(Splice::new(start..text.len(), old))),
            None => Err(misplaced_mask_error(line_offsets::location_at(text, start, self.file))),
        }
    }
}

/// Groups the scalars that are shown with `***`: `secrets`, and those that contain it literally.
fn group_masked_scalars<'n>(
    root: &'n ConfigTreeNode,
    options: &OptionTree,
    secrets: Option<&Secrets>,
) -> Groups<'n> {
    let mut groups = Groups::new();
    visit_scalars(root, options, &mut |scalar| {
        let secret = secrets.and_then(|it| it.scalars.get(&scalar.source_position));
        let shown = secret.map_or(scalar.text, |secret| secret.mask.as_str());
        if shown.contains(MASK) {
            groups.entry((key_names(scalar.path), shown.to_owned())).or_default().push(
                MaskedScalar {
                    path: scalar.path.to_vec(),
                    list_lengths: scalar.list_lengths.to_vec(),
                    text: scalar.text,
                    source_position: scalar.source_position,
                    is_entry: false,
                },
            );
        }
        // The accounts of one string may come back as the items of a list.
        let accounts = if secret.is_some() { scalar.accounts() } else { Vec::new() };
        for (index, (text, mask)) in accounts.into_iter().enumerate() {
            groups.entry((key_names(scalar.path), mask)).or_default().push(MaskedScalar {
                path: [scalar.path, &[KeyPathSegment::Index(index)]].concat(),
                list_lengths: scalar.list_lengths.to_vec(),
                text,
                source_position: scalar.source_position,
                is_entry: true,
            });
        }
    });
    groups
}

/// Finds the secret that `masked` represents. It is one of `count` new scalars that look like those
/// in `candidates`.
fn find_original<'k, 'n>(
    masked: &MaskedScalar<'_>,
    count: usize,
    candidates: &'k [MaskedScalar<'n>],
) -> Option<&'k MaskedScalar<'n>> {
    // `kim:***` is Kim's entry wherever it is in its list.
    if let ([only], 1) = (candidates, count) {
        return Some(only);
    }
    let same_path =
        &candidates[candidates.binary_search_by(|it| it.path.cmp(&masked.path)).ok()?];
    // Once items are removed, an index may belong to another item.
    let has_same_items = same_path.list_lengths == masked.list_lengths
        && matches!(masked.path.last(), Some(KeyPathSegment::Name(_)));
    (count == candidates.len() || has_same_items).then_some(same_path)
}

/// For each list item of the new text, the old items that it resembles: those with which it shares
/// a value that no other old item shows, such as an `id`.
#[derive(Default)]
struct ItemOrigins(HashMap<ItemPath, HashSet<ItemPath>>);

type ItemPath = Vec<KeyPathSegment>;

impl ItemOrigins {
    fn find<'n>(new: &'n ConfigTreeNode, old: &'n Secrets, options: &OptionTree) -> Self {
        // By option and value. `None` if several items show the value.
        let mut owners: HashMap<(Vec<String>, &'n str), Option<ItemPath>> = HashMap::new();
        visit_scalars(&old.root, options, &mut |scalar| {
            let Some(item) = outermost_item(scalar.path) else { return };
            let secret = old.scalars.get(&scalar.source_position);
            let shown = secret.map_or(scalar.text, |secret| secret.mask.as_str());
            let entry = owners.entry((key_names(scalar.path), shown));
            let owner = entry.or_insert_with(|| Some(item.to_vec()));
            if owner.as_deref() != Some(item) {
                *owner = None;
            }
        });
        let mut origins = Self::default();
        visit_scalars(new, options, &mut |scalar| {
            if let Some(item) = outermost_item(scalar.path)
                && let Some(Some(owner)) = owners.get(&(key_names(scalar.path), scalar.text))
            {
                origins.0.entry(item.to_vec()).or_default().insert(owner.clone());
            }
        });
        origins
    }

    /// Returns `false` if the item around `new` resembles only other items than that around `old`.
    /// It has moved then, and would get another item's secret.
    fn may_continue(&self, new: &[KeyPathSegment], old: &[KeyPathSegment]) -> bool {
        let resembled = outermost_item(new).and_then(|item| self.0.get(item));
        resembled.zip(outermost_item(old)).is_none_or(|(items, old)| items.contains(old))
    }
}

/// Returns a path up to and including its first list index.
fn outermost_item(path: &[KeyPathSegment]) -> Option<&[KeyPathSegment]> {
    let index = path.iter().position(|it| matches!(it, KeyPathSegment::Index(_)))?;
    Some(&path[..=index])
}

/// Quotes each bare `***`, which YAML would read as an alias.
pub(super) fn quote_bare_masks(text: &str) -> String {
    let mut splices = Vec::new();
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        let content = line.split('#').next().unwrap_or_default();
        for (at, _) in content.match_indices(MASK) {
            let next = content[at + MASK.len()..].chars().next();
            let is_end = next.is_none_or(|it| it.is_whitespace() || ",]}".contains(it));
            if content[..at].ends_with([' ', '[']) && is_end {
                splices.push(Splice::new(start + at..start + at + MASK.len(), quote_string(MASK)));
            }
        }
        start += line.len();
    }
    apply_splices(text, splices)
}

fn parse_tree(text: &str, file: &str, format: FileFormat) -> Result<ConfigTreeNode, EditError> {
    Ok(parse_document(strip_bom(text), Arc::from(file), format)?.root)
}

fn masked_comments(text: &str, layout: &Layout, format: FileFormat) -> Vec<Range<usize>> {
    let mut comments = layout.comments(text, format);
    comments.retain(|range| text[range.clone()] == *MASKED_COMMENT);
    comments
}

/// Groups the indices of comments by the text that precedes them in their line.
fn group_by_line_prefix<'a>(
    text: &'a str,
    comments: &[Range<usize>],
) -> HashMap<&'a str, Vec<usize>> {
    let mut groups: HashMap<_, Vec<usize>> = HashMap::new();
    for (index, comment) in comments.iter().enumerate() {
        let start = text[..comment.start].rsplit('\n').next().unwrap_or_default();
        groups.entry(start.trim()).or_default().push(index);
    }
    groups
}

pub(super) fn misplaced_mask_error(location: SourceLocation) -> EditError {
    syntax_error(
        "*** keeps a secret only at its original location: enter the value again",
        location,
    )
}

fn syntax_error(message: &str, place: SourceLocation) -> EditError {
    EditError { kind: EditErrorKind::Syntax, message: message.to_owned(), location: Some(place) }
}
