//! The names that identify a local CA's certificates, also on data nodes.

use tls::CertificateInfo;

/// The provider that delivers the certificates.
pub const PROVIDER: &str = "local-ca";
/// The organization in every subject.
pub const ORGANIZATION: &str = tls::LOCAL_CA_ORGANIZATION;

/// Returns the common name of a root. `id` tells the roots in a trust store apart.
pub fn root_common_name(resolver: &str, id: u32) -> String {
    format!("Ferrovia {resolver} {id:08x}")
}

/// Returns the `local` resolver that a certificate names as its issuer.
pub fn issuing_resolver(certificate: &CertificateInfo) -> Option<&str> {
    let issuer = &certificate.issuer_name;
    let (resolver, _id) = issuer.common_name.strip_prefix("Ferrovia ")?.rsplit_once(' ')?;
    (issuer.organization == ORGANIZATION).then_some(resolver)
}
