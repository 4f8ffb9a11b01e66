//! The one model of what protects a request.
//!
//! A [`ProtectionModel`] resolves the references of an object to its [`Protection`]: the checks that
//! a client must pass. It builds nothing, so it also describes objects that are broken, or that
//! only another node has. [`Protection::includes`] is the one comparison, and
//! [`ProtectionModel::reach`] the one answer to who a router admits.

mod address_set;
mod admission;
mod guard_names;
mod guards;
mod passage;
mod reach;
mod router_view;
mod search;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use self::address_set::{AddressSet, admits_strangers};
pub use self::admission::Admission;
pub use self::guard_names::{has_guard_name, may_be_guard_by_name};
pub use self::reach::{Audience, Opening, Reach};
pub use self::router_view::RouterView;
use self::search::CheckSearch;
use crate::decode_dynamic::ConfigObjectKind;
use crate::dynamic::{
    AccessRestriction, ClientAuth, Configuration, Middleware, NginxServer, TcpMiddleware,
};

/// A set of objects in which references can be resolved. All names are qualified.
pub trait ProtectionModel: Sized {
    /// Returns where an object would be defined. `scope` is that of the object that refers to it.
    fn find<'a>(
        &'a self,
        kind: ConfigObjectKind,
        name: &'a str,
        scope: Option<usize>,
    ) -> Option<Definition<'a>>;

    /// Returns the clients that a middleware allows, or `None` for an unknown or invalid plugin.
    fn restriction(&self, middleware: &Middleware) -> Option<AccessRestriction> {
        Some(middleware.access_restriction())
    }

    /// Returns the built-in middleware that implements a plugin, if there is one.
    fn built_in_equivalent(&self, _middleware: &Middleware) -> Option<Arc<Middleware>> {
        None
    }

    /// Returns `false` if provably no request matches an HTTP rule.
    fn may_match(&self, _rule: &str, _syntax: &str) -> bool {
        true
    }

    /// Returns `true` if a missing service could have listed a middleware that restricts access.
    fn could_have_had_checks(&self, _service: &str) -> bool {
        true
    }

    /// Returns who a router admits, by its rule, its parents, its TLS options and its guards.
    fn reach<'r>(&self, name: &str, router: impl Into<RouterView<'r>>) -> Reach {
        reach::find(self, name, router.into())
    }

    /// Returns the checks of a router, without those of its parents.
    fn router_protection<'r>(&self, name: &str, router: impl Into<RouterView<'r>>) -> Protection {
        CheckSearch::new(self).search_router(name, &router.into())
    }

    /// Returns the checks in an object and in those that it refers to.
    fn protection(&self, kind: ConfigObjectKind, name: &str) -> Protection {
        CheckSearch::new(self).search_object(kind, name)
    }
}

/// The place of an object. A reference is unresolved if the object is not there.
pub struct Definition<'a> {
    pub objects: &'a Configuration,
    /// Its name in `objects`.
    pub key: &'a str,
    /// The source in which its own references are resolved first, if sources share names.
    pub scope: Option<usize>,
}

impl<'a> Definition<'a> {
    pub fn new(objects: &'a Configuration, key: &'a str) -> Self {
        Self { objects, key, scope: None }
    }
}

/// The checks that can deny the requests of an object.
#[derive(Clone, Debug, Default)]
pub struct Protection {
    pub checks: Vec<AccessCheck>,
}

impl Protection {
    /// Returns `true` if the object restricts access, or may have been meant to.
    pub fn restricts_access(&self) -> bool {
        !self.checks.is_empty()
    }

    pub fn has_guard(&self) -> bool {
        self.checks.iter().any(|check| check.is_guard)
    }

    /// Returns `true` if this protects at least what `other` does.
    pub fn includes(&self, other: &Self) -> bool {
        self.lacks(other).next().is_none()
    }

    /// Returns the checks of `other` that have no equivalent here.
    pub fn lacks<'a>(&self, other: &'a Self) -> impl Iterator<Item = &'a AccessCheck> {
        other.checks.iter().filter(|wanted| !self.checks.iter().any(|own| own.replaces(wanted)))
    }
}

/// An object that can deny a request. One that is missing, invalid or nested too deeply counts as a
/// guard, because it could have done anything.
#[derive(Clone, Debug)]
pub struct AccessCheck {
    pub kind: ConfigObjectKind,
    pub name: String,
    /// Whether it is meant to admit only known clients. Otherwise it is a filter, such as a WAF.
    pub is_guard: bool,
    /// Who passes it with its present settings.
    pub admission: Admission,
    /// The service that has the check, if only some requests reach that service.
    branch: Option<String>,
    /// `None` if the object is unresolved.
    settings: Option<CheckSettings>,
}

impl AccessCheck {
    pub fn is_resolved(&self) -> bool {
        self.settings.is_some()
    }

    /// Returns `true` unless only the requests to one child service meet it.
    pub fn applies_to_all_requests(&self) -> bool {
        self.branch.is_none()
    }

    /// Returns `true` for a service that denies every request.
    pub fn is_denial(&self) -> bool {
        self.settings == Some(CheckSettings::Denial)
    }

    pub fn is_client_certificate(&self) -> bool {
        self.kind == ConfigObjectKind::TlsOptions
    }

    /// Checks are compared by their settings, and by name if those are unknown.
    fn replaces(&self, other: &Self) -> bool {
        self.kind == other.kind
            && self.settings == other.settings
            && (self.is_resolved() || self.name == other.name)
            && (self.branch.is_none() || self.branch == other.branch)
    }
}

#[derive(Clone, Debug, PartialEq)]
enum CheckSettings {
    Middleware(Arc<Middleware>),
    TcpMiddleware(Box<TcpMiddleware>),
    ClientAuth(ClientAuth),
    Nginx(NginxServer),
    /// A service that responds to every request with a client error.
    Denial,
}
