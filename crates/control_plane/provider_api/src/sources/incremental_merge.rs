//! Incremental merge: when a few of many sources change, the objects of the others are reused.

use std::collections::HashSet;
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig};

use super::SourceState;
use crate::MergedProviderConfig;
use crate::provider::ConfigFragment;

/// The merge result of all sources.
pub(super) struct MergeResult {
    /// The update, without the provider's own diagnostics.
    pub(super) update: MergedProviderConfig,
    /// Names defined by several sources, those that the resolution of their conflicts has looked
    /// up, and names of rejected objects.
    pub(super) shared_names: HashSet<(ConfigObjectKind, String)>,
    /// Whether even a source without such names can change the resolution.
    pub(super) depends_on_all_sources: bool,
}

impl MergeResult {
    /// A single source needs no merge.
    pub(super) fn should_cache(&self) -> bool {
        self.update.locations.sources.len() > 1
    }

    /// Applies the changed sources. Returns `false`, without changing anything, if a full merge is
    /// needed.
    pub(super) fn try_patch(
        &mut self,
        states: &mut [SourceState],
        sources: &[ConfigFragment],
    ) -> bool {
        let Some(changed) = self.patchable_changes(states, sources) else { return false };
        for (index, content) in changed {
            let from = &content.configuration;
            for kind in ConfigObjectKind::ALL {
                let before = &self.update.locations.sources[index].configuration;
                for name in before.changed_names(from, kind) {
                    self.update.configuration.remove(kind, name);
                    self.update.configuration.copy_object(from, kind, name);
                }
            }
            self.update.locations.sources[index] = Arc::clone(content);
            states[index].last_good = Some(Arc::clone(content));
        }
        true
    }

    /// Returns the changed sources, provided that none of their old or new names is shared with
    /// another source.
    fn patchable_changes<'s>(
        &self,
        states: &[SourceState],
        sources: &'s [ConfigFragment],
    ) -> Option<Vec<(usize, &'s Arc<DecodedConfig>)>> {
        if states.len() != sources.len() || self.update.locations.sources.len() != states.len() {
            return None;
        }
        let (mut changed, mut new_names) = (Vec::new(), HashSet::new());
        for (index, (states, source)) in states.iter().zip(sources).enumerate() {
            let (Some(before), Ok(now)) = (&states.last_good, &source.content) else { return None };
            if states.name != source.name || states.error.is_some() {
                return None;
            }
            if !Arc::ptr_eq(before, now) && before != now {
                let can_be_patched = !self.depends_on_all_sources
                    && states.hidden_objects.is_empty()
                    && is_patchable(before)
                    && is_patchable(now);
                if !can_be_patched || !self.claim_unique_names(before, now, &mut new_names) {
                    return None;
                }
                changed.push((index, now));
            }
        }
        Some(changed)
    }

    /// `new_names` holds the names that other sources gained in the same change.
    fn claim_unique_names(
        &self,
        before: &DecodedConfig,
        now: &DecodedConfig,
        new_names: &mut HashSet<(ConfigObjectKind, String)>,
    ) -> bool {
        ConfigObjectKind::ALL.into_iter().all(|kind| {
            let is_shared = |name: &String| self.shared_names.contains(&(kind, name.clone()));
            let is_free = |name: &String| {
                !self.update.configuration.contains(kind, name)
                    && !is_shared(name)
                    && new_names.insert((kind, name.clone()))
            };
            let names = before.configuration.changed_names(&now.configuration, kind).into_iter();
            (self.shared_names.is_empty()
                || !before.configuration.names(kind).into_iter().any(is_shared))
                && names.filter(|name| !before.configuration.contains(kind, name)).all(is_free)
        })
    }
}

/// Returns `true` if the content has only named objects, and no diagnostics.
fn is_patchable(content: &DecodedConfig) -> bool {
    content.diagnostics.is_empty()
        && content.rejected.is_empty()
        && content.configuration.tls.certificates.is_empty()
}
