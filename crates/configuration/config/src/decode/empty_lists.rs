//! Sections that `[]` does not enable.
//!
//! Some generators write `[]` for an empty section, and others for an unused one. It enables the
//! section, as in Traefik, unless that would only make its object invalid. It never enables
//! Ferrovia's own access control.
//!
//! This file has the cases that one mapping shows. `load_static/empty_lists.rs` has those of the
//! whole static configuration, and the control plane those of services that depend on others.

use super::CODE_EMPTY_KEY;
use super::leniency::is_own_access_control;
use crate::diagnostic::Diagnostic;

/// Returns the warning for an ignored `[]`.
pub fn ignored_warning(path: &str, reason: &str) -> Diagnostic {
    Diagnostic::warning(CODE_EMPTY_KEY, format!("is empty and is ignored: {reason}"))
        .with_key_path(path)
        .with_hint("remove the key")
}

/// Returns why `field` cannot be enabled without options. `siblings` are the other fields that are
/// set. All names are serde names.
pub(super) fn find_obstacle<'a>(
    type_name: &str,
    field: &str,
    mut siblings: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let rivals: &[&str] = match (type_name, field) {
        (_, "spiffe") => return Some("SPIFFE is not supported".to_owned()),
        ("Acme", "dnsChallenge") | ("Metrics", "influxDB2") => {
            return Some("it cannot work without options".to_owned());
        }
        ("Middleware", kind) if is_own_access_control(kind) => {
            return Some(format!("it protects nothing; write `{kind}: {{}}` to enable it"));
        }
        ("Middleware" | "TcpSticky", _) => return siblings.next().map(conflict),
        ("Sablier", _) => &["dynamic", "blocking", "poke"],
        ("TcpServerHealthCheck", "http") => &["send", "expect", "steps"],
        ("HealthCheckStep", "http") => &["send", "sendLine", "sendHex"],
        _ => return None,
    };
    siblings.find(|sibling| rivals.contains(sibling)).map(conflict)
}

fn conflict(sibling: &str) -> String {
    format!("it cannot be combined with {sibling}")
}
