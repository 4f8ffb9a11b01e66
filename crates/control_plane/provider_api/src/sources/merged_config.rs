//! A provider's configuration, merged from its sources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig, RejectedObject, StrayRule};
use config::dynamic::{Configuration, HttpConfiguration, ObjectMap};
use config::{Cause, Diagnostic, SourceLocation};

use super::conflicts::{ResolvedSource, written_name};
use crate::provider::{DuplicateNamePolicy, EntryPointsByName};
use crate::{ConflictingSources, FailedInstance, LocalSources, ObjectOwners};

/// The complete configuration of one provider.
#[derive(Clone, Debug)]
pub struct MergedProviderConfig {
    /// The provider's name, the part of qualified names after `@`.
    pub provider: Arc<str>,
    /// The configuration, with unqualified names as the user wrote them.
    pub configuration: Configuration,
    /// Objects that exist but are invalid. Their last known good version stays active. A rejected
    /// certificate keeps all certificates that the list had before.
    pub rejected_objects: Vec<RejectedObject>,
    /// See [`crate::UnmergedProviderConfig::unloaded_files`].
    pub unloaded_files: Vec<crate::UnloadedFile>,
    pub locations: ObjectLocations,
    /// Diagnostics of the provider's sources. Object names are unqualified.
    pub diagnostics: Vec<Diagnostic>,
    /// Whether a source is invalid, and its last known good content is used instead.
    pub uses_last_good: bool,
    /// Whether a definition is ignored, because an earlier source defines its name differently.
    pub has_shadowed_objects: bool,
    /// Whether its servers are ephemeral, like containers, so that an address may be reused by
    /// another one.
    pub reuses_addresses: bool,
    /// The policy for objects of the same name in two sources.
    pub duplicate_policy: DuplicateNamePolicy,
    /// The services that its objects belong to. Empty unless its sources may be replicas.
    pub owners: Arc<ObjectOwners>,
    /// Set if its sources disagree on a name: see [`Self::resolve_conflicts`].
    pub conflicts: Option<ConflictingSources>,
    /// The last known containers of Docker hosts that have stopped responding.
    pub outdated_sources: Vec<Arc<DecodedConfig>>,
    /// The Docker hosts that have never responded.
    pub unseen_hosts: Vec<String>,
    /// The entry points that the provider requests.
    pub entry_points: EntryPointsByName,
    /// The sources, if they are local files.
    pub local_sources: Option<Arc<LocalSources>>,
    /// See [`crate::UnmergedProviderConfig::is_partial`].
    pub is_partial: bool,
    /// See [`crate::UnmergedProviderConfig::failed_instances`].
    pub failed_instances: Option<Vec<FailedInstance>>,
}

impl MergedProviderConfig {
    /// Creates an empty update.
    pub fn new(provider: Arc<str>) -> Self {
        Self {
            provider,
            configuration: Configuration::default(),
            rejected_objects: Vec::new(),
            unloaded_files: Vec::new(),
            locations: ObjectLocations::default(),
            diagnostics: Vec::new(),
            uses_last_good: false,
            has_shadowed_objects: false,
            reuses_addresses: false,
            duplicate_policy: DuplicateNamePolicy::Conflict,
            owners: Arc::default(),
            conflicts: None,
            unseen_hosts: Vec::new(),
            outdated_sources: Vec::new(),
            entry_points: EntryPointsByName::new(),
            local_sources: None,
            is_partial: false,
            failed_instances: None,
        }
    }

    /// Returns the diagnostics of sources that failed to load, whose objects are therefore unknown.
    pub fn source_failures(&self) -> impl Iterator<Item = &Diagnostic> {
        let of_sources = self.diagnostics.iter().filter(|it| it.object.is_none());
        of_sources.filter(|it| it.is_error() || it.code == "unreachable-provider")
    }

    /// Returns the rules that its sources have written outside any router.
    pub fn stray_rules(&self) -> impl Iterator<Item = StrayRule> {
        self.locations.sources.iter().flat_map(|source| source.stray_rules())
    }

    /// Returns `true` if a finding reports that sources define one name.
    pub(super) fn has_duplicate_names(&self) -> bool {
        self.diagnostics.iter().any(|diagnostic| diagnostic.code == "duplicate-name")
    }

    /// Returns `true` if this is a complete delivery of `provider`.
    pub fn is_delivery_of(&self, provider: &str) -> bool {
        *self.provider == *provider && !self.is_partial
    }

    /// Returns `true` if the provider still waits for the first response of a source.
    pub fn is_loading(&self) -> bool {
        self.diagnostics.iter().any(|diagnostic| matches!(diagnostic.cause(), Some(Cause::Loading)))
    }

