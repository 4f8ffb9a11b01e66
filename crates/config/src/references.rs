//! Types of options that hold a secret, or name something on this machine, and the walk over the settings of a
//! middleware that finds them.
//!
//! All are plain texts in files and in JSON. The type of an option decides what the API shows, what control nodes pass on
//! to data nodes, what an object of a cluster may say, and where a value of a Secret may stand.

use std::collections::hash_map::RandomState;
use std::fmt;
use std::hash::BuildHasher;
use std::ops::Deref;
use std::sync::LazyLock;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::conceal::redacted;
use crate::decode::schema::{self, KeyTree};
use crate::dynamic::{
    ApiKey, BrowserCheck, Hmac, Jwt, Ldap, Middleware, Named, OAuthIntrospection, Oidc, Service,
    TcpService,
};

/// What the text of an option is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It is no text, but a number, a switch or a section.
    #[default]
    None,
    /// It stands for itself.
    Text,
    /// A password, a key or a token.
    Secret,
    /// The name and the hashed password of somebody.
    Account,
    /// The name of a file.
    FilePath,
    /// The name of a file with countries, which nobody gets to see.
    DatabasePath,
    /// The name of a file, or what would stand in it.
    FileOrContent,
    /// Names files whose names depend on the request.
    FilePattern,
    FolderPath,
    /// The name of a folder with rules, which control nodes pass on.
    RulesFolder,
    /// The name of an environment variable.
    VariableName,
    /// Something in settings whose keys are not known here, such as those of a plug-in.
    Free,
}

/// Defines a type for each role that an option can have by itself.
macro_rules! roles {
    ($($(#[$meta:meta])* $role:ident,)*) => {
        $(
            $(#[$meta])*
            #[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
            pub struct $role(String);

            impl $role {
                pub fn as_str(&self) -> &str {
                    &self.0
                }
            }

            impl Deref for $role {
                type Target = str;

                fn deref(&self) -> &str {
                    &self.0
                }
            }

            impl From<&str> for $role {
                fn from(text: &str) -> Self {
                    Self(text.to_owned())
                }
            }

            impl From<String> for $role {
                fn from(text: String) -> Self {
                    Self(text)
                }
            }

            impl From<$role> for String {
                fn from(it: $role) -> Self {
                    it.0
                }
            }
        )*

        impl Role {
            /// The role of an option, by the name of its type.
            pub fn of_type(name: &str) -> Self {
                match name {
                    $(stringify!($role) => Self::$role,)*
                    _ => Self::Text,
                }
            }
        }
    };
}

roles! {
    /// A password, a key or a token.
    Secret,
    /// The name and the hashed password of somebody, as `htpasswd` writes them.
    Account,
    /// The name of a file.
    FilePath,
    /// The name of a file with countries.
    DatabasePath,
    /// The name of a file, or what would stand in it: PEM, or a JWK set.
    FileOrContent,
    /// The name of a file, with parts that depend on the request.
    FilePattern,
    /// The name of a folder.
    FolderPath,
    /// The name of a folder with rules.
    RulesFolder,
    /// The name of an environment variable.
    VariableName,
}

macro_rules! shown_as_text {
    ($($role:ident),*) => {
        $(
            impl fmt::Debug for $role {
                fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                    fmt::Debug::fmt(&self.0, formatter)
                }
            }

            impl fmt::Display for $role {
                fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                    formatter.write_str(&self.0)
                }
            }
        )*
    };
}
shown_as_text!(FilePath, DatabasePath, FilePattern, FolderPath, RulesFolder, VariableName);

macro_rules! shown_as_mark {
    ($($role:ident),*) => {
        $(impl fmt::Debug for $role {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, "{}({:016x})", stringify!($role), MARKS.hash_one(&self.0))
            }
        })*
    };
}
shown_as_mark!(Secret, Account, FileOrContent);

/// Other texts have other marks: what middlewares share is found by them. Nobody can guess a text by its mark.
static MARKS: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Settings of which every text can stand elsewhere: `file:/run/secrets/x` is the text of a file, `env:NAME` that of an
/// environment variable.
pub trait TextsElsewhere: Serialize + serde::de::DeserializeOwned {}

