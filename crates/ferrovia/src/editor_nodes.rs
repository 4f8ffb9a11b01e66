//! Connects the editor to the other control nodes of the cluster.

use std::sync::Arc;

use bytes::Bytes;
use cluster::{Cluster, RpcError};
use edit_history::Repository;
use editor::{ControlNodes, Editor, PeerError};
use replication::{BoxFuture, ReplicatedStore};
use serde_json::Value;

pub(crate) struct EditorNodes {
    cluster: Cluster,
    repository: Arc<Repository>,
}

impl EditorNodes {
    pub(crate) fn new(cluster: Cluster) -> Self {
        let repository = Arc::new(Repository::new(cluster.replicated_store().clone()));
        Self { cluster, repository }
    }

    /// Passes the requests of other nodes to the editor.
    pub(crate) fn serve(&self, editor: &Arc<Editor>) {
        let editor = Arc::clone(editor);
        self.cluster
            .add_rpc_route(REQUEST_PATH_PREFIX, Arc::new(move |path| editor.respond_to_peer(path)));
    }
}

impl ControlNodes for EditorNodes {
    fn store(&self) -> &ReplicatedStore {
        self.cluster.replicated_store()
    }

    fn repository(&self) -> Arc<Repository> {
        Arc::clone(&self.repository)
    }

    fn peer_names(&self) -> Vec<String> {
        let controls = self.cluster.nodes().into_iter().filter(|node| node.role == "control");
        controls.map(|node| node.name).filter(|name| *name != self.cluster.node_name()).collect()
    }

    fn query_all<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Vec<(String, Result<Bytes, PeerError>)>> {
        let cause = |error| match error {
            RpcError::Unreachable => PeerError::Unreachable,
            RpcError::NotFound => PeerError::NoEditor,
        };
        Box::pin(async move {
            let responses = self
                .cluster
                .query_each_peer(&format!("{REQUEST_PATH_PREFIX}{path}"))
                .await
                .into_iter();
            responses.map(|(node, response)| (node, response.map_err(cause))).collect()
        })
    }

    fn announce(&self, value: Value) {
        self.cluster.announce(ANNOUNCEMENT_TOPIC, value);
    }

    fn announcements(&self) -> Vec<(String, Option<Value>)> {
        self.cluster.announcements(ANNOUNCEMENT_TOPIC)
    }
}

const ANNOUNCEMENT_TOPIC: &str = "editor";
const REQUEST_PATH_PREFIX: &str = "editor/";
