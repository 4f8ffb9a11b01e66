//! Views of TCP and UDP objects.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use balance::CoarseInstant;
use config::dynamic::{ObjectMap, TcpMiddleware, TcpRouter, TcpService, UdpRouter, UdpService};
use routing::compile::{Layer4ObjectInfo, RuntimeStatus};
use routing::{ServerPool, provider_of};
use serde::Serialize;
use site_status::ServerSubject;

use super::server_states::{ClusterServers, PoolEntry, ServerStateView, coarse_now};
use super::{RedactedSettings, error_messages};
use crate::list_query::{ListPage, ListQuery, NamedItem};
use crate::routes::ConfigSection;
use crate::used_by_index::UsedByIndex;

/// A router in `/api/rawdata`.
#[derive(Serialize)]
pub(crate) struct RawLayer4Router<'a, T> {
    #[serde(flatten)]
    router: &'a T,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    error: Vec<&'a str>,
    status: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    using: Vec<&'a str>,
}

/// A service or middleware in `/api/rawdata`.
#[derive(Serialize)]
pub(crate) struct RawLayer4Object<'a, T> {
    #[serde(flatten)]
    object: RedactedSettings<&'a T>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    error: Vec<&'a str>,
    status: &'static str,
    #[serde(rename = "usedBy", skip_serializing_if = "Vec::is_empty")]
    used_by: Vec<&'a str>,
    #[serde(rename = "serverStatus", skip_serializing_if = "BTreeMap::is_empty")]
    server_status: BTreeMap<&'a str, &'static str>,
}

/// A server in `/api/tcp/services/{name}/servers`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Layer4ServerView<'a> {
    address: &'a str,
    status: &'static str,
    weight: i64,
    /// Open connections or UDP sessions. Like the other counters, it is this node's.
    open: usize,
    /// Cumulative total.
    connections: u64,
    failures: u64,
    /// Counts closed connections only.
    bytes_to_server: u64,
    bytes_from_server: u64,
    #[serde(flatten)]
    cluster_state: ServerStateView,
}

/// A server in `/api/tcp/servers`.
#[derive(Serialize)]
pub(crate) struct Layer4ServerListItem<'a> {
    service: &'a str,
    #[serde(flatten)]
    server: Layer4ServerView<'a>,
}

/// Returns the servers of a service with their counters.
pub(crate) fn servers<'a, T>(
    service: (&'a String, &'a Layer4ObjectInfo<T>),
    cluster: &ClusterServers,
) -> Vec<Layer4ServerView<'a>> {
    pool_entries(service).map(|entry| Layer4ServerView::new(entry, cluster)).collect()
}

/// Returns the TCP or UDP servers that match the query.
pub(crate) fn list_all_servers<'a>(
    runtime: &'a RuntimeStatus,
    section: ConfigSection,
    query: &ListQuery,
    cluster: &ClusterServers,
) -> Result<ListPage<Layer4ServerListItem<'a>>, String> {
    let mut found = all_entries(runtime, section);
    found.retain(|entry| cluster.matches(*entry, query));
    let ListPage { items, next_page, total } = query.paginate(found)?;
    let view = |entry: PoolEntry<'a>| Layer4ServerListItem {
        service: entry.service,
        server: Layer4ServerView::new(entry, cluster),
    };
    Ok(ListPage { items: items.into_iter().map(view).collect(), next_page, total })
}

pub(crate) fn all_entries(runtime: &RuntimeStatus, section: ConfigSection) -> Vec<PoolEntry<'_>> {
    match section {
        ConfigSection::TcpServices => runtime.tcp_services.iter().flat_map(pool_entries).collect(),
        _ => runtime.udp_services.iter().flat_map(pool_entries).collect(),
    }
}

fn pool_entries<'a, T>(
    (service, info): (&'a String, &'a Layer4ObjectInfo<T>),
) -> impl Iterator<Item = PoolEntry<'a>> {
    let servers = ServerSubject::from_layer4(info).enumerate();
    servers.filter_map(move |(index, server)| {
        Some(PoolEntry { service, server, pool: info.pool()?, index })
    })
}

impl<'a> Layer4ServerView<'a> {
    fn new(entry: PoolEntry<'a>, cluster: &ClusterServers) -> Self {
        let PoolEntry { server, pool, index, .. } = entry;
        let value = |count: &AtomicU64| count.load(Relaxed);
        let totals = &server.endpoint.totals;
        Self {
            address: server.name,
            status: server.endpoint.status(coarse_now()),
            weight: pool.weight(index),
            open: server.endpoint.open_connections.value(),
            connections: value(&totals.connections),
            failures: value(&totals.failures),
            bytes_to_server: value(&totals.bytes_sent),
            bytes_from_server: value(&totals.bytes_received),
            cluster_state: cluster.view(entry),
        }
    }
}

