//! Keeps a container or a file from inheriting the last known good version of an unrelated one's object.
//!
//! Last known good versions are found by name. If a name passes to another service whose definition
//! is broken, a rollback would serve that service with the first one's servers or access control.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use provider_api::{DuplicateNamePolicy, MergedProviderConfig, ObjectLocations, ServiceIdentity};
use routing::provider_of;

use super::RestoredObjects;
use super::last_good::transitive_dependencies;
use crate::aggregate::{MergedConfig, ObjectId};

/// The services that own the objects from labels and tags, and the files that own theirs.
#[derive(Default)]
pub(super) struct Ownership {
    owners: HashMap<ObjectId, Option<Arc<ServiceIdentity>>>,
    /// By provider.
    files: HashMap<Arc<str>, ObjectLocations>,
    /// The objects that have passed to another service or file, and have not worked since.
    pub(super) reassigned: BTreeSet<ObjectId>,
}

impl Ownership {
    /// Returns the ownership in the next configuration.
    pub(super) fn next(
        &self,
        updates: &[&MergedProviderConfig],
        restored: Option<&RestoredObjects>,
    ) -> Self {
        let mut next = Self::default();
        for update in updates {
            if update.duplicate_policy == DuplicateNamePolicy::Conflict {
                let stored = restored.filter(|it| it.provider() == &*update.provider);
                let before = self.files.get(&update.provider).or(stored.map(|it| &it.locations));
                next.add_files(update, before, &self.reassigned);
            }
            for ((kind, name), owner) in update.owners.iter() {
                let id = ObjectId::for_provider(*kind, name, &update.provider);
                let has_changed = match (self.owners.get(&id), owner) {
                    (Some(Some(before)), Some(now)) => !before.is_same_service(now),
                    (Some(None), Some(_)) => true,
                    // The object is new, or is the denial for an ambiguous name, which is valid.
                    (None, _) | (_, None) => false,
                };
                if has_changed || self.reassigned.contains(&id) {
                    next.reassigned.insert(id.clone());
                }
                next.owners.insert(id, owner.clone());
            }
        }
        next
    }

    /// An object that merely moves to another file, or is overridden, keeps its earlier version.
    fn add_files(
        &mut self,
        update: &MergedProviderConfig,
        before: Option<&ObjectLocations>,
        reassigned: &BTreeSet<ObjectId>,
    ) {
        let passed = before.map(|it| update.locations.names_taken_over(it)).unwrap_or_default();
        let passed = passed
            .into_iter()
            .map(|(kind, name)| ObjectId::for_provider(kind, name, &update.provider));
        let earlier = reassigned.iter().filter(|id| provider_of(&id.name) == &*update.provider);
        self.reassigned.extend(passed.chain(earlier.cloned()));
        self.files.insert(Arc::clone(&update.provider), update.locations.clone());
    }

    /// Records the result of an evaluation. A deleted object that is still active keeps its owner.
    pub(super) fn settle(
        &mut self,
        previous: &Self,
        broken: &BTreeSet<ObjectId>,
        rolled_back: &BTreeSet<ObjectId>,
        merged: &MergedConfig,
    ) {
        self.reassigned.retain(|id| broken.contains(id) || merged.unparsable.contains(id));
        for (id, owner) in rolled_back.iter().filter_map(|id| previous.owners.get_key_value(id)) {
            self.owners.entry(id.clone()).or_insert_with(|| owner.clone());
        }
    }

    /// Returns `true` if the object or one of its dependencies is reassigned.
    pub(super) fn affects(&self, id: &ObjectId, merged: &MergedConfig) -> bool {
        !self.reassigned.is_empty()
            && (self.reassigned.contains(id)
                || !self.reassigned.is_disjoint(&transitive_dependencies(id, merged)))
    }
}
