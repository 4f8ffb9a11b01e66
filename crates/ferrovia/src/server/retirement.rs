//! What the old process does in a binary upgrade: it exports its state, and then drains.

use std::io;
use std::sync::Arc;

use control::ControlPlaneState;
use control::handover::Handover;
use lifecycle::binary_upgrade::UpgradableServer;
use lifecycle::grace_period::{GracePeriod, RetirementPhase};
use lifecycle::replaced_drain::drain_replaced;
use lifecycle::socket_passing::NamedSocket;
use monitoring::saturation;
use node::handover;
use tokio::sync::watch;

use super::ProxyServer;

impl UpgradableServer for ProxyServer {
    fn state(&self) -> Arc<ControlPlaneState> {
        Arc::clone(&self.process.control_state.borrow())
    }

    fn version(&self) -> &'static str {
        crate::version::VERSION
    }

    fn last_good_store(&self) -> Arc<control::LastGoodStore> {
        Arc::clone(&self.process.last_good_store)
    }

    fn check_memory(&self) -> Result<(), String> {
        saturation::check_room_for_upgrade(&self.data_plane, &self.state())
    }

    fn state_exporter(&self) -> Box<dyn FnOnce() -> Handover + Send> {
        let (state, cluster) =
            (self.process.control_state.subscribe(), self.process.cluster.clone());
        let (traffic, data_plane) =
            (self.process.traffic_store.clone(), Arc::clone(&self.data_plane));
        let rest = self.process.rest_config.subscribe();
        Box::new(move || {
            let archive =
                tokio::runtime::Handle::current().block_on(traffic.refresh_archive(&data_plane));
            let state = Arc::clone(&state.borrow());
            let mut handover = handover::export(&state, &cluster, archive);
            if let Some(text) = rest.borrow().as_ref().and_then(|it| it.text()) {
                handover.insert_section(handover::REST_SECTION, text);
            }
            handover
        })
    }

    fn sockets_for_successor(&self) -> io::Result<Vec<NamedSocket>> {
        self.sockets_with_http3(self.data_plane.duplicate_http3_for_upgrade()?)
    }

    async fn retire(mut self, phase: watch::Receiver<RetirementPhase>) {
        self.hooks.stop();
        let deliveries = self.process.alerts.stop();
        self.process.cluster.hand_over_membership();
        self.process.stop_editor_tasks();
        self.process.journal.close();
        self.control_plane.stop_background_tasks();
        let stop_providers = async {
            self.control_plane.shutdown().await;
            deliveries.await;
            self.process.cluster.close().await;
        };
        let entry_points = Vec::from_iter(self.entry_points.values());
        let grace_period = GracePeriod::new(&self.configuration);
        drain_replaced(&self.data_plane, &entry_points, grace_period, phase, stop_providers).await;
        self.process.traffic_store.flush(&self.data_plane).await;
        self.process.durable_state.flush().await;
        self.observers.shutdown().await;
    }
}
