//! Replaces the secrets in a file's text with `***`.
//!
//! Secrets are found on the parsed tree, by option type, and mapped back to byte ranges, so their
//! spelling does not matter. The result is parsed again and must have no secret left. A text for
//! which any of this fails is shown as a skeleton.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use config::decode::schema::OptionTree;
use config::located_tree::{ConfigTreeNode, ConfigTreeValue, ScalarKind};
use config::parse::{FileFormat, parse_document, strip_bom};
use config::redact::{MASK, SchemaPosition, names_secret_header, redact_lines};

use super::path::KeyPathSegment;
use super::redact_unparsed::redact_to_skeleton;
use super::{Splice, apply_splices, toml, yaml};

/// Returns the text with its secrets masked as `***`. A text that does not parse is reduced to its
/// skeleton.
pub fn redact_text(text: &str, format: FileFormat, options: &OptionTree) -> String {
    let shown =
        Secrets::find(text, format, options).and_then(|it| it.redact(text, format, options));
    shown.unwrap_or_else(|| redact_to_skeleton(text))
}

/// Like [`redact_text`], but a text that does not parse keeps the lines that do not look secret, so
/// that it can be repaired. Only for users who may read the file anyway.
pub fn redact_for_repair(text: &str, format: FileFormat, options: &OptionTree) -> String {
    let shown =
        Secrets::find(text, format, options).and_then(|it| it.redact(text, format, options));
    shown.unwrap_or_else(|| redact_lines(text))
}

/// Like [`redact_text`], with exactly one line for each line of `text`, for diffs.
pub fn redact_to_lines(text: &str, format: FileFormat, options: &OptionTree) -> Vec<String> {
    let shown =
        redact_preserving_lines(text, format, options).unwrap_or_else(|| redact_to_skeleton(text));
    let mut lines: Vec<String> = shown.split_inclusive('\n').map(str::to_owned).collect();
    lines.resize(text.split_inclusive('\n').count(), String::new());
    lines
}

/// Masks secrets and keeps all line breaks; the result may not parse. Returns `None` if `text` does
/// not parse.
pub(crate) fn redact_preserving_lines(
    text: &str,
    format: FileFormat,
    options: &OptionTree,
) -> Option<String> {
    let secrets = Secrets::find(text, format, options)?;
    secrets.redact(text, format, options)?;
    Some(secrets.replace(text, |raw, mask| {
        let mut lines = raw.split('\n');
        let is_quoted = lines.next().is_some_and(|first| first.starts_with(['"', '\'']));
        let mut shown =
            if is_quoted || mask.contains('\n') { quote_string(mask) } else { mask.to_owned() };
        for line in lines {
            let margin = &line[..line.len() - line.trim_start().len()];
            shown.extend(["\n", margin, MASK]);
        }
        shown
    }))
}

/// The replacements that redact one text. They can be applied to any part without parsing again.
pub struct Redactions(Vec<Splice>);

impl Redactions {
    /// Returns `None` if the text can only be shown as a skeleton.
    pub fn find(text: &str, format: FileFormat, options: &OptionTree) -> Option<Self> {
        let secrets = Secrets::find(text, format, options)?;
        secrets.redact(text, format, options)?;
        let mut splices = secrets.splices(text, |_, mask| quote_string(mask));
        splices.sort_by_key(|splice| splice.range.start);
        Some(Self(splices))
    }

    /// Returns a part of the text that these were found in, redacted.
    pub fn apply(&self, text: &str, part: Range<usize>) -> String {
        let relative = |at: usize| at.clamp(part.start, part.end) - part.start;
        let splices = self.within(&part).map(|Splice { range, replacement }| {
            Splice::new(relative(range.start)..relative(range.end), replacement.as_str())
        });
        apply_splices(&text[part.clone()], splices.collect())
    }

    pub(super) fn hides_comment_in(&self, part: &Range<usize>) -> bool {
        self.within(part).any(|splice| splice.replacement == MASKED_COMMENT)
    }

    fn within(&self, part: &Range<usize>) -> impl Iterator<Item = &Splice> {
        let first = self.0.partition_point(|splice| splice.range.end <= part.start);
        self.0[first..].iter().take_while(|splice| splice.range.start < part.end)
    }
}

