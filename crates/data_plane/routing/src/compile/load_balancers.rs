//! Builds HTTP load balancers and their servers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use balance::HealthState;
use config::dynamic::{ServersLoadBalancer, StickyCookie};
use config::keyword_enums::{BalancerStrategy, CookieMode};
use util::url::split_scheme;

use super::error::CompileError;
use super::server_pool::{self, MemberSettings, PoolSettings};
use super::server_url::{ServerUrl, is_placeholder, with_default_host};
use super::services::{CachedService, DependencyIds, ServiceBuilder, invalid_service};
use super::srv_expansion::{ExpandedServer, expand_srv};
use super::transports::DEFAULT_TRANSPORT;
use crate::service::BalancerDefaults;
use crate::{
    Endpoint, ForwardProxy, HashKey, HealthCheck, HttpServersTransport, LoadBalancer, Server,
    ServerPool, ServerUrlScheme, Service, ServiceKind, qualify,
};

const HOLD_TIMEOUT: Duration = Duration::from_secs(10);

impl<'a> ServiceBuilder<'a> {
    pub(super) fn resolve_transport(
        &mut self,
        name: &str,
        balancer: &ServersLoadBalancer,
    ) -> Result<Arc<HttpServersTransport>, CompileError> {
        let transport = match balancer.servers_transport.as_str() {
            "" => DEFAULT_TRANSPORT.into(),
            named => qualify(named, name),
        };
        self.transports.get_or_build(&transport).map_err(|error| {
            let url =
                balancer.servers.first().map(|server| server.url.as_str()).unwrap_or_default();
            let message = format!(
                "error building proxy for server URL {url}: getting RoundTripper: {}",
                error.message
            );
            CompileError { message, ..error }.at_field("loadBalancer.serversTransport")
        })
    }

    pub(super) fn build_load_balancer(
        &self,
        name: &str,
        settings: &ServersLoadBalancer,
        transport: Arc<HttpServersTransport>,
    ) -> Result<LoadBalancer, CompileError> {
        let previous =
            self.previous_cache.get(name).and_then(|cached| cached.service.load_balancer());
        let old = previous.map_or(&[][..], |balancer| &balancer.servers);
        let mut servers = Vec::new();
        let mut members = Vec::new();
        let checks = HealthCheck::for_http_servers(settings)?;
        for ExpandedServer { index, settings, priority } in expand_srv(&settings.servers)? {
            let settings = &*settings;
            if is_placeholder(&settings.url) {
                continue;
            }
            let url_error = |message| {
                let field = format!("loadBalancer.servers[{index}].url");
                CompileError::new("invalid-server-url", message).at_field(field)
            };
            let url = ServerUrl::parse(&settings.url).map_err(url_error)?;
            let base_path = settings.preserve_path.then_some(url.path.as_str());
            for target in expand_targets(settings, &url) {
                let cached = old.iter().find(|server| {
                    let is_same_path = || {
                        let cached_path = server.base_path.as_deref();
                        let for_proxy = cached_path.and_then(|cached_path| {
                            cached_path.strip_prefix("http://")?.strip_prefix(&*url.authority)
                        });
                        cached_path == base_path || for_proxy == Some(base_path.unwrap_or_default())
                    };
                    *server.url == *target.name
                        && *server.configured_url == *with_default_host(&settings.url)
                        && server.endpoint.uses_client_port == settings.use_client_port
                        && is_same_path()
// Two entries for one URL may have different checks.
&& !servers.iter().any(|taken| Arc::ptr_eq(taken, server))
                });
                let server = match cached {
                    Some(server) => Arc::clone(server),
                    None => {
                        let health = if old.is_empty() {
                            HealthState::default()
                        } else {
                            HealthState::for_new_member()
                        };
                        let server = compile_server(&target, settings, &url, health);
                        Arc::new(server.map_err(url_error)?)
                    }
                };
                members.push(MemberSettings {
                    endpoint: Arc::clone(&server.endpoint),
                    name: Arc::clone(&server.url),
                    weight: settings.weight.unwrap_or(1),
                    is_terminating: settings.is_terminating,
                    max_connections: settings.max_connections,
                    backup_position: settings.backup.then_some(index),
                    zone: server_pool::parse_zone(&settings.zone),
                    priority,
                    check: checks[index].clone(),
                });
                servers.push(server);
            }
        }
        let defaults = self.input.balancer_defaults;
        let (pool_settings, hash_key) =
            (pool_settings(settings, defaults)?, compile_hash_key(settings)?);
        Ok(LoadBalancer {
            defaults,
            denies_accel_redirect: settings.accel_redirect.is_empty()
                && servers.iter().any(|server| server.scheme.is_cgi_gateway()),
            pool: server_pool::build(
                name,
                self.input.node_zone,
                pool_settings,
                members,
                previous.map(|it| &*it.pool),
            ),
            servers: servers.into(),
            pass_host_header: settings.pass_host_header.unwrap_or(true),
            hash_key,
            transport,
        })
    }

