//! Server selection, seen from outside.

mod avoidance;
mod changes;
mod containers;
mod holding;
mod holding_conditions;
mod host;
mod options;
mod plain_rotation;
mod resending;
mod retries;
mod silence;
mod spikes;
mod uploads;
mod waits;
mod zones;

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::running_proxy::RunningProxy;

use self::host::Host;
use crate::binary::start_proxy;

const PROTOCOLS: [&str; 2] = ["http", "tcp"];

/// Returns a load balancer with these options over hosts with their own.
fn service(protocol: &str, mut options: Value, hosts: &[(&Host, Value)]) -> Value {
    let server = |(host, options): &(&Host, Value)| {
        let mut server = options.clone();
        match protocol {
            "tcp" => server["address"] = host.address.to_string().into(),
            scheme => server["url"] = format!("{scheme}://{}", host.address).into(),
        }
        server
    };
    options["servers"] = hosts.iter().map(server).collect();
    json!({"loadBalancer": options})
}

/// Returns a configuration whose router leads to a [`service`].
fn routes(protocol: &str, options: Value, hosts: &[(&Host, Value)]) -> Value {
    let (section, rule) =
        if protocol == "tcp" { ("tcp", "HostSNI(`*`)") } else { ("http", "PathPrefix(`/`)") };
    let router = json!({"entryPoints": ["web"], "rule": rule, "service": "s"});
    json!({section: {"routers": {"r": router}, "services": {"s": service(protocol, options, hosts)}}})
}

fn start(routes: &Value) -> RunningProxy {
    start_proxy(&routes.to_string())
}

/// Sends a request such as `GET /` on a new connection. Each header ends with CRLF.
fn send(proxy: &RunningProxy, request: &str, headers: &str) -> RawClientConnection {
    let mut client = proxy.connect();
    client.set_io_timeout(std::time::Duration::from_secs(20)).expect("a socket option");
    let body = if request.starts_with("POST") { "Content-Length: 1\r\n\r\nx" } else { "\r\n" };
    client.send(format!("{request} HTTP/1.1\r\nHost: a\r\n{headers}{body}").as_bytes());
    client
}

/// Returns the name of the host that responds, an error status, or `closed`.
fn answer(mut client: RawClientConnection) -> String {
    match client.read_response() {
        Ok(response) if response.status == 200 => response.body,
        Ok(response) => response.status.to_string(),
        Err(testkit::client::RequestError::Unanswered(reason)) => reason,
        Err(_) => "closed".to_owned(),
    }
}

/// Sends requests in turn, and returns their sorted answers.
fn answers(proxy: &RunningProxy, request: &str, count: usize) -> String {
    let mut answers: Vec<_> = (0..count).map(|_| answer(send(proxy, request, ""))).collect();
    answers.sort();
    answers.concat()
}
