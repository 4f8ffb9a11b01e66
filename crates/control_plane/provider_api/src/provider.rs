//! The provider trait and its output. docs/development/extending.md has an example.

use std::any::Any;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::DecodedConfig;
use config::static_config::EntryPoint;

use crate::{FailedInstance, ProviderContext};

/// The future of a running provider. It returns `Ok` only after a stop request.
pub type ProviderFuture<'a> = Pin<Box<dyn Future<Output = Result<(), Diagnostic>> + 'a>>;

/// A provider of dynamic configuration.
///
/// The value holds its settings. The control plane compares it with the new value to detect
/// whether a reload changed it, and runs it again after a failure.
pub trait Provider: ProviderEq + Send + Sync {
    /// Returns the name that qualifies its objects, such as `file`.
    fn name(&self) -> Arc<str>;

    /// Publishes the complete configuration immediately and after each change, until `context`
    /// signals a stop. After an error or a panic, the provider is restarted with backoff and its
    /// last configuration stays active. It runs on its own thread and may block.
    fn run(&self, context: ProviderContext) -> ProviderFuture<'_>;

    /// Takes over state from the provider that this one replaces in a reload, before it runs.
    fn inherit_state(&self, _previous: &dyn Provider) {}

    /// Returns `false` for a provider that only manages certificates. Readiness does not wait for it.
    fn provides_routers(&self) -> bool {
        true
    }

    /// Returns `true` if it lists its containers afresh for [`ProviderContext::relist_requests`], and
    /// says so in [`UnmergedProviderConfig::relist_count`].
    fn can_relist(&self) -> bool {
        false
    }

    /// Returns the file or directory that holds all sources, if they are local files named by their
    /// paths. Only such sources keep their last known good version across a restart.
    fn local_root(&self) -> Option<&Path> {
        None
    }
}

/// Equality for provider trait objects. Implemented for every provider that is `PartialEq`.
pub trait ProviderEq: Any {
    /// Returns `true` if `other` has the same type and settings.
    fn has_same_settings(&self, other: &dyn Provider) -> bool;
}

impl<T: Provider + PartialEq> ProviderEq for T {
    fn has_same_settings(&self, other: &dyn Provider) -> bool {
        let other: &dyn Any = other;
        other.downcast_ref::<Self>().is_some_and(|other| self == other)
    }
}

/// The complete current configuration of a provider.
#[derive(Clone, Debug, Default)]
pub struct UnmergedProviderConfig {
    /// The sources in order of precedence. A source that is absent is removed, together with its
    /// objects.
    pub sources: Vec<ConfigFragment>,
    /// The texts of the failed sources that have never loaded.
    pub unloaded_files: Vec<crate::UnloadedFile>,
    /// Diagnostics that belong to no single source.
    pub diagnostics: Vec<Diagnostic>,
    pub duplicate_policy: DuplicateNamePolicy,
    /// Entry points that stay open as long as the provider requests them.
    pub entry_points: EntryPointsByName,
    /// The service that a source is an instance of, by source name. Any other source is a service of
    /// its own.
    pub service_names: HashMap<Arc<str>, String>,
    /// The sources that have been asked to stop. They lose every name conflict.
    pub stopping_sources: HashSet<Arc<str>>,
    /// The Docker host of each source, if there are several. Container names are unique per host.
    pub hosts: HashMap<Arc<str>, String>,
    /// The Docker hosts that have stopped responding. Their sources are the last known ones.
    pub silent_hosts: HashSet<String>,
    /// The Docker hosts that have never responded.
    pub unseen_hosts: Vec<String>,
    /// Sources that a catalog lists, even if they are unhealthy or not exposed. If `sources` lacks
    /// one, it is not retained as lost.
    pub listed_sources: HashSet<String>,
    /// Services that a catalog lists without exposing any instance.
    pub unexposed_services: HashSet<String>,
    /// Whether the provider is starting, and holds back some routes. The rest is served if there is
    /// no earlier or borrowed configuration, but the provider does not count as having delivered.
    pub is_partial: bool,
    /// The number of relists that had been requested before the sources were read.
    pub relist_count: u64,
    /// `None` if the provider cannot tell a failure from a removal.
    pub failed_instances: Option<Vec<FailedInstance>>,
}

impl UnmergedProviderConfig {
    /// Adds a source that is one instance of `service`.
    pub fn add_instance(&mut self, name: &str, service: &str, content: Arc<DecodedConfig>) {
        let name: Arc<str> = name.into();
        self.service_names.insert(Arc::clone(&name), service.to_owned());
        self.sources.push(ConfigFragment { name, content: Ok(content) });
    }
}

/// The service to which the Kubernetes providers send the requests of a route that fails closed.
pub const FAIL_CLOSED_SERVICE: &str = config::dynamic::Router::FAIL_CLOSED_SERVICE;

/// Ends the name of the absent service to which the routers of a workload without an address lead.
pub const WITHOUT_ADDRESS_SUFFIX: &str = "~without-address";

/// Entry points by name.
pub type EntryPointsByName = BTreeMap<String, EntryPoint>;

/// A part of a provider's configuration that is valid or invalid independently, such as a file, a
/// container or a key.
#[derive(Clone, Debug)]
pub struct ConfigFragment {
    /// Identifies the source within the provider. Stable across deliveries.
    pub name: Arc<str>,
    /// The content. On an error, the source's last known good content stays active.
    pub content: Result<Arc<DecodedConfig>, Diagnostic>,
}

/// The policy for objects of the same kind and name in two sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DuplicateNamePolicy {
    /// Always a conflict, as among files. The first source keeps the name. A later definition is
    /// ignored, or gets a generated name if it belongs to another site.
    #[default]
    Conflict,
    /// Equal objects are deduplicated. Anything else is a conflict.
    Equals,
    /// Sources may be replicas, such as the containers of one service. Services that differ only in
    /// their servers are merged, and equal objects are deduplicated. Any other definition gets a
    /// generated name, unless it is part of a rolling update.
    Replicas,
}
