//! The `kubernetesingressnginx` provider: Ingresses with ingress-nginx annotations.
//!
//! [`hosts`] groups all Ingresses by host, [`routes`] builds the routers of one host, and
//! [`middlewares`] builds their middlewares. [`annotations`] has the table of all annotations,
//! which drives the diagnostics.

mod annotations;
mod backends;
mod canaries;
mod host_settings;
mod hosts;
mod ignored_guards;
mod location_rules;
mod middlewares;
mod modsecurity;
mod modsecurity_snippet;
mod names;
mod path_normalization;
mod path_owners;
mod regex_paths;
mod routes;
mod secrets;
mod snippet_timeouts;
mod status_addresses;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use config::dynamic::{NginxIngressPath, Router, RouterTls};
use config::static_config::{KubernetesIngressNginx as Settings, StaticConfiguration};
use provider_api::{Provider, ProviderContext, ProviderFuture};
use serde_json::{Value, json};

use self::annotations::AnnotationDiagnostic;
pub(crate) use self::hosts::is_selected;
use self::hosts::{Host, Ingress};
use self::middlewares::MiddlewareBuilder;
use self::names::unique_name;
use crate::api::{ApiServerSettings, InformerRegistry, WatchQuery};
use crate::in_memory::{IncrementalTranslation, KubernetesProvider};
use crate::ingress::spec;
use crate::object_store::{ClusterView, Kind, load_certificate};
use crate::reconcile::{WatchSettings, run_reconciler};
use crate::status::{DesiredStatus, StatusUpdate};
use crate::translator::{TranslationCache, TranslationOutput, Translator, route_claim};

pub(crate) fn new_provider(
    settings: &Settings,
    configuration: &StaticConfiguration,
    informers: &Arc<InformerRegistry>,
) -> impl KubernetesProvider {
    let static_context = StaticContext::new(configuration);
    NginxProvider { settings: settings.clone(), static_context, informers: Arc::clone(informers) }
}

struct NginxProvider {
    settings: Settings,
    static_context: StaticContext,
    informers: Arc<InformerRegistry>,
}

/// The parts of the static configuration that the provider depends on.
#[derive(Clone, Debug, Default, PartialEq)]
struct StaticContext {
    /// Entry points without TLS.
    plain_entry_points: Vec<String>,
    /// Whether there are entry points for HTTP, and all have TLS.
    is_https_only: bool,
    /// Whether the `kubernetesIngress` provider also serves Ingresses without a class.
    has_ingress_provider: bool,
    /// The CRD provider's watches on Middlewares, which a leftover annotation may name.
    middleware_queries: Vec<WatchQuery>,
}

impl StaticContext {
    fn new(configuration: &StaticConfiguration) -> Self {
        let entry_points = configuration.entry_points.iter();
        let plain = entry_points.filter(|(name, entry_point)| {
            let is_internal = name.as_str() == "traefik";
            entry_point.http.tls.is_none() && !entry_point.is_udp() && !is_internal
        });
        let mut plain_entry_points: Vec<String> = plain.map(|(name, _)| name.clone()).collect();
        plain_entry_points.sort();
        let other = configuration.providers.kubernetes_ingress.as_ref();
        let has_ingress_provider = other.is_some_and(|other| other.ingress_class.is_empty());
        let has_tls = configuration.entry_points.values().any(|it| it.http.tls.is_some());
        let is_https_only = has_tls && plain_entry_points.is_empty();
        let middleware_queries = configuration.providers.kubernetes_crd.iter().flat_map(|crd| {
            let queries =
                WatchQuery::in_namespaces(&crd.namespaces, &[Kind::Middleware]).into_iter();
            queries.map(|query| WatchQuery { label_selector: crd.label_selector.clone(), ..query })
        });
        let middleware_queries = middleware_queries.collect();
        Self { plain_entry_points, is_https_only, has_ingress_provider, middleware_queries }
    }
}

impl PartialEq for NginxProvider {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings && self.static_context == other.static_context
    }
}

impl Provider for NginxProvider {
    fn name(&self) -> Arc<str> {
        "kubernetesingressnginx".into()
    }

