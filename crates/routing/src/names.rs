//! Names of objects as the program knows them: `name@provider`.

use std::borrow::Cow;

/// Gives `name` the provider of the object that refers to it, unless it has one.
pub fn qualify<'a>(name: &'a str, owner: &str) -> Cow<'a, str> {
    match provider_of(owner) {
        provider if provider.is_empty() || name.contains('@') => Cow::Borrowed(name),
        provider => Cow::Owned([name, "@", provider].concat()),
    }
}

/// The provider of a qualified name; empty if it has none.
pub fn provider_of(name: &str) -> &str {
    split_name(name).1
}

/// The name as its provider has it, and the provider.
pub fn split_name(name: &str) -> (&str, &str) {
    name.rsplit_once('@').unwrap_or((name, ""))
}
