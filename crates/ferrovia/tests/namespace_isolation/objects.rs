//! Writes a cluster as Kubernetes objects: here, those that all four APIs share.

mod gateway;
mod ingress;
mod ingress_route;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

pub(crate) use self::ingress::{NGINX_PREFIX, TRAEFIK_PREFIX};
use crate::model::{Api, Backend, Cluster, Damage, Extra, Guard, Place, Site, Target};
use crate::requests::{Pod, client_address};
use crate::surroundings::{Surroundings, token_middleware};

pub(crate) fn write(cluster: &Cluster, surroundings: &Surroundings) -> Vec<Value> {
    let class = json!({"controllerName": "traefik.io/gateway-controller"});
    let mut objects = vec![object(GATEWAY_API, "GatewayClass", ("", "ferrovia"), 0, class)];
    for (created_at, default) in cluster.defaults.iter().enumerate() {
        let namespace = default.namespace;
        let authority = json!({"ca.crt": surroundings.authorities[namespace]});
        objects.push(secret((namespace, "default-ca"), &authority));
        let spec = match default.requires_certificate {
            true => required_certificate("default-ca"),
            false => json!({"minVersion": "VersionTLS12"}),
        };
        objects.push(object(TRAEFIK_API, "TLSOption", (namespace, "default"), created_at, spec));
    }
    for site in &cluster.sites {
        let mut writer = SiteWriter { site, cluster, surroundings, objects: Vec::new() };
        writer.add_services();
        writer.add_guard();
        writer.add_reference_target();
        match site.api {
            Api::Ingress => writer.add_ingress(),
            Api::Nginx => writer.add_nginx_ingress(),
            Api::IngressRoute => writer.add_ingress_route(),
            Api::Gateway => writer.add_gateway(),
        }
        objects.append(&mut writer.objects);
    }
    objects.sort_by_cached_key(identify);
    objects.dedup_by_key(|object| identify(object));
    objects
}

/// Returns the kind of an object, and its `namespace/name` or name.
pub(crate) fn identify(object: &Value) -> (String, String) {
    let text = |pointer| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let id = format!("{}/{}", text("/metadata/namespace"), text("/metadata/name"));
    (text("/kind").to_owned(), id.trim_start_matches('/').to_owned())
}

/// Returns the objects to write and those to delete, to get from `old` to `new`.
pub(crate) fn difference<'a>(old: &'a [Value], new: &'a [Value]) -> [Vec<&'a Value>; 2] {
    let remaining: Vec<_> = new.iter().map(identify).collect();
    let written = new.iter().filter(|object| !old.contains(object));
    let deleted = old.iter().filter(|object| !remaining.contains(&identify(object)));
    [written.collect(), deleted.collect()]
}

pub(crate) fn object(
    api_version: &str,
    kind: &str,
    (namespace, name): (&str, &str),
    created_at: usize,
    spec: Value,
) -> Value {
    let created_at = format!("2026-01-01T00:00:{created_at:02}Z");
    let mut metadata = json!({"name": name, "creationTimestamp": created_at});
    if !namespace.is_empty() {
        metadata["namespace"] = namespace.into();
    }
    json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec})
}

fn secret(id: (&str, &str), texts: &Value) -> Value {
    let mut secret = object("v1", "Secret", id, 0, Value::Null);
    for (key, text) in texts.as_object().into_iter().flatten() {
        secret["data"][key] = STANDARD.encode(text.as_str().unwrap_or_default()).into();
    }
    secret
}

fn required_certificate(secret: &str) -> Value {
    json!({"clientAuth": {"secretNames": [secret], "clientAuthType": "RequireAndVerifyClientCert"}})
}

/// Writes the objects of one site. Their names start with the site's.
struct SiteWriter<'a> {
    site: &'a Site,
    cluster: &'a Cluster,
    surroundings: &'a Surroundings,
    objects: Vec<Value>,
}