/// An object in a list response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Layer4ListItem<'a, T> {
    #[serde(flatten)]
    facts: T,
    name: &'a str,
    provider: &'a str,
    #[serde(rename = "type", skip_serializing_if = "str::is_empty")]
    kind: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    priority_str: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    queue_length: Option<usize>,
}

impl<'a, T> RawLayer4Router<'a, T> {
    pub(crate) fn new(info: &'a Layer4ObjectInfo<T>) -> Self {
        Self {
            router: &info.settings,
            error: error_messages(&info.errors),
            status: info.status.as_str(),
            using: info.entry_points.iter().map(|name| &**name).collect(),
        }
    }
}

impl<'a, T> RawLayer4Object<'a, T> {
    pub(crate) fn new(info: &'a Layer4ObjectInfo<T>, used_by: Vec<&'a str>) -> Self {
        let Layer4ObjectInfo { settings: object, errors, status, .. } = info;
        let server_status = BTreeMap::new();
        let object = RedactedSettings::Plain(object);
        Self {
            object,
            error: error_messages(errors),
            status: status.as_str(),
            used_by,
            server_status,
        }
    }
}

impl<'a> RawLayer4Object<'a, TcpService> {
    /// A service with the health of its servers.
    pub(crate) fn from_tcp_service(
        info: &'a Layer4ObjectInfo<TcpService>,
        used_by: Vec<&'a str>,
    ) -> Self {
        let now = CoarseInstant::from_instant(Instant::now());
        let servers = info.servers().iter();
        let server_status = servers.map(|server| (&*server.address, server.endpoint.status(now)));
        let object = RedactedSettings::new(info.settings.to_redacted_json(), &info.settings);
        Self { object, server_status: server_status.collect(), ..Self::new(info, used_by) }
    }
}

impl<'a, T> Layer4ListItem<'a, T> {
    fn new(name: &'a str, facts: T, kind: &'static str) -> Self {
        Self {
            facts,
            name,
            provider: provider_of(name),
            kind,
            priority_str: String::new(),
            queue_length: None,
        }
    }
}

pub(crate) fn raw_tcp_middleware(
    info: &Layer4ObjectInfo<TcpMiddleware>,
) -> RawLayer4Object<'_, TcpMiddleware> {
    // Traefik: never reports `usedBy` here.
    RawLayer4Object::new(info, Vec::new())
}

pub(crate) fn tcp_router_item<'a>(
    name: &'a str,
    info: &'a Layer4ObjectInfo<TcpRouter>,
) -> Layer4ListItem<'a, RawLayer4Router<'a, TcpRouter>> {
    let priority_str = info.settings.priority.to_string();
    Layer4ListItem { priority_str, ..Layer4ListItem::new(name, RawLayer4Router::new(info), "") }
}

pub(crate) fn udp_router_item<'a>(
    name: &'a str,
    info: &'a Layer4ObjectInfo<UdpRouter>,
) -> Layer4ListItem<'a, RawLayer4Router<'a, UdpRouter>> {
    Layer4ListItem::new(name, RawLayer4Router::new(info), "")
}

pub(crate) fn tcp_service_item<'a>(
    name: &'a str,
    info: &'a Layer4ObjectInfo<TcpService>,
    index: &'a UsedByIndex,
) -> Layer4ListItem<'a, RawLayer4Object<'a, TcpService>> {
    let facts = RawLayer4Object::from_tcp_service(info, index.tcp_services.get(name));
    let queue_length = info.pool().and_then(ServerPool::reported_queue_length);
    Layer4ListItem { queue_length, ..Layer4ListItem::new(name, facts, info.settings.kind()) }
}

pub(crate) fn udp_service_item<'a>(
    name: &'a str,
    info: &'a Layer4ObjectInfo<UdpService>,
    index: &'a UsedByIndex,
) -> Layer4ListItem<'a, RawLayer4Object<'a, UdpService>> {
    Layer4ListItem::new(
        name,
        RawLayer4Object::new(info, index.udp_services.get(name)),
        info.settings.kind(),
    )
}

pub(crate) fn tcp_middleware_item<'a>(
    name: &'a str,
    info: &'a Layer4ObjectInfo<TcpMiddleware>,
) -> Layer4ListItem<'a, RawLayer4Object<'a, TcpMiddleware>> {
    Layer4ListItem::new(name, raw_tcp_middleware(info), info.settings.kind())
}

