//! Detects the format of a configuration file.

use std::sync::Arc;

use serde::Serialize;

use crate::source_files::{ParseError, SourceSpan};

/// The supported source formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SourceFormat {
    Haproxy,
    Nginx,
    Caddy,
}

impl SourceFormat {
    /// Parses a format name.
    pub fn from_name(word: &str) -> Option<Self> {
        match word.to_lowercase().as_str() {
            "haproxy" => Some(Self::Haproxy),
            "nginx" => Some(Self::Nginx),
            "caddy" => Some(Self::Caddy),
            _ => None,
        }
    }

    /// Detects the format from the file's content, falling back to its name.
    pub(crate) fn detect(name: &str, text: &str) -> Option<Self> {
        let lines =
            || text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
        let first = |line: &str| line.split_whitespace().next().unwrap_or_default().to_owned();
        let is_section = |line: &str| {
            let word = first(line);
            HAPROXY_SECTIONS.contains(&word.as_str()) && !line.ends_with(['{', ';'])
        };
        if lines().find(|line| !line.starts_with('.')).is_some_and(is_section) {
            return Some(Self::Haproxy);
        }
        let ends = lines().filter(|line| line.trim_end_matches(['}', ' ']).ends_with(';')).count();
        let mut errors = Vec::new();
        let directives = nginx::parse::parse(&name.into(), text, &mut errors);
        let has_server =
            directives.iter().any(|it| ["http", "stream", "server"].contains(&it.name()));
        if has_server && errors.is_empty() || ends > 0 && ends * 4 >= lines().count() {
            return Some(Self::Nginx);
        }
        if lines().any(|line| line.ends_with('{') || first(line) == "reverse_proxy") {
            let is_nginx = lines().any(|line| ["http {", "events {", "events {}"].contains(&line));
            return Some(if is_nginx { Self::Nginx } else { Self::Caddy });
        }
        let name = name.to_lowercase();
        let known = [("haproxy", Self::Haproxy), ("nginx", Self::Nginx), ("caddy", Self::Caddy)];
        known.into_iter().find(|(word, _)| name.contains(word)).map(|(_, format)| format)
    }
}

/// HAProxy's section keywords.
const HAPROXY_SECTIONS: [&str; 13] = [
    "global",
    "defaults",
    "frontend",
    "backend",
    "listen",
    "userlist",
    "peers",
    "resolvers",
    "mailers",
    "http-errors",
    "program",
    "cache",
    "ring",
];

/// Finds unrendered template syntax, such as that of Ansible or Helm.
pub(crate) fn find_template_syntax(file: &Arc<str>, text: &str) -> Option<ParseError> {
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim_start().starts_with('#') {
            continue;
        }
        let is_pair = |open: &str, close: &str| {
            line.find(open).is_some_and(|start| line[start + open.len()..].contains(close))
        };
        if is_pair("{{", "}}") || is_pair("{%", "%}") {
            let start = line.find("{{").or_else(|| line.find("{%")).unwrap_or_default();
            let column = u32::try_from(line[..start].chars().count() + 1).unwrap_or(u32::MAX);
            let message = "this file is a template; import the rendered file";
            return Some(ParseError::with_span(&SourceSpan::new(file, number, column), message));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_detected_from_content_or_file_name() {
        let check = |name: &str, text: &str, expected| {
            assert_eq!(SourceFormat::detect(name, text), expected)
        };
        check("x", "# a\nglobal\n  daemon\n", Some(SourceFormat::Haproxy));
        check("x", "user a;\nhttp {\n server {}\n}\n", Some(SourceFormat::Nginx));
        check(
            "x",
            "server {\n\tlisten 80;\n\tlocation / { return 404; }\n}\n",
            Some(SourceFormat::Nginx),
        );
        check("x", "example.org {\n\treverse_proxy app:80\n}\n", Some(SourceFormat::Caddy));
        check("x", "example.org\nreverse_proxy app:80\n", Some(SourceFormat::Caddy));
        check("haproxy.cfg", "", Some(SourceFormat::Haproxy));
        check("x", "", None);
    }

    #[test]
    fn template_syntax_is_detected_with_its_location() {
        let check = |text: &str, expected: Option<&str>| {
            let found =
                find_template_syntax(&"f".into(), text).map(|parse_error| parse_error.to_string());
            assert_eq!(found.as_deref().and_then(|it| it.split(": ").next()), expected, "{text}");
        };
        check("a\n  b {{ x }}", Some("f:2:5"));
        check("{% for x in y %}", Some("f:1:1"));
        check("# {{ x }}", None);
        check("return 200 '{\"a\":{}}';", None);
    }
}
