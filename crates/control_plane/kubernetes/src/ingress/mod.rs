//! The `kubernetes` provider: Ingress resources with Traefik's semantics.

mod annotations;
pub(crate) mod ignored_guards;
mod precedence;
mod references;
mod routes;
pub(crate) mod spec;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use config::static_config::{KubernetesCrd, KubernetesIngress as Settings};
use provider_api::{Provider, ProviderContext, ProviderFuture};
use serde_json::{Value, json};

use crate::api::{ApiServerSettings, InformerRegistry, WatchQuery};
use crate::in_memory::{IncrementalTranslation, KubernetesProvider};
use crate::object_store::{ClusterView, Kind, Object, load_certificate};
use crate::published_addresses;
use crate::reconcile::{WatchSettings, run_reconciler};
use crate::status::{DesiredStatus, StatusUpdate};
use crate::translator::{TranslationCache, TranslationOutput, Translator};

/// Creates the provider. `crd` has the settings of the CRD provider, if it is enabled; Ingresses
/// may reference its middlewares.
pub(crate) fn new_provider(
    settings: &Settings,
    crd: Option<&KubernetesCrd>,
    informers: &Arc<InformerRegistry>,
) -> impl KubernetesProvider {
    IngressProvider {
        settings: settings.clone(),
        crd_settings: crd.cloned(),
        informers: Arc::clone(informers),
    }
}

/// Returns `true` if the provider serves the class of an Ingress.
pub(crate) fn is_selected(settings: &Settings, view: &ClusterView<'_>, ingress: &Object) -> bool {
    IngressTranslator(settings, None).matches_class(view, ingress)
}

struct IngressProvider {
    settings: Settings,
    crd_settings: Option<KubernetesCrd>,
    informers: Arc<InformerRegistry>,
}

impl PartialEq for IngressProvider {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings && self.crd_settings == other.crd_settings
    }
}

impl Provider for IngressProvider {
    fn name(&self) -> Arc<str> {
        "kubernetes".into()
    }

    fn run(&self, context: ProviderContext) -> ProviderFuture<'_> {
        let settings = &self.settings;
        let needs = WatchSettings {
            api_server: ApiServerSettings {
                section: "providers.kubernetesIngress",
                endpoint: settings.endpoint.clone(),
                token: settings.token.clone(),
                ca_file: settings.cert_auth_file_path.clone(),
            },
            queries: self.queries(),
            throttle_interval: settings.throttle_duration.as_std(),
        };
        let translator = IngressTranslator(settings, self.crd_settings.as_ref());
        Box::pin(run_reconciler(&self.informers, needs, translator, context))
    }
}

impl KubernetesProvider for IngressProvider {
    fn queries(&self) -> Vec<WatchQuery> {
        watch_queries(&self.settings, self.crd_settings.as_ref())
    }

    fn new_translation(&self) -> Box<dyn IncrementalTranslation + '_> {
        Box::new(TranslationCache::new(IngressTranslator(
            &self.settings,
            self.crd_settings.as_ref(),
        )))
    }
}

fn watch_queries(settings: &Settings, crd: Option<&KubernetesCrd>) -> Vec<WatchQuery> {
    let mut queries = WatchQuery::in_namespaces(
        &settings.namespaces,
        &[Kind::Service, Kind::EndpointSlice, Kind::Secret],
    );
    queries.extend(
        WatchQuery::in_namespaces(&settings.namespaces, &[Kind::Ingress])
            .into_iter()
            .map(|query| WatchQuery { label_selector: settings.label_selector.clone(), ..query }),
    );
    // Reuse the CRD provider's watches on what annotations refer to, and on the Secrets with users.
    let namespaces = crd.map(|crd| &crd.namespaces);
    queries.extend(
        namespaces.into_iter().flat_map(|it| WatchQuery::in_namespaces(it, &[Kind::Secret])),
    );
    queries.extend(crd.into_iter().flat_map(|crd| {
        let kinds = [Kind::Middleware, Kind::ServersTransport, Kind::TlsOption];
        let queries = WatchQuery::in_namespaces(&crd.namespaces, &kinds).into_iter();
        queries.map(|query| WatchQuery { label_selector: crd.label_selector.clone(), ..query })
    }));
    if let Some((namespace, _)) = published_service(settings)
        && !settings.namespaces.is_empty()
        && !settings.namespaces.iter().any(|it| it == namespace)
    {
        queries.extend(WatchQuery::in_namespaces(&[namespace.to_owned()], &[Kind::Service]));
    }
    if !settings.disable_cluster_scope_resources {
        queries.push(WatchQuery::all_namespaces(Kind::Node));
        if !settings.disable_ingress_class_lookup {
            queries.push(WatchQuery::all_namespaces(Kind::IngressClass));
        }
    }
    queries
}

