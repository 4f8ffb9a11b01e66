//! The site of the everyday rows, in each proxy's language.
//!
//! Beyond the work of the other rows, every proxy writes an access log and adds HSTS. `/tls/` has a
//! TLS upstream, `/compressed/` is compressed, `/private/` has forward authentication, and
//! `/upload` and `/websocket` have their own upstreams. A peer has only the routes of the rows that
//! it runs. Ferrovia has default settings.

use super::configuration::nginx_temp_paths;
use super::{BenchFixture, EverydayPorts, HOST};

pub(super) fn traefik_config(site: &BenchFixture) -> String {
    let EverydayPorts { tls, upload, websocket, .. } = site.everyday_ports;
    let [first, second] = site.upstream_ports;
    let (certificate, key) = (site.certificate.display(), site.key.display());
    let routers = [
        ("site", "/", "site", "hsts"),
        ("compressed", "/compressed/", "site", "hsts, compress"),
        ("private", "/private/", "site", "hsts, session"),
        ("tls", "/tls/", "tls", "hsts"),
        ("upload", "/upload", "upload", "hsts"),
        ("websocket", "/websocket", "websocket", "hsts"),
    ];
    let routers = routers.map(|(name, prefix, service, middlewares)| {
        format!(
            "    {name}: {{rule: 'Host(`{HOST}`) && PathPrefix(`{prefix}`)', service: {service}, \
             entryPoints: [websecure], tls: {{}}, middlewares: [{middlewares}]}}\n"
        )
    });
    let routers = routers.concat();
    format!(
        r#"http:
  routers:
{routers}    plain: {{rule: 'Host(`{HOST}`)', service: site, entryPoints: [web]}}
  middlewares:
    hsts: {{headers: {{stsSeconds: {HSTS_SECONDS}}}}}
    compress: {{compress: {{encodings: [zstd, gzip]}}}}
    session: {{forwardAuth: {{address: "http://127.0.0.1:{first}/session"}}}}
  serversTransports:
    unverified: {{insecureSkipVerify: true}}
  services:
    site:
      loadBalancer:
        servers: [{{url: "http://127.0.0.1:{first}"}}, {{url: "http://127.0.0.1:{second}"}}]
    tls:
      loadBalancer: {{servers: [{{url: "https://127.0.0.1:{tls}"}}], serversTransport: unverified}}
    upload:
      loadBalancer: {{servers: [{{url: "http://127.0.0.1:{upload}"}}]}}
    websocket:
      loadBalancer: {{servers: [{{url: "http://127.0.0.1:{websocket}"}}]}}
tls:
  stores:
    default:
      defaultCertificate: {{certFile: "{certificate}", keyFile: "{key}"}}
"#
    )
}

pub(super) fn haproxy_config(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, .. } = site;
    let EverydayPorts { tls, upload, websocket, .. } = site.everyday_ports;
    let [first, second] = site.upstream_ports;
    format!(
        r#"global
  nbthread 1
  maxconn 8000
defaults
  mode http
  log stdout format raw local0
  option httplog
  timeout connect 5s
  timeout client 300s
  timeout server 300s
  http-reuse always
frontend entry
  bind 127.0.0.1:{plain_port}
  bind 127.0.0.1:{tls_port} ssl crt both.pem alpn h2,http/1.1
  http-request set-header X-Forwarded-For %[src]
  http-request set-header X-Real-Ip %[src]
  http-request set-header X-Forwarded-Host %[req.hdr(host)]
  http-request set-header X-Forwarded-Port %[dst_port]
  http-request set-header X-Forwarded-Server bench
  http-request set-header X-Forwarded-Proto https
  http-response set-header Strict-Transport-Security max-age={HSTS_SECONDS}
  use_backend tls if {{ path_beg /tls/ }}
  use_backend upload if {{ path_beg /upload }}
  use_backend websocket if {{ path_beg /websocket }}
  use_backend site if {{ req.hdr(host) -i {HOST} }}
backend site
  balance roundrobin
  server first 127.0.0.1:{first}
  server second 127.0.0.1:{second}
backend tls
  server only 127.0.0.1:{tls} ssl verify none
backend upload
  server only 127.0.0.1:{upload}
backend websocket
  server only 127.0.0.1:{websocket}
"#
    )
}