macro_rules! with_texts_elsewhere {
    ($($settings:ident),*) => {
        $(impl TextsElsewhere for $settings {})*
        const WITH_TEXTS_ELSEWHERE: &[&str] = &[$(stringify!($settings)),*];
    };
}
with_texts_elsewhere!(Oidc, Jwt, OAuthIntrospection, Ldap, ApiKey, Hmac, BrowserCheck);

/// Tells whether the texts of a structure can stand elsewhere: [`TextsElsewhere`].
pub(crate) fn has_texts_elsewhere(structure: &str) -> bool {
    WITH_TEXTS_ELSEWHERE.contains(&structure)
}

/// A text of a middleware's settings that is secret, or may name something outside of them.
#[derive(Debug)]
pub struct Reference<'a> {
    /// Where it stands, such as `oidc.clientConfig.tls.ca`.
    pub option: &'a str,
    pub role: Role,
    /// It may begin with `file:` or `env:`.
    pub may_stand_elsewhere: bool,
    pub text: &'a mut String,
}

/// What a text names on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outside<'a> {
    File(&'a str),
    /// A file with countries.
    Database(&'a str),
    FilePattern(&'a str),
    Folder(&'a str),
    /// A folder with the rules of a firewall.
    Rules(&'a str),
    Variable(&'a str),
}

impl Reference<'_> {
    /// What the text names on this machine. `None`: nothing.
    pub fn outside(&self) -> Option<Outside<'_>> {
        let text = self.text.as_str();
        if self.may_stand_elsewhere {
            if let Some(file) = text.strip_prefix(FILE) {
                return Some(Outside::File(file));
            }
            if let Some(name) = text.strip_prefix(VARIABLE) {
                return Some(Outside::Variable(name));
            }
        }
        match self.role {
            _ if text.is_empty() => None,
            Role::FilePath => Some(Outside::File(text)),
            Role::DatabasePath => Some(Outside::Database(text)),
            Role::FileOrContent if !is_content(text) => Some(Outside::File(text)),
            Role::FilePattern => Some(Outside::FilePattern(text)),
            Role::FolderPath => Some(Outside::Folder(text)),
            Role::RulesFolder => Some(Outside::Rules(text)),
            Role::VariableName => Some(Outside::Variable(text)),
            _ => None,
        }
    }

    /// Names a file in the place of what the text names now.
    pub fn set_file(&mut self, file: &str) {
        let is_elsewhere = self.may_stand_elsewhere
            && (self.text.starts_with(FILE) || self.text.starts_with(VARIABLE));
        let start = if is_elsewhere { FILE } else { "" };
        *self.text = format!("{start}{file}");
    }
}

/// The file with countries that is looked for in a folder, if an option names that.
pub const USUAL_DATABASE: &str = "IP2LOCATION-LITE-DB1.IPV6.BIN";
const FILE: &str = "file:";
const VARIABLE: &str = "env:";

/// Tells a text from the name of a file that has it.
fn is_content(text: &str) -> bool {
    text.contains("-----BEGIN") || text.trim_start().starts_with('{')
}

impl Middleware {
    /// Visits every text that is secret, or may name something on this machine. Gives the settings anew if `visit` changed
    /// one. The options of a plug-in's section are not known here; what the section comes to has them.
    pub fn references(&self, visit: &mut dyn FnMut(Reference<'_>)) -> Option<Self> {
        let mut settings = serde_json::to_value(self).ok()?;
        let mut is_changed = false;
        let mut visit = |reference: Reference<'_>| {
            let Reference { option, role, may_stand_elsewhere, text } = reference;
            let before = text.clone();
            visit(Reference { option, role, may_stand_elsewhere, text });
            is_changed |= *text != before;
        };
        walk(&mut settings, options(), &mut String::new(), &mut visit);
        if is_changed { serde_json::from_value(settings).ok() } else { None }
    }

    /// The option that names a value of a Secret of Kubernetes, if there is one: only the provider can put the value there.
    /// Without it, whoever sends the name would pass for somebody who knows the value.
    pub fn unresolved_secret(&self) -> Option<String> {
        let text = serde_json::to_string(self).ok().filter(|text| mentions_secret(text))?;
        let mut path = String::new();
        find_secret_name(&serde_json::from_str(&text).ok()?, &mut path);
        Some(path)
    }

    /// The settings for people, if something must be left out of them.
    pub fn concealed(&self) -> Option<Value> {
        redacted(self, options())
    }
}

impl Service {
    /// The settings with `***` for secrets, or `None` if they have none.
    pub fn concealed(&self) -> Option<Value> {
        static OPTIONS: LazyLock<KeyTree> =
            LazyLock::new(|| KeyTree::new(&schema::options::<Service>()));
        redacted(self, &OPTIONS)
    }
}

impl TcpService {
    /// The settings with `***` for secrets, or `None` if they have none.
    pub fn concealed(&self) -> Option<Value> {
        static OPTIONS: LazyLock<KeyTree> =
            LazyLock::new(|| KeyTree::new(&schema::options::<TcpService>()));
        redacted(self, &OPTIONS)
    }
}

/// Decodes a `String` option through the type `T`, which gives it that role in the schema.
pub(crate) fn with_role<'de, T, D>(from: D) -> Result<String, D::Error>
where
    T: Deserialize<'de> + Into<String>,
    D: Deserializer<'de>,
{
    T::deserialize(from).map(Into::into)
}

/// Decodes a map of `String`s whose values have the role [`Role::Secret`].
pub(crate) fn secret_values<'de, D: Deserializer<'de>>(from: D) -> Result<Named<String>, D::Error> {
    let values = Named::<Secret>::deserialize(from)?;
    Ok(values.into_iter().map(|(name, value)| (name, value.into())).collect())
}

/// The options of middlewares.
pub fn options() -> &'static KeyTree {
    static OPTIONS: LazyLock<KeyTree> =
        LazyLock::new(|| KeyTree::new(&schema::options::<Middleware>()));
    &OPTIONS
}

/// How the name of a Secret's value begins; the names of the Secret and of its key follow.
pub const SECRET_NAME: &str = "urn:k8s:secret:";

/// Tells whether a text has the name of a Secret's value.
pub fn mentions_secret(text: &str) -> bool {
    let is_name = |part: &[u8]| part.eq_ignore_ascii_case(SECRET_NAME.as_bytes());
    text.as_bytes().windows(SECRET_NAME.len()).any(is_name)
}

/// Follows `path` to the first such text.
fn find_secret_name(value: &Value, path: &mut String) -> bool {
    let length = path.len();
    let mut look = |key: &str, value: &Value| {
        path.push_str(key);
        let is_here = mentions_secret(key) || find_secret_name(value, path);
        if !is_here {
            path.truncate(length);
        }
        is_here
    };
    match value {
        Value::String(text) => mentions_secret(text),
        Value::Array(items) => {
            items.iter().enumerate().any(|(at, item)| look(&format!("[{at}]"), item))
        }
        Value::Object(fields) => {
            let dot = if length == 0 { "" } else { "." };
            fields.iter().any(|(key, field)| look(&format!("{dot}{key}"), field))
        }
        _ => false,
    }
}

fn walk(
    value: &mut Value,
    tree: &KeyTree,
    path: &mut String,
    visit: &mut dyn FnMut(Reference<'_>),
) {
    let length = path.len();
    match value {
        Value::String(text) => {
            let (role, may_stand_elsewhere) = (tree.role, tree.may_stand_elsewhere);
            if may_stand_elsewhere || !matches!(role, Role::None | Role::Text | Role::Free) {
                visit(Reference { option: path, role, may_stand_elsewhere, text });
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                path.push_str(&format!("[{index}]"));
                walk(item, tree.item(), path, visit);
                path.truncate(length);
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                let Some(tree) = tree.child(key) else { continue };
                if length > 0 {
                    path.push('.');
                }
                path.push_str(key);
                walk(field, tree, path, visit);
                path.truncate(length);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn middleware(settings: Value) -> Middleware {
        serde_json::from_value(settings).expect("a middleware")
    }

    #[test]
    fn texts_tell_what_they_name() {
        let check = |settings: Value, expected: &[(&str, Outside<'_>)]| {
            let mut found = Vec::new();
            middleware(settings).references(&mut |reference| {
                if let Some(outside) = reference.outside() {
                    found.push(format!("{}: {outside:?}", reference.option));
                }
            });
            let expected = expected.iter().map(|(option, it)| format!("{option}: {it:?}"));
            assert_eq!(found, expected.collect::<Vec<_>>());
        };
        let tls = json!({"ca": "/ca.pem", "cert": "file:/a", "key": "-----BEGIN PRIVATE KEY-----"});
        check(
            json!({"oidc": {"clientSecret": "env:A", "clientConfig": {"tls": tls}}}),
            &[
                ("oidc.clientConfig.tls.ca", Outside::File("/ca.pem")),
                ("oidc.clientConfig.tls.cert", Outside::File("/a")),
                ("oidc.clientSecret", Outside::Variable("A")),
            ],
        );
        // Every text of a login may stand elsewhere, and no other one.
        check(json!({"ldap": {"baseDN": "env:A"}}), &[("ldap.baseDN", Outside::Variable("A"))]);
        check(json!({"addPrefix": {"prefix": "env:A"}}), &[]);
        check(json!({"jwt": {"jwksFile": " {\"keys\": []}"}}), &[]);
        check(
            json!({"fail2ban": {"denylist": {"files": ["/a", "/b"]}}}),
            &[
                ("fail2ban.denylist.files[0]", Outside::File("/a")),
                ("fail2ban.denylist.files[1]", Outside::File("/b")),
            ],
        );
        check(
            json!({"rateLimit": {"redis": {"tls": {"ca": "/a"}}}}),
            &[("rateLimit.redis.tls.ca", Outside::File("/a"))],
        );
    }

    #[test]
    fn other_files_take_the_place_of_those_that_are_named() {
        let check = |text: &str, expected: &str| {
            let settings = middleware(json!({"jwt": {"jwksFile": text, "claims": "a"}}));
            let changed = settings.references(&mut |mut it| {
                if it.outside().is_some() {
                    it.set_file("/b");
                }
            });
            let changed = changed.expect("another file").jwt.expect("the same kind");
            assert_eq!((&*changed.jwks_file, &*changed.claims), (expected, "a"));
        };
        check("/a", "/b");
        check("file:/a", "file:/b");
        check("env:A", "file:/b");
    }

    #[test]
    fn people_see_no_secrets() {
        let check = |settings: Value, expected: Option<Value>| {
            assert_eq!(middleware(settings).concealed(), expected);
        };
        check(json!({"headers": {"customRequestHeaders": {"X-A": "b"}}}), None);
        check(
            json!({"headers": {"customRequestHeaders": {"X-A": "b", "Authorization": "c"}}}),
            Some(
                json!({"headers": {"customRequestHeaders": {"X-A": "b", "Authorization": "***"}}}),
            ),
        );
        check(
            json!({"basicAuth": {"users": ["ann:$apr1$x", "bob"]}}),
            Some(json!({"basicAuth": {"users": ["ann:***", "***"]}})),
        );
        check(
            json!({"forwardAuth": {"address": "http://a:b@c/", "maxBodySize": 1, "tls": {
                "ca": "-----BEGIN CERTIFICATE-----", "key": "-----BEGIN PRIVATE KEY-----",
            }}}),
            Some(json!({"forwardAuth": {"address": "http://***@c/", "maxBodySize": 1, "tls": {
                "ca": "-----BEGIN CERTIFICATE-----", "key": "***",
            }}})),
        );
        check(
            json!({"plugin": {"demo": {"apiKey": "a", "Headers": [{"Name": "Cookie", "Value": "b"}]}}}),
            Some(json!({"plugin": {"demo": {
                "apiKey": "***", "Headers": [{"Name": "Cookie", "Value": "***"}],
            }}})),
        );
    }

    #[test]
    fn names_of_secrets_are_found_anywhere() {
        let check = |settings: Value, expected: Option<&str>| {
            assert_eq!(middleware(settings).unresolved_secret().as_deref(), expected);
        };
        check(json!({"geoblockFile": {"bypassHeaders": {"X-A": "b"}}}), None);
        let name = "urn:k8s:secret:a:b";
        let bypass = json!({"geoblockFile": {"bypassHeaders": {"X-A": name}}});
        check(bypass, Some("geoblockFile.bypassHeaders.X-A"));
        let respond = json!({"respond": {"body": "a URN:k8s:Secret:a:b"}});
        check(respond, Some("respond.body"));
        let list = json!({"ipAllowList": {"sourceRange": ["::1", name]}});
        check(list, Some("ipAllowList.sourceRange[1]"));
    }

    #[test]
    fn other_secrets_look_different_in_the_log() {
        let shown = |text: &str| format!("{:?}", Secret::from(text));
        assert!(shown("a") == shown("a") && shown("a") != shown("b"));
        assert!(!shown("geheim").contains("geheim"));
    }
}
