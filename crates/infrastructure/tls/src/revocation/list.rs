//! One certificate revocation list.

use std::collections::HashMap;
use std::fmt;
use std::sync::OnceLock;

use rustls::pki_types::UnixTime;
use webpki::BorrowedCertRevocationList;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{
    CRLDistributionPoint, DistributionPointName, GeneralName, IssuingDistributionPoint,
    ParsedExtension,
};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::x509::{ReasonCode, X509Name};

use crate::certificate::is_valid_signature;
use crate::subject::format_name;

pub(super) struct RevocationList {
    /// Its source, for messages.
    pub(super) label: String,
    pub(super) issuer_name: String,
    /// Unix seconds. A list without it never expires.
    pub(super) next_update: Option<i64>,
    /// Unix seconds.
    pub(super) this_update: i64,
    /// Set for a list that can revoke certificates, but cannot show that one is valid.
    pub(super) incomplete_kind: Option<&'static str>,
    /// The CRL number, big-endian and without leading zeros.
    crl_number: Vec<u8>,
    issuer: Vec<u8>,
    authority_key_id: Option<Vec<u8>>,
    /// Without leading zeros.
    revoked_serials: HashMap<Vec<u8>, Revocation>,
    /// `None` if it covers all certificates of its issuer.
    scope: Option<ListScope>,
    signed_data: Vec<u8>,
    signature: Vec<u8>,
    /// The public key that verified the signature. Remembered, because verifying hashes the whole
    /// list, which is too slow for every handshake.
    verified_signer_key: OnceLock<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Revocation {
    Permanent,
    /// `certificateHold`, which a later list lifts by omitting the certificate.
    Hold,
}

/// Seconds by which a CA's clock may be ahead.
const CLOCK_SKEW: i64 = 300;

/// The issuing distribution point of a partial list (RFC 5280, 5.2.5).
struct ListScope {
    /// `None` if only the kind of certificate limits the list.
    distribution_point_names: Option<Vec<Vec<u8>>>,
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
        let names = is_named.then(|| distribution_point_names(name).map(<[u8]>::to_vec).collect());
        Self { distribution_point_names: names, has_only_leaves, has_only_cas }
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
        let authority_key_id =
            parsed.extensions().iter().find_map(|it| match it.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(key) => {
                    Some(key.key_identifier.as_ref()?.0.to_vec())
                }
                _ => None,
            });
        let unusable = |error: webpki::Error| format!("unusable revocation list: {error}");
        let incomplete_kind = incomplete_kind(der, &parsed, scope.as_ref()).map_err(unusable)?;
        Ok(Self {
            this_update: parsed.last_update().timestamp(),
            incomplete_kind,
            crl_number: parsed.crl_number().map(BigUint::to_bytes_be).unwrap_or_default(),
            authority_key_id,
            label: label.to_owned(),
            issuer_name: format_name(parsed.issuer()),
            next_update: parsed.next_update().map(|time| time.timestamp()),
            issuer: parsed.issuer().as_raw().to_vec(),
            revoked_serials: parse_revoked_serials(&parsed, incomplete_kind)?,
            scope,
            signed_data: parsed.tbs_cert_list.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            verified_signer_key: OnceLock::new(),
        })
    }

    /// Returns `true` if the list names this issuer.
    pub(super) fn has_issuer(&self, issuer: &X509Name<'_>) -> bool {
        self.issuer == issuer.as_raw()
    }

    /// Returns `true` if this CA may sign lists, and signed this one.
    pub(super) fn is_signed_by(&self, issuer: &X509Certificate<'_>) -> bool {
        if !issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.crl_sign())) {
            return false;
        }
        let key = issuer.public_key().raw;
        if let Some(signer) = self.verified_signer_key.get() {
            return signer.as_slice() == key;
        }
        is_valid_signature(issuer, &self.signed_data, &self.signature)
            && self.verified_signer_key.get_or_init(|| key.to_vec()).as_slice() == key
    }

    pub(super) fn is_expired(&self, now: UnixTime) -> bool {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        self.next_update.is_some_and(|end| now >= end)
    }

    pub(super) fn is_postdated(&self, now: UnixTime) -> bool {
        u64::try_from(self.this_update - CLOCK_SKEW).is_ok_and(|start| now.as_secs() < start)
    }

    /// Returns a key that sorts the lists of one issuer from oldest to newest.
    pub(super) fn recency_key(&self) -> (i64, usize, &[u8]) {
        (self.this_update, self.crl_number.len(), &self.crl_number)
    }

    pub(super) fn has_same_issuer(&self, other: &Self) -> bool {
        self.issuer == other.issuer
    }

    /// Returns `true` if some CA's key has verified the signature.
    pub(super) fn is_verified(&self) -> bool {
        self.verified_signer_key.get().is_some()
    }

    /// Returns whether the list names this CA's key, or `None` if either has no key identifier.
    pub(super) fn matches_authority_key(&self, issuer: &X509Certificate<'_>) -> Option<bool> {
        let named = self.authority_key_id.as_deref()?;
        issuer.extensions().iter().find_map(|it| match it.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(key) => Some(key.0 == named),
            _ => None,
        })
    }

    pub(super) fn revocation(&self, certificate: &X509Certificate<'_>) -> Option<Revocation> {
        self.revoked_serials.get(trim_leading_zeros(certificate.raw_serial())).copied()
    }

    pub(super) fn revokes(&self, certificate: &X509Certificate<'_>) -> bool {
        self.revocation(certificate).is_some()
    }

    /// Returns `true` if the list would contain this certificate of its issuer, were it revoked.
    pub(super) fn covers(&self, certificate: &X509Certificate<'_>) -> bool {
        if self.incomplete_kind.is_some() {
            return false;
        }
        let Some(scope) = &self.scope else { return true };
        let is_excluded =
            if certificate.is_ca() { scope.has_only_leaves } else { scope.has_only_cas };
        if is_excluded {
            return false;
        }
        let Some(names) = &scope.distribution_point_names else { return true };
        let points = certificate.extensions().iter().find_map(|it| match it.parsed_extension() {
            ParsedExtension::CRLDistributionPoints(points) => Some(points),
            _ => None,
        });
        let points = points.into_iter().flat_map(|points| points.iter());
        points
            .filter(|point| self.is_complete_for(point))
            .flat_map(|point| distribution_point_names(point.distribution_point.as_ref()))
            // RFC 5280, 6.3.3: the issuer's name is an implicit point of every certificate.
            .chain([self.issuer.as_slice()])
            .any(|name| names.iter().any(|own| own.as_slice() == name))
    }

    /// Returns `true` unless the point is for only some reasons, or for another issuer's lists.
    fn is_complete_for(&self, point: &CRLDistributionPoint<'_>) -> bool {
        const ALL_REASONS: u16 = 0x1fe;
        let is_issuer = |name: &GeneralName<'_>| matches!(name, GeneralName::DirectoryName(name) if self.has_issuer(name));
        point.reasons.as_ref().is_none_or(|it| it.flags & ALL_REASONS == ALL_REASONS)
            && point.crl_issuer.as_ref().is_none_or(|names| names.iter().any(is_issuer))
    }
}

