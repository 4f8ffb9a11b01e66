//! Equivalent configurations for all proxies.
//!
//! Each has one worker, no access log unless the row tests it, keep-alive on both sides, two
//! round-robin upstreams, and the same forwarded headers (For, Host, Port, Proto, Server and
//! X-Real-Ip, which Traefik always sets).

mod envoy;

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result};

use self::envoy::envoy_config;
use super::routing_tables::{FILES, FILES_PREFIX, GRPC_PREFIX, HOST, RoutingTable};
use super::{BenchFixture, ProxyKind, everyday_site, network_site};
use crate::external_programs::Invocation;

impl ProxyKind {
    /// Writes the configuration to the site's directory, which must be the proxy's working
    /// directory.
    pub(crate) fn configure(self, site: &BenchFixture) -> Result<Invocation> {
        if site.routers == RoutingTable::Files {
            let folder = site.dir.join(FILES_PREFIX.trim_matches('/'));
            fs::create_dir_all(&folder).context("static file directory")?;
            for (name, length) in FILES {
                // A sparse file, which reads as zeros.
                let path = folder.join(name);
                File::create(&path).and_then(|it| it.set_len(length)).context(name)?;
                // The first reader decides the size of its pages in the cache, and so what it costs
                // to send. That must be the same for all proxies.
                std::io::copy(&mut File::open(&path)?, &mut std::io::sink()).context(name)?;
            }
        }
        // Writes next to the configuration would wake the proxies that watch it.
        fs::create_dir_all(site.dir.join("logs")).context("log directory")?;
        Ok(match self {
            Self::Ferrovia | Self::Baseline | Self::Traefik => {
                write_file(site, "static.yml", &traefik_static(site))?;
                let is_cached = self.is_ferrovia() && site.routers == RoutingTable::OneCached;
                let routes = match site.routers {
                    RoutingTable::Everyday => everyday_site::traefik_config(site),
                    RoutingTable::Network => network_site::traefik_config(site),
                    _ => traefik_dynamic(site, is_cached),
                };
                write_file(site, DYNAMIC_FILE, &routes)?;
                ("--configFile=static.yml", &[("GOMAXPROCS", "1")])
            }
            Self::Haproxy => {
                let both = fs::read_to_string(&site.certificate)? + &fs::read_to_string(&site.key)?;
                write_file(site, "both.pem", &both)?;
                let text = match site.routers {
                    RoutingTable::Everyday => everyday_site::haproxy_config(site),
                    RoutingTable::Network => network_site::haproxy_config(site),
                    _ => haproxy_config(site),
                };
                write_file(site, "haproxy.cfg", &text)?;
                ("-db -f haproxy.cfg", &[])
            }
            Self::Nginx => {
                let text = match site.routers {
                    RoutingTable::Everyday => everyday_site::nginx_config(site),
                    RoutingTable::Network => network_site::nginx_config(site),
                    _ => nginx_config(site),
                };
                write_file(site, "nginx.conf", &text)?;
                ("-p . -c nginx.conf", &[])
            }
            Self::Envoy => {
                write_file(site, "envoy.yaml", &envoy_config(site))?;
                ("-c envoy.yaml --concurrency 1 --disable-hot-restart -l error", &[])
            }
            Self::Caddy => {
                let text = match site.routers {
                    RoutingTable::Everyday => everyday_site::caddy_config(site),
                    RoutingTable::Network => network_site::caddy_config(site),
                    _ => caddy_config(site),
                };
                write_file(site, "Caddyfile", &text)?;
                // Caddy's data directories, relative to the site's directory.
                let env = &[
                    ("GOMAXPROCS", "1"),
                    ("XDG_DATA_HOME", "data"),
                    ("XDG_CONFIG_HOME", "config"),
                ];
                ("run --config Caddyfile --adapter caddyfile", env)
            }
        })
    }
}

fn write_file(site: &BenchFixture, name: &str, text: &str) -> Result<()> {
    fs::write(site.dir.join(name), text).with_context(|| name.to_owned())
}

/// Returns `text` only for rows with an access log and metrics.
fn if_telemetry<'a>(site: &BenchFixture, text: &'a str) -> &'a str {
    if site.routers == RoutingTable::OneWatched { text } else { "" }
}

