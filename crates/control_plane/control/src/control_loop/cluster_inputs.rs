//! Takes in what other nodes send: a data node's configuration, and a control node's access rules.

use std::sync::Arc;

use super::ControlLoop;
use crate::evaluate::FailClosedPolicy;

impl ControlLoop {
    /// Processes the configurations received from a control node.
    pub(super) fn process_remote_configs(&mut self) {
        let Some(given) = &mut self.remote_configs else { return };
        let given = Arc::clone(&given.borrow_and_update());
        let providers = given.iter().map(|given| given.provider.as_str().into()).collect();
        let before = std::mem::replace(&mut self.remote_providers, providers);
        for name in before.iter().filter(|name| !self.remote_providers.contains(name)) {
            self.throttle.reset(name);
            self.superseded_updates.extend(self.updates.remove(name));
            self.is_outdated = true;
        }
        let fail_closed = FailClosedPolicy::new(&given);
        self.is_outdated |= *self.fail_closed != fail_closed;
        self.fail_closed = Arc::new(fail_closed);
        for remote in given.iter() {
            // The control node has throttled already, and its providers must apply together.
            self.throttle.reset(&remote.provider);
            self.queue_update(remote.to_update());
        }
        self.received_configs = given;
    }

    pub(super) fn process_access_rules(&mut self) {
        let Some(rules) = &mut self.cluster_access_rules else { return };
        let policy =
            FailClosedPolicy::for_control_node(&rules.borrow_and_update(), &self.borrowed_configs);
        self.is_outdated |= *self.fail_closed != policy;
        self.fail_closed = Arc::new(policy);
    }
}
