//! Routers by hostname, with everything that they depend on. Built once per configuration.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use alerting::{ALL_SITES, CheckSettings, SiteChecks};
use config::dynamic::Router;
use config::keyword_enums::MonitoredSites;
use control::ControlPlaneState;
use control::sites::{SiteDefinition, SiteReader, is_marked_monitored};
use routing::compile::{RouterInfo, RuntimeStatus};
use routing::{provider_of, qualify};
use util::CompactSort;

use crate::configuration::ConfigurationProblems;
use crate::failed_instances::FailedInstances;
use crate::indexed_router::{IndexedRouter, NamedRouter, canonical_hostname};
use crate::site_routes::{ExampleCache, SiteRoutes};
use crate::upstream::health_checked_servers;
use crate::verdict::ObjectKind;

/// The part of the status that changes only with the configuration.
#[derive(Default)]
pub struct SiteIndex {
    /// Sorted by name.
    pub routers: Vec<Arc<IndexedRouter>>,
    /// Sorted by hostname.
    pub sites: Vec<Site>,
    pub(crate) config_problems: ConfigurationProblems,
    examples: ExampleCache,
    definitions: OnceLock<SiteReader>,
    pub(crate) failures: FailedInstances,
}

/// A hostname and its HTTP routers.
pub struct Site {
    pub hostname: String,
    /// Never empty. The main router comes first.
    pub routers: Vec<Arc<IndexedRouter>>,
    /// Whether it is checked periodically.
    pub is_monitored: bool,
    /// The operator's settings, if any.
    pub check: Option<Box<CheckSettings>>,
    pub(crate) routes: OnceLock<Box<SiteRoutes>>,
}

impl SiteIndex {
    pub(crate) fn new(
        state: &ControlPlaneState,
        checks: &SiteChecks,
        failures: FailedInstances,
    ) -> Self {
        let (runtime, config_problems) = (&*state.runtime, ConfigurationProblems::new(state));
        let mut descendants: HashMap<&String, Vec<String>> = HashMap::new();
        let rejected = rejected_routers(state);
        let all =
            runtime.routers.iter().map(|(name, info)| (name, rejected.get(name).unwrap_or(info)));
        let all =
            all.chain(failures.withdrawn_routers.iter().map(|(name, (info, _))| (name, info)));
        let lineages: Vec<_> = all.map(|it| router_and_ancestors(runtime, it)).collect();
        for lineage in &lineages {
            for (parent, _) in &lineage[1..] {
                descendants.entry(parent).or_default().push(lineage[0].0.clone());
            }
        }
        let mut by_hostname: BTreeMap<String, Vec<Arc<IndexedRouter>>> = BTreeMap::new();
        let mut routers = Vec::with_capacity(lineages.len());
        for lineage in &lineages {
            let descendants = descendants.remove(lineage[0].0).unwrap_or_default();
            let router =
                Arc::new(IndexedRouter::new(state, &config_problems, lineage, descendants));
            for hostname in &router.hostnames {
                by_hostname.entry(hostname.clone()).or_default().push(Arc::clone(&router));
            }
            routers.push(router);
        }
        routers.compact_sort_by(|one, other| one.name.cmp(&other.name));
        let sites = by_hostname.into_iter().map(|(hostname, mut routers)| {
            routers.compact_sort_by_key(|router| router.main_router_rank());
            let check = checks.get(&hostname).cloned().map(Box::new);
            let is_monitored = (check.is_some() || checks.contains_key(ALL_SITES))
                && monitored_sites(state) != MonitoredSites::None
                || routers.iter().any(|router| is_monitored(state, &router.settings));
            Site { hostname, routers, is_monitored, check, routes: OnceLock::new() }
        });
        Self {
            routers,
            sites: sites.collect(),
            config_problems,
            examples: ExampleCache::default(),
            definitions: OnceLock::new(),
            failures,
        }
    }

