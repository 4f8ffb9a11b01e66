//! Decides which paths of a host are regexes.

use std::collections::BTreeSet;

use super::hosts::{Host, Ingress, Location, is_valid_strict_path};
use crate::ingress::spec::PathType;
use crate::object_store::Object;

/// Returns `true` if these locations, oldest first, turn the paths of their host into regexes.
pub(super) fn uses_regex<'a>(mut locations: impl Iterator<Item = &'a Location> + Clone) -> bool {
    let rewrites = |location: &Location, path: &str| {
        let target = location.ingress.object.nginx_annotation("rewrite-target");
        target.is_some_and(|target| target != path)
            || location.ingress.object.nginx_flag("use-regex") == Some(true)
    };
    // If there is no root path, ingress-nginx adds one with the annotations of the oldest Ingress.
    let has_root = locations.clone().any(|location| location.path() == "/");
    let added = locations.clone().next().filter(|_| !has_root);
    locations.any(|location| rewrites(location, location.path()))
        || added.is_some_and(|location| rewrites(location, "/"))
}

/// Returns the namespaces that restrict access to a path, and use no regexes themselves.
pub(super) fn plain_namespaces(locations: &[Location]) -> BTreeSet<String> {
    let restricts = |it: &&Ingress| it.is_restricted || it.is_rejected && it.has_guard();
    let restricting = locations.iter().map(|location| &*location.ingress).filter(restricts);
    let mut names: BTreeSet<String> =
        restricting.map(|ingress| ingress.object.namespace.clone()).collect();
    names.retain(|name| {
        let is_own = |ingress: &Ingress| !ingress.is_rejected && ingress.object.namespace == *name;
        !uses_regex(locations.iter().filter(|location| is_own(&location.ingress)))
    });
    names
}

impl Location {
    /// Returns `true` if the path is a regex. A rejected Ingress only affects its own paths.
    pub(super) fn is_regex(&self, host: &Host) -> bool {
        let Ingress { object, is_rejected, is_restricted, .. } = &*self.ingress;
        // Taken literally, such a path would leave its requests to a broader one.
        let is_meant_as_regex = || {
            object.nginx_annotation("use-regex").is_some()
                && object.nginx_flag("use-regex").is_none()
                && !is_valid_strict_path(self.path())
        };
        host.uses_regex && !self.stays_plain(host)
            || *is_rejected && enables_regex(object)
            || *is_restricted && is_meant_as_regex()
    }

    /// Returns `true` for a public path that only another namespace would widen to a regex. It
    /// would then take requests from the restricted paths of its own namespace.
    fn stays_plain(&self, host: &Host) -> bool {
        let Ingress { object, is_rejected, is_restricted, .. } = &*self.ingress;
        let is_exact = self.spec_path().is_some_and(|path| path.path_type == PathType::Exact);
        !is_rejected
            && !is_restricted
            && host.plain_namespaces.contains(&object.namespace)
            && is_valid_strict_path(self.path())
            // As a regex, `/a/` matches less than the prefix, which includes `/a`.
            && (is_exact || !self.path().ends_with('/'))
    }
}

fn enables_regex(ingress: &Object) -> bool {
    ingress.nginx_flag("use-regex") == Some(true)
        || ingress.nginx_annotation("rewrite-target").is_some()
}
