//! When each object last changed in this process. It keeps no values.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use alerting::{EmptiedService, EmptiedServices};
use balance::AdminState;
use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{ObjectChange, ObjectMap, Service, TcpService};
use control::ControlPlaneState;
use control::sites::{SiteEdit, SiteReader, compare};
use provider_api::{FailedInstance, InstanceFailure};
use routing::compile::RuntimeStatus;
use routing::{Endpoint, provider_of, split_name};
use serde::Serialize;

use crate::indexed_router::{IndexedRouter, hostnames};
use crate::site_index::Site;
use crate::verdict::ObjectKind;

/// The last change to a site's routers or services.
#[derive(Serialize)]
pub struct SiteChange {
    time: String,
    /// `router` or `service`.
    kind: &'static str,
    name: String,
    /// `added`, `changed` or `removed`.
    change: &'static str,
    /// The file or container that defines the object, or else its provider.
    source: String,
    /// What that change did to the site, in the words of the edit history.
    #[serde(skip_serializing_if = "Option::is_none")]
    headline: Option<String>,
}

impl fmt::Display for SiteChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { time, kind, name, change, source, headline } = self;
        match headline {
            Some(headline) => write!(formatter, "{time}, {headline} ({source})"),
            None => write!(formatter, "{time}, {kind} `{name}` was {change} ({source})"),
        }
    }
}

#[derive(Default)]
pub(crate) struct ChangeLog {
    generation: u64,
    runtime: Arc<RuntimeStatus>,
    /// The providers that have delivered. A first delivery is no change.
    providers: Vec<Arc<str>>,
    changes: HashMap<ConfigObjectKind, HashMap<String, ChangeRecord>>,
    sites: SiteReader,
    /// The edits of the file provider's sites, newest first.
    site_edits: VecDeque<(SystemTime, SiteEdit)>,
    /// With their names and hostnames, newest first.
    removed_routers: VecDeque<(String, Vec<String>, ChangeRecord)>,
    /// The URLs and addresses of servers that were drained when their provider withdrew them.
    drained_servers: VecDeque<Arc<str>>,
    pub(crate) emptied_services: EmptiedServices,
}

struct ChangeRecord {
    time: SystemTime,
    verb: &'static str,
    /// Finding it takes a search through all sources.
    source: OnceLock<String>,
}

impl ChangeLog {
    pub(crate) fn update(&mut self, state: &ControlPlaneState) {
        if state.generation <= self.generation {
            return;
        }
        let old = std::mem::replace(&mut self.runtime, Arc::clone(&state.runtime));
        let new = &state.runtime;
        let time = state.published_at.unwrap_or_else(SystemTime::now);
        let routers = diff(&old.routers, &new.routers, |info| &*info.router);
        self.removed_routers.retain(|(name, ..)| !new.routers.contains_key(name));
        let removed =
            routers.iter().filter(|it| it.new.is_none()).filter_map(|it| Some((it.name, it.old?)));
        for router in removed.take(REMOVED_ROUTERS_MAX) {
            let record = ChangeRecord { time, verb: "removed", source: OnceLock::new() };
            self.removed_routers.push_front((router.0.clone(), hostnames(&[router]).0, record));
        }
        self.removed_routers.truncate(REMOVED_ROUTERS_MAX);
        self.record(ConfigObjectKind::Router, routers, time);
        let services = diff(&old.services, &new.services, |info| &*info.service);
        self.track_drains(&services, |info| {
            info.servers().iter().map(|it| (&it.url, &*it.endpoint)).collect()
        });
        self.track_emptied(state, ConfigObjectKind::Service, &services, |info| {
            has_servers(&info.service)
        });
        self.record(ConfigObjectKind::Service, services, time);
        let services = diff(&old.tcp_services, &new.tcp_services, |info| &info.settings);
        self.track_drains(&services, |info| {
            info.servers().iter().map(|it| (&it.address, &*it.endpoint)).collect()
        });
        self.track_emptied(state, ConfigObjectKind::TcpService, &services, |info| {
            has_tcp_servers(&info.settings)
        });
        self.record(ConfigObjectKind::TcpService, services, time);
        let middlewares = diff(&old.middlewares, &new.middlewares, |info| &*info.middleware);
        self.record(ConfigObjectKind::Middleware, middlewares, time);
        let sites = std::mem::replace(&mut self.sites, SiteReader::active(state));
        for edit in compare(&sites, &self.sites) {
            self.site_edits.push_front((time, edit));
        }
        self.site_edits.truncate(SITE_EDITS_MAX);
        self.generation = state.generation;
        let delivered = state.updates.iter().filter(|update| !update.is_partial);
        self.providers = delivered.map(|update| Arc::clone(&update.provider)).collect();
    }

