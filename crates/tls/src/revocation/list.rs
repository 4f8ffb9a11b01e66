//! One certificate revocation list.

use std::collections::HashSet;
use std::fmt;
use std::sync::OnceLock;

use rustls::pki_types::UnixTime;
use webpki::BorrowedCertRevocationList;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{
    DistributionPointName, GeneralName, IssuingDistributionPoint, ParsedExtension,
};
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::x509::X509Name;

use crate::certificate::is_signature_of;
use crate::subject::written;

pub(super) struct RevocationList {
    /// Its source, for messages.
    pub(super) label: String,
    pub(super) issuer_name: String,
    /// Unix seconds. A list without it never expires.
    pub(super) next_update: Option<i64>,
    issuer: Vec<u8>,
    /// Without leading zeros.
    serials: HashSet<Vec<u8>>,
    /// `None` if it covers all certificates of its issuer.
    scope: Option<ListScope>,
    signed_data: Vec<u8>,
    signature: Vec<u8>,
    /// The public key that verified the signature. Remembered, because verifying hashes the whole
    /// list, which is too slow for every handshake.
    signer: OnceLock<Vec<u8>>,
}

/// The issuing distribution point of a partial list (RFC 5280, 5.2.5).
struct ListScope {
    /// `None` if only the kind of certificate limits the list.
    names: Option<Vec<Vec<u8>>>,
    has_only_leaves: bool,
    has_only_cas: bool,
}

impl ListScope {
    fn new(point: &IssuingDistributionPoint<'_>) -> Self {
        let has_only_leaves = point.only_contains_user_certs;
        let has_only_cas = point.only_contains_ca_certs;
        let name = point.distribution_point.as_ref();
        // The parser stops at a name that it cannot read, so only a later flag proves its absence.
        let is_named = name.is_some() || !(has_only_leaves || has_only_cas);
        let names = is_named.then(|| point_names(name).map(<[u8]>::to_vec).collect());
        Self { names, has_only_leaves, has_only_cas }
    }
}

impl RevocationList {
    /// Decodes a list. The error is the reason why it is unusable.
    pub(super) fn new(label: &str, der: &[u8]) -> Result<Self, String> {
        let parsed = match CertificateRevocationList::from_der(der) {
            Ok(([], parsed)) => parsed,
            Ok(_) => return Err("data follows the revocation list; use PEM for several".to_owned()),
            Err(error) => return Err(format!("not a revocation list: {error}")),
        };
        let scope = parsed.extensions().iter().find_map(|it| match it.parsed_extension() {
            ParsedExtension::IssuingDistributionPoint(point) => Some(ListScope::new(point)),
            _ => None,
        });
        Ok(Self {
            label: label.to_owned(),
            issuer_name: written(parsed.issuer()),
            next_update: parsed.next_update().map(|time| time.timestamp()),
            issuer: parsed.issuer().as_raw().to_vec(),
            serials: serials(der, &parsed, scope.as_ref()).map_err(unsupported)?,
            scope,
            signed_data: parsed.tbs_cert_list.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            signer: OnceLock::new(),
        })
    }

    /// Returns `true` if the list names this issuer.
    pub(super) fn is_of(&self, issuer: &X509Name<'_>) -> bool {
        self.issuer == issuer.as_raw()
    }

    /// Returns `true` if this CA may sign lists, and signed this one.
    pub(super) fn is_signed_by(&self, issuer: &X509Certificate<'_>) -> bool {
        if !issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.crl_sign())) {
            return false;
        }
        let key = issuer.public_key().raw;
        if let Some(signer) = self.signer.get() {
            return signer.as_slice() == key;
        }
        is_signature_of(issuer, &self.signed_data, &self.signature)
            && self.signer.get_or_init(|| key.to_vec()).as_slice() == key
    }

    pub(super) fn is_expired(&self, now: UnixTime) -> bool {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        self.next_update.is_some_and(|end| now >= end)
    }

    pub(super) fn revokes(&self, certificate: &X509Certificate<'_>) -> bool {
        self.serials.contains(significant(certificate.raw_serial()))
    }

    /// Returns `true` if the list would contain this certificate of its issuer, were it revoked.
    pub(super) fn covers(&self, certificate: &X509Certificate<'_>) -> bool {
        let Some(scope) = &self.scope else { return true };
        let is_excluded =
            if certificate.is_ca() { scope.has_only_leaves } else { scope.has_only_cas };
        if is_excluded {
            return false;
        }
        let Some(names) = &scope.names else { return true };
        let points = certificate.extensions().iter().find_map(|it| match it.parsed_extension() {
            ParsedExtension::CRLDistributionPoints(points) => Some(points),
            _ => None,
        });
        points.is_none_or(|points| {
            let mut named =
                points.iter().flat_map(|it| point_names(it.distribution_point.as_ref()));
            named.any(|name| names.iter().any(|own| own.as_slice() == name))
        })
    }
}