/// Returns `text` only for HTTP/3 rows.
fn if_http3<'a>(site: &BenchFixture, text: &'a str) -> &'a str {
    if matches!(site.routers, RoutingTable::OneQuic | RoutingTable::Network) { text } else { "" }
}

/// Returns `text` only for static file rows.
fn if_static_files(site: &BenchFixture, text: String) -> String {
    if site.routers == RoutingTable::Files { text } else { String::new() }
}

fn traefik_static(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, .. } = site;
    let quic = if_http3(site, "\n    http3: {}");
    let watched = match site.routers {
        // Use manual routing, because the default metrics entry point may be on a port that is in
        // use.
        RoutingTable::OneWatched => {
            "accessLog: {filePath: access.log, format: json}\n\
             metrics: {prometheus: {manualRouting: true}}\n"
        }
        RoutingTable::Everyday if site.has_dashboard => {
            "accessLog: {filePath: logs/access.log}\n\
             api: {dashboard: true}\n\
             metrics: {prometheus: {manualRouting: true, addRoutersLabels: true}}\n"
        }
        RoutingTable::Everyday => "accessLog: {filePath: logs/access.log}\n",
        _ => "",
    };
    format!(
        r#"global:
  checkNewVersion: false
  sendAnonymousUsage: false
log:
  level: ERROR
entryPoints:
  web:
    address: "127.0.0.1:{plain_port}"
  websecure:
    address: "127.0.0.1:{tls_port}"{quic}
providers:
  file:
    filename: {DYNAMIC_FILE}
{watched}"#
    )
}

fn traefik_dynamic(site: &BenchFixture, is_cached: bool) -> String {
    let mut text = String::from("http:\n");
    if is_cached {
        // The upstreams send no freshness headers.
        text.push_str("  middlewares: {cached: {httpCache: {defaultTtl: 5m}}}\n");
    }
    if site.routers == RoutingTable::OneGuarded {
        text.push_str("  middlewares: {login: {basicAuth: {users: ['ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=']}}}\n");
    }
    text.push_str("  routers:\n");
    let mut router = |name: &str, entry_point: &str, rule: &str, service: &str, tls: &str| {
        let _ = write!(
            text,
            "    {name}:\n      entryPoints: [{entry_point}]\n      rule: \"{rule}\"\n      \
             service: {service}\n{tls}"
        );
    };
    let middlewares = if is_cached { "      middlewares: [cached]\n" } else { "" };
    let (service, block) = match site.routers {
        RoutingTable::NginxService => ("block", nginx_service()),
        _ => ("bench", String::new()),
    };
    for index in 0..site.routers.router_count() {
        router(&format!("router-{index}"), "web", &site.routers.rule(index), service, middlewares);
    }
    if site.routers == RoutingTable::OneGuarded {
        let admin = format!("Host(`{HOST}`) && PathPrefix(`/admin`)");
        router("admin", "web", &admin, "bench", "      middlewares: [login]\n");
    }
    let tls = "      tls: {}\n";
    let one = if site.routers == RoutingTable::Any { RoutingTable::Any } else { RoutingTable::One };
    router("secure", "websecure", &one.rule(0), "bench", tls);
    let calls = format!("Host(`{HOST}`) && PathPrefix(`{GRPC_PREFIX}`)");
    router("calls", "websecure", &calls, "grpc", tls);
    let files = format!("Host(`{HOST}`) && PathPrefix(`{FILES_PREFIX}`)");
    if site.routers == RoutingTable::Files {
        router("files", "web", &files, "files", "");
    }
    let files = if_static_files(
        site,
        format!("    files: {{files: {{root: \"{}\"}}}}\n", site.dir.display()),
    );
    let [first, second] = site.upstream_ports;
    let [first_grpc, second_grpc] = site.grpc_ports;
    let (certificate, key) = (site.certificate.display(), site.key.display());
    let _ = write!(
        text,
        r#"  services:
{files}{block}    bench:
      loadBalancer:
        servers:
          - url: "http://127.0.0.1:{first}"
          - url: "http://127.0.0.1:{second}"
    grpc:
      loadBalancer:
        servers:
          - url: "h2c://127.0.0.1:{first_grpc}"
          - url: "h2c://127.0.0.1:{second_grpc}"
tls:
  certificates:
    - certFile: "{certificate}"
      keyFile: "{key}"
  stores:
    default:
      defaultCertificate:
        certFile: "{certificate}"
        keyFile: "{key}"
  options:
    default:
      minVersion: VersionTLS13
"#
    );
    text
}

