//! URL parsing, resolution and formatting compatible with Go's `net/url`.

use util::percent;
use util::url::{UrlParts, split_reference_scheme};

use crate::go_url_escaping;

/// A parsed URL or relative reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// Lowercase; empty for relative references.
    pub scheme: String,
    /// Raw userinfo, without the `@`.
    pub userinfo: Option<String>,
    /// Host and port, escaped.
    pub host: String,
    /// The part after a scheme that is not followed by a slash, as in `mailto:a@b`.
    pub opaque: Option<String>,
    /// Escaped.
    pub path: String,
    /// Raw query, without the `?`.
    pub query: Option<String>,
    /// Escaped.
    pub fragment: Option<String>,
}

impl Url {
    /// Parses a URL or relative reference.
    ///
    /// # Errors
    /// Fails wherever Go's `url.Parse` does, with the reason.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong = |reason: &str| format!("parse {text:?}: {reason}");
        let (rest, fragment) = match text.split_once('#') {
            Some((rest, fragment)) => (rest, Some(fragment)),
            None => (text, None),
        };
        if rest.bytes().any(|byte| byte.is_ascii_control()) {
            return Err(wrong("net/url: invalid control character in URL"));
        }
        if let Some(fragment) = fragment {
            go_url_escaping::decode(fragment).map_err(|error| wrong(&error))?;
        }
        if rest.starts_with(':') {
            return Err(wrong("missing protocol scheme"));
        }
        let (scheme, rest) = split_reference_scheme(rest).unwrap_or(("", rest));
        let (rest, query) = match rest.split_once('?') {
            Some((rest, query)) => (rest, Some(query.to_owned())),
            None => (rest, None),
        };
        let mut url = Self {
            scheme: scheme.to_ascii_lowercase(),
            userinfo: None,
            host: String::new(),
            opaque: None,
            path: String::new(),
            query,
            fragment: fragment.filter(|fragment| !fragment.is_empty()).map(escape_fragment),
        };
        let mut path = rest;
        if !rest.starts_with('/') {
            if !scheme.is_empty() {
                url.opaque = Some(rest.to_owned());
                return Ok(url);
            }
            if rest.split('/').next().is_some_and(|segment| segment.contains(':')) {
                return Err(wrong("first path segment in URL cannot contain colon"));
            }
        }
        if let Some(after) = rest.strip_prefix("//")
            && (!scheme.is_empty() || !rest.starts_with("///"))
        {
            let parts = UrlParts::split_after_scheme(after);
            path = parts.path_query_fragment;
            url.userinfo = parts.userinfo().map(str::to_owned);
            url.host = parse_host(parts.host_port()).map_err(|error| wrong(&error))?;
        }
        url.path = go_url_escaping::to_wire_path(path.to_owned()).map_err(|error| wrong(&error))?;
        Ok(url)
    }

    /// Resolves a reference against this URL (RFC 3986, section 5.2). This URL's userinfo is
    /// omitted (Traefik: discloses it).
    pub fn resolve(&self, reference: &Self) -> Self {
        let mut url = reference.clone();
        if reference.scheme.is_empty() {
            url.scheme.clone_from(&self.scheme);
        }
        let is_absolute = !reference.scheme.is_empty()
            || !reference.host.is_empty()
            || reference.userinfo.is_some();
        if is_absolute || reference.opaque.is_some() {
            url.path = remove_dot_segments(&reference.path);
            return url;
        }
        if reference.path.is_empty() && reference.query.as_ref().is_none_or(String::is_empty) {
            url.query.clone_from(&self.query);
        }
        url.host.clone_from(&self.host);
        let full = if reference.path.is_empty() {
            self.path.clone()
        } else if reference.path.starts_with('/') {
            reference.path.clone()
        } else {
            let folder = self.path.rfind('/').map_or("", |slash| &self.path[..=slash]);
            format!("{folder}{}", reference.path)
        };
        url.path = remove_dot_segments(&full);
        url
    }

    /// Returns the path and query as a request target.
    pub fn request_target(&self) -> String {
        let slash = if self.path.starts_with('/') { "" } else { "/" };
        match &self.query {
            None => format!("{slash}{}", self.path),
            Some(query) => format!("{slash}{}?{query}", self.path),
        }
    }
}

impl std::fmt::Display for Url {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.scheme.is_empty() {
            write!(formatter, "{}:", self.scheme)?;
        }
        if let Some(opaque) = &self.opaque {
            formatter.write_str(opaque)?;
        } else {
            if !self.scheme.is_empty() || !self.host.is_empty() || self.userinfo.is_some() {
                if !self.host.is_empty() || !self.path.is_empty() || self.userinfo.is_some() {
                    formatter.write_str("//")?;
                }
                if let Some(user) = &self.userinfo {
                    write!(formatter, "{user}@")?;
                }
                formatter.write_str(&self.host)?;
            }
            if !self.path.is_empty() && !self.path.starts_with('/') && !self.host.is_empty() {
                formatter.write_str("/")?;
            }
            formatter.write_str(&self.path)?;
        }
        if let Some(query) = &self.query {
            write!(formatter, "?{query}")?;
        }
        if let Some(fragment) = &self.fragment {
            write!(formatter, "#{fragment}")?;
        }
        Ok(())
    }
}