impl fmt::Debug for RevocationList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RevocationList({})", self.label)
    }
}

/// Returns the revoked serial numbers. webpki rejects the extensions that change a list's meaning.
/// It also rejects two kinds of complete lists: those without extensions, which `openssl ca` writes
/// unless `crlnumber` is set, and, after all its other checks, those whose scope has no name.
fn serials(
    der: &[u8],
    parsed: &CertificateRevocationList<'_>,
    scope: Option<&ListScope>,
) -> Result<HashSet<Vec<u8>>, webpki::Error> {
    if parsed.extensions().is_empty() {
        return parsed_serials(parsed);
    }
    let is_unnamed = scope.is_some_and(|scope| scope.names.is_none());
    let list = match BorrowedCertRevocationList::from_der(der) {
        Err(webpki::Error::UnsupportedCrlIssuingDistributionPoint) if is_unnamed => {
            return parsed_serials(parsed);
        }
        result => result?,
    };
    let mut serials = HashSet::new();
    for entry in &list {
        serials.insert(significant(entry?.serial_number).to_vec());
    }
    Ok(serials)
}

fn parsed_serials(
    parsed: &CertificateRevocationList<'_>,
) -> Result<HashSet<Vec<u8>>, webpki::Error> {
    parsed
        .iter_revoked_certificates()
        .map(|entry| match entry.extensions().iter().any(|it| it.critical) {
            true => Err(webpki::Error::UnsupportedCriticalExtension),
            false => Ok(significant(entry.raw_serial()).to_vec()),
        })
        .collect()
}

fn unsupported(error: webpki::Error) -> String {
    let kind = match error {
        webpki::Error::UnsupportedDeltaCrl => "delta lists",
        webpki::Error::UnsupportedIndirectCrl => "indirect lists",
        webpki::Error::UnsupportedRevocationReasonsPartitioning => "lists for only some reasons",
        other => return format!("unusable revocation list: {other}"),
    };
    format!("{kind} are not supported; use the CA's complete revocation list")
}

fn significant(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}

/// Returns the URIs of a distribution point as text, and its directory names as DER.
fn point_names<'a>(point: Option<&'a DistributionPointName<'a>>) -> impl Iterator<Item = &'a [u8]> {
    let names: &[GeneralName<'a>] = match point {
        Some(DistributionPointName::FullName(names)) => names,
        _ => &[],
    };
    names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some(uri.as_bytes()),
        GeneralName::DirectoryName(name) => Some(name.as_raw()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};

    use super::*;

    const SCOPES: &str = include_str!("scopes.pem");

    fn list(name: &str) -> Result<RevocationList, String> {
        let (_, pem) = SCOPES.split_once(&format!("[{name}]")).unwrap();
        let der = CertificateRevocationListDer::from_pem_slice(pem.as_bytes()).unwrap();
        RevocationList::new(name, &der)
    }

    fn covers(name: &str) -> bool {
        let der = CertificateDer::from_pem_slice(SCOPES.as_bytes()).unwrap();
        let (list, leaf) = (list(name).unwrap(), crate::certificate::parse(&der).unwrap());
        assert!(list.revokes(&leaf), "{name}");
        list.covers(&leaf)
    }

    #[test]
    fn a_scope_without_a_name_covers_all_certificates_of_its_kind() {
        assert!(covers("only-users"));
        assert!(!covers("only-cas"));
    }

    #[test]
    fn a_named_scope_covers_the_certificates_that_name_it() {
        assert!(covers("same-uri"));
        assert!(covers("same-directory"));
        assert!(!covers("other-directory"));
    }

    #[test]
    fn incomplete_lists_without_a_name_are_rejected() {
        assert!(list("indirect").unwrap_err().starts_with("indirect lists"));
        assert!(list("some-reasons").unwrap_err().starts_with("lists for only some reasons"));
        assert!(list("delta").unwrap_err().starts_with("delta lists"));
    }
}
