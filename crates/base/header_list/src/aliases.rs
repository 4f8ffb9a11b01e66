//! hot path: spellings that upstreams cannot tell apart, and the headers that only proxies may send.

use http::header::HeaderName;

use crate::HeaderList;

/// Returns `true` if upstreams may treat both names as the same. CGI, WSGI and PHP map `x-user` and
/// `x_user` to `X_USER`, and some also `x.user` or `x+user`.
#[inline]
pub fn is_alias(one: impl AsRef<[u8]>, other: impl AsRef<[u8]>) -> bool {
    let fold = |byte: &u8| match byte.is_ascii_alphanumeric() {
        true => byte.to_ascii_lowercase(),
        false => b'-',
    };
    let (one, other) = (one.as_ref(), other.as_ref());
    // Many names begin alike, such as `X-Forwarded-Host` and `-Port`, so this starts at the end.
    one.len() == other.len() && one.iter().rev().map(fold).eq(other.iter().rev().map(fold))
}

/// Returns the usual spelling of a header that only Ferrovia and trusted peers may set, if `name` is
/// one or an alias of one.
#[inline]
pub fn find_managed_header(name: &[u8]) -> Option<&'static str> {
    // Most headers pay only for this check.
    if !matches!(name.first(), Some(b'x' | b'X' | b'f' | b'F')) {
        return None;
    }
    MANAGED_HEADERS.iter().copied().find(|managed| is_alias(managed, name))
}

impl HeaderList {
    /// Removes the other spellings of a name, except those for which `is_kept` returns `true`.
    #[inline]
    pub fn remove_aliases(&mut self, name: &HeaderName, is_kept: impl Fn(&HeaderName) -> bool) {
        // Aliases share a bit of the filter, unless they can differ in their last two bytes.
        let end = name.as_str().as_bytes().last_chunk::<2>();
        if self.may_contain(name)
            || !end.is_some_and(|end| end.iter().all(u8::is_ascii_alphanumeric))
        {
            self.retain(|other, _| !is_alias(other, name) || other == name || is_kept(other));
        }
    }
}

static MANAGED_HEADERS: [&str; 18] = [
    "forwarded",
    "front-end-https",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-method",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-forwarded-protocol",
    "x-forwarded-scheme",
    "x-forwarded-server",
    "x-forwarded-ssl",
    "x-forwarded-tls-client-cert",
    "x-forwarded-tls-client-cert-info",
    "x-forwarded-uri",
    "x-real-ip",
    "x-scheme",
    "x-url-scheme",
];

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn check_removal(name: &'static str, removed: &[&str], kept: &[&str]) {
        for candidate in removed.iter().chain(kept) {
            let mut headers = HeaderList::new();
            let header: HeaderName = candidate.parse().expect("a name");
            headers.append(header, HeaderValue::from_static(""));
            headers.remove_aliases(&HeaderName::from_static(name), |_| false);
            assert_eq!(headers.is_empty(), removed.contains(candidate), "{candidate} for {name}");
        }
    }

    #[test]
    fn aliases_differ_only_in_their_separators() {
        let aliases = ["Remote_User", "remote.user", "remote+user"];
        check_removal("remote-user", &aliases, &["Remote-User", "Remote_Users", "Remote1User"]);
        check_removal("x-a", &["X_A", "x.a"], &["x_b"]);
        check_removal("x_tenant", &["X-Tenant"], &["X_Tenant"]);
    }

    #[test]
    fn managed_headers_are_found_in_any_spelling() {
        let check =
            |name: &str, expected| assert_eq!(find_managed_header(name.as_bytes()), expected);
        check("X_Forwarded_Proto", Some("x-forwarded-proto"));
        check("X.Real.Ip", Some("x-real-ip"));
        check("Forwarded", Some("forwarded"));
        check("X-Forwarded-User", None);
    }
}
