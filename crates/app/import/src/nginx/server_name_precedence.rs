//! Orders servers by nginx's `server_name` precedence: exact names, `*.example.org`,
//! `www.example.*`, regexes, then the default server.

use std::cmp::Reverse;
use std::collections::HashMap;

use util::CompactSort;

use crate::condition::Condition;
use crate::nginx::regex_syntax::{allow_trailing_dot, to_go_regex, wildcard_to_regex};

/// One entry of `server_name`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ServerName {
    Exact(String),
    /// `*.example.org`, without the leading `*.`.
    Below(String),
    /// `www.example.*`, without the trailing `.*`.
    Before(String),
    /// A regex and its position in the file.
    Pattern(String, usize),
}

/// The precedence of a name, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NameRank {
    Exact,
    Below(Reverse<usize>),
    Before(Reverse<usize>),
    Pattern(usize),
    /// For all other names.
    Default,
}

/// A server's match for some of its names, or for all names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServerMatch {
    pub(super) server_index: usize,
    pub(super) rank: NameRank,
    pub(super) names: Vec<ServerName>,
}

impl ServerName {
    /// Parses a name. Placeholders such as `_` match no request.
    pub(super) fn parse(text: &str, position: usize) -> Vec<Self> {
        if let Some(pattern) = text.strip_prefix('~') {
            // Lowercasing would turn `\S` into `\s`.
            let flags = if pattern.contains(char::is_uppercase) { "(?i)" } else { "" };
            return vec![Self::Pattern(format!("{flags}{pattern}"), position)];
        }
        let text = text.to_lowercase();
        if let Some(name) = text.strip_prefix("*.") {
            return vec![Self::Below(name.to_owned())];
        }
        if let Some(name) = text.strip_suffix(".*") {
            return vec![Self::Before(name.to_owned())];
        }
        if let Some(name) = text.strip_prefix('.') {
            return vec![Self::Exact(name.to_owned()), Self::Below(name.to_owned())];
        }
        let is_name = |c: char| c.is_ascii_alphanumeric() || !c.is_ascii();
        if text.is_empty() || text.contains(is_name) { vec![Self::Exact(text)] } else { Vec::new() }
    }

    pub(super) fn rank(&self) -> NameRank {
        match self {
            Self::Exact(_) => NameRank::Exact,
            Self::Below(name) => NameRank::Below(Reverse(name.len())),
            Self::Before(name) => NameRank::Before(Reverse(name.len())),
            Self::Pattern(_, place) => NameRank::Pattern(*place),
        }
    }

    /// Returns the host condition, or `None` if the regex is not supported.
    pub(super) fn condition(&self) -> Option<Condition> {
        Some(match self {
            // Requests without a host.
            Self::Exact(name) if name.is_empty() => {
                Condition::from_matcher("HostRegexp", ".").negate()
            }
            Self::Exact(name) => Condition::host(name),
            Self::Below(name) => {
                Condition::from_matcher("HostRegexp", wildcard_to_regex(&format!("*.{name}")))
            }
            Self::Before(name) => {
                Condition::from_matcher("HostRegexp", wildcard_to_regex(&format!("{name}.*")))
            }
            Self::Pattern(pattern, _) => {
                Condition::from_matcher("HostRegexp", allow_trailing_dot(&to_go_regex(pattern)?))
            }
        })
    }

    /// Returns `true` if a request could match both names.
    fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Exact(one), Self::Exact(other)) => one == other,
            (Self::Exact(name), pattern) | (pattern, Self::Exact(name)) => match pattern {
                Self::Below(end) => name.strip_suffix(&**end).is_some_and(|it| it.ends_with('.')),
                Self::Before(start) => {
                    name.strip_prefix(&**start).is_some_and(|it| it.starts_with('.'))
                }
                Self::Pattern(pattern, _) => to_go_regex(pattern)
                    .and_then(|pattern| go_compat::go_regex::GoRegex::new(&pattern).ok())
                    .is_none_or(|pattern| pattern.is_match(name)),
                Self::Exact(_) => false,
            },
            (Self::Below(one), Self::Below(other)) => {
                one.ends_with(&**other) || other.ends_with(&**one)
            }
            _ => true,
        }
    }
}