/// Validates a host and port, and escapes non-ASCII characters.
fn parse_host(host: &str) -> Result<String, String> {
    let port = match host.rfind(']') {
        Some(bracket) if host.starts_with('[') => &host[bracket + 1..],
        _ if host.starts_with('[') => return Err("missing ']' in host".to_owned()),
        _ => host.rfind(':').map_or("", |colon| &host[colon..]),
    };
    let digits = port.strip_prefix(':').unwrap_or(port);
    if (port.len() == digits.len() && !port.is_empty())
        || !digits.bytes().all(|byte| byte.is_ascii_digit())
    {
        return Err(format!("invalid port {port:?} after host"));
    }
    if let Some(bad) = host.chars().find(|c| {
        c.is_ascii() && !c.is_ascii_alphanumeric() && !"-_.~!$&'()*+,;=:[]<>\"%".contains(*c)
    }) {
        return Err(format!("invalid character {:?} in host name", bad.to_string()));
    }
    go_url_escaping::decode(host)?;
    Ok(percent::encode_except(host.as_bytes(), |byte| byte.is_ascii()))
}

fn escape_fragment(fragment: &str) -> String {
    percent::encode_except(fragment.as_bytes(), |byte| {
        byte.is_ascii_graphic() && !br#""<>\^`{|}"#.contains(&byte)
    })
}

/// Removes dot segments (RFC 3986, section 5.2.4). The result has one leading slash and keeps empty
/// segments.
fn remove_dot_segments(path: &str) -> String {
    if path.is_empty() {
        return String::new();
    }
    let mut kept: Vec<&str> = Vec::new();
    let mut ends_in_dots = false;
    for (index, segment) in path.split('/').enumerate() {
        ends_in_dots = matches!(segment, "." | "..");
        match segment {
            "." => {}
            ".." => {
                kept.pop();
            }
            "" if index == 0 => {}
            _ => kept.push(segment),
        }
    }
    let mut result = String::with_capacity(path.len() + 1);
    result.push('/');
    result.push_str(kept.join("/").trim_start_matches('/'));
    if ends_in_dots && !result.ends_with('/') {
        result.push('/');
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<&str>) {
        let written = Url::parse(text).ok().map(|url| url.to_string());
        assert_eq!(written.as_deref(), expected, "writing {text}");
    }

    #[test]
    fn urls_are_written_with_their_paths_escaped() {
        check("https://rs:8443/a'b\"c<", Some("https://rs:8443/a%27b%22c%3C"));
        check("https://rx/new é/%C3%A9?q=1", Some("https://rx/new%20%C3%A9/%C3%A9?q=1"));
        check("HTTP://h?a=b c", Some("http://h?a=b c"));
        check("https://h$x:8080/a#f g", Some("https://h$x:8080/a#f%20g"));
        check("rel/x?y", Some("rel/x?y"));
        check("//host/x", Some("//host/x"));
        check("mailto:a@b", Some("mailto:a@b"));
        check("http://us:pw@[::1]:80/", Some("http://us:pw@[::1]:80/"));
        check("", Some(""));
    }

    #[test]
    fn invalid_urls_are_rejected_as_in_go() {
        check("http://h/%zz", None);
        check("http://a b/", None);
        check("http://h:port/", None);
        check("http://[::1/", None);
        check(":x", None);
        check("a:b/\n", None);
        check("1a:b", None);
    }

    fn check_resolved(base: &str, reference: &str, expected: &str) {
        let base = Url::parse(base).expect("valid base");
        let reference = Url::parse(reference).expect("valid reference");
        assert_eq!(base.resolve(&reference).to_string(), expected);
    }

    #[test]
    fn references_resolve_against_the_base() {
        check_resolved("http://h/d/st/302", "rel/x?y", "http://h/d/st/rel/x?y");
        check_resolved("http://h/d/e?q", "/x", "http://h/x");
        check_resolved("http://h/d/e", "../y/./z/..", "http://h/y/");
        check_resolved("http://h/d?q", "", "http://h/d?q");
        check_resolved("http://h/d", "https://other/a/../b", "https://other/b");
        check_resolved("http://h", "x", "http://h/x");
        check_resolved("https://h/a", "//other/x", "https://other/x");
        check_resolved("http://us:pw@h/d", "x", "http://h/x");
    }
}
