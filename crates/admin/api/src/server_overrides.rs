//! Runtime server overrides: drain, maintenance, ready and weight.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;

use api_http::response::ApiResponse;
use balance::AdminState;
use config::redacted_url;
use http::StatusCode;
use replication::WriteError;
use routing::LoadBalancer;
use routing::compile::RuntimeStatus;
use serde::Deserialize;

use crate::views::server_states::ClusterServers;
use crate::views::servers;

/// Request body of a server override.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OverrideRequest {
    /// The server's URL, unless it is in the path.
    #[serde(default)]
    url: String,
    /// `ready`, `drain` or `maint`. Unchanged if absent.
    state: Option<String>,
    /// A number, or `null` for the configured weight. Unchanged if absent.
    #[serde(default, deserialize_with = "deserialize_nullable")]
    weight: Option<Option<u32>>,
}

/// Distinguishes `null` from an absent field.
fn deserialize_nullable<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Option<u32>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// A validated change to a server's override. `None` keeps the current value.
#[derive(Clone, Debug)]
pub struct OverrideChange {
    pub service: String,
    /// The server's configured URL.
    pub server: String,
    pub state: Option<AdminState>,
    pub weight: Option<Option<u32>>,
}

/// Applies a change. The future ends when it is durable.
pub type OverrideWriter = Arc<
    dyn Fn(OverrideChange) -> Pin<Box<dyn Future<Output = Result<(), WriteError>> + Send>>
        + Send
        + Sync,
>;

/// Applies an override to a server and responds with all servers of its service, as this node
/// sees them.
pub(crate) async fn handle_override(
    writer: Option<&OverrideWriter>,
    runtime: &RuntimeStatus,
    service: &str,
    url: Option<&str>,
    body: &[u8],
) -> ApiResponse {
    match apply_override(writer, runtime, service, url, body).await {
        Ok(balancer) => {
            ApiResponse::json(&servers::list(service, balancer, &ClusterServers::default()))
        }
        Err((status, message)) => ApiResponse::error(status, &message),
    }
}

/// Lists the servers of a service, or one of them.
pub(crate) fn servers_response(
    runtime: &RuntimeStatus,
    service: &str,
    url: Option<&str>,
    cluster: &ClusterServers,
) -> ApiResponse {
    let balancer = match find_balancer(runtime, service) {
        Ok(balancer) => balancer,
        Err((status, message)) => return ApiResponse::error(status, &message),
    };
    let servers = servers::list(service, balancer, cluster);
    let Some(url) = url else { return ApiResponse::json(&servers) };
    let index = balancer.servers.iter().position(|server| matches_url(&server.url, url));
    match index.and_then(|index| servers.get(index)) {
        Some(server) => ApiResponse::json(&server),
        None => ApiResponse::error(StatusCode::NOT_FOUND, &format!("server not found: {url}")),
    }
}

type OverrideError = (StatusCode, String);

async fn apply_override<'a>(
    writer: Option<&OverrideWriter>,
    runtime: &'a RuntimeStatus,
    service: &str,
    url: Option<&str>,
    body: &[u8],
) -> Result<&'a LoadBalancer, OverrideError> {
    let bad = |message: String| (StatusCode::BAD_REQUEST, message);
    let request: OverrideRequest =
        serde_json::from_slice(body).map_err(|error| bad(format!("invalid request: {error}")))?;
    let url = url.unwrap_or(&request.url);
    let duty = request.state.as_deref().map(|state| {
        AdminState::from_name(state).ok_or_else(|| {
            bad(format!("invalid request: unknown state {state:?}, expected ready, drain or maint"))
        })
    });
    let duty = duty.transpose()?;
    if duty.is_none() && request.weight.is_none() {
        return Err(bad("invalid request: missing state or weight".to_owned()));
    }
    if request.weight.flatten().is_some_and(|weight| weight > WEIGHT_MAX) {
        return Err(bad(format!("invalid request: weight exceeds {WEIGHT_MAX}")));
    }
    let balancer = find_balancer(runtime, service)?;
    let balancing = &balancer.pool;
    if request.weight.is_some() && balancing.ignores_weights() {
        let strategy = balancing.strategy().word();
        return Err(bad(format!("strategy {strategy:?} of {service} does not support weights")));
    }
    let urls = balancer.servers.iter().map(|server| &*server.url);
    let found: BTreeSet<&str> = urls.filter(|server| matches_url(server, url)).collect();
    if found.is_empty() {
        return Err((StatusCode::NOT_FOUND, format!("server not found: {url}")));
    }
    let message = "server overrides are not enabled";
    let write = writer.ok_or((StatusCode::CONFLICT, message.to_owned()))?;
    let mut result = Ok(());
    for server in found {
        let (service, server) = (service.to_owned(), server.to_owned());
        let change = OverrideChange { service, server, state: duty, weight: request.weight };
        result = write(change).await.and(result);
    }
    result.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let state = duty.map(AdminState::as_str);
    let server = &*redacted_url(url);
    tracing::info!(service, server, state, weight = ?request.weight, "server override applied through the API");
    Ok(balancer)
}

/// Matches a server by its configured URL or by the redacted URL that the API shows.
fn matches_url(server: &str, name: &str) -> bool {
    server == name || redacted_url(server) == name
}

fn find_balancer<'a>(
    runtime: &'a RuntimeStatus,
    service: &str,
) -> Result<&'a LoadBalancer, OverrideError> {
    let found = runtime.services.get(service);
    let info = found.ok_or((StatusCode::NOT_FOUND, format!("service not found: {service}")))?;
    let balancer = info.compiled.as_ref().and_then(|built| built.0.load_balancer());
    balancer.ok_or((StatusCode::CONFLICT, format!("{service} has no active servers")))
}

/// Largest weight that a round-robin cycle can represent.
const WEIGHT_MAX: u32 = 65_535;
