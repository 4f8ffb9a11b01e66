//! The Amazon ECS provider: dynamic configuration from the Docker labels of task containers.

mod api;
mod failures;
mod task_health;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use clients::aws::{AwsCredentialProvider, resolve_region};
use config::Diagnostic;
use config::decode_dynamic::DecodedConfig;
use config::labels::Labels;
use config::static_config::Ecs as Settings;
use provider_api::{
    DuplicateNamePolicy, Provider, ProviderContext, ProviderFuture, UnmergedProviderConfig,
};
use serde::Deserialize;
use serde_json::{Value, json};
use template::TemplateData;
use util::CompactSort;

use self::api::AwsServiceClient;
use self::task_health::retain_serving_tasks;
use crate::constraints::{ConstraintTarget, Constraints};
use crate::decode_cache::DecodeCache;
use crate::departed_instances::DepartedInstances;
use crate::label_routes::{self, AddressResolver, DefaultRule, LabeledWorkload, PortProtocol};
use crate::remote_source::{RemoteSource, unreachable_diagnostic, watch_source};

/// The `ecs` provider.
#[derive(Clone, Debug, PartialEq)]
pub struct EcsProvider {
    settings: Settings,
}

impl EcsProvider {
    pub fn new(settings: &Settings) -> Self {
        Self { settings: settings.clone() }
    }
}

impl Provider for EcsProvider {
    fn name(&self) -> Arc<str> {
        "ecs".into()
    }

    fn run(&self, context: ProviderContext) -> ProviderFuture<'_> {
        Box::pin(async move {
            watch_source(EcsPoller::new(&self.settings)?, context).await;
            Ok(())
        })
    }
}

/// The polling state of the ECS clusters. ECS has no watch API.
struct EcsPoller<'a> {
    settings: &'a Settings,
    credential_provider: AwsCredentialProvider,
    /// The ECS, EC2 and Systems Manager clients, once the region is known.
    clients: Option<[AwsServiceClient; 3]>,
    /// A cache of task definitions, which are immutable.
    definitions: HashMap<String, Definition>,
    translator: TaskTranslator<'a>,
    departed: DepartedInstances<Value>,
}

impl<'a> EcsPoller<'a> {
    fn new(settings: &'a Settings) -> Result<Self, Diagnostic> {
        let (clients, definitions) = (None, HashMap::new());
        Ok(Self {
            settings,
            credential_provider: api::find_credentials(settings),
            clients,
            definitions,
            translator: TaskTranslator::new(settings)?,
            departed: DepartedInstances::default(),
        })
    }

    async fn fetch_instances(&mut self) -> Result<Vec<Instance>, clients::HttpRequestError> {
        if self.clients.is_none() {
            let region = match self.settings.region.is_empty() {
                true => resolve_region(|name| std::env::var(name).ok()).await?,
                false => self.settings.region.clone(),
            };
            let service = |name| AwsServiceClient::new(name, &region);
            self.clients = Some([service("ecs")?, service("ec2")?, service("ssm")?]);
        }
        let Some([ecs, ec2, ssm]) = &self.clients else { return Ok(Vec::new()) };
        let clusters = match self.settings.auto_discover_clusters {
            true => {
                let mut arns =
                    self.list_all_pages(ecs, "ListClusters", json!({}), "clusterArns").await?;
                arns.sort_unstable();
                arns
            }
            false => self.settings.clusters.clone(),
        };
        let mut instances = Vec::new();
        let mut used = HashSet::new();
        for cluster in clusters {
            let arns = self
                .list_all_pages(ecs, "ListTasks", json!({"cluster": cluster}), "taskArns")
                .await?;
            let mut tasks: Vec<Task> = Vec::new();
            for arns in arns.chunks(BATCH_SIZE) {
                let body = json!({"cluster": cluster, "tasks": arns});
                let found: Tasks = ecs
                    .call_json(&self.credential_provider, &amz_target("DescribeTasks"), &body)
                    .await?;
                tasks.extend(found.tasks);
            }
            retain_serving_tasks(&mut tasks, self.settings.healthy_tasks_only);
            // The API's order is unspecified, but `first` and backups depend on the order.
            tasks.compact_sort_by(|one, two| {
                one.created_at.total_cmp(&two.created_at).then(one.task_arn.cmp(&two.task_arn))
            });
            let addresses = self.fetch_host_addresses(ecs, ec2, ssm, &cluster, &tasks).await?;
            for task in tasks {
                let arn = task.task_definition_arn.clone();
                // Cache definitions immediately, so that they survive a later failed call.
                if !self.definitions.contains_key(&arn) {
                    let body = json!({"taskDefinition": arn});
                    let target = amz_target("DescribeTaskDefinition");
                    let found: DescribeTaskDefinitionResponse =
                        ecs.call_json(&self.credential_provider, &target, &body).await?;
                    self.definitions.insert(arn.clone(), found.task_definition);
                }
                let machine = addresses.get(&task.container_instance_arn);
                if let Some(definition) = self.definitions.get(&arn) {
                    instances.extend(task.into_instances(definition, machine));
                }
                used.insert(arn);
            }
        }
        self.definitions.retain(|arn, _| used.contains(arn));
        Ok(instances)
    }

