//! Builds the routers and services of one host.

mod error_pages;
mod upstreams;

use config::SourceLocation;
use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{
    ApiOrder, MatchRank, NginxAnnotationAction, NginxIngressPath, NginxRedirect,
    NginxRedirectScope, Router, RouterObservability, ServersLoadBalancer, Service, TcpRouter,
    TcpRouterTls, TcpServersLoadBalancer, TcpService,
};

use self::upstreams::UpstreamPlan;
use super::NginxTranslator;
use super::backends::{self, nginx_middleware};
use super::hosts::{Host, Location};
use super::location_rules::{self, Rule, len_i64};
use super::middlewares::{ACME_CHALLENGE_PATH, MiddlewareBuilder, add_middlewares, ip_strategy};
use super::names::unique_name;
use super::secrets::{
    ClientTls, ClientTlsChecks, resolve_client_tls, resolve_displaced_client_tls,
};
use crate::ingress::spec::ServiceBackend;
use crate::names::normalize_name;
use crate::object_store::{ClusterView, Kind as ObjectKind, Object};
use crate::translator::{TranslationOutput, route_claim};

pub(super) fn translate_host(
    translator: &NginxTranslator<'_>,
    view: &ClusterView<'_>,
    host: &Host,
) -> TranslationOutput {
    let output = TranslationOutput::default();
    let mut routes = HostRouterBuilder {
        translator,
        view,
        host,
        output,
        has_traversal_guard: false,
        is_passthrough: false,
    };
    routes.add_passthrough();
    let tls = resolve_client_tls(translator.settings, view, host);
    if let Ok(Some(tls)) = &tls {
        let content = &mut routes.output.content;
        content.configuration.tls.options.insert(tls.name.clone(), tls.options.clone());
        let location = tls.source.object.location("auth-tls-secret");
        content.record_location(ConfigObjectKind::TlsOptions, &tls.name, &location);
    }
    for location in &host.locations {
        routes.add_location(location, &tls);
    }
    routes.output
}

struct HostRouterBuilder<'a> {
    translator: &'a NginxTranslator<'a>,
    view: &'a ClusterView<'a>,
    host: &'a Host,
    output: TranslationOutput,
    /// Whether the router that rejects hidden dot segments has been added.
    has_traversal_guard: bool,
    /// Whether the pods terminate TLS. A TLS router for the same name would take their connections.
    is_passthrough: bool,
}

/// The inputs for building the routers of one path.
struct PathContext<'a> {
    location: &'a Location,
    ingress: &'a Object,
    /// The name of its first router.
    router_name: String,
    rules: Vec<Rule>,
    source_location: SourceLocation,
    tls_options: String,
    /// The values of `is_tls` for which it gets routers.
    schemes: &'static [bool],
}

impl PathContext<'_> {
    /// Yields the rules of its routers, each without and with TLS.
    fn router_variants(&self) -> impl Iterator<Item = (&Rule, bool)> {
        self.rules.iter().flat_map(|rule| self.schemes.iter().map(move |is_tls| (rule, *is_tls)))
    }
}

