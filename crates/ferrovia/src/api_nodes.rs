//! Connects the API to the other nodes of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use alerting::AlertManager;
use api::{ClusterCondition, ClusterNodes, MissingReason, NodeReporter};
use cluster::{Cluster, NodeQuery, NodeQueryError};
use node::machine_drains::{self, MachineDrains};
use replication::BoxFuture;

pub(crate) struct ApiNodes(pub(crate) Cluster);

impl ApiNodes {
    /// Passes the queries of control nodes to the reporter, the alerts or the drains.
    pub(crate) fn serve(
        &self,
        reporter: NodeReporter,
        alerts: Arc<AlertManager>,
        machines: MachineDrains,
    ) {
        let reporter = Arc::new(reporter);
        self.0.set_query_handler(Arc::new(move |query| {
            if query.text.starts_with(machine_drains::QUERY_PREFIX) {
                return Box::pin(machines.clone().reply(query.text));
            }
            if query.text.starts_with(alerting::QUERY_PREFIX) {
                let reply = alerts.reply(&query.text, query.reply_bytes_max);
                return Box::pin(std::future::ready(reply));
            }
            Box::pin(Arc::clone(&reporter).reply(query.text, query.reply_bytes_max))
        }));
    }
}

impl ClusterNodes for ApiNodes {
    fn local_name(&self) -> String {
        self.0.node_name()
    }

    fn other_names(&self) -> Vec<String> {
        let own_name = self.0.node_name();
        let nodes = if self.0.is_data_node() { Vec::new() } else { self.0.nodes() };
        nodes.into_iter().map(|node| node.name).filter(|name| *name != own_name).collect()
    }

    fn condition(&self) -> ClusterCondition {
        ClusterCondition {
            stopped_nodes: self.0.stopped_nodes(),
            is_fully_drained: self.0.is_fully_drained(),
        }
    }

    fn query(
        &self,
        query: String,
        node: Option<String>,
        reply_bytes_max: usize,
    ) -> BoxFuture<'_, BTreeMap<String, Result<String, MissingReason>>> {
        let reason = |error| match error {
            NodeQueryError::Unreachable => MissingReason::Unreachable,
            NodeQueryError::Unsupported => MissingReason::Unsupported,
            NodeQueryError::Duplicate => MissingReason::Duplicate,
            NodeQueryError::Invalid => MissingReason::Invalid,
        };
        Box::pin(async move {
            let query = NodeQuery { text: query.into(), node, reply_bytes_max };
            let replies = self.0.query_nodes(&query).await.into_iter();
            replies.map(|(node, reply)| (node, reply.map_err(reason))).collect()
        })
    }
}
