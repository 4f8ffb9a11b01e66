//! Incremental decoding of a source text against its previous version.
//!
//! Large configurations usually change in one object. In block-style YAML without anchors, the
//! lines of an object parse the same wherever they are. If a text differs from its previous version
//! only within objects of one section, only those lines are parsed and decoded. All other objects
//! are reused, and their locations are shifted by the number of added or removed lines. Any other
//! change, and any syntax error, falls back to a full decode.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;

use super::section_decoder::with_named;
use super::source_index::{Entry, Origin, SourceIndex};
use super::stray_keys::is_restriction_of;
use super::{ConfigObjectKind, DecodedConfig, RejectedObject};
use crate::confusables;
use crate::diagnostic::Diagnostic;
use crate::dynamic::Configuration;
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue};
use crate::parse::{FileFormat, parse_document, parse_yaml_lines, strip_bom};

/// Decodes a source text, reusing the objects that are unchanged since `previous`. `file` is the
/// name used in locations.
///
/// # Errors
/// If the text has a syntax error or is not a mapping.
pub fn decode_text(
    text: Arc<str>,
    file: &str,
    format: FileFormat,
    previous: Option<&DecodedConfig>,
) -> Result<DecodedConfig, Diagnostic> {
    decode_text_with(text, file, format, previous, |_| ())
}

/// Like [`decode_text`]. If the whole text must be parsed, it first calls `prepare`, and keeps the
/// result meanwhile.
///
/// # Errors
/// As for [`decode_text`].
pub fn decode_text_with<T>(
    text: Arc<str>,
    file: &str,
    format: FileFormat,
    previous: Option<&DecodedConfig>,
    prepare: impl FnOnce(&str) -> T,
) -> Result<DecodedConfig, Diagnostic> {
    let text = match strip_bom(&text) {
        unmarked if unmarked.len() < text.len() => Arc::from(unmarked),
        _ => text,
    };
    if let Some(previous) = previous
        && *previous.file == *file
        && let Some(decoded) = decode_change(previous, &text, format)
    {
        return Ok(decoded);
    }
    let _prepared = prepare(&text);
    let file: Arc<str> = file.into();
    let parsed = parse_document(&text, Arc::clone(&file), format)?;
    let root = parsed.root;
    if !matches!(root.value, ConfigTreeValue::Mapping(_) | ConfigTreeValue::Null) {
        let message = format!("expected a mapping, found {}", root.kind_name());
        return Err(Diagnostic::error("syntax", message).with_location(Some(root.location)));
    }
    confusables::check_indentation(&root)?;
    let mut decoded = DecodedConfig { file, ..DecodedConfig::default() };
    let nothing = Configuration::default();
    decoded.decode_sections(&root, previous.map_or(&nothing, |it| &it.configuration));
    decoded.source_index.compute_offsets(&text, (1, 0));
    if format != FileFormat::Yaml || parsed.has_anchors {
        decoded.source_index.clear_self_contained();
    }
    decoded.origin = Origin::from_text(text, format);
    Ok(decoded)
}

