//! Lints for expired, expiring and unused certificates, and for hostnames without one.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use config::Cause;
use config::decode_dynamic::ConfigObjectKind;
use config::static_config::Cluster;
use config::suggest;
use routing::compile::{CertificateUsage, ObjectStatus, RouterInfo};
use routing::provider_of;
use tls::{Certificate, CertificateInfo, CertificateStore};

use super::{INGRESS_NGINX, Linter, is_user_defined, router_id};
use crate::aggregate::{DEFAULT_TLS_NAME, ObjectId};
use crate::local_ca_names;

impl Linter<'_> {
    pub(super) fn check_certificates(&mut self) {
        let Some(certificates) = self.runtime.certificates.clone() else { return };
        let mut positions: Vec<(usize, &Arc<Certificate>)> =
            certificates.iter_with_positions().collect();
        // The resolver deletes the certificate of a removed site once it has expired.
        let usage = LazyCell::new(|| CertificateUsage::new(self.runtime));
        positions.retain(|(position, certificate)| {
            let origin = self.merged.certificate_origins.get(*position);
            origin.is_none_or(|(provider, _)| {
                !matches!(&**provider, "acme" | local_ca_names::PROVIDER)
            }) || usage.includes_any(&certificate.info().server_names)
        });
        drop(usage);
        for (position, certificate) in &positions {
            self.check_validity(certificate.info(), Some(*position));
            if let Some(issuer) = certificate.missing_issuer() {
                let names = certificate.info().server_names.join(", ");
                let message = format!(
                    "the certificate chain for {names} is missing the intermediate {issuer}"
                );
                let hint =
                    "append it to the certificate file; many clients reject an incomplete chain";
                self.report_certificate(
                    "certificate-without-issuer",
                    Some(*position),
                    message,
                    hint,
                );
            }
        }
        let default = certificates.configured_default();
        if let Some(default) = default
            && !positions.iter().any(|(_, certificate)| Arc::ptr_eq(certificate, default))
        {
            self.check_validity(default.info(), None);
        }
        let Some(hosts) = self.check_hostnames(&certificates).filter(|_| self.is_config_complete())
        else {
            return;
        };
        let mut seen = BTreeSet::new();
        for (position, certificate) in positions {
            let names = &certificate.info().server_names;
            // Certificates with duplicate names are reported elsewhere.
            if seen.insert(names)
                && !is_from_local_ca(certificate)
                && !names.iter().any(|name| hosts.matches(name))
            {
                let message =
                    format!("unused certificate: no TLS router matches {}", names.join(", "));
                let hint = "remove it, or enable tls on the router that needs it";
                self.report_certificate("unused-certificate", Some(position), message, hint);
            }
        }
    }

    fn check_validity(&mut self, info: &CertificateInfo, position: Option<usize>) {
        let left = info.not_after - self.now;
        let lifetime = info.not_after - info.not_before;
        let names = info.server_names.join(", ");
        let renew = "renew it; certificate files are reloaded automatically";
        if left < 0 {
            let message =
                format!("the certificate for {names} expired {} ago", format_duration(-left));
            self.report_certificate("certificate-expired", position, message, renew);
            let cause = Cause::Certificate { domains: info.server_names.to_vec() };
            self.set_last_cause("certificate-expired", cause);
        } else if info.not_before > self.now {
            let message = format!(
                "the certificate for {names} is not valid for another {}",
                format_duration(info.not_before - self.now)
            );
            let hint = "wait, or correct the system clock";
            self.report_certificate("certificate-not-valid-yet", position, message, hint);
        } else if left < (lifetime / 6).min(EXPIRY_WARNING_SECS) {
            let message =
                format!("the certificate for {names} expires in {}", format_duration(left));
            self.report_certificate("certificate-expires-soon", position, message, renew);
            let cause = Cause::Certificate { domains: info.server_names.to_vec() };
            self.set_last_cause("certificate-expires-soon", cause);
        }
    }

    fn report_certificate(
        &mut self,
        code: &'static str,
        position: Option<usize>,
        message: String,
        hint: &str,
    ) {
        let Some(position) = position else {
            let id = ObjectId::new(ConfigObjectKind::TlsStore, DEFAULT_TLS_NAME);
            return self.report(code, &id, "defaultCertificate", message, hint);
        };
        let merged = self.merged;
        let (name, place) = self.locations.locate_certificate(merged, position);
        self.report_at(code, name, |_| place, message, hint);
    }

    /// Returns `true` if a missing certificate is worth reporting. An Ingress without TLS is meant
    /// for plain HTTP, but it gets TLS routers if the entry point enables TLS, and always with
    /// ingress-nginx.
    fn expects_certificate(&self, name: &str, info: &RouterInfo) -> bool {
        let written = ObjectId::new(ConfigObjectKind::Router, self.merged.configured_name(name));
        match provider_of(name) {
            "kubernetes" => {
                let router = self.locations.configured_router(&written);
                router.map_or(info.router.tls.is_some(), |it| it.tls.is_some())
            }
            provider => provider != INGRESS_NGINX,
        }
    }

    /// Reports hostnames without a certificate. Returns the hostnames served over TLS, or `None` if
    /// any hostname may be.
    fn check_hostnames(&mut self, certificates: &CertificateStore) -> Option<TlsHostnames> {
        let mut hosts = TlsHostnames::default();
        let mut is_any = self.merged.configuration.tcp.routers.values().any(|r| r.tls.is_some());
        let default = certificates.configured_default();
        let mut missing = BTreeSet::new();
        for (name, info) in &self.runtime.routers {
            self.check_resolver(name, info);
            if !info.router.parent_refs.is_empty() || !serves_tls(info) {
                continue;
            }
            let Some(names) = info.rule.as_ref().and_then(|rule| rule.matched_hostnames()) else {
                is_any = true;
                continue;
            };
            for host in names {
                let is_in_default =
                    || default.is_some_and(|default| covers_host(default.info(), &host));
                let is_missing = !host.starts_with("*.")
                    && certificates.find(&host).is_none()
                    && !is_in_default();
                if is_missing
                    && is_user_defined(name)
                    && !uses_resolver(info)
                    && self.expects_certificate(name, info)
                {
                    missing.insert((self.merged.configured_name(name), host.clone()));
                }
                hosts.add(host);
            }
        }
        self.report_missing_certificates(&missing, default.is_some());
        (!is_any).then_some(hosts)
    }

    /// Reports a router that refers to an unknown certificate resolver.
    fn check_resolver(&mut self, name: &str, info: &RouterInfo) {
        let Some(tls) = info.router.tls.as_ref().filter(|tls| !tls.cert_resolver.is_empty()) else {
            return;
        };
        // A data node uses the resolvers of its control nodes.
        if self.static_configuration.cluster.as_ref().is_some_and(Cluster::is_data_node) {
            return;
        }
        let known = &self.static_configuration.certificates_resolvers;
        if !known.contains_key(&tls.cert_resolver) {
            let names = known.keys().map(String::as_str);
            let message = format!("there is no certificate resolver {:?}", tls.cert_resolver);
            let hint = match suggest::nearest(&tls.cert_resolver, names) {
                Some(nearest) => format!("did you mean {nearest:?}?"),
                None => {
                    "define it under certificatesResolvers in the static configuration".to_owned()
                }
            };
            let name = self.merged.configured_name(name);
            self.report(
                "unknown-certificate-resolver",
                &router_id(name),
                "tls.certResolver",
                message,
                &hint,
            );
        }
    }

    fn report_missing_certificates(
        &mut self,
        missing: &BTreeSet<(&str, String)>,
        has_default: bool,
    ) {
        let instead = if has_default {
            "get the default certificate, which does not cover this hostname"
        } else {
            "get a self-signed certificate, which browsers reject"
        };
        for (name, host) in missing {
            let message = format!("no certificate matches {host}: clients {instead}");
            let hint = "add one to tls.certificates, or set tls.certResolver on the router";
            self.report("host-without-certificate", &router_id(name), "rule", message, hint);
        }
    }
}