/// The secrets of a text that parses.
pub(super) struct Secrets {
    pub(super) root: ConfigTreeNode,
    /// By source position. An alias has the position of its anchor.
    pub(super) scalars: HashMap<Source, Secret>,
    /// Comments that may hold secrets, such as old settings.
    pub(super) comments: Vec<Range<usize>>,
    /// Where the first YAML document ends. Later ones are never parsed.
    pub(super) document_end: usize,
}

pub(super) struct Secret {
    pub(super) range: Range<usize>,
    pub(super) mask: String,
}

/// Line and column of a scalar.
pub(super) type Source = (u32, u32);

impl Secrets {
    pub(super) fn find(text: &str, format: FileFormat, options: &OptionTree) -> Option<Self> {
        let root = parse_document(strip_bom(text), Arc::from(""), format).ok()?.root;
        let layout = Layout::parse(text, format)?;
        let mut masks = collect_masks(&root, options);
        let ranges = layout.scalar_ranges(text, masks.keys().copied())?;
        let secret =
            |(source, range)| Some((source, Secret { range, mask: masks.remove(&source)? }));
        let scalars: HashMap<Source, Secret> =
            ranges.into_iter().map(secret).collect::<Option<_>>()?;
        let starts: HashSet<usize> = scalars.values().map(|it| it.range.start).collect();
        let annotates = |comment: &Range<usize>, block_end| {
            layout
                .annotated_scalar(text, comment, block_end)
                .is_some_and(|it| starts.contains(&it.start))
        };
        let comments = secret_comments(text, layout.comments(text, format), annotates);
        Some(Self { root, scalars, comments, document_end: layout.document_end })
    }

    /// Returns `None` if the result still contains a secret or does not parse.
    fn redact(&self, text: &str, format: FileFormat, options: &OptionTree) -> Option<String> {
        let shown = self.replace(text, |_, mask| quote_string(mask));
        if self.scalars.is_empty() {
            return Some(shown);
        }
        let root = parse_document(strip_bom(&shown), Arc::from(""), format).ok()?.root;
        let mut is_clean = true;
        visit_scalars(&root, options, &mut |scalar| {
            is_clean &= scalar.mask().is_none() || scalar.text.contains(MASK);
        });
        is_clean.then_some(shown)
    }

    /// `write` gets the source text of a scalar and its mask.
    fn replace(&self, text: &str, write: impl Fn(&str, &str) -> String) -> String {
        apply_splices(text, self.splices(text, write))
    }

    fn splices(&self, text: &str, write: impl Fn(&str, &str) -> String) -> Vec<Splice> {
        let scalars = self.scalars.values().map(|Secret { range, mask }| {
            Splice::new(range.clone(), write(&text[range.clone()], mask))
        });
        let comments = self.comments.iter().map(|range| Splice::new(range.clone(), MASKED_COMMENT));
        let rest = Splice::new(
            self.document_end..text.len(),
            redact_to_skeleton(&text[self.document_end..]),
        );
        scalars.chain(comments).chain([rest]).collect()
    }
}

/// The masks of all secret scalars. If aliases give a scalar several types, the shortest mask
/// applies.
pub(super) fn collect_masks(
    root: &ConfigTreeNode,
    options: &OptionTree,
) -> HashMap<Source, String> {
    let mut masks: HashMap<Source, String> = HashMap::new();
    visit_scalars(root, options, &mut |scalar| {
        if let Some(mask) = scalar.mask()
            && masks.get(&scalar.source_position).is_none_or(|known| mask.len() < known.len())
        {
            masks.insert(scalar.source_position, mask);
        }
    });
    masks
}

/// A scalar at one of the paths that lead to it.
pub(super) struct VisitedScalar<'a, 'n> {
    pub(super) path: &'a [KeyPathSegment],
    /// The lengths of the lists on the path.
    pub(super) list_lengths: &'a [usize],
    pub(super) text: &'n str,
    pub(super) source_position: Source,
    schema_position: SchemaPosition<'a>,
}

