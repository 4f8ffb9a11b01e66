//! `crowdsec`: a CrowdSec bouncer that denies banned clients.
//!
//! Most requests cost one lookup in an in-memory decision list, which [`local_api`] keeps current.
//! [`appsec`] optionally sends whole requests to AppSec for inspection.

mod appsec;
mod captcha;
mod central_api;
mod decision_stream_parser;
mod decisions;
mod full_sync;
mod local_api;
mod settings;
mod stream_subscribers;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use exchange::IpRanges;
use exchange::{
    AsyncMiddleware, Exchange, LocalFuture, MiddlewareFlow, MiddlewarePhases, Preview, Reloadable,
    Response, StageState, ready,
};
use http::header::{HeaderName, HeaderValue};
use http::{Method, StatusCode};

use self::appsec::{AppSecClient, AppSecDenial};
use self::captcha::Captcha;
use self::decisions::Remediation;
use self::local_api::{BouncerKey, LocalApi, StalenessLimit, parse_lookup_response};
use self::stream_subscribers::Subscription;
use crate::client_ip::ClientIpResolver;
use crate::external_service::ExternalService;
use crate::page_template::{PageTemplate, TemplateFields};

pub(crate) use self::settings::build;

pub(crate) struct Crowdsec {
    ip_resolver: ClientIpResolver,
    trusted_clients: IpRanges,
    api: Arc<LocalApi>,
    /// Keeps the subscription alive.
    _subscription: Arc<Subscription>,
    mode: Mode,
    appsec: Option<AppSecClient>,
    captcha: Option<Captcha>,
    ban_response: BanResponse,
}

/// How a client IP is checked.
enum Mode {
    /// Against the streamed decision list.
    List {
        /// How long requests wait for the first list.
        first_fetch_timeout: Option<Duration>,
        staleness_limit: StalenessLimit,
    },
    /// By querying the local API, with results cached for `cache_ttl_seconds`.
    Ask { service: ExternalService, key: BouncerKey, cache_ttl_seconds: u32 },
    /// No IP check; only AppSec.
    FirewallOnly,
}

/// Settings of the ban response.
struct BanResponse {
    status: StatusCode,
    page: Option<Reloadable<PageTemplate>>,
    /// Header that carries the remediation, such as `ban` or `captcha`.
    remediation_header: Option<HeaderName>,
    /// Request header that supplies `.TraceID`.
    trace_header: Option<HeaderName>,
}

/// The denial reason shown on the ban page.
#[derive(Clone, Copy)]
enum DenialReason {
    Banned,
    Firewall,
    TechnicalIssue,
}

const RESPONSE_BYTES_MAX: u64 = 1 << 20;
/// Two variants per [`DenialReason`]: without and with a trace ID.
const BAN_PAGE_FIELDS: TemplateFields = TemplateFields {
    placeholders: &["ClientIP", "TraceID"],
    variants: &[
        &[("RemediationReason", "LAPI"), ("TraceID", "")],
        &[("RemediationReason", "LAPI")],
        &[("RemediationReason", "APPSEC"), ("TraceID", "")],
        &[("RemediationReason", "APPSEC")],
        &[("RemediationReason", "TECHNICAL_ISSUE"), ("TraceID", "")],
        &[("RemediationReason", "TECHNICAL_ISSUE")],
    ],
};

impl Crowdsec {
    async fn check_request(&self, exchange: &mut Exchange, client: IpAddr) -> MiddlewareFlow {
        let denial = match self.lookup_remediation(exchange, client).await {
            Some(Remediation::Pass) => None,
            Some(Remediation::Ban) => {
                self.api.record_denied_client(client);
                Some(DenialReason::Banned)
            }
            Some(Remediation::Captcha) => match self.require_captcha(exchange, client).await {
                Ok(()) => None,
                Err(Some(response)) => return MiddlewareFlow::respond(response),
                Err(None) => Some(DenialReason::Banned),
            },
            None => Some(DenialReason::TechnicalIssue),
        };
        let denial = match (denial, &self.appsec) {
            (None, Some(firewall)) => match firewall.inspect(exchange, client).await {
                Ok(()) => None,
                Err(AppSecDenial::Own(response)) => {
                    self.api.count_request(true);
                    return MiddlewareFlow::respond(
                        self.ban_response.add_remediation_header(*response, "challenge"),
                    );
                }
                Err(AppSecDenial::Captcha) => match self.require_captcha(exchange, client).await {
                    Ok(()) => None,
                    Err(Some(response)) => return MiddlewareFlow::respond(response),
                    Err(None) => Some(DenialReason::Firewall),
                },
                Err(AppSecDenial::Dangerous(Some(status))) => {
                    self.api.count_request(true);
                    let mut response =
                        self.ban_response.build(exchange, client, DenialReason::Firewall);
                    response.status = status;
                    // Unlike 403, statuses such as 404 are cacheable by default.
                    response
                        .headers
                        .insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
                    return MiddlewareFlow::respond(response);
                }
                Err(AppSecDenial::Dangerous(None)) => Some(DenialReason::Firewall),
                Err(AppSecDenial::TechnicalIssue) => Some(DenialReason::TechnicalIssue),
            },
            (denial, _) => denial,
        };
        self.api.count_request(denial.is_some());
        match denial {
            None if self.captcha.is_some() => Captcha::intercept_cross_site(exchange)
                .await
                .map_or(MiddlewareFlow::Continue, MiddlewareFlow::respond),
            None => MiddlewareFlow::Continue,
            Some(reason) => {
                MiddlewareFlow::respond(self.ban_response.build(exchange, client, reason))
            }
        }
    }