    /// Reads all pages of a list.
    async fn list_all_pages(
        &self,
        ecs: &AwsServiceClient,
        operation: &str,
        mut body: Value,
        key: &str,
    ) -> Result<Vec<String>, clients::HttpRequestError> {
        let mut all = Vec::new();
        for _ in 0..PAGES_MAX {
            let page: Value =
                ecs.call_json(&self.credential_provider, &amz_target(operation), &body).await?;
            let items = page[key].as_array().into_iter().flatten();
            all.extend(items.filter_map(Value::as_str).map(str::to_owned));
            match &page["nextToken"] {
                Value::String(next) if !next.is_empty() => body["nextToken"] = next.as_str().into(),
                _ => break,
            }
        }
        Ok(all)
    }

    /// Returns the addresses of the hosts that tasks run on, by container instance ARN.
    async fn fetch_host_addresses(
        &self,
        ecs: &AwsServiceClient,
        ec2: &AwsServiceClient,
        ssm: &AwsServiceClient,
        cluster: &str,
        tasks: &[Task],
    ) -> Result<HashMap<String, String>, clients::HttpRequestError> {
        let mut arns: Vec<&str> = tasks
            .iter()
            .map(|task| task.container_instance_arn.as_str())
            .filter(|arn| !arn.is_empty())
            .collect();
        arns.sort_unstable();
        arns.dedup();
        let mut addresses = HashMap::new();
        for arns in arns.chunks(BATCH_SIZE) {
            let body = json!({"cluster": cluster, "containerInstances": arns});
            let target = amz_target("DescribeContainerInstances");
            let found: ContainerInstances =
                ecs.call_json(&self.credential_provider, &target, &body).await?;
            let (own, others): (Vec<ContainerInstance>, Vec<ContainerInstance>) = found
                .container_instances
                .into_iter()
                .partition(|machine| !machine.ec2_instance_id.starts_with("mi-"));
            let mut by_id = HashMap::new();
            if !own.is_empty() {
                let mut form = "Action=DescribeInstances&Version=2016-11-15".to_owned();
                for (number, machine) in own.iter().enumerate() {
                    let id = clients::form_encode(&machine.ec2_instance_id);
                    form.push_str(&format!("&InstanceId.{}={id}", number + 1));
                }
                by_id = parse_private_addresses(
                    &ec2.call_query(&self.credential_provider, &form).await?,
                );
            }
            if self.settings.ecs_anywhere && !others.is_empty() {
                let ids: Vec<&str> = others.iter().map(|it| it.ec2_instance_id.as_str()).collect();
                by_id.extend(self.fetch_external_addresses(ssm, &ids).await?);
            }
            for machine in own.into_iter().chain(others) {
                if let Some(address) = by_id.get(&machine.ec2_instance_id) {
                    addresses.insert(machine.container_instance_arn, address.clone());
                }
            }
        }
        Ok(addresses)
    }

