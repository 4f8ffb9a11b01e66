//! The readiness rule, which `/ping` and the hooks share.
//!
//! A starting node is ready once it has a site to serve, or once every provider has delivered.
//! In a cluster, it must also serve the sites that its ready peers have from shared catalogs.
//! It then waits for the first attempt of its address lists, and until they leave it a site.
//! Orchestrators replace working nodes as soon as new ones are ready. A node stays ready, because a
//! provider that fails later keeps its last configuration.
// Traefik: is ready before its providers have delivered.

use std::sync::Arc;
use std::time::Instant;

use config::decode_dynamic::ConfigObjectKind;
use config::static_config::StaticConfiguration;
use routing::compile::RuntimeStatus;
use routing::provider_of;
use tokio::sync::SetOnce;

use crate::address_lists::{
    AddressListRefresher, FIRST_ATTEMPT_TIMEOUT, find_missing_list, find_missing_tcp_list,
    is_reachable, lists_in_use,
};
use crate::aggregate::INTERNAL_PROVIDER;
use crate::evaluate::EvaluatedConfig;
use crate::router_summary::{RouterSummary, is_kubernetes};

/// Whether this node has become ready. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Readiness(Arc<Stages>);

#[derive(Debug, Default)]
struct Stages {
    configured: SetOnce<()>,
    ready: SetOnce<()>,
}

impl Readiness {
    /// Takes no lock.
    pub fn is_ready(&self) -> bool {
        self.0.ready.initialized()
    }

    /// Marks the node as ready. This cannot be undone.
    pub fn set_ready(&self) {
        self.set_configured();
        let _ = self.0.ready.set(());
    }

    /// Waits until the node is ready.
    pub async fn wait(&self) {
        self.0.ready.wait().await;
    }

    /// Returns `true` if it is ready apart from its address lists. Alerts and other nodes must not
    /// wait for those.
    pub fn is_configured(&self) -> bool {
        self.0.configured.initialized()
    }

    pub async fn wait_until_configured(&self) {
        self.0.configured.wait().await;
    }

    pub(crate) fn set_configured(&self) {
        let _ = self.0.configured.set(());
    }
}

/// A starting node's wait for its address lists.
pub(crate) struct ListWait {
    /// Until when it waits for their first attempt.
    pub(crate) deadline: Option<Instant>,
    blocking_list: Option<String>,
}

impl ListWait {
    pub(crate) fn new(now: Instant) -> Self {
        Self { deadline: Some(now + FIRST_ATTEMPT_TIMEOUT), blocking_list: None }
    }

    pub(crate) fn is_over(
        &mut self,
        settings: &StaticConfiguration,
        evaluated: &EvaluatedConfig,
        lists: &AddressListRefresher,
    ) -> bool {
        if self.deadline.is_some() && lists.is_loading_any(&lists_in_use(settings, evaluated)) {
            return false;
        }
        let Some(list) = find_blocking_list(settings, evaluated) else {
            self.deadline = None;
            return true;
        };
        if self.blocking_list.replace(list.clone()).as_ref() != Some(&list) {
            tracing::warn!("not ready: no site to serve without address list {list:?}");
        }
        false
    }
}

/// Returns `true` if a router serves anything but an internal service. `silent` names the providers
/// that have sent nothing. The Kubernetes providers count as one, because they read one cluster.
pub(crate) fn has_user_router(runtime: &RuntimeStatus, silent: &[&str]) -> bool {
    let awaits_cluster = silent.iter().any(|provider| is_kubernetes(provider));
    user_routers(runtime).any(|router| !(awaits_cluster && is_kubernetes(provider_of(router.name))))
}

/// Returns a missing address list, if such lists close all of the node's sites.
fn find_blocking_list(
    settings: &StaticConfiguration,
    evaluated: &EvaluatedConfig,
) -> Option<String> {
    let mut list = None;
    for router in user_routers(&evaluated.runtime) {
        list = Some(match router.kind {
            ConfigObjectKind::Router if !is_reachable(settings, evaluated, router.name) => {
                continue;
            }
            ConfigObjectKind::Router => find_missing_list(settings, evaluated, router.name)?,
            ConfigObjectKind::TcpRouter => find_missing_tcp_list(evaluated, router.name)?,
            _ => return None,
        });
    }
    list
}

fn user_routers(runtime: &RuntimeStatus) -> impl Iterator<Item = RouterSummary<'_>> {
    RouterSummary::iter_all(runtime).filter(|router| {
        !router.service.is_empty()
            && provider_of(router.service) != INTERNAL_PROVIDER
            && router.is_served()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evaluate;
    use crate::testing::{built_in_services, parse_static_config, provider_update};

    #[track_caller]
    fn check(provider: &str, service: &str, silent: &str, expected: bool) {
        let settings = parse_static_config("{entryPoints: {web: {address: ':80'}}, ping: {}}");
        let text = format!(
            "http: {{routers: {{r: {{rule: 'Path(`/`)', service: '{service}'}}}}, services: \
             {{s: {{answer: {{status: 200}}}}, not-served: {{answer: {{status: 404}}}}}}}}"
        );
        let evaluated =
            evaluate(&settings, &[provider_update(provider, &text)], &built_in_services());
        assert_eq!(has_user_router(&evaluated.runtime, &[silent]), expected);
    }

    #[test]
    fn internal_and_broken_routers_do_not_make_proxy_ready() {
        check("file", "s", "nomad", true);
        check("file", "ping@internal", "nomad", false);
        check("file", "noop@internal", "nomad", false);
        check("file", "s@nomad", "nomad", false);
        check("kubernetes", "not-served", "nomad", false);
    }

    #[test]
    fn readiness_treats_kubernetes_ingress_and_crd_as_one_provider() {
        check("kubernetes", "s", "kubernetescrd", false);
        check("kubernetes", "s", "nomad", true);
        check("file", "s", "kubernetescrd", true);
    }
}
