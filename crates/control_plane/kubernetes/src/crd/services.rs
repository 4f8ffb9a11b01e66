//! Services referenced by routes, TraefikServices and middlewares.

use config::Diagnostic;
use config::dynamic::{
    PassiveServerHealthCheck, ResponseForwarding, ServerHealthCheck, ServersLoadBalancer, Service,
    Sticky, WeightedService,
};
use config::located_tree::ConfigTreeNode;
use config::stable_encoding::StableEncode;
use serde::Deserialize;

use super::service_conflicts::ServiceRefSettings;
use super::spec_to_nodes;
use super::translation::CrdTranslation;
use crate::names::short_hash;
use crate::object_store::{
    Kind, ResolveOptions, ResolvedPort, ServicePort, ServicePortRef, ServiceResolveError,
    TrafficKind,
};
use crate::translator::build_wrapper_service;

/// A service reference and its load-balancing settings.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Reference {
    name: String,
    /// `Service`, which is the default, or `TraefikService`.
    kind: String,
    namespace: String,
    port: Option<ServicePortRef>,
    weight: Option<i64>,
    scheme: String,
    strategy: String,
    /// Already resolved to configuration names.
    middlewares: Vec<String>,
    sticky: Option<Sticky>,
    pass_host_header: Option<bool>,
    response_forwarding: Option<ResponseForwarding>,
    servers_transport: String,
    #[serde(rename = "nativeLB")]
    native_lb: Option<bool>,
    #[serde(rename = "nodePortLB")]
    node_port_lb: bool,
    health_check: Option<ServerHealthCheck>,
    passive_health_check: Option<PassiveServerHealthCheck>,
    hold_timeout: Option<config::Duration>,
    disable_avoidance: Option<bool>,
}

/// How to name the service generated for a reference.
pub(super) enum ServiceNaming<'a> {
    So(String),
    /// Named after the Service and, with safe naming, after its role in the referring object.
    ByRole(&'a str),
}

/// A resolved service that has not been added to the configuration yet.
pub(super) struct ResolvedService {
    pub(super) name: String,
    weight: Option<i64>,
    /// `None` if another object defines the service.
    definition: Option<Service>,
    location: config::SourceLocation,
}

/// Why a service reference has failed.
pub(super) enum FailedReference {
    /// The Service or its ready pods are missing. `middlewares` are those of the reference.
    Absent {
        middlewares: Vec<String>,
    },
    Invalid,
}

/// A Service port, and how to resolve it to servers.
pub(super) struct ServiceTarget {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) port: Option<ServicePortRef>,
    pub(super) native_lb: Option<bool>,
    pub(super) node_port_lb: bool,
}

impl ResolvedService {
    /// Returns `true` if the service has no servers.
    pub(super) fn has_no_servers(&self) -> bool {
        self.balancer().is_some_and(|balancer| balancer.servers.is_empty())
    }

    /// Returns `true` if only Kubernetes tracks the health of the servers.
    pub(super) fn relies_on_readiness(&self) -> bool {
        self.balancer().is_some_and(|balancer| balancer.health_check.is_none())
    }

    fn balancer(&self) -> Option<&ServersLoadBalancer> {
        self.definition.as_ref()?.load_balancer.as_ref()
    }
}

