//! Reads the rules that the site form writes.

use std::fmt;

use serde::Serialize;

/// The hostnames of a site, and its path prefix, which may be empty.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SiteAddress {
    /// Never empty. `*` stands for the default site.
    pub hostnames: Vec<String>,
    pub path: String,
}

impl SiteAddress {
    /// Names the site by one of its hostnames, without its path, which may be a webhook's secret.
    pub fn public_name(&self, hostname: &str) -> String {
        let name = if hostname == "*" { DEFAULT_SITE } else { hostname };
        if self.path.is_empty() { name.to_owned() } else { format!("a part of {name}") }
    }

    /// Returns `None` if the rule has any other condition.
    pub(super) fn parse(rule: &str) -> Option<Self> {
        let mut hostnames = arguments(rule);
        let has_path = shape(rule).ends_with("PathPrefix()");
        let path = if has_path { hostnames.pop()? } else { "" };
        let any = vec!["Host()"; hostnames.len()].join("||");
        let expected = match (hostnames.len(), has_path) {
            (0, _) => return None,
            (_, false) => any,
            (1, true) => format!("{any}&&PathPrefix()"),
            (_, true) => format!("({any})&&PathPrefix()"),
        };
        let hostnames = hostnames.into_iter().map(str::to_lowercase).collect();
        (shape(rule) == expected).then(|| Self { hostnames, path: path.to_owned() })
    }

    /// Reads the rule of a path that the form can write. Only that of a top-level router has
    /// hostnames.
    pub(super) fn parse_path(rule: &str) -> Option<Self> {
        let path = arguments(rule).into_iter().nth_back(1)?;
        if path.contains(|it: char| it.is_whitespace() || "?#*\\,;{}%".contains(it)) {
            return None;
        }
        let condition = format!("Path(`{path}`) || PathPrefix(`{path}/`)");
        if rule == condition {
            return Some(Self { hostnames: Vec::new(), path: path.to_owned() });
        }
        let hosts = rule.strip_suffix(&format!("({condition})"))?;
        Self::parse(&format!("{hosts}PathPrefix(`{path}`)"))
    }
}

/// Names the site by its first hostname.
impl fmt::Display for SiteAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.hostnames.first().map_or("", String::as_str), self.path.as_str()) {
            ("*", "") => formatter.write_str(DEFAULT_SITE),
            (hostname, path) => write!(formatter, "{hostname}{path}"),
        }
    }
}

/// Returns the texts in backticks.
pub(super) fn arguments(rule: &str) -> Vec<&str> {
    rule.split('`').skip(1).step_by(2).collect()
}

/// Returns a rule without its arguments and whitespace.
fn shape(rule: &str) -> String {
    rule.split('`').step_by(2).flat_map(str::split_whitespace).collect()
}

const DEFAULT_SITE: &str = "the default site";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hostnames_with_an_optional_prefix_are_an_address() {
        let name = |rule| SiteAddress::parse(rule).map(|it| it.to_string());
        assert_eq!(name("Host(`A.test`)||Host(`b.test`)").as_deref(), Some("a.test"));
        assert_eq!(name("(Host(`a`) || Host(`b`)) && PathPrefix(`/c`)").as_deref(), Some("a/c"));
        assert_eq!(name("Host(`*`)").as_deref(), Some("the default site"));
        for rule in
            ["", "PathPrefix(`/`)", "!Host(`a`)", "Host(`a`) || Host(`b`) && PathPrefix(`/c`)"]
        {
            assert_eq!(name(rule), None, "{rule}");
        }
    }

    #[test]
    fn random_rules_are_read_without_a_panic() {
        let pieces = ["Host(", "Path(", "PathPrefix(", "`", "/ü", ")", "(", " || ", " && "];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let piece = |_| pieces[random.usize(..pieces.len())];
            let rule: String = (0..12).map(piece).collect();
            let address = SiteAddress::parse(&rule);
            assert!(address.is_none_or(|it| !it.hostnames.is_empty()), "{rule}");
            let path = SiteAddress::parse_path(&rule);
            assert!(path.is_none_or(|it| rule.contains(&it.path)), "{rule}");
        }
    }
}
