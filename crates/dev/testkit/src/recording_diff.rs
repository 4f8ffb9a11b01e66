//! Compares recorded and actual results, and formats a readable diff.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use serde_json::{Map, Value};

use crate::recording::RecordedExchange;
use crate::scenario::ExpectationOverride;

/// Returns the differences between an expected and an actual result, one per line.
pub fn differences(
    expected: &RecordedExchange,
    actual: &RecordedExchange,
    overrides: Option<&ExpectationOverride>,
) -> Result<Vec<String>> {
    let mut expected = to_json_object(expected);
    let mut actual = to_json_object(actual);
    if let Some(overrides) = overrides {
        apply_override(overrides, &mut expected, &mut actual)?;
    }
    let mut lines = Vec::new();
    for part in COMPARED_PARTS {
        let (expected, actual) = (expected.get(part), actual.get(part));
        if expected != actual {
            lines.extend(diff_part(part, expected, actual));
        }
    }
    Ok(lines)
}

/// Overrides the recording with Ferrovia's intentional behavior.
fn apply_override(
    overrides: &ExpectationOverride,
    expected: &mut Map<String, Value>,
    actual: &mut Map<String, Value>,
) -> Result<()> {
    for part in overrides.parts.keys().chain(&overrides.ignore) {
        if !COMPARED_PARTS.contains(&part.as_str()) {
            bail!("unknown response part {part:?}");
        }
    }
    if let Some(status) = overrides.refuse {
        let code = |value: Option<&Value>| {
            value.and_then(Value::as_str).and_then(|line| line.split(' ').nth(1)).map(str::to_owned)
        };
        let came = code(actual.get("status")).unwrap_or_else(|| "none".to_owned());
        for part in COMPARED_PARTS {
            expected.remove(part);
            if !["connection", "upstream"].contains(&part) {
                actual.remove(part);
            }
        }
        expected.insert("status".to_owned(), status.to_string().into());
        actual.insert("status".to_owned(), came.into());
        expected.insert("connection".to_owned(), "closed".into());
    }
    for (part, value) in &overrides.parts {
        let is_empty = value.as_str() == Some("") || value.as_array().is_some_and(Vec::is_empty);
        if is_empty {
            expected.remove(part);
        } else {
            expected.insert(part.clone(), value.clone());
        }
    }
    for part in &overrides.ignore {
        expected.remove(part);
        actual.remove(part);
    }
    Ok(())
}

fn to_json_object(exchange: &RecordedExchange) -> Map<String, Value> {
    match serde_json::to_value(exchange) {
        Ok(Value::Object(members)) => members,
        _ => Map::new(),
    }
}

/// Returns the diff of one part: `-` marks expected lines, `+` actual ones.
fn diff_part(part: &str, expected: Option<&Value>, actual: Option<&Value>) -> Vec<String> {
    let is_text = |value: Option<&Value>| value.is_none_or(Value::is_string);
    if is_text(expected) && is_text(actual) {
        let text = |value: Option<&Value>| value.map_or("(none)".to_owned(), Value::to_string);
        return vec![format!("{part}: expected {}, got {}", text(expected), text(actual))];
    }
    let mut counts: BTreeMap<String, (Value, i64)> = BTreeMap::new();
    for (value, sign) in [(expected, -1), (actual, 1)] {
        let mut leaves = Vec::new();
        flatten(part, value.unwrap_or(&Value::Null), &mut leaves);
        for (path, leaf) in leaves {
            counts.entry(format!("{path}: {leaf}")).or_insert((leaf, 0)).1 += sign;
        }
    }
    let mut lines = Vec::new();
    for (line, (_, count)) in counts {
        match count {
            0 => {}
            ..0 => lines.push(format!("- {line}")),
            _ => lines.push(format!("+ {line}")),
        }
    }
    if lines.is_empty() {
        lines.push(format!("{part}: the same lines in another order"));
    }
    lines
}

fn flatten(path: &str, value: &Value, leaves: &mut Vec<(String, Value)>) {
    match value {
        Value::Object(members) => {
            for (name, value) in members {
                flatten(&format!("{path}/{}", name.escape_debug()), value, leaves);
            }
        }
        // The path omits the list index, so that one missing line does not shift all others.
        Value::Array(items) => {
            for item in items {
                flatten(path, item, leaves);
            }
        }
        Value::Null => {}
        leaf => leaves.push((path.to_owned(), leaf.clone())),
    }
}

/// The parts that are compared: all but the label.
const COMPARED_PARTS: [&str; 15] = [
    "tls",
    "interim",
    "status",
    "headers",
    "body",
    "json",
    "metrics",
    "trailers",
    "tunnel",
    "connection",
    "counts",
    "rawdata",
    "log",
    "trace",
    "upstream",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: &str, headers: &[&str]) -> RecordedExchange {
        let headers = headers.iter().map(|&line| line.to_owned()).collect();
        RecordedExchange { status: Some(status.to_owned()), headers, ..RecordedExchange::default() }
    }

    #[track_caller]
    fn check(
        expected: &RecordedExchange,
        actual: &RecordedExchange,
        overrides: Option<&ExpectationOverride>,
        lines: &[&str],
    ) {
        assert_eq!(differences(expected, actual, overrides).expect("compares"), lines);
    }

    #[test]
    fn differences_are_reported_line_by_line() {
        let expected = answer("HTTP/1.1 200 OK", &["A: 1", "B: 2"]);
        check(&expected, &expected, None, &[]);
        check(
            &expected,
            &answer("HTTP/1.1 404 Not Found", &["A: 1", "B: 3"]),
            None,
            &[
                r#"status: expected "HTTP/1.1 200 OK", got "HTTP/1.1 404 Not Found""#,
                r#"- headers: "B: 2""#,
                r#"+ headers: "B: 3""#,
            ],
        );
        let moved = answer("HTTP/1.1 200 OK", &["B: 2", "A: 1"]);
        check(&expected, &moved, None, &["headers: the same lines in another order"]);
    }

    #[test]
    fn expectation_override_replaces_the_recorded_response() {
        let recorded = answer("HTTP/1.1 200 OK", &["A: 1"]);
        let mut overrides = ExpectationOverride {
            reason: "smuggling".to_owned(),
            refuse: Some(400),
            ignore: Vec::new(),
            parts: BTreeMap::new(),
        };
        let mut actual = answer("HTTP/1.1 400 Bad Request", &["B: 1"]);
        actual.connection = Some("closed".to_owned());
        check(&recorded, &actual, Some(&overrides), &[]);
        overrides.refuse = None;
        overrides.ignore.push("headers".to_owned());
        overrides.parts.insert("status".to_owned(), "HTTP/1.1 400 Bad Request".into());
        overrides.parts.insert("connection".to_owned(), "closed".into());
        check(&recorded, &actual, Some(&overrides), &[]);
    }

    #[test]
    fn expectation_override_with_an_unknown_field_name_is_an_error() {
        let overrides = ExpectationOverride {
            reason: String::new(),
            refuse: None,
            ignore: vec!["boddy".to_owned()],
            parts: BTreeMap::new(),
        };
        let exchange = RecordedExchange::default();
        assert!(differences(&exchange, &exchange, Some(&overrides)).is_err());
    }
}