    /// Returns where a site's requests go. `state` is the one that the index was built from.
    pub(crate) fn routes<'a>(&self, site: &'a Site, state: &ControlPlaneState) -> &'a SiteRoutes {
        site.routes.get_or_init(|| {
            let mut routes = SiteRoutes::new(state, &site.hostname, &site.routers, &self.examples);
            if let Some(check) = &site.check {
                routes.apply(check);
            }
            Box::new(routes)
        })
    }

    /// Returns the sites of the file provider that have these routers, in that order.
    pub fn definitions(
        &self,
        routers: &[Arc<IndexedRouter>],
        state: &ControlPlaneState,
    ) -> Vec<SiteDefinition> {
        let mut found: Vec<SiteDefinition> = Vec::new();
        for router in routers.iter().filter(|it| provider_of(&it.name) == "file") {
            let reader = self.definitions.get_or_init(|| SiteReader::active(state));
            let site = reader.site_of(state.locator.configured_name(&router.name));
            found.extend(site.filter(|site| found.iter().all(|it| it.router != site.router)));
        }
        found
    }

    pub fn site(&self, hostname: &str) -> Option<&Site> {
        let hostname = canonical_hostname(hostname);
        self.sites.get(self.sites.binary_search_by(|site| site.hostname.cmp(&hostname)).ok()?)
    }

    /// Returns the canonical name of a site, `router:NAME` or `tcp:NAME`, if that can raise alerts.
    pub fn alert_subject(&self, state: &ControlPlaneState, name: &str) -> Option<String> {
        match name.split_once(':') {
            Some(("router", router)) => self.router(router)?.alert_subject(),
            Some(("tcp", service)) => {
                let exists = state.runtime.tcp_services.contains_key(service)
                    || self.failures.withdrawn_tcp_services.contains(service);
                exists.then(|| name.to_owned())
            }
            _ => Some(self.site(name)?.hostname.clone()),
        }
    }

    /// Returns `true` if the subject of an alert has lost something that its owner cannot remove.
    pub fn is_gone(&self, subject: &str) -> bool {
        let routers = match subject.split_once(':') {
            Some(("tcp", name)) => {
                let mut instances = self.failures.by_tcp_service.get(name).into_iter().flatten();
                return instances.any(|it| it.gone_since.is_some());
            }
            Some(("router", name)) => self.router(name).map(std::slice::from_ref),
            _ => self.site(subject).map(|site| &site.routers[..]),
        };
        let mut instances =
            routers.into_iter().flatten().flat_map(|it| self.failures.of_router(it));
        instances.any(|it| it.gone_since.is_some())
    }

    pub fn router(&self, name: &str) -> Option<&Arc<IndexedRouter>> {
        self.routers.get(self.routers.binary_search_by(|it| it.name.as_str().cmp(name)).ok()?)
    }

    /// Returns the routers whose requests may reach each object of a kind, by the object's name.
    pub fn routers_by_object(&self, kind: ObjectKind) -> HashMap<&str, Vec<&IndexedRouter>> {
        let mut users: HashMap<&str, Vec<&IndexedRouter>> = HashMap::new();
        for router in &self.routers {
            for (_, name) in router.dependencies.iter().filter(|(of, _)| *of == kind) {
                users.entry(name).or_default().push(router);
            }
        }
        users
    }
}

impl Site {
    pub fn has_health_check(&self) -> bool {
        self.routers.iter().any(|router| health_checked_servers(router).next().is_some())
    }

    /// Returns the router that most likely serves the home page.
    pub fn main_router(&self) -> &IndexedRouter {
        &self.routers[0]
    }

    /// Returns the routers whose traffic adds up to the site's. A parent's includes its children's.
    pub fn outermost_routers(&self) -> impl Iterator<Item = &Arc<IndexedRouter>> {
        self.routers.iter().filter(|it| it.parent_hostnames.binary_search(&self.hostname).is_err())
    }
}

/// Returns `true` if a router's sites are checked periodically.
pub(crate) fn is_monitored(state: &ControlPlaneState, router: &Router) -> bool {
    match monitored_sites(state) {
        MonitoredSites::All => true,
        MonitoredSites::None => false,
        MonitoredSites::Marked => is_marked_monitored(router),
    }
}

pub(crate) fn has_monitored_site(state: &ControlPlaneState) -> bool {
    state.runtime.routers.values().any(|info| is_monitored(state, &info.router))
}

pub(crate) fn monitored_sites(state: &ControlPlaneState) -> MonitoredSites {
    state.static_configuration.site_checks.sites.known().unwrap_or(MonitoredSites::Marked)
}

/// Returns the valid part of routers that never parsed. The runtime lists them without a rule, so
/// a typo would otherwise hide their site.
fn rejected_routers(state: &ControlPlaneState) -> HashMap<String, RouterInfo> {
    let mut found = HashMap::new();
    for update in state.updates.iter() {
        let parts =
            update.rejected_objects.iter().filter_map(|rejected| rejected.valid_part.as_ref());
        for (name, router) in parts.flat_map(|part| &part.http.routers) {
            let name = format!("{name}@{}", update.provider);
            if state.runtime.routers.get(&name).is_some_and(|info| info.router.rule.is_empty()) {
                let router = Arc::clone(router);
                found.insert(name, RouterInfo { router, ..RouterInfo::default() });
            }
        }
    }
    found
}

/// Returns a router, followed by its ancestors.
fn router_and_ancestors<'a>(
    runtime: &'a RuntimeStatus,
    router: NamedRouter<'a>,
) -> Vec<NamedRouter<'a>> {
    let (mut lineage, mut seen, mut next) = (vec![router], HashSet::new(), 0);
    while let Some(&(name, info)) = lineage.get(next) {
        let parents = info.router.parent_refs.iter();
        let parents = parents.filter_map(|it| runtime.routers.get_key_value(&*qualify(it, name)));
        lineage.extend(parents.filter(|(parent, _)| *parent != router.0 && seen.insert(*parent)));
        next += 1;
    }
    lineage
}
