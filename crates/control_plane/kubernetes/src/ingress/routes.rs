//! Translation of one Ingress to routers and services.

use std::collections::BTreeMap;

use config::SourceLocation;
use config::dynamic::{Router, RouterTls, ServersLoadBalancer, Service};
use config::static_config::{KubernetesCrd, KubernetesIngress as Settings};

use super::annotations::{self, ParsedAnnotations, RouterAnnotations, ServiceAnnotations};
use super::ignored_guards::{
    find_ignored_guard, find_ignored_locations, may_ask_for_certificate, may_be_guard,
};
use super::precedence;
use super::references::AnnotationReferences;
use super::spec::{IngressSpec, PathType, Rule, ServiceBackend};
use crate::closed_hint::closed_hint;
use crate::guard_annotations::{self, LiteralLocation};
use crate::names::{normalize_name, quote, short_hash};
use crate::object_store::{
    ClusterView, Kind, Object, ResolveOptions, ServicePort, ServiceResolveError, TrafficKind,
};
use crate::reference_policy::{ReferenceDenial, ReferencePolicy};
use crate::translator::{TranslationOutput, route_claim};

pub(super) fn translate_ingress(
    settings: &Settings,
    crd_settings: Option<&KubernetesCrd>,
    view: &ClusterView<'_>,
    object: &Object,
    has_default: bool,
) -> config::decode_dynamic::DecodedConfig {
    let mut routes = IngressRouterBuilder {
        settings,
        crd_settings,
        view,
        object,
        output: TranslationOutput::default(),
        routers: BTreeMap::new(),
        fails_closed: false,
        has_unreadable_guard: false,
        has_lost_priority: false,
    };
    routes.translate(has_default);
    routes.output.content
}

struct IngressRouterBuilder<'a> {
    settings: &'a Settings,
    crd_settings: Option<&'a KubernetesCrd>,
    view: &'a ClusterView<'a>,
    object: &'a Object,
    output: TranslationOutput,
    /// Routers by name. Several may share a name. Those without a service are closed.
    routers: BTreeMap<String, Vec<(Router, SourceLocation)>>,
    /// Whether the Ingress fails closed, because its annotations are invalid or not allowed.
    fails_closed: bool,
    /// Whether an invalid annotation may have been meant to restrict access.
    has_unreadable_guard: bool,
    has_lost_priority: bool,
}

/// Where a path leads.
enum Destination {
    Service(String),
    /// The Service or its pods are absent, so nothing has this name. The path then needs the
    /// middlewares of that Service too.
    Absent {
        name: String,
        middlewares: Vec<String>,
    },
    Closed,
}

impl Destination {
    fn apply_to(self, mut router: Router) -> Router {
        match self {
            Self::Service(name) => router.service = name,
            Self::Absent { name, middlewares } => {
                router.service = name;
                router.middlewares.extend(middlewares);
            }
            Self::Closed => {}
        }
        router
    }
}

