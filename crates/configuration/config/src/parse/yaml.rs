//! YAML parsing from `granit-parser` events, with anchors, aliases and merge keys.

use std::collections::HashMap;
use std::sync::Arc;

use granit_parser::{Event, Marker, Options, Parser, ScalarStyle, Span, options};

use super::{ALIAS_LIMIT_MESSAGE, DEPTH_MAX, ParseError, ParsedDocument, depth_error};
use crate::diagnostic::SourceLocation;
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue, MappingKey, Scalar, ScalarKind};

/// `first_line` is the number of the text's first line in its file.
pub(super) fn parse(
    text: &str,
    file: Arc<str>,
    first_line: u32,
) -> Result<ParsedDocument, ParseError> {
    parse_bounded(text, file, first_line, ALIAS_BYTES_MAX)
}

/// Like [`parse`], with a lower memory limit for expanding anchors and aliases.
pub(super) fn parse_bounded(
    text: &str,
    file: Arc<str>,
    first_line: u32,
    copied_bytes_max: usize,
) -> Result<ParsedDocument, ParseError> {
    let mut builder = Builder {
        file,
        line_offset: first_line.saturating_sub(1),
        open_collections: Vec::new(),
        anchors: HashMap::new(),
        aliased_node_count: 0,
        alias_bytes_left: copied_bytes_max.min(ALIAS_BYTES_MAX),
        root: None,
    };
    for event in Parser::new_from_str_with_options(text, parser_options()) {
        let (event, span) = event.map_err(|error| ParseError {
            location: builder.location(*error.marker()),
            message: error.info(),
        })?;
        if matches!(event, Event::DocumentEnd { .. } | Event::StreamEnd { .. }) {
            break;
        }
        builder.handle_event(event, span)?;
    }
    let beginning = SourceLocation::new(Arc::clone(&builder.file), first_line, 1);
    Ok(ParsedDocument {
        root: builder.root.unwrap_or_else(|| ConfigTreeNode::null(beginning)),
        has_anchors: !builder.anchors.is_empty(),
    })
}

pub(super) fn parser_options() -> Options {
    options! {
        emit_comments: false,
        flow_nesting_limit: DEPTH_MAX,
        block_nesting_limit: DEPTH_MAX,
        // JSON and generated files have long keys; YAML's own limit is 1024.
        simple_key_max_lookahead: 64 * 1024,
    }
}

/// Builds the tree from a stack of unfinished collections.
struct Builder {
    file: Arc<str>,
    /// The number of lines in the file before the text.
    line_offset: u32,
    open_collections: Vec<OpenCollection>,
    anchors: HashMap<usize, AnchoredNode>,
    /// Nodes copied for aliases so far.
    aliased_node_count: usize,
    /// The remaining memory budget for expanding anchors and aliases.
    alias_bytes_left: usize,
    root: Option<ConfigTreeNode>,
}

struct OpenCollection {
    location: SourceLocation,
    anchor: usize,
    collection: Collection,
}

enum Collection {
    Sequence(Vec<ConfigTreeNode>),
    Mapping(Mapping),
}

#[derive(Default)]
struct Mapping {
    entries: Vec<(MappingKey, ConfigTreeNode)>,
    /// Position of each key, so that duplicates are found in constant time.
    positions: HashMap<String, usize>,
    /// Values of `<<`, in order.
    merge_sources: Vec<ConfigTreeNode>,
    pending_key: Option<PendingKey>,
}

enum PendingKey {
    Plain(MappingKey),
    Merge,
}

struct AnchoredNode {
    node: ConfigTreeNode,
    size: Size,
}

#[derive(Clone, Copy)]
struct Size {
    node_count: usize,
    depth: usize,
    /// Approximate memory.
    bytes: usize,
}

