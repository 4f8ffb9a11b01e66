//! Translates HAProxy's health checks. A line that cannot be translated breaks the import.
//!
//! Each server's check becomes steps. The load balancer gets the first server's, as a plain request
//! if possible, and the other servers get their differences.

mod expect;
mod protocols;
mod rules;
mod server_check;

use config::dynamic::{
    HealthCheckConnect, HealthCheckOverrides, HealthCheckStep, ServerHealthCheck,
    TcpHealthCheckRequest, TcpServerHealthCheck, TcpTlsClientConfig,
};

use self::server_check::ServerCheck;
use crate::haproxy::Reader;
use crate::haproxy::proxy_section::ProxySection;
use crate::haproxy::server_line::BackendServer;

/// The checks of a load balancer.
#[derive(Default)]
pub(super) struct PoolChecks {
    shared: Option<TcpServerHealthCheck>,
    /// The equivalent of the shared steps, if they have one.
    short_form: Option<ShortForm>,
    /// The overrides of each server.
    pub(super) overrides: Vec<Option<Box<HealthCheckOverrides>>>,
    /// The transport's TLS settings, if only checks use TLS.
    pub(super) tls: Option<TcpTlsClientConfig>,
}

/// A check that connects, and sends at most one HTTP request.
#[derive(PartialEq)]
struct ShortForm {
    request: Option<TcpHealthCheckRequest>,
    is_tls: bool,
    is_server_tls: bool,
}

impl Reader<'_> {
    pub(super) fn translate_checks(
        &mut self,
        proxy: &ProxySection<'_>,
        servers: &[BackendServer<'_>],
    ) -> PoolChecks {
        let checks: Vec<_> =
            servers.iter().map(|it| self.translate_server_check(proxy, it)).collect();
        let checked =
            || servers.iter().zip(&checks).filter_map(|(it, check)| Some((it, check.as_ref()?)));
        let Some((first_server, first)) = checked().next() else {
            return PoolChecks { overrides: vec![None; servers.len()], ..PoolChecks::default() };
        };
        let traffic_tls = servers.iter().find(|it| it.is_tls());
        let traffic_tls = traffic_tls.map(|it| self.translate_upstream_tls(it));
        let mut tls = traffic_tls.clone();
        for (server, check) in checked() {
            let Some(own) = &check.tls else { continue };
            if !verifies_alike(own, tls.get_or_insert_with(|| own.clone())) {
                let reason = "the check gets the TLS settings of another server";
                self.report.mark_broken(&server.line.span, reason, "give them the same settings");
            }
        }
        let mut shared = first.settings.clone();
        // An override cannot unset these.
        if checked().any(|(_, it)| it.settings.port != shared.port) {
            shared.port = 0;
        }
        if checked().any(|(_, it)| it.settings.unhealthy_interval.is_none()) {
            shared.unhealthy_interval = None;
        }
        if checked().any(|(_, it)| it.settings.transition_interval.is_none()) {
            shared.transition_interval = None;
        }
        let short_form = ShortForm::new(first_server, first);
        let is_uniform = checked().all(|(server, it)| ShortForm::new(server, it) == short_form);
        PoolChecks {
            overrides: checks.iter().map(|it| differences(it.as_ref(), &shared)).collect(),
            shared: Some(shared),
            short_form: short_form.filter(|_| is_uniform),
            tls: tls.filter(|_| traffic_tls.is_none()),
        }
    }
}

impl PoolChecks {
    pub(super) fn for_tcp(&self) -> Option<TcpServerHealthCheck> {
        let mut check = self.shared.clone()?;
        if let Some(form) = self.short_form.as_ref().filter(|it| it.is_tls || !it.is_server_tls) {
            check.steps.clear();
            check.http.clone_from(&form.request);
            check.mode = if form.is_tls { "tls" } else { "" }.into();
        }
        Some(check)
    }

