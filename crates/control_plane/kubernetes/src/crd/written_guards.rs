//! Finds what may restrict access in resources and references that cannot be translated.

use std::collections::BTreeSet;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{AccessRestriction, MIDDLEWARE_KINDS, MiddlewareKind, middleware_kind};
use config::located_tree::ConfigTreeNode;
use config::suggest;
use serde_json::Value;

use super::spec_to_nodes;
use super::translation::CrdTranslation;
use crate::object_store::{ClusterView, Kind, object_id};

impl CrdTranslation<'_> {
    /// Marks an invalid object that may have a guard. Otherwise it would count as deleted, and an
    /// earlier version without that guard would stay active. The same goes for one whose earlier
    /// version uses a name that another object has now.
    pub(super) fn fail_closed_if_guard(&mut self) {
        let spec = &self.object.spec;
        let is_guard = |kind: &MiddlewareKind| kind.access_restriction == AccessRestriction::Known;
        let has_guard = written_kinds(spec).flatten().any(is_guard);
        let kind = match self.object.kind {
            Kind::Middleware => ConfigObjectKind::Middleware,
            Kind::MiddlewareTcp => ConfigObjectKind::TcpMiddleware,
            Kind::TraefikService => ConfigObjectKind::Service,
            _ => return,
        };
        if has_guard || self.may_lead_to_middlewares(spec, 0) || self.view.has_met_reassigned_name()
        {
            let name = self.config_name();
            self.output.content.fail_closed(kind, &name);
        }
    }

    /// Returns the middlewares of a service reference that may deny requests. A TraefikService
    /// stands for those that it has.
    pub(super) fn written_guards(&self, reference: &ConfigTreeNode) -> BTreeSet<String> {
        let text = spec_to_nodes::field_text;
        let home = self.namespace_or_default(text(reference, "namespace"));
        let lists = reference.entries().iter().filter(|(key, _)| is_middleware_list(&key.text));
        let items = lists.flat_map(|(_, list)| spec_to_nodes::list_items(Some(list.clone())));
        let guards = items.filter_map(|item| {
            let namespace = Some(text(&item, "namespace")).filter(|it| !it.is_empty());
            let (namespace, name) = (namespace.unwrap_or(&home), text(&item, "name"));
            let middleware = self.view.get(Kind::Middleware, namespace, name);
            let is_harmless = middleware.is_some_and(|it| allows_all_clients(&it.spec));
            (!is_harmless).then(|| object_id(namespace, name))
        });
        let name = text(reference, "name");
        let is_guarded = text(reference, "kind") == Kind::TraefikService.name()
            && self.service_may_have_middlewares(&home, name, 0);
        guards.chain(is_guarded.then(|| format!("TraefikService {home}/{name}"))).collect()
    }

    /// Returns `true` if a part of a spec lists middlewares, or names a TraefikService that may.
    fn may_lead_to_middlewares(&self, value: &Value, depth: usize) -> bool {
        match value {
            Value::Object(fields) => {
                let text = |field: &str| value[field].as_str().unwrap_or_default();
                let namespace = self.namespace_or_default(text("namespace"));
                text("kind") == Kind::TraefikService.name()
                    && self.service_may_have_middlewares(&namespace, text("name"), depth)
                    || fields.iter().any(|(key, value)| {
                        is_middleware_list(key) || self.may_lead_to_middlewares(value, depth)
                    })
            }
            Value::Array(items) => {
                items.iter().any(|item| self.may_lead_to_middlewares(item, depth))
            }
            _ => false,
        }
    }

    /// Looks one TraefikService deep. Those below it, and those of other providers, are unknown.
    fn service_may_have_middlewares(&self, namespace: &str, name: &str, depth: usize) -> bool {
        let service = self.view.get(Kind::TraefikService, namespace, name);
        depth > 0
            || name.contains('@')
            || service.is_some_and(|it| self.may_lead_to_middlewares(&it.spec, depth + 1))
    }
}

/// Yields the kind that each key of a Middleware's spec names or misspells, if any.
fn written_kinds(spec: &Value) -> impl Iterator<Item = Option<&'static MiddlewareKind>> {
    spec.as_object().into_iter().flatten().map(|(key, _)| {
        suggest::nearest(key, MIDDLEWARE_KINDS.iter().map(|kind| kind.name))
            .and_then(middleware_kind)
    })
}

/// Returns `true` if a Middleware's spec is known to deny no client.
pub(crate) fn allows_all_clients(spec: &Value) -> bool {
    let is_harmless = |kind: &MiddlewareKind| {
        kind.access_restriction == AccessRestriction::AllClients
            && !["chain", "plugin"].contains(&kind.name)
    };
    written_kinds(spec).all(|kind| kind.is_some_and(is_harmless))
}

/// Returns `false` if a router's TLS options are a TLSOption that is known to ask for no client
/// certificate. `reference` is its name with `@kubernetescrd`.
pub(crate) fn may_require_certificate(view: &ClusterView<'_>, reference: &str) -> bool {
    let Some(name) = reference.strip_suffix("@kubernetescrd") else { return true };
    let is_harmless = |spec: &Value| {
        let fields = spec.as_object();
        fields.is_some_and(|it| it.keys().all(|key| PROTOCOL_OPTIONS.contains(&key.as_str())))
    };
    let mut options = view.find_by_normalized_id(Kind::TlsOption, name).peekable();
    options.peek().is_none() || !options.all(|option| is_harmless(&option.spec))
}

/// The fields of a TLSOption that say nothing about who the client is.
const PROTOCOL_OPTIONS: [&str; 8] = [
    "alpnProtocols",
    "cipherSuites",
    "curvePreferences",
    "disableSessionTickets",
    "maxVersion",
    "minVersion",
    "preferServerCipherSuites",
    "sniStrict",
];

fn is_middleware_list(key: &str) -> bool {
    suggest::nearest(key, ["middlewares"]).is_some()
}