    /// Returns `true` if `other` is equivalent, ignoring source locations.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let Configuration { http, tcp, udp, tls } = &self.configuration;
        let others = &other.configuration;
        let HttpConfiguration { routers, services, middlewares, servers_transports } = http;
        self.rejected_objects == other.rejected_objects
            && self.unloaded_files == other.unloaded_files
            && self.stray_rules().eq(other.stray_rules())
            && self.conflicts == other.conflicts
            && self.is_partial == other.is_partial
            && self.entry_points == other.entry_points
            && objects_equal(routers, &others.http.routers)
            && objects_equal(services, &others.http.services)
            && objects_equal(middlewares, &others.http.middlewares)
            && *servers_transports == others.http.servers_transports
            && (tcp, udp, tls) == (&others.tcp, &others.udp, &others.tls)
    }

    /// Returns `true` if an equivalent update also has the same locations, diagnostics and failures.
    pub fn has_same_metadata(&self, other: &Self) -> bool {
        self.diagnostics == other.diagnostics
            && self.locations == other.locations
            && self.has_shadowed_objects == other.has_shadowed_objects
            && self.failed_instances == other.failed_instances
    }
}

/// Compares objects, most of which share an allocation.
fn objects_equal<T: PartialEq>(one: &ObjectMap<Arc<T>>, other: &ObjectMap<Arc<T>>) -> bool {
    one.diff(other, |one, other| Arc::ptr_eq(one, other) || one == other).is_empty()
}

/// The source locations of an update's objects, for diagnostics that are raised later.
#[derive(Clone, Debug, Default)]
pub struct ObjectLocations {
    /// The sources as written, in order of precedence. The first that has an object provides its
    /// location.
    pub sources: Vec<Arc<DecodedConfig>>,
    /// The sources that a name conflict has changed, by their position in `sources`.
    pub edited: BTreeMap<usize, Arc<DecodedConfig>>,
    /// In the order of `configuration.tls.certificates`.
    pub certificates: Vec<Option<SourceLocation>>,
}

impl PartialEq for ObjectLocations {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |(one, other): (&Arc<DecodedConfig>, &Arc<DecodedConfig>)| {
            Arc::ptr_eq(one, other) || one == other
        };
        self.certificates == other.certificates
            && self.sources.len() == other.sources.len()
            && self.sources.iter().zip(&other.sources).all(is_same)
    }
}

impl ObjectLocations {
    /// Returns the location of an object's value, or of the object if the value is unset. `path`
    /// looks like `loadBalancer.servers[0].url`.
    pub fn find(&self, kind: ConfigObjectKind, name: &str, path: &str) -> Option<SourceLocation> {
        let source = self.source_of(kind, name)?;
        source
            .location(kind, name, path)
            .or_else(|| source.location(kind, written_name(name), path))
    }

    /// Returns the source, as written, of an object. Its name may be a generated one.
    pub fn source_of(&self, kind: ConfigObjectKind, name: &str) -> Option<&DecodedConfig> {
        let of_generated_name = || {
            let (position, _) = self.edited.iter().find(|(_, source)| {
                source.configuration.contains(kind, name)
                    || source.rejected.iter().any(|it| it.kind == kind && it.name == name)
            })?;
            self.sources.get(*position)
        };
        let written = self.sources.iter().find(|source| source.defines(kind, name));
        written.or_else(of_generated_name).map(Arc::as_ref)
    }

    /// Returns the sources with the generated names of their objects, in order of precedence.
    pub fn resolved_sources(&self) -> impl DoubleEndedIterator<Item = &Arc<DecodedConfig>> {
        let sources = self.sources.iter().enumerate();
        sources.map(|(position, written)| self.edited.get(&position).unwrap_or(written))
    }

    /// Returns the names that belong to another file than `before`, among those that several files
    /// use for objects of their own, now or then.
    pub fn names_taken_over<'a>(&'a self, before: &'a Self) -> Vec<(ConfigObjectKind, &'a str)> {
        let generated = [before, self].map(Self::files_by_generated_name);
        let names = generated.iter().flat_map(BTreeMap::keys);
        let names = names.flat_map(|&(kind, name)| [(kind, name), (kind, written_name(name))]);
        let has_passed = |&(kind, name): &(ConfigObjectKind, &'a str)| {
            let files =
                [(before, &generated[0]), (self, &generated[1])].map(|(locations, known)| {
                    let search = || locations.source_of(kind, name).map(|source| &**source.file());
                    known.get(&(kind, name)).copied().or_else(search)
                });
            matches!(files, [Some(old), Some(new)] if old != new)
        };
        BTreeSet::from_iter(names).into_iter().filter(has_passed).collect()
    }

    fn files_by_generated_name(&self) -> BTreeMap<(ConfigObjectKind, &str), &str> {
        let mut files = BTreeMap::new();
        for source in self.edited.values() {
            let valid = ConfigObjectKind::ALL.into_iter().flat_map(|kind| {
                source.configuration.names(kind).into_iter().map(move |name| (kind, name.as_str()))
            });
            let names = valid.chain(source.rejected.iter().map(|it| (it.kind, it.name.as_str())));
            let generated = names.filter(|(_, name)| written_name(name) != *name);
            files.extend(generated.map(|key| (key, &**source.file())));
        }
        files
    }

    pub(super) fn add_source(&mut self, source: &ResolvedSource<'_>) {
        if let Some(edited) = source.edited.as_ref().and_then(|state| state.last_good.clone()) {
            self.edited.insert(self.sources.len(), edited);
        }
        self.sources.extend(source.written.last_good.clone());
    }
}
