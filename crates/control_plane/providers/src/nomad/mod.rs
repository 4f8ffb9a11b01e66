//! The Nomad provider: dynamic configuration from the tags of Nomad's native services.

mod failures;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use clients::{
    BufferedHttpResponse, HttpClientOptions, OutboundHttpClient, Scheme, TlsVariables, TokenBucket,
    form_encode, parse_endpoint,
};
use config::static_config::{Nomad as Settings, NomadEndpoint};
use config::{Cause, Diagnostic};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderValue, Request};
use provider_api::{Provider, ProviderContext, ProviderFuture, UnmergedProviderConfig};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use util::CompactSort;

use crate::departed_instances::DepartedInstances;
use crate::label_routes::null_as_default;
use crate::remote_source::{RemoteSource, unreachable_diagnostic, watch_source};
use crate::tagged_instances::{self, CatalogTranslator, HostAndPort, ServiceInstance};

/// The `nomad` provider, for one namespace if any are configured.
#[derive(Clone, Debug, PartialEq)]
pub struct NomadProvider {
    settings: Settings,
    namespace: Option<String>,
}

impl NomadProvider {
    /// Creates one provider per configured namespace, or a single one if there is none.
    pub fn per_namespace(settings: &Settings) -> Vec<Self> {
        let provider = |namespace| Self { settings: settings.clone(), namespace };
        match settings.namespaces.is_empty() {
            true => vec![provider(None)],
            false => settings.namespaces.iter().cloned().map(Some).map(provider).collect(),
        }
    }
}

impl Provider for NomadProvider {
    fn name(&self) -> Arc<str> {
        match &self.namespace {
            None => "nomad".into(),
            Some(namespace) => format!("nomad-{namespace}").into(),
        }
    }

    fn run(&self, context: ProviderContext) -> ProviderFuture<'_> {
        Box::pin(async move {
            watch_source(NomadWatcher::new(&self.settings, self.namespace.as_deref())?, context)
                .await;
            Ok(())
        })
    }
}

/// The watch state of Nomad's services.
struct NomadWatcher<'a> {
    settings: &'a Settings,
    /// The clients for normal and for blocking queries.
    clients: (OutboundHttpClient, OutboundHttpClient),
    token: Option<HeaderValue>,
    /// Query parameters of every request, each prefixed with `&`.
    query_params: String,
    wait_timeout: Duration,
    /// Rate limit for blocking queries, in case an intermediary responds immediately.
    rate_limiter: TokenBucket,
    translator: CatalogTranslator<'a>,
    /// The last seen index, and when it was read.
    last_index: (u64, Instant),
    has_lost_state: bool,
    /// The allocation of each registration, by their IDs.
    allocations: HashMap<String, String>,
    departed: DepartedInstances<String>,
}

impl<'a> NomadWatcher<'a> {
    /// Nomad's environment variables supply the address, region, token and TLS settings that are
    /// not configured.
    fn new(settings: &'a Settings, namespace: Option<&str>) -> Result<Self, Diagnostic> {
        let refuse = |problem: &dyn std::fmt::Display| {
            Diagnostic::error("invalid-value", format!("providers.nomad.endpoint: {problem}"))
        };
        if namespace == Some("*") {
            let message = "providers.nomad.namespaces: Nomad only lists the instances of a service for one namespace at a time";
            let hint = "list each namespace instead of *";
            return Err(Diagnostic::error("invalid-value", message).with_hint(hint));
        }
        let unwritten = NomadEndpoint::default();
        let endpoint = settings.endpoint.as_ref().unwrap_or(&unwritten);
        let or_variable = |written: &str, unwritten: &str, name: &str| {
            let variable = clients::env_variable(name);
            variable.filter(|_| written == unwritten).unwrap_or_else(|| written.to_owned())
        };
        let address = or_variable(&endpoint.address, &unwritten.address, "NOMAD_ADDR");
        let region = or_variable(&endpoint.region, "", "NOMAD_REGION");
        let token = or_variable(&endpoint.token, "", "NOMAD_TOKEN");
        let wait = endpoint.endpoint_wait_time.as_std();
        let wait = if wait.is_zero() { WAIT_TIMEOUT } else { wait };
        let scheme = if endpoint.tls.is_some() { "https" } else { "http" };
        let url = parse_endpoint(&address, scheme).map_err(|error| refuse(&error))?;
        let tls_options = match endpoint.tls.is_some() || url.scheme == Scheme::Https {
            true => TlsVariables::NOMAD.client_options(endpoint.tls.as_ref()),
            false => Ok(HttpClientOptions::default()),
        };
        let tls_options =
            tls_options.map_err(|error| refuse(&error).caused_by(Cause::from_error(&error)))?;
        let client = |timeout| {
            let options =
                HttpClientOptions { timeout, response_bytes_max: BYTES_MAX, ..tls_options.clone() };
            OutboundHttpClient::new(url.clone(), options)
        };
        let token = (!token.is_empty()).then(|| {
            let mut token = util::header_value(token).map_err(|error| refuse(&error))?;
            token.set_sensitive(true);
            Ok::<_, Diagnostic>(token)
        });
        let mut query_params = String::new();
        for (name, value) in [("region", region.as_str()), ("namespace", namespace.unwrap_or(""))] {
            if !value.is_empty() {
                query_params.push_str(&format!("&{name}={}", form_encode(value)));
            }
        }
        if settings.stale {
            query_params.push_str("&stale");
        }
        let translator = CatalogTranslator::new(tagged_instances::CatalogSettings {
            instance_label: "Nomad service",
            prefix: &settings.prefix,
            exposed_by_default: settings.exposed_by_default,
            constraints: &settings.constraints,
            default_rule: &settings.default_rule,
        })?;
        // Nomad adds jitter of up to one sixteenth of the wait time.
        let clients = (client(TIMEOUT), client(wait + wait / 16 + TIMEOUT));
        let token = token.transpose()?;
        Ok(Self {
            settings,
            clients,
            token,
            query_params,
            wait_timeout: wait,
            rate_limiter: TokenBucket::new(RATE_LIMIT_BURST, RATE_LIMIT_INTERVAL),
            translator,
            last_index: (0, Instant::now()),
            has_lost_state: false,
            allocations: HashMap::new(),
            departed: DepartedInstances::default(),
        })
    }