    /// Returns the addresses of ECS Anywhere hosts. The default page size would be ten.
    async fn fetch_external_addresses(
        &self,
        ssm: &AwsServiceClient,
        ids: &[&str],
    ) -> Result<HashMap<String, String>, clients::HttpRequestError> {
        let mut body =
            json!({"Filters": [{"Key": "InstanceIds", "Values": ids}], "MaxResults": 50});
        let mut addresses = HashMap::new();
        for _ in 0..PAGES_MAX {
            let target = "AmazonSSM.DescribeInstanceInformation";
            let page: Value = ssm.call_json(&self.credential_provider, target, &body).await?;
            for machine in page["InstanceInformationList"].as_array().into_iter().flatten() {
                let text = |key: &str| machine[key].as_str().unwrap_or_default().to_owned();
                addresses.insert(text("InstanceId"), text("IPAddress"));
            }
            match &page["NextToken"] {
                Value::String(next) if !next.is_empty() => body["NextToken"] = next.as_str().into(),
                _ => break,
            }
        }
        Ok(addresses)
    }
}

impl RemoteSource for EcsPoller<'_> {
    async fn read(&mut self) -> Result<UnmergedProviderConfig, Diagnostic> {
        let instances =
            self.fetch_instances().await.map_err(|error| unreachable_diagnostic(&error, ""))?;
        let delivery = self.translator.translate(&instances);
        Ok(self.add_failures(delivery).await)
    }

    async fn changed(&mut self) -> Result<(), Diagnostic> {
        let seconds = u64::try_from(self.settings.refresh_seconds).unwrap_or(0).max(1);
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        Ok(())
    }

    /// The keys in a credentials file may have been rotated.
    fn start_over(&mut self) {
        self.credential_provider = api::find_credentials(self.settings);
    }

    /// The ECS task list is authoritative. A missing task has stopped, and its address may be
    /// reused soon.
    fn expects_reregistration(&self) -> bool {
        false
    }
}

/// Extracts instance IDs and private addresses from a `DescribeInstances` response.
fn parse_private_addresses(xml: &str) -> HashMap<String, String> {
    let element = |text: &str, name: &str| {
        let (_, after) = text.split_once(&format!("<{name}>"))?;
        after.split_once('<').map(|(value, _)| value.to_owned())
    };
    // Each instance starts with its ID.
    let machines = xml.split("<instanceId>").skip(1).filter_map(|machine| {
        let id = machine.split('<').next()?.to_owned();
        Some((id, element(machine, "privateIpAddress")?))
    });
    machines.collect()
}

/// A container of a task.
#[derive(Clone, Debug, PartialEq)]
struct Instance {
    id: String,
    name: String,
    labels: BTreeMap<String, String>,
    address: Option<String>,
    /// Container ports, each with the port on which it is reachable.
    ports: Vec<(u16, u16, PortProtocol)>,
}

impl AddressResolver for Instance {
    fn resolve(&self, protocol: PortProtocol, port: Option<u16>) -> Result<Vec<String>, String> {
        let address = self.address.as_ref().ok_or("ECS reports no address for the container")?;
        let mut ports = self.ports.iter().filter(|(.., spoken)| *spoken == protocol);
        let reached = match port {
            Some(port) => ports.find(|(own, ..)| *own == port).map_or(port, |(_, at, _)| *at),
            None => ports.next().map(|(_, at, _)| *at).ok_or("it has no port")?,
        };
        Ok(vec![util::join_host_port(address, reached)])
    }
}

/// Translates containers to configuration.
struct TaskTranslator<'a> {
    settings: &'a Settings,
    constraints: Constraints,
    default_rule: DefaultRule,
    cache: DecodeCache<Instance>,
}

impl<'a> TaskTranslator<'a> {
    fn new(settings: &'a Settings) -> Result<Self, Diagnostic> {
        Ok(Self {
            settings,
            constraints: Constraints::parse(&settings.constraints, ConstraintTarget::Labels)?,
            default_rule: DefaultRule::parse(&settings.default_rule)?,
            cache: DecodeCache::default(),
        })
    }

