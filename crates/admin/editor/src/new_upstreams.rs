//! Finds the upstreams that a change adds, and those that refuse connections or fail their new
//! health check.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use control::HealthCheckTrial;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use util::url::{UrlParts, split_host_port};

use crate::object_graph::{HttpObject, ObjectGraph};

/// Returns the host and port of each server that an HTTP service gains.
pub(crate) fn find(old: &ObjectGraph, new: &ObjectGraph) -> BTreeSet<String> {
    let services = new.0.iter().filter(|(_, it)| matches!(it, HttpObject::Service(_)));
    let changed = services.filter(|(id, service)| old.0.get(*id) != Some(*service));
    changed.flat_map(|(id, it)| &addresses(Some(it)) - &addresses(old.0.get(id))).collect()
}

/// Connects to the first few addresses, and sends nothing.
pub(crate) async fn refusing(addresses: &BTreeSet<String>) -> Vec<&str> {
    let attempts = addresses.iter().take(ADDRESSES_MAX).map(|address| async move {
        let result = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        (result.ok()?.err()?.kind() == ErrorKind::ConnectionRefused).then_some(address.as_str())
    });
    join_all(attempts).await.into_iter().flatten().collect()
}

/// Runs the first checks once each, and describes those that fail.
pub(crate) async fn failing_health_checks(trials: &[&HealthCheckTrial]) -> Vec<Value> {
    let results = trials.iter().take(HEALTH_CHECKS_MAX).map(|trial| async move {
        let error = trial.run().await?;
        Some(json!({"service": &*trial.service, "server": trial.server(), "error": error}))
    });
    join_all(results).await.into_iter().flatten().collect()
}

fn addresses(object: Option<&HttpObject>) -> BTreeSet<String> {
    let Some(HttpObject::Service(service)) = object else { return BTreeSet::new() };
    let servers = service.load_balancer.iter().flat_map(|balancer| &balancer.servers);
    servers.filter_map(|server| tcp_address(&server.url)).collect()
}

fn tcp_address(url: &str) -> Option<String> {
    let parts = UrlParts::split(url);
    let address = parts.host_port();
    match (parts.scheme?, split_host_port(address).1) {
        (_, Some(port)) => port.parse::<u16>().is_ok().then(|| address.to_owned()),
        ("http" | "h2c", None) => Some(format!("{address}:80")),
        ("https", None) => Some(format!("{address}:443")),
        _ => None,
    }
}

const ADDRESSES_MAX: usize = 8;
const HEALTH_CHECKS_MAX: usize = 64;
/// A refusal takes one round trip, and a silent host must not hold up the form.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
