//! Type-driven redaction: decides which values of a parsed tree are secret, and how they are
//! masked.
//!
//! Files, diffs and the API's object views all use [`SchemaPosition`], so they hide the same
//! values. Where the schema has no type (plugin settings, misspelled keys, sections that only hold
//! anchors), the key name and the shape of the value decide.

use std::sync::LazyLock;

use serde::Serialize;
use serde_json::Value;

use super::untyped::{has_password_hash, is_private_content, mask_credentials};
use super::{MASK, is_secret_header};
use crate::decode::option_tree::{OptionKind, OptionTree};
use crate::decode::schema::list_options;
use crate::secret_resource_refs::StringOptionKind;
use crate::static_config::StaticConfiguration;

/// Returns `settings` as JSON with `***` for secrets, or `None` if it has none.
pub(crate) fn to_redacted_json(settings: &impl Serialize, options: &OptionTree) -> Option<Value> {
    let mut value = serde_json::to_value(settings).unwrap_or_default();
    redact(&mut value, SchemaPosition::root(options)).then_some(value)
}

/// Returns `true` if a value was replaced.
fn redact(value: &mut Value, position: SchemaPosition<'_>) -> bool {
    let mask = match value {
        Value::Null | Value::Bool(_) => None,
        Value::Number(number) => position.mask(&number.to_string()),
        Value::String(text) => position.mask(text),
        Value::Array(items) => {
            return items.iter_mut().map(|it| redact(it, position.item())).filter(|it| *it).count()
                > 0;
        }
        Value::Object(entries) => {
            let mut texts = entries.iter().filter_map(|(key, it)| Some((key, it.as_str()?)));
            let position = match texts.any(|(key, text)| names_secret_header(key, text)) {
                true => position.with_secret_header(),
                false => position,
            };
            let redacted = entries.iter_mut().map(|(key, it)| redact(it, position.entry(key)));
            return redacted.filter(|it| *it).count() > 0;
        }
    };
    mask.map(|mask| *value = Value::String(mask)).is_some()
}

/// A position in the option schema.
#[derive(Clone, Copy)]
pub struct SchemaPosition<'a> {
    /// `None` if the position is not in the schema.
    options: Option<&'a OptionTree>,
    /// The same position in the static configuration, which may be in a file of the file provider.
    static_options: Option<&'a OptionTree>,
    is_root: bool,
    is_item: bool,
    /// The type that applies to everything at and below this position, whatever its shape.
    inherited_role: Option<StringOptionKind>,
    /// The key names a credential header, or an object.
    has_secret_name: bool,
    /// The mapping is a pair such as `{name: Authorization, value: …}`.
    is_secret_header: bool,
}

impl<'a> SchemaPosition<'a> {
    pub fn root(options: &'a OptionTree) -> Self {
        Self {
            options: Some(options),
            static_options: None,
            is_root: true,
            is_item: false,
            inherited_role: None,
            has_secret_name: false,
            is_secret_header: false,
        }
    }

    pub fn with_secret_header(self) -> Self {
        Self { is_secret_header: true, ..self }
    }

    /// The position of a list's items.
    pub fn item(self) -> Self {
        Self {
            options: self.options.map(OptionTree::item),
            static_options: self.static_options.map(OptionTree::item),
            is_item: true,
            inherited_role: self.secret_role(),
            ..self
        }
    }

    /// The position of a mapping's value.
    pub fn entry(self, key: &str) -> Self {
        let is_map = self.options.is_some_and(|it| it.kind == Some(OptionKind::Map));
        let is_list = self.options.is_some_and(|it| it.kind == Some(OptionKind::List));
        if is_list && crate::key_indices::is_index(key) {
            return self.item();
        }
        let options = self.options.and_then(|it| it.child(key));
        let is_header_value = self.is_secret_header && key.to_lowercase().starts_with("value");
        let static_options = match self.is_root && options.is_none() {
            true => STATIC_SCHEMA.child(key),
            false => self.static_options.and_then(|it| it.child(key)),
        };
        let is_secret = is_header_value
            || options.is_none() && is_untyped_secret_key(key)
            || static_options.is_some_and(|it| it.role == StringOptionKind::Secret);
        Self {
            // Treat a misspelled option like the option it resembles.
            options: options.or_else(|| self.options?.nearest_child(key)),
            static_options,
            is_root: false,
            is_item: false,
            inherited_role: if is_secret {
                Some(StringOptionKind::Secret)
            } else {
                self.secret_role()
            },
            has_secret_name: is_map && is_secret_header(key),
            is_secret_header: false,
        }
    }

