//! Inspects Podman containers, because Podman's list omits health and the ports that images expose.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use util::Backoff;
use util::CompactSort;

use super::container::{Container, Health};
use super::daemon::DockerClient;
use crate::label_routes::null_as_default;

/// Caches inspections, so that an event costs one inspection and not one per container.
#[derive(Default)]
pub(super) struct PodmanInspector {
    /// The last inspection of each running container, by ID.
    cache: HashMap<String, (Instant, ContainerInspect)>,
    /// Consecutive rounds that left a container's health unknown.
    failure_count: u32,
}

/// The fields of `GET /containers/ID/json` that Podman's list lacks.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ContainerInspect {
    state: State,
    #[serde(deserialize_with = "null_as_default")]
    config: Config,
    #[serde(deserialize_with = "null_as_default")]
    host_config: HostConfig,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct State {
    #[serde(deserialize_with = "null_as_default", alias = "Healthcheck")]
    health: HealthState,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct HealthState {
    #[serde(deserialize_with = "null_as_default")]
    pub(super) status: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Config {
    /// Such as `80/tcp`.
    #[serde(deserialize_with = "null_as_default")]
    exposed_ports: BTreeMap<String, Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HostConfig {
    #[serde(deserialize_with = "null_as_default")]
    network_mode: String,
}

impl PodmanInspector {
    /// Discards the inspection of a container that has changed.
    pub(super) fn invalidate(&mut self, id: &str) {
        self.cache.remove(id);
    }

    /// Discards all inspections, because events may have been missed.
    pub(super) fn invalidate_all(&mut self) {
        self.cache.clear();
    }

    /// Returns the backoff before failed inspections are repeated, if there are any.
    pub(super) fn retry_delay(&self) -> Option<Duration> {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(64));
        self.failure_count.checked_sub(1).map(|step| backoff.delay_for_attempt(step))
    }

    /// Completes the running containers. Without an inspection, a container's health is unknown,
    /// and it gets no requests.
    pub(super) async fn enrich_containers(
        &mut self,
        daemon: &DockerClient,
        containers: &mut [Container],
    ) {
        let running = containers.iter().filter(|container| container.is_running());
        let ids: HashSet<&str> = running.map(|container| container.id.as_str()).collect();
        self.cache.retain(|id, _| ids.contains(id.as_str()));
        let mut due: Vec<&str> = ids.into_iter().filter(|id| self.needs_inspection(id)).collect();
        // Unknown containers go first. The set's random order keeps hanging inspections from
        // starving the same containers in every round.
        due.compact_sort_by_key(|id| self.cache.contains_key(*id));
        let error = self.inspect(daemon, due).await;
        let mut unknown = 0;
        for container in containers.iter_mut().filter(|container| container.is_running()) {
            match self.cache.get(&container.id) {
                Some((_, details)) => details.apply_to(container),
                None => {
                    container.status.health = Health::Unknown;
                    unknown += 1;
                }
            }
        }
        self.failure_count = if unknown == 0 { 0 } else { self.failure_count.saturating_add(1) };
        // A single failure is normal for a container that was just removed.
        if self.failure_count == 2 {
            tracing::warn!(
                error = error.as_deref().unwrap_or("timed out"),
                containers = unknown,
                "failed to inspect Podman containers, so they get no requests; a socket proxy must allow GET /containers/ID/json"
            );
        }
    }

    /// Health is also polled, because Podman's health events can be disabled.
    fn needs_inspection(&self, id: &str) -> bool {
        self.cache.get(id).is_none_or(|(time, details)| {
            !details.state.health.status.is_empty() && time.elapsed() > HEALTH_TTL
        })
    }

    /// Inspects containers within the time limit. Returns the last error.
    async fn inspect(&mut self, daemon: &DockerClient, ids: Vec<&str>) -> Option<String> {
        let mut last_error = None;
        for (id, response) in inspect_all(daemon, "/containers", ids).await {
            match response {
                Ok(details) => _ = self.cache.insert(id.to_owned(), (Instant::now(), details)),
                Err(error) => last_error = Some(error.to_string()),
            }
        }
        last_error
    }
}

impl ContainerInspect {
    fn apply_to(&self, container: &mut Container) {
        let health = Health::parse(&self.state.health.status);
        let ports = self.config.exposed_ports.keys().filter_map(|port| {
            let (port, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
            Some((port.parse().ok()?, protocol))
        });
        container.apply_inspect_data(health, ports, &self.host_config.network_mode);
    }
}

/// Inspects containers below an API path. Those that do not fit into the time limit have no result.
pub(super) async fn inspect_all<'a, T: DeserializeOwned>(
    daemon: &DockerClient,
    path: &str,
    ids: Vec<&'a str>,
) -> Vec<(&'a str, Result<T, clients::HttpRequestError>)> {
    let inspect = |id| async move { (id, daemon.get(&format!("{path}/{id}/json")).await) };
    let responses = stream::iter(ids.into_iter().map(inspect)).buffer_unordered(CONCURRENT_MAX);
    responses.take_until(sleep(ROUND_TIMEOUT)).collect().await
}

/// The program behind the Docker API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Engine {
    Docker,
    /// It says that it is Podman.
    Podman,
    /// Only its low version suggests Podman.
    LikelyPodman,
}

pub(super) async fn find_engine(daemon: &DockerClient) -> Engine {
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Version {
        version: String,
        #[serde(deserialize_with = "null_as_default")]
        components: Vec<HashMap<String, Value>>,
    }

    let Ok(Version { version, components }) = daemon.get("/version").await else {
        return Engine::Docker;
    };
    let is_named = |part: &HashMap<String, Value>| {
        part.get("Name").and_then(Value::as_str).is_some_and(|name| name.contains("Podman"))
    };
    // Some daemons omit the components. Docker's major version has been 17 or higher since 2017.
    let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
    match major {
        _ if components.iter().any(is_named) => Engine::Podman,
        Some(1..17) => Engine::LikelyPodman,
        _ => Engine::Docker,
    }
}

const CONCURRENT_MAX: usize = 8;
/// Limits how long inspections delay a configuration update.
const ROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter than the relist interval, so that each periodic list refreshes health.
const HEALTH_TTL: Duration = Duration::from_secs(30);
