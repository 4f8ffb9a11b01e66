//! Detects a certificate chain that lacks an intermediate.

use x509_parser::extensions::ParsedExtension;

use crate::certificate::{Certificate, parse};
use crate::trust_store;

impl Certificate {
    /// Returns the issuer if an intermediate is missing from the chain: the system does not trust
    /// the last issuer, and the certificate has a `caIssuers` URL.
    pub fn missing_issuer(&self) -> Option<String> {
        let last = parse(self.chain().last()?).ok()?;
        let says_where = last.extensions().iter().any(|extension| {
            let ParsedExtension::AuthorityInfoAccess(access) = extension.parsed_extension() else {
                return false;
            };
            access.iter().any(|it| it.access_method.to_id_string() == CA_ISSUERS_OID)
        });
        let issuer = last.issuer();
        let is_own = issuer.as_raw() == last.subject().as_raw();
        let is_missing = says_where && !is_own && !trust_store::is_system_ca(issuer.as_raw());
        is_missing.then(|| issuer.to_string())
    }
}

/// The OID of the `caIssuers` access method (RFC 5280, 4.2.2.1).
const CA_ISSUERS_OID: &str = "1.3.6.1.5.5.7.48.2";
