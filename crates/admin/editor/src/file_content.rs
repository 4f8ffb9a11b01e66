//! Shows the content of a file without its secrets, or as JSON.

use config::located_tree::ConfigTreeNode;
use config::parse::{FileFormat, parse};
use config_edit::DYNAMIC_SCHEMA;
use serde_json::Value;

/// Returns file contents with secrets redacted.
pub(crate) fn redact_content(file: &str, text: &str) -> String {
    config_edit::redact_text(
        text,
        FileFormat::from_file_name(file).unwrap_or(FileFormat::Yaml),
        &DYNAMIC_SCHEMA,
    )
}

/// As [`redact_content`], but a text that does not parse stays readable. Only for users who may
/// change every file.
pub(crate) fn redact_for_repair(file: &str, text: &str) -> String {
    config_edit::redact_for_repair(
        text,
        FileFormat::from_file_name(file).unwrap_or(FileFormat::Yaml),
        &DYNAMIC_SCHEMA,
    )
}

/// The lines of a text, redacted for a diff.
pub(crate) fn redact_lines(file: &str, text: &str) -> Vec<String> {
    config_edit::redact_to_lines(
        text,
        FileFormat::from_file_name(file).unwrap_or(FileFormat::Yaml),
        &DYNAMIC_SCHEMA,
    )
}

/// Converts file contents to JSON for forms. Numbers and booleans are strings. Returns `null` if
/// the file does not parse.
pub(crate) fn content_to_json(file: &str, text: &str) -> Value {
    try_content_to_json(file, text).unwrap_or_default()
}

/// As [`content_to_json`]; `None` if the text does not parse.
pub(crate) fn try_content_to_json(file: &str, text: &str) -> Option<Value> {
    fn node_to_json(node: &ConfigTreeNode) -> Value {
        match &node.value {
            config::located_tree::ConfigTreeValue::Null => Value::Null,
            config::located_tree::ConfigTreeValue::Scalar(scalar) => scalar.text.as_str().into(),
            config::located_tree::ConfigTreeValue::Sequence(items) => {
                items.iter().map(node_to_json).collect()
            }
            config::located_tree::ConfigTreeValue::Mapping(entries) => {
                entries.iter().map(|(key, node)| (key.text.clone(), node_to_json(node))).collect()
            }
        }
    }
    parse(text, file, FileFormat::from_file_name(file).unwrap_or(FileFormat::Yaml))
        .ok()
        .map(|root| node_to_json(&root))
}
