//! The readiness rule, which `/ping` and the hooks share.
//!
//! A starting node is ready once it has a site to serve, or once every provider has delivered.
//! In a cluster, it must also serve the sites that its ready peers have from shared catalogs.
//! Orchestrators replace working nodes as soon as new ones are ready. A node stays ready, because a
//! provider that fails later keeps its last configuration.
// Traefik: is ready before its providers have delivered.

use std::sync::Arc;

use routing::compile::RuntimeStatus;
use routing::provider_of;
use tokio::sync::SetOnce;

use crate::aggregate::INTERNAL_PROVIDER;
use crate::router_summary::{RouterSummary, is_kubernetes};

/// Whether this node has become ready. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Readiness(Arc<SetOnce<()>>);

impl Readiness {
    /// Takes no lock.
    pub fn is_ready(&self) -> bool {
        self.0.initialized()
    }

    /// Marks the node as ready. This cannot be undone.
    pub fn set_ready(&self) {
        let _ = self.0.set(());
    }

    /// Waits until the node is ready.
    pub async fn wait(&self) {
        self.0.wait().await;
    }
}

/// Returns `true` if a router serves anything but an internal service. `silent` names the providers
/// that have sent nothing. The Kubernetes providers count as one, because they read one cluster.
pub(crate) fn has_user_router(runtime: &RuntimeStatus, silent: &[&str]) -> bool {
    let awaits_cluster = silent.iter().any(|provider| is_kubernetes(provider));
    RouterSummary::iter_all(runtime).any(|router| {
        let is_site =
            !router.service.is_empty() && provider_of(router.service) != INTERNAL_PROVIDER;
        let is_partial = awaits_cluster && is_kubernetes(provider_of(router.name));
        is_site && router.is_served() && !is_partial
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
