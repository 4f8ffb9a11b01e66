//! The `local` certificate resolver and its name constraints.

use std::fmt;
use std::net::IpAddr;

use util::IpRange;

section! {
    /// Issues certificates from a root that Ferrovia creates in `dataDir`. Not in Traefik.
    pub struct LocalResolver {
        /// Domains, with their subdomains, and IP ranges to which the root is limited. Without it,
        /// the root is valid for all names. Not in Traefik. Example: `[home.arpa, 192.168.0.0/16]`.
        pub name_constraints: Vec<String>,
    }
}

impl LocalResolver {
    /// Returns the constraints in one spelling and order. An invalid entry stays, and permits
    /// nothing.
    pub fn canonical_constraints(&self) -> Vec<String> {
        let canonicalize = |text: &String| match NameConstraint::parse(text) {
            Some(constraint) => constraint.to_string(),
            None => text.clone(),
        };
        let mut constraints: Vec<String> = self.name_constraints.iter().map(canonicalize).collect();
        constraints.sort();
        constraints.dedup();
        constraints
    }
}

/// A permitted subtree (RFC 5280, 4.2.1.10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameConstraint {
    Domain(String),
    Addresses(IpRange),
}

impl NameConstraint {
    /// Parses an ASCII domain, an IP address or a CIDR range.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if let Some(range) = IpRange::parse_strict(text) {
            return Some(Self::Addresses(range));
        }
        let domain = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let is_label = |label: &str| {
            (1..64).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        // A last label without letters is part of a mistyped address.
        let is_named = domain.rsplit('.').next()?.contains(char::is_alphabetic);
        let is_valid = is_named && domain.len() <= 253 && domain.split('.').all(is_label);
        is_valid.then_some(Self::Domain(domain))
    }

    /// Returns `true` if a lowercase hostname, wildcard or IP address is in the subtree.
    pub fn permits(&self, name: &str) -> bool {
        match (self, name.parse::<IpAddr>()) {
            // Clients do not match an IPv4-mapped address with an IPv4 range.
            (Self::Addresses(range), Ok(address)) => {
                address == address.to_canonical() && range.contains(address)
            }
            (Self::Domain(domain), Err(_)) => name
                .strip_suffix(domain.as_str())
                .is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.')),
            _ => false,
        }
    }
}

impl fmt::Display for NameConstraint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Domain(domain) => formatter.write_str(domain),
            Self::Addresses(range) => write!(formatter, "{}/{}", range.first(), range.prefix_len()),
        }
    }
}
