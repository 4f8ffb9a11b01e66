//! Validation of `local` certificate resolvers.

use super::Findings;
use crate::static_config::{NameConstraint, StaticConfiguration};

pub(super) fn check(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    for (name, resolver) in &configuration.certificates_resolvers {
        let Some(local) = &resolver.local else { continue };
        let path = format!("certificatesResolvers.{name}");
        if resolver.acme.is_some() || resolver.tailscale.is_some() {
            findings.report_error(&path, "local cannot be used together with acme or tailscale");
        }
        let path = format!("{path}.local.nameConstraints");
        if local.name_constraints.is_empty() && findings.node.get_path(&path).is_some() {
            findings.report_error(&path, "is empty; list names, or remove it to allow all");
        }
        for text in &local.name_constraints {
            if NameConstraint::parse(text).is_none() {
                let message = format!(
                    "{text:?} is neither an ASCII domain such as home.arpa, which includes its \
                     subdomains, nor an IP range such as 192.168.0.0/16"
                );
                findings.report_error(&path, message);
            }
        }
    }
}
