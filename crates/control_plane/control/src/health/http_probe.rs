//! A single health probe of an HTTP server.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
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
use io_timeout::timeout;
use routing::{HealthCheck, HttpServersTransport, Server, ServerUrlScheme};
use tokio::time::Instant;

use super::connector::{ProbeConnection, ProbeConnector};
use super::{fastcgi_uwsgi, grpc};

/// The parameters of one probe.
pub(super) struct HttpProbe<'a> {
    pub(super) check: &'a HealthCheck,
    pub(super) transport: &'a HttpServersTransport,
    pub(super) server: &'a Server,
    pub(super) started_at: Instant,
    pub(super) timeout: Duration,
    pub(super) has_response: AtomicBool,
}

impl HttpProbe<'_> {
    /// Runs the probe. The error explains why the server is unhealthy.
    pub(super) async fn run(&self) -> Result<(), String> {
        match self.check.settings.mode.known() {
            Some(HealthCheckMode::Tcp) => {
                self.within_deadline(async { self.connect().await.map(drop) }).await
            }
            Some(HealthCheckMode::Grpc) => self.within_deadline(self.run_grpc()).await,
            _ if self.server.scheme.is_cgi_gateway() => self.within_deadline(self.run_cgi()).await,
            Some(HealthCheckMode::Http) | None => self.run_http().await,
        }
    }

    async fn run_cgi(&self) -> Result<(), String> {
        let stream = self.connect().await?.stream;
        let (status, body) = fastcgi_uwsgi::probe(self.check, self.server, stream).await?;
        self.has_response.store(true, Relaxed);
        self.check.check_response(status, &body).map_err(|error| error.to_string())
    }

    /// Repeats a request that fails or stalls over HTTP/2 with HTTP/1.1. Some servers pass all of
    /// HTTP/2 to gRPC, and serve their health endpoint only over HTTP/1.1.
    async fn run_http(&self) -> Result<(), String> {
        let (url, request) = build_request(self.check, &self.server.configured_url)
            .map_err(|error| format!("create HTTP request: {error}"))?;
        let new_client = |policy| OutboundHttpClient::new(url.clone(), self.client_options(policy));
        let client = new_client(self.version_policy());
        let mut negotiated = Box::pin(self.send(&client, &request));
        let passes_over_http1 = async {
            client.has_negotiated_http2()
                && Box::pin(self.send(&new_client(HttpVersionPolicy::Http1), &request))
                    .await
                    .is_ok()
        };
        let mut passes_over_http1 = pin!(passes_over_http1);
        let result = match timeout(self.time_left() / 2, &mut negotiated).await {
            Ok(result) => result,
            Err(_) => tokio::select! {
                result = &mut negotiated => result,
                passes = &mut passes_over_http1 => {
                    return if passes { Ok(()) } else { negotiated.await };
                }
            },
        };
        if result.is_err() && passes_over_http1.await { Ok(()) } else { result }
    }

    /// Offers the protocols of the server's traffic, unless the check may reach another program.
    fn version_policy(&self) -> HttpVersionPolicy {
        let Self { check, transport, server, .. } = self;
        let offers_http2 = server.scheme == ServerUrlScheme::Https
            && !transport.is_http2_disabled
            && !check.is_redirected()
            && check.settings.scheme.is_empty();
        if offers_http2 { HttpVersionPolicy::Any } else { HttpVersionPolicy::Http1 }
    }

    async fn send(
        &self,
        client: &OutboundHttpClient,
        request: &Request<Bytes>,
    ) -> Result<(), String> {
        let exchange = async {
            let response = client.stream(request.clone()).await;
            let mut response = response.map_err(|error| format!("HTTP request failed: {error}"))?;
            self.has_response.store(true, Relaxed);
            check_response(self.check, &mut response).await.map(drop)
        };
        self.within_deadline(exchange).await.map_err(|error| match client.last_redirect() {
            Some(target) => format!("after a redirect to {target}: {error}"),
            None => error,
        })
    }

    async fn within_deadline(
        &self,
        probe: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let result = timeout(self.time_left(), probe).await;
        result.unwrap_or_else(|_| Err(format!("no response within {:?}", self.timeout)))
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
        self.has_response.store(response.is_ok(), Relaxed);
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
            tls: Some(tls.clone().into()),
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
        self.timeout.saturating_sub(self.started_at.elapsed())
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
        request = request.header(name, value.as_bytes());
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
        let value = util::header_value(hostname);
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
