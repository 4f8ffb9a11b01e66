//! Traces how a request would be routed, and why: entry point, certificate, router, the effect of
//! each middleware, service and servers, or the response that Ferrovia generates itself.
//!
//! [`explain`] takes an [`ExplainableConfig`] (an evaluated configuration, running or not) and an
//! [`ExplainRequest`]. This crate reimplements no parsing or matching: the request passes the data
//! plane's own validation ([`proxy::dry_run`]), the index that serves requests finds the router,
//! and rules and middlewares describe themselves. A trace has no side effects and contacts no
//! upstream, so it reports only what is already known about servers.
//!
//! Start at `request_tracer.rs`.
//!
//! - TLS and admission: `entry_point_checks.rs`, `crates/data_plane/proxy/src/dry_run.rs`
//! - Routers, middlewares and services: `router_matching.rs`, `route_walker.rs`, `nginx_walk.rs`
//! - TCP and UDP: `layer4.rs`
//! - Output: `explanation.rs`, `text_output.rs`, `hints.rs`
//! - `ferrovia diff`: `diff/mod.rs`, `diff/request_search.rs`, `diff/lost_guards/mod.rs`

mod cache_steps;
pub mod diff;
mod entry_point_checks;
mod entry_point_selection;
mod explainable_config;
mod explanation;
mod hints;
mod layer4;
mod middleware_effects;
mod nginx_walk;
mod preview_exchange;
mod request;
mod request_tracer;
mod route_walker;
mod router_matching;
mod server_summary;
mod summary;
mod text_output;

pub use self::explainable_config::{ExplainableConfig, RecentlyRemovedRouter};
pub use self::explanation::{
    CertificateSummary, EntryPointStep, Explanation, ForwardedRequest, GeneratedResponse,
    MiddlewareStep, NormalizedRequest, Protocol, RouterStep, ServerSummary, ServiceStep, TlsStep,
    TroubleshootingHint,
};
pub use self::request::ExplainRequest;
pub use self::text_output::{OutputStyle, render};

use self::hints::HintContext;
use self::request::ParsedRequest;
use self::request_tracer::RequestTrace;
use self::router_matching::RouterListing;

/// Traces how a request would be handled.
///
/// # Errors
///
/// Returns a message if the request is invalid.
pub fn explain(
    config: &ExplainableConfig,
    request: &ExplainRequest,
) -> Result<Explanation, String> {
    if let Some(explained) = layer4::explain(config, request) {
        return explained;
    }
    let parsed = ParsedRequest::new(request)?;
    if let Some(explained) = layer4::explain_tcp_routed_request(config, &parsed)? {
        return Ok(explained);
    }
    let RequestTrace { mut explanation, entry_point, route } =
        RequestTrace::new(config, &parsed, RouterListing::Asked)?;
    let Some(entry_point) = entry_point else {
        explanation.summary = "no entry point is listening".to_owned();
        return Ok(explanation);
    };
    let case = HintContext {
        config,
        request: &parsed,
        entry_point,
        matched_route: route,
        explanation: &explanation,
    };
    explanation.hints = case.collect_hints();
    explanation.summary = summary::summarize(&explanation);
    Ok(explanation)
}

/// Like [`explain`], with JSON input and output as in `POST /api/explain`.
///
/// # Errors
///
/// Returns a message if the request is invalid.
pub fn explain_json(config: &ExplainableConfig, request: &[u8]) -> Result<Vec<u8>, String> {
    let request = serde_json::from_slice(request).map_err(|error| error.to_string())?;
    let explanation = explain(config, &request)?;
    serde_json::to_vec(&explanation).map_err(|error| error.to_string())
}
