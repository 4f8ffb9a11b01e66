//! An insertion-ordered YAML value and its serializer. Only non-default options are added.

use std::fmt::Write;

use util::terminal::needs_escape;

use crate::invalid_utf8::has_invalid_bytes;

/// A value in the generated configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum YamlValue {
    Text(String),
    Number(i64),
    Switch(bool),
    List(Vec<YamlValue>),
    Map(Vec<(String, YamlValue)>),
}

impl YamlValue {
    /// Creates an empty map.
    pub(crate) fn new() -> Self {
        Self::Map(Vec::new())
    }

    /// Adds an entry.
    #[must_use]
    pub(crate) fn with_entry(mut self, key: &str, value: impl Into<YamlValue>) -> Self {
        if let Self::Map(entries) = &mut self {
            entries.push((key.to_owned(), value.into()));
        }
        self
    }

    /// Adds an entry if the value is `Some`.
    #[must_use]
    pub(crate) fn with_optional_entry(
        self,
        key: &str,
        value: Option<impl Into<YamlValue>>,
    ) -> Self {
        match value {
            Some(value) => self.with_entry(key, value),
            None => self,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Text(text) => text.is_empty(),
            Self::List(values) => values.is_empty(),
            Self::Map(entries) => entries.is_empty(),
            Self::Number(_) | Self::Switch(_) => false,
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&YamlValue> {
        let Self::Map(entries) = self else { return None };
        entries.iter().find(|(known, _)| known == key).map(|(_, value)| value)
    }

    /// Adds the entries of `other` whose keys are missing here.
    #[must_use]
    pub(crate) fn merge_missing(mut self, other: &YamlValue) -> Self {
        if let Self::Map(entries) = other {
            for (key, value) in entries {
                if self.get(key).is_none() {
                    self = self.with_entry(key, value.clone());
                }
            }
        }
        self
    }

    /// Calls `visit` with each string and its key.
    pub(crate) fn visit_strings(&self, key: &str, visit: &mut impl FnMut(&str, &str)) {
        match self {
            Self::Text(text) => visit(key, text),
            Self::List(values) => values.iter().for_each(|value| value.visit_strings(key, visit)),
            Self::Map(entries) => {
                entries.iter().for_each(|(key, value)| value.visit_strings(key, visit));
            }
            Self::Number(_) | Self::Switch(_) => {}
        }
    }

    /// Writes the value after `key:` at this depth, including the line ending.
    pub(crate) fn write(&self, text: &mut String, depth: usize) {
        match self {
            Self::Map(entries) if !entries.is_empty() => {
                text.push('\n');
                self.write_entries(text, depth + 1);
            }
            Self::List(values) if values.iter().any(|value| matches!(value, Self::Map(_))) => {
                text.push('\n');
                for value in values {
                    let _ = write!(text, "{:1$}- ", "", (depth + 1) * 2);
                    let mut inner = String::new();
                    value.write_entries(&mut inner, depth + 2);
                    text.push_str(inner.trim_start());
                }
            }
            Self::List(values) => {
                let words: Vec<String> = values.iter().map(Self::format_inline).collect();
                let line = words.join(", ");
                if line.len() <= INLINE_LIST_WIDTH_MAX {
                    let _ = writeln!(text, " [{line}]");
                    return;
                }
                text.push('\n');
                for word in words {
                    let _ = writeln!(text, "{:1$}- {word}", "", (depth + 1) * 2);
                }
            }
            Self::Text(lines) if fits_block_scalar(lines) => {
                text.push_str(" |\n");
                for line in lines.lines() {
                    let _ = writeln!(text, "{:1$}{line}", "", (depth + 1) * 2);
                }
            }
            _ => {
                let _ = writeln!(text, " {}", self.format_scalar(false));
            }
        }
    }

    fn write_entries(&self, text: &mut String, depth: usize) {
        let Self::Map(entries) = self else { return };
        for (key, value) in entries {
            let _ = write!(text, "{:1$}{2}:", "", depth * 2, quote_if_needed(key, false));
            value.write(text, depth);
        }
    }

    fn format_inline(&self) -> String {
        self.format_scalar(true)
    }

    fn format_scalar(&self, is_in_list: bool) -> String {
        match self {
            Self::Text(text) => quote_if_needed(text, is_in_list),
            Self::Number(number) => number.to_string(),
            Self::Switch(is_on) => is_on.to_string(),
            Self::List(_) => "[]".to_owned(),
            Self::Map(_) => "{}".to_owned(),
        }
    }
}

impl Default for YamlValue {
    fn default() -> Self {
        Self::new()
    }
}

impl From<&str> for YamlValue {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for YamlValue {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<i64> for YamlValue {
    fn from(number: i64) -> Self {
        Self::Number(number)
    }
}

impl From<bool> for YamlValue {
    fn from(is_on: bool) -> Self {
        Self::Switch(is_on)
    }
}

impl<T: Into<YamlValue>> From<Vec<T>> for YamlValue {
    fn from(values: Vec<T>) -> Self {
        Self::List(values.into_iter().map(Into::into).collect())
    }
}

/// Returns `true` for several lines that a literal block scalar reproduces exactly.
fn fits_block_scalar(text: &str) -> bool {
    let is_plain = |c: char| c == '\n' || !needs_escape(c);
    let lines = text.strip_suffix('\n').unwrap_or_default();
    lines.contains('\n') && lines == lines.trim() && lines.chars().all(is_plain)
}

/// Quotes a string if YAML would otherwise parse it differently.
pub(crate) fn quote_if_needed(text: &str, is_in_list: bool) -> String {
    let starts_well = text.starts_with(|c: char| c.is_ascii_alphabetic() || "/_.(".contains(c));
    let is_word = ["true", "false", "yes", "no", "on", "off", "null", "y", "n", "~"]
        .contains(&text.to_lowercase().as_str());
    let is_number = text.starts_with('.') && text[1..].starts_with(|c: char| c.is_ascii_digit())
        || [".inf", ".nan"].contains(&text.to_lowercase().as_str());
    let has_marks = text.contains(": ")
        || text.contains(" #")
        || text.ends_with([':', ' '])
        || text.chars().any(|c| needs_escape(c) || c == '\u{fffd}')
        || has_invalid_bytes(text)
        || is_in_list && text.contains([',', '[', ']', '{', '}', ':']);
    // `5s` is a string, but `5` is not.
    let digits = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let is_time = digits.len() < text.len() && ["ms", "s", "m", "h"].contains(&digits);
    if is_time {
        return text.to_owned();
    }
    if starts_well && !is_word && !is_number && !has_marks {
        return text.to_owned();
    }
    let is_plain = |c: char| !needs_escape(c);
    if text.contains(['\\', '"']) && text.chars().all(is_plain) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            c if !is_plain(c) => {
                let _ = write!(out, "\\u{:04X}", u32::from(c));
            }
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

const INLINE_LIST_WIDTH_MAX: usize = 90;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(tree: &YamlValue, expected: &str) {
        let mut text = String::from("a:");
        tree.write(&mut text, 0);
        assert_eq!(text, expected);
    }

    #[test]
    fn output_uses_idiomatic_style_and_minimal_quoting() {
        check(&YamlValue::new(), "a: {}\n");
        check(&vec!["x", "10.0.0.0/8"].into(), "a: [x, \"10.0.0.0/8\"]\n");
        let servers: YamlValue =
            vec![YamlValue::new().with_entry("url", "http://a:80").with_entry("weight", 2)].into();
        check(
            &YamlValue::new().with_entry("servers", servers),
            "a:\n  servers:\n    - url: http://a:80\n      weight: 2\n",
        );
        check(&"Host(`a`) && PathPrefix(`/b`)".into(), "a: Host(`a`) && PathPrefix(`/b`)\n");
        check(&":80".into(), "a: \":80\"\n");
        check(&r"!PathRegexp(`\.x`)".into(), "a: '!PathRegexp(`\\.x`)'\n");
    }

    proptest! {
        #[test]
        fn arbitrary_strings_round_trip(text in any::<String>()) {
            for is_in_list in [false, true] {
                let written = quote_if_needed(&text, is_in_list);
                let written = if is_in_list { format!("a: [{written}]") } else { format!("a: {written}") };
                let node = config::parse::parse(&written, "f", config::parse::FileFormat::Yaml);
                let node = node.map_err(|error| TestCaseError::fail(format!("{written:?}: {}", error.message)))?;
                let read = format!("{:?}", node.child("a"));
                let escaped = format!("{text:?}");
                prop_assert!(read.contains(&escaped), "{} has no {}", read, escaped);
            }
        }
    }
}
