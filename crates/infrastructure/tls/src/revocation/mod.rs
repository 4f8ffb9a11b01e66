//! Revocation of client certificates by CRLs (RFC 5280, 5 and 6.3).
//!
//! The check runs on a chain that is already verified. webpki's own check runs while it builds a
//! path, which would miss certificates that [`crate::trust_store`] accepts without one, and
//! intermediates that are listed as CAs. It also consults only the first list of an issuer.

mod list;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use x509_parser::certificate::X509Certificate;

use crate::Error;
use crate::certificate::{Digest, parse, sha256};
use crate::error::certificate_rejection;
use crate::pem_source::PemSource;
use crate::subject::format_name;

use list::{Revocation, RevocationList};

/// The undecoded contents of `crlFiles`, each list with the label of its source.
pub(crate) struct RevocationSources(Vec<(String, CertificateRevocationListDer<'static>)>);

/// The revocation lists of one set of CAs. Without any, revocation is not checked.
#[derive(Debug, Default)]
pub(crate) struct RevocationLists(Vec<RevocationList>);

impl RevocationSources {
    /// Reads files or inline PEM. Any unreadable entry is an error.
    pub(crate) fn read(texts: &[String]) -> Result<Self, Error> {
        let mut all = Vec::new();
        for text in texts {
            let source = PemSource::new(text);
            let lists = source.parse_revocation_lists(&source.read()?)?;
            all.extend(lists.into_iter().map(|der| (source.label(), der)));
        }
        Ok(Self(all))
    }

    pub(crate) fn digests(&self) -> Vec<Digest> {
        self.0.iter().map(|(_, der)| sha256(der)).collect()
    }
}

impl RevocationLists {
    /// Decodes the lists, and verifies the signatures of those whose issuer is in `authorities`.
    /// The others are verified when a client presents their issuer.
    pub(crate) fn new(
        sources: &RevocationSources,
        authorities: &[CertificateDer<'_>],
    ) -> Result<Self, Error> {
        let authorities: Vec<_> = authorities.iter().filter_map(|der| parse(der).ok()).collect();
        let (mut lists, mut unverified) = (Vec::new(), Vec::new());
        for (label, der) in &sources.0 {
            let error = |reason| Error::RevocationList { label: label.clone(), reason };
            let list = RevocationList::new(label, der).map_err(error)?;
            if !authorities.iter().any(|ca| list.has_issuer(ca.subject()) && list.is_signed_by(ca))
            {
                unverified.push(lists.len());
            }
            lists.push(list);
        }
        let error = |list: &RevocationList, reason| Error::RevocationList {
            label: list.label.clone(),
            reason,
        };
        for list in unverified.into_iter().map(|index| &lists[index]) {
            let mut issuers = authorities.iter().filter(|ca| list.has_issuer(ca.subject()));
            if !issuers.all(|ca| is_from_retired_key(list, ca, &lists)) {
                return Err(error(list, bad_signature_message(&list.issuer_name)));
            }
        }
        for list in &lists {
            if let Some(kind) = list.incomplete_kind
                && !lists.iter().any(|it| it.has_same_issuer(list) && it.incomplete_kind.is_none())
            {
                let reason = format!(
                    "{kind} are not supported alone; add the CA's complete revocation list"
                );
                return Err(error(list, reason));
            }
        }
        Ok(Self(lists))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the Unix time at which the first list expires.
    pub(crate) fn earliest_expiry(&self) -> Option<i64> {
        self.0.iter().filter_map(|list| list.next_update).min()
    }

    /// Returns a warning for each list that is not current or of another key, and for each CA without a list.
    pub(crate) fn warnings(
        &self,
        authorities: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Vec<String> {
        if self.is_empty() {
            return Vec::new();
        }
        let authorities: Vec<_> = authorities.iter().filter_map(|der| parse(der).ok()).collect();
        let unusable = self.0.iter().filter_map(|list| {
            let (label, issuer) = (&list.label, &list.issuer_name);
            if !list.is_verified() && authorities.iter().any(|ca| list.has_issuer(ca.subject())) {
                return Some(format!(
                    "crlFiles: {label}: a revocation list of CA {issuer:?} is from a key that is \
                     not in caFiles; remove the list if that key is retired"
                ));
            }
            let problem = validity_error(list, now)?;
            let other = if list.is_expired(now) { "newer" } else { "current" };
            Some(format!(
                "crlFiles: {label}: {problem}; without a {other} one, its clients are refused"
            ))
        });
        let unlisted = authorities
            .iter()
            .filter(|ca| ca.is_ca() && !self.0.iter().any(|list| list.has_issuer(ca.subject())))
            .map(|ca| {
                format!(
                    "{}; its clients are refused",
                    missing_crl_message(&format_name(ca.subject()))
                )
            });
        unusable.chain(unlisted).collect()
    }

    /// Checks a verified chain, leaf first. The last certificate is a configured one.
    pub(crate) fn check(
        &self,
        chain: &[X509Certificate<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        for link in chain.windows(2) {
            self.check_link(&link[0], &link[1], now)?;
        }
        // Its issuer is unknown, so no list is required and none can be verified. A list in that
        // issuer's name can still deny it. A root has no other issuer.
        let last = chain.last().filter(|last| last.issuer().as_raw() != last.subject().as_raw());
        let is_revoked = last.is_some_and(|last| {
            self.0.iter().any(|list| list.has_issuer(last.issuer()) && list.revokes(last))
        });
        if is_revoked { Err(CertificateError::Revoked.into()) } else { Ok(()) }
    }

    fn check_link(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let named = self.0.iter().filter(|list| list.has_issuer(issuer.subject()));
        let (signed, unsigned): (Vec<_>, Vec<_>) =
            named.partition(|list| list.is_signed_by(issuer));
        let is_current = |list: &RevocationList| !list.is_expired(now) && !list.is_postdated(now);
        let covering = signed.iter().copied().filter(|list| list.covers(certificate));
        let selected = covering.max_by_key(|&list| (is_current(list), list.recency_key()));
        let is_revoked = signed.iter().any(|list| match list.revocation(certificate) {
            Some(Revocation::Permanent) => true,
            Some(Revocation::Hold) => {
                selected.is_none_or(|it| it.recency_key() <= list.recency_key())
            }
            None => false,
        });
        if is_revoked {
            return Err(CertificateError::Revoked.into());
        }
        // An older list must not stand in for an update that cannot be verified.
        let has_broken_update = |selected: &RevocationList| {
            unsigned.iter().any(|list| {
                !list.is_verified()
                    && list.this_update >= selected.this_update
                    && list
                        .matches_authority_key(issuer)
                        .unwrap_or_else(|| list.revokes(certificate))
            })
        };
        let cause = match selected {
            Some(list) if has_broken_update(list) => Some(bad_signature_message(&list.issuer_name)),
            Some(list) => validity_error(list, now),
            None if signed.is_empty() && !unsigned.is_empty() => {
                Some(bad_signature_message(&format_name(issuer.subject())))
            }
            None => Some(missing_crl_message(&format_name(issuer.subject()))),
        };
        cause.map_or(Ok(()), |cause| Err(certificate_rejection(cause)))
    }
}

/// Returns `true` if a list that `ca` did not sign is left over from a key rollover, and not
/// damaged. Without key identifiers, only its age can show that.
fn is_from_retired_key(
    list: &RevocationList,
    ca: &X509Certificate<'_>,
    all: &[RevocationList],
) -> bool {
    let mut verified = all.iter().filter(|it| it.has_same_issuer(list) && it.is_verified());
    match list.matches_authority_key(ca) {
        Some(is_same_key) => !is_same_key && verified.next().is_some(),
        None => verified.any(|it| it.this_update >= list.this_update),
    }
}

fn validity_error(list: &RevocationList, now: UnixTime) -> Option<String> {
    let (problem, time) = match list.next_update {
        Some(end) if list.is_expired(now) => ("expired at", end),
        _ if list.is_postdated(now) => ("is not valid before", list.this_update),
        _ => return None,
    };
    Some(format!(
        "the revocation list of CA {:?} {problem} {}",
        list.issuer_name,
        util::rfc3339::format(time)
    ))
}

fn missing_crl_message(issuer: &str) -> String {
    format!("crlFiles has no applicable revocation list of CA {issuer:?}")
}

fn bad_signature_message(issuer: &str) -> String {
    format!(
        "the revocation list of CA {issuer:?} has an invalid signature: it is from another key, \
         uses SHA-1, or the CA lacks the key usage cRLSign"
    )
}
