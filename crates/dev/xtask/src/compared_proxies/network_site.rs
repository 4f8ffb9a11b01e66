//! The site of `bench network`, in each proxy's language, with default windows and congestion control.
//!
//! `/compressed/` is compressed, `/h2c/` has an HTTP/2 upstream, and `/upload` has its own.
//! Ferrovia, Traefik and nginx buffer the request bodies of `/upload/buffered`.

use serde_json::json;

use super::configuration::nginx_temp_paths;
use super::{BenchFixture, EverydayPorts, HOST};

pub(super) fn traefik_config(site: &BenchFixture) -> String {
    let EverydayPorts { h2c, upload, .. } = site.everyday_ports;
    let [files, _] = site.upstream_ports;
    let mut http = json!({"middlewares": {"compress": {"compress": {}}, "buffering": {"buffering": {"maxRequestBodyBytes": 2 << 20}}}});
    for (name, prefix, scheme, port) in [
        ("files", "/", "http", files),
        ("compressed", "/compressed/", "http", files),
        ("h2c", "/h2c/", "h2c", h2c),
        ("upload", "/upload", "http", upload),
        ("buffered", "/upload/buffered", "http", upload),
    ] {
        let url = format!("{scheme}://127.0.0.1:{port}");
        let rule = format!("PathPrefix(`{prefix}`)");
        http["services"][name] = json!({"loadBalancer": {"servers": [{"url": url}]}});
        http["routers"][name] = json!({"rule": rule, "service": name, "tls": {}});
    }
    http["routers"]["compressed"]["middlewares"] = json!(["compress"]);
    http["routers"]["buffered"]["middlewares"] = json!(["buffering"]);
    http["routers"]["plain"] = json!({"rule": "Path(`/`)", "service": "files"});
    let store = json!({"defaultCertificate": {"certFile": site.certificate, "keyFile": site.key}});
    json!({"http": http, "tls": {"stores": {"default": store}}}).to_string()
}

pub(super) fn haproxy_config(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, upstream_ports: [files, _], .. } = site;
    let EverydayPorts { h2c, upload, .. } = site.everyday_ports;
    format!(
        "global
  nbthread 1
  maxconn 4000
defaults
  mode http
  timeout connect 5s
  timeout client 300s
  timeout server 300s
  http-reuse always
listen files
  bind 127.0.0.1:{plain_port}
  bind 127.0.0.1:{tls_port} ssl crt both.pem alpn h2,http/1.1
  bind quic4@127.0.0.1:{tls_port} ssl crt both.pem alpn h3
  use_backend compressed if {{ path_beg /compressed/ }}
  use_backend h2c if {{ path_beg /h2c/ }}
  use_backend upload if {{ path_beg /upload }}
  server only 127.0.0.1:{files}
backend compressed
  compression algo gzip
  server only 127.0.0.1:{files}
backend h2c
  server only 127.0.0.1:{h2c} proto h2
backend upload
  server only 127.0.0.1:{upload}
"
    )
}

pub(super) fn nginx_config(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, upstream_ports: [files, _], .. } = site;
    let EverydayPorts { h2c, upload, .. } = site.everyday_ports;
    let (certificate, key) = (site.certificate.display(), site.key.display());
    let temp_paths = nginx_temp_paths(&site.dir);
    format!(
        r#"daemon off;
master_process off;
pid nginx.pid;
error_log stderr crit;
events {{ worker_connections 8192; }}
http {{
{temp_paths}
  access_log off;
  keepalive_requests 1000000000;
  upstream files {{ server 127.0.0.1:{files}; keepalive 1024; }}
  server {{
    listen 127.0.0.1:{plain_port};
    listen 127.0.0.1:{tls_port} ssl;
    listen 127.0.0.1:{tls_port} quic;
    http2 on;
    ssl_certificate "{certificate}";
    ssl_certificate_key "{key}";
    client_max_body_size 0;
    proxy_request_buffering off;
    proxy_max_temp_file_size 0;
    proxy_buffers 8 32k;
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    location / {{ proxy_pass http://files; }}
    location /compressed/ {{ proxy_pass http://files; gzip on; gzip_comp_level 5; }}
    location /h2c/ {{ grpc_pass 127.0.0.1:{h2c}; }}
    location /upload/buffered {{ proxy_pass http://127.0.0.1:{upload}; proxy_request_buffering on; }}
    location /upload {{ proxy_pass http://127.0.0.1:{upload}; }}
  }}
}}
"#
    )
}

pub(super) fn caddy_config(site: &BenchFixture) -> String {
    let BenchFixture { plain_port, tls_port, upstream_ports: [files, _], .. } = site;
    let EverydayPorts { h2c, upload, .. } = site.everyday_ports;
    let (certificate, key) = (site.certificate.display(), site.key.display());
    format!(
        r#"{{
  admin off
  auto_https off
  default_bind 127.0.0.1
  default_sni {HOST}
}}
http://:{plain_port} {{
  reverse_proxy 127.0.0.1:{files}
}}
https://:{tls_port} {{
  tls "{certificate}" "{key}"
  encode /compressed/* gzip
  reverse_proxy /h2c/* h2c://127.0.0.1:{h2c}
  reverse_proxy /upload 127.0.0.1:{upload}
  reverse_proxy 127.0.0.1:{files}
}}
"#
    )
}