    pub(crate) fn last_change(&self, state: &ControlPlaneState, site: &Site) -> Option<SiteChange> {
        let existing = site.routers.iter().flat_map(|router| self.of_router(router));
        // The router of a crashed container is still one of the site's.
        let removed = self.removed_routers.iter().filter(|(_, hostnames, _)| {
            hostnames.contains(&site.hostname) && !site.routers.iter().any(|it| it.is_withdrawn)
        });
        let removed = removed.map(|(name, _, record)| (ConfigObjectKind::Router, name, record));
        let all =
            removed.chain(existing).filter(|(kind, ..)| *kind != ConfigObjectKind::Middleware);
        let (kind, name, record) = all.max_by_key(|(.., record)| record.time)?;
        let source = record.source.get_or_init(|| match state.locator.locate(kind, name, "") {
            Some(location) => location.file.split(", label").next().unwrap_or_default().to_owned(),
            None => format!("{} provider", provider_of(name)),
        });
        Some(SiteChange {
            time: util::rfc3339::format(util::unix_seconds(record.time).cast_signed()),
            kind: if kind == ConfigObjectKind::Router { "router" } else { "service" },
            name: name.clone(),
            change: record.verb,
            source: source.clone(),
            headline: self.headline(state, site, record.time),
        })
    }

    /// Names a site by the hostname whose status or alert this is.
    fn headline(&self, state: &ControlPlaneState, site: &Site, time: SystemTime) -> Option<String> {
        let routers = site.routers.iter().map(|it| state.locator.configured_name(&it.name));
        let routers = HashSet::<&str>::from_iter(routers.filter_map(|it| it.strip_suffix("@file")));
        let edits =
            self.site_edits.iter().filter(|it| it.0 == time && routers.contains(&*it.1.router));
        if edits.clone().any(|(_, edit)| !edit.is_complete) {
            return None;
        }
        let clauses = Vec::from_iter(edits.flat_map(|(_, edit)| {
            let name = edit.address.public_name(&site.hostname);
            edit.phrases.iter().map(move |phrase| format!("{phrase} {name}"))
        }));
        (!clauses.is_empty()).then(|| clauses.join("; "))
    }

    /// Returns when a router, or an object that it uses, last changed.
    pub(crate) fn router_changed_at(&self, router: &IndexedRouter) -> Option<SystemTime> {
        self.of_router(router).map(|(.., record)| record.time).max()
    }

    pub(crate) fn changed_at(&self, kind: ConfigObjectKind, name: &str) -> Option<SystemTime> {
        Some(self.get(kind, name)?.time)
    }

    /// Returns `true` if a service without servers should have some, apart from failed instances.
    pub(crate) fn has_lost_servers(
        &self,
        state: &ControlPlaneState,
        kind: ConfigObjectKind,
        service: &str,
    ) -> bool {
        let (name, provider) = split_name(service);
        let update = state.updates.iter().find(|update| *update.provider == *provider);
        // DNS discovery replaces the written servers.
        let has_written_servers = update.is_some_and(|update| match kind {
            ConfigObjectKind::Service => {
                update.configuration.http.services.get(name).is_some_and(|it| has_servers(it))
            }
            _ => update.configuration.tcp.services.get(name).is_some_and(has_tcp_servers),
        });
        has_written_servers || self.emptied_services.contains(&emptied_service(kind, service))
    }

    /// Adds the services of an earlier process, unless they have servers again or are gone.
    pub(crate) fn restore_emptied(&mut self, mut services: EmptiedServices) {
        services.retain(|EmptiedService { name, is_tcp }| {
            let is_empty = match is_tcp {
                true => {
                    self.runtime.tcp_services.get(name).map(|it| !has_tcp_servers(&it.settings))
                }
                false => self.runtime.services.get(name).map(|it| !has_servers(&it.service)),
            };
            is_empty.unwrap_or_else(|| self.providers.iter().all(|it| **it != *provider_of(name)))
        });
        self.emptied_services.append(&mut services);
    }

