//! A single health probe of an HTTP server.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use clients::{
    HttpClientOptions, HttpVersionPolicy, OutboundHttpClient, ResponseStream, Scheme, Url,
    is_relative,
};
use codec::proxy_protocol::{ProxyProtocolVersion, encode_local_header};
use config::dynamic::ServerHealthCheck;
use config::keyword_enums::HealthCheckMode;
use http::header::{CONNECTION, HOST, HeaderValue, USER_AGENT};
use http::{HeaderMap, Request};
use routing::{HealthCheck, HttpServersTransport, Server};
use tokio::time::Instant;

use super::connector::{ProbeConnection, ProbeConnector};
use super::{fastcgi_uwsgi, grpc};

/// The parameters of one probe.
pub(super) struct HttpProbe<'a> {
    pub(super) check: &'a HealthCheck,
    pub(super) transport: &'a HttpServersTransport,
    pub(super) server: &'a Server,
    /// The probe's deadline, which the caller enforces.
    pub(super) deadline: Instant,
}

impl HttpProbe<'_> {
    /// Runs the probe. The error explains why the server is unhealthy.
    pub(super) async fn run(&self) -> Result<(), String> {
        match self.check.settings.mode.known() {
            Some(HealthCheckMode::Tcp) => return self.connect().await.map(drop),
            Some(HealthCheckMode::Grpc) => return self.run_grpc().await,
            Some(HealthCheckMode::Http) | None => {}
        }
        if self.server.scheme.is_cgi_gateway() {
            let stream = self.connect().await?.stream;
            let (status, body) = fastcgi_uwsgi::probe(self.check, self.server, stream).await?;
            return self.check.check_response(status, &body).map_err(|error| error.to_string());
        }
        let (url, request) = build_request(self.check, &self.server.configured_url)
            .map_err(|error| format!("create HTTP request: {error}"))?;
        let client = OutboundHttpClient::new(url, self.client_options(HttpVersionPolicy::Http1));
        let response = client.stream(request).await;
        let mut response = response.map_err(|error| format!("HTTP request failed: {error}"))?;
        check_response(self.check, &mut response).await.map(drop)
    }

    /// Connects to the server or to its forward proxy, with TLS only if the check asks for it.
    async fn connect(&self) -> Result<ProbeConnection, String> {
        let mut connector = ProbeConnector::for_http(self.server, self.transport);
        connector.is_tls = false;
        connector.with(&self.check.connect).open(false).await
    }

    /// Probes with the gRPC health protocol. Traefik never uses TLS here, which would leave an
    /// `https` server down forever.
    async fn run_grpc(&self) -> Result<(), String> {
        let settings = &self.check.settings;
        let request = build_url(self.check, &self.server.configured_url, "/").and_then(|url| {
            let mut request = grpc::build_request(self.time_left())?;
            set_host(settings, request.headers_mut())?;
            Ok((url, request))
        });
        let (url, request) = request.map_err(|error| format!("create gRPC request: {error}"))?;
        let client = OutboundHttpClient::new(url, self.client_options(HttpVersionPolicy::Http2));
        let response = client.send(request).await;
        grpc::check_response(response.and_then(|response| response.grpc_message()))
    }

    fn client_options(&self, protocol: HttpVersionPolicy) -> HttpClientOptions {
        let Self { check, transport, server, .. } = self;
        let tls = if protocol == HttpVersionPolicy::Http1 {
            &transport.http1_tls
        } else {
            &transport.tls
        };
        let connector = ProbeConnector::for_http(server, transport).with(&check.connect);
        let addresses = server.endpoint.addresses.load();
        let addresses = addresses.iter().filter(|_| check.connect.address.is_empty());
        HttpClientOptions {
            tls: Some(tls.clone()),
            server_name: Some(connector.server_name.to_string()),
            protocol,
            addresses: addresses.map(SocketAddr::ip).collect(),
            preface: connector.proxy_protocol.map(proxy_header_encoder),
            follows_redirects: check.settings.follow_redirects.unwrap_or(true),
            connect_timeout: self.time_left(),
            timeout: self.time_left(),
            // Use the same forward proxies as requests. A discovered server has none.
            proxies: (server.url == server.configured_url).then(clients::proxies_from_env),
            response_bytes_max: BODY_BYTES_MAX,
            ..HttpClientOptions::default()
        }
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

fn proxy_header_encoder(version: ProxyProtocolVersion) -> fn(SocketAddr, SocketAddr) -> Vec<u8> {
    use ProxyProtocolVersion::{V1, V2};
    match version {
        V1 => |local, peer| encode_local_header(V1, local, peer),
        V2 => |local, peer| encode_local_header(V2, local, peer),
    }
}

/// Checks a response against the expectations. Returns as much of the body as that has read.
pub(super) async fn check_response(
    check: &HealthCheck,
    response: &mut ResponseStream,
) -> Result<Vec<u8>, String> {
    let failed = |error| format!("HTTP request failed: {error}");
    let mut body = Vec::new();
    while check.needs_body()
        && body.len() < BODY_BYTES_MAX
        && let Some(chunk) = response.next_chunk().await.map_err(failed)?
    {
        body.extend_from_slice(&chunk);
    }
    body.truncate(BODY_BYTES_MAX);
    check.check_response(response.status.as_u16(), &body).map_err(|error| error.to_string())?;
    Ok(body)
}

pub(super) fn build_request(
    check: &HealthCheck,
    base: &str,
) -> Result<(Url, Request<Bytes>), String> {
    let settings = &check.settings;
    let path = &settings.path;
    if !is_relative(path) {
        return Err(format!("health check path must be a relative URL, got: {path:?}"));
    }
    let method = if settings.method.is_empty() { "GET" } else { &settings.method };
    let mut request = Request::builder().method(method);
    for (name, value) in &settings.headers {
        request = request.header(name, value);
    }
    let request = request.body(settings.body.clone().into());
    let mut request = request.map_err(|error| error.to_string())?;
    let headers = request.headers_mut();
    headers.entry(USER_AGENT).or_insert(PROBE_USER_AGENT);
    headers.entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
    // Go's client ignores `Host` in the header map.
    headers.remove(HOST);
    set_host(settings, headers)?;
    Ok((build_url(check, base, path)?, request))
}

fn set_host(settings: &ServerHealthCheck, headers: &mut HeaderMap) -> Result<(), String> {
    let hostname = &settings.hostname;
    if !hostname.is_empty() {
        let value = HeaderValue::try_from(hostname);
        let value = value.map_err(|error| format!("invalid hostname {hostname:?}: {error}"))?;
        headers.insert(HOST, value);
    }
    Ok(())
}

/// Returns the health check URL for a path on the server at `base`.
fn build_url(check: &HealthCheck, base: &str, path: &str) -> Result<Url, String> {
    let HealthCheck { settings, connect, .. } = check;
    let url = base.parse::<Url>().and_then(|url| url.join(path));
    let mut url = url.map_err(|error| error.to_string())?;
    if !settings.scheme.is_empty() {
        let unknown = |_| format!("unsupported protocol scheme {:?}", settings.scheme);
        url.scheme = settings.scheme.parse().map_err(unknown)?;
    }
    if let Some(is_tls) = connect.tls.filter(|it| *it != (url.scheme == Scheme::Https)) {
        url.port = Some(url.effective_port());
        url.scheme = if is_tls { Scheme::Https } else { Scheme::Http };
    }
    if !connect.address.is_empty() {
        url.set_host(&connect.address);
    }
    if connect.port != 0 {
        url.port = Some(connect.port);
    }
    Ok(url)
}

pub(super) const PROBE_USER_AGENT: HeaderValue = HeaderValue::from_static("Ferrovia-health-check");
/// The maximum number of body bytes to inspect.
pub(super) const BODY_BYTES_MAX: usize = 64 * 1024;
