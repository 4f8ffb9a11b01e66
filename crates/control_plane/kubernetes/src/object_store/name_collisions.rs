//! Resolves collisions between generated configuration names. `shop-eu-web` could be `eu-web` in
//! `shop` or `web` in `shop-eu`; `shop-app-api-example` could be host `api.example` of `app` or
//! host `example` of `app-api`. The older object keeps the name and the other gets a hash suffix,
//! so that no server receives another service's requests.

use std::collections::{BTreeSet, HashMap};

use super::{ClusterView, Kind, Object, object_id};
use crate::names::{SHORT_HASH_LENGTH, normalize_name, short_hash};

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
        let own = self.get(owner.0, owner.1, owner.2).map(AsRef::as_ref);
        let is_taken = self.is_name_taken(&candidate, (owner, own), owner.0, generates);
        self.settle_name(candidate, (owner, own), is_taken)
    }

    /// Returns the collision-free service name for a Service port or a TraefikService.
    pub(crate) fn service_name(&self, candidate: String, owner: (Kind, &str, &str)) -> String {
        // A Service has no claim to the name of a port that it lacks.
        let is_generated = |own: &&Object| {
            let prefix = normalized_id(own).unwrap_or_default();
            let port = candidate.strip_prefix(&prefix).unwrap_or_default().trim_start_matches('-');
            own.kind != Kind::Service || has_port(own, port)
        };
        let own = self.get(owner.0, owner.1, owner.2).map(AsRef::as_ref).filter(is_generated);
        let is_whole = |_: &Object, rest: &str| rest.is_empty();
        let is_taken = self.is_name_taken(&candidate, (owner, own), Kind::Service, has_port)
            || self.is_name_taken(&candidate, (owner, own), Kind::TraefikService, is_whole);
        self.settle_name(candidate, (owner, own), is_taken)
    }

    /// Returns `true` if a name was requested for a missing object, and another object has that
    /// name. An earlier version of the referrer would now reach the other object.
    pub(crate) fn has_met_reassigned_name(&self) -> bool {
        self.has_met_reassigned_name.get()
    }

    fn settle_name(&self, candidate: String, (owner, own): Claim<'_>, is_taken: bool) -> String {
        if !is_taken && !self.is_derived_elsewhere(&candidate, owner) {
            return candidate;
        }
        if own.is_none() {
            self.has_met_reassigned_name.set(true);
        }
        append_hash(&candidate, owner)
    }

    /// Returns `true` if another, older object generates the name.
    fn is_name_taken(
        &self,
        candidate: &str,
        ((kind, namespace, name), own): Claim<'_>,
        by: Kind,
        generates: impl Fn(&Object, &str) -> bool,
    ) -> bool {
        let id = object_id(namespace, name);
        let is_other = |other: &Object| other.kind != kind || other.id != id;
        let is_older = |other: &Object| {
            own.is_none_or(|own| (&other.created_at, &other.id) < (&own.created_at, &own.id))
        };
        split_at_words(candidate).any(|(word, rest)| {
            self.find_by_normalized_id(by, word)
                .any(|other| is_other(other) && is_older(other) && generates(other, rest))
        })
    }

    /// Returns `true` if the name imitates one that is derived from another namespace's object, such
    /// as that of a route's service. Derived names never yield, whatever their age.
    fn is_derived_elsewhere(
        &self,
        candidate: &str,
        (kind, namespace, name): (Kind, &str, &str),
    ) -> bool {
        let is_own_hash = |word: &str| word == short_hash(&object_id(namespace, name));
        let is_hash = |word: &str| {
            word.len() == SHORT_HASH_LENGTH
                && word.bytes().all(|byte| byte.is_ascii_hexdigit())
                && !is_own_hash(word)
        };
        let kinds_deriving = |rest: &str| -> &[Kind] {
            let is_index = rest.split('-').next().is_some_and(|it| it.parse::<u8>().is_ok());
            match kind {
                _ if rest.split('-').any(is_hash) => match kind {
                    Kind::TraefikService | Kind::Service => &SERVICE_SOURCES,
                    _ => std::slice::from_ref(&kind),
                },
                Kind::TraefikService | Kind::Service if rest == "errorpage-service" => {
                    &[Kind::Middleware]
                }
                Kind::TraefikService if is_index => &[Kind::IngressRouteUdp],
                _ => &[],
            }
        };
        split_at_words(candidate).any(|(word, rest)| {
            let others =
                kinds_deriving(rest).iter().flat_map(|by| self.find_by_normalized_id(*by, word));
            others.into_iter().any(|other| other.namespace != namespace)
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

/// The kind, namespace and name of an object that wants a name, and the object if it generates it.
type Claim<'a> = ((Kind, &'a str, &'a str), Option<&'a Object>);

/// The kinds from which the names of services are derived.
const SERVICE_SOURCES: [Kind; 6] = [
    Kind::IngressRoute,
    Kind::IngressRouteTcp,
    Kind::IngressRouteUdp,
    Kind::Middleware,
    Kind::Service,
    Kind::TraefikService,
];

/// Yields each way to read a name as a normalized `namespace-name` and a rest.
fn split_at_words(name: &str) -> impl Iterator<Item = (&str, &str)> {
    let ends = name.match_indices('-').map(|(at, _)| at).chain([name.len()]);
    ends.map(|end| (&name[..end], name[end..].trim_start_matches('-')))
}

/// Returns `true` if the object is a Service, and a reference can give it this normalized port.
fn has_port(object: &Object, port: &str) -> bool {
    let service = object.as_service().filter(|_| !port.is_empty());
    service.is_some_and(|service| {
        let takes_any_number = service.ports.is_empty() || service.is_external_name();
        let mut ports = service.ports.iter();
        takes_any_number && port.parse::<u16>().is_ok()
            || ports.any(|it| it.port.to_string() == port || normalize_name(&it.name) == port)
    })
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
