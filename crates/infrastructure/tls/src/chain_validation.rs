//! Validates a served certificate chain as a client would.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;

use crate::certificate::{Certificate, parse};
use crate::chain_trust::{ChainTrust, ChainValidation};
use crate::key_usage::{PeerRole, UsageConstraints};
use crate::trust_store::{TrustStore, is_signed_by};

impl Certificate {
    /// Validates the chain. Only the first call verifies signatures.
    pub fn validate_chain(&self) -> &ChainValidation {
        self.validation.get_or_init(|| Box::new(validate(self)))
    }

    /// Returns `true` if [`Self::validate_chain`] has its result.
    pub fn is_chain_validated(&self) -> bool {
        self.validation.get().is_some()
    }
}

impl ChainValidation {
    fn new(trust: ChainTrust, issuers: &[CertificateDer<'_>]) -> Self {
        let (mut not_before, mut not_after) = (i64::MIN, i64::MAX);
        for issuer in issuers.iter().filter_map(|der| parse(der).ok()) {
            not_before = not_before.max(issuer.validity().not_before.timestamp());
            not_after = not_after.min(issuer.validity().not_after.timestamp());
        }
        Self { trust, not_before, not_after }
    }
}

fn validate(certificate: &Certificate) -> ChainValidation {
    let invalid = |reason: &str| ChainValidation::new(ChainTrust::Invalid(reason.to_owned()), &[]);
    let chain = &certificate.chain()[..certificate.chain().len().min(CHAIN_LENGTH_MAX)];
    let system = TrustStore::system(&mut Vec::new());
    // A client ignores what it does not need, such as an expired cross-signature.
    if let Ok(path) = system.find_path(&chain[0], &chain[1..], UnixTime::now(), PeerRole::Server) {
        return ChainValidation::new(ChainTrust::System, &path);
    }
    let Ok(parsed) = chain.iter().map(|der| parse(der)).collect::<Result<Vec<_>, _>>() else {
        return invalid("a certificate is malformed");
    };
    let info = certificate.info();
    let usage = UsageConstraints::from_certificate(&parsed[0]);
    if usage.check(unix_time(info.not_after), PeerRole::Server).is_err() {
        return invalid("the certificate's extended key usage lacks serverAuth");
    }
    let path = find_issuers(&parsed);
    let issuers: Vec<_> = path[1..].iter().map(|index| chain[*index].clone()).collect();
    let (top, mut result) =
        (&parsed[path[path.len() - 1]], ChainValidation::new(ChainTrust::PrivateCa, &issuers));
    let is_on_path = |it: &X509Certificate<'_>| {
        path.iter().any(|index| parsed[*index].public_key().raw == it.public_key().raw)
    };
    let has_gap = !parsed.iter().all(is_on_path) || certificate.missing_issuer().is_some();
    let time = result.not_before.max(info.not_before);
    result.trust = match issuers.split_last() {
        _ if has_gap && !is_self_issued(top) => ChainTrust::Incomplete(top.issuer().to_string()),
        None if is_self_issued(top) => ChainTrust::SelfSigned,
        None => ChainTrust::UnknownIssuer(top.issuer().to_string()),
        // The dates already rule the chain out.
        Some(_) if time > result.not_after.min(info.not_after) => ChainTrust::PrivateCa,
        Some((anchor, between)) => {
            let store = TrustStore::new(vec![anchor.clone()], &mut Vec::new());
            match store.map(|it| it.verify(&chain[0], between, unix_time(time), PeerRole::Server)) {
                Ok(Ok(())) => ChainTrust::PrivateCa,
                _ => ChainTrust::Invalid(
                    "an issuer is not allowed to sign this certificate".to_owned(),
                ),
            }
        }
    };
    result
}

/// Returns the positions of the leaf and of each issuer whose signature is valid.
fn find_issuers(chain: &[X509Certificate<'_>]) -> Vec<usize> {
    let (mut path, mut last) = (vec![0], &chain[0]);
    while !is_self_issued(last) {
        let issuers =
            (1..chain.len()).filter(|it| !path.contains(it) && is_signed_by(last, &chain[*it]));
        let Some(next) = issuers.max_by_key(|it| chain[*it].validity().not_after.timestamp())
        else {
            break;
        };
        path.push(next);
        last = &chain[next];
    }
    path
}

fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == certificate.subject().as_raw()
}

fn unix_time(seconds: i64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
}

/// Bounds the signature checks for an uploaded file.
const CHAIN_LENGTH_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestCa, TestCertificate, params};

    fn check(leaf: &TestCertificate, issuers: &[&TestCa]) -> ChainValidation {
        let chain = issuers.iter().fold(leaf.certificate.clone(), |pem, it| pem + &it.pem());
        validate(&Certificate::load(&chain, &leaf.key).unwrap())
    }

    #[test]
    fn missing_intermediate_is_detected() {
        let root = TestCa::new("root");
        let (issuer, namesake) = (root.issue_intermediate("ca"), root.issue_intermediate("ca"));
        let (leaf, name) = (issuer.issue(&["a.test"]), || "CN=ca".to_owned());
        assert_eq!(check(&leaf, &[&issuer]).trust, ChainTrust::PrivateCa);
        assert_eq!(check(&leaf, &[&root, &issuer, &issuer]).trust, ChainTrust::PrivateCa);
        assert_eq!(check(&leaf, &[]).trust, ChainTrust::UnknownIssuer(name()));
        assert_eq!(check(&leaf, &[&root]).trust, ChainTrust::Incomplete(name()));
        assert_eq!(check(&leaf, &[&namesake]).trust, ChainTrust::Incomplete(name()));
    }

    #[test]
    fn chain_expires_with_its_earliest_issuer() {
        let ca = TestCa::with_params("ca", |it| it.not_after = rcgen::date_time_ymd(2000, 1, 1));
        assert_eq!(check(&ca.issue(&["a.test"]), &[&ca]).not_after, 946_684_800);
    }

    #[test]
    fn chain_with_non_ca_issuer_or_client_only_key_usage_is_invalid() {
        let ca = TestCa::with_params("ca", |it| it.is_ca = rcgen::IsCa::ExplicitNoCa);
        assert!(matches!(check(&ca.issue(&["a.test"]), &[&ca]).trust, ChainTrust::Invalid(_)));
        let mut client = params(&["a.test"]);
        client.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
        assert!(matches!(check(&ca.sign(&client), &[]).trust, ChainTrust::Invalid(_)));
    }
}
