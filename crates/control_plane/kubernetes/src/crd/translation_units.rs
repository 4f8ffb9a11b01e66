//! The translation units of the CRD provider: one per object and one per certificate.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use config::static_config::KubernetesCrd as Settings;
use serde_json::Value;
use util::CompactSort;

use super::names::NamingScheme;
use super::references::DEFAULT_TLS_NAME;
use super::service_conflicts::{self, ServiceRefSettings};
use super::tls::store_name;
use super::translation::CrdTranslation;
use crate::object_store::{ClusterView, Kind, Object};
use crate::translator::{TranslationOutput, Translator};

pub(super) struct CrdTranslator<'a>(pub(super) &'a Settings);

pub(super) enum Part {
    Object {
        object: Arc<Object>,
        ignore_reason: Option<IgnoreReason>,
        /// References that need a dedicated service.
        dedicated_refs: BTreeSet<ServiceRefSettings>,
    },
    /// A certificate Secret, and the first object that references it.
    Certificate { referrer: Arc<Object>, field: String, secret: String, store: Option<String> },
}

/// Why an object named `default` does not apply.
#[derive(PartialEq)]
pub(super) enum IgnoreReason {
    OutsideNamespace,
    /// The IDs of all defaults of its kind, oldest first.
    Conflict(Vec<String>),
}

impl PartialEq for Part {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Object { object, ignore_reason, dedicated_refs },
                Self::Object { object: other, ignore_reason: also, dedicated_refs: others },
            ) => {
                // Translation reads no other field of the object.
                object.id == other.id
                    && object.kind == other.kind
                    && object.spec == other.spec
                    && (ignore_reason, dedicated_refs) == (also, others)
            }
            (
                Self::Certificate { referrer, field, secret, store },
                Self::Certificate { referrer: other, field: place, secret: name, store: into },
            ) => {
                (&referrer.id, referrer.kind, field, secret, store)
                    == (&other.id, other.kind, place, name, into)
            }
            _ => false,
        }
    }
}

impl Translator for CrdTranslator<'_> {
    type Part = Part;

    fn parts(&self, view: &ClusterView<'_>) -> Vec<(String, Part)> {
        let mut parts = Vec::new();
        let mut certificates = BTreeMap::new();
        let mut apart = match self.0.safe_naming {
            true => HashMap::new(),
            false => {
                let kinds = [Kind::IngressRoute, Kind::TraefikService].into_iter();
                let objects = kinds.flat_map(|kind| view.list(kind)).map(AsRef::as_ref);
                service_conflicts::find_conflicts(
                    objects.filter(|object| self.matches_class(object)).collect(),
                )
            }
        };
        for kind in KINDS {
            let objects: Vec<_> =
                view.list(kind).filter(|object| self.matches_class(object)).collect();
            let defaults = objects.iter().filter(|object| self.is_default_tls_object(object));
            let mut defaults: Vec<_> = defaults.collect();
            defaults.compact_sort_by_key(|object| (&object.created_at, &object.id));
            let defaults: Vec<String> = defaults.iter().map(|object| object.id.clone()).collect();
            for object in objects {
                let ignore_reason = self.ignore_reason(object, &defaults);
                if ignore_reason != Some(IgnoreReason::OutsideNamespace) {
                    self.collect_certificates(view, object, &mut certificates);
                }
                let name = format!("{} {}", kind.name(), object.id);
                let apart = apart.remove(&(kind, object.id.clone())).unwrap_or_default();
                let object = Arc::clone(object);
                parts.push((name, Part::Object { object, ignore_reason, dedicated_refs: apart }));
            }
        }
        parts.extend(certificates);
        parts
    }

    fn translate(&self, view: &ClusterView<'_>, part: &Part) -> TranslationOutput {
        match part {
            Part::Object {
                object, ignore_reason: Some(IgnoreReason::OutsideNamespace), ..
            } => {
                let namespace = &self.0.default_tls_resources_namespace;
                let problem = format!("has no effect outside namespace {namespace}");
                let hint =
                    "move it there, or change providers.kubernetesCRD.defaultTLSResourcesNamespace";
                let mut output = TranslationOutput::default();
                output.warn("conflicting-defaults", problem, hint, object.location(""));
                output
            }
            Part::Object { object, ignore_reason: Some(IgnoreReason::Conflict(all)), .. } => {
                self.translate_conflicting_default(view, object, all)
            }
            Part::Object { object, ignore_reason: None, dedicated_refs } => {
                let mut translation = CrdTranslation::new(self.0, view, object);
                translation.dedicated_refs.clone_from(dedicated_refs);
                let done = match object.kind {
                    Kind::IngressRoute => translation.translate_ingress_route(),
                    Kind::IngressRouteTcp => translation.translate_ingress_route_tcp(),
                    Kind::IngressRouteUdp => translation.translate_ingress_route_udp(),
                    Kind::Middleware => translation.translate_middleware(),
                    Kind::MiddlewareTcp => translation.translate_tcp_middleware(),
                    Kind::TraefikService => translation.translate_traefik_service(),
                    Kind::ServersTransport => translation.translate_transport(),
                    Kind::ServersTransportTcp => translation.translate_tcp_transport(),
                    Kind::TlsOption => translation.translate_tls_option(),
                    Kind::TlsStore => translation.translate_tls_store(),
                    _ => Ok(()),
                };
                if let Err(refusal) = done {
                    translation.report(refusal);
                    translation.reject_invalid_object();
                }
                translation.output
            }
            Part::Certificate { referrer, field, secret, store } => {
                let mut translation = CrdTranslation::new(self.0, view, referrer);
                translation.add_certificate(field, secret, store.as_ref());
                translation.output
            }
        }
    }
}

