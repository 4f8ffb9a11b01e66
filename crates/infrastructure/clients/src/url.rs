//! Lenient URL parsing, and resolution of relative references (RFC 3986, section 5).

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use http::uri::{Authority, PathAndQuery};
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use util::url::{UrlParts, split_reference_scheme};
use util::url_path::{self, Slashes};

use crate::{HttpRequestError, Ipv6Zone};

/// The target of a request. Displayed without username, password and query.
#[derive(Clone, PartialEq, Eq)]
pub struct Url {
    pub scheme: Scheme,
    /// A hostname, or an IP address without brackets.
    pub host: String,
    /// The zone of a link-local address.
    pub zone: Option<Ipv6Zone>,
    pub port: Option<u16>,
    pub path_and_query: PathAndQuery,
    /// The Unix socket to connect to instead of the host.
    pub(crate) unix_socket: Option<PathBuf>,
    /// The URL's username and password as an `Authorization` value.
    pub(crate) authorization: Option<HeaderValue>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
    /// Cleartext HTTP/2.
    H2c,
    /// Docker's `tcp://`: HTTP, over TLS if the client has TLS settings.
    Tcp,
}

impl Url {
    /// Resolves a relative or absolute reference. A reference cannot select a Unix socket.
    pub fn join(&self, reference: &str) -> Result<Self, HttpRequestError> {
        let reference = reference.split('#').next().unwrap_or_default();
        if !is_relative(reference) {
            let text = match reference.starts_with("//") {
                true => format!("{}:{reference}", self.scheme.name()),
                false => reference.to_owned(),
            };
            let url = Self::parse_absolute(&text)?;
            // A server on a Unix socket redirects to the host that was in the request.
            let is_same = url.is_same_origin(&Self { unix_socket: None, ..self.clone() });
            let path_and_query = url.path_and_query.clone();
            return Ok(if is_same { Self { path_and_query, ..self.clone() } } else { url });
        }
        let (path, query) = split_query(reference);
        let own_path = self.path_and_query.path();
        let (path, query) = match path {
            "" => (own_path.to_owned(), query.or(self.path_and_query.query())),
            _ if path.starts_with('/') => (remove_dot_segments(path), query),
            _ => {
                let folder = own_path.rsplit_once('/').map_or("", |(folder, _)| folder);
                (remove_dot_segments(&format!("{folder}/{path}")), query)
            }
        };
        let path_and_query = match query {
            Some(query) => format!("{path}?{query}"),
            None => path,
        };
        let path_and_query = path_and_query.parse().map_err(http::Error::from)?;
        Ok(Self { path_and_query, ..self.clone() })
    }

    /// Appends a path to this URL's path. `/` yields this URL, and an absolute URI replaces it.
    pub(crate) fn append_path(&self, uri: &Uri) -> Result<Self, HttpRequestError> {
        match uri.path_and_query() {
            _ if uri.scheme().is_some() => self.join(&uri.to_string()),
            None => Ok(self.clone()),
            Some(path) if path == "/" => Ok(self.clone()),
            Some(path) => {
                let folder = self.path_and_query.path().trim_end_matches('/');
                let path_and_query =
                    format!("{folder}{path}").parse().map_err(http::Error::from)?;
                Ok(Self { path_and_query, ..self.clone() })
            }
        }
    }

    /// Replaces the host or the Unix socket.
    pub fn set_host(&mut self, host: &str) {
        (self.host, self.zone, self.unix_socket) = (host.to_owned(), None, None);
    }

    /// Returns host and port in the form of a `Host` header.
    pub fn authority(&self) -> String {
        match self.port {
            Some(port) => util::join_host_port(&self.host, port),
            None if self.host.contains(':') => format!("[{}]", self.host),
            None => self.host.clone(),
        }
    }

    /// Returns the port, or the scheme's default port.
    pub fn effective_port(&self) -> u16 {
        self.port.unwrap_or(match self.scheme {
            Scheme::Http | Scheme::H2c => 80,
            Scheme::Https => 443,
            Scheme::Tcp => 2375,
        })
    }

    /// Returns `true` if both URLs have the same origin and may therefore share credentials.
    pub(crate) fn is_same_origin(&self, other: &Self) -> bool {
        let origin = |url: &Self| (url.scheme, url.effective_port(), url.unix_socket.clone());
        origin(self) == origin(other) && self.host.eq_ignore_ascii_case(&other.host)
    }

    /// Returns the absolute form, which HTTP/2 and forward proxies require.
    pub(crate) fn absolute_uri(&self, authority: &[u8]) -> Result<Uri, http::Error> {
        let uri = Uri::builder().scheme(self.scheme.name()).authority(authority);
        uri.path_and_query(self.path_and_query.clone()).build()
    }

