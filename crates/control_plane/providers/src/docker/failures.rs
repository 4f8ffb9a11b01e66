//! Finds the containers that have crashed or are unhealthy.

use provider_api::{FailedInstance, InstanceFailure};

use super::container::Container;
use super::histories::RemovedContainer;
use super::{ContainerInputs, ContainerTranslator};

impl ContainerTranslator<'_> {
    pub(super) fn failed_instances(&mut self) -> Vec<FailedInstance> {
        let mut histories = std::mem::take(&mut self.histories);
        let is_site =
            |container: &Container| self.may_be_site(container) && self.is_selected(container);
        histories.update(&self.containers, is_site, self.settings.watch);
        let removed = histories.removed_failures();
        let listed = self.containers.iter().filter_map(|container| {
            let (kind, predicate) = histories.judge(container)?;
            let ignores_health = !container.is_healthy() && self.is_proxy(container);
            let may_be_site = self.may_be_site(container) || kind == InstanceFailure::Unconfirmed;
            (may_be_site && !ignores_health && self.is_selected(container))
                .then_some((container, kind, predicate, None))
        });
        let removed =
            removed.iter().map(|RemovedContainer { container, predicate, removed_at }| {
                // Without labels, it may have been a job that happens to expose a port. Podman 4.3
                // stops a container without an event.
                let kind = match container.has_proxy_labels() && !self.is_podman {
                    true => InstanceFailure::Withdrawn,
                    false => InstanceFailure::Unexplained,
                };
                (container, kind, format!("{predicate}, and was removed"), Some(*removed_at))
            });
        let found = Vec::from_iter(listed.chain(removed));
        let mut cache = std::mem::take(&mut self.failure_cache).next_generation();
        let mut failed = Vec::new();
        for (container, kind, predicate, gone_since) in found {
            let origin = format!("{}, label", self.describe(container));
            let inputs = ContainerInputs {
                container: container.clone(),
                address: None,
                published_ports: None,
                diagnostic: None,
                has_own_routes: true,
            };
            let content = cache
                .get_or_decode(container.name(), inputs, |inputs| self.decode(inputs, &origin));
            let name = match self.host {
                Some(host) => format!("{}/{}", host.name, container.name()),
                None => container.name().to_owned(),
            };
            let cause = format!("The container `{name}` {predicate}.");
            failed.push(FailedInstance { name, cause, content, kind, gone_since });
        }
        (self.histories, self.failure_cache) = (histories, cache);
        failed
    }

    /// A container without labels is a site only if it has a port.
    fn may_be_site(&self, container: &Container) -> bool {
        container.has_proxy_labels() || self.skipped.is_tracked(container.name())
    }

    /// Returns `false` if labels or constraints exclude a container from this provider.
    fn is_selected(&self, container: &Container) -> bool {
        self.select(container, "").labels.is_some()
    }
}
