//! Translation of IngressRouteTCP and IngressRouteUDP resources.

use config::Diagnostic;
use config::decode_dynamic::ConfigObjectKind as Made;
use config::dynamic::{
    ProxyProtocol, TcpRouter, TcpRouterTls, TcpServer, TcpServersLoadBalancer, TcpService,
    TlsDomain, UdpRouter, UdpServersLoadBalancer, UdpService,
};
use config::located_tree::ConfigTreeNode;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::services::ServiceTarget;
use super::spec_to_nodes;
use super::tcp_udp_services::ResolvedL4Service;
use super::translation::CrdTranslation;
use crate::closed_hint::with_closed_hint;
use crate::object_store::{Kind, ServicePortRef, UpstreamAddress};

/// The spec fields that apply to all routes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct L4RouteSpec {
    entry_points: Vec<String>,
    tls: Option<Tls>,
    /// Decoded separately. Declared here so that misspelled keys get a suggestion.
    #[serde(rename = "ingressClassName")]
    _class: IgnoredAny,
    #[serde(rename = "routes")]
    _routes: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Tls {
    passthrough: bool,
    /// Already resolved to a configuration name.
    options: String,
    cert_resolver: String,
    domains: Vec<TlsDomain>,
    #[serde(rename = "secretName")]
    _secret: IgnoredAny,
    // Traefik: it has no effect.
    #[serde(rename = "store")]
    _store: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TcpRoute {
    r#match: String,
    priority: i64,
    syntax: String,
    /// Already resolved to configuration names.
    middlewares: Vec<String>,
    #[serde(rename = "services")]
    _services: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct UdpRoute {
    #[serde(rename = "services")]
    _services: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TcpReference {
    name: String,
    namespace: String,
    port: Option<ServicePortRef>,
    weight: Option<i64>,
    termination_delay: Option<i64>,
    proxy_protocol: Option<ProxyProtocol>,
    servers_transport: String,
    tls: bool,
    #[serde(rename = "nativeLB")]
    native_lb: Option<bool>,
    #[serde(rename = "nodePortLB")]
    node_port_lb: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct UdpReference {
    name: String,
    namespace: String,
    port: Option<ServicePortRef>,
    weight: Option<i64>,
    #[serde(rename = "nativeLB")]
    native_lb: Option<bool>,
    #[serde(rename = "nodePortLB")]
    node_port_lb: bool,
}

impl CrdTranslation<'_> {
    pub(super) fn translate_ingress_route_tcp(&mut self) -> Result<(), Diagnostic> {
        let mut spec = spec_to_nodes::spec_tree(self.object);
        let routes = spec_to_nodes::list_items(spec_to_nodes::take_field(&mut spec, "routes"));
        let frame = match self.decode_common_spec::<L4RouteSpec>(&mut spec) {
            Ok(frame) => frame,
            Err(refusal) => {
                let listed = spec_to_nodes::text_items(&spec, "entryPoints");
                let Some(entry_points) = self.output.permitted_entry_points(self.object, listed)
                else {
                    return Err(refusal);
                };
                let common = TcpRouter {
                    entry_points,
                    tls: spec.child("tls").map(|_| TcpRouterTls::default()),
                    ..TcpRouter::default()
                };
                for (index, route) in routes.iter().enumerate() {
                    self.fail_closed_tcp(index, route, common.clone());
                }
                return Err(with_closed_hint(refusal));
            }
        };
        let tls = frame.tls.map(|tls| TcpRouterTls {
            passthrough: tls.passthrough,
            options: tls.options,
            cert_resolver: tls.cert_resolver,
            domains: tls.domains,
        });
        let permitted = self.output.permitted_entry_points(self.object, frame.entry_points);
        let Some(entry_points) = permitted else { return Ok(()) };
        let common = TcpRouter { entry_points, tls, ..TcpRouter::default() };
        for (index, route) in routes.into_iter().enumerate() {
            if let Err(refusal) = self.translate_tcp_route(index, route, common.clone()) {
                self.report(refusal);
            }
        }
        Ok(())
    }

    fn translate_tcp_route(
        &mut self,
        index: usize,
        mut node: ConfigTreeNode,
        common: TcpRouter,
    ) -> Result<(), Diagnostic> {
        let services = spec_to_nodes::list_items(spec_to_nodes::take_field(&mut node, "services"));
        let own = &self.object.namespace;
        let named = self.resolve_references(&mut node, "middlewares", Kind::MiddlewareTcp, own);
        let route: TcpRoute = match named.and_then(|()| self.decode(&node)) {
            Ok(route) => route,
            Err(refusal) => {
                self.fail_closed_tcp(index, &node, common);
                return Err(with_closed_hint(refusal));
            }
        };
        if route.r#match.is_empty() {
            let hint = "add a rule, such as match: HostSNI(`*`)";
            return Err(self
                .diagnostic_at(&node.location, "a route needs a match")
                .with_hint(hint));
        }
        let name = self.naming.tcp_router_name(self.object, index, &route.r#match);
        let reported_count = self.output.content.diagnostics.len();
        let service =
            self.add_l4_services(&name, &node.location, &services, Self::resolve_tcp_service);
        let is_resolved = self.output.content.configuration.tcp.services.contains_key(&service);
        if !is_resolved && !services.iter().all(|reference| self.is_absent(reference)) {
            self.fail_closed_tcp(index, &node, common);
            let refusals = self.output.content.diagnostics.split_off(reported_count);
            self.output.content.diagnostics.extend(refusals.into_iter().map(with_closed_hint));
            return Ok(());
        }
        let router = TcpRouter {
            rule: route.r#match,
            priority: route.priority,
            rule_syntax: route.syntax,
            middlewares: route.middlewares,
            service,
            ..common
        };
        let content = &mut self.output.content;
        content.record_location(Made::TcpRouter, &name, &node.location);
        content.configuration.tcp.routers.insert(name, router);
        Ok(())
    }

    /// Closes an invalid route. Otherwise a wider route would take its connections.
    fn fail_closed_tcp(&mut self, index: usize, route: &ConfigTreeNode, common: TcpRouter) {
        let rule = spec_to_nodes::field_text(route, "match");
        if rule.is_empty() {
            return;
        }
        let name = format!("{}-not-served", self.naming.tcp_router_name(self.object, index, rule));
        let router = TcpRouter {
            rule: rule.to_owned(),
            priority: spec_to_nodes::intended_priority(route),
            rule_syntax: spec_to_nodes::field_text(route, "syntax").to_owned(),
            ..common
        };
        let content = &mut self.output.content;
        content.record_location(Made::TcpRouter, &name, &route.location);
        content.configuration.tcp.routers.insert(name.clone(), router);
        content.fail_closed(Made::TcpRouter, &name);
    }

    fn resolve_tcp_service(
        &mut self,
        node: &ConfigTreeNode,
    ) -> Result<ResolvedL4Service<TcpService>, Diagnostic> {
        let reference: TcpReference = self.decode(node)?;
        let target = ServiceTarget {
            namespace: self.namespace_or_default(&reference.namespace),
            name: reference.name,
            port: reference.port,
            native_lb: reference.native_lb,
            node_port_lb: reference.node_port_lb,
        };
        let server =
            |address: UpstreamAddress| TcpServer { tls: reference.tls, ..address.to_tcp_server() };
        let servers = self.resolve_addresses(node, &target)?.into_iter().map(server).collect();
        let transport = reference.servers_transport.as_str();
        let own = &self.object.namespace;
        let load_balancer = TcpServersLoadBalancer {
            servers,
            // A transport has its own termination delay.
            termination_delay: reference.termination_delay.filter(|_| transport.is_empty()),
            servers_transport: match transport {
                "" => String::new(),
                name => self.resolve_name(node, Kind::ServersTransportTcp, ("", name), own)?,
            },
            proxy_protocol: reference.proxy_protocol,
            ..TcpServersLoadBalancer::default()
        };
        let service = TcpService { load_balancer: Some(load_balancer), ..TcpService::default() };
        Ok(ResolvedL4Service { target, weight: reference.weight, service })
    }

    pub(super) fn translate_ingress_route_udp(&mut self) -> Result<(), Diagnostic> {
        let mut spec = spec_to_nodes::spec_tree(self.object);
        let routes = spec_to_nodes::list_items(spec_to_nodes::take_field(&mut spec, "routes"));
        let frame: L4RouteSpec = self.decode(&spec)?;
        let permitted = self.output.permitted_entry_points(self.object, frame.entry_points);
        let Some(permitted) = permitted else { return Ok(()) };
        for (index, mut node) in routes.into_iter().enumerate() {
            let services =
                spec_to_nodes::list_items(spec_to_nodes::take_field(&mut node, "services"));
            if let Err(refusal) = self.decode::<UdpRoute>(&node) {
                self.report(refusal);
                continue;
            }
            let name = self.naming.udp_router_name(self.object, index);
            let service =
                self.add_l4_services(&name, &node.location, &services, Self::resolve_udp_service);
            let entry_points = permitted.clone();
            let router = UdpRouter { entry_points, service, ..UdpRouter::default() };
            let content = &mut self.output.content;
            content.record_location(Made::UdpRouter, &name, &node.location);
            content.configuration.udp.routers.insert(name, router);
        }
        Ok(())
    }

    fn resolve_udp_service(
        &mut self,
        node: &ConfigTreeNode,
    ) -> Result<ResolvedL4Service<UdpService>, Diagnostic> {
        let reference: UdpReference = self.decode(node)?;
        let target = ServiceTarget {
            namespace: self.namespace_or_default(&reference.namespace),
            name: reference.name,
            port: reference.port,
            native_lb: reference.native_lb,
            node_port_lb: reference.node_port_lb,
        };
        let addresses = self.resolve_addresses(node, &target)?.into_iter();
        let servers = addresses.map(|address| address.to_udp_server()).collect();
        let load_balancer = Some(UdpServersLoadBalancer { servers });
        let service = UdpService { load_balancer, ..UdpService::default() };
        Ok(ResolvedL4Service { target, weight: reference.weight, service })
    }
}