    /// Parses an absolute URL with a host.
    fn parse_absolute(text: &str) -> Result<Self, HttpRequestError> {
        let parts = UrlParts::split(text);
        // An unescaped password may contain any character.
        let hidden = || match (parts.scheme, text.rsplit_once('@')) {
            (Some(scheme), Some((_, rest))) => format!("{scheme}://{rest}"),
            (None, Some((_, rest))) => rest.to_owned(),
            (_, None) => text.to_owned(),
        };
        let fail = |reason| HttpRequestError::Url { url: hidden(), reason };
        let scheme = parts.scheme.ok_or_else(|| fail("has no scheme, such as http://"))?;
        let scheme: Scheme = scheme.parse().map_err(fail)?;
        let authority =
            parts.host_port().parse().ok().filter(|it: &Authority| !it.host().is_empty());
        let authority = authority.ok_or_else(|| fail("has no valid host"))?;
        let port = authority.as_str()[authority.host().len()..].trim_start_matches(':');
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        let (host, zone) = Ipv6Zone::split_escaped(host);
        let path = parts.path_query_fragment;
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        let authorization = parts.userinfo().map(|user| {
            let (name, password) = user.split_once(':').unwrap_or((user, ""));
            let decoded = |text| percent_decode_str(text).collect::<Vec<u8>>();
            crate::basic(decoded(name), decoded(password))
        });
        Ok(Self {
            scheme,
            host: host.to_owned(),
            zone,
            port: match port {
                "" => None,
                port => Some(port.parse().map_err(|_| fail("has no valid port"))?),
            },
            path_and_query: path.parse().map_err(|_| fail("has no valid path"))?,
            unix_socket: None,
            authorization,
        })
    }
}

impl FromStr for Url {
    type Err = HttpRequestError;

    fn from_str(text: &str) -> Result<Self, HttpRequestError> {
        let text = text.trim();
        let Some((scheme, path)) = split_unix_socket(text) else {
            return Self::parse_absolute(text);
        };
        let fail = |reason| HttpRequestError::Url { url: text.to_owned(), reason };
        if !path.starts_with('/') {
            return Err(fail("has no absolute path"));
        }
        let scheme = scheme.parse().map_err(fail)?;
        Ok(Self {
            unix_socket: Some(path.into()),
            scheme,
            ..Self::parse_absolute("http://localhost")?
        })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.unix_socket {
            Some(socket) => write!(formatter, "unix://{}", socket.display())?,
            None => write!(formatter, "{}://{}", self.scheme.name(), self.authority())?,
        }
        match self.path_and_query.path() {
            "/" => Ok(()),
            path => formatter.write_str(path),
        }
    }
}

impl fmt::Debug for Url {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl Scheme {
    /// Returns the scheme used on the wire.
    fn name(self) -> &'static str {
        match self {
            Self::Https => "https",
            Self::Http | Self::H2c | Self::Tcp => "http",
        }
    }
}

impl FromStr for Scheme {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match &*text.to_ascii_lowercase() {
            "http" => Ok(Self::Http),
            "https" => Ok(Self::Https),
            "h2c" => Ok(Self::H2c),
            "tcp" => Ok(Self::Tcp),
            _ => Err("has an unknown scheme"),
        }
    }
}

/// Splits a Unix socket URL into protocol and socket path. Accepts `unix:/run/app.sock`,
/// `unix:///run/app.sock`, `unix+h2c:/run/app.sock`, `h2c+unix:/run/app.sock` and nginx's
/// `http://unix:/run/app.sock:/`.
pub fn split_unix_socket(url: &str) -> Option<(&str, &str)> {
    let is_unix = |word: &str| word.eq_ignore_ascii_case("unix");
    let (scheme, rest) = url.split_once(':')?;
    let (spoken, path) = match scheme.split_once('+') {
        None if is_unix(scheme) => ("http", rest),
        Some((spoken, unix)) if is_unix(unix) => (spoken, rest),
        Some((unix, spoken)) if is_unix(unix) => (spoken, rest),
        // `unix` may also be a hostname.
        _ => (scheme, rest.strip_prefix("//unix:").filter(|path| path.len() > 1)?),
    };
    Some((spoken, path.strip_prefix("//").unwrap_or(path).trim_end_matches([':', '/'])))
}

/// Returns `true` if a reference has neither a scheme nor a host.
pub fn is_relative(reference: &str) -> bool {
    split_reference_scheme(reference).is_none() && !reference.starts_with("//")
}

fn split_query(text: &str) -> (&str, Option<&str>) {
    match text.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (text, None),
    }
}

