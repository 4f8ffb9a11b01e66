//! The sites of the generated test, and their configuration before and after the edit.

use std::fmt;
use std::net::SocketAddr;

use serde_json::{Value, json};
use testkit::ports::ReservedPort;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Wait {
    Queue,
    Hold,
    ConnectRetries,
    Retry,
    Buffering,
    ForwardAuth,
}

/// What lies between the entry point and the load balancer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    /// A router without a middleware that edits requests. All other shapes have one.
    Bare,
    Router,
    ChildRouter,
    Weighted,
    Failover,
    Mirroring,
    Nginx,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Edit {
    Nothing,
    Login,
    Allowlist,
    Prefix,
    Header,
    ServiceMiddleware,
    NarrowerRouter,
    OtherService,
    RouterRemoved,
}

pub(super) struct Site {
    pub(super) name: String,
    shape: Shape,
    pub(super) edit: Edit,
    /// Whether the edit also replaces the server.
    pub(super) replaces_server: bool,
    /// The entry point of a TCP site.
    pub(super) tcp_port: Option<ReservedPort>,
}

/// The servers that all sites share.
#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) old: SocketAddr,
    pub(super) new: SocketAddr,
    pub(super) other: SocketAddr,
    pub(super) auth: SocketAddr,
}

impl Site {
    pub(super) fn all_http(has_shape: impl Fn(Shape) -> bool) -> Vec<Self> {
        use {Edit::*, Shape::*};

        let mut shapes = vec![Bare, Router, ChildRouter, Weighted, Failover, Mirroring, Nginx];
        shapes.retain(|shape| has_shape(*shape));
        let edits = [
            Nothing,
            Login,
            Allowlist,
            Prefix,
            Header,
            ServiceMiddleware,
            NarrowerRouter,
            OtherService,
            RouterRemoved,
        ];
        Self::cross(&shapes, &edits)
    }

    pub(super) fn all_tcp(has_edit: impl Fn(Edit) -> bool) -> Vec<Self> {
        use Edit::*;

        let mut edits = vec![Nothing, Allowlist, NarrowerRouter, OtherService, RouterRemoved];
        edits.retain(|edit| has_edit(*edit));
        let sites = Self::cross(&[Shape::Bare, Shape::Weighted], &edits).into_iter();
        let port = || Some(ReservedPort::reserve().expect("a free port"));
        sites.map(|site| Self { tcp_port: port(), ..site }).collect()
    }

    fn cross(shapes: &[Shape], edits: &[Edit]) -> Vec<Self> {
        let mut sites = Vec::new();
        for &shape in shapes {
            for &edit in edits {
                for replaces_server in [false, true] {
                    let name = format!("site{}", sites.len());
                    sites.push(Self { name, shape, edit, replaces_server, tcp_port: None });
                }
            }
        }
        sites
    }

    /// Adds its services to a section, and returns the name of the outermost.
    fn add_services(&self, section: &mut Value, wait: Wait, server: SocketAddr) -> String {
        let name = &self.name;
        let mut balancer = match self.tcp_port {
            Some(_) => json!({"servers": [{"address": server}]}),
            None => json!({"servers": [{"url": format!("http://{server}")}]}),
        };
        match wait {
            Wait::Queue => {
                balancer["servers"][0]["maxConnections"] = 1.into();
                balancer["maxQueueLength"] = 1.into();
            }
            Wait::Hold => balancer["holdTimeout"] = "10m".into(),
            Wait::ConnectRetries => balancer["connectRetries"] = 100.into(),
            Wait::Retry | Wait::Buffering | Wait::ForwardAuth => {}
        }
        section["services"][name] = json!({"loadBalancer": balancer});
        let outer = match self.shape {
            Shape::Bare | Shape::Router | Shape::ChildRouter => return name.clone(),
            Shape::Weighted => json!({"weighted": {"services": [{"name": name}]}}),
            Shape::Failover => json!({"failover": {
                "service": name, "fallback": "other", "errors": {"status": ["418"]},
            }}),
            Shape::Mirroring => json!({"mirroring": {
                "service": name, "mirrors": [{"name": "other", "percent": 100}],
            }}),
            Shape::Nginx => json!({"nginx": {
                "config": "server { location / { proxy_pass http://app; } }",
                "upstreams": [{"address": "http://app", "service": name}],
            }}),
        };
        section["services"][format!("{name}-outer")] = outer;
        format!("{name}-outer")
    }

