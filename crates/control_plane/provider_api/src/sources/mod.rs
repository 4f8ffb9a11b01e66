//! Tracks the last known good version of each source of a provider, and merges them into one
//! configuration.

mod conflicts;
mod incremental_merge;
mod merge;
mod merged_config;
mod replica_sources;
mod replicas;
#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::collections::HashMap;
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig, RejectedObject};
use config::dynamic::{AccessRestriction, Configuration};
use config::{Cause, Diagnostic};

use self::conflicts::ExternalObjects;
use self::incremental_merge::MergeResult;
pub use self::merged_config::{MergedProviderConfig, ObjectLocations};
pub use self::replica_sources::ConflictingSources;
use crate::LastGoodSource;
use crate::provider::{ConfigFragment, DuplicateNamePolicy, UnmergedProviderConfig};

/// The state of a provider's sources, in order of precedence.
#[derive(Default)]
pub struct SourceSet {
    states: Vec<SourceState>,
    /// The cached merge result, if there are several sources.
    merge_cache: Option<MergeResult>,
}

/// The state of one source.
#[derive(Clone, Debug, PartialEq)]
struct SourceState {
    name: Arc<str>,
    /// The last known good content.
    last_good: Option<Arc<DecodedConfig>>,
    /// Objects of the previous content that are now missing because their section is invalid.
    hidden_objects: Vec<RejectedObject>,
    /// The reason why the current content is not used.
    error: Option<Diagnostic>,
}

impl SourceSet {
    /// Creates a set with the last known good versions of an earlier process.
    pub fn from_last_good(sources: &[LastGoodSource]) -> Self {
        let state = |source: &LastGoodSource| SourceState {
            name: Arc::clone(&source.name),
            last_good: Some(Arc::clone(&source.content)),
            hidden_objects: source.hidden_objects.clone(),
            error: None,
        };
        Self { states: sources.iter().map(state).collect(), merge_cache: None }
    }

    /// Merges the last known good versions of files.
    pub fn merge_last_good(&self, provider: &str) -> MergedProviderConfig {
        merge::merge(provider, &self.states, DuplicateNamePolicy::Conflict, None).update
    }

    /// Returns the last known good version of each source that has one.
    pub(crate) fn last_good(&self) -> Vec<LastGoodSource> {
        let source = |state: &SourceState| {
            Some(LastGoodSource {
                name: Arc::clone(&state.name),
                content: state.last_good.clone()?,
                hidden_objects: state.hidden_objects.clone(),
                is_stale: state.error.is_some(),
            })
        };
        self.states.iter().filter_map(source).collect()
    }

    /// Applies a delivery, and merges the last known good versions of its sources.
    pub fn merge(
        &mut self,
        provider: Arc<str>,
        delivery: UnmergedProviderConfig,
    ) -> MergedProviderConfig {
        let UnmergedProviderConfig { sources, diagnostics, duplicate_policy, .. } = delivery;
        let mut update = if duplicate_policy == DuplicateNamePolicy::Replicas {
            // A change to one source can rename the objects of others, so nothing is patched.
            self.merge_cache = None;
            self.replace_sources(sources);
            let sources = conflicts::ReplicaSources {
                states: self.states.clone(),
                service_names: delivery.service_names,
                hosts: delivery.hosts,
                silent_hosts: delivery.silent_hosts,
                stopping: delivery.stopping_sources,
            };
            Arc::new(sources).merge(&provider, ExternalObjects::UNKNOWN)
        } else {
            self.merge_incrementally(&provider, sources, duplicate_policy)
        };
        update.provider = provider;
        update.entry_points = delivery.entry_points;
        update.unseen_hosts = delivery.unseen_hosts;
        update.unloaded_files = delivery.unloaded_files;
        update.is_partial = delivery.is_partial;
        update.failed_instances = delivery.failed_instances;
        update.diagnostics.splice(0..0, diagnostics);
        update
    }

    fn merge_incrementally(
        &mut self,
        provider: &str,
        sources: Vec<ConfigFragment>,
        duplicate_policy: DuplicateNamePolicy,
    ) -> MergedProviderConfig {
        let mut merged =
            self.merge_cache.take().filter(|it| it.update.duplicate_policy == duplicate_policy);
        let mut previous = None;
        if !merged.as_mut().is_some_and(|merged| merged.try_patch(&mut self.states, &sources)) {
            self.replace_sources(sources);
            previous = merged.take().map(|merged| merged.update.locations);
        }
        let merged = merged.unwrap_or_else(|| {
            merge::merge(provider, &self.states, duplicate_policy, previous.as_ref())
        });
        if merged.should_cache() {
            self.merge_cache.insert(merged).update.clone()
        } else {
            merged.update
        }
    }

    fn replace_sources(&mut self, sources: Vec<ConfigFragment>) {
        let mut before: HashMap<Arc<str>, SourceState> =
            self.states.drain(..).map(|known| (Arc::clone(&known.name), known)).collect();
        let known = sources.into_iter().map(|source| match before.remove(&source.name) {
            Some(before) => before.updated_with(source),
            None => SourceState::new(source),
        });
        self.states.extend(known);
    }
}

