//! Translation of one Ingress to routers and services.

use std::collections::BTreeMap;

use config::SourceLocation;
use config::dynamic::{Router, RouterTls, ServersLoadBalancer, Service};
use config::static_config::KubernetesIngress as Settings;

use super::annotations::{self, ParsedAnnotations, RouterAnnotations, ServiceAnnotations};
use super::precedence::{self, OverlappingRoutes};
use super::references::AnnotationReferences;
use super::spec::{IngressSpec, PathType, Rule, ServiceBackend};
use crate::names::{normalize_name, quote, short_hash};
use crate::object_store::{ClusterView, Kind, Object, ResolveOptions, ServicePort, TrafficKind};
use crate::translator::TranslationOutput;

pub(super) fn translate_ingress(
    settings: &Settings,
    view: &ClusterView<'_>,
    object: &Object,
    overlaps: &OverlappingRoutes,
    has_default: bool,
) -> config::decode_dynamic::DecodedConfig {
    let mut routes = IngressRouterBuilder {
        settings,
        view,
        object,
        overlaps,
        output: TranslationOutput::default(),
        routers: BTreeMap::new(),
        fails_closed: false,
        minimum_priority: 0,
    };
    routes.translate(has_default);
    routes.output.content
}

struct IngressRouterBuilder<'a> {
    settings: &'a Settings,
    view: &'a ClusterView<'a>,
    object: &'a Object,
    overlaps: &'a OverlappingRoutes,
    output: TranslationOutput,
    /// Routers by name. Several may share a name.
    routers: BTreeMap<String, Vec<(Router, SourceLocation)>>,
    /// Whether the Ingress fails closed, because its protection is invalid or not allowed.
    fails_closed: bool,
    /// Replaces a lower default priority, if the Ingress's own is invalid.
    minimum_priority: i64,
}

