//! Configured OIDC endpoint URLs, and the origin of a request.

use std::borrow::Cow;

use auth::cookies::CookieSettings;
use exchange::Exchange;
use util::url::UrlParts;

use crate::shared::client_address::client_scheme;

/// A path, a host with a path, or an absolute URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EndpointUrl {
    /// `None` uses the request's scheme.
    scheme: Option<String>,
    /// Host and port; `None` uses the request's.
    host: Option<String>,
    path: String,
}

/// The origin of a request, such as `https://shop.example:8443`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RequestOrigin {
    pub(super) is_https: bool,
    pub(super) host: String,
}

impl EndpointUrl {
    /// # Errors
    /// Fails if the text has none of the three forms.
    pub(super) fn parse(option: &str, text: &str) -> Result<Self, String> {
        let text = text.trim();
        let wrong =
            || format!("invalid {option} {text:?}: expected a path, a host with a path, or a URL");
        let is_visible = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
        if text.is_empty() || !is_visible || text.starts_with("//") {
            return Err(wrong());
        }
        if text.starts_with('/') {
            return Ok(Self { path: text.to_owned(), ..Self::default() });
        }
        let UrlParts { scheme, authority: host, path_query_fragment: path } = UrlParts::split(text);
        let scheme = match scheme {
            Some(scheme @ ("http" | "https")) => Some(scheme.to_owned()),
            None if !path.contains("://") => None,
            _ => return Err(wrong()),
        };
        if host.is_empty() || host.contains('@') || path.starts_with(['?', '#']) {
            return Err(wrong());
        }
        let path = if path.is_empty() { "/" } else { path };
        Ok(Self { scheme, host: Some(host.to_ascii_lowercase()), path: path.to_owned() })
    }

    /// Like `parse`, but returns `None` for an empty string.
    pub(super) fn parse_optional(option: &str, text: &str) -> Result<Option<Self>, String> {
        if text.trim().is_empty() { Ok(None) } else { Self::parse(option, text).map(Some) }
    }

    /// Returns `true` if a request targets this address.
    pub(super) fn matches(&self, origin: &RequestOrigin, path: &str) -> bool {
        let expected = self.path();
        let is_https = self.scheme.as_ref().map_or(origin.is_https, |scheme| scheme == "https");
        let host = self.host.as_ref().unwrap_or(&origin.host);
        path == expected
            && strip_default_port(is_https, host)
                == strip_default_port(origin.is_https, &origin.host)
    }

    /// Returns the path without the query.
    pub(super) fn path(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }

    /// Returns the absolute URL, resolved against the request's origin.
    pub(super) fn resolve(&self, origin: &RequestOrigin) -> String {
        let scheme = self.scheme.as_deref().unwrap_or(origin.scheme());
        format!("{scheme}://{}{}", self.host.as_ref().unwrap_or(&origin.host), self.path)
    }

    /// Returns `true` if the address is on the request's host.
    pub(super) fn is_same_host(&self, origin: &RequestOrigin) -> bool {
        self.host.as_ref().is_none_or(|host| *host == origin.host)
    }
}

impl RequestOrigin {
    pub(super) fn from_exchange(exchange: &Exchange) -> Self {
        let request = &exchange.request;
        let host = String::from_utf8_lossy(request.authority.raw().as_bytes());
        Self {
            is_https: client_scheme(request, exchange.connection.is_tls()) == "https",
            host: host.trim().to_ascii_lowercase(),
        }
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    /// Resolves a path against this origin. Absolute URLs are returned unchanged.
    pub(super) fn resolve_url(&self, address: &str) -> String {
        match address.starts_with('/') {
            true => format!("{}://{}{address}", self.scheme(), self.host),
            false => address.to_owned(),
        }
    }

    /// Returns the cookie's scope: `domain` if it contains the request's host, otherwise the host.
    /// A client can send any host.
    pub(super) fn cookie_scope<'a>(&'a self, domain: &'a str) -> &'a str {
        let name = self.hostname();
        let below = name.strip_suffix(domain).filter(|_| !domain.is_empty());
        match below.is_some_and(|below| below.is_empty() || below.ends_with('.')) {
            true => domain,
            false => name,
        }
    }

    /// Returns the cookie settings for this host. Drops a `Domain` that does not contain the host,
    /// because browsers would reject the cookie.
    pub(super) fn cookie_settings<'a>(
        &self,
        settings: &'a CookieSettings,
    ) -> Cow<'a, CookieSettings> {
        match self.cookie_scope(&settings.domain) == settings.domain || settings.domain.is_empty() {
            true => Cow::Borrowed(settings),
            false => Cow::Owned(CookieSettings { domain: String::new(), ..settings.clone() }),
        }
    }

    /// Returns the hostname without the port, as cookies use it.
    pub(super) fn hostname(&self) -> &str {
        match self.host.rfind(':') {
            Some(colon) if !self.host[colon..].contains(']') => &self.host[..colon],
            _ => &self.host,
        }
    }
}

