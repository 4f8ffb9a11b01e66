//! Symbolic matcher conditions, which can be compared without a request.
//!
//! The results hold for ordinary requests: those with a path (not `OPTIONS *`) without line breaks,
//! and a host without a trailing dot.

use std::borrow::Cow;

use go_compat::go_regex::{GoRegex, SimplifiedRegex};
use http::HeaderName;
use util::IpRange;
use util::hex;

use crate::go_text::decode_lossy;

/// The condition that a matcher tests.
#[derive(Clone, Debug, PartialEq)]
pub enum Term<'a> {
    /// Always true.
    Anything,
    /// Never true, for the given reason.
    Nothing(&'static str),
    /// Any non-empty host.
    SomeHost,
    /// Exactly this lowercase name.
    Host(Cow<'a, str>),
    /// Any one label under this domain.
    HostBelow(&'a str),
    HostPattern(Pattern<'a>),
    /// The method, in uppercase.
    Method(&'a [u8]),
    /// The routing path.
    Path(Cow<'a, [u8]>),
    PathPrefix(Cow<'a, [u8]>),
    PathPattern(Pattern<'a>),
    Header(&'a HeaderName, &'a [u8]),
    HeaderPattern(&'a HeaderName, Pattern<'a>),
    Query(&'a [u8], &'a [u8]),
    QueryPattern(&'a [u8], Pattern<'a>),
    /// An address in one of these ranges.
    ClientIp(&'a [IpRange]),
    /// An opaque condition.
    Other,
}

/// A regex and its literal structure.
#[derive(Clone, Debug, PartialEq)]
pub struct Pattern<'a> {
    pub regex: &'a GoRegex,
    simplified: SimplifiedRegex,
}

impl<'a> Pattern<'a> {
    pub(crate) fn new(regex: &'a GoRegex) -> Self {
        Self { regex, simplified: regex.simplify() }
    }

    fn is_match(&self, text: &[u8]) -> bool {
        self.regex.is_match(&decode_lossy(text))
    }

    /// Returns `true` if everything that matches the other regex also matches this one.
    fn is_implied_by(&self, other: &Self) -> bool {
        self.regex == other.regex || self.simplified == SimplifiedRegex::Anything
    }

    /// Returns the literal prefix of all matches.
    pub(crate) fn literal_prefix(&self) -> &str {
        match &self.simplified {
            SimplifiedRegex::Anything | SimplifiedRegex::Something => "",
            SimplifiedRegex::Exactly(text)
            | SimplifiedRegex::Beginning(text)
            | SimplifiedRegex::Other { prefix: text } => text,
        }
    }
}

impl<'a> Term<'a> {
    /// Returns the term for a host regex. Hosts are lowercase.
    pub(crate) fn from_host_regex(regex: &'a GoRegex) -> Self {
        if !regex.can_match(is_host_character) {
            return Self::Nothing(INVALID_HOST_REASON);
        }
        let pattern = Pattern::new(regex);
        match pattern.simplified {
            SimplifiedRegex::Anything => Self::Anything,
            SimplifiedRegex::Something => Self::SomeHost,
            SimplifiedRegex::Exactly(name) if !name.is_empty() => Self::Host(name.into()),
            simplified => Self::HostPattern(Pattern { simplified, ..pattern }),
        }
    }

    /// Returns the term for a path prefix.
    pub(crate) fn from_path_prefix(prefix: &'a [u8]) -> Self {
        match (invalid_path_reason(prefix), prefix) {
            (Some(reason), _) => Self::Nothing(reason),
            (None, b"/") => Self::Anything,
            (None, _) => Self::PathPrefix(prefix.into()),
        }
    }

    /// Returns the term for a path regex.
    pub(crate) fn from_path_regex(regex: &'a GoRegex) -> Self {
        if !regex.can_match(|character| !matches!(character, '?' | '#')) {
            return Self::Nothing(QUERY_IN_PATH_REASON);
        }
        let pattern = Pattern::new(regex);
        let lacks_leading_slash = |text: &str| !text.is_empty() && !text.starts_with('/');
        match pattern.simplified {
            SimplifiedRegex::Anything | SimplifiedRegex::Something => Self::Anything,
            SimplifiedRegex::Beginning(path) if path == "/" => Self::Anything,
            SimplifiedRegex::Beginning(path) if path.starts_with('/') => {
                Self::PathPrefix(path.into_bytes().into())
            }
            SimplifiedRegex::Exactly(path) if path.starts_with('/') => {
                Self::Path(path.into_bytes().into())
            }
            SimplifiedRegex::Exactly(_) | SimplifiedRegex::Beginning(_) => {
                Self::Nothing(MISSING_SLASH_REASON)
            }
            SimplifiedRegex::Other { prefix } if lacks_leading_slash(&prefix) => {
                Self::Nothing(MISSING_SLASH_REASON)
            }
            simplified => Self::PathPattern(Pattern { simplified, ..pattern }),
        }
    }

    /// Returns `true` if this term provably implies the other.
    pub(crate) fn implies(&self, other: &Self) -> bool {
        match (self, other) {
            (_, Self::Anything) | (Self::Nothing(_), _) => true,
            (Self::Other, _) | (_, Self::Other | Self::Nothing(_)) => false,
            (one, other) if one == other => true,
            (Self::Host(_) | Self::HostBelow(_) | Self::HostPattern(_), Self::SomeHost) => true,
            (Self::Host(name), Self::HostBelow(parent)) => is_direct_subdomain(name, parent),
            (Self::Host(name), Self::HostPattern(pattern)) => pattern.regex.is_match(name),
            (Self::HostPattern(one), Self::HostPattern(other)) => other.is_implied_by(one),
            (Self::Path(path) | Self::PathPrefix(path), Self::PathPrefix(prefix)) => {
                path.starts_with(prefix)
            }
            (Self::PathPattern(pattern), Self::PathPrefix(prefix)) => {
                pattern.literal_prefix().as_bytes().starts_with(prefix)
            }
            (Self::Path(path), Self::PathPattern(pattern)) => pattern.is_match(path),
            (Self::PathPattern(one), Self::PathPattern(other)) => other.is_implied_by(one),
            (Self::Header(name, value), Self::HeaderPattern(other, pattern)) => {
                name == other && pattern.is_match(value)
            }
            (Self::HeaderPattern(name, one), Self::HeaderPattern(other, pattern)) => {
                name == other && pattern.is_implied_by(one)
            }
            (Self::Query(name, value), Self::QueryPattern(other, pattern)) => {
                name == other && pattern.is_match(value)
            }
            (Self::QueryPattern(name, one), Self::QueryPattern(other, pattern)) => {
                name == other && pattern.is_implied_by(one)
            }
            (Self::ClientIp(ranges), Self::ClientIp(others)) => {
                ranges.iter().all(|range| others.iter().any(|other| other.covers(range)))
            }
            _ => false,
        }
    }

    /// Returns `true` if provably no request satisfies both terms. Headers and query parameters may
    /// have several values.
    pub(crate) fn is_disjoint(&self, other: &Self) -> bool {
        self.excludes_one_way(other) || other.excludes_one_way(self)
    }

    fn excludes_one_way(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Nothing(_), _) => true,
            (Self::Host(name), Self::Host(other)) => name != other,
            (Self::Host(name), Self::HostBelow(parent)) => !is_direct_subdomain(name, parent),
            (Self::Host(name), Self::HostPattern(pattern)) => !pattern.regex.is_match(name),
            (Self::HostBelow(parent), Self::HostBelow(other)) => parent != other,
            (Self::Method(method), Self::Method(other)) => method != other,
            (Self::Path(path), Self::Path(other)) => path != other,
            (Self::Path(path), Self::PathPrefix(prefix)) => !path.starts_with(prefix),
            (Self::Path(path), Self::PathPattern(pattern)) => !pattern.is_match(path),
            (Self::PathPrefix(prefix), Self::PathPrefix(other)) => prefixes_diverge(prefix, other),
            (Self::PathPrefix(prefix), Self::PathPattern(pattern)) => {
                prefixes_diverge(prefix, pattern.literal_prefix().as_bytes())
            }
            (Self::PathPattern(pattern), Self::PathPattern(other)) => prefixes_diverge(
                pattern.literal_prefix().as_bytes(),
                other.literal_prefix().as_bytes(),
            ),
            (Self::ClientIp(ranges), Self::ClientIp(others)) => {
                ranges.iter().all(|range| others.iter().all(|other| !other.overlaps(range)))
            }
            _ => false,
        }
    }
}

/// Returns the reason if no request can have this host.
pub(crate) fn invalid_host_reason(name: &str) -> Option<&'static str> {
    let is_address = name.parse::<std::net::Ipv6Addr>().is_ok();
    let labels = name.strip_prefix("*.").unwrap_or(name);
    if is_address {
        None
    } else if name.contains('/') {
        Some("remove the scheme and path from the host")
    } else if name.starts_with('[') {
        Some("write the address without brackets and port")
    } else if name.contains(':') {
        Some("hosts are compared without their port; remove it")
    } else if name.contains([',', ' ', '|']) {
        Some("Host takes one name; for several, write Host(`a`) || Host(`b`)")
    } else if labels.contains('*') {
        Some("a wildcard must be the whole first label, as in *.example.org")
    } else {
        (!labels.chars().all(is_host_character)).then_some(INVALID_HOST_REASON)
    }
}

/// Returns the reason if no request can have this path or path prefix.
pub(crate) fn invalid_path_reason(path: &[u8]) -> Option<&'static str> {
    if path.iter().any(|byte| matches!(byte, b'?' | b'#')) {
        return Some(QUERY_IN_PATH_REASON);
    }
    let escapes = path.iter().enumerate().filter(|(_, byte)| **byte == b'%');
    escapes.map(|(at, _)| &path[at + 1..]).find_map(|after| {
        let digits = &after[..after.len().min(2)];
        if !digits.iter().all(u8::is_ascii_hexdigit) {
            return Some("write a percent sign as %25");
        }
        // A prefix may end in the middle of an escape.
        let [high, low] = digits else { return None };
        let value = hex::decode_pair(*high, *low)?;
        if !is_reserved(value) {
            return Some("paths are compared after decoding; write the character itself");
        }
        let is_lower = digits.iter().any(u8::is_ascii_lowercase);
        is_lower.then_some("write percent escapes in uppercase, as in %2F")
    })
}

/// Returns `true` for a character whose escape stays in a routing path: those of RFC 3986 section
/// 2.2, and the percent sign itself.
#[inline]
pub fn is_reserved(byte: u8) -> bool {
    b":/?#[]@!$&'()*+,;=%".contains(&byte)
}

/// Returns `true` for characters allowed in a host. The colon is for IPv6 addresses.
pub fn is_host_character(character: char) -> bool {
    character.is_ascii_lowercase()
        || character.is_ascii_digit()
        || "-._~!$&'()+;=%:".contains(character)
}

fn is_direct_subdomain(name: &str, parent: &str) -> bool {
    name.split_once('.').is_some_and(|(_, tail)| tail == parent)
}

fn prefixes_diverge(one: &[u8], other: &[u8]) -> bool {
    !one.starts_with(other) && !other.starts_with(one)
}

const INVALID_HOST_REASON: &str =
    "no valid hostname can match; hostnames are compared in lowercase";
const MISSING_SLASH_REASON: &str = "paths start with a slash";
const QUERY_IN_PATH_REASON: &str =
    "a path never contains \"?\" or \"#\"; use Query to match the query string";
