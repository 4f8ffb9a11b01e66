//! Connects the control plane to the rest of the process.

use std::sync::Arc;
use std::time::Duration;

use config::static_config::StaticConfiguration;
use control::{ControlPlaneState, SnapshotPublisher};
use node::DurableState;
use proxy::DataPlane;
use routing::compile::RuntimeStatus;
use routing::{RelistRequest, RoutingSnapshot};
use tokio::sync::{mpsc, watch};

/// Passes snapshots to the data plane. Neither plane depends on the other.
pub(crate) struct DataPlanePublisher {
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) durable_state: DurableState,
}

impl SnapshotPublisher for DataPlanePublisher {
    fn prepare(&self, runtime: &Arc<RuntimeStatus>) {
        self.durable_state.attach_runtime(runtime);
    }

    fn accept_relist_requests(&self, requests: mpsc::UnboundedSender<RelistRequest>) {
        self.data_plane.send_relist_requests_to(requests);
    }

    fn publish(&self, snapshot: Arc<RoutingSnapshot>) {
        let replaced = self.data_plane.publish_snapshot(snapshot);
        // Dropping the last reference takes milliseconds with thousands of routers. Keep that off
        // the workers, unless a stream runs for very long.
        tasks::spawn(async move {
            let mut looks = 0;
            while Arc::strong_count(&replaced) > 1 && looks < RELEASE_POLLS_MAX {
                tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
                looks += 1;
            }
        });
    }
}

/// The polling interval for workers to release a replaced snapshot. An idle worker releases it
/// within a second.
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(50);
const RELEASE_POLLS_MAX: u32 = 60;

/// Waits, with a timeout, until a static configuration is active. Returns `true` if it is.
pub(crate) async fn wait_until_applied(
    configuration: &Arc<StaticConfiguration>,
    mut state: watch::Receiver<Arc<ControlPlaneState>>,
) -> bool {
    let in_force = state.wait_for(|state| Arc::ptr_eq(&state.static_configuration, configuration));
    tokio::time::timeout(APPLY_TIMEOUT, in_force).await.is_ok()
}

/// Longer than the control plane waits for providers and DNS.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
