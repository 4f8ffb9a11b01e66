//! Finds an annotation that is meant to guard an Ingress, but that this provider does not apply.

use std::collections::HashSet;

use config::dynamic::{AccessRestriction, middleware_kind};
use serde_json::Value;

use super::annotations::{self, PREFIX, RouterAnnotations};
use super::spec::IngressSpec;
use crate::guard_annotations::{
    LiteralLocation, find_guard_annotations, find_guarded_locations, guards_only_locations,
};
use crate::object_store::{ClusterView, Kind, Object};

/// Returns the key of such an annotation for the whole Ingress, unless that has a guard that may work.
pub(super) fn find_ignored_guard<'a>(
    view: &ClusterView<'_>,
    ingress: &'a Object,
    router: &RouterAnnotations,
) -> Option<&'a str> {
    let is_applied = |key: &str| key.to_ascii_lowercase().starts_with(&format!("{PREFIX}/router."));
    let may_be_guard = |middleware: &str| may_be_guard(view, middleware);
    let is_for_locations =
        |key: &str| ingress.annotations.get(key).is_some_and(|value| guards_only_locations(value));
    let ignored = find_guard_annotations(ingress, may_be_guard)
        .find(|key| !is_applied(key) && !is_for_locations(key))?;
    (!may_be_guarded(view, ingress, router)).then_some(ignored)
}

/// Returns the locations that snippets guard and their annotations' keys, on the same condition.
pub(super) fn find_ignored_locations<'a>(
    view: &ClusterView<'_>,
    ingress: &'a Object,
    router: &RouterAnnotations,
) -> Vec<(&'a str, LiteralLocation)> {
    let locations = find_guarded_locations(ingress);
    if locations.is_empty() || may_be_guarded(view, ingress, router) {
        Vec::new()
    } else {
        locations
    }
}

fn may_be_guarded(view: &ClusterView<'_>, ingress: &Object, router: &RouterAnnotations) -> bool {
    let options = router.tls.as_ref().map_or("", |tls| &tls.options);
    router.middlewares.iter().any(|name| may_be_guard(view, name))
        || may_ask_for_certificate(view, options)
        || has_only_guarded_services(view, ingress)
}

/// Returns `false` only if a reference names Middleware resources, and none of them is a guard.
pub(crate) fn may_be_guard(view: &ClusterView<'_>, reference: &str) -> bool {
    resolves_to_guard(view, reference).unwrap_or(true)
}

/// Returns whether the Middleware resources that a reference names, or their chains' members, may
/// be a guard. Returns `None` if it names no resource.
pub(crate) fn resolves_to_guard(view: &ClusterView<'_>, reference: &str) -> Option<bool> {
    let mut pending = find_resources(view, Kind::Middleware, reference);
    let mut visited = HashSet::new();
    while let Some(middleware) = pending.pop() {
        if !visited.insert(&middleware.id) {
            continue;
        }
        let kinds = middleware.spec.as_object().into_iter().flat_map(|spec| spec.keys());
        if kinds
            .filter_map(|key| middleware_kind(key))
            .any(|kind| kind.access_restriction == AccessRestriction::Known)
        {
            return Some(true);
        }
        let members = middleware.spec.pointer("/chain/middlewares").and_then(Value::as_array);
        for member in members.into_iter().flatten() {
            let namespace = member["namespace"].as_str().unwrap_or(&middleware.namespace);
            match view.get(Kind::Middleware, namespace, member["name"].as_str().unwrap_or_default())
            {
                Some(member) => pending.push(member),
                None => return Some(true),
            }
        }
    }
    (!visited.is_empty()).then_some(false)
}

pub(super) fn may_ask_for_certificate(view: &ClusterView<'_>, options: &str) -> bool {
    if ["", "default"].contains(&options) {
        return false;
    }
    let resources = find_resources(view, Kind::TlsOption, options);
    resources.is_empty() || resources.iter().any(|it| it.spec.get("clientAuth").is_some())
}

fn has_only_guarded_services(view: &ClusterView<'_>, ingress: &Object) -> bool {
    let spec = ingress.parse_spec::<IngressSpec>().unwrap_or_default();
    let paths =
        spec.rules.iter().flatten().flat_map(|rule| &rule.http).flat_map(|http| &http.paths);
    let backends = paths.map(|path| &path.backend).chain(&spec.default_backend);
    backends.filter_map(|backend| backend.service.as_ref()).all(|backend| {
        view.get(Kind::Service, &ingress.namespace, &backend.name).is_some_and(|service| {
            let middlewares = annotations::parse_service(service).annotations.middlewares;
            middlewares.iter().any(|name| may_be_guard(view, name))
        })
    })
}

fn find_resources<'a>(view: &'a ClusterView<'_>, kind: Kind, reference: &str) -> Vec<&'a Object> {
    let name = reference.strip_suffix("@kubernetescrd");
    name.map(|name| view.find_by_normalized_id(kind, name).collect()).unwrap_or_default()
}