    fn run(&self, context: ProviderContext) -> ProviderFuture<'_> {
        let settings = &self.settings;
        let needs = WatchSettings {
            api_server: ApiServerSettings {
                section: "providers.kubernetesIngressNGINX",
                endpoint: settings.endpoint.clone(),
                token: settings.token.clone(),
                ca_file: settings.cert_auth_file_path.clone(),
            },
            queries: self.queries(),
            throttle_interval: settings.throttle_duration.as_std(),
        };
        let translator = NginxTranslator { settings, static_context: &self.static_context };
        Box::pin(run_reconciler(&self.informers, needs, translator, context))
    }
}

impl KubernetesProvider for NginxProvider {
    fn queries(&self) -> Vec<WatchQuery> {
        [watch_queries(&self.settings), self.static_context.middleware_queries.clone()].concat()
    }

    fn new_translation(&self) -> Box<dyn IncrementalTranslation + '_> {
        Box::new(TranslationCache::new(NginxTranslator {
            settings: &self.settings,
            static_context: &self.static_context,
        }))
    }
}

fn watch_queries(settings: &Settings) -> Vec<WatchQuery> {
    let own: Vec<String> = Some(settings.watch_namespace.clone())
        .into_iter()
        .filter(|name| !name.is_empty())
        .collect();
    let kinds = [Kind::Ingress, Kind::Service, Kind::EndpointSlice, Kind::Secret, Kind::ConfigMap];
    let mut queries = WatchQuery::in_namespaces(&own, &kinds);
    queries.push(WatchQuery::all_namespaces(Kind::IngressClass));
    if !settings.watch_namespace_selector.is_empty() {
        let label_selector = settings.watch_namespace_selector.clone();
        queries.push(WatchQuery { label_selector, ..WatchQuery::all_namespaces(Kind::Namespace) });
    }
    // These may be in another namespace.
    for name in [&settings.publish_service, &settings.default_backend_service] {
        let elsewhere = name.split_once('/').map(|(namespace, _)| namespace.to_owned());
        if let Some(namespace) = elsewhere.filter(|it| !own.is_empty() && !own.contains(it)) {
            queries.extend(WatchQuery::in_namespaces(
                &[namespace],
                &[Kind::Service, Kind::EndpointSlice],
            ));
        }
    }
    queries.sort();
    queries.dedup();
    queries
}

struct NginxTranslator<'a> {
    settings: &'a Settings,
    static_context: &'a StaticContext,
}

/// A translation unit.
#[derive(PartialEq)]
enum Part {
    /// The diagnostics and status of an Ingress.
    Ingress {
        ingress: Rc<Ingress>,
        diagnostics: Vec<AnnotationDiagnostic>,
        addresses: Option<Rc<Vec<Value>>>,
    },
    Host(Host),
    /// A certificate, and the first Ingress that references it.
    Certificate {
        referrer: Rc<Ingress>,
        secret: String,
    },
    /// The default backend.
    Default(Option<Rc<Ingress>>),
}

/// The name of the default backend's router and service.
const DEFAULT_BACKEND: &str = "default-backend";

