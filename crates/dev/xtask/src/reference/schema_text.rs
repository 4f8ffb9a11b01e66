//! Reads YAML, and writes JSON with one line per option or field.

use anyhow::{Context, Result, anyhow};
use config::decode::decode;
use config::parse::{FileFormat, parse};
use serde_json::Value;

pub(super) fn parse_yaml(text: &str) -> Result<Value> {
    let node = parse(text, "YAML", FileFormat::Yaml).map_err(|error| anyhow!("{error}"))?;
    decode::<Value>(&node, None, "").value.context("the YAML has no JSON form")
}

pub(super) fn format_json(value: &Value) -> String {
    format_at("", value, 0) + "\n"
}

fn format_at(key: &str, value: &Value, depth: usize) -> String {
    let Some(object) = value.as_object().filter(|_| is_multiline(key, value)) else {
        return value.to_string();
    };
    let indent = " ".repeat(depth);
    let line = |(key, value): (&String, &Value)| {
        format!("{indent} {}: {}", Value::from(key.as_str()), format_at(key, value, depth + 1))
    };
    format!("{{\n{}\n{indent}}}", object.iter().map(line).collect::<Vec<_>>().join(",\n"))
}

fn is_multiline(key: &str, value: &Value) -> bool {
    let is_list = matches!(key, "properties" | "responses");
    value.as_object().is_some_and(|it| it.iter().any(|(key, it)| is_list || is_multiline(key, it)))
}
