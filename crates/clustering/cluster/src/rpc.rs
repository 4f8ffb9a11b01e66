//! RPC between nodes, for data that is too large to replicate in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use bytes::Bytes;
use clients::OutboundHttpClient;
use futures_util::future::join_all;
use http::{Request, StatusCode};
use storage::BoxFuture;

use crate::Cluster;
use crate::membership::{NodeInfo, NodeStatus};
use crate::node_queries::NodeQueries;

/// Handles an RPC request by path. Returns `None` if this node lacks the data. May read files.
pub type RpcHandler = Arc<dyn Fn(&str) -> Option<Vec<u8>> + Send + Sync>;

/// Returns the certificate that a data node requests by path, or `None`. May take as long as a
/// handshake waits.
pub type CertificateFetchHandler =
    Arc<dyn Fn(String) -> BoxFuture<'static, Option<Vec<u8>>> + Send + Sync>;

/// Why a node did not return data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RpcError {
    Unreachable,
    /// The node lacks the data, or has no handler for it.
    NotFound,
}

#[derive(Default)]
pub(crate) struct PeerRpc {
    pub(crate) queries: NodeQueries,
    /// By the prefix of their paths. `default_handler` gets all other requests.
    prefix_handlers: RwLock<Vec<(&'static str, RpcHandler)>>,
    default_handler: RwLock<Option<RpcHandler>>,
    certificate_handler: RwLock<Option<CertificateFetchHandler>>,
    /// By address: one for queries, and one for transfers.
    clients: Mutex<BTreeMap<String, [Arc<OutboundHttpClient>; 2]>>,
}

impl PeerRpc {
    pub(crate) fn add_client(&self, address: &str, pair: [OutboundHttpClient; 2]) {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        clients.insert(address.to_owned(), pair.map(Arc::new));
    }

    pub(crate) fn remove_client(&self, address: &str) {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner).remove(address);
    }

    pub(crate) fn client(&self, address: &str) -> Option<Arc<OutboundHttpClient>> {
        self.clients
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(address)
            .map(|it| Arc::clone(&it[0]))
    }

    pub(crate) fn transfer_client(&self, address: &str) -> Option<Arc<OutboundHttpClient>> {
        self.clients
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(address)
            .map(|it| Arc::clone(&it[1]))
    }

    /// Handles a data node's certificate request.
    pub(crate) async fn handle_certificate_request(&self, path: &str) -> (StatusCode, Bytes) {
        let hand_out =
            self.certificate_handler.read().unwrap_or_else(PoisonError::into_inner).clone();
        let found = match hand_out {
            Some(hand_out) => hand_out(path.to_owned()).await,
            None => None,
        };
        found.map_or((StatusCode::NOT_FOUND, Bytes::new()), |it| (StatusCode::OK, it.into()))
    }

    /// Handles an RPC request from another node.
    pub(crate) async fn handle_request(&self, path: &str) -> (StatusCode, Bytes) {
        let topics = self.prefix_handlers.read().unwrap_or_else(PoisonError::into_inner).clone();
        let topic =
            topics.into_iter().find_map(|(prefix, it)| Some((it, path.strip_prefix(prefix)?)));
        let (answers, path) = match topic {
            Some((handler, rest)) => (Some(handler), rest),
            None => {
                (self.default_handler.read().unwrap_or_else(PoisonError::into_inner).clone(), path)
            }
        };
        let path = path.to_owned();
        let answer = tasks::spawn_blocking(move || answers?(&path)).await.ok().flatten();
        answer.map_or((StatusCode::NOT_FOUND, Bytes::new()), |it| (StatusCode::OK, it.into()))
    }
}

impl Cluster {
    /// Installs the handler for RPC requests from other nodes.
    pub fn set_rpc_handler(&self, handler: RpcHandler) {
        *self.rpc.default_handler.write().unwrap_or_else(PoisonError::into_inner) = Some(handler);
    }

    /// Installs the handler for the paths with a prefix. It gets the rest of the path.
    pub fn add_rpc_route(&self, prefix: &'static str, handler: RpcHandler) {
        self.rpc
            .prefix_handlers
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .push((prefix, handler));
    }

    /// Installs the handler for certificate requests from data nodes.
    pub fn set_certificate_handler(&self, handler: CertificateFetchHandler) {
        *self.rpc.certificate_handler.write().unwrap_or_else(PoisonError::into_inner) =
            Some(handler);
    }

    /// Sends an RPC request to all other live nodes, and returns the successful responses.
    pub async fn query_peers(&self, path: &str) -> Vec<Bytes> {
        self.query_each_peer(path)
            .await
            .into_iter()
            .filter_map(|(_, response)| response.ok())
            .collect()
    }

    /// Sends an RPC request to all other control nodes, and returns each one's name and response.
    /// It does not wait for nodes that are down.
    pub async fn query_each_peer(&self, path: &str) -> Vec<(String, Result<Bytes, RpcError>)> {
        let own = self.membership.node_name();
        let others = self.membership.list().into_iter().filter(|node| node.name != own);
        join_all(others.map(|node| async move {
            let response = self.query_node(&node, path).await;
            (node.name, response)
        }))
        .await
    }

    async fn query_node(&self, node: &NodeInfo, path: &str) -> Result<Bytes, RpcError> {
        let client = self.rpc.client(&node.address);
        let client = client.filter(|_| node.status != NodeStatus::Down);
        let request = Request::get(format!("{PATH}{path}")).body("");
        let request = request.map_err(|_| RpcError::NotFound)?;
        let response = client.ok_or(RpcError::Unreachable)?.send(request).await;
        let response = response.map_err(|_| RpcError::Unreachable)?;
        response.status.is_success().then_some(response.body).ok_or(RpcError::NotFound)
    }
}

pub(crate) const PATH: &str = "/v1/questions/";
