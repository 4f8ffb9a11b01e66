//! Files that exist but must not be served.

use go_compat::go_regex::GoRegex;

use crate::request_path_mapping::is_hidden;

/// Rules for the files and directories that are not served.
pub(crate) struct HideRules {
    /// Whether dotfiles are served.
    allows_dotfiles: bool,
    patterns: Vec<GoRegex>,
}

impl HideRules {
    /// Parses the patterns. Each is a name, or a path that starts with a slash.
    pub(crate) fn new(patterns: &[String], allows_dotfiles: bool) -> Result<Self, String> {
        let patterns = patterns.iter().map(|text| {
            let inner = text.trim_end_matches('/');
            let is_path = inner.starts_with('/');
            if inner.is_empty() || !is_path && inner.contains('/') {
                return Err(format!(
                    "files.hide: invalid pattern {text:?}: expected a name or a path that starts with a slash"
                ));
            }
            let start = if is_path { "^" } else { "(^|/)" };
            let mut expression = start.to_owned();
            let inner = normalize_path(inner);
            let mut characters = inner.chars().peekable();
            while let Some(c) = characters.next() {
                match c {
                    '*' if characters.next_if_eq(&'*').is_some() => expression.push_str("(?s:.*)"),
                    '*' => expression.push_str("[^/]*"),
                    c if c.is_ascii_punctuation() => expression.extend(['\\', c]),
                    c => expression.push(c),
                }
            }
            expression.push_str("(/|$)");
            GoRegex::new(&expression).map_err(|error| format!("files.hide: {error}"))
        });
        Ok(Self { allows_dotfiles, patterns: patterns.collect::<Result<_, _>>()? })
    }

    pub(crate) fn allows_dotfiles(&self) -> bool {
        self.allows_dotfiles
    }

    /// Returns `true` if a root-relative path is hidden or is inside a hidden directory.
    pub(crate) fn hides_path(&self, path: &str) -> bool {
        if self.patterns.is_empty() {
            return false;
        }
        let path = normalize_path(path);
        self.patterns.iter().any(|pattern| pattern.is_match(&path))
    }

    /// Returns `true` if a directory listing must omit this entry.
    pub(crate) fn hides_entry(&self, dir: &str, name: &str) -> bool {
        is_hidden(name) && !self.allows_dotfiles
            || !self.patterns.is_empty() && self.hides_path(&format!("{dir}{name}"))
    }
}

/// Drops the segments that the file system ignores, so that all spellings of a path compare equal.
fn normalize_path(path: &str) -> String {
    let mut normalized = String::with_capacity(path.len());
    for segment in path.split('/').filter(|segment| !matches!(*segment, "" | ".")) {
        normalized.push_str(segment);
        normalized.push('/');
    }
    if !path.ends_with('/') {
        normalized.pop();
    }
    normalized
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pattern: &str, path: &str, expected: bool) {
        let hidden = HideRules::new(&[pattern.to_owned()], false).expect("a pattern");
        assert_eq!(hidden.hides_path(path), expected, "{pattern} {path}");
    }

    #[test]
    fn name_patterns_match_at_any_depth_and_paths_from_root() {
        check("secret", "secret", true);
        check("secret", "a/secret/b", true);
        check("secret", "secrets", false);
        check("*.bak", "a/b.bak", true);
        check("*.bak", "a/bxbak", false);
        check("/private", "private/a", true);
        check("/private/", "private/a", true);
        check("/private", "a/private", false);
        check("/a/*.txt", "a/b.txt", true);
        check("/a/*.txt", "a/b/c.txt", false);
        check("/a/**.txt", "a/b/c.txt", true);
        check("/a/**.txt", "a/b/c.txt.png", false);
        assert!(HideRules::new(&["a/b".to_owned()], false).is_err());
    }

    #[test]
    fn hidden_file_patterns_ignore_repeated_slashes_and_single_dot_segments() {
        for path in ["/a/b/c.txt", "a//b/c.txt", "a/b///c.txt", "./a/./b/c.txt", "a/b/c.txt//"] {
            check("/a/b/*.txt", path, true);
            check("/a/b/*.png", path, false);
        }
        check("//a//b/./c", "a/b/c", true);
    }
}
