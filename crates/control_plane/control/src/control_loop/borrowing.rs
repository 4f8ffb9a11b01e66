//! Serves the cluster's copy of a shared catalog until this node's provider for it first delivers.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::TlsOptions;
use provider_api::MergedProviderConfig;

use super::ControlLoop;
use crate::ExportedProviderConfig;
use crate::aggregate::DEFAULT_TLS_NAME;
use crate::remote_configuration::SHARED_PROVIDER;

/// What the ready peers of a starting control node have from shared catalogs.
#[derive(Default)]
pub struct PeerCatalogs {
    /// The providers whose sites a ready peer serves.
    pub served: BTreeSet<String>,
    /// The providers that can be borrowed, and the one that carries the default TLS settings.
    pub configs: Vec<ExportedProviderConfig>,
}

impl ControlLoop {
    /// Gives each provider that has not delivered the cluster's copy, if there is one.
    pub(super) fn borrow_catalogs(&mut self) {
        let Some(catalogs) = self.peer_catalogs.as_ref().map(|all| Arc::clone(&all.borrow()))
        else {
            return;
        };
        let statuses = self.providers.iter().map(|provider| provider.status());
        let silent = statuses.filter(|status| status.updated_at.is_none());
        let silent: BTreeSet<&str> = silent.map(|status| &*status.name).collect();
        let (shared, copies): (Vec<_>, Vec<_>) =
            catalogs.configs.iter().partition(|copy| copy.provider == SHARED_PROVIDER);
        let copies = copies.into_iter().filter(|copy| silent.contains(copy.provider.as_str()));
        self.borrowed_configs = Arc::new(copies.cloned().collect());
        for copy in self.borrowed_configs.iter() {
            if self.updates.remove(copy.provider.as_str()).is_none_or(|own| own.is_partial) {
                tracing::info!(
                    provider = copy.provider,
                    "serving the cluster's copy of its routes until the provider delivers"
                );
            }
        }
        for copy in self.borrowed_configs.iter() {
            let mut update = copy.to_update();
            if let Some(shared) = shared.first() {
                self.add_default_tls(&mut update, shared.to_update());
            }
            self.updates.insert(Arc::clone(&update.provider), Arc::new(update));
        }
    }

    pub(super) fn is_borrowed(&self, provider: &str) -> bool {
        self.borrowed_configs.iter().any(|copy| copy.provider == provider)
    }

    /// Adds the cluster's default TLS settings unless a provider defines them here. They may come
    /// from the catalog, and require client certificates.
    fn add_default_tls(&self, update: &mut MergedProviderConfig, mut shared: MergedProviderConfig) {
        let is_defined = |kind: ConfigObjectKind| {
            self.updates.values().any(|own| {
                let mut rejected = own.rejected_objects.iter();
                own.configuration.contains(kind, DEFAULT_TLS_NAME)
                    || rejected.any(|object| object.kind == kind && object.name == DEFAULT_TLS_NAME)
            })
        };
        shared.rejected_objects.retain(|object| !is_defined(object.kind));
        update.rejected_objects.append(&mut shared.rejected_objects);
        let mut defaults = shared.configuration.tls;
        if !is_defined(ConfigObjectKind::TlsOptions) {
            defaults.options.retain(|_, options| *options != TlsOptions::default());
            update.configuration.tls.options.append(&mut defaults.options);
        }
        if !is_defined(ConfigObjectKind::TlsStore) {
            update.configuration.tls.stores.append(&mut defaults.stores);
        }
    }
}
