//! The format of `acme.json`: Traefik's fields, with case-insensitive keys.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use util::url::split_scheme;

use super::IssuedCertificate;
use crate::account_key::{AccountKey, base64_decode, base64_encode};
use crate::x509_and_csr::ChainInfo;

/// A stored ACME account.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct StoredAccount {
    email: String,
    registration: Option<Registration>,
    /// PKCS#1, base64.
    private_key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    key_type: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Registration {
    body: Value,
    uri: String,
}

impl StoredAccount {
    pub(crate) fn new(email: &str, key: &AccountKey, uri: &str, body: Value) -> Self {
        Self {
            email: email.to_owned(),
            registration: Some(Registration { body, uri: uri.to_owned() }),
            private_key: base64_encode(key.pkcs1()),
            key_type: String::new(),
        }
    }

    pub(crate) fn email(&self) -> &str {
        &self.email
    }

    pub(crate) fn key(&self) -> Option<AccountKey> {
        AccountKey::from_der(&base64_decode(&self.private_key)?).ok()
    }

    /// Returns the account URL, if the account belongs to this CA.
    pub(crate) fn url_for_ca(&self, authority: &str) -> Option<&str> {
        let uri = &self.registration.as_ref()?.uri;
        (!uri.is_empty() && host_and_port(uri) == host_and_port(authority)).then_some(uri)
    }

    /// Returns the host of the account's CA.
    pub(super) fn ca_host(&self) -> Option<String> {
        let uri = &self.registration.as_ref()?.uri;
        (!uri.is_empty()).then(|| host_and_port(uri))
    }
}

/// A stored certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredCertificate {
    pub(super) domain: Domain,
    /// PEM, base64.
    pub(super) certificate: String,
    pub(super) key: String,
    #[serde(rename = "Store")]
    pub(super) store: String,
    /// The host of the issuing CA. Empty means the account's CA. Traefik does not know this field.
    #[serde(rename = "Authority", skip_serializing_if = "String::is_empty")]
    pub(super) authority: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Domain {
    pub(super) main: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) sans: Vec<String>,
}

impl StoredCertificate {
    /// `names` has the main domain first.
    pub(super) fn new(names: &[String], issued: &IssuedCertificate) -> Self {
        let (main, sans) = names
            .split_first()
            .map_or((String::new(), Vec::new()), |(main, sans)| (main.clone(), sans.to_vec()));
        Self {
            domain: Domain { main, sans },
            certificate: base64_encode(&issued.chain),
            key: base64_encode(&issued.key),
            store: "default".to_owned(),
            authority: issued.ca_host.clone(),
        }
    }

    /// Decodes the certificate. `account` is the host of the account's CA.
    pub(super) fn decode(&self, account: Option<&str>) -> Option<IssuedCertificate> {
        let text = |encoded: &str| String::from_utf8(base64_decode(encoded)?).ok();
        let (chain, key) = (text(&self.certificate)?, text(&self.key)?);
        let info = ChainInfo::from_pem(chain.as_bytes())?;
        let authority = match self.authority.as_str() {
            "" => account.unwrap_or_default(),
            authority => authority,
        };
        Some(IssuedCertificate { chain, key, info, ca_host: authority.to_owned() })
    }
}

impl Domain {
    pub(super) fn has_same_names(&self, other: &Self) -> bool {
        let names = |domain: &Self| {
            let all = domain.sans.iter().chain([&domain.main]);
            all.map(|name| name.to_lowercase()).collect::<BTreeSet<String>>()
        };
        names(self) == names(other)
    }
}

/// Returns the host and port of a URL, which identify a CA.
pub(crate) fn host_and_port(url: &str) -> String {
    let url = split_scheme(url).map_or(url, |(_, rest)| rest);
    url.split('/').next().unwrap_or_default().to_lowercase()
}

/// Normalizes a resolver's keys to Traefik's capitalization. Go matches keys case-insensitively.
pub(super) fn normalize_key_case(resolver: &mut Value) {
    rename_keys(resolver, &[ACCOUNT, CERTIFICATES]);
    resolver.get_mut(ACCOUNT).into_iter().for_each(normalize_account_keys);
    certificates_mut(resolver).for_each(normalize_certificate_keys);
}

