//! Maps request paths to paths below the root directory.

use percent_encoding::percent_decode_str;

/// A decoded request path without its leading slash. It cannot traverse to a parent directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestPath {
    text: String,
    /// The path ends with a slash, as a directory path should.
    pub(crate) is_dir: bool,
}

impl RequestPath {
    /// Parses an escaped path. Returns `None` if it is invalid or hidden. An empty path is the root
    /// without its trailing slash.
    pub(crate) fn new(escaped: &str, allows_hidden: bool) -> Option<Self> {
        // Rules do not treat an escaped slash as a separator.
        if has_escaped_slash(escaped) {
            return None;
        }
        let relative = if escaped.is_empty() { "" } else { escaped.strip_prefix('/')? };
        let decoded = percent_decode_str(relative).decode_utf8().ok()?;
        let is_allowed = |(place, name): (usize, &str)| match name {
            "." | ".." => false,
            // Public by design (RFC 8615).
            ".well-known" if place == 0 => true,
            _ => !is_hidden(name) || allows_hidden,
        };
        let is_file = !decoded.contains('\0') && decoded.split('/').enumerate().all(is_allowed);
        let is_dir = escaped.ends_with('/');
        is_file.then(|| Self { text: decoded.into_owned(), is_dir })
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }
}

pub(crate) fn has_escaped_slash(escaped: &str) -> bool {
    escaped.contains("%2F") || escaped.contains("%2f")
}

pub(crate) fn is_hidden(name: &str) -> bool {
    name.starts_with('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(escaped: &str, expected: Option<&str>) {
        let path = RequestPath::new(escaped, false);
        assert_eq!(path.as_ref().map(RequestPath::as_str), expected, "{escaped}");
    }

    #[test]
    fn path_is_percent_decoded_once() {
        check("", Some(""));
        check("/", Some(""));
        check("/a%20b/%C3%A9.txt", Some("a b/é.txt"));
        check("/a%2520b", Some("a%20b"));
        check("/docs/", Some("docs/"));
        check("//a", Some("/a"));
    }

    #[test]
    fn path_traversal_and_dotfiles_are_rejected() {
        for path in [
            "*",
            "/..",
            "/a/../b",
            "/%2e%2e/b",
            "/a%2Fb",
            "/a%2fb",
            "/a%00",
            "/.git/config",
            "/a/.env",
            "/%2Eenv",
            "/a/.well-known/b",
            "/%FF",
            "/.",
            "/a/./b",
        ] {
            check(path, None);
        }
        check("/.well-known/security.txt", Some(".well-known/security.txt"));
        assert!(RequestPath::new("/.env", true).is_some());
        assert!(RequestPath::new("/../.env", true).is_none());
    }
}