/// Decodes only the changed part of a text. Returns `None` if a full decode is needed.
fn decode_change(
    previous: &DecodedConfig,
    text: &Arc<str>,
    format: FileFormat,
) -> Option<DecodedConfig> {
    let Origin::Text(old) = &previous.origin else { return None };
    if old.format != FileFormat::Yaml || format != FileFormat::Yaml {
        return None;
    }
    let change = Change::from_texts(old.text.as_bytes(), text.as_bytes());
    let entries = &previous.source_index.entries;
    let touched = affected_entries(entries, &change, text)?;
    let (first, next) = (&entries[touched.start], entries.get(touched.end));
    let (kind, _) = first.object()?;

    let start = first.offset as usize;
    let old_end = next.map_or(old.text.len(), |next| next.offset as usize);
    let (old_lines, lines) = (&old.text[start..old_end], &text[start..change.map_offset(old_end)]);
    if !stays_in_mapping(lines, first.location.column as usize - 1) {
        return None;
    }
    let parsed = parse_yaml_lines(lines, Arc::clone(&previous.file), first.location.line).ok()?;
    if parsed.has_anchors || !starts_at_entry(&parsed.root, first) {
        return None;
    }
    let gone: HashSet<&str> = object_names(&entries[touched.clone()]).collect();
    let mut part = DecodedConfig {
        configuration: previous.configuration.clone(),
        file: Arc::clone(&previous.file),
        origin: Origin::from_text(Arc::clone(text), FileFormat::Yaml),
        ..DecodedConfig::default()
    };
    let configuration = &mut part.configuration;
    with_named!(kind, configuration, named => gone.iter().for_each(|name| drop(named.remove(*name))));
    part.decode_objects(&parsed.root, kind, &previous.configuration);
    part.source_index.compute_offsets(lines, (first.location.line, first.offset));
    let is_regular = part.source_index.entries.iter().all(|entry| entry.is_self_contained);
    let may_be_outdented = part.rejected.iter().any(|it| is_restriction_of(kind, &it.name));
    if !is_regular
        || may_be_outdented
        || has_duplicate_keys(&part.source_index.entries, entries, &touched)
    {
        return None;
    }
    let shift = Shift {
        lines: count_newlines(lines) - count_newlines(old_lines),
        bytes: i64::try_from(lines.len()).ok()? - i64::try_from(old_lines.len()).ok()?,
    };
    part.merge_unchanged(previous, touched, kind, shift)
}

/// The displacement of the text after a change.
#[derive(Clone, Copy)]
struct Shift {
    lines: i64,
    bytes: i64,
}

impl DecodedConfig {
    /// Merges the newly decoded entries `affected`, all of one section, with the unchanged rest of
    /// `previous`.
    fn merge_unchanged(
        mut self,
        previous: &Self,
        affected: Range<usize>,
        kind: ConfigObjectKind,
        shift: Shift,
    ) -> Option<Self> {
        let old = &previous.source_index.entries;
        let old_lines = old[affected.start].location.line
            ..old.get(affected.end).map_or(u32::MAX, |next| next.location.line);
        let gone: HashSet<&str> = object_names(&old[affected.clone()]).collect();

        let mut entries = Vec::with_capacity(old.len() + self.source_index.entries.len());
        entries.extend_from_slice(&old[..affected.start]);
        entries.append(&mut self.source_index.entries);
        for entry in &old[affected.end..] {
            let mut entry = entry.clone();
            entry.location.line = checked_shift(entry.location.line, shift.lines)?;
            entry.offset = checked_shift(entry.offset, shift.bytes)?;
            entries.push(entry);
        }
        self.source_index = SourceIndex::new(entries);

        let line = |found: &Diagnostic| found.place.as_ref().map_or(0, |place| place.line);
        let above = previous.diagnostics.iter().filter(|found| line(found) < old_lines.start);
        let mut diagnostics: Vec<_> = above.cloned().collect();
        self.diagnostics.sort_by(|one, two| one.place.cmp(&two.place));
        diagnostics.append(&mut self.diagnostics);
        for found in previous.diagnostics.iter().filter(|found| line(found) >= old_lines.end) {
            let mut found = found.clone();
            if let Some(place) = &mut found.place {
                place.line = checked_shift(place.line, shift.lines)?;
            }
            diagnostics.push(found);
        }
        self.diagnostics = diagnostics;

        let stays = |found: &&RejectedObject| found.kind != kind || !gone.contains(&*found.name);
        self.rejected.extend(previous.rejected.iter().filter(stays).cloned());
        let outline = &self.source_index;
        self.rejected.sort_by_cached_key(|found| outline.find(found.kind, &found.name));
        Some(self)
    }
}

fn object_names(entries: &[Entry]) -> impl Iterator<Item = &str> {
    entries.iter().filter_map(Entry::object).map(|(_, name)| &**name)
}

/// The byte range between the common prefix and suffix of two texts, extended to the start of its
/// line.
struct Change {
    start: usize,
    old_end: usize,
    new_end: usize,
}

