//! Asks a provider afresh for its containers, on behalf of held requests.

use provider_api::ProviderSupervisor;
use routing::RelistRequest;

use super::ControlLoop;

impl ControlLoop {
    /// A provider that runs on another node cannot be asked, so its request ends at once.
    pub(super) fn request_relist(&mut self, RelistRequest { provider, done }: RelistRequest) {
        if let Some(supervisor) = self.providers.iter_mut().find(|it| it.status().name == provider)
        {
            supervisor.request_relist(done);
        }
    }

    /// Applies the updates that are due. The throttle does not delay one that requests wait for.
    pub(super) async fn apply_updates_and_relists(&mut self) {
        for supervisor in self.providers.iter().filter(|it| it.has_relisted()) {
            self.throttle.expedite(&supervisor.status().name);
        }
        self.apply_due_updates().await;
        if !self.is_outdated && self.retry.is_none() {
            self.providers.iter_mut().for_each(ProviderSupervisor::finish_relists);
        }
    }
}
