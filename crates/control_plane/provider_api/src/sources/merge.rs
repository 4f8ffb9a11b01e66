//! Merges the objects of all sources into one update.

use std::collections::HashSet;
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::{ConfigObjectKind, DecodedConfig, RejectedObject};
use config::dynamic::Configuration;

use super::SourceState;
use super::conflicts::{ResolvedSource, resolve_files};
use super::incremental_merge::MergeResult;
use super::replicas::add_servers;
use crate::provider::DuplicateNamePolicy;
use crate::{MergedProviderConfig, ObjectLocations};

/// Merges sources that are no replicas, in order of precedence. `previous` belongs to the last merge.
pub(super) fn merge(
    provider: &str,
    states: &[SourceState],
    duplicate_policy: DuplicateNamePolicy,
    previous: Option<&ObjectLocations>,
) -> MergeResult {
    // Most files have no conflicts, and need no index of their names.
    if previous.is_none_or(|previous| previous.edited.is_empty()) {
        let unchanged = Vec::from_iter(states.iter().map(ResolvedSource::unchanged));
        let merged = merge_resolved(&unchanged, duplicate_policy);
        // The guards of a file that has vanished yield their names without a finding.
        let may_conflict = merged.update.has_duplicate_names() || merged.update.uses_last_good;
        if duplicate_policy != DuplicateNamePolicy::Conflict || !may_conflict {
            return merged;
        }
    }
    let (mut sources, consulted_names) = resolve_files(provider, states);
    // Equal objects share their allocation, so that the control plane skips them.
    let loaded = sources.iter_mut().filter(|source| source.written.last_good.is_some());
    for (position, source) in loaded.enumerate() {
        if let Some(now) = source.edited.as_mut().and_then(|state| state.last_good.as_mut())
            && let Some(before) = previous.and_then(|previous| previous.edited.get(&position))
            && *now == *before
        {
            *now = Arc::clone(before);
        }
    }
    let mut merged = merge_resolved(&sources, duplicate_policy);
    merged.depends_on_all_sources = consulted_names.is_none();
    merged.shared_names.extend(consulted_names.into_iter().flatten());
    merged
}

/// Merges sources in order of precedence. The first definition of a name wins.
pub(super) fn merge_resolved(
    sources: &[ResolvedSource<'_>],
    duplicate_policy: DuplicateNamePolicy,
) -> MergeResult {
    let reuses_addresses = duplicate_policy != DuplicateNamePolicy::Conflict;
    let update = MergedProviderConfig {
        reuses_addresses,
        duplicate_policy,
        ..MergedProviderConfig::new("".into())
    };
    let (rejected_objects, shared_names) = (HashSet::new(), HashSet::new());
    let mut merging = SourceMerger { update, rejected_objects, shared_names, duplicate_policy };
    let mut vanished = Vec::new();
    for resolved in sources {
        let source = resolved.state();
        let mut guards = source.vanished_guards();
        guards.retain(|guard| !merging.is_name_taken(guard.kind, &guard.name));
        merging.add_source(source);
        merging.update.locations.add_source(resolved);
        for guard in guards {
            merging.update.configuration.remove(guard.kind, &guard.name);
            vanished.push(guard);
        }
    }
    // They count as deleted, unless they have moved to another source.
    vanished.retain(|guard| !merging.is_name_taken(guard.kind, &guard.name));
    merging.update.rejected_objects.extend(vanished);
    MergeResult {
        update: merging.update,
        shared_names: merging.shared_names,
        depends_on_all_sources: false,
    }
}

struct SourceMerger<'a> {
    /// The result so far.
    update: MergedProviderConfig,
    /// The objects rejected so far.
    rejected_objects: HashSet<(ConfigObjectKind, &'a str)>,
    shared_names: HashSet<(ConfigObjectKind, String)>,
    duplicate_policy: DuplicateNamePolicy,
}

impl<'a> SourceMerger<'a> {
    fn add_source(&mut self, source: &'a SourceState) {
        self.update.diagnostics.extend(source.error.clone());
        let Some(content) = &source.last_good else { return };
        self.update.uses_last_good |= source.error.is_some();
        self.update.diagnostics.extend(content.diagnostics.iter().cloned());
        for rejected in content.rejected.iter().chain(&source.hidden_objects) {
            self.add_rejected(rejected, content);
        }
        // Certificates have no names, so all of them are kept.
        let certificates = &content.configuration.tls.certificates;
        if self.update.locations.sources.is_empty() && self.rejected_objects.is_empty() {
            // Fast path for the common case of a single source.
            self.update.configuration = content.configuration.clone();
        } else {
            self.add_objects(content);
            self.update.configuration.tls.certificates.extend_from_slice(certificates);
        }
        let places = content.certificate_locations().into_iter().map(Some);
        let places = places.chain(std::iter::repeat(None)).take(certificates.len());
        self.update.locations.certificates.extend(places);
    }

    fn add_rejected(&mut self, rejected: &'a RejectedObject, content: &DecodedConfig) {
        let RejectedObject { kind, name, .. } = rejected;
        if *kind != ConfigObjectKind::Certificate {
            self.shared_names.insert((*kind, name.clone()));
            if self.is_name_taken(*kind, name) {
                if self.duplicate_policy == DuplicateNamePolicy::Conflict {
                    self.report_conflict(*kind, name, content);
                }
                return;
            }
            self.rejected_objects.insert((*kind, name));
        }
        self.update.rejected_objects.push(rejected.clone());
    }

    fn add_objects(&mut self, content: &DecodedConfig) {
        let from = &content.configuration;
        for kind in ConfigObjectKind::ALL {
            for name in from.names(kind) {
                if !self.is_name_taken(kind, name) {
                    self.update.configuration.copy_object(from, kind, name);
                    continue;
                }
                self.shared_names.insert((kind, name.clone()));
                if !self.try_merge_duplicate(kind, name, from) {
                    self.report_conflict(kind, name, content);
                }
            }
        }
    }

    /// Returns `true` if an earlier source has an object with this name, valid or not.
    fn is_name_taken(&self, kind: ConfigObjectKind, name: &str) -> bool {
        self.rejected_objects.contains(&(kind, name))
            || self.update.configuration.contains(kind, name)
    }

    /// Returns `true` if the object duplicates an existing one or is its replica. A replica's
    /// servers are merged in.
    fn try_merge_duplicate(
        &mut self,
        kind: ConfigObjectKind,
        name: &str,
        from: &Configuration,
    ) -> bool {
        let into = &mut self.update.configuration;
        match self.duplicate_policy {
            DuplicateNamePolicy::Conflict => false,
            DuplicateNamePolicy::Equals => into.has_equal_object(from, kind, name),
            DuplicateNamePolicy::Replicas => {
                into.has_equal_object(from, kind, name) || add_servers(into, from, kind, name)
            }
        }
    }

    /// Reports that an earlier source already defines a name.
    fn report_conflict(&mut self, kind: ConfigObjectKind, name: &str, content: &DecodedConfig) {
        self.update.has_shadowed_objects |=
            !self.update.configuration.has_equal_object(&content.configuration, kind, name);
        let elsewhere = match self.update.locations.find(kind, name, "") {
            Some(place) => format!("is already defined at {place}; this definition is ignored"),
            None => "is already defined elsewhere; this definition is ignored".to_owned(),
        };
        let diagnostic = Diagnostic::warning("duplicate-name", elsewhere)
            .with_object((kind, &name))
            .with_location(content.location(kind, name, ""));
        self.update.diagnostics.push(diagnostic);
    }
}
