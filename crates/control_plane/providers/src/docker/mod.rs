//! The Docker provider: dynamic configuration from container labels.
//!
//! One call lists all containers, and events trigger a relist. A socket proxy only needs to allow
//! `GET /containers/json` and `GET /events`. Traefik inspects every container. Ferrovia does so
//! only for Podman, whose list has less detail, and for a container that receives an unusual
//! signal or may have failed to start. Podman's own API tells its stops from crashes.

mod blocking_rule;
mod container;
pub(crate) mod container_address;
pub(crate) mod daemon;
mod events;
mod failures;
mod histories;
mod hostname_limit;
pub(crate) mod hosts;
mod podman_inspect;
mod podman_stops;
mod published_ports;
mod skipped_containers;
mod stop_signals;
#[cfg(test)]
mod tests;
mod watcher;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use config::decode_dynamic::DecodedConfig;
use config::dynamic::Configuration;
use config::labels::Labels;
use config::static_config::Docker as Settings;
use config::{Diagnostic, SourceLocation};
use provider_api::{
    DuplicateNamePolicy, Provider, ProviderContext, ProviderFuture, UnmergedProviderConfig,
};
use serde::Deserialize;
use template::TemplateData;
use tokio::time::Instant;

use self::container::Container;
use self::container_address::{
    ContainerAddress, LocalNetworks, Server, SystemNetworks, select_address,
};
use self::daemon::{DaemonSettings, DockerClient};
use self::histories::ContainerHistories;
use self::hosts::NamedHost;
use self::published_ports::PublishedPorts;
use self::skipped_containers::SkippedContainers;
use self::watcher::DockerWatcher;
use crate::constraints::{ConstraintTarget, Constraints};
use crate::label_routes::{self, AddressResolver, DecodeCache, DefaultRule, LabeledWorkload};
use crate::remote_source::watch_source;

/// The `docker` provider.
#[derive(Clone, Debug, PartialEq)]
pub struct DockerProvider {
    settings: Settings,
}

impl DockerProvider {
    pub fn new(settings: &Settings) -> Self {
        Self { settings: settings.clone() }
    }
}

impl Provider for DockerProvider {
    fn name(&self) -> Arc<str> {
        "docker".into()
    }

    fn run(&self, context: ProviderContext) -> ProviderFuture<'_> {
        Box::pin(async move {
            let settings = &self.settings;
            let daemon = DockerClient::new(&DaemonSettings {
                section: "providers.docker",
                endpoint: &settings.endpoint,
                tls: settings.tls.as_ref(),
                username: &settings.username,
                password: &settings.password,
                timeout: settings.http_client_timeout.as_std(),
            })?;
            let translator = ContainerTranslator::new(settings, &SystemNetworks)?;
            watch_source(DockerWatcher::new(daemon, translator, RELIST_INTERVAL), context).await;
            Ok(())
        })
    }
}

/// Translates a container list, as the API returns it, to configuration.
pub(crate) fn translate_containers(
    settings: &Settings,
    local_networks: &dyn LocalNetworks,
    containers: serde_json::Value,
) -> Result<UnmergedProviderConfig, Diagnostic> {
    let mut reader = ContainerTranslator::new(settings, local_networks)?;
    reader.containers = serde_json::from_value(containers)
        .map_err(|error| Diagnostic::error("internal", error.to_string()))?;
    Ok(reader.translate())
}

/// Translates containers to configuration.
struct ContainerTranslator<'a> {
    settings: &'a Settings,
    local_networks: &'a dyn LocalNetworks,
    /// Set for an entry of `hosts`.
    host: Option<NamedHost<'a>>,
    is_podman: bool,
    constraints: Constraints,
    default_rule: DefaultRule,
    containers: Vec<Container>,
    /// When each stopping container received its stop signal, by ID.
    stop_signaled_at: HashMap<String, Instant>,
    /// Decoded configuration, cached by container name.
    cache: DecodeCache<ContainerInputs>,
    skipped: SkippedContainers,
    histories: ContainerHistories,
    failure_cache: DecodeCache<ContainerInputs>,
}

/// All inputs of a container's configuration.
#[derive(Clone, PartialEq)]
struct ContainerInputs {
    container: Container,
    /// Its address, if it receives traffic.
    address: Option<ContainerAddress>,
    /// Replaces `address` on another machine.
    published_ports: Option<PublishedPorts>,
    diagnostic: Option<Diagnostic>,
}

/// Whether a container is exposed.
enum Exposure {
    Now(Box<ContainerInputs>),
    /// It would be if it were running and healthy. Holds the reason.
    NotNow(String),
    Never,
}

/// The provider-specific labels.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ProviderLabels {
    docker: DockerLabels,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DockerLabels {
    network: String,
    allow_non_running: bool,
}

impl<'a> ContainerTranslator<'a> {
    fn new(
        settings: &'a Settings,
        local_networks: &'a dyn LocalNetworks,
    ) -> Result<Self, Diagnostic> {
        Ok(Self {
            settings,
            local_networks,
            host: None,
            is_podman: false,
            constraints: Constraints::parse(&settings.constraints, ConstraintTarget::Labels)?,
            default_rule: DefaultRule::parse(&settings.default_rule)?,
            containers: Vec::new(),
            stop_signaled_at: HashMap::new(),
            cache: DecodeCache::default(),
            skipped: SkippedContainers::default(),
            histories: ContainerHistories::default(),
            failure_cache: DecodeCache::default(),
        })
    }

