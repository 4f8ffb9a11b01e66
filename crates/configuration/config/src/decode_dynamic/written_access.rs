//! Decides whether the errors of an object can affect its access control.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::ConfigObjectKind as Kind;
use crate::diagnostic::Diagnostic;
use crate::dynamic::{AccessRestriction, Configuration, MIDDLEWARE_KINDS};
use crate::suggest::nearest;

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
        mut valid_part: Configuration,
        errors: &[Diagnostic],
    ) -> Self {
        let Configuration { http, tcp, .. } = &mut valid_part;
        let mut restriction = AccessRestriction::AllClients;
        if let Some(middleware) = http.middlewares.get_mut(name) {
            restore_kind(Arc::make_mut(middleware), errors);
            restriction = middleware.access_restriction();
        }
        if let Some(middleware) = tcp.middlewares.get_mut(name) {
            restore_kind(middleware, errors);
            restriction = middleware.access_restriction();
        }
        let options = access_options(kind);
        if restriction == AccessRestriction::Known
            || errors.iter().any(|error| affects_access(error, &options))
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

/// Gives a middleware without any valid option the kind that its errors are in.
fn restore_kind<T: Default + PartialEq + DeserializeOwned>(
    middleware: &mut T,
    errors: &[Diagnostic],
) {
    if *middleware == T::default() {
        let kinds = errors.iter().filter_map(|error| intended_path(error).first().copied());
        let kinds: Map<_, _> = kinds.map(|kind| (kind.to_owned(), Map::new().into())).collect();
        *middleware = serde_json::from_value(Value::Object(kinds)).unwrap_or_default();
    }
}

/// Returns the names of the options that are guards, or select them.
fn access_options(kind: Kind) -> Vec<&'static str> {
    match kind {
        Kind::Router | Kind::TcpRouter => {
            vec!["middlewares", "tls", "options", "clientAuth", "entryPoints", "parentRefs"]
        }
        Kind::Service => vec!["middlewares"],
        Kind::Middleware | Kind::TcpMiddleware => {
            let kinds = MIDDLEWARE_KINDS.iter();
            let guards = kinds.filter(|kind| kind.access_restriction == AccessRestriction::Known);
            guards.map(|kind| kind.name).chain(["chain", "middlewares"]).collect()
        }
        Kind::TlsOptions => vec!["clientAuth", "clientAuthType", "caFiles", "crlFiles"],
        _ => Vec::new(),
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
            // These sections also have options that decide no access.
            ["tls" | "chain", option, ..] | [option, ..] => options.contains(&option),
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
