//! The certificates that routers need from a local CA.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::{Diagnostic, DiagnosticObjectKind};
use control::local_ca_names::issuing_resolver;
use routing::compile::{CertificateUsage, RuntimeStatus};

use super::x509::{DAY, permits};
use crate::required_domains::{self, RequestedDomains};
use crate::x509_and_csr::{CoveredNames, covers};

#[derive(Default)]
pub(super) struct CertificateRequests {
    /// The sorted names of each certificate.
    pub(super) accepted: BTreeSet<Vec<String>>,
    /// A rejected name does not affect the other names of its router.
    pub(super) rejections: Vec<Diagnostic>,
}

impl CertificateRequests {
    /// Accepts the names that every list of `constraints` permits.
    pub(super) fn collect(
        runtime: &RuntimeStatus,
        resolver: &str,
        constraints: &[&[String]],
        now: u64,
    ) -> Self {
        let covered = names_with_other_certificate(runtime, now);
        let mut requests = Self::default();
        for request in required_domains::unvalidated(runtime, |it| it == resolver) {
            let RequestedDomains { mut names, requester } = request;
            names.retain(|name| !covered.covers(name));
            names.retain(|name| {
                let Some(reason) = rejection_reason(name, constraints) else { return true };
                let message = format!("{requester} requests a certificate for {name:?}: {reason}");
                let finding = Diagnostic::error("certificate-not-ordered", message)
                    .with_hint("correct the name, or give the router another certResolver");
                requests.rejections.push(about_resolver(finding, resolver));
                false
            });
            names.sort();
            if !names.is_empty() {
                requests.accepted.insert(names);
            }
        }
        for name in requests.hostnames_under_top_level_wildcards(runtime) {
            if !covered.covers(&name) && rejection_reason(&name, constraints).is_none() {
                requests.accepted.insert(vec![name]);
            }
        }
        requests.add_ip_fallback();
        requests
    }

    /// Returns the hostnames that rely on a wildcard that clients reject, such as `*.lan`.
    fn hostnames_under_top_level_wildcards(&self, runtime: &RuntimeStatus) -> Vec<String> {
        let names = self.accepted.iter().flatten();
        let wildcards: Vec<String> =
            names.filter(|name| tls::is_top_level_wildcard(name)).cloned().collect();
        if wildcards.is_empty() {
            return Vec::new();
        }
        let requests = required_domains::unvalidated(runtime, |_| true);
        let requested: BTreeSet<String> = requests.into_iter().flat_map(|it| it.names).collect();
        let relies_on_wildcard =
            |name: &&String| covers(&wildcards, name) && !requested.contains(*name);
        CertificateUsage::new(runtime).names().filter(relies_on_wildcard).cloned().collect()
    }

    /// Adds one certificate for all IP addresses. Any client without SNI may get it, so it reveals
    /// no hostname.
    fn add_ip_fallback(&mut self) {
        let names = self.accepted.iter().flatten();
        let addresses: BTreeSet<String> =
            names.filter(|name| name.parse::<IpAddr>().is_ok()).cloned().collect();
        if !addresses.is_empty() {
            self.accepted.insert(Vec::from_iter(addresses));
        }
    }
}

pub(super) fn about_resolver(finding: Diagnostic, resolver: &str) -> Diagnostic {
    finding.with_object((DiagnosticObjectKind::CertificateResolver, &resolver))
}

fn rejection_reason(name: &str, constraints: &[&[String]]) -> Option<String> {
    if !required_domains::is_valid_name(name) {
        return Some("invalid hostname".to_owned());
    }
    let violated = constraints.iter().find(|list| !permits(list, name))?;
    Some(format!("outside the name constraints {}", violated.join(", ")))
}

/// A local certificate must not displace one that more clients may trust, until that one's last day.
fn names_with_other_certificate(runtime: &RuntimeStatus, now: u64) -> CoveredNames {
    let mut covered = CoveredNames::default();
    for certificate in runtime.certificates.iter().flat_map(|store| store.iter()) {
        let info = certificate.info();
        let usable_period = info.not_before..info.not_after - DAY.cast_signed();
        if usable_period.contains(&now.cast_signed()) && issuing_resolver(info).is_none() {
            covered.extend(info.server_names.iter());
        }
    }
    covered
}
