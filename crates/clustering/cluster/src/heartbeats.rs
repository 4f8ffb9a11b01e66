//! Heartbeats between control nodes. They carry status, rate limit counts and data node reports.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use clients::{HttpClientOptions, HttpRequestError, HttpVersionPolicy, OutboundHttpClient, Url};
use http::StatusCode;
use replication::Scope;
use tokio::task::AbortHandle;
use tokio_rustls::rustls::{self, ClientConfig};

use crate::Cluster;
use crate::peer_message::{PeerMessage, send};
use crate::peer_table::{Origin, Peer};
use crate::peer_transport::PeerTransport;

/// The connections to this node's peers.
pub(crate) struct PeerConnections {
    cluster: Cluster,
    tls: Arc<ClientConfig>,
    /// By address.
    connections: Mutex<HashMap<String, Connection>>,
}

struct Connection {
    /// See [`Peer::resolved`].
    resolved: Vec<SocketAddr>,
    /// `None` if the address is invalid.
    heartbeats: Option<AbortHandle>,
}

impl PeerConnections {
    pub(crate) fn new(cluster: &Cluster, tls: &Arc<ClientConfig>) -> Self {
        Self { cluster: cluster.clone(), tls: Arc::clone(tls), connections: Mutex::default() }
    }

    /// Keeps connections to exactly the peers that `plan` returns. Calls do not overlap.
    pub(crate) fn update(&self, plan: impl FnOnce() -> Vec<Peer>) {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut *connections);
        for Peer { address, resolved, .. } in
            plan().into_iter().filter(|it| it.origin != Origin::Local)
        {
            let connection = match before.remove(&address) {
                Some(connection) if connection.resolved == resolved => connection,
                outdated => {
                    outdated.and_then(|it| it.heartbeats).inspect(AbortHandle::abort);
                    Connection { resolved, heartbeats: self.connect(&address) }
                }
            };
            connections.insert(address, connection);
        }
        for (address, connection) in before {
            self.cluster.rpc.remove_client(&address);
            self.cluster.replicated_store.remove_peer(&address);
            connection.heartbeats.inspect(AbortHandle::abort);
        }
    }

    /// Starts heartbeats and replication with the node at `address`.
    fn connect(&self, address: &str) -> Option<AbortHandle> {
        let url: Url = match format!("https://{address}").parse() {
            Ok(url) => url,
            Err(error) => {
                tracing::error!("invalid node address {address:?}: {error}");
                return None;
            }
        };
        let cluster = &self.cluster;
        let [for_heartbeats, client, for_rpc] = [TIMEOUT, TRANSFER_TIMEOUT, TIMEOUT]
            .map(|timeout| build_client(&url, &self.tls, timeout));
        cluster.rpc.add_client(address, [for_rpc, build_client(&url, &self.tls, TRANSFER_TIMEOUT)]);
        let transport = PeerTransport { cluster: cluster.clone(), client };
        cluster.replicated_store.add_peer(address, Arc::new(transport), Scope::All);
        let heartbeats = send_heartbeats(cluster.clone(), address.to_owned(), for_heartbeats);
        Some(cluster.spawn_while_member(heartbeats))
    }
}

/// Creates an HTTP client for a node. `timeout` covers a request and its whole response.
pub(crate) fn build_client(
    url: &Url,
    tls: &Arc<ClientConfig>,
    timeout: Duration,
) -> OutboundHttpClient {
    let options = HttpClientOptions {
        tls: Some(Arc::clone(tls).into()),
        protocol: HttpVersionPolicy::Http1,
        connect_timeout: TIMEOUT,
        timeout,
        response_bytes_max: BYTES_MAX,
        ..HttpClientOptions::default()
    };
    OutboundHttpClient::new(url.clone(), options)
}

/// Sends heartbeats to one node, unless it is this one.
async fn send_heartbeats(cluster: Cluster, address: String, client: OutboundHttpClient) {
    let (mut is_unreachable, mut counts) = (false, Vec::new());
    let mut batches = cluster.rate_limit_sync.subscribe();
    let membership = &cluster.membership;
    loop {
        // A node with several addresses must get each count once.
        if membership.lock_table().nodes().all(|peer| peer.address != address) {
            counts.clear();
        }
        let message = PeerMessage {
            counts,
            data: cluster.data_nodes.reports_to_relay(),
            ..PeerMessage::new(&cluster)
        };
        let result = send(&cluster, &client, &message).await;
        membership.set_secret_mismatch(&address, result.as_ref().is_err_and(is_secret_mismatch));
        match result {
            Ok(PeerMessage { hello, .. }) => {
                let is_own = hello.id == message.hello.id;
                let has_started = membership.record_heartbeat(&address, hello);
                if has_started {
                    membership.change_signal.notify_one();
                }
                if is_own {
                    return;
                }
                if is_unreachable {
                    tracing::info!("node {address} is reachable again");
                }
                if std::mem::take(&mut is_unreachable) || has_started {
                    cluster.rate_limit_sync.resend_state();
                }
            }
            Err(error) => {
                batches.clear();
                membership.mark_probed(&address);
                if !std::mem::replace(&mut is_unreachable, true) {
                    tracing::warn!("node {address} is unreachable: {error}");
                }
            }
        }
        counts = tokio::select! {
            batch = tokio::time::timeout(INTERVAL, batches.next()) => batch.unwrap_or_default(),
            () = membership.probe_signal.notified(), if is_unreachable => Vec::new(),
        };
    }
}

/// Certificates derive from the secret, so a node with another secret has an invalid one.
fn is_secret_mismatch(error: &HttpRequestError) -> bool {
    let HttpRequestError::Tls { source, .. } = error else { return false };
    let cause = source.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidCertificate(_)))
}

/// Handles another control node's heartbeat.
pub(crate) async fn handle_heartbeat(cluster: &Cluster, body: &[u8]) -> (StatusCode, Bytes) {
    let Ok(message) = serde_json::from_slice::<PeerMessage>(body) else {
        return (StatusCode::BAD_REQUEST, Bytes::new());
    };
    // A node without a member ID could not be removed from the cluster.
    if message.hello.member.is_none() {
        return (StatusCode::BAD_REQUEST, Bytes::new());
    }
    let reply = PeerMessage::new(cluster);
    if message.hello.id != reply.hello.id {
        cluster.membership.probe_if_down(&message.hello);
        cluster.rate_limit_sync.apply_peer_usage(&message.counts, "");
        cluster.data_nodes.merge_reports(message.data);
    }
    (StatusCode::OK, serde_json::to_vec(&reply).unwrap_or_default().into())
}

pub(crate) const BYTES_MAX: usize = 64 << 20;
const INTERVAL: Duration = Duration::from_millis(500);
/// Heartbeat timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a download: [`BYTES_MAX`] at 2 Mbit/s.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5 * 60);