fn haproxy_config(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, .. } = site;
    let [first, second] = site.upstream_ports;
    let [first_grpc, second_grpc] = site.grpc_ports;
    // Standard output is a file here.
    let watched = if_telemetry(site, "  log stdout format raw local0\n  option httplog\n");
    let quic = format!("  bind quic4@127.0.0.1:{tls_port} ssl crt both.pem alpn h3\n");
    let quic = if_http3(site, &quic);
    format!(
        r#"global
  nbthread 1
  maxconn 8000
defaults
  mode http
{watched}  timeout connect 5s
  timeout client 300s
  timeout server 300s
  timeout http-keep-alive 300s
  http-reuse always
frontend entry
  bind 127.0.0.1:{plain_port}
  bind 127.0.0.1:{tls_port} ssl crt both.pem ssl-min-ver TLSv1.3 alpn h2,http/1.1
{quic}  http-request set-header X-Forwarded-For %[src]
  http-request set-header X-Real-Ip %[src]
  http-request set-header X-Forwarded-Host %[req.hdr(host)]
  http-request set-header X-Forwarded-Port %[dst_port]
  http-request set-header X-Forwarded-Server bench
  http-request set-header X-Forwarded-Proto https if {{ ssl_fc }}
  http-request set-header X-Forwarded-Proto http unless {{ ssl_fc }}
  use_backend grpc if {{ req.hdr(host) -i {HOST} }} {{ path_beg {GRPC_PREFIX} }}
  use_backend bench if {{ req.hdr(host) -i {HOST} }}
  default_backend bench
backend grpc
  balance roundrobin
  server first 127.0.0.1:{first_grpc} proto h2
  server second 127.0.0.1:{second_grpc} proto h2
backend bench
  balance roundrobin
  server first 127.0.0.1:{first}
  server second 127.0.0.1:{second}
"#
    )
}

/// Uses `$host`, because `$http_host` is empty over HTTP/3.
fn nginx_config(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, .. } = site;
    let [first, second] = site.upstream_ports;
    let [first_grpc, second_grpc] = site.grpc_ports;
    let dir = site.dir.display();
    let (certificate, key) = (site.certificate.display(), site.key.display());
    let temp_paths = nginx_temp_paths(&site.dir);
    let quic = format!("    listen 127.0.0.1:{tls_port} quic reuseport;\n    quic_gso on;\n");
    let quic = if_http3(site, &quic);
    let access_log = format!("\"{dir}/access.log\"");
    let access_log = match site.routers {
        RoutingTable::OneWatched => &access_log,
        _ => "off",
    };
    let is_cached = site.routers == RoutingTable::OneCached;
    let cache_path = match is_cached {
        true => format!("  proxy_cache_path \"{dir}/cache\" keys_zone=bench:10m max_size=100m;\n"),
        false => String::new(),
    };
    let cache = match is_cached {
        true => "      proxy_cache bench;\n      proxy_cache_valid 200 5m;\n",
        false => "",
    };
    // The settings that nginx's documentation recommends for static files.
    let files = if_static_files(
        site,
        format!(
            "    location {FILES_PREFIX} {{\n      root \"{dir}\";\n      sendfile on;\n      \
             tcp_nopush on;\n      open_file_cache max=1000;\n    }}\n"
        ),
    );
    format!(
        r#"daemon off;
master_process off;
worker_processes 1;
pid "{dir}/nginx.pid";
error_log stderr crit;
events {{ worker_connections 8192; }}
http {{
{temp_paths}
{cache_path}  access_log {access_log};
  keepalive_timeout 300s;
  keepalive_requests 1000000000;
  ssl_protocols TLSv1.3;
  ssl_certificate "{certificate}";
  ssl_certificate_key "{key}";
  upstream bench {{
    server 127.0.0.1:{first};
    server 127.0.0.1:{second};
    keepalive 1024;
    keepalive_requests 1000000000;
    keepalive_timeout 300s;
  }}
  upstream grpc {{
    server 127.0.0.1:{first_grpc};
    server 127.0.0.1:{second_grpc};
    keepalive 1024;
    keepalive_requests 1000000000;
    keepalive_timeout 300s;
  }}
  server {{
    listen 127.0.0.1:{plain_port};
    listen 127.0.0.1:{tls_port} ssl;
{quic}    http2 on;
    server_name {HOST};
{files}    location {GRPC_PREFIX} {{
      grpc_pass grpc://grpc;
      grpc_set_header Host $host;
      grpc_set_header X-Forwarded-For $remote_addr;
      grpc_set_header X-Real-Ip $remote_addr;
      grpc_set_header X-Forwarded-Host $host;
      grpc_set_header X-Forwarded-Port $server_port;
      grpc_set_header X-Forwarded-Server bench;
      grpc_set_header X-Forwarded-Proto $scheme;
    }}
    location / {{
{cache}{NGINX_PROXY}    }}
  }}
}}
"#
    )
}

