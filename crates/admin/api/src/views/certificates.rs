//! Views of the TLS certificates served to clients.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use config::host_limit::pattern_covers_host;
use control::local_ca_names::issuing_resolver;
use control::{IssuanceStatus, ManagedCertificateStatus};
use routing::compile::RuntimeStatus;
use serde::Serialize;
use site_status::issuer;
use tls::{CertificateInfo, KeyKind};

use crate::list_query::{ListPage, ListQuery};

/// A certificate in `/api/certificates`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CertificateView<'a> {
    name: &'a str,
    sans: Vec<&'a str>,
    not_after: String,
    not_before: String,
    serial_number: &'a str,
    common_name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    issuer_org: &'a str,
    #[serde(rename = "issuerCN", skip_serializing_if = "str::is_empty")]
    issuer_common_name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    issuer_country: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    organization: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    country: &'a str,
    version: String,
    key_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_size: Option<usize>,
    signature_algorithm: &'static str,
    cert_fingerprint: &'a str,
    public_key_fingerprint: &'a str,
    status: &'static str,
    /// Source file. Traefik does not report it.
    #[serde(skip_serializing_if = "str::is_empty")]
    file: &'a str,
    /// The resolver that renews it. Traefik does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    resolver: Option<String>,
}

/// A certificate served to clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CertificateEntry<'a> {
    pub(crate) info: &'a CertificateInfo,
    /// Empty if the certificate is inline in the configuration.
    file: &'a str,
}

impl<'a> CertificateView<'a> {
    pub(crate) fn new(CertificateEntry { info, file }: CertificateEntry<'a>) -> Self {
        let (key_type, key_size) = match info.key_kind {
            KeyKind::Rsa(bits) => ("RSA", Some(bits)),
            KeyKind::Ecdsa(bits) => ("ECDSA", Some(bits)),
            KeyKind::Other => ("Unknown", None),
        };
        let mut sans: Vec<&str> = info.sans.iter().map(String::as_str).collect();
        sans.sort_unstable();
        Self {
            name: &info.fingerprint,
            sans,
            not_after: util::rfc3339::format(info.not_after),
            not_before: util::rfc3339::format(info.not_before),
            serial_number: &info.serial,
            common_name: &info.common_name,
            issuer_org: &info.issuer_name.organization,
            issuer_common_name: &info.issuer_name.common_name,
            issuer_country: &info.issuer_name.country,
            organization: &info.subject_name.organization,
            country: &info.subject_name.country,
            version: format!("v{}", info.version),
            key_type,
            key_size,
            // Go prints an unknown algorithm as `0`.
            signature_algorithm: match info.signature_algorithm {
                "" => "0",
                known => known,
            },
            cert_fingerprint: &info.fingerprint,
            public_key_fingerprint: &info.public_key_fingerprint,
            status: ExpiryStatus::from_certificate(info).as_str(),
            file,
            resolver: issuing_resolver(info).filter(|_| file.is_empty()).map(str::to_owned),
        }
    }

    /// Names the resolver if one of these orders renews the certificate.
    pub(crate) fn with_resolver(self, orders: &[ManagedCertificateStatus]) -> Self {
        let renews = |order: &&ManagedCertificateStatus| {
            let is_other = matches!(&order.progress, IssuanceStatus::Valid { until, .. } if *until != self.not_after);
            !is_other && order.names.iter().all(|name| self.sans.iter().any(|san| san == name))
        };
        let order = orders.iter().find(renews).filter(|_| self.file.is_empty());
        let resolver = self.resolver.or_else(|| order.map(|order| order.resolver.clone()));
        Self { resolver, ..self }
    }
}

/// Expiry status of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpiryStatus {
    Enabled,
    /// Expires within 30 days.
    Warning,
    Expired,
}

impl ExpiryStatus {
    pub(crate) fn from_certificate(info: &CertificateInfo) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self::from_not_after(info.not_after, now)
    }

    fn from_not_after(not_after: i64, now: Duration) -> Self {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        match not_after.saturating_sub(now) {
            left if left < 0 => Self::Expired,
            left if left < EXPIRY_WARNING_SECONDS => Self::Warning,
            _ => Self::Enabled,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Enabled => "enabled",
            Self::Warning => "warning",
            Self::Expired => "expired",
        }
    }
}

/// All certificates, by fingerprint.
pub(crate) fn by_fingerprint(runtime: &RuntimeStatus) -> BTreeMap<&str, CertificateEntry<'_>> {
    let certificates =
        runtime.certificates.iter().flat_map(|certificates| certificates.iter_with_paths());
    // Of two certificates with the same names, the one that expires later is served.
    let mut by_names: BTreeMap<&[String], CertificateEntry<'_>> = BTreeMap::new();
    for (certificate, file) in certificates {
        let info = certificate.info();
        let served = by_names.entry(&info.server_names).or_insert(CertificateEntry { info, file });
        if served.info.not_after < info.not_after {
            *served = CertificateEntry { info, file };
        }
    }
    by_names.into_values().map(|served| (served.info.fingerprint.as_str(), served)).collect()
}

/// Returns `true` if a certificate's name contains the search term, or is a wildcard for it.
pub(crate) fn matches_name(query: &ListQuery, name: &str) -> bool {
    query.matches_search(&[name]) || pattern_covers_host(name, query.search())
}

/// Returns the certificates that match the query.
pub(crate) fn list<'a>(
    runtime: &'a RuntimeStatus,
    query: &ListQuery,
) -> Result<ListPage<CertificateEntry<'a>>, String> {
    let keep = |CertificateEntry { info, .. }: &CertificateEntry<'_>| {
        let issuer = &info.issuer_name;
        query.matches_status(ExpiryStatus::from_certificate(info).as_str())
            && (query.matches_search(&[
                &info.common_name,
                &issuer.organization,
                &issuer.common_name,
            ]) || info.sans.iter().any(|name| matches_name(query, name)))
    };
    let mut found: Vec<CertificateEntry<'_>> =
        by_fingerprint(runtime).into_values().filter(keep).collect();
    query.sort(&mut found, |CertificateEntry { info: a, .. }, CertificateEntry { info: b, .. }| {
        compare_by_column(&query.sort_by, a, b).then_with(|| a.common_name.cmp(&b.common_name))
    });
    query.paginate(found)
}

fn compare_by_column(column: &str, a: &CertificateInfo, b: &CertificateInfo) -> Ordering {
    match column {
        "status" => ExpiryStatus::from_certificate(a)
            .as_str()
            .cmp(ExpiryStatus::from_certificate(b).as_str()),
        "issuer" => issuer(a).cmp(issuer(b)),
        "validUntil" => a.not_after.cmp(&b.not_after),
        _ => Ordering::Equal,
    }
}

const EXPIRY_WARNING_SECONDS: i64 = 30 * 86_400;

#[cfg(test)]
mod tests {
    use super::*;

    fn check_validity(left: i64, expected: ExpiryStatus) {
        assert_eq!(ExpiryStatus::from_not_after(1000 + left, Duration::from_secs(1000)), expected);
    }

    #[test]
    fn expiring_certificate_has_warning_status() {
        check_validity(-1, ExpiryStatus::Expired);
        check_validity(0, ExpiryStatus::Warning);
        check_validity(EXPIRY_WARNING_SECONDS - 1, ExpiryStatus::Warning);
        check_validity(EXPIRY_WARNING_SECONDS, ExpiryStatus::Enabled);
    }
}
