//! Reads of the servers of one service, or of all.

use api_http::response::ApiResponse;
use control::ControlPlaneState;
use routing::compile::RuntimeStatus;

use super::responses::{not_found_response, page_response};
use crate::cluster_view::NodeReplies;
use crate::list_query::ListQuery;
use crate::routes::{ApiRoute, ConfigSection};
use crate::server_overrides::servers_response;
use crate::views::server_states::{self, ClusterServers};
use crate::views::{layer4, servers};

pub(super) fn respond(
    route: &ApiRoute<'_>,
    state: &ControlPlaneState,
    query: &ListQuery,
    replies: &NodeReplies,
) -> ApiResponse {
    let (runtime, cluster) = (&state.runtime, &ClusterServers::new(replies, state));
    match route {
        ApiRoute::Servers(service) => servers_response(runtime, service, None, cluster),
        ApiRoute::Server(service, url) => servers_response(runtime, service, Some(url), cluster),
        ApiRoute::AllLayer4Servers(section) => {
            page_response(layer4::list_all_servers(runtime, *section, query, cluster), |it| it)
        }
        ApiRoute::Layer4Servers(section, name) => {
            let (tcp, udp) = (&runtime.tcp_services, &runtime.udp_services);
            let found = match section {
                ConfigSection::TcpServices => {
                    tcp.get_key_value(&**name).map(|it| layer4::servers(it, cluster))
                }
                _ => udp.get_key_value(&**name).map(|it| layer4::servers(it, cluster)),
            };
            found.map_or_else(|| not_found_response("service", name), |it| ApiResponse::json(&it))
        }
        _ => page_response(servers::list_all(runtime, query, cluster), |it| it),
    }
}

/// Returns this node's part of the same read. `services` limits a list of all servers.
pub(super) fn report(
    route: &ApiRoute<'_>,
    runtime: &RuntimeStatus,
    query: &ListQuery,
    services: Option<&[String]>,
    bytes_max: usize,
) -> Option<String> {
    let mut entries = match route {
        ApiRoute::AllLayer4Servers(section) | ApiRoute::Layer4Servers(section, _) => {
            layer4::all_entries(runtime, *section)
        }
        _ => servers::all_entries(runtime).collect(),
    };
    entries.retain(|entry| match route {
        ApiRoute::Servers(name) | ApiRoute::Server(name, _) | ApiRoute::Layer4Servers(_, name) => {
            entry.service == name
        }
        _ => services.is_none_or(|names| names.iter().any(|name| name == entry.service)),
    });
    server_states::report(entries.into_iter(), query, bytes_max)
}
