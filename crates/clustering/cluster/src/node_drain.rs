//! Drains a node at an operator's request, from the command socket or the API.

use std::time::Duration;

use http::StatusCode;
use tokio::time::Instant;

use crate::Cluster;
use crate::membership::{NodeInfo, NodeStatus};

/// Why a node's drain state did not change.
#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    #[error("unknown node {name:?}; known nodes: {}", known_nodes.join(", "))]
    UnknownNode { name: String, known_nodes: Vec<String> },
    #[error("a data node cannot drain another node: run the command on a control node")]
    DataNode,
    #[error("{0}")]
    NotStored(String),
    #[error("timed out waiting for {0} to confirm")]
    Unconfirmed(String),
}

impl DrainError {
    /// Returns the HTTP status for the operator.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::UnknownNode { .. } => StatusCode::NOT_FOUND,
            Self::DataNode => StatusCode::FORBIDDEN,
            Self::NotStored(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unconfirmed(_) => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

impl Cluster {
    /// Drains or undrains a node, and waits until it has confirmed the new state or is down.
    ///
    /// # Errors
    /// See [`DrainError`].
    pub async fn set_drained(&self, name: &str, is_drained: bool) -> Result<(), DrainError> {
        let find = || self.nodes().into_iter().find(|node| node.name == name);
        if find().is_none() {
            let known_nodes = self.nodes().into_iter().map(|node| node.name).collect();
            return Err(DrainError::UnknownNode { name: name.to_owned(), known_nodes });
        }
        if self.is_data_node && name != self.membership.node_name() {
            return Err(DrainError::DataNode);
        }
        let stored = self.write_drain_state(name, is_drained).await;
        stored.map_err(|error| DrainError::NotStored(error.to_string()))?;
        let end = Instant::now() + CONFIRMATION_TIMEOUT;
        while Instant::now() < end {
            let status = find().map_or(NodeStatus::Down, |node| node.status);
            if status == NodeStatus::Down || (status == NodeStatus::Drained) == is_drained {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Err(DrainError::Unconfirmed(name.to_owned()))
    }

    /// Returns `true` if drains have left none of several nodes ready. A data node cannot tell,
    /// because it does not know the other data nodes.
    pub fn is_fully_drained(&self) -> bool {
        let nodes = self.nodes();
        let has = |status| nodes.iter().any(|node| node.status == status);
        !self.is_data_node && nodes.len() > 1 && has(NodeStatus::Drained) && !has(NodeStatus::Ready)
    }
}

pub(crate) fn mark_last_ready(nodes: &mut [NodeInfo]) {
    let has_others = nodes.len() > 1;
    let mut ready = nodes.iter_mut().filter(|node| node.status == NodeStatus::Ready);
    if let (Some(only), None) = (ready.next(), ready.next()) {
        only.is_last_ready = has_others;
    }
}

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