impl IngressRouterBuilder<'_> {
    fn translate(&mut self, has_default: bool) {
        let ParsedAnnotations { mut annotations, is_safe_to_serve, invalid_keys, diagnostics } =
            annotations::parse_ingress(self.object);
        self.output.content.diagnostics.extend(diagnostics);
        self.fails_closed = !is_safe_to_serve;
        if annotations.may_have_guard(self.view)
            && invalid_keys.iter().any(|key| key == "router.priority")
        {
            self.minimum_priority = precedence::priority_above_neighbors(self.view, self.object);
        }
        let options = (Kind::TlsOption, annotations.tls.as_mut().map(|tls| &mut tls.options));
        if let Err(problem) =
            self.references(self.object).resolve(&mut annotations.middlewares, options)
        {
            self.report_invalid(problem, CROSS_PROVIDER_HINT, "");
            self.fails_closed = true;
            annotations.tls.iter_mut().for_each(|tls| tls.options.clear());
        }
        if self.fails_closed {
            annotations.middlewares.clear();
        }
        let is_tls_unknown = annotations.tls.is_none()
            && invalid_keys.iter().any(|key| key.starts_with("router.tls"));
        let spec: IngressSpec = match self.object.parse_spec() {
            Ok(spec) => spec,
            Err(problem) => return self.report_invalid(problem, "", "spec"),
        };
        if has_default {
            self.add_default_backend(&spec, &annotations);
        } else if spec.default_backend.is_some() && spec.rules.iter().all(Vec::is_empty) {
            let hint = "the oldest Ingress without rules provides it";
            self.report_invalid(
                "the cluster already has a default backend".to_owned(),
                hint,
                "spec.defaultBackend",
            );
        }
        for (index, rule) in spec.rules.iter().flatten().enumerate() {
            self.translate_rule(index, rule, &annotations);
        }
        for (name, routers) in std::mem::take(&mut self.routers) {
            let is_alone = routers.len() == 1;
            for (router, place) in routers {
                let name = match is_alone {
                    true => name.clone(),
                    false => format!("{name}-{}", short_hash(&router.rule)),
                };
                if is_tls_unknown {
                    let secure = Router { tls: Some(RouterTls::default()), ..router.clone() };
                    self.output.add_router(format!("{name}-{}", short_hash("tls")), secure, &place);
                }
                self.output.add_router(name, router, &place);
            }
        }
    }

    fn references<'a>(&'a self, container: &'a Object) -> AnnotationReferences<'a> {
        AnnotationReferences { settings: self.settings, view: self.view, container }
    }

    fn add_default_backend(&mut self, spec: &IngressSpec, annotations: &RouterAnnotations) {
        let field = "spec.defaultBackend";
        let Some(backend) = spec.default_backend.as_ref().and_then(|it| it.service.as_ref()) else {
            return self.report_invalid(
                "resource backends are not supported; use a service backend".to_owned(),
                "",
                field,
            );
        };
        let service = match self.fails_closed {
            true => Some(self.output.add_not_found_service(&self.object.location(field))),
            false => self.add_service("default-backend", backend, field),
        };
        let Some(service) = service else { return };
        let router = Router {
            rule: "PathPrefix(\"/\")".to_owned(),
            priority: i64::from(i32::MIN),
            service,
            ..base_router(annotations)
        };
        self.output.add_router("default-router".to_owned(), router, &self.object.location(field));
    }

    fn translate_rule(&mut self, index: usize, rule: &Rule, annotations: &RouterAnnotations) {
        let object = self.object;
        for (number, path) in rule.http.iter().flat_map(|http| &http.paths).enumerate() {
            let field = format!("spec.rules[{index}].http.paths[{number}]");
            let matcher = path_matcher(path.path_type, &annotations.path_matcher);
            if matcher.is_none() {
                let problem = format!("unknown path matcher {:?}", annotations.path_matcher);
                self.report_invalid(problem, "use Path, PathPrefix or PathRegexp", &field);
            }
            if path.backend.service.is_none() {
                self.report_invalid(
                    "resource backends are not supported; use a service backend".to_owned(),
                    "",
                    &field,
                );
            }
            let backend = path.backend.service.as_ref().filter(|_| matcher.is_some());
            let Some(service) = self.resolve_backend(backend, annotations, &field) else {
                continue;
            };
            let matcher = matcher.unwrap_or("PathPrefix");
            let host =
                (!rule.host.is_empty()).then(|| host_rule(&rule.host, &annotations.rule_syntax));
            let strict = self.settings.strict_prefix_matching;
            let path_rule = (!path.path.is_empty()).then(|| path_rule(matcher, &path.path, strict));
            let rules: Vec<String> = host.into_iter().chain(path_rule).collect();
            let rule_text = rules.join(" && ");
            let raised = self.overlaps.priority(&rule.host, path, &rule_text, strict);
            let length = i64::try_from(rule_text.len()).unwrap_or(i64::MAX);
            let default = raised.max(length);
            let (priority, host_rank) = match annotations.priority {
                0 if self.minimum_priority > default => (self.minimum_priority, 0),
                0 => (raised, self.overlaps.host_rank(&rule.host)),
                priority => (priority, 0),
            };
            let own = self.overlaps.own_priority(&rule.host, path, &rule_text, strict).max(length);
            let is_raised_by_others =
                annotations.priority == 0 && priority == raised && own < raised;
            let name = format!("{}-{}-{}{}", object.namespace, object.name, rule.host, path.path);
            let mut router = Router {
                rule: rule_text,
                priority,
                own_priority: if is_raised_by_others { own } else { 0 },
                rule_syntax: annotations.rule_syntax.clone(),
                service,
                ..base_router(annotations)
            };
            router.set_host_rank(host_rank, &object.namespace);
            let of = (Kind::Ingress, &*object.namespace, &*object.name);
            let name = self.view.unique_name(normalize_name(&name), of, generates_name);
            let routers = self.routers.entry(name).or_default();
            routers.push((router, object.location(&field)));
        }
    }

    /// Returns the service name for a path. `None` skips the path, so a broader route may take its
    /// requests.
    fn resolve_backend(
        &mut self,
        backend: Option<&ServiceBackend>,
        annotations: &RouterAnnotations,
        field: &str,
    ) -> Option<String> {
        let may_have_guard = annotations.may_have_guard(self.view);
        let Some(backend) = backend.filter(|_| !self.fails_closed) else {
            let is_closed = self.fails_closed || may_have_guard;
            return is_closed
                .then(|| self.output.add_not_found_service(&self.object.location(field)));
        };
        let namespace = &*self.object.namespace;
        let usual = normalize_name(&format!("{namespace}-{}-{}", backend.name, backend.port()));
        let name =
            self.view.service_name(usual.clone(), (Kind::Service, namespace, &*backend.name));
        self.add_service(&name, backend, field).or_else(|| match name == usual {
            _ if !may_have_guard => None,
            // A router with a missing service fails closed if it has access control.
            true => Some(name),
            // Its last known good version may use the name that another Service has now.
            false => Some(self.output.add_not_found_service(&self.object.location(field))),
        })
    }

    /// Adds the service of a path and returns its name, if it can be resolved.
    fn add_service(&mut self, name: &str, backend: &ServiceBackend, field: &str) -> Option<String> {
        let namespace = &self.object.namespace;
        let object = self.view.get(Kind::Service, namespace, &backend.name);
        let annotations = match object.map(|object| self.read_service_annotations(object)) {
            Some(Some(annotations)) => annotations,
            Some(None) => {
                return Some(self.output.add_not_found_service(&self.object.location(field)));
            }
            None => ServiceAnnotations::default(),
        };
        let balancing = ResolveOptions {
            protocol: TrafficKind::Http,
            uses_cluster_ip: annotations.native_lb.unwrap_or(self.settings.native_lb_by_default),
            uses_node_port: annotations.node_port_lb,
            allows_external_names: self.settings.allow_external_name_services,
        };
        let found = self.view.resolve_servers(namespace, &backend.name, &backend.port(), balancing);
        let found = found.map_err(|lacks| lacks.to_string()).and_then(|found| {
            match found.servers.is_empty()
                && !found.is_denied
                && !self.settings.allow_empty_services
            {
                true => Err(format!("no pod of Service {} is ready", backend.name)),
                false => Ok(found),
            }
        });
        let found = match found {
            Ok(found) => found,
            Err(problem) => {
                self.report_invalid(problem, "", field);
                let has_middlewares = !annotations.middlewares.is_empty();
                let place = self.object.location(field);
                return has_middlewares.then(|| self.output.add_not_found_service(&place));
            }
        };
        let scheme = upstream_scheme(&annotations.servers_scheme, &found.port);
        let servers = found.servers.iter().map(|server| server.to_http_server(scheme));
        let balancer = ServersLoadBalancer {
            servers: servers.collect(),
            sticky: annotations.sticky,
            pass_host_header: Some(annotations.pass_host_header.unwrap_or(true)),
            servers_transport: annotations.servers_transport,
            ..ServersLoadBalancer::default()
        };
        let service = Service {
            middlewares: annotations.middlewares,
            load_balancer: Some(balancer),
            ..Service::default()
        };
        self.output.add_service(name.to_owned(), service, &self.object.location(field));
        Some(name.to_owned())
    }

    /// Returns `None` if the paths to the Service must fail closed.
    fn read_service_annotations(&mut self, service: &Object) -> Option<ServiceAnnotations> {
        let ParsedAnnotations { mut annotations, is_safe_to_serve, diagnostics, .. } =
            annotations::parse_service(service);
        self.output.content.diagnostics.extend(diagnostics);
        let transport = (Kind::ServersTransport, Some(&mut annotations.servers_transport));
        if let Err(problem) =
            self.references(service).resolve(&mut annotations.middlewares, transport)
        {
            self.output.warn("invalid-service", problem, CROSS_PROVIDER_HINT, service.location(""));
            return None;
        }
        is_safe_to_serve.then_some(annotations)
    }

    fn report_invalid(&mut self, problem: String, hint: &str, field: &str) {
        self.output.warn("invalid-router", problem, hint, self.object.location(field));
    }
}