impl CrdTranslation<'_> {
    /// Resolves one service reference.
    pub(super) fn resolve_service(
        &mut self,
        node: ConfigTreeNode,
        naming: &ServiceNaming<'_>,
    ) -> Result<ResolvedService, Diagnostic> {
        let failure_count = self.failed_references.len();
        let resolved = self.resolve_service_reference(node, naming);
        // `build_service` records an absent Service itself.
        if resolved.is_err() && self.failed_references.len() == failure_count {
            self.failed_references.push(FailedReference::Invalid);
        }
        resolved
    }

    /// Forgets the failed references. If there are any, and all are absent, returns their middlewares.
    pub(super) fn take_absent_services(&mut self) -> Option<Vec<String>> {
        let failed = std::mem::take(&mut self.failed_references);
        let lists = failed.into_iter().map(|reference| match reference {
            FailedReference::Absent { middlewares } => Some(middlewares),
            FailedReference::Invalid => None,
        });
        let lists: Vec<Vec<String>> = lists.collect::<Option<_>>()?;
        (!lists.is_empty()).then(|| lists.concat())
    }

    fn resolve_service_reference(
        &mut self,
        mut node: ConfigTreeNode,
        naming: &ServiceNaming<'_>,
    ) -> Result<ResolvedService, Diagnostic> {
        let own = &self.object.namespace;
        let said = ServiceRefSettings::new(&node, own);
        let namespace = self.namespace_or_default(spec_to_nodes::field_text(&node, "namespace"));
        self.resolve_references(&mut node, "middlewares", Kind::Middleware, &namespace)?;
        let reference: Reference = self.decode(&node)?;
        let Reference { name, weight, .. } = &reference;
        let (weight, location) = (*weight, node.location.clone());
        if name.is_empty() {
            return Err(self.diagnostic_at(&location, "a service needs a name"));
        }
        let target = (reference.namespace.as_str(), name.as_str());
        match reference.kind.as_str() {
            "TraefikService" => {
                let target = self.resolve_name(&node, Kind::TraefikService, target, own)?;
                self.warn_wrong_namespace(&node, Kind::TraefikService, (&namespace, name));
                if reference.middlewares.is_empty() {
                    return Ok(ResolvedService {
                        name: target,
                        weight,
                        definition: None,
                        location,
                    });
                }
                let name = match naming {
                    ServiceNaming::So(name) => name.clone(),
                    ServiceNaming::ByRole(role) => {
                        let member =
                            self.naming.member_name(role, own, &name.replace('@', "-"), "");
                        let identity =
                            format!("{target} {}", reference.middlewares.stable_encode());
                        format!("{member}-{}", short_hash(&identity))
                    }
                };
                let definition = Some(build_wrapper_service(target, reference.middlewares));
                return Ok(ResolvedService { name, weight, definition, location });
            }
            "" | "Service" => {}
            other => {
                let problem = format!("unknown service kind {other:?}");
                let hint = "use Service (the default) or TraefikService";
                return Err(self.diagnostic_at(&location, problem).with_hint(hint));
            }
        }
        if name.contains('@') {
            let problem = format!("{name} is not a Kubernetes Service");
            return Err(self
                .diagnostic_at(&location, problem)
                .with_hint("add kind: TraefikService"));
        }
        self.check_cross_namespace(&node, Kind::Service, (&namespace, name))?;
        let port = reference.port.as_ref().map(ToString::to_string).unwrap_or_default();
        let name = match naming {
            ServiceNaming::So(name) => name.clone(),
            ServiceNaming::ByRole(role) => {
                let naming = self.naming.member_name(role, &namespace, name, &port);
                let is_apart = self.dedicated_refs.contains(&said);
                if is_apart { format!("{naming}-{}", short_hash(&said.settings)) } else { naming }
            }
        };
        let definition = Some(self.build_service(&node, reference, &namespace)?);
        Ok(ResolvedService { name, weight, definition, location })
    }

    fn build_service(
        &mut self,
        node: &ConfigTreeNode,
        reference: Reference,
        namespace: &str,
    ) -> Result<Service, Diagnostic> {
        let target = ServiceTarget {
            namespace: namespace.to_owned(),
            name: reference.name,
            port: reference.port,
            native_lb: reference.native_lb,
            node_port_lb: reference.node_port_lb,
        };
        let found = match self.resolve_servers(node, TrafficKind::Http, &target) {
            Ok(found) => found,
            Err(refusal) => {
                if self.is_absent(node) {
                    let middlewares = reference.middlewares;
                    self.failed_references.push(FailedReference::Absent { middlewares });
                }
                return Err(refusal);
            }
        };
        if reference.health_check.is_some() && !found.is_denied && !found.service.is_external_name()
        {
            let problem = format!(
                "healthCheck is not supported for Service {namespace}/{}, which is not of type ExternalName",
                target.name
            );
            let hint = "add a readinessProbe to its pods instead";
            return Err(self.diagnostic_at(&node.location, problem).with_hint(hint));
        }
        let Some(scheme) = upstream_scheme(&reference.scheme, &found.port) else {
            let problem = format!("unknown scheme {:?}", reference.scheme);
            return Err(self
                .diagnostic_at(&node.location, problem)
                .with_hint("use http, https or h2c"));
        };
        let servers = found.servers.iter().map(|server| server.to_http_server(scheme));
        let servers_transport = match reference.servers_transport.as_str() {
            "" => String::new(),
            name => self.resolve_name(node, Kind::ServersTransport, ("", name), namespace)?,
        };
        let usual = self.view.balancer_options(namespace, &target.name).to_load_balancer();
        let load_balancer = ServersLoadBalancer {
            servers: servers.collect(),
            sticky: reference.sticky,
            // `RoundRobin` was Traefik's name until 3.4, and is the default in old CRDs.
            strategy: match reference.strategy.as_str() {
                "" | "RoundRobin" => usual.strategy,
                _ => reference.strategy.into(),
            },
            health_check: reference.health_check,
            passive_health_check: reference.passive_health_check,
            hold_timeout: reference.hold_timeout.or(usual.hold_timeout),
            disable_avoidance: reference.disable_avoidance.or(usual.disable_avoidance),
            pass_host_header: reference.pass_host_header.or(usual.pass_host_header),
            response_forwarding: reference.response_forwarding.or(usual.response_forwarding),
            servers_transport,
            ..ServersLoadBalancer::default()
        };
        Ok(Service {
            middlewares: reference.middlewares,
            load_balancer: Some(load_balancer),
            ..Service::default()
        })
    }

    /// Resolves a Service port to its servers.
    pub(super) fn resolve_servers(
        &self,
        node: &ConfigTreeNode,
        protocol: TrafficKind,
        target: &ServiceTarget,
    ) -> Result<ResolvedPort<'_>, Diagnostic> {
        let ServiceTarget { namespace, name, .. } = target;
        let Some(port) = &target.port else {
            return Err(self.diagnostic_at(&node.location, "a service needs a port"));
        };
        let port = match port {
            ServicePortRef::Name(text) => parse_port(text),
            ServicePortRef::Number(number) => ServicePortRef::Number(*number),
        };
        let balancing = ResolveOptions {
            protocol,
            uses_cluster_ip: target.native_lb.unwrap_or(self.settings.native_lb_by_default),
            uses_node_port: target.node_port_lb,
            allows_external_names: self.settings.allow_external_name_services,
        };
        let found = self.view.resolve_servers(namespace, name, &port, balancing);
        let found = found.map_err(|lacks| {
            let hint = match &lacks {
                ServiceResolveError::Nodes(_) if self.settings.disable_cluster_scope_resources => {
                    "turn off providers.kubernetesCRD.disableClusterScopeResources, which prevents listing nodes"
                }
                _ => "",
            };
            let found = self.diagnostic_at(&node.location, lacks.to_string());
            if hint.is_empty() { found } else { found.with_hint(hint) }
        })?;
        if found.servers.is_empty() && !found.is_denied && !self.settings.allow_empty_services {
            let problem = format!("no pod of Service {namespace}/{name} is ready");
            let hint =
                "set providers.kubernetesCRD.allowEmptyServices to return 503 instead of 404";
            return Err(self.diagnostic_at(&node.location, problem).with_hint(hint));
        }
        Ok(found)
    }

    /// Returns `true` if the Service of a reference does not exist, or has no ready pod.
    pub(super) fn is_absent(&self, node: &ConfigTreeNode) -> bool {
        let text = |field| spec_to_nodes::field_text(node, field);
        let namespace = self.namespace_or_default(text("namespace"));
        let is_complete = !text("name").is_empty() && !text("port").is_empty();
        is_complete && self.view.get(Kind::Service, &namespace, text("name")).is_none()
            || self.lacks_ready_pods(node)
    }

    /// Returns `true` if a reference names an existing Service port that has no ready pod.
    pub(super) fn lacks_ready_pods(&self, node: &ConfigTreeNode) -> bool {
        let text = |field| spec_to_nodes::field_text(node, field);
        let options = ResolveOptions {
            protocol: TrafficKind::Http,
            uses_cluster_ip: false,
            uses_node_port: false,
            allows_external_names: true,
        };
        let (namespace, port) =
            (self.namespace_or_default(text("namespace")), parse_port(text("port")));
        let found = self.view.resolve_servers(&namespace, text("name"), &port, options);
        found.is_ok_and(|found| found.servers.is_empty())
    }

    /// Resolves the members of a weighted service. An invalid member is skipped if another one is
    /// valid.
    // Traefik: drops all of them in that case.
    pub(super) fn resolve_members(
        &mut self,
        nodes: Vec<ConfigTreeNode>,
        role: &str,
    ) -> Result<Vec<WeightedService>, Diagnostic> {
        let mut all = Vec::new();
        let mut errors = Vec::new();
        for (index, node) in nodes.into_iter().enumerate() {
            match self.resolve_service(node, &ServiceNaming::ByRole(&format!("{role}_{index}"))) {
                Ok(found) => all.push(found),
                Err(refusal) => errors.push(refusal),
            }
        }
        if all.is_empty()
            && let Some(last) = errors.pop()
        {
            errors.into_iter().for_each(|refusal| self.report(refusal));
            return Err(last);
        }
        errors.into_iter().for_each(|refusal| self.report(refusal));
        if !all.iter().all(ResolvedService::has_no_servers) {
            all.retain(|found| !found.has_no_servers());
        }
        let weighted = |found: ResolvedService| {
            let weight = Some(found.weight.unwrap_or(1));
            WeightedService { weight, name: self.add_service(found) }
        };
        Ok(all.into_iter().map(weighted).collect())
    }

    /// Adds a service unless another object defines it, and returns its name.
    pub(super) fn add_service(&mut self, resolved: ResolvedService) -> String {
        let ResolvedService { name, definition, location, .. } = resolved;
        if let Some(service) = definition {
            self.output.add_service(name.clone(), service, &location);
        }
        name
    }
}

/// A port name cannot be all digits, and templates often quote numbers.
fn parse_port(text: &str) -> ServicePortRef {
    text.parse().map_or_else(|_| ServicePortRef::Name(text.to_owned()), ServicePortRef::Number)
}

fn upstream_scheme<'a>(configured: &'a str, port: &ServicePort) -> Option<&'a str> {
    match configured {
        "" if port.implies_https() => Some("https"),
        "" => Some("http"),
        "http" | "https" | "h2c" => Some(configured),
        _ => None,
    }
}
