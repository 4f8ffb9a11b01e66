//! hot path
//!
//! Races a connect that takes unusually long against connects to other servers. No request has
//! been sent yet, so this is safe for every method.

use std::sync::Arc;
use std::time::Instant;

use exchange::ProxyError;
use routing::Server;
use telemetry::ReasonCode;
use tokio::time::{sleep, timeout};

use crate::coarse_clock::TICK;
use crate::net::first_completed;
use crate::upstream::attempt::{Attempt, Reroute};
use crate::upstream::connect::{connect, may_speak_http2};
use crate::upstream::http2::pool::Checkout;

impl Attempt<'_> {
    /// Awaits a connection to the server. Fails if the client leaves, or if another server can take
    /// the request first.
    pub(super) async fn await_connection<T>(
        &self,
        connecting: impl Future<Output = Result<T, ProxyError>>,
    ) -> Result<T, ProxyError> {
        tokio::select! {
            biased;
            connected = connecting => connected,
            // Boxed on its first poll, which a pooled HTTP/2 connection never reaches.
            failure = async { Box::pin(self.downstream.cancel_on_disconnect(self.hedge())).await } => Err(failure?),
        }
    }

    /// Resolves when the request must go elsewhere.
    async fn hedge(&self) -> ProxyError {
        if !self.has_peers() || self.progress.may_have_been_read.get() {
            return std::future::pending().await;
        }
        let (endpoint, started_at) = (&self.server.endpoint, Instant::now());
        sleep(endpoint.connect_time.hedge_delay()).await;
        let (mut rivals, mut dialed, mut next_dial_at) = (Vec::new(), Vec::new(), started_at);
        let mut next_probe_at = started_at;
        let reroute = loop {
            let now = Instant::now();
            if now >= next_probe_at {
                self.suspect_server();
                next_probe_at = now + 2 * (now - started_at);
            }
            if let Some(reroute) = self.find_reroute() {
                break reroute;
            }
            if (rivals.is_empty() || now >= next_dial_at)
                && let Some(rival) = self.equivalents().find(|it| !dialed.contains(&it.endpoint.id))
            {
                dialed.push(rival.endpoint.id);
                next_dial_at = now + rival.endpoint.connect_time.hedge_delay();
                rivals.push(Box::pin(self.preconnect(rival)));
            }
            if let Ok(Ok(winner)) = timeout(TICK, first_completed(&mut rivals)).await {
                break Reroute::Server(winner);
            }
        };
        self.history.reroute.set(Some(reroute));
        let waited = started_at.elapsed().as_millis();
        ProxyError::before_sending(ReasonCode::ConnectTimeout)
            .with_detail(format_args!("no connection after {waited} ms"))
    }

    /// Makes sure that the pool has a connection to a server, and returns its endpoint ID.
    async fn preconnect(&self, server: &Arc<Server>) -> Result<u64, ProxyError> {
        let (worker, transport) = (self.worker, &self.balancer.transport);
        let own = worker.connection_pool.for_client(self.downstream.connection, server, transport);
        let pool = own.as_ref().unwrap_or(&worker.connection_pool);
        let lease = match pool.checkout(server, transport, true, worker.clock.now()) {
            Some(lease) => lease,
            None if may_speak_http2(server, transport) => {
                match pool
                    .http2_pool(server, transport, &worker.clock)
                    .checkout(server, transport)
                    .await?
                {
                    Checkout::Http2(_) => return Ok(server.endpoint.id),
                    Checkout::Http1(connection) => pool.lease_new(connection, server, transport),
                }
            }
            None => {
                let loop_count = self.downstream.connection.loop_count.as_ref();
                let connection = connect(server, transport, pool.client, loop_count).await?;
                pool.lease_new(Box::new(connection), server, transport)
            }
        };
        lease.keeps_alive.set(true);
        lease.release(worker.clock.now());
        Ok(server.endpoint.id)
    }
}