    /// Translates all containers, oldest first: the oldest wins over conflicting definitions.
    fn translate(&mut self) -> UnmergedProviderConfig {
        self.stop_signaled_at.retain(|_, since| since.elapsed() < STOPPING_TIMEOUT);
        let age = |container: &Container| (container.created, container.name().to_owned());
        self.containers.sort_by_cached_key(age);
        let mut kept = std::mem::take(&mut self.cache).next_generation();
        let mut delivery = UnmergedProviderConfig {
            duplicate_policy: DuplicateNamePolicy::Replicas,
            ..UnmergedProviderConfig::default()
        };
        let mut absences = Vec::new();
        for container in &self.containers {
            let origin = format!("{}, label", self.describe(container));
            let inputs =
                match self.determine_exposure(container, &origin, &mut delivery.diagnostics) {
                    Exposure::Now(inputs) => *inputs,
                    Exposure::NotNow(reason) => {
                        let name = container.name();
                        if container.has_proxy_labels() || self.skipped.is_tracked(name) {
                            absences.push((name.to_owned(), Some(reason)));
                        }
                        continue;
                    }
                    Exposure::Never => continue,
                };
            let content =
                kept.get_or_decode(container.name(), inputs, |inputs| self.decode(inputs, &origin));
            if has_routers(&content) {
                absences.push((container.name().to_owned(), None));
            }
            delivery.add_instance(container.name(), &container.service_name(), content);
        }
        self.cache = kept;
        for (container, reason) in self.skipped.update(absences) {
            let host = self.host.map(|host| host.name);
            tracing::info!(host, container, reason, "not routing to container");
        }
        delivery.failed_instances = Some(self.failed_instances());
        delivery
    }

    /// Determines whether a container is exposed, and its address.
    fn determine_exposure(
        &self,
        container: &Container,
        origin: &str,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Exposure {
        let pairs = container.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = Labels::new(origin, "traefik", pairs);
        if container.is_one_off()
            || !label_routes::is_enabled(&labels, self.settings.exposed_by_default, diagnostics)
            || !self.constraints.matches_labels(&container.labels)
        {
            return Exposure::Never;
        }
        let others = labels.decode_settings::<ProviderLabels>();
        diagnostics.extend(others.diagnostics);
        let ProviderLabels { docker } = others.value.unwrap_or_default();
        let is_running =
            container.is_running() && !self.stop_signaled_at.contains_key(&container.id);
        // The proxy's own container counts as healthy: its dashboard and its middlewares need not
        // wait for its health check.
        let is_ready = is_running && (container.is_healthy() || self.is_proxy(container));
        let stays = docker.allow_non_running
            || container.is_running() && self.settings.allow_empty_services;
        if !is_ready && !stays {
            let reason = container.skip_reason().unwrap_or_else(|| "it is stopping".to_owned());
            return Exposure::NotNow(reason);
        }
        if let Some(host) = self.published_host() {
            return Exposure::Now(Box::new(ContainerInputs {
                container: container.clone(),
                address: None,
                published_ports: is_ready
                    .then(|| PublishedPorts::new(host, container, &self.containers)),
                diagnostic: None,
            }));
        }
        let network = [&docker.network, &self.settings.network];
        let network = network.into_iter().find(|name| !name.is_empty()).map_or("", String::as_str);
        let (reach, finding) = select_address(
            container,
            &self.containers,
            network,
            self.settings.use_bind_port_ip,
            self.local_networks,
        );
        let finding = finding.filter(|_| is_ready).map(|finding| {
            let place = SourceLocation::without_line(self.describe(container));
            finding.with_location(Some(place))
        });
        let reach = is_ready.then_some(reach);
        Exposure::Now(Box::new(ContainerInputs {
            container: container.clone(),
            address: reach,
            published_ports: None,
            diagnostic: finding,
        }))
    }

    /// Names a container in source locations.
    fn describe(&self, container: &Container) -> String {
        match self.host {
            Some(host) => format!("host {}, container {}", host.name, container.name()),
            None => format!("container {}", container.name()),
        }
    }

    fn published_host(&self) -> Option<&'a str> {
        self.host?.settings.published_host()
    }

    /// Returns `true` if this is the proxy's own container. Other machines reuse its address.
    fn is_proxy(&self, container: &Container) -> bool {
        self.published_host().is_none()
            && container
                .addresses()
                .into_iter()
                .any(|address| self.local_networks.is_local_address(address.ip))
    }

    fn decode(&self, inputs: &ContainerInputs, origin: &str) -> DecodedConfig {
        let ContainerInputs { container, address, published_ports, diagnostic } = inputs;
        let name = container.object_name();
        let template_data = TemplateData::default()
            .with_string("Name", name.as_str())
            .with_string("ContainerName", container.name())
            .with_string_map(
                "Labels",
                container.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())),
            );
        let server = address.as_ref().map(|address| Server { container, address });
        let server = server.as_ref().map(|server| server as &dyn AddressResolver);
        let server = server.or(published_ports.as_ref().map(|ports| ports as &dyn AddressResolver));
        let is_proxy = self.is_proxy(container);
        let labels = &container.labels;
        let workload = LabeledWorkload {
            origin,
            name: &name,
            labels,
            template_data,
            address_resolver: server,
            is_proxy,
        };
        let mut decoded = label_routes::decode(&workload, &self.default_rule);
        decoded.diagnostics.extend(diagnostic.clone());
        match self.host.and_then(|host| host.limit) {
            Some(limit) => limit.apply(&self.describe(container), labels, decoded),
            None => decoded,
        }
    }
}

fn has_routers(content: &DecodedConfig) -> bool {
    let Configuration { http, tcp, udp, .. } = &content.configuration;
    !(http.routers.is_empty() && tcp.routers.is_empty() && udp.routers.is_empty())
}

/// A container that still runs this long after a stop signal receives traffic again.
const STOPPING_TIMEOUT: Duration = Duration::from_secs(60);
/// The relist interval when there are no events.
const RELIST_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);
