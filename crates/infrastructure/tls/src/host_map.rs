//! hot path
//!
//! Hostname normalization, and lookup by exact name or wildcard.

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::IpAddr;

/// Normalizes a name for comparison: lowercase, no trailing dot. Allocates only for names with
/// uppercase letters, which browsers do not send.
pub(crate) fn canonical_name(name: &str) -> Cow<'_, str> {
    let name = name.trim_end_matches('.');
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(name.to_ascii_lowercase())
    } else {
        Cow::Borrowed(name)
    }
}

/// Parses a reverse DNS name into its address. CAs send that name as SNI to validate an IP address
/// (RFC 8738, 6).
pub(crate) fn parse_reverse_dns_name(name: &str) -> Option<IpAddr> {
    if let Some(numbers) = name.strip_suffix(".in-addr.arpa") {
        let numbers: Vec<&str> = numbers.rsplit('.').collect();
        return numbers.join(".").parse().ok().map(IpAddr::V4);
    }
    let digits = name.strip_suffix(".ip6.arpa")?;
    let digits =
        digits.rsplit('.').map(|digit| u128::from_str_radix(digit, 16).ok().filter(|it| *it < 16));
    let digits = digits.collect::<Option<Vec<u128>>>().filter(|digits| digits.len() == 32)?;
    let number = digits.into_iter().fold(0, |number, digit| number << 4 | digit);
    Some(IpAddr::V6(number.into()))
}

/// Returns a canonical name without its first label. It is empty for single-label names, which `*`
/// matches.
pub(crate) fn parent_domain(name: &str) -> &str {
    name.split_once('.').map_or("", |(_, parent)| parent)
}

/// Returns the parent domain of a wildcard.
pub(crate) fn wildcard_parent(name: &str) -> Option<&str> {
    if name == "*" { Some("") } else { name.strip_prefix("*.") }
}

/// A map keyed by `host`, `*.host`, `**.host` and `*`. The most specific match wins.
pub(crate) struct HostMap<T> {
    exact: HashMap<Box<str>, T>,
    wildcards: HashMap<Box<str>, T>,
    /// `**.` entries, which match any number of labels.
    deep_wildcards: HashMap<Box<str>, T>,
    catch_all: Option<T>,
}

impl<T> HostMap<T> {
    /// Builds the map. The first value for a host wins.
    pub(crate) fn new<H: AsRef<str>>(hosts: impl IntoIterator<Item = (H, T)>) -> Self {
        let (exact, wildcards, deep_wildcards) = Default::default();
        let mut all = Self { exact, wildcards, deep_wildcards, catch_all: None };
        let hosts = hosts.into_iter();
        all.exact.reserve(hosts.size_hint().0);
        for (host, value) in hosts {
            let host = canonical_name(host.as_ref());
            if let Some(parent) = host.strip_prefix("**.") {
                all.deep_wildcards.entry(parent.into()).or_insert(value);
                continue;
            }
            match wildcard_parent(&host) {
                // Unlike in certificates, `*` in a rule matches every name, and connections without
                // SNI.
                Some("") => {
                    all.catch_all.get_or_insert(value);
                }
                Some(parent) => {
                    all.wildcards.entry(parent.into()).or_insert(value);
                }
                None => {
                    all.exact.entry(host.into()).or_insert(value);
                }
            }
        }
        all
    }

    /// Returns the names that have their own value, with wildcards as `*.host`.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        let exact = self.exact.keys().map(ToString::to_string);
        let parents = self.wildcards.keys().chain(self.deep_wildcards.keys());
        exact.chain(parents.map(|parent| format!("*.{parent}")))
    }

    /// Finds the value for a canonical name, or for connections without SNI.
    pub(crate) fn find(&self, name: Option<&str>) -> Option<&T> {
        name.and_then(|name| self.find_specific(name)).or(self.catch_all.as_ref())
    }

    /// Finds the value for a canonical name by exact or wildcard match, ignoring `*`.
    pub(crate) fn find_specific(&self, name: &str) -> Option<&T> {
        self.exact.get(name).or_else(|| {
            let parent = parent_domain(name);
            let own = if parent.is_empty() { None } else { self.wildcards.get(parent) };
            own.or_else(|| self.find_deep_wildcard(parent))
        })
    }

    fn find_deep_wildcard(&self, mut parent: &str) -> Option<&T> {
        if self.deep_wildcards.is_empty() {
            return None;
        }
        while !parent.is_empty() {
            if let Some(value) = self.deep_wildcards.get(parent) {
                return Some(value);
            }
            parent = self::parent_domain(parent);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: Option<&str>, expected: Option<&str>) {
        let hosts = HostMap::new([
            ("a.example.org", "exact"),
            ("a.example.org", "second"),
            ("*.Example.org.", "wildcard"),
        ]);
        let name = name.map(canonical_name);
        assert_eq!(hosts.find(name.as_deref()).copied(), expected);
    }

    #[test]
    fn first_exact_match_wins_over_wildcard_and_duplicates() {
        check(Some("A.example.org."), Some("exact"));
    }

    #[test]
    fn wildcard_matches_exactly_one_label() {
        check(Some("b.example.org"), Some("wildcard"));
        check(Some("b.b.example.org"), None);
        check(Some("example.org"), None);
        check(Some("org"), None);
    }

    #[test]
    fn double_wildcard_matches_one_or_more_labels() {
        let hosts = HostMap::new([("**.a.b", 1), ("*.x.a.b", 2), ("**.y.a.b", 3), ("*", 4)]);
        let find = |name| hosts.find(Some(name)).copied();
        assert_eq!([find("c.a.b"), find("d.c.a.b"), find("a.b")], [Some(1), Some(1), Some(4)]);
        assert_eq!([find("c.x.a.b"), find("d.c.x.a.b")], [Some(2), Some(1)]);
        assert_eq!([find("c.y.a.b"), find("y.a.b")], [Some(3), Some(1)]);
    }

    #[test]
    fn reverse_dns_names_parse_to_ip_addresses() {
        let zeros = "0.".repeat(23);
        for (name, expected) in [
            ("1.2.0.192.in-addr.arpa", Some("192.0.2.1")),
            (&format!("1.{zeros}8.b.d.0.1.0.0.2.ip6.arpa"), Some("2001:db8::1")),
            ("2.0.192.in-addr.arpa", None),
            ("1.0.0.2.ip6.arpa", None),
            ("a.example.org", None),
        ] {
            let expected = expected.map(|address| address.parse().expect("an address"));
            assert_eq!(parse_reverse_dns_name(name), expected, "{name}");
        }
    }

    #[test]
    fn catch_all_matches_any_or_missing_server_name() {
        let hosts = HostMap::new([("*", 1), ("a.b", 2)]);
        assert_eq!(hosts.find(None), Some(&1));
        assert_eq!(hosts.find(Some("x.y.z")), Some(&1));
        assert_eq!(hosts.find(Some("a.b")), Some(&2));
    }
}