impl Translator for NginxTranslator<'_> {
    type Part = Part;

    fn parts(&self, view: &ClusterView<'_>) -> Vec<(String, Part)> {
        let sites = hosts::build_table(self.settings, view);
        let addresses = status_addresses::resolve(self.settings, view).map(Rc::new);
        let mut parts = Vec::new();
        let mut secrets = BTreeMap::new();
        for (ingress, diagnostics) in sites.ingresses {
            let object = &ingress.object;
            for secret in spec::tls_secret_names(object) {
                let referrer = Rc::clone(&ingress);
                let part = || Part::Certificate { referrer, secret: secret.to_owned() };
                secrets.entry(format!("{}/{secret}", object.namespace)).or_insert_with(part);
            }
            let name = format!("Ingress {}", object.id);
            let addresses = addresses.clone();
            parts.push((name, Part::Ingress { ingress, diagnostics, addresses }));
        }
        let hosts = sites.hosts.into_iter();
        parts.extend(hosts.map(|(name, host)| (format!("host {name}"), Part::Host(host))));
        parts.extend(secrets.into_iter().map(|(id, part)| (format!("Secret {id}"), part)));
        if sites.default_backend.is_some() || !self.settings.default_backend_service.is_empty() {
            parts.push((DEFAULT_BACKEND.to_owned(), Part::Default(sites.default_backend)));
        }
        parts
    }

    fn translate(&self, view: &ClusterView<'_>, part: &Part) -> TranslationOutput {
        match part {
            Part::Ingress { ingress, diagnostics, addresses } => {
                self.build_ingress_report(ingress, diagnostics, addresses.as_deref())
            }
            Part::Host(host) => routes::translate_host(self, view, host),
            Part::Certificate { referrer, secret } => {
                let mut output = TranslationOutput::default();
                let place = referrer.object.location("spec.tls");
                match load_certificate(view, &referrer.object.namespace, secret) {
                    Ok(pair) => output.add_certificate(pair, &place),
                    Err(problem) => {
                        let hint = "the default certificate is served until the Secret is valid";
                        output.warn("tls-certificate", problem, hint, place);
                    }
                }
                output
            }
            Part::Default(ingress) => self.translate_default_backend(view, ingress.as_deref()),
        }
    }
}

