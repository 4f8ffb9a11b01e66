//! Kubernetes providers: dynamic configuration from cluster resources.
//!
//! [`api`] maintains a watch cache for every resource kind that a provider needs, shared by all
//! providers of one API server. Each provider has its own [`object_store::ClusterState`] and a
//! [`translator::Translator`], which translates resources into routers one unit at a time. During
//! translation, [`object_store::ClusterView`] records which objects a unit reads, so that only
//! units that depend on a changed object are translated again.
//!
//! Start at `reconcile.rs`, the loop that all providers share.
//!
//! - Watches and caches: `api/`, `object_store/`
//! - Resources to routers: `translator.rs`; Services without servers: `shortages.rs`
//! - Ingress, ingress-nginx, Traefik's CRDs, Gateway API: `ingress/`, `nginx/`, `crd/`, `gateway/`
//! - What keeps namespaces apart: `reference_policy/`, `object_store/name_collisions.rs`, and the
//!   claim on each router (`docs/route-order.md`)
//! - Guards that a provider cannot apply: `guard_annotations.rs`; what a closed route reports: `closed_hint.rs`
//! - Writes to the API server: `status.rs`, `managed_objects.rs`
//! - Without an API server: `manifests.rs` for `ferrovia check`, `in_memory.rs` for tests

mod api;
mod closed_hint;
mod crd;
mod gateway;
mod guard_annotations;
mod in_memory;
mod ingress;
mod managed_objects;
mod manifests;
mod names;
mod nginx;
mod nginx_configmap_hints;
mod object_store;
mod published_addresses;
mod reconcile;
mod reference_policy;
mod shortages;
mod status;
mod status_conditions;
mod translator;

use std::sync::Arc;

use ::provider_api::Provider;
use config::static_config::StaticConfiguration;

use self::api::InformerRegistry;
use self::in_memory::KubernetesProvider;
pub use self::in_memory::{InMemoryCluster, InMemoryProviders};
pub use self::manifests::Manifests;

/// Creates the providers enabled in the static configuration. Providers of the same API server
/// share their watches.
pub fn providers_from_config(configuration: &StaticConfiguration) -> Vec<Arc<dyn Provider>> {
    upcast(build_providers(configuration, InformerRegistry::default()))
}

fn upcast(providers: Vec<Arc<dyn KubernetesProvider>>) -> Vec<Arc<dyn Provider>> {
    providers.into_iter().map(|provider| provider as Arc<dyn Provider>).collect()
}

fn build_providers(
    configuration: &StaticConfiguration,
    informers: InformerRegistry,
) -> Vec<Arc<dyn KubernetesProvider>> {
    let informers = Arc::new(informers);
    let mut providers: Vec<Arc<dyn KubernetesProvider>> = Vec::new();
    let sections = &configuration.providers;
    if let Some(settings) = &sections.kubernetes_ingress {
        providers.push(Arc::new(ingress::new_provider(
            settings,
            sections.kubernetes_crd.as_ref(),
            &informers,
        )));
    }
    if let Some(settings) = &sections.kubernetes_crd {
        providers.push(Arc::new(crd::new_provider(settings, &informers)));
    }
    if let Some(settings) = &sections.kubernetes_gateway {
        providers.push(Arc::new(gateway::new_provider(configuration, settings, &informers)));
    }
    if let Some(settings) = &sections.kubernetes_ingress_nginx {
        providers.push(Arc::new(nginx::new_provider(settings, configuration, &informers)));
    }
    providers
}