    async fn send(
        &self,
        client: &OutboundHttpClient,
        path: &str,
    ) -> Result<BufferedHttpResponse, clients::HttpRequestError> {
        self.send_unchecked(client, path).await?.error_for_status()
    }

    async fn send_unchecked(
        &self,
        client: &OutboundHttpClient,
        path: &str,
    ) -> Result<BufferedHttpResponse, clients::HttpRequestError> {
        let separator = if path.contains('?') { "" } else { "?" };
        let mut request = Request::get(format!("{path}{separator}{}", self.query_params));
        if let Some(token) = &self.token {
            request = request.header("x-nomad-token", token);
        }
        client.send(request.body("")?).await
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, clients::HttpRequestError> {
        self.send(&self.clients.0, path).await?.json()
    }

    /// Returns the services of task groups scaled to zero, whose routers would otherwise disappear.
    async fn fetch_scaled_to_zero(
        &self,
    ) -> Result<Vec<ServiceInstance>, clients::HttpRequestError> {
        let jobs: Vec<JobSummary> = self.get("/v1/jobs").await?;
        let mut instances = Vec::new();
        for listed in jobs {
            let job: Job = self.get(&format!("/v1/job/{}", form_encode(&listed.id))).await?;
            let empty = job.task_groups.into_iter().filter(|group| {
                group.count == 0 && group.scaling.as_ref().is_some_and(|scaling| scaling.enabled)
            });
            for group in empty {
                let tasks = group.tasks.into_iter().flat_map(|task| task.services);
                let services = group.services.into_iter().chain(tasks);
                instances.extend(services.map(|service| ServiceInstance {
                    id: format!("{}/{}/{}", listed.id, group.name, service.name),
                    service: service.name,
                    tags: service.tags,
                    server: None,
                }));
            }
        }
        Ok(instances)
    }

    async fn fetch_instances(
        &mut self,
        services: Vec<Summary>,
    ) -> Result<Vec<ServiceInstance>, clients::HttpRequestError> {
        let watcher = &*self;
        let queries = services.into_iter().map(|service| {
            let path = format!("/v1/service/{}", form_encode(&service.service_name));
            async move { watcher.get::<Vec<Registration>>(&path).await }
        });
        let queries: Vec<_> = queries.collect();
        let found = stream::iter(queries).buffered(CONCURRENT_MAX).try_collect::<Vec<_>>().await?;
        let mut found: Vec<Registration> = found.into_iter().flatten().collect();
        // Oldest first, so that in a rolling update the old definition applies until its last
        // instance is gone.
        found.compact_sort_by(|one, two| one.sort_key().cmp(&two.sort_key()));
        let allocated = found.iter().filter_map(|it| Some((it.id.clone(), it.allocation.clone()?)));
        self.allocations = allocated.collect();
        let mut instances: Vec<ServiceInstance> =
            found.into_iter().map(Registration::into_instance).collect();
        if self.settings.allow_empty_services {
            let empty = self.fetch_scaled_to_zero().await?.into_iter();
            let is_served = |empty: &ServiceInstance| {
                instances.iter().any(|instance| instance.service == empty.service)
            };
            let empty: Vec<ServiceInstance> = empty.filter(|empty| !is_served(empty)).collect();
            instances.extend(empty);
        }
        Ok(instances)
    }
}

impl RemoteSource for NomadWatcher<'_> {
    async fn read(&mut self) -> Result<UnmergedProviderConfig, Diagnostic> {
        let away = |error: clients::HttpRequestError| unreachable_diagnostic(&error, "");
        // Read the index first, so that no change in between is missed.
        let now = self.send(&self.clients.0, SERVICES_PATH).await.map_err(away)?;
        let listed: Vec<Namespace> = self.get(SERVICES_PATH).await.map_err(away)?;
        let services = listed.into_iter().flat_map(|namespace| namespace.services);
        let (exposed, unexposed): (Vec<_>, Vec<_>) =
            services.partition(|service| self.translator.may_expose(&service.tags));
        let instances = self.fetch_instances(exposed).await.map_err(away)?;
        let seen = response_index(&now);
        self.has_lost_state = seen < self.last_index.0;
        self.last_index = (seen, Instant::now());
        let mut delivery = self.translator.translate(&instances);
        delivery.unexposed_services =
            unexposed.into_iter().map(|service| service.service_name).collect();
        // A reload cancels this function, which must not lose the state.
        let mut departed = self.departed.clone();
        departed.update(&delivery, |id| self.allocations.get(id).cloned());
        delivery.failed_instances =
            Some(departed.failures(async |id| self.query_departure(id).await).await);
        self.departed = departed;
        Ok(delivery)
    }

