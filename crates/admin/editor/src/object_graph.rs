//! The decoded HTTP objects of all providers and the references between them. Nothing is built
//! here, so no file that an object references is opened.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig};
use config::dynamic::{Middleware, Router, Service};
use provider_api::MergedProviderConfig;
use routing::qualify;
use serde_json::Value;

use crate::file_content::content_to_json;
use crate::validate::ConfigValidator;

/// The kind and the qualified name of an object.
pub(crate) type ObjectId = (ConfigObjectKind, String);

/// Routers, services and middlewares.
#[derive(Clone)]
pub(crate) struct ObjectGraph(pub(crate) BTreeMap<ObjectId, HttpObject>);

#[derive(Clone, PartialEq)]
pub(crate) enum HttpObject {
    Router(Arc<Router>),
    Service(Arc<Service>),
    Middleware(Arc<Middleware>),
    /// An object with errors. Any string in it may become a reference once it is fixed.
    Invalid {
        router: Option<Arc<Router>>,
        possible_references: Vec<String>,
    },
}

impl ObjectGraph {
    pub(crate) fn new<'u>(updates: impl IntoIterator<Item = &'u MergedProviderConfig>) -> Self {
        let mut objects = BTreeMap::new();
        for MergedProviderConfig { provider, configuration, rejected_objects, locations, .. } in
            updates
        {
            let id = |kind: ConfigObjectKind, name: &str| (kind, format!("{name}@{provider}"));
            let http = &configuration.http;
            for (name, it) in &http.routers {
                objects
                    .insert(id(ConfigObjectKind::Router, name), HttpObject::Router(Arc::clone(it)));
            }
            for (name, it) in &http.services {
                objects.insert(
                    id(ConfigObjectKind::Service, name),
                    HttpObject::Service(Arc::clone(it)),
                );
            }
            for (name, it) in &http.middlewares {
                objects.insert(
                    id(ConfigObjectKind::Middleware, name),
                    HttpObject::Middleware(Arc::clone(it)),
                );
            }
            let mut strings: BTreeMap<_, _> =
                locations.sources.iter().flat_map(|it| invalid_object_strings(it)).collect();
            for it in rejected_objects.iter().filter(|it| section_name(it.kind).is_some()) {
                let router =
                    it.valid_part.as_ref().and_then(|legible| legible.http.routers.get(&it.name));
                let strings = strings.remove(&(it.kind, it.name.clone())).unwrap_or_default();
                objects.insert(
                    id(it.kind, &it.name),
                    HttpObject::Invalid { router: router.cloned(), possible_references: strings },
                );
            }
        }
        Self(objects)
    }

    /// Returns all routers whose rule is known.
    pub(crate) fn routers(&self) -> impl Iterator<Item = (&ObjectId, &Router)> {
        self.0.iter().filter_map(|(id, object)| match object {
            HttpObject::Router(router) | HttpObject::Invalid { router: Some(router), .. } => {
                Some((id, &**router))
            }
            _ => None,
        })
    }

    /// Returns the one top-level router from which a child gets all its requests, directly or
    /// through the layers of routers that the site form writes.
    pub(crate) fn site_router(
        &self,
        id: &ObjectId,
        child: &Router,
    ) -> Option<(&ObjectId, &Router)> {
        let find = |name: &String, user: &ObjectId| match self
            .0
            .get_key_value(&(user.0, qualify(name, &user.1).into_owned()))?
        {
            (id, HttpObject::Router(router)) => Some((id, &**router)),
            _ => None,
        };
        let mut roots = BTreeMap::new();
        let mut layer = BTreeMap::from([(id, child)]);
        for _ in 0..=SITE_LAYERS_MAX {
            for (user, router) in std::mem::take(&mut layer) {
                for name in &router.parent_refs {
                    let (parent_id, parent) = find(name, user)?;
                    match parent.parent_refs.len() {
                        0 => roots.insert(parent_id, parent),
                        1 | 2 => layer.insert(parent_id, parent),
                        _ => return None,
                    };
                }
            }
        }
        let root = roots.pop_first()?;
        (roots.is_empty() && layer.is_empty()).then_some(root)
    }

    /// Returns `roots` and everything they reference transitively, including missing objects.
    pub(crate) fn reachable_from(
        &self,
        roots: impl IntoIterator<Item = ObjectId>,
    ) -> BTreeSet<ObjectId> {
        let mut pending: Vec<ObjectId> = roots.into_iter().collect();
        let mut reached = BTreeSet::new();
        while let Some(id) = pending.pop() {
            if !reached.contains(&id) {
                pending.extend(self.references(&id));
                reached.insert(id);
            }
        }
        reached
    }

    /// Returns an object's direct references, once per occurrence.
    pub(crate) fn references(&self, id: &ObjectId) -> Vec<ObjectId> {
        let mut found = Vec::new();
        let mut add = |kind: ConfigObjectKind, names: &mut dyn Iterator<Item = &str>| {
            found.extend(
                names.filter(|it| !it.is_empty()).map(|it| (kind, qualify(it, &id.1).into_owned())),
            );
        };
        let router = match self.0.get(id) {
            None => None,
            Some(HttpObject::Router(router)) => Some(router),
            Some(HttpObject::Service(service)) => {
                add(ConfigObjectKind::Service, &mut service.children());
                add(ConfigObjectKind::Middleware, &mut service.all_middlewares());
                None
            }
            Some(HttpObject::Middleware(middleware)) => {
                add(ConfigObjectKind::Service, &mut middleware.referenced_service().into_iter());
                add(
                    ConfigObjectKind::Middleware,
                    &mut middleware.chain_members().unwrap_or_default().iter().map(String::as_str),
                );
                None
            }
            Some(HttpObject::Invalid { router, possible_references }) => {
                add(ConfigObjectKind::Service, &mut possible_references.iter().map(String::as_str));
                add(
                    ConfigObjectKind::Middleware,
                    &mut possible_references.iter().map(String::as_str),
                );
                router.as_ref()
            }
        };
        if let Some(router) = router {
            // `noop@internal` exposes nothing, so it belongs to no site.
            add(
                ConfigObjectKind::Service,
                &mut std::iter::once(router.service.as_str()).filter(|it| *it != "noop@internal"),
            );
            add(ConfigObjectKind::Middleware, &mut router.middlewares.iter().map(String::as_str));
            add(ConfigObjectKind::Router, &mut router.parent_refs.iter().map(String::as_str));
        }
        found
    }
}