    /// Returns the service for a URL in a middleware's settings. Middlewares without TLS settings
    /// share it.
    pub(crate) fn build_dedicated_upstream(
        &mut self,
        owner: &str,
        upstream: &exchange::DedicatedUpstream,
    ) -> Result<Arc<Service>, String> {
        let url = ServerUrl::parse(&upstream.url)?;
        // Otherwise any user who can start a container could reach every socket on this machine.
        if url.socket_path.is_some() {
            return Err(format!(
                "{}: Unix sockets are not supported in middleware URLs",
                upstream.url
            ));
        }
        let name = match &upstream.tls {
            None => format!("{}@middleware", upstream.url),
            Some(_) => format!("{} of {owner}@middleware", upstream.url),
        };
        // A second service with this name would replace this one, whose hostname would then never
        // be resolved.
        if let Some(cached) = self.services.get(name.as_str()) {
            return Ok(Arc::clone(&cached.service));
        }
        let transport = self.transports.build_for_middleware(&name, upstream.tls.as_ref())?;
        let dependency_ids = DependencyIds::from([Arc::as_ptr(&transport) as usize]);
        let settings = Arc::default();
        if let Some(cached) = self.find_reusable(&name, &settings, &dependency_ids) {
            return Ok(self.cache_service(cached));
        }
        let target = Target { name: upstream.url.clone(), address: None };
        let server = config::dynamic::Server { url: upstream.url.clone(), ..Default::default() };
        let server = compile_server(&target, &server, &url, HealthState::default())?;
        let server = Arc::new(server);
        let balancer = LoadBalancer {
            pool: ServerPool::round_robin([Arc::clone(&server.endpoint)].into()),
            servers: [server].into(),
            pass_host_header: true,
            denies_accel_redirect: false,
            hash_key: None,
            defaults: self.input.balancer_defaults,
            transport,
        };
        let kind = ServiceKind::LoadBalancer(balancer);
        let service = Service { name: name.into(), stages: Box::default(), kind };
        Ok(self.cache_service(CachedService::new(settings, dependency_ids, service)))
    }
}

/// Returns a warning for each server that the load balancer leaves out.
pub(super) fn placeholder_warnings(
    settings: &ServersLoadBalancer,
) -> impl Iterator<Item = CompileError> {
    let servers = settings.servers.iter().enumerate();
    servers.filter(|(_, server)| is_placeholder(&server.url)).map(|(index, _)| {
        CompileError::new("invalid-server-url", "the URL has no host, and its server is left out")
            .at_field(format!("loadBalancer.servers[{index}].url"))
    })
}

