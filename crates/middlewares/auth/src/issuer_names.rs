//! The `iss` values that identify a configured issuer.

use crate::claims::Claims;
use crate::openid::microsoft;

/// The accepted `iss` values of an issuer.
pub struct IssuerNames {
    exact_names: Vec<String>,
    /// Names with a placeholder for the token's `tid`, if the issuer is multi-tenant.
    tenant_templates: Vec<String>,
}

impl IssuerNames {
    #[must_use]
    pub fn new(issuer: &str) -> Self {
        let mut exact_names = issuer_aliases(issuer);
        exact_names.retain(|name| !name.contains(microsoft::TENANT_PLACEHOLDER));
        let templates =
            microsoft::issuer_template(issuer).map(|template| issuer_aliases(&template));
        Self { exact_names, tenant_templates: templates.unwrap_or_default() }
    }

    /// Rejects all tenants of a multi-tenant issuer.
    #[must_use]
    pub fn without_tenants(self) -> Self {
        Self { tenant_templates: Vec::new(), ..self }
    }

    /// Returns `true` if the claims name this issuer.
    #[must_use]
    pub fn matches(&self, claims: &Claims) -> bool {
        let name = claims.get_str("iss");
        let is_of_tenant = |template: &String| {
            microsoft::extract_tenant(template, name) == Some(claims.get_str("tid"))
        };
        self.exact_names.iter().any(|own| own == name)
            || self.tenant_templates.iter().any(is_of_tenant)
    }
}

/// Returns the issuer with and without a trailing slash, and its v1.0 name at Microsoft.
fn issuer_aliases(issuer: &str) -> Vec<String> {
    let plain = issuer.trim_end_matches('/');
    [plain.to_owned(), format!("{plain}/")]
        .into_iter()
        .chain(microsoft::v1_issuer(issuer))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value};

    use super::*;

    const ID: &str = "9188040d-6c67-4c5b-b112-36a304b66dad";

    fn claims(issuer: &str, tenant: &str) -> Claims {
        let pairs = [("iss", issuer), ("tid", tenant)];
        Claims(Map::from_iter(pairs.map(|(name, value)| (name.to_owned(), Value::from(value)))))
    }

    #[test]
    fn a_multi_tenant_issuer_matches_tokens_whose_tid_is_in_iss() {
        let url = |tenant: &str| format!("https://login.microsoftonline.com/{tenant}/v2.0");
        for written in ["common", "Organizations", "{tenantid}"] {
            let names = IssuerNames::new(&url(written));
            assert!(names.matches(&claims(&url(ID), ID)), "{written}");
            assert!(names.matches(&claims(&format!("https://sts.windows.net/{ID}/"), ID)));
            assert!(!names.matches(&claims(&url(ID), "other")));
            assert!(!names.matches(&claims(&url("{tenantid}"), "{tenantid}")));
            assert!(!names.matches(&claims(&format!("https://evil.test/{ID}/v2.0"), ID)));
            assert!(!names.without_tenants().matches(&claims(&url(ID), ID)));
        }
    }

    #[test]
    fn issuer_with_realm_named_common_is_not_treated_as_multi_tenant() {
        let realm = "https://login.example.org/realms/common";
        assert!(IssuerNames::new(realm).without_tenants().matches(&claims(realm, "")));
    }
}
