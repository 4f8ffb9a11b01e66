//! Protects the secrets of a new configuration before it is published.

use std::sync::Arc;

use config::static_config::StaticConfiguration;

use super::{ControlLoop, RESOLVE_TIMEOUT};
use crate::evaluate::EvaluatedConfig;
use crate::protected_files::{has_protected_page, protect_dynamic_paths};

impl ControlLoop {
    /// Protects the files that `evaluated` names, and evaluates again if one of them is a page.
    pub(super) async fn protect_files(
        &mut self,
        evaluated: Arc<EvaluatedConfig>,
        settings: &Arc<StaticConfiguration>,
    ) -> Result<Arc<EvaluatedConfig>, String> {
        protect_dynamic_paths(&evaluated, self.updates.values().cloned().collect());
        if !has_protected_page(&evaluated).await {
            return Ok(evaluated);
        }
        let addresses = self.dns_watcher.addresses();
        let evaluated = self.spawn_evaluation(settings, addresses, self.generation).await?;
        self.resolver.register_endpoints(&evaluated.compiled.endpoints, RESOLVE_TIMEOUT).await;
        Ok(evaluated)
    }
}
