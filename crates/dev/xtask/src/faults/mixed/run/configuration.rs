//! The proxy's configuration for a site. Every timeout outlasts the faults.

use std::net::SocketAddr;

use anyhow::Result;
use serde_json::{Value, json};

use crate::faults::mixed::case::{Middleware, Site, Standby};
use crate::proxy_fixture::ProxyFixture;

#[derive(Clone, Copy)]
pub(super) struct EntryPoints {
    pub(super) plain: SocketAddr,
    /// Also serves HTTP/3.
    pub(super) tls: SocketAddr,
    pub(super) tcp: SocketAddr,
}

/// Writes the files. The last server is the standby.
pub(super) fn write(
    fixture: &ProxyFixture,
    site: &Site,
    EntryPoints { plain, tls, tcp }: EntryPoints,
    servers: &[SocketAddr],
) -> Result<()> {
    let entry_points = format!(
        "  plain: {{address: \"{plain}\"}}\n  tls: {{address: \"{tls}\", http3: {{}}}}\n  \
         tcp: {{address: \"{tcp}\"}}\n"
    );
    let zone = if site.local_servers > 0 { ", zone: near" } else { "" };
    let core = format!("core: {{workers: {}{zone}}}", 1 + site.extra_workers);
    fixture.write_static(&entry_points, &core)?;
    let mut routes =
        json!({"http": http_section(site, servers), "tcp": tcp_section(site, servers)});
    if let Some(limit) = &site.bandwidth_limit {
        limit.configure(&mut routes);
    }
    fixture.write_dynamic("routes.yml", &format!("{routes:#}"))
}

fn http_section(site: &Site, addresses: &[SocketAddr]) -> Value {
    let scheme = if site.has_http2_servers { "h2c" } else { "http" };
    let server = |address: &SocketAddr| {
        let mut server = json!({"url": format!("{scheme}://{address}")});
        if let Some(limit) = site.max_connections {
            server["maxConnections"] = limit.into();
        }
        server
    };
    let mut balancer = json!({"queueTimeout": AMPLE});
    if let Some(strategy) = &site.strategy {
        balancer["strategy"] = json!(strategy);
    }
    if site.is_sticky {
        balancer["sticky"] = json!({"cookie": {}});
    }
    if site.has_timeouts {
        balancer["serversTransport"] = json!("ample");
    }
    if has_health_check(site) {
        balancer["healthCheck"] = health_check();
        balancer["healthCheck"]["path"] = json!("/health");
    }
    let name = |middleware: &Middleware| format!("{middleware:?}").to_lowercase();
    let names: Vec<String> = site.middlewares.iter().map(name).collect();
    let rule = "PathPrefix(`/`)";
    json!({
        "routers": {
            "ready": {"rule": "PathPrefix(`/ready`)", "entryPoints": ["plain"], "service": "noop@internal"},
            "plain": {"rule": rule, "entryPoints": ["plain"], "middlewares": names, "service": "app"},
            "tls": {
                "rule": rule, "entryPoints": ["tls"], "middlewares": names, "service": "app", "tls": {},
            },
        },
        "middlewares": {
            "compress": {"compress": {}},
            "buffering": {"buffering": {"memRequestBodyBytes": 100_000}},
            "headers": {"headers": {
                "customRequestHeaders": {"X-Site": "mixed"},
                "customResponseHeaders": {"X-Site": "mixed"},
            }},
        },
        "services": services(site, &balancer, addresses.iter().map(server).collect()),
        "serversTransports": {"ample": {"forwardingTimeouts": {
            "dialTimeout": AMPLE,
            "responseHeaderTimeout": AMPLE,
            "readTimeout": AMPLE,
            "writeTimeout": AMPLE,
        }}},
    })
}

fn tcp_section(site: &Site, addresses: &[SocketAddr]) -> Value {
    let mut balancer = json!({});
    if site.is_sticky {
        balancer["sticky"] = json!({"source": {}});
    }
    if site.has_timeouts {
        balancer["serversTransport"] = json!("ample");
    }
    if has_health_check(site) {
        balancer["healthCheck"] = health_check();
    }
    let servers = addresses.iter().map(|address| json!({"address": address})).collect();
    json!({
        "routers": {"tcp": {"rule": "HostSNI(`*`)", "entryPoints": ["tcp"], "service": "app"}},
        "services": services(site, &balancer, servers),
        "serversTransports": {"ample": {"dialTimeout": AMPLE}},
    })
}

/// Returns the service `app` and its children.
fn services(site: &Site, balancer: &Value, mut servers: Vec<Value>) -> Value {
    let service = |servers: Vec<Value>| {
        let mut balancer = balancer.clone();
        balancer["servers"] = servers.into();
        json!({"loadBalancer": balancer})
    };
    if site.local_servers > 0 {
        for (index, server) in servers.iter_mut().enumerate() {
            let is_local = index < site.local_servers || index == site.primaries();
            server["zone"] = json!(if is_local { "near" } else { "far" });
        }
    }
    let mut standby = servers.pop().expect("a standby server");
    servers.rotate_right(site.rotation % site.primaries());
    match site.standby {
        None => json!({"app": service(servers)}),
        Some(Standby::BackupServer) => {
            standby["backup"] = json!(true);
            servers.push(standby);
            json!({"app": service(servers)})
        }
        Some(Standby::FailoverService) => json!({
            "app": {"failover": {"service": "primary", "fallback": "standby"}},
            "primary": service(servers),
            "standby": service(vec![standby]),
        }),
    }
}

fn has_health_check(site: &Site) -> bool {
    site.has_health_check || site.standby == Some(Standby::FailoverService)
}

/// No pause is long enough to fail this check three times.
fn health_check() -> Value {
    json!({"interval": "10s", "timeout": "8s", "fall": 3})
}

const AMPLE: &str = "300s";
