//! The data of other nodes: the reports that they send, and which nodes are missing.
//!
//! Nothing is collected in the background. A read sends its path and parameters to the nodes, and
//! its view merges their reports with the local data. A data node's report is untrusted: it is
//! decoded into types that have no node name, and is never passed through.

mod replies;
mod report;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde::Serialize;
pub(crate) use site_status::{Rates, Step, parse_optional_time, parse_time, time_to_millis};

pub(crate) use self::replies::{MissingNode, NodeNames, NodeReplies};
pub(crate) use self::report::Report;

/// The nodes that this node can query.
pub trait ClusterNodes: Send + Sync {
    fn local_name(&self) -> String;

    /// Empty on a data node, which has no access to the data of others.
    fn other_names(&self) -> Vec<String>;

    fn condition(&self) -> ClusterCondition;

    /// Passes a query to the [`NodeReporter`](crate::NodeReporter) of one or all other nodes.
    /// Returns their replies by name.
    fn query(
        &self,
        query: String,
        node: Option<String>,
        reply_bytes_max: usize,
    ) -> BoxFuture<'_, BTreeMap<String, Result<String, MissingReason>>>;
}

/// What the membership says about the nodes.
#[derive(Default)]
pub struct ClusterCondition {
    /// The nodes that are down after they announced their shutdown.
    pub stopped_nodes: Vec<String>,
    /// Whether drains have left no node ready.
    pub is_fully_drained: bool,
}

/// Why a response lacks a node's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "&'static str")]
pub enum MissingReason {
    Unreachable,
    /// The node does not know the query.
    Unsupported,
    /// Several processes use the name.
    Duplicate,
    Invalid,
    /// The node does not record requests.
    Disabled,
    /// Only a part of the data fits the size limit.
    Truncated,
}

impl From<MissingReason> for &'static str {
    fn from(reason: MissingReason) -> Self {
        match reason {
            MissingReason::Unreachable => "unreachable",
            MissingReason::Unsupported => "unsupported",
            MissingReason::Duplicate => "duplicate",
            MissingReason::Invalid => "invalid",
            MissingReason::Disabled => "disabled",
            MissingReason::Truncated => "truncated",
        }
    }
}
