//! Runs the providers' translation without an API server, a thread or a clock.

use std::sync::Arc;

use config::static_config::StaticConfiguration;
use provider_api::{
    ConfigFragment, DuplicateNamePolicy, MergedProviderConfig, Provider, SourceSet,
    UnmergedProviderConfig,
};
use serde_json::Value;

use crate::api::{InformerRegistry, WatchQuery};
use crate::object_store::{ClusterState, DependencySet, Kind, Object, ObjectChange};
use crate::translator::{TranslationCache, Translator};

/// The configured providers, for tests that supply the watch events themselves.
pub struct InMemoryProviders(Vec<Arc<dyn KubernetesProvider>>);

impl InMemoryProviders {
    pub fn new(configuration: &StaticConfiguration) -> Self {
        Self(crate::build_providers(configuration, InformerRegistry::default()))
    }

    /// Starts the providers on an empty cluster.
    pub fn start(&self) -> InMemoryCluster<'_> {
        InMemoryCluster(self.0.iter().map(|provider| RunningProvider::new(&**provider)).collect())
    }
}

/// The objects and cached translations of running providers. Selectors have no effect.
pub struct InMemoryCluster<'a>(Vec<RunningProvider<'a>>);

impl InMemoryCluster<'_> {
    /// Applies one batch of events, and returns the configuration of each provider.
    pub fn apply(&mut self, written: &[&Value], deleted: &[&Value]) -> Vec<MergedProviderConfig> {
        let parse = |object: &&Value| {
            let kind = Kind::find(object["apiVersion"].as_str()?, object["kind"].as_str()?)?;
            Object::parse(kind, Value::clone(object))
        };
        let deleted = deleted.iter().filter_map(parse);
        let deleted =
            deleted.map(|object| (object.kind, ObjectChange::Gone(object.kind, object.id)));
        let written = written.iter().filter_map(parse);
        let written = written.map(|object| (object.kind, ObjectChange::Set(Arc::new(object))));
        let changes: Vec<_> = deleted.chain(written).collect();
        self.0.iter_mut().map(|provider| provider.apply(&changes)).collect()
    }
}

/// A provider of this crate.
pub(crate) trait KubernetesProvider: Provider {
    fn queries(&self) -> Vec<WatchQuery>;

    fn new_translation(&self) -> Box<dyn IncrementalTranslation + '_>;
}

/// A [`TranslationCache`] of any translator.
pub(crate) trait IncrementalTranslation {
    fn update(&mut self, cluster: &ClusterState, touched: &DependencySet) -> Vec<ConfigFragment>;
}

impl<T: Translator> IncrementalTranslation for TranslationCache<T> {
    fn update(&mut self, cluster: &ClusterState, touched: &DependencySet) -> Vec<ConfigFragment> {
        self.refresh(cluster, touched);
        self.sources()
    }
}

struct RunningProvider<'a> {
    name: Arc<str>,
    queries: Vec<WatchQuery>,
    cluster: ClusterState,
    translation: Box<dyn IncrementalTranslation + 'a>,
    sources: SourceSet,
}

impl<'a> RunningProvider<'a> {
    fn new(provider: &'a dyn KubernetesProvider) -> Self {
        Self {
            name: provider.name(),
            queries: provider.queries(),
            cluster: ClusterState::default(),
            translation: provider.new_translation(),
            sources: SourceSet::default(),
        }
    }

    fn apply(&mut self, changes: &[(Kind, ObjectChange)]) -> MergedProviderConfig {
        let is_watched = |kind: Kind| self.queries.iter().any(|query| query.kind == kind);
        let watched = changes.iter().filter(|(kind, _)| is_watched(*kind));
        let touched = self.cluster.apply(watched.map(|(_, change)| change.clone()));
        let delivery = UnmergedProviderConfig {
            sources: self.translation.update(&self.cluster, &touched),
            duplicate_policy: DuplicateNamePolicy::Equals,
            ..UnmergedProviderConfig::default()
        };
        self.sources.merge(Arc::clone(&self.name), delivery)
    }
}
