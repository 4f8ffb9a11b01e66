//! Removes credentials from server URLs for display.

use std::borrow::Cow;

use util::url::UrlParts;

/// Returns a server URL without its username, password and query.
pub fn redact_url(url: &str) -> Cow<'_, str> {
    let url = url.split_once('?').map_or(url, |(before_query, _)| before_query);
    if !url.as_bytes().contains(&b'@') {
        return Cow::Borrowed(url);
    }
    // Any text may precede the credentials of an invalid URL.
    let Some((scheme, rest)) = url.split_once("://") else { return Cow::Borrowed(url) };
    let parts = UrlParts::split_after_scheme(rest);
    match parts.userinfo() {
        Some(_) => {
            Cow::Owned(format!("{scheme}://{}{}", parts.host_port(), parts.path_query_fragment))
        }
        None => Cow::Borrowed(url),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn userinfo_is_removed_from_urls() {
        assert_eq!(redact_url("http://user:hunter2@a:80/x@y"), "http://a:80/x@y");
        assert_eq!(redact_url("https://p@ss@a"), "https://a");
        assert_eq!(redact_url("http://a/x@y"), "http://a/x@y");
        assert_eq!(redact_url("10.0.0.1:25"), "10.0.0.1:25");
    }

    #[test]
    fn query_is_removed_from_urls() {
        assert_eq!(redact_url("http://a:80/x?token=hunter2"), "http://a:80/x");
        assert_eq!(redact_url("http://user:hunter2@a?to=x@y"), "http://a");
    }
}
