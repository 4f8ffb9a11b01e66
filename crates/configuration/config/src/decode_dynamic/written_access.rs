//! Decides whether the errors of an object can affect its access control.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::ConfigObjectKind as Kind;
use crate::decode::json;
use crate::diagnostic::Diagnostic;
use crate::dynamic::{AccessRestriction, Configuration, MIDDLEWARE_KINDS};
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue};
use crate::suggest::nearest;
use crate::unknown_key::{is_harmless_in_router, is_near_miss};

/// What the newest text of a rejected object says about access.
#[derive(Clone, Debug, PartialEq)]
pub enum WrittenAccess {
    /// The object without its invalid values, none of which decides access.
    Readable(Arc<Configuration>),
    /// An error is in a guard, or in the choice of guards.
    Invalid,
    /// There is no such text, as if the object were deleted.
    Missing,
}

impl WrittenAccess {
    pub(super) fn new(
        kind: Kind,
        name: &str,
        node: &ConfigTreeNode,
        mut valid_part: Configuration,
        errors: &[Diagnostic],
    ) -> Self {
        if matches!(kind, Kind::Router | Kind::TcpRouter | Kind::UdpRouter) {
            return match !node.entries().is_empty() && errors.iter().all(is_harmless_router_error) {
                true => Self::Readable(Arc::new(valid_part)),
                false => Self::Invalid,
            };
        }
        let options = access_options(kind);
        if node.entries().is_empty() {
            // It is a list or a single value, so nothing of it has been decoded.
            return if mentions_any(node, &options) { Self::Invalid } else { Self::Missing };
        }
        let Configuration { http, tcp, .. } = &mut valid_part;
        let mut restriction = AccessRestriction::AllClients;
        if let Some(middleware) = http.middlewares.get_mut(name) {
            restore_kind(Arc::make_mut(middleware), node, errors);
            restriction = middleware.access_restriction();
        }
        if let Some(middleware) = tcp.middlewares.get_mut(name) {
            restore_kind(middleware, node, errors);
            restriction = middleware.access_restriction();
        }
        if restriction == AccessRestriction::Known
            || errors.iter().any(|error| affects_access(error, &options))
            || errors.iter().any(|error| is_restriction_in_service(kind, error))
        {
            return Self::Invalid;
        }
        Self::Readable(Arc::new(valid_part))
    }

    /// Returns the object, if its access control is readable.
    pub fn readable(&self) -> Option<&Configuration> {
        match self {
            Self::Readable(object) => Some(object),
            Self::Invalid | Self::Missing => None,
        }
    }
}

/// Any part of a router may restrict access, unless it is known not to.
fn is_harmless_router_error(error: &Diagnostic) -> bool {
    let mut path = Vec::from_iter(error.key_path().split(['.', '[']).filter(|it| !it.is_empty()));
    if let Some(unknown) = error.unknown_key() {
        if !unknown.valid_keys.iter().any(|option| is_near_miss(&unknown.key, option)) {
            return unknown.is_harmless() || unknown.is_null;
        }
        if is_near_miss(&unknown.key, "service") {
            return true;
        }
        path.push(&unknown.key);
    }
    matches!(path[..], ["tls", option, ..] | [option, ..] if is_harmless_in_router(option))
}

/// Gives a middleware without any valid option the kind that it names or misspells.
fn restore_kind<T: Default + PartialEq + DeserializeOwned>(
    middleware: &mut T,
    node: &ConfigTreeNode,
    errors: &[Diagnostic],
) {
    if *middleware == T::default() {
        let kinds = errors.iter().filter_map(|error| intended_path(error).first().copied());
        let kinds = kinds.chain(node.entries().iter().map(|(key, _)| key.text.as_str()));
        let kinds: Map<_, _> = kinds.map(|kind| (kind.to_owned(), Map::new().into())).collect();
        *middleware = json::decode(&Value::Object(kinds)).unwrap_or_default();
    }
}

/// Returns the names of the options that are guards, or select them.
fn access_options(kind: Kind) -> Vec<&'static str> {
    match kind {
        Kind::Service => vec!["middlewares"],
        Kind::Middleware | Kind::TcpMiddleware => {
            guard_kinds().chain(["chain", "middlewares"]).collect()
        }
        Kind::TlsOptions => vec!["clientAuth", "clientAuthType", "caFiles", "crlFiles"],
        _ => Vec::new(),
    }
}

fn guard_kinds() -> impl Iterator<Item = &'static str> {
    let kinds = MIDDLEWARE_KINDS.iter();
    kinds.filter(|kind| kind.access_restriction == AccessRestriction::Known).map(|kind| kind.name)
}

/// Returns `true` for a guard, or a router's restriction, that is written anywhere in a service.
fn is_restriction_in_service(kind: Kind, error: &Diagnostic) -> bool {
    let mut restrictions = guard_kinds().chain(["middlewares", "entryPoints", "clientAuth"]);
    matches!(kind, Kind::Service | Kind::TcpService | Kind::UdpService)
        && error.unknown_key().is_some_and(|unknown| {
            !unknown.is_null && restrictions.any(|name| is_near_miss(&unknown.key, name))
        })
}

fn mentions_any(node: &ConfigTreeNode, options: &[&str]) -> bool {
    let is_option = |text: &str| nearest(text, options.iter().copied()).is_some();
    match &node.value {
        ConfigTreeValue::Null => false,
        ConfigTreeValue::Scalar(scalar) => scalar.text.split([':', ' ']).any(is_option),
        ConfigTreeValue::Sequence(items) => items.iter().any(|item| mentions_any(item, options)),
        ConfigTreeValue::Mapping(entries) => {
            entries.iter().any(|(key, value)| is_option(&key.text) || mentions_any(value, options))
        }
    }
}

fn affects_access(error: &Diagnostic, options: &[&str]) -> bool {
    let path = intended_path(error);
    // An unknown key may also be an option at the wrong depth.
    let is_option = |key: &&str| nearest(key, options.iter().copied()).is_some();
    let is_misplaced = error.unknown_key().is_some() && path.last().is_some_and(is_option);
    is_misplaced
        || match path[..] {
            [] => !options.is_empty(),
            // A chain also has options that decide no access.
            ["chain", option, ..] | [option, ..] => options.contains(&option),
        }
}

/// Returns the keys that lead to an error. An unknown key counts as the option that it resembles.
fn intended_path(error: &Diagnostic) -> Vec<&str> {
    let known = error.key_path().split(['.', '[']).filter(|key| !key.is_empty());
    let unknown = error.unknown_key().map(|unknown| {
        nearest(&unknown.key, unknown.valid_keys.iter().copied()).unwrap_or(&unknown.key)
    });
    known.chain(unknown).collect()
}