/// Sorts the servers of an address into nginx's match order. A server appears only once if that is
/// equivalent.
pub(super) fn rank_servers(
    servers: &[(usize, Vec<ServerName>)],
    default: usize,
) -> Vec<ServerMatch> {
    let mut claims = Vec::new();
    // Names that can cover other names. Regexes and trailing wildcards are rare.
    let mut below: HashMap<&str, Vec<usize>> = HashMap::new();
    let mut open: Vec<(usize, &ServerName)> = Vec::new();
    for (server, names) in servers {
        for name in names {
            match name {
                ServerName::Exact(_) => {}
                ServerName::Below(end) => below.entry(end).or_default().push(*server),
                ServerName::Before(_) | ServerName::Pattern(..) => open.push((*server, name)),
            }
        }
    }
    for (server, names) in servers {
        let is_default = *server == default;
        let mut ranks: Vec<NameRank> = names.iter().map(ServerName::rank).collect();
        ranks.extend(is_default.then_some(NameRank::Default));
        let Some(last) = ranks.iter().max().copied() else { continue };
        // Another server may take some of the names before this server's lowest rank, or at
        // that rank from an earlier place in the file.
        let is_between = |name: &ServerName, other: &ServerName| {
            name.rank() < other.rank() && other.rank() <= last && name.overlaps(other)
        };
        let has_between = |name: &ServerName| {
            let ends = match name {
                ServerName::Exact(text) | ServerName::Below(text) => text.as_str(),
                ServerName::Before(_) | ServerName::Pattern(..) => "",
            };
            let ends = ends.match_indices('.').map(|(at, _)| &ends[at + 1..]);
            let mut wider = ends.filter(|end| {
                below.get(end).is_some_and(|all| all.iter().any(|other| other != server))
            });
            wider.any(|end| is_between(name, &ServerName::Below(end.to_owned())))
                || open.iter().any(|(other, it)| other != server && is_between(name, it))
        };
        let is_one = ranks.iter().all(|rank| *rank == last);
        if is_one || !names.iter().any(has_between) {
            let names = if is_default { Vec::new() } else { names.clone() };
            claims.push(ServerMatch { server_index: *server, rank: last, names });
            continue;
        }
        ranks.sort_unstable();
        ranks.dedup();
        for rank in ranks {
            let names: Vec<ServerName> =
                names.iter().filter(|name| name.rank() == rank).cloned().collect();
            claims.push(ServerMatch { server_index: *server, rank, names });
        }
    }
    claims.compact_sort_by_key(|claim| claim.rank);
    claims
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(servers: &[&str], expected: &[(usize, &str)]) {
        let names = |text: &&str| {
            let words = text.split_whitespace();
            words.flat_map(|word| ServerName::parse(word, 0)).collect::<Vec<_>>()
        };
        let servers: Vec<_> = servers.iter().map(names).enumerate().collect();
        let found = rank_servers(&servers, 0);
        let shown = found.iter().map(|claim| {
            let conditions = claim.names.iter().filter_map(ServerName::condition);
            let condition = match claim.rank {
                NameRank::Default => "all".to_owned(),
                _ => Condition::any(conditions).to_rule(crate::condition::RuleProtocol::Http),
            };
            (claim.server_index, condition)
        });
        let expected: Vec<_> =
            expected.iter().map(|(server, rule)| (*server, (*rule).to_owned())).collect();
        assert_eq!(shown.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn exact_name_precedes_a_wildcard_as_long_as_that_of_its_own_server() {
        check(
            &["_", "*.a.com", "x.a.com *.a.org"],
            &[
                (2, "Host(`x.a.com`)"),
                (1, r"HostRegexp(`^.+\.a\.com\.?$`)"),
                (2, r"HostRegexp(`^.+\.a\.org\.?$`)"),
                (0, "all"),
            ],
        );
    }

    #[test]
    fn exact_names_precede_wildcards_and_the_default_server() {
        check(
            &["a.org", "b.org www.b.org"],
            &[(1, "Host(`b.org`) || Host(`www.b.org`)"), (0, "all")],
        );
        check(
            &["_", "*.org", "a.org"],
            &[(2, "Host(`a.org`)"), (1, r"HostRegexp(`^.+\.org\.?$`)"), (0, "all")],
        );
        check(
            &["a.org", "*.org"],
            &[(0, "Host(`a.org`)"), (1, r"HostRegexp(`^.+\.org\.?$`)"), (0, "all")],
        );
        check(
            &["_", ".a.org"],
            &[(1, r"Host(`a.org`) || HostRegexp(`^.+\.a\.org\.?$`)"), (0, "all")],
        );
    }
}
