//! Whether clients accept a certificate for a hostname. They are stricter than SNI selection.

use crate::CertificateInfo;
use crate::host_map::{parent_domain, wildcard_parent};

impl CertificateInfo {
    /// Returns `true` if one of the names selects the certificate for a lowercase hostname.
    pub fn matches(&self, hostname: &str) -> bool {
        self.server_names.iter().any(|name| name_matches(name, hostname))
    }

    /// Returns why clients reject the certificate for a lowercase hostname, as a predicate.
    pub fn name_error(&self, hostname: &str) -> Option<String> {
        // Some clients fall back to the common name, but only without alternative names.
        let names = if self.sans.is_empty() { &self.server_names } else { &self.sans };
        let matching = || names.iter().filter(|name| name_matches(name, hostname));
        if matching().any(|name| !is_top_level_wildcard(name)) {
            return None;
        }
        Some(match matching().next() {
            Some(wildcard) => format!("has only the top-level wildcard {wildcard} for {hostname}"),
            None => format!("lacks the subject alternative name {hostname}"),
        })
    }
}

/// Returns `true` for a name such as `*.lan`, which browsers and OpenSSL reject.
pub fn is_top_level_wildcard(name: &str) -> bool {
    wildcard_parent(name).is_some_and(|parent| !parent.contains('.'))
}

fn name_matches(name: &str, hostname: &str) -> bool {
    name.eq_ignore_ascii_case(hostname)
        || wildcard_parent(name)
            .is_some_and(|parent| parent.eq_ignore_ascii_case(parent_domain(hostname)))
}
