//! Translation of UDPRoutes to routers and services.

use config::SourceLocation;
use config::decode_dynamic::ConfigObjectKind as Section;
use config::dynamic::{
    UdpRouter, UdpServersLoadBalancer, UdpService, UdpWeightedRoundRobin, WeightedService,
};

use super::GatewayTranslator;
use super::attachment::RouteParent;
use super::backends::{Backend, BackendRefError, resolve};
use super::names::router_name;
use super::tcp_routes::RouteSpec;
use crate::object_store::{ClusterView, Object, TrafficKind, UpstreamAddress};
use crate::translator::TranslationOutput;

/// Translates a route for all its listeners, and returns its unresolved references.
pub(super) fn translate(
    (gateways, view): (&GatewayTranslator, &ClusterView<'_>),
    route: &Object,
    parents: &[RouteParent],
    output: &mut TranslationOutput,
) -> Vec<BackendRefError> {
    let mut problems = Vec::new();
    let mut report = |problem: BackendRefError, field: &str, output: &mut TranslationOutput| {
        output.warn("invalid-router", problem.message.clone(), "", route.location(field));
        problems.push(problem);
    };
    let rules = match route.parse_spec::<RouteSpec>() {
        Ok(spec) => spec.rules,
        Err(message) => {
            report(BackendRefError { reason: "UnsupportedValue", message }, "spec", output);
            return problems;
        }
    };
    // A datagram has nothing to match on, so only the first rule is used.
    let Some(rule) = rules.first() else { return problems };
    let place = route.location("spec.rules[0]");
    let mut found = Vec::new();
    for (number, reference) in rule.backend_refs.iter().enumerate() {
        let addresses =
            match resolve(gateways, view, route, &reference.to, TrafficKind::Connections) {
                Ok(Backend::Servers(servers)) => servers.addresses,
                Ok(Backend::Named(name)) => {
                    let message = format!("{name} is not a UDP service");
                    let problem = BackendRefError { reason: "InvalidKind", message };
                    report(problem, &format!("spec.rules[0].backendRefs[{number}]"), output);
                    Vec::new()
                }
                Err(problem) => {
                    report(problem, &format!("spec.rules[0].backendRefs[{number}]"), output);
                    Vec::new()
                }
            };
        found.push((reference, addresses));
    }
    for on in parents.iter().flat_map(|parent| &parent.attachments) {
        let name = router_name(route, on, 0, "");
        let mut services = Vec::new();
        for (number, (reference, addresses)) in found.iter().enumerate() {
            let namespace = reference.to.namespace(&route.namespace);
            let service = format!("{name}-svc-{namespace}-{}-{number}", reference.to.name);
            let servers = addresses.iter().map(UpstreamAddress::to_udp_server);
            // A service without servers drops its share of datagrams.
            let balancer = UdpServersLoadBalancer { servers: servers.collect() };
            let balancer = UdpService { load_balancer: Some(balancer), ..UdpService::default() };
            add_service(output, service.clone(), balancer, &place);
            let weight = Some(reference.weight.unwrap_or(1));
            services.push(WeightedService { name: service, weight });
        }
        let service = format!("{name}-wrr");
        let weighted = Some(UdpWeightedRoundRobin { services });
        let weighted = UdpService { weighted, ..UdpService::default() };
        add_service(output, service.clone(), weighted, &place);
        let entry_points = vec![on.entry_point.clone()];
        let router = UdpRouter { entry_points, service, ..UdpRouter::default() };
        output.content.record_location(Section::UdpRouter, &name, &place);
        output.content.configuration.udp.routers.insert(name, router);
    }
    problems
}

fn add_service(
    output: &mut TranslationOutput,
    name: String,
    service: UdpService,
    place: &SourceLocation,
) {
    output.content.record_location(Section::UdpService, &name, place);
    output.content.configuration.udp.services.insert(name, service);
}