impl NginxTranslator<'_> {
    fn entry_points(&self, is_tls: bool) -> Vec<String> {
        let (settings, surroundings) = (self.settings, self.static_context);
        match (is_tls, &*settings.https_entry_point, &*settings.http_entry_point) {
            // The default entry points: those with TLS, and others where a client starts TLS.
            (true, "", _) => Vec::new(),
            (true, name, _) | (false, _, name) if !name.is_empty() => vec![name.to_owned()],
            _ => surroundings.plain_entry_points.clone(),
        }
    }

    /// Returns `false` if no entry point is for plain HTTP. A router for none would get all of them.
    fn serves_plain_http(&self) -> bool {
        !self.static_context.is_https_only || !self.settings.http_entry_point.is_empty()
    }

    fn router_tls(&self, is_tls: bool, options: &str) -> Option<RouterTls> {
        // Without a section, the router gets its entry point's TLS options and resolver.
        let inherits = options.is_empty() && !self.serves_plain_http();
        (is_tls && !inherits)
            .then(|| RouterTls { options: options.to_owned(), ..RouterTls::default() })
    }

    /// Builds the diagnostics and the status of an Ingress.
    fn build_ingress_report(
        &self,
        ingress: &Ingress,
        problems: &[AnnotationDiagnostic],
        addresses: Option<&Vec<Value>>,
    ) -> TranslationOutput {
        let object = &ingress.object;
        let mut output = TranslationOutput::default();
        for AnnotationDiagnostic { code, annotation, message, hint } in problems {
            output.warn(code, message.clone(), hint, object.location(annotation));
        }
        let has_class = object.spec.get("ingressClassName").is_some_and(Value::is_string)
            || object.annotation("kubernetes.io/ingress.class").is_some();
        if self.static_context.has_ingress_provider && !has_class {
            let problem =
                "this Ingress has no class, so the kubernetesIngress provider also serves it";
            let hint = "set ingressClassName to select one provider";
            output.warn("duplicate-name", problem.to_owned(), hint, object.location("spec"));
        }
        output.statuses.extend(addresses.map(|addresses| StatusUpdate {
            kind: Kind::Ingress,
            id: object.id.clone(),
            desired: DesiredStatus::Fields(serde_json::Map::from_iter([(
                "loadBalancer".to_owned(),
                json!({ "ingress": addresses }),
            )])),
        }));
        output
    }

    /// Builds the routers of the default backend.
    fn translate_default_backend(
        &self,
        view: &ClusterView<'_>,
        ingress: Option<&Ingress>,
    ) -> TranslationOutput {
        let mut output = TranslationOutput::default();
        let name = DEFAULT_BACKEND.to_owned();
        if let Some((namespace, service)) = self.settings.default_backend_service.split_once('/') {
            let servers = backends::first_port_servers(self.settings, view, namespace, service);
            let place =
                config::SourceLocation::without_line(format!("Service {namespace}/{service}"));
            if servers.is_empty() {
                let problem = "no pod of defaultBackendService is ready".to_owned();
                output.warn("invalid-service", problem, "", place.clone());
            }
            let service = backends::build_plain_service(servers);
            output.add_service(name, service, &place);
            for (name, router) in [false, true].into_iter().filter_map(|it| self.default_router(it))
            {
                output.add_router(name, router, &place);
            }
            return output;
        }
        let Some(ingress) = ingress else { return output };
        let (object, backend) = (&ingress.object, ingress.spec.default_backend.as_ref());
        let place = object.location("spec.defaultBackend");
        if ingress.is_rejected {
            return self.close_default_backend(ingress, output);
        }
        if ingress.asks_for_certificate() && ingress.requires_certificate() {
            let problem = "auth-tls-secret needs a rule, so the default backend returns 404";
            output.warn("invalid-router", problem.to_owned(), "add a rule with a host", place);
            return self.close_default_backend(ingress, output);
        }
        let Some(backend) = backend.and_then(|backend| backend.service.as_ref()) else {
            let problem = "resource backends are not supported; use a service backend".to_owned();
            output.warn("invalid-router", problem, "", place);
            return self.close_default_backend(ingress, output);
        };
        let about = NginxIngressPath {
            namespace: object.namespace.clone(),
            ingress: object.name.clone(),
            service: backend.name.clone(),
            port: backend.port().to_string(),
            path: String::new(),
            ip_strategy: middlewares::ip_strategy(self.settings),
        };
        let host = Host::default();
        let found = backends::resolve(self.settings, view, object, backend);
        let ready = MiddlewareBuilder::new(self.settings, view, &host, ingress, &about).and_then(
            |mut steps| {
                steps.server_count = found.servers.len();
                let transport = backends::build_transport(self.settings, view, object)?;
                Ok((transport, [steps.build_all(false, None)?, steps.build_all(true, None)?]))
            },
        );
        let (transport, steps) = match ready {
            Ok(ready) => ready,
            Err(problem) => {
                output.warn("invalid-router", problem, "the default backend returns 404", place);
                return self.close_default_backend(ingress, output);
            }
        };
        let transport_name =
            unique_name(view, object, &format!("{}-{}", object.namespace, object.name));
        let http = &mut output.content.configuration.http;
        http.servers_transports.insert(transport_name.clone(), transport);
        let guard = format!("{name}-guard");
        output.add_middleware(
            guard.clone(),
            backends::build_service_middleware(self.settings, object, &about),
            &place,
        );
        let scheme = backends::tls_scheme(object);
        let service = backends::build_service(
            object,
            scheme,
            "/",
            found.servers,
            found.options,
            transport_name,
            guard,
        );
        output.add_service(name.clone(), service, &place);
        for (is_tls, steps) in [false, true].into_iter().zip(steps) {
            let Some((name, mut router)) = self.default_router(is_tls) else { continue };
            router.claim = Some(route_claim(object, None));
            router.middlewares = middlewares::add_middlewares(&mut output, &name, steps, &place);
            output.add_router(name, router, &place);
        }
        output
    }

    /// Keeps the requests of an unusable default backend from other routers.
    fn close_default_backend(
        &self,
        ingress: &Ingress,
        mut output: TranslationOutput,
    ) -> TranslationOutput {
        let place = ingress.object.location("spec.defaultBackend");
        let routers = [false, true].into_iter().filter_map(|is_tls| self.default_router(is_tls));
        for (name, router) in routers {
            let claim = Some(route_claim(&ingress.object, None));
            output.add_closed_router(name, Router { claim, ..router }, &place);
        }
        output
    }

    fn default_router(&self, is_tls: bool) -> Option<(String, Router)> {
        let router = Router {
            entry_points: self.entry_points(is_tls),
            rule: "PathPrefix(\"/\")".to_owned(),
            priority: i64::from(i32::MIN),
            service: DEFAULT_BACKEND.to_owned(),
            tls: self.router_tls(is_tls, ""),
            ..Router::default()
        };
        let name = format!("{DEFAULT_BACKEND}{}", if is_tls { "-tls" } else { "" });
        (is_tls || self.serves_plain_http()).then_some((name, router))
    }
}