/// Strips the scheme's default port.
fn strip_default_port(is_https: bool, host: &str) -> (bool, &str) {
    let port = if is_https { ":443" } else { ":80" };
    (is_https, host.strip_suffix(port).unwrap_or(host))
}

/// Turns any target into a same-origin path to prevent open redirects. Browsers parse `//a` and
/// `/\a` as another host, and send a backslash in a query unescaped.
pub(super) fn same_origin_path(target: &str) -> String {
    let rest = target.trim_start_matches(['/', '\\']);
    match rest.bytes().all(|byte| byte.is_ascii_graphic()) {
        true => format!("/{}", rest.replace('\\', "%5C")),
        false => "/".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn site(text: &str) -> RequestOrigin {
        let (scheme, host) = text.split_once("://").expect("a URL");
        RequestOrigin { is_https: scheme == "https", host: host.to_owned() }
    }

    /// Expects the URL, as seen from a site.
    fn check(address: &str, from: &str, expected: &str) {
        let address = EndpointUrl::parse("redirectUrl", address).expect(address);
        assert_eq!(address.resolve(&site(from)), expected);
        let (to, path) = expected.split_at(expected.rfind('/').expect("a path"));
        assert!(address.matches(&site(to), path) && !address.matches(&site(to), "/x"));
    }

    #[test]
    fn missing_scheme_and_host_default_to_the_request() {
        check("/cback", "http://expl.co", "http://expl.co/cback");
        check("expl.co/cback", "https://scur.co", "https://expl.co/cback");
        check("http://expl.co/cback", "https://scur.co", "http://expl.co/cback");
        check("/cback", "https://expl.co:8443", "https://expl.co:8443/cback");
        for text in ["", "//a/b", "ftp://a/b", "http:///b", "a@b/c", "/a b", "/\\a"] {
            assert!(EndpointUrl::parse("redirectUrl", text).is_err(), "{text}");
        }
    }

    #[test]
    fn default_port_is_ignored_when_matching() {
        let address = EndpointUrl::parse("redirectUrl", "https://a.test/x").expect("an address");
        assert!(address.matches(&site("https://a.test:443"), "/x"));
        assert!(!address.matches(&site("https://a.test:444"), "/x"));
        assert!(!address.matches(&site("http://a.test"), "/x"));
        assert_eq!(
            (site("http://[::1]:80").hostname(), site("http://[::1]").hostname()),
            ("[::1]", "[::1]")
        );
    }

    #[test]
    fn cookie_domain_applies_only_to_its_own_subdomains() {
        let check = |host: &str, expected: &str| {
            assert_eq!(site(&format!("https://{host}")).cookie_scope("a.test"), expected);
        };
        check("a.test", "a.test");
        check("x.y.a.test:8443", "a.test");
        check("evil.test", "evil.test");
        check("evila.test", "evila.test");
        assert_eq!(site("https://x.a.test").cookie_scope(""), "x.a.test");
    }

    #[test]
    fn backslashes_cannot_cause_open_redirect() {
        let check = |target: &str, expected: &str| {
            assert_eq!(same_origin_path(target), expected, "{target}")
        };
        check(r"/files?dir=C:\reports", "/files?dir=C:%5Creports");
        check(r"/\evil.test/", "/evil.test/");
        check(r"/a/..\..//evil.test", "/a/..%5C..//evil.test");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(300))]

        #[test]
        fn arbitrary_targets_cannot_cause_open_redirect(target in r"[/\\a.:@?\n ]{0,20}") {
            let local = same_origin_path(&target);
            prop_assert!(local.starts_with('/') && !local.starts_with("//"));
            prop_assert!(!local.contains(['\\', '\n', ' ']));
        }
    }
}
