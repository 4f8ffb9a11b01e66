//! The control plane's only interface to the data plane.

use std::sync::Arc;

use routing::compile::RuntimeStatus;
use routing::{RelistRequest, RoutingSnapshot};
use tokio::sync::mpsc;

/// Delivers snapshots to the data plane.
pub trait SnapshotPublisher: Send + Sync {
    /// Applies stored state, such as server overrides, to the objects of the next snapshot.
    fn prepare(&self, runtime: &Arc<RuntimeStatus>) {
        let _ = runtime;
    }

    /// Tells the data plane where to ask for a fresh list of containers.
    fn accept_relist_requests(&self, requests: mpsc::UnboundedSender<RelistRequest>) {
        let _ = requests;
    }

    /// Activates the snapshot for all new requests.
    fn publish(&self, snapshot: Arc<RoutingSnapshot>);
}