/// The hostnames served over TLS.
#[derive(Default)]
struct TlsHostnames {
    exact: HashSet<String>,
    /// The parent domains of the exact and wildcard hostnames.
    parents: HashSet<String>,
    wildcards: HashSet<String>,
}

impl TlsHostnames {
    fn add(&mut self, host: String) {
        if let Some((first, parent)) = host.split_once('.') {
            self.parents.insert(parent.to_owned());
            if first == "*" {
                self.wildcards.insert(parent.to_owned());
                return;
            }
        }
        self.exact.insert(host);
    }

    /// Returns `true` if a certificate name matches one of the hostnames.
    fn matches(&self, name: &str) -> bool {
        match name.split_once('.') {
            Some(("*", parent)) => self.parents.contains(parent),
            Some((_, parent)) => self.exact.contains(name) || self.wildcards.contains(parent),
            None => self.exact.contains(name),
        }
    }
}

fn is_from_local_ca(certificate: &Certificate) -> bool {
    local_ca_names::issuing_resolver(certificate.info()).is_some()
}

fn serves_tls(info: &RouterInfo) -> bool {
    info.status != ObjectStatus::Disabled && info.router.tls.is_some()
}

/// Returns `true` if the router uses a certificate resolver.
fn uses_resolver(info: &RouterInfo) -> bool {
    info.router.tls.as_ref().is_some_and(|tls| !tls.cert_resolver.is_empty())
}

fn covers_host(info: &CertificateInfo, host: &str) -> bool {
    let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
    info.server_names.iter().any(|name| name == host || Some(name) == wildcard.as_ref())
}

/// Formats a duration in one unit, such as `3 days` or `5 hours`.
fn format_duration(seconds: i64) -> String {
    let (number, unit) = match seconds {
        ..120 => (seconds, "second"),
        120..3_600 => (seconds / 60, "minute"),
        3_600..172_800 => (seconds / 3_600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    format!("{number} {unit}{}", if number == 1 { "" } else { "s" })
}

/// 21 days, in seconds. ACME clients renew earlier, when a third of the lifetime remains.
const EXPIRY_WARNING_SECS: i64 = 21 * 86_400;