    fn translate(&mut self, instances: &[Instance]) -> UnmergedProviderConfig {
        let mut cache = std::mem::take(&mut self.cache).next_generation();
        let mut delivery = UnmergedProviderConfig {
            duplicate_policy: DuplicateNamePolicy::Replicas,
            ..UnmergedProviderConfig::default()
        };
        for instance in instances {
            let origin = format!("container {}, label", instance.name);
            let labels = Labels::new(&origin, "traefik", label_pairs(&instance.labels));
            let by_default = self.settings.exposed_by_default;
            if !label_routes::is_enabled(&labels, by_default, &mut delivery.diagnostics)
                || !self.constraints.matches_labels(&instance.labels)
            {
                continue;
            }
            let content = cache.get_or_decode(&instance.id, instance.clone(), |instance| {
                self.decode(instance, &origin)
            });
            delivery.add_instance(&instance.id, &instance.name, content);
        }
        self.cache = cache;
        delivery
    }

    fn decode(&self, instance: &Instance, origin: &str) -> DecodedConfig {
        let name = label_routes::normalize_name(&instance.name);
        let labels = &instance.labels;
        let template_data = TemplateData::default()
            .with_string("Name", instance.name.as_str())
            .with_string_map("Labels", label_pairs(labels));
        let address_resolver = Some(instance as &dyn AddressResolver);
        let workload = LabeledWorkload {
            origin,
            name: &name,
            labels,
            template_data,
            address_resolver,
            is_proxy: false,
        };
        label_routes::decode(&workload, &self.default_rule)
    }
}

fn label_pairs(labels: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tasks {
    tasks: Vec<Task>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Task {
    task_arn: String,
    /// Unix time.
    created_at: f64,
    task_definition_arn: String,
    container_instance_arn: String,
    group: String,
    last_status: String,
    health_status: String,
    containers: Vec<Container>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Container {
    name: String,
    network_bindings: Vec<Binding>,
    network_interfaces: Vec<Interface>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Binding {
    container_port: u16,
    host_port: u16,
    protocol: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Interface {
    private_ipv4_address: String,
    ipv6_address: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DescribeTaskDefinitionResponse {
    task_definition: Definition,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Definition {
    container_definitions: Vec<ContainerDefinition>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerDefinition {
    name: String,
    docker_labels: BTreeMap<String, String>,
    port_mappings: Vec<Binding>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerInstances {
    container_instances: Vec<ContainerInstance>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerInstance {
    container_instance_arn: String,
    ec2_instance_id: String,
}

impl Task {
    /// `host_address` is the address of the task's host.
    fn into_instances(
        self,
        definition: &Definition,
        host_address: Option<&String>,
    ) -> Vec<Instance> {
        let group = self.group.replacen(':', "-", 1);
        let instance = |container: Container| {
            let defined =
                definition.container_definitions.iter().find(|it| it.name == container.name)?;
            let own = container.network_interfaces.into_iter().next();
            // Some subnets have no IPv4.
            let own = own.map(|it| [it.private_ipv4_address, it.ipv6_address]);
            let own = own.into_iter().flatten().find(|it| !it.is_empty());
            let ports = |bindings: &[Binding], is_own: bool| {
                let port = |binding: &Binding| {
                    let at = if is_own { binding.container_port } else { binding.host_port };
                    let is_udp = binding.protocol.eq_ignore_ascii_case("udp");
                    let protocol = if is_udp { PortProtocol::Udp } else { PortProtocol::Tcp };
                    (binding.container_port, at, protocol)
                };
                bindings.iter().map(port).collect()
            };
            let ports = match own.is_some() {
                true => ports(&defined.port_mappings, true),
                false => ports(&container.network_bindings, false),
            };
            Some(Instance {
                id: format!("{}/{}", self.task_arn, container.name),
                name: format!("{group}-{}", container.name),
                labels: defined.docker_labels.clone(),
                address: own.or_else(|| host_address.cloned()),
                ports,
            })
        };
        self.containers.into_iter().filter_map(instance).collect()
    }
}

fn amz_target(operation: &str) -> String {
    format!("AmazonEC2ContainerServiceV20141113.{operation}")
}

/// The maximum number of tasks or container instances per call.
const BATCH_SIZE: usize = 100;
/// The maximum number of pages, of 100 items each.
const PAGES_MAX: usize = 1000;