    async fn changed(&mut self) -> Result<(), Diagnostic> {
        let (seen, since) = self.last_index;
        let wait = match self.departed.is_empty() {
            true => self.wait_timeout,
            false => self.wait_timeout.min(DEPARTURE_POLL_INTERVAL),
        };
        let path = format!("{SERVICES_PATH}?index={seen}&wait={}ms", wait.as_millis());
        loop {
            self.rate_limiter.acquire().await;
            let answer = self.send(&self.clients.1, &path).await;
            let index =
                response_index(&answer.map_err(|error| unreachable_diagnostic(&error, ""))?);
            // Without an index, changes cannot be detected, so assume one.
            if index != seen || index == 0 {
                break;
            }
            // Scaling a group to zero does not show in the service list, nor does stopping a failed job.
            if self.settings.allow_empty_services || !self.departed.is_empty() {
                break;
            }
        }
        tokio::time::sleep_until(since + self.settings.throttle_duration.as_std()).await;
        Ok(())
    }

    fn relies_on_notifications(&self) -> bool {
        true
    }

    fn has_lost_state(&self) -> bool {
        self.has_lost_state
    }
}

/// Returns the Nomad index of a response.
fn response_index(response: &BufferedHttpResponse) -> u64 {
    let index = response.headers.get("x-nomad-index").and_then(|index| index.to_str().ok());
    index.and_then(|index| index.parse().ok()).unwrap_or(0)
}

/// An item of `/v1/services`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Namespace {
    #[serde(deserialize_with = "null_as_default")]
    services: Vec<Summary>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Summary {
    service_name: String,
    #[serde(deserialize_with = "null_as_default")]
    tags: Vec<String>,
}

/// An item of `/v1/service/NAME`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Registration {
    #[serde(rename = "ID")]
    id: String,
    service_name: String,
    #[serde(deserialize_with = "null_as_default")]
    tags: Vec<String>,
    address: String,
    port: u16,
    create_index: u64,
    #[serde(rename = "AllocID")]
    allocation: Option<String>,
}

impl Registration {
    fn sort_key(&self) -> (&str, u64, &str) {
        (&self.service_name, self.create_index, &self.id)
    }

    fn into_instance(self) -> ServiceInstance {
        let server = Some(HostAndPort { host: self.address, port: self.port });
        ServiceInstance { id: self.id, service: self.service_name, tags: self.tags, server }
    }
}

/// An item of `/v1/jobs`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct JobSummary {
    #[serde(rename = "ID")]
    id: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Job {
    #[serde(deserialize_with = "null_as_default")]
    task_groups: Vec<Group>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Group {
    name: String,
    count: u64,
    scaling: Option<Scaling>,
    #[serde(deserialize_with = "null_as_default")]
    services: Vec<JobService>,
    #[serde(deserialize_with = "null_as_default")]
    tasks: Vec<Task>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Scaling {
    enabled: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Task {
    #[serde(deserialize_with = "null_as_default")]
    services: Vec<JobService>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JobService {
    name: String,
    #[serde(deserialize_with = "null_as_default")]
    tags: Vec<String>,
}

const SERVICES_PATH: &str = "/v1/services";
const TIMEOUT: Duration = Duration::from_secs(15);
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const DEPARTURE_POLL_INTERVAL: Duration = Duration::from_secs(15);
const BYTES_MAX: usize = 256 << 20;
/// The number of services fetched concurrently.
const CONCURRENT_MAX: usize = 16;
/// Burst size and refill interval of the rate limit for blocking queries.
const RATE_LIMIT_BURST: u32 = 2;
const RATE_LIMIT_INTERVAL: Duration = Duration::from_secs(1);
