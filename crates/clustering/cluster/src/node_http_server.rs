//! The HTTP server for other nodes and for local commands.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clients::AsyncStream;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use replication::Scope;
use tls::{ClusterPeer, ClusterTlsConfigs};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::data_node_enrollment::{self, TokenSet};
use crate::heartbeats::{self, BYTES_MAX};
use crate::member_removal::MEMBER_HEADER;
use crate::revisions::{head, transfer};
use crate::secret_fallback::SecretFallback;
use crate::{Cluster, data_node_server, documents, node_queries, peer_transport, rpc};

/// Authenticates other nodes.
pub(crate) struct PeerAcceptor {
    tls: ClusterTlsConfigs,
    /// For each secret.
    acceptors: Vec<TlsAcceptor>,
    fallback: SecretFallback,
    tokens: TokenSet,
}

impl PeerAcceptor {
    /// `tls` derives from `secrets`. The tokens of those in `revoked` are refused.
    pub(crate) fn new(
        tls: ClusterTlsConfigs,
        secrets: &[Vec<u8>],
        revoked: &[Vec<u8>],
    ) -> Result<Self, tls::Error> {
        let mut tokens = TokenSet::default();
        for (secret, id) in secrets.iter().zip(tls.key_ids()).filter(|it| !revoked.contains(it.0)) {
            tokens.tokens.push(tls::derive_data_node_token(secret)?);
            tokens.key_ids.push(id);
        }
        let acceptors = tls.server_per_secret().into_iter().map(TlsAcceptor::from).collect();
        Ok(Self { tls, acceptors, fallback: SecretFallback::default(), tokens })
    }

    async fn serve(&self, cluster: &Cluster, stream: TcpStream, source: IpAddr) {
        let index = self.fallback.index(source);
        let handshake = self.acceptors[index].accept(stream);
        let stream = match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                self.fallback.set_index(source, (index + 1) % self.acceptors.len());
                tracing::debug!(%error, "rejected a connection without the cluster secret");
                return;
            }
            Err(_) => return,
        };
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let Some(peer) = certificate.and_then(|it| self.tls.identify(it)) else { return };
        let session = PeerSession { peer, source, tokens: &self.tokens };
        if session.peer.is_control_node {
            serve_connection(cluster, stream, Some(&session), handle_peer_request).await;
        } else if self.tokens.key_ids.contains(&session.peer.key_id) {
            serve_connection(cluster, stream, Some(&session), data_node_server::handle_request)
                .await;
        } else {
            tracing::debug!("rejected a revoked token from {source}");
        }
    }
}

/// The connection of an authenticated node.
pub(crate) struct PeerSession<'a> {
    peer: ClusterPeer,
    source: IpAddr,
    tokens: &'a TokenSet,
}

impl PeerSession<'_> {
    /// Handles the part of a request that concerns membership. Returns `None` to pass it on.
    async fn intercept(
        &self,
        cluster: &Cluster,
        head: &Parts,
        body: &[u8],
    ) -> Option<(StatusCode, Bytes)> {
        if self.peer.is_control_node {
            let is_removed = cluster.membership.is_from_removed_node(&head.headers);
            return is_removed.then(|| (StatusCode::GONE, Bytes::new()));
        }
        if head.method == Method::POST && head.uri.path() == data_node_enrollment::PATH {
            let response =
                data_node_enrollment::handle_request(cluster, self.tokens, self.source, body);
            return Some(response.await);
        }
        None
    }
}

/// Accepts connections from nodes that authenticate with the cluster secret. They close with this
/// task, so that the nodes reach the new process after a binary upgrade.
pub(crate) async fn serve_peers(cluster: Cluster, listener: TcpListener, acceptor: PeerAcceptor) {
    let (permits, acceptor) = (Arc::new(Semaphore::new(CONNECTIONS_MAX)), Arc::new(acceptor));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        let (stream, source) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) if system::is_per_connection_error(&error) => continue,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection from another node");
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
        };
        let (cluster, acceptor) = (cluster.clone(), Arc::clone(&acceptor));
        connections.spawn(tasks::boxed(async move {
            acceptor.serve(&cluster, stream, source.ip().to_canonical()).await;
            drop(permit);
        }));
    }
}

/// Serves one connection until it closes.
pub(crate) async fn serve_connection<A>(
    cluster: &Cluster,
    stream: impl AsyncStream,
    session: Option<&PeerSession<'_>>,
    handler: A,
) where
    A: AsyncFn(&Cluster, &Method, &str, Bytes) -> (StatusCode, Bytes),
{
    let service = service_fn(async |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        let (status, body) = match Limited::new(body, BYTES_MAX).collect().await {
            Ok(body) => {
                let body = body.to_bytes();
                if let Some(session) = session
                    && let Some(response) = session.intercept(cluster, &head, &body).await
                {
                    response
                } else {
                    handler(cluster, &head.method, head.uri.path(), body).await
                }
            }
            Err(_) => (StatusCode::PAYLOAD_TOO_LARGE, Bytes::new()),
        };
        let mut response = Response::new(Full::new(body));
        *response.status_mut() = status;
        if session.is_some_and(|session| session.peer.is_control_node) {
            response.headers_mut().insert(MEMBER_HEADER, cluster.membership.member_id.into());
        }
        Ok::<_, Infallible>(response)
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    // An error means that the peer has disconnected.
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

async fn handle_peer_request(
    cluster: &Cluster,
    method: &Method,
    path: &str,
    body: Bytes,
) -> (StatusCode, Bytes) {
    if let Some(rpc_path) = path.strip_prefix(rpc::PATH).filter(|_| method == Method::GET) {
        return cluster.rpc.handle_request(rpc_path).await;
    }
    if let Some(topic) = path.strip_prefix(documents::PATH).filter(|_| method == Method::GET) {
        return cluster.documents.serve_topic(topic);
    }
    match (method, path) {
        (&Method::POST, crate::peer_message::PATH) => {
            heartbeats::handle_heartbeat(cluster, &body).await
        }
        (&Method::POST, path) if path.starts_with(transfer::PATH) => {
            head::handle_request(cluster, &path[transfer::PATH.len()..], body, false).await
        }
        (&Method::POST, peer_transport::PATH) => {
            peer_transport::handle_sync_request(cluster, &body, Scope::All).await
        }
        (&Method::POST, node_queries::RELAY_PATH) => {
            node_queries::handle_relay(cluster, &body).await
        }
        _ => (StatusCode::NOT_FOUND, Bytes::new()),
    }
}

/// Each node has about six.
const CONNECTIONS_MAX: usize = 8192;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Idle timeout. Nodes send two heartbeats per second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
