//! Access logging for TCP connections and UDP sessions.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::exchange::ProxyError;
use http::HeaderValue;
use routing::layer4::PickedServer;
use telemetry::{
    ClientRecord, ConnectionRecord, FailedAttempt, MatchedRouterRecord, ReasonCode, RouteRecord,
};

use crate::entry_point_settings::EntryPointSettings;
use crate::observe::transfer_stats::TransferStats;
use crate::worker::Worker;

/// Collects the log record of one connection or session.
pub(crate) struct ConnectionLog {
    started_at: Instant,
    route: RouteRecord,
    reason: Option<ReasonCode>,
    /// Why Ferrovia closed the connection after it had reached a server.
    abort_reason: Option<ReasonCode>,
    failed_attempts: Vec<FailedAttempt>,
    /// The time spent waiting for a server below its `maxConnections`.
    pub(crate) queue_duration: Option<Duration>,
}

impl ConnectionLog {
    /// Starts a record with the router and service names.
    pub(crate) fn new(router: &Arc<str>, service: &Arc<str>) -> Self {
        let (name, service) = (Arc::clone(router), Arc::clone(service));
        let router = Some(MatchedRouterRecord { name, service });
        let route = RouteRecord { router, ..RouteRecord::default() };
        Self {
            started_at: Instant::now(),
            route,
            reason: None,
            abort_reason: None,
            failed_attempts: Vec::new(),
            queue_duration: None,
        }
    }

    /// Replaces the router, after a reload has moved the connection.
    pub(crate) fn record_router(&mut self, router: &Arc<str>, service: &Arc<str>) {
        let (name, service) = (Arc::clone(router), Arc::clone(service));
        self.route.router = Some(MatchedRouterRecord { name, service });
    }

    /// Records the server that was reached.
    pub(crate) fn record_server(&mut self, pick: &PickedServer) {
        self.route.service = Some(Arc::clone(&pick.service));
        self.route.server = Some(Arc::clone(&pick.server().address));
    }

    /// Records and logs a connection failure. `pick` is `None` if no server was available.
    pub(crate) fn record_failure(
        &mut self,
        worker: &Worker,
        pick: Option<&PickedServer>,
        failure: &ProxyError,
    ) {
        let server = pick.map(|pick| Arc::clone(&pick.server().address));
        let route = RouteRecord {
            router: self.route.router.clone(),
            service: pick.map(|pick| Arc::clone(&pick.service)),
            server: server.clone(),
            ..RouteRecord::default()
        };
        worker.failure_log().record_connect_failure(&route, failure, worker.clock.now());
        self.reason = Some(failure.reason);
        let (duration, detail) = (self.started_at.elapsed(), failure.detail.clone());
        if server.is_some() {
            self.failed_attempts.push(FailedAttempt {
                server,
                reason: failure.reason,
                duration,
                detail,
            });
        }
    }

    /// Records why the connection was rejected.
    pub(crate) fn record_rejection(&mut self, reason: ReasonCode) {
        self.reason = Some(reason);
    }

    /// Records why Ferrovia closed an established connection.
    pub(crate) fn record_abort(&mut self, reason: ReasonCode) {
        self.abort_reason = Some(reason);
    }

    /// Passes the finished record to the observers, unless the entry point disables access logs.
    pub(crate) fn finish(
        self,
        worker: &Worker,
        (entry_point, protocol): (&EntryPointSettings, &'static str),
        client: SocketAddr,
        server_name: Option<&str>,
        transfer: &TransferStats,
    ) {
        if !worker.observers.has_observers() || !entry_point.http.observability.access_logs {
            return;
        }
        let ip = client.ip().to_canonical().to_string();
        let Ok(ip) = HeaderValue::try_from(ip) else { return };
        let client =
            ClientRecord { entry_point: &entry_point.name, address: client, ip: &ip, tls: None };
        let record = ConnectionRecord {
            queue_duration: self.queue_duration,
            protocol,
            started_at: worker.clock.to_wall_time(self.started_at),
            duration: self.started_at.elapsed(),
            route: &self.route,
            server_name,
            bytes_received: transfer.received_bytes.get(),
            bytes_sent: transfer.sent_bytes.get(),
            reason: self.reason.filter(|_| self.route.server.is_none()).or(self.abort_reason),
            failed_attempts: &self.failed_attempts,
        };
        worker.observers.observe_connection(&client, &record);
    }
}