/// Returns the namespace and name of the Service whose addresses are published in Ingress statuses.
fn published_service(settings: &Settings) -> Option<(&str, &str)> {
    settings.ingress_endpoint.as_ref()?.published_service.split_once('/')
}

/// Has the settings of the CRD provider too, if it is enabled.
struct IngressTranslator<'a>(&'a Settings, Option<&'a KubernetesCrd>);

/// A translation unit.
enum Part {
    Ingress {
        object: Arc<Object>,
        /// Whether this Ingress provides the cluster's default backend.
        has_default_backend: bool,
        /// The addresses to publish in the status.
        addresses: Option<Arc<Vec<Value>>>,
    },
    /// A certificate, and the first Ingress that references it.
    Certificate { referrer: Arc<Object>, secret: String },
    /// The `publishedService` does not exist.
    Unpublished(String),
}

impl PartialEq for Part {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Ingress { object, has_default_backend, addresses },
                Self::Ingress { object: other, has_default_backend: also, addresses: others },
            ) => object.is_equivalent(other) && (has_default_backend, addresses) == (also, others),
            (
                Self::Certificate { referrer, secret },
                Self::Certificate { referrer: other, secret: others },
            ) => referrer.id == other.id && secret == others,
            (Self::Unpublished(service), Self::Unpublished(other)) => service == other,
            _ => false,
        }
    }
}

