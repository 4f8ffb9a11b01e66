//! The static and dynamic configuration of the nodes.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::node::{DATA_DIR, Node};

pub(crate) const WEB_PORT: u16 = 8000;
pub(crate) const API_PORT: u16 = 8080;
pub(crate) const TLS_PORT: u16 = 8443;
pub(crate) const INTRANET_HOSTNAME: &str = "intranet.home.arpa";
pub(crate) const API_TOKEN: &str = "0123456789abcdef01234567";
pub(crate) const SECRET: &str = "0123456789abcdef0123456789abcdef";
pub(crate) const ROUTES_FILE: &str = "dynamic/routes.yml";
/// Servers that get overrides and no requests. The last one's weight counts down.
pub(crate) const SERVERS: [&str; 3] =
    ["http://127.0.0.1:1", "http://127.0.0.1:2", "http://127.0.0.1:3"];
pub(crate) const INITIAL_WEIGHT: u64 = 10_000;

/// `cluster` has the node's name, and the options that tell where the other nodes are.
pub(crate) fn static_config(node: &Node, mut cluster: Value) -> Value {
    cluster["secretFile"] = json!(node.path("secret"));
    let mut all = json!({
        "log": {"level": "INFO"},
        "entryPoints": {
            "web": {"address": format!(":{WEB_PORT}")},
            "traefik": {"address": format!(":{API_PORT}")},
        },
        "api": {"token": API_TOKEN},
        "ping": {},
        "dataDir": node.path(DATA_DIR),
        "cluster": cluster,
    });
    if node.is_control {
        let file = json!({"directory": node.path("dynamic")});
        all["providers"] = json!({"providersThrottleDuration": "100ms", "file": file});
        all["api"]["editor"] = json!({});
    } else {
        all["cluster"]["role"] = "data".into();
    }
    all
}

/// Adds what [`intranet_router`] needs to a static configuration.
pub(crate) fn add_local_ca(config: &mut Value, node: &Node) {
    config["entryPoints"]["websecure"] = json!({"address": format!(":{TLS_PORT}")});
    if node.is_control {
        config["certificatesResolvers"] = json!({"lan": {"local": {}}});
    }
}

pub(crate) fn intranet_router() -> Value {
    json!({
        "rule": format!("Host(`{INTRANET_HOSTNAME}`)"), "entryPoints": ["websecure"],
        "service": "app", "tls": {"certResolver": "lan"},
    })
}

/// Returns the change that makes `/edited` report a number in a header.
pub(crate) fn edit_request(number: u64) -> Value {
    let router = json!({
        "rule": "Path(`/edited`)", "entryPoints": ["web"], "service": "noop@internal",
        "middlewares": ["edit"],
    });
    let middleware = json!({"headers": {"customResponseHeaders": {"X-Edit": number.to_string()}}});
    let http = json!({"routers": {"edited": router}, "middlewares": {"edit": middleware}});
    json!({"changes": [{"file": "edited.yml", "text": format!("{:#}", json!({"http": http}))}]})
}

/// Returns the routes of a generation, which `/` reports in a header. Generation 0 predates the
/// run, and has no password on `/private`.
pub(crate) fn routes_config(generation: u64, upstream: SocketAddr, issuer: &str) -> Value {
    let router = |prefix: &str, service: &str, middlewares: &[&str]| {
        let rule = format!("PathPrefix(`{prefix}`)");
        json!({"rule": rule, "entryPoints": ["web"], "service": service, "middlewares": middlewares})
    };
    let password: &[&str] = if generation == 0 { &[] } else { &["password"] };
    let servers = SERVERS.map(|url| json!({"url": url, "weight": INITIAL_WEIGHT}));
    let http = json!({
        "routers": {
            "public": router("/", "app", &["generation"]),
            "private": router("/private", "app", password),
            "account": router("/account", "app", &["login"]),
            "guarded": router("/guarded", "app", &["ban"]),
            "pool": router("/pool", "pool", &[]),
            "api": {"rule": "PathPrefix(`/api`)", "entryPoints": ["traefik"], "service": "api@internal"},
        },
        "services": {
            "app": {"loadBalancer": {"servers": [{"url": format!("http://{upstream}")}]}},
            "pool": {"loadBalancer": {"servers": servers}},
        },
        "middlewares": {
            "generation": {"headers": {"customResponseHeaders": {"X-Generation": generation.to_string()}}},
            "password": {"basicAuth": {"users": ["ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="]}},
            "login": {"oidc": {
                "issuer": issuer, "clientId": "chaos", "clientSecret": SECRET,
                "redirectUrl": "/account/callback", "logoutUrl": "/account/logout",
            }},
            "ban": {"fail2ban": {
                "sourceCriterion": {"requestHeaderName": "X-Client"},
                "rules": {
                    "maxretry": 3, "bantime": "24h",
                    "urlregexps": [{"regexp": "/forbidden", "mode": "block"}],
                },
            }},
        },
    });
    json!({"http": http})
}