/// Normalizes the keys of an account.
pub(super) fn normalize_account_keys(account: &mut Value) {
    rename_keys(account, &["Email", "Registration", "PrivateKey", "KeyType"]);
    account.get_mut("Registration").into_iter().for_each(|it| rename_keys(it, &["body", "uri"]));
}

/// Normalizes the keys of a certificate.
pub(super) fn normalize_certificate_keys(certificate: &mut Value) {
    rename_keys(certificate, &["domain", "certificate", "key", "Store", "Authority", "main"]);
    certificate.get_mut("domain").into_iter().for_each(|it| rename_keys(it, &["main", "sans"]));
}

/// Returns the certificates of a resolver whose keys are normalized.
pub(super) fn certificates_mut(resolver: &mut Value) -> impl Iterator<Item = &mut Value> {
    resolver.get_mut(CERTIFICATES).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Returns the key paths of the unusable entries of a resolver whose keys are normalized.
pub(super) fn find_corrupt_entries(name: &str, resolver: &Value) -> Vec<String> {
    if !resolver.is_object() && !resolver.is_null() {
        return vec![name.to_owned()];
    }
    let mut paths = Vec::new();
    if !resolver[ACCOUNT].is_null() && !is_valid_account(&resolver[ACCOUNT]) {
        paths.push(format!("{name}.{ACCOUNT}"));
    }
    match &resolver[CERTIFICATES] {
        Value::Null => {}
        Value::Array(certificates) => {
            for (index, certificate) in certificates.iter().enumerate() {
                let stored = StoredCertificate::deserialize(certificate).ok();
                if stored.and_then(|stored| stored.decode(None)).is_none() {
                    paths.push(format!("{name}.{CERTIFICATES}[{index}]"));
                }
            }
        }
        _ => paths.push(format!("{name}.{CERTIFICATES}")),
    }
    paths
}

fn is_valid_account(account: &Value) -> bool {
    account.is_object()
        && StoredAccount::deserialize(account)
            .is_ok_and(|account| account.private_key.is_empty() || account.key().is_some())
}

/// Renames keys to the capitalization in `names`. Null values are treated as missing.
fn rename_keys(value: &mut Value, names: &[&str]) {
    let Value::Object(fields) = value else { return };
    let mut renamed = Map::new();
    for (key, value) in std::mem::take(fields) {
        match names.iter().find(|name| name.eq_ignore_ascii_case(&key)) {
            Some(_) if value.is_null() => {}
            // If a key appears twice, the canonical capitalization wins.
            Some(name) if **name == key || !renamed.contains_key(*name) => {
                renamed.insert((*name).to_owned(), value);
            }
            Some(_) => {}
            None => drop(renamed.insert(key, value)),
        }
    }
    *fields = renamed;
}

pub(super) const ACCOUNT: &str = "Account";
pub(super) const CERTIFICATES: &str = "Certificates";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(mut written: Value, expected: &Value) {
        normalize_key_case(&mut written);
        assert_eq!(&written, expected);
    }

    #[test]
    fn json_keys_are_case_insensitive() {
        let certificate = json!({"domain": {"main": "a.org", "sans": ["b.org"]}, "key": "k"});
        let account = json!({"Email": "a@b", "Registration": {"uri": "https://ca/1"}});
        let expected = json!({"Account": account, "Certificates": [certificate], "New": 1});
        check(expected.clone(), &expected);
        let domain = json!({"MAIN": "a.org", "Sans": ["b.org"]});
        let registration = json!({"URI": "https://ca/1", "Body": null});
        let other = json!({
            "account": {"EMAIL": "a@b", "registration": registration, "privateKey": null},
            "certificates": [{"Domain": domain, "KEY": "k", "store": null}],
            "New": 1,
        });
        check(other, &expected);
        check(json!({"account": null, "certificates": null}), &json!({}));
        check(json!({"account": 1, "Account": 2}), &json!({"Account": 2}));
        check(json!({"Account": 2, "account": 1}), &json!({"Account": 2}));
        check(json!([1]), &json!([1]));
    }
}
