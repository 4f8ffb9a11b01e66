//! The one rule for calling a server or a machine drained.

use routing::UsageCounts;

/// What the nodes have reported about a drain.
#[derive(Default)]
pub struct DrainProgress {
    /// The sum over the nodes that have reported.
    pub remaining: UsageCounts,
    has_unconfirmed_node: bool,
}

impl DrainProgress {
    /// Adds the clients of a node.
    pub fn add_clients(&mut self, clients: UsageCounts) {
        self.remaining.merge(clients);
    }

    /// Notes a node that may still send clients: it is silent, or has not applied the drain.
    pub fn add_unconfirmed_node(&mut self) {
        self.has_unconfirmed_node = true;
    }

    /// Returns `true` if every running node has applied the drain, and has no client left.
    pub fn is_complete(&self) -> bool {
        !self.has_unconfirmed_node && self.remaining.is_zero()
    }
}
