//! Connection probes. They update a server's displayed status, but never mark it up or down.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use io_timeout::timeout_at;
use routing::{Endpoint, LoadBalancer, Outcome, RequestTrend, Server, layer4};
use tokio::time::Instant;

use super::connector::{ProbeConnector, connect_tcp};

/// A connection attempt that sends no request.
pub struct ConnectProbe {
    endpoint: Arc<Endpoint>,
    /// `None` for a plain TCP connection.
    connector: Option<ProbeConnector>,
}

impl ConnectProbe {
    /// Returns `None` behind a forward proxy, where a connection says nothing about the server.
    pub fn for_http(balancer: &LoadBalancer, server: &Server) -> Option<Self> {
        let endpoint = Arc::clone(&server.endpoint);
        let connector = Some(ProbeConnector::for_http(server, &balancer.transport));
        server.forward_proxy.is_none().then_some(Self { endpoint, connector })
    }

    /// Returns `None` for a TLS server, whose handshake may have to follow a PROXY header.
    pub fn for_tcp(server: &layer4::Layer4Server) -> Option<Self> {
        let endpoint = Arc::clone(&server.endpoint);
        (!endpoint.is_tls).then_some(Self { endpoint, connector: None })
    }

    pub fn endpoint_id(&self) -> u64 {
        self.endpoint.id
    }

    /// Returns `true` if the server accepts connections, and then no longer shows it as unreachable.
    pub async fn recheck(self) -> bool {
        let is_connected = self.run(Instant::now() + TIMEOUT).await.is_ok();
        if is_connected && self.endpoint.results.trend() == RequestTrend::Unreachable {
            self.endpoint.results.record_probe(Outcome::Cleared);
        }
        is_connected
    }

    /// Shows the server as unreachable unless it accepts a connection.
    pub async fn check(self) {
        let attempt = self.run(Instant::now() + TIMEOUT);
        if let Some(Err(why)) = clients::unless_local_shortage(attempt).await {
            self.endpoint.record_unreachable(SystemTime::now(), || why);
        }
    }

    async fn run(&self, deadline: Instant) -> Result<(), String> {
        let result = timeout_at(deadline, self.connect()).await;
        result.unwrap_or_else(|_| Err(format!("no connection within {TIMEOUT:?}")))
    }

    async fn connect(&self) -> Result<(), String> {
        if let Some(connector) = &self.connector {
            return connector.open(false).await.map(drop);
        }
        let stream = connect_tcp(&self.endpoint, self.endpoint.port).await;
        stream.map(drop).map_err(|error| format!("failed to connect: {error}"))
    }
}

const TIMEOUT: Duration = Duration::from_secs(5);
