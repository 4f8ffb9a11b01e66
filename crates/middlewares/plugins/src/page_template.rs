//! User-supplied page templates, prerendered so that each response only fills in placeholders.

use std::borrow::Cow;
use std::io;

use bytes::Bytes;
use exchange::{MiddlewareBuildContext, Reloadable, Response};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};
use static_files::page_file;
use template::{Template, TemplateData};
use util::html;

/// A prerendered page with placeholders.
#[derive(Clone)]
pub(crate) struct PageTemplate {
    content_type: HeaderValue,
    /// One rendering per combination of fixed values.
    variants: Vec<Vec<Part>>,
    is_html: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Part {
    Text(String),
    Blank(usize),
}

/// A template's fields: the placeholders filled in per response, and the fixed values of each
/// variant.
#[derive(Clone, Copy)]
pub(crate) struct TemplateFields {
    pub(crate) placeholders: &'static [&'static str],
    pub(crate) variants: &'static [&'static [(&'static str, &'static str)]],
}

/// Loads a page from a file and reloads it on change. Returns `None` if no file is configured.
///
/// # Errors
/// Fails if the file cannot be read or is not a valid template.
pub(crate) fn load_and_watch(
    option: &'static str,
    file: &str,
    fields: TemplateFields,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<Option<Reloadable<PageTemplate>>, String> {
    if file.is_empty() {
        return Ok(None);
    }
    let name = file.to_owned();
    let parse = move |content: io::Result<Bytes>, _: Option<&PageTemplate>, _: &mut Vec<String>| {
        let content = content.map_err(|error| format!("{option}: {name}: {error}"))?;
        let text = String::from_utf8_lossy(&content);
        PageTemplate::new(&name, &text, fields)
            .map_err(|error| format!("{option}: {name}: {error}"))
    };
    page_file::load_and_watch(option, file, context, parse).map(Some)
}

impl PageTemplate {
    /// Prerenders a template. The extension of `name` determines the content type.
    pub(crate) fn new(name: &str, text: &str, fields: TemplateFields) -> Result<Self, String> {
        let content_type = match name.rsplit_once('.').map_or("", |(_, end)| end) {
            "json" => "application/json",
            "txt" => "text/plain; charset=utf-8",
            "xml" => "application/xml",
            _ => "text/html; charset=utf-8",
        };
        let template = Template::parse(name, text).map_err(|error| error.to_string())?;
        let variant = |fixed: &&[(&'static str, &'static str)]| {
            let mut data = TemplateData::default();
            for (index, blank) in fields.placeholders.iter().enumerate() {
                data = data.with_string(blank, placeholder_marker(index));
            }
            for (name, value) in *fixed {
                data = data.with_string(name, *value);
            }
            let text = template.render(&data).map_err(|error| error.to_string())?;
            Ok(split_at_markers(&text, fields.placeholders.len()))
        };
        let variants = fields.variants.iter().map(variant).collect::<Result<_, String>>()?;
        let is_html = content_type.starts_with("text/html") || content_type.ends_with("/xml");
        Ok(Self { content_type: HeaderValue::from_static(content_type), variants, is_html })
    }

    /// Fills in the placeholders and builds the response.
    pub(crate) fn render(&self, status: StatusCode, variant: usize, values: &[&str]) -> Response {
        let mut text = String::new();
        for part in self.variants.get(variant).into_iter().flatten() {
            match part {
                Part::Text(part) => text.push_str(part),
                Part::Blank(index) => {
                    text.push_str(&self.escape(values.get(*index).copied().unwrap_or_default()));
                }
            }
        }
        let mut response = Response::with_body(status, text);
        response.headers.insert(CONTENT_TYPE, self.content_type.clone());
        response
    }

    /// Escapes a value for the content type, to prevent injection of client input.
    fn escape<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if self.is_html {
            return html::escape(text);
        }
        if self.content_type == "application/json" {
            let quoted = serde_json::Value::from(text).to_string();
            return Cow::Owned(quoted[1..quoted.len() - 1].to_owned());
        }
        Cow::Borrowed(text)
    }
}

/// Returns the marker for a placeholder during prerendering. It uses private-use characters, which
/// real pages do not contain.
fn placeholder_marker(index: usize) -> String {
    format!("\u{e000}{index}\u{e001}")
}

fn split_at_markers(text: &str, placeholder_count: usize) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\u{e000}') {
        let Some((index, after)) = after.split_once('\u{e001}') else { break };
        if !before.is_empty() {
            parts.push(Part::Text(before.to_owned()));
        }
        parts
            .extend(index.parse().ok().filter(|index| *index < placeholder_count).map(Part::Blank));
        rest = after;
    }
    if !rest.is_empty() {
        parts.push(Part::Text(rest.to_owned()));
    }
    parts
}

#[cfg(test)]
mod tests {
    use exchange::Body;

    use super::*;

    const FIELDS: TemplateFields = TemplateFields {
        placeholders: &["IP"],
        variants: &[&[("Reason", "one")], &[("Reason", "two")]],
    };

    fn check(name: &str, text: &str, variant: usize, expected: &str) {
        let page = PageTemplate::new(name, text, FIELDS).expect("a template");
        let response = page.render(StatusCode::OK, variant, &["<\"x\">"]);
        let Body::Full(body) = response.body else { panic!("a body in memory") };
        assert_eq!(String::from_utf8_lossy(&body), expected);
    }

    #[test]
    fn template_values_are_escaped_for_page_type() {
        check("a.html", "<b>{{ .IP }}</b> {{ .Reason }}", 1, "<b>&lt;&quot;x&quot;&gt;</b> two");
        check("a.json", r#"{"ip": "{{ .IP }}"}"#, 0, r#"{"ip": "<\"x\">"}"#);
        check("a.txt", r#"{{ if eq .Reason "one" }}{{ .IP }}{{ end }}!"#, 0, "<\"x\">!");
        check("a.txt", r#"{{ if eq .Reason "one" }}{{ .IP }}{{ end }}!"#, 1, "!");
        assert!(PageTemplate::new("a.html", "{{ .Unknown }}", FIELDS).is_err());
    }
}
