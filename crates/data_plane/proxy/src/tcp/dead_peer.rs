//! Dead peer detection for the open connections of a server that is marked down.
//!
//! A draining server must keep its connections. Those to a host without power would stall their
//! clients for minutes. Both fail the health check, but only the former answers a TCP keepalive.

use std::time::Instant;

use balance::CoarseInstant;
use balance::reachability::relay_check_times;
use routing::layer4::Layer4Service;

use super::connect::UpstreamConnection;
use crate::net::KeepAlivePace;
use crate::upstream::server_watch::ServerWatch;

/// Resolves when the server is down, its host is silent, and the client has another server to use.
pub(super) async fn detect(
    server: &UpstreamConnection,
    service: &Layer4Service,
    watch: &ServerWatch,
) {
    loop {
        watch.next_outage().await;
        // Boxed, so that a connection to a healthy server holds no timer.
        if Box::pin(probe(server, service)).await {
            return;
        }
    }
}

/// Returns `true` if the host does not answer.
async fn probe(server: &UpstreamConnection, service: &Layer4Service) -> bool {
    if server.endpoint.socket_path.is_some() {
        return false;
    }
    let Some(socket) = server.socket.borrow().stream.shared().cloned() else { return false };
    let started_at = Instant::now();
    let Some(_guard) = socket.speed_up_keep_alive(KeepAlivePace::Fast) else { return false };
    for time in relay_check_times() {
        tokio::time::sleep_until((started_at + time).into()).await;
        let Some(delivery) = socket.delivery() else { break };
        if delivery.last_acknowledgment_age < started_at.elapsed() {
            break;
        }
        if delivery.is_unacknowledged && is_replaced(server, service) {
            return true;
        }
    }
    false
}

fn is_replaced(server: &UpstreamConnection, service: &Layer4Service) -> bool {
    let now = CoarseInstant::from_instant(Instant::now());
    !server.endpoint.health.is_up(now)
        && service
            .load_balancer()
            .is_none_or(|balancer| balancer.servers.iter().any(|it| it.endpoint.is_available(now)))
}