impl Change {
    fn from_texts(old: &[u8], new: &[u8]) -> Self {
        let prefix = count_common_bytes(
            old.chunks(BLOCK_BYTES),
            new.chunks(BLOCK_BYTES),
            old.iter(),
            new.iter(),
        );
        let start = memchr::memrchr(b'\n', &old[..prefix]).map_or(0, |newline| newline + 1);
        let (old_rest, new_rest) = (&old[start..], &new[start..]);
        let suffix = count_common_bytes(
            old_rest.rchunks(BLOCK_BYTES),
            new_rest.rchunks(BLOCK_BYTES),
            old_rest.iter().rev(),
            new_rest.iter().rev(),
        );
        Self { start, old_end: old.len() - suffix, new_end: new.len() - suffix }
    }

    /// Maps an old offset after the change to its new offset.
    fn map_offset(&self, old: usize) -> usize {
        old - self.old_end + self.new_end
    }
}

/// Counts equal bytes. Compares whole blocks first, which is much faster.
fn count_common_bytes<'a>(
    old_blocks: impl Iterator<Item = &'a [u8]>,
    new_blocks: impl Iterator<Item = &'a [u8]>,
    old: impl Iterator<Item = &'a u8>,
    new: impl Iterator<Item = &'a u8>,
) -> usize {
    let same = |(old, new): &(&[u8], &[u8])| old == new && old.len() == BLOCK_BYTES;
    let skipped = old_blocks.zip(new_blocks).take_while(same).count() * BLOCK_BYTES;
    let rest = old.skip(skipped).zip(new.skip(skipped));
    skipped + rest.take_while(|(old, new)| old == new).count()
}

/// Returns the entries that a change may affect, from the one before it to the one after it.
fn affected_entries(entries: &[Entry], change: &Change, text: &str) -> Option<Range<usize>> {
    let is_object = |entry: &Entry| entry.object().is_some() && entry.is_self_contained;
    // The lines of a changed, moved or removed key may now belong to the previous entry.
    let mut first = entries.partition_point(|entry| entry.offset as usize <= change.start);
    first = first.checked_sub(1)?;
    if first > 0 && is_object(&entries[first - 1]) {
        first -= 1;
    }
    let begins_line = |offset: usize| text.as_bytes()[..offset].ends_with(b"\n");
    let is_behind = |entry: &Entry| {
        let offset = entry.offset as usize;
        offset >= change.old_end
            && begins_line(change.map_offset(offset))
            && entry.is_self_contained
    };
    let next = (first + 1..entries.len()).find(|position| is_behind(&entries[*position]));
    let touched = first..next.unwrap_or(entries.len());
    entries[touched.clone()].iter().all(is_object).then_some(touched)
}

/// Returns `true` if no line ends the mapping that is indented by `indent`.
fn stays_in_mapping(lines: &str, indent: usize) -> bool {
    lines.split('\n').all(|line| {
        let text = line.trim_start_matches(' ');
        let is_empty = text.is_empty() || text.starts_with(['#', '\r']);
        is_empty || line.len() - text.len() >= indent
    })
}

/// Returns `true` if `root` is a block mapping whose first key is at the location of `entry`. Its
/// other keys then have the same indentation.
fn starts_at_entry(root: &ConfigTreeNode, entry: &Entry) -> bool {
    let Some((key, _)) = root.entries().first() else { return false };
    root.location == key.location && key.location == entry.location
}

/// Returns `true` if a new entry duplicates a key of its section.
fn has_duplicate_keys(new: &[Entry], old: &[Entry], affected: &Range<usize>) -> bool {
    // Comparing with a few names is faster than hashing every old one.
    let names: BTreeSet<&str> = object_names(new).collect();
    let is_twin = |entry: &Entry| entry.object().map(|(_, name)| names.contains(&**name));
    let above = old[..affected.start].iter().rev().map_while(is_twin);
    let below = old[affected.end..].iter().map_while(is_twin);
    above.chain(below).any(|is_twin| is_twin)
}

fn count_newlines(text: &str) -> i64 {
    memchr::memchr_iter(b'\n', text.as_bytes()).count() as i64
}

fn checked_shift(number: u32, delta: i64) -> Option<u32> {
    u32::try_from(i64::from(number) + delta).ok()
}

/// The block size for comparisons.
const BLOCK_BYTES: usize = 4096;

#[cfg(test)]
mod tests;