impl<'n> VisitedScalar<'_, 'n> {
    /// Returns the text and the mask of each account, if this is a list of them in one string.
    pub(super) fn accounts(&self) -> Vec<(&'n str, String)> {
        let accounts = self.schema_position.split_accounts(self.text).unwrap_or_default();
        let with_mask = |text: &'n str| Some((text, self.schema_position.item().mask(text)?));
        accounts.into_iter().filter_map(with_mask).collect()
    }

    fn mask(&self) -> Option<String> {
        self.schema_position.mask(self.text)
    }
}

/// Visits all scalars but booleans, with aliases expanded.
pub(super) fn visit_scalars<'n>(
    root: &'n ConfigTreeNode,
    options: &OptionTree,
    visitor: &mut dyn FnMut(VisitedScalar<'_, 'n>),
) {
    Walk { path: Vec::new(), list_lengths: Vec::new(), visitor }
        .visit_node(root, SchemaPosition::root(options));
}

struct Walk<'v, 'n> {
    path: Vec<KeyPathSegment>,
    list_lengths: Vec<usize>,
    visitor: &'v mut dyn FnMut(VisitedScalar<'_, 'n>),
}

impl<'n> Walk<'_, 'n> {
    fn visit_node(&mut self, node: &'n ConfigTreeNode, position: SchemaPosition<'_>) {
        match &node.value {
            ConfigTreeValue::Null => {}
            ConfigTreeValue::Scalar(scalar) if scalar.kind == ScalarKind::Boolean => {}
            ConfigTreeValue::Scalar(scalar) => (self.visitor)(VisitedScalar {
                path: &self.path,
                list_lengths: &self.list_lengths,
                text: &scalar.text,
                source_position: (node.location.line, node.location.column),
                schema_position: position,
            }),
            ConfigTreeValue::Sequence(items) => {
                self.list_lengths.push(items.len());
                for (index, item) in items.iter().enumerate() {
                    self.path.push(KeyPathSegment::Index(index));
                    self.visit_node(item, position.item());
                    self.path.pop();
                }
                self.list_lengths.pop();
            }
            ConfigTreeValue::Mapping(entries) => {
                let is_header = entries.iter().any(|(key, node)| {
                    matches!(&node.value, ConfigTreeValue::Scalar(it) if names_secret_header(&key.text, &it.text))
                });
                let position = if is_header { position.with_secret_header() } else { position };
                for (key, node) in entries {
                    self.path.push(KeyPathSegment::Name(key.text.clone()));
                    self.visit_node(node, position.entry(&key.text));
                    self.path.pop();
                }
            }
        }
    }
}

/// The byte ranges of a text's scalars.
pub(super) struct Layout {
    /// In ascending order.
    scalars: Vec<Range<usize>>,
    /// Where the first document ends.
    pub(super) document_end: usize,
}

impl Layout {
    pub(super) fn parse(text: &str, format: FileFormat) -> Option<Self> {
        // YAML counts a lone carriage return as a line break, and nothing else here does.
        if text.split('\r').skip(1).any(|rest| !rest.starts_with('\n')) {
            return None;
        }
        let unmarked = strip_bom(text);
        let mark = text.len() - unmarked.len();
        let (scalars, end) = match format {
            FileFormat::Yaml => (yaml::scalar_ranges(unmarked).ok()?, first_document_end(unmarked)),
            FileFormat::Toml => (toml::scalar_ranges(unmarked).ok()?, unmarked.len()),
        };
        let mut scalars: Vec<_> = scalars.iter().map(|it| it.start + mark..it.end + mark).collect();
        scalars.sort_by_key(|range| range.start);
        let is_inside = scalars.last().is_none_or(|last| last.end <= end + mark);
        is_inside.then_some(Self { scalars, document_end: end + mark })
    }