/// Returns the matcher for a path, or `None` if the annotation names an unknown one.
fn path_matcher(path_type: PathType, wanted: &str) -> Option<&str> {
    match (path_type, wanted) {
        (PathType::Exact, _) => Some("Path"),
        (PathType::ImplementationSpecific, "Path" | "PathRegexp") => Some(wanted),
        (PathType::ImplementationSpecific, other) if !["", "PathPrefix"].contains(&other) => None,
        _ => Some("PathPrefix"),
    }
}

/// Returns `true` if a host and path of the Ingress normalize to `name`.
fn generates_name(ingress: &Object, name: &str) -> bool {
    let spec = ingress.parse_spec::<IngressSpec>().unwrap_or_default();
    spec.rules.iter().flatten().any(|rule| {
        let mut paths = rule.http.iter().flat_map(|http| &http.paths);
        paths.any(|path| normalize_name(&format!("{}{}", rule.host, path.path)) == name)
    })
}

/// Builds the router settings that annotations apply to all routers of an Ingress.
fn base_router(annotations: &RouterAnnotations) -> Router {
    Router {
        entry_points: annotations.entry_points.clone(),
        middlewares: annotations.middlewares.clone(),
        tls: annotations.tls.clone(),
        observability: annotations.observability.clone(),
        responding_timeouts: annotations.responding_timeouts,
        ..Router::default()
    }
}

/// Returns the rule for a non-empty host.
fn host_rule(host: &str, rule_syntax: &str) -> String {
    match host.strip_prefix("*.") {
        Some(domain) if rule_syntax == "v2" => {
            let pattern = format!("{{subdomain:[a-zA-Z0-9-]+}}.{domain}");
            format!("HostRegexp({})", quote(pattern.as_bytes()))
        }
        _ => format!("Host({})", quote(host.as_bytes())),
    }
}

/// Returns the rule for a path. With `is_strict`, a prefix matches whole segments, as Kubernetes
/// specifies: `/v1` does not match `/v12`.
pub(super) fn path_rule(matcher: &str, path: &str, is_strict: bool) -> String {
    let quoted = |path: &str| quote(path.as_bytes());
    match matcher {
        "PathPrefix" if is_strict && path != "/" => {
            let path = path.strip_suffix('/').unwrap_or(path);
            let below = format!("{path}/");
            format!("(Path({}) || PathPrefix({}))", quoted(path), quoted(&below))
        }
        matcher => format!("{matcher}({})", quoted(path)),
    }
}

fn upstream_scheme<'a>(configured: &'a str, port: &ServicePort) -> &'a str {
    match configured {
        "" if port.implies_https() => "https",
        "" => "http",
        configured => configured,
    }
}

const CROSS_PROVIDER_HINT: &str = "add the namespace to crossProviderNamespaces";
