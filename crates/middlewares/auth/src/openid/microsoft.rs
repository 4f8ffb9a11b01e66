//! Microsoft Entra's non-standard issuer identifiers.

use crate::claims::Claims;

/// Placeholder in the issuer of the multi-tenant endpoints `common` and `organizations`.
pub(crate) const TENANT_PLACEHOLDER: &str = "{tenantid}";
const V2_ISSUER_PREFIX: &str = "https://login.microsoftonline.com/";
const V1_ISSUER_PREFIX: &str = "https://sts.windows.net/";

/// Returns `true` for a multi-tenant issuer URL. Its tokens can come from any tenant, including an
/// attacker's.
#[must_use]
pub fn is_multi_tenant_issuer(issuer: &str) -> bool {
    issuer.split('/').any(is_tenant_wildcard)
}

/// Returns `true` for an issuer of Entra, with any tenant and token version.
pub(crate) fn is_issuer(issuer: &str) -> bool {
    issuer.starts_with(V2_ISSUER_PREFIX) || issuer.starts_with(V1_ISSUER_PREFIX)
}

/// Returns the issuer template of a multi-tenant issuer URL.
pub(crate) fn issuer_template(issuer: &str) -> Option<String> {
    let parts = issuer
        .split('/')
        .map(|part| if is_tenant_wildcard(part) { TENANT_PLACEHOLDER } else { part });
    is_multi_tenant_issuer(issuer).then(|| parts.collect::<Vec<_>>().join("/"))
}

/// Extracts the tenant ID from an issuer name, using the multi-tenant template `provider` or its
/// v1.0 form. Returns `None` if the name does not match.
pub(crate) fn extract_tenant<'n>(provider: &str, name: &'n str) -> Option<&'n str> {
    let extract = |template: &str| -> Option<&'n str> {
        let (before, after) = template.split_once(TENANT_PLACEHOLDER)?;
        name.strip_prefix(before)?.strip_suffix(after).filter(|tenant| is_tenant_id(tenant))
    };
    extract(provider).or_else(|| extract(&v1_issuer(provider)?))
}

/// Returns the v1.0 name of an issuer. Access tokens for an API use it unless the API's manifest
/// requests version 2.
pub(crate) fn v1_issuer(issuer: &str) -> Option<String> {
    let tenant = issuer.strip_prefix(V2_ISSUER_PREFIX)?.trim_end_matches('/');
    let tenant = tenant.strip_suffix("/v2.0").unwrap_or(tenant);
    (is_tenant_id(tenant) || tenant == TENANT_PLACEHOLDER)
        .then(|| format!("{V1_ISSUER_PREFIX}{tenant}/"))
}

/// Returns `true` if a key with this `issuer` property may sign a token with these claims.
///
/// A key set also lists keys that are valid for only one tenant, such as that of personal
/// accounts. Only tenants are compared, because a tenant has several issuer names.
pub(crate) fn may_sign(key_issuer: &str, claims: &Claims) -> bool {
    let is_template = |part: &str| part.eq_ignore_ascii_case(TENANT_PLACEHOLDER);
    let Some(scope) = key_issuer.split('/').find(|part| is_template(part) || is_tenant_id(part))
    else {
        return true;
    };
    let named = claims.get_str("iss").split('/').find(|part| is_tenant_id(part));
    named.is_some_and(|named| match claims.0.get("tid") {
        Some(tid) => tid == named && (is_template(scope) || scope == named),
        None => scope == named,
    })
}

fn is_tenant_wildcard(part: &str) -> bool {
    ["common", "organizations", TENANT_PLACEHOLDER]
        .iter()
        .any(|name| name.eq_ignore_ascii_case(part))
}

fn is_tenant_id(text: &str) -> bool {
    text.len() == 36 && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "9188040d-6c67-4c5b-b112-36a304b66dad";

    #[test]
    fn tenant_is_extracted_only_from_microsoft_issuers() {
        let provider = "https://login.microsoftonline.com/{tenantid}/v2.0";
        let check = |name: &str, expected: Option<&str>| {
            assert_eq!(extract_tenant(provider, name), expected)
        };
        check(&format!("https://login.microsoftonline.com/{ID}/v2.0"), Some(ID));
        check(&format!("https://sts.windows.net/{ID}/"), Some(ID));
        check(provider, None);
        check("https://login.microsoftonline.com//v2.0", None);
        check(&format!("https://evil.test/{ID}/v2.0"), None);
        check("https://login.microsoftonline.com/evil.test/x/v2.0", None);
        assert!(extract_tenant("https://a.test", "https://a.test").is_none());
    }

    #[test]
    fn tenant_issuer_maps_to_v1_issuer() {
        let first = format!("https://sts.windows.net/{ID}/");
        let check = |name: &str, expected: Option<&str>| {
            assert_eq!(v1_issuer(name).as_deref(), expected, "{name}");
        };
        check(&format!("https://login.microsoftonline.com/{ID}/v2.0"), Some(&first));
        check(&format!("https://login.microsoftonline.com/{ID}/"), Some(&first));
        check("https://login.microsoftonline.com/common/v2.0", None);
        check(&format!("https://a.test/{ID}/v2.0"), None);
    }
}