impl IngressRouterBuilder<'_> {
    fn translate(&mut self, has_default: bool) {
        let ParsedAnnotations { mut annotations, is_safe_to_serve, invalid_keys, diagnostics } =
            annotations::parse_ingress(self.object);
        self.output.content.diagnostics.extend(diagnostics);
        self.has_unreadable_guard = !is_safe_to_serve;
        self.fails_closed = !is_safe_to_serve;
        if let Some(key) = find_ignored_guard(self.view, self.object, &annotations) {
            self.report_invalid(guard_annotations::describe(key), guard_annotations::HINT, key);
            self.fails_closed = true;
        }
        let locations = find_ignored_locations(self.view, self.object, &annotations);
        let filters = guard_annotations::find_filter_annotations(self.object);
        for key in filters.filter(|key| locations.iter().all(|(closed, _)| closed != key)) {
            let problem =
                format!("the annotation {key} has no effect, so what it denies is served");
            let hint = "use a middleware of this provider, or remove the annotation";
            self.output.warn("unknown-key", problem, hint, self.object.location(key));
        }
        self.has_lost_priority = invalid_keys.iter().any(|key| key == "router.priority");
        let listed = std::mem::take(&mut annotations.entry_points);
        let Some(permitted) = self.output.permitted_entry_points(self.object, listed) else {
            return;
        };
        annotations.entry_points = permitted;
        let options = (Kind::TlsOption, annotations.tls.as_mut().map(|tls| &mut tls.options));
        if let Err(ReferenceDenial { message, hint }) =
            self.references(self.object).resolve(&mut annotations.middlewares, options)
        {
            self.report_closed(message, &hint, "");
            self.fails_closed = true;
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
        if !self.fails_closed {
            for location in locations {
                self.close_location(location, (&spec, has_default), &annotations);
            }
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
                    self.add_router(format!("{name}-{}", short_hash("tls")), secure, &place);
                }
                self.add_router(name, router, &place);
            }
        }
    }

    fn add_router(&mut self, name: String, mut router: Router, place: &SourceLocation) {
        if !router.service.is_empty() {
            return self.output.add_router(name, router, place);
        }
        // Its references may be invalid or forbidden, so a closed router keeps none.
        let middlewares = std::mem::take(&mut router.middlewares);
        let options = router.tls.as_mut().map(|tls| std::mem::take(&mut tls.options));
        self.output.add_closed_router(name.clone(), router, place);
        if self.has_unreadable_guard
            || middlewares.iter().any(|middleware| may_be_guard(self.view, middleware))
            || options.is_some_and(|options| may_ask_for_certificate(self.view, &options))
        {
            self.output.mark_lost_guards(&name);
        }
    }

    fn references<'a>(&'a self, container: &'a Object) -> AnnotationReferences<'a> {
        let policy = ReferencePolicy::new(
            self.crd_settings,
            &self.settings.cross_provider_namespaces,
            &self.settings.namespaces,
        );
        AnnotationReferences { policy, view: self.view, container }
    }

    fn add_default_backend(&mut self, spec: &IngressSpec, annotations: &RouterAnnotations) {
        let field = "spec.defaultBackend";
        let backend = spec.default_backend.as_ref().and_then(|it| it.service.as_ref());
        if backend.is_none() {
            self.report_closed(RESOURCE_BACKEND_MESSAGE.to_owned(), "", field);
        }
        let destination = match backend.filter(|_| !self.fails_closed) {
            Some(backend) => self.add_service("default-backend", backend, field),
            None => Destination::Closed,
        };
        let router = destination.apply_to(Router {
            rule: "PathPrefix(\"/\")".to_owned(),
            priority: DEFAULT_BACKEND_PRIORITY,
            claim: Some(route_claim(self.object, None)),
            ..base_router(annotations)
        });
        self.add_router("default-router".to_owned(), router, &self.object.location(field));
    }

    fn translate_rule(&mut self, index: usize, rule: &Rule, annotations: &RouterAnnotations) {
        let object = self.object;
        for (number, path) in rule.http.iter().flat_map(|http| &http.paths).enumerate() {
            let field = format!("spec.rules[{index}].http.paths[{number}]");
            let matcher = path_matcher(path.path_type, &annotations.path_matcher);
            if matcher.is_none() {
                let problem = format!("unknown path matcher {:?}", annotations.path_matcher);
                self.report_closed(problem, "use Path, PathPrefix or PathRegexp", &field);
            }
            if path.backend.service.is_none() {
                self.report_closed(RESOURCE_BACKEND_MESSAGE.to_owned(), "", &field);
            }
            let backend = path.backend.service.as_ref().filter(|_| matcher.is_some());
            let destination = self.resolve_backend(backend, &field);
            let matcher = matcher.unwrap_or("PathPrefix");
            let host =
                (!rule.host.is_empty()).then(|| host_rule(&rule.host, &annotations.rule_syntax));
            let strict = self.settings.strict_prefix_matching;
            let path_rule = (!path.path.is_empty()).then(|| path_rule(matcher, &path.path, strict));
            let rules: Vec<String> = host.into_iter().chain(path_rule).collect();
            let priority = if self.has_lost_priority {
                let has_options = annotations.tls.as_ref().is_some_and(|it| !it.options.is_empty());
                let lists_any = has_options || !annotations.middlewares.is_empty();
                precedence::lost_priority(&rule.host, path, lists_any)
            } else {
                annotations.priority
            };
            let is_exact = path.path_type == PathType::Exact && !path.path.is_empty();
            let order =
                (priority == 0).then(|| precedence::api_order(&rule.host, is_exact, matcher));
            let router = destination.apply_to(Router {
                rule: rules.join(" && "),
                priority,
                claim: Some(route_claim(object, order)),
                rule_syntax: annotations.rule_syntax.clone(),
                ..base_router(annotations)
            });
            self.add_path_router(&rule.host, &path.path, router, &field);
        }
    }

    /// Closes a location that the snippet in the annotation `key` guards, on the hosts of the Ingress.
    fn close_location(
        &mut self,
        (key, LiteralLocation { path, is_exact }): (&str, LiteralLocation),
        (spec, has_default): (&IngressSpec, bool),
        annotations: &RouterAnnotations,
    ) {
        let problem = format!(
            "the annotation {key} is meant to restrict access to {path} but has no effect here, so that path is closed"
        );
        self.report_invalid(problem, guard_annotations::HINT, key);
        // It must outrank the routers of its Ingress. Without a priority, its longer rule does.
        let priority = match annotations.priority {
            0 => 0,
            priority => priority.saturating_add(1).min(Router::PRIORITY_MAX),
        };
        let hosts = spec.rules.iter().flatten().map(|rule| (&*rule.host, priority));
        let default_backend = has_default.then_some(("", DEFAULT_BACKEND_PRIORITY + 1));
        let matcher = if is_exact { "Path" } else { "PathPrefix" };
        for (host, priority) in hosts.chain(default_backend) {
            let mut rule = path_rule(matcher, &path, false);
            if !host.is_empty() {
                rule = format!("{} && {rule}", host_rule(host, &annotations.rule_syntax));
            }
            let order = (priority == 0).then(|| precedence::api_order(host, is_exact, matcher));
            let router = Destination::Closed.apply_to(Router {
                rule,
                priority,
                claim: Some(route_claim(self.object, order)),
                rule_syntax: annotations.rule_syntax.clone(),
                ..base_router(annotations)
            });
            self.add_path_router(host, &path, router, key);
        }
    }

    fn add_path_router(&mut self, host: &str, path: &str, router: Router, field: &str) {
        let object = self.object;
        let name = format!("{}-{}-{host}{path}", object.namespace, object.name);
        let of = (Kind::Ingress, &*object.namespace, &*object.name);
        let name = self.view.unique_name(normalize_name(&name), of, generates_name);
        self.routers.entry(name).or_default().push((router, object.location(field)));
    }

    fn resolve_backend(&mut self, backend: Option<&ServiceBackend>, field: &str) -> Destination {
        let Some(backend) = backend.filter(|_| !self.fails_closed) else {
            return Destination::Closed;
        };
        let namespace = &*self.object.namespace;
        let usual = normalize_name(&format!("{namespace}-{}-{}", backend.name, backend.port()));
        let name =
            self.view.service_name(usual.clone(), (Kind::Service, namespace, &*backend.name));
        match self.add_service(&name, backend, field) {
            // Its last known good version may use the name that another Service has now.
            Destination::Absent { .. } if name != usual => Destination::Closed,
            destination => destination,
        }
    }

    /// Adds the service of a path, if it can be resolved.
    fn add_service(&mut self, name: &str, backend: &ServiceBackend, field: &str) -> Destination {
        let namespace = &self.object.namespace;
        let object = self.view.get(Kind::Service, namespace, &backend.name);
        let annotations = match object.map(|object| self.read_service_annotations(object)) {
            Some(Some(annotations)) => annotations,
            Some(None) => return Destination::Closed,
            None => ServiceAnnotations::default(),
        };
        let balancing = ResolveOptions {
            protocol: TrafficKind::Http,
            uses_cluster_ip: annotations.native_lb.unwrap_or(self.settings.native_lb_by_default),
            uses_node_port: annotations.node_port_lb,
            allows_external_names: self.settings.allow_external_name_services,
        };
        let found = self.view.resolve_servers(namespace, &backend.name, &backend.port(), balancing);
        let allows_empty = self.settings.allow_empty_services;
        let found = match found {
            Ok(found) if !found.servers.is_empty() || found.is_denied || allows_empty => Ok(found),
            Ok(_) => Err(format!("no pod of Service {} is ready", backend.name)),
            Err(ServiceResolveError::Service(problem)) => Err(problem),
            Err(error) => {
                self.report_closed(error.to_string(), "", field);
                return Destination::Closed;
            }
        };
        let found = match found {
            Ok(found) => found,
            Err(problem) => {
                self.report_invalid(problem, "", field);
                let (name, middlewares) = (name.to_owned(), annotations.middlewares);
                return Destination::Absent { name, middlewares };
            }
        };
        let scheme = upstream_scheme(&annotations.servers_scheme, &found.port);
        let servers = found.servers.iter().map(|server| server.to_http_server(scheme));
        let balancer = ServersLoadBalancer {
            servers: servers.collect(),
            sticky: annotations.sticky,
            pass_host_header: Some(annotations.pass_host_header.unwrap_or(true)),
            servers_transport: annotations.servers_transport,
            ..self.view.balancer_options(namespace, &backend.name).to_load_balancer()
        };
        let service = Service {
            middlewares: annotations.middlewares,
            load_balancer: Some(balancer),
            ..Service::default()
        };
        self.output.add_service(name.to_owned(), service, &self.object.location(field));
        Destination::Service(name.to_owned())
    }

    /// Returns `None` if the paths to the Service must fail closed.
    fn read_service_annotations(&mut self, service: &Object) -> Option<ServiceAnnotations> {
        let ParsedAnnotations { mut annotations, is_safe_to_serve, diagnostics, .. } =
            annotations::parse_service(service);
        self.output.content.diagnostics.extend(diagnostics);
        let transport = (Kind::ServersTransport, Some(&mut annotations.servers_transport));
        if let Err(ReferenceDenial { message, hint }) =
            self.references(service).resolve(&mut annotations.middlewares, transport)
        {
            self.output.warn("invalid-service", message, &closed_hint(&hint), service.location(""));
            return None;
        }
        is_safe_to_serve.then_some(annotations)
    }

    fn report_closed(&mut self, problem: String, fix: &str, field: &str) {
        self.report_invalid(problem, &closed_hint(fix), field);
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
fn path_rule(matcher: &str, path: &str, is_strict: bool) -> String {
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

const DEFAULT_BACKEND_PRIORITY: i64 = i32::MIN as i64;
const RESOURCE_BACKEND_MESSAGE: &str = "resource backends are not supported; use a service backend";