/// Returns the TCP routers that match the query.
pub(crate) fn list_tcp_routers<'a>(
    runtime: &'a RuntimeStatus,
    query: &ListQuery,
) -> Result<ListPage<NamedItem<'a, Layer4ObjectInfo<TcpRouter>>>, String> {
    let keep = |name: &str, info: &Layer4ObjectInfo<TcpRouter>| {
        let (router, wanted) = (&info.settings, &*query.middleware_name);
        query.matches_status(info.status.as_str())
            && query.matches_search(&[&router.rule, name])
            && query.matches_service(&router.service)
            && (wanted.is_empty() || router.middlewares.iter().any(|used| used == wanted))
    };
    query.list(&runtime.tcp_routers, keep, |column, a, b| {
        let (left, right) = (&a.1.settings, &b.1.settings);
        match column {
            "priority" => left.priority.cmp(&right.priority),
            "rule" => left.rule.cmp(&right.rule),
            "service" => left.service.cmp(&right.service),
            "entryPoints" => left.entry_points.len().cmp(&right.entry_points.len()),
            _ => compare_by_column(column, a, b),
        }
    })
}

/// Returns the UDP routers that match the query.
pub(crate) fn list_udp_routers<'a>(
    runtime: &'a RuntimeStatus,
    query: &ListQuery,
) -> Result<ListPage<NamedItem<'a, Layer4ObjectInfo<UdpRouter>>>, String> {
    let keep = |name: &str, info: &Layer4ObjectInfo<UdpRouter>| {
        query.matches_status(info.status.as_str())
            && query.matches_search(&[name])
            && query.matches_service(&info.settings.service)
    };
    query.list(&runtime.udp_routers, keep, |column, a, b| {
        let (left, right) = (&a.1.settings, &b.1.settings);
        match column {
            "service" => left.service.cmp(&right.service),
            "entryPoints" => left.entry_points.len().cmp(&right.entry_points.len()),
            _ => compare_by_column(column, a, b),
        }
    })
}

/// Returns the services or middlewares that match the query.
pub(crate) fn list_objects<'a, T: Layer4SortKeys>(
    objects: &'a ObjectMap<Layer4ObjectInfo<T>>,
    query: &ListQuery,
) -> Result<ListPage<NamedItem<'a, Layer4ObjectInfo<T>>>, String> {
    let keep = |name: &str, info: &Layer4ObjectInfo<T>| {
        query.matches_status(info.status.as_str()) && query.matches_search(&[name])
    };
    query.list(objects, keep, |column, a, b| match column {
        "type" => a.1.settings.kind().cmp(b.1.settings.kind()),
        "servers" => a.1.settings.server_count().cmp(&b.1.settings.server_count()),
        _ => compare_by_column(column, a, b),
    })
}

fn compare_by_column<T>(
    column: &str,
    a: NamedItem<'_, Layer4ObjectInfo<T>>,
    b: NamedItem<'_, Layer4ObjectInfo<T>>,
) -> Ordering {
    match column {
        "provider" => provider_of(a.0).cmp(provider_of(b.0)),
        "status" => a.1.status.as_str().cmp(b.1.status.as_str()),
        _ => Ordering::Equal,
    }
}

/// Sort keys of TCP and UDP services and middlewares.
pub(crate) trait Layer4SortKeys {
    /// Returns the name of the first of Traefik's fields that is set, in lowercase.
    fn kind(&self) -> &'static str;

    fn server_count(&self) -> usize {
        0
    }
}

impl Layer4SortKeys for TcpService {
    fn kind(&self) -> &'static str {
        if self.failover.is_some() {
            return "failover";
        }
        service_type(self.load_balancer.is_some(), self.weighted.is_some())
    }

    fn server_count(&self) -> usize {
        self.load_balancer.as_ref().map_or(0, |balancer| balancer.servers.len())
    }
}

impl Layer4SortKeys for UdpService {
    fn kind(&self) -> &'static str {
        service_type(self.load_balancer.is_some(), self.weighted.is_some())
    }

    fn server_count(&self) -> usize {
        self.load_balancer.as_ref().map_or(0, |balancer| balancer.servers.len())
    }
}

impl Layer4SortKeys for TcpMiddleware {
    fn kind(&self) -> &'static str {
        let kinds = [
            (self.in_flight_conn.is_some(), "inflightconn"),
            (self.ip_white_list.is_some(), "ipwhitelist"),
            (self.ip_allow_list.is_some(), "ipallowlist"),
            (self.rate_limit.is_some(), "ratelimit"),
            (self.bandwidth_limit.is_some(), "bandwidthlimit"),
        ];
        kinds.iter().find(|(is_set, _)| *is_set).map_or("", |(_, kind)| kind)
    }
}

fn service_type(has_servers: bool, has_services: bool) -> &'static str {
    match (has_servers, has_services) {
        (true, _) => "loadbalancer",
        (false, true) => "weighted",
        (false, false) => "",
    }
}
