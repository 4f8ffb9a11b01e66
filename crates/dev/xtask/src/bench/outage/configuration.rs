//! Equivalent configurations for each proxy.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};
use testkit::json_merge::merge;
use testkit::temp_dir::TempDir;

use super::clients::STICKY_HOST;
use super::contenders::Settings;
use super::rows::{Failure, Protocol, Row};
use super::spike;
use crate::compared_proxies::{ProxyKind, nginx_temp_paths};
use crate::external_programs::Invocation;

const HAPROXY_TUNING: &str = "\
    balance leastconn
    timeout connect 500ms
    option redispatch 1
    retry-on all-retryable-errors
    default-server observe layer7 error-limit 3 on-error mark-down on-marked-down shutdown-sessions";

pub(super) struct ProxyConfig<'a> {
    pub(super) row: Row,
    pub(super) settings: Settings,
    pub(super) address: SocketAddr,
    pub(super) upstream_ports: &'a [u16],
}

impl ProxyConfig<'_> {
    /// Writes the files, and returns the arguments that load them.
    pub(super) fn write(&self, kind: ProxyKind, directory: &TempDir) -> Invocation {
        match kind {
            ProxyKind::Haproxy => {
                directory.write("haproxy.cfg", self.haproxy());
                ("-db -f haproxy.cfg", &[])
            }
            ProxyKind::Nginx => {
                directory.write("nginx.conf", self.nginx(directory.path()));
                ("-p . -c nginx.conf", &[])
            }
            ProxyKind::Caddy => {
                directory.write("Caddyfile", self.caddy());
                let directories = &[("XDG_DATA_HOME", "data"), ("XDG_CONFIG_HOME", "config")];
                ("run --config Caddyfile --adapter caddyfile", directories)
            }
            _ => self.write_traefik_files(kind, directory),
        }
    }

    fn write_traefik_files(&self, kind: ProxyKind, directory: &TempDir) -> Invocation {
        let dynamic = match self.row.protocol {
            Protocol::Tcp => json!({"tcp": self.tcp_section()}),
            _ => json!({"http": self.http_section(kind)}),
        };
        let settings = json!({
            "global": {"checkNewVersion": false, "sendAnonymousUsage": false},
            "entryPoints": {"web": {"address": self.address.to_string()}},
            "providers": {"file": {
                "filename": directory.write("dynamic.yml", dynamic.to_string()),
                "watch": false,
            }},
        });
        directory.write("static.yml", settings.to_string());
        ("--configFile=static.yml", &[])
    }

    /// Returns the healthy upstream's port if health checks must not notice the failure.
    fn check_port(&self) -> Option<u16> {
        matches!(self.row.failure, Failure::Slow | Failure::Errors)
            .then_some(self.upstream_ports[0])
    }

    fn connection_limit(&self) -> Option<usize> {
        (self.row.failure == Failure::Spike).then_some(spike::WORKERS)
    }

    fn upstream_addresses(&self) -> impl Iterator<Item = String> {
        self.upstream_ports.iter().map(|port| format!("127.0.0.1:{port}"))
    }

    fn health_check(&self) -> Value {
        merge(json!({"interval": "5s", "timeout": "2s"}), json!({"port": self.check_port()}))
    }

    fn tcp_section(&self) -> Value {
        let servers = Vec::from_iter(self.upstream_addresses().map(|it| json!({"address": it})));
        let balancer = json!({"servers": servers, "healthCheck": self.health_check()});
        json!({
            "routers": {"app": {"rule": "HostSNI(`*`)", "service": "app"}},
            "services": {"app": {"loadBalancer": balancer}},
        })
    }

    fn http_section(&self, kind: ProxyKind) -> Value {
        let scheme = match self.row.protocol {
            Protocol::Tls => "https",
            Protocol::H2c => "h2c",
            Protocol::Http | Protocol::Tcp => "http",
        };
        let limit = self.connection_limit().filter(|_| kind == ProxyKind::Ferrovia);
        let servers = Vec::from_iter(self.upstream_addresses().map(|address| {
            merge(json!({"url": format!("{scheme}://{address}")}), json!({"maxConnections": limit}))
        }));
        let mut balancer = json!({"servers": servers, "serversTransport": "app"});
        if self.row.has_check {
            balancer["healthCheck"] = merge(self.health_check(), json!({"path": "/health"}));
        }
        let mut section = json!({
            "routers": {"app": {"rule": "PathPrefix(`/`)", "service": "app"}},
            "services": {"app": {"loadBalancer": balancer}},
            "serversTransports": {"app": {"insecureSkipVerify": true}},
        });
        if self.row.failure == Failure::LossyLink {
            balancer["sticky"] = json!({"cookie": {"name": "server"}});
            section["services"]["sticky"] = json!({"loadBalancer": balancer});
            section["routers"]["sticky"] =
                json!({"rule": format!("Host(`{STICKY_HOST}`)"), "service": "sticky"});
        }
        if let Some(limit) = self.connection_limit().filter(|_| kind == ProxyKind::Traefik) {
            // Traefik has no limit per server. This one refuses the excess.
            section["middlewares"] = json!({"limit": {"inFlightReq": {"amount": limit}}});
            section["routers"]["app"]["middlewares"] = json!(["limit"]);
        }
        if self.settings == Settings::Plain {
            return section;
        }
        let tuning = json!({
            "routers": {"app": {"middlewares": ["retry"]}},
            "middlewares": {"retry": {"retry": {"attempts": 3, "status": ["502-504"]}}},
            "serversTransports": {"app": {"forwardingTimeouts": {"dialTimeout": "500ms"}}},
            "services": {"app": {"loadBalancer": {
                "strategy": "leasttime",
                "passiveHealthCheck": {"maxFailedAttempts": 3, "failureWindow": "10s"},
                "closeConnectionsWhenDown": (kind == ProxyKind::Ferrovia).then_some(true),
            }}},
        });
        merge(section, tuning)
    }

    fn haproxy(&self) -> String {
        let Self { row, address, .. } = self;
        let mode = match row.protocol {
            Protocol::Tcp => "mode tcp",
            // Otherwise each client costs a handshake, which overloads the mock upstreams.
            Protocol::Tls => "mode http\noption httpchk GET /health\nhttp-reuse always",
            _ => "mode http\noption httpchk GET /health",
        };
        let tuning = match self.settings {
            Settings::Plain => "",
            Settings::Random => "balance random(2)",
            Settings::Tuned => HAPROXY_TUNING,
        };
        let protocol = match row.protocol {
            Protocol::Tls => "ssl verify none",
            Protocol::H2c => "proto h2 check-proto h2",
            Protocol::Http | Protocol::Tcp => "",
        };
        let check = if row.has_check { "check inter 5s fall 1" } else { "" };
        let check_port = self.check_port().map(|port| format!("port {port}")).unwrap_or_default();
        let limit = self.connection_limit().map(|it| format!("maxconn {it}")).unwrap_or_default();
        let options = format!("{protocol} {check} {check_port} {limit}");
        let server = |(name, address)| format!("server {name} {address} cookie {name} {options}\n");
        let servers: String = ('a'..).zip(self.upstream_addresses()).map(server).collect();
        let mut text = format!(
            "global
                 maxconn 2000
             defaults
                 {mode}
                 balance roundrobin
                 option redispatch
                 timeout connect 5s
                 timeout check 2s
                 timeout client 60s
                 timeout server 60s
             listen app
                 bind {address}
                 {tuning}
                 {servers}"
        );
        if row.failure == Failure::LossyLink {
            text += &format!(
                "use_backend sticky if {{ hdr(host) {STICKY_HOST} }}
                 backend sticky
                     cookie server insert indirect
                     {servers}"
            );
        }
        text
    }

    /// Open-source nginx has no active health check, only its default passive one.
    fn nginx(&self, directory: &Path) -> String {
        let limit = self.connection_limit().map(|it| format!("max_conns={it}")).unwrap_or_default();
        let servers: String =
            self.upstream_addresses().map(|it| format!("server {it} {limit};\n")).collect();
        let (address, temp_paths) = (self.address, nginx_temp_paths(directory));
        format!(
            "daemon off;
             master_process off;
             pid nginx.pid;
             error_log stderr crit;
             events {{ worker_connections 4096; }}
             http {{
                 {temp_paths}
                 access_log off;
                 upstream app {{ {servers} }}
                 server {{
                     listen {address};
                     location / {{ proxy_pass http://app; }}
                 }}
             }}"
        )
    }

    fn caddy(&self) -> String {
        let mut options = Vec::new();
        if self.row.has_check {
            options.push("health_uri /health\nhealth_interval 5s\nhealth_timeout 2s".to_owned());
        }
        options.extend(self.check_port().map(|port| format!("health_port {port}")));
        options.extend(self.connection_limit().map(|it| format!("unhealthy_request_count {it}")));
        let upstreams = Vec::from_iter(self.upstream_addresses()).join(" ");
        let (port, options) = (self.address.port(), options.join("\n"));
        format!(
            "{{
                 admin off
                 auto_https off
             }}
             :{port} {{
                 bind 127.0.0.1
                 reverse_proxy {upstreams} {{
                     {options}
                 }}
             }}\n"
        )
    }
}