    /// Returns the mask for a scalar, or `None` if it is not secret.
    pub fn mask(self, text: &str) -> Option<String> {
        if let Some(accounts) = self.split_accounts(text) {
            let masks = accounts.iter().map(|it| self.item().mask(it).unwrap_or_default());
            return Some(masks.collect::<Vec<_>>().join(","));
        }
        let role =
            self.secret_role().or(self.options.map(|it| it.role)).unwrap_or(StringOptionKind::Free);
        let is_secret = match role {
            _ if text.is_empty() => return None,
            StringOptionKind::Account => {
                // Without a colon, the whole text may be the password.
                let name = text.find(':').map_or(0, |colon| colon + 1);
                return Some(format!("{}{MASK}", &text[..name]));
            }
            StringOptionKind::Secret => true,
            // A string in place of a section may be the value of any option in it.
            StringOptionKind::None => {
                self.options.is_some_and(|it| it.kind == Some(OptionKind::Section))
            }
            StringOptionKind::FileOrContent => is_private_content(text),
            StringOptionKind::Free => {
                has_password_hash(text)
                    || text.contains("-----BEGIN") && is_private_content(text)
                    || self.options.is_none() && assigns_secret(text)
            }
            _ => false,
        };
        if is_secret || self.has_secret_name || text.contains("PRIVATE KEY") {
            return Some(MASK.to_owned());
        }
        mask_credentials(text)
    }

    /// Returns the entries of a list of accounts that is written as one string with commas, or
    /// `None` for any other scalar.
    pub fn split_accounts(self, text: &str) -> Option<Vec<&str>> {
        let is_list =
            !self.is_item && self.options.is_some_and(|it| it.kind == Some(OptionKind::List));
        (is_list && self.secret_role() == Some(StringOptionKind::Account) && text.contains(','))
            .then(|| text.split(',').map(str::trim).collect())
    }

    fn secret_role(self) -> Option<StringOptionKind> {
        let own = self.options.map(|it| it.role);
        self.inherited_role.or(
            own.filter(|role| matches!(role, StringOptionKind::Secret | StringOptionKind::Account))
        )
    }
}

/// Returns `true` for the first entry of `{name: Authorization, value: …}`.
pub fn names_secret_header(key: &str, text: &str) -> bool {
    ["name", "header"].iter().any(|it| key.eq_ignore_ascii_case(it)) && is_secret_header(text)
}

/// Returns `true` for a variable or a flag such as `CF_DNS_API_TOKEN=…`, as Compose files list them.
fn assigns_secret(text: &str) -> bool {
    let Some((name, value)) = text.split_once('=') else { return false };
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
    is_name && !value.is_empty() && is_untyped_secret_key(name)
}

fn is_untyped_secret_key(key: &str) -> bool {
    let key = key.to_lowercase();
    is_secret_header(&key)
        || ["pass", "passwd", "passphrase", "pwd"].iter().any(|it| key.ends_with(it))
        || ["authsources", "bypassheaders", "hmacencoded"].contains(&key.as_str())
}