impl Builder {
    fn handle_event(&mut self, event: Event<'_>, span: Span) -> Result<(), ParseError> {
        let location = self.location(span.start);
        match event {
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let is_text = tag.as_ref().is_some_and(|tag| tag.core_suffix() == Some("str"));
                let is_plain = matches!(style, ScalarStyle::Plain { .. }) && !is_text;
                let value = if is_plain {
                    resolve_plain(&text)
                } else {
                    ConfigTreeValue::Scalar(Scalar {
                        text: text.into_owned(),
                        kind: ScalarKind::Text,
                    })
                };
                let is_merge = is_plain
                    && matches!(&value, ConfigTreeValue::Scalar(scalar) if scalar.text == MERGE_KEY);
                self.attach_node(ConfigTreeNode { value, location }, anchor, is_merge)
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                self.open_collection(OpenCollection {
                    location,
                    anchor,
                    collection: Collection::Sequence(Vec::new()),
                })
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                let collection = Collection::Mapping(Mapping::default());
                self.open_collection(OpenCollection { location, anchor, collection })
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(open) = self.open_collections.pop() else { return Ok(()) };
                let value = open.collection.into_value()?;
                self.attach_node(
                    ConfigTreeNode { value, location: open.location },
                    open.anchor,
                    false,
                )
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let Some(anchored) = self.anchors.get(&anchor) else {
                    return Err(error(location, "an anchor cannot contain an alias to itself"));
                };
                if anchored.size.depth + self.open_collections.len() > DEPTH_MAX {
                    return Err(depth_error(location));
                }
                self.aliased_node_count += anchored.size.node_count;
                if self.aliased_node_count > ALIASED_NODES_MAX {
                    return Err(error(location, ALIAS_LIMIT_MESSAGE));
                }
                let left = self.alias_bytes_left.checked_sub(anchored.size.bytes);
                self.alias_bytes_left = left.ok_or_else(|| error(location, ALIAS_LIMIT_MESSAGE))?;
                let node = anchored.node.clone();
                self.attach_node(node, 0, false)
            }
            _ => Ok(()),
        }
    }

    fn open_collection(&mut self, open: OpenCollection) -> Result<(), ParseError> {
        if self.open_collections.len() >= DEPTH_MAX {
            return Err(depth_error(open.location));
        }
        self.open_collections.push(open);
        Ok(())
    }

    /// Attaches a complete node to its parent.
    fn attach_node(
        &mut self,
        node: ConfigTreeNode,
        anchor: usize,
        is_merge_key: bool,
    ) -> Result<(), ParseError> {
        if anchor != 0 {
            let size = measure(&node);
            let left = self.alias_bytes_left.checked_sub(size.bytes);
            self.alias_bytes_left =
                left.ok_or_else(|| error(node.location.clone(), ALIAS_LIMIT_MESSAGE))?;
            self.anchors.insert(anchor, AnchoredNode { node: node.clone(), size });
        }
        let Some(open) = self.open_collections.last_mut() else {
            self.root.get_or_insert(node);
            return Ok(());
        };
        let mapping = match &mut open.collection {
            Collection::Sequence(nodes) => {
                nodes.push(node);
                return Ok(());
            }
            Collection::Mapping(mapping) => mapping,
        };
        match mapping.pending_key.take() {
            None if is_merge_key => mapping.pending_key = Some(PendingKey::Merge),
            None => {
                let key = to_mapping_key(node)?;
                if let Some(&position) = mapping.positions.get(&key.text) {
                    let line = mapping.entries[position].0.location.line;
                    let message = format!("key {:?} is already defined at line {line}", key.text);
                    return Err(error(key.location, message));
                }
                mapping.pending_key = Some(PendingKey::Plain(key));
            }
            Some(PendingKey::Merge) => mapping.merge_sources.push(node),
            Some(PendingKey::Plain(key)) => {
                // A null value has no location of its own.
                let location = match node.value {
                    ConfigTreeValue::Null => key.location.clone(),
                    _ => node.location,
                };
                mapping.positions.insert(key.text.clone(), mapping.entries.len());
                mapping.entries.push((key, ConfigTreeNode { value: node.value, location }));
            }
        }
        Ok(())
    }

    fn location(&self, marker: Marker) -> SourceLocation {
        let saturate = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let (line, column) = (saturate(marker.line()).max(1), saturate(marker.col() + 1));
        let line = line.saturating_add(self.line_offset);
        SourceLocation::new(Arc::clone(&self.file), line, column)
    }
}

impl Collection {
    /// Gives up spare capacity. Most collections have one or two items, so it would double the
    /// size of the tree, which a reload holds beside the running configuration.
    fn into_value(self) -> Result<ConfigTreeValue, ParseError> {
        match self {
            Self::Sequence(mut nodes) => {
                nodes.shrink_to_fit();
                Ok(ConfigTreeValue::Sequence(nodes))
            }
            Self::Mapping(mapping) => {
                let mut entries = mapping.into_entries()?;
                entries.shrink_to_fit();
                Ok(ConfigTreeValue::Mapping(entries))
            }
        }
    }
}

impl Mapping {
    /// Appends merged entries after the mapping's own, which take precedence. Among merged mappings
    /// the first one with a key wins, as in go-yaml.
    fn into_entries(mut self) -> Result<Vec<(MappingKey, ConfigTreeNode)>, ParseError> {
        for merged in std::mem::take(&mut self.merge_sources) {
            match merged.value {
                ConfigTreeValue::Mapping(entries) => self.merge(entries),
                ConfigTreeValue::Sequence(nodes) => {
                    for node in nodes {
                        let ConfigTreeValue::Mapping(entries) = node.value else {
                            return Err(error(node.location, INVALID_MERGE_MESSAGE));
                        };
                        self.merge(entries);
                    }
                }
                _ => return Err(error(merged.location, INVALID_MERGE_MESSAGE)),
            }
        }
        Ok(self.entries)
    }

