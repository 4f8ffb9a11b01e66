//! The Consul Catalog provider: dynamic configuration from service tags.
//!
//! Two blocking queries watch services and their health. After a service change, all services that
//! could be exposed are read again. Traefik only does this with `watch`, and polls otherwise.

mod connect;
mod failures;
mod health_checks;
mod service_definitions;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clients::consul::{ConsulClient, ConsulSettings};
use clients::form_encode;
use config::Diagnostic;
use config::static_config::{ConsulCatalog as Settings, ConsulCatalogEndpoint};
use futures_util::{StreamExt, TryStreamExt, stream};
use provider_api::{Provider, ProviderContext, ProviderFuture, UnmergedProviderConfig};
use serde::Deserialize;
use tokio::time::Instant;
use util::CompactSort;

use self::health_checks::{Check, FailingChecks};
pub use self::service_definitions::ConsulDefinitionsProvider;

use crate::label_routes::null_as_default;
use crate::remote_source::{
    RemoteSource, invalid_settings_diagnostic, unreachable_diagnostic, watch_source,
};
use crate::tagged_instances::{self, CatalogTranslator, HostAndPort, ServiceInstance};

/// The `consulcatalog` provider, for one namespace if any are configured.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsulCatalogProvider {
    settings: Settings,
    namespace: Option<String>,
}

impl ConsulCatalogProvider {
    /// Creates one provider per configured namespace, or a single one if there is none.
    pub fn per_namespace(settings: &Settings) -> Vec<Self> {
        let provider = |namespace| Self { settings: settings.clone(), namespace };
        match settings.namespaces.is_empty() {
            true => vec![provider(None)],
            false => settings.namespaces.iter().cloned().map(Some).map(provider).collect(),
        }
    }
}

impl Provider for ConsulCatalogProvider {
    fn name(&self) -> Arc<str> {
        match &self.namespace {
            None => "consulcatalog".into(),
            Some(namespace) => format!("consulcatalog-{namespace}").into(),
        }
    }

    fn run(&self, context: ProviderContext) -> ProviderFuture<'_> {
        Box::pin(async move {
            watch_source(CatalogWatcher::new(&self.settings, self.namespace.as_deref())?, context)
                .await;
            Ok(())
        })
    }
}

fn build_translator(settings: &Settings) -> Result<CatalogTranslator<'_>, Diagnostic> {
    CatalogTranslator::new(tagged_instances::CatalogSettings {
        instance_label: "Consul service",
        prefix: &settings.prefix,
        exposed_by_default: settings.exposed_by_default,
        constraints: &settings.constraints,
        default_rule: &settings.default_rule,
    })
}

/// The watch state of the Consul catalog.
struct CatalogWatcher<'a> {
    settings: &'a Settings,
    namespace: Option<&'a str>,
    consul: ConsulClient,
    translator: CatalogTranslator<'a>,
    failure_translator: CatalogTranslator<'a>,
    memory: failures::InstanceMemory,
    /// The last seen indexes of services and of health checks.
    last_indexes: (u64, u64),
    /// The checks that are not passing.
    failing_checks: FailingChecks,
    /// The instances of each service, healthy or not.
    instances: BTreeMap<String, Vec<Entry>>,
    /// The service and node indexes at which they were read, if reads are monotonic.
    registration_indexes: Option<(u64, u64)>,
    /// The earliest time of the next read, which limits the load on Consul.
    next_read_at: Instant,
    /// Whether the last read may predate the last change.
    may_be_stale: bool,
    has_lost_state: bool,
    /// Whether it uses Consul Connect certificates, which expire after a few days.
    has_connect_identity: bool,
}