impl fmt::Debug for RevocationList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RevocationList({})", self.label)
    }
}

/// Returns the kind of an incomplete list. webpki rejects extensions that change a list's meaning.
/// It also rejects two kinds of complete lists: those without extensions, which `openssl ca` writes
/// unless `crlnumber` is set, and, after all its other checks, those whose scope has no name.
fn incomplete_kind(
    der: &[u8],
    parsed: &CertificateRevocationList<'_>,
    scope: Option<&ListScope>,
) -> Result<Option<&'static str>, webpki::Error> {
    if parsed.extensions().is_empty() {
        return Ok(None);
    }
    let is_unnamed = scope.is_some_and(|scope| scope.distribution_point_names.is_none());
    match BorrowedCertRevocationList::from_der(der) {
        Ok(list) => {
            // The other parser stops silently at an entry that it cannot read.
            let count = (&list).into_iter().try_fold(0, |count, entry| entry.map(|_| count + 1))?;
            let is_whole = parsed.iter_revoked_certificates().count() == count;
            if is_whole { Ok(None) } else { Err(webpki::Error::BadDer) }
        }
        Err(webpki::Error::UnsupportedCrlIssuingDistributionPoint) if is_unnamed => Ok(None),
        Err(webpki::Error::UnsupportedDeltaCrl) => Ok(Some("delta lists")),
        Err(webpki::Error::UnsupportedIndirectCrl) => Ok(Some("indirect lists")),
        Err(webpki::Error::UnsupportedRevocationReasonsPartitioning) => {
            Ok(Some("lists for only some reasons"))
        }
        Err(error) => Err(error),
    }
}

fn parse_revoked_serials(
    parsed: &CertificateRevocationList<'_>,
    incomplete_kind: Option<&str>,
) -> Result<HashMap<Vec<u8>, Revocation>, String> {
    let mut serials = HashMap::new();
    for entry in parsed.iter_revoked_certificates() {
        let mut critical = entry.extensions().iter().filter(|it| it.critical);
        // This includes `certificateIssuer`, which marks the entries of other CAs.
        if let Some(unknown) = critical.find(|it| {
            !matches!(
                it.parsed_extension(),
                ParsedExtension::ReasonCode(_) | ParsedExtension::InvalidityDate(_)
            )
        }) {
            return Err(format!("an entry has the unsupported critical extension {}", unknown.oid));
        }
        let serial = trim_leading_zeros(entry.raw_serial()).to_vec();
        let reason = entry.reason_code().map(|(_, reason)| reason);
        if reason == Some(ReasonCode::CertificateHold) {
            serials.entry(serial).or_insert(Revocation::Hold);
        } else if reason != Some(ReasonCode::RemoveFromCRL) || incomplete_kind.is_none() {
            serials.insert(serial, Revocation::Permanent);
        }
    }
    Ok(serials)
}

fn trim_leading_zeros(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}

/// Returns the URIs of a distribution point as text, and its directory names as DER.
fn distribution_point_names<'a>(
    point: Option<&'a DistributionPointName<'a>>,
) -> impl Iterator<Item = &'a [u8]> {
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
    fn user_only_crl_covers_a_leaf_certificate_but_ca_only_crl_does_not() {
        assert!(covers("only-users"));
        assert!(!covers("only-cas"));
    }

    #[test]
    fn crl_covers_certificates_with_matching_distribution_point() {
        assert!(covers("same-uri"));
        assert!(covers("same-directory"));
        assert!(!covers("other-directory"));
    }

    #[test]
    fn indirect_delta_or_partial_reason_crl_does_not_count_as_covering_a_certificate() {
        assert_eq!(["indirect", "some-reasons", "delta"].map(covers), [false; 3]);
    }
}
