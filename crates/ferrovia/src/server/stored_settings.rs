//! Applies changes of the Settings page, from this node or another.

use std::sync::Arc;

use config::static_config::StaticConfiguration;
use tokio::sync::watch;

use super::{ProxyServer, build_control_settings};
use crate::control_plane::wait_until_applied;

impl ProxyServer {
    /// Subscribes to changes, including those during the startup.
    pub(crate) fn settings_changes(&self) -> watch::Receiver<()> {
        let mut changes = self.process.settings.changes();
        changes.mark_changed();
        changes
    }

    /// Updates the resolvers, without reading the static configuration again.
    pub(crate) async fn apply_stored_settings(&mut self) {
        let mut configuration = StaticConfiguration::clone(&self.configuration);
        if acme::sync_dashboard_resolvers(&mut configuration, &self.process.settings) {
            self.activate(Arc::new(configuration)).await;
        }
    }

    /// Passes a static configuration to the control plane.
    pub(super) async fn activate(&mut self, configuration: Arc<StaticConfiguration>) {
        self.control_plane.apply_settings(build_control_settings(
            &configuration,
            &self.extra_providers,
            &self.process,
            &self.observers,
            &self.data_plane,
        ));
        wait_until_applied(&configuration, self.process.control_state.subscribe()).await;
        self.hooks.set_hooks(configuration.hooks.clone());
        self.configuration = configuration;
    }
}
