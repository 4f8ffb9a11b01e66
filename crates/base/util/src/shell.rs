//! Quotes the arguments of suggested commands for a POSIX shell. Labels can name any path, and
//! root may run the command.

use std::fmt::Write;
use std::path::Path;

use crate::terminal::needs_escape;

/// Returns one shell word for `text`. It has no control characters, so output does not alter it.
pub fn quote(text: &str) -> String {
    // zsh expands a leading `=`.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if text.contains(needs_escape) {
        return quote_bytes(text.as_bytes());
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Like [`quote`], for a path, which must not look like an option.
pub fn quote_path(path: impl AsRef<Path>) -> String {
    let bytes = path.as_ref().as_os_str().as_encoded_bytes();
    let word = str::from_utf8(bytes).map_or_else(|_| quote_bytes(bytes), quote);
    if bytes.starts_with(b"-") { format!("./{word}") } else { word }
}

fn is_plain(character: char) -> bool {
    character.is_alphanumeric() || "/._-+@:,=".contains(character)
}

/// Uses `printf`, because Debian's `sh` lacks `$'…'`. Only trailing line feeds need that syntax,
/// because command substitution drops them.
fn quote_bytes(bytes: &[u8]) -> String {
    let line_feeds = bytes.iter().rev().take_while(|byte| **byte == b'\n').count();
    let mut format = String::new();
    for &byte in &bytes[..bytes.len() - line_feeds] {
        let is_option = byte == b'-' && format.is_empty();
        match byte.is_ascii() && is_plain(byte.into()) && !is_option {
            true => format.push(byte.into()),
            false => _ = write!(format, "\\{byte:03o}"),
        }
    }
    format!("\"$(printf '{format}')\"{}", r"$'\n'".repeat(line_feeds))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    use super::*;

    fn check(path: &[u8], expected: &str) {
        assert_eq!(quote_path(OsStr::from_bytes(path)), expected);
    }

    #[test]
    fn path_is_quoted_as_one_shell_argument() {
        check(b"/etc/a-1.json", "/etc/a-1.json");
        check(b"", "''");
        check(b"ann's $HOME", r"'ann'\''s $HOME'");
        check(b"-R", "./-R");
        check(b"-\xff%s", r#"./"$(printf '\055\377\045s')""#);
        check(b"a\nb\n", r#""$(printf 'a\012b')"$'\n'"#);
    }
}
