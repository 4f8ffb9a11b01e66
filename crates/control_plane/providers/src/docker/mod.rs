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
pub(crate) mod network_survey;
mod podman_inspect;
mod podman_stops;
mod published_ports;
mod skipped_containers;
mod stop_signals;
mod stopping;
#[cfg(test)]
mod tests;
mod watcher;

use std::collections::BTreeMap;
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
use util::CompactSort;

use self::container::{Container, ContainerIndex, NetworkMode};
use self::container_address::{
    ContainerAddress, LocalNetworks, Server, SystemNetworks, select_address,
};
use self::daemon::{DaemonSettings, DockerClient};
use self::histories::ContainerHistories;
use self::hosts::NamedHost;
use self::network_survey::NetworkSurvey;
use self::published_ports::PublishedPorts;
use self::skipped_containers::SkippedContainers;
use self::stopping::StoppingContainers;
use self::watcher::DockerWatcher;
use crate::constraints::{ConstraintTarget, Constraints};
use crate::decode_cache::DecodeCache;
use crate::label_routes::{self, AddressResolver, DefaultRule, LabeledWorkload};
use crate::remote_source::watch_source;
use crate::stopping_routes::remove_own_routes;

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

    fn can_relist(&self) -> bool {
        self.settings.watch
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
            let requests = context.relist_requests();
            watch_source(
                DockerWatcher::new(daemon, translator, RELIST_INTERVAL, requests),
                context,
            )
            .await;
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
    stopping: StoppingContainers,
    /// Decoded configuration, cached by container name.
    cache: DecodeCache<ContainerInputs>,
    /// Cached by container name, with the labels that they were read from.
    selections: DecodeCache<BTreeMap<String, String>, Selection>,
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
    /// Whether its services, and its routers to them, exist.
    has_own_routes: bool,
}

/// Whether its labels and the constraints give a container to this provider.
struct Selection {
    /// `None` if they exclude it.
    labels: Option<DockerLabels>,
    diagnostics: Vec<Diagnostic>,
}