    fn add_routers(&self, section: &mut Value, wait: Wait, service: &str, edit: Edit) {
        let name = &self.name;
        let (entry_point, rule) = match self.tcp_port {
            Some(_) => (&**name, "HostSNI(`*`)".to_owned()),
            None => ("web", format!("Host(`{name}`)")),
        };
        let mut router = json!({"entryPoints": [entry_point], "rule": rule, "priority": 1});
        if self.shape == Shape::ChildRouter {
            let parent = format!("{name}-parent");
            section["routers"][&parent] = router;
            router = json!({"parentRefs": [parent], "rule": "PathPrefix(`/`)", "priority": 1});
        }
        let release = match edit {
            Edit::Header => Some("release-2"),
            _ => (self.shape != Shape::Bare && self.tcp_port.is_none()).then_some("release-1"),
        };
        let waits_in = match wait {
            Wait::Retry => Some("retry"),
            Wait::Buffering => Some("buffer"),
            Wait::ForwardAuth => Some("auth"),
            Wait::Queue | Wait::Hold | Wait::ConnectRetries => None,
        };
        let mut added = None;
        router["service"] = service.into();
        match edit {
            Edit::Nothing | Edit::Header => {}
            Edit::Login => added = Some("login"),
            Edit::Allowlist => added = Some("office"),
            Edit::Prefix => added = Some("prefix"),
            Edit::ServiceMiddleware => section["services"][name]["middlewares"] = json!(["prefix"]),
            Edit::OtherService => router["service"] = "other".into(),
            Edit::NarrowerRouter => {
                let mut narrower = router.clone();
                (narrower["priority"], narrower["service"]) = (2.into(), "other".into());
                section["routers"][format!("{name}-narrower")] = narrower;
            }
            Edit::RouterRemoved => router["rule"] = "ClientIP(`192.0.2.1`)".into(),
        }
        router["middlewares"] = [release, waits_in, added].into_iter().flatten().collect();
        section["routers"][name] = router;
    }
}

impl fmt::Display for Site {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = if self.replaces_server { "new" } else { "same" };
        write!(formatter, "{:?}, {:?}, {server} server:", self.shape, self.edit)
    }
}

pub(super) fn configuration(
    sites: &[Site],
    wait: Wait,
    addresses: Addresses,
    is_edited: bool,
) -> String {
    let Addresses { old, new, other, auth } = addresses;
    let office = json!({"ipAllowList": {"sourceRange": ["192.0.2.1"]}});
    let release = |number| json!({"headers": {"customRequestHeaders": {"X-Release": number}}});
    let mut configuration = json!({
        "http": {
            "routers": {"r": {"entryPoints": ["web"], "rule": "Host(`other`)", "service": "other"}},
            "services": {"other": {"loadBalancer": {"servers": [{"url": format!("http://{other}")}]}}},
            "middlewares": {
                "release-1": release("1"),
                "release-2": release("2"),
                "retry": {"retry": {"attempts": 2, "status": ["503"]}},
                "buffer": {"buffering": {"maxRequestBodyBytes": 1000}},
                "auth": {"forwardAuth": {"address": format!("http://{auth}")}},
                "login": {"basicAuth": {"users": ["ann:{SHA}2jmj7l5rSw0yVb/vlWAYkK/YBwk="]}},
                "office": office,
                "prefix": {"addPrefix": {"prefix": "/v2"}},
            },
        },
        "tcp": {
            "services": {"other": {"loadBalancer": {"servers": [{"address": other}]}}},
            "middlewares": {"office": office},
        },
    });
    for site in sites {
        let section = &mut configuration[if site.tcp_port.is_some() { "tcp" } else { "http" }];
        let server = if is_edited && site.replaces_server { new } else { old };
        let service = site.add_services(section, wait, server);
        site.add_routers(
            section,
            wait,
            &service,
            if is_edited { site.edit } else { Edit::Nothing },
        );
    }
    configuration.to_string()
}
