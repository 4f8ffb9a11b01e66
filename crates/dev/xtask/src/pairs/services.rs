//! The kinds of services behind the pairs.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::servers::Servers;

pub(super) struct Service {
    pub(super) name: &'static str,
    /// Returns the service of a given name, and those that only it uses.
    pub(super) define: fn(&str, &Servers) -> Vec<(String, Value)>,
    /// Whether a server that works is left for each request that may be sent again.
    pub(super) is_working: bool,
}

const fn working(
    name: &'static str,
    define: fn(&str, &Servers) -> Vec<(String, Value)>,
) -> Service {
    Service { name, define, is_working: true }
}

pub(super) static SERVICES: [Service; 18] = [
    working("http", |name, to| one(name, balancer("http", &[to.http]))),
    working("h2c", |name, to| one(name, balancer("h2c", &[to.h2c]))),
    working("fastcgi", |name, to| one(name, balancer("fastcgi", &[to.fastcgi]))),
    working("uwsgi", |name, to| one(name, balancer("uwsgi", &[to.uwsgi]))),
    working("refusing", |name, to| one(name, balancer("http", &[to.down.address(), to.http]))),
    working("weighted", |name, _| one(name, json!({"weighted": {"services": [{"name": "app"}]}}))),
    working("hashed", |name, _| {
        one(name, json!({"highestRandomWeight": {"services": [{"name": "app"}]}}))
    }),
    working("mirroring", |name, _| {
        let mirrors = json!([{"name": "mirror", "percent": 100}]);
        one(name, json!({"mirroring": {"service": "app", "mirrors": mirrors}}))
    }),
    working("failover-http", |name, to| failover(name, "http", to)),
    working("failover-fastcgi", |name, to| failover(name, "fastcgi", to)),
    working("failover-uwsgi", |name, to| failover(name, "uwsgi", to)),
    working("accelRedirect", |name, to| {
        let mut service = balancer("http", &[to.redirecting]);
        service["loadBalancer"]["accelRedirect"] =
            json!([{"prefix": "/internal/", "service": "app"}]);
        one(name, service)
    }),
    working("nginx", |name, _| {
        let config = "server { location / { proxy_pass http://app; } \
                      location /app { proxy_pass http://app/public/; } }";
        let upstreams = json!([{"address": "http://app", "service": "app"}]);
        one(name, json!({"nginx": {"config": config, "upstreams": upstreams}}))
    }),
    working("answer", |name, _| one(name, json!({"answer": {"status": 200}}))),
    working("files-first", |name, to| {
        let (files, errors) = (format!("{name}-files"), json!({"status": ["400-499"]}));
        let failover = json!({"failover": {"service": files, "fallback": "app", "errors": errors}});
        vec![(name.to_owned(), failover), (files, json!({"files": {"root": to.root}}))]
    }),
    Service {
        name: "closing",
        define: |name, to| one(name, balancer("http", &[to.closing, to.http])),
        is_working: false,
    },
    Service {
        name: "failing",
        define: |name, to| one(name, balancer("http", &[to.failing])),
        is_working: false,
    },
    Service {
        name: "failover-down",
        define: |name, _| {
            let errors = json!({"status": ["500"]});
            one(
                name,
                json!({"failover": {"service": "failing", "fallback": "down", "errors": errors}}),
            )
        },
        is_working: false,
    },
];

/// Returns the services that all sites share.
pub(super) fn shared(to: &Servers) -> Value {
    json!({
        "app": balancer("http", &[to.http]),
        "mirror": balancer("http", &[to.mirror]),
        "pages": balancer("http", &[to.mirror]),
        "failing": balancer("http", &[to.failing]),
        "down": balancer("http", &[to.down.address()]),
    })
}

/// A primary that has stopped since its last health check, and a fallback.
fn failover(name: &str, scheme: &str, to: &Servers) -> Vec<(String, Value)> {
    let (primary_name, mut primary) =
        (format!("{name}-primary"), balancer(scheme, &[to.down.address()]));
    primary["loadBalancer"]["healthCheck"] =
        json!({"mode": "tcp", "port": to.http.port(), "interval": "1h"});
    let failover = json!({"failover": {"service": primary_name, "fallback": "app"}});
    vec![(name.to_owned(), failover), (primary_name, primary)]
}

fn balancer(scheme: &str, addresses: &[SocketAddr]) -> Value {
    let servers =
        Vec::from_iter(addresses.iter().map(|it| json!({"url": format!("{scheme}://{it}")})));
    match scheme {
        "fastcgi" => {
            json!({"loadBalancer": {"servers": servers, "fastcgi": {"root": "/srv", "index": "/index.php"}}})
        }
        _ => json!({"loadBalancer": {"servers": servers}}),
    }
}

fn one(name: &str, settings: Value) -> Vec<(String, Value)> {
    vec![(name.to_owned(), settings)]
}
