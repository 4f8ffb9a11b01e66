//! Reads of routers, services and middlewares, and of their traffic.

use std::sync::Arc;

use api_http::response::ApiResponse;
use control::ControlPlaneState;
use http::StatusCode;
use routing::compile::RuntimeStatus;
use telemetry::traffic::TrafficScope;

use super::StateHandlers;
use super::responses::{not_found_response, object_response, page_response};
use crate::cluster_view::NodeReplies;
use crate::list_query::ListQuery;
use crate::routes::{ApiRoute, ConfigSection};
use crate::views::middlewares::MiddlewareView;
use crate::views::routers::RouterView;
use crate::views::services::ServiceView;
use crate::views::traffic::{ObjectTrafficView, TrafficSortKeys, TrafficView};
use crate::views::traffic_series::SeriesSet;
use crate::views::{self, layer4, middlewares, routers, services};

impl StateHandlers {
    pub(super) fn list_objects(
        &self,
        section: ConfigSection,
        runtime: &Arc<RuntimeStatus>,
        query: ListQuery,
        replies: &NodeReplies,
    ) -> ApiResponse {
        let remote = Arc::new(replies.observations());
        let query = &self.filter_by_health(section, query, &remote);
        match section {
            ConfigSection::Routers => {
                let traffic_keys =
                    TrafficSortKeys::new(&self.traffic, TrafficScope::Router, query, &remote);
                page_response(routers::list(runtime, query, &traffic_keys), |(name, info)| {
                    RouterView::new(name, info)
                })
            }
            ConfigSection::Services => {
                let index = self.used_by_index(runtime);
                let traffic_keys =
                    TrafficSortKeys::new(&self.traffic, TrafficScope::Service, query, &remote);
                page_response(services::list(runtime, query, &traffic_keys), |(name, info)| {
                    ServiceView::new(name, info, &index)
                })
            }
            ConfigSection::Middlewares => {
                let index = self.used_by_index(runtime);
                page_response(middlewares::list(runtime, query), |(name, info)| {
                    MiddlewareView::new(name, info, &index)
                })
            }
            ConfigSection::TcpRouters => {
                page_response(layer4::list_tcp_routers(runtime, query), |(name, info)| {
                    layer4::tcp_router_item(name, info)
                })
            }
            ConfigSection::TcpServices => {
                let index = self.used_by_index(runtime);
                page_response(layer4::list_objects(&runtime.tcp_services, query), |(name, info)| {
                    layer4::tcp_service_item(name, info, &index)
                })
            }
            ConfigSection::TcpMiddlewares => page_response(
                layer4::list_objects(&runtime.tcp_middlewares, query),
                |(name, info)| layer4::tcp_middleware_item(name, info),
            ),
            ConfigSection::UdpRouters => {
                page_response(layer4::list_udp_routers(runtime, query), |(name, info)| {
                    layer4::udp_router_item(name, info)
                })
            }
            ConfigSection::UdpServices => {
                let index = self.used_by_index(runtime);
                page_response(layer4::list_objects(&runtime.udp_services, query), |(name, info)| {
                    layer4::udp_service_item(name, info, &index)
                })
            }
        }
    }

    pub(super) fn get_object(
        &self,
        section: ConfigSection,
        runtime: &Arc<RuntimeStatus>,
        name: &str,
    ) -> ApiResponse {
        match section {
            ConfigSection::Routers => object_response(
                "router",
                name,
                runtime.routers.get_key_value(name),
                RouterView::new,
            ),
            ConfigSection::Services => {
                let index = self.used_by_index(runtime);
                object_response(
                    "service",
                    name,
                    runtime.services.get_key_value(name),
                    |name, info| ServiceView::new(name, info, &index),
                )
            }
            ConfigSection::Middlewares => {
                let index = self.used_by_index(runtime);
                object_response(
                    "middleware",
                    name,
                    runtime.middlewares.get_key_value(name),
                    |name, info| MiddlewareView::new(name, info, &index),
                )
            }
            ConfigSection::TcpRouters => {
                let found = runtime.tcp_routers.get_key_value(name);
                object_response("router", name, found, layer4::tcp_router_item)
            }
            ConfigSection::TcpServices => {
                let index = self.used_by_index(runtime);
                object_response(
                    "service",
                    name,
                    runtime.tcp_services.get_key_value(name),
                    |name, info| layer4::tcp_service_item(name, info, &index),
                )
            }
            ConfigSection::TcpMiddlewares => {
                let found = runtime.tcp_middlewares.get_key_value(name);
                object_response("middleware", name, found, layer4::tcp_middleware_item)
            }
            ConfigSection::UdpRouters => {
                let found = runtime.udp_routers.get_key_value(name);
                object_response("router", name, found, layer4::udp_router_item)
            }
            ConfigSection::UdpServices => {
                let index = self.used_by_index(runtime);
                object_response(
                    "service",
                    name,
                    runtime.udp_services.get_key_value(name),
                    |name, info| layer4::udp_service_item(name, info, &index),
                )
            }
        }
    }

    /// Handles the traffic endpoints, which Traefik does not have.
    pub(super) fn get_traffic(
        &self,
        route: &ApiRoute<'_>,
        state: &ControlPlaneState,
        query: &ListQuery,
        replies: &NodeReplies,
    ) -> ApiResponse {
        let traffic = &self.traffic;
        let steps = match query.step_count() {
            Ok(steps) => steps,
            Err(message) => return ApiResponse::error(StatusCode::BAD_REQUEST, &message),
        };
        let series = |object| SeriesSet::live(traffic, state, object, steps).merged(replies);
        match route {
            ApiRoute::TrafficRates(kind) => {
                page_response(views::traffic::list(traffic, *kind, query, replies), |it| it)
            }
            ApiRoute::TrafficOf(kind, name) => {
                let noun = match kind {
                    TrafficScope::EntryPoint => "entry point",
                    TrafficScope::Router => "router",
                    TrafficScope::Service => "service",
                };
                match ObjectTrafficView::new(series(Some((*kind, &**name))), *kind, name) {
                    Some(view) => ApiResponse::json(&view),
                    None => not_found_response(noun, name),
                }
            }
            _ => ApiResponse::json(&TrafficView::new(series(None), replies)),
        }
    }
}
