//! Views of an HTTP service's servers, including operator overrides.

use std::borrow::Cow;

use config::redacted_url;
use routing::LoadBalancer;
use routing::compile::RuntimeStatus;
use serde::Serialize;
use site_status::ServerSubject;

use super::server_states::{ClusterServers, PoolEntry, ServerStateView, coarse_now};
use crate::list_query::{ListPage, ListQuery};

/// A server in `/api/http/services/{name}/servers`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerView<'a> {
    url: Cow<'a, str>,
    /// `UP`, `DOWN`, `DRAIN` or `MAINT` on this node, as in `serverStatus`.
    status: &'static str,
    /// Administrative state set by an override.
    state: &'static str,
    /// Effective weight.
    weight: i64,
    configured_weight: i64,
    #[serde(flatten)]
    cluster_state: ServerStateView,
}

/// A server in `/api/http/servers`.
#[derive(Serialize)]
pub(crate) struct ServerListItem<'a> {
    service: &'a str,
    #[serde(flatten)]
    server: ServerView<'a>,
}

/// Returns the servers of all services that match the query.
pub(crate) fn list_all<'a>(
    runtime: &'a RuntimeStatus,
    query: &ListQuery,
    cluster: &ClusterServers,
) -> Result<ListPage<ServerListItem<'a>>, String> {
    let found = all_entries(runtime).filter(|entry| cluster.matches(*entry, query));
    let ListPage { items, next_page, total } = query.paginate(found.collect())?;
    let items = items.into_iter().map(|entry| ServerListItem::new(entry, cluster)).collect();
    Ok(ListPage { items, next_page, total })
}

/// Returns all servers of a load balancer, in configuration order.
pub(crate) fn list<'a>(
    service: &'a str,
    balancer: &'a LoadBalancer,
    cluster: &ClusterServers,
) -> Vec<ServerView<'a>> {
    entries(service, balancer).map(|entry| ServerView::new(entry, cluster)).collect()
}

pub(crate) fn all_entries(runtime: &RuntimeStatus) -> impl Iterator<Item = PoolEntry<'_>> {
    let balancers = runtime.services.iter().filter_map(|(name, info)| {
        info.compiled.as_ref()?.0.load_balancer().map(|balancer| (name, balancer))
    });
    balancers.flat_map(|(service, balancer)| entries(service, balancer))
}

fn entries<'a>(
    service: &'a str,
    balancer: &'a LoadBalancer,
) -> impl Iterator<Item = PoolEntry<'a>> {
    balancer.servers.iter().enumerate().map(move |(index, server)| PoolEntry {
        service,
        server: ServerSubject::from_http(balancer, server),
        pool: &balancer.pool,
        index,
    })
}

impl<'a> ServerListItem<'a> {
    pub(crate) fn new(entry: PoolEntry<'a>, cluster: &ClusterServers) -> Self {
        Self { service: entry.service, server: ServerView::new(entry, cluster) }
    }
}

impl<'a> ServerView<'a> {
    fn new(entry: PoolEntry<'a>, cluster: &ClusterServers) -> Self {
        let PoolEntry { server, pool, index, .. } = entry;
        Self {
            url: redacted_url(server.name),
            status: server.endpoint.status(coarse_now()),
            state: server.endpoint.overrides.own_admin_state().as_str(),
            weight: pool.weight(index),
            configured_weight: pool.configured_weight(index),
            cluster_state: cluster.view(entry),
        }
    }
}

/// Status of a server that accepts requests.
pub(crate) const UP: &str = "UP";
