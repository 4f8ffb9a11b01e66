//! What the old process does in a binary upgrade: it exports its state, and then drains.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use control::ControlPlaneState;
use control::handover::Handover;
use lifecycle::binary_upgrade::UpgradableServer;
use lifecycle::grace_period::{GracePeriod, RetirementPhase};
use lifecycle::socket_passing::NamedSocket;
use monitoring::saturation;
use node::handover;
use proxy::{EntryPointSettings, ListenerProtocol};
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
        // The new process receives all client datagrams. Upstream replies are still sent from here.
        let is_udp = |it: &&EntryPointSettings| it.listener_id().transport == ListenerProtocol::Udp;
        self.entry_points
            .values()
            .filter(is_udp)
            .for_each(|it| self.data_plane.close_entry_point(&it.name));
        let reclaim_http3 = self.data_plane.hand_over_http3();
        let idle_timeouts = self.entry_points.values().map(|it| it.http.idle_timeout);
        let idle_timeouts = idle_timeouts.map(|it| it.unwrap_or(RETIRE_TIMEOUT_MAX));
        let provider_time = idle_timeouts.fold(PROVIDER_TIME_MIN, Duration::max);
        let mut stop = phase.clone();
        self.data_plane.keep_idle_connections(true);
        let drained = async {
            // The last request of an idle connection needs the current routes and guards.
            let left = tokio::select! {
                biased;
                left = self.data_plane.drain(provider_time.min(RETIRE_TIMEOUT_MAX)) => left,
                () = async { drop(stop.wait_for(|phase| *phase != RetirementPhase::Draining).await) } => {
                    self.data_plane.keep_idle_connections(false);
                    self.data_plane.drain(PROVIDER_TIME_MIN).await
                }
            };
            self.data_plane.keep_idle_connections(false);
            // Long downloads and WebSockets do not need providers.
            self.control_plane.shutdown().await;
            deliveries.await;
            self.process.cluster.close().await;
            if left > 0 {
                self.data_plane.drain(RETIRE_TIMEOUT_MAX).await;
            }
        };
        tokio::select! {
            () = drained => {}
            () = GracePeriod::new(&self.configuration).wait_for_expiry(phase, reclaim_http3) => {
                tracing::warn!("closing the connections that remain from before the upgrade");
                self.data_plane.abort_all().await;
            }
        }
        self.process.traffic_store.flush(&self.data_plane).await;
        self.process.durable_state.flush().await;
        self.observers.shutdown().await;
    }
}

/// How long providers and DNS keep running at least, for in-flight requests after a binary upgrade.
const PROVIDER_TIME_MIN: Duration = Duration::from_secs(10);
const RETIRE_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);