/// The location that nginx and the `nginx` service both run.
const NGINX_PROXY: &str = r#"      proxy_pass http://bench;
      proxy_http_version 1.1;
      proxy_max_temp_file_size 0;
      client_max_body_size 2m;
      client_body_buffer_size 2m;
      proxy_set_header Connection "";
      proxy_set_header Host $host;
      proxy_set_header X-Forwarded-For $remote_addr;
      proxy_set_header X-Real-Ip $remote_addr;
      proxy_set_header X-Forwarded-Host $host;
      proxy_set_header X-Forwarded-Port $server_port;
      proxy_set_header X-Forwarded-Server bench;
      proxy_set_header X-Forwarded-Proto $scheme;
"#;

fn nginx_service() -> String {
    let config = format!("server {{ location / {{ {NGINX_PROXY} }} }}");
    let upstreams = "[{address: 'http://bench', service: bench}]";
    format!("    block: {{nginx: {{config: {config:?}, upstreams: {upstreams}}}}}\n")
}

pub(crate) fn nginx_temp_paths(dir: &Path) -> String {
    let dir = dir.display();
    ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("  {kind}_temp_path \"{dir}/{kind}\";"))
        .join("\n")
}

fn caddy_config(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, .. } = site;
    let [first, second] = site.upstream_ports;
    let [first_grpc, second_grpc] = site.grpc_ports;
    let (certificate, key) = (site.certificate.display(), site.key.display());
    let files = if_static_files(
        site,
        format!(
            "  handle {FILES_PREFIX}* {{\n    root * {}\n    file_server\n  }}\n",
            site.dir.display()
        ),
    );
    let watched = if_telemetry(site, "  log {\n    output file access.log\n    level INFO\n  }\n");
    format!(
        r#"{{
  admin off
  persist_config off
  auto_https off
  default_bind 127.0.0.1
  default_sni {HOST}
  log {{
    level ERROR
  }}
}}
(same) {{
  lb_policy round_robin
  header_up X-Real-Ip {{remote_host}}
  header_up X-Forwarded-Port {{http.request.local.port}}
  header_up X-Forwarded-Server bench
}}
(bench) {{
  reverse_proxy {GRPC_PREFIX}* h2c://127.0.0.1:{first_grpc} h2c://127.0.0.1:{second_grpc} {{
    import same
  }}
  reverse_proxy 127.0.0.1:{first} 127.0.0.1:{second} {{
    import same
    transport http {{
      keepalive 300s
      keepalive_idle_conns_per_host 1024
    }}
  }}
}}
http://{HOST}:{plain_port} {{
{watched}{files}  import bench
}}
https://{HOST}:{tls_port} {{
  tls "{certificate}" "{key}" {{
    protocols tls1.3
  }}
  import bench
}}
"#
    )
}

/// The routes file of proxies that load Traefik's configuration.
pub(crate) const DYNAMIC_FILE: &str = "dynamic.yml";
