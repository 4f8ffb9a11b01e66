//! Finds the removed containers whose sites no one has used, such as the failed preview of a CI job.
//!
//! Their failure raises no alert. That needs proof, so all that this node cannot see counts as use.

use std::collections::HashSet;
use std::sync::Arc;

use config::dynamic::Configuration;
use control::ControlPlaneState;
use provider_api::FailedInstance;
use routing::compile::RouterInfo;
use telemetry::visits::UsedSites;

use crate::indexed_router::hostnames;
use crate::site_index::is_monitored;

/// The providers that have delivered all their sources.
#[derive(Default)]
pub(crate) struct CompleteProviders(HashSet<Arc<str>>);

impl CompleteProviders {
    /// Counts the sites of a first delivery as used, because an earlier process may have served them.
    pub(crate) fn update(&mut self, state: &ControlPlaneState, used: &UsedSites) {
        for update in state.updates.iter() {
            let Some(failed) = &update.failed_instances else { continue };
            if self.0.contains(&update.provider) {
                continue;
            }
            let of_failed = failed.iter().map(|instance| &instance.content.configuration);
            for objects in of_failed.chain([&update.configuration]) {
                site_names(objects).0.iter().for_each(|name| used.insert(name));
            }
            if !update.is_partial && update.unseen_hosts.is_empty() {
                self.0.insert(Arc::clone(&update.provider));
            }
        }
    }
}

/// Returns the names of a removed instance's sites, if none has had a request, connection or check.
pub(crate) fn find_unused_sites(
    used: &UsedSites,
    state: &ControlPlaneState,
    instance: &FailedInstance,
) -> Option<Vec<String>> {
    instance.gone_since?;
    let objects = &instance.content.configuration;
    let (names, are_all) = site_names(objects);
    let other_nodes_may_serve = state.static_configuration.cluster.is_some();
    let may_be_used = !are_all
        || other_nodes_may_serve
        || is_checked(state, objects)
        || names.iter().any(|name| used.may_contain(name));
    (!may_be_used).then_some(names)
}

/// Returns the hostnames, and whether each client would count toward one of them. A TCP router has
/// its entry points instead, because nothing else shows a connection that misses it.
fn site_names(objects: &Configuration) -> (Vec<String>, bool) {
    let mut names = Vec::new();
    let mut are_all = objects.udp.routers.is_empty();
    for (name, router) in &objects.http.routers {
        let info = RouterInfo { router: router.clone(), ..RouterInfo::default() };
        let (own, is_bound_to_them) = hostnames(&[(name, &info)]);
        are_all &= is_bound_to_them && own.iter().all(|hostname| !hostname.contains('*'));
        names.extend(own);
    }
    for router in objects.tcp.routers.values() {
        are_all &= !router.entry_points.is_empty();
        names.extend(router.entry_points.iter().cloned());
    }
    (names, are_all)
}

/// Returns `true` if the configuration asks for site checks or health checks.
fn is_checked(state: &ControlPlaneState, objects: &Configuration) -> bool {
    let mut http = objects.http.services.values().flat_map(|it| &it.load_balancer);
    let mut tcp = objects.tcp.services.values().flat_map(|it| &it.load_balancer);
    objects.http.routers.values().any(|router| is_monitored(state, router))
        || http.any(|balancer| balancer.health_check.is_some())
        || tcp.any(|balancer| balancer.health_check.is_some())
}