impl HttpObject {
    /// The decoded settings; `null` for an invalid object.
    pub(crate) fn settings(&self) -> Value {
        match self {
            Self::Router(it) => serde_json::to_value(&**it),
            Self::Service(it) => serde_json::to_value(&**it),
            Self::Middleware(it) => serde_json::to_value(&**it),
            Self::Invalid { .. } => Ok(Value::Null),
        }
        .unwrap_or_default()
    }

    /// Returns `true` if the API redacts any part of the object.
    pub(crate) fn has_secret(&self) -> bool {
        match self {
            Self::Router(_) => false,
            Self::Service(it) => it.to_redacted_json().is_some(),
            Self::Middleware(it) => it.to_redacted_json().is_some(),
            Self::Invalid { .. } => true,
        }
    }

    /// Returns `true` if it may pass one of its secrets to an upstream.
    pub(crate) fn may_send_secret(&self, validator: &dyn ConfigValidator) -> bool {
        let keeps_secrets = match self {
            Self::Middleware(written) => {
                let built_in = validator.builtin_for_plugin(written);
                let it = built_in.as_ref().unwrap_or(written);
                let has_templates =
                    serde_json::to_value(it).is_ok_and(|it| !it["oidc"]["headers"][0].is_null());
                it.kinds().all(|kind| SECRET_SAFE_MIDDLEWARES.contains(&kind.name))
                    && !has_templates
            }
            _ => false,
        };
        !keeps_secrets && self.has_secret()
    }
}

/// Returns the key under `http` for a kind that the catalog holds.
pub(crate) fn section_name(kind: ConfigObjectKind) -> Option<&'static str> {
    SECTIONS.iter().find(|(_, it)| *it == kind).map(|(name, _)| *name)
}

/// Returns the kind of the objects under these two keys of a file.
pub(crate) fn http_kind(protocol: &str, section: &str) -> Option<ConfigObjectKind> {
    let found = SECTIONS.iter().find(|(name, _)| name.eq_ignore_ascii_case(section));
    found.filter(|_| protocol.eq_ignore_ascii_case("http")).map(|(_, kind)| *kind)
}

/// Collects the strings in each invalid object of a file.
fn invalid_object_strings(source: &DecodedConfig) -> Vec<(ObjectId, Vec<String>)> {
    fn collect_strings(value: &Value, strings: &mut Vec<String>) {
        match value {
            Value::String(text) => strings.extend(text.split(',').map(|it| it.trim().to_owned())),
            Value::Array(items) => items.iter().for_each(|it| collect_strings(it, strings)),
            Value::Object(entries) => entries.values().for_each(|it| collect_strings(it, strings)),
            _ => {}
        }
    }
    fn child<'v>(value: &'v Value, key: &str) -> Option<&'v Value> {
        value.as_object()?.iter().find(|(it, _)| it.eq_ignore_ascii_case(key)).map(|it| it.1)
    }
    let Some(text) = source.text().filter(|_| !source.rejected.is_empty()) else {
        return Vec::new();
    };
    let root = content_to_json(
        source.file().trim_end_matches(config::SourceLocation::RENDERED_SUFFIX),
        text,
    );
    let strings = source.rejected.iter().filter_map(|it| {
        let mut found = Vec::new();
        collect_strings(
            child(child(&root, "http")?, section_name(it.kind)?)?.get(&it.name)?,
            &mut found,
        );
        Some(((it.kind, it.name.clone()), found))
    });
    strings.collect()
}

/// One for login exemptions, and one for a rate limit.
const SITE_LAYERS_MAX: usize = 2;

const SECTIONS: [(&str, ConfigObjectKind); 3] = [
    ("routers", ConfigObjectKind::Router),
    ("services", ConfigObjectKind::Service),
    ("middlewares", ConfigObjectKind::Middleware),
];

/// Middlewares that use their secrets only to verify clients, or only with a server configured in
/// the middleware itself.
const SECRET_SAFE_MIDDLEWARES: [&str; 13] = [
    "apiKey",
    "basicAuth",
    "browserCheck",
    "crowdsec",
    "digestAuth",
    "forwardAuth",
    "geoblockFile",
    "hmac",
    "jwt",
    "ldap",
    "oAuthIntrospection",
    "oidc",
    "rateLimit",
];
