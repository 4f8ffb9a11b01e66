//! The Docker Swarm provider: dynamic configuration from service labels.
//!
//! Two calls list all services and all running tasks. Events report service changes, but not that a
//! task is about to stop. The provider therefore polls every few seconds, and twice a second during
//! changes.

mod failures;
mod service;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use clients::ResponseStream;
use config::decode_dynamic::DecodedConfig;
use config::labels::Labels;
use config::static_config::Swarm as Settings;
use config::{Diagnostic, SourceLocation};
use provider_api::{
    ConfigFragment, DuplicateNamePolicy, Provider, ProviderContext, ProviderFuture,
    UnmergedProviderConfig,
};
use serde::Deserialize;
use template::TemplateData;
use tokio::time::Instant;
use util::CompactSort;
use util::shell;

use self::service::{ListedNetwork, Node, Service, Task};
use crate::constraints::{ConstraintTarget, Constraints};
use crate::decode_cache::DecodeCache;
use crate::docker::container_address::{
    LocalNetworks, NetworkAddress, NetworkHints, SystemNetworks, select_network_address,
};
use crate::docker::daemon::{DaemonSettings, DockerClient};
use crate::docker::network_survey::NetworkSurvey;
use crate::label_routes::{self, AddressResolver, DefaultRule, LabeledWorkload, PortProtocol};
use crate::remote_source::{RemoteSource, unreachable_diagnostic, watch_source};
use crate::stopping_routes::remove_own_routes;

/// The `swarm` provider.
#[derive(Clone, Debug, PartialEq)]
pub struct SwarmProvider {
    settings: Settings,
}

impl SwarmProvider {
    pub fn new(settings: &Settings) -> Self {
        Self { settings: settings.clone() }
    }
}

impl Provider for SwarmProvider {
    fn name(&self) -> Arc<str> {
        "swarm".into()
    }

    fn run(&self, context: ProviderContext) -> ProviderFuture<'_> {
        Box::pin(async move {
            let settings = &self.settings;
            let daemon = DockerClient::new(&DaemonSettings {
                section: "providers.swarm",
                endpoint: &settings.endpoint,
                tls: settings.tls.as_ref(),
                username: &settings.username,
                password: &settings.password,
                timeout: settings.http_client_timeout.as_std(),
            })?;
            let manager = SwarmWatcher {
                daemon,
                translator: SwarmTranslator::new(settings, &SystemNetworks)?,
                events: None,
                cluster: None,
                last_change_at: Instant::now(),
                poll_duration: Duration::ZERO,
            };
            watch_source(manager, context).await;
            Ok(())
        })
    }
}

/// The watch state of a manager node.
struct SwarmWatcher<'a> {
    daemon: DockerClient,
    translator: SwarmTranslator<'a>,
    events: Option<ResponseStream>,
    /// The state at the last poll, or `None` if it must be fetched again.
    cluster: Option<Cluster>,
    /// The time of the last change.
    last_change_at: Instant,
    /// The duration of the last poll.
    poll_duration: Duration,
}

impl SwarmWatcher<'_> {
    /// Polls the cluster state. Returns `true` if it changed.
    async fn poll_cluster(&mut self) -> Result<bool, Diagnostic> {
        let started_at = Instant::now();
        let found = Cluster::fetch(&self.daemon, self.cluster.as_ref()).await;
        self.poll_duration = started_at.elapsed();
        let found = found.map_err(|error| {
            self.cluster = None;
            unreachable_diagnostic(
                &error,
                self.daemon.stale_socket_hint(&error).unwrap_or(SOCKET_ACCESS_HINT),
            )
        })?;
        let is_new = self.cluster.as_ref() != Some(&found);
        if is_new {
            self.last_change_at = Instant::now();
            self.cluster = Some(found);
        }
        Ok(is_new)
    }
}

impl RemoteSource for SwarmWatcher<'_> {
    async fn read(&mut self) -> Result<UnmergedProviderConfig, Diagnostic> {
        if self.cluster.is_none() {
            // A socket proxy may deny events, which only delays updates.
            if self.translator.settings.watch {
                self.events = self.daemon.stream_events(&["service", "node"]).await.ok();
            }
            self.poll_cluster().await?;
        }
        Ok(self.translator.translate(self.cluster.as_ref().unwrap_or(&Cluster::default())))
    }

    async fn changed(&mut self) -> Result<(), Diagnostic> {
        let settings = self.translator.settings;
        let refresh = settings.refresh_seconds.as_std().min(POLL_INTERVAL).max(FAST_POLL_INTERVAL);
        loop {
            let is_moving = self.last_change_at.elapsed() < FAST_POLL_WINDOW;
            // Limit the load on a manager with thousands of tasks.
            let pause =
                if is_moving { FAST_POLL_INTERVAL } else { refresh }.max(self.poll_duration * 20);
            tokio::select! {
                () = next_event(&mut self.events) => self.last_change_at = Instant::now(),
                () = tokio::time::sleep(pause), if settings.watch => {}
            }
            if self.poll_cluster().await? {
                return Ok(());
            }
        }
    }

    fn start_over(&mut self) {
        self.cluster = None;
    }

    fn expects_reregistration(&self) -> bool {
        false
    }
}