pub(super) fn nginx_config(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, .. } = site;
    let EverydayPorts { tls, upload, websocket, .. } = site.everyday_ports;
    let [first, second] = site.upstream_ports;
    let (certificate, key) = (site.certificate.display(), site.key.display());
    let (dir, temp_paths) = (site.dir.display(), nginx_temp_paths(&site.dir));
    let keep_alive = "keepalive 256; keepalive_requests 1000000000;";
    format!(
        r#"daemon off;
master_process off;
pid "{dir}/nginx.pid";
error_log stderr crit;
events {{ worker_connections 8192; }}
http {{
{temp_paths}
  access_log "{dir}/logs/access.log" combined buffer=64k;
  keepalive_requests 1000000000;
  ssl_certificate "{certificate}";
  ssl_certificate_key "{key}";
  upstream site {{ server 127.0.0.1:{first}; server 127.0.0.1:{second}; {keep_alive} }}
  upstream tls {{ server 127.0.0.1:{tls}; {keep_alive} }}
  upstream upload {{ server 127.0.0.1:{upload}; {keep_alive} }}
  server {{
    listen 127.0.0.1:{plain_port};
    listen 127.0.0.1:{tls_port} ssl;
    http2 on;
    server_name {HOST};
    add_header Strict-Transport-Security max-age={HSTS_SECONDS};
    client_max_body_size 0;
    client_body_buffer_size 256k;
    proxy_request_buffering off;
    proxy_max_temp_file_size 0;
    proxy_buffer_size 32k;
    proxy_buffers 8 32k;
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    proxy_set_header Host $host;
    proxy_set_header X-Forwarded-For $remote_addr;
    proxy_set_header X-Real-Ip $remote_addr;
    proxy_set_header X-Forwarded-Host $host;
    proxy_set_header X-Forwarded-Port $server_port;
    proxy_set_header X-Forwarded-Server bench;
    proxy_set_header X-Forwarded-Proto $scheme;
    location / {{ proxy_pass http://site; }}
    location /tls/ {{ proxy_pass https://tls; }}
    location /upload {{ proxy_pass http://upload; }}
    location = /post {{
      proxy_pass http://site;
      proxy_request_buffering on;
    }}
    location /private/ {{
      proxy_pass http://site;
      auth_request /session;
    }}
    location = /session {{
      internal;
      proxy_pass http://site;
      proxy_pass_request_body off;
    }}
    location /compressed/ {{
      proxy_pass http://site;
      gzip on;
      gzip_vary on;
      gzip_comp_level 5;
      gzip_types application/json;
    }}
    location /websocket {{
      proxy_pass http://127.0.0.1:{websocket};
      proxy_set_header Connection upgrade;
      proxy_set_header Upgrade $http_upgrade;
    }}
  }}
}}
"#
    )
}

pub(super) fn caddy_config(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, .. } = site;
    let [first, second] = site.upstream_ports;
    let (certificate, key) = (site.certificate.display(), site.key.display());
    format!(
        r#"{{
  admin off
  auto_https off
  default_bind 127.0.0.1
  default_sni {HOST}
}}
(site) {{
  reverse_proxy 127.0.0.1:{first} 127.0.0.1:{second} {{
    lb_policy round_robin
    header_up X-Real-Ip {{remote_host}}
    header_up X-Forwarded-Port {tls_port}
    header_up X-Forwarded-Server bench
    transport http {{
      keepalive_idle_conns_per_host 256
    }}
  }}
}}
http://{HOST}:{plain_port} {{
  import site
}}
https://{HOST}:{tls_port} {{
  tls "{certificate}" "{key}"
  log {{
    output file logs/access.log
  }}
  header Strict-Transport-Security max-age={HSTS_SECONDS}
  encode /compressed/* zstd gzip
  import site
}}
"#
    )
}

const HSTS_SECONDS: u32 = 63_072_000;