impl<'a> CatalogWatcher<'a> {
    fn new(settings: &'a Settings, namespace: Option<&'a str>) -> Result<Self, Diagnostic> {
        let unwritten = ConsulCatalogEndpoint::default();
        let endpoint = settings.endpoint.as_ref().unwrap_or(&unwritten);
        let consul = ConsulClient::for_provider(&ConsulSettings {
            endpoints: std::slice::from_ref(&endpoint.address),
            scheme: &endpoint.scheme,
            token: &endpoint.token,
            tls: endpoint.tls.as_ref(),
            basic_auth: endpoint.http_auth.as_ref(),
            datacenter: &endpoint.datacenter,
            namespace,
            consistency: match settings {
                Settings { require_consistent: true, .. } => "consistent",
                Settings { stale: true, .. } => "stale",
                _ => "",
            },
            wait_timeout: endpoint.endpoint_wait_time.as_std(),
        });
        let consul = consul
            .map_err(|error| invalid_settings_diagnostic("providers.consulCatalog", &error))?;
        let translator = build_translator(settings)?;
        Ok(Self {
            settings,
            namespace,
            consul,
            translator,
            failure_translator: build_translator(settings)?,
            memory: failures::InstanceMemory::default(),
            last_indexes: (0, 0),
            failing_checks: FailingChecks::default(),
            instances: BTreeMap::new(),
            registration_indexes: None,
            next_read_at: Instant::now(),
            may_be_stale: settings.cache,
            has_lost_state: false,
            has_connect_identity: false,
        })
    }

    /// Waits until a check starts failing or recovers. Changes to check output are ignored.
    async fn health_changed(&self, mut index: u64) -> Result<(), clients::HttpRequestError> {
        loop {
            let answer = self
                .consul
                .wait_for_change(HEALTH_PATH, FailingChecks::FAILING_FILTER, index)
                .await?;
            let failing = FailingChecks::from_response(&answer.response).ok();
            if answer.index < index || failing.as_ref() != Some(&self.failing_checks) {
                return Ok(());
            }
            index = answer.index;
        }
    }

    /// Returns all instances of a service and, if it uses Consul Connect, their sidecar proxies.
    async fn fetch_instances(
        &self,
        service: &str,
    ) -> Result<Vec<Entry>, clients::HttpRequestError> {
        let ask = async |kind: &str| {
            let path = format!("/v1/health/{kind}/{}", form_encode(service));
            // Consul rejects requests that are both consistent and cached.
            let is_cached = self.settings.cache && !self.settings.require_consistent;
            let query = if is_cached { "?cached" } else { "?" };
            self.consul.get(&path, query).await?.response.error_for_status()?.json::<Vec<Entry>>()
        };
        let mut entries = ask("service").await?;
        if self.settings.connect_aware && entries.iter().any(|entry| self.uses_connect(entry)) {
            let mut proxies = ask("connect").await?;
            proxies.iter_mut().for_each(|entry| entry.is_connect = true);
            entries.extend(proxies);
        }
        Ok(entries)
    }

    fn uses_connect(&self, entry: &Entry) -> bool {
        self.translator.uses_connect(&entry.to_instance(), self.settings.connect_by_default)
    }

    /// Reports the services that are left out, because their sidecars need `connectAware`.
    fn report_unreachable_mesh(&self, diagnostics: &mut Vec<Diagnostic>) {
        let is_left_out = |entry: &Entry| {
            !self.settings.connect_aware
                && self.uses_connect(entry)
                && self.translator.exposes(&entry.to_instance())
        };
        for (name, _) in self.instances.iter().filter(|(_, all)| all.iter().any(is_left_out)) {
            let message = "is not served, because it uses Consul Connect";
            let finding = Diagnostic::warning("invalid-value", message)
                .with_object(format!("Consul service {name}"))
                .with_hint("set providers.consulCatalog.connectAware");
            diagnostics.push(finding);
        }
    }