/// Waits for an event. Never completes once the stream has ended.
async fn next_event(events: &mut Option<ResponseStream>) {
    let Some(stream) = events else { return std::future::pending().await };
    if !matches!(stream.next_line().await, Ok(Some(_))) {
        *events = None;
    }
}

/// A snapshot of the Swarm state.
#[derive(Clone, Debug, Default, PartialEq)]
struct Cluster {
    services: Vec<Service>,
    tasks: Vec<Task>,
    /// Only fetched if a service uses Swarm's load balancing.
    networks: Vec<ListedNetwork>,
    /// Only fetched if a task uses host networking.
    nodes: Vec<Node>,
    shortages: failures::Shortages,
    /// The IDs of the services whose last tasks have been asked to stop, and still run.
    stopping: HashSet<String>,
}

impl Cluster {
    async fn fetch(
        daemon: &DockerClient,
        previous: Option<&Self>,
    ) -> Result<Self, clients::HttpRequestError> {
        let mut services: Vec<Service> = daemon.get("/services").await?;
        services.compact_sort_by(|one, two| {
            (&one.created_at, &one.id).cmp(&(&two.created_at, &two.id))
        });
        let mut tasks: Vec<Task> = daemon.get(TASKS_PATH).await?;
        tasks.retain(Task::is_running);
        tasks.compact_sort_by(|one, two| {
            (&one.created_at, &one.id).cmp(&(&two.created_at, &two.id))
        });
        let has_balanced = services.iter().any(Service::has_lb_swarm_label);
        Ok(Self {
            networks: if has_balanced { daemon.get(NETWORKS_PATH).await? } else { Vec::new() },
            nodes: match tasks.iter().any(Task::uses_host_network) {
                true => daemon.get("/nodes").await?,
                false => Vec::new(),
            },
            shortages: failures::fetch_shortages(daemon, &services, &tasks).await,
            stopping: match previous {
                Some(previous) => previous.fetch_stopping(daemon, &services, &tasks).await,
                None => HashSet::new(),
            },
            services,
            tasks,
        })
    }

    /// Asks which services are still stopping, of those that have lost their last task since this
    /// snapshot or were stopping in it. `services` and `tasks` are the current ones.
    async fn fetch_stopping(
        &self,
        daemon: &DockerClient,
        services: &[Service],
        tasks: &[Task],
    ) -> HashSet<String> {
        let ran = self.tasks.iter().map(|task| &task.service).chain(&self.stopping);
        let ran: HashSet<&String> = ran.collect();
        let running: HashSet<&String> = tasks.iter().map(|task| &task.service).collect();
        let ids = services.iter().map(|service| &service.id);
        let ids = Vec::from_iter(ids.filter(|id| ran.contains(id) && !running.contains(id)));
        let all = failures::fetch_all_tasks(daemon, &ids).await.into_iter();
        all.filter(|task| task.is_running() && ids.contains(&&task.service))
            .map(|task| task.service)
            .collect()
    }
}

/// The lookups of one translation, so that no service needs a scan of all tasks.
struct ClusterIndex<'a> {
    cluster: &'a Cluster,
    /// By service ID, oldest first.
    tasks_by_service: HashMap<&'a str, Vec<&'a Task>>,
    survey: NetworkSurvey<'a>,
}

impl<'a> ClusterIndex<'a> {
    fn new(cluster: &'a Cluster, local_networks: &'a dyn LocalNetworks) -> Self {
        let mut tasks_by_service = HashMap::<_, Vec<_>>::new();
        for task in &cluster.tasks {
            tasks_by_service.entry(&*task.service).or_default().push(task);
        }
        let addresses = || cluster.tasks.iter().flat_map(Task::addresses).collect();
        Self { cluster, tasks_by_service, survey: NetworkSurvey::new(local_networks, addresses) }
    }
}

/// The lists of services, tasks and networks, as the API returns them.
pub(crate) struct SwarmLists {
    pub(crate) services: serde_json::Value,
    pub(crate) tasks: serde_json::Value,
    pub(crate) networks: serde_json::Value,
}

