//! Characters that look like ASCII syntax, or are invisible.
//!
//! Text from web pages and word processors contains them. An error that they cause looks wrong
//! unless it names them.

use std::fmt;

use crate::diagnostic::Diagnostic;
use crate::located_tree::ConfigTreeNode;

/// A character that is easily mistaken for another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confusable {
    character: char,
    name: &'static str,
    /// The ASCII text that it looks like.
    ascii_lookalike: &'static str,
}

impl Confusable {
    pub(crate) fn from_char(character: char) -> Option<Self> {
        let (name, ascii_lookalike) = match character {
            '\u{a0}' | '\u{202f}' => ("no-break space", " "),
            '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => ("typographic space", " "),
            '\u{200b}'..='\u{200d}' | '\u{2060}' => ("zero-width character", ""),
            '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' => ("text direction mark", ""),
            '\u{ad}' => ("soft hyphen", ""),
            '\u{feff}' => ("byte order mark", ""),
            '\u{2018}' | '\u{2019}' => ("curly quotation mark", "'"),
            '\u{201c}'..='\u{201e}' => ("curly quotation mark", "\""),
            '\u{2010}'..='\u{2014}' | '\u{2212}' => ("typographic dash", "-"),
            '\u{ff1a}' => ("full-width colon", ":"),
            _ => return None,
        };
        Some(Self { character, name, ascii_lookalike })
    }

    /// Returns the first confusable character in `text`.
    pub(crate) fn find(text: &str) -> Option<Self> {
        text.chars().find_map(Self::from_char)
    }
}

impl fmt::Display for Confusable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a {} (U+{:04X})", self.name, u32::from(self.character))
    }
}

/// Names the confusable character that a message quotes, literally or escaped as in `\u{a0}`.
pub(crate) fn annotate_message(message: String) -> String {
    let escaped = message.split("\\u{").skip(1).filter_map(|rest| {
        let (digits, _) = rest.split_once('}')?;
        char::from_u32(u32::from_str_radix(digits, 16).ok()?)
    });
    let found = message.chars().chain(escaped).find_map(Confusable::from_char);
    match found.filter(|found| !message.contains(found.name)) {
        Some(found) => format!("{message}; the text contains {found}"),
        None => message,
    }
}

/// Rejects a line that is indented with a confusable character. YAML reads it as a top-level key,
/// so a router would lose an option such as `middlewares`.
pub(crate) fn check_indentation(root: &ConfigTreeNode) -> Result<(), Diagnostic> {
    for (key, _) in root.entries() {
        if let Some(found) = key.text.chars().next().and_then(Confusable::from_char) {
            let message = format!("found {found}; retype or remove it");
            return Err(
                Diagnostic::error("syntax", message).with_location(Some(key.location.clone()))
            );
        }
    }
    Ok(())
}

/// Replaces each confusable character with what it looks like.
pub(crate) fn replace_confusables(text: &str) -> String {
    let mut intended = String::with_capacity(text.len());
    for character in text.chars() {
        match Confusable::from_char(character) {
            Some(found) => intended.push_str(found.ascii_lookalike),
            None => intended.push(character),
        }
    }
    intended
}

#[cfg(test)]
mod tests {
    use crate::decode::decode;
    use crate::decode_dynamic::decode_text;
    use crate::diagnostic::Diagnostic;
    use crate::parse::{FileFormat, parse};
    use crate::static_config::StaticConfiguration;

    /// Expects the first diagnostic to be at `line` and to name the character, if one is given.
    fn check(text: &str, format: FileFormat, line: u32, name: Option<&str>) {
        let found = match parse(text, "f", format) {
            Ok(node) => decode::<StaticConfiguration>(&node, None, "").diagnostics.remove(0),
            Err(error) => Diagnostic::from(error),
        };
        assert_eq!(found.place.as_ref().map(|it| it.line), Some(line), "{found}");
        assert_eq!(found.message.contains(name.unwrap_or("U+")), name.is_some(), "{found}");
    }

    #[test]
    fn syntax_error_names_the_invisible_or_lookalike_unicode_character() {
        let space = Some("a no-break space (U+00A0)");
        check("log:\n  level:\u{a0}INFO\n\n  format: json\n", FileFormat::Yaml, 2, space);
        check("[log]\nlevel =\u{a0}'INFO'\n", FileFormat::Toml, 2, space);
        check("[log]\nlevel = \u{201c}INFO\u{201d}\n", FileFormat::Toml, 2, Some("U+201C"));
        check("[log]\n\u{feff}[api]\n", FileFormat::Toml, 2, Some("a byte order mark"));
    }

    #[test]
    fn no_break_space_in_key_or_value_is_reported() {
        let space = Some("a no-break space (U+00A0)");
        check("api: {}\n\u{a0}\u{a0}insecure: true\n", FileFormat::Yaml, 2, space);
        check("api:\n  insecure: true\u{a0}\n", FileFormat::Yaml, 2, space);
        check("log:\n  level:\u{a0}INFO\n", FileFormat::Yaml, 2, space);
    }

    #[test]
    fn file_indented_with_no_break_spaces_is_rejected() {
        let good = "http:\n  routers:\n    r:\n      rule: Path(`/`)\n";
        let before = decode_text(good.into(), "f", FileFormat::Yaml, None).expect("a good file");
        let text = format!("{good}{}middlewares: [auth]\n", "\u{a0}".repeat(6));
        for before in [None, Some(&before)] {
            let error = decode_text(text.as_str().into(), "f", FileFormat::Yaml, before).err();
            let expected = "error: f:5:1: found a no-break space (U+00A0); retype or remove it";
            assert_eq!(error.map(|it| it.to_string()).as_deref(), Some(expected));
        }
    }

    #[test]
    fn syntax_error_does_not_blame_an_unrelated_no_break_space() {
        check("[log]\nlevel = 'a\u{a0}b'\nformat = \n", FileFormat::Toml, 3, None);
    }
}