    /// Finds the scalar at each source position. Returns `None` if a position has none, as with an
    /// anchor on a key.
    pub(super) fn scalar_ranges(
        &self,
        text: &str,
        sources: impl Iterator<Item = Source>,
    ) -> Option<Vec<(Source, Range<usize>)>> {
        let mut wanted: HashSet<Source> = sources.collect();
        let mut found = Vec::with_capacity(wanted.len());
        let mark = text.len() - strip_bom(text).len();
        let mut source = (1, 1);
        for (offset, character) in text.char_indices().filter(|(offset, _)| *offset >= mark) {
            if wanted.is_empty() {
                break;
            }
            if wanted.remove(&source) {
                let index = self.scalars.partition_point(|range| range.end <= offset);
                let range = self.scalars.get(index).filter(|range| range.contains(&offset))?;
                found.push((source, range.clone()));
            }
            source = if character == '\n' { (source.0 + 1, 1) } else { (source.0, source.1 + 1) };
        }
        wanted.is_empty().then_some(found)
    }

    /// The scalar that a comment is about: the one before it in its line, or else the next one if
    /// at most its key's line lies between it and the end of the comment's block.
    fn annotated_scalar(
        &self,
        text: &str,
        comment: &Range<usize>,
        block_end: usize,
    ) -> Option<&Range<usize>> {
        let is_near = |between: Range<usize>, breaks_max| {
            text.get(between).is_some_and(|it| it.matches('\n').nth(breaks_max).is_none())
        };
        let next = self.scalars.partition_point(|it| it.end <= comment.start);
        let before = self.scalars[..next].last().filter(|it| is_near(it.end..comment.start, 0));
        before.or_else(|| self.scalars.get(next).filter(|it| is_near(block_end..it.start, 2)))
    }

    /// The comments of the first document, each from its `#` to the end of its line.
    pub(super) fn comments(&self, text: &str, format: FileFormat) -> Vec<Range<usize>> {
        let mut comments = Vec::new();
        let starts = std::iter::once(0).chain(self.scalars.iter().map(|range| range.end));
        let ends = self.scalars.iter().map(|range| range.start).chain([self.document_end]);
        for (mut start, end) in starts.zip(ends) {
            for line in text.get(start..end).unwrap_or_default().split_inclusive('\n') {
                let is_comment = |at: &usize| {
                    let before = strip_bom(&line[..*at]);
                    format == FileFormat::Toml || before.is_empty() || before.ends_with([' ', '\t'])
                };
                if let Some(at) = line.match_indices('#').map(|(at, _)| at).find(is_comment) {
                    comments.push(start + at..start + line.trim_end().len());
                }
                start += line.len();
            }
        }
        comments
    }
}

/// Comments have no types, so they are treated as commented-out settings. A comment that annotates
/// a secret is secret too: it often contains the password of a hash.
fn secret_comments(
    text: &str,
    comments: Vec<Range<usize>>,
    annotates_secret: impl Fn(&Range<usize>, usize) -> bool,
) -> Vec<Range<usize>> {
    let is_adjacent =
        |one: &Range<usize>, next: &Range<usize>| text[one.end..next.start].trim().is_empty();
    let mut secret = Vec::new();
    for block in comments.chunk_by(is_adjacent) {
        let content = |range: &Range<usize>| text[range.clone()].trim_start_matches('#');
        let lines: String = block.iter().flat_map(|range| [content(range), "\n"]).collect();
        let shown = redact_lines(&lines);
        let end = block.last().map_or(0, |last| last.end);
        let is_secret = |(range, shown): &(&Range<usize>, &str)| {
            let line = content(range);
            // A genuine `# ***` is restored like a hidden comment.
            text[(*range).clone()] == *MASKED_COMMENT
                || !line.trim().is_empty() && (*shown != line || annotates_secret(range, end))
        };
        secret.extend(block.iter().zip(shown.lines()).filter(is_secret).map(|it| it.0.clone()));
    }
    secret
}

/// Finds the marker line that ends the first YAML document, or the end of the text.
fn first_document_end(text: &str) -> usize {
    let (mut offset, mut has_begun) = (0, false);
    for line in text.split_inclusive('\n') {
        let rest = line.strip_prefix("---").or_else(|| line.strip_prefix("..."));
        if has_begun && rest.is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace))
        {
            return offset;
        }
        has_begun |= !line.trim().is_empty() && !line.trim_start().starts_with(['#', '%']);
        offset += line.len();
    }
    offset
}

/// Quotes a string so that it is valid in both YAML and TOML.
pub(super) fn quote_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

pub(super) const MASKED_COMMENT: &str = "# ***";

#[cfg(test)]
mod tests;
