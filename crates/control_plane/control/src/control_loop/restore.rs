//! Starts the control loop from the stored last known good configuration.

use std::sync::Arc;

use provider_api::{Provider, ProviderSupervisor};

use super::{ControlLoop, ControlPlaneSettings};
use crate::evaluate::EvaluatedConfig;

impl ControlLoop {
    /// Loads what is stored for the provider of local files. Must precede the first settings.
    pub(super) async fn restore_last_good(&mut self, settings: ControlPlaneSettings) {
        let ControlPlaneSettings { static_configuration, providers, last_good, .. } = settings;
        let local = providers.into_iter().find(|provider| provider.local_root().is_some());
        let Some((store, provider)) = last_good.zip(local) else { return };
        let load = move || store.load(&static_configuration, &*provider);
        let restored = tasks::spawn_blocking(load).await.ok().flatten().unwrap_or_default();
        self.restored_sources = restored.sources;
        self.restored_objects = restored.objects.map(Arc::new);
    }

    pub(super) fn start_provider(&mut self, provider: Arc<dyn Provider>) -> ProviderSupervisor {
        let restored = provider.local_root().map(|_| std::mem::take(&mut self.restored_sources));
        ProviderSupervisor::start_restored(
            provider,
            Arc::clone(&self.update_notify),
            restored.unwrap_or_default(),
        )
    }

    /// Drops the restored objects that an evaluation has superseded.
    pub(super) fn prune_restored(&mut self, evaluated: &EvaluatedConfig) {
        let provider = self.restored_objects.as_ref().map(|restored| restored.provider());
        let Some(update) = provider.and_then(|provider| self.updates.get(provider)) else { return };
        let is_incomplete = self.providers.iter().any(|it| it.status().updated_at.is_none());
        let restored = self.restored_objects.take().filter(|_| is_incomplete);
        let remaining = restored.and_then(|it| Arc::unwrap_or_clone(it).prune(evaluated, update));
        self.restored_objects = remaining.map(Arc::new);
    }
}