impl Translator for IngressTranslator<'_> {
    type Part = Part;

    fn parts(&self, view: &ClusterView<'_>) -> Vec<(String, Part)> {
        let addresses = self.status_addresses(view).map(Arc::new);
        let ours: Vec<_> =
            view.list(Kind::Ingress).filter(|ingress| self.matches_class(view, ingress)).collect();
        let is_default = |ingress: &&&Arc<Object>| {
            let rules = ingress.spec.get("rules").and_then(Value::as_array);
            ingress.spec.get("defaultBackend").is_some() && rules.is_none_or(Vec::is_empty)
        };
        let default = ours.iter().filter(is_default).min_by_key(|it| (&it.created_at, &it.id));
        let default = default.map(|ingress| ingress.id.clone());
        let mut parts = Vec::new();
        let mut secrets = std::collections::BTreeMap::new();
        for ingress in ours {
            for secret in spec::tls_secret_names(ingress) {
                secrets.entry(format!("{}/{secret}", ingress.namespace)).or_insert(
                    Part::Certificate { referrer: Arc::clone(ingress), secret: secret.to_owned() },
                );
            }
            let has_default_backend = default.as_ref() == Some(&ingress.id);
            let (object, addresses) = (Arc::clone(ingress), addresses.clone());
            let part = Part::Ingress { object, has_default_backend, addresses };
            parts.push((ingress.id.clone(), part));
        }
        parts.extend(secrets.into_iter().map(|(id, part)| (format!("Secret {id}"), part)));
        if let Some((namespace, name)) = published_service(self.0)
            && view.get(Kind::Service, namespace, name).is_none()
            && !view.is_partial()
        {
            let part = Part::Unpublished(format!("Service {namespace}/{name}"));
            parts.push(("published service".to_owned(), part));
        }
        parts
    }

    fn translate(&self, view: &ClusterView<'_>, part: &Part) -> TranslationOutput {
        match part {
            Part::Ingress { object, has_default_backend, addresses } => {
                let content =
                    routes::translate_ingress(self.0, self.1, view, object, *has_default_backend);
                let status = addresses.as_ref().map(|addresses| StatusUpdate {
                    kind: Kind::Ingress,
                    id: object.id.clone(),
                    desired: DesiredStatus::Fields(serde_json::Map::from_iter([(
                        "loadBalancer".to_owned(),
                        json!({"ingress": **addresses}),
                    )])),
                });
                let statuses = status.into_iter().collect();
                TranslationOutput { content, statuses, ..TranslationOutput::default() }
            }
            Part::Certificate { referrer, secret } => {
                let mut output = TranslationOutput::default();
                match load_certificate(view, &referrer.namespace, secret) {
                    Ok(pair) => output.add_certificate(pair, &referrer.location("spec.tls")),
                    Err(_) if view.is_partial() => {}
                    Err(problem) => {
                        let hint = "the default certificate is served until the Secret is valid";
                        output.warn(
                            "tls-certificate",
                            problem,
                            hint,
                            referrer.location("spec.tls"),
                        );
                    }
                }
                output
            }
            Part::Unpublished(service) => {
                let mut output = TranslationOutput::default();
                let problem =
                    format!("{service} not found, so no address is published for Ingresses");
                let hint = "set ingressEndpoint.publishedService to the namespace/name of an existing Service";
                let place = config::SourceLocation::without_line(service.clone());
                output.warn("invalid-service", problem, hint, place);
                output
            }
        }
    }
}

impl IngressTranslator<'_> {
    fn matches_class(&self, view: &ClusterView<'_>, ingress: &Object) -> bool {
        let wanted = self.0.ingress_class.as_str();
        if let Some(class) = ingress.spec.get("ingressClassName").and_then(Value::as_str) {
            // Without IngressClass lookups, trust the class name. Traefik: ignores all such
            // Ingresses.
            if self.0.disable_cluster_scope_resources || self.0.disable_ingress_class_lookup {
                return class == if wanted.is_empty() { DEFAULT_CLASS } else { wanted };
            }
            return (wanted.is_empty() || class == wanted)
                && match view.get(Kind::IngressClass, "", class) {
                    Some(class) => {
                        class.spec.get("controller").is_some_and(|it| it == CONTROLLER_NAME)
                    }
                    // A manifest under check may omit its IngressClass, which is in the cluster.
                    None => view.is_partial() && !class.contains("nginx"),
                };
        }
        let annotation = ingress.annotation("kubernetes.io/ingress.class").unwrap_or_default();
        annotation == wanted || wanted.is_empty() && annotation == DEFAULT_CLASS
    }

    /// Returns the addresses to publish in Ingress statuses, or `None` to leave the statuses alone.
    fn status_addresses(&self, view: &ClusterView<'_>) -> Option<Vec<Value>> {
        if self.0.report_node_internal_ips {
            return published_addresses::for_nodes(view);
        }
        let endpoint = self.0.ingress_endpoint.as_ref()?;
        if !endpoint.published_service.is_empty() {
            let (namespace, name) = published_service(self.0)?;
            return published_addresses::for_service(view, namespace, name);
        }
        let written = [("ip", &endpoint.ip), ("hostname", &endpoint.hostname)];
        let written = written.into_iter().filter(|(_, value)| !value.is_empty());
        let address: serde_json::Map<_, _> =
            written.map(|(name, value)| (name.to_owned(), value.as_str().into())).collect();
        (!address.is_empty()).then(|| vec![Value::Object(address)])
    }
}

pub(crate) const DEFAULT_CLASS: &str = "traefik";
const CONTROLLER_NAME: &str = "traefik.io/ingress-controller";
