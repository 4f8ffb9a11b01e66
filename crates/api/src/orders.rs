//! Orders to servers: drain, come back, carry more or less.

use std::sync::Mutex;

use api_http::answer::Answer;
use balance::Duty;
use config::redacted_url;
use http::StatusCode;
use routing::LoadBalancer;
use routing::compile::Runtime;
use serde::Deserialize;

use crate::views::servers;

/// An order, as it comes.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Order {
    /// The server, unless the path names it.
    #[serde(default)]
    url: String,
    /// `ready`, `drain` or `maint`; without it stays what it is.
    state: Option<String>,
    /// A number, or `null` for the configured weight; without it stays what it is.
    #[serde(default, deserialize_with = "given")]
    weight: Option<Option<u32>>,
}

/// Tells `null` from what is not there.
fn given<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Option<u32>>, D::Error> {
    Option::deserialize(from).map(Some)
}

/// Keeps orders from coming between each other.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Carries out an order to a server of a service, and answers with all servers of that service.
pub(crate) fn obey(runtime: &Runtime, service: &str, url: Option<&str>, body: &[u8]) -> Answer {
    match carry_out(runtime, service, url, body) {
        Ok(balancer) => Answer::json(&servers::list(balancer)),
        Err((status, message)) => Answer::error(status, &message),
    }
}

/// Lists the servers of a service, or one of them.
pub(crate) fn show(runtime: &Runtime, service: &str, url: Option<&str>) -> Answer {
    let balancer = match find(runtime, service) {
        Ok(balancer) => balancer,
        Err((status, message)) => return Answer::error(status, &message),
    };
    let Some(url) = url else { return Answer::json(&servers::list(balancer)) };
    let index = balancer.servers.iter().position(|server| is_named(&server.url, url));
    match index.and_then(|index| servers::list(balancer).into_iter().nth(index)) {
        Some(server) => Answer::json(&server),
        None => Answer::error(StatusCode::NOT_FOUND, &format!("server not found: {url}")),
    }
}

type Refused = (StatusCode, String);

fn carry_out<'a>(
    runtime: &'a Runtime,
    service: &str,
    url: Option<&str>,
    body: &[u8],
) -> Result<&'a LoadBalancer, Refused> {
    let bad = |message: String| (StatusCode::BAD_REQUEST, message);
    let order: Order =
        serde_json::from_slice(body).map_err(|error| bad(format!("invalid request: {error}")))?;
    let url = url.unwrap_or(&order.url);
    let duty = order.state.as_deref().map(|state| {
        Duty::from_name(state).ok_or_else(|| {
            bad(format!("invalid request: state: {state:?} is none of ready, drain, maint"))
        })
    });
    let duty = duty.transpose()?;
    if duty.is_none() && order.weight.is_none() {
        return Err(bad("invalid request: neither state nor weight".to_owned()));
    }
    if order.weight.flatten().is_some_and(|weight| weight > WEIGHT_MAX) {
        return Err(bad(format!("invalid request: weight: more than {WEIGHT_MAX}")));
    }
    let balancer = find(runtime, service)?;
    let balancing = &balancer.balancing;
    if order.weight.is_some() && balancing.ignores_weights() {
        let strategy = balancing.strategy().word();
        return Err(bad(format!("the strategy {strategy:?} of {service} knows no weights")));
    }
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let mut found = balancer.servers.iter().filter(|server| is_named(&server.url, url)).peekable();
    if found.peek().is_none() {
        return Err((StatusCode::NOT_FOUND, format!("server not found: {url}")));
    }
    for server in found {
        if let Some(duty) = duty {
            server.endpoint.overrides.set_duty(duty);
        }
        if let Some(weight) = order.weight {
            server.endpoint.overrides.set_weight(weight);
        }
    }
    balancing.refresh();
    let state = duty.map(Duty::as_str);
    let server = &*redacted_url(url);
    tracing::info!(service, server, state, weight = ?order.weight, "ordered through the API");
    Ok(balancer)
}

/// A server is named by its URL as it is written, or as the API shows it.
fn is_named(server: &str, name: &str) -> bool {
    server == name || redacted_url(server) == name
}

fn find<'a>(runtime: &'a Runtime, service: &str) -> Result<&'a LoadBalancer, Refused> {
    let found = runtime.services.get(service);
    let info = found.ok_or((StatusCode::NOT_FOUND, format!("service not found: {service}")))?;
    let balancer = info.built.as_ref().and_then(|built| built.0.load_balancer());
    balancer.ok_or((StatusCode::CONFLICT, format!("{service} has no servers in service")))
}

/// As many turns as a cycle of weights can tell apart.
const WEIGHT_MAX: u32 = 65_535;
