//! Resolves conflicting names in labels and tags with the active objects of all providers.

use std::sync::Arc;

use provider_api::MergedProviderConfig;

use super::ControlLoop;
use crate::evaluate::resolve_conflicts;

impl ControlLoop {
    /// Returns `None` if the update has no conflicts.
    pub(super) fn resolve_conflicts(
        &self,
        update: &MergedProviderConfig,
    ) -> Option<MergedProviderConfig> {
        let providers: Vec<_> = self.updates.values().map(Arc::as_ref).collect();
        resolve_conflicts(update, &providers, &self.static_configuration, &self.built_in)
    }

    pub(super) fn resolve_active_conflicts(&mut self) {
        let resolved = self.updates.values().filter_map(|update| self.resolve_conflicts(update));
        for update in Vec::from_iter(resolved) {
            self.updates.insert(Arc::clone(&update.provider), Arc::new(update));
        }
    }
}
