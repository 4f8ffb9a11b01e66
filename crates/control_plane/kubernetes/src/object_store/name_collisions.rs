//! Resolves collisions between generated configuration names. `shop-eu-web` could be `eu-web` in
//! `shop` or `web` in `shop-eu`; `shop-app-api-example` could be host `api.example` of `app` or
//! host `example` of `app-api`. The older object keeps the name and the other gets a hash suffix,
//! so that no server receives another service's requests.

use std::collections::{BTreeSet, HashMap};

use super::{ClusterView, Kind, Object, object_id};
use crate::names::{normalize_name, short_hash};

/// An index of objects by their normalized `namespace-name`.
#[derive(Default)]
pub(super) struct NameIndex(HashMap<(Kind, String), BTreeSet<String>>);

impl NameIndex {
    pub(super) fn add(&mut self, object: &Object) {
        if let Some(word) = normalized_id(object) {
            self.0.entry((object.kind, word)).or_default().insert(object.id.clone());
        }
    }

    pub(super) fn remove(&mut self, object: &Object) {
        let Some(key) = normalized_id(object).map(|word| (object.kind, word)) else { return };
        if let Some(ids) = self.0.get_mut(&key) {
            ids.remove(&object.id);
            if ids.is_empty() {
                self.0.remove(&key);
            }
        }
    }
}

/// Returns the normalized `namespace-name` of an object, or `None` for kinds that the configuration
/// never names.
pub(super) fn normalized_id(object: &Object) -> Option<String> {
    let is_named =
        !matches!(object.kind, Kind::EndpointSlice | Kind::Secret | Kind::ConfigMap | Kind::Pod);
    let is_named = is_named && !object.namespace.is_empty();
    is_named.then(|| normalize_name(&format!("{}-{}", object.namespace, object.name)))
}

impl ClusterView<'_> {
    /// Returns a collision-free name for something generated from an object. `generates` checks
    /// whether another object generates the same name; it receives the suffix after namespace and
    /// name.
    pub(crate) fn unique_name(
        &self,
        candidate: String,
        owner: (Kind, &str, &str),
        generates: impl Fn(&Object, &str) -> bool,
    ) -> String {
        match self.is_name_taken(&candidate, owner, owner.0, generates) {
            true => append_hash(&candidate, owner),
            false => candidate,
        }
    }

    /// Returns the collision-free service name for a Service port or a TraefikService.
    pub(crate) fn service_name(&self, candidate: String, owner: (Kind, &str, &str)) -> String {
        let has_port = |object: &Object, rest: &str| {
            let service = object.as_service().filter(|_| !rest.is_empty());
            service.is_some_and(|service| {
                let mut ports = service.ports.iter();
                // If the Service has no ports, the reference supplies the port number.
                service.ports.is_empty() && rest.parse::<u16>().is_ok()
                    || ports
                        .any(|it| it.port.to_string() == rest || normalize_name(&it.name) == rest)
            })
        };
        let is_taken = self.is_name_taken(&candidate, owner, Kind::Service, has_port)
            || self
                .is_name_taken(&candidate, owner, Kind::TraefikService, |_, rest| rest.is_empty());
        if is_taken { append_hash(&candidate, owner) } else { candidate }
    }

    /// Returns `true` if another, older object generates the name.
    fn is_name_taken(
        &self,
        candidate: &str,
        (kind, namespace, name): (Kind, &str, &str),
        by: Kind,
        generates: impl Fn(&Object, &str) -> bool,
    ) -> bool {
        let own = self.get(kind, namespace, name);
        let id = object_id(namespace, name);
        let is_other = |other: &Object| other.kind != kind || other.id != id;
        let is_older = |other: &Object| {
            own.is_none_or(|own| (&other.created_at, &other.id) < (&own.created_at, &own.id))
        };
        let ends = candidate.match_indices('-').map(|(at, _)| at).chain([candidate.len()]);
        ends.into_iter().any(|end| {
            let (word, rest) = candidate.split_at(end);
            let rest = rest.trim_start_matches('-');
            self.find_by_normalized_id(by, word)
                .any(|other| is_other(other) && is_older(other) && generates(other, rest))
        })
    }

    /// Returns the objects whose normalized `namespace-name` is `word`.
    pub(crate) fn find_by_normalized_id(
        &self,
        kind: Kind,
        word: &str,
    ) -> impl Iterator<Item = &Object> {
        self.record_dependency(kind, &format!("={word}"));
        let ids = self.cluster.name_index.0.get(&(kind, word.to_owned()));
        let ids = ids.into_iter().flatten();
        ids.filter_map(move |id| self.cluster.get_untracked(kind, id)).map(AsRef::as_ref)
    }
}

