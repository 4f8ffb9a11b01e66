//! CGI script paths for FastCGI and uWSGI upstreams (RFC 3875).

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderValue;
use percent_encoding::percent_decode_str;

/// The script that handles a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CgiScript {
    /// The document root, without a trailing slash.
    pub root: Arc<str>,
    /// The script path below the root, with a leading slash. Empty if one application handles all
    /// paths.
    pub name: String,
    /// The decoded prefix that middlewares stripped, if `SCRIPT_NAME` includes it.
    pub mount_prefix: String,
    /// The decoded path after the script name. Empty, or starts with a slash. Need not be UTF-8.
    pub path_info: Vec<u8>,
    /// The target for `REQUEST_URI`, if it is not the request's.
    pub request_uri: Option<String>,
    /// The client address, if a trusted proxy reported it.
    pub client_ip: Option<HeaderValue>,
    /// Additional CGI variables.
    pub variables: Arc<[(String, String)]>,
    /// If set, these are the only variables besides the headers. An `nginx` service computes them.
    pub explicit_params: Option<Vec<(Arc<str>, Bytes)>>,
}

/// Splits an escaped path after each segment that ends in `.php` and is followed by a slash,
/// leftmost first.
pub fn script_path_candidates(escaped: &str) -> impl Iterator<Item = (&str, &str)> {
    let ends = escaped.match_indices(".php/").map(|(at, _)| at + ".php".len());
    ends.take(SCRIPT_CANDIDATES_MAX).map(|end| escaped.split_at(end))
}

/// Limits the candidates, because clients control the path and each candidate may cost a file
/// lookup.
const SCRIPT_CANDIDATES_MAX: usize = 4;

/// Decodes the path of a script or its directory. Returns `None` if the path is invalid or hidden.
pub fn decode_script_name(escaped: &str) -> Option<String> {
    String::from_utf8(decode_full_path(escaped)?).ok().filter(|name| !name.contains("/."))
}

/// Decodes a path that is passed whole to an application. Returns `None` if the application would
/// see a different path than the rules did.
pub fn decode_full_path(escaped: &str) -> Option<Vec<u8>> {
    // Rules do not treat an escaped slash as a separator.
    let is_plain = !["%2F", "%2f", "%5C", "%5c"].iter().any(|escape| escaped.contains(escape));
    decode_path_info(escaped).filter(|path| is_plain && path.starts_with(b"/"))
}

/// Decodes `PATH_INFO`. Returns `None` if it contains something that a script could treat as path
/// traversal or a string terminator.
pub fn decode_path_info(escaped: &str) -> Option<Vec<u8>> {
    let decoded: Vec<u8> = percent_decode_str(escaped).collect();
    let is_safe = !decoded.iter().any(u8::is_ascii_control)
        && decoded.split(|byte| matches!(byte, b'/' | b'\\')).all(|name| name != b"..");
    is_safe.then_some(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(path: &str, expected: &[(&str, &str)]) {
        assert_eq!(script_path_candidates(path).collect::<Vec<_>>(), expected, "{path}");
    }

    #[test]
    fn path_splits_into_script_name_and_path_info() {
        check("/index.php", &[]);
        check("/index.php/", &[("/index.php", "/")]);
        check("/a/b.php/c.php/d", &[("/a/b.php", "/c.php/d"), ("/a/b.php/c.php", "/d")]);
        check("/index.phpx/a", &[]);
        check("/index.PHP/a", &[]);
        assert_eq!(script_path_candidates(&"/a.php".repeat(1000)).count(), SCRIPT_CANDIDATES_MAX);
    }

    #[test]
    fn script_name_rejects_path_traversal_and_dotfiles() {
        assert_eq!(decode_script_name("/caf%C3%A9/x.php").as_deref(), Some("/café/x.php"));
        for path in
            ["x.php", "/../x.php", "/a%2Fx.php", "/a%5cx.php", "/.x.php", "/%00.php", "/%E9.php"]
        {
            assert_eq!(decode_script_name(path), None, "{path}");
        }
    }

    #[test]
    fn decoded_path_rejects_encoded_slashes_and_control_bytes() {
        assert_eq!(decode_full_path("/caf%C3%A9/.x%20y").as_deref(), Some("/café/.x y".as_bytes()));
        assert_eq!(decode_full_path("/caf%E9"), Some(b"/caf\xe9".to_vec()));
        for path in ["*", "/staff%2Fx", "/staff%5cx", "/a/..%3Bx/../b", "/%00", "/a%0A"] {
            assert_eq!(decode_full_path(path), None, "{path}");
        }
    }

    #[test]
    fn path_info_rejects_traversal_and_control_bytes() {
        let check = |escaped: &str, expected: Option<&str>| {
            assert_eq!(
                decode_path_info(escaped).as_deref(),
                expected.map(str::as_bytes),
                "{escaped}"
            );
        };
        check("", Some(""));
        check("/caf%C3%A9/a%2Fb/.bashrc", Some("/café/a/b/.bashrc"));
        check("/..%2F..%2Fetc", None);
        check("/..%5Cetc", None);
        for path in ["/a%00", "/a%0A", "/a%0D", "/%7F", "/%FF/.."] {
            check(path, None);
        }
    }
}