impl SiteWriter<'_> {
    fn add(&mut self, api_version: &str, kind: &str, suffix: &str, spec: Value) -> &mut Value {
        let id = (self.site.namespace(), &*self.name(suffix));
        self.objects.push(object(api_version, kind, id, self.site.created_at, spec));
        self.objects.last_mut().expect("the new object")
    }

    fn name(&self, suffix: &str) -> String {
        format!("{}{suffix}", self.site.slot.name())
    }

    fn has(&self, damage: Damage) -> bool {
        self.site.damage == Some(damage)
    }

    /// Returns the name under which other providers refer to a custom resource.
    fn qualified_name(&self, namespace: &str, name: &str) -> String {
        let separator = if self.cluster.settings.uses_safe_naming { '_' } else { '-' };
        format!("{namespace}{separator}{name}@kubernetescrd")
    }

    fn add_services(&mut self) {
        if !self.has(Damage::MissingService) {
            self.add_service("", Pod { slot: self.site.slot, is_spare: false });
        }
        if self.site.backend != Backend::Main || self.site.extra == Some(Extra::ErrorPage) {
            self.add_service("-spare", Pod { slot: self.site.slot, is_spare: true });
        }
    }

    fn add_service(&mut self, suffix: &str, pod: Pod) {
        // The Service has moved to another port, and the route has not followed.
        let port = if self.has(Damage::WrongPort) && !pod.is_spare { 81 } else { 80 };
        self.add("v1", "Service", suffix, json!({"ports": [{"name": "http", "port": port}]}));
        let (service, port) = (self.name(suffix), self.surroundings.pod_port(pod));
        let slice = self.add("discovery.k8s.io/v1", "EndpointSlice", suffix, Value::Null);
        slice["metadata"]["labels"] = json!({"kubernetes.io/service-name": service});
        slice["ports"] = json!([{"name": "http", "port": port}]);
        slice["endpoints"] = json!([{"addresses": ["127.0.0.1"]}]);
    }

    /// Adds the Secret `-secret`, and the Middleware or TLSOption `-guard`.
    fn add_guard(&mut self) {
        let Some(guard) = self.site.guard else { return };
        let (namespace, name) = (self.site.namespace(), self.name("-secret"));
        let texts = match guard {
            Guard::Password => json!({"auth": format!("{namespace}:{SECRET_HASH}")}),
            _ => json!({"ca.crt": self.surroundings.authorities[namespace]}),
        };
        if !self.has(Damage::MissingSecret) {
            self.objects.push(secret((namespace, &name), &texts));
        }
        if self.site.api == Api::Nginx || self.has(Damage::MissingGuard) {
            return;
        }
        let (kind, spec) = match guard {
            Guard::AllowList => {
                ("Middleware", json!({"ipAllowList": {"sourceRange": [self.allowed_range()]}}))
            }
            Guard::Password => ("Middleware", json!({"basicAuth": {"secret": name}})),
            Guard::Login => {
                ("Middleware", json!({"forwardAuth": {"address": self.auth_url("key")}}))
            }
            Guard::Certificate | Guard::SubjectLogin => ("TLSOption", required_certificate(&name)),
        };
        self.add(TRAEFIK_API, kind, "-guard", spec);
    }

    /// Returns the Middleware that holds the guard at a place, and adds a chain if it needs one.
    fn guard_at(&mut self, place: Place) -> Option<String> {
        self.site.guard.filter(|_| !self.site.asks_for_certificate())?;
        if (self.site.guard_place, place) == (Place::Chain, Place::Router) {
            let members = json!([{"name": self.name("-guard")}]);
            self.add(
                TRAEFIK_API,
                "Middleware",
                "-chain",
                json!({"chain": {"middlewares": members}}),
            );
            return Some(self.name("-chain"));
        }
        (self.site.guard_place == place).then(|| self.name("-guard"))
    }

    fn add_reference_target(&mut self) {
        if let Some(reference) = self.site.reference.filter(|it| it.target == Target::Middleware) {
            let owner = reference.owner.namespace();
            let spec = token_middleware(owner);
            self.objects.push(object(TRAEFIK_API, "Middleware", (owner, "token"), 0, spec));
        }
    }

    fn allowed_range(&self) -> String {
        let length = if self.has(Damage::InvalidGuard) { 33 } else { 32 };
        format!("{}/{length}", client_address(Some(self.site.namespace())))
    }

    fn auth_url(&self, by: &str) -> String {
        let (port, namespace) = (self.surroundings.ports.auth_server, self.site.namespace());
        format!("http://127.0.0.1:{port}/{by}/{namespace}")
    }
}

pub(crate) const TRAEFIK_API: &str = "traefik.io/v1alpha1";
const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
/// The password `secret`.
const SECRET_HASH: &str = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
