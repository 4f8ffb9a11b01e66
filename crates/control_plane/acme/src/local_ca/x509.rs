//! Creates roots, and signs server certificates with them. Times are Unix seconds.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use config::dynamic::CertificateAndStores;
use config::static_config::NameConstraint;
use control::local_ca_names::{ORGANIZATION, root_common_name};
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use serde::{Deserialize, Serialize};
use util::IpRange;

/// A root certificate with its key. This is a stored format.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Root {
    pub(super) resolver: String,
    /// The SHA-256 of the certificate.
    pub(super) fingerprint: String,
    pub(super) common_name: String,
    pub(super) name_constraints: Vec<String>,
    pub(super) not_before: u64,
    pub(super) not_after: u64,
    pub(super) certificate: String,
    key: String,
}

impl Root {
    pub(super) fn generate(
        resolver: &str,
        name_constraints: Vec<String>,
        now: u64,
    ) -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let common_name = root_common_name(resolver, fastrand::u32(..));
        let not_before = now.saturating_sub(CLOCK_TOLERANCE);
        let not_after = now + ROOT_LIFETIME;
        let mut params = base_params(&[], not_before, not_after)?;
        params.distinguished_name.push(DnType::CommonName, common_name.as_str());
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.name_constraints = encode_constraints(&name_constraints);
        let certificate = params.self_signed(&key)?;
        Ok(Self {
            resolver: resolver.to_owned(),
            fingerprint: sha256_hex(certificate.der()),
            common_name,
            name_constraints,
            not_before,
            not_after,
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }

    pub(super) fn issue(&self, names: &[String], now: u64) -> Result<Leaf, rcgen::Error> {
        let mut root_params = base_params(&[], self.not_before, self.not_after)?;
        root_params.distinguished_name.push(DnType::CommonName, self.common_name.as_str());
        let issuer = Issuer::new(root_params, KeyPair::from_pem(&self.key)?);

        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let not_before = now.saturating_sub(CLOCK_TOLERANCE);
        let not_after = now + LEAF_LIFETIME;
        let mut params = base_params(names, not_before, not_after)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &issuer)?;
        Ok(Leaf {
            names: names.to_vec(),
            not_before,
            not_after,
            // With the root in the chain, site checks can validate it on every node.
            chain: [certificate.pem().as_str(), self.certificate.as_str()].concat(),
            key: key.serialize_pem(),
        })
    }
}

/// A server certificate with its key. This is a stored format.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Leaf {
    pub(super) names: Vec<String>,
    not_before: u64,
    pub(super) not_after: u64,
    pub(super) chain: String,
    key: String,
}

impl Leaf {
    /// Returns `true` in the first half of the lifetime. Data nodes can spend the second half
    /// without a control node.
    pub(super) fn is_fresh(&self, now: u64) -> bool {
        self.not_before <= now && now + LEAF_LIFETIME / 2 < self.not_after
    }

    pub(super) fn to_config(&self) -> CertificateAndStores {
        CertificateAndStores {
            cert_file: self.chain.clone(),
            key_file: self.key.clone(),
            stores: Vec::new(),
        }
    }
}

/// Returns `true` if a root with these constraints is valid for a name.
pub(super) fn permits(constraints: &[String], name: &str) -> bool {
    let mut parsed = constraints.iter().filter_map(|text| NameConstraint::parse(text));
    constraints.is_empty() || parsed.any(|constraint| constraint.permits(name))
}

pub(super) fn sha256_hex(bytes: &[u8]) -> String {
    util::hex::encode(digest(&SHA256, bytes).as_ref())
}

/// The subject must not change: a stored root's subject is rebuilt from it for each signature.
fn base_params(
    names: &[String],
    not_before: u64,
    not_after: u64,
) -> Result<CertificateParams, rcgen::Error> {
    let epoch = date_time_ymd(1970, 1, 1);
    let mut params = CertificateParams::new(names)?;
    params.not_before = epoch + Duration::from_secs(not_before);
    params.not_after = epoch + Duration::from_secs(not_after);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, ORGANIZATION);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    Ok(params)
}

/// A name type without a subtree is unrestricted (RFC 5280, 4.2.1.10), so both types get one.
fn encode_constraints(constraints: &[String]) -> Option<NameConstraints> {
    if constraints.is_empty() {
        return None;
    }
    let subnet = |range: IpRange| {
        GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(range.first(), range.prefix_len()))
    };
    let mut domains = Vec::new();
    let mut subnets = Vec::new();
    for constraint in constraints.iter().filter_map(|text| NameConstraint::parse(text)) {
        match constraint {
            NameConstraint::Domain(domain) => domains.push(GeneralSubtree::DnsName(domain)),
            NameConstraint::Addresses(range) => subnets.push(subnet(range)),
        }
    }
    if domains.is_empty() {
        // No name in this domain resolves (RFC 6761, 6.4).
        domains.push(GeneralSubtree::DnsName("invalid".to_owned()));
    }
    let excluded_subtrees =
        if subnets.is_empty() { Vec::from(IpRange::ALL.map(subnet)) } else { Vec::new() };
    Some(NameConstraints { permitted_subtrees: [domains, subnets].concat(), excluded_subtrees })
}

pub(super) const DAY: u64 = 86_400;
const ROOT_LIFETIME: u64 = 7305 * DAY;
const LEAF_LIFETIME: u64 = 90 * DAY;
/// Certificates are backdated for clients whose clock is behind.
const CLOCK_TOLERANCE: u64 = DAY;
