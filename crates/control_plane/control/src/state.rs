//! The control plane state that the API and the CLI read.

use std::sync::Arc;
use std::time::SystemTime;

use config::Diagnostic;
use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Middleware;
use config::protection::{Protection, ProtectionModel, Reach, RouterView};
use config::static_config::StaticConfiguration;
use exchange::HandoverState;
use provider_api::{EntryPointsByName, MergedProviderConfig, ProviderStatusReport};
use routing::RoutingSnapshot;
use routing::compile::RuntimeStatus;

use crate::address_lists::{find_missing_list, find_missing_tcp_list};
use crate::evaluate::EvaluatedConfig;
use crate::{AddressListRefresher, ExportedProviderConfig, HealthImport, ObjectLocator, Readiness};

/// The active configuration, with object statuses and diagnostics. Replaced as a whole on every
/// change.
#[derive(Clone, Debug, Default)]
pub struct ControlPlaneState {
    /// The status of all objects. A broken object that runs on its last known good version is shown
    /// as configured, with its errors and the status `warning`.
    pub runtime: Arc<RuntimeStatus>,
    /// All diagnostics, provider errors first.
    pub diagnostics: Arc<[Diagnostic]>,
    /// The source locations of the objects.
    pub locator: ObjectLocator,
    /// The generation of the last published snapshot, or 0 before the first.
    pub generation: u64,
    /// When it was published.
    pub published_at: Option<SystemTime>,
    /// How many updates have changed only the errors, or a file that a middleware watches.
    pub updates_without_snapshot: u64,
    /// Whether a last known good version is active.
    pub uses_last_good: bool,
    /// Shared by all states of a process.
    pub readiness: Readiness,
    /// Shared by all states of a process.
    pub address_lists: Arc<AddressListRefresher>,
    /// In the order of the settings.
    pub providers: Vec<ProviderStatusReport>,
    pub static_configuration: Arc<StaticConfiguration>,
    /// The active update of each provider.
    pub updates: Arc<[Arc<MergedProviderConfig>]>,
    /// On a data node, the received configurations that are active.
    pub remote_configs: Arc<Vec<ExportedProviderConfig>>,
    /// On a control node, the copies that stand in for catalogs which have not delivered yet.
    pub borrowed_configs: Arc<Vec<ExportedProviderConfig>>,
    /// Entry points requested by providers, in addition to those of the static configuration.
    pub requested_entry_points: Arc<EntryPointsByName>,
    /// The evaluation to export to data nodes; see [`ControlPlaneState::export`].
    pub evaluated: ExportableEvaluation,
    /// Shared by all states of a process.
    pub health_import: Arc<HealthImport>,
}

impl ControlPlaneState {
    /// Returns the snapshot that serves this state.
    pub fn snapshot(&self) -> Option<&Arc<RoutingSnapshot>> {
        Some(&self.evaluated.0.as_ref()?.compiled.snapshot)
    }

    /// Returns `true` if an error keeps a provider, a source, a referenced file or a definition
    /// from taking effect.
    pub fn has_rejected_input(&self) -> bool {
        self.uses_last_good
            || self.providers.iter().any(|provider| provider.error().is_some())
            || self.updates.iter().any(|update| update.has_shadowed_objects)
            || self.updates.iter().any(|update| update.source_failures().next().is_some())
            || self.evaluated.0.as_deref().is_some_and(EvaluatedConfig::has_skipped_input)
    }

    /// Returns the settings that a middleware runs with: its last known good version, and for a
    /// plugin the built-in equivalent.
    pub fn active_middleware(&self, name: &str) -> Option<&Arc<Middleware>> {
        let compiled = &self.evaluated.0.as_ref()?.compiled;
        let configured = || Some(&compiled.runtime_status.middlewares.get(name)?.middleware);
        compiled.plugin_settings(name).or_else(configured)
    }

    /// Returns the address list for lack of which an HTTP router serves no one.
    pub fn missing_list(&self, router: &str) -> Option<String> {
        find_missing_list(&self.static_configuration, self.evaluated.0.as_ref()?, router)
    }

    /// The same for a TCP router.
    pub fn missing_tcp_list(&self, router: &str) -> Option<String> {
        find_missing_tcp_list(self.evaluated.0.as_ref()?, router)
    }

    /// Returns the checks of an active object.
    pub fn protection(&self, kind: ConfigObjectKind, name: &str) -> Protection {
        let Some(evaluated) = &self.evaluated.0 else { return Protection::default() };
        evaluated.protection_model(&self.static_configuration).protection(kind, name)
    }

    /// Returns who an active HTTP router admits by its rule and its ancestors, without its own guards.
    pub fn reach_before_guards(&self, name: &str) -> Option<Reach> {
        let evaluated = self.evaluated.0.as_ref()?;
        let router = RouterView::find(evaluated.configuration(), ConfigObjectKind::Router, name)?;
        let router = RouterView { middlewares: &[], service: "", tls_options: None, ..router };
        Some(evaluated.protection_model(&self.static_configuration).reach(name, router))
    }

    /// Returns the middleware state that a binary upgrade hands over, by instance name.
    pub fn handover_states(&self) -> Vec<(String, &dyn HandoverState)> {
        let evaluated = self.evaluated.0.as_ref();
        evaluated.map(|evaluated| evaluated.compiled.handover_states()).unwrap_or_default()
    }
}

/// The last evaluation, kept for export to data nodes.
#[derive(Clone, Default)]
pub struct ExportableEvaluation(pub(crate) Option<Arc<EvaluatedConfig>>);

impl From<Arc<EvaluatedConfig>> for ExportableEvaluation {
    fn from(evaluated: Arc<EvaluatedConfig>) -> Self {
        Self(Some(evaluated))
    }
}

impl std::fmt::Debug for ExportableEvaluation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(if self.0.is_some() { "InForce" } else { "no active configuration" })
    }
}
