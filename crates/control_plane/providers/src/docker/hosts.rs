//! Watches the daemons in `providers.docker.hosts`, and publishes their containers together.
//!
//! Each host has its own loop, so a silent one delays no other. Its last container list stays in
//! use, also after a reload, which translates that list with the new settings.

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use config::static_config::{Docker as Settings, DockerHost, DockerHostGroup};
use config::{Cause, Diagnostic, SourceLocation};
use futures_util::future::join_all;
use provider_api::remote_source::RemoteSource;
use provider_api::{
    DuplicateNamePolicy, Provider, ProviderContext, ProviderFuture, ProviderSignal,
    UnmergedProviderConfig,
};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::container::Container;
use super::container_address::SystemNetworks;
use super::daemon::{DaemonSettings, DockerClient};
use super::histories::ContainerHistories;
use super::hostname_limit::HostnameLimit;
use super::{ContainerTranslator, DockerWatcher};

/// The provider of the hosts that have one limit, or none.
pub(crate) struct DockerHostsProvider {
    /// The settings that all hosts share.
    settings: Settings,
    group: DockerHostGroup,
    default_rule_syntax: String,
    /// The last container list of each endpoint.
    last_lists: Mutex<HashMap<String, ContainerList>>,
}

type ContainerList = (Vec<Container>, ContainerHistories);

/// An entry of `hosts`.
#[derive(Clone, Copy)]
pub(super) struct NamedHost<'a> {
    pub(super) name: &'a str,
    pub(super) settings: &'a DockerHost,
    pub(super) limit: Option<HostnameLimit<'a>>,
}

/// The state of each host, by name.
type HostStates = BTreeMap<String, HostState>;

#[derive(Default)]
struct HostState {
    /// `None` until the host has listed its containers.
    config: Option<UnmergedProviderConfig>,
    /// The creation time of each container, by name.
    created_at: HashMap<String, i64>,
    error: Option<Diagnostic>,
}

impl DockerHostsProvider {
    pub(crate) fn new(
        settings: &Settings,
        group: DockerHostGroup,
        default_rule_syntax: &str,
    ) -> Self {
        Self {
            settings: Settings { hosts: BTreeMap::new(), ..settings.clone() },
            group,
            default_rule_syntax: default_rule_syntax.to_owned(),
            last_lists: Mutex::default(),
        }
    }

    /// Watches all hosts. Returns only if the shared settings are invalid.
    async fn watch_hosts(&self, context: ProviderContext) -> Result<(), Diagnostic> {
        let limit = (!self.group.hostnames.is_empty()).then_some(HostnameLimit {
            provider: &self.group.provider,
            hostnames: &self.group.hostnames,
            default_rule_syntax: &self.default_rule_syntax,
        });
        let states = watch::Sender::new(HostStates::new());
        let mut loops = Vec::new();
        for (name, settings) in &self.group.hosts {
            let host = NamedHost { name, settings, limit };
            let mut translator = ContainerTranslator::new(&self.settings, &SystemNetworks)?;
            translator.host = Some(host);
            let mut state = HostState::default();
            if let Some((containers, histories)) = self.last_lists().get(&settings.endpoint) {
                translator.containers.clone_from(containers);
                translator.histories.clone_from(histories);
                state = HostState::new(translator.translate(), containers);
            }
            states.send_modify(|states| _ = states.insert(name.clone(), state));
            loops.push(self.watch_host(host, translator, &states, context.relist_requests()));
        }
        tokio::join!(
            join_all(loops),
            publish_changes(states.subscribe(), &context),
            expire_loading(&states)
        );
        Ok(())
    }

