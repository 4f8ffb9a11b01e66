//! The names and help texts of the recorded metrics, as in Traefik 3.7.

use crate::metrics::series::Scope;

/// A metric name and its help text.
pub(super) type NameAndHelp = (&'static str, &'static str);

/// The request metric names of one scope.
pub(super) struct Names {
    pub(super) requests: NameAndHelp,
    pub(super) tls_requests: NameAndHelp,
    pub(super) duration: NameAndHelp,
    pub(super) request_bytes: NameAndHelp,
    pub(super) response_bytes: NameAndHelp,
}

impl Names {
    pub(super) fn for_scope(scope: Scope) -> &'static Self {
        match scope {
            Scope::EntryPoint | Scope::Middleware => &ENTRY_POINT_METRICS,
            Scope::Router => &ROUTER_METRICS,
            Scope::Service => &SERVICE_METRICS,
            Scope::Server => &SERVER_METRICS,
        }
    }
}

// The help texts are Traefik's, so that the output is identical.
const ENTRY_POINT_METRICS: Names = Names {
    requests: (
        "traefik_entrypoint_requests_total",
        "How many HTTP requests processed on an entrypoint, partitioned by status code, protocol, and method.",
    ),
    tls_requests: (
        "traefik_entrypoint_requests_tls_total",
        "How many HTTP requests with TLS processed on an entrypoint, partitioned by TLS Version and TLS cipher Used.",
    ),
    duration: (
        "traefik_entrypoint_request_duration_seconds",
        "How long it took to process the request on an entrypoint, partitioned by status code, protocol, and method.",
    ),
    request_bytes: (
        "traefik_entrypoint_requests_bytes_total",
        "The total size of requests in bytes handled by an entrypoint, partitioned by status code, protocol, and method.",
    ),
    response_bytes: (
        "traefik_entrypoint_responses_bytes_total",
        "The total size of responses in bytes handled by an entrypoint, partitioned by status code, protocol, and method.",
    ),
};
const ROUTER_METRICS: Names = Names {
    requests: (
        "traefik_router_requests_total",
        "How many HTTP requests are processed on a router, partitioned by service, status code, protocol, and method.",
    ),
    tls_requests: (
        "traefik_router_requests_tls_total",
        "How many HTTP requests with TLS are processed on a router, partitioned by service, TLS Version, and TLS cipher Used.",
    ),
    duration: (
        "traefik_router_request_duration_seconds",
        "How long it took to process the request on a router, partitioned by service, status code, protocol, and method.",
    ),
    request_bytes: (
        "traefik_router_requests_bytes_total",
        "The total size of requests in bytes handled by a router, partitioned by service, status code, protocol, and method.",
    ),
    response_bytes: (
        "traefik_router_responses_bytes_total",
        "The total size of responses in bytes handled by a router, partitioned by service, status code, protocol, and method.",
    ),
};
const SERVICE_METRICS: Names = Names {
    requests: (
        "traefik_service_requests_total",
        "How many HTTP requests processed on a service, partitioned by status code, protocol, and method.",
    ),
    tls_requests: (
        "traefik_service_requests_tls_total",
        "How many HTTP requests with TLS processed on a service, partitioned by TLS version and TLS cipher.",
    ),
    duration: (
        "traefik_service_request_duration_seconds",
        "How long it took to process the request on a service, partitioned by status code, protocol, and method.",
    ),
    request_bytes: (
        "traefik_service_requests_bytes_total",
        "The total size of requests in bytes received by a service, partitioned by status code, protocol, and method.",
    ),
    response_bytes: (
        "traefik_service_responses_bytes_total",
        "The total size of responses in bytes returned by a service, partitioned by status code, protocol, and method.",
    ),
};
// Servers report only a duration, under a Ferrovia metric name.
const SERVER_METRICS: Names = Names {
    duration: (
        "ferrovia_service_server_request_duration_seconds",
        "How long a server of a service took for its whole response.",
    ),
    ..SERVICE_METRICS
};
pub(super) const RETRIES_METRIC: NameAndHelp =
    ("traefik_service_retries_total", "How many request retries happened on a service.");
pub(super) const REASONS_METRIC: NameAndHelp = (
    "ferrovia_entrypoint_reasons_total",
    "How many responses Ferrovia made itself, or saw break off, by reason.",
);