impl CrdTranslator<'_> {
    /// Returns `true` if the object matches the ingress class. Only routes have a class.
    fn matches_class(&self, object: &Object) -> bool {
        if !ROUTE_KINDS.contains(&object.kind) {
            return true;
        }
        let class = object.spec.get("ingressClassName").and_then(Value::as_str);
        let class = class.or_else(|| object.annotation("kubernetes.io/ingress.class"));
        let (class, wanted) = (class.unwrap_or_default(), self.0.ingress_class.as_str());
        class == wanted || wanted.is_empty() && class == DEFAULT_CLASS
    }

    /// Returns `true` if the object is a cluster-wide default TLSOption or TLSStore.
    fn is_default_tls_object(&self, object: &Object) -> bool {
        let namespace = self.0.default_tls_resources_namespace.as_str();
        matches!(object.kind, Kind::TlsOption | Kind::TlsStore)
            && object.name == DEFAULT_TLS_NAME
            && (namespace.is_empty() || object.namespace == namespace)
    }

    fn ignore_reason(&self, object: &Object, defaults: &[String]) -> Option<IgnoreReason> {
        if !matches!(object.kind, Kind::TlsOption | Kind::TlsStore)
            || object.name != DEFAULT_TLS_NAME
        {
            return None;
        }
        if !self.is_default_tls_object(object) {
            return Some(IgnoreReason::OutsideNamespace);
        }
        (defaults.len() > 1).then(|| IgnoreReason::Conflict(defaults.to_vec()))
    }

    /// Ignores one of several defaults, unless it is the oldest and requires client certificates:
    /// any namespace could otherwise lift that requirement.
    fn translate_conflicting_default(
        &self,
        view: &ClusterView<'_>,
        object: &Object,
        all: &[String],
    ) -> TranslationOutput {
        let oldest = all.first().and_then(|id| id.split_once('/'));
        let oldest = oldest.filter(|_| object.kind == Kind::TlsOption);
        let oldest = oldest.and_then(|(namespace, name)| view.get(object.kind, namespace, name));
        let winner = oldest.and_then(|oldest| {
            let mut translation = CrdTranslation::new(self.0, view, oldest);
            translation.translate_tls_option().ok()?;
            let options =
                translation.output.content.configuration.tls.options.get(DEFAULT_TLS_NAME)?;
            options.client_auth.is_required().then_some((&oldest.id, translation.output))
        });
        let effect = match &winner {
            Some((id, _)) => format!(
                "only {id} applies, because it is the oldest and requires client certificates"
            ),
            None => "all are ignored".to_owned(),
        };
        let own = winner.filter(|(id, _)| **id == object.id);
        let mut output = own.map(|(_, output)| output).unwrap_or_default();
        let problem =
            format!("{} are conflicting cluster-wide defaults, so {effect}", all.join(" and "));
        let hint =
            "rename all but one, or set providers.kubernetesCRD.defaultTLSResourcesNamespace";
        output.warn("conflicting-defaults", problem, hint, object.location(""));
        output
    }

    /// Adds the certificates that an object references. Each certificate is added only once.
    fn collect_certificates(
        &self,
        view: &ClusterView<'_>,
        object: &Arc<Object>,
        known: &mut BTreeMap<String, Part>,
    ) {
        let mut add = |field: String, secret: &Value, store: Option<String>| {
            let secret = secret.as_str().unwrap_or_default();
            if !secret.is_empty() {
                let name = format!("certificate {}/{secret}", object.namespace);
                let (referrer, secret) = (Arc::clone(object), secret.to_owned());
                known.entry(name).or_insert(Part::Certificate { referrer, field, secret, store });
            }
        };
        match object.kind {
            Kind::IngressRoute | Kind::IngressRouteTcp => {
                let passes = object.spec.pointer("/tls/passthrough") == Some(&Value::Bool(true));
                let secret = object.spec.pointer("/tls/secretName").filter(|_| !passes);
                if let Some(secret) = secret {
                    add("spec.tls.secretName".to_owned(), secret, None);
                }
            }
            Kind::TlsStore => {
                let names = NamingScheme { uses_safe_naming: self.0.safe_naming, view };
                let store = store_name(names, &object.namespace, &object.name);
                let list = object.spec.get("certificates").and_then(Value::as_array);
                for (index, certificate) in list.into_iter().flatten().enumerate() {
                    let field = format!("spec.certificates[{index}]");
                    add(field, &certificate["secretName"], Some(store.clone()));
                }
            }
            _ => {}
        }
    }
}

/// Routes come first: a certificate referenced by both a route and a store goes to the default
/// store.
pub(super) const KINDS: [Kind; 10] = [
    Kind::IngressRoute,
    Kind::IngressRouteTcp,
    Kind::IngressRouteUdp,
    Kind::Middleware,
    Kind::MiddlewareTcp,
    Kind::TraefikService,
    Kind::ServersTransport,
    Kind::ServersTransportTcp,
    Kind::TlsOption,
    Kind::TlsStore,
];
const ROUTE_KINDS: [Kind; 3] = [Kind::IngressRoute, Kind::IngressRouteTcp, Kind::IngressRouteUdp];
const DEFAULT_CLASS: &str = "traefik";