fn validate_sticky_cookie(
    settings: &ServersLoadBalancer,
) -> Result<Option<StickyCookie>, CompileError> {
    let cookie = settings.sticky.as_ref().and_then(|sticky| sticky.cookie.clone());
    if let Some(cookie) = &cookie
        && !cookie.max_life.is_zero()
        && cookie.mode.known() == Some(CookieMode::Prefix)
    {
        let message = "maxLife cannot be used with mode prefix: the application sets that cookie";
        return Err(invalid_service(message).at_field("loadBalancer.sticky.cookie.maxLife"));
    }
    Ok(cookie)
}

/// Parses a load balancer's strategy.
pub(super) fn parse_strategy(
    settings: &ServersLoadBalancer,
) -> Result<BalancerStrategy, CompileError> {
    let strategy = &settings.strategy;
    strategy.known().ok_or_else(|| {
        invalid_service(format!("unsupported load-balancer strategy {strategy:?}"))
            .at_field("loadBalancer.strategy")
    })
}

fn pool_settings(
    settings: &ServersLoadBalancer,
    defaults: BalancerDefaults,
) -> Result<PoolSettings<'_>, CompileError> {
    let require = |is_valid: bool, key: &str, rule: &str| match is_valid {
        true => Ok(()),
        false => Err(option_error(key, rule)),
    };
    if let Some(outliers) = &settings.outlier_detection {
        for (percent, key) in [
            (outliers.error_percent, "outlierDetection.errorPercent"),
            (outliers.max_ejection_percent, "outlierDetection.maxEjectionPercent"),
        ] {
            require((1..=100).contains(&percent), key, "must be between 1 and 100")?;
        }
        for (time, key) in [
            (outliers.window, "outlierDetection.window"),
            (outliers.ejection_time, "outlierDetection.ejectionTime"),
        ] {
            require(!time.as_std().is_zero(), key, "must be greater than zero")?;
        }
    }
    if let Some(status) = settings.passive_health_check.as_ref().and_then(|it| it.status.as_ref()) {
        let is_valid = |text| {
            exchange::StatusRanges::parse(&[text]).is_ok_and(|it| it.iter().next().is_some())
        };
        require(
            status.iter().all(is_valid),
            "passiveHealthCheck.status",
            "must list status codes or ranges",
        )?;
    }
    if let Some(budget) = &settings.retry_budget {
        require(budget.percent <= 100, "retryBudget.percent", "must be between 0 and 100")?;
    }
    Ok(PoolSettings {
        cookie: validate_sticky_cookie(settings)?,
        strategy: Some(parse_strategy(settings)?),
        stick_table: settings.sticky.as_ref().and_then(|sticky| sticky.source.as_ref()),
        sticks_by_destination: false,
        slow_start: settings.slow_start.as_std(),
        uses_all_backups: settings.all_backups,
        closes_when_down: settings.close_connections_when_down,
        closes_on_failback: settings.close_connections_on_failback,
        queue_timeout: settings.queue_timeout.as_std(),
        queue_length_max: settings.max_queue_length,
        connect_retries: settings.connect_retries,
        allows_avoidance: !settings.disable_avoidance.unwrap_or(defaults.disable_avoidance),
        hold_timeout: settings
            .hold_timeout
            .or(defaults.hold_timeout)
            .map_or(HOLD_TIMEOUT, config::Duration::as_std),
        passive_check: settings.passive_health_check.as_ref(),
        outlier_detection: settings.outlier_detection.as_ref(),
        retry_budget: settings.retry_budget.as_ref(),
    })
}

fn compile_hash_key(settings: &ServersLoadBalancer) -> Result<Option<HashKey>, CompileError> {
    match (parse_strategy(settings)? == BalancerStrategy::Hash, &settings.hash) {
        (false, None) => Ok(None),
        (false, Some(_)) => Err(option_error("hash", "requires the strategy hash")),
        (true, None) => Err(option_error("strategy", "hash requires the option hash.by")),
        (true, Some(key)) => HashKey::new(key)
            .map(Some)
            .map_err(|(key, message)| option_error(&format!("hash.{key}"), &message)),
    }
}

