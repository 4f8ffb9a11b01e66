//! Decides which Ingress serves a path that several have.

use std::collections::HashMap;
use std::rc::Rc;

use super::annotations::AnnotationDiagnostic;
use super::hosts::{Host, HostPathKey, Ingress, compare_age, host_path_key, router_diagnostic};

/// The Ingress that has each path of a host. The default backend has no key.
#[derive(Default)]
pub(super) struct PathOwners {
    by_path: HashMap<(String, Option<HostPathKey>), Rc<Ingress>>,
    /// The warnings for Ingresses that have lost a path, with their IDs.
    pub(super) warnings: Vec<(String, AnnotationDiagnostic)>,
}

impl PathOwners {
    /// Gives a path to an Ingress. The error is the ID of another one that keeps it.
    pub(super) fn claim(
        &mut self,
        host: &mut Host,
        key: Option<HostPathKey>,
        ingress: &Rc<Ingress>,
    ) -> Result<(), String> {
        let place = (host.name.clone(), key.clone());
        let owner = self.by_path.entry(place).or_insert_with(|| Rc::clone(ingress));
        if Rc::ptr_eq(owner, ingress) {
            return Ok(());
        }
        if !ingress.is_rejected || !ingress.displaces(owner) {
            return Err(owner.object.id.clone());
        }
        let name = &host.name;
        host.locations.retain(|it| it.spec_path().map(|path| host_path_key(name, path)) != key);
        let words = format!(
            "a path of {name:?} returns 404, because the older Ingress {} has access control for it, and is rejected",
            ingress.object.id
        );
        let problem = router_diagnostic("spec.rules", words, "fix or delete that Ingress");
        self.warnings.push((owner.object.id.clone(), problem));
        *owner = Rc::clone(ingress);
        Ok(())
    }
}
impl Ingress {
    /// Returns `true` if its own annotations admit only some clients.
    pub(super) fn has_guard(&self) -> bool {
        GUARD_ANNOTATIONS.iter().any(|spellings| self.guard_value(spellings).is_some())
    }

    fn guard_value(&self, spellings: &[&str]) -> Option<&str> {
        spellings.iter().find_map(|name| self.object.nginx_annotation(name))
    }

    /// Returns `true` if this rejected Ingress must keep a path that `other` also has: it would win
    /// if it were valid, and `other` is no replacement. One in the same namespace may have new values.
    pub(super) fn displaces(&self, other: &Self) -> bool {
        let is_sibling = self.object.namespace == other.object.namespace;
        let lacks_guard = GUARD_ANNOTATIONS.iter().any(|spellings| {
            let [own, others] = [self, other].map(|it| it.guard_value(spellings));
            own.is_some() && (others.is_none() || !is_sibling && own != others)
        });
        lacks_guard && compare_age(&self.object, &other.object).is_lt()
    }
}

/// The annotations that admit only some clients, each with its spellings.
const GUARD_ANNOTATIONS: [&[&str]; 6] = [
    &["allowlist-source-range", "whitelist-source-range"],
    &["auth-secret"],
    &["auth-tls-secret"],
    &["auth-type"],
    &["auth-url"],
    &["denylist-source-range"],
];