/// Translates the API's lists to configuration.
pub(crate) fn translate_services(
    settings: &Settings,
    local_networks: &dyn LocalNetworks,
    SwarmLists { services, tasks, networks }: SwarmLists,
) -> Result<UnmergedProviderConfig, Diagnostic> {
    let unreadable = |error: serde_json::Error| Diagnostic::error("internal", error.to_string());
    let services = serde_json::from_value(services).map_err(unreadable)?;
    let tasks = serde_json::from_value(tasks).map_err(unreadable)?;
    let networks = serde_json::from_value(networks).map_err(unreadable)?;
    let cluster = Cluster { services, tasks, networks, ..Cluster::default() };
    Ok(SwarmTranslator::new(settings, local_networks)?.translate(&cluster))
}

/// Translates services to configuration.
struct SwarmTranslator<'a> {
    settings: &'a Settings,
    local_networks: &'a dyn LocalNetworks,
    constraints: Constraints,
    default_rule: DefaultRule,
    /// Decoded configuration, cached by service name.
    cache: DecodeCache<ServiceInputs>,
    /// By the ID of each service that was seen with a running task.
    have_served: HashMap<String, failures::ServedTasks>,
}

/// All inputs of a service's configuration.
#[derive(Clone, PartialEq)]
struct ServiceInputs {
    service: Service,
    /// The addresses, or the reason why there are none.
    addresses: Result<Vec<IpAddr>, String>,
    diagnostics: Vec<Diagnostic>,
    /// Whether its services, and its routers to them, exist.
    has_own_routes: bool,
}

/// The provider-specific labels.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ProviderLabels {
    swarm: SwarmLabels,
    /// The `traefik.docker` labels, from before Swarm had its own.
    docker: SwarmLabels,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SwarmLabels {
    network: String,
    lb_swarm: bool,
}

impl<'a> SwarmTranslator<'a> {
    fn new(
        settings: &'a Settings,
        local_networks: &'a dyn LocalNetworks,
    ) -> Result<Self, Diagnostic> {
        Ok(Self {
            settings,
            local_networks,
            constraints: Constraints::parse(&settings.constraints, ConstraintTarget::Labels)?,
            default_rule: DefaultRule::parse(&settings.default_rule)?,
            cache: DecodeCache::default(),
            have_served: HashMap::new(),
        })
    }

    /// Translates all services, oldest first: the oldest wins over conflicting definitions.
    fn translate(&mut self, cluster: &Cluster) -> UnmergedProviderConfig {
        let mut kept = std::mem::take(&mut self.cache).next_generation();
        let mut delivery = UnmergedProviderConfig {
            duplicate_policy: DuplicateNamePolicy::Replicas,
            ..UnmergedProviderConfig::default()
        };
        let index = ClusterIndex::new(cluster, self.local_networks);
        for service in &cluster.services {
            let origin = format!("service {}, label", service.name());
            let inputs = self.collect_inputs(service, &index, &origin, &mut delivery.diagnostics);
            let Some(inputs) = inputs else { continue };
            if cluster.stopping.contains(&service.id) {
                delivery.stopping_sources.insert(service.name().into());
            } else if !inputs.has_own_routes {
                continue;
            }
            let content =
                kept.get_or_decode(service.name(), inputs, |inputs| self.decode(inputs, &origin));
            delivery
                .sources
                .push(ConfigFragment { name: service.name().into(), content: Ok(content) });
        }
        self.cache = kept;
        delivery.failed_instances = Some(self.failed_instances(&index, &delivery.sources));
        delivery
    }