/// Returns the update with the invalid values of its objects removed, or `None` if there are none.
pub fn without_invalid_objects(update: &MergedProviderConfig) -> Option<MergedProviderConfig> {
    let contents =
        update.locations.sources.iter().map(|content| (content, content.without_invalid_values()));
    let contents: Vec<_> = contents.collect();
    if contents.iter().all(|(_, mended)| mended.is_none()) {
        return None;
    }
    let source =
        |(number, (content, mended)): (usize, (&Arc<DecodedConfig>, Option<_>))| ConfigFragment {
            name: number.to_string().into(),
            content: Ok(mended.map_or_else(|| Arc::clone(content), Arc::new)),
        };
    let sources = contents.into_iter().enumerate().map(source).collect();
    let delivery = UnmergedProviderConfig {
        sources,
        duplicate_policy: update.duplicate_policy,
        ..UnmergedProviderConfig::default()
    };
    Some(SourceSet::default().merge(Arc::clone(&update.provider), delivery))
}

impl SourceState {
    fn new(source: ConfigFragment) -> Self {
        let (last_good, problem) = match source.content {
            Ok(content) => (Some(content), None),
            Err(problem) => (None, Some(problem)),
        };
        Self { name: source.name, last_good, hidden_objects: Vec::new(), error: problem }
    }

    /// Returns the objects that may be guards, if their file is empty or cannot be read.
    fn vanished_guards(&self) -> Vec<RejectedObject> {
        let has_vanished = self.error.as_ref().is_some_and(|error| {
            error.code == "empty-file"
                || matches!(error.cause(), Some(Cause::Io { path: Some(_), .. }))
        });
        let Some(content) = self.last_good.as_ref().filter(|_| has_vanished) else {
            return Vec::new();
        };
        let Configuration { http, tcp, tls, .. } = &content.configuration;
        let may_be_guard = |RejectedObject { kind, name, .. }: &RejectedObject| match kind {
            ConfigObjectKind::Middleware => {
                http.middlewares[name].access_restriction() == AccessRestriction::Known
            }
            ConfigObjectKind::TcpMiddleware => {
                tcp.middlewares[name].access_restriction() == AccessRestriction::Known
            }
            ConfigObjectKind::TlsOptions => tls.options[name].client_auth.is_required(),
            _ => false,
        };
        list_objects(&content.configuration).filter(may_be_guard).collect()
    }

    fn updated_with(self, source: ConfigFragment) -> Self {
        let mut now = Self::new(source);
        if let (Some(good), Some(before)) = (&mut now.last_good, &self.last_good)
            && !Arc::ptr_eq(good, before)
            && good == before
        {
            // Share the allocation, so that later comparisons only compare pointers.
            *good = Arc::clone(before);
        }
        match (&now.last_good, &self.last_good) {
            (Some(good), Some(before)) if has_invalid_section(good) => {
                let known =
                    self.hidden_objects.into_iter().chain(list_objects(&before.configuration));
                let kinds: Vec<ConfigObjectKind> = ConfigObjectKind::ALL
                    .into_iter()
                    .filter(|kind| !has_kind(good, *kind))
                    .collect();
                now.hidden_objects = known
                    .filter(|it| kinds.contains(&it.kind) && good.may_hide(it.kind, &it.name))
                    .collect();
                let corrected =
                    LazyCell::new(|| good.with_corrected_sections().unwrap_or_default());
                for hidden in &mut now.hidden_objects {
                    hidden.access = corrected.written_access(hidden.kind, &hidden.name);
                }
            }
            (None, Some(_)) => {
                if let Some(problem) = &mut now.error {
                    let note = "its last known good content stays active";
                    problem.hint = Some(match problem.hint.take() {
                        Some(hint) => format!("{hint}; {note}"),
                        None => note.to_owned(),
                    });
                }
                now.last_good = self.last_good;
                now.hidden_objects = self.hidden_objects;
            }
            _ => {}
        }
        now
    }
}

/// Returns `true` if a whole section is invalid, so that its objects may still be intended to
/// exist.
fn has_invalid_section(content: &DecodedConfig) -> bool {
    let mut diagnostics = content.diagnostics.iter();
    diagnostics.any(|diagnostic| diagnostic.is_error() && diagnostic.object.is_none())
}

/// Returns all objects of a configuration. One entry represents all certificates.
fn list_objects(configuration: &Configuration) -> impl Iterator<Item = RejectedObject> {
    let named = ConfigObjectKind::ALL.into_iter().flat_map(|kind| {
        let names = configuration.names(kind).into_iter();
        names.map(move |name| RejectedObject::new(kind, name))
    });
    let certificate = configuration.tls.certificates.first();
    named.chain(certificate.map(|_| RejectedObject::new(ConfigObjectKind::Certificate, "0")))
}

/// Returns `true` if the content has objects of a kind, valid or not, which shows that their
/// section could be parsed.
fn has_kind(content: &DecodedConfig, kind: ConfigObjectKind) -> bool {
    let Configuration { tls, .. } = &content.configuration;
    !content.configuration.names(kind).is_empty()
        || kind == ConfigObjectKind::Certificate && !tls.certificates.is_empty()
        || content.rejected.iter().any(|rejected| rejected.kind == kind)
}