    /// Returns the instances of a service that may receive traffic, or their sidecar proxies.
    fn routable_instances<'b>(&self, entries: &'b [Entry]) -> impl Iterator<Item = &'b Entry> {
        let is_healthy = |entry: &&Entry| {
            let matches = |good: &String| {
                good.eq_ignore_ascii_case("any") || good.eq_ignore_ascii_case(entry.status())
            };
            self.settings.strict_checks.iter().any(matches)
        };
        let healthy: Vec<&Entry> = entries.iter().filter(is_healthy).collect();
        let is_connect = healthy.iter().any(|it| !it.is_connect && self.uses_connect(it));
        healthy.into_iter().filter(move |entry| entry.is_connect == is_connect)
    }

    /// Reads the instances of all services that could be exposed, unless registrations are
    /// unchanged.
    async fn read_services(
        &mut self,
        services: &BTreeMap<String, Vec<String>>,
        index: u64,
        failing: &FailingChecks,
    ) -> Result<(), clients::HttpRequestError> {
        let taken = services.iter().filter(|(name, tags)| {
            // Traefik: also routes to Consul's own internal port.
            self.translator.may_expose(tags) && *name != "consul"
        });
        let taken: Vec<&String> = taken.map(|(name, _)| name).collect();
        let is_exact = self.has_consistent_reads() && index > 0;
        // A service without an address uses that of its node.
        let registered = match is_exact {
            true => Some((index, self.consul.get(NODES_PATH, MATCH_NONE_FILTER).await?.index)),
            false => None,
        };
        let is_same = registered == self.registration_indexes
            && self.instances.keys().eq(taken.iter().copied());
        if is_exact && is_same {
            self.instances
                .values_mut()
                .flatten()
                .for_each(|entry| entry.checks = failing.for_instance(entry));
            return Ok(());
        }
        let catalogue = &*self;
        let queries = taken.into_iter().map(|name| async move {
            Ok::<_, clients::HttpRequestError>((
                name.clone(),
                catalogue.fetch_instances(name).await?,
            ))
        });
        let queries: Vec<_> = queries.collect();
        let known: BTreeMap<_, _> =
            stream::iter(queries).buffered(CONCURRENT_MAX).try_collect().await?;
        let is_other = |entry: &Entry| !failing.matches_entry(entry);
        self.may_be_stale |= is_exact && known.values().flatten().any(is_other);
        self.instances = known;
        self.registration_indexes = registered;
        Ok(())
    }

    /// Returns `true` if reads are monotonic and include the checks of all nodes.
    fn has_consistent_reads(&self) -> bool {
        !self.settings.stale && !self.settings.cache && self.namespace.is_none()
    }

    /// Returns `true` if an empty service list is plausible. Consul normally lists itself, if ACLs
    /// allow.
    fn is_empty_list_plausible(&self, answer: &clients::BufferedHttpResponse) -> bool {
        let is_other = self.namespace.is_some_and(|name| !name.eq_ignore_ascii_case("default"));
        is_other && !answer.headers.contains_key("x-consul-results-filtered-by-acls")
    }
}

impl RemoteSource for CatalogWatcher<'_> {
    async fn read(&mut self) -> Result<UnmergedProviderConfig, Diagnostic> {
        let away = |error: clients::HttpRequestError| unreachable_diagnostic(&error, "");
        let began = Instant::now();
        // Read health first, so that no change in between is missed.
        let health =
            self.consul.get(HEALTH_PATH, FailingChecks::FAILING_FILTER).await.map_err(away)?;
        let failing = health
            .response
            .error_for_status()
            .and_then(|it| FailingChecks::from_response(&it))
            .map_err(away)?;
        let listed = self.consul.get(SERVICES_PATH, "?").await.map_err(away)?;
        let response = listed.response.error_for_status().map_err(away)?;
        let services: BTreeMap<String, Vec<String>> = response.json().map_err(away)?;
        if services.is_empty() && !self.is_empty_list_plausible(&response) {
            let message = "Consul returned no services";
            let hint = "check that the provider has an ACL token that can read services";
            return Err(Diagnostic::error("unreachable-provider", message).with_hint(hint));
        }
        self.read_services(&services, listed.index, &failing).await.map_err(away)?;
        let seen = (listed.index, health.index);
        self.has_lost_state = seen.0 < self.last_indexes.0 && seen.1 < self.last_indexes.1;
        self.last_indexes = seen;
        self.failing_checks = failing;
        let entries = self.instances.values().flat_map(|entries| self.routable_instances(entries));
        let mut entries: Vec<Entry> = entries.cloned().collect();
        entries.compact_sort_by(|one, two| one.sort_key().cmp(&two.sort_key()));
        let instances: Vec<ServiceInstance> = entries.iter().map(Entry::to_instance).collect();
        let mut delivery = self.translator.translate(&instances);
        self.report_unreachable_mesh(&mut delivery.diagnostics);
        delivery.listed_sources.extend(self.instances.values().flatten().map(Entry::id));
        delivery.unexposed_services =
            services.into_keys().filter(|name| !self.instances.contains_key(name)).collect();
        delivery.failed_instances = Some(self.failed_instances(&delivery));
        self.has_connect_identity = entries.iter().any(|entry| entry.is_connect);
        if self.has_connect_identity {
            let identity =
                connect::ConnectIdentity::fetch(&self.consul, &self.settings.service_name);
            identity.await.map_err(away)?.apply(&mut delivery, &entries);
        }
        self.next_read_at = Instant::now() + began.elapsed() * COOLDOWN_FACTOR;
        Ok(delivery)
    }

    async fn changed(&mut self) -> Result<(), Diagnostic> {
        if std::mem::take(&mut self.may_be_stale) {
            tokio::time::sleep(STALE_READ_DELAY).await;
            return Ok(());
        }
        let (services, health) = self.last_indexes;
        let changed = tokio::select! {
            changed = self.consul.wait_for_change(SERVICES_PATH, "?", services) => changed.map(|_| ()),
            changed = self.health_changed(health) => changed,
            () = tokio::time::sleep(IDENTITY_REFRESH_INTERVAL), if self.has_connect_identity => return Ok(()),
        };
        changed.map_err(|error| unreachable_diagnostic(&error, ""))?;
        self.may_be_stale = self.settings.cache;
        tokio::time::sleep_until(self.next_read_at).await;
        Ok(())
    }

    /// What a token may read can change without a new index.
    fn start_over(&mut self) {
        self.registration_indexes = None;
    }

    fn relies_on_notifications(&self) -> bool {
        true
    }

    fn has_lost_state(&self) -> bool {
        self.has_lost_state
    }
}