/// Returns the error for an invalid option of a load balancer.
pub(super) fn option_error(key: &str, message: &str) -> CompileError {
    invalid_service(format!("{key}: {message}")).at_field(format!("loadBalancer.{key}"))
}

/// Returns the index of the first pick. Traefik shuffles; hashing the name spreads services equally
/// well, and keeps tests and restarts deterministic.
pub(super) fn first_pick_index(name: &str, server_count: usize) -> usize {
    let hash = name
        .bytes()
        .fold(0_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(usize::from(byte)));
    if server_count == 0 { 0 } else { hash % server_count }
}

/// One server derived from a URL.
struct Target {
    /// The URL, with an address in place of a hostname that has several.
    name: String,
    address: Option<IpAddr>,
}

/// Returns the servers for a URL: one, or one per address that the control plane resolved.
fn expand_targets(settings: &config::dynamic::Server, url: &ServerUrl) -> Vec<Target> {
    let Some(addresses) = &settings.addresses else {
        return vec![Target { name: settings.url.clone(), address: None }];
    };
    let target = |address: &IpAddr| {
        let (scheme, rest) = split_scheme(&settings.url).unwrap_or_default();
        let host = match address {
            IpAddr::V4(ip) => ip.to_string(),
            IpAddr::V6(ip) => format!("[{ip}]"),
        };
        let name = format!("{scheme}://{}", rest.replacen(&url.host, &host, 1));
        Target { name, address: Some(*address) }
    };
    addresses.iter().map(|found| target(&found.ip)).collect()
}

fn compile_server(
    target: &Target,
    settings: &config::dynamic::Server,
    url: &ServerUrl,
    health: HealthState,
) -> Result<Server, String> {
    let configured_url = with_default_host(&settings.url);
    let base_path = settings.preserve_path.then_some(url.path.as_str());
    let host_header = util::header_value(&url.authority)
        .map_err(|error| format!("error parsing server URL {configured_url}: {error}"))?;
    let is_tls = url.scheme == ServerUrlScheme::Https;
    let is_direct = url.socket_path.is_some() || url.zone.is_some() || target.address.is_some();
    let proxy = if is_direct { None } else { clients::env_proxy_for(is_tls, &url.host, url.port) };
    let direct_host =
        target.address.map_or_else(|| url.host.clone(), |address| address.to_string());
    let (host, port) = proxy.as_ref().map_or((&*direct_host, url.port), |it| (&*it.host, it.port));
    let forward_proxy = proxy.as_ref().map(|proxy| {
        Box::new(ForwardProxy {
            authority: proxy.target.as_str().into(),
            authorization: proxy.authorization.clone(),
            // The proxy handles plain HTTP requests without a tunnel.
            needs_tunnel: url.scheme != ServerUrlScheme::Http,
        })
    });
    let is_for_proxy = forward_proxy.as_ref().is_some_and(|proxy| !proxy.needs_tunnel);
    let absolute_url = format!("http://{}{}", url.authority, base_path.unwrap_or_default());
    let base_path = if is_for_proxy { Some(&*absolute_url) } else { base_path };
    if settings.use_client_port && (url.socket_path.is_some() || proxy.is_some()) {
        return Err("useClientPort works with neither a Unix socket nor a forward proxy".to_owned());
    }
    let mut endpoint = match &url.socket_path {
        None => Endpoint::new(host, port, is_tls, health).with_zone(url.zone.clone()),
        Some(path) => Endpoint::from_unix_socket(path, health),
    };
    endpoint.uses_client_port = settings.use_client_port;
    Ok(Server {
        endpoint: Arc::new(endpoint),
        url: target.name.as_str().into(),
        configured_url: configured_url.into(),
        host: url.host.as_str().into(),
        scheme: url.scheme,
        host_header,
        base_path: base_path.map(Arc::from),
        forward_proxy,
    })
}