    async fn watch_host(
        &self,
        host: NamedHost<'_>,
        translator: ContainerTranslator<'_>,
        states: &watch::Sender<HostStates>,
        relist_requests: watch::Receiver<u64>,
    ) {
        let report = |error: Diagnostic| {
            states.send_if_modified(|states| {
                let state = states.entry(host.name.to_owned()).or_default();
                state.error.replace(error.clone()) != Some(error)
            });
        };
        let daemon = loop {
            match self.create_client(host) {
                Ok(daemon) => break daemon,
                Err(error) => report(error),
            }
            sleep(RETRY_DELAY).await;
        };
        let mut watcher = DockerWatcher::new(daemon, translator, RELIST_INTERVAL, relist_requests);
        loop {
            match watcher.read().await {
                Ok(config) => {
                    let containers = &watcher.translator.containers;
                    let list = (containers.clone(), watcher.translator.histories.clone());
                    self.last_lists().insert(host.settings.endpoint.clone(), list);
                    let state = HostState::new(config, containers);
                    states.send_modify(|states| _ = states.insert(host.name.to_owned(), state));
                    // The next read reports any error.
                    let _ = watcher.changed().await;
                }
                Err(mut error) => {
                    // The hint is about access to a local socket.
                    error.hint.take_if(|_| !host.settings.endpoint.starts_with("unix://"));
                    report(error);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn create_client(&self, host: NamedHost<'_>) -> Result<DockerClient, Diagnostic> {
        let section = format!("providers.docker.hosts.{}", host.name);
        let configured = self.settings.http_client_timeout.as_std();
        let settings = DaemonSettings {
            section: &section,
            endpoint: &host.settings.endpoint,
            tls: host.settings.tls.as_ref(),
            username: &host.settings.username,
            password: &host.settings.password,
            timeout: if configured.is_zero() { REQUEST_TIMEOUT } else { configured },
        };
        // `DOCKER_HOST` must not redirect a named host.
        DockerClient::with_variables(&settings, |_| None)
    }

    fn last_lists(&self) -> MutexGuard<'_, HashMap<String, ContainerList>> {
        self.last_lists.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PartialEq for DockerHostsProvider {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
            && self.group == other.group
            && self.default_rule_syntax == other.default_rule_syntax
    }
}

impl Provider for DockerHostsProvider {
    fn name(&self) -> Arc<str> {
        self.group.provider.as_str().into()
    }

    fn can_relist(&self) -> bool {
        self.settings.watch
    }

    fn run(&self, mut context: ProviderContext) -> ProviderFuture<'_> {
        Box::pin(async move {
            loop {
                let watching = self.watch_hosts(context.clone());
                let signal = tokio::select! {
                    result = watching => return result,
                    signal = context.next_signal() => signal,
                };
                if signal == ProviderSignal::Stop {
                    return Ok(());
                }
            }
        })
    }

    fn inherit_state(&self, previous: &dyn Provider) {
        let previous: &dyn Any = previous;
        let Some(previous) = previous.downcast_ref::<Self>() else { return };
        let mut lists = previous.last_lists().clone();
        lists
            .retain(|endpoint, _| self.group.hosts.values().any(|host| host.endpoint == *endpoint));
        *self.last_lists() = lists;
    }
}

impl HostState {
    fn new(config: UnmergedProviderConfig, containers: &[Container]) -> Self {
        let times =
            containers.iter().map(|container| (container.name().to_owned(), container.created));
        Self { config: Some(config), created_at: times.collect(), error: None }
    }

    fn is_loading(&self) -> bool {
        self.config.is_none() && self.error.is_none()
    }

    /// Reports a host that does not respond. A diagnostic without an object tells upgrades and
    /// other nodes that objects may be missing, so it has one if the containers are known.
    fn diagnostic(&self, name: &str) -> Option<Diagnostic> {
        let host = format!("Docker host {name}");
        let error = match (self.error.clone(), &self.config) {
            (None, Some(_)) => return None,
            (Some(error), Some(_)) => {
                return Some(
                    error.with_object(host).with_hint("its last configuration stays active"),
                );
            }
            (Some(error), None) => error,
            (None, None) => {
                Diagnostic::warning(UNREACHABLE, "no response yet").caused_by(Cause::Loading)
            }
        };
        Some(error.with_location(Some(SourceLocation::without_line(host))))
    }
}

async fn publish_changes(mut states: watch::Receiver<HostStates>, context: &ProviderContext) {
    let is_loaded = |states: &HostStates| !states.values().any(HostState::is_loading);
    drop(timeout(STARTUP_GRACE_PERIOD, states.wait_for(is_loaded)).await);
    loop {
        publish(&states.borrow_and_update(), context);
        if states.changed().await.is_err() {
            return;
        }
    }
}

/// Publishes the containers of all hosts, oldest first.
fn publish(states: &HostStates, context: &ProviderContext) {
    let responding = states.values().filter(|state| state.error.is_none());
    let relist_counts = responding.filter_map(|state| Some(state.config.as_ref()?.relist_count));
    let mut combined = UnmergedProviderConfig {
        relist_count: relist_counts.min().unwrap_or_default(),
        duplicate_policy: DuplicateNamePolicy::Replicas,
        ..UnmergedProviderConfig::default()
    };
    let mut instances = BTreeMap::new();
    for (host, state) in states {
        combined.diagnostics.extend(state.diagnostic(host));
        let Some(config) = &state.config else {
            combined.unseen_hosts.push(host.clone());
            continue;
        };
        combined.silent_hosts.extend(state.error.is_some().then(|| host.clone()));
        combined.diagnostics.extend_from_slice(&config.diagnostics);
        let failed = config.failed_instances.iter().flatten().cloned();
        combined.failed_instances.get_or_insert_default().extend(failed);
        for source in &config.sources {
            if let Ok(content) = &source.content
                && let Some(service) = config.service_names.get(&source.name)
            {
                let created_at = state.created_at.get(&*source.name);
                let name = format!("{host}/{}", source.name);
                combined.hosts.insert(name.as_str().into(), host.clone());
                if config.stopping_sources.contains(&source.name) {
                    combined.stopping_sources.insert(name.as_str().into());
                }
                instances.insert((created_at, name), (service, content));
            }
        }
    }
    for ((_, name), (service, content)) in instances {
        combined.add_instance(&name, service, Arc::clone(content));
    }
    // Other nodes hold back the changes of a failing provider, so one silent host is no failure.
    if states.values().all(|state| state.error.is_some()) {
        let names: Vec<&str> = states.keys().map(String::as_str).collect();
        let message = format!("no Docker host of this provider responds: {}", names.join(", "));
        context.publish_with_failure(combined, Diagnostic::error(UNREACHABLE, message));
    } else {
        context.publish(combined);
    }
}

/// Ends the wait of `ferrovia check` and binary upgrades for hosts that stay silent.
async fn expire_loading(states: &watch::Sender<HostStates>) {
    sleep(LOADING_TIMEOUT).await;
    states.send_modify(|states| {
        for state in states.values_mut().filter(|state| state.is_loading()) {
            let message = format!("no response within {LOADING_TIMEOUT:?}");
            state.error = Some(Diagnostic::error(UNREACHABLE, message));
        }
    });
}

const UNREACHABLE: &str = "unreachable-provider";
/// How long the first configuration waits for all hosts. The control plane waits twice as long.
const STARTUP_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// Less than `ferrovia check` waits for a provider.
const LOADING_TIMEOUT: Duration = Duration::from_secs(8);
/// A host that loses power closes no event stream, so only a request detects it.
const RELIST_INTERVAL: Duration = Duration::from_secs(15);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(2);
