//! The upstreams, identical for every proxy: one nginx process with several ports, and two
//! in-process gRPC servers, because nginx cannot serve gRPC itself.
//!
//! All run on the load generator's core.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use testkit::certificates::{GeneratedCertificate, TestPki};
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::upstream::{BodyFraming, MockReply, MockUpstream, RequestLog, UpstreamSpec};

use super::everyday::content::{self, POST_BYTES};
use crate::compared_proxies::{BODY_PATH, HOST};
use crate::external_programs::Executable;

/// The running nginx.
pub(super) struct Nginx {
    pub(super) ports: [u16; 2],
    pub(super) tls_port: u16,
    pub(super) h2c_port: u16,
    dir: PathBuf,
    status_address: SocketAddr,
    _process: ProxyProcess,
}

impl Nginx {
    pub(super) fn start(program: &Executable, dir: &Path, core: usize) -> Result<Self> {
        let dir = dir.join("upstream");
        fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
        fs::write(dir.join(&BODY_PATH[1..]), vec![b'x'; BODY_BYTES]).context("body file")?;
        let long = fs::File::create(dir.join(&LONG_BODY_PATH[1..]));
        long.and_then(|file| file.set_len(LONG_BODY_BYTES)).context("long body file")?;
        for (name, bytes) in content::generate_files() {
            fs::write(dir.join(name), bytes).context(name)?;
        }
        let port = || Ok::<_, anyhow::Error>(ReservedPort::reserve()?.leak());
        let (ports, tls_port, h2c_port, status) = ([port()?, port()?], port()?, port()?, port()?);
        let text =
            nginx_conf(&dir, ports, (tls_port, TestPki::new(&dir).issue(HOST)?), h2c_port, status);
        fs::write(dir.join("nginx.conf"), text).context("nginx.conf")?;
        let mut running = program.start(("-p . -c nginx.conf", &[]), &dir, Some(core))?;
        let status = SocketAddr::from(([127, 0, 0, 1], status));
        running.await_ready(Duration::from_secs(10), || fetch_connection_count(status).is_ok())?;
        Ok(Self { ports, tls_port, h2c_port, dir, status_address: status, _process: running })
    }

    /// Returns the file that it serves as `/sized/<size>`, and over HTTP/2 as `/h2c/<size>`.
    pub(super) fn sized_file(&self, size: usize) -> PathBuf {
        self.dir.join(size.to_string())
    }

    /// Returns the connections accepted so far, to verify upstream keep-alive.
    pub(super) fn connection_count(&self) -> Result<u64> {
        fetch_connection_count(self.status_address)
    }
}

fn fetch_connection_count(status: SocketAddr) -> Result<u64> {
    let text = RawClientConnection::connect(status)?.get("status", "/")?.body;
    // The line below `server accepts handled requests` starts with the count.
    text.lines()
        .nth(2)
        .and_then(|line| line.split_whitespace().next()?.parse().ok())
        .with_context(|| format!("upstream status {text:?}"))
}

/// Starts a gRPC server (h2c) that responds to every unary call with one small message and
/// trailers.
pub(crate) fn start_grpc_server() -> Result<MockUpstream> {
    let reply = MockReply {
        headers: vec!["content-type: application/grpc".to_owned()],
        // A message of 14 bytes, not compressed.
        body: Some("\0\0\0\0\x0e\x0a\x0chello client".to_owned()),
        framing: BodyFraming::Chunked,
        trailers: vec!["grpc-status: 0".to_owned()],
        quiet: true,
        ..MockReply::default()
    };
    let spec = UpstreamSpec { http2: true, reply: vec![reply], ..UpstreamSpec::default() };
    MockUpstream::start_plaintext(spec, &RequestLog::default())
}

fn nginx_conf(
    dir: &Path,
    [first, second]: [u16; 2],
    (tls_port, issued): (u16, &GeneratedCertificate),
    h2c_port: u16,
    status: u16,
) -> String {
    let (certificate, key) = (issued.certificate_path.display(), issued.key_path.display());
    let dir = dir.display();
    let token = content::token();
    format!(
        r#"daemon off;
master_process off;
pid "{dir}/nginx.pid";
error_log stderr crit;
events {{ worker_connections 8192; }}
http {{
  access_log off;
  client_body_temp_path "{dir}/body";
  proxy_temp_path "{dir}/proxy";
  fastcgi_temp_path "{dir}/fastcgi";
  uwsgi_temp_path "{dir}/uwsgi";
  scgi_temp_path "{dir}/scgi";
  types {{ text/html html; application/json json; image/jpeg jpg; application/octet-stream bin; }}
  default_type text/plain;
  sendfile on;
  open_file_cache max=8;
  keepalive_timeout 600s;
  keepalive_requests 1000000000;
  server {{
    listen 127.0.0.1:{first};
    listen 127.0.0.1:{second};
    listen 127.0.0.1:{tls_port} ssl;
    ssl_certificate "{certificate}";
    ssl_certificate_key "{key}";
    root "{dir}";
    if ($args = {ECHO_HEADERS_QUERY}) {{
      return 200 "upstream: $server_port\nhost: $http_host\nx-forwarded-for: $http_x_forwarded_for\nx-forwarded-host: $http_x_forwarded_host\nx-forwarded-port: $http_x_forwarded_port\nx-forwarded-proto: $http_x_forwarded_proto\nx-forwarded-server: $http_x_forwarded_server\nx-real-ip: $http_x_real_ip\n";
    }}
    location = {BODY_PATH} {{ }}
    location = {LONG_BODY_PATH} {{ }}
    location = /api.json {{ }}
    location = /image.jpg {{ }}
    location = /download.bin {{ }}
    location = /page.html {{ }}
    location /chunked/ {{ alias "{dir}/"; ssi on; }}
    location /closing/ {{ alias "{dir}/"; keepalive_timeout 0; }}
    location /sized/ {{ alias "{dir}/"; }}
    location /tls/ {{ alias "{dir}/"; }}
    location /compressed/ {{ alias "{dir}/"; }}
    location /private/ {{ alias "{dir}/"; }}
    location = /session {{
      if ($cookie_sid = "") {{ return 401; }}
      return 204;
    }}
    location /token/ {{
      if ($http_authorization != "Bearer {token}") {{ return 401; }}
      alias "{dir}/";
    }}
    location = /post {{
      if ($content_length != {POST_BYTES}) {{ return 400; }}
      return 200 "ok";
    }}
    location / {{ return 200 "hello from upstream\n"; }}
  }}
  server {{
    listen 127.0.0.1:{h2c_port} http2;
    location /h2c/ {{ alias "{dir}/"; }}
  }}
  server {{
    listen 127.0.0.1:{status};
    location / {{ stub_status; }}
  }}
}}
"#
    )
}

/// With this query, the upstream echoes the headers that the proxy sent.
pub(super) const ECHO_HEADERS_QUERY: &str = "report";
/// Length of the large response.
pub(super) const BODY_BYTES: usize = 1024 * 1024;
pub(super) const LONG_BODY_PATH: &str = "/body100m";
pub(super) const LONG_BODY_BYTES: u64 = 100 << 20;
