//! The heartbeat that control nodes exchange.

use clients::{HttpRequestError, OutboundHttpClient};
use serde::{Deserialize, Serialize};

use crate::Cluster;
use crate::membership::{NodeHello, NodeInfo};
use crate::rate_limit_usage::RateLimitUsageReport;

/// A request or response between two control nodes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PeerMessage {
    pub(crate) hello: NodeHello,
    /// What the sender's rate limits have admitted.
    #[serde(default)]
    pub(crate) counts: Vec<RateLimitUsageReport>,
    /// The data nodes that report to the sender.
    #[serde(default)]
    pub(crate) data: Vec<RelayedReport>,
}

impl PeerMessage {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self { hello: cluster.membership.local_hello(), counts: Vec::new(), data: Vec::new() }
    }
}

pub(crate) async fn send(
    cluster: &Cluster,
    client: &OutboundHttpClient,
    message: &PeerMessage,
) -> Result<PeerMessage, HttpRequestError> {
    let body = serde_json::to_vec(message).unwrap_or_default();
    cluster.membership.post_to_peer(client, PATH, body).await?.error_for_status()?.json()
}

/// The path, which includes the protocol version.
pub(crate) const PATH: &str = "/v1/exchange";

/// A data node's last report, as relayed by another control node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RelayedReport {
    pub(crate) node: NodeInfo,
    pub(crate) milliseconds_ago: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_problems: bool,
}