    fn merge(&mut self, entries: Vec<(MappingKey, ConfigTreeNode)>) {
        for (key, node) in entries {
            if !self.positions.contains_key(&key.text) {
                self.positions.insert(key.text.clone(), self.entries.len());
                self.entries.push((key, node));
            }
        }
    }
}

fn to_mapping_key(node: ConfigTreeNode) -> Result<MappingKey, ParseError> {
    match node.value {
        ConfigTreeValue::Scalar(scalar) => {
            Ok(MappingKey { text: scalar.text, location: node.location })
        }
        ConfigTreeValue::Null => Err(error(node.location, "a key cannot be empty")),
        _ => Err(error(node.location, "a key must be a single value")),
    }
}

fn measure(node: &ConfigTreeNode) -> Size {
    let own = Size { node_count: 1, depth: 1, bytes: size_of::<ConfigTreeNode>() };
    let add = |size: Size, (key_bytes, child): (usize, &ConfigTreeNode)| {
        let child = measure(child);
        Size {
            node_count: size.node_count + child.node_count,
            depth: size.depth.max(child.depth + 1),
            bytes: size.bytes + key_bytes + child.bytes,
        }
    };
    match &node.value {
        ConfigTreeValue::Null => own,
        ConfigTreeValue::Scalar(scalar) => Size { bytes: own.bytes + scalar.text.len(), ..own },
        ConfigTreeValue::Sequence(nodes) => nodes.iter().map(|node| (0, node)).fold(own, add),
        ConfigTreeValue::Mapping(entries) => entries
            .iter()
            .map(|(key, node)| (size_of::<MappingKey>() + key.text.len(), node))
            .fold(own, add),
    }
}

/// Resolves a plain scalar like go-yaml v3, except that dates stay strings. `yes` and `on` are
/// strings; `017`, `0x1F` and `1_000` are numbers.
fn resolve_plain(text: &str) -> ConfigTreeValue {
    let kind = match text {
        "" | "~" | "null" | "Null" | "NULL" => return ConfigTreeValue::Null,
        "true" | "True" | "TRUE" | "false" | "False" | "FALSE" => ScalarKind::Boolean,
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" | "-.inf" | "-.Inf" | "-.INF"
        | ".nan" | ".NaN" | ".NAN" => ScalarKind::Float,
        _ if is_integer(text) => ScalarKind::Integer,
        _ if is_float(text) => ScalarKind::Float,
        _ => ScalarKind::Text,
    };
    let text = match kind {
        ScalarKind::Boolean => text.to_ascii_lowercase(),
        _ => text.to_owned(),
    };
    ConfigTreeValue::Scalar(Scalar { text, kind })
}

/// Returns `true` if a plain scalar is a string, and not a number, boolean or merge key.
pub(super) fn is_plain_string(text: &str) -> bool {
    let value = resolve_plain(text);
    let is_text = matches!(value, ConfigTreeValue::Scalar(Scalar { kind: ScalarKind::Text, .. }));
    is_text && text != MERGE_KEY
}

fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if !digits.starts_with(|c: char| c.is_ascii_digit()) {
        return false;
    }
    let (digits, radix) = match digits.get(..2) {
        Some("0x" | "0X") => (&digits[2..], 16),
        Some("0o" | "0O") => (&digits[2..], 8),
        Some("0b" | "0B") => (&digits[2..], 2),
        _ if digits.len() > 1 && digits.starts_with('0') => (&digits[1..], 8),
        _ => (digits, 10),
    };
    !digits.is_empty() && digits.chars().all(|c| c == '_' || c.is_digit(radix))
}

fn is_float(text: &str) -> bool {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent)),
        None => (unsigned, None),
    };
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let has_digit = |part: &str| part.bytes().any(|byte| byte.is_ascii_digit());
    let exponent_is_valid = exponent.is_none_or(|exponent| {
        let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
        has_digit(digits) && is_digits(digits)
    });
    is_digits(whole)
        && is_digits(fraction)
        && (has_digit(whole) || has_digit(fraction))
        && exponent_is_valid
}

fn error(location: SourceLocation, message: impl Into<String>) -> ParseError {
    ParseError { location, message: message.into() }
}

const MERGE_KEY: &str = "<<";
const INVALID_MERGE_MESSAGE: &str = "<< takes a mapping or a list of mappings";
/// Limits "billion laughs" expansion. Real configurations reach this size, but not through aliases.
const ALIASED_NODES_MAX: usize = 500_000;
/// The same limit in bytes, for few but long values and for nested anchors.
const ALIAS_BYTES_MAX: usize = 256 << 20;