/// Whether a selected container is exposed.
enum Exposure {
    Now(Box<ContainerInputs>),
    /// It is stopping. If it was exposed, what does not need its servers stays.
    Stopping(Box<ContainerInputs>),
    /// It would be if it were running and healthy. Holds the reason.
    NotNow(String),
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
            stopping: StoppingContainers::default(),
            cache: DecodeCache::default(),
            selections: DecodeCache::default(),
            skipped: SkippedContainers::default(),
            histories: ContainerHistories::default(),
            failure_cache: DecodeCache::default(),
        })
    }

    /// Translates all containers, oldest first: the oldest wins over conflicting definitions.
    fn translate(&mut self) -> UnmergedProviderConfig {
        self.stopping.update(&self.containers, Instant::now());
        let age = |container: &Container| (container.created, container.name().to_owned());
        self.containers.compact_sort_by_key(age);
        let mut kept = std::mem::take(&mut self.cache).next_generation();
        let mut delivery = UnmergedProviderConfig {
            duplicate_policy: DuplicateNamePolicy::Replicas,
            ..UnmergedProviderConfig::default()
        };
        let mut absences = Vec::new();
        let mut selections = std::mem::take(&mut self.selections).next_generation();
        let index = ContainerIndex::new(&self.containers);
        let addresses = || self.containers.iter().flat_map(Container::addresses).collect();
        let survey = NetworkSurvey::new(self.local_networks, addresses);
        for container in &self.containers {
            let origin = format!("{}, label", self.describe(container));
            let name = container.name();
            let select = |_: &_| self.select(container, &origin);
            let selection = selections.get_or_decode(name, container.labels.clone(), select);
            delivery.diagnostics.extend_from_slice(&selection.diagnostics);
            let Some(labels) = &selection.labels else { continue };
            let exposure = self.determine_exposure(container, labels, &index, &survey);
            let (inputs, skip_reason) = match exposure {
                Exposure::Now(inputs) => (Some(*inputs), None),
                Exposure::Stopping(inputs) => {
                    (kept.was_used(name).then_some(*inputs), Some("it is stopping".to_owned()))
                }
                Exposure::NotNow(reason) => (None, Some(reason)),
            };
            let content = inputs.map(|inputs| {
                kept.get_or_decode(name, inputs, |inputs| self.decode(inputs, &origin))
            });
            let is_site = match skip_reason {
                Some(_) => container.has_proxy_labels() || self.skipped.is_tracked(name),
                None => content.as_deref().is_some_and(has_routers),
            };
            if is_site {
                absences.push((name.to_owned(), skip_reason));
            }
            let Some(content) = content else { continue };
            if self.stopping.contains(container) {
                delivery.stopping_sources.insert(name.into());
            }
            delivery.add_instance(name, &container.service_name(), content);
        }
        drop(survey);
        (self.cache, self.selections) = (kept, selections);
        for (container, reason) in self.skipped.update(absences) {
            let host = self.host.map(|host| host.name);
            tracing::info!(host, container, reason, "not routing to container");
        }
        delivery.failed_instances = Some(self.failed_instances());
        delivery
    }

    /// Decodes the labels that decide whether and how this provider takes a container.
    fn select(&self, container: &Container, origin: &str) -> Selection {
        let pairs = container.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let (labels, mut diagnostics) = (Labels::new(origin, "traefik", pairs), Vec::new());
        if container.is_one_off()
            || !label_routes::is_enabled(
                &labels,
                self.settings.exposed_by_default,
                &mut diagnostics,
            )
            || !self.constraints.matches_labels(&container.labels)
        {
            return Selection { labels: None, diagnostics };
        }
        let others = labels.decode_settings::<ProviderLabels>();
        diagnostics.extend(others.diagnostics);
        Selection { labels: Some(others.value.unwrap_or_default().docker), diagnostics }
    }

    /// Determines whether a selected container is exposed, and its address.
    fn determine_exposure(
        &self,
        container: &Container,
        docker: &DockerLabels,
        all: &ContainerIndex<'_>,
        survey: &NetworkSurvey<'_>,
    ) -> Exposure {
        let is_stopping = self.stopping.contains(container);
        let is_running = container.is_running() && !is_stopping;
        // The proxy's own container counts as healthy: its dashboard and its middlewares need not
        // wait for its health check.
        let is_ready = is_running && (container.is_healthy() || self.is_proxy(container));
        let stays = docker.allow_non_running
            || container.is_running() && self.settings.allow_empty_services;
        if is_stopping && !stays {
            return Exposure::Stopping(Box::new(ContainerInputs {
                container: container.clone(),
                address: None,
                published_ports: None,
                diagnostic: None,
                has_own_routes: false,
            }));
        }
        if !is_ready && !stays {
            return Exposure::NotNow(container.skip_reason().unwrap_or_default());
        }
        if let Some(host) = self.published_host() {
            return Exposure::Now(Box::new(ContainerInputs {
                container: container.clone(),
                address: None,
                published_ports: is_ready.then(|| PublishedPorts::new(host, container, all)),
                diagnostic: None,
                has_own_routes: true,
            }));
        }
        let network = [&docker.network, &self.settings.network];
        let network = network.into_iter().find(|name| !name.is_empty()).map_or("", String::as_str);
        let (reach, finding) =
            select_address(container, all, network, self.settings.use_bind_port_ip, survey);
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
            has_own_routes: true,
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
        let ContainerInputs { container, address, published_ports, diagnostic, has_own_routes } =
            inputs;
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
        decoded.is_from_proxy_container |= container.network_mode() == NetworkMode::Host
            && self.local_networks.is_own_container(&container.id);
        decoded.diagnostics.extend(diagnostic.clone());
        let limit = self.host.and_then(|host| host.limit);
        if let Some(limit) = limit {
            decoded = limit.apply(&self.describe(container), labels, decoded);
        }
        if !has_own_routes {
            remove_own_routes(&mut decoded, limit.map_or("docker", |it| it.provider));
        }
        decoded
    }
}

fn has_routers(content: &DecodedConfig) -> bool {
    let Configuration { http, tcp, udp, .. } = &content.configuration;
    !(http.routers.is_empty() && tcp.routers.is_empty() && udp.routers.is_empty())
}

/// The relist interval when there are no events.
const RELIST_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);