/// An item of `/v1/health/service/NAME`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Entry {
    node: Node,
    service: Service,
    #[serde(deserialize_with = "null_as_default")]
    checks: Vec<Check>,
    /// Whether the address is that of a Consul Connect sidecar proxy.
    #[serde(skip)]
    is_connect: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Node {
    node: String,
    address: String,
    datacenter: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    service: String,
    #[serde(deserialize_with = "null_as_default")]
    tags: Vec<String>,
    address: String,
    port: u16,
    namespace: String,
    create_index: u64,
    proxy: Proxy,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Proxy {
    destination_service_name: String,
}

impl Entry {
    /// Returns the worst status of all checks, as Consul aggregates them.
    fn status(&self) -> &'static str {
        let has = |status: &str| self.checks.iter().any(|check| check.status == status);
        let is_maintained = self.checks.iter().any(|check| {
            check.id == "_node_maintenance" || check.id.starts_with("_service_maintenance:")
        });
        match () {
            () if is_maintained => "maintenance",
            () if has("critical") => "critical",
            () if has("warning") => "warning",
            () => "passing",
        }
    }

    /// Returns the service name. For a sidecar proxy, that is its destination service.
    fn name(&self) -> &str {
        match self.service.proxy.destination_service_name.as_str() {
            name if self.is_connect && !name.is_empty() => name,
            _ => &self.service.service,
        }
    }

    fn id(&self) -> String {
        format!("{}/{}", self.node.node, self.service.id)
    }

    fn to_instance(&self) -> ServiceInstance {
        let Service { tags, address, port, .. } = &self.service;
        let host = if address.is_empty() { &self.node.address } else { address };
        ServiceInstance {
            id: self.id(),
            service: self.name().to_owned(),
            tags: tags.clone(),
            server: Some(HostAndPort { host: host.clone(), port: *port }),
        }
    }

    /// Sorts the oldest instance first, so that in a rolling update the old definition applies
    /// until its last instance is gone.
    fn sort_key(&self) -> (&str, u64, &str, &str) {
        (self.name(), self.service.create_index, &self.node.node, &self.service.id)
    }
}

const SERVICES_PATH: &str = "/v1/catalog/services";
const HEALTH_PATH: &str = "/v1/health/state/any";
const NODES_PATH: &str = "/v1/catalog/nodes";
/// A filter that matches nothing, to fetch only the index: `Node == ""`.
const MATCH_NONE_FILTER: &str = "?filter=Node%20%3D%3D%20%22%22";
/// The certificate refresh interval. Certificates are valid for 72 hours by default.
const IDENTITY_REFRESH_INTERVAL: Duration = Duration::from_secs(1800);
/// The number of services fetched concurrently.
const CONCURRENT_MAX: usize = 16;
/// The delay after a read, as a multiple of its duration.
const COOLDOWN_FACTOR: u32 = 4;
/// The time for a possibly stale response to catch up with a change.
const STALE_READ_DELAY: Duration = Duration::from_secs(1);