fn append_hash(candidate: &str, (_, namespace, name): (Kind, &str, &str)) -> String {
    format!("{candidate}-{}", short_hash(&object_id(namespace, name)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::object_store::ClusterState;
    use crate::object_store::ObjectChange;

    #[test]
    fn service_name_collision_gives_newer_service_a_hashed_name() {
        let mut cluster = ClusterState::default();
        for (namespace, name, created) in [("shop", "eu-web", "2"), ("shop-eu", "web", "1")] {
            let metadata =
                json!({"namespace": namespace, "name": name, "creationTimestamp": created});
            let spec = json!({"ports": [{"name": "http", "port": 80}]});
            let object = Object::parse(Kind::Service, json!({"metadata": metadata, "spec": spec}));
            cluster.apply([ObjectChange::Set(Arc::new(object.expect("an object")))]);
        }
        let check = |cluster: &ClusterState, owner: (&str, &str), port: &str, is_hashed: bool| {
            let candidate = normalize_name(&format!("{}-{}-{port}", owner.0, owner.1));
            let name = ClusterView::new(cluster)
                .service_name(candidate.clone(), (Kind::Service, owner.0, owner.1));
            assert_eq!(name != candidate, is_hashed, "{name}");
        };
        check(&cluster, ("shop-eu", "web"), "80", false);
        check(&cluster, ("shop", "eu-web"), "80", true);
        check(&cluster, ("shop", "eu-web"), "http", true);
        check(&cluster, ("shop", "eu-web"), "81", false);
        let touched = cluster.apply([ObjectChange::Gone(Kind::Service, "shop-eu/web".to_owned())]);
        assert!(touched.contains(&super::super::dependency_key(Kind::Service, "=shop-eu-web")));
        check(&cluster, ("shop", "eu-web"), "80", false);
    }

    #[test]
    fn service_names_do_not_collide_within_namespace() {
        let mut cluster = ClusterState::default();
        let (two, one) =
            (json!([{"name": "http"}, {"name": "api-http"}]), json!([{"name": "http"}]));
        let services = [("web-http", json!([{"port": 80}])), ("web", two), ("web-api", one)];
        for (created, (name, ports)) in services.into_iter().enumerate() {
            let created = created.to_string();
            let metadata = json!({"namespace": "shop", "name": name, "creationTimestamp": created});
            let spec = json!({"ports": ports});
            let object = Object::parse(Kind::Service, json!({"metadata": metadata, "spec": spec}));
            cluster.apply([ObjectChange::Set(Arc::new(object.expect("an object")))]);
        }
        let name = |service: &str, port: &str| {
            let candidate = normalize_name(&format!("shop-{service}-{port}"));
            ClusterView::new(&cluster).service_name(candidate, (Kind::Service, "shop", service))
        };
        assert_eq!(name("web", "api-http"), "shop-web-api-http");
        assert_ne!(name("web-api", "http"), "shop-web-api-http");
        // Nothing of the older one is called so: it has a port behind its name.
        assert_eq!(name("web", "http"), "shop-web-http");
    }

    #[test]
    fn portless_service_reserves_generated_name_web_80_but_not_web_api_80() {
        let mut cluster = ClusterState::default();
        let external = json!({"type": "ExternalName", "externalName": "a.test"});
        let services = [("web", external), ("web-api", json!({"ports": [{"port": 80}]}))];
        for (created, (name, spec)) in services.into_iter().enumerate() {
            let created = created.to_string();
            let metadata = json!({"namespace": "shop", "name": name, "creationTimestamp": created});
            let object = Object::parse(Kind::Service, json!({"metadata": metadata, "spec": spec}));
            cluster.apply([ObjectChange::Set(Arc::new(object.expect("an object")))]);
        }
        let name = |candidate: &str, service: &str| {
            ClusterView::new(&cluster)
                .service_name(candidate.to_owned(), (Kind::Service, "shop", service))
        };
        assert_eq!(name("shop-web-api-80", "web-api"), "shop-web-api-80");
        assert_ne!(name("shop-web-80", "web-80"), "shop-web-80");
    }
}
