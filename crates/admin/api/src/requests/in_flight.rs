//! The oldest requests in flight.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use telemetry::saturation::InFlightRequest;
use util::CompactSort;

use super::reader::Reader;
use super::view::redacted_server_url;

#[derive(Serialize, Deserialize)]
pub(super) struct InFlightView {
    /// Set in a cluster.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    /// The time since the request arrived.
    age: u64,
    client: Option<IpAddr>,
    method: String,
    site: String,
    path: Option<String>,
    router: String,
    service: String,
    /// `null` until a server is picked.
    server: Option<String>,
    /// `null` until the response starts.
    status: Option<u16>,
}

impl InFlightView {
    pub(super) fn new((request, server): (InFlightRequest, Option<Arc<str>>)) -> Self {
        Self {
            node: None,
            age: request.age.as_millis() as u64,
            client: Some(request.client),
            method: request.method,
            site: request.host,
            path: Some(request.path),
            router: request.router.to_string(),
            service: request.service.to_string(),
            server: server.as_deref().map(redacted_server_url),
            status: request.status,
        }
    }
}

/// Names the node, and hides what the reader may not see.
pub(super) fn prepare(requests: &mut Vec<InFlightView>, node: Option<&str>, reader: &Reader) {
    keep_oldest(requests);
    for request in requests {
        request.node = node.map(str::to_owned);
        request.client.take_if(|_| !reader.can_view_client_ips_for(&request.site));
        request.path.take_if(|_| !reader.can_view_paths);
    }
}

/// Requests that wait come first, because healthy streams would otherwise hide them.
pub(super) fn keep_oldest(requests: &mut Vec<InFlightView>) {
    requests.compact_sort_by_key(|request| (request.status.is_some(), Reverse(request.age)));
    let waiting_count = requests.partition_point(|request| request.status.is_none());
    requests.truncate(waiting_count + LISTED_MAX);
    requests.drain(LISTED_MAX.min(waiting_count)..waiting_count);
}

const LISTED_MAX: usize = 10;