/// The static options, with the role `Secret` for all that hold a credential.
pub(crate) static STATIC_SCHEMA: LazyLock<OptionTree> = LazyLock::new(|| {
    let mut options = list_options::<StaticConfiguration>();
    for option in &mut options {
        if STATIC_CREDENTIALS.iter().any(|end| option.path.ends_with(end)) {
            option.role = StringOptionKind::Secret;
        }
    }
    OptionTree::new(&options)
});
/// How the paths of the static options end that hold a credential in a plain string.
const STATIC_CREDENTIALS: [&str; 7] = [
    ".token",
    ".password",
    ".secretAccessKey",
    ".hmacEncoded",
    ".tls.key",
    // Ferrovia sends these to a collector or a provider.
    ".headers.<name>",
    "alerts.destinations.<name>.url",
];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::dynamic::{Middleware, Service};

    fn check_service(settings: Value, path: &str, expected: &str) {
        let service: Service =
            serde_json::from_value(json!({"loadBalancer": settings})).expect("a service");
        let shown = service.to_redacted_json().expect("a secret");
        assert_eq!(shown["loadBalancer"].pointer(path), Some(&json!(expected)), "{shown}");
    }

    #[test]
    fn plugin_settings_are_redacted_by_key_name() {
        let settings = json!({"plugin": {"demo": {
            "clientId": "shop", "clientSecret": "a", "session": {"secret": "b", "name": "c"},
            "keys": [{"id": "d", "key": "e"}], "secretValues": ["f"], "secrets": {"x": "g"},
            "bypassHeaders": {"X-Internal": "h"}, "password": 1234, "useToken": true,
        }}});
        let expected = json!({"plugin": {"demo": {
            "clientId": "shop", "clientSecret": "***", "session": {"secret": "***", "name": "c"},
            "keys": [{"id": "d", "key": "***"}], "secretValues": ["***"], "secrets": {"x": "***"},
            "bypassHeaders": {"X-Internal": "***"}, "password": "***", "useToken": true,
        }}});
        let middleware: Middleware = serde_json::from_value(settings).expect("a middleware");
        assert_eq!(middleware.to_redacted_json(), Some(expected));
    }

    #[test]
    fn auth_sources_in_a_dynamic_file_are_redacted() {
        let options = crate::decode::schema::list_options::<crate::dynamic::Configuration>();
        let file = |keys| json!({"authSources": {"staff": {"jwt": {"jwksFile": keys}}}});
        let shown =
            to_redacted_json(&file(r#"{"keys": [{"k": "a"}]}"#), &OptionTree::new(&options));
        assert_eq!(shown, Some(file(MASK)));
    }

    #[test]
    fn services_are_redacted_by_option_type() {
        let server = |url: &str| json!({"servers": [{"url": url}]});
        check_service(server("http://a:b,'c@h/"), "/servers/0/url", "http://***@h/");
        check_service(server("http://a:b/c@h/"), "/servers/0/url", "http://***@h/");
        check_service(server("http://h/?a=1&token=x"), "/servers/0/url", "http://h/?a=1&token=***");
        let check = json!({"healthCheck": {"headers": {"X-Any": "a"}}});
        check_service(check, "/healthCheck/headers/X-Any", "***");
        for key in ["send", "sendLine", "sendHex"] {
            let servers = json!({"servers": [{"healthCheck": {"steps": [{key: "aa"}]}}]});
            check_service(servers, &format!("/servers/0/healthCheck/steps/0/{key}"), "***");
        }
        check_service(json!({"fastcgi": {"params": {"DB": "a"}}}), "/fastcgi/params/DB", "***");
        check_service(json!({"uwsgi": {"params": {"DB": "a"}}}), "/uwsgi/params/DB", "***");
        let sticky = json!({"sticky": {"cookie": {"dynamicKey": "a"}}});
        check_service(sticky, "/sticky/cookie/dynamicKey", "***");
    }

    #[test]
    fn private_keys_count_as_secret_but_paths_certificates_and_public_jwks_do_not() {
        for text in ["/etc/a.key", "-----BEGIN CERTIFICATE-----\nAA\n", r#"{"keys": [{"n": "a"}]}"#]
        {
            assert!(!is_private_content(text), "{text}");
        }
        let both = "-----BEGIN CERTIFICATE-----\nAA\n-----BEGIN EC KEY-----\nBB\n";
        for text in [both, "AA\nBB", r#"{"keys": [{"k": "a"}]}"#, "{broken", &"A".repeat(64)] {
            assert!(is_private_content(text), "{text}");
        }
    }
}