    /// Returns `true` if an operator had drained an instance, as before a reboot.
    pub(crate) fn was_drained(&self, instance: &FailedInstance) -> bool {
        let configuration = &instance.content.configuration;
        let http = configuration.http.services.values().filter_map(|it| it.load_balancer.as_ref());
        let tcp = configuration.tcp.services.values().filter_map(|it| it.load_balancer.as_ref());
        let urls = http.flat_map(|it| &it.servers).map(|server| &server.url);
        let mut names = urls.chain(tcp.flat_map(|it| &it.servers).map(|server| &server.address));
        matches!(instance.kind, InstanceFailure::Withdrawn | InstanceFailure::Unexplained)
            && names.any(|name| self.drained_servers.iter().any(|drained| **drained == **name))
    }

    fn track_emptied<T>(
        &mut self,
        state: &ControlPlaneState,
        kind: ConfigObjectKind,
        changes: &[ObjectChange<'_, T>],
        has_servers: fn(&T) -> bool,
    ) {
        for ObjectChange { name, old, new } in changes {
            if new.is_none_or(has_servers) {
                self.emptied_services.remove(&emptied_service(kind, name));
            } else if old.is_some_and(has_servers) && gives_no_reasons(state, name) {
                self.emptied_services.insert(emptied_service(kind, name));
            }
        }
    }

    fn track_drains<T>(
        &mut self,
        changes: &[ObjectChange<'_, T>],
        servers: impl Fn(&T) -> Vec<(&Arc<str>, &Endpoint)>,
    ) {
        for change in changes {
            for (name, endpoint) in change.old.into_iter().flat_map(&servers) {
                if endpoint.overrides.admin_state() != AdminState::Ready {
                    self.drained_servers.push_front(Arc::clone(name));
                }
            }
            for (name, _) in change.new.into_iter().flat_map(&servers) {
                self.drained_servers.retain(|drained| drained != name);
            }
            self.drained_servers.truncate(DRAINED_SERVERS_MAX);
        }
    }

    fn get(&self, kind: ConfigObjectKind, name: &str) -> Option<&ChangeRecord> {
        self.changes.get(&kind)?.get(name)
    }

    fn of_router<'a>(
        &'a self,
        router: &'a IndexedRouter,
    ) -> impl Iterator<Item = (ConfigObjectKind, &'a String, &'a ChangeRecord)> {
        let used = router.dependencies.iter().map(|(kind, name)| match kind {
            ObjectKind::Services => (ConfigObjectKind::Service, name),
            _ => (ConfigObjectKind::Middleware, name),
        });
        let all = used.chain([(ConfigObjectKind::Router, &router.name)]);
        all.filter_map(|(kind, name)| Some((kind, name, self.get(kind, name)?)))
    }

    fn record<T>(
        &mut self,
        kind: ConfigObjectKind,
        changes: Vec<ObjectChange<'_, T>>,
        time: SystemTime,
    ) {
        let records = self.changes.entry(kind).or_default();
        for ObjectChange { name, old, new } in changes {
            records.remove(name);
            if new.is_some() && self.providers.iter().any(|it| **it == *provider_of(name)) {
                let verb = if old.is_some() { "changed" } else { "added" };
                records.insert(name.clone(), ChangeRecord { time, verb, source: OnceLock::new() });
            }
        }
    }
}

/// Returns `true` if a service's provider runs on this node, and cannot tell why servers have gone.
fn gives_no_reasons(state: &ControlPlaneState, service: &str) -> bool {
    let provider = provider_of(service);
    state.providers.iter().any(|it| *it.name == *provider && it.updated_at.is_some())
        && state.updates.iter().any(|it| *it.provider == *provider && it.failed_instances.is_none())
}

fn emptied_service(kind: ConfigObjectKind, name: &str) -> EmptiedService {
    EmptiedService { name: name.to_owned(), is_tcp: kind == ConfigObjectKind::TcpService }
}

fn diff<'a, T, S: PartialEq>(
    old: &'a ObjectMap<T>,
    new: &'a ObjectMap<T>,
    settings: fn(&T) -> &S,
) -> Vec<ObjectChange<'a, T>> {
    old.diff(new, |old, new| {
        std::ptr::eq(settings(old), settings(new)) || settings(old) == settings(new)
    })
}

fn has_servers(service: &Service) -> bool {
    service.load_balancer.as_ref().is_some_and(|balancer| !balancer.servers.is_empty())
}

fn has_tcp_servers(service: &TcpService) -> bool {
    service.load_balancer.as_ref().is_some_and(|balancer| !balancer.servers.is_empty())
}

const REMOVED_ROUTERS_MAX: usize = 256;
const SITE_EDITS_MAX: usize = 1024;
const DRAINED_SERVERS_MAX: usize = 256;