impl HostRouterBuilder<'_> {
    fn add_location(&mut self, location: &Location, tls: &Result<Option<ClientTls>, String>) {
        let ingress = &*location.ingress.object;
        let rule_field = format!("spec.rules[{}]", location.rule_index);
        let (name, field) = match location.path_index {
            Some(path) => (
                format!(
                    "{}-{}-rule-{}-path-{path}",
                    ingress.namespace, ingress.name, location.rule_index
                ),
                format!("{rule_field}.http.paths[{path}]"),
            ),
            None if location.rule_index == 0 => (
                format!("{}-{}-default-backend", ingress.namespace, ingress.name),
                "spec.defaultBackend".to_owned(),
            ),
            None => (
                format!(
                    "{}-{}-rule-{}-default-backend",
                    ingress.namespace, ingress.name, location.rule_index
                ),
                "spec.defaultBackend".to_owned(),
            ),
        };
        let backend = location.backend();
        let context = PathContext {
            location,
            ingress,
            router_name: unique_name(self.view, ingress, &name),
            rules: location_rules::build_rules(self.host, location),
            source_location: ingress.location(&field),
            tls_options: tls
                .as_ref()
                .ok()
                .and_then(|tls| tls.as_ref())
                .map_or_else(String::new, |tls| tls.name.clone()),
            schemes: &[false, true],
        };
        let has_others = self.host.locations.len() > 1 || location.path() != "/";
        if location.ingress.is_restricted && has_others && !self.has_traversal_guard {
            self.has_traversal_guard = true;
            let rule = location_rules::encoded_traversal_rule(self.host, location);
            // A rejected Ingress must not select the TLS options of its hostname.
            let is_served = !location.ingress.is_rejected;
            let place = &context.source_location;
            let refused = is_served.then(|| self.output.add_bad_request_service(place));
            for is_tls in [false, true] {
                self.add_router(&context, &rule, refused.as_deref(), is_tls, Vec::new());
            }
            let has_root = self.host.locations.iter().any(|location| location.path() == "/");
            if self.host.has_regex_and_restrictions() && !has_root {
                let nowhere = self.output.add_not_found_service(place);
                for rule in location_rules::unnormalized_fallback_rules(self.host, location) {
                    for is_tls in [false, true] {
                        self.add_router(&context, &rule, Some(&nowhere), is_tls, Vec::new());
                    }
                }
            }
        }
        self.serve_or_close(context, backend.filter(|_| !location.ingress.is_rejected), tls);
    }

    /// Fails closed on errors: a path must not be open without its protection, and no broader path
    /// may take its requests.
    fn serve_or_close(
        &mut self,
        mut context: PathContext<'_>,
        backend: Option<&ServiceBackend>,
        of_host: &Result<Option<ClientTls>, String>,
    ) {
        let (settings, namespace) = (self.translator.settings, &context.ingress.namespace);
        // Client TLS applies to the whole host, but never replaces that of another namespace.
        let tls = of_host.as_ref().map_err(Clone::clone).and_then(|of_host| {
            let host = (self.host, of_host.as_ref());
            Ok((resolve_displaced_client_tls(settings, self.view, host, namespace)?, of_host))
        });
        // The missing Secret may be waiting for this challenge, which needs no certificate.
        let is_open_challenge = context.location.path().starts_with(ACME_CHALLENGE_PATH)
            && !self.host.checks_certificate_subject();
        if let Some(backend) = backend.filter(|_| tls.is_err() && is_open_challenge) {
            context.schemes = &[false];
            let is_served =
                self.translate_path(&context, backend, ClientTlsChecks::default()).is_ok();
            context.schemes = if is_served { &[true] } else { &[false, true] };
        }
        let result = backend.map(|backend| {
            let (own, of_host) = tls?;
            let checks = ClientTlsChecks { of_host: of_host.as_ref(), own: own.as_ref() };
            self.translate_path(&context, backend, checks)
        });
        let instead = match result {
            Some(Ok(())) => return,
            Some(Err(problem)) => {
                let hint = "its paths return 503 until this is fixed";
                self.output.warn("invalid-router", problem, hint, context.source_location.clone());
                Some(self.add_unavailable_service(&context.source_location))
            }
            None => None,
        };
        for (rule, is_tls) in context.router_variants() {
            self.add_router(&context, rule, instead.as_deref(), is_tls, Vec::new());
        }
    }

    /// Builds the routers, middlewares and services of a path. The error is a user-facing message.
    fn translate_path(
        &mut self,
        context: &PathContext<'_>,
        backend: &ServiceBackend,
        client_tls: ClientTlsChecks<'_>,
    ) -> Result<(), String> {
        let (settings, view, ingress) = (self.translator.settings, self.view, context.ingress);
        let about = NginxIngressPath {
            namespace: ingress.namespace.clone(),
            ingress: ingress.name.clone(),
            service: backend.name.clone(),
            port: backend.port().to_string(),
            path: context.location.spec_path().map_or_else(String::new, |path| path.path.clone()),
            ip_strategy: ip_strategy(settings),
        };
        let mut steps =
            MiddlewareBuilder::new(settings, view, self.host, &context.location.ingress, &about)?;
        steps.client_tls = client_tls;
        let service = match context.location.path_index {
            Some(_) => format!(
                "{}-{}-{}-{}",
                ingress.namespace,
                ingress.name,
                backend.name,
                backend.port()
            ),
            None => format!("{}-{}-default-backend", ingress.namespace, ingress.name),
        };
        let service = unique_name(view, ingress, &service);
        let transport =
            unique_name(view, ingress, &format!("{}-{}", ingress.namespace, ingress.name));
        let settings_of_transport = backends::build_transport(settings, view, ingress)?;
        let found = backends::resolve(settings, view, ingress, backend);
        if let Some(problem) = found.error {
            let hint = "its requests get a 503 response";
            self.output.warn("invalid-service", problem, hint, context.source_location.clone());
        }
        steps.server_count = found.servers.len();
        // Check for errors before adding anything.
        let ready = [steps.build_all(false, None)?, steps.build_all(true, None)?];
        drop(ready);
        let content = &mut self.output.content;
        let transports = &mut content.configuration.http.servers_transports;
        transports.insert(transport.clone(), settings_of_transport);
        content.record_location(
            ConfigObjectKind::ServersTransport,
            &transport,
            &context.source_location,
        );
        let guard = format!("{service}-guard");
        let of_service = NginxIngressPath { path: String::new(), ..about.clone() };
        let terms = backends::build_service_middleware(settings, ingress, &of_service);
        self.output.add_middleware(guard.clone(), terms, &context.source_location);
        let scheme = backends::tls_scheme(ingress);
        let plan = UpstreamPlan {
            service: &service,
            suffix: "",
            scheme: if found.is_tls_port { scheme } else { backends::backend_scheme(ingress) },
            servers: &found.servers,
            options: found.options,
            transport: &transport,
            middleware: &guard,
        };
        let plain = self.add_upstreams(context, &plan);
        let ends_tls = context.rules.iter().any(|rule| self.needs_router(rule, true));
        let secure = (ends_tls && scheme != plan.scheme)
            .then(|| self.add_upstreams(context, &UpstreamPlan { suffix: "-tls", scheme, ..plan }));
        let of = |is_tls: bool| secure.as_ref().filter(|_| is_tls).unwrap_or(&plain);
        for (rule, is_tls) in context.router_variants() {
            self.add_router_with_middlewares(
                context,
                rule,
                &of(is_tls).default_service,
                is_tls,
                &steps,
            )?;
        }
        for &is_tls in context.schemes {
            self.add_www_redirect(context, &of(is_tls).default_service, is_tls);
        }
        for (rule, is_tls) in context.router_variants() {
            let upstreams = of(is_tls);
            let Some((canary, other)) = &upstreams.canary else { continue };
            // These precede the other rules of the same path.
            for (suffix, text, position, target) in [
                ("-canary", canary.opt_in_rule(&rule.text), 2, other),
                ("-non-canary", canary.opt_out_rule(&rule.text), 1, &upstreams.primary_service),
            ] {
                let Some(text) = text else { continue };
                let rule = Rule {
                    suffix: format!("{}{suffix}", rule.suffix),
                    alias: rule.alias.clone(),
                    priority: rule.priority + len_i64(&text) - len_i64(&rule.text),
                    rank: MatchRank { position, ..rule.rank.clone() },
                    text,
                };
                self.add_router_with_middlewares(context, &rule, target, is_tls, &steps)?;
            }
        }
        Ok(())
    }

    /// Adds a router with its middlewares.
    fn add_router_with_middlewares(
        &mut self,
        context: &PathContext<'_>,
        rule: &Rule,
        service: &str,
        is_tls: bool,
        steps: &MiddlewareBuilder<'_>,
    ) -> Result<(), String> {
        if !self.needs_router(rule, is_tls) {
            return Ok(());
        }
        let name = router_name(context, &rule.suffix, is_tls);
        let errors = self.add_error_service(context, &name, steps);
        let steps = steps.build_all(is_tls, errors)?;
        let names = add_middlewares(&mut self.output, &name, steps, &context.source_location);
        self.add_router(context, rule, Some(service), is_tls, names);
        Ok(())
    }

    /// Adds a router, which is closed if it has no service.
    fn add_router(
        &mut self,
        context: &PathContext<'_>,
        rule: &Rule,
        service: Option<&str>,
        is_tls: bool,
        middlewares: Vec<String>,
    ) {
        if !self.needs_router(rule, is_tls) {
            return;
        }
        let (name, place) = (router_name(context, &rule.suffix, is_tls), &context.source_location);
        let hostname = if rule.alias.is_empty() { &self.host.name } else { &rule.alias };
        let (host, within_host) = (ApiOrder::host_rank(hostname), Some(rule.rank.clone()));
        let router = Router {
            rule: rule.text.clone(),
            priority: if rule.priority == len_i64(&rule.text) { 0 } else { rule.priority },
            claim: Some(route_claim(context.ingress, Some(ApiOrder { host, within_host }))),
            service: service.unwrap_or_default().to_owned(),
            middlewares,
            ..self.base_router(context, is_tls)
        };
        match service {
            Some(_) => self.output.add_router(name, router, place),
            None => self.output.add_closed_router(name, router, place),
        }
    }

    /// Returns `false` if no entry point or TLS passthrough leaves such requests to a router.
    /// Wildcard aliases are not passed through.
    fn needs_router(&self, rule: &Rule, is_tls: bool) -> bool {
        match is_tls {
            true => !self.is_passthrough || !rule.alias.is_empty(),
            false => self.translator.serves_plain_http(),
        }
    }

    fn base_router(&self, context: &PathContext<'_>, is_tls: bool) -> Router {
        let access_logs = context.ingress.nginx_flag("enable-access-log");
        let observability = RouterObservability { access_logs, ..RouterObservability::default() };
        Router {
            entry_points: self.translator.entry_points(is_tls),
            tls: self.translator.router_tls(is_tls, &context.tls_options),
            observability: access_logs.is_some().then_some(observability),
            ..Router::default()
        }
    }

    /// Adds the redirect from `www.` to the bare host, or the reverse.
    fn add_www_redirect(&mut self, context: &PathContext<'_>, service: &str, is_tls: bool) {
        let Some(other) = &context.location.redirect_from else { return };
        if !is_tls && !self.translator.serves_plain_http() {
            return;
        }
        let name = format!("{}-from-to-www-redirect", router_name(context, "", is_tls));
        let to = format!("$pass_access_scheme://{}$request_uri", self.host.name);
        let redirect = NginxRedirect { to, status: 308, whom: NginxRedirectScope::All };
        let redirect = nginx_middleware(
            &NginxIngressPath::default(),
            NginxAnnotationAction::Redirect(redirect),
        );
        self.output.add_middleware(name.clone(), redirect, &context.source_location);
        let mut router = self.base_router(context, is_tls);
        router.rule = location_rules::redirect_rule(other);
        // Its rank is the lowest, so that a rejected Ingress for that name keeps its paths.
        let order =
            ApiOrder { host: ApiOrder::EXACT_HOST, within_host: Some(MatchRank::default()) };
        router.claim = Some(route_claim(context.ingress, Some(order)));
        router.service = service.to_owned();
        router.middlewares = vec![name.clone()];
        self.output.add_router(name, router, &context.source_location);
    }

    fn add_unavailable_service(&mut self, place: &SourceLocation) -> String {
        let balancer = ServersLoadBalancer::default();
        let service = Service { load_balancer: Some(balancer), ..Service::default() };
        self.output.add_service(UNAVAILABLE_SERVICE.to_owned(), service, place);
        UNAVAILABLE_SERVICE.to_owned()
    }

    /// Routes the TLS connections of a host to pods that terminate TLS themselves.
    fn add_passthrough(&mut self) {
        let Some(ingress) = &self.host.passthrough_ingress else { return };
        let (flagged, host) = (&ingress.object, &self.host.name);
        let place = flagged.location("ssl-passthrough");
        // ingress-nginx enforces the access restrictions unless it runs with
        // `--enable-ssl-passthrough`, which is off by default.
        if let Some(other) = self.host.restricting_ingress(flagged) {
            let problem = format!(
                "ssl-passthrough has no effect on {host}: Ingress {} restricts access, which requires TLS termination",
                other.id
            );
            let hint = "pods are reached over HTTPS; for passthrough, use a host without access control annotations";
            return self.output.warn("invalid-router", problem, hint, place);
        }
        // A TLS connection has no visible path, so the backend of `/` gets all of them.
        let mut served = self.host.locations.iter().filter(|it| !it.ingress.is_rejected);
        let root = served.find(|location| location.path() == "/");
        let Some((root, backend)) = root.and_then(|root| Some((root, root.backend()?))) else {
            let problem = format!("ssl-passthrough needs a service for the path / of {host}");
            return self.output.warn("invalid-router", problem, "", place);
        };
        let object = &root.ingress.object;
        let found = backends::resolve(self.translator.settings, self.view, object, backend);
        if let Some(problem) = found.error {
            self.output.warn("invalid-service", problem, "", place.clone());
        }
        let servers = found.servers.into_iter();
        let servers = servers.map(|server| server.to_tcp_server());
        let balancer = TcpServersLoadBalancer {
            servers: servers.collect(),
            ..TcpServersLoadBalancer::default()
        };
        let service =
            normalize_name(&format!("{}-{}-{}", object.namespace, backend.name, backend.port()));
        let of = (ObjectKind::Service, &*object.namespace, &*backend.name);
        let service = self.view.service_name(service, of);
        let name = unique_name(
            self.view,
            flagged,
            &format!("{}-{}-{host}", flagged.namespace, flagged.name),
        );
        let router = TcpRouter {
            entry_points: self.translator.entry_points(true),
            rule: location_rules::sni_rule(self.host, root),
            service: service.clone(),
            tls: Some(TcpRouterTls { passthrough: true, ..TcpRouterTls::default() }),
            ..TcpRouter::default()
        };
        let content = &mut self.output.content;
        content.record_location(ConfigObjectKind::TcpService, &service, &place);
        content.record_location(ConfigObjectKind::TcpRouter, &name, &place);
        let tcp = &mut content.configuration.tcp;
        tcp.services
            .insert(service, TcpService { load_balancer: Some(balancer), ..TcpService::default() });
        tcp.routers.insert(name, router);
        self.is_passthrough = true;
    }
}

fn router_name(context: &PathContext<'_>, suffix: &str, is_tls: bool) -> String {
    format!("{}{suffix}{}", context.router_name, if is_tls { "-tls" } else { "" })
}

/// The service of a path whose annotations are invalid. It responds with 503.
pub(super) const UNAVAILABLE_SERVICE: &str = "unavailable-service";
