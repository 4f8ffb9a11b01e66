//! Drains the connections of a process that a binary upgrade has replaced.

use std::time::Duration;

use proxy::{DataPlane, EntryPointSettings, ListenerProtocol};
use tokio::sync::watch;

use crate::grace_period::{GracePeriod, RetirementPhase};

/// How long idle connections stay, and providers keep running. This process learns of no new ban,
/// drain or REST configuration, so it must soon begin no request.
const LAST_REQUEST_TIME: Duration = Duration::from_secs(10);
const DRAIN_TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns when the last connection has closed, or the grace period of a shutdown has ended.
/// `stop_providers` runs once no connection can begin a request.
pub async fn drain_replaced(
    data_plane: &DataPlane,
    entry_points: &[&EntryPointSettings],
    grace_period: GracePeriod,
    phase: watch::Receiver<RetirementPhase>,
    stop_providers: impl Future<Output = ()>,
) {
    // The new process receives all client datagrams. Upstream replies are still sent from here.
    for entry_point in entry_points {
        if entry_point.listener_id().transport == ListenerProtocol::Udp {
            data_plane.close_entry_point(&entry_point.name);
        }
    }
    let reclaim_http3 = data_plane.hand_over_http3();
    let drained = async {
        // The last request of an idle connection needs the current routes and guards. Long downloads
        // and WebSockets do not.
        let open_count = await_last_requests(data_plane, phase.clone()).await;
        stop_providers.await;
        if open_count > 0 {
            data_plane.drain(DRAIN_TIME_MAX).await;
        }
    };
    tokio::select! {
        () = drained => {}
        () = grace_period.wait_for_expiry(phase.clone(), reclaim_http3) => {
            tracing::warn!("closing the connections that remain from before the upgrade");
            data_plane.abort_all().await;
        }
    }
}

/// Keeps idle connections for a while, or until a shutdown. Returns the number still open.
async fn await_last_requests(
    data_plane: &DataPlane,
    mut phase: watch::Receiver<RetirementPhase>,
) -> usize {
    let shutdown = async {
        let _ = phase.wait_for(|phase| *phase != RetirementPhase::Draining).await;
    };
    data_plane.mark_replaced();
    let open_count = tokio::select! {
        biased;
        open_count = data_plane.drain(LAST_REQUEST_TIME) => Some(open_count),
        () = shutdown => None,
    };
    data_plane.close_idle_connections();
    match open_count {
        Some(open_count) => open_count,
        None => data_plane.drain(LAST_REQUEST_TIME).await,
    }
}
