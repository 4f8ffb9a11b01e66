//! Escapes text for terminals, and for lines that are read in one: logs and comments.

use std::borrow::Cow;
use std::fmt::{self, Write};

/// Returns `true` for a character that can end, rewrite or reorder a line.
pub fn needs_escape(character: char) -> bool {
    character.is_control()
        // Line and paragraph separators, and bidirectional overrides and isolates.
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        // YAML forbids these even in comments.
        || matches!(character, '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Escapes text that must stay on one line, as in `\n` and `\u{1b}`. Escaping twice is harmless.
pub fn escape_line(text: &str) -> Cow<'_, str> {
    escape_with(text, |escaped, character| escaped.extend(character.escape_default()))
}

/// Like [`escape_line`], but keeps line feeds.
pub fn escape_lines(text: &str) -> Cow<'_, str> {
    escape_with(text, |escaped, character| match character {
        '\n' => escaped.push(character),
        _ => escaped.extend(character.escape_default()),
    })
}

/// Escapes the characters that JSON allows unescaped in strings. The value does not change.
pub fn escape_json(json: &str) -> Cow<'_, str> {
    escape_with(json, |escaped, character| match character {
        '\n' => escaped.push(character),
        _ => _ = write!(escaped, "\\u{:04x}", u32::from(character)),
    })
}

/// Appends exactly one line, and its line feed.
pub fn push_line(text: &mut String, line: fmt::Arguments<'_>) {
    text.push_str(&escape_line(&line.to_string()));
    text.push('\n');
}

fn escape_with(text: &str, escape: fn(&mut String, char)) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match needs_escape(character) {
            true => escape(&mut escaped, character),
            false => escaped.push(character),
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        let text = "é\\\x1b\r\n\u{9b}\u{202e}";
        assert_eq!(escape_line(text), r"é\\u{1b}\r\n\u{9b}\u{202e}");
        assert_eq!(escape_lines("a\r\nb"), "a\\r\nb");
        assert_eq!(escape_json("[\n\"é\x7f\u{9b}\"]"), "[\n\"é\\u007f\\u009b\"]");
    }
}