    /// Determines whether a service is exposed, and its addresses.
    fn collect_inputs(
        &self,
        service: &Service,
        ClusterIndex { cluster, tasks_by_service, survey }: &ClusterIndex<'_>,
        origin: &str,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<ServiceInputs> {
        let all = &service.spec.labels;
        let pairs = all.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = Labels::new(origin, "traefik", pairs);
        if !label_routes::is_enabled(&labels, self.settings.exposed_by_default, diagnostics)
            || !self.constraints.matches_labels(all)
        {
            return None;
        }
        let place = || Some(SourceLocation::without_line(format!("service {}", service.name())));
        let own = labels.decode_settings::<ProviderLabels>();
        let mut findings = own.diagnostics;
        let ProviderLabels { swarm, docker } = own.value.unwrap_or_default();
        let own = match swarm == SwarmLabels::default() && docker != SwarmLabels::default() {
            true => {
                let message = "labels that begin with traefik.docker are for containers";
                let finding = Diagnostic::warning("deprecated-option", message);
                findings.push(finding.with_hint("use traefik.swarm").with_location(place()));
                docker
            }
            false => swarm,
        };
        let network = [&own.network, &self.settings.network];
        let network = network.into_iter().find(|name| !name.is_empty()).map_or("", String::as_str);
        let wants_virtual = own.lb_swarm && service.has_virtual_address();
        if own.lb_swarm && !wants_virtual {
            let message = "lbswarm has no effect with endpoint_mode dnsrr, so Ferrovia load-balances the tasks";
            findings.push(Diagnostic::warning("invalid-value", message).with_location(place()));
        }
        let join = |network: &str, name: &str| {
            let network = shell::quote(network);
            format!("docker service update --network-add {network} {}", shell::quote(name))
        };
        let joining = NetworkHints {
            proxy_connect_command: &|network| join(network, "NAME-OF-THE-PROXY"),
            server_connect_command: &|network| join(network, service.name()),
        };
        let mut address = |attached: &[NetworkAddress<'_>]| {
            let (ip, finding) = select_network_address(attached, network, survey, &joining);
            let finding = finding.map(|finding| finding.with_location(place()));
            findings.extend(finding.filter(|finding| !findings.contains(finding)));
            ip
        };
        let found: Vec<Result<IpAddr, String>> = if wants_virtual {
            vec![address(&service.virtual_addresses(&cluster.networks))]
        } else {
            let tasks = tasks_by_service.get(&*service.id).into_iter().flatten().copied();
            let node = |task: &Task| {
                cluster.nodes.iter().find(|node| task.uses_host_network() && node.id == task.node)
            };
            let address = |task: &Task| match node(task).and_then(Node::address) {
                Some(ip) => Ok(ip),
                None => address(&task.addresses()),
            };
            tasks.map(address).collect()
        };
        let missing = found.iter().find_map(|found| found.clone().err());
        let addresses: Vec<IpAddr> = found.into_iter().flatten().collect();
        let addresses = match missing.filter(|_| addresses.is_empty()) {
            Some(problem) => Err(problem),
            None => Ok(addresses),
        };
        let has_own_routes =
            self.settings.allow_empty_services || !addresses.as_ref().is_ok_and(Vec::is_empty);
        Some(ServiceInputs {
            service: service.clone(),
            addresses,
            diagnostics: findings,
            has_own_routes,
        })
    }

    fn decode(&self, inputs: &ServiceInputs, origin: &str) -> DecodedConfig {
        let ServiceInputs { service, addresses, diagnostics, has_own_routes } = inputs;
        let labels = &service.spec.labels;
        let name = label_routes::normalize_name(service.name());
        let template_data = TemplateData::default()
            .with_string("Name", name.as_str())
            .with_string("ContainerName", service.name())
            .with_string_map(
                "Labels",
                labels.iter().map(|(name, value)| (name.as_str(), value.as_str())),
            );
        let is_empty = addresses.as_ref().is_ok_and(Vec::is_empty);
        let is_proxy =
            addresses.iter().flatten().any(|ip| self.local_networks.is_local_address(*ip));
        let address_resolver = (!is_empty).then_some(addresses as &dyn AddressResolver);
        let workload = LabeledWorkload {
            origin,
            name: &name,
            labels,
            template_data,
            address_resolver,
            is_proxy,
        };
        let mut decoded = label_routes::decode(&workload, &self.default_rule);
        decoded.diagnostics.extend(diagnostics.iter().cloned());
        if !has_own_routes {
            remove_own_routes(&mut decoded, "swarm");
        }
        decoded
    }
}

impl AddressResolver for Result<Vec<IpAddr>, String> {
    fn resolve(&self, _: PortProtocol, port: Option<u16>) -> Result<Vec<String>, String> {
        let port = port.ok_or(
            "Swarm does not report the service's port; set it with a label such as traefik.http.services.NAME.loadbalancer.server.port",
        )?;
        let addresses = self.clone()?.into_iter();
        Ok(addresses.map(|ip| SocketAddr::new(ip, port).to_string()).collect())
    }
}

/// Tasks whose desired state is `running`. A stopping task drops out a few seconds before it is
/// killed.
const TASKS_PATH: &str = "/tasks?filters=%7B%22desired-state%22%3A%5B%22running%22%5D%7D";
const NETWORKS_PATH: &str = "/networks?filters=%7B%22scope%22%3A%5B%22swarm%22%5D%7D";
/// The longest polling interval, short enough to notice a stopping task before it is killed.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The polling interval during changes, and how long it applies after the last change.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(500);
const FAST_POLL_WINDOW: Duration = Duration::from_secs(10);
const SOCKET_ACCESS_HINT: &str = "give Ferrovia access to the Docker socket of a manager node";