    /// Allows a client that has solved a CAPTCHA. Others get one, if a provider is configured.
    async fn require_captcha(
        &self,
        exchange: &mut Exchange,
        client: IpAddr,
    ) -> Result<(), Option<Response>> {
        let captcha = self.captcha.as_ref().ok_or(None)?;
        let now = self.api.clock_seconds(exchange.started_at);
        if self.api.has_solved_captcha(client, now) {
            // Another tab submitted the same CAPTCHA page. Do not forward its form to the upstream.
            return match captcha.intercept_solution(exchange).await {
                Some(response) => Err(Some(response)),
                None => Ok(()),
            };
        }
        let (response, word) = captcha.verify_or_challenge(exchange, client, &self.api).await;
        self.api.count_request(true);
        Err(Some(self.ban_response.add_remediation_header(response, word)))
    }

    /// Returns the decision for a client, or `None` if CrowdSec is unavailable.
    async fn lookup_remediation(&self, exchange: &Exchange, client: IpAddr) -> Option<Remediation> {
        let now = self.api.clock_seconds(exchange.started_at);
        match &self.mode {
            Mode::FirewallOnly => Some(Remediation::Pass),
            Mode::List { first_fetch_timeout, staleness_limit } => {
                if let Some(time) = first_fetch_timeout.filter(|_| !self.api.is_first_fetch_done())
                {
                    let _ = tokio::time::timeout(time, self.api.wait_for_first_fetch()).await;
                }
                self.api.lookup_decision(client, now, staleness_limit)
            }
            Mode::Ask { service, key, cache_ttl_seconds } => {
                if let Some(known) = self.api.cached_decision(client, now) {
                    return Some(known);
                }
                let mut request =
                    service.build_request(Method::GET, &format!("/v1/decisions?ip={client}"));
                if let Some(key) = key {
                    request.headers.insert(X_API_KEY, HeaderValue::clone(&key.load()));
                }
                self.api.record_single_lookup();
                let answered = service.send(exchange, request, RESPONSE_BYTES_MAX).await;
                let verdict = match answered {
                    Ok(it) if it.response.status.is_success() => {
                        parse_lookup_response(&it.body, now)
                    }
                    Ok(it) => {
                        report_unexpected_status(service, it.response.status);
                        return None;
                    }
                    Err(_) => return None,
                };
                let Some((verdict, until)) = verdict else {
                    service.report_error("returns invalid responses", "");
                    return None;
                };
                service.clear_error();
                if *cache_ttl_seconds > 0 {
                    let until = until.min(now.saturating_add(*cache_ttl_seconds));
                    self.api.cache_decision(client, verdict, until);
                }
                Some(verdict)
            }
        }
    }
}

const X_API_KEY: HeaderName = HeaderName::from_static("x-api-key");

/// Records an unexpected status in the service status.
fn report_unexpected_status(service: &ExternalService, status: StatusCode) {
    match status {
        StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => {
            service.report_error("rejects the API key", local_api::REJECTED_KEY_HINT);
        }
        status => service.report_unexpected_status(status),
    }
}

impl BanResponse {
    fn build(&self, exchange: &Exchange, client: IpAddr, reason: DenialReason) -> Response {
        if matches!(reason, DenialReason::TechnicalIssue) {
            exchange.record.record_dependency_failure();
        }
        let trace = self.trace_header.as_ref().and_then(|name| exchange.request.headers.get(name));
        let trace =
            trace.map_or_else(String::new, |it| String::from_utf8_lossy(it.as_bytes()).into());
        let response = match &self.page {
            None => Response::new(self.status),
            Some(page) => {
                let variant = reason as usize * 2 + usize::from(!trace.is_empty());
                page.load().render(self.status, variant, &[&client.to_string(), &trace])
            }
        };
        self.add_remediation_header(response, "ban")
    }

    fn add_remediation_header(
        &self,
        mut response: Response,
        remediation: &'static str,
    ) -> Response {
        if let Some(header) = &self.remediation_header {
            response.headers.insert(header, HeaderValue::from_static(remediation));
        }
        response
    }
}

impl AsyncMiddleware for Crowdsec {
    fn check_auth_service<'a>(
        &'a self,
        exchange: &'a Exchange,
    ) -> LocalFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let remediation =
                self.lookup_remediation(exchange, exchange.connection.peer.ip()).await;
            remediation.map(drop).ok_or_else(|| "CrowdSec provides no decisions".to_owned())
        })
    }

    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        _state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let client = self.ip_resolver.resolve(exchange);
        if self.trusted_clients.contains(client) {
            return ready(MiddlewareFlow::Continue);
        }
        if let Mode::List { staleness_limit, .. } = &self.mode
            && self.appsec.is_none()
            && self.api.is_first_fetch_done()
            && self.api.lookup_decision(
                client,
                self.api.clock_seconds(exchange.started_at),
                staleness_limit,
            ) == Some(Remediation::Pass)
        {
            self.api.count_request(false);
            return ready(MiddlewareFlow::Continue);
        }
        Box::pin(self.check_request(exchange, client))
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        let client = self.ip_resolver.resolve(scratch);
        if self.trusted_clients.contains(client) {
            return Preview::pass(format!("trusts {client}"));
        }
        match &self.mode {
            Mode::List { staleness_limit, .. } if self.appsec.is_none() => {
                match self.api.lookup_decision(
                    client,
                    self.api.clock_seconds(scratch.started_at),
                    staleness_limit,
                ) {
                    Some(Remediation::Pass) => Preview::pass(format!("{client} is not banned")),
                    _ => {
                        let reply = self.ban_response.build(scratch, client, DenialReason::Banned);
                        Preview::respond(reply, format!("{client} is banned"))
                    }
                }
            }
            _ => Preview::may_pass(format!("queries {}, which is not simulated", self.api.name)),
        }
    }
}
