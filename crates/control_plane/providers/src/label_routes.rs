//! Builds routers and services from labels, for containers, tasks and catalog services.
//!
//! Labels may omit nearly everything. A container without any gets a service, and a router with the
//! default rule, which serves only private clients. Traefik drops a container for a single error in
//! its labels. Ferrovia skips only the object that cannot be completed, and reports why.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig, StrayKey, WrittenAccess};
use config::dynamic::{Configuration, Router, Server, TcpServer, UdpServer};
use config::labels::{
    DecodedLabels, LabelEndpoint, Labels, find_ignored_v1_guard, may_be_misspelled_restriction,
};
use config::static_config::DEFAULT_RULE;
use config::{Diagnostic, SourceLocation};
use provider_api::WITHOUT_ADDRESS_SUFFIX;
use serde::Deserialize;
use template::{Template, TemplateData};

use crate::private_clients::limit_to_private_clients;

/// A container, task or service instance with labels.
pub(crate) struct LabeledWorkload<'a> {
    /// The prefix of source locations, such as `container shop, label`.
    pub(crate) origin: &'a str,
    /// The default name of its routers and services.
    pub(crate) name: &'a str,
    pub(crate) labels: &'a BTreeMap<String, String>,
    /// The template data for the default rule.
    pub(crate) template_data: TemplateData,
    /// Its server, or `None` if it currently receives no traffic. Its routers and services are
    /// kept.
    pub(crate) address_resolver: Option<&'a dyn AddressResolver>,
    /// Whether it is the proxy itself, for which a router with the default rule would create a
    /// loop. Its labels may name any local secret.
    pub(crate) is_proxy: bool,
}

/// Resolves the address of a server.
pub(crate) trait AddressResolver {
    /// Returns one or more `host:port` addresses. `port` is the port from the labels. The error
    /// says what is missing.
    fn resolve(&self, protocol: PortProtocol, port: Option<u16>) -> Result<Vec<String>, String>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PortProtocol {
    /// Includes HTTP.
    Tcp,
    Udp,
}

/// The rule template for routers without a rule.
pub(crate) struct DefaultRule {
    template: Template,
    is_built_in: bool,
}

impl DefaultRule {
    /// # Errors
    /// Fails if the template is invalid.
    pub(crate) fn parse(source: &str) -> Result<Self, Diagnostic> {
        Template::parse("defaultRule", source)
            .map(|template| Self { template, is_built_in: source.trim() == DEFAULT_RULE })
            .map_err(|error| Diagnostic::error("template", format!("defaultRule: {error}")))
    }
}

/// Deserializes `null` as the default value.
pub(crate) fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Evaluates `traefik.enable`. An invalid value means `false`.
pub(crate) fn is_enabled(
    labels: &Labels<'_>,
    by_default: bool,
    diagnostics: &mut Vec<Diagnostic>,
) -> bool {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct EnableLabel {
        enable: Option<bool>,
    }

    let decoded = labels.decode_settings::<EnableLabel>();
    diagnostics.extend(decoded.diagnostics.iter().cloned());
    decoded.into_valid().is_some_and(|label| label.enable.unwrap_or(by_default))
}

/// Normalizes a string to an object name, as Traefik does.
pub(crate) fn normalize_name(name: &str) -> String {
    let parts = name.split(|letter: char| !letter.is_alphanumeric());
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("-")
}

/// Decodes labels and fills in defaults for what they omit.
pub(crate) fn decode(workload: &LabeledWorkload<'_>, default_rule: &DefaultRule) -> DecodedConfig {
    let pairs = workload.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let labels = Labels::new(workload.origin, "traefik", pairs);
    let names_layer4_router = labels.object_label_names().into_iter().any(|name| {
        let name = name.to_ascii_lowercase();
        name.starts_with("tcp.routers.") || name.starts_with("udp.routers.")
    });
    let is_private = default_rule.is_built_in && !is_enabled(&labels, false, &mut Vec::new());
    let mut labels = labels.decode();
    let objects = std::mem::take(&mut labels.objects);
    let v1_guard = find_ignored_v1_guard(workload.labels, &objects.configuration);
    let mut completing = DefaultsBuilder {
        workload,
        labels,
        objects,
        is_private,
        skipped_services: BTreeSet::new(),
    };
    completing.apply_defaults(default_rule, names_layer4_router);
    completing.close_on_misspelled_restriction();
    if let Some(label) = v1_guard {
        completing.close_for_v1_guard(label);
    }
    completing.objects.is_from_proxy_container = workload.is_proxy;
    completing.objects
}

struct DefaultsBuilder<'a> {
    workload: &'a LabeledWorkload<'a>,
    labels: DecodedLabels,
    objects: DecodedConfig,
    /// Whether its default router would owe its existence and its rule to the defaults alone.
    is_private: bool,
    /// Services without an address.
    skipped_services: BTreeSet<(ConfigObjectKind, String)>,
}

