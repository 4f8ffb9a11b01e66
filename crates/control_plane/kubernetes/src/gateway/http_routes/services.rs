//! Translation of the backends and mirrors of a rule to services.

use config::decode_dynamic::ConfigObjectKind as Section;
use config::dynamic::{
    MirrorService, Mirroring, ServersLoadBalancer, Service, StaticResponse, WeightedRoundRobin,
    WeightedService,
};
use config::{Duration, SourceLocation};

use super::{HttpRouteBuilder, Mirror, ResolvedBackend, ResolvedRule};
use crate::gateway::backends::{Backend, BackendServers};
use crate::gateway::timeouts::set_attempt_timeout;
use crate::object_store::Kind;
use crate::translator::build_wrapper_service;

impl HttpRouteBuilder<'_> {
    /// Adds the services of a rule, and returns the service name for its router.
    pub(super) fn add_services<M>(
        &mut self,
        router: &str,
        resolved: &ResolvedRule<'_, M>,
        path: &str,
    ) -> String {
        if let [ResolvedBackend { backend: Some(Backend::Named(name)), reference, .. }] =
            resolved.backends.as_slice()
            && reference.filters.is_empty()
            && resolved.mirrors.is_empty()
            && name.ends_with("@internal")
        {
            return name.clone();
        }
        let timeout = resolved.rule.timeouts.attempt_timeout();
        let is_named = |it: &ResolvedBackend<'_>| matches!(it.backend, Some(Backend::Named(_)));
        if resolved.rule.timeouts.has_backend_timeout() && resolved.backends.iter().any(is_named) {
            let message = "timeouts.backendRequest does not apply to a TraefikService".to_owned();
            let hint = "set timeouts.request, or forwardingTimeouts in its ServersTransport";
            self.output.warn("invalid-router", message, hint, resolved.location.clone());
        }
        let mut services = Vec::new();
        for (number, found) in resolved.backends.iter().enumerate() {
            let to = &found.reference.to;
            let namespace = to.to.namespace(&self.route.namespace);
            let name =
                format!("{router}-svc-{namespace}-{}-{number}", to.to.name.replace('@', "-"));
            let filters = &found.reference.filters;
            let name = match &found.backend {
                Some(Backend::Named(target)) if filters.is_empty() => target.clone(),
                Some(backend) => {
                    let middlewares =
                        self.add_middlewares(&name, filters, path, &resolved.location);
                    let service = match backend {
                        Backend::Named(target) => {
                            build_wrapper_service(target.clone(), middlewares)
                        }
                        Backend::Servers(servers) => Service {
                            middlewares,
                            ..self.build_balancer(&name, servers, timeout, &resolved.location)
                        },
                    };
                    self.add_mirrored_service(
                        name,
                        service,
                        &found.mirrors,
                        timeout,
                        &resolved.location,
                    )
                }
                None => {
                    self.output.add_service(name.clone(), self.error_service(), &resolved.location);
                    name
                }
            };
            services.push(WeightedService { name, weight: Some(to.weight.unwrap_or(1)) });
        }
        if services.is_empty() {
            let name = format!("{router}-svc-none");
            self.output.add_service(name.clone(), self.error_service(), &resolved.location);
            services.push(WeightedService { name, weight: Some(1) });
        }
        let sticky = self.sticky.as_ref().filter(|_| services.len() > 1);
        let sticky = sticky.zip(resolved.rule.session_persistence.as_ref());
        let sticky = sticky.and_then(|(sticky, sessions)| sessions.service_sticky(sticky, router));
        let weighted = WeightedRoundRobin { services, sticky, ..WeightedRoundRobin::default() };
        let service = Service { weighted: Some(weighted), ..Service::default() };
        self.add_mirrored_service(
            format!("{router}-wrr"),
            service,
            &resolved.mirrors,
            timeout,
            &resolved.location,
        )
    }

    /// Adds a service, wrapped in a mirroring service if there are mirrors.
    fn add_mirrored_service(
        &mut self,
        name: String,
        service: Service,
        mirrors: &[Mirror],
        timeout: Duration,
        place: &SourceLocation,
    ) -> String {
        if mirrors.is_empty() {
            self.output.add_service(name.clone(), service, place);
            return name;
        }
        let answering = format!("{name}-mirrored");
        self.output.add_service(answering.clone(), service, place);
        let mut copied = Vec::new();
        for (index, mirror) in mirrors.iter().enumerate() {
            let name = match &mirror.backend {
                Backend::Named(name) => name.clone(),
                Backend::Servers(servers) => {
                    let name = format!("{name}-mirror-{}-{index}", mirror.label);
                    let service = self.build_balancer(&name, servers, timeout, place);
                    self.output.add_service(name.clone(), service, place);
                    name
                }
            };
            copied.push(MirrorService { name, percent: mirror.percent, fraction: mirror.fraction });
        }
        let mirroring = Mirroring { service: answering, mirrors: copied, ..Mirroring::default() };
        let service = Service { mirroring: Some(mirroring), ..Service::default() };
        self.output.add_service(name.clone(), service, place);
        name
    }

    /// Builds a load balancer, with a dedicated transport if it needs one.
    fn build_balancer(
        &mut self,
        name: &str,
        to: &BackendServers,
        timeout: Duration,
        place: &SourceLocation,
    ) -> Service {
        let servers = to.addresses.iter().map(|address| address.to_http_server(to.scheme));
        let mut balancer =
            ServersLoadBalancer { servers: servers.collect(), ..to.options.to_load_balancer() };
        balancer.sticky.clone_from(&self.sticky);
        if to.tls.is_some() || !timeout.is_zero() {
            let mut transport = self.translator.default_transport.clone();
            if let Some(tls) = &to.tls {
                tls.apply_to(&mut transport, self.client_certificate.as_ref());
            }
            if !timeout.is_zero() {
                set_attempt_timeout(&mut transport, timeout);
            }
            name.clone_into(&mut balancer.servers_transport);
            let content = &mut self.output.content;
            content.record_location(Section::ServersTransport, name, place);
            content.configuration.http.servers_transports.insert(name.to_owned(), transport);
        }
        Service { load_balancer: Some(balancer), ..Service::default() }
    }

    /// Returns the service that responds with an error in place of an unresolved backend.
    pub(super) fn error_service(&self) -> Service {
        let answer = match self.route.kind {
            Kind::GrpcRoute => {
                let headers = GRPC_UNAVAILABLE.iter();
                let headers =
                    headers.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
                StaticResponse {
                    status: 200,
                    headers: headers.collect(),
                    body: Some(String::new()),
                }
            }
            _ => StaticResponse { status: 500, ..StaticResponse::default() },
        };
        Service { answer: Some(answer), ..Service::default() }
    }
}

/// The gRPC response for an unavailable service.
const GRPC_UNAVAILABLE: [(&str, &str); 3] = [
    ("Content-Type", "application/grpc"),
    ("Grpc-Status", "14"),
    ("Grpc-Message", "Service Unavailable"),
];