    pub(super) fn for_http(&self) -> Option<ServerHealthCheck> {
        let shared = self.shared.as_ref()?;
        let check = ServerHealthCheck {
            port: shared.port,
            interval: shared.interval,
            unhealthy_interval: shared.unhealthy_interval,
            transition_interval: shared.transition_interval,
            timeout: shared.timeout,
            rise: shared.rise,
            fall: shared.fall,
            ..Default::default()
        };
        Some(match &self.short_form {
            Some(ShortForm { request: Some(request), is_tls, is_server_tls }) => {
                let TcpHealthCheckRequest { path, method, hostname, headers, body, expect, .. } =
                    request.clone();
                let scheme = if *is_tls { "https" } else { "http" };
                ServerHealthCheck {
                    scheme: if is_tls == is_server_tls { "" } else { scheme }.to_owned(),
                    path,
                    method,
                    hostname,
                    headers,
                    body,
                    expect,
                    follow_redirects: Some(false),
                    ..check
                }
            }
            Some(form) if !form.is_tls => ServerHealthCheck { mode: "tcp".into(), ..check },
            _ => ServerHealthCheck { steps: shared.steps.clone(), ..check },
        })
    }
}

impl ShortForm {
    fn new(server: &BackendServer<'_>, check: &ServerCheck) -> Option<Self> {
        let [step] = &check.settings.steps[..] else { return None };
        let HealthCheckStep { connect, http, .. } = step.clone();
        let tls = connect.as_ref().and_then(|it| it.tls);
        let has_port = check.settings.port != 0;
        let is_short = connect.iter().all(|it| *it == HealthCheckConnect { tls, ..Default::default() })
            && *step == HealthCheckStep { connect, http: http.clone(), ..Default::default() }
            && http.iter().all(|it| it.path != "*")
            // A plain request to another destination has no PROXY header.
            && (server_check::proxy_version(server) == 0 || !has_port && check.address.is_empty())
            // Another scheme would change a URL's default port.
            && (tls.is_none() || has_port || ![":80", ":443"].iter().any(|it| server.address.ends_with(it)));
        let is_server_tls = server.is_tls();
        is_short.then(|| Self {
            request: http,
            is_tls: tls.unwrap_or(is_server_tls),
            is_server_tls,
        })
    }
}

fn differences(
    check: Option<&ServerCheck>,
    shared: &TcpServerHealthCheck,
) -> Option<Box<HealthCheckOverrides>> {
    fn changed<T: PartialEq + Clone>(own: &T, shared: &T) -> Option<T> {
        (own != shared).then(|| own.clone())
    }
    let Some(ServerCheck { settings: own, address, .. }) = check else {
        return Some(Box::new(HealthCheckOverrides { disabled: true, ..Default::default() }));
    };
    let overrides = HealthCheckOverrides {
        address: address.clone(),
        port: changed(&own.port, &shared.port).unwrap_or(0),
        steps: changed(&own.steps, &shared.steps).unwrap_or_default(),
        interval: changed(&own.interval, &shared.interval),
        unhealthy_interval: changed(&own.unhealthy_interval, &shared.unhealthy_interval).flatten(),
        transition_interval: changed(&own.transition_interval, &shared.transition_interval)
            .flatten(),
        timeout: changed(&own.timeout, &shared.timeout),
        rise: changed(&own.rise, &shared.rise).map(|it| it.max(1)),
        fall: changed(&own.fall, &shared.fall).map(|it| it.max(1)),
        ..Default::default()
    };
    crate::typed_config::non_default(overrides).map(Box::new)
}

/// Ignores the SNI name, which each step sets itself.
fn verifies_alike(one: &TcpTlsClientConfig, other: &TcpTlsClientConfig) -> bool {
    *one == TcpTlsClientConfig { server_name: one.server_name.clone(), ..other.clone() }
}

/// The option that the report names for a translated line.
const CHECK_OPTION: &str = "services.*.loadBalancer.healthCheck";