impl DefaultsBuilder<'_> {
    /// `names_layer4_router` includes a label that lacks the router's name. It defines nothing, but
    /// shows that the workload is not meant for the default HTTP router.
    fn apply_defaults(&mut self, default_rule: &DefaultRule, names_layer4_router: bool) {
        let has = |kinds: &[ConfigObjectKind]| kinds.iter().any(|kind| self.has_kind(*kind));
        let has_tcp = has(&[ConfigObjectKind::TcpRouter, ConfigObjectKind::TcpService]);
        let has_udp = has(&[ConfigObjectKind::UdpRouter, ConfigObjectKind::UdpService]);
        let has_http = has(&[
            ConfigObjectKind::Router,
            ConfigObjectKind::Service,
            ConfigObjectKind::Middleware,
        ]);
        if has_tcp {
            self.complete_services(ConfigObjectKind::TcpService);
            self.complete_tcp_routers();
        }
        if has_udp {
            self.complete_services(ConfigObjectKind::UdpService);
            self.complete_udp_routers();
        }
        if has_http || !(has_tcp || has_udp || names_layer4_router) {
            self.complete_services(ConfigObjectKind::Service);
            self.complete_routers(default_rule);
        }
    }

    /// Closes all routers if a label that is not understood may have been meant to protect one.
    fn close_on_misspelled_restriction(&mut self) {
        let mut labels = self.workload.labels.iter();
        let found = labels.find(|(name, value)| may_be_misspelled_restriction(name, value));
        let place =
            |label| SourceLocation::without_line(format!("{} {label}", self.workload.origin));
        let key = found.map(|(label, _)| StrayKey { place: place(label), only_matches: false });
        let Some(key) = key.or(self.objects.stray_restriction.take()) else { return };
        for kind in
            [ConfigObjectKind::Router, ConfigObjectKind::TcpRouter, ConfigObjectKind::UdpRouter]
        {
            for name in Vec::from_iter(self.defined_names(kind).cloned()) {
                self.objects.close_for_stray_key(kind, &name, &key);
            }
        }
    }

    /// Closes the HTTP routers, whose only guard is in a label of Traefik 1.
    fn close_for_v1_guard(&mut self, label: &str) {
        let place = SourceLocation::without_line(format!("{} {label}", self.workload.origin));
        let key = StrayKey { place, only_matches: false };
        for name in Vec::from_iter(self.objects.configuration.http.routers.keys().cloned()) {
            let finding = Diagnostic::error(
                "traefik-1",
                "this Traefik v1 label restricts access, and has no effect",
            )
            .with_hint("give the router a middleware in its place, or remove the label");
            self.objects.close_with_finding(ConfigObjectKind::Router, &name, &key, finding);
        }
    }

    /// Returns the names of the objects of a kind, valid or not.
    fn defined_names(&self, kind: ConfigObjectKind) -> impl Iterator<Item = &String> {
        let rejected = self.objects.rejected.iter().filter(move |rejected| rejected.kind == kind);
        let valid = self.objects.configuration.names(kind).into_iter();
        valid.chain(rejected.map(|rejected| &rejected.name))
    }

    /// Returns `true` if the labels define objects of a kind, valid or not.
    fn has_kind(&self, kind: ConfigObjectKind) -> bool {
        self.defined_names(kind).next().is_some()
    }

    /// Sets the server address of each service. Adds a service with the default name if there is
    /// none.
    fn complete_services(&mut self, kind: ConfigObjectKind) {
        let is_default = !self.has_kind(kind);
        if is_default {
            self.add_default_object(kind);
            self.objects.default_services.push((kind, self.workload.name.to_owned()));
        }
        let names: Vec<String> =
            self.objects.configuration.names(kind).into_iter().cloned().collect();
        for name in names {
            let endpoint = self.labels.endpoint(kind, &name);
            let Err(missing) = self.set_servers(kind, &name, endpoint) else { continue };
            self.objects.configuration.remove(kind, &name);
            // Most unlabeled containers are not web servers, so do not report them.
            let is_enabled = self.workload.labels.contains_key("traefik.enable");
            if !is_default || is_enabled || self.has_kind(router_kind(kind)) {
                self.report_error("invalid-service", kind, &name, missing);
            }
            self.skipped_services.insert((kind, name));
        }
    }

    fn set_servers(
        &mut self,
        kind: ConfigObjectKind,
        name: &str,
        endpoint: LabelEndpoint,
    ) -> Result<(), String> {
        let protocol = if kind == ConfigObjectKind::UdpService {
            PortProtocol::Udp
        } else {
            PortProtocol::Tcp
        };
        let server = self.workload.address_resolver;
        let addresses = || {
            let found = server.map(|server| server.resolve(protocol, endpoint.port)).transpose()?;
            Ok::<_, String>(found.unwrap_or_default().into_iter())
        };
        let Configuration { http, tcp, udp, .. } = &mut self.objects.configuration;
        match kind {
            ConfigObjectKind::Service => {
                let Some(service) = http.services.get_mut(name) else { return Ok(()) };
                let balancer = Arc::make_mut(service).load_balancer.get_or_insert_default();
                let written = balancer.servers.pop().unwrap_or_default();
                balancer.servers = match written.url.is_empty() || server.is_none() {
                    true => addresses()?
                        .map(|address| {
                            let url = format!("{}://{address}", endpoint.scheme);
                            Server { url, ..written.clone() }
                        })
                        .collect(),
                    false => vec![written],
                };
            }
            ConfigObjectKind::TcpService => {
                let Some(service) = tcp.services.get_mut(name) else { return Ok(()) };
                let balancer = service.load_balancer.get_or_insert_default();
                let written = balancer.servers.pop().unwrap_or_default();
                balancer.servers =
                    addresses()?.map(|address| TcpServer { address, ..written.clone() }).collect();
            }
            _ => {
                let Some(service) = udp.services.get_mut(name) else { return Ok(()) };
                let balancer = service.load_balancer.get_or_insert_default();
                let written = balancer.servers.pop().unwrap_or_default();
                balancer.servers =
                    addresses()?.map(|address| UdpServer { address, ..written.clone() }).collect();
            }
        }
        Ok(())
    }

    fn complete_routers(&mut self, default_rule: &DefaultRule) {
        let kind = ConfigObjectKind::Router;
        let is_default = !self.has_kind(kind);
        if is_default {
            let count = self.objects.configuration.http.services.len();
            if count > 1 {
                let message = format!("there are {count} services and no router");
                let hint = "define a router for each, such as traefik.http.routers.NAME.service";
                let finding = Diagnostic::warning("invalid-router", message).with_hint(hint);
                self.objects.diagnostics.push(finding.with_location(Some(self.location())));
            }
            if count != 1 || self.workload.is_proxy {
                return;
            }
            self.add_default_object(kind);
        }
        let mut routers = self.objects.configuration.http.routers.clone();
        routers.retain(|name, router| {
            if router.rule.is_empty() {
                self.objects.routers_with_default_rule.push(name.clone());
            }
            let completed = self.complete_router(Arc::make_mut(router), default_rule);
            completed.map_err(|problem| self.reject(kind, name, problem)).is_ok()
        });
        self.objects.configuration.http.routers = routers;
        if is_default && self.is_private {
            let place = self.location();
            limit_to_private_clients(&mut self.objects, self.workload.name, &place);
        }
        // A router needs its rule to fail closed, and to be compared with its last known good version.
        let parts = self.objects.rejected.iter_mut().flat_map(|rejected| {
            let readable = match &mut rejected.access {
                WrittenAccess::Readable(object) => Some(object),
                WrittenAccess::Invalid | WrittenAccess::Missing => None,
            };
            readable.into_iter().chain(&mut rejected.valid_part)
        });
        for part in parts {
            let routers = Arc::make_mut(part).http.routers.values_mut();
            for router in routers.filter(|router| router.rule.is_empty()) {
                let rule = default_rule.template.render(&self.workload.template_data);
                Arc::make_mut(router).rule = rule.unwrap_or_default();
            }
        }
    }

    fn complete_router(
        &self,
        router: &mut Router,
        default_rule: &DefaultRule,
    ) -> Result<(), String> {
        self.link_service(ConfigObjectKind::Service, &mut router.service)?;
        if router.rule.is_empty() {
            let rule = default_rule.template.render(&self.workload.template_data);
            router.rule = rule.map_err(|error| format!("the default rule: {error}"))?;
            if router.rule.trim().is_empty() {
                return Err("it has no rule, and the default rule is empty for it".to_owned());
            }
        }
        Ok(())
    }

    fn complete_tcp_routers(&mut self) {
        let mut routers = self.objects.configuration.tcp.routers.clone();
        routers.retain(|name, router| {
            let linked = match router.rule.is_empty() {
                true => Err("it has no rule".to_owned()),
                false => self.link_service(ConfigObjectKind::TcpService, &mut router.service),
            };
            linked
                .map_err(|problem| self.reject(ConfigObjectKind::TcpRouter, name, problem))
                .is_ok()
        });
        self.objects.configuration.tcp.routers = routers;
    }

    fn complete_udp_routers(&mut self) {
        let mut routers = std::mem::take(&mut self.objects.configuration.udp.routers);
        routers.retain(|name, router| {
            let linked = self.link_service(ConfigObjectKind::UdpService, &mut router.service);
            linked
                .map_err(|problem| self.reject(ConfigObjectKind::UdpRouter, name, problem))
                .is_ok()
        });
        self.objects.configuration.udp.routers = routers;
    }

    /// Sets a router's default service.
    fn link_service(&self, kind: ConfigObjectKind, service: &mut String) -> Result<(), String> {
        if service.is_empty() {
            *service = self.default_service(kind)?;
        }
        if !self.skipped_services.contains(&(kind, service.clone())) {
            return Ok(());
        }
        if self.has_kind(kind) {
            // Another router reaches the same workload, and may lack this one's access control.
            return Err(format!("its service {service:?} is invalid"));
        }
        // The workload has no address, so its service is absent. The plain name could be another's.
        service.push_str(WITHOUT_ADDRESS_SUFFIX);
        Ok(())
    }

    /// Returns the service for a router that names none. Invalid services are included, because
    /// their last known good version may be active.
    fn default_service(&self, kind: ConfigObjectKind) -> Result<String, String> {
        let names = Vec::from_iter(self.defined_names(kind));
        match names[..] {
            [only] => Ok(only.clone()),
            [] => {
                let skipped = self.skipped_services.iter().find(|(skipped, _)| *skipped == kind);
                skipped.map(|(_, name)| name.clone()).ok_or_else(|| "it has no service".to_owned())
            }
            _ => {
                let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
                Err(format!("it names no service, and there are several: {}", names.join(", ")))
            }
        }
    }

    /// Adds an object with the default name.
    fn add_default_object(&mut self, kind: ConfigObjectKind) {
        let name = self.workload.name;
        let Configuration { http, tcp, udp, .. } = &mut self.objects.configuration;
        match kind {
            ConfigObjectKind::Router => drop(http.routers.insert(name.to_owned(), Arc::default())),
            ConfigObjectKind::Service => {
                drop(http.services.insert(name.to_owned(), Arc::default()))
            }
            ConfigObjectKind::TcpService => {
                drop(tcp.services.insert(name.to_owned(), Default::default()))
            }
            _ => drop(udp.services.insert(name.to_owned(), Default::default())),
        }
        let place = self.location();
        self.objects.record_location(kind, name, &place);
    }

    fn location(&self) -> SourceLocation {
        let container = self.workload.origin.trim_end_matches(", label");
        SourceLocation::without_line(container)
    }

    /// Rejects a router that cannot be completed.
    fn reject(&mut self, kind: ConfigObjectKind, name: &str, problem: String) {
        self.objects.reject(kind, name);
        self.report_error("invalid-router", kind, name, problem);
    }

    fn report_error(
        &mut self,
        code: &'static str,
        kind: ConfigObjectKind,
        name: &str,
        problem: String,
    ) {
        let place = self.objects.location(kind, name, "").unwrap_or_else(|| self.location());
        let finding = Diagnostic::error(code, problem).with_object((kind, name));
        self.objects.diagnostics.push(finding.with_location(Some(place)));
    }
}

fn router_kind(service: ConfigObjectKind) -> ConfigObjectKind {
    match service {
        ConfigObjectKind::TcpService => ConfigObjectKind::TcpRouter,
        ConfigObjectKind::UdpService => ConfigObjectKind::UdpRouter,
        _ => ConfigObjectKind::Router,
    }
}