/// RFC 3986, section 5.2.4.
fn remove_dot_segments(path: &str) -> String {
    String::from_utf8_lossy(&url_path::remove_dot_segments(path.as_bytes(), Slashes::Keep).path)
        .into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects what is written instead of a URL, and the port that it leads to.
    fn check(text: &str, expected: Result<(&str, u16), &str>) {
        let found = text.parse::<Url>().map(|url| (url.to_string(), url.effective_port()));
        let found = found.map_err(|error| error.to_string());
        assert_eq!(found, expected.map(|(url, port)| (url.into(), port)).map_err(Into::into));
    }

    #[test]
    fn urls_are_normalized_and_get_default_ports() {
        check("http://a", Ok(("http://a", 80)));
        check(" HTTPS://a:/x/?q#f\n", Ok(("https://a/x/", 443)));
        check("http://[::1]:2375", Ok(("http://[::1]:2375", 2375)));
        check("http://a?q", Ok(("http://a", 80)));
        check("tcp://host", Ok(("http://host", 2375)));
        check("h2c://host", Ok(("http://host", 80)));
        check("unix:///run/a.sock", Ok(("unix:///run/a.sock", 80)));
        check("unix:/run/a.sock/", Ok(("unix:///run/a.sock", 80)));
        check("http://unix:/run/a.sock:/", Ok(("unix:///run/a.sock", 80)));
        check("http://unix:/", Ok(("http://unix", 80)));
    }

    #[test]
    fn url_parse_errors_omit_passwords() {
        check("a:1", Err("\"a:1\" has no scheme, such as http://"));
        check("ann:secret@a", Err("\"a\" has no scheme, such as http://"));
        check("ftp://a", Err("\"ftp://a\" has an unknown scheme"));
        check("http://", Err("\"http://\" has no valid host"));
        check("http://:80", Err("\"http://:80\" has no valid host"));
        check("http://a:x", Err("\"http://a:x\" has no valid port"));
        check("http://a:65536", Err("\"http://a:65536\" has no valid port"));
        check("http://ann:se/cret@a", Err("\"http://a\" has no valid port"));
        check("http://a b", Err("\"http://a b\" has no valid host"));
        check("http://a/b c", Err("\"http://a/b c\" has no valid path"));
        check("unix://a.sock", Err("\"unix://a.sock\" has no absolute path"));
    }

    #[test]
    fn unix_socket_url_scheme_selects_the_protocol() {
        let check = |url: &str, spoken: &str| {
            assert_eq!(split_unix_socket(url), Some((spoken, "/run/a.sock")), "{url}");
        };
        check("unix:/run/a.sock", "http");
        check("UNIX:///run/a.sock", "http");
        check("unix+h2c:/run/a.sock", "h2c");
        check("fastcgi+unix:///run/a.sock", "fastcgi");
        check("http://unix:/run/a.sock:", "http");
        assert_eq!(split_unix_socket("http://a/unix:/b"), None);
        assert_eq!(split_unix_socket("a+b:/run/a.sock"), None);
    }

    fn check_user(text: &str, name: &str, password: &str) {
        let url: Url = text.parse().expect("a URL");
        assert_eq!(url.authorization, Some(crate::basic(name, password)));
    }

    #[test]
    fn userinfo_is_percent_decoded() {
        check_user("http://ann@a", "ann", "");
        check_user("http://a%3Ann:p%40s%25@a", "a:nn", "p@s%");
        check_user("http://ann:p@s:t@a", "ann", "p@s:t");
    }

    fn check_join(base: &str, reference: &str, expected: &str) {
        let url = base.parse::<Url>().and_then(|base| base.join(reference)).expect("a URL");
        let path = url.path_and_query.as_str();
        let found = format!("{}://{}{path}", url.scheme.name(), url.authority());
        assert_eq!(found, expected, "{base} + {reference}");
    }

    #[test]
    fn relative_references_resolve_against_base_url() {
        check_join("http://a:81", "/health", "http://a:81/health");
        check_join("http://a/base/x?q=1", "/h?y", "http://a/h?y");
        check_join("http://a/base/x", "h", "http://a/base/h");
        check_join("http://a/base/x", "?q", "http://a/base/x?q");
        check_join("http://a/base/x?q=1", "", "http://a/base/x?q=1");
        check_join("http://a/b/c/d", "../e/./f/..", "http://a/b/e/");
        check_join("http://a/b", "https://[::1]:8443/c#d", "https://[::1]:8443/c");
        check_join("https://a/b", "//c/d", "https://c/d");
    }

    #[test]
    fn joined_localhost_url_keeps_unix_socket() {
        let url: Url = "unix:///run/a.sock".parse().expect("a URL");
        assert_eq!(
            url.join("http://localhost/x").expect("a URL").to_string(),
            "unix:///run/a.sock/x"
        );
        assert_eq!(url.join("http://a/x").expect("a URL").to_string(), "http://a/x");
    }

    #[test]
    fn url_with_a_scheme_or_leading_double_slash_is_not_relative() {
        assert!(is_relative("/a:b"));
        assert!(is_relative("?u=http://x"));
        assert!(!is_relative("http://x/y"));
        assert!(!is_relative("//x/y"));
    }
}
