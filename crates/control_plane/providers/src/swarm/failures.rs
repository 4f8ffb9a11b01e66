//! Finds the services that lack tasks because those have failed.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use provider_api::{ConfigFragment, FailedInstance, InstanceFailure};
use serde_json::json;
use util::CompactSort;

use super::service::{Service, Task};
use super::{Cluster, ClusterIndex, ServiceInputs, SwarmTranslator};
use crate::docker::daemon::DockerClient;

/// The services that lack tasks, by ID, each with its failed tasks, oldest first.
pub(super) type Shortages = BTreeMap<String, Vec<Task>>;

/// The tasks that a service had when it was last complete. Earlier failures are history.
#[derive(Default)]
pub(super) struct ServedTasks {
    ids: HashSet<String>,
    last_created_at: String,
}

impl ServedTasks {
    fn is_current(&self, task: &Task) -> bool {
        self.ids.contains(&task.id) || task.created_at > self.last_created_at
    }
}

pub(super) async fn fetch_shortages(
    daemon: &DockerClient,
    services: &[Service],
    running: &[Task],
) -> Shortages {
    let mut counts = HashMap::<&str, u64>::new();
    running.iter().for_each(|task| *counts.entry(&task.service).or_default() += 1);
    let short = services.iter().filter(|service| {
        counts.get(&*service.id).copied().unwrap_or(0) < service.wanted_task_count()
    });
    let ids = Vec::from_iter(short.map(|service| &service.id));
    let mut shortages = Shortages::from_iter(ids.iter().map(|id| ((*id).clone(), Vec::new())));
    for task in fetch_all_tasks(daemon, &ids).await {
        if task.failure().is_some() {
            shortages.entry(task.service.clone()).and_modify(|failed| failed.push(task));
        }
    }
    shortages
}

/// Returns the tasks of these services in any state, oldest first for each service.
pub(super) async fn fetch_all_tasks(daemon: &DockerClient, service_ids: &[&String]) -> Vec<Task> {
    let mut tasks = Vec::new();
    for ids in service_ids.chunks(SERVICES_PER_QUERY) {
        let filters = json!({"service": ids}).to_string();
        let path = format!("/tasks?filters={}", clients::form_encode(&filters));
        // Routing must not depend on this request.
        tasks.extend(daemon.get::<Vec<Task>>(&path).await.unwrap_or_default());
    }
    tasks.compact_sort_by(|one, other| one.created_at.cmp(&other.created_at));
    tasks
}

impl SwarmTranslator<'_> {
    pub(super) fn failed_instances(
        &mut self,
        index: &ClusterIndex<'_>,
        sources: &[ConfigFragment],
    ) -> Vec<FailedInstance> {
        let cluster = index.cluster;
        self.remember_served(cluster, sources);
        let failure = |service: &Service| {
            let failed = cluster.shortages.get(&service.id)?;
            let served = self.have_served.get(&service.id);
            let last = failed.iter().rfind(|task| served.is_none_or(|it| it.is_current(task)));
            let name = service.name().to_owned();
            let origin = format!("service {name}, label");
            let inputs = self.collect_inputs(service, index, &origin, &mut Vec::new())?;
            let inputs =
                ServiceInputs { addresses: Ok(Vec::new()), has_own_routes: true, ..inputs };
            let kind = match last.is_some() && served.is_some() {
                true => InstanceFailure::Withdrawn,
                false => InstanceFailure::Unconfirmed,
            };
            let reason = last.and_then(Task::failure).unwrap_or("it has not started");
            let cause = format!("A task of the service `{name}` is not running: {reason}.");
            Some(FailedInstance {
                name,
                cause,
                content: Arc::new(self.decode(&inputs, &origin)),
                kind,
                gone_since: None,
            })
        };
        cluster.services.iter().filter_map(failure).collect()
    }

    fn remember_served(&mut self, cluster: &Cluster, sources: &[ConfigFragment]) {
        let routed = sources.iter().filter(|source| is_site(source));
        let routed: HashSet<&str> = routed.map(|source| &*source.name).collect();
        let mut running = HashMap::<&str, ServedTasks>::new();
        for task in &cluster.tasks {
            let tasks = running.entry(&task.service).or_default();
            tasks.ids.insert(task.id.clone());
            tasks.last_created_at = task.created_at.as_str().max(&tasks.last_created_at).to_owned();
        }
        let mut before = std::mem::take(&mut self.have_served);
        for service in &cluster.services {
            let current = running.remove(&*service.id).filter(|_| routed.contains(service.name()));
            let served = match (current, before.remove(&service.id)) {
                (Some(current), _) if !cluster.shortages.contains_key(&service.id) => Some(current),
                (current, earlier) => earlier.or(current.map(|_| ServedTasks::default())),
            };
            self.have_served.extend(served.map(|tasks| (service.id.clone(), tasks)));
        }
    }
}

/// A service without a port, such as a migration, is no site, unless its routers name a service.
fn is_site(source: &ConfigFragment) -> bool {
    source.content.iter().map(|content| &content.configuration).any(|configuration| {
        let (http, tcp) = (&configuration.http, &configuration.tcp);
        !http.services.is_empty()
            || !tcp.services.is_empty()
            || http.routers.values().any(|router| !router.service.is_empty())
            || tcp.routers.values().any(|router| !router.service.is_empty())
    })
}

const SERVICES_PER_QUERY: usize = 100;
